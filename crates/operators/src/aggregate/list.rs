//! The value lists of `ARRAY_AGG` in a window. Each list is one buffer, because a window is discarded as a whole.
//!
//! Updating aggregates store each value separately instead ([`super::rows`]).
//!
//! A list has the same encoding in memory and in snapshots. Each element is either the byte 0 for null, or the byte 1
//! followed by the value. A value takes 8 bytes and a decimal 16, in little-endian order. Strings and binary values are
//! prefixed with their length in 4 bytes.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanBufferBuilder, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::DataType;
use hashbrown::HashSet;
use weir_state::pages::Cell;
use weir_state::values::{Data, Form, Values};
use weir_types::graph::AggregateFunction;
use weir_types::{Code, Error, Result};

use super::result_columns::collect;

/// The encoded values of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct List(Vec<u8>);

impl Cell for List {
    fn heap_bytes(cells: &[Self]) -> usize {
        cells.iter().map(List::len).sum()
    }
}

impl List {
    pub(super) fn of(encoded: &[u8]) -> Self {
        Self(encoded.to_vec())
    }

    /// Returns the encoding that snapshots store, or `None` if the list is empty.
    pub(super) fn encoded(&self) -> Option<&[u8]> {
        (!self.0.is_empty()).then_some(self.0.as_slice())
    }

    /// Returns the encoded size in bytes.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, values: &Values, row: usize) {
        if values.is_null(row) {
            self.0.push(0);
            return;
        }
        self.0.push(1);
        match &values.data {
            Data::Words(words) => self.0.extend(words[row].to_le_bytes()),
            Data::Floats(floats) => self.0.extend(floats[row].to_le_bytes()),
            Data::Wides(wides) => self.0.extend(wides[row].to_le_bytes()),
            Data::Bytes(bytes) => {
                let value = bytes.value(row);
                self.0.extend((value.len() as u32).to_le_bytes());
                self.0.extend(value);
            }
        }
    }

    pub(super) fn push_null(&mut self) {
        self.0.push(0);
    }

    /// Returns each value of a list of binary values, with the range of its encoding.
    pub(super) fn binary_values(&self) -> impl Iterator<Item = (Range<usize>, Option<&[u8]>)> {
        let mut end = 0;
        entries(&self.0, Form::Bytes).map(move |entry| {
            end += entry.len();
            (end - entry.len()..end, entry.get(5..))
        })
    }

    /// Replaces the values whose encodings are in `range` with one binary value.
    pub(super) fn replace(&mut self, range: Range<usize>, value: &[u8]) {
        let after = self.0.split_off(range.end);
        self.0.truncate(range.start);
        self.0.push(1);
        self.0.extend((value.len() as u32).to_le_bytes());
        self.0.extend(value);
        self.0.extend(after);
    }

    /// Appends the values of `other`. If both lists are free of duplicates, pass their form as `distinct` to keep the
    /// result free of duplicates too.
    pub(super) fn append(&mut self, other: &Self, distinct: Option<Form>) {
        let Some(form) = distinct.filter(|_| !self.0.is_empty()) else {
            self.0.extend(&other.0);
            return;
        };
        let new: Vec<u8> = {
            let known: HashSet<&[u8]> = entries(&self.0, form).map(|entry| plain(entry, form)).collect();
            let new = entries(&other.0, form).filter(|entry| !known.contains(plain(entry, form)));
            new.flatten().copied().collect()
        };
        self.0.extend(new);
    }
}

/// Normalises an encoded value for comparison. Floating-point zero and NaN have several bit patterns.
fn plain(entry: &[u8], form: Form) -> &[u8] {
    const ZERO: [u8; 9] = [1, 0, 0, 0, 0, 0, 0, 0, 0];
    const NAN: [u8; 9] = [1, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f];
    match (form, entry.get(1..)) {
        (Form::Float, Some(value)) => match f64::from_le_bytes(fixed(value)) {
            0.0 => &ZERO,
            value if value.is_nan() => &NAN,
            _ => entry,
        },
        _ => entry,
    }
}

/// Returns the encoded elements of a list. Stops at a truncated element.
fn entries(mut list: &[u8], form: Form) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = match (*list.first()?, form) {
            (0, _) => 1,
            (_, Form::Word | Form::Float) => 9,
            (_, Form::Wide) => 17,
            (_, Form::Bytes) => 5 + u32::from_le_bytes(fixed(list.get(1..5)?)) as usize,
        };
        let (entry, rest) = list.split_at_checked(length)?;
        list = rest;
        Some(entry)
    })
}

/// A value of a list.
#[derive(Clone, Copy, Debug)]
pub(super) enum Element<'a> {
    Null,
    Word(i64),
    Float(f64),
    Wide(i128),
    Bytes(&'a [u8]),
}

