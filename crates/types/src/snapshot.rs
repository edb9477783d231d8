//! Types for checkpoints and savepoints: their catalogue attributes, barriers, source positions and state files.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::failed_rows::FailedRows;
use crate::ids::{BarrierId, ChainId, OperatorUid, SnapshotId, SubtaskId, SubtaskIndex};
use crate::key_range::KeyRange;
use crate::split_state::SplitState;
use crate::time::Millis;

/// The kind of a snapshot, which determines who triggers and owns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotKind {
    /// Taken by the system, retained and deleted by it.
    Checkpoint,
    /// Taken by a user, owned by them, self-contained and relocatable.
    Savepoint,
}

impl SnapshotKind {
    /// The id prefix: `chk` or `sp`.
    pub fn prefix(self) -> &'static str {
        match self {
            SnapshotKind::Checkpoint => "chk",
            SnapshotKind::Savepoint => "sp",
        }
    }
}

impl fmt::Display for SnapshotKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SnapshotKind::Checkpoint => "checkpoint",
            SnapshotKind::Savepoint => "savepoint",
        })
    }
}

/// The lifecycle state of a snapshot. Failure and deletion are irreversible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    /// Waiting because of a limit on snapshots in flight. The snapshot holds a position in the queue but uses no quota
    /// yet.
    Queued,
    /// Reserved. Barriers may be in flight.
    InProgress,
    /// Durable and restorable.
    Completed,
    /// Rejected or aborted.
    Failed,
    /// Marked for deletion. Its files may still exist.
    Deleting,
}

impl SnapshotState {
    /// Returns the state's display name.
    pub fn as_str(self) -> &'static str {
        match self {
            SnapshotState::Queued => "QUEUED",
            SnapshotState::InProgress => "IN_PROGRESS",
            SnapshotState::Completed => "COMPLETED",
            SnapshotState::Failed => "FAILED",
            SnapshotState::Deleting => "DELETING",
        }
    }
}

impl fmt::Display for SnapshotState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// User-supplied metadata of a snapshot. Every field can be changed at any time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotations {
    /// The display name.
    pub name: Option<String>,
    /// A free-form description.
    pub note: Option<String>,
    /// Key-value labels for selecting snapshots.
    pub labels: BTreeMap<String, String>,
    /// Whether the snapshot is protected from retention policies and from deletion without force.
    pub pinned: bool,
}

/// The outcome of comparing a snapshot with its checksums.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The time at which the verification ended.
    pub at: Millis,
    /// The trigger of the verification.
    pub by: Verifier,
    /// The number of problems found. A restore stops at the first one.
    pub findings: u64,
    /// The first problem found, or `None` if the snapshot is intact.
    pub damage: Option<Error>,
}

/// The trigger of a snapshot verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verifier {
    /// An explicit request. The whole snapshot was read.
    Request,
    /// A failed restore. Only the part that failed was read again.
    Restore,
}

impl Verifier {
    /// `request` or `restore`.
    pub fn as_str(self) -> &'static str {
        match self {
            Verifier::Request => "request",
            Verifier::Restore => "restore",
        }
    }
}

/// A checkpoint barrier, which flows through the job with the rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    /// Position in the job's order of snapshots.
    pub id: BarrierId,
    /// The snapshot it belongs to.
    pub snapshot: SnapshotId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// When the JobManager triggered it, in milliseconds since the epoch; a subtask's start delay counts from here.
    pub triggered_at_ms: u64,
    /// Whether and how the sources stop after this barrier, for a stop with savepoint.
    pub stop: StopMode,
    /// The directory for the snapshot's files. The barrier carries it so that every subtask knows where to write.
    pub directory: String,
    /// The job's completed checkpoint whose files an incremental checkpoint may reuse, or `None` for a full snapshot.
    /// This also notifies subtasks that the base has completed, and that the checkpoints between it and this barrier
    /// have not.
    pub base: Option<SnapshotId>,
    /// Whether a source before this point has not yet caught up with the input that existed when its attempt began. The
    /// subtasks set it.
    pub is_catching_up: bool,
}

