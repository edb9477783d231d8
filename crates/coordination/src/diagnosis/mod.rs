//! Diagnoses a job: derives rates and ratios from its subtasks' reports, and finds out why it is slow or has no output.
//!
//! A [`JobTracker`] receives every heartbeat, [`diagnose`] evaluates it, and a [`History`] keeps earlier results. Only
//! the autoscaler acts on a diagnosis. Findings never contain record data, so every viewer may read them.

mod bad_rows;
mod delays;
mod finding;
mod history;
mod measurements;
mod output;
mod recorded;
mod speed;
mod topology;
mod tracker;

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Code;
use weir_types::control::SubtaskProgress;
use weir_types::deployment::Placement;
use weir_types::event_time::CLOCK_SKEW_MS;
use weir_types::ids::{Attempt, ChainId, OperatorId, SubtaskIndex};
use weir_types::time::Millis;

use crate::checkpoint::SubtaskKey;
use crate::leader::JobCounters;
pub use delays::{DelayTracker, build_progress};
pub use finding::{Finding, FindingKind, Severity};
pub use history::{History, SAMPLE_INTERVAL_MS, Sample};
pub use measurements::{Measurements, RowTotals};
pub use recorded::{RecordedCounts, RowCounts};
pub use topology::{OperatorKind, OperatorNode};
pub use tracker::JobTracker;
use tracker::SubtaskRates;

/// The maximum number of findings for one job.
const FINDINGS_MAX: usize = 8;

/// The leader's knowledge of a job, other than its subtasks' reports.
#[derive(Clone, Debug)]
pub struct JobStatus<'a> {
    /// The wall-clock time.
    pub now: Millis,
    /// The attempt that is running. If there is none, only the row totals are known.
    pub running: Option<Attempt>,
    /// The slots of the subtasks.
    pub placements: &'a [Placement],
    /// The resources that the job is waiting for.
    pub waiting_for: Vec<String>,
    /// The code of a failure that has recently restarted the job.
    pub recent_failure: Option<Code>,
    /// The reason why checkpoints do not complete.
    pub checkpoint_problem: Option<Code>,
    /// The error of the latest scheduled savepoint, if it has failed.
    pub schedule_failure: Option<Code>,
}

/// What a job is doing, and what prevents it from doing more.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Diagnosis {
    /// The measurements of the job. Its input is that of the sources, and its output that of the sinks.
    pub measurements: Measurements,
    /// The job's row counts over all attempts.
    pub totals: RowTotals,
    /// The findings, most important first.
    pub findings: Vec<Finding>,
    /// The operators, in topological order.
    pub operators: Vec<OperatorDiagnosis>,
    /// The measurements of each running subtask that has reported.
    pub subtasks: BTreeMap<SubtaskKey, Measurements>,
    /// See [`JobStatus::waiting_for`].
    pub waiting_for: Vec<String>,
    /// All sources that cannot reach their input. The findings may name only some of them.
    pub unreachable_sources: BTreeSet<OperatorId>,
}

/// An operator with the combined measurements of its subtasks.
#[derive(Clone, Debug, PartialEq)]
pub struct OperatorDiagnosis {
    /// The operator.
    pub node: OperatorNode,
    /// Its current measurements.
    pub measurements: Measurements,
    /// Its row counts over all attempts.
    pub totals: RowTotals,
}

/// The latest report of a running subtask, with its rates.
struct SubtaskReport<'a> {
    progress: &'a SubtaskProgress,
    rates: SubtaskRates,
}

/// The data from which findings are derived.
struct Evidence<'a> {
    operators: Vec<OperatorDiagnosis>,
    subtasks: BTreeMap<SubtaskKey, SubtaskReport<'a>>,
    /// The part of each operator's late rows whose input its totals do not count.
    earlier_late_rows: BTreeMap<OperatorId, u64>,
}

