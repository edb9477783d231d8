//! Completes the job of a test. See [`crate::tables::fixtures`].

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::{Error, Result};

use super::{Planner, Write};
use crate::error::{nearest, unsupported};
use crate::relations::{Kind, Rel};
use crate::syntax::Insert;
use crate::tables::{Entry, fixtures};

impl Planner<'_> {
    /// Rejects an overwrite that may replace the rows of an earlier INSERT, because the files of a test only grow.
    pub(super) fn check_overwrite_in_test(&mut self, insert: &Insert, write: &Write) -> Result<()> {
        if self.settings.fixtures.is_none() {
            return Ok(());
        }
        let name = &write.table.name;
        let partition: BTreeMap<String, String> =
            insert.partition.iter().map(|(column, value)| (column.value.clone(), value.to_string())).collect();
        let overlaps = |other: &BTreeMap<String, String>| {
            other.iter().all(|(column, value)| partition.get(column).is_none_or(|own| own == value))
        };
        let inserts = &mut self.catalog.replacements.inserts;
        if insert.overwrites && inserts.iter().any(|(table, other)| table == name && overlaps(other)) {
            let what = format!("a test that overwrites the rows of an earlier INSERT into table {name}");
            return Err(unsupported(write.at, what, "Test the two statements in separate scripts."));
        }
        inserts.push((name.clone(), partition));
        Ok(())
    }

    /// Returns the writes of a job with one write for each keyed sink, which keeps the last row of each key. Returns
    /// `None` outside of a test.
    pub(super) fn stored_in_test(&self, writes: &[Write]) -> Result<Option<Vec<Write>>> {
        if self.settings.fixtures.is_none() {
            return Ok(None);
        }
        let mut stored: Vec<Write> = Vec::new();
        for write in writes {
            let name = &write.table.name;
            if !fixtures::is_keyed(&write.table) {
                stored.push(write.clone());
            } else if stored.iter().all(|other| other.table.name != *name) {
                let same_sink = writes.iter().filter(|other| other.table == write.table);
                let inputs: Vec<Arc<Rel>> = same_sink.map(|other| Arc::clone(&other.rel)).collect();
                if self.writes.iter().filter(|other| other.table.name == *name).count() > inputs.len() {
                    let what = format!("a test in which several jobs write table {name}, which has a primary key,");
                    let hint = "Put the INSERTs into one statement set, or test them in separate scripts.";
                    return Err(unsupported(write.at, what, hint));
                }
                let rows = if inputs.len() == 1 {
                    Arc::clone(&write.rel)
                } else {
                    Arc::new(Rel { kind: Kind::Union(inputs), columns: write.rel.columns.clone() })
                };
                stored.push(Write { rel: fixtures::stored_rows(&write.table, rows)?, ..write.clone() });
            }
        }
        Ok(Some(stored))
    }

    /// Checks that each fixture belongs to a table, and adds the writes that copy the expected rows.
    pub(super) fn copy_expected_rows(&mut self) -> Result<()> {
        let Some(fixtures) = self.settings.fixtures.clone() else { return Ok(()) };
        if self.writes.is_empty() {
            return Err(Error::invalid("the script has no INSERT")
                .with_hint("A test compares the rows of sinks and materialized tables."));
        }
        let is_materialized = |name: &String| matches!(self.catalog.materialized.get(name), Some(Entry::View(_)));
        let mut names =
            fixtures.inputs.iter().chain(fixtures.expected.iter().filter(|(name, _)| !is_materialized(name)));
        if let Some((name, path)) = names.find(|(name, _)| !self.catalog.written.contains_key(*name)) {
            let error = Error::invalid(format!("the script declares no table {name} for the file {path}"));
            return Err(match nearest(name, self.catalog.written.keys().map(String::as_str)) {
                Some(near) => error.with_hint(format!("Did you mean {near}? Names are case-sensitive.")),
                None => error,
            });
        }
        for (name, path) in &fixtures.expected {
            let table = match self.catalog.entries.get(name) {
                Some(Entry::Table(table, _)) => Some(table),
                Some(_) => None,
                // Only a materialized table is written without a declaration.
                None => self.writes.iter().map(|write| &write.table).find(|table| table.name == *name),
            };
            let Some(table) = table else {
                return Err(Error::invalid(format!("{name} has expected rows, but is a view or has been dropped")));
            };
            if fixtures.inputs.contains_key(name) && self.writes.iter().all(|write| write.table.name != *name) {
                return Err(Error::invalid(format!("{name} has expected rows, but the script only reads it")));
            }
            let (table, rel) = fixtures.copy(table, path)?;
            let at = table.location;
            let restore = self.settings.restore.clone();
            self.add_write(Write { table, rel, at, is_batch: self.settings.is_batch, restore }, None);
        }
        Ok(())
    }
}
