//! Reads tables as of one binlog position, over several connections and without locks.
//!
//! MySQL can neither share a snapshot nor report its position. Instead, each connection starts its own snapshot between
//! two positions, `low` and `high`. The snapshots agree on all rows that did not change in that short interval. The
//! other rows are excluded from the queries and taken from the binlog, so the result is the table at `high`.
//!
//! ```text
//! low    UPDATE id 7 to 'b'    snapshot 1    UPDATE id 7 to 'c'    snapshot 2    DELETE id 9    high
//! ```
//!
//! Here both connections exclude the ids 7 and 9, and the row `(7, 'c')` is added to the batch that covers id 7.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep};
use weir_connector_control::mysql_cdc::column_orders::ColumnOrders;
use weir_connector_control::mysql_cdc::server::{BinlogPosition, Connection, parse_number};
use weir_connector_control::mysql_cdc::table::{self, TableSchema};
use weir_connector_kinds::cdc::{LogPosition, TablePosition};
use weir_connector_kinds::mysql_cdc::{CHUNK_SIZE, SNAPSHOT_CONNECTIONS};
use weir_connector_kinds::unlogged::UnloggedChange;
use weir_database_client::{ConnectionSettings, Dialect, mysql};
use weir_dataflow::element::RowOp;
use weir_types::{Error, Result};

use super::Capture;
use super::binlog::BinlogReader;
use super::keys::{CopyKey, key_names};
use super::rows::{self, Row};
use crate::cdc::database::{BATCH_BYTES, Chunk, CopiedRows, Log, LogEvent, RowChange, Snapshot};
use crate::misfits::{self, INITIAL_SNAPSHOT};

/// The limits for the rows that change between `low` and `high`. Beyond them, the snapshot is attempted again.
const CHANGED_ROWS_MAX: usize = 20_000;
const CHANGED_BYTES_MAX: usize = 64 << 20;
/// How long to wait for logged transactions to become visible, for example while they wait for a replica.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);

/// One connection can queue behind an `ALTER TABLE` that waits for another, whose rows are not read before its own. The server
/// cannot detect that deadlock, and all other users of the table wait too.
const LIMIT_LOCK_WAITS: &str = "SET lock_wait_timeout = 2";

/// The last image of a row that changed between `low` and `high`.
struct ChangedRow {
    row: Row,
    exists: bool,
}

/// The tables of one capture at one position.
pub(super) struct TableSnapshot {
    capture: Arc<Capture>,
    /// The tables in the order of their names.
    tables: Vec<Arc<TableSchema>>,
    position: LogPosition,
    schema: Arc<[u8]>,
    changed: Vec<ChangedRow>,
    unlogged: Vec<UnloggedChange>,
    /// The connection that finds chunk bounds and compares keys. It needs no snapshot.
    control: Mutex<Connection>,
    readers: Vec<Mutex<Connection>>,
}

