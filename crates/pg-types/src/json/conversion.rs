//! The formats of `json` and `jsonb`, and their conversion to other types.

use super::access::rows;
use super::document::Document;
use super::value::{Json, Kind};
use super::{invalid_argument, reader};
use crate::params::{JSON, JSONB, TEXT};
use crate::strings::decode_utf8;
use crate::{Array, Call, CastContext, Codec, Context, Datum, Dimension, Error, Param, Registry, Result, Scalar};
use crate::{SqlState, Type, cast, check_size, io};

/// The first byte of the binary formats of `jsonb` and `jsonpath`.
const FORMAT_VERSION: u8 = 1;

const DIMENSIONS_MAX: usize = 6;

const JSON_CODEC: Codec = Codec {
    input: |text, _| parse_json(text),
    output: |value, _, text| write(value, text),
    receive: |bytes| parse_json(decode_utf8(bytes)?),
    send: |value, bytes| bytes.extend_from_slice(value.as_text().unwrap_or_default().as_bytes()),
    apply_modifier: None,
};

pub(super) const JSONB_CODEC: Codec = Codec {
    input: |text, _| Ok(Json::parse(text)?.into()),
    receive: |bytes| Ok(Json::parse(versioned_text(bytes)?)?.into()),
    send: |value, bytes| {
        let mut text = String::from(char::from(FORMAT_VERSION));
        write(value, &mut text);
        bytes.extend_from_slice(text.as_bytes());
    },
    ..JSON_CODEC
};

pub(super) fn register(registry: &mut Registry) {
    registry.add_codec(Scalar::Json, JSON_CODEC);
    registry.add_codec(Scalar::Jsonb, JSONB_CODEC);
    registry
        .add_cast(Scalar::Json, Scalar::Jsonb, CastContext::Assignment, |call| Ok(Json::parse(call.text(0)?)?.into()));
    registry
        .add_cast(Scalar::Jsonb, Scalar::Json, CastContext::Assignment, |call| Ok(call.jsonb(0)?.to_string().into()));
    for target in
        [Scalar::Bool, Scalar::Numeric, Scalar::Int2, Scalar::Int4, Scalar::Int8, Scalar::Float4, Scalar::Float8]
    {
        registry.add_cast(Scalar::Jsonb, target, CastContext::Explicit, cast_scalar);
    }
    registry.scalar("jsonb_pretty", &[JSONB], TEXT, |call| {
        let json = call.jsonb(0)?;
        check_size(indentation_bytes(json, 0))?;
        let mut text = String::new();
        json.write(Some(0), &mut text);
        Ok(text.into())
    });
    for (prefix, json) in [("json", JSON), ("jsonb", JSONB)] {
        registry.scalar(&format!("{prefix}_to_record"), &[json], Param::Record, |call| {
            to_record(Document::argument(call)?, call.result_type, call.context)
        });
        registry.set(&format!("{prefix}_to_recordset"), &[json], Param::Record, |call| {
            rows(call, Kind::Array, &|_, object| to_record(object, call.result_type, call.context))
        });
    }
}

fn parse_json(text: &str) -> Result<Datum> {
    reader::validate(text).map(|()| text.into())
}

fn write(value: &Datum, text: &mut String) {
    match value {
        Datum::Jsonb(json) => json.write(None, text),
        _ => text.push_str(value.as_text().unwrap_or_default()),
    }
}

/// Returns the text in the binary format of a `jsonb` or a `jsonpath`.
pub(super) fn versioned_text(bytes: &[u8]) -> Result<&str> {
    let unknown_version = || SqlState::INVALID_BINARY_REPRESENTATION.error("unsupported version of the binary format");
    decode_utf8(bytes.strip_prefix(&[FORMAT_VERSION]).ok_or_else(unknown_version)?)
}

fn indentation_bytes(json: &Json, level: usize) -> usize {
    4 * level + json.children().map(|child| indentation_bytes(child, level + 1)).sum::<usize>()
}

fn cast_scalar(call: &Call<'_>) -> Result<Datum> {
    let target = call.result_type;
    match (call.jsonb(0)?, *target == Type::BOOL) {
        (Json::Null, _) => Ok(Datum::Null),
        (Json::Bool(value), true) => Ok((*value).into()),
        (Json::Number(number), false) => cast::convert(&number.clone().into(), &Type::NUMERIC, target, call.context),
        (json, _) => Err(invalid_argument(format!("cannot cast jsonb {} to type {target}", json.kind().name()))),
    }
}

fn to_record(object: Document<'_>, record_type: &Type, context: &Context) -> Result<Datum> {
    let Type::Record(fields) = record_type else { return Err(Error::internal("the result is not a record")) };
    let members = object.parts(Kind::Object)?;
    let values = fields.iter().map(|field| match members.iter().rfind(|(key, _)| *key == *field.name) {
        Some((_, value)) => to_value(*value, &field.data_type, context),
        None => Ok(Datum::Null),
    });
    values.collect::<Result<_>>().map(Datum::Record)
}

fn to_value(document: Document<'_>, data_type: &Type, context: &Context) -> Result<Datum> {
    match (document.kind(), data_type) {
        (Kind::Null, _) => Ok(Datum::Null),
        (_, Type::Scalar(Scalar::Json | Scalar::Jsonb)) => {
            let source = if matches!(document, Document::Text(_)) { Type::JSON } else { Type::JSONB };
            cast::convert(&document.to_datum(), &source, data_type, context)
        }
        (Kind::Array, Type::Array(element_type)) => to_array(document, element_type, context),
        (kind, Type::Array(_)) if kind != Kind::String => Err(malformed_array()),
        _ => io::input(document.to_text()?.as_text().unwrap_or_default(), data_type, context),
    }
}

/// Converts the result of `JSON_QUERY`, in which a string keeps its quotes and `null` is not NULL.
pub(super) fn from_json(json: &Json, data_type: &Type, context: &Context) -> Result<Datum> {
    match (json, data_type) {
        (_, Type::Scalar(Scalar::Jsonb)) => Ok(json.clone().into()),
        (Json::Array(_), Type::Array(element_type)) => to_array(Document::Binary(json), element_type, context),
        (_, Type::Array(_)) => Err(malformed_array()),
        _ => io::input(&json.to_string(), data_type, context),
    }
}

fn malformed_array() -> Error {
    SqlState::INVALID_TEXT_REPRESENTATION.error("expected a JSON array whose nested arrays have matching dimensions")
}

/// Converts nested arrays level by level. The first element of a level decides whether there is another dimension.
fn to_array(document: Document<'_>, element_type: &Type, context: &Context) -> Result<Datum> {
    let mut level = vec![document];
    let mut dimensions = Vec::new();
    while level.first().is_some_and(|first| first.kind() == Kind::Array) {
        if dimensions.len() == DIMENSIONS_MAX {
            return Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error(format!("an array exceeds {DIMENSIONS_MAX} dimensions")));
        }
        let mut length = None;
        for array in std::mem::take(&mut level) {
            let parts = array.parts(Kind::Array).map_err(|_| malformed_array())?;
            if *length.get_or_insert(parts.len()) != parts.len() {
                return Err(malformed_array());
            }
            level.extend(parts.into_iter().map(|(_, element)| element));
        }
        dimensions.extend(length.map(|length| Dimension { length, lower_bound: 1 }));
    }
    if level.is_empty() {
        return Ok(Array::default().into());
    }
    let elements = level.into_iter().map(|element| to_value(element, element_type, context)).collect::<Result<_>>()?;
    Ok(Array { elements, dimensions }.into())
}
