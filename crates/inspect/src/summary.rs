//! Summarises a snapshot: its operators, tables, rows, bytes, key skew, watermarks and source positions.
//!
//! Skew is exact, because the key hashes of all rows are read. This needs memory for one block of hashes per file.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use arrow::array::AsArray;
use arrow::datatypes::UInt64Type;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use serde::Serialize;
use weir_state::columns::Role;
use weir_state::manifest::Totals;
use weir_types::ids::{OperatorUid, Parallelism};
use weir_types::key_range::{KeyRange, subtask_of};
use weir_types::snapshot::{SnapshotKind, SplitPosition};
use weir_types::{Error, Result};

use crate::Snapshot;
use crate::groups::HashGroups;
use crate::names;
use crate::table::Table;

/// Maximum number of hash ranges in which rows are counted.
const RANGES_MAX: u32 = 4_096;

/// A summary of a snapshot's contents.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Summary {
    /// The snapshot id.
    pub id: String,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// The cluster that wrote it.
    pub cluster: String,
    /// The job's id.
    pub job: String,
    /// The job's name.
    pub job_name: String,
    /// The barrier number, which orders the job's snapshots.
    pub barrier: u64,
    /// The time at which the snapshot was complete on disk, in milliseconds since the epoch.
    pub created_at_ms: u64,
    /// The job's parallelism.
    pub parallelism: u32,
    /// Hash of the job graph.
    pub graph_hash: String,
    /// The script, if it is known.
    pub query: Option<String>,
    /// The number of state files.
    pub files: u64,
    /// The total number of state rows.
    pub rows: u64,
    /// The total size of the state files.
    pub bytes: u64,
    /// The in-flight rows of an unaligned checkpoint, which the other totals do not include.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<Totals>,
    /// The operators, sorted by uid.
    pub operators: Vec<OperatorSummary>,
}

/// A summary of one operator across all of its subtasks.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct OperatorSummary {
    /// The operator's uid.
    pub uid: OperatorUid,
    /// The operator's display name, or `None` in a snapshot of an earlier release.
    pub name: Option<String>,
    /// The operator's watermark at the barrier in milliseconds, or -2⁶³ before the first watermark.
    pub watermark_ms: i64,
    /// The number of subtasks that contributed to the snapshot.
    pub subtasks: u64,
    /// For a sink, the size of the data that it prepared for commit.
    pub prepared_bytes: u64,
    /// The operator's state tables.
    pub tables: Vec<TableSummary>,
    /// For a source, its positions, sorted by split.
    pub splits: Vec<SplitPosition>,
}

/// A summary of one state table.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TableSummary {
    /// The table name.
    pub name: String,
    /// The number of state files.
    pub files: u64,
    /// The number of rows.
    pub rows: u64,
    /// The total size of the files.
    pub bytes: u64,
    /// The number of distinct key hashes.
    pub keys: u64,
    /// The row count in each of the equally sized key hash ranges. By default, there is one range per subtask.
    pub ranges: Vec<u64>,
    /// The largest count in `ranges` divided by the mean, so 1 means no skew. `None` if the table is empty.
    pub skew: Option<f64>,
    /// The keys with the most rows, in descending order. Empty if no key has more than one row.
    pub heaviest: Vec<HeavyKey>,
}

/// A key with many rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HeavyKey {
    /// The key hash.
    pub hash: u64,
    /// The number of rows with this key.
    pub rows: u64,
    /// The key columns with their values.
    pub key: Vec<(String, Option<String>)>,
}

/// The level of detail of a summary.
#[derive(Clone, Copy, Debug)]
pub struct Depth {
    /// The number of equal hash ranges in which to count rows. Defaults to the job's parallelism.
    pub ranges: Option<u32>,
    /// The number of heaviest keys to report.
    pub heaviest: usize,
}

