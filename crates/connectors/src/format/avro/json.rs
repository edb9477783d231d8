//! Converts between Avro's JSON and binary encodings, so that the decoder and encoder only handle binary. Also converts
//! schema defaults, which use nearly the same JSON syntax.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use super::super::DecodeError;
use super::input::Input;
use super::schema::{Id, Kind, Schema};
use super::write::{push_bytes, push_count, push_long};

/// The maximum nesting depth of a value.
const DEPTH_MAX: usize = 64;

/// The maximum number of bytes of JSON that are read to expand one default. A default can omit fields that have defaults
/// themselves, so a small schema can describe a huge or infinite value.
const DEFAULT_BYTES_MAX: usize = 1 << 20;

/// Appends the binary encoding of a field's default. The default of a union is an untagged value of one of its
/// branches.
pub(super) fn write_default(schema: &Schema, id: Id, value: &Value, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    Writer { schema, names_branches: false, budget: Cell::new(DEFAULT_BYTES_MAX) }.write(id, &value.to_string(), out, 0)
}

/// Converts a JSON-encoded record to binary, and appends it to `out`.
pub(super) fn to_binary(schema: &Schema, record: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let record = std::str::from_utf8(record).map_err(|_| DecodeError::of("the data is not valid UTF-8"))?;
    let whole: &RawValue = serde_json::from_str(record)
        .map_err(|error| DecodeError::of(format!("the record is not valid JSON: {error}")))?;
    Writer { schema, names_branches: true, budget: Cell::new(usize::MAX) }.write(schema.root, whole.get(), out, 0)
}

struct Writer<'a> {
    schema: &'a Schema,
    /// Whether a union value is wrapped in an object whose only key names the branch.
    names_branches: bool,
    /// The number of bytes of JSON that may still be read.
    budget: Cell<usize>,
}

/// The members of an object as raw JSON, so that numbers keep all their digits.
type Members<'a> = BTreeMap<String, &'a RawValue>;

impl Writer<'_> {
    /// Appends the binary encoding of the JSON `value`.
    fn write(&self, id: Id, value: &str, out: &mut Vec<u8>, depth: usize) -> Result<(), DecodeError> {
        let kind = &self.schema.of(id).kind;
        let misfit = || {
            let shown: String = value.chars().take(100).collect();
            DecodeError::of(format!("{shown} is not a valid {}", kind.name()))
        };
        let text = || serde_json::from_str::<String>(value).map_err(|_| misfit());
        // JSON numbers cannot represent infinities or NaN, so these arrive as strings.
        let float = || value.trim_matches('"').parse::<f64>().map_err(|_| misfit());
        if depth > DEPTH_MAX {
            return Err(DecodeError::of(format!("nested deeper than {DEPTH_MAX} levels")));
        }
        let Some(budget) = self.budget.get().checked_sub(value.len()) else {
            return Err(DecodeError::of(format!("a default expands to more than {DEFAULT_BYTES_MAX} bytes")));
        };
        self.budget.set(budget);
        match kind {
            Kind::Null if value == "null" => {}
            Kind::Null => return Err(misfit()),
            Kind::Boolean => out.push(u8::from(value.parse::<bool>().map_err(|_| misfit())?)),
            Kind::Int | Kind::Long => push_long(value.parse().map_err(|_| misfit())?, out),
            Kind::Float => {
                let value: f32 = value.trim_matches('"').parse().map_err(|_| misfit())?;
                out.extend_from_slice(&value.to_le_bytes());
            }
            Kind::Double => out.extend_from_slice(&float()?.to_le_bytes()),
            Kind::String => push_bytes(text()?.as_bytes(), out),
            Kind::Bytes => push_bytes(&latin_1(&text()?).ok_or_else(misfit)?, out),
            Kind::Fixed(size) => {
                out.extend_from_slice(&latin_1(&text()?).filter(|bytes| bytes.len() == *size).ok_or_else(misfit)?);
            }
            Kind::Enum(symbols) => {
                let symbol = text()?;
                let place = symbols.iter().position(|known| *known == symbol).ok_or_else(misfit)?;
                push_long(place as i64, out);
            }
            Kind::Array(inner) => {
                let elements: Vec<&RawValue> = serde_json::from_str(value).map_err(|_| misfit())?;
                push_count(elements.len(), out);
                elements.iter().try_for_each(|element| self.write(*inner, element.get(), out, depth + 1))?;
                out.push(0);
            }
            Kind::Map(inner) => {
                let entries: Members<'_> = serde_json::from_str(value).map_err(|_| misfit())?;
                push_count(entries.len(), out);
                for (key, value) in entries {
                    push_bytes(key.as_bytes(), out);
                    self.write(*inner, value.get(), out, depth + 1)?;
                }
                out.push(0);
            }
            Kind::Record(fields) => {
                let members: Members<'_> = serde_json::from_str(value).map_err(|_| misfit())?;
                for field in fields {
                    let written = match (members.get(&field.name), &field.default) {
                        (Some(value), _) => self.write(field.of, value.get(), out, depth + 1),
                        (None, Some(default)) if self.names_branches => {
                            write_default(self.schema, field.of, default, out)
                        }
                        (None, Some(default)) => self.write(field.of, &default.to_string(), out, depth + 1),
                        (None, None) => Err(DecodeError::of("the field is missing")),
                    };
                    written.map_err(|flaw| flaw.within(&field.name))?;
                }
            }
            Kind::Union(branches) => return self.branch(branches, value, out, depth),
        }
        Ok(())
    }

    fn branch(&self, branches: &[Id], value: &str, out: &mut Vec<u8>, depth: usize) -> Result<(), DecodeError> {
        let start = out.len();
        let is_null = value == "null";
        let named: Members<'_> = if self.names_branches && !is_null {
            serde_json::from_str(value).unwrap_or_default()
        } else {
            Members::new()
        };
        for (place, branch) in branches.iter().enumerate() {
            let of = self.schema.of(*branch);
            let value = match named.get(of.name()) {
                Some(value) => value.get(),
                None if self.names_branches && !is_null => continue,
                None => value,
            };
            push_long(place as i64, out);
            if self.write(*branch, value, out, depth + 1).is_ok() {
                return Ok(());
            }
            out.truncate(start);
        }
        let shown: String = value.chars().take(100).collect();
        Err(DecodeError::of(format!("{shown} matches no type of the union")))
    }
}

