//! A bounded, ordered channel from one subtask to another, with flow control in bytes.
//!
//! Invariants:
//!
//! - Each pushed element is received exactly once and in order, unless one end fails.
//! - Only [`Element::EndOfInput`] ends a channel, so the receiver never mistakes a lost sender for a clean end.
//! - The sender may push the output of one step of its chain before it waits for capacity. A channel therefore holds at
//!   most its bound plus one step's output.
//! - Control elements cost no bytes, but their number is bounded too. Adjacent watermarks are merged into the later
//!   one.
//!
//! A debloated channel is also bounded in rows, according to its receiver's throughput, and it delivers a larger batch
//! in several slices. It coalesces small queued batches, so that a lagging receiver pays its fixed cost per batch less
//! often.

mod acknowledgements;
mod deferred;
mod pause;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use tokio::time::Instant;
use weir_operators::element::{Batch, Element};
use weir_types::debloat::DebloatTarget;
use weir_types::{Error, Result};

use crate::batch_size::{BatchSize, BatchSizer};
use crate::runtime::memory::MemoryBudget;
pub use acknowledgements::Acknowledgements;
pub use deferred::{DeferredWakes, Urgency};
pub(crate) use deferred::{SMALL_BATCH_BYTES, WAKE_DELAY};
pub use pause::Pause;

/// The minimum number of bytes charged for a batch, which bounds the number of tiny batches.
const BATCH_BYTES_MIN: usize = 256;

/// The maximum number of queued control elements.
const CONTROLS_MAX: usize = 64;

/// Batches are coalesced up to this many rows. For larger ones, the saved cost per batch does not outweigh the copy.
const COALESCED_ROWS_MAX: usize = 2048;

/// Creates a channel that has capacity while it holds less than `bytes_max`.
pub fn channel(bytes_max: usize, memory: Arc<MemoryBudget>) -> (ChannelSender, ChannelReceiver) {
    debloated_channel(bytes_max, DebloatTarget::OFF, memory)
}

/// Creates a channel that has capacity while it holds less than `bytes_max`, and fewer rows than its receiver processes
/// in a short time.
pub fn debloated_channel(
    bytes_max: usize,
    target: DebloatTarget,
    memory: Arc<MemoryBudget>,
) -> (ChannelSender, ChannelReceiver) {
    let sizer = BatchSizer::new(target, usize::MAX, 1);
    let shared = Arc::new(Shared {
        batch_size: sizer.size().clone(),
        queue: Mutex::new(Queue {
            elements: VecDeque::new(),
            bytes: 0,
            rows: 0,
            sizer,
            coalesces: target != DebloatTarget::OFF,
            is_head_sliced: false,
            controls: 0,
            urgency: Urgency::Immediate,
            tail: Tail::Open,
            receiver_gone: None,
        }),
        sender: AtomicWaker::new(),
        receiver: AtomicWaker::new(),
        pause: Arc::default(),
        acknowledgements: Arc::default(),
        bytes_max: bytes_max.max(1),
        memory,
    });
    (
        ChannelSender { shared: Arc::clone(&shared), deferred_wakes: None },
        ChannelReceiver { shared, total_load: None, urgency: Urgency::Immediate },
    )
}

struct Shared {
    queue: Mutex<Queue>,
    sender: AtomicWaker,
    receiver: AtomicWaker,
    pause: Arc<Pause>,
    acknowledgements: Arc<Acknowledgements>,
    bytes_max: usize,
    batch_size: BatchSize,
    memory: Arc<MemoryBudget>,
}

struct Queue {
    elements: VecDeque<(Element, usize)>,
    bytes: usize,
    rows: usize,
    sizer: BatchSizer,
    coalesces: bool,
    /// Whether the first element is the rest of a batch whose first rows were delivered.
    is_head_sliced: bool,
    controls: usize,
    /// The greatest urgency of the elements that were pushed since the queue was empty.
    urgency: Urgency,
    tail: Tail,
    /// The reason why the receiver is gone, if it is.
    receiver_gone: Option<Error>,
}

/// An element that has left the queue.
struct Popped {
    element: Element,
    /// Batches to append to the element's batch.
    following: Vec<Batch>,
    cost: usize,
    is_slice: bool,
}

