//! Limits how often large keys are loaded. If rows alternate between more such keys than fit in memory, each row would
//! load its key again. The stage therefore asks for large batches, and orders their rows by key if
//! no result depends on their order. A large batch also combines the watermarks that would each load keys.

use weir_state::key_hash::hash_keys;
use weir_types::Result;

use super::Spilling;
use crate::element::Batch;
use crate::operator::Timing;
use crate::operators::portion::take_rows;
use crate::runtime::exchange::BatchLimits;

/// The mean size on disk from which the loaded keys count as large.
const LARGE_KEY_BYTES: u64 = 4 << 10;
/// Each batch can load all state, so its size must grow with the state. It may be half as large as the state in memory.
const STATE_PARTS: u64 = 2;
/// A batch exists twice while it is being ordered, and may use one part in this many of the TaskManager's memory.
const BUDGET_PARTS: u64 = 16;
const BATCH_BYTES_MAX: u64 = 256 << 20;

impl Spilling {
    /// Sets, for each input, whether the rows of different keys may change their order.
    #[must_use]
    pub(crate) fn with_reorderable_inputs(self, is_reorderable: [bool; 2]) -> Self {
        Self { is_reorderable, ..self }
    }

    /// Returns the size in bytes that batches should have, if the operator reloads large keys.
    pub(crate) fn reload_batch_bytes(&self) -> Option<usize> {
        let has_large_keys = self.disk.summary.largest_key_bytes >= LARGE_KEY_BYTES
            && self.loaded_key_bytes.iter().any(|bytes| *bytes >= LARGE_KEY_BYTES);
        let has_benefit = self.is_reorderable.contains(&true) || self.operator.timing() == Timing::EventTime;
        (has_large_keys && has_benefit && !self.disk.is_empty()).then(|| {
            let bytes = self.share.memory_per_spilled_operator() / STATE_PARTS;
            bytes.min(self.share.budget_limit() / BUDGET_PARTS).min(BATCH_BYTES_MAX) as usize
        })
    }

    /// Makes the rows of each key adjacent, in their original order, if the operator reloads large keys.
    ///
    /// # Errors
    /// `INTERNAL` if the batch does not have the planned schema.
    pub(crate) fn group_by_key(&mut self, input: usize, batch: Batch) -> Result<Batch> {
        if self.reload_batch_bytes().is_none() || self.is_reorderable.get(input) != Some(&true) {
            return Ok(batch);
        }
        self.hash_rows(input, &batch, BatchLimits::default().rows)?;
        if self.hashes.is_sorted() {
            return Ok(batch);
        }
        self.hash_rows(input, &batch, batch.len())?;
        let mut rows: Vec<u32> = (0..batch.len() as u32).collect();
        rows.sort_by_key(|&row| self.hashes[row as usize]);
        take_rows(&batch, rows)
    }

    /// Computes the key hashes of up to `rows_max` leading rows.
    pub(super) fn hash_rows(&mut self, input: usize, batch: &Batch, rows_max: usize) -> Result<()> {
        let keys = self.operator.key_columns(input).iter();
        let keys = keys.map(|&key| batch.rows.column(key).slice(0, batch.len().min(rows_max)));
        hash_keys(&keys.collect::<Vec<_>>(), &mut self.hashes)
    }
}
