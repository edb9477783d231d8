//! Sends the requests that submit, resume and update a job.

use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::resume_job_request::Inheritance;
use weir_sql::{APPLY_DIGEST, WORKING_DIRECTORY};
use weir_types::{Code, Error, Result};

use super::forecast::{self, Change};
use super::plan::{self, ObservedJob};
use super::report::{Action, Outcome};
use super::script::Script;
use super::{ApplyRun, Settings};
use crate::artifacts::Uploader;
use crate::commands::run::{add_working_directory, follow};
use crate::commands::show::{has_ended, job_state};
use crate::commands::update;
use crate::connect::{self, JobManager};

/// A script whose files have been uploaded, with the settings of its requests.
#[derive(Clone)]
pub(super) struct Deployment<'a> {
    run: &'a ApplyRun<'a>,
    pub(super) name: &'a str,
    pub(super) script: Script,
    /// The plan that a new job would have.
    pub(super) plan: Result<pb::ExplainReply>,
    options: Settings,
    pub(super) is_from_now: bool,
}

impl<'a> Deployment<'a> {
    pub(super) async fn prepare(run: &'a ApplyRun<'a>, name: &'a str, text: &str) -> Result<Self> {
        let mut text = text.to_owned();
        let uploader = Uploader { global: run.global, owner: &run.owner, namespace: &run.namespace };
        uploader.upload_script_files(&mut text, &run.args.directory).await?;
        let script = Script::new(&run.namespace, name, text, &run.directory.shared_names(name));
        let mut options = Settings::new();
        add_working_directory(run.global, &mut options);
        if let Some(current) = options.get_mut(WORKING_DIRECTORY) {
            *current = std::path::Path::new(current).join(&run.args.directory).display().to_string();
        }
        options.insert("pipeline.name".to_owned(), name.to_owned());
        let is_from_now = run.args.from_now.iter().any(|job| job == name);
        let mut deployment = Self { run, name, script, plan: Ok(pb::ExplainReply::default()), options, is_from_now };
        deployment.plan_again().await;
        Ok(deployment)
    }

    fn submission(&self, request_id: String) -> pb::SubmitRequest {
        pb::SubmitRequest {
            request_id,
            sql: self.script.text.clone(),
            name: Some(self.name.to_owned()),
            options: self.options.clone(),
            owner: self.run.owner.clone(),
            namespace: self.run.namespace.clone(),
            ..pb::SubmitRequest::default()
        }
    }

    /// Plans the script against the catalogue as it is now.
    pub(super) async fn plan_again(&mut self) {
        self.plan = self.plan_after(Vec::new()).await;
        self.script.inputs_digest = self.plan.as_ref().map(|plan| plan.inputs_digest.clone()).unwrap_or_default();
        self.script.same_plans = self.plan.as_ref().map(|plan| plan.same_plans.clone()).unwrap_or_default();
        self.options.insert(APPLY_DIGEST.to_owned(), self.script.digest());
    }

    /// Plans the script against the materialized tables that other scripts will leave.
    pub(super) async fn plan_after(&self, earlier_scripts: Vec<pb::EarlierScript>) -> Result<pb::ExplainReply> {
        let request = pb::SubmitRequest { earlier_scripts, ..self.submission(String::new()) };
        let explain = |mut jobmanager: JobManager, request| async move { jobmanager.explain(request).await };
        Box::pin(connect::ask(self.run.global, request, explain)).await
    }

    pub(super) fn as_earlier_script(&self) -> pb::EarlierScript {
        pb::EarlierScript { name: self.name.to_owned(), sql: self.script.text.clone(), options: self.options.clone() }
    }

