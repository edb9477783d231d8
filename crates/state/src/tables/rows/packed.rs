//! The in-memory encoding of a whole row, which is as compact as possible while allowing direct access to every column.
//!
//! A row consists of numbers and strings. It begins with the byte width of each number, in four bits each. The numbers
//! follow, each in as few bytes as it needs, and then the strings.
//!
//! - A 64-bit word is one number, zigzag encoded (<https://protobuf.dev/programming-guides/encoding/#signed-ints>).
//! - A decimal is two numbers, with the lower half first.
//! - A string has one number, which is its end offset. These numbers come last.
//! - A null is a number of width zero, so the value zero takes one byte.
//!
//! Timestamps are large but close to each other. If a word is large in the first row of a table, all rows therefore
//! store their difference from that value.

use weir_types::copy::append;

use crate::tables::keys::KeyValue;
use crate::tables::values::{Data, Form, Values, float_key};

/// The number of bits that encode a number's width.
const WIDTH_BITS: usize = 4;
/// The number of widths that fit into a 64-bit word.
const WIDTHS: usize = u64::BITS as usize / WIDTH_BITS;
/// The mask that selects every other width in a word.
const ALTERNATE: u64 = 0x0f0f_0f0f_0f0f_0f0f;

const CACHE_LINE_BYTES: usize = 64;
const PREFETCHED_BYTES: usize = 3 * CACHE_LINE_BYTES;

/// The absolute value from which a word counts as large.
const LARGE: u64 = 1 << 32;

/// The positions of the columns in a packed row.
#[derive(Clone, Debug)]
pub struct Layout {
    columns: Vec<Column>,
    /// The indexes of the string columns. `others` has the indexes of the remaining columns.
    strings: Vec<usize>,
    others: Vec<usize>,
    /// The count of encoded numbers in each row.
    numbers: usize,
    /// The byte offset of the first number, after the widths.
    start: usize,
}

#[derive(Clone, Copy, Debug)]
struct Column {
    /// The index of the column's first encoded number.
    number: usize,
    /// The value that the column's words are stored relative to.
    base: i64,
}

impl Layout {
    /// Creates a layout for columns of the given forms.
    pub fn new(forms: &[Form]) -> Self {
        Self::of_columns(forms, 0..forms.len())
    }

    /// Creates a layout that packs only the `chosen` columns of rows with the given forms.
    pub fn of_columns(forms: &[Form], chosen: impl Iterator<Item = usize>) -> Self {
        let (strings, others): (Vec<usize>, Vec<usize>) = chosen.partition(|&at| forms[at] == Form::Bytes);
        let mut columns = vec![Column { number: 0, base: 0 }; forms.len()];
        let mut numbers = 0;
        for &at in others.iter().chain(&strings) {
            columns[at].number = numbers;
            numbers += if forms[at] == Form::Wide { 2 } else { 1 };
        }
        // Even a row without columns takes one byte, because an empty value denotes a vacant slot.
        Self { columns, strings, others, numbers, start: (numbers * WIDTH_BITS).div_ceil(8).max(1) }
    }

    /// Uses each large word of `row` as the base of its column, so that similar rows encode compactly.
    #[must_use]
    pub(super) fn near(mut self, values: &[Values], row: usize) -> Self {
        for (column, values) in self.columns.iter_mut().zip(values) {
            if let Data::Words(words) = &values.data
                && !values.is_null(row)
                && words[row].unsigned_abs() >= LARGE
            {
                column.base = words[row];
            }
        }
        self
    }

    /// Packs row `row` of the columns `values` and appends it to `into`.
    pub fn pack(&self, values: &[Values], row: usize, into: &mut Vec<u8>) {
        let start = into.len();
        into.resize(start + self.head_room(), 0);
        let (head, _) = self.pack_head(values, row, &mut into[start..]);
        into.truncate(start + head);
        self.pack_strings(values, row, into);
    }

    /// Returns the buffer size that [`Layout::pack_head`] requires.
    pub(super) fn head_room(&self) -> usize {
        self.start + self.numbers * size_of::<u64>()
    }

