//! Limits how often a source that has caught up delivers new records.
//!
//! At a low rate, a job's CPU time depends on the number of batches rather than rows, because each batch wakes several
//! threads. A source without a backlog therefore delivers records at most once per interval. The intervals are aligned to
//! the wall clock, so that the subtasks of a job wake together.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use weir_types::graph::{Exchange, JobGraph, JobOptions, OperatorSpec};

use crate::ConnectorFactory;

/// The interval of a job whose results are visible as soon as they are written.
const PROMPT_INTERVAL_MS: u64 = 4;
/// A long buffer timeout extends that interval to this fraction of the timeout.
const PROMPT_INTERVALS_PER_TIMEOUT: u64 = 25;
/// A wide hash exchange holds rows for longer than that interval anyway. The interval therefore grows by one millisecond
/// for this many of its channels, up to [`WIDE_INTERVAL_MAX_MS`].
const CHANNELS_PER_MS: u64 = 2;
const WIDE_INTERVAL_MAX_MS: u64 = 30;
const INTERVAL_MAX_MS: u64 = 100;
/// The minimum number of intervals in the checkpoint interval and in the idle timeout.
const INTERVALS_PER_PERIOD: u64 = 10;

/// A division of time into equal intervals. The default schedule never delays a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadSchedule {
    /// The start of an interval in the past.
    pub origin: Instant,
    /// The length of each interval.
    pub interval: Duration,
}

impl ReadSchedule {
    /// Creates a schedule whose intervals start when the Unix time is a multiple of `interval`.
    pub fn every(interval: Duration) -> Self {
        let now = Instant::now();
        let phase = remainder(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), interval);
        Self { origin: now.checked_sub(phase).unwrap_or(now), interval }
    }

    /// Returns the schedule of a job's sources.
    pub(crate) fn of(graph: &JobGraph, factory: &dyn ConnectorFactory) -> Self {
        let is_prompt = graph.operators.iter().any(|operator| {
            matches!(&operator.spec, OperatorSpec::Sink(sink) if factory.publishes_between_checkpoints(sink))
        });
        let is_keyed =
            graph.edges.iter().any(|edge| matches!(&edge.exchange, Exchange::Hash { keys } if !keys.is_empty()));
        let channels = if is_keyed { graph.options.parallelism.get().into() } else { 1 };
        Self::every(Duration::from_millis(interval_ms(&graph.options, is_prompt, channels)))
    }

    /// Returns the earliest time of the read that follows one at `previous`.
    pub fn next_read(&self, previous: Instant) -> Instant {
        previous + (self.interval - remainder(previous.duration_since(self.origin), self.interval))
    }
}

impl Default for ReadSchedule {
    fn default() -> Self {
        Self::every(Duration::ZERO)
    }
}

fn interval_ms(options: &JobOptions, is_prompt: bool, channels: u64) -> u64 {
    let prompt_ms = (channels / CHANNELS_PER_MS).clamp(PROMPT_INTERVAL_MS, WIDE_INTERVAL_MAX_MS);
    let timeout_ms = options.buffer_timeout_ms;
    let wanted_ms = if is_prompt { prompt_ms.max(timeout_ms / PROMPT_INTERVALS_PER_TIMEOUT) } else { timeout_ms };
    let idle_timeout_ms = (options.source_idle_timeout_ms > 0).then_some(options.source_idle_timeout_ms);
    let periods_ms = options.checkpoint_interval_ms.into_iter().chain(idle_timeout_ms);
    periods_ms.map(|ms| ms / INTERVALS_PER_PERIOD).chain([timeout_ms, INTERVAL_MAX_MS]).fold(wanted_ms, u64::min)
}

fn remainder(time: Duration, interval: Duration) -> Duration {
    let nanos = time.as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_is_short_compared_with_the_delays_that_a_job_accepts() {
        for (buffer_timeout_ms, checkpoint_interval_ms, source_idle_timeout_ms, expected) in [
            (100, Some(10_000), 0, [4, 100]),
            (100, Some(200), 0, [4, 20]),
            (100, None, 30, [3, 3]),
            (10, None, 0, [4, 10]),
            (0, None, 0, [0, 0]),
            (500, None, 0, [20, 100]),
            (u64::MAX, None, 0, [100, 100]),
        ] {
            let options = JobOptions {
                buffer_timeout_ms,
                checkpoint_interval_ms,
                source_idle_timeout_ms,
                ..JobOptions::default()
            };
            assert_eq!([true, false].map(|is_prompt| interval_ms(&options, is_prompt, 1)), expected);
        }
    }

    #[test]
    fn the_interval_grows_with_the_width_of_a_hash_exchange() {
        assert_eq!([8, 16, 64].map(|channels| interval_ms(&JobOptions::default(), true, channels)), [4, 8, 30]);
    }

    #[test]
    fn each_interval_has_one_read() {
        let schedule = ReadSchedule::every(Duration::from_millis(4));
        let at = |ms| schedule.origin + Duration::from_millis(ms);
        assert_eq!([0, 3, 4, 9].map(|ms| schedule.next_read(at(ms))), [4, 4, 8, 12].map(at));
        assert_eq!(ReadSchedule::default().next_read(at(7)), at(7));
    }
}