impl Barrier {
    /// Returns the reason for which the barrier was sent.
    pub fn purpose(&self) -> BarrierPurpose {
        match (self.kind, self.stop) {
            (SnapshotKind::Checkpoint, StopMode::Continue) => BarrierPurpose::Checkpoint,
            (SnapshotKind::Savepoint, StopMode::Continue) => BarrierPurpose::Savepoint,
            (SnapshotKind::Checkpoint, StopMode::Suspend) => BarrierPurpose::Pause,
            (SnapshotKind::Savepoint, StopMode::Suspend) => BarrierPurpose::Suspend,
            (_, StopMode::Drain) => BarrierPurpose::Drain,
        }
    }
}

/// The reason for which a barrier is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierPurpose {
    /// A checkpoint, after which the job keeps running.
    Checkpoint,
    /// A savepoint, after which the job keeps running.
    Savepoint,
    /// A checkpoint from which the job restarts with another graph or on other TaskManagers. The sources pause until
    /// then, or until the next barrier.
    Pause,
    /// A savepoint that ends the job.
    Suspend,
    /// A savepoint that ends the job after all windows have fired.
    Drain,
}

impl BarrierPurpose {
    /// Returns whether the sources emit nothing after the barrier.
    pub fn stops_input(self) -> bool {
        match self {
            Self::Checkpoint | Self::Savepoint => false,
            Self::Pause | Self::Suspend | Self::Drain => true,
        }
    }
}

/// Whether a job continues after a barrier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopMode {
    /// The job keeps running.
    #[default]
    Continue,
    /// Sources emit nothing more; open windows stay in the snapshot and are not fired.
    Suspend,
    /// Before the barrier, sources emit the maximum watermark, so that every window fires.
    Drain,
}

/// The read position in one source split, such as a stream partition, a file, or a part of a generator's rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitPosition {
    /// The split's stable name within its source, see [`crate::splits`]: `p-0`, `file-…`, `split-3-of-8`.
    pub split: String,
    /// The next record to read, counted from the split's beginning.
    pub offset: u64,
    /// The exclusive end of a bounded split, which is fixed when the job is created. `None` if the split is unbounded
    /// or ends at the end of its file.
    pub end: Option<u64>,
    /// The largest watermark the split had reached, in milliseconds since the epoch; `i64::MIN` before the first.
    pub watermark_ms: i64,
    /// Whether the split is bounded and has been read to its end.
    pub finished: bool,
    /// Identifies the history that `offset` refers to. Snapshots of earlier releases do not have it.
    #[serde(default, skip_serializing_if = "OffsetContext::is_empty")]
    pub context: OffsetContext,
}

/// Connector-defined state that gives an offset its meaning where a log can be replaced or truncated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetContext {
    /// Distinguishes the log from an earlier or later one of the same name, for example a Kafka topic id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_id: Option<String>,
    /// The version of the log in which the offset was reached, for example a Kafka leader epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
    /// Whether `epoch` is only an upper bound, because no record before the offset has been read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_epoch_inferred: bool,
    /// Any other state that the connector needs to resume at the offset.
    #[serde(default, skip_serializing_if = "SplitState::is_empty")]
    pub state: SplitState,
}

impl OffsetContext {
    /// Returns whether nothing is known.
    pub fn is_empty(&self) -> bool {
        self.log_id.is_none() && self.epoch.is_none() && self.state.is_empty()
    }

    /// Returns whether both contexts identify a log and the logs differ.
    pub fn is_other_log(&self, other: &Self) -> bool {
        matches!((&self.log_id, &other.log_id), (Some(one), Some(other)) if one != other)
    }
}

/// The sentinel watermark of a split that was added to a running job and has no event time yet. Such a split does not
/// hold back the watermark while it is empty.
const JOINING_MS: i64 = i64::MIN + 1;

