//! Connects the policy to the cluster: derives its observations and limits from a job, and sums up the wanted slots.

use weir_types::autoscaler::AutoscalerOptions;
use weir_types::ids::Parallelism;
use weir_types::job::JobState;
use weir_types::output::PUBLISHES_AT_END;
use weir_types::time::Millis;

use super::policy::{Capacity, Observation};
use super::{Autoscaler, Decision, Reason, Recommendation};
use crate::diagnosis::{Diagnosis, FindingKind};
use crate::metadata::{JobRecord, State, UpdateState, slots_needed};

/// Passes a job's latest diagnosis to its autoscaler. `slots` counts the job's own slots and the free ones.
pub fn evaluate(
    autoscaler: &mut Autoscaler,
    now: Millis,
    state: &State,
    job: &JobRecord,
    diagnosis: &Diagnosis,
    slots: usize,
) -> Decision {
    if !is_steady(job, diagnosis) {
        autoscaler.interrupt();
        let recommendation = Recommendation::unmeasured(job.parallelism_wanted.get(), Reason::Paused);
        return Decision { recommendation, rescale_to: None };
    }
    let mut options = AutoscalerOptions::of(&job.graph.options);
    options.is_enabled = is_automatic(job);
    options.parallelism_min =
        options.parallelism_min.max(job.graph.options.parallelism_min.map_or(1, Parallelism::get));
    let is_within_quota = |parallelism| {
        Parallelism::new(parallelism).is_ok_and(|parallelism| state.check_rescale_quota(&job.id, parallelism).is_ok())
    };
    let capacity = Capacity { slots: u32::try_from(slots).unwrap_or(u32::MAX), is_within_quota: &is_within_quota };
    autoscaler.observe(observation(now, job, diagnosis), &options, &capacity)
}

/// Returns whether a job's recommendations are applied. Queries and batch jobs have no checkpoint to restart from.
pub fn is_automatic(job: &JobRecord) -> bool {
    let options = AutoscalerOptions::of(&job.graph.options);
    let can_restart = !job.graph.is_query() && !job.graph.options.other.contains_key(PUBLISHES_AT_END);
    options.is_enabled && options.is_scaling_enabled && can_restart
}

/// Returns the slots that a job has, waits for, or would take if they were free.
pub fn slots_wanted(job: &JobRecord, recommendation: Option<&Recommendation>) -> u64 {
    let mut parallelism = job.parallelism_wanted.max(job.graph.options.parallelism);
    if let Some(recommendation) = recommendation
        && is_automatic(job)
    {
        parallelism = Parallelism::new(recommendation.parallelism).map_or(parallelism, |more| more.max(parallelism));
    }
    slots_needed(&job.graph, parallelism)
}

/// Returns the number of TaskManagers that provide `slots`, if they have the mean size of the `registered` ones. Without
/// any, the size is unknown, so the first one is requested.
pub fn task_managers_wanted(slots: u64, registered: &[u32]) -> u64 {
    match registered.iter().copied().map(u64::from).sum::<u64>() {
        0 => slots.min(1),
        total => slots.saturating_mul(registered.len() as u64).div_ceil(total),
    }
}

/// Returns whether a job's measurements reflect its input, and no other operation decides on its restarts.
fn is_steady(job: &JobRecord, diagnosis: &Diagnosis) -> bool {
    let is_updating =
        job.awaits_switch() || job.update_state() == Some(UpdateState::Switching) || job.pending_undo().is_some();
    let is_restoring =
        job.restore.is_some() && !job.took_snapshot && job.graph.options.checkpoint_interval_ms.is_some();
    job.state == JobState::Running
        && job.output.ending.is_none()
        && job.parallelism_wanted == job.graph.options.parallelism
        && !is_updating
        && !is_restoring
        && diagnosis.subtasks.len() == job.placements.len()
        && diagnosis.findings.iter().all(|finding| finding.kind != FindingKind::Waiting)
}

fn observation(now: Millis, job: &JobRecord, diagnosis: &Diagnosis) -> Observation {
    let busiest = diagnosis.subtasks.iter().max_by(|(_, left), (_, right)| left.busy.total_cmp(&right.busy));
    let chain = busiest.map(|((chain, _), _)| *chain);
    let source = job.sources.iter().find(|source| Some(source.chain) == chain);
    let has_finding = |kind| diagnosis.findings.iter().any(|finding| finding.kind == kind);
    let obstacle = if has_finding(FindingKind::SlowSink) {
        Some(Reason::SlowSink)
    } else if diagnosis.operators.iter().any(|operator| Some(operator.node.chain) == chain && !operator.node.can_scale)
    {
        Some(Reason::SerialOperator)
    } else {
        // More subtasks can relieve a skewed source, as long as it has splits for them.
        (has_finding(FindingKind::Skew) && source.is_none()).then_some(Reason::HotKey)
    };
    let splits = source.filter(|source| !source.has_listing_split() && !source.splits.is_empty());
    Observation {
        at_ms: now.0,
        attempt: job.attempt.0,
        parallelism: job.graph.options.parallelism.get(),
        rows_per_second: diagnosis.measurements.rows_in_per_second,
        lag: diagnosis.measurements.lag,
        busy: diagnosis.measurements.busy,
        backpressured: diagnosis.measurements.backpressured,
        obstacle,
        splits: splits.and_then(|source| u32::try_from(source.splits.len()).ok()),
    }
}

#[cfg(test)]
mod tests;
