//! The I/O layer of a simulated leading JobManager. Like the real one, it executes the decisions of the production
//! core, but the seed determines every delay and every failure.
//!
//! Commands are committed in groups: each group has the commands that arrived while the previous group was being
//! committed. Background work is a list of steps. Each step takes effect at a later time, or fails before or after its
//! effect. The result is reported to the leader that requested the work, if it is still the leader.

mod collect;
mod effects;
mod restores;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use weir_coordination::checkpoint::{self, Trigger};
use weir_coordination::leader::{Config, Core, Event, Idleness, Now, Rescale, SessionId, Then as Decided};
use weir_coordination::metadata::{Command, Deleter, RULES, Reply, State};
use weir_coordination::scheduler;
use weir_proto::convert::metadata::{decode_reply, encode_command};
use weir_replication::Status;
use weir_replication::stepwise::Request;
use weir_state::manifest::{ABORT_MARKER_BYTES_MAX, Manifest};
use weir_types::ids::{ClusterId, JobId, Parallelism, RequestId, SnapshotId, TaskManagerId, Term};
use weir_types::job::JobState;
use weir_types::quota::{QuotaLevel, QuotaLimits};
use weir_types::snapshot::{Annotations, SnapshotKind};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::world::{Planted, World};
pub(super) use steps::Step;

/// How often TaskManagers and leaders send each other signs of life.
pub(super) const HEARTBEAT_MS: u64 = 80;
/// After how much silence either side gives up.
pub(super) const SILENCE_MS: u64 = 400;
/// How long those who write a failed snapshot have to confirm that they stopped.
const WRITERS_TIMEOUT_MS: u64 = 1_500;
/// How often new splits are looked for.
const DISCOVERY_MS: u64 = 240;
/// How often garbage is looked for.
const COLLECT_MS: u64 = 1_000;
/// Where checkpoints and savepoints go.
const CHECKPOINTS: &str = "checkpoints";
const SAVEPOINTS: &str = "savepoints";

/// Which leader: a later one has another number, on the same member too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) member: u64,
    pub(super) process: u64,
    pub(super) number: u64,
}

/// What follows a commit.
enum Then {
    /// Whatever the core says.
    Core(Decided),
    /// The cluster is founded: the core takes over.
    Founded,
    Submitted(JobId),
    Marked(SnapshotId),
}

/// The answer to a proposal.
type Answer = oneshot::Receiver<weir_replication::Result<bytes::Bytes>>;

pub(super) struct Leader {
    pub(super) leadership: Leadership,
    pub(super) term: Term,
    /// It was killed, or the log is not its any more: it does nothing from now on.
    pub(super) over: bool,
    core: Core,
    /// What the core has still to be told.
    untold: VecDeque<Event>,
    is_telling: bool,
    commits: VecDeque<(Command, Then)>,
    /// The group of commands under way: answers, as far as they have come, and what follows.
    committing: VecDeque<(Answer, Option<weir_replication::Result<bytes::Bytes>>, Then)>,
    /// TaskManagers that have registered and are not lost, with their last session.
    sessions: BTreeMap<TaskManagerId, SessionId>,
    /// Manifests that wait until their bytes are charged.
    drafts: BTreeMap<SnapshotId, Manifest>,
    /// Jobs whose attempts it has started itself.
    deployed: BTreeSet<JobId>,
    collect_at: Millis,
    /// Whether it has taken over.
    pub(super) recovered: bool,
    /// Work under way.
    working: usize,
}

