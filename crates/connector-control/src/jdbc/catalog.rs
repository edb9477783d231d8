//! Answers the planner's requests for the contents of a JDBC catalog.

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::jdbc::{Dialect, LISTING, driver_property};
use weir_database_client::ColumnDescription;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

/// Returns the columns and the key of a table, or the names that the option [`LISTING`] requests.
///
/// # Errors
/// `NOT_FOUND` if the table does not exist, or the error of the connection.
pub async fn read(table: &ConnectorSpec) -> Result<FileSchema> {
    let Some(listed) = table.text_setting(&LISTING) else {
        let description = super::describe(table).await?;
        let columns =
            description.columns.iter().map(|column| (column.name.clone(), declared_type(table, column))).collect();
        return Ok(FileSchema { columns, primary_key: description.primary_key, ..FileSchema::default() });
    };
    let mut session = super::connect(table).await?;
    let query = match (session.dialect(), listed) {
        (Dialect::Postgres, "databases") => "SELECT datname FROM pg_database WHERE NOT datistemplate",
        (Dialect::Postgres, _) => {
            "SELECT table_schema || '.' || table_name FROM information_schema.tables
             WHERE table_schema NOT IN ('pg_catalog', 'information_schema')"
        }
        (Dialect::MySql, "databases") => {
            "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA
             WHERE SCHEMA_NAME NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')"
        }
        (Dialect::MySql, _) => "SHOW TABLES",
    };
    let mut names = session.strings(query).await?;
    session.close();
    names.sort_unstable();
    Ok(FileSchema { names, ..FileSchema::default() })
}

fn declared_type(table: &ConnectorSpec, column: &ColumnDescription) -> String {
    // Zero dates are read as NULL.
    let has_zero_dates = column.dialect == Dialect::MySql && column.value_type.has_date();
    let may_be_null = column.is_nullable || column.is_generated || has_zero_dates;
    let is_boolean = column.type_name == "tinyint(1)"
        && !driver_property(table, &["tinyInt1isBit"]).is_some_and(|value| value.eq_ignore_ascii_case("false"));
    let name = if is_boolean { "BOOLEAN".to_owned() } else { column.sql_type() };
    name + if may_be_null { "" } else { " NOT NULL" }
}
