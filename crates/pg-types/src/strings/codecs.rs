//! The formats and casts of the string types, `bytea` and `uuid`.
//!
//! A `"char"` is held as the character whose code point is its byte, so that values are ordered as their bytes are. The zero
//! byte is the empty string.

use std::sync::Arc;

use super::encoding::{decode_escape, decode_hex, octal_escape, write_hex};
use super::{bytes_of, offset_of};
use crate::CastContext::{Assignment, Explicit, Implicit};
use crate::{Call, Codec, Context, Datum, Error, Modifier, Registry, Result, Scalar, SqlState, Type, check_size};

/// The length of the longest identifier.
pub const NAME_BYTES_MAX: usize = 63;

const UUID_BYTES: usize = 16;

const TEXT: Codec = Codec {
    input: |text, _| Ok(text.into()),
    output: |value, _, text| text.push_str(text_of(value)),
    receive: |bytes| Ok(decode_utf8(bytes)?.into()),
    send: |value, bytes| bytes.extend_from_slice(bytes_of(value)),
    apply_modifier: None,
};

const VARCHAR: Codec = Codec { apply_modifier: Some(truncate), ..TEXT };

const BPCHAR: Codec = Codec {
    input: |text, _| Ok(Datum::Padded(text.into())),
    receive: |bytes| Ok(Datum::Padded(decode_utf8(bytes)?.into())),
    apply_modifier: Some(pad),
    ..TEXT
};

const NAME: Codec = Codec { input: |text, _| Ok(truncate_name(text).into()), receive: receive_name, ..TEXT };

const CHAR: Codec = Codec {
    input: |text, _| Ok(parse_char(text)),
    output: |value, _, text| text.push_str(&char_to_text(value)),
    receive: |bytes| if let [byte] = bytes { Ok(char_of(*byte)) } else { Err(invalid_length("\"char\"")) },
    send: |value, bytes| bytes.push(byte_of(value)),
    apply_modifier: None,
};

const BYTEA: Codec = Codec {
    input: |text, _| Ok(text.strip_prefix("\\x").map_or_else(|| decode_escape(text), decode_hex)?.into()),
    output: |value, _, text| {
        text.push_str("\\x");
        write_hex(bytes_of(value), text);
    },
    receive: |bytes| Ok(Datum::Bytes(bytes.into())),
    send: |value, bytes| bytes.extend_from_slice(bytes_of(value)),
    apply_modifier: None,
};

const UUID: Codec = Codec {
    input: |text, _| {
        let invalid = || format!("invalid input syntax for type uuid: \"{text}\"");
        parse_uuid(text).map(Datum::from).ok_or_else(|| SqlState::INVALID_TEXT_REPRESENTATION.error(invalid()))
    },
    output: write_uuid,
    receive: |bytes| {
        if bytes.len() == UUID_BYTES { Ok(Datum::Bytes(bytes.into())) } else { Err(invalid_length("uuid")) }
    },
    ..BYTEA
};

pub(super) fn register(registry: &mut Registry) {
    use Scalar::{Bpchar, Bytea, Char, Int2, Int4, Int8, Name, Text, Unknown, Uuid, Varchar};
    let strings = [(Text, TEXT), (Unknown, TEXT), (Varchar, VARCHAR), (Bpchar, BPCHAR), (Name, NAME), (Char, CHAR)];
    for (scalar, codec) in strings.into_iter().chain([(Bytea, BYTEA), (Uuid, UUID)]) {
        registry.add_codec(scalar, codec);
    }

    registry.add_relabelling(Text, Varchar, Implicit);
    registry.add_relabelling(Varchar, Text, Implicit);
    for (scalar, context) in [(Text, Implicit), (Varchar, Assignment)] {
        registry.add_cast(scalar, Bpchar, Implicit, to_padded);
        registry.add_cast(Bpchar, scalar, Implicit, |call| Ok(call.text(0)?.trim_end_matches(' ').into()));
        registry.add_cast(scalar, Name, Implicit, |call| Ok(truncate_name(call.text(0)?).into()));
        registry.add_relabelling(Name, scalar, context);
        registry.add_cast(Char, scalar, context, |call| Ok(char_to_text(call.get(0)).into()));
    }
    registry.add_cast(Name, Bpchar, Assignment, to_padded);
    registry.add_cast(Bpchar, Name, Implicit, |call| Ok(truncate_name(call.text(0)?).trim_end_matches(' ').into()));
    registry.add_cast(Char, Bpchar, Assignment, |call| Ok(Datum::Padded(char_to_text(call.get(0)).into())));
    for scalar in [Text, Varchar, Bpchar] {
        registry.add_cast(scalar, Char, Assignment, |call| Ok(parse_char(call.text(0)?)));
    }
    registry.add_cast(Char, Int4, Explicit, |call| Ok(i64::from(byte_of(call.get(0)).cast_signed()).into()));
    registry.add_cast(Int4, Char, Explicit, |call| {
        let out_of_range = |_| SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("\"char\" out of range");
        Ok(char_of(i8::try_from(call.int(0)?).map_err(out_of_range)?.cast_unsigned()))
    });
    for integer in [Int2, Int4, Int8] {
        registry.add_cast(integer, Bytea, Explicit, integer_to_bytes);
        registry.add_cast(Bytea, integer, Explicit, bytes_to_integer);
    }
}

