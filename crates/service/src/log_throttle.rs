//! What is tried until it succeeds may fail for hours, every second or more often. The log says so at once, and then ever less
//! often, but often enough to show the newest reason.

use weir_types::time::Millis;

/// How long nothing is said after the first failure; it doubles each time …
const PAUSE_MS: u64 = 1_000;
/// … up to this.
const PAUSE_MS_MAX: u64 = 60_000;

/// What was logged of one thing that fails. Once that succeeds, it is made anew.
#[derive(Debug, Default)]
pub struct LogThrottle {
    /// Before that nothing is said.
    again_at: Millis,
    pause_ms: u64,
}

impl LogThrottle {
    /// Whether to log that it has failed now.
    pub fn is_due(&mut self, now: Millis) -> bool {
        // Whoever goes by a clock that was set back does not keep silent until it is as late again.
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
    fn what_fails_for_an_hour_is_said_at_once_and_then_once_a_minute_at_most() {
        let mut log_throttle = LogThrottle::default();
        let hour = 3_600_000;
        let tries = (hour..2 * hour).step_by(200).filter(|now| log_throttle.is_due(Millis(*now)));
        let said: Vec<u64> = tries.map(|now| (now - hour) / 1_000).collect();
        assert_eq!(said[..9], [0, 1, 3, 7, 15, 31, 63, 123, 183]);
        assert_eq!(said.len(), 65);
        assert!(log_throttle.is_due(Millis(hour)), "the clock was set back");
    }
}
