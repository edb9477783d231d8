//! Reads a table's rows as of an exact position in the log.
//!
//! An ordinary snapshot corresponds to no position, because transactions do not become visible in the order of their
//! commit records. The snapshot of a new replication slot does. A temporary slot therefore exports one, and is dropped
//! once all connections have imported it.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use async_trait::async_trait;
use futures::future::try_join_all;
use tokio::sync::{Mutex, mpsc};
use weir_connector_control::postgres_cdc::catalog::{ServerIdentity, SourceRelation, stored_fields};
use weir_connector_kinds::cdc::LogPosition;
use weir_connector_kinds::postgres_cdc::{CHUNK_SIZE, SNAPSHOT_CONNECTIONS};
use weir_database_client::postgres::replication::{self, parse_lsn};
use weir_database_client::postgres::wire::{DataRow, WireConnection, malformed};
use weir_database_client::{ConnectionSettings, Dialect};
use weir_dataflow::element::RowOp;
use weir_types::{Code, Error, Result};

use super::continuity;
use super::key_order::{self, KeyBound, KeyOrder};
use super::rows::{BatchBuilder, RowMetadata, TableScan};
use crate::cdc::database::{BATCH_BYTES, Chunk, CopiedRows, SharedSnapshot, Snapshot};
use crate::misfits::{self, INITIAL_SNAPSHOT, TextValues};

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

const PARAMETERS: [(&str, &str); 4] = [
    // The log ignores row security, so a policy that would hide rows must be an error.
    ("row_security", "off"),
    // Backpressure can pause the copy for any length of time.
    ("statement_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    // One connection can queue behind DDL that waits for another. The server cannot detect that deadlock.
    ("lock_timeout", "10s"),
];

/// The interval at which a snapshot checks whether a statement waits for its locks.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The number of consecutive checks after which it gives way. All other users of the table queue behind that statement.
const LOCK_CHECKS_MAX: u32 = 3;
const IS_BLOCKING: &str = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND locktype = 'relation' \
    AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))";

pub(super) struct TableSnapshot {
    scan: Arc<TableScan>,
    position: LogPosition,
    chunk_rows: u64,
    /// The connection that finds the ends of chunks.
    splitter: Mutex<WireConnection>,
    readers: Vec<Mutex<WireConnection>>,
}

impl TableSnapshot {
    pub(super) async fn import(
        settings: &ConnectionSettings,
        scan: Arc<TableScan>,
        exported: &ExportedSnapshot,
    ) -> Result<Self> {
        let position = exported.position.clone();
        let tables: Vec<String> = scan.relations.iter().map(table_reference).collect();
        let import = format!("{}; LOCK TABLE {} IN ACCESS SHARE MODE", exported.import_statement(), tables.join(", "));
        let mut splitter = open(settings, &import).await?;
        for relation in &scan.relations {
            check_storage(splitter.get_mut(), relation).await?;
        }
        let table = &scan.spec.connector;
        let readers =
            try_join_all((0..table.integer(SNAPSHOT_CONNECTIONS, 4)?).map(|_| open(settings, &import))).await?;
        Ok(Self { chunk_rows: table.integer(CHUNK_SIZE, 8096)?, scan, position, splitter, readers })
    }

    /// Returns the table that has the rows after a key, and the key's values if it belongs to that table.
    fn start(&self, after: Option<&[u8]>) -> Result<(usize, Vec<String>)> {
        let Some(after) = after else { return Ok((0, Vec::new())) };
        let KeyBound { relation, values } = key_order::decode(&self.scan.orders, after)?;
        let relation = relation + usize::from(values.is_empty());
        if relation < self.scan.relations.len() { Ok((relation, values)) } else { Err(key_order::key_changed()) }
    }

    /// Decodes rows that consist of `width` scanned columns and the key.
    fn decode(&self, relation: usize, width: usize, rows: &[DataRow]) -> Result<CopiedRows> {
        let last_key = key_of(&self.scan.orders[relation], width, rows.last().ok_or_else(malformed)?)?;
        let decoded = misfits::decode(
            &self.scan.spec,
            rows.len(),
            INITIAL_SNAPSHOT,
            |range| self.build_batch(relation, width, &rows[range]),
            |row| text_values(&rows[row]),
        );
        Ok(CopiedRows { rows: decoded?, last_key })
    }

