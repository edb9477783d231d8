//! Registers the text formats, and defines the binary formats and the rounding to a precision.

use super::calendar::{CalendarDate, DAY, NANOSECONDS_PER_MICROSECOND};
use super::input::{parse_date, parse_interval, parse_time, parse_timestamp, parse_timestamp_tz};
use super::interval_output::write_interval;
use super::output::{OffsetStyle, write_date, write_time, write_time_tz, write_timestamp};
use super::values::out_of_range;
use super::{Date, Interval, Time, TimeTz, Timestamp};
use crate::{Codec, Context, Datum, Modifier, Registry, Result, Scalar, SqlState};

/// The binary formats count from 2000-01-01, which is this many days after the start of 1970.
const EPOCH_DAYS: i64 = CalendarDate::start_of_year(2000).days();

pub(super) fn register(registry: &mut Registry) {
    let codec = |input, receive| Codec { input, output, receive, send, apply_modifier: Some(round) };
    let date = codec(|text, context| Ok(parse_date(text, context)?.into()), receive_date);
    let time = codec(
        |text, context| Ok(parse_time(text, "time", context)?.time.into()),
        |bytes| Ok(receive_time(bytes)?.into()),
    );
    let time_tz = codec(|text, context| Ok(parse_time(text, "time with time zone", context)?.into()), receive_time_tz);
    let timestamp = codec(|text, context| Ok(parse_timestamp(text, context)?.into()), receive_timestamp);
    let timestamp_tz = codec(|text, context| Ok(parse_timestamp_tz(text, context)?.into()), receive_timestamp);
    let interval = codec(|text, context| Ok(parse_interval(text, context.interval_style)?.into()), receive_interval);
    registry.add_codec(Scalar::Date, Codec { apply_modifier: None, ..date });
    registry.add_codec(Scalar::Time, time);
    registry.add_codec(Scalar::TimeTz, time_tz);
    registry.add_codec(Scalar::Timestamp, timestamp);
    registry.add_codec(Scalar::TimestampTz, Codec { output: output_instant, ..timestamp_tz });
    registry.add_codec(Scalar::Interval, interval);
}

fn output(value: &Datum, context: &Context, text: &mut String) {
    match *value {
        Datum::Date(date) => write_date(date, text),
        Datum::Time(time) => write_time(time, text),
        Datum::TimeTz(time) => write_time_tz(time, text),
        Datum::Timestamp(timestamp) => write_timestamp(timestamp, None, ' ', OffsetStyle::Hours, text),
        Datum::Interval(interval) => write_interval(interval, context.interval_style, text),
        _ => {}
    }
}

fn output_instant(value: &Datum, context: &Context, text: &mut String) {
    if let Datum::Timestamp(instant) = value {
        write_timestamp(*instant, Some(&context.time_zone), ' ', OffsetStyle::Hours, text);
    }
}

fn send(value: &Datum, bytes: &mut Vec<u8>) {
    match *value {
        Datum::Date(date) => {
            let epoch = if date.is_finite() { EPOCH_DAYS as i32 } else { 0 };
            bytes.extend(date.0.saturating_sub(epoch).to_be_bytes());
        }
        Datum::Time(time) => bytes.extend(time.microseconds().to_be_bytes()),
        Datum::TimeTz(TimeTz { time, offset_seconds }) => {
            bytes.extend(time.microseconds().to_be_bytes());
            bytes.extend((-offset_seconds).to_be_bytes());
        }
        Datum::Timestamp(timestamp) => {
            let epoch = if timestamp.is_finite() { EPOCH_DAYS * DAY } else { 0 };
            bytes.extend(timestamp.microseconds.saturating_sub(epoch).to_be_bytes());
        }
        Datum::Interval(interval) => {
            bytes.extend(interval.microseconds.to_be_bytes());
            bytes.extend(interval.days.to_be_bytes());
            bytes.extend(interval.months.to_be_bytes());
        }
        _ => {}
    }
}

fn exactly<const LENGTH: usize>(bytes: &[u8]) -> Result<[u8; LENGTH]> {
    bytes.try_into().map_err(|_| SqlState::INVALID_BINARY_REPRESENTATION.error("incorrect binary data format"))
}

fn receive_date(bytes: &[u8]) -> Result<Datum> {
    let date = Date(i32::from_be_bytes(exactly(bytes)?));
    Ok(if date.is_finite() { Date::from_days(i64::from(date.0) + EPOCH_DAYS)? } else { date }.into())
}

fn receive_time(bytes: &[u8]) -> Result<Time> {
    let microseconds = i64::from_be_bytes(exactly(bytes)?);
    if (0..=DAY).contains(&microseconds) {
        Ok(Time::from_microseconds(microseconds))
    } else {
        Err(out_of_range("time"))
    }
}

fn receive_time_tz(bytes: &[u8]) -> Result<Datum> {
    let bytes = exactly::<12>(bytes)?;
    let time = receive_time(&bytes[..8])?;
    let seconds_west = i32::from_be_bytes(exactly(&bytes[8..])?);
    if seconds_west.unsigned_abs() >= 16 * 3600 {
        return Err(SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE.error("time zone displacement out of range"));
    }
    Ok(TimeTz { time, offset_seconds: -seconds_west }.into())
}

fn receive_timestamp(bytes: &[u8]) -> Result<Datum> {
    let value = Timestamp::from_microseconds(i64::from_be_bytes(exactly(bytes)?));
    Ok(if value.is_finite() { Timestamp::from_parts(EPOCH_DAYS, value.microseconds)? } else { value }.into())
}

fn receive_interval(bytes: &[u8]) -> Result<Datum> {
    let bytes = exactly::<16>(bytes)?;
    Ok(Datum::Interval(Interval {
        microseconds: i64::from_be_bytes(exactly(&bytes[..8])?),
        days: i32::from_be_bytes(exactly(&bytes[8..12])?),
        months: i32::from_be_bytes(exactly(&bytes[12..])?),
    }))
}

/// Rounds the seconds to at most six digits. A half is rounded away from zero, which for timestamps is the year 2000.
pub(super) fn round(value: &Datum, modifier: Modifier) -> Result<Datum> {
    let Modifier::Precision(digits) = modifier else { return Ok(value.clone()) };
    let scale = i128::from(NANOSECONDS_PER_MICROSECOND);
    let step = 10_i128.pow(9 - u32::from(digits.min(6)));
    let to_microseconds = |nanoseconds: i128| (nanoseconds + nanoseconds.signum() * step / 2) / step * step / scale;
    let round_time = |time: Time| Time::from_microseconds(to_microseconds(time.0.into()) as i64);
    Ok(match *value {
        Datum::Time(time) => round_time(time).into(),
        Datum::TimeTz(value) => TimeTz { time: round_time(value.time), ..value }.into(),
        Datum::Timestamp(timestamp) if timestamp.is_finite() => {
            let epoch = i128::from(EPOCH_DAYS * DAY);
            let nanoseconds = (i128::from(timestamp.microseconds) - epoch) * scale + i128::from(timestamp.nanoseconds);
            Timestamp::checked(to_microseconds(nanoseconds) + epoch)?.into()
        }
        Datum::Interval(interval) if interval.is_finite() => {
            let [months, days, microseconds] = interval.fields();
            Interval::checked(months, days, to_microseconds(microseconds * scale))?.into()
        }
        _ => value.clone(),
    })
}
