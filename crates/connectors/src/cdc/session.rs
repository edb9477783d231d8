//! Reads a database for a fixed set of tables until the first error: first their initial snapshots, then the log.
//!
//! Invariant: the rows that a feed has received add up to the copied keys of its table at its log position. A step
//! either copies more keys from a snapshot at that position, or advances the position for the keys that are copied.
//! A repeated copy sends rows that the sinks have already, so the position advances for all keys meanwhile.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weir_connector_kinds::cdc::{CopyProgress, LogPosition, TablePosition};
use weir_database_client::parents_first;
use weir_dataflow::delivery::Leftovers;
use weir_dataflow::element::RowOp;
use weir_types::{Code, Error, Result};

use super::cursor::{self, TableCursor};
use super::database::{Chunk, Database, Log, LogEvent, RowChange, Snapshot};
use super::decoding::TableRows;
use super::feed::Feed;

/// The interval at which the end of the log is queried and its beginning is released.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the definitions of the tables are checked.
const DEFINITION_INTERVAL: Duration = Duration::from_secs(5);
/// The time after which a server that does not respond counts as unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of batches that each connection reads ahead during a snapshot.
const PREFETCHED_BATCHES: usize = 8;

/// Reads the tables of `feeds` from their positions. Only bounded tables come to an end.
pub(super) async fn run<D: Database>(feeds: &[Arc<Feed>]) -> Result<()> {
    let database = in_time(D::connect(feeds.iter().map(|feed| feed.table()).collect())).await?;
    let has_epochs = feeds.iter().any(|feed| feed.has_epochs());
    let is_ordered = has_epochs && feeds.len() > 1 && !feeds.iter().all(|feed| feed.is_copied());
    let mut parents = Vec::new();
    for (table, feed) in feeds.iter().enumerate() {
        if let Some(position) = database.translated_position(table)
            && position != feed.position()
        {
            feed.send(None, position).await;
        }
        parents.push(if is_ordered { in_time(database.parents(table)).await? } else { Vec::new() });
    }
    let copy_order = parents_first(&parents);
    for (place, table) in copy_order.iter().enumerate() {
        parents[*table].retain(|parent| copy_order[..place].contains(parent));
    }
    let session = Session { database, feeds, has_epochs, copy_order, parents };
    session.close_epoch();
    if feeds.iter().all(|feed| feed.is_bounded()) {
        return session.copy_tables().await;
    }
    session.check_definitions().await?;
    let read = async {
        session.copy_tables().await?;
        session.follow_log(u64::MAX).await
    };
    tokio::select! {
        biased;
        result = session.poll_log_end() => result,
        result = session.poll_definitions() => result,
        result = read => result,
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(RESPONSE_TIMEOUT, request).await.map_err(|_| Error::unavailable("the database does not respond"))?
}

struct Session<'a, D> {
    database: D,
    feeds: &'a [Arc<Feed>],
    has_epochs: bool,
    copy_order: Vec<usize>,
    /// For each table, the tables that it references and that are copied before it.
    parents: Vec<Vec<usize>>,
}

/// A table's cursor, and the changes that it has passed but that have not been sent yet.
struct TableBuffer<R> {
    cursor: TableCursor,
    changes: Vec<RowChange<R>>,
}

