//! The I/O layer of a simulated leading JobManager. Like the real one, it executes the decisions of the production
//! core, but the seed determines every delay and every failure.
//!
//! Commands are committed in groups: each group has the commands that arrived while the previous group was being
//! committed. Background work is a list of steps. Each step takes effect at a later time, or fails before or after its
//! effect. The result is reported to the leader that requested the work, if it is still the leader.

mod collect;
mod effects;
mod restores;
mod slots;
mod steps;
mod updates;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use weir_coordination::checkpoint::{self, Trigger};
use weir_coordination::leader::{
    Config, Core, Event, Idleness, Now, Rescale, ReservationId, SessionId, SlotChecks, Then as Decided,
};
use weir_coordination::metadata::{Command, Deleter, RULES, Reply, State};
use weir_coordination::scheduler;
use weir_metadata_proto::commands::{decode_reply, encode_command};
use weir_raft_log::Status;
use weir_raft_log::stepwise::Request;
use weir_state::manifest::{ABORT_MARKER_BYTES_MAX, Manifest};
use weir_types::control::FromTaskManager;
use weir_types::ids::{ClusterId, JobId, Parallelism, RequestId, SnapshotId, TaskManagerId, Term};
use weir_types::job::{JobChange, JobState};
use weir_types::quota::{QuotaLevel, QuotaLimits};
use weir_types::snapshot::{Annotations, SnapshotKind};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::cost::timed;
use super::replication_slots::slot_of;
use super::world::{Planted, World};
pub(super) use steps::Step;

/// The heartbeat interval between TaskManagers and leaders.
pub(super) const HEARTBEAT_MS: u64 = 80;
/// The heartbeat timeout on both sides.
pub(super) const SILENCE_MS: u64 = 400;
/// The time limit for the writers of a failed snapshot to confirm that they have stopped.
const WRITERS_TIMEOUT_MS: u64 = 1_500;
/// The split discovery interval.
const DISCOVERY_MS: u64 = 240;
/// The interval between two checks of a replication slot.
const SLOT_CHECK_MS: u64 = 160;
/// The garbage collection interval.
const COLLECT_MS: u64 = 1_000;
/// The root directories of checkpoints and savepoints.
const CHECKPOINTS: &str = "checkpoints";
const SAVEPOINTS: &str = "savepoints";

/// The identity of a leader. Each new leader has a different number, even on the same member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) member: u64,
    pub(super) process: u64,
    pub(super) number: u64,
}

/// The action to take after a command is committed.
enum Then {
    /// A follow-up that the core specified.
    Core(Decided),
    /// The cluster has been initialised, so the core takes over.
    Founded,
    Submitted(JobId),
    Marked(SnapshotId),
    /// An update has been started or cancelled.
    Updating(JobId),
    /// The slot of a submission is recorded, and can be created.
    SlotOwned(ReservationId),
}

/// The pending result of a proposal.
type Answer = oneshot::Receiver<weir_raft_log::Result<bytes::Bytes>>;

pub(super) struct Leader {
    pub(super) leadership: Leadership,
    pub(super) term: Term,
    /// Whether this leader was killed or deposed. If so, it takes no further action.
    pub(super) over: bool,
    core: Core,
    /// The events not yet delivered to the core.
    queued_events: VecDeque<Event>,
    is_dispatching: bool,
    commits: VecDeque<(Command, Then)>,
    /// The batch of commands in flight: each command's receiver, its result if it has arrived, and its follow-up.
    committing: VecDeque<(Answer, Option<weir_raft_log::Result<bytes::Bytes>>, Then)>,
    /// TaskManagers that have registered and are not lost, with their last session.
    sessions: BTreeMap<TaskManagerId, SessionId>,
    /// Manifests that wait until their bytes are charged.
    drafts: BTreeMap<SnapshotId, Manifest>,
    /// The jobs whose attempts this leader started.
    deployed: BTreeSet<JobId>,
    /// The submissions that are creating a replication slot.
    reserving: BTreeMap<ReservationId, JobId>,
    collect_at: Millis,
    /// Whether this leader has finished taking over.
    pub(super) recovered: bool,
    /// The number of tasks in flight.
    working: usize,
}

