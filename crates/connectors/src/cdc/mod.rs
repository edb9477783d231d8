//! The source for change data capture (CDC), independent of the database.
//!
//! A connector implements the traits in [`database`]. `docs/decisions/change-data-capture.md` explains the design.

mod cursor;
pub(crate) mod database;
mod decoding;
mod epochs;
mod feed;
#[cfg(test)]
pub(crate) mod fixture;
mod planned_types;
mod reader;
mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use tokio::time::Instant;
use weir_connector_kinds::cdc::{CopyProgress, TablePosition};
use weir_dataflow::dead_letters::DeadLetter;
use weir_dataflow::element::Batch;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::ids::BarrierId;
use weir_types::snapshot::OffsetContext;
use weir_types::{Error, Result};

use self::database::{CapturedTable, Database};
use self::decoding::TableRows;
use self::epochs::FeedReceiver;
use self::feed::Feed;
use self::reader::Membership;

/// Creates the source of a table. The unbounded sources of a job that have the same `group` share one log connection.
pub(crate) fn source<D: Database>(context: SourceContext, group: String) -> Result<Box<dyn Source>> {
    let SourceContext { spec, splits, batch_size, needs, io, name, .. } = context;
    let [split] = splits.as_slice() else {
        return Err(Error::internal(format!("a CDC source needs one split, but has {}", splits.len())));
    };
    let position = TablePosition::from_split(split)?;
    let job = name.split('-').next().unwrap_or_default();
    let scope = if spec.connector.kind.is_bounded(&spec.connector) { name.as_str() } else { job };
    let key = format!("{scope} {} {group}", spec.connector.kind);
    let table =
        CapturedTable { spec, position: position.clone(), batch_size, needs, warnings: SourceWarnings::default() };
    let (membership, deliveries) = reader::join::<D>(key, table, &io);
    Ok(Box::new(CdcSource {
        feed: Arc::clone(&membership.feed),
        _membership: membership,
        deliveries,
        position,
        context: split.context.clone(),
        has_backlog: true,
        reported_backlog: None,
        rows_emitted: 0,
        letters: Vec::new(),
    }))
}

struct CdcSource {
    _membership: Membership,
    feed: Arc<Feed>,
    deliveries: FeedReceiver,
    /// The position after the emitted rows.
    position: TablePosition,
    /// The encoding of `position` with the audit as it was then.
    context: OffsetContext,
    has_backlog: bool,
    reported_backlog: Option<bool>,
    rows_emitted: u64,
    /// The dead letters of the last delivery.
    letters: Vec<DeadLetter>,
}

impl CdcSource {
    fn encode(&self, position: &TablePosition) -> Result<OffsetContext> {
        TablePosition { audit: self.feed.audit(), ..position.clone() }.context()
    }
}

#[async_trait(?Send)]
impl Source for CdcSource {
    async fn next(&mut self) -> Result<SourceEvent> {
        loop {
            if self.position.copy == CopyProgress::Complete && self.feed.is_bounded() {
                return Ok(SourceEvent::End);
            }
            if self.reported_backlog.replace(self.has_backlog) != Some(self.has_backlog) {
                return Ok(SourceEvent::Backlog { split: 0, is_empty: !self.has_backlog });
            }
            let had_lag = self.lag(0) != Some(0) || !self.is_in_write_order(0);
            let Some(delivery) = self.deliveries.next().await? else {
                // Any event makes the task loop offer its barrier again.
                return Ok(SourceEvent::Backlog { split: 0, is_empty: !self.has_backlog });
            };
            self.context = self.encode(&delivery.position)?;
            self.position = delivery.position;
            self.has_backlog = delivery.has_backlog;
            if let Some(TableRows { batch: Batch { rows, ops }, letters }) = delivery.rows {
                self.letters = letters;
                self.rows_emitted += rows.num_rows() as u64;
                return Ok(SourceEvent::Rows {
                    split: 0,
                    rows,
                    ops,
                    next_offset: self.position.log.offset,
                    event_time_max_ms: None,
                });
            }
            if had_lag {
                // The task loop reads the lag and the order only after an event.
                self.reported_backlog = None;
            }
        }
    }

    fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.letters)
    }

    fn lag(&self, _split: usize) -> Option<u64> {
        self.feed.lag(self.rows_emitted)
    }

    fn has_initial_backlog(&self, _split: usize) -> bool {
        self.feed.precedes_first_log_end(self.position.log.offset)
    }

    fn try_pass_barrier(&mut self, barrier: BarrierId) -> bool {
        !self.feed.has_epochs() || self.deliveries.try_pass(barrier)
    }

    fn abandon_barrier(&mut self, barrier: BarrierId) {
        self.deliveries.abandon(barrier);
    }

    fn can_confirm_empty(&self) -> bool {
        true
    }

    fn confirm_empty(&mut self, _split: usize) -> Option<Instant> {
        self.feed.confirm_log_end(self.position.log.offset)
    }

    fn is_in_write_order(&self, _split: usize) -> bool {
        self.position.copy == CopyProgress::Complete
    }

    /// A paused table would block the other tables that share its log connection.
    fn can_pause(&self) -> bool {
        false
    }

    fn resume_point(&self, _split: usize) -> Option<(u64, OffsetContext)> {
        Some((self.position.log.offset, self.encode(&self.position).unwrap_or_else(|_| self.context.clone())))
    }

    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.feed.warnings)
    }

    fn release_before(&mut self, offset: u64) {
        self.feed.released_offset.store(offset.min(self.position.log.offset), Ordering::Relaxed);
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}
