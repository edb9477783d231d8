//! Limits the share of time that an operator spends on loading keys for watermarks.
//!
//! Each step of a `CUMULATE` window or each watermark of an `OVER` can load all spilled state, although one load would
//! serve many watermarks. After a [sweep](super::sweep) that has loaded keys, the next watermark is therefore postponed
//! while rows are processed. The pause ends after a multiple of the sweep's duration, which bounds the added latency, or
//! when the state has grown by a part of the loaded size, which bounds the state that waits for the watermark.

/// The length of a pause, as a multiple of the duration of the sweep.
const DURATION_FACTOR: i64 = 2;
/// The state may grow by one part in this many of the loaded size. With less than two, pauses would keep growing,
/// because the next sweep loads that growth too.
const GROWTH_PARTS: u64 = 2;

/// Decides when the next watermark may start a sweep. Sizes are those of state in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SweepPacer {
    #[default]
    Ready,
    Sweeping {
        since_ms: i64,
        loaded_bytes: u64,
    },
    Pausing {
        until_ms: i64,
        growth_bytes: u64,
    },
}

impl SweepPacer {
    pub(super) fn start_sweep(&mut self, now_ms: i64) {
        *self = Self::Sweeping { since_ms: now_ms, loaded_bytes: 0 };
    }

    pub(super) fn add_loaded(&mut self, bytes: u64) {
        if let Self::Sweeping { loaded_bytes, .. } = self {
            *loaded_bytes += bytes;
        }
    }

    pub(super) fn finish_sweep(&mut self, now_ms: i64) {
        let Self::Sweeping { since_ms, loaded_bytes } = *self else { return };
        *self = if loaded_bytes > 0 && now_ms > since_ms {
            let until_ms = now_ms + DURATION_FACTOR * (now_ms - since_ms);
            Self::Pausing { until_ms, growth_bytes: loaded_bytes / GROWTH_PARTS }
        } else {
            Self::Ready
        };
    }

    /// Records the state that new rows have added.
    pub(super) fn add_growth(&mut self, bytes: u64) {
        match self {
            Self::Pausing { growth_bytes, .. } if *growth_bytes > bytes => *growth_bytes -= bytes,
            Self::Pausing { .. } => *self = Self::Ready,
            Self::Ready | Self::Sweeping { .. } => {}
        }
    }

    pub(super) fn on_clock(&mut self, now_ms: i64) {
        if self.pause_end_ms().is_some_and(|until_ms| until_ms <= now_ms) {
            *self = Self::Ready;
        }
    }

    /// Returns the latest end of the current pause, if there is one.
    pub(super) fn pause_end_ms(&self) -> Option<i64> {
        match self {
            Self::Pausing { until_ms, .. } => Some(*until_ms),
            Self::Ready | Self::Sweeping { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_sweep(loaded_bytes: u64) -> SweepPacer {
        let mut pacer = SweepPacer::default();
        pacer.start_sweep(1000);
        pacer.add_loaded(loaded_bytes);
        pacer.finish_sweep(1100);
        pacer
    }

    #[test]
    fn a_sweep_that_loads_nothing_causes_no_pause() {
        assert_eq!(after_sweep(0), SweepPacer::Ready);
    }

    #[test]
    fn a_pause_lasts_at_most_twice_as_long_as_its_sweep() {
        let mut pacer = after_sweep(80);
        pacer.on_clock(1299);
        assert_eq!(pacer.pause_end_ms(), Some(1300));
        pacer.on_clock(1300);
        assert_eq!(pacer, SweepPacer::Ready);
    }

    #[test]
    fn a_pause_ends_when_the_state_has_grown_by_half_of_the_loaded_size() {
        let mut pacer = after_sweep(80);
        pacer.add_growth(39);
        assert_eq!(pacer.pause_end_ms(), Some(1300));
        pacer.add_growth(1);
        assert_eq!(pacer, SweepPacer::Ready);
    }
}
