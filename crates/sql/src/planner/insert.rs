//! Binds an `INSERT` to the columns of its table.

use std::sync::Arc;

use datafusion::prelude::Expr;
use sqlparser::ast::{self, Ident, Spanned};
use weir_types::Result;
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::SinkSpec;
use weir_types::spelling::{agreeing, plural};

use super::{Planner, Write, batch};
use crate::bind::cast::Assignment;
use crate::bind::{Context, Scope, Value};
use crate::error::{invalid, nearest, start};
use crate::query::Binder;
use crate::relations::{Column, Kind, Origin, Rel, Table, column};
use crate::syntax::Insert;
use crate::tables::Entry;

impl Planner<'_> {
    /// Looks up the target table of an INSERT and checks that it is writable.
    pub(super) fn written_table(&self, name: &Ident) -> Result<Arc<Table>> {
        let at = name.span.start;
        self.check_not_materialized(name, "written")?;
        let table = match self.catalog.find(name)? {
            Some(Entry::Table(table, _)) => table,
            Some(Entry::View(_)) => {
                return Err(invalid(at, format!("{} is a view: it cannot be written", name.value)));
            }
            None => return Err(Binder::new(&self.catalog, self.time_zone()).no_table(&name.value, at)),
        };
        table.check_usable()?;
        if !table.kind().descriptor().sink {
            return Err(invalid(at, format!("table {} cannot be written", table.name))
                .with_detail(format!("Connector '{}' is a source only.", table.kind())));
        }
        let known = table.kind().descriptor().metadata_written;
        for (column, origin) in table.columns.iter().zip(&table.origins) {
            if let Origin::Metadata { key, is_virtual: false, .. } = origin
                && !known.contains(&key.as_str())
                && weir_types::partition::parse_key(key).is_none()
            {
                let what = format!("metadata column {} of table {} cannot be written", column.name, table.name);
                return Err(invalid(at, what).with_hint("Declare it METADATA … VIRTUAL to make it read-only."));
            }
        }
        Ok(table)
    }

    pub(super) fn insert(&self, insert: &Insert) -> Result<Write> {
        let at = insert.table.span.start;
        let mut table = self.written_table(&insert.table)?;
        if insert.overwrites {
            self.mark_overwritten(&mut table, insert.location)?;
        }
        let declared = table;
        let mut table = self.catalog.replacements.sink(&declared)?;
        if let Some((action, at)) = insert.on_conflict {
            declared.check_has_conflicts(at)?;
            Arc::make_mut(&mut table).on_conflict = action;
        }
        let query = self.written_query(&insert.query, insert.location)?;
        let indices = table.writable();
        let writable: Vec<&Column> = indices.iter().map(|index| &declared.columns[*index]).collect();
        let targets = targets(insert, &writable)?;
        let expected = targets.iter().filter(|source| matches!(source, ColumnSource::Selected(_))).count();
        if query.columns.len() != expected {
            return Err(invalid(
                at,
                format!(
                    "the query has {}, but {expected} {} written to {}",
                    plural(query.columns.len(), "column"),
                    agreeing(expected, "is", "are"),
                    table.name
                ),
            )
            .with_detail(format!(
                "The query has ({}), the table ({}).",
                listed(query.columns.iter()),
                listed(writable.iter().copied())
            )));
        }
        let query_at = insert.location;
        let scope = Scope::nameless(&query.columns);
        let cx = Context::new(scope, query_at, self.time_zone());
        let constants = Context::new(Scope::nameless(&[]), query_at, self.time_zone());
        let mut exprs = Vec::with_capacity(writable.len());
        let mut columns = Vec::with_capacity(writable.len());
        let drops_nulls = self.settings.drops_nulls || table.connector.error_mode() != ErrorMode::Fail;
        let mut dropped_nulls = Vec::new();
        for ((index, target), source) in indices.iter().zip(&writable).zip(targets) {
            let (value, name, at) = match source {
                ColumnSource::Selected(index) => {
                    let found = &query.columns[index];
                    let value = Value::new(column(index), found.data_type.clone(), found.nullable);
                    (value, found.name.as_str(), found.at.unwrap_or(query_at))
                }
                ColumnSource::Given(expr) => {
                    // As in Hive and Flink, a string can name a partition of any type.
                    let mut value = constants.bind(expr)?;
                    if value.data_type == arrow::datatypes::DataType::Utf8 {
                        value = constants.cast(value, &target.data_type)?;
                    }
                    (value, "PARTITION", start(expr.span(), query_at))
                }
                ColumnSource::Nothing => (Value::literal(datafusion::common::ScalarValue::Null), "NULL", query_at),
            };
            // Never truncate primary key columns, because truncated keys could collide.
            let is_uncut = self.settings.has_legacy_types || table.primary_key.contains(index);
            let target = &Column { length: target.length.filter(|_| !is_uncut), ..Column::clone(target) };
            let value = Context { at, ..cx }.assign(Assignment { value, name, target })?;
            let (value, is_checked) = if drops_nulls { unchecked(value) } else { (value, true) };
            // The file that replaces a table in a test has strings as the keys of its maps.
            let stored_type = &table.columns[*index].data_type;
            let value = if *stored_type == target.data_type { value } else { cx.cast(value, stored_type)? };
            let (expr, column) = table.written(*index, value)?;
            if !is_checked {
                dropped_nulls.push(column.name.clone());
            }
            exprs.push(expr);
            columns.push(Column { nullable: column.nullable || !is_checked, ..column });
        }
        if !dropped_nulls.is_empty() {
            let connector = &mut Arc::make_mut(&mut table).connector;
            connector.options.insert(SinkSpec::DROPPED_NULLS.to_owned(), dropped_nulls.join("\n"));
        }
        if insert.overwrites && self.settings.fixtures.is_none() {
            batch::mark_static_partition(&mut table, insert, &columns, &exprs)?;
        }
        let rel = Arc::new(Rel { kind: Kind::Calc { input: query, predicate: None, exprs }, columns });
        let rel = crate::query::unseen_deletes::forward(&rel, &table);
        Ok(Write { table, rel, at, is_batch: self.settings.is_batch, restore: self.settings.restore.clone() })
    }
}

