//! The commands that can be proposed to the replicated state, and their replies.

use weir_types::annotations::AnnotationChange;
use weir_types::deployment::{Placement, SplitAssignment};
use weir_types::graph::JobGraph;
use weir_types::ids::{Attempt, BarrierId, ClusterId, JobId, Nonce, Parallelism, RequestId, SnapshotId, StoreId};
use weir_types::input::{ReplicationSlotId, SlotOwnership};
use weir_types::job::{JobChange, JobFailure};
use weir_types::output::Settlement;
use weir_types::quota::{QuotaDefaults, QuotaLevel, QuotaLimits};
use weir_types::retention::RetentionPolicy;
use weir_types::snapshot::{Annotations, SnapshotKind, Verifier};
use weir_types::time::Millis;
use weir_types::transaction::SinkTransaction;
use weir_types::{Error, Result};

use super::{
    AccessChange, ArtifactChange, ArtifactKey, ChangeIndexes, Declare, Deleter, Import, ImportedJob, NewUpdate,
    PassedOver, RestoreRecord, SourceRecord, UpdateChange,
};
use crate::checkpoint::{Contents, Trigger};
use crate::diagnosis::RecordedCounts;

/// One change of the replicated state.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Sets the cluster id on first use, and sets the default quotas from the leader's configuration.
    Found {
        /// The cluster id. Ignored if the cluster already has one.
        cluster: ClusterId,
        /// The limits that apply where none are set explicitly.
        defaults: Box<QuotaDefaults>,
    },
    /// Registers a root directory before snapshots are completed under it. The directory already contains the cluster's
    /// marker.
    UseRoot {
        /// The directory.
        root: String,
    },
    /// Records the objects that Weir is about to create for a replication slot, or removes the record.
    SetSlotOwnership {
        /// The slot.
        slot: ReplicationSlotId,
        /// The new record, or `None` once nothing is left to drop.
        ownership: Option<Box<SlotOwnership>>,
    },
    /// Records that a snapshot root directory has moved with all of its contents.
    MoveRoot {
        /// The old path.
        from: String,
        /// The new path.
        to: String,
    },
    /// Selects the version of the rules by which later entries are applied; see [`super::RULES`].
    UseRules {
        /// The version of the rules.
        rules: u32,
    },
    /// Records that the wall clock was set back, so that later events still sort after earlier ones.
    ClocksSetBack,
    /// Allows the request of a failed snapshot to be executed again when a client retries it.
    Retry {
        /// The request id that the client chose.
        request: RequestId,
    },
    /// Accepts a job.
    CreateJob(Box<NewJob>),
    /// Accepts a job that continues an ended one.
    ResumeJob {
        /// The ended job.
        predecessor: JobId,
        /// The new job.
        job: Box<NewJob>,
    },
    /// Adds a job of a lost cluster as a suspended job, with its snapshots.
    ImportJob(Box<ImportedJob>),
    /// Records the placement of an attempt before it is deployed.
    StartAttempt(StartAttempt),
    /// Changes a job's state.
    ChangeJob {
        /// The job.
        job: JobId,
        /// The state transition.
        change: JobChange,
        /// The failure that caused the transition, if any.
        failure: Option<Box<JobFailure>>,
    },
    /// Runs a job at another parallelism from its next attempt on.
    Rescale {
        /// The request id that the client chose.
        request: Option<RequestId>,
        /// The job.
        job: JobId,
        /// The target parallelism, subject to available slots.
        parallelism: Parallelism,
    },
    /// Starts to replace the query of a job.
    BeginUpdate(Box<NewUpdate>),
    /// Advances or ends an update.
    ChangeUpdate {
        /// The job.
        job: JobId,
        /// The update's number.
        number: u32,
        /// The transition.
        change: UpdateChange,
    },
    /// Adds newly discovered splits to a running job, and assigns each to a subtask.
    AddSplits {
        /// The job.
        job: JobId,
        /// The running attempt. The command applies to no other attempt.
        attempt: Attempt,
        /// The new splits, with their subtasks and start positions.
        splits: Vec<SplitAssignment>,
    },
    /// Records that a settlement of a job's output has been carried out.
    OutputSettled {
        /// The job.
        job: JobId,
        /// The settlement.
        settlement: Settlement,
    },
    /// The first attempt of a job with exactly-once sinks is about to be deployed. From now on, the job may have open transactions.
    BeginOutput {
        /// The job.
        job: JobId,
    },
    /// All subtasks of a job have finished. The job is `FINISHED` when their last transactions are committed.
    Finish {
        /// The job.
        job: JobId,
        /// The transactions that its sinks have reported at the end of their input.
        transactions: Vec<SinkTransaction>,
        /// Its final counts of late and bad rows.
        row_counts: Vec<RecordedCounts>,
    },
    /// A sink has reported that transactions can no longer be committed. The job fails.
    OutputLost {
        /// The job.
        job: JobId,
        /// The pending settlement, if all of it was carried out except for the lost transactions.
        settlement: Option<Settlement>,
        /// Describes the lost rows.
        failure: Box<JobFailure>,
    },
    /// A user has forced a job to end without waiting for its sinks. Its output is still settled in the background.
    DetachOutput {
        /// The job.
        job: JobId,
    },
    /// Drops the materialized tables of a job that has ended, and deletes its checkpoints.
    DropTables {
        /// The job.
        job: JobId,
    },
    /// Keeps a table of a group and its dependants at the job's newest snapshot, or lets them follow the job again.
    SuspendTable {
        /// The job of the group.
        job: JobId,
        /// The table's id.
        table_id: String,
        /// Whether the table is suspended or resumed.
        is_suspended: bool,
    },
    /// Sets the limits of a level.
    SetQuota {
        /// The request id that the client chose.
        request: Option<RequestId>,
        /// The level.
        level: QuotaLevel,
        /// The new limits, in which unset dimensions use the defaults. `None` removes the level's overrides.
        limits: Option<QuotaLimits>,
    },
    /// Records a snapshot request that has arrived; see [`super::Arrival`].
    RecordArrival(Box<Reserve>),
    /// Adds a failed catalogue entry for a request that was never reserved.
    RejectArrival {
        /// The request.
        request: RequestId,
        /// The reason for the rejection.
        failure: Error,
    },
    /// Admits or queues a snapshot, or records its rejection in the catalogue.
    Reserve(Box<Reserve>),
    /// Admits or queues the import of another cluster's savepoint.
    Import(Box<Import>),
    /// Allows a snapshot in flight to write more bytes.
    Grant {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The nonce of the reservation.
        nonce: Nonce,
        /// The new total number of bytes that the snapshot may write.
        bytes: u64,
    },
    /// Excludes a snapshot from the limits on snapshots in flight while it writes nothing, or includes it again.
    SetStalled {
        /// The snapshot.
        snapshot: SnapshotId,
        /// Whether the snapshot is excluded.
        is_stalled: bool,
    },
    /// The only commit point of a snapshot.
    Complete(Box<Completion>),
    /// Aborts a reserved snapshot. Its bytes stay charged until it is swept.
    Abort {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The nonce of the reservation.
        nonce: Nonce,
        /// The reason for the abort.
        failure: Error,
    },
    /// Records that the writers of a failed snapshot have stopped or timed out, and that its files are deleted.
    Swept {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// Marks a snapshot for deletion, after which nothing can ever refer to it.
    MarkDeleted {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The request id that the client chose.
        request: Option<RequestId>,
        /// Whether to delete the snapshot even if it is pinned or is the last good one of its job.
        force: bool,
        /// The initiator of the deletion.
        by: Deleter,
    },
    /// Removes the entry of a snapshot whose files have all been deleted.
    Deleted {
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// Records that unreferenced shared files have been deleted.
    Released {
        /// The job.
        job: JobId,
        /// The names of the files.
        names: Vec<String>,
    },
    /// Changes the annotations of a snapshot.
    Annotate {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The request id that the client chose.
        request: Option<RequestId>,
        /// The change to apply.
        change: AnnotationChange,
    },
    /// Sets the retention policy of a level, or removes it.
    SetPolicy {
        /// A job or a namespace.
        level: QuotaLevel,
        /// The request id that the client chose.
        request: Option<RequestId>,
        /// The new policy, or `None` to remove it.
        policy: Option<RetentionPolicy>,
        /// The user who sets the policy. May be empty.
        by: String,
    },
    /// Marks for deletion the savepoints that policies no longer retain.
    EnforcePolicies,
    /// Records the result of verifying a completed snapshot against its checksums.
    Verified {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The reason for the verification.
        by: Verifier,
        /// The number of problems found.
        findings: u64,
        /// The first problem.
        damage: Option<Error>,
    },
    /// Records that a stream no longer has the records at a completed snapshot's positions.
    CutOff {
        /// The snapshot.
        snapshot: SnapshotId,
        /// A description of the loss and its cause.
        reason: String,
    },
    /// Changes the declarations that all scripts of a namespace share.
    Declare(Box<Declare>),
    /// Creates or drops indexes of materialized tables.
    ChangeIndexes(Box<ChangeIndexes>),
    /// Changes the access tokens, or adds to the audit log.
    Access(Box<AccessChange>),
    /// Records the upload or the deletion of an artifact.
    Artifact(ArtifactKey, ArtifactChange),
}

/// A planned job.
#[derive(Clone, Debug, PartialEq)]
pub struct NewJob {
    /// The request id that the client chose.
    pub request: Option<RequestId>,
    /// The job's id.
    pub id: JobId,
    /// The job's display name.
    pub name: String,
    /// The script.
    pub sql: String,
    /// The user who submits the job.
    pub owner: String,
    /// The namespace whose quotas apply.
    pub namespace: String,
    /// The job graph.
    pub graph: JobGraph,
    /// The plan as `EXPLAIN` shows it.
    pub plan: String,
    /// Its sources with their splits.
    pub sources: Vec<SourceRecord>,
    /// The store that holds the job's streams, if it uses any.
    pub store: Option<StoreId>,
    /// The snapshot that the job is restored from, if any.
    pub restore: Option<RestoreRecord>,
    /// Whether the job may write committed output again, both at its start and after a fallback.
    pub allow_duplicates: bool,
}

/// The placement and recovery point of a new attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartAttempt {
    /// The job.
    pub job: JobId,
    /// The attempt number, which must exceed all earlier ones.
    pub attempt: Attempt,
    /// The placement of each subtask.
    pub placements: Vec<Placement>,
    /// The assignment of splits to subtasks.
    pub splits: Vec<SplitAssignment>,
    /// Id or directory of the snapshot that it starts from.
    pub from: Option<String>,
    /// Newer snapshots that cannot be restored.
    pub passed_over: Vec<PassedOver>,
    /// The attempt's parallelism, or `None` to keep that of the previous attempt.
    pub parallelism: Option<Parallelism>,
    /// Whether a marker file is written to each output directory before deployment. False in the entries of older
    /// releases.
    pub markers: bool,
}

