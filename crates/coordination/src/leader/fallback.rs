//! Chooses an older snapshot for a job when its latest snapshot is damaged, or when its sources no longer have the
//! records at the snapshot's positions.
//!
//! Invariants: a snapshot is recorded as damaged only if this process has observed the damage itself, so a TaskManager
//! that cannot reach the storage does not invalidate any snapshot. The next attempt is not prepared until that record
//! is committed.

use weir_types::control::SubtaskStatus;
use weir_types::deployment::SubtaskState;
use weir_types::error::Facts;
use weir_types::ids::{Attempt, JobId, SnapshotId};
use weir_types::snapshot::Verifier;
use weir_types::{Error, Result};

use super::Core;
use super::event::{Effect, Then, Unprepared};
use super::turn::Turn;
use crate::metadata::{Command, PassedOver, Recovery, RecoveryPoint, Reply};
use crate::scheduler;

/// The number of consecutive attempts that may fail to read state in which this process finds no damage. After that the
/// job fails, because further restarts would not help.
const UNCONFIRMED_MAX: u32 = 3;

/// The recovery point of a job's latest attempt, and the state of any check for damage to it.
#[derive(Debug, Default)]
pub(super) struct Start {
    /// The recovery point, or `None` if the attempt starts without state or has not been prepared yet.
    pub(super) point: Option<RecoveryPoint>,
    /// The snapshot that is being checked, or being recorded as unrestorable. The next attempt waits for that to
    /// finish.
    pub(super) suspected: Option<SnapshotId>,
    /// The number of consecutive attempts that failed to read a snapshot that the leader found intact.
    pub(super) unconfirmed: u32,
}

impl Start {
    /// Selects and records the recovery point of a job's next attempt.
    ///
    /// # Errors
    /// `UNRESTORABLE` if no usable snapshot remains.
    pub(super) fn next(&mut self, turn: &Turn<'_>, job: &JobId, attempt: Attempt) -> Result<Option<RecoveryPoint>> {
        let point = match turn.job(job).map(|record| turn.state.recovery(record)) {
            None | Some(Recovery::Nothing) => None,
            Some(Recovery::From(point)) => Some(point),
            Some(Recovery::Lost(error)) => return Err(error),
        };
        log_start(job, attempt, point.as_ref());
        self.point.clone_from(&point);
        Ok(point)
    }
}

/// Logs the recovery point of an attempt, and the snapshots that were skipped.
fn log_start(job: &JobId, attempt: Attempt, point: Option<&RecoveryPoint>) {
    let Some(RecoveryPoint { directory, snapshot, passed_over, .. }) = point else {
        return tracing::info!(%job, %attempt, "attempt starts without state");
    };
    match snapshot {
        Some(snapshot) => {
            tracing::info!(%job, %attempt, %snapshot, directory, "attempt starts from a snapshot");
        }
        None => tracing::info!(%job, %attempt, directory, "attempt starts from a directory"),
    }
    for PassedOver { snapshot: passed, reason } in passed_over {
        let to = snapshot.as_ref().map_or(directory.as_str(), SnapshotId::as_str);
        tracing::warn!(%job, %attempt, snapshot = passed, reason, to, "snapshot skipped: the job falls back");
        if let Some(snapshot) = snapshot {
            tracing::warn!(%job, %attempt, %snapshot, instead_of = passed, reason, "the job falls back to this snapshot");
        }
    }
    if !passed_over.is_empty() {
        metrics::counter!("weir_job_fallbacks_total").increment(1);
    }
}

impl Core {
    /// Handles an attempt that could not be prepared.
    pub(super) fn on_unprepared(&mut self, turn: &mut Turn<'_>, job: JobId, attempt: Attempt, unprepared: Unprepared) {
        if let Unprepared::Failed(error) | Unprepared::CutOff(error) = &unprepared
            && self.fail_rebuild(turn, &job, attempt, error)
        {
            return;
        }
        let (error, is_damage) = match unprepared {
            Unprepared::Failed(error) => {
                return self.schedule(turn, scheduler::Event::Unprepared(job, attempt, error));
            }
            Unprepared::Damaged(error) => (error, true),
            Unprepared::CutOff(error) => (error, false),
        };
        let point = self.jobs.get(&job).and_then(|live| live.start.point.clone());
        let snapshot = point.as_ref().and_then(|point| point.snapshot.clone());
        let Some(snapshot) = snapshot else {
            // There is no recovery point, or it has no catalogue entry to mark.
            let error = point.map(|point| point.lost(&job, error.clone())).unwrap_or(error);
            return self.schedule(turn, scheduler::Event::Broken(job, attempt, error));
        };
        let command = if is_damage { damaged(snapshot, error.clone()) } else { cut_off(snapshot, &error) };
        self.mark_damaged(turn, &job, command);
        self.schedule(turn, scheduler::Event::Broken(job, attempt, unreadable(error)));
    }

