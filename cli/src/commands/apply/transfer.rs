//! Checks and carries out a [`Move`]: the job is stopped, and its scripts continue from its savepoint.
//!
//! Invariants:
//!
//! - A job that is split is resumed last, because that drops the state of the statements that have left it.
//! - A job that is renamed is updated first, because only a running job can rebuild state for an edit.

use std::collections::BTreeSet;

use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::resume_job_request::Inheritance;
use weir_types::{Code, Error, Result};

use super::deployment::Deployment;
use super::forecast::{self, Change};
use super::jobs::{request_id, within_timeout};
use super::moves::Move;
use super::plan::{self, ObservedJob, Suspension};
use super::project::Project;
use super::report::{Action, Outcome};
use super::{ApplyRun, observe, prune};
use crate::commands::show::{has_ended, job_state};
use crate::commands::update;
use crate::connect::{self, JobManager};

/// Renames a job that has been given its script under its old name, unless it has ended.
pub(super) async fn rename(
    run: &ApplyRun<'_>,
    moved: &Move,
    deployment: &Deployment<'_>,
    outcome: &mut Outcome,
) -> Result<()> {
    let job = settled(run, &moved.job.id).await?;
    if job.summary.state() != pb::JobState::Running {
        return Ok(());
    }
    let job = stop(run, &job, Vec::new()).await?;
    outcome.set(Action::Rename, format!("it was job {}, and continues from {}", moved.job.name, snapshot(&job)));
    start(run, deployment.name, Deployment::without_script(request(moved, deployment, &job)), outcome).await
}

/// Checks that every script of a split can continue with the job's state.
pub(super) async fn check_split(run: &ApplyRun<'_>, project: &Project<'_>, moved: &Move) -> Result<()> {
    let job = settled(run, &moved.job.id).await?;
    let is_running = job.summary.state() == pb::JobState::Running;
    let name = &moved.job.name;
    let rejection =
        |reason: String| Error::new(Code::FailedPrecondition, format!("job {name} cannot be split, because {reason}"));
    if !is_running && job.summary.state() != pb::JobState::Stopped {
        let hint = "Let the job run with its old script first, or keep its statements in one file.";
        return Err(rejection(format!("it is {}", job_state(&job.summary))).with_hint(hint));
    }
    let mut exclusive = BTreeSet::new();
    for script in moved.scripts() {
        let deployment = project.prepared(script)?;
        if run.suspension(script) == Suspension::Wanted {
            let hint = "Declare the suspension in a separate commit.";
            return Err(rejection(format!("job {script} is declared as suspended")).with_hint(hint));
        }
        if let Some(input) =
            deployment.plan.clone()?.exclusive_inputs.into_iter().find(|it| !exclusive.insert(it.clone()))
        {
            let hint = "Keep the statements that read it in one file.";
            return Err(rejection(format!("two jobs would read {input}")).with_hint(hint));
        }
        let keeps_results = if is_running {
            deployment.plan_update(&job, Vec::new()).await.map(|update| update.keeps_results)
        } else {
            let request =
                pb::ResumeJobRequest { plan_only: true, skips_quotas: true, ..request(moved, deployment, &job) };
            resume(run, request).await.map(|_| true)
        };
        let detail = match keeps_results {
            Ok(true) => continue,
            Ok(false) => None,
            Err(error) if error.code == Code::FailedPrecondition => Some(error.message),
            Err(error) => return Err(error),
        };
        let error = rejection(format!("the script {script} also has new or edited statements"));
        return Err(Error { detail, ..error }.with_hint("Move the statements in one commit, and edit them in another."));
    }
    Ok(())
}

