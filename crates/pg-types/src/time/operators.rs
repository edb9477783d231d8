//! The arithmetic operators and the casts.

use super::{Date, Interval, Time, TimeTz, TimeZone, Timestamp};
use crate::CastContext::{Assignment, Implicit};
use crate::params::{DATE, FLOAT8, INT4, INTERVAL, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ};
use crate::{Call, CastContext, Context, Datum, Error, Param, Registry, Result, Scalar, SqlState, Type};

type Body = fn(&Call<'_>) -> Result<Datum>;

pub(super) fn register(registry: &mut Registry) {
    register_operators(registry);
    register_casts(registry);
}

fn register_operators(registry: &mut Registry) {
    let with_intervals =
        [(DATE, TIMESTAMP), (TIME, TIME), (TIMETZ, TIMETZ), (TIMESTAMP, TIMESTAMP), (TIMESTAMPTZ, TIMESTAMPTZ)];
    for (operand, result) in with_intervals {
        add_commutative(registry, "+", [operand, INTERVAL], result, |call| add_interval(call, 0, call.interval(1)?));
        registry
            .scalar("-", &[operand, INTERVAL], result, |call| add_interval(call, 0, call.interval(1)?.checked_neg()?));
    }
    add_commutative(registry, "+", [DATE, INT4], DATE, |call| add_days(call.date(0)?, call.int(1)?));
    add_commutative(registry, "+", [DATE, TIME], TIMESTAMP, |call| Ok(combine(call.date(0)?, call.time(1)?)?.into()));
    add_commutative(registry, "+", [DATE, TIMETZ], TIMESTAMPTZ, |call| {
        Ok(combine(call.date(0)?, call.time_tz(1)?.utc())?.into())
    });
    add_commutative(registry, "*", [INTERVAL, FLOAT8], INTERVAL, |call| {
        Ok(call.interval(0)?.multiply(call.float(1)?)?.into())
    });
    let others: [(&str, &[Param], Param, Body); 9] = [
        ("-", &[DATE, INT4], DATE, |call| add_days(call.date(0)?, -call.int(1)?)),
        ("-", &[DATE, DATE], INT4, subtract_dates),
        ("-", &[TIME, TIME], INTERVAL, |call| Ok(duration(Time(call.time(0)?.0 - call.time(1)?.0)))),
        ("-", &[TIMESTAMP, TIMESTAMP], INTERVAL, subtract_timestamps),
        ("-", &[TIMESTAMPTZ, TIMESTAMPTZ], INTERVAL, subtract_timestamps),
        ("-", &[INTERVAL], INTERVAL, |call| Ok(call.interval(0)?.checked_neg()?.into())),
        ("+", &[INTERVAL, INTERVAL], INTERVAL, |call| Ok(call.interval(0)?.checked_add(call.interval(1)?)?.into())),
        ("-", &[INTERVAL, INTERVAL], INTERVAL, |call| Ok(call.interval(0)?.checked_sub(call.interval(1)?)?.into())),
        ("/", &[INTERVAL, FLOAT8], INTERVAL, |call| Ok(call.interval(0)?.divide(call.float(1)?)?.into())),
    ];
    for (symbol, operands, result, body) in others {
        registry.scalar(symbol, operands, result, body);
    }
}

/// Defines an operator for both orders of its operands.
fn add_commutative(registry: &mut Registry, symbol: &str, [left, right]: [Param; 2], result: Param, body: Body) {
    registry.scalar(symbol, &[left, right], result, body);
    registry.scalar(symbol, &[right, left], result, move |call| {
        let arguments = &[call.get(1).clone(), call.get(0).clone()];
        let types = &[call.type_of(1).clone(), call.type_of(0).clone()];
        body(&Call { arguments, types, ..*call })
    });
}

fn register_casts(registry: &mut Registry) {
    use Scalar as S;
    let casts: [(Scalar, Scalar, CastContext, Body); 13] = [
        (S::Date, S::Timestamp, Implicit, |call| Ok(call.date(0)?.start()?.into())),
        (S::Date, S::TimestampTz, Implicit, |call| {
            Ok(call.context.time_zone.to_instant(call.date(0)?.start()?)?.into())
        }),
        (S::Time, S::Interval, Implicit, |call| Ok(duration(call.time(0)?))),
        (S::Time, S::TimeTz, Implicit, |call| Ok(in_session_zone(call.time(0)?, call.context).into())),
        (S::TimeTz, S::Time, Assignment, |call| Ok(call.time_tz(0)?.time.into())),
        (S::Timestamp, S::Date, Assignment, |call| Ok(call.timestamp(0)?.date()?.into())),
        (S::Timestamp, S::Time, Assignment, |call| Ok(time_of(call.timestamp(0)?).into())),
        (S::Timestamp, S::TimestampTz, Implicit, |call| {
            Ok(call.context.time_zone.to_instant(call.timestamp(0)?)?.into())
        }),
        (S::TimestampTz, S::Date, Assignment, |call| Ok(local_fields(call)?.date()?.into())),
        (S::TimestampTz, S::Time, Assignment, |call| Ok(time_of(local_fields(call)?).into())),
        (S::TimestampTz, S::Timestamp, Assignment, |call| {
            Ok(call.context.time_zone.to_local(call.timestamp(0)?)?.into())
        }),
        (S::TimestampTz, S::TimeTz, Assignment, |call| {
            let offset_seconds = call.context.time_zone.offset_at(call.timestamp(0)?);
            Ok(time_of(local_fields(call)?).map(|time| TimeTz { time, offset_seconds }).into())
        }),
        (S::Interval, S::Time, Assignment, |call| Ok(add_to_time(Time(0), call.interval(0)?)?.into())),
    ];
    for (source, target, context, convert) in casts {
        registry.add_cast(source, target, context, convert);
    }
}

/// Returns the zone whose calendar applies to an argument: the session's for an instant, and UTC for a local time.
pub(super) fn zone_of<'a>(call: &Call<'a>, index: usize) -> &'a TimeZone {
    static UTC: TimeZone = TimeZone::UTC;
    if *call.type_of(index) == Type::TIMESTAMPTZ { &call.context.time_zone } else { &UTC }
}

