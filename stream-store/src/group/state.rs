//! A reader group as a pure state machine, which takes a command and the current time and returns a reply.
//!
//! These invariants hold for any order of commands:
//!
//! - A partition has at most one owner.
//! - In a free group (one that no job manages), no partition gets a new owner while a checkpoint is outstanding.
//! - A command with a stale epoch or attempt changes nothing.
//!
//! [`Groups`](super::Groups) makes a new state durable before it replies or publishes the state.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weir_types::group::{GroupActor, GroupInfo, GroupLimits, GroupMode, MemberInfo, MemberView};
use weir_types::ids::{Attempt, Epoch, GroupName, JobId, PartitionId, ReaderId, SnapshotId};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::checkpoint::{Checkpoints, Start};

/// A command to a reader group.
#[derive(Clone, Debug)]
pub enum Command {
    /// Adds a reader to a free group, and fences any earlier registration of the same name.
    Join { reader: ReaderId },
    /// Commits a reader's positions and removes it from a free group.
    Leave { reader: ReaderId, epoch: Epoch, positions: StreamCut },
    /// Renews the lease of a reader in a free group, and commits its positions.
    Heartbeat { reader: ReaderId, epoch: Epoch, positions: StreamCut },
    /// Releases the partitions that were revoked from a reader in a free group.
    Release { reader: ReaderId, epoch: Epoch, positions: StreamCut },
    /// Sets a job's partition assignment for an attempt, and rewinds the partitions in `rewinds`.
    Assign { job: JobId, attempt: Attempt, owners: BTreeMap<ReaderId, Vec<PartitionId>>, rewinds: StreamCut },
    /// Starts a checkpoint. Repeating an id returns the existing checkpoint.
    StartCheckpoint(Start),
    /// Reports offsets for a checkpoint.
    Ack { id: SnapshotId, by: GroupActor, offsets: StreamCut },
    /// Cancels an outstanding checkpoint.
    Cancel { id: SnapshotId, job: Option<JobId> },
    /// Stops retaining a completed checkpoint.
    ReleaseCheckpoint { id: SnapshotId, job: Option<JobId> },
    /// Commits positions without renewing a lease. Sent by the job or by a reader of a managed group.
    Commit { by: GroupActor, positions: StreamCut },
    /// Sets the positions and fences all readers. The caller must have validated the offsets against the stream.
    Reset { job: Option<JobId>, positions: StreamCut },
    /// Expires overdue leases and checkpoints.
    Tick,
}

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Success without a result.
    Done,
    /// The calling reader's view of the group.
    View(MemberView),
    /// The state of the affected checkpoint.
    Checkpoint(weir_types::group::GroupCheckpoint),
}

/// The registration of a reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) epoch: Epoch,
    /// When the lease expires, or `None` in a managed group.
    pub(super) lease_until: Option<Millis>,
}

/// The owner of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ownership {
    pub(super) reader: ReaderId,
    /// Whether the reader has been asked to release the partition.
    pub(super) revoking: bool,
}

/// The complete state of a reader group, exactly as it is persisted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub(super) name: GroupName,
    pub(super) stream: StreamName,
    pub(super) mode: GroupMode,
    pub(super) limits: GroupLimits,
    pub(super) version: u64,
    pub(super) next_epoch: Epoch,
    pub(super) assignment: Option<Assignment>,
    pub(super) members: BTreeMap<ReaderId, Member>,
    pub(super) owners: BTreeMap<PartitionId, Ownership>,
    /// The position of every partition of the stream.
    pub(super) positions: BTreeMap<PartitionId, Offset>,
    pub(super) checkpoints: Checkpoints,
}

/// The latest assignment of a managed group, kept to recognise a retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) attempt: Attempt,
    owners: BTreeMap<ReaderId, Vec<PartitionId>>,
    rewinds: StreamCut,
}

