//! The functions that build a value from numbers or from a date and a time, and those that read the clock.

use super::abbreviations::zone_of_argument;
use super::calendar::{CalendarDate, Clock, HOUR, MINUTE, SECOND};
use super::input::{Fault, parse_offset};
use super::operators::combine;
use super::values::out_of_range;
use super::{Date, Interval, Time, TimeZone, Timestamp};
use crate::params::{DATE, FLOAT8, INT4, INTERVAL, TEXT, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ};
use crate::{Call, Datum, Registry, Result, SqlState, Volatility};

pub(super) fn register(registry: &mut Registry) {
    const FIELD_NAMES: &[&str] = &["year", "month", "mday", "hour", "min", "sec", "timezone"];
    let fields = [INT4, INT4, INT4, INT4, INT4, FLOAT8, TEXT];
    registry
        .scalar("make_date", &fields[..3], DATE, |call| Ok(Date::from_days(days_of(call)?)?.into()))
        .with_names(&["year", "month", "day"], &[]);
    registry
        .scalar("make_time", &fields[3..6], TIME, |call| Ok(Time::from_microseconds(time_of(call, 0)?).into()))
        .with_names(&FIELD_NAMES[3..6], &[]);
    registry
        .scalar("make_timestamp", &fields[..6], TIMESTAMP, |call| Ok(timestamp_of(call)?.into()))
        .with_names(&FIELD_NAMES[..6], &[]);
    for count in [6, 7] {
        registry
            .scalar("make_timestamptz", &fields[..count], TIMESTAMPTZ, make_instant)
            .with_names(&FIELD_NAMES[..count], &[]);
    }
    registry
        .scalar("make_interval", &[INT4, INT4, INT4, INT4, INT4, INT4, FLOAT8], INTERVAL, make_interval)
        .with_names(&["years", "months", "weeks", "days", "hours", "mins", "secs"], &["0"; 7]);
    registry.scalar("to_timestamp", &[FLOAT8], TIMESTAMPTZ, |call| Ok(from_unix_time(call.float(0)?)?.into()));

    registry.scalar("timestamp", &[DATE, TIME], TIMESTAMP, |call| Ok(combine(call.date(0)?, call.time(1)?)?.into()));
    registry.scalar("timestamptz", &[DATE, TIME], TIMESTAMPTZ, |call| {
        Ok(call.context.time_zone.to_instant(combine(call.date(0)?, call.time(1)?)?)?.into())
    });
    registry.scalar("timestamptz", &[DATE, TIMETZ], TIMESTAMPTZ, |call| {
        Ok(combine(call.date(0)?, call.time_tz(1)?.utc())?.into())
    });

    for name in ["now", "transaction_timestamp"] {
        registry
            .scalar(name, &[], TIMESTAMPTZ, |call| Ok(call.context.transaction_time.into()))
            .with_volatility(Volatility::Stable);
    }
    registry
        .scalar("statement_timestamp", &[], TIMESTAMPTZ, |call| Ok(call.context.statement_time.into()))
        .with_volatility(Volatility::Stable);
    registry
        .scalar("clock_timestamp", &[], TIMESTAMPTZ, |_| Ok(Timestamp::now().into()))
        .with_volatility(Volatility::Volatile);
}

/// Reads a year, a month and a day. A negative year is before Christ.
fn days_of(call: &Call<'_>) -> Result<i64> {
    let [year, month, day] = [call.int(0)?, call.int(1)?, call.int(2)?];
    let date = CalendarDate { year: year + i64::from(year < 0), month, day };
    if year == 0 || !date.is_valid() {
        let message = format!("date field value out of range: {year}-{month:02}-{day:02}");
        return Err(SqlState::DATETIME_FIELD_OVERFLOW.error(message));
    }
    Ok(date.days())
}

/// Reads hours, minutes and seconds from the arguments at `start`, and returns the microseconds since midnight.
fn time_of(call: &Call<'_>, start: usize) -> Result<i64> {
    let [hour, minute] = [call.int(start)?, call.int(start + 1)?];
    let seconds = call.float(start + 2)?;
    let microseconds = (seconds * SECOND as f64).round_ties_even();
    let clock = Clock { hour, minute, second: microseconds as i64 / SECOND, microsecond: microseconds as i64 % SECOND };
    clock.time_of_day().filter(|_| microseconds <= MINUTE as f64).ok_or_else(|| {
        SqlState::DATETIME_FIELD_OVERFLOW
            .error(format!("time field value out of range: {hour}:{minute:02}:{seconds:02}"))
    })
}

fn timestamp_of(call: &Call<'_>) -> Result<Timestamp> {
    Timestamp::from_parts(days_of(call)?, time_of(call, 3)?)
}

fn make_instant(call: &Call<'_>) -> Result<Datum> {
    let local = timestamp_of(call)?;
    let session = &call.context.time_zone;
    let Some(name) = call.get(6).as_text() else { return Ok(session.to_instant(local)?.into()) };
    let invalid = || SqlState::INVALID_PARAMETER_VALUE.error(format!("invalid numeric time zone: \"{name}\""));
    // Unlike in other functions, a bare offset has the sign of ISO 8601.
    let zone = match name.strip_prefix(['+', '-']).map(|digits| parse_offset(name.starts_with('-'), digits)) {
        Some(Ok(offset)) => TimeZone::from_offset_seconds(offset),
        Some(Err(Fault::OffsetOverflow)) => return Err(invalid()),
        _ if name.starts_with(|first: char| first.is_ascii_digit()) => return Err(invalid()),
        _ => zone_of_argument(name, session)?,
    };
    Ok(zone.to_instant(local)?.into())
}

fn make_interval(call: &Call<'_>) -> Result<Datum> {
    let scaled = |index, factor: i64| call.int(index).map(|value| i128::from(value) * i128::from(factor));
    let seconds = call.float(6)?;
    let microseconds = (seconds * SECOND as f64).round_ties_even();
    if seconds.is_finite() && !microseconds.is_finite() {
        return Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("value out of range: overflow"));
    }
    if !(i64::MIN as f64..i64::MAX as f64).contains(&microseconds) {
        return Err(out_of_range("interval"));
    }
    let months = scaled(0, 12)? + scaled(1, 1)?;
    let days = scaled(2, 7)? + scaled(3, 1)?;
    Ok(Interval::checked(months, days, scaled(4, HOUR)? + scaled(5, MINUTE)? + microseconds as i128)?.into())
}

fn from_unix_time(seconds: f64) -> Result<Timestamp> {
    /// PostgreSQL rounds the seconds since 2000, which can give another microsecond than those since 1970.
    const EPOCH_SECONDS: i64 = 946_684_800;
    if seconds.is_nan() {
        return Err(SqlState::DATETIME_FIELD_OVERFLOW.error("timestamp cannot be NaN"));
    }
    if seconds.is_infinite() {
        return Ok(if seconds > 0.0 { Timestamp::INFINITY } else { Timestamp::NEGATIVE_INFINITY });
    }
    let microseconds = ((seconds - EPOCH_SECONDS as f64) * SECOND as f64).round_ties_even() as i64;
    Timestamp::checked(i128::from(microseconds) + i128::from(EPOCH_SECONDS * SECOND))
}
