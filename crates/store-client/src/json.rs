//! Validates JSON records and extracts their keys before they are sent.

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Checks that `record` is a single JSON object, and returns the raw JSON value of its member `name`. If the member
/// occurs more than once, the last value wins.
///
/// # Errors
/// The parser's error if the record is not a JSON object.
pub fn json_member<'r>(record: &'r [u8], name: Option<&str>) -> serde_json::Result<Option<&'r str>> {
    let Ok(text) = simdutf8::basic::from_utf8(record) else {
        // Let the parser report the position of the invalid UTF-8.
        return serde_json::from_slice::<&RawValue>(record).map(|_| None);
    };
    let mut text = serde_json::Deserializer::from_str(text);
    let found = text.deserialize_map(Member(name))?;
    text.end().map(|()| found.map(RawValue::get))
}

/// A visitor that scans an object and keeps only the last value of the named member.
#[derive(Clone, Copy)]
struct Member<'a>(Option<&'a str>);

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(is_wanted) = members.next_key_seed(IsNamed(self.0))? {
            if is_wanted {
                found = Some(members.next_value()?);
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

/// A visitor that compares a member's name without copying it.
struct IsNamed<'a>(Option<&'a str>);

impl<'de> DeserializeSeed<'de> for IsNamed<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, name: D) -> Result<bool, D::Error> {
        name.deserialize_str(self)
    }
}

impl Visitor<'_> for IsNamed<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<bool, E> {
        Ok(self.0 == Some(name))
    }
}
