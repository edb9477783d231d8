//! The execution of one job: its latest attempt, the state of each subtask, and the handling of failures.

mod adoption;
mod cause;
mod retaining;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_types::Error;
use weir_types::control::SubtaskStatus;
use weir_types::deployment::{Placement, SubtaskState};
use weir_types::ids::{Attempt, ChainId, JobId, Parallelism, SubtaskId, TaskManagerId};
use weir_types::job::{Followed, JobChange, JobFailure, JobState};
use weir_types::spelling::{agreeing, plural};
use weir_types::time::Millis;

use super::claims::Claim;
use super::restart::Restarts;
use super::scaling::Scaling;
use super::{Action, Config, Homes, JobPlan, Slots};
use crate::checkpoint::SubtaskKey;
use adoption::Adoption;
pub(super) use cause::Cause;
use cause::Suspicion;
use retaining::key;

/// The state of a subtask of the latest attempt. It only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Starting,
    Running,
    Drained,
    Finished,
}

#[derive(Debug)]
pub(super) struct Execution {
    plan: JobPlan,
    order: u64,
    state: JobState,
    attempt: Attempt,
    /// The restart strategy and its state.
    restarts: Restarts,
    /// The current and target parallelism.
    scaling: Scaling,
    /// The time since which all subtasks of the attempt have been running.
    running_since: Option<Millis>,
    /// The end of the restart delay, or zero if there is none.
    not_before: Millis,
    /// Set while the attempt of a previous JobManager has not been adopted yet.
    adoption: Option<Adoption>,
    /// The subtask placements of the attempt. Empty if nothing is running.
    placements: Vec<Placement>,
    /// The slots of `placements`, cached because they are needed on every subtask status change.
    slots: Arc<BTreeSet<(TaskManagerId, u32)>>,
    /// The TaskManagers on which the subtasks last ran. Kept even if nothing is running.
    homes: Homes,
    subtasks: BTreeMap<SubtaskKey, Progress>,
    /// The subtasks that keep running while the others restart, and that become part of the next attempt.
    retained: BTreeSet<SubtaskKey>,
    /// The cancelled subtasks of this or earlier attempts that have not ended yet.
    ending: BTreeMap<SubtaskId, TaskManagerId>,
    given_up_at: Option<Millis>,
    /// Whether the attempt has been sent to the TaskManagers.
    deployed: bool,
    /// Whether the attempt has been cancelled. It keeps its slots until its subtasks have ended.
    is_cancelled: bool,
    finish_sent: bool,
    /// A stop's savepoint is complete.
    stopped: bool,
    /// Set while the attempt has failed, but its root cause and the restart decision are still pending.
    suspicion: Option<Suspicion>,
}

impl Execution {
    pub(super) fn new(now: Millis, config: Config, order: u64, mut plan: JobPlan, out: &mut Vec<Action>) -> Self {
        let recovered = plan.recovered.take();
        let (failures, failed_at) =
            recovered.as_ref().map(|was| (was.failures, was.failed_at.clone())).unwrap_or_default();
        let current = recovered.as_ref().map_or(plan.parallelism, |was| was.parallelism);
        let mut execution = Self {
            scaling: Scaling::new(plan.chains.clone(), plan.parallelism, plan.parallelism_min, current),
            restarts: Restarts::new(&plan.job, plan.restart.clone(), failures, failed_at),
            plan,
            order,
            state: JobState::Created,
            attempt: Attempt(0),
            running_since: None,
            not_before: Millis(0),
            adoption: None,
            placements: Vec::new(),
            slots: Arc::default(),
            homes: Homes::new(),
            subtasks: BTreeMap::new(),
            retained: BTreeSet::new(),
            ending: BTreeMap::new(),
            given_up_at: None,
            deployed: false,
            is_cancelled: false,
            finish_sent: false,
            stopped: false,
            suspicion: None,
        };
        if let Some(recovered) = recovered {
            execution.recover(now, config, recovered, out);
        }
        execution
    }

    pub(super) fn id(&self) -> JobId {
        self.plan.job.clone()
    }

    pub(super) fn predecessor(&self) -> Option<&JobId> {
        self.plan.predecessor.as_ref()
    }

    pub(super) fn order(&self) -> u64 {
        self.order
    }

    pub(super) fn state(&self) -> JobState {
        self.state
    }

