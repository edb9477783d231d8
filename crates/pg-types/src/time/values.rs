//! The values of the types for dates, times and intervals, with their ranges and their order.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use super::calendar::{CalendarDate, DAY, DAYS_PER_MONTH, NANOSECONDS_PER_MICROSECOND, SECOND, UNIX_EPOCH_JULIAN_DAY};
use crate::{Error, Result, SqlState};

pub(super) fn out_of_range(type_name: &str) -> Error {
    SqlState::DATETIME_FIELD_OVERFLOW.error(format!("{type_name} out of range"))
}

/// The days since 1970-01-01. The extreme values are infinite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Date(pub i32);

impl Date {
    /// The date after all others.
    pub const INFINITY: Self = Self(i32::MAX);
    /// The date before all others.
    pub const NEGATIVE_INFINITY: Self = Self(i32::MIN);

    /// Returns whether the date is not one of the infinities.
    pub fn is_finite(self) -> bool {
        self != Self::INFINITY && self != Self::NEGATIVE_INFINITY
    }

    /// Checks the range of the days since 1970.
    pub fn from_days(days: i64) -> Result<Self> {
        const END: i64 = CalendarDate::start_of_year(5_874_898).days();
        if (-UNIX_EPOCH_JULIAN_DAY..END).contains(&days) { Ok(Self(days as i32)) } else { Err(out_of_range("date")) }
    }

    /// Returns the midnight that starts the day.
    pub(super) fn start(self) -> Result<Timestamp> {
        match self {
            Self::INFINITY => Ok(Timestamp::INFINITY),
            Self::NEGATIVE_INFINITY => Ok(Timestamp::NEGATIVE_INFINITY),
            Self(days) => Timestamp::from_parts(days.into(), 0),
        }
    }
}

/// The nanoseconds since midnight. Only a value from one of Weir's tables is finer than a microsecond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub i64);

impl Time {
    pub(super) fn from_microseconds(microseconds: i64) -> Self {
        Self(microseconds * NANOSECONDS_PER_MICROSECOND)
    }

    pub(super) fn microseconds(self) -> i64 {
        self.0 / NANOSECONDS_PER_MICROSECOND
    }

    /// Adds a duration, and wraps around at midnight.
    pub(super) fn wrapping_add(self, microseconds: i64) -> Self {
        Self((self.0 + Self::from_microseconds(microseconds % DAY).0).rem_euclid(Self::from_microseconds(DAY).0))
    }
}

/// A time of day with an offset from UTC. Values are equal only if both fields are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeTz {
    /// The local time.
    pub time: Time,
    /// The seconds east of Greenwich.
    pub offset_seconds: i32,
}

impl TimeTz {
    /// Returns the time in UTC, which can be before or after the day.
    pub(super) fn utc(self) -> Time {
        Time(self.time.0 - Time::from_microseconds(i64::from(self.offset_seconds) * SECOND).0)
    }
}

impl Ord for TimeTz {
    fn cmp(&self, other: &Self) -> Ordering {
        self.utc().cmp(&other.utc()).then(other.offset_seconds.cmp(&self.offset_seconds))
    }
}

impl PartialOrd for TimeTz {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A local date and time, or an instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// The microseconds since the start of 1970. The extreme values are infinite.
    pub microseconds: i64,
    /// The further nanoseconds of a value from a `TIMESTAMP(9)` column.
    pub nanoseconds: u16,
}

impl Timestamp {
    /// The timestamp after all others.
    pub const INFINITY: Self = Self::from_microseconds(i64::MAX);
    /// The timestamp before all others.
    pub const NEGATIVE_INFINITY: Self = Self::from_microseconds(i64::MIN);

    /// Returns the timestamp that is `microseconds` after the start of 1970.
    pub const fn from_microseconds(microseconds: i64) -> Self {
        Self { microseconds, nanoseconds: 0 }
    }

    /// Returns the time of the system's clock.
    pub fn now() -> Self {
        Self::from_microseconds(chrono::Utc::now().timestamp_micros())
    }

    /// Returns whether the timestamp is not one of the infinities.
    pub fn is_finite(self) -> bool {
        self != Self::INFINITY && self != Self::NEGATIVE_INFINITY
    }

