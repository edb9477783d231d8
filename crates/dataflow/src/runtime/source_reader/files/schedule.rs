//! Decides when a subtask lists a monitored directory, and what it may conclude from the files that it has not found.
//!
//! Subtasks list at different times. One that has nothing to read emits the watermark of its table, but that watermark
//! may stem from a file which appeared after the subtask's last listing, together with an older file of its own.
//!
//! Invariant: a subtask emits a watermark only if its last listing began after the files that caused it had appeared.

use std::time::Duration;

use tokio::time::Instant;
use weir_types::event_time::PeerTime;

/// The longest pause after a listing that has failed.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The ratio of the pause after a listing to its duration, while files remain to be read.
const BACKLOG_PAUSE_RATIO: u32 = 4;
/// The longest such pause. A listing can also take long because its storage hangs, or the subtask is backpressured.
const BACKLOG_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The times of a subtask's listings.
#[derive(Debug)]
pub(super) struct Schedule {
    interval: Duration,
    /// The shorter interval that the JobManager has asked for.
    requested_interval: Option<Duration>,
    has_peers: bool,
    created_at: Instant,
    /// When the subtask last asked for a listing. It can receive an earlier one of another subtask.
    requested_at: Instant,
    /// The start of the last listing that has succeeded.
    listed_at: Option<Instant>,
    /// The time before which no listing begins.
    not_before: Instant,
    /// The time before which no listing begins while files remain to be read.
    not_before_in_backlog: Instant,
    is_failing: bool,
    /// The number of files that the table's subtasks had found before the last listing.
    confirmed_files: Option<u64>,
    /// The greatest watermark of the table that a listing has confirmed.
    confirmed_ms: Option<i64>,
    /// The answer of the JobManager that waits for a listing, and the time of that request.
    unconfirmed: Option<(PeerTime, Instant)>,
    /// The time since which the JobManager has allowed the subtask to become idle.
    may_idle_since: Option<Instant>,
}

impl Schedule {
    pub(super) fn new(interval: Duration, has_peers: bool, now: Instant) -> Self {
        Self {
            interval,
            requested_interval: None,
            has_peers,
            created_at: now,
            requested_at: now,
            listed_at: None,
            not_before: now,
            not_before_in_backlog: now,
            is_failing: false,
            confirmed_files: None,
            confirmed_ms: None,
            unconfirmed: None,
            may_idle_since: None,
        }
    }

    pub(super) fn listed_at(&self) -> Option<Instant> {
        self.listed_at
    }

    /// Returns the time after which the next listing must have begun. Another subtask may have made it already.
    pub(super) fn since(&self) -> Instant {
        let requests = self.unconfirmed.map(|(_, at)| at).max(self.may_idle_since);
        self.listed_at.max(requests).unwrap_or(self.created_at)
    }

    /// Returns when the next listing is due.
    pub(super) fn due_at(&self) -> Instant {
        let interval = self.requested_interval.map_or(self.interval, |requested| requested.min(self.interval));
        match self.listed_at {
            Some(at) if at >= self.since() => (at + interval).max(self.not_before),
            _ => self.not_before,
        }
    }

    /// Like [`Self::due_at`], for a subtask with unread files. Listings that take longer than the interval would otherwise leave
    /// it almost no time to read them.
    pub(super) fn due_in_backlog_at(&self) -> Instant {
        self.due_at().max(self.not_before_in_backlog)
    }

    pub(super) fn on_requested(&mut self, now: Instant) {
        self.requested_at = now;
    }

    /// Records a listing whose files are all queued.
    pub(super) fn on_listed(&mut self, started_at: Instant, now: Instant) {
        self.listed_at = Some(started_at);
        self.is_failing = false;
        // The pause relieves the storage of a large directory, but must not delay new files by more than the interval.
        self.not_before = now + now.saturating_duration_since(started_at).min(self.interval);
        let duration = now.saturating_duration_since(self.requested_at);
        self.not_before_in_backlog = now + (duration * BACKLOG_PAUSE_RATIO).min(BACKLOG_PAUSE_MAX);
        if let Some((answer, _)) = self.unconfirmed.take_if(|(_, at)| started_at > *at) {
            self.confirmed_files = Some(answer.table_splits);
            self.confirmed_ms = self.confirmed_ms.max(answer.table_ms);
        }
    }