    /// Waits until the script's job has created a stream, which it does when it starts.
    pub(super) async fn await_stream(&self, stream: &str) -> Result<()> {
        while self.plan_after(Vec::new()).await?.new_streams.contains_key(stream) {
            tokio::time::sleep(update::POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the sinks that the script writes. An invalid script has none.
    pub(super) fn sinks(&self) -> Vec<pb::WrittenSink> {
        self.plan.as_ref().map(|plan| plan.sinks.clone()).unwrap_or_default()
    }

    pub(super) async fn submit(&self, request_id: String, outcome: &mut Outcome) -> Result<()> {
        let snapshot = self.script.named_snapshot();
        let pb::ExplainReply { warnings, slots, new_streams, jobs, .. } = self.plan.clone()?;
        if jobs == 0 {
            return Err(Error::new(Code::InvalidSql, "the script has nothing to run").with_hint(
                "A script needs an INSERT INTO statement or a materialized table. A file of shared definitions may have only \
                 CREATE TABLE, CREATE VIEW and CREATE FUNCTION statements.",
            ));
        }
        outcome.set(Action::Submit, snapshot.map_or("with empty state".to_owned(), |name| format!("from {name}")));
        if self.run.args.plan {
            outcome.warnings.extend(warnings);
            let job = pb::planned_change::NewJob { name: self.name.to_owned(), slots };
            return forecast::add_with_streams(self.run, Change::Submit(job), new_streams).await;
        }
        let request = self.submission(request_id);
        let submit = |mut jobmanager: JobManager, request| async move { jobmanager.submit(request).await };
        let job = connect::ask(self.run.global, request, submit).await?;
        outcome.job_id = Some(job.job_id);
        outcome.warnings.extend(job.warnings);
        Ok(())
    }

    pub(super) async fn resume(&self, request_id: String, job: &ObservedJob, outcome: &mut Outcome) -> Result<()> {
        let snapshot = job.resume_snapshot.as_deref().unwrap_or("its start");
        outcome.set(Action::Resume, format!("it was {}, and continues from {snapshot}", job_state(&job.summary)));
        if !job.has_script(&self.script) {
            outcome.changed_lines = self.script.changed_lines(&job.current);
        }
        let is_plan = self.run.args.plan;
        let mut request =
            pb::ResumeJobRequest { plan_only: is_plan, skips_quotas: is_plan, ..self.resumption(request_id, job) };
        if job.summary.name != self.name {
            outcome.set(Action::Rename, format!("it was job {}, and continues from {snapshot}", job.summary.name));
            if job.has_script(&self.script) {
                request = Self::without_script(request);
            }
        }
        let resume = |mut jobmanager: JobManager, request| async move { jobmanager.resume_job(request).await };
        let successor = connect::ask(self.run.global, request, resume).await?;
        outcome.job_id = Some(successor.job_id);
        outcome.warnings.extend(successor.warnings);
        let resumed = forecast::job(&job.summary.id, self.script.edited_parallelism(&job.current));
        forecast::add_with_streams(self.run, Change::Resume(resumed), successor.new_streams).await
    }

    /// Returns the request that resumes a job with the script, and under the script's name.
    pub(super) fn resumption(&self, request_id: String, job: &ObservedJob) -> pb::ResumeJobRequest {
        pb::ResumeJobRequest {
            request_id,
            job: job.summary.id.clone(),
            sql: Some(self.script.text.clone()),
            options: self.options.clone(),
            owner: self.run.owner.clone(),
            from_now: self.is_from_now,
            new_name: Some(self.name.to_owned()),
            inheritance: Inheritance::Remainder.into(),
            ..pb::ResumeJobRequest::default()
        }
    }

    /// Lets a resumed job keep its plan. It then starts no version, so a rollback still undoes its last edit.
    pub(super) fn without_script(request: pb::ResumeJobRequest) -> pb::ResumeJobRequest {
        let inheritance = Inheritance::All.into();
        pb::ResumeJobRequest { sql: None, options: Settings::new(), inheritance, from_now: false, ..request }
    }

    /// Returns the plan of the update that would give a job the script after `earlier_scripts`. Quotas are not checked.
    pub(super) async fn plan_update(
        &self,
        job: &ObservedJob,
        earlier_scripts: Vec<pb::EarlierScript>,
    ) -> Result<pb::JobUpdate> {
        let request = self.update_request(connect::request_id(), job, earlier_scripts).await;
        connect::ask(self.run.global, request, update::start).await
    }

    /// Returns whether an ended job must be updated, because its state does not fit the script as it is.
    pub(super) async fn needs_update_to_resume(&self, job: &ObservedJob) -> bool {
        if job.has_script(&self.script) || job.resume_snapshot.is_none() || job.summary.name != self.name {
            return false;
        }
        // An update corrects the sinks as far as it can, so it is better than a resumption from now on.
        let request = pb::ResumeJobRequest {
            plan_only: true,
            skips_quotas: true,
            from_now: false,
            ..self.resumption(connect::request_id(), job)
        };
        let resume = |mut jobmanager: JobManager, request| async move { jobmanager.resume_job(request).await };
        connect::ask(self.run.global, request, resume).await.is_err() && self.plan_update(job, Vec::new()).await.is_ok()
    }

    /// Returns the request that plans an update, or a rollback if that has the same effect.
    async fn update_request(
        &self,
        request_id: String,
        job: &ObservedJob,
        earlier_scripts: Vec<pb::EarlierScript>,
    ) -> pb::UpdateJobRequest {
        let request = pb::UpdateJobRequest {
            request_id,
            job: job.summary.id.clone(),
            owner: self.run.owner.clone(),
            from_now: self.is_from_now,
            plan_only: true,
            skips_quotas: true,
            resumes: has_ended(job.summary.state()),
            earlier_scripts,
            ..pb::UpdateJobRequest::default()
        };
        // A rollback can continue from the savepoint of the previous version, and so needs less input than an update.
        let rollback = pb::UpdateJobRequest { rollback: true, ..request.clone() };
        if plan::is_revert(&self.script, job)
            && connect::ask(self.run.global, rollback.clone(), update::start).await.is_ok()
        {
            return rollback;
        }
        pb::UpdateJobRequest { sql: self.script.text.clone(), options: self.options.clone(), ..request }
    }

    /// Starts an update, and returns it unless it is only planned.
    pub(super) async fn update(
        &self,
        request_id: String,
        job: &ObservedJob,
        rescale_to: Option<u32>,
        outcome: &mut Outcome,
    ) -> Result<Option<pb::JobUpdate>> {
        let ApplyRun { global, args, .. } = self.run;
        outcome.changed_lines = self.script.changed_lines(&job.current);
        let cause = match outcome.changed_lines.is_empty() {
            true if self.script.has_inputs_of(&job.current) => "a secret or a setting",
            true => "a table, view or function that it uses",
            false => "the script",
        };
        let rescale = rescale_to.map(|to| format!(", and the parallelism becomes {to}")).unwrap_or_default();
        outcome.set(Action::Update, format!("{cause} has changed{rescale}"));
        let request = self.update_request(request_id, job, Vec::new()).await;
        let request = pb::UpdateJobRequest { plan_only: args.plan, skips_quotas: args.plan, ..request };
        if request.rollback {
            outcome.set(Action::Update, format!("it returns to its previous version{rescale}"));
        }
        let resumes = request.resumes;
        if resumes && self.script.edited_parallelism(&job.current).is_some() {
            let message = format!("job {} has ended, and cannot be rescaled while its state is rebuilt", self.name);
            return Err(Error::new(Code::Unsupported, message).with_hint("Edit the parallelism in a later commit."));
        }
        // The rescale comes first, because the edit of the parallelism cannot be seen once the script is stored.
        if let Some(to) = rescale_to.filter(|_| !args.plan) {
            connect::ask(global, pb::UpdateJobRequest { plan_only: true, ..request.clone() }, update::start).await?;
            self.rescale(format!("{}-rescale", request.request_id), &request.job, to).await?;
        }
        let update = connect::ask(global, request, update::start).await?;
        outcome.steps.clone_from(&update.steps);
        outcome.warnings.extend(update.warnings.clone());
        outcome.job_id = Some(update.job_id.clone());
        let changed = forecast::job(&job.summary.id, rescale_to);
        let change = if resumes { Change::Resume(changed) } else { Change::Update(changed) };
        forecast::add_with_streams(self.run, change, update.new_streams.clone()).await?;
        Ok((!args.plan).then_some(update))
    }

    /// Gives a job the parallelism that it had `before` a failed update, once its old version runs again.
    pub(super) async fn restore_parallelism(&self, request_id: String, before: &pb::JobSummary) -> Result<()> {
        let is_running =
            |detail: &pb::JobDetail| detail.summary.as_ref().is_some_and(|job| job.state() == pb::JobState::Running);
        follow(self.run.global, &before.id, true, is_running).await?;
        self.rescale(request_id, &before.id, before.parallelism_wanted).await
    }

    /// Rescales a job, and waits for its restart.
    async fn rescale(&self, request_id: String, job: &str, parallelism: u32) -> Result<()> {
        let request = pb::RescaleJobRequest { request_id, job: job.to_owned(), namespace: None, parallelism };
        let rescale = |mut jobmanager: JobManager, request| async move { jobmanager.rescale_job(request).await };
        let reply = connect::ask(self.run.global, request, rescale).await.map_err(|error| match error.code {
            Code::FailedPrecondition => error.with_hint(format!(
                "If the job cannot run at its present parallelism, run `weir suspend {job}` and then this command with --resume {}.", self.name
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
