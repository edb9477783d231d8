//! Reports and stops the jobs that have no script.

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Result};

use super::forecast::{self, Change};
use super::jobs::{request_id, suspend, within_timeout};
use super::plan::{self, ObservedJob, PruneStep, Pruning};
use super::report::{Action, Outcome};
use super::{ApplyRun, observe};
use crate::commands::update;
use crate::connect::{self, JobManager};

/// Reports a job that has no script, and stops it if the run prunes.
pub(super) async fn job(run: &ApplyRun<'_>, job: &pb::JobSummary, pruning: Pruning) -> Outcome {
    let mut outcome = Outcome::new("job", &job.name);
    outcome.job_id = Some(job.id.clone());
    let result = within_timeout(run, Box::pin(stop_if_pruned(run, &job.id, pruning, &mut outcome))).await;
    outcome.ended(result)
}

async fn stop_if_pruned(run: &ApplyRun<'_>, id: &str, pruning: Pruning, outcome: &mut Outcome) -> Result<()> {
    let mut failure = None;
    loop {
        let job = observe::job(run, id).await?;
        match plan::prune_step(&job, pruning) {
            PruneStep::Keep(reason) => outcome.set(Action::Keep, reason),
            PruneStep::Wait | PruneStep::Stop if run.args.plan => {
                outcome.set(Action::Stop, "with a savepoint");
                forecast::add(run, Change::Stop(forecast::job(id, None))).await?;
            }
            PruneStep::Suspend => {
                outcome.set(Action::Stop, "suspended, because it is not running");
                forecast::add(run, Change::Suspend(forecast::job(id, None))).await?;
                if !run.args.plan {
                    suspend(run, id).await?;
                }
            }
            PruneStep::Wait => {
                tokio::time::sleep(update::POLL_INTERVAL).await;
                continue;
            }
            PruneStep::Stop => {
                outcome.set(Action::Stop, "with a savepoint");
                // The job runs on, so its stop did not fail because another run was faster.
                failure.take().map_or(Ok(()), Err)?;
                match stop(run, &job).await {
                    Ok(savepoint) => outcome.set(Action::Stop, format!("with savepoint {}", savepoint.id)),
                    Err(error) if error.code == Code::FailedPrecondition => {
                        failure = Some(error);
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        return Ok(());
    }
}

/// Stops a job, and returns its savepoint.
pub(super) async fn stop(run: &ApplyRun<'_>, job: &ObservedJob) -> Result<pb::Snapshot> {
    let pb::JobSummary { id, attempt, .. } = &job.summary;
    let request = pb::StopJobRequest {
        request_id: request_id(&["Stop", id, &attempt.to_string()]),
        job: id.clone(),
        owner: run.owner.clone(),
        ..pb::StopJobRequest::default()
    };
    let stop = |mut jobmanager: JobManager, request| async move { jobmanager.stop_job(request).await };
    connect::ask(run.global, request, stop).await
}
