//! Plans materialized tables, and edits their definitions in the stored script of a job.
//!
//! `CREATE MATERIALIZED TABLE` is an INSERT into a table that keeps its rows in the job's state. Later statements of the
//! same script read the table as a view of its query, which shares the query's operators. In a group, they read its
//! stored rows instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Location;
use weir_types::declared::Declaration;
use weir_types::graph::JobOptions;
use weir_types::materialized::{FRESHNESS_DEFAULT_MS, MaterializedTable, TypeDetails};
use weir_types::{Error, Result};

use super::dialects::{self, Contents};
use super::inherited::Inherited;
use super::{PlanContext, Planner, Write, writable};
use crate::bind::cast::Assignment;
use crate::bind::{Context, Scope};
use crate::error::{invalid, placed, unsupported};
use crate::lower::{Node, materialized_state_uids};
use crate::query::unnest::is_multiset;
use crate::query::with_names;
use crate::relations::{Column, Origin, Rel, Role, Table, column};
use crate::settings::Settings;
use crate::syntax::definition::DefinitionChange;
use crate::syntax::interval::interval_ms;
use crate::syntax::materialized::{CreateMaterialized, TableAction, table_statement};
use crate::syntax::normal_form::{is_mentioned, words};
use crate::syntax::places::DATABASE;
use crate::syntax::quoted;
use crate::syntax::{ColumnKind, CreateTable, Statement, StatementKind, script};
use crate::tables::fixtures::stored_rows;
use crate::tables::{Entry, changelog};

const FRESHNESS_MIN_MS: u64 = 100;
/// A new table is unreadable until a checkpoint completes, so a long freshness alone does not delay checkpoints further.
const INTERVAL_MAX_MS: u64 = 30_000;
const START: Location = Location { line: 1, column: 1 };

/// Turns an interactive `CREATE OR ALTER` of an existing table into an `ALTER`.
pub(super) fn resolve_replacement(script: &mut [Statement], context: &PlanContext) {
    let [Statement { kind, hints, .. }] = script else { return };
    let StatementKind::CreateMaterialized(table) = &*kind else { return };
    let CreateTable { name, replaces, .. } = &table.definition;
    if *replaces && context.client.is_some() && context.materialized_tables.iter().any(|known| known.name == name.value)
    {
        *kind = table_statement(
            name.clone(),
            false,
            TableAction::Alter(DefinitionChange::Whole(Box::new(table.written.clone()))),
        );
    } else {
        return;
    }
    hints.clear();
}

