//! Tests that running jobs can be checkpointed, and that a job whose checkpoints keep failing is reported as unhealthy.

use std::os::unix::fs::FileExt;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::{checkpoint_after, job_until};
use weir_proto::pb::client::v1::JobDetail;

use crate::support::usage::LOOK_INTERVAL;
use crate::support::{has_read, runs_after, submit};

/// The body of the JobManager's response.
async fn get(cluster: &Cluster, path: &str) -> String {
    let mut stream = TcpStream::connect(cluster.http_address("jobmanager")).await.expect("a listener");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("a connection");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    response.split_once("\r\n\r\n").expect("a body").1.to_owned()
}

async fn metrics_until(cluster: &Cluster, done: impl Fn(&str) -> bool) -> String {
    let polling = async {
        loop {
            let metrics = get(cluster, "/metrics").await;
            if done(&metrics) {
                return metrics;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    tokio::time::timeout(DEADLINE, polling).await.expect("the expected metrics")
}

fn is_healthy(detail: &JobDetail) -> bool {
    let health = detail.summary.as_ref().and_then(|job| job.checkpoints.as_ref());
    health.expect("a job that has not ended").cause.is_none()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_whose_checkpoints_keep_failing_is_unhealthy_until_one_completes() {
    let mut cluster = Cluster::start(1, 1);
    let script = "SET 'execution.checkpointing.interval' = '100 ms';
        CREATE TABLE numbers (n BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '100');
        CREATE TABLE copied WITH ('connector' = 'blackhole') AS SELECT n FROM numbers;";
    let job = submit(&cluster, script, &[]);
    assert!(is_healthy(&checkpoint_after(&cluster, &job, 0).await));
    assert_eq!(cluster.weir(&["quota", "set", "cluster", "--retained-checkpoints", "0"]).code, 0);
    job_until(&cluster, &job, "unhealthy", |detail| !is_healthy(detail)).await;

    // Health is derived from the catalogue, so the next leader knows it at once.
    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    let flag = format!("weir_job_unhealthy{{job_id=\"{job}\",cause=\"QUOTA_EXCEEDED\"}} 1\n");
    let metrics = metrics_until(&cluster, |metrics| metrics.contains(&flag)).await;
    assert!(metrics.contains("\nweir_jobs_unhealthy 1\n"), "{metrics}");
    let value = |name: &str| {
        let series = format!("{name}{{job_id=\"{job}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok()).expect("a series")
    };
    assert!(value("weir_job_checkpoint_consecutive_failures") >= 3.0);
    assert!(value("weir_job_checkpoint_age_seconds") >= 0.2);

    let good = &cluster.weir_json(&["snapshots", "list", "--state", "completed"])[0]["id"];
    let rest = async |path: &str| serde_json::from_str::<Value>(&get(&cluster, path).await).expect("JSON");
    for shown in [
        &cluster.weir_json(&["list"])[0],
        &cluster.weir_json(&["job", "show", &job])["job"],
        &rest("/jobs").await["jobs"][0],
        &rest(&format!("/jobs/{job}")).await,
    ] {
        let health = &shown["checkpoint_health"];
        assert_eq!((&shown["healthy"], &health["status"]), (&json!(false), &json!("FAILING")), "{shown:#}");
        assert_eq!((&health["cause"]["code"], &health["last_completed"]), (&json!("QUOTA_EXCEEDED"), good));
        assert!(health["last_completed_age_ms"].as_u64() >= Some(200), "{shown:#}");
    }
    assert_eq!(rest("/overview").await["jobs_unhealthy"], 1);
    let list = cluster.weir(&["list"]).stdout;
    assert!(list.contains(", unhealthy: checkpoints failing (QUOTA_EXCEEDED), last good one "), "{list}");
    let shown = cluster.weir(&["job", "show", &job]).stdout;
    assert!(
        shown.contains("\nCause: QUOTA_EXCEEDED: cluster has reached its limit of retained_checkpoints\n"),
        "{shown}"
    );

    assert_eq!(cluster.weir(&["quota", "set", "cluster", "--retained-checkpoints", "5"]).code, 0);
    job_until(&cluster, &job, "healthy", is_healthy).await;
    metrics_until(&cluster, |metrics| metrics.contains("\nweir_jobs_unhealthy 0\n") && !metrics.contains(&flag)).await;
    assert_eq!(cluster.weir_json(&["cancel", &job])["healthy"], Value::Null);
    metrics_until(&cluster, |metrics| !metrics.contains(&job)).await;
}

const KEYS: u64 = 30_000;
/// The number of input files, each of which is a row in the state of the source.
const FILES: u64 = 1;

/// Starts a TaskManager with little memory, and a job that has spilled the aggregates of `KEYS` keys and waits for more input.
async fn spilled_job(settings: &[&str], aggregates: &str) -> (Cluster, String) {
    let mut cluster = Cluster::start(0, 1);
    let directory = format!("state.directory={}", cluster.path("spill"));
    cluster.add_task_manager_with("tm", 1, &[&[directory.as_str()], settings].concat());
    std::fs::create_dir(cluster.path("in")).expect("a directory");
    cluster.write("in/keys.csv", &(0..KEYS).map(|key| format!("{key}\n")).collect::<String>());
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 h';
        CREATE TABLE ids (k BIGINT) WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = '{}', 'source.monitor-interval' = '1 h');
        CREATE TABLE totals WITH ('connector' = 'blackhole') AS SELECT k, {aggregates} FROM ids GROUP BY k;",
        cluster.path("in")
    );
    let job = submit(&cluster, &script, &[]);
    has_read(&cluster, &job, KEYS).await;
    job_until(&cluster, &job, "spilled", |detail| {
        let mut subtasks = detail.chains.iter().flat_map(|chain| &chain.subtasks);
        subtasks.any(|subtask| subtask.spill.is_some_and(|spill| spill.disk_bytes > 0))
    })
    .await;
    (cluster, job)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_budget_of_a_few_megabytes_allows_snapshots_of_many_tables() {
    let distinct: Vec<_> = (0..20).map(|number| format!("COUNT(DISTINCT k + {number}) AS c{number}")).collect();
    let (cluster, job) = spilled_job(&["memory_budget=8MiB"], &distinct.join(", ")).await;
    assert_eq!(cluster.weir_json(&["checkpoint", &job])["rows"], 21 * KEYS + FILES);
    assert_eq!(cluster.weir_json(&["stop", &job])["rows"], 21 * KEYS + FILES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_spill_file_that_only_a_savepoint_reads_restarts_the_job_from_its_checkpoint() {
    let (cluster, job) = spilled_job(&["state.memory=1MiB"], "COUNT(*) AS n").await;
    assert_eq!(cluster.weir_json(&["checkpoint", &job])["rows"], KEYS + FILES);
    // Spill files have no names, so they are reached through the descriptors of the TaskManager.
    let spill = std::fs::canonicalize(cluster.path("spill")).expect("a directory");
    for descriptor in std::fs::read_dir(format!("/proc/{}/fd", cluster.pid("tm"))).expect("a process").flatten() {
        if std::fs::read_link(descriptor.path()).is_ok_and(|target| target.starts_with(&spill))
            && let Ok(file) = std::fs::File::options().write(true).open(descriptor.path())
        {
            file.write_all_at(b"not what was written", 100).expect("a writable file");
        }
    }

    assert_ne!(cluster.weir(&["savepoint", &job]).code, 0);
    runs_after(&cluster, &job, 1).await;
    let failure = &cluster.weir_json(&["job", "show", &job])["failures"][0]["error"];
    assert!(
        failure["message"].as_str().expect("a message").ends_with("differs from the data that was written"),
        "{failure}"
    );
    assert_eq!(cluster.weir_json(&["stop", &job])["rows"], KEYS + FILES);
}
