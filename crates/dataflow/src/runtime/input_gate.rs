//! The input gate, which merges a subtask's input channels, aligns barriers and computes the watermark.
//!
//! Invariant: no record that follows barrier n is processed until n has arrived on every channel. A channel that has
//! delivered the barrier is blocked until all have. An ended channel counts as aligned. A barrier with a higher id
//! cancels the alignment of a lower one and unblocks its channels. Barriers that arrive after their alignment was
//! cancelled or completed are dropped.
//!
//! The watermark is the minimum over the channels, excluding those that are idle or at the maximum watermark, and it
//! never decreases. When the last active channel becomes idle, the watermark advances to the greatest of their
//! watermarks, so that results do not depend on which channel was last. A channel that ended without the maximum
//! watermark, because the job is being suspended, continues to hold it back.
//!
//! The channels of a *group* count as one channel, which has their minimum watermark and is idle if all of them are.
//! Their senders become active together, but not at the same instant. Without groups, the first one would advance the
//! watermark past the results of the others.
//!
//! [`GateState`] is the state machine and never waits. [`InputGate`] only reads the channels and drives it.

mod coalescer;
mod readiness;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;
use weir_operators::element::{Batch, Element, Watermark};
use weir_types::Result;
use weir_types::debloat::DebloatTarget;
use weir_types::ids::{BarrierId, SubtaskId};
use weir_types::snapshot::Barrier;

use crate::runtime::channel::ChannelReceiver;
use crate::runtime::plausibility::limited_by_idle;
use coalescer::Coalescer;
pub(crate) use coalescer::have_same_types;
use readiness::Readiness;

/// A barrier that has arrived on every input, and with which a subtask's snapshot begins. Only input gates and sources
/// create one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlignedBarrier {
    barrier: Barrier,
    alignment_us: u64,
}

impl AlignedBarrier {
    /// Wraps a barrier at a source, where no alignment is needed.
    pub(crate) fn at_source(barrier: Barrier) -> Self {
        Self { barrier, alignment_us: 0 }
    }

    /// Records that the barrier has overtaken rows, which may belong to the initial backlog.
    pub(crate) fn mark_catching_up(&mut self) {
        self.barrier.is_catching_up = true;
    }

    /// Returns the barrier.
    pub fn barrier(&self) -> &Barrier {
        &self.barrier
    }

    /// Returns the time from the barrier's arrival on the first channel to its arrival on the last.
    pub fn alignment_us(&self) -> u64 {
        self.alignment_us
    }
}

/// An event that an input gate delivers to its subtask.
#[derive(Clone, Debug)]
pub enum GateEvent {
    /// Rows of a channel.
    Rows {
        /// Index of the channel. For rows that were coalesced from several channels of one edge, it is the first.
        channel: usize,
        /// The rows.
        batch: Batch,
        /// The partition watermark that determines lateness, as in [`Element::Late`].
        passed: Watermark,
    },
    /// The watermark has advanced, or is repeated because the input is no longer idle.
    Watermark(Watermark),
    /// All channels are idle.
    Idle,
    /// The channel with this index has delivered an [`Element::Activation`], which must be acknowledged.
    Activation(usize),
    /// A barrier has arrived on all channels.
    Barrier(AlignedBarrier),
    /// An alignment was cancelled, so the subtask does not take part in this snapshot.
    Cancelled(Barrier),
    /// Every channel has ended.
    End,
}

#[derive(Debug)]
struct Channel {
    /// Adjacent channels with the same number form a group.
    group: usize,
    watermark: Watermark,
    idle: bool,
    ended: bool,
    aligned: bool,
}

#[derive(Debug)]
struct Alignment {
    barrier: Barrier,
    since_us: u64,
}

/// The state machine for barrier alignment and watermarks.
#[derive(Debug)]
pub struct GateState {
    channels: Vec<Channel>,
    alignment: Option<Alignment>,
    /// Barriers up to this id are completed or cancelled, and are ignored.
    settled: BarrierId,
    watermark: Watermark,
    idle: bool,
    events: VecDeque<GateEvent>,
}

