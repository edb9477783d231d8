//! Sends the requests that submit, resume and update a job.

use weir_proto::pb::client::v1 as pb;
use weir_sql::{APPLY_DIGEST, WORKING_DIRECTORY};
use weir_types::{Code, Error, Result};

use super::forecast::{self, Change};
use super::plan::{self, ObservedJob};
use super::report::{Action, Outcome};
use super::script::Script;
use super::{ApplyRun, Settings};
use crate::artifacts::Uploader;
use crate::commands::run::{add_working_directory, follow};
use crate::commands::show::job_state;
use crate::commands::update;
use crate::connect::{self, JobManager};

/// A script whose files have been uploaded, with the settings of its requests.
pub(super) struct Deployment<'a> {
    run: &'a ApplyRun<'a>,
    name: &'a str,
    pub(super) script: Script,
    options: Settings,
    pub(super) is_from_now: bool,
}

impl<'a> Deployment<'a> {
    pub(super) async fn prepare(run: &'a ApplyRun<'a>, name: &'a str, text: &str) -> Result<Self> {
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

    async fn explain(&self, sql: &str) -> Result<pb::ExplainReply> {
        let request = pb::SubmitRequest { sql: sql.to_owned(), ..self.submission(String::new()) };
        let explain = |mut jobmanager: JobManager, request| async move { jobmanager.explain(request).await };
        Box::pin(connect::ask(self.run.global, request, explain)).await
    }

    /// Returns the jobs that share a source and a sink with a version of the script. An invalid script has none.
    pub(super) async fn similar_jobs(&self, sql: &str) -> Vec<String> {
        self.explain(sql).await.map(|plan| plan.similar_jobs).unwrap_or_default()
    }

    /// Checks the script of a new job, and returns its plan.
    pub(super) async fn check_new(&self) -> Result<pb::ExplainReply> {
        let plan = self.explain(&self.script.text).await?;
        if plan.jobs == 0 {
            return Err(Error::new(Code::InvalidSql, "the script has nothing to run")
                .with_hint("Each script of the directory needs an INSERT INTO statement."));
        }
        if !self.run.may_start_empty(self.name) {
            let orphan = plan.similar_jobs.iter().find(|name| !self.run.has_script(name));
            plan::check_not_renamed(self.name, &self.script, orphan)?;
        }
        Ok(plan)
    }

    pub(super) async fn submit(&self, request_id: String, outcome: &mut Outcome) -> Result<()> {
        let snapshot = self.script.named_snapshot();
        let pb::ExplainReply { warnings, slots, new_streams, .. } = self.check_new().await?;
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
            skips_quotas: self.run.args.plan,
            ..pb::ResumeJobRequest::default()
        };
        let resume = |mut jobmanager: JobManager, request| async move { jobmanager.resume_job(request).await };
        let successor = connect::ask(self.run.global, request, resume).await?;
        outcome.job_id = Some(successor.job_id);
        outcome.warnings.extend(successor.warnings);
        let resumed = forecast::job(&job.summary.id, self.script.edited_parallelism(&job.current));
        forecast::add_with_streams(self.run, Change::Resume(resumed), successor.new_streams).await
    }

    /// Starts an update, and returns it unless it is only planned.
    pub(super) async fn update(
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
            skips_quotas: args.plan,
            ..pb::UpdateJobRequest::default()
        };
        // The rescale comes first, because the edit of the parallelism cannot be seen once the script is stored.
        if let Some(to) = rescale_to.filter(|_| !args.plan) {
            connect::ask(global, pb::UpdateJobRequest { plan_only: true, ..request.clone() }, update::start).await?;
            self.rescale(format!("{}-rescale", request.request_id), &request.job, to).await?;
        }
        let update = connect::ask(global, request, update::start).await?;
        outcome.steps.clone_from(&update.steps);
        outcome.warnings.extend(update.warnings.clone());
        let change = Change::Update(forecast::job(&job.summary.id, rescale_to));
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
