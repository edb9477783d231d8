//! Holds rows in memory. The operator that owns a buffer accounts for its size.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};
use weir_pg_types::Datum;

/// Returns the approximate memory of values.
pub(super) fn values_bytes(values: &[Datum]) -> usize {
    values.iter().map(Datum::size_bytes).sum()
}

/// Rows of equal width in one allocation.
#[derive(Default)]
pub(super) struct RowBuffer {
    values: Vec<Datum>,
    width: usize,
    row_count: usize,
    size_bytes: usize,
}

impl RowBuffer {
    pub(super) fn push(&mut self, row: impl IntoIterator<Item = Datum>) {
        let start = self.values.len();
        self.values.extend(row);
        self.width = self.values.len() - start;
        self.row_count += 1;
        self.size_bytes += values_bytes(&self.values[start..]);
    }

    pub(super) fn row(&self, index: usize) -> &[Datum] {
        &self.values[index * self.width..][..self.width]
    }

    pub(super) fn row_count(&self) -> usize {
        self.row_count
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.size_bytes
    }
}

/// A set of rows, which are numbered in the order of their insertion. NULL equals NULL.
#[derive(Default)]
pub(super) struct KeyTable {
    keys: RowBuffer,
    /// The hash and the number of each key.
    entries: HashTable<(u64, usize)>,
    hasher: DefaultHashBuilder,
}

impl KeyTable {
    pub(super) fn find(&self, key: &[Datum]) -> Option<usize> {
        self.find_hashed(self.hasher.hash_one(key), key)
    }

    fn find_hashed(&self, hash: u64, key: &[Datum]) -> Option<usize> {
        self.entries.find(hash, |entry| entry.0 == hash && self.keys.row(entry.1) == key).map(|entry| entry.1)
    }

    /// Returns the number of a key, and whether it is new.
    pub(super) fn insert(&mut self, key: &[Datum]) -> (usize, bool) {
        let hash = self.hasher.hash_one(key);
        if let Some(index) = self.find_hashed(hash, key) {
            return (index, false);
        }
        let index = self.key_count();
        self.keys.push(key.iter().cloned());
        self.entries.insert_unique(hash, (hash, index), |entry| entry.0);
        (index, true)
    }

    pub(super) fn key(&self, index: usize) -> &[Datum] {
        self.keys.row(index)
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.row_count()
    }

    pub(super) fn size_bytes(&self) -> usize {
        // The table is half full on average.
        self.keys.size_bytes() + self.key_count() * 2 * size_of::<(u64, usize)>()
    }
}
