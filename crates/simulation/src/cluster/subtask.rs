//! Simulates how subtasks process records and barriers. Sources read and route records; sinks align barriers, sum
//! records and write them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use weir_types::deployment::{Deployment, SubtaskState};
use weir_types::graph::Exchange;
use weir_types::ids::{BarrierId, SubtaskId};
use weir_types::snapshot::{Barrier, SnapshotKind, SplitPosition, StopMode};
use weir_types::splits;
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Error};

use super::store::{Record, Txn};
use super::world::World;

/// An element of a channel from a source to a sink.
#[derive(Clone, Debug)]
pub(super) enum Element {
    Record(Record),
    Barrier(Barrier),
    End,
}

/// Count and sum by key.
pub(super) type Sums = BTreeMap<u32, (u64, u64)>;

/// A running subtask.
pub(super) struct Subtask {
    /// The subtask's id in the attempt that started it. A later attempt may have adopted it.
    pub(super) id: SubtaskId,
    pub(super) state: SubtaskState,
    /// Whether the subtask was cancelled. It may not have noticed yet.
    pub(super) cancelled: bool,
    pub(super) parallelism: u32,
    /// The subtasks of the other chain with which it exchanges records.
    pub(super) peers: Range<u32>,
    pub(super) role: Role,
}

pub(super) enum Role {
    Source(Source),
    Sink(Sink),
}

pub(super) struct Source {
    pub(super) splits: Vec<SplitPosition>,
    /// Splits that are assigned but may not be read yet.
    held: Vec<SplitPosition>,
    /// Barriers waiting to be injected.
    pub(super) barriers: VecDeque<Barrier>,
    last: BarrierId,
    /// The injected barrier of a stop. The source pauses until it learns that snapshot's outcome.
    stopping: Option<(BarrierId, StopMode)>,
    is_paused: bool,
    pub(super) ended: bool,
}

#[derive(Default)]
pub(super) struct Sink {
    transactional: bool,
    pub(super) sums: Sums,
    aligning: Option<Barrier>,
    /// Inputs on which the barrier has arrived.
    blocked: BTreeSet<u32>,
    ended: BTreeSet<u32>,
    last: BarrierId,
    txn: u64,
    /// The prepared transactions that no completed snapshot is known to cover.
    pending: Vec<PreparedTransaction>,
    /// The number of snapshot files being written.
    pub(super) writing: usize,
}

/// The result of one step of a subtask.
pub(super) enum Outcome {
    Nothing,
    /// A barrier has passed: this is the subtask's part of the snapshot.
    Frozen(Barrier, SnapshotPart),
    Finished,
    Failed(Error),
}

/// A subtask's part of a snapshot.
#[derive(Clone, Debug)]
pub(super) enum SnapshotPart {
    Positions(Vec<SplitPosition>),
    State { sums: Sums, prepared: Option<Vec<u8>> },
}

impl Subtask {
    /// Creates a subtask of a deployment. Sinks load their state when they start running.
    pub(super) fn new(id: SubtaskId, deployment: &Deployment, transactional: bool) -> Self {
        let role = match id.chain {
            super::jobs::SOURCE => Role::Source(Source {
                splits: deployment
                    .splits
                    .iter()
                    .filter(|of| of.index == id.index)
                    .map(|of| of.position.clone())
                    .collect(),
                held: Vec::new(),
                barriers: VecDeque::new(),
                last: BarrierId(0),
                stopping: None,
                is_paused: false,
                ended: false,
            }),
            _ => Role::Sink(Sink { transactional, ..Sink::default() }),
        };
        let parallelism = deployment.graph.options.parallelism.get();
        let one_to_one = deployment.graph.edges.iter().all(|edge| edge.exchange == Exchange::Forward);
        let peers = if one_to_one { id.index.0..id.index.0 + 1 } else { 0..parallelism };
        Self { id, state: SubtaskState::Starting, cancelled: false, parallelism, peers, role }
    }

