//! Limits how often a reader fetches partitions that it has read to their ends.

use std::time::Duration;

use tokio::time::Instant;

/// Allows one fetch in each `interval` since `origin`.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchPacer {
    pub(super) origin: Instant,
    pub(super) interval: Duration,
}

impl FetchPacer {
    /// Returns when to send a request. `caught_up_at` has an item for each of its partitions: the start of the previous
    /// fetch if that reached the partition's end, or else `None`.
    pub(super) fn send_at(&self, caught_up_at: impl IntoIterator<Item = Option<Instant>>, now: Instant) -> Instant {
        let Some(previous) = caught_up_at.into_iter().min().flatten() else { return now };
        let phase_ns = previous.duration_since(self.origin).as_nanos().checked_rem(self.interval.as_nanos());
        let phase = Duration::from_nanos(phase_ns.and_then(|ns| u64::try_from(ns).ok()).unwrap_or(0));
        now.max(previous + (self.interval - phase))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_waits_only_if_all_of_its_partitions_caught_up_in_this_interval() {
        let pacer = FetchPacer { origin: Instant::now(), interval: Duration::from_millis(10) };
        let at = |ms| pacer.origin + Duration::from_millis(ms);
        assert_eq!(pacer.send_at([Some(at(10)), Some(at(11))], at(12)), at(20));
        assert_eq!(pacer.send_at([Some(at(10)), None], at(12)), at(12));
        assert_eq!(pacer.send_at([Some(at(10)), Some(at(9))], at(12)), at(12));
        assert_eq!(FetchPacer { interval: Duration::ZERO, ..pacer }.send_at([Some(at(10))], at(12)), at(12));
    }
}
