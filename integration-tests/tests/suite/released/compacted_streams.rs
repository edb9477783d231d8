//! A stream whose segments compaction has rewritten.
//!
//! Each record contains its own offset. Those at `QUIET_OFFSETS` have keys of their own, so they remain between gaps.
//! All others share one key.

use std::ops::Range;

use serde_json::{Value, json};
use weir_integration_tests::workload::lines;

use super::Item;
use super::harness::LocalCluster;
use crate::support::capture::becomes;

pub(super) const ITEM: Item = Item { record, resume };

const STREAM: &str = "compacted/stock";
const QUIET_OFFSETS: [u64; 4] = [1, 2, 7, 13];
/// The number of records that each version appends.
const RECORDS: u64 = 20;

fn record(cluster: &LocalCluster) {
    cluster.weir(&["stream", "create", STREAM, "--compact"]);
    append(cluster, 0..RECORDS);
    becomes(survivors(RECORDS), || offsets(cluster, 0));
}

fn resume(cluster: &LocalCluster) {
    assert_eq!(offsets(cluster, 0), survivors(RECORDS));
    assert_eq!(offsets(cluster, 4), survivors(RECORDS)[2..], "a read can begin in a gap");
    // The next pass must rewrite the released version's segment, because it removes that segment's last record.
    append(cluster, RECORDS..2 * RECORDS);
    becomes(survivors(2 * RECORDS), || offsets(cluster, 0));
}

fn survivors(end: u64) -> Vec<u64> {
    QUIET_OFFSETS.into_iter().chain([end - 1]).collect()
}

fn value_at(offset: u64) -> Value {
    let item = if QUIET_OFFSETS.contains(&offset) { format!("quiet-{offset}") } else { "busy".to_owned() };
    // Compaction begins when the stream has doubled and exceeds 1 MiB. That must happen at a version's last record.
    let padding_bytes = if offset % RECORDS == RECORDS - 1 { offset as usize * 60_000 } else { 0 };
    json!({"item": item, "offset": offset, "padding": "x".repeat(padding_bytes)})
}

fn append(cluster: &LocalCluster, offsets: Range<u64>) {
    cluster.append(STREAM, &lines(&Vec::from_iter(offsets.map(value_at))), &["--key", "item"]);
}

/// Returns the offsets of the remaining records, and asserts that each has its original key and value.
fn offsets(cluster: &LocalCluster, from: u64) -> Vec<u64> {
    let check = |record: &Value| {
        let offset = record["offset"].as_u64().expect("an offset");
        let expected = value_at(offset);
        assert!(record["key"] == expected["item"] && record["value"] == expected, "record {offset} has changed");
        offset
    };
    cluster.weir_lines(&["--json", "stream", "read", STREAM, "--from", &from.to_string()]).iter().map(check).collect()
}
