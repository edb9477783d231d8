//! The functions that implement syntax for which the registry has no function.

use std::iter;
use std::sync::Arc;

use weir_pg_types::time::{Date, Time, Timestamp};
use weir_pg_types::{Body, Call, Datum, Function, Modifier, Param, Result, Scalar, SqlState, Type, Values, cast, io};

const INVALID_TABLESAMPLE_ARGUMENT: SqlState = SqlState("2202H");

fn scalar(name: &str, body: impl Fn(&Call<'_>) -> Result<Datum> + Send + Sync + 'static) -> Arc<Function> {
    Arc::new(Function::new(name, &[Param::Any], Param::Any, Body::Scalar(Arc::new(body))))
}

/// Returns the function that returns its argument, which lets any expression take the place of a call.
pub(super) fn identity() -> Arc<Function> {
    scalar("identity", |call| Ok(call.get(0).clone()))
}

/// Returns the function for a subscript of a `name`, which is an array of 64 bytes that is padded with zeros.
pub(super) fn name_byte() -> Arc<Function> {
    scalar("name_byte", |call| match usize::try_from(call.int(1)?) {
        Ok(position @ 0..64) => {
            io::receive(&[call.text(0)?.as_bytes().get(position).copied().unwrap_or(0)], call.result_type)
        }
        _ => Ok(Datum::Null),
    })
}

pub(super) fn try_cast(modifier: Option<Modifier>) -> Arc<Function> {
    scalar("try_cast", move |call| {
        let converted = cast::convert(call.get(0), call.type_of(0), call.result_type, call.context);
        let modified = converted.and_then(|value| match modifier {
            Some(modifier) => cast::apply_modifier(&value, call.result_type, modifier),
            None => Ok(value),
        });
        Ok(modified.unwrap_or_default())
    })
}

/// Returns the function that gives a value a modifier as an assignment does.
pub(super) fn assignment(modifier: Modifier) -> Arc<Function> {
    scalar("assignment", move |call| cast::assign_modifier(call.get(0), call.result_type, modifier))
}

/// Returns the function that converts the percentage of `TABLESAMPLE` to a probability.
pub(super) fn sample_probability() -> Arc<Function> {
    let body = |call: &Call<'_>| match call.get(0) {
        Datum::Float(percentage @ 0.0..=100.0) => Ok((percentage / 100.0).into()),
        _ => Err(INVALID_TABLESAMPLE_ARGUMENT.error("sample percentage must be between 0 and 100")),
    };
    Arc::new(Function { is_strict: false, ..Arc::unwrap_or_clone(scalar("sample_probability", body)) })
}

/// Returns the function for an extension, the cast of a timestamp to `bigint`. It counts the units in which a column with this
/// precision is stored.
pub(super) fn epoch_units(precision: Option<Modifier>) -> Arc<Function> {
    let unit_nanoseconds = match precision {
        Some(Modifier::Precision(0..=3)) => 1_000_000,
        Some(Modifier::Precision(7..)) => 1,
        _ => 1_000,
    };
    scalar(&format!("epoch_units_{unit_nanoseconds}"), move |call| {
        let time = call.timestamp(0)?;
        let units = (i128::from(time.microseconds) * 1_000 + i128::from(time.nanoseconds)).div_euclid(unit_nanoseconds);
        let units = i64::try_from(units).ok().filter(|_| time.is_finite());
        units.map(Datum::Int).ok_or_else(|| SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("bigint out of range"))
    })
}

/// Returns the function for an extension, the cast of an integer to a date or a time. It counts the days or the seconds since
/// 1970, or the milliseconds or microseconds if a timestamp has such a precision, or the nanoseconds since midnight.
pub(super) fn from_epoch_units(target: &Type, precision: Option<Modifier>) -> Option<Arc<Function>> {
    let timestamp = |unit_microseconds: i128| {
        scalar(&format!("from_epoch_units_{unit_microseconds}"), move |call| {
            Timestamp::checked(i128::from(call.int(0)?) * unit_microseconds).map(Datum::from)
        })
    };
    Some(match (target.scalar()?, precision) {
        (Scalar::Timestamp | Scalar::TimestampTz, Some(Modifier::Precision(1..=3))) => timestamp(1_000),
        (Scalar::Timestamp | Scalar::TimestampTz, Some(Modifier::Precision(4..=6))) => timestamp(1),
        (Scalar::Timestamp | Scalar::TimestampTz, _) => timestamp(1_000_000),
        (Scalar::Date, _) => scalar("from_epoch_days", |call| Date::from_days(call.int(0)?).map(Datum::from)),
        (Scalar::Time, None) => scalar("from_nanoseconds", |call| match call.int(0)? {
            nanoseconds @ 0..86_400_000_000_000 => Ok(Time(nanoseconds).into()),
            _ => Err(SqlState::DATETIME_FIELD_OVERFLOW.error("time out of range")),
        }),
        _ => return None,
    })
}

