//! Reads a database for a fixed set of tables until the first error: first their initial snapshots, then the log.
//!
//! Invariant: the rows that a feed has received add up to the copied keys of its table at its log position. A step
//! either copies more keys from a snapshot at that position, or advances the position for the keys that are copied.
//! A repeated copy sends rows that the sinks have already, so the position advances for all keys meanwhile.
//!
//! A table that is out of sync halts before the change that it cannot represent, and the next session omits it.

mod log;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weir_connector_kinds::cdc::{CopyProgress, LogPosition, TablePosition};
use weir_connector_kinds::replication::PlannedTypes;
use weir_database_client::parents_first;
use weir_dataflow::delivery::{CopyRole, Leftovers};
use weir_types::error::Facts;
use weir_types::{Error, Result};

use super::database::{Chunk, Database, Snapshot};
use super::decoding::TableRows;
use super::feed::Feed;
use super::planned_types;

/// The interval at which the end of the log is queried and its beginning is released.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the definitions of the tables are checked.
const DEFINITION_INTERVAL: Duration = Duration::from_secs(5);
/// Lengthens that interval for many tables, so that the load on the server stays the same.
const DEFINITION_INTERVAL_PER_TABLE: Duration = Duration::from_millis(100);
/// The time after which a server that does not respond counts as unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval at which a table that must halt checks whether all tables are at one commit.
const SETTLE_INTERVAL: Duration = Duration::from_millis(1);
/// The interval at which such a table checks whether it has reached the end of the log.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(50);
/// The number of batches that each connection reads ahead during a snapshot.
const PREFETCHED_BATCHES: usize = 8;

/// Reads the tables of `feeds` from their positions. Only bounded tables come to an end.
pub(super) async fn run<D: Database>(feeds: &[Arc<Feed>]) -> Result<()> {
    loop {
        let active: Vec<Arc<Feed>> = feeds.iter().filter(|feed| !feed.is_halted()).cloned().collect();
        if active.is_empty() || (halt_together(feeds) && active.len() < feeds.len()) {
            feeds.iter().take(1).for_each(|feed| feed.epochs.close(feeds.len()));
            return std::future::pending().await;
        }
        let mut result = read::<D>(&active, feeds.len()).await;
        // A change of a replicated table can fail any step that describes it.
        if let Err(error) = result.clone()
            && error.facts.is_none()
        {
            for feed in &active {
                let cause = explained(feed, error.clone()).await;
                if feed.halts_on(&cause) {
                    feed.halt(cause);
                } else if cause.facts.is_some() {
                    result = Err(cause);
                }
            }
        }
        if !active.iter().any(|feed| feed.is_halted()) {
            return result;
        }
    }
}

/// Returns the error that halts a replicated table if it has been altered, which can have caused `error`.
async fn explained(feed: &Feed, error: Error) -> Error {
    if error.code.is_retryable() || error.facts.is_some() {
        return error;
    }
    in_time(planned_types::check(&feed.spec)).await.err().unwrap_or(error)
}

/// Returns whether all tables halt if one does. Output that is committed at barriers must never show one table at a later
/// commit than another.
fn halt_together(feeds: &[Arc<Feed>]) -> bool {
    feeds.iter().any(|feed| feed.has_epochs() && feed.needs.role == CopyRole::Coupled)
}

/// Connects for the tables of `feeds`, and halts those that prevent it because they are out of sync.
async fn connect<D: Database>(feeds: &[Arc<Feed>]) -> Result<D> {
    let error = match in_time(D::connect(feeds.iter().map(|feed| feed.table()).collect())).await {
        Err(error) if error.facts.as_deref() == Some(&Facts::OutOfSync) => error,
        Err(error) if !error.code.is_retryable() && PlannedTypes::of(&feeds[0].spec.connector).is_some() => error,
        connected => return connected,
    };
    let mut faults = Vec::new();
    for feed in feeds {
        let alone =
            async { planned_types::check(&feed.spec).await.and(D::connect(vec![feed.table()]).await.map(drop)) };
        match in_time(alone).await {
            Err(cause) if feed.halts_on(&cause) => feed.halt(cause),
            Err(cause) if feed.halts_on(&feed.confined(cause.clone())) => faults.push((feed, cause)),
            result => result?,
        }
    }
    // An error that all tables have is one of the server or the login.
    if faults.len() < feeds.len() {
        faults.into_iter().for_each(|(feed, cause)| feed.halt(feed.confined(cause)));
    }
    Err(error)
}