/// Scans a snapshot and summarises its contents.
///
/// # Errors
/// `INVALID_ARGUMENT` for more than 4096 ranges. Also fails if a state file cannot be read, for example with `CORRUPT`.
pub fn summarise(snapshot: &Snapshot, depth: Depth) -> Result<Summary> {
    let manifest = snapshot.manifest();
    let ranges = depth.ranges.unwrap_or_else(|| manifest.parallelism.get().min(RANGES_MAX));
    if ranges > RANGES_MAX {
        return Err(Error::invalid(format!("key hashes are counted in at most {RANGES_MAX} ranges")));
    }
    let ranges = Parallelism::new(ranges)?;
    let mut operators: BTreeMap<&str, OperatorSummary> = BTreeMap::new();
    for part in manifest.operators.iter().filter(|part| !part.is_in_flight()) {
        let operator = operators.entry(&part.uid).or_insert_with(|| OperatorSummary {
            uid: part.uid.clone(),
            name: manifest.operator_names.get(&part.uid).cloned(),
            watermark_ms: part.watermark_ms,
            subtasks: 0,
            prepared_bytes: 0,
            tables: Vec::new(),
            splits: Vec::new(),
        });
        operator.watermark_ms = operator.watermark_ms.min(part.watermark_ms);
        operator.subtasks += 1;
        operator.prepared_bytes += part.prepared.as_ref().map_or(0, Vec::len) as u64;
        operator.splits.extend(part.splits.iter().cloned());
    }
    for operator in operators.values_mut() {
        operator.splits = weir_types::listing::combine(&operator.splits);
        operator.splits.sort_by(|a, b| a.split.cmp(&b.split));
    }
    let mut rows = 0_u64;
    let mut files = 0;
    let mut bytes = 0_u64;
    for table in snapshot.tables() {
        let summary = table_summary(table, ranges, depth.heaviest)?;
        rows += summary.rows;
        files += summary.files;
        bytes = bytes.saturating_add(summary.bytes);
        if let Some(operator) = operators.get_mut(table.operator().as_str()) {
            operator.tables.push(summary);
        }
    }
    Ok(Summary {
        id: manifest.snapshot.to_string(),
        kind: manifest.kind,
        cluster: manifest.cluster.to_string(),
        job: manifest.job.to_string(),
        job_name: manifest.job_name.clone(),
        barrier: manifest.barrier.0,
        created_at_ms: manifest.created_at.0,
        parallelism: manifest.parallelism.get(),
        graph_hash: manifest.graph_hash.clone(),
        query: manifest.query.clone(),
        files,
        rows,
        bytes,
        in_flight: manifest.in_flight(),
        operators: operators.into_values().collect(),
    })
}

fn table_summary(table: &Arc<Table>, ranges: Parallelism, heaviest: usize) -> Result<TableSummary> {
    let mut counts = vec![0_u64; ranges.get() as usize];
    let mut keys = 0;
    let mut rows = 0;
    // A min-heap of the heaviest keys. On a tie, the key with the largest hash is evicted first.
    let mut heavy: BinaryHeap<Reverse<(u64, Reverse<u64>)>> = BinaryHeap::new();
    let mut groups = HashGroups::new(table.scan(&[0])?, |_| Ok(()))?;
    while let Some(hash) = groups.peek() {
        let mut own = 0_u64;
        groups.take(hash, |(), range| {
            own += range.len() as u64;
            Ok(())
        })?;
        keys += 1;
        rows += own;
        counts[subtask_of(hash, ranges).0 as usize] += own;
        if own > 1 {
            heavy.push(Reverse((own, Reverse(hash))));
            if heavy.len() > heaviest {
                heavy.pop();
            }
        }
    }
    let most = counts.iter().max().copied().unwrap_or_default();
    let skew = (rows > 0).then(|| most as f64 * counts.len() as f64 / rows as f64);
    let mut heavy: Vec<(u64, u64)> = heavy.into_iter().map(|Reverse((rows, Reverse(hash)))| (rows, hash)).collect();
    heavy.sort_unstable_by_key(|&(rows, hash)| (Reverse(rows), hash));
    let named = heavy.into_iter().map(|(rows, hash)| Ok(HeavyKey { hash, rows, key: key_of(table, hash)? }));
    Ok(TableSummary {
        name: table.name().to_owned(),
        files: table.files().count() as u64,
        rows,
        bytes: table.bytes(),
        keys,
        ranges: counts,
        skew,
        heaviest: named.collect::<Result<_>>()?,
    })
}

/// Returns the key columns of the first row with this hash.
fn key_of(table: &Arc<Table>, hash: u64) -> Result<Vec<(String, Option<String>)>> {
    let columns = table.columns()?;
    let keys = columns.roles().filter(|(_, role)| *role == Some(Role::Key)).map(|(index, _)| index);
    let projection: Vec<usize> = std::iter::once(0).chain(keys).collect();
    for batch in table.scan_range(&projection, KeyRange::new(hash, hash)?)? {
        let batch = batch?;
        let hashes = batch.column(0).as_primitive_opt::<UInt64Type>();
        let Some(row) = hashes.and_then(|hashes| hashes.values().iter().position(|other| *other == hash)) else {
            continue;
        };
        let options = FormatOptions::default().with_null("NULL");
        let schema = batch.schema();
        let shown = batch.columns()[1..].iter().zip(&schema.fields()[1..]).map(|(column, field)| {
            let text = (!column.is_null(row)).then(|| {
                let formatter = ArrayFormatter::try_new(column.as_ref(), &options);
                formatter.map(|formatter| weir_functions::calendar::shown(&formatter, column.as_ref(), row))
            });
            let text = text.transpose().map_err(|error| {
                Error::internal(format!("could not show a key of {}", names::quoted(table)))
                    .with_detail(error.to_string())
            });
            Ok((field.name().clone(), text?))
        });
        return shown.collect();
    }
    Ok(Vec::new())
}
