//! Turns the cumulative counters in heartbeats into rates, and into totals that survive restarts.
//!
//! Rates use the subtask's own clock, so delayed or lost heartbeats do not distort them. The tracker keeps three
//! readings per subtask, regardless of the heartbeat interval.

use std::collections::BTreeMap;

use weir_types::control::SubtaskProgress;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::{Attempt, OperatorId};
use weir_types::load::{BadRows, OperatorProgress, SubtaskLoad};
use weir_types::update::SHADOW_SUFFIX;

use super::recorded::successor;
use super::{Measurements, RecordedCounts, RowCounts, RowTotals};
use crate::checkpoint::SubtaskKey;
use crate::metadata::JobRecord;

/// Rates cover between one and two times this period.
const WINDOW_US: u64 = 5_000_000;
/// The shortest period from which findings are derived.
const REPRESENTATIVE_US: u64 = 3_000_000;

/// The recent readings and the row totals of one job.
#[derive(Debug, Default)]
pub struct JobTracker {
    windows: BTreeMap<SubtaskKey, RateWindow>,
    totals: BTreeMap<OperatorId, RowTotals>,
    /// The counts of earlier leaders and of resumed jobs, which `totals` lacks.
    earlier: BTreeMap<OperatorId, RowCounts>,
    /// The part of `earlier` that subtasks report again if they have been running since that attempt.
    repeated: BTreeMap<OperatorId, (Attempt, RowCounts)>,
}

/// The readings at the ends of a sliding window, and the one that will become its next start.
#[derive(Debug)]
struct RateWindow {
    start: CounterReading,
    next_start: CounterReading,
    end: CounterReading,
}

#[derive(Clone, Debug)]
struct CounterReading {
    load: SubtaskLoad,
    rows_out: u64,
    lag: Option<u64>,
}

/// The activity of a subtask during its window. Times are fractions of the window.
pub(super) struct SubtaskRates {
    pub(super) is_representative: bool,
    pub(super) busy: f64,
    pub(super) output_wait: f64,
    pub(super) state_wait: f64,
    pub(super) sink_wait: f64,
    pub(super) rows_out_per_second: f64,
    /// The lag at the start of the window.
    pub(super) earlier_lag: Option<u64>,
    /// The row rates, the busy time and the state size of each operator. The head of the chain has the lowest id.
    pub(super) operators: BTreeMap<OperatorId, Measurements>,
}

impl SubtaskRates {
    pub(super) fn backpressured(&self) -> f64 {
        (self.output_wait + self.state_wait + self.sink_wait).min(1.0)
    }
}

impl RateWindow {
    /// Returns the window of a subtask at the time when it started.
    fn new(load: &SubtaskLoad) -> Self {
        let load = SubtaskLoad {
            started_in: load.started_in,
            elapsed_us: 0,
            busy_us: 0,
            output_wait_us: 0,
            state_wait_us: 0,
            sink_wait_us: 0,
            operators: Vec::new(),
            frequent_key: None,
            may_have_backlog: false,
            awaits_barrier: false,
        };
        let zero = CounterReading { load, rows_out: 0, lag: None };
        Self { start: zero.clone(), next_start: zero.clone(), end: zero }
    }
}

impl JobTracker {
    /// Creates a tracker that continues the counts of an earlier leader or, unless `is_same_job`, of a resumed job.
    pub fn continuing(graph: &JobGraph, counts: &[RecordedCounts], is_same_job: bool) -> Self {
        let mut tracker = Self::default();
        for RecordedCounts { id, uid, name, attempt, total, of_subtasks } in counts {
            let Some(id) = successor(graph, *id, uid.as_ref(), name) else { continue };
            tracker.add_earlier(id, *total);
            if is_same_job {
                tracker.repeated.insert(id, (*attempt, *of_subtasks));
            }
        }
        tracker
    }

    fn add_earlier(&mut self, operator: OperatorId, counts: RowCounts) {
        self.earlier.insert(operator, self.earlier(operator).plus(counts));
    }

    /// Returns the counts to record with a snapshot, for the operators that have any.
    pub(crate) fn recorded(&self, job: &JobRecord) -> Vec<RecordedCounts> {
        let mut running = BTreeMap::<OperatorId, RowCounts>::new();
        for placement in &job.placements {
            let Some(window) = self.windows.get(&(placement.chain, placement.index)) else { continue };
            if window.end.load.started_in == placement.started_in.unwrap_or(job.attempt) {
                for OperatorProgress { id, late_rows, bad_rows, .. } in &window.end.load.operators {
                    let sum = running.entry(*id).or_default();
                    *sum = sum.plus(RowCounts { late_rows: *late_rows, bad_rows: *bad_rows });
                }
            }
        }
        let counts = job.graph.operators.iter().filter_map(|operator| {
            let RowTotals { late_rows, bad_rows, .. } = self.totals(operator.id);
            let total = RowCounts { late_rows, bad_rows };
            (total != RowCounts::default()).then(|| RecordedCounts {
                id: operator.id,
                uid: operator.uid.clone(),
                name: operator.name.clone(),
                attempt: job.attempt,
                total,
                of_subtasks: running.get(&operator.id).copied().unwrap_or_default(),
            })
        });
        counts.collect()
    }

