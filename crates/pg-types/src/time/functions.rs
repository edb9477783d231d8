//! The functions on time zones, periods and series.

use std::cmp::Ordering;

use super::abbreviations::zone_of_argument;
use super::calendar::SECOND;
use super::operators::{add_interval, zone_of};
use super::{Interval, TimeTz, TimeZone, Timestamp};
use crate::params::{BOOL, DATE, INT4, INTERVAL, TEXT, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ};
use crate::{Call, Datum, Error, Param, Registry, Result, Scalar, SqlState, Type, Values, Volatility};

pub(super) fn register(registry: &mut Registry) {
    registry.scalar("isfinite", &[DATE], BOOL, |call| Ok(call.date(0)?.is_finite().into()));
    registry.scalar("isfinite", &[INTERVAL], BOOL, |call| Ok(call.interval(0)?.is_finite().into()));
    registry.scalar("justify_hours", &[INTERVAL], INTERVAL, |call| Ok(call.interval(0)?.justify_hours()?.into()));
    registry.scalar("justify_days", &[INTERVAL], INTERVAL, |call| Ok(call.interval(0)?.justify_days()?.into()));
    registry.scalar("justify_interval", &[INTERVAL], INTERVAL, |call| Ok(call.interval(0)?.justify()?.into()));
    for timestamp in [TIMESTAMP, TIMESTAMPTZ] {
        registry.scalar("isfinite", &[timestamp], BOOL, |call| Ok(call.timestamp(0)?.is_finite().into()));
        registry.scalar("age", &[timestamp, timestamp], INTERVAL, |call| {
            Ok(call.timestamp(0)?.age(call.timestamp(1)?, zone_of(call, 0))?.into())
        });
        registry.scalar("age", &[timestamp], INTERVAL, age_today).with_volatility(Volatility::Stable);
        registry.set("generate_series", &[timestamp, timestamp, INTERVAL], timestamp, series);
    }
    registry.scalar("age", &[Param::Scalar(Scalar::Xid)], INT4, age_of_transaction).with_volatility(Volatility::Stable);
    registry.set("generate_series", &[TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL, TEXT], TIMESTAMPTZ, series);
    for parameters in [&[TIMESTAMPTZ, INTERVAL][..], &[TIMESTAMPTZ, INTERVAL, TEXT]] {
        registry.scalar("date_add", parameters, TIMESTAMPTZ, |call| add_in_zone(call, call.interval(1)?));
        registry.scalar("date_subtract", parameters, TIMESTAMPTZ, |call| {
            add_in_zone(call, call.interval(1)?.checked_neg()?)
        });
    }
    for (source, result) in [(TIMESTAMP, TIMESTAMPTZ), (TIMESTAMPTZ, TIMESTAMP), (TIMETZ, TIMETZ)] {
        // A time has no date, so it takes the offset that the zone has now.
        let volatility = if source == TIMETZ { Volatility::Stable } else { Volatility::Immutable };
        for parameters in [&[source][..], &[TEXT, source], &[INTERVAL, source]] {
            registry.scalar("timezone", parameters, result, at_time_zone).with_volatility(volatility);
        }
    }
    registry.scalar("overlaps", &[TIMETZ; 4], BOOL, overlaps).accepts_nulls();
    for point in [TIME, TIMESTAMP, TIMESTAMPTZ] {
        for (first, second) in [(point, point), (point, INTERVAL), (INTERVAL, point), (INTERVAL, INTERVAL)] {
            registry.scalar("overlaps", &[point, first, point, second], BOOL, overlaps).accepts_nulls();
        }
    }
}

/// Returns the zone that the optional argument at `index` names, or else that of the first argument.
fn optional_zone(call: &Call<'_>, index: usize) -> Result<TimeZone> {
    match call.get(index).as_text() {
        Some(name) => zone_of_argument(name, &call.context.time_zone),
        None => Ok(zone_of(call, 0).clone()),
    }
}

fn add_in_zone(call: &Call<'_>, interval: Interval) -> Result<Datum> {
    Ok(call.timestamp(0)?.checked_add(interval, &optional_zone(call, 2)?)?.into())
}

