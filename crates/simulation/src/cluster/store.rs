//! A fake stream store with input streams, the production reader groups, pins and sink transactions. Every acknowledged
//! call is durable. While the store is down, calls get no response.

use std::collections::{BTreeMap, BTreeSet};

use weir_stream_store::group::{Command, Group, Start};
use weir_types::group::{CheckpointOwner, GroupActor, GroupInfo, GroupLimits, GroupMode};
use weir_types::ids::{
    Attempt, BarrierId, GroupName, JobId, PartitionId, PinHolder, ReaderId, SnapshotId, SubtaskIndex,
};
use weir_types::output::{Decision, Settlement, Writers};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use super::jobs::SINK;

/// One input record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    /// The routing key.
    pub(super) key: u32,
    /// Unique among all records.
    pub(super) value: u64,
}

/// A transaction of a sink.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Txn {
    pub(super) job: JobId,
    pub(super) subtask: u32,
    pub(super) attempt: Attempt,
    pub(super) number: u64,
}

impl Txn {
    /// The string by which a snapshot stores the transaction.
    pub(super) fn handle(&self) -> String {
        format!("{} {} {} {}", self.job, self.subtask, self.attempt, self.number)
    }

    fn parse(handle: &str) -> Self {
        let parts: Vec<&str> = handle.split(' ').collect();
        Self {
            job: JobId::new(parts[0]).unwrap(),
            subtask: parts[1].parse().unwrap(),
            attempt: Attempt(parts[2].parse().unwrap()),
            number: parts[3].parse().unwrap(),
        }
    }
}

/// The state of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TxnState {
    Open,
    Prepared,
    Committed,
    Aborted,
    /// The store aborted the prepared transaction on its own, as a Kafka broker does.
    TimedOut,
}

/// A transaction's state and records.
struct FakeTransaction {
    state: TxnState,
    /// The barrier that it was prepared under.
    mark: Option<BarrierId>,
    records: Vec<u64>,
}

/// A request to the store.
#[derive(Clone, Debug)]
pub(super) enum Call {
    CreateGroup(GroupName, StreamName, JobId, StreamCut),
    Assign(GroupName, JobId, Attempt, BTreeMap<ReaderId, Vec<PartitionId>>, StreamCut),
    StartCheckpoint(GroupName, SnapshotId, JobId, Millis, Vec<SnapshotId>),
    Ack(GroupName, SnapshotId, GroupActor, StreamCut),
    Cancel(GroupName, SnapshotId, JobId),
    Release(GroupName, SnapshotId, JobId),
    Commit(GroupName, GroupActor, StreamCut),
    DeleteGroup(GroupName, JobId),
    Pin(StreamName, PinHolder, StreamCut),
    Unpin(StreamName, PinHolder),
    /// Commits these transactions by handle, then commits or aborts the job's other transactions that the store lists.
    Settle(JobId, Settlement, Vec<SinkTransaction>),
    /// Commits the transactions of a restored snapshot.
    CommitRestored(Vec<SinkTransaction>),
}

/// The simulated stream store.
#[derive(Default)]
pub(super) struct Store {
    pub(super) down: bool,
    /// The next settlement finds no transaction to commit except by its handle, as during the election of a Kafka coordinator.
    pub(super) hides_transactions: bool,
    /// The settlements of this job fail, although its sinks can write.
    pub(super) stalled_job: Option<JobId>,
    /// The partitions of each stream. Retention advances their heads.
    pub(super) streams: BTreeMap<StreamName, Vec<Partition>>,
    groups: BTreeMap<GroupName, Group>,
    pub(super) pins: BTreeMap<(StreamName, PinHolder), StreamCut>,
    /// The current writers of each job. Replaced writers are fenced.
    fences: BTreeMap<JobId, Writers>,
    txns: BTreeMap<Txn, FakeTransaction>,
    /// The output of non-transactional sinks.
    plain: BTreeMap<JobId, Vec<u64>>,
}

/// One partition of an input stream.
#[derive(Default)]
pub(super) struct Partition {
    /// The first readable offset. Truncated records are kept for the invariant checks.
    pub(super) head: u64,
    pub(super) records: Vec<Record>,
}

