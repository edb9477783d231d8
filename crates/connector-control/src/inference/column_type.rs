//! Inferred types, and the rules by which the types of several values or files are merged.

use std::collections::HashMap;
use std::fmt;

use weir_formats::numbers::DecimalDigits;
use weir_types::{Code, Error, Result};

use super::dates::Candidates;

/// The maximum number of columns and nested fields in a schema.
pub(super) const FIELDS_MAX: usize = 4096;
/// The maximum number of types in a schema after references to named types are expanded.
pub(super) const TYPES_MAX: usize = 4 * FIELDS_MAX;
/// The maximum nesting depth of an inferred type.
pub(super) const DEPTH_MAX: usize = 16;
/// The maximum length of a name.
const NAME_BYTES_MAX: usize = 1024;
/// The number of distinct names above which a nested JSON object is a MAP instead of a ROW.
const ROW_FIELDS_MAX: usize = 200;
const DECIMAL_DIGITS_MAX: u8 = 38;
/// The width of the signed integers that a DOUBLE holds exactly.
pub(super) const DOUBLE_BITS: u8 = 54;

/// The type of the values seen so far. It is displayed as SQL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ColumnType {
    /// All values were NULL.
    #[default]
    Unknown,
    Boolean,
    Integer {
        bits: u8,
    },
    Float,
    Double,
    /// Finite numbers in a text format that are not all BIGINTs. They are DOUBLE unless that would change one of them.
    Fraction {
        digits: DecimalDigits,
        needs_decimal: bool,
    },
    Decimal {
        precision: u8,
        scale: u8,
    },
    String,
    Bytes,
    Date,
    Time {
        precision: u8,
    },
    Timestamp {
        precision: u8,
        has_zone: bool,
    },
    /// Strings that are dates or timestamps in some order of day and month, which has not been chosen yet.
    RegionalDate(Box<Candidates>),
    Array(Box<ColumnType>),
    Map(Box<[ColumnType; 2]>),
    Row(Box<Fields>),
}

/// The result of merging two types that have no common type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnConflict {
    /// STRING, which can hold any value of a text format.
    UseString,
    Fail,
}

impl ColumnType {
    /// Returns a DECIMAL type, or `None` if SQL has no such type.
    pub(super) fn decimal(precision: i64, scale: i64) -> Option<Self> {
        let precision = u8::try_from(precision).ok()?;
        let scale = u8::try_from(scale).ok()?;
        ((1..=DECIMAL_DIGITS_MAX).contains(&precision) && scale <= precision)
            .then_some(Self::Decimal { precision, scale })
    }

    /// Returns whether the values are numbers that neither a DOUBLE nor a DECIMAL holds exactly.
    pub(super) fn is_too_long(&self) -> bool {
        matches!(self, Self::Fraction { digits, needs_decimal: true } if digits.whole.saturating_add(digits.scale) > DECIMAL_DIGITS_MAX)
    }

    /// Widens this type so that it also holds the values of `other`.
    pub(super) fn merge(&mut self, other: Self, on_conflict: OnConflict) -> Result<()> {
        let is_text = on_conflict == OnConflict::UseString;
        match (&mut *self, other) {
            (_, Self::Unknown) => {}
            (Self::Unknown, other) => *self = other,
            (Self::Array(element), Self::Array(other)) => element.merge(*other, on_conflict)?,
            (Self::Map(parts), Self::Map(other)) => {
                parts.iter_mut().zip(*other).try_for_each(|(part, other)| part.merge(other, on_conflict))?;
            }
            (Self::Row(fields), Self::Row(other)) => fields.merge(*other, on_conflict)?,
            (Self::Map(parts), Self::Row(other)) if is_text => {
                parts[1].merge(other.into_common_type()?, on_conflict)?
            }
            (Self::Row(_), other @ Self::Map(_)) if is_text => {
                let row = std::mem::replace(self, other);
                self.merge(row, on_conflict)?;
            }
            (own, other) if matches!(*own, Self::RegionalDate(_)) || matches!(other, Self::RegionalDate(_)) => {
                let mut candidates = Candidates::of_type(std::mem::take(own));
                candidates.merge(Candidates::of_type(other))?;
                *own = candidates.into_type();
            }
            (own, other) => {
                *own = match own.widened(&other, is_text).or_else(|| other.widened(own, is_text)) {
                    Some(common) => common,
                    None if is_text => Self::String,
                    None => {
                        return Err(Error::new(Code::MalformedRecord, format!("the types {own} and {other} conflict"))
                            .with_hint(
                                "Read files with different schemas separately, or declare the columns that you need.",
                            ));
                    }
                };
            }
        }
        if is_text { self.turn_wide_row_into_map() } else { Ok(()) }
    }