impl Leader {
    /// Creates the leader for `term`.
    pub(super) fn new(world: &mut World, leadership: Leadership, term: Term) -> Self {
        let config = Config {
            heartbeat_interval_ms: HEARTBEAT_MS,
            heartbeat_timeout_ms: SILENCE_MS,
            scheduler: scheduler::Config {
                cancel_timeout_ms: 600,
                recovery_wait_ms: SILENCE_MS + 6 * HEARTBEAT_MS,
                resource_wait_ms: 300,
                resource_stabilization_ms: 200,
                rebalance_delay_ms: Some(300),
            },
            writers_timeout_ms: WRITERS_TIMEOUT_MS,
            // The idle interval is long so that a periodic checkpoint cannot mask a missing one.
            idleness: Idleness { after_ms: 2 * HEARTBEAT_MS, interval_ms: 3_600_000 },
            checkpoint_root: CHECKPOINTS.to_owned(),
            savepoint_root: SAVEPOINTS.to_owned(),
            store_address: String::new(),
            abort_marker_bytes_max: ABORT_MARKER_BYTES_MAX,
            graph_hash: |_| String::new(),
            next_scheduled: |_, _| Err(Error::invalid("nobody schedules anything")),
            discovery_interval: |_| Some(Duration::from_millis(DISCOVERY_MS)),
            slot_checks: Some(SlotChecks { interval_ms: SLOT_CHECK_MS, slot_of }),
        };
        let cluster = ClusterId::new("sim").unwrap();
        world.newest_leader = Some(leadership);
        let names = u128::from(world.next_number()) << 64;
        let mut leader = Self {
            leadership,
            term,
            over: false,
            core: Core::new(config, cluster.clone(), term, names),
            queued_events: VecDeque::new(),
            is_dispatching: false,
            commits: VecDeque::new(),
            committing: VecDeque::new(),
            sessions: BTreeMap::new(),
            drafts: BTreeMap::new(),
            deployed: BTreeSet::new(),
            reserving: BTreeMap::new(),
            collect_at: world.clock(leadership.member).plus(COLLECT_MS),
            recovered: false,
            working: 0,
        };
        leader.commit(Command::UseRules { rules: RULES }, Then::Core(Decided::Nothing));
        leader.commit(Command::Found { cluster, defaults: Default::default() }, Then::Founded);
        leader
    }

    /// Reads the replicated state.
    fn state<R>(&self, world: &World, read: impl FnOnce(&State) -> R) -> R {
        let machine = world.places[&self.leadership.member].running.as_ref().map(|running| running.machine.clone());
        read(&machine.unwrap().read().state)
    }

    fn now(&self, world: &World) -> Millis {
        world.clock(self.leadership.member)
    }

    /// Returns whether this is still the leader according to its member's Raft status.
    pub(super) fn lasts(&self, status: &Status) -> bool {
        status.serving && self.term == status.term && !self.over
    }

    /// Runs one iteration of the leader loop: handles committed commands and expired timers.
    pub(super) fn turn(&mut self, world: &mut World) {
        self.take_commit(world);
        let now = self.now(world);
        if !self.over && self.recovered {
            if self.core.next_deadline() <= now {
                self.dispatch(world, Event::Tick);
            }
            if self.core.jobs().any(|(job, snapshots)| snapshots.runs() && !self.deployed.contains(job)) {
                world.seen("an attempt is adopted");
            }
            if self.collect_at <= now {
                self.collect_at = now.plus(COLLECT_MS);
                self.collect(world);
            }
        }
        self.start_commit(world);
    }

    /// Passes an event to the core and executes the resulting effects, unless the leader is killed first.
    pub(super) fn dispatch(&mut self, world: &mut World, event: Event) {
        self.note(world, &event);
        self.queued_events.push_back(event);
        if std::mem::replace(&mut self.is_dispatching, true) {
            return;
        }
        while !self.over
            && let Some(event) = self.queued_events.pop_front()
        {
            let now = self.now(world);
            let machine = world.places[&self.leadership.member].running.as_ref().unwrap().machine.clone();
            // These events are much more frequent here than in a real cluster, so they are not measured.
            let is_periodic = matches!(
                event,
                Event::SplitsFound { .. } | Event::Message { message: FromTaskManager::Heartbeat(_), .. }
            );
            let decide = || self.core.on(Now { clock: now, machine: now }, &machine.read().state, event);
            let effects = if is_periodic { decide() } else { timed(decide) };
            for effect in effects {
                if effects::step_of(&effect).is_some_and(|step| self.dies(world, step)) {
                    break;
                }
                self.carry_out(world, effect);
            }
        }
        self.is_dispatching = false;
    }

