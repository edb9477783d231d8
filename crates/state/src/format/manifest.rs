//! The manifest, which is the file that turns a directory of state files into a snapshot.
//!
//! Invariant: at most one file is ever created under the manifest's name. It is either a complete manifest or an abort
//! marker, whichever is written first.
//!
//! A manifest contains the nonce of the reservation that it was written for, so a writer that lost the response to its
//! write can recognise its own manifest. A deletion removes the manifest first, then the files, then the directory. An
//! interrupted deletion therefore leaves nothing that looks like a snapshot, and can be repeated.

use std::collections::BTreeMap;
use std::io::BufReader;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_types::graph::TableRows;
use weir_types::ids::{BarrierId, ClusterId, JobId, Nonce, OperatorUid, Parallelism, SnapshotId};
use weir_types::snapshot::{OperatorSnapshot, SnapshotKind, StateFile};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use crate::format::file::EXTENSION;
use crate::format::outline::{CHUNK_BYTES, CONTENT_BYTES_MAX, Outline, Reader};
use crate::snapshot::store::{Created, SnapshotStore, StoredFile, upload_target};
use crate::snapshot::verify::verify;

/// Name of the manifest in a snapshot's directory.
pub const MANIFEST: &str = "manifest.json";
/// Version of the manifest's layout.
pub const FORMAT_VERSION: u32 = 1;
/// The version of a manifest that lists in-flight rows. Releases that would ignore those rows reject it.
const IN_FLIGHT_VERSION: u32 = 2;
/// The version of a manifest that lists packed files. Releases that would report those files as missing reject it.
const PACKS_VERSION: u32 = 3;
/// The size of the content up to which a manifest is indented for human readers.
const INDENTED_BYTES_MAX: usize = 64 << 10;
/// The maximum size of an abort marker. This much of the storage charged to a snapshot is reserved for the marker.
pub const ABORT_MARKER_BYTES_MAX: u64 = 512;
/// The maximum size of a manifest file that is accepted.
const MANIFEST_BYTES_MAX: u64 = 1 << 30;
/// The maximum size of a manifest that is parsed in one piece. Its JSON tree takes many times the file's size.
const WHOLE_BYTES_MAX: u64 = 256 << 10;
/// The number of bytes of a remote manifest that are requested before its size is known.
const PREFETCH_BYTES: u64 = 4 << 20;

/// The description of a snapshot's contents. Paths are relative to its directory, which may be copied or moved as a
/// whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The cluster that wrote the snapshot.
    pub cluster: ClusterId,
    /// The job that the snapshot was taken from.
    pub job: JobId,
    /// The job's display name.
    pub job_name: String,
    /// The snapshot's id.
    pub snapshot: SnapshotId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// The snapshot's barrier, which orders it among the job's snapshots.
    pub barrier: BarrierId,
    /// The reservation's nonce.
    pub nonce: Nonce,
    /// The time at which the snapshot was complete on disk.
    pub created_at: Millis,
    /// The job's parallelism at the time.
    pub parallelism: Parallelism,
    /// Hash of the job graph that ran, as 16 hex digits. With in-flight rows, it omits the name and all options.
    pub graph_hash: String,
    /// The job's script, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// The table sizes from which the job's join order was chosen.
    #[serde(default, skip_serializing_if = "TableRows::is_empty")]
    pub table_rows: TableRows,
    /// The operators of tables whose brokers or topics may be edited before a restore. Earlier releases did not record them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub table_operators: Vec<TableOperator>,
    /// The display names of the operators. Earlier releases did not record them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub operator_names: BTreeMap<OperatorUid, String>,
    /// The encoded job graph in Base64, with secrets masked. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// The facts that are needed to import the job if its cluster is lost. Earlier releases did not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_context: Option<JobContext>,
    /// Each subtask's part of each operator that has state, source positions or prepared output.
    pub operators: Vec<OperatorSnapshot>,
}

/// The metadata of a snapshot's job, as of the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobContext {
    /// The job's owner.
    pub owner: String,
    /// The job's namespace.
    pub namespace: String,
    /// The job from whose snapshot this job started.
    pub restored_from: Option<JobId>,
    /// Whether the job stops after the snapshot.
    pub is_final: bool,
    /// The sinks that may receive rows of another version after the snapshot, at which an update switches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed_sinks: Vec<String>,
}

/// An operator whose uid is derived from the options of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableOperator {
    /// The operator's uid in the snapshot.
    pub uid: OperatorUid,
    /// The operator's role and table, without the options that may be edited. Restores compare keys for equality.
    pub key: String,
}

