//! The common backoff policy for retry loops: how long to wait before the next attempt, and which failures to log.
//!
//! State machines use it directly. Loops that perform I/O use `weir_net::outbound::Retry`, which adds jitter.

use std::time::Duration;

/// The delay after the first failure.
const FIRST: Duration = Duration::from_millis(20);
/// The maximum delay. It is short because most failures are brief outages of a peer or a disk.
const MOST: Duration = Duration::from_secs(1);
/// The maximum number of failures between two log messages. An outage can last for hours, so failures are logged at
/// growing intervals. This cap keeps a recent cause in the log.
const SUPPRESSED_MAX: u32 = 64;

/// The backoff state of an operation, which counts the failures since its last success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Records a failure and returns the delay before the next attempt.
    pub fn failed(&mut self) -> Duration {
        let pause = FIRST.saturating_mul(1 << self.failures.min(16)).min(MOST);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Returns whether the latest failure should be logged.
    pub fn should_log(self) -> bool {
        self.failures.is_power_of_two() || (self.failures > 0 && self.failures.is_multiple_of(SUPPRESSED_MAX))
    }

    /// Returns whether the operation has failed since its last success.
    pub fn has_failed(self) -> bool {
        self.failures > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_second_and_ever_fewer_failures_are_logged() {
        let mut backoff = Backoff::default();
        assert!(!backoff.has_failed() && !backoff.should_log());
        let pauses: Vec<u128> = (0..8).map(|_| backoff.failed().as_millis()).collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 1_000, 1_000]);
        let is_logged = |failures: &u32| Backoff { failures: *failures }.should_log();
        assert_eq!((1..200).filter(is_logged).collect::<Vec<_>>(), [1, 2, 4, 8, 16, 32, 64, 128, 192]);
    }
}
