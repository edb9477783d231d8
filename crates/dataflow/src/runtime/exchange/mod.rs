//! The output exchanges of an operator chain. They route rows, coalesce them into batches, and send watermarks after
//! the rows.
//!
//! Each channel has these invariants:
//!
//! - Rows keep their order.
//! - A watermark, a barrier or the end of input never overtakes rows that were emitted before it.
//! - The latest watermark precedes each barrier, so all downstream subtasks have the same watermark at a barrier.
//!
//! Rows are sent when a batch is full, at the time that the edge's pacer chooses, and before a barrier or the end of
//! input. Only the latest watermark is sent, about once per [`WATERMARK_INTERVAL`]. If it can fire a window and the subtask
//! has run out of input, it is hurried: it is sent as soon as a row would be. It is sent immediately when the input becomes
//! idle or ends, before late rows, and before a barrier. The caller passes in the current time.
//!
//! With buffer debloating, a watermark is also sent once the channels have carried as many rows as they may hold. An
//! event-time operator accepts rows without backpressure until a watermark makes it emit. It would otherwise absorb a
//! backlog at full speed, and the next barrier would wait for all of the resulting output.

mod buffer;
mod pacer;
mod partition;
mod target;

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;
pub use weir_operators::element::BatchLimits;
use weir_operators::element::{Batch, Element, Watermark};
use weir_operators::late::Borders;
use weir_types::graph::Exchange;
use weir_types::ids::Parallelism;
use weir_types::snapshot::Barrier;
use weir_types::{Error, Result};

use crate::runtime::channel::{Acknowledgements, ChannelSender, Urgency};
use buffer::RowBuffer;
use pacer::Pacer;
pub(crate) use partition::Partitioner;
use target::Target;

/// The interval between watermarks, except when one must be sent sooner.
pub const WATERMARK_INTERVAL: Duration = Duration::from_millis(200);

/// The minimum event time between hurried watermarks, for operators whose timers can fire at any instant.
const HURRIED_STEP_MS: i64 = 20;

/// A hash exchange collects up to this many rows per channel before it partitions them.
const UNPARTITIONED_ROWS_PER_CHANNEL: usize = 128;

enum Routing {
    Forward,
    Hash(Partitioner),
    Rebalance { turn: usize },
}

/// One edge out of the chain.
struct EdgeOutput {
    routing: Routing,
    targets: Vec<Target>,
    limits: BatchLimits,
    pacer: Pacer,
    /// Small batches of a hash exchange. Partitioning each of them would create a tiny slice for every channel.
    unpartitioned: RowBuffer,
    /// The number of rows at which they are partitioned.
    unpartitioned_rows_max: usize,
    /// The number of rows that the channels may hold together.
    capacity_rows: usize,
    /// The time at which the oldest row in the buffers of the targets was emitted.
    routed_since: Option<Instant>,
    /// The time at which the pending watermark was hurried.
    hurried_since: Option<Instant>,
    /// Whether the subtask has run out of input while output was waiting.
    is_task_idle: bool,
    /// The latest watermark. `watermark_due` is true until it has been sent.
    watermark: Watermark,
    watermark_due: bool,
    /// Whether the pending watermark can fire a window that the previous one did not.
    can_fire: bool,
    watermark_sent: Option<Instant>,
    rows_since_watermark: usize,
    idle: bool,
    /// Whether the edge has been idle since its last [`Element::Activation`].
    needs_activation: bool,
    /// The number of activations that each channel has carried.
    activations: u64,
}

/// All edges out of one operator chain.
pub struct Outputs {
    edges: Vec<EdgeOutput>,
    borders: Borders,
    limits: BatchLimits,
    was_paused: bool,
}

impl Outputs {
    /// Creates outputs without any edges.
    pub fn new(limits: BatchLimits) -> Self {
        Self { edges: Vec::new(), borders: Borders::NONE, limits, was_paused: false }
    }

    /// Sets the event times at which the job's windows end.
    pub(crate) fn with_borders(self, borders: Borders) -> Self {
        Self { borders: borders.at_least(HURRIED_STEP_MS), ..self }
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
        let pacer = Pacer::new(senders.len(), self.limits.timeout);
        let urgency = if matches!(routing, Routing::Hash(_)) { pacer.burst_urgency() } else { Urgency::Immediate };
        let mut edge = EdgeOutput {
            routing,
            limits: self.limits,
            pacer,
            unpartitioned: RowBuffer::new(),
            unpartitioned_rows_max: 0,
            capacity_rows: 0,
            routed_since: None,
            hurried_since: None,
            is_task_idle: false,
            targets: senders.into_iter().map(|sender| Target::new(sender, urgency)).collect(),
            watermark: Watermark::MIN,
            watermark_due: false,
            can_fire: false,
            watermark_sent: None,
            rows_since_watermark: 0,
            idle: false,
            needs_activation: false,
            activations: 0,
        };
        edge.examine_targets();
        self.edges.push(edge);
        Ok(self.edges.len() - 1)
    }

