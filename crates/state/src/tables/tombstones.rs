//! Tracks the keys that were removed from a table since the last completed checkpoint. They become the tombstones of
//! the next checkpoint.
//!
//! Invariant: either the set has every removed key, or it is marked as incomplete and the table is written in full. The
//! size of the set is therefore bounded by that of the table: with more tombstones than rows, it is cheaper to write
//! the rows.

use std::mem;
use std::sync::Arc;

use weir_types::Result;

use crate::tables::changes::Since;
use crate::tables::keys::{FrozenKeys, KeyTable};
use crate::tables::memory::Memory;

/// The number of tombstones that are allowed regardless of the table's size.
const KEYS_KEPT: usize = 4096;
/// The maximum number of freezes whose tombstones are retained. It is rare for this many consecutive snapshots not to
/// become the base of a checkpoint.
const FREEZES_KEPT: usize = 16;

/// The keys that were removed from a table since the last completed checkpoint.
#[derive(Debug)]
pub(crate) struct Tombstones {
    /// The keys that were removed since the last freeze.
    fresh: KeyTable,
    fresh_complete: bool,
    /// The keys that the last freeze reported as removed.
    frozen: Vec<Arc<FrozenKeys>>,
    frozen_complete: bool,
}

impl Tombstones {
    /// Creates an empty set. `fresh` must be an empty table with the tombstones' columns.
    pub(crate) fn new(fresh: KeyTable) -> Self {
        Self { fresh, fresh_complete: true, frozen: Vec::new(), frozen_complete: true }
    }

    /// Records a tombstone for the key in `slot`, which is about to be removed from `table`.
    pub(crate) fn bury(&mut self, table: &KeyTable, slot: u32) -> Result<()> {
        self.add(table.len(), |fresh| fresh.insert_from(table, slot))
    }

    /// Records a tombstone by calling `add`. `rows` is the size of the table, which bounds the number of tombstones.
    pub(crate) fn add(&mut self, rows: usize, add: impl FnOnce(&mut KeyTable) -> Result<()>) -> Result<()> {
        if !self.fresh_complete {
            return Ok(());
        }
        if self.fresh.len() >= rows.max(KEYS_KEPT) {
            self.give_up();
            return Ok(());
        }
        add(&mut self.fresh)
    }

    /// Marks the set as incomplete, so that the table is written in full until a checkpoint has completed.
    pub(crate) fn give_up(&mut self) {
        self.fresh = self.fresh.emptied();
        self.fresh_complete = false;
    }

    /// Returns the removed keys, and whether that list is complete.
    pub(crate) fn freeze(&mut self, since: Since, memory: &Memory) -> (Vec<Arc<FrozenKeys>>, bool) {
        let empty = self.fresh.emptied();
        let mut fresh = mem::replace(&mut self.fresh, empty);
        let fresh_complete = mem::replace(&mut self.fresh_complete, true);
        if since == Since::SameAsLast {
            self.frozen_complete &= fresh_complete && self.frozen.len() < FREEZES_KEPT;
        } else {
            self.frozen.clear();
            self.frozen_complete = fresh_complete;
        }
        if !self.frozen_complete {
            self.frozen.clear();
        } else if !fresh.is_empty() {
            self.frozen.push(Arc::new(fresh.freeze(Since::Start, memory)));
        }
        (self.frozen.clone(), self.frozen_complete)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array};

    use super::*;
    use crate::tables::key_hash::hash_values;
    use crate::tables::values::{Form, Values};

    fn insert(table: &mut KeyTable, numbers: impl Iterator<Item = i64>) -> Vec<u32> {
        let array: ArrayRef = Arc::new(Int64Array::from_iter_values(numbers));
        let values = [Values::for_key(&array).unwrap()];
        let mut hashes = Vec::new();
        let mut slots = Vec::new();
        hash_values(&values, array.len(), &mut hashes);
        let rows: Vec<u32> = (0..array.len() as u32).collect();
        table.lookup_or_insert(&hashes, &values, &rows, &mut slots).unwrap();
        table.mark(&slots);
        slots
    }

    /// Freezes the table, and returns the removed keys and the changed keys.
    fn frozen(table: &mut KeyTable, since: Since) -> (Vec<i64>, Option<Vec<i64>>) {
        let keys = table.freeze(since, &crate::tables::memory::uncounted());
        let mut removed: Vec<i64> =
            keys.removed().flat_map(|keys| keys.slots().map(|slot| keys.word(0, slot)).collect::<Vec<_>>()).collect();
        removed.sort_unstable();
        let mut changed: Vec<i64> = keys.changed_slots().map(|slot| keys.word(0, slot)).collect();
        changed.sort_unstable();
        (removed, keys.knows_changes().then_some(changed))
    }

    #[test]
    fn removed_keys_are_handed_out_until_a_checkpoint_that_holds_them_has_completed() {
        let mut table = KeyTable::new(&[Form::Word], 0);
        let slots = insert(&mut table, 0..5);
        assert_eq!(frozen(&mut table, Since::Start), (vec![], None));
        table.remove(slots[1]).unwrap();
        assert_eq!(frozen(&mut table, Since::LastFreeze), (vec![1], Some(vec![])));
        table.remove(slots[3]).unwrap();
        insert(&mut table, 1..2);
        table.remove(slots[4]).unwrap();
        assert_eq!(frozen(&mut table, Since::SameAsLast), (vec![1, 3, 4], Some(vec![1])));
        assert_eq!(frozen(&mut table, Since::LastFreeze), (vec![], Some(vec![])));
    }

    #[test]
    fn a_repeatedly_removed_key_has_one_tombstone() {
        let mut table = KeyTable::new(&[Form::Word], 0);
        for _ in 0..10 {
            let slots = insert(&mut table, 7..8);
            table.remove(slots[0]).unwrap();
        }
        assert_eq!(frozen(&mut table, Since::LastFreeze), (vec![7], Some(vec![])));
    }

    #[test]
    fn with_more_tombstones_than_rows_the_table_is_written_whole() {
        let mut table = KeyTable::new(&[Form::Word], 0);
        let slots = insert(&mut table, 0..2 * KEYS_KEPT as i64);
        frozen(&mut table, Since::Start);
        slots.iter().for_each(|&slot| table.remove(slot).unwrap());
        assert_eq!(frozen(&mut table, Since::LastFreeze), (vec![], None));
        assert_eq!(frozen(&mut table, Since::SameAsLast), (vec![], None), "that one did not complete");
        insert(&mut table, 3..4);
        assert_eq!(frozen(&mut table, Since::LastFreeze), (vec![], Some(vec![3])));
    }
}
