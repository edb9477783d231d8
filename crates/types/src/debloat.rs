//! Buffer debloating: the size of a buffer follows the measured throughput of its consumer.
//!
//! A checkpoint barrier cannot overtake buffered rows, so a buffer that is bounded only in bytes delays the barrier for longer the
//! slower its consumer is. A [`Debloater`] bounds the buffer in time instead.
//!
//! Two bounds apply:
//!
//! - A buffer holds no more than its consumer has taken recently. It is therefore small when a job starts or a burst follows a quiet
//!   period, and it doubles with each batch for as long as the consumer keeps up. Otherwise a burst would fill every buffer before the
//!   first sign of backpressure.
//! - A buffer holds no more than its consumer processes in a given time of *load*, which is the time in which the consumer is busy or
//!   backpressured. The time in which it waits for its thread is excluded. In a slot with many subtasks, that wait consists of their
//!   fixed costs per batch, so smaller batches would not shorten it and would only lower the throughput.

use std::time::{Duration, Instant};

/// An exchange between TaskManagers has three queues, and each of them can hold up to two batches. With an eighth of the target for
/// each batch, the exchange stays within the target, including the batches that its sender fills and its receiver processes.
const BATCHES_PER_TARGET: u32 = 8;

/// See [`DebloatTarget::with_short_queues`].
const SHORT_QUEUES_PER_TARGET: u32 = 64;

/// Throughput is averaged over this multiple of the time that a buffer may hold. While empty buffers fill, their upstream
/// operator appears to be faster than it is; a long average keeps that error small.
const AVERAGING_FACTOR: f64 = 4.0;

/// The smallest buffer of a client. A server that takes seconds to answer still gets requests of this size.
pub const CLIENT_BYTES_MIN: usize = 64 << 10;

/// The time in which the rows that are buffered between two subtasks should be consumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DebloatTarget {
    time: Duration,
    has_short_queues: bool,
}

impl DebloatTarget {
    /// Buffers are bounded only by their configured sizes.
    pub const OFF: Self = Self::new(Duration::ZERO);

    /// Returns a target of `time`. Zero disables debloating.
    pub const fn new(time: Duration) -> Self {
        Self { time, has_short_queues: false }
    }

    /// Returns the target for the sinks of a job with unaligned checkpoints. No barrier can overtake a sink's queue, so
    /// rows should wait before the sink instead.
    #[must_use]
    pub const fn with_short_queues(self) -> Self {
        Self { has_short_queues: true, ..self }
    }

    /// Returns the debloater for a batch, or for one queue within a process.
    pub fn for_batches(self) -> Debloater {
        Debloater::new(self.time / if self.has_short_queues { SHORT_QUEUES_PER_TARGET } else { BATCHES_PER_TARGET })
    }

    /// Returns the debloater for a mini-batch. It gets half of the target, because a subtask has only one, and its cost
    /// per row falls with its size.
    pub fn for_mini_batches(self) -> Debloater {
        Debloater::new(self.time / 2)
    }

    /// Returns the debloater for the unacknowledged data of a client. It gets the whole target, because the data must cover the round
    /// trips to a server.
    pub fn for_client(self) -> Debloater {
        Debloater::new(self.time)
    }
}

/// Computes the size of one buffer from the amounts that leave it. The unit, rows or bytes, is the caller's choice.
#[derive(Clone, Copy, Debug, Default)]
pub struct Debloater {
    /// The time in which the buffer's contents should be consumed. Zero disables debloating.
    drain_time: Duration,
    /// The exponentially decaying sum of the consumed amounts.
    recent_amount: f64,
    /// The consumer's load in seconds, which decays at the same rate.
    recent_load: f64,
    updated_at: Option<Instant>,
}

impl Debloater {
    fn new(drain_time: Duration) -> Self {
        Self { drain_time, recent_amount: 0.0, recent_load: 0.0, updated_at: None }
    }

    /// Records that the consumer has taken `amount` since the previous call. If its `load` in that time is unknown, it is assumed to
    /// have been busy throughout.
    pub fn record(&mut self, amount: usize, load: Option<Duration>, now: Instant) {
        if self.drain_time.is_zero() {
            return;
        }
        let time_constant = self.drain_time.as_secs_f64() * AVERAGING_FACTOR;
        let elapsed = self.updated_at.replace(now).map_or(0.0, |then| now.duration_since(then).as_secs_f64());
        let age = elapsed / time_constant;
        let decayed = -(-age).exp_m1();
        // New values are spread over the elapsed time, so one slow batch is enough to correct the estimate.
        let weight = if age > 0.0 { decayed / age } else { 1.0 };
        let add = |sum: f64, value: f64| sum * (1.0 - decayed) + value * weight;
        self.recent_amount = add(self.recent_amount, amount as f64);
        self.recent_load = load.map_or(time_constant, |load| add(self.recent_load, load.as_secs_f64()));
    }

    /// Returns whether the consumer needs more than the buffer's time for `amount`.
    pub fn is_too_slow(&self, amount: usize) -> bool {
        !self.drain_time.is_zero() && self.recent_load > self.drain_time.as_secs_f64() && self.limit(0, amount) < amount
    }

    /// Returns the amount that the buffer should hold, between `min` and `max`. If the two conflict, `max` applies.
    pub fn limit(&self, min: usize, max: usize) -> usize {
        if self.drain_time.is_zero() {
            return max;
        }
        let drain_time = self.drain_time.as_secs_f64();
        let consumed_in_time = (self.recent_amount * drain_time / self.recent_load.max(drain_time)) as usize;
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
        /// The time that other subtasks occupy its thread between two batches.
        others: Duration,
    }

    impl Consumer {
        fn new(target: DebloatTarget) -> Self {
            Self { debloater: target.for_batches(), now: Instant::now(), others: Duration::ZERO }
        }

        /// Consumes `batches` batches, and returns the size of the next one.
        fn consume(&mut self, batches: usize, per_batch: Duration, per_row: Duration) -> usize {
            for _ in 0..batches {
                let rows = self.debloater.limit(MIN, MAX);
                let load = per_batch + per_row * u32::try_from(rows).unwrap();
                self.now += load + self.others;
                self.debloater.record(rows, Some(load), self.now);
            }
            self.debloater.limit(MIN, MAX)
        }
    }

    #[test]
    fn a_fast_consumer_gets_full_batches_after_ten_small_ones() {
        let mut consumer = Consumer::new(TARGET);
        assert_eq!(consumer.debloater.limit(MIN, MAX), MIN);
        assert_eq!(consumer.consume(10, Duration::from_micros(20), Duration::from_nanos(100)), MAX);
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
        consumer.now += Duration::from_secs(60);
        assert_eq!(consumer.consume(1, Duration::ZERO, Duration::ZERO), 68);
    }

    #[test]
    fn waiting_for_a_shared_thread_does_not_keep_batches_small() {
        let mut consumer = Consumer { others: Duration::from_millis(200), ..Consumer::new(TARGET) };
        assert_eq!(consumer.consume(16, Duration::from_millis(5), Duration::from_micros(1)), MAX);
    }

    #[test]
    fn a_consumer_of_unknown_load_gets_the_amount_that_it_took_in_an_eighth_of_the_target() {
        let mut debloater = TARGET.for_batches();
        let start = Instant::now();
        for step in 0..1000 {
            debloater.record(80, None, start + Duration::from_millis(10) * step);
        }
        assert!((999..=1000).contains(&debloater.limit(MIN, MAX)));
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
