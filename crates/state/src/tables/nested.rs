//! Encodes `ROW`, `ARRAY` and `MAP` values as bytes, so that a nested value is contiguous in memory, like a string.
//!
//! Invariant: equal values have equal bytes, regardless of the layout of their arrays. Map entries are sorted by key,
//! floating-point zero has no sign, and all NaNs have the same encoding. Key hashes depend on these bytes, so
//! `docs/internals/state-format.md` specifies them.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanBufferBuilder, LargeBinaryArray, ListArray, MapArray, StructArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, FieldRef, Fields};
use arrow::error::ArrowError;
use weir_types::{Code, Error, Result};

use crate::tables::values::{Data, Form, Values, arrow_error, float_key};
use crate::tables::varint::{Reader, put, put_signed};

/// The marker byte of a null field or element. Any other marker is followed by a value.
const NULL: u8 = 0;
const PRESENT: u8 = 1;

/// Returns whether the type is a `ROW`, `ARRAY` or `MAP`.
pub(crate) fn is_nested(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Struct(_) | DataType::List(_) | DataType::Map(..))
}

/// Encodes each row of a nested column as bytes.
///
/// # Errors
/// `UNSUPPORTED` if state cannot hold the type of a field or element.
pub(crate) fn encode(array: &ArrayRef) -> Result<LargeBinaryArray> {
    let column = Column::new(array)?;
    let mut bytes = Vec::new();
    let mut offsets = Vec::with_capacity(array.len() + 1);
    offsets.push(0);
    for row in 0..array.len() {
        if !column.is_null(row) {
            column.put(row, &mut bytes);
        }
        offsets.push(bytes.len() as i64);
    }
    let encoded = LargeBinaryArray::try_new(OffsetBuffer::new(offsets.into()), bytes.into(), array.nulls().cloned());
    encoded.map_err(|error| arrow_error("nested values cannot be encoded", &error))
}

/// Decodes encoded rows into a column of the nested type `data_type`.
///
/// # Errors
/// `CORRUPT` if a row is not a valid encoding of the type.
pub(crate) fn decode<'a>(data_type: &DataType, rows: impl Iterator<Item = Option<&'a [u8]>>) -> Result<ArrayRef> {
    let corrupt = || Error::new(Code::Corrupt, format!("a value in state is not a valid {data_type}"));
    let mut column = Growing::new(data_type)?;
    for row in rows {
        match row {
            None => column.push_null(),
            Some(mut bytes) => {
                column.push(&mut bytes).filter(|()| bytes.is_empty()).ok_or_else(corrupt)?;
            }
        }
    }
    column.finish()
}

/// Normalises nested values to the form that state stores, so that a later retraction equals the row that was emitted.
///
/// # Errors
/// Same as [`encode`].
pub fn normalize_nested(array: &ArrayRef) -> Result<ArrayRef> {
    fn can_differ(data_type: &DataType) -> bool {
        match data_type {
            DataType::Struct(fields) => fields.iter().any(|field| can_differ(field.data_type())),
            DataType::List(element) => can_differ(element.data_type()),
            DataType::Map(..) | DataType::Float32 | DataType::Float64 => true,
            _ => false,
        }
    }
    if is_nested(array.data_type()) && can_differ(array.data_type()) {
        return decode(array.data_type(), encode(array)?.iter());
    }
    Ok(Arc::clone(array))
}

/// A column that is decomposed into its children, so that its values can be encoded row by row.
struct Column {
    nulls: Option<NullBuffer>,
    parts: Parts,
}

enum Parts {
    None(Values),
    Row(Vec<Column>),
    Array(Spans, Box<Column>),
    Map(Spans, [Box<Column>; 2]),
}

/// The offsets that assign array elements or map entries to rows.
struct Spans(OffsetBuffer<i32>);

impl Spans {
    /// Returns the range of elements that the rows refer to. A sliced column can contain other elements too.
    fn covered(offsets: &OffsetBuffer<i32>) -> Range<usize> {
        offsets.first() as usize..offsets.last() as usize
    }

    /// Returns the range of a row's elements, relative to the first covered element.
    fn of(&self, row: usize) -> Range<usize> {
        let first = self.0[0];
        (self.0[row] - first) as usize..(self.0[row + 1] - first) as usize
    }
}

