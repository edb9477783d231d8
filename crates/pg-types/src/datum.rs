//! The values of all types.
//!
//! Invariant: `Eq`, `Ord` and `Hash` follow PostgreSQL's operator classes for two values of one type, with NULL last. Equal
//! values can look different, as `1.0` and `1.00` do.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::json::Json;
use crate::numbers::Numeric;
use crate::time::{Date, Interval, Time, TimeTz, Timestamp};
use crate::{Result, SqlState};

/// The size of the largest value that a function may compute.
pub const VALUE_BYTES_MAX: usize = 64 << 20;

/// Fails if a value of this size must not be allocated.
pub fn check_size(bytes: usize) -> Result<()> {
    if bytes > VALUE_BYTES_MAX {
        return Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error(format!("a value exceeds {VALUE_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// A value. Its type is known from the expression that computes it. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub enum Datum {
    /// NULL.
    #[default]
    Null,
    /// A `boolean`.
    Bool(bool),
    /// An integer of any width, an `xid`, an `oid` or one of its aliases.
    Int(i64),
    /// A `double precision`, or a `real` after its exact conversion.
    Float(f64),
    /// A `numeric`.
    Numeric(Numeric),
    /// A `text`, `varchar`, `name`, `"char"`, `json`, `jsonpath` or `unknown`, or a value that only system catalogs have.
    Text(Arc<str>),
    /// A `character`, whose trailing spaces are insignificant.
    Padded(Arc<str>),
    /// A `bytea`, or the 16 bytes of a `uuid`.
    Bytes(Arc<[u8]>),
    /// A `jsonb`.
    Jsonb(Arc<Json>),
    /// A `date`.
    Date(Date),
    /// A `time`.
    Time(Time),
    /// A `time with time zone`.
    TimeTz(TimeTz),
    /// A `timestamp`, or a `timestamptz` in UTC.
    Timestamp(Timestamp),
    /// An `interval`.
    Interval(Interval),
    /// An array, an `int2vector` or an `oidvector`. A map is an array of records, each with a key and a value.
    Array(Arc<Array>),
    /// The fields of a record.
    Record(Arc<[Datum]>),
}

/// The extent of an array in one dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dimension {
    /// The number of subscripts.
    pub length: usize,
    /// The first subscript.
    pub lower_bound: i32,
}

/// A rectangular array.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Array {
    /// The elements. The last subscript varies fastest.
    pub elements: Vec<Datum>,
    /// The dimensions, of which an empty array has none.
    pub dimensions: Vec<Dimension>,
}

impl Array {
    /// Creates an array of one dimension whose first subscript is `lower_bound`.
    pub fn starting_at(lower_bound: i32, elements: Vec<Datum>) -> Self {
        let dimension = (!elements.is_empty()).then_some(Dimension { length: elements.len(), lower_bound });
        Self { elements, dimensions: dimension.into_iter().collect() }
    }
}

impl Datum {
    /// Creates an array of one dimension.
    pub fn array(elements: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        Array::starting_at(1, elements.into_iter().map(Into::into).collect()).into()
    }

    /// Returns whether the value is NULL.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns the characters of a string.
    pub fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) | Self::Padded(text) = self { Some(text) } else { None }
    }

    /// Returns the value of an integer.
    pub fn as_int(&self) -> Option<i64> {
        if let Self::Int(value) = self { Some(*value) } else { None }
    }

    /// Returns the approximate memory of the value, as if it shared none.
    pub fn size_bytes(&self) -> usize {
        const ALLOCATION_BYTES: usize = 24;
        let heap_bytes = match self {
            Self::Text(text) | Self::Padded(text) => ALLOCATION_BYTES + text.len(),
            Self::Bytes(bytes) => ALLOCATION_BYTES + bytes.len(),
            Self::Numeric(number) => number.heap_bytes(),
            Self::Jsonb(json) => json.size_bytes(),
            Self::Array(array) => 4 * ALLOCATION_BYTES + array.elements.iter().map(Self::size_bytes).sum::<usize>(),
            Self::Record(fields) => ALLOCATION_BYTES + fields.iter().map(Self::size_bytes).sum::<usize>(),
            _ => 0,
        };
        size_of::<Self>() + heap_bytes
    }
}

