//! Generates `datagen` values one column at a time. A value is derived from the table name, column name and row number,
//! so it does not depend on which other columns are read.

use std::collections::HashSet;
use std::io::Write;
use std::iter::repeat_n;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, ListArray, MapArray, PrimitiveArray, StringArray,
    StructArray, UInt32Array,
};
use arrow::buffer::{BooleanBuffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow::compute::take;
use arrow::datatypes::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type,
    Time32MillisecondType, Time64MicrosecondType, Time64NanosecondType, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType,
};
use arrow::row::{RowConverter, SortField};
use arrow_schema::{ArrowError, DataType, FieldRef, TimeUnit};
use weir_connector_kinds::datagen::values::{Kind, Values};

use crate::random::{Draw, Draws};

const DAY_MS: i64 = 86_400_000;

/// The rows of a batch to generate, or the elements of their collections.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// The table-wide number of each row.
    pub(super) numbers: Vec<u64>,
    /// The due time of each row, in ms since the epoch. Empty if no column needs it.
    pub(super) due_ms: Vec<i64>,
}

impl Rows {
    /// Expands each row into `length` collection elements.
    fn elements(&self, length: u32) -> Self {
        let elements = |row: &u64| {
            let first = row.wrapping_mul(length.into());
            (0..u64::from(length)).map(move |element| first.wrapping_add(element))
        };
        Self {
            numbers: self.numbers.iter().flat_map(elements).collect(),
            due_ms: self.due_ms.iter().flat_map(|due| repeat_n(*due, length as usize)).collect(),
        }
    }
}

/// The value generator of a column or nested field.
#[derive(Debug)]
pub(super) struct Column {
    data_type: DataType,
    values: Values,
    draws: Draws,
    /// A second random stream, for a value's length or additional digits.
    more: Draws,
    nulls: Draws,
    /// The generators of a ROW's fields, an ARRAY's element, or a MAP's key and value.
    parts: Vec<Column>,
}

impl Column {
    /// Creates a generator. `values` must have been parsed for `data_type`, and `table` is the table's random stream.
    pub(super) fn new(table: Draws, data_type: &DataType, values: Values) -> Self {
        let part = |field: &FieldRef, values: &Values| Self::new(table, field.data_type(), values.clone());
        let parts = match (data_type, &values.kind) {
            (DataType::Struct(fields), Kind::Row(parts)) => {
                fields.iter().zip(parts).map(|(field, values)| part(field, values)).collect()
            }
            (DataType::List(field), Kind::List { element, .. }) => vec![part(field, element)],
            (DataType::Map(entries, _), Kind::Map { key, value, .. }) => match entries.data_type() {
                DataType::Struct(fields) => {
                    fields.iter().zip([key, value]).map(|(field, of)| part(field, of)).collect()
                }
                _ => Vec::new(),
            },
            _ => Vec::new(),
        };
        let draws = table.named(&values.path);
        Self { data_type: data_type.clone(), draws, more: draws.part(1), nulls: draws.part(2), parts, values }
    }

    /// Returns whether any value depends on the due time of its row.
    pub(super) fn tells_time(&self) -> bool {
        matches!(self.values.kind, Kind::Time { .. }) || self.parts.iter().any(Self::tells_time)
    }

