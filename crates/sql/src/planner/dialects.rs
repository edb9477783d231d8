//! Chooses the dialect of a materialized table's definition, and binds its query.
//!
//! Invariant: a table that exists with Flink's rules keeps them, although its script may call it a view. The sink of a table
//! records if it has PostgreSQL's rules, which no table of an earlier release has.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::datatypes::DataType;
use sqlparser::ast::{Expr, Ident, Query, Visitor};
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_pg_types::arrow::type_of;
use weir_sql_visit::SyntaxTree;
use weir_types::Result;
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};

use super::Planner;
use super::declare::as_shown_in;
use crate::bind::{Context, Scope};
use crate::query::{Binder, with_all_rows_of_aggregates};
use crate::relations::{Column, Rel};
use crate::syntax::CreateTable;
use crate::syntax::dialect::Dialect;
use crate::syntax::materialized::CreateMaterialized;
use crate::syntax::postgres_clauses::{self, NameFolder};
use crate::tables::Entry;

/// The option of a sink whose table has PostgreSQL's rules.
const POSTGRES_RULES: &str = "$postgres-rules";

/// The length of the longest query that is bound a second time for a warning, which must not exhaust the planner's budget.
const COMPARED_QUERY_BYTES_MAX: usize = 4096;

/// The functions of Flink whose namesakes in queries give other results.
const AMBIGUOUS_FUNCTIONS: [&str; 2] = ["array_contains", "from_unixtime"];

/// The rows of a materialized table.
pub(super) struct Contents {
    pub(super) rel: Arc<Rel>,
    /// The statement's columns and key, with their names as `rel` has them.
    pub(super) definition: CreateTable,
    pub(super) dialect: Dialect,
}

/// Returns the names of a job's materialized tables that have Flink's rules.
pub fn flink_tables(graph: &JobGraph) -> impl Iterator<Item = String> {
    graph.operators.iter().filter_map(|operator| {
        let OperatorSpec::Sink(sink) = &operator.spec else { return None };
        let is_flink =
            sink.connector.kind.descriptor().is_materialized && sink.connector.text(POSTGRES_RULES).is_none();
        is_flink.then(|| sink.table.clone())
    })
}

/// Records the dialect of a table in its sink.
pub(super) fn record(sink: &mut ConnectorSpec, dialect: Dialect) {
    if dialect == Dialect::Postgres {
        sink.options.insert(POSTGRES_RULES.to_owned(), "true".to_owned());
    }
}

