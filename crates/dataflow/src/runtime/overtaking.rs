//! Lets the barrier of an unaligned checkpoint overtake the rows at a subtask's input.
//!
//! Channels stay ordered. When a checkpoint is triggered, the subtask reads ahead: it moves the events of its input gate
//! into a backlog without processing them, until the barrier has arrived on all channels. This also unblocks the
//! senders. The barrier is then delivered before the backlog, whose rows become part of the checkpoint.
//!
//! ```text
//! the channels hold      a b |barrier| c
//! the chain receives     |barrier| a b c
//! the checkpoint stores  a b, and the state without them
//! ```
//!
//! Invariants:
//!
//! - When a barrier is delivered, the backlog holds exactly the undelivered events that preceded it. For a savepoint,
//!   it is empty.
//! - The senders are [paused](crate::channel::Pause) while there is a backlog.
//! - No barrier overtakes the maximum watermark, because a restore requires that event time has ended in all subtasks of
//!   an operator or in none.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use weir_operators::element::{Batch, Watermark};
use weir_state::memory::Memory;
use weir_types::Result;
use weir_types::ids::BarrierId;
use weir_types::snapshot::Barrier;

use crate::batch_size::BatchSizer;
use crate::runtime::admission::Obstacle;
use crate::runtime::exchange::BatchLimits;
use crate::runtime::input_gate::{AlignedBarrier, GateEvent, InputGate, have_same_types};

/// The size of the backlog at which reading ahead waits for rows to be processed.
const BACKLOG_BYTES_MAX: u64 = 64 << 20;

/// A backlog may take one part in this many of the free snapshot memory. The rest is needed to write the checkpoint.
const MEMORY_PARTS: u64 = 4;

/// The bytes charged for an event in addition to its rows, which bounds the number of small events.
const EVENT_BYTES: usize = 256;

/// An input gate whose checkpoint barriers can overtake rows.
pub(crate) struct OvertakingGate {
    pub(crate) aligned: InputGate,
    /// The time from a trigger until reading ahead starts, or `None` if barriers never overtake.
    timeout: Option<Duration>,
    /// The triggered checkpoint, and the time from which to read ahead for it.
    trigger: Option<(BarrierId, Instant)>,
    /// The barrier that follows the backlog. No channel is read until it is delivered.
    barrier: Option<AlignedBarrier>,
    /// The last barrier that was delivered or cancelled. Its trigger may still arrive.
    finished: BarrierId,
    /// The events that were read ahead or restored, each with the bytes charged for it.
    backlog: VecDeque<(GateEvent, usize)>,
    bytes: u64,
    /// Whether the backlog contains the maximum watermark.
    ends_event_time: bool,
    sizer: BacklogSizer,
    memory: Memory,
}

/// Sizes the batches of a backlog as if the subtask processed nothing else, so that the size carries over to the next backlog.
struct BacklogSizer {
    sizer: BatchSizer,
    started: Instant,
    /// The load that the batches of all backlogs have caused. It also serves as the sizer's clock.
    load: Duration,
    /// The rows and the bytes of the batch that is being processed, and the subtask's total load before it.
    current: Option<(usize, usize, Duration)>,
}

impl BacklogSizer {
    /// Records that the subtask, whose load is now `total_load`, is ready for more input.
    fn end_batch(&mut self, total_load: Duration) {
        let Some((rows, bytes, load_before)) = self.current.take() else { return };
        self.load += total_load - load_before;
        self.sizer.record(rows, bytes, Some(self.load), self.started + self.load);
    }
}

impl OvertakingGate {
    pub(crate) fn new(aligned: InputGate, timeout: Option<Duration>, sizer: BatchSizer, memory: Memory) -> Self {
        Self {
            aligned,
            timeout,
            trigger: None,
            barrier: None,
            finished: BarrierId(0),
            backlog: VecDeque::new(),
            bytes: 0,
            ends_event_time: false,
            sizer: BacklogSizer { sizer, started: Instant::now(), load: Duration::ZERO, current: None },
            memory,
        }
    }

    /// Handles the trigger of a snapshot. A job takes one snapshot at a time, so all earlier ones have ended.
    pub(crate) fn on_trigger(&mut self, barrier: &Barrier) {
        if let Some(timeout) = self.timeout
            && Obstacle::Backlog.is_overtaken_by(barrier.purpose())
            && barrier.id > self.finished
        {
            self.cancel(BarrierId(barrier.id.0 - 1));
            self.trigger = Instant::now().checked_add(timeout).map(|from| (barrier.id, from));
        }
    }

    /// Drops the barrier of an aborted snapshot and those of earlier ones. The backlog is still delivered.
    pub(crate) fn cancel(&mut self, barrier: BarrierId) {
        self.aligned.cancel(barrier);
        self.barrier.take_if(|waiting| waiting.barrier().id <= barrier);
        self.finish(barrier);
    }

    fn finish(&mut self, barrier: BarrierId) {
        self.finished = self.finished.max(barrier);
        self.trigger.take_if(|(triggered, _)| *triggered <= barrier);
    }

    /// Returns the events that were read ahead or restored, and have not been delivered.
    pub(crate) fn backlog(&self) -> impl Iterator<Item = &GateEvent> {
        self.backlog.iter().map(|(event, _)| event)
    }

