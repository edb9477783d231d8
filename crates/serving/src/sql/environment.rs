//! The tables and the functions to which the names in a query refer.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::DataType;
use weir_pg_catalog::{SystemCatalog, Table};
use weir_pg_sql::bind::{Environment, ForeignCall, View, bind_query};
use weir_pg_sql::plan::{Expr, OutputColumn, Query, TableRef};
use weir_pg_sql::syntax::{ParsedQuery, TableName};
use weir_pg_types::{Context, Function, SqlState, Type};

use super::foreign;
use super::rows::ResultColumn;
use super::scope::Scope;
use super::table::{StoredTable, unchanged_type};
use super::views::{Source, divergence};
use crate::error::StatementResult;

/// The object to which a name refers.
pub(super) enum Relation {
    /// A system table, or a writable table with the changes of the transaction.
    System(Arc<dyn Table>),
    Stored(Arc<StoredTable>),
    View(Box<PlainView>),
}

/// A view with the versions of its tables.
pub(super) struct PlainView {
    name: String,
    has_postgres_dialect: bool,
    column_names: Vec<String>,
    /// The source text of the query.
    pub(super) text: String,
    query: ParsedQuery,
    environment: QueryEnvironment,
}

impl PlainView {
    /// Returns the columns of the view.
    pub(super) fn columns(&self) -> StatementResult<Vec<ResultColumn>> {
        let query = self.environment.bind(&self.query, &[])?;
        let mut columns: Vec<_> = query.output.iter().map(|column| self.environment.result_column(column)).collect();
        columns.iter_mut().zip(&self.column_names).for_each(|(column, name)| column.name = name.as_str().into());
        Ok(columns)
    }
}

pub(super) struct QueryEnvironment {
    pub(super) context: Context,
    pub(super) catalog: Arc<SystemCatalog>,
    relations: HashMap<TableName, Relation>,
    /// The `ROW` types that come from Weir's tables and functions, as opposed to the records that the query constructs.
    row_types: RefCell<HashSet<Type>>,
}

impl QueryEnvironment {
    pub(super) fn new(catalog: Arc<SystemCatalog>, context: Context) -> Self {
        Self { context, catalog, relations: HashMap::new(), row_types: RefCell::default() }
    }

    /// Makes a relation known under a name.
    pub(super) fn add(&mut self, name: TableName, relation: Relation) {
        if let Relation::Stored(table) = &relation {
            table.columns().iter().for_each(|column| self.record_row_types(&column.data_type));
        }
        self.relations.insert(name, relation);
    }

    /// Chooses the versions that a session reads of a table, or of the tables of a view.
    pub(super) fn relation(&self, scope: &Scope, source: Source<'_>) -> StatementResult<Relation> {
        let name = source.name().to_owned();
        let pending = scope.pending.as_ref().filter(|_| scope.settings.savepoint().is_none());
        if let Source::Table(table) = &source
            && let Some(pending) = pending.filter(|pending| pending.changes(table.definition()))
        {
            return Ok(Relation::System(Arc::clone(pending) as _));
        }
        let expansion = match source {
            Source::Table(table) => return Ok(Relation::Stored(Arc::new(StoredTable::new(scope.version(table)?)))),
            Source::View(expansion) => *expansion,
        };
        let mut environment = Self::new(Arc::clone(&self.catalog), self.context.clone());
        for (name, source) in expansion.sources {
            environment.add(name, self.relation(scope, source)?);
        }
        let view = PlainView {
            name,
            has_postgres_dialect: expansion.view.has_postgres_dialect,
            column_names: expansion.column_names,
            text: expansion.text.to_owned(),
            query: expansion.query,
            environment,
        };
        Ok(Relation::View(Box::new(view)))
    }

    pub(super) fn bind(&self, query: &ParsedQuery, parameter_types: &[Type]) -> StatementResult<Query> {
        let mut query = bind_query(query, parameter_types, self)?;
        foreign::adopt_strftime_patterns(&mut query, &self.context);
        Ok(query)
    }

    /// Returns a warning for each view whose rows may be different in a job.
    pub(super) fn divergent_views(&self) -> StatementResult<Vec<String>> {
        let mut warnings = Vec::new();
        for PlainView { name, query, environment, .. } in self.views().filter(|view| !view.has_postgres_dialect) {
            let query = environment.bind(query, &[]).map_err(|error| {
                let error = SqlState::FEATURE_NOT_SUPPORTED
                    .error(format!("only a job can read view {name}"))
                    .with_detail(&error.report().message);
                error.with_hint("Read it in `weir sql`, or create a materialized table from it.")
            })?;
            warnings.extend(divergence(&query).map(|part| {
                format!("view {name} uses {part}, which follows PostgreSQL's rules here, but Flink's in a job")
            }));
        }
        Ok(warnings)
    }

    pub(super) fn has_views(&self) -> bool {
        self.views().next().is_some()
    }

    fn views(&self) -> impl Iterator<Item = &PlainView> {
        self.relations
            .values()
            .filter_map(|relation| if let Relation::View(view) = relation { Some(&**view) } else { None })
    }

    fn is_row_type(&self, record: &Type) -> bool {
        self.row_types.borrow().contains(record) || self.views().any(|view| view.environment.is_row_type(record))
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
            record @ Type::Record(_) => self.is_row_type(record),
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
        self.relations.values().find_map(|relation| match relation {
            Relation::Stored(own) if std::ptr::addr_eq(Arc::as_ptr(own), Arc::as_ptr(&table.0)) => {
                unchanged_type(own.version.schema().fields().get(position)?)
            }
            Relation::View(view) => view.environment.stored_type(table, position),
            _ => None,
        })
    }
}

impl Environment for QueryEnvironment {
    fn context(&self) -> &Context {
        &self.context
    }

    fn table(&self, name: &TableName) -> StatementResult<Option<Arc<dyn Table>>> {
        Ok(match self.relations.get(name) {
            Some(Relation::System(table)) => Some(Arc::clone(table)),
            Some(Relation::Stored(table)) => Some(Arc::clone(table) as _),
            Some(Relation::View(_)) | None => None,
        })
    }

    fn view(&self, name: &TableName) -> Option<View<'_>> {
        let Relation::View(view) = self.relations.get(name)? else { return None };
        Some(View { query: &view.query, column_names: &view.column_names, environment: &view.environment })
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