/// Totals over the state files of a manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Number of state files.
    pub files: u64,
    /// Total size in bytes.
    pub bytes: u64,
    /// Total number of rows.
    pub rows: u64,
}

impl Totals {
    fn of<'a>(files: impl Iterator<Item = &'a StateFile>) -> Self {
        files.fold(Self::default(), |totals, file| Self {
            files: totals.files + 1,
            // A manifest is untrusted input, so its values could overflow.
            bytes: totals.bytes.saturating_add(file.bytes),
            rows: totals.rows.saturating_add(file.rows),
        })
    }
}

impl Manifest {
    /// Returns all state files.
    pub fn files(&self) -> impl Iterator<Item = &StateFile> {
        self.operators.iter().flat_map(|operator| &operator.files)
    }

    /// Returns the totals over all state files.
    pub fn totals(&self) -> Totals {
        Totals::of(self.files())
    }

    /// Returns the totals over the files of in-flight rows, or `None` if no barrier has overtaken a row.
    pub fn in_flight(&self) -> Option<Totals> {
        let parts = self.operators.iter().filter(|part| part.is_in_flight());
        Some(Totals::of(parts.flat_map(|part| &part.files))).filter(|totals| totals.files > 0)
    }

    /// Returns the parts that the subtasks of one operator contributed.
    pub fn operator(&self, uid: &OperatorUid) -> Vec<OperatorSnapshot> {
        self.operators.iter().filter(|operator| operator.uid == *uid).cloned().collect()
    }
}

/// A marker that takes the manifest's place, so that the reservation with this nonce can never become a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortMarker {
    /// The aborted snapshot.
    pub snapshot: SnapshotId,
    /// The reservation's nonce.
    pub nonce: Nonce,
    /// A short human-readable reason.
    pub reason: String,
}

/// The content of the manifest file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Content {
    Manifest(Box<Manifest>),
    /// An abort marker. `None` is an empty file, written when the disk was too full for the marker. A manifest is never
    /// empty.
    Aborted(Option<AbortMarker>),
}

/// The outcome of an attempt to abort a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AbortOutcome {
    /// The abort marker is in place, so no manifest can be published.
    Aborted,
    /// The manifest was published first, so the snapshot must be completed.
    Published(Box<Manifest>),
}

/// Returns the size of the manifest's file.
///
/// # Errors
/// `INTERNAL` if the manifest cannot be encoded.
pub fn encoded_bytes(manifest: &Manifest) -> Result<u64> {
    Ok(encode(&Content::Manifest(Box::new(manifest.clone())))?.len() as u64)
}

/// Durably creates the manifest. Also succeeds if a manifest with the same nonce already exists.
///
/// # Errors
/// `FAILED_PRECONDITION` if the snapshot has been aborted, `ALREADY_EXISTS` if another snapshot's manifest exists.
pub fn publish_manifest(store: &dyn SnapshotStore, manifest: &Manifest) -> Result<()> {
    let content = Content::Manifest(Box::new(manifest.clone()));
    if store.publish(MANIFEST, &encode(&content)?)? == Created::New {
        return Ok(());
    }
    let place = store.describe(MANIFEST);
    match read_content(store)? {
        Content::Manifest(found) if found.nonce == manifest.nonce => Ok(()),
        Content::Manifest(found) => {
            Err(Error::new(Code::AlreadyExists, format!("{place} already belongs to snapshot {}", found.snapshot))
                .with_hint("Every snapshot needs a directory of its own: choose an empty one."))
        }
        Content::Aborted(marker) => Err(aborted(&place, marker)),
    }
}

/// Writes an abort marker to prevent a manifest with this nonce, unless that manifest already exists. On a full disk
/// the marker is an empty file, so only the directory needs space.
///
/// # Errors
/// `ALREADY_EXISTS` if another snapshot's manifest or marker exists, `RESOURCE_EXHAUSTED`, `IO`.
pub fn abort_manifest(store: &dyn SnapshotStore, marker: &AbortMarker) -> Result<AbortOutcome> {
    let created = match store.publish(MANIFEST, &encode(&Content::Aborted(Some(marker.clone())))?) {
        Err(error) if error.code == Code::ResourceExhausted => store.publish(MANIFEST, &[]),
        created => created,
    };
    if created? == Created::New {
        return Ok(AbortOutcome::Aborted);
    }
    let other = |snapshot: &SnapshotId| {
        Error::new(Code::AlreadyExists, format!("{} belongs to snapshot {snapshot}", store.describe(MANIFEST)))
    };
    match read_content(store)? {
        Content::Manifest(found) if found.nonce == marker.nonce => Ok(AbortOutcome::Published(found)),
        Content::Manifest(found) => Err(other(&found.snapshot)),
        Content::Aborted(Some(found)) if found.nonce != marker.nonce => Err(other(&found.snapshot)),
        Content::Aborted(_) => Ok(AbortOutcome::Aborted),
    }
}

