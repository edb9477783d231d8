//! Encoding functions for strings and bytes: hexadecimal, binary, base64, URL encoding, and the character set
//! conversions ENCODE and DECODE.

use std::sync::Arc;

use arrow::array::{Array, AsArray, BinaryBuilder};
use arrow::compute::kernels::cast::cast;
use arrow::datatypes::{DataType, Int64Type};
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::{Engine, alphabet};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::hash::write_hex;
use super::temporal::{column, function};
use super::write::{TextWriter, texts};
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};

const STRING: Returns = Returns::Always(DataType::Utf8);
const BYTES: Returns = Returns::Always(DataType::Binary);
const TEXT: &[Param] = &[Param::Text];

pub(super) const FUNCTIONS: &[Definition] = &[
    function("bin", &[Param::Long], 1, STRING, Nulls::Propagate, bin).never_fails(),
    function(
        "hex",
        &[Param::Any],
        1,
        Returns::Computed(|types| {
            let given = types.first()?;
            (given.is_signed_integer() || matches!(given, DataType::Utf8 | DataType::Binary)).then_some(DataType::Utf8)
        }),
        Nulls::Propagate,
        hex,
    )
    .never_fails(),
    function("unhex", TEXT, 1, BYTES, Nulls::Maybe, |arguments| {
        let text = arguments.text(0)?;
        bytes(arguments, |row, out| Ok(text.get(row).and_then(|text| unhex(text, out))))
    })
    .never_fails(),
    function("to_base64", &[Param::Octets], 1, STRING, Nulls::Propagate, |arguments| {
        let bytes = arguments.octets(0)?;
        texts(arguments, |row, out| {
            STANDARD.encode_string(bytes.get(row)?, out);
            Some(())
        })
    })
    .never_fails(),
    function("from_base64", &[Param::Octets], 1, STRING, Nulls::Propagate, from_base64),
    // Kept for jobs from earlier releases. This version writes a byte order mark even for an empty string.
    function("encode", &[Param::Text, Param::Text], 2, BYTES, Nulls::Propagate, |arguments| encoded(arguments, true)),
    function("$encode", &[Param::Text, Param::Text], 2, BYTES, Nulls::Propagate, |arguments| encoded(arguments, false)),
    function("decode", &[Param::Bytes, Param::Text], 2, STRING, Nulls::Propagate, decode),
    function("url_encode", TEXT, 1, STRING, Nulls::Propagate, |arguments| {
        let text = arguments.text(0)?;
        texts(arguments, |row, out| {
            url_encode(text.get(row)?, out);
            Some(())
        })
    })
    .never_fails(),
    function("url_decode", TEXT, 1, STRING, Nulls::Maybe, |arguments| {
        let text = arguments.text(0)?;
        texts(arguments, |row, out| {
            out.push_str(&url_decode(text.get(row)?)?);
            Some(())
        })
    })
    .never_fails(),
];

/// Builds a binary column by calling `write` for each row. A row is null if `write` returns `None`.
fn bytes(
    arguments: &Arguments<'_>,
    write: impl Fn(usize, &mut Vec<u8>) -> Result<Option<()>>,
) -> Result<ColumnarValue> {
    let rows = arguments.rows_to_compute();
    let mut builder = BinaryBuilder::with_capacity(rows, rows * 16);
    let mut out = Vec::new();
    for row in 0..rows {
        out.clear();
        builder.append_option(write(row, &mut out)?.map(|()| &out));
    }
    arguments.finish(Arc::new(builder.finish()))
}

fn bin(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let numbers = arguments.numbers::<Int64Type>(0)?;
    texts(arguments, |row, out| {
        let number = numbers.get(row)?;
        let digits = 64 - (number as u64 | 1).leading_zeros();
        out.extend((0..digits).rev().map(|digit| if number >> digit & 1 == 1 { '1' } else { '0' }));
        Some(())
    })
}

/// Evaluates HEX. A number has no leading zeros, while strings and bytes get two digits per byte.
fn hex(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    if value.data_type().is_signed_integer() {
        let numbers = cast(&value, &DataType::Int64)?;
        let numbers = numbers.as_primitive::<Int64Type>();
        return texts(arguments, |row, out| {
            let number = numbers.is_valid(row).then(|| numbers.value(row))? as u64;
            let digits = (64 - (number | 1).leading_zeros()).div_ceil(4);
            let digit = |place: u32| char::from_digit((number >> (4 * place) & 15) as u32, 16);
            out.extend((0..digits).rev().filter_map(digit).map(|digit| digit.to_ascii_uppercase()));
            Some(())
        });
    }
    let bytes = cast(&value, &DataType::Binary)?;
    let bytes = bytes.as_binary::<i32>();
    texts(arguments, |row, out| {
        write_hex(bytes.is_valid(row).then(|| bytes.value(row))?, true, out);
        Some(())
    })
}

/// Decodes hexadecimal digits. If their count is odd, the first digit is replaced by a zero byte, as Flink documents.
fn unhex(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let digits = text.as_bytes();
    if !digits.iter().fold(true, |all, digit| all & digit.is_ascii_hexdigit()) {
        return None;
    }
    let digits = match digits.len() % 2 {
        0 => digits,
        _ => {
            out.push(0);
            &digits[1..]
        }
    };
    // Letters have bit 6 set, and the low bits of `a` and `A` are 1.
    let value = |digit: u8| (digit & 0xf) + 9 * (digit >> 6);
    out.extend(digits.as_chunks().0.iter().map(|&[high, low]| value(high) << 4 | value(low)));
    Some(())
}

