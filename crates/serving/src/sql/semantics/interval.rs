//! PostgreSQL's `interval`, which stands for Arrow's intervals and for the durations between timestamps.

use arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, DurationMicrosecondType, IntervalMonthDayNano, TimeUnit};
use arrow::error::ArrowError;

const DAY_MICROSECONDS: i64 = 86_400_000_000;

fn cast(values: &ArrayRef, target: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(values, target, &CastOptions { safe: false, ..CastOptions::default() })
}

/// Converts intervals of any unit.
pub(super) fn convert(values: &ArrayRef) -> Result<IntervalMonthDayNanoArray, ArrowError> {
    Ok(cast(values, &super::INTERVAL)?.as_primitive().clone())
}

/// Converts durations to intervals, in which each 24 hours are a day.
pub(super) fn justify_hours(durations: &ArrayRef) -> Result<IntervalMonthDayNanoArray, ArrowError> {
    let durations = cast(durations, &DataType::Duration(TimeUnit::Microsecond))?;
    Ok(durations.as_primitive::<DurationMicrosecondType>().unary(|microseconds| {
        IntervalMonthDayNano::new(0, (microseconds / DAY_MICROSECONDS) as i32, microseconds % DAY_MICROSECONDS * 1000)
    }))
}

/// Returns the nanoseconds by which intervals are compared. A month counts as 30 days, and a day as 24 hours.
pub(super) fn length(interval: IntervalMonthDayNano) -> i128 {
    let days = 30 * i128::from(interval.months) + i128::from(interval.days);
    days * i128::from(DAY_MICROSECONDS) * 1000 + i128::from(interval.nanoseconds)
}
