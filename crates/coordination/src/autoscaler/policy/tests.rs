//! Tests the policy against a model of a job whose input queues up when it exceeds the job's capacity.

use super::*;

const STEP_MS: u64 = 5_000;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// The rows per second that one subtask can process.
const SUBTASK_RATE: f64 = 1_000.0;
/// The time for which a rescale stops the job.
const RESTART_MS: u64 = 10_000;

struct SimulatedJob {
    autoscaler: Autoscaler,
    options: AutoscalerOptions,
    now: Observation,
    lag: f64,
    runs_from_ms: u64,
    /// The number of subtasks beyond which the throughput does not grow.
    useful_subtasks: u32,
    /// The rows per second that the sink accepts.
    sink_rate: f64,
    slots: u32,
    quota: u32,
    recommendation: Recommendation,
    rescales: Vec<u32>,
}

impl SimulatedJob {
    fn new(parallelism: u32) -> Self {
        Self {
            autoscaler: Autoscaler::default(),
            options: AutoscalerOptions { is_enabled: true, ..AutoscalerOptions::default() },
            now: Observation { parallelism, ..Observation::default() },
            lag: 0.0,
            runs_from_ms: 0,
            useful_subtasks: u32::MAX,
            sink_rate: f64::MAX,
            slots: u32::MAX,
            quota: u32::MAX,
            recommendation: Recommendation::unmeasured(parallelism, Reason::Measuring),
            rescales: Vec::new(),
        }
    }

    fn step(&mut self, input_rate: f64) {
        let seconds = STEP_MS as f64 / 1e3;
        self.now.at_ms += STEP_MS;
        self.lag += input_rate * seconds;
        if self.now.at_ms <= self.runs_from_ms {
            return self.autoscaler.interrupt();
        }
        let subtasks = f64::from(self.now.parallelism.min(self.useful_subtasks));
        let by_splits = |splits: u32| f64::from(splits) / f64::from(splits.div_ceil(self.now.parallelism));
        let capacity = SUBTASK_RATE * self.now.splits.map_or(subtasks, by_splits);
        let rate = (self.lag / seconds).min(capacity).min(self.sink_rate);
        self.lag -= rate * seconds;
        self.now.rows_per_second = rate;
        self.now.busy = rate / capacity;
        self.now.backpressured = if rate < self.sink_rate { 0.0 } else { 1.0 - self.now.busy };
        self.now.lag = Some(self.lag as u64);
        let limits = Capacity { slots: self.slots, is_within_quota: &|parallelism| parallelism <= self.quota };
        let decision = self.autoscaler.observe(self.now, &self.options, &limits);
        self.recommendation = decision.recommendation;
        if let Some(parallelism) = decision.rescale_to {
            self.rescales.push(parallelism);
            self.now.parallelism = parallelism;
            self.now.attempt += 1;
            self.runs_from_ms = self.now.at_ms + RESTART_MS;
        }
    }

    fn run(&mut self, duration_ms: u64, input_rate: f64) {
        (0..duration_ms / STEP_MS).for_each(|_| self.step(input_rate));
    }

    #[track_caller]
    fn assert_outcome(&self, rescales: &[u32], parallelism: u32, reason: Reason) {
        let Recommendation { parallelism: recommended, reason: given, .. } = self.recommendation;
        assert_eq!((self.rescales.as_slice(), recommended, given), (rescales, parallelism, reason));
    }
}

