//! Averages the observations of one job attempt.

use std::collections::VecDeque;

use weir_types::autoscaler::AutoscalerOptions;

use super::{Observation, Reason};

/// The number of intervals into which a window is divided at most, which bounds its memory.
const INTERVALS_MAX: u64 = 120;

/// The recent observations of one attempt.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The first observation of the attempt, from which its stabilization is counted.
    first: Option<Observation>,
    observations: VecDeque<Observation>,
}

/// The load of a job during a whole window.
pub(super) struct Load {
    pub(super) rows_per_second: f64,
    pub(super) busy: f64,
    pub(super) backpressured: f64,
    /// The fraction of time in which the busiest slot would compute if the job read its input as it arrives.
    pub(super) utilization: f64,
    /// The additional fraction that reading the lag in the catch-up time takes.
    pub(super) catch_up: f64,
    pub(super) has_backlog: bool,
    /// The latest obstacle, if at least half of the observations have one.
    pub(super) obstacle: Option<Reason>,
}

impl Window {
    /// Adds an observation, and returns the load if the window is complete.
    pub(super) fn record(&mut self, now: Observation, options: &AutoscalerOptions) -> Option<Load> {
        if self.first.is_some_and(|first| (first.attempt, first.parallelism) != (now.attempt, now.parallelism)) {
            *self = Self::default();
        }
        let age_ms = |earlier: &Observation| now.at_ms.saturating_sub(earlier.at_ms);
        if age_ms(self.first.get_or_insert(now)) < options.stabilization_ms {
            return None;
        }
        if self.observations.back().is_none_or(|last| age_ms(last) > options.window_ms / INTERVALS_MAX) {
            self.observations.push_back(now);
        }
        while self.observations.get(1).is_some_and(|second| age_ms(second) >= options.window_ms) {
            self.observations.pop_front();
        }
        let oldest = self.observations.front().filter(|oldest| age_ms(oldest) >= options.window_ms.max(1))?;
        let lag_growth = now.lag.zip(oldest.lag).map_or(0.0, |(new, old)| new as f64 - old as f64);
        Some(self.load(lag_growth / seconds(age_ms(oldest)), now.lag.unwrap_or(0) as f64, options))
    }

    fn load(&self, lag_growth_per_second: f64, lag: f64, options: &AutoscalerOptions) -> Load {
        let count = self.observations.len();
        let mean = |value: fn(&Observation) -> f64| self.observations.iter().map(value).sum::<f64>() / count as f64;
        let rows_per_second = mean(|observation| observation.rows_per_second);
        let busy = mean(|observation| observation.busy);
        let seconds_per_row = if rows_per_second > 0.0 { busy / rows_per_second } else { 0.0 };
        let mut obstacles = self.observations.iter().filter_map(|observation| observation.obstacle);
        Load {
            rows_per_second,
            busy,
            backpressured: mean(|observation| observation.backpressured),
            utilization: (busy + lag_growth_per_second * seconds_per_row).max(0.0),
            catch_up: if options.catch_up_ms > 0 { lag * seconds_per_row / seconds(options.catch_up_ms) } else { 0.0 },
            has_backlog: lag > rows_per_second * seconds(options.backlog_threshold_ms),
            obstacle: if obstacles.clone().count() * 2 >= count { obstacles.next_back() } else { None },
        }
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}
