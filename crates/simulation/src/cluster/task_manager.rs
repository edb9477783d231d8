//! A fake TaskManager, which applies the production rules for terms and attempts to commands, runs subtasks, writes
//! files and acknowledges snapshots.
//!
//! It keeps running without a leader, and sends its undelivered messages to the next leader.

mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use weir_types::control::{
    AddSplits, CancelAttempt, FinishAttempt, FromTaskManager, Grant, MemoryShares, PauseTtl, Registration,
    ReleaseInput, RetainSubtasks, SnapshotDeclined, SnapshotOutcome, SubtaskProgress, SubtaskStatus, ToTaskManager,
    TriggerBarrier, WritersStopped,
};
use weir_types::deployment::{Deployment, SubtaskState};
use weir_types::event_time::SourceUpdate;
use weir_types::ids::{Attempt, ChainId, JobId, SnapshotId, SubtaskId, SubtaskIndex, TaskManagerId, Term};
use weir_types::release::RELEASE;
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error};

use super::leader::{HEARTBEAT_MS, SILENCE_MS};
use super::subtask::{Outcome, Role, Subtask, Sums};
use super::world::{Planted, World};
use weir_coordination::checkpoint::SubtaskKey;
use writes::Write;

/// Messages kept for the next session.
const UNSENT_MAX: usize = 256;

/// A simulated TaskManager process.
pub(super) struct TaskManager {
    pub(super) id: TaskManagerId,
    pub(super) slots: u32,
    term: Term,
    fences: BTreeMap<JobId, Attempt>,
    attempts: BTreeMap<JobId, Running>,
    waiting: BTreeMap<JobId, Box<Deployment>>,
    /// Subtasks that keep running while their job restarts, and the attempt that adopts them.
    retained: BTreeMap<JobId, (Attempt, BTreeSet<SubtaskKey>)>,
    pub(super) session: Option<u64>,
    pub(super) connecting: bool,
    pub(super) heard_at: u64,
    heartbeat_at: u64,
    /// The time until which the process is paused.
    pub(super) paused_until: u64,
    pub(super) unsent: VecDeque<FromTaskManager>,
    /// Files being written, by snapshot and original subtask id.
    writes: BTreeMap<(SnapshotId, SubtaskId), Write>,
    /// The final subtask statuses of attempts that no leader has released.
    over: BTreeMap<(JobId, Attempt), Vec<SubtaskStatus>>,
    /// Failed snapshots, for which no new write may start.
    failed: BTreeSet<SnapshotId>,
}

struct Running {
    attempt: Attempt,
    /// The subtasks, keyed by their ids in this attempt. Each keeps its original id internally.
    subtasks: BTreeMap<SubtaskId, Subtask>,
}

impl TaskManager {
    pub(super) fn new(id: TaskManagerId, slots: u32) -> Self {
        Self {
            id,
            slots,
            term: Term(0),
            fences: BTreeMap::new(),
            attempts: BTreeMap::new(),
            waiting: BTreeMap::new(),
            retained: BTreeMap::new(),
            session: None,
            connecting: false,
            heard_at: 0,
            heartbeat_at: 0,
            paused_until: 0,
            unsent: VecDeque::new(),
            writes: BTreeMap::new(),
            over: BTreeMap::new(),
            failed: BTreeSet::new(),
        }
    }

    /// Returns the registration message.
    pub(super) fn registration(&self) -> Registration {
        let subtasks = self.attempts.values().flat_map(|running| &running.subtasks);
        let here = subtasks.map(|(id, task)| SubtaskStatus::new(id.clone(), task.state.clone()));
        let waiting = self.waiting.values().flat_map(|waiting| self.placed_here(waiting));
        let waiting = waiting.map(|subtask| SubtaskStatus::new(subtask, SubtaskState::Starting));
        let over = self.over.values().flatten().cloned();
        Registration {
            cluster: None,
            task_manager: self.id.clone(),
            data_address: self.id.to_string(),
            http_address: String::new(),
            slots: self.slots,
            process_id: 1,
            running: here.chain(waiting).chain(over).collect(),
            release: RELEASE.to_owned(),
        }
    }