/// Reads the manifest of a snapshot.
///
/// # Errors
/// `NOT_FOUND` if it is missing, `CORRUPT` if it is damaged, `UNSUPPORTED` if it has a newer format version,
/// `FAILED_PRECONDITION` if the snapshot was aborted.
pub fn read_manifest(store: &dyn SnapshotStore) -> Result<Manifest> {
    match read_content(store)? {
        Content::Manifest(manifest) => Ok(*manifest),
        Content::Aborted(marker) => Err(aborted(&store.describe(MANIFEST), marker)),
    }
}

/// Reads every byte of a snapshot and checks it against the manifest.
///
/// # Errors
/// `NOT_FOUND` or `CORRUPT` for the first missing or damaged file, with its name and the offset.
pub fn verify_snapshot(store: &dyn SnapshotStore) -> Result<Manifest> {
    let mut report = verify(store, &mut |_bytes| {})?;
    if report.damage.is_empty() { Ok(report.manifest) } else { Err(report.damage.swap_remove(0).error) }
}

/// Durably deletes the manifest, after which the directory is no longer a snapshot. Idempotent.
///
/// # Errors
/// `IO`.
pub fn delete_manifest(store: &dyn SnapshotStore) -> Result<()> {
    delete_listed_manifest(store, &store.list()?)
}

/// Deletes the manifest only if it is listed, because a versioned bucket records even the deletion of a missing object.
fn delete_listed_manifest(store: &dyn SnapshotStore, names: &[String]) -> Result<()> {
    if names.iter().any(|name| name == MANIFEST) {
        store.delete(MANIFEST)?;
        store.flush()?;
    }
    Ok(())
}

/// Deletes a snapshot: first the manifest, then the files, then the directory. Idempotent. Returns whether the
/// directory is gone; it is kept if it contains unrelated files.
///
/// # Errors
/// `IO`.
pub fn delete_snapshot(store: &dyn SnapshotStore) -> Result<bool> {
    delete_snapshot_with(store, || {})
}

/// Like [`delete_snapshot`], but calls `after_manifest` between the first two steps.
///
/// # Errors
/// `IO`.
pub fn delete_snapshot_with(store: &dyn SnapshotStore, after_manifest: impl FnOnce()) -> Result<bool> {
    let mut names = store.list()?;
    delete_listed_manifest(store, &names)?;
    after_manifest();
    let temporary = |name: &str| name.starts_with(&format!(".{MANIFEST}.")) && name.ends_with(".tmp");
    names.retain(|name| upload_target(name).ends_with(EXTENSION) || temporary(name));
    store.delete_all(&names)?;
    store.delete_directory()
}

fn aborted(place: &str, marker: Option<AbortMarker>) -> Error {
    let Some(marker) = marker else {
        return damaged(place, "it is empty, which happens when a snapshot is aborted on a full disk".to_owned());
    };
    Error::new(Code::FailedPrecondition, format!("snapshot {} was aborted", marker.snapshot))
        .with_detail(format!("{place}: {}", marker.reason))
        .with_hint("Use another snapshot; `weir snapshots list` shows them.")
}

