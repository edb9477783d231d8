//! Simulates JobManagers as members of the Raft group, using the production member, log and metadata state machine.
//!
//! The module checks that all members return the same responses in the same order, and that each reservation ends only
//! once.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use weir_coordination::metadata::{Command, JobRecord, SnapshotEntry, State};
use weir_metadata_proto::commands::{decode_command, encode_reply};
use weir_metadata_proto::state::{decode_state, encode_state};
use weir_raft_log::stepwise::{Member, Request, Shared};
use weir_raft_log::{Config, NodeId, StateMachine, Status};
use weir_types::ids::{BarrierId, JobId, RequestId, SnapshotId};
use weir_types::job::JobState;
use weir_types::quota::QuotaLevel;
use weir_types::snapshot::{SnapshotKind, SourcePositions};

use super::cost::timed;
use super::leader::Leader;
use super::world::{TICK_MS, World};
use crate::disk::Disk;

/// Simulation ticks per Raft tick.
const RAFT_TICKS: u64 = 3;
/// The maximum number of message delivery rounds per tick.
const ROUNDS_MAX: usize = 4;

/// The history that all members have agreed on so far.
#[derive(Default)]
pub(super) struct History {
    /// A digest of the reply at each log index.
    answers: BTreeMap<u64, u64>,
    /// Whether each reservation, by snapshot and nonce, ended as complete.
    ended: BTreeMap<(SnapshotId, String), bool>,
    /// The catalogue entries that each snapshot request of a user or a schedule has become.
    pub(super) outcomes: BTreeMap<RequestId, BTreeSet<SnapshotId>>,
    pub(super) completed: BTreeSet<SnapshotId>,
    pub(super) aborted: BTreeSet<SnapshotId>,
    /// Snapshots whose files the log records as deleted. Any file written there later is an orphan.
    pub(super) cleaned: BTreeSet<SnapshotId>,
    /// Snapshots completed since the last invariant check.
    pub(super) fresh: Vec<SnapshotEntry>,
    /// Jobs that have ended since the last invariant check.
    pub(super) ended_jobs: Vec<JobId>,
    /// Jobs with exactly-once sinks that have started writing since the last invariant check.
    pub(super) resumed_jobs: Vec<JobId>,
    /// Savepoints that users have seen as `COMPLETED` since the last invariant check.
    pub(super) committed_savepoints: Vec<SnapshotEntry>,
    /// All savepoints that users have ever seen as `COMPLETED`.
    shown_completed: BTreeSet<SnapshotId>,
    /// By job: the newest snapshot that ever completed, and its cut.
    pub(super) cuts: BTreeMap<JobId, (BarrierId, Vec<SourcePositions>)>,
    /// Bytes charged to the cluster.
    pub(super) charged: u64,
    pub(super) digest: u64,
}

impl History {
    fn take(&mut self, index: u64, answer: u64) -> bool {
        if let Some(known) = self.answers.get(&index) {
            assert_eq!(*known, answer, "members disagree about the answer at {index}");
            return false;
        }
        self.answers.insert(index, answer);
        self.digest = (self.digest.rotate_left(5) ^ answer).wrapping_mul(0x517c_c1b7_2722_0a95);
        true
    }

    fn end(&mut self, snapshot: &SnapshotId, nonce: String, complete: bool) {
        let before = self.ended.insert((snapshot.clone(), nonce), complete);
        assert!(before.is_none_or(|before| before == complete), "the reservation of {snapshot} ended twice");
        let ended = if complete { &mut self.completed } else { &mut self.aborted };
        ended.insert(snapshot.clone());
    }

    /// Records the guarantees that the state gives about a job's output.
    fn note_promises(&mut self, state: &State, job: &JobId) {
        let is_settling = |record: &JobRecord| {
            (record.state == JobState::Suspended || record.output.is_detached) && record.output.pending.is_some()
        };
        if state.jobs.get(job).is_some_and(|record| record.state.is_terminal() && !is_settling(record)) {
            self.ended_jobs.push(job.clone());
        }
        for entry in state.snapshots_of(job) {
            let is_completed = entry.kind == SnapshotKind::Savepoint && state.snapshot_status(entry) == "COMPLETED";
            if is_completed && self.shown_completed.insert(entry.id.clone()) {
                self.committed_savepoints.push(entry.clone());
            }
        }
    }