    fn progress(&self, world: &World) -> Vec<SubtaskProgress> {
        let progress = |(id, task): (&SubtaskId, &Subtask)| SubtaskProgress {
            subtask: id.clone(),
            rows_in: if world.planted == Planted::UncountedRows { 0 } else { task.rows() },
            rows_out: 0,
            late_rows: 0,
            watermark_ms: i64::MIN,
            state_bytes: 0,
            spill: Default::default(),
            lag: None,
            load: None,
            splits: Vec::new(),
            warnings: Vec::new(),
        };
        self.attempts.values().flat_map(|running| &running.subtasks).map(progress).collect()
    }

    fn placed_here(&self, deployment: &Deployment) -> Vec<SubtaskId> {
        let here = deployment.placements.iter().filter(|placement| placement.task_manager == self.id);
        let job = &deployment.job;
        let attempt = deployment.attempt;
        here.map(|at| SubtaskId { job: job.clone(), chain: at.chain, index: at.index, attempt }).collect()
    }

    fn say(&mut self, message: FromTaskManager) {
        self.unsent.push_back(message);
        if self.unsent.len() > UNSENT_MAX {
            self.unsent.pop_front();
        }
    }

    fn say_status(&mut self, subtask: SubtaskId, state: SubtaskState) {
        self.say(FromTaskManager::Status(SubtaskStatus::new(subtask, state)));
    }

    /// Records a leader's term. Returns `false` if it is stale.
    pub(super) fn enter_term(&mut self, term: Term) -> bool {
        let counts = term >= self.term;
        self.term = self.term.max(term);
        counts
    }

    /// Executes a command.
    pub(super) fn on_command(&mut self, world: &mut World, command: ToTaskManager) {
        let term = match &command {
            ToTaskManager::Registered(registered) => registered.term,
            ToTaskManager::Deploy(deployment) => deployment.term,
            ToTaskManager::Cancel(CancelAttempt { term, .. })
            | ToTaskManager::Retain(RetainSubtasks { term, .. })
            | ToTaskManager::Trigger(TriggerBarrier { term, .. })
            | ToTaskManager::AddSplits(AddSplits { term, .. })
            | ToTaskManager::SourceUpdate(SourceUpdate { term, .. })
            | ToTaskManager::MemoryShares(MemoryShares { term, .. })
            | ToTaskManager::PauseTtl(PauseTtl { term, .. })
            | ToTaskManager::ReleaseInput(ReleaseInput { term, .. })
            | ToTaskManager::Finish(FinishAttempt { term, .. })
            | ToTaskManager::SnapshotOutcome(SnapshotOutcome { term, .. })
            | ToTaskManager::Grant(Grant { term, .. })
            | ToTaskManager::Heartbeat(term) => *term,
        };
        if !self.enter_term(term) {
            world.seen("a command of an old term is refused");
            return;
        }
        match command {
            ToTaskManager::Registered(_) | ToTaskManager::Heartbeat(_) => {}
            ToTaskManager::Retain(retain) => self.retain(world, retain),
            ToTaskManager::Deploy(deployment) => self.deploy(world, deployment),
            ToTaskManager::Cancel(cancel) => self.cancel(world, &cancel.job, cancel.attempt),
            ToTaskManager::Trigger(trigger) => self.trigger(&trigger.job, trigger.attempt, trigger.barrier),
            ToTaskManager::AddSplits(added) => self.add_splits(world, &added),
            ToTaskManager::MemoryShares(_)
            | ToTaskManager::PauseTtl(_)
            | ToTaskManager::ReleaseInput(_)
            | ToTaskManager::SourceUpdate(_) => {}
            ToTaskManager::Finish(finish) => self.finish(world, &finish.job, finish.attempt),
            ToTaskManager::SnapshotOutcome(outcome) => self.outcome(world, outcome),
            ToTaskManager::Grant(grant) => {
                let task = self.attempts.get(&grant.subtask.job).and_then(|job| job.subtasks.get(&grant.subtask));
                let own = task.map_or(grant.subtask, |task| task.id.clone());
                let key = (grant.snapshot, own);
                let Some(write) = self.writes.get_mut(&key).filter(|write| !write.granted) else { return };
                if grant.bytes >= write.bytes.len() as u64 {
                    write.granted = true;
                    self.proceed(world, key);
                }
            }
        }
    }

