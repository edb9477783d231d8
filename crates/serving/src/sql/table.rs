//! A version of a materialized table as queries read it.

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::FieldRef;
use weir_pg_catalog::{Column, RowSource, Table};
use weir_pg_types::arrow::{append_rows, type_of, write_column};
use weir_pg_types::{Context, Datum, Type};
use weir_types::materialized::MaterializedTable;

use super::scope::schema_and_name;
use crate::error::StatementResult;
use crate::replica::{RowReader, TableVersion};

pub(super) struct StoredTable {
    pub(super) version: Arc<TableVersion>,
    columns: Vec<Column>,
    index_columns: Vec<usize>,
}

impl StoredTable {
    pub(super) fn new(version: Arc<TableVersion>) -> Self {
        let columns = columns_of(&version.definition);
        let mut index_columns = version.definition.hashed_columns();
        if !index_columns.iter().all(|column| has_one_encoding(&columns[*column].data_type)) {
            index_columns.clear();
        }
        Self { version, columns, index_columns }
    }

    /// Returns the columns of keys in their stored types. A rounded key only finds rows that the query then discards.
    fn key_columns(&self, keys: &[&Vec<Datum>]) -> StatementResult<Vec<ArrayRef>> {
        let column = |(place, column): (usize, &usize)| {
            let stored_type = self.version.schema().field(*column).data_type();
            let values = keys.iter().map(|key| &key[place]);
            write_column(values, &self.columns[*column].data_type, stored_type, &Context::default())
        };
        self.index_columns.iter().enumerate().map(column).collect()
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
        Ok(Box::new(Scan { reader: self.version.scan()?, columns: columns.to_vec() }))
    }

    fn index_columns(&self) -> &[usize] {
        &self.index_columns
    }

    fn lookup(self: Arc<Self>, columns: &[usize], keys: &[Vec<Datum>]) -> StatementResult<Box<dyn RowSource>> {
        let mut keys: Vec<&Vec<Datum>> = keys.iter().collect();
        let key_columns = self.key_columns(&keys).or_else(|_| {
            // No row has a key that its columns cannot hold.
            keys.retain(|key| self.key_columns(&[key]).is_ok());
            self.key_columns(&keys)
        })?;
        Ok(Box::new(Scan { reader: self.version.lookup(&key_columns)?, columns: columns.to_vec() }))
    }
}

struct Scan {
    reader: RowReader,
    columns: Vec<usize>,
}

impl RowSource for Scan {
    fn next_batch(&mut self, values: &mut Vec<Datum>) -> StatementResult<Option<usize>> {
        let Some(batch) = self.reader.next().transpose()? else { return Ok(None) };
        let columns: Vec<ArrayRef> = self.columns.iter().map(|column| Arc::clone(batch.rows.column(*column))).collect();
        append_rows(&columns, values)?;
        Ok(Some(batch.rows.num_rows()))
    }
}

pub(super) fn columns_of(table: &MaterializedTable) -> Vec<Column> {
    let column = |field: &FieldRef| {
        let (data_type, modifier) = type_of(field.data_type());
        Column { modifier, ..Column::new(field.name(), data_type) }
    };
    table.schema.fields().iter().map(column).collect()
}

/// Returns whether a type is a row, a map, or an array of anything but scalars.
pub(super) fn is_nested(data_type: &Type) -> bool {
    data_type.element().unwrap_or(data_type).scalar().is_none()
}

/// Returns whether the equal values of a type are stored as equal bytes, which `0.0` and `-0.0` are not.
fn has_one_encoding(data_type: &Type) -> bool {
    data_type.scalar().is_some() && ![Type::FLOAT4, Type::FLOAT8, Type::INTERVAL].contains(data_type)
}
