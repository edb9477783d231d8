//! The `mysql-cdc` source, which implements [`crate::cdc::database`] for MySQL and MariaDB.
//!
//! - [`binlog`] turns events into changes, with [`table_map`], [`values`] and [`json`] for rows and [`statements`] for SQL.
//! - [`history`] tracks the order of columns and the executed GTIDs.
//! - [`cascades`] finds the events after which foreign keys may have changed rows that the binlog lacks.
//! - [`snapshot`] copies tables without locks, and [`keys`] lets the server compare their keys.
//!
//! Both produce a [`rows::Row`] with the values that a `SELECT` returns, so a single decoder converts them to columns.

mod binlog;
mod cascades;
mod history;
mod json;
mod keys;
mod rows;
mod snapshot;
mod statements;
mod table_map;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::RecordBatch;
use async_trait::async_trait;
use tokio::sync::Mutex;
use weir_connector_control::mysql_cdc::failover::PositionTranslator;
use weir_connector_control::mysql_cdc::fingerprint;
use weir_connector_control::mysql_cdc::server::{BinlogPosition, Connection};
use weir_connector_control::mysql_cdc::table::TableSchema;
use weir_connector_kinds::cdc::{LogPosition, RESYNC_HINT, TablePosition};
use weir_connector_kinds::mysql_cdc::TableFilter;
use weir_connector_kinds::replication::PlannedTypes;
use weir_database_client::{ConnectionSettings, Dialect, TableName};
use weir_dataflow::source::{Source, SourceContext};
use weir_types::{Code, Error, Result};

use self::binlog::BinlogReader;
use self::keys::CopyKey;
use self::rows::Row;
use self::snapshot::TableSnapshot;
use crate::Runtime;
use crate::cdc::database::{CapturedTable, Database, Log, Snapshot};
use crate::misfits::TextValues;

/// The runtime of the `mysql-cdc` connector.
pub(crate) struct MySqlCdc;

impl Runtime for MySqlCdc {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        let prefixes = ["hostname", "port", "username", "jdbc.properties.", "debezium.database."];
        let options = context.spec.connector.options.iter();
        let shared = options.filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix)));
        let group = shared.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("\n");
        crate::cdc::source::<MySql>(context, group)
    }
}

/// Returns the error for a change that cannot be represented. A restart would meet it again.
fn unreadable(message: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, message).with_hint(RESYNC_HINT)
}

/// A source, and the MySQL tables that it captures.
struct Capture {
    table: CapturedTable,
    filter: TableFilter,
    /// The plan of a replicated table, with the names of its columns in lower case.
    planned: Option<Arc<PlannedTypes>>,
}

impl Capture {
    fn at(&self, position: TablePosition) -> Arc<Self> {
        let table = CapturedTable { position, ..self.table.clone() };
        Arc::new(Self { table, filter: self.filter.clone(), planned: self.planned.clone() })
    }

    /// Returns the columns that the job has gained without a copy, on the assumption that they were added with NULL.
    fn added_columns(&self) -> &BTreeSet<String> {
        static NONE: BTreeSet<String> = BTreeSet::new();
        self.planned.as_ref().map_or(&NONE, |planned| &planned.history.added)
    }

    /// Returns whether the table must halt before a statement that names this column, so that the next plan can examine it.
    fn is_unplanned(&self, column: &str) -> bool {
        self.planned.as_ref().is_some_and(|it| it.is_unplanned(column) && !it.history.unused_names.contains(column))
    }

    /// Describes one of the tables, and checks that its values still have the meaning that they had at the job's creation.
    async fn schema(&self, connection: &mut Connection, name: &TableName) -> Result<Arc<TableSchema>> {
        let schema = TableSchema::load(connection, name, &self.table.spec).await?;
        match fingerprint::changed_column(&self.table.position.table_ids, &schema) {
            Some(column) => Err(table_map::changed_type(&schema, column)),
            None => Ok(Arc::new(schema)),
        }
    }
}

