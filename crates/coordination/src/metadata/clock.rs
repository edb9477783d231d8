//! The log's view of wall-clock time, which tolerates clocks that are set forward or back.
//!
//! Invariants: snapshots stay in the order in which they were taken, whatever the clocks show. No operation waits for a
//! time that a wrong clock showed earlier.
//!
//! A separate command records each time that the clocks were set back, so that logs written by older releases keep
//! their meaning.

use weir_types::time::Millis;

use super::{SnapshotEntry, State};

/// A timestamp that preserves the order of events: the number of times the clock had been set back, and the wall-clock
/// time.
pub type Moment = (u32, Millis);

/// The log's record of the wall clock that timestamps come from.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// The number of times the clock has been set back.
    pub era: u32,
    /// The wall-clock time at which the last backward jump was detected.
    pub set_at: Millis,
    /// The latest wall-clock time seen since then.
    pub newest: Millis,
}

/// Ignores `newest`, because even a command that changes nothing advances it.
impl PartialEq for Clock {
    fn eq(&self, other: &Self) -> bool {
        (self.era, self.set_at) == (other.era, other.set_at)
    }
}

impl Eq for Clock {}

impl Clock {
    /// Returns whether `now` is earlier than a time that has already been seen.
    pub fn is_ahead_of(&self, now: Millis) -> bool {
        now < self.newest
    }

    /// Returns the effective time of a stored timestamp. A timestamp in the future was written before the clock was set
    /// back, so the time of that jump is used instead.
    pub fn time_of(&self, now: Millis, at: Millis) -> Millis {
        if at > now && self.era > 0 { self.set_at.min(now) } else { at }
    }

    /// Returns the milliseconds elapsed since a stored timestamp.
    pub fn since(&self, now: Millis, at: Millis) -> u64 {
        now.since(self.time_of(now, at))
    }
}

impl State {
    /// Starts a new era if the clock has been set back.
    pub(super) fn set_back(&mut self, now: Millis) {
        if self.clock.is_ahead_of(now) {
            self.clock = Clock { era: self.clock.era + 1, set_at: now, newest: now };
        }
    }
}

impl SnapshotEntry {
    /// Returns when the snapshot was triggered.
    pub fn triggered(&self) -> Moment {
        (self.era, self.triggered_at)
    }

    /// Returns when the snapshot was admitted, or when it was triggered if it has not been admitted.
    pub(super) fn admitted(&self) -> Moment {
        (self.era, self.admitted_at())
    }

    /// Returns when the snapshot completed or failed. Within an era, unfinished snapshots sort first.
    pub(super) fn ended(&self) -> (u32, Option<Millis>) {
        (self.era, self.ended_at)
    }

