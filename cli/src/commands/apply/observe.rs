//! Reads the state of jobs from the cluster.

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Result};

use super::ApplyRun;
use super::plan::{self, Observed, ObservedJob};
use super::project::Project;
use crate::commands::show::has_ended;
use crate::commands::update;
use crate::connect::{self, JobManager};

/// Lists the jobs of the namespace, including those that have ended.
pub(super) async fn jobs(run: &ApplyRun<'_>) -> Result<Vec<pb::JobSummary>> {
    let request = pb::ListJobsRequest { namespace: Some(run.namespace.clone()), ..pb::ListJobsRequest::default() };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_jobs(request).await };
    Ok(connect::ask(run.global, request, list).await?.jobs)
}

/// Lists the jobs that have written the sinks of the namespace.
pub(super) async fn writers(run: &ApplyRun<'_>, includes_lost_jobs: bool) -> Result<Vec<pb::SinkWriter>> {
    let request = pb::ListWritersRequest { namespace: run.namespace.clone(), includes_lost_jobs };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_writers(request).await };
    let reply = connect::ask(run.global, request, list).await.map_err(|error| match error.code {
        Code::Unsupported => error.with_hint("Upgrade the JobManagers first, or use the `weir` of their release."),
        _ => error,
    });
    Ok(reply?.writers)
}

/// Returns what the cluster knows under a name.
pub(super) async fn named(run: &ApplyRun<'_>, project: &Project<'_>, name: &str) -> Result<Observed> {
    // A job that another run submits in between has its snapshots later, so the jobs are read after them.
    let snapshot = newest_snapshot(run, name).await?;
    let listed = jobs(run).await?;
    let summary = plan::job_named(&listed, name)?;
    // Until a renamed job has been resumed, it has its old name.
    if let Some(moved) = project.move_of(name).filter(|_| summary.is_none_or(|own| project.has_ended_before(own))) {
        return Ok(Observed::Job(Box::new(job(run, &moved.job.id).await?)));
    }
    let mut forgotten = None;
    if summary.is_none_or(|summary| has_ended(summary.state())) {
        forgotten = writers(run, false).await?.into_iter().find(|writer| writer.name == name && writer.is_forgotten);
    }
    match (forgotten, summary, snapshot) {
        // The jobs and snapshots that remain are older than the forgotten job, so they would repeat its rows.
        (Some(writer), ..) if writer.is_applied || !writer.sinks.is_empty() => Ok(Observed::Forgotten(writer)),
        (_, Some(summary), _) => Ok(Observed::Job(Box::new(job(run, &summary.id).await?))),
        (.., Some(pb::Snapshot { id, directory, .. })) => Ok(Observed::Snapshot { id, directory }),
        _ if run.may_start_empty(name) => Ok(Observed::Nothing),
        _ => Ok(project.lost_snapshot(name)?.map_or(Observed::Nothing, Observed::LostJob)),
    }
}

/// Returns a job with its scripts.
pub(super) async fn job(run: &ApplyRun<'_>, id: &str) -> Result<ObservedJob> {
    let request = pb::JobRequest { job: id.to_owned(), ..pb::JobRequest::default() };
    loop {
        let before = latest_update(run, &request).await?;
        let describe = |mut jobmanager: JobManager, request| async move { jobmanager.describe_job(request).await };
        let detail = connect::ask(run.global, request.clone(), describe).await?;
        let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_job_versions(request).await };
        let mut versions = connect::ask(run.global, request.clone(), list).await?.versions.into_iter();
        let update = latest_update(run, &request).await?;
        // An update that has advanced in between may have replaced the script, or have taken it back.
        let progress = |update: &Option<pb::JobUpdate>| update.as_ref().map(|it| (it.number, it.state.clone()));
        if progress(&before) == progress(&update) {
            return Ok(ObservedJob {
                summary: detail.summary.unwrap_or_default(),
                current: versions.next().unwrap_or_default(),
                past: versions.collect(),
                update,
                resume_snapshot: detail.resume_snapshot,
            });
        }
    }
}

async fn latest_update(run: &ApplyRun<'_>, request: &pb::JobRequest) -> Result<Option<pb::JobUpdate>> {
    match connect::ask(run.global, request.clone(), update::describe).await {
        Err(error) if error.code == Code::FailedPrecondition => Ok(None),
        update => update.map(Some),
    }
}

async fn newest_snapshot(run: &ApplyRun<'_>, name: &str) -> Result<Option<pb::Snapshot>> {
    let request = pb::ListSnapshotsRequest {
        job: Some(name.to_owned()),
        namespace: Some(run.namespace.clone()),
        ..pb::ListSnapshotsRequest::default()
    };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_snapshots(request).await };
    let snapshots = match connect::ask(run.global, request, list).await {
        Err(error) if error.code == Code::NotFound => return Ok(None),
        reply => reply?.snapshots,
    };
    let has_state = |snapshot: &pb::Snapshot| !matches!(snapshot.state.as_str(), "FAILED" | "DELETING");
    Ok(snapshots.into_iter().rfind(|snapshot| snapshot.job_name == name && has_state(snapshot)))
}
