//! The complete state of a cluster simulation in virtual time: members, TaskManagers, the store, snapshot storage,
//! connections, users and faults. One seed determines all of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use weir_coordination::leader::Event;
use weir_raft_log::Role;
use weir_types::deployment::SubtaskState;
use weir_types::graph::JobOptions;
use weir_types::ids::{Attempt, JobId, Parallelism, RequestId, SnapshotId, SubtaskId, TaskManagerId};
use weir_types::restart::{Backoff, RestartStrategy};
use weir_types::stream::StreamName;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::connections::Session;
use super::jobs::JobSpec;
use super::leader::{Leader, Leadership};
use super::members::{History, MemberHost};
use super::replication_slots::Slots;
use super::storage::Storage;
use super::store::{Partition, Record, Store};
use super::subtask::Element;
use super::task_manager::TaskManager;
use super::troubles::{Troubles, bad_network};
use crate::network::{Network, Weather};
use crate::random::Random;

/// The duration of a simulation tick.
pub(super) const TICK_MS: u64 = 20;
/// Seeds per thousand that continue with a full disk after the other faults have ended.
const WITHOUT_ROOM: u64 = 250;
/// Seeds per thousand that continue with an idle period and then more records.
const WITH_LULL: u64 = 150;
/// Seeds per thousand that continue with a restore after all jobs have ended.
const WITH_RESTORE: u64 = 200;
/// Seeds per thousand that end with the repair of a job that cannot commit.
const WITH_STALLED_COMMIT: u64 = 60;
/// How long faults are injected initially, and again after such a restore.
const TROUBLED_MS: u64 = 4_000;
const TROUBLED_AGAIN_MS: u64 = 1_500;
/// When virtual time begins.
const EPOCH_MS: u64 = 1_000_000;

/// A bug injected into the fakes or the shell, to verify that the simulation detects it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Planted {
    #[default]
    Nothing,
    /// Exchanges do not tell attempts apart.
    SkippedFence,
    /// Subtasks are told of a completion before it is committed.
    EarlyNotify,
    /// The files of failed snapshots are not deleted.
    LostCompensation,
    /// A snapshot is aborted although its manifest may still appear.
    AbortWithoutMarker,
    /// A file is acknowledged before it is synced.
    UnsyncedAck,
    /// Files are written before their bytes are granted.
    IgnoredGrant,
    /// An in-flight snapshot does not pin its streams.
    SkippedPin,
    /// Sinks that an attempt has adopted are fenced like those that it has replaced.
    WholeFence,
    /// Heartbeats do not report processed records.
    UncountedRows,
    /// Transactions are committed if the store lists them, and not by their handles.
    CommitByListing,
    /// A transaction that has timed out is not reported.
    IgnoredLoss,
    /// A submission creates a replication slot without reserving it.
    UnreservedSlot,
}

type Deed = Box<dyn FnOnce(&mut World)>;
/// Job, attempt, and the subtasks that send and receive.
type ChannelKey = (JobId, Attempt, u32, u32);

pub(super) struct World {
    pub(super) seed: u64,
    pub(super) random: Random,
    pub(super) now: u64,
    pub(super) planted: Planted,
    pub(super) troubles: Troubles,
    pub(super) troubled: bool,
    /// Whether this is the simulation of [scale](super::scale). Its job is never rescaled, and it omits the channels
    /// between different slots, of which the JobManager knows nothing.
    pub(super) is_wide: bool,
    queue: BTreeMap<(u64, u64), Deed>,
    pub(super) numbers: u64,
    pub(super) history: Arc<Mutex<History>>,
    pub(super) network: Network,
    pub(super) places: BTreeMap<u64, MemberHost>,
    pub(super) store: Store,
    pub(super) storage: Storage,
    pub(super) replication_slots: Slots,
    /// The leader that was elected last, which may have failed since.
    pub(super) newest_leader: Option<Leadership>,
    pub(super) managers: BTreeMap<TaskManagerId, TaskManager>,
    /// Slots per TaskManager.
    slots: u32,
    pub(super) sessions: BTreeMap<u64, Session>,
    channels: BTreeMap<ChannelKey, std::collections::VecDeque<Element>>,
    pub(super) jobs: BTreeMap<JobId, JobSpec>,
    /// Pending snapshot requests made while the disk is full, and the leaders that received them.
    pub(super) unanswered: BTreeMap<RequestId, (JobId, Leadership)>,
    /// Jobs that their users have cancelled.
    pub(super) cancelled: BTreeSet<JobId>,
    /// Jobs that their users have suspended.
    pub(super) suspended: BTreeSet<JobId>,
    pub(super) reached: BTreeMap<&'static str, u64>,
    pub(super) trace: Option<Arc<Mutex<Vec<String>>>>,
}