/// Returns a rate that is lowest at midnight and ten times as high at noon, with up to 10% of noise.
fn daily_rate(at_ms: u64, peak: f64) -> f64 {
    let phase = at_ms as f64 / (24 * HOUR_MS) as f64 * std::f64::consts::TAU;
    let noise = ((at_ms / MINUTE_MS).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as f64 / f64::from(1 << 24);
    peak * (0.55 - 0.45 * phase.cos()) * (0.9 + 0.2 * noise)
}

#[test]
fn a_day_with_a_tenfold_load_needs_few_rescales_and_few_spare_slots() {
    for peak_subtasks in [5.0, 10.0, 20.0] {
        let peak = peak_subtasks * SUBTASK_RATE;
        let mut job = SimulatedJob::new((peak_subtasks / 10.0 / 0.7_f64).ceil() as u32);
        let step_hours = STEP_MS as f64 / HOUR_MS as f64;
        let mut slot_hours = 0.0;
        let mut ideal_hours = 0.0;
        let mut lag_seconds_max = 0.0_f64;
        while job.now.at_ms < 24 * HOUR_MS {
            let rate = daily_rate(job.now.at_ms, peak);
            job.step(rate);
            slot_hours += f64::from(job.now.parallelism) * step_hours;
            // The ideal has the fewest slots that keep up at each moment, and rescales at no cost.
            ideal_hours += (rate / SUBTASK_RATE).ceil() * step_hours;
            lag_seconds_max = lag_seconds_max.max(job.lag / rate);
        }
        let ratio = slot_hours / ideal_hours;
        println!(
            "peak of {peak_subtasks} slots: {slot_hours:.0} slot-hours, {ratio:.2} times the ideal {ideal_hours:.0}; \
             {} rescales {:?}; largest lag {lag_seconds_max:.0} s",
            job.rescales.len(),
            job.rescales
        );
        assert!(ratio <= 1.5 && job.rescales.len() <= 12 && lag_seconds_max <= 60.0);
    }
}

#[test]
fn an_overloaded_job_reaches_its_target_in_one_step_and_catches_up() {
    let mut job = SimulatedJob::new(2);
    job.run(3 * HOUR_MS, 5_000.0);
    job.assert_outcome(&[8], 8, Reason::Balanced);
    assert_eq!(job.now.lag, Some(0));
}

#[test]
fn a_recommendation_is_applied_only_with_both_options() {
    for (is_enabled, is_scaling_enabled) in [(false, true), (true, false)] {
        let mut job = SimulatedJob::new(2);
        job.options = AutoscalerOptions { is_enabled, is_scaling_enabled, ..job.options };
        job.run(7 * MINUTE_MS, 5_000.0);
        job.assert_outcome(&[], 8, Reason::Overloaded);
    }
}

#[test]
fn a_slow_sink_causes_no_rescale() {
    let mut job = SimulatedJob::new(4);
    job.sink_rate = 1_000.0;
    job.now.obstacle = Some(Reason::SlowSink);
    job.run(3 * HOUR_MS, 5_000.0);
    job.assert_outcome(&[], 4, Reason::SlowSink);
}

#[test]
fn a_hot_key_causes_no_rescale() {
    let mut job = SimulatedJob::new(4);
    job.useful_subtasks = 1;
    job.now.obstacle = Some(Reason::HotKey);
    job.run(3 * HOUR_MS, 5_000.0);
    job.assert_outcome(&[], 4, Reason::HotKey);
}

#[test]
fn a_source_gets_no_more_subtasks_than_it_has_partitions() {
    let mut job = SimulatedJob::new(2);
    job.now.splits = Some(4);
    job.run(3 * HOUR_MS, 9_000.0);
    job.assert_outcome(&[4], 4, Reason::TooFewPartitions);
}

#[test]
fn a_step_gives_the_busiest_source_subtask_fewer_partitions() {
    let mut job = SimulatedJob::new(6);
    job.now.splits = Some(12);
    job.run(3 * HOUR_MS, 6_200.0);
    job.assert_outcome(&[12], 12, Reason::Balanced);
}

#[test]
fn a_job_scales_down_only_after_its_backlog() {
    let mut job = SimulatedJob::new(8);
    job.lag = 36e6;
    job.sink_rate = 3_100.0;
    job.options.catch_up_ms = 0;
    job.run(3 * HOUR_MS, 100.0);
    job.assert_outcome(&[], 8, Reason::Backlog);
    job.run(4 * HOUR_MS, 100.0);
    job.assert_outcome(&[6, 3, 2, 1], 1, Reason::Balanced);
}

#[test]
fn a_short_lull_causes_no_rescale() {
    let mut job = SimulatedJob::new(8);
    for _ in 0..5 {
        job.run(20 * MINUTE_MS, 5_600.0);
        job.run(20 * MINUTE_MS, 500.0);
    }
    job.assert_outcome(&[], 8, Reason::ScaleDownDelayed);
}

#[test]
fn a_step_that_gains_nothing_is_undone_and_not_repeated_for_hours() {
    let mut job = SimulatedJob::new(2);
    job.useful_subtasks = 2;
    job.run(6 * HOUR_MS, 2_100.0);
    job.assert_outcome(&[4, 2], 2, Reason::Ineffective);
    job.run(15 * MINUTE_MS, 2_100.0);
    assert_eq!(job.rescales.len(), 3);
}

#[test]
fn a_job_stays_within_its_quota_and_its_bounds() {
    let mut job = SimulatedJob::new(2);
    job.quota = 3;
    job.run(HOUR_MS, 9_000.0);
    job.assert_outcome(&[3], 3, Reason::Quota);
    job.quota = 100;
    job.options.parallelism_max = 5;
    job.run(HOUR_MS, 9_000.0);
    job.assert_outcome(&[3, 5], 5, Reason::Bounded);
}

#[test]
fn a_job_asks_for_missing_slots_and_takes_them_when_they_appear() {
    let mut job = SimulatedJob::new(2);
    job.slots = 2;
    job.run(7 * MINUTE_MS, 5_000.0);
    job.assert_outcome(&[], 8, Reason::TooFewSlots);
    job.slots = 8;
    job.step(5_000.0);
    assert_eq!(job.rescales, [8]);
}

#[test]
fn a_new_leader_measures_a_whole_window_before_it_rescales() {
    let mut job = SimulatedJob::new(2);
    for _ in 0..10 {
        job.autoscaler = Autoscaler::default();
        job.run(6 * MINUTE_MS, 2_100.0);
    }
    job.assert_outcome(&[], 2, Reason::Measuring);
    job.run(MINUTE_MS, 2_100.0);
    assert_eq!(job.rescales, [4]);
}

#[test]
fn measurements_from_before_a_restart_or_an_update_are_discarded() {
    let mut job = SimulatedJob::new(2);
    job.run(5 * MINUTE_MS, 5_000.0);
    job.now.attempt += 1;
    job.run(5 * MINUTE_MS, 5_000.0);
    job.autoscaler.interrupt();
    job.run(5 * MINUTE_MS, 5_000.0);
    job.assert_outcome(&[], 2, Reason::Measuring);
}