    fn turn_wide_row_into_map(&mut self) -> Result<()> {
        if let Self::Row(fields) = self
            && fields.list.len() > ROW_FIELDS_MAX
        {
            *self = Self::Map(Box::new([Self::String, std::mem::take(fields).into_common_type()?]));
        }
        Ok(())
    }

    /// Returns a scalar type for the values of both types. The caller tries both orders of the arguments.
    fn widened(&self, other: &Self, is_text: bool) -> Option<Self> {
        match (self, other) {
            _ if self == other => Some(self.clone()),
            (Self::Integer { bits }, Self::Integer { bits: other }) if bits > other => Some(self.clone()),
            (Self::Double | Self::Float, Self::Integer { bits }) if *bits <= DOUBLE_BITS || !is_text => {
                Some(Self::Double)
            }
            (Self::Double, Self::Float | Self::Fraction { needs_decimal: false, .. }) => Some(Self::Double),
            (Self::Fraction { .. }, Self::Integer { bits }) => {
                let is_long = *bits > DOUBLE_BITS;
                let digits = DecimalDigits { whole: if is_long { 19 } else { 16 }, scale: 0 };
                self.widened(&Self::Fraction { digits, needs_decimal: is_long }, is_text)
            }
            (
                Self::Fraction { digits, needs_decimal },
                Self::Fraction { digits: other, needs_decimal: other_needs },
            ) => {
                let digits =
                    DecimalDigits { whole: digits.whole.max(other.whole), scale: digits.scale.max(other.scale) };
                Some(Self::Fraction { digits, needs_decimal: *needs_decimal || *other_needs })
            }
            (Self::Decimal { precision, scale }, Self::Decimal { precision: other_precision, scale: other_scale }) => {
                let whole_digits = (precision - scale).max(other_precision - other_scale);
                let scale = *scale.max(other_scale);
                Self::decimal((whole_digits + scale).into(), scale.into())
            }
            (Self::Time { precision }, Self::Time { precision: other }) if precision > other => Some(self.clone()),
            (
                Self::Timestamp { precision, has_zone },
                Self::Timestamp { precision: other, has_zone: other_has_zone },
            ) if precision > other && has_zone == other_has_zone => Some(self.clone()),
            (Self::Timestamp { has_zone: false, .. }, Self::Date) if is_text => Some(self.clone()),
            _ => None,
        }
    }

    fn find_regional_dates<'t>(&'t mut self, path: &str, found: &mut Vec<(String, &'t mut Self)>) {
        match self {
            Self::RegionalDate(_) => found.push((path.to_owned(), self)),
            Self::Array(element) => element.find_regional_dates(path, found),
            Self::Map(parts) => parts[1].find_regional_dates(path, found),
            Self::Row(fields) => {
                for (name, field) in &mut fields.list {
                    field.find_regional_dates(&format!("{path}.{name}"), found);
                }
            }
            _ => {}
        }
    }

    fn field_count(&self) -> usize {
        match self {
            Self::Array(element) => element.field_count(),
            Self::Map(parts) => parts.iter().map(Self::field_count).sum(),
            Self::Row(fields) => fields.field_count(),
            _ => 0,
        }
    }
}

impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean => f.write_str("BOOLEAN"),
            Self::Integer { bits: ..=8 } => f.write_str("TINYINT"),
            Self::Integer { bits: 9..=16 } => f.write_str("SMALLINT"),
            Self::Integer { bits: 17..=32 } => f.write_str("INT"),
            Self::Integer { .. } => f.write_str("BIGINT"),
            Self::Float => f.write_str("FLOAT"),
            Self::Double | Self::Fraction { needs_decimal: false, .. } => f.write_str("DOUBLE"),
            Self::Fraction { digits, .. } if !self.is_too_long() => {
                write!(f, "DECIMAL({DECIMAL_DIGITS_MAX}, {})", digits.scale)
            }
            Self::Decimal { precision, scale } => write!(f, "DECIMAL({precision}, {scale})"),
            Self::Unknown | Self::String | Self::Fraction { .. } | Self::RegionalDate(_) => f.write_str("STRING"),
            Self::Bytes => f.write_str("BYTES"),
            Self::Date => f.write_str("DATE"),
            Self::Time { precision } => write!(f, "TIME({precision})"),
            Self::Timestamp { precision, has_zone: false } => write!(f, "TIMESTAMP({precision})"),
            Self::Timestamp { precision, has_zone: true } => write!(f, "TIMESTAMP_LTZ({precision})"),
            Self::Array(element) => write!(f, "ARRAY<{element}>"),
            Self::Map(parts) => write!(f, "MAP<{}, {}>", parts[0], parts[1]),
            // Objects that were always empty are read as JSON text.
            Self::Row(fields) if fields.is_empty() => f.write_str("STRING"),
            Self::Row(fields) => {
                let fields = fields.iter().map(|(name, field)| format!("`{}` {field}", name.replace('`', "``")));
                write!(f, "ROW<{}>", fields.collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// The columns of a table or the fields of a ROW, in the order of their first appearance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Fields {
    list: Vec<(String, ColumnType)>,
    positions: HashMap<String, usize>,
}

impl Fields {
    /// Adds a field, or widens the field with that name.
    pub(super) fn add(&mut self, name: &str, field: ColumnType, on_conflict: OnConflict) -> Result<()> {
        if name.len() > NAME_BYTES_MAX {
            return Err(unsupported(format!("a name is longer than {NAME_BYTES_MAX} bytes")));
        }
        let position = self.positions.get(name).copied().unwrap_or(self.list.len());
        if position == self.list.len() {
            self.positions.insert(name.to_owned(), position);
            self.list.push((name.to_owned(), ColumnType::Unknown));
        }
        self.list[position].1.merge(field, on_conflict).map_err(|error| in_field(name, error))
    }

    pub(super) fn merge(&mut self, other: Self, on_conflict: OnConflict) -> Result<()> {
        other.list.into_iter().try_for_each(|(name, field)| self.add(&name, field, on_conflict))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(String, ColumnType)> {
        self.list.iter()
    }

    /// Returns the path and the type of each [`ColumnType::RegionalDate`], at any depth.
    pub(super) fn regional_dates(&mut self) -> Vec<(String, &mut ColumnType)> {
        let mut found = Vec::new();
        for (name, column) in &mut self.list {
            column.find_regional_dates(name, &mut found);
        }
        found
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.positions.contains_key(name)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Fails if there are more than [`FIELDS_MAX`] fields, including nested ones.
    pub(super) fn check_size(&self) -> Result<()> {
        if self.field_count() > FIELDS_MAX { Err(too_many_fields()) } else { Ok(()) }
    }

    fn field_count(&self) -> usize {
        self.list.iter().map(|(_, field)| 1 + field.field_count()).sum()
    }

    fn into_common_type(self) -> Result<ColumnType> {
        let mut common = ColumnType::Unknown;
        self.list.into_iter().try_for_each(|(_, field)| common.merge(field, OnConflict::UseString))?;
        Ok(common)
    }
}

/// Adds the name of a field to an error about its type.
pub(super) fn in_field(name: &str, error: Error) -> Error {
    Error { message: format!("field {name:.100}: {}", error.message), ..error }
}

/// Creates the error for a schema that has no equivalent in SQL.
pub(super) fn unsupported(message: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, message).with_hint("Declare a table with the columns that you need.")
}

pub(super) fn too_many_fields() -> Error {
    unsupported(format!("there are more than {FIELDS_MAX} columns and fields"))
}

pub(super) fn too_deep() -> Error {
    unsupported(format!("the type is nested more than {DEPTH_MAX} levels deep"))
}