impl SplitPosition {
    /// Creates the position of a split that has not been read yet.
    pub fn new(split: String, offset: u64, end: Option<u64>) -> Self {
        Self { split, offset, end, watermark_ms: i64::MIN, finished: false, context: OffsetContext::default() }
    }

    /// Marks the position as that of a split that is added to a job that already reads other splits.
    #[must_use]
    pub fn joining(self) -> Self {
        Self { watermark_ms: self.watermark_ms.max(JOINING_MS), ..self }
    }

    /// Returns whether the split was added to a running job and has not produced an event time yet.
    pub fn is_joining(&self) -> bool {
        self.watermark_ms == JOINING_MS
    }

    /// Returns the split's watermark, or `i64::MIN` if it has none yet.
    pub fn event_time_ms(&self) -> i64 {
        if self.is_joining() { i64::MIN } else { self.watermark_ms }
    }

    /// Replaces the split's end. A restored job takes its offsets from the snapshot, but its ends from its own options.
    /// A finished split resumes if the new end is later.
    #[must_use]
    pub fn until(self, end: Option<u64>) -> Self {
        let end = end.map(|end| end.max(self.offset));
        Self { finished: self.finished && self.end == end, end, ..self }
    }
}

/// The positions of all splits of one source operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePositions {
    /// The source operator.
    pub uid: OperatorUid,
    /// All splits, including unassigned and finished ones.
    pub splits: Vec<SplitPosition>,
}

/// The duration of each phase of one subtask's snapshot, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTimings {
    /// From the trigger on the JobManager to the first barrier at the subtask.
    pub start_delay_us: u64,
    /// From the first barrier to the last.
    pub alignment_us: u64,
    /// The synchronous part, during which no rows are processed.
    pub sync_us: u64,
    /// The asynchronous part: writing files and flushing sinks.
    pub async_us: u64,
}

/// An immutable snapshot file with rows of one state table, sorted by key hash and divided into blocks.
///
/// The files of one subtask and table are listed in the order in which they were written. A row in a later file
/// replaces the row with the same key and map key in an earlier file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateFile {
    /// The path relative to the snapshot's directory. It is a plain file name, prefixed with `../shared/` if other
    /// checkpoints of the job may also refer to the file. The file is written once, under a name that no other attempt
    /// uses. If the file is in a pack, the path only identifies it, and stays the same when it moves to another pack.
    pub path: String,
    /// The file's place in a pack, or `None` if it is stored at its own path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack: Option<PackSlice>,
    /// The operator's state table.
    pub table: String,
    /// Length in bytes.
    pub bytes: u64,
    /// Number of rows.
    pub rows: u64,
    /// CRC32C of the whole file.
    pub crc32c: u32,
    /// Whether the rows are tombstones: the keys and map keys of removed rows that earlier files may contain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletes: bool,
    /// Whether each tombstone removes all rows with its key hash. Files without a `level` do not record this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub erases: bool,
    /// The merge level of the file's run. Only a file that has one can be reused by a later attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// The range of segments in the file, for a table whose rows are dropped by segment (such as window slices).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segments: Option<Segments>,
    /// The first live segment. Rows of lower segments have been removed since the file was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live_from: Option<i64>,
    /// The blocks, in file order and so in order of key hash.
    pub blocks: Vec<StateBlock>,
}

/// The place of a state file in a pack, which is a concatenation of small state files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackSlice {
    /// The path of the pack, in the form of [`StateFile::path`].
    pub path: String,
    /// The length of the whole pack in bytes.
    pub bytes: u64,
    /// Where the file starts in the pack.
    pub offset: u64,
}

/// The inclusive range of segments in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segments {
    /// The lowest segment.
    pub first: i64,
    /// The highest segment.
    pub last: i64,
}

/// A file that several checkpoints of a job may refer to. It is deleted with the last of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SharedFile {
    /// Its name in the job's directory of shared files.
    pub name: String,
    /// Length in bytes.
    pub bytes: u64,
}

