//! Tests that a job gives the results of its new query after the query has changed.

mod expiry;
mod migrations;

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::random::Random;

use crate::support::lines;

/// Returns random input rows with these ids. A row's event time is its id in seconds.
fn events(random: &mut Random, ids: Range<u64>) -> Vec<Value> {
    let event = |id: u64| {
        let value = (random.below(10) > 0).then(|| random.below(12));
        json!({"id": id, "k": random.below(6), "g": random.below(4), "v": value})
    };
    ids.map(event).collect()
}

/// Declares a table of [`events`] whose numbers have the type `width`.
fn source(name: &str, stream: &str, width: &str) -> String {
    format!(
        "CREATE TABLE {name} (id BIGINT, k {width}, g {width}, v {width}, ts AS TO_TIMESTAMP_LTZ(id * 1000, 3),
           WATERMARK FOR ts AS ts - INTERVAL '5' SECOND) WITH ('connector' = 'stream-store', 'stream' = '{stream}');\n"
    )
}

/// Appends rows to a stream with one partition, so that their order is fixed.
fn append_in_order(cluster: &Cluster, stream: &str, rows: &[Value]) {
    let file = std::fs::File::open(cluster.write("rows.json", &lines(rows))).expect("the file of rows");
    let ran = cluster.weir_with_input(&["stream", "append", stream, "--create", "1"], file.into());
    assert_eq!(ran.code, 0, "{}", ran.stderr);
}

/// Returns how much a Debezium changelog changes the number of copies of each row.
fn net_changes(changes: &[Value], text: impl Fn(&Value) -> String) -> BTreeMap<String, i64> {
    let mut counts = BTreeMap::new();
    for change in changes {
        for (row, count) in [(&change["before"], -1), (&change["after"], 1)] {
            if !row.is_null() {
                *counts.entry(text(row)).or_default() += count;
            }
        }
    }
    counts.retain(|_, count| *count != 0);
    counts
}
