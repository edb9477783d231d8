//! The signal with which the receiver of a channel stops the sending subtask from taking new input.
//!
//! A receiver that reads ahead for an unaligned checkpoint frees capacity without having processed the rows. Without a
//! pause, every checkpoint would admit more rows into the job. A paused channel still carries elements, so the sender
//! can finish its current work and send a barrier.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use tokio::sync::Notify;

/// The pause signal of one channel.
#[derive(Debug, Default)]
pub struct Pause {
    is_paused: AtomicBool,
    changed: Notify,
    subtask: AtomicWaker,
}

impl Pause {
    /// Pauses or resumes the sending subtask.
    pub fn set(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::SeqCst);
        self.changed.notify_waiters();
        self.subtask.wake();
    }

    /// Waits until the signal has the given value. Cancel safe.
    pub async fn until(&self, is_paused: bool) {
        loop {
            let changed = self.changed.notified();
            if self.is_set() == is_paused {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_paused.load(Ordering::SeqCst)
    }

    /// Returns `Ready` when the sending subtask is not paused.
    pub(crate) fn poll_resumed(&self, cx: &Context<'_>) -> Poll<()> {
        if !self.is_set() {
            return Poll::Ready(());
        }
        self.subtask.register(cx.waker());
        if self.is_set() { Poll::Pending } else { Poll::Ready(()) }
    }
}