/// Returns the function for `IS JSON`, where `kind` is `value`, `scalar`, `array` or `object`.
pub(super) fn is_json(kind: &'static str) -> Arc<Function> {
    scalar(&format!("is_json_{kind}"), move |call| {
        let text = call.text(0)?;
        let actual = match text.trim_start().chars().next() {
            Some('[') => "array",
            Some('{') => "object",
            _ => "scalar",
        };
        Ok((["value", actual].contains(&kind) && io::input(text, &Type::JSON, call.context).is_ok()).into())
    })
}

/// Returns a function that passes the elements of its last argument to a variadic `function`.
pub(super) fn spread(function: Arc<Function>) -> Arc<Function> {
    let name = format!("{}_variadic", function.name);
    let template = Function::clone(&function);
    let body = move |call: &Call<'_>| {
        let Some((Datum::Array(array), fixed)) = call.arguments.split_last() else { return Ok(Datum::Null) };
        let element = call.type_of(fixed.len()).element().unwrap_or(const { &Type::UNKNOWN });
        let arguments: Vec<_> = fixed.iter().chain(&array.elements).cloned().collect();
        let types = call.types.iter().take(fixed.len()).chain(iter::repeat_n(element, array.elements.len()));
        function.evaluate(&Call { arguments: &arguments, types: &types.cloned().collect::<Vec<_>>(), ..*call })
    };
    Arc::new(Function { name: name.into(), body: Body::Scalar(Arc::new(body)), ..template })
}

/// Returns the function that lists the windows of a timestamp, each as its start, its end and its last millisecond. Its
/// further arguments are the step, the size and the offset. Cumulating windows share their start, and the others slide.
pub(super) fn time_windows(is_cumulating: bool) -> Arc<Function> {
    let body = move |call: &Call<'_>| -> Result<Values> {
        let time = i128::from(call.timestamp(0)?.microseconds);
        let step = microseconds(call, 1)?;
        let size = microseconds(call, 2)?;
        let offset = microseconds(call, 3)?;
        if step <= 0 || size < step || is_cumulating && size % step != 0 {
            let message = "the step of a window must be positive and within its size, and divide that of CUMULATE";
            return Err(SqlState::INVALID_PARAMETER_VALUE.error(message));
        }
        let floor = |length: i128| time - (time - offset).rem_euclid(length);
        let latest = floor(step);
        let common_start = floor(size);
        let bounds = (0..).map(move |index: i128| match is_cumulating {
            true => [common_start, latest + (index + 1) * step],
            false => [latest - index * step, latest - index * step + size],
        });
        let bounds = bounds.take_while(move |[start, end]| *end > time && end - start <= size);
        Ok(Box::new(bounds.map(|[start, end]| {
            [start, end, end - 1000].into_iter().map(timestamp).collect::<Result<_>>().map(Datum::Record)
        })))
    };
    let name = if is_cumulating { "cumulate" } else { "hop" };
    Arc::new(Function::new(name, &[Param::Any; 4], Param::Record, Body::Set(Arc::new(body))))
}

fn microseconds(call: &Call<'_>, index: usize) -> Result<i128> {
    const DAY_MICROSECONDS: i128 = 86_400_000_000;
    let interval = call.interval(index)?;
    if interval.months != 0 {
        return Err(SqlState::INVALID_PARAMETER_VALUE.error("the intervals of a window must not have months or years"));
    }
    Ok(i128::from(interval.days) * DAY_MICROSECONDS + i128::from(interval.microseconds))
}

fn timestamp(microseconds: i128) -> Result<Datum> {
    let microseconds =
        i64::try_from(microseconds).map_err(|_| SqlState::DATETIME_FIELD_OVERFLOW.error("timestamp out of range"))?;
    Ok(Timestamp { microseconds, nanoseconds: 0 }.into())
}
