//! Reports the health of jobs to clients and as metrics.

use weir_coordination::metadata::{CheckpointHealth, CheckpointProblem, JobRecord, State};
use weir_coordination::update::Drift;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::checkpoint_health::Status;
use weir_service::metrics::{TransientGauge, set_transient_gauges};
use weir_types::{Code, Error};

use super::context::Context;
use crate::cluster::metadata;

/// The minimum interval between updates of the job metrics.
pub(super) const PUBLISH_INTERVAL_MS: u64 = 1_000;

/// Returns a job's checkpoint health for clients, or `None` if the job has ended.
pub(super) fn health_view(state: &State, job: &JobRecord) -> Option<pb::CheckpointHealth> {
    let now = metadata::now();
    let CheckpointHealth { last_completed, consecutive_failures, problem } = state.checkpoint_health(job, now)?;
    let (status, cause) = match &problem {
        None => (Status::Ok, None),
        Some(CheckpointProblem::Failing(error)) => (Status::Failing, Some(error.into())),
        Some(CheckpointProblem::Stalled(error)) => (Status::Stalled, Some(error.into())),
    };
    Some(pb::CheckpointHealth {
        status: status.into(),
        cause,
        consecutive_failures,
        last_completed: last_completed.as_ref().map(|(snapshot, _)| snapshot.to_string()),
        last_completed_age_ms: last_completed.map(|(_, at)| now.since(at)),
    })
}

/// Returns the reason why a CDC table of a job that has not ended needs a resync.
pub(super) fn out_of_sync(cx: &Context, job: &JobRecord) -> Option<Error> {
    let drift = Drift::of(job, cx.core().counters(&job.id).filter(|_| !job.state.is_terminal())?);
    cx.replication_problem(&job.id).cloned().or(drift.into_warning())
}

/// Replaces all per-job metrics, which removes those of ended jobs. `gauges` are the leader's other metrics.
pub(super) fn publish_health(cx: &Context, mut gauges: Vec<TransientGauge>) {
    let now = metadata::now();
    let mut unhealthy = Vec::new();
    cx.state(|state| {
        for job in cx.core().jobs().filter_map(|(job, _)| state.jobs.get(job)) {
            let Some(health) = state.checkpoint_health(job, now) else { continue };
            let gauge = |name, value| TransientGauge { name, labels: vec![("job_id", job.id.to_string())], value };
            let since = health.last_completed.map_or(job.submitted_at, |(_, at)| at);
            gauges.push(gauge("weir_job_checkpoint_age_seconds", now.since(since) as f64 / 1e3));
            gauges.push(gauge("weir_job_checkpoint_consecutive_failures", f64::from(health.consecutive_failures)));
            let problem =
                health.problem.map(|(CheckpointProblem::Failing(cause) | CheckpointProblem::Stalled(cause))| cause);
            let cause = problem.or_else(|| out_of_sync(cx, job)).or_else(|| state.schedule_failure(job).cloned());
            unhealthy.extend(cause.map(|cause| unhealthy_gauge(job, cause.code)));
        }
        for job in state.jobs.values().filter(|job| state.awaits_repair(job, now)) {
            unhealthy.push(unhealthy_gauge(job, job.failures.last().map_or(Code::Internal, |failure| failure.code)));
        }
    });
    publish(gauges, unhealthy);
}

fn unhealthy_gauge(job: &JobRecord, cause: Code) -> TransientGauge {
    let labels = vec![("job_id", job.id.to_string()), ("cause", cause.to_string())];
    TransientGauge { name: "weir_job_unhealthy", labels, value: 1.0 }
}

/// Removes the metrics of all jobs, for a JobManager that no longer leads.
pub(crate) fn clear_health() {
    publish(Vec::new(), Vec::new());
}

/// Publishes the count together with the jobs' gauges, so that every scrape finds them in agreement.
fn publish(mut gauges: Vec<TransientGauge>, unhealthy: Vec<TransientGauge>) {
    gauges.push(TransientGauge { name: "weir_jobs_unhealthy", labels: Vec::new(), value: unhealthy.len() as f64 });
    gauges.extend(unhealthy);
    set_transient_gauges(gauges);
}
