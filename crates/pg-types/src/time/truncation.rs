//! `date_trunc` and `date_bin`.

use super::abbreviations::zone_of_argument;
use super::calendar::{CalendarDate, HOUR, MINUTE, SECOND, start_of_week};
use super::operators::zone_of;
use super::units::{Unit, unsupported_unit};
use super::values::out_of_range;
use super::{Interval, TimeZone, Timestamp};
use crate::params::{INTERVAL, TEXT, TIMESTAMP, TIMESTAMPTZ};
use crate::{Call, Datum, Registry, Result, SqlState};

pub(super) fn register(registry: &mut Registry) {
    for timestamp in [TIMESTAMP, TIMESTAMPTZ] {
        registry.scalar("date_trunc", &[TEXT, timestamp], timestamp, |call| truncate(call, zone_of(call, 1)));
        registry.scalar("date_bin", &[INTERVAL, timestamp, timestamp], timestamp, bin);
    }
    registry.scalar("date_trunc", &[TEXT, TIMESTAMPTZ, TEXT], TIMESTAMPTZ, |call| {
        truncate(call, &zone_of_argument(call.text(2)?, &call.context.time_zone)?)
    });
    registry.scalar("date_trunc", &[TEXT, INTERVAL], INTERVAL, |call| match unit_of(call)? {
        Unit::Week => {
            Err(unsupported_unit(call.text(0)?, call.type_of(1)).with_detail("Months usually have fractional weeks."))
        }
        unit => Ok(truncate_interval(call.interval(1)?, unit).into()),
    });
}

fn unit_of(call: &Call<'_>) -> Result<Unit> {
    let unit = Unit::parse(call.text(0)?, Unit::TimeZoneMinute, call.type_of(1))?;
    if unit <= Unit::Millennium { Ok(unit) } else { Err(unsupported_unit(call.text(0)?, call.type_of(1))) }
}

/// Returns the length of a unit that is shorter than a day.
fn microseconds_of(unit: Unit) -> Option<i64> {
    [1, 1000, SECOND, MINUTE, HOUR].get(unit as usize).copied()
}

/// Returns the length of a unit that consists of months.
fn months_of(unit: Unit) -> Option<i32> {
    [1, 3, 12, 120, 1200, 12_000].get((unit as usize).checked_sub(Unit::Month as usize)?).copied()
}

fn truncate(call: &Call<'_>, zone: &TimeZone) -> Result<Datum> {
    let unit = unit_of(call)?;
    let timestamp = call.timestamp(1)?;
    if !timestamp.is_finite() {
        return Ok(timestamp.into());
    }
    let local = zone.local_fields(timestamp);
    // A time keeps its offset, so that the two hours that a transition gives the same name stay apart.
    if let Some(length) = microseconds_of(unit) {
        let excess = local.microseconds.rem_euclid(length);
        return Ok(Timestamp::from_microseconds(timestamp.microseconds).shift(-excess)?.into());
    }
    let days = match months_of(unit) {
        Some(length) => {
            let date = CalendarDate { day: 1, ..CalendarDate::from_days(local.days()) };
            // Centuries and millennia start with the year 1, and decades with the year 0.
            let months = (date.year - i64::from(unit >= Unit::Century)) * 12 + date.month - 1;
            date.add_months(-months.rem_euclid(length.into())).days()
        }
        None if unit == Unit::Week => start_of_week(local.days()),
        None => local.days(),
    };
    Ok(zone.instant_at(days, 0)?.into())
}

/// Discards what is less significant than `unit`, which is not a week.
fn truncate_interval(interval: Interval, unit: Unit) -> Interval {
    match (months_of(unit), microseconds_of(unit)) {
        _ if !interval.is_finite() => interval,
        (Some(length), _) => Interval { months: interval.months / length * length, ..Interval::default() },
        (_, Some(length)) => Interval { microseconds: interval.microseconds / length * length, ..interval },
        _ => Interval { microseconds: 0, ..interval },
    }
}

fn bin(call: &Call<'_>) -> Result<Datum> {
    let stride = call.interval(0)?;
    let [timestamp, origin] = [call.timestamp(1)?, call.timestamp(2)?];
    if !timestamp.is_finite() {
        return Ok(timestamp.into());
    }
    if !origin.is_finite() {
        return Err(out_of_range("origin"));
    }
    if !stride.is_finite() {
        return Err(SqlState::DATETIME_FIELD_OVERFLOW.error("timestamps cannot be binned into infinite intervals"));
    }
    if stride.months != 0 {
        let message = "timestamps cannot be binned into intervals containing months or years";
        return Err(SqlState::FEATURE_NOT_SUPPORTED.error(message));
    }
    let length = i64::try_from(stride.span()).map_err(|_| out_of_range("interval"))?;
    if length <= 0 {
        return Err(SqlState::DATETIME_FIELD_OVERFLOW.error("stride must be greater than zero"));
    }
    let distance = timestamp.microseconds.checked_sub(origin.microseconds).ok_or_else(|| out_of_range("interval"))?;
    Ok(Timestamp::from_microseconds(timestamp.microseconds).shift(-distance.rem_euclid(length))?.into())
}
