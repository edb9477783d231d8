//! The 22 queries of TPC-H and the 22 queries of the CH-benCHmark, over tables that change while they are read.
//!
//! Each table is a file of Debezium change events. One row in twenty arrives with a wrong value that is corrected
//! later, and one in twenty is deleted later.

mod ch;
mod tpch;

use std::fmt::Write as _;
use std::path::Path;

use weir_types::{Error, Result};

use crate::duckdb::DuckDb;

/// A row in so many is updated, and another one deleted.
const CHANGED: usize = 20;
/// After so many further rows.
const LATER: usize = 100;

/// Tables with their rows, and the queries about them.
pub struct Suite {
    /// `tpch` or `ch`.
    pub name: &'static str,
    /// Small ones first.
    pub tables: Vec<Table>,
    /// The first is query 1.
    pub queries: Vec<Query>,
}

/// See [`Suite`].
pub struct Table {
    /// As the queries have it.
    pub name: &'static str,
    /// Names and types.
    columns: &'static str,
    key: &'static str,
    /// The column whose value is wrong at first in some rows; none: the table never changes.
    updated: &'static str,
    /// Values with a `|` between them; an empty one is NULL.
    rows: Vec<String>,
}

/// See [`Suite`].
pub struct Query {
    /// Statements that declare what it reads, each with its `;`.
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
    /// Both, at a scale at which 1 is some 7,000 rows.
    pub fn all(scale: u32) -> [Self; 2] {
        [tpch::suite(scale), ch::suite(scale)]
    }

    /// Writes for each table `NAME.changes.json`, and `NAME.json` with the rows that are left in the end.
    ///
    /// # Errors
    /// `IO` if that fails.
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

    /// Declares the tables, with their keys if `has_keys`; `options` says where one's changes are.
    pub fn declarations(&self, has_keys: bool, options: impl Fn(&str) -> String) -> String {
        let declared = |Table { name, columns, key, .. }: &Table| {
            let key = if has_keys { format!(", PRIMARY KEY ({key}) NOT ENFORCED") } else { String::new() };
            format!("CREATE TABLE {name} ({columns}{key}) WITH ({}, 'format' = 'debezium-json');\n", options(name))
        };
        self.tables.iter().map(declared).collect()
    }

    /// The same for the files of [`Suite::write`].
    pub fn in_files(&self, has_keys: bool, directory: &Path) -> String {
        let path = directory.display();
        self.declarations(has_keys, |name| format!("'connector' = 'filesystem', 'path' = '{path}/{name}.changes.json'"))
    }

    /// What DuckDB answers over the rows that are left, by query, which has so many columns.
    ///
    /// # Errors
    /// If it cannot be asked, or refuses a query.
    pub fn expected(&self, duckdb: &DuckDb, directory: &Path, columns: &[usize]) -> Result<Vec<Vec<String>>> {
        let table =
            |Table { name, columns, .. }: &Table| DuckDb::table(name, columns, &directory.join(format!("{name}.json")));
        let declarations: String =
            self.tables.iter().map(table).chain(self.queries.iter().map(|query| query.views.clone() + "\n")).collect();
        // It knows no precision of intervals.
        let queries = self.queries.iter().map(|query| query.text.replace("day (3)", "day"));
        let answers = duckdb.answers(&declarations, &queries.zip(columns.iter().copied()).collect::<Vec<_>>())?;
        answers
            .into_iter()
            .map(|answer| answer.map_err(|why| Error::internal("DuckDB refuses a query").with_detail(why)))
            .collect()
    }
}

impl Table {
    /// How many rows come.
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

    /// Its changes, and the rows that they leave.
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

/// Whether rows are the expected ones, in whatever order. DuckDB divides in DOUBLEs, and Weir to six places, as Flink does.
///
/// # Errors
/// The first difference, in words.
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
