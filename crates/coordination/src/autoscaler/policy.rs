//! The autoscaling policy of one job.
//!
//! The input rate is the rate at which the job reads, plus the growth of its lag. If 4 subtasks read 1,000 rows per
//! second while fully busy, and the lag grows by 400 per second, the utilization is 1.4. At a target of 0.7 the job
//! needs 8 subtasks, and more if it has a lag to catch up on.
//!
//! Invariant: every rescale follows a stabilization interval and a whole window of one attempt, both observed by this
//! instance. A new leader therefore needs no replicated cooldown: it starts a new one.

mod recommendation;
mod window;

use weir_types::autoscaler::AutoscalerOptions;

pub use recommendation::{Reason, Recommendation};
use window::{Load, Window};

/// The time for which a job does not scale up after a step has been undone.
const RETRY_AFTER_MS: u64 = 6 * 3_600_000;
/// The fraction of time from which waiting subtasks, and not their computation, limit a job.
const BLOCKED: f64 = 0.5;

/// The measurements of a running job at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Observation {
    pub(super) at_ms: u64,
    pub(super) attempt: u32,
    pub(super) parallelism: u32,
    /// The rate at which the sources read.
    pub(super) rows_per_second: f64,
    /// The records that the sources have left to read, if they can tell.
    pub(super) lag: Option<u64>,
    /// The fraction of time in which the busiest slot computes.
    pub(super) busy: f64,
    /// The highest fraction of time in which a subtask waits.
    pub(super) backpressured: f64,
    /// The reason why more subtasks would not help.
    pub(super) obstacle: Option<Reason>,
    /// The number of splits that the busiest chain reads, if it starts with a source that has a fixed number.
    pub(super) splits: Option<u32>,
}

/// The limits that the cluster puts on a job's parallelism.
pub(super) struct Capacity<'a> {
    /// The highest parallelism for which there are slots.
    pub(super) slots: u32,
    /// Returns whether the quotas permit a parallelism.
    pub(super) is_within_quota: &'a dyn Fn(u32) -> bool,
}

/// The result of an observation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Decision {
    /// The recommendation for users.
    pub recommendation: Recommendation,
    /// The parallelism to which the job must be rescaled now.
    pub rescale_to: Option<u32>,
}

/// A step up whose effect has not been measured yet.
#[derive(Clone, Copy, Debug)]
struct Trial {
    from: u32,
    to: u32,
    rows_per_second: f64,
}

/// A period in which the utilization has been low.
#[derive(Clone, Copy, Debug)]
struct Lull {
    since_ms: u64,
    /// The highest parallelism that the job has needed in it.
    parallelism: u32,
}

/// The autoscaling state of one job.
#[derive(Debug, Default)]
pub struct Autoscaler {
    window: Window,
    lull: Option<Lull>,
    trial: Option<Trial>,
    /// The end of the period in which the job does not scale up.
    retry_at_ms: u64,
}

impl Autoscaler {
    /// Discards the measurements, because they do not represent the job any more.
    pub(super) fn interrupt(&mut self) {
        self.window = Window::default();
        self.lull = None;
    }

    /// Records an observation, and decides on the job's parallelism.
    pub(super) fn observe(
        &mut self,
        now: Observation,
        options: &AutoscalerOptions,
        capacity: &Capacity<'_>,
    ) -> Decision {
        let current = now.parallelism;
        let Some(load) = self.window.record(now, options) else {
            self.lull = None;
            return Decision {
                recommendation: Recommendation::unmeasured(current, Reason::Measuring),
                rescale_to: None,
            };
        };
        let (mut parallelism, mut reason) = self.recommend(&now, &load, options);
        let bounded = parallelism.min(options.parallelism_max).max(options.parallelism_min);
        if bounded != parallelism {
            parallelism = bounded;
            reason = Reason::Bounded;
        }
        if parallelism > current && !(capacity.is_within_quota)(parallelism) {
            parallelism =
                (current + 1..parallelism).rfind(|lower| (capacity.is_within_quota)(*lower)).unwrap_or(current);
            reason = Reason::Quota;
        }
        let reachable = parallelism.min(capacity.slots.max(current));
        if reachable < parallelism {
            reason = Reason::TooFewSlots;
        }
        let rescales = options.is_enabled && options.is_scaling_enabled && reachable != current;
        if rescales {
            let is_trial = reachable > current && current >= options.parallelism_min;
            self.trial =
                is_trial.then_some(Trial { from: current, to: reachable, rows_per_second: load.rows_per_second });
            // This also spaces out the retries of a rescale that fails.
            self.interrupt();
        }
        let recommendation = Recommendation { parallelism, reason, utilization: Some(load.utilization) };
        Decision { recommendation, rescale_to: rescales.then_some(reachable) }
    }