/// Decodes bytes from a JSON string in which each code point is one byte (ISO 8859-1).
fn latin_1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|next| u8::try_from(next).ok()).collect()
}

fn number(value: f64, text: String) -> String {
    match value {
        f64::INFINITY => "\"Infinity\"".to_owned(),
        f64::NEG_INFINITY => "\"-Infinity\"".to_owned(),
        value if value.is_nan() => "\"NaN\"".to_owned(),
        _ => text,
    }
}

/// How the value of a union appears in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unions {
    /// In an object that names its branch, as Avro's JSON encoding requires.
    Tagged,
    /// As the value alone.
    Plain,
}

/// Converts a binary-encoded value to JSON, and appends it to `out`.
pub(super) fn show(
    schema: &Schema,
    id: Id,
    unions: Unions,
    input: &mut Input<'_>,
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    let text = |text: &str, out: &mut Vec<u8>| out.extend_from_slice(Value::from(text).to_string().as_bytes());
    let codes = |bytes: &[u8]| bytes.iter().map(|byte| char::from(*byte)).collect::<String>();
    match &schema.of(id).kind {
        Kind::Null => out.extend_from_slice(b"null"),
        Kind::Boolean => out.extend_from_slice(input.boolean()?.to_string().as_bytes()),
        Kind::Int | Kind::Long => out.extend_from_slice(input.long()?.to_string().as_bytes()),
        Kind::Float => {
            let value = input.float()?;
            out.extend_from_slice(number(value.into(), value.to_string()).as_bytes());
        }
        Kind::Double => {
            let value = input.double()?;
            out.extend_from_slice(number(value, value.to_string()).as_bytes());
        }
        Kind::String => text(&String::from_utf8_lossy(input.bytes()?), out),
        Kind::Bytes => text(&codes(input.bytes()?), out),
        Kind::Fixed(size) => text(&codes(input.take(*size)?), out),
        Kind::Enum(symbols) => text(&symbols[input.choice(symbols.len())?], out),
        Kind::Array(inner) | Kind::Map(inner) => {
            let is_map = matches!(schema.of(id).kind, Kind::Map(_));
            out.push(if is_map { b'{' } else { b'[' });
            let mut is_first = true;
            input.elements(|input| {
                if !std::mem::take(&mut is_first) {
                    out.push(b',');
                }
                if is_map {
                    text(&String::from_utf8_lossy(input.bytes()?), out);
                    out.push(b':');
                }
                show(schema, *inner, unions, input, out)
            })?;
            out.push(if is_map { b'}' } else { b']' });
        }
        Kind::Record(fields) => {
            for (place, field) in fields.iter().enumerate() {
                out.push(if place == 0 { b'{' } else { b',' });
                text(&field.name, out);
                out.push(b':');
                show(schema, field.of, unions, input, out)?;
            }
            out.extend_from_slice(if fields.is_empty() { b"{}" } else { b"}" });
        }
        Kind::Union(branches) => {
            let branch = branches[input.choice(branches.len())?];
            let of = schema.of(branch);
            if unions == Unions::Plain || matches!(of.kind, Kind::Null) {
                return show(schema, branch, unions, input, out);
            }
            out.push(b'{');
            text(of.name(), out);
            out.push(b':');
            show(schema, branch, unions, input, out)?;
            out.push(b'}');
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_that_contains_itself_is_rejected() {
        let recursive = r#"{"type": "record", "name": "A", "fields": [{"name": "f", "type": "A", "default": {}}]}"#;
        let converted = Schema::parse(recursive).and_then(|schema| to_binary(&schema, b"{}", &mut Vec::new()));
        assert!(converted.is_err());
    }
}
