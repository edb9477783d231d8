//! The output exchanges of an operator chain. They route rows, coalesce them into batches, and send watermarks after
//! the rows.
//!
//! Each channel has these invariants:
//!
//! - Rows keep their order.
//! - A watermark, a barrier or the end of input never overtakes rows that were emitted before it.
//! - The latest watermark precedes each barrier, so all downstream subtasks have the same watermark at a barrier.
//!
//! Rows are sent when a batch is full, when the buffer timeout expires, and before a barrier or the end of input. Only
//! the latest watermark is sent, at most once per [`WATERMARK_INTERVAL`]. It is sent immediately when the input becomes
//! idle or ends, before late rows, and before a barrier. The caller passes in the current time.
//!
//! With buffer debloating, a watermark is also sent once the channels have carried as many rows as they may hold. An
//! event-time operator accepts rows without backpressure until a watermark makes it emit. It would otherwise absorb a
//! backlog at full speed, and the next barrier would wait for all of the resulting output.

mod partition;
mod target;

use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;
use weir_types::graph::Exchange;
use weir_types::ids::Parallelism;
use weir_types::snapshot::Barrier;
use weir_types::{Error, Result};

use crate::element::{Batch, Element, Watermark};
use crate::runtime::channel::ChannelSender;
pub(crate) use partition::Partitioner;
use target::Target;

/// The minimum interval between watermarks, except when one must be sent immediately.
pub const WATERMARK_INTERVAL: Duration = Duration::from_millis(200);

/// The thresholds at which buffered rows are sent.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// The number of rows in a full batch.
    pub rows: usize,
    /// The size of a full batch in bytes.
    pub bytes: usize,
    /// How long rows may wait for a batch to be filled.
    pub timeout: Duration,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self { rows: 8192, bytes: 1 << 20, timeout: Duration::from_millis(10) }
    }
}

enum Routing {
    Forward,
    Hash(Partitioner),
    Rebalance { turn: usize },
}

/// One edge out of the chain.
struct EdgeOutput {
    routing: Routing,
    targets: Vec<Target>,
    /// The latest watermark. `watermark_due` is true until it has been sent.
    watermark: Watermark,
    watermark_due: bool,
    watermark_sent: Option<Instant>,
    rows_since_watermark: usize,
    idle: bool,
}

/// All edges out of one operator chain.
pub struct Outputs {
    edges: Vec<EdgeOutput>,
    limits: BatchLimits,
}

impl Outputs {
    /// Creates outputs without any edges.
    pub fn new(limits: BatchLimits) -> Self {
        Self { edges: Vec::new(), limits }
    }

    /// Adds an edge and returns its index. `senders` has one sender per downstream subtask, in subtask order. A forward
    /// exchange has only the sender to the subtask with the same index.
    ///
    /// # Errors
    /// `INTERNAL` if the number of senders does not match the exchange.
    pub fn add(&mut self, exchange: &Exchange, senders: Vec<ChannelSender>) -> Result<usize> {
        let count = u32::try_from(senders.len()).unwrap_or(u32::MAX);
        let routing = match exchange {
            Exchange::Chained => return Err(Error::internal("a chained edge is not an exchange")),
            Exchange::Forward if count != 1 => {
                return Err(Error::internal("a forward exchange must have exactly one channel"));
            }
            Exchange::Forward => Routing::Forward,
            Exchange::Hash { keys } => Routing::Hash(Partitioner::new(keys.clone(), Parallelism::new(count)?)),
            Exchange::Rebalance => Routing::Rebalance { turn: 0 },
        };
        self.edges.push(EdgeOutput {
            routing,
            targets: senders.into_iter().map(Target::new).collect(),
            watermark: Watermark::MIN,
            watermark_due: false,
            watermark_sent: None,
            rows_since_watermark: 0,
            idle: false,
        });
        Ok(self.edges.len() - 1)
    }

    /// Routes a batch to the channels of an edge. `passed` determines lateness, as in [`Element::Late`].
    ///
    /// # Errors
    /// `UNAVAILABLE` if a receiver is gone.
    pub fn emit(&mut self, edge: usize, batch: Batch, passed: Watermark, now: Instant) -> Result<()> {
        let limits = self.limits;
        let edge = self.edge(edge)?;
        if std::mem::take(&mut edge.idle) {
            // Reactivate all channels with a watermark, including those that receive none of these rows.
            edge.watermark_due = true;
            edge.send_watermark(now)?;
        }
        if passed > Watermark::MIN && edge.watermark_due {
            // Send the pending watermark first, so that windows that are closed for these late rows are closed
            // downstream too.
            edge.send_watermark(now)?;
        }
        edge.rows_since_watermark = edge.rows_since_watermark.saturating_add(batch.len());
        edge.route((batch, passed), &limits, now)
    }