    fn build_batch(&self, relation: usize, width: usize, rows: &[DataRow]) -> Result<RecordBatch> {
        let mut builder = BatchBuilder::new(&self.scan)?;
        let mut values = Vec::new();
        for row in rows {
            row.split(&mut values)?;
            for (column, value) in values.iter().take(width).enumerate() {
                builder.append(column, *value)?;
            }
            builder.end_row(RowMetadata { relation, commit_time_ms: 0, op: RowOp::Insert as u8 });
        }
        builder.finish()
    }
}

#[async_trait]
impl Snapshot for TableSnapshot {
    fn position(&self) -> LogPosition {
        self.position.clone()
    }

    async fn await_lock_conflict(&self) -> Error {
        let mut checks = 0;
        while checks < LOCK_CHECKS_MAX {
            tokio::time::sleep(LOCK_CHECK_INTERVAL).await;
            match self.splitter.lock().await.query_row(IS_BLOCKING).await {
                Ok(row) => checks = if row == ["t"] { checks + 1 } else { 0 },
                Err(error) if error.code == Code::PermissionDenied => return std::future::pending().await,
                Err(error) => return error,
            }
        }
        let table = &self.scan.spec.table;
        Error::unavailable(format!("the copy of table {table} was interrupted for a statement that waits for its lock"))
            .with_hint("The copy resumes at the last checkpointed key when that statement has finished.")
    }

    fn connections(&self) -> usize {
        self.readers.len()
    }

    fn estimated_rows(&self) -> u64 {
        self.scan
            .relations
            .iter()
            .filter_map(|relation| relation.description.estimated_rows)
            .fold(0, u64::saturating_add)
    }

    async fn chunk_end(&self, after: Option<&[u8]>) -> Result<Option<Vec<u8>>> {
        let (relation, after) = self.start(after)?;
        let order = &self.scan.orders[relation];
        let mut end = Vec::new();
        if order.is_indexed {
            let sql = format!(
                "SELECT {key} FROM {} WHERE {} ORDER BY {key} OFFSET {} LIMIT 1",
                table_reference(&self.scan.relations[relation]),
                order.condition(">", &after),
                self.chunk_rows.saturating_sub(1),
                key = order.expressions,
            );
            end = self.splitter.lock().await.query_row(&sql).await?;
        }
        let is_last = end.is_empty() && relation + 1 == self.scan.relations.len();
        Ok((!is_last).then(|| order.encode(end.iter().map(String::as_bytes))))
    }

    async fn read_chunk(&self, connection: usize, chunk: Chunk, output: mpsc::Sender<CopiedRows>) -> Result<()> {
        let (index, after) = self.start(chunk.after.as_deref())?;
        let relation = &self.scan.relations[index];
        let order = &self.scan.orders[index];
        let through = match &chunk.through {
            Some(key) => key_order::decode(&self.scan.orders, key)?.values,
            None => Vec::new(),
        };
        let mut columns = Vec::new();
        for field in stored_fields(&self.scan.spec) {
            columns.push(Dialect::Postgres.quote(&relation.description.column(field.name())?.name));
        }
        let width = columns.len();
        columns.push(order.expressions.clone());
        let sql = format!(
            "SELECT {} FROM {} WHERE {} AND {} ORDER BY {}",
            columns.join(", "),
            table_reference(relation),
            order.condition(">", &after),
            order.condition("<=", &through),
            order.expressions
        );
        let mut reader = self.readers[connection].lock().await;
        reader.start_query(&sql).await?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        loop {
            let next = reader.next_row().await?;
            let is_full = rows.len() >= self.scan.batch_size.rows() || bytes >= BATCH_BYTES;
            let ends_batch = match (rows.last(), &next) {
                // No position exists between identical rows of a table without a key.
                (Some(last), Some(next)) => is_full && key_of(order, width, last)? != key_of(order, width, next)?,
                (last, _) => last.is_some(),
            };
            if ends_batch {
                let copied = self.decode(index, width, &rows)?;
                rows.clear();
                bytes = 0;
                output.send(copied).await.map_err(|_| Error::unavailable("the snapshot was abandoned"))?;
            }
            let Some(row) = next else { return Ok(()) };
            bytes += row.bytes();
            rows.push(row);
        }
    }
}

/// A snapshot that other connections can import for as long as this object exists.
pub(super) struct ExportedSnapshot {
    _exporter: Mutex<WireConnection>,
    name: String,
    position: LogPosition,
}

