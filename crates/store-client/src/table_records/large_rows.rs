//! Divides the rows of a changelog that exceed the size of a record, and joins them again.
//!
//! The parts of such a row directly precede a record that has the row's key. Their keys depend only on that key and on
//! their number, so compaction removes the parts of older versions.

use std::borrow::Cow;

use weir_types::Result;
use weir_types::materialized::RowLayout;
use xxhash_rust::xxh3::xxh3_128;

use super::{ROW, malformed, take};
use crate::block::Record;

/// The size above which a row is divided, and the size of its parts.
const PART_BYTES: usize = 1 << 20;
/// The first byte of the key of a part.
const PART: u8 = 2;
/// The value of the record that follows the parts of a row.
const DIVIDED: &[u8] = &[2];
/// The first byte of a key that is the hash of a large key.
pub(super) const HASHED: u8 = 3;

/// Returns the record key of a row. In a table without a primary key, `key` has all columns.
pub fn shortened_key(key: &[u8]) -> Cow<'_, [u8]> {
    if key.len() <= PART_BYTES { key.into() } else { [&[HASHED], &xxh3_128(key).to_le_bytes()[..]].concat().into() }
}

/// Returns the key of one part of the row that has `row_hash`.
pub fn part_key(row_hash: u128, number: u32) -> Vec<u8> {
    [&[PART], &row_hash.to_le_bytes()[..], &number.to_le_bytes()].concat()
}

/// Returns whether a record key is that of a part.
pub fn is_part(key: &[u8]) -> bool {
    key.first() == Some(&PART)
}

/// A row that needs several records.
pub struct DividedRow {
    joined: Vec<u8>,
    is_delete: bool,
}

impl DividedRow {
    /// Returns `None` for a row that fits in one record. A delete needs its columns only if they are a primary key.
    pub fn of(layout: &RowLayout, key: &[u8], value: &[u8]) -> Option<Self> {
        let is_delete = value.is_empty();
        let is_large = key.len() + value.len() > PART_BYTES && !(is_delete && *layout == RowLayout::Counted);
        is_large.then(|| Self { joined: [&(key.len() as u64).to_le_bytes(), key, value].concat(), is_delete })
    }

    /// Returns the values of the parts.
    pub fn parts(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.joined.chunks(PART_BYTES)
    }

    /// Returns the value of the record that follows the parts.
    pub fn last_value(&self) -> &'static [u8] {
        if self.is_delete { &[] } else { DIVIDED }
    }
}

/// The parts that have been read since the last other record.
#[derive(Default)]
pub struct PendingParts(Vec<u8>);

/// The key and the value of a row as they were encoded. The value of a delete is empty.
pub type WholeRow<'a> = [Cow<'a, [u8]>; 2];

impl PendingParts {
    /// Returns whether reading can resume after the last record without losing a part.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the row that a record has or completes.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if its parts are incomplete.
    pub fn push<'a>(&mut self, record: &Record<'a>) -> Result<Option<WholeRow<'a>>> {
        match record.key {
            // Compaction can end in the middle of a newer version, and then has removed only the first parts of this one.
            Some([PART, .., a, b, c, d]) => match u32::from_le_bytes([*a, *b, *c, *d]) as usize {
                0 => self.0 = record.value.to_vec(),
                number if number * PART_BYTES == self.0.len() => self.0.extend(record.value),
                _ => self.0.clear(),
            },
            Some([ROW | HASHED, ..]) if record.value == DIVIDED && self.is_empty() => {}
            Some([ROW | HASHED, ..]) if !self.is_empty() => {
                let joined = std::mem::take(&mut self.0);
                let mut rest = joined.as_slice();
                let length = u64::from_le_bytes(take(&mut rest, 8)?.try_into().map_err(malformed)?);
                let key = take(&mut rest, usize::try_from(length).map_err(malformed)?)?;
                return Ok(Some([key.to_vec().into(), rest.to_vec().into()]));
            }
            Some(key @ [ROW | HASHED, ..]) => return Ok(Some([key.into(), record.value.into()])),
            _ => {}
        }
        Ok(None)
    }
}
