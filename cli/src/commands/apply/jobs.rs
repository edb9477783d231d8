//! Carries out the steps that [`super::plan`] chooses for a job.
//!
//! A request's id is derived from the state that led to it, so concurrent runs send the same request, which takes effect
//! once. The log also remembers a rejection under that id. A rejected request is therefore decided again, and is sent
//! with a new id if the state is still the same.

use std::collections::BTreeSet;

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::ApplyRun;
use super::deployment::Deployment;
use super::forecast::{self, Change};
use super::plan::{self, Observed, ObservedJob, Step};
use super::project::Project;
use super::report::{Action, Outcome};
use super::{observe, transfer};
use crate::commands::run::follow;
use crate::commands::show::job_state;
use crate::commands::update;
use crate::connect::{self, JobManager};

/// The number of requests for one job that may be rejected before the run gives up on it.
const REJECTIONS_MAX: usize = 4;

/// Makes the job `name` run its script. `changed_input` is a job whose tables it reads, and that this run changes.
/// `new_streams` are the streams that it reads and that other jobs are creating, each with that job.
pub(super) async fn deploy(
    run: &ApplyRun<'_>,
    project: &Project<'_>,
    name: &str,
    changed_input: Option<&str>,
    new_streams: &[(&str, &str)],
) -> Outcome {
    let mut outcome = Outcome::new("job", name);
    let work = async {
        let deployment = project.deployment(name).await?;
        for (stream, creator) in new_streams {
            if !run.args.plan {
                project.prepared(creator)?.await_stream(stream).await?;
            } else if project.has_job(name) {
                outcome.set(
                    Action::Wait,
                    format!("it can be checked only after job {creator} has created stream {stream}"),
                );
                return Ok(());
            }
        }
        let Some(input) = changed_input.filter(|_| run.args.plan) else {
            return converge_and_rename(run, project, &deployment, &mut outcome).await;
        };
        // A plan is made against the tables as they are now.
        if let Err(error) = &deployment.plan {
            outcome.set(
                Action::Wait,
                format!("its state and quotas can be checked only after job {input} has been deployed"),
            );
            outcome.warnings.push(format!("with the present tables: {}", error.message));
            return Ok(());
        }
        let result = converge_and_rename(run, project, &deployment, &mut outcome).await;
        outcome.warnings.push(format!("it is updated after job {input} if the columns of that job's tables change"));
        result
    };
    let result = within_timeout(run, Box::pin(work)).await;
    outcome.ended(result)
}

/// Waits until a job is running and has a checkpoint of its own, or has finished. Returns an outcome if that fails.
pub(super) async fn await_checkpoint(run: &ApplyRun<'_>, name: &str, id: &str) -> Option<Outcome> {
    let has_checkpoint = |detail: &pb::JobDetail| {
        let is_healthy = |job: &pb::JobSummary| {
            let is_ok = |health: &pb::CheckpointHealth| health.status() == pb::checkpoint_health::Status::Ok;
            job.state() == pb::JobState::Running && job.checkpoints.as_ref().is_some_and(is_ok)
        };
        let is_own = |snapshot: &pb::Snapshot| snapshot.job == id && snapshot.state == "COMPLETED";
        detail.summary.as_ref().is_some_and(is_healthy) && detail.recent_snapshots.iter().any(is_own)
    };
    let error = match tokio::time::timeout(run.args.timeout.0, follow(run.global, id, true, has_checkpoint)).await {
        Ok(Ok(detail)) => {
            let job = detail.summary.unwrap_or_default();
            if matches!(job.state(), pb::JobState::Running | pb::JobState::Finished) {
                return None;
            }
            let error = Error::new(Code::FailedPrecondition, format!("job {id} is {}", job_state(&job)));
            Error { detail: job.failure.map(|failure| failure.message), ..error }
        }
        Ok(Err(error)) => error,
        Err(_) => {
            Error::new(Code::Timeout, format!("job {id} has not reached a checkpoint within {}", run.args.timeout))
        }
    };
    let mut outcome = Outcome::new("job", name);
    outcome.job_id = Some(id.to_owned());
    outcome.set(Action::Wait, "for a checkpoint");
    Some(outcome.ended(Err(error.with_hint(format!("`weir job show {id}` explains its state.")))))
}

pub(super) async fn suspend(run: &ApplyRun<'_>, job: &str) -> Result<()> {
    let request = pb::JobRequest { request_id: connect::request_id(), job: job.to_owned(), ..Default::default() };
    let suspend = |mut jobmanager: JobManager, request| async move { jobmanager.suspend_job(request).await };
    connect::ask(run.global, request, suspend).await.map(drop)
}

pub(super) async fn within_timeout<T>(run: &ApplyRun<'_>, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(run.args.timeout.0, work).await.unwrap_or_else(|_| {
        Err(Error::new(Code::Timeout, format!("the job has not reached its state within {}", run.args.timeout))
            .with_hint("An update or a stop continues in the background. Run the command again to wait for it."))
    })
}

async fn converge_and_rename(
    run: &ApplyRun<'_>,
    project: &Project<'_>,
    deployment: &Deployment<'_>,
    outcome: &mut Outcome,
) -> Result<()> {
    converge(run, project, deployment.name, deployment, outcome).await?;
    match project.move_of(deployment.name) {
        Some(moved) if moved.parts.is_empty() && outcome.deployed_job() == Some(&moved.job.id) => {
            Box::pin(transfer::rename(run, moved, deployment, outcome)).await
        }
        _ => Ok(()),
    }
}

