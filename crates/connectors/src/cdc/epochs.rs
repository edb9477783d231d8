//! Places a barrier at the same commit in all tables that share a reader.
//!
//! The reader divides its deliveries into epochs. It closes an epoch when the queued rows of all tables add up to one
//! committed state of the database. The first source that is asked for a barrier assigns it to the newest epoch from which
//! any source has emitted rows. Each source passes the barrier after its last delivery of that epoch.
//!
//! ```text
//! table A   1 2 | 2 3     emitted up to |; emits one more delivery, and then the barrier
//! table B   1 | 3         emits nothing more until it has passed the barrier
//! ```
//!
//! A source waits with a later delivery only when the epoch is closed. All other sources can then reach the barrier, even
//! if a full queue blocks the reader.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use weir_types::ids::BarrierId;
use weir_types::{Error, Result};

use super::feed::Delivery;

/// The number of barriers whose epochs are remembered. Far fewer are in progress at any time.
const BARRIERS_MAX: usize = 64;

/// The number of an epoch. Epoch 0 is the state from which the sources started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Epoch(u64);

/// The epochs of one reader.
#[derive(Default)]
pub(super) struct Epochs {
    state: Mutex<EpochState>,
    closing: Notify,
}

#[derive(Default)]
struct EpochState {
    closed: Epoch,
    /// The earliest epoch after which a new barrier can be placed.
    emitted: Epoch,
    barriers: BTreeMap<BarrierId, Epoch>,
    receivers: usize,
}

impl EpochState {
    fn open(&self) -> Epoch {
        Epoch(self.closed.0 + 1)
    }
}

impl Epochs {
    pub(super) fn open(&self) -> Epoch {
        self.state.lock().open()
    }

    /// Closes the open epoch, unless a source has joined that is not among the caller's `tables`.
    pub(super) fn close(&self, tables: usize) {
        let mut state = self.state.lock();
        if tables >= state.receivers {
            state.closed = state.open();
            self.closing.notify_waiters();
        }
    }
}

/// A source's end of its queue.
pub(super) struct FeedReceiver {
    queue: mpsc::Receiver<Result<Delivery>>,
    front: Option<Result<Delivery>>,
    epochs: Arc<Epochs>,
    /// The barriers before this one no longer concern the source.
    next_barrier: BarrierId,
    /// The epoch whose end a barrier awaits.
    awaited: Option<Epoch>,
}

impl FeedReceiver {
    pub(super) fn new(queue: mpsc::Receiver<Result<Delivery>>, epochs: &Arc<Epochs>) -> Self {
        let mut state = epochs.state.lock();
        state.receivers += 1;
        if state.closed > Epoch(0) {
            // The closed epochs lack the changes of this table.
            state.emitted = state.open();
        }
        let next_barrier = state.barriers.keys().next_back().map_or(BarrierId(0), |newest| after(*newest));
        Self { queue, front: None, epochs: Arc::clone(epochs), next_barrier, awaited: None }
    }

    /// Returns the next delivery, or `None` when a waiting barrier can pass. It is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Delivery>> {
        let epochs = Arc::clone(&self.epochs);
        loop {
            let closing = epochs.closing.notified();
            if self.awaited.is_some_and(|epoch| self.has_finished(epoch)) {
                self.awaited = None;
                return Ok(None);
            }
            match &self.front {
                Some(Ok(delivery)) if !self.admit(delivery) => return std::future::pending().await,
                Some(_) => return self.front.take().transpose(),
                None => tokio::select! {
                    biased;
                    received = self.queue.recv() => {
                        self.front = Some(received.ok_or_else(|| Error::internal("the CDC reader has ended"))?);
                    }
                    () = closing, if self.awaited.is_some() => {}
                },
            }
        }
    }

    /// Returns whether a barrier belongs after the deliveries returned so far. If so, the source has passed it.
    pub(super) fn try_pass(&mut self, barrier: BarrierId) -> bool {
        let epoch = {
            let mut state = self.epochs.state.lock();
            if state.barriers.len() > BARRIERS_MAX {
                state.barriers.pop_first();
            }
            let emitted = state.emitted;
            *state.barriers.entry(barrier).or_insert(emitted)
        };
        let passes = self.has_finished(epoch);
        self.next_barrier = if passes { after(barrier) } else { barrier };
        self.awaited = (!passes).then_some(epoch);
        passes
    }

    /// Stops waiting for a barrier that the source will not emit.
    pub(super) fn abandon(&mut self, barrier: BarrierId) {
        self.next_barrier = self.next_barrier.max(after(barrier));
        self.awaited = None;
    }

    fn has_finished(&mut self, epoch: Epoch) -> bool {
        if self.epochs.state.lock().closed < epoch {
            return false;
        }
        if self.front.is_none() {
            self.front = self.queue.try_recv().ok();
        }
        self.front.as_ref().is_none_or(|front| front.as_ref().is_ok_and(|delivery| delivery.epoch > epoch))
    }

    /// Records that a delivery is emitted, unless a barrier must precede it.
    fn admit(&self, delivery: &Delivery) -> bool {
        let mut state = self.epochs.state.lock();
        if state.barriers.range(self.next_barrier..).next().is_some_and(|(_, epoch)| *epoch < delivery.epoch) {
            return false;
        }
        if delivery.rows.is_some() || delivery.ends_copy {
            state.emitted = state.emitted.max(delivery.epoch);
        }
        true
    }
}

impl Drop for FeedReceiver {
    fn drop(&mut self) {
        self.epochs.state.lock().receivers -= 1;
    }
}

fn after(barrier: BarrierId) -> BarrierId {
    BarrierId(barrier.0.saturating_add(1))
}
