//! Finds out why a job has no output, or less than expected.

use std::collections::BTreeSet;

use weir_types::event_time::IMPLAUSIBLE_LEAD_MS;
use weir_types::ids::OperatorId;
use weir_types::spelling::plural;
use weir_types::time::Millis;

use super::bad_rows::has_bad_input;
use super::finding::{duration, percent};
use super::speed::BLOCKED;
use super::{Evidence, Finding, FindingKind, OperatorDiagnosis, OperatorKind, lead_ms};

/// The fraction of late rows from which they are reported.
const LATE: f64 = 0.05;

pub(super) fn findings(evidence: &Evidence<'_>, now: Millis) -> Vec<Finding> {
    let feeds_event_time = upstream_of(evidence, |operator| operator.node.uses_event_time);
    let feeds_idle_sink = upstream_of(evidence, |operator| {
        operator.node.kind == OperatorKind::Sink && operator.measurements.rows_in_per_second == 0.0
    });
    let mut findings = Vec::new();
    for operator in &evidence.operators {
        let id = operator.node.id;
        let mut finding = unavailable(evidence, operator).or_else(|| late_rows(evidence, operator));
        if operator.node.kind == OperatorKind::Source && feeds_event_time.contains(&id) {
            findings.extend(future_watermark(evidence, operator, now));
            finding = finding.or_else(|| silent_partition(evidence, operator));
        }
        let has_ended =
            evidence.subtasks_of(operator.node.chain).all(|subtask| subtask.progress.watermark_ms == i64::MAX);
        if feeds_idle_sink.contains(&id) && !has_ended && operator.measurements.backpressured < BLOCKED {
            finding = finding.or_else(|| no_output(operator)).or_else(|| no_input(evidence, operator));
        }
        findings.extend(finding);
        findings.extend(few_late_rows(evidence, operator));
    }
    findings
}

/// Returns the operators whose results reach an operator for which `is_target` holds.
fn upstream_of(evidence: &Evidence<'_>, is_target: fn(&OperatorDiagnosis) -> bool) -> BTreeSet<OperatorId> {
    let mut upstream = BTreeSet::new();
    for operator in evidence.operators.iter().rev() {
        if is_target(operator) || upstream.contains(&operator.node.id) {
            upstream.extend(operator.node.inputs.iter().copied());
        }
    }
    upstream
}

pub(super) fn unavailable(
    evidence: &Evidence<'_>,
    OperatorDiagnosis { node, .. }: &OperatorDiagnosis,
) -> Option<Finding> {
    if node.kind != OperatorKind::Source {
        return None;
    }
    evidence.subtasks_of(node.chain).find_map(|subtask| {
        let outage = subtask.progress.warnings.iter().find(|warning| warning.code.is_retryable())?;
        let message = format!("A subtask of {} cannot reach its input ({}).", node.name, outage.code);
        let advice = "The subtask's warning has the cause. Reading resumes when the input is available again.";
        Some(
            Finding::new(FindingKind::SourceUnavailable, message, advice)
                .at(node.id, Some(subtask.progress.subtask.index)),
        )
    })
}

fn future_watermark(evidence: &Evidence<'_>, source: &OperatorDiagnosis, now: Millis) -> Option<Finding> {
    let reports = evidence.subtasks_of(source.node.chain).map(|subtask| subtask.progress);
    let splits = reports.flat_map(|report| report.splits.iter().map(move |split| (report.subtask.index, split)));
    let (index, split) = splits.max_by_key(|(_, split)| split.watermark_ms)?;
    let local_ms = source.node.clock.time_ms(i64::try_from(now.0).ok()?);
    let lead_ms = lead_ms(split.watermark_ms, Millis(u64::try_from(local_ms).ok()?))?;
    // A smaller lead is normal for local timestamps if the job does not declare their time zone.
    let drops_rows = evidence.operators.iter().any(|operator| late_rows(evidence, operator).is_some());
    if lead_ms < IMPLAUSIBLE_LEAD_MS.unsigned_abs() && !drops_rows {
        return None;
    }
    let message = format!(
        "The watermark of {} of {} is {} ahead of the clock, so rows with correct timestamps can be late.",
        split.split,
        source.node.name,
        duration(lead_ms)
    );
    let advice = "Stop the job, and add the table option 'scan.watermark.max-ahead' = '1 h'. Then restore its \
        savepoint after `SET 'execution.state-recovery.reset-watermarks-ahead' = '1 h'`.";
    Some(Finding::new(FindingKind::FutureWatermark, message, advice).at(source.node.id, Some(index)))
}