/// Runs one session. `members` also counts the halted tables.
async fn read<D: Database>(feeds: &[Arc<Feed>], members: usize) -> Result<()> {
    let database = connect::<D>(feeds).await?;
    let has_epochs = feeds.iter().any(|feed| feed.has_epochs());
    let is_ordered = has_epochs && feeds.len() > 1 && !feeds.iter().all(|feed| feed.is_copied());
    let mut parents: Vec<Vec<usize>> = Vec::new();
    for (table, feed) in feeds.iter().enumerate() {
        if let Some(position) = database.translated_position(table)
            && position != feed.position()
        {
            feed.send(None, position).await;
        }
        parents.push(if is_ordered { in_time(database.parents(table)).await? } else { Vec::new() });
    }
    parents.iter_mut().for_each(|parents| parents.retain(|parent| feeds[*parent].needs.role != CopyRole::Background));
    let copy_order = parents_first(&parents);
    for (place, table) in copy_order.iter().enumerate() {
        parents[*table].retain(|parent| copy_order[..place].contains(parent));
    }
    let session = Session { database, feeds, members, has_epochs, copy_order, parents };
    session.close_epoch();
    if feeds.iter().all(|feed| feed.is_bounded()) {
        return session.copy_tables().await;
    }
    if let Err((table, error)) = session.check_definitions().await
        && !session.halts_at_log_end(table, &error)
    {
        return Err(session.blame(table, error));
    }
    let read = async {
        session.copy_tables().await?;
        session.follow_log(u64::MAX, None).await
    };
    tokio::select! {
        biased;
        result = session.poll_log_end() => result,
        result = session.poll_definitions() => result,
        result = read => result,
    }
}

fn is_copied_in_background(feed: &Feed) -> bool {
    feed.needs.role == CopyRole::Background && !feed.is_bounded()
}

/// Returns whether a table's copy can start at any position of the log, while the other tables follow the log.
fn is_copied_independently(feed: &Feed) -> bool {
    is_copied_in_background(feed) && feed.log_point().is_none()
}

async fn in_time<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(RESPONSE_TIMEOUT, request).await.map_err(|_| Error::unavailable("the database does not respond"))?
}

