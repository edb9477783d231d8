//! The proleptic Gregorian calendar. `chrono` is not used for it, because its years end long before PostgreSQL's.

pub(super) const SECOND: i64 = 1_000_000;
pub(super) const MINUTE: i64 = 60 * SECOND;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;
pub(super) const SECONDS_PER_DAY: i64 = DAY / SECOND;
pub(super) const NANOSECONDS_PER_MICROSECOND: i64 = 1000;

/// The length of a month wherever an interval must be given a fixed length.
pub(super) const DAYS_PER_MONTH: i64 = 30;

/// The Julian day of 1970-01-01.
pub(super) const UNIX_EPOCH_JULIAN_DAY: i64 = 2_440_588;

/// The calendar repeats after 400 years, which have this many days.
const DAYS_PER_CYCLE: i64 = 146_097;

/// The days from March 1 of the year 0 to 1970-01-01.
const DAYS_BEFORE_UNIX_EPOCH: i64 = 719_468;

pub(super) const MONTH_NAMES: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

pub(super) const WEEKDAY_NAMES: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// The fields of a date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CalendarDate {
    /// The astronomical year, in which 1 BC is 0.
    pub(super) year: i64,
    pub(super) month: i64,
    pub(super) day: i64,
}

impl CalendarDate {
    /// Returns the date that is `days` after 1970-01-01.
    pub(super) fn from_days(days: i64) -> Self {
        // Years start in March here, so that the leap day is the last one.
        let days = days + DAYS_BEFORE_UNIX_EPOCH;
        let day_of_cycle = days.rem_euclid(DAYS_PER_CYCLE);
        let year_of_cycle = (day_of_cycle - day_of_cycle / 1460 + day_of_cycle / 36_524 - day_of_cycle / 146_096) / 365;
        let day_of_year = day_of_cycle - (365 * year_of_cycle + year_of_cycle / 4 - year_of_cycle / 100);
        let months_since_march = (5 * day_of_year + 2) / 153;
        let month = (months_since_march + 2) % 12 + 1;
        Self {
            year: days.div_euclid(DAYS_PER_CYCLE) * 400 + year_of_cycle + i64::from(month <= 2),
            month,
            day: day_of_year - (153 * months_since_march + 2) / 5 + 1,
        }
    }

    /// Returns the days since 1970-01-01.
    pub(super) const fn days(self) -> i64 {
        let year = if self.month <= 2 { self.year - 1 } else { self.year };
        let year_of_cycle = year.rem_euclid(400);
        let day_of_year = (153 * ((self.month + 9) % 12) + 2) / 5 + self.day - 1;
        let day_of_cycle = year_of_cycle * 365 + year_of_cycle / 4 - year_of_cycle / 100 + day_of_year;
        year.div_euclid(400) * DAYS_PER_CYCLE + day_of_cycle - DAYS_BEFORE_UNIX_EPOCH
    }

    pub(super) const fn start_of_year(year: i64) -> Self {
        Self { year, month: 1, day: 1 }
    }

    pub(super) fn days_in_month(self) -> i64 {
        match self.month {
            2 => 28 + i64::from(is_leap_year(self.year)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        }
    }

    pub(super) fn is_valid(self) -> bool {
        (1..=12).contains(&self.month) && (1..=self.days_in_month()).contains(&self.day)
    }

    /// Adds months. A day that the resulting month lacks becomes its last day.
    pub(super) fn add_months(self, months: i64) -> Self {
        let months = self.year * 12 + self.month - 1 + months;
        let date = Self { year: months.div_euclid(12), month: months.rem_euclid(12) + 1, day: self.day };
        Self { day: date.day.min(date.days_in_month()), ..date }
    }

    pub(super) fn day_of_year(self) -> i64 {
        self.days() - Self::start_of_year(self.year).days() + 1
    }

    /// Returns the year and the week of ISO 8601. A week belongs to the year of its Thursday.
    pub(super) fn iso_week(self) -> (i64, i64) {
        let thursday = Self::from_days(start_of_week(self.days()) + 3);
        (thursday.year, (thursday.day_of_year() - 1) / 7 + 1)
    }
}

/// The fields of a time of day, or of the time of an interval. All have the sign of the whole.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clock {
    pub(super) hour: i64,
    pub(super) minute: i64,
    pub(super) second: i64,
    pub(super) microsecond: i64,
}

impl Clock {
    pub(super) fn from_microseconds(microseconds: i64) -> Self {
        Self {
            hour: microseconds / HOUR,
            minute: microseconds % HOUR / MINUTE,
            second: microseconds % MINUTE / SECOND,
            microsecond: microseconds % SECOND,
        }
    }

    /// Returns the microseconds since midnight, if the fields are valid. A leap second and 24:00:00 are valid.
    pub(super) fn time_of_day(self) -> Option<i64> {
        let limits = [(self.hour, 24), (self.minute, 59), (self.second, 60), (self.microsecond, SECOND)];
        if !limits.iter().all(|(value, limit)| (0..=*limit).contains(value)) {
            return None;
        }
        let microseconds = self.hour * HOUR + self.minute * MINUTE + self.second * SECOND + self.microsecond;
        (microseconds <= DAY).then_some(microseconds)
    }
}

pub(super) fn is_leap_year(year: i64) -> bool {
    year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
}

/// Returns the number of an astronomical year within its era, which is positive.
pub(super) fn year_of_era(year: i64) -> i64 {
    if year > 0 { year } else { 1 - year }
}

/// Returns the day of the week, where Sunday is 0.
pub(super) fn weekday(days: i64) -> i64 {
    (days + 4).rem_euclid(7)
}

/// Returns the day of the week, where Monday is 1 and Sunday is 7.
pub(super) fn iso_weekday(days: i64) -> i64 {
    (weekday(days) + 6) % 7 + 1
}

/// Returns the last Monday that is not after a day.
pub(super) fn start_of_week(days: i64) -> i64 {
    days - iso_weekday(days) + 1
}

#[cfg(test)]
mod tests {
    use chrono::{Datelike, NaiveDate, TimeDelta};

    use super::*;

    #[test]
    fn the_calendar_agrees_with_chrono() {
        for days in (-900_000..200_000).step_by(13) {
            let expected = NaiveDate::default() + TimeDelta::days(days);
            let date = CalendarDate::from_days(days);
            assert_eq!(NaiveDate::from_ymd_opt(date.year as i32, date.month as u32, date.day as u32), Some(expected));
            assert_eq!(date.days(), days);
            assert_eq!(date.iso_week(), (expected.iso_week().year().into(), expected.iso_week().week().into()));
            assert_eq!(weekday(days), i64::from(expected.weekday().num_days_from_sunday()));
        }
    }
}