    fn recommend(&mut self, now: &Observation, load: &Load, options: &AutoscalerOptions) -> (u32, Reason) {
        let current = now.parallelism;
        let lull = self.lull.take();
        let is_overloaded = load.utilization + load.catch_up > options.utilization_max;
        if let Some(trial) = self.trial.take().filter(|trial| trial.to == current)
            && (is_overloaded || load.has_backlog)
            && trial.has_failed(load, options)
        {
            self.retry_at_ms = now.at_ms.saturating_add(RETRY_AFTER_MS);
            return (trial.from, Reason::Ineffective);
        }
        if let Some(obstacle) = load.obstacle.filter(|obstacle| is_overloaded || *obstacle == Reason::SlowSink) {
            return (current, obstacle);
        }
        if is_overloaded {
            return self.scale_up(now, load, options);
        }
        if load.has_backlog {
            return (current, Reason::Backlog);
        }
        if load.backpressured >= BLOCKED {
            return (current, Reason::Waiting);
        }
        // Fewer subtasks must also absorb the time that the present ones spend waiting.
        let occupancy = load.utilization + load.backpressured;
        let factor = (occupancy / options.utilization_target + load.catch_up).max(1.0 - options.scale_down_factor_max);
        let needed = scaled(current, factor).max(by_splits(now, factor).unwrap_or(1)).max(options.parallelism_min);
        if occupancy >= options.utilization_min || needed >= current {
            return (current, Reason::Balanced);
        }
        let lull = lull.map_or(Lull { since_ms: now.at_ms, parallelism: needed }, |lull| Lull {
            parallelism: lull.parallelism.max(needed),
            ..lull
        });
        if now.at_ms.saturating_sub(lull.since_ms) < options.scale_down_interval_ms {
            self.lull = Some(lull);
            return (current, Reason::ScaleDownDelayed);
        }
        // A recommendation that is not applied follows the load from now on.
        self.lull = Some(Lull { parallelism: needed, ..lull });
        (lull.parallelism, Reason::Underused)
    }

    fn scale_up(&self, now: &Observation, load: &Load, options: &AutoscalerOptions) -> (u32, Reason) {
        let current = now.parallelism;
        if load.busy < options.utilization_min {
            return (current, Reason::Waiting);
        }
        if now.splits.is_some_and(|splits| splits <= current) {
            return (current, Reason::TooFewPartitions);
        }
        if now.at_ms < self.retry_at_ms {
            return (current, Reason::Ineffective);
        }
        let factor = load.utilization / options.utilization_target + load.catch_up;
        let needed = by_splits(now, factor).unwrap_or_else(|| scaled(current, factor));
        (needed.min(scaled(current, 1.0 + options.scale_up_factor_max)).max(current), Reason::Overloaded)
    }
}

impl Trial {
    fn has_failed(&self, load: &Load, options: &AutoscalerOptions) -> bool {
        let expected_gain = self.rows_per_second * (f64::from(self.to) / f64::from(self.from) - 1.0);
        let gain = load.rows_per_second - self.rows_per_second;
        options.detects_ineffective_steps && gain < expected_gain * options.effectiveness_threshold
    }
}

fn scaled(parallelism: u32, factor: f64) -> u32 {
    // The tolerance keeps a rounding error from adding a subtask.
    ((f64::from(parallelism) * factor - 1e-9).ceil() as u32).max(1)
}

/// Returns the lowest parallelism that divides the load of the busiest source subtask by `factor`. A split cannot be
/// shared, so 11 subtasks read 12 splits no faster than 6 do.
fn by_splits(now: &Observation, factor: f64) -> Option<u32> {
    let splits = now.splits?;
    let per_subtask = (f64::from(splits.div_ceil(now.parallelism.max(1))) / factor) as u32;
    Some(splits.div_ceil(per_subtask.max(1)))
}

#[cfg(test)]
mod tests;
