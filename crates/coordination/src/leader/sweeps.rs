//! Removes the files of failed snapshots.
//!
//! Invariant: the files are removed, and their bytes are released, when every TaskManager of the attempt has confirmed
//! that it has stopped writing them, or after a timeout. The garbage collector finds any files that a TaskManager
//! writes if it returns even later.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::control::{SnapshotOutcome, ToTaskManager, WritersStopped};
use weir_types::ids::{Attempt, JobId, SnapshotId, TaskManagerId};
use weir_types::{Error, Result};

use super::Core;
use super::event::{Effect, Then};
use super::retry_queue::RetryTask;
use super::sessions::Sessions;
use super::turn::Turn;
use crate::metadata::{Command, SnapshotEntry, State};

/// A snapshot that failed and whose files are not removed yet.
#[derive(Debug)]
struct Sweep {
    entry: SnapshotEntry,
    /// The outcome that is sent to the writers until they confirm that they have stopped.
    outcome: SnapshotOutcome,
    /// The TaskManagers that have not confirmed yet.
    writers: BTreeSet<TaskManagerId>,
}

/// Failed snapshots whose files are not removed yet.
#[derive(Debug, Default)]
pub(super) struct Sweeps(BTreeMap<SnapshotId, Sweep>);

impl Sweeps {
    pub(super) fn contains(&self, snapshot: &SnapshotId) -> bool {
        self.0.contains_key(snapshot)
    }

    /// Resends the outcomes of the failed snapshots that a TaskManager may still be writing.
    pub(super) fn remind(&self, turn: &mut Turn<'_>, sessions: &Sessions, task_manager: &TaskManagerId) {
        for sweep in self.0.values().filter(|sweep| sweep.writers.contains(task_manager)) {
            sessions.send(turn, task_manager, ToTaskManager::SnapshotOutcome(sweep.outcome.clone()));
        }
    }

    /// Records that a TaskManager has stopped writing a snapshot. Returns whether a sweep was waiting for that.
    pub(super) fn stopped(&mut self, task_manager: &TaskManagerId, stopped: &WritersStopped) -> bool {
        let awaited = self.0.get_mut(&stopped.snapshot).is_some_and(|sweep| sweep.writers.remove(task_manager));
        if awaited {
            tracing::debug!(%task_manager, snapshot = %stopped.snapshot, "writers stopped");
        }
        awaited
    }

    /// Returns whether a snapshot is waiting to be swept and all of its writers have stopped.
    fn is_free(&self, snapshot: &SnapshotId) -> bool {
        self.0.get(snapshot).is_some_and(|sweep| sweep.writers.is_empty())
    }
}

/// The TaskManagers of an attempt, if it is the job's newest.
pub(super) fn placed_on(state: &State, job: &JobId, attempt: Attempt) -> BTreeSet<TaskManagerId> {
    let record = state.jobs.get(job).filter(|record| record.attempt == attempt);
    let placements = record.into_iter().flat_map(|record| &record.placements);
    placements.map(|placement| placement.task_manager.clone()).collect()
}

impl Core {
    /// Schedules the sweep of a failed snapshot whose writers have been notified. It runs when they have all stopped,
    /// or after a timeout.
    pub(super) fn begin_sweep(&mut self, turn: &mut Turn<'_>, entry: &SnapshotEntry) {
        let snapshot = entry.id.clone();
        if self.sweeps.contains(&snapshot) {
            return;
        }
        let failure = entry.failure.clone().unwrap_or_else(|| Error::internal("a failure without a reason"));
        let outcome = SnapshotOutcome {
            term: turn.term,
            job: entry.job.clone(),
            attempt: entry.attempt,
            barrier: entry.barrier,
            snapshot: snapshot.clone(),
            failure: Some(failure),
        };
        let writers = placed_on(turn.state, &entry.job, entry.attempt);
        self.sweeps.0.insert(snapshot.clone(), Sweep { entry: entry.clone(), outcome, writers });
        let until = turn.now.clock.plus(self.config.writers_timeout_ms);
        self.retry_queue.put_off(RetryTask::Sweep(snapshot.clone()), until);
        self.sweep_if_stopped(turn, &snapshot);
    }

    pub(super) fn sweep_if_stopped(&mut self, turn: &mut Turn<'_>, snapshot: &SnapshotId) {
        if self.sweeps.is_free(snapshot) {
            self.sweep(turn, snapshot);
        }
    }

    /// Sweeps a snapshot, even if some writers have not confirmed that they have stopped.
    pub(super) fn sweep(&mut self, turn: &mut Turn<'_>, snapshot: &SnapshotId) {
        let Some(sweep) = self.sweeps.0.get_mut(snapshot) else { return };
        if !self.retry_queue.begin(RetryTask::Sweep(snapshot.clone())) {
            return;
        }
        let unconfirmed = std::mem::take(&mut sweep.writers);
        for task_manager in &unconfirmed {
            tracing::warn!(%snapshot, %task_manager, "sweeping a snapshot that this task manager has not released");
        }
        turn.act(Effect::Sweep { entry: Box::new(sweep.entry.clone()), unconfirmed });
    }

    pub(super) fn on_swept(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId, result: Result<()>) {
        let task = RetryTask::Sweep(snapshot.clone());
        match result {
            Ok(()) => {
                tracing::info!(%snapshot, step = "swept", "swept");
                self.retry_queue.end(&task);
                self.sweeps.0.remove(&snapshot);
                turn.commit(Command::Swept { snapshot: snapshot.clone() }, Then::Nothing);
                // The entry may have been marked for deletion in the meantime.
                self.remove_snapshot(turn, &snapshot);
            }
            Err(error) => {
                if self.retry_queue.failed(turn.now.clock, task) {
                    tracing::warn!(%snapshot, code = %error.code, %error, "could not sweep a failed snapshot yet");
                }
                self.removal_tried(turn, &snapshot);
            }
        }
    }
}
