//! Watermark alignment: computes the event time beyond which a subtask pauses its splits.
//!
//! Rows that are ahead of the slowest split stay in the state of windows and joins until that split catches up. By
//! default, a subtask may therefore read only [`ROWS_AHEAD_MAX`] rows ahead of the oldest backlog. A table with a maximum
//! drift instead stays within that drift of the lowest watermark of its group, as in Flink.
//!
//! Alignment cannot deadlock, because the limit is never below the time of the slowest split, and because idle and
//! finished splits have no time. A paused subtask still forwards barriers.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use tokio::time::Instant;
use weir_types::event_time::Alignment;

/// The number of rows that a subtask may read ahead. They also bridge the time in which reports are exchanged.
const ROWS_AHEAD_MAX: usize = 16_384;
/// A smaller lag is no backlog. A busy partition always has one, and would otherwise throttle a table that is ahead.
pub(super) const BACKLOG_RECORDS_MIN: u64 = 8_192;
/// Rows within this time of the oldest backlog do not count as ahead, so that a job that keeps up is never paused.
pub(super) const TOLERATED_DRIFT_MS: u64 = 30_000;
/// A backlog that delivers nothing for this long, for example in an outage, no longer pauses other splits.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The alignment state of one subtask.
#[derive(Debug)]
pub(super) struct Aligner {
    rule: Alignment,
    /// The times and sizes of the batches that are ahead, earliest first.
    ahead: BinaryHeap<Reverse<(i64, usize)>>,
    rows_ahead: usize,
    /// The split with the oldest backlog, and when it counts as stalled.
    expected: Option<(usize, Instant)>,
    is_stalled: bool,
}

impl Aligner {
    pub(super) fn new(rule: Alignment) -> Self {
        Self { rule, ahead: BinaryHeap::new(), rows_ahead: 0, expected: None, is_stalled: false }
    }

    pub(super) fn rule(&self) -> Alignment {
        self.rule
    }

    /// Records rows that have been read.
    pub(super) fn add_rows(&mut self, time_ms: i64, rows: usize) {
        if self.rule == Alignment::Backlog {
            self.ahead.push(Reverse((time_ms, rows)));
            self.rows_ahead += rows;
        }
    }

    /// Returns the time beyond which splits pause, given the time of the slowest split of all peers.
    pub(super) fn limit_ms(&mut self, slowest_ms: Option<i64>) -> i64 {
        let slowest_ms = slowest_ms.unwrap_or(i64::MAX);
        if let Alignment::MaxDrift(drift_ms) = self.rule {
            return slowest_ms.saturating_add_unsigned(drift_ms);
        }
        let limit_ms = slowest_ms.saturating_add_unsigned(TOLERATED_DRIFT_MS);
        while let Some(&Reverse((time_ms, rows))) = self.ahead.peek()
            && time_ms <= limit_ms
        {
            self.ahead.pop();
            self.rows_ahead -= rows;
        }
        if self.rows_ahead < ROWS_AHEAD_MAX { i64::MAX } else { limit_ms }
    }

    /// Sets the split that should deliver rows next.
    pub(super) fn expect(&mut self, split: Option<usize>, now: Instant) {
        if split != self.expected.map(|(split, _)| split) {
            self.expected = split.map(|split| (split, now + STALLED_AFTER));
            self.is_stalled = false;
        }
    }

    /// Records that a split has delivered records.
    pub(super) fn on_delivery(&mut self, split: usize) {
        if self.expected.take_if(|(expected, _)| *expected == split).is_some() {
            self.is_stalled = false;
        }
    }

    /// Excludes time in which the source was not read.
    pub(super) fn exclude(&mut self, blocked: Duration) {
        if let Some((_, stalls_at)) = &mut self.expected {
            *stalls_at += blocked;
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.is_stalled { None } else { self.expected.map(|(_, at)| at) }
    }

    pub(super) fn on_timer(&mut self, now: Instant) {
        self.is_stalled |= self.deadline().is_some_and(|at| at <= now);
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_pause_only_while_many_rows_are_ahead_of_a_backlog() {
        let mut aligner = Aligner::new(Alignment::Backlog);
        aligner.add_rows(100_000, ROWS_AHEAD_MAX - 1);
        assert_eq!(aligner.limit_ms(Some(0)), i64::MAX);
        aligner.add_rows(200_000, 1);
        assert_eq!(aligner.limit_ms(Some(0)), 30_000);
        assert_eq!(aligner.limit_ms(Some(70_000)), i64::MAX);
        aligner.add_rows(200_000, ROWS_AHEAD_MAX);
        assert_eq!(aligner.limit_ms(None), i64::MAX);
    }

    #[test]
    fn a_backlog_is_stalled_until_its_own_split_delivers() {
        let mut aligner = Aligner::new(Alignment::Backlog);
        let start = Instant::now();
        aligner.expect(Some(1), start);
        aligner.exclude(STALLED_AFTER);
        aligner.on_timer(start + STALLED_AFTER);
        assert!(!aligner.is_stalled());
        aligner.on_timer(start + 2 * STALLED_AFTER);
        aligner.on_delivery(0);
        assert!(aligner.is_stalled());
        aligner.on_delivery(1);
        assert!(!aligner.is_stalled());
    }
}