    /// Generates the values for `rows`.
    ///
    /// # Errors
    /// Fails if the type is not supported.
    pub(super) fn array(&self, rows: &Rows) -> Result<ArrayRef, ArrowError> {
        let count = rows.numbers.len();
        let rate = self.values.null_rate;
        let is_valid = |row: usize| self.nulls.at(rows.numbers[row]).unit() >= rate;
        let nulls = (rate > 0.0).then(|| NullBuffer::new(BooleanBuffer::collect_bool(count, is_valid)));
        Ok(match &self.data_type {
            DataType::Boolean => {
                let values = BooleanBuffer::collect_bool(count, |row| self.draws.at(rows.numbers[row]).0 >> 63 == 1);
                Arc::new(BooleanArray::new(values, nulls))
            }
            DataType::Int8 => self.integers::<Int8Type>(rows, nulls, |value| value as i8),
            DataType::Int16 => self.integers::<Int16Type>(rows, nulls, |value| value as i16),
            DataType::Int32 => self.integers::<Int32Type>(rows, nulls, |value| value as i32),
            DataType::Int64 => self.integers::<Int64Type>(rows, nulls, |value| value),
            DataType::Float32 => self.floats::<Float32Type>(rows, nulls, |value| value as f32),
            DataType::Float64 => self.floats::<Float64Type>(rows, nulls, |value| value),
            DataType::Decimal128(_, scale) => self.decimals(rows, nulls, *scale),
            DataType::Utf8 => {
                let (offsets, digits) = self.texts(rows, true);
                Arc::new(StringArray::try_new(offsets, digits.into(), nulls)?)
            }
            DataType::Binary => {
                let (offsets, bytes) = self.texts(rows, false);
                Arc::new(BinaryArray::try_new(offsets, bytes.into(), nulls)?)
            }
            DataType::Struct(fields) => {
                let parts = self.parts.iter().map(|part| part.array(rows)).collect::<Result<_, _>>()?;
                Arc::new(StructArray::try_new_with_length(fields.clone(), parts, nulls, count)?)
            }
            DataType::List(element) => {
                let Kind::List { length, .. } = self.values.kind else { return Err(self.unknown()) };
                let offsets = OffsetBuffer::from_lengths(repeat_n(length as usize, count));
                let [part] = &self.parts[..] else { return Err(self.unknown()) };
                let elements = part.array(&rows.elements(length))?;
                Arc::new(ListArray::try_new(Arc::clone(element), offsets, elements, nulls)?)
            }
            DataType::Map(entries, is_ordered) => self.maps(rows, nulls, entries, *is_ordered)?,
            _ => self.times(rows, nulls)?,
        })
    }

    fn unknown(&self) -> ArrowError {
        ArrowError::SchemaError(format!("cannot generate values of type {} for '{}'", self.data_type, self.values.path))
    }

    fn primitives<T: ArrowPrimitiveType>(
        &self,
        nulls: Option<NullBuffer>,
        values: impl Iterator<Item = T::Native>,
    ) -> ArrayRef {
        let values: ScalarBuffer<T::Native> = values.collect();
        Arc::new(PrimitiveArray::<T>::new(values, nulls).with_data_type(self.data_type.clone()))
    }

    fn integers<T: ArrowPrimitiveType>(
        &self,
        rows: &Rows,
        nulls: Option<NullBuffer>,
        of: impl Fn(i64) -> T::Native,
    ) -> ArrayRef {
        let numbers = rows.numbers.iter();
        match self.values.kind {
            Kind::Integer { min, max } => {
                self.primitives::<T>(nulls, numbers.map(|row| of(self.draws.at(*row).between(min, max))))
            }
            _ => self.primitives::<T>(nulls, numbers.map(|row| of(self.in_sequence(*row)))),
        }
    }

    fn floats<T: ArrowPrimitiveType>(
        &self,
        rows: &Rows,
        nulls: Option<NullBuffer>,
        of: impl Fn(f64) -> T::Native,
    ) -> ArrayRef {
        let numbers = rows.numbers.iter();
        match self.values.kind {
            Kind::Float { min, max } => {
                let value = |draw: Draw| (min * (1.0 - draw.unit()) + max * draw.unit()).clamp(min, max);
                self.primitives::<T>(nulls, numbers.map(|row| of(value(self.draws.at(*row)))))
            }
            _ => self.primitives::<T>(nulls, numbers.map(|row| of(self.in_sequence(*row) as f64))),
        }
    }

