//! Reads the log for the tables of a session, and sends their changes in batches.

use std::collections::BTreeMap;

use tokio::time::sleep;
use weir_connector_kinds::cdc::{CopyProgress, LogPosition, TablePosition, needs_only_old_keys};
use weir_dataflow::delivery::Leftovers;
use weir_dataflow::element::RowOp;
use weir_types::{Code, Error, Result};

use super::{POLL_INTERVAL, Session, explained, halt_together, in_time};
use crate::cdc::cursor::{self, TableCursor};
use crate::cdc::database::{Database, Log, LogEvent, RowChange};
use crate::cdc::decoding::TableRows;
use crate::cdc::planned_types;

/// A table's cursor, and the changes that it has passed but that have not been sent yet.
struct TableBuffer<R> {
    cursor: TableCursor,
    changes: Vec<RowChange<R>>,
}

type TableBuffers<R> = BTreeMap<usize, TableBuffer<R>>;

impl<D: Database> Session<'_, D> {
    /// Opens the log at the lowest position that a table needs, if any does.
    async fn open_log(&self, excluded: Option<usize>) -> Result<Option<(Box<dyn Log<D::Row>>, LogPosition)>> {
        let positions: Vec<TablePosition> = self.feeds.iter().map(|feed| feed.position()).collect();
        let mut tables = Vec::from_iter(self.feeds.iter().zip(&positions));
        if let Some(excluded) = excluded {
            tables.remove(excluded);
        }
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

    /// Reads the log up to the first boundary at or after the offset `until`, for all tables but `excluded`.
    pub(super) async fn follow_log(&self, until: u64, excluded: Option<usize>) -> Result<()> {
        let Some((log, from)) = self.open_log(excluded).await? else { return Ok(()) };
        let Some(release) = log.releaser() else { return self.read_events(log, &from, until, excluded).await };
        let release_periodically = async {
            loop {
                release(self.feeds.iter().map(|feed| feed.released_offset()).min().unwrap_or(0));
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            result = self.read_events(log, &from, until, excluded) => result,
            result = release_periodically => result,
        }
    }

    async fn read_events(
        &self,
        mut log: Box<dyn Log<D::Row>>,
        from: &LogPosition,
        until: u64,
        excluded: Option<usize>,
    ) -> Result<()> {
        let mut buffers = BTreeMap::new();
        for (table, feed) in self.feeds.iter().enumerate().filter(|(table, _)| Some(*table) != excluded) {
            buffers.insert(table, TableBuffer { cursor: TableCursor::new(feed.position(), from), changes: Vec::new() });
        }
        let mut has_sent_rows = false;
        let mut stamp = None;
        loop {
            let events = log.next().await?;
            if events.iter().any(|event| matches!(event, LogEvent::Change(..))) {
                self.check_tables(&mut stamp).await?;
            }
            let last_boundary = events.iter().rposition(|event| matches!(event, LogEvent::Boundary(_)));
            for (index, event) in events.into_iter().enumerate() {
                match event {
                    LogEvent::Boundary(boundary) => {
                        buffers.values_mut().for_each(|buffer| buffer.cursor.pass_boundary(&boundary));
                        if boundary.offset >= until {
                            return self.flush_all(&mut buffers).await;
                        }
                        if self.has_epochs && (std::mem::take(&mut has_sent_rows) || last_boundary == Some(index)) {
                            self.flush_all(&mut buffers).await?;
                        }
                    }
                    LogEvent::Change(table, change) => {
                        let Some(buffer) = buffers.get_mut(&table) else { continue };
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
                    LogEvent::Schema(table, schema) => {
                        if let Some(buffer) = buffers.get_mut(&table) {
                            buffer.cursor.pass_schema(schema);
                        }
                    }
                    LogEvent::Described(table) if buffers.contains_key(&table) => {
                        if let Err(error) = in_time(planned_types::check(&self.feeds[table].spec)).await {
                            return self.end_before(table, error, &mut buffers).await;
                        }
                    }
                    LogEvent::Described(_) => {}
                    LogEvent::Unlogged(table, change) => {
                        if buffers.get(&table).is_some_and(|buffer| buffer.cursor.needs_transaction()) {
                            self.feeds[table].report(change)?;
                        }
                    }
                    LogEvent::Failure(table, error) => {
                        let Some(buffer) = buffers.get_mut(&table) else { continue };
                        if buffer.cursor.is_next_change_new() {
                            let error = explained(&self.feeds[table], *error).await;
                            return self.end_before(table, error, &mut buffers).await;
                        }
                        buffer.cursor.pass_change();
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

    /// Checks the definitions if the tables no longer have the last `stamp`. The log lacks the changes of a table that has
    /// replaced another, so output that is committed before the next periodic check would show parts of transactions.
    async fn check_tables(&self, stamp: &mut Option<String>) -> Result<()> {
        if !halt_together(self.feeds) || self.feeds.len() < 2 || !self.is_at_one_commit() {
            return Ok(());
        }
        let current = in_time(self.database.table_stamp()).await?;
        if std::mem::replace(stamp, current) != *stamp {
            self.check_definitions().await.map_err(|(table, error)| self.blame(table, error))?;
        }
        Ok(())
    }

    /// Ends the session before a change of a table that cannot be represented.
    async fn end_before(&self, table: usize, error: Error, buffers: &mut TableBuffers<D::Row>) -> Result<()> {
        let error = self.feeds[table].confined(error);
        // Tables that halt together stay at their last common commit. If a part of a large transaction has been sent
        // since, they are at least at the same change.
        if self.feeds[table].halts_on(&error) && !(self.has_epochs && self.is_at_one_commit()) {
            self.flush_all(buffers).await?;
        }
        Err(self.blame(table, error))
    }

    async fn flush_all(&self, buffers: &mut TableBuffers<D::Row>) -> Result<()> {
        for (table, buffer) in buffers {
            self.flush(*table, buffer).await?;
        }
        self.close_epoch();
        Ok(())
    }

    async fn flush(&self, table: usize, buffer: &mut TableBuffer<D::Row>) -> Result<()> {
        let feed = &self.feeds[table];
        let blame = |error| self.blame(table, error);
        let position = buffer.cursor.position().clone();
        let mut changes = std::mem::take(&mut buffer.changes);
        if needs_only_old_keys(&feed.spec.connector) && !changes.is_empty() {
            changes = in_time(self.database.complete(table, changes)).await.map_err(blame)?;
        }
        if !feed.has_all_keys() && !changes.is_empty() {
            let images = cursor::images(&changes);
            let are_copied = match &position.copy {
                CopyProgress::Through(key) => self.database.are_copied(table, key, &images).await.map_err(blame)?,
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
            let decoded = TableRows::changed(&self.database, table, &feed.spec, changes, position.log.offset);
            rows = Some(decoded.map_err(blame)?);
        }
        feed.send(rows, position).await;
        Ok(())
    }
}
