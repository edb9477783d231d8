//! Leader failover. A new leader completes or aborts the work that its predecessor left unfinished, and jobs continue
//! in their running attempts.
//!
//! Invariants: a snapshot in flight is never forgotten. If its manifest exists, the snapshot is completed. Otherwise an
//! abort marker ensures that no manifest can be published, and the snapshot is aborted. Only the next attempt or the
//! next snapshot of the affected job waits for the storage.

use std::collections::{BTreeSet, VecDeque};

use weir_types::control::{SnapshotOutcome, SubtaskStatus, ToTaskManager};
use weir_types::ids::{Attempt, JobId, SnapshotId, TaskManagerId};
use weir_types::job::JobState;
use weir_types::snapshot::SnapshotState;
use weir_types::time::Millis;

use super::Core;
use super::event::{Effect, Event};
use super::turn::Turn;
use super::updates::repeat_release_of_switch;
use crate::checkpoint::{self, Reservation, Trigger};
use crate::metadata::{JobRecord, SnapshotEntry, State};
use crate::scheduler::{self, Recovered};

/// The number of jobs taken over per event. There may be thousands, and the log is blocked while an event is handled.
const JOBS_AT_ONCE: usize = 64;

impl Core {
    pub(super) fn take_over(&mut self, turn: &mut Turn<'_>) {
        let state = turn.state;
        for entry in state.unswept() {
            self.begin_sweep(turn, entry);
        }
        let mut jobs: Vec<(Millis, &JobId)> = state.jobs.values().map(|job| (job.submitted_at, &job.id)).collect();
        jobs.sort();
        self.resume_jobs(turn, jobs.into_iter().map(|(_, job)| job.clone()).collect());
    }

    /// Resumes the next batch of jobs. After the last batch, finishes the previous leader's remaining work.
    pub(super) fn resume_jobs(&mut self, turn: &mut Turn<'_>, mut jobs: VecDeque<JobId>) {
        for job in jobs.drain(..jobs.len().min(JOBS_AT_ONCE)) {
            self.resume_job(turn, &job);
        }
        match jobs.is_empty() {
            true => self.finish_what_is_left(turn),
            false => turn.act(Effect::Next(Event::Resume(jobs))),
        }
    }

    fn finish_what_is_left(&mut self, turn: &mut Turn<'_>) {
        let state = turn.state;
        // Imports, and snapshots of jobs that have ended meanwhile.
        let left: Vec<&SnapshotEntry> = state.snapshots.values().filter(|entry| is_under_way(entry)).collect();
        for entry in left {
            if !self.jobs.contains_key(&entry.job) {
                self.enter_alone(turn, &entry.job, found_in(entry));
            }
        }
        self.resume_arrivals(turn);
        let marked = state.snapshots.values().filter(|entry| entry.state == SnapshotState::Deleting);
        let marked: Vec<&SnapshotId> = marked.map(|entry| &entry.id).collect();
        marked.into_iter().for_each(|snapshot| self.remove_snapshot(turn, snapshot));
        state.jobs.keys().for_each(|job| self.release_files(turn, job));
        state.jobs_with_pending_output().for_each(|job| self.commit_output(turn, job));
    }

