//! Executes the snapshot steps that a job's coordinator requests: log commits, reader group checkpoints, barriers,
//! manifests and notifications.

use weir_types::control::{SnapshotOutcome, ToTaskManager, TriggerBarrier};
use weir_types::ids::{BarrierId, JobId, Nonce, SnapshotId};
use weir_types::output::CommittedSink;
use weir_types::snapshot::{Barrier, SnapshotState};
use weir_types::time::Millis;
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use super::event::{Draft, Effect, Then};
use super::sweeps::placed_on;
use super::turn::Turn;
use super::{Core, grants, log};
use crate::checkpoint::{Action, Contents, Event as Step, Reservation, Trigger};
use crate::metadata::{Applied, Command, Completion, Evict, Reply, Reserve};
use crate::scheduler;

impl Core {
    /// Passes an event to a job's coordinator and executes the resulting actions.
    pub(super) fn coordinate(&mut self, turn: &mut Turn<'_>, job: &JobId, event: Step) {
        if let Step::Requested(request) = &event {
            self.record_arrival(turn, job, request);
        }
        if let Step::Requested(request) = &event
            && let Err(error) = check_takes_snapshots(turn, job, request.trigger)
        {
            if matches!(request.trigger, Trigger::Stop(_)) {
                self.act(turn, job, Action::AbandonStop);
            }
            return self.answer(turn, request.id.clone(), Err(error));
        }
        let should_log = self.jobs.get(job).is_none_or(|live| live.coordinator.should_log());
        log::step(job, &event, should_log);
        log::passed(turn, &event);
        let Some(live) = self.jobs.get_mut(job) else { return };
        for action in live.coordinator.on_event(turn.now.clock, event) {
            self.act(turn, job, action);
        }
        turn.touch(job);
        self.start_pending(turn, job);
        self.finish_pending(turn, job);
        self.drop_if_over(turn, job);
    }

    pub(super) fn act(&mut self, turn: &mut Turn<'_>, job: &JobId, action: Action) {
        match action {
            Action::Settle(snapshot) => {
                if let Some(entry) = turn.entry(&snapshot) {
                    turn.act(Effect::Settle(Box::new(entry.clone())));
                }
            }
            Action::Reserve(reservation) => self.reserve(turn, job, reservation),
            Action::Copy(snapshot) => {
                if let Some(entry) = turn.entry(&snapshot) {
                    turn.reach("import.reserved");
                    turn.act(Effect::Copy(Box::new(entry.clone())));
                }
            }
            Action::StopCopying(snapshot, reason) => turn.act(Effect::StopCopying(snapshot, reason)),
            Action::StartGroups(snapshot) => start_groups(turn, job, snapshot),
            Action::SendBarriers(barrier) => self.send_barriers(turn, job, barrier),
            Action::Publish(snapshot, contents) => publish(turn, job, &snapshot, contents),
            Action::PersistComplete(snapshot, contents) => self.persist_complete(turn, job, snapshot, *contents),
            Action::MarkAborted(snapshot) => {
                if let Some(entry) = turn.entry(&snapshot) {
                    turn.act(Effect::MarkAborted(Box::new(entry.clone())));
                }
            }
            Action::PersistAbort(snapshot, failure) => {
                tracing::warn!(%job, %snapshot, step = "failed", code = %failure.code, error = %failure, "snapshot failed");
                metrics::counter!("weir_snapshots_failed_total").increment(1);
                let Some(nonce) = turn.entry(&snapshot).map(|entry| entry.nonce.clone()) else { return };
                self.grants.close(&snapshot);
                let then = Then::Aborted(job.clone(), snapshot.clone());
                turn.commit(Command::Abort { snapshot, nonce, failure }, then);
            }
            Action::NotifyComplete(snapshot, barrier) => {
                if let Some(attempt) = turn.entry(&snapshot).map(|entry| entry.attempt) {
                    self.schedule(turn, scheduler::Event::Progressed(job.clone(), attempt));
                }
                self.notify(turn, job, snapshot.clone(), barrier, None);
                self.keep_positions(turn, &snapshot);
            }
            Action::NotifyAborted(snapshot, barrier, error) => self.notify(turn, job, snapshot, barrier, Some(error)),
            Action::ReleaseGroups(snapshot) => {
                if let Some(record) = turn.record(job) {
                    turn.act(Effect::ReleaseGroups(record, snapshot));
                }
            }
            Action::Sweep(snapshot) => {
                if let Some(entry) = turn.entry(&snapshot) {
                    self.begin_sweep(turn, entry);
                }
            }
            Action::Answer(request, result) => self.answer(turn, request, result),
            Action::RestartJob(error) => {
                if let Some(attempt) = self.scheduler.attempt(job) {
                    self.schedule(turn, scheduler::Event::Broken(job.clone(), attempt, error));
                }
            }
            Action::ResumeJob(error) => {
                if let Some(attempt) = self.scheduler.attempt(job) {
                    self.schedule(turn, scheduler::Event::Resumed(job.clone(), attempt, error));
                }
            }
            Action::AbandonStop => self.schedule(turn, scheduler::Event::StopAbandoned(job.clone())),
        }
    }