/// Validates the bytes of a string.
pub fn decode_utf8(bytes: &[u8]) -> Result<&str> {
    let invalid_byte = match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => return Ok(text),
        Ok(_) => 0,
        Err(error) => bytes[error.valid_up_to()],
    };
    let message = format!("invalid byte sequence for encoding \"UTF8\": {invalid_byte:#04x}");
    Err(SqlState::CHARACTER_NOT_IN_REPERTOIRE.error(message))
}

/// Returns the part of an identifier that fits into a `name`.
pub fn truncate_name(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX)]
}

fn text_of(value: &Datum) -> &str {
    value.as_text().unwrap_or_default()
}

fn invalid_length(type_name: &str) -> Error {
    SqlState::INVALID_BINARY_REPRESENTATION.error(format!("incorrect binary data format for type {type_name}"))
}

fn receive_name(bytes: &[u8]) -> Result<Datum> {
    const NAME_TOO_LONG: SqlState = SqlState("42622");
    let name = decode_utf8(bytes)?;
    if name.len() > NAME_BYTES_MAX { Err(NAME_TOO_LONG.error("identifier too long")) } else { Ok(name.into()) }
}

fn to_padded(call: &Call<'_>) -> Result<Datum> {
    Ok(Datum::Padded(call.text(0)?.into()))
}

fn truncate(value: &Datum, modifier: Modifier) -> Result<Datum> {
    let Modifier::Length(length) = modifier else { return Ok(value.clone()) };
    let text = text_of(value);
    Ok(text[..offset_of(text, length as usize)].into())
}

fn pad(value: &Datum, modifier: Modifier) -> Result<Datum> {
    let Modifier::Length(length) = modifier else { return Ok(value.clone()) };
    let length = length as usize;
    check_size(length)?;
    let text = text_of(value);
    let kept = &text[..offset_of(text, length)];
    Ok(Datum::Padded(Arc::from(kept.to_owned() + &" ".repeat(length - kept.chars().count()))))
}

fn char_of(byte: u8) -> Datum {
    if byte == 0 { "".into() } else { char::from(byte).to_string().into() }
}

fn byte_of(value: &Datum) -> u8 {
    text_of(value).chars().next().map_or(0, |character| character as u8)
}

fn parse_char(text: &str) -> Datum {
    let escaped = octal_escape(text.as_bytes()).filter(|_| text.len() == 4);
    char_of(escaped.or_else(|| text.bytes().next()).unwrap_or(0))
}

fn char_to_text(value: &Datum) -> String {
    let byte = byte_of(value);
    if byte.is_ascii() { text_of(value).to_owned() } else { format!("\\{byte:03o}") }
}

/// Parses 32 digits, which may be in braces and may have a hyphen between any two groups of four.
fn parse_uuid(text: &str) -> Option<Vec<u8>> {
    let mut rest = text.strip_prefix('{').map_or(Some(text), |inner| inner.strip_suffix('}'))?;
    let mut bytes = Vec::with_capacity(UUID_BYTES);
    while bytes.len() < UUID_BYTES {
        if !bytes.is_empty() {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        let group;
        (group, rest) = rest.split_at_checked(4).filter(|(group, _)| !group.starts_with('+'))?;
        bytes.extend(u16::from_str_radix(group, 16).ok()?.to_be_bytes());
    }
    rest.is_empty().then_some(bytes)
}

fn write_uuid(value: &Datum, _: &Context, text: &mut String) {
    for (index, group) in bytes_of(value).chunks(2).enumerate() {
        if (2..=5).contains(&index) {
            text.push('-');
        }
        write_hex(group, text);
    }
}

fn integer_width(integer: &Type) -> usize {
    integer.scalar().map_or(size_of::<i64>(), |scalar| scalar.entry().length.unsigned_abs().into())
}

fn integer_to_bytes(call: &Call<'_>) -> Result<Datum> {
    Ok(Datum::Bytes(call.int(0)?.to_be_bytes()[size_of::<i64>() - integer_width(call.type_of(0))..].into()))
}

fn bytes_to_integer(call: &Call<'_>) -> Result<Datum> {
    let bytes = call.bytes(0)?;
    let width = integer_width(call.result_type);
    if bytes.len() > width {
        return Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error(format!("{} out of range", call.result_type)));
    }
    let unused_bits = 8 * (size_of::<i64>() - width);
    let value = bytes.iter().fold(0, |value, byte| value << 8 | i64::from(*byte));
    Ok((value << unused_bits >> unused_bits).into())
}
