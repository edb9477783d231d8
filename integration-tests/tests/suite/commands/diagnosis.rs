//! Tests what the commands show about a job over its life: findings, totals, metrics, duplicates and snapshots.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_integration_tests::cluster::{Cluster, DEADLINE};

use crate::support::{append, has_read, metric, runs_after, submit};

const SCRIPT: &str = "
    SET 'execution.checkpointing.interval' = '1 h';
    CREATE TABLE i (k INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
    CREATE TABLE o (k INT) WITH ('connector' = 'stream-store', 'stream' = 'test/out');
    INSERT INTO o SELECT k FROM i WHERE k > 100;";

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let started = Instant::now();
    while !holds().await {
        assert!(started.elapsed() < DEADLINE, "timed out before {what}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_that_drops_all_rows_is_named_and_totals_survive_a_rescale() {
    let cluster = Cluster::start(1, 2);
    append(&cluster, "test/in", &[json!({"k": 1, "sensor": 1}), json!({"k": 2, "sensor": 2})]);
    let job = submit(&cluster, SCRIPT, &["-p", "1"]);
    has_read(&cluster, &job, 2).await;
    let show = || cluster.weir_json(&["job", "show", &job]);
    until("the filter is named", async || show()["diagnosis"]["findings"][0]["kind"] == "NO_OUTPUT").await;

    cluster.weir_json(&["rescale", &job, "-p", "2"]);
    runs_after(&cluster, &job, 1).await;
    append(&cluster, "test/in", &[json!({"k": 101, "sensor": 1})]);
    let series = format!(r#"weir_job_rows_out_total{{job_id="{job}",job_name="job",job_namespace="default"}}"#);
    until("the row is counted", async || metric(&cluster, "jobmanager", &series).await == Some(1.0)).await;
    until("the lag is known", async || show()["diagnosis"]["measurements"]["lag"] == 0).await;
    let shown = show();
    assert_eq!(
        shown["diagnosis"]["totals"],
        json!({
            "rows_in": 3, "rows_out": 1, "late_rows": 0, "skipped_rows": 0, "nulled_rows": 0, "dead_letters": 0,
            "expired_rows": 0, "unmatched_changes": 0,
        })
    );
    assert_eq!(shown["rows_in"], 1);
    assert!(!shown["plan"].as_str().unwrap().contains("parallelism=1"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_job_is_reported_and_the_snapshots_of_both_are_deleted_by_name() {
    let cluster = Cluster::start(1, 2);
    append(&cluster, "test/in", &[json!({"k": 1, "sensor": 1})]);
    let first = submit(&cluster, SCRIPT, &["-p", "1"]);
    let second = cluster.weir_json(&["run", "-d", "-p", "1", &cluster.write("job.sql", SCRIPT)]);
    assert!(second["warnings"][0].as_str().unwrap().starts_with(&format!("job {first} is also named job")), "{second}");
    for job in [first.as_str(), second["id"].as_str().unwrap()] {
        runs_after(&cluster, job, 0).await;
        cluster.weir_json(&["savepoint", job]);
        cluster.weir_json(&["stop", job]);
    }
    let deletable = |flags: &[&str]| -> Vec<bool> {
        let outcomes = cluster.weir_json(&[&["snapshots", "delete", "--job", "job"], flags].concat());
        outcomes.as_array().unwrap().iter().map(|outcome| outcome["refusal"] == Value::Null).collect()
    };
    assert_eq!(deletable(&["--dry-run"]), [true, false, true, false]);
    assert_eq!(deletable(&["--dry-run", "--force"]), [true; 4]);
    assert_eq!(cluster.weir(&["snapshots", "delete", "--job", "", "--force"]).code, 2);
    assert_eq!(deletable(&["--force"]), [true; 4]);
    assert_eq!(cluster.weir_json(&["snapshots", "list", "--state", "completed"]), json!([]));
}