impl GateState {
    /// Creates the state for a gate with `channels` channels.
    pub fn new(channels: usize) -> Self {
        let channel = |group| Channel { group, watermark: Watermark::MIN, idle: false, ended: false, aligned: false };
        Self {
            channels: (0..channels).map(channel).collect(),
            alignment: None,
            settled: BarrierId(0),
            watermark: Watermark::MIN,
            idle: false,
            events: VecDeque::new(),
        }
    }

    /// Groups the adjacent channels that have the same number in `groups`. A channel without a number stays alone.
    #[must_use]
    pub fn with_groups(mut self, groups: &[Option<u32>]) -> Self {
        for index in 1..groups.len().min(self.channels.len()) {
            if groups[index].is_some() && groups[index] == groups[index - 1] {
                self.channels[index].group = self.channels[index - 1].group;
            }
        }
        self
    }

    /// Returns whether a channel may be read: it has neither ended nor been blocked for alignment.
    pub fn is_open(&self, channel: usize) -> bool {
        self.channels.get(channel).is_some_and(|channel| !channel.ended && !channel.aligned)
    }

    /// Returns the last watermark that the gate emitted.
    pub fn watermark(&self) -> Watermark {
        self.watermark
    }

    /// Removes and returns the next pending event, if any.
    pub fn next_event(&mut self) -> Option<GateEvent> {
        self.events.pop_front()
    }

    /// Handles an element from an open channel. `now_us` may come from any monotonic clock.
    pub fn on_element(&mut self, channel: usize, element: Element, now_us: u64) {
        let Some(state) = self.channels.get_mut(channel) else { return };
        match element {
            Element::Batch(batch) => self.on_rows(channel, batch, Watermark::MIN),
            Element::Late { batch, passed } => self.on_rows(channel, batch, passed),
            Element::Watermark(watermark) => {
                state.idle = false;
                state.watermark = state.watermark.max(watermark);
                self.update_event_time();
            }
            Element::Idle => {
                state.idle = true;
                self.update_event_time();
            }
            Element::Activation => {
                state.idle = false;
                self.update_event_time();
                self.events.push_back(GateEvent::Activation(channel));
            }
            Element::Barrier(barrier) => self.on_barrier(channel, barrier, now_us),
            Element::EndOfInput => {
                state.ended = true;
                self.complete_alignment(now_us);
                if self.channels.iter().all(|channel| channel.ended) {
                    self.events.push_back(GateEvent::End);
                }
            }
        }
    }

    fn on_rows(&mut self, channel: usize, batch: Batch, passed: Watermark) {
        if self.channels.get_mut(channel).is_some_and(|channel| std::mem::take(&mut channel.idle)) {
            self.update_event_time();
        }
        self.events.push_back(GateEvent::Rows { channel, batch, passed });
    }

    fn on_barrier(&mut self, channel: usize, barrier: Barrier, now_us: u64) {
        if barrier.id <= self.settled {
            return;
        }
        match &mut self.alignment {
            Some(alignment) if alignment.barrier.id == barrier.id => {
                alignment.barrier.is_catching_up |= barrier.is_catching_up;
            }
            Some(alignment) if alignment.barrier.id > barrier.id => return,
            _ => {
                self.give_up();
                self.alignment = Some(Alignment { barrier, since_us: now_us });
            }
        }
        if let Some(state) = self.channels.get_mut(channel) {
            state.aligned = true;
        }
        self.complete_alignment(now_us);
    }

    /// Cancels the alignment of an aborted snapshot, or of an earlier one, and unblocks the channels.
    pub fn cancel(&mut self, barrier: BarrierId) {
        // The coalescer reads one event ahead, so an aligned barrier may not have been delivered yet.
        for event in &mut self.events {
            if let GateEvent::Barrier(aligned) = event
                && aligned.barrier.id <= barrier
            {
                *event = GateEvent::Cancelled(aligned.barrier.clone());
            }
        }
        if self.alignment.as_ref().is_some_and(|alignment| alignment.barrier.id <= barrier) {
            self.give_up();
        }
        self.settled = self.settled.max(barrier);
    }

    fn give_up(&mut self) {
        if let Some(alignment) = self.alignment.take() {
            self.release(alignment.barrier.id);
            self.events.push_back(GateEvent::Cancelled(alignment.barrier));
        }
    }

