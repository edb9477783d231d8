//! File operations on snapshots: manifests, abort markers and deletion. All I/O is blocking and therefore runs outside
//! the leader's event loop.

use std::collections::BTreeSet;

use weir_coordination::checkpoint::{Contents, Marked, Trigger};
use weir_coordination::leader::Unprepared;
use weir_coordination::metadata::{JobRecord, RecoveryPoint, SnapshotEntry, UpdateState};
use weir_proto::convert::graph::encode_graph;
use weir_service::failpoint;
use weir_state::manifest::{
    AbortMarker, AbortOutcome, JobContext, MANIFEST, Manifest, abort_manifest, delete_snapshot_with, encoded_bytes,
    publish_manifest, read_manifest,
};
use weir_state::store::{Kind, SHARED_DIRECTORY, SnapshotStore, upload_target};
use weir_state::verify::{Report, first_damage, verify_against};
use weir_state::{open_directory, open_store};
use weir_storage::Storage;
use weir_types::deployment::Placement;
use weir_types::graph::JobGraph;
use weir_types::ids::{ChainId, ClusterId, JobId, OperatorUid, SnapshotId, SubtaskIndex};
use weir_types::location::Location;
use weir_types::snapshot::{SnapshotKind, StateFile, shared_file_writer};
use weir_types::update::SavedState;
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::now;

/// The maximum number of threads that check a snapshot's files concurrently. On remote storage, each file costs a round
/// trip.
const LOOKS_MAX: usize = 16;
/// The number of local files that one thread checks before another thread is worth starting.
const FILES_PER_LOOK_MIN: usize = 32;
/// The maximum length of a root in a bucket. Keys are limited to 1,024 bytes, including the names of snapshots and files.
const URL_BYTES_MAX: usize = 512;

/// Runs file I/O on the blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    // Without the box, the code of a task would be compiled again for each closure.
    let work: Box<dyn FnOnce() -> Result<T> + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(Error::internal("a file operation was interrupted").with_detail(error.to_string())))
}

/// Checks that snapshots can be written under `directory`, if it is in a bucket.
///
/// # Errors
/// `UNSUPPORTED` if the store lacks conditional writes, or the error of a request.
pub(crate) async fn probe(directory: &str) -> Result<()> {
    let location = Location::parse(directory)?;
    if location.is_local() {
        return Ok(());
    }
    if directory.len() > URL_BYTES_MAX {
        return Err(Error::invalid(format!("the URL of a snapshot directory is longer than {URL_BYTES_MAX} bytes"))
            .with_hint("Use a shorter path in the bucket."));
    }
    blocking(move || {
        let storage = Storage::process();
        storage.probe(&location)?;
        // A bucket is probed only once, but permissions can depend on the prefix. This listing is empty, and therefore cheap.
        storage.list(&location.join(MANIFEST)).map(drop)
    })
    .await
}

/// Builds the manifest of a snapshot.
pub(crate) fn manifest(cluster: ClusterId, job: &JobRecord, entry: &SnapshotEntry, contents: Contents) -> Manifest {
    Manifest {
        cluster,
        job: job.id.clone(),
        job_name: job.name.clone(),
        snapshot: entry.id.clone(),
        kind: entry.kind,
        barrier: entry.barrier,
        nonce: entry.nonce.clone(),
        created_at: now(),
        parallelism: entry.parallelism,
        graph_hash: super::in_flight::manifest_hash(&job.graph, &contents.operators),
        query: Some(job.sql.clone()),
        table_rows: job.graph.options.table_rows(),
        table_operators: super::aliases::table_operators(&job.graph),
        operator_names: job
            .graph
            .operators
            .iter()
            .filter_map(|operator| Some((operator.uid.clone()?, operator.name.clone())))
            .collect(),
        plan: super::migrations::stored_plan(&job.graph),
        job_context: Some(JobContext {
            owner: job.owner.clone(),
            namespace: job.namespace.clone(),
            restored_from: job.restore.as_ref().and_then(|restore| Some(restore.taken.as_ref()?.job.clone())),
            is_final: matches!(entry.trigger, Trigger::Stop(_)),
            exposed_sinks: exposed_sinks(job, entry),
        }),
        operators: contents.operators,
    }
}

fn exposed_sinks(job: &JobRecord, entry: &SnapshotEntry) -> Vec<String> {
    let Some((update, plan)) = job.update.as_ref().and_then(|update| Some((update, update.plan.as_ref()?))) else {
        return Vec::new();
    };
    let is_last_pause = plan.combined.is_none() || update.state == UpdateState::Rebuilding;
    let marks = plan.exposed_sinks(update.number).filter(|_| entry.trigger == Trigger::UpdatePause && is_last_pause);
    marks.map(|mark| mark.uid.clone()).collect()
}

