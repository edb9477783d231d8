//! Keeps the watermark from passing the records of a partition that the job has not discovered yet.
//!
//! A producer can write to a partition as soon as it exists. Before the watermark passes a boundary such as the end of a
//! window, the subtask therefore asks the JobManager to check for new partitions. While it has no JobManager, it counts
//! the partitions itself.
//!
//! Invariant: the watermark passes a boundary only if a check that began after the rows which caused that watermark had
//! been written has found no new partition.

use tokio::time::Instant;

use weir_operators::late::Borders;

/// The limit that undiscovered partitions impose on a subtask's watermark.
#[derive(Debug)]
pub(super) struct DiscoveryGuard {
    borders: Borders,
    limit_ms: i64,
    /// The number of the latest request for a check. The first has the number 1.
    request: u64,
    /// The time of that request and the watermark that waits for it, until the JobManager has confirmed it.
    pending: Option<(Instant, i64)>,
    /// The time of the latest confirmed request.
    checked_after: Option<Instant>,
}

impl DiscoveryGuard {
    /// Creates a guard that allows `restored_ms`, which an earlier attempt has emitted.
    pub(super) fn new(borders: Borders, restored_ms: i64) -> Self {
        Self { borders, limit_ms: restored_ms, request: 0, pending: None, checked_after: None }
    }

    /// Returns the part of a watermark that may be emitted, and requests a check for the rest. The rows that have caused
    /// the watermark existed at `written_by`, so one check suffices for a whole backlog.
    pub(super) fn limit(&mut self, watermark_ms: i64, written_by: Instant, now: Instant) -> i64 {
        if self.checked_after.is_some_and(|at| written_by < at) {
            self.allow(watermark_ms);
        }
        if watermark_ms > self.limit_ms && self.pending.is_none() {
            self.request += 1;
            self.pending = Some((now, watermark_ms));
        }
        watermark_ms.min(self.limit_ms)
    }

    /// Returns the number of the latest request, or zero if there has been none.
    pub(super) fn request(&self) -> u64 {
        self.request
    }

    /// Returns the time of the latest request, unless it is confirmed.
    pub(super) fn pending_since(&self) -> Option<Instant> {
        self.pending.map(|(at, _)| at)
    }

    /// Records that a check has followed the request with this number.
    pub(super) fn confirm(&mut self, request: u64) {
        if let Some((at, watermark_ms)) = self.pending.take_if(|_| request == self.request) {
            self.checked_after = Some(at);
            self.allow(watermark_ms);
        }
    }

    fn allow(&mut self, watermark_ms: i64) {
        if watermark_ms > self.limit_ms {
            self.limit_ms = self.borders.before_next(watermark_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_boundary_needs_a_check_that_follows_its_rows() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut guard = DiscoveryGuard::new(Borders::ALL.at_least(100), i64::MIN);
        assert_eq!((guard.limit(120, at(0), at(1)), guard.request()), (i64::MIN, 1));
        guard.confirm(1);
        assert_eq!((guard.limit(198, at(5), at(5)), guard.request()), (198, 1), "no window has ended");
        assert_eq!((guard.limit(199, at(6), at(6)), guard.request()), (198, 2));
        guard.confirm(1);
        assert_eq!((guard.limit(350, at(7), at(7)), guard.request()), (198, 2), "the confirmation is outdated");
        guard.confirm(2);
        assert_eq!((guard.limit(350, at(7), at(8)), guard.request()), (298, 3));
        guard.confirm(3);
        assert_eq!((guard.limit(9_000, at(7), at(99)), guard.request()), (9_000, 3), "the rows precede the check");
    }
}