    fn release(&mut self, barrier: BarrierId) {
        self.settled = self.settled.max(barrier);
        for channel in &mut self.channels {
            channel.aligned = false;
        }
    }

    fn complete_alignment(&mut self, now_us: u64) {
        if self.channels.iter().any(|channel| !channel.aligned && !channel.ended) {
            return;
        }
        if let Some(Alignment { barrier, since_us }) = self.alignment.take() {
            self.release(barrier.id);
            let alignment_us = now_us.saturating_sub(since_us);
            self.events.push_back(GateEvent::Barrier(AlignedBarrier { barrier, alignment_us }));
        }
    }

    /// Returns the watermarks of the idle groups or of the active groups, except those that are at the maximum.
    fn group_watermarks(&self, is_idle: bool) -> impl Iterator<Item = Watermark> {
        self.channels.chunk_by(|one, other| one.group == other.group).filter_map(move |group| {
            let unfinished = || group.iter().filter(|channel| channel.watermark < Watermark::MAX);
            let watermark = unfinished().map(|channel| channel.watermark).min();
            watermark.filter(|_| unfinished().all(|channel| channel.idle) == is_idle)
        })
    }

    fn limited_by_idle(&self, watermark: Watermark) -> Watermark {
        Watermark(limited_by_idle(watermark.0, self.group_watermarks(true).map(|idle| idle.0)))
    }

    fn update_event_time(&mut self) {
        let minimum = self.group_watermarks(false).min().map(|minimum| self.limited_by_idle(minimum));
        let all_at_maximum = || self.channels.iter().all(|channel| channel.watermark == Watermark::MAX);
        let Some(minimum) = minimum.or_else(|| all_at_maximum().then_some(Watermark::MAX)) else {
            if !std::mem::replace(&mut self.idle, true) {
                let greatest = self.group_watermarks(true).max().map(|greatest| self.limited_by_idle(greatest));
                if let Some(greatest) = greatest.filter(|greatest| *greatest > self.watermark) {
                    self.watermark = greatest;
                    self.events.push_back(GateEvent::Watermark(greatest));
                }
                self.events.push_back(GateEvent::Idle);
            }
            return;
        };
        // After idleness, emit even an unchanged or initial watermark, so that downstream subtasks wait for this one
        // again immediately.
        let was_idle = std::mem::take(&mut self.idle);
        if minimum > self.watermark || was_idle {
            self.watermark = self.watermark.max(minimum);
            self.events.push_back(GateEvent::Watermark(self.watermark));
        }
    }
}

/// Reads a subtask's open input channels in round-robin order.
pub struct InputGate {
    /// The subtask that owns the gate, for logging.
    subtask: Option<SubtaskId>,
    /// For each channel, the input of the head operator to which it belongs.
    inputs: Vec<usize>,
    receivers: Vec<ChannelReceiver>,
    readiness: Readiness,
    coalescer: Option<Coalescer>,
    state: GateState,
    turn: usize,
    started: Instant,
    total_load: Duration,
}

impl InputGate {
    /// Creates a gate whose channels all belong to input 0.
    pub fn new(receivers: Vec<ChannelReceiver>) -> Self {
        let state = GateState::new(receivers.len());
        let inputs = vec![0; receivers.len()];
        Self {
            subtask: None,
            inputs,
            state,
            readiness: Readiness::new(receivers.len()),
            coalescer: None,
            receivers,
            turn: 0,
            started: Instant::now(),
            total_load: Duration::ZERO,
        }
    }

    /// Sets the owning subtask, for logging, and the input to which each channel belongs.
    #[must_use]
    pub fn of(self, subtask: SubtaskId, inputs: Vec<usize>) -> Self {
        Self { subtask: Some(subtask), inputs, ..self }
    }

    /// See [`GateState::with_groups`].
    #[must_use]
    pub(crate) fn with_groups(self, groups: &[Option<u32>]) -> Self {
        Self { state: self.state.with_groups(groups), ..self }
    }

    /// Coalesces small batches from different channels, unless debloating is off. `edges` has the edge of each channel.
    #[must_use]
    pub(crate) fn coalescing(self, edges: Vec<u32>, target: DebloatTarget) -> Self {
        let is_useful = target != DebloatTarget::OFF && edges.windows(2).any(|pair| pair[0] == pair[1]);
        Self { coalescer: is_useful.then(|| Coalescer::new(edges, target)), ..self }
    }

