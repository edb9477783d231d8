//! The records of the replicated state.

use std::collections::BTreeMap;

use weir_types::Error;
use weir_types::deployment::{Placement, SplitAssignment};
use weir_types::graph::JobGraph;
use weir_types::ids::{
    Attempt, BarrierId, ChainId, GroupName, JobId, Nonce, OperatorUid, Parallelism, SnapshotId, StoreId,
};
use weir_types::job::JobState;
use weir_types::quota::or_default;
use weir_types::restore::ClaimMode;
use weir_types::snapshot::{Annotations, SnapshotKind, SnapshotState, SourcePositions, SplitPosition, Verification};
use weir_types::stream::StreamName;
use weir_types::time::Millis;
use weir_types::update::PartialResult;

use super::{Claim, Deletion, Failures, Fallback, JobImport, JobUpdate, NewJob, Origin, Output, Versions};
use crate::checkpoint::{SubtaskShare, Trigger};
use crate::diagnosis::RecordedCounts;

/// A job.
#[derive(Clone, Debug, PartialEq)]
pub struct JobRecord {
    /// The job's id, which never changes.
    pub id: JobId,
    /// The job's display name.
    pub name: String,
    /// The script, kept so that a later release can plan it again.
    pub sql: String,
    /// The user who submitted the job.
    pub owner: String,
    /// The namespace whose quotas apply.
    pub namespace: String,
    /// The job graph, at the parallelism of the latest attempt. Recovery runs this graph and never plans again.
    pub graph: JobGraph,
    /// The target parallelism, subject to available slots.
    pub parallelism_wanted: Parallelism,
    /// The plan as `EXPLAIN` shows it.
    pub plan: String,
    /// Its sources.
    pub sources: Vec<SourceRecord>,
    /// The store that holds the job's streams. Responses from any other store are not trusted. `None` if the job uses
    /// no streams, the store had no id, or the release that accepted the job did not record it.
    pub store: Option<StoreId>,
    /// The job's current state.
    pub state: JobState,
    /// The newest attempt; 0 before the first.
    pub attempt: Attempt,
    /// The number of restarts.
    pub restarts: u32,
    /// When it was accepted.
    pub submitted_at: Millis,
    /// When all of its subtasks ran for the first time.
    pub started_at: Option<Millis>,
    /// When it ended.
    pub ended_at: Option<Millis>,
    /// The failure history, including the cause of a restart in progress.
    pub failures: Failures,
    /// The snapshot that the job was restored from, if any.
    pub restore: Option<RestoreRecord>,
    /// The ended job that this job has resumed.
    pub predecessor: Option<JobId>,
    /// The subtask placements of the latest attempt.
    pub placements: Vec<Placement>,
    /// The split assignments and start positions of the latest attempt.
    pub splits: Vec<SplitAssignment>,
    /// The barrier id of the latest snapshot, whether or not it succeeded.
    pub last_barrier: BarrierId,
    /// The completed savepoint of a stop. Once this is set, the job never restarts.
    pub stopped_by: Option<SnapshotId>,
    /// Whether the job has completed a snapshot. If so, it never restarts with empty state.
    pub took_snapshot: bool,
    /// The counts of late and bad rows when the newest snapshot completed.
    pub row_counts: Vec<RecordedCounts>,
    /// The last attempt that did not start from the newest snapshot.
    pub fallback: Option<Fallback>,
    /// The commit state of the job's output.
    pub output: Output,
    /// The latest update of the job's query.
    pub update: Option<JobUpdate>,
    /// Whether the job may write committed output again.
    pub allow_duplicates: bool,
    /// The earlier versions of the job's script.
    pub versions: Versions,
    /// The origin of a job that was imported from a lost cluster.
    pub import: Option<JobImport>,
    /// Whether the materialized tables of this ended job were dropped, or now belong to another job.
    pub has_released_tables: bool,
    /// The snapshot from which each suspended table of a group is read, by the table's id.
    pub suspended_tables: BTreeMap<String, SnapshotId>,
}