impl<D: Database> Session<'_, D> {
    async fn poll_log_end(&self) -> Result<()> {
        loop {
            let queried_at = Instant::now();
            let end = in_time(self.database.log_end()).await?;
            self.feeds.iter().for_each(|feed| feed.set_log_end(end, queried_at));
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_definitions(&self) -> Result<()> {
        loop {
            sleep(DEFINITION_INTERVAL).await;
            self.check_definitions().await?;
        }
    }

    async fn check_definitions(&self) -> Result<()> {
        for (table, feed) in self.feeds.iter().enumerate() {
            if feed.position().copy != CopyProgress::NotStarted {
                self.check_definition(table, &feed.audit().definition).await?;
            }
        }
        Ok(())
    }

    /// A change that fails the source leaves the summary unchanged, so that every restore finds the change again.
    async fn check_definition(&self, table: usize, previous: &[u32]) -> Result<()> {
        let feed = &self.feeds[table];
        let (changes, summary) = in_time(self.database.compare_definition(table, previous)).await?;
        changes.into_iter().try_for_each(|change| feed.report(change))?;
        feed.set_definition(summary);
        Ok(())
    }

    /// Closes the epoch if the queued rows are part of one committed state, and include all rows that they reference.
    fn close_epoch(&self) {
        if !self.has_epochs {
            return;
        }
        let mut common = None;
        for (feed, parents) in self.feeds.iter().zip(&self.parents) {
            let Some((offset, changes_read)) = feed.log_point() else { continue };
            let has_parents = parents.iter().all(|parent| self.feeds[*parent].has_all_keys());
            if changes_read > 0 || *common.get_or_insert(offset) != offset || !has_parents {
                return;
            }
        }
        self.feeds[0].epochs.close(self.feeds.len());
    }

    async fn copy_tables(&self) -> Result<()> {
        for &table in &self.copy_order {
            let feed = &self.feeds[table];
            if feed.is_copied() {
                continue;
            }
            if feed.log_point().is_none() && !feed.is_bounded() {
                // The snapshot reflects all earlier changes, whether they are logged or not.
                self.check_definition(table, &[]).await?;
            }
            let snapshot = self.database.snapshot(table).await?;
            snapshot.unlogged_changes().into_iter().try_for_each(|change| feed.report(change))?;
            feed.set_rows_to_copy(snapshot.estimated_rows());
            let log = if feed.is_bounded() {
                snapshot.position()
            } else {
                self.advance_to(table, snapshot.position()).await?
            };
            let mut position = TablePosition { log, ..feed.position() };
            if position.copy == CopyProgress::NotStarted {
                position.schema = snapshot.schema();
            }
            self.copy_rows(feed, snapshot, position).await?;
        }
        Ok(())
    }

    /// Reads the log up to the snapshot of a table, as far as that is necessary. Returns the position of the copied rows.
    async fn advance_to(&self, table: usize, target: LogPosition) -> Result<LogPosition> {
        let feed = &self.feeds[table];
        let advancing = if self.has_epochs { self.feeds } else { std::slice::from_ref(feed) };
        let points: Vec<_> = advancing.iter().filter_map(|feed| feed.log_point()).collect();
        if points.iter().any(|point| *point > (target.offset, 0)) {
            return Err(Error::unavailable("the database's snapshot lacks changes that have already been read"));
        }
        let before = feed.position().log.offset;
        let may_have_leftovers = feed.needs.leftovers != Leftovers::None && before < target.offset;
        if may_have_leftovers || points.iter().any(|(offset, _)| *offset < target.offset) {
            self.follow_log(target.offset).await?;
        }
        // The first boundary at or after the target can have a greater offset, although no change lies between them.
        let reached = feed.position().log;
        Ok(if before <= target.offset && target.offset < reached.offset { reached } else { target })
    }

    /// Copies the rows after `position`. Chunks are read in parallel and sent in key order.
    async fn copy_rows(&self, feed: &Feed, snapshot: Arc<dyn Snapshot>, mut position: TablePosition) -> Result<()> {
        let mut after = match &position.copy {
            CopyProgress::Through(key) if !key.is_empty() => Some(key.clone()),
            _ => None,
        };
        let mut has_more_chunks = true;
        let mut free_connections: Vec<usize> = (0..snapshot.connections().max(1)).rev().collect();
        let mut running = VecDeque::new();
        let mut tasks = JoinSet::new();
        loop {
            while has_more_chunks && let Some(connection) = free_connections.pop() {
                let through = snapshot.chunk_end(after.as_deref()).await?;
                has_more_chunks = through.is_some();
                let chunk = Chunk { after: std::mem::replace(&mut after, through.clone()), through };
                let (output, batches) = mpsc::channel(PREFETCHED_BATCHES);
                let (report, outcome) = oneshot::channel();
                let snapshot = Arc::clone(&snapshot);
                tasks.spawn(async move { report.send(snapshot.read_chunk(connection, chunk, output).await).is_ok() });
                running.push_back((connection, batches, outcome));
            }
            let Some((connection, mut batches, outcome)) = running.pop_front() else { break };
            while let Some(copied) = batches.recv().await {
                position.copy = CopyProgress::Through(copied.last_key);
                feed.send(Some(TableRows::copied(copied.rows)), position.clone()).await;
                self.close_epoch();
            }
            outcome.await.map_err(|_| Error::internal("the reader of a snapshot chunk panicked"))??;
            free_connections.push(connection);
            while tasks.try_join_next().is_some() {}
        }
        position.copy = CopyProgress::Complete;
        feed.send(None, position).await;
        self.close_epoch();
        Ok(())
    }

    /// Opens the log at the lowest position that a table needs, if any does.
    async fn open_log(&self) -> Result<Option<(Box<dyn Log<D::Row>>, LogPosition)>> {
        let positions: Vec<TablePosition> = self.feeds.iter().map(|feed| feed.position()).collect();
        let mut tables = Vec::from_iter(self.feeds.iter().zip(&positions));
        tables.retain(|(feed, _)| feed.log_point().is_some() || feed.needs.leftovers != Leftovers::None);
        tables.sort_by_key(|(_, position)| position.log.offset);
        for (feed, position) in tables {
            match self.database.open_log(&position.log, &positions).await {
                Err(error) if error.code == Code::OffsetTruncated && position.copy == CopyProgress::NotStarted => {
                    let message = format!(
                        "rows of table {} that were deleted during an interrupted copy may remain in the job's targets",
                        feed.spec.table
                    );
                    feed.warnings.raise("leftovers", Error { message, ..error.clone() }.with_detail(error.message));
                }
                log => return Ok(Some((log?, position.log.clone()))),
            }
        }
        Ok(None)
    }

    /// Reads the log up to the first boundary at or after the offset `until`.
    async fn follow_log(&self, until: u64) -> Result<()> {
        let Some((log, from)) = self.open_log().await? else { return Ok(()) };
        let Some(release) = log.releaser() else { return self.read_events(log, &from, until).await };
        let release_periodically = async {
            loop {
                release(self.feeds.iter().map(|feed| feed.released_offset()).min().unwrap_or(0));
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            result = self.read_events(log, &from, until) => result,
            result = release_periodically => result,
        }
    }

    async fn read_events(&self, mut log: Box<dyn Log<D::Row>>, from: &LogPosition, until: u64) -> Result<()> {
        let mut buffers = Vec::new();
        for feed in self.feeds {
            buffers.push(TableBuffer { cursor: TableCursor::new(feed.position(), from), changes: Vec::new() });
        }
        let mut has_sent_rows = false;
        loop {
            let events = log.next().await?;
            let last_boundary = events.iter().rposition(|event| matches!(event, LogEvent::Boundary(_)));
            for (index, event) in events.into_iter().enumerate() {
                match event {
                    LogEvent::Boundary(boundary) => {
                        buffers.iter_mut().for_each(|buffer| buffer.cursor.pass_boundary(&boundary));
                        if boundary.offset >= until {
                            return self.flush_all(&mut buffers).await;
                        }
                        if self.has_epochs && (std::mem::take(&mut has_sent_rows) || last_boundary == Some(index)) {
                            self.flush_all(&mut buffers).await?;
                        }
                    }
                    LogEvent::Change(table, change) => {
                        let buffer = &mut buffers[table];
                        let has_leftovers = self.feeds[table].needs.leftovers != Leftovers::None;
                        if buffer.cursor.pass_change() || (has_leftovers && buffer.cursor.precedes_copy()) {
                            buffer.changes.push(change);
                        }
                        // An update has two rows.
                        if buffer.changes.len() * 2 >= self.feeds[table].batch_size.rows() {
                            self.flush(table, buffer).await?;
                            has_sent_rows = true;
                        }
                    }
                    LogEvent::Schema(table, schema) => buffers[table].cursor.pass_schema(schema),
                    LogEvent::Unlogged(table, change) => {
                        if buffers[table].cursor.needs_transaction() {
                            self.feeds[table].report(change)?;
                        }
                    }
                    LogEvent::Failure(table, error) => {
                        if buffers[table].cursor.pass_change() {
                            return Err(*error);
                        }
                    }
                }
            }
            // The rest of a transaction that has just begun usually arrives at once.
            if !self.has_epochs || last_boundary.is_none() {
                self.flush_all(&mut buffers).await?;
                has_sent_rows = true;
            }
        }
    }

    async fn flush_all(&self, buffers: &mut [TableBuffer<D::Row>]) -> Result<()> {
        for (table, buffer) in buffers.iter_mut().enumerate() {
            self.flush(table, buffer).await?;
        }
        self.close_epoch();
        Ok(())
    }

    async fn flush(&self, table: usize, buffer: &mut TableBuffer<D::Row>) -> Result<()> {
        let feed = &self.feeds[table];
        let position = buffer.cursor.position().clone();
        let mut changes = std::mem::take(&mut buffer.changes);
        if !feed.has_all_keys() && !changes.is_empty() {
            let images = cursor::images(&changes);
            let are_copied = match &position.copy {
                CopyProgress::Through(key) => self.database.are_copied(table, key, &images).await?,
                CopyProgress::NotStarted | CopyProgress::Complete => vec![false; images.len()],
            };
            if are_copied.len() != images.len() {
                return Err(Error::internal("the database did not compare every key"));
            }
            let is_readable =
                |row: &D::Row| self.database.decode(table, std::slice::from_ref(row), &[RowOp::Insert as u8]).is_ok();
            changes = cursor::restrict(changes, &are_copied, feed.needs.leftovers, is_readable);
        }
        let mut rows = None;
        if !changes.is_empty() {
            rows = Some(TableRows::changed(&self.database, table, &feed.spec, changes, position.log.offset)?);
        }
        feed.send(rows, position).await;
        Ok(())
    }
}
