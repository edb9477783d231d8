//! Maintains the distinct values of a sliding frame: the number of occurrences of each value, and their aggregate.

use hashbrown::HashTable;
use weir_state::values::{Data, Values};

use super::encoding::{Encoded, read_bytes, write_bytes};
use crate::operators::aggregate::accumulator::Mean;

/// The tags of encoded values.
const WORD: u8 = 0;
const WIDE: u8 = 1;
const BYTES: u8 = 2;

/// The distinct values of one frame, with their occurrence counts.
#[derive(Clone, Debug, Default)]
pub(super) struct DistinctValues {
    values: HashTable<Counted>,
    /// The sum of the distinct values, if they are integers.
    sum: i64,
    heap_bytes: usize,
}

#[derive(Clone, Debug)]
struct Counted {
    hash: u64,
    value: Value,
    rows: u32,
}

/// A value in key form.
#[derive(Clone, Debug, PartialEq)]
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

impl Encoded for Value {
    fn write(&self, into: &mut Vec<u8>) {
        match self {
            Self::Word(word) => {
                into.push(WORD);
                word.write(into);
            }
            Self::Wide(wide) => {
                into.push(WIDE);
                wide.write(into);
            }
            Self::Bytes(bytes) => {
                into.push(BYTES);
                write_bytes(bytes, into);
            }
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        match u8::read(bytes)? {
            WORD => i64::read(bytes).map(Self::Word),
            WIDE => i128::read(bytes).map(Self::Wide),
            _ => read_bytes(bytes).map(|bytes| Self::Bytes(bytes.into())),
        }
    }
}

impl DistinctValues {
    /// Adds or removes one occurrence of a value. Returns whether the value has appeared or disappeared. `values` must be
    /// in key form.
    pub(super) fn change(&mut self, (values, hashes): &(Values, Vec<u64>), row: usize, is_added: bool) -> bool {
        let hash = hashes[row];
        match self.values.find_entry(hash, |known| known.value.is_at(values, row)) {
            Ok(known) if !is_added && known.get().rows == 1 => {
                let (Counted { value, .. }, _) = known.remove();
                self.sum = self.sum.wrapping_sub(value.word());
                self.heap_bytes -= value.heap_bytes();
                true
            }
            Ok(known) => {
                let rows = &mut known.into_mut().rows;
                *rows = if is_added { *rows + 1 } else { *rows - 1 };
                false
            }
            Err(_) if is_added => {
                self.insert(Counted { hash, value: Value::at(values, row), rows: 1 });
                true
            }
            Err(_) => false,
        }
    }

    fn insert(&mut self, new: Counted) {
        self.sum = self.sum.wrapping_add(new.value.word());
        self.heap_bytes += new.value.heap_bytes();
        self.values.insert_unique(new.hash, new, |known| known.hash);
    }

    /// Returns the sum and the number of the distinct values.
    pub(super) fn total(&self) -> Mean<i64> {
        Mean { sum: self.sum, count: self.values.len() as i64 }
    }

    pub(super) fn clear(&mut self) {
        self.values.clear();
        self.sum = 0;
        self.heap_bytes = 0;
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.values.capacity() * (size_of::<Counted>() + 1) + self.heap_bytes
    }
}

impl Encoded for DistinctValues {
    fn write(&self, into: &mut Vec<u8>) {
        self.values.len().write(into);
        for Counted { hash, value, rows } in &self.values {
            hash.write(into);
            value.write(into);
            rows.write(into);
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let count = usize::read(bytes)?;
        let mut distinct = Self { values: HashTable::with_capacity(count.min(bytes.len())), ..Self::default() };
        for _ in 0..count {
            distinct.insert(Counted { hash: u64::read(bytes)?, value: Value::read(bytes)?, rows: u32::read(bytes)? });
        }
        Some(distinct)
    }
}
