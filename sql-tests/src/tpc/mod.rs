//! The 22 queries of TPC-H and the 22 queries of the CH-benCHmark, over tables that change while they are read.
//!
//! Each table is a file of Debezium change events. One row in twenty arrives with a wrong value that is corrected
//! later, and one in twenty is deleted later.

mod ch;
mod tpch;

use std::fmt::Write as _;
use std::path::Path;

use weir_testkit::duckdb::DuckDb;
use weir_types::{Error, Result};

/// One in this many rows is updated, and another one is deleted.
const CHANGED: usize = 20;
/// The number of further rows after which pending updates and deletes are emitted.
const LATER: usize = 100;

/// The tables, data and queries of a benchmark.
pub struct Suite {
    /// `tpch` or `ch`.
    pub name: &'static str,
    /// The tables, small ones first.
    pub tables: Vec<Table>,
    /// The queries, starting with query 1.
    pub queries: Vec<Query>,
}

/// A table of a [`Suite`], with its rows.
pub struct Table {
    /// The table name that the queries use.
    pub name: &'static str,
    /// The column names and types.
    columns: &'static str,
    key: &'static str,
    /// The column that some rows insert with a wrong value and update later. Empty if the table never changes.
    updated: &'static str,
    /// The rows as `|`-separated values. An empty value is NULL.
    rows: Vec<String>,
}

/// A query of a [`Suite`].
pub struct Query {
    /// The statements that create the query's views, each ending with `;`.
    pub views: String,
    /// The SELECT.
    pub text: String,
}

impl Query {
    fn new(text: &str) -> Self {
        let mut statements = text.split(';').map(str::trim);
        let first = statements.next().unwrap_or_default();
        match first.to_lowercase().starts_with("create") {
            true => Self { views: format!("{first};"), text: statements.next().unwrap_or_default().to_owned() },
            false => Self { views: String::new(), text: first.to_owned() },
        }
    }
}

impl Suite {
    /// Returns both suites. Scale 1 is about 7,000 rows.
    pub fn all(scale: u32) -> [Self; 2] {
        [tpch::suite(scale), ch::suite(scale)]
    }

    /// Writes each table's changelog to `NAME.changes.json`, and its final rows to `NAME.json`.
    ///
    /// # Errors
    /// `IO` if a file cannot be written.
    pub fn write(&self, directory: &Path) -> Result<()> {
        for table in &self.tables {
            let (changes, left) = table.lines();
            let write = |name: String, text: String| std::fs::write(directory.join(name), text);
            write(format!("{}.changes.json", table.name), changes)
                .and_then(|()| write(format!("{}.json", table.name), left))
                .map_err(|error| Error::io("a table cannot be written", &error))?;
        }
        Ok(())
    }

    /// Returns the table declarations, with primary keys if `has_keys` is set. `options` maps a table name to its
    /// connector options.
    pub fn declarations(&self, has_keys: bool, options: impl Fn(&str) -> String) -> String {
        let declared = |Table { name, columns, key, .. }: &Table| {
            let key = if has_keys { format!(", PRIMARY KEY ({key}) NOT ENFORCED") } else { String::new() };
            format!("CREATE TABLE {name} ({columns}{key}) WITH ({}, 'format' = 'debezium-json');\n", options(name))
        };
        self.tables.iter().map(declared).collect()
    }

    /// Returns the table declarations for the files of [`Suite::write`].
    pub fn in_files(&self, has_keys: bool, directory: &Path) -> String {
        let path = directory.display();
        self.declarations(has_keys, |name| format!("'connector' = 'filesystem', 'path' = '{path}/{name}.changes.json'"))
    }

