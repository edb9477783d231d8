//! The scheduler, which places subtasks on TaskManagers and decides how a job reacts when its subtasks fail.
//!
//! [`Scheduler`] takes events and returns actions. Invariants:
//!
//! - A slot runs the subtasks of only one attempt.
//! - An attempt is deployed only after every subtask of the previous attempt has ended, been lost, or been abandoned.
//! - A job that has ended, or whose stop has completed, is never deployed again.
//! - A new leader does not stop subtasks that can continue (see [`execution::adoption`]).

mod agenda;
mod claims;
mod execution;
mod pacing;
mod rebalancing;
mod regions;
mod restart;
mod scaling;
mod slots;

use std::collections::{BTreeMap, BTreeSet};

use weir_types::control::SubtaskStatus;
use weir_types::deployment::{Placement, SplitAssignment};
use weir_types::error::Facts;
use weir_types::graph::JobGraph;
use weir_types::ids::{Attempt, ChainId, JobId, OperatorUid, Parallelism, SubtaskId, SubtaskIndex, TaskManagerId};
use weir_types::job::{JobChange, JobFailure, JobState};
use weir_types::restart::RestartStrategy;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Code, Error};

use crate::checkpoint::SubtaskKey;
use crate::watched::Watched;
use agenda::Agenda;
use claims::Claims;
use execution::{Cause, Execution};
use pacing::Pacing;
use rebalancing::Rebalancing;
pub use regions::Link;
pub use slots::{Homes, Occupied, Slots, SlotsOf};

/// The scheduler's timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// How long to wait for cancelled subtasks to report their end before abandoning them.
    pub cancel_timeout_ms: u64,
    /// How long TaskManagers have to register with a new JobManager before their subtasks are considered lost.
    pub recovery_wait_ms: u64,
    /// How long a job waits for slots before it starts with a lower parallelism, if it allows that.
    pub resource_wait_ms: u64,
    /// How long free slots must remain available before a job below its target parallelism is restarted to use them.
    pub resource_stabilization_ms: u64,
    /// How long after a registration the displaced jobs spread out again, or `None` if they stay where they are.
    pub rebalance_delay_ms: Option<u64>,
}

/// The scheduler's description of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobPlan {
    /// The job.
    pub job: JobId,
    /// The chains, each with its maximum parallelism. `None` means that the chain uses the job's parallelism.
    pub chains: Vec<(ChainId, Option<Parallelism>)>,
    /// The target parallelism.
    pub parallelism: Parallelism,
    /// The lowest parallelism that the job accepts while slots are missing, or `None` to wait for all slots.
    pub parallelism_min: Option<Parallelism>,
    /// The chains that start with a source.
    pub sources: BTreeSet<ChainId>,
    /// The exchanges between chains, which determine the failover regions.
    pub links: Vec<Link>,
    /// The restart strategy.
    pub restart: RestartStrategy,
    /// The state that a previous JobManager left, or `None` for a new job.
    pub recovered: Option<Recovered>,
    /// A job whose subtasks must end before this job is deployed, because both write to the same tables.
    pub predecessor: Option<JobId>,
    /// Whether the job keeps running after its input has ended, because its checkpoints have rows that users read.
    pub outlives_input: bool,
}

/// A job as an earlier JobManager left it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Its state.
    pub state: JobState,
    /// The latest committed attempt.
    pub attempt: Attempt,
    /// The latest attempt that is known to have been tried. It is higher than `attempt` if its preparation failed.
    pub tried: Attempt,
    /// The parallelism of `attempt`.
    pub parallelism: Parallelism,
    /// The subtask placements of `attempt`.
    pub placements: Vec<Placement>,
    /// Whether a stop's savepoint is complete.
    pub stopped: bool,
    /// The total number of failures.
    pub failures: u32,
    /// The times of the recorded failures, oldest first.
    pub failed_at: Vec<Millis>,
}

