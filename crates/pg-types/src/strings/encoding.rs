//! The textual encodings of binary strings.

use base64::Engine;
use base64::engine::{GeneralPurpose, general_purpose};

use super::decode_utf8;
use crate::params::{BYTEA, NAME, TEXT};
use crate::{Call, Datum, Error, Registry, Result, SqlState, check_size};

type Writer = fn(&[u8], &mut String);

const SPACES: [char; 4] = [' ', '\n', '\t', '\r'];

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, general_purpose::PAD.with_decode_allow_trailing_bits(true));

pub(super) fn register(registry: &mut Registry) {
    registry.scalar("encode", &[BYTEA, TEXT], TEXT, encode);
    registry.scalar("decode", &[TEXT, TEXT], BYTEA, decode);
    registry.scalar("convert_to", &[TEXT, NAME], BYTEA, |call| {
        require_utf8(call.text(1)?)?;
        Ok(Datum::Bytes(call.text(0)?.as_bytes().into()))
    });
    registry.scalar("convert_from", &[BYTEA, NAME], TEXT, |call| {
        require_utf8(call.text(1)?)?;
        Ok(decode_utf8(call.bytes(0)?)?.into())
    });
}

fn require_utf8(encoding: &str) -> Result<()> {
    const FAMILIES: [&str; 16] = [
        "abc", "alt", "big5", "euc", "gb", "iso8859", "johab", "koi8", "latin", "mskanji", "mule", "shiftjis", "sjis",
        "sqlascii", "uhc", "win",
    ];
    let name = encoding.replace(|character: char| !character.is_ascii_alphanumeric(), "").to_ascii_lowercase();
    if name == "utf8" || name == "unicode" {
        Ok(())
    } else if FAMILIES.iter().any(|family| name.starts_with(family)) {
        Err(Error::unsupported(format!("the encoding \"{encoding}\"")).with_hint("Use UTF8."))
    } else {
        Err(SqlState::INVALID_PARAMETER_VALUE.error(format!("invalid encoding name \"{encoding}\"")))
    }
}

fn unknown_format(name: &str) -> Error {
    SqlState::INVALID_PARAMETER_VALUE.error(format!("unrecognized encoding: \"{name}\""))
}

fn encode(call: &Call<'_>) -> Result<Datum> {
    let bytes = call.bytes(0)?;
    let (write, growth): (Writer, usize) = match call.text(1)?.to_ascii_lowercase().as_str() {
        "hex" => (write_hex, 2),
        "base64" => (write_base64, 2),
        "escape" => (write_escape, 4),
        _ => return Err(unknown_format(call.text(1)?)),
    };
    check_size(bytes.len() * growth)?;
    let mut text = String::new();
    write(bytes, &mut text);
    Ok(text.into())
}

fn decode(call: &Call<'_>) -> Result<Datum> {
    let text = call.text(0)?;
    let bytes = match call.text(1)?.to_ascii_lowercase().as_str() {
        "hex" => decode_hex(text),
        "base64" => decode_base64(text),
        "escape" => decode_escape(text),
        _ => Err(unknown_format(call.text(1)?)),
    };
    Ok(bytes?.into())
}

fn write_base64(bytes: &[u8], text: &mut String) {
    const LINE_BYTES: usize = 57;
    for line in bytes.chunks(LINE_BYTES) {
        BASE64.encode_string(line, text);
        if line.len() == LINE_BYTES {
            text.push('\n');
        }
    }
}

fn decode_base64(text: &str) -> Result<Vec<u8>> {
    let invalid = |_| SqlState::INVALID_PARAMETER_VALUE.error("invalid base64 sequence");
    BASE64.decode(text.replace(SPACES, "")).map_err(invalid)
}

fn write_escape(bytes: &[u8], text: &mut String) {
    for byte in bytes {
        match byte {
            0 | 0x80.. => text.push_str(&format!("\\{byte:03o}")),
            b'\\' => text.push_str("\\\\"),
            _ => text.push(char::from(*byte)),
        }
    }
}

/// Appends two hexadecimal digits for each byte.
pub(super) fn write_hex(bytes: &[u8], text: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    text.extend(bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|half| char::from(DIGITS[usize::from(half)])));
}

/// Decodes pairs of hexadecimal digits, between which there may be white space.
pub(super) fn decode_hex(text: &str) -> Result<Vec<u8>> {
    let invalid = |message: String| SqlState::INVALID_PARAMETER_VALUE.error(message);
    let value =
        |digit: char| digit.to_digit(16).ok_or_else(|| invalid(format!("invalid hexadecimal digit: \"{digit}\"")));
    let mut bytes = Vec::with_capacity(text.len() / 2);
    let mut digits = text.chars();
    while let Some(first) = digits.find(|digit| !SPACES.contains(digit)) {
        let high = value(first)?;
        let second = digits.next().ok_or_else(|| invalid("invalid hexadecimal data: odd number of digits".into()))?;
        bytes.push((high << 4 | value(second)?) as u8);
    }
    Ok(bytes)
}

/// Returns the byte for which a backslash and three octal digits at the start of `text` stand.
pub(super) fn octal_escape(text: &[u8]) -> Option<u8> {
    let [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', ..] = text else { return None };
    Some((high - b'0') << 6 | (middle - b'0') << 3 | (low - b'0'))
}

/// Decodes the format `escape`.
pub(super) fn decode_escape(text: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    loop {
        let (byte, length) = match rest {
            [] => return Ok(bytes),
            [b'\\', b'\\', ..] => (Some(b'\\'), 2),
            [b'\\', ..] => (octal_escape(rest), 4),
            [byte, ..] => (Some(*byte), 1),
        };
        bytes.push(
            byte.ok_or_else(|| SqlState::INVALID_TEXT_REPRESENTATION.error("invalid input syntax for type bytea"))?,
        );
        rest = &rest[length..];
    }
}
