//! Replaces tables with files for `weir test`.
//!
//! A table is replaced where it is read or written, after the checks of its own connector, so a script that passes its
//! test is also valid without the replacement. Its columns, watermark and primary key stay as they are.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use weir_pg_types::arrow::with_decimals;
use weir_types::Result;
use weir_types::access::Secret;
use weir_types::changelog::Takes;
use weir_types::connector::{CHANGELOG_MODE, UPSERT};
use weir_types::dead_letters::{ERROR_MODE, ERROR_TARGET};

use super::{formats, options, upsert};
use crate::error::{invalid, nearest, unsupported};
use crate::relations::{Column, Correlate, Kind, Lookup, Origin, Rel, Role, Table, column};
use crate::settings::Fixtures;
use crate::syntax::TableOption;

/// The metadata key of a virtual column whose table is read from the files that the test has written.
const UNWRITTEN_METADATA: &str = "$unwritten";

impl Fixtures {
    /// Returns the table that is read instead of `table`. Without a fixture, it has the rows that earlier jobs have written.
    fn source(&self, table: &Table) -> Result<Table> {
        let name = &table.name;
        let (path, has_changes) = match self.inputs.get(name) {
            Some(path) => (path.clone(), path.ends_with(Self::CHANGES_SUFFIX)),
            None if table.connector.takes() == Takes::Inserts => (self.directory(table, Self::WRITTEN_ROWS), false),
            None if is_updating(table) => (self.directory(table, Self::WRITTEN_CHANGES), true),
            None => (self.directory(table, Self::FINAL_ROWS), false),
        };
        if has_changes && !is_updating(table) {
            return Err(invalid(table.location, format!("table {name} is insert-only, but its fixture has changes"))
                .with_hint(format!("Put its rows into {name}.jsonl.")));
        }
        let mut source = in_files(table, &path, has_changes)?;
        if !self.inputs.contains_key(name) {
            mark_unwritten_metadata(&mut source, table);
        }
        source.unusable = source.unusable.or(self.check_members(table).err());
        if has_changes && table.connector.is_upsert() {
            source.connector.options.insert(CHANGELOG_MODE.to_owned(), UPSERT.to_owned());
        }
        let is_of_values = |key: &str| key.ends_with(".ignore-parse-errors") && !key.starts_with("key.");
        if let Some((_, value)) = table.connector.options.iter().find(|(key, _)| is_of_values(key)) {
            source.connector.options.insert("json.ignore-parse-errors".to_owned(), value.clone());
        }
        let error_options = [ERROR_MODE, ERROR_TARGET].map(|key| table.connector.options.get_key_value(key));
        source.connector.options.extend(error_options.into_iter().flatten().map(|(k, v)| (k.clone(), v.clone())));
        Ok(source)
    }

    /// Rejects a member that is not read, because a misspelt one would make its column NULL.
    fn check_members(&self, table: &Table) -> Result<()> {
        let stored =
            table.columns.iter().zip(&table.origins).filter(|(_, origin)| !matches!(origin, Origin::Computed(_)));
        let columns: Vec<&Column> = stored.map(|(column, _)| column).collect();
        let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        let is_known = |path: &&Vec<String>| {
            let column = columns.iter().find(|column| path.first() == Some(&column.name));
            column.is_some_and(|column| has_field(&column.data_type, &path[1..]))
        };
        let mut members = self.members.get(&table.name).into_iter().flatten();
        let Some(unknown) = members.find(|path| !is_known(path)) else { return Ok(()) };
        let unknown = &unknown.join(".");
        let what = format!(
            "the fixture of table {} has the member {unknown:?}, which is not a stored column or field",
            table.name
        );
        Err(invalid(table.location, what).with_hint(match nearest(unknown, names.iter().copied()) {
            Some(near) => format!("Did you mean {near}?"),
            None => format!("Remove it. The columns are {}.", names.join(", ")),
        }))
    }

