//! Tests that policies and quotas work together, and that no failure of a savepoint goes unnoticed.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_proto::pb::client::v1::JobState;

use crate::support::capture::becomes;
use crate::support::{append, has_read, readings, submit, totals_script};

async fn start_jobs(cluster: &Cluster, names: &[&str]) {
    append(cluster, "test/in", &readings(0, 100));
    for name in names {
        let job = submit(cluster, &totals_script("1 h"), &["--name", name]);
        has_read(cluster, &job, 100).await;
    }
}

fn savepoints(cluster: &Cluster, state: &str) -> Vec<Value> {
    let mut listed = cluster.weir_json(&["snapshots", "list"]).as_array().expect("a list").clone();
    listed.retain(|entry| entry["kind"] == "savepoint" && entry["state"] == state);
    listed
}

#[track_caller]
fn assert_rejected(cluster: &Cluster, arguments: &[&str], expected: &str) {
    let ran = cluster.weir(arguments);
    let output = ran.stdout + &ran.stderr;
    assert!(ran.code != 0 && output.contains(expected), "weir {arguments:?}: {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verified_savepoint_rotates_once_its_successor_is_verified() {
    let cluster = Cluster::start(1, 1);
    start_jobs(&cluster, &["a"]).await;
    cluster.weir_json(&["quota", "set", "job:a", "--savepoints", "1"]);
    cluster.weir_json(&["policy", "set", "job:a", "--keep-last", "1"]);
    cluster.weir_json(&["savepoint", "a", "--name", "first"]);
    cluster.weir_json(&["snapshots", "verify", "first"]);
    for name in ["second", "third"] {
        cluster.weir_json(&["savepoint", "a", "--name", name]);
        becomes([name], || Vec::from_iter(savepoints(&cluster, "COMPLETED").iter().map(|entry| entry["name"].clone())));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn savepoints_rotate_at_their_quota_and_a_failing_schedule_is_reported() {
    let cluster = Cluster::start(1, 2);
    start_jobs(&cluster, &["a", "b"]).await;
    cluster.weir_json(&["quota", "set", "namespace:default", "--savepoints", "2"]);
    cluster.weir_json(&["policy", "set", "namespace:default", "--every", "1s", "--keep-last", "1"]);
    let mut jobs_with_savepoints = 0;
    becomes(true, || {
        let jobs =
            BTreeSet::from_iter(savepoints(&cluster, "COMPLETED").iter().map(|entry| entry["job_name"].to_string()));
        assert!(jobs.len() >= jobs_with_savepoints, "a savepoint was deleted before its successor was complete");
        jobs_with_savepoints = jobs.len();
        jobs.len() == 2 && cluster.weir_json(&["snapshots", "list", "--deleted"]).as_array().unwrap().len() >= 4
    });

    let health = || {
        let job = &cluster.weir_json(&["list"])[0];
        json!([job["healthy"], job["schedule_failure"]["code"]])
    };
    cluster.weir_json(&["policy", "set", "namespace:default", "--every", "1s", "--keep-last", "9"]);
    becomes(json!([false, "QUOTA_EXCEEDED"]), health);
    assert!(cluster.weir(&["list"]).stdout.contains("unhealthy: scheduled savepoint failed (QUOTA_EXCEEDED)"));
    cluster.weir_json(&["quota", "set", "namespace:default", "--remove"]);
    becomes(json!([true, null]), health);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_savepoint_that_times_out_behind_a_checkpoint_is_recorded_and_leaves_that_checkpoint_alone() {
    let cluster = Cluster::start(1, 1);
    start_jobs(&cluster, &["a"]).await;
    cluster.freeze("tm-1");
    let mut checkpoint = cluster.weir_in_background(&["checkpoint", "a"]);
    job_until(&cluster, "a", "a checkpoint", |detail| !detail.recent_snapshots.is_empty()).await;
    assert_rejected(&cluster, &["savepoint", "a", "--timeout", "200ms", "--name", "late"], "TIMEOUT");
    let failed = savepoints(&cluster, "FAILED");
    assert_eq!(
        Vec::from_iter(failed.iter().map(|entry| json!([entry["name"], entry["failure"]["code"]]))),
        [json!(["late", "TIMEOUT"])]
    );
    cluster.thaw("tm-1");
    assert!(checkpoint.wait().unwrap().success());
    let explained = cluster.weir(&["snapshots", "explain", failed[0]["id"].as_str().unwrap()]).stdout;
    assert!(explained.contains("snapshot refused"), "{explained}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_input_of_ended_jobs_is_attributed_and_released() {
    let cluster = Cluster::start(1, 3);
    start_jobs(&cluster, &["expired", "large", "suspended"]).await;
    let large = cluster.weir_json(&["stop", "large", "--owner", "ada"]);
    append(&cluster, "test/in", &readings(100, 100));
    has_read(&cluster, "expired", 200).await;
    has_read(&cluster, "suspended", 200).await;
    let kept = cluster.weir_json(&["savepoint", "suspended"]);
    cluster.weir_json(&["suspend", "suspended"]);
    cluster.weir_json(&["stop", "expired"]);

    cluster.weir_json(&["quota", "set", "cluster", "--stream-bytes", "1"]);
    let blamed = format!("{} (job large, owner ada)", large["id"].as_str().unwrap());
    becomes(true, || {
        cluster.weir(&["stream", "append", "test/in", &cluster.path("rows.jsonl")]).stderr.contains(&blamed)
    });

    let holders = || {
        Vec::from_iter(
            cluster
                .weir_json(&["stream", "pins", "test/in"])
                .as_array()
                .unwrap()
                .iter()
                .map(|pin| pin["holder"].clone()),
        )
    };
    cluster.weir_json(&["quota", "set", "job:large", "--pinned-bytes", "1"]);
    for job in ["job:suspended", "job:expired"] {
        cluster.weir_json(&["policy", "set", job, "--keep-for", "1s"]);
    }
    becomes([kept["id"].clone()], holders);
    assert_eq!(savepoints(&cluster, "UNRESTORABLE")[0]["id"], large["id"]);
    assert_eq!(savepoints(&cluster, "COMPLETED").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_plan_meets_the_quotas_of_its_command() {
    let cluster = Cluster::start(1, 2);
    start_jobs(&cluster, &["a"]).await;
    let script = cluster.path("job.sql");
    let edited = cluster.write("edited.sql", &totals_script("2 h"));
    cluster.weir_json(&["savepoint", "a", "--name", "first"]);
    cluster.weir_json(&["quota", "set", "cluster", "--savepoints", "1", "--running-jobs", "1"]);
    assert_rejected(&cluster, &["update", "a", &edited, "--plan"], "limit of savepoints");
    assert_rejected(&cluster, &["run", "-s", "first", &script, "--plan"], "limit of running_jobs");
    cluster.weir_json(&["suspend", "a"]);
    cluster.weir_json(&["resume", "a", "--plan"]);

    let directory = cluster.path("jobs");
    std::fs::create_dir(&directory).unwrap();
    let add = |name: &str| {
        cluster.write(&format!("jobs/{name}.sql"), &totals_script("1 h").replace("test/out", &format!("test/{name}")))
    };
    let first = add("b");
    add("c");
    assert_rejected(&cluster, &["apply", &directory, "--plan"], "could not apply job c\n");
    assert_rejected(&cluster, &["apply", &directory], "could not apply job c\n");
    assert_rejected(&cluster, &["resume", "a", "--plan"], "limit of running_jobs");

    job_in_state(&cluster, "b", JobState::Running).await;
    std::fs::remove_file(first).unwrap();
    assert_rejected(&cluster, &["apply", &directory, "--prune", "--plan"], "limit of savepoints");
    cluster.weir_json(&["quota", "set", "cluster", "--savepoints", "2"]);
    cluster.weir_json(&["apply", &directory, "--prune", "--plan"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_plan_counts_the_partitions_of_the_streams_that_its_jobs_would_create() {
    let cluster = Cluster::start(1, 3);
    let copy_to = |name: &str| {
        format!(
            "CREATE TABLE {name} WITH ('connector' = 'stream-store', 'stream' = 'shop/{name}', 'sink.partitions' = '2')
             AS SELECT * FROM readings;"
        )
    };
    let source = "CREATE TABLE readings (reading BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');";
    let running = format!("{source} CREATE TABLE nowhere WITH ('connector' = 'blackhole') AS SELECT * FROM readings;");
    append(&cluster, "test/in", &readings(0, 100));
    has_read(&cluster, &submit(&cluster, &running, &["--name", "a"]), 100).await;
    cluster.weir_json(&["savepoint", "a", "--name", "first"]);
    cluster.weir_json(&["quota", "set", "namespace:shop", "--partitions", "1"]);
    let edited = cluster.write("edited.sql", &(running + &copy_to("x")));
    let assert_both_rejected = |command: &[&str]| {
        assert_rejected(
            &cluster,
            &[command, &["--plan"]].concat(),
            "namespace:shop has reached its limit of partitions",
        );
        assert_rejected(&cluster, command, "namespace:shop has reached its limit of partitions");
    };
    assert_both_rejected(&["update", "a", &edited]);
    assert_both_rejected(&["run", "-s", "first", &edited]);
    cluster.weir_json(&["suspend", "a"]);
    assert_both_rejected(&["resume", "a", &edited, "--from-now"]);

    // The streams of several jobs add up.
    cluster.weir_json(&["quota", "set", "namespace:shop", "--partitions", "3"]);
    let directory = cluster.path("jobs");
    std::fs::create_dir(&directory).unwrap();
    cluster.write("jobs/b.sql", &format!("{source} {}", copy_to("b")));
    cluster.weir_json(&["apply", &directory, "--plan"]);
    cluster.write("jobs/c.sql", &format!("{source} {}", copy_to("c")));
    assert_rejected(&cluster, &["apply", &directory, "--plan"], "could not apply job c\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_is_not_used_silently_in_another_stream_of_the_same_name() {
    let cluster = Cluster::start(1, 1);
    start_jobs(&cluster, &["a"]).await;
    let copy = cluster.path("copy");
    crate::support::copy(cluster.weir_json(&["stop", "a"])["directory"].as_str().unwrap(), &copy);

    let other = Cluster::start(1, 1);
    append(&other, "test/in", &readings(0, 150));
    let restored = other.weir_json(&["run", "-d", "--name", "b", "-s", &copy, &cluster.path("job.sql")]);
    assert!(restored["warnings"].to_string().contains("stream test/in is not the one"), "{restored}");
    has_read(&other, restored["id"].as_str().unwrap(), 50).await;
    other.weir_json(&["cancel", "b"]);

    other.weir_json(&["job", "import", &cluster.path("savepoints")]);
    assert_rejected(&other, &["resume", "a"], "deleted and created again");
    let script = totals_script("1 h").replace("'test/in'", "'test/in', 'scan.check-stream-identity' = 'false'");
    let resumed = other.weir_json(&["resume", "a", &other.write("job.sql", &script)]);
    has_read(&other, resumed["id"].as_str().unwrap(), 50).await;
}
