//! Counters of one subtask: plain atomics, written by its compute thread, read by heartbeats and metrics pages.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::time::Instant;
use weir_operators::warnings::SourceWarnings;
use weir_types::control::{SpillProgress, SubtaskProgress};
use weir_types::ids::SubtaskId;

use crate::runtime::load::LoadMeter;
use crate::runtime::split_metrics::SplitsMetrics;

/// Counters since the subtask started.
#[derive(Debug)]
pub struct SubtaskMetrics {
    /// The number of rows received or, for a source, read.
    pub rows_in: AtomicU64,
    /// The number of rows sent to exchanges and sinks.
    pub rows_out: AtomicU64,
    /// The number of late rows.
    pub late_rows: AtomicU64,
    /// The number of available records that a source has not read yet, or [`u64::MAX`] if it is unknown.
    pub lag: AtomicU64,
    /// The per-split metrics of a source.
    pub splits: SplitsMetrics,
    /// The warnings of a source.
    pub warnings: OnceLock<SourceWarnings>,
    /// The warnings about the tables of its lookup joins and sinks.
    pub lookup_warnings: SourceWarnings,
    /// The current watermark.
    pub watermark_ms: AtomicI64,
    /// The size of the in-memory state.
    pub state_bytes: AtomicU64,
    /// The fields of [`SpillProgress`], in declaration order.
    spill: [AtomicU64; 4],
    /// Time spent processing, in microseconds.
    pub busy_us: AtomicU64,
    /// Time spent waiting for downstream capacity, in microseconds.
    pub backpressured_us: AtomicU64,
    /// The time measurements and operator counters for the diagnosis of the job.
    pub load: Arc<LoadMeter>,
}

impl Default for SubtaskMetrics {
    fn default() -> Self {
        Self {
            rows_in: AtomicU64::new(0),
            rows_out: AtomicU64::new(0),
            late_rows: AtomicU64::new(0),
            lag: AtomicU64::new(u64::MAX),
            splits: SplitsMetrics::default(),
            warnings: OnceLock::new(),
            lookup_warnings: SourceWarnings::default(),
            watermark_ms: AtomicI64::new(i64::MIN),
            state_bytes: AtomicU64::new(0),
            spill: Default::default(),
            busy_us: AtomicU64::new(0),
            backpressured_us: AtomicU64::new(0),
            load: Arc::default(),
        }
    }
}

impl SubtaskMetrics {
    pub(crate) fn set_spill(&self, SpillProgress { disk_bytes, lookups, misses, read_bytes }: SpillProgress) {
        let counters = self.spill.iter().zip([disk_bytes, lookups, misses, read_bytes]);
        counters.for_each(|(counter, count)| counter.store(count, Ordering::Relaxed));
    }

    /// Returns the subtask's progress report for a heartbeat.
    pub fn progress(&self, subtask: SubtaskId) -> SubtaskProgress {
        let [disk_bytes, lookups, misses, read_bytes] =
            self.spill.each_ref().map(|count| count.load(Ordering::Relaxed));
        let mut warnings = self.warnings.get().map(SourceWarnings::current).unwrap_or_default();
        // A source that cannot reach its input does not know where the input ends.
        let is_cut_off = warnings.iter().any(|warning| warning.code.is_retryable());
        warnings.extend(self.lookup_warnings.current());
        let lag = self.lag.load(Ordering::Relaxed);
        SubtaskProgress {
            subtask,
            rows_in: self.rows_in.load(Ordering::Relaxed),
            rows_out: self.rows_out.load(Ordering::Relaxed),
            late_rows: self.late_rows.load(Ordering::Relaxed),
            watermark_ms: self.watermark_ms.load(Ordering::Relaxed),
            state_bytes: self.state_bytes.load(Ordering::Relaxed),
            spill: SpillProgress { disk_bytes, lookups, misses, read_bytes },
            lag: (lag != u64::MAX && !is_cut_off).then_some(lag),
            splits: self.splits.noteworthy(Instant::now()),
            warnings,
            load: self.load.report(Instant::now()),
        }
    }
}