    /// Returns the table that is written instead of `table`. It accepts updates only if `table` does.
    pub(crate) fn sink(&self, table: &Table) -> Result<Arc<Table>> {
        let has_changes = table.connector.takes() != Takes::Inserts;
        let path = self.directory(table, if has_changes { Self::WRITTEN_CHANGES } else { Self::WRITTEN_ROWS });
        let mut sink = in_files(table, &path, has_changes)?;
        for column in &mut sink.columns {
            // JSON has no representation for the NUMERIC of a materialized view.
            column.data_type = with_string_keys(&with_decimals(&column.data_type));
        }
        // The table's own format must accept the maps that only its replacement converts.
        let converted = (0..table.columns.len()).filter(|index| {
            table.origins[*index] == Origin::Physical
                && table.columns[*index].data_type != sink.columns[*index].data_type
        });
        formats::check(table, converted.map(|index| &table.columns[index]))?;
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
            Column { role, data_type: with_string_keys(&column.data_type), nullable: true, ..column.clone() }
        };
        let columns: Vec<Column> = table.writable().into_iter().map(plain).collect();
        let stored = Table {
            name: format!("{}{}", table.name, Self::COPIED_ROWS),
            origins: vec![Origin::Physical; columns.len()],
            columns: columns.clone(),
            watermark: None,
            primary_key: Vec::new(),
            has_change_rows: false,
            on_conflict: Default::default(),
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

/// Marks the virtual metadata columns of `declared` in its replacement, because the written files do not have them.
fn mark_unwritten_metadata(replacement: &mut Table, declared: &Table) {
    for (origin, own) in replacement.origins.iter_mut().zip(&declared.origins) {
        if let Origin::Metadata { native, is_virtual: true, .. } = own {
            let key = UNWRITTEN_METADATA.to_owned();
            *origin = Origin::Metadata { key, native: native.clone(), is_virtual: true };
        }
    }
}

/// Rejects the scan of a column whose values only the table's real system could supply. `key` is its metadata key.
pub(crate) fn check_scanned_metadata(table: &Table, column: &Column, key: &str) -> Result<()> {
    if key != UNWRITTEN_METADATA {
        return Ok(());
    }
    let name = &table.name;
    let what =
        format!("a test that reads the virtual column {} of the rows that it writes to table {name}", column.name);
    Err(unsupported(table.location, what, format!("Test the reading statement alone, with the fixture {name}.jsonl.")))
}

/// The fixtures of the current statement, and the tables that they have replaced.
#[derive(Debug, Default)]
pub(crate) struct Replacements {
    pub(crate) fixtures: Option<Arc<Fixtures>>,
    /// Each table with its replacement and the rows of that, so that all readers share one scan.
    sources: RefCell<Vec<(Arc<Table>, Source)>>,
    /// The table of each INSERT so far, with the constants of its PARTITION clause.
    pub(crate) inserts: Vec<(String, BTreeMap<String, String>)>,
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
        if source.connector.is_upsert() {
            rows = upsert::rows(&source)?;
        } else if is_updating(table) && !source.primary_key.is_empty() {
            rows = upsert::latest_changes(&source, rows)?;
        }
        sources.push((Arc::clone(table), (Arc::clone(&source), Arc::clone(&rows))));
        Ok(Some((source, rows)))
    }

    /// Returns the replaced tables that `rel` scans or looks up, as they are outside of the test.
    pub(crate) fn read_by(&self, rel: &Rel) -> Vec<Arc<Table>> {
        if self.fixtures.is_none() {
            return Vec::new();
        }
        let mut names = BTreeSet::new();
        let mut seen = HashSet::new();
        let mut waiting = vec![rel];
        while let Some(rel) = waiting.pop() {
            if let Kind::Scan(table) | Kind::Correlate { each: Correlate::Lookup(Lookup { table, .. }), .. } = &rel.kind
            {
                names.insert(&table.name);
            }
            if seen.insert(std::ptr::from_ref(rel)) {
                waiting.extend(rel.inputs().into_iter().map(Arc::as_ref));
            }
        }
        let sources = self.sources.borrow();
        let tables = sources.iter().map(|(table, _)| table);
        tables.filter(|table| names.contains(&table.name)).cloned().collect()
    }

    /// Returns whether the table `name` is read from a file of the test case.
    pub(crate) fn has_fixture(&self, name: &str) -> bool {
        self.fixtures.as_ref().is_some_and(|fixtures| fixtures.inputs.contains_key(name))
    }

    /// Returns whether the table `name` is unbounded outside of the test.
    pub(crate) fn is_unbounded(&self, name: &str) -> bool {
        let sources = self.sources.borrow();
        // A hint can make one use of a table bounded.
        let uses: Vec<&Arc<Table>> =
            sources.iter().map(|(table, _)| table).filter(|table| table.name == name).collect();
        !uses.is_empty() && uses.iter().all(|table| !table.kind().is_bounded(&table.connector))
    }

    /// Returns the table that is written instead of `table`, which is the same outside of a test.
    pub(crate) fn sink(&self, table: &Arc<Table>) -> Result<Arc<Table>> {
        self.fixtures.as_ref().map_or_else(|| Ok(Arc::clone(table)), |fixtures| fixtures.sink(table))
    }
}

/// Returns whether a row replaces the one with its key in a sink of [`Fixtures::sink`].
pub(crate) fn is_keyed(sink: &Table) -> bool {
    !sink.primary_key.is_empty() && sink.connector.has_change_format()
}

/// Returns the rows that remain in a sink for which [`is_keyed`] holds.
pub(crate) fn stored_rows(sink: &Table, rows: Arc<Rel>) -> Result<Arc<Rel>> {
    let writable = sink.writable();
    let key: Vec<usize> = (0..writable.len()).filter(|index| sink.primary_key.contains(&writable[*index])).collect();
    let columns = rows.columns.clone();
    Ok(upsert::last_of_each_key(&key, rows, sink.location)?.project((0..).map(column).zip(columns)))
}

/// Returns the type with strings as the keys of its maps, as JSON requires.
fn with_string_keys(data_type: &DataType) -> DataType {
    let typed = |field: &FieldRef, data_type: DataType| Arc::new(Field::clone(field).with_data_type(data_type));
    let converted = |field: &FieldRef| typed(field, with_string_keys(field.data_type()));
    match data_type {
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(converted).collect()),
        DataType::List(element) => DataType::List(converted(element)),
        DataType::Map(entries, is_sorted) => match entries.data_type() {
            DataType::Struct(parts) if parts.len() == 2 => {
                let parts = vec![typed(&parts[0], DataType::Utf8), converted(&parts[1])];
                DataType::Map(typed(entries, DataType::Struct(parts.into())), *is_sorted)
            }
            _ => data_type.clone(),
        },
        _ => data_type.clone(),
    }
}

/// Returns whether a value of the type reads the nested member at `path`. Only a row has a fixed set of members.
fn has_field(data_type: &DataType, path: &[String]) -> bool {
    match (data_type, path) {
        (DataType::Struct(fields), [name, rest @ ..]) => {
            fields.find(name).is_some_and(|(_, field)| has_field(field.data_type(), rest))
        }
        (DataType::List(element), _) => has_field(element.data_type(), path),
        _ => true,
    }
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
