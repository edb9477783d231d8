//! The JSON representation of a job's diagnosis.

use serde_json::{Value, json};

use crate::pb::client::v1 as pb;

/// Returns a job's diagnosis as JSON.
pub fn diagnosis(job: &pb::JobDiagnosis) -> Value {
    json!({
        "measurements": job.measurements.as_ref().map(measurements),
        "totals": job.totals.as_ref().map(totals),
        "findings": job.findings.iter().map(finding).collect::<Value>(),
        "operators": job.operators.iter().map(operator).collect::<Value>(),
        "edges": job.edges.iter().map(edge).collect::<Value>(),
        "history": job.history.iter().map(sample).collect::<Value>(),
    })
}

pub(super) fn activity(job: &pb::JobActivity) -> Value {
    json!({
        "measurements": job.measurements.as_ref().map(measurements),
        "totals": job.totals.as_ref().map(totals),
        "finding": job.finding.as_ref().map(finding),
    })
}

pub(super) fn measurements(current: &pb::Measurements) -> Value {
    json!({
        "rows_in_per_second": current.rows_in_per_second,
        "rows_out_per_second": current.rows_out_per_second,
        "late_rows_per_second": current.late_rows_per_second,
        "busy": current.busy,
        "backpressured": current.backpressured,
        "lag": current.lag,
        "watermark_ms": current.watermark_ms,
        "watermark_delay_ms": current.watermark_delay_ms,
        "skew": current.skew,
        "state_bytes": current.state_bytes,
        "disk_bytes": current.disk_bytes,
    })
}

fn totals(totals: &pb::RowTotals) -> Value {
    json!({
        "rows_in": totals.rows_in,
        "rows_out": totals.rows_out,
        "late_rows": totals.late_rows,
    })
}

fn finding(finding: &pb::Finding) -> Value {
    json!({
        "kind": finding.kind,
        "severity": finding.severity,
        "message": finding.message,
        "advice": finding.advice,
        "operator": finding.operator,
        "subtask": finding.subtask,
    })
}

fn operator(operator: &pb::OperatorDiagnosis) -> Value {
    json!({
        "id": operator.id,
        "chain": operator.chain,
        "name": operator.name,
        "kind": operator.kind,
        "uid": operator.uid,
        "parallelism": operator.parallelism,
        "measurements": operator.measurements.as_ref().map(measurements),
        "totals": operator.totals.as_ref().map(totals),
        "history": operator.history.iter().map(sample).collect::<Value>(),
    })
}

fn edge(edge: &pb::OperatorEdge) -> Value {
    json!({
        "from": edge.from,
        "to": edge.to,
        "input": edge.input,
        "exchange": edge.exchange,
        "late": edge.late,
    })
}

fn sample(sample: &pb::HistorySample) -> Value {
    json!({
        "at_ms": sample.at_ms,
        "rows_in_per_second": sample.rows_in_per_second,
        "rows_out_per_second": sample.rows_out_per_second,
        "busy": sample.busy,
        "backpressured": sample.backpressured,
        "lag": sample.lag,
        "watermark_delay_ms": sample.watermark_delay_ms,
        "skew": sample.skew,
        "state_bytes": sample.state_bytes,
    })
}
