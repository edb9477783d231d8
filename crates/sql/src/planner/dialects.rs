//! Chooses the rules of a materialized table's definition or of a plain view, and binds its query.
//!
//! Invariant: a table keeps the [`Rules`] with which it was created, although its script may call it a view. The sink of a
//! table records the version of PostgreSQL's rules, and has no such record under Flink's.

use std::rc::Rc;
use std::sync::Arc;

use arrow::datatypes::DataType;
use sqlparser::ast::Query;
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_pg_types::arrow::{contains_numeric_type, type_of};
use weir_types::Result;
use weir_types::connector::settings::{Setting, SettingName};
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};

use super::Planner;
use super::declare::as_shown_in;
use crate::bind::postgres::numerics::FIXED_SCALE_HINT;
use crate::bind::{Context, Scope};
use crate::error::unsupported;
use crate::query::views::has_no_result;
use crate::query::{Binder, with_all_rows_of_aggregates, with_names, with_rows_for_empty_inputs};
use crate::relations::{Column, Rel};
use crate::syntax::dialect::Rules;
use crate::syntax::materialized::CreateMaterialized;
use crate::syntax::view::ViewBody;
use crate::syntax::{CreateTable, CreateView};
use crate::tables::view_queries::ViewQuery;

/// The option of a sink whose table has PostgreSQL's rules.
const POSTGRES_RULES: Setting<String> = Setting::text(SettingName::PostgresRules);

/// The value of that option for each version of the rules.
const VERSIONS: [(Rules, &str); 2] = [(Rules::EarlyPostgres, "true"), (Rules::Postgres, "2")];

/// The length of the longest query that is bound a second time for a warning, which must not exhaust the planner's budget.
const COMPARED_QUERY_BYTES_MAX: usize = 4096;

/// The rows of a materialized table.
pub(super) struct Contents {
    pub(super) rel: Arc<Rel>,
    /// The statement's columns and key, with their names as `rel` has them.
    pub(super) definition: CreateTable,
    pub(super) rules: Rules,
}

/// Returns the materialized tables of a job whose rules are not those of a new view.
pub fn earlier_rules(graph: &JobGraph) -> impl Iterator<Item = (String, Rules)> {
    graph.operators.iter().filter_map(|operator| {
        let OperatorSpec::Sink(sink) = &operator.spec else { return None };
        let version =
            VERSIONS.iter().find(|(_, version)| sink.connector.text_setting(&POSTGRES_RULES) == Some(*version));
        let rules = version.map_or(Rules::Flink, |(rules, _)| *rules);
        (sink.connector.kind.descriptor().is_materialized && rules != Rules::Postgres)
            .then(|| (sink.table.clone(), rules))
    })
}

/// Records the rules of a table in its sink.
pub(super) fn record(sink: &mut ConnectorSpec, rules: Rules) {
    let version = VERSIONS.iter().find(|(known, _)| *known == rules);
    if let Some((_, version)) = version {
        sink.set(&POSTGRES_RULES, &(*version).to_owned());
    }
}

