//! The events that a leader handles and the effects that it requests, as two closed enums.
//!
//! The caller that executes an effect reports the result with the event that the effect's documentation names.

use std::collections::{BTreeSet, VecDeque};

use weir_types::control::{FromTaskManager, Registration, ToTaskManager};
use weir_types::deployment::{Placement, SplitAssignment};
use weir_types::ids::{Attempt, JobId, OperatorUid, Parallelism, RequestId, SnapshotId, TaskManagerId};
use weir_types::input::ReplicationSlotId;
use weir_types::output::Settlement;
use weir_types::snapshot::{OperatorSnapshot, SplitPosition};
use weir_types::time::Millis;
use weir_types::transaction::SinkTransaction;
use weir_types::{Error, Result};

use crate::checkpoint::{self, Contents, SubtaskKey};
use crate::metadata::{Command, Import, JobRecord, RecoveryPoint, Reply, SnapshotEntry};
use crate::restore::Prepared;
use crate::scheduler;

use super::replication_slots::{SlotEffect, SlotEvent};
use super::rescales::{Rescale, Rescaling};
use super::verifications::Verdict;

/// Distinguishes the sessions of one TaskManager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionId(pub u64);

/// Identifies a restore request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestoreId(pub u64);

/// The continuation of a commit. It is passed back with the command's reply in [`Event::Committed`].
#[derive(Debug)]
pub enum Then {
    /// The log has the arrival of this snapshot request.
    ArrivalRecorded(RequestId),
    /// Responds to a snapshot request whose rejection is now in the catalogue.
    ArrivalRejected(RequestId, Box<Error>),
    /// No follow-up is needed.
    Nothing,
    /// The job's state has changed.
    Changed(JobId),
    /// The attempt is committed and can be deployed.
    Deploy(JobId, Attempt, Vec<Placement>, Box<Prepared>),
    /// The split assignments are committed and can be sent to their subtasks.
    SplitsAdded(JobId, Attempt, Vec<SplitAssignment>),
    /// The snapshot was admitted, queued or rejected.
    Reserved(JobId, SnapshotId),
    /// The snapshot's completion was committed or rejected.
    Completed(JobId, SnapshotId),
    /// The snapshot has failed.
    Aborted(JobId, SnapshotId),
    /// The catalogue entry of a removed snapshot was deleted.
    Deleted(SnapshotId),
    /// Deleted files of a job are no longer charged.
    Released(JobId),
    /// A grant of this many bytes in total for the snapshot was committed or rejected.
    Granted(SnapshotId, u64, Amount),
    /// The grant for the manifest's bytes was committed or rejected.
    ManifestGranted(JobId, SnapshotId),
    /// A snapshot was marked as unrestorable, so the job can fall back to another one.
    MarkedDamaged(JobId),
    /// The result of a verification was recorded in the catalogue.
    Verified(SnapshotId),
    /// The reason why a requested restore is impossible was recorded in the catalogue.
    Unrestorable(RestoreId, SnapshotId, Error),
    /// The new parallelism is committed, and the job can be restarted.
    Rescaled(Box<Rescaling>),
    /// A transition of an update was committed or rejected.
    UpdateChanged(JobId),
    /// The log has recorded that a settlement of the job's output was carried out.
    OutputCommitted(JobId),
    /// The log has recorded that the job may have open transactions. Its first attempt is deployed.
    OutputBegun(JobId, Attempt, Vec<Placement>, Box<Prepared>),
    /// The log has recorded that the job has lost output. Its attempt is cancelled.
    OutputLost(JobId),
    /// The retention policies have marked snapshots for deletion.
    Enforced,
    /// The ownership of a replication slot has changed, which ends its check.
    SlotRecorded(ReplicationSlotId),
}

/// The amount that a grant requests for a snapshot's writers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amount {
    /// The bytes that the writers would like, plus some headroom.
    Ahead,
    /// Only the bytes that the writers need.
    Needed,
}

/// Why an attempt cannot start.
#[derive(Clone, Debug)]
pub enum Unprepared {
    /// The manifest of its snapshot is damaged or missing.
    Damaged(Error),
    /// A source no longer has the records at the snapshot's positions.
    CutOff(Error),
    /// Anything else.
    Failed(Error),
}

