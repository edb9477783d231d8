//! Reads table descriptions from the information schema of MySQL and MariaDB.

use mysql_async::Conn;
use mysql_async::prelude::{FromRow, Queryable};
use weir_types::{Error, Result};

use super::error;
use crate::description::table_not_found;
use crate::{ColumnDescription, Dialect, TableDescription, TableName};

type ColumnRow = (String, String, bool, bool, bool, bool, Option<String>, Option<String>);

/// Describes a table or view.
///
/// # Errors
/// `NOT_FOUND` if it does not exist or the user has no privilege on it.
pub async fn describe(connection: &mut Conn, table: &TableName) -> Result<TableDescription> {
    let dialect = Dialect::MySql;
    let schema = table.schema.as_ref().map_or_else(|| "DATABASE()".to_owned(), |schema| dialect.literal(schema));
    let of_table = format!("WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {}", dialect.literal(&table.name));
    let query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_ROWS, TABLE_TYPE = 'VIEW' FROM information_schema.TABLES {of_table}"
    );
    let found = rows::<(String, String, Option<u64>, bool)>(connection, query).await?.pop();
    let (schema, name, estimated_rows, is_view) = found.ok_or_else(|| table_not_found(table))?;
    let query = format!(
        "SELECT COLUMN_NAME, COLUMN_TYPE, IS_NULLABLE = 'YES', COLUMN_DEFAULT IS NOT NULL OR EXTRA <> '' OR DATA_TYPE = 'enum',
            COALESCE(GENERATION_EXPRESSION, '') <> '', EXTRA LIKE '%auto_increment%', CHARACTER_SET_NAME, COLLATION_NAME
         FROM information_schema.COLUMNS {of_table} ORDER BY ORDINAL_POSITION"
    );
    let column = |row: ColumnRow| {
        let (name, type_name, is_nullable, has_default, is_generated, is_auto_increment, character_set, collation) =
            row;
        let plain = ColumnDescription::new(dialect, &name, &type_name);
        ColumnDescription {
            is_nullable,
            has_default,
            is_generated,
            is_auto_increment,
            character_set,
            collation,
            ..plain
        }
    };
    let columns = rows(connection, query).await?.into_iter().map(column).collect();
    let query = format!(
        "SELECT INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS {of_table} AND NON_UNIQUE = 0
         ORDER BY INDEX_NAME, SEQ_IN_INDEX"
    );
    let parts: Vec<(String, Option<String>)> = rows(connection, query).await?;
    let mut primary_key = Vec::new();
    let mut unique_keys = Vec::new();
    for index in parts.chunk_by(|one, next| one.0 == next.0) {
        // A part without a column is an expression.
        let Some(key) = index.iter().map(|(_, column)| column.clone()).collect::<Option<Vec<_>>>() else { continue };
        if index[0].0 == "PRIMARY" {
            primary_key.clone_from(&key);
        }
        unique_keys.push(key);
    }
    let mut description = TableDescription {
        name: TableName::new(&schema, &name),
        columns,
        replication_key: primary_key.clone(),
        is_replicable_without_key: false,
        primary_key,
        unique_keys,
        estimated_rows,
        is_view,
        oid: None,
    };
    if description.replication_key.is_empty() {
        description.replication_key = description.required_unique_key();
    }
    Ok(description)
}

async fn rows<T: FromRow>(connection: &mut Conn, query: String) -> Result<Vec<T>> {
    let rows: Vec<mysql_async::Row> = connection.query(query).await.map_err(error)?;
    let converted: Result<Vec<T>, _> = rows.into_iter().map(T::from_row_opt).collect();
    converted
        .map_err(|cause| Error::invalid("the information schema has an unexpected form").with_detail(cause.to_string()))
}
