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
use super::observe::{self, LostJobs};
use super::plan::{self, ObservedJob, Step};
use super::report::{Action, Outcome};
use crate::commands::show::job_state;
use crate::commands::update;
use crate::connect::{self, JobManager};

/// The number of requests for one job that may be rejected before the run gives up on it.
const REJECTIONS_MAX: usize = 4;

/// Makes the job `name` run a script.
pub(super) async fn deploy(run: &ApplyRun<'_>, name: &str, text: &str, lost_jobs: &mut LostJobs) -> Outcome {
    let mut outcome = Outcome::new("job", name);
    let result = within_timeout(run, Box::pin(converge(run, name, text, lost_jobs, &mut outcome))).await;
    outcome.ended(result)
}

/// Returns whether the scripts for which the cluster has no job would be accepted. [`deploy`] reports the errors.
pub(super) async fn can_start_new_jobs(run: &ApplyRun<'_>, listed: &[pb::JobSummary]) -> bool {
    for (name, text) in &run.directory.scripts {
        let check = async { Deployment::prepare(run, name, text).await?.check_new().await };
        if listed.iter().all(|job| job.name != *name) && check.await.is_err() {
            return false;
        }
    }
    true
}

pub(super) async fn suspend(run: &ApplyRun<'_>, job: &str) -> Result<()> {
    let request = pb::JobRequest { request_id: connect::request_id(), job: job.to_owned(), ..Default::default() };
    let suspend = |mut jobmanager: JobManager, request| async move { jobmanager.suspend_job(request).await };
    connect::ask(run.global, request, suspend).await.map(drop)
}

pub(super) async fn within_timeout(run: &ApplyRun<'_>, work: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::time::timeout(run.args.timeout.0, work).await.unwrap_or_else(|_| {
        Err(Error::new(Code::Timeout, format!("the job has not reached its state within {}", run.args.timeout))
            .with_hint("An update or a stop continues in the background. Run the command again to wait for it."))
    })
}

async fn converge(
    run: &ApplyRun<'_>,
    name: &str,
    text: &str,
    lost_jobs: &mut LostJobs,
    outcome: &mut Outcome,
) -> Result<()> {
    let deployment = Deployment::prepare(run, name, text).await?;
    let script = &deployment.script;
    let mut rejected = BTreeSet::new();
    loop {
        *outcome = Outcome::new("job", name);
        let observed = observe::named(run, name, lost_jobs, &mut outcome.warnings).await?;
        let unknown = ObservedJob::default();
        let job = observed.job().unwrap_or(&unknown);
        outcome.job_id = observed.job().map(|job| job.summary.id.clone());
        let step = plan::step(name, script, &observed, run.may_start_empty(name))?;
        let updates = job.update.as_ref().map_or(0, |update| update.number);
        let derived_id = request_id(&[&format!("{step:?}"), &job.summary.id, &updates.to_string(), &script.digest]);
        let is_repeated = rejected.contains(&derived_id);
        let id = if is_repeated { connect::request_id() } else { derived_id.clone() };
        let started = match step {
            Step::Unchanged => {
                outcome.set(Action::Unchanged, job_state(&job.summary));
                return Ok(());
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
                    return Box::pin(start_without_state(run, name, &deployment, job, error, outcome)).await;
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
            (Some(_), _) if !deployment.script.may_match(&job.current) => format!(
                "To rebuild the state, run `weir resume {id}` and then this command again. To apply the edit only to \
                 new rows, add --from-now {name}."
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
