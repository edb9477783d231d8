//! The number of rows in a batch. It follows the throughput of the batch's consumer, so that a barrier never waits long for one
//! batch (see [`weir_types::debloat`]).

mod fixed_cost;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use weir_types::debloat::{DebloatTarget, Debloater};

use fixed_cost::FixedCostProbe;

/// Batches do not shrink below this number of rows, because the fixed cost of a batch would lower the throughput further.
const SMALLEST_BATCH_ROWS: usize = 32;

/// Batches of wide rows may shrink until they have about this size.
const SMALLEST_BATCH_BYTES: usize = 4 << 10;

/// A batch has at most one in this many of all rows consumed so far. At the start of a job, a consumer appears to be fast
/// until the buffers after it are full, and batches must not grow large during that time.
const SLOW_START_BATCHES: usize = 8;

/// The maximum number of rows in the next batch. Clones share the value, so a source's reader threads can follow it too.
#[derive(Clone, Debug)]
pub struct BatchSize {
    rows: Arc<AtomicUsize>,
    rows_max: usize,
}

impl BatchSize {
    /// Returns a size that never changes.
    pub fn fixed(rows: usize) -> Self {
        let rows = rows.max(1);
        Self { rows: Arc::new(AtomicUsize::new(rows)), rows_max: rows }
    }

    /// Returns the current size, which is at least 1. Read it again for every batch.
    pub fn rows(&self) -> usize {
        self.rows.load(Ordering::Relaxed)
    }

    /// Returns the size that [`BatchSize::rows`] never exceeds.
    pub fn rows_max(&self) -> usize {
        self.rows_max
    }
}

/// Adjusts a [`BatchSize`] to the batches that are consumed.
#[derive(Debug)]
pub struct BatchSizer {
    size: BatchSize,
    debloater: Debloater,
    fixed_cost: FixedCostProbe,
    fan_out: usize,
    /// The consumer's total load when it took the previous batch.
    previous_load: Duration,
    /// The number of rows consumed so far, or `None` without debloating.
    total_rows: Option<usize>,
    /// A batch has at most one in this many of `total_rows`.
    slow_start_batches: usize,
}

impl BatchSizer {
    /// Returns a sizer for batches of up to `rows_max` rows. If each batch is divided among several channels, `fan_out` is their
    /// number: once the width of the rows is known, the smallest batch has enough rows for all of them.
    pub fn new(target: DebloatTarget, rows_max: usize, fan_out: usize) -> Self {
        let sizer = Self {
            size: BatchSize::fixed(rows_max),
            debloater: target.for_batches(),
            fixed_cost: FixedCostProbe::default(),
            fan_out: fan_out.max(1),
            previous_load: Duration::ZERO,
            total_rows: (target != DebloatTarget::OFF).then_some(0),
            slow_start_batches: SLOW_START_BATCHES,
        };
        sizer.publish(SMALLEST_BATCH_ROWS);
        sizer
    }

    /// Returns a sizer for the mini-batches of an operator. No queue holds several of them, so they may double from
    /// the start.
    pub(crate) fn for_mini_batches(target: DebloatTarget, rows_max: usize) -> Self {
        Self { debloater: target.for_mini_batches(), slow_start_batches: 1, ..Self::new(target, rows_max, 1) }
    }

    /// Returns the size that this sizer adjusts.
    pub fn size(&self) -> &BatchSize {
        &self.size
    }

    /// Records that a batch of `rows` rows and `bytes` bytes was consumed. `total_load` is the time for which the consumer has been busy or
    /// backpressured since it started, if it measures that time.
    pub fn record(&mut self, rows: usize, bytes: usize, total_load: Option<Duration>, now: Instant) {
        let load = total_load.map(|total| total.saturating_sub(std::mem::replace(&mut self.previous_load, total)));
        self.debloater.record(rows, load, now.into_std());
        self.total_rows = self.total_rows.map(|total| total.saturating_add(rows));
        if let Some(load) = load {
            let rows_min = self.rows_min(rows, bytes);
            let is_too_slow = self.debloater.is_too_slow(rows_min);
            self.fixed_cost.record(rows, load, is_too_slow, rows_min < self.size.rows_max);
        }
        self.publish(self.rows_min(rows, bytes));
    }

