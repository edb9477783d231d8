//! Hints for names that do not exist, and for the habits of other SQL dialects.
//!
//! Invariant: the text that a hint proposes works when it is pasted into the statement. `tests/it/advice.rs` applies them.

pub(crate) mod equivalents;
pub(crate) mod time_patterns;

use crate::error::nearest;

/// The extensions by which a table name is taken for the name of a file.
const FILE_EXTENSIONS: [&str; 10] = ["csv", "tsv", "json", "jsonl", "ndjson", "parquet", "avro", "txt", "gz", "zst"];

/// Returns whether the planner has made up a column's name. Such a name changes with the column's position.
pub(crate) fn is_generated(name: &str) -> bool {
    name.starts_with("EXPR$")
}

/// Returns a name as it must be written in a statement.
pub(crate) fn written(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || "_$".contains(character));
    if is_plain { name.to_owned() } else { format!("`{}`", name.replace('`', "``")) }
}

/// Returns the name that `name` is probably a misspelling of.
pub(crate) fn similar<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // Any two short names are close to each other, even if they have no letter in common.
    let letters = name.to_lowercase();
    nearest(name, names.filter(|other| other.to_lowercase().chars().any(|letter| letters.contains(letter))))
}

/// Returns the hint for an unknown column, given the columns in scope.
pub(crate) fn for_column(name: &str, columns: &[&str]) -> String {
    const UNNAMED: &str = "An expression needs a name from AS where it is selected, as in COUNT(*) AS total.";
    let named: Vec<&str> = columns.iter().copied().filter(|column| !is_generated(column)).collect();
    if let Some(near) = similar(name, named.iter().copied()) {
        return format!("Did you mean {}? Names are case-sensitive.", written(near));
    }
    let list = named.iter().map(|column| written(column)).collect::<Vec<_>>().join(", ");
    match (named.is_empty(), named.len() < columns.len()) {
        (true, false) => "Column references are not allowed here.".to_owned(),
        (true, true) => UNNAMED.to_owned(),
        (false, false) => format!("Columns are {list}."),
        (false, true) => format!("Columns are {list}. {UNNAMED}"),
    }
}

/// Returns the hint for an unknown table whose name looks like that of a file.
pub(crate) fn for_file_name(name: &str) -> Option<String> {
    let (_, extension) = name.rsplit_once('.')?;
    FILE_EXTENSIONS.contains(&extension.to_lowercase().as_str()).then(|| for_path(name))
}

/// Returns the hint that says how to read a file or directory.
pub(crate) fn for_path(path: &str) -> String {
    format!("To read files, write their path in single quotes: FROM '{}'.", path.replace('\'', "''"))
}

/// Returns the hint for an unknown database that qualifies a table.
pub(crate) fn for_qualifier(database: &str, table: &str) -> Option<String> {
    match database.to_lowercase().as_str() {
        "public" | "main" => Some(format!("Write {}, because the current database needs no name.", written(table))),
        "information_schema" | "pg_catalog" => {
            Some("SHOW TABLES lists the tables, and DESCRIBE shows the columns of one.".to_owned())
        }
        _ => None,
    }
}

/// Returns the option that a setting of another system corresponds to.
pub(crate) fn for_setting(key: &str) -> Option<&'static str> {
    match key.to_lowercase().as_str() {
        "parallelism" | "threads" => Some("parallelism.default"),
        "timezone" | "time_zone" => Some("table.local-time-zone"),
        _ => None,
    }
}