impl Planner<'_> {
    /// Binds the query of a definition.
    pub(super) fn contents(&self, statement: &CreateMaterialized, at: Location) -> Result<Contents> {
        let CreateMaterialized { definition, query, .. } = statement;
        let name = &definition.name.value;
        let exists_with_flink_rules = self.context.flink_tables.contains(name);
        let in_flink = || self.flink_contents(query.flink.as_ref().map_err(Clone::clone)?, definition, at);
        let Some(postgres_query) = &query.postgres else {
            let contents = in_flink()?;
            if !exists_with_flink_rules {
                self.warn_of_different_types(statement, &contents.rel, at);
            }
            return Ok(contents);
        };
        if exists_with_flink_rules {
            let kept = format!("materialized view {name} keeps Flink's rules, with which it was created");
            self.catalog.remark(format!("{kept}; for those of its SELECT, drop it and create it again"));
            return in_flink().map_err(|error| if error.detail.is_some() { error } else { error.with_detail(kept) });
        }
        let postgres_query = postgres_query.as_ref().map_err(Clone::clone);
        postgres_query.and_then(|query| self.postgres_contents(query, definition, at)).or_else(|error| {
            // Earlier releases accepted this statement.
            let contents = in_flink().map_err(|_| error.clone())?;
            self.catalog.remark(format!(
                "materialized view {name} follows Flink's rules, and can differ from its SELECT: {}",
                error.message
            ));
            Ok(contents)
        })
    }

    fn flink_contents(&self, query: &Query, definition: &CreateTable, at: Location) -> Result<Contents> {
        let rel = self.with_declared_columns(self.as_shown(self.written_query(query, at)?, at)?, definition, at)?;
        Ok(Contents { rel, definition: definition.clone(), dialect: Dialect::Flink })
    }

    fn postgres_contents(&self, query: &Query, definition: &CreateTable, at: Location) -> Result<Contents> {
        let mut folder = NameFolder { cased_names: self.cased_names(query) };
        let query =
            postgres_clauses::rewritten(query, &mut folder, &|name| self.catalog.functions.find(name).is_some());
        if let Some(name) = query.find_expression(ambiguous_function) {
            self.catalog
                .remark(format!("{name} is Flink's function in a materialized view, but DataFusion's in a query"));
        }
        let mut definition = definition.clone();
        let CreateTable { order, primary_key, columns, .. } = &mut definition;
        let names = order.iter_mut().chain(primary_key).chain(columns.iter_mut().map(|column| &mut column.name));
        names.for_each(|name| folder.fold(name));
        let time_zone = self.settings.view_time_zone.as_deref().unwrap_or(self.time_zone());
        let rel = Binder::new(&self.catalog, time_zone).in_dialect(Dialect::Postgres).query(&query, at)?;
        let rel = as_shown_in(time_zone, with_all_rows_of_aggregates(rel), at)?;
        let rel = self.with_declared_columns(self.with_types_of_tables(rel, at)?, &definition, at)?;
        Ok(Contents { rel, definition, dialect: Dialect::Postgres })
    }

    /// Makes text of the columns that hold only NULL, and of those whose types a table cannot record.
    fn with_types_of_tables(&self, rel: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
        if rel.columns.iter().all(|column| column.data_type != DataType::Null && column.lossy_type.is_none()) {
            return Ok(rel);
        }
        let cx = Context::new(Scope::nameless(&rel.columns), at, self.time_zone());
        let typed = |(index, column): (usize, &Column)| {
            let data_type = if column.data_type == DataType::Null { DataType::Utf8 } else { column.data_type.clone() };
            Ok((cx.cast(cx.column(index), &data_type)?.expr, Column { data_type, lossy_type: None, ..column.clone() }))
        };
        let columns = rel.columns.iter().enumerate().map(typed).collect::<Result<Vec<_>>>()?;
        Ok(rel.project(columns))
    }

    /// Returns the names of the tables that a query mentions in any case, and those of their columns and fields.
    fn cased_names(&self, query: &Query) -> BTreeSet<String> {
        let mut words = LowerCaseWords::default();
        let _never_breaks = query.walk(&mut words);
        let mut names = BTreeSet::new();
        for (name, entry) in self.catalog.entries.iter().chain(&self.catalog.materialized) {
            if name.rsplit('.').next().is_some_and(|own| words.0.contains(&own.to_lowercase())) {
                let (Entry::Table(_, rows) | Entry::View(rows)) = entry;
                names.extend(name.split('.').map(str::to_owned));
                rows.columns.iter().for_each(|column| add_names(&column.name, &column.data_type, &mut names));
            }
        }
        names
    }

    /// Warns of the columns of a new table that are of another kind than in a query. All whole numbers are one kind.
    fn warn_of_different_types(&self, statement: &CreateMaterialized, rel: &Rel, at: Location) {
        let CreateMaterialized { definition, query, text, .. } = statement;
        let is_short = text.query.as_ref().is_some_and(|text| text.len() <= COMPARED_QUERY_BYTES_MAX);
        // Resolving a user's function for other argument types would run its code.
        let (Ok(query), true) = (&query.flink, is_short && self.catalog.functions.entries.is_empty()) else { return };
        let Ok(view) = self.catalog.without_effects(|| self.postgres_contents(query, definition, at)) else { return };
        for (own, in_query) in rel.columns.iter().zip(&view.rel.columns) {
            let both = [&own.data_type, &in_query.data_type];
            let [own_type, query_type] = both.map(|data_type| type_of(data_type).0);
            if own_type != query_type && !both.into_iter().all(is_whole) && !own.data_type.is_nested() {
                self.catalog.remark(format!(
                    "column {} of materialized table {} is {} by Flink's rules, but {query_type} in a query; CREATE \
                     MATERIALIZED VIEW follows the rules of queries",
                    own.name,
                    definition.name.value,
                    types::name(&own.data_type)
                ));
            }
        }
    }
}

fn is_whole(data_type: &DataType) -> bool {
    types::decimal_of(data_type).is_some_and(|(_, scale)| scale == 0)
}

fn ambiguous_function(expr: &Expr) -> Option<String> {
    let Expr::Function(call) = expr else { return None };
    Some(call.name.to_string()).filter(|name| AMBIGUOUS_FUNCTIONS.contains(&name.as_str()))
}

fn add_names(name: &str, data_type: &DataType, names: &mut BTreeSet<String>) {
    names.insert(name.to_owned());
    match data_type {
        DataType::Struct(fields) => fields.iter().for_each(|field| add_names(field.name(), field.data_type(), names)),
        DataType::List(part) | DataType::Map(part, _) => add_names(name, part.data_type(), names),
        _ => {}
    }
}

#[derive(Default)]
struct LowerCaseWords(BTreeSet<String>);

impl Visitor for LowerCaseWords {
    type Break = ();

    fn pre_visit_ident(&mut self, name: &Ident) -> ControlFlow<()> {
        self.0.insert(name.value.to_lowercase());
        ControlFlow::Continue(())
    }
}
