//! The transforms by which a table is partitioned, and their notation in `PARTITIONED BY`.

use std::fmt;
use std::sync::LazyLock;

use regex::Regex;
use weir_types::connector::PARTITIONED_BY;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

/// A function from the value of a column to that of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transform {
    /// The value itself.
    Identity,
    /// NULL.
    Void,
    /// A hash below this number.
    Bucket(u32),
    /// A prefix of this length, or a multiple of this number.
    Truncate(u32),
    /// The year.
    Year,
    /// The month.
    Month,
    /// The date.
    Day,
    /// The hour.
    Hour,
}

impl Transform {
    fn new(name: &str, argument: Option<&str>) -> Option<Self> {
        let number = || argument?.parse().ok().filter(|number| (1..=i32::MAX as u32).contains(number));
        Some(match (name.to_ascii_lowercase().as_str(), argument) {
            ("bucket", _) => Self::Bucket(number()?),
            ("truncate", _) => Self::Truncate(number()?),
            ("identity", None) => Self::Identity,
            ("void", None) => Self::Void,
            ("year" | "years", None) => Self::Year,
            ("month" | "months", None) => Self::Month,
            ("day" | "days" | "date", None) => Self::Day,
            ("hour" | "hours", None) => Self::Hour,
            _ => return None,
        })
    }

    /// Parses the name that table metadata has, such as `bucket[16]`.
    pub fn from_stored_name(stored: &str) -> Option<Self> {
        match stored.split_once('[') {
            Some((name, rest)) => Self::new(name, Some(rest.strip_suffix(']')?)),
            None => Self::new(stored, None),
        }
    }

    /// Returns the name that table metadata has.
    pub fn stored_name(self) -> String {
        self.argument().map_or_else(|| self.name().to_owned(), |number| format!("{}[{number}]", self.name()))
    }

    /// Returns the name without the argument.
    pub fn name(self) -> &'static str {
        match self {
            Self::Identity => "identity",
            Self::Void => "void",
            Self::Bucket(_) => "bucket",
            Self::Truncate(_) => "truncate",
            Self::Year => "year",
            Self::Month => "month",
            Self::Day => "day",
            Self::Hour => "hour",
        }
    }

    fn argument(self) -> Option<u32> {
        if let Self::Bucket(number) | Self::Truncate(number) = self { Some(number) } else { None }
    }
}

/// One item of `PARTITIONED BY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionItem {
    /// The function.
    pub transform: Transform,
    /// The name of its column.
    pub column: String,
}

impl PartitionItem {
    /// Parses the option [`PARTITIONED_BY`].
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if it is malformed or has an unknown transform.
    pub fn all_of(table: &ConnectorSpec) -> Result<Vec<Self>> {
        let mut rest = table.text(PARTITIONED_BY).unwrap_or_default().trim();
        let mut items = Vec::new();
        while !rest.is_empty() {
            let (item, length) = Self::first_of(rest).ok_or_else(|| {
                Error::invalid(format!("a table cannot be partitioned by {rest}")).with_hint(
                    "Write a column, year(column), month(column), day(column), hour(column), bucket(N, column) or \
                     truncate(N, column).",
                )
            })?;
            items.push(item);
            rest = &rest[length..];
        }
        Ok(items)
    }

    /// Returns the first item of a list, and its length with the comma.
    fn first_of(list: &str) -> Option<(Self, usize)> {
        static ITEM: LazyLock<Option<Regex>> = LazyLock::new(|| {
            let name = r"(`(?:[^`]|``)+`|[^\s`(),]+)";
            Regex::new(&format!(r"^{name}\s*(?:\(\s*{name}\s*(?:,\s*{name}\s*)?\))?\s*(?:,\s*|$)")).ok()
        });
        let found = ITEM.as_ref()?.captures(list)?;
        let (transform, column) = match [1, 2, 3].map(|group| found.get(group).map(|part| part.as_str())) {
            [Some(column), None, _] => (Transform::Identity, column),
            [Some(name), Some(column), None] => (Transform::new(name, None)?, column),
            [Some(name), Some(first), Some(second)] => match Transform::new(name, Some(first)) {
                Some(transform) => (transform, second),
                None => (Transform::new(name, Some(second))?, first),
            },
            _ => return None,
        };
        let unquoted = column.strip_prefix('`').and_then(|name| name.strip_suffix('`')).unwrap_or(column);
        Some((Self { transform, column: unquoted.replace("``", "`") }, found.get(0)?.end()))
    }
}

impl fmt::Display for PartitionItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = self.column.chars().all(|character| character.is_alphanumeric() || character == '_');
        let column = if is_plain { self.column.clone() } else { format!("`{}`", self.column.replace('`', "``")) };
        match (self.transform, self.transform.argument()) {
            (Transform::Identity, _) => f.write_str(&column),
            (transform, Some(number)) => write!(f, "{}({number}, {column})", transform.name()),
            (transform, None) => write!(f, "{}({column})", transform.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(list: &str) -> Result<String> {
        let table =
            ConnectorSpec { kind: crate::iceberg::KIND, options: [(PARTITIONED_BY.into(), list.into())].into() };
        Ok(Vec::from_iter(PartitionItem::all_of(&table)?.iter().map(ToString::to_string)).join(", "))
    }

    #[test]
    fn the_notations_of_spark_and_trino_are_accepted() {
        assert_eq!(parsed("DAYS(ts),bucket(id, 16), `a,``b`").unwrap(), "day(ts), bucket(16, id), `a,``b`");
        for invalid in ["week(ts)", "bucket(id)", "bucket(0, id)", "day(1, ts)", "a b", "day(ts"] {
            assert!(parsed(invalid).is_err(), "{invalid}");
        }
    }
}
