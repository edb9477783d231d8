//! Tests that jobs share slots, memory and spill space without harming each other.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::workload::distinct_script;
use weir_proto::pb::client::v1::JobState;

use crate::support::capture::becomes;
use crate::support::{append, ends_exactly, has_read, readings, runs_after, submit, totals_script};

/// A job whose keyed state grows by a megabyte per second.
fn spilling_script() -> String {
    distinct_script(1000, 1000).replace("COUNT(DISTINCT s) FROM g", "COUNT(*) FROM g GROUP BY s")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_job_keeps_its_slots_against_a_waiting_one() {
    let mut cluster = Cluster::start(2, 1);
    append(&cluster, "test/in", &readings(0, 100));
    let production = submit(&cluster, &totals_script("1 h"), &["-p", "2"]);
    has_read(&cluster, &production, 100).await;
    submit(&cluster, &distinct_script(1, 1), &[]);
    cluster.terminate("tm-1");
    becomes(json!(["1 slot: 0 of 1 are free, and 1 is kept for restarting jobs"]), || {
        cluster.weir_json(&["list"])[1]["waiting_for"].take()
    });
    cluster.restart("tm-1");
    runs_after(&cluster, &production, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_displaced_job_spreads_out_when_its_task_manager_returns() {
    let mut cluster = Cluster::start_with(2, 2, &["scheduling.rebalance_delay_ms=100"]);
    let rows = readings(0, 2_000);
    append(&cluster, "test/in", &rows[..1_000]);
    let job = submit(&cluster, &totals_script("1 h"), &["-p", "2"]);
    has_read(&cluster, &job, 1_000).await;
    cluster.terminate("tm-1");
    let displaced = runs_after(&cluster, &job, 1).await;
    cluster.restart("tm-1");
    append(&cluster, "test/in", &rows[1_000..]);
    runs_after(&cluster, &job, displaced).await;
    let status = cluster.weir_json(&["cluster", "status"]);
    let free: Vec<&Value> = status["task_managers"].as_array().unwrap().iter().map(|it| &it["slots_free"]).collect();
    assert_eq!(free, [1, 1]);
    ends_exactly(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_make_a_job_spill_and_fail_the_largest_one() {
    let cluster = Cluster::start(1, 2);
    cluster.weir_json(&["quota", "set", "namespace:default", "--memory-bytes", "4MiB", "--spill-bytes", "1MiB"]);
    let small = submit(&cluster, &distinct_script(10, 10), &["--name", "small"]);
    let large = submit(&cluster, &spilling_script(), &["--name", "large"]);
    let failed = job_in_state(&cluster, &large, JobState::Failed).await.summary.unwrap();
    assert_eq!(failed.failure.unwrap().message, "namespace:default has reached its limit of spill_bytes");
    assert_eq!(job_in_state(&cluster, &small, JobState::Running).await.failures, []);

    let health = || {
        Value::from_iter(
            cluster.weir_json(&["list", "-a"]).as_array().unwrap().iter().map(|job| job["healthy"].clone()),
        )
    };
    assert_eq!(health(), json!([true, false]));
    assert!(cluster.weir(&["list"]).stdout.contains("FAILED"));
    cluster.weir_json(&["quota", "set", "namespace:default", "--remove"]);
    cluster.weir_json(&["resume", "large"]);
    assert_eq!(health(), json!([true, null, true]));
}
