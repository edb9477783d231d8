//! An index of the values in long lists, which finds a value without scanning its list.
//!
//! Among equal values, the index returns the one that was added first.

use std::hash::{BuildHasher, Hash};

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashSet, HashTable};

use super::list::Element;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// The groups whose lists are long.
    groups: HashSet<u32>,
    hasher: DefaultHashBuilder,
    /// Of equal values of a group, the last one, with the hash of both.
    last: HashTable<(u64, u32)>,
    /// By slot of the value: that of the next one that is equal; the first comes behind the last.
    next: Vec<u32>,
}

impl Places {
    /// Whether the values of a group are here.
    pub(super) fn know(&self, group: u32) -> bool {
        !self.groups.is_empty() && self.groups.contains(&group)
    }

    /// The values of a group will be here.
    pub(super) fn begin(&mut self, group: u32) {
        self.groups.insert(group);
    }

    /// Nothing is left of a group.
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
            // Equal numbers of different bits: zeros, and whatever is none.
            Element::Float(float) if float.is_nan() => of(&self.hasher, group, f64::NAN.to_bits()),
            Element::Float(float) => of(&self.hasher, group, (float + 0.0).to_bits()),
            Element::Wide(wide) => of(&self.hasher, group, wide),
            Element::Bytes(bytes) => of(&self.hasher, group, bytes),
        }
    }

    /// Adds a value behind those of its group. `equal` tells whether one in another slot is the same, and of the same group.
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

    /// Takes out the first of the values of a group that are equal to this one.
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

    /// Bytes held, those of the few groups aside.
    pub(super) fn bytes(&self) -> usize {
        self.last.allocation_size() + self.next.len() * size_of::<u32>()
    }
}
