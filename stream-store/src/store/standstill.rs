//! Measures how long the store was paused because its machine was suspended or its process was stopped. That time does
//! not count against leases.
//!
//! A dedicated thread samples the clock at every interval. Maintenance that takes long, because of a slow disk or many
//! streams, is therefore never mistaken for a pause.

use parking_lot::Mutex;
use weir_types::time::Millis;

/// The number of intervals without a sample beyond which the store counts as paused.
const MISSED_MAX: u64 = 5;

/// A detector of process pauses, which accumulates their duration.
pub(crate) struct Standstill {
    interval_ms: u64,
    seen: Mutex<Seen>,
}

struct Seen {
    last: Millis,
    total_ms: u64,
}

impl Standstill {
    /// Creates a detector that starts at `now` and expects a sample every `interval_ms`.
    pub(crate) fn new(now: Millis, interval_ms: u64) -> Self {
        Self { interval_ms, seen: Mutex::new(Seen { last: now, total_ms: 0 }) }
    }

    /// Records a sample at `now`, and returns the total paused time in milliseconds.
    pub(crate) fn total_ms(&self, now: Millis) -> u64 {
        let mut seen = self.seen.lock();
        let elapsed = now.since(seen.last);
        if elapsed > self.interval_ms.saturating_mul(MISSED_MAX) {
            seen.total_ms += elapsed;
        }
        seen.last = seen.last.max(now);
        seen.total_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_gaps_between_polls_count_as_pauses() {
        let standstill = Standstill::new(Millis(1_000), 10);
        // Regular polls record no pause, however long a maintenance round takes.
        let looks = (1..100).map(|round| standstill.total_ms(Millis(1_000 + round * 50)));
        assert_eq!(looks.max(), Some(0));
        assert_eq!(standstill.total_ms(Millis(6_001)), 51);
        // Time can go backwards, through clock adjustments or reordered polls.
        assert_eq!(standstill.total_ms(Millis(5_000)), 51);
        assert_eq!(standstill.total_ms(Millis(6_051)), 51);
        assert_eq!(standstill.total_ms(Millis(7_051)), 1_051);
    }
}
