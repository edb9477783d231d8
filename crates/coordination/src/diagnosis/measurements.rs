//! Combines the rates of subtasks into the measurements of operators and jobs.

use weir_types::load::{BadRows, ExpiryCounts};
use weir_types::time::Millis;

use super::{OperatorDiagnosis, OperatorKind, OperatorNode, SubtaskReport};

/// The current measurements of a job, an operator or a subtask.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measurements {
    /// The input rate.
    pub rows_in_per_second: f64,
    /// The output rate.
    pub rows_out_per_second: f64,
    /// The rate of late rows.
    pub late_rows_per_second: f64,
    /// The fraction of time spent computing, in an operator's busiest subtask or in a job's busiest slot.
    pub busy: f64,
    /// The highest fraction of time that a subtask waited for downstream subtasks, for sinks or for the disk.
    pub backpressured: f64,
    /// The number of records that sources have left to read, if it is known. For an operator other than a source, it is
    /// the number of rows that wait for an external system.
    pub lag: Option<u64>,
    /// The lowest watermark. `None` before the first one and after the end of the input.
    pub watermark_ms: Option<i64>,
    /// How far the watermark is behind the clock.
    pub watermark_delay_ms: Option<u64>,
    /// The highest input rate of a subtask, divided by the mean. `None` without input or with only one subtask.
    pub skew: Option<f64>,
    /// The size of the in-memory state.
    pub state_bytes: u64,
    /// The size of the spilled state.
    pub disk_bytes: u64,
}

/// Row counts over all attempts. Rows that are processed again after a restart count again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowTotals {
    /// The number of input rows.
    pub rows_in: u64,
    /// The number of output rows.
    pub rows_out: u64,
    /// The number of late rows.
    pub late_rows: u64,
    /// The number of malformed records and failed rows.
    pub bad_rows: BadRows,
    /// The effects of a TTL since the current leader was elected.
    pub expiry: ExpiryCounts,
}

impl Measurements {
    pub(super) fn of_subtask(SubtaskReport { progress, rates }: &SubtaskReport<'_>, now: Millis) -> Self {
        let mut all = Self::default();
        rates.operators.values().for_each(|operator| all.merge(operator));
        all.set_watermark(Some(progress.watermark_ms), now);
        Self {
            rows_in_per_second: rates.operators.values().next().map_or(0.0, |head| head.rows_in_per_second),
            rows_out_per_second: rates.rows_out_per_second,
            busy: rates.busy,
            backpressured: rates.backpressured(),
            lag: progress.lag,
            ..all
        }
    }

    pub(super) fn of_operator<'a, 'b: 'a>(
        node: &OperatorNode,
        subtasks: impl Iterator<Item = &'a SubtaskReport<'b>> + Clone,
        now: Millis,
    ) -> Self {
        let mut all = Self::default();
        all.set_watermark(subtasks.clone().map(|subtask| subtask.progress.watermark_ms).min(), now);
        let mut highest_rate = 0.0_f64;
        for SubtaskReport { progress, rates } in subtasks {
            let Some(own) = rates.operators.get(&node.id) else { continue };
            let lag = if node.kind == OperatorKind::Source { progress.lag } else { own.lag };
            all.merge(&Self { lag, backpressured: rates.backpressured(), ..*own });
            highest_rate = highest_rate.max(own.rows_in_per_second);
        }
        if node.parallelism > 1 && highest_rate > 0.0 {
            all.skew = Some(highest_rate * f64::from(node.parallelism) / all.rows_in_per_second);
        }
        all
    }

    pub(super) fn of_job(operators: &[OperatorDiagnosis], busy: f64, now: Millis) -> Self {
        let mut all = Self::default();
        for OperatorDiagnosis { node, measurements, .. } in operators {
            all.merge(&Self {
                rows_in_per_second: if node.kind == OperatorKind::Source {
                    measurements.rows_in_per_second
                } else {
                    0.0
                },
                rows_out_per_second: if node.kind == OperatorKind::Sink {
                    measurements.rows_out_per_second
                } else {
                    0.0
                },
                lag: if node.kind == OperatorKind::Source { measurements.lag } else { None },
                ..*measurements
            });
        }
        // The watermark of a source is not used, because it includes idle subtasks, which hold nothing back.
        let timed = operators.iter().filter(|operator| operator.node.uses_event_time);
        all.set_watermark(timed.filter_map(|operator| operator.measurements.watermark_ms).min(), now);
        Self { busy, ..all }
    }

    /// Adds the rates and sizes of `part`, and keeps the higher of each ratio.
    fn merge(&mut self, part: &Self) {
        self.rows_in_per_second += part.rows_in_per_second;
        self.rows_out_per_second += part.rows_out_per_second;
        self.late_rows_per_second += part.late_rows_per_second;
        self.busy = self.busy.max(part.busy);
        self.backpressured = self.backpressured.max(part.backpressured);
        self.lag = self.lag.into_iter().chain(part.lag).reduce(u64::saturating_add);
        self.skew = self.skew.into_iter().chain(part.skew).reduce(f64::max);
        self.state_bytes = self.state_bytes.saturating_add(part.state_bytes);
        self.disk_bytes = self.disk_bytes.saturating_add(part.disk_bytes);
    }

    fn set_watermark(&mut self, watermark_ms: Option<i64>, now: Millis) {
        self.watermark_ms = watermark_ms.filter(|ms| !matches!(*ms, i64::MIN | i64::MAX));
        // A watermark in the future has no delay. A delay of zero would suggest a healthy job.
        let current = self.watermark_ms.filter(|ms| super::lead_ms(*ms, now).is_none());
        self.watermark_delay_ms = current.map(|ms| now.0.saturating_add_signed(-ms));
    }
}

impl RowTotals {
    pub(super) fn of_job(operators: &[OperatorDiagnosis]) -> Self {
        let mut all = Self::default();
        for OperatorDiagnosis { node, totals, .. } in operators {
            all.add(Self {
                rows_in: if node.kind == OperatorKind::Source { totals.rows_in } else { 0 },
                rows_out: if node.kind == OperatorKind::Sink { totals.rows_out } else { 0 },
                late_rows: totals.late_rows,
                bad_rows: totals.bad_rows,
                expiry: totals.expiry,
            });
        }
        all
    }

    pub(super) fn add(&mut self, more: Self) {
        self.rows_in = self.rows_in.saturating_add(more.rows_in);
        self.rows_out = self.rows_out.saturating_add(more.rows_out);
        self.late_rows = self.late_rows.saturating_add(more.late_rows);
        self.bad_rows = self.bad_rows.plus(more.bad_rows);
        self.expiry = self.expiry.plus(more.expiry);
    }
}
