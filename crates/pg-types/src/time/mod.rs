//! Dates, times and intervals.

use crate::Registry;

pub(crate) fn register(_registry: &mut Registry) {}

/// The days since 1970-01-01. The extreme values are infinite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Date(pub i32);

/// The nanoseconds since midnight. Only a value from one of Weir's tables is finer than a microsecond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub i64);

/// A time of day with an offset from UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimeTz {
    /// The local time.
    pub time: Time,
    /// The seconds east of Greenwich.
    pub offset_seconds: i32,
}

/// A local date and time, or an instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// The microseconds since the start of 1970. The extreme values are infinite.
    pub microseconds: i64,
    /// The further nanoseconds of a value from a `TIMESTAMP(9)` column.
    pub nanoseconds: u16,
}

/// A duration whose months and days vary in length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Interval {
    /// The months.
    pub months: i32,
    /// The days.
    pub days: i32,
    /// The microseconds.
    pub microseconds: i64,
}

/// Placeholder.
#[derive(Clone, Debug, Default)]
pub struct TimeZone;
