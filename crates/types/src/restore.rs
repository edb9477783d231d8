//! The restore plan, which describes the effects of restoring a snapshot. The plan that users see is the one that the
//! restore executes.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::ids::{ClusterId, JobId, OperatorUid, Parallelism, SnapshotId};
use crate::quota::{QuotaDimension, QuotaLevel};
use crate::snapshot::SnapshotKind;
use crate::time::Millis;

/// The ownership of a snapshot after a job has been restored from it, as in Flink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimMode {
    /// Ownership is unchanged. The new job never modifies the snapshot, and its first checkpoint refers to none of the
    /// snapshot's files.
    #[default]
    NoClaim,
    /// The new job owns the snapshot. It counts towards that job's quotas and is deleted once the job's own checkpoints
    /// supersede it.
    Claim,
}

impl ClaimMode {
    /// Parses a mode in Weir's spelling (`no-claim`) or Flink's (`NO_CLAIM`). Returns `None` for an unknown name.
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.to_lowercase().replace('_', "-");
        [ClaimMode::NoClaim, ClaimMode::Claim].into_iter().find(|mode| mode.as_str() == name)
    }

    /// The name users see.
    pub fn as_str(self) -> &'static str {
        match self {
            ClaimMode::NoClaim => "no-claim",
            ClaimMode::Claim => "claim",
        }
    }
}

/// The schema of a state table, as a snapshot stores it or as an operator expects it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateTable {
    /// The table's name within the operator.
    pub table: String,
    /// The columns in order, excluding the key hash.
    pub columns: Vec<StateColumn>,
}

/// A column of a state table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateColumn {
    /// The stable id by which state is matched, regardless of the column's name.
    pub id: String,
    /// The column's name, or an empty string if the query does not name it.
    pub name: String,
    /// The SQL type, for example `BIGINT`.
    pub data_type: String,
}

/// The effects of restoring a job from a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestorePlan {
    /// The snapshot to restore.
    pub snapshot: Lineage,
    /// The ownership of the snapshot after the restore.
    pub claim: ClaimMode,
    /// The parallelism of the snapshot and of the new job.
    pub parallelism: Rescale,
    /// The required and the currently free slots. A shortage delays the job but does not reject it.
    pub slots: Slots,
    /// Every operator of the job that keeps state, positions or output of its own, in the job graph's order.
    pub operators: Vec<OperatorPlan>,
    /// The state in the snapshot that matches no operator of the job.
    pub dropped: Vec<DroppedState>,
    /// The positions from which the sources resume.
    pub sources: Vec<SourcePlan>,
    /// The quota usage of the restore itself and of the job's first checkpoint.
    pub quota: Vec<QuotaNeed>,
    /// The reasons for rejecting the restore. Empty if it would be accepted.
    pub refusals: Vec<Error>,
    /// The ways in which the results would differ from those of running the job from the start of its input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl RestorePlan {
    /// Checks whether the restore would be accepted.
    ///
    /// # Errors
    /// The first reason for rejection, with the others in its detail.
    pub fn check(&self) -> Result<()> {
        let Some((first, others)) = self.refusals.split_first() else { return Ok(()) };
        let mut error = first.clone();
        for other in others {
            let detail = error.detail.take().map_or(String::new(), |detail| detail + "; ");
            error.detail = Some(format!("{detail}also: {}", other.message));
        }
        Err(error)
    }
}

/// The origin of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The snapshot's id in this cluster's catalogue, or `None` if its directory is not in the catalogue.
    pub entry: Option<SnapshotId>,
    /// The snapshot's original id.
    pub id: SnapshotId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// The directory that contains the snapshot's files.
    pub directory: String,
    /// The cluster that took it.
    pub cluster: ClusterId,
    /// The job whose state the snapshot contains.
    pub job: JobId,
    /// That job's name.
    pub job_name: String,
    /// The completion time.
    pub taken_at: Millis,
    /// The total size of the snapshot's files.
    pub bytes: u64,
    /// The number of state rows.
    pub rows: u64,
    /// The snapshot or directory that its own job was restored from.
    pub restored_from: Option<String>,
}

/// A change of parallelism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescale {
    /// The snapshot's parallelism.
    pub from: Parallelism,
    /// The new job's parallelism.
    pub to: Parallelism,
}

/// The demand for slots and their availability.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    /// The number of slots that the job needs.
    pub needed: u32,
    /// The number of free slots.
    pub free: u32,
}

/// The restore plan for one operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorPlan {
    /// The uid by which the operator's state is looked up in the snapshot.
    pub uid: OperatorUid,
    /// The operator's display name.
    pub name: String,
    /// The state with which the operator starts.
    pub start: OperatorStart,
    /// The number of subtasks that contributed to the snapshot, which can be zero.
    pub subtasks_before: u32,
    /// The number of subtasks after the restore.
    pub subtasks: u32,
    /// Its state tables in the snapshot.
    pub tables: Vec<TablePlan>,
    /// Descriptions of the migrations that the restore applies to the state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub migrations: Vec<String>,
}

