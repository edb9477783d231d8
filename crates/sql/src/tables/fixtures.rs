//! Replaces tables with files for `weir test`.
//!
//! A table is replaced where it is read or written, after the checks of its own connector, so a script that passes its
//! test is also valid without the replacement. Its columns, watermark and primary key stay as they are.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use serde_json::json;
use weir_types::Result;
use weir_types::access::Secret;
use weir_types::changelog::Takes;
use weir_types::dead_letters::{ERROR_MODE, ERROR_TARGET};

use super::{options, upsert};
use crate::error::invalid;
use crate::relations::{Column, Kind, Origin, Rel, Role, Table, column};
use crate::syntax::TableOption;

/// The files that stand in for the tables of a script. The keys of the maps are the names of tables.
#[derive(Clone, Debug, Default)]
pub struct Fixtures {
    /// The files that are read. A name that ends with [`Fixtures::CHANGES_SUFFIX`] has change events instead of rows.
    pub inputs: BTreeMap<String, String>,
    /// The files with expected rows. The job copies them, so that they are formatted like the rows that it writes.
    pub expected: BTreeMap<String, String>,
    /// The directory in which each table gets a directory with one of the suffixes below.
    pub output: String,
}

impl Fixtures {
    /// The job option that has [`Fixtures::to_option`] as its value.
    pub const OPTION: &str = "sql-client.test-fixtures";
    /// The end of the name of an input file in the format `debezium-json`.
    pub const CHANGES_SUFFIX: &str = ".debezium.jsonl";
    /// The suffix of a directory of written rows in the format `json`.
    pub const WRITTEN_ROWS: &str = ".rows";
    /// The suffix of a directory of written changes in the format `debezium-json`.
    pub const WRITTEN_CHANGES: &str = ".changes";
    /// The suffix of a directory with the copy of expected rows.
    pub const COPIED_ROWS: &str = ".expected";

    /// Returns the value of [`Fixtures::OPTION`].
    pub fn to_option(&self) -> String {
        json!([self.inputs, self.expected, self.output]).to_string()
    }

    pub(crate) fn parse(option: &str) -> Option<Self> {
        let (inputs, expected, output) = serde_json::from_str(option).ok()?;
        Some(Self { inputs, expected, output })
    }

    /// Returns the table that is read instead of `table`. Without a file, no job can use it.
    fn source(&self, table: &Table) -> Result<Table> {
        let name = &table.name;
        let Some(path) = self.inputs.get(name) else {
            let error = invalid(table.location, format!("the script reads table {name}, which has no fixture"))
                .with_hint(format!("Add the file {name}.jsonl, with one JSON object per row. It can be empty."));
            return Ok(Table { unusable: Some(error), ..in_files(table, name, false)? });
        };
        let has_changes = path.ends_with(Self::CHANGES_SUFFIX);
        if has_changes && !is_updating(table) {
            return Err(invalid(table.location, format!("table {name} is insert-only, but its fixture has changes"))
                .with_hint(format!("Put its rows into {name}.jsonl.")));
        }
        let mut source = in_files(table, path, has_changes)?;
        let error_options = [ERROR_MODE, ERROR_TARGET].map(|key| table.connector.options.get_key_value(key));
        source.connector.options.extend(error_options.into_iter().flatten().map(|(k, v)| (k.clone(), v.clone())));
        Ok(source)
    }

    /// Returns the table that is written instead of `table`. It accepts updates only if `table` does.
    pub(crate) fn sink(&self, table: &Table) -> Result<Arc<Table>> {
        let has_changes = table.connector.takes() != Takes::Inserts;
        let path = self.directory(table, if has_changes { Self::WRITTEN_CHANGES } else { Self::WRITTEN_ROWS });
        let mut sink = in_files(table, &path, has_changes)?;
        for (origin, own) in sink.origins.iter_mut().zip(&table.origins) {
            if matches!(own, Origin::Metadata { is_virtual: true, .. }) {
                *origin = Origin::Computed(lit(ScalarValue::Null));
            }
        }
        Ok(Arc::new(sink))
    }

