//! Handles the restores that users request, and prepares every attempt from its snapshot.
//!
//! To prepare an attempt, the leader chooses and reads the snapshot, assigns its state and splits to subtasks, prepares
//! the sources, and commits the attempt to the log.
//!
//! Invariant: the I/O layer only reads files and makes calls. This module decides which snapshot is used, how it is
//! distributed, and how damage is handled.

use weir_types::deployment::{Placement, Restore};
use weir_types::ids::{Attempt, JobId, SnapshotId};
use weir_types::snapshot::{OperatorSnapshot, SnapshotState};
use weir_types::{Error, Result};

use super::Core;
use super::event::{Effect, RestoreId, Then, Unprepared};
use super::fallback::{cut_off, damaged, log_damaged};
use super::turn::Turn;
use crate::metadata::{Command, RecoveryPoint, StartAttempt, State};
use crate::restore::{Asked, Prepared, Restoring, lay_out};
use crate::scheduler;

impl Core {
    /// Starts the attempt that waits, unless a snapshot is in flight, which may become what the attempt starts from, or
    /// the one that it would start from is being looked at, or new splits are on their way into the log.
    pub(super) fn start_pending(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let Some(live) = self.jobs.get_mut(job) else { return };
        let awaits = live.start.suspected.is_some() || live.discovery.is_committing();
        if live.coordinator.in_flight().is_some() || awaits {
            return;
        }
        let Some((attempt, placements)) = live.pending_start.take() else { return };
        let Some(record) = turn.job(job) else { return };
        match live.start.next(turn, job, attempt) {
            Ok(Some(point)) => {
                let record = Box::new(record.clone());
                let point = Box::new(point);
                turn.act(Effect::ReadSnapshot { record, attempt, placements, point });
            }
            Ok(None) => self.prepare(turn, job.clone(), attempt, placements, Vec::new()),
            Err(error) => self.schedule(turn, scheduler::Event::Broken(job.clone(), attempt, error)),
        }
    }

    pub(super) fn on_snapshot_read(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        read: Result<Vec<OperatorSnapshot>, Unprepared>,
    ) {
        if !self.is_wanted(&job, attempt) {
            return;
        }
        match read {
            Ok(operators) => self.prepare(turn, job, attempt, placements, operators),
            Err(unprepared) => self.on_unprepared(turn, job, attempt, unprepared),
        }
    }

    /// Lays an attempt out over what its snapshot holds, and has its sources made ready for that.
    fn prepare(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        operators: Vec<OperatorSnapshot>,
    ) {
        let Some(mut record) = turn.record(&job) else { return };
        if let Some(parallelism) = self.scheduler.parallelism(&job) {
            record.set_parallelism(parallelism);
        }
        let point = self.start_of(&job);
        // A restart before the job's first snapshot begins there again.
        let pins_start = point.is_none_or(|point| !point.own);
        let restore = point.map(|point| Restore { directory: point.directory.clone(), operators });
        match lay_out(&record, restore, point.is_some_and(|point| point.own)) {
            Ok(prepared) => {
                let prepared = Box::new(prepared);
                let retained = self.scheduler.retained_by(&job);
                turn.act(Effect::Prepare { record, attempt, placements, prepared, pins_start, retained });
            }
            Err(error) => self.on_unprepared(turn, job, attempt, error.into()),
        }
    }

    pub(super) fn on_prepared(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        prepared: Result<Box<Prepared>, Unprepared>,
    ) {
        if let Some(ended) = turn.job(&job).filter(|job| job.state.is_terminal()) {
            // It has its groups again.
            return turn.act(Effect::DeleteGroups(Box::new(ended.clone())));
        }
        if !self.is_wanted(&job, attempt) {
            return;
        }
        match prepared {
            Ok(prepared) => {
                let point = self.start_of(&job);
                let start = StartAttempt {
                    job: job.clone(),
                    attempt,
                    placements: placements.clone(),
                    splits: prepared.splits.clone(),
                    from: point.map(RecoveryPoint::name),
                    passed_over: point.map(|point| point.passed_over.clone()).unwrap_or_default(),
                    parallelism: self.scheduler.parallelism(&job),
                    markers: true,
                };
                turn.commit(Command::StartAttempt(start), Then::Deploy(job, attempt, placements, prepared));
            }
            Err(unprepared) => self.on_unprepared(turn, job, attempt, unprepared),
        }
    }

    /// What the newest attempt of a job starts from.
    fn start_of(&self, job: &JobId) -> Option<&RecoveryPoint> {
        self.jobs.get(job)?.start.point.as_ref()
    }

    /// A restore that somebody wants, as far as it is known before the snapshot is read.
    ///
    /// # Errors
    /// If there is no such snapshot, or if it cannot be restored.
    pub fn restore(&self, state: &State, asked: Asked<'_>) -> Result<Restoring> {
        let slots_free = self.sessions.everybody().map(|id| self.scheduler.slots_free(id)).sum();
        Restoring::new(state, asked, slots_free)
    }

    /// A restore that somebody wants, or wants to see the plan of, is not possible. What was found wrong with the snapshot, by this
    /// process itself, is entered into the catalogue before anybody is told.
    pub(super) fn on_unrestorable(
        &mut self,
        turn: &mut Turn<'_>,
        restore: RestoreId,
        snapshot: Option<SnapshotId>,
        why: Unprepared,
    ) {
        let is_complete = |id: &SnapshotId| turn.entry(id).is_some_and(|entry| entry.state == SnapshotState::Completed);
        let (command, error) = match (why, snapshot.filter(is_complete)) {
            (Unprepared::Damaged(error), Some(snapshot)) => (damaged(snapshot, error.clone()), error),
            (Unprepared::CutOff(error), Some(snapshot)) => (cut_off(snapshot, &error), error),
            (Unprepared::Damaged(error) | Unprepared::CutOff(error) | Unprepared::Failed(error), _) => {
                return turn.act(Effect::RestoreRefused(restore, error));
            }
        };
        let Some(snapshot) = log_damaged(None, &command).cloned() else { return };
        turn.commit(command, Then::Unrestorable(restore, snapshot, error));
    }

    /// What is wrong with a snapshot is entered: whoever restores from it is told the same from now on.
    pub(super) fn on_unrestorable_committed(
        &self,
        turn: &mut Turn<'_>,
        restore: RestoreId,
        snapshot: &SnapshotId,
        error: Error,
    ) {
        let known = turn.entry(snapshot).and_then(|entry| entry.check_restorable().err());
        turn.act(Effect::RestoreRefused(restore, known.unwrap_or(error)));
    }
}