impl JobPlan {
    /// Creates the plan of a job graph. The target `parallelism` may differ from the graph's current one.
    pub fn new(job: JobId, graph: &JobGraph, parallelism: Parallelism, recovered: Option<Recovered>) -> Self {
        let chains = graph.chains();
        let fed = graph.edges.iter().map(|edge| edge.to).collect::<BTreeSet<_>>();
        Self {
            job,
            chains: chains.iter().map(|chain| (chain.id, graph.parallelism_max(&chain.operators))).collect(),
            parallelism,
            parallelism_min: graph.options.parallelism_min,
            sources: chains
                .iter()
                .filter(|chain| chain.operators.first().is_some_and(|head| !fed.contains(head)))
                .map(|chain| chain.id)
                .collect(),
            links: regions::links(graph),
            restart: graph.options.restart.clone(),
            recovered,
            predecessor: None,
            outlives_input: weir_types::materialized::has_tables(graph),
        }
    }
}

/// An input to the scheduler.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A TaskManager has registered with the complete list of its subtasks, including those that ended while it was
    /// disconnected.
    TaskManagerJoined(SlotsOf, Vec<SubtaskStatus>),
    /// A TaskManager is disconnected or shutting down. It gets no new subtasks, but its current ones keep running.
    TaskManagerAway(TaskManagerId),
    /// A TaskManager was declared lost.
    TaskManagerLost(TaskManagerId, Error),
    /// A job was accepted, or recovered.
    Submitted(JobPlan),
    /// An update has changed a job's graph, so all of its subtasks must restart.
    Replanned(JobPlan),
    /// The attempt was committed and is being deployed.
    Deployed(JobId, Attempt),
    /// A subtask has changed its state.
    Status(SubtaskStatus),
    /// An attempt has failed for a reason outside its subtasks.
    Broken(JobId, Attempt, Error),
    /// An attempt could not be prepared. A retryable error does not count as a failure: the job waits for the
    /// unavailable service.
    Unprepared(JobId, Attempt, Error),
    /// The attempt must be replaced by a new one, which does not count as a failure.
    Resumed(JobId, Attempt, Error),
    /// The job has a new target parallelism and a snapshot to restart from, so its next attempt starts now.
    Rescale(JobId, Parallelism),
    /// The checkpoint that [`Action::Grow`] requested is complete. The next attempt starts now, with as many subtasks
    /// as the slots allow.
    Grow(JobId, Attempt),
    /// The checkpoint for a scale-up has failed. The scale-up is retried later.
    NotGrown(JobId, Attempt),
    /// The attempt must move to other TaskManagers, which does not count as a failure.
    Relocate(JobId, Attempt),
    /// The job of the last [`Action::Rebalance`] stays where it is.
    NotRebalanced,
    /// A user has cancelled the job.
    Cancel(JobId),
    /// The log has recorded that the job fails or is suspended. Its attempt is cancelled, and no further change of the
    /// job is reported.
    Failed(JobId, Error),
    /// A stop with savepoint begins.
    Stop(JobId),
    /// The stop was abandoned, and the job keeps running.
    StopAbandoned(JobId),
    /// The stop's savepoint is complete: whatever happens, the job never restarts.
    StopCompleted(JobId),
    /// The attempt has completed a snapshot, so a restart would begin at a later point.
    Progressed(JobId, Attempt),
    /// Time has passed.
    Tick,
}

/// An action that the scheduler's caller must execute.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Commit and deploy an attempt; failure to do so is reported as [`Event::Broken`].
    StartAttempt(JobId, Attempt, Vec<Placement>),
    /// Tell TaskManagers to stop an attempt and any lower one.
    CancelAttempt(JobId, Attempt, Vec<TaskManagerId>),
    /// Tell TaskManagers to stop an attempt and any lower one, except for these subtasks, which are outside the failed
    /// regions.
    RetainSubtasks(JobId, Attempt, BTreeSet<SubtaskKey>, Vec<TaskManagerId>),
    /// Every source subtask is drained: let the attempt end.
    FinishAttempt(JobId, Attempt),
    /// Commit a change of the job's state.
    ChangeJob(JobId, JobChange, Option<Box<JobFailure>>),
    /// The job is about to be rescaled, because more slots are available or it exceeds its target parallelism. Take a
    /// checkpoint to limit reprocessing, and respond with [`Event::Grow`] or [`Event::NotGrown`].
    Grow(JobId, Attempt),
    /// The job should move to less busy TaskManagers. Take a checkpoint that pauses its sources, and respond with
    /// [`Event::Relocate`] or [`Event::NotRebalanced`].
    Rebalance(JobId, Attempt),
    /// All subtasks of an attempt started by a previous JobManager have registered, so the attempt continues.
    Adopted(JobId, Attempt),
    /// All subtasks of the attempt are running.
    AttemptRunning(JobId, Attempt),
    /// The attempt is over.
    AttemptEnded(JobId, Attempt, Error),
}

