//! Formats the diagnosis of a job: its findings and the measurements of its operators.

use weir_proto::pb::client::v1 as pb;
use weir_service::escape::one_line;

use super::show::chain_name;
use crate::output::{self, bytes, count};
use crate::time;

/// Formats a finding and its advice as two lines.
pub(crate) fn finding_text(finding: &pb::Finding) -> String {
    let label = if finding.severity == "WARNING" { "Problem" } else { "Note" };
    format!("{label}: {}\nHint: {}\n", one_line(&finding.message), finding.advice)
}

/// Formats the findings, except those for which `weir job show` has a more detailed section.
pub(super) fn findings_text(diagnosis: &pb::JobDiagnosis) -> String {
    let has_section = |kind: &str| {
        matches!(kind, "WAITING" | "RESTARTING" | "CHECKPOINTS_FAILING" | "SCHEDULE_FAILING" | "SOURCE_UNAVAILABLE")
    };
    let findings = diagnosis.findings.iter().filter(|finding| !has_section(&finding.kind));
    findings.map(|finding| "\n".to_owned() + &finding_text(finding)).collect()
}

/// Formats the table of operators, followed by an empty line.
pub(super) fn operators_table(diagnosis: &pb::JobDiagnosis) -> String {
    let rows = diagnosis.operators.iter().map(|operator| {
        let current = operator.measurements.unwrap_or_default();
        vec![
            format!("[{}] {}", operator.id, chain_name(&operator.name)),
            count(operator.totals.unwrap_or_default().rows_out),
            rate(current.rows_in_per_second),
            rate(current.rows_out_per_second),
            percent(current.busy),
            percent(current.backpressured),
            current.lag.map(count).unwrap_or_default(),
            current.watermark_delay_ms.map(time::duration).unwrap_or_default(),
            current.skew.map(|skew| format!("{skew:.1}")).unwrap_or_default(),
            bytes(current.state_bytes.saturating_add(current.disk_bytes)),
        ]
    });
    let header = ["operator", "rows out", "in/s", "out/s", "busy", "backpressured", "lag", "delay", "skew", "state"];
    output::table(&header, &[1, 2, 3, 4, 5, 6, 7, 8, 9], rows) + "\n"
}

/// Formats a fraction as a percentage.
pub(super) fn percent(fraction: f64) -> String {
    format!("{:.0}%", fraction * 100.0)
}

fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 10.0 { format!("{per_second:.1}") } else { count(per_second.round() as u64) }
}