    fn reserve(&mut self, turn: &mut Turn<'_>, job: &JobId, reservation: Reservation) {
        let Reservation {
            snapshot, barrier, kind, trigger, attempt, request, directory, deadline_ms, subtasks, ..
        } = reservation;
        tracing::info!(%job, %snapshot, step = "reserving", trigger = trigger.as_str(), directory, "reserving");
        if matches!(trigger, Trigger::Stop(_)) {
            self.schedule(turn, scheduler::Event::Stop(job.clone()));
        }
        let (owner, annotations) =
            request.as_ref().map(|r| (r.owner.clone(), r.annotations.clone())).unwrap_or_default();
        let evicts = request.as_ref().is_some_and(|request| request.evict);
        let reserve = Reserve {
            request: request.map(|request| request.id),
            snapshot: snapshot.clone(),
            job: job.clone(),
            kind,
            trigger,
            barrier,
            attempt,
            nonce: Nonce(self.names.next()),
            directory,
            deadline: turn.now.machine_time_of(Millis(deadline_ms)),
            owner,
            annotations,
            plan_hash: turn.job(job).map(|job| (self.config.graph_hash)(&job.graph)).unwrap_or_default(),
            subtasks,
            evict: if evicts { Evict::OnAdmission } else { Evict::Never },
            estimate_bytes: grants::reservation_bytes(turn.state, job, kind),
        };
        turn.commit(Command::Reserve(Box::new(reserve)), Then::Reserved(job.clone(), snapshot));
    }

    /// Handles the reply to a reservation. A queued snapshot continues in `on_admitted`.
    pub(super) fn on_reserved(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, reply: Reply) {
        match reply_about(&snapshot, reply) {
            Ok(Applied { queued: true, .. }) => {
                tracing::info!(%job, %snapshot, step = "queued", "waiting in the snapshot queue");
                self.coordinate(turn, job, Step::Queued(snapshot));
            }
            Ok(_) => self.begin(turn, job, snapshot),
            Err(error) => self.refused(turn, job, snapshot, error),
        }
    }

    /// Starts or rejects a snapshot that has left the admission queue.
    pub(super) fn on_admitted(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId) {
        let Some(entry) = turn.entry(&snapshot) else { return };
        match &entry.failure {
            Some(failure) if entry.state == SnapshotState::Failed => {
                self.refused(turn, &entry.job, snapshot, failure.clone());
            }
            _ => self.begin(turn, &entry.job, snapshot),
        }
    }

    /// Starts an admitted snapshot as soon as the savepoints evicted for it have been removed.
    fn begin(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId) {
        let evicted: Vec<SnapshotId> = turn.state.evicted_for(&snapshot).map(|entry| entry.id.clone()).collect();
        if evicted.is_empty() {
            return self.coordinate(turn, job, Step::Reserved(snapshot, Ok(())));
        }
        for evicted in &evicted {
            tracing::info!(%job, %snapshot, %evicted, "evicting a savepoint to free quota for another");
        }
        self.evictions.wait(job.clone(), snapshot.clone(), &evicted);
        self.coordinate(turn, job, Step::Queued(snapshot));
        evicted.iter().for_each(|evicted| self.remove_snapshot(turn, evicted));
    }

    /// Handles a rejected reservation. No barrier is ever sent, but the TaskManagers, the store and the coordinator are
    /// still told the reason.
    fn refused(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, error: Error) {
        if let Some(entry) = turn.entry(&snapshot) {
            self.notify(turn, job, snapshot.clone(), entry.barrier, Some(error.clone()));
        }
        if let Some(record) = turn.record(job) {
            turn.act(Effect::NoteRefusal(record, snapshot.clone(), error.clone()));
        }
        self.coordinate(turn, job, Step::Reserved(snapshot, Err(error)));
    }