    /// Checks the snapshot for damage if a subtask failed to read its state. The next attempt waits for the check. If
    /// there is no snapshot to check, the failure is handled like any other.
    pub(super) fn suspect(&mut self, turn: &mut Turn<'_>, status: &mut SubtaskStatus) {
        let SubtaskState::Failed(error) = &mut status.state else { return };
        let Some(Facts::StateUnreadable { directory, operator }) = error.facts.as_deref() else { return };
        let job = &status.subtask.job;
        let attempt = status.subtask.attempt;
        let is_newest = self.scheduler.attempt(job) == Some(attempt);
        let Some(live) = self.jobs.get_mut(job).filter(|_| is_newest) else { return };
        let Some(point) = live.start.point.clone().filter(|point| point.directory == *directory) else { return };
        let Some(snapshot) = point.snapshot.clone() else {
            // The directory has no catalogue entry to mark.
            *error = point.lost(job, error.clone());
            return;
        };
        if live.start.unconfirmed >= UNCONFIRMED_MAX {
            error.facts = None;
            return;
        }
        let Some(entry) = turn.entry(&snapshot).filter(|_| live.start.suspected.is_none()) else { return };
        tracing::warn!(%job, %attempt, %snapshot, code = %error.code, %error, "could not read the snapshot; verifying it");
        live.start.suspected = Some(snapshot);
        let entry = Box::new(entry.clone());
        let operator = operator.clone();
        turn.act(Effect::Examine { job: job.clone(), entry, operator });
    }

    /// Handles the result of checking a snapshot that a TaskManager could not read.
    pub(super) fn on_examined(
        &mut self,
        turn: &mut Turn<'_>,
        job: &JobId,
        snapshot: SnapshotId,
        found: Result<Option<Error>>,
    ) {
        match found {
            Ok(Some(error)) => return self.mark_damaged(turn, job, damaged(snapshot, error)),
            Ok(None) => {
                tracing::warn!(%job, %snapshot, "a TaskManager could not read the snapshot, but the JobManager finds it intact");
                if let Some(live) = self.jobs.get_mut(job) {
                    live.start.unconfirmed += 1;
                }
            }
            Err(error) => tracing::warn!(%job, %snapshot, code = %error.code, %error, "could not verify the snapshot"),
        }
        self.clear(turn, job);
    }

    /// Handles a forced truncation of a stream past a snapshot's positions.
    pub(super) fn on_cut_off(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, reason: String) {
        // The same loss can be reported more than once.
        if turn.entry(&snapshot).is_some_and(|entry| entry.unrestorable.is_none()) {
            self.mark_damaged(turn, job, Command::CutOff { snapshot, reason });
        }
    }

    /// Records in the catalogue why a snapshot cannot be restored.
    fn mark_damaged(&mut self, turn: &mut Turn<'_>, job: &JobId, command: Command) {
        let Some(snapshot) = log_damaged(Some(job), &command).cloned() else { return };
        if let Some(live) = self.jobs.get_mut(job) {
            live.start.suspected = Some(snapshot);
        }
        turn.commit(command, Then::MarkedDamaged(job.clone()));
    }

    pub(super) fn on_marked_damaged(&mut self, turn: &mut Turn<'_>, job: &JobId, reply: Reply) {
        if let Err(error) = reply {
            tracing::warn!(%job, code = %error.code, %error, "a metadata change was no longer applicable");
        }
        self.clear(turn, job);
    }

    /// Clears the suspected snapshot, so that the next attempt can start.
    fn clear(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        if let Some(live) = self.jobs.get_mut(job) {
            live.start.suspected = None;
        }
        turn.touch(job);
        self.start_pending(turn, job);
    }
}

/// Returns the command that records damage found during a restore.
pub(super) fn damaged(snapshot: SnapshotId, error: Error) -> Command {
    Command::Verified { snapshot, by: Verifier::Restore, findings: 1, damage: Some(error) }
}

/// Returns the command that records that the sources no longer have the records at a snapshot's positions.
pub(super) fn cut_off(snapshot: SnapshotId, error: &Error) -> Command {
    let reason = error.detail.as_ref().map_or_else(|| error.message.clone(), Clone::clone);
    Command::CutOff { snapshot, reason }
}

/// Logs why a snapshot can no longer be restored, with the job that needed it if there is one. Returns the snapshot's
/// id.
pub(super) fn log_damaged<'a>(job: Option<&JobId>, command: &'a Command) -> Option<&'a SnapshotId> {
    let job = job.map(ToString::to_string);
    let snapshot = match command {
        Command::Verified { snapshot, damage, .. } => {
            let error = damage.as_ref().map(ToString::to_string).unwrap_or_default();
            tracing::error!(job, %snapshot, step = "damaged", error, "damaged: it will not be restored");
            snapshot
        }
        Command::CutOff { snapshot, reason } => {
            tracing::error!(job, %snapshot, step = "cut off", reason, "cut off: it will not be restored");
            snapshot
        }
        _ => return None,
    };
    metrics::counter!("weir_snapshots_condemned_total").increment(1);
    Some(snapshot)
}

/// Tags an error as unreadable state, so that another attempt can start from a different snapshot.
fn unreadable(error: Error) -> Error {
    error.with_facts(Facts::StateUnreadable { directory: String::new(), operator: None })
}
