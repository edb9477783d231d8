//! The traits that a database implements for change data capture.
//!
//! After a retryable error, the reader drops all of these objects and connects again. It also does so after an error that
//! is marked as [out of sync](weir_connector_kinds::cdc::out_of_sync), without the table. Any other error fails the job.
//!
//! # Sample sequence of calls
//!
//! A job failed after it had copied the keys up to 500 from a snapshot at offset 10.
//!
//! ```text
//! connect([table])
//! snapshot(0)                   its position is 30
//! open_log(10)                  is read up to 30, and dropped
//! are_copied(0, 500, rows)      only the changes of keys up to 500 are emitted
//! chunk_end(500) -> 900         read_chunk(0, 500..=900)
//! chunk_end(900) -> None        read_chunk(1, 900..)
//! open_log(30)                  all changes are emitted
//! ```

use std::sync::Arc;

use arrow::array::RecordBatch;
use async_trait::async_trait;
use tokio::sync::mpsc;
use weir_connector_kinds::cdc::{LogPosition, TablePosition};
use weir_connector_kinds::unlogged::UnloggedChange;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::delivery::OutputNeeds;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::graph::SourceSpec;
use weir_types::{Error, Result};

use crate::misfits::{DecodedRows, TextValues};

/// A batch ends when its rows have about this size.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

/// A table that a source reads.
#[derive(Clone, Debug)]
pub(crate) struct CapturedTable {
    /// The scan, with its secrets resolved.
    pub(crate) spec: SourceSpec,
    /// The position from which the source continues.
    pub(crate) position: TablePosition,
    /// The maximum number of rows in a batch.
    pub(crate) batch_size: BatchSize,
    /// The guarantees that the job's sinks need.
    pub(crate) needs: OutputNeeds,
    /// The source's warnings.
    pub(crate) warnings: SourceWarnings,
}

/// A database with the tables that share one log connection. A `table` argument is an index into those tables.
#[async_trait]
pub(crate) trait Database: Sized + Send + Sync + 'static {
    /// The image of a row in the log, with everything that [`Database::decode`] needs.
    type Row: Clone + Send + Sync + 'static;

    /// Connects, describes the tables, and checks that the server can continue at their positions.
    async fn connect(tables: Vec<CapturedTable>) -> Result<Self>;

    /// Returns a table's initial position in terms of this server's log, if these can differ after a failover.
    fn translated_position(&self, _table: usize) -> Option<TablePosition> {
        None
    }

    /// Returns the tables that a table references with foreign keys.
    async fn parents(&self, table: usize) -> Result<Vec<usize>>;

    /// Takes a snapshot of a table.
    async fn snapshot(&self, table: usize) -> Result<Arc<dyn Snapshot>>;

    /// Takes a snapshot in which all tables can be read, if the database can share one among connections.
    async fn shared_snapshot(&self) -> Result<Option<Box<dyn SharedSnapshot>>> {
        Ok(None)
    }

    /// Starts to read the log. Fails with `OFFSET_TRUNCATED` if the server no longer has all transactions after `from`.
    /// `positions` has the current position of each table.
    async fn open_log(&self, from: &LogPosition, positions: &[TablePosition]) -> Result<Box<dyn Log<Self::Row>>>;

    /// Returns the unlogged changes that a table's definition reveals, and a summary of that definition, which the next
    /// call receives as `previous`. A database whose log contains its DDL reports [`LogEvent::Unlogged`] instead.
    async fn compare_definition(&self, _table: usize, _previous: &[u32]) -> Result<(Vec<UnloggedChange>, Vec<u32>)> {
        Ok((Vec::new(), Vec::new()))
    }

    /// Returns a value that changes when a table is renamed or dropped, or its number of partitions changes. It is called
    /// for each batch of the log, unless it is `None` because the log shows these operations.
    async fn table_stamp(&self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Returns the offset of the log's end. It is called every second.
    async fn log_end(&self) -> Result<u64>;

    /// Returns for each row whether its key is at most `through`, in the order of [`Snapshot::read_chunk`].
    async fn are_copied(&self, table: usize, through: &[u8], rows: &[&Self::Row]) -> Result<Vec<bool>>;

    /// Adds the values that the log has omitted from the new rows of a table that needs no old ones. An update may be
    /// left out if a later change deletes its row.
    async fn complete(&self, _table: usize, changes: Vec<RowChange<Self::Row>>) -> Result<Vec<RowChange<Self::Row>>> {
        Ok(changes)
    }

    /// Converts rows to the table's `scan_schema`. `ops` has the change kind of each row.
    fn decode(&self, table: usize, rows: &[Self::Row], ops: &[u8]) -> Result<RecordBatch>;

    /// Returns the values of a row for its dead letter.
    fn text_values(&self, row: &Self::Row) -> TextValues;

    /// Returns a row with NULL outside its declared key. It is called only for upsert tables.
    fn key_image(&self, row: &Self::Row) -> Self::Row {
        row.clone()
    }
}