    fn note_cut(&mut self, entry: SnapshotEntry) {
        let cut = self.cuts.entry(entry.job.clone()).or_default();
        if entry.barrier >= cut.0 {
            *cut = (entry.barrier, entry.sources.clone());
        }
        self.fresh.push(entry);
    }
}

/// The replicated state of one member.
pub(super) struct Machine {
    pub(super) state: State,
    history: Arc<Mutex<History>>,
}

impl Machine {
    /// Returns the request that `command` can turn into a catalogue entry, and the id of that entry.
    fn outcome_of(&self, command: &Command) -> Option<(RequestId, SnapshotId)> {
        let reserve = match command {
            Command::Reserve(reserve) => reserve,
            Command::RejectArrival { request, .. } => &self.state.arrivals.get(request)?.reserve,
            _ => return None,
        };
        Some((reserve.request.clone()?, reserve.snapshot.clone()))
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, command: weir_raft_log::Command<'_>) -> Bytes {
        let (now, decoded) = timed(|| decode_command(command.data)).unwrap();
        let ends = match &decoded {
            Command::Complete(completion) => Some((completion.snapshot.clone(), completion.nonce.0.clone(), true)),
            Command::Abort { snapshot, nonce, .. } => Some((snapshot.clone(), nonce.0.clone(), false)),
            _ => None,
        };
        // A failed snapshot's files are removed by the sweep, not by the deletion of its entry.
        let has_failed = |id: &SnapshotId| self.state.snapshots.get(id).is_some_and(|entry| entry.failure.is_some());
        let cleans = match &decoded {
            Command::Swept { snapshot } => Some(snapshot.clone()),
            Command::Deleted { snapshot } if !has_failed(snapshot) => Some(snapshot.clone()),
            _ => None,
        };
        let begins = match &decoded {
            Command::BeginOutput { job } => Some(job.clone()),
            _ => None,
        };
        let arrives = match &decoded {
            Command::RecordArrival(reserve) => reserve.request.clone(),
            _ => None,
        };
        let outcome = self.outcome_of(&decoded);
        let reply = timed(|| self.state.apply(now, decoded));
        let bytes = encode_reply(&reply);
        let mut hasher = DefaultHasher::new();
        bytes.hash(&mut hasher);
        let mut history = self.history.lock();
        if history.take(command.index, hasher.finish()) {
            if let Some((snapshot, nonce, complete)) = ends.filter(|_| reply.is_ok()) {
                let first = complete && !history.completed.contains(&snapshot);
                history.end(&snapshot, nonce, complete);
                let entry = self.state.snapshots.get(&snapshot).filter(|_| first);
                entry.into_iter().for_each(|entry| history.note_cut(entry.clone()));
            }
            if let Some(job) = reply.as_ref().ok().and_then(|applied| applied.job.as_ref()) {
                history.note_promises(&self.state, job);
            }
            if reply.is_ok() {
                history.resumed_jobs.extend(begins);
            }
            if let Some(request) = arrives {
                history.outcomes.entry(request).or_default();
            }
            if let Some((request, snapshot)) = outcome.filter(|(_, id)| self.state.snapshots.get(id).is_some()) {
                history.outcomes.entry(request).and_modify(|entries| entries.extend([snapshot]));
            }
            history.cleaned.extend(cleans);
            history.charged = self.state.usage(&QuotaLevel::Cluster).bytes;
        }
        bytes.into()
    }

    fn snapshot(&self) -> Bytes {
        encode_state(&self.state).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> weir_types::Result<()> {
        self.state = decode_state(snapshot)?;
        Ok(())
    }
}

/// A running member.
pub(super) struct Running {
    member: Member<Machine>,
    pub(super) machine: Arc<RwLock<Machine>>,
    status: watch::Receiver<Status>,
    inbox: Vec<Request>,
    /// The clock speed: ticks that the member sees out of every 8.
    pace: u64,
    /// Distinguishes this process from the member's earlier ones.
    pub(super) process: u64,
    pub(super) leader: Option<Box<Leader>>,
}

/// A member's machine, which outlives its process.
pub(super) struct MemberHost {
    disk: Disk,
    pub(super) running: Option<Running>,
    /// How far its clock is ahead.
    pub(super) skew_ms: u64,
}

impl Running {
    pub(super) fn ask(&mut self, request: Request) {
        self.inbox.push(request);
    }