impl Popped {
    /// Builds the element to deliver. A slice is compacted, because its string views would keep the bytes of the whole
    /// batch alive and send them over the network.
    fn into_element(mut self) -> Result<Element> {
        let Some(batch) = self.element.batch_mut() else { return Ok(self.element) };
        if !self.following.is_empty() {
            self.following.insert(0, batch.clone());
            *batch = Batch::concat(&self.following)?;
        }
        if self.is_slice {
            *batch = batch.clone().compact()?;
        }
        Ok(self.element)
    }
}

/// The state of the channel after its queued elements.
enum Tail {
    Open,
    Ended,
    Broken(Error),
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn has_room(&self, bytes_max: usize) -> bool {
        self.bytes < bytes_max && self.rows < self.sizer.size().rows() && self.controls < CONTROLS_MAX
    }

    fn push(&mut self, element: Element, cost: usize) -> Result<()> {
        if let Some(reason) = &self.receiver_gone {
            return Err(reason.clone());
        }
        if !matches!(self.tail, Tail::Open) {
            return Err(Error::internal("a channel was used after its end"));
        }
        if matches!(element, Element::EndOfInput) {
            self.tail = Tail::Ended;
        }
        if let Some(element) = self.merge(element) {
            if cost == 0 {
                self.controls += 1;
            }
            self.bytes += cost;
            let rows = element.batch().map_or(0, Batch::len);
            if cost > BATCH_BYTES_MIN {
                self.sizer.preview(rows, cost);
            }
            self.rows += rows;
            self.elements.push_back((element, cost));
        }
        Ok(())
    }

    /// Removes the next element, or the first rows of a batch that exceeds the current batch size.
    fn pop(&mut self, total_load: Option<Duration>) -> Option<Popped> {
        let (mut element, mut cost) = self.elements.pop_front()?;
        let Some(batch) = element.batch_mut() else {
            self.controls -= 1;
            return Some(Popped { element, following: Vec::new(), cost, is_slice: false });
        };
        let whole_rows = batch.len();
        // Allow at least two rows, so that the two rows of an update stay together.
        let limit = self.sizer.size().rows().max(2);
        // Partitioning scatters sizes around the limit, and a few excess rows do not justify another batch.
        let is_near_limit = whole_rows.saturating_sub(limit) <= limit / 2;
        let mut rows = if is_near_limit { whole_rows } else { batch.cut_within(limit) };
        let is_slice = std::mem::replace(&mut self.is_head_sliced, rows < whole_rows) || rows < whole_rows;
        let mut following = Vec::new();
        if rows < whole_rows {
            let rest = batch.slice(rows, whole_rows - rows);
            *batch = batch.slice(0, rows);
            let rest_cost = cost - cost * rows / whole_rows;
            cost -= rest_cost;
            self.elements.push_front((element.with_batch(rest), rest_cost));
        } else if self.coalesces {
            let rows_max = self.sizer.size().rows().min(COALESCED_ROWS_MAX);
            while let Some((batch, batch_cost)) = self.pop_batch_like(&element, rows_max.saturating_sub(rows)) {
                rows += batch.len();
                cost += batch_cost;
                following.push(batch);
            }
        }
        self.bytes -= cost;
        self.rows -= rows;
        self.sizer.record(rows, cost, total_load, Instant::now());
        Some(Popped { element, following, cost, is_slice })
    }

    /// Removes the next element for a receiver that reads ahead. Such rows are no measure of its throughput.
    fn pop_whole(&mut self) -> Option<Popped> {
        let (element, cost) = self.elements.pop_front()?;
        match element.batch() {
            Some(batch) => self.rows -= batch.len(),
            None => self.controls -= 1,
        }
        self.bytes -= cost;
        Some(Popped { element, following: Vec::new(), cost, is_slice: std::mem::take(&mut self.is_head_sliced) })
    }

    /// Removes the next element if it is a batch of at most `rows_max` rows with the same lateness watermark as
    /// `previous`.
    fn pop_batch_like(&mut self, previous: &Element, rows_max: usize) -> Option<(Batch, usize)> {
        let (next, cost) = self.elements.pop_front_if(|(next, _)| match (previous, &*next) {
            (Element::Batch(_), Element::Batch(batch)) => batch.len() <= rows_max,
            (Element::Late { passed, .. }, Element::Late { batch, passed: next_passed }) => {
                passed == next_passed && batch.len() <= rows_max
            }
            _ => false,
        })?;
        Some((next.batch()?.clone(), cost))
    }