impl Group {
    /// Creates a group at `positions`, which must include every partition of the stream.
    pub fn new(
        name: GroupName,
        stream: StreamName,
        mode: GroupMode,
        limits: GroupLimits,
        positions: StreamCut,
    ) -> Self {
        Self {
            name,
            stream,
            mode,
            limits,
            version: 1,
            next_epoch: Epoch(1),
            assignment: None,
            members: BTreeMap::new(),
            owners: BTreeMap::new(),
            positions: positions.0,
            checkpoints: Checkpoints::default(),
        }
    }

    /// Applies a command. An error leaves the state unchanged.
    pub fn apply(&mut self, now: Millis, command: Command) -> Result<Reply> {
        let mut next = self.clone();
        let reply = next.step(now, command)?;
        next.rebalance();
        let reply = match reply {
            // The rebalance after a join or release may have changed the reader's partitions.
            Reply::View(view) => Reply::View(next.view_of(view.epoch).unwrap_or(view)),
            reply => reply,
        };
        if next.without_leases() != self.without_leases() {
            next.version = self.version + 1;
        }
        *self = next;
        Ok(match reply {
            Reply::View(view) => Reply::View(MemberView { version: self.version, ..view }),
            reply => reply,
        })
    }

    /// Returns a copy with the lease times zeroed, for comparison. Renewals are frequent, and should cause neither a
    /// notification nor a disk write.
    fn without_leases(&self) -> Self {
        let mut group = self.clone();
        group.members.values_mut().for_each(|member| member.lease_until = member.lease_until.map(|_| Millis(0)));
        group
    }

    fn step(&mut self, now: Millis, command: Command) -> Result<Reply> {
        match command {
            Command::Join { reader } => self.join(now, reader),
            Command::Leave { reader, epoch, positions } => {
                self.member(&reader, epoch)?;
                self.commit_owned(&reader, &positions)?;
                self.remove_member(&reader);
                Ok(Reply::Done)
            }
            Command::Heartbeat { reader, epoch, positions } => {
                self.member(&reader, epoch)?;
                self.commit_owned(&reader, &positions)?;
                self.renew(now, &reader);
                self.view(&reader).map(Reply::View)
            }
            Command::Release { reader, epoch, positions } => {
                self.member(&reader, epoch)?;
                self.commit_owned(&reader, &positions)?;
                for partition in positions.0.keys() {
                    self.disown(*partition);
                }
                self.renew(now, &reader);
                self.view(&reader).map(Reply::View)
            }
            Command::Assign { job, attempt, owners, rewinds } => self.assign(&job, attempt, owners, rewinds),
            Command::StartCheckpoint(start) => self.start_checkpoint(now, start).map(Reply::Checkpoint),
            Command::Ack { id, by, offsets } => self.ack(&id, &by, &offsets).map(Reply::Checkpoint),
            Command::Cancel { id, job } => self.checkpoints.cancel(&id, job.as_ref()).map(Reply::Checkpoint),
            Command::ReleaseCheckpoint { id, job } => {
                self.checkpoints.release(&id, job.as_ref()).map(Reply::Checkpoint)
            }
            Command::Commit { by, positions } => self.commit(&by, &positions).map(|()| Reply::Done),
            Command::Reset { job, positions } => self.reset(job.as_ref(), &positions).map(|()| Reply::Done),
            Command::Tick => {
                self.tick(now);
                Ok(Reply::Done)
            }
        }
    }

    fn join(&mut self, now: Millis, reader: ReaderId) -> Result<Reply> {
        if let GroupMode::Managed { job } = &self.mode {
            return Err(Error::new(Code::GroupInUse, format!("reader group {} belongs to job {job}", self.name))
                .with_hint("Create a separate group to read the stream independently of the job."));
        }
        // The partitions of an earlier registration of this name are reassigned, starting at their last positions.
        self.remove_member(&reader);
        let epoch = self.next_epoch;
        self.next_epoch = epoch.next();
        let lease_until = Some(now.plus(self.limits.lease_ms));
        self.members.insert(reader.clone(), Member { epoch, lease_until });
        self.view(&reader).map(Reply::View)
    }