    pub(super) fn status(&self) -> Status {
        self.status.borrow().clone()
    }
}

impl World {
    /// Creates a group of `members` members.
    pub(super) fn found(&mut self, members: u64) {
        for id in 1..=members {
            let skew_ms = self.random.pick(&[0, 0, 40, 700]);
            self.places.insert(id, MemberHost { disk: Disk::default(), running: None, skew_ms });
        }
        (1..=members).for_each(|id| self.start_member(id));
    }

    /// Starts a stopped member.
    pub(super) fn start_member(&mut self, id: u64) {
        let founders: Vec<NodeId> = self.places.keys().copied().filter_map(NodeId::new).collect();
        let Some(node) = NodeId::new(id) else { return };
        let config = Config {
            election_ticks: 6 + 2 * ((id * (1 + self.seed % 6) + self.seed) % 5) as usize,
            fixed_election_ticks: true,
            heartbeat_ticks: 2,
            compact_entries: 40 + self.seed % 100,
            trailing_entries: self.seed % 20,
            chunk_bytes: 4096,
            ..Config::new(node, founders)
        };
        let machine = Machine { state: State::default(), history: self.history.clone() };
        let link = self.network.link(id);
        let process = self.next_number();
        let pace = self.random.pick(&[8, 8, 8, 7, 6]);
        let Some(place) = self.places.get_mut(&id) else { return };
        match Member::open(&config, Box::new(place.disk.clone()), machine, link) {
            Ok((member, Shared { machine, status })) => {
                let inbox = Vec::new();
                place.running = Some(Running { member, machine, status, inbox, pace, process, leader: None });
            }
            Err(error) => {
                let io = error.code == weir_types::Code::Io;
                assert!(io, "member {id} does not start after a crash: {error} {:?}", error.detail);
                if place.disk.is_failing() {
                    place.disk.crash(&mut self.random);
                }
            }
        }
    }

    /// Crashes a member's machine.
    pub(super) fn crash_member(&mut self, id: u64) {
        self.note(|| format!("member {id} crashes"));
        self.seen("a JobManager crashes");
        let skew_ms = self.random.pick(&[0, 0, 40, 700]);
        let Some(place) = self.places.get_mut(&id) else { return };
        place.running = None;
        place.disk.crash(&mut self.random);
        place.skew_ms = skew_ms;
    }

    /// Injects a disk failure: either a machine crash in mid-operation, or one failed sync.
    pub(super) fn break_disk(&mut self, id: u64) {
        let is_last = self.random.chance(600);
        let after = self.random.below(12);
        match is_last {
            true => self.places[&id].disk.fail_after(after),
            false => self.places[&id].disk.lose_sync(),
        }
    }

    /// Handles a disk failure: crashes the machine if the disk has stopped working, otherwise ends only the process.
    fn fail_member(&mut self, id: u64) {
        if self.places[&id].disk.is_failing() {
            return self.crash_member(id);
        }
        self.note(|| format!("a sync of member {id} fails, which ends its process"));
        self.seen("a JobManager's disk loses a sync");
        if let Some(place) = self.places.get_mut(&id) {
            place.running = None;
        }
    }

    /// Advances the messages, clocks and disks of all members by one tick.
    pub(super) fn step_members(&mut self) {
        let tick = self.now / TICK_MS;
        for round in 0..ROUNDS_MAX {
            self.network.collect(tick, &mut self.random);
            let arrived = self.network.arrived(tick);
            for (to, message) in &arrived {
                if let Some(running) = self.places.get_mut(to).and_then(|place| place.running.as_mut()) {
                    running.ask(Request::Step { message: message.clone() });
                }
            }
            let mut idle = arrived.is_empty();
            for id in self.member_ids() {
                idle &= !self.work_member(id, round == 0);
            }
            if idle {
                break;
            }
        }
    }

    /// Processes a member's pending work. Returns `false` if there was none.
    fn work_member(&mut self, id: u64, ticks: bool) -> bool {
        let tick = self.now / TICK_MS + id;
        let Some(running) = self.places.get_mut(&id).and_then(|place| place.running.as_mut()) else { return false };
        let due = ticks && tick.is_multiple_of(RAFT_TICKS) && (tick / RAFT_TICKS) % 8 < running.pace;
        if running.inbox.is_empty() && !due {
            return false;
        }
        running.member.on_requests(std::mem::take(&mut running.inbox).into_iter());
        if due {
            running.member.tick();
        }
        if running.member.work().is_err() {
            self.fail_member(id);
        }
        true
    }

    pub(super) fn member_ids(&self) -> Vec<u64> {
        self.places.keys().copied().collect()
    }
}
