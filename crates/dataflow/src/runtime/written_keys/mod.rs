//! Summarises the keys that an upsert sink has written and not deleted, so that a resync can tell them from the rows of
//! other writers.
//!
//! Invariant: the summaries of all subtasks of a table's sinks add up to the keys of the job's results. A summary that
//! violates this matches no table, so that a resync deletes too few rows and reports them, but never too many.

mod sketch;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::RecordBatch;
use weir_operators::element::{Batch, RowOp};
use weir_operators::warnings::SourceWarnings;
use weir_state::key_hash::hash_keys;
use weir_types::graph::{Operator, OperatorSpec};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error};

use crate::runtime::isolation::RowLoss;
use crate::runtime::plan::SubtaskPlan;
pub(crate) use sketch::KeySketch;

/// The flags in the first byte of an encoded summary.
const IS_PARTIAL: u8 = 1;
const HAS_LOST_ROWS: u8 = 2;

/// The knowledge of some sink subtasks about the rows of their table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeySummary {
    pub(crate) sketch: KeySketch,
    /// Whether the sink has written keys before it began to record them.
    pub(crate) is_partial: bool,
    /// The number of rows that the last resync has kept, although they may be the job's and are not among its results.
    pub(crate) doubtful_rows: u64,
}

impl KeySummary {
    /// Adds up the summaries in the parts of a snapshot.
    pub(crate) fn of<'p>(parts: impl Iterator<Item = &'p OperatorSnapshot>) -> Self {
        let summary = |part: &OperatorSnapshot| {
            Self::decode(&part.written_keys).unwrap_or_else(|| Self { is_partial: true, ..Self::default() })
        };
        parts.map(summary).fold(Self::default(), |sum, part| Self {
            sketch: sum.sketch.plus(&part.sketch),
            is_partial: sum.is_partial || part.is_partial,
            doubtful_rows: sum.doubtful_rows.saturating_add(part.doubtful_rows),
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![if self.is_partial { IS_PARTIAL } else { 0 }];
        bytes.extend(self.doubtful_rows.to_le_bytes());
        self.sketch.encode(&mut bytes);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (flags, rest) = bytes.split_first()?;
        let (doubtful_rows, rest) = rest.split_first_chunk()?;
        let sketch = KeySketch::decode(rest)?;
        Some(Self { sketch, is_partial: *flags != 0, doubtful_rows: u64::from_le_bytes(*doubtful_rows) })
    }
}

/// The summary of one sink subtask. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct WrittenKeys {
    summary: Arc<Mutex<KeySummary>>,
    table: String,
    primary_key: Vec<usize>,
    /// Whether an update has its old row, so that either row can arrive without the other.
    has_update_before: bool,
    warnings: SourceWarnings,
    pub(crate) loss: RowLoss,
}

/// The summary of a sink subtask at a barrier.
#[derive(Debug)]
pub struct FrozenKeys {
    encoded: Vec<u8>,
    loss: RowLoss,
}

impl FrozenKeys {
    /// Returns the value of [`OperatorSnapshot::written_keys`]. The sink must have prepared the barrier, because it can
    /// lose rows until then.
    pub(crate) fn encode(mut self) -> Vec<u8> {
        if self.loss.has_occurred() {
            self.encoded[0] |= HAS_LOST_ROWS;
        }
        self.encoded
    }
}

impl WrittenKeys {
    /// Returns whether a resync can read the table of a sink, which therefore has a summary.
    pub(crate) fn is_kept(plan: &SubtaskPlan, sink: &Operator) -> bool {
        let OperatorSpec::Sink(spec) = &sink.spec else { return false };
        let mut tables = plan.graph.operators.iter().filter_map(|operator| operator.spec.table());
        spec.connector.kind.read_back(&spec.connector).is_some()
            && tables.any(|(_, table)| table.kind.descriptor().captures_changes)
    }

