//! The names of the units of intervals, and of the fields of dates and times.

use crate::{Error, Result, SqlState, Type};

/// A unit or a field. Those up to [`Unit::Millennium`] are durations, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    TimeZone,
    TimeZoneHour,
    TimeZoneMinute,
    DayOfWeek,
    IsoDayOfWeek,
    DayOfYear,
    IsoYear,
    Julian,
    Epoch,
}

impl Unit {
    /// Returns the unit with a name in lower case, of which only ten characters are significant.
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name.get(..10).unwrap_or(name) {
            "microsecon" | "us" | "usec" | "usecs" | "usecond" | "useconds" => Self::Microsecond,
            "millisecon" | "ms" | "msec" | "msecs" | "msecond" | "mseconds" => Self::Millisecond,
            "second" | "seconds" | "s" | "sec" | "secs" => Self::Second,
            "minute" | "minutes" | "m" | "min" | "mins" => Self::Minute,
            "hour" | "hours" | "h" | "hr" | "hrs" => Self::Hour,
            "day" | "days" | "d" => Self::Day,
            "week" | "weeks" | "w" => Self::Week,
            "month" | "months" | "mon" | "mons" => Self::Month,
            "quarter" | "qtr" => Self::Quarter,
            "year" | "years" | "y" | "yr" | "yrs" => Self::Year,
            "decade" | "decades" | "dec" | "decs" => Self::Decade,
            "century" | "centuries" | "c" | "cent" => Self::Century,
            "millennium" | "millennia" | "mil" | "mils" => Self::Millennium,
            "timezone" => Self::TimeZone,
            "timezone_h" => Self::TimeZoneHour,
            "timezone_m" => Self::TimeZoneMinute,
            // The longer name is an extension.
            "dow" | "dayofweek" => Self::DayOfWeek,
            "isodow" => Self::IsoDayOfWeek,
            "doy" => Self::DayOfYear,
            "isoyear" => Self::IsoYear,
            "julian" | "j" | "jd" => Self::Julian,
            "epoch" => Self::Epoch,
            _ => return None,
        })
    }

    /// Parses the argument of a function on `data_type` that knows the units up to `last`.
    pub(super) fn parse(name: &str, last: Self, data_type: &Type) -> Result<Self> {
        let unit = Self::named(name).or_else(|| Self::named(&name.to_ascii_lowercase()));
        unit.filter(|unit| *unit <= last).ok_or_else(|| {
            let message = format!("unit \"{}\" not recognized for type {data_type}", name.to_ascii_lowercase());
            SqlState::INVALID_PARAMETER_VALUE.error(message)
        })
    }
}

pub(super) fn unsupported_unit(name: &str, data_type: &Type) -> Error {
    let message = format!("unit \"{}\" not supported for type {data_type}", name.to_ascii_lowercase());
    SqlState::FEATURE_NOT_SUPPORTED.error(message)
}
