//! Conversions of a job's diagnosis for clients.

use weir_coordination::diagnosis::{Diagnosis, Finding, Measurements, RowTotals, Sample};
use weir_types::graph::{Edge, Exchange, Output};
use weir_types::load::BadRows;

use crate::pb::client::v1 as pb;

impl From<&Diagnosis> for pb::JobActivity {
    fn from(diagnosis: &Diagnosis) -> Self {
        Self {
            measurements: Some(diagnosis.measurements.into()),
            totals: Some(diagnosis.totals.into()),
            finding: diagnosis.findings.first().map(Into::into),
        }
    }
}

impl From<Measurements> for pb::Measurements {
    fn from(measurements: Measurements) -> Self {
        let Measurements {
            rows_in_per_second,
            rows_out_per_second,
            late_rows_per_second,
            busy,
            backpressured,
            lag,
            watermark_ms,
            watermark_delay_ms,
            skew,
            state_bytes,
            disk_bytes,
        } = measurements;
        Self {
            rows_in_per_second,
            rows_out_per_second,
            late_rows_per_second,
            busy,
            backpressured,
            lag,
            watermark_ms,
            watermark_delay_ms,
            skew,
            state_bytes,
            disk_bytes,
        }
    }
}

impl From<RowTotals> for pb::RowTotals {
    fn from(RowTotals { rows_in, rows_out, late_rows, bad_rows }: RowTotals) -> Self {
        let BadRows { skipped: skipped_rows, nulled: nulled_rows, dead_letters } = bad_rows;
        Self { rows_in, rows_out, late_rows, skipped_rows, nulled_rows, dead_letters }
    }
}

impl From<&Finding> for pb::Finding {
    fn from(finding: &Finding) -> Self {
        Self {
            kind: finding.kind.as_str().to_owned(),
            severity: finding.severity.as_str().to_owned(),
            message: finding.message.clone(),
            advice: finding.advice.to_owned(),
            operator: finding.operator.map(|id| id.0),
            subtask: finding.subtask.map(|index| index.0),
        }
    }
}

impl From<&Sample> for pb::HistorySample {
    fn from(sample: &Sample) -> Self {
        Self {
            at_ms: sample.at.0,
            rows_in_per_second: sample.rows_in_per_second.into(),
            rows_out_per_second: sample.rows_out_per_second.into(),
            busy: sample.busy.into(),
            backpressured: sample.backpressured.into(),
            lag: sample.lag.map(|lag| lag as u64),
            watermark_delay_ms: sample.watermark_delay_ms.map(|ms| ms as u64),
            skew: sample.skew.map(f64::from),
            state_bytes: sample.state_bytes as u64,
        }
    }
}

impl From<&Edge> for pb::OperatorEdge {
    fn from(edge: &Edge) -> Self {
        let exchange = match edge.exchange {
            Exchange::Chained => "CHAINED",
            Exchange::Forward => "FORWARD",
            Exchange::Hash { .. } => "HASH",
            Exchange::Rebalance => "REBALANCE",
        };
        Self {
            from: edge.from.0,
            to: edge.to.0,
            input: edge.input as u32,
            exchange: exchange.to_owned(),
            late: edge.output == Output::Late,
            dead_letters: edge.output == Output::DeadLetters,
        }
    }
}
