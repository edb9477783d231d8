//! Removes the snapshots that are marked for deletion, and the files that they shared.
//!
//! Invariants: a snapshot's manifest is removed first, then its files and pins, and then its catalogue entry. A shared
//! file is deleted after the entry of the last snapshot that refers to it, when no new reference is possible, and its
//! bytes are released after that. A new leader finishes the removals that its predecessor left incomplete.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::control::{ReleaseInput, ToTaskManager};
use weir_types::ids::{JobId, OperatorUid, SnapshotId};
use weir_types::snapshot::SnapshotState;

use super::Core;
use super::event::{Effect, Then};
use super::retry_queue::RetryTask;
use super::turn::Turn;
use crate::checkpoint;
use crate::metadata::{Applied, Command, Reply};

/// Admitted savepoints, each with the evicted snapshots that must be removed before it starts.
#[derive(Debug, Default)]
pub(super) struct Evictions(BTreeMap<SnapshotId, (JobId, BTreeSet<SnapshotId>)>);

impl Evictions {
    /// Makes a job's savepoint wait until the `evicted` snapshots have been removed.
    pub(super) fn wait(&mut self, job: JobId, savepoint: SnapshotId, evicted: &[SnapshotId]) {
        self.0.insert(savepoint, (job, evicted.iter().cloned().collect()));
    }

    /// Records that a snapshot is removed or certain to be. Returns the savepoints that now have nothing left to wait
    /// for.
    fn gone(&mut self, snapshot: &SnapshotId) -> Vec<(JobId, SnapshotId)> {
        let mut ready = Vec::new();
        self.0.retain(|savepoint, (job, evicted)| {
            evicted.remove(snapshot);
            if evicted.is_empty() {
                ready.push((job.clone(), savepoint.clone()));
            }
            !evicted.is_empty()
        });
        ready
    }
}

impl Core {
    /// Starts the follow-up work of an applied command: removals, output commits, and the cleanup of an ended job.
    pub(super) fn after_change(&mut self, turn: &mut Turn<'_>, applied: Applied) {
        if !applied.retired.is_empty() {
            turn.reach("retire.mark");
        }
        for snapshot in applied.retired {
            self.remove_snapshot(turn, &snapshot);
        }
        if let Some(job) = applied.job {
            turn.touch(&job);
            self.cancel_if_suspended(turn, &job);
            self.commit_output(turn, &job);
            self.release_if_ended(turn, &job);
        }
    }

    /// Tells a running source that its external system may discard the log before `offset`.
    pub(super) fn release_input(&self, turn: &mut Turn<'_>, job: JobId, source: OperatorUid, offset: u64) {
        let Some(attempt) = self.scheduler.attempt(&job) else { return };
        let task_managers = self.scheduler.task_managers_of(&job);
        let release = ReleaseInput { term: turn.term, job, attempt, source, offset };
        for task_manager in &task_managers {
            self.sessions.send(turn, task_manager, ToTaskManager::ReleaseInput(release.clone()));
        }
    }

    /// Advances the reader groups and pins to a completed snapshot's positions.
    pub(super) fn keep_positions(&mut self, turn: &mut Turn<'_>, snapshot: &SnapshotId) {
        let Some(entry) = turn.entry(snapshot) else { return };
        let Some(record) = turn.record(&entry.job) else { return };
        self.keeping.insert(snapshot.clone());
        turn.act(Effect::KeepPositions(record, Box::new(entry.clone())));
    }

    pub(super) fn on_kept(&mut self, turn: &mut Turn<'_>, snapshot: &SnapshotId) {
        tracing::debug!(%snapshot, step = "positions kept", "reader groups and pins updated");
        turn.reach("snapshot.kept");
        self.keeping.remove(snapshot);
        self.remove_snapshot(turn, snapshot);
    }