    /// Returns a counter that increases with every processed record.
    pub(super) fn rows(&self) -> u64 {
        match &self.role {
            Role::Source(source) => source.splits.iter().map(|split| split.offset).sum(),
            Role::Sink(sink) => sink.sums.values().map(|(count, _)| count).sum(),
        }
    }

    /// Runs one step.
    pub(super) fn step(&mut self, world: &mut World) -> Outcome {
        match &mut self.role {
            Role::Source(source) => source.step(world, &self.id, self.peers.clone()),
            Role::Sink(sink) => sink.step(world, &self.id, self.peers.clone()),
        }
    }
}

impl Source {
    fn step(&mut self, world: &mut World, id: &SubtaskId, peers: Range<u32>) -> Outcome {
        if self.ended {
            return Outcome::Finished;
        }
        if let Some(barrier) = self.barriers.pop_front() {
            if barrier.id <= self.last {
                return Outcome::Nothing;
            }
            // A later barrier implies that any pending stop has failed, even if the notification was lost.
            if let Err(error) = self.stop_failed() {
                return Outcome::Failed(error);
            }
            self.last = barrier.id;
            for to in peers {
                world.emit(id, to, Element::Barrier(barrier.clone()));
            }
            // A checkpoint that stops the source only pauses it, until the next barrier or attempt.
            self.is_paused = barrier.stop != StopMode::Continue && barrier.kind == SnapshotKind::Checkpoint;
            if barrier.stop != StopMode::Continue && !self.is_paused {
                self.stopping = Some((barrier.id, barrier.stop));
            }
            return Outcome::Frozen(
                barrier,
                SnapshotPart::Positions(self.splits.iter().chain(&self.held).cloned().collect()),
            );
        }
        if world.store.down || self.splits.is_empty() || self.stopping.is_some() || self.is_paused {
            return Outcome::Nothing;
        }
        let split = world.random.below(self.splits.len() as u64) as usize;
        let position = &mut self.splits[split];
        let partition = splits::parse_partition(&position.split).unwrap().0 as usize;
        let stream = world.jobs[&id.job].stream.clone();
        for _ in 0..world.random.below(4) {
            let source = &world.store.streams[&stream][partition];
            if position.offset < source.head {
                let message = format!("{id} reads at {}, below the head {}", position.offset, source.head);
                // Fatal for a job, unless the attempt is over already.
                return Outcome::Failed(Error::new(Code::OffsetTruncated, message));
            }
            let Some(record) = source.records.get(position.offset as usize).copied() else { break };
            position.offset += 1;
            world.emit(id, peers.start + record.key % peers.len() as u32, Element::Record(record));
        }
        Outcome::Nothing
    }

    /// Adds splits, ignoring those already being read.
    pub(super) fn add(&mut self, splits: impl Iterator<Item = SplitPosition>, are_held: bool) {
        let is_new = |split: &SplitPosition| self.splits.iter().all(|known| known.split != split.split);
        let new: Vec<_> = splits.filter(is_new).collect();
        self.held.retain(|held| new.iter().all(|split| split.split != held.split));
        if are_held { &mut self.held } else { &mut self.splits }.extend(new);
    }

    /// Handles the end of a snapshot. If the source is waiting for it to stop, the outcome decides how the source
    /// continues.
    pub(super) fn hear(
        &mut self,
        world: &mut World,
        id: &SubtaskId,
        peers: Range<u32>,
        (barrier, completed): (BarrierId, bool),
    ) -> Result<(), Error> {
        match self.stopping {
            Some((stop, _)) if stop == barrier && completed => {
                self.end(world, id, peers);
                Ok(())
            }
            Some((stop, _)) if stop <= barrier => self.stop_failed(),
            _ => Ok(()),
        }
    }