/// The path prefix of shared files, relative to a snapshot's directory.
pub const SHARED_PREFIX: &str = "../shared/";
/// The prefix of the files of undo logs, which sinks keep among their job's shared files.
pub const UNDO_FILE: &str = "undo-";
/// The prefix of all state file names. In a shared file's name, it follows the id of the snapshot that wrote the file.
const STATE_FILE: &str = "state-";
/// The separator between the snapshot id and the rest of a shared file's name. Ids cannot contain it.
const WRITER_END: char = '+';

impl SharedFile {
    /// Returns whether `snapshot` wrote the file, as opposed to reusing it from an earlier snapshot.
    pub fn is_written_by(&self, snapshot: &SnapshotId) -> bool {
        shared_file_writer(&self.name).is_some_and(|writer| writer == snapshot.as_str())
    }
}

impl StateFile {
    /// Returns the path of the object that stores the file, which is its pack if it has one.
    pub fn object_path(&self) -> &str {
        self.pack.as_ref().map_or(&self.path, |pack| &pack.path)
    }

    /// Returns the length of the object that stores the file.
    pub fn object_bytes(&self) -> u64 {
        self.pack.as_ref().map_or(self.bytes, |pack| pack.bytes)
    }

    /// Returns the name of the file's object in the job's shared directory, or `None` if the file is not shared.
    pub fn shared_name(&self) -> Option<&str> {
        self.object_path().strip_prefix(SHARED_PREFIX)
    }

    /// Parses the subtask that wrote the file from its name. Returns `None` if the name does not follow
    /// [`state_file_prefix`].
    pub fn subtask(&self) -> Option<(ChainId, SubtaskIndex)> {
        let shared = self.path.strip_prefix(SHARED_PREFIX).and_then(|name| name.split_once(WRITER_END));
        let name = shared.map_or(self.path.as_str(), |(_, rest)| rest);
        let mut numbers = name.strip_prefix(STATE_FILE)?.split('-');
        Some((ChainId(numbers.next()?.parse().ok()?), SubtaskIndex(numbers.next()?.parse().ok()?)))
    }

    /// Returns whether `snapshot` wrote the file's object, as opposed to reusing it from an earlier snapshot.
    pub fn is_written_by(&self, snapshot: &SnapshotId) -> bool {
        self.shared_name().is_none_or(|name| shared_file_writer(name).is_some_and(|writer| writer == snapshot.as_str()))
    }
}

/// Returns the file name prefix for the operator at index `place` in a subtask's chain. It includes the attempt, so
/// that attempts never overwrite each other's files.
pub fn state_file_prefix(subtask: &SubtaskId, place: usize) -> String {
    let SubtaskId { chain, index, attempt, .. } = subtask;
    format!("{STATE_FILE}{chain}-{index}-a{attempt}-o{place}")
}

/// Returns the path of a shared file that `snapshot` writes. `rest` distinguishes the snapshot's files from each other.
pub fn shared_path(snapshot: &SnapshotId, rest: &str) -> String {
    format!("{SHARED_PREFIX}{snapshot}{WRITER_END}{rest}")
}

/// Parses a shared file's name and returns the id of the snapshot that wrote it.
pub fn shared_file_writer(name: &str) -> Option<&str> {
    name.split_once(WRITER_END).map(|(writer, _)| writer)
}

/// One Arrow IPC record batch within a [`StateFile`]; a rescaled restore reads only the blocks it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateBlock {
    /// Where the block starts in the file.
    pub offset: u64,
    /// Its length in bytes.
    pub bytes: u64,
    /// Number of rows.
    pub rows: u64,
    /// First and last key hash in the block.
    pub hashes: KeyRange,
    /// CRC32C of the block's bytes.
    pub crc32c: u32,
}

/// The time up to which an operator had emitted all due results for a range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Released {
    /// The range of key hashes.
    pub hashes: KeyRange,
    /// The inclusive time in milliseconds since the Unix epoch, or `i64::MIN` before the first watermark.
    pub until_ms: i64,
}

