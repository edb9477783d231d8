//! Property tests of exactly-once output: the output that a completed snapshot lists as prepared is committed once, and
//! no other output is committed.
//!
//! The tests use the real replicated state, with minimal models of a directory and a stream store that hold the
//! prepared output. These events occur in arbitrary order:
//!
//! - The job prepares output, and its snapshots complete or fail.
//! - A new attempt starts and takes over any of the subtasks, while replaced subtasks keep writing.
//! - A leader is replaced while it carries out a decision, and may finish doing so late.
//! - The input ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::Schema;
use proptest::prelude::*;
use weir_connector_kinds::stream_store::KIND;
use weir_connector_kinds::stream_store::producers::{decisions, producer};
use weir_coordination::checkpoint::{Contents, Trigger};
use weir_coordination::metadata::{Command, Completion, Evict, NewJob, Reply, Reserve, StartAttempt, State};
use weir_types::deployment::Placement;
use weir_types::graph::{ConnectorSpec, JobGraph, JobOptions, Operator, OperatorSpec, SinkSpec};
use weir_types::ids::{
    Attempt, BarrierId, ChainId, Epoch, JobId, Nonce, OperatorId, Parallelism, SnapshotId, SubtaskIndex, TaskManagerId,
};
use weir_types::job::{JobChange, JobState};
use weir_types::output::{CommitMark, CommittedSink, Decision, END_OF_INPUT, Settlement};
use weir_types::snapshot::{Annotations, SnapshotKind};
use weir_types::store::FamilyDecision;
use weir_types::time::Millis;

/// Subtasks of the sink.
const SUBTASKS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Op {
    /// Subtasks prepare for a snapshot, all or some of them.
    Prepare { subtasks: usize },
    /// The snapshot in flight completes, if all of its subtasks have prepared.
    Complete,
    /// The in-flight snapshot fails.
    Abort,
    /// The leader executes the pending settlement, and records that in the log if `heard`.
    Settle { heard: bool },
    /// The attempt fails and the next one starts; the `run_on` subtasks keep running. If the leader dies before
    /// resolving the leftover transactions, a further attempt restarts all subtasks.
    Restart { run_on: [bool; SUBTASKS], leader_dies: bool },
    /// A delayed process repeats an old settlement.
    Late(usize),
    /// A subtask that is unaware of its replacement prepares again.
    Zombie(usize),
    /// All input has ended: subtasks prepare for the last time, all or some of them.
    End { subtasks: usize },
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let restart = |(run_on, leader_dies)| Op::Restart { run_on, leader_dies };
    let op = prop_oneof![
        6 => (1..=SUBTASKS).prop_map(|subtasks| Op::Prepare { subtasks }),
        4 => Just(Op::Complete),
        2 => Just(Op::Abort),
        4 => any::<bool>().prop_map(|heard| Op::Settle { heard }),
        3 => (any::<[bool; SUBTASKS]>(), proptest::bool::weighted(0.2)).prop_map(restart),
        3 => (0..8_usize).prop_map(Op::Late),
        2 => (0..8_usize).prop_map(Op::Zombie),
        1 => (0..=SUBTASKS).prop_map(|subtasks| Op::End { subtasks }),
    ];
    proptest::collection::vec(op, 1..60)
}

const CHAIN: ChainId = ChainId(0);

/// One sink subtask, which writes until it learns that it was replaced.
#[derive(Clone, Copy, Debug)]
struct Writer {
    index: u32,
    started: Attempt,
    /// The barrier of its latest prepare.
    last: BarrierId,
}

/// Output that a subtask has prepared, in both a directory and a stream.
#[derive(Debug)]
struct Piece {
    by: Writer,
    mark: BarrierId,
    /// Whether a completed snapshot lists this output as prepared.
    covered: bool,
    file: Decision,
    record: Decision,
}

/// The directory and the stream that the job writes to. A directory has no fencing.
#[derive(Default)]
struct Places {
    fences: BTreeMap<String, Epoch>,
    pieces: Vec<Piece>,
}

impl Places {
    fn is_fenced(&self, name: &str, epoch: Epoch) -> bool {
        let covers =
            |fence: &str| name.strip_prefix(fence).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        self.fences.iter().any(|(fence, below)| covers(fence) && epoch < *below)
    }

