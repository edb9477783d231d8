//! Persistent SQL objects that scripts share: databases, functions, tables and views. Each is stored as the statement
//! that creates it.
//!
//! A later release parses these statements again, as it does with users' scripts.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The kind of a named SQL object. Objects of later kinds can depend on objects of earlier kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectKind {
    /// A database, which consists only of a name.
    Database,
    /// A function.
    Function,
    /// A table.
    Table,
    /// A view. A table and a view cannot have the same name.
    View,
}

impl ObjectKind {
    /// All kinds, in dependency order.
    pub const ALL: [Self; 4] = [Self::Database, Self::Function, Self::Table, Self::View];

    /// Returns whether objects of the two kinds conflict if they have the same name.
    pub fn shares_names_with(self, other: Self) -> bool {
        let is_table = |kind| matches!(kind, Self::Table | Self::View);
        self == other || (is_table(self) && is_table(other))
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Database => "database",
            Self::Function => "function",
            Self::Table => "table",
            Self::View => "view",
        })
    }
}

/// The definition of a named SQL object.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The object's kind.
    pub kind: ObjectKind,
    /// The object's name, qualified as `database.name` unless it is in the default database.
    pub name: String,
    /// The statement that creates the object. For a database it is empty, except that the default database of a
    /// JDBC catalog holds the statement that creates the catalog.
    pub text: String,
    /// The current database at the time of the declaration. Unqualified table names in the statement are resolved in
    /// it.
    pub database: String,
    /// The persistent objects that the statement names. Earlier releases did not record them.
    #[serde(default)]
    pub inputs: Inputs,
}

/// The objects to which the names in a definition refer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inputs {
    /// The tables, views and materialized tables.
    pub relations: BTreeSet<String>,
    /// The user-defined functions, with their names as they were declared.
    pub functions: BTreeSet<String>,
}

impl Inputs {
    /// Adds the objects of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.relations.extend(other.relations.iter().cloned());
        self.functions.extend(other.functions.iter().cloned());
    }
}

/// Omits the statement, which can contain secrets.
impl fmt::Debug for Declaration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Declaration")
            .field("kind", &self.kind)
            .field("name", &self.name)
            .field("database", &self.database)
            .finish_non_exhaustive()
    }
}

/// A change that a statement makes to the declared objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeclarationChange {
    /// Creates an object.
    Create(Declaration),
    /// Replaces the definition of an object.
    Replace(Declaration),
    /// Drops an object.
    Drop {
        /// The object's kind.
        kind: ObjectKind,
        /// The object's name.
        name: String,
    },
}

/// The state of an interactive SQL session, excluding the persistent objects that it has declared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// The options that were assigned with `SET`.
    pub settings: std::collections::BTreeMap<String, String>,
    /// The current database, or an empty string for the default database.
    pub database: String,
    /// Temporary tables, views and functions.
    pub temporary: Vec<Declaration>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_omits_the_statement() {
        let table = Declaration {
            kind: ObjectKind::Table,
            name: "t".into(),
            text: "sesame".into(),
            database: "d".into(),
            inputs: Inputs::default(),
        };
        assert_eq!(format!("{table:?}"), r#"Declaration { kind: Table, name: "t", database: "d", .. }"#);
    }
}
