//! The specification of sinks.

use std::collections::BTreeMap;

use arrow_schema::Schema;
use serde::Serialize;

use super::ConnectorSpec;
use super::validate::Columns;
use crate::error::{Error, Result};
use crate::materialized::TableLineage;

/// Writes a table.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SinkSpec {
    /// The table's name in the script.
    pub table: String,
    /// The connector that receives the rows.
    pub connector: ConnectorSpec,
    /// For each column that is a metadata column: its index and the metadata key.
    pub metadata: BTreeMap<usize, String>,
    /// Columns of the declared primary key.
    pub primary_key: Vec<usize>,
    /// Whether the input has `-U` rows only for the sink's undo log, so that the table must not receive them.
    pub ignores_update_before: bool,
    /// The id and the inputs of a materialized table. They do not affect its rows.
    #[serde(skip_serializing_if = "TableLineage::is_empty")]
    pub lineage: TableLineage,
}

impl SinkSpec {
    /// The internal option in which the planner lists columns for the connector, one per line. A row with a NULL in any
    /// of them is dropped. Table definitions cannot set it.
    pub const DROPPED_NULLS: &str = "not-null-enforcer.drop";

    /// Returns the columns in which a NULL causes the row to be dropped.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a listed column is not in `schema`.
    pub fn dropped_nulls(&self, schema: &Schema) -> Result<Vec<usize>> {
        let column = |name| {
            let found = schema.fields().iter().position(|field| field.name() == name);
            found.ok_or_else(|| Error::invalid(format!("table {} has no column {name} to check for NULLs", self.table)))
        };
        self.dropped_null_names().map(column).collect()
    }

    fn dropped_null_names(&self) -> std::str::Lines<'_> {
        self.connector.options.get(Self::DROPPED_NULLS).map_or("", String::as_str).lines()
    }

    /// Returns a column whose NULLs only one of two versions of a sink drops. `schema` is that of this, the older one, so
    /// a column that has been checked does not count.
    pub fn changed_null_handling<'a>(&'a self, schema: &Schema, new: &'a Self) -> Option<&'a str> {
        let drops = |sink: &Self, name: &str| sink.dropped_null_names().any(|dropped| dropped == name);
        let was_checked = |name: &str| schema.field_with_name(name).is_ok_and(|field| !field.is_nullable());
        let mut names = self.dropped_null_names().chain(new.dropped_null_names());
        names.find(|name| drops(self, name) != drops(new, name) && !was_checked(name))
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        columns.in_range(self.metadata.keys().chain(&self.primary_key).copied(), columns.own)?;
        columns.produces(columns.inputs.first().copied().unwrap_or(0))
    }
}
