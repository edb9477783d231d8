//! Handles the restores that users request, and prepares every attempt from its snapshot.
//!
//! To prepare an attempt, the leader chooses and reads the snapshot, assigns its state and splits to subtasks, prepares
//! the sources, and commits the attempt to the log.
//!
//! Invariant: the I/O layer only reads files and makes calls. This module decides which snapshot is used, how it is
//! distributed, and how damage is handled.

use weir_types::deployment::{Placement, Restore, UndoOrigin};
use weir_types::ids::{Attempt, BarrierId, JobId, SnapshotId};
use weir_types::snapshot::{OperatorSnapshot, SnapshotState};
use weir_types::{Error, Result};

use super::Core;
use super::event::{Effect, RestoreId, Then, Unprepared};
use super::fallback::{cut_off, damaged, log_damaged};
use super::turn::Turn;
use crate::metadata::UpdateState;
use crate::metadata::{Command, JobRecord, RecoveryPoint, StartAttempt, State};
use crate::restore::{Asked, Prepared, Restoring, lay_out};
use crate::scheduler;

/// Returns the output that follows the point from which an attempt starts.
pub(super) fn undo_origins(state: &State, record: &JobRecord, point: Option<&RecoveryPoint>) -> Vec<UndoOrigin> {
    let restored = point.and_then(|point| state.snapshots.get(point.snapshot.as_ref()?));
    let mut origins = Vec::new();
    let mut next = Some(record);
    // A predecessor that took no snapshot of its own has started from the same point.
    while let Some(job) = next.filter(|job| restored.is_none_or(|entry| entry.job != job.id)) {
        origins.push(UndoOrigin { job: job.id.clone(), barrier: BarrierId(0) });
        next = job.predecessor.as_ref().and_then(|id| state.jobs.get(id)).filter(|earlier| !earlier.took_snapshot);
    }
    origins.extend(restored.map(|entry| UndoOrigin { job: entry.job.clone(), barrier: entry.barrier }));
    origins.reverse();
    origins
}

impl Core {
    /// Starts a job's pending attempt. The attempt keeps waiting while a snapshot is in flight (which may become its
    /// recovery point), its snapshot is being checked for damage, or new splits are being committed.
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
        if !self.scheduler.wants(&job, attempt) {
            return;
        }
        match read {
            Ok(operators) => self.prepare(turn, job, attempt, placements, operators),
            Err(unprepared) => self.on_unprepared(turn, job, attempt, unprepared),
        }
    }

    /// Distributes a snapshot's state and splits over an attempt's subtasks, and requests the preparation of its
    /// sources.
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
        // A restart before the job's first own snapshot returns to these positions.
        let pins_start = point.is_none_or(|point| !point.own);
        let has_incomplete_shadows = weir_types::update::is_seeding(&operators);
        let restore = point.map(|point| {
            let migrations = if point.own { Default::default() } else { record.graph.options.state_migrations.clone() };
            Restore { directory: point.directory.clone(), operators, migrations, ..Restore::default() }
        });
        let barrier = point
            .filter(|point| point.own)
            .and_then(|point| turn.entry(point.snapshot.as_ref()?))
            .map(|entry| entry.barrier);
        let update = record.update.as_ref().filter(|update| {
            Some(update.handover_barrier) == barrier
                || (has_incomplete_shadows && update.state == UpdateState::Rebuilding)
        });
        let snapshot = point.and_then(|point| point.snapshot.as_ref());
        let taken_at = snapshot.and_then(|snapshot| turn.entry(snapshot)?.ended_at).unwrap_or_default();
        let undo = record.pending_undo().filter(|undo| Some(&undo.snapshot) == snapshot);
        let undo = undo.zip(restore.as_ref()).map(|(undo, restore)| (undo.plan.clone(), restore.operators.clone()));
        let prepared = match (update.and_then(|update| update.plan.as_ref()), restore) {
            (Some(plan), Some(restore)) => crate::update::lay_out_handover(&record, plan, restore, taken_at),
            (_, restore) => lay_out(&record, restore, point.is_some_and(|point| point.own)),
        };
        match prepared {
            Ok(prepared) => {
                let mut prepared = Box::new(prepared);
                if let Some((plan, parts)) = undo {
                    crate::update::add_undo(&mut prepared, &plan, &parts, taken_at);
                }
                // The snapshot has not pinned the input of the sources that an update adds.
                let pins_start = pins_start || prepared.handover.is_some();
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
            // The preparation has re-created the reader groups of a job that has since ended.
            return turn.act(Effect::DeleteGroups(Box::new(ended.clone())));
        }
        if !self.scheduler.wants(&job, attempt) {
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

    /// Returns the recovery point of a job's latest attempt.
    pub(super) fn start_of(&self, job: &JobId) -> Option<&RecoveryPoint> {
        self.jobs.get(job)?.start.point.as_ref()
    }

    /// Resolves a restore request as far as possible without reading the snapshot.
    ///
    /// # Errors
    /// If the snapshot does not exist or cannot be restored.
    pub fn restore(&self, state: &State, asked: Asked<'_>) -> Result<Restoring> {
        let slots_free = self.sessions.everybody().map(|id| self.scheduler.slots_free(id)).sum();
        Restoring::new(state, asked, slots_free)
    }

    /// Rejects a request for a restore or a restore plan. Any damage or data loss that this process observed is
    /// recorded in the catalogue before the client gets a response.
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

    /// Rejects a restore after its snapshot has been marked as unrestorable, with the same error that later restores
    /// will get.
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
