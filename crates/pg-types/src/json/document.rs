//! One view of `json` and `jsonb`, so that the functions that only read them are written once.

use std::borrow::Cow;

use super::value::{Json, Kind};
use super::{invalid_argument, parse_index, reader, resolve_index};
use crate::{Call, Datum, Result, check_size};

/// A JSON value, or a part of one.
#[derive(Clone, Copy)]
pub(super) enum Document<'a> {
    /// Valid text. Only a scalar may have white space, and only before it.
    Text(&'a str),
    Binary(&'a Json),
}

impl<'a> Document<'a> {
    /// Returns the first argument of a call.
    pub(super) fn argument(call: &Call<'a>) -> Result<Self> {
        match call.get(0) {
            Datum::Jsonb(json) => Ok(Self::Binary(json)),
            _ => Ok(Self::Text(call.text(0)?.trim_ascii())),
        }
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Text(text) => reader::kind(text.trim_ascii_start()),
            Self::Binary(json) => json.kind(),
        }
    }

    /// Returns the members of an object, or the elements of an array with empty keys. Fails if the value is not of this kind.
    pub(super) fn parts(self, kind: Kind) -> Result<Vec<(Cow<'a, str>, Self)>> {
        if self.kind() != kind {
            return Err(invalid_argument(format!("expected a JSON {}, but found {}", kind.name(), self.kind().name())));
        }
        let mut parts = Vec::new();
        match self {
            Self::Text(text) => reader::visit_parts(text, &mut |key, value| {
                parts.push((key, Self::Text(value)));
                check_size(size_of_val(&parts[..]))
            })?,
            Self::Binary(json) => {
                let keys = json.members().iter().map(|(key, _)| &**key).chain(std::iter::repeat(""));
                parts.extend(keys.map(Cow::from).zip(json.children().map(Self::Binary)));
            }
        }
        Ok(parts)
    }

    /// Returns the value of the last member with a key, if this is an object.
    pub(super) fn field(self, key: &str) -> Result<Option<Self>> {
        match self {
            Self::Binary(json) => Ok(json.field(key).map(Self::Binary)),
            Self::Text(_) if self.kind() != Kind::Object => Ok(None),
            Self::Text(text) => {
                let mut found = None;
                reader::visit_parts(text, &mut |name, value| {
                    if name == key {
                        found = Some(Self::Text(value));
                    }
                    Ok(())
                })?;
                Ok(found)
            }
        }
    }

    /// Returns an element, if this is an array. A scalar `jsonb` is its own only element.
    pub(super) fn element(self, index: i64) -> Result<Option<Self>> {
        Ok(match (self, self.kind()) {
            (Self::Text(_), Kind::Array) => {
                let parts = self.parts(Kind::Array)?;
                resolve_index(index, parts.len()).and_then(|position| parts.get(position)).map(|part| part.1)
            }
            (Self::Text(_), _) | (_, Kind::Object) => None,
            (Self::Binary(json), _) => {
                let elements = json.as_elements();
                resolve_index(index, elements.len()).and_then(|position| elements.get(position)).map(Self::Binary)
            }
        })
    }

    /// Follows a path of keys and indexes.
    pub(super) fn descend(mut self, path: &[Datum]) -> Result<Option<Self>> {
        for step in path {
            let Some(step) = step.as_text() else { return Ok(None) };
            let part = match parse_index(step) {
                Some(index) if self.kind() == Kind::Array => self.element(index)?,
                _ => self.field(step)?,
            };
            let Some(part) = part else { return Ok(None) };
            self = part;
        }
        Ok(Some(self))
    }

    /// Returns the value as a `json` or a `jsonb`, whichever it came from.
    pub(super) fn to_datum(self) -> Datum {
        match self {
            Self::Text(text) => text.into(),
            Self::Binary(json) => json.clone().into(),
        }
    }

    /// Returns the characters of a string, NULL for `null`, and the JSON text of any other value.
    pub(super) fn to_text(self) -> Result<Datum> {
        Ok(match (self, self.kind()) {
            (_, Kind::Null) => Datum::Null,
            (Self::Text(text), Kind::String) => {
                reader::unescape(&text[..text.len() - 1].trim_ascii_start()[1..])?.as_ref().into()
            }
            (Self::Text(text), _) => text.into(),
            (Self::Binary(Json::String(string)), _) => string.clone().into(),
            (Self::Binary(json), _) => json.to_string().into(),
        })
    }
}
