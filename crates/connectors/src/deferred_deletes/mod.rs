//! Keeps a keyed sink from publishing an update as a delete and an insert.
//!
//! A join retracts all results of an updated row before it emits their replacements, and the two can even come from
//! different subtasks. Only an aligned barrier proves that no replacement is still on its way. Deletes therefore wait for
//! the next barrier, whereas other changes pass at once:
//!
//! ```text
//! input    -D 1    -D 2    +I 1    barrier
//! output                   +I 1    -D 2
//! ```
//!
//! No delete is held across a barrier, so snapshots store nothing.

mod sink;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::UInt32Array;
use arrow::compute::take_record_batch;
use arrow::row::{RowConverter, SortField};
use arrow_schema::ArrowError;
use hashbrown::{HashMap, HashSet};
use tokio::time::Instant;
use weir_dataflow::delivery::Retractions;
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::sink::SinkContext;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::changelog::Takes;
use weir_types::{Code, Error, Result};

pub(crate) use self::sink::DeferringSink;

/// The memory use at which deletes are written without waiting for a barrier.
const BYTES_MAX: usize = 128 << 20;
/// The memory that the index uses for a key, besides the key's bytes.
const INDEX_ENTRY_BYTES: usize = 64;
/// Small groups of released deletes are combined into batches of this size.
const RELEASED_BATCH_BYTES: usize = 256 << 10;

/// The deletes that a later row may still replace.
pub(crate) struct DeferredDeletes {
    table: String,
    key: Vec<usize>,
    converter: RowConverter,
    wait_max: Option<Duration>,
    warnings: SourceWarnings,
    held: HeldRows,
}

#[derive(Default)]
struct HeldRows {
    /// The group and the row of each key.
    index: HashMap<Box<[u8]>, (u64, u32)>,
    groups: BTreeMap<u64, DeleteGroup>,
    next_group: u64,
    bytes: usize,
}

/// The deletes of one batch. Whole rows are kept, because other columns can determine where a key is stored.
struct DeleteGroup {
    batch: Batch,
    arrived_at: Instant,
    /// The number of rows that have not been replaced.
    remaining: usize,
    bytes: usize,
}

impl DeferredDeletes {
    /// Returns `None` if the sink receives its updates whole, or does not identify rows by their key alone.
    pub(crate) fn of(context: &SinkContext) -> Option<Self> {
        let Retractions::Separated { wait_max } = context.retractions else { return None };
        let table = &context.spec.connector;
        let key = context.spec.primary_key.clone();
        if key.is_empty() || !table.kind.writes_upserts(table) || table.takes() != Takes::AllButUpdateBefore {
            return None;
        }
        let fields = key.iter().map(|column| SortField::new(context.schema.field(*column).data_type().clone()));
        Some(Self {
            table: context.spec.table.clone(),
            converter: RowConverter::new(fields.collect()).ok()?,
            key,
            wait_max,
            warnings: context.warnings.clone(),
            held: HeldRows::default(),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.index.is_empty()
    }

    /// Returns when the deletes must be released, unless a barrier comes first.
    pub(crate) fn due(&self) -> Option<Instant> {
        let oldest = self.held.groups.values().next()?.arrived_at;
        if self.held.bytes > BYTES_MAX { Some(oldest) } else { oldest.checked_add(self.wait_max?) }
    }

    /// Holds the deletes of a batch, and returns the rows that can be written now. The result may be empty.
    pub(crate) fn absorb(&mut self, batch: &Batch) -> Result<Batch> {
        if self.is_empty() && !(0..batch.len()).any(|row| is_retraction(batch, row)) {
            return Ok(batch.clone());
        }
        let columns: Vec<_> = self.key.iter().map(|column| Arc::clone(batch.rows.column(*column))).collect();
        let keys = self.converter.convert_columns(&columns).map_err(failed)?;
        let mut deleted = HashMap::new();
        for (row, key) in keys.iter().enumerate() {
            self.held.remove(key.data());
            if is_retraction(batch, row) {
                deleted.insert(key.data(), row as u32);
            } else {
                deleted.remove(key.data());
            }
        }
        // A row that the same batch deletes would otherwise be visible until the barrier.
        let is_written = |row: &usize| !is_retraction(batch, *row) && !deleted.contains_key(keys.row(*row).data());
        let written = select(batch, (0..batch.len()).filter(is_written).map(|row| row as u32).collect())?;
        let mut deleted = Vec::from_iter(deleted);
        deleted.sort_unstable_by_key(|(_, row)| *row);
        self.held.add(batch, &deleted)?;
        Ok(written)
    }

    /// Removes and returns all deletes in the order of their arrival.
    pub(crate) fn release(&mut self) -> Result<Vec<Batch>> {
        let HeldRows { index, groups, bytes, .. } = std::mem::take(&mut self.held);
        if bytes > BYTES_MAX {
            let message = format!("table {}: too many deletes were waiting for a checkpoint", self.table);
            let warning = Error::new(Code::FailedPrecondition, message)
                .with_detail("Updated rows may have been deleted and inserted again.")
                .with_hint("Raise the parallelism, or shorten the checkpoint interval.");
            self.warnings.raise(&format!("{} deletes", self.table), warning);
        }
        let remaining: HashSet<(u64, u32)> = index.into_values().collect();
        let mut released = Vec::new();
        let mut parts = Vec::new();
        let mut part_bytes = 0;
        for (number, DeleteGroup { batch, .. }) in groups {
            let part =
                select(&batch, (0..batch.len() as u32).filter(|row| remaining.contains(&(number, *row))).collect())?;
            part_bytes += part.bytes();
            parts.push(part);
            if part_bytes >= RELEASED_BATCH_BYTES {
                released.push(Batch::concat(&std::mem::take(&mut parts))?);
                part_bytes = 0;
            }
        }
        if !parts.is_empty() {
            released.push(Batch::concat(&parts)?);
        }
        Ok(released)
    }
}

impl HeldRows {
    /// Adds rows of a batch, each with a key that is not held.
    fn add(&mut self, batch: &Batch, rows: &[(&[u8], u32)]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let batch = select(batch, rows.iter().map(|(_, row)| *row).collect())?.compact()?;
        let mut bytes = batch.rows.get_array_memory_size();
        for (place, (key, _)) in (0..).zip(rows) {
            self.index.insert(Box::from(*key), (self.next_group, place));
            bytes += key.len() + INDEX_ENTRY_BYTES;
        }
        self.groups
            .insert(self.next_group, DeleteGroup { batch, arrived_at: Instant::now(), remaining: rows.len(), bytes });
        self.next_group += 1;
        self.bytes += bytes;
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) {
        let Some((number, _)) = self.index.remove(key) else { return };
        let Some(group) = self.groups.get_mut(&number) else { return };
        group.remaining -= 1;
        if group.remaining == 0 {
            self.bytes -= group.bytes;
            self.groups.remove(&number);
        }
    }
}

/// Returns whether a row is a delete or the old version of an update.
pub(crate) fn is_retraction(batch: &Batch, row: usize) -> bool {
    batch.ops.as_ref().is_some_and(|ops| [RowOp::Delete as u8, RowOp::UpdateBefore as u8].contains(&ops[row]))
}

fn select(batch: &Batch, rows: Vec<u32>) -> Result<Batch> {
    let ops = batch.ops.as_ref().map(|ops| rows.iter().map(|row| ops[*row as usize]).collect());
    Ok(Batch { rows: take_record_batch(&batch.rows, &UInt32Array::from(rows)).map_err(failed)?, ops })
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not defer the deletes of a batch").with_detail(error.to_string())
}
