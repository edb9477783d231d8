//! The types that describe the stream store's reader groups to clients, group members and the JobManager.
//!
//! A group reads one stream. In a **free** group, readers join and leave, and the store divides the partitions among
//! them. A **managed** group belongs to one job, and the JobManager assigns its partitions once per attempt.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{Attempt, Epoch, GroupName, JobId, PartitionId, ReaderId, SnapshotId};
use crate::stream::{StreamCut, StreamName};

/// The party that assigns a group's partitions to its readers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "snake_case")]
pub enum GroupMode {
    /// The store assigns partitions. Readers join and leave, and hold leases.
    #[default]
    Free,
    /// The JobManager assigns partitions on behalf of this job. Other callers are rejected with `GROUP_IN_USE`.
    Managed {
        /// The job.
        job: JobId,
    },
}

impl GroupMode {
    /// The job that the group belongs to, if any.
    pub fn job(&self) -> Option<&JobId> {
        match self {
            GroupMode::Free => None,
            GroupMode::Managed { job } => Some(job),
        }
    }
}

impl fmt::Display for GroupMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GroupMode::Free => f.write_str("free"),
            GroupMode::Managed { job } => write!(f, "job {job}"),
        }
    }
}

/// The limits of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLimits {
    /// The maximum number of concurrent checkpoints. In a managed group, one of them is reserved for the job.
    pub max_outstanding_checkpoints: u32,
    /// The maximum number of completed checkpoints that have not been released.
    pub max_retained_checkpoints: u32,
    /// How long a reader of a free group keeps its partitions without a heartbeat.
    pub lease_ms: u64,
}

impl Default for GroupLimits {
    fn default() -> Self {
        Self { max_outstanding_checkpoints: 3, max_retained_checkpoints: 64, lease_ms: 10_000 }
    }
}

/// The start position of a new group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "start", content = "cut", rename_all = "snake_case")]
pub enum GroupStart {
    /// At the head of every partition.
    #[default]
    Earliest,
    /// At the current end of every partition.
    Latest,
    /// At this cut. Partitions that are not in the cut start at their head.
    Cut(StreamCut),
}

/// The parameters for creating a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSpec {
    /// The group's name, which is unique in the store.
    pub name: GroupName,
    /// The stream that it reads.
    pub stream: StreamName,
    /// Whether the group is free or managed.
    pub mode: GroupMode,
    /// The group's limits.
    pub limits: GroupLimits,
    /// The start position.
    pub start: GroupStart,
}

/// The requester of a group checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "owner", content = "name", rename_all = "snake_case")]
pub enum CheckpointOwner {
    /// The job that the managed group belongs to.
    Job(JobId),
    /// A user, identified by an arbitrary name.
    User(String),
}

impl fmt::Display for CheckpointOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckpointOwner::Job(job) => write!(f, "job {job}"),
            CheckpointOwner::User(name) => write!(f, "user {name}"),
        }
    }
}

/// The lifecycle state of a group checkpoint. `Expired`, `Cancelled` and `Released` are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupCheckpointState {
    /// Offsets are still missing.
    Outstanding,
    /// Every partition has an offset; kept until released.
    Completed,
    /// The deadline passed before the checkpoint completed.
    Expired,
    /// The checkpoint was cancelled, or the group was reset or reassigned while it was outstanding.
    Cancelled,
    /// The checkpoint completed and was later released.
    Released,
}

impl fmt::Display for GroupCheckpointState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            GroupCheckpointState::Outstanding => "OUTSTANDING",
            GroupCheckpointState::Completed => "COMPLETED",
            GroupCheckpointState::Expired => "EXPIRED",
            GroupCheckpointState::Cancelled => "CANCELLED",
            GroupCheckpointState::Released => "RELEASED",
        })
    }
}

/// A named checkpoint of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCheckpoint {
    /// The checkpoint's id: a snapshot id, or a name that a user chose.
    pub id: SnapshotId,
    /// The requester.
    pub owner: CheckpointOwner,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// The time at which the store drops the checkpoint if it has not completed.
    pub deadline_ms: u64,
    /// The lifecycle state.
    pub state: GroupCheckpointState,
    /// The offsets reported so far. A completed checkpoint has one for every partition.
    pub offsets: StreamCut,
    /// The partitions whose offset is missing.
    pub missing: Vec<PartitionId>,
}

/// A reader of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The reader's name.
    pub reader: ReaderId,
    /// The epoch of the reader's registration. In a managed group, this is the attempt number.
    pub epoch: Epoch,
    /// The expiry time of the reader's lease. `None` in a managed group.
    pub lease_until_ms: Option<u64>,
    /// The partitions that the reader owns.
    pub partitions: Vec<PartitionId>,
}

/// The current state of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// The group's name.
    pub name: GroupName,
    /// The stream that it reads.
    pub stream: StreamName,
    /// Whether the group is free or managed.
    pub mode: GroupMode,
    /// The group's limits.
    pub limits: GroupLimits,
    /// A number that increases with every change to the group.
    pub version: u64,
    /// For a managed group, the attempt that the partitions are assigned to.
    pub attempt: Option<Attempt>,
    /// The group's readers.
    pub members: Vec<MemberInfo>,
    /// The partitions without an owner.
    pub unowned: Vec<PartitionId>,
    /// The committed position of every partition. A reader starts there unless it has a newer position.
    pub positions: StreamCut,
    /// The group's checkpoints in start order, including the most recent ones that have ended and are no longer
    /// retained.
    pub checkpoints: Vec<GroupCheckpoint>,
}

/// One reader's view of its group. Each view is complete rather than a delta, so only the latest one matters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    /// The epoch of the current registration. If it differs from the reader's own epoch, the reader is fenced.
    pub epoch: Epoch,
    /// A number that increases with every change to the group.
    pub version: u64,
    /// The partitions that the reader owns, each with the group's position.
    pub owned: StreamCut,
    /// The owned partitions that the reader must stop reading and release, reporting its position in each.
    pub revoking: Vec<PartitionId>,
    /// The outstanding checkpoints that this reader must acknowledge, in order.
    pub checkpoints: Vec<SnapshotId>,
}

/// The sender of a group command: a registered reader, or the job that owns the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "actor", rename_all = "snake_case")]
pub enum GroupActor {
    /// A reader, with the epoch that it received on joining or, in a managed group, from the attempt's assignment.
    Reader {
        /// The reader's name.
        reader: ReaderId,
        /// The epoch of the reader's registration.
        epoch: Epoch,
    },
    /// The JobManager of a managed group, which can act on all partitions.
    Job {
        /// The job.
        job: JobId,
        /// The attempt on whose behalf the JobManager acts. An attempt below the group's current one is fenced.
        attempt: Attempt,
    },
}

/// The position to which a group is reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "to", content = "value", rename_all = "snake_case")]
pub enum ResetTarget {
    /// The given offsets. Partitions that are not in the cut keep their positions.
    Cut(StreamCut),
    /// The offsets of a completed checkpoint of this group.
    Checkpoint(SnapshotId),
}