    fn prepare(&mut self, writer: &mut Writer, mark: BarrierId) {
        writer.last = mark;
        let epoch = Epoch(writer.started.0.into());
        let is_fenced = self.is_fenced(&producer(&job(), "u", writer.index), epoch);
        let record = if is_fenced { Decision::Aborted } else { Decision::Undecided };
        self.pieces.push(Piece { by: *writer, mark, covered: false, file: Decision::Undecided, record });
    }

    fn resolve_output(&mut self, settlement: &Settlement) {
        for piece in self.pieces.iter_mut().filter(|piece| piece.file == Decision::Undecided) {
            let subtask = (CHAIN, SubtaskIndex(piece.by.index));
            piece.file = settlement.decision(subtask, piece.by.started, Some(piece.mark));
        }
        for decision in decisions(&job(), &CommittedSink::of(&graph())[0], settlement).unwrap() {
            if !self.decide(&decision) {
                return;
            }
        }
    }

    /// Applies a decision as the store does. Returns `false` if the caller is fenced.
    fn decide(&mut self, decision: &FamilyDecision) -> bool {
        let family = decision.family.as_str();
        if let Some(below) = decision.below {
            if self.is_fenced(family, below) {
                return false;
            }
            self.fences.insert(family.to_owned(), below);
        }
        for piece in self.pieces.iter_mut().filter(|piece| piece.record == Decision::Undecided) {
            let name = producer(&job(), "u", piece.by.index);
            let epoch = Epoch(piece.by.started.0.into());
            if name != family && !name.starts_with(&format!("{family}.")) {
                continue;
            }
            if decision.commit.is_some_and(|(of, to)| epoch <= of && piece.mark.0 <= to) {
                piece.record = Decision::Committed;
            } else if decision.below.is_some_and(|below| epoch < below) {
                piece.record = Decision::Aborted;
            }
        }
        true
    }
}

struct World {
    state: State,
    places: Places,
    attempt: Attempt,
    writers: Vec<Writer>,
    /// The replaced subtasks.
    zombies: Vec<Writer>,
    next_barrier: u64,
    /// The in-flight snapshot, and the number of subtasks that have prepared for it.
    in_flight: Option<(SnapshotId, BarrierId, usize)>,
    /// Every settlement ever committed to the log.
    settlements: Vec<Settlement>,
    now: u64,
}

fn job() -> JobId {
    JobId::new("aaaaaaaa").unwrap()
}

