//! Schedules the reports of a subtask's event time, and keeps the JobManager's latest answer.
//!
//! The JobManager mostly answers reports, so a subtask that waits for its peers polls. It polls less often the longer the
//! answer stays the same.

use std::time::Duration;

use tokio::time::Instant;
use weir_types::event_time::{Alignment, PeerTime, SourceTime};

use super::alignment::TOLERATED_DRIFT_MS;
use super::idle_guard::WRITE_SKEW;

const INTERVAL_MIN: Duration = Duration::from_millis(4);
/// The minimum interval grows with the number of subtasks, to limit the load of the JobManager.
const INTERVAL_PER_SUBTASK: Duration = Duration::from_micros(500);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// The interval of a subtask whose watermark waits for the confirmations of idle peers.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(50);
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A job keeps running without a JobManager, so an answer pauses splits for at most this long.
const ANSWER_LIFETIME: Duration = Duration::from_secs(5);

/// A source subtask's link to its peers.
#[derive(Debug)]
pub(super) struct PeerLink {
    interval_min: Duration,
    interval_max: Duration,
    /// The progress in event time that the peers must learn promptly.
    step_ms: u64,
    sent: Option<(SourceTime, Instant)>,
    /// Whether the last report holds back the peers for longer than necessary.
    is_report_outdated: bool,
    answer: PeerTime,
    answered_at: Instant,
    /// The time for which reports have been sent without any answer, or `None` after the first answer.
    ignored_for: Option<Duration>,
    /// When the report or the answer last changed.
    changed_at: Instant,
    /// The time up to which no idle peer is known to have missed records.
    confirmed_until: Instant,
}

impl PeerLink {
    /// Creates the link of one of `subtasks` subtasks that are aligned with each other.
    pub(super) fn new(alignment: Alignment, subtasks: u32, update_interval: Option<Duration>, now: Instant) -> Self {
        let interval_min = (INTERVAL_PER_SUBTASK * subtasks).clamp(INTERVAL_MIN, POLL_INTERVAL_MAX);
        let step_ms = match alignment {
            Alignment::Backlog if subtasks > 1 => TOLERATED_DRIFT_MS / 2,
            Alignment::MaxDrift(drift_ms) if subtasks > 1 => drift_ms / 2,
            _ => u64::MAX,
        };
        Self {
            interval_min,
            interval_max: update_interval.unwrap_or(INTERVAL_MAX).clamp(interval_min, INTERVAL_MAX),
            step_ms,
            sent: None,
            is_report_outdated: false,
            answer: PeerTime { slowest_ms: (subtasks > 1).then_some(i64::MIN), ..PeerTime::default() },
            answered_at: now,
            ignored_for: Some(Duration::ZERO),
            changed_at: now,
            confirmed_until: now,
        }
    }

    pub(super) fn is_current(&self, now: Instant) -> bool {
        now < self.answered_at + ANSWER_LIFETIME
    }

    pub(super) fn answer(&self, now: Instant) -> PeerTime {
        if self.is_current(now) { self.answer } else { PeerTime { slowest_ms: None, ..self.answer } }
    }

    pub(super) fn on_answer(&mut self, answer: PeerTime, now: Instant) {
        // The JobManager has answered at some time after the report was sent.
        let asked_at = self.sent.map_or(now, |(_, at)| at);
        let age = answer.idle_age_ms.map_or(Duration::ZERO, |ms| Duration::from_millis(ms).saturating_add(WRITE_SKEW));
        self.confirmed_until = asked_at.checked_sub(age).unwrap_or(self.confirmed_until);
        // An age differs in every message, so it does not count as a change.
        let answer = PeerTime { idle_age_ms: None, ..answer };
        if std::mem::replace(&mut self.answer, answer) != answer {
            self.changed_at = now;
        }
        self.answered_at = now;
        self.ignored_for = None;
    }

    /// Returns whether the JobManager has never answered, as one of an earlier release does not.
    pub(super) fn is_ignored(&self) -> bool {
        self.ignored_for.is_some_and(|duration| duration >= ANSWER_LIFETIME)
    }

    /// Returns the time up to which no idle peer has missed records. It does not advance without a JobManager,
    /// because a peer may have become idle since the last answer.
    pub(super) fn confirmed_until(&self) -> Instant {
        self.confirmed_until
    }

    /// Revokes the permission to become idle, because the table has new splits.
    pub(super) fn on_new_splits(&mut self) {
        self.answer.may_idle = false;
    }

    /// Makes the next report due as soon as possible.
    pub(super) fn hasten_report(&mut self) {
        self.is_report_outdated = true;
    }

    /// Returns when the next report is due. `is_waiting` is set if the subtask needs an answer to make progress.
    pub(super) fn due_at(&self, time: &SourceTime, is_waiting: bool) -> Instant {
        let Some((sent, sent_at)) = &self.sent else { return self.changed_at };
        let interval = if self.is_report_outdated || self.is_urgent(sent, time) {
            self.interval_min
        } else if is_waiting {
            (sent_at.saturating_duration_since(self.changed_at) / 4).clamp(self.interval_min, POLL_INTERVAL_MAX)
        } else if time.idle_age_ms.is_some() {
            POLL_INTERVAL_MAX
        } else {
            self.interval_max
        };
        // A busy subtask can miss the answer that confirms its request.
        let is_unconfirmed = time.awaits_confirmation || time.discovery_request != self.answer.discovery_confirmed;
        let longest = if is_unconfirmed { CONFIRMATION_INTERVAL.max(self.interval_min) } else { INTERVAL_MAX };
        *sent_at + interval.min(longest).min(self.interval_max)
    }

    pub(super) fn on_sent(&mut self, time: SourceTime, now: Instant) {
        if let Some((ignored_for, (_, sent_at))) = self.ignored_for.as_mut().zip(self.sent) {
            // A subtask sends no reports while it is paused.
            *ignored_for += now.saturating_duration_since(sent_at).min(INTERVAL_MAX);
        }
        self.is_report_outdated = false;
        let time = SourceTime { idle_age_ms: None, ..time };
        if self.sent.replace((time, now)).is_none_or(|(sent, _)| sent != time) {
            self.changed_at = now;
        }
    }

    fn is_urgent(&self, sent: &SourceTime, time: &SourceTime) -> bool {
        let has_moved = |before: Option<i64>, after: Option<i64>| match before.zip(after) {
            Some((before, after)) => before.abs_diff(after) > self.step_ms,
            None => before.is_some(),
        };
        sent.splits != time.splits
            || sent.discovery_request != time.discovery_request
            || has_moved(sent.backlog_ms, time.backlog_ms)
            || has_moved(sent.emitted_ms, time.emitted_ms)
            || has_moved(sent.unfinished_ms, time.unfinished_ms)
    }
}
