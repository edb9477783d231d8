//! The conditions that the planner passes to a JDBC scan or lookup.
//!
//! The job evaluates every condition again. The database may therefore return too many rows, but never too few.

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_types::connector::settings::{Setting, SettingName};
use weir_types::graph::ConnectorSpec;

/// The internal option that holds a [`Pushdown`].
pub const PUSHDOWN: Setting<Pushdown> = Setting::json(SettingName::Pushdown);

/// The part of a query that the database evaluates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pushdown {
    /// A condition that all needed rows satisfy.
    pub filter: Option<Predicate>,
    /// The keys by which a lookup join queries the table: the index of each among the join's keys, and its column.
    pub lookup_keys: Vec<(usize, String)>,
}

impl Pushdown {
    /// Stores the conditions in the options of a table.
    pub fn store(&self, table: &mut ConnectorSpec) {
        if *self != Self::default() {
            table.set(&PUSHDOWN, self);
        }
    }

    /// Returns the conditions that are stored in the options of a table.
    pub fn of(table: &ConnectorSpec) -> Self {
        table.setting(&PUSHDOWN).unwrap_or_default()
    }
}

/// A condition on the declared columns of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Predicate {
    /// All of the conditions hold.
    And(Vec<Predicate>),
    /// One of the conditions holds.
    Or(Vec<Predicate>),
    /// The column equals one of the constants.
    In(String, Vec<Constant>),
    /// The column is at least the constant.
    AtLeast(String, Constant),
    /// The column is at most the constant.
    AtMost(String, Constant),
    /// The column is NULL.
    IsNull(String),
    /// The column is not NULL.
    IsNotNull(String),
}

/// A value that is not NULL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Constant {
    /// A truth value.
    Boolean(bool),
    /// An exact number in decimal notation.
    Number(String),
    /// A character string.
    Text(String),
    /// A binary string.
    Bytes(Vec<u8>),
    /// A date or a timestamp, in microseconds since the epoch.
    Micros(i64),
}

impl fmt::Display for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::And(parts) => f.write_str(&join(parts, " AND ")),
            Self::Or(parts) => write!(f, "({})", join(parts, " OR ")),
            Self::In(column, values) => write!(f, "{column} IN ({})", join(values, ", ")),
            Self::AtLeast(column, value) => write!(f, "{column} >= {value}"),
            Self::AtMost(column, value) => write!(f, "{column} <= {value}"),
            Self::IsNull(column) => write!(f, "{column} IS NULL"),
            Self::IsNotNull(column) => write!(f, "{column} IS NOT NULL"),
        }
    }
}

impl fmt::Display for Constant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Number(number) => f.write_str(number),
            Self::Text(text) => write!(f, "'{text}'"),
            Self::Bytes(bytes) => write!(f, "{bytes:02x?}"),
            Self::Micros(micros) => write!(f, "epoch + {micros} us"),
        }
    }
}

fn join(items: &[impl fmt::Display], separator: &str) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}