    /// Takes over a job that has not ended, including any running attempt and snapshot in flight.
    fn resume_job(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        // A job that only waits for its output to be committed has nothing left to run.
        let goes_on = |job: &&JobRecord| !job.state.is_terminal() && job.output.ending.is_none();
        let Some(record) = turn.job(job).filter(goes_on) else { return };
        let recovered = Recovered {
            state: record.state,
            attempt: record.attempt,
            tried: record.failures.last_attempt(),
            parallelism: record.graph.options.parallelism,
            placements: record.placements.clone(),
            stopped: record.stopped_by.is_some(),
            failures: record.failures.total,
            // The previous leader's clock may have been ahead.
            failed_at: record.failures.times().into_iter().map(|at| at.min(turn.now.clock)).collect(),
        };
        let Recovered { state, attempt, stopped, .. } = recovered;
        tracing::info!(%job, %state, %attempt, "recovering");
        self.enter_job(turn, job, Some(recovered));
        repeat_release_of_switch(turn, record);
        if matches!(state, JobState::Running | JobState::Stopping) {
            self.coordinate(turn, job, checkpoint::Event::Resuming);
        }
        let in_flight = turn.state.snapshots_of(job).into_iter().find(|entry| is_under_way(entry));
        let stops = in_flight.is_some_and(|entry| matches!(entry.trigger, Trigger::Stop(_)));
        if state == JobState::Stopping && !stopped && !stops {
            // The stop's savepoint was never reserved or has already failed, so the client will retry or has been told.
            self.schedule(turn, scheduler::Event::StopAbandoned(job.clone()));
        }
        if let Some(entry) = in_flight {
            self.coordinate(turn, job, found_in(entry));
        }
        // The sources stay paused after such a checkpoint, so the move must be completed.
        let is_move = |entry: &SnapshotEntry| {
            entry.attempt == attempt && entry.trigger == Trigger::Relocation && entry.failure.is_none()
        };
        if turn.state.snapshots_of(job).into_iter().any(is_move) {
            self.schedule(turn, scheduler::Event::Relocate(job.clone(), attempt));
        }
    }

    /// Resends the latest snapshot outcomes of a TaskManager's attempts, because a previous leader may have failed
    /// before sending them.
    pub(super) fn repeat_outcomes(
        &self,
        turn: &mut Turn<'_>,
        task_manager: &TaskManagerId,
        statuses: &[SubtaskStatus],
    ) {
        let attempts: BTreeSet<(&JobId, Attempt)> =
            statuses.iter().map(|status| (&status.subtask.job, status.subtask.attempt)).collect();
        for (job, attempt) in attempts {
            for entry in newest_outcomes(turn.state, job, attempt) {
                let outcome = SnapshotOutcome {
                    term: turn.term,
                    job: job.clone(),
                    attempt,
                    barrier: entry.barrier,
                    snapshot: entry.id.clone(),
                    failure: entry.failure.clone(),
                };
                self.sessions.send(turn, task_manager, ToTaskManager::SnapshotOutcome(outcome));
            }
        }
    }
}

fn is_under_way(entry: &SnapshotEntry) -> bool {
    matches!(entry.state, SnapshotState::Queued | SnapshotState::InProgress)
}

/// The newest completed snapshot of an attempt, and the newest failed one if that came later, in their order.
fn newest_outcomes<'a>(state: &'a State, job: &'a JobId, attempt: Attempt) -> Vec<&'a SnapshotEntry> {
    let of_attempt: Vec<_> = state.snapshots_of(job).into_iter().filter(|entry| entry.attempt == attempt).collect();
    let newest = |failed: bool| {
        let ended = |entry: &&&SnapshotEntry| match entry.state {
            SnapshotState::Completed | SnapshotState::Deleting => !failed,
            SnapshotState::Failed => failed,
            SnapshotState::Queued | SnapshotState::InProgress => false,
        };
        of_attempt.iter().rev().find(ended).copied()
    };
    let completed = newest(false);
    let failed = newest(true).filter(|failed| completed.is_none_or(|completed| completed.barrier < failed.barrier));
    completed.into_iter().chain(failed).collect()
}

/// Returns the event that hands an unfinished snapshot over to a coordinator.
fn found_in(entry: &SnapshotEntry) -> checkpoint::Event {
    let reservation = Reservation {
        snapshot: entry.id.clone(),
        barrier: entry.barrier,
        kind: entry.kind,
        trigger: entry.trigger,
        attempt: entry.attempt,
        // The client repeats its request to the new leader, and then waits for the outcome.
        request: None,
        directory: entry.directory.clone(),
        deadline_ms: entry.deadline.0,
        triggered_at_ms: entry.triggered_at.0,
        subtasks: entry.subtasks,
    };
    match entry.state {
        SnapshotState::Queued => checkpoint::Event::FoundQueued(reservation),
        _ => checkpoint::Event::FoundInFlight(reservation),
    }
}