    /// Adjusts the size to the width of a batch that is waiting, if none has been consumed yet.
    pub fn preview(&self, rows: usize, bytes: usize) {
        if self.total_rows == Some(0) {
            self.publish(self.rows_min(rows, bytes));
        }
    }

    /// Returns the size of the smallest batch, given the width of some rows.
    fn rows_min(&self, rows: usize, bytes: usize) -> usize {
        let rows_min = SMALLEST_BATCH_BYTES.saturating_mul(rows).checked_div(bytes).unwrap_or(SMALLEST_BATCH_ROWS);
        rows_min.clamp(1, SMALLEST_BATCH_ROWS).saturating_mul(self.fan_out).saturating_mul(self.fixed_cost.factor())
    }

    fn publish(&self, rows_min: usize) {
        let slow_start = self.total_rows.map_or(usize::MAX, |total| (total / self.slow_start_batches).max(rows_min));
        let rows = self.debloater.limit(rows_min, self.size.rows_max.min(slow_start));
        self.size.rows.store(rows, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: DebloatTarget = DebloatTarget::new(Duration::from_secs(1));

    /// Returns a function that consumes a number of batches at the given costs, and returns their sizes.
    fn consumer() -> impl FnMut(usize, Duration, Duration) -> Vec<usize> {
        let mut sizer = BatchSizer::new(TARGET, 8192, 1);
        let start = Instant::now();
        let mut total = Duration::ZERO;
        move |batches, per_batch, per_row| {
            let sizes = (0..batches).map(|_| {
                let rows = sizer.size().rows();
                total += per_batch + per_row * u32::try_from(rows).unwrap();
                sizer.record(rows, rows * 16, Some(total), start + total);
                rows
            });
            sizes.collect()
        }
    }

    #[test]
    fn batches_stay_small_only_if_that_makes_them_faster() {
        let mut consume = consumer();
        let fixed = consume(100, Duration::from_millis(300), Duration::from_micros(1));
        assert_eq!(fixed[50..], [8192; 50]);
        let proportional = consume(200, Duration::ZERO, Duration::from_millis(10));
        assert!(proportional[1..].iter().all(|rows| *rows <= 64), "{proportional:?}");
        assert_eq!(proportional[20..], [32; 180]);
    }

    #[test]
    fn an_enlarged_batch_shrinks_again_when_the_fixed_cost_is_gone() {
        let mut consume = consumer();
        let per_row = Duration::from_millis(10);
        assert_eq!(consume(100, Duration::from_secs(1), per_row)[50..], [256; 50]);
        assert_eq!(consume(1000, Duration::ZERO, per_row).last(), Some(&32));
    }

    #[test]
    fn the_smallest_batch_has_fewer_rows_if_they_are_wide() {
        let mut sizer = BatchSizer::new(TARGET, 8192, 1);
        let now = Instant::now();
        for (row_bytes, expected) in [(8, 32), (1024, 4), (1 << 20, 1)] {
            sizer.record(1, row_bytes, None, now);
            assert_eq!(sizer.size().rows(), expected);
        }
    }

    #[test]
    fn the_smallest_batch_has_rows_for_every_channel() {
        for (channels, expected) in [(16, 512), (1000, 8192)] {
            let mut sizer = BatchSizer::new(TARGET, 8192, channels);
            assert_eq!(sizer.size().rows(), 32, "the width of the rows is unknown");
            sizer.record(32, 256, None, Instant::now());
            assert_eq!(sizer.size().rows(), expected);
        }
    }

    #[test]
    fn wide_rows_shrink_the_first_batch() {
        let sizer = BatchSizer::new(TARGET, 8192, 1);
        sizer.preview(8, 8 << 10);
        assert_eq!(sizer.size().rows(), 4);
    }

    #[test]
    fn batches_grow_gradually_after_the_start() {
        let mut sizer = BatchSizer::new(TARGET, 8192, 1);
        let now = Instant::now();
        for (rows, expected) in [(256, 32), (744, 125), (64_536, 8192)] {
            sizer.record(rows, rows, Some(Duration::ZERO), now);
            assert_eq!(sizer.size().rows(), expected);
        }
    }
}
