//! The events that a leader handles and the effects that it requests, as two closed enums.
//!
//! The caller that executes an effect reports the result with the event that the effect's documentation names.

use std::collections::{BTreeSet, VecDeque};

use weir_types::control::{FromTaskManager, Registration, ToTaskManager};
use weir_types::deployment::{Placement, SplitAssignment};
use weir_types::ids::{Attempt, JobId, OperatorUid, Parallelism, RequestId, SnapshotId, TaskManagerId};
use weir_types::output::Settlement;
use weir_types::snapshot::{OperatorSnapshot, SplitPosition};
use weir_types::time::Millis;
use weir_types::transaction::SinkTransaction;
use weir_types::{Error, Result};

use crate::checkpoint::{self, Contents, SubtaskKey};
use crate::metadata::{Command, Import, JobRecord, RecoveryPoint, Reply, SnapshotEntry};
use crate::restore::Prepared;
use crate::scheduler;

use super::rescales::{Rescale, Rescaling};
use super::verifications::Verdict;

/// Tells sessions of one TaskManager apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionId(pub u64);

/// Tells restores apart that somebody wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestoreId(pub u64);

/// What follows a commit. It comes back with the command's reply, as [`Event::Committed`].
#[derive(Debug)]
pub enum Then {
    /// Nothing: the commit was the point.
    Nothing,
    /// The job is in another state.
    Changed(JobId),
    /// The attempt is decided: it is deployed.
    Deploy(JobId, Attempt, Vec<Placement>, Box<Prepared>),
    /// New splits have their readers, who are told.
    SplitsAdded(JobId, Attempt, Vec<SplitAssignment>),
    /// The snapshot is admitted, waits for its turn, or is refused.
    Reserved(JobId, SnapshotId),
    /// The snapshot is complete, or cannot be.
    Completed(JobId, SnapshotId),
    /// The snapshot has failed.
    Aborted(JobId, SnapshotId),
    /// The entry of a snapshot that was removed is gone.
    Deleted(SnapshotId),
    /// Deleted files of a job are no longer charged.
    Released(JobId),
    /// A snapshot may write so much in total, or not.
    Granted(SnapshotId, u64, Amount),
    /// What the manifest takes is charged, or not.
    ManifestGranted(JobId, SnapshotId),
    /// A job cannot go on from a snapshot: it goes on from another one.
    MarkedDamaged(JobId),
    /// What a verification has found is in the catalogue.
    Verified(SnapshotId),
    /// What keeps somebody from restoring a snapshot is in the catalogue.
    Unrestorable(RestoreId, SnapshotId, Error),
    /// The job is to have another parallelism: it is restarted.
    Rescaled(Box<Rescaling>),
    /// What was decided about a job's output has been carried out.
    OutputCommitted(JobId),
    /// The log has recorded that the job may have open transactions. Its first attempt is deployed.
    OutputBegun(JobId, Attempt, Vec<Placement>, Box<Prepared>),
    /// The log has recorded that the job has lost output. Its attempt is cancelled.
    OutputLost(JobId),
    /// Policies have marked what they delete.
    Enforced,
}

/// How much a commit tries to get for a snapshot's writers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amount {
    /// What is wanted, and some ahead.
    Ahead,
    /// What cannot be done without.
    Needed,
}

/// Why an attempt cannot start.
#[derive(Clone, Debug)]
pub enum Unprepared {
    /// The manifest of its snapshot is damaged or missing.
    Damaged(Error),
    /// A stream no longer holds what its snapshot goes on from.
    CutOff(Error),
    /// Anything else.
    Failed(Error),
}

