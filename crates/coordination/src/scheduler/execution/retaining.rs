//! Region failover. When subtasks of an attempt fail, the subtasks that are not connected to them keep running.
//!
//! The job restarts as usual: the attempt ends, no snapshot is taken, and the next attempt is planned and committed.
//! The retained subtasks, however, are not cancelled. They keep their slots and become part of the next attempt, which
//! starts only the other subtasks, from the latest snapshot. Regions exchange no rows, so each stays consistent
//! regardless of which ones were restored.
//!
//! Invariants: either all subtasks of a region are retained or none is. Any operation other than continuing at the same
//! parallelism first cancels the retained subtasks.

use std::collections::BTreeSet;

use weir_types::control::SubtaskStatus;
use weir_types::deployment::Placement;
use weir_types::ids::{Attempt, SubtaskId, TaskManagerId};
use weir_types::job::JobState;
use weir_types::time::Millis;

use super::{Cause, Execution, Progress};
use crate::checkpoint::SubtaskKey;
use crate::scheduler::{Action, Config, Slots, regions};

pub(super) fn key(placement: &Placement) -> SubtaskKey {
    (placement.chain, placement.index)
}

impl Execution {
    /// Returns whether some subtasks keep running while the others wait for the next attempt.
    pub(in crate::scheduler) fn is_retaining(&self) -> bool {
        self.state == JobState::Restarting && !self.retained.is_empty()
    }

    /// Returns the subtasks that are carried over from one attempt to the next.
    pub(in crate::scheduler) fn retained(&self) -> BTreeSet<SubtaskKey> {
        self.retained.clone()
    }

    /// Returns the placements that are held for the next attempt during a region failover.
    pub(in crate::scheduler) fn held(&self) -> &[Placement] {
        if self.is_retaining() { &self.placements } else { &[] }
    }

    /// Returns the number of held slots, or 0 if any is on a TaskManager of another release. Such a TaskManager may not
    /// understand the next attempt, so the retained subtasks are then cancelled before it starts.
    pub(in crate::scheduler) fn slots_held(&self, slots: &Slots) -> usize {
        if self.held().iter().any(|placement| slots.is_of_other_release(&placement.task_manager)) {
            return 0;
        }
        self.held().iter().map(|placement| (&placement.task_manager, placement.slot)).collect::<BTreeSet<_>>().len()
    }

    /// Returns the subtasks of a running attempt that are outside the failed regions. Returns an empty set unless all
    /// of them are running.
    pub(super) fn unconnected(&self, cause: &Cause) -> BTreeSet<SubtaskKey> {
        let runs = self.state == JobState::Running && self.deployed && self.adoption.is_none();
        let broken = cause.subtasks(&self.placements).filter(|broken| runs && !broken.is_empty());
        let Some(broken) = broken else { return BTreeSet::new() };
        let all = self.subtasks.keys().copied().collect();
        let connected = regions::connected(&self.plan.links, &all, broken);
        let others: BTreeSet<SubtaskKey> = all.difference(&connected).copied().collect();
        let run = |key| self.subtasks.get(key).is_some_and(|at| (Progress::Running..Progress::Finished).contains(at));
        if others.iter().all(run) { others } else { BTreeSet::new() }
    }

    /// Handles the failure of retained subtasks by cancelling their regions too.
    pub(super) fn retain_without(
        &mut self,
        now: Millis,
        config: Config,
        broken: BTreeSet<SubtaskKey>,
        out: &mut Vec<Action>,
    ) {
        let all = self.subtasks.keys().copied().collect();
        let ends = regions::connected(&self.plan.links, &all, broken);
        let before = self.retained.len();
        self.retained.retain(|subtask| !ends.contains(subtask));
        if self.retained.len() < before {
            self.cancel_others(now, config, out);
        }
    }

    /// Returns the attempt under which a TaskManager knows its retained subtasks until the next attempt is deployed, or
    /// `None` if it has no such subtasks.
    pub(super) fn retained_in(&self, id: &TaskManagerId) -> Option<Attempt> {
        let known_in = match self.is_retaining() {
            true => self.attempt,
            // The next attempt is being prepared, and has not been sent to the TaskManagers.
            false if !self.deployed => Attempt(self.attempt.0.saturating_sub(1)),
            false => return None,
        };
        self.retained_on(id).next().map(|_| known_in)
    }

    fn retained_on<'a>(&'a self, id: &'a TaskManagerId) -> impl Iterator<Item = SubtaskKey> + 'a {
        let there = self.placements.iter().filter(move |placement| placement.task_manager == *id);
        there.map(key).filter(|subtask| self.retained.contains(subtask))
    }

