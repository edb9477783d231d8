//! Buffer debloating: the size of a buffer follows the measured throughput of its consumer.
//!
//! A checkpoint barrier cannot overtake buffered rows, so a buffer that is bounded only in bytes delays the barrier for longer the
//! slower its consumer is. A [`Debloater`] bounds the buffer in time instead.
//!
//! Throughput is measured against elapsed time, including the time in which the consumer was idle. A buffer is therefore small when a
//! job starts or a burst follows a quiet period, and it grows exponentially for as long as the consumer keeps up. Measuring only busy
//! time would let a burst fill every buffer before the first sign of backpressure.

use std::time::{Duration, Instant};

/// An exchange between TaskManagers has three queues, and each of them can hold up to two batches. With an eighth of the target for
/// each batch, the exchange stays within the target, including the batches that its sender fills and its receiver processes.
const BATCHES_PER_TARGET: u32 = 8;

/// Throughput is averaged over this multiple of the time that a buffer may hold. While empty buffers fill, their upstream
/// operator appears to be faster than it is; a long average keeps that error small.
const AVERAGING_FACTOR: f64 = 4.0;

/// The smallest buffer of a client. A server that takes seconds to answer still gets requests of this size.
pub const CLIENT_BYTES_MIN: usize = 64 << 10;

/// The time in which the rows that are buffered between two subtasks should be consumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DebloatTarget(Duration);

impl DebloatTarget {
    /// Buffers are bounded only by their configured sizes.
    pub const OFF: Self = Self(Duration::ZERO);

    /// Returns a target of `time`. Zero disables debloating.
    pub const fn new(time: Duration) -> Self {
        Self(time)
    }

    /// Returns the debloater for a batch, or for one queue within a process.
    pub fn for_batches(self) -> Debloater {
        Debloater::new(self.0 / BATCHES_PER_TARGET)
    }

    /// Returns the debloater for the unacknowledged data of a client. It gets the whole target, because the data must cover the round
    /// trips to a server.
    pub fn for_client(self) -> Debloater {
        Debloater::new(self.0)
    }
}

/// Computes the size of one buffer from the amounts that leave it. The unit, rows or bytes, is the caller's choice.
#[derive(Clone, Copy, Debug, Default)]
pub struct Debloater {
    /// The time in which the buffer's contents should be consumed. Zero disables debloating.
    drain_time: Duration,
    /// The exponentially weighted moving average of the throughput, per second.
    throughput: f64,
    updated_at: Option<Instant>,
}

impl Debloater {
    fn new(drain_time: Duration) -> Self {
        Self { drain_time, throughput: 0.0, updated_at: None }
    }

    /// Records that the consumer has taken `amount` since the previous call.
    pub fn record(&mut self, amount: usize, now: Instant) {
        if self.drain_time.is_zero() {
            return;
        }
        let time_constant = self.drain_time.as_secs_f64() * AVERAGING_FACTOR;
        let elapsed = self.updated_at.replace(now).map_or(0.0, |then| now.duration_since(then).as_secs_f64());
        let weight = -(-elapsed / time_constant).exp_m1();
        // The amount is spread over the elapsed time, so one slow batch is enough to correct the estimate.
        let weight_per_second = if elapsed > 0.0 { weight / elapsed } else { 1.0 / time_constant };
        self.throughput = self.throughput * (1.0 - weight) + amount as f64 * weight_per_second;
    }

    /// Returns the amount that the buffer should hold, between `min` and `max`. If the two conflict, `max` applies.
    pub fn limit(&self, min: usize, max: usize) -> usize {
        if self.drain_time.is_zero() {
            return max;
        }
        let consumed_in_time = (self.throughput * self.drain_time.as_secs_f64()) as usize;
        consumed_in_time.max(min).min(max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: DebloatTarget = DebloatTarget::new(Duration::from_secs(1));
    const MIN: usize = 32;
    const MAX: usize = 8192;

    /// A consumer that always takes one batch of the current limit, in virtual time.
    struct Consumer {
        debloater: Debloater,
        now: Instant,
    }

    impl Consumer {
        fn new(target: DebloatTarget) -> Self {
            Self { debloater: target.for_batches(), now: Instant::now() }
        }

        /// Consumes `batches` batches, and returns the size of the next one.
        fn consume(&mut self, batches: usize, per_batch: Duration, per_row: Duration) -> usize {
            for _ in 0..batches {
                let rows = self.debloater.limit(MIN, MAX);
                self.now += per_batch + per_row * u32::try_from(rows).unwrap();
                self.debloater.record(rows, self.now);
            }
            self.debloater.limit(MIN, MAX)
        }
    }

    #[test]
    fn a_fast_consumer_gets_full_batches_after_thirty_small_ones() {
        let mut consumer = Consumer::new(TARGET);
        assert_eq!(consumer.debloater.limit(MIN, MAX), MIN);
        assert_eq!(consumer.consume(30, Duration::from_micros(20), Duration::from_nanos(100)), MAX);
    }

    #[test]
    fn a_slow_consumer_gets_the_rows_that_it_takes_in_an_eighth_of_the_target() {
        let rows = Consumer::new(TARGET).consume(200, Duration::ZERO, Duration::from_millis(1));
        assert!((120..=125).contains(&rows), "{rows}");
    }

    #[test]
    fn one_slow_batch_corrects_the_limit() {
        let mut consumer = Consumer::new(TARGET);
        consumer.consume(100, Duration::ZERO, Duration::from_micros(1));
        assert_eq!(consumer.consume(1, Duration::ZERO, Duration::from_millis(1)), 125);
    }

    #[test]
    fn a_burst_after_a_quiet_period_starts_with_small_batches() {
        let mut consumer = Consumer::new(TARGET);
        consumer.consume(100, Duration::ZERO, Duration::from_micros(1));
        assert_eq!(consumer.consume(1, Duration::from_secs(60), Duration::ZERO), MIN);
    }

    #[test]
    fn a_fixed_cost_per_batch_does_not_shrink_batches() {
        assert_eq!(Consumer::new(TARGET).consume(100, Duration::from_millis(50), Duration::ZERO), MAX);
    }

    #[test]
    fn without_a_target_the_limit_is_the_maximum() {
        assert_eq!(Consumer::new(DebloatTarget::OFF).consume(10, Duration::ZERO, Duration::from_secs(1)), MAX);
    }
}
