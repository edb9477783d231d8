//! Detects a consumer whose time depends on the number of batches rather than rows.
//!
//! Smaller batches do not let such a consumer reach a barrier sooner, and only lower its throughput. If batches take too
//! long although they have the smallest size, that size is doubled for as long as the throughput grows with it.

use std::time::Duration;

/// The number of batches over which a size is measured.
const ROUND_BATCHES: u32 = 4;
/// The gain in throughput that justifies twice the rows. The fixed cost then ends at less than two fifths of a batch's time.
const GAIN_MIN: f64 = 1.25;
/// The number of rounds after which the best size is searched again.
const REST_ROUNDS: u32 = 64;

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
    /// The size has been doubled. The previous one had these rows per second, and this time per batch.
    Probing { throughput: f64, batch_time: Duration },
    /// The size is the best known one while a batch takes about this long.
    Resting { rounds: u32, batch_time: Duration },
}

impl FixedCostProbe {
    pub(super) fn factor(&self) -> usize {
        1 << self.doublings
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
            Phase::Probing { throughput: before, batch_time } if throughput < before * GAIN_MIN => {
                (self.doublings - 1, Phase::Resting { rounds: REST_ROUNDS, batch_time })
            }
            _ if can_grow => (self.doublings + 1, Phase::Probing { throughput, batch_time }),
            _ => (self.doublings, Phase::Resting { rounds: REST_ROUNDS, batch_time }),
        };
        *self = Self { doublings, phase, ..Self::default() };
    }
}