impl Planner<'_> {
    /// Makes the namespace's materialized tables known, so that they can be read, listed and described.
    pub(super) fn inherit_materialized(&mut self) -> Result<()> {
        for table in &self.context.materialized_tables {
            let entry = changelog::entry(&changelog::table(table, &self.context.changelog_prefix, START), false)?;
            self.catalog.materialized.insert(table.name.clone(), entry);
        }
        Ok(())
    }

    /// Rejects a statement that applies only to declared tables. `participle` describes its effect.
    pub(super) fn check_not_materialized(&self, name: &Ident, participle: &str) -> Result<()> {
        if self.catalog.entries.contains_key(&name.value) || !self.catalog.materialized.contains_key(&name.value) {
            return Ok(());
        }
        if self.context.writable_tables.contains(&name.value) {
            return Err(invalid(name.span.start, format!("writable table {} cannot be {participle} here", name.value))
                .with_hint("Send each INSERT, UPDATE, DELETE or DROP TABLE by itself. To change columns, copy the rows to a new table."));
        }
        Err(invalid(name.span.start, format!("{} is a materialized table: it cannot be {participle}", name.value))
            .with_hint("Its query defines its rows. Use ALTER, DROP or SHOW CREATE with MATERIALIZED TABLE."))
    }

    /// Plans `CREATE MATERIALIZED TABLE`. The JobManager checks that no other job has a table of this name.
    pub(super) fn create_materialized(&mut self, statement: &CreateMaterialized, at: Location) -> Result<()> {
        let CreateTable { name, if_not_exists, .. } = &statement.definition;
        let exists = self.context.session.is_some() && self.catalog.materialized.contains_key(&name.value);
        if exists && *if_not_exists {
            self.catalog.hints.clear();
            return Ok(());
        }
        if self.declared(name, *if_not_exists)? {
            return Ok(());
        }
        if self.settings.is_batch {
            return Err(unsupported(
                at,
                "a materialized table in batch mode",
                "SET 'execution.runtime-mode' = 'streaming'.",
            ));
        }
        let freshness = statement.freshness.as_ref().map(|interval| interval_ms(interval, at)).transpose()?;
        let freshness = freshness.map(|ms| u64::try_from(ms).unwrap_or(0));
        if freshness.is_some_and(|ms| ms < FRESHNESS_MIN_MS) {
            return Err(invalid(at, format!("FRESHNESS must be at least {FRESHNESS_MIN_MS} milliseconds")));
        }
        let Contents { rel, definition, rules } = self.in_own_context(statement, at)?;
        let rel = match &statement.start {
            Some((point, at)) => self.starting_at(&rel, point, *at)?,
            None => rel,
        };
        let key = definition.primary_key.iter().map(|column| position(&rel, column));
        let mut table = sink_table(&name.value, &rel, key.collect::<Result<_>>()?, at);
        table.lineage = self.lineage(statement.written.id.clone());
        dialects::record(&mut table.connector, rules);
        let rows = if table.primary_key.is_empty() { Arc::clone(&rel) } else { stored_rows(&table, Arc::clone(&rel))? };
        self.catalog.materialized.insert(name.value.clone(), Entry::View(rows));
        self.freshness.insert(name.value.clone(), freshness);
        let table = self.catalog.replacements.sink(&Arc::new(table))?;
        // The replacement in a test may have other types.
        let rel = self.converted_for(&table, rel, at)?;
        let restore = self.settings.restore.clone();
        let write = Write { table, rel, at: name.span.start, is_batch: false, restore };
        if write.table.is_in_group() {
            let stored = self.add_to_group(&write)?;
            self.catalog.materialized.insert(name.value.clone(), Entry::View(stored));
        }
        self.add_write(write, statement.statement_set);
        Ok(())
    }

    /// Binds the query of a definition in its own database, and with its own settings.
    fn in_own_context(&mut self, statement: &CreateMaterialized, at: Location) -> Result<Contents> {
        let written = &statement.written;
        if let Some(stream) = written.write_log() {
            // A row whose state had expired could no longer be deleted.
            if self.settings.options.state_ttl_ms > 0 {
                let hint = "RESET 'table.exec.state.ttl', or name a group without it.";
                return Err(unsupported(at, "a writable table in a job with a state TTL", hint));
            }
            return writable::contents(&statement.definition, stream, at);
        }
        if written.group.is_some() && self.group.is_none() {
            self.catalog.remark(format!("line {}: 'group' is ignored, because a script runs as its own job", at.line));
        }
        if written.settings.is_empty() && written.database == self.catalog.places.current() {
            return self.contents(statement, at);
        }
        let pairs = self.context.defaults.iter().chain(&self.set).chain(&self.context.overrides);
        let settings = Settings::of(pairs.chain(&written.settings)).map_err(|error| placed(at, error))?;
        if settings.options.local_time_zone != self.time_zone() {
            self.check_free_of_job_time_zone(statement, at)?;
        }
        let places = self.catalog.places.within(&written.database);
        if places.current() != written.database {
            return Err(invalid(at, format!("database {} does not exist", written.database)));
        }
        let outer_settings = std::mem::replace(&mut self.settings, settings);
        let outer_places = std::mem::replace(&mut self.catalog.places, places);
        let contents = self.contents(statement, at);
        self.settings = outer_settings;
        self.catalog.places = outer_places;
        contents
    }

    /// Rejects a definition with its own time zone if it may read a declaration that is evaluated in that of the job.
    fn check_free_of_job_time_zone(&self, statement: &CreateMaterialized, at: Location) -> Result<()> {
        let words = words(&statement.written.query);
        let uses_time_zone = |entry: &Entry| match entry {
            Entry::View(_) => true,
            Entry::Table(table, _) => {
                table.watermark.is_some() || table.origins.iter().any(|origin| *origin != Origin::Physical)
            }
        };
        let mut entries = self.catalog.entries.iter().filter(|(_, entry)| uses_time_zone(entry));
        let Some((name, _)) = entries.find(|(name, _)| is_mentioned(&words, name)) else { return Ok(()) };
        let zone = self.time_zone();
        Err(invalid(at, format!("{name} is evaluated in the job's time zone {zone}, but the definition has another"))
            .with_hint(format!("SET 'table.local-time-zone' = '{zone}'.")))
    }

    /// Converts the columns whose types differ from those of `table`.
    fn converted_for(&self, table: &Table, rel: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
        if table.columns.iter().zip(&rel.columns).all(|(target, own)| target.data_type == own.data_type) {
            return Ok(rel);
        }
        let cx = Context::new(Scope::nameless(&rel.columns), at, self.time_zone());
        let convert = |(index, target): (usize, &Column)| {
            Ok((cx.cast(cx.column(index), &target.data_type)?.expr, target.clone()))
        };
        let columns = table.columns.iter().enumerate().map(convert).collect::<Result<Vec<_>>>()?;
        Ok(rel.project(columns))
    }

    /// Fills each table that later statements read from the relation that they read. If rows share a declared key, the
    /// table and its readers then keep the same one.
    pub(super) fn share_materialized_rows(&mut self) {
        let read = self.catalog.materialized_read.take();
        for write in
            self.writes.iter_mut().filter(|write| write.table.is_materialized() && read.contains(&write.table.name))
        {
            if let Some(Entry::View(rows)) = self.catalog.materialized.get(&write.table.name) {
                write.rel = Arc::clone(rows);
            }
        }
    }

    /// Renames the query's columns if the definition lists names, and converts those that it lists with types.
    pub(super) fn with_declared_columns(
        &self,
        rel: Arc<Rel>,
        definition: &CreateTable,
        at: Location,
    ) -> Result<Arc<Rel>> {
        let names: Vec<&Ident> = definition.order.iter().collect();
        let rel = if names.is_empty() { rel } else { with_names(rel, &names)? };
        let mut seen = BTreeSet::new();
        if let Some(column) = rel.columns.iter().find(|column| !seen.insert(&column.name)) {
            let message = format!("materialized table {} has two columns named {}", definition.name.value, column.name);
            return Err(invalid(at, message).with_hint("Give them distinct aliases with AS."));
        }
        if definition.columns.is_empty() {
            return Ok(rel);
        }
        let cx = Context::new(Scope::nameless(&rel.columns), at, self.time_zone());
        let selected = rel.columns.iter().enumerate().map(|(index, column)| (cx.column(index).expr, column.clone()));
        let mut columns: Vec<_> = selected.collect();
        for declared in &definition.columns {
            let ColumnKind::Physical(sql_type) = &declared.kind else {
                let what = "a computed or metadata column in a materialized table";
                return Err(unsupported(declared.name.span.start, what, "Select the value in the query."));
            };
            let index = position(&rel, &declared.name)?;
            let name = &declared.name.value;
            let plain = Column::plain(name.clone(), sql_type.data_type.clone(), sql_type.nullable);
            let target = Column { length: sql_type.column_length(), ..plain };
            let value = cx.assign(Assignment { value: cx.column(index), name, target: &target })?;
            columns[index] = (value.expr, target);
        }
        Ok(rel.project(columns))
    }

    /// Sets the options that the materialized tables among `writes` need.
    pub(super) fn adjust_for_materialized(
        &self,
        options: &mut JobOptions,
        settings: &Settings,
        writes: &[Write],
        nodes: &[Node],
    ) {
        let tables = writes.iter().filter(|write| write.table.is_materialized());
        let unspecified_ms = settings.explicit_interval_ms.unwrap_or(FRESHNESS_DEFAULT_MS);
        let freshness = tables.map(|write| self.freshness.get(&write.table.name).copied().flatten());
        let Some(least_ms) = freshness.map(|ms| ms.unwrap_or(unspecified_ms)).min() else { return };
        options.checkpoint_interval_ms = Some(least_ms.min(settings.explicit_interval_ms.unwrap_or(INTERVAL_MAX_MS)));
        // The state in an unaligned checkpoint lacks the rows in flight, so it corresponds to no prefix of the input.
        if options.unaligned_after_ms().is_some() {
            self.catalog.remark("a job with materialized tables always takes aligned checkpoints".to_owned());
            options.set_aligned();
        }
        options.state_ttls.extend(materialized_state_uids(nodes).map(|uid| (uid.clone(), 0)));
    }
}

