//! Hints for names that do not exist, and for the habits of other SQL dialects.
//!
//! Invariant: the text that a hint proposes works when it is pasted into the statement. `tests/it/advice.rs` applies them.

pub(crate) mod equivalents;
pub(crate) mod time_patterns;

use arrow::datatypes::DataType;
use sqlparser::ast::{Array, Expr, Value, ValueWithSpan};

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

/// Returns the hint for an expression of `data_type` in a place that needs a number.
pub(crate) fn for_number(expr: &Expr, data_type: &DataType) -> Option<String> {
    let as_name = |name: &str| {
        Some(format!("If this is the name of a column, quote it with backticks: `{}`.", name.replace('`', "``")))
    };
    match expr {
        Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. }) => as_name(text),
        Expr::Array(Array { elem, named: false }) => match &elem[..] {
            [Expr::Identifier(name)] => as_name(&name.value),
            _ => None,
        },
        _ if *data_type != DataType::Utf8 => None,
        Expr::Identifier(name) => {
            Some(format!("If its strings are plain numbers, convert it: CAST({} AS DOUBLE).", written(&name.value)))
        }
        _ => Some("If its strings are plain numbers, convert it: CAST(… AS DOUBLE).".to_owned()),
    }
}

/// Returns the type that holds the values of a type of PostgreSQL or MySQL.
pub(crate) fn own_type(name: &str) -> Option<&'static str> {
    Some(match name.to_uppercase().as_str() {
        "TEXT" | "MEDIUMTEXT" | "LONGTEXT" | "CITEXT" | "JSON" | "JSONB" | "UUID" | "XML" | "INET" | "ENUM" => "STRING",
        "BYTEA" | "BLOB" | "LONGBLOB" => "BYTES",
        "INT2" | "SMALLSERIAL" => "SMALLINT",
        "INT4" | "SERIAL" | "MEDIUMINT" => "INT",
        "INT8" | "BIGSERIAL" => "BIGINT",
        "FLOAT4" => "FLOAT",
        "FLOAT8" => "DOUBLE",
        "BOOL" => "BOOLEAN",
        "DATETIME" => "TIMESTAMP",
        "TIMESTAMPTZ" => "TIMESTAMP_LTZ",
        _ => return None,
    })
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
