//! Coordinates the checkpoints and savepoints of one job. Both use the same mechanism.
//!
//! [`Coordinator`] takes events and returns actions. The JobManager's I/O layer executes the actions and reports their
//! results as events.
//!
//! Invariant: a job has at most one snapshot that is reserved and has not ended.

mod contents;
mod coordinator;
mod flight;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Error;
use weir_types::control::SnapshotDeclined;
use weir_types::deployment::SplitAssignment;
use weir_types::graph::JobOptions;
use weir_types::ids::{Attempt, BarrierId, ChainId, JobId, OperatorUid, RequestId, SnapshotId, SubtaskIndex};
use weir_types::snapshot::{
    Annotations, Barrier, OperatorSnapshot, SharedFile, SnapshotKind, SnapshotTimings, SourcePositions, SplitPosition,
    StopMode, SubtaskSnapshot,
};
use weir_types::transaction::SinkTransaction;

pub use coordinator::Coordinator;

/// A subtask within an attempt.
pub type SubtaskKey = (ChainId, SubtaskIndex);

/// When, how often and where snapshots are taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The interval between periodic checkpoints, or `None` to take checkpoints only on request.
    pub interval_ms: Option<u64>,
    /// A snapshot that takes longer is aborted.
    pub timeout_ms: u64,
    /// The minimum pause between the end of a snapshot and the next periodic checkpoint.
    pub min_pause_ms: u64,
    /// The number of consecutive checkpoint failures tolerated before the job is restarted, or `None` for no limit.
    pub failures_tolerated: Option<u32>,
    /// Checkpoints go to `<root>/<job>/<snapshot>`.
    pub checkpoint_root: String,
    /// Savepoints go here unless the request names a directory.
    pub savepoint_root: String,
}

impl Config {
    /// Creates the configuration from a job's options and the cluster's snapshot directories.
    pub fn new(options: &JobOptions, checkpoint_root: String, savepoint_root: String) -> Self {
        Self {
            interval_ms: options.checkpoint_interval_ms,
            timeout_ms: options.checkpoint_timeout_ms,
            min_pause_ms: options.checkpoint_min_pause_ms,
            failures_tolerated: options.checkpoint_failures_tolerated,
            checkpoint_root,
            savepoint_root,
        }
    }

    /// The directory of a snapshot: `<root>/<job>/<snapshot>` for a checkpoint, `<parent>/savepoint-…` for a savepoint.
    pub(crate) fn directory(&self, job: &JobId, snapshot: &SnapshotId, request: Option<&Request>) -> String {
        match snapshot.as_str().split_once('-') {
            Some(("sp", rest)) => {
                let parent = request.and_then(|request| request.directory.as_deref()).unwrap_or(&self.savepoint_root);
                format!("{}/savepoint-{rest}", parent.trim_end_matches('/'))
            }
            _ => format!("{}/{job}/{snapshot}", self.checkpoint_root.trim_end_matches('/')),
        }
    }
}

/// The coordinator's view of a running attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningAttempt {
    /// The attempt number.
    pub attempt: Attempt,
    /// Its subtasks.
    pub subtasks: Vec<SubtaskKey>,
    /// Its sources with all of their splits.
    pub sources: Vec<SourcePlan>,
}

/// One source of a running attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePlan {
    /// The source operator.
    pub uid: OperatorUid,
    /// Every split's name.
    pub splits: Vec<String>,
}

/// Why a snapshot is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The checkpoint interval has elapsed.
    Periodic,
    /// A savepoint that a retention policy schedules.
    Scheduled,
    /// A user requested the snapshot.
    User,
    /// The job will resume from the snapshot with a different parallelism.
    Rescale,
    /// An update saves the old version or checks its progress.
    Update,
    /// An update pauses the sources, so that the job can resume from the checkpoint with another graph.
    UpdatePause,
    /// A TaskManager is shutting down. The sources pause, so that the job repeats no output when it restarts elsewhere.
    Relocation,
    /// The job stops after the snapshot.
    Stop(StopMode),
    /// The snapshot is imported from another cluster.
    Import,
}

