//! Calls that generate a time relative to the moment at which a row is due.

use std::ops::RangeInclusive;

use weir_types::{Error, Result};

use super::expression::{Call, Piece, pieces};

/// The mean length of a year.
const YEAR_MS: i64 = 31_556_952_000;

/// Returns the range of offsets from the row's due time, or `None` unless the expression is a single call that
/// generates a time.
pub(super) fn offsets_ms(expression: &str) -> Result<Option<RangeInclusive<i64>>> {
    let pieces = pieces(expression)?;
    let [Piece::Call(call)] = pieces.as_slice() else { return Ok(None) };
    let Some(("date" | "time" | "timeanddate", function)) = call.name.split_once('.') else { return Ok(None) };
    let (is_past, (least, most, unit_ms)) = match (function, call.arguments.len()) {
        ("past", _) => (true, distances(call)?),
        ("future", _) => (false, distances(call)?),
        ("birthday", 0) => (true, (18, 65, YEAR_MS)),
        ("birthday", 2) => (true, (call.number(0)?, call.number(1)?, YEAR_MS)),
        _ => return Ok(None),
    };
    let ms = |count: i64| count.checked_mul(unit_ms).filter(|ms| (0..=i64::MAX / 4).contains(ms));
    match (ms(least), ms(most)) {
        (Some(least), Some(most)) if least <= most => Ok(Some(if is_past { -most..=-least } else { least..=most })),
        _ if function == "birthday" => Err(Error::invalid(format!("'{}' expects the minimum age first", call.name))),
        _ => Err(Error::invalid(format!("'{}' expects the maximum duration first, then the minimum", call.name))),
    }
}

/// Parses the arguments `'max','min','SECONDS'`, where `min` is optional. Returns the minimum, the maximum and the unit
/// in ms.
fn distances(call: &Call) -> Result<(i64, i64, i64)> {
    let (unit, least) = match call.arguments.as_slice() {
        [_, unit] => (unit, 0),
        [_, _, unit] => (unit, call.number(1)?),
        _ => return Err(Error::invalid(format!("'{}' expects a number and a unit", call.name))),
    };
    let unit_ms = match unit.to_ascii_uppercase().as_str() {
        "MILLISECONDS" => 1,
        "SECONDS" => 1_000,
        "MINUTES" => 60_000,
        "HOURS" => 3_600_000,
        "DAYS" => 86_400_000,
        _ => {
            return Err(
                Error::invalid(format!("unknown time unit '{unit}'")).with_hint("Use a unit such as SECONDS or DAYS.")
            );
        }
    };
    Ok((least, call.number(0)?, unit_ms))
}
