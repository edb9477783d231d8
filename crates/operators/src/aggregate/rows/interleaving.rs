//! Links restored values into their lists in the order of their sequence numbers.
//!
//! A spilled list can be loaded in parts, so restored values may belong between values that are linked already.

use std::collections::BTreeMap;

use hashbrown::HashSet;

use super::{Rows, element, same};

/// The estimated memory of one value in a [`NumberIndex`].
const INDEXED_BYTES: usize = 32;

/// Finds values by their sequence numbers, in the lists that have been restored in several parts.
///
/// Invariant: it has all restored values of these groups. A value that is appended later follows all of them.
#[derive(Debug, Default)]
pub(super) struct NumberIndex {
    groups: HashSet<u32>,
    /// The slots, by group and sequence number.
    slots: BTreeMap<(u32, i64), u32>,
}

impl NumberIndex {
    pub(super) fn remove(&mut self, group: u32, number: impl FnOnce() -> i64) {
        if !self.slots.is_empty() && self.groups.contains(&group) {
            self.slots.remove(&(group, number()));
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.groups.allocation_size() + self.slots.len() * INDEXED_BYTES
    }
}

impl Rows {
    /// Links the restored values into their lists.
    pub(crate) fn put_in_order(&mut self) {
        let restored = std::mem::take(&mut self.restored).into_iter();
        let mut restored: Vec<_> = restored.map(|slot| (self.rows.owner(slot), self.rows.number(slot), slot)).collect();
        restored.sort_unstable();
        for values in restored.chunk_by(|one, other| one.0 == other.0) {
            let group = values[0].0;
            let slots = values.iter().map(|(_, _, slot)| *slot);
            if self.lists.first(group).is_none() {
                self.by_number.groups.remove(&group);
                slots.for_each(|slot| self.link(group, slot));
            } else {
                self.interleave(group, slots.collect());
            }
        }
    }

    fn interleave(&mut self, group: u32, slots: Vec<u32>) {
        if self.by_number.groups.insert(group) {
            self.by_number.slots.extend(self.lists.of(group).map(|slot| ((group, self.rows.number(slot)), slot)));
        }
        for &slot in &slots {
            let position = (group, self.rows.number(slot));
            let previous = self.by_number.slots.range((group, i64::MIN)..position).next_back();
            self.lists.insert_after(group, previous.map(|(_, previous)| *previous), slot);
            self.by_number.slots.insert(position, slot);
            self.count_bytes(group, slot);
        }
        if self.places.know(group) {
            self.index_older_values(group, slots);
        }
    }

    /// Adds values to the index of a list, in which equal values must stay in the order of their sequence numbers.
    fn index_older_values(&mut self, group: u32, mut slots: Vec<u32>) {
        for index in 0..slots.len() {
            let value = element(&self.rows, self.form, slots[index]);
            slots.extend(std::iter::from_fn(|| {
                self.places.take(group, value, same(&self.rows, self.form, group, value))
            }));
        }
        slots.sort_unstable_by_key(|slot| self.rows.number(*slot));
        slots.into_iter().for_each(|slot| self.note_place(group, slot));
    }
}
