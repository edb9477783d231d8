//! Compares old rows with the rows that the reader has added for the same keys.
//!
//! This finds partial rows that look complete, such as those that Debezium pads with column defaults. A source that sends partial rows
//! does so for all keys, so a bounded sample is enough, and the comparison ends after a fixed number of old rows.
//! In a table without a declared key, all fields of a row together serve as its key.

use std::hash::{BuildHasher, Hasher};

use hashbrown::{DefaultHashBuilder, HashMap};

use super::{ChangeEvent, Image};
use crate::format::Column;
use crate::format::rows::Rows;

/// The maximum number of keys in the sample, which then takes about 4 MB.
const KEYS_MAX: usize = 100_000;
/// The number of old rows after which the sample is dropped.
const COMPARISONS_MAX: u32 = 100_000;

/// How an old row relates to the row that was added for its key, in the columns that the query reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// The key is not in the sample.
    Unknown,
    Equal,
    /// The old row has NULL or zero in this column, and the added row had another value.
    LacksValue(usize),
    Different,
    /// The row of the key has been retracted already.
    Repeated,
}

/// A summary of the rows that a reader has added since it started.
pub(super) struct AddedRows {
    keys: Vec<String>,
    /// The indexes of the columns that the query reads, without the key.
    value_columns: Vec<usize>,
    /// The state of each key, by its hash.
    sample: HashMap<u64, KeyState>,
    /// The number of keys in the sample that are [`KeyState::Retracted`].
    retracted_keys: usize,
    comparisons_left: u32,
    /// The columns in which some added row had NULL. It is `None` until a row is added.
    null_columns: Option<ColumnMask>,
    hasher: DefaultHashBuilder,
}

#[derive(Clone, Copy)]
enum KeyState {
    Present(RowSummary),
    Retracted,
    /// The key has had two rows at once, so its old rows prove nothing.
    Ambiguous,
}

/// One bit for each of the first 64 value columns.
type ColumnMask = u64;

#[derive(Clone, Copy)]
struct RowSummary {
    fingerprint: u64,
    blank_columns: ColumnMask,
}

impl AddedRows {
    pub(super) fn new(keys: Vec<String>, value_columns: Vec<usize>) -> Self {
        Self {
            comparisons_left: COMPARISONS_MAX,
            keys,
            value_columns,
            sample: HashMap::new(),
            retracted_keys: 0,
            null_columns: None,
            hasher: DefaultHashBuilder::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.null_columns.is_none()
    }

    /// Records the new row, which is decoded but not yet finalised with `Rows::end`. Returns `true` if its key is known
    /// to have a row already.
    pub(super) fn add(&mut self, event: &impl ChangeEvent, rows: &Rows) -> bool {
        self.null_columns = Some(self.null_columns.unwrap_or(0) | self.mask(rows, Column::is_null));
        let is_full = self.sample.len() >= KEYS_MAX;
        if self.comparisons_left == 0 || (is_full && self.retracted_keys == 0) {
            return false;
        }
        let Some(key) = self.key(event, Image::After) else { return false };
        let present = KeyState::Present(self.summary(rows));
        match self.sample.get_mut(&key) {
            None if is_full => {}
            None => _ = self.sample.insert(key, present),
            Some(state @ KeyState::Retracted) => {
                *state = present;
                self.retracted_keys -= 1;
            }
            // A table without a key may have equal rows.
            Some(_) if self.keys.is_empty() => {}
            Some(state) => {
                *state = KeyState::Ambiguous;
                return true;
            }
        }
        false
    }

    /// Removes the sampled row that has the old row's key, and compares the two. The old row must be decoded but not
    /// yet finalised.
    pub(super) fn retract(&mut self, event: &impl ChangeEvent, rows: &Rows) -> Comparison {
        if self.comparisons_left == 0 {
            return Comparison::Unknown;
        }
        let state = self.key(event, Image::Before).and_then(|key| self.mark_retracted(key));
        self.comparisons_left -= 1;
        if self.comparisons_left == 0 {
            self.sample = HashMap::new();
        }
        let added = match state {
            Some(KeyState::Present(added)) => added,
            Some(KeyState::Retracted) => return Comparison::Repeated,
            Some(KeyState::Ambiguous) | None => return Comparison::Unknown,
        };
        let old = self.summary(rows);
        match old.blank_columns & !added.blank_columns {
            0 if old.fingerprint == added.fingerprint => Comparison::Equal,
            0 => Comparison::Different,
            lost => Comparison::LacksValue(self.value_columns[lost.trailing_zeros() as usize]),
        }
    }

    /// Marks a key as retracted, and returns its previous state.
    fn mark_retracted(&mut self, key: u64) -> Option<KeyState> {
        if self.keys.is_empty() {
            return self.sample.remove(&key);
        }
        let state = self.sample.get_mut(&key)?;
        let previous = *state;
        if let KeyState::Present(_) = previous {
            *state = KeyState::Retracted;
            self.retracted_keys += 1;
        }
        Some(previous)
    }

    /// Returns whether the current row has NULL in a column that was never NULL in an added row.
    pub(super) fn has_unprecedented_null(&self, rows: &Rows) -> bool {
        self.mask(rows, Column::is_null) & !self.null_columns.unwrap_or(0) != 0
    }

    /// Hashes the encoded key, because the query may not read the key columns. Returns `None` if the image lacks part of the key.
    fn key(&self, event: &impl ChangeEvent, image: Image) -> Option<u64> {
        let mut sum = 0_u64;
        if self.keys.is_empty() {
            event.all_fields(image, |field| {
                sum = sum.wrapping_add(self.hasher.hash_one((field.name, field.encoded)));
                true
            });
            return Some(sum);
        }
        let mut missing = self.keys.len();
        event.all_fields(image, |field| {
            if self.keys.iter().any(|key| key == field.name) {
                sum = sum.wrapping_add(self.hasher.hash_one((field.name, field.encoded)));
                missing -= 1;
            }
            missing > 0
        });
        (missing == 0).then_some(sum)
    }

    fn summary(&self, rows: &Rows) -> RowSummary {
        let mut hasher = self.hasher.build_hasher();
        for &column in &self.value_columns {
            rows.columns.all[column].hash_value(rows.len(), &mut hasher);
        }
        RowSummary { fingerprint: hasher.finish(), blank_columns: self.mask(rows, Column::is_blank) }
    }

    #[inline]
    fn mask(&self, rows: &Rows, test: impl Fn(&Column, usize) -> bool) -> ColumnMask {
        let bits = self.value_columns.iter().zip(0..ColumnMask::BITS);
        bits.fold(0, |mask, (column, bit)| {
            mask | (ColumnMask::from(test(&rows.columns.all[*column], rows.len())) << bit)
        })
    }
}
