//! Carries out the steps that [`super::plan`] chooses for a job.
//!
//! A request's id is derived from the state that led to it, so concurrent runs send the same request, which takes effect
//! once. The log also remembers a rejection under that id. A rejected request is therefore decided again, and is sent
//! with a new id if the state is still the same.

use std::collections::BTreeSet;

use weir_proto::pb::client::v1 as pb;
use weir_sql::{APPLY_DIGEST, WORKING_DIRECTORY};
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::observe::{self, LostJobs};
use super::plan::{self, ObservedJob, PruneStep, Step};
use super::report::{Action, Outcome};
use super::script::Script;
use super::{ApplyRun, Settings};
use crate::artifacts::Uploader;
use crate::commands::run::{add_working_directory, follow};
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

/// Reports a job that has no script, and stops it if the run prunes.
pub(super) async fn prune(run: &ApplyRun<'_>, job: &pb::JobSummary) -> Outcome {
    let mut outcome = Outcome::new("job", &job.name);
    outcome.job_id = Some(job.id.clone());
    let result = within_timeout(run, Box::pin(stop_if_pruned(run, &job.id, &mut outcome))).await;
    outcome.ended(result)
}

async fn within_timeout(run: &ApplyRun<'_>, work: impl Future<Output = Result<()>>) -> Result<()> {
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
        let step = plan::step(name, script, &observed, run.args.start_empty.iter().any(|job| job == name))?;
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
            Step::Submit => deployment.submit(id, outcome).await.map(|()| None),
            Step::Resume => deployment.resume(id, job, outcome).await.map(|()| None),
            Step::Update { rescale_to } => Box::pin(deployment.update(id, job, rescale_to, outcome)).await,
        };
        match started {
            Ok(Some(update)) => return update::follow(run.global, update).await.map(drop),
            Ok(None) => return Ok(()),
            Err(error) if run.args.plan || is_repeated || rejected.len() >= REJECTIONS_MAX || is_final(&error) => {
                return Err(error);
            }
            Err(_) => rejected.insert(derived_id),
        };
    }
}

const IN_TRANSITION: &str = "the job is being updated or is ending, and the next step depends on the result";

/// Returns whether an error cannot come from the log or from another run.
fn is_final(error: &Error) -> bool {
    matches!(error.code, Code::InvalidSql | Code::Unsupported | Code::PermissionDenied | Code::Unauthenticated)
}

fn request_id(parts: &[&str]) -> String {
    format!("apply-{:032x}", xxh3_128(parts.join("\0").as_bytes()))
}

