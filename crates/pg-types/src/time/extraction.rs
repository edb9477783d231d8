//! `extract`, which returns a field as a `numeric`, and `date_part`, which returns it as a `double precision`.

use super::calendar::{
    CalendarDate, Clock, DAY, DAYS_PER_MONTH, MINUTE, SECOND, SECONDS_PER_DAY, UNIX_EPOCH_JULIAN_DAY, iso_weekday,
    weekday, year_of_era,
};
use super::units::{Unit, unsupported_unit};
use super::{Date, Interval, Time, TimeTz, TimeZone, Timestamp};
use crate::numbers::Numeric;
use crate::params::{DATE, FLOAT8, INTERVAL, NUMERIC, TEXT, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ};
use crate::{Call, Datum, Registry, Result, Type};

pub(super) fn register(registry: &mut Registry) {
    for source in [DATE, TIME, TIMETZ, TIMESTAMP, TIMESTAMPTZ, INTERVAL] {
        registry.scalar("extract", &[TEXT, source], NUMERIC, |call| field_of(call, call.get(1))?.to_numeric());
        registry.scalar("date_part", &[TEXT, source], FLOAT8, |call| match call.get(1) {
            Datum::Date(date) => Ok(field_of(call, &date.start()?.into())?.to_float()),
            value => Ok(field_of(call, value)?.to_float()),
        });
    }
}

/// The value of a field.
enum Field {
    /// A field of an infinite value that has no limit, such as the month.
    Undefined,
    Infinite {
        is_positive: bool,
    },
    Integer(i64),
    /// The float is given separately, because the order of PostgreSQL's operations determines its last digit.
    Decimal {
        coefficient: i128,
        scale: i16,
        float: f64,
    },
    JulianDay {
        day: i64,
        microseconds: i64,
    },
}

impl Field {
    fn seconds(microseconds: impl Into<i128>, float: f64) -> Self {
        Self::Decimal { coefficient: microseconds.into(), scale: 6, float }
    }

    fn of_infinity(is_monotonic: bool, is_positive: bool) -> Self {
        if is_monotonic { Self::Infinite { is_positive } } else { Self::Undefined }
    }

    fn to_numeric(&self) -> Result<Datum> {
        let integer = |value: i64| Numeric::from_scaled(value.into(), 0);
        Ok(Datum::Numeric(match *self {
            Self::Undefined => return Ok(Datum::Null),
            Self::Infinite { is_positive } => Numeric::from_f64(infinity(is_positive)),
            Self::Integer(value) => integer(value),
            Self::Decimal { coefficient, scale, .. } => Numeric::from_scaled(coefficient, scale),
            Self::JulianDay { day, microseconds } => {
                integer(day).checked_add(&integer(microseconds).checked_div(&integer(DAY))?)?
            }
        }))
    }

    fn to_float(&self) -> Datum {
        Datum::Float(match *self {
            Self::Undefined => return Datum::Null,
            Self::Infinite { is_positive } => infinity(is_positive),
            Self::Integer(value) => value as f64,
            Self::Decimal { float, .. } => float,
            Self::JulianDay { day, microseconds } => day as f64 + divide(microseconds, SECOND) / SECONDS_PER_DAY as f64,
        })
    }
}

fn infinity(is_positive: bool) -> f64 {
    if is_positive { f64::INFINITY } else { f64::NEG_INFINITY }
}

/// Divides the multiples of a second separately from the rest.
fn divide(microseconds: i64, divisor: i64) -> f64 {
    (microseconds / SECOND * (SECOND / divisor)) as f64 + (microseconds % SECOND) as f64 / divisor as f64
}

fn to_seconds(microseconds: i64) -> f64 {
    microseconds as f64 / SECOND as f64
}

fn field_of(call: &Call<'_>, value: &Datum) -> Result<Field> {
    let name = call.text(0)?;
    let data_type = call.type_of(1);
    let unit = Unit::parse(name, Unit::Epoch, data_type)?;
    let field = match *value {
        Datum::Date(date) => of_date(date, unit),
        Datum::Time(time) => of_time(time, unit),
        Datum::TimeTz(time) => of_time_tz(time, unit),
        Datum::Timestamp(timestamp) => {
            of_timestamp(timestamp, (*data_type == Type::TIMESTAMPTZ).then_some(&call.context.time_zone), unit)
        }
        Datum::Interval(interval) => of_interval(interval, unit),
        _ => None,
    };
    field.ok_or_else(|| unsupported_unit(name, data_type))
}

fn grows_with_date(unit: Unit) -> bool {
    (Unit::Year..=Unit::Millennium).contains(&unit) || unit >= Unit::IsoYear
}

fn of_date(date: Date, unit: Unit) -> Option<Field> {
    let value = of_days(date.0.into(), unit)?;
    Some(if date.is_finite() { value } else { Field::of_infinity(grows_with_date(unit), date == Date::INFINITY) })
}

