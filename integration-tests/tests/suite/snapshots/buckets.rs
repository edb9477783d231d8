//! Tests the behaviour that is specific to snapshots in a bucket: faults of the store, the probe, lazy restore and roots.

use std::io::Write;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use weir_integration_tests::cluster::{Cluster, binary_path};
use weir_integration_tests::jobs::job_until;
use weir_integration_tests::snapshot_storage::{BucketKind, in_bucket};
use weir_storage::Storage;
use weir_testkit::object_store::{Fault, ObjectServer};

use crate::support::exactly_once::{each_once, exact_script, expected, nothing_undecided};
use crate::support::leftovers::leaves_nothing;
use crate::support::usage::{self, logged, running_job, stable_usage};
use crate::support::{append, covering, drain, has_read, read, readings, submit};

#[tokio::test(flavor = "multi_thread")]
async fn output_is_exactly_once_with_kills_a_faulty_bucket_and_no_shared_directory() {
    let Some(mut cluster) = in_bucket(BucketKind::S3, || usage::cluster(2, 1)) else { return };
    let proxy = cluster.storage.server().proxy();
    proxy.inject_every(11, Fault::DropResponse);
    proxy.inject_every(13, Fault::Status(503));
    let mut rows = readings(0, 1_000);
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, &exact_script("200 ms"), &["-p", "2"]);
    for victim in ["tm-1", "jobmanager", "tm-2"] {
        let proxy = cluster.storage.server().proxy();
        proxy.inject("PUT", "manifest.json", Fault::Status(409), 1);
        proxy.inject("GET", ".state.", Fault::TruncateResponse, 1);
        covering(&cluster, &job, rows.len()).await;
        let more = readings(rows.len() as u64, 1_000);
        append(&cluster, "test/in", &more);
        rows.extend(more);
        cluster.kill(victim);
        cluster.restart(victim);
    }
    covering(&cluster, &job, rows.len()).await;
    cluster.storage.server().proxy().clear();
    drain(&cluster, &job).await;
    assert_eq!(each_once(&read(&cluster, "test/out")), expected(&rows));
    nothing_undecided(&cluster, "test/out");
    leaves_nothing(&cluster).await;
    stable_usage(&cluster).await;
    assert!(!Path::new(&cluster.path("checkpoints")).exists() && !Path::new(&cluster.path("savepoints")).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_credentials_and_abandoned_uploads_lose_nothing_and_leave_nothing() {
    let Some(mut cluster) = in_bucket(BucketKind::S3, || usage::cluster(1, 1)) else { return };
    let job = running_job(&cluster, "1").await;
    let savepoint = cluster.weir_json(&["savepoint", &job]);
    let id = savepoint["id"].as_str().expect("an id");
    cluster.storage.server().proxy().inject("GET", "state.arrow", Fault::Status(403), usize::MAX);
    assert_eq!(cluster.weir(&["snapshots", "verify", id]).code, 17);
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    job_until(&cluster, &job, "a failed restore", |detail| detail.summary.as_ref().is_some_and(|job| job.attempt > 2))
        .await;
    let server = cluster.storage.server();
    server.proxy().clear();
    covering(&cluster, &job, 2_000).await;
    assert_eq!(cluster.weir_json(&["job", "show", &job])["rows_in"], 0, "the job resumed from the savepoint");

    let stray = cluster.storage.location(&format!("checkpoints/{job}/shared/chk-{}-0+t.state.arrow", &job[..8]));
    let storage = Storage::from_settings(server.settings(), Default::default());
    let mut upload = storage.create(&stray.parse().expect("a URL")).expect("a writer");
    upload.write_all(&vec![0; 9 << 20]).expect("a multipart upload");
    cluster.weir_json(&["snapshots", "gc"]);
    assert_eq!(server.unfinished_uploads().expect("a count"), 0);
    stable_usage(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claimed_savepoint_is_restored_lazily_and_kept_until_it_is_superseded() {
    const SCRIPT: &str = "SET 'execution.checkpointing.interval' = '1 h';
        CREATE TABLE numbers (k BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '10000000',
            'fields.k.kind' = 'sequence', 'fields.k.start' = '0', 'fields.k.end' = '259999');
        CREATE TABLE readings (reading BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json');
        CREATE TABLE counts (k BIGINT, n BIGINT) WITH ('connector' = 'blackhole');
        INSERT INTO counts SELECT k, COUNT(*) FROM (SELECT k FROM numbers UNION ALL SELECT reading FROM readings) GROUP BY k;";
    let Some(cluster) = in_bucket(BucketKind::S3, || Cluster::start(1, 1)) else { return };
    let rows: Vec<_> = (0..100).map(|key| json!({"sensor": "s", "reading": key})).collect();
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, SCRIPT, &[]);
    has_read(&cluster, &job, 260_100).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    let directory = savepoint["directory"].as_str().expect("a URL");
    append(&cluster, "test/in", &rows);
    let resumed = submit(&cluster, SCRIPT, &["-s", &directory.replace("s3:", "s3a:"), "--claim-mode", "claim"]);
    assert_eq!(cluster.weir(&["snapshots", "delete", "--force", directory]).code, 8, "the restore holds it");
    has_read(&cluster, &resumed, 100).await;
    let checkpoint = cluster.weir_json(&["checkpoint", &resumed]);
    logged(&cluster, &["tm-1"], "state restored in the background").await;
    let query = "SELECT COUNT(*) AS k, SUM(count) AS n FROM groups";
    let totals = cluster.weir_json(&["snapshots", "query", checkpoint["id"].as_str().expect("an id"), query]);
    assert_eq!(totals, json!([{"k": 260_000, "n": 260_200}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_outside_the_roots_and_missing_buckets_are_rejected_before_a_savepoint_starts() {
    let roots = r#"access.roots=["s3://weir/team", "s3://missing/team"]"#;
    let Some(cluster) = in_bucket(BucketKind::S3, || Cluster::start_with(1, 1, &[roots])) else { return };
    let job = running_job(&cluster, "1").await;
    let script = cluster.path("job.sql");
    for outside in ["s3://weir/team-other", "s3a://weir/other", "s3://other/team"] {
        for command in
            [&["savepoint", &job, outside][..], &["snapshots", "import", outside], &["run", "-s", outside, &script]]
        {
            let ran = cluster.weir(command);
            assert!(ran.stderr.starts_with("error[PERMISSION_DENIED]"), "{command:?}: {}", ran.stderr);
        }
    }
    assert!(cluster.storage.server().proxy().requests().iter().all(|request| !request.contains("other")));
    assert_eq!(cluster.weir(&["savepoint", &job, "s3://missing/team"]).code, 8);
    assert_eq!(cluster.weir(&["savepoint", &job, &format!("s3://weir/team/{}", "x".repeat(1_000))]).code, 2);
    assert!(usage::listed(&cluster).is_empty());
    let savepoint = cluster.weir_json(&["savepoint", &job, "s3a://weir/team/"]);
    assert!(savepoint["directory"].as_str().expect("a URL").starts_with("s3://weir/team/savepoint-"));
}

#[test]
fn a_local_cluster_rejects_a_store_without_conditional_writes_and_remembers_a_usable_one() {
    if !ObjectServer::is_installed(&["minio"]) {
        return;
    }
    let server = ObjectServer::minio().expect("MinIO");
    let directory = tempfile::tempdir().expect("a temporary directory");
    // Starts and stops the cluster, and returns its status or the error.
    let cycle = |options: &[&str]| {
        let weir = |arguments: &[&str]| {
            let mut command = Command::new(binary_path("weir"));
            command.env_clear().envs(server.environment()).env("HOME", directory.path());
            command.arg("--dir").arg(directory.path()).args(arguments).output().expect("the weir binary")
        };
        let started = weir(&[&["cluster", "start", "--port", "0", "-t", "0"], options].concat());
        if !started.status.success() {
            return Err(String::from_utf8_lossy(&started.stderr).into_owned());
        }
        let status = weir(&["cluster", "status"]);
        assert!(weir(&["cluster", "stop"]).status.success());
        Ok(String::from_utf8_lossy(&status.stdout).into_owned())
    };
    let url = server.url("local");
    server.proxy().inject("PUT", "", Fault::IgnoreConditions, usize::MAX);
    let error = cycle(&["--snapshots", &url]).expect_err("a rejection");
    assert!(error.contains("conditional"), "{error}");
    server.proxy().clear();
    cycle(&["--snapshots", &url]).expect("a cluster");
    let status = cycle(&[]).expect("a cluster");
    assert!(status.contains("s3://weir/local/checkpoints"), "{status}");
}
