//! The reader group API of the embedded store, including the operations that need both streams and groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::group::{
    CheckpointOwner, GroupActor, GroupCheckpoint, GroupInfo, GroupSpec, GroupStart, MemberView, ResetTarget,
};
use weir_types::ids::{Attempt, Epoch, GroupName, JobId, PartitionId, ReaderId, SnapshotId};
use weir_types::stream::{StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::{Inner, Store, blocking};
use crate::group::{Command, Group, Reply, Start};
use crate::stream::StreamState;

impl Inner {
    fn apply(&self, name: &GroupName, command: Command) -> Result<(Reply, Arc<Group>)> {
        if let Command::Leave { positions, .. }
        | Command::Heartbeat { positions, .. }
        | Command::Release { positions, .. } = &command
        {
            // Ignore sync errors, so that a disk failure does not expire a live reader. The partition reports the
            // failure itself.
            let stream = self.groups.get(name).and_then(|group| self.stream(group.stream()));
            let _ = stream.and_then(|stream| stream.sync_before(positions));
        }
        self.groups.apply(name, self.clock.now(), command)
    }

    fn create_group(&self, spec: GroupSpec) -> Result<GroupInfo> {
        let stream = self.stream(&spec.stream)?;
        self.create_group_of(&stream, spec)
    }

    fn create_group_of(&self, stream: &StreamState, spec: GroupSpec) -> Result<GroupInfo> {
        // Deleting a stream also deletes its groups, so no group may be created once the deletion has begun.
        let _held = stream.hold()?;
        let info = stream.info();
        let positions = match &spec.start {
            GroupStart::Earliest => info.heads(),
            GroupStart::Latest => info.ends(),
            GroupStart::Cut(cut) => {
                stream.check_cut(cut)?;
                let mut positions = info.heads();
                positions.0.extend(&cut.0);
                positions
            }
        };
        // As for heartbeats, ignore sync errors: a failing disk must not prevent reading.
        let _ = stream.sync_before(&positions);
        self.groups.create(spec, positions)
    }

    /// Rejects positions past the end of their partition, and makes the records before valid positions durable.
    fn check_known(&self, name: &GroupName, positions: &StreamCut) -> Result<()> {
        let stream = self.stream(self.groups.get(name)?.stream())?;
        for (partition, offset) in &positions.0 {
            let end = stream.partition(*partition)?.end();
            if *offset > end {
                return Err(Error::invalid(format!("partition {partition} ends at {end}, before {offset}")));
            }
        }
        stream.sync_before(positions)
    }

    fn reset_group(&self, name: &GroupName, job: Option<JobId>, target: ResetTarget) -> Result<GroupInfo> {
        let group = self.groups.get(name)?;
        let positions = match target {
            ResetTarget::Cut(cut) => cut,
            ResetTarget::Checkpoint(id) => group.checkpoint_cut(&id)?,
        };
        self.stream(group.stream())?.check_cut(&positions)?;
        let (_, group) = self.apply(name, Command::Reset { job, positions })?;
        Ok(group.info())
    }
}

fn view(reply: Reply) -> Result<MemberView> {
    match reply {
        Reply::View(view) => Ok(view),
        _ => Err(Error::internal("a reader command did not return the reader's view")),
    }
}

fn checkpoint(reply: Reply) -> Result<GroupCheckpoint> {
    match reply {
        Reply::Checkpoint(checkpoint) => Ok(checkpoint),
        _ => Err(Error::internal("a checkpoint command did not return the checkpoint")),
    }
}

/// Reader group operations. They mirror the methods of [`crate::client::StoreClient`], which documents them in full.
impl Store {
    async fn command(&self, name: &GroupName, command: Command) -> Result<(Reply, Arc<Group>)> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || inner.apply(&name, command)).await
    }

    /// Creates a group, or returns the existing one if it has the same stream and job.
    ///
    /// # Errors
    /// `GROUP_IN_USE` or `ALREADY_EXISTS` if the name is taken, `NOT_FOUND` if the stream does not exist, or
    /// `OFFSET_TRUNCATED` if the start is before the head.
    pub async fn create_group(&self, spec: GroupSpec) -> Result<GroupInfo> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.create_group(spec)).await
    }

    /// Deletes a group. Pins are not removed.
    ///
    /// # Errors
    /// - `NOT_FOUND` if the group does not exist.
    /// - `GROUP_IN_USE` if it belongs to a job other than `job`. `force` overrides this only if `job` is `None`.
    /// - `FAILED_PRECONDITION` if it is a free group with readers and `force` is not set.
    pub async fn delete_group(&self, name: &GroupName, job: Option<JobId>, force: bool) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || inner.groups.delete(&name, job.as_ref(), force)).await
    }

    /// Lists all groups, or the groups of one stream.
    pub fn list_groups(&self, stream: Option<&StreamName>) -> Vec<GroupInfo> {
        self.inner.groups.list(stream)
    }

    /// Returns the current state of a group.
    ///
    /// # Errors
    /// `NOT_FOUND` if the group does not exist.
    pub fn describe_group(&self, name: &GroupName) -> Result<GroupInfo> {
        Ok(self.inner.groups.get(name)?.info())
    }

    /// Adds a reader to a free group, which is a group that no job manages.
    ///
    /// # Errors
    /// `GROUP_IN_USE` if the group belongs to a job.
    pub async fn join_group(&self, name: &GroupName, reader: ReaderId) -> Result<MemberView> {
        view(self.command(name, Command::Join { reader }).await?.0)
    }

    /// Commits a reader's positions and removes it from a free group.
    ///
    /// # Errors
    /// `FENCED` if the reader is not a member with this epoch.
    pub async fn leave_group(
        &self,
        name: &GroupName,
        reader: ReaderId,
        epoch: Epoch,
        positions: StreamCut,
    ) -> Result<()> {
        self.command(name, Command::Leave { reader, epoch, positions }).await.map(drop)
    }

    /// Renews the lease of a reader in a free group, and commits its positions.
    ///
    /// # Errors
    /// `FENCED` if the epoch is stale or the reader does not own the partitions.
    pub async fn heartbeat(
        &self,
        name: &GroupName,
        reader: ReaderId,
        epoch: Epoch,
        positions: StreamCut,
    ) -> Result<MemberView> {
        view(self.command(name, Command::Heartbeat { reader, epoch, positions }).await?.0)
    }

    /// Releases partitions of a reader in a free group, at the given positions.
    ///
    /// # Errors
    /// `FENCED` if the epoch is stale or the reader does not own the partitions.
    pub async fn release_partitions(
        &self,
        name: &GroupName,
        reader: ReaderId,
        epoch: Epoch,
        positions: StreamCut,
    ) -> Result<MemberView> {
        view(self.command(name, Command::Release { reader, epoch, positions }).await?.0)
    }

    /// Sets a job's partition assignment for an attempt.
    ///
    /// # Errors
    /// `GROUP_IN_USE` if the group belongs to another job, `FENCED` for a stale attempt, or `OFFSET_TRUNCATED` for a
    /// rewind to before the head.
    pub async fn assign(
        &self,
        name: &GroupName,
        job: JobId,
        attempt: Attempt,
        owners: BTreeMap<ReaderId, Vec<PartitionId>>,
        rewinds: StreamCut,
    ) -> Result<GroupInfo> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || {
            let stream = inner.stream(inner.groups.get(&name)?.stream())?;
            stream.check_cut(&rewinds)?;
            let (_, group) = inner.apply(&name, Command::Assign { job, attempt, owners, rewinds })?;
            Ok(group.info())
        })
        .await
    }

    /// Starts a checkpoint, or returns the existing one with this id.
    ///
    /// # Errors
    /// `GROUP_LIMIT_EXCEEDED`, listing the checkpoints that use up the limit; `GROUP_IN_USE` if the group belongs to
    /// another job; or `TIMEOUT` if the deadline has passed.
    pub async fn start_checkpoint(
        &self,
        name: &GroupName,
        id: SnapshotId,
        owner: CheckpointOwner,
        deadline: Millis,
        supersedes: Vec<SnapshotId>,
    ) -> Result<GroupCheckpoint> {
        let start = Start { id, owner, deadline, supersedes };
        checkpoint(self.command(name, Command::StartCheckpoint(start)).await?.0)
    }

    /// Reports offsets for a checkpoint.
    ///
    /// # Errors
    /// `FENCED`, `NOT_FOUND`, or `INVALID_ARGUMENT` for offsets past the end.
    pub async fn ack_checkpoint(
        &self,
        name: &GroupName,
        id: SnapshotId,
        by: GroupActor,
        offsets: StreamCut,
    ) -> Result<GroupCheckpoint> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || {
            inner.check_known(&name, &offsets)?;
            checkpoint(inner.apply(&name, Command::Ack { id, by, offsets })?.0)
        })
        .await
    }

    /// Cancels an outstanding checkpoint.
    ///
    /// # Errors
    /// `NOT_FOUND`, `GROUP_IN_USE` if the checkpoint belongs to a job other than `job`, or `FAILED_PRECONDITION` if it
    /// has completed.
    pub async fn cancel_checkpoint(
        &self,
        name: &GroupName,
        id: SnapshotId,
        job: Option<JobId>,
    ) -> Result<GroupCheckpoint> {
        checkpoint(self.command(name, Command::Cancel { id, job }).await?.0)
    }

    /// Stops retaining a completed checkpoint.
    ///
    /// # Errors
    /// `NOT_FOUND`, `GROUP_IN_USE` if the checkpoint belongs to a job other than `job`, or `FAILED_PRECONDITION` if it
    /// is still outstanding.
    pub async fn release_checkpoint(
        &self,
        name: &GroupName,
        id: SnapshotId,
        job: Option<JobId>,
    ) -> Result<GroupCheckpoint> {
        checkpoint(self.command(name, Command::ReleaseCheckpoint { id, job }).await?.0)
    }

    /// Commits positions of the group.
    ///
    /// # Errors
    /// `FENCED`, `GROUP_IN_USE`, or `INVALID_ARGUMENT` for positions past the end.
    pub async fn commit_positions(&self, name: &GroupName, by: GroupActor, positions: StreamCut) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || {
            inner.check_known(&name, &positions)?;
            inner.apply(&name, Command::Commit { by, positions }).map(drop)
        })
        .await
    }

    /// Resets the group's positions, backwards or forwards, and fences its readers.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` for offsets before the head, `INVALID_ARGUMENT` for offsets past the end, `GROUP_IN_USE`, or
    /// `NOT_FOUND`.
    pub async fn reset_group(&self, name: &GroupName, job: Option<JobId>, target: ResetTarget) -> Result<GroupInfo> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || inner.reset_group(&name, job, target)).await
    }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;
    use weir_types::group::{GroupLimits, GroupMode};
    use weir_types::store::StreamOptions;

    use super::*;
    use crate::StoreConfig;

    #[tokio::test]
    async fn a_group_that_is_made_while_its_stream_is_deleted_does_not_outlive_it() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        let stream: StreamName = "s/t".parse().unwrap();
        store.create_stream(&stream, StreamOptions::new(1), false).await.unwrap();
        let found = store.inner.stream(&stream).unwrap();
        store.delete_stream(&stream, false).await.unwrap();
        let spec = GroupSpec {
            name: GroupName::new("g").unwrap(),
            stream,
            mode: GroupMode::Free,
            limits: GroupLimits::default(),
            start: GroupStart::Earliest,
        };
        assert_eq!(store.inner.create_group_of(&found, spec).unwrap_err().code, Code::NotFound);
        assert_eq!(store.list_groups(None), []);
    }
}
