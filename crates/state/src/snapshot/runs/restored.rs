//! Rebuilds the runs of an operator from the checkpoint that it was restored from, so that a new attempt can build on them.
//!
//! Invariant: runs are reused only by a subtask that has restored all of their rows, and no rows from elsewhere.

use std::collections::BTreeMap;

use arrow::datatypes::SchemaRef;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, StateFile};

use super::{Run, Runs, Tables};
use crate::format::schema::LIST_CHUNKS;

impl Runs {
    /// Returns the runs that consist of the files in `parts` that have rows in `range`. `schemas` has the stored schema of
    /// each table that has rows.
    ///
    /// The result is empty if the files cannot be reused, so that the state is written in full.
    pub fn restored(parts: &[OperatorSnapshot], range: KeyRange, schemas: BTreeMap<String, SchemaRef>) -> Self {
        let mut owned = parts.iter().filter(|part| hashes(part).any(|hashes| hashes.overlaps(range)));
        let (Some(part), None) = (owned.next(), owned.next()) else { return Self::default() };
        let is_inside = hashes(part).all(|hashes| range.contains(hashes.start()) && range.contains(hashes.end()));
        // A restore moves the chunks of lists into their groups.
        if !is_inside || schemas.contains_key(LIST_CHUNKS) {
            return Self::default();
        }
        let mut tables = Tables::new();
        for file in part.files.iter().filter(|file| schemas.contains_key(&file.table)) {
            if append(tables.entry(file.table.clone()).or_default(), file).is_none() {
                return Self::default();
            }
        }
        Self { tables, schemas }
    }

    /// Returns the number of rows and tombstones in all runs.
    pub fn rows(&self) -> u64 {
        self.tables.values().flatten().map(Run::len).sum()
    }

    /// Returns whether there are restored runs, and each of their tables is among `tables` with the same columns.
    pub fn are_of(&self, tables: &BTreeMap<String, SchemaRef>) -> bool {
        let is_known =
            |(name, stored): (&String, &SchemaRef)| tables.get(name).is_some_and(|own| own.fields() == stored.fields());
        !self.schemas.is_empty() && self.schemas.iter().all(is_known)
    }
}

fn hashes(part: &OperatorSnapshot) -> impl Iterator<Item = KeyRange> {
    part.files.iter().flat_map(|file| &file.blocks).map(|block| block.hashes)
}

/// Adds the next file of a table to its runs. Returns `None` if the file does not belong to a shared run.
fn append(runs: &mut Vec<Run>, file: &StateFile) -> Option<()> {
    let level = file.level.filter(|_| file.shared_name().is_some())?;
    if runs.last().is_some_and(|run| run.level < level) {
        return None;
    }
    // The files of a run are listed in the order in which they apply: erased hashes, tombstones, rows.
    let continues =
        |run: &Run| run.level == level && run.rows.is_none() && !file.erases && !(file.deletes && run.gone.is_some());
    if !runs.last().is_some_and(continues) {
        runs.push(Run { level, erased: None, gone: None, rows: None });
    }
    let run = runs.last_mut()?;
    let place = match (file.deletes, file.erases) {
        (true, true) => &mut run.erased,
        (true, false) => &mut run.gone,
        (false, _) => &mut run.rows,
    };
    *place = Some(StateFile { level: None, erases: false, ..file.clone() });
    Some(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::datatypes::Schema;
    use weir_types::snapshot::StateBlock;

    use super::super::WHOLE;
    use super::*;

    fn file(name: &str, first_hash: u64) -> StateFile {
        let hashes = KeyRange::new(first_hash, first_hash + 9).unwrap();
        let blocks = vec![StateBlock { offset: 8, bytes: 1, rows: 1, hashes, crc32c: 0 }];
        let deletes = !name.starts_with("rows");
        StateFile {
            path: format!("../shared/c+{name}"),
            table: "t".to_owned(),
            deletes,
            blocks,
            ..StateFile::default()
        }
    }

    fn runs(first_hash: u64) -> Runs {
        let file = |name| Some(file(name, first_hash));
        let runs = vec![
            Run { level: WHOLE, erased: None, gone: None, rows: file("rows0") },
            Run { level: 1, erased: file("erased1"), gone: file("gone1"), rows: file("rows1") },
            Run { level: 0, erased: None, gone: file("gone2"), rows: None },
            Run { level: 0, erased: None, gone: file("gone3"), rows: file("rows3") },
            Run { level: 0, erased: None, gone: None, rows: file("rows4") },
        ];
        Runs { tables: [("t".to_owned(), runs)].into(), schemas: BTreeMap::new() }
    }

    fn restored(parts: Vec<Vec<StateFile>>, first: u64, last: u64) -> Tables {
        let parts: Vec<_> = parts.into_iter().map(|files| OperatorSnapshot { files, ..Default::default() }).collect();
        let schemas = [("t".to_owned(), Arc::new(Schema::empty()))].into();
        Runs::restored(&parts, KeyRange::new(first, last).unwrap(), schemas).tables
    }

    #[test]
    fn a_subtask_gets_the_runs_of_the_only_former_subtask_whose_rows_it_owns() {
        let parts = || vec![runs(0).files(), runs(10).files()];
        assert_eq!(restored(parts(), 0, 9), runs(0).tables);
        assert_eq!(restored(parts(), 10, 99), runs(10).tables);
        for (first, last) in [(0, 4), (0, 19), (5, 14), (20, 29)] {
            assert_eq!(restored(parts(), first, last), Tables::new(), "{first} to {last}");
        }
    }

    #[test]
    fn files_of_savepoints_and_of_earlier_releases_are_not_reused() {
        let changes: [fn(&mut StateFile); 3] =
            [|file| file.path = "own".to_owned(), |file| file.level = None, |file| file.level = Some(7)];
        for change in changes {
            let mut files = runs(0).files();
            change(&mut files[4]);
            assert_eq!(restored(vec![files], 0, 9), Tables::new());
        }
    }
}
