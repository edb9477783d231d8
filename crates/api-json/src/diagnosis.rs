//! Views of a job's diagnosis.

use weir_proto::pb::client::v1 as pb;

use crate::{list, optional};

views! {
    /// What a job is doing, and what prevents it from doing more.
    JobDiagnosis(job: &pb::JobDiagnosis) {
        measurements: Option<Measurements> = optional(&job.measurements),
        totals: Option<RowTotals> = optional(&job.totals),
        /// The most important one first.
        findings: Vec<Finding> = list(&job.findings),
        /// In topological order.
        operators: Vec<OperatorDiagnosis> = list(&job.operators),
        edges: Vec<OperatorEdge> = list(&job.edges),
        /// Oldest first; empty unless it was requested.
        history: Vec<HistorySample> = list(&job.history),
    }

    /// The part of a diagnosis that job lists show.
    JobActivity(job: &pb::JobActivity) {
        measurements: Option<Measurements> = optional(&job.measurements),
        totals: Option<RowTotals> = optional(&job.totals),
        /// The most important one.
        finding: Option<Finding> = optional(&job.finding),
    }

    /// The current measurements of a job, an operator or a subtask. Rates and ratios cover the last 5 to 10 seconds.
    Measurements(current: &pb::Measurements) {
        rows_in_per_second: f64 = current.rows_in_per_second,
        rows_out_per_second: f64 = current.rows_out_per_second,
        late_rows_per_second: f64 = current.late_rows_per_second,
        /// The fraction of time spent computing.
        busy: f64 = current.busy,
        /// The fraction of time spent waiting for other subtasks, sinks or the disk.
        backpressured: f64 = current.backpressured,
        /// The records that sources have left to read, if they can tell.
        lag: Option<u64> = current.lag,
        watermark_ms: Option<i64> = current.watermark_ms,
        /// How far the watermark is behind the JobManager's clock.
        watermark_delay_ms: Option<u64> = current.watermark_delay_ms,
        /// The highest input rate of a subtask, divided by the mean.
        skew: Option<f64> = current.skew,
        /// In memory.
        state_bytes: u64 = current.state_bytes,
        /// Spilled.
        disk_bytes: u64 = current.disk_bytes,
    }

    /// Row counts over all attempts of a job. Rows that are processed again after a restart count again.
    RowTotals(totals: &pb::RowTotals) {
        rows_in: u64 = totals.rows_in,
        rows_out: u64 = totals.rows_out,
        late_rows: u64 = totals.late_rows,
        /// Malformed records and failed rows that were dropped.
        skipped_rows: u64 = totals.skipped_rows,
        /// Records in which a value was replaced with NULL.
        nulled_rows: u64 = totals.nulled_rows,
        /// Malformed records and failed rows that were written to another table.
        dead_letters: u64 = totals.dead_letters,
        /// Rows or keys that a TTL has removed from memory.
        expired_rows: u64 = totals.expired_rows,
        /// Updates and deletes that found no state in an operator with a TTL.
        unmatched_changes: u64 = totals.unmatched_changes,
    }

    /// A reason why a job is slow or has no output.
    Finding(finding: &pb::Finding) {
        /// See docs/operations/diagnosis.md.
        kind: String = finding.kind.clone(),
        /// INFO or WARNING.
        severity: String = finding.severity.clone(),
        message: String = finding.message.clone(),
        advice: String = finding.advice.clone(),
        /// The id of the operator concerned.
        operator: Option<u32> = finding.operator,
        /// The index of the subtask concerned.
        subtask: Option<u32> = finding.subtask,
    }

    /// An operator with the measurements of all its subtasks.
    OperatorDiagnosis(operator: &pb::OperatorDiagnosis) {
        id: u32 = operator.id,
        chain: u32 = operator.chain,
        name: String = operator.name.clone(),
        /// Such as Source, Calc, Join or Sink.
        kind: String = operator.kind.clone(),
        uid: Option<String> = operator.uid.clone(),
        parallelism: u32 = operator.parallelism,
        measurements: Option<Measurements> = optional(&operator.measurements),
        totals: Option<RowTotals> = optional(&operator.totals),
        /// Oldest first; empty unless it was requested.
        history: Vec<HistorySample> = list(&operator.history),
    }

    /// A flow of rows between two operators.
    OperatorEdge(edge: &pb::OperatorEdge) {
        from: u32 = edge.from,
        to: u32 = edge.to,
        /// 1 for the right side of a join, and 0 otherwise.
        input: u32 = edge.input,
        /// CHAINED, FORWARD, HASH or REBALANCE.
        exchange: String = edge.exchange.clone(),
        /// The edge carries late rows instead of results.
        late: bool = edge.late,
        /// The edge carries dead letters instead of results.
        dead_letters: bool = edge.dead_letters,
    }

    /// Earlier measurements, with a precision of seven digits.
    HistorySample(sample: &pb::HistorySample) {
        at_ms: u64 = sample.at_ms,
        rows_in_per_second: f64 = sample.rows_in_per_second,
        rows_out_per_second: f64 = sample.rows_out_per_second,
        busy: f64 = sample.busy,
        backpressured: f64 = sample.backpressured,
        lag: Option<u64> = sample.lag,
        watermark_delay_ms: Option<u64> = sample.watermark_delay_ms,
        skew: Option<f64> = sample.skew,
        /// In memory and on disk.
        state_bytes: u64 = sample.state_bytes,
    }
}
