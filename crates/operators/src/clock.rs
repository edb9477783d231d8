//! The clocks that operators read, in milliseconds since the epoch.

use std::path::PathBuf;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::{SystemTime, UNIX_EPOCH};

use weir_types::snapshot::OperatorSnapshot;

/// In a debug build, this variable names a file with the milliseconds by which a test has advanced time for TTLs.
const OFFSET_FILE_VARIABLE: &str = "WEIR_TTL_OFFSET_FILE";

/// The source of processing time for operators.
#[derive(Clone, Debug, Default)]
pub enum Clock {
    /// The system clock.
    #[default]
    Machine,
    /// A manually controlled clock.
    Hand(Arc<AtomicI64>),
    /// The clock by which state expires.
    Ttl(Arc<TtlClock>),
    /// The time of the latest barrier.
    Barrier(Arc<BarrierClock>),
}

impl Clock {
    /// The time in milliseconds since the epoch.
    pub fn now_ms(&self) -> i64 {
        match self {
            Self::Machine => {
                let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
            }
            Self::Hand(hand) => hand.load(Relaxed),
            Self::Ttl(clock) => clock.at(machine_ms()),
            Self::Barrier(clock) => clock.time_ms.load(Relaxed),
        }
    }

    /// Returns the system time at which a timer of this clock fires, or `None` if it waits for a later barrier.
    pub fn schedule(&self, timer_ms: i64) -> Option<i64> {
        match self {
            Self::Barrier(_) if timer_ms <= self.now_ms() => Some(i64::MIN),
            Self::Barrier(clock) => {
                clock.next_timer_ms.fetch_min(timer_ms, Relaxed);
                None
            }
            _ => Some(timer_ms),
        }
    }

    /// Returns the time up to which timers fire at the system time `now_ms`.
    pub fn firing_time_ms(&self, now_ms: i64) -> i64 {
        if matches!(self, Self::Barrier(_)) { self.now_ms() } else { now_ms }
    }
}

/// The system time less the outages of a job, so that no state expires while the rows that need it cannot be read.
#[derive(Debug)]
pub struct TtlClock {
    outages_ms: AtomicI64,
    /// The time at which the clock stands during a pause.
    paused_at_ms: AtomicI64,
}

impl TtlClock {
    /// Creates a clock that resumes from a snapshot's time, or else starts at the system time.
    pub fn resuming(stored_ms: Option<i64>) -> Self {
        let outages_ms = stored_ms.map_or(0, |stored_ms| machine_ms().saturating_sub(stored_ms));
        Self { outages_ms: outages_ms.into(), paused_at_ms: i64::MIN.into() }
    }

    /// Stops the clock for `duration_ms` from now. This replaces the rest of an earlier pause.
    pub fn pause(&self, duration_ms: u64) {
        self.pause_at(machine_ms(), duration_ms);
    }

    fn pause_at(&self, machine_ms: i64, duration_ms: u64) {
        let time_ms = self.at(machine_ms);
        self.paused_at_ms.store(time_ms, Relaxed);
        self.outages_ms.store(machine_ms.saturating_add_unsigned(duration_ms).saturating_sub(time_ms), Relaxed);
    }

    fn at(&self, machine_ms: i64) -> i64 {
        machine_ms.saturating_sub(self.outages_ms.load(Relaxed)).max(self.paused_at_ms.load(Relaxed))
    }
}

/// Returns the time of an operator's [`TtlClock`] in a snapshot, if it had one.
pub fn stored_ttl_time_ms<'a>(parts: impl IntoIterator<Item = &'a OperatorSnapshot>) -> Option<i64> {
    parts.into_iter().filter_map(|part| Some(part.ttl.as_ref()?.time_ms)).max()
}

/// Returns the system time as a [`TtlClock`] sees it.
fn machine_ms() -> i64 {
    static OFFSET_FILE: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os(OFFSET_FILE_VARIABLE).filter(|_| cfg!(debug_assertions)).map(PathBuf::from));
    let offset_ms = OFFSET_FILE.as_ref().and_then(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok());
    Clock::Machine.now_ms().saturating_add(offset_ms.unwrap_or(0))
}

/// A clock that only barriers advance, so that all subtasks have the same time in a checkpoint.
#[derive(Debug)]
pub struct BarrierClock {
    time_ms: AtomicI64,
    /// The earliest timer that waits for a barrier.
    next_timer_ms: AtomicI64,
}

impl Default for BarrierClock {
    fn default() -> Self {
        Self { time_ms: i64::MIN.into(), next_timer_ms: i64::MAX.into() }
    }
}

impl BarrierClock {
    /// Advances the clock, and returns whether it was earlier.
    pub fn advance(&self, time_ms: i64) -> bool {
        let was_earlier = self.time_ms.fetch_max(time_ms, Relaxed) < time_ms;
        if was_earlier {
            self.next_timer_ms.store(i64::MAX, Relaxed);
        }
        was_earlier
    }

    /// Returns whether a barrier that is triggered now would fire a timer.
    pub fn awaits_barrier(&self) -> bool {
        self.next_timer_ms.load(Relaxed) <= Clock::Machine.now_ms()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_pauses_count_once() {
        let clock = TtlClock::resuming(None);
        clock.pause_at(100, 20);
        clock.pause_at(110, 20);
        assert_eq!([115, 130, 135].map(|machine_ms| clock.at(machine_ms)), [100, 100, 105]);
    }

    #[test]
    fn a_timer_waits_for_a_barrier_and_asks_for_one() {
        let barriers = Arc::new(BarrierClock::default());
        let clock = Clock::Barrier(Arc::clone(&barriers));
        barriers.advance(10);
        assert_eq!((clock.schedule(11), barriers.awaits_barrier()), (None, true));
        barriers.advance(11);
        assert_eq!((clock.schedule(11), barriers.awaits_barrier()), (Some(i64::MIN), false));
    }
}