impl Column {
    fn new(array: &ArrayRef) -> Result<Self> {
        let within = |offsets: &OffsetBuffer<i32>, values: &dyn Array| {
            let Range { start, end } = Spans::covered(offsets);
            Self::new(&values.slice(start, end - start)).map(Box::new)
        };
        let parts = match array.data_type() {
            DataType::Struct(_) => {
                Parts::Row(array.as_struct().columns().iter().map(Self::new).collect::<Result<_>>()?)
            }
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                Parts::Array(Spans(list.offsets().clone()), within(list.offsets(), list.values())?)
            }
            DataType::Map(..) => {
                let map = array.as_map();
                let entries = [within(map.offsets(), map.keys())?, within(map.offsets(), map.values())?];
                Parts::Map(Spans(map.offsets().clone()), entries)
            }
            _ => {
                let values = Values::new(array)?;
                return Ok(Self { nulls: values.nulls.clone(), parts: Parts::None(values) });
            }
        };
        Ok(Self { nulls: array.nulls().cloned(), parts })
    }

    fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    /// Writes a null marker byte, followed by the value if it is not null.
    fn put_any(&self, row: usize, out: &mut Vec<u8>) {
        if self.is_null(row) {
            out.push(NULL);
        } else {
            out.push(PRESENT);
            self.put(row, out);
        }
    }

    /// Writes a non-null value.
    fn put(&self, row: usize, out: &mut Vec<u8>) {
        match &self.parts {
            Parts::None(values) => match &values.data {
                Data::Words(words) => put_signed(out, words[row]),
                Data::Floats(floats) => out.extend(float_key(floats[row]).to_le_bytes()),
                Data::Wides(wides) => out.extend(wides[row].to_le_bytes()),
                Data::Bytes(bytes) => {
                    let value = bytes.value(row);
                    put(out, value.len() as u64);
                    out.extend_from_slice(value);
                }
            },
            Parts::Row(fields) => fields.iter().for_each(|field| field.put_any(row, out)),
            Parts::Array(spans, element) => {
                let span = spans.of(row);
                put(out, span.len() as u64);
                span.for_each(|place| element.put_any(place, out));
            }
            Parts::Map(spans, [key, value]) => {
                let mut entries: Vec<(Vec<u8>, usize)> =
                    spans.of(row).map(|place| (key.in_order(place), place)).collect();
                entries.sort_unstable();
                put(out, entries.len() as u64);
                for (_, place) in entries {
                    key.put_any(place, out);
                    value.put_any(place, out);
                }
            }
        }
    }

    /// Returns a sort key for a value. For integers, decimals, times and strings, its byte order matches the order of
    /// the values.
    fn in_order(&self, row: usize) -> Vec<u8> {
        match &self.parts {
            Parts::None(Values { data: Data::Words(words), .. }) => (words[row] ^ i64::MIN).to_be_bytes().to_vec(),
            Parts::None(Values { data: Data::Wides(wides), .. }) => (wides[row] ^ i128::MIN).to_be_bytes().to_vec(),
            Parts::None(Values { data: Data::Bytes(bytes), .. }) => bytes.value(row).to_vec(),
            _ => {
                let mut bytes = Vec::new();
                self.put_any(row, &mut bytes);
                bytes
            }
        }
    }
}

/// A builder that decodes encoded values into a column.
struct Growing<'a, 't> {
    data_type: &'t DataType,
    valid: BooleanBufferBuilder,
    parts: GrowingParts<'a, 't>,
}