    /// Checks the range of a finite timestamp. It ends 30 years before that of PostgreSQL, which counts from 2000.
    pub fn checked(microseconds: i128) -> Result<Self> {
        const START: i64 = -UNIX_EPOCH_JULIAN_DAY * DAY;
        const END: i64 = CalendarDate::start_of_year(294_247).days() * DAY;
        let microseconds = i64::try_from(microseconds).ok().filter(|value| (START..END).contains(value));
        microseconds.map(Self::from_microseconds).ok_or_else(|| out_of_range("timestamp"))
    }

    pub(super) fn from_parts(days: i64, microseconds: i64) -> Result<Self> {
        Self::checked(i128::from(days) * i128::from(DAY) + i128::from(microseconds))
    }

    /// Adds a duration. An infinite timestamp is unchanged.
    pub(super) fn shift(self, microseconds: i64) -> Result<Self> {
        if !self.is_finite() {
            return Ok(self);
        }
        let sum = Self::checked(i128::from(self.microseconds) + i128::from(microseconds))?;
        Ok(Self { nanoseconds: self.nanoseconds, ..sum })
    }

    /// Returns the local time of a finite instant, for the sake of its fields. It can be slightly out of range.
    pub(super) fn with_offset(self, offset_seconds: i32) -> Self {
        Self { microseconds: self.microseconds.saturating_add(i64::from(offset_seconds) * SECOND), ..self }
    }

    pub(super) fn days(self) -> i64 {
        self.microseconds.div_euclid(DAY)
    }

    pub(super) fn seconds(self) -> i64 {
        self.microseconds.div_euclid(SECOND)
    }

    pub(super) fn time(self) -> Time {
        Time(Time::from_microseconds(self.microseconds.rem_euclid(DAY)).0 + i64::from(self.nanoseconds))
    }

    pub(super) fn date(self) -> Result<Date> {
        match self {
            Self::INFINITY => Ok(Date::INFINITY),
            Self::NEGATIVE_INFINITY => Ok(Date::NEGATIVE_INFINITY),
            _ => Date::from_days(self.days()),
        }
    }
}

/// A duration whose months and days vary in length. In comparisons, a month has 30 days and a day has 24 hours.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interval {
    /// The months.
    pub months: i32,
    /// The days.
    pub days: i32,
    /// The microseconds.
    pub microseconds: i64,
}

impl Interval {
    /// The interval that is greater than all others.
    pub const INFINITY: Self = Self { months: i32::MAX, days: i32::MAX, microseconds: i64::MAX };
    /// The interval that is less than all others.
    pub const NEGATIVE_INFINITY: Self = Self { months: i32::MIN, days: i32::MIN, microseconds: i64::MIN };

    /// Returns whether the interval is not one of the infinities.
    pub fn is_finite(self) -> bool {
        self != Self::INFINITY && self != Self::NEGATIVE_INFINITY
    }

    /// Returns the microseconds by which intervals are compared.
    pub fn span(self) -> i128 {
        let days = i64::from(self.months) * DAYS_PER_MONTH + i64::from(self.days);
        i128::from(days) * i128::from(DAY) + i128::from(self.microseconds)
    }

    /// Checks the range of the fields of a finite interval.
    pub fn checked(months: i128, days: i128, microseconds: i128) -> Result<Self> {
        let interval = match (months.try_into(), days.try_into(), microseconds.try_into()) {
            (Ok(months), Ok(days), Ok(microseconds)) => Some(Self { months, days, microseconds }),
            _ => None,
        };
        interval.filter(|interval| interval.is_finite()).ok_or_else(|| out_of_range("interval"))
    }

    /// Returns the months, the days and the microseconds, in a type in which their sums cannot overflow.
    pub(super) fn fields(self) -> [i128; 3] {
        [self.months.into(), self.days.into(), self.microseconds.into()]
    }

    pub(super) fn infinite(is_positive: bool) -> Self {
        if is_positive { Self::INFINITY } else { Self::NEGATIVE_INFINITY }
    }
}

impl Ord for Interval {
    fn cmp(&self, other: &Self) -> Ordering {
        self.span().cmp(&other.span())
    }
}

impl PartialOrd for Interval {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Interval {
    fn eq(&self, other: &Self) -> bool {
        self.span() == other.span()
    }
}

impl Eq for Interval {}

impl Hash for Interval {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.span().hash(state);
    }
}