impl World {
    pub(super) fn new(seed: u64, planted: Planted, trace: Option<Arc<Mutex<Vec<String>>>>) -> Self {
        let mut world = Self::empty(seed, planted, trace);
        let members = world.random.pick(&[1, 3, 3]);
        world.found(members);
        let jobs = world.random.pick(&[1, 1, 2]);
        (1..=jobs).for_each(|number| world.add_job(number));
        world.slots = world.random.pick(&[1, 2]);
        // There are slots for all jobs, though sometimes only just.
        (0..5 - world.slots).for_each(|_| world.start_manager());
        world
    }

    /// Returns a world without processes or jobs.
    pub(super) fn empty(seed: u64, planted: Planted, trace: Option<Arc<Mutex<Vec<String>>>>) -> Self {
        let mut random = Random::new(seed);
        let network = bad_network(&mut random);
        let troubles = Troubles::new(&mut random);
        Self {
            seed,
            random,
            now: 0,
            planted,
            troubles,
            troubled: true,
            is_wide: false,
            queue: BTreeMap::new(),
            numbers: 0,
            history: Arc::default(),
            network,
            places: BTreeMap::new(),
            store: Store::default(),
            storage: Storage::default(),
            managers: BTreeMap::new(),
            slots: 1,
            sessions: BTreeMap::new(),
            channels: BTreeMap::new(),
            jobs: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            cancelled: BTreeSet::new(),
            replication_slots: Slots::new(),
            newest_leader: None,
            suspended: BTreeSet::new(),
            reached: BTreeMap::new(),
            trace,
        }
    }

    fn add_job(&mut self, number: u32) {
        let id = JobId::new(format!("{number:08}aaaa")).unwrap();
        let stream = StreamName::new("in", format!("s{number}")).unwrap();
        let partitions: Vec<_> = (0..self.random.pick(&[1, 2, 3])).map(|_| Partition::default()).collect();
        let at_first = (self.random.pick(&[1, 3]), self.random.below(TROUBLED_MS));
        self.store.streams.insert(stream.clone(), partitions);
        let options = JobOptions {
            checkpoint_interval_ms: self.random.pick(&[Some(200), Some(400), None]),
            checkpoint_timeout_ms: self.random.pick(&[400, 1_200]),
            checkpoints_retained: self.random.pick(&[1, 2]),
            parallelism_min: self.random.pick(&[None, Some(Parallelism::ONE)]),
            checkpoint_failures_tolerated: self.random.pick(&[None, None, Some(2)]),
            restart: RestartStrategy::ExponentialDelay(Backoff { initial_ms: 40, max_ms: 300, ..Backoff::default() }),
            ..JobOptions::default()
        };
        let one_to_one = self.random.chance(400);
        let transactional = self.random.chance(700);
        let slot = self.random.chance(300).then(|| format!("slot{number}"));
        let parallelism = if one_to_one { 2 } else { self.random.pick(&[1, 2]) };
        self.jobs.insert(
            id.clone(),
            JobSpec {
                id,
                stream,
                parallelism,
                partitions: at_first,
                one_to_one,
                transactional,
                slot,
                options,
                restore: None,
            },
        );
    }

    pub(super) fn start_manager(&mut self) {
        let id = TaskManagerId::new(format!("tm{}", self.next_number())).unwrap();
        self.managers.insert(id.clone(), TaskManager::new(id, self.slots));
    }