    /// Writes a row's head, which is the part before the strings. Returns the length of the head and the total length
    /// of the strings.
    #[inline]
    pub(super) fn pack_head(&self, values: &[Values], row: usize, room: &mut [u8]) -> (usize, usize) {
        room[0] = 0;
        let mut head = Head { room, at: self.start, number: 0, pair: 0 };
        for &at in &self.others {
            let (values, is_there) = (&values[at], !values[at].is_null(row));
            if let Data::Words(words) = &values.data {
                head.put(zigzag(words[row].wrapping_sub(self.columns[at].base)), is_there);
            } else if let Data::Floats(floats) = &values.data {
                head.put(floats[row].to_bits(), is_there);
            } else if let Data::Wides(wides) = &values.data {
                let wide = zigzag_wide(wides[row]);
                head.put(wide as u64, is_there);
                head.put((wide >> u64::BITS) as u64, is_there && wide >> u64::BITS != 0);
            }
        }
        let mut end = 0;
        for &at in &self.strings {
            let string = values[at].string(row);
            end += string.map_or(0, |(_, len)| len);
            head.put(end as u64, string.is_some());
        }
        (head.at, end)
    }

    /// Appends the strings of a row.
    #[inline]
    pub(super) fn pack_strings(&self, values: &[Values], row: usize, into: &mut Vec<u8>) {
        for &at in &self.strings {
            if let Some((bytes, len)) = values[at].string(row) {
                append(into, bytes, len);
            }
        }
    }
}

/// A writer for the widths and numbers of a row.
struct Head<'a> {
    room: &'a mut [u8],
    /// The byte offset of the next number. `number` is its index.
    at: usize,
    number: usize,
    /// The last two widths, with the later one in the upper four bits.
    pair: usize,
}

impl Head<'_> {
    #[inline(always)]
    fn put(&mut self, value: u64, is_there: bool) {
        let width = if is_there { (value | 1).ilog2() as usize / 8 + 1 } else { 0 };
        self.pair = self.pair >> WIDTH_BITS | width << WIDTH_BITS;
        self.room[self.number / 2] = if self.number.is_multiple_of(2) { width } else { self.pair } as u8;
        // Write all eight bytes, which takes one instruction. The next number overwrites the unused ones.
        self.room[self.at..self.at + size_of::<u64>()].copy_from_slice(&value.to_le_bytes());
        (self.at, self.number) = (self.at + width, self.number + 1);
    }
}

/// A packed row. Columns are addressed by their index in the layout. Reading a column in the wrong form is a bug.
#[derive(Clone, Copy, Debug)]
pub struct PackedRow<'a> {
    pub(super) layout: &'a Layout,
    pub(super) bytes: &'a [u8],
}

impl<'a> PackedRow<'a> {
    /// Returns the byte offset and the width of a number.
    #[inline(always)]
    fn find(&self, number: usize) -> (usize, usize) {
        let mut at = self.layout.start;
        let mut first = 0;
        while number - first >= WIDTHS {
            at += sum(load(self.bytes, first / 2));
            first += WIDTHS;
        }
        let widths = load(self.bytes, first / 2);
        let bit = (number - first) * WIDTH_BITS;
        (at + sum(widths & ((1 << bit) - 1)), (widths >> bit) as usize % (1 << WIDTH_BITS))
    }

    #[inline(always)]
    fn number(&self, number: usize) -> Option<u64> {
        let (at, width) = self.find(number);
        (width > 0).then(|| self.read(at, width))
    }

    #[inline(always)]
    fn read(&self, at: usize, width: usize) -> u64 {
        load(self.bytes, at) & (u64::MAX >> (u64::BITS as usize - 8 * width))
    }

    #[inline(always)]
    fn width(&self, number: usize) -> usize {
        usize::from(self.bytes[number / 2] >> (number % 2 * WIDTH_BITS) & 0xf)
    }

    /// Returns the byte offset of the first string.
    #[inline(always)]
    fn strings(&self) -> usize {
        match self.layout.numbers.checked_sub(1) {
            Some(last) => {
                let (at, width) = self.find(last);
                at + width
            }
            None => self.layout.start,
        }
    }

