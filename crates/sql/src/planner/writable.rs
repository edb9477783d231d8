//! Plans a [writable table](weir_types::writable) as a materialized table that stores its write log.

use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::materialized::RowLayout;
use weir_types::writable::is_write_log;

use super::dialects::Contents;
use crate::error::{invalid, placed};
use crate::relations::{Column, column};
use crate::syntax::dialect::Rules;
use crate::syntax::{ColumnDefinition, ColumnKind, CreateTable};
use crate::tables::{Entry, changelog};

/// Returns the rows of the table with the columns and the key of `definition`.
pub(super) fn contents(definition: &CreateTable, stream: &str, at: Location) -> Result<Contents> {
    if !is_write_log(&stream.parse().map_err(|error| placed(at, error))?) || definition.columns.is_empty() {
        return Err(invalid(at, "a writable table needs a list of columns and a write log")
            .with_hint("Create it in a session, with CREATE TABLE name (column type, …)."));
    }
    let declared = |ColumnDefinition { name, kind, .. }: &ColumnDefinition| {
        let ColumnKind::Physical(sql_type) = kind else {
            return Err(invalid(name.span.start, "a writable table can have only physical columns"));
        };
        let is_key = definition.primary_key.iter().any(|key| key.value == name.value);
        let plain = Column::plain(&name.value, sql_type.data_type.clone(), sql_type.nullable && !is_key);
        Ok(Column { length: sql_type.column_length(), ..plain })
    };
    let columns = definition.columns.iter().map(declared).collect::<Result<Vec<_>>>()?;
    let key = definition.primary_key.iter().filter_map(|key| columns.iter().position(|own| own.name == key.value));
    let layout = if definition.primary_key.is_empty() { RowLayout::Counted } else { RowLayout::Keyed(key.collect()) };
    let log = changelog::write_log(&definition.name.value, &columns, &layout, stream, at);
    let (Entry::Table(_, rows) | Entry::View(rows)) = changelog::entry(&log, false)?;
    // The writer has checked the lengths and NOT NULL.
    let rel = rows.project((0..).map(column).zip(columns));
    Ok(Contents { rel, definition: definition.clone(), rules: Rules::Postgres })
}
