//! The bounded queue from the shared reader to the source of one table.
//!
//! Every batch carries the position that follows it. The feed remembers the last position that it has queued, so the
//! reader can be interrupted at any point and continue from there.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use weir_connector_kinds::cdc::{CopyProgress, RESYNC_HINT, TablePosition, out_of_sync};
use weir_connector_kinds::replication::{PlannedTypes, is_fault_of_table};
use weir_connector_kinds::unlogged::{TableAudit, UnloggedChange, resyncs_automatically};
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::delivery::{CopyRole, OutputNeeds};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::error::Facts;
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::database::CapturedTable;
use super::decoding::TableRows;
use super::epochs::{Epoch, Epochs, FeedReceiver};

const QUEUED_BATCHES: usize = 4;
/// A larger step of the offset is a jump to another log file, which says nothing about the density of rows.
const LOG_STEP_MAX: u64 = 1 << 31;
const CONNECTION_WARNING: &str = "connection";
const HALT_WARNING: &str = "halt";

/// An entry of the queue.
pub(super) struct Delivery {
    pub(super) rows: Option<TableRows>,
    pub(super) position: TablePosition,
    pub(super) has_backlog: bool,
    /// Whether the table's copy ends here, so that the absence of further rows is part of the delivery's epoch.
    pub(super) ends_copy: bool,
    pub(super) epoch: Epoch,
}

/// The sending end of a table's queue, and the state that the reader shares with the source.
pub(super) struct Feed {
    pub(super) spec: SourceSpec,
    pub(super) batch_size: BatchSize,
    pub(super) needs: OutputNeeds,
    pub(super) epochs: Arc<Epochs>,
    pub(super) warnings: SourceWarnings,
    /// No retained snapshot needs the log before this offset.
    pub(super) released_offset: AtomicU64,
    queue: mpsc::Sender<Result<Delivery>>,
    progress: Mutex<Progress>,
    /// The audit bypasses the queue, so that the next checkpoint stores it even if the table is idle.
    audit: Mutex<TableAudit>,
    /// Snapshots do not store this flag. A restored source meets the cause again, because its position precedes it.
    is_halted: AtomicBool,
}

struct Progress {
    position: TablePosition,
    has_backlog: bool,
    rows_queued: u64,
    rows_to_copy: Option<u64>,
    log_end: Option<u64>,
    first_log_end: Option<u64>,
    /// The start of the query that returned `log_end`.
    log_end_at: Option<Instant>,
    /// The rows that were read from the log, and the length of log that contained them.
    log_rows: u64,
    log_length: u64,
}

impl Feed {
    pub(super) fn new(mut table: CapturedTable, epochs: &Arc<Epochs>) -> (Self, FeedReceiver) {
        let (queue, deliveries) = mpsc::channel(QUEUED_BATCHES);
        let audit = std::mem::take(&mut table.position.audit).restored(&table.spec);
        update_scope(&mut table);
        let progress = Progress {
            position: table.position,
            has_backlog: true,
            rows_queued: 0,
            rows_to_copy: None,
            log_end: None,
            first_log_end: None,
            log_end_at: None,
            log_rows: 0,
            log_length: 0,
        };
        let feed = Self {
            spec: table.spec,
            batch_size: table.batch_size,
            needs: table.needs,
            epochs: Arc::clone(epochs),
            warnings: table.warnings,
            released_offset: AtomicU64::new(0),
            queue,
            progress: Mutex::new(progress),
            audit: Mutex::new(audit),
            is_halted: AtomicBool::new(false),
        };
        if feed.spec.connector.is_halted() {
            let message = format!("table {} is not up to date until a resync has copied it again", feed.spec.table);
            feed.halt(out_of_sync(Error::new(Code::Unsupported, message)).with_hint(RESYNC_HINT));
        }
        feed.raise_warnings(&feed.audit());
        (feed, FeedReceiver::new(deliveries, epochs))
    }

