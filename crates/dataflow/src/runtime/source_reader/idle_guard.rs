//! Keeps the watermark from passing records that have just been written to an idle split.
//!
//! A producer that resumes after a pause writes to several splits at almost the same time, and one of them is read
//! first. Its rows must not advance event time while the others are considered idle because of older confirmations.
//!
//! Invariant: the watermark passes the time of a row only if every idle split was confirmed to be empty after that row
//! had arrived.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The time by which a producer's writes to different splits may be out of order.
pub(super) const WRITE_SKEW: Duration = Duration::from_millis(200);
/// Arrivals within this time are recorded as one.
const RESOLUTION: Duration = Duration::from_millis(20);

/// The confirmations that a subtask continues to report after its idleness has ended, oldest first. Each of them holds back
/// its peers until the subtask's consumers have acknowledged that activation.
pub(super) type Activations = VecDeque<Instant>;

/// The limit that idle splits impose on a subtask's watermark.
#[derive(Debug)]
pub(super) struct IdleGuard {
    /// The unguarded watermark at each time, for the times that no confirmation has followed yet.
    unconfirmed: VecDeque<(Instant, i64)>,
    /// The greatest watermark that confirmations have followed.
    confirmed_ms: i64,
    /// The distance from a watermark to the time of the row that caused it.
    delay_ms: i64,
}

impl IdleGuard {
    /// Creates a guard that allows `restored_ms` at once, because no split is idle when a job starts.
    pub(super) fn new(restored_ms: i64, delay_ms: i64) -> Self {
        Self { unconfirmed: VecDeque::new(), confirmed_ms: restored_ms, delay_ms }
    }

    /// Records the watermark that the subtask would emit without the guard.
    pub(super) fn record(&mut self, watermark_ms: i64, now: Instant) {
        match self.unconfirmed.back_mut() {
            Some((_, last_ms)) if watermark_ms <= *last_ms => {}
            Some((at, last_ms)) if now <= *at => *last_ms = watermark_ms,
            _ if watermark_ms <= self.confirmed_ms => {}
            _ => self.unconfirmed.push_back((now + RESOLUTION, watermark_ms)),
        }
    }

    /// Accepts the rows that had arrived by `until`, or all rows if there is no such limit.
    pub(super) fn confirm(&mut self, until: Option<Instant>) {
        while let Some((_, ms)) = self.unconfirmed.pop_front_if(|(at, _)| until.is_none_or(|until| *at <= until)) {
            self.confirmed_ms = ms;
        }
    }

    /// Returns the greatest watermark that may be emitted. It includes the delay, so that a stream whose event time
    /// follows the clock does not wait for confirmations.
    pub(super) fn limit_ms(&self) -> i64 {
        match self.confirmed_ms {
            i64::MIN => i64::MIN,
            confirmed_ms => confirmed_ms.saturating_add((self.delay_ms - 1).max(0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_stays_below_the_time_of_the_last_confirmed_row() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut guard = IdleGuard::new(i64::MIN, 10);
        for (watermark_ms, ms) in [(90, 0), (190, 10), (150, 50), (290, 100)] {
            guard.record(watermark_ms, at(ms));
        }
        let limits = [Some(at(5)), Some(at(99)), None].map(|until| {
            guard.confirm(until);
            guard.limit_ms()
        });
        assert_eq!(limits, [i64::MIN, 199, 299]);
    }
}