/// Returns the hash of a job graph as 16 hex digits.
pub(crate) fn graph_hash(graph: &JobGraph) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&encode_graph(graph)))
}

/// Returns the manifest together with its encoded size in bytes.
pub(crate) async fn measure(manifest: Manifest) -> Result<(Manifest, u64)> {
    blocking(move || {
        let bytes = encoded_bytes(&manifest)?;
        Ok((manifest, bytes))
    })
    .await
}

/// A file or pack of a snapshot that is about to be published.
#[derive(Clone)]
struct WrittenFile {
    path: String,
    bytes: u64,
    subtask: Option<(ChainId, SubtaskIndex)>,
}

/// Checks that the files that the TaskManagers wrote for a snapshot are visible to this process and complete. Files
/// shared with earlier snapshots are skipped, because they were checked with those snapshots.
///
/// # Errors
/// `FAILED_PRECONDITION`, naming the TaskManager that wrote the first missing or incomplete file, or `IO`.
pub(crate) async fn check_written(directory: &str, manifest: &Manifest, placements: &[Placement]) -> Result<()> {
    let files = manifest.operators.iter().flat_map(|operator| &operator.files);
    let new = files.filter(|file| file.is_written_by(&manifest.snapshot));
    let written = |file: &StateFile| WrittenFile {
        path: file.object_path().to_owned(),
        bytes: file.object_bytes(),
        subtask: file.subtask(),
    };
    let mut seen = BTreeSet::new();
    let new: Vec<WrittenFile> = new.filter(|file| seen.insert(file.object_path())).map(written).collect();
    let is_local = Location::parse(directory)?.is_local();
    let each = new.len().div_ceil(LOOKS_MAX).max(if is_local { FILES_PER_LOOK_MIN } else { 1 });
    let looks = new.chunks(each).map(|files| {
        let directory = directory.to_owned();
        let files = files.to_vec();
        blocking(move || first_missing(&directory, files))
    });
    let Some((file, found)) = futures::future::try_join_all(looks).await?.into_iter().flatten().next() else {
        return Ok(());
    };
    let writer = placements.iter().find(|at| Some((at.chain, at.index)) == file.subtask);
    let writer = writer.map_or_else(
        || "a TaskManager".to_owned(),
        |Placement { task_manager, data_address, .. }| format!("TaskManager {task_manager} ({data_address})"),
    );
    let message = format!("state that {writer} has written to {directory} is not visible to the JobManager");
    let error = Error::new(Code::FailedPrecondition, message).with_detail(found);
    if !is_local {
        return Err(error.with_hint("Configure the same object store on all JobManagers and TaskManagers."));
    }
    Err(error.with_hint(
        "Checkpoints and savepoints go to storage that the JobManagers and all TaskManagers share, under the same path: \
         mount it there, or choose another directory (`snapshots.checkpoint_dir`, `snapshots.savepoint_dir`).",
    ))
}

/// Returns the first file that is missing or has the wrong size, with a description of the problem.
fn first_missing(directory: &str, files: Vec<WrittenFile>) -> Result<Option<(WrittenFile, String)>> {
    let store = open_store(directory)?;
    for file in files {
        // Open the file, because a network file system may otherwise report a stale length.
        let found = match store.open(&file.path).and_then(|found| found.len()) {
            Ok(bytes) if bytes == file.bytes => continue,
            Ok(bytes) => format!("{} has {bytes} bytes, expected {}", store.describe(&file.path), file.bytes),
            Err(error) if error.code == Code::NotFound => format!("{} does not exist", store.describe(&file.path)),
            Err(error) => return Err(error),
        };
        return Ok(Some((file, found)));
    }
    Ok(None)
}

/// Creates the manifest of a snapshot whose files are all durable.
pub(crate) async fn publish(directory: String, manifest: Manifest) -> Result<()> {
    blocking(move || publish_manifest(open_store(&directory)?.as_ref(), &manifest)).await
}