    /// Reconciles a registering TaskManager that has retained subtasks of attempt `known_in`. Those that it still runs
    /// stay retained. Returns the highest attempt that it must cancel, along with all lower ones.
    pub(super) fn registered_retaining(
        &mut self,
        now: Millis,
        config: Config,
        id: &TaskManagerId,
        known_in: Attempt,
        statuses: &[SubtaskStatus],
        out: &mut Vec<Action>,
    ) -> Option<Attempt> {
        let lives: Vec<&SubtaskId> =
            statuses.iter().filter(|status| !status.state.is_terminal()).map(|status| &status.subtask).collect();
        if self.is_retaining() {
            let is_there =
                |key: &SubtaskKey| lives.iter().any(|at| at.attempt == known_in && (at.chain, at.index) == *key);
            let gone = self.retained_on(id).filter(|key| !is_there(key)).collect();
            self.retain_without(now, config, gone, out);
        }
        let runs_on = |subtask: &&SubtaskId| {
            subtask.attempt == known_in && self.retained.contains(&(subtask.chain, subtask.index))
        };
        let (retained, others): (Vec<_>, Vec<_>) = lives.into_iter().partition(runs_on);
        if self.is_retaining() {
            let others: Vec<SubtaskId> = others.into_iter().cloned().collect();
            self.these_have_to_end(now, config, id, &others, out);
        }
        if retained.is_empty() {
            return statuses.iter().map(|status| status.subtask.attempt).max();
        }
        if retained.len() < statuses.len() {
            // The TaskManager may have missed the cancellation of the other subtasks. Cancelling the whole attempt
            // would also stop the retained ones.
            out.push(Action::RetainSubtasks(self.id(), known_in, self.retained.clone(), vec![id.clone()]));
        }
        None
    }

    /// Cancels the retained subtasks, so that the next attempt restarts the whole job.
    pub(in crate::scheduler) fn retain_nothing(&mut self, now: Millis, config: Config, out: &mut Vec<Action>) {
        if self.is_retaining() {
            self.retained.clear();
            self.cancel_others(now, config, out);
        }
    }

    /// Cancels all subtasks of the attempt except `retained`.
    pub(super) fn cancel_all_but(
        &mut self,
        now: Millis,
        config: Config,
        retained: BTreeSet<SubtaskKey>,
        out: &mut Vec<Action>,
    ) {
        self.adoption = None;
        self.is_cancelled = true;
        let taken_over = std::mem::replace(&mut self.retained, retained);
        if self.deployed {
            return self.cancel_others(now, config, out);
        }
        if !taken_over.is_empty() {
            // The attempt was never deployed, so the TaskManagers know its retained subtasks under the previous
            // attempt.
            let before = Attempt(self.attempt.0.saturating_sub(1));
            let held = self.placements.iter().filter(|placement| taken_over.contains(&key(placement)));
            let held: Vec<_> = held.map(|at| (at.task_manager.clone(), self.subtask_in(at, before))).collect();
            let on: BTreeSet<TaskManagerId> = held.iter().map(|(on, _)| on.clone()).collect();
            out.push(Action::CancelAttempt(self.id(), self.attempt, on.into_iter().collect()));
            self.ending.extend(held.into_iter().map(|(on, subtask)| (subtask, on)));
            self.given_up_at = Some(now.plus(config.cancel_timeout_ms));
        }
    }

    fn cancel_others(&mut self, now: Millis, config: Config, out: &mut Vec<Action>) {
        let job = self.id();
        let attempt = self.attempt;
        let task_managers = self.task_managers().into_iter().collect();
        out.push(match self.retained.is_empty() {
            true => Action::CancelAttempt(job, attempt, task_managers),
            false => Action::RetainSubtasks(job, attempt, self.retained.clone(), task_managers),
        });
        for placement in self.placements.iter().filter(|placement| !self.retained.contains(&key(placement))) {
            if self.subtasks.get(&key(placement)).is_some_and(|progress| *progress < Progress::Finished) {
                self.ending.insert(self.subtask_in(placement, attempt), placement.task_manager.clone());
            }
        }
        self.given_up_at = Some(now.plus(config.cancel_timeout_ms));
    }

    pub(super) fn subtask_in(&self, placement: &Placement, attempt: Attempt) -> SubtaskId {
        let Placement { chain, index, .. } = *placement;
        SubtaskId { job: self.plan.job.clone(), chain, index, attempt }
    }
}