    fn decimals(&self, rows: &Rows, nulls: Option<NullBuffer>, scale: i8) -> ArrayRef {
        let numbers = rows.numbers.iter();
        match self.values.kind {
            Kind::Decimal { min, max } => {
                let count = (max.wrapping_sub(min) as u128).wrapping_add(1);
                let value =
                    |row: &u64| min.wrapping_add(below_wide(self.draws.at(*row), self.more.at(*row), count) as i128);
                self.primitives::<Decimal128Type>(nulls, numbers.map(value))
            }
            _ => {
                let one = 10_i128.pow(scale.unsigned_abs().into());
                self.primitives::<Decimal128Type>(
                    nulls,
                    numbers.map(|row| i128::from(self.in_sequence(*row)).wrapping_mul(one)),
                )
            }
        }
    }

    fn in_sequence(&self, row: u64) -> i64 {
        let start = if let Kind::Sequence { start } = self.values.kind { start } else { 0 };
        start.wrapping_add(row as i64)
    }

    /// Generates strings or binary values. Random strings consist of hexadecimal digits.
    fn texts(&self, rows: &Rows, is_text: bool) -> (OffsetBuffer<i32>, Vec<u8>) {
        let mut bytes = Vec::new();
        let mut ends = Vec::with_capacity(rows.numbers.len() + 1);
        ends.push(0);
        for &row in &rows.numbers {
            match self.values.kind {
                Kind::Text { length, varies } => {
                    let most = i64::from(length);
                    let length = if varies { self.more.at(row).between(most.min(1), most) } else { most };
                    self.random_text(row, most as u64, length as usize, is_text, &mut bytes);
                }
                _ if is_text => {
                    // Writing to memory does not fail.
                    let _ = write!(bytes, "{}", self.in_sequence(row));
                }
                _ => bytes.extend_from_slice(&self.in_sequence(row).to_be_bytes()),
            }
            ends.push(bytes.len() as i32);
        }
        (OffsetBuffer::new(ends.into()), bytes)
    }

    fn random_text(&self, row: u64, length_max: u64, length: usize, is_text: bool, out: &mut Vec<u8>) {
        let end = out.len() + length;
        let per_draw = if is_text { 16 } else { 8 };
        let mut number = row.wrapping_mul(length_max.div_ceil(per_draw));
        while out.len() < end {
            let Draw(bits) = self.draws.at(number);
            if is_text {
                out.extend_from_slice(&hexadecimal((bits >> 32) as u32));
                out.extend_from_slice(&hexadecimal(bits as u32));
            } else {
                out.extend_from_slice(&bits.to_be_bytes());
            }
            number = number.wrapping_add(1);
        }
        out.truncate(end);
    }

