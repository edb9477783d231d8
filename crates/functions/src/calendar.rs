//! Detects date and time values that are out of range.
//!
//! Formatting libraries write an error message in place of such a value, so check a column here before formatting it.

use arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use arrow::util::display::ArrayFormatter;
use chrono::NaiveDate;

use crate::time::{DAY, per_second};
use crate::types;

/// Rejects a column that has an out-of-range date or time, including within ROW, ARRAY and MAP values. For example,
/// nanoseconds that are misread as milliseconds give an eight-digit year.
///
/// # Errors
/// An error that names the value and its type.
pub fn check(column: &dyn Array) -> Result<(), ArrowError> {
    match column.data_type() {
        DataType::Date32 | DataType::Time32(_) | DataType::Time64(_) | DataType::Timestamp(..) => check_times(column),
        DataType::Struct(_) => column.as_struct().columns().iter().try_for_each(|field| check(field.as_ref())),
        DataType::List(_) => {
            let list = column.as_list::<i32>();
            check(covered(list.offsets(), list.values()).as_ref())
        }
        DataType::Map(..) => {
            let map = column.as_map();
            [map.keys(), map.values()].into_iter().try_for_each(|part| check(covered(map.offsets(), part).as_ref()))
        }
        _ => Ok(()),
    }
}

/// Returns the slice of the child array `values` that `offsets` refer to.
fn covered(offsets: &[i32], values: &ArrayRef) -> ArrayRef {
    let first = offsets.first().copied().unwrap_or(0);
    let last = offsets.last().copied().unwrap_or(0);
    values.slice(first as usize, (last - first) as usize)
}

/// Formats a value for display. An out-of-range date or time is shown as its raw number.
pub fn shown(formatter: &ArrayFormatter<'_>, column: &dyn Array, row: usize) -> String {
    let number = || counts(column.slice(row, 1).as_ref()).map_or("?".to_owned(), |counts| counts.value(0).to_string());
    formatter.value(row).try_to_string().unwrap_or_else(|_| number())
}

/// Returns the raw integer values of a date or time column.
fn counts(column: &dyn Array) -> Result<Int64Array, ArrowError> {
    let narrow = matches!(column.data_type(), DataType::Date32 | DataType::Time32(_));
    let counts = if narrow { cast(column, &DataType::Int32)? } else { cast(column, &DataType::Int64)? };
    Ok(cast(&counts, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
}

fn check_times(column: &dyn Array) -> Result<(), ArrowError> {
    let data_type = column.data_type();
    let counts = counts(column)?;
    let (Some(least), Some(most)) = (min(&counts), max(&counts)) else { return Ok(()) };
    let (first, last) = bounds(data_type);
    match [least, most].into_iter().find(|count| !(first..=last).contains(count)) {
        Some(count) => {
            Err(ArrowError::InvalidArgumentError(format!("{count} is out of range for {}", types::name(data_type))))
        }
        None => Ok(()),
    }
}

/// Returns the smallest and the largest valid raw value of a type.
fn bounds(data_type: &DataType) -> (i64, i64) {
    // Leave one day on either side for time zone offsets.
    let days = |date: NaiveDate| date.signed_duration_since(NaiveDate::default()).num_days();
    let first = days(NaiveDate::MIN) + 1;
    let last = days(NaiveDate::MAX) - 1;
    let per_day = |unit: TimeUnit| per_second(unit) * DAY;
    match data_type {
        DataType::Time32(unit) | DataType::Time64(unit) => (0, per_day(*unit) - 1),
        // If a bound exceeds 64 bits, all values on that side are valid.
        DataType::Timestamp(unit, _) => (first.saturating_mul(per_day(*unit)), last.saturating_mul(per_day(*unit))),
        _ => (first, last),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{
        Date32Array, StructArray, Time32MillisecondArray, TimestampMillisecondArray, TimestampNanosecondArray,
    };
    use arrow::datatypes::Field;
    use arrow::util::display::FormatOptions;

    use super::*;

    #[test]
    fn a_number_that_is_no_time_of_its_type_is_named() {
        let said = |column: &dyn Array| check(column).err().map(|error| error.to_string());
        let no = |count: &str| Some(format!("Invalid argument error: {count}"));
        let nanoseconds = TimestampMillisecondArray::from(vec![Some(0), None, Some(1_767_225_600_000_000_000)]);
        assert_eq!(said(&nanoseconds), no("1767225600000000000 is out of range for TIMESTAMP(3)"));
        assert_eq!(said(&nanoseconds.slice(0, 2)), None);
        assert_eq!(said(&TimestampNanosecondArray::from(vec![i64::MIN, i64::MAX])), None);
        assert_eq!(said(&Date32Array::from(vec![1_767_225_600])), no("1767225600 is out of range for DATE"));
        assert_eq!(said(&Time32MillisecondArray::from(vec![86_399_999])), None);
        assert_eq!(said(&Time32MillisecondArray::from(vec![-1])), no("-1 is out of range for TIME(3)"));
        let field = Field::new("at", nanoseconds.data_type().clone(), true);
        let row = StructArray::new(vec![field].into(), vec![Arc::new(nanoseconds)], None);
        assert_eq!(said(&row), no("1767225600000000000 is out of range for TIMESTAMP(3)"));
    }

    #[test]
    fn people_see_the_number_that_is_no_time() {
        let times = TimestampMillisecondArray::from(vec![0, 1_767_225_600_000_000_000]);
        let formatter = ArrayFormatter::try_new(&times, &FormatOptions::default()).unwrap();
        assert_eq!([0, 1].map(|row| shown(&formatter, &times, row)), ["1970-01-01T00:00:00", "1767225600000000000"]);
    }
}