fn in_lower_case(mut planned: PlannedTypes) -> PlannedTypes {
    planned.columns = planned.columns.into_iter().map(|(name, type_name)| (name.to_lowercase(), type_name)).collect();
    for names in planned.omitted.iter_mut().chain([&mut planned.history.added, &mut planned.history.unused_names]) {
        *names = names.iter().map(|name| name.to_lowercase()).collect();
    }
    planned
}

struct MySql {
    settings: ConnectionSettings,
    captures: Vec<Arc<Capture>>,
    connection: Mutex<Connection>,
    /// The offset up to which the binlog has been read.
    read_offset: Arc<AtomicU64>,
}

#[async_trait]
impl Database for MySql {
    type Row = Row;

    async fn connect(mut tables: Vec<CapturedTable>) -> Result<Self> {
        let first = tables.first().ok_or_else(|| Error::internal("a CDC reader has no table"))?;
        let settings = ConnectionSettings::from_host_options(Dialect::MySql, &first.spec.connector)?;
        let mut connection = Connection::open(&settings).await?;
        let mut translator = PositionTranslator::new(&settings);
        for table in &mut tables {
            translator.translate(&mut connection, &mut table.position).await?;
        }
        let read_offset = tables.iter().map(|table| table.position.log.offset).min().unwrap_or(0);
        let mut captures = Vec::new();
        for table in tables {
            let planned = PlannedTypes::watched(&table.spec.connector).map(|planned| Arc::new(in_lower_case(planned)));
            captures.push(Arc::new(Capture { filter: TableFilter::of(&table.spec.connector)?, planned, table }));
        }
        Ok(Self { settings, captures, connection: Mutex::new(connection), read_offset: Arc::new(read_offset.into()) })
    }

    fn translated_position(&self, table: usize) -> Option<TablePosition> {
        Some(self.captures[table].table.position.clone())
    }

    async fn parents(&self, table: usize) -> Result<Vec<usize>> {
        let names = cascades::parents(&mut *self.connection.lock().await, &self.captures[table].filter).await?;
        let is_parent = |other: &usize| {
            let filter = &self.captures[*other].filter;
            names.iter().any(|name| filter.has_table(name.schema.as_deref().unwrap_or_default(), &name.name))
        };
        Ok((0..self.captures.len()).filter(is_parent).collect())
    }

    async fn snapshot(&self, table: usize) -> Result<Arc<dyn Snapshot>> {
        Ok(Arc::new(TableSnapshot::take(&self.settings, Arc::clone(&self.captures[table])).await?))
    }

    async fn open_log(&self, from: &LogPosition, positions: &[TablePosition]) -> Result<Box<dyn Log<Row>>> {
        let captures =
            self.captures.iter().zip(positions).map(|(capture, position)| capture.at(position.clone())).collect();
        let progress = Arc::clone(&self.read_offset);
        Ok(Box::new(BinlogReader::open(&self.settings, captures, from, progress).await?))
    }

    /// Offsets jump between files. So that the lag is proportional to the unread bytes, this returns the offset that the
    /// end would have if the later files were appended to the current one.
    async fn log_end(&self) -> Result<u64> {
        let offset = self.read_offset.load(Ordering::Relaxed);
        let current = BinlogPosition::from(&LogPosition { offset, detail: Vec::new() });
        let mut connection = self.connection.lock().await;
        let end = connection.binlog_end().await?;
        if end.file <= current.file {
            return Ok(end.offset());
        }
        let files = connection.binlog_files().await?;
        let unread = files.all().iter().filter(|file| file.number >= current.file);
        let start = BinlogPosition { position: 0, ..current }.offset();
        Ok(unread.fold(start, |sum, file| sum.saturating_add(file.size)).min(end.offset()))
    }

    async fn are_copied(&self, _table: usize, through: &[u8], rows: &[&Row]) -> Result<Vec<bool>> {
        CopyKey::decode(through)?.covers(&mut *self.connection.lock().await, rows).await
    }

    fn decode(&self, table: usize, rows: &[Row], ops: &[u8]) -> Result<RecordBatch> {
        rows::decode(&self.captures[table].table, rows, ops)
    }

    fn text_values(&self, row: &Row) -> TextValues {
        row.text_values()
    }
}