    fn deploy(&mut self, world: &mut World, deployment: Box<Deployment>) {
        let job = deployment.job.clone();
        let attempt = deployment.attempt;
        let takes_over = self.retained.get(&job).is_some_and(|(by, _)| *by == attempt);
        let known = self.attempts.get(&job).is_some_and(|running| running.attempt == attempt && !takes_over)
            || self.waiting.get(&job).is_some_and(|waiting| waiting.attempt == attempt);
        if known {
            return;
        }
        if self.fences.get(&job).is_some_and(|fence| attempt <= *fence) {
            world.seen("a deployment of an attempt that is over is refused");
            for subtask in self.placed_here(&deployment) {
                self.say_status(subtask, SubtaskState::Failed(Error::fenced("the attempt is over")));
            }
            return;
        }
        self.fences.insert(job.clone(), attempt);
        self.over.retain(|(of, _), _| *of != job);
        if let Some(replaced) = self.waiting.insert(job.clone(), deployment) {
            for subtask in self.placed_here(&replaced) {
                self.say_status(subtask, SubtaskState::Cancelled);
            }
        }
        if !takes_over {
            self.stop_running(world, &job, |_| true);
        }
        self.start_waiting(world, &job);
    }

    fn start_waiting(&mut self, world: &mut World, job: &JobId) {
        let Some(attempt) = self.waiting.get(job).map(|waiting| waiting.attempt) else { return };
        if self.attempts.get(job).is_some_and(|running| running.subtasks.keys().any(|id| id.attempt != attempt)) {
            return;
        }
        let Some(deployment) = self.waiting.remove(job) else { return };
        let transactional = world.jobs[job].transactional;
        let mut subtasks = self.attempts.remove(job).map(|running| running.subtasks).unwrap_or_default();
        let retained = self.retained.remove(job).filter(|(by, _)| *by == attempt);
        let retained = retained.map(|(_, subtasks)| subtasks).unwrap_or_default();
        for id in self.placed_here(&deployment) {
            if retained.contains(&(id.chain, id.index)) {
                let gone = || SubtaskState::Failed(Error::unavailable("it has ended before it could be taken over"));
                let state = subtasks.get(&id).map_or_else(gone, |task| task.state.clone());
                self.say_status(id, state);
                continue;
            }
            self.say_status(id.clone(), SubtaskState::Starting);
            let mut subtask = Subtask::new(id.clone(), &deployment, transactional);
            if world.is_wide {
                subtask.peers = id.index.0..id.index.0 + 1;
            }
            subtasks.insert(id.clone(), subtask);
            let delay = world.work_delay();
            let manager = self.id.clone();
            let restore = deployment.restore.clone();
            world.after(delay, move |world| {
                world.with_manager(&manager, |manager, world| manager.start(world, &id, restore.as_ref()));
            });
        }
        if !subtasks.is_empty() {
            self.attempts.insert(job.clone(), Running { attempt, subtasks });
        }
    }

    /// Keeps only the given subtasks of a job running, for the given attempt.
    fn retain(&mut self, world: &mut World, RetainSubtasks { job, attempt, subtasks, .. }: RetainSubtasks) {
        if self.fences.get(&job).is_some_and(|fence| attempt < *fence) {
            return;
        }
        let before = self.attempts.get(&job).map(|running| running.attempt);
        let takes_over = before.is_some_and(|before| attempt == before || attempt == before.next());
        let stays =
            |id: &SubtaskId| takes_over && Some(id.attempt) == before && subtasks.contains(&(id.chain, id.index));
        self.stop_running(world, &job, |id| !stays(id));
        if let Some(running) = self.attempts.get_mut(&job) {
            let named = |(id, task)| (if stays(&id) { SubtaskId { attempt, ..id } } else { id }, task);
            running.subtasks = std::mem::take(&mut running.subtasks).into_iter().map(named).collect();
            running.attempt = attempt;
        }
        if before != Some(attempt) {
            self.retained.insert(job, (attempt, subtasks));
        }
    }

    /// Maps a subtask's original id to its id in the current attempt.
    fn named(&self, own: &SubtaskId) -> SubtaskId {
        let running = self.attempts.get(&own.job);
        let found = running.and_then(|running| running.subtasks.iter().find(|(_, task)| task.id == *own));
        found.map_or_else(|| own.clone(), |(id, _)| id.clone())
    }