    /// Traces an event, and records interesting cases for coverage.
    fn note(&mut self, world: &mut World, event: &Event) {
        match event {
            Event::Registered { registration, session } => {
                let is_back = self.sessions.insert(registration.task_manager.clone(), *session).is_some();
                if !registration.running.is_empty() {
                    world.seen("a TaskManager registers with what it runs");
                    if is_back {
                        world.seen("a TaskManager comes back to its leader");
                    }
                }
            }
            Event::Step(job, step) => world.note(|| format!("{job}: {}", brief(step))),
            _ => {}
        }
    }

    /// Returns whether the process is killed just before `step`. Every step is a crash point that sometimes fires.
    fn dies(&mut self, world: &mut World, step: &'static str) -> bool {
        if !self.over && world.strikes(step) {
            world.kill_member_soon(self.leadership);
            self.over = true;
        }
        self.over
    }

    // --- the log --------------------------------------------------------------------------------------------------

    fn commit(&mut self, command: Command, then: Then) {
        self.commits.push_back((command, then));
    }

    fn start_commit(&mut self, world: &mut World) {
        if self.over || !self.committing.is_empty() || self.commits.is_empty() {
            return;
        }
        let mut commands = Vec::new();
        for (command, then) in std::mem::take(&mut self.commits) {
            let (reply, answer) = oneshot::channel();
            commands.push((timed(|| encode_command(self.now(world), &command)).into(), reply));
            self.committing.push_back((answer, None, then));
        }
        if commands.len() > 1 {
            world.seen("commands are committed together");
        }
        if let Some(running) = world.places.get_mut(&self.leadership.member).and_then(|place| place.running.as_mut()) {
            running.ask(Request::ProposeAll { commands });
        }
    }

