//! The well-known types of Protobuf that correspond to a single SQL value instead of a ROW.

use std::collections::BTreeMap;

use prost_reflect::MessageDescriptor;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::value::Kind;
use prost_reflect::prost_types::{ListValue, Struct, Value};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::super::DecodeError;

/// A double holds every integer up to this magnitude.
const EXACT_INTEGER_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// JSON that is nested deeper is rejected, which bounds the recursion.
const DEPTH_MAX: usize = 128;

/// A message type with a special mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WellKnown {
    Timestamp,
    /// A type such as `google.protobuf.StringValue`, whose field 1 is the value.
    Wrapper,
    Json(JsonType),
}

/// The types that hold JSON, and correspond to a STRING.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonType {
    Value,
    Struct,
    ListValue,
}

impl WellKnown {
    pub(super) fn of(message: &MessageDescriptor) -> Option<Self> {
        Some(match message.full_name().strip_prefix("google.protobuf.")? {
            "Timestamp" => Self::Timestamp,
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
            | "BoolValue" | "StringValue" | "BytesValue" => Self::Wrapper,
            "Value" => Self::Json(JsonType::Value),
            "Struct" => Self::Json(JsonType::Struct),
            "ListValue" => Self::Json(JsonType::ListValue),
            _ => return None,
        })
    }
}

impl JsonType {
    /// Decodes a message as the JSON format fills a STRING column: a string is itself, null is `None`, and any other value is
    /// its JSON text.
    pub(super) fn decode(self, message: &[u8]) -> Result<Option<String>, DecodeError> {
        let kind = match self {
            Self::Value => Value::decode(message).map(|value| value.kind),
            Self::Struct => Struct::decode(message).map(|fields| Some(Kind::StructValue(fields))),
            Self::ListValue => ListValue::decode(message).map(|values| Some(Kind::ListValue(values))),
        };
        Ok(match to_json(kind.map_err(|error| DecodeError::of(error.to_string()))?) {
            Json::Null => None,
            Json::String(string) => Some(string),
            other => Some(other.to_string()),
        })
    }

    /// Encodes a string. A `Value` holds the string itself; the other types need the text of a JSON object or array.
    pub(super) fn encode(self, string: &str) -> Result<Vec<u8>, DecodeError> {
        if self == Self::Value {
            return Ok(Value { kind: Some(Kind::StringValue(string.to_owned())) }.encode_to_vec());
        }
        match (self, from_json(serde_json::from_str(string).map_err(not_json)?, 0)?.kind) {
            (Self::Struct, Some(Kind::StructValue(fields))) => Ok(fields.encode_to_vec()),
            (Self::ListValue, Some(Kind::ListValue(values))) => Ok(values.encode_to_vec()),
            (Self::Struct, _) => Err(DecodeError::of("the string is not a JSON object")),
            _ => Err(DecodeError::of("the string is not a JSON array")),
        }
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