    /// Advances the watermark of an edge.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn watermark(&mut self, edge: usize, watermark: Watermark, now: Instant) -> Result<()> {
        let edge = self.edge(edge)?;
        let advanced = watermark > edge.watermark;
        if !advanced && !edge.idle {
            return Ok(());
        }
        edge.watermark = edge.watermark.max(watermark);
        edge.watermark_due = true;
        let waited = edge.watermark_sent.is_none_or(|sent| now.duration_since(sent) >= WATERMARK_INTERVAL);
        let capacity = edge.targets.iter().map(Target::capacity_rows).fold(0, usize::saturating_add);
        let is_overdue = waited || edge.rows_since_watermark >= capacity;
        if std::mem::take(&mut edge.idle) || is_overdue || watermark == Watermark::MAX {
            edge.send_watermark(now)?;
        }
        Ok(())
    }

    /// Flushes all edges and marks them as idle.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn idle(&mut self, now: Instant) -> Result<()> {
        for edge in &mut self.edges {
            edge.send_watermark(now)?;
            edge.idle = true;
            edge.send_all(&Element::Idle)?;
        }
        Ok(())
    }

    /// Sends a barrier on every channel, after everything emitted so far.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn barrier(&mut self, barrier: &Barrier, now: Instant) -> Result<()> {
        self.close_with(&Element::Barrier(barrier.clone()), now)
    }

    /// Ends every channel, after everything emitted so far.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn end(&mut self, now: Instant) -> Result<()> {
        self.close_with(&Element::EndOfInput, now)
    }

    fn close_with(&mut self, element: &Element, now: Instant) -> Result<()> {
        for edge in &mut self.edges {
            edge.send_watermark(now)?;
            edge.send_all(element)?;
        }
        Ok(())
    }

    /// Sends the buffered rows and watermarks whose deadline has passed.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn flush_due(&mut self, now: Instant) -> Result<()> {
        for edge in &mut self.edges {
            for target in &mut edge.targets {
                if target.since().is_some_and(|since| now >= since + self.limits.timeout) {
                    target.flush()?;
                }
            }
            if edge.watermark_deadline().is_some_and(|deadline| now >= deadline) {
                edge.send_watermark(now)?;
            }
        }
        Ok(())
    }

    /// Returns the next time at which [`Outputs::flush_due`] must be called.
    pub fn deadline(&self) -> Option<Instant> {
        let rows = self.edges.iter().flat_map(|edge| &edge.targets).filter_map(Target::since).min();
        let watermark = self.edges.iter().filter_map(EdgeOutput::watermark_deadline).min();
        [rows.map(|since| since + self.limits.timeout), watermark].into_iter().flatten().min()
    }

    /// Returns `Ready` when every channel has capacity.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let mut room = Poll::Ready(Ok(()));
        for target in self.edges.iter_mut().flat_map(|edge| &mut edge.targets) {
            match target.poll_room(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => room = Poll::Pending,
            }
        }
        room
    }

    /// Like [`Outputs::poll_room`], but also waits while a receiver has [paused](crate::channel::Pause) the subtask.
    pub(crate) fn poll_resumed(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        std::task::ready!(self.poll_room(cx))?;
        let mut targets = self.edges.iter().flat_map(|edge| &edge.targets);
        if targets.all(|target| target.poll_resumed(cx).is_ready()) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn edge(&mut self, edge: usize) -> Result<&mut EdgeOutput> {
        self.edges.get_mut(edge).ok_or_else(|| Error::internal("a chain emitted to an edge that it does not have"))
    }
}

impl EdgeOutput {
    fn route(&mut self, (batch, passed): (Batch, Watermark), limits: &BatchLimits, now: Instant) -> Result<()> {
        let targets = &mut self.targets;
        match &mut self.routing {
            Routing::Forward => {
                targets.iter_mut().try_for_each(|target| target.add((batch.clone(), passed), limits, now))
            }
            Routing::Hash(partitioner) => partitioner.partition(&batch, |owner, rows| {
                let target = targets.get_mut(owner);
                target.ok_or_else(|| Error::internal("a row's owner has no channel"))?.add((rows, passed), limits, now)
            }),
            Routing::Rebalance { turn } => {
                let count = targets.len();
                let Some(target) = targets.get_mut(*turn) else {
                    return Err(Error::internal("a rebalance exchange has no channels"));
                };
                target.add((batch, passed), limits, now)?;
                if target.since().is_none() {
                    *turn = (*turn + 1) % count;
                }
                Ok(())
            }
        }
    }

    fn watermark_deadline(&self) -> Option<Instant> {
        let sent = self.watermark_due.then_some(self.watermark_sent)?;
        sent.map(|sent| sent + WATERMARK_INTERVAL)
    }

    /// Sends all rows, and the watermark if it is due.
    fn send_watermark(&mut self, now: Instant) -> Result<()> {
        self.targets.iter_mut().try_for_each(Target::flush)?;
        if std::mem::take(&mut self.watermark_due) {
            self.watermark_sent = Some(now);
            self.rows_since_watermark = 0;
            self.send_all(&Element::Watermark(self.watermark))?;
        }
        Ok(())
    }

    fn send_all(&mut self, element: &Element) -> Result<()> {
        self.targets.iter_mut().try_for_each(|target| target.send(element.clone()))
    }
}

#[cfg(test)]
mod tests;
