//! The control messages between the JobManager and the TaskManagers.
//!
//! Every command that changes a job carries a term and an attempt number, so the receiver can detect stale messages.

use std::collections::{BTreeMap, BTreeSet};

use crate::deployment::{Deployment, SplitAssignment, SubtaskState};
use crate::error::Error;
use crate::event_time::{SourceReport, SourceUpdate};
use crate::ids::{
    Attempt, BarrierId, ChainId, ClusterId, JobId, SnapshotId, SubtaskId, SubtaskIndex, TaskManagerId, Term,
};
use crate::load::SubtaskLoad;
use crate::snapshot::{Barrier, SubtaskSnapshot};
use crate::transaction::SinkTransaction;

/// A message from a TaskManager to the JobManager. The first message of a session is always
/// [`FromTaskManager::Register`].
#[derive(Clone, Debug, PartialEq)]
pub enum FromTaskManager {
    /// Opens the session.
    Register(Registration),
    /// The TaskManager is shutting down, and asks the leader to move its jobs.
    Leaving {
        /// The time that the jobs have for a last checkpoint.
        timeout_ms: u64,
    },
    /// A heartbeat, with the progress of the TaskManager's subtasks.
    Heartbeat(Vec<SubtaskProgress>),
    /// A source subtask reports its event time.
    SourceReport(SourceReport),
    /// A subtask has changed its state.
    Status(SubtaskStatus),
    /// A subtask's part of a snapshot is durable.
    SnapshotAcked(SubtaskSnapshot),
    /// A subtask declines a snapshot. The job keeps running.
    SnapshotDeclined(SnapshotDeclined),
    /// A subtask requests a larger write allowance for a snapshot.
    GrantWanted(GrantRequest),
    /// The TaskManager has stopped writing an aborted snapshot.
    WritersStopped(WritersStopped),
}

/// A message from the JobManager to a TaskManager. The first message of a session is always
/// [`ToTaskManager::Registered`].
#[derive(Clone, Debug, PartialEq)]
pub enum ToTaskManager {
    /// Confirms the registration.
    Registered(Registered),
    /// Starts the TaskManager's subtasks of an attempt.
    Deploy(Box<Deployment>),
    /// Stops an attempt and all earlier attempts.
    Cancel(CancelAttempt),
    /// Stops an attempt and all earlier attempts, except for the listed subtasks.
    Retain(RetainSubtasks),
    /// Injects a barrier at the sources.
    Trigger(TriggerBarrier),
    /// Assigns newly discovered splits to the attempt's sources.
    AddSplits(AddSplits),
    /// Gives a source subtask the event time of its peers.
    SourceUpdate(SourceUpdate),
    /// Tells a source which input is no longer needed.
    ReleaseInput(ReleaseInput),
    /// Limits the state that jobs keep in memory.
    MemoryShares(MemoryShares),
    /// Keeps the state of a stalled attempt from ageing.
    PauseTtl(PauseTtl),
    /// Ends an attempt whose source subtasks are all drained.
    Finish(FinishAttempt),
    /// Reports that a snapshot has completed or failed.
    SnapshotOutcome(SnapshotOutcome),
    /// Raises a subtask's write allowance for a snapshot.
    Grant(Grant),
    /// A heartbeat, with the leader's term.
    Heartbeat(Term),
}

/// Stops the clocks by which the state of an attempt expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PauseTtl {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub attempt: Attempt,
    /// The length of the pause.
    pub duration_ms: u64,
}

/// A TaskManager's registration request.
#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    /// The cluster that the TaskManager expects, or `None` to accept any cluster.
    pub cluster: Option<ClusterId>,
    /// The TaskManager's id.
    pub task_manager: TaskManagerId,
    /// `host:port` for exchanges.
    pub data_address: String,
    /// The `host:port` of the metrics endpoint.
    pub http_address: String,
    /// The number of slots.
    pub slots: u32,
    /// The operating system's process id, for diagnostics.
    pub process_id: u32,
    /// The subtasks that the TaskManager is already running, if it is reconnecting.
    pub running: Vec<SubtaskStatus>,
    /// The TaskManager's [`RELEASE`](crate::release::RELEASE). Empty for older releases that do not report it.
    pub release: String,
}

/// The JobManager's response to a successful registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The cluster.
    pub cluster: ClusterId,
    /// The leader's term.
    pub term: Term,
    /// How often both sides send heartbeats.
    pub heartbeat_interval_ms: u64,
    /// The time without messages after which either side closes the session.
    pub heartbeat_timeout_ms: u64,
}

/// A subtask and the state it is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubtaskStatus {
    /// The subtask.
    pub subtask: SubtaskId,
    /// The subtask's state.
    pub state: SubtaskState,
    /// For a finished subtask, the transactions that its sinks have prepared and that are not known to be committed.
    pub transactions: Vec<SinkTransaction>,
}

impl SubtaskStatus {
    /// Returns a status without transactions.
    pub fn new(subtask: SubtaskId, state: SubtaskState) -> Self {
        Self { subtask, state, transactions: Vec::new() }
    }
}

