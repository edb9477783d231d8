//! Runs whole scripts and compares the final rows of their output tables with those that Flink computed.
//!
//! ```text
//! CREATE TABLE items (id INT) WITH ${items.jsonl};      -- for all scripts of the file
//! === a name
//! CREATE TABLE out WITH ${out} AS SELECT COUNT(*) AS c FROM items;
//! ---
//! out [7]
//! ```
//!
//! `${items.jsonl}` expands to the options of an input table whose rows are in `cases/tables`, and `${out}` to the
//! options of an output table. After `--- about`, `DOUBLE` values have to agree only in their leading digits.
//! `skipif weir` below the name marks a script for which Weir gives a different result, which follows Flink's
//! rows as described in `difference.rs`.

use std::collections::BTreeMap;
use std::path::Path;

use weir_types::{Error, Result};

use super::values::{Exactness, fields};
use super::{Failure, SKIPPED, difference};
use crate::job::{Leg, run};

/// The separator between a script and its expected rows.
const ROWS: &str = "---";

/// A file of scripts.
#[derive(Debug)]
pub struct Scripts {
    /// The statements that are prepended to each script.
    pub declarations: String,
    /// The scripts, in file order.
    pub scripts: Vec<Script>,
}

/// A script and its expected result.
#[derive(Debug)]
pub struct Script {
    /// The script's name, or its first line if it has none.
    pub name: String,
    /// The SQL statements.
    pub text: String,
    /// The separator line: [`ROWS`] and any text after it.
    pub mark: String,
    /// Flink's rows, each as `TABLE [value,…]`, followed by Weir's section if there is one.
    pub rows: Vec<String>,
    /// Whether the script is marked `skipif weir`.
    pub differs: bool,
}

impl Script {
    /// Replaces Flink's rows, and keeps Weir's section.
    pub(super) fn answered(self, flink_rows: &[String]) -> Self {
        let rows = [flink_rows, difference::split(&self.rows).1].concat();
        Self { rows, ..self }
    }
}

impl Scripts {
    /// Reads a file of scripts.
    ///
    /// # Errors
    /// `IO` if the file cannot be read.
    pub fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).map_err(|error| Error::io("scripts cannot be read", &error))?;
        let mut parts = text.split("\n===");
        let declarations = parts.next().unwrap_or_default().to_owned();
        let script = |part: &str| {
            let (name, rest) = part.split_once('\n').unwrap_or((part, ""));
            let (differs, rest) = rest.strip_prefix(SKIPPED).map_or((false, rest), |rest| (true, rest.trim_start()));
            let mut text = String::new();
            let mut mark = None;
            let mut rows = Vec::new();
            for line in rest.lines() {
                match &mark {
                    None if line.starts_with(ROWS) => mark = Some(line.to_owned()),
                    None => text.extend([line, "\n"]),
                    Some(_) if line.is_empty() => {}
                    Some(_) => rows.push(line.to_owned()),
                }
            }
            Script { name: name.trim().to_owned(), text, mark: mark.unwrap_or_else(|| ROWS.to_owned()), rows, differs }
        };
        Ok(Self { declarations, scripts: parts.map(script).collect() })
    }

    /// Renders the scripts in the file format.
    pub fn write(&self) -> String {
        let mut out = self.declarations.clone();
        for Script { name, text, mark, rows, differs } in &self.scripts {
            let skipped = if *differs { format!("{SKIPPED}\n") } else { String::new() };
            let rows: String = rows.iter().map(|row| format!("{row}\n")).collect();
            let head = format!("=== {name}");
            out.push_str(&format!("\n{}\n{skipped}{text}{mark}\n{rows}", head.trim_end()));
        }
        out
    }
}

/// Replaces the placeholders in `text` with table options.
pub(super) fn expanded(text: &str, tables: &Path, out: &str) -> String {
    let mut expanded = String::with_capacity(text.len() * 2);
    let mut rest = text;
    while let Some((before, (name, after))) =
        rest.split_once("${").and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
    {
        expanded.push_str(before);
        let options =
            |path: String, format| format!("('connector' = 'filesystem', 'path' = '{path}', 'format' = '{format}')");
        expanded.push_str(&match name {
            "IN" => tables.display().to_string(),
            "OUT" => out.to_owned(),
            name if name.ends_with(".jsonl") => options(tables.join(name).display().to_string(), "json"),
            name => options(format!("{out}/{name}"), "debezium-json"),
        });
        rest = after;
    }
    expanded + rest
}

/// Runs all scripts of a file, and returns those with unexpected results.
///
/// # Errors
/// If the file cannot be read or the tables cannot be written.
pub fn check(path: &Path) -> Result<Vec<Failure>> {
    let tables = path.parent().and_then(Path::parent).unwrap_or(Path::new(".")).join("tables");
    let Scripts { declarations, scripts } = Scripts::read(path)?;
    let mut failures = Vec::new();
    for script in scripts {
        let out = tempfile::tempdir().map_err(|error| Error::io("no directory for tables", &error))?;
        let text = expanded(&format!("{declarations}\n{}", script.text), &tables, &out.path().display().to_string());
        let found = run(&text, &[Leg::to_the_end(1)]).and_then(|_| rows(out.path(), out.path()));
        let exactness = if script.mark == ROWS { Exactness::Whole } else { Exactness::Double };
        let Some(why) = difference::judge(&script.rows, script.differs, found, exactness) else { continue };
        failures.push(Failure { place: format!("{}: {}", path.display(), script.name), sql: script.text, why });
    }
    Ok(failures)
}

/// Returns the final rows of the tables under a directory.
pub(super) fn rows(directory: &Path, root: &Path) -> Result<Vec<String>> {
    let unreadable = |error: std::io::Error| Error::io("results cannot be read", &error);
    let mut left: BTreeMap<String, i64> = BTreeMap::new();
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(['.', '_'])) {
            continue;
        }
        if path.is_dir() {
            found.extend(rows(&path, root)?);
            continue;
        }
        let table = directory.strip_prefix(root).unwrap_or(directory).display().to_string();
        for line in std::fs::read_to_string(&path).map_err(unreadable)?.lines() {
            let inserted =
                line.strip_prefix(r#"{"before":null,"after":"#).and_then(|rest| rest.strip_suffix(r#","op":"c"}"#));
            let deleted =
                line.strip_prefix(r#"{"before":"#).and_then(|rest| rest.strip_suffix(r#","after":null,"op":"d"}"#));
            let (row, change) = deleted.map_or((inserted.unwrap_or(line), 1), |row| (row, -1));
            let row = if row.starts_with('{') { format!("[{}]", fields(row)?.join(",")) } else { row.to_owned() };
            *left.entry(format!("{table} {row}")).or_default() += change;
        }
    }
    if let Some((row, _)) = left.iter().find(|(_, count)| **count < 0) {
        return Err(Error::internal("a row was taken back that is not there").with_detail(row.clone()));
    }
    found.extend(left.into_iter().flat_map(|(row, count)| std::iter::repeat_n(row, count as usize)));
    Ok(found)
}
