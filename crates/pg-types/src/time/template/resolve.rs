//! Combines the fields that a template has read into a date and a time.

use super::invalid;
use crate::time::calendar::{CalendarDate, Clock, SECOND, UNIX_EPOCH_JULIAN_DAY, is_leap_year, start_of_week};
use crate::time::codecs::round;
use crate::time::input::Fault;
use crate::time::{TimeZone, Timestamp};
use crate::{Datum, Error, Modifier, Result};

/// The way in which a template identifies a day.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Convention {
    Gregorian,
    IsoWeek,
}

/// The values of the patterns. As in PostgreSQL, a zero is the same as a missing value.
#[derive(Default)]
pub(super) struct Fields {
    pub(super) convention: Option<Convention>,
    pub(super) before_christ: i64,
    pub(super) century: i64,
    pub(super) year: i64,
    pub(super) has_short_year: bool,
    pub(super) month: i64,
    pub(super) week: i64,
    pub(super) week_of_month: i64,
    pub(super) day: i64,
    pub(super) day_of_year: i64,
    /// Sunday is 1.
    pub(super) weekday: i64,
    pub(super) julian_day: i64,
    pub(super) has_twelve_hours: bool,
    pub(super) afternoon: i64,
    pub(super) hour: i64,
    pub(super) minute: i64,
    pub(super) second: i64,
    pub(super) second_of_day: i64,
    pub(super) millisecond: i64,
    pub(super) microsecond: i64,
    pub(super) precision: Option<u8>,
    pub(super) zone_sign: Option<i64>,
    pub(super) zone_hour: i64,
    pub(super) zone_minute: i64,
    pub(super) abbreviation_offset: Option<i32>,
}

/// A valid local date and time.
pub(super) struct Reading {
    pub(super) days: i64,
    microseconds: i64,
    offset_seconds: Option<i64>,
    precision: Option<u8>,
}

impl Reading {
    pub(super) fn instant(&self, session: &TimeZone) -> Result<Datum> {
        let instant = match self.offset_seconds {
            Some(offset) => Timestamp::from_parts(self.days, self.microseconds - offset * SECOND)?,
            None => session.instant_at(self.days, self.microseconds)?,
        };
        round(&instant.into(), Modifier::Precision(self.precision.unwrap_or(6)))
    }
}

fn given(value: i64) -> Option<i64> {
    (value != 0).then_some(value)
}

fn overflow(text: &str) -> Error {
    Fault::FieldOverflow.into_error("timestamp", text)
}

impl Fields {
    pub(super) fn resolve(&self, text: &str) -> Result<Reading> {
        let clock = self.clock()?;
        let days = self.days(text)?;
        let is_ordinary = clock.hour < 24 && clock.second < 60 && clock.microsecond < SECOND;
        let microseconds = clock.time_of_day().filter(|_| is_ordinary).ok_or_else(|| overflow(text))?;
        if !(0..16).contains(&self.zone_hour) || !(0..60).contains(&self.zone_minute) {
            return Err(Fault::OffsetOverflow.into_error("timestamp", text));
        }
        let offset_seconds = self.zone_sign.map(|sign| sign * (self.zone_hour * 3600 + self.zone_minute * 60));
        let offset_seconds = offset_seconds.or(self.abbreviation_offset.map(i64::from));
        Ok(Reading { days, microseconds, offset_seconds, precision: self.precision })
    }

    fn clock(&self) -> Result<Clock> {
        let of_day = Clock::from_microseconds(self.second_of_day * SECOND);
        let mut hour = given(self.hour).unwrap_or(of_day.hour);
        if self.has_twelve_hours {
            if !(1..=12).contains(&hour) {
                return Err(invalid(format!("hour \"{hour}\" is invalid for the 12-hour clock"))
                    .with_hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + self.afternoon * 12;
        }
        Ok(Clock {
            hour,
            minute: given(self.minute).unwrap_or(of_day.minute),
            second: given(self.second).unwrap_or(of_day.second),
            microsecond: self.millisecond * 1000 + self.microsecond,
        })
    }

    /// Returns the astronomical year, if one is given.
    fn astronomical_year(&self) -> Option<i64> {
        let sign = 1 - 2 * self.before_christ;
        let century = self.century * sign;
        let year = self.year * sign;
        if century == 0 || (year != 0 && !self.has_short_year) {
            return given(year).map(|year| year + i64::from(year < 0));
        }
        Some(match (self.year % 100, century > 0) {
            (_, true) if year == 0 => (century - 1) * 100 + 1,
            (0, true) => century * 100,
            (0, false) => century * 100 + 1,
            (year, true) => (century - 1) * 100 + year,
            (year, false) => (century + 1) * 100 - year + 1,
        })
    }

    fn days(&self, text: &str) -> Result<i64> {
        let given_year = self.astronomical_year();
        let mut date = CalendarDate::start_of_year(given_year.unwrap_or(0));
        if i32::try_from(date.year).is_err() {
            return Err(overflow(text));
        }
        let is_iso = self.convention == Some(Convention::IsoWeek);
        let start_of_iso_year = |year| start_of_week(CalendarDate { year, month: 1, day: 4 }.days());
        let has_whole_date = self.julian_day != 0 || (is_iso && self.week != 0);
        if self.julian_day != 0 {
            date = CalendarDate::from_days(self.julian_day - UNIX_EPOCH_JULIAN_DAY);
        }
        if is_iso && self.week != 0 {
            let days_since_monday = given(self.weekday).map_or(0, |weekday| if weekday > 1 { weekday - 2 } else { 6 });
            date = CalendarDate::from_days(start_of_iso_year(date.year) + (self.week - 1) * 7 + days_since_monday);
        }
        let first_day_of = |week: i64| given(week).map(|week| (week - 1) * 7 + 1);
        date.month = given(self.month).unwrap_or(date.month);
        date.day = first_day_of(self.week_of_month).or(given(self.day)).unwrap_or(date.day);

        let day_of_year = first_day_of(self.week).filter(|_| !is_iso).or(given(self.day_of_year));
        if let Some(day_of_year) = day_of_year.filter(|_| date.month <= 1 || date.day <= 1) {
            if date.year == 0 && self.before_christ == 0 {
                return Err(invalid("cannot calculate day of year without year information"));
            }
            if is_iso {
                return Ok(start_of_iso_year(date.year) + day_of_year - 1);
            }
            if !(1..=365 + i64::from(is_leap_year(date.year))).contains(&day_of_year) {
                return Err(overflow(text));
            }
            let implied = CalendarDate::from_days(CalendarDate::start_of_year(date.year).days() + day_of_year - 1);
            date.month = if date.month <= 1 { implied.month } else { date.month };
            date.day = if date.day <= 1 { implied.day } else { date.day };
        }
        // Without a year, a day beyond the end of its month continues into the next one.
        let longest_month = CalendarDate { month: 1, ..date };
        let is_valid = if given_year.is_some() || has_whole_date {
            date.is_valid()
        } else {
            (1..=12).contains(&date.month) && longest_month.is_valid()
        };
        if is_valid { Ok(date.days()) } else { Err(overflow(text)) }
    }
}