fn from_base64(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let encoded = arguments.octets(0)?;
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 16);
    let mut bytes = Vec::new();
    for row in 0..rows {
        let Some(encoded) = encoded.get(row) else {
            writer.push(None);
            continue;
        };
        bytes.clear();
        // As in Java, padding must be either complete or absent.
        let is_cut = encoded.ends_with(b"=") && encoded.len() % 4 != 0;
        let decoded = AS_JAVA.decode_vec(encoded, &mut bytes);
        if is_cut || decoded.is_err() {
            return exec_err!("'{}' is not valid base64", String::from_utf8_lossy(encoded));
        }
        writer.push(Some(&String::from_utf8_lossy(&bytes)));
    }
    arguments.finish(writer.finish()?)
}

/// A base64 decoder that accepts missing padding and trailing bits after the last byte.
const AS_JAVA: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The character sets that every Java implementation supports.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Charset {
    Ascii,
    Latin1,
    Utf8,
    Utf16 { big_endian: bool, marked: bool },
}

fn charset(name: &str) -> Result<Charset> {
    let utf16 = |big_endian, marked| Charset::Utf16 { big_endian, marked };
    Ok(match name.to_ascii_uppercase().as_str() {
        "US-ASCII" | "ASCII" => Charset::Ascii,
        "ISO-8859-1" | "LATIN1" => Charset::Latin1,
        "UTF-8" | "UTF8" => Charset::Utf8,
        "UTF-16BE" => utf16(true, false),
        "UTF-16LE" => utf16(false, false),
        "UTF-16" => utf16(true, true),
        _ => {
            return exec_err!(
                "unknown character set '{name}'; supported: US-ASCII, ISO-8859-1, UTF-8, UTF-16BE, UTF-16LE and \
                 UTF-16"
            );
        }
    })
}

/// Evaluates ENCODE. Characters that the character set cannot represent become `?`.
fn encoded(arguments: &Arguments<'_>, marks_nothing: bool) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let charset = arguments.text(1)?;
    bytes(arguments, |row, out| match (text.get(row), charset.get(row)) {
        (Some(""), Some(name)) if !marks_nothing => self::charset(name).map(|_| Some(())),
        (Some(text), Some(charset)) => encode(text, charset, out).map(Some),
        _ => Ok(None),
    })
}

fn encode(text: &str, name: &str, out: &mut Vec<u8>) -> Result<()> {
    let narrow =
        |character: char, max: u8| u8::try_from(u32::from(character)).ok().filter(|byte| *byte <= max).unwrap_or(b'?');
    match charset(name)? {
        Charset::Utf8 => out.extend_from_slice(text.as_bytes()),
        Charset::Ascii => out.extend(text.chars().map(|character| narrow(character, 0x7f))),
        Charset::Latin1 => out.extend(text.chars().map(|character| narrow(character, 0xff))),
        Charset::Utf16 { big_endian, marked } => {
            let mark = marked.then_some(0xfeff);
            for unit in mark.into_iter().chain(text.encode_utf16()) {
                out.extend(if big_endian { unit.to_be_bytes() } else { unit.to_le_bytes() });
            }
        }
    }
    Ok(())
}

fn decode(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    let charsets = arguments.text(1)?;
    let bytes = value.as_binary::<i32>();
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 16);
    for row in 0..rows {
        match charsets.get(row) {
            Some(name) if bytes.is_valid(row) => {
                let charset = charset(name)?;
                writer.write(|out| {
                    decode_into(bytes.value(row), charset, out);
                    Some(())
                });
            }
            _ => writer.push(None),
        }
    }
    arguments.finish(writer.finish()?)
}

/// Appends the decoded bytes to `out`. Invalid sequences become U+FFFD.
fn decode_into(bytes: &[u8], charset: Charset, out: &mut String) {
    match charset {
        Charset::Utf8 => out.push_str(&String::from_utf8_lossy(bytes)),
        Charset::Ascii => out.extend(bytes.iter().map(|byte| match byte {
            ..=0x7f => char::from(*byte),
            _ => char::REPLACEMENT_CHARACTER,
        })),
        Charset::Latin1 => out.extend(bytes.iter().map(|byte| char::from(*byte))),
        Charset::Utf16 { big_endian, marked } => {
            let (big_endian, bytes) = match bytes {
                [0xfe, 0xff, rest @ ..] if marked => (true, rest),
                [0xff, 0xfe, rest @ ..] if marked => (false, rest),
                _ => (big_endian, bytes),
            };
            let unit = if big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
            let units = bytes.as_chunks().0.iter().copied().map(unit);
            out.extend(char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)));
            if !bytes.len().is_multiple_of(2) {
                out.push(char::REPLACEMENT_CHARACTER);
            }
        }
    }
}

/// Encodes a string as `application/x-www-form-urlencoded`, like Java's URLEncoder.
fn url_encode(text: &str, out: &mut String) {
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'-' | b'*' | b'_' => out.push(char::from(byte)),
            b' ' => out.push('+'),
            _ => {
                out.push('%');
                write_hex(&[byte], true, out);
            }
        }
    }
}

/// Decodes a URL-encoded string. Returns `None` if a `%` is not followed by two hexadecimal digits.
pub(super) fn url_decode(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some(special) = memchr::memchr2(b'+', b'%', rest) {
        bytes.extend_from_slice(&rest[..special]);
        let digit = |place: usize| char::from(*rest.get(special + place)?).to_digit(16);
        let (byte, length) = if rest[special] == b'+' { (b' ', 1) } else { ((digit(1)? << 4 | digit(2)?) as u8, 3) };
        bytes.push(byte);
        rest = &rest[special + length..];
    }
    bytes.extend_from_slice(rest);
    Some(String::from_utf8(bytes).unwrap_or_else(|invalid| String::from_utf8_lossy(invalid.as_bytes()).into_owned()))
}
