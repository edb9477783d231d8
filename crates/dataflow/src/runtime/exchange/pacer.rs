//! Decides when an edge sends batches that are not full.
//!
//! Each batch has a fixed cost, and a flush sends one batch on every channel that has rows. An edge therefore waits
//! between flushes for a time that grows with the number of batches in the previous flush. With the default buffer timeout:
//!
//! | Edge | Rows are sent |
//! | --- | --- |
//! | up to 4 channels | when the subtask has no input, at most once per millisecond; otherwise after 10 ms |
//! | more channels | at intervals of 2 ms per batch, up to 90 ms; after a pause, like those of a narrow edge |
//!
//! The intervals are aligned to the wall clock. All subtasks then flush together, and their batches share network writes
//! and the steps of their receivers. Clock skew only reduces that saving. A shorter timeout caps all of these times, and a
//! longer one stretches them in proportion.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::runtime::channel::{Urgency, WAKE_DELAY};

/// The largest number of channels of a narrow edge.
const NARROW_CHANNELS_MAX: usize = 4;
/// Waits are multiples of a unit, which is this fraction of the buffer timeout, but at least [`UNIT_MIN`].
const UNITS_PER_TIMEOUT: u32 = 100;
const UNIT_MIN: Duration = Duration::from_millis(1);
/// The wait of rows while their subtask has more input.
const BUSY_UNITS: u32 = 10;
/// The interval of a wide edge for each batch of its previous flush.
const UNITS_PER_BATCH: u32 = 2;
/// Elements that are sent at this interval or a longer one are deferrable.
const DEFERRABLE_INTERVAL: Duration = Duration::from_millis(32);

pub(super) struct Pacer {
    channels: usize,
    timeout: Duration,
    unit: Duration,
    /// An instant, and the Unix time at that instant.
    origin: (Instant, Duration),
    flushed_at: Option<Instant>,
    /// The interval that follows from the previous flush. It is zero for a narrow edge.
    interval: Duration,
}

impl Pacer {
    pub(super) fn new(channels: usize, timeout: Duration) -> Self {
        Self {
            channels,
            timeout,
            unit: (timeout / UNITS_PER_TIMEOUT).max(UNIT_MIN),
            origin: (Instant::now(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()),
            flushed_at: None,
            interval: Duration::ZERO,
        }
    }

    /// Returns when and how to send output that has waited since `since`.
    pub(super) fn next_flush(&self, since: Instant, is_task_idle: bool) -> (Instant, Urgency) {
        let at = match self.flushed_at {
            Some(flushed_at) if since.duration_since(flushed_at) / 2 < self.interval => {
                return self.next_tick(since, self.interval);
            }
            _ if !is_task_idle => since + self.unit * BUSY_UNITS,
            Some(flushed_at) => since.max(flushed_at + self.unit),
            // A timeout above the default asks for full batches, including the first.
            None => since + (self.unit - UNIT_MIN),
        };
        (at.min(since + self.timeout), Urgency::Immediate)
    }

    /// Returns when and how to send an element to all channels, at most `period` after the `previous` one.
    pub(super) fn next_broadcast(&self, previous: Instant, period: Duration) -> (Instant, Urgency) {
        let interval = self.interval_for(self.channels).min(period / 2);
        self.next_tick(previous + (period - interval), interval)
    }

    /// Records a flush that sent elements on this many channels.
    pub(super) fn record_flush(&mut self, channels: usize, now: Instant) {
        self.flushed_at = Some(now);
        self.interval = self.interval_for(channels);
    }

    fn interval_for(&self, batches: usize) -> Duration {
        if self.channels <= NARROW_CHANNELS_MAX {
            return Duration::ZERO;
        }
        // With powers of two, subtasks with similar output have the same ticks.
        let batches = u32::try_from(batches.next_power_of_two()).unwrap_or(u32::MAX);
        let wanted = (self.unit * UNITS_PER_BATCH).saturating_mul(batches);
        wanted.min(self.deferrable_interval_max().unwrap_or(self.timeout))
    }

    /// Returns the part of the timeout that remains if both TaskManagers defer an element, unless it is too short.
    fn deferrable_interval_max(&self) -> Option<Duration> {
        self.timeout.checked_sub(WAKE_DELAY * 2).filter(|rest| *rest >= DEFERRABLE_INTERVAL)
    }

    /// Returns the next instant at which the Unix time is a multiple of `interval`.
    fn next_tick(&self, after: Instant, interval: Duration) -> (Instant, Urgency) {
        let (origin, unix_origin) = self.origin;
        let unix_time = unix_origin + after.duration_since(origin);
        let elapsed_ns = unix_time.as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
        let wait = interval - Duration::from_nanos(u64::try_from(elapsed_ns).unwrap_or(0));
        (after + wait, self.urgency_at(interval))
    }

    /// Returns the urgency of the batches that this edge sends to all of its channels at about the same time.
    pub(super) fn burst_urgency(&self) -> Urgency {
        self.urgency_at(self.interval_for(self.channels))
    }

    fn urgency_at(&self, interval: Duration) -> Urgency {
        let is_deferrable = interval >= DEFERRABLE_INTERVAL && self.deferrable_interval_max().is_some();
        if is_deferrable { Urgency::Deferrable } else { Urgency::Immediate }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_grows_with_the_previous_flush_and_stays_within_the_timeout() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        for (channels, timeout_ms, batches, since_ms, expected_ms, urgency) in [
            (4, 100, 4, 0, 1, Urgency::Immediate),
            (4, 100, 4, 3, 3, Urgency::Immediate),
            (4, 5000, 4, 3, 50, Urgency::Immediate),
            (64, 100, 1, 1, 2, Urgency::Immediate),
            (64, 100, 7, 1, 16, Urgency::Immediate),
            (64, 100, 64, 1, 90, Urgency::Deferrable),
            (64, 100, 64, 100, 180, Urgency::Deferrable),
            (64, 100, 64, 200, 200, Urgency::Immediate),
            (64, 40, 64, 1, 40, Urgency::Immediate),
            (64, 0, 64, 0, 0, Urgency::Immediate),
        ] {
            let mut pacer =
                Pacer { origin: (start, Duration::ZERO), ..Pacer::new(channels, Duration::from_millis(timeout_ms)) };
            pacer.record_flush(batches, start);
            assert_eq!(pacer.next_flush(at(since_ms), true), (at(expected_ms), urgency), "{expected_ms}");
        }
    }
}
