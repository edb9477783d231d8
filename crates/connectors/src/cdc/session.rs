//! Reads a database for a fixed set of tables until the first error: first their initial snapshots, then the log.
//!
//! Invariant: the rows that a feed has received add up to the copied keys of its table at its log position. A step
//! either copies more keys from a snapshot at that position, or advances the position for the keys that are copied.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use weir_connector_kinds::cdc::{CopyProgress, LogPosition, TablePosition};
use weir_dataflow::element::{Batch, RowOp};
use weir_types::{Error, Result};

use super::cursor::{self, TableCursor};
use super::database::{Chunk, Database, Log, LogEvent, RowChange, Snapshot};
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
    let session = Session { database, feeds };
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
}

/// A table's cursor, and the changes that it has passed but that have not been sent yet.
struct TableBuffer<R> {
    cursor: TableCursor,
    changes: Vec<RowChange<R>>,
}

impl<D: Database> Session<'_, D> {
    async fn poll_log_end(&self) -> Result<()> {
        loop {
            let end = in_time(self.database.log_end()).await?;
            self.feeds.iter().for_each(|feed| feed.set_log_end(end));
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

    async fn copy_tables(&self) -> Result<()> {
        for (table, feed) in self.feeds.iter().enumerate() {
            let mut position = feed.position();
            if position.copy == CopyProgress::Complete {
                continue;
            }
            if position.copy == CopyProgress::NotStarted && !feed.is_bounded() {
                // The snapshot reflects all earlier changes, whether they are logged or not.
                self.check_definition(table, &[]).await?;
            }
            let snapshot = self.database.snapshot(table).await?;
            snapshot.unlogged_changes().into_iter().try_for_each(|change| feed.report(change))?;
            let target = snapshot.position();
            feed.set_rows_to_copy(snapshot.estimated_rows());
            if position.copy == CopyProgress::NotStarted || feed.is_bounded() {
                position.log = target;
            } else if (position.log.offset, position.changes_read) > (target.offset, 0) {
                return Err(Error::unavailable("the database's snapshot lacks changes that have already been read"));
            } else if position.log.offset < target.offset {
                self.follow_log(target.offset).await?;
                position = feed.position();
            }
            copy_rows(feed, snapshot, position).await?;
        }
        Ok(())
    }

    /// Reads the log up to the first boundary at or after the offset `until`.
    async fn follow_log(&self, until: u64) -> Result<()> {
        let positions = self.feeds.iter().map(|feed| feed.position());
        let started = positions.filter(|position| position.copy != CopyProgress::NotStarted);
        let Some(from) = started.map(|position| position.log).min_by_key(|log| log.offset) else { return Ok(()) };
        let log = self.database.open_log(&from).await?;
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
        loop {
            for event in log.next().await? {
                match event {
                    LogEvent::Boundary(boundary) => {
                        buffers.iter_mut().for_each(|buffer| buffer.cursor.pass_boundary(&boundary));
                        if boundary.offset >= until {
                            return self.flush_all(&mut buffers).await;
                        }
                    }
                    LogEvent::Change(table, change) => {
                        let buffer = &mut buffers[table];
                        if buffer.cursor.pass_change() {
                            buffer.changes.push(change);
                        }
                        // An update has two rows.
                        if buffer.changes.len() * 2 >= self.feeds[table].batch_size.rows() {
                            self.flush(table, buffer).await?;
                        }
                    }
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
            self.flush_all(&mut buffers).await?;
        }
    }

    async fn flush_all(&self, buffers: &mut [TableBuffer<D::Row>]) -> Result<()> {
        for (table, buffer) in buffers.iter_mut().enumerate() {
            self.flush(table, buffer).await?;
        }
        Ok(())
    }

    async fn flush(&self, table: usize, buffer: &mut TableBuffer<D::Row>) -> Result<()> {
        let feed = &self.feeds[table];
        let position = buffer.cursor.position().clone();
        let mut changes = std::mem::take(&mut buffer.changes);
        if let CopyProgress::Through(key) = &position.copy
            && !changes.is_empty()
        {
            let images = cursor::images(&changes);
            let are_copied = self.database.are_copied(table, key, &images).await?;
            if are_copied.len() != images.len() {
                return Err(Error::internal("the database did not compare every key"));
            }
            changes = cursor::restrict(changes, &are_copied);
        }
        let mut batch = None;
        if !changes.is_empty() {
            let connector = &feed.spec.connector;
            let (rows, ops) = cursor::changelog(changes, connector.is_upsert());
            let rows = self.database.decode(table, &rows, &ops)?;
            let has_ops = !connector.brings().is_inserts() && ops.iter().any(|op| *op != RowOp::Insert as u8);
            batch = Some(Batch { rows, ops: has_ops.then(|| ops.into()) });
        }
        feed.send(batch, position).await;
        Ok(())
    }
}

/// Copies the rows after `position`. Chunks are read in parallel and sent in key order.
async fn copy_rows(feed: &Feed, snapshot: Arc<dyn Snapshot>, mut position: TablePosition) -> Result<()> {
    let mut after = match &position.copy {
        CopyProgress::Through(key) => Some(key.clone()),
        CopyProgress::NotStarted | CopyProgress::Complete => None,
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
            feed.send(Some(Batch::inserts(copied.rows)), position.clone()).await;
        }
        outcome.await.map_err(|_| Error::internal("the reader of a snapshot chunk panicked"))??;
        free_connections.push(connection);
        while tasks.try_join_next().is_some() {}
    }
    position.copy = CopyProgress::Complete;
    feed.send(None, position).await;
    Ok(())
}
