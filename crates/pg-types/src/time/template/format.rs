//! Writes a timestamp or an interval by a template.

use super::invalid;
use super::patterns::{Field, Item, Items, Pattern, ROMAN_MONTHS};
use crate::time::calendar::{
    CalendarDate, Clock, DAYS_PER_MONTH, MONTH_NAMES, UNIX_EPOCH_JULIAN_DAY, WEEKDAY_NAMES, iso_weekday, weekday,
    year_of_era,
};
use crate::time::output::append;
use crate::time::{Interval, TimeZone, Timestamp};
use crate::{Call, Datum, Result, Type, check_size};

pub(super) fn to_char(call: &Call<'_>) -> Result<Datum> {
    let template = call.text(1)?;
    let subject = match *call.get(0) {
        _ if template.is_empty() => return Ok(Datum::Null),
        Datum::Interval(interval) if interval.is_finite() => Subject::of_interval(interval),
        Datum::Timestamp(timestamp) if timestamp.is_finite() => {
            Subject::of_timestamp(timestamp, (*call.type_of(0) == Type::TIMESTAMPTZ).then_some(&call.context.time_zone))
        }
        _ => return Ok(Datum::Null),
    };
    let mut text = String::new();
    for item in Items::new(template) {
        match item {
            Item::Pattern(pattern) => subject.write(&pattern, &mut text)?,
            Item::Separator(character) | Item::Literal(character) => text.push(character),
        }
        check_size(text.len())?;
    }
    Ok(text.into())
}

/// The fields of the value that is written. Those of an interval can be zero or negative.
struct Subject<'a> {
    date: CalendarDate,
    clock: Clock,
    is_interval: bool,
    /// The zone and the instant of a `timestamptz`.
    zoned: Option<(&'a TimeZone, Timestamp)>,
}

impl<'a> Subject<'a> {
    fn of_interval(interval: Interval) -> Self {
        let months = i64::from(interval.months);
        let date = CalendarDate { year: months / 12, month: months % 12, day: interval.days.into() };
        Self { date, clock: Clock::from_microseconds(interval.microseconds), is_interval: true, zoned: None }
    }

    fn of_timestamp(timestamp: Timestamp, zone: Option<&'a TimeZone>) -> Self {
        let local = zone.map_or(timestamp, |zone| zone.local_fields(timestamp));
        Self {
            date: CalendarDate::from_days(local.days()),
            clock: Clock::from_microseconds(local.time().microseconds()),
            is_interval: false,
            zoned: zone.map(|zone| (zone, timestamp)),
        }
    }

    fn write(&self, pattern: &Pattern<'_>, text: &mut String) -> Result<()> {
        use Field::*;
        let needs_calendar = matches!(
            pattern.field,
            Era | MonthName
                | ShortMonthName
                | Weekday
                | IsoWeekday
                | WeekdayName
                | ShortWeekdayName
                | ZoneAbbreviation
                | ZoneHour
                | ZoneMinute
                | ZoneOffset
        );
        if self.is_interval && needs_calendar {
            return Err(invalid("invalid format specification for an interval value")
                .with_hint("Intervals are not tied to specific calendar dates."));
        }
        let start = text.len();
        if let Some((value, digits)) = self.number(pattern.field) {
            let is_fraction = matches!(pattern.field, Millisecond | Microsecond | Fraction(_));
            let counts_sign = is_fraction || matches!(pattern.field, Day | DayOfYear | WeekOfYear);
            let width =
                if pattern.is_compact && !is_fraction { 0 } else { digits + usize::from(value < 0 && !counts_sign) };
            append(text, format_args!("{value:0width$}"));
        } else if pattern.field == YearWithComma {
            let year = self.displayed_year(self.date.year);
            append(text, format_args!("{},{:03}", year / 1000, year % 1000));
        } else {
            self.write_word(pattern, text);
            return Ok(());
        }
        if let Some(spelling) = pattern.ordinal {
            write_in_case_of(spelling, ordinal_suffix(&text[start..]), 0, text);
        }
        Ok(())
    }

    /// Returns the days since 1970. The fields of an interval count from the start of the year 0.
    fn days(&self) -> i64 {
        CalendarDate::start_of_year(self.date.year).add_months(self.date.month - 1).days() + self.date.day - 1
    }

    fn displayed_year(&self, year: i64) -> i64 {
        if self.is_interval { year } else { year_of_era(year) }
    }