impl Trigger {
    /// Returns whether and how the job stops after the snapshot.
    pub fn stop_mode(self) -> StopMode {
        match self {
            Trigger::Periodic
            | Trigger::Scheduled
            | Trigger::User
            | Trigger::Rescale
            | Trigger::Import
            | Trigger::Update => StopMode::Continue,
            Trigger::Stop(mode) => mode,
            Trigger::UpdatePause | Trigger::Relocation => StopMode::Suspend,
        }
    }

    /// Returns whether the request comes from a user. If no attempt is running, such a request waits for one instead of
    /// being rejected.
    pub fn waits_to_run(self) -> bool {
        matches!(self, Trigger::User | Trigger::Stop(_))
    }

    /// Returns whether the snapshot is triggered by a schedule rather than by a request.
    pub fn is_automatic(self) -> bool {
        matches!(self, Trigger::Periodic | Trigger::Scheduled)
    }

    /// The name users see.
    pub fn as_str(self) -> &'static str {
        match self {
            Trigger::Periodic => "periodic",
            Trigger::Scheduled => "scheduled",
            Trigger::User => "user",
            Trigger::Rescale => "rescale",
            Trigger::Update | Trigger::UpdatePause => "update",
            Trigger::Relocation => "relocation",
            Trigger::Stop(_) => "stop",
            Trigger::Import => "import",
        }
    }
}

/// A request for a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The request id that the client chose.
    pub id: RequestId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// The reason for the request.
    pub trigger: Trigger,
    /// The parent directory of a savepoint, or `None` for the cluster's default. For an import, the source directory.
    pub directory: Option<String>,
    /// Overrides the job's checkpoint timeout.
    pub timeout_ms: Option<u64>,
    /// The owner of the snapshot. If empty, the job's owner is used.
    pub owner: String,
    /// The user's annotations for the snapshot.
    pub annotations: Annotations,
    /// Whether to evict the oldest unneeded savepoints if the snapshot would otherwise exceed a limit.
    pub evict: bool,
}

/// The parameters with which a snapshot is reserved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// The snapshot's id.
    pub snapshot: SnapshotId,
    /// The barrier id, which orders the job's snapshots.
    pub barrier: BarrierId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// Why it is taken.
    pub trigger: Trigger,
    /// The attempt whose state the snapshot captures.
    pub attempt: Attempt,
    /// The request that triggered the snapshot, if any.
    pub request: Option<Request>,
    /// The directory for the snapshot's files.
    pub directory: String,
    /// The time at which the snapshot is aborted if it has not completed.
    pub deadline_ms: u64,
    /// When it was triggered.
    pub triggered_at_ms: u64,
    /// How many subtasks have to acknowledge.
    pub subtasks: u32,
}

/// Statistics of one subtask's part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubtaskShare {
    /// The chain.
    pub chain: ChainId,
    /// The index of the subtask within the chain.
    pub index: SubtaskIndex,
    /// The subtask's snapshot timings.
    pub timings: SnapshotTimings,
    /// The number of bytes that the subtask wrote.
    pub bytes: u64,
}

/// The complete contents of a snapshot: every subtask has acknowledged, and every split has a position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The operator snapshots, one for each operator and subtask that has something to store.
    pub operators: Vec<OperatorSnapshot>,
    /// The positions of all sources.
    pub sources: Vec<SourcePositions>,
    /// The timings and bytes written, per subtask.
    pub shares: Vec<SubtaskShare>,
    /// Bytes of all files, each counted once.
    pub bytes: u64,
    /// Rows of all files.
    pub rows: u64,
    /// Bytes of the manifest itself.
    pub manifest_bytes: u64,
    /// Whether sinks have prepared output that is to be committed.
    pub has_output: bool,
    /// The transactions that make up this output.
    pub transactions: Vec<SinkTransaction>,
    /// The files that other checkpoints of the job refer to, or may refer to later.
    pub shared: Vec<SharedFile>,
}