    /// Resumes after a failed stop, or fails if a drain has already fired windows early.
    fn stop_failed(&mut self) -> Result<(), Error> {
        match self.stopping.take() {
            Some((_, StopMode::Drain)) => {
                Err(Error::new(Code::FailedPrecondition, "the job was drained, but its savepoint failed"))
            }
            _ => Ok(()),
        }
    }

    /// Sends the end of input to all peers.
    pub(super) fn end(&mut self, world: &mut World, id: &SubtaskId, peers: Range<u32>) {
        self.ended = true;
        peers.into_iter().for_each(|to| world.emit(id, to, Element::End));
    }
}

impl Sink {
    fn step(&mut self, world: &mut World, id: &SubtaskId, peers: Range<u32>) -> Outcome {
        if world.store.down {
            return Outcome::Nothing;
        }
        for input in peers.clone() {
            for _ in 0..world.random.below(5) {
                if self.blocked.contains(&input) {
                    break;
                }
                let Some(element) = world.receive(id, input) else { break };
                match element {
                    Element::Record(record) => self.take(world, id, record),
                    Element::End => {
                        self.ended.insert(input);
                    }
                    Element::Barrier(barrier) => self.align(input, barrier),
                }
            }
        }
        let arrived = |input: &u32| self.blocked.contains(input) || self.ended.contains(input);
        if self.aligning.is_some() && peers.clone().all(|input| arrived(&input)) {
            return self.freeze(world, id);
        }
        if self.ended.len() == peers.len() && self.writing == 0 {
            return Outcome::Finished;
        }
        Outcome::Nothing
    }

    fn take(&mut self, world: &mut World, id: &SubtaskId, record: Record) {
        let sum = self.sums.entry(record.key).or_default();
        *sum = (sum.0 + 1, sum.1 + record.value);
        match self.transactional {
            false => world.store.write(&id.job, record.value),
            true => {
                let txn = self.txn_of(id);
                // The writes of a fenced attempt are discarded until it is stopped.
                let _fenced = world.store.append(&txn, record.value);
            }
        }
    }

    fn align(&mut self, input: u32, barrier: Barrier) {
        let current = self.aligning.as_ref().map_or(self.last, |aligning| aligning.id);
        if barrier.id < current || (barrier.id == current && self.aligning.is_none()) {
            return;
        }
        if barrier.id > current {
            // The previous snapshot has failed elsewhere.
            self.blocked.clear();
            self.aligning = Some(barrier);
        }
        self.blocked.insert(input);
    }

    fn freeze(&mut self, world: &mut World, id: &SubtaskId) -> Outcome {
        let Some(barrier) = self.aligning.take() else { return Outcome::Nothing };
        self.blocked.clear();
        self.last = barrier.id;
        if self.transactional {
            let txn = self.txn_of(id);
            self.txn += 1;
            match world.store.prepare(&txn, barrier.id) {
                Ok(true) => self.pending.push(PreparedTransaction { barrier: barrier.id, handle: txn.handle() }),
                Ok(false) => {}
                // This sink is fenced. The attempt that replaced it reprocesses its records.
                Err(_) => return Outcome::Nothing,
            }
        }
        Outcome::Frozen(
            barrier,
            SnapshotPart::State { sums: self.sums.clone(), prepared: PreparedTransaction::encode_all(&self.pending) },
        )
    }

    /// Cancels alignment for a failed snapshot, and ignores its barrier if it arrives later.
    pub(super) fn forget(&mut self, barrier: BarrierId) {
        if self.aligning.as_ref().is_some_and(|aligning| aligning.id <= barrier) {
            self.aligning = None;
            self.blocked.clear();
        }
        self.last = self.last.max(barrier);
    }

    /// Drops the pending transactions up to `barrier`, which are now decided.
    pub(super) fn committed(&mut self, barrier: BarrierId) {
        self.pending.retain(|pending| pending.barrier > barrier);
    }

    fn txn_of(&self, id: &SubtaskId) -> Txn {
        Txn { job: id.job.clone(), subtask: id.index.0, attempt: id.attempt, number: self.txn }
    }
}
