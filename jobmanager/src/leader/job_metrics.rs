//! Exports the diagnosis of jobs as Prometheus series with job and operator labels.
//!
//! Invariant: the number of series and the length of their labels are bounded, however many jobs and subtasks run.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use weir_coordination::diagnosis::{Diagnosis, Measurements, OperatorDiagnosis, RowTotals};
use weir_coordination::metadata::JobRecord;
use weir_service::metrics::Collector;

/// The maximum number of jobs that have series.
const JOBS_MAX: usize = 2_000;
/// The maximum number of operators that have series, in all jobs.
const OPERATORS_MAX: usize = 2_000;
/// The maximum length of a label value, in characters.
const LABEL_CHARACTERS_MAX: usize = 80;

/// The end of a metric's name, and the function that returns its value.
type MetricFamily = (&'static str, fn(&Measurements, &RowTotals) -> Option<f64>);

/// The metrics that exist for both jobs and operators.
const FAMILIES: [MetricFamily; 15] = [
    ("rows_in_total", |_, totals| Some(totals.rows_in as f64)),
    ("rows_out_total", |_, totals| Some(totals.rows_out as f64)),
    ("late_rows_total", |_, totals| Some(totals.late_rows as f64)),
    ("skipped_rows_total", |_, totals| Some(totals.bad_rows.skipped as f64)),
    ("nulled_rows_total", |_, totals| Some(totals.bad_rows.nulled as f64)),
    ("dead_letters_total", |_, totals| Some(totals.bad_rows.dead_letters as f64)),
    ("expired_rows_total", |_, totals| Some(totals.expiry.expired_rows as f64)),
    ("unmatched_changes_total", |_, totals| Some(totals.expiry.unmatched_changes as f64)),
    ("busy_ratio", |current, _| Some(current.busy)),
    ("backpressured_ratio", |current, _| Some(current.backpressured)),
    ("lag_records", |current, _| current.lag.map(|lag| lag as f64)),
    ("watermark_delay_seconds", |current, _| current.watermark_delay_ms.map(|ms| ms as f64 / 1e3)),
    ("skew_ratio", |current, _| current.skew),
    ("state_bytes", |current, _| Some(current.state_bytes as f64)),
    ("spilled_bytes", |current, _| Some(current.disk_bytes as f64)),
];

/// The series of all jobs. The oldest job comes first, so that a new job never displaces the series of another.
pub(super) struct JobMetrics(pub(super) Vec<JobSeries>);

/// The labels and values of one job.
pub(super) struct JobSeries {
    labels: String,
    failures: u32,
    diagnosis: Arc<Diagnosis>,
}

impl JobSeries {
    pub(super) fn new(job: &JobRecord, diagnosis: Arc<Diagnosis>) -> Self {
        // Prometheus sets the label `job` itself, and its Kubernetes configurations set `namespace`.
        let labels =
            format!("job_id=\"{}\",job_name={},job_namespace={}", job.id, quoted(&job.name), quoted(&job.namespace));
        Self { labels, failures: job.failures.total, diagnosis }
    }
}

impl Collector for JobMetrics {
    fn render(&self, text: &mut String) {
        let exported = &self.0[..self.0.len().min(JOBS_MAX)];
        let mut omitted = self.0.len() - exported.len();
        let mut jobs = Vec::new();
        let mut operators = Vec::new();
        let mut findings = BTreeSet::new();
        for JobSeries { labels, diagnosis, .. } in exported {
            jobs.push((labels.clone(), &diagnosis.measurements, &diagnosis.totals));
            findings.extend(
                diagnosis.findings.iter().map(|finding| format!("{labels},kind=\"{}\"", finding.kind.as_str())),
            );
            if operators.len() + diagnosis.operators.len() > OPERATORS_MAX {
                omitted += 1;
                continue;
            }
            for OperatorDiagnosis { node, measurements, totals } in &diagnosis.operators {
                operators.push((
                    format!("{labels},operator_id=\"{}\",operator={}", node.id, quoted(&node.name)),
                    measurements,
                    totals,
                ));
            }
        }
        for (scope, members) in [("job", jobs), ("operator", operators)] {
            for (suffix, value) in FAMILIES {
                let series =
                    members.iter().filter_map(|(labels, current, totals)| Some((labels, value(current, totals)?)));
                write_family(text, &format!("weir_{scope}_{suffix}"), series);
            }
        }
        write_family(text, "weir_job_finding", findings.iter().map(|labels| (labels, 1.0)));
        write_family(text, "weir_job_restarts_total", exported.iter().map(|job| (&job.labels, job.failures.into())));
        let _infallible =
            writeln!(text, "# TYPE weir_jobs_with_omitted_series gauge\nweir_jobs_with_omitted_series {omitted}\n");
    }
}

fn write_family<'a>(text: &mut String, name: &str, series: impl Iterator<Item = (&'a String, f64)>) {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    let _infallible = writeln!(text, "# TYPE {name} {kind}");
    for (labels, value) in series {
        let _infallible = writeln!(text, "{name}{{{labels}}} {value}");
    }
    text.push('\n');
}

/// Truncates, escapes and quotes a label value.
fn quoted(value: &str) -> String {
    let value: String = value.chars().take(LABEL_CHARACTERS_MAX).collect();
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace(char::is_control, " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped_and_truncated() {
        assert_eq!(quoted("a\"b\\c\nd"), r#""a\"b\\c d""#);
        assert_eq!(quoted(&"é".repeat(500)).chars().count(), LABEL_CHARACTERS_MAX + 2);
    }

    #[test]
    fn series_are_bounded_and_documented() {
        let job = |id| JobSeries { labels: format!("job_id=\"{id}\""), failures: 0, diagnosis: Arc::default() };
        let mut text = String::new();
        JobMetrics((0..JOBS_MAX + 3).map(job).collect()).render(&mut text);
        assert_eq!(text.matches("weir_job_rows_in_total{").count(), JOBS_MAX);
        assert!(text.contains("\nweir_jobs_with_omitted_series 3\n"));
        let page = include_str!("../../../docs/operations/metrics.md");
        for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
            assert!(page.contains(&format!("`{name}`")), "{name} is not documented");
        }
    }
}
