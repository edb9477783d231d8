//! The SQL for a table without a key, whose sink receives each distinct row with its [count](COUNT_COLUMN).
//!
//! A change deletes all equal rows and inserts the new number of them, so it can be repeated like an upsert.
//!
//! Invariant: [`condition`] matches only the rows that are identical to the given one, even if the database considers others
//! equal, such as `1.0` and `1.00`.

use weir_connector_kinds::jdbc::COUNT_COLUMN;
use weir_database_client::{ColumnDescription, Dialect, TableDescription, ValueType};
use xxhash_rust::xxh3::xxh3_64;

use super::spelling;

/// The beginning of the name of the index with which a sink finds equal rows.
pub(crate) const INDEX_PREFIX: &str = "weir_rows_";
/// This many columns with a prefix of [`INDEXED_CHARACTERS`] fit into a key of InnoDB.
const INDEXED_COLUMNS_MAX: usize = 12;
const INDEXED_CHARACTERS: u64 = 60;

/// Returns the condition that `column` has the value of a constant.
pub fn condition(column: &ColumnDescription, constant: &str) -> String {
    let name = column.dialect.quote(&column.name);
    if column.dialect == Dialect::MySql {
        let equal = format!("{name} <=> {constant}");
        let needs_spelling = spelling::has_spellings(column) && constant != "NULL";
        return if needs_spelling { format!("{equal} AND {}", spelling::same(column, &name, constant)) } else { equal };
    }
    let indexed = postgres_index_value(column, &name);
    if constant == "NULL" {
        // IS NULL would also be true for a composite value whose fields are NULL.
        return format!("{} IS NULL", indexed.unwrap_or_else(|| format!("{name}::text")));
    }
    let value = format!("CAST({constant} AS {})", column.type_name);
    let equal = indexed.zip(postgres_index_value(column, &value)).map(|(left, right)| format!("{left} = {right}"));
    let has_one_form =
        matches!(column.value_type, ValueType::Boolean | ValueType::Integer(_)) || column.value_type.has_date();
    // The cast of a single value would remove the padding of a `bpchar`.
    let identical = (!has_one_form).then(|| format!("ROW({name})::text = ROW({value})::text"));
    equal.into_iter().chain(identical).collect::<Vec<_>>().join(" AND ")
}

/// Returns the expression by which a value is indexed, if its type has one that is immutable and short.
fn postgres_index_value(column: &ColumnDescription, value: &str) -> Option<String> {
    match (&column.value_type, column.type_name.as_str()) {
        (ValueType::Bytes, _) => Some(format!("md5({value})")),
        (ValueType::Text, _) | (_, "json" | "jsonb") => Some(format!("md5({value}::text)")),
        (ValueType::Other | ValueType::Array(_), name) if name != "uuid" => None,
        _ => Some(value.to_owned()),
    }
}

fn index_part(column: &ColumnDescription) -> Option<String> {
    let name = column.dialect.quote(&column.name);
    match (column.dialect, &column.value_type) {
        (Dialect::Postgres, _) => postgres_index_value(column, &name),
        (Dialect::MySql, ValueType::Other) => None,
        (Dialect::MySql, ValueType::Text | ValueType::Bytes) => {
            Some(format!("{name}({})", column.length().map_or(INDEXED_CHARACTERS, |it| it.min(INDEXED_CHARACTERS))))
        }
        (Dialect::MySql, _) => Some(name),
    }
}

/// Returns the name and the definition of the index that [`condition`] can use for these columns of a table, if there is one.
pub(crate) fn index(table: &TableDescription, columns: &[&ColumnDescription]) -> Option<(String, String)> {
    let dialect = columns.first()?.dialect;
    let parts: Vec<_> = columns.iter().filter_map(|column| index_part(column)).take(INDEXED_COLUMNS_MAX).collect();
    let definition = format!("{} ({})", dialect.quote_table(&table.name), parts.join(", "));
    // A PostgreSQL index keeps its name when its table is set aside, and its successor needs another.
    let name = format!("{INDEX_PREFIX}{:016x}", xxh3_64(format!("{:?} {definition}", table.oid).as_bytes()));
    (!parts.is_empty()).then_some((name, definition))
}

/// Returns a subquery with the distinct values that these columns have in `table`, and their counts.
pub fn distinct_rows(dialect: Dialect, table: &str, columns: &[String]) -> String {
    let list = dialect.quote_list(columns);
    let count = dialect.quote(COUNT_COLUMN);
    match dialect {
        Dialect::Postgres => {
            let row = format!("ROW({list})::text COLLATE \"C\"");
            format!(
                "(SELECT DISTINCT ON ({row}) {list}, count(*) OVER (PARTITION BY {row}) AS {count} FROM {table}) AS counted"
            )
        }
        Dialect::MySql => {
            let exact: Vec<_> = columns.iter().map(|name| format!("CAST({} AS BINARY)", dialect.quote(name))).collect();
            format!(
                "(SELECT {list}, COUNT(*) AS {count} FROM {table} GROUP BY {list}, {}) AS counted",
                exact.join(", ")
            )
        }
    }
}
