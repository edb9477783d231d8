//! Plans the DDL statements that create, alter and drop tables, views and databases.

use std::collections::BTreeSet;
use std::sync::Arc;

use sqlparser::ast::{Ident, Query, SelectItem, SetExpr};
use sqlparser::tokenizer::Location;
use weir_connector_kinds::cdc;
use weir_functions::budget;
use weir_types::Result;
use weir_types::access::Secret;
use weir_types::connector::{MASK, Partitions};
use weir_types::declared::Inputs;
use weir_types::spelling::{agreeing, plural};

use super::Planner;
use super::inherited::TABLE_SECRET;
use crate::bind::{Context, Scope, Value};
use crate::error::invalid;
use crate::relations::{Column, Rel, Role, Table};
use crate::show;
use crate::syntax::data_type::SqlType;
use crate::syntax::masking::without_secrets;
use crate::syntax::places::{Places, prefix};
use crate::syntax::quoted;
use crate::syntax::temporary::swap;
use crate::syntax::view::ViewBody;
use crate::syntax::{
    Alter, ColumnDefinition, ColumnKind, CreateTable, CreateView, Insert, alter_table, script, table_like,
};
use crate::tables::{DeclarationText, Entry, column_types, create, flink_options, inferred, options};

impl Planner<'_> {
    /// Plans `CREATE TABLE`.
    pub(super) fn create_table(&mut self, definition: &CreateTable, at: Location) -> Result<()> {
        if self.declared(&definition.name, definition.if_not_exists)? {
            return Ok(());
        }
        match &definition.query {
            Some(query) => self.create_table_as(definition, query, at),
            None => {
                let definition = self.with_like_expanded(definition)?;
                self.declare(&self.with_file_columns(definition, at)?, at)
            }
        }
    }

    /// Expands the LIKE clause, which may name a table of an external catalog.
    pub(super) fn with_like_expanded(&self, definition: &CreateTable) -> Result<CreateTable> {
        if let Some(like) = &definition.like
            && !self.catalog.definitions.contains_key(&like.table.value)
            && let Some(other) = self.catalog.database_definition(&like.table)?
        {
            return table_like::resolved(definition, &[(like.table.value.clone(), other)].into());
        }
        table_like::resolved(definition, &self.catalog.definitions)
    }

    /// Infers the physical columns of a file table that declares none, unless the table is valid without them and
    /// has no subject in a registry.
    fn with_file_columns(&self, definition: CreateTable, at: Location) -> Result<CreateTable> {
        let is_complete = || {
            create::create(&definition, at, self.time_zone(), &self.catalog.functions).is_ok()
                && !inferred::always_infers_columns(&definition)
        };
        if !inferred::lacks_file_columns(&definition) || is_complete() {
            return Ok(definition);
        }
        let definition = self.catalog.with_inferred_columns(&definition)?;
        // A session stores the definition as a statement, which must be within the parser's limits.
        if self.context.session.is_some()
            && let Err(error) = script::parse(&show::definition(&definition, |_, _| MASK.to_owned()), Places::default())
        {
            return Err(invalid(at, "the inferred definition of the table cannot be stored")
                .with_detail(error.message)
                .with_hint("Declare the columns that you need, or read the files with FROM 'path'."));
        }
        Ok(definition)
    }

    fn declare(&mut self, definition: &CreateTable, at: Location) -> Result<()> {
        self.catalog.definitions.insert(definition.name.value.clone(), definition.clone());
        let names_connector = definition.options.iter().any(|(option, _)| option.key.starts_with("connector"));
        // A table declared in a session outlives the statement, so it must be usable by itself and not only as a LIKE
        // template.
        let is_built_upon = self.context.session.is_none() && self.built_upon.contains(&definition.name.value);
        let table = match create::create(definition, at, self.time_zone(), &self.catalog.functions) {
            Err(error) if !names_connector && is_built_upon => {
                self.catalog.templates.insert(definition.name.value.clone(), error);
                return Ok(());
            }
            table => table?,
        };
        if let Some(error) = &table.unusable {
            let repair = self.context.session.is_some().then_some("Correct the option with ALTER TABLE … SET.");
            let sentences =
                Vec::from_iter([error.detail.as_deref(), error.hint.as_deref(), repair].into_iter().flatten());
            let hint = if sentences.is_empty() { String::new() } else { format!(". {}", sentences.join(" ")) };
            self.catalog
                .remark(format!("table {} is declared, but no job can use it: {}{hint}", table.name, error.message));
        }
        if let Some(warning) = options::overridden_format(&definition.options) {
            self.catalog.remark(format!("table {}: {warning}", table.name));
        }
        for warning in column_types::overridden_options(definition) {
            self.catalog.remark(format!("table {}: {warning}", table.name));
        }
        let descriptor = table.kind().descriptor();
        if let Some(first) = definition.partitioned_by.first()
            && descriptor.partitions == Partitions::None
            && descriptor.sink
        {
            self.catalog.remark(format!(
                "line {}: PARTITIONED BY has no effect on connector '{}'; 'key.fields' chooses the partition of a record",
                first.span.start.line,
                table.kind()
            ));
        }
        let is_ignored = |key: &str| flink_options::is_ignored(key) && !table.connector.options.contains_key(key);
        for (option, _) in definition.options.iter().filter(|(option, _)| is_ignored(&option.key)) {
            self.catalog.remark(format!("option '{}' has no effect in Weir and is ignored", option.key));
        }
        if let Some((Ident { value: column, span, .. }, _)) =
            definition.watermark.as_ref().filter(|_| definition.has_source_watermark())
        {
            self.catalog.remark(format!(
                "line {}: connector '{}' has no watermarks of its own, so {column} is not an event time \
                 attribute; for windows write WATERMARK FOR {column} AS {column} - INTERVAL '5' SECOND",
                span.start.line,
                table.kind()
            ));
        }
        if let Some(at) = definition.distributed {
            self.catalog.remark(format!("line {}: DISTRIBUTED has no effect: no connector has buckets", at.line));
        }
        let text = show::definition(definition, |_, value| value.reveal().to_owned());
        // The catalog keeps three texts and the definition.
        budget::charge(4 * text.len());
        let for_session = show::definition(definition, |option, value| match &option.source {
            Some(source) => format!("{TABLE_SECRET}{source}"),
            None => value.reveal().to_owned(),
        });
        let written = DeclarationText {
            text: Secret::new(text),
            for_session: Secret::new(for_session),
            tables: vec![Arc::new(table.clone())],
            shown: show::definition(definition, |_, _| MASK.to_owned()),
            database: self.catalog.places.current().to_owned(),
            inputs: Inputs { relations: BTreeSet::new(), ..self.catalog.take_inputs() },
        };
        self.catalog.written.insert(table.name.clone(), written);
        let mut table = table;
        if self.settings.upsert_tables.contains(&table.name) && !table.primary_key.is_empty() {
            cdc::prefer_upserts(&mut table.connector);
        }
        self.ignore_deferrable_key(&mut table);
        self.catalog.entries.insert(table.name.clone(), Entry::table(table)?);
        Ok(())
    }

    /// Removes the primary key of a table that [`crate::KEYLESS_TABLES`] lists, unless its rows are read by that key.
    pub(super) fn ignore_deferrable_key(&self, table: &mut Table) {
        if self.settings.keyless_tables.contains(&table.name) && !table.connector.is_upsert() {
            table.primary_key.clear();
            table.connector.unset(&weir_types::connector::settings::SOURCE_KEY);
        }
    }

    /// Plans `ALTER TABLE`. Statements that have already been planned keep the old definition.
    pub(super) fn alter_table(&mut self, alter: &Alter, at: Location) -> Result<()> {
        let old = &alter.table;
        self.check_not_materialized(old, "altered with ALTER TABLE")?;
        let table = match self.catalog.definitions.remove(&old.value) {
            Some(definition) => column_types::after_alter(&definition, alter_table::changed(&definition, alter)?)?,
            None if alter.if_exists => return Ok(()),
            None => {
                let what = format!("table {} does not exist", old.value);
                return Err(invalid(old.span.start, what).with_hint("Write IF EXISTS."));
            }
        };
        if table.name.value != old.value {
            self.declared(&table.name, false)?;
        }
        self.catalog.entries.remove(&old.value);
        self.catalog.templates.remove(&old.value);
        self.declare(&table, at)
    }

    /// Swaps the visible and the shadowed object with this name.
    pub(super) fn swap(&mut self, name: &str) {
        swap(name, &mut self.catalog.entries, &mut self.hidden.entries);
        swap(name, &mut self.catalog.definitions, &mut self.hidden.definitions);
        swap(name, &mut self.catalog.written, &mut self.hidden.written);
    }

    /// Plans `ALTER VIEW from RENAME TO to`.
    pub(super) fn rename_view(&mut self, from: &Ident, to: &Ident) -> Result<()> {
        self.declared(to, false)?;
        match self.catalog.entries.remove(&from.value).zip(self.catalog.written.remove(&from.value)) {
            Some((Entry::View(rel), written)) => {
                let text = written.text.reveal().replacen(&quoted(&from.value), &quoted(&to.value), 1);
                let shown = without_secrets(&text);
                let written =
                    DeclarationText { text: Secret::new(text), for_session: Secret::new(&shown), shown, ..written };
                self.catalog.written.insert(to.value.clone(), written);
                self.catalog.entries.insert(to.value.clone(), Entry::View(rel));
                Ok(())
            }
            _ => Err(invalid(from.span.start, format!("view {} does not exist", from.value))),
        }
    }

    /// Plans `DROP DATABASE`.
    pub(super) fn drop_database(&mut self, name: &Ident, cascade: bool, places: &Places) -> Result<()> {
        let prefix = prefix(&name.value);
        let own = |table: &String| table.starts_with(&prefix);
        if let Some(table) = self.catalog.entries.keys().find(|table| own(table)).filter(|_| !cascade) {
            return Err(invalid(name.span.start, format!("database {} is not empty: it contains {table}", name.value))
                .with_hint("DROP its tables first, or write CASCADE."));
        }
        self.catalog.entries.retain(|table, _| !own(table));
        self.catalog.templates.retain(|table, _| !own(table));
        self.catalog.definitions.retain(|table, _| !own(table));
        self.catalog.broken.retain(|table, _| !cascade || !own(table));
        self.hidden.entries.retain(|table, _| !own(table));
        self.hidden.definitions.retain(|table, _| !own(table));
        self.catalog.places = places.clone();
        Ok(())
    }

    /// Returns whether `name` already exists. That is an error unless `if_not_exists` is set.
    pub(super) fn declared(&mut self, name: &Ident, if_not_exists: bool) -> Result<bool> {
        let known = [self.catalog.entries.contains_key(&name.value), self.catalog.templates.contains_key(&name.value)];
        match known.contains(&true) || self.freshness.contains_key(&name.value) {
            true if if_not_exists => {
                // The statement is skipped, so its hints must not be reported as unused.
                self.catalog.hints.clear();
                Ok(true)
            }
            true => Err(invalid(name.span.start, format!("table {} already exists", name.value))
                .with_hint("DROP it first, or write IF NOT EXISTS.")),
            false => Ok(false),
        }
    }

    /// Plans `CREATE TABLE … AS SELECT …`: declares a table with the listed and the selected columns, and inserts into
    /// it.
    fn create_table_as(&mut self, definition: &CreateTable, query: &Query, at: Location) -> Result<()> {
        let rel = self.written_query(query, at)?;
        let rel = self.as_shown(rel, at)?;
        let names = told_apart(&rel.columns);
        let columns = columns_as_selected(definition, &rel.columns, &names)?;
        let definition = CreateTable { columns, query: None, order: Vec::new(), ..definition.clone() };
        self.declare(&definition, at).map_err(|error| match definition.options.is_empty() {
            true => {
                let other = error.hint.clone().unwrap_or_default();
                error.with_hint(format!(
                    "To keep the result in Weir, write CREATE MATERIALIZED TABLE. Otherwise, name its destination. {other}"
                ))
            }
            false => error,
        })?;
        let table = definition.name;
        let query = Box::new(query.clone());
        let partition = Vec::new();
        let columns = names;
        let write = self.insert(&Insert {
            location: at,
            table,
            overwrites: false,
            partition,
            columns,
            query,
            on_conflict: None,
            statement_set: None,
        })?;
        self.add_write(write, None);
        Ok(())
    }

    /// Converts window bounds to local timestamps, for a table that takes its columns from the query.
    pub(super) fn as_shown(&self, rel: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
        as_shown_in(self.time_zone(), rel, at)
    }

    pub(super) fn create_view(&mut self, view: &CreateView, at: Location) -> Result<()> {
        let is_view = matches!(self.catalog.entries.get(&view.name.value), Some(Entry::View(_)));
        if view.altered && !is_view {
            return Err(invalid(view.name.span.start, format!("view {} does not exist", view.name.value)));
        }
        if !(is_view && view.replace) && self.declared(&view.name, view.if_not_exists)? {
            return Ok(());
        }
        self.catalog.hinted_in_view.take();
        let rel = self.view_rows(view, at)?;
        for (index, column) in rel.columns.iter().enumerate() {
            if rel.columns[..index].iter().any(|earlier| earlier.name == column.name) {
                return Err(invalid(
                    view.name.span.start,
                    format!("view {} has two columns named {}", view.name.value, column.name),
                )
                .with_hint("Give them distinct aliases with AS."));
            }
        }
        let names: Vec<String> = match *view.body {
            ViewBody::QueryOnly => view.columns.iter().map(|name| quoted(&name.value)).collect(),
            // A list names columns by their positions, which for `*` change with the input.
            ViewBody::Flink { flink: ref query, .. } | ViewBody::Postgres(ref query)
                if view.columns.is_empty() && has_wildcard(&query.body) =>
            {
                Vec::new()
            }
            _ => rel.columns.iter().map(|column| quoted(&column.name)).collect(),
        };
        let columns = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let clause = view.body.clause().map(|clause| format!(" {clause}")).unwrap_or_default();
        let text = format!("CREATE VIEW {}{columns}{clause} AS {};\n", quoted(&view.name.value), view.written);
        let written = DeclarationText {
            shown: without_secrets(&text),
            for_session: Secret::new(&text),
            text: Secret::new(text),
            tables: self.catalog.hinted_in_view.take(),
            database: self.catalog.places.current().to_owned(),
            inputs: self.catalog.take_inputs(),
        };
        self.catalog.written.insert(view.name.value.clone(), written);
        self.catalog.entries.insert(view.name.value.clone(), Entry::View(rel));
        Ok(())
    }

    pub(super) fn drop(&mut self, what: &str, name: &Ident, if_exists: bool) -> Result<()> {
        let at = name.span.start;
        if self.drop_materialized(what, name, if_exists)? {
            return Ok(());
        }
        // A script's DROP affects only that script, so another job's table is no reason to reject it.
        if self.context.session.is_some() || self.freshness.contains_key(&name.value) {
            self.check_not_materialized(name, "dropped with DROP TABLE or DROP VIEW")?;
        }
        if what == "table" {
            self.catalog.definitions.remove(&name.value);
        }
        match (what, self.catalog.entries.get(&name.value)) {
            ("table", Some(Entry::Table(..))) | ("view", Some(Entry::View(_))) => {
                self.catalog.entries.remove(&name.value);
                Ok(())
            }
            (_, Some(_)) => Err(invalid(at, format!("{} is not a {what}", name.value))),
            ("table", None) if self.catalog.templates.remove(&name.value).is_some() => Ok(()),
            (_, None) if self.catalog.broken.remove(&name.value).is_some() || if_exists => Ok(()),
            (_, None) => {
                Err(invalid(at, format!("{what} {} does not exist", name.value)).with_hint("Write IF EXISTS."))
            }
        }
    }
}