    /// Returns the input of the head operator to which a channel belongs.
    pub fn input_of(&self, channel: usize) -> usize {
        self.inputs.get(channel).copied().unwrap_or(0)
    }

    /// Returns the barrier that is being aligned, the number of aligned or ended channels, and the total number of
    /// channels.
    pub fn aligning(&self) -> Option<(&Barrier, usize, usize)> {
        let alignment = self.state.alignment.as_ref()?;
        let arrived = self.state.channels.iter().filter(|channel| channel.aligned || channel.ended).count();
        Some((&alignment.barrier, arrived, self.state.channels.len()))
    }

    /// Adds time in which the subtask was busy or backpressured. The channels' row limits are derived from it.
    pub fn add_load(&mut self, load: Duration) {
        self.total_load += load;
    }

    /// Returns the time for which the subtask has been busy or backpressured.
    pub(crate) fn total_load(&self) -> Duration {
        self.total_load
    }

    /// Records load that is no cost of the current batch: the subtask's own backlog, or the wait for that of a receiver.
    pub(crate) fn interrupt(&mut self) {
        self.coalescer.iter_mut().for_each(Coalescer::interrupt);
        self.receivers.iter().for_each(ChannelReceiver::interrupt);
    }

    /// Pauses or resumes all sending subtasks.
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.interrupt();
        self.receivers.iter().for_each(|receiver| receiver.pause().set(is_paused));
    }

    /// Acknowledges the next activation of a channel.
    pub(crate) fn acknowledge(&self, channel: usize) {
        self.receivers.get(channel).into_iter().for_each(|receiver| receiver.acknowledgements().add_one());
    }

    /// As [`GateState::cancel`].
    pub fn cancel(&mut self, barrier: BarrierId) {
        self.state.cancel(barrier);
    }

    /// Waits for the next event. Never completes after [`GateEvent::End`]. Cancel safe.
    ///
    /// # Errors
    /// If a channel has failed.
    pub async fn next(&mut self) -> Result<GateEvent> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<GateEvent>> {
        self.readiness.register(cx);
        let mut event = ready!(self.poll_event())?;
        // Rows that are read ahead are no measure of the subtask's throughput.
        if let GateEvent::Rows { channel, batch, passed } = &mut event
            && !self.receivers[*channel].pause().is_set()
            && let Some(mut coalescer) = self.coalescer.take()
        {
            let extended = coalescer.extend(batch, *channel, *passed, self);
            self.coalescer = Some(coalescer);
            extended?;
        }
        Poll::Ready(Ok(event))
    }

    fn poll_event(&mut self) -> Poll<Result<GateEvent>> {
        loop {
            if let Some(event) = self.state.next_event() {
                return Poll::Ready(Ok(event));
            }
            let Some((channel, element)) = self.poll_element()? else {
                return Poll::Pending;
            };
            let now_us = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
            let is_barrier = matches!(element, Element::Barrier(_));
            self.state.on_element(channel, element, now_us);
            if is_barrier {
                self.log_alignment(channel);
            }
        }
    }

    fn log_alignment(&self, channel: usize) {
        if let (Some(subtask), Some((barrier, arrived, inputs))) = (&self.subtask, self.aligning()) {
            tracing::debug!(snapshot = %barrier.snapshot, %subtask, channel, arrived, inputs, "aligning");
        }
    }

    /// Returns an element from the next open channel that has one.
    fn poll_element(&mut self) -> Result<Option<(usize, Element)>> {
        let count = self.receivers.len();
        for channel in (self.turn..count).chain(0..self.turn) {
            if !self.readiness.is_ready(channel) || !self.state.is_open(channel) {
                continue;
            }
            let Some(receiver) = self.receivers.get_mut(channel) else { continue };
            receiver.set_total_load(self.total_load);
            if let Poll::Ready(element) = self.readiness.poll(channel, |cx| receiver.poll_recv(cx)) {
                self.turn = (channel + 1) % count;
                return Ok(Some((channel, element?)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
