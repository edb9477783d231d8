//! `weir suspend` and `weir resume`.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_api_json::jobs::{Job, SubmittedJob};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::args::resume::ResumeArgs;
use crate::artifacts::Uploader;
use crate::commands::run::{add_working_directory, follow, read_script, settings};
use crate::commands::{jobs, show};
use crate::connect::{self, JobManager, Once};
use crate::identity::{Identity, NamespaceArgs};
use crate::output;

/// How long `weir suspend` waits for the sinks before it reports their output as pending.
const OUTPUT_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn suspend(global: &Global, job: String, namespace: &NamespaceArgs) -> Result<()> {
    let namespace = Identity::load(global)?.namespace(namespace)?;
    let request = pb::JobRequest { job, namespace, ..pb::JobRequest::default() };
    let suspend = |mut jobmanager: JobManager, request| async move { jobmanager.suspend_job(request).await };
    let mut detail = connect::ask(global, request, suspend).await?;
    let deadline = Instant::now() + OUTPUT_WAIT;
    while let Some(summary) = &detail.summary
        && !summary.waiting_for.is_empty()
        && Instant::now() < deadline
    {
        sleep(POLL_INTERVAL).await;
        detail = jobs::describe(global, &summary.id).await?;
    }
    let summary = detail.summary.unwrap_or_default();
    jobs::report_output(&summary)?;
    if global.json {
        return output::print_view(&Job::from(&summary));
    }
    let remedy = detail.remedy.as_deref().unwrap_or("The job has no snapshot to continue from.");
    output::print(&format!("Job {} ({}): {}\n{remedy}\n", summary.id, summary.name, show::job_state(&summary)))
}

pub(crate) async fn resume(global: &Global, args: ResumeArgs) -> Result<()> {
    let namespace = Identity::load(global)?.namespace(&args.namespace)?;
    let mut options = settings(&args.set)?;
    let mut sql = args.script.as_deref().map(read_script).transpose()?;
    if let Some(sql) = &mut sql {
        add_working_directory(global, &mut options);
        Uploader { global, owner: "", namespace: namespace.as_deref().unwrap_or_default() }
            .upload_all(sql, &mut options)
            .await?;
    }
    let once = Once::new(args.request_id);
    let request = pb::ResumeJobRequest {
        request_id: once.id.clone(),
        job: args.job,
        namespace,
        sql,
        options,
        allow_non_restored_state: args.allow_non_restored_state,
        from_now: args.from_now,
        plan_only: args.plan,
        ..pb::ResumeJobRequest::default()
    };
    let resume = |mut jobmanager: JobManager, request| async move { jobmanager.resume_job(request).await };
    let job = connect::ask_once(global, &once, request, resume).await?;
    if global.json {
        output::print_view(&SubmittedJob::from(&job))?;
    } else if args.plan {
        output::warn(&job.warnings);
        output::print(&format!("The resume of job {} ({}) would be accepted.\n", job.job_id, job.name))?;
    } else {
        output::warn(&job.warnings);
        let pb::JobSummary { name, restored_from, .. } =
            jobs::describe(global, &job.job_id).await?.summary.unwrap_or_default();
        // The reply names the tables of a group if their job was still running.
        if name != job.name {
            return output::print(&format!("Job {} ({name}) refreshes {} again\n", job.job_id, job.name));
        }
        let start = if restored_from.is_empty() { "empty state" } else { &restored_from };
        output::print(&format!("Job {} ({}) resumes from {start}\n", job.job_id, job.name))?;
    }
    if args.detached || args.plan { Ok(()) } else { await_start(global, &job.job_id).await }
}

/// Waits until all subtasks of a job have started.
async fn await_start(global: &Global, job: &str) -> Result<()> {
    let has_started = |detail: &pb::JobDetail| detail.summary.as_ref().is_some_and(|job| job.started_at_ms > 0);
    if has_started(&follow(global, job, global.json, has_started).await?) {
        return Ok(());
    }
    Err(Error::new(Code::Cancelled, format!("job {job} was ended before it started")))
}