    /// Takes the barrier that was found by reading ahead, if it may be delivered now.
    pub(crate) fn take_barrier(&mut self) -> Option<AlignedBarrier> {
        let id = self.barrier.as_ref()?.barrier().id;
        let may_overtake = !self.ends_event_time && self.trigger.is_some_and(|(triggered, _)| triggered == id);
        if !may_overtake && !self.backlog.is_empty() {
            return None;
        }
        self.finish(id);
        self.barrier.iter_mut().filter(|_| !self.backlog.is_empty()).for_each(AlignedBarrier::mark_catching_up);
        self.barrier.take()
    }

    /// Reads ahead if a checkpoint requires it, and completes when that finds a barrier. Cancel safe.
    pub(crate) async fn read_ahead(&mut self) -> Result<()> {
        let Some((_, from)) = self.trigger else { return pending().await };
        if Instant::now() < from {
            sleep_until(from).await;
        }
        poll_fn(|cx| self.poll_read_ahead(cx)).await
    }

    fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        while self.barrier.is_none() && self.bytes < BACKLOG_BYTES_MAX.min(self.memory.available() / MEMORY_PARTS) {
            match ready!(self.aligned.poll_next(cx))? {
                GateEvent::Barrier(barrier) => {
                    self.barrier = Some(barrier);
                    return Poll::Ready(Ok(()));
                }
                event => self.push(event),
            }
        }
        // The task loop polls again after its next step.
        Poll::Pending
    }

    /// Waits for the next event to process. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<GateEvent> {
        self.sizer.end_batch(self.aligned.total_load());
        poll_fn(|cx| {
            if self.trigger.is_some_and(|(_, from)| from <= Instant::now()) {
                let _has_found_barrier = self.poll_read_ahead(cx)?;
            }
            if let Some(barrier) = self.take_barrier() {
                return Poll::Ready(Ok(GateEvent::Barrier(barrier)));
            }
            if let Some(event) = self.pop()? {
                return Poll::Ready(Ok(event));
            }
            let event = ready!(self.aligned.poll_next(cx))?;
            if let GateEvent::Barrier(aligned) = &event {
                self.finish(aligned.barrier().id);
            }
            Poll::Ready(Ok(event))
        })
        .await
    }

    /// Appends an event to the backlog.
    pub(crate) fn push(&mut self, event: GateEvent) {
        if self.backlog.is_empty() {
            self.aligned.set_paused(true);
        }
        let cost = EVENT_BYTES + if let GateEvent::Rows { batch, .. } = &event { batch.bytes() } else { 0 };
        self.ends_event_time |= matches!(event, GateEvent::Watermark(Watermark::MAX));
        self.bytes += cost as u64;
        self.memory.add(cost as u64);
        self.backlog.push_back((event, cost));
    }

    /// Removes the first event of the backlog. A large batch is sliced, because no barrier can interrupt a batch. Small
    /// ones are concatenated, because the subtask may have a cost per batch.
    fn pop(&mut self) -> Result<Option<GateEvent>> {
        let Some((mut event, mut cost)) = self.backlog.pop_front() else { return Ok(None) };
        if let GateEvent::Rows { channel, batch, passed } = &mut event {
            let rows_max = self.sizer.sizer.size().rows().max(2);
            let rows = batch.cut_within(rows_max);
            if rows < batch.len() {
                let rest = batch.slice(rows, batch.len() - rows);
                let rest_cost = cost - cost * rows / batch.len();
                self.backlog
                    .push_front((GateEvent::Rows { channel: *channel, batch: rest, passed: *passed }, rest_cost));
                *batch = batch.slice(0, rows);
                cost -= rest_cost;
            } else {
                cost += self.extend(batch, (*channel, *passed), rows_max)?;
            }
            self.sizer.current = Some((batch.len(), cost, self.aligned.total_load()));
        }
        self.bytes -= cost as u64;
        self.memory.sub(cost as u64);
        if self.backlog.is_empty() {
            self.ends_event_time = false;
            self.aligned.set_paused(false);
        }
        Ok(Some(event))
    }

    /// Moves the next batches of the same input from the backlog to `batch`, and returns the bytes that were charged for them.
    fn extend(&mut self, batch: &mut Batch, (channel, passed): (usize, Watermark), rows_max: usize) -> Result<usize> {
        let input = self.aligned.input_of(channel);
        let mut parts = vec![batch.clone()];
        let mut rows = batch.len();
        let mut cost = 0;
        while let Some((GateEvent::Rows { channel, batch: next, passed: next_passed }, next_cost)) =
            self.backlog.front()
            && (self.aligned.input_of(*channel), *next_passed) == (input, passed)
            && rows + next.len() <= rows_max
            && cost + next_cost <= BatchLimits::default().bytes
            && have_same_types(batch, next)
        {
            rows += next.len();
            cost += next_cost;
            parts.push(next.clone());
            self.backlog.pop_front();
        }
        if parts.len() > 1 {
            *batch = Batch::concat(&parts)?;
        }
        Ok(cost)
    }
}

impl Drop for OvertakingGate {
    fn drop(&mut self) {
        self.memory.sub(self.bytes);
    }
}

#[cfg(test)]
mod tests;