async fn converge(
    run: &ApplyRun<'_>,
    project: &Project<'_>,
    name: &str,
    deployment: &Deployment<'_>,
    outcome: &mut Outcome,
) -> Result<()> {
    let script = &deployment.script;
    let mut rejected = BTreeSet::new();
    loop {
        *outcome = Outcome::new("job", name);
        let observed = observe::named(run, project, name).await?;
        let unknown = ObservedJob::default();
        let job = observed.job().unwrap_or(&unknown);
        outcome.job_id = observed.job().map(|job| job.summary.id.clone());
        let step = match plan::suspension_step(&observed, run.suspension(name)) {
            Some(step) => step,
            None => plan::step(name, script, &observed, run.may_start_empty(name))?,
        };
        let may_update = step == Step::Resume && !run.may_start_empty(name);
        let needs_update = may_update && Box::pin(deployment.needs_update_to_resume(job)).await;
        let step = if needs_update { Step::Update { rescale_to: None } } else { step };
        // The id of a new job's request must differ from that of an earlier job with the same script.
        let earlier_job = if let Observed::Forgotten(writer) = &observed { &writer.job_id } else { &job.summary.id };
        let updates = job.update.as_ref().map_or(0, |update| update.number);
        let derived_id = request_id(&[&format!("{step:?}"), earlier_job, &updates.to_string(), &script.digest()]);
        let is_repeated = rejected.contains(&derived_id);
        let id = if is_repeated { connect::request_id() } else { derived_id.clone() };
        let started = match step {
            Step::Unchanged => {
                let state = observed.job().map_or(pb::JobState::Finished.as_str_name(), |job| job_state(&job.summary));
                outcome.set(Action::Unchanged, state);
                return Ok(());
            }
            Step::Keep(reason) => {
                outcome.set(Action::Keep, reason);
                return Ok(());
            }
            Step::SuspendAsDeclared => {
                outcome.set(Action::Suspend, "as declared");
                forecast::add(run, Change::Suspend(forecast::job(&job.summary.id, None))).await?;
                if run.args.plan { Ok(None) } else { suspend(run, &job.summary.id).await.map(|()| None) }
            }
            Step::Wait if run.args.plan => {
                outcome.set(Action::Wait, IN_TRANSITION);
                return Ok(());
            }
            Step::Wait => {
                tokio::time::sleep(update::POLL_INTERVAL).await;
                continue;
            }
            Step::Suspend if run.args.plan => {
                outcome.set(Action::Resume, "it waits for slots, and is replaced");
                outcome.changed_lines = script.changed_lines(&job.current);
                let resumed = forecast::job(&job.summary.id, script.edited_parallelism(&job.current));
                return forecast::add(run, Change::Resume(resumed)).await;
            }
            Step::Suspend => match suspend(run, &job.summary.id).await {
                Ok(()) => continue,
                Err(error) => Err(error),
            },
            Step::Submit => deployment.submit(id, outcome).await.map(|()| None),
            Step::Resume => match deployment.resume(id, job, outcome).await {
                // The first rejection may be due to another run, which the next observation would show.
                Err(error) if (is_repeated || run.args.plan) && is_incompatible(&error) => {
                    return Box::pin(start_without_state(run, name, deployment, job, error, outcome)).await;
                }
                resumed => resumed.map(|()| None),
            },
            Step::Update { rescale_to } => Box::pin(deployment.update(id, job, rescale_to, outcome)).await,
        };
        match started {
            Ok(Some(update)) => {
                let result = update::follow(run.global, update).await.map(drop);
                // The job keeps its old script, so it must also return to the parallelism that it had with it.
                if result.is_err() && matches!(step, Step::Update { rescale_to: Some(_) }) {
                    let undone = deployment.restore_parallelism(format!("{derived_id}-undo"), &job.summary).await;
                    outcome.warnings.extend(undone.err().map(|error| format!("the rescale remains: {error}")));
                }
                return result;
            }
            Ok(None) => return Ok(()),
            Err(error) if run.args.plan || is_repeated || rejected.len() >= REJECTIONS_MAX || is_final(&error) => {
                return Err(error);
            }
            Err(_) => rejected.insert(derived_id),
        };
    }
}

/// Submits a job that cannot be resumed with its script, if the user has agreed.
async fn start_without_state(
    run: &ApplyRun<'_>,
    name: &str,
    deployment: &Deployment<'_>,
    job: &ObservedJob,
    rejection: Error,
    outcome: &mut Outcome,
) -> Result<()> {
    let id = &job.summary.id;
    if !run.may_start_empty(name) {
        let remedy = match (&job.resume_snapshot, &rejection.hint) {
            (Some(_), _) if !job.may_have_script(&deployment.script) => format!(
                "`weir update {id} SCRIPT --resume --plan` shows why its state cannot be rebuilt. To apply the edit only \
                 to new rows, add --from-now {name}."
            ),
            (_, hint) => hint.clone().unwrap_or_default(),
        };
        return Err(rejection.with_hint(format!("{remedy} {}", plan::consent_hint(name, &deployment.script))));
    }
    outcome.warnings.push(format!("job {id} is not resumed: {}", rejection.message));
    deployment.submit(connect::request_id(), outcome).await
}

/// Returns whether a resumption was rejected because of the job's state or the script.
fn is_incompatible(error: &Error) -> bool {
    matches!(error.code, Code::FailedPrecondition | Code::Unrestorable)
}

const IN_TRANSITION: &str = "the job is being updated or is ending, and the next step depends on the result";

/// Returns whether an error cannot come from the log or from another run.
fn is_final(error: &Error) -> bool {
    matches!(error.code, Code::InvalidSql | Code::Unsupported | Code::PermissionDenied | Code::Unauthenticated)
}

pub(super) fn request_id(parts: &[&str]) -> String {
    format!("apply-{:032x}", xxh3_128(parts.join("\0").as_bytes()))
}
