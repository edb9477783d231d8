//! Divides the job of a test so that one statement can read the rows that another writes to a table.
//!
//! A test replaces such a staging table with files, which a job can read only after the job that writes them has finished.

use std::collections::BTreeMap;
use std::ops::Range;

use weir_types::{Error, Result};

use super::{Planner, Write};
use crate::error::invalid;
use crate::relations::Table;

impl Planner<'_> {
    /// Returns the writes of one job as the jobs of a test, each after those that write its unbounded inputs. Outside of
    /// a test, there is one job.
    pub(super) fn stages(&self, job: Range<usize>) -> Result<Vec<Vec<Write>>> {
        let replacements = &self.catalog.replacements;
        let is_written = |writes: &[Write], table: &Table| writes.iter().any(|write| write.table.name == table.name);
        let earlier = &self.writes[..job.start];
        let writes = &self.writes[job];
        // Each sink with a table that must be complete before it is written.
        let mut dependencies = Vec::new();
        for write in writes {
            for table in replacements.read_by(&write.rel) {
                let is_staging = is_written(writes, &table) && replacements.is_unbounded(&table.name);
                if replacements.has_fixture(&table.name) {
                    if is_staging || is_written(earlier, &table) {
                        return Err(hidden_by_fixture(&table));
                    }
                } else if is_staging {
                    dependencies.push((&write.table.name, table));
                } else if !is_written(earlier, &table) {
                    let error = no_fixture(&table);
                    return Err(if is_written(&self.writes, &table) {
                        error.with_detail(NOT_YET_WRITTEN)
                    } else {
                        error
                    });
                }
            }
        }
        let mut stage_of: BTreeMap<&String, usize> = BTreeMap::new();
        let stage = |stage_of: &BTreeMap<&String, usize>, name: &String| stage_of.get(name).copied().unwrap_or(0);
        while let Some((sink, table)) =
            dependencies.iter().find(|(sink, table)| stage(&stage_of, sink) <= stage(&stage_of, &table.name))
        {
            let next = stage(&stage_of, &table.name) + 1;
            if next >= writes.len() {
                return Err(no_fixture(table).with_detail("The statements read each other's tables in a cycle."));
            }
            stage_of.insert(*sink, next);
        }
        let mut stages: BTreeMap<usize, Vec<Write>> = BTreeMap::new();
        for write in writes {
            stages.entry(stage(&stage_of, &write.table.name)).or_default().push(write.clone());
        }
        Ok(stages.into_values().collect())
    }
}

const NOT_YET_WRITTEN: &str = "The table is bounded, so it has only the rows of earlier jobs. 'table.dml-sync' makes a \
    statement wait for the ones before it.";

fn hidden_by_fixture(table: &Table) -> Error {
    let name = &table.name;
    invalid(table.location, format!("the fixture of table {name} would hide the rows that the script writes to it"))
        .with_hint("Remove the fixture, so that the test reads those rows, or test the statements in separate scripts.")
}

fn no_fixture(table: &Table) -> Error {
    let name = &table.name;
    invalid(table.location, format!("the script reads table {name}, which has no fixture"))
        .with_hint(format!("Add the file {name}.jsonl, with one JSON object per row. It can be empty."))
}