    /// Merges a watermark or idle marker with the one at the back of the queue, if possible. Returns the element if it
    /// still has to be queued.
    fn merge(&mut self, element: Element) -> Option<Element> {
        match (self.elements.back_mut(), &element) {
            (Some((last @ (Element::Watermark(_) | Element::Idle), _)), Element::Watermark(_))
            | (Some((last @ Element::Idle, _)), Element::Idle) => {
                *last = element;
                None
            }
            _ => Some(element),
        }
    }
}

fn cost(element: &Element) -> usize {
    element.batch().map_or(0, |batch| batch.bytes().max(BATCH_BYTES_MIN))
}

/// The sending end. Dropping it before [`Element::EndOfInput`] breaks the channel.
pub struct ChannelSender {
    shared: Arc<Shared>,
    deferred_wakes: Option<Arc<DeferredWakes>>,
}

impl ChannelSender {
    /// Sets the timer for [deferrable](Urgency::Deferrable) elements. Without one, every element wakes the receiver.
    #[must_use]
    pub fn with_deferred_wakes(mut self, wakes: Arc<DeferredWakes>) -> Self {
        self.deferred_wakes = Some(wakes);
        self
    }

    /// Queues an element without waiting for capacity.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the receiver is gone, `INTERNAL` after the end of input.
    pub fn push(&mut self, element: Element) -> Result<()> {
        self.push_with(element, Urgency::Immediate)
    }

    /// Like [`ChannelSender::push`], with the given urgency. If the channel is then full, only a few rows are deferred.
    ///
    /// # Errors
    /// As [`ChannelSender::push`].
    pub fn push_with(&mut self, element: Element, urgency: Urgency) -> Result<()> {
        let cost = cost(&element);
        // Charge the bytes before the receiver can release them, or the counter could wrap around below zero.
        self.shared.memory.add(cost as u64);
        let mut queue = self.shared.lock();
        if queue.elements.is_empty() || urgency == Urgency::Immediate {
            queue.urgency = urgency;
        }
        let pushed = queue.push(element, cost);
        let is_small = queue.bytes < SMALL_BATCH_BYTES.min(self.shared.bytes_max) && queue.controls < CONTROLS_MAX;
        let may_defer = urgency == Urgency::Deferrable && (is_small || queue.has_room(self.shared.bytes_max));
        drop(queue);
        match (&pushed, &self.deferred_wakes) {
            (Ok(()), Some(wakes)) if may_defer => wakes.add(Arc::clone(&self.shared)),
            (Ok(()), _) => self.shared.receiver.wake(),
            (Err(_), _) => self.shared.memory.sub(cost as u64),
        }
        pushed
    }

    /// Returns the channel's pause signal.
    pub fn pause(&self) -> &Arc<Pause> {
        &self.shared.pause
    }

    /// Returns the receiver's acknowledgements.
    pub fn acknowledgements(&self) -> &Arc<Acknowledgements> {
        &self.shared.acknowledgements
    }

    /// Returns the number of rows that the receiver currently takes as one batch.
    pub fn batch_rows(&self) -> usize {
        self.shared.batch_size.rows()
    }