    pub(super) fn attempt(&self) -> Attempt {
        self.attempt
    }

    pub(super) fn parallelism(&self) -> Parallelism {
        self.scaling.current()
    }

    pub(super) fn chains_at(&self, parallelism: Parallelism) -> Vec<(ChainId, Parallelism)> {
        self.scaling.chains_at(parallelism)
    }

    /// Returns the parallelism at which the job can be deployed now, or `None` if it must wait for slots.
    pub(super) fn fit(&mut self, now: Millis, config: Config, free: usize) -> Option<Parallelism> {
        self.scaling.fit(now, free, config.resource_wait_ms)
    }

    /// Returns whether the job has its target parallelism.
    pub(super) fn is_as_wanted(&self) -> bool {
        self.scaling.is_as_wanted()
    }

    pub(super) fn waits_to_be_deployed(&self) -> bool {
        matches!(self.state, JobState::Created | JobState::Restarting)
    }

    /// Returns whether the job is waiting to be deployed and could fit into a cluster of `total` slots.
    pub(super) fn waits_for_slots(&self, total: usize) -> bool {
        self.waits_to_be_deployed() && self.scaling.slots_least() <= total
    }

    /// Returns the job's claim on free slots, if it has run before and waits for its next attempt. If the `free` slots
    /// do not suffice, it claims only those that it had.
    pub(super) fn claim(&self, slots: &Slots, free: usize) -> Option<Claim> {
        if !self.waits_to_be_deployed() || self.homes.is_empty() {
            return None;
        }
        let occupied = self.slots.iter().filter(|(on, _)| slots.usable_on(on).is_some()).count();
        let remaining = self.homes.values().filter(|home| slots.usable_on(home).is_some()).count();
        let wanted = self.homes.len().min(self.scaling.slots_wanted());
        let claimed = if self.scaling.slots_least() <= free + occupied { wanted } else { wanted.min(remaining) };
        Some(Claim { slots: claimed.saturating_sub(occupied), is_displaced: remaining < self.homes.len() })
    }

    /// Returns the TaskManagers on which the subtasks last ran.
    pub(super) fn homes(&self) -> &Homes {
        &self.homes
    }

    fn take_places(&mut self, placements: Vec<Placement>) {
        self.homes = placements.iter().map(|placement| (placement.index, placement.task_manager.clone())).collect();
        self.placements = placements;
        self.keep_places(|_| true);
    }

    /// Releases all placements except those that match `is_kept`.
    fn keep_places(&mut self, is_kept: impl Fn(&Placement) -> bool) {
        self.placements.retain(is_kept);
        let slots = self.placements.iter().map(|placement| (placement.task_manager.clone(), placement.slot));
        self.slots = Arc::new(slots.collect());
    }

    pub(super) fn task_managers(&self) -> BTreeSet<TaskManagerId> {
        self.slots.iter().map(|(task_manager, _)| task_manager.clone()).collect()
    }

    pub(super) fn wants(&self, attempt: Attempt) -> bool {
        self.attempt == attempt && !self.slots.is_empty() && !self.is_cancelled
    }

