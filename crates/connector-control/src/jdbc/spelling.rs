//! Tells apart the keys that a database considers equal, such as `a` and `A` under a case-insensitive collation.
//!
//! Such keys identify different rows of a job's result. A change of one must not silently affect the row of the other.

use weir_database_client::{ColumnDescription, Dialect, TableName, ValueType};
use weir_types::Error;

/// The response of an upsert that finds its key in another spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherSpelling {
    /// The statement fails with `ALREADY_EXISTS`.
    Reject,
    /// The row is replaced, and its key gets the new spelling.
    Replace,
}

/// Returns whether different strings can be equal in a column.
pub fn has_spellings(column: &ColumnDescription) -> bool {
    column.value_type == ValueType::Text && (column.collation.is_some() || column.type_name == "citext")
}

/// Returns a list of expressions for the columns of a key, which is equal only for the same spelling.
pub fn exact_list(key: &[&ColumnDescription]) -> String {
    let expression = |column: &&ColumnDescription| {
        let name = column.dialect.quote(&column.name);
        if has_spellings(column) { exact(column, &name) } else { name }
    };
    key.iter().map(expression).collect::<Vec<_>>().join(", ")
}

/// Wraps an expression for a value of `column`, so that it is equal only to the same string.
///
/// Trailing spaces remain insignificant in a `CHAR` column, which does not preserve them.
fn exact(column: &ColumnDescription, value: &str) -> String {
    let is_padded = ["char(", "character(", "bpchar"].iter().any(|name| column.type_name.starts_with(name));
    match column.dialect {
        Dialect::Postgres if is_padded => format!("{value} COLLATE \"C\""),
        Dialect::Postgres => format!("{value}::text COLLATE \"C\""),
        Dialect::MySql if is_padded => format!("CONVERT({value} USING utf8mb4) COLLATE utf8mb4_bin"),
        Dialect::MySql => format!("CAST(CONVERT({value} USING utf8mb4) AS BINARY)"),
    }
}

/// Returns the condition that two expressions for values of `column` are the same string.
pub(super) fn same(column: &ColumnDescription, left: &str, right: &str) -> String {
    format!("{} = {}", exact(column, left), exact(column, right))
}

/// Returns the error for two keys that cannot both be stored.
pub fn collision(table: &TableName) -> Error {
    Error::invalid(format!(
        "database table {table} has one row for keys that differ only in letter case, accents or trailing spaces"
    ))
    .with_hint(
        "Give the key columns a binary collation, or normalize the key in the query, as with LOWER. If the existing row \
         is outdated, delete it.",
    )
}