impl ExportedSnapshot {
    /// Takes a snapshot. Without `server`, it has no position and needs no replication privilege.
    pub(super) async fn take(settings: &ConnectionSettings, server: Option<&ServerIdentity>) -> Result<Self> {
        let Some(server) = server else { return Self::of_transaction(settings, BEGIN, LogPosition::default()).await };
        let mut exporter = replication::connect(settings).await?;
        let slot =
            Dialect::Postgres.quote(&exporter.query_row("SELECT 'weir_snapshot_' || pg_backend_pid()").await?.concat());
        let row = exporter
            .query_row(&format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"))
            .await?;
        let [_, lsn, name, ..] = row.as_slice() else { return Err(malformed()) };
        let position = continuity::position(server, parse_lsn(lsn)?);
        Ok(Self { _exporter: Mutex::new(exporter), name: name.clone(), position })
    }

    /// Exports the snapshot of the transaction that `begin` starts.
    async fn of_transaction(settings: &ConnectionSettings, begin: &str, position: LogPosition) -> Result<Self> {
        let mut exporter = open(settings, begin).await?;
        let name = exporter.get_mut().query_row("SELECT pg_export_snapshot()").await?.concat();
        Ok(Self { _exporter: exporter, name, position })
    }

    fn import_statement(&self) -> String {
        format!("{BEGIN}; SET TRANSACTION SNAPSHOT {}", Dialect::Postgres.literal(&self.name))
    }
}

/// One snapshot for the first copies of several tables. A table is locked only while it is being read.
pub(super) struct DatabaseSnapshot {
    exported: ExportedSnapshot,
    scans: Vec<Arc<TableScan>>,
}

impl DatabaseSnapshot {
    pub(super) async fn take(
        settings: &ConnectionSettings,
        server: &ServerIdentity,
        scans: Vec<Arc<TableScan>>,
    ) -> Result<Self> {
        // An ordinary transaction takes the snapshot over, so that the copy does not occupy a second slot.
        let of_slot = ExportedSnapshot::take(settings, Some(server)).await?;
        let begin = of_slot.import_statement();
        Ok(Self {
            exported: ExportedSnapshot::of_transaction(settings, &begin, of_slot.position.clone()).await?,
            scans,
        })
    }
}

#[async_trait]
impl SharedSnapshot for DatabaseSnapshot {
    async fn of_table(&self, table: usize) -> Result<Arc<dyn Snapshot>> {
        let scan = Arc::clone(&self.scans[table]);
        let settings = ConnectionSettings::from_host_options(Dialect::Postgres, &scan.spec.connector)?;
        Ok(Arc::new(TableSnapshot::import(&settings, scan, &self.exported).await?))
    }
}

async fn open(settings: &ConnectionSettings, import: &str) -> Result<Mutex<WireConnection>> {
    let mut connection = WireConnection::connect(settings, &PARAMETERS).await?;
    // The import fails if the exporter's connection has been lost in the meantime.
    connection.query_row(import).await.map_err(|error| match error.code {
        Code::PermissionDenied => error,
        _ => Error::unavailable(error.message),
    })?;
    Ok(Mutex::new(connection))
}

/// Checks that the table was not replaced or rewritten before it was locked. It would look empty to the snapshot.
async fn check_storage(connection: &mut WireConnection, relation: &SourceRelation) -> Result<()> {
    let oid = relation.oid;
    let name = &relation.description.name;
    let sql = format!(
        "SELECT {}::regclass::oid = {oid} AND bool_and(relfilenode = coalesce(pg_relation_filenode(oid), 0)) \
        FROM pg_class WHERE oid = {oid} OR oid IN (SELECT relid FROM pg_partition_tree({oid}::oid))",
        Dialect::Postgres.literal(&Dialect::Postgres.quote_table(name))
    );
    if connection.query_row(&sql).await? != ["t"] {
        return Err(Error::unavailable(format!("table {name} was rewritten while its snapshot was being taken")));
    }
    Ok(())
}

/// Returns a table's name for a query. Inheritance children are excluded, because the log lists them separately.
pub(super) fn table_reference(relation: &SourceRelation) -> String {
    let name = Dialect::Postgres.quote_table(&relation.description.name);
    if relation.is_partitioned { name } else { format!("ONLY {name}") }
}

fn text_values(row: &DataRow) -> TextValues {
    let mut values = Vec::new();
    row.split(&mut values).map(|()| values.iter().map(|value| value.map(<[u8]>::to_vec)).collect()).unwrap_or_default()
}

fn key_of(order: &KeyOrder, width: usize, row: &DataRow) -> Result<Vec<u8>> {
    let mut values = Vec::new();
    row.split(&mut values)?;
    Ok(order.encode(values.into_iter().skip(width).flatten()))
}