    /// Restores the summary of a sink, or returns `None` if it has none.
    pub(crate) fn of(plan: &SubtaskPlan, sink: &Operator, warnings: &SourceWarnings) -> Option<Self> {
        let OperatorSpec::Sink(spec) = &sink.spec else { return None };
        if !Self::is_kept(plan, sink) {
            return None;
        }
        let parts = plan.restore.iter().flat_map(|restore| &restore.operators);
        let parts: Vec<_> = parts.filter(|part| sink.uid.as_ref() == Some(&part.uid)).collect();
        // At the same parallelism each subtask gets its own part, because the others may keep running.
        let own = parts.iter().copied().skip(plan.id.index.0 as usize).step_by(plan.chain.parallelism.get() as usize);
        let mut summary = KeySummary::of(own);
        summary.is_partial |= plan.restore.is_some() && parts.is_empty();
        let keys = Self {
            summary: Arc::default(),
            table: spec.table.clone(),
            primary_key: spec.primary_key.clone(),
            has_update_before: plan.graph.changelog(sink.id).update_before,
            warnings: warnings.clone(),
            loss: RowLoss::new(&spec.table, warnings),
        };
        keys.replace(summary);
        let has_lost_rows =
            |part: &&OperatorSnapshot| part.written_keys.first().is_some_and(|flags| flags & HAS_LOST_ROWS != 0);
        let mut corrections = plan.handover.iter().flat_map(|handover| &handover.corrections);
        let is_repaired = corrections.any(|correction| correction.sink == sink.id && correction.stored.is_some());
        if parts.iter().any(has_lost_rows) && !is_repaired {
            keys.loss.record(Error::new(Code::FailedPrecondition, "the target has rejected rows before a restart"));
        }
        Some(keys)
    }

    /// Returns the hash of each row's key, or no hashes if the key's type has none.
    pub(crate) fn hashes(&self, rows: &RecordBatch) -> Vec<u64> {
        let key: Vec<_> = self.primary_key.iter().filter_map(|column| rows.columns().get(*column).cloned()).collect();
        let mut hashes = Vec::new();
        hash_keys(&key, &mut hashes).map(|()| hashes).unwrap_or_default()
    }

    /// Records a batch of the sink's input.
    pub(crate) fn record(&self, batch: &Batch) {
        self.apply(batch, self.has_update_before, &mut self.lock().sketch);
    }

    /// Applies changes to a sketch. Without `has_update_before`, an update replaces a row that has the same key.
    pub(crate) fn apply(&self, batch: &Batch, has_update_before: bool, sketch: &mut KeySketch) {
        const INSERT: u8 = RowOp::Insert as u8;
        const UPDATE_BEFORE: u8 = RowOp::UpdateBefore as u8;
        const UPDATE_AFTER: u8 = RowOp::UpdateAfter as u8;
        const DELETE: u8 = RowOp::Delete as u8;
        for (row, hash) in self.hashes(&batch.rows).into_iter().enumerate() {
            match (batch.ops.as_ref().map_or(INSERT, |ops| ops[row]), has_update_before) {
                (INSERT, _) | (UPDATE_AFTER, true) => sketch.insert(hash),
                (DELETE, _) | (UPDATE_BEFORE, true) => sketch.remove(hash),
                _ => {}
            }
        }
    }

    pub(crate) fn summary(&self) -> KeySummary {
        self.lock().clone()
    }

    /// Replaces the summary, and warns for as long as it has doubtful rows.
    pub(crate) fn replace(&self, summary: KeySummary) {
        let table = &self.table;
        let key = format!("doubtful rows {table}");
        match summary.doubtful_rows {
            0 => self.warnings.clear(&key),
            rows => {
                let message = format!(
                    "the last resync has kept {rows} of the rows of table {table} that are not among the job's results, \
                     because another writer may own them"
                );
                let hint = "If the job is the table's only writer, `weir resync JOB --prune` deletes them.";
                self.warnings.raise(&key, Error::new(Code::FailedPrecondition, message).with_hint(hint));
            }
        }
        *self.lock() = summary;
    }

    pub(crate) fn freeze(&self) -> FrozenKeys {
        FrozenKeys { encoded: self.lock().encode(), loss: self.loss.clone() }
    }

    fn lock(&self) -> MutexGuard<'_, KeySummary> {
        self.summary.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_part_of_an_earlier_release_makes_a_summary_partial() {
        let mut summary = KeySummary { doubtful_rows: 3, ..KeySummary::default() };
        summary.sketch.insert(7);
        let part = OperatorSnapshot { written_keys: summary.encode(), ..OperatorSnapshot::default() };
        assert_eq!(KeySummary::of([&part].into_iter()), summary);
        let both = KeySummary::of([&part, &OperatorSnapshot::default()].into_iter());
        assert_eq!(both, KeySummary { is_partial: true, ..summary });
    }
}