impl Contents {
    /// Builds the contents from operator snapshots. A file that several of them refer to is counted once, and
    /// a pack counts in full.
    pub fn of(operators: Vec<OperatorSnapshot>) -> Self {
        let mut bytes = 0_u64;
        let mut rows = 0_u64;
        let mut shared = BTreeMap::new();
        let mut counted = BTreeSet::new();
        for file in operators.iter().flat_map(|operator| &operator.files) {
            let name = file.shared_name();
            if name.is_none_or(|name| shared.insert(name.to_owned(), file.object_bytes()).is_none()) {
                bytes = bytes.saturating_add(file.object_bytes());
            }
            if name.is_none() || counted.insert(&file.path) {
                rows = rows.saturating_add(file.rows);
            }
        }
        let shared = shared.into_iter().map(|(name, bytes)| SharedFile { name, bytes }).collect();
        let has_output = operators.iter().any(|operator| operator.prepared.is_some());
        let transactions = SinkTransaction::in_snapshot(&operators);
        Self { operators, bytes, rows, shared, has_output, transactions, ..Self::default() }
    }

    /// Bytes of all files and of the manifest.
    pub fn total_bytes(&self) -> u64 {
        self.bytes.saturating_add(self.manifest_bytes)
    }

    /// Returns the bytes that this snapshot wrote, which excludes shared files written by earlier checkpoints.
    pub fn written_bytes(&self, snapshot: &SnapshotId) -> u64 {
        self.without(|file| !file.is_written_by(snapshot))
    }

    /// Returns the total bytes excluding shared files.
    pub fn own_bytes(&self) -> u64 {
        self.without(|_| true)
    }

    fn without(&self, left_out: impl Fn(&SharedFile) -> bool) -> u64 {
        let left_out = self.shared.iter().filter(|file| left_out(file));
        left_out.fold(self.total_bytes(), |sum, file| sum.saturating_sub(file.bytes))
    }
}

/// The outcome of writing the abort marker at the manifest's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marked {
    /// No manifest exists, and none can be published any more.
    Aborted,
    /// A manifest with the reservation's nonce already exists, so the snapshot must be completed.
    Published,
}

/// An input to a job's snapshot coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A previous JobManager left the job running, and it is not yet known whether the attempt has survived. Snapshot
    /// requests wait until that is known.
    Resuming,
    /// A previous JobManager left this snapshot queued.
    FoundQueued(Reservation),
    /// A previous JobManager left this snapshot in flight.
    FoundInFlight(Reservation),
    /// The result of looking for the manifest of a snapshot that was left in flight. `None` means that there is no
    /// manifest and none can be published any more.
    Settled(SnapshotId, Result<Option<Box<Contents>>, Error>),
    /// A savepoint of another cluster is to be copied; its reservation is being committed.
    Importing(Reservation),
    /// All subtasks of an attempt are running.
    Started(RunningAttempt),
    /// Splits were added to the attempt's sources, which receive them before any later barrier.
    SplitsAdded(Attempt, Vec<SplitAssignment>),
    /// The attempt has ended for any reason. User requests stay queued, because another attempt may follow.
    Ended(Error),
    /// The job has ended.
    Over,
    /// All sources have read all of their splits. The attempt ends as soon as no snapshot is in flight.
    Drained,
    /// The attempt is idle, so periodic checkpoints are at least this many milliseconds apart. `None` means that it is
    /// active again.
    Idle(Option<u64>),
    /// A client waits for the next periodic checkpoint, which is therefore due now.
    Hastened,
    /// A snapshot was requested.
    Requested(Request),
    /// The reservation is queued. Its outcome is reported as [`Event::Reserved`].
    Queued(SnapshotId),
    /// The reservation was committed or rejected.
    Reserved(SnapshotId, Result<(), Error>),
    /// A user cancelled the snapshot. This has no effect once all of its files are durable.
    Cancelled(SnapshotId),
    /// The connection to one of the attempt's TaskManagers broke. Messages in either direction may have been lost, so a
    /// snapshot whose barriers are in flight is aborted.
    Interrupted(Error),
    /// The snapshot's remaining writes would exceed a limit.
    OutOfRoom(SnapshotId, Error),
    /// The copy of an import, including its manifest, succeeded or failed. Either way, the copy task has stopped
    /// writing.
    Copied(SnapshotId, Result<Box<Contents>, Error>),
    /// The reader groups started their checkpoints or rejected the request.
    GroupsStarted(SnapshotId, Result<(), Error>),
    /// A subtask's part of the snapshot is durable.
    Acked(SubtaskSnapshot),
    /// A subtask declined the snapshot.
    Declined(SnapshotDeclined),
    /// The manifest was published. After an error, it may or may not exist.
    Published(SnapshotId, Result<(), Error>),
    /// No manifest exists and none will be written, because an earlier step failed or there was no space for it.
    Unpublished(SnapshotId, Error),
    /// The result of writing the abort marker.
    Marked(SnapshotId, Result<Marked, Error>),
    /// The completion was committed or rejected.
    Completed(SnapshotId, Result<(), Error>),
    /// The abort was committed.
    Aborted(SnapshotId),
    /// Time has passed.
    Tick,
}

