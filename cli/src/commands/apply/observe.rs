//! Reads the state of jobs from the cluster.

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Result};

use super::ApplyRun;
use super::plan::{self, Observed, ObservedJob};
use crate::commands::update;
use crate::connect::{self, JobManager};

/// The jobs that other clusters have left in the snapshot directories. They are searched for at most once per run.
#[derive(Default)]
pub(super) struct LostJobs(Option<Result<Vec<pb::FoundJob>>>);

/// Lists the jobs of the namespace, including those that have ended.
pub(super) async fn jobs(run: &ApplyRun<'_>) -> Result<Vec<pb::JobSummary>> {
    let request = pb::ListJobsRequest { namespace: Some(run.namespace.clone()), ..pb::ListJobsRequest::default() };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_jobs(request).await };
    Ok(connect::ask(run.global, request, list).await?.jobs)
}

/// Returns what the cluster knows under a name.
pub(super) async fn named(
    run: &ApplyRun<'_>,
    name: &str,
    lost_jobs: &mut LostJobs,
    warnings: &mut Vec<String>,
) -> Result<Observed> {
    // A job that another run submits in between has its snapshots later, so the jobs are read last.
    let snapshot = newest_snapshot(run, name).await?;
    if let Some(summary) = plan::job_named(&jobs(run).await?, name)? {
        return Ok(Observed::Job(Box::new(job(run, &summary.id).await?)));
    }
    if let Some(pb::Snapshot { id, directory, .. }) = snapshot {
        return Ok(Observed::Snapshot { id, directory });
    }
    if run.may_start_empty(name) {
        return Ok(Observed::Nothing);
    }
    match lost_jobs.search(run).await {
        Ok(found) => {
            let named = found.iter().filter(|job| job.name == name && job.namespace == run.namespace);
            let lost = named.max_by_key(|job| job.taken_at_ms);
            Ok(lost.map_or(Observed::Nothing, |job| Observed::LostJob(job.directory.clone())))
        }
        Err(error) if error.code == Code::PermissionDenied => {
            warnings.push("only an admin can check whether a lost cluster has left snapshots of this job".to_owned());
            Ok(Observed::Nothing)
        }
        Err(error) => Err(error.clone().with_hint(format!(
            "The search for snapshots of a lost cluster has failed. To start without it, add --start-empty {name}."
        ))),
    }
}

/// Returns a job with its scripts.
pub(super) async fn job(run: &ApplyRun<'_>, id: &str) -> Result<ObservedJob> {
    let request = pb::JobRequest { job: id.to_owned(), ..pb::JobRequest::default() };
    loop {
        let before = latest_update(run, &request).await?;
        let describe = |mut jobmanager: JobManager, request| async move { jobmanager.describe_job(request).await };
        let detail = connect::ask_again(run.global, request.clone(), describe).await?;
        let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_job_versions(request).await };
        let mut versions = connect::ask_again(run.global, request.clone(), list).await?.versions.into_iter();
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
    match connect::ask_again(run.global, request.clone(), update::describe).await {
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

impl LostJobs {
    async fn search(&mut self, run: &ApplyRun<'_>) -> &Result<Vec<pb::FoundJob>> {
        let found = match self.0.take() {
            Some(found) => found,
            None => {
                let request = pb::ImportJobsRequest { directories: Vec::new(), dry_run: true };
                let search = |mut jobmanager: JobManager, request| async move { jobmanager.import_jobs(request).await };
                connect::ask(run.global, request, search).await.map(|reply| reply.jobs)
            }
        };
        self.0.insert(found)
    }
}