    /// Returns the member with this name, or `FENCED` unless `epoch` is its current epoch.
    pub(super) fn member(&self, reader: &ReaderId, epoch: Epoch) -> Result<&Member> {
        match self.members.get(reader) {
            Some(member) if member.epoch == epoch => Ok(member),
            Some(member) => Err(Error::fenced(format!("reader {reader} of group {} was replaced", self.name))
                .with_detail(format!("its epoch is {}, this command has {epoch}", member.epoch))
                .with_hint("Join the group again.")),
            None => Err(Error::fenced(format!("reader {reader} is not in group {} any more", self.name))
                .with_detail("its lease expired, it left, or the group was reset")
                .with_hint("Join the group again.")),
        }
    }

    fn renew(&mut self, now: Millis, reader: &ReaderId) {
        let until = now.plus(self.limits.lease_ms);
        if let Some(lease) = self.members.get_mut(reader).and_then(|member| member.lease_until.as_mut()) {
            *lease = until;
        }
    }

    pub(super) fn owned_by(&self, reader: &ReaderId) -> impl Iterator<Item = PartitionId> {
        self.owners.iter().filter(move |(_, owner)| owner.reader == *reader).map(|(partition, _)| *partition)
    }

    /// Commits a reader's positions. The reader must own all of the partitions.
    fn commit_owned(&mut self, reader: &ReaderId, positions: &StreamCut) -> Result<()> {
        for partition in positions.0.keys() {
            if self.owners.get(partition).is_none_or(|owner| owner.reader != *reader) {
                return Err(Error::fenced(format!("reader {reader} does not own partition {partition}")));
            }
        }
        self.positions.extend(&positions.0);
        Ok(())
    }

    /// Removes a reader. Its partitions keep their positions, from which the next owners resume. These positions also
    /// become their offsets in the checkpoints that are waiting for the reader.
    fn remove_member(&mut self, reader: &ReaderId) {
        let owned: Vec<_> = self.owned_by(reader).collect();
        for partition in owned {
            self.disown(partition);
        }
        self.members.remove(reader);
    }

    fn disown(&mut self, partition: PartitionId) {
        if self.owners.remove(&partition).is_some()
            && let Some(position) = self.positions.get(&partition)
        {
            self.checkpoints.seed(partition, *position);
        }
    }

    fn check_job(&self, job: &JobId, attempt: Option<Attempt>) -> Result<()> {
        match &self.mode {
            GroupMode::Managed { job: owner } if owner == job => {}
            GroupMode::Managed { job: owner } => {
                return Err(Error::new(Code::GroupInUse, format!("reader group {} belongs to job {owner}", self.name))
                    .with_hint("Give the new job a reader group of its own."));
            }
            GroupMode::Free => {
                return Err(Error::new(
                    Code::FailedPrecondition,
                    format!("reader group {} has free readers", self.name),
                )
                .with_hint("A job needs a managed group of its own."));
            }
        }
        let current = self.assignment.as_ref().map(|assignment| assignment.attempt);
        if let (Some(attempt), Some(current)) = (attempt, current)
            && attempt < current
        {
            return Err(Error::fenced(format!("attempt {attempt} of job {job} was replaced by attempt {current}")));
        }
        Ok(())
    }

