//! Detects a consumer whose time depends on the number of batches rather than rows.
//!
//! Smaller batches do not let such a consumer reach a barrier sooner, and only lower its throughput. If batches take too
//! long although they have the smallest size, that size is doubled for as long as the throughput grows with it.

use std::time::Duration;

/// The number of batches over which a size is measured.
const ROUND_BATCHES: u32 = 4;
/// The gain in throughput that justifies twice the rows. The fixed cost then ends at less than two fifths of a batch's time.
const GAIN_MIN: f64 = 1.25;
/// The number of rounds for which the smallest or the largest size is kept, once it has proved to be the best.
const REST_ROUNDS: u32 = 64;
/// The number of rounds for which any other size is kept. It is small, because one disturbed round can end a search.
const SHORT_REST_ROUNDS: u32 = 2;
/// The factor by which twice the rows must lengthen a batch to prove a cost per row.
const SLOWDOWN_MIN: f64 = 1.5;

/// The factor by which the smallest batch is enlarged.
#[derive(Debug, Default)]
pub(super) struct FixedCostProbe {
    doublings: u32,
    phase: Phase,
    /// The batches, rows and load of the current round.
    batches: u32,
    rows: usize,
    load: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Watching,
    /// The size is a guess of [`FixedCostProbe::start_at`].
    Guessing,
    /// The size has been doubled. The previous one had these rows per second, and this time per batch. Without a gain, the
    /// search returns to `proven` doublings.
    Probing { throughput: f64, batch_time: Duration, proven: u32 },
    /// The size is the best known one while a batch takes about this long.
    Resting { rounds: u32, batch_time: Duration },
}

impl FixedCostProbe {
    pub(super) fn factor(&self) -> usize {
        1 << self.doublings
    }

    /// Starts the search at about `factor` times the smallest size, unless it has begun.
    pub(super) fn start_at(&mut self, factor: usize) {
        if self.doublings == 0 && matches!(self.phase, Phase::Watching) && factor > 1 {
            *self = Self { doublings: factor.ilog2(), phase: Phase::Guessing, ..Self::default() };
        }
    }

    /// Records a consumed batch. `is_too_slow` tells whether debloating asks for fewer rows than the smallest batch has, and
    /// `can_grow` whether that batch is below the largest size.
    pub(super) fn record(&mut self, rows: usize, load: Duration, is_too_slow: bool, can_grow: bool) {
        if !is_too_slow {
            *self = Self::default();
            return;
        }
        if let Phase::Resting { batch_time, .. } = self.phase
            && self.doublings > 0
            && load > batch_time * ROUND_BATCHES
        {
            // The consumer has become slow for another reason.
            *self = Self::default();
            return;
        }
        self.batches += 1;
        self.rows += rows;
        self.load += load;
        if self.batches < ROUND_BATCHES {
            return;
        }
        let throughput = self.rows as f64 / self.load.as_secs_f64();
        let batch_time = self.load / ROUND_BATCHES;
        let (doublings, phase) = match self.phase {
            Phase::Resting { rounds: rounds @ 1.., batch_time } => {
                (self.doublings, Phase::Resting { rounds: rounds - 1, batch_time })
            }
            // The last doubling must be justified again. Otherwise, errors of measurement would add up over time.
            Phase::Resting { .. } if self.doublings > 0 => (self.doublings - 1, Phase::Watching),
            Phase::Probing { throughput: before, batch_time: time_before, proven }
                if throughput < before * GAIN_MIN =>
            {
                // Batches that were not filled gain nothing either, but they take no longer.
                let costs_per_row = batch_time >= time_before.mul_f64(SLOWDOWN_MIN);
                let rounds = if costs_per_row && self.doublings == 1 { REST_ROUNDS } else { SHORT_REST_ROUNDS };
                let doublings = if costs_per_row { proven } else { self.doublings - 1 };
                (doublings, Phase::Resting { rounds, batch_time: time_before })
            }
            _ if can_grow => {
                let proven = if matches!(self.phase, Phase::Guessing) { 0 } else { self.doublings };
                (self.doublings + 1, Phase::Probing { throughput, batch_time, proven })
            }
            _ => (self.doublings, Phase::Resting { rounds: REST_ROUNDS, batch_time }),
        };
        *self = Self { doublings, phase, ..Self::default() };
    }
}

/// Detects that batches have shrunk without becoming faster, long before they reach the smallest size.
#[derive(Debug, Default)]
pub(super) struct ShrinkMonitor {
    /// The rows and the load of the batch with which smaller ones are compared.
    reference: (usize, Duration),
}

impl ShrinkMonitor {
    /// Records a consumed batch. If a recent one of at least twice the size took about as long, returns its rows. A much longer
    /// time means that the consumer is slowing down, which tells nothing about its fixed cost.
    pub(super) fn record(&mut self, rows: usize, load: Duration, is_too_slow: bool) -> Option<usize> {
        let (reference_rows, reference_load) = self.reference;
        let is_halved = rows <= reference_rows / 2;
        if is_halved || rows >= reference_rows || !is_too_slow {
            self.reference = (rows, load);
        }
        let is_as_slow = (reference_load * 3 / 4..reference_load * 2).contains(&load);
        (is_too_slow && is_halved && is_as_slow).then_some(reference_rows)
    }
}