impl JobRecord {
    /// Creates the record of a job that has just been accepted.
    pub(super) fn new(now: Millis, job: NewJob) -> Self {
        Self {
            id: job.id,
            name: job.name,
            sql: job.sql,
            owner: or_default(job.owner),
            namespace: or_default(job.namespace),
            parallelism_wanted: job.graph.options.parallelism,
            graph: job.graph,
            plan: job.plan,
            sources: job.sources,
            store: job.store,
            state: JobState::Created,
            attempt: Attempt(0),
            restarts: 0,
            submitted_at: now,
            started_at: None,
            ended_at: None,
            failures: Failures::default(),
            restore: job.restore,
            placements: Vec::new(),
            splits: Vec::new(),
            last_barrier: BarrierId(0),
            stopped_by: None,
            predecessor: None,
            took_snapshot: false,
            row_counts: Vec::new(),
            update: None,
            fallback: None,
            output: Output::default(),
            allow_duplicates: job.allow_duplicates,
            versions: Versions::default(),
            import: None,
            has_released_tables: false,
            suspended_tables: BTreeMap::new(),
        }
    }

    /// Sets the parallelism of the job graph, and updates that of its sources.
    pub fn set_parallelism(&mut self, parallelism: Parallelism) {
        self.graph.options.parallelism = parallelism;
        let chains = self.graph.chains();
        for source in &mut self.sources {
            let chain = chains.iter().find(|chain| chain.id == source.chain);
            source.parallelism = chain.map_or(source.parallelism, |chain| chain.parallelism);
        }
    }

    /// Returns whether the job has ended and its checkpoints are retained for a later restore.
    pub(super) fn leaves_checkpoints(&self) -> bool {
        self.graph.options.checkpoint_retention.keeps(self.state)
    }

    /// Returns the number of checkpoints that the job retains, which is at least one.
    pub fn checkpoints_retained(&self) -> usize {
        self.graph.options.checkpoints_retained.max(1) as usize
    }
}

/// A source of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceRecord {
    /// The operator.
    pub uid: OperatorUid,
    /// The table's name in the script.
    pub table: String,
    /// The chain that starts with this source.
    pub chain: ChainId,
    /// How many subtasks read it.
    pub parallelism: Parallelism,
    /// The reader group of a stream-store source.
    pub group: Option<ReaderGroup>,
    /// All splits, at the positions where the job begins.
    pub splits: Vec<SplitPosition>,
    /// For a group of materialized tables: the offset at which each split ended when the source was added. The tables are
    /// not readable until the job has read that far.
    pub backlog: std::collections::BTreeMap<String, u64>,
}

impl SourceRecord {
    /// Whether it has a split of this name.
    pub fn has(&self, split: &str) -> bool {
        self.splits.iter().any(|known| known.split == split)
    }

    /// Returns whether the source's subtasks find its files themselves.
    pub fn has_listing_split(&self) -> bool {
        self.splits.iter().any(SplitPosition::is_listing)
    }
}

/// A managed reader group that belongs to a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReaderGroup {
    /// Its name in the store.
    pub name: GroupName,
    /// The stream that it reads.
    pub stream: StreamName,
}

/// The snapshot that a job was started from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRecord {
    /// The directory of the snapshot's files.
    pub directory: String,
    /// The id of the catalogue entry, or `None` if the directory is not in the catalogue.
    pub snapshot: Option<SnapshotId>,
    /// Whether state that matches no operator is dropped instead of failing the restore.
    pub allow_non_restored_state: bool,
    /// Whether the job takes ownership of the snapshot.
    pub claim: ClaimMode,
    /// The snapshot's identity, or `None` in the commands of older releases.
    pub taken: Option<Taken>,
    /// The state and sinks that lack the effect of an edit with which the job was resumed.
    pub partial: Vec<PartialResult>,
}

/// The identity of a snapshot, independent of its location. It comes from the manifest, so all copies share it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taken {
    /// The job that took the snapshot.
    pub job: JobId,
    /// The snapshot's barrier id in that job.
    pub barrier: BarrierId,
    /// The nonce of the snapshot's reservation.
    pub nonce: Nonce,
}