enum GrowingParts<'a, 't> {
    Words(Vec<i64>),
    Floats(Vec<f64>),
    Wides(Vec<i128>),
    Bytes(Vec<Option<&'a [u8]>>),
    Row(&'t Fields, Vec<Growing<'a, 't>>),
    /// The element field, the length of each array, and the elements.
    Array(&'t FieldRef, Vec<usize>, Box<Growing<'a, 't>>),
    /// The entry field, the size of each map, and the entries, which are rows of a key and a value.
    Map(&'t FieldRef, Vec<usize>, Box<Growing<'a, 't>>),
}

impl<'a, 't> Growing<'a, 't> {
    fn new(data_type: &'t DataType) -> Result<Self> {
        let parts = match data_type {
            DataType::Struct(fields) => {
                let columns = fields.iter().map(|field| Self::new(field.data_type()));
                GrowingParts::Row(fields, columns.collect::<Result<_>>()?)
            }
            DataType::List(element) => {
                GrowingParts::Array(element, Vec::new(), Box::new(Self::new(element.data_type())?))
            }
            DataType::Map(entry, _) => GrowingParts::Map(entry, Vec::new(), Box::new(Self::new(entry.data_type())?)),
            plain => match Form::of(plain)? {
                Form::Word => GrowingParts::Words(Vec::new()),
                Form::Float => GrowingParts::Floats(Vec::new()),
                Form::Wide => GrowingParts::Wides(Vec::new()),
                Form::Bytes => GrowingParts::Bytes(Vec::new()),
            },
        };
        Ok(Self { data_type, valid: BooleanBufferBuilder::new(0), parts })
    }

    fn push_null(&mut self) {
        self.valid.append(false);
        match &mut self.parts {
            GrowingParts::Words(words) => words.push(0),
            GrowingParts::Floats(floats) => floats.push(0.0),
            GrowingParts::Wides(wides) => wides.push(0),
            GrowingParts::Bytes(bytes) => bytes.push(None),
            GrowingParts::Row(_, columns) => columns.iter_mut().for_each(Self::push_null),
            GrowingParts::Array(_, lengths, _) | GrowingParts::Map(_, lengths, _) => lengths.push(0),
        }
    }

    /// Consumes a nullable value from the front of `bytes`. Returns `None` if the input is truncated or malformed.
    fn push_any(&mut self, bytes: &mut &'a [u8]) -> Option<()> {
        match take(bytes, 1)? {
            [NULL] => self.push_null(),
            _ => self.push(bytes)?,
        }
        Some(())
    }

    /// Consumes a non-null value from the front of `bytes`.
    fn push(&mut self, bytes: &mut &'a [u8]) -> Option<()> {
        self.valid.append(true);
        match &mut self.parts {
            GrowingParts::Words(words) => {
                let number = take_number(bytes)?;
                words.push((number >> 1) as i64 ^ -((number & 1) as i64));
            }
            GrowingParts::Floats(floats) => floats.push(f64::from_le_bytes(take(bytes, 8)?.try_into().ok()?)),
            GrowingParts::Wides(wides) => wides.push(i128::from_le_bytes(take(bytes, 16)?.try_into().ok()?)),
            GrowingParts::Bytes(values) => {
                let length = take_number(bytes)?;
                values.push(Some(take(bytes, length.try_into().ok()?)?));
            }
            GrowingParts::Row(_, columns) => return columns.iter_mut().try_for_each(|column| column.push_any(bytes)),
            GrowingParts::Array(_, lengths, element) => {
                let length = take_number(bytes)?.try_into().ok()?;
                lengths.push(length);
                return (0..length).try_for_each(|_| element.push_any(bytes));
            }
            GrowingParts::Map(_, lengths, entry) => {
                let length = take_number(bytes)?.try_into().ok()?;
                lengths.push(length);
                return (0..length).try_for_each(|_| entry.push(bytes));
            }
        }
        Some(())
    }

    fn finish(mut self) -> Result<ArrayRef> {
        let failed = |error: ArrowError| arrow_error("nested values in state do not match their type", &error);
        let rows = self.valid.len();
        let nulls = Some(NullBuffer::new(self.valid.finish())).filter(|nulls| nulls.null_count() > 0);
        Ok(match self.parts {
            GrowingParts::Words(words) => Values::words_to_array(self.data_type, words, nulls)?,
            GrowingParts::Floats(floats) => Values::floats_to_array(self.data_type, floats, nulls)?,
            GrowingParts::Wides(wides) => Values::wides_to_array(self.data_type, wides, nulls)?,
            GrowingParts::Bytes(bytes) => Values::bytes_to_array(self.data_type, bytes.into_iter())?,
            GrowingParts::Row(fields, columns) => {
                let columns = columns.into_iter().map(Self::finish).collect::<Result<_>>()?;
                Arc::new(StructArray::try_new_with_length(fields.clone(), columns, nulls, rows).map_err(failed)?)
            }
            GrowingParts::Array(element, lengths, values) => {
                let offsets = offsets(&lengths)?;
                let values = values.finish()?;
                Arc::new(ListArray::try_new(Arc::clone(element), offsets, values, nulls).map_err(failed)?)
            }
            GrowingParts::Map(entry, lengths, entries) => {
                let offsets = offsets(&lengths)?;
                let entries = entries.finish()?.as_struct().clone();
                let sorted = matches!(self.data_type, DataType::Map(_, true));
                Arc::new(MapArray::try_new(Arc::clone(entry), offsets, entries, nulls, sorted).map_err(failed)?)
            }
        })
    }
}

fn offsets(lengths: &[usize]) -> Result<OffsetBuffer<i32>> {
    let mut end = 0;
    let ends = lengths.iter().map(|length| {
        end += length;
        i32::try_from(end)
    });
    let offsets: Result<Vec<i32>, _> = std::iter::once(Ok(0)).chain(ends).collect();
    match offsets {
        Ok(offsets) => Ok(OffsetBuffer::new(offsets.into())),
        Err(_) => Err(Error::new(Code::Unsupported, "a batch of arrays has more than 2³¹ elements")),
    }
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut reader = Reader(bytes);
    let number = reader.number();
    *bytes = reader.0;
    number
}

fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, Int32Array, StringArray};
    use arrow::datatypes::Field;
    use proptest::prelude::*;

    use super::*;

    /// A column of arrays of rows, each with a map and a string.
    type Rows = Vec<Option<Vec<Option<(Vec<(f64, Option<i32>)>, Option<String>)>>>>;

    fn nested(rows: &Rows) -> ArrayRef {
        let elements: Vec<_> = rows.iter().flatten().flatten().collect();
        let entries: Vec<&(f64, Option<i32>)> = elements.iter().copied().flatten().flat_map(|(map, _)| map).collect();
        let fields = vec![Field::new("keys", DataType::Float64, false), Field::new("values", DataType::Int32, true)];
        let columns: Vec<ArrayRef> = vec![
            Arc::new(entries.iter().map(|(key, _)| *key).collect::<Float64Array>()),
            Arc::new(entries.iter().map(|(_, value)| *value).collect::<Int32Array>()),
        ];
        let entries = StructArray::new(fields.into(), columns, None);
        let entry = Arc::new(Field::new("entries", entries.data_type().clone(), false));
        let lengths = elements.iter().map(|element| element.as_ref().map_or(0, |(map, _)| map.len()));
        let present = NullBuffer::from(elements.iter().map(|element| element.is_some()).collect::<Vec<_>>());
        let maps = MapArray::new(entry, OffsetBuffer::from_lengths(lengths), entries, Some(present.clone()), false);
        let texts: StringArray =
            elements.iter().map(|element| element.as_ref().and_then(|(_, text)| text.as_deref())).collect();
        let fields = vec![Field::new("m", maps.data_type().clone(), false), Field::new("t", DataType::Utf8, true)];
        let elements = StructArray::new(fields.into(), vec![Arc::new(maps), Arc::new(texts)], Some(present));
        let element = Arc::new(Field::new("element", elements.data_type().clone(), true));
        let lengths = rows.iter().map(|row| row.as_ref().map_or(0, Vec::len));
        let nulls = NullBuffer::from(rows.iter().map(Option::is_some).collect::<Vec<_>>());
        Arc::new(ListArray::new(element, OffsetBuffer::from_lengths(lengths), Arc::new(elements), Some(nulls)))
    }

    fn rows() -> impl Strategy<Value = Rows> {
        let key =
            prop_oneof![Just(0.0), Just(1.5), Just(f64::INFINITY), any::<f64>().prop_filter("NaN", |x| !x.is_nan())];
        let map = prop::collection::vec((key, any::<Option<i32>>()), 0..4);
        let element = prop::option::of((map, prop::option::of("[a-c]{0,3}")));
        prop::collection::vec(prop::option::of(prop::collection::vec(element, 0..4)), 1..8)
    }

    fn bytes(array: &ArrayRef) -> Vec<Option<Vec<u8>>> {
        encode(array).unwrap().iter().map(|bytes| bytes.map(<[u8]>::to_vec)).collect()
    }

    proptest! {
        #[test]
        fn nested_values_round_trip(rows in rows()) {
            let array = nested(&rows);
            let encoded = encode(&array).unwrap();
            let decoded = decode(array.data_type(), encoded.iter()).unwrap();
            prop_assert_eq!(decoded.data_type(), array.data_type());
            // Encoding normalises the order of map entries, which is stable from then on.
            prop_assert_eq!(bytes(&decoded), bytes(&array));
            prop_assert_eq!(&decode(array.data_type(), encode(&decoded).unwrap().iter()).unwrap(), &decoded);
        }

        #[test]
        fn equal_values_encode_equally_regardless_of_position(rows in rows(), more in rows()) {
            let mut reversed = rows.clone();
            for (map, _) in reversed.iter_mut().flatten().flatten().flatten() {
                map.sort_by(|(a, _), (b, _)| b.total_cmp(a));
                map.dedup_by(|(a, _), (b, _)| a == b);
            }
            let mut sorted = reversed.clone();
            sorted.iter_mut().flatten().flatten().flatten().for_each(|(map, _)| map.reverse());
            let behind: Rows = more.iter().chain(&sorted).cloned().collect();
            prop_assert_eq!(bytes(&nested(&reversed)), bytes(&nested(&behind).slice(more.len(), sorted.len())));
        }

        #[test]
        fn invalid_encodings_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let array = nested(&vec![None]);
            // Random bytes may happen to be valid, so only check that decoding does not panic.
            let _value_by_chance = decode(array.data_type(), [Some(bytes.as_slice())].into_iter());
            prop_assert!(decode(array.data_type(), [Some([2, 1].as_slice())].into_iter()).is_err());
        }
    }

    #[test]
    fn zeros_and_nans_are_alike() {
        let row = |float: f64| -> ArrayRef {
            let fields = vec![Field::new("x", DataType::Float64, true)];
            Arc::new(StructArray::new(fields.into(), vec![Arc::new(Float64Array::from(vec![float]))], None))
        };
        assert_eq!(bytes(&row(0.0)), bytes(&row(-0.0)));
        assert_eq!(bytes(&row(f64::NAN)), bytes(&row(f64::from_bits(f64::NAN.to_bits() | 1))));
        assert_ne!(bytes(&row(0.0)), bytes(&row(1.0)));
    }
}
