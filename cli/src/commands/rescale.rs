//! `weir rescale`: changes the parallelism of a running job.

use weir_api_json::jobs::{Job, Rescaling};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use crate::args::Global;
use crate::commands::{run, show};
use crate::connect::{JobManager, Once};
use crate::{connect, output};

/// Rescales a job, and waits until it runs again.
pub(crate) async fn rescale(
    global: &Global,
    once: &Once,
    request: pb::RescaleJobRequest,
    detached: bool,
) -> Result<()> {
    let rescale = |mut jobmanager: JobManager, request| async move { jobmanager.rescale_job(request).await };
    let reply = connect::ask_once(global, once, request, rescale).await?;
    let pb::RescaleJobReply { job_id, from, to, attempt } = &reply;
    if detached {
        return if global.json {
            output::print_view(&Rescaling::from(&reply))
        } else {
            output::print(&format!("Job {job_id}: parallelism {to}, starting with its next attempt\n"))
        };
    }
    let next = if from == to { *attempt } else { attempt + 1 };
    // After a retried request, it is unknown whether the new attempt has already started, so accept any attempt.
    let least = if *from == 0 { 0 } else { next };
    let runs = |detail: &pb::JobDetail| {
        let summary = detail.summary.as_ref();
        summary.is_some_and(|job| job.state() == pb::JobState::Running && job.attempt >= least)
    };
    let detail = run::follow(global, job_id, true, runs).await?;
    let Some(summary) = &detail.summary else { return Ok(()) };
    if !runs(&detail) {
        let state = show::job_state(summary);
        let error =
            Error::new(weir_types::Code::FailedPrecondition, format!("job {job_id} is {state}, and was not rescaled"));
        return Err(summary.failure.clone().map_or(error, Error::from));
    }
    if global.json {
        return output::print_view(&Job::from(summary));
    }
    let parallelism = summary.parallelism;
    let attempt = summary.attempt;
    output::print(&format!("Job {job_id} runs at parallelism {parallelism}, attempt {attempt}\n"))
}
