//! The functions that treat a string as a sequence of characters, and a `bytea` as a sequence of bytes.

use super::{bytes_of, clamp, integer, offset_of};
use crate::params::{BPCHAR, BYTEA, INT4, TEXT};
use crate::{Accumulator, Call, Datum, Error, Param, Registry, Result, SqlState, Type, cast, check_size};

pub(super) fn register(registry: &mut Registry) {
    for sequence in [TEXT, BYTEA] {
        registry.scalar("||", &[sequence; 2], sequence, |call| concatenate(call.arguments, call.result_type));
        registry.scalar("length", &[sequence], INT4, |call| Ok(integer(length(call.get(0)))));
        registry.scalar("bit_length", &[sequence], INT4, |call| Ok(integer(8 * bytes_of(call.get(0)).len())));
        registry.scalar("position", &[sequence; 2], INT4, position);
        for parameters in [&[sequence, INT4][..], &[sequence, INT4, INT4]] {
            registry.scalar("substr", parameters, sequence, substring);
            registry.scalar("substring", parameters, sequence, substring);
            registry.scalar("overlay", &[&[sequence], parameters].concat(), sequence, overlay);
        }
        let create = || Box::new(Concatenation::default()) as Box<dyn Accumulator>;
        registry.aggregate("string_agg", &[sequence; 2], sequence, create).accepts_nulls();
    }
    for operands in [[TEXT, Param::AnyNonArray], [Param::AnyNonArray, TEXT]] {
        registry.scalar("||", &operands, TEXT, |call| {
            let text = |index| cast::convert(call.get(index), call.type_of(index), &Type::TEXT, call.context);
            concatenate(&[text(0)?, text(1)?], &Type::TEXT)
        });
    }
    for (name, operand) in [
        ("length", BPCHAR),
        ("char_length", TEXT),
        ("char_length", BPCHAR),
        ("character_length", TEXT),
        ("character_length", BPCHAR),
    ] {
        registry.scalar(name, &[operand], INT4, |call| Ok(integer(length(call.get(0)))));
    }
    for operand in [TEXT, BPCHAR, BYTEA] {
        registry.scalar("octet_length", &[operand], INT4, |call| Ok(integer(bytes_of(call.get(0)).len())));
    }
    registry.scalar("strpos", &[TEXT; 2], INT4, position);
}

fn length(value: &Datum) -> usize {
    match value {
        Datum::Text(text) => text.chars().count(),
        Datum::Padded(text) => text.trim_end_matches(' ').chars().count(),
        _ => bytes_of(value).len(),
    }
}

/// Returns the part from the position `start` to just before the position `end`, which count from one.
fn slice(value: &Datum, start: i64, end: i64) -> Datum {
    let skipped = clamp(start - 1);
    let count = clamp(end - 1).saturating_sub(skipped);
    if let Some(text) = value.as_text() {
        let rest = &text[offset_of(text, skipped)..];
        return rest[..offset_of(rest, count)].into();
    }
    let rest = bytes_of(value).get(skipped..).unwrap_or_default();
    Datum::Bytes(rest.get(..count).unwrap_or(rest).into())
}

/// Returns a `text` or a `bytea` with these bytes.
pub(super) fn from_bytes(bytes: &[u8], data_type: &Type) -> Result<Datum> {
    if *data_type == Type::BYTEA {
        return Ok(Datum::Bytes(bytes.into()));
    }
    std::str::from_utf8(bytes).map(Datum::from).map_err(|error| Error::internal(error.to_string()))
}

fn concatenate(parts: &[Datum], data_type: &Type) -> Result<Datum> {
    let size = parts.iter().map(|part| bytes_of(part).len()).sum();
    check_size(size)?;
    let mut bytes = Vec::with_capacity(size);
    for part in parts {
        bytes.extend_from_slice(bytes_of(part));
    }
    from_bytes(&bytes, data_type)
}

fn position(call: &Call<'_>) -> Result<Datum> {
    let offset = memchr::memmem::find(bytes_of(call.get(0)), bytes_of(call.get(1)));
    let preceding = |offset: usize| call.get(0).as_text().map_or(offset, |text| text[..offset].chars().count());
    Ok(integer(offset.map_or(0, |offset| preceding(offset) + 1)))
}

fn negative_length() -> Error {
    SqlState::SUBSTRING_ERROR.error("negative substring length not allowed")
}

fn substring(call: &Call<'_>) -> Result<Datum> {
    let start = call.int(1)?;
    match call.get(2).as_int() {
        Some(..0) => Err(negative_length()),
        count => Ok(slice(call.get(0), start, count.map_or(i64::MAX, |count| start + count))),
    }
}

fn overlay(call: &Call<'_>) -> Result<Datum> {
    let start = call.int(2)?;
    if start <= 0 {
        return Err(negative_length());
    }
    let end = start + call.get(3).as_int().unwrap_or_else(|| length(call.get(1)) as i64);
    if end > i32::MAX.into() {
        return Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("integer out of range"));
    }
    let parts = [slice(call.get(0), 1, start), call.get(1).clone(), slice(call.get(0), end, i64::MAX)];
    concatenate(&parts, call.result_type)
}

/// The state of `string_agg`.
#[derive(Default)]
struct Concatenation(Option<Vec<u8>>);

impl Accumulator for Concatenation {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        if call.get(0).is_null() {
            return Ok(());
        }
        let value = bytes_of(call.get(0));
        let delimiter = if self.0.is_some() { bytes_of(call.get(1)) } else { &[] };
        let bytes = self.0.get_or_insert_default();
        check_size(bytes.len() + delimiter.len() + value.len())?;
        bytes.extend_from_slice(delimiter);
        bytes.extend_from_slice(value);
        Ok(())
    }

    fn finish(&mut self, call: &Call<'_>) -> Result<Datum> {
        self.0.as_ref().map_or(Ok(Datum::Null), |bytes| from_bytes(bytes, call.result_type))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.0.as_ref().map_or(0, Vec::capacity)
    }
}
