//! Reads Arrow's columns as values of the types that [`super::type_of`] gives them.

use std::sync::Arc;

use arrow::array::{Array as ArrowArray, ArrayRef, AsArray};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type,
    Int64Type, IntervalMonthDayNanoType, IntervalUnit, IntervalYearMonthType, TimeUnit,
};

use super::types::{DECIMAL_DIGITS_MAX, arrow_type, type_of};
use super::{MICROSECONDS_PER_DAY, arrow_error, is_numeric_type, nanoseconds_per};
use crate::numbers::Numeric;
use crate::time::{Date, Interval, Time, Timestamp};
use crate::{Datum, Error, Result, SqlState};

/// Returns the values of a column.
pub fn read_column(column: &dyn ArrowArray) -> Result<Vec<Datum>> {
    let mut values = vec![Datum::Null; column.len()];
    fill(column, Slots { values: &mut values, stride: 1 })?;
    Ok(values)
}

/// Appends the rows of columns of equal length to `values`, row after row.
pub fn append_rows(columns: &[ArrayRef], values: &mut Vec<Datum>) -> Result<()> {
    let start = values.len();
    values.resize(start + columns.len() * columns.first().map_or(0, |column| column.len()), Datum::Null);
    for (position, column) in columns.iter().enumerate() {
        let values = values.get_mut(start + position..).unwrap_or_default();
        fill(column, Slots { values, stride: columns.len() })?;
    }
    Ok(())
}

/// The places for the values of one column, which are NULL at first.
struct Slots<'a> {
    values: &'a mut [Datum],
    stride: usize,
}

impl Slots<'_> {
    fn set<T>(self, items: impl IntoIterator<Item = Option<T>>, convert: impl Fn(T) -> Result<Datum>) -> Result<()> {
        for (slot, item) in self.values.iter_mut().step_by(self.stride).zip(items) {
            if let Some(item) = item {
                *slot = convert(item)?;
            }
        }
        Ok(())
    }

    fn primitives<T: ArrowPrimitiveType>(
        self,
        column: &dyn ArrowArray,
        convert: impl Fn(T::Native) -> Datum,
    ) -> Result<()> {
        self.set(column.as_primitive::<T>(), |item| Ok(convert(item)))
    }

    /// Converts a column of times, timestamps or durations, whose values `convert` receives in nanoseconds.
    fn times(self, column: &dyn ArrowArray, unit: TimeUnit, convert: impl Fn(i128) -> Option<Datum>) -> Result<()> {
        let counts = arrow::compute::cast(column, &DataType::Int64).map_err(arrow_error)?;
        let factor = i128::from(nanoseconds_per(unit));
        self.set(counts.as_primitive::<Int64Type>(), |count| {
            convert(i128::from(count) * factor).ok_or_else(|| {
                SqlState::DATETIME_FIELD_OVERFLOW.error(format!("{} out of range", type_of(column.data_type()).0))
            })
        })
    }

    fn lists(self, column: &dyn ArrowArray, offsets: &[i32], elements: &dyn ArrowArray) -> Result<()> {
        // A slice of a column shares the elements of the whole column.
        let first = offsets.first().map_or(0, |offset| *offset as usize);
        let end = offsets.last().map_or(0, |offset| *offset as usize);
        let elements = read_column(&elements.slice(first, end - first))?;
        self.set(valid_rows(column), |row| {
            let range = offsets[row] as usize - first..offsets[row + 1] as usize - first;
            Ok(Datum::array(elements[range].iter().cloned()))
        })
    }
}

fn valid_rows(column: &dyn ArrowArray) -> impl Iterator<Item = Option<usize>> {
    (0..column.len()).map(|row| column.is_valid(row).then_some(row))
}