/// Removes the NOT NULL check from a value. Also returns `true` if the value had no such check.
fn unchecked(value: Value) -> (Value, bool) {
    match &value.expr {
        Expr::ScalarFunction(call) if call.func.name() == "$not_null" => {
            let expr = call.args.first().cloned().unwrap_or_else(|| value.expr.clone());
            (Value { expr, ..value }, false)
        }
        _ => (value, true),
    }
}

/// The source of the value that an INSERT writes to a column.
#[derive(Clone, Copy, Debug)]
enum ColumnSource<'e> {
    /// A column of the query.
    Selected(usize),
    /// A constant from `PARTITION (column = value)`.
    Given(&'e ast::Expr),
    /// NULL.
    Nothing,
}

/// Returns the source of each writable column.
fn targets<'e>(insert: &'e Insert, writable: &[&Column]) -> Result<Vec<ColumnSource<'e>>> {
    let mut sources = vec![ColumnSource::Nothing; writable.len()];
    let given = insert.partition.iter().map(|(name, value)| (name, ColumnSource::Given(value)));
    let selected = insert.columns.iter().enumerate().map(|(index, name)| (name, ColumnSource::Selected(index)));
    for (name, source) in given.chain(selected) {
        let Some(position) = writable.iter().position(|column| column.name == name.value) else {
            let error = invalid(name.span.start, format!("column {} is not a writable column", name.value));
            return Err(match nearest(&name.value, writable.iter().map(|column| column.name.as_str())) {
                Some(near) => error.with_hint(format!("Did you mean {near}? Names are case-sensitive.")),
                None => error,
            });
        };
        if !matches!(std::mem::replace(&mut sources[position], source), ColumnSource::Nothing) {
            return Err(invalid(name.span.start, format!("column {} is specified twice", name.value)));
        }
    }
    if insert.columns.is_empty() {
        let others = sources.iter_mut().filter(|source| matches!(source, ColumnSource::Nothing));
        others.enumerate().for_each(|(index, source)| *source = ColumnSource::Selected(index));
    }
    Ok(sources)
}

fn listed<'c>(columns: impl Iterator<Item = &'c Column>) -> String {
    let columns = columns.map(|column| format!("{} {}", column.name, weir_functions::types::column(&column.field())));
    columns.collect::<Vec<_>>().join(", ")
}
