//! The text format of dates and times in the style `ISO`, and their form in JSON.

use std::fmt::{Arguments, Write};

use super::calendar::{CalendarDate, Clock, SECOND, year_of_era};
use super::{Date, Time, TimeTz, TimeZone, Timestamp};
use crate::{Context, Datum, Type, io};

/// The fields that an offset from UTC has even if they are zero.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OffsetStyle {
    Hours,
    HoursAndMinutes,
}

/// Returns the string that stands for a date, a time or an interval in JSON, without quotation marks.
pub fn to_json_text(value: &Datum, data_type: &Type, context: &Context) -> String {
    let Datum::Timestamp(timestamp) = value else { return io::to_text(value, data_type, context) };
    let zone = (*data_type == Type::TIMESTAMPTZ).then_some(&context.time_zone);
    let mut text = String::new();
    write_timestamp(*timestamp, zone, 'T', OffsetStyle::HoursAndMinutes, &mut text);
    text
}

pub(super) fn append(text: &mut String, arguments: Arguments<'_>) {
    // Writing to a string cannot fail.
    let _ = text.write_fmt(arguments);
}

pub(super) fn write_infinity(is_positive: bool, text: &mut String) {
    text.push_str(if is_positive { "infinity" } else { "-infinity" });
}

pub(super) fn write_date(date: Date, text: &mut String) {
    if !date.is_finite() {
        return write_infinity(date == Date::INFINITY, text);
    }
    let date = CalendarDate::from_days(date.0.into());
    write_calendar_date(date, text);
    write_era(date, text);
}

pub(super) fn write_time(time: Time, text: &mut String) {
    let Clock { hour, minute, second, .. } = Clock::from_microseconds(time.microseconds());
    append(text, format_args!("{hour:02}:{minute:02}:{second:02}"));
    write_fraction(time.0 % Time::from_microseconds(SECOND).0, 9, text);
}

pub(super) fn write_time_tz(value: TimeTz, text: &mut String) {
    write_time(value.time, text);
    write_offset(value.offset_seconds, OffsetStyle::Hours, text);
}

/// Writes a local time, or an instant in `zone`.
pub(super) fn write_timestamp(
    timestamp: Timestamp,
    zone: Option<&TimeZone>,
    separator: char,
    style: OffsetStyle,
    text: &mut String,
) {
    if !timestamp.is_finite() {
        return write_infinity(timestamp == Timestamp::INFINITY, text);
    }
    let offset = zone.map(|zone| zone.offset_at(timestamp));
    let local = timestamp.with_offset(offset.unwrap_or(0));
    let date = CalendarDate::from_days(local.days());
    write_calendar_date(date, text);
    text.push(separator);
    write_time(local.time(), text);
    if let Some(offset) = offset {
        write_offset(offset, style, text);
    }
    write_era(date, text);
}

pub(super) fn write_offset(offset_seconds: i32, style: OffsetStyle, text: &mut String) {
    let Clock { hour, minute, second, .. } = Clock::from_microseconds(i64::from(offset_seconds).abs() * SECOND);
    append(text, format_args!("{}{hour:02}", if offset_seconds < 0 { '-' } else { '+' }));
    if minute != 0 || second != 0 || style == OffsetStyle::HoursAndMinutes {
        append(text, format_args!(":{minute:02}"));
    }
    if second != 0 {
        append(text, format_args!(":{second:02}"));
    }
}

/// Writes the magnitude of a fraction of a second that has `digits` digits, without trailing zeros.
pub(super) fn write_fraction(fraction: i64, digits: usize, text: &mut String) {
    if fraction != 0 {
        append(text, format_args!(".{:0digits$}", fraction.abs()));
        text.truncate(text.trim_end_matches('0').len());
    }
}

fn write_calendar_date(date: CalendarDate, text: &mut String) {
    append(text, format_args!("{:04}-{:02}-{:02}", year_of_era(date.year), date.month, date.day));
}

fn write_era(date: CalendarDate, text: &mut String) {
    if date.year <= 0 {
        text.push_str(" BC");
    }
}