    fn assign(
        &mut self,
        job: &JobId,
        attempt: Attempt,
        owners: BTreeMap<ReaderId, Vec<PartitionId>>,
        rewinds: StreamCut,
    ) -> Result<Reply> {
        self.check_job(job, Some(attempt))?;
        let assignment = Assignment { attempt, owners, rewinds };
        if let Some(current) = self.assignment.as_ref().filter(|current| current.attempt == attempt) {
            // A retry after a lost response must not rewind the progress made since the first request.
            return match *current == assignment {
                true => Ok(Reply::Done),
                false => Err(Error::fenced(format!("attempt {attempt} of job {job} has already been assigned"))),
            };
        }
        self.check_partitions(assignment.rewinds.0.keys())?;
        self.check_partitions(assignment.owners.values().flatten())?;
        let mut divided = BTreeMap::new();
        for (reader, partitions) in &assignment.owners {
            for partition in partitions {
                let ownership = Ownership { reader: reader.clone(), revoking: false };
                if divided.insert(*partition, ownership).is_some() {
                    return Err(Error::invalid(format!("partition {partition} is assigned twice")));
                }
            }
        }
        // A checkpoint must not mix offsets of the old and the new attempt.
        self.checkpoints.cancel_all_of(job);
        let epoch = Epoch(u64::from(attempt.0));
        let readers = assignment.owners.keys().cloned();
        self.members = readers.map(|reader| (reader, Member { epoch, lease_until: None })).collect();
        self.owners = divided;
        self.positions.extend(&assignment.rewinds.0);
        self.assignment = Some(assignment);
        let unowned = self.positions.iter().filter(|(partition, _)| !self.owners.contains_key(partition));
        for (partition, position) in unowned {
            self.checkpoints.seed(*partition, *position);
        }
        Ok(Reply::Done)
    }

