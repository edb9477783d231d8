//! The `postgres-cdc` source, which implements [`crate::cdc`] with logical replication.
//!
//! A position's offset is the LSN of a commit, and its detail is the server's timeline.

mod continuity;
mod key_order;
mod log;
mod rows;
mod snapshot;
#[cfg(test)]
mod tests;
mod toast;

use std::sync::Arc;

use arrow::array::RecordBatch;
use async_trait::async_trait;
use tokio::sync::Mutex;
use weir_connector_control::postgres_cdc::catalog::{self, ServerIdentity};
use weir_connector_control::postgres_cdc::definition;
use weir_connector_kinds::cdc::{LogPosition, TablePosition};
use weir_connector_kinds::postgres_cdc::{SLOT_NAME, publication};
use weir_connector_kinds::unlogged::UnloggedChange;
use weir_database_client::postgres::replication::{self, ReplicationStream, parse_lsn};
use weir_database_client::{ConnectionSettings, Dialect, postgres};
use weir_dataflow::source::{Source, SourceContext};
use weir_types::{Error, Result};

use self::log::{LogRow, SlotLog};
use self::rows::{BatchBuilder, TableScan};
use self::snapshot::{DatabaseSnapshot, ExportedSnapshot, TableSnapshot};
use self::toast::ToastReader;
use crate::Runtime;
use crate::cdc::database::{CapturedTable, Database, Log, RowChange, SharedSnapshot, Snapshot};
use crate::misfits::TextValues;

pub(crate) struct PostgresCdc;

impl Runtime for PostgresCdc {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        let table = &context.spec.connector;
        let settings = ConnectionSettings::from_host_options(Dialect::Postgres, table)?;
        let database = table.required("database-name")?;
        let group = format!("{} {} {} {database}", settings.host, settings.port, table.required(SLOT_NAME)?);
        crate::cdc::source::<PostgresDatabase>(context, group)
    }
}

struct PostgresDatabase {
    settings: ConnectionSettings,
    client: postgres::Connection,
    /// `None` if only a snapshot is read.
    server: Option<ServerIdentity>,
    slot: String,
    publication: String,
    scans: Vec<Arc<TableScan>>,
    toast: Mutex<ToastReader>,
}

#[async_trait]
impl Database for PostgresDatabase {
    type Row = LogRow;

    async fn connect(tables: Vec<CapturedTable>) -> Result<Self> {
        let first = &tables.first().ok_or_else(|| Error::internal("a CDC reader has no table"))?.spec.connector;
        let settings = ConnectionSettings::from_host_options(Dialect::Postgres, first)?;
        let slot = first.required(SLOT_NAME)?.to_owned();
        let shared_publication = publication(first)?;
        let client = postgres::connect(&settings).await?;
        let server = if first.kind.is_bounded(first) { None } else { Some(catalog::identify(&settings).await?) };
        let mut scans = Vec::new();
        for table in tables {
            if publication(&table.spec.connector)? != shared_publication {
                return Err(Error::invalid(format!(
                    "the tables of replication slot {slot} have different publications"
                ))
                .with_hint("Give them the same 'debezium.publication.name', or different slots."));
            }
            if let Some(server) = &server {
                continuity::check_position(&settings, server, &table.position).await?;
                continuity::check_slot(&client, &slot, continuity::needed_lsn(&table.position)).await?;
                catalog::check_published(&client, &table.spec.connector, &table.position.table_ids).await?;
            }
            let relations = catalog::relations(&client, &table.spec, &table.position.table_ids).await?;
            scans.push(Arc::new(TableScan::new(table, relations)?));
        }
        Ok(Self { settings, client, server, slot, publication: shared_publication, scans, toast: Mutex::default() })
    }

    async fn parents(&self, table: usize) -> Result<Vec<usize>> {
        let oids: Vec<u32> = self.scans[table].relations.iter().map(|relation| relation.oid).collect();
        let sql = "SELECT ARRAY(SELECT confrelid FROM pg_constraint WHERE contype = 'f' AND conrelid = ANY($1))";
        let row = self.client.query_one(sql, &[&oids]).await.map_err(postgres::error)?;
        let referenced: Vec<u32> = row.try_get(0).map_err(postgres::error)?;
        let is_parent =
            |other: &usize| self.scans[*other].relations.iter().any(|relation| referenced.contains(&relation.oid));
        Ok((0..self.scans.len()).filter(is_parent).collect())
    }

    async fn snapshot(&self, table: usize) -> Result<Arc<dyn Snapshot>> {
        let scan = Arc::clone(&self.scans[table]);
        let settings = ConnectionSettings::from_host_options(Dialect::Postgres, &scan.spec.connector)?;
        let exported = ExportedSnapshot::take(&settings, self.server.as_ref()).await?;
        let snapshot = TableSnapshot::import(&settings, scan, &exported).await?;
        if let Some(server) = &self.server {
            continuity::check_timeline(&mut replication::connect(&settings).await?, server).await?;
        }
        Ok(Arc::new(snapshot))
    }