    /// Returns `Ready` when the channel has capacity for another batch.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the receiver is gone.
    pub fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if let Some(ready) = self.room_now() {
            return Poll::Ready(ready);
        }
        self.shared.sender.register(cx.waker());
        self.room_now().map_or(Poll::Pending, Poll::Ready)
    }

    fn room_now(&self) -> Option<Result<()>> {
        let queue = self.shared.lock();
        if let Some(reason) = &queue.receiver_gone {
            return Some(Err(reason.clone()));
        }
        queue.has_room(self.shared.bytes_max).then_some(Ok(()))
    }

    /// Waits for capacity. Cancel safe.
    ///
    /// # Errors
    /// As [`ChannelSender::poll_room`].
    pub async fn room(&mut self) -> Result<()> {
        poll_fn(|cx| self.poll_room(cx)).await
    }

    /// Waits for capacity, then queues the element. Cancel safe: a cancelled call queues nothing.
    ///
    /// # Errors
    /// As [`ChannelSender::push`].
    pub async fn send(&mut self, element: Element) -> Result<()> {
        self.room().await?;
        self.push(element)
    }

    /// Waits until the receiver has taken everything, or is gone.
    pub async fn drained(&mut self) {
        poll_fn(|cx| {
            self.shared.sender.register(cx.waker());
            let queue = self.shared.lock();
            if queue.elements.is_empty() || queue.receiver_gone.is_some() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Fails the channel. The receiver gets `reason` after the elements that are already queued.
    pub fn fail(self, reason: Error) {
        let mut queue = self.shared.lock();
        if matches!(queue.tail, Tail::Open) {
            queue.tail = Tail::Broken(reason);
        }
    }
}

impl Drop for ChannelSender {
    fn drop(&mut self) {
        let mut queue = self.shared.lock();
        if matches!(queue.tail, Tail::Open) {
            queue.tail = Tail::Broken(Error::unavailable("an exchange was interrupted: its sending subtask is gone"));
        }
        drop(queue);
        self.shared.receiver.wake();
    }
}

/// The receiving end.
pub struct ChannelReceiver {
    shared: Arc<Shared>,
    total_load: Option<Duration>,
    urgency: Urgency,
}

impl ChannelReceiver {
    /// Returns the urgency with which to forward the element that was received last.
    pub fn urgency(&self) -> Urgency {
        self.urgency
    }

    /// Sets the total time for which the receiving subtask has been busy or backpressured. The channel's row limit is
    /// derived from it.
    pub fn set_total_load(&mut self, total_load: Duration) {
        self.total_load = Some(total_load);
    }

    /// Returns the channel's pause signal.
    pub fn pause(&self) -> &Arc<Pause> {
        &self.shared.pause
    }

    /// See [`BatchSizer::interrupt`].
    pub(crate) fn interrupt(&self) {
        self.shared.lock().sizer.interrupt();
    }

    /// Returns the signal with which activations are acknowledged.
    pub fn acknowledgements(&self) -> &Arc<Acknowledgements> {
        &self.shared.acknowledgements
    }

    /// Polls for the next element.
    ///
    /// # Errors
    /// The sender's error or `UNAVAILABLE` if the channel failed; `INTERNAL` after the end of input was received.
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Element>> {
        if let Some(ready) = self.recv_now() {
            return Poll::Ready(ready);
        }
        self.shared.receiver.register(cx.waker());
        self.recv_now().map_or(Poll::Pending, Poll::Ready)
    }

    fn recv_now(&mut self) -> Option<Result<Element>> {
        let mut queue = self.shared.lock();
        let popped = if self.shared.pause.is_set() { queue.pop_whole() } else { queue.pop(self.total_load) };
        let Some(popped) = popped else {
            return match &queue.tail {
                Tail::Open => None,
                Tail::Ended => Some(Err(Error::internal("a channel was read after its end"))),
                Tail::Broken(reason) => Some(Err(reason.clone())),
            };
        };
        self.urgency = queue.urgency;
        let wake = queue.has_room(self.shared.bytes_max);
        drop(queue);
        self.shared.memory.sub(popped.cost as u64);
        if wake {
            self.shared.sender.wake();
        }
        Some(popped.into_element())
    }

    /// Waits for the next element. Cancel safe.
    ///
    /// # Errors
    /// As [`ChannelReceiver::poll_recv`].
    pub async fn recv(&mut self) -> Result<Element> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Fails the channel. The sender gets `reason` as its error.
    pub fn fail(self, reason: Error) {
        self.shared.lock().receiver_gone = Some(reason);
    }

    /// Returns the number of bytes queued in the channel.
    pub fn bytes(&self) -> usize {
        self.shared.lock().bytes
    }
}

impl Drop for ChannelReceiver {
    fn drop(&mut self) {
        let mut queue = self.shared.lock();
        let gone = || Error::unavailable("the receiving subtask of an exchange is gone");
        queue.receiver_gone.get_or_insert_with(gone);
        queue.elements.clear();
        let bytes = std::mem::take(&mut queue.bytes);
        queue.rows = 0;
        queue.controls = 0;
        drop(queue);
        self.shared.memory.sub(bytes as u64);
        self.shared.sender.wake();
    }
}

#[cfg(test)]
mod tests;
