//! A version of a materialized table as queries read it.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use weir_pg_catalog::{Column, Index, RowSource, Table};
use weir_pg_types::Type;
use weir_pg_types::arrow::{contains_numeric_type, type_of};
use weir_types::materialized::MaterializedTable;

use super::scope::schema_and_name;
use crate::error::StatementResult;
use crate::replica::TableVersion;

pub(super) struct StoredTable {
    pub(super) version: Arc<TableVersion>,
    columns: Vec<Column>,
    indexes: Vec<Arc<dyn Index>>,
}

impl StoredTable {
    pub(super) fn new(version: Arc<TableVersion>) -> Self {
        Self { columns: columns_of(&version.definition), indexes: version.indexes(), version }
    }
}

impl Table for StoredTable {
    fn name(&self) -> &str {
        schema_and_name(&self.version.definition.name).1
    }

    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn primary_key(&self) -> &[usize] {
        self.version.definition.primary_key()
    }

    fn row_estimate(&self) -> u64 {
        self.version.row_estimate()
    }

    fn scan(self: Arc<Self>, columns: &[usize]) -> StatementResult<Box<dyn RowSource>> {
        Ok(self.version.scan().project(columns))
    }

    fn indexes(&self) -> &[Arc<dyn Index>] {
        &self.indexes
    }
}

pub(super) fn columns_of(table: &MaterializedTable) -> Vec<Column> {
    let column = |field: &FieldRef| {
        let (data_type, modifier) = type_of(field.data_type());
        Column { modifier, ..Column::new(field.name(), data_type) }
    };
    table.schema.fields().iter().map(column).collect()
}

/// Returns the type in which clients of Arrow receive a stored column, unless its numbers must be given one scale.
pub(super) fn unchanged_type(field: &FieldRef) -> Option<DataType> {
    Some(field.data_type().clone()).filter(|data_type| !contains_numeric_type(data_type))
}

/// Returns whether a type is a row, a map, or an array of anything but scalars.
pub(super) fn is_nested(data_type: &Type) -> bool {
    data_type.element().unwrap_or(data_type).scalar().is_none()
}