impl<'a> Element<'a> {
    /// Returns the value of a column at `row`.
    pub(super) fn at(values: &'a Values, row: usize) -> Self {
        if values.is_null(row) {
            return Self::Null;
        }
        match &values.data {
            Data::Words(words) => Self::Word(words[row]),
            Data::Floats(floats) => Self::Float(floats[row]),
            Data::Wides(wides) => Self::Wide(wides[row]),
            Data::Bytes(bytes) => Self::Bytes(bytes.value(row)),
        }
    }

    /// Returns whether two values are equal. Null equals null, and NaN equals NaN.
    pub(super) fn equals(self, other: Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Word(a), Self::Word(b)) => a == b,
            (Self::Float(a), Self::Float(b)) => a == b || (a.is_nan() && b.is_nan()),
            (Self::Wide(a), Self::Wide(b)) => a == b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            _ => false,
        }
    }
}

impl List {
    /// Returns the values in order.
    pub(super) fn elements(&self, form: Form) -> impl Iterator<Item = Element<'_>> {
        entries(&self.0, form).map(move |entry| match (entry.get(1..).filter(|_| entry.len() > 1), form) {
            (None, _) => Element::Null,
            (Some(value), Form::Word) => Element::Word(i64::from_le_bytes(fixed(value))),
            (Some(value), Form::Float) => Element::Float(f64::from_le_bytes(fixed(value))),
            (Some(value), Form::Wide) => Element::Wide(i128::from_le_bytes(fixed(value))),
            (Some(value), Form::Bytes) => Element::Bytes(value.get(4..).unwrap_or_default()),
        })
    }
}

fn fixed<const N: usize>(bytes: &[u8]) -> [u8; N] {
    <[u8; N]>::try_from(bytes).unwrap_or([0; N])
}

/// Returns a column with the result of `function` for each list.
pub(super) fn results<'a, L: Iterator<Item = Element<'a>>>(
    lists: impl Iterator<Item = L>,
    form: Form,
    function: AggregateFunction,
    output: &DataType,
) -> Result<ArrayRef> {
    match (function, output) {
        (AggregateFunction::FirstValue, _) => {
            column(form, output, lists.map(|mut list| list.next().unwrap_or(Element::Null)))
        }
        (AggregateFunction::LastValue, _) => {
            column(form, output, lists.map(|list| list.last().unwrap_or(Element::Null)))
        }
        (_, DataType::List(element)) => {
            let mut ends = vec![0_usize];
            let mut valid = BooleanBufferBuilder::new(0);
            let mut count = 0;
            let mut lists = lists;
            let mut current = None::<L>;
            let values = std::iter::from_fn(|| {
                loop {
                    if let Some(value) = current.as_mut().and_then(Iterator::next) {
                        count += 1;
                        return Some(value);
                    }
                    if current.take().is_some() {
                        valid.append(ends.last() != Some(&count));
                        ends.push(count);
                    }
                    current = Some(lists.next()?);
                }
            });
            let values = column(form, element.data_type(), values)?;
            let ends: Result<Vec<i32>, _> = ends.into_iter().map(i32::try_from).collect();
            let ends = ends.map_err(|_| {
                Error::new(Code::Unsupported, "a batch of arrays has more than 2³¹ elements")
                    .with_hint("Aggregate fewer values into each array.")
            })?;
            let ends = OffsetBuffer::new(ends.into());
            let nulls = NullBuffer::new(valid.finish());
            let array = ListArray::try_new(Arc::clone(element), ends, values, Some(nulls));
            let array = array.map_err(|error| {
                Error::internal("the values of an array do not fit its type").with_detail(error.to_string())
            })?;
            Ok(Arc::new(array))
        }
        _ => Err(Error::internal(format!("a list of values was planned as {output}"))),
    }
}

/// Builds a column from values.
pub(super) fn column<'a>(
    form: Form,
    data_type: &DataType,
    values: impl Iterator<Item = Element<'a>>,
) -> Result<ArrayRef> {
    macro_rules! of {
        ($kind:ident) => {
            values.map(|value| match value {
                Element::$kind(value) => Some(value),
                _ => None,
            })
        };
    }
    match form {
        Form::Word => {
            let (words, nulls) = collect(of!(Word));
            Values::words_to_array(data_type, words, nulls)
        }
        Form::Float => {
            let (floats, nulls) = collect(of!(Float));
            Values::floats_to_array(data_type, floats, nulls)
        }
        Form::Wide => {
            let (wides, nulls) = collect(of!(Wide));
            Values::wides_to_array(data_type, wides, nulls)
        }
        Form::Bytes => Values::bytes_to_array(data_type, of!(Bytes)),
    }
}