fn sink_table(name: &str, rel: &Rel, primary_key: Vec<usize>, at: Location) -> Table {
    let mut connector = weir_connector_kinds::materialized_table();
    let details = |(index, selected): (usize, &Column)| TypeDetails {
        length: selected.length,
        is_multiset: selected.role == Role::Multiset || is_multiset(rel, &column(index)),
    };
    MaterializedTable::set_type_details(&mut connector, rel.columns.iter().enumerate().map(details));
    Table { name: name.to_owned(), primary_key, connector, ..Table::of_results(&rel.columns, at) }
}

fn position(rel: &Rel, name: &Ident) -> Result<usize> {
    let found = rel.columns.iter().position(|column| column.name == name.value);
    found.ok_or_else(|| invalid(name.span.start, format!("the query has no column {}", name.value)))
}

/// Returns the statement that makes `database` current at the start of a script, unless it is the default database.
pub fn use_statement(database: &str) -> Option<String> {
    let parts: Vec<String> = database.split('.').map(quoted).collect();
    (!["", DATABASE].contains(&database)).then(|| format!("USE {};", parts.join(".")))
}

/// Returns the statement of `script` that creates a materialized table.
///
/// # Errors
/// `INVALID_SQL` if the script cannot be parsed, and `NOT_FOUND` if it does not create the table.
pub fn materialized_definition(script: &str, catalogue: Vec<Declaration>, table: &str) -> Result<String> {
    let statement = creation(script, catalogue, table)?;
    Ok(format!("{};\n", script.get(statement.range).unwrap_or_default()))
}

