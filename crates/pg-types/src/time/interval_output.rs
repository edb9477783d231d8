//! The text format of intervals in each `IntervalStyle`.

use super::Interval;
use super::calendar::{Clock, MINUTE, SECOND};
use super::output::{append, write_fraction, write_infinity};
use crate::IntervalStyle;

pub(super) fn write_interval(interval: Interval, style: IntervalStyle, text: &mut String) {
    match style {
        _ if !interval.is_finite() => write_infinity(interval == Interval::INFINITY, text),
        IntervalStyle::Postgres => write_postgres(interval, text),
        IntervalStyle::PostgresVerbose => write_verbose(interval, text),
        IntervalStyle::SqlStandard => write_standard(interval, text),
        IntervalStyle::Iso8601 => write_iso(interval, text),
    }
}

/// Returns the years, months, days, hours and minutes, and the remaining microseconds.
fn split(interval: Interval) -> ([i64; 5], i64) {
    let months = i64::from(interval.months);
    let clock = Clock::from_microseconds(interval.microseconds);
    ([months / 12, months % 12, interval.days.into(), clock.hour, clock.minute], interval.microseconds % MINUTE)
}

const UNIT_NAMES: [&str; 5] = ["year", "mon", "day", "hour", "min"];

fn plural(is_one: bool) -> &'static str {
    if is_one { "" } else { "s" }
}

/// Writes the magnitude of a time, with at least `hour_digits` digits for the hours.
fn write_clock(microseconds: i64, hour_digits: usize, text: &mut String) {
    let Clock { hour, minute, second, microsecond } = Clock::from_microseconds(microseconds);
    append(text, format_args!("{:0hour_digits$}:{:02}:{:02}", hour.abs(), minute.abs(), second.abs()));
    write_fraction(microsecond, 6, text);
}

fn write_seconds(microseconds: i64, text: &mut String) {
    append(text, format_args!("{}{}", if microseconds < 0 { "-" } else { "" }, microseconds.abs() / SECOND));
    write_fraction(microseconds % SECOND, 6, text);
}

fn write_postgres(interval: Interval, text: &mut String) {
    let mut previous = 0;
    let mut start_field = |value: i64, text: &mut String| {
        text.push_str(if previous == 0 { "" } else { " " });
        // A positive field has a sign after a negative one, so that the text means the same in the style
        // `sql_standard`.
        text.push_str(if value < 0 {
            "-"
        } else if previous < 0 {
            "+"
        } else {
            ""
        });
        previous = value;
    };
    for (value, name) in split(interval).0.into_iter().zip(UNIT_NAMES).take(3).filter(|(value, _)| *value != 0) {
        start_field(value, text);
        append(text, format_args!("{} {name}{}", value.abs(), plural(value == 1)));
    }
    if interval.microseconds != 0 || (interval.months == 0 && interval.days == 0) {
        start_field(interval.microseconds, text);
        write_clock(interval.microseconds, 2, text);
    }
}

fn write_verbose(interval: Interval, text: &mut String) {
    let (fields, microseconds) = split(interval);
    let sign = fields.into_iter().chain([microseconds]).find(|value| *value != 0).unwrap_or(0).signum();
    text.push('@');
    for (value, name) in fields.into_iter().zip(UNIT_NAMES).filter(|(value, _)| *value != 0) {
        append(text, format_args!(" {} {name}{}", value * sign, plural(value * sign == 1)));
    }
    if microseconds != 0 {
        text.push(' ');
        write_seconds(microseconds * sign, text);
        append(text, format_args!(" sec{}", plural(microseconds.abs() == SECOND)));
    }
    text.push_str(match sign {
        0 => " 0",
        1 => "",
        _ => " ago",
    });
}

fn write_standard(interval: Interval, text: &mut String) {
    let Interval { months, days, microseconds } = interval;
    let is_negative = months < 0 || days < 0 || microseconds < 0;
    let is_positive = months > 0 || days > 0 || microseconds > 0;
    let years_and_months = format_args!("{}-{}", months.unsigned_abs() / 12, months.unsigned_abs() % 12);
    if (is_negative && is_positive) || (months != 0 && (days != 0 || microseconds != 0)) {
        // The standard has no such intervals, so each part gets its own sign.
        let sign = |is_negative| if is_negative { '-' } else { '+' };
        append(text, format_args!("{}{years_and_months} {days:+} {}", sign(months < 0), sign(microseconds < 0)));
        return write_clock(microseconds, 1, text);
    }
    text.push_str(if is_negative { "-" } else { "" });
    if months != 0 {
        append(text, years_and_months);
    } else if days != 0 {
        append(text, format_args!("{} ", days.unsigned_abs()));
        write_clock(microseconds, 1, text);
    } else if microseconds != 0 {
        write_clock(microseconds, 1, text);
    } else {
        text.push('0');
    }
}

fn write_iso(interval: Interval, text: &mut String) {
    if interval.fields() == [0; 3] {
        return text.push_str("PT0S");
    }
    let (fields, microseconds) = split(interval);
    text.push('P');
    for (value, designator) in fields.into_iter().zip("YMDHM".chars()) {
        if designator == 'H' && interval.microseconds != 0 {
            text.push('T');
        }
        if value != 0 {
            append(text, format_args!("{value}{designator}"));
        }
    }
    if microseconds != 0 {
        write_seconds(microseconds, text);
        text.push('S');
    }
}