    fn times(&self, rows: &Rows, nulls: Option<NullBuffer>) -> Result<ArrayRef, ArrowError> {
        let Kind::Time { past_ms } = self.values.kind else { return Err(self.unknown()) };
        let past = i64::try_from(past_ms).unwrap_or(i64::MAX);
        let moment = |(row, due): (&u64, &i64)| due.saturating_sub(self.draws.at(*row).between(0, past));
        let ms = rows.numbers.iter().zip(&rows.due_ms).map(moment);
        Ok(match &self.data_type {
            DataType::Timestamp(TimeUnit::Millisecond, _) => self.primitives::<TimestampMillisecondType>(nulls, ms),
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                self.primitives::<TimestampMicrosecondType>(nulls, ms.map(|ms| ms.saturating_mul(1000)))
            }
            DataType::Timestamp(TimeUnit::Nanosecond, _) => {
                self.primitives::<TimestampNanosecondType>(nulls, ms.map(|ms| ms.saturating_mul(1_000_000)))
            }
            DataType::Date32 => self.primitives::<Date32Type>(nulls, ms.map(|ms| ms.div_euclid(DAY_MS) as i32)),
            DataType::Time32(TimeUnit::Millisecond) => {
                self.primitives::<Time32MillisecondType>(nulls, ms.map(|ms| ms.rem_euclid(DAY_MS) as i32))
            }
            DataType::Time64(TimeUnit::Microsecond) => {
                self.primitives::<Time64MicrosecondType>(nulls, ms.map(|ms| ms.rem_euclid(DAY_MS) * 1000))
            }
            DataType::Time64(TimeUnit::Nanosecond) => {
                self.primitives::<Time64NanosecondType>(nulls, ms.map(|ms| ms.rem_euclid(DAY_MS) * 1_000_000))
            }
            _ => return Err(self.unknown()),
        })
    }

    /// Generates maps, keeping only the first entry for each key.
    fn maps(
        &self,
        rows: &Rows,
        nulls: Option<NullBuffer>,
        entries: &FieldRef,
        is_ordered: bool,
    ) -> Result<ArrayRef, ArrowError> {
        let (Kind::Map { length, .. }, [key, value]) = (&self.values.kind, &self.parts[..]) else {
            return Err(self.unknown());
        };
        let DataType::Struct(fields) = entries.data_type() else { return Err(self.unknown()) };
        let elements = rows.elements(*length);
        let mut keys = key.array(&elements)?;
        let mut values = value.array(&elements)?;
        let converter = RowConverter::new(vec![SortField::new(keys.data_type().clone())])?;
        let comparable = converter.convert_columns(&[Arc::clone(&keys)])?;
        let mut kept = Vec::with_capacity(keys.len());
        let mut ends = Vec::with_capacity(rows.numbers.len() + 1);
        ends.push(0);
        let mut seen = HashSet::new();
        let mut entry = 0;
        for _ in &rows.numbers {
            seen.clear();
            for _ in 0..*length {
                if seen.insert(comparable.row(entry as usize)) {
                    kept.push(entry);
                }
                entry += 1_u32;
            }
            ends.push(kept.len() as i32);
        }
        if kept.len() < keys.len() {
            let kept = UInt32Array::from(kept);
            (keys, values) = (take(&keys, &kept, None)?, take(&values, &kept, None)?);
        }
        let both = StructArray::try_new(fields.clone(), vec![keys, values], None)?;
        let offsets = OffsetBuffer::new(ends.into());
        Ok(Arc::new(MapArray::try_new(Arc::clone(entries), offsets, both, nulls, is_ordered)?))
    }
}

/// Returns a uniform value in `0..bound`, using the 128 bits of two draws.
fn below_wide(high: Draw, low: Draw, bound: u128) -> u128 {
    let high = u128::from(high.0);
    let low = u128::from(low.0);
    let above = bound >> 64;
    let below = bound & u128::from(u64::MAX);
    high * above + ((high * below) >> 64) + ((low * above) >> 64)
}

/// Formats `bits` as eight hexadecimal digits, most significant first. All digits are computed at once in a `u64`.
fn hexadecimal(bits: u32) -> [u8; 8] {
    let mut digits = u64::from(bits);
    digits = (digits | digits << 16) & 0x0000_ffff_0000_ffff;
    digits = (digits | digits << 8) & 0x00ff_00ff_00ff_00ff;
    digits = (digits | digits << 4) & 0x0f0f_0f0f_0f0f_0f0f;
    let letters = ((digits + 0x0606_0606_0606_0606) >> 4) & 0x0101_0101_0101_0101;
    (digits + 0x3030_3030_3030_3030 + letters * u64::from(b'a' - b'0' - 10)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_matches_standard_formatting() {
        for bits in [0, 0x0123_4567, 0x89ab_cdef, u32::MAX] {
            assert_eq!(hexadecimal(bits).as_slice(), format!("{bits:08x}").as_bytes());
        }
    }

    #[test]
    fn wide_numbers_reach_their_bounds() {
        let bound = 2 * 10_u128.pow(38) - 1;
        assert_eq!(below_wide(Draw(0), Draw(0), bound), 0);
        let highest = below_wide(Draw(u64::MAX), Draw(u64::MAX), bound);
        assert!(highest < bound && bound - highest <= 3, "{highest}");
        assert_eq!(below_wide(Draw(u64::MAX), Draw(0), 100), 99);
    }
}
