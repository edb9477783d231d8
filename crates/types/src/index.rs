//! Secondary indexes of materialized tables.
//!
//! The replicated log has only their definitions. Each query server builds their entries from its copy of the table.

use serde::{Deserialize, Serialize};

/// The definition of an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableIndex {
    /// The name, without a database. An index is in the database of its table.
    pub name: String,
    /// The table's name, prefixed with its database unless that is the default one.
    pub table: String,
    /// The columns by which the rows are ordered.
    pub columns: Vec<IndexColumn>,
}

/// A column of an index, with its order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexColumn {
    /// The name of the table's column.
    pub name: String,
    /// Whether larger values come first.
    pub is_descending: bool,
    /// Whether NULL comes before all other values.
    pub nulls_first: bool,
}

impl TableIndex {
    /// Returns the name, prefixed with the same database as that of the table.
    pub fn qualified_name(&self) -> String {
        match self.table.rsplit_once('.') {
            Some((database, _)) => format!("{database}.{}", self.name),
            None => self.name.clone(),
        }
    }
}