    /// Returns the value of a numeric field, and the digits to which it is padded.
    fn number(&self, field: Field) -> Option<(i64, usize)> {
        let CalendarDate { year, month, day } = self.date;
        let Clock { hour, minute, second, microsecond } = self.clock;
        let last_digits = |year: i64, digits: u8| {
            let year = self.displayed_year(year);
            (if digits < 4 { year % 10_i64.pow(digits.into()) } else { year }, digits.into())
        };
        let day_of_year =
            || if self.is_interval { (year * 12 + month) * DAYS_PER_MONTH + day } else { self.date.day_of_year() };
        let iso_week = || CalendarDate::from_days(self.days()).iso_week();
        Some(match field {
            Field::Hour12 => (if hour % 12 == 0 { 12 } else { hour % 12 }, 2),
            Field::Hour24 => (hour, 2),
            Field::Minute => (minute, 2),
            Field::Second => (second, 2),
            Field::Millisecond => (microsecond / 1000, 3),
            Field::Microsecond => (microsecond, 6),
            Field::Fraction(digits) => (microsecond / 10_i64.pow(6 - u32::from(digits)), digits.into()),
            Field::SecondOfDay => (hour * 3600 + minute * 60 + second, 0),
            Field::Year(digits) => last_digits(year, digits),
            Field::IsoYear(digits) => last_digits(iso_week().0, digits),
            Field::Century if self.is_interval => (year / 100, 2),
            Field::Century => (if year > 0 { (year - 1) / 100 + 1 } else { year / 100 - 1 }, 2),
            Field::Quarter if month != 0 => ((month - 1) / 3 + 1, 0),
            Field::Month => (month, 2),
            Field::WeekOfMonth => ((day - 1) / 7 + 1, 0),
            Field::WeekOfYear => ((day_of_year() - 1) / 7 + 1, 2),
            Field::IsoWeek => (iso_week().1, 2),
            Field::Day => (day, 2),
            Field::DayOfYear => (day_of_year(), 3),
            Field::IsoDayOfYear => ((iso_week().1 - 1) * 7 + iso_weekday(self.days()), 3),
            Field::Weekday => (weekday(self.days()) + 1, 0),
            Field::IsoWeekday => (iso_weekday(self.days()), 0),
            Field::JulianDay => (self.days() + UNIX_EPOCH_JULIAN_DAY, 0),
            _ => return None,
        })
    }

    fn write_word(&self, pattern: &Pattern<'_>, text: &mut String) {
        let CalendarDate { year, month, .. } = self.date;
        let month_name = || MONTH_NAMES[(month - 1).rem_euclid(12) as usize];
        let weekday_name = || WEEKDAY_NAMES[weekday(self.days()) as usize];
        let name_width = if pattern.is_compact || pattern.is_translated { 0 } else { 9 };
        let offset = self.zoned.map_or(0, |(zone, instant)| zone.offset_at(instant));
        let sign = if offset < 0 { '-' } else { '+' };
        let [hours, minutes] = [offset.abs() / 3600, offset.abs() / 60 % 60];
        let mut write = |word: &str, width| write_in_case_of(pattern.spelling, word, width, text);
        match pattern.field {
            Field::Meridiem => write(pattern.alternatives()[usize::from(self.clock.hour % 24 >= 12)], 0),
            Field::Era => write(pattern.alternatives()[usize::from(year <= 0)], 0),
            Field::MonthName => write(month_name(), name_width),
            Field::ShortMonthName => write(&month_name()[..3], 0),
            Field::WeekdayName => write(weekday_name(), name_width),
            Field::ShortWeekdayName => write(&weekday_name()[..3], 0),
            Field::RomanMonth if month != 0 || year != 0 => {
                // The months of a negative interval count back from December.
                let index = if month > 0 || (month == 0 && year > 0) { month - 1 } else { month };
                write(ROMAN_MONTHS[index.rem_euclid(12) as usize], if pattern.is_compact { 0 } else { 4 });
            }
            Field::ZoneAbbreviation => {
                write(&self.zoned.map(|(zone, instant)| zone.abbreviation_at(instant)).unwrap_or_default(), 0);
            }
            Field::ZoneHour => append(text, format_args!("{sign}{hours:02}")),
            Field::ZoneMinute => append(text, format_args!("{minutes:02}")),
            Field::ZoneOffset => {
                let width = if pattern.is_compact { 0 } else { 2 };
                append(text, format_args!("{sign}{hours:0width$}"));
                if offset % 3600 != 0 {
                    append(text, format_args!(":{minutes:02}"));
                }
            }
            _ => {}
        }
    }
}

/// Writes a word, padded to `width`, in upper or lower case if `model` is.
fn write_in_case_of(model: &str, word: &str, width: usize, text: &mut String) {
    let start = text.len();
    append(text, format_args!("{word:width$}"));
    if !model.contains(char::is_lowercase) {
        text[start..].make_ascii_uppercase();
    } else if !model.contains(char::is_uppercase) {
        text[start..].make_ascii_lowercase();
    }
}

fn ordinal_suffix(number: &str) -> &'static str {
    match number.as_bytes() {
        [.., b'1', _] => "th",
        [.., b'1'] => "st",
        [.., b'2'] => "nd",
        [.., b'3'] => "rd",
        _ => "th",
    }
}
