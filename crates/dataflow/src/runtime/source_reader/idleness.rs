//! Decides whether a split is idle.
//!
//! Invariant: a split is idle only if it has been silent for the idle timeout, and the external system has confirmed
//! afterwards that no records are waiting. Time with a backlog, a pause or backpressure does not count. A split whose
//! confirmations stop, for example because its connection hangs, holds back the watermark again.

use std::time::Duration;

use tokio::time::Instant;

/// The interval at which confirmations are requested.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time for which one confirmation keeps a split idle.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(3);

/// The idle timer of one split.
#[derive(Debug)]
pub(super) struct IdleTimer {
    /// The arrival of the last rows, plus the time that does not count.
    active_at: Instant,
    /// The time since which records have been, or may have been, waiting.
    stopped_at: Option<Instant>,
    /// The latest confirmation, and when it expires.
    confirmation: Option<(Instant, Instant)>,
    is_idle: bool,
}

impl IdleTimer {
    pub(super) fn new(now: Instant) -> Self {
        Self { active_at: now, stopped_at: None, confirmation: None, is_idle: false }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Returns the start of the latest request that found the split empty.
    pub(super) fn confirmed_at(&self) -> Option<Instant> {
        self.confirmation.map(|(at, _)| at)
    }

    /// Returns the time since which the split has been silent, or `None` while the timer is stopped.
    pub(super) fn silent_since(&self) -> Option<Instant> {
        self.stopped_at.is_none().then_some(self.active_at)
    }

    pub(super) fn restart(&mut self, now: Instant) {
        self.active_at = now;
        self.is_idle = false;
    }

    /// Stops or resumes the timer. It keeps the earlier silence, so that frequent reconnections do not prevent idleness.
    pub(super) fn set_stopped(&mut self, is_stopped: bool, now: Instant) {
        if is_stopped {
            self.stopped_at.get_or_insert(now);
            self.is_idle = false;
        } else if let Some(since) = self.stopped_at.take() {
            self.active_at += now - since.max(self.active_at);
        }
    }

    /// Excludes time in which the source was not read.
    pub(super) fn exclude(&mut self, blocked: Duration) {
        if !self.is_idle && self.stopped_at.is_none() {
            self.active_at += blocked;
        }
    }

    /// Returns the time from which the split needs confirmations.
    pub(super) fn due_at(&self, timeout: Duration) -> Option<Instant> {
        self.silent_since()?.checked_add(timeout)
    }

    /// Applies the result of [`Source::confirm_empty`](crate::source::Source::confirm_empty) to a timer that is due.
    pub(super) fn check(&mut self, confirmed_at: Option<Instant>, due_at: Instant, now: Instant) {
        if confirmed_at > self.confirmed_at() {
            self.confirmation = confirmed_at.map(|at| (at, now + CONFIRMATION_LIFETIME));
        }
        self.is_idle = self.confirmation.is_some_and(|(at, expires_at)| at >= due_at && now < expires_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_is_idle_only_while_confirmations_arrive_after_its_timeout() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut timer = IdleTimer::new(start);
        let checks = [(None, 10), (Some(9), 60), (Some(61), 62), (Some(61), 64), (Some(61), 65), (Some(70), 71)];
        let idle = checks.map(|(confirmed, now)| {
            timer.check(confirmed.map(at), at(10), at(now));
            timer.is_idle()
        });
        assert_eq!(idle, [false, false, true, true, false, true]);
    }
}