/// Adds an interval to an argument that is a date, a time or a timestamp.
pub(super) fn add_interval(call: &Call<'_>, index: usize, interval: Interval) -> Result<Datum> {
    let zone = zone_of(call, index);
    match *call.get(index) {
        Datum::Date(date) => Ok(date.start()?.checked_add(interval, zone)?.into()),
        Datum::Time(time) => Ok(add_to_time(time, interval)?.into()),
        Datum::TimeTz(value) => Ok(TimeTz { time: add_to_time(value.time, interval)?, ..value }.into()),
        Datum::Timestamp(timestamp) => Ok(timestamp.checked_add(interval, zone)?.into()),
        _ => Err(Error::internal(format!("an interval cannot be added to {}", call.type_of(index)))),
    }
}

fn add_to_time(time: Time, interval: Interval) -> Result<Time> {
    if !interval.is_finite() {
        return Err(SqlState::DATETIME_FIELD_OVERFLOW.error("an infinite interval has no time of day"));
    }
    Ok(time.wrapping_add(interval.microseconds))
}

fn add_days(date: Date, days: i64) -> Result<Datum> {
    Ok(if date.is_finite() { Date::from_days(i64::from(date.0) + days)? } else { date }.into())
}

fn subtract_dates(call: &Call<'_>) -> Result<Datum> {
    let [left, right] = [call.date(0)?, call.date(1)?];
    if !left.is_finite() || !right.is_finite() {
        return Err(SqlState::DATETIME_FIELD_OVERFLOW.error("cannot subtract infinite dates"));
    }
    Ok((i64::from(left.0) - i64::from(right.0)).into())
}

fn subtract_timestamps(call: &Call<'_>) -> Result<Datum> {
    Ok(call.timestamp(0)?.since(call.timestamp(1)?)?.into())
}

/// Returns the timestamp that is `time` after the start of `date`.
pub(super) fn combine(date: Date, time: Time) -> Result<Timestamp> {
    if !date.is_finite() {
        return date.start();
    }
    let microsecond = Time::from_microseconds(1).0;
    let timestamp = Timestamp::from_parts(date.0.into(), time.0.div_euclid(microsecond))?;
    Ok(Timestamp { nanoseconds: time.0.rem_euclid(microsecond) as u16, ..timestamp })
}

fn duration(time: Time) -> Datum {
    Interval { microseconds: time.microseconds(), ..Interval::default() }.into()
}

fn local_fields(call: &Call<'_>) -> Result<Timestamp> {
    Ok(call.context.time_zone.local_fields(call.timestamp(0)?))
}

fn time_of(local: Timestamp) -> Option<Time> {
    local.is_finite().then(|| local.time())
}

/// Gives a time the offset that it has today.
fn in_session_zone(time: Time, context: &Context) -> TimeTz {
    let today = context.time_zone.local_fields(context.transaction_time).days();
    TimeTz { time, offset_seconds: context.time_zone.offset_of_local(today, time.microseconds()) }
}