impl TableSnapshot {
    pub(super) async fn take(settings: &ConnectionSettings, capture: Arc<Capture>) -> Result<Self> {
        let options = &capture.table.spec.connector;
        let mut control = Connection::open(settings).await?;
        control.query(LIMIT_LOCK_WAITS).await?;
        let names = table::list(&mut control, &capture.filter).await?;
        let mut tables = Vec::new();
        for name in &names {
            let schema = capture.schema(&mut control, name).await?;
            schema.check_key()?;
            tables.push(schema);
        }
        let mut readers = Vec::new();
        for _ in 0..options.integer(SNAPSHOT_CONNECTIONS, 4)? {
            let mut reader = Connection::open(settings).await?;
            reader.check_log_id(&capture.table.position)?;
            reader.query("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
            reader.query(LIMIT_LOCK_WAITS).await?;
            readers.push(reader);
        }
        let orders = ColumnOrders::of(tables.iter().map(Arc::as_ref));
        let schema = orders.encode();
        let mut interval = None;
        if !options.kind.is_bounded(options) {
            let present = TablePosition { schema: Arc::clone(&schema), ..capture.table.position.clone() };
            interval = Some(ChangeInterval::start(settings, &mut control, capture.at(present)).await?);
        }
        for reader in &mut readers {
            reader.query("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY").await?;
            reader.query("SAVEPOINT unlocked").await?;
        }
        let mut position = LogPosition::default();
        let mut changed = Vec::new();
        let mut unlogged = Vec::new();
        if let Some(mut interval) = interval {
            interval.read_to(control.binlog_end().await?).await?;
            position = interval.end;
            changed.extend(interval.rows.into_values());
            unlogged.extend(interval.unlogged);
        }
        if table::list(&mut control, &capture.filter).await? != names
            || table::column_orders(&mut control, &names, &capture.table.spec).await? != orders
        {
            return Err(Error::unavailable(
                "a table was created, altered or dropped while the initial snapshot started",
            ));
        }
        let readers = readers.into_iter().map(Mutex::new).collect();
        Ok(Self { capture, tables, position, schema, changed, unlogged, control: Mutex::new(control), readers })
    }

    /// Returns the table of the chunk that follows `after`, and the chunk's lower bound within that table.
    fn chunk_start(&self, after: Option<&[u8]>) -> Result<Option<(&Arc<TableSchema>, Option<CopyKey>)>> {
        let Some(key) = after.map(CopyKey::decode).transpose()? else {
            return Ok(self.tables.first().map(|table| (table, None)));
        };
        let table =
            self.tables.iter().find(|table| table.name > key.table || (table.name == key.table && !key.is_end()));
        Ok(table.map(|table| (table, (table.name == key.table).then_some(key))))
    }

    /// Removes and returns the rows that are at or before `key`.
    async fn split_through<'a>(&self, changed: &mut Vec<&'a ChangedRow>, key: &CopyKey) -> Result<Vec<&'a ChangedRow>> {
        if changed.is_empty() {
            return Ok(Vec::new());
        }
        let rows: Vec<&Row> = changed.iter().map(|change| &change.row).collect();
        let mut flags = key.covers(&mut *self.control.lock().await, &rows).await?.into_iter();
        Ok(changed.extract_if(.., |_| flags.next() == Some(true)).collect())
    }

    /// Sends a batch that ends at `last_key`, together with the changed rows that belong into it.
    async fn send(
        &self,
        mut batch: Vec<Row>,
        last_key: &CopyKey,
        changed: &mut Vec<&ChangedRow>,
        output: &mpsc::Sender<CopiedRows>,
    ) -> Result<()> {
        for change in self.split_through(changed, last_key).await? {
            if change.exists {
                batch.push(Row { time: 0, ..change.row.clone() });
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        let table = &self.capture.table;
        let ops = vec![RowOp::Insert as u8; batch.len()];
        let rows = misfits::decode(
            &table.spec,
            batch.len(),
            INITIAL_SNAPSHOT,
            |range| rows::decode(table, &batch[range.clone()], &ops[range]),
            |row| batch[row].text_values(),
        )?;
        let copied = CopiedRows { rows, last_key: last_key.encode() };
        output.send(copied).await.map_err(|_| Error::unavailable("the initial snapshot was interrupted"))
    }
}

#[async_trait]
impl Snapshot for TableSnapshot {
    fn position(&self) -> LogPosition {
        self.position.clone()
    }

    fn schema(&self) -> Arc<[u8]> {
        Arc::clone(&self.schema)
    }

    fn unlogged_changes(&self) -> Vec<UnloggedChange> {
        self.unlogged.clone()
    }

    fn connections(&self) -> usize {
        self.readers.len()
    }

    fn estimated_rows(&self) -> u64 {
        self.tables.iter().fold(0, |sum, table| sum.saturating_add(table.estimated_rows))
    }

    async fn chunk_end(&self, after: Option<&[u8]>) -> Result<Option<Vec<u8>>> {
        let Some((table, lower)) = self.chunk_start(after)? else { return Ok(None) };
        let conditions = Vec::from_iter(lower.map(|key| key.condition(table, ">")).transpose()?);
        let skipped = self.capture.table.spec.connector.integer(CHUNK_SIZE, 8096)?.saturating_sub(1);
        let query = format!("{} LIMIT {skipped}, 1", select(table, &key_names(table), &conditions));
        let mut control = self.control.lock().await;
        let last: Option<mysql_async::Row> = control.driver.exec_first(query, ()).await.map_err(read_error)?;
        let key =
            last.map_or_else(|| CopyKey::end_of(table), |row| CopyKey::new(table, &mysql_async::Row::unwrap(row)));
        Ok(Some(key.encode()))
    }

    async fn read_chunk(&self, connection: usize, chunk: Chunk, output: mpsc::Sender<CopiedRows>) -> Result<()> {
        let Some((table, lower)) = self.chunk_start(chunk.after.as_deref())? else { return Ok(()) };
        let upper = chunk.through.as_deref().map_or_else(|| Ok(CopyKey::end_of(table)), CopyKey::decode)?;
        let mut conditions = Vec::new();
        let mut changed: Vec<&ChangedRow> =
            self.changed.iter().filter(|change| change.row.table.name == table.name).collect();
        if let Some(lower) = &lower {
            conditions.push(lower.condition(table, ">")?);
            self.split_through(&mut changed, lower).await?;
        }
        if !upper.is_end() {
            conditions.push(upper.condition(table, "<=")?);
            changed = self.split_through(&mut changed, &upper).await?;
        }
        if !changed.is_empty() {
            let keys = changed
                .iter()
                .map(|change| CopyKey::of_row(&change.row).equality(table))
                .collect::<Result<Vec<_>>>()?;
            conditions.push(format!("({}) IS NOT TRUE", keys.join(" OR ")));
        }
        let columns: Vec<String> =
            table.columns.iter().map(|column| Dialect::MySql.quote(&column.description.name)).collect();
        let mut reader = self.readers[connection].lock().await;
        let mut result = reader.driver.exec_iter(select(table, &columns, &conditions), ()).await.map_err(read_error)?;
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(row) = result.next().await.map_err(read_error)? {
            let row = Row { table: Arc::clone(table), time: 0, values: mysql_async::Row::unwrap(row) };
            bytes += row.bytes();
            let is_full = bytes >= BATCH_BYTES || batch.len() + 1 >= self.capture.table.batch_size.rows();
            let last_key = is_full.then(|| CopyKey::of_row(&row));
            batch.push(row);
            if let Some(last_key) = last_key {
                self.send(std::mem::take(&mut batch), &last_key, &mut changed, &output).await?;
                bytes = 0;
            }
        }
        result.drop_result().await.map_err(read_error)?;
        // This releases the metadata lock, behind which an ALTER TABLE and then all other statements would queue.
        reader.query("ROLLBACK TO SAVEPOINT unlocked").await?;
        self.send(batch, &upper, &mut changed, &output).await
    }
}

fn select(table: &TableSchema, columns: &[String], conditions: &[String]) -> String {
    let name = Dialect::MySql.quote_table(&table.name);
    let filter = if conditions.is_empty() { "TRUE".to_owned() } else { conditions.join(" AND ") };
    format!("SELECT {} FROM {name} WHERE {filter} ORDER BY {}", columns.join(", "), key_names(table).join(", "))
}

fn read_error(error: mysql_async::Error) -> Error {
    const TABLE_DEFINITION_CHANGED: u16 = 1412;
    const LOCK_WAIT_TIMEOUT: u16 = 1205;
    match error {
        mysql_async::Error::Server(error) if error.code == LOCK_WAIT_TIMEOUT => {
            Error::unavailable("the initial snapshot was interrupted for a statement that locks its table")
        }
        mysql_async::Error::Server(error) if error.code == TABLE_DEFINITION_CHANGED => {
            Error::unavailable("a table was rebuilt during its initial snapshot")
        }
        other => mysql::error(other),
    }
}

/// The changes between `low` and a later position.
struct ChangeInterval {
    log: BinlogReader,
    /// The events after `end` that have already been received.
    unread: std::vec::IntoIter<LogEvent<Row>>,
    end: LogPosition,
    rows: BTreeMap<CopyKey, ChangedRow>,
    bytes: usize,
    unlogged: BTreeSet<UnloggedChange>,
}

impl ChangeInterval {
    /// Starts at a position `low` before which all transactions are visible when this function returns.
    ///
    /// MySQL logs a transaction before it becomes visible, and transactions become visible in the order of the log. So if
    /// `n` transactions are logged after `low`, and afterwards at most `n` are still committing, none of those precedes `low`.
    async fn start(settings: &ConnectionSettings, control: &mut Connection, capture: Arc<Capture>) -> Result<Self> {
        let low =
            if control.is_mariadb() { mariadb_visible_position(control).await? } else { control.binlog_end().await? };
        let log = BinlogReader::open(settings, vec![capture], &low.into(), Arc::default()).await?;
        let mut interval = Self {
            end: log.position(),
            log,
            unread: Vec::new().into_iter(),
            rows: BTreeMap::new(),
            bytes: 0,
            unlogged: BTreeSet::new(),
        };
        let is_ordered = control.variable("binlog_order_commits") == "ON";
        let deadline = Instant::now() + VISIBILITY_TIMEOUT;
        while !control.is_mariadb() {
            let logged_later = if is_ordered { interval.log.transactions } else { 0 };
            if committing_transactions(control).await? <= logged_later {
                break;
            }
            if Instant::now() > deadline {
                return Err(Error::unavailable(
                    "the initial snapshot is waiting for transactions to finish their commit",
                ));
            }
            sleep(Duration::from_millis(2)).await;
            interval.read_to(control.binlog_end().await?).await?;
        }
        Ok(interval)
    }

    async fn read_to(&mut self, end: BinlogPosition) -> Result<()> {
        while self.end.offset < end.offset() {
            match self.unread.next() {
                None => self.unread = self.log.next().await?.into_iter(),
                Some(LogEvent::Boundary(boundary)) => self.end = boundary,
                Some(LogEvent::Unlogged(_, change)) => {
                    self.unlogged.insert(change);
                }
                Some(LogEvent::Described(_) | LogEvent::Schema(..)) => {}
                Some(LogEvent::Failure(_, error)) => return Err(*error),
                Some(LogEvent::Change(_, RowChange::Insert(row))) => self.record(ChangedRow { row, exists: true })?,
                Some(LogEvent::Change(_, RowChange::Delete(row))) => self.record(ChangedRow { row, exists: false })?,
                Some(LogEvent::Change(_, RowChange::Update(old, new) | RowChange::KeyUpdate(old, new))) => {
                    self.record(ChangedRow { row: old, exists: false })?;
                    self.record(ChangedRow { row: new, exists: true })?;
                }
            }
        }
        Ok(())
    }

    fn record(&mut self, change: ChangedRow) -> Result<()> {
        self.bytes += change.row.bytes();
        if let Some(replaced) = self.rows.insert(CopyKey::of_row(&change.row), change) {
            self.bytes -= replaced.row.bytes();
        }
        if self.rows.len() > CHANGED_ROWS_MAX || self.bytes > CHANGED_BYTES_MAX {
            return Err(Error::unavailable("too many rows changed while the initial snapshot started"));
        }
        Ok(())
    }
}

/// Returns an upper bound for the number of transactions that are logged but not yet visible.
async fn committing_transactions(control: &mut Connection) -> Result<u64> {
    let [_, anonymous] = control.row("SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'").await?;
    // Each GTID is followed by # and the id of the thread that commits it.
    let [owned] = control.row("SELECT @@global.gtid_owned").await?;
    Ok(parse_number(&anonymous)?.saturating_add(owned.matches('#').count() as u64))
}

async fn mariadb_visible_position(control: &mut Connection) -> Result<BinlogPosition> {
    control.query("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    control.query("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
    let [_, file] = control.row("SHOW STATUS LIKE 'Binlog_snapshot_file'").await?;
    let [_, position] = control.row("SHOW STATUS LIKE 'Binlog_snapshot_position'").await?;
    control.query("COMMIT").await?;
    BinlogPosition::new(&file, parse_number(&position)?)
}