    pub(super) fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::Relaxed)
    }

    /// Returns whether the table waits for a resync after an error, instead of failing its job.
    pub(super) fn halts_on(&self, error: &Error) -> bool {
        error.facts.as_deref() == Some(&Facts::OutOfSync)
            && matches!(self.needs.role, CopyRole::Coupled | CopyRole::Independent)
            && resyncs_automatically(&self.spec.connector)
            && !self.is_bounded()
    }

    /// Marks a fault of a replicated table as a reason to halt, if the leader can park the table when a copy fails too.
    pub(super) fn confined(&self, error: Error) -> Error {
        let stands_alone = match self.needs.role {
            CopyRole::Coupled => !self.has_epochs(),
            CopyRole::Independent => true,
            CopyRole::Strict | CopyRole::Background => false,
        };
        let is_repairable = || PlannedTypes::watched(&self.spec.connector).is_some_and(|planned| planned.is_repairable);
        if stands_alone && is_fault_of_table(&error) && is_repairable() { out_of_sync(error) } else { error }
    }

    /// Leaves the table at its position. The warning makes the JobManager start a resync.
    pub(super) fn halt(&self, cause: Error) {
        self.is_halted.store(true, Ordering::Relaxed);
        self.warnings.clear(CONNECTION_WARNING);
        self.warnings.raise(HALT_WARNING, cause);
    }

    /// Returns whether the table's copy is at another commit than the other tables, and barriers disregard it.
    pub(super) fn is_detached(&self) -> bool {
        self.progress.lock().position.scope.is_detached
    }

    pub(super) fn audit(&self) -> TableAudit {
        self.audit.lock().clone()
    }

    pub(super) fn set_definition(&self, summary: Vec<u32>) {
        self.audit.lock().definition = summary;
    }

    /// Warns about an unlogged change, or returns the error with which the source must fail.
    pub(super) fn report(&self, change: UnloggedChange) -> Result<()> {
        let mut audit = self.audit.lock();
        let before = audit.clone();
        audit.record(&self.spec, change)?;
        if *audit != before {
            self.raise_warnings(&audit);
        }
        Ok(())
    }

    fn raise_warnings(&self, audit: &TableAudit) {
        for warning in audit.warnings(&self.spec) {
            self.warnings.raise(&warning.message, warning.clone());
        }
    }

    /// Returns the position after the queued rows, without its audit.
    pub(super) fn position(&self) -> TablePosition {
        self.progress.lock().position.clone()
    }

    /// Returns the offset of that position and the changes read after it, or `None` if the copy has not started.
    pub(super) fn log_point(&self) -> Option<(u64, u64)> {
        let position = &self.progress.lock().position;
        (position.copy != CopyProgress::NotStarted).then_some((position.log.offset, position.changes_read))
    }

    pub(super) fn is_copied(&self) -> bool {
        self.progress.lock().position.copy == CopyProgress::Complete
    }

    /// Returns whether the sinks have all rows of the table once they have received the queued ones.
    pub(super) fn has_all_keys(&self) -> bool {
        let position = &self.progress.lock().position;
        position.copy == CopyProgress::Complete || position.scope.is_repeated
    }

    /// Returns whether barriers wait for the end of an [epoch](super::epochs).
    pub(super) fn has_epochs(&self) -> bool {
        self.needs.whole_transactions && !self.is_bounded()
    }

    pub(super) fn table(&self) -> CapturedTable {
        CapturedTable {
            spec: self.spec.clone(),
            position: self.position(),
            batch_size: self.batch_size.clone(),
            needs: self.needs,
            warnings: self.warnings.clone(),
        }
    }

    /// Returns whether the table ends with its initial snapshot.
    pub(super) fn is_bounded(&self) -> bool {
        self.spec.connector.kind.is_bounded(&self.spec.connector)
    }

    pub(super) fn released_offset(&self) -> u64 {
        self.released_offset.load(Ordering::Relaxed)
    }

    pub(super) fn set_log_end(&self, offset: u64, queried_at: Instant) {
        let mut progress = self.progress.lock();
        progress.log_end = Some(offset);
        progress.first_log_end.get_or_insert(offset);
        progress.log_end_at = Some(queried_at);
    }

    /// Returns whether the log may have had changes after `offset` when the source started.
    pub(super) fn precedes_first_log_end(&self, offset: u64) -> bool {
        self.progress.lock().first_log_end.is_none_or(|end| offset < end)
    }

    /// Returns the start of the last query of the log's end, if the log then ended at or before `offset`.
    pub(super) fn confirm_log_end(&self, offset: u64) -> Option<Instant> {
        let progress = self.progress.lock();
        if progress.log_end? <= offset { progress.log_end_at } else { None }
    }

    pub(super) fn set_rows_to_copy(&self, rows: u64) {
        self.progress.lock().rows_to_copy = Some(rows);
    }

    /// Queues rows and the position after them. It is cancel safe, and does nothing if the source is gone.
    pub(super) async fn send(&self, rows: Option<TableRows>, position: TablePosition) {
        self.warnings.clear(CONNECTION_WARNING);
        let Ok(permit) = self.queue.reserve().await else { return };
        let mut progress = self.progress.lock();
        let has_backlog =
            position.copy != CopyProgress::Complete || progress.log_end.is_none_or(|end| position.log.offset < end);
        if rows.is_none() && position == progress.position && has_backlog == progress.has_backlog {
            return;
        }
        let count = rows.as_ref().map_or(0, |rows| rows.batch.len()) as u64;
        if position.copy == progress.position.copy {
            let step = position.log.offset.saturating_sub(progress.position.log.offset);
            if step < LOG_STEP_MAX {
                progress.log_rows += count;
                progress.log_length += step;
            }
        } else {
            progress.rows_to_copy = progress.rows_to_copy.map(|left| left.saturating_sub(count));
        }
        let ends_copy = position.is_ready() && !progress.position.is_ready();
        progress.rows_queued += count;
        progress.has_backlog = has_backlog;
        progress.position = position.clone();
        permit.send(Ok(Delivery { rows, position, has_backlog, ends_copy, epoch: self.epochs.open() }));
    }

    /// Reports a lost connection. The table does not become idle while changes may be waiting in the database.
    pub(super) async fn disconnect(&self, error: Error) {
        self.warnings.raise(CONNECTION_WARNING, error);
        let Ok(permit) = self.queue.reserve().await else { return };
        let mut progress = self.progress.lock();
        progress.has_backlog = true;
        permit.send(Ok(Delivery {
            rows: None,
            position: progress.position.clone(),
            has_backlog: true,
            ends_copy: false,
            epoch: self.epochs.open(),
        }));
    }

    /// Fails the source after the queued rows.
    pub(super) async fn fail(&self, error: Error) {
        if let Ok(permit) = self.queue.reserve().await {
            permit.send(Err(error));
        }
    }

    /// Estimates the number of unread rows. The unread log is assumed to be as dense as the part that has been read.
    pub(super) fn lag(&self, rows_emitted: u64) -> Option<u64> {
        let progress = self.progress.lock();
        let in_database = if progress.position.copy != CopyProgress::Complete {
            progress.rows_to_copy?.max(1)
        } else if self.is_bounded() {
            0
        } else {
            let unread = progress.log_end?.saturating_sub(progress.position.log.offset);
            let rows = u128::from(unread) * u128::from(progress.log_rows) / u128::from(progress.log_length.max(1));
            u64::try_from(rows).ok()?
        };
        Some(in_database.saturating_add(progress.rows_queued.saturating_sub(rows_emitted)))
    }
}

/// Starts the copy again if a restored job reads further columns, which the sinks lack for the rows that they have.
fn update_scope(table: &mut CapturedTable) {
    let CapturedTable { spec, position, needs, .. } = table;
    let stored = spec.scan_schema.fields().iter().enumerate().filter(|(index, _)| !spec.metadata.contains_key(index));
    let names: Vec<&str> = stored.map(|(_, field)| field.name().as_str()).collect();
    let hash = |name: &&str| xxh3_64(name.to_lowercase().as_bytes()) as u32;
    if position.copy != CopyProgress::NotStarted {
        if position.scope.columns.is_empty() {
            return;
        }
        let history = PlannedTypes::of(&spec.connector).map(|planned| planned.history).unwrap_or_default();
        let is_in_sinks = |name: &&str| position.scope.columns.contains(&hash(name)) || history.covers(name);
        if needs.accepts_repeats && !names.iter().all(is_in_sinks) {
            position.copy = CopyProgress::Through(Vec::new());
            position.scope.is_repeated = true;
        }
    }
    position.scope.columns = names.iter().map(hash).collect();
}