    pub(super) fn on_failed(&mut self, now: Instant) {
        self.is_failing = true;
        self.not_before = now + self.interval.min(RETRY_INTERVAL_MAX);
    }

    /// Notes that the subtask has something to read, so an earlier permission to become idle is obsolete.
    pub(super) fn on_busy(&mut self) {
        self.may_idle_since = None;
        self.requested_interval = None;
    }

    /// Returns the part of the table's watermark that the subtask may emit, and whether it may become idle. If the
    /// JobManager's `answer` allows more, a listing becomes due.
    pub(super) fn limit(&mut self, answer: PeerTime, now: Instant) -> (Option<i64>, bool) {
        if !self.has_peers || self.confirmed_files == Some(answer.table_splits) {
            self.confirmed_ms = self.confirmed_ms.max(answer.table_ms);
        } else if answer.table_ms > self.confirmed_ms.max(Some(i64::MIN)) {
            self.unconfirmed.get_or_insert((answer, now));
        }
        self.requested_interval = answer.listing_interval_ms.map(Duration::from_millis);
        self.may_idle_since = answer.may_idle.then(|| self.may_idle_since.unwrap_or(now));
        let is_empty = self.may_idle_since.is_some_and(|since| self.listed_at > Some(since));
        (self.confirmed_ms, is_empty && !self.is_failing && self.unconfirmed.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(60);

    fn listed_once() -> (Schedule, impl Fn(u64) -> Instant) {
        let start = Instant::now();
        let at = move |ms| start + Duration::from_millis(ms);
        let mut schedule = Schedule::new(INTERVAL, true, at(0));
        assert_eq!(schedule.due_at(), at(0));
        schedule.on_listed(at(1), at(2));
        assert_eq!(schedule.due_at(), at(1) + INTERVAL);
        (schedule, at)
    }

    #[test]
    fn the_watermark_from_the_new_files_of_a_peer_waits_for_one_listing() {
        let (mut schedule, at) = listed_once();
        let answer = |table_splits, ms| PeerTime { table_splits, table_ms: Some(ms), ..PeerTime::default() };
        assert_eq!(schedule.limit(answer(3, 100), at(10)), (None, false));
        assert_eq!((schedule.due_at(), schedule.since()), (at(3), at(10)));
        schedule.on_listed(at(9), at(11));
        assert_eq!(schedule.limit(answer(3, 100), at(11)).0, None, "the listing precedes the request");
        schedule.on_listed(at(13), at(14));
        assert_eq!(schedule.limit(answer(3, 200), at(15)).0, Some(200), "no further file has been found");
        assert_eq!(schedule.due_at(), at(13) + INTERVAL);
        assert_eq!(schedule.limit(answer(4, 300), at(16)).0, Some(200));
        schedule.on_listed(at(17), at(18));
        assert_eq!(schedule.limit(answer(5, 400), at(19)).0, Some(300), "a stream of files does not stop event time");
    }

    #[test]
    fn only_a_slow_listing_waits_for_unread_files() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        for (started_ms, requested_ms, listed_ms, due_ms) in
            [(0, 0, 10, 200), (0, 0, 2_000, 10_000), (0, 0, 60_000, 90_000), (0, 1_990, 2_000, 2_200)]
        {
            let mut schedule = Schedule::new(Duration::from_millis(200), true, start);
            schedule.on_requested(at(requested_ms));
            schedule.on_listed(at(started_ms), at(listed_ms));
            assert_eq!(schedule.due_in_backlog_at(), at(due_ms));
            assert!(schedule.due_at() <= at(listed_ms + 200));
        }
    }

    #[test]
    fn a_subtask_is_idle_only_while_its_listings_succeed() {
        let (mut schedule, at) = listed_once();
        let answer = PeerTime { may_idle: true, listing_interval_ms: Some(1_000), ..PeerTime::default() };
        assert!(!schedule.limit(answer, at(10)).1);
        schedule.on_listed(at(11), at(12));
        assert!(schedule.limit(answer, at(12)).1);
        assert_eq!(schedule.due_at(), at(1_011));
        schedule.on_failed(at(1_012));
        assert!(!schedule.limit(answer, at(1_012)).1);
    }
}
