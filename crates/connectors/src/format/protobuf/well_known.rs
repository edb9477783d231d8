//! The well-known types of Protobuf that correspond to a single SQL value instead of a ROW.

use std::collections::BTreeMap;

use arrow::array::{Array, AsArray};
use arrow::datatypes::Decimal128Type;
use arrow_schema::DataType;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::value::Kind;
use prost_reflect::prost_types::{ListValue, Struct, Value};
use serde_json::Value as Json;
use serde_json::value::RawValue;
use weir_formats::protobuf::JsonType;
use weir_functions::time::{Local, civil_from_days, per_second};

use super::super::cells::{integer, text};
use super::super::columns::{Count, Values};
use super::super::rows::Misfits;
use super::super::scalars::integer_of;
use super::super::{Column, DecodeError};
use super::wire::{Input, LENGTH, VARINT, prefix_length, push_tag, push_varint};

/// The years of a `google.type.Date` that is a whole date.
const YEARS: std::ops::RangeInclusive<i64> = 1..=9999;

/// A double holds every integer up to this magnitude.
const EXACT_INTEGER_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// JSON that is nested deeper is rejected, which bounds the recursion.
const DEPTH_MAX: usize = 128;

/// Reads a `google.type.Date` or a `google.type.TimeOfDay`, whichever the column holds.
pub(super) fn read_civil(message: &[u8], column: &mut Column, misfits: &mut Misfits) -> Result<(), DecodeError> {
    let mut parts = [0_u32; 4];
    let mut input = Input(message);
    while !input.0.is_empty() {
        match input.tag()? {
            (number @ 1..=4, VARINT) => parts[number as usize - 1] = input.varint()? as u32,
            (number, wire) => input.skip(number, wire, 0)?,
        }
    }
    let [first, second, third, nanos] = parts;
    let value = match column.values {
        Values::Integers(_, Count::TimeOfDay(unit)) => Local::from_parts((1970, 1, 1), (first, second, third), nanos)
            .filter(|_| nanos < 1_000_000_000)
            .and_then(|time| time.to_unit(unit)),
        _ => Local::from_parts((first.into(), second, third), (0, 0, 0), 0)
            .filter(|_| YEARS.contains(&first.into()))
            .map(Local::days),
    };
    if value.is_some_and(|value| column.push_integer(value)) {
        return Ok(());
    }
    misfits.handle(column, &format!("({first}, {second}, {third})"))
}

/// Appends a DATE as a `google.type.Date`, or a TIME as a `google.type.TimeOfDay`.
pub(super) fn push_civil(column: &dyn Array, row: usize, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let value = integer(column, row).ok_or_else(|| DecodeError::of("the value is not a date or a time"))?;
    let parts = if let DataType::Time32(unit) | DataType::Time64(unit) = column.data_type() {
        let units = per_second(*unit);
        let seconds = value / units;
        [seconds / 3600, seconds / 60 % 60, seconds % 60, value % units * (1_000_000_000 / units)]
    } else {
        let (year, month, day) = civil_from_days(value);
        if !YEARS.contains(&year) {
            return Err(DecodeError::of("the date is outside the years 1 to 9999"));
        }
        [year, month.into(), day.into(), 0]
    };
    let start = out.len();
    push_integers((1..).zip(parts), out);
    prefix_length(start, out);
    Ok(())
}

/// Appends the fields with these numbers and values, except those that are zero.
pub(super) fn push_integers(fields: impl Iterator<Item = (u32, i64)>, out: &mut Vec<u8>) {
    for (number, value) in fields.filter(|(_, value)| *value != 0) {
        push_tag(number, VARINT, out);
        push_varint(value as u64, out);
    }
}

/// Reads a `confluent.type.Decimal` into a numeric or string column.
pub(super) fn read_decimal(message: &[u8], column: &mut Column, misfits: &mut Misfits) -> Result<(), DecodeError> {
    let mut unscaled: &[u8] = &[];
    let mut scale = 0;
    let mut input = Input(message);
    while !input.0.is_empty() {
        match input.tag()? {
            (1, LENGTH) => unscaled = input.bytes()?,
            (3, VARINT) => scale = input.varint()? as i32,
            (number, wire) => input.skip(number, wire, 0)?,
        }
    }
    if column.push_unscaled(unscaled, scale.into()) { Ok(()) } else { misfits.handle(column, "the decimal") }
}

/// Appends a DECIMAL, or a string in plain notation, as a `confluent.type.Decimal`.
pub(super) fn push_decimal(column: &dyn Array, row: usize, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let (unscaled, precision, scale) = match column.data_type() {
        DataType::Decimal128(precision, scale) => {
            (column.as_primitive::<Decimal128Type>().value(row), i64::from(*precision), i64::from(*scale))
        }
        _ => {
            let number = text(column, row);
            let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
            let unscaled =
                format!("{whole}{fraction}").parse::<i128>().ok().filter(|_| !fraction.starts_with(['+', '-']));
            let unscaled = unscaled
                .ok_or_else(|| DecodeError::of(format!("'{number:.100}' is not a decimal of up to 38 digits")))?;
            (
                unscaled,
                unscaled.unsigned_abs().checked_ilog10().map_or(1, |digits| i64::from(digits) + 1),
                fraction.len() as i64,
            )
        }
    };
    let bytes = unscaled.to_be_bytes();
    let length = (1..=16).find(|length| integer_of(&bytes[16 - length..]) == Some(unscaled)).unwrap_or(16);
    let start = out.len();
    push_tag(1, LENGTH, out);
    push_varint(length as u64, out);
    out.extend_from_slice(&bytes[16 - length..]);
    push_integers([(2, precision), (3, scale)].into_iter(), out);
    prefix_length(start, out);
    Ok(())
}

