//! Restart strategies, which determine whether and when a job restarts after a failed attempt. They use Flink's names.

use serde::{Deserialize, Serialize};

/// The response to a failed attempt. Times are in milliseconds, and factors are in thousandths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "type")]
pub enum RestartStrategy {
    /// `none`: the job fails.
    None,
    /// `fixed-delay`: restarts up to a given number of times, with a constant delay.
    FixedDelay {
        /// `attempts`: the maximum number of restarts in the job's lifetime, or `None` for no limit.
        attempts_max: Option<u32>,
        /// `delay`.
        delay_ms: u64,
    },
    /// `exponential-delay`: restarts with increasing delays, which are reset once the job has run for a while.
    ExponentialDelay(Backoff),
    /// `failure-rate`: restarts unless there are too many failures within an interval.
    FailureRate {
        /// `max-failures-per-interval`: the job fails if it has more failures than this within the interval.
        failures_max: u32,
        /// `failure-rate-interval`.
        interval_ms: u64,
        /// `delay`.
        delay_ms: u64,
    },
}

/// The parameters of the `exponential-delay` strategy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// `initial-backoff`: the delay after the first failure.
    pub initial_ms: u64,
    /// `max-backoff`: the maximum delay, before jitter is applied.
    pub max_ms: u64,
    /// `backoff-multiplier`, in thousandths.
    pub multiplier_permille: u32,
    /// `reset-backoff-threshold`: how long an attempt must run for the delay to be reset to its initial value.
    pub reset_threshold_ms: u64,
    /// `jitter-factor`, in thousandths: the fraction by which a delay may vary in either direction, so that jobs that
    /// failed together do not restart together.
    pub jitter_permille: u32,
    /// `attempts-before-reset-backoff`: the number of restarts before the job fails, or `None` for no limit. The count
    /// is reset together with the delay.
    pub attempts_max: Option<u32>,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            initial_ms: 100,
            max_ms: 60_000,
            multiplier_permille: 1_500,
            reset_threshold_ms: 60_000,
            jitter_permille: 100,
            attempts_max: None,
        }
    }
}

impl Default for RestartStrategy {
    fn default() -> Self {
        Self::ExponentialDelay(Backoff::default())
    }
}

impl RestartStrategy {
    /// Returns the strategy's name in the configuration.
    pub fn name(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::FixedDelay { .. } => "fixed-delay",
            Self::ExponentialDelay(_) => "exponential-delay",
            Self::FailureRate { .. } => "failure-rate",
        }
    }
}
