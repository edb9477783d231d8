//! Adoption, by which a new leader takes over a job from its predecessor.
//!
//! A TaskManager that reconnects after a broken connection is handled in the same way. The subtasks of the attempt that
//! it still runs continue, and a missing subtask fails the attempt.
//!
//! Subtasks keep running without a JobManager. The leader compares the registrations of the TaskManagers with the
//! committed attempt and its placements. If no subtask is missing, it adopts the attempt without any effect on the
//! subtasks. The log shows how far the previous leader got, and the registrations show the rest:
//!
//! | The previous leader ended | Committed | Registered subtasks | Result |
//! | --- | --- | --- | --- |
//! | before it committed an attempt | `CREATED`, `RESTARTING` | none newer | a new attempt, as usual |
//! | before or while deploying the attempt | `STARTING` | not all | fails at once; restart |
//! | before all subtasks ran, or before that was committed | `STARTING` | all | adopted; `RUNNING` when all run |
//! | while the job ran | `RUNNING` | all | adopted |
//! | while the job ran | `RUNNING` | one has failed | handled as a new failure |
//! | together with a TaskManager | `RUNNING` | not all in time | handled as a newly lost TaskManager |
//! | before it told all drained sources to end | `RUNNING` | all drained | adopted; all are told again |
//! | before it committed the job's end | `RUNNING` | all finished | `FINISHED` |
//! | before it told all subtasks of an attempt to stop | `RESTARTING` | some | cancelled again; a new attempt |
//! | before it told all subtasks of a cancelled job to stop | `CANCELLING` | some | cancelled again; `CANCELLED` |
//! | before a stop's savepoint completed | `STOPPING` | all | adopted; the coordinator ends the stop |
//! | after that savepoint completed | `STOPPING` | running | adopted; sources end when notified; `STOPPED` |
//! | after that savepoint completed and the attempt failed | any other | some | cancelled again; `STOPPED` |
//! | after the job ended | a final state | some | cancelled |
//!
//! Invariant: no subtask of a later attempt is deployed until the TaskManagers that may still run an earlier attempt
//! have registered, or the time for registration has expired.

use std::collections::BTreeMap;

use weir_types::Error;
use weir_types::control::SubtaskStatus;
use weir_types::deployment::Placement;
use weir_types::ids::{Attempt, SubtaskId, TaskManagerId};
use weir_types::job::{JobChange, JobState};
use weir_types::time::Millis;

use super::{Cause, Execution, Progress};
use crate::checkpoint::SubtaskKey;
use crate::scheduler::{Action, Config, Recovered};

/// An attempt of an earlier JobManager that has not been taken over yet.
#[derive(Debug)]
pub(super) struct Adoption {
    /// The subtasks that have not registered yet, with their TaskManagers.
    missing: BTreeMap<SubtaskKey, TaskManagerId>,
    /// The deadline after which the missing subtasks are considered lost.
    until: Millis,
}

impl Execution {
    /// Restores the execution state that a previous JobManager committed.
    pub(super) fn recover(&mut self, now: Millis, config: Config, recovered: Recovered, out: &mut Vec<Action>) {
        let Recovered { state, attempt, tried, placements, stopped, .. } = recovered;
        let until = now.plus(config.recovery_wait_ms);
        (self.state, self.attempt, self.stopped) = (state, attempt, stopped);
        self.deployed = true;
        self.take_places(placements);
        let runs = match state {
            JobState::Starting | JobState::Running => !stopped,
            JobState::Stopping => true,
            _ => false,
        };
        if runs && !self.placements.is_empty() {
            let key = |placement: &Placement| (placement.chain, placement.index);
            self.subtasks = self.placements.iter().map(|p| (key(p), Progress::Starting)).collect();
            let missing = self.placements.iter().map(|p| (key(p), p.task_manager.clone())).collect();
            self.adoption = Some(Adoption { missing, until });
            return;
        }
        let left = self.placements.iter().map(|placement| (self.subtask_of(placement), placement.task_manager.clone()));
        self.ending = left.collect();
        // The store may have seen attempts that were never committed, and it fences lower attempt numbers.
        self.attempt = attempt.max(tried);
        self.given_up_at = Some(until);
        if runs {
            self.change(JobChange::Restart, None, out);
        }
        self.ended(out);
    }

