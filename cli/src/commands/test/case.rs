//! The files of a test case, and the files that its job has written.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use weir_sql::Fixtures;
use weir_types::{Error, Result};

use super::rows::{self, Rows};

const ROWS_SUFFIX: &str = ".jsonl";
const EXPECTED_SUFFIX: &str = ".expected.jsonl";

/// A directory with fixtures and expected rows.
pub(super) struct Case {
    pub(super) script: PathBuf,
    pub(super) directory: PathBuf,
    pub(super) fixtures: Fixtures,
}

/// The final rows of a sink, limited to the columns that its expected rows mention.
pub(super) struct TableResult {
    pub(super) actual: Rows,
    pub(super) expected: Option<Rows>,
    /// Whether the expected rows have a column that the sink lacks. `actual` then has all columns.
    pub(super) is_outdated: bool,
}

/// Returns the cases of a script in `directories` and their subdirectories.
pub(super) fn find(script: &Path, directories: &[PathBuf]) -> Result<Vec<Case>> {
    let mut cases = Vec::new();
    for directory in directories {
        let known = cases.len();
        if directory.is_dir() {
            collect(script, directory, &mut cases)?;
        }
        if cases.len() == known {
            return Err(Error::not_found(format!("there are no fixtures in {}", directory.display())).with_hint(
                "A case is a directory with TABLE.jsonl for each source, and TABLE.expected.jsonl for each sink.",
            ));
        }
    }
    Ok(cases)
}

fn collect(script: &Path, directory: &Path, cases: &mut Vec<Case>) -> Result<()> {
    let mut fixtures = Fixtures::default();
    let (subdirectories, files): (Vec<_>, Vec<_>) =
        entries(directory)?.into_iter().partition(|(_, path)| path.is_dir());
    for (name, path) in files {
        let (tables, table) = if let Some(table) = name.strip_suffix(EXPECTED_SUFFIX) {
            (&mut fixtures.expected, table)
        } else if let Some(table) = name.strip_suffix(Fixtures::CHANGES_SUFFIX).or(name.strip_suffix(ROWS_SUFFIX)) {
            (&mut fixtures.inputs, table)
        } else {
            continue;
        };
        let path = std::path::absolute(&path).map_err(|error| unreadable(&path, &error))?;
        if tables.insert(table.to_owned(), path.display().to_string()).is_some() {
            return Err(Error::invalid(format!("{} has two fixtures for table {table}", directory.display())));
        }
    }
    for (table, path) in &fixtures.inputs {
        let bytes = std::fs::read(path).map_err(|error| unreadable(Path::new(path), &error))?;
        let has_changes = path.ends_with(Fixtures::CHANGES_SUFFIX);
        fixtures.members.insert(table.clone(), rows::input_member_paths(&String::from_utf8_lossy(&bytes), has_changes));
    }
    if !fixtures.inputs.is_empty() || !fixtures.expected.is_empty() {
        cases.push(Case { script: script.to_owned(), directory: directory.to_owned(), fixtures });
    }
    subdirectories.iter().try_for_each(|(_, path)| collect(script, path, cases))
}

impl Case {
    /// Returns the result of each table that has rows or expected rows, after the job has finished. Expected rows
    /// with an unknown column are an error, unless they are about to be `replaced`.
    pub(super) fn results(&self, replaced: bool) -> Result<BTreeMap<String, TableResult>> {
        let output = Path::new(&self.fixtures.output);
        let directories = entries(output)?;
        let written = directories.keys().filter_map(|name| {
            name.strip_suffix(Fixtures::WRITTEN_ROWS).or_else(|| name.strip_suffix(Fixtures::WRITTEN_CHANGES))
        });
        let tables: BTreeSet<&str> = written.chain(self.fixtures.expected.keys().map(String::as_str)).collect();
        let mut results = BTreeMap::new();
        for table in tables {
            let text = |suffix: &str| {
                directories.get(&format!("{table}{suffix}")).map_or(Ok(String::new()), |path| contents(path))
            };
            let file = self.fixtures.expected.get(table).map(Path::new);
            let given = file.map(read).transpose()?.unwrap_or_default();
            let copy = text(Fixtures::COPIED_ROWS)?;
            let checked = rows::check_members(&given, &copy);
            let is_outdated = replaced && checked.is_err();
            let columns = if is_outdated { Vec::new() } else { checked.and_then(|()| rows::member_names(&given))? };
            let mut actual = Rows::new(columns.clone());
            actual.add_rows(&text(Fixtures::WRITTEN_ROWS)?)?;
            actual.add_changes(&text(Fixtures::WRITTEN_CHANGES)?)?;
            let mut expected = Rows::new(columns);
            expected.add_rows(&copy)?;
            if file.is_some() || !actual.lines().is_empty() {
                results.insert(table.to_owned(), TableResult { actual, expected: file.map(|_| expected), is_outdated });
            }
        }
        Ok(results)
    }

    /// Applies the changes that have been written to each table, for a later job that reads the table without changes.
    pub(super) fn write_final_rows(&self) -> Result<()> {
        let output = Path::new(&self.fixtures.output);
        for (name, directory) in entries(output)? {
            if let Some(table) = name.strip_suffix(Fixtures::WRITTEN_CHANGES) {
                let mut rows = Rows::new(Vec::new());
                rows.add_changes(&contents(&directory)?)?;
                write(&output.join(format!("{table}{}", Fixtures::FINAL_ROWS)), &rows)?;
            }
        }
        Ok(())
    }

    /// Replaces the expected rows of a table, and returns their file.
    pub(super) fn write_expected(&self, table: &str, rows: &Rows) -> Result<PathBuf> {
        let path = self.directory.join(format!("{table}{EXPECTED_SUFFIX}"));
        write(&path, rows)?;
        Ok(path)
    }
}

/// Returns the entries of a directory by name, without hidden ones.
pub(super) fn entries(directory: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let listed = std::fs::read_dir(directory).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let listed = listed.map_err(|error| unreadable(directory, &error))?;
    let named = listed.iter().map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()));
    Ok(named.filter(|(name, _)| !name.starts_with('.')).collect())
}

/// Concatenates the files that a sink has committed.
fn contents(directory: &Path) -> Result<String> {
    let files = entries(directory)?;
    files.iter().filter(|(name, path)| !name.starts_with('_') && path.is_file()).map(|(_, path)| read(path)).collect()
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(|error| unreadable(path, &error))
}

fn write(path: &Path, rows: &Rows) -> Result<()> {
    let text: String = rows.lines().into_iter().flat_map(|line| [line, "\n"]).collect();
    std::fs::write(path, text).map_err(|error| Error::io(format!("could not write {}", path.display()), &error))
}

fn unreadable(path: &Path, error: &std::io::Error) -> Error {
    Error::io(format!("could not read {}", path.display()), error)
}
