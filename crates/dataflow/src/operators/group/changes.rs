//! Determines how the rows of a batch change their groups.
//!
//! - Rows take effect in order, as if each arrived in its own batch.
//! - A retraction for an empty group is ignored, as in Flink. It occurs when the group has expired, or when the
//!   changelog is not read from its beginning.
//! - A group is removed as soon as it loses its last row. Within a batch, therefore, only the rows after the last
//!   retraction that emptied the group have an effect.

use weir_state::pages::Pages;

use crate::element::{Batch, RowOp};

/// The sentinel for a retraction that left its group empty.
const EMPTIES: u32 = u32::MAX;

/// The rows of a batch that have an effect, in order.
pub(super) struct Changes {
    pub(super) rows: Vec<u32>,
    /// For each row of the batch, whether it is a retraction. `None` if none of `rows` is one.
    pub(super) retracted: Option<Vec<bool>>,
}

impl Changes {
    pub(super) fn of(batch: &Batch) -> Self {
        let retracts = |op: &u8| *op == RowOp::UpdateBefore as u8 || *op == RowOp::Delete as u8;
        let ops = batch.ops.as_ref().filter(|ops| ops.iter().any(retracts));
        Self { rows: (0..batch.len() as u32).collect(), retracted: ops.map(|ops| ops.iter().map(retracts).collect()) }
    }

    /// Updates the row counts of the groups, and removes the rows without effect from `self` and `slots`. `slots` has
    /// the group of each row.
    pub(super) fn count(&mut self, slots: &mut Vec<u32>, counts: &mut Pages<i64>, touched: &mut Touched) {
        let Some(retracted) = &self.retracted else {
            slots.iter().for_each(|&slot| *counts.get_mut(slot) += 1);
            return;
        };
        let mut empties = false;
        for (row, &slot) in self.rows.iter_mut().zip(slots.iter()) {
            let count = counts.get_mut(slot);
            if !retracted[*row as usize] {
                *count += 1;
                continue;
            }
            *count = (*count - 1).max(0);
            if *count == 0 {
                (*row, empties) = (EMPTIES, true);
            }
        }
        if !empties {
            return;
        }
        let mut first = self.rows.len();
        for place in (0..self.rows.len()).rev() {
            let row = self.rows[place];
            let slot = slots[place];
            if row == EMPTIES {
                touched.note_emptied(slot);
            } else if !touched.was_emptied(slot) {
                first -= 1;
                (self.rows[first], slots[first]) = (row, slot);
            }
        }
        self.rows.drain(..first);
        slots.drain(..first);
        if !self.rows.iter().any(|&row| retracted[row as usize]) {
            self.retracted = None;
        }
    }
}

/// The groups that a batch touches, each once, in the order of their first rows.
#[derive(Debug, Default)]
pub(super) struct Touched {
    pub(super) slots: Vec<u32>,
    /// For each of `slots`, whether the group existed before the batch.
    pub(super) existed: Vec<bool>,
    /// The groups that became empty at some point in the batch.
    pub(super) emptied: Vec<u32>,
    /// For each slot, the number of the last batch that touched it, plus one if that batch emptied it.
    seen: Vec<u32>,
    /// The number of the current batch. It is even, which leaves the low bit of `seen` free.
    batch: u32,
}

impl Touched {
    /// Starts a batch for a table with `slots` slots.
    pub(super) fn begin(&mut self, slots: usize) {
        self.slots.clear();
        self.existed.clear();
        self.emptied.clear();
        self.batch = self.batch.wrapping_add(2);
        if self.batch == 0 {
            self.seen.fill(0);
            self.batch = 2;
        }
        self.seen.resize(slots.max(self.seen.len()), 0);
    }

    pub(super) fn add(&mut self, slots: &[u32], existed: impl Fn(u32) -> bool) {
        for &slot in slots {
            if std::mem::replace(&mut self.seen[slot as usize], self.batch) != self.batch {
                self.slots.push(slot);
                self.existed.push(existed(slot));
            }
        }
    }

    /// Returns the groups that did not exist before the batch.
    pub(super) fn new_ones(&self) -> impl Iterator<Item = u32> + '_ {
        self.slots.iter().zip(&self.existed).filter(|(_, existed)| !**existed).map(|(slot, _)| *slot)
    }

    pub(super) fn was_emptied(&self, slot: u32) -> bool {
        self.seen[slot as usize] != self.batch
    }

    fn note_emptied(&mut self, slot: u32) {
        if !self.was_emptied(slot) {
            self.seen[slot as usize] = self.batch + 1;
            self.emptied.push(slot);
        }
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.seen.len() * size_of::<u32>()
    }
}
