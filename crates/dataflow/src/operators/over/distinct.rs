//! Maintains the distinct values of a sliding frame: the number of occurrences of each value, and their aggregate.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use weir_state::values::{Data, Values};

use super::queue::FrameState;
use crate::operators::aggregate::accumulator::Mean;

/// The distinct values of one frame, with their occurrence counts.
#[derive(Debug, Default)]
pub(super) struct DistinctValues {
    values: HashTable<Counted>,
    /// The number of rows in the frame, including those that contribute no value.
    rows: usize,
    /// The sum of the distinct values, if they are integers.
    sum: i64,
    heap_bytes: usize,
}

#[derive(Debug)]
struct Counted {
    hash: u64,
    value: Value,
    rows: u32,
}

/// A value in key form.
#[derive(Debug, PartialEq)]
pub(super) enum Value {
    Word(i64),
    Wide(i128),
    Bytes(Box<[u8]>),
}

impl Value {
    pub(super) fn at(values: &Values, row: usize) -> Self {
        match &values.data {
            Data::Words(words) => Self::Word(words[row]),
            Data::Floats(floats) => Self::Word(floats[row].to_bits() as i64),
            Data::Wides(wides) => Self::Wide(wides[row]),
            Data::Bytes(bytes) => Self::Bytes(bytes.value(row).into()),
        }
    }

    pub(super) fn is_at(&self, values: &Values, row: usize) -> bool {
        match (self, &values.data) {
            (Self::Word(word), Data::Words(words)) => *word == words[row],
            (Self::Wide(wide), Data::Wides(wides)) => *wide == wides[row],
            (Self::Bytes(own), Data::Bytes(bytes)) => own.as_ref() == bytes.value(row),
            _ => *self == Self::at(values, row),
        }
    }

    fn word(&self) -> i64 {
        if let Self::Word(word) = self { *word } else { 0 }
    }

    fn heap_bytes(&self) -> usize {
        if let Self::Bytes(bytes) = self { bytes.len() } else { 0 }
    }
}

impl DistinctValues {
    /// Adds a row to the frame, and its value if `counts` is true. `values` must be in key form.
    pub(super) fn add(&mut self, (values, hashes): &(Values, Vec<u64>), row: usize, counts: bool) {
        self.rows += 1;
        if !counts {
            return;
        }
        let hash = hashes[row];
        match self.values.entry(hash, |known| known.value.is_at(values, row), |known| known.hash) {
            Entry::Occupied(mut known) => known.get_mut().rows += 1,
            Entry::Vacant(vacant) => {
                let value = Value::at(values, row);
                self.sum = self.sum.wrapping_add(value.word());
                self.heap_bytes += value.heap_bytes();
                vacant.insert(Counted { hash, value, rows: 1 });
            }
        }
    }

    /// Removes a previously added row from the frame.
    pub(super) fn remove(&mut self, (values, hashes): &(Values, Vec<u64>), row: usize, counts: bool) {
        self.rows -= 1;
        if !counts {
            return;
        }
        let Ok(mut known) = self.values.find_entry(hashes[row], |known| known.value.is_at(values, row)) else { return };
        known.get_mut().rows -= 1;
        if known.get().rows == 0 {
            let (Counted { value, .. }, _) = known.remove();
            self.sum = self.sum.wrapping_sub(value.word());
            self.heap_bytes -= value.heap_bytes();
        }
    }

    /// Returns the sum and the number of the distinct values.
    pub(super) fn total(&self) -> Mean<i64> {
        Mean { sum: self.sum, count: self.values.len() as i64 }
    }
}

impl FrameState for DistinctValues {
    fn clear(&mut self) {
        self.values.clear();
        (self.rows, self.sum, self.heap_bytes) = (0, 0, 0);
    }

    fn len(&self) -> usize {
        self.rows
    }

    fn bytes(&self) -> usize {
        self.values.capacity() * (size_of::<Counted>() + 1) + self.heap_bytes
    }
}
