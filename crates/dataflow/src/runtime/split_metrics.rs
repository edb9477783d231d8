//! Per-split metrics of a source: the lag of each split, and the silent splits that hold back the watermark.
//!
//! The compute thread writes atomics and takes the lock only when splits are added. The reader of the metrics computes
//! how long a split has been silent, because a subtask without input does not run.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use weir_types::control::SplitProgress;
use weir_types::event_time::{CLOCK_SKEW_MS, EventClock};

use weir_operators::clock::Clock;

/// The time without records after which a split is reported as silent.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// The maximum number of splits that a heartbeat reports per subtask.
const NAMED_MAX: usize = 64;
/// The sentinel for an absent value.
const NONE: u64 = u64::MAX;

/// The metrics of all splits of one subtask.
#[derive(Debug, Default)]
pub struct SplitsMetrics(Mutex<Vec<Arc<SplitMetrics>>>);

/// The metrics of one split.
#[derive(Debug)]
pub(super) struct SplitMetrics {
    split: String,
    clock: EventClock,
    added_at: Instant,
    lag: AtomicU64,
    watermark_ms: AtomicI64,
    /// The time since which the split has held back the watermark without delivering records, in milliseconds after
    /// `added_at`.
    awaited_since_ms: AtomicU64,
}

impl SplitsMetrics {
    /// Registers a split and returns its metrics.
    pub(super) fn add(&self, split: &str, clock: EventClock, added_at: Instant) -> Arc<SplitMetrics> {
        let added = Arc::new(SplitMetrics {
            split: split.to_owned(),
            clock,
            added_at,
            lag: AtomicU64::new(NONE),
            watermark_ms: AtomicI64::new(i64::MIN),
            awaited_since_ms: AtomicU64::new(NONE),
        });
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&added));
        added
    }

    /// Returns the silent splits, lowest watermark first, followed by the lagging splits, greatest lag first. The
    /// split that is furthest ahead of the clock is always included.
    pub fn noteworthy(&self, now: Instant) -> Vec<SplitProgress> {
        let splits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let noteworthy = splits.iter().map(|split| split.progress(now));
        let mut found: Vec<_> = noteworthy.filter(|split| split.lag > Some(0) || split.silent_ms.is_some()).collect();
        found.sort_by_key(|split| (split.silent_ms.is_none(), Reverse(split.lag.unwrap_or(0)), split.watermark_ms));
        found.truncate(NAMED_MAX);
        if let Some(latest) = splits.iter().max_by_key(|split| split.watermark_ms.load(Relaxed))
            && latest.watermark_ms.load(Relaxed) > latest.clock.time_ms(Clock::Machine.now_ms()) + CLOCK_SKEW_MS
            && found.iter().all(|split| split.split != latest.split)
        {
            found.push(latest.progress(now));
        }
        found
    }
}

impl SplitMetrics {
    pub(super) fn set(&self, lag: Option<u64>, watermark_ms: i64, awaited_since: Option<Instant>) {
        self.lag.store(lag.unwrap_or(NONE), Relaxed);
        self.watermark_ms.store(watermark_ms, Relaxed);
        let since_ms = awaited_since.map(|since| millis(since.saturating_duration_since(self.added_at)));
        self.awaited_since_ms.store(since_ms.unwrap_or(NONE), Relaxed);
    }

    fn progress(&self, now: Instant) -> SplitProgress {
        let known = |value: &AtomicU64| Some(value.load(Relaxed)).filter(|value| *value != NONE);
        let lag = known(&self.lag);
        let is_behind = lag.is_some_and(|lag| lag > 0);
        let now_ms = millis(now.saturating_duration_since(self.added_at));
        let silent_ms = known(&self.awaited_since_ms).map(|since_ms| now_ms.saturating_sub(since_ms));
        let silent_ms = silent_ms.filter(|ms| !is_behind && *ms >= millis(SILENT_AFTER));
        let watermark_ms = self.watermark_ms.load(Relaxed);
        SplitProgress { split: self.split.clone(), lag, watermark_ms, silent_ms }
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(NONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_and_most_lagging_splits_are_reported() {
        let splits = SplitsMetrics::default();
        let start = Instant::now();
        for lag in 0..100 {
            splits.add(&format!("lag {lag}"), EventClock::UTC, start).set(Some(lag), 7, (lag > 0).then_some(start));
        }
        splits.add("later", EventClock::UTC, start).set(Some(0), 5, Some(start));
        splits.add("earlier", EventClock::UTC, start).set(None, 3, Some(start));
        let named = splits.noteworthy(start + SILENT_AFTER);
        let names: Vec<&str> = named.iter().map(|split| split.split.as_str()).collect();
        assert_eq!((&names[..3], names.len(), names[63]), (&["earlier", "later", "lag 99"][..], 64, "lag 38"));
        assert_eq!([1, 2].map(|place| named[place].silent_ms), [Some(10_000), None]);
    }
}
