//! Advances the event time of quiet input by the clock, for the option `scan.watermark.max-lag`.
//!
//! Invariant: the watermark follows the time at which the input was last confirmed to be empty, and not the current time.
//! Neither an outage nor a backlog can therefore make a row late.

use tokio::time::Instant;
use weir_operators::clock::Clock;

use super::SourceReader;
use super::idleness::CHECK_INTERVAL;

impl SourceReader {
    /// Returns when [`SourceReader::follow_clock`] must next be called.
    pub(super) fn next_quiet_check(&self) -> Option<Instant> {
        self.rules.max_lag.filter(|_| !self.ended).map(|_| self.checked_at + CHECK_INTERVAL)
    }

    pub(super) fn follow_clock(&mut self, now: Instant) {
        let Some((lag, generator)) = self.rules.max_lag.zip(self.rules.watermark.as_ref()) else { return };
        let watermark_at = |confirmed_at: Instant| {
            let [lag_ms, age_ms] =
                [lag, confirmed_at.elapsed()].map(|span| i64::try_from(span.as_millis()).unwrap_or(i64::MAX));
            generator
                .clock
                .time_ms(Clock::Machine.now_ms().saturating_sub(age_ms))
                .saturating_sub(lag_ms.max(generator.delay_ms()))
        };
        for (index, split) in self.splits.iter_mut().enumerate().filter(|(_, split)| !split.position.finished) {
            if let Some(due_at) = split.timer.due_at(lag).filter(|at| *at <= now && self.read.is_none())
                && let Some(confirmed_at) = self.source.confirm_empty(index).filter(|at| *at >= due_at)
            {
                split.raise_watermark(watermark_at(confirmed_at));
            }
        }
        let is_reading = self.splits.iter().any(|split| !split.position.finished);
        if let Some(files) = self.files.as_mut().filter(|_| !is_reading)
            && let Some(listed_at) = files.confirmed_empty_at().filter(|at| *at - self.last_rows_at >= lag)
        {
            files.raise_watermark(watermark_at(listed_at));
        }
    }
}
