//! Detects a server that hangs, so that the TTL pauses long before a request times out.
//!
//! A connection that hangs looks like input without rows. A job with a TTL therefore asks for regular confirmations that its
//! splits are empty, and counts the input as unavailable while they fail to arrive.

use std::time::Duration;

use tokio::time::Instant;
use weir_types::graph::JobGraph;

use super::SourceReader;

/// The number of checks within the job's shortest TTL.
const CHECKS_PER_TTL: u64 = 32;
const INTERVAL_MIN: Duration = Duration::from_millis(500);
/// A confirmation may be this much older than the request for it, because a source can answer from a long poll.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(2);

/// The schedule and the result of the checks.
pub(super) struct ResponseMonitor {
    interval: Duration,
    checked_at: Instant,
    /// The oldest confirmation that the previous check has found, or the start of the subtask.
    confirmed_at: Instant,
    is_unresponsive: bool,
}

impl ResponseMonitor {
    /// Returns `None` if the job has no TTL.
    pub(super) fn of(graph: &JobGraph, now: Instant) -> Option<Self> {
        let ttl_ms = graph.operators.iter().filter_map(|operator| graph.shortest_ttl_ms(operator)).min()?;
        Some(Self::new(Duration::from_millis(ttl_ms / CHECKS_PER_TTL), now))
    }

    fn new(interval: Duration, now: Instant) -> Self {
        Self { interval: interval.max(INTERVAL_MIN), checked_at: now, confirmed_at: now, is_unresponsive: false }
    }

    pub(super) fn due_at(&self) -> Option<Instant> {
        self.checked_at.checked_add(self.interval)
    }

    pub(super) fn is_unresponsive(&self) -> bool {
        self.is_unresponsive
    }

    /// Judges the oldest confirmation of any split, which the previous check has asked the source to renew. A split has
    /// none if the server hung before its first answer, or before it sent the records that it had announced.
    fn check(&mut self, confirmations: impl IntoIterator<Item = Option<Instant>>, now: Instant) {
        self.confirmed_at = confirmations.into_iter().map(|at| at.unwrap_or(self.confirmed_at)).min().unwrap_or(now);
        self.is_unresponsive = self.confirmed_at + CONFIRMATION_AGE_MAX < self.checked_at;
        self.checked_at = now;
    }
}

impl SourceReader {
    pub(super) fn check_responsiveness(&mut self, now: Instant) {
        let Some(monitor) = &mut self.rules.response_monitor else { return };
        if monitor.due_at().is_some_and(|at| at <= now) {
            let can_confirm = self.source.can_confirm_empty();
            let splits = self.splits.iter().enumerate().filter(|_| can_confirm);
            let read = splits.filter(|(_, split)| !split.position.finished && !split.is_paused() && !split.is_absent());
            monitor.check(read.map(|(index, _)| self.source.confirm_empty(index)), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_unresponsive_only_while_a_requested_confirmation_is_missing() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut monitor = ResponseMonitor::new(Duration::from_secs(10), start);
        // The subtask was blocked before its check at 100 s, which does not make the answer to the check at 10 s late.
        let checks = [(10, None, false), (100, Some(10), false), (110, Some(10), true), (120, Some(109), false)];
        for (now, confirmed, expected) in checks {
            monitor.check([confirmed.map(at)], at(now));
            assert_eq!(monitor.is_unresponsive(), expected, "at {now} s");
        }
    }

    #[test]
    fn a_server_that_hangs_before_its_first_confirmation_is_unresponsive() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut monitor = ResponseMonitor::new(Duration::from_secs(10), start);
        monitor.check([None, None], at(10));
        assert!(!monitor.is_unresponsive());
        monitor.check([Some(at(10)), None], at(20));
        assert!(monitor.is_unresponsive());
        monitor.check([], at(30));
        assert!(!monitor.is_unresponsive());
    }
}