fn fill(column: &dyn ArrowArray, slots: Slots<'_>) -> Result<()> {
    match column.data_type() {
        DataType::Null => Ok(()),
        DataType::Boolean => slots.set(column.as_boolean(), |value| Ok(value.into())),
        DataType::Int8 => slots.primitives::<Int8Type>(column, |value| Datum::Int(value.into())),
        DataType::Int16 => slots.primitives::<Int16Type>(column, Datum::from),
        DataType::Int32 => slots.primitives::<Int32Type>(column, Datum::from),
        DataType::Int64 => slots.primitives::<Int64Type>(column, Datum::from),
        DataType::Float32 => slots.primitives::<Float32Type>(column, Datum::from),
        DataType::Float64 => slots.primitives::<Float64Type>(column, Datum::from),
        DataType::Decimal128(_, scale) => {
            slots.primitives::<Decimal128Type>(column, |value| Numeric::from_scaled(value, (*scale).into()).into())
        }
        DataType::Utf8 => slots.set(column.as_string::<i32>(), |text| Ok(text.into())),
        DataType::Binary => slots.set(column.as_binary::<i32>(), |bytes| Ok(Datum::Bytes(bytes.into()))),
        DataType::Date32 => slots.primitives::<Date32Type>(column, |days| Date(days).into()),
        DataType::Time32(unit) | DataType::Time64(unit) => {
            slots.times(column, *unit, |nanoseconds| Some(Time(nanoseconds.try_into().ok()?).into()))
        }
        DataType::Timestamp(unit, _) => slots.times(column, *unit, |nanoseconds| {
            let microseconds = nanoseconds.div_euclid(1000).try_into().ok()?;
            Some(Timestamp { microseconds, nanoseconds: nanoseconds.rem_euclid(1000) as u16 }.into())
        }),
        // Whole days are split off, as in the difference of two timestamps.
        DataType::Duration(unit) => slots.times(column, *unit, |nanoseconds| {
            let total = i64::try_from(nanoseconds / 1000).ok()?;
            let days = (total / MICROSECONDS_PER_DAY).try_into().ok()?;
            Some(Interval { months: 0, days, microseconds: total % MICROSECONDS_PER_DAY }.into())
        }),
        DataType::Interval(IntervalUnit::YearMonth) => slots
            .primitives::<IntervalYearMonthType>(column, |months| Interval { months, days: 0, microseconds: 0 }.into()),
        DataType::Interval(IntervalUnit::MonthDayNano) => slots
            .primitives::<IntervalMonthDayNanoType>(column, |value| {
                Interval { months: value.months, days: value.days, microseconds: value.nanoseconds / 1000 }.into()
            }),
        DataType::List(_) => {
            let lists = column.as_list::<i32>();
            slots.lists(column, lists.value_offsets(), lists.values())
        }
        DataType::Map(..) => {
            let maps = column.as_map();
            slots.lists(column, maps.value_offsets(), maps.entries())
        }
        data_type if is_numeric_type(data_type) => {
            let texts = column.as_struct().column(0).as_string_opt::<i32>();
            let texts = texts.ok_or_else(|| Error::unsupported(format!("a column of {data_type}")))?;
            slots.set(valid_rows(column), |row| Numeric::parse(texts.value(row)).map(Datum::from))
        }
        DataType::Struct(fields) => {
            let mut values = Vec::new();
            append_rows(column.as_struct().columns(), &mut values)?;
            let width = fields.len();
            slots.set(valid_rows(column), |row| Ok(Datum::Record(Arc::from(&values[row * width..][..width]))))
        }
        other => fill(&as_column_of_weir(column, other)?, slots),
    }
}

/// Casts a column that a library has returned to the type that Weir has for the same values.
fn as_column_of_weir(column: &dyn ArrowArray, data_type: &DataType) -> Result<ArrayRef> {
    let target = match data_type {
        DataType::Decimal256(_, scale) => DataType::Decimal128(DECIMAL_DIGITS_MAX, *scale),
        DataType::Dictionary(_, values) => DataType::clone(values),
        DataType::Union(..) => return Err(Error::unsupported("a column of unions")),
        _ => {
            let (data_type, modifier) = type_of(data_type);
            arrow_type(&data_type, modifier)
        }
    };
    let options = arrow::compute::CastOptions { safe: false, ..Default::default() };
    arrow::compute::cast_with_options(column, &target, &options).map_err(arrow_error)
}
