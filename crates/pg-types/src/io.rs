//! Reads and writes values of any type in the text and binary formats.

use std::sync::Arc;

use crate::arrays::format as array;
use crate::{Codec, Context, Datum, Error, Field, Result, Scalar, SqlState, Type, objects, registry};

fn codec(scalar: Scalar) -> Result<&'static Codec> {
    registry().codec(scalar).ok_or_else(|| Error::unsupported(format!("type {}", scalar.entry().standard_name)))
}

fn no_input(data_type: &Type) -> Error {
    Error::unsupported(format!("the input of a value of type {data_type}"))
}

/// Parses the text format of a value.
pub fn input(text: &str, data_type: &Type, context: &Context) -> Result<Datum> {
    match (data_type, data_type.element()) {
        (Type::Scalar(_), Some(element)) => array::input_vector(text, element, context),
        (Type::Scalar(alias), None) if alias.is_object_name() => objects::input_name(text, *alias, context),
        (Type::Scalar(scalar), None) => (codec(*scalar)?.input)(text, context),
        (Type::Array(element), _) => array::input(text, element, context),
        (Type::Record(_) | Type::Map(..), _) => Err(no_input(data_type)),
    }
}

/// Appends the text format of a value that is not NULL.
pub fn output(value: &Datum, data_type: &Type, context: &Context, text: &mut String) {
    match (value, data_type) {
        (Datum::Array(elements), Type::Array(element)) => array::output(elements, element, context, text),
        (Datum::Array(entries), Type::Map(key, value)) => {
            array::output(entries, &Type::entry_of(key, value), context, text);
        }
        (Datum::Array(vector), Type::Scalar(_)) => array::output_vector(vector, text),
        (Datum::Record(values), Type::Record(fields)) => output_record(values, fields, context, text),
        (Datum::Int(oid), Type::Scalar(alias)) if alias.is_object_name() => {
            objects::output_name(*oid, *alias, context, text);
        }
        _ => {
            if let Some(codec) = data_type.scalar().and_then(|scalar| registry().codec(scalar)) {
                (codec.output)(value, context, text);
            }
        }
    }
}

/// Returns the text format of a value that is not NULL.
pub fn to_text(value: &Datum, data_type: &Type, context: &Context) -> String {
    let mut text = String::new();
    output(value, data_type, context, &mut text);
    text
}

fn output_record(values: &[Datum], fields: &[Field], context: &Context, text: &mut String) {
    text.push('(');
    for (index, (value, field)) in values.iter().zip(fields).enumerate() {
        if index > 0 {
            text.push(',');
        }
        if value.is_null() {
            continue;
        }
        let plain = to_text(value, &field.data_type, context);
        if plain.is_empty() || plain.contains(|next| is_space(next) || "\"\\(),".contains(next)) {
            text.extend(["\"", &plain.replace('\\', "\\\\").replace('"', "\"\""), "\""]);
        } else {
            text.push_str(&plain);
        }
    }
    text.push(')');
}

/// Returns whether PostgreSQL's parsers of values skip a character.
pub(crate) fn is_space(character: char) -> bool {
    character.is_ascii_whitespace() || character == '\x0b'
}

/// Parses the binary format of a value.
pub fn receive(bytes: &[u8], data_type: &Type) -> Result<Datum> {
    match (data_type.element(), data_type.scalar()) {
        (Some(element), _) => array::receive(bytes, element).map(|array| Datum::Array(Arc::new(array))),
        (None, Some(scalar)) => (codec(scalar)?.receive)(bytes),
        (None, None) => Err(no_input(data_type)),
    }
}

/// Appends the binary format of a value that is not NULL.
pub fn send(value: &Datum, data_type: &Type, bytes: &mut Vec<u8>) {
    match (value, data_type) {
        (Datum::Array(entries), Type::Map(key, value)) => array::send(entries, &Type::entry_of(key, value), bytes),
        // Unlike an array, an empty vector has a dimension.
        (Datum::Array(vector), Type::Scalar(_)) if vector.elements.is_empty() => {
            let header = [1, 0, data_type.element().map_or(0, Type::oid), 0, 0];
            bytes.extend(header.into_iter().flat_map(u32::to_be_bytes));
        }
        (Datum::Array(elements), _) => array::send(elements, data_type.element().unwrap_or(data_type), bytes),
        (Datum::Record(values), Type::Record(fields)) => {
            bytes.extend((values.len() as u32).to_be_bytes());
            for (value, field) in values.iter().zip(fields.iter()) {
                bytes.extend(field.data_type.oid().to_be_bytes());
                send_with_length(value, &field.data_type, bytes);
            }
        }
        _ => {
            if let Some(codec) = data_type.scalar().and_then(|scalar| registry().codec(scalar)) {
                (codec.send)(value, bytes);
            }
        }
    }
}

/// Appends the length of a value's binary format, which is -1 for NULL, and then that format.
pub fn send_with_length(value: &Datum, data_type: &Type, bytes: &mut Vec<u8>) {
    let header = bytes.len();
    bytes.extend((-1_i32).to_be_bytes());
    if !value.is_null() {
        let start = bytes.len();
        send(value, data_type, bytes);
        let length = (bytes.len() - start) as u32;
        bytes[header..start].copy_from_slice(&length.to_be_bytes());
    }
}

pub(crate) fn invalid_text(data_type: &str, text: &str) -> Error {
    SqlState::INVALID_TEXT_REPRESENTATION.error(format!("invalid input syntax for type {data_type}: \"{text:.200}\""))
}

pub(crate) fn invalid_binary() -> Error {
    SqlState::INVALID_BINARY_REPRESENTATION.error("incorrect binary data format")
}
