//! Corrects the calls of DataFusion's functions for which its copy of the time zone rules is outdated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use arrow::array::timezone::Tz;
use chrono::{DateTime, Offset, TimeZone as _};
use weir_pg_types::time::{TimeZone, Timestamp};
use weir_pg_types::{Body, Call, Context, Datum, Error, Result, Type};

use super::foreign::zone_name;

/// Returns a body that repeats a call in a zone with Weir's offset, if Arrow has another offset for an instant among the
/// arguments or for the result. `implement` returns the body for such a zone. If `returns_unix_time`, the result stands for an
/// instant too.
pub(super) fn with_current_offsets(
    body: Body,
    context: &Context,
    returns_unix_time: bool,
    implement: impl Fn(&Context) -> Result<Body> + Send + Sync + 'static,
) -> Body {
    let (Body::Scalar(evaluate), Ok(arrow_zone)) = (body.clone(), zone_name(context).parse::<Tz>()) else {
        return body;
    };
    if context.time_zone == TimeZone::UTC {
        return body;
    }
    let bodies: Mutex<BTreeMap<i32, Body>> = Mutex::default();
    Body::Scalar(Arc::new(move |call: &Call<'_>| {
        let result = evaluate(call)?;
        let corrected_offset = |(value, data_type): (&Datum, &Type)| {
            let microseconds = match value {
                Datum::Timestamp(instant) if *data_type == Type::TIMESTAMPTZ => instant.microseconds,
                Datum::Int(seconds) if returns_unix_time => seconds.checked_mul(1_000_000)?,
                _ => return None,
            };
            let offset = call.context.time_zone.offset_at(Timestamp { microseconds, nanoseconds: 0 });
            let in_arrow =
                arrow_zone.offset_from_utc_datetime(&DateTime::from_timestamp_micros(microseconds)?.naive_utc());
            (in_arrow.fix().local_minus_utc() != offset).then_some(offset)
        };
        let of_arguments = call.arguments.iter().zip(call.types).find_map(corrected_offset);
        let Some(offset) = of_arguments.or_else(|| corrected_offset((&result, call.result_type))) else {
            return Ok(result);
        };
        let mut bodies = bodies.lock().unwrap_or_else(PoisonError::into_inner);
        let fixed = || implement(&Context { time_zone: TimeZone::from_offset_seconds(offset), ..call.context.clone() });
        let body = bodies.remove(&offset).map_or_else(fixed, Ok)?;
        match bodies.entry(offset).or_insert(body) {
            Body::Scalar(evaluate) => evaluate(call),
            _ => Err(Error::internal("a scalar function has changed its kind")),
        }
    }))
}
