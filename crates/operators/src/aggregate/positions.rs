//! The order in which the values of a large group are stored on disk. This file does no I/O.
//!
//! The *position* of a row starts with its *place*, which compares as its value or its sequence number does:
//!
//! ```text
//! table                  position
//! a value set            place of the value, one bit for each filter that the value passes
//! a list                 place of the sequence number, one bit that is set
//! a list of PERCENTILE   place of the sample, sequence number, weight unless it is 1
//! ```

use std::cmp::Ordering;

use weir_state::keys::KeyValue;
use weir_state::spill::Direction;

use super::summary::Sample;
use crate::encoding::{append_sortable_string, read_sortable_string};

/// A place starts with a prefix of itself in which the first bit is zero, as a [`RowOrder`](weir_state::spill::RowOrder) requires.
const PREFIX_BYTES: usize = size_of::<u64>();

/// Appends the place of a value. No place is a prefix of another one.
pub(crate) fn append_place(value: KeyValue<'_>, into: &mut Vec<u8>) {
    let start = into.len();
    into.extend([0; PREFIX_BYTES]);
    match value {
        KeyValue::Null => {}
        KeyValue::Word(word) => into.extend((word ^ i64::MIN).to_be_bytes()),
        KeyValue::Wide(wide) => into.extend((wide ^ i128::MIN).to_be_bytes()),
        KeyValue::Bytes(bytes) => append_sortable_string(bytes, into),
    }
    let (prefix, encoded) = into[start..].split_at_mut(PREFIX_BYTES);
    let leading = (0..PREFIX_BYTES).fold(0, |word, index| word << 8 | u64::from(*encoded.get(index).unwrap_or(&0)));
    prefix.copy_from_slice(&(leading >> 1).to_be_bytes());
}

pub(crate) fn place_of(value: KeyValue<'_>) -> Vec<u8> {
    let mut place = Vec::new();
    append_place(value, &mut place);
    place
}

/// Returns the value of the place at the start of a position, if it is a word.
pub(crate) fn word_at(position: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(*position.get(PREFIX_BYTES..)?.first_chunk()?) ^ i64::MIN)
}

/// Like [`word_at`], for a decimal.
pub(crate) fn wide_at(position: &[u8]) -> Option<i128> {
    Some(i128::from_be_bytes(*position.get(PREFIX_BYTES..)?.first_chunk()?) ^ i128::MIN)
}

/// Like [`word_at`], for a string.
pub(crate) fn string_at(position: &[u8]) -> Option<Vec<u8>> {
    read_sortable_string(position.get(PREFIX_BYTES..)?)
}

/// Appends one bit for each of `filters` filters, of which the first is in the last byte.
pub(crate) fn append_filters(filters: usize, passes: impl Fn(usize) -> bool, into: &mut Vec<u8>) {
    into.resize(into.len() + filters.div_ceil(8), 0);
    let last = into.len() - 1;
    (0..filters).filter(|filter| passes(*filter)).for_each(|filter| into[last - filter / 8] |= 1 << (filter % 8));
}

/// Appends the position of a value that only `PERCENTILE` reads.
pub(super) fn append_sample(value: i64, number: i64, weight: i64, into: &mut Vec<u8>) {
    append_place(KeyValue::Word(value), into);
    into.extend(number.to_be_bytes());
    into.extend(weight.to_be_bytes().into_iter().filter(|_| weight != 1));
}

/// The inverse of [`append_sample`].
pub(crate) fn sample_at(position: &[u8]) -> Option<Sample> {
    let weight = position.get(PREFIX_BYTES + 2 * size_of::<i64>()..)?.first_chunk().copied().map(i64::from_be_bytes);
    Some(Sample { value: word_at(position)?, weight: weight.unwrap_or(1).into() })
}

/// The first or the last rows that pass one filter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    /// The direction that leads away from the end.
    pub(crate) direction: Direction,
    pub(crate) filter: usize,
}

impl End {
    /// Returns whether the row at a position passes the filter.
    pub(crate) fn admits(self, position: &[u8]) -> bool {
        position.iter().nth_back(self.filter / 8).is_some_and(|byte| byte >> (self.filter % 8) & 1 == 1)
    }

    /// Compares the distances of two places from the end. Either may be followed by the rest of its position.
    pub(crate) fn compare(self, one: &[u8], other: &[u8]) -> Ordering {
        let common = one.len().min(other.len());
        let order = one[..common].cmp(&other[..common]);
        if self.direction == Direction::Forward { order } else { order.reverse() }
    }
}

/// Returns the limits of the positions from one on, in a direction.
pub(crate) fn positions_from(position: &[u8], direction: Direction) -> [&[u8]; 2] {
    if direction == Direction::Forward { [position, &[]] } else { [&[], position] }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FIRST: End = End { direction: Direction::Forward, filter: 9 };

    fn position(value: KeyValue<'_>, passes: bool) -> Vec<u8> {
        let mut position = place_of(value);
        append_filters(11, |filter| (filter == FIRST.filter) == passes, &mut position);
        assert!(position[0] < 0x80);
        assert_eq!(FIRST.admits(&position), passes);
        position
    }

    fn check_order(one: KeyValue<'_>, other: KeyValue<'_>, expected: Ordering) {
        assert_eq!(FIRST.compare(&place_of(one), &position(other, true)), expected);
        assert_eq!(FIRST.compare(&position(one, false), &place_of(other)), expected);
    }

    proptest! {
        #[test]
        fn places_keep_their_values_and_their_order(
            words in prop::array::uniform2(prop_oneof![any::<i64>(), -2..2i64]),
            wides in prop::array::uniform2(prop_oneof![any::<i128>(), -2..2i128]),
            strings in prop::array::uniform2(prop::collection::vec(prop::sample::select(vec![0u8, 1, 255]), 0..11)),
        ) {
            check_order(KeyValue::Word(words[0]), KeyValue::Word(words[1]), words[0].cmp(&words[1]));
            check_order(KeyValue::Wide(wides[0]), KeyValue::Wide(wides[1]), wides[0].cmp(&wides[1]));
            check_order(KeyValue::Bytes(&strings[0]), KeyValue::Bytes(&strings[1]), strings[0].cmp(&strings[1]));
            prop_assert_eq!(word_at(&position(KeyValue::Word(words[0]), true)), Some(words[0]));
            prop_assert_eq!(wide_at(&position(KeyValue::Wide(wides[0]), true)), Some(wides[0]));
            prop_assert_eq!(string_at(&position(KeyValue::Bytes(&strings[0]), false)), Some(strings[0].clone()));
        }
    }
}