/// The initial state of an operator after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorStart {
    /// The operator restores its state or positions from the snapshot.
    Restored,
    /// The operator starts empty, because it is not in the snapshot or has no state there.
    Empty,
    /// A sink, which restores nothing from the snapshot. Output that another job prepared must be committed by that
    /// job.
    Stateless,
}

/// A state table in the snapshot, and its compatibility with the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePlan {
    /// The table's name within the operator.
    pub table: String,
    /// Rows in the snapshot.
    pub rows: u64,
    /// The size of the table's files.
    pub bytes: u64,
    /// The columns that differ. Renamed columns do not prevent a restore.
    pub changes: Vec<ColumnChange>,
}

/// A difference in a state column between the snapshot and the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum ColumnChange {
    /// The column was renamed, which is compatible.
    Renamed {
        /// The name in the snapshot.
        from: String,
        /// The name in the job.
        to: String,
    },
    /// The job stores another column or expression in the column's place.
    Replaced {
        /// The name in the snapshot.
        from: String,
        /// The name in the job.
        to: String,
    },
    /// The column's type has changed.
    Retyped {
        /// The name in the job.
        column: String,
        /// Its type in the snapshot.
        from: String,
        /// Its type in the job.
        to: String,
    },
    /// The job has no such column.
    Removed {
        /// The name in the snapshot.
        column: String,
    },
    /// The snapshot has no such column.
    Added {
        /// The name in the job.
        column: String,
    },
}

impl ColumnChange {
    /// Returns whether the state can be restored despite this change.
    pub fn is_compatible(&self) -> bool {
        matches!(self, ColumnChange::Renamed { .. })
    }
}

/// State in the snapshot that matches no operator of the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedState {
    /// The operator's uid in the snapshot.
    pub uid: OperatorUid,
    /// The operator's display name, if its job is still known.
    pub name: Option<String>,
    /// The names of the operator's state tables.
    pub tables: Vec<String>,
    /// The number of rows in these tables.
    pub rows: u64,
    /// The size of the tables' files.
    pub bytes: u64,
    /// The number of split positions, if the operator was a source.
    pub splits: u64,
}

/// The positions from which a source resumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePlan {
    /// The source's uid.
    pub uid: OperatorUid,
    /// The table's name.
    pub table: String,
    /// The stream, if it reads one.
    pub stream: Option<String>,
    /// Its splits, in order.
    pub splits: Vec<SplitPlan>,
}

/// The position from which a split resumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitPlan {
    /// The split's name.
    pub split: String,
    /// The offset of the next record to read.
    pub offset: u64,
    /// The effect of the restore on the split.
    #[serde(flatten)]
    pub fate: SplitFate,
}

/// The effect of a restore on a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fate", rename_all = "snake_case")]
pub enum SplitFate {
    /// The split resumes at the snapshot's position.
    Continues {
        /// The current lag in records, or `None` if unknown.
        behind: Option<u64>,
    },
    /// The split had been read to its end when the snapshot was taken.
    Finished,
    /// The split is not in the snapshot and is read from its beginning.
    Added,
    /// Rejected: unread records have been deleted.
    Truncated {
        /// The offset of the oldest remaining record.
        head: u64,
        /// The number of unread records that were deleted.
        lost: u64,
    },
    /// Rejected: the split ends before the snapshot's position.
    TooShort {
        /// The split's current end.
        end: u64,
    },
    /// Rejected: the split no longer exists.
    Missing,
    /// The table no longer subscribes to the split, so its position is discarded.
    Removed,
    /// The log was deleted and created again, and the new log is read from its beginning.
    Restarted,
    /// Rejected: the log was deleted and created again, so the position belongs to another log.
    Recreated,
}

/// A restore's usage of one quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaNeed {
    /// The quota's level.
    pub level: QuotaLevel,
    /// The limited quantity.
    pub dimension: QuotaDimension,
    /// The limit in the dimension's unit, or `None` if there is no limit.
    pub limit: Option<u64>,
    /// The current usage.
    pub used: u64,
    /// The amount that the restore uses immediately. With `claim`, this is the usage that moves to this level.
    pub at_once: u64,
    /// The additional amount for the job's first checkpoint, which is a full checkpoint.
    pub first_checkpoint: u64,
}

/// The id of the column that counts the occurrences of a value of `COLLECT`. Without it, each row is one occurrence.
pub const COPIES_COLUMN: &str = "copies";

/// The id of the column that marks the rows which a window join has not matched yet. Without it, all rows are matched.
pub const WAITS_COLUMN: &str = "waits";

/// Returns whether state can gain the column with this id, but not lose it.
pub fn is_added_by_default(id: &str) -> bool {
    [COPIES_COLUMN, WAITS_COLUMN].contains(&id)
}
