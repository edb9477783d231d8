//! Index entries, in which an operator records facts about the spilled rows of a key, such as the number of rows with a value.
//!
//! Entries are stored among the items of their key and are loaded in the same way. They are not part of snapshots, because the
//! operator derives them from the rows. An entry lasts until another one with the same key replaces it, or its key is completed.

use std::ops::Range;

use hashbrown::HashMap;

use super::Item;
use super::records::Records;
use super::run::{Address, Record};
use crate::tables::varint::{Reader, put};

/// One entry of a key's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry<'a> {
    /// The item by which the entry is requested. Entries with the same key must have the same item.
    pub item: Item,
    /// Identifies the entry among those of its item.
    pub key: &'a [u8],
    /// The recorded fact, in an encoding that the operator defines.
    pub value: &'a [u8],
}

/// The index entries that an eviction writes for one key.
#[derive(Debug, Default)]
pub struct IndexEntries(Vec<u8>);

impl IndexEntries {
    /// Adds an entry whose key differs from those of the others.
    pub fn push(&mut self, entry: IndexEntry<'_>) {
        self.0.extend_from_slice(&entry.item.0.to_le_bytes());
        for bytes in [entry.key, entry.value] {
            put(&mut self.0, bytes.len() as u64);
            self.0.extend_from_slice(bytes);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = IndexEntry<'_>> {
        let mut bytes = Reader(&self.0);
        std::iter::from_fn(move || {
            Some(IndexEntry { item: Item(bytes.word()?), key: bytes.counted()?, value: bytes.counted()? })
        })
    }
}

/// The index entries that have been loaded since the last eviction.
#[derive(Debug, Default)]
pub(super) struct LoadedIndex {
    records: Records,
    by_address: HashMap<Address, Range<usize>>,
}

impl LoadedIndex {
    /// Adds an entry. Those of one item must be added consecutively.
    pub(super) fn push(&mut self, record: Record<'_>) {
        let position = self.records.len();
        self.records.push(record);
        self.by_address.entry(record.address).or_insert(position..position).end = position + 1;
    }

    pub(super) fn entries(&self, address: Address) -> impl Iterator<Item = IndexEntry<'_>> {
        let positions = self.by_address.get(&address).cloned().unwrap_or_default();
        let records = positions.filter_map(|position| self.records.get(position));
        records.map(|record| IndexEntry { item: record.address.item, key: record.identity, value: record.values() })
    }

    /// Returns the allocated memory.
    pub(super) fn memory(&self) -> usize {
        self.records.memory() + self.by_address.allocation_size()
    }
}