/// The state machine that schedules all jobs onto the cluster's slots.
#[derive(Debug)]
pub struct Scheduler {
    config: Config,
    slots: Slots,
    jobs: Watched<Execution>,
    agenda: Agenda,
    pacing: Pacing,
    /// Whether `pacing` has delayed a job that is ready.
    has_delayed_jobs: bool,
    rebalancing: Rebalancing,
    /// The next submission number. Waiting jobs are served in this order.
    next_order: u64,
}

impl Scheduler {
    /// Creates a scheduler without jobs or TaskManagers.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            slots: Slots::default(),
            jobs: Watched::default(),
            agenda: Agenda::default(),
            pacing: Pacing::default(),
            has_delayed_jobs: false,
            rebalancing: Rebalancing::default(),
            next_order: 0,
        }
    }

    /// Handles an event and returns the actions to execute, in order.
    pub fn on_event(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let mut out = Vec::new();
        self.pacing.advance(now);
        match event {
            Event::TaskManagerJoined(slots, running) => self.joined(now, slots, running, &mut out),
            Event::TaskManagerAway(id) => self.slots.leave_out(&id),
            Event::TaskManagerLost(id, error) => {
                self.slots.remove(&id);
                self.pacing.on_lost(now, id.clone());
                // The claims of its jobs now rank lower.
                self.agenda.has_new_slots = true;
                for (_, execution) in self.jobs.iter_mut() {
                    execution.task_manager_lost(now, self.config, &id, &error, &mut out);
                }
            }
            Event::Submitted(plan) => {
                let order = self.next_order;
                self.next_order += 1;
                let job = plan.job.clone();
                let execution = Execution::new(now, self.config, order, plan, &mut out);
                self.jobs.insert(job, execution);
            }
            Event::Replanned(plan) => {
                self.with(&plan.job.clone(), |execution, config| execution.replan(now, config, plan, &mut out));
            }
            Event::Deployed(job, attempt) => {
                if let Some(execution) = self.jobs.get_mut(&job).filter(|execution| execution.attempt() == attempt) {
                    execution.deployed();
                }
            }
            Event::Status(status) => {
                if let Some(execution) = self.jobs.get_mut(&status.subtask.job) {
                    execution.status(now, self.config, status, &mut out);
                }
            }
            Event::Broken(job, attempt, error) => {
                if let Some(execution) = self.jobs.get_mut(&job).filter(|execution| execution.attempt() == attempt) {
                    execution.broken(now, self.config, Cause::outside(error), &mut out);
                }
            }
            Event::Unprepared(job, attempt, error) => {
                if let Some(execution) = self.jobs.get_mut(&job).filter(|execution| execution.attempt() == attempt) {
                    execution.broken(now, self.config, Cause::unprepared(error), &mut out);
                }
            }
            Event::Resumed(job, attempt, error) => {
                if let Some(execution) = self.jobs.get_mut(&job).filter(|execution| execution.attempt() == attempt) {
                    execution.resume(now, self.config, error, &mut out);
                }
            }
            Event::Rescale(job, parallelism) => {
                self.with(&job, |execution, config| execution.rescale(now, config, Some(parallelism), &mut out));
            }
            Event::Grow(job, attempt) => {
                let slots = self.slots_within_reach(&job);
                if let Some(execution) = self.jobs.get_mut(&job).filter(|execution| execution.attempt() == attempt) {
                    execution.grow_into(now, self.config, slots, &mut out);
                }
            }
            Event::NotGrown(job, attempt) => {
                if let Some(execution) = self.jobs.get_mut(&job).filter(|execution| execution.attempt() == attempt) {
                    execution.did_not_grow();
                }
            }
            Event::Relocate(job, attempt) => {
                self.with(&job, |execution, config| execution.relocate(now, config, attempt, &mut out))
            }
            Event::NotRebalanced => self.rebalancing.moving = None,
            Event::Cancel(job) => self.with(&job, |execution, config| execution.cancel(now, config, &mut out)),
            Event::Failed(job, error) => {
                self.with(&job, |execution, config| execution.failed(now, config, error, &mut out))
            }
            Event::Stop(job) => self.with(&job, |execution, _| execution.change(JobChange::Stop, None, &mut out)),
            Event::StopAbandoned(job) => self.with(&job, |execution, _| execution.stop_abandoned(now, &mut out)),
            Event::StopCompleted(job) => {
                self.with(&job, |execution, config| execution.stop_completed(now, config, &mut out))
            }
            Event::Progressed(job, attempt) => {
                if let Some(execution) = self.jobs.get_mut(&job).filter(|execution| execution.attempt() == attempt) {
                    execution.progressed();
                }
            }
            Event::Tick => {
                for job in self.agenda.deadlines.due(now) {
                    self.with(&job, |execution, config| execution.tick(now, config, &mut out));
                }
            }
        }
        let changed = self.note_changes(now);
        self.deploy(now, &changed, &mut out);
        self.grow(now, &mut out);
        self.rebalance(now, &mut out);
        self.note_changes(now);
        out
    }

    /// Updates the agenda, and drops the jobs that have fully ended. Returns the jobs that may have changed.
    fn note_changes(&mut self, now: Millis) -> BTreeSet<JobId> {
        let changed = self.jobs.take_changed();
        for job in &changed {
            if self.state(job) != Some(JobState::Starting) {
                self.pacing.end_start(job);
            }
            if self.jobs.get(job).is_some_and(Execution::is_over) {
                self.jobs.remove(job);
                self.rebalancing.displaced.remove(job);
                // The job's successor may be waiting for it.
                self.agenda.has_new_slots = true;
            }
            self.agenda.note(now, self.config, job, self.jobs.get(job));
        }
        self.jobs.take_changed();
        changed
    }

    /// Returns the earliest time at which [`Event::Tick`] can have an effect.
    pub fn next_deadline(&self) -> Option<Millis> {
        let admission = self.pacing.next_deadline().filter(|_| self.has_delayed_jobs);
        [self.agenda.deadlines.next(), admission, self.rebalancing.due].into_iter().flatten().min()
    }

    /// The state of a job that has not ended.
    pub fn state(&self, job: &JobId) -> Option<JobState> {
        self.jobs.get(job).map(Execution::state)
    }

    /// The newest attempt of a job that has not ended.
    pub fn attempt(&self, job: &JobId) -> Option<Attempt> {
        self.jobs.get(job).map(Execution::attempt)
    }

    /// Returns whether an attempt should still run. It may have been cancelled or have failed while it was prepared.
    pub(crate) fn wants(&self, job: &JobId, attempt: Attempt) -> bool {
        self.jobs.get(job).is_some_and(|execution| execution.wants(attempt))
    }

    /// The parallelism of a job's newest attempt.
    pub fn parallelism(&self, job: &JobId) -> Option<Parallelism> {
        self.jobs.get(job).map(Execution::parallelism)
    }

    /// Returns the number of slots available to a job: its own and the free ones.
    pub fn slots_within_reach(&self, job: &JobId) -> usize {
        let own = self.jobs.get(job).into_iter().flat_map(Execution::slots);
        let own: BTreeSet<_> = own.filter(|(on, _)| !self.slots.is_of_other_release(on)).collect();
        own.len() + self.slots_available(job)
    }

    /// The TaskManagers that a job's attempt runs on.
    pub fn task_managers_of(&self, job: &JobId) -> BTreeSet<TaskManagerId> {
        self.jobs.get(job).map(Execution::task_managers).unwrap_or_default()
    }

    /// Returns whether any subtask of a job runs on a TaskManager of another release.
    pub fn is_on_other_release(&self, job: &JobId) -> bool {
        self.task_managers_of(job).iter().any(|on| self.slots.is_of_other_release(on))
    }

    /// Returns the subtasks that the latest attempt takes over from the previous one instead of starting them.
    pub fn retained_by(&self, job: &JobId) -> BTreeSet<SubtaskKey> {
        self.jobs.get(job).map(Execution::retained).unwrap_or_default()
    }

    /// Returns the name of the state of a subtask of the latest attempt.
    pub fn subtask_state(&self, subtask: &SubtaskId) -> Option<&'static str> {
        self.jobs.get(&subtask.job)?.subtask_state(subtask)
    }

    /// Returns whether a job has never run because there are too few free slots.
    pub fn never_had_slots(&self, job: &JobId) -> bool {
        self.jobs.get(job).is_some_and(|execution| execution.never_had_slots(self.slots_available(job)))
    }

    /// Describes everything that a job is waiting for. Empty if it is running.
    pub fn waiting_for(&self, now: Millis, job: &JobId) -> Vec<String> {
        let Some(execution) = self.jobs.get(job) else { return Vec::new() };
        if let Some(predecessor) = self.ending_predecessor(job) {
            return vec![format!("the subtasks of job {predecessor} to end")];
        }
        let free = self.slots.count_free(&self.agenda.occupied);
        let available = if execution.waits_to_be_deployed() { self.slots_available(job) } else { free };
        let mut waits = execution.waiting_for(now, available, free - available, &self.slots);
        if waits.is_empty() && self.has_delayed_jobs && execution.ready(now) {
            waits.push(self.pacing.describe(now));
        }
        waits
    }

    /// Returns the number of free slots that are not kept for other jobs.
    fn slots_available(&self, job: &JobId) -> usize {
        let free = self.slots.count_free(&self.agenda.occupied);
        let own = self.jobs.get(job).and_then(|execution| execution.claim(&self.slots, free));
        self.claims().available(free, own)
    }

    fn claims(&self) -> Claims {
        let free = self.slots.count_free(&self.agenda.occupied);
        Claims::of(self.agenda.waiting.iter().filter_map(|job| self.jobs.get(job)?.claim(&self.slots, free)))
    }

    /// Returns the number of slots on which subtasks can be placed, whether or not they are free.
    pub fn slots_total(&self) -> usize {
        self.slots.total()
    }

    /// Returns the number of free slots of a TaskManager.
    pub fn slots_free(&self, task_manager: &TaskManagerId) -> u32 {
        self.slots.count_free_on(task_manager, &self.agenda.occupied) as u32
    }

    /// Returns a job's predecessor if it still has subtasks.
    fn ending_predecessor(&self, job: &JobId) -> Option<&JobId> {
        self.jobs.get(job)?.predecessor().filter(|predecessor| self.jobs.contains_key(predecessor))
    }

    fn with(&mut self, job: &JobId, act: impl FnOnce(&mut Execution, Config)) {
        if let Some(execution) = self.jobs.get_mut(job) {
            act(execution, self.config);
        }
    }

    fn joined(&mut self, now: Millis, slots: SlotsOf, has: Vec<SubtaskStatus>, out: &mut Vec<Action>) {
        let task_manager = slots.id.clone();
        self.slots.insert(slots);
        self.pacing.on_registered(now, &task_manager, !has.is_empty());
        self.plan_rebalancing(now);
        self.agenda.has_new_slots = true;
        let mut of_jobs: BTreeMap<JobId, Vec<SubtaskStatus>> = BTreeMap::new();
        for status in has {
            of_jobs.entry(status.subtask.job.clone()).or_default().push(status);
        }
        let stop = |job, attempt| Action::CancelAttempt(job, attempt, vec![task_manager.clone()]);
        for (job, execution) in self.jobs.iter_mut() {
            let statuses = of_jobs.remove(job).unwrap_or_default();
            let stray = execution.registered(now, self.config, &task_manager, statuses, out);
            out.extend(stray.map(|attempt| stop(job.clone(), attempt)));
        }
        // Cancel the subtasks of ended or unknown jobs.
        for (job, statuses) in of_jobs {
            let stray = statuses.iter().map(|status| status.subtask.attempt).max();
            out.extend(stray.map(|attempt| stop(job, attempt)));
        }
    }

    /// Deploys the ready jobs that fit into the free slots. Only the `changed` jobs are considered, unless slots have
    /// been freed.
    fn deploy(&mut self, now: Millis, changed: &BTreeSet<JobId>, out: &mut Vec<Action>) {
        let place = |job: &JobId| Some((self.jobs.get(job)?.order(), job.clone()));
        let task_managers = self.slots.usable().count();
        if self.has_delayed_jobs && !self.pacing.admits(task_managers) {
            return;
        }
        let reviews_all = std::mem::take(&mut self.agenda.has_new_slots) | std::mem::take(&mut self.has_delayed_jobs);
        let ready: BTreeSet<(u64, JobId)> = match reviews_all {
            true => self.agenda.ready.clone(),
            false => changed.iter().filter_map(place).filter(|place| self.agenda.ready.contains(place)).collect(),
        };
        let mut claims = if ready.is_empty() { Claims::default() } else { self.claims() };
        for (_, job) in ready {
            if !self.pacing.admits(task_managers) {
                self.has_delayed_jobs = true;
                return;
            }
            if self.ending_predecessor(&job).is_some() {
                continue;
            }
            let free = self.slots.count_free(&self.agenda.occupied);
            let Some(execution) = self.jobs.get_mut(&job) else { continue };
            let claim = execution.claim(&self.slots, free);
            let free = claims.available(free, claim);
            // The slots of retained subtasks are also available to the job.
            let held = execution.slots_held(&self.slots);
            let Some(parallelism) = execution.fit(now, self.config, free + held) else { continue };
            if execution.is_retaining() && (held == 0 || parallelism != execution.parallelism()) {
                execution.retain_nothing(now, self.config, out);
                continue;
            }
            let chains = execution.chains_at(parallelism);
            let occupied = &self.agenda.occupied;
            if let Some(placements) = self.slots.place(occupied, &chains, execution.held(), execution.homes()) {
                execution.deploy(parallelism, placements, out);
                if let Some(claim) = claim {
                    claims.settle(claim);
                    self.rebalancing.displaced.extend(claim.is_displaced.then(|| job.clone()));
                }
                self.pacing.begin_start(now, job);
                self.note_changes(now);
            }
        }
    }

    /// Offers the free slots to jobs below their target parallelism, unless another job is waiting for slots.
    fn grow(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.agenda.lacking.is_empty() {
            return;
        }
        let total = self.slots.total();
        let waits = |job: &JobId| self.jobs.get(job).is_some_and(|execution| execution.waits_for_slots(total));
        let wanting = self.agenda.waiting.iter().any(waits);
        let mut free = self.claims().available(self.slots.count_free(&self.agenda.occupied), None);
        for (_, job) in self.agenda.lacking.clone() {
            let Some(execution) = self.jobs.get_mut(&job) else { continue };
            // A restart would lose the job's slots on TaskManagers of another release, so wait until those are
            // replaced.
            let stays = execution.slots().any(|(on, _)| self.slots.is_of_other_release(&on));
            let wants = execution.grow(now, self.config, if wanting || stays { 0 } else { free }, out);
            // Slots that one job wants are not offered to the next.
            free = free.saturating_sub(if stays { 0 } else { wants });
        }
    }
}