/// Encodes a manifest file as `{"weir_snapshot": version, "crc32c": checksum, "content": …}`. The checksum covers the
/// compact JSON of the content.
fn encode(content: &Content) -> Result<Vec<u8>> {
    let failed =
        |error: serde_json::Error| Error::internal("could not encode a manifest").with_detail(error.to_string());
    let version = match content {
        Content::Manifest(manifest) if manifest.files().any(|file| file.pack.is_some()) => PACKS_VERSION,
        Content::Manifest(manifest) if manifest.in_flight().is_some() => IN_FLIGHT_VERSION,
        Content::Manifest(_) | Content::Aborted(_) => FORMAT_VERSION,
    };
    // A reader of a small manifest computes the checksum from its JSON tree, whose fields can be in another order.
    let content = serde_json::to_value(content).map_err(failed)?;
    let compact = serde_json::to_vec(&content).map_err(failed)?;
    if compact.len() as u64 > CONTENT_BYTES_MAX {
        return Err(Error::new(Code::ResourceExhausted, "the snapshot's manifest would be too large to read back")
            .with_detail(format!(
                "it has {} bytes excluding whitespace; the limit is {CONTENT_BYTES_MAX}",
                compact.len()
            ))
            .with_hint("Run the job at a lower parallelism, or split it."));
    }
    let crc = crc32c::crc32c(&compact);
    if compact.len() > INDENTED_BYTES_MAX {
        let envelope = format!(r#"{{"weir_snapshot":{version},"crc32c":"{crc:08x}","content":"#);
        return Ok([envelope.as_bytes(), &compact, b"}\n"].concat());
    }
    let file = serde_json::json!({
        "weir_snapshot": version,
        "crc32c": format!("{crc:08x}"),
        "content": content,
    });
    let mut bytes = serde_json::to_vec_pretty(&file).map_err(failed)?;
    bytes.push(b'\n');
    Ok(bytes)
}

fn read_content(store: &dyn SnapshotStore) -> Result<Content> {
    let place = store.describe(MANIFEST);
    store.prefetch(MANIFEST, 0..PREFETCH_BYTES);
    let stored = store.open(MANIFEST).map_err(|error| match error.code {
        Code::NotFound => Error::not_found(format!("there is no snapshot: {place} does not exist")).with_hint(
            "Specify the snapshot's own directory, which contains manifest.json; a snapshot without that file \
             was never completed.",
        ),
        _ => error,
    })?;
    let len = stored.len()?;
    if len > MANIFEST_BYTES_MAX {
        return Err(damaged(&place, format!("it has {len} bytes")));
    }
    if len == 0 {
        return Ok(Content::Aborted(None));
    }
    if len > WHOLE_BYTES_MAX {
        return read_large(stored.as_ref(), len, &place);
    }
    let unreadable = |error: serde_json::Error| damaged(&place, error.to_string());
    let mut file: Value = serde_json::from_slice(&stored.read(0, len as usize)?).map_err(unreadable)?;
    let content = file.get_mut("content").map(Value::take).unwrap_or_default();
    check_envelope(&file, crc32c::crc32c(&serde_json::to_vec(&content).map_err(unreadable)?), &place)?;
    serde_json::from_value(content).map_err(unreadable)
}

/// Reads a manifest in two streaming passes: the first checks the limits and the checksum, and the second deserializes
/// it.
fn read_large(file: &dyn StoredFile, len: u64, place: &str) -> Result<Content> {
    #[derive(Deserialize)]
    struct Envelope {
        content: Content,
    }

    file.prefetch(0..len);
    let mut outline = Outline::default();
    for at in (0..len).step_by(CHUNK_BYTES) {
        let chunk = file.read(at, (len - at).min(CHUNK_BYTES as u64) as usize)?;
        outline.take(&chunk).map_err(|why| damaged(place, why))?;
    }
    let unreadable = |error: serde_json::Error| match error.is_io() {
        true => Error::io(format!("could not read {place}"), &error.into()),
        false => damaged(place, error.to_string()),
    };
    check_envelope(&serde_json::from_slice(&outline.envelope).map_err(unreadable)?, outline.crc, place)?;
    file.prefetch(0..len);
    let reader = BufReader::with_capacity(CHUNK_BYTES, Reader { file, at: 0, len });
    serde_json::from_reader(reader).map(|Envelope { content }| content).map_err(unreadable)
}

/// Checks the version of a manifest, and that its content has the checksum `crc`.
fn check_envelope(file: &Value, crc: u32, place: &str) -> Result<()> {
    match file.get("weir_snapshot").and_then(Value::as_u64) {
        Some(version) if (u64::from(FORMAT_VERSION)..=u64::from(PACKS_VERSION)).contains(&version) => {}
        Some(version) => {
            return Err(Error::new(Code::Unsupported, format!("{place} has format version {version}")).with_hint(
                format!("This version of Weir reads format versions {FORMAT_VERSION} to {PACKS_VERSION}."),
            ));
        }
        None => return Err(damaged(place, "it has no format version".to_owned())),
    }
    let crc = format!("{crc:08x}");
    match file.get("crc32c").and_then(Value::as_str) {
        Some(expected) if expected == crc => Ok(()),
        expected => Err(damaged(
            place,
            format!("its content has checksum {crc}, but the recorded checksum is {}", expected.unwrap_or("none")),
        )),
    }
}

fn damaged(place: &str, detail: String) -> Error {
    Error::new(Code::Corrupt, format!("manifest {place} is damaged"))
        .with_detail(detail)
        .with_hint("Restore from another snapshot, or fetch an undamaged copy of this one.")
}