    /// Returns the sink and the rows that copy the expected rows of `table` from `path`.
    pub(crate) fn copy(&self, table: &Table, path: &str) -> Result<(Arc<Table>, Arc<Rel>)> {
        let plain = |index: usize| {
            let column = &table.columns[index];
            let role = if column.role == Role::Multiset { Role::Multiset } else { Role::Plain };
            Column { role, nullable: true, ..column.clone() }
        };
        let columns: Vec<Column> = table.writable().into_iter().map(plain).collect();
        let stored = Table {
            name: format!("{}{}", table.name, Self::COPIED_ROWS),
            origins: vec![Origin::Physical; columns.len()],
            columns: columns.clone(),
            watermark: None,
            primary_key: Vec::new(),
            late_rows_table: None,
            ..table.clone()
        };
        let rows = Rel { kind: Kind::Scan(Arc::new(in_files(&stored, path, false)?)), columns };
        Ok((Arc::new(in_files(&stored, &self.directory(table, Self::COPIED_ROWS), false)?), Arc::new(rows)))
    }

    fn directory(&self, table: &Table, suffix: &str) -> String {
        format!("{}/{}{suffix}", self.output, table.name.replace('/', "_"))
    }
}

/// The fixtures of the current statement, and the tables that they have replaced.
#[derive(Debug, Default)]
pub(crate) struct Replacements {
    pub(crate) fixtures: Option<Arc<Fixtures>>,
    /// Each table with its replacement and the rows of that, so that all readers share one scan.
    sources: RefCell<Vec<(Arc<Table>, Source)>>,
}

type Source = (Arc<Table>, Arc<Rel>);

impl Replacements {
    /// Returns the table that is read instead of `table`, and its rows, or `None` outside of a test.
    pub(crate) fn source(&self, table: &Arc<Table>) -> Result<Option<Source>> {
        let Some(fixtures) = &self.fixtures else { return Ok(None) };
        let mut sources = self.sources.borrow_mut();
        if let Some((_, source)) = sources.iter().find(|(known, _)| known == table) {
            return Ok(Some(source.clone()));
        }
        let source = Arc::new(fixtures.source(table)?);
        let mut rows = Arc::new(Rel { kind: Kind::Scan(Arc::clone(&source)), columns: source.columns.clone() });
        if is_updating(table) && !source.primary_key.is_empty() {
            rows = upsert::latest_changes(&source, rows)?;
        }
        sources.push((Arc::clone(table), (Arc::clone(&source), Arc::clone(&rows))));
        Ok(Some((source, rows)))
    }

    /// Returns the table that is written instead of `table`, which is the same outside of a test.
    pub(crate) fn sink(&self, table: &Arc<Table>) -> Result<Arc<Table>> {
        self.fixtures.as_ref().map_or_else(|| Ok(Arc::clone(table)), |fixtures| fixtures.sink(table))
    }
}

/// Returns the rows that remain in a sink of [`Fixtures::sink`]: if it has changes, a row replaces the one with its key.
pub(crate) fn stored_rows(sink: &Table, rows: Arc<Rel>) -> Result<Arc<Rel>> {
    if sink.primary_key.is_empty() || !sink.connector.has_change_format() {
        return Ok(rows);
    }
    let writable = sink.writable();
    let key: Vec<usize> = (0..writable.len()).filter(|index| sink.primary_key.contains(&writable[*index])).collect();
    let columns = rows.columns.clone();
    Ok(upsert::last_of_each_key(&key, rows, sink.location)?.project((0..).map(column).zip(columns)))
}

fn is_updating(table: &Table) -> bool {
    table.connector.is_upsert() || !table.connector.brings().is_inserts()
}

/// Returns `table` with the connector `filesystem`. Its metadata and partition columns are stored like the others.
fn in_files(table: &Table, path: &str, has_changes: bool) -> Result<Table> {
    let at = table.location;
    let format = if has_changes { "debezium-json" } else { "json" };
    let given = [("connector", "filesystem"), ("path", path), ("format", format)].map(|(key, value)| {
        (TableOption { key: key.to_owned(), location: at, value_location: at, source: None }, Secret::new(value))
    });
    let stored =
        |origin: &Origin| if matches!(origin, Origin::Metadata { .. }) { Origin::Physical } else { origin.clone() };
    Ok(Table {
        origins: table.origins.iter().map(stored).collect(),
        connector: options::connector(&given, at)?,
        option_sources: BTreeMap::new(),
        ..table.clone()
    })
}
