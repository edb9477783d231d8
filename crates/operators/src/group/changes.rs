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

/// Returns whether a row op is a retraction.
#[inline]
pub(super) fn retracts(op: &u8) -> bool {
    *op == RowOp::UpdateBefore as u8 || *op == RowOp::Delete as u8
}

/// The rows of a batch that have an effect, in order.
pub(super) struct Changes {
    pub(super) rows: Vec<u32>,
    /// For each row of the batch, whether it is a retraction. `None` if none of `rows` is one.
    pub(super) retracted: Option<Vec<bool>>,
    /// The number of retractions for empty groups.
    pub(super) unmatched: u64,
}

impl Changes {
    pub(super) fn of(batch: &Batch) -> Self {
        let ops = batch.ops.as_ref().filter(|ops| ops.iter().any(retracts));
        Self {
            unmatched: 0,
            rows: (0..batch.len() as u32).collect(),
            retracted: ops.map(|ops| ops.iter().map(retracts).collect()),
        }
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
            self.unmatched += u64::from(*count == 0);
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

/// The groups that a batch touches, each once, in the order of their first or last rows.
#[derive(Debug, Default)]
pub(super) struct Touched {
    /// Whether [`Touched::add_rows`] orders the groups by their last rows.
    pub(super) is_by_last_rows: bool,
    pub(super) slots: Vec<u32>,
    /// For each of `slots`, whether the group existed before the batch.
    pub(super) existed: Vec<bool>,
    /// For each of `slots`, the input row that has determined its order. Only [`Touched::add_rows`] fills it.
    pub(super) rows: Vec<u32>,
    /// The groups that became empty at some point in the batch.
    pub(super) emptied: Vec<u32>,
    /// The members of `slots`.
    slots_set: SlotSet,
    /// The members of `emptied`.
    emptied_set: SlotSet,
}

impl Touched {
    /// Starts a batch for a table with `slots` slots.
    pub(super) fn begin(&mut self, slots: usize) {
        self.slots_set.reset(&self.slots, slots);
        self.emptied_set.reset(&self.emptied, slots);
        self.slots.clear();
        self.existed.clear();
        self.rows.clear();
        self.emptied.clear();
    }

    pub(super) fn add(&mut self, slots: &[u32], existed: impl Fn(u32) -> bool) {
        let start = self.slots.len();
        self.slots.extend(slots.iter().copied().filter(|&slot| self.slots_set.insert(slot)));
        self.existed.extend(self.slots[start..].iter().copied().map(existed));
    }

    /// Like [`Touched::add`], for the groups of input rows.
    pub(super) fn add_rows(&mut self, rows: &[u32], slots: &[u32], existed: impl Fn(u32) -> bool) {
        let start = self.slots.len();
        let add = |(&row, &slot): (&u32, &u32)| {
            if self.slots_set.insert(slot) {
                self.slots.push(slot);
                self.rows.push(row);
            }
        };
        if self.is_by_last_rows {
            rows.iter().zip(slots).rev().for_each(add);
            self.slots[start..].reverse();
            self.rows[start..].reverse();
        } else {
            rows.iter().zip(slots).for_each(add);
        }
        self.existed.extend(self.slots[start..].iter().copied().map(existed));
    }

    /// Returns the groups that did not exist before the batch.
    pub(super) fn new_ones(&self) -> impl Iterator<Item = u32> + '_ {
        self.slots.iter().zip(&self.existed).filter(|(_, existed)| !**existed).map(|(slot, _)| *slot)
    }

    pub(super) fn was_emptied(&self, slot: u32) -> bool {
        self.emptied_set.contains(slot)
    }

    fn note_emptied(&mut self, slot: u32) {
        if self.emptied_set.insert(slot) {
            self.emptied.push(slot);
        }
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        (self.slots_set.words.len() + self.emptied_set.words.len()) * size_of::<u64>()
    }
}

/// A set with one bit per slot, which stays in the CPU cache even for millions of groups.
#[derive(Debug, Default)]
pub(super) struct SlotSet {
    words: Vec<u64>,
}

impl SlotSet {
    /// Empties the set, given all of its `members`, and extends it to a table with `slots` slots.
    fn reset(&mut self, members: &[u32], slots: usize) {
        members.iter().for_each(|&slot| self.words[slot as usize / 64] = 0);
        self.words.resize(slots.div_ceil(64).max(self.words.len()), 0);
    }

    #[inline]
    pub(super) fn contains(&self, slot: u32) -> bool {
        self.words.get(slot as usize / 64).is_some_and(|word| word & (1 << (slot % 64)) != 0)
    }

    /// Extends the set to a table with `slots` slots.
    pub(super) fn reserve(&mut self, slots: usize) {
        self.reset(&[], slots);
    }

    /// Adds slots of a table with `slots` slots.
    pub(super) fn insert_all(&mut self, members: &[u32], slots: usize) {
        self.reserve(slots);
        members.iter().for_each(|slot| _ = self.insert(*slot));
    }

    pub(super) fn remove_all(&mut self, members: &[u32]) {
        for &slot in members {
            if let Some(word) = self.words.get_mut(slot as usize / 64) {
                *word &= !(1 << (slot % 64));
            }
        }
    }

    /// Adds a slot, and returns whether it was absent.
    #[inline]
    pub(super) fn insert(&mut self, slot: u32) -> bool {
        let is_absent = !self.contains(slot);
        if is_absent {
            self.words[slot as usize / 64] |= 1 << (slot % 64);
        }
        is_absent
    }
}
