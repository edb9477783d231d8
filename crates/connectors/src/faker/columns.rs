//! Generates the columns of a batch.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, BooleanArray, Date32Array, Int32Array, ListArray, MapArray, PrimitiveArray,
    StringBuilder, StructArray, Time32MillisecondArray, TimestampMillisecondArray, UInt32Array,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{CastOptions, cast, cast_with_options, nullif, take};
use arrow::datatypes::{TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType};
use arrow::row::{RowConverter, SortField};
use arrow::util::display::FormatOptions;
use arrow_schema::{ArrowError, DataType, FieldRef, TimeUnit};
use weir_connector_kinds::faker::{Made, Values};

use crate::random::Draws;

const DAY_MS: i64 = 86_400_000;

/// The per-row inputs from which a column's value is derived.
#[derive(Clone, Copy)]
pub(super) struct Seed {
    /// The table-wide number of the row or collection element.
    pub(super) number: u64,
    pub(super) due_ms: i64,
}

/// The generator of one column.
pub(super) struct Column {
    pub(super) values: Values,
    pub(super) draws: Draws,
}

impl Column {
    pub(super) fn array(&self, data_type: &DataType, seeds: &[Seed]) -> Result<ArrayRef, ArrowError> {
        let values = generate(&self.values.made, data_type, self.draws, seeds)?;
        if self.values.null_rate == 0.0 {
            return Ok(values);
        }
        let nulls = self.draws.part(1);
        let is_null = seeds.iter().map(|seed| Some(nulls.at(seed.number).unit() < self.values.null_rate));
        nullif(&values, &is_null.collect::<BooleanArray>())
    }
}

/// Generates one non-NULL value per seed.
fn generate(made: &Made, data_type: &DataType, draws: Draws, seeds: &[Seed]) -> Result<ArrayRef, ArrowError> {
    match (made, data_type) {
        (Made::Text(expression), _) => {
            let mut texts = StringBuilder::new();
            let mut text = String::new();
            for seed in seeds {
                text.clear();
                expression.write(draws.at(seed.number).0, &mut text);
                texts.append_value(&text);
            }
            // A string that cannot be cast to the column's type is an error, not NULL.
            cast_with_options(&texts.finish(), data_type, &CastOptions { safe: false, ..CastOptions::default() })
        }
        (Made::Time(range), _) => {
            let time =
                |seed: &Seed| seed.due_ms.saturating_add(draws.at(seed.number).between(*range.start(), *range.end()));
            times(seeds.iter().map(|seed| Some(time(seed))), data_type)
        }
        (Made::Row(parts), DataType::Struct(fields)) => {
            let part =
                |(made, field): (&Made, &FieldRef)| generate(made, field.data_type(), draws.named(field.name()), seeds);
            let columns = parts.iter().zip(fields).map(part).collect::<Result<_, _>>()?;
            Ok(Arc::new(StructArray::try_new_with_length(fields.clone(), columns, None, seeds.len())?))
        }
        (Made::Array(element, length), DataType::List(field)) => {
            let elements = generate(element, field.data_type(), draws, &of_elements(seeds, *length))?;
            let offsets = OffsetBuffer::from_lengths(seeds.iter().map(|_| *length));
            Ok(Arc::new(ListArray::try_new(Arc::clone(field), offsets, elements, None)?))
        }
        (Made::Map(parts, length), DataType::Map(entries, _)) => {
            map((&parts[0], Some(&parts[1])), entries, draws, &of_elements(seeds, *length), *length)
        }
        (Made::Multiset(element, length), DataType::Map(entries, _)) => {
            map((element, None), entries, draws, &of_elements(seeds, *length), *length)
        }
        (_, other) => Err(ArrowError::SchemaError(format!("cannot generate collections of type {other}"))),
    }
}

