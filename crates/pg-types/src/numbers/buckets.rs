//! `width_bucket`, which assigns values to the buckets of a histogram.

use super::check_comparable;
use super::integers::Width;
use crate::params::{FLOAT8, INT4, NUMERIC};
use crate::{Call, Datum, Param, Registry, Result, SqlState};

pub(super) fn register(registry: &mut Registry) {
    for number in [FLOAT8, NUMERIC] {
        registry.scalar("width_bucket", &[number, number, number, INT4], INT4, equal_width_bucket);
    }
    registry.scalar("width_bucket", &[Param::AnyCompatible, Param::AnyCompatibleArray], INT4, threshold_bucket);
}

fn is_nan(value: &Datum) -> bool {
    matches!(value, Datum::Float(value) if value.is_nan()) || matches!(value, Datum::Numeric(value) if value.is_nan())
}

fn is_finite(value: &Datum) -> bool {
    matches!(value, Datum::Float(value) if value.is_finite())
        || matches!(value, Datum::Numeric(value) if value.is_finite())
}

fn equal_width_bucket(call: &Call<'_>) -> Result<Datum> {
    let operands = [0, 1, 2].map(|index| call.get(index));
    let [operand, start, end] = operands;
    let count = call.int(3)?;
    let checks = [
        (count <= 0, "count must be greater than zero"),
        (operands.into_iter().any(is_nan), "operand, lower bound, and upper bound cannot be NaN"),
        (!is_finite(start) || !is_finite(end), "lower and upper bounds must be finite"),
        (start == end, "lower bound cannot equal upper bound"),
    ];
    if let Some((_, message)) = checks.into_iter().find(|(is_violated, _)| *is_violated) {
        return Err(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET.error(message));
    }

    let direction = start.cmp(end);
    let preceding = if operand.cmp(start) == direction {
        Some(-1)
    } else if operand.cmp(end) != direction {
        Some(count)
    } else if let [Datum::Float(operand), Datum::Float(start), Datum::Float(end)] = operands {
        let divisor = if (end - start).is_finite() { 1.0 } else { 2.0 };
        let fraction = (operand / divisor - start / divisor) / (end / divisor - start / divisor);
        // The fraction can be rounded up to 1.
        Some(((count as f64 * fraction) as i64).min(count - 1))
    } else {
        let start = call.numeric(1)?;
        let offset = call.numeric(0)?.checked_sub(start)?;
        let width = call.numeric(2)?.checked_sub(start)?;
        offset.checked_mul(&count.into())?.checked_integer_div(&width)?.to_i64()
    };
    Width::Int4.check(preceding.map(|preceding| preceding + 1)).map(Datum::Int)
}

fn threshold_bucket(call: &Call<'_>) -> Result<Datum> {
    let thresholds = call.array(1)?;
    if thresholds.dimensions.len() > 1 {
        return Err(SqlState::ARRAY_SUBSCRIPT_ERROR.error("thresholds must be one-dimensional array"));
    }
    if thresholds.elements.iter().any(Datum::is_null) {
        return Err(SqlState::NULL_VALUE_NOT_ALLOWED.error("thresholds array must not contain NULLs"));
    }
    check_comparable(call.type_of(0))?;
    // Unlike `partition_point`, this search probes the elements that PostgreSQL probes if the array is not sorted.
    let mut range = 0..thresholds.elements.len();
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        range = if *call.get(0) < thresholds.elements[middle] { range.start..middle } else { middle + 1..range.end };
    }
    Ok(Datum::Int(range.start as i64))
}
