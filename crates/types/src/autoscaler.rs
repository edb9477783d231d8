//! The `job.autoscaler.*` options of a job.

use serde::{Deserialize, Serialize};

use crate::graph::JobOptions;

/// The key under which [`JobOptions::other`] stores options that differ from the defaults.
const KEY: &str = "$autoscaler";

/// The parameters of a job's recommended parallelism. A utilization is the fraction of time in which the busiest slot
/// computes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutoscalerOptions {
    /// Whether the job is planned for automatic rescaling.
    pub is_enabled: bool,
    /// Whether an enabled autoscaler applies its recommendations.
    pub is_scaling_enabled: bool,
    /// The time after a start in which measurements are ignored.
    pub stabilization_ms: u64,
    /// The period over which measurements are averaged.
    pub window_ms: u64,
    /// The utilization at which a rescale aims.
    pub utilization_target: f64,
    /// The utilization above which the job scales up.
    pub utilization_max: f64,
    /// The utilization below which the job scales down.
    pub utilization_min: f64,
    /// The time for which the utilization must stay low before the job scales down.
    pub scale_down_interval_ms: u64,
    /// The largest fraction of the parallelism that one step removes.
    pub scale_down_factor_max: f64,
    /// The largest multiple of the parallelism that one step adds.
    pub scale_up_factor_max: f64,
    /// The time in which the job should read its lag. Zero disregards the lag.
    pub catch_up_ms: u64,
    /// A lag is a backlog if reading it takes longer than this.
    pub backlog_threshold_ms: u64,
    /// The lowest recommendation.
    pub parallelism_min: u32,
    /// The highest recommendation.
    pub parallelism_max: u32,
    /// Whether a step that has gained too little is undone.
    pub detects_ineffective_steps: bool,
    /// The fraction of the expected gain in throughput that a step must achieve.
    pub effectiveness_threshold: f64,
}

impl Default for AutoscalerOptions {
    fn default() -> Self {
        Self {
            is_enabled: false,
            is_scaling_enabled: true,
            stabilization_ms: 60_000,
            window_ms: 300_000,
            utilization_target: 0.7,
            utilization_max: 0.95,
            utilization_min: 0.45,
            scale_down_interval_ms: 1_800_000,
            scale_down_factor_max: 0.6,
            scale_up_factor_max: 100_000.0,
            catch_up_ms: 1_800_000,
            backlog_threshold_ms: 60_000,
            parallelism_min: 1,
            parallelism_max: 200,
            detects_ineffective_steps: true,
            effectiveness_threshold: 0.1,
        }
    }
}

impl AutoscalerOptions {
    /// Returns the options that a job has stored.
    pub fn of(options: &JobOptions) -> Self {
        options.other.get(KEY).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Stores the options in those of a job.
    pub fn store(self, options: &mut JobOptions) {
        if self != Self::default() {
            options.other.insert(KEY.to_owned(), serde_json::json!(self).to_string());
        }
    }
}