/// Returns the script of a job that is not a group, with a table's definition changed, or without the table if there is
/// no `change`.
///
/// # Errors
/// Those of [`materialized_definition`].
pub fn alter_script(
    script: &str,
    catalogue: Vec<Declaration>,
    table: &str,
    change: Option<DefinitionChange>,
) -> Result<String> {
    let CreateMaterialized { range, written_name, current_database, mut written, .. } =
        creation(script, catalogue, table)?;
    let before = script.get(..range.start).unwrap_or_default();
    let after = script.get(range.end..).unwrap_or_default();
    let Some(change) = change else { return Ok(format!("{before}{after}")) };
    written.alter(change)?;
    Ok(format!("{before}{}{after}", written.render(&written_name, &current_database, ' ')))
}

fn creation(script: &str, catalogue: Vec<Declaration>, table: &str) -> Result<CreateMaterialized> {
    let context = PlanContext { catalogue, ..PlanContext::default() };
    let statements = script::parse(script, Inherited::all(script, &context).places())?;
    let found = statements.into_iter().find_map(|statement| match statement.kind {
        StatementKind::CreateMaterialized(created) if created.definition.name.value == table => Some(*created),
        _ => None,
    });
    found.ok_or_else(|| Error::not_found(format!("the script of the job does not create materialized table {table}")))
}