    /// Records the report of one subtask.
    pub fn record(&mut self, progress: &SubtaskProgress) {
        let Some(load) = &progress.load else { return };
        let key = (progress.subtask.chain, progress.subtask.index);
        let window = self.windows.entry(key).or_insert_with(|| RateWindow::new(load));
        if window.end.load.started_in != load.started_in {
            *window = RateWindow::new(load);
        }
        for OperatorProgress { id, rows_in, rows_out, late_rows, bad_rows, expiry, .. } in
            increases(&window.end.load, load)
        {
            self.totals.entry(id).or_default().add(RowTotals { rows_in, rows_out, late_rows, bad_rows, expiry });
            if let Some((attempt, repeated)) = self.repeated.get_mut(&id)
                && let Some(earlier) = self.earlier.get_mut(&id)
                && load.started_in <= *attempt
            {
                let remaining = repeated.since(RowCounts { late_rows, bad_rows });
                *earlier = earlier.since(repeated.since(remaining));
                *repeated = remaining;
            }
        }
        window.end = CounterReading { load: load.clone(), rows_out: progress.rows_out, lag: progress.lag };
        if load.elapsed_us.saturating_sub(window.next_start.load.elapsed_us) >= WINDOW_US {
            window.start = std::mem::replace(&mut window.next_start, window.end.clone());
        }
    }

    /// Moves the totals to the operators of the job's next graph, whose ids differ. The rows that a shadow has replayed
    /// are left out, as are the malformed records that the old version has counted.
    pub fn on_graph_changed(&mut self, old: &JobGraph, new: &JobGraph) {
        self.repeated.clear();
        for (id, counts) in std::mem::take(&mut self.earlier) {
            let operator = old.operator(id);
            if let Some(id) = operator.and_then(|operator| successor(new, id, operator.uid.as_ref(), &operator.name)) {
                self.add_earlier(id, counts);
            }
        }
        for (id, totals) in std::mem::take(&mut self.totals) {
            let Some(operator) = old.operator(id) else { continue };
            let original = operator.name.strip_suffix(SHADOW_SUFFIX);
            let name = original.unwrap_or(&operator.name);
            if let Some(successor) = successor(new, id, operator.uid.as_ref(), name) {
                let mut bad_rows = totals.bad_rows;
                if matches!(operator.spec, OperatorSpec::Source(_)) {
                    bad_rows = BadRows { dead_letters: bad_rows.dead_letters, ..BadRows::default() };
                }
                let bad_rows = RowTotals { bad_rows, ..RowTotals::default() };
                self.totals.entry(successor).or_default().add(if original.is_some() { bad_rows } else { totals });
            }
        }
    }

    pub(super) fn totals(&self, operator: OperatorId) -> RowTotals {
        let RowCounts { late_rows, bad_rows } = self.earlier(operator);
        let mut totals = self.totals.get(&operator).copied().unwrap_or_default();
        totals.add(RowTotals { late_rows, bad_rows, ..RowTotals::default() });
        totals
    }

    pub(super) fn earlier(&self, operator: OperatorId) -> RowCounts {
        self.earlier.get(&operator).copied().unwrap_or_default()
    }

    /// Returns the rates of the subtask whose latest report is `progress`, or `None` if it does not run yet.
    pub(super) fn rates(&self, progress: &SubtaskProgress) -> Option<SubtaskRates> {
        let load = progress.load.as_ref()?;
        let start = &self.windows.get(&(progress.subtask.chain, progress.subtask.index))?.start;
        let window_us = load.elapsed_us.saturating_sub(start.load.elapsed_us).max(1);
        let fraction =
            |now_us: u64, before_us: u64| (now_us.saturating_sub(before_us) as f64 / window_us as f64).min(1.0);
        let rate = |rows: u64| rows as f64 * 1e6 / window_us as f64;
        let busy = fraction(load.busy_us, start.load.busy_us);
        // Operators report their time after each step, so their times only apportion that of the subtask. If no step has
        // ended within the window, their times since the start are used.
        let recent: Vec<_> = increases(&start.load, load).collect();
        let weights = if recent.iter().any(|operator| operator.busy_us > 0) { &recent } else { &load.operators };
        let total_weight = weights.iter().map(|operator| operator.busy_us as f64).sum::<f64>().max(1.0);
        let operators = recent.iter().zip(weights).map(|(operator, weight)| {
            let measurements = Measurements {
                rows_in_per_second: rate(operator.rows_in),
                rows_out_per_second: rate(operator.rows_out),
                late_rows_per_second: rate(operator.late_rows),
                busy: busy * weight.busy_us as f64 / total_weight,
                state_bytes: operator.state_bytes,
                disk_bytes: operator.disk_bytes,
                lag: operator.pending_rows,
                ..Measurements::default()
            };
            (operator.id, measurements)
        });
        Some(SubtaskRates {
            is_representative: window_us >= REPRESENTATIVE_US,
            busy,
            output_wait: fraction(load.output_wait_us, start.load.output_wait_us),
            state_wait: fraction(load.state_wait_us, start.load.state_wait_us),
            sink_wait: fraction(load.sink_wait_us, start.load.sink_wait_us),
            rows_out_per_second: rate(progress.rows_out.saturating_sub(start.rows_out)),
            earlier_lag: start.lag,
            operators: operators.collect(),
        })
    }
}

/// Returns the increase of each operator's counters, with its current state size.
fn increases(earlier: &SubtaskLoad, later: &SubtaskLoad) -> impl Iterator<Item = OperatorProgress> {
    later.operators.iter().enumerate().map(|(index, now)| {
        let before = earlier.operators.get(index).copied().unwrap_or(OperatorProgress::new(now.id));
        OperatorProgress {
            rows_in: now.rows_in.saturating_sub(before.rows_in),
            rows_out: now.rows_out.saturating_sub(before.rows_out),
            late_rows: now.late_rows.saturating_sub(before.late_rows),
            bad_rows: now.bad_rows.since(before.bad_rows),
            expiry: now.expiry.since(before.expiry),
            busy_us: now.busy_us.saturating_sub(before.busy_us),
            ..*now
        }
    })
}