impl Store {
    /// Executes a request.
    pub(super) fn call(&mut self, now: Millis, call: Call) -> Result<()> {
        match call {
            Call::CreateGroup(name, stream, job, positions) => {
                let mode = GroupMode::Managed { job };
                let group = self.groups.entry(name.clone()).or_insert_with(|| {
                    let heads = self.streams[&stream].iter().enumerate();
                    let head = |(i, partition): (usize, &Partition)| (PartitionId(i as u32), Offset(partition.head));
                    let mut whole = StreamCut(heads.map(head).collect());
                    whole.0.extend(positions.0);
                    Group::new(name, stream, mode.clone(), GroupLimits::default(), whole)
                });
                let info = group.info();
                if info.mode == mode { Ok(()) } else { Err(Error::new(Code::GroupInUse, "the group is another job's")) }
            }
            Call::Assign(group, job, attempt, owners, rewinds) => {
                self.tell(now, &group, Command::Assign { job, attempt, owners, rewinds })
            }
            Call::StartCheckpoint(group, id, job, deadline, supersedes) => {
                let owner = CheckpointOwner::Job(job);
                self.tell(now, &group, Command::StartCheckpoint(Start { id, owner, deadline, supersedes }))
            }
            Call::Ack(group, id, by, offsets) => self.tell(now, &group, Command::Ack { id, by, offsets }),
            Call::Cancel(group, id, job) => self.tell(now, &group, Command::Cancel { id, job: Some(job) }),
            Call::Release(group, id, job) => self.tell(now, &group, Command::ReleaseCheckpoint { id, job: Some(job) }),
            Call::Commit(group, by, positions) => self.tell(now, &group, Command::Commit { by, positions }),
            Call::DeleteGroup(name, job) => match self.groups.get(&name).map(Group::info) {
                Some(info) if info.mode.job() == Some(&job) => {
                    self.groups.remove(&name);
                    Ok(())
                }
                Some(_) => Err(Error::new(Code::GroupInUse, "the group is another job's")),
                None => Err(Error::not_found("there is no such group")),
            },
            Call::Pin(stream, holder, cut) => {
                let partitions = &self.streams[&stream];
                let lost = cut.0.iter().any(|(partition, at)| at.0 < partitions[partition.0 as usize].head);
                if lost {
                    return Err(Error::new(Code::OffsetTruncated, "what is to be pinned is gone"));
                }
                self.pins.insert((stream, holder), cut);
                Ok(())
            }
            Call::Unpin(stream, holder) => {
                self.pins.remove(&(stream, holder));
                Ok(())
            }
            Call::Settle(job, ..) if self.stalled_job.as_ref() == Some(&job) => {
                Err(Error::unavailable("the commit stalls"))
            }
            Call::Settle(job, settlement, transactions) => {
                let committed = self.commit(&transactions);
                self.resolve_output(&job, settlement).and(committed)
            }
            Call::CommitRestored(transactions) => self.commit(&transactions),
        }
    }

    fn tell(&mut self, now: Millis, group: &GroupName, command: Command) -> Result<()> {
        let group = self.groups.get_mut(group).ok_or_else(|| Error::not_found("there is no such group"))?;
        group.apply(now, command).map(drop)
    }

    fn commit(&mut self, transactions: &[SinkTransaction]) -> Result<()> {
        let mut result = Ok(());
        for reported in transactions {
            let txn = Txn::parse(&reported.transaction.handle);
            let written = self.txns.get_mut(&txn).unwrap();
            match written.state {
                TxnState::Prepared | TxnState::Committed => written.state = TxnState::Committed,
                TxnState::TimedOut => result = Err(Error::new(Code::OutputLost, format!("{txn:?} has timed out"))),
                state => panic!("{txn:?} is to be committed, but it is {state:?}"),
            }
        }
        result
    }

    /// Aborts the prepared transaction that `pick` selects among all of them. Returns whether there was one.
    pub(super) fn time_out(&mut self, pick: u64) -> bool {
        let mut prepared: Vec<_> =
            self.txns.values_mut().filter(|written| written.state == TxnState::Prepared).collect();
        let count = prepared.len() as u64;
        if count > 0 {
            prepared[(pick % count) as usize].state = TxnState::TimedOut;
        }
        count > 0
    }

    /// The records of a job's transactions that have timed out.
    pub(super) fn timed_out(&self, job: &JobId) -> BTreeSet<u64> {
        let expired = self.txns.iter().filter(|(txn, written)| txn.job == *job && written.state == TxnState::TimedOut);
        expired.flat_map(|(_, written)| &written.records).copied().collect()
    }

    /// Commits an attempt's prepared transactions up to a mark, and aborts those left by earlier attempts. A settlement
    /// older than the fence is rejected.
    fn resolve_output(&mut self, job: &JobId, settlement: Settlement) -> Result<()> {
        if let Some(below) = &settlement.below {
            let fence = self.fences.entry(job.clone()).or_default();
            if below.attempt < fence.attempt {
                return Err(Error::fenced("a newer attempt has been decided"));
            }
            fence.clone_from(below);
        }
        let undecided = |written: &FakeTransaction| matches!(written.state, TxnState::Open | TxnState::Prepared);
        let is_hidden = std::mem::take(&mut self.hides_transactions);
        for (txn, written) in self.txns.iter_mut().filter(|(txn, written)| txn.job == *job && undecided(written)) {
            written.state = match settlement.decision((SINK, SubtaskIndex(txn.subtask)), txn.attempt, written.mark) {
                Decision::Committed if is_hidden => written.state,
                Decision::Committed => TxnState::Committed,
                Decision::Aborted => TxnState::Aborted,
                Decision::Undecided => written.state,
            };
        }
        Ok(())
    }