/// Returns the seeds of `length` elements for each row.
fn of_elements(rows: &[Seed], length: usize) -> Vec<Seed> {
    let length = length as u64;
    let elements =
        |row: Seed| (0..length).map(move |at| Seed { number: row.number.wrapping_mul(length).wrapping_add(at), ..row });
    rows.iter().copied().flat_map(elements).collect()
}

/// Generates one map per `length` seeds, with duplicate keys merged. Without a value generator, each value is the count
/// of its key, as in a MULTISET.
fn map(
    (key, value): (&Made, Option<&Made>),
    entries: &FieldRef,
    draws: Draws,
    seeds: &[Seed],
    length: usize,
) -> Result<ArrayRef, ArrowError> {
    let DataType::Struct(fields) = entries.data_type() else {
        return Err(ArrowError::SchemaError("map entries are not a struct".to_owned()));
    };
    let keys = generate(key, fields[0].data_type(), draws, seeds)?;
    let converter = RowConverter::new(vec![SortField::new(keys.data_type().clone())])?;
    let comparable = converter.convert_columns(std::slice::from_ref(&keys))?;
    let mut kept: Vec<u32> = Vec::new();
    let mut counts: Vec<i32> = Vec::new();
    let mut lengths = Vec::new();
    for first in (0..seeds.len()).step_by(length) {
        let start = kept.len();
        for index in first..first + length {
            match kept[start..].iter().position(|known| comparable.row(*known as usize) == comparable.row(index)) {
                Some(known) => counts[start + known] += 1,
                None => {
                    kept.push(index as u32);
                    counts.push(1);
                }
            }
        }
        lengths.push(kept.len() - start);
    }
    let kept = UInt32Array::from(kept);
    let values = match value {
        Some(value) => take(&generate(value, fields[1].data_type(), draws.named("value"), seeds)?, &kept, None)?,
        None => Arc::new(Int32Array::from(counts)),
    };
    let pairs = StructArray::try_new(fields.clone(), vec![take(&keys, &kept, None)?, values], None)?;
    Ok(Arc::new(MapArray::try_new(Arc::clone(entries), OffsetBuffer::from_lengths(lengths), pairs, None, false)?))
}

/// Converts milliseconds since the epoch to a column of `data_type`.
fn times(ms: impl Iterator<Item = Option<i64>>, data_type: &DataType) -> Result<ArrayRef, ArrowError> {
    fn scaled<T: ArrowPrimitiveType<Native = i64>>(
        ms: impl Iterator<Item = Option<i64>>,
        scale: i64,
        data_type: &DataType,
    ) -> ArrayRef {
        let times = ms.map(|ms| ms.map(|ms| ms.saturating_mul(scale)));
        Arc::new(PrimitiveArray::<T>::from_iter(times).with_data_type(data_type.clone()))
    }
    Ok(match data_type {
        DataType::Timestamp(TimeUnit::Millisecond, _) => scaled::<TimestampMillisecondType>(ms, 1, data_type),
        DataType::Timestamp(TimeUnit::Microsecond, _) => scaled::<TimestampMicrosecondType>(ms, 1_000, data_type),
        DataType::Timestamp(TimeUnit::Nanosecond, _) => scaled::<TimestampNanosecondType>(ms, 1_000_000, data_type),
        DataType::Date32 => Arc::new(Date32Array::from_iter(ms.map(|ms| ms.map(|ms| ms.div_euclid(DAY_MS) as i32)))),
        DataType::Time32(_) | DataType::Time64(_) => {
            let of_day = Time32MillisecondArray::from_iter(ms.map(|ms| ms.map(|ms| ms.rem_euclid(DAY_MS) as i32)));
            cast(&of_day, data_type)?
        }
        DataType::Utf8 => {
            let times = TimestampMillisecondArray::from_iter(ms);
            let format_options = FormatOptions::new().with_timestamp_format(Some("%Y-%m-%d %H:%M:%S%.3f"));
            cast_with_options(&times, data_type, &CastOptions { safe: false, format_options })?
        }
        other => return Err(ArrowError::SchemaError(format!("cannot generate date/time values of type {other}"))),
    })
}
