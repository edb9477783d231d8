//! `weir resync`: copies the CDC tables of a job again. A job that has ended is resumed for that.

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::args::resync::ResyncArgs;
use crate::commands::{jobs, resync_check, update};
use crate::connect::{self, JobManager, Once};
use crate::identity::Identity;
use crate::output;

pub(crate) async fn run(global: &Global, args: ResyncArgs) -> Result<()> {
    let ResyncArgs { job, tables, prune, plan, check, detached, request_id, namespace } = args;
    let namespace = Identity::load(global)?.namespace(&namespace)?;
    if check {
        return resync_check::run(global, job, namespace, &tables).await;
    }
    let resync = Some(pb::Resync { tables, prune });
    let once = Once::new(request_id);
    let request_id = once.id.clone();
    let wanted = pb::JobRequest { job: job.clone(), namespace: namespace.clone(), ..pb::JobRequest::default() };
    let describe = |mut jobmanager: JobManager, request| async move { jobmanager.describe_job(request).await };
    let has_ended = connect::ask(global, wanted, describe).await?.summary.is_some_and(|job| job.ended_at_ms > 0);
    if plan || !has_ended {
        let request =
            pb::UpdateJobRequest { request_id, job, namespace, resync, plan_only: plan, ..Default::default() };
        let update = connect::ask_once(global, &once, request, update::start).await?;
        return update::report(global, update, !plan && !detached).await;
    }
    let request = pb::ResumeJobRequest { request_id, job, namespace, resync, ..Default::default() };
    let resume = |mut jobmanager: JobManager, request| async move { jobmanager.resume_job(request).await };
    let resumed = connect::ask_once(global, &once, request, resume).await?;
    if !global.json {
        output::warn(&resumed.warnings);
        output::print(&format!("Job {} ({}) resumes for the resync\n", resumed.job_id, resumed.name))?;
    }
    update::report(global, await_resync(global, &resumed.job_id).await?, !detached).await
}

/// Waits until the leader has started the resync of a job that was resumed with halted tables.
async fn await_resync(global: &Global, job: &str) -> Result<pb::JobUpdate> {
    let request = pb::JobRequest { job: job.to_owned(), ..pb::JobRequest::default() };
    loop {
        match connect::ask(global, request.clone(), update::describe).await {
            Err(error) if error.code == Code::FailedPrecondition => {}
            described => return described,
        }
        let summary = jobs::describe(global, job).await?.summary.unwrap_or_default();
        if summary.ended_at_ms > 0 {
            let ended = || Error::new(Code::Cancelled, format!("job {job} was ended before its resync started"));
            return Err(summary.failure.map_or_else(ended, Error::from));
        }
        tokio::time::sleep(update::POLL_INTERVAL).await;
    }
}