    /// Starts a connected subtask and loads its state.
    fn start(&mut self, world: &mut World, id: &SubtaskId, restore: Option<&weir_types::deployment::Restore>) {
        let Some(task) = self.attempts.get_mut(&id.job).and_then(|running| running.subtasks.get_mut(id)) else {
            return;
        };
        if let (Role::Sink(sink), Some(restore)) = (&mut task.role, restore) {
            for file in restore.operators.iter().flat_map(|operator| &operator.files) {
                let Some(bytes) = world.storage.read(&restore.directory, &file.path) else {
                    // Fatal for a job, unless the attempt is over already.
                    let error = Error::not_found(format!("{}/{} is gone", restore.directory, file.path));
                    return self.end(world, id, SubtaskState::Failed(error));
                };
                let all: Sums = serde_json::from_slice(&bytes).unwrap();
                sink.sums.extend(all.into_iter().filter(|(key, _)| key % task.parallelism == id.index.0));
            }
        }
        task.state = SubtaskState::Running;
        self.say_status(id.clone(), SubtaskState::Running);
    }

    /// Cancels subtasks of a job. They keep running until the cancellation reaches them.
    fn stop_running(&mut self, world: &mut World, job: &JobId, which: impl Fn(&SubtaskId) -> bool) {
        let Some(running) = self.attempts.get_mut(job) else { return };
        for (_, task) in running.subtasks.iter_mut().filter(|(id, task)| which(id) && !task.cancelled) {
            task.cancelled = true;
            let delay = world.work_delay();
            let manager = self.id.clone();
            let own = task.id.clone();
            world.after(delay, move |world| {
                world.with_manager(&manager, |manager, world| manager.end(world, &own, SubtaskState::Cancelled));
            });
        }
    }

    /// Handles the end of the subtask whose original id is `own`.
    pub(super) fn end(&mut self, world: &mut World, own: &SubtaskId, state: SubtaskState) {
        let id = self.named(own);
        let Some(running) = self.attempts.get_mut(&id.job) else { return };
        let Some(task) = running.subtasks.remove(&id) else { return };
        // An error after cancellation is not a failure.
        let state = match state {
            SubtaskState::Failed(_) if task.cancelled => SubtaskState::Cancelled,
            state => state,
        };
        if !task.cancelled {
            let status = SubtaskStatus::new(id.clone(), state.clone());
            self.over.entry((id.job.clone(), id.attempt)).or_default().push(status);
        }
        if running.subtasks.is_empty() {
            self.attempts.remove(&id.job);
        }
        for key in self.writes.keys().filter(|(_, of)| *of == task.id).cloned().collect::<Vec<_>>() {
            self.give_up(world, &key);
        }
        self.say_status(id.clone(), state);
        self.start_waiting(world, &id.job);
    }

    fn cancel(&mut self, world: &mut World, job: &JobId, attempt: Attempt) {
        let fence = self.fences.entry(job.clone()).or_insert(attempt);
        *fence = attempt.max(*fence);
        self.over.retain(|(of, over), _| of != job || *over > attempt);
        if self.waiting.get(job).is_some_and(|waiting| waiting.attempt <= attempt)
            && let Some(waiting) = self.waiting.remove(job)
        {
            for subtask in self.placed_here(&waiting) {
                self.say_status(subtask, SubtaskState::Cancelled);
            }
        }
        if self.attempts.get(job).is_some_and(|running| running.attempt <= attempt) {
            self.stop_running(world, job, |_| true);
        }
    }

    fn trigger(&mut self, job: &JobId, attempt: Attempt, barrier: Barrier) {
        let Some(running) = self.attempts.get_mut(job).filter(|running| running.attempt == attempt) else {
            let subtask = SubtaskId { job: job.clone(), chain: ChainId(0), index: SubtaskIndex(0), attempt };
            let error = Error::new(Code::FailedPrecondition, "the attempt does not run here");
            let snapshot = barrier.snapshot;
            let barrier = barrier.id;
            return self.say(FromTaskManager::SnapshotDeclined(SnapshotDeclined { subtask, barrier, snapshot, error }));
        };
        for task in running.subtasks.values_mut() {
            if let Role::Source(source) = &mut task.role {
                source.barriers.push_back(barrier.clone());
            }
        }
    }