impl Leader {
    /// Begins to lead.
    pub(super) fn new(world: &mut World, leadership: Leadership, term: Term) -> Self {
        let config = Config {
            heartbeat_interval_ms: HEARTBEAT_MS,
            heartbeat_timeout_ms: SILENCE_MS,
            scheduler: scheduler::Config {
                cancel_timeout_ms: 600,
                recovery_wait_ms: SILENCE_MS + 6 * HEARTBEAT_MS,
                resource_wait_ms: 300,
                resource_stabilization_ms: 200,
            },
            writers_timeout_ms: WRITERS_TIMEOUT_MS,
            // No checkpoint that comes anyway hides one that is missing.
            idleness: Idleness { after_ms: 2 * HEARTBEAT_MS, interval_ms: 3_600_000 },
            checkpoint_root: CHECKPOINTS.to_owned(),
            savepoint_root: SAVEPOINTS.to_owned(),
            store_address: String::new(),
            abort_marker_bytes_max: ABORT_MARKER_BYTES_MAX,
            graph_hash: |_| String::new(),
            next_scheduled: |_, _| Err(Error::invalid("nobody schedules anything")),
            discovery_interval: |_| Some(Duration::from_millis(DISCOVERY_MS)),
        };
        let cluster = ClusterId::new("sim").unwrap();
        let names = u128::from(world.next_number()) << 64;
        let mut leader = Self {
            leadership,
            term,
            over: false,
            core: Core::new(config, cluster.clone(), term, names),
            untold: VecDeque::new(),
            is_telling: false,
            commits: VecDeque::new(),
            committing: VecDeque::new(),
            sessions: BTreeMap::new(),
            drafts: BTreeMap::new(),
            deployed: BTreeSet::new(),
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

    /// Whether it leads, as far as its log knows.
    pub(super) fn lasts(&self, status: &Status) -> bool {
        status.serving && self.term == status.term && !self.over
    }

    /// One turn of the loop: what was committed, and what is due.
    pub(super) fn turn(&mut self, world: &mut World) {
        self.take_commit(world);
        let now = self.now(world);
        if !self.over && self.recovered {
            if self.core.next_deadline() <= now {
                self.tell(world, Event::Tick);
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

    /// Lets the core decide about an event, and does what it says, unless it is killed before.
    pub(super) fn tell(&mut self, world: &mut World, event: Event) {
        self.note(world, &event);
        self.untold.push_back(event);
        if std::mem::replace(&mut self.is_telling, true) {
            return;
        }
        while !self.over
            && let Some(event) = self.untold.pop_front()
        {
            let now = self.now(world);
            let machine = world.places[&self.leadership.member].running.as_ref().unwrap().machine.clone();
            let effects = self.core.on(Now { clock: now, machine: now }, &machine.read().state, event);
            for effect in effects {
                if effects::step_of(&effect).is_some_and(|step| self.dies(world, step)) {
                    break;
                }
                self.carry_out(world, effect);
            }
        }
        self.is_telling = false;
    }

    /// Says what happens, and whether it is worth testing.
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

    /// Whether the process is killed right before this; every step is reached, and dies at times.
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
            commands.push((encode_command(self.now(world), &command).into(), reply));
            self.committing.push_back((answer, None, then));
        }
        if commands.len() > 1 {
            world.seen("commands are committed together");
        }
        if let Some(running) = world.places.get_mut(&self.leadership.member).and_then(|place| place.running.as_mut()) {
            running.ask(Request::ProposeAll { commands });
        }
    }

    /// What follows from the commands of a group, once all of it has been answered.
    fn take_commit(&mut self, world: &mut World) {
        for (answer, outcome, _) in self.committing.iter_mut().filter(|(_, outcome, _)| outcome.is_none()) {
            *outcome = match answer.try_recv() {
                Ok(answered) => Some(answered),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Closed) => Some(Err(weir_replication::Error::OutcomeUnknown)),
            };
        }
        for (_, outcome, then) in std::mem::take(&mut self.committing) {
            let Some(Ok(reply)) = outcome else {
                // Somebody else leads, or nobody can: what was asked for is for the next one to find.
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
            (Then::Core(then), reply) => return self.tell(world, Event::Committed(then, reply)),
            (Then::Founded, _) => {
                self.tell(world, Event::TakeOver);
                self.recovered = true;
            }
            (Then::Submitted(job), Ok(_)) => {
                if world.jobs[&job].restore.is_some() {
                    world.seen("a user restores a savepoint");
                }
                self.tell(world, Event::Submitted(job));
            }
            (Then::Marked(snapshot), Ok(_)) => self.tell(world, Event::Marked(snapshot)),
            (Then::Submitted(_) | Then::Marked(_), Err(_)) => {}
        }
        self.tell(world, Event::Admitted(admitted));
    }

    // --- what users ask for ---------------------------------------------------------------------------------------

    /// A user submits a job; again, if it was not heard of.
    pub(super) fn submit(&mut self, world: &World, job: &JobId) {
        let new = world.jobs[job].new_job(&world.store, 0);
        self.commit(Command::CreateJob(Box::new(new)), Then::Submitted(job.clone()));
    }

    /// A user wants a snapshot, or the job stopped with one.
    pub(super) fn want(&mut self, world: &mut World, job: &JobId, id: RequestId, kind: SnapshotKind, trigger: Trigger) {
        if matches!(trigger, Trigger::Stop(_)) {
            if self.job_state(world, job) != Some(JobState::Running) {
                return;
            }
            self.tell(world, Event::Schedule(scheduler::Event::Stop(job.clone())));
        }
        if self.core.snapshots_of(job).is_none() {
            return world.answered(&id, &Err(Error::new(Code::FailedPrecondition, format!("job {job} has ended"))));
        }
        let request = checkpoint::Request {
            id,
            kind,
            trigger,
            directory: None,
            timeout_ms: None,
            owner: String::new(),
            annotations: Annotations::default(),
            evict: false,
        };
        self.tell(world, Event::Step(job.clone(), checkpoint::Event::Requested(request)));
    }

    /// A user wants another parallelism.
    pub(super) fn rescale(&mut self, world: &mut World, job: &JobId, request: RequestId, to: Parallelism) {
        if self.job_state(world, job).is_some() {
            self.tell(world, Event::Rescale(Rescale { request, job: job.clone(), to, tries_again: false }));
        }
    }

    /// A user wants to know whether a snapshot is whole.
    pub(super) fn verify(&mut self, world: &mut World, snapshot: SnapshotId) {
        self.tell(world, Event::Verify(snapshot));
    }

    /// A user wants a job gone.
    pub(super) fn cancel(&mut self, world: &mut World, job: &JobId) {
        self.tell(world, Event::Schedule(scheduler::Event::Cancel(job.clone())));
    }

    /// A user wants a snapshot under way given up.
    pub(super) fn cancel_snapshot(&mut self, world: &mut World, job: &JobId) {
        let Some(snapshots) = self.core.snapshots_of(job) else { return };
        let snapshot = snapshots.in_flight().map(|(reservation, _)| reservation.snapshot.clone());
        if let Some(snapshot) = snapshot.filter(|snapshot| snapshots.can_cancel(snapshot)) {
            world.seen("a user cancels a snapshot");
            self.tell(world, Event::Step(job.clone(), checkpoint::Event::Cancelled(snapshot)));
        }
    }

    /// A user wants a snapshot deleted.
    pub(super) fn delete(&mut self, snapshot: SnapshotId, request: RequestId) {
        let request = Some(request);
        let by = Deleter::User("ann".to_owned());
        let command = Command::MarkDeleted { snapshot: snapshot.clone(), request, force: false, by };
        self.commit(command, Then::Marked(snapshot));
    }

    /// The operator sets a limit, or takes all away.
    pub(super) fn set_quota(&mut self, limits: Option<QuotaLimits>) {
        let command = Command::SetQuota { request: None, level: QuotaLevel::Cluster, limits };
        self.commit(command, Then::Core(Decided::Nothing));
    }

    /// A job's state as the log knows it.
    pub(super) fn job_state(&self, world: &World, job: &JobId) -> Option<JobState> {
        self.state(world, |state| state.jobs.get(job).map(|job| job.state))
    }

    // --- the end --------------------------------------------------------------------------------------------------

    /// Nothing is under way or due beside what happens periodically.
    pub(super) fn is_idle(&self) -> bool {
        let commits = self.commits.len() + self.committing.len();
        self.recovered && commits == 0 && self.working == 0 && self.core.unfinished().is_empty()
    }

    /// What is under way, for people.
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

/// Whether a bug is planted.
fn planted(world: &World, what: Planted) -> bool {
    world.planted == what
}