/// The catalogue entry of a snapshot in any state, including queued and failed.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotEntry {
    /// The snapshot's id.
    pub id: SnapshotId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// The job.
    pub job: JobId,
    /// The job's name at the time.
    pub job_name: String,
    /// The snapshot's owner.
    pub owner: String,
    /// The namespace whose quotas apply.
    pub namespace: String,
    /// The user's annotations for the snapshot.
    pub annotations: Annotations,
    /// The snapshot's lifecycle state.
    pub state: SnapshotState,
    /// Why it was taken.
    pub trigger: Trigger,
    /// The barrier id, which orders the job's snapshots.
    pub barrier: BarrierId,
    /// The attempt whose state the snapshot captures.
    pub attempt: Attempt,
    /// A unique value that ties a manifest to this reservation.
    pub nonce: Nonce,
    /// The directory of the snapshot's files.
    pub directory: String,
    /// The number of times the clock had been set back when this entry's timestamps were recorded.
    pub era: u32,
    /// When it was triggered.
    pub triggered_at: Millis,
    /// When the snapshot was admitted, or `None` if it was rejected or is still queued.
    pub started_at: Option<Millis>,
    /// When it is aborted if it has not completed.
    pub deadline: Millis,
    /// When it completed or failed.
    pub ended_at: Option<Millis>,
    /// Whether older savepoints may be evicted when this snapshot is admitted.
    pub evicts: bool,
    /// The bytes charged to quotas: the granted bytes while in flight, and afterwards the size of the snapshot's own
    /// files. Shared files are charged separately.
    pub charged_bytes: u64,
    /// The bytes that the snapshot was expected to write when it was reserved.
    pub estimate_bytes: u64,
    /// The total size of all files, including shared ones.
    pub bytes: u64,
    /// The bytes that this snapshot wrote, which excludes shared files written by earlier checkpoints.
    pub written_bytes: u64,
    /// Rows of all files.
    pub rows: u64,
    /// The job's parallelism.
    pub parallelism: Parallelism,
    /// Why it failed.
    pub failure: Option<Error>,
    /// The snapshot or directory that the job itself was restored from.
    pub restored_from: Option<String>,
    /// The timings and bytes written, per subtask.
    pub shares: Vec<SubtaskShare>,
    /// The positions of all sources.
    pub sources: Vec<SourcePositions>,
    /// How many subtasks had to acknowledge.
    pub subtasks: u32,
    /// Hash of the job graph that ran, as 16 hex digits.
    pub plan_hash: String,
    /// The newest verification.
    pub verified: Option<Verification>,
    /// The reason why the snapshot cannot be restored although its files exist, such as a forced truncation of a
    /// stream.
    pub unrestorable: Option<String>,
    /// The time and initiator of the deletion, if the snapshot is being deleted.
    pub deletion: Option<Deletion>,
    /// The claim of a job that was restored from the snapshot and now owns it. The snapshot is charged to that job's
    /// levels.
    pub claim: Option<Claim>,
    /// The origin of an imported savepoint.
    pub origin: Option<Origin>,
    /// The number of consecutive failed snapshots that this entry represents.
    pub failures: u32,
    /// When the first of those failed snapshots was triggered.
    pub first_failed_at: Option<Millis>,
}

impl SnapshotEntry {
    /// Returns when the snapshot was admitted, or when it was triggered if it has not been admitted.
    pub fn admitted_at(&self) -> Millis {
        self.started_at.unwrap_or(self.triggered_at)
    }

    /// Returns whether the snapshot has failed and may still have files, even if it is marked for deletion.
    pub fn is_unswept(&self) -> bool {
        self.failure.is_some() && self.charged_bytes > 0
    }

    /// Returns whether the snapshot has failed and has nothing left to clean up.
    pub(super) fn is_over(&self) -> bool {
        self.state == SnapshotState::Failed && self.charged_bytes == 0
    }
}