    /// Appends a record to a transaction, beginning the transaction if necessary.
    pub(super) fn append(&mut self, txn: &Txn, value: u64) -> Result<()> {
        self.check_fence(txn)?;
        let fresh = || FakeTransaction { state: TxnState::Open, mark: None, records: Vec::new() };
        let written = self.txns.entry(txn.clone()).or_insert_with(fresh);
        if written.state != TxnState::Open {
            return Err(Error::fenced("the transaction is not open"));
        }
        written.records.push(value);
        Ok(())
    }

    /// Prepares a transaction. Returns `false` if it has no records and so needs no commit.
    pub(super) fn prepare(&mut self, txn: &Txn, mark: BarrierId) -> Result<bool> {
        self.check_fence(txn)?;
        match self.txns.get_mut(txn) {
            None => Ok(false),
            Some(written) if written.state == TxnState::Open => {
                (written.state, written.mark) = (TxnState::Prepared, Some(mark));
                Ok(true)
            }
            Some(_) => Err(Error::fenced("the transaction has ended")),
        }
    }

    fn check_fence(&self, txn: &Txn) -> Result<()> {
        match self.fences.get(&txn.job) {
            Some(fence) if txn.attempt < fence.started((SINK, SubtaskIndex(txn.subtask))) => {
                Err(Error::fenced("a newer attempt writes"))
            }
            _ => Ok(()),
        }
    }

    /// Writes a record of a non-transactional sink.
    pub(super) fn write(&mut self, job: &JobId, value: u64) {
        self.plain.entry(job.clone()).or_default().push(value);
    }

    /// Advances the time of all reader groups.
    pub(super) fn tick(&mut self, now: Millis) {
        for group in self.groups.values_mut() {
            group.apply(now, Command::Tick).unwrap();
        }
    }

    /// Ends an outage.
    pub(super) fn resume(&mut self, now: Millis) {
        self.down = false;
        self.groups.values_mut().for_each(|group| group.resume(now));
    }

    /// Describes all reader groups.
    pub(super) fn groups(&self) -> Vec<GroupInfo> {
        self.groups.values().map(Group::info).collect()
    }

    /// Describes one reader group.
    pub(super) fn group(&self, name: &GroupName) -> Option<GroupInfo> {
        self.groups.get(name).map(Group::info)
    }

    /// A job's transactions that are neither committed nor aborted.
    pub(super) fn pending(&self, job: &JobId) -> BTreeSet<Txn> {
        let pending = |written: &FakeTransaction| matches!(written.state, TxnState::Open | TxnState::Prepared);
        self.txns
            .iter()
            .filter(|(txn, written)| txn.job == *job && pending(written))
            .map(|(txn, _)| txn.clone())
            .collect()
    }

    /// Returns the job's output that read-committed readers see.
    pub(super) fn output(&self, job: &JobId) -> Vec<u64> {
        let committed =
            self.txns.iter().filter(|(txn, written)| txn.job == *job && written.state == TxnState::Committed);
        let committed = committed.flat_map(|(_, written)| &written.records).copied();
        committed.chain(self.plain.get(job).into_iter().flatten().copied()).collect()
    }

    /// Returns all records written for a job that were not rolled back.
    pub(super) fn everything(&self, job: &JobId) -> Vec<u64> {
        let is_kept = |txn: &Txn, written: &FakeTransaction| match written.state {
            TxnState::Aborted => false,
            TxnState::TimedOut => self.check_fence(txn).is_ok(),
            _ => true,
        };
        let kept = self.txns.iter().filter(|(txn, written)| txn.job == *job && is_kept(txn, written));
        let kept = kept.flat_map(|(_, written)| &written.records).copied();
        kept.chain(self.plain.get(job).into_iter().flatten().copied()).collect()
    }

    /// Applies retention, dropping the records that no pin holds.
    pub(super) fn truncate(&mut self, stream: &StreamName) {
        let pins: Vec<&StreamCut> = self.pins.iter().filter(|((of, _), _)| of == stream).map(|(_, cut)| cut).collect();
        let Some(partitions) = self.streams.get_mut(stream).filter(|_| !pins.is_empty()) else { return };
        for (index, partition) in partitions.iter_mut().enumerate() {
            let held = pins.iter().filter_map(|cut| cut.get(PartitionId(index as u32))).map(|at| at.0).min();
            partition.head = held.unwrap_or(partition.head).max(partition.head);
        }
    }
}