    /// Returns the end offset of the last non-null string that precedes `number`, relative to the start of the strings.
    /// `at` is the byte offset of `number`.
    #[inline(always)]
    fn end_before(&self, mut number: usize, at: usize) -> usize {
        while number > self.layout.numbers - self.layout.strings.len() {
            number -= 1;
            let width = self.width(number);
            if width > 0 {
                return self.read(at - width, width) as usize;
            }
        }
        0
    }

    /// Loads the first bytes of `rows` into the CPU cache in parallel. Otherwise, reading a column waits for one row's
    /// cache miss after another.
    pub fn prefetch(rows: impl Iterator<Item = Self>) {
        let bytes = |row: Self| {
            (0..PREFETCHED_BYTES)
                .step_by(CACHE_LINE_BYTES)
                .filter_map(move |at| row.bytes.get(at.min(row.bytes.len().saturating_sub(1))))
        };
        std::hint::black_box(rows.flat_map(bytes).fold(0, |all, byte| all | byte));
    }

    /// Whether a column is null.
    #[inline]
    pub fn is_null(&self, column: usize) -> bool {
        self.width(self.layout.columns[column].number) == 0
    }

    /// Returns the value of a [`Form::Word`] column, or `None` if it is null.
    #[inline]
    pub fn word(&self, column: usize) -> Option<i64> {
        let Column { number, base } = self.layout.columns[column];
        let number = self.number(number)?;
        Some(base.wrapping_add((number >> 1) as i64 ^ -((number & 1) as i64)))
    }

    /// Returns the value of a [`Form::Float`] column, or `None` if it is null.
    #[inline]
    pub fn float(&self, column: usize) -> Option<f64> {
        self.number(self.layout.columns[column].number).map(f64::from_bits)
    }

    /// Returns the value of a [`Form::Wide`] column, or `None` if it is null.
    #[inline]
    pub fn wide(&self, column: usize) -> Option<i128> {
        let number = self.layout.columns[column].number;
        let low = self.number(number)?;
        let wide = u128::from(self.number(number + 1).unwrap_or_default()) << u64::BITS | u128::from(low);
        Some((wide >> 1) as i128 ^ -((wide & 1) as i128))
    }

    /// Returns the value of a [`Form::Bytes`] column, or `None` if it is null.
    #[inline]
    pub fn bytes(&self, column: usize) -> Option<&'a [u8]> {
        let number = self.layout.columns[column].number;
        let (at, width) = self.find(number);
        (width > 0).then(|| &self.bytes[self.strings()..][self.end_before(number, at)..self.read(at, width) as usize])
    }

    /// Returns the value of a column of the given form, in key form.
    #[inline]
    pub fn key_value(&self, column: usize, form: Form) -> KeyValue<'a> {
        let value = match form {
            Form::Word => self.word(column).map(KeyValue::Word),
            Form::Float => self.float(column).map(float_key).map(KeyValue::Word),
            Form::Wide => self.wide(column).map(KeyValue::Wide),
            Form::Bytes => self.bytes(column).map(KeyValue::Bytes),
        };
        value.unwrap_or(KeyValue::Null)
    }

    /// Returns the row's encoded bytes. Rows with equal values have equal bytes.
    pub fn content(&self) -> &'a [u8] {
        let strings = self.strings();
        &self.bytes[..strings + self.end_before(self.layout.numbers, strings)]
    }
}

fn zigzag(word: i64) -> u64 {
    (word << 1 ^ word >> (i64::BITS - 1)) as u64
}

fn zigzag_wide(wide: i128) -> u128 {
    (wide << 1 ^ wide >> (i128::BITS - 1)) as u128
}

/// Reads up to eight bytes at offset `at` as a little-endian word, padded with zeros.
#[inline(always)]
fn load(bytes: &[u8], at: usize) -> u64 {
    match bytes.get(at..at + size_of::<u64>()).and_then(<[u8]>::first_chunk) {
        Some(eight) => u64::from_le_bytes(*eight),
        None => load_tail(bytes, at),
    }
}

/// Like [`load`], for an offset within the last seven bytes.
fn load_tail(bytes: &[u8], at: usize) -> u64 {
    let tail = &bytes[at..];
    match bytes.last_chunk() {
        Some(eight) => u64::from_le_bytes(*eight).checked_shr(u64::BITS - 8 * tail.len() as u32).unwrap_or(0),
        None => tail.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte)),
    }
}