/// A request to admit a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reserve {
    /// The request id that the client chose, or `None` for a periodic checkpoint.
    pub request: Option<RequestId>,
    /// The snapshot's id.
    pub snapshot: SnapshotId,
    /// The job.
    pub job: JobId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// Why it is taken.
    pub trigger: Trigger,
    /// The barrier id, which orders the job's snapshots.
    pub barrier: BarrierId,
    /// The attempt whose state the snapshot captures.
    pub attempt: Attempt,
    /// A unique value, generated by the leader, that identifies this reservation.
    pub nonce: Nonce,
    /// The directory for the snapshot's files.
    pub directory: String,
    /// The time at which the snapshot is aborted if it has not completed.
    pub deadline: Millis,
    /// The owner of the snapshot. If empty, the job's owner is used.
    pub owner: String,
    /// The user's annotations for the snapshot.
    pub annotations: Annotations,
    /// Hash of the job graph that runs, as 16 hex digits.
    pub plan_hash: String,
    /// How many subtasks have to acknowledge.
    pub subtasks: u32,
    /// Whether older savepoints may be evicted for this one.
    pub evict: Evict,
    /// The estimated bytes to write, which are charged on admission.
    pub estimate_bytes: u64,
}

/// Whether and when the oldest unneeded savepoints are evicted if a new one would exceed a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Evict {
    /// Evict nothing, and reject the new savepoint.
    #[default]
    Never,
    /// Evict on admission, so that a savepoint that is aborted while queued evicts nothing.
    OnAdmission,
    /// Evict immediately, even if the savepoint is queued. Kept so that the logs of older releases replay unchanged.
    AtOnce,
}

