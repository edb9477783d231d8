//! The values of `jsonb`, with their order and their text.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use super::{DEPTH_MAX, too_deep};
use crate::numbers::Numeric;
use crate::{Datum, Result, check_size};

/// A key with its value.
pub(super) type Member = (Arc<str>, Json);

/// A JSON value in normal form. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Json {
    /// JSON's `null`, which is not NULL.
    Null,
    /// A string.
    String(Arc<str>),
    /// A finite number.
    Number(Numeric),
    /// `true` or `false`.
    Bool(bool),
    /// An array.
    Array(Arc<[Json]>),
    /// An object. The keys are distinct, and are ordered by their length and then by their bytes.
    Object(Arc<[(Arc<str>, Json)]>),
}

/// The type of a JSON value, in the order of `jsonb`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Null,
    String,
    Number,
    Bool,
    Array,
    Object,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        ["null", "string", "number", "boolean", "array", "object"][self as usize]
    }

    pub(super) fn is_scalar(self) -> bool {
        self < Self::Array
    }
}

fn compare_keys(left: &str, right: &str) -> Ordering {
    (left.len(), left).cmp(&(right.len(), right))
}

impl Json {
    /// Creates an object. Of the members with the same key, the last one remains.
    pub(super) fn object(mut members: Vec<Member>) -> Self {
        members.reverse();
        members.sort_by(|left, right| compare_keys(&left.0, &right.0));
        members.dedup_by(|left, right| left.0 == right.0);
        Self::Object(members.into())
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Null => Kind::Null,
            Self::String(_) => Kind::String,
            Self::Number(_) => Kind::Number,
            Self::Bool(_) => Kind::Bool,
            Self::Array(_) => Kind::Array,
            Self::Object(_) => Kind::Object,
        }
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// Returns the members of an object. Other values have none.
    pub(super) fn members(&self) -> &[Member] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    /// Returns the elements of an array, or else the value itself as the only element.
    pub(super) fn as_elements(&self) -> &[Self] {
        if let Self::Array(elements) = self { elements } else { std::slice::from_ref(self) }
    }

    /// Returns the elements of an array or the values of an object.
    pub(super) fn children(&self) -> impl Iterator<Item = &Self> {
        let elements = if let Self::Array(elements) = self { &elements[..] } else { &[] };
        elements.iter().chain(self.members().iter().map(|(_, value)| value))
    }

    pub(super) fn field(&self, key: &str) -> Option<&Self> {
        let members = self.members();
        members.binary_search_by(|member| compare_keys(&member.0, key)).ok().map(|index| &members[index].1)
    }

    /// Returns the approximate memory of the value, as if it shared none.
    pub fn size_bytes(&self) -> usize {
        const ALLOCATION_BYTES: usize = 16;
        let own_bytes = match self {
            Self::Null | Self::Bool(_) => 0,
            Self::String(text) => ALLOCATION_BYTES + text.len(),
            Self::Number(number) => number.heap_bytes(),
            Self::Array(_) => ALLOCATION_BYTES,
            Self::Object(members) => members.iter().map(|(key, _)| 2 * ALLOCATION_BYTES + key.len()).sum(),
        };
        size_of::<Self>() + own_bytes + self.children().map(Self::size_bytes).sum::<usize>()
    }

    fn depth(&self) -> usize {
        usize::from(!self.kind().is_scalar()) + self.children().map(Self::depth).max().unwrap_or(0)
    }

    /// Returns a value that was combined from others, if it is within the limits on depth and size.
    pub(super) fn into_checked_datum(self) -> Result<Datum> {
        check_size(self.size_bytes())?;
        if self.depth() > DEPTH_MAX { Err(too_deep()) } else { Ok(self.into()) }
    }

    /// Appends the text. If it has a level of indentation, each element and member is on a line of its own.
    pub(super) fn write(&self, level: Option<usize>, text: &mut String) {
        let start_line = |level: usize, text: &mut String| {
            text.push('\n');
            text.extend(std::iter::repeat_n("    ", level));
        };
        let (opening, closing) = match self {
            Self::Null => return text.push_str("null"),
            Self::String(string) => return write_string(string, text),
            Self::Number(number) => return text.push_str(&number.to_string()),
            Self::Bool(value) => return text.push_str(if *value { "true" } else { "false" }),
            Self::Array(_) => ('[', ']'),
            Self::Object(_) => ('{', '}'),
        };
        text.push(opening);
        let inner_level = level.map(|level| level + 1);
        for (index, child) in self.children().enumerate() {
            if index > 0 {
                text.push_str(if level.is_some() { "," } else { ", " });
            }
            if let Some(level) = inner_level {
                start_line(level, text);
            }
            if let Some((key, _)) = self.members().get(index) {
                write_string(key, text);
                text.push_str(": ");
            }
            child.write(inner_level, text);
        }
        if let Some(level) = level {
            start_line(level, text);
        }
        text.push(closing);
    }

    /// Compares two values within arrays or objects.
    fn compare_nested(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::String(left), Self::String(right)) => left.cmp(right),
            (Self::Number(left), Self::Number(right)) => left.cmp(right),
            (Self::Bool(left), Self::Bool(right)) => left.cmp(right),
            (Self::Array(left), Self::Array(right)) if left.len() == right.len() => {
                first_difference(left.iter().zip(&**right).map(|(left, right)| left.compare_nested(right)))
            }
            (Self::Object(left), Self::Object(right)) if left.len() == right.len() => {
                let compare = |(left, right): (&Member, &Member)| {
                    left.0.cmp(&right.0).then_with(|| left.1.compare_nested(&right.1))
                };
                first_difference(left.iter().zip(&**right).map(compare))
            }
            _ => self.kind().cmp(&other.kind()).then_with(|| self.children().count().cmp(&other.children().count())),
        }
    }
}

fn first_difference(mut orders: impl Iterator<Item = Ordering>) -> Ordering {
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

/// An empty array precedes all other values, except within an array or an object.
impl Ord for Json {
    fn cmp(&self, other: &Self) -> Ordering {
        other.as_elements().is_empty().cmp(&self.as_elements().is_empty()).then_with(|| self.compare_nested(other))
    }
}

impl PartialOrd for Json {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(None, &mut text);
        formatter.write_str(&text)
    }
}

/// Appends a string in double quotes.
pub(super) fn write_string(string: &str, text: &mut String) {
    text.push('"');
    for character in string.chars() {
        match character {
            '"' | '\\' => text.extend(['\\', character]),
            '\x08' => text.push_str("\\b"),
            '\x0c' => text.push_str("\\f"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            ..' ' => text.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => text.push(character),
        }
    }
    text.push('"');
}
