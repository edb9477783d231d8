//! The `jdbc` connector, which scans, looks up and writes tables of PostgreSQL, MySQL and MariaDB.

mod bisection;
mod changes;
mod column_types;
mod commit_rejections;
mod counted_changes;
mod direct;
mod link;
mod lookup;
mod partition;
mod pool;
mod sink;
mod source;

use weir_connector_control::jdbc::{counted_rows, login};
use weir_connector_kinds::jdbc::pushdown::Pushdown;
use weir_connector_kinds::jdbc::{COUNTS_ROWS, subquery};
use weir_database_client::{ColumnDescription, Dialect, TableDescription, where_condition};
use weir_dataflow::lookup::{LookupClient, LookupContext};
use weir_dataflow::sink::{Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Error, Result};

use crate::Runtime;

/// The number of keys in one condition. PostgreSQL expands a list of composite keys recursively.
const KEYS_PER_STATEMENT: usize = 500;

pub(crate) struct Jdbc;

impl Runtime for Jdbc {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(source::JdbcSource::new(context)?))
    }

    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(sink::JdbcSink::new(context)?))
    }

    fn defers_deletes(&self) -> bool {
        true
    }

    fn commits_together(&self, own: &ConnectorSpec, other: &ConnectorSpec) -> bool {
        login(own) == login(other) && matches!(other.kind.output(other), Ok(Some(_)))
    }

    fn lookup_client(&self, context: LookupContext) -> Result<Option<Box<dyn LookupClient>>> {
        Ok(Some(Box::new(lookup::JdbcLookup::new(context)?)))
    }
}

/// Returns the query for the scanned columns followed by `extra`. It ends in a WHERE clause with the pushed filter.
/// The subquery `rows` takes the place of the table.
fn select(
    dialect: Dialect,
    scan: &SourceSpec,
    table: &TableDescription,
    extra: &[&ColumnDescription],
    rows: Option<&str>,
) -> Result<String> {
    let scanned =
        scan.scan_schema.fields().iter().map(|field| table.column(field.name())).collect::<Result<Vec<_>>>()?;
    let columns: Vec<String> = scanned.iter().chain(extra).map(|column| column.select_expression()).collect();
    let columns = if columns.is_empty() { "1".to_owned() } else { columns.join(", ") };
    let mut from = rows.or(subquery(&scan.connector)).map_or_else(|| dialect.quote_table(&table.name), str::to_owned);
    if scan.connector.has(&COUNTS_ROWS) {
        let stored = scanned.iter().filter(|column| !column.is_generated).map(|column| column.name.clone());
        from = counted_rows::distinct_rows(dialect, &from, &stored.collect::<Vec<_>>());
    }
    let filter =
        Pushdown::of(&scan.connector).filter.and_then(|filter| where_condition(&filter, &scan.scan_schema, table));
    Ok(format!("SELECT {columns} FROM {from} WHERE {}", filter.as_deref().unwrap_or("TRUE")))
}

fn internal(cause: impl ToString) -> Error {
    Error::internal("could not process database rows").with_detail(cause.to_string())
}
