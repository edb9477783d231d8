//! Chooses the pause between the reads of a [`super::PacedStream`].
//!
//! During a backlog, latency does not matter. A longer pause then lets the sender's kernel combine small writes into
//! large packets, which halves the CPU time of both sides. It must not throttle a sender whose buffers are full, so the
//! pause grows only as long as the amount of data per read grows with it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const DOUBLINGS_MAX: u32 = 4;
/// A larger burst may have filled the default buffers of Linux.
const BURST_BYTES_MAX: usize = 3 << 20;
/// The number of bursts after which a pause that gained nothing is tried again.
const REST_BURSTS: u32 = 16;

/// The flag with which the consumer of a stream reports that it is reading old data.
#[derive(Clone, Debug, Default)]
pub struct BacklogFlag(Arc<AtomicBool>);

impl BacklogFlag {
    /// Sets or clears the flag.
    pub fn set(&self, has_backlog: bool) {
        self.0.store(has_backlog, Ordering::Relaxed);
    }
}

/// The pause that follows each burst of input.
#[derive(Debug)]
pub struct ReadPace {
    interval: Duration,
    backlog: BacklogFlag,
    doublings: u32,
    /// The size of the last burst, if the pause was doubled after it.
    probed_bytes: Option<usize>,
    resting_bursts: u32,
}

impl ReadPace {
    /// Creates a pace that pauses for `interval` while `backlog` is not set.
    pub fn new(interval: Duration, backlog: BacklogFlag) -> Self {
        Self { interval, backlog, doublings: 0, probed_bytes: None, resting_bursts: 0 }
    }

    /// Returns the pause after a burst of `bytes` that has emptied the socket.
    pub(super) fn pause_after(&mut self, bytes: usize) -> Duration {
        let has_gained = self.probed_bytes.take().is_none_or(|before| bytes > before + before / 4);
        if !self.backlog.0.load(Ordering::Relaxed) {
            self.doublings = 0;
        } else if !has_gained || bytes > BURST_BYTES_MAX {
            self.doublings = self.doublings.saturating_sub(1);
            self.resting_bursts = REST_BURSTS;
        } else if self.resting_bursts > 0 {
            self.resting_bursts -= 1;
        } else if self.doublings < DOUBLINGS_MAX {
            self.doublings += 1;
            self.probed_bytes = Some(bytes);
        }
        self.interval * (1 << self.doublings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pauses in ms for a sender of 10 kB per ms whose buffers hold `buffer_bytes`.
    fn pauses(has_backlog: bool, buffer_bytes: usize) -> Vec<usize> {
        let backlog = BacklogFlag::default();
        backlog.set(has_backlog);
        let mut pace = ReadPace::new(Duration::from_millis(4), backlog);
        let next =
            |pause_ms: &usize| Some(pace.pause_after((pause_ms * 10_000).min(buffer_bytes)).as_millis() as usize);
        std::iter::successors(Some(4), next).take(7).collect()
    }

    #[test]
    fn the_pause_grows_only_during_a_backlog_and_until_the_buffers_are_full() {
        assert_eq!(pauses(false, usize::MAX), [4; 7]);
        assert_eq!(pauses(true, usize::MAX), [4, 8, 16, 32, 64, 64, 64]);
        assert_eq!(pauses(true, 80_000), [4, 8, 16, 8, 8, 8, 8]);
    }
}
