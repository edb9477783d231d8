//! Finds the tables that receive dead letters (`error-handling.log.target`), and converts dead letters to their columns.

use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_types::Result;
use weir_types::connector::TableRelation;
use weir_types::dead_letters::{self, ERROR_MODE, ERROR_TARGET, ErrorMode};
use weir_types::ids::OperatorUid;

use super::lowering::Lowering;
use super::node::{EachKind, EachNode, NodeKind};
use crate::bind::cast::Assignment;
use crate::bind::{Context, Scope, Value};
use crate::error::{invalid, unsupported};
use crate::relations::simplify::simplify;
use crate::relations::{Column, Table, column};

/// The columns that a hint suggests for a new table.
const EXAMPLE_COLUMNS: &str = "error_message STRING, source_position STRING, source_bytes BYTES";

/// The sink of one table for dead letters.
pub(crate) struct DeadLetterSink {
    pub(crate) table: Arc<Table>,
    pub(crate) uid: OperatorUid,
    /// The uids of the sources and sinks whose dead letters it receives.
    pub(crate) tables: Vec<OperatorUid>,
    /// The written columns.
    pub(crate) columns: Vec<Column>,
    /// The value of each, over the columns of a dead letter.
    pub(crate) exprs: Vec<Expr>,
}

impl Lowering<'_> {
    /// Returns the sinks for the dead letters of all tables. A query for a client has none, because it writes no table.
    ///
    /// # Errors
    /// If a target cannot receive dead letters.
    pub(crate) fn dead_letter_sinks(&mut self) -> Result<Vec<DeadLetterSink>> {
        let mut targets = Vec::new();
        let mut is_query = false;
        for node in &self.nodes {
            match &node.kind {
                NodeKind::Source(table) => targets.extend(self.target_of(table)?.zip(node.uid.clone())),
                NodeKind::Sink(sink) => {
                    targets.extend(self.target_of(&sink.table)?.zip(node.uid.clone()));
                    is_query |= sink.is_client();
                }
                NodeKind::Correlate(EachNode { what: EachKind::Lookup { table, .. }, .. })
                    if table.connector.error_mode() != ErrorMode::Fail =>
                {
                    self.catalog
                        .remark(format!("'{ERROR_MODE}' of table {} has no effect in a lookup join", table.name));
                }
                _ => {}
            }
        }
        let mut sinks: Vec<DeadLetterSink> = Vec::new();
        for (table, sender) in targets {
            match sinks.iter_mut().find(|sink| sink.table.name == table.name) {
                Some(sink) => sink.tables.push(sender),
                None => {
                    check_target(&table)?;
                    let (exprs, columns) = self.written_columns(&table)?.into_iter().unzip();
                    let uid = self.uids.of_dead_letter_sink(&table);
                    sinks.push(DeadLetterSink { table, uid, tables: vec![sender], columns, exprs });
                }
            }
        }
        Ok(if is_query { Vec::new() } else { sinks })
    }

    fn target_of(&self, source: &Table) -> Result<Option<Arc<Table>>> {
        let Some(name) = source.connector.error_target() else {
            if source.connector.text(ERROR_TARGET).is_some() && source.connector.text(ERROR_MODE).is_none() {
                self.catalog.remark(format!(
                    "'{ERROR_TARGET}' of table {} has no effect without '{ERROR_MODE}' = 'log'",
                    source.name
                ));
            }
            return Ok(None);
        };
        let hint = format!("Declare it with CREATE TABLE, for example with the columns {EXAMPLE_COLUMNS}.");
        let target = self.side_table(source, ERROR_TARGET, name, &hint)?;
        let [own, theirs] = [source, &target].map(|table| table.kind().identity(&table.connector));
        if !matches!(own.relation(&theirs), TableRelation::Different | TableRelation::Unknown) {
            let message = format!("table {} would receive its own dead letters through table {name}", source.name);
            return Err(invalid(source.location, message).with_hint("Store the dead letters in another place."));
        }
        Ok(Some(target))
    }

    /// Matches the columns of a target with those of a dead letter by name.
    fn written_columns(&self, table: &Table) -> Result<Vec<(Expr, Column)>> {
        let fields = dead_letters::schema().fields().iter();
        let input: Vec<Column> = fields
            .map(|field| Column::plain(field.name().clone(), field.data_type().clone(), field.is_nullable()))
            .collect();
        let cx = Context::new(Scope::nameless(&input), table.location, self.time_zone);
        let mut written = Vec::new();
        for index in table.writable() {
            let target = &table.columns[index];
            let Some(position) = input.iter().position(|found| found.name == target.name) else {
                let names: Vec<&str> = input.iter().map(|found| found.name.as_str()).collect();
                let message = format!("dead letters have no column {} for table {}", target.name, table.name);
                return Err(
                    invalid(table.location, message).with_hint(format!("Their columns are {}.", names.join(", ")))
                );
            };
            let found = &input[position];
            let value = Value::new(column(position), found.data_type.clone(), found.nullable);
            let assigned = cx.assign(Assignment { value, name: &found.name, target }).map_err(|error| {
                error.with_hint(format!(
                    "Table {} receives dead letters. Declare its column {} as {}.",
                    table.name,
                    found.name,
                    weir_functions::types::name(&found.data_type)
                ))
            })?;
            let (expr, column) = table.written(index, assigned)?;
            written.push((simplify(expr, &input)?, column));
        }
        Ok(written)
    }
}

/// Rejects a target that would have dead letters of its own.
fn check_target(table: &Table) -> Result<()> {
    if table.connector.error_mode() != ErrorMode::Log {
        return Ok(());
    }
    let what = format!("'{ERROR_MODE}' = 'log' on table {}, which receives dead letters,", table.name);
    Err(unsupported(table.location, what, "To skip the dead letters that the table rejects, use 'ignore'."))
}