/// Assigns the splits of a source round-robin: split i goes to subtask `i % parallelism`. Every subtask gets the
/// [listing split](weir_types::listing).
pub fn assign_splits(
    uid: &OperatorUid,
    parallelism: Parallelism,
    splits: impl IntoIterator<Item = SplitPosition>,
) -> Vec<SplitAssignment> {
    let owner = |index: usize| SubtaskIndex((index % parallelism.get() as usize) as u32);
    let mut assigned = Vec::new();
    for (index, position) in splits.into_iter().enumerate() {
        let readers = if position.is_listing() { 0..parallelism.get() as usize } else { index..index + 1 };
        let assign = |index| SplitAssignment { uid: uid.clone(), index: owner(index), position: position.clone() };
        assigned.extend(readers.map(assign));
    }
    assigned
}

/// Returns whether an error would recur after a restart.
fn is_fatal(error: &Error) -> bool {
    match error.facts.as_deref() {
        Some(Facts::RestartableException) => return false,
        Some(Facts::QuotaExceeded(exceeded)) => return exceeded.dimension.is_state(),
        _ => {}
    }
    matches!(
        error.code,
        Code::InvalidArgument
            | Code::InvalidSql
            | Code::Unsupported
            | Code::MalformedRecord
            | Code::NotFound
            | Code::OffsetTruncated
            | Code::Corrupt
            | Code::Unrestorable
            | Code::DuplicateOutput
            | Code::OutputLost
    )
}

/// Returns whether an attempt failed to read its snapshot. The next attempt can fall back to another snapshot, and
/// fails if there is none.
fn is_unreadable_state(error: &Error) -> bool {
    matches!(error.facts.as_deref(), Some(Facts::StateUnreadable { .. }))
}