    fn add_splits(&mut self, world: &mut World, AddSplits { job, attempt, splits, are_held, .. }: &AddSplits) {
        let Some(running) = self.attempts.get_mut(job).filter(|running| running.attempt == *attempt) else { return };
        world.seen("new splits come");
        for (id, task) in &mut running.subtasks {
            if let Role::Source(source) = &mut task.role {
                let own = splits.iter().filter(|split| split.index == id.index);
                source.add(own.map(|split| split.position.clone()), *are_held);
            }
        }
    }

    fn finish(&mut self, world: &mut World, job: &JobId, attempt: Attempt) {
        let Some(running) = self.attempts.get_mut(job).filter(|running| running.attempt == attempt) else { return };
        for task in running.subtasks.values_mut() {
            if let Role::Source(source) = &mut task.role {
                source.end(world, &task.id, task.peers.clone());
            }
        }
    }

    fn outcome(&mut self, world: &mut World, outcome: SnapshotOutcome) {
        let SnapshotOutcome { job, attempt, barrier, snapshot, failure, .. } = outcome;
        if failure.is_none() {
            let complete = world.history.lock().completed.contains(&snapshot);
            assert!(complete, "{} is told that {snapshot} is complete, which the log does not say", self.id);
        }
        let mut broken = Vec::new();
        if let Some(running) = self.attempts.get_mut(&job).filter(|running| running.attempt == attempt) {
            for task in running.subtasks.values_mut() {
                match (&mut task.role, &failure) {
                    (Role::Sink(sink), None) => sink.committed(barrier),
                    (Role::Sink(sink), Some(_)) => sink.forget(barrier),
                    (Role::Source(source), _) => {
                        let heard = source.hear(world, &task.id, task.peers.clone(), (barrier, failure.is_none()));
                        broken.extend(heard.err().map(|error| (task.id.clone(), error)));
                    }
                }
            }
        }
        for (id, error) in broken {
            self.end(world, &id, SubtaskState::Failed(error));
        }
        if failure.is_some() {
            for key in self.writes.keys().filter(|(of, _)| *of == snapshot).cloned().collect::<Vec<_>>() {
                self.give_up(world, &key);
            }
            self.failed.insert(snapshot.clone());
            self.say(FromTaskManager::WritersStopped(WritersStopped { job, attempt, snapshot }));
        }
    }

    /// Runs one tick, in which every subtask may take a step.
    pub(super) fn tick(&mut self, world: &mut World) {
        if world.now < self.paused_until {
            return;
        }
        let ids: Vec<SubtaskId> = self.attempts.values().flat_map(|running| running.subtasks.keys().cloned()).collect();
        for id in ids {
            if world.random.chance(300) {
                continue;
            }
            let Some(task) = self.attempts.get_mut(&id.job).and_then(|running| running.subtasks.get_mut(&id)) else {
                continue;
            };
            if task.state != SubtaskState::Running {
                continue;
            }
            let outcome = task.step(world);
            let own = task.id.clone();
            match outcome {
                Outcome::Nothing => {}
                Outcome::Finished => self.end(world, &own, SubtaskState::Finished),
                Outcome::Failed(error) => self.end(world, &own, SubtaskState::Failed(error)),
                Outcome::Frozen(barrier, part) => self.frozen(world, own, barrier, part),
            }
        }
        if self.session.is_some() {
            if self.heartbeat_at <= world.now {
                self.heartbeat_at = world.now + HEARTBEAT_MS;
                self.say(FromTaskManager::Heartbeat(self.progress(world)));
            }
            if world.now > self.heard_at + SILENCE_MS {
                world.seen("a TaskManager gives up a silent leader");
                self.session = None;
            }
        }
        if let Some(session) = self.session {
            for message in self.unsent.drain(..) {
                world.send_up(session, message);
            }
        }
    }

    /// Returns an arbitrary running subtask, if any.
    pub(super) fn any_subtask(&self) -> Option<SubtaskId> {
        self.attempts.values().flat_map(|running| running.subtasks.keys()).next().cloned()
    }

    /// Attempts that run here.
    pub(super) fn runs(&self) -> BTreeSet<(JobId, Attempt)> {
        self.attempts.iter().map(|(job, running)| (job.clone(), running.attempt)).collect()
    }
}
