//! Completes the job of a test. See [`crate::tables::fixtures`].

use weir_types::{Error, Result};

use super::{Planner, Write};
use crate::error::nearest;
use crate::tables::Entry;

impl Planner<'_> {
    /// Checks that each fixture belongs to a table, and adds the writes that copy the expected rows.
    pub(super) fn copy_expected_rows(&mut self) -> Result<()> {
        let Some(fixtures) = self.settings.fixtures.clone() else { return Ok(()) };
        if self.writes.is_empty() {
            return Err(Error::invalid("the script has no INSERT").with_hint("A test compares the rows of sinks."));
        }
        let mut names = fixtures.inputs.iter().chain(&fixtures.expected);
        if let Some((name, path)) = names.find(|(name, _)| !self.catalog.written.contains_key(*name)) {
            let error = Error::invalid(format!("the script declares no table {name} for the file {path}"));
            return Err(match nearest(name, self.catalog.written.keys().map(String::as_str)) {
                Some(near) => error.with_hint(format!("Did you mean {near}? Names are case-sensitive.")),
                None => error,
            });
        }
        for (name, path) in &fixtures.expected {
            let Some(Entry::Table(table, _)) = self.catalog.entries.get(name) else {
                return Err(Error::invalid(format!("{name} has expected rows, but is a view or has been dropped")));
            };
            let (table, rel) = fixtures.copy(table, path)?;
            let at = table.location;
            let restore = self.settings.restore.clone();
            self.add_write(Write { table, rel, at, is_batch: self.settings.is_batch, restore }, None);
        }
        Ok(())
    }
}