fn silent_partition(evidence: &Evidence<'_>, source: &OperatorDiagnosis) -> Option<Finding> {
    let reports = evidence.subtasks_of(source.node.chain).map(|subtask| subtask.progress);
    let splits = reports.flat_map(|report| report.splits.iter().map(move |split| (report.subtask.index, split)));
    let (index, slowest) = splits.min_by_key(|(_, split)| (split.watermark_ms, split.silent_ms.is_none()))?;
    let silent_ms = slowest.silent_ms?;
    // An idle timeout helps only if another partition is ahead, possibly in another source.
    let is_behind = evidence.subtasks.values().any(|subtask| {
        let watermarks = subtask.progress.splits.iter().map(|split| split.watermark_ms);
        watermarks.chain([subtask.progress.watermark_ms]).any(|ms| ms > slowest.watermark_ms && ms < i64::MAX)
    });
    if !is_behind && source.measurements.rows_in_per_second == 0.0 {
        return None;
    }
    let message = format!(
        "Event time is held back by {} of {}, which has delivered no records for {}.",
        slowest.split,
        source.node.name,
        duration(silent_ms)
    );
    let advice =
        "To advance without silent partitions, run `weir update` with `SET 'table.exec.source.idle-timeout' = '10 s'`.";
    Some(Finding::new(FindingKind::SilentPartition, message, advice).at(source.node.id, Some(index)))
}

fn late_rows(evidence: &Evidence<'_>, operator: &OperatorDiagnosis) -> Option<Finding> {
    let OperatorDiagnosis { node, measurements, totals } = operator;
    // Input that arrives in bursts, such as files, has no current rate most of the time.
    let (late, all) = if measurements.rows_in_per_second > 0.0 {
        (measurements.late_rows_per_second, measurements.rows_in_per_second)
    } else {
        let earlier = evidence.earlier_late_rows.get(&node.id).copied().unwrap_or(0);
        (totals.late_rows.saturating_sub(earlier) as f64, totals.rows_in as f64)
    };
    if late == 0.0 || late < all * LATE {
        return None;
    }
    let share = percent((late / all).min(1.0));
    let message = format!("{share} of the rows reach {} after the watermark has passed them.", node.name);
    let advice = "Increase the delay in `WATERMARK FOR`, and check the input for timestamps in the future.";
    Some(Finding::new(FindingKind::LateRows, message, advice).at(node.id, None))
}

fn few_late_rows(evidence: &Evidence<'_>, operator: &OperatorDiagnosis) -> Option<Finding> {
    let OperatorDiagnosis { node, totals, .. } = operator;
    if totals.late_rows == 0 || late_rows(evidence, operator).is_some() {
        return None;
    }
    let message = format!("{} has received {}.", node.name, plural(totals.late_rows, "late row"));
    let advice = "To include such rows, increase the delay in `WATERMARK FOR`.";
    Some(Finding::new(FindingKind::FewLateRows, message, advice).at(node.id, None))
}

fn no_output(OperatorDiagnosis { node, measurements, totals }: &OperatorDiagnosis) -> Option<Finding> {
    let absorbs_now = measurements.rows_in_per_second > 0.0 && measurements.rows_out_per_second == 0.0;
    let has_absorbed_all = totals.rows_in > 0 && totals.rows_out == 0;
    if !absorbs_now && !has_absorbed_all {
        return None;
    }
    let name = &node.name;
    if node.uses_event_time {
        let message = match measurements.watermark_delay_ms {
            Some(ms) => {
                format!("{name} has no result up to its watermark, which is {} behind the clock.", duration(ms))
            }
            None if measurements.watermark_ms.is_some() => {
                format!("{name} has no result up to its watermark, which is ahead of the clock.")
            }
            None => format!("{name} has received rows, but no watermark yet."),
        };
        let advice = "Event time advances only when every partition delivers rows with later timestamps.";
        return Some(Finding::new(FindingKind::AwaitingWatermark, message, advice).at(node.id, None));
    }
    let advice = match node.kind {
        OperatorKind::Source | OperatorKind::Calc => {
            "Check the WHERE or HAVING condition. A misspelt field is read as NULL."
        }
        OperatorKind::Join | OperatorKind::LookupJoin => "Check that both inputs have rows, and that their keys match.",
        OperatorKind::WindowAggregate => "A processing-time window emits its result when the clock passes its end.",
        _ => "The rows do not change its result, or it emits the result when its input ends.",
    };
    let message = format!("{name} (operator {}) has received rows, but emits none.", node.id);
    Some(Finding::new(FindingKind::NoOutput, message, advice).at(node.id, None))
}

fn no_input(evidence: &Evidence<'_>, source: &OperatorDiagnosis) -> Option<Finding> {
    let OperatorDiagnosis { node, measurements, totals } = source;
    let has_input = measurements.rows_in_per_second > 0.0 || measurements.lag.is_some_and(|lag| lag > 0);
    if node.kind != OperatorKind::Source
        || has_input
        || (totals.rows_in == 0 && has_bad_input(evidence, source))
        || evidence.subtasks_of(node.chain).any(|subtask| subtask.rates.busy >= BLOCKED)
    {
        return None;
    }
    let (state, advice) = if totals.rows_in == 0 {
        ("has not read any records", "Check that the input has committed records after the start position.")
    } else {
        ("has no new records to read", "If you expect more records, check their producer.")
    };
    Some(Finding::new(FindingKind::NoInput, format!("{} {state}.", node.name), advice).at(node.id, None))
}