impl Planner<'_> {
    /// Binds the query of a definition.
    pub(super) fn contents(&self, statement: &CreateMaterialized, at: Location) -> Result<Contents> {
        let CreateMaterialized { definition, query, .. } = statement;
        let name = &definition.name.value;
        let kept_rules = self.context.earlier_rules.get(name).copied();
        let in_flink = || self.flink_contents(query.flink.as_ref().map_err(Clone::clone)?, definition, at);
        let Some(postgres_query) = &query.postgres else {
            let contents = in_flink()?;
            if kept_rules != Some(Rules::Flink) {
                self.warn_of_different_types(statement, &contents.rel, at);
            }
            return Ok(contents);
        };
        let by_rules = |rules| match rules {
            Rules::Flink => in_flink(),
            _ => self.postgres_contents(postgres_query.as_ref().map_err(Clone::clone)?, definition, rules, at),
        };
        if let Some(rules) = kept_rules {
            let which = if rules == Rules::Flink { "Flink's rules" } else { "the rules that round quotients" };
            let kept = format!("materialized view {name} keeps {which}, with which it was created");
            self.catalog.remark(format!("{kept}; for those of its SELECT, drop it and create it again"));
            return by_rules(rules)
                .map_err(|error| if error.detail.is_some() { error } else { error.with_detail(kept) });
        }
        by_rules(Rules::Postgres).or_else(|error| {
            // Earlier releases accepted this statement.
            let contents = in_flink().map_err(|_| error.clone())?;
            if !has_no_result(&error) {
                return Err(error.with_detail("CREATE MATERIALIZED TABLE accepts the query, with Flink's rules."));
            }
            self.catalog.remark(format!(
                "materialized view {name} follows Flink's rules, because PostgreSQL's reject its query: {}",
                error.message
            ));
            Ok(contents)
        })
    }

    fn flink_contents(&self, query: &Query, definition: &CreateTable, at: Location) -> Result<Contents> {
        let rel = self.with_declared_columns(self.as_shown(self.written_query(query, at)?, at)?, definition, at)?;
        Ok(Contents { rel, definition: definition.clone(), rules: Rules::Flink })
    }

    fn postgres_contents(
        &self,
        query: &Query,
        definition: &CreateTable,
        rules: Rules,
        at: Location,
    ) -> Result<Contents> {
        let time_zone = self.settings.view_time_zone.as_deref().unwrap_or(self.time_zone());
        let (rel, folder) = Binder::new(&self.catalog, time_zone).by_rules(rules).postgres_query(query, at)?;
        let mut definition = definition.clone();
        let CreateTable { order, primary_key, columns, .. } = &mut definition;
        let names = order.iter_mut().chain(primary_key).chain(columns.iter_mut().map(|column| &mut column.name));
        names.for_each(|name| folder.fold(name));
        // A division by zero would fail the job of a script before its first row, whereas a group counts the failed row.
        let is_exact = self.group.is_some() && rules == Rules::Postgres;
        let rel =
            if is_exact { with_rows_for_empty_inputs(&[rel]).remove(0) } else { with_all_rows_of_aggregates(rel) };
        let rel = as_shown_in(time_zone, rel, at)?;
        let rel = self.with_declared_columns(self.with_types_of_tables(rel, at)?, &definition, at)?;
        let numerics = || rel.columns.iter().filter(|column| contains_numeric_type(&column.data_type));
        if let Some(key) = definition.primary_key.iter().find(|key| numerics().any(|it| it.name == key.value)) {
            return Err(unsupported(key.span.start, "a quotient or an average in a primary key", FIXED_SCALE_HINT));
        }
        Ok(Contents { rel, definition, rules })
    }

    /// Binds a plain view as jobs read it, and keeps its query for materialized views.
    pub(super) fn view_rows(&mut self, view: &CreateView, at: Location) -> Result<Arc<Rel>> {
        let binder = Binder::new(&self.catalog, self.time_zone()).within();
        let mut names = view.columns.clone();
        let (bound, resolved): (Result<_>, _) = self.catalog.view_queries.record(|| match &*view.body {
            ViewBody::Flink { flink, postgres } => Ok((binder.query(flink, at)?, Some(postgres.clone()))),
            ViewBody::Postgres(query) => {
                let (rel, folder) = binder.by_rules(Rules::Postgres).postgres_query(query, at)?;
                names.iter_mut().for_each(|name| folder.fold(name));
                let rel = self.with_types_of_tables(with_all_rows_of_aggregates(rel), at)?;
                Ok((rel, Some(Ok(query.clone()))))
            }
            ViewBody::QueryOnly => binder.query_only(&view.written, at).map(|rel| (rel, None)),
        });
        let (rel, query) = bound?;
        let rel = match names.is_empty() || query.is_none() {
            true => rel,
            false => with_names(rel, &names.iter().collect::<Vec<_>>())?,
        };
        // A shared relation is that of another table or view, for which this view is only a second name.
        if Arc::strong_count(&rel) == 1 {
            let names = Rc::new(resolved);
            self.catalog.view_queries.add(ViewQuery { rel: Arc::clone(&rel), query, names, bound: Default::default() });
        }
        Ok(rel)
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

    /// Warns of the columns of a new table that are of another kind than in a query. All whole numbers are one kind.
    fn warn_of_different_types(&self, statement: &CreateMaterialized, rel: &Rel, at: Location) {
        let CreateMaterialized { definition, query, written, .. } = statement;
        let is_short = written.query.len() <= COMPARED_QUERY_BYTES_MAX;
        // Resolving a user's function for other argument types would run its code.
        let (Ok(query), true) = (&query.flink, is_short && self.catalog.functions.entries.is_empty()) else { return };
        // The early rules give the same types, without binding plain views again.
        let as_view = || self.postgres_contents(query, definition, Rules::EarlyPostgres, at);
        let Ok(view) = self.catalog.without_effects(as_view) else { return };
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