/// How far the expiry of an operator's state had progressed at a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TtlProgress {
    /// The time of the clock by which rows are stamped and expire. It stands still during outages.
    pub time_ms: i64,
    /// For each table, the time before which written rows have expired, even if the files still have them.
    pub expired_before_ms: BTreeMap<String, i64>,
}

/// One subtask's part of an operator's snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorSnapshot {
    /// The operator.
    pub uid: OperatorUid,
    /// The operator's event time at the barrier; equal on all of its subtasks, unless inputs were idle. `i64::MIN`
    /// before the first watermark.
    pub watermark_ms: i64,
    /// The times up to which results were emitted, for operators that emit by time. The first element covers all keys
    /// of the subtask, and the others cover key ranges that were further ahead. Empty in snapshots of earlier releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<Released>,
    /// For an aggregation with a group per window: the latest window end among all rows that it has received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_window_end_ms: Option<i64>,
    /// The form in which earlier releases have stored `ttl.expired_before_ms` for the only table of a Top-N.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_before_ms: Option<i64>,
    /// Set if the operator's state has a TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<TtlProgress>,
    /// Keyed state.
    pub files: Vec<StateFile>,
    /// For a source: the positions of the splits that this subtask owns.
    pub splits: Vec<SplitPosition>,
    /// For a sink: the transactions that the completion of this snapshot commits, encoded by
    /// [`PreparedTransaction::encode_all`](crate::transaction::PreparedTransaction::encode_all).
    pub prepared: Option<Vec<u8>>,
    /// For a sink that a resync can reconcile: a fixed-size summary of the keys that this subtask has written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written_keys: Vec<u8>,
    /// For a sink whose destination can lose rows: how far this subtask has written, in the connector's own form.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_position: Option<String>,
    /// In a group of materialized tables: the rows that have been left out because they have failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_rows: Vec<FailedRows>,
}

/// The uid of the parts of an unaligned checkpoint that hold in-flight rows. No operator can have this uid.
pub const IN_FLIGHT_UID: &str = "$in-flight";

impl OperatorSnapshot {
    /// Returns whether the part holds rows that a barrier has overtaken, instead of an operator's state.
    pub fn is_in_flight(&self) -> bool {
        self.uid == IN_FLIGHT_UID
    }
}

/// A subtask's acknowledgement that its part of a snapshot is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubtaskSnapshot {
    /// The acknowledging subtask.
    pub subtask: SubtaskId,
    /// The snapshot's barrier.
    pub barrier: BarrierId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The parts of those operators that have anything to store.
    pub operators: Vec<OperatorSnapshot>,
    /// The duration of each phase.
    pub timings: SnapshotTimings,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Attempt, JobId};

    #[test]
    fn a_position_without_context_keeps_the_json_of_earlier_releases() {
        let earlier = r#"{"split":"t-0","offset":5,"end":null,"watermark_ms":7,"finished":false}"#;
        let mut position: SplitPosition = serde_json::from_str(earlier).unwrap();
        assert_eq!(serde_json::to_string(&position).unwrap(), earlier);
        position.context = OffsetContext { log_id: Some("id".to_owned()), epoch: Some(3), ..OffsetContext::default() };
        let json = serde_json::to_string(&position).unwrap();
        assert_eq!(serde_json::from_str::<SplitPosition>(&json).unwrap(), position);
    }

    #[test]
    fn a_state_file_names_the_subtask_that_wrote_it() {
        let chain = ChainId(7);
        let index = SubtaskIndex(12);
        let subtask = SubtaskId { job: JobId::new("job-1").unwrap(), chain, index, attempt: Attempt(3) };
        let own = format!("{}-groups.state.arrow", state_file_prefix(&subtask, 2));
        let shared = shared_path(&SnapshotId::new("chk-job-1-4").unwrap(), &own);
        for path in [own, shared] {
            assert_eq!(StateFile { path, ..StateFile::default() }.subtask(), Some((chain, index)));
        }
        assert_eq!(StateFile { path: "other.state.arrow".to_owned(), ..StateFile::default() }.subtask(), None);
    }
}
