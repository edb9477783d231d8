//! Tracks which channels of an input gate may have an element, so that the gate does not lock the others.
//!
//! Invariant: a channel is either marked as ready, or has registered a waker that marks it and wakes the subtask.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

pub(super) struct Readiness {
    flags: Arc<ReadyFlags>,
    wakers: Vec<Waker>,
}

struct ReadyFlags {
    channels: Vec<AtomicBool>,
    subtask: AtomicWaker,
}

struct ChannelWaker {
    flags: Arc<ReadyFlags>,
    channel: usize,
}

impl Wake for ChannelWaker {
    fn wake(self: Arc<Self>) {
        self.flags.channels[self.channel].store(true, Ordering::SeqCst);
        self.flags.subtask.wake();
    }
}

impl Readiness {
    pub(super) fn new(count: usize) -> Self {
        let channels = (0..count).map(|_| AtomicBool::new(true)).collect();
        let flags = Arc::new(ReadyFlags { channels, subtask: AtomicWaker::new() });
        let waker = |channel| Waker::from(Arc::new(ChannelWaker { flags: Arc::clone(&flags), channel }));
        let wakers = (0..count).map(waker).collect();
        Self { flags, wakers }
    }

    /// Registers the task to wake when a channel becomes ready. Call it before examining the channels.
    pub(super) fn register(&self, cx: &Context<'_>) {
        self.flags.subtask.register(cx.waker());
    }

    pub(super) fn is_ready(&self, channel: usize) -> bool {
        self.flags.channels[channel].load(Ordering::SeqCst)
    }

    /// Calls `receive` with the channel's waker. The channel stays ready unless the result is `Pending`.
    pub(super) fn poll<T>(&self, channel: usize, receive: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        let flag = &self.flags.channels[channel];
        flag.store(false, Ordering::SeqCst);
        let received = receive(&mut Context::from_waker(&self.wakers[channel]));
        if received.is_ready() {
            flag.store(true, Ordering::SeqCst);
        }
        received
    }
}