/// Diagnoses a job that consists of `operators`, which must be in topological order.
pub fn diagnose(
    operators: Vec<OperatorNode>,
    status: &JobStatus<'_>,
    reports: Option<(&JobCounters, &JobTracker)>,
) -> Diagnosis {
    let mut evidence = Evidence {
        operators: Vec::with_capacity(operators.len()),
        subtasks: BTreeMap::new(),
        earlier_late_rows: BTreeMap::new(),
    };
    if let Some((counters, tracker)) = reports {
        for (key, progress) in counters.iter().filter(|(_, progress)| Some(progress.subtask.attempt) == status.running)
        {
            if let Some(rates) = tracker.rates(progress) {
                evidence.subtasks.insert(*key, SubtaskReport { progress, rates });
            }
        }
    }
    for node in operators {
        let measurements = Measurements::of_operator(&node, evidence.subtasks_of(node.chain), status.now);
        let totals = reports.map(|(_, tracker)| tracker.totals(node.id)).unwrap_or_default();
        evidence.earlier_late_rows.extend(reports.map(|(_, tracker)| (node.id, tracker.earlier(node.id).late_rows)));
        evidence.operators.push(OperatorDiagnosis { node, measurements, totals });
    }
    let slot = speed::busiest_slot(&evidence, status.placements);
    let measurements = Measurements::of_job(&evidence.operators, slot.busy, status.now);
    let mut findings = status_findings(status);
    findings.extend(bad_rows::findings(&evidence));
    let is_measured = evidence.subtasks.len() == status.placements.len()
        && evidence.subtasks.values().all(|subtask| subtask.rates.is_representative);
    if status.running.is_some() && is_measured {
        findings.extend(output::findings(&evidence, status.now));
        findings.extend(speed::findings(&evidence, &slot, &measurements));
    }
    findings.sort_by_key(|finding| (finding.severity, finding.kind));
    findings.truncate(FINDINGS_MAX);
    let subtasks =
        evidence.subtasks.iter().map(|(key, report)| (*key, Measurements::of_subtask(report, status.now))).collect();
    let outages = evidence.operators.iter().filter_map(|operator| output::unavailable(&evidence, operator));
    Diagnosis {
        waiting_for: status.waiting_for.clone(),
        unreachable_sources: outages.filter_map(|finding| finding.operator).collect(),
        measurements,
        totals: RowTotals::of_job(&evidence.operators),
        findings,
        operators: evidence.operators,
        subtasks,
    }
}

impl<'a> Evidence<'a> {
    fn subtasks_of(&self, chain: ChainId) -> impl Iterator<Item = &SubtaskReport<'a>> + Clone {
        self.subtasks.range((chain, SubtaskIndex(0))..=(chain, SubtaskIndex(u32::MAX))).map(|(_, report)| report)
    }

    fn operator(&self, id: OperatorId) -> Option<&OperatorDiagnosis> {
        self.operators.iter().find(|operator| operator.node.id == id)
    }
}

/// Returns how far a watermark is ahead of the clock, if clock skew does not explain it.
fn lead_ms(watermark_ms: i64, now: Millis) -> Option<u64> {
    let lead_ms = watermark_ms.saturating_sub_unsigned(now.0);
    (lead_ms > CLOCK_SKEW_MS).then_some(lead_ms.unsigned_abs())
}

fn status_findings(status: &JobStatus<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !status.waiting_for.is_empty() {
        let message = format!("The job is waiting for {}.", status.waiting_for.join("; "));
        let advice = "It continues by itself afterwards. `weir cluster status` shows the free slots and the servers.";
        findings.push(Finding::new(FindingKind::Waiting, message, advice));
    }
    if let Some(code) = status.recent_failure {
        let message = format!("The job has recently failed with {code}, and each restart repeats work.");
        findings.push(Finding::new(FindingKind::Restarting, message, "The job's list of failures has the cause."));
    }
    if let Some(code) = status.checkpoint_problem {
        let message = format!("Checkpoints do not complete ({code}), so exactly-once output is not committed.");
        let advice = "Run `weir snapshots explain` on the latest checkpoint.";
        findings.push(Finding::new(FindingKind::CheckpointsFailing, message, advice));
    }
    if let Some(code) = status.schedule_failure {
        let message = format!("The latest scheduled savepoint has failed ({code}).");
        findings.push(Finding::new(FindingKind::ScheduleFailing, message, "`weir snapshots list` has the cause."));
    }
    findings
}

#[cfg(test)]
mod tests;