    // --- time -----------------------------------------------------------------------------------------------------

    /// Schedules an action after a delay.
    pub(super) fn after(&mut self, delay_ms: u64, deed: impl FnOnce(&mut World) + 'static) {
        self.at(self.now + delay_ms, deed);
    }

    pub(super) fn at(&mut self, at: u64, deed: impl FnOnce(&mut World) + 'static) {
        let number = self.next_number();
        self.queue.insert((at, number), Box::new(deed));
    }

    /// Returns the time on a member's clock. Member 0 is the store.
    pub(super) fn clock(&self, member: u64) -> Millis {
        let skew_ms = self.places.get(&member).map_or(0, |place| place.skew_ms);
        Millis(EPOCH_MS + self.now + skew_ms)
    }

    /// Returns a random duration for one step of work.
    pub(super) fn work_delay(&mut self) -> u64 {
        let max = if self.troubled { self.troubles.delay_max_ms } else { TICK_MS };
        self.random.below(max + 1)
    }

    /// Returns a unique number.
    pub(super) fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Advances the whole simulation by one tick.
    pub(super) fn step(&mut self) {
        self.now += TICK_MS;
        self.step_members();
        self.step_leaders();
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= self.now) {
            entry.remove()(self);
        }
        for id in self.managers.keys().cloned().collect::<Vec<_>>() {
            self.connect(&id);
            self.with_manager(&id, TaskManager::tick);
        }
        if !self.store.down {
            let now = self.clock(0);
            self.store.tick(now);
        }
        self.append_input();
        self.judge();
    }

    /// Runs until all faults have healed and all jobs have ended.
    pub(super) fn run(&mut self) {
        self.trouble_for(TROUBLED_MS);
        if self.random.chance(WITHOUT_ROOM) {
            self.ask_without_room();
        }
        if self.random.chance(WITH_LULL) {
            self.append_after_a_lull();
        }
        self.end_jobs();
        self.judge_end();
        if self.random.chance(WITH_RESTORE) {
            self.restore_any();
            self.trouble_for(TROUBLED_AGAIN_MS);
            self.end_jobs();
            self.judge_end();
        }
        self.resume_suspended();
        if self.random.chance(WITH_STALLED_COMMIT) {
            self.repair_stalled_commit();
        }
    }

    fn trouble_for(&mut self, ms: u64) {
        self.troubled = true;
        let until = self.now + ms;
        while self.now < until {
            self.trouble();
            self.step();
        }
        self.heal();
    }

    // --- leaders --------------------------------------------------------------------------------------------------

    fn step_leaders(&mut self) {
        for member in self.member_ids() {
            let Some(running) = self.places.get_mut(&member).and_then(|place| place.running.as_mut()) else { continue };
            let status = running.status();
            if running.leader.as_ref().is_some_and(|leader| !leader.lasts(&status)) {
                let leader = running.leader.take();
                let leadership = leader.map(|leader| leader.leadership);
                self.note(|| format!("member {member} leads no longer"));
                self.seen("a leader is deposed");
                leadership.into_iter().for_each(|leadership| self.break_sessions_of(leadership));
                continue;
            }
            if status.role == Role::Leader && status.serving && running.leader.is_none() {
                let process = running.process;
                let leadership = Leadership { member, process, number: self.next_number() };
                self.note(|| format!("member {member} leads in term {}", status.term));
                self.seen("a leader begins");
                let leader = Leader::new(self, leadership, status.term);
                if let Some(running) = self.places.get_mut(&member).and_then(|place| place.running.as_mut()) {
                    running.leader = Some(Box::new(leader));
                }
            }
            self.with_leader(member, Leader::turn);
        }
    }

    fn with_leader<R>(&mut self, member: u64, act: impl FnOnce(&mut Leader, &mut World) -> R) -> Option<R> {
        let mut leader = self.places.get_mut(&member)?.running.as_mut()?.leader.take()?;
        let result = act(leader.as_mut(), self);
        if let Some(running) = self.places.get_mut(&member).and_then(|place| place.running.as_mut()) {
            running.leader = Some(leader);
        }
        Some(result)
    }

    /// Whether this leader still leads.
    pub(super) fn leads(&self, leadership: Leadership) -> bool {
        let running = self.places.get(&leadership.member).and_then(|place| place.running.as_ref());
        running
            .and_then(|running| running.leader.as_ref())
            .is_some_and(|leader| leader.leadership == leadership && !leader.over)
    }

    pub(super) fn is_process_alive(&self, leadership: Leadership) -> bool {
        let running = self.places.get(&leadership.member).and_then(|place| place.running.as_ref());
        running.is_some_and(|running| running.process == leadership.process)
    }

    /// Delivers an event to a leader, unless it has lost leadership.
    pub(super) fn tell_leader(&mut self, leadership: Leadership, event: Event) {
        self.with_leadership(leadership, |leader, world| leader.dispatch(world, event));
    }

    /// Runs `act` on a leader, unless it has lost leadership.
    pub(super) fn with_leadership(&mut self, leadership: Leadership, act: impl FnOnce(&mut Leader, &mut World)) {
        if self.leads(leadership) {
            self.with_leader(leadership.member, act);
        }
    }

    /// Returns a member that leads and has finished recovery.
    pub(super) fn any_leader(&self) -> Option<u64> {
        let leads = |place: &MemberHost| {
            let leader = place.running.as_ref().and_then(|running| running.leader.as_ref());
            leader.is_some_and(|leader| leader.recovered && !leader.over)
        };
        self.places.iter().find(|(_, place)| leads(place)).map(|(id, _)| *id)
    }

    /// Runs `ask` on the current leader, if any.
    pub(super) fn ask_leader<R>(&mut self, ask: impl FnOnce(&mut Leader, &mut World) -> R) -> Option<R> {
        let member = self.any_leader()?;
        self.with_leader(member, ask)
    }

    pub(super) fn kill_member_soon(&mut self, leadership: Leadership) {
        self.after(0, move |world| {
            if world.is_process_alive(leadership) {
                world.crash_member(leadership.member);
                world.break_sessions_of(leadership);
            }
        });
    }

    // --- TaskManagers ---------------------------------------------------------------------------------------------

    /// Runs `act` on a TaskManager, if it is alive.
    pub(super) fn with_manager(&mut self, id: &TaskManagerId, act: impl FnOnce(&mut TaskManager, &mut World)) {
        if let Some(mut manager) = self.managers.remove(id) {
            act(&mut manager, self);
            self.managers.insert(id.clone(), manager);
        }
    }

    pub(super) fn kill_manager_soon(&mut self, id: &TaskManagerId) {
        let id = id.clone();
        self.after(0, move |world| world.crash_manager(&id));
    }

    /// Crashes a TaskManager and starts a replacement.
    pub(super) fn crash_manager(&mut self, id: &TaskManagerId) {
        let Some(dead) = self.managers.remove(id) else { return };
        self.note(|| format!("{id} crashes"));
        self.seen("a TaskManager crashes");
        self.storage.crash(&id.to_string());
        if let Some(session) = dead.session {
            // Some crashes are detected only by the heartbeat timeout.
            match self.random.chance(700) {
                true => self.break_session(session),
                false => drop(self.sessions.remove(&session)),
            }
        }
        for (job, attempt) in dead.runs() {
            self.break_exchanges(&job, attempt);
        }
        let back = self.random.below(600);
        self.after(back, World::start_manager);
    }

    /// Makes some peers of a lost subtask detect the broken exchange themselves.
    fn break_exchanges(&mut self, job: &JobId, attempt: Attempt) {
        if self.jobs[job].one_to_one {
            // Pairs share a slot.
            return;
        }
        for id in self.managers.keys().cloned().collect::<Vec<_>>() {
            let job = job.clone();
            let delay = self.work_delay();
            if self.random.chance(500) {
                self.after(delay, move |world| world.fail_subtask(&id, Some((job, attempt))));
            }
        }
    }

    pub(super) fn fail_subtask(&mut self, manager: &TaskManagerId, of: Option<(JobId, Attempt)>) {
        self.with_manager(manager, |manager, world| {
            let subtask = manager.any_subtask();
            let is_of =
                |id: &SubtaskId| of.as_ref().is_none_or(|(job, attempt)| id.job == *job && id.attempt == *attempt);
            if let Some(id) = subtask.filter(is_of) {
                world.seen("a subtask fails");
                let error = Error::unavailable("a peer is gone");
                manager.end(world, &id, SubtaskState::Failed(error));
            }
        });
    }

    /// Sends along a channel of an attempt.
    pub(super) fn emit(&mut self, from: &SubtaskId, to: u32, element: Element) {
        let key = self.channel(from, from.index.0, to);
        self.channels.entry(key).or_default().push_back(element);
    }

    /// The next element of a channel of an attempt.
    pub(super) fn receive(&mut self, to: &SubtaskId, from: u32) -> Option<Element> {
        let key = self.channel(to, from, to.index.0);
        self.channels.get_mut(&key)?.pop_front()
    }

    fn channel(&self, of: &SubtaskId, from: u32, to: u32) -> ChannelKey {
        let attempt = if self.planted == Planted::SkippedFence { Attempt(0) } else { of.attempt };
        (of.job.clone(), attempt, from, to)
    }

    fn append_input(&mut self) {
        let firsts = self.jobs.values().filter(|job| job.restore.is_none());
        let streams: Vec<_> = firsts.map(|job| (job.stream.clone(), job.one_to_one)).collect();
        for (stream, one_to_one) in streams {
            if self.troubled && self.random.chance(400) {
                let value = self.next_number();
                let key = self.random.below(7) as u32;
                let partitions = self.store.streams.get_mut(&stream).unwrap();
                let partition = self.random.below(partitions.len() as u64) as usize;
                let key = if one_to_one { partition as u32 } else { key };
                partitions[partition].records.push(Record { key, value });
            }
            if self.random.chance(20) {
                self.store.truncate(&stream);
            }
        }
    }

    pub(super) fn resume_store(&mut self) {
        let now = self.clock(0);
        self.store.resume(now);
    }

    /// Returns whether to kill the process at this protocol step, and records the step for coverage.
    pub(super) fn strikes(&mut self, step: &'static str) -> bool {
        // Few seeds reach these steps, so they get a higher weight.
        let weight = match step {
            "rescale" | "output lost" => 8,
            "complete" => 4,
            _ => 1,
        };
        let strikes = self.troubled && self.random.chance(weight * self.troubles.strike);
        if strikes {
            self.note(|| format!("killed before: {step}"));
            self.seen(step);
        }
        strikes
    }

    /// Records an event for coverage.
    pub(super) fn seen(&mut self, what: &'static str) {
        *self.reached.entry(what).or_default() += 1;
    }

    /// Adds a line to the trace, if tracing is enabled.
    pub(super) fn note(&self, what: impl FnOnce() -> String) {
        if let Some(trace) = &self.trace {
            trace.lock().push(format!("{:>6} {}", self.now, what()));
        }
    }

    /// Checks the response to a user's snapshot request.
    pub(super) fn answered(&mut self, request: &RequestId, result: &Result<SnapshotId>) {
        self.unanswered.remove(request);
        if let Ok(snapshot) = result {
            let complete = self.history.lock().completed.contains(snapshot);
            assert!(complete, "a user is told that {snapshot} is complete, which the log does not say");
        }
        self.note(|| format!("answer to {request}: {result:?}"));
    }

    /// The attempts that run anywhere.
    pub(super) fn live_attempts(&self) -> BTreeSet<(JobId, Attempt)> {
        self.managers.values().flat_map(TaskManager::runs).collect()
    }

    pub(super) fn heal_everything(&mut self) {
        self.troubled = false;
        self.network.heal();
        self.network.weather = Weather::default();
        self.resume_store();
        self.store.stalled_job = None;
        self.storage.fill(false);
        self.sessions.values_mut().for_each(|session| session.stalled_until = 0);
        self.managers.values_mut().for_each(|manager| manager.paused_until = 0);
    }
}