    fn check_partitions<'a>(&self, partitions: impl IntoIterator<Item = &'a PartitionId>) -> Result<()> {
        match partitions.into_iter().find(|partition| !self.positions.contains_key(partition)) {
            None => Ok(()),
            Some(partition) => Err(Error::not_found(format!("stream {} has no partition {partition}", self.stream))),
        }
    }

    /// Rejects an actor that does not currently own `partitions`.
    fn check_actor(&self, by: &GroupActor, partitions: &StreamCut) -> Result<()> {
        self.check_partitions(partitions.0.keys())?;
        match by {
            GroupActor::Job { job, attempt } => self.check_job(job, Some(*attempt)),
            GroupActor::Reader { reader, epoch } => {
                self.member(reader, *epoch)?;
                let owned: BTreeSet<_> = self.owned_by(reader).collect();
                match partitions.0.keys().find(|partition| !owned.contains(partition)) {
                    None => Ok(()),
                    Some(other) => Err(Error::fenced(format!("reader {reader} does not own partition {other}"))),
                }
            }
        }
    }

    fn start_checkpoint(&mut self, now: Millis, start: Start) -> Result<weir_types::group::GroupCheckpoint> {
        if let weir_types::group::CheckpointOwner::Job(job) = &start.owner {
            self.check_job(job, None)?;
        }
        let is_managed = self.mode.job().is_some();
        let unowned = self.positions.iter().filter(|(partition, _)| !self.owners.contains_key(partition));
        let known = unowned.map(|(partition, position)| (*partition, *position)).collect();
        let partitions = self.positions.keys().copied().collect();
        self.checkpoints.start(now, start, &self.limits, is_managed, partitions, known)
    }

    fn ack(
        &mut self,
        id: &SnapshotId,
        by: &GroupActor,
        offsets: &StreamCut,
    ) -> Result<weir_types::group::GroupCheckpoint> {
        self.check_actor(by, offsets)?;
        let acked = self.checkpoints.ack(id, offsets)?;
        // A reader in a free group has processed all records before its offset. A job's positions advance only when its
        // snapshot completes, because until then the job may have to read from them again.
        if self.mode.job().is_none() {
            self.positions.extend(&offsets.0);
        }
        Ok(acked)
    }

    fn commit(&mut self, by: &GroupActor, positions: &StreamCut) -> Result<()> {
        self.check_actor(by, positions)?;
        self.positions.extend(&positions.0);
        Ok(())
    }

    fn reset(&mut self, job: Option<&JobId>, positions: &StreamCut) -> Result<()> {
        if let GroupMode::Managed { job: owner } = &self.mode
            && job != Some(owner)
        {
            return Err(Error::new(Code::GroupInUse, format!("reader group {} belongs to job {owner}", self.name))
                .with_hint("Stop the job and start it from another position instead."));
        }
        self.check_partitions(positions.0.keys())?;
        self.checkpoints.cancel_outstanding();
        self.members.clear();
        self.owners.clear();
        self.positions.extend(&positions.0);
        Ok(())
    }

    fn tick(&mut self, now: Millis) {
        self.checkpoints.expire(now);
        let is_over = |member: &Member| member.lease_until.is_some_and(|until| until < now);
        let dead: Vec<_> =
            self.members.iter().filter(|(_, member)| is_over(member)).map(|(id, _)| id.clone()).collect();
        for reader in dead {
            self.remove_member(&reader);
        }
    }

    /// Gives every reader a full lease after a restart of the store, so that the downtime does not count.
    pub fn resume(&mut self, now: Millis) {
        let until = now.plus(self.limits.lease_ms);
        for lease in self.members.values_mut().filter_map(|member| member.lease_until.as_mut()) {
            *lease = until;
        }
    }

    /// Returns the reader's view of the group.
    ///
    /// # Errors
    /// `FENCED` if the reader is not a member.
    pub(crate) fn view(&self, reader: &ReaderId) -> Result<MemberView> {
        let Some(member) = self.members.get(reader) else {
            return Err(Error::fenced(format!("reader {reader} is not in group {} any more", self.name))
                .with_hint("Join the group again."));
        };
        let owned: BTreeMap<_, _> = self
            .owned_by(reader)
            .map(|partition| (partition, self.positions.get(&partition).copied().unwrap_or_default()))
            .collect();
        let revoking = self.owners.iter().filter(|(_, owner)| owner.reader == *reader && owner.revoking);
        Ok(MemberView {
            epoch: member.epoch,
            version: self.version,
            revoking: revoking.map(|(partition, _)| *partition).collect(),
            checkpoints: self.checkpoints.waiting_for(owned.keys()),
            owned: StreamCut(owned),
        })
    }

    fn view_of(&self, epoch: Epoch) -> Option<MemberView> {
        let reader = self.members.iter().find(|(_, member)| member.epoch == epoch && member.lease_until.is_some());
        reader.and_then(|(reader, _)| self.view(reader).ok())
    }

    pub(crate) fn stream(&self) -> &StreamName {
        &self.stream
    }

    pub(crate) fn mode(&self) -> &GroupMode {
        &self.mode
    }

    /// Returns the version, which increases with every change except lease renewals.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Returns the positions of a completed checkpoint.
    ///
    /// # Errors
    /// `NOT_FOUND` if the checkpoint is unknown, or `FAILED_PRECONDITION` if it has not completed or is no longer
    /// retained.
    pub(crate) fn checkpoint_cut(&self, id: &SnapshotId) -> Result<StreamCut> {
        self.checkpoints.cut(id)
    }

    pub fn info(&self) -> GroupInfo {
        let member = |(reader, member): (&ReaderId, &Member)| MemberInfo {
            reader: reader.clone(),
            epoch: member.epoch,
            lease_until_ms: member.lease_until.map(|until| until.0),
            partitions: self.owned_by(reader).collect(),
        };
        GroupInfo {
            name: self.name.clone(),
            stream: self.stream.clone(),
            mode: self.mode.clone(),
            limits: self.limits,
            version: self.version,
            attempt: self.assignment.as_ref().map(|assignment| assignment.attempt),
            members: self.members.iter().map(member).collect(),
            unowned: self.positions.keys().filter(|p| !self.owners.contains_key(p)).copied().collect(),
            positions: StreamCut(self.positions.clone()),
            checkpoints: self.checkpoints.describe(),
        }
    }
}
