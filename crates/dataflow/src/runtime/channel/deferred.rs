//! Wakes the receivers of many channels together.
//!
//! A wide exchange sends bursts of small elements. If each of them woke its receiver, each would cost a context switch,
//! a network write and a step of the receiving subtask. A deferrable element is queued as usual, but its receiver is
//! woken up to [`WAKE_DELAY`] later, and then finds the whole burst.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;

use super::Shared;

/// The longest time by which one channel defers an element.
pub(crate) const WAKE_DELAY: Duration = Duration::from_millis(5);

/// A batch of up to this size may be deferred even if it reaches the row limit of a debloated channel. Such a channel has
/// so little throughput that the delay does not lower it.
pub(crate) const SMALL_BATCH_BYTES: usize = 4 << 10;

/// How soon the receiver of an element must be woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// At once.
    Immediate,
    /// Within a few milliseconds, because elements for other channels are about to follow.
    Deferrable,
}

/// The timer that the channels of a process share for their deferrable elements.
pub struct DeferredWakes {
    /// The channels whose receivers are to be woken. The timer runs while there are any.
    channels: Mutex<Vec<Arc<Shared>>>,
    runtime: Handle,
}

impl DeferredWakes {
    /// Creates a timer that runs on `runtime`.
    pub fn new(runtime: Handle) -> Arc<Self> {
        Arc::new(Self { channels: Mutex::default(), runtime })
    }

    pub(super) fn add(self: &Arc<Self>, channel: Arc<Shared>) {
        let mut channels = self.lock();
        let is_first = channels.is_empty();
        channels.push(channel);
        drop(channels);
        if is_first {
            self.runtime.spawn(Arc::clone(self).wake_after_delay());
        }
    }

    async fn wake_after_delay(self: Arc<Self>) {
        tokio::time::sleep(WAKE_DELAY).await;
        let channels = std::mem::take(&mut *self.lock());
        for channel in channels {
            channel.receiver.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Shared>>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