impl From<Error> for Unprepared {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The sizes to charge for a snapshot whose files are durable and whose manifest is ready to publish.
#[derive(Clone, Copy, Debug)]
pub struct Draft {
    /// Bytes of all files that the snapshot has written.
    pub written: u64,
    /// Bytes of the manifest.
    pub bytes: u64,
}

/// An input to the leader.
#[derive(Debug)]
pub enum Event {
    /// This JobManager has become the leader. It finishes or aborts the previous leader's operations, and resumes its
    /// jobs.
    TakeOver,
    /// The takeover continues with these jobs, and then with the remaining work.
    Resume(VecDeque<JobId>),
    /// Time has passed.
    Tick,
    /// A TaskManager has registered with a new session, which replaces any earlier one.
    Registered {
        /// The TaskManager's description of itself.
        registration: Registration,
        /// The new session.
        session: SessionId,
    },
    /// A message from a TaskManager has arrived.
    Message {
        /// The sender.
        from: TaskManagerId,
        /// The session on which the message arrived.
        session: SessionId,
        /// The message.
        message: FromTaskManager,
    },
    /// A TaskManager's session has closed.
    SessionClosed {
        /// The TaskManager.
        task_manager: TaskManagerId,
        /// The closed session.
        session: SessionId,
        /// The reason why the session closed.
        reason: String,
    },
    /// The process of a TaskManager whose session had closed no longer exists.
    Gone {
        /// The TaskManager.
        task_manager: TaskManagerId,
        /// The closed session.
        session: SessionId,
    },
    /// A command was applied or rejected.
    Committed(Then, Reply),
    /// Queued snapshots were admitted by a command that was committed outside the core.
    Admitted(Vec<SnapshotId>),
    /// A new job was committed to the log.
    Submitted(JobId),
    /// A request for the scheduler.
    Schedule(scheduler::Event),
    /// A request for a job's snapshot coordinator, or the result of a snapshot step.
    Step(JobId, checkpoint::Event),
    /// The sinks would not commit the first snapshot of a job's new version, so that snapshot was not published.
    TrialCommitFailed {
        /// The job.
        job: JobId,
        /// The attempt that took the snapshot.
        attempt: Attempt,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The reason.
        error: Error,
    },
    /// A retention policy was set.
    PoliciesChanged,
    /// A rescale was requested. The response is [`Effect::Rescaled`].
    Rescale(Rescale),
    /// A user's request to start or cancel an update has been committed.
    UpdateRequested(JobId),
    /// The verification of a snapshot was requested. The response is [`Effect::VerificationEnded`].
    Verify(SnapshotId),
    /// The verification of a snapshot has ended.
    Verified {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The verdict, or the error that prevented one.
        found: Result<Verdict>,
    },
    /// A requested restore is not possible. The response is [`Effect::RestoreRefused`].
    Unrestorable {
        /// The restore request.
        restore: RestoreId,
        /// The snapshot to restore, if it is in the catalogue.
        snapshot: Option<SnapshotId>,
        /// The reason why it cannot be restored.
        why: Unprepared,
    },
    /// A snapshot was marked for deletion.
    Marked(SnapshotId),
    /// A savepoint of another cluster was inspected and is ready to be imported.
    Import {
        /// The savepoint's origin, and its identity in this cluster.
        import: Box<Import>,
        /// The deadline of the import, on the leader's clock.
        deadline: Millis,
    },
    /// The manifest of the snapshot that an attempt starts from was read.
    SnapshotRead {
        /// The job.
        job: JobId,
        /// The attempt.
        attempt: Attempt,
        /// The placements of the attempt's subtasks.
        placements: Vec<Placement>,
        /// The operator snapshots of all subtasks, or the reason why they could not be read.
        read: Result<Vec<OperatorSnapshot>, Unprepared>,
    },
    /// The preparation of an attempt's sources has ended.
    Prepared {
        /// The job.
        job: JobId,
        /// The attempt.
        attempt: Attempt,
        /// The placements of the attempt's subtasks.
        placements: Vec<Placement>,
        /// The attempt's splits and restore plan, or the reason why it cannot start.
        prepared: Result<Box<Prepared>, Unprepared>,
    },
    /// Committing or aborting the transactions of older attempts has ended. If it succeeded, the new attempt can be
    /// deployed.
    RolledBack {
        /// The job.
        job: JobId,
        /// The new attempt.
        attempt: Attempt,
        /// The placements of the new attempt's subtasks.
        placements: Vec<Placement>,
        /// The attempt's splits and restore plan, or the error of the rollback.
        prepared: Result<Box<Prepared>>,
    },
    /// A job's source tables were checked for new splits.
    SplitsFound {
        /// The job.
        job: JobId,
        /// The attempt that was running when the check started.
        attempt: Attempt,
        /// For each source, the splits that were found, or the error.
        found: Vec<(OperatorUid, Result<Vec<SplitPosition>>)>,
    },
    /// The current partitions of one source table were listed.
    PartitionsChecked {
        /// The job.
        job: JobId,
        /// The attempt that was running when the check started.
        attempt: Attempt,
        /// The source that reads the table.
        source: OperatorUid,
        /// The partitions, or the error.
        found: Result<Vec<SplitPosition>>,
    },
    /// A settlement of a job's output was carried out or failed.
    OutputSettled {
        /// The job.
        job: JobId,
        /// The settlement.
        settlement: Settlement,
        /// `OUTPUT_LOST` means that it was carried out except for transactions that no longer exist. Any other error is retried.
        settled: Result<()>,
    },
    /// A snapshot's manifest is ready to publish, or could not be prepared.
    Drafted {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The sizes to charge, or the error.
        draft: Result<Draft>,
    },
    /// The reader groups and pins were advanced to a completed snapshot's positions, on a best-effort basis.
    Kept(SnapshotId),
    /// The removal of a snapshot's files and pins has ended.
    Removed {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The result of the removal.
        result: Result<()>,
    },
    /// The removal of a failed snapshot's files has ended.
    Swept {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The result of the removal.
        result: Result<()>,
    },
    /// The deletion of unreferenced shared files has ended.
    SharedDeleted {
        /// The job.
        job: JobId,
        /// The names of the files.
        names: Vec<String>,
        /// The result of the deletion.
        deleted: Result<()>,
    },
    /// The leader has checked the snapshot files that a TaskManager could not read.
    Examined {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The damage that was found, or `None` if the files are intact.
        found: Result<Option<Error>>,
    },
    /// A stream no longer has the records at a completed snapshot's positions.
    CutOff {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// A description of the loss and its cause.
        reason: String,
    },
    /// A request for replication slots, or the result of an operation on one.
    Slot(SlotEvent),
}

/// An operation that the leader's I/O layer must execute. Effects are started in order, and slow ones continue in the
/// background.
#[derive(Debug)]
pub enum Effect {
    /// Delivers this event to the core before any external event. Other tasks may access the replicated state in
    /// between.
    Next(Event),
    /// Commits a command after all earlier ones. The result is [`Event::Committed`].
    Commit(Command, Then),
    /// Sends a message to a TaskManager, if this session is still its current one.
    Send(TaskManagerId, SessionId, ToTaskManager),
    /// Ends a session. Unless the TaskManager is already considered lost, its process is monitored, and its exit is
    /// reported as [`Event::Gone`].
    SessionOver {
        /// The TaskManager.
        task_manager: TaskManagerId,
        /// The session.
        session: SessionId,
        /// Whether the TaskManager is considered lost.
        is_lost: bool,
    },
    /// A fail point between two steps, at which a test can kill the process.
    Reach(&'static str),
    /// Responds to a snapshot request.
    Answer(RequestId, Result<SnapshotId>),
    /// Responds to a rescale request.
    Rescaled {
        /// The request.
        request: RequestId,
        /// The job.
        job: JobId,
        /// The old and new parallelism, or `None` in the response to a repeated request.
        result: Result<Option<(Parallelism, Parallelism)>>,
    },
    /// Verifies a snapshot by reading all of its bytes. The result is [`Event::Verified`].
    Verify(Box<SnapshotEntry>),
    /// Responds to the clients that wait for a snapshot's verification, with its verdict or with this error.
    VerificationEnded(SnapshotId, Result<()>),
    /// Responds to a restore request with the reason why it is not possible.
    RestoreRefused(RestoreId, Error),
    /// Notifies the clients that watch or wait for a job that it has changed.
    JobChanged(JobId),
    /// Signals that a job has ended and has no operation in progress.
    JobOver(JobId),
    /// Signals that a snapshot has completed or failed.
    SnapshotEnded(SnapshotId),
    /// Signals that the first try to remove a snapshot has ended. A failed removal is retried.
    RemovalTried(SnapshotId),
    /// Reads the manifest of the snapshot that an attempt starts from. The result is [`Event::SnapshotRead`].
    ReadSnapshot {
        /// The job.
        record: Box<JobRecord>,
        /// The attempt.
        attempt: Attempt,
        /// The placements of the attempt's subtasks.
        placements: Vec<Placement>,
        /// The snapshot.
        point: Box<RecoveryPoint>,
    },
    /// Checks that the sources still have the records at the snapshot's positions, and assigns their splits to the
    /// attempt's readers. The result is [`Event::Prepared`].
    Prepare {
        /// The job, at the parallelism of the attempt.
        record: Box<JobRecord>,
        /// The attempt.
        attempt: Attempt,
        /// The placements of the attempt's subtasks.
        placements: Vec<Placement>,
        /// The attempt's splits and restore plan.
        prepared: Box<Prepared>,
        /// Whether to pin the start positions, because none of the job's own snapshots pins them.
        pins_start: bool,
        /// The subtasks that keep running from the previous attempt. They keep their positions.
        retained: BTreeSet<SubtaskKey>,
    },
    /// Checks the tables of a running job for new splits. The result is [`Event::SplitsFound`].
    LookForSplits {
        /// The job.
        record: Box<JobRecord>,
        /// The sources that read these tables.
        sources: Vec<OperatorUid>,
    },
    /// Lists the current partitions of one source table. The result is [`Event::PartitionsChecked`].
    CheckPartitions {
        /// The job.
        record: Box<JobRecord>,
        /// The source that reads the table.
        source: OperatorUid,
    },
    /// Commits or aborts the transactions of older attempts, so that a new attempt can write. The result is
    /// [`Event::RolledBack`].
    RollBack {
        /// The job.
        record: Box<JobRecord>,
        /// The transactions of another job's snapshot that this job starts from. They are committed first.
        restored: Vec<SinkTransaction>,
        /// The placements of the new attempt's subtasks.
        placements: Vec<Placement>,
        /// The new attempt's splits and restore plan.
        prepared: Box<Prepared>,
    },
    /// Carries out a settlement, including the commit of the job's unconfirmed transactions. The result is
    /// [`Event::OutputSettled`].
    SettleOutput(Box<JobRecord>, Settlement),
    /// Removes an ended job's markers from its output destinations, after all of its output has been committed or
    /// aborted.
    ForgetOutput {
        /// The job.
        record: Box<JobRecord>,
        /// Whether the output is abandoned, meaning that no job will resume from it.
        is_abandoned: bool,
    },
    /// Deletes an ended job's reader groups and start pins from the store.
    DeleteGroups(Box<JobRecord>),
    /// Checks whether a snapshot left by a previous leader has a manifest, and if not, prevents one from being
    /// published. The result is [`checkpoint::Event::Settled`].
    Settle(Box<SnapshotEntry>),
    /// Starts the reader groups' checkpoints, and pins the records that the snapshot may need. The result is
    /// [`checkpoint::Event::GroupsStarted`].
    StartGroups {
        /// The job.
        record: Box<JobRecord>,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The directory for the snapshot's files.
        directory: String,
        /// The snapshot's deadline.
        deadline: Millis,
        /// The checkpoints that this snapshot may replace in the reader groups.
        superseded: Vec<SnapshotId>,
    },
    /// Copies a savepoint from another cluster. The result is [`checkpoint::Event::Copied`].
    Copy(Box<SnapshotEntry>),
    /// Cancels a copy with this error. The copy still reports its result.
    StopCopying(SnapshotId, Error),
    /// Sends the snapshot's positions to the reader groups, and prepares its manifest. The result is
    /// [`Event::Drafted`].
    Draft(Box<JobRecord>, Box<SnapshotEntry>, Box<Contents>),
    /// Writes the prepared manifest. The result is [`checkpoint::Event::Published`] or
    /// [`checkpoint::Event::Unpublished`].
    Publish {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The directory of the snapshot's files.
        directory: String,
        /// The placements of the subtasks that wrote the files.
        placements: Vec<Placement>,
    },
    /// Discards a prepared manifest.
    DropDraft(SnapshotId),
    /// Creates the abort marker. The result is [`checkpoint::Event::Marked`].
    MarkAborted(Box<SnapshotEntry>),
    /// Drops the reader groups' checkpoints, and the pins, of a failed snapshot.
    ReleaseGroups(Box<JobRecord>, SnapshotId),
    /// Reports to the store a snapshot that was rejected before the store was contacted.
    NoteRefusal(Box<JobRecord>, SnapshotId, Error),
    /// Advances the reader groups and pins to a completed snapshot's positions. The result is [`Event::Kept`].
    KeepPositions(Box<JobRecord>, Box<SnapshotEntry>),
    /// Removes a snapshot's manifest, files and pins. The result is [`Event::Removed`].
    Remove(Box<SnapshotEntry>, Option<Box<JobRecord>>),
    /// Removes the files of a failed snapshot. The result is [`Event::Swept`].
    Sweep {
        /// The snapshot.
        entry: Box<SnapshotEntry>,
        /// The TaskManagers that have not confirmed that they stopped writing the snapshot.
        unconfirmed: BTreeSet<TaskManagerId>,
    },
    /// Deletes files that a job's checkpoints shared. The result is [`Event::SharedDeleted`].
    DeleteShared(JobId, Vec<String>),
    /// Checks a snapshot's manifest and the files of one operator for damage. The result is [`Event::Examined`].
    Examine {
        /// The job that failed to restore the snapshot.
        job: JobId,
        /// The snapshot.
        entry: Box<SnapshotEntry>,
        /// The operator that could not read its state.
        operator: Option<OperatorUid>,
    },
    /// An operation on a replication slot.
    Slot(SlotEffect),
}
