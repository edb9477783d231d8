//! Finds the jobs of a lost cluster in its snapshot directories, and imports them.
//!
//! Invariants: the directories are only read. A manifest does not prove that its snapshot was completed, or that nothing
//! was committed after it. The job that resumes from it settles the first question with its sinks, and a job for which
//! there is a sign of the second is not resumed.

mod scan;

use std::collections::BTreeMap;

use weir_coordination::checkpoint::{Trigger, short};
use weir_coordination::metadata::{Command, ImportedJob, JobImport, NewJob, Origin, SnapshotEntry, written_sinks};
use weir_metadata_proto::writers::sinks_to_pb;
use weir_proto::pb::client::v1 as pb;
use weir_raft_log::Node;
use weir_types::ids::{Attempt, ClusterId, JobId};
use weir_types::output::CommittedSink;
use weir_types::quota::or_default;
use weir_types::snapshot::{Annotations, SnapshotKind, SnapshotState};
use weir_types::{Error, Result};

use super::storage::blocking;
use crate::cluster::metadata::{Machine, propose};
use scan::{FoundJob, FoundSnapshot, Scan, UnreadableSnapshot};

/// The maximum number of directories in a request.
const DIRECTORIES_MAX: usize = 64;

/// Imports the jobs of other clusters that have snapshots below the request's directories, or else below `roots`.
///
/// # Errors
/// If a directory is invalid or cannot be read. A job that cannot be imported is reported as skipped.
pub(crate) async fn import(
    node: Node<Machine>,
    cluster: ClusterId,
    roots: [String; 2],
    request: pb::ImportJobsRequest,
) -> Result<pb::ImportJobsReply> {
    if request.directories.len() > DIRECTORIES_MAX {
        return Err(Error::invalid(format!("at most {DIRECTORIES_MAX} directories can be searched at once")));
    }
    let mut directories: Vec<String> =
        request.directories.iter().map(|given| super::import::directory(given)).collect::<Result<_>>()?;
    if directories.is_empty() {
        directories = roots.into();
    }
    let Scan { jobs, unreadable, mut warnings } = search(&node, cluster, directories).await?;
    warnings.extend(unreadable.iter().map(|snapshot| format!("{} is skipped: {}", snapshot.directory, snapshot.error)));
    let mut views = Vec::new();
    for job in jobs.values() {
        let doubt = doubt(job, &jobs, &unreadable);
        let imported = match imported_job(job, doubt.clone()) {
            Ok(_) if request.dry_run => node.read(|Machine(state)| state.check_job_import(&job.id)),
            Ok(imported) => propose(&node, &Command::ImportJob(Box::new(imported))).await?.map(drop),
            Err(error) => Err(error),
        };
        let (outcome, remark) = match imported {
            Ok(()) if request.dry_run => ("found", doubt),
            Ok(()) => ("imported", doubt),
            Err(error) => ("skipped", Some(error.message)),
        };
        views.push(pb::FoundJob { outcome: outcome.to_owned(), remark, ..view(job) });
    }
    views.sort_by_key(|job| job.taken_at_ms);
    Ok(pb::ImportJobsReply { jobs: views, warnings })
}

/// Returns the sinks of the jobs that other clusters have run in a namespace, according to their snapshots below `roots`.
///
/// # Errors
/// If a directory cannot be read.
pub(crate) async fn writers(
    node: Node<Machine>,
    cluster: ClusterId,
    roots: [String; 2],
    namespace: String,
) -> Result<Vec<pb::SinkWriter>> {
    let found = search(&node, cluster, roots.into()).await?.jobs.into_values();
    let writer = |job: FoundJob| pb::SinkWriter {
        name: job.name,
        job_id: job.id.to_string(),
        submitted_at_ms: job.newest.taken_at.0,
        sinks: job.graph.as_ref().map(written_sinks).map(sinks_to_pb).unwrap_or_default(),
        lost_snapshot: Some(job.newest.directory),
        ..pb::SinkWriter::default()
    };
    Ok(found.filter(|job| or_default(job.context.namespace.clone()) == namespace).map(writer).collect())
}

async fn search(node: &Node<Machine>, cluster: ClusterId, directories: Vec<String>) -> Result<Scan> {
    // A savepoint that was imported on its own is in this cluster's directory, under another id.
    let copies = node.read(|Machine(state)| {
        let copies = state.snapshots.values().filter(|entry| entry.origin.is_some() && !state.is_imported(&entry.job));
        copies.map(|entry| entry.nonce.0.clone()).collect()
    });
    blocking(move || Scan::run(&directories, &cluster, &copies)).await
}