/// Derives a snapshot's contents from its manifest alone, without the subtasks' acknowledgements.
pub(crate) fn contents(manifest: Manifest) -> Contents {
    let mut contents = Contents::of(manifest.operators);
    for operator in &contents.operators {
        if operator.splits.is_empty() {
            continue;
        }
        match contents.sources.iter_mut().find(|source| source.uid == operator.uid) {
            Some(source) => source.splits.extend(operator.splits.iter().cloned()),
            None => contents.sources.push(weir_types::snapshot::SourcePositions {
                uid: operator.uid.clone(),
                splits: operator.splits.clone(),
            }),
        }
    }
    // Each subtask reported only its own splits, so sort the merged list.
    for source in &mut contents.sources {
        source.splits = weir_types::listing::combine(&source.splits);
        source.splits.sort_by(|a, b| a.split.cmp(&b.split));
    }
    contents
}

/// Writes an abort marker so that no manifest can be published for this reservation. If the manifest already exists,
/// returns its contents instead.
pub(crate) async fn mark_aborted(entry: &SnapshotEntry, reason: &'static str) -> Result<Option<Contents>> {
    let directory = entry.directory.clone();
    let marker = AbortMarker { snapshot: entry.id.clone(), nonce: entry.nonce.clone(), reason: reason.to_owned() };
    blocking(move || match abort_manifest(open_store(&directory)?.as_ref(), &marker)? {
        AbortOutcome::Aborted => Ok(None),
        AbortOutcome::Published(manifest) => {
            let bytes = encoded_bytes(&manifest)?;
            Ok(Some(Contents { manifest_bytes: bytes, ..contents(*manifest) }))
        }
    })
    .await
}

/// Converts the result of `mark_aborted` to the checkpoint coordinator's type.
pub(crate) fn marked(found: Option<Contents>) -> Marked {
    if found.is_some() { Marked::Published } else { Marked::Aborted }
}

/// Reads the manifest of the snapshot from which an attempt starts.
pub(crate) async fn read_named(point: RecoveryPoint) -> Result<Manifest, Unprepared> {
    let RecoveryPoint { directory, taken_as, .. } = point;
    let read = blocking(move || {
        let manifest = read_manifest(open_store(&directory)?.as_ref())?;
        check_named(&manifest, taken_as.as_ref(), &directory)?;
        Ok(manifest)
    });
    read.await.map_err(|error| if is_damage(&error) { Unprepared::Damaged(error) } else { error.into() })
}

/// Reads the manifest of the savepoint from which a rollback takes state.
pub(crate) async fn read_savepoint(saved: &SavedState) -> Result<Manifest> {
    let SavedState { savepoint, directory, .. } = saved.clone();
    blocking(move || {
        let manifest = read_manifest(open_store(&directory)?.as_ref())?;
        check_named(&manifest, Some(&savepoint), &directory)?;
        Ok(manifest)
    })
    .await
}

/// Reads the script that a job had when it took a snapshot.
pub(crate) async fn script(entry: SnapshotEntry) -> Result<Option<String>> {
    blocking(move || {
        let manifest = read_manifest(open_store(&entry.directory)?.as_ref())?;
        check_named(&manifest, Some(entry.taken_as()), &entry.directory)?;
        Ok(manifest.query)
    })
    .await
}

/// Returns whether an error from reading a manifest means that the manifest is missing or damaged.
pub(crate) fn is_damage(error: &Error) -> bool {
    matches!(error.code, Code::Corrupt | Code::NotFound | Code::FailedPrecondition)
}

/// Checks that the manifest belongs to the expected snapshot, because another snapshot may have been put in the
/// directory.
fn check_named(manifest: &Manifest, snapshot: Option<&SnapshotId>, directory: &str) -> Result<()> {
    match snapshot.filter(|snapshot| **snapshot != manifest.snapshot) {
        None => Ok(()),
        Some(snapshot) => Err(Error::new(Code::Corrupt, format!("{directory} does not hold snapshot {snapshot}"))
            .with_detail(format!("the manifest there belongs to {}", manifest.snapshot))),
    }
}

/// Verifies a snapshot by reading every byte, block by block.
///
/// # Errors
/// If the manifest cannot be read. [`is_damage`] tells whether the cause is damage. Damaged state files are listed in
/// the report instead.
pub(crate) async fn verify(entry: SnapshotEntry) -> Result<Report> {
    blocking(move || {
        let store = open_store(&entry.directory)?;
        let manifest = read_manifest(store.as_ref())?;
        check_named(&manifest, Some(entry.taken_as()), &entry.directory)?;
        verify_against(store.as_ref(), manifest, &mut |_bytes| {})
    })
    .await
}

