//! The text and binary formats of numbers.

use std::fmt::Write;

use super::coefficient::Coefficient;
use super::decimal::{Decimal, GROUP_DIGITS};
use super::integers::Width;
use super::literals::{parse_float, parse_integer};
use super::numeric::{Numeric, SCALE_MAX, Value};
use super::shortest::{write_float4, write_float8};
use crate::{Codec, Context, Datum, Error, Modifier, Registry, Result, Scalar, SqlState};

const PROTOCOL_VIOLATION: SqlState = SqlState("08P01");

// The values of the sign field in the binary format of `numeric`.
const POSITIVE: u16 = 0;
const NEGATIVE: u16 = 0x4000;
const NAN: u16 = 0xc000;
const INFINITY: u16 = 0xd000;
const NEGATIVE_INFINITY: u16 = 0xf000;

/// The scale field that PostgreSQL sends with an infinity. Readers ignore it.
const INFINITY_SCALE: u16 = 32;

pub(super) fn register(registry: &mut Registry) {
    let int2 = Codec {
        input: |text, _| parse_integer(text, Width::Int2).map(Datum::Int),
        output: write_exact,
        receive: |bytes| Ok(i16::from_be_bytes(fixed(bytes)?).into()),
        send: send_integer::<2>,
        apply_modifier: None,
    };
    let int4 = Codec {
        input: |text, _| parse_integer(text, Width::Int4).map(Datum::Int),
        receive: |bytes| Ok(i32::from_be_bytes(fixed(bytes)?).into()),
        send: send_integer::<4>,
        ..int2
    };
    let int8 = Codec {
        input: |text, _| parse_integer(text, Width::Int8).map(Datum::Int),
        receive: |bytes| Ok(i64::from_be_bytes(fixed(bytes)?).into()),
        send: send_integer::<8>,
        ..int2
    };
    let float4 = Codec {
        input: |text, _| parse_float(text, Scalar::Float4).map(Datum::Float),
        output: |value, _, text| write_float4(float(value) as f32, text),
        receive: |bytes| Ok(f32::from_be_bytes(fixed(bytes)?).into()),
        send: |value, bytes| bytes.extend((float(value) as f32).to_be_bytes()),
        apply_modifier: None,
    };
    let float8 = Codec {
        input: |text, _| parse_float(text, Scalar::Float8).map(Datum::Float),
        output: |value, _, text| write_float8(float(value), text),
        receive: |bytes| Ok(f64::from_be_bytes(fixed(bytes)?).into()),
        send: |value, bytes| bytes.extend(float(value).to_be_bytes()),
        apply_modifier: None,
    };
    let numeric = Codec {
        input: |text, _| Numeric::parse(text).map(Datum::Numeric),
        output: write_exact,
        receive: |bytes| receive_numeric(bytes).map(Datum::Numeric),
        send: send_numeric,
        apply_modifier: Some(|value, modifier| match (value, modifier) {
            (Datum::Numeric(number), Modifier::Decimal(precision, scale)) => {
                Ok(number.with_precision(precision, scale)?.into())
            }
            _ => Err(Error::internal(format!("{modifier:?} does not apply to {value:?}"))),
        }),
    };
    registry.add_codec(Scalar::Int2, int2);
    registry.add_codec(Scalar::Int4, int4);
    registry.add_codec(Scalar::Int8, int8);
    registry.add_codec(Scalar::Float4, float4);
    registry.add_codec(Scalar::Float8, float8);
    registry.add_codec(Scalar::Numeric, numeric);
}

fn float(value: &Datum) -> f64 {
    if let Datum::Float(value) = value { *value } else { f64::NAN }
}

fn write_exact(value: &Datum, _: &Context, text: &mut String) {
    // Writing to a string cannot fail.
    let _ = match value {
        Datum::Int(integer) => write!(text, "{integer}"),
        Datum::Numeric(number) => write!(text, "{number}"),
        _ => Ok(()),
    };
}

fn send_integer<const LENGTH: usize>(value: &Datum, bytes: &mut Vec<u8>) {
    bytes.extend(&value.as_int().unwrap_or_default().to_be_bytes()[size_of::<i64>() - LENGTH..]);
}

fn wrong_length(actual: usize, expected: usize) -> Error {
    if actual < expected {
        return PROTOCOL_VIOLATION.error("insufficient data left in message");
    }
    SqlState::INVALID_BINARY_REPRESENTATION.error("incorrect binary data format")
}

fn fixed<const LENGTH: usize>(bytes: &[u8]) -> Result<[u8; LENGTH]> {
    bytes.try_into().map_err(|_| wrong_length(bytes.len(), LENGTH))
}

fn send_numeric(value: &Datum, bytes: &mut Vec<u8>) {
    let Datum::Numeric(Numeric(value)) = value else { return };
    let (groups, weight, sign, scale) = match value {
        Value::Finite(number) => {
            let sign = if number.sign().is_lt() { NEGATIVE } else { POSITIVE };
            (number.groups(), number.group_weight() as u16, sign, number.scale as u16)
        }
        Value::NegativeInfinity => (Vec::new(), 0, NEGATIVE_INFINITY, INFINITY_SCALE),
        Value::Infinity => (Vec::new(), 0, INFINITY, INFINITY_SCALE),
        Value::NaN => (Vec::new(), 0, NAN, 0),
    };
    bytes.extend([groups.len() as u16, weight, sign, scale].into_iter().chain(groups).flat_map(u16::to_be_bytes));
}

fn receive_numeric(bytes: &[u8]) -> Result<Numeric> {
    const HEADER_BYTES: usize = 8;
    let invalid =
        |field| SqlState::INVALID_BINARY_REPRESENTATION.error(format!("invalid {field} in external \"numeric\" value"));
    let fields: Vec<u16> = bytes.as_chunks().0.iter().copied().map(u16::from_be_bytes).collect();
    let &[count, weight, sign, scale, ref groups @ ..] = fields.as_slice() else {
        return Err(wrong_length(bytes.len(), HEADER_BYTES));
    };
    let length = HEADER_BYTES + size_of::<u16>() * usize::from(count);
    if bytes.len() != length {
        return Err(wrong_length(bytes.len(), length));
    }
    if i32::from(scale) > SCALE_MAX {
        return Err(invalid("scale"));
    }
    if groups.iter().any(|group| *group > 9999) {
        return Err(invalid("digit"));
    }
    let digits: Vec<u8> = groups.iter().flat_map(|group| [group / 100, group % 100]).map(|pair| pair as u8).collect();
    let stored_scale = (i32::from(count) - 1 - i32::from(weight.cast_signed())) * GROUP_DIGITS;
    let magnitude = Decimal::new(Coefficient::from_digits(&digits, 100), stored_scale).truncate(scale.into());
    match sign {
        POSITIVE => Numeric::new(magnitude),
        NEGATIVE => Numeric::new(-&magnitude),
        NAN => Ok(Numeric::NAN),
        INFINITY => Ok(Numeric::INFINITY),
        NEGATIVE_INFINITY => Ok(Numeric::NEGATIVE_INFINITY),
        _ => Err(invalid("sign")),
    }
}
