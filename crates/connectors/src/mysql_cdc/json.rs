//! Formats MySQL's binary JSON exactly as the server does, so that a retraction equals the row of the initial snapshot.

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::values::{self, ByteReader, little_endian, signed};

/// The server's own limit is 100.
const DEPTH_MAX: usize = 128;

const SMALL_OBJECT: u8 = 0;
const LARGE_OBJECT: u8 = 1;
const SMALL_ARRAY: u8 = 2;
const LARGE_ARRAY: u8 = 3;
const LITERAL: u8 = 4;
const INT16: u8 = 5;
const UINT16: u8 = 6;
const INT32: u8 = 7;
const UINT32: u8 = 8;
const INT64: u8 = 9;
const UINT64: u8 = 10;
const DOUBLE: u8 = 11;
const STRING: u8 = 12;
const OPAQUE: u8 = 15;

/// Returns the text of a document, or `None` if it is malformed.
pub(super) fn to_text(document: &[u8]) -> Option<Vec<u8>> {
    let Some((kind, data)) = document.split_first() else { return Some(b"null".to_vec()) };
    let mut writer = JsonWriter { text: Vec::with_capacity(document.len()), length_max: 8 * document.len() + 64 };
    writer.value(*kind, data, 0)?;
    Some(writer.text)
}

struct JsonWriter {
    text: Vec<u8>,
    /// Only a malformed document, whose entries share their values, expands beyond this.
    length_max: usize,
}

impl JsonWriter {
    fn value(&mut self, kind: u8, data: &[u8], depth: usize) -> Option<()> {
        if depth > DEPTH_MAX || self.text.len() > self.length_max {
            return None;
        }
        let integer = || data.get(..2_usize << ((kind - INT16) / 2));
        match kind {
            SMALL_OBJECT | LARGE_OBJECT | SMALL_ARRAY | LARGE_ARRAY => self.container(kind, data, depth),
            LITERAL => self.push(["null", "true", "false"].get(usize::from(*data.first()?))?),
            INT16 | INT32 | INT64 => self.push(signed(integer()?)),
            UINT16 | UINT32 | UINT64 => self.push(little_endian(integer()?)),
            DOUBLE => {
                let number = f64::from_le_bytes(*data.first_chunk()?);
                match (number.abs(), number.fract() == 0.0) {
                    (..1e15, true) => self.push(format_args!("{number:.1}")),
                    (1e-15.., false) => self.push(number),
                    _ => self.push(format_args!("{number:e}")),
                }
            }
            STRING => self.string(variable_length(data)?),
            OPAQUE => self.opaque(*data.first()?, variable_length(&data[1..])?),
            _ => None,
        }
    }

    /// A container has its element count, its size, an entry for each key, and an entry for each value.
    fn container(&mut self, kind: u8, data: &[u8], depth: usize) -> Option<()> {
        let is_object = matches!(kind, SMALL_OBJECT | LARGE_OBJECT);
        let width = if matches!(kind, LARGE_OBJECT | LARGE_ARRAY) { 4 } else { 2 };
        let mut entries = ByteReader(data);
        let count = entries.integer(width)?;
        entries.take(width)?;
        let mut keys = ByteReader(entries.take(if is_object { count * (width + 2) } else { 0 })?);
        self.text.push(if is_object { b'{' } else { b'[' });
        for index in 0..count {
            if index > 0 {
                self.text.extend(b", ");
            }
            if is_object {
                self.string(data.get(keys.integer(width)?..)?.get(..keys.integer(2)?)?)?;
                self.text.extend(b": ");
            }
            let kind = entries.byte()?;
            let is_inline = matches!(kind, LITERAL | INT16 | UINT16) || (width == 4 && matches!(kind, INT32 | UINT32));
            let value = if is_inline { entries.take(width)? } else { data.get(entries.integer(width)?..)? };
            self.value(kind, value, depth + 1)?;
        }
        self.push(if is_object { '}' } else { ']' })
    }

    /// Writes a value of a SQL type that JSON lacks.
    fn opaque(&mut self, column_type: u8, data: &[u8]) -> Option<()> {
        const TIMESTAMP: u8 = 7;
        const DATE: u8 = 10;
        const TIME: u8 = 11;
        const DATETIME: u8 = 12;
        const DECIMAL: u8 = 246;
        const VAR_STRING: u8 = 253;
        match column_type {
            DECIMAL => {
                let ([precision, scale], digits) = data.split_first_chunk()?;
                self.push(values::decimal(digits, *precision, *scale)?)
            }
            TIMESTAMP | DATE | TIME | DATETIME => {
                let packed = signed(data.get(..8)?);
                let (fields, micros) = values::split_fraction(packed.unsigned_abs(), 3);
                let value = if column_type == TIME {
                    values::time(packed < 0, fields, micros)
                } else {
                    values::date_time(fields, micros)
                };
                let text = values::temporal_text(&value)?;
                self.string(if column_type == DATE { &text.as_bytes()[..10] } else { text.as_bytes() })
            }
            VAR_STRING => self.string(data),
            _ => {
                let lines: Vec<String> = data.chunks(57).map(|line| STANDARD.encode(line)).collect();
                self.string(format!("base64:type{column_type}:{}", lines.join("\n")).as_bytes())
            }
        }
    }

    fn string(&mut self, text: &[u8]) -> Option<()> {
        serde_json::to_writer(&mut self.text, &*String::from_utf8_lossy(text)).ok()
    }

    fn push(&mut self, value: impl std::fmt::Display) -> Option<()> {
        write!(self.text, "{value}").ok()
    }
}

/// Reads bytes that follow their length, which has seven bits in each byte.
fn variable_length(data: &[u8]) -> Option<&[u8]> {
    let mut input = ByteReader(data);
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.byte()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return input.take(length);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_and_self_referring_documents_are_rejected() {
        let document = [SMALL_ARRAY, 2, 0, 12, 0, INT16, 0xff, 0xff, STRING, 10, 0, 1, b'a'];
        assert_eq!(to_text(&document).unwrap(), br#"[-1, "a"]"#);
        assert!((1..document.len()).all(|length| to_text(&document[..length]).is_none()));
        assert_eq!(to_text(&[SMALL_ARRAY, 1, 0, 7, 0, SMALL_ARRAY, 0, 0]), None);
    }
}
