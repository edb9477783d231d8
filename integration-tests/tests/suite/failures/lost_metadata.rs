//! Tests that jobs continue exactly from their snapshots after the JobManager's data directory is lost.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_until;
use weir_proto::pb::client::v1::JobDetail;

use crate::support::{append, covering, read, submit};

const TOTALS: &str = "
    CREATE TABLE readings (sensor STRING, reading INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
    CREATE TABLE totals (sensor STRING, total INT, PRIMARY KEY (sensor) NOT ENFORCED) WITH (
        'connector' = 'stream-store', 'stream' = 'test/out', 'changelog.mode' = 'upsert',
        'sink.delivery-guarantee' = 'exactly-once');
    CREATE TABLE copies (reading INT) WITH ('connector' = 'filesystem', 'path' = 'COPIES', 'format' = 'csv');
    INSERT INTO totals SELECT sensor, SUM(reading) FROM readings GROUP BY sensor;
    INSERT INTO copies SELECT reading FROM readings;";
const HOURLY: &str = "--set=execution.checkpointing.interval=1 h";

fn script(cluster: &Cluster) -> String {
    TOTALS.replace("COPIES", &cluster.path("copies"))
}

fn measure(cluster: &Cluster, reading: i64) {
    append(cluster, "test/in", &[json!({"sensor": "s", "reading": reading})]);
}

/// Kills all processes, and starts them again without the JobManager's data.
fn lose_metadata(cluster: &mut Cluster) {
    for name in ["jobmanager", "tm-1", "store"] {
        cluster.kill(name);
    }
    fs::remove_dir_all(cluster.path("jobmanager")).expect("the data directory exists");
    for name in ["store", "jobmanager", "tm-1"] {
        cluster.restart(name);
    }
}

fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { BTreeSet::from([path]) }).collect()
}

fn snapshot_files(cluster: &Cluster) -> BTreeSet<PathBuf> {
    ["checkpoints", "savepoints"].iter().flat_map(|root| files(Path::new(&cluster.path(root)))).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_job_commits_its_pending_output_and_repeats_none() {
    let mut cluster = Cluster::start(1, 1);
    measure(&cluster, 1);
    let job = submit(&cluster, &script(&cluster), &["--name", "totals", "--owner", "ada", HOURLY]);
    covering(&cluster, &job, 1).await;
    let savepoint = cluster.weir_json(&["savepoint", &job]);

    // The last checkpoint has a manifest, but the log does not have its completion, and its output is not committed.
    let fail_point = format!("snapshot.published={}", cluster.path("reached"));
    cluster.terminate("jobmanager");
    cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", fail_point)]);
    measure(&cluster, 10);
    let has_read_all = |detail: &JobDetail| {
        let mut subtasks = detail.chains.iter().flat_map(|chain| &chain.subtasks);
        detail.rows_in >= 2 && subtasks.all(|subtask| subtask.lag.is_none_or(|lag| lag == 0))
    };
    job_until(&cluster, &job, "caught up", has_read_all).await;
    let mut client = cluster.weir_in_background(&["checkpoint", &job]);
    cluster.ended("jobmanager");
    client.kill().and_then(|()| client.wait()).expect("the client ends");
    measure(&cluster, 100);
    lose_metadata(&mut cluster);
    assert_eq!(read(&cluster, "test/out").len(), 1);
    let old_files = snapshot_files(&cluster);

    assert_eq!(cluster.weir_json(&["job", "import", "--dry-run"])["jobs"][0]["outcome"], "found");
    assert_eq!(cluster.weir_json(&["list", "--all"]), json!([]));
    let imported = cluster.weir_json(&["job", "import"]);
    assert_eq!(
        cluster.weir_json(&["job", "import", &cluster.path("checkpoints"), &cluster.path("savepoints")]),
        imported
    );
    let found = &imported["jobs"][0];
    assert_eq!([&found["id"], &found["owner"], &found["outcome"]].map(text), [job.as_str(), "ada", "imported"]);
    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    let older =
        cluster.weir(&["run", "-d", "-s", text(&savepoint["id"]), &cluster.write("job.sql", &script(&cluster))]);
    assert!(older.stderr.contains("DUPLICATE_OUTPUT"), "{}", older.stderr);

    let successor = cluster.weir_json(&["resume", "totals"]);
    covering(&cluster, text(&successor["id"]), 3).await;
    cluster.weir_json(&["stop", "totals"]);
    let totals: Vec<Value> = read(&cluster, "test/out").iter().map(|row| row["total"].clone()).collect();
    assert_eq!(totals, [1, 11, 111]);
    let copies = files(Path::new(&cluster.path("copies")));
    let copies: String = copies.iter().map(|file| fs::read_to_string(file).expect("a file")).collect();
    let mut copies: Vec<&str> = copies.lines().collect();
    copies.sort_unstable();
    assert_eq!(copies, ["1", "10", "100"]);

    let version = cluster.weir_json(&["job", "script", "totals"]);
    assert_eq!(version["options"]["execution.checkpointing.interval"], "1 h");
    assert_eq!(cluster.weir_json(&["job", "import"])["jobs"][0]["outcome"], "skipped");
    cluster.weir_json(&["snapshots", "delete", "--force", text(&savepoint["id"])]);
    cluster.weir_json(&["snapshots", "gc", "--older-than", "0s"]);
    assert!(snapshot_files(&cluster).is_superset(&old_files));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_job_is_not_resumed_without_its_secrets_or_behind_its_output() {
    let mut cluster = Cluster::start(1, 1);
    measure(&cluster, 1);
    let cancelled = submit(&cluster, &script(&cluster), &["--name", "cancelled", HOURLY]);
    covering(&cluster, &cancelled, 1).await;
    cluster.weir_json(&["savepoint", &cancelled]);
    cluster.weir_json(&["cancel", &cancelled]);
    let secret = "--set=pipeline.global-job-parameters=key:hunter2";
    let stopped = submit(&cluster, &script(&cluster), &["--name", "stopped", HOURLY, secret]);
    covering(&cluster, &stopped, 1).await;
    cluster.weir_json(&["stop", &stopped]);
    lose_metadata(&mut cluster);

    // Only the savepoints are imported, because the deletion of the checkpoints may not have finished.
    let directory = cluster.path("savepoints");
    assert_eq!(cluster.weir(&["job", "import", &directory]).code, 0);
    let behind = cluster.weir(&["resume", "cancelled"]);
    assert!(behind.stderr.contains("may have run on after its savepoint"), "{}", behind.stderr);
    let masked = cluster.weir(&["resume", "stopped"]);
    assert!(masked.stderr.contains("'pipeline.global-job-parameters' is masked"), "{}", masked.stderr);
    let file = cluster.write("job.sql", &cluster.weir(&["job", "script", "stopped"]).stdout);
    cluster.weir_json(&["resume", "stopped", &file, HOURLY, secret]);
    assert!(!cluster.weir(&["job", "history", "stopped"]).stdout.contains("hunter2"));
}