impl Ord for Datum {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Int(left), Self::Int(right)) => left.cmp(right),
            (Self::Text(left), Self::Text(right)) => left.cmp(right),
            (Self::Bool(left), Self::Bool(right)) => left.cmp(right),
            // NaN is equal to itself, and greater than all numbers.
            (Self::Float(left), Self::Float(right)) => {
                left.partial_cmp(right).unwrap_or_else(|| left.is_nan().cmp(&right.is_nan()))
            }
            (Self::Numeric(left), Self::Numeric(right)) => left.cmp(right),
            (Self::Padded(left), Self::Padded(right)) => left.trim_end_matches(' ').cmp(right.trim_end_matches(' ')),
            (Self::Bytes(left), Self::Bytes(right)) => left.cmp(right),
            (Self::Jsonb(left), Self::Jsonb(right)) => left.cmp(right),
            (Self::Date(left), Self::Date(right)) => left.cmp(right),
            (Self::Time(left), Self::Time(right)) => left.cmp(right),
            (Self::TimeTz(left), Self::TimeTz(right)) => left.cmp(right),
            (Self::Timestamp(left), Self::Timestamp(right)) => left.cmp(right),
            (Self::Interval(left), Self::Interval(right)) => left.cmp(right),
            (Self::Array(left), Self::Array(right)) => left.cmp(right),
            (Self::Record(left), Self::Record(right)) => left.cmp(right),
            // The binder gives both values one type, so one of them is NULL.
            _ => self.is_null().cmp(&other.is_null()),
        }
    }
}

impl PartialOrd for Datum {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Datum {
    fn eq(&self, other: &Self) -> bool {
        // Unlike the order, equality is also defined between types, because plans compare their constants.
        match (self, other) {
            (Self::Array(left), Self::Array(right)) => left == right,
            (Self::Record(left), Self::Record(right)) => left == right,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other) && self.cmp(other).is_eq(),
        }
    }
}

impl Eq for Datum {}

impl Hash for Datum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Null => state.write_u8(0),
            Self::Bool(value) => value.hash(state),
            Self::Int(value) => value.hash(state),
            Self::Float(value) if value.is_nan() => state.write_u8(1),
            // The sum turns a negative zero into a positive one.
            Self::Float(value) => (value + 0.0).to_bits().hash(state),
            Self::Numeric(value) => value.hash(state),
            Self::Text(value) => value.hash(state),
            Self::Padded(value) => value.trim_end_matches(' ').hash(state),
            Self::Bytes(value) => value.hash(state),
            Self::Jsonb(value) => value.hash(state),
            Self::Date(value) => value.hash(state),
            Self::Time(value) => value.hash(state),
            Self::TimeTz(value) => value.hash(state),
            Self::Timestamp(value) => value.hash(state),
            Self::Interval(value) => value.hash(state),
            Self::Array(value) => value.hash(state),
            Self::Record(value) => value.hash(state),
        }
    }
}

macro_rules! datum_from {
    ($($source:ty => $variant:ident),* $(,)?) => {$(
        impl From<$source> for Datum {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}

datum_from! {
    bool => Bool, i16 => Int, i32 => Int, u32 => Int, i64 => Int, f32 => Float, f64 => Float, Numeric => Numeric,
    &str => Text, String => Text, Arc<str> => Text, Vec<u8> => Bytes, Json => Jsonb, Date => Date, Time => Time,
    TimeTz => TimeTz, Timestamp => Timestamp, Interval => Interval, Array => Array,
}

impl<T: Into<Datum>> From<Option<T>> for Datum {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