/// Splits a job, and returns the outcome for each of its scripts.
pub(super) async fn split(run: &ApplyRun<'_>, project: &Project<'_>, moved: &Move) -> Vec<Outcome> {
    let old = &moved.job.name;
    let stopped = async {
        let job = settled(run, &moved.job.id).await?;
        let part = |name: &String| {
            let parallelism = project.prepared(name)?.script.edited_parallelism(&job.current);
            let slots = parallelism.unwrap_or(job.summary.parallelism_wanted).into();
            Ok(Change::Submit(pb::planned_change::NewJob { name: name.clone(), slots }))
        };
        stop(run, &job, moved.parts.iter().map(part).collect::<Result<_>>()?).await
    };
    let mut stopped = within_timeout(run, Box::pin(stopped)).await;
    let mut outcomes = Vec::new();
    for name in moved.scripts() {
        let mut outcome = Outcome::new("job", name);
        if let Ok(job) = &stopped {
            outcome.set(Action::Split, format!("it continues statements of job {old} from {}", snapshot(job)));
            let started = async { start(run, name, request(moved, project.prepared(name)?, job), &mut outcome).await };
            if let Err(error) = within_timeout(run, Box::pin(started)).await {
                let hint = format!("Job {old} keeps its state, and stays stopped until this succeeds.");
                let hint = error.hint.iter().cloned().chain([hint]).collect::<Vec<_>>().join(" ");
                stopped = Err(error.with_hint(hint));
            }
        }
        outcomes.push(outcome.ended(stopped.as_ref().map(drop).map_err(Error::clone)));
    }
    outcomes
}

fn snapshot(job: &ObservedJob) -> &str {
    job.resume_snapshot.as_deref().unwrap_or("a savepoint")
}

/// Returns the job once it is running or has ended.
async fn settled(run: &ApplyRun<'_>, id: &str) -> Result<ObservedJob> {
    loop {
        let job = observe::job(run, id).await?;
        let state = job.summary.state();
        if has_ended(state) || (state == pb::JobState::Running && !job.is_in_transition()) {
            return Ok(job);
        }
        tokio::time::sleep(update::POLL_INTERVAL).await;
    }
}

/// Stops a job, if the quotas allow it to continue together with `parts`. A plan leaves it running.
async fn stop(run: &ApplyRun<'_>, job: &ObservedJob, parts: Vec<Change>) -> Result<ObservedJob> {
    let id = &job.summary.id;
    let is_running = job.summary.state() == pb::JobState::Running;
    let stop = is_running.then(|| Change::Stop(forecast::job(id, None)));
    forecast::check_all(run, stop.into_iter().chain(parts).chain([Change::Resume(forecast::job(id, None))]).collect())
        .await?;
    if !is_running || run.args.plan {
        return Ok(job.clone());
    }
    let stopped = prune::stop(run, job).await;
    let job = settled(run, id).await?;
    // Another run may have been faster.
    if job.summary.state() == pb::JobState::Stopped { Ok(job) } else { stopped.map(|_| job) }
}

async fn start(run: &ApplyRun<'_>, name: &str, request: pb::ResumeJobRequest, outcome: &mut Outcome) -> Result<()> {
    if run.args.plan {
        return Ok(());
    }
    let mut started = resume(run, request.clone()).await;
    if started.is_err() {
        // Another run may have been faster. Otherwise, the log may remember an earlier rejection under the derived id.
        let listed = observe::jobs(run).await?;
        if let Some(other) = plan::job_named(&listed, name)?.filter(|other| !has_ended(other.state())) {
            outcome.job_id = Some(other.id.clone());
            return Ok(());
        }
        started = resume(run, pb::ResumeJobRequest { request_id: connect::request_id(), ..request }).await;
    }
    let started = started?;
    outcome.job_id = Some(started.job_id);
    outcome.warnings.extend(started.warnings);
    outcome.warnings.push("the savepoint retains the job's input until you delete it".to_owned());
    Ok(())
}

/// Returns the request that starts the job of one script.
fn request(moved: &Move, deployment: &Deployment<'_>, job: &ObservedJob) -> pb::ResumeJobRequest {
    let id = request_id(&["Move", &job.summary.id, deployment.name, &deployment.script.digest()]);
    let request = pb::ResumeJobRequest { from_now: false, ..deployment.resumption(id, job) };
    if deployment.name == moved.successor {
        request
    } else {
        pb::ResumeJobRequest { inheritance: Inheritance::Part.into(), ..request }
    }
}

async fn resume(run: &ApplyRun<'_>, request: pb::ResumeJobRequest) -> Result<pb::SubmitReply> {
    let resume = |mut jobmanager: JobManager, request| async move { jobmanager.resume_job(request).await };
    connect::ask(run.global, request, resume).await
}
