//! The clock for the leader's timeouts: heartbeats, acknowledgements and retries.
//!
//! Invariant: the clock is unaffected by changes to the system time, and it stops while this process is paused. A peer
//! is therefore never declared lost because of a pause in the JobManager. Persisted timestamps use the system time
//! instead.

use std::time::Duration;

use tokio::time::Instant;
use weir_types::time::Millis;

use crate::cluster::metadata;

/// A monotonic clock that is read once per iteration of the event loop.
#[derive(Debug)]
pub(super) struct Clock {
    now: Millis,
    /// The instant that corresponds to `now`.
    read: Instant,
    /// The maximum advance between two readings. Any additional time is attributed to a pause of the process.
    step_max: Duration,
}

impl Clock {
    /// Starts the clock at the system time, so that it is comparable with the times of earlier leaders. The caller must
    /// read it at least every `interval_ms`; a small delay on a busy machine is tolerated.
    pub(super) fn start(interval_ms: u64) -> Self {
        let step_max = Duration::from_millis(interval_ms.saturating_add(interval_ms / 4));
        Self { now: metadata::now(), read: Instant::now(), step_max }
    }

    /// Returns the time of the last reading.
    pub(super) fn now(&self) -> Millis {
        self.now
    }

    /// Advances the clock to the current instant.
    pub(super) fn read(&mut self) {
        self.read_at(Instant::now());
    }

    fn read_at(&mut self, instant: Instant) {
        let passed = instant.saturating_duration_since(self.read);
        if passed > self.step_max {
            tracing::info!(ms = (passed - self.step_max).as_millis(), "this process was stalled");
            self.read = instant - self.step_max;
        }
        let passed_ms = instant.saturating_duration_since(self.read).as_millis() as u64;
        self.now = self.now.plus(passed_ms);
        // Carry the sub-millisecond remainder over to the next reading.
        self.read += Duration::from_millis(passed_ms);
    }

    /// Returns the instant at which this clock will reach `at`.
    pub(super) fn instant_of(&self, at: Millis) -> Instant {
        self.read + Duration::from_millis(at.since(self.now))
    }

    /// Returns the system time at which this clock will reach `at`.
    pub(super) fn machine_time_of(&self, at: Millis) -> Millis {
        metadata::now().plus(at.since(self.now))
    }
}

#[cfg(test)]
mod tests {
    use weir_coordination::liveness::Liveness;
    use weir_types::ids::TaskManagerId;

    use super::*;

    #[test]
    fn clock_advances_steadily_but_skips_process_pauses() {
        let mut clock = Clock::start(800);
        let begun = clock.now();
        let at = clock.read;
        let later = |us: u64| at + Duration::from_micros(us);
        // Fractions of a millisecond accumulate.
        for reading in 1..=10 {
            clock.read_at(later(reading * 300));
        }
        assert_eq!(clock.now(), begun.plus(3));
        clock.read_at(later(1_000_000));
        assert_eq!(clock.now(), begun.plus(1_000));
        assert_eq!(clock.instant_of(begun.plus(1_500)), later(1_500_000));
        clock.read_at(later(60_000_000));
        assert_eq!(clock.now(), begun.plus(2_000));
        clock.read_at(later(60_200_000));
        assert_eq!(clock.now(), begun.plus(2_200));
        clock.read_at(at);
        assert_eq!(clock.now(), begun.plus(2_200), "it never goes back");
    }

    #[test]
    fn process_pause_does_not_expire_other_nodes() {
        let mut clock = Clock::start(800);
        let mut liveness = Liveness::new(5_000);
        let other = TaskManagerId::new("tm-1").unwrap();
        liveness.watch(clock.now(), other.clone());
        let mut at = clock.read + Duration::from_secs(60);
        clock.read_at(at);
        assert_eq!(liveness.expire(clock.now()), []);
        // A TaskManager that stays silent while this process is running does expire.
        for _ in 0..4 {
            at += Duration::from_secs(1);
            clock.read_at(at);
        }
        assert_eq!(liveness.expire(clock.now()), [other]);
    }
}
