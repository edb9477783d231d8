//! Binds whole queries by PostgreSQL's rules, and gives each reader of a view or a table the rows that its rules call for.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::datatypes::DataType;
use sqlparser::ast::{Ident, Query, Visitor};
use sqlparser::tokenizer::Location;
use weir_pg_sql::syntax::{CasedNames, Read, split};
use weir_pg_types::arrow::{contains_numeric_type, with_decimals};
use weir_sql_visit::SyntaxTree;
use weir_types::{Code, Error, Result};

use super::binder::{Binder, with_names};
use crate::error::{invalid, placed, relocated, unsupported};
use crate::relations::{Column, Rel};
use crate::syntax::dialect::Rules;
use crate::syntax::places::DATABASE;
use crate::syntax::postgres_clauses::{self, NameFolder};
use crate::tables::Entry;
use crate::tables::view_queries::ViewQuery;

/// Returns whether an error of PostgreSQL's rules means that a query would fail too, so that there is no result from which
/// Flink's rules could differ.
pub(crate) fn has_no_result(error: &Error) -> bool {
    matches!(error.code, Code::InvalidSql | Code::InvalidArgument)
}

impl Binder<'_> {
    /// Binds a query as PostgreSQL's dialect has parsed it, and returns it with the rule for the case of its names.
    pub(crate) fn postgres_query(&self, query: &Query, at: Location) -> Result<(Arc<Rel>, NameFolder)> {
        let mut folder = NameFolder { cased_names: self.cased_names(query) };
        let query =
            postgres_clauses::rewritten(query, &mut folder, &|name| self.catalog.functions.find(name).is_some());
        Ok((self.query(&query, at)?, folder))
    }

    /// Looks up the tables that a query-only view reads, and returns a relation without columns that stands for the view.
    pub(crate) fn query_only(&self, text: &str, at: Location) -> Result<Arc<Rel>> {
        let tokens = split(text, &CasedNames::new()).map(|mut statements| statements.pop().map(|last| last.tokens));
        let read = tokens.and_then(|tokens| Read::parse(tokens.unwrap_or_default()));
        let Read::Query(query) = read.map_err(|error| placed(at, error.into_report()))? else {
            return Err(invalid(at, "a view requires a query"));
        };
        for table in &query.tables {
            let mut parts: Vec<Ident> = table.parts.iter().rev().take(2).rev().map(Ident::new).collect();
            if let [schema, _] = parts.as_mut_slice()
                && schema.value == "public"
            {
                DATABASE.clone_into(&mut schema.value);
            }
            let folded = self.catalog.places.table(&parts, at)?.value;
            let known = self.catalog.entries.keys().chain(self.catalog.materialized.keys());
            let name = known.filter(|name| name.eq_ignore_ascii_case(&folded)).min_by_key(|name| **name != folded);
            let name = Ident::new(name.unwrap_or(&folded));
            self.catalog.find(&name)?.ok_or_else(|| self.no_table(&folded, at))?;
        }
        Ok(self.single_row().project([]))
    }

    /// Returns the rows of the table or view `name` as this binder's rules see them.
    pub(super) fn as_read(&self, rel: Arc<Rel>, name: &str, at: Location) -> Result<Arc<Rel>> {
        let is_stored =
            matches!(self.catalog.materialized.get(name), Some(Entry::View(rows)) if Arc::ptr_eq(rows, &rel));
        let view = self.catalog.view_queries.of(&rel).filter(|_| !is_stored);
        if view.is_some_and(|view| view.query.is_none()) {
            let hint = "Repeat its query here, which shows the part that only queries support.";
            return Err(unsupported(at, format!("reading the query-only view {name} in a job"), hint));
        }
        if self.rules != Rules::Postgres {
            return self.with_decimals(rel, at);
        }
        let Some(view @ ViewQuery { query: Some(query), .. }) = view else { return Ok(rel) };
        if let Some(known) = view.bound.borrow().get(self.time_zone) {
            return Ok(Arc::clone(known));
        }
        let binder = Binder::new(self.catalog, self.time_zone).by_rules(self.rules).within();
        let bind = || binder.postgres_query(query.as_ref().map_err(Clone::clone)?, at);
        let bound = match self.catalog.view_queries.replay(view, bind) {
            Ok((bound, _)) => {
                let names: Vec<Ident> = rel.columns.iter().map(|column| Ident::new(&column.name)).collect();
                with_names(bound, &names.iter().collect::<Vec<_>>())?
            }
            Err(error) if has_no_result(&error) => {
                self.catalog.remark(format!("view {name} follows Flink's rules: {}", error.message));
                rel
            }
            Err(error) => return Err(relocated(at, &error).with_detail(format!("It is part of view {name}."))),
        };
        view.bound.borrow_mut().insert(self.time_zone.to_owned(), Arc::clone(&bound));
        Ok(bound)
    }

    /// Rounds the numbers of varying scale to decimals.
    fn with_decimals(&self, rel: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
        if !rel.columns.iter().any(|column| contains_numeric_type(&column.data_type)) {
            return Ok(rel);
        }
        let rounded = |column: &Column| Column { data_type: with_decimals(&column.data_type), ..column.clone() };
        let columns: Vec<Column> = rel.columns.iter().map(rounded).collect();
        self.cast_columns(rel, &columns, at)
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
