//! Maintains the distinct values of a sliding frame: the number of occurrences of each value, and their aggregate.

use arrow::datatypes::i256;
use hashbrown::HashTable;
use weir_state::values::{Data, Values};

use crate::aggregate::accumulator::Mean;
use crate::encoding::{Encoded, read_bytes, write_bytes};

/// The tags of encoded values.
const WORD: u8 = 0;
const WIDE: u8 = 1;
const BYTES: u8 = 2;

/// The distinct values of one frame, with their occurrence counts.
#[derive(Clone, Debug, Default)]
pub(super) struct DistinctValues {
    values: HashTable<Counted>,
    /// The number of further distinct values, which are [on disk](super::spilled_values). No row with one of them may enter
    /// or leave the frame before the value has been loaded.
    spilled: usize,
    /// The sum of all distinct values, if they are integers or decimals.
    sum: i256,
    heap_bytes: usize,
}

/// A value with its hash and the number of its occurrences.
#[derive(Clone, Debug)]
pub(super) struct Counted {
    pub(super) hash: u64,
    pub(super) value: Value,
    pub(super) rows: u32,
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

    fn number(&self) -> i256 {
        match self {
            Self::Word(word) => (*word).into(),
            Self::Wide(wide) => i256::from_i128(*wide),
            Self::Bytes(_) => i256::ZERO,
        }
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
                self.sum = self.sum.wrapping_sub(value.number());
                self.heap_bytes -= value.heap_bytes();
                true
            }
            Ok(known) => {
                let rows = &mut known.into_mut().rows;
                *rows = if is_added { *rows + 1 } else { *rows - 1 };
                false
            }
            Err(_) if is_added => {
                let value = Value::at(values, row);
                self.sum = self.sum.wrapping_add(value.number());
                self.insert(Counted { hash, value, rows: 1 });
                true
            }
            Err(_) => false,
        }
    }

    fn insert(&mut self, new: Counted) {
        self.heap_bytes += new.value.heap_bytes();
        self.values.insert_unique(new.hash, new, |known| known.hash);
    }

    /// Returns whether the value of a row may be among those on disk.
    pub(super) fn may_lack(&self, (values, hashes): &(Values, Vec<u64>), row: usize) -> bool {
        self.spilled > 0 && self.values.find(hashes[row], |known| known.value.is_at(values, row)).is_none()
    }

    pub(super) fn has_spilled_values(&self) -> bool {
        self.spilled > 0
    }

    /// Adds a value that has been loaded from disk.
    pub(super) fn load(&mut self, value: Counted) {
        self.spilled -= 1;
        self.insert(value);
    }

    /// Passes the values whose hash fails `keeps` to `spill`. They remain part of the total.
    pub(super) fn spill(&mut self, keeps: impl Fn(u64) -> bool, mut spill: impl FnMut(&Counted)) {
        for value in self.values.extract_if(|known| !keeps(known.hash)) {
            self.spilled += 1;
            self.heap_bytes -= value.value.heap_bytes();
            spill(&value);
        }
    }

    /// Returns the sum and the number of the distinct values.
    pub(super) fn total(&self) -> Mean<i256> {
        Mean { sum: self.sum, count: (self.values.len() + self.spilled) as i64 }
    }

    pub(super) fn clear(&mut self) {
        self.values.clear();
        self.spilled = 0;
        self.sum = i256::ZERO;
        self.heap_bytes = 0;
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.values.capacity() * (size_of::<Counted>() + 1) + self.heap_bytes
    }
}

impl Encoded for DistinctValues {
    fn write(&self, into: &mut Vec<u8>) {
        self.spilled.write(into);
        self.sum.write(into);
        self.values.len().write(into);
        for Counted { hash, value, rows } in &self.values {
            hash.write(into);
            value.write(into);
            rows.write(into);
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let spilled = usize::read(bytes)?;
        let sum = i256::read(bytes)?;
        let count = usize::read(bytes)?;
        let values = HashTable::with_capacity(count.min(bytes.len()));
        let mut distinct = Self { values, spilled, sum, heap_bytes: 0 };
        for _ in 0..count {
            distinct.insert(Counted { hash: u64::read(bytes)?, value: Value::read(bytes)?, rows: u32::read(bytes)? });
        }
        Some(distinct)
    }
}
