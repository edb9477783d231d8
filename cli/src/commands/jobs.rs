//! `weir list`, `weir job show`, `weir cancel`.

use std::time::Duration;

use serde_json::json;
use weir_api_json::jobs::{Job, JobDetail};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error, Result};

use crate::args::{Global, JobCommand};
use crate::commands::{job_history, show};
use crate::connect::JobManager;
use crate::identity::{Identity, NamespaceArgs, ScopeArgs};
use crate::{connect, output};

/// Runs `weir list`, which by default lists the jobs that have not ended or wait to be resumed.
/// `-r`, `-s` and `-a` work as in Flink.
pub(crate) async fn list(global: &Global, running: bool, scheduled: bool, all: bool, scope: &ScopeArgs) -> Result<()> {
    let unfiltered = !running && !scheduled;
    let request = pb::ListJobsRequest {
        running: running || unfiltered,
        scheduled: scheduled || unfiltered,
        ended: all || (unfiltered && !global.json),
        namespace: Identity::load(global)?.scope(scope)?,
    };
    let reply =
        connect::ask(global, request, |mut jobmanager, request| async move { jobmanager.list_jobs(request).await })
            .await?;
    if global.json {
        return output::print_json(&json!(reply.jobs.iter().map(Job::from).collect::<Vec<_>>()));
    }
    let jobs = &reply.jobs;
    let is_listed = |(index, job): &(usize, &pb::JobSummary)| match job.state() {
        _ if all || job.awaits_repair => true,
        // The list is in the order of submission, and a successor has the name of its predecessor.
        pb::JobState::Suspended => {
            jobs[index + 1..].iter().all(|later| (&later.namespace, &later.name) != (&job.namespace, &job.name))
        }
        state => !show::has_ended(state),
    };
    let listed: Vec<_> = jobs.iter().enumerate().filter(is_listed).map(|(_, job)| job.clone()).collect();
    output::print(&show::jobs_table(&listed))
}

/// `weir job …`.
pub(crate) async fn job(global: &Global, command: JobCommand) -> Result<()> {
    match command {
        JobCommand::Show { job, namespace } => show_job(global, job, &namespace).await,
        JobCommand::Log { job, namespace } => super::job_log::log(global, job, &namespace).await,
        JobCommand::History { job, namespace } => job_history::history(global, job, &namespace).await,
        JobCommand::Script { job, number, namespace } => job_history::script(global, job, number, &namespace).await,
        JobCommand::Import { directories, dry_run } => job_history::import(global, &directories, dry_run).await,
    }
}

async fn show_job(global: &Global, job: String, namespace: &NamespaceArgs) -> Result<()> {
    let namespace = Identity::load(global)?.namespace(namespace)?;
    let request =
        pb::JobRequest { request_id: connect::request_id(), job, namespace, force: false, history_since_ms: None };
    let detail =
        connect::ask(global, request, |mut jobmanager, request| async move { jobmanager.describe_job(request).await })
            .await?;
    if global.json {
        return output::print_view(&JobDetail::from(&detail));
    }
    output::print(&show::job_detail_text(&detail))
}

/// How long `weir cancel` waits for a job that cannot reach its sinks.
const SINKS_WAIT: Duration = Duration::from_secs(60);

/// `weir cancel`.
pub(crate) async fn cancel(global: &Global, job: String, namespace: &NamespaceArgs, force: bool) -> Result<()> {
    let namespace = Identity::load(global)?.namespace(namespace)?;
    let request = pb::JobRequest { request_id: connect::request_id(), job, namespace, force, history_since_ms: None };
    let detail =
        connect::ask(global, request, |mut jobmanager, request| async move { jobmanager.cancel_job(request).await })
            .await?;
    let Some(mut summary) = detail.summary else { return Ok(()) };
    // The reply for a table of a group has the table's name and state, and the other facts of the job.
    let is_table = summary.state() == pb::JobState::Cancelled && summary.ended_at_ms == 0;
    // The request is accepted before the job has ended.
    loop {
        match tokio::time::timeout(SINKS_WAIT, follow_to_end(global, &mut summary)).await {
            Ok(followed) => break followed?,
            // Keep waiting: the JobManager eventually abandons subtasks that do not stop.
            Err(_) if summary.waiting_for.is_empty() => {}
            Err(_) => return Err(still_waiting(&summary)),
        }
    }
    report_output(&summary)?;
    if global.json {
        return output::print_view(&Job::from(&summary));
    }
    if is_table {
        return output::print(&format!(
            "Materialized table {} is dropped. Job {} runs on.\n",
            summary.name, summary.id
        ));
    }
    output::print(&format!("Job {} ({}): {}\n", summary.id, summary.name, show::job_state(&summary)))?;
    let request = pb::ListSnapshotsRequest { job: Some(summary.id), ..pb::ListSnapshotsRequest::default() };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_snapshots(request).await };
    // The job is cancelled even if its snapshots cannot be listed.
    let Ok(reply) = connect::ask(global, request, list).await else { return Ok(()) };
    let retained = reply.snapshots.iter().filter(|snapshot| !snapshot.savepoint && snapshot.state == "COMPLETED");
    let retained: Vec<&str> = retained.map(|snapshot| snapshot.id.as_str()).collect();
    if retained.is_empty() {
        return output::print("Its checkpoints are deleted.\n");
    }
    output::print(&format!("Retained checkpoints: {}\n", retained.join(", ")))
}

/// Returns the details of the job with this id.
pub(super) async fn describe(global: &Global, id: &str) -> Result<pb::JobDetail> {
    let request = pb::JobRequest { job: id.to_owned(), ..pb::JobRequest::default() };
    connect::ask(global, request, |mut jobmanager, request| async move { jobmanager.describe_job(request).await }).await
}

/// Warns if the output of an ended job is still pending, and fails if it is lost.
pub(super) fn report_output(summary: &pb::JobSummary) -> Result<()> {
    if let Some(failure) = summary.failure.clone().map(Error::from).filter(|error| error.code == Code::OutputLost) {
        return Err(failure);
    }
    let unsettled = |wait| format!("the job has ended, but the JobManager is still waiting for {wait}");
    output::warn(&summary.waiting_for.iter().map(unsettled).collect::<Vec<_>>());
    Ok(())
}

/// Updates `summary` until the job has ended.
async fn follow_to_end(global: &Global, summary: &mut pb::JobSummary) -> Result<()> {
    while !show::has_ended(summary.state()) {
        // Reconnect each time, because the leader may have changed.
        let request = pb::JobRequest { job: summary.id.clone(), ..Default::default() };
        let watch = |mut jobmanager: JobManager, request| async move { jobmanager.watch_job(request).await };
        let mut updates = connect::ask(global, request, watch).await?;
        while !show::has_ended(summary.state())
            && let Ok(Some(update)) = updates.message().await
        {
            if let Some(newer) = update.summary {
                *summary = newer;
            }
        }
    }
    Ok(())
}

fn still_waiting(summary: &pb::JobSummary) -> Error {
    Error::new(Code::Timeout, format!("job {} is still {}", summary.id, show::job_state(summary)))
        .with_detail(format!("it is waiting for {}", summary.waiting_for.join("; ")))
        .with_hint(
            "The JobManager keeps trying. `weir cancel --force` ends the job now, and may leave transactions open.",
        )
}