/// Decodes a message as the JSON format fills a STRING column: a string is itself, null is `None`, and any other value is
/// its JSON text.
pub(super) fn decode_json(json: JsonType, message: &[u8]) -> Result<Option<String>, DecodeError> {
    let kind = match json {
        JsonType::Value => Value::decode(message).map(|value| value.kind),
        JsonType::Struct => Struct::decode(message).map(|fields| Some(Kind::StructValue(fields))),
        JsonType::ListValue => ListValue::decode(message).map(|values| Some(Kind::ListValue(values))),
    };
    Ok(match to_json(kind.map_err(|error| DecodeError::of(error.to_string()))?) {
        Json::Null => None,
        Json::String(string) => Some(string),
        other => Some(other.to_string()),
    })
}

/// Encodes a string. A `Value` holds the string itself; the other types need the text of a JSON object or array.
pub(super) fn encode_json(json: JsonType, string: &str) -> Result<Vec<u8>, DecodeError> {
    if json == JsonType::Value {
        return Ok(Value { kind: Some(Kind::StringValue(string.to_owned())) }.encode_to_vec());
    }
    match (json, from_json(serde_json::from_str(string).map_err(not_json)?, 0)?.kind) {
        (JsonType::Struct, Some(Kind::StructValue(fields))) => Ok(fields.encode_to_vec()),
        (JsonType::ListValue, Some(Kind::ListValue(values))) => Ok(values.encode_to_vec()),
        (JsonType::Struct, _) => Err(DecodeError::of("the string is not a JSON object")),
        _ => Err(DecodeError::of("the string is not a JSON array")),
    }
}

/// Converts a value to JSON. The library limits the depth of the messages that it decodes, which bounds the recursion.
fn to_json(kind: Option<Kind>) -> Json {
    match kind {
        None | Some(Kind::NullValue(_)) => Json::Null,
        Some(Kind::BoolValue(value)) => value.into(),
        Some(Kind::StringValue(value)) => value.into(),
        Some(Kind::NumberValue(value)) if value.fract() == 0.0 && value.abs() <= EXACT_INTEGER_MAX => {
            (value as i64).into()
        }
        Some(Kind::NumberValue(value)) if value.is_finite() => value.into(),
        Some(Kind::NumberValue(value)) => value.to_string().replace("inf", "Infinity").into(),
        Some(Kind::ListValue(list)) => list.values.into_iter().map(|value| to_json(value.kind)).collect(),
        Some(Kind::StructValue(object)) => {
            object.fields.into_iter().map(|(name, value)| (name, to_json(value.kind))).collect()
        }
    }
}

/// Converts JSON to a `Value`. Takes unparsed JSON, because the library's number parser can get the last digit of a
/// double wrong.
fn from_json(json: &RawValue, depth: usize) -> Result<Value, DecodeError> {
    if depth > DEPTH_MAX {
        return Err(DecodeError::of(format!("the JSON is nested deeper than {DEPTH_MAX} levels")));
    }
    let text = json.get();
    let kind = match text.as_bytes() {
        b"null" => Kind::NullValue(0),
        b"true" | b"false" => Kind::BoolValue(text == "true"),
        [b'"', ..] => Kind::StringValue(serde_json::from_str(text).map_err(not_json)?),
        [b'[', ..] => {
            let values: Vec<&RawValue> = serde_json::from_str(text).map_err(not_json)?;
            let values = values.into_iter().map(|value| from_json(value, depth + 1));
            Kind::ListValue(ListValue { values: values.collect::<Result<_, _>>()? })
        }
        [b'{', ..] => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).map_err(not_json)?;
            let fields = fields.into_iter().map(|(name, value)| Ok((name, from_json(value, depth + 1)?)));
            Kind::StructValue(Struct { fields: fields.collect::<Result<_, DecodeError>>()? })
        }
        _ => {
            let integer = text.parse::<i128>().ok();
            let is_exact =
                |double: &f64| double.is_finite() && integer.is_none_or(|integer| integer == *double as i128);
            let double = text.parse().ok().filter(is_exact);
            Kind::NumberValue(
                double.ok_or_else(|| DecodeError::of(format!("{text} cannot be stored exactly as a double")))?,
            )
        }
    };
    Ok(Value { kind: Some(kind) })
}

fn not_json(error: serde_json::Error) -> DecodeError {
    DecodeError::of(format!("the string is not JSON: {error}"))
}