    /// Returns DuckDB's result for each query over the final rows. `columns` has each query's number of columns.
    ///
    /// # Errors
    /// If DuckDB cannot be run, or rejects a query.
    pub fn expected(&self, duckdb: &DuckDb, directory: &Path, columns: &[usize]) -> Result<Vec<Vec<String>>> {
        let table =
            |Table { name, columns, .. }: &Table| DuckDb::table(name, columns, &directory.join(format!("{name}.json")));
        let declarations: String =
            self.tables.iter().map(table).chain(self.queries.iter().map(|query| query.views.clone() + "\n")).collect();
        // DuckDB does not support interval precision.
        let queries = self.queries.iter().map(|query| query.text.replace("day (3)", "day"));
        let answers = duckdb.answers(&declarations, &queries.zip(columns.iter().copied()).collect::<Vec<_>>())?;
        answers
            .into_iter()
            .map(|answer| answer.map_err(|why| Error::internal("DuckDB refuses a query").with_detail(why)))
            .collect()
    }
}

impl Table {
    /// Returns the number of inserted rows.
    pub fn rows(&self) -> u64 {
        self.rows.len() as u64
    }

    fn object(&self, values: &[&str]) -> String {
        let field = |(column, value): (&str, &&str)| {
            let (name, data_type) = column.split_once(' ').unwrap_or_default();
            match data_type {
                _ if value.is_empty() => format!("\"{name}\":null"),
                "STRING" | "DATE" | "TIMESTAMP(3)" => format!("\"{name}\":\"{value}\""),
                _ => format!("\"{name}\":{value}"),
            }
        };
        format!("{{{}}}", self.columns.split(", ").zip(values).map(field).collect::<Vec<_>>().join(","))
    }

    /// Returns the table's changelog and its final rows, as JSON lines.
    fn lines(&self) -> (String, String) {
        let updated = self.columns.split(", ").position(|column| column.split(' ').next() == Some(self.updated));
        let mut changes = String::new();
        let mut left = String::new();
        let mut later = String::new();
        let change = |lines: &mut String, before: &str, after: &str, op: char| {
            // Writing to a string cannot fail.
            let _ = writeln!(lines, "{{\"before\":{before},\"after\":{after},\"op\":\"{op}\"}}");
        };
        for (place, row) in self.rows.iter().enumerate() {
            let mut values: Vec<&str> = row.split('|').collect();
            let right = self.object(&values);
            match (place % CHANGED, updated) {
                (7, Some(updated)) => {
                    values[updated] = self.rows[place - 1].split('|').nth(updated).unwrap_or_default();
                    let wrong = self.object(&values);
                    change(&mut changes, "null", &wrong, 'c');
                    change(&mut later, &wrong, &right, 'u');
                }
                (13, Some(_)) => {
                    change(&mut changes, "null", &right, 'c');
                    change(&mut later, &right, "null", 'd');
                }
                _ => change(&mut changes, "null", &right, 'c'),
            }
            if place % CHANGED != 13 || updated.is_none() {
                left.extend([right.as_str(), "\n"]);
            }
            if (place + 1) % LATER == 0 {
                changes.push_str(&std::mem::take(&mut later));
            }
        }
        (changes + &later, left)
    }
}

/// Checks that the rows match the expected ones in any order. Numbers may differ slightly, because DuckDB divides as
/// DOUBLE while Weir, like Flink, divides to six decimal places.
///
/// # Errors
/// A description of the first difference.
pub fn is_as_expected(found: &[String], expected: &[String]) -> Result<(), String> {
    let parts = |rows: &[String]| {
        let part = |word: &str| word.parse::<f64>().map_or((word.to_owned(), 0.0), |number| (String::new(), number));
        let mut rows: Vec<Vec<(String, f64)>> = rows.iter().map(|row| row.split(' ').map(part).collect()).collect();
        rows.sort_by(|one, other| one.partial_cmp(other).unwrap_or(std::cmp::Ordering::Equal));
        rows
    };
    if found.len() != expected.len() {
        return Err(format!("{} rows instead of {}", found.len(), expected.len()));
    }
    let is_same = |(one, other): (&(String, f64), &(String, f64))| {
        one.0 == other.0 && (one.1 - other.1).abs() <= 1e-6 + other.1.abs() * 1e-14
    };
    match parts(found)
        .into_iter()
        .zip(parts(expected))
        .find(|(one, other)| one.len() != other.len() || !one.iter().zip(other).all(is_same))
    {
        Some((found, expected)) => Err(format!("found {found:?}, expected {expected:?}")),
        None => Ok(()),
    }
}
