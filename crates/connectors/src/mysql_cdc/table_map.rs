//! Matches the columns of a table map event with a table's schema, and decodes the rows events that follow it.

use std::collections::BTreeSet;
use std::sync::Arc;

use mysql_async::Value;
use weir_connector_control::mysql_cdc::fingerprint;
use weir_connector_control::mysql_cdc::server::event_type as event;
use weir_connector_control::mysql_cdc::table::{CapturedColumn, TableSchema};
use weir_connector_kinds::cdc::{RESYNC_HINT, out_of_sync};
use weir_database_client::TableName;
use weir_types::{Error, Result};

use super::rows::Row;
use super::unreadable;
use super::values::{ByteReader, Storage};
use crate::cdc::database::RowChange;

/// The tag of the optional metadata that lists the column names.
const COLUMN_NAMES: u8 = 4;

/// The format of a table's rows at one point of the binlog.
pub(super) struct RowFormat {
    table: Arc<TableSchema>,
    /// The format of each logged column.
    storage: Vec<Storage>,
    /// For each captured column, its index among the logged columns, or `None` if it was added later.
    ordinals: Vec<Option<usize>>,
    /// The lower-case names of the logged columns. Hidden columns of functional indexes can follow them.
    names: Vec<String>,
}

impl RowFormat {
    /// Reads the part of a table map event that follows the table's name. `known` is the order of the columns at the event.
    /// The rows that precede one of the `added` columns have NULL in it.
    pub(super) fn new(
        table: Arc<TableSchema>,
        known: Option<&[String]>,
        fingerprint: &[u32],
        added: &BTreeSet<String>,
        input: ByteReader<'_>,
    ) -> Result<Self> {
        let (storage, mut names) = read_columns(input).ok_or_else(|| {
            unreadable(format!("the binlog describes a column of {} with an unknown type", table.name))
        })?;
        if names.is_empty() {
            names = match known {
                Some(known) if known.len() == storage.len() => known.to_vec(),
                // Surplus columns are hidden ones, unless DDL has bypassed the binlog.
                Some(known) if known.len() < storage.len() && table.column_names.len() != storage.len() => {
                    known.to_vec()
                }
                _ if added.is_empty()
                    && fingerprint::has_same_order(fingerprint, &table)
                    && known.is_none_or(|known| known.starts_with(table.leading_names())) =>
                {
                    table.column_names.clone()
                }
                _ => return Err(moved_columns(&table.name)),
            };
        }
        let mut ordinals = Vec::new();
        for column in &table.columns {
            let name = &table.column_names[column.ordinal];
            let ordinal = names.iter().position(|logged| logged == name);
            if ordinal.is_none() && added.contains(name) {
                ordinals.push(None);
                continue;
            }
            let Some(ordinal) = ordinal.filter(|ordinal| *ordinal < storage.len()) else {
                return Err(out_of_sync(unreadable(format!(
                    "the binlog has rows of {} without column {name}",
                    table.name
                ))));
            };
            if !storage[ordinal].fits(&column.class) {
                return Err(changed_type(&table, column));
            }
            ordinals.push(Some(ordinal));
        }
        Ok(Self { table, storage, ordinals, names })
    }

    /// Returns the names of the logged columns, if all of them are known.
    pub(super) fn column_names(&self) -> Option<&[String]> {
        (self.names.len() == self.storage.len()).then_some(&self.names)
    }

    pub(super) fn name(&self) -> &TableName {
        &self.table.name
    }

    /// Decodes the part of a rows event that follows the table id and the flags.
    pub(super) fn changes(&self, code: u8, time: u32, mut input: ByteReader<'_>) -> Result<Vec<RowChange<Row>>> {
        let malformed = || unreadable(format!("a row in the binlog does not fit the definition of {}", self.name()));
        if code == event::PARTIAL_UPDATE_ROWS {
            return Err(self.incomplete("partial JSON updates", "binlog_row_value_options = ''"));
        }
        let count =
            column_count(code, &mut input).filter(|count| *count <= self.storage.len()).ok_or_else(malformed)?;
        let mut read_present = || {
            let bitmap = input.take(count.div_ceil(8)).ok_or_else(malformed)?;
            let present: Vec<usize> = (0..count).filter(|ordinal| is_set(bitmap, *ordinal)).collect();
            if present.is_empty()
                || !self.ordinals.iter().flatten().all(|ordinal| *ordinal < count && is_set(bitmap, *ordinal))
            {
                return Err(self.incomplete("partial row images", "binlog_row_image = FULL"));
            }
            Ok(present)
        };
        let present = read_present()?;
        let is_update = matches!(code, event::UPDATE_ROWS | event::UPDATE_ROWS_V1);
        let present_after = if is_update { read_present()? } else { Vec::new() };
        let mut cells = vec![None; count];
        let mut changes = Vec::new();
        while !input.0.is_empty() {
            let row = self.row(&present, &mut cells, time, &mut input).ok_or_else(malformed)?;
            changes.push(if is_update {
                let new = self.row(&present_after, &mut cells, time, &mut input).ok_or_else(malformed)?;
                let has_same_key = self.table.declared_key.iter().all(|index| row.values[*index] == new.values[*index]);
                if has_same_key { RowChange::Update(row, new) } else { RowChange::KeyUpdate(row, new) }
            } else if matches!(code, event::WRITE_ROWS | event::WRITE_ROWS_V1) {
                RowChange::Insert(row)
            } else {
                RowChange::Delete(row)
            });
        }
        Ok(changes)
    }

