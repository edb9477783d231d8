//! The rows that a sink has not written yet. This file does no I/O.

use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::row::Rows;
use weir_types::Result;

use crate::internal;

/// The memory for the rows of one sink subtask, and of all subtasks of the process.
const OWN_BYTES_MAX: usize = 64 << 20;
const ALL_BYTES_MAX: usize = 256 << 20;
/// A subtask may keep this much even if others have taken the rest.
const OWN_BYTES_MIN: usize = 1 << 20;

static ALL_BYTES: AtomicUsize = AtomicUsize::new(0);

/// One subtask's part of the memory of the process.
#[derive(Default)]
pub(super) struct MemoryShare(usize);

impl MemoryShare {
    /// Records the memory in use, and returns whether the subtask must release it.
    pub(super) fn exceeds_limit_at(&mut self, bytes: usize) -> bool {
        let difference = bytes.wrapping_sub(std::mem::replace(&mut self.0, bytes));
        let all_bytes = ALL_BYTES.fetch_add(difference, Ordering::Relaxed).wrapping_add(difference);
        bytes >= OWN_BYTES_MAX || (bytes >= OWN_BYTES_MIN && all_bytes >= ALL_BYTES_MAX)
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.exceeds_limit_at(0);
    }
}

/// A batch of changes with the declared columns.
pub(super) struct Changes {
    pub(super) rows: RecordBatch,
    /// Whether each row is deleted, unless none is.
    pub(super) is_deleted: Option<BooleanArray>,
}

impl Changes {
    pub(super) fn bytes(&self) -> usize {
        let bytes_of = |column: &arrow::array::ArrayRef| column.to_data().get_slice_memory_size().unwrap_or(0);
        self.rows.columns().iter().map(bytes_of).sum::<usize>() + 256 * self.rows.num_columns()
    }

    /// Returns the rows that are deleted, or those that are not.
    pub(super) fn rows_where(&self, is_deleted: bool) -> Result<RecordBatch> {
        match &self.is_deleted {
            None if is_deleted => Ok(self.rows.slice(0, 0)),
            None => Ok(self.rows.clone()),
            Some(flags) if is_deleted => filter_record_batch(&self.rows, flags).map_err(internal),
            Some(flags) => filter_record_batch(&self.rows, &BooleanArray::new(!flags.values(), None)).map_err(internal),
        }
    }
}

/// Returns the last change of each key. `keys` has those of each batch.
pub(super) fn last_changes(batches: Vec<Changes>, keys: &[Rows]) -> Result<Vec<Changes>> {
    let mut seen = hashbrown::HashSet::with_capacity(keys.iter().map(Rows::num_rows).sum());
    let mut kept = Vec::new();
    for (changes, keys) in batches.into_iter().zip(keys).rev() {
        let mut is_last: Vec<bool> = keys.iter().rev().map(|key| seen.insert(key.data())).collect();
        is_last.reverse();
        let is_last = BooleanArray::from(is_last);
        if is_last.true_count() > 0 {
            let flags = changes
                .is_deleted
                .map(|flags| arrow::compute::filter(&flags, &is_last))
                .transpose()
                .map_err(internal)?;
            let is_deleted = flags.map(|flags| arrow::array::AsArray::as_boolean(&flags).clone());
            kept.push(Changes { rows: filter_record_batch(&changes.rows, &is_last).map_err(internal)?, is_deleted });
        }
    }
    kept.reverse();
    Ok(kept)
}