struct Session<'a, D> {
    database: D,
    feeds: &'a [Arc<Feed>],
    members: usize,
    has_epochs: bool,
    copy_order: Vec<usize>,
    /// For each table, the tables that it references and that are copied before it.
    parents: Vec<Vec<usize>>,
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
        let interval = DEFINITION_INTERVAL.max(DEFINITION_INTERVAL_PER_TABLE * self.feeds.len() as u32);
        loop {
            sleep(interval).await;
            if let Err((table, error)) = self.check_definitions().await {
                while self.has_epochs && self.feeds[table].halts_on(&error) && !self.is_at_one_commit() {
                    sleep(SETTLE_INTERVAL).await;
                }
                if self.halts_at_log_end(table, &error) {
                    let end = in_time(self.database.log_end()).await?;
                    while self.feeds[table].position().log.offset < end {
                        sleep(CATCH_UP_INTERVAL).await;
                    }
                }
                return Err(self.blame(table, error));
            }
        }
    }

    /// Returns whether a table reads the existing log before it halts for a change of its definition. A failed attempt
    /// may have sent these changes to a sink, and the resync must know all rows that the sink has.
    fn halts_at_log_end(&self, table: usize, error: &Error) -> bool {
        !self.has_epochs && self.feeds[table].halts_on(error) && self.feeds.iter().all(|feed| feed.is_copied())
    }

    /// Halts a table if it waits for a resync after this error, with which the session must end.
    fn blame(&self, table: usize, error: Error) -> Error {
        let error = self.feeds[table].confined(error);
        if self.feeds[table].halts_on(&error) {
            self.feeds[table].halt(error.clone());
        }
        error
    }

    /// Returns the first error together with its table.
    async fn check_definitions(&self) -> Result<(), (usize, Error)> {
        for (table, feed) in self.feeds.iter().enumerate() {
            if feed.position().copy != CopyProgress::NotStarted {
                self.check_definition(table, &feed.audit().definition).await.map_err(|error| (table, error))?;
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

    fn close_epoch(&self) {
        if self.has_epochs && self.is_at_one_commit() {
            self.feeds[0].epochs.close(self.members);
        }
    }

    /// Returns whether the queued rows are part of one committed state, and include all rows that they reference.
    fn is_at_one_commit(&self) -> bool {
        let mut common = None;
        for (feed, parents) in self.feeds.iter().zip(&self.parents).filter(|(feed, _)| !feed.is_detached()) {
            let Some((offset, changes_read)) = feed.log_point() else { continue };
            let has_parents = parents.iter().all(|parent| self.feeds[*parent].has_all_keys());
            if changes_read > 0 || *common.get_or_insert(offset) != offset || !has_parents {
                return false;
            }
        }
        true
    }

    async fn copy_tables(&self) -> Result<()> {
        self.copy_new_tables_together().await?;
        for &table in &self.copy_order {
            if !self.feeds[table].is_copied() {
                self.copy_table(table).await?;
            }
            if self.feeds[table].is_detached() {
                self.attach(table).await?;
            }
        }
        Ok(())
    }

    /// Copies all remaining tables from one snapshot, if none of them has begun. The log is then not read between them.
    async fn copy_new_tables_together(&self) -> Result<()> {
        let tables: Vec<usize> = self.copy_order.iter().copied().filter(|it| !self.feeds[*it].is_copied()).collect();
        let [first, _, ..] = tables[..] else { return Ok(()) };
        let can_share = |table: &usize| {
            let feed = &self.feeds[*table];
            feed.log_point().is_none()
                && !feed.is_bounded()
                && !is_copied_in_background(feed)
                && feed.needs.leftovers == self.feeds[first].needs.leftovers
        };
        if !tables.iter().all(can_share) || self.feeds.iter().any(|feed| feed.is_detached()) {
            return Ok(());
        }
        for &table in &tables {
            self.check_definition(table, &[]).await.map_err(|error| self.blame(table, error))?;
        }
        let Some(shared) = self.database.shared_snapshot().await? else { return Ok(()) };
        let mut log = None;
        for table in tables {
            self.copy_held(table, shared.of_table(table).await, &mut log).await?;
        }
        Ok(())
    }

    async fn copy_table(&self, table: usize) -> Result<()> {
        let feed = &self.feeds[table];
        let blame = |error| self.blame(table, error);
        if feed.log_point().is_none() && !feed.is_bounded() {
            // The snapshot reflects all earlier changes, whether they are logged or not.
            self.check_definition(table, &[]).await.map_err(blame)?;
        }
        let is_independent = is_copied_independently(feed);
        // A snapshot can wait for other transactions.
        let snapshot = self.database.snapshot(table);
        let snapshot = if is_independent { self.beside_others(table, snapshot).await } else { snapshot.await };
        self.copy_held(table, snapshot, &mut None).await
    }

    /// `log` is the position of the copied rows. It is known if an earlier table has had the same snapshot.
    async fn copy_held(
        &self,
        table: usize,
        snapshot: Result<Arc<dyn Snapshot>>,
        log: &mut Option<LogPosition>,
    ) -> Result<()> {
        let Some(held) = snapshot.as_ref().ok().filter(|_| !self.feeds[table].is_bounded()).map(Arc::clone) else {
            return self.copy_snapshot(table, snapshot, log).await;
        };
        // The session's other queries can queue behind a statement that waits for the snapshot. The server cannot detect
        // that deadlock.
        tokio::select! {
            result = self.copy_snapshot(table, snapshot, log) => result,
            error = held.await_lock_conflict() => Err(error),
        }
    }

    async fn copy_snapshot(
        &self,
        table: usize,
        snapshot: Result<Arc<dyn Snapshot>>,
        known_log: &mut Option<LogPosition>,
    ) -> Result<()> {
        let feed = &self.feeds[table];
        let blame = |error| self.blame(table, error);
        // The error of a snapshot that lacks a column would fail the job.
        in_time(planned_types::check(&feed.spec)).await.map_err(blame)?;
        let snapshot = snapshot.map_err(blame)?;
        snapshot.unlogged_changes().into_iter().try_for_each(|change| feed.report(change)).map_err(blame)?;
        feed.set_rows_to_copy(snapshot.estimated_rows());
        let log = match known_log.take() {
            Some(log) => log,
            None if feed.is_bounded() || is_copied_independently(feed) => snapshot.position(),
            None => self.advance_to(table, snapshot.position()).await?,
        };
        *known_log = Some(log.clone());
        let mut position = TablePosition { log, ..feed.position() };
        if position.copy == CopyProgress::NotStarted {
            position.schema = snapshot.schema();
        }
        if !is_copied_in_background(feed) {
            return self.copy_rows(feed, snapshot, position).await.map_err(blame);
        }
        position.scope.is_detached = true;
        self.beside_others(table, self.copy_rows(feed, snapshot, position)).await
    }

    /// Runs a step of a table's copy while all other tables follow the log.
    async fn beside_others<T>(&self, table: usize, step: impl Future<Output = Result<T>>) -> Result<T> {
        let follow_others = async {
            self.follow_log(u64::MAX, Some(table)).await?;
            std::future::pending().await
        };
        tokio::select! {
            result = step => result,
            result = follow_others => result,
        }
    }

    /// Reads the log until a table that was copied in the background is at the same commit as the others.
    async fn attach(&self, table: usize) -> Result<()> {
        let points = || self.feeds.iter().filter_map(|feed| feed.log_point());
        let (offset, changes_read) = points().max().unwrap_or_default();
        if points().any(|point| point != (offset, 0)) {
            self.follow_log(offset + u64::from(changes_read > 0), None).await?;
        }
        let mut position = self.feeds[table].position();
        position.scope.is_detached = false;
        self.feeds[table].send(None, position).await;
        self.close_epoch();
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
            self.follow_log(target.offset, None).await?;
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
}