    pub(super) fn subtask_state(&self, subtask: &SubtaskId) -> Option<&'static str> {
        if self.ending.contains_key(subtask) {
            return Some("CANCELLING");
        }
        let key = (subtask.chain, subtask.index);
        let progress = self.subtasks.get(&key).filter(|_| subtask.attempt == self.attempt)?;
        Some(match progress {
            _ if self.is_unregistered(key) => "UNKNOWN",
            Progress::Starting => "STARTING",
            Progress::Running => "RUNNING",
            Progress::Drained => "DRAINED",
            Progress::Finished => "FINISHED",
        })
    }

    /// Returns the slots that the job occupies.
    pub(super) fn slots(&self) -> impl Iterator<Item = (TaskManagerId, u32)> + '_ {
        self.slots.iter().cloned()
    }

    /// Returns the occupied slots without copying them. A change replaces the set.
    pub(super) fn shared_slots(&self) -> Arc<BTreeSet<(TaskManagerId, u32)>> {
        Arc::clone(&self.slots)
    }

    /// Returns whether the job and all of its subtasks have ended.
    pub(super) fn is_over(&self) -> bool {
        self.state.is_terminal() && self.ending.is_empty()
    }

    /// Returns whether the job can be deployed as soon as slots are available.
    pub(super) fn ready(&self, now: Millis) -> bool {
        matches!(self.state, JobState::Created | JobState::Restarting)
            && self.ending.is_empty()
            && !self.stopped
            && self.not_before <= now
    }

    /// Returns whether the job has never run because there are too few free slots.
    pub(super) fn never_had_slots(&self, free: usize) -> bool {
        self.attempt == Attempt(0) && self.waits_to_be_deployed() && self.scaling.slots_wanted() > free
    }

    pub(super) fn waiting_for(&self, now: Millis, free: usize, claimed: usize, slots: &Slots) -> Vec<String> {
        if self.unregistered() > 0 {
            return vec![format!(
                "{} of attempt {} to register again",
                plural(self.unregistered(), "subtask"),
                self.attempt
            )];
        }
        if !self.waits_to_be_deployed() {
            return Vec::new();
        }
        let needed = self.scaling.slots_wanted().saturating_sub(self.slots_held(slots));
        let mut waits = Vec::new();
        if let Some((subtask, _)) = self.ending.last_key_value() {
            waits.push(format!("{} of attempt {} to end", plural(self.ending.len(), "subtask"), subtask.attempt));
        }
        if self.not_before > now {
            waits.push(format!("the restart delay, {} ms more", self.not_before.since(now)));
        }
        if needed > free {
            let kept = format!(", and {claimed} {} kept for restarting jobs", agreeing(claimed, "is", "are"));
            let kept = if claimed > 0 { kept.as_str() } else { "" };
            let are = agreeing(free, "is", "are");
            waits.push(format!("{}: {free} of {} {are} free{kept}", plural(needed, "slot"), slots.total()));
            let others: Vec<&str> = slots.of_other_release().map(TaskManagerId::as_str).collect();
            if !others.is_empty() {
                let others = others.join(", ");
                waits.push(format!(
                    "TaskManagers {others} to run the JobManager's release: until then they get no new subtasks"
                ));
            }
            if let Some(ms) = self.scaling.waits_ms(now) {
                waits.push(format!("{ms} ms more before it begins with fewer subtasks"));
            }
        }
        waits
    }

    pub(super) fn next_deadline(&self, config: Config) -> Option<Millis> {
        let waits = self.waits_to_be_deployed() && self.not_before > Millis(0);
        let deploy = if waits { Some(self.not_before) } else { None };
        // The deadline for a slot shortage applies only when the job waits for nothing else.
        let scaling = self.scaling.next_deadline(config.resource_stabilization_ms);
        let scaling = scaling.filter(|_| !waits && self.ending.is_empty());
        let decision = self.suspected_until();
        [deploy, self.given_up_at, self.adoption_until(), decision, scaling].into_iter().flatten().min()
    }

    pub(super) fn deploy(&mut self, parallelism: Parallelism, mut placements: Vec<Placement>, out: &mut Vec<Action>) {
        let Some(state) = self.state.next(JobChange::Deploy) else { return };
        for placement in placements.iter_mut().filter(|placement| self.retained.contains(&key(placement))) {
            placement.started_in.get_or_insert(self.attempt);
        }
        self.running_since = None;
        self.scaling.started(parallelism);
        self.state = state;
        self.attempt = self.attempt.next();
        let retained = std::mem::take(&mut self.subtasks);
        let progress = |key| retained.get(&key).filter(|_| self.retained.contains(&key)).copied();
        let keys = placements.iter().map(key);
        self.subtasks = keys.map(|key| (key, progress(key).unwrap_or(Progress::Starting))).collect();
        self.take_places(placements.clone());
        self.deployed = false;
        self.is_cancelled = false;
        self.finish_sent = false;
        self.not_before = Millis(0);
        // Committing the attempt also commits this change.
        out.push(Action::StartAttempt(self.id(), self.attempt, placements));
    }

    pub(super) fn status(&mut self, now: Millis, config: Config, status: SubtaskStatus, out: &mut Vec<Action>) {
        if self.ending.contains_key(&status.subtask) {
            if status.state.is_terminal() {
                self.ending.remove(&status.subtask);
                self.hear(&[status], out);
                self.ended(out);
            }
            return;
        }
        let SubtaskStatus { subtask, state, .. } = status;
        if subtask.attempt != self.attempt || self.placements.is_empty() {
            return;
        }
        let Some(progress) = self.subtasks.get_mut(&(subtask.chain, subtask.index)) else { return };
        let reached = match state {
            SubtaskState::Starting => Progress::Starting,
            SubtaskState::Running => Progress::Running,
            SubtaskState::Drained => Progress::Drained,
            SubtaskState::Finished => Progress::Finished,
            SubtaskState::Failed(error) => {
                // This subtask has ended, so only the others need to be cancelled.
                *progress = Progress::Finished;
                return self.broken(now, config, self.broke(&subtask, error), out);
            }
            SubtaskState::Cancelled => {
                *progress = Progress::Finished;
                let error = match self.adoption {
                    Some(_) => Error::unavailable(format!("subtask {subtask} was cancelled by an earlier JobManager")),
                    // A TaskManager cancels its subtasks when it shuts down.
                    None => Error::unavailable(format!("subtask {subtask} was cancelled without a command"))
                        .with_detail("its TaskManager is shutting down"),
                };
                return self.broken(now, config, self.broke(&subtask, error), out);
            }
        };
        *progress = reached.max(*progress);
        self.advanced(now, out);
    }

    /// Advances the job's state, if possible, after a subtask of the running attempt has advanced.
    fn advanced(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.adoption.is_some() || self.is_retaining() {
            return;
        }
        let least = self.subtasks.values().min().copied().unwrap_or(Progress::Finished);
        if self.state == JobState::Starting && least >= Progress::Running {
            self.running_since = Some(now);
            self.retained.clear();
            self.change(JobChange::Run, None, out);
            out.push(Action::AttemptRunning(self.id(), self.attempt));
        }
        let sources = &self.plan.sources;
        let drained = self.subtasks.iter().all(|((chain, _), at)| !sources.contains(chain) || *at >= Progress::Drained);
        let finishes = drained && !self.plan.outlives_input;
        if finishes && !self.finish_sent && !self.stopped && least >= Progress::Running && least < Progress::Finished {
            self.finish_sent = true;
            out.push(Action::FinishAttempt(self.id(), self.attempt));
        }
        // During a stop, the outcome of the savepoint determines the job's final state.
        if least == Progress::Finished && (self.state != JobState::Stopping || self.stopped) {
            let change = if self.stopped { JobChange::EndStopped } else { JobChange::Finish };
            let error = Error::new(weir_types::Code::FailedPrecondition, format!("job {} has ended", self.plan.job));
            out.push(Action::AttemptEnded(self.id(), self.attempt, error));
            self.keep_places(|_| false);
            self.change(change, None, out);
        }
    }

    /// Records that the attempt has completed a snapshot.
    pub(super) fn progressed(&mut self) {
        self.restarts.progressed();
    }

    /// Records that the attempt was sent to the TaskManagers, so that ending it now requires a cancellation.
    pub(super) fn deployed(&mut self) {
        self.deployed = true;
    }

    /// Handles a failure of the attempt.
    pub(super) fn broken(&mut self, now: Millis, config: Config, cause: Cause, out: &mut Vec<Action>) {
        if self.is_retaining() {
            // Subtasks that were to be retained may have failed too.
            let broken = cause.subtasks(&self.placements).unwrap_or_else(|| self.retained.clone());
            self.retain_without(now, config, broken, out);
            return self.ended(out);
        }
        if self.placements.is_empty() || !self.ending.is_empty() || self.state == JobState::Cancelling {
            return;
        }
        out.push(Action::AttemptEnded(self.id(), self.attempt, cause.error.clone()));
        if self.stopped {
            // The stop's savepoint is complete, so the job has no work left to restart.
            self.cancel_attempt(now, config, out);
            return self.ended(out);
        }
        self.judge(now, config, cause, out);
        self.ended(out);
    }

    /// Ends the attempt on request and starts the next one immediately, without counting against the restart strategy.
    pub(super) fn resume(&mut self, now: Millis, config: Config, error: Error, out: &mut Vec<Action>) {
        let runs = !self.placements.is_empty() && self.ending.is_empty() && !self.is_retaining();
        if !runs || self.state == JobState::Cancelling || self.stopped {
            return;
        }
        out.push(Action::AttemptEnded(self.id(), self.attempt, error.clone()));
        self.cancel_attempt(now, config, out);
        self.follow(now, Cause::outside(error), Followed::Restart { delay_ms: 0 }, out);
        self.ended(out);
    }

    /// Restarts the job immediately with a new parallelism, without counting a failure. If the job is not running, the
    /// parallelism applies to its next attempt.
    pub(super) fn rescale(&mut self, now: Millis, config: Config, to: Option<Parallelism>, out: &mut Vec<Action>) {
        if let Some(to) = to {
            self.scaling.want(to);
        }
        self.scaling.did_not_grow();
        let runs = matches!(self.state, JobState::Starting | JobState::Running) && self.ending.is_empty();
        if !runs || self.placements.is_empty() || self.stopped || self.scaling.is_as_wanted() {
            return;
        }
        let error = Error::new(weir_types::Code::Cancelled, format!("job {} is being rescaled", self.plan.job));
        out.push(Action::AttemptEnded(self.id(), self.attempt, error));
        self.cancel_attempt(now, config, out);
        self.scaling.restarts();
        self.change(JobChange::Restart, None, out);
        self.ended(out);
    }

    /// Requests a scale-up if enough `free` slots have been available for long enough. Returns the number of additional
    /// slots that the job wants.
    pub(super) fn grow(&mut self, now: Millis, config: Config, free: usize, out: &mut Vec<Action>) -> usize {
        let settled = self.state == JobState::Running && self.adoption.is_none();
        if !settled || self.scaling.is_as_wanted() {
            self.scaling.has_no_room();
            return 0;
        }
        let own = self.slots.len();
        if self.scaling.grows(now, own + free, config.resource_stabilization_ms) {
            out.push(Action::Grow(self.id(), self.attempt));
        }
        self.scaling.slots_wanted().saturating_sub(own)
    }

    /// Scales up after the checkpoint for it has completed, unless the slots are no longer available.
    pub(super) fn grow_into(&mut self, now: Millis, config: Config, slots: usize, out: &mut Vec<Action>) {
        if self.scaling.differs_in(slots) {
            self.rescale(now, config, None, out);
        }
        self.scaling.did_not_grow();
    }

    pub(super) fn did_not_grow(&mut self) {
        self.scaling.did_not_grow();
    }

    /// Restarts the job with another graph. This does not count as a failure.
    pub(super) fn replan(&mut self, now: Millis, config: Config, plan: JobPlan, out: &mut Vec<Action>) {
        if self.stopped || self.state.next(JobChange::Restart).is_none() {
            return;
        }
        self.suspicion = None;
        self.retain_nothing(now, config, out);
        self.scaling =
            Scaling::new(plan.chains.clone(), plan.parallelism, plan.parallelism_min, self.scaling.current());
        self.scaling.restarts();
        if plan.restart != self.plan.restart {
            self.restarts = Restarts::new(&plan.job, plan.restart.clone(), 0, Vec::new());
        }
        self.plan = plan;
        self.change(JobChange::Restart, None, out);
        let error = Error::new(weir_types::Code::Cancelled, format!("job {} is being updated", self.plan.job));
        self.end_attempt(now, config, error, out);
    }

    /// Restarts all subtasks of an attempt on the remaining TaskManagers. This does not count as a failure.
    pub(super) fn relocate(&mut self, now: Millis, config: Config, attempt: Attempt, out: &mut Vec<Action>) {
        if attempt != self.attempt || self.stopped {
            return;
        }
        if self.is_retaining() {
            self.retain_nothing(now, config, out);
            self.ended(out);
        } else if self.wants(attempt)
            && matches!(self.state, JobState::Starting | JobState::Running | JobState::Stopping)
        {
            let message = format!("job {} is moving to other TaskManagers", self.plan.job);
            out.push(Action::AttemptEnded(self.id(), attempt, Error::unavailable(message)));
            self.cancel_attempt(now, config, out);
            self.change(JobChange::Restart, None, out);
            self.ended(out);
        }
    }

    pub(super) fn cancel(&mut self, now: Millis, config: Config, out: &mut Vec<Action>) {
        if self.state.next(JobChange::Cancel).is_none() {
            return;
        }
        self.suspicion = None;
        self.retain_nothing(now, config, out);
        self.change(JobChange::Cancel, None, out);
        let error = Error::new(weir_types::Code::Cancelled, format!("job {} was cancelled", self.plan.job));
        self.end_attempt(now, config, error, out);
    }

    /// The log has recorded that the job fails or is suspended.
    pub(super) fn failed(&mut self, now: Millis, config: Config, error: Error, out: &mut Vec<Action>) {
        if self.state.is_terminal() {
            return;
        }
        self.suspicion = None;
        self.retain_nothing(now, config, out);
        self.state = JobState::Failed;
        self.end_attempt(now, config, error, out);
    }

    /// Cancels the last attempt of a job, unless it is already ending.
    fn end_attempt(&mut self, now: Millis, config: Config, error: Error, out: &mut Vec<Action>) {
        if !self.placements.is_empty() && self.ending.is_empty() {
            out.push(Action::AttemptEnded(self.id(), self.attempt, error));
            self.cancel_attempt(now, config, out);
        }
        self.ended(out);
    }

    fn cancel_attempt(&mut self, now: Millis, config: Config, out: &mut Vec<Action>) {
        self.cancel_all_but(now, config, BTreeSet::new(), out);
    }

    /// Returns the id of a placement's subtask in the latest attempt.
    fn subtask_of(&self, placement: &Placement) -> SubtaskId {
        self.subtask_in(placement, self.attempt)
    }

    /// Once all cancelled subtasks have ended, frees their slots and completes a pending cancellation or stop.
    fn ended(&mut self, out: &mut Vec<Action>) {
        if self.ending.is_empty() {
            self.conclude_failure(out);
        }
        if !self.ending.is_empty() {
            return;
        }
        self.given_up_at = None;
        let retained = self.retained();
        self.keep_places(|placement| retained.contains(&key(placement)));
        match self.state {
            JobState::Cancelling => self.change(JobChange::EndCancelled, None, out),
            _ if self.stopped => self.change(JobChange::EndStopped, None, out),
            _ => {}
        }
    }

    pub(super) fn tick(&mut self, now: Millis, config: Config, out: &mut Vec<Action>) {
        self.adoption_due(now, config, out);
        self.suspicion_due(now, out);
        self.scaling.tick(now);
        if self.given_up_at.is_some_and(|at| at <= now) {
            self.ending.clear();
            self.ended(out);
        }
        if self.not_before <= now {
            self.not_before = Millis(0);
        }
    }

    pub(super) fn task_manager_lost(
        &mut self,
        now: Millis,
        config: Config,
        id: &TaskManagerId,
        error: &Error,
        out: &mut Vec<Action>,
    ) {
        if self.is_retaining() {
            let lost = self.placements.iter().filter(|placement| placement.task_manager == *id);
            let lost = lost.map(|placement| (placement.chain, placement.index)).collect();
            self.retain_without(now, config, lost, out);
        }
        if !self.ending.is_empty() {
            if self.ending.values().any(|on| on == id) {
                self.blame(Cause::on(Some(id.clone()), error.clone()), out);
            }
            self.ending.retain(|_, on| on != id);
            self.ended(out);
        } else if self.placements.iter().any(|placement| placement.task_manager == *id) {
            let cause = Cause::on(Some(id.clone()), error.clone());
            self.broken(now, config, cause, out);
            // Do not wait for the subtasks on the lost TaskManager to end.
            self.ending.retain(|_, on| on != id);
            self.ended(out);
        }
    }

    pub(super) fn stop_abandoned(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.state == JobState::Stopping {
            self.change(JobChange::Run, None, out);
            self.advanced(now, out);
        }
    }

    pub(super) fn stop_completed(&mut self, now: Millis, config: Config, out: &mut Vec<Action>) {
        self.suspicion = None;
        self.retain_nothing(now, config, out);
        self.stopped = true;
        // The attempt that took the savepoint ends by itself, but a later attempt must be cancelled.
        if self.state != JobState::Stopping && !self.placements.is_empty() && self.ending.is_empty() {
            let error = Error::new(weir_types::Code::Cancelled, format!("job {} has been stopped", self.plan.job));
            out.push(Action::AttemptEnded(self.id(), self.attempt, error));
            self.cancel_attempt(now, config, out);
            // If the attempt was not deployed yet, there are no subtasks to wait for.
            self.ended(out);
        } else if self.placements.is_empty() {
            self.ended(out);
        } else if self.ending.is_empty() {
            self.advanced(now, out);
        }
    }

    pub(super) fn change(&mut self, change: JobChange, failure: Option<JobFailure>, out: &mut Vec<Action>) {
        if let Some(state) = self.state.next(change) {
            self.state = state;
            out.push(Action::ChangeJob(self.id(), change, failure.map(Box::new)));
        }
    }
}