/// Counters of a subtask since it started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubtaskProgress {
    /// The subtask.
    pub subtask: SubtaskId,
    /// The number of input rows. For a source, these are the rows that it read.
    pub rows_in: u64,
    /// The number of output rows. For a sink, these are the rows that it wrote.
    pub rows_out: u64,
    /// The number of late rows.
    pub late_rows: u64,
    /// The subtask's watermark, or `i64::MIN` before the first one.
    pub watermark_ms: i64,
    /// The size of the in-memory state.
    pub state_bytes: u64,
    /// Statistics for the state that is spilled to disk.
    pub spill: SpillProgress,
    /// For a source, the number of records that are available but not yet read. `None` if unknown.
    pub lag: Option<u64>,
    /// For a source, the splits that lag, are silent or are ahead of the clock. Only the worst are listed.
    pub splits: Vec<SplitProgress>,
    /// For a source, the problems that it reports while it keeps running.
    pub warnings: Vec<Error>,
    /// How the subtask spends its time. `None` until it runs, and if its TaskManager is of an earlier release.
    pub load: Option<SubtaskLoad>,
}

/// The size of a subtask's spilled state and the cost of reading it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpillProgress {
    /// The size of the state on the TaskManager's disk.
    pub disk_bytes: u64,
    /// The number of rows and timers that were processed while some state was spilled.
    pub lookups: u64,
    /// The number of those lookups that required a disk read.
    pub misses: u64,
    /// The number of bytes read for these misses.
    pub read_bytes: u64,
}

impl std::ops::AddAssign for SpillProgress {
    fn add_assign(&mut self, other: Self) {
        self.disk_bytes += other.disk_bytes;
        self.lookups += other.lookups;
        self.misses += other.misses;
        self.read_bytes += other.read_bytes;
    }
}

/// The progress of one source split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitProgress {
    /// The split's name, for example that of a topic partition.
    pub split: String,
    /// The number of records that are available but not yet read, or `None` if unknown.
    pub lag: Option<u64>,
    /// The split's watermark, or `i64::MIN` before its first row.
    pub watermark_ms: i64,
    /// How long the split has held back the watermark without delivering records, or `None` if it has not been silent
    /// for long.
    pub silent_ms: Option<u64>,
}

/// The parts of the memory quotas that apply on one TaskManager. They follow each heartbeat, and lapse otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The leader's term.
    pub term: Term,
    /// The size of the state that each limited job may keep in memory.
    pub bytes: BTreeMap<JobId, u64>,
}

/// A command to stop an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CancelAttempt {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The attempt to stop, together with all earlier attempts.
    pub attempt: Attempt,
}

/// A command to stop all subtasks of a job except the listed ones, which belong to `attempt` from now on.
///
/// Either they already belong to `attempt`, or they are carried over from the previous attempt. In the latter case, the
/// rest of the previous attempt has ended, and `attempt` is deployed next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainSubtasks {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The attempt that owns the retained subtasks.
    pub attempt: Attempt,
    /// The subtasks to keep running, on all TaskManagers.
    pub subtasks: BTreeSet<(ChainId, SubtaskIndex)>,
}

/// A command to inject a barrier at the sources of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TriggerBarrier {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The target attempt.
    pub attempt: Attempt,
    /// The barrier.
    pub barrier: Barrier,
}

/// A command that assigns newly discovered splits to an attempt's source subtasks. It is idempotent, because subtasks
/// ignore the splits that they already know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddSplits {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The target attempt.
    pub attempt: Attempt,
    /// The splits, each with its subtask and start position.
    pub splits: Vec<SplitAssignment>,
    /// If set, the splits only hold back the watermark, on every subtask that receives one. They are not read until the
    /// command is repeated without this flag.
    pub are_held: bool,
}

/// A command that lets a source's external system discard input. It is repeated periodically, so it may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseInput {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The target attempt.
    pub attempt: Attempt,
    /// The uid of the source.
    pub source: String,
    /// No job or retained snapshot needs the log before this offset.
    pub offset: u64,
}

/// A command that ends an attempt whose source subtasks are all drained. The sources finish, followed by all downstream
/// subtasks. No barrier is triggered afterwards, and the sources decline any snapshot that is still in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishAttempt {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The target attempt.
    pub attempt: Attempt,
}

/// A notification that a snapshot has completed or failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOutcome {
    /// The leader's term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The target attempt.
    pub attempt: Attempt,
    /// The snapshot's barrier.
    pub barrier: BarrierId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The cause of the failure, or `None` if the snapshot completed.
    pub failure: Option<Error>,
}

/// A subtask's report that it cannot take part in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotDeclined {
    /// The declining subtask.
    pub subtask: SubtaskId,
    /// The snapshot's barrier.
    pub barrier: BarrierId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The reason for declining.
    pub error: Error,
}

/// A subtask's request for a larger write allowance for a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantRequest {
    /// The requesting subtask.
    pub subtask: SubtaskId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The requested allowance in bytes. It is a total for the snapshot, so repeating a request is idempotent.
    pub bytes: u64,
    /// The minimum total allowance that the subtask needs. The rest of `bytes` is headroom that avoids another request.
    pub needed: u64,
}

/// An increase of a subtask's write allowance for a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The leader's term.
    pub term: Term,
    /// The subtask that receives the allowance.
    pub subtask: SubtaskId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The total number of bytes that the subtask may write for the snapshot.
    pub bytes: u64,
}

/// The response to the [`SnapshotOutcome`] of a failed snapshot. It confirms that this TaskManager has permanently
/// stopped writing the snapshot and has deleted its unacknowledged files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WritersStopped {
    /// The job.
    pub job: JobId,
    /// The attempt that took the snapshot.
    pub attempt: Attempt,
    /// The snapshot.
    pub snapshot: SnapshotId,
}