/// Returns the sum of the four-bit widths in a word.
#[inline]
fn sum(widths: u64) -> usize {
    let pairs = (widths & ALTERNATE) + (widths >> WIDTH_BITS & ALTERNATE);
    (pairs.wrapping_mul(0x0101_0101_0101_0101) >> (u64::BITS - 8)) as usize
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Decimal128Array, Int64Array, StringArray};

    use super::*;

    fn packed(layout: &Layout, columns: &[ArrayRef], row: usize) -> Vec<u8> {
        let values: Vec<Values> = columns.iter().map(|column| Values::new(column).unwrap()).collect();
        let mut bytes = Vec::new();
        layout.pack(&values, row, &mut bytes);
        bytes
    }

    #[test]
    fn numbers_take_as_many_bytes_as_they_need() {
        let columns: [ArrayRef; 3] = [
            Arc::new(Int64Array::from(vec![Some(0), Some(-128), Some(1_700_000_000_000), None])),
            Arc::new(StringArray::from(vec![Some(""), Some("ab"), None, None])),
            Arc::new(Decimal128Array::from(vec![Some(0), Some(1 << 100), Some(-1), None])),
        ];
        let layout = Layout::new(&[Form::Word, Form::Bytes, Form::Wide]);
        let lengths = [0, 1, 2, 3].map(|row| packed(&layout, &columns, row).len());
        assert_eq!(lengths, [2 + 1 + 1 + 1, 2 + 1 + 1 + 6 + 2, 2 + 6 + 1, 2]);
    }

    #[test]
    fn timestamps_are_stored_as_deltas_from_the_first() {
        let instants =
            [Some(1_700_000_000_000), Some(1_700_000_000_001), None, Some(i64::MIN), Some(i64::MAX), Some(0)];
        let columns: [ArrayRef; 2] =
            [Arc::new(Int64Array::from(instants.to_vec())), Arc::new(Int64Array::from(vec![7, i64::MAX, 1, 1, 1, 1]))];
        let values = columns.each_ref().map(|column| Values::new(column).unwrap());
        let layout = Layout::new(&[Form::Word, Form::Word]).near(&values, 0);
        let rows: Vec<Vec<u8>> = (0..6).map(|row| packed(&layout, &columns, row)).collect();
        let word = |bytes: &Vec<u8>| PackedRow { layout: &layout, bytes }.word(0);
        assert_eq!(rows.iter().map(word).collect::<Vec<_>>(), instants);
        assert_eq!(
            rows.iter().map(Vec::len).collect::<Vec<_>>(),
            [1 + 1 + 1, 1 + 1 + 8, 1 + 1, 1 + 8 + 1, 1 + 8 + 1, 1 + 6 + 1]
        );
    }

    #[test]
    fn any_number_of_columns_is_found() {
        let extremes = [0, 1, -1, 255, -256, 1 << 40, i64::MIN, i64::MAX];
        let columns: Vec<ArrayRef> = (0..70)
            .map(|column: usize| -> ArrayRef {
                if column % 5 == 3 {
                    let text = (!column.is_multiple_of(3)).then(|| "x".repeat(column * column));
                    Arc::new(StringArray::from(vec![text]))
                } else {
                    Arc::new(Int64Array::from(vec![(!column.is_multiple_of(7)).then(|| extremes[column % 8])]))
                }
            })
            .collect();
        let forms: Vec<Form> = columns.iter().map(|column| Form::of(column.data_type()).unwrap()).collect();
        let layout = Layout::new(&forms);
        let bytes = packed(&layout, &columns, 0);
        let row = PackedRow { layout: &layout, bytes: &bytes };
        for column in 0..70_usize {
            if column % 5 == 3 {
                let text = (!column.is_multiple_of(3)).then_some(column * column);
                assert_eq!(row.bytes(column).map(<[u8]>::len), text, "column {column}");
            } else {
                assert_eq!(
                    row.word(column),
                    (!column.is_multiple_of(7)).then(|| extremes[column % 8]),
                    "column {column}"
                );
            }
        }
        assert_eq!(row.content(), bytes);
    }
}