/// Returns unique names for a query's columns. A duplicate gets a numeric suffix, as in `id, id0`.
fn told_apart(selected: &[Column]) -> Vec<Ident> {
    let mut names: Vec<Ident> = Vec::with_capacity(selected.len());
    for Column { name, .. } in selected {
        let is_free = |name: &String| names.iter().all(|known| known.value != *name);
        let numbered = (0..).map(|number| format!("{name}{number}"));
        let name = std::iter::once(name.clone()).chain(numbered).find(is_free);
        names.extend(name.map(Ident::new));
    }
    names
}

/// Returns the columns of `CREATE TABLE t (…) AS SELECT …`. Declared columns that the query lacks come first, followed
/// by the query's columns, with their declared types if any. If `(…)` lists only names, it reorders the query's
/// columns.
fn columns_as_selected(
    definition: &CreateTable,
    selected: &[Column],
    names: &[Ident],
) -> Result<Vec<ColumnDefinition>> {
    let declared = |name: &Ident| definition.columns.iter().find(|column| column.name.value == name.value);
    let column = |(name, column): (&Ident, &Column)| match declared(name) {
        Some(declared) if matches!(declared.kind, ColumnKind::Computed(_)) => {
            Err(invalid(declared.name.span.start, format!("the query selects column {name}, which is computed")))
        }
        Some(declared) => Ok(declared.clone()),
        None => Ok(ColumnDefinition {
            name: name.clone(),
            written: weir_functions::types::column(&column.field()),
            kind: ColumnKind::Physical(SqlType {
                data_type: column.data_type.clone(),
                nullable: column.nullable,
                length: None,
                digits: None,
                is_multiset: column.role == Role::Multiset,
            }),
        }),
    };
    let columns = names.iter().zip(selected).map(column).collect::<Result<Vec<_>>>()?;
    if definition.order.is_empty() {
        let more = definition.columns.iter().filter(|column| names.iter().all(|name| name.value != column.name.value));
        return Ok(more.cloned().chain(columns).collect());
    }
    if definition.order.len() != columns.len() {
        let message = format!(
            "{} {} named, but the query has {}",
            plural(definition.order.len(), "column"),
            agreeing(definition.order.len(), "is", "are"),
            columns.len()
        );
        return Err(invalid(definition.order[0].span.start, message));
    }
    let named = |name: &Ident| {
        let found = columns.iter().find(|column| column.name.value == name.value).cloned();
        found.ok_or_else(|| invalid(name.span.start, format!("the query has no column {}", name.value)))
    };
    definition.order.iter().map(named).collect()
}

/// Converts the window bounds that are stored as instants to local times in a time zone.
pub(super) fn as_shown_in(time_zone: &str, rel: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
    if !rel.columns.iter().any(|column| column.is_shown_local) {
        return Ok(rel);
    }
    let cx = Context::new(Scope::nameless(&rel.columns), at, time_zone);
    let shown = |(index, column): (usize, &Column)| {
        if !column.is_shown_local {
            return Ok((cx.column(index).expr, column.clone()));
        }
        let Value { expr, data_type, .. } = cx.local(cx.column(index))?;
        Ok((expr, Column { data_type, role: Role::Plain, is_shown_local: false, ..column.clone() }))
    };
    let shown = rel.columns.iter().enumerate().map(shown).collect::<Result<Vec<_>>>()?;
    Ok(rel.project(shown))
}

/// Returns whether a `*` selects some columns of a query.
fn has_wildcard(query: &SetExpr) -> bool {
    match query {
        SetExpr::Select(select) => select
            .projection
            .iter()
            .any(|item| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..))),
        SetExpr::Query(query) => has_wildcard(&query.body),
        SetExpr::SetOperation { left, .. } => has_wildcard(left),
        _ => false,
    }
}
