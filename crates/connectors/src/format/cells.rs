//! Reads individual values from Arrow arrays for the encoders.

use arrow::array::{Array, AsArray};
use arrow::datatypes::{
    Date32Type, Int8Type, Int16Type, Int32Type, Int64Type, Time32MillisecondType, Time32SecondType,
    Time64MicrosecondType, Time64NanosecondType, TimestampMicrosecondType, TimestampMillisecondType,
    TimestampNanosecondType, TimestampSecondType,
};
use arrow_schema::{DataType, TimeUnit};

/// Returns a value of a string column.
pub(super) fn text(array: &dyn Array, row: usize) -> &str {
    match array.as_string_opt::<i32>() {
        Some(texts) => texts.value(row),
        None => array.as_string_view().value(row),
    }
}

/// Returns an integer, or a date or time as a number in the column's unit. Returns `None` for other types.
pub(super) fn integer(array: &dyn Array, row: usize) -> Option<i64> {
    use DataType::{Date32, Int8, Int16, Int32, Int64, Time32, Time64, Timestamp};
    Some(match array.data_type() {
        Int8 => array.as_primitive::<Int8Type>().value(row).into(),
        Int16 => array.as_primitive::<Int16Type>().value(row).into(),
        Int32 => array.as_primitive::<Int32Type>().value(row).into(),
        Int64 => array.as_primitive::<Int64Type>().value(row),
        Date32 => array.as_primitive::<Date32Type>().value(row).into(),
        Time32(TimeUnit::Second) => array.as_primitive::<Time32SecondType>().value(row).into(),
        Time32(_) => array.as_primitive::<Time32MillisecondType>().value(row).into(),
        Time64(TimeUnit::Microsecond) => array.as_primitive::<Time64MicrosecondType>().value(row),
        Time64(_) => array.as_primitive::<Time64NanosecondType>().value(row),
        Timestamp(TimeUnit::Second, _) => array.as_primitive::<TimestampSecondType>().value(row),
        Timestamp(TimeUnit::Millisecond, _) => array.as_primitive::<TimestampMillisecondType>().value(row),
        Timestamp(TimeUnit::Microsecond, _) => array.as_primitive::<TimestampMicrosecondType>().value(row),
        Timestamp(TimeUnit::Nanosecond, _) => array.as_primitive::<TimestampNanosecondType>().value(row),
        _ => return None,
    })
}