fn graph() -> JobGraph {
    let options = [("stream", "test/out"), ("sink.delivery-guarantee", "exactly-once")];
    let options = options.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let sink = SinkSpec {
        table: "out".to_owned(),
        connector: ConnectorSpec { kind: KIND, options },
        metadata: BTreeMap::new(),
        primary_key: Vec::new(),
        ignores_update_before: false,
        lineage: Default::default(),
    };
    JobGraph {
        name: "j".to_owned(),
        options: JobOptions { parallelism: Parallelism::new(SUBTASKS as u32).unwrap(), ..JobOptions::default() },
        operators: vec![Operator {
            id: OperatorId(0),
            uid: Some("u".to_owned()),
            name: "sink".to_owned(),
            spec: OperatorSpec::Sink(sink),
            schema: Arc::new(Schema::empty()),
            parallelism_max: None,
        }],
        edges: Default::default(),
        expression_version: String::new(),
    }
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            state: State::default(),
            places: Places::default(),
            attempt: Attempt(0),
            writers: Vec::new(),
            zombies: Vec::new(),
            next_barrier: 1,
            in_flight: None,
            settlements: Vec::new(),
            now: 0,
        };
        let new = NewJob {
            request: None,
            id: job(),
            name: "j".to_owned(),
            sql: String::new(),
            owner: String::new(),
            namespace: String::new(),
            graph: graph(),
            plan: String::new(),
            sources: Vec::new(),
            store: None,
            restore: None,
            allow_duplicates: false,
        };
        world.apply(Command::CreateJob(Box::new(new))).unwrap();
        world.start([false; SUBTASKS], false);
        world
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.now += 1;
        let reply = self.state.apply(Millis(self.now), command);
        self.settlements.extend(self.state.jobs[&job()].output.pending.clone());
        reply
    }

    fn change(&mut self, change: JobChange) {
        self.apply(Command::ChangeJob { job: job(), change, failure: None }).unwrap();
    }

    fn is_over(&self) -> bool {
        let record = &self.state.jobs[&job()];
        record.state.is_terminal() || record.output.ending.is_some()
    }

    /// Starts the next attempt: logs it, resolves pending output, then deploys.
    fn start(&mut self, run_on: [bool; SUBTASKS], leader_dies: bool) {
        self.attempt = self.attempt.next();
        let mut writers = Vec::new();
        for (index, run_on) in run_on.into_iter().enumerate() {
            let before = self.writers.get(index).copied();
            let fresh = Writer { index: index as u32, started: self.attempt, last: BarrierId(0) };
            // A finished subtask cannot keep running.
            let runs_on = before.filter(|writer| run_on && writer.last != END_OF_INPUT);
            self.zombies.extend(before.filter(|_| runs_on.is_none()));
            writers.push(runs_on.unwrap_or(fresh));
        }
        self.writers = writers;
        let placement = |writer: &Writer| Placement {
            chain: CHAIN,
            index: SubtaskIndex(writer.index),
            task_manager: TaskManagerId::new("tm").unwrap(),
            slot: writer.index,
            data_address: String::new(),
            started_in: Some(writer.started).filter(|started| *started != self.attempt),
        };
        let placements = self.writers.iter().map(placement).collect();
        let splits = Vec::new();
        let passed_over = Vec::new();
        let start = StartAttempt {
            job: job(),
            attempt: self.attempt,
            placements,
            splits,
            from: None,
            passed_over,
            parallelism: None,
            markers: true,
        };
        self.apply(Command::StartAttempt(start)).unwrap();
        if leader_dies {
            self.change(JobChange::Restart);
            return self.start([false; SUBTASKS], false);
        }
        let rollback = self.state.jobs[&job()].rollback();
        self.settlements.push(rollback.clone());
        self.places.resolve_output(&rollback);
        self.change(JobChange::Run);
    }

    fn reserve(&mut self) -> (SnapshotId, BarrierId, usize) {
        let barrier = BarrierId(self.next_barrier);
        self.next_barrier += 1;
        let snapshot = SnapshotId::new(format!("chk-aaaaaaaa-{barrier}")).unwrap();
        let reserve = Reserve {
            request: None,
            snapshot: snapshot.clone(),
            job: job(),
            kind: SnapshotKind::Checkpoint,
            trigger: Trigger::Periodic,
            barrier,
            attempt: self.attempt,
            nonce: Nonce(barrier.to_string()),
            directory: format!("/{snapshot}"),
            deadline: Millis(u64::MAX),
            owner: String::new(),
            annotations: Annotations::default(),
            plan_hash: String::new(),
            subtasks: SUBTASKS as u32,
            evict: Evict::Never,
            estimate_bytes: 0,
        };
        self.apply(Command::Reserve(Box::new(reserve))).unwrap();
        (snapshot, barrier, 0)
    }

    fn abort(&mut self) {
        if let Some((snapshot, barrier, ..)) = self.in_flight.take() {
            let failure = weir_types::Error::unavailable("x");
            self.apply(Command::Abort { snapshot, nonce: Nonce(barrier.to_string()), failure }).unwrap();
        }
    }

    fn step(&mut self, op: Op) {
        match op {
            Op::Late(which) if !self.settlements.is_empty() => {
                self.places.resolve_output(&self.settlements[which % self.settlements.len()]);
            }
            Op::Settle { heard } => self.resolve_pending(heard),
            _ if self.is_over() => {}
            Op::Prepare { subtasks } => {
                let (snapshot, barrier, before) = self.in_flight.take().unwrap_or_else(|| self.reserve());
                let prepared = subtasks.max(before);
                self.writers[before..prepared].iter_mut().for_each(|writer| self.places.prepare(writer, barrier));
                self.in_flight = Some((snapshot, barrier, prepared));
            }
            Op::Complete => {
                let Some((snapshot, barrier, SUBTASKS)) = self.in_flight.clone() else { return };
                let contents = Contents { has_output: true, ..Contents::default() };
                let completion = Completion::new(snapshot, Nonce(barrier.to_string()), contents);
                self.apply(Command::Complete(Box::new(completion))).unwrap();
                self.cover(barrier);
                self.in_flight = None;
            }
            Op::Abort => self.abort(),
            Op::Restart { run_on, leader_dies } => {
                self.abort();
                self.change(JobChange::Restart);
                self.start(run_on, leader_dies);
            }
            Op::Zombie(which) if !self.zombies.is_empty() => {
                let which = which % self.zombies.len();
                // A zombie may receive any barrier that it has not seen yet.
                let mark = BarrierId(self.next_barrier.saturating_sub(1));
                if self.zombies[which].last < mark {
                    self.places.prepare(&mut self.zombies[which], mark);
                }
            }
            Op::End { subtasks } => {
                self.abort();
                self.writers[..subtasks].iter_mut().for_each(|writer| self.places.prepare(writer, END_OF_INPUT));
                if subtasks == SUBTASKS {
                    self.change(JobChange::Finish);
                    self.cover(END_OF_INPUT);
                }
            }
            Op::Late(_) | Op::Zombie(_) => {}
        }
    }

    fn resolve_pending(&mut self, heard: bool) {
        let Some(pending) = self.state.jobs[&job()].output.pending.clone() else { return };
        self.places.resolve_output(&pending);
        if heard {
            self.apply(Command::OutputSettled { job: job(), settlement: pending }).unwrap();
        }
    }

    /// Marks the current subtasks' output up to `up_to` as covered by a completed snapshot.
    fn cover(&mut self, up_to: BarrierId) {
        let writers = &self.writers;
        let is_writer = |piece: &Piece| writers[piece.by.index as usize].started == piece.by.started;
        for piece in self.places.pieces.iter_mut().filter(|piece| piece.mark <= up_to && is_writer(piece)) {
            piece.covered = true;
        }
    }

    /// Checks that only covered output is committed, and that covered output is never aborted.
    fn check(&self) {
        for piece in &self.places.pieces {
            for decision in [piece.file, piece.record] {
                assert!(decision != Decision::Committed || piece.covered, "committed: {piece:?}");
                assert!(decision != Decision::Aborted || !piece.covered, "lost: {piece:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn what_completed_snapshots_cover_is_committed_and_nothing_else(ops in ops()) {
        let mut world = World::new();
        for op in ops {
            world.step(op);
            world.check();
        }
        world.resolve_pending(true);
        if !world.is_over() {
            world.step(Op::End { subtasks: SUBTASKS });
        }
        world.resolve_pending(true);
        world.check();
        let record = &world.state.jobs[&job()];
        prop_assert_eq!((record.state, &record.output.pending), (JobState::Finished, &None));
        let is_undecided = |piece: &&Piece| [piece.file, piece.record].contains(&Decision::Undecided);
        let undecided: Vec<_> = world.places.pieces.iter().filter(is_undecided).collect();
        prop_assert!(undecided.is_empty(), "a job that has ended leaves nothing undecided: {:?}", undecided);
    }
}

#[test]
fn a_snapshot_with_output_of_an_attempt_that_was_replaced_does_not_complete() {
    let mut world = World::new();
    world.step(Op::Prepare { subtasks: SUBTASKS });
    let (snapshot, barrier, ..) = world.in_flight.clone().unwrap();
    world.change(JobChange::Restart);
    world.start([false; SUBTASKS], false);
    let contents = |has_output| Contents { has_output, ..Contents::default() };
    let complete = |has_output| {
        let snapshot = snapshot.clone();
        let nonce = Nonce(barrier.to_string());
        Command::Complete(Box::new(Completion::new(snapshot, nonce, contents(has_output))))
    };
    assert_eq!(world.apply(complete(true)).unwrap_err().code, weir_types::Code::Fenced);
    world.apply(complete(false)).unwrap();
    assert_eq!(world.state.jobs[&job()].output.committed, None);
}

#[test]
fn pending_settlement_is_superseded_by_a_later_one_and_cleared_when_executed() {
    let mut world = World::new();
    let mark = |barrier| CommitMark { writers: Attempt(1).into(), barrier: BarrierId(barrier) };
    for _ in 0..2 {
        world.step(Op::Prepare { subtasks: SUBTASKS });
        world.step(Op::Complete);
    }
    let pending = |barrier| Settlement { commit: Some(mark(barrier)), below: None };
    let output = |world: &World| world.state.jobs[&job()].output.clone();
    assert_eq!(output(&world).pending, Some(pending(2)));
    world.apply(Command::OutputSettled { job: job(), settlement: pending(1) }).unwrap();
    assert_eq!(output(&world).pending, Some(pending(2)), "more was decided meanwhile");
    world.apply(Command::OutputSettled { job: job(), settlement: pending(2) }).unwrap();
    assert_eq!((output(&world).pending, output(&world).committed), (None, Some(mark(2))));
    world.change(JobChange::Cancel);
    world.change(JobChange::EndCancelled);
    let closing = Settlement { commit: Some(mark(2)), below: Some(Attempt(2).into()) };
    assert_eq!(output(&world).pending, Some(closing), "what it has left open is given up");
    assert_eq!(world.state.jobs[&job()].state, JobState::Cancelled, "nobody waits for that");
}