/// The completion of a snapshot whose manifest has been published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The nonce of the reservation.
    pub nonce: Nonce,
    /// The snapshot's contents. The operators' files are listed only in the manifest.
    pub contents: Contents,
    /// Whether the job keeps its usual number of checkpoints if it failed before this snapshot completed. False in the
    /// entries of older releases, which retained none, so that their logs replay unchanged.
    pub spares_failed: bool,
    /// The job's counts of late and bad rows. Older releases recorded none.
    pub row_counts: Vec<RecordedCounts>,
}

impl Completion {
    /// Creates the completion of the reservation with this nonce.
    pub fn new(snapshot: SnapshotId, nonce: Nonce, contents: Contents) -> Self {
        Self { snapshot, nonce, contents, spares_failed: true, row_counts: Vec::new() }
    }
}

/// The result of applying a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The job that was created or changed.
    pub job: Option<JobId>,
    /// The snapshot that was reserved or marked.
    pub snapshot: Option<SnapshotId>,
    /// The snapshots that the command marked for deletion.
    pub retired: Vec<SnapshotId>,
    /// Whether the snapshot was queued instead of admitted.
    pub queued: bool,
    /// The snapshots that left the queue. Each is now in flight, or has failed because it exceeded another limit.
    pub admitted: Vec<SnapshotId>,
    /// The job's shared files that are no longer referenced. They must be deleted and then released.
    pub unreferenced: Vec<String>,
}

/// The reply to a command.
pub type Reply = Result<Applied>;
