//! The versions of an updated job.
//!
//! The input from before the update is truncated, so a rollback needs both the stored plan of the first version and the
//! update's savepoint.

use serde_json::{Value, json};
use weir_integration_tests::workload::lines;

use super::Item;
use super::harness::LocalCluster;
use super::operators::remaining_rows;

pub(super) const ITEM: Item = Item { record, resume };

const JOB: &str = "versions";

fn record(cluster: &LocalCluster) {
    append(cluster, &[(1, 1), (1, 2), (2, 10)]);
    cluster.submit(JOB, &script("SUM"), &["-p", "2"]);
    cluster.cover(JOB, 3);
    let edited = cluster.place.write("edited.sql", &script("MAX"));
    cluster.weir(&["update", JOB, &edited, "--keep-savepoint", "36500d"]);
    append(cluster, &[(1, 4), (2, 5)]);
    await_results(cluster, &[(1, 4), (2, 10)]);
    // The checkpoints of the rebuild may still pin the start of the stream.
    cluster.weir(&["stream", "truncate", "versions/in", "--before", "0=3", "--force"]);
    assert_eq!(cluster.read("versions/in"), rows(&[(1, 4), (2, 5)]));
    assert_eq!(history(cluster), ["2 update", "1 submission"]);
}

fn resume(cluster: &LocalCluster) {
    for (version, aggregate) in [("1", "SUM"), ("2", "MAX")] {
        assert_eq!(cluster.weir(&["job", "script", JOB, version]).trim(), script(aggregate));
    }
    append(cluster, &[(1, 8), (2, 7)]);
    await_results(cluster, &[(1, 8), (2, 10)]);
    assert_eq!(cluster.weir_json(&["update", JOB, "--rollback"])["state"], "COMPLETED");
    append(cluster, &[(1, 16)]);
    await_results(cluster, &[(1, 1 + 2 + 4 + 8 + 16), (2, 10 + 5 + 7)]);
    assert_eq!(history(cluster), ["3 rollback", "2 update", "1 submission"]);
}

fn script(aggregate: &str) -> String {
    format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TABLE input (k INT, v INT) WITH ('connector' = 'stream-store', 'stream' = 'versions/in');
         CREATE TABLE results (k INT PRIMARY KEY NOT ENFORCED, v INT) WITH ('connector' = 'stream-store',
           'stream' = 'versions/out', 'format' = 'debezium-json', 'sink.delivery-guarantee' = 'exactly-once');
         INSERT INTO results SELECT k, {aggregate}(v) FROM input GROUP BY k;"
    )
}

fn rows(pairs: &[(i32, i32)]) -> Vec<Value> {
    pairs.iter().map(|(k, v)| json!({"k": k, "v": v})).collect()
}

fn append(cluster: &LocalCluster, pairs: &[(i32, i32)]) {
    cluster.append("versions/in", &lines(&rows(pairs)), &["--create", "1"]);
}

#[track_caller]
fn await_results(cluster: &LocalCluster, expected: &[(i32, i32)]) {
    let expected = rows(expected).iter().map(|row| (row.to_string(), 1)).collect();
    cluster.checkpoint_until(JOB, expected, || remaining_rows(cluster, "versions/out"));
}

/// Returns the number and the cause of each version, newest first.
fn history(cluster: &LocalCluster) -> Vec<String> {
    let describe = |version: &Value| format!("{} {}", version["number"], version["cause"].as_str().expect("a cause"));
    cluster.weir_json(&["job", "history", JOB]).as_array().expect("a list").iter().map(describe).collect()
}
