//! Chooses the files to compact. This file does no I/O.
//!
//! Files are merged with others of a similar size, so a row is rewritten once for each factor of eight that its file grows.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::deletes::{DeleteIndex, positions};
use crate::manifest::{Entry, by_partition};
use crate::metadata::TableMetadata;
use crate::table::LiveFiles;

/// The number of files of one tier at which they are merged, and the ratio of the sizes of two tiers.
const FAN_IN: usize = 8;
/// All smaller files are in the lowest tier, and their deleted rows are not worth a commit.
const TINY_BYTES: u64 = 512 << 10;
const DELETED_PERCENT_MAX: u64 = 30;
/// The time without a new file after which all small files of a partition are merged.
const COLD_MS: i64 = 3_600_000;

/// Returns groups of files of one partition, each of which is to become one file.
pub(super) fn groups(table: &TableMetadata, files: &LiveFiles, now_ms: i64) -> Vec<Vec<Arc<Entry>>> {
    let index = DeleteIndex::new(table, &files.deletes);
    let target_bytes = table.target_file_bytes();
    let recent = table.snapshots.iter().filter(|snapshot| now_ms - snapshot.timestamp_ms < COLD_MS);
    let first_recent = recent.map(|snapshot| snapshot.sequence_number).min().unwrap_or(i64::MAX);
    let mut groups = Vec::new();
    for ((spec_id, _), files) in by_partition(&files.data) {
        if table.spec(spec_id).and_then(|spec| table.partition_types(spec)).is_err() {
            continue;
        }
        let is_cold = files.iter().all(|file| file.file_sequence_number < first_recent);
        let mut chosen = Vec::new();
        let mut tiers = BTreeMap::<u32, Vec<_>>::new();
        for file in files.into_iter().filter(|file| file.format == "PARQUET") {
            let deletes = index.of(table, &file);
            // Every reader applies a shared delete file to each of its data files, and some cannot apply equality deletes.
            let has_shared_deletes = deletes.iter().any(|it| positions::only_target(it).is_none());
            let deleted =
                if has_shared_deletes { 0 } else { deletes.iter().map(|it| it.rows).sum::<u64>().min(file.rows) };
            let deleted_percent = 100 * deleted / file.rows.max(1);
            let bytes = file.bytes * (100 - deleted_percent) / 100;
            let is_wasteful = deleted_percent >= DELETED_PERCENT_MAX && file.bytes >= TINY_BYTES;
            if has_shared_deletes || is_wasteful {
                chosen.push((file, bytes, true));
            } else if bytes < target_bytes / 4 * 3 {
                let tier = if is_cold { 0 } else { (bytes * FAN_IN as u64 / TINY_BYTES).max(1).ilog(FAN_IN as u64) };
                tiers.entry(tier).or_default().push((file, bytes, false));
            }
        }
        chosen.extend(tiers.into_values().filter(|tier| is_cold || tier.len() >= FAN_IN).flatten());
        // Rows of a similar age stay together, which keeps the bounds of times narrow.
        chosen.sort_by_key(|(file, ..)| file.sequence_number);
        let mut rest = chosen.as_slice();
        while !rest.is_empty() {
            let mut total_bytes = 0;
            let is_full = |(_, bytes, _): &(_, u64, _)| {
                total_bytes += bytes;
                total_bytes >= target_bytes
            };
            let (group, later) = rest.split_at(rest.iter().position(is_full).map_or(rest.len(), |last| last + 1));
            if !matches!(group, [(_, _, false)]) {
                groups.push(group.iter().map(|(file, ..)| Arc::clone(file)).collect());
            }
            rest = later;
        }
    }
    groups
}
