//! `weir savepoint`, `checkpoint`, `stop`: taking snapshots.

use std::path::PathBuf;
use std::time::Duration;

use weir_api_json::jobs::source_warnings;
use weir_api_json::snapshots::Snapshot;
use weir_proto::pb::client::v1 as pb;
use weir_types::spelling::plural;
use weir_types::{Code, Error, Result};

use super::{absolute, labels, view};
use crate::args::snapshots::AnnotationArgs;
use crate::args::{Global, WaitArgs};
use crate::connect::{JobManager, Once};
use crate::identity::{Identity, Named};
use crate::output::Progress;
use crate::{connect, output};

/// The time after which `weir stop` mentions the command that does not wait.
const SLOW_STOP: Duration = Duration::from_secs(10);
/// How long `weir stop` waits for the warnings of the stopped job.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval for polling a snapshot's progress.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a savepoint that is durable, and whose output is being committed.
const COMMITTING: &str = "COMMITTING";

/// `weir savepoint JOB [DIR]`.
pub(crate) async fn savepoint(
    global: &Global,
    job: String,
    directory: Option<PathBuf>,
    annotations: AnnotationArgs,
    wait: WaitArgs,
) -> Result<()> {
    trigger(global, job, true, directory, annotations, wait).await
}

/// `weir checkpoint JOB`.
pub(crate) async fn checkpoint(global: &Global, job: String, wait: WaitArgs) -> Result<()> {
    trigger(global, job, false, None, AnnotationArgs::default(), wait).await
}

async fn trigger(
    global: &Global,
    job: String,
    savepoint: bool,
    directory: Option<PathBuf>,
    annotations: AnnotationArgs,
    wait: WaitArgs,
) -> Result<()> {
    let identity = Identity::load(global)?;
    let once = Once::new(wait.request_id);
    let request = pb::TriggerSnapshotRequest {
        request_id: once.id.clone(),
        job: job.clone(),
        savepoint,
        directory: directory.as_deref().map(absolute).transpose()?,
        timeout_ms: connect::timeout_ms(wait.timeout),
        owner: identity.owner(&wait.owner)?,
        namespace: identity.namespace(&wait.namespace)?,
        name: annotations.name,
        note: annotations.note,
        labels: labels(&annotations.label)?,
        pinned: annotations.pin,
        evict_oldest: annotations.evict_oldest,
    };
    let mut watched = connect::jobmanager(global).await?;
    let trigger = |mut jobmanager: JobManager, request| async move { jobmanager.trigger_snapshot(request).await };
    let taken = connect::ask_once(global, &once, request, trigger);
    let taken = watching(watched.clone(), once.id.clone(), taken).await;
    if global.json && taken.as_ref().is_err_and(|error| error.code == Code::Timeout) {
        // A savepoint whose output is not committed yet can be restored, so a program needs its directory despite the error.
        let progress = watched.describe_request(pb::RequestRef { request_id: once.id.clone() }).await;
        let stored = progress.ok().and_then(|progress| progress.into_inner().snapshot);
        if let Some(stored) = stored.filter(|snapshot| snapshot.state == COMMITTING) {
            output::print_view(&Snapshot::from(&stored))?;
        }
    }
    print_taken(global, &taken.map_err(|error| crate::corrections::for_snapshot_of(&job, error))?)
}

/// `weir stop`.
pub(crate) async fn stop(
    global: &Global,
    job: String,
    directory: Option<PathBuf>,
    drain: bool,
    wait: WaitArgs,
) -> Result<()> {
    let identity = Identity::load(global)?;
    let once = Once::new(wait.request_id);
    let request = pb::StopJobRequest {
        request_id: once.id.clone(),
        job,
        drain,
        directory: directory.as_deref().map(absolute).transpose()?,
        timeout_ms: connect::timeout_ms(wait.timeout),
        owner: identity.owner(&wait.owner)?,
        namespace: identity.namespace(&wait.namespace)?,
    };
    let watched = connect::jobmanager(global).await?;
    let stop = |mut jobmanager: JobManager, request| async move { jobmanager.stop_job(request).await };
    let taken = connect::ask_once(global, &once, request, stop);
    let mut stopped = Box::pin(watching(watched.clone(), once.id.clone(), taken));
    let snapshot = match tokio::time::timeout(SLOW_STOP, &mut stopped).await {
        Ok(snapshot) => snapshot?,
        Err(_) => {
            if !global.json {
                output::warn(&[
                    "the job has not stopped yet; `weir suspend` ends it now and retains its state".to_owned()
                ]);
            }
            stopped.await?
        }
    };
    print_source_warnings(watched, &snapshot).await;
    print_taken(global, &snapshot)
}