    /// Routes a batch to the channels of an edge. `passed` determines lateness, as in [`Element::Late`].
    ///
    /// # Errors
    /// `UNAVAILABLE` if a receiver is gone.
    pub fn emit(&mut self, edge: usize, batch: Batch, passed: Watermark, now: Instant) -> Result<()> {
        let edge = self.edge(edge)?;
        edge.end_idleness(now)?;
        if passed > Watermark::MIN && edge.watermark_due {
            // Send the pending watermark first, so that windows that are closed for these late rows are closed
            // downstream too.
            edge.send_watermark(now, Urgency::Immediate)?;
        }
        edge.rows_since_watermark = edge.rows_since_watermark.saturating_add(batch.len());
        edge.add(batch, passed, now)
    }

    /// Advances the watermark of an edge.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn watermark(&mut self, edge: usize, watermark: Watermark, now: Instant) -> Result<()> {
        let borders = self.borders;
        let edge = self.edge(edge)?;
        let advanced = watermark > edge.watermark;
        if !advanced && !edge.idle {
            return Ok(());
        }
        edge.can_fire |= borders.is_crossed(edge.watermark.0, watermark.0);
        edge.watermark = edge.watermark.max(watermark);
        edge.watermark_due = true;
        let is_overdue = edge.watermark_sent.is_none() || edge.rows_since_watermark >= edge.capacity_rows;
        if std::mem::take(&mut edge.idle) || is_overdue || watermark == Watermark::MAX {
            edge.send_watermark(now, Urgency::Immediate)?;
        }
        edge.send_periodic_watermark(now)
    }

    /// Flushes all edges and marks them as idle.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn idle(&mut self, now: Instant) -> Result<()> {
        for edge in &mut self.edges {
            edge.send_watermark(now, Urgency::Immediate)?;
            edge.idle = true;
            edge.needs_activation = true;
            edge.send_all(&Element::Idle, Urgency::Immediate)?;
        }
        Ok(())
    }

    /// Sends an activation on the edges that have been idle. Returns the acknowledgements of every channel, each with the
    /// count at which its receiver knows that the channel is active.
    pub(crate) fn activate(&mut self, now: Instant) -> Result<Vec<(Arc<Acknowledgements>, u64)>> {
        let mut awaited = Vec::new();
        for edge in &mut self.edges {
            edge.end_idleness(now)?;
            if std::mem::take(&mut edge.needs_activation) {
                edge.flush(now, Urgency::Immediate)?;
                edge.send_all(&Element::Activation, Urgency::Immediate)?;
                edge.activations += 1;
            }
            awaited.extend(edge.targets.iter().map(|target| (target.acknowledgements(), edge.activations)));
        }
        Ok(awaited)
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
            edge.send_watermark(now, Urgency::Immediate)?;
            edge.send_all(element, Urgency::Immediate)?;
        }
        Ok(())
    }

    /// Sends the buffered rows and watermarks whose deadline has passed.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn flush_due(&mut self, now: Instant) -> Result<()> {
        for edge in &mut self.edges {
            edge.send_periodic_watermark(now)?;
            match edge.next_flush() {
                Some((at, urgency)) if at <= now && edge.hurried_since.is_some() => {
                    edge.send_watermark(now, urgency)?;
                    edge.pacer.record_flush(edge.targets.len(), now);
                }
                Some((at, urgency)) if at <= now => edge.flush(now, urgency)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends the buffered rows and hurried watermarks, because the subtask has no input. An edge that was flushed
    /// recently sends them at [`Outputs::deadline`] instead.
    ///
    /// # Errors
    /// As [`Outputs::emit`].
    pub fn flush_idle(&mut self, now: Instant) -> Result<()> {
        for edge in &mut self.edges {
            if edge.can_fire {
                edge.hurried_since.get_or_insert(now);
            }
            edge.is_task_idle = edge.waiting_since().is_some();
        }
        self.flush_due(now)
    }

    /// Returns whether there is output that [`Outputs::flush_idle`] has not yet sent or scheduled.
    pub(crate) fn awaits_idle_flush(&self) -> bool {
        self.edges.iter().any(|edge| {
            (edge.can_fire && edge.hurried_since.is_none()) || (!edge.is_task_idle && edge.waiting_since().is_some())
        })
    }

    /// Returns the next time at which [`Outputs::flush_due`] must be called.
    pub fn deadline(&self) -> Option<Instant> {
        let events = self.edges.iter().flat_map(|edge| [edge.next_flush(), edge.next_watermark()]);
        events.flatten().map(|(at, _)| at).min()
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
        let is_paused = targets.any(|target| target.poll_resumed(cx).is_pending());
        self.was_paused |= is_paused;
        if is_paused { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    /// Returns whether a receiver has paused the subtask since the last call.
    pub(crate) fn take_was_paused(&mut self) -> bool {
        std::mem::take(&mut self.was_paused)
    }

    fn edge(&mut self, edge: usize) -> Result<&mut EdgeOutput> {
        self.edges.get_mut(edge).ok_or_else(|| Error::internal("a chain emitted to an edge that it does not have"))
    }
}

impl EdgeOutput {
    /// Makes all channels active with a watermark, including those that receive no rows.
    fn end_idleness(&mut self, now: Instant) -> Result<()> {
        if std::mem::take(&mut self.idle) {
            self.watermark_due = true;
            self.send_watermark(now, Urgency::Immediate)?;
        }
        Ok(())
    }

    fn add(&mut self, batch: Batch, passed: Watermark, now: Instant) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        if batch.len() * 2 >= self.unpartitioned_rows_max {
            self.route_unpartitioned()?;
            return self.route(batch, passed, now);
        }
        if passed != self.unpartitioned.passed {
            self.route_unpartitioned()?;
            self.unpartitioned.passed = passed;
        }
        let bytes = batch.bytes();
        self.unpartitioned.push(batch, bytes, now);
        if self.unpartitioned.rows >= self.unpartitioned_rows_max || self.unpartitioned.bytes >= self.limits.bytes {
            self.route_unpartitioned()?;
        }
        Ok(())
    }

    fn route_unpartitioned(&mut self) -> Result<()> {
        let since = self.unpartitioned.since;
        match self.unpartitioned.take()?.zip(since) {
            Some((batch, since)) => self.route(batch, self.unpartitioned.passed, since),
            None => Ok(()),
        }
    }

    fn route(&mut self, batch: Batch, passed: Watermark, now: Instant) -> Result<()> {
        let limits = &self.limits;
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
        }?;
        self.examine_targets();
        Ok(())
    }

    /// Updates the fields that summarise the targets, so that other calls need not visit every channel.
    fn examine_targets(&mut self) {
        self.routed_since = self.targets.iter().filter_map(Target::since).min();
        let capacities = self.targets.iter().map(Target::capacity_rows);
        self.capacity_rows = capacities.clone().fold(0, usize::saturating_add);
        if matches!(self.routing, Routing::Hash(_)) && self.targets.len() > 1 && !self.limits.timeout.is_zero() {
            let per_channel = capacities.fold(UNPARTITIONED_ROWS_PER_CHANNEL, usize::min);
            self.unpartitioned_rows_max = self.limits.rows.min(per_channel * self.targets.len());
        }
    }

    fn waiting_since(&self) -> Option<Instant> {
        [self.routed_since, self.unpartitioned.since, self.hurried_since].into_iter().flatten().min()
    }

    fn next_flush(&self) -> Option<(Instant, Urgency)> {
        Some(self.pacer.next_flush(self.waiting_since()?, self.is_task_idle))
    }

    fn next_watermark(&self) -> Option<(Instant, Urgency)> {
        let sent = self.watermark_sent?;
        self.watermark_due.then(|| self.pacer.next_broadcast(sent, WATERMARK_INTERVAL))
    }

    fn send_periodic_watermark(&mut self, now: Instant) -> Result<()> {
        match self.next_watermark() {
            Some((at, urgency)) if at <= now => self.send_watermark(now, urgency),
            _ => Ok(()),
        }
    }

    /// Sends all rows.
    fn flush(&mut self, now: Instant, urgency: Urgency) -> Result<()> {
        self.route_unpartitioned()?;
        self.is_task_idle = false;
        if self.routed_since.take().is_some() {
            let mut batches = 0;
            for target in self.targets.iter_mut().filter(|target| target.since().is_some()) {
                target.flush(urgency)?;
                batches += 1;
            }
            self.pacer.record_flush(batches, now);
        }
        Ok(())
    }

    /// Sends all rows, and the watermark if it is due.
    fn send_watermark(&mut self, now: Instant, urgency: Urgency) -> Result<()> {
        self.flush(now, urgency)?;
        if std::mem::take(&mut self.watermark_due) {
            self.watermark_sent = Some(now);
            self.hurried_since = None;
            self.can_fire = false;
            self.rows_since_watermark = 0;
            self.send_all(&Element::Watermark(self.watermark), urgency)?;
        }
        Ok(())
    }

    /// Sends a control element on every channel. All rows must have been sent.
    fn send_all(&mut self, element: &Element, urgency: Urgency) -> Result<()> {
        self.targets.iter_mut().try_for_each(|target| target.push(element.clone(), urgency))
    }
}

#[cfg(test)]
mod tests;
