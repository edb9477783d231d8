//! Helpers for tests of small scripts: tables in temporary files, and query results as strings.

use arrow::util::display::{ArrayFormatter, FormatOptions};
use weir_sql_tests::job::{Leg, run};

/// A temporary directory with the files of tables.
pub(crate) struct Files(tempfile::TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().expect("UTF-8").to_owned()
    }

    /// Writes the lines to a file, and returns the statement that declares a table over it.
    pub(crate) fn table(&self, name: &str, columns: &str, format: &str, lines: &[impl AsRef<str>]) -> String {
        let path = self.path(name);
        let text: String = lines.iter().flat_map(|line| [line.as_ref(), "\n"]).collect();
        std::fs::write(&path, text).expect("a writable directory");
        format!(
            "CREATE TABLE {name} ({columns}) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = '{format}');"
        )
    }
}

/// Returns the sorted final rows of a query, as `|`-separated values.
pub(crate) fn rows(declarations: &str, query: &str) -> Vec<String> {
    let script = format!("{declarations}\nCREATE TABLE out WITH ('connector' = 'print') AS {query};");
    let output = run(&script, &[Leg::to_the_end(2)]).unwrap_or_else(|error| panic!("{script}: {error:#?}"));
    let rows =
        output.table("out").and_then(|written| written.folded()).unwrap_or_else(|error| panic!("{query}: {error}"));
    let options = FormatOptions::new().with_null("NULL");
    let columns: Vec<_> =
        rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &options).expect("text")).collect();
    let line = |row| columns.iter().map(|column| column.value(row).to_string()).collect::<Vec<_>>().join("|");
    let mut lines: Vec<String> = (0..rows.num_rows()).map(line).collect();
    lines.sort();
    lines
}