    /// Runs the follow-ups of a batch of commands once all of its results have arrived.
    fn take_commit(&mut self, world: &mut World) {
        for (answer, outcome, _) in self.committing.iter_mut().filter(|(_, outcome, _)| outcome.is_none()) {
            *outcome = match answer.try_recv() {
                Ok(answered) => Some(answered),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Closed) => Some(Err(weir_raft_log::Error::OutcomeUnknown)),
            };
        }
        for (_, outcome, then) in std::mem::take(&mut self.committing) {
            let Some(Ok(reply)) = outcome else {
                // Leadership is lost. The next leader finds out whether the commands were committed.
                self.over = true;
                return;
            };
            self.follow(world, then, decode_reply(&reply));
            if self.over {
                return;
            }
        }
    }

    fn follow(&mut self, world: &mut World, then: Then, reply: Reply) {
        if reply.as_ref().is_ok_and(|applied| applied.queued) {
            world.seen("a snapshot waits for its turn");
        }
        let admitted = reply.as_ref().map(|applied| applied.admitted.clone()).unwrap_or_default();
        match (then, reply) {
            (Then::Core(then), reply) => return self.dispatch(world, Event::Committed(then, reply)),
            (Then::Founded, _) => {
                self.dispatch(world, Event::TakeOver);
                self.recovered = true;
            }
            (Then::Submitted(job), Ok(_)) => {
                if world.jobs[&job].restore.is_some() {
                    world.seen("a user restores a savepoint");
                }
                self.dispatch(world, Event::Submitted(job));
            }
            (Then::Marked(snapshot), Ok(_)) => self.dispatch(world, Event::Marked(snapshot)),
            (Then::Updating(job), Ok(_)) => self.dispatch(world, Event::UpdateRequested(job)),
            (Then::SlotOwned(id), _) => self.create_slot(world, id),
            (Then::Submitted(_) | Then::Marked(_) | Then::Updating(_), Err(_)) => {}
        }
        self.dispatch(world, Event::Admitted(admitted));
    }

    // --- what users ask for ---------------------------------------------------------------------------------------

    /// Submits a job, or resubmits it if the user got no response.
    pub(super) fn submit(&mut self, world: &mut World, job: &JobId) {
        if world.jobs[job].slot.is_some() { self.reserve_slot(world, job) } else { self.create_job(world, job) }
    }

    fn create_job(&mut self, world: &World, job: &JobId) {
        let new = world.jobs[job].new_job(&world.store, 0);
        self.commit(Command::CreateJob(Box::new(new)), Then::Submitted(job.clone()));
    }

    /// Handles a user's request for a snapshot, or for a stop with a snapshot.
    pub(super) fn want(&mut self, world: &mut World, job: &JobId, id: RequestId, kind: SnapshotKind, trigger: Trigger) {
        if matches!(trigger, Trigger::Stop(_)) {
            if self.job_state(world, job) != Some(JobState::Running) {
                return;
            }
            self.dispatch(world, Event::Schedule(scheduler::Event::Stop(job.clone())));
        }
        if self.core.snapshots_of(job).is_none() {
            return world.answered(&id, &Err(Error::new(Code::FailedPrecondition, format!("job {job} has ended"))));
        }
        let request = checkpoint::Request {
            id,
            kind,
            trigger,
            directory: None,
            // A short timeout expires while the request waits for the snapshot in flight.
            timeout_ms: (trigger == Trigger::User && world.troubled && world.random.chance(150)).then_some(60),
            owner: String::new(),
            annotations: Annotations::default(),
            evict: false,
        };
        self.dispatch(world, Event::Step(job.clone(), checkpoint::Event::Requested(request)));
    }

    /// Handles a user's request to rescale a job.
    pub(super) fn rescale(&mut self, world: &mut World, job: &JobId, request: RequestId, to: Parallelism) {
        if self.job_state(world, job).is_some() {
            self.dispatch(world, Event::Rescale(Rescale { request, job: job.clone(), to, tries_again: false }));
        }
    }

    /// Handles a user's request to verify a snapshot.
    pub(super) fn verify(&mut self, world: &mut World, snapshot: SnapshotId) {
        self.dispatch(world, Event::Verify(snapshot));
    }

    /// Handles a user's request to cancel a job.
    pub(super) fn cancel(&mut self, world: &mut World, job: &JobId) {
        self.dispatch(world, Event::Schedule(scheduler::Event::Cancel(job.clone())));
    }

    /// Handles a user's request to suspend a job.
    pub(super) fn suspend(&mut self, job: &JobId) {
        let command = Command::ChangeJob { job: job.clone(), change: JobChange::Suspend, failure: None };
        self.commit(command, Then::Core(Decided::Changed(job.clone())));
    }

    /// Handles a user's request to cancel the snapshot in flight.
    pub(super) fn cancel_snapshot(&mut self, world: &mut World, job: &JobId) {
        let Some(snapshots) = self.core.snapshots_of(job) else { return };
        let snapshot = snapshots.in_flight().map(|(reservation, _)| reservation.snapshot.clone());
        if let Some(snapshot) = snapshot.filter(|snapshot| snapshots.can_cancel(snapshot)) {
            world.seen("a user cancels a snapshot");
            self.dispatch(world, Event::Step(job.clone(), checkpoint::Event::Cancelled(snapshot)));
        }
    }

    /// Handles a user's request to delete a snapshot.
    pub(super) fn delete(&mut self, snapshot: SnapshotId, request: RequestId) {
        let request = Some(request);
        let by = Deleter::User("ann".to_owned());
        let command = Command::MarkDeleted { snapshot: snapshot.clone(), request, force: false, by };
        self.commit(command, Then::Marked(snapshot));
    }

    /// Sets the cluster quota, or removes it if `limits` is `None`.
    pub(super) fn set_quota(&mut self, limits: Option<QuotaLimits>) {
        let command = Command::SetQuota { request: None, level: QuotaLevel::Cluster, limits };
        self.commit(command, Then::Core(Decided::Nothing));
    }

    /// Returns a job's state in the replicated metadata.
    pub(super) fn job_state(&self, world: &World, job: &JobId) -> Option<JobState> {
        self.state(world, |state| state.jobs.get(job).map(|job| job.state))
    }

    // --- the end --------------------------------------------------------------------------------------------------

    /// Returns whether no work is in flight or due, apart from periodic tasks.
    pub(super) fn is_idle(&self) -> bool {
        let commits = self.commits.len() + self.committing.len();
        self.recovered && commits == 0 && self.working == 0 && self.core.unfinished().is_empty()
    }

    /// Describes the work in flight, for diagnostics.
    pub(super) fn describe(&self) -> String {
        let jobs = self.core.jobs().map(|(job, snapshots)| {
            let in_flight = snapshots.in_flight().map(|(reservation, _)| &reservation.snapshot);
            format!("{job} {:?} in flight {in_flight:?}", self.core.scheduler().state(job))
        });
        format!(
            "{} commits {} working {} unfinished {:?}",
            jobs.collect::<Vec<_>>().join("; "),
            self.commits.len() + self.committing.len(),
            self.working,
            self.core.unfinished(),
        )
    }
}

fn brief(event: &checkpoint::Event) -> String {
    match event {
        checkpoint::Event::Acked(ack) => format!("acked {} by {}", ack.snapshot, ack.subtask),
        checkpoint::Event::Started(attempt) => format!("started attempt {}", attempt.attempt),
        other => format!("{other:?}"),
    }
}

/// Returns whether this bug is injected.
fn planted(world: &World, what: Planted) -> bool {
    world.planted == what
}
