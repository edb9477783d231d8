//! The textual encodings of binary strings.

use crate::{Result, SqlState};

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
    while let Some(first) = digits.find(|digit| !matches!(digit, ' ' | '\n' | '\t' | '\r')) {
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
