//! The recent measurements of a job and its operators, in a bounded amount of memory.

use std::collections::VecDeque;

use weir_types::time::Millis;

use super::{Diagnosis, Measurements};

/// The interval at which jobs are sampled.
pub const SAMPLE_INTERVAL_MS: u64 = 5_000;
/// The maximum number of samples in a series.
const SERIES_SAMPLES_MAX: usize = 120;
/// The maximum number of samples of all operators of a job. In a large job, each operator has a shorter history.
const OPERATOR_SAMPLES_MAX: usize = 16 * SERIES_SAMPLES_MAX;

/// The time series of one job.
#[derive(Debug, Default)]
pub struct History {
    job: VecDeque<Sample>,
    /// The series of the operators, in the order of [`Diagnosis::operators`].
    operators: Vec<VecDeque<Sample>>,
}

/// The measurements at one time, with the precision that a chart needs.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(missing_docs, reason = "the fields are those of Measurements")]
pub struct Sample {
    pub at: Millis,
    pub rows_in_per_second: f32,
    pub rows_out_per_second: f32,
    pub busy: f32,
    pub backpressured: f32,
    pub lag: Option<f32>,
    pub watermark_delay_ms: Option<f32>,
    pub skew: Option<f32>,
    /// The size of the state in memory and on disk.
    pub state_bytes: f32,
}

impl History {
    /// Appends a sample to each series, and evicts the oldest ones.
    pub fn record(&mut self, at: Millis, diagnosis: &Diagnosis) {
        append(&mut self.job, SERIES_SAMPLES_MAX, at, &diagnosis.measurements);
        self.operators.resize_with(diagnosis.operators.len(), VecDeque::new);
        for (series, operator) in self.operators.iter_mut().zip(&diagnosis.operators) {
            let capacity = (OPERATOR_SAMPLES_MAX / diagnosis.operators.len()).clamp(1, SERIES_SAMPLES_MAX);
            append(series, capacity, at, &operator.measurements);
        }
    }

    /// Returns the job's samples that are newer than `since`, oldest first.
    pub fn of_job(&self, since: Millis) -> impl Iterator<Item = &Sample> {
        self.job.iter().filter(move |sample| sample.at > since)
    }

    /// Like [`History::of_job`], for the operator with this index in [`Diagnosis::operators`].
    pub fn of_operator(&self, index: usize, since: Millis) -> impl Iterator<Item = &Sample> {
        self.operators.get(index).into_iter().flatten().filter(move |sample| sample.at > since)
    }
}

fn append(series: &mut VecDeque<Sample>, capacity: usize, at: Millis, current: &Measurements) {
    // Keep the series in order if the clock was set back.
    while series.back().is_some_and(|last| last.at >= at) {
        series.pop_back();
    }
    if series.len() >= capacity {
        series.pop_front();
    }
    series.push_back(Sample {
        at,
        rows_in_per_second: current.rows_in_per_second as f32,
        rows_out_per_second: current.rows_out_per_second as f32,
        busy: current.busy as f32,
        backpressured: current.backpressured as f32,
        lag: current.lag.map(|lag| lag as f32),
        watermark_delay_ms: current.watermark_delay_ms.map(|ms| ms as f32),
        skew: current.skew.map(|skew| skew as f32),
        state_bytes: current.state_bytes.saturating_add(current.disk_bytes) as f32,
    });
}