/// Checks a snapshot's manifest and the files of one operator, and returns the first damage found.
///
/// # Errors
/// If the check is inconclusive, for example because of an I/O error.
pub(crate) async fn look_for_damage(entry: SnapshotEntry, operator: Option<OperatorUid>) -> Result<Option<Error>> {
    let looked = blocking(move || {
        let store = open_store(&entry.directory)?;
        let manifest = read_manifest(store.as_ref())?;
        check_named(&manifest, Some(entry.taken_as()), &entry.directory)?;
        Ok(operator.and_then(|uid| first_damage(store.as_ref(), manifest, &uid)))
    });
    match looked.await {
        Ok(Some(error)) if !matches!(error.code, Code::Corrupt | Code::NotFound) => Err(error),
        Err(error) if is_damage(&error) => Ok(Some(error)),
        other => other,
    }
}

/// Removes a snapshot: first its manifest, then its files. A directory that now holds a different snapshot is left
/// untouched.
pub(crate) async fn remove(entry: &SnapshotEntry) -> Result<()> {
    let snapshot = entry.id.clone();
    let directory = entry.directory.clone();
    let nonce = entry.nonce.clone();
    let checkpoint = entry.kind == SnapshotKind::Checkpoint;
    let failed = entry.failure.is_some();
    blocking(move || {
        let location = Location::parse(&directory)?;
        if let Some(of_the_job) = location.parent().filter(|_| checkpoint && failed) {
            // The shared files that a failed checkpoint wrote are unreferenced and will remain so.
            delete_shared_files(&of_the_job, |name| shared_file_writer(name) == Some(snapshot.as_str()))?;
        }
        // The user may have replaced the directory, for example with an archive of it, or may have chosen a path at
        // which no directory can exist.
        let store = open_directory(&location);
        if location.is_local() && store.kind()? != Kind::Directory {
            tracing::info!(%snapshot, directory, "the snapshot's path is not a directory: leaving it untouched");
            return Ok(());
        }
        if let Some(manifest) = valid_manifest(store.as_ref())?
            && manifest.nonce != nonce
        {
            tracing::warn!(%snapshot, directory, other = %manifest.snapshot, "directory not removed: it holds another snapshot");
            return Ok(());
        }
        if !delete_snapshot_with(store.as_ref(), || failpoint::reach("delete.manifest"))? {
            tracing::info!(%snapshot, directory, "snapshot directory not removed: it contains other files");
        }
        if checkpoint {
            remove_if_empty(location.parent().as_ref());
        }
        failpoint::reach("delete.files");
        Ok(())
    })
    .await
}

/// Deletes the given shared checkpoint files of a job.
pub(crate) async fn delete_shared(checkpoint_root: &str, job: &JobId, names: Vec<String>) -> Result<()> {
    let of_the_job = Location::parse(checkpoint_root)?.join(job.as_str());
    let names: BTreeSet<String> = names.into_iter().collect();
    blocking(move || delete_shared_files(&of_the_job, |name| names.contains(name))).await
}

/// Returns the manifest in a directory, or `None` if it has no valid one.
///
/// # Errors
/// `UNAVAILABLE` if a bucket fails, in which case the directory may hold any snapshot.
pub(crate) fn valid_manifest(store: &dyn SnapshotStore) -> Result<Option<Manifest>> {
    match read_manifest(store) {
        Err(error) if error.code == Code::Unavailable => Err(error),
        read => Ok(read.ok()),
    }
}

/// Deletes the shared files of a job that `named` selects, their unfinished uploads, and the directories that become empty.
pub(crate) fn delete_shared_files(of_the_job: &Location, named: impl Fn(&str) -> bool) -> Result<()> {
    let shared = open_directory(&of_the_job.join(SHARED_DIRECTORY));
    let mut names = shared.list()?;
    names.retain(|name| named(upload_target(name)));
    shared.delete_all(&names)?;
    if of_the_job.is_local() && shared.delete_directory()? {
        remove_if_empty(Some(of_the_job));
    }
    Ok(())
}

/// Removes a job's checkpoint directory if it is empty. A bucket has no empty directories.
pub(crate) fn remove_if_empty(of_the_job: Option<&Location>) {
    if let Some(directory) = of_the_job.filter(|directory| directory.is_local()) {
        // Ignore errors: a leftover empty directory is harmless.
        let _failed = open_directory(directory).delete_directory();
    }
}

/// Returns whether a snapshot's directory was replaced by a symbolic link. Links among its parents do not count.
pub(crate) fn is_link(directory: &str) -> bool {
    let Ok(location) = Location::parse(directory) else { return false };
    location.is_local() && open_directory(&location).kind().is_ok_and(|kind| kind == Kind::Link)
}
