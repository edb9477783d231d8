//! The gRPC calls that manage and watch reader groups.

use std::collections::BTreeMap;

use tonic::Streaming;
use weir_proto::convert::store::cut_to_pb;
use weir_proto::from_status;
use weir_proto::pb::store::v1 as pb;
use weir_proto::pb::store::v1::groups_client::GroupsClient;
use weir_types::group::{CheckpointOwner, GroupActor, GroupCheckpoint, GroupInfo, GroupSpec, MemberView, ResetTarget};
use weir_types::ids::{Attempt, Epoch, GroupName, JobId, PartitionId, ReaderId, SnapshotId};
use weir_types::stream::{StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use crate::client::{Calls, StoreClient, call, listed};
use crate::wire::MAX_MESSAGE_BYTES;

/// A subscription to a reader's view of its group. The store sends the view immediately and after every change.
///
/// The watch always ends with an error: `FENCED` if the reader's registration has ended, or `UNAVAILABLE` if the
/// connection was lost. In the latter case, start a new watch; each view is complete, so nothing is missed.
#[derive(Debug)]
pub struct MemberWatch(Streaming<pb::MemberView>);

impl MemberWatch {
    /// Waits for the next view. Cancel safe.
    ///
    /// # Errors
    /// `FENCED`; `NOT_FOUND` if the group was deleted; `UNAVAILABLE`.
    pub async fn next(&mut self) -> Result<MemberView> {
        next(&mut self.0).await?.try_into()
    }
}

/// A subscription to a group's state. The store sends the state immediately and after every change.
#[derive(Debug)]
pub struct GroupWatch(Streaming<pb::GroupInfo>);

impl GroupWatch {
    /// Waits for the next update and returns the group's state. Cancel safe.
    ///
    /// # Errors
    /// `NOT_FOUND` if the group was deleted; `UNAVAILABLE`.
    pub async fn next(&mut self) -> Result<GroupInfo> {
        next(&mut self.0).await?.try_into()
    }
}

async fn next<T>(pushed: &mut Streaming<T>) -> Result<T> {
    let message = pushed.message().await.map_err(|status| from_status(&status))?;
    message.ok_or_else(|| Error::unavailable("the store ended the watch"))
}

/// Calls for reader groups.
///
/// A **free reader** is one that no job manages. It joins a group, sends a heartbeat every third of the lease, releases
/// the partitions that its view lists as `revoking`, acknowledges the view's `checkpoints` with its positions, and
/// finally leaves.
///
/// A **job** creates a managed group, assigns partitions once per attempt, starts and acknowledges checkpoints, commits
/// positions when a snapshot has completed, and releases superseded checkpoints.
impl StoreClient {
    fn groups(&self) -> GroupsClient<Calls> {
        GroupsClient::new(Calls::new(self.channel.clone(), self.authority.clone()))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Creates a group. If a group with this name exists for the same stream (and the same job, if it is managed),
    /// returns it with its limits and positions unchanged.
    ///
    /// # Errors
    /// `GROUP_IN_USE` if the group belongs to another job; `ALREADY_EXISTS`; `NOT_FOUND` if the stream does not exist;
    /// `OFFSET_TRUNCATED` if the start position is before the head.
    pub async fn create_group(&self, spec: &GroupSpec) -> Result<GroupInfo> {
        call(self.groups().create_group(pb::GroupSpec::from(spec))).await?.try_into()
    }

    /// Deletes a group. The stream's pins are not affected.
    ///
    /// # Errors
    /// `NOT_FOUND`. Without `force`, also `GROUP_IN_USE` if the group belongs to a job other than `job`, and
    /// `FAILED_PRECONDITION` if it has readers.
    pub async fn delete_group(&self, group: &GroupName, job: Option<&JobId>, force: bool) -> Result<()> {
        let request = pb::DeleteGroupRequest { group: group.to_string(), job: job.map(ToString::to_string), force };
        call(self.groups().delete_group(request)).await.map(drop)
    }

    /// Lists all groups, or those that read `stream`.
    ///
    /// # Errors
    /// `UNAVAILABLE`.
    pub async fn list_groups(&self, stream: Option<&StreamName>) -> Result<Vec<GroupInfo>> {
        let request = pb::ListGroupsRequest { stream: stream.map(ToString::to_string) };
        let reply =
            listed(self.groups().list_groups_in_parts(request.clone()), self.groups().list_groups(request)).await?;
        reply.groups.into_iter().map(TryInto::try_into).collect()
    }

    /// Describes a group.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn describe_group(&self, group: &GroupName) -> Result<GroupInfo> {
        call(self.groups().describe_group(pb::GroupRef { group: group.to_string() })).await?.try_into()
    }

    /// Adds a free reader to a group and fences any older registration with the same name. The reader must send the
    /// returned view's epoch with every later command. It should watch its view, because it may receive partitions only
    /// after other readers have released them.
    ///
    /// # Errors
    /// `GROUP_IN_USE` if a job manages the group; `NOT_FOUND`.
    pub async fn join_group(&self, group: &GroupName, reader: &ReaderId) -> Result<MemberView> {
        let request = pb::JoinRequest { group: group.to_string(), reader: reader.to_string() };
        call(self.groups().join(request)).await?.try_into()
    }

    /// Removes a free reader from a group, and stores its final positions in the partitions that it owns.
    ///
    /// # Errors
    /// `FENCED` if the reader is not a member with this epoch.
    pub async fn leave_group(
        &self,
        group: &GroupName,
        reader: &ReaderId,
        epoch: Epoch,
        positions: &StreamCut,
    ) -> Result<()> {
        call(self.groups().leave(member(group, reader, epoch, positions))).await.map(drop)
    }

    /// Renews a free reader's lease and durably stores its positions in the partitions that it owns.
    ///
    /// # Errors
    /// - `FENCED` if the lease has expired or another reader has joined with the same name. The reader must join again.
    /// - `RESOURCE_EXHAUSTED` or `IO` if the positions could not be stored. The lease is still renewed.
    pub async fn heartbeat(
        &self,
        group: &GroupName,
        reader: &ReaderId,
        epoch: Epoch,
        positions: &StreamCut,
    ) -> Result<MemberView> {
        call(self.groups().heartbeat(member(group, reader, epoch, positions))).await?.try_into()
    }

    /// Releases the partitions in `positions` from a free reader, at the given offsets.
    ///
    /// # Errors
    /// `FENCED`.
    pub async fn release_partitions(
        &self,
        group: &GroupName,
        reader: &ReaderId,
        epoch: Epoch,
        positions: &StreamCut,
    ) -> Result<MemberView> {
        call(self.groups().release_partitions(member(group, reader, epoch, positions))).await?.try_into()
    }

    /// Assigns the partitions of a job's group to the readers of a new attempt, and sets the positions in `rewinds`.
    /// The readers use the attempt number as their epoch. The job's outstanding checkpoints are cancelled, because a
    /// checkpoint must not mix offsets from two attempts. The call is idempotent, so it can be retried after a lost
    /// response.
    ///
    /// # Errors
    /// `FENCED` if the attempt is not newer than the current one; `GROUP_IN_USE`; `OFFSET_TRUNCATED` for a rewind to
    /// before the head.
    pub async fn assign_partitions(
        &self,
        group: &GroupName,
        job: &JobId,
        attempt: Attempt,
        owners: &BTreeMap<ReaderId, Vec<PartitionId>>,
        rewinds: &StreamCut,
    ) -> Result<GroupInfo> {
        let owner = |(reader, partitions): (&ReaderId, &Vec<PartitionId>)| {
            let partitions = partitions.iter().map(|partition| partition.0).collect();
            (reader.to_string(), pb::PartitionList { partitions })
        };
        let request = pb::AssignRequest {
            group: group.to_string(),
            job: job.to_string(),
            attempt: attempt.0,
            owners: owners.iter().map(owner).collect(),
            rewinds: cut_to_pb(rewinds),
        };
        call(self.groups().assign(request)).await?.try_into()
    }

    /// Starts a checkpoint, or returns the existing checkpoint with this id, in any state. The positions of partitions
    /// without an owner are recorded immediately. The store drops the checkpoint if it has not completed by `deadline`,
    /// which is an absolute time.
    ///
    /// `supersedes` lists retained checkpoints that will be released once this one has completed. They do not count
    /// towards the limit on retained checkpoints.
    ///
    /// # Errors
    /// `GROUP_LIMIT_EXCEEDED`, with the blocking checkpoints in the error's facts; `GROUP_IN_USE`; `TIMEOUT` if the
    /// deadline has passed.
    pub async fn start_checkpoint(
        &self,
        group: &GroupName,
        id: &SnapshotId,
        owner: &CheckpointOwner,
        deadline: Millis,
        supersedes: &[SnapshotId],
    ) -> Result<GroupCheckpoint> {
        let request = pb::StartCheckpointRequest {
            group: group.to_string(),
            id: id.to_string(),
            owner: Some(owner.into()),
            deadline_ms: deadline.0,
            supersedes: supersedes.iter().map(ToString::to_string).collect(),
        };
        call(self.groups().start_checkpoint(request)).await?.try_into()
    }

    /// Reports partition offsets for a checkpoint. A reader can report the partitions that it owns, and the job can
    /// report any. The checkpoint completes when every partition has an offset. The call is idempotent.
    ///
    /// # Errors
    /// `FENCED` for a stale epoch or attempt, or if the checkpoint has ended without completing; `NOT_FOUND`.
    pub async fn ack_checkpoint(
        &self,
        group: &GroupName,
        id: &SnapshotId,
        by: &GroupActor,
        offsets: &StreamCut,
    ) -> Result<GroupCheckpoint> {
        let request = pb::AckCheckpointRequest {
            group: group.to_string(),
            id: id.to_string(),
            by: Some(by.into()),
            offsets: cut_to_pb(offsets),
        };
        call(self.groups().ack_checkpoint(request)).await?.try_into()
    }

    /// Cancels an outstanding checkpoint. Succeeds if it was already dropped. For a job's checkpoint, `job` must name
    /// that job.
    ///
    /// # Errors
    /// `NOT_FOUND`; `GROUP_IN_USE`; `FAILED_PRECONDITION` if the checkpoint has completed.
    pub async fn cancel_checkpoint(
        &self,
        group: &GroupName,
        id: &SnapshotId,
        job: Option<&JobId>,
    ) -> Result<GroupCheckpoint> {
        call(self.groups().cancel_checkpoint(end(group, id, job))).await?.try_into()
    }

    /// Stops retaining a completed checkpoint. Succeeds if the checkpoint has ended in another way. For a job's
    /// checkpoint, `job` must name that job.
    ///
    /// # Errors
    /// `NOT_FOUND`; `GROUP_IN_USE`; `FAILED_PRECONDITION` if the checkpoint is outstanding.
    pub async fn release_checkpoint(
        &self,
        group: &GroupName,
        id: &SnapshotId,
        job: Option<&JobId>,
    ) -> Result<GroupCheckpoint> {
        call(self.groups().release_checkpoint(end(group, id, job))).await?.try_into()
    }

    /// Commits positions. A reader can commit the partitions that it owns, and the job can commit any. A job calls this
    /// when a snapshot has completed.
    ///
    /// # Errors
    /// `FENCED`; `GROUP_IN_USE`; `INVALID_ARGUMENT` for positions past the end.
    pub async fn commit_positions(&self, group: &GroupName, by: &GroupActor, positions: &StreamCut) -> Result<()> {
        let request = pb::CommitPositionsRequest {
            group: group.to_string(),
            by: Some(by.into()),
            positions: cut_to_pb(positions),
        };
        call(self.groups().commit_positions(request)).await.map(drop)
    }

    /// Asks the store to log that a snapshot was rejected before any group checkpoint was requested.
    ///
    /// # Errors
    /// `UNAVAILABLE`.
    pub async fn note_refusal(&self, snapshot: &SnapshotId, job: &JobId, reason: String) -> Result<()> {
        let note = pb::RefusalNote { snapshot: snapshot.to_string(), job: job.to_string(), reason };
        call(self.groups().note_refusal(note)).await.map(drop)
    }

    /// Resets a group's positions to a cut or to one of its checkpoints, after validating the target against the
    /// stream's head and end. Fences all readers and cancels outstanding checkpoints.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED`; `INVALID_ARGUMENT`; `NOT_FOUND`; `GROUP_IN_USE` if the group is managed and `job` does not
    /// name its job.
    pub async fn reset_group(&self, group: &GroupName, job: Option<&JobId>, target: &ResetTarget) -> Result<GroupInfo> {
        let request =
            pb::ResetRequest { group: group.to_string(), job: job.map(ToString::to_string), to: Some(target.into()) };
        call(self.groups().reset(request)).await?.try_into()
    }

    /// Watches a reader's view of its group.
    ///
    /// # Errors
    /// `NOT_FOUND` if the group does not exist.
    pub async fn watch_member(&self, group: &GroupName, reader: &ReaderId, epoch: Epoch) -> Result<MemberWatch> {
        let request = pb::WatchMemberRequest { group: group.to_string(), reader: reader.to_string(), epoch: epoch.0 };
        call(self.groups().watch_member(request)).await.map(MemberWatch)
    }

    /// Watches a group.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn watch_group(&self, group: &GroupName) -> Result<GroupWatch> {
        call(self.groups().watch_group(pb::GroupRef { group: group.to_string() })).await.map(GroupWatch)
    }
}

fn member(group: &GroupName, reader: &ReaderId, epoch: Epoch, positions: &StreamCut) -> pb::MemberPositions {
    pb::MemberPositions {
        group: group.to_string(),
        reader: reader.to_string(),
        epoch: epoch.0,
        positions: cut_to_pb(positions),
    }
}

fn end(group: &GroupName, id: &SnapshotId, job: Option<&JobId>) -> pb::EndCheckpointRequest {
    pb::EndCheckpointRequest { group: group.to_string(), id: id.to_string(), job: job.map(ToString::to_string) }
}