    fn send_barriers(&mut self, turn: &mut Turn<'_>, job: &JobId, barrier: Barrier) {
        let Some(attempt) = self.scheduler.attempt(job) else { return };
        tracing::info!(%job, snapshot = %barrier.snapshot, step = "barriers sent", barrier = %barrier.id, "sending barriers");
        let mut triggered_at_ms = barrier.triggered_at_ms;
        if let Some(entry) = turn.entry(&barrier.snapshot) {
            // Use wall-clock time, because TaskManagers compare it with their own clocks.
            triggered_at_ms = entry.triggered_at.0;
            self.grants.open(entry, turn.now.clock);
        }
        let base = turn.state.base_for(job, barrier.kind, &barrier.directory);
        let barrier = Barrier { base, triggered_at_ms, ..barrier };
        let trigger = TriggerBarrier { term: turn.term, job: job.clone(), attempt, barrier };
        let task_managers = self.scheduler.task_managers_of(job);
        for task_manager in &task_managers {
            self.sessions.send(turn, task_manager, ToTaskManager::Trigger(trigger.clone()));
        }
        if let Some(away) = task_managers.iter().find(|task_manager| !self.sessions.is_open(task_manager)) {
            self.interrupt(turn, job, away);
        }
    }

    /// Charges a manifest's bytes before it is written, as for any other file.
    pub(super) fn on_drafted(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, draft: Result<Draft>) {
        let charge = match draft {
            Ok(_) if !self.is_publishing(job, &snapshot) => Err(too_late()),
            Ok(Draft { written, bytes }) => Ok(self.grants.charge_manifest(&snapshot, written, bytes)),
            Err(error) => Err(error),
        };
        match charge {
            Ok(None) => self.publish_draft(turn, job, snapshot, Ok(Applied::default())),
            Ok(Some((nonce, bytes))) => {
                let then = Then::ManifestGranted(job.clone(), snapshot.clone());
                turn.commit(Command::Grant { snapshot, nonce, bytes }, then);
            }
            Err(error) => self.unpublished(turn, job, snapshot, error),
        }
    }

    /// Returns whether a prepared manifest may still be published. After a timeout, the abort marker takes its path,
    /// and the directory may already have been swept.
    fn is_publishing(&self, job: &JobId, snapshot: &SnapshotId) -> bool {
        self.jobs.get(job).is_some_and(|live| live.coordinator.is_publishing(snapshot))
    }

    pub(super) fn publish_draft(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, granted: Reply) {
        let refused = granted.err().or_else(|| (!self.is_publishing(job, &snapshot)).then(too_late));
        match (refused, turn.entry(&snapshot)) {
            (None, Some(entry)) => {
                let placements = turn.job(job).map(|job| job.placements.clone()).unwrap_or_default();
                let directory = entry.directory.clone();
                turn.act(Effect::Publish { job: job.clone(), snapshot, directory, placements });
            }
            (refused, _) => self.unpublished(turn, job, snapshot, refused.unwrap_or_else(too_late)),
        }
    }

    fn unpublished(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, error: Error) {
        turn.act(Effect::DropDraft(snapshot.clone()));
        self.coordinate(turn, job, Step::Unpublished(snapshot, error));
    }

    fn persist_complete(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, mut contents: Contents) {
        let Some(nonce) = turn.entry(&snapshot).map(|entry| entry.nonce.clone()) else { return };
        // A manifest that a previous JobManager published has no grant here, so use its own size.
        contents.manifest_bytes = self.grants.manifest_bytes(&snapshot).unwrap_or(contents.manifest_bytes);
        self.grants.close(&snapshot);
        self.note_event_times(turn, job, &contents);
        let row_counts = turn.job(job).map(|record| self.counters.recorded(record)).unwrap_or_default();
        let completion = Completion { row_counts, ..Completion::new(snapshot.clone(), nonce, contents) };
        turn.commit(Command::Complete(Box::new(completion)), Then::Completed(job.clone(), snapshot));
    }

    pub(super) fn on_completed(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId, reply: Reply) {
        let result = reply.map(|applied| {
            if let Some(entry) = turn.entry(&snapshot) {
                if entry.origin.is_some() {
                    turn.reach("import.complete");
                }
                let ms = entry.ended_at.map_or(0, |at| at.since(entry.triggered_at));
                tracing::info!(%job, %snapshot, step = "completed", ms, bytes = entry.bytes, "snapshot completed");
                metrics::counter!("weir_snapshots_completed_total").increment(1);
                metrics::histogram!("weir_snapshot_seconds").record(ms as f64 / 1e3);
            }
            if turn.job(job).is_some_and(|job| job.stopped_by.is_some()) {
                self.schedule(turn, scheduler::Event::StopCompleted(job.clone()));
            }
            self.after_change(turn, applied);
        });
        self.coordinate(turn, job, Step::Completed(snapshot.clone(), result));
        self.snapshot_ended(turn, snapshot);
    }