/// An action that the coordinator's caller must execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Check whether a snapshot left by a previous JobManager has a manifest, and if not, prevent one from being
    /// published. The result is [`Event::Settled`].
    Settle(SnapshotId),
    /// Step 1: commit a reservation. The result is [`Event::Reserved`].
    Reserve(Reservation),
    /// Copy a savepoint from another cluster. The result is [`Event::Copied`].
    Copy(SnapshotId),
    /// Cancel the copy with this error.
    StopCopying(SnapshotId, Error),
    /// Step 2: start the reader groups' checkpoints. The result is [`Event::GroupsStarted`].
    StartGroups(SnapshotId),
    /// Step 3: inject barriers at the sources.
    SendBarriers(Barrier),
    /// Step 6: create the manifest. The result is [`Event::Published`].
    Publish(SnapshotId, Box<Contents>),
    /// Step 7: commit the snapshot. The result is [`Event::Completed`].
    PersistComplete(SnapshotId, Box<Contents>),
    /// Create the abort marker. The result is [`Event::Marked`].
    MarkAborted(SnapshotId),
    /// Commit the abort. The result is [`Event::Aborted`].
    PersistAbort(SnapshotId, Error),
    /// Step 8: notify the subtasks, and commit the positions to the reader groups.
    NotifyComplete(SnapshotId, BarrierId),
    /// Notify the subtasks of the failure, even if no barrier was sent, so that it appears in all of the job's logs.
    NotifyAborted(SnapshotId, BarrierId, Error),
    /// Drop the reader groups' checkpoints.
    ReleaseGroups(SnapshotId),
    /// Delete the snapshot's files once all writers have stopped, and release the bytes charged to it.
    Sweep(SnapshotId),
    /// Respond to a request with its outcome.
    Answer(RequestId, Result<SnapshotId, Error>),
    /// Restart the job, because too many consecutive checkpoints failed, or a stop failed after draining the job.
    RestartJob(Error),
    /// Start a new attempt without counting a failure. A stop that may have drained the job was aborted through no
    /// fault of the job.
    ResumeJob(Error),
    /// Continue the current attempt, because a stop failed or was cancelled without having fired any window.
    AbandonStop,
}

/// Split positions, by source and split name.
type Positions = BTreeMap<(OperatorUid, String), SplitPosition>;

/// Returns the id of a job's snapshot, such as `chk-<job>-<barrier>`, where `<job>` is the first eight digits of the
/// job id.
///
/// # Errors
/// If the result is not a valid snapshot id, which cannot happen for a valid job id.
pub fn snapshot_id(job: &JobId, kind: SnapshotKind, barrier: BarrierId) -> weir_types::Result<SnapshotId> {
    SnapshotId::new(format!("{}-{}-{barrier}", kind.prefix(), short(job)))
}

/// Returns the prefix of a job id that is used in snapshot ids.
pub fn short(job: &JobId) -> &str {
    job.as_str().get(..8).unwrap_or(job.as_str())
}