/// A stream of committed transactions in commit order.
#[async_trait]
pub(crate) trait Log<R>: Send {
    /// Waits for events, and returns those that have arrived, up to about [`BATCH_BYTES`]. It need not be cancel safe.
    /// Under backpressure, it is not called for an unlimited time.
    async fn next(&mut self) -> Result<Vec<LogEvent<R>>>;

    /// Returns a function that lets the server discard the log before an offset, if the server waits for that.
    fn releaser(&self) -> Option<Box<dyn Fn(u64) + Send + Sync>> {
        None
    }
}

/// An event of a [`Log`].
#[derive(Debug)]
pub(crate) enum LogEvent<R> {
    /// All transactions before this position have been returned, and no part of a later one. A boundary follows every
    /// transaction, and is also reported while the tables are idle.
    ///
    /// The last boundary before a transaction must be the same whenever the log is read. The position at which the log
    /// was opened counts as a boundary.
    Boundary(LogPosition),
    /// A change of one row of a table.
    Change(usize, RowChange<R>),
    /// A change of a table that cannot be represented, such as `TRUNCATE`. It halts the table or fails the job, unless
    /// the table's snapshot already reflects it.
    Failure(usize, Box<Error>),
    /// An operation that may have changed rows of a table without logging them. Positions do not count it as a change.
    Unlogged(usize, UnloggedChange),
    /// The log has described the columns of a table, which it does before their first values and after they have changed.
    Described(usize),
    /// The [schema](TablePosition::schema) that a table has after the current transaction.
    Schema(usize, Arc<[u8]>),
}

/// A change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RowChange<R> {
    Insert(R),
    Delete(R),
    /// The old and the new image of a row whose key is unchanged.
    Update(R, R),
    /// The old and the new image of a row whose key has changed.
    KeyUpdate(R, R),
}

/// A consistent view of all tables. The server retains their old rows until it is dropped.
#[async_trait]
pub(crate) trait SharedSnapshot: Send + Sync {
    /// Returns the view of one table. All have the same position.
    async fn of_table(&self, table: usize) -> Result<Arc<dyn Snapshot>>;
}

/// A consistent view of one table, which several connections can read.
#[async_trait]
pub(crate) trait Snapshot: Send + Sync {
    /// Returns the position of the view, which reflects exactly the transactions before it. The log must reach a
    /// boundary at or after this position without any further write.
    fn position(&self) -> LogPosition;

    /// Returns the [schema](TablePosition::schema) at that position.
    fn schema(&self) -> Arc<[u8]> {
        Arc::default()
    }

    /// Returns the unlogged changes before [`Snapshot::position`] that the view may not reflect.
    fn unlogged_changes(&self) -> Vec<UnloggedChange> {
        Vec::new()
    }

    /// Returns an error once the view must be given up, because it has kept another client waiting for a lock.
    async fn await_lock_conflict(&self) -> Error {
        std::future::pending().await
    }

    /// Returns the number of chunks that can be read at the same time.
    fn connections(&self) -> usize;

    /// Estimates the number of rows in the table.
    fn estimated_rows(&self) -> u64;

    /// Returns the last key of the chunk that follows `after`, or `None` if that chunk is the last. It is called while
    /// chunks are being read.
    async fn chunk_end(&self, after: Option<&[u8]>) -> Result<Option<Vec<u8>>>;

    /// Sends the rows of a chunk in key order. No other chunk is using `connection`.
    async fn read_chunk(&self, connection: usize, chunk: Chunk, output: mpsc::Sender<CopiedRows>) -> Result<()>;
}

/// A range of keys. `None` means that the range is unbounded on that side.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    /// The exclusive lower bound.
    pub(crate) after: Option<Vec<u8>>,
    /// The inclusive upper bound.
    pub(crate) through: Option<Vec<u8>>,
}

/// A batch of a snapshot's rows.
#[derive(Debug)]
pub(crate) struct CopiedRows {
    /// The rows.
    pub(crate) rows: DecodedRows,
    /// The key of the last row. All later rows have greater keys.
    pub(crate) last_key: Vec<u8>,
}
