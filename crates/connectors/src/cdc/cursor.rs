//! Decides which changes of the log a table emits. This file does no I/O.
//!
//! The log can be opened before a table's position, because it is shared and resumes only between transactions. For
//! example, a table at offset 20 with one change read treats a log that is opened at 10 as follows:
//!
//! ```text
//! boundary 10   a       skipped
//! boundary 20   b c     b is skipped, c is emitted; the position is (20, 2)
//! boundary 30           the position is (30, 0)
//! ```

use weir_connector_kinds::cdc::{CopyProgress, LogPosition, TablePosition};
use weir_dataflow::element::RowOp;

use super::database::RowChange;

/// Tracks the position of one table while a log is read.
pub(super) struct TableCursor {
    position: TablePosition,
    boundary: u64,
    changes_since_boundary: u64,
}

impl TableCursor {
    pub(super) fn new(position: TablePosition, opened_at: &LogPosition) -> Self {
        Self { position, boundary: opened_at.offset, changes_since_boundary: 0 }
    }

    pub(super) fn position(&self) -> &TablePosition {
        &self.position
    }

    pub(super) fn pass_boundary(&mut self, boundary: &LogPosition) {
        self.boundary = boundary.offset;
        self.changes_since_boundary = 0;
        if boundary.offset > self.position.log.offset {
            self.position.log.offset = boundary.offset;
            self.position.log.detail.clone_from(&boundary.detail);
            self.position.changes_read = 0;
        }
    }

    /// Returns whether the table's position does not yet include all of the current transaction.
    pub(super) fn needs_transaction(&self) -> bool {
        self.position.copy != CopyProgress::NotStarted && self.boundary >= self.position.log.offset
    }

    /// Counts a change of the table. Returns `false` if it was read before, or if a future snapshot reflects it.
    pub(super) fn pass_change(&mut self) -> bool {
        self.changes_since_boundary += 1;
        let is_new = self.position.copy != CopyProgress::NotStarted
            && (self.boundary, self.changes_since_boundary) > (self.position.log.offset, self.position.changes_read);
        if is_new {
            self.position.changes_read = self.changes_since_boundary;
        }
        is_new
    }
}

/// Returns the row images of `changes` in order.
pub(super) fn images<R>(changes: &[RowChange<R>]) -> Vec<&R> {
    let mut images = Vec::with_capacity(changes.len());
    for change in changes {
        match change {
            RowChange::Insert(row) | RowChange::Delete(row) => images.push(row),
            RowChange::Update(old, new) | RowChange::KeyUpdate(old, new) => images.extend([old, new]),
        }
    }
    images
}

/// Restricts changes to the rows that have been copied. `are_copied` has a flag for each of their [`images`].
pub(super) fn restrict<R>(changes: Vec<RowChange<R>>, are_copied: &[bool]) -> Vec<RowChange<R>> {
    let mut flags = are_copied.iter();
    let mut next_flag = || flags.next() == Some(&true);
    let restrict_one = |change| {
        let first = next_flag();
        let second = if matches!(change, RowChange::Insert(_) | RowChange::Delete(_)) { first } else { next_flag() };
        match change {
            RowChange::Update(old, new) | RowChange::KeyUpdate(old, new) if first != second => {
                Some(if first { RowChange::Delete(old) } else { RowChange::Insert(new) })
            }
            change => first.then_some(change),
        }
    };
    changes.into_iter().filter_map(restrict_one).collect()
}

/// Converts changes to rows and their change kinds. An upsert table does not get the old images of updates.
pub(super) fn changelog<R>(changes: Vec<RowChange<R>>, is_upsert: bool) -> (Vec<R>, Vec<u8>) {
    let mut rows = Vec::with_capacity(changes.len());
    let mut ops = Vec::with_capacity(changes.len());
    let mut push = |op: RowOp, row| {
        rows.push(row);
        ops.push(op as u8);
    };
    for change in changes {
        match change {
            RowChange::Insert(row) => push(RowOp::Insert, row),
            RowChange::Delete(row) => push(RowOp::Delete, row),
            RowChange::Update(old, new) => {
                if !is_upsert {
                    push(RowOp::UpdateBefore, old);
                }
                push(RowOp::UpdateAfter, new);
            }
            RowChange::KeyUpdate(old, new) => {
                push(RowOp::Delete, old);
                push(RowOp::Insert, new);
            }
        }
    }
    (rows, ops)
}
