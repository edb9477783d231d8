//! Tests that no job skips the records that reuse its offsets in a store that was restored from a backup.

use weir_integration_tests::cluster::Cluster;

use crate::support::{append, copy, has_read, readings, runs_after, submit};

const SCRIPT: &str = "CREATE TABLE readings (reading BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
    CREATE TABLE nowhere WITH ('connector' = 'blackhole') AS SELECT * FROM readings;";
const LOST: &str = "has lost records that were read";

#[tokio::test(flavor = "multi_thread")]
async fn only_positions_before_the_backup_are_accepted() {
    let mut cluster = Cluster::start(1, 2);
    append(&cluster, "test/in", &readings(0, 100));
    let job = submit(&cluster, SCRIPT, &[]);
    has_read(&cluster, &job, 100).await;
    let before = cluster.weir_json(&["savepoint", &job]);
    cluster.kill("store");
    copy(&cluster.path("store"), &cluster.path("backup"));
    cluster.restart("store");
    append(&cluster, "test/in", &readings(100, 200));
    has_read(&cluster, &job, 100 + readings(100, 200).len() as u64).await;
    let after = cluster.weir_json(&["savepoint", &job]);

    cluster.freeze("tm-1");
    cluster.kill("store");
    std::fs::remove_dir_all(cluster.path("store")).unwrap();
    std::fs::rename(cluster.path("backup"), cluster.path("store")).unwrap();
    cluster.restart("store");
    append(&cluster, "test/in", &readings(0, 1_000));
    cluster.thaw("tm-1");
    // The job falls back to the first savepoint, and reads all of the new records.
    runs_after(&cluster, &job, 1).await;
    has_read(&cluster, &job, 1_000).await;
    let shown = cluster.weir(&["job", "show", &job]).stdout;
    assert!(shown.contains(LOST), "{shown}");

    let rejected = cluster.weir(&["run", "-s", after["id"].as_str().unwrap(), &cluster.write("job.sql", SCRIPT)]);
    assert!(rejected.code != 0 && rejected.stderr.contains(LOST), "{}", rejected.stderr);
    let restored = submit(&cluster, SCRIPT, &["-s", before["id"].as_str().unwrap()]);
    has_read(&cluster, &restored, 1_000).await;
}