    /// Removes a snapshot if it is marked for deletion.
    pub(super) fn remove_snapshot(&mut self, turn: &mut Turn<'_>, snapshot: &SnapshotId) {
        // Wait while its pins are being advanced, which could re-create them. Also wait for a sweep, because a failed
        // snapshot's files must stay charged until then.
        if self.keeping.contains(snapshot) || self.sweeps.contains(snapshot) {
            return;
        }
        let task = RetryTask::Removal(snapshot.clone());
        let Some(entry) = turn.entry(snapshot).filter(|entry| entry.state == SnapshotState::Deleting) else {
            return self.retry_queue.end(&task);
        };
        if !self.retry_queue.has_failed(&task) && !self.retry_queue.is_under_way(&task) {
            tracing::info!(%snapshot, directory = entry.directory, "removing");
        }
        if self.retry_queue.begin(task) {
            turn.act(Effect::Remove(Box::new(entry.clone()), turn.record(&entry.job)));
        }
    }

    pub(super) fn on_removed(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId, result: Result<()>) {
        match result {
            Ok(()) => {
                turn.reach("delete.pins");
                let deleted = Then::Deleted(snapshot.clone());
                turn.commit(Command::Deleted { snapshot }, deleted);
            }
            Err(error) => {
                if self.retry_queue.failed(turn.now.clock, RetryTask::Removal(snapshot.clone())) {
                    tracing::warn!(%snapshot, code = %error.code, %error, "could not remove a snapshot yet");
                }
                // Release the waiters anyway: the snapshot can never be used again, and its removal is retried until it
                // succeeds.
                self.removal_tried(turn, &snapshot);
            }
        }
    }

    pub(super) fn on_deleted(&mut self, turn: &mut Turn<'_>, snapshot: &SnapshotId, reply: Reply) {
        turn.reach("delete.entry");
        tracing::info!(%snapshot, "snapshot removed");
        self.retry_queue.end(&RetryTask::Removal(snapshot.clone()));
        self.removal_tried(turn, snapshot);
        if let Some(job) = reply.ok().and_then(|applied| applied.job) {
            // Also clean up the output markers and shared files that were kept for a restore from this snapshot.
            self.forget_output(turn, &job);
            self.release_files(turn, &job);
        }
    }

    /// Unblocks the savepoints and clients that wait for a snapshot's removal.
    pub(super) fn removal_tried(&mut self, turn: &mut Turn<'_>, snapshot: &SnapshotId) {
        for (job, savepoint) in self.evictions.gone(snapshot) {
            self.coordinate(turn, &job, checkpoint::Event::Reserved(savepoint, Ok(())));
        }
        turn.act(Effect::RemovalTried(snapshot.clone()));
    }

    /// Deletes the shared files of a job that nothing refers to any more.
    pub(super) fn release_files(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let task = RetryTask::Release(job.clone());
        if self.retry_queue.is_under_way(&task) {
            // Files that become unreferenced in the meantime are deleted in the next round.
            return;
        }
        let names = turn.state.shared.unreferenced(job);
        if names.is_empty() {
            return self.retry_queue.end(&task);
        }
        self.retry_queue.begin(task);
        turn.act(Effect::DeleteShared(job.clone(), names));
    }

    pub(super) fn on_shared_deleted(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        names: Vec<String>,
        deleted: Result<()>,
    ) {
        match deleted {
            Ok(()) => {
                turn.reach("delete.shared");
                tracing::debug!(%job, files = names.len(), "deleted files that no checkpoint refers to any more");
                let then = Then::Released(job.clone());
                turn.commit(Command::Released { job, names }, then);
            }
            Err(error) => {
                if self.retry_queue.failed(turn.now.clock, RetryTask::Release(job.clone())) {
                    tracing::warn!(%job, code = %error.code, %error, "could not delete shared files yet");
                }
            }
        }
    }

    pub(super) fn on_released(&mut self, turn: &mut Turn<'_>, job: &JobId, reply: &Reply) {
        if let Err(error) = reply {
            tracing::warn!(%job, code = %error.code, %error, "deleted files still count against the quota");
        }
        self.retry_queue.end(&RetryTask::Release(job.clone()));
        self.release_files(turn, job);
    }
}
