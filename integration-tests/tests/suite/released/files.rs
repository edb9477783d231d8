//! The inventory of a monitored directory, and part files that continue across checkpoints.
//!
//! The job copies numbers. It repeats some if it loses the inventory, and omits some if it loses a part file's segments.

use std::ops::Range;

use serde_json::{Value, json};
use weir_integration_tests::workload::lines;

use super::Item;
use super::harness::{LocalCluster, sorted};
use crate::support::capture::becomes;

pub(super) const ITEM: Item = Item { record, resume };

const JOB: &str = "files";

fn record(cluster: &LocalCluster) {
    write(cluster, "unchanged", 0..10);
    write(cluster, "nested/rewritten", 10..20);
    cluster.weir(&["stream", "create", "files/progress"]);
    let inserts = "SET 'execution.checkpointing.interval' = '1 h'; INSERT INTO progress SELECT id FROM numbers;
        INSERT INTO as_json SELECT id, MOD(id, 2) FROM numbers; INSERT INTO as_parquet SELECT id FROM numbers";
    cluster.submit(JOB, &(tables(cluster) + inserts), &["-p", "2"]);
    commit(cluster, 0..20);
    write(cluster, "replaced", 20..30);
    write(cluster, "deleted", 30..40);
    commit(cluster, 0..40);
    let checkpoint = cluster.weir_json(&["checkpoint", JOB]);
    let finished = "SELECT COUNT(checksum) AS n FROM source_files WHERE status = 1";
    let directory = checkpoint["directory"].as_str().expect("a directory");
    assert_eq!(cluster.weir_json(&["snapshots", "query", directory, finished]), json!([{"n": 4}]));

    std::fs::remove_file(cluster.place.path("files/in/deleted")).expect("a file");
    write(cluster, "after-checkpoint", 40..50);
    for sink in ["files/json", "files/parquet"] {
        let has = |part: &str| cluster.place.files(sink).iter().any(|name| name.contains(part));
        becomes((true, true), || (has("/.segments-"), has(".inprogress")));
        assert!(cluster.place.files(sink).iter().all(|name| is_hidden(name)), "a part file is finished");
    }
}

fn resume(cluster: &LocalCluster) {
    // Only the stored checksums tell these two apart: both keep their sizes and get new modification times.
    write(cluster, "nested/rewritten", 10..20);
    write(cluster, "replaced", 50..60);
    write(cluster, "new", 60..70);
    commit(cluster, 0..70);
    cluster.weir(&["stop", JOB]);

    for odd in 0..2 {
        let files = cluster.place.files(&format!("files/json/odd={odd}"));
        let text: String = files.iter().filter(|name| !is_hidden(name)).map(|name| cluster.place.read(name)).collect();
        let rows = text.lines().map(|line| serde_json::from_str(line).expect("JSON lines"));
        assert_eq!(ids(rows), Vec::from_iter((odd..70).step_by(2)));
    }
    let rows = cluster.sql(&(tables(cluster) + "SELECT id FROM as_parquet"));
    assert_eq!(sorted(rows), sorted((0..70).map(|id| id.to_string())));
    becomes(None, || cluster.place.files("files").into_iter().find(|name| is_hidden(name) && name.contains("part-")));
}

fn tables(cluster: &LocalCluster) -> String {
    let directory = cluster.place.path("files");
    let rolling = "'connector' = 'filesystem', 'sink.rolling-policy.rollover-interval' = '1 h'";
    format!(
        "CREATE TEMPORARY TABLE numbers (id BIGINT) WITH ('connector' = 'filesystem', 'path' = '{directory}/in',
           'format' = 'json', 'source.monitor-interval' = '200 ms');
         CREATE TEMPORARY TABLE as_json (id BIGINT, odd BIGINT) PARTITIONED BY (odd)
           WITH ({rolling}, 'path' = '{directory}/json', 'format' = 'json');
         CREATE TEMPORARY TABLE as_parquet (id BIGINT)
           WITH ({rolling}, 'path' = '{directory}/parquet', 'format' = 'parquet');
         CREATE TEMPORARY TABLE progress (id BIGINT)
           WITH ('connector' = 'stream-store', 'stream' = 'files/progress', 'sink.delivery-guarantee' = 'exactly-once');"
    )
}

fn write(cluster: &LocalCluster, name: &str, ids: Range<u64>) {
    cluster.place.write(&format!("files/in/{name}"), &lines(&Vec::from_iter(ids.map(|id| json!({"id": id})))));
}

/// Waits until exactly these numbers are committed. A stream shows that, because open part files are invisible.
#[track_caller]
fn commit(cluster: &LocalCluster, expected: Range<u64>) {
    cluster.checkpoint_until(JOB, expected.collect(), || ids(cluster.read("files/progress")));
}

fn ids(rows: impl IntoIterator<Item = Value>) -> Vec<u64> {
    sorted(rows.into_iter().map(|row| row["id"].as_u64().expect("an id")))
}

fn is_hidden(name: &str) -> bool {
    name.contains("/.")
}
