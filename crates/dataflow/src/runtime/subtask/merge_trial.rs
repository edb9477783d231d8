//! Suspends automatic mini-batches while they do not reduce an operator's changes.
//!
//! A large mini-batch is copied, and does not fit into the CPU cache. That is wasted if a key's rows arrive close together, so
//! that ordinary batches merge them too. During a backlog, some rows therefore pass without waiting now and then, and their
//! changes per row are compared with those of the preceding mini-batch.
//!
//! A small mini-batch starts no trial. Either its size is still growing, so that it understates the saving, or the operator is
//! slow. A copy then costs little in comparison, and the rows of a trial could take minutes in debloated batches.

use std::time::Duration;

use tokio::time::Instant;

/// The number of rows that pass in a trial.
const TRIAL_ROWS: u64 = 8192;
/// The time for which the result of a trial holds.
const TRIAL_INTERVAL: Duration = Duration::from_secs(10);
/// The share of the changes that mini-batches must save.
const SAVING_MIN: f64 = 0.1;
/// The number of changes per row that mini-batches must save, if later operators do not multiply the changes.
const SAVED_PER_ROW_MIN: f64 = 0.001;

/// The numbers of rows that an operator has received and emitted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RowCounts {
    pub(crate) input: u64,
    pub(crate) output: u64,
}

impl RowCounts {
    fn since(self, start: Self) -> Self {
        Self { input: self.input.saturating_sub(start.input), output: self.output.saturating_sub(start.output) }
    }

    fn changes_per_row(self) -> f64 {
        self.output as f64 / self.input.max(1) as f64
    }
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Rows are collected. No trial begins before `until`.
    Merging { until: Instant },
    /// Rows pass, to be compared with the mini-batch that had the counts `merged`.
    Trying { merged: RowCounts },
    /// Rows pass, because mini-batches have saved too little.
    Passing { until: Instant },
}

/// Decides whether the rows of an operator are collected.
#[derive(Debug)]
pub(super) struct MergeTrial {
    phase: Phase,
    /// The operator's counts at the start of the current mini-batch or trial.
    start: RowCounts,
    /// Whether one change can have any number of results downstream.
    has_fan_out: bool,
}

impl MergeTrial {
    pub(super) fn new(has_fan_out: bool, now: Instant) -> Self {
        Self { phase: Phase::Merging { until: now }, start: RowCounts::default(), has_fan_out }
    }

    fn is_worth_merging(&self, merged: RowCounts, passed: RowCounts) -> bool {
        let saved = passed.changes_per_row() - merged.changes_per_row();
        saved >= SAVING_MIN * passed.changes_per_row() && (self.has_fan_out || saved >= SAVED_PER_ROW_MIN)
    }

    pub(super) fn lets_rows_pass(&self) -> bool {
        !matches!(self.phase, Phase::Merging { .. })
    }

    /// Records the operator's counts when it has processed all earlier rows. `was_large` tells whether these ended with a
    /// large mini-batch.
    pub(super) fn observe(&mut self, counts: RowCounts, was_large: bool, now: Instant) {
        let recent = counts.since(self.start);
        self.phase = match self.phase {
            Phase::Merging { until } if was_large && until <= now => Phase::Trying { merged: recent },
            Phase::Trying { .. } if recent.input < TRIAL_ROWS => return,
            Phase::Trying { merged } if !self.is_worth_merging(merged, recent) => {
                Phase::Passing { until: now + TRIAL_INTERVAL }
            }
            Phase::Trying { .. } => Phase::Merging { until: now + TRIAL_INTERVAL },
            Phase::Passing { until } if until <= now => Phase::Merging { until },
            phase => phase,
        };
        self.start = counts;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_pass_for_a_while_only_if_a_large_mini_batch_has_saved_few_changes() {
        for (merged_changes, keeps_passing) in [(95_000, true), (50_000, false)] {
            let start = Instant::now();
            let mut trial = MergeTrial::new(false, start);
            let mut counts = RowCounts::default();
            let mut passes_after = |input, output, was_large, now| {
                counts = RowCounts { input: counts.input + input, output: counts.output + output };
                trial.observe(counts, was_large, now);
                trial.lets_rows_pass()
            };
            assert!(!passes_after(100, 100, false, start));
            assert!(passes_after(100_000, merged_changes, true, start));
            assert!(passes_after(5_000, 5_000, false, start));
            assert_eq!(passes_after(5_000, 5_000, false, start), keeps_passing);
            assert_eq!(passes_after(100_000, 100, !keeps_passing, start), keeps_passing);
            assert!(!passes_after(100, 100, false, start + TRIAL_INTERVAL));
            assert!(passes_after(100_000, 100, true, start + TRIAL_INTERVAL));
        }
    }

    #[test]
    fn rare_changes_are_merged_only_before_a_fan_out() {
        for has_fan_out in [false, true] {
            let now = Instant::now();
            let mut trial = MergeTrial::new(has_fan_out, now);
            trial.observe(RowCounts { input: 100_000, output: 2 }, true, now);
            trial.observe(RowCounts { input: 110_000, output: 6 }, false, now);
            assert_eq!(trial.lets_rows_pass(), !has_fan_out);
        }
    }
}