    /// Decodes one image. `cells` is scratch space for the bytes of each logged column.
    fn row<'a>(
        &self,
        present: &[usize],
        cells: &mut [Option<&'a [u8]>],
        time: u32,
        input: &mut ByteReader<'a>,
    ) -> Option<Row> {
        read_cells(&self.storage, present, cells, input)?;
        let mut values = Vec::with_capacity(self.ordinals.len());
        for (ordinal, column) in self.ordinals.iter().zip(&self.table.columns) {
            values.push(match ordinal.and_then(|ordinal| Some((ordinal, cells[ordinal]?))) {
                Some((ordinal, bytes)) => self.storage[ordinal].decode(&column.class, bytes)?,
                None => Value::NULL,
            });
        }
        Some(Row { table: Arc::clone(&self.table), time, values })
    }

    fn incomplete(&self, feature: &str, setting: &str) -> Error {
        unreadable(format!("a change of {} was logged with {feature}", self.name()))
            .with_hint(format!("Set {setting} for the server and all sessions. {RESYNC_HINT}"))
    }
}

/// The row format of a table that a foreign key references. Its values are compared, but not decoded.
pub(super) struct ParentFormat(Vec<Storage>);

impl ParentFormat {
    /// Reads the part of a table map event that follows the table's name.
    pub(super) fn new(input: ByteReader<'_>) -> Option<Self> {
        read_columns(input).map(|(storage, _)| Self(storage))
    }

    /// Returns whether an update event changes one of these columns, or `None` if its rows cannot be read.
    pub(super) fn updates_any(&self, ordinals: &[usize], code: u8, mut input: ByteReader<'_>) -> Option<bool> {
        if code == event::PARTIAL_UPDATE_ROWS {
            return None;
        }
        let count = column_count(code, &mut input).filter(|count| *count <= self.0.len())?;
        let mut read_present = || {
            let bitmap = input.take(count.div_ceil(8))?;
            let present: Vec<usize> = (0..count).filter(|ordinal| is_set(bitmap, *ordinal)).collect();
            (!present.is_empty()).then_some(present)
        };
        let present = read_present()?;
        let present_after = read_present()?;
        let mut old = vec![None; count];
        let mut new = Vec::new();
        while !input.0.is_empty() {
            read_cells(&self.0, &present, &mut old, &mut input)?;
            new.clone_from(&old);
            read_cells(&self.0, &present_after, &mut new, &mut input)?;
            if ordinals.iter().any(|ordinal| old.get(*ordinal) != new.get(*ordinal)) {
                return Some(true);
            }
        }
        Some(false)
    }
}

/// Reads the header of a rows event up to its number of columns.
fn column_count(code: u8, input: &mut ByteReader<'_>) -> Option<usize> {
    if code >= event::WRITE_ROWS {
        // The length of the extra header includes its own two bytes.
        let length = input.integer(2)?;
        input.take(length.checked_sub(2)?)?;
    }
    input.packed()
}

/// Splits one image into the bytes of the columns that are `present`.
fn read_cells<'a>(
    storage: &[Storage],
    present: &[usize],
    cells: &mut [Option<&'a [u8]>],
    input: &mut ByteReader<'a>,
) -> Option<()> {
    let nulls = input.take(present.len().div_ceil(8))?;
    for (index, ordinal) in present.iter().enumerate() {
        cells[*ordinal] = if is_set(nulls, index) { None } else { Some(storage[*ordinal].take(input)?) };
    }
    Some(())
}

fn is_set(bitmap: &[u8], index: usize) -> bool {
    (bitmap[index / 8] >> (index % 8)) & 1 == 1
}

/// Returns the formats of the columns, and their lower-case names if the server logs them.
fn read_columns(mut input: ByteReader<'_>) -> Option<(Vec<Storage>, Vec<String>)> {
    let codes = input.packed_bytes()?;
    let mut metadata = ByteReader(input.packed_bytes()?);
    let storage = codes.iter().map(|code| Storage::read(*code, &mut metadata)).collect::<Option<_>>()?;
    let _nullability = input.take(codes.len().div_ceil(8))?;
    let mut names = Vec::new();
    while let Some(tag) = input.byte() {
        let mut field = ByteReader(input.packed_bytes()?);
        if tag == COLUMN_NAMES {
            names.extend(
                std::iter::from_fn(|| field.packed_bytes()).map(|name| String::from_utf8_lossy(name).to_lowercase()),
            );
        }
    }
    Some((storage, names))
}

pub(super) fn moved_columns(table: &TableName) -> Error {
    out_of_sync(unreadable(format!(
        "the order of the columns of {table} has changed, and the binlog has no column names"
    )))
    .with_hint(format!("{RESYNC_HINT} With binlog_row_metadata = FULL, jobs survive such changes."))
}

pub(super) fn changed_type(table: &TableSchema, column: &CapturedColumn) -> Error {
    let description = &column.description;
    out_of_sync(unreadable(format!(
        "the type of column {} of {} has changed to {}",
        description.name, table.name, description.type_name
    )))
}
