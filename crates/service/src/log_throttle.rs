//! Throttles the logging of an operation that is retried until it succeeds and may fail every second for hours. The
//! first failure is logged immediately. Later ones are logged at growing but bounded intervals, so the log still shows
//! a recent cause.

use weir_types::time::Millis;

/// The initial interval between log messages. It doubles after each message.
const PAUSE_MS: u64 = 1_000;
/// The maximum interval between log messages.
const PAUSE_MS_MAX: u64 = 60_000;

/// The throttling state of one failing operation. The caller resets it when the operation succeeds.
#[derive(Debug, Default)]
pub struct LogThrottle {
    /// The earliest time for the next message.
    again_at: Millis,
    pause_ms: u64,
}

impl LogThrottle {
    /// Returns whether a failure at `now` should be logged, and starts the next interval if so.
    pub fn is_due(&mut self, now: Millis) -> bool {
        // A remaining wait above the maximum means that the clock was set back, so log now.
        if (1..=PAUSE_MS_MAX).contains(&self.again_at.since(now)) {
            return false;
        }
        self.pause_ms = self.pause_ms.saturating_mul(2).clamp(PAUSE_MS, PAUSE_MS_MAX);
        self.again_at = now.plus(self.pause_ms);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_failure_is_logged_at_once_then_backs_off_to_once_a_minute() {
        let mut log_throttle = LogThrottle::default();
        let hour = 3_600_000;
        let tries = (hour..2 * hour).step_by(200).filter(|now| log_throttle.is_due(Millis(*now)));
        let said: Vec<u64> = tries.map(|now| (now - hour) / 1_000).collect();
        assert_eq!(said[..9], [0, 1, 3, 7, 15, 31, 63, 123, 183]);
        assert_eq!(said.len(), 65);
        assert!(log_throttle.is_due(Millis(hour)), "the clock was set back");
    }
}