fn of_days(days: i64, unit: Unit) -> Option<Field> {
    let date = CalendarDate::from_days(days);
    // There is no year, century or millennium 0, and those before Christ are negative.
    let period = |year: i64, length: i64| (year_of_era(year) + length - 1) / length * if year > 0 { 1 } else { -1 };
    Some(Field::Integer(match unit {
        Unit::Day => date.day,
        Unit::Week => date.iso_week().1,
        Unit::Month => date.month,
        Unit::Quarter => (date.month + 2) / 3,
        Unit::Year => period(date.year, 1),
        Unit::Decade => date.year.div_euclid(10),
        Unit::Century => period(date.year, 100),
        Unit::Millennium => period(date.year, 1000),
        Unit::DayOfWeek => weekday(days),
        Unit::IsoDayOfWeek => iso_weekday(days),
        Unit::DayOfYear => date.day_of_year(),
        Unit::IsoYear => period(date.iso_week().0, 1),
        Unit::Julian => days + UNIX_EPOCH_JULIAN_DAY,
        Unit::Epoch => days * SECONDS_PER_DAY,
        _ => return None,
    }))
}

fn of_clock(microseconds: i64, unit: Unit) -> Option<Field> {
    let clock = Clock::from_microseconds(microseconds);
    let of_minute = microseconds % MINUTE;
    Some(match unit {
        Unit::Microsecond => Field::Integer(of_minute),
        Unit::Millisecond => Field::Decimal { coefficient: of_minute.into(), scale: 3, float: divide(of_minute, 1000) },
        Unit::Second => Field::seconds(of_minute, divide(of_minute, SECOND)),
        Unit::Minute => Field::Integer(clock.minute),
        Unit::Hour => Field::Integer(clock.hour),
        Unit::Epoch => Field::seconds(microseconds, to_seconds(microseconds)),
        _ => return None,
    })
}

fn of_offset(offset_seconds: i32, unit: Unit) -> Option<Field> {
    Some(Field::Integer(i64::from(match unit {
        Unit::TimeZone => offset_seconds,
        Unit::TimeZoneHour => offset_seconds / 3600,
        Unit::TimeZoneMinute => offset_seconds / 60 % 60,
        _ => return None,
    })))
}

fn of_time(time: Time, unit: Unit) -> Option<Field> {
    of_clock(time.microseconds(), unit)
}

fn of_time_tz(value: TimeTz, unit: Unit) -> Option<Field> {
    if unit == Unit::Epoch {
        let float = to_seconds(value.time.microseconds()) - f64::from(value.offset_seconds);
        return Some(Field::seconds(value.utc().microseconds(), float));
    }
    of_time(value.time, unit).or_else(|| of_offset(value.offset_seconds, unit))
}

fn of_timestamp(timestamp: Timestamp, zone: Option<&TimeZone>, unit: Unit) -> Option<Field> {
    if !timestamp.is_finite() {
        return Some(Field::of_infinity(grows_with_date(unit), timestamp == Timestamp::INFINITY));
    }
    if unit == Unit::Epoch {
        return of_clock(timestamp.microseconds, unit);
    }
    let offset = zone.map(|zone| zone.offset_at(timestamp));
    let local = timestamp.with_offset(offset.unwrap_or(0));
    if unit == Unit::Julian {
        let day = local.days() + UNIX_EPOCH_JULIAN_DAY;
        return Some(Field::JulianDay { day, microseconds: local.time().microseconds() });
    }
    of_time(local.time(), unit).or_else(|| of_days(local.days(), unit)).or_else(|| of_offset(offset?, unit))
}

fn of_interval(interval: Interval, unit: Unit) -> Option<Field> {
    /// A year has 365.25 days.
    const SECONDS_PER_YEAR: i64 = 1461 * SECONDS_PER_DAY / 4;
    let years = i64::from(interval.months / 12);
    let months = i64::from(interval.months % 12);
    let days = i64::from(interval.days);
    let field = match unit {
        Unit::Day => Field::Integer(days),
        Unit::Week => Field::Integer(days / 7),
        Unit::Month => Field::Integer(months),
        Unit::Quarter => Field::Integer(months / 3 + if interval.months < 0 { -1 } else { 1 }),
        Unit::Year => Field::Integer(years),
        Unit::Decade => Field::Integer(years / 10),
        Unit::Century => Field::Integer(years / 100),
        Unit::Millennium => Field::Integer(years / 1000),
        Unit::Epoch => {
            let seconds = [years * SECONDS_PER_YEAR, months * DAYS_PER_MONTH * SECONDS_PER_DAY, days * SECONDS_PER_DAY];
            let exact =
                i128::from(seconds.iter().sum::<i64>()) * i128::from(SECOND) + i128::from(interval.microseconds);
            Field::seconds(
                exact,
                seconds.iter().fold(to_seconds(interval.microseconds), |sum, part| sum + *part as f64),
            )
        }
        _ => of_clock(interval.microseconds, unit)?,
    };
    let is_monotonic = matches!(unit, Unit::Hour | Unit::Day) || grows_with_date(unit);
    Some(if interval.is_finite() { field } else { Field::of_infinity(is_monotonic, interval == Interval::INFINITY) })
}
