//! An index of the values in long lists, which finds a value without scanning its list.
//!
//! Among equal values, the index returns the one that was added first.

use std::hash::{BuildHasher, Hash};

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashSet, HashTable};

use super::list::Element;

/// A hash index from group and value to the slots that hold the value.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// The indexed groups, whose lists are long.
    groups: HashSet<u32>,
    hasher: DefaultHashBuilder,
    /// For each distinct pair of group and value, its hash and the slot that was added last.
    last: HashTable<(u64, u32)>,
    /// For each slot, the next slot with an equal value. The list is circular: the last slot links to the first.
    next: Vec<u32>,
}

impl Places {
    /// Returns whether a group is indexed.
    pub(super) fn know(&self, group: u32) -> bool {
        !self.groups.is_empty() && self.groups.contains(&group)
    }

    /// Marks a group as indexed. The caller then adds its values.
    pub(super) fn begin(&mut self, group: u32) {
        self.groups.insert(group);
    }

    /// Stops indexing a group that has no values left.
    pub(super) fn end(&mut self, group: u32) {
        self.groups.remove(&group);
    }

    fn hash(&self, group: u32, value: Element<'_>) -> u64 {
        fn of(hasher: &DefaultHashBuilder, group: u32, value: impl Hash) -> u64 {
            hasher.hash_one((group, value))
        }
        match value {
            Element::Null => of(&self.hasher, group, ()),
            Element::Word(word) => of(&self.hasher, group, word),
            // All NaNs must hash equally, and so must both zeros.
            Element::Float(float) if float.is_nan() => of(&self.hasher, group, f64::NAN.to_bits()),
            Element::Float(float) => of(&self.hasher, group, (float + 0.0).to_bits()),
            Element::Wide(wide) => of(&self.hasher, group, wide),
            Element::Bytes(bytes) => of(&self.hasher, group, bytes),
        }
    }

    /// Adds the newest value of a group. `equal` returns whether another slot holds an equal value of the same group.
    pub(super) fn add(&mut self, group: u32, value: Element<'_>, slot: u32, equal: impl Fn(u32) -> bool) {
        let hash = self.hash(group, value);
        if self.next.len() <= slot as usize {
            self.next.resize(slot as usize + 1, 0);
        }
        match self.last.entry(hash, |(other, last)| *other == hash && equal(*last), |(hash, _)| *hash) {
            Entry::Occupied(mut found) => {
                let before = std::mem::replace(&mut found.get_mut().1, slot);
                self.next[slot as usize] = std::mem::replace(&mut self.next[before as usize], slot);
            }
            Entry::Vacant(place) => {
                self.next[slot as usize] = slot;
                place.insert((hash, slot));
            }
        }
    }

    /// Returns the slot of the group's newest value that equals `value`.
    pub(super) fn find(&self, group: u32, value: Element<'_>, equal: impl Fn(u32) -> bool) -> Option<u32> {
        let hash = self.hash(group, value);
        self.last.find(hash, |(other, last)| *other == hash && equal(*last)).map(|(_, last)| *last)
    }

    /// Removes the oldest value of the group that equals `value`, and returns its slot.
    pub(super) fn take(&mut self, group: u32, value: Element<'_>, equal: impl Fn(u32) -> bool) -> Option<u32> {
        let hash = self.hash(group, value);
        let found = self.last.find_entry(hash, |(other, last)| *other == hash && equal(*last)).ok()?;
        let last = found.get().1;
        let first = self.next[last as usize];
        if first == last {
            found.remove();
        } else {
            self.next[last as usize] = self.next[first as usize];
        }
        Some(first)
    }

    /// Returns the memory usage in bytes, excluding the small set of groups.
    pub(super) fn bytes(&self) -> usize {
        self.last.allocation_size() + self.next.len() * size_of::<u32>()
    }
}
