//! Decides at which barriers an idle sink asks for a commit, because a partition may be complete by processing time.

use std::collections::BTreeSet;

/// How long a subtask keeps asking after a partition is due. It is complete only when the clocks of all subtasks agree.
const CLOCK_SKEW_MS: i64 = 60_000;
/// The precision of the times, which bounds their number.
const PRECISION_MS: i64 = 10_000;
/// The least time between two checks for the partitions of an earlier attempt, and the largest number of those checks.
const UNKNOWN_INTERVAL_MS: i64 = 300_000;
const UNKNOWN_CHECKS_MAX: i64 = 100;

/// The times at which partitions become due.
pub(super) struct DueTimes(BTreeSet<i64>);

impl DueTimes {
    /// The partitions that an earlier attempt has opened can become due at any time within the delay.
    pub(super) fn new(now_ms: i64, delay_ms: i64) -> Self {
        let interval_ms = UNKNOWN_INTERVAL_MS.max(delay_ms / UNKNOWN_CHECKS_MAX);
        let offsets = (0..delay_ms).step_by(interval_ms as usize).chain([delay_ms]);
        Self(offsets.map(|offset_ms| now_ms.saturating_add(offset_ms)).collect())
    }

    pub(super) fn add(&mut self, due_ms: i64) {
        self.0.insert(due_ms - due_ms.rem_euclid(PRECISION_MS));
    }

    /// Returns whether a barrier at this time may complete a partition.
    pub(super) fn is_due(&mut self, now_ms: i64) -> bool {
        let is_due = self.0.first().is_some_and(|first| *first <= now_ms);
        self.0 = self.0.split_off(&now_ms.saturating_sub(CLOCK_SKEW_MS + PRECISION_MS));
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sink_is_quiet_until_a_partition_is_due_and_soon_afterwards() {
        let mut times = DueTimes::new(0, 600_000);
        times.add(1_000_005);
        let barriers = (0..15).map(|number| number * 100_000);
        let asked: Vec<i64> = barriers.filter(|now_ms| times.is_due(*now_ms)).map(|now_ms| now_ms / 100_000).collect();
        assert_eq!(asked, [0, 1, 3, 4, 6, 7, 10, 11]);
    }
}
