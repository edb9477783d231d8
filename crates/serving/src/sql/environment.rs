//! The tables and the functions to which the names in a query refer.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::DataType;
use weir_pg_catalog::{SystemCatalog, Table};
use weir_pg_sql::bind::{Environment, ForeignCall};
use weir_pg_sql::plan::{Expr, OutputColumn, TableRef};
use weir_pg_sql::syntax::TableName;
use weir_pg_types::{Context, Function, Type};

use super::foreign;
use super::rows::ResultColumn;
use super::table::StoredTable;
use crate::error::StatementResult;

/// The table to which a name refers.
pub(super) enum Relation {
    System(Arc<dyn Table>),
    Stored(Arc<StoredTable>),
}

pub(super) struct QueryEnvironment {
    pub(super) context: Context,
    catalog: Arc<SystemCatalog>,
    relations: HashMap<TableName, Relation>,
    /// The `ROW` types that come from Weir's tables and functions, as opposed to the records that the query constructs.
    row_types: RefCell<HashSet<Type>>,
}

impl QueryEnvironment {
    pub(super) fn new(context: Context, catalog: Arc<SystemCatalog>, relations: HashMap<TableName, Relation>) -> Self {
        let environment = Self { context, catalog, relations, row_types: RefCell::default() };
        let columns = environment.stored_tables().flat_map(|table| table.columns());
        columns.for_each(|column| environment.record_row_types(&column.data_type));
        environment
    }

    fn stored_tables(&self) -> impl Iterator<Item = &Arc<StoredTable>> {
        self.relations.values().filter_map(|relation| match relation {
            Relation::Stored(table) => Some(table),
            Relation::System(_) => None,
        })
    }

    fn record_row_types(&self, data_type: &Type) {
        match data_type {
            Type::Scalar(_) => {}
            Type::Array(element) => self.record_row_types(element),
            Type::Map(key, value) => [key, value].into_iter().for_each(|part| self.record_row_types(part)),
            Type::Record(fields) => {
                self.row_types.borrow_mut().insert(data_type.clone());
                fields.iter().for_each(|field| self.record_row_types(&field.data_type));
            }
        }
    }

    /// Describes a column of the query's result.
    pub(super) fn result_column(&self, column: &OutputColumn) -> ResultColumn {
        let is_sent_as_json = match column.data_type.element().unwrap_or(&column.data_type) {
            Type::Scalar(_) => false,
            record @ Type::Record(_) => self.row_types.borrow().contains(record),
            Type::Array(_) | Type::Map(..) => true,
        };
        ResultColumn {
            name: Arc::clone(&column.name),
            data_type: column.data_type.clone(),
            modifier: column.modifier,
            is_sent_as_json,
            stored_type: column.origin.as_ref().and_then(|(table, position)| self.stored_type(table, *position)),
        }
    }

    fn stored_type(&self, table: &TableRef, position: usize) -> Option<DataType> {
        let table = self.stored_tables().find(|own| std::ptr::addr_eq(Arc::as_ptr(own), Arc::as_ptr(&table.0)))?;
        Some(table.version.schema().fields().get(position)?.data_type().clone())
    }
}

impl Environment for QueryEnvironment {
    fn context(&self) -> &Context {
        &self.context
    }

    fn table(&self, name: &TableName) -> StatementResult<Option<Arc<dyn Table>>> {
        Ok(self.relations.get(name).map(|relation| match relation {
            Relation::System(table) => Arc::clone(table),
            Relation::Stored(table) => Arc::clone(table) as _,
        }))
    }

    fn functions(&self, name: &str) -> Vec<Arc<Function>> {
        self.catalog.functions(name)
    }

    fn foreign_function(&self, name: &str, arguments: &[Expr]) -> StatementResult<Option<ForeignCall>> {
        let call = foreign::function(name, arguments, &self.context)?;
        Ok(call.inspect(|call| self.record_row_types(&call.result_type)))
    }

    fn foreign_syntax(&self, sql: &str, operands: &[Expr]) -> StatementResult<Option<ForeignCall>> {
        let call = foreign::syntax(sql, operands, &self.context)?;
        self.record_row_types(&call.result_type);
        Ok(Some(call))
    }
}