    pub(super) fn on_aborted(&mut self, turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId) {
        self.coordinate(turn, job, Step::Aborted(snapshot.clone()));
        self.snapshot_ended(turn, snapshot);
    }

    /// Sends a snapshot's outcome to the TaskManagers of its attempt.
    fn notify(
        &self,
        turn: &mut Turn<'_>,
        job: &JobId,
        snapshot: SnapshotId,
        barrier: BarrierId,
        failure: Option<Error>,
    ) {
        let Some(attempt) = turn.entry(&snapshot).map(|entry| entry.attempt) else { return };
        let outcome = SnapshotOutcome { term: turn.term, job: job.clone(), attempt, barrier, snapshot, failure };
        for task_manager in placed_on(turn.state, job, attempt) {
            self.sessions.send(turn, &task_manager, ToTaskManager::SnapshotOutcome(outcome.clone()));
        }
    }
}

/// Rejects the snapshots that would commit part of a result which must appear at once.
pub(super) fn check_takes_snapshots(turn: &Turn<'_>, job: &JobId, trigger: Trigger) -> Result<()> {
    if !matches!(trigger, Trigger::Update | Trigger::UpdatePause)
        && let Some(record) = turn.job(job)
    {
        record.check_not_updating()?;
    }
    if turn.job(job).is_some_and(|job| CommittedSink::of(&job.graph).iter().any(CommittedSink::overwrites)) {
        return Err(Error::new(
            Code::FailedPrecondition,
            format!("job {job} runs INSERT OVERWRITE and takes no snapshots"),
        )
        .with_hint("Let the job finish, or end it with `weir cancel`, which keeps the old files."));
    }
    if matches!(trigger, Trigger::Rescale | Trigger::Relocation)
        && turn.job(job).is_some_and(|job| job.graph.options.other.contains_key(weir_types::output::PUBLISHES_AT_END))
    {
        let message = format!("job {job} runs in batch mode, and a checkpoint would publish a part of its files");
        return Err(Error::new(Code::FailedPrecondition, message)
            .with_hint("Let the job finish, or cancel it and run it again with another parallelism."));
    }
    Ok(())
}

fn start_groups(turn: &mut Turn<'_>, job: &JobId, snapshot: SnapshotId) {
    let (Some(record), Some(entry)) = (turn.record(job), turn.entry(&snapshot)) else { return };
    let directory = entry.directory.clone();
    let deadline = entry.deadline;
    let superseded = turn.state.superseded_by_next(job);
    turn.act(Effect::StartGroups { record, snapshot, directory, deadline, superseded });
}

fn publish(turn: &mut Turn<'_>, job: &JobId, snapshot: &SnapshotId, mut contents: Box<Contents>) {
    let (Some(record), Some(entry)) = (turn.record(job), turn.entry(snapshot)) else { return };
    // Subtasks no longer report the transactions of earlier snapshots, but a restore has to commit those that are unconfirmed.
    SinkTransaction::add_to_snapshot(&record.output.unconfirmed, &mut contents.operators);
    tracing::info!(%job, %snapshot, step = "acknowledged", bytes = contents.bytes, rows = contents.rows, "publishing");
    turn.reach("snapshot.acknowledged");
    turn.act(Effect::Draft(record, Box::new(entry.clone()), contents));
}

/// Returns the error for a snapshot that timed out just before its manifest could be written.
fn too_late() -> Error {
    Error::new(Code::Timeout, "the snapshot timed out before its manifest could be written")
}

/// Checks that a reply concerns this snapshot. If the request id was already used for another operation, the log has
/// applied nothing and returned that operation's reply.
fn reply_about(snapshot: &SnapshotId, reply: Reply) -> Reply {
    let is_meant = |applied: &Applied| applied.snapshot.as_ref() == Some(snapshot);
    if reply.as_ref().is_ok_and(|applied| !is_meant(applied)) {
        return Err(Error::invalid("the request id was already used for a different request")
            .with_hint("Retry with a different request id."));
    }
    reply
}