    /// Reconciles a registering TaskManager's complete list of this job's subtasks. Returns the highest attempt that it
    /// must cancel, along with all lower ones.
    pub(in crate::scheduler) fn registered(
        &mut self,
        now: Millis,
        config: Config,
        id: &TaskManagerId,
        statuses: Vec<SubtaskStatus>,
        out: &mut Vec<Action>,
    ) -> Option<Attempt> {
        let lives: Vec<SubtaskId> =
            statuses.iter().filter(|status| !status.state.is_terminal()).map(|status| status.subtask.clone()).collect();
        if let Some(known_in) = self.retained_in(id) {
            return self.registered_retaining(now, config, id, known_in, &statuses, out);
        }
        if self.placements.is_empty() || !self.ending.is_empty() {
            self.hear(&statuses, out);
            self.these_have_to_end(now, config, id, &lives, out);
            return statuses.iter().map(|status| status.subtask.attempt).max();
        }
        let (counted, stray): (Vec<_>, Vec<_>) =
            statuses.into_iter().partition(|status| self.is_placed(&status.subtask, id));
        let mut unnamed: Vec<SubtaskId> = self.placed_on(id).collect();
        if !unnamed.is_empty() {
            // The TaskManager may have missed the command to finish, so send it again if all sources are drained.
            self.finish_sent = false;
        }
        unnamed.retain(|subtask| counted.iter().all(|status| status.subtask != *subtask));
        for status in counted {
            if let Some(adoption) = &mut self.adoption {
                adoption.missing.remove(&(status.subtask.chain, status.subtask.index));
            }
            self.status(now, config, status, out);
        }
        if let Some(subtask) = unnamed.first().filter(|_| self.deployed) {
            // The subtask was never deployed there, or was lost with a previous process, so there is no point in
            // waiting for it.
            let error = Error::unavailable(format!("TaskManager {id} is not running subtask {subtask}"));
            let cause = Cause::on(Some(id.clone()), error);
            self.broken(now, config, cause, out);
            self.only_these_end_on(id, &lives, out);
        } else if self.adoption.as_ref().is_some_and(|adoption| adoption.missing.is_empty()) {
            self.adopted(now, out);
        }
        stray.iter().map(|status| status.subtask.attempt).max()
    }

    /// Completes the adoption once all subtasks of the attempt have registered.
    fn adopted(&mut self, now: Millis, out: &mut Vec<Action>) {
        self.adoption = None;
        out.push(Action::Adopted(self.id(), self.attempt));
        if self.state != JobState::Starting {
            // The attempt has been running for longer, but its start time is unknown.
            self.running_since = Some(now);
        }
        // After the savepoint of a stop no more snapshots are taken.
        if matches!(self.state, JobState::Running | JobState::Stopping) && !self.stopped {
            out.push(Action::AttemptRunning(self.id(), self.attempt));
        }
        self.advanced(now, out);
    }

    /// Fails the attempt if some subtasks have not registered by the deadline.
    pub(super) fn adoption_due(&mut self, now: Millis, config: Config, out: &mut Vec<Action>) {
        let Some(Adoption { missing, .. }) = self.adoption.take_if(|adoption| adoption.until <= now) else { return };
        let mut lost: Vec<TaskManagerId> = missing.into_values().collect();
        lost.sort_unstable();
        lost.dedup();
        let names: Vec<&str> = lost.iter().map(TaskManagerId::as_str).collect();
        let error = Error::unavailable(format!("TaskManager {} was lost", names.join(", ")))
            .with_detail(format!("it did not register with the new JobManager within {} ms", config.recovery_wait_ms));
        let cause = Cause::on(lost.first().cloned(), error);
        self.broken(now, config, cause, out);
        self.ending.retain(|_, on| !lost.contains(on));
        self.ended(out);
    }

    /// Returns when [`Execution::adoption_due`] must next be called.
    pub(super) fn adoption_until(&self) -> Option<Millis> {
        self.adoption.as_ref().map(|adoption| adoption.until)
    }

    /// How many subtasks of the attempt have not registered yet.
    pub(super) fn unregistered(&self) -> usize {
        self.adoption.as_ref().map_or(0, |adoption| adoption.missing.len())
    }

    /// Whether the subtask has not registered yet.
    pub(super) fn is_unregistered(&self, subtask: SubtaskKey) -> bool {
        self.adoption.as_ref().is_some_and(|adoption| adoption.missing.contains_key(&subtask))
    }

    /// Records that the subtasks `lives` on a TaskManager, which exclude retained ones, must end before the next
    /// attempt starts.
    pub(super) fn these_have_to_end(
        &mut self,
        now: Millis,
        config: Config,
        id: &TaskManagerId,
        lives: &[SubtaskId],
        out: &mut Vec<Action>,
    ) {
        if !lives.is_empty() {
            let at = now.plus(config.cancel_timeout_ms);
            self.given_up_at = Some(self.given_up_at.map_or(at, |given_up_at| given_up_at.max(at)));
        }
        self.ending.extend(lives.iter().map(|subtask| (subtask.clone(), id.clone())));
        self.only_these_end_on(id, lives, out);
    }

    /// Stops waiting for all cancelled subtasks on a TaskManager except `lives`.
    fn only_these_end_on(&mut self, id: &TaskManagerId, lives: &[SubtaskId], out: &mut Vec<Action>) {
        self.ending.retain(|subtask, on| on != id || lives.contains(subtask));
        self.ended(out);
    }

    fn is_placed(&self, subtask: &SubtaskId, on: &TaskManagerId) -> bool {
        self.placed_on(on).any(|placed| placed == *subtask)
    }

    fn placed_on<'a>(&'a self, id: &'a TaskManagerId) -> impl Iterator<Item = SubtaskId> + 'a {
        let here = self.placements.iter().filter(move |placement| placement.task_manager == *id);
        here.map(|placement| self.subtask_of(placement))
    }
}
