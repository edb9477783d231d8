//! The casts among numbers, and between `integer` and `boolean`.

use super::integers::Width;
use super::literals::parse_float;
use super::{Numeric, floats};
use crate::{Call, CastContext, Datum, Error, Registry, Result, Scalar, SqlState, Type};

/// Each type is cast implicitly to those after it.
const TYPES: [Scalar; 6] = [Scalar::Int2, Scalar::Int4, Scalar::Int8, Scalar::Numeric, Scalar::Float4, Scalar::Float8];

pub(super) fn register(registry: &mut Registry) {
    use Scalar::{Bool, Float4, Float8, Int2, Int4, Int8};
    for (source_rank, source) in TYPES.into_iter().enumerate() {
        for (target_rank, target) in TYPES.into_iter().enumerate().filter(|(_, target)| *target != source) {
            let context = if source_rank < target_rank { CastContext::Implicit } else { CastContext::Assignment };
            let convert: fn(&Call<'_>) -> Result<Datum> = match (source, target) {
                (Int2, Int4) | (Int2 | Int4, Int8) | (Float4, Float8) => {
                    registry.add_relabelling(source, target, context);
                    continue;
                }
                (_, Int2) => |call| to_integer(call, Width::Int2),
                (_, Int4) => |call| to_integer(call, Width::Int4),
                (_, Int8) => |call| to_integer(call, Width::Int8),
                (_, Float4) => to_float4,
                (_, Float8) => to_float8,
                _ => to_numeric,
            };
            registry.add_cast(source, target, context, convert);
        }
    }
    registry.add_cast(Int4, Bool, CastContext::Explicit, |call| Ok((call.int(0)? != 0).into()));
    registry.add_cast(Bool, Int4, CastContext::Explicit, |call| Ok(Datum::Int(call.bool(0)?.into())));
}

fn to_integer(call: &Call<'_>, width: Width) -> Result<Datum> {
    let value = match call.get(0) {
        Datum::Float(value) => floats::round_to_integer(*value),
        Datum::Numeric(value) if !value.is_finite() => return Err(not_finite(value, width)),
        Datum::Numeric(value) => value.to_i64(),
        _ => Some(call.int(0)?),
    };
    width.check(value).map(Datum::Int)
}

fn not_finite(value: &Numeric, width: Width) -> Error {
    let name = if value.is_nan() { "NaN" } else { "infinity" };
    SqlState::FEATURE_NOT_SUPPORTED.error(format!("cannot convert {name} to {}", Type::from(width.scalar())))
}

fn to_float4(call: &Call<'_>) -> Result<Datum> {
    match call.get(0) {
        Datum::Float(value) => floats::narrow(*value),
        // A conversion through `f64` would round twice.
        Datum::Numeric(value) => parse_float(&value.to_string(), Scalar::Float4),
        _ => Ok((call.int(0)? as f32).into()),
    }
    .map(Datum::Float)
}

fn to_float8(call: &Call<'_>) -> Result<Datum> {
    let Datum::Numeric(number) = call.get(0) else { return Ok(Datum::Float(call.int(0)? as f64)) };
    let value = number.to_f64();
    if value.is_normal() || number.sign().is_eq() {
        return Ok(value.into());
    }
    parse_float(&number.to_string(), Scalar::Float8).map(Datum::Float)
}

fn to_numeric(call: &Call<'_>) -> Result<Datum> {
    Ok(Datum::Numeric(match call.get(0) {
        Datum::Float(value) if *call.type_of(0) == Type::FLOAT4 => Numeric::from_f32(*value as f32),
        Datum::Float(value) => Numeric::from_f64(*value),
        _ => call.int(0)?.into(),
    }))
}