    async fn shared_snapshot(&self) -> Result<Option<Box<dyn SharedSnapshot>>> {
        let Some(server) = &self.server else { return Ok(None) };
        let snapshot = DatabaseSnapshot::take(&self.settings, server, self.scans.clone()).await?;
        continuity::check_timeline(&mut replication::connect(&self.settings).await?, server).await?;
        Ok(Some(Box::new(snapshot)))
    }

    async fn open_log(&self, from: &LogPosition, _positions: &[TablePosition]) -> Result<Box<dyn Log<LogRow>>> {
        let server = self.server.clone().ok_or_else(|| Error::internal("a bounded table has no log"))?;
        let mut connection = replication::connect(&self.settings).await?;
        let is_standby = connection.query_row("SELECT pg_is_in_recovery()").await? == ["t"];
        continuity::check_timeline(&mut connection, &server).await?;
        let standby = is_standby.then_some(connection);
        continuity::await_release(&self.client, &self.slot).await?;
        let stream = ReplicationStream::start(&self.settings, &self.slot, &self.publication, from.offset).await;
        // No other client can move the slot once the stream holds it.
        let confirmed_lsn = continuity::check_slot(&self.client, &self.slot, Some(from.offset)).await?;
        Ok(Box::new(SlotLog::new(stream?, &self.scans, server, confirmed_lsn, standby)))
    }

    async fn compare_definition(&self, table: usize, previous: &[u32]) -> Result<(Vec<UnloggedChange>, Vec<u32>)> {
        let scan = &self.scans[table];
        let oids: Vec<u32> = scan.relations.iter().map(|relation| relation.oid).collect();
        catalog::check_published(&self.client, &scan.spec.connector, &oids).await?;
        definition::compare(&self.client, &scan.spec, &scan.relations, previous).await
    }

    async fn table_stamp(&self) -> Result<Option<String>> {
        let oids: Vec<u32> = self.scans.iter().flat_map(|scan| &scan.relations).map(|relation| relation.oid).collect();
        let sql = "SELECT ARRAY(SELECT (oid, relnamespace, relname, \
            (SELECT count(*) FROM pg_inherits WHERE inhparent = c.oid))::text \
            FROM pg_class c WHERE oid = ANY($1) ORDER BY oid)::text";
        let row = self.client.query_one(sql, &[&oids]).await.map_err(postgres::error)?;
        row.try_get(0).map_err(postgres::error)
    }

    async fn log_end(&self) -> Result<u64> {
        let sql = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
            ELSE pg_current_wal_flush_lsn() END::text";
        let row = self.client.query_one(sql, &[]).await.map_err(postgres::error)?;
        parse_lsn(row.try_get(0).map_err(postgres::error)?)
    }

    async fn are_copied(&self, table: usize, through: &[u8], rows: &[&LogRow]) -> Result<Vec<bool>> {
        let scan = &self.scans[table];
        let bound = key_order::decode(&scan.orders, through)?;
        let mut keys = Vec::new();
        for row in rows.iter().filter(|row| row.relation() == bound.relation) {
            keys.push(row.order_key()?);
        }
        let compared = scan.orders[bound.relation].are_at_most(&self.client, &keys, &bound.values).await?;
        let mut compared = compared.into_iter();
        let is_copied = |row: &&LogRow| {
            if row.relation() == bound.relation { compared.next() } else { Some(row.relation() < bound.relation) }
        };
        Ok(rows.iter().filter_map(is_copied).collect())
    }

    async fn complete(&self, table: usize, changes: Vec<RowChange<LogRow>>) -> Result<Vec<RowChange<LogRow>>> {
        let mut shared = self.toast.lock().await;
        // A call that is cancelled must not leave its unread rows on the connection.
        let mut reader = std::mem::take(&mut *shared);
        let changes = reader.complete(&self.settings, &self.scans[table], changes).await?;
        *shared = reader;
        Ok(changes)
    }

    fn decode(&self, table: usize, rows: &[LogRow], ops: &[u8]) -> Result<RecordBatch> {
        let mut builder = BatchBuilder::new(&self.scans[table])?;
        let mut values = Vec::new();
        for (row, op) in rows.iter().zip(ops) {
            row.append_to(&mut builder, *op, &mut values)?;
        }
        builder.finish()
    }

    fn text_values(&self, row: &LogRow) -> TextValues {
        row.text_values()
    }

    fn key_image(&self, row: &LogRow) -> LogRow {
        row.key_image()
    }
}