    /// Moves the entry to the clock's current era. All of its timestamps share one era, so its start times are clamped
    /// to `now`.
    pub(super) fn follow(&mut self, clock: Clock, now: Millis) {
        if self.era != clock.era {
            self.era = clock.era;
            self.triggered_at = self.triggered_at.min(now);
            self.started_at = self.started_at.map(|at| at.min(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::quota::{QuotaLevel, QuotaLimits};
    use weir_types::retention::{RetentionPolicy, Schedule};
    use weir_types::snapshot::SnapshotState;

    use super::super::Command;
    use super::super::fixture::{ask, job, reserve, run, savepoint, take};
    use super::*;
    use crate::checkpoint::Trigger;

    /// A day ahead.
    const AHEAD: u64 = 86_400_000;

    fn set_back(state: &mut State, at: u64) {
        state.apply(Millis(at), Command::ClocksSetBack).unwrap();
    }

    fn limit(state: &mut State, at: u64, limits: QuotaLimits) {
        let command = Command::SetQuota { request: None, level: QuotaLevel::Cluster, limits: Some(limits) };
        state.apply(Millis(at), command).unwrap();
    }

    fn set_policy(state: &mut State, at: u64, policy: RetentionPolicy) {
        let level = "namespace:default".parse().unwrap();
        let command = Command::SetPolicy { level, request: None, policy: Some(policy), by: String::new() };
        state.apply(Millis(at), command).unwrap();
    }

    #[test]
    fn latest_savepoints_are_kept_after_the_clock_is_set_back() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        take(&mut state, AHEAD, 1, 1);
        take(&mut state, AHEAD + 5, 1, 2);
        set_back(&mut state, 100);
        // A resubmitted job restarts its snapshot numbering.
        run(&mut state, 2, "clicks", None);
        take(&mut state, 100, 2, 1);
        take(&mut state, 101, 2, 2);
        set_policy(&mut state, 102, RetentionPolicy { keep_last: Some(2), ..RetentionPolicy::default() });
        let gone = state.apply(Millis(103), Command::EnforcePolicies).unwrap().retired;
        assert_eq!(gone, [savepoint(1, 1)], "the first job would restart from its second one");
        // This still holds once time reaches the earlier, incorrect clock reading.
        take(&mut state, AHEAD + 100, 2, 3);
        let gone = state.apply(Millis(AHEAD + 101), Command::EnforcePolicies).unwrap().retired;
        assert_eq!(gone, [savepoint(2, 1)]);
    }

    #[test]
    fn an_interval_counts_from_when_the_clock_was_set_right() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        take(&mut state, AHEAD, 1, 1);
        limit(&mut state, AHEAD, QuotaLimits { minimum_interval_ms: Some(1_000), ..QuotaLimits::default() });
        assert!(
            ask(&mut state, 100, 1, 2, false).is_err(),
            "so it was in older builds, whose logs say nothing of clocks"
        );
        set_back(&mut state, 100);
        let refused = ask(&mut state, 600, 1, 3, false).unwrap_err();
        assert_eq!(refused.hint.as_deref(), Some("Try again in 500 ms."));
        ask(&mut state, 1_100, 1, 4, false).unwrap();
        // From now on, the minimum interval counts from the latest savepoint.
        assert_eq!(ask(&mut state, 1_200, 1, 5, false).unwrap_err().hint.as_deref(), Some("Try again in 900 ms."));
        ask(&mut state, 2_100, 1, 6, false).unwrap();
    }

    #[test]
    fn oldest_savepoint_is_evicted_after_the_clock_is_set_back() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        take(&mut state, AHEAD, 1, 1);
        set_back(&mut state, 100);
        (2..=3).for_each(|number| drop(take(&mut state, 100 + number, 1, number)));
        limit(&mut state, 110, QuotaLimits { savepoints: Some(3), ..QuotaLimits::default() });
        assert_eq!(ask(&mut state, 111, 1, 4, true).unwrap().retired, [savepoint(1, 1)]);
    }

    #[test]
    fn schedule_resumes_from_the_clock_correction() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        set_policy(
            &mut state,
            AHEAD,
            RetentionPolicy { schedule: Some(Schedule::EveryMs(60_000)), ..RetentionPolicy::default() },
        );
        reserve(&mut state, AHEAD + 1, 1, 1, Trigger::Scheduled);
        let since = |state: &State, now| state.scheduled_since(&state.jobs[&job(1)], Millis(now)).unwrap().1;
        assert_eq!(since(&state, AHEAD + 2), Millis(AHEAD + 1));
        set_back(&mut state, 100);
        assert_eq!([since(&state, 100), since(&state, 50_000)], [Millis(100), Millis(100)]);
        let entry = state.snapshots[&savepoint(1, 1)].clone();
        let nonce = entry.nonce.clone();
        let failure = weir_types::Error::new(weir_types::Code::Timeout, "x");
        state.apply(Millis(101), Command::Abort { snapshot: entry.id.clone(), nonce, failure }).unwrap();
        let entry = &state.snapshots[&entry.id];
        assert_eq!(
            (entry.state, entry.triggered(), entry.ended_at),
            (SnapshotState::Failed, (1, Millis(101)), Some(Millis(101)))
        );
        reserve(&mut state, 60_100, 1, 2, Trigger::Scheduled);
        assert_eq!(since(&state, 60_101), Millis(60_100));
    }

    #[test]
    fn a_clock_that_is_right_is_not_set_back() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        take(&mut state, 50, 1, 1);
        let before = state.clone();
        set_back(&mut state, 50);
        assert_eq!(state, before);
    }
}