impl From<Error> for Unprepared {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The manifest of a snapshot whose files are all durable, as far as it has to be charged.
#[derive(Clone, Copy, Debug)]
pub struct Draft {
    /// Bytes of all files that the snapshot has written.
    pub written: u64,
    /// Bytes of the manifest.
    pub bytes: u64,
}

/// What happens.
#[derive(Debug)]
pub enum Event {
    /// It begins to lead: what an earlier leader has left is finished or aborted, and its jobs go on.
    TakeOver,
    /// It goes on taking over: with these jobs, and then with everything else.
    Resume(VecDeque<JobId>),
    /// Time has passed.
    Tick,
    /// A TaskManager registers, and this is its session from now on.
    Registered {
        /// What it says of itself.
        registration: Registration,
        /// Its session.
        session: SessionId,
    },
    /// A TaskManager says something.
    Message {
        /// Who.
        from: TaskManagerId,
        /// In which session.
        session: SessionId,
        /// What.
        message: FromTaskManager,
    },
    /// A session is broken.
    SessionClosed {
        /// Whose.
        task_manager: TaskManagerId,
        /// Which.
        session: SessionId,
        /// How that shows.
        reason: String,
    },
    /// The process is gone of a TaskManager whose session is broken.
    Gone {
        /// Who.
        task_manager: TaskManagerId,
        /// The session that had broken.
        session: SessionId,
    },
    /// A command was applied, or refused.
    Committed(Then, Reply),
    /// Snapshots have waited, and their turn has come: a command that somebody else has committed brought that.
    Admitted(Vec<SnapshotId>),
    /// The log has a new job.
    Submitted(JobId),
    /// Something is wanted of a job's attempts.
    Schedule(scheduler::Event),
    /// Something is wanted of a job's snapshots, or a step of one is done.
    Step(JobId, checkpoint::Event),
    /// Somebody has set a retention policy.
    PoliciesChanged,
    /// Somebody wants another parallelism. Answered by [`Effect::Rescaled`].
    Rescale(Rescale),
    /// Somebody wants a snapshot verified. Answered by [`Effect::VerificationEnded`].
    Verify(SnapshotId),
    /// A snapshot was read, or it is not known how it is.
    Verified {
        /// The snapshot.
        snapshot: SnapshotId,
        /// How it is.
        found: Result<Verdict>,
    },
    /// A restore that somebody wants is not possible. Answered by [`Effect::RestoreRefused`].
    Unrestorable {
        /// Which restore.
        restore: RestoreId,
        /// What was to be restored, if the catalogue knows it.
        snapshot: Option<SnapshotId>,
        /// What is in the way.
        why: Unprepared,
    },
    /// Somebody has marked a snapshot for deletion.
    Marked(SnapshotId),
    /// A savepoint of another cluster was looked at, and is to be copied.
    Import {
        /// What it is, and what it will be here.
        import: Box<Import>,
        /// When it is given up, by the leader's clock.
        deadline: Millis,
    },
    /// The manifest of the snapshot that an attempt starts from was read.
    SnapshotRead {
        /// The job.
        job: JobId,
        /// Which attempt.
        attempt: Attempt,
        /// Where it is to run.
        placements: Vec<Placement>,
        /// What every subtask had contributed, or why that is not known.
        read: Result<Vec<OperatorSnapshot>, Unprepared>,
    },
    /// The sources of an attempt are ready to be read as it is laid out.
    Prepared {
        /// The job.
        job: JobId,
        /// Which attempt.
        attempt: Attempt,
        /// Where it is to run.
        placements: Vec<Placement>,
        /// What it needs, or why that is not there.
        prepared: Result<Box<Prepared>, Unprepared>,
    },
    /// What older attempts have left is settled, or could not be: a new one may be deployed.
    RolledBack {
        /// The job.
        job: JobId,
        /// The new attempt.
        attempt: Attempt,
        /// Where it is to run.
        placements: Vec<Placement>,
        /// What it starts with.
        prepared: Result<Box<Prepared>>,
    },
    /// Tables that a job reads were looked at.
    SplitsFound {
        /// The job.
        job: JobId,
        /// The attempt that ran then.
        attempt: Attempt,
        /// The splits that there are, by source, or why that is not known.
        found: Vec<(OperatorUid, Result<Vec<SplitPosition>>)>,
    },
    /// A decision about a job's output was carried out, or could not be.
    OutputSettled {
        /// The job.
        job: JobId,
        /// What was decided.
        settlement: Settlement,
        /// `OUTPUT_LOST` means that it was carried out except for transactions that no longer exist. Any other error is retried.
        settled: Result<()>,
    },
    /// There is a manifest to be published, or a reason why there is none.
    Drafted {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// How much of it there is.
        draft: Result<Draft>,
    },
    /// The reader groups and pins have followed a completed snapshot, as far as they could.
    Kept(SnapshotId),
    /// A snapshot's files and pins are gone, or could not be removed.
    Removed {
        /// The snapshot.
        snapshot: SnapshotId,
        /// Whether they are gone.
        result: Result<()>,
    },
    /// What a failed snapshot had left is gone, or could not be removed.
    Swept {
        /// The snapshot.
        snapshot: SnapshotId,
        /// Whether it is gone.
        result: Result<()>,
    },
    /// Shared files that nothing refers to are gone, or could not be deleted.
    SharedDeleted {
        /// The job.
        job: JobId,
        /// Their names.
        names: Vec<String>,
        /// Whether they are gone.
        deleted: Result<()>,
    },
    /// What a TaskManager could not read of a snapshot was read here: the damage that was found, if there is any.
    Examined {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The damage.
        found: Result<Option<Error>>,
    },
    /// A stream no longer holds what a completed snapshot goes on from.
    CutOff {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// What was lost and how, in words.
        reason: String,
    },
}

/// What is to be done. Effects are carried out in their order; those that take time go on beside it.
#[derive(Debug)]
pub enum Effect {
    /// Tells the core this before anything that comes from outside; others may have the replicated state in between.
    Next(Event),
    /// Commits a command, behind all others. Answered by [`Event::Committed`].
    Commit(Command, Then),
    /// Says something to a TaskManager, if that is still its session.
    Send(TaskManagerId, SessionId, ToTaskManager),
    /// A session is over. If the TaskManager is not lost with it, its process is watched: [`Event::Gone`].
    SessionOver {
        /// Whose.
        task_manager: TaskManagerId,
        /// Which.
        session: SessionId,
        /// It has been given up.
        is_lost: bool,
    },
    /// A place between two steps where a test may end the process.
    Reach(&'static str),
    /// A request for a snapshot has come to its end.
    Answer(RequestId, Result<SnapshotId>),
    /// A request for another parallelism has come to its end: what the job had, and what it is to have. An answer that is repeated does
    /// not say that.
    Rescaled {
        /// The request.
        request: RequestId,
        /// The job.
        job: JobId,
        /// Whether it is done.
        result: Result<Option<(Parallelism, Parallelism)>>,
    },
    /// Reads every byte of a snapshot. Answered by [`Event::Verified`].
    Verify(Box<SnapshotEntry>),
    /// Whoever waits for the verification of a snapshot is told how it is, as it was found, unless there is a reason not to.
    VerificationEnded(SnapshotId, Result<()>),
    /// Whoever wants this restore is told why it is not possible.
    RestoreRefused(RestoreId, Error),
    /// Something of a job has changed that somebody may wait for or watch.
    JobChanged(JobId),
    /// Nothing of a job goes on any more.
    JobOver(JobId),
    /// A snapshot is complete, or has failed.
    SnapshotEnded(SnapshotId),
    /// The first try to remove a snapshot has come to its end: it is gone, or will be.
    RemovalTried(SnapshotId),
    /// Reads the manifest of the snapshot that an attempt starts from. Answered by [`Event::SnapshotRead`].
    ReadSnapshot {
        /// The job.
        record: Box<JobRecord>,
        /// The attempt.
        attempt: Attempt,
        /// Where it is to run.
        placements: Vec<Placement>,
        /// The snapshot.
        point: Box<RecoveryPoint>,
    },
    /// Looks whether the sources still hold what a snapshot goes on from, and gives them to the readers of an attempt. Answered by
    /// [`Event::Prepared`].
    Prepare {
        /// The job, at the parallelism of the attempt.
        record: Box<JobRecord>,
        /// The attempt.
        attempt: Attempt,
        /// Where it is to run.
        placements: Vec<Placement>,
        /// What it starts with.
        prepared: Box<Prepared>,
        /// Where it starts is to be pinned: no snapshot of the job's own holds that.
        pins_start: bool,
        /// Subtasks that it takes over: they read on where they are.
        retained: BTreeSet<SubtaskKey>,
    },
    /// Looks which splits the tables of a running job have now. Answered by [`Event::SplitsFound`].
    LookForSplits {
        /// The job.
        record: Box<JobRecord>,
        /// The sources that read these tables.
        sources: Vec<OperatorUid>,
    },
    /// Settles the transactions of older attempts, so that a new one may write. Answered by [`Event::RolledBack`].
    RollBack {
        /// The job.
        record: Box<JobRecord>,
        /// The transactions of another job's snapshot that this job starts from. They are committed first.
        restored: Vec<SinkTransaction>,
        /// Where the new attempt is to run.
        placements: Vec<Placement>,
        /// What it starts with.
        prepared: Box<Prepared>,
    },
    /// Carries out a settlement, including the commit of the job's unconfirmed transactions. Answered by [`Event::OutputSettled`].
    SettleOutput(Box<JobRecord>, Settlement),
    /// The output of an ended job is settled for good: what shows where it was written goes.
    ForgetOutput {
        /// The job.
        record: Box<JobRecord>,
        /// Nobody goes on from it.
        is_abandoned: bool,
    },
    /// Deletes what a job that has ended keeps in the store.
    DeleteGroups(Box<JobRecord>),
    /// Finds out whether the manifest of a snapshot that an earlier leader has left is there, and if it is not, makes sure that none
    /// can appear. Answered by [`checkpoint::Event::Settled`].
    Settle(Box<SnapshotEntry>),
    /// Starts the reader groups' checkpoints, and pins what the snapshot may need. Answered by [`checkpoint::Event::GroupsStarted`].
    StartGroups {
        /// The job.
        record: Box<JobRecord>,
        /// The snapshot.
        snapshot: SnapshotId,
        /// Where its files go.
        directory: String,
        /// When it is aborted.
        deadline: Millis,
        /// Checkpoints whose places it may take.
        superseded: Vec<SnapshotId>,
    },
    /// Copies a savepoint of another cluster. Answered by [`checkpoint::Event::Copied`].
    Copy(Box<SnapshotEntry>),
    /// Lets the copying end, for this reason; it is answered all the same.
    StopCopying(SnapshotId, Error),
    /// Gives the reader groups the snapshot's positions, and makes its manifest ready. Answered by [`Event::Drafted`].
    Draft(Box<JobRecord>, Box<SnapshotEntry>, Box<Contents>),
    /// Writes the manifest that was made ready. Answered by [`checkpoint::Event::Published`] or [`checkpoint::Event::Unpublished`].
    Publish {
        /// The job.
        job: JobId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// Where its files are.
        directory: String,
        /// Who has written them.
        placements: Vec<Placement>,
    },
    /// The manifest that was made ready is not wanted any more.
    DropDraft(SnapshotId),
    /// Creates the abort marker. Answered by [`checkpoint::Event::Marked`].
    MarkAborted(Box<SnapshotEntry>),
    /// Drops the reader groups' checkpoints, and the pins, of a failed snapshot.
    ReleaseGroups(Box<JobRecord>, SnapshotId),
    /// Lets the store know of a snapshot that was refused before it was asked.
    NoteRefusal(Box<JobRecord>, SnapshotId, Error),
    /// Lets the reader groups and the pins follow a completed snapshot. Answered by [`Event::Kept`].
    KeepPositions(Box<JobRecord>, Box<SnapshotEntry>),
    /// Removes a snapshot: manifest, files, pins. Answered by [`Event::Removed`].
    Remove(Box<SnapshotEntry>, Option<Box<JobRecord>>),
    /// Removes what a failed snapshot has left. Answered by [`Event::Swept`].
    Sweep {
        /// The snapshot.
        entry: Box<SnapshotEntry>,
        /// TaskManagers that may still write it: they have not said that they have stopped.
        unconfirmed: BTreeSet<TaskManagerId>,
    },
    /// Deletes files that the checkpoints of a job have shared. Answered by [`Event::SharedDeleted`].
    DeleteShared(JobId, Vec<String>),
    /// Looks for damage in a snapshot's manifest and in the files of one operator. Answered by [`Event::Examined`].
    Examine {
        /// The job that could not go on from it.
        job: JobId,
        /// The snapshot.
        entry: Box<SnapshotEntry>,
        /// The operator that could not read its state.
        operator: Option<OperatorUid>,
    },
}