/// Returns the reason to suspect that a job, or its successor, wrote output after the job's newest snapshot.
fn doubt(job: &FoundJob, all: &BTreeMap<JobId, FoundJob>, unreadable: &[UnreadableSnapshot]) -> Option<String> {
    let newest = &job.newest;
    let is_newer = |snapshot: &&UnreadableSnapshot| {
        snapshot.position().is_some_and(|(of, barrier)| of == short(&job.id) && barrier > newest.barrier)
    };
    if let Some(snapshot) = unreadable.iter().find(is_newer) {
        return Some(format!("its newer snapshot in {} cannot be read", snapshot.directory));
    }
    if let Some(successor) = all.values().find(|other| continues(other, job)) {
        return Some(format!("job {} has continued it", successor.id));
    }
    let has_checkpoint = job.snapshots.values().any(|snapshot| snapshot.kind == SnapshotKind::Checkpoint);
    (!has_checkpoint && !job.context.is_final)
        .then(|| "no checkpoint was found, so it may have run on after its savepoint".to_owned())
}

/// Returns whether `later` took over from `job`. The jobs between them may have left no snapshot, so a job with the same
/// name and sink counts too.
fn continues(later: &FoundJob, job: &FoundJob) -> bool {
    let places =
        |job: &FoundJob| job.graph.iter().flat_map(CommittedSink::of).map(|sink| sink.place).collect::<Vec<_>>();
    let is_namesake = later.name == job.name && later.context.namespace == job.context.namespace;
    let is_related = is_namesake || later.context.restored_from.as_ref() == Some(&job.id);
    is_related
        && later.newest.taken_at > job.newest.taken_at
        && places(later).iter().any(|place| places(job).iter().any(|own| own.is_same(place)))
}

fn imported_job(job: &FoundJob, doubt: Option<String>) -> Result<ImportedJob> {
    let (Some(sql), Some(graph)) = (job.sql.clone(), job.graph.clone()) else {
        return Err(Error::invalid("its snapshots do not record its plan; restore one with `weir run -s`"));
    };
    let has_output = job.has_transactions || !CommittedSink::of(&graph).is_empty();
    let new = NewJob {
        request: None,
        id: job.id.clone(),
        name: job.name.clone(),
        sql,
        owner: job.context.owner.clone(),
        namespace: job.context.namespace.clone(),
        graph,
        plan: String::new(),
        sources: Vec::new(),
        store: None,
        restore: None,
        allow_duplicates: false,
    };
    let import = JobImport { cluster: job.cluster.clone(), doubt: doubt.filter(|_| has_output) };
    let snapshots = job.snapshots.values().map(|snapshot| entry(job, snapshot)).collect();
    Ok(ImportedJob::new(new, import, has_output, snapshots))
}

/// Returns the catalogue entry of a snapshot. It is charged no bytes, because deleting it would free none.
fn entry(job: &FoundJob, snapshot: &FoundSnapshot) -> SnapshotEntry {
    let FoundSnapshot { id, kind, barrier, nonce, taken_at, parallelism, plan_hash, totals, directory } =
        snapshot.clone();
    let origin = Origin {
        cluster: job.cluster.clone(),
        snapshot: id.clone(),
        job: job.id.clone(),
        taken_at,
        directory: directory.clone(),
    };
    SnapshotEntry {
        id,
        kind,
        job: job.id.clone(),
        job_name: job.name.clone(),
        owner: or_default(job.context.owner.clone()),
        namespace: or_default(job.context.namespace.clone()),
        annotations: Annotations::default(),
        state: SnapshotState::Completed,
        trigger: Trigger::Import,
        barrier,
        attempt: Attempt(0),
        nonce,
        directory,
        era: 0,
        triggered_at: taken_at,
        started_at: Some(taken_at),
        deadline: taken_at,
        ended_at: Some(taken_at),
        evicts: false,
        charged_bytes: 0,
        estimate_bytes: 0,
        bytes: totals.bytes,
        written_bytes: 0,
        rows: totals.rows,
        parallelism,
        failure: None,
        restored_from: None,
        shares: Vec::new(),
        sources: Vec::new(),
        subtasks: 0,
        plan_hash,
        verified: None,
        unrestorable: None,
        deletion: None,
        claim: None,
        origin: Some(origin),
        failures: 0,
        first_failed_at: None,
    }
}

fn view(job: &FoundJob) -> pb::FoundJob {
    pb::FoundJob {
        id: job.id.to_string(),
        name: job.name.clone(),
        namespace: or_default(job.context.namespace.clone()),
        owner: or_default(job.context.owner.clone()),
        cluster: job.cluster.to_string(),
        snapshots: job.snapshots.values().rev().map(|snapshot| snapshot.id.to_string()).collect(),
        directory: job.newest.directory.clone(),
        taken_at_ms: job.newest.taken_at.0,
        ..pb::FoundJob::default()
    }
}