/// Prints the warnings of a stopped job, whose user may never have watched it. The job has stopped even if they cannot be fetched.
async fn print_source_warnings(mut jobmanager: JobManager, savepoint: &pb::Snapshot) {
    let request = pb::JobRequest { job: savepoint.job.clone(), ..pb::JobRequest::default() };
    if let Ok(Ok(job)) = tokio::time::timeout(WARNINGS_TIMEOUT, jobmanager.describe_job(request)).await {
        output::warn(&source_warnings(job.get_ref()));
    }
}

/// Waits for a snapshot while showing its progress.
pub(super) async fn watching<T>(
    mut jobmanager: JobManager,
    request_id: String,
    taken: impl Future<Output = Result<T>>,
) -> Result<T> {
    let watch = async {
        let mut progress = Progress::new();
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            // Ignore polling errors, because the snapshot request reports its own failure.
            let asked = pb::RequestRef { request_id: request_id.clone() };
            if let Ok(found) = jobmanager.describe_request(asked).await {
                progress.show(&standing(&found.into_inner()));
            }
        }
    };
    tokio::select! {
        biased;
        taken = taken => taken,
        () = watch => Err(Error::internal("the wait for a snapshot ended unexpectedly")),
    }
}

/// Describes the progress of a snapshot request.
fn standing(progress: &pb::SnapshotProgress) -> String {
    match &progress.snapshot {
        None if progress.job_starts => "waiting for its job to run".to_owned(),
        None => format!("waiting for {} of its job", plural(progress.ahead, "other snapshot")),
        Some(snapshot) if snapshot.queue_position > 0 => {
            format!("{} is number {} in the queue", snapshot.id, snapshot.queue_position)
        }
        Some(snapshot) if snapshot.state == COMMITTING => format!("{} is stored; committing its output", snapshot.id),
        Some(snapshot) if snapshot.origin.is_some() => format!("{} is being copied", snapshot.id),
        Some(snapshot) => {
            let pb::Snapshot { id, subtasks_acknowledged, subtasks_total, .. } = snapshot;
            format!("{id}: {subtasks_acknowledged} of {}", plural(subtasks_total, "subtask"))
        }
    }
}

/// `weir snapshots cancel`.
pub(crate) async fn cancel(global: &Global, snapshot: Named) -> Result<()> {
    let request = snapshot.request();
    let snapshot =
        connect::ask(
            global,
            request,
            |mut jobmanager, request| async move { jobmanager.cancel_snapshot(request).await },
        )
        .await?;
    if global.json {
        return output::print_view(&Snapshot::from(&snapshot));
    }
    // An import has no id while its source is still being examined.
    let name = if snapshot.id.is_empty() { &snapshot.directory } else { &snapshot.id };
    output::print(&format!("{} {name} is being cancelled\n", view::kind(&snapshot)))
}

fn print_taken(global: &Global, snapshot: &pb::Snapshot) -> Result<()> {
    if let Some(failure) = &snapshot.failure {
        return Err(Error::from(failure.clone()));
    }
    if global.json {
        return output::print_view(&Snapshot::from(snapshot));
    }
    for evicted in &snapshot.evicted {
        let name = if evicted.name.is_empty() { String::new() } else { format!(" ({})", evicted.name) };
        let size = output::bytes(evicted.bytes);
        output::print(&format!("savepoint {}{name} deleted to free quota, {size}\n", evicted.id))?;
    }
    let size = output::bytes(snapshot.bytes);
    let took = crate::time::span(snapshot.triggered_at_ms, snapshot.ended_at_ms);
    output::print(&format!(
        "{} {} completed in {took}, {size}\n{}\n",
        view::kind(snapshot),
        snapshot.id,
        snapshot.directory
    ))
}