fn age_today(call: &Call<'_>) -> Result<Datum> {
    let today = call.context.time_zone.local_fields(call.context.transaction_time).days();
    let zone = zone_of(call, 0);
    Ok(zone.instant_at(today, 0)?.age(call.timestamp(0)?, zone)?.into())
}

/// Weir's catalogs have only the permanent transaction ids, which are older than all others.
fn age_of_transaction(call: &Call<'_>) -> Result<Datum> {
    const FIRST_NORMAL_ID: i64 = 3;
    if call.int(0)? < FIRST_NORMAL_ID {
        Ok(i32::MAX.into())
    } else {
        Err(Error::unsupported("the age of a transaction"))
    }
}

fn series(call: &Call<'_>) -> Result<Values> {
    let [start, end] = [call.timestamp(0)?, call.timestamp(1)?];
    let step = call.interval(2)?;
    let zone = optional_zone(call, 3)?;
    let direction = step.cmp(&Interval::default());
    if direction.is_eq() {
        return Err(SqlState::INVALID_PARAMETER_VALUE.error("step size cannot equal zero"));
    }
    if !step.is_finite() {
        return Err(SqlState::INVALID_PARAMETER_VALUE.error("step size cannot be infinite"));
    }
    let next = move |previous: &Result<Timestamp>| Some(previous.as_ref().ok()?.checked_add(step, &zone));
    let values = std::iter::successors(Some(Ok(start)), next)
        .take_while(move |value| !value.as_ref().is_ok_and(|value| value.cmp(&end) == direction));
    Ok(Box::new(values.map(|value| value.map(Datum::from))))
}

/// Implements `AT TIME ZONE`, and `AT LOCAL` if the value is the only argument.
fn at_time_zone(call: &Call<'_>) -> Result<Datum> {
    let last = usize::from(call.arguments.len() > 1);
    let value = call.get(last);
    if matches!(value, Datum::Timestamp(timestamp) if !timestamp.is_finite()) {
        return Ok(value.clone());
    }
    let zone = match call.get(0) {
        Datum::Text(name) => zone_of_argument(name, &call.context.time_zone)?,
        Datum::Interval(offset) => zone_of_interval(*offset)?,
        _ => call.context.time_zone.clone(),
    };
    Ok(match value {
        Datum::TimeTz(time) => {
            let offset_seconds = zone.offset_at(call.context.transaction_time);
            TimeTz { time: time.utc().wrapping_add(i64::from(offset_seconds) * SECOND), offset_seconds }.into()
        }
        _ if *call.type_of(last) == Type::TIMESTAMPTZ => zone.to_local(call.timestamp(last)?)?.into(),
        _ => zone.to_instant(call.timestamp(last)?)?.into(),
    })
}

fn zone_of_interval(offset: Interval) -> Result<TimeZone> {
    let seconds = i32::try_from(offset.microseconds / SECOND).ok();
    match seconds.filter(|seconds| *seconds != i32::MIN && offset.months == 0 && offset.days == 0) {
        Some(seconds) => Ok(TimeZone::from_offset_seconds(seconds)),
        None => Err(SqlState::INVALID_PARAMETER_VALUE
            .error("an interval time zone must be finite, and must not include months or days")),
    }
}

/// Returns the ends of the period whose arguments are at `index`, in ascending order, where NULL is last.
fn period(call: &Call<'_>, index: usize) -> Result<[Datum; 2]> {
    let start = call.get(index).clone();
    let end = match call.get(index + 1) {
        Datum::Interval(_) if start.is_null() => Datum::Null,
        Datum::Interval(length) => add_interval(call, index, *length)?,
        end => end.clone(),
    };
    Ok(if start <= end { [start, end] } else { [end, start] })
}

fn overlaps(call: &Call<'_>) -> Result<Datum> {
    let mut periods = [period(call, 0)?, period(call, 2)?];
    periods.sort();
    let [[first_start, first_end], [second_start, second_end]] = &periods;
    Ok(match first_start.cmp(second_start) {
        _ if second_start.is_null() || first_end.is_null() => Datum::Null,
        Ordering::Less if second_start < first_end => true.into(),
        _ if second_end.is_null() => Datum::Null,
        order => order.is_eq().into(),
    })
}