async fn stop_if_pruned(run: &ApplyRun<'_>, id: &str, outcome: &mut Outcome) -> Result<()> {
    let mut failure = None;
    loop {
        let job = observe::job(run, id).await?;
        match plan::prune_step(&job, run.args.prune) {
            PruneStep::Keep(reason) => outcome.set(Action::Keep, reason),
            PruneStep::Wait | PruneStep::Stop if run.args.plan => outcome.set(Action::Stop, "with a savepoint"),
            PruneStep::Wait => {
                tokio::time::sleep(update::POLL_INTERVAL).await;
                continue;
            }
            PruneStep::Stop => {
                outcome.set(Action::Stop, "with a savepoint");
                // The job runs on, so its stop did not fail because another run was faster.
                failure.take().map_or(Ok(()), Err)?;
                let request = pb::StopJobRequest {
                    request_id: request_id(&["Stop", id, &job.summary.attempt.to_string()]),
                    job: id.to_owned(),
                    owner: run.owner.clone(),
                    ..pb::StopJobRequest::default()
                };
                let stop = |mut jobmanager: JobManager, request| async move { jobmanager.stop_job(request).await };
                match connect::ask(run.global, request, stop).await {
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

/// A script whose files have been uploaded, with the settings of its requests.
struct Deployment<'a> {
    run: &'a ApplyRun<'a>,
    name: &'a str,
    script: Script,
    options: Settings,
    is_from_now: bool,
}

impl<'a> Deployment<'a> {
    async fn prepare(run: &'a ApplyRun<'a>, name: &'a str, text: &str) -> Result<Self> {
        let mut text = text.to_owned();
        let uploader = Uploader { global: run.global, owner: &run.owner, namespace: &run.namespace };
        uploader.upload_script_files(&mut text, &run.args.directory).await?;
        let script = Script::new(&run.namespace, name, text);
        let mut options = Settings::new();
        add_working_directory(run.global, &mut options);
        if let Some(current) = options.get_mut(WORKING_DIRECTORY) {
            *current = std::path::Path::new(current).join(&run.args.directory).display().to_string();
        }
        options.insert("pipeline.name".to_owned(), name.to_owned());
        options.insert(APPLY_DIGEST.to_owned(), script.digest.clone());
        Ok(Self { run, name, script, options, is_from_now: run.args.from_now.iter().any(|job| job == name) })
    }

    async fn submit(&self, request_id: String, outcome: &mut Outcome) -> Result<()> {
        let start = if self.script.names_snapshot() { "from the snapshot that it names" } else { "with empty state" };
        outcome.set(Action::Submit, start);
        let request = pb::SubmitRequest {
            request_id,
            sql: self.script.text.clone(),
            name: Some(self.name.to_owned()),
            options: self.options.clone(),
            owner: self.run.owner.clone(),
            namespace: self.run.namespace.clone(),
            ..pb::SubmitRequest::default()
        };
        if self.run.args.plan {
            let explain = |mut jobmanager: JobManager, request| async move { jobmanager.explain(request).await };
            outcome.warnings.extend(connect::ask(self.run.global, request, explain).await?.warnings);
            return Ok(());
        }
        let submit = |mut jobmanager: JobManager, request| async move { jobmanager.submit(request).await };
        let job = connect::ask(self.run.global, request, submit).await?;
        outcome.job_id = Some(job.job_id);
        outcome.warnings.extend(job.warnings);
        Ok(())
    }

    async fn resume(&self, request_id: String, job: &ObservedJob, outcome: &mut Outcome) -> Result<()> {
        let snapshot = job.resume_snapshot.as_deref().unwrap_or_default();
        outcome.set(Action::Resume, format!("it was {}, and continues from {snapshot}", job_state(&job.summary)));
        if !self.script.matches(&job.current) {
            outcome.changed_lines = self.script.changed_lines(&job.current);
        }
        let request = pb::ResumeJobRequest {
            request_id,
            job: job.summary.id.clone(),
            sql: Some(self.script.text.clone()),
            options: self.options.clone(),
            owner: self.run.owner.clone(),
            from_now: self.is_from_now,
            plan_only: self.run.args.plan,
            ..pb::ResumeJobRequest::default()
        };
        let resume = |mut jobmanager: JobManager, request| async move { jobmanager.resume_job(request).await };
        let successor = connect::ask(self.run.global, request, resume).await?;
        outcome.job_id = Some(successor.job_id);
        outcome.warnings.extend(successor.warnings);
        Ok(())
    }

    /// Starts an update, and returns it unless it is only planned.
    async fn update(
        &self,
        request_id: String,
        job: &ObservedJob,
        rescale_to: Option<u32>,
        outcome: &mut Outcome,
    ) -> Result<Option<pb::JobUpdate>> {
        let ApplyRun { global, args, owner, .. } = self.run;
        outcome.changed_lines = self.script.changed_lines(&job.current);
        let cause = if outcome.changed_lines.is_empty() { "a secret or a setting" } else { "the script" };
        let rescale = rescale_to.map(|to| format!(", and the parallelism becomes {to}")).unwrap_or_default();
        outcome.set(Action::Update, format!("{cause} has changed{rescale}"));
        let request = pb::UpdateJobRequest {
            request_id,
            job: job.summary.id.clone(),
            sql: self.script.text.clone(),
            options: self.options.clone(),
            owner: owner.clone(),
            from_now: self.is_from_now,
            plan_only: args.plan,
            ..pb::UpdateJobRequest::default()
        };
        // The rescale comes first, because the edit of the parallelism cannot be seen once the script is stored.
        if let Some(to) = rescale_to.filter(|_| !args.plan) {
            connect::ask(global, pb::UpdateJobRequest { plan_only: true, ..request.clone() }, update::start).await?;
            self.rescale(&request, to).await?;
        }
        let update = connect::ask(global, request, update::start).await?;
        outcome.steps.clone_from(&update.steps);
        outcome.warnings.extend(update.warnings.clone());
        Ok((!args.plan).then_some(update))
    }

    /// Rescales the job of an update, and waits for its restart.
    async fn rescale(&self, update: &pb::UpdateJobRequest, parallelism: u32) -> Result<()> {
        let job = &update.job;
        let request_id = format!("{}-rescale", update.request_id);
        let request = pb::RescaleJobRequest { request_id, job: job.clone(), namespace: None, parallelism };
        let rescale = |mut jobmanager: JobManager, request| async move { jobmanager.rescale_job(request).await };
        let reply = connect::ask(self.run.global, request, rescale).await.map_err(|error| match error.code {
            Code::FailedPrecondition => error.with_hint(format!(
                "If the job cannot run at its present parallelism, run `weir suspend {job}` and then this command again."
            )),
            _ => error,
        })?;
        let has_restarted = |detail: &pb::JobDetail| {
            let is_rescaled = |job: &pb::JobSummary| job.parallelism == parallelism || job.attempt > reply.attempt;
            detail.summary.as_ref().is_some_and(|job| job.state() == pb::JobState::Running && is_rescaled(job))
        };
        follow(self.run.global, job, true, has_restarted).await.map(drop)
    }
}
