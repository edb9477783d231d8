//! Plans the sinks for late rows (`late-rows.table`).

use std::sync::Arc;

use weir_types::Result;
use weir_types::connector::LATE_ROWS_TABLE;
use weir_types::graph::Output;

use super::lowering::Lowering;
use super::node::{Input, Node, NodeKind};
use super::piece::PreCalc;

use crate::bind::cast::Assignment;
use crate::bind::{Context, Scope, Value};
use crate::error::{invalid, unsupported};
use crate::relations::{Column, Rel, Table, column, tables};
use crate::tables::Entry;

impl Lowering<'_> {
    /// Returns the late-rows table that the sources of a window specify, if any.
    pub(super) fn late_table(&self, base: &Rel) -> Result<Option<Arc<Table>>> {
        let tables = tables(base);
        let mut named = tables.iter().filter(|table| table.late_rows_table.is_some());
        let Some(source) = named.next() else { return Ok(None) };
        if let Some(other) = named.find(|other| other.late_rows_table != source.late_rows_table) {
            let what = "a union of tables with different late-rows.table";
            return Err(unsupported(other.location, what, "Set the same late-rows.table on both."));
        }
        self.late_table_of(source)
    }

    /// Returns the late-rows table that a source specifies, if any.
    pub(super) fn late_table_of(&self, source: &Table) -> Result<Option<Arc<Table>>> {
        let Some(name) = &source.late_rows_table else { return Ok(None) };
        self.side_table(source, LATE_ROWS_TABLE, name, "Declare it with CREATE TABLE, with the columns to keep.")
            .map(Some)
    }

    /// Returns the writable table that an option of a source names. `hint` applies if the table does not exist.
    pub(super) fn side_table(&self, source: &Table, option: &str, name: &str, hint: &str) -> Result<Arc<Table>> {
        let named = format!("{option} {name} of table {}", source.name);
        // Look up an unqualified name in the source's database first.
        let own = source.name.rsplit_once('.').map(|(database, _)| format!("{database}.{name}"));
        let beside = own.and_then(|own| self.catalog.entries.get(&own));
        match beside.or_else(|| self.catalog.entries.get(name)) {
            Some(Entry::Table(table, _)) if table.kind().descriptor().sink => {
                table.check_usable()?;
                self.catalog.replacements.sink(table)
            }
            Some(_) => Err(invalid(source.location, format!("{named} cannot be written"))),
            None => Err(invalid(source.location, format!("{named} does not exist")).with_hint(hint)),
        }
    }

    pub(super) fn late_sink(
        &mut self,
        window: usize,
        table: &Arc<Table>,
        columns: &[usize],
        input: &[Column],
    ) -> Result<()> {
        let scope = Scope::nameless(input);
        let cx = Context::new(scope, table.location, self.time_zone);
        let written = columns.iter().zip(table.writable()).map(|(index, written)| {
            let found = &input[*index];
            let target = &table.columns[written];
            let value = Value::new(column(*index), found.data_type.clone(), found.nullable);
            table.written(written, cx.assign(Assignment { value, name: &found.name, target })?)
        });
        let (exprs, targets): (_, Vec<Column>) = written.collect::<Result<Vec<_>>>()?.into_iter().unzip();
        let kind = NodeKind::Calc { predicate: None, exprs };
        let late = Input { output: Output::Late, ..Input::only(window) };
        self.nodes.push(Node { kind, columns: targets.clone(), inputs: vec![late], uid: None });
        let calc = self.nodes.len() - 1;
        self.sink(table, table.location, targets, vec![Input::only(calc)], true);
        Ok(())
    }
}

/// Adds to `pre` the window input columns that the late-rows table has, matched by name, and returns their indexes.
pub(super) fn late_columns(table: &Table, base: &Rel, pre: &mut PreCalc) -> Result<Vec<usize>> {
    table
        .writable()
        .into_iter()
        .map(|index| {
            let name = &table.columns[index].name;
            let mut named = (0..base.columns.len()).filter(|index| base.columns[*index].name == *name);
            let first = named.next();
            let second = named.next();
            if second.is_some() {
                let message =
                    format!("column {name} of the late-rows.table {} is ambiguous in the window's input", table.name);
                return Err(invalid(table.location, message)
                    .with_hint("Give the columns distinct aliases with AS in the window function's input query."));
            }
            let found = first.ok_or_else(|| {
                invalid(
                    table.location,
                    format!("column {name} of the late-rows.table {} does not exist in the window's input", table.name),
                )
                .with_hint(
                    "Late rows have the columns of the window function's input table or query; remove the \
                     column, or select it there.",
                )
            })?;
            pre.add(column(found), name)
        })
        .collect()
}
