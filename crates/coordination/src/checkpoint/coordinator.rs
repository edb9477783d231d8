//! Defines the order of the steps of a snapshot, which is Weir's durability contract.
//!
//! The steps are: reserve, start the checkpoints of the reader groups, send barriers, collect acknowledgements, publish
//! the manifest, complete, and notify.
//!
//! Invariants:
//!
//! - No barrier is sent before the reservation is committed and the reader groups have agreed.
//! - No completion is announced before it is committed.
//! - A reservation ends once, as either complete or aborted. If barriers were sent, an abort first ensures that no
//!   manifest can be published.

use std::collections::{BTreeSet, VecDeque};

use weir_types::deployment::SplitAssignment;
use weir_types::ids::{Attempt, BarrierId, JobId, RequestId, SnapshotId};
use weir_types::snapshot::{Barrier, SnapshotKind, StopMode};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::flight::{InFlight, Phase};
use super::waiting::{Waiting, drained, not_running, overdue};
use super::{
    Action, Config, Contents, Event, Marked, Request, Reservation, RunningAttempt, SubtaskKey, Trigger, snapshot_id,
};

/// The maximum number of queued requests.
const QUEUE_MAX: usize = 64;

/// A stop or a rescale waits this long for a periodic checkpoint, counted from its start, and then cancels it. Most checkpoints
/// complete sooner, and cancelling them would only leave failed entries in the job's history.
const PREEMPT_AFTER_MS: u64 = 1000;

/// The state machine that coordinates the snapshots of one job.
#[derive(Debug)]
pub struct Coordinator {
    job: JobId,
    config: Config,
    next_barrier: BarrierId,
    running: Option<RunningAttempt>,
    /// Whether an attempt started by a previous JobManager may still be running.
    resuming: bool,
    drained: bool,
    /// The error that ended the last attempt.
    ended_by: Option<Error>,
    queue: VecDeque<Waiting>,
    in_flight: Option<InFlight>,
    /// Snapshots that were aborted while their request to the reader groups was in flight, and whose response is still
    /// outstanding.
    asking: BTreeSet<SnapshotId>,
    periodic_at: Option<Millis>,
    /// The checkpoint interval to use while the attempt is idle, or `None` if it is not idle.
    idle_interval_ms: Option<u64>,
    pause_until: Millis,
    /// The sinks have not confirmed the output of an earlier snapshot yet.
    awaits_commit: bool,
    failures_in_a_row: u32,
    stopped: bool,
}

impl Coordinator {
    /// Creates a coordinator. `last_barrier` is the barrier of the job's latest snapshot, whether or not it succeeded.
    pub fn new(job: JobId, config: Config, last_barrier: BarrierId) -> Self {
        Self {
            job,
            config,
            next_barrier: last_barrier.next(),
            running: None,
            resuming: false,
            drained: false,
            ended_by: None,
            queue: VecDeque::new(),
            in_flight: None,
            asking: BTreeSet::new(),
            periodic_at: None,
            idle_interval_ms: None,
            pause_until: Millis(0),
            awaits_commit: false,
            failures_in_a_row: 0,
            stopped: false,
        }
    }

    /// Handles an event and returns the actions to execute, in order.
    pub fn on_event(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let mut out = Vec::new();
        match event {
            Event::Resuming => self.resuming = true,
            Event::FoundQueued(reservation) => {
                let error = Error::unavailable("the JobManager stopped while the snapshot was queued");
                let flight = self.in_flight.insert(InFlight::found(reservation, Phase::Queued));
                flight.abort(error, &mut out);
            }
            Event::FoundInFlight(reservation) => {
                out.push(Action::Settle(reservation.snapshot.clone()));
                self.in_flight = Some(InFlight::found(reservation, Phase::Settling { retry_at: None }));
            }
            Event::Settled(snapshot, found) => self.on_manifest_checked(now, &snapshot, found, &mut out),
            Event::Importing(reservation) => self.in_flight = Some(InFlight::new(reservation)),
            Event::Copied(snapshot, result) => self.copied(&snapshot, result, &mut out),
            Event::Started(attempt) => self.started(now, attempt),
            Event::SplitsAdded(attempt, splits) => self.splits_added(attempt, splits),
            Event::Ended(error) => self.ended(now, error, &mut out),
            Event::Over => self.refuse(&not_running(&self.job, None), &mut out, |_| true),
            Event::Drained => {
                self.drained = true;
                self.refuse(&drained(&self.job), &mut out, |_| true);
            }
            Event::Idle(interval_ms) => self.idle_interval_ms = interval_ms,
            Event::Hastened => self.periodic_at = self.periodic_at.and(Some(Millis(0))),
            Event::Requested(request) => self.requested(now, request, &mut out),
            Event::Queued(snapshot) => self.queued(&snapshot, &mut out),
            Event::Reserved(snapshot, result) => self.reserved(now, &snapshot, result, &mut out),
            Event::Cancelled(snapshot) => {
                let error = Error::new(Code::Cancelled, format!("snapshot {snapshot} was cancelled"));
                self.cancel(Some(&snapshot), error, &mut out);
            }
            Event::Interrupted(error) => {
                if let Some(flight) = self.in_flight.as_mut().filter(|it| matches!(it.phase, Phase::Aligning)) {
                    flight.excused = true;
                    flight.mark(error, None, &mut out);
                }
            }
            Event::OutOfRoom(snapshot, error) => {
                self.give_up(Some(&snapshot), error, &mut out);
            }
            Event::GroupsStarted(snapshot, result) => self.groups_started(&snapshot, result, &mut out),
            Event::Acked(ack) => {
                let expected = self.running.as_ref().is_some_and(|running| {
                    running.attempt == ack.subtask.attempt
                        && running.subtasks.contains(&(ack.subtask.chain, ack.subtask.index))
                });
                if let Some(flight) = self.in_flight_as(&ack.snapshot)
                    && matches!(flight.phase, Phase::Aligning)
                    && expected
                {
                    flight.acks.add(ack);
                    self.publish_if_complete(&mut out);
                }
            }
            Event::Declined(declined) => {
                if let Some(flight) = self.in_flight_as(&declined.snapshot)
                    && flight.reservation.attempt == declined.subtask.attempt
                    && matches!(flight.phase, Phase::Aligning)
                {
                    flight.mark(declined.error, None, &mut out);
                }
            }
            Event::Published(snapshot, result) => self.published(&snapshot, result, &mut out),
            Event::Unpublished(snapshot, error) => self.unpublished(&snapshot, error, &mut out),
            Event::Marked(snapshot, result) => self.marked(now, &snapshot, result, &mut out),
            Event::Completed(snapshot, result) => self.completed(now, &snapshot, result, &mut out),
            Event::Aborted(snapshot) => self.aborted(now, &snapshot, &mut out),
            Event::Tick => self.tick(now, &mut out),
        }
        self.preempt(now, &mut out);
        self.start_next(now, &mut out);
        out
    }

    /// Returns the earliest time at which [`Event::Tick`] can have an effect.
    pub fn next_deadline(&self) -> Option<Millis> {
        let next = match &self.in_flight {
            Some(flight) => flight.next_deadline(),
            None => self.periodic_due(),
        };
        let refused_at = self.queue.iter().map(|waiting| waiting.until).filter(|_| self.running.is_none());
        let overdue_at = self.queue.iter().filter_map(|waiting| waiting.expires);
        refused_at.chain(overdue_at).chain(next).chain(self.preemption_due()).min()
    }

    /// Returns whether an attempt is known to be running.
    pub fn runs(&self) -> bool {
        self.running.is_some()
    }

    /// Returns whether all sources have finished, so that the job is about to end.
    pub(crate) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Returns whether periodic checkpoints are taken less often because the attempt is idle.
    pub(crate) fn is_idle(&self) -> bool {
        self.idle_interval_ms.is_some()
    }

    /// Pauses periodic checkpoints while a commit is outstanding, and resumes them afterwards.
    ///
    /// Rows that no checkpoint covers are replayed if their transaction expires, whereas covered rows are lost. The pause therefore
    /// limits the damage of a stalled commit to the rows of one checkpoint.
    pub(crate) fn set_awaits_commit(&mut self, awaits_commit: bool) {
        self.awaits_commit = awaits_commit;
    }

    /// Returns the barrier id of the next snapshot.
    pub(crate) fn next_barrier(&self) -> BarrierId {
        self.next_barrier
    }

    /// The snapshot in flight: its reservation, and how many subtasks have acknowledged.
    pub fn in_flight(&self) -> Option<(&Reservation, u32)> {
        self.in_flight.as_ref().map(|flight| (&flight.reservation, flight.acks.len()))
    }

    /// Returns whether the next storage failure for the snapshot in flight should be logged.
    pub(crate) fn should_log(&self) -> bool {
        self.in_flight.as_ref().is_none_or(InFlight::should_log)
    }

    /// Subtasks whose acknowledgement the snapshot in flight waits for.
    pub fn missing(&self) -> Vec<SubtaskKey> {
        match (&self.in_flight, &self.running) {
            (Some(flight), Some(running)) if flight.barriers_sent => flight.acks.missing(running),
            _ => Vec::new(),
        }
    }

    fn in_flight_as(&mut self, snapshot: &SnapshotId) -> Option<&mut InFlight> {
        self.in_flight.as_mut().filter(|flight| flight.reservation.snapshot == *snapshot)
    }

    /// Replaces the settings, for example after the job's script has changed.
    pub(crate) fn reconfigure(&mut self, now: Millis, config: Config) {
        self.periodic_at = self.running.as_ref().and(config.interval_ms).map(|interval_ms| now.plus(interval_ms));
        self.config = config;
    }

    fn started(&mut self, now: Millis, attempt: RunningAttempt) {
        self.running = Some(attempt);
        self.resuming = false;
        self.drained = false;
        self.failures_in_a_row = 0;
        self.periodic_at = self.config.interval_ms.map(|interval_ms| now.plus(interval_ms));
    }

    /// Registers new splits. A source may already have processed the barrier in flight, in which case that snapshot
    /// records the splits at their start positions.
    fn splits_added(&mut self, attempt: Attempt, splits: Vec<SplitAssignment>) {
        let Some(running) = self.running.as_mut().filter(|running| running.attempt == attempt) else { return };
        for SplitAssignment { uid, position, .. } in splits {
            let source = running.sources.iter_mut().find(|source| source.uid == uid);
            let Some(source) = source.filter(|source| !source.splits.contains(&position.split)) else { continue };
            source.splits.push(position.split.clone());
            if let Some(flight) = self.in_flight.as_mut().filter(|flight| flight.barriers_sent) {
                flight.acks.begin(uid, position);
            }
        }
    }

    fn ended(&mut self, now: Millis, error: Error, out: &mut Vec<Action>) {
        let ran = self.running.take().is_some();
        self.resuming = false;
        self.drained = false;
        self.periodic_at = None;
        self.idle_interval_ms = None;
        // User requests stay queued for the next attempt. A stop request does not if this attempt ran, because the job
        // was then already stopping.
        let stays = |trigger: Trigger| trigger == Trigger::User || (!ran && trigger.waits_to_run());
        self.refuse(&not_running(&self.job, Some(&error)), out, |waiting| !stays(waiting.request.trigger));
        if ran {
            self.queue.iter_mut().for_each(|waiting| waiting.begin(now));
        }
        self.give_up(None, error.clone(), out);
        self.ended_by = Some(error);
    }

    /// Aborts the snapshot in flight if that is still possible and it matches `only` (when given). Returns whether it
    /// did.
    fn give_up(&mut self, only: Option<&SnapshotId>, error: Error, out: &mut Vec<Action>) -> bool {
        let Some(flight) = &mut self.in_flight else { return false };
        let possible = only.is_none_or(|only| flight.reservation.snapshot == *only) && flight.can_be_given_up();
        if possible {
            self.asking.extend(flight.asks_groups());
            flight.give_up(error, out);
        }
        possible
    }

    /// Returns whether the snapshot can still be cancelled.
    pub fn can_cancel(&self, snapshot: &SnapshotId) -> bool {
        let flight = self.in_flight.as_ref().filter(|flight| flight.reservation.snapshot == *snapshot);
        flight.is_some_and(InFlight::can_be_given_up)
    }

    /// Returns whether the snapshot's manifest may be written. This is false once the snapshot has timed out.
    pub fn is_publishing(&self, snapshot: &SnapshotId) -> bool {
        let flight = self.in_flight.as_ref().filter(|flight| flight.reservation.snapshot == *snapshot);
        flight.is_some_and(|flight| matches!(flight.phase, Phase::Publishing(_)))
    }

    /// Returns the queued requests in order. They wait for the snapshot in flight to end, or for an attempt to run.
    pub fn waiting(&self) -> impl Iterator<Item = &Request> {
        self.queue.iter().map(|waiting| &waiting.request)
    }

    fn queued(&mut self, snapshot: &SnapshotId, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight_as(snapshot).filter(|flight| matches!(flight.phase, Phase::Reserving)) else {
            return;
        };
        flight.phase = Phase::Queued;
        if let Some(error) = flight.doomed.take() {
            flight.abort(error, out);
        }
    }

    fn requested(&mut self, now: Millis, request: Request, out: &mut Vec<Action>) {
        let in_flight = self.in_flight.as_ref().and_then(|flight| flight.reservation.request.as_ref());
        if in_flight.into_iter().chain(self.waiting()).any(|known| known.id == request.id) {
            return;
        }
        let refusal = match &self.running {
            None if !self.resuming && !request.trigger.waits_to_run() => Some(not_running(&self.job, None)),
            _ if self.stopped => Some(not_running(&self.job, None)),
            _ if self.drained => Some(drained(&self.job)),
            _ if self.queue.len() >= QUEUE_MAX => Some(
                Error::new(
                    Code::ResourceExhausted,
                    format!("{QUEUE_MAX} snapshots of job {} are already queued", self.job),
                )
                .with_hint("Wait for them; `weir snapshots list` shows their progress."),
            ),
            _ => None,
        };
        match refusal {
            Some(error) => {
                if matches!(request.trigger, Trigger::Stop(_)) {
                    out.push(Action::AbandonStop);
                }
                out.push(Action::Answer(request.id, Err(error)));
            }
            None => self.queue.push_back(Waiting::new(now, request)),
        }
    }

    fn reserved(&mut self, now: Millis, snapshot: &SnapshotId, result: Result<(), Error>, out: &mut Vec<Action>) {
        let waits = |flight: &&mut InFlight| matches!(flight.phase, Phase::Reserving | Phase::Queued);
        let Some(flight) = self.in_flight_as(snapshot).filter(waits) else { return };
        match (result, flight.doomed.take()) {
            // The catalogue has already recorded the rejection, and there is nothing to undo.
            (Err(error), _) => self.end(now, Err(error), out),
            (Ok(()), Some(error)) => flight.abort(error, out),
            (Ok(()), None) if flight.reservation.trigger == Trigger::Import => {
                flight.phase = Phase::Copying;
                out.push(Action::Copy(snapshot.clone()));
            }
            (Ok(()), None) => {
                flight.phase = Phase::StartingGroups;
                out.push(Action::StartGroups(snapshot.clone()));
            }
        }
    }

    fn copied(&mut self, snapshot: &SnapshotId, result: Result<Box<Contents>, Error>, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight_as(snapshot).filter(|flight| matches!(flight.phase, Phase::Copying)) else {
            return;
        };
        match result {
            // The manifest is published, so complete the import even if it was cancelled in the meantime.
            Ok(contents) => {
                out.push(Action::PersistComplete(snapshot.clone(), contents));
                flight.phase = Phase::Completing;
            }
            Err(error) => {
                let error = flight.doomed.take().unwrap_or(error);
                flight.abort(error, out);
            }
        }
    }

    fn groups_started(&mut self, snapshot: &SnapshotId, result: Result<(), Error>, out: &mut Vec<Action>) {
        if self.asking.remove(snapshot) {
            // The snapshot was aborted in the meantime. Release the groups again, because their checkpoints may have
            // started after the first release.
            return out.push(Action::ReleaseGroups(snapshot.clone()));
        }
        let Some(flight) = self.in_flight_as(snapshot).filter(|flight| matches!(flight.phase, Phase::StartingGroups))
        else {
            return;
        };
        if let Err(error) = result {
            return flight.abort(error, out);
        }
        flight.phase = Phase::Aligning;
        flight.barriers_sent = true;
        out.push(Action::SendBarriers(Barrier {
            id: flight.reservation.barrier,
            snapshot: snapshot.clone(),
            kind: flight.reservation.kind,
            triggered_at_ms: flight.reservation.triggered_at_ms,
            stop: flight.reservation.trigger.stop_mode(),
            directory: flight.reservation.directory.clone(),
            // The caller sets the base, because it knows which snapshots are complete and undamaged.
            base: None,
            is_catching_up: false,
        }));
        self.publish_if_complete(out);
    }

    fn publish_if_complete(&mut self, out: &mut Vec<Action>) {
        let (Some(flight), Some(running)) = (&mut self.in_flight, &self.running) else { return };
        if !matches!(flight.phase, Phase::Aligning) || !flight.acks.complete(running) {
            return;
        }
        match flight.acks.clone().assemble(running) {
            Ok(contents) => {
                let contents = Box::new(contents);
                out.push(Action::Publish(flight.reservation.snapshot.clone(), contents.clone()));
                flight.phase = Phase::Publishing(contents);
            }
            Err(error) => flight.mark(error, None, out),
        }
    }

    fn published(&mut self, snapshot: &SnapshotId, result: Result<(), Error>, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight_as(snapshot) else { return };
        match std::mem::replace(&mut flight.phase, Phase::Completing) {
            Phase::Publishing(contents) => match result {
                Ok(()) => out.push(Action::PersistComplete(snapshot.clone(), contents)),
                // The manifest may or may not exist. Writing the abort marker determines which.
                Err(error) => flight.mark(error, Some(contents), out),
            },
            other => flight.phase = other,
        }
    }

    fn unpublished(&mut self, snapshot: &SnapshotId, error: Error, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight_as(snapshot) else { return };
        match &mut flight.phase {
            Phase::Publishing(_) => flight.mark(error, None, out),
            // The snapshot has already timed out. No manifest exists, so it can now be aborted even if writing the
            // marker fails.
            Phase::Marking { contents, .. } => *contents = None,
            _ => {}
        }
    }

    fn marked(&mut self, now: Millis, snapshot: &SnapshotId, result: Result<Marked, Error>, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight_as(snapshot) else { return };
        let ask_again_at = if result.is_err() { flight.ask_again_at(now) } else { now };
        let Phase::Marking { error, contents, retry_at } = &mut flight.phase else { return };
        match (result, contents.take()) {
            (Ok(Marked::Published), Some(contents)) => {
                out.push(Action::PersistComplete(snapshot.clone(), contents));
                flight.phase = Phase::Completing;
            }
            (Err(failure), Some(kept)) if failure.code != Code::AlreadyExists => {
                *contents = Some(kept);
                *retry_at = Some(ask_again_at);
                self.refuse_without_room(&failure, out);
            }
            // This snapshot has no manifest: the marker was written, publishing was never attempted, or another
            // snapshot's manifest is at its path.
            (Ok(_) | Err(_), _) => {
                let error = error.clone();
                flight.abort(error, out);
            }
        }
    }

    fn on_manifest_checked(
        &mut self,
        now: Millis,
        snapshot: &SnapshotId,
        found: Result<Option<Box<Contents>>, Error>,
        out: &mut Vec<Action>,
    ) {
        let Some(flight) = self.in_flight_as(snapshot) else { return };
        let ask_again_at = if found.is_err() { flight.ask_again_at(now) } else { now };
        let Phase::Settling { retry_at } = &mut flight.phase else { return };
        match found {
            Ok(Some(contents)) => {
                out.push(Action::PersistComplete(snapshot.clone(), contents));
                flight.phase = Phase::Completing;
            }
            Err(error) if error.code != Code::AlreadyExists => {
                *retry_at = Some(ask_again_at);
                self.refuse_without_room(&error, out);
            }
            // This snapshot has no manifest and can never get one. That includes the case where another snapshot's
            // manifest is at its path.
            Ok(None) | Err(_) => {
                flight.abort(Error::unavailable("the JobManager stopped while the snapshot was in flight"), out);
            }
        }
    }

    fn completed(&mut self, now: Millis, snapshot: &SnapshotId, result: Result<(), Error>, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight_as(snapshot).filter(|flight| matches!(flight.phase, Phase::Completing))
        else {
            return;
        };
        match result {
            Ok(()) => {
                out.push(Action::NotifyComplete(snapshot.clone(), flight.reservation.barrier));
                self.end(now, Ok(snapshot.clone()), out);
            }
            Err(error) => flight.abort(error, out),
        }
    }

    fn aborted(&mut self, now: Millis, snapshot: &SnapshotId, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight_as(snapshot) else { return };
        let Phase::Aborting(error) = &flight.phase else { return };
        let error = error.clone();
        out.push(Action::ReleaseGroups(snapshot.clone()));
        out.push(Action::NotifyAborted(snapshot.clone(), flight.reservation.barrier, error.clone()));
        out.push(Action::Sweep(snapshot.clone()));
        self.end(now, Err(error), out);
    }

    /// Finishes the snapshot in flight: responds to its request and applies the consequences for the job.
    fn end(&mut self, now: Millis, result: Result<SnapshotId, Error>, out: &mut Vec<Action>) {
        let Some(flight) = self.in_flight.take() else { return };
        let InFlight { excused, barriers_sent, found, reservation, .. } = flight;
        let Reservation { kind, trigger, request, .. } = reservation;
        let stops = matches!(trigger, Trigger::Stop(_));
        // If a stop fails, sources that paused at its barrier resume when they are notified. A drain, however, has
        // fired windows prematurely, and only a new attempt restores them.
        let drained = trigger == Trigger::Stop(StopMode::Drain) && (barriers_sent || found);
        self.pause_until = now.plus(self.config.min_pause_ms);
        let answer = |id: RequestId, out: &mut Vec<Action>, result| out.push(Action::Answer(id, result));
        match result {
            Ok(snapshot) => {
                self.failures_in_a_row = 0;
                self.stopped |= stops;
                if let Some(request) = request {
                    answer(request.id, out, Ok(snapshot));
                }
                if stops {
                    self.refuse(&not_running(&self.job, None), out, |_| true);
                }
            }
            Err(error) => {
                if let Some(request) = request {
                    answer(request.id, out, Err(error.clone()));
                }
                if self.running.is_none() && !self.resuming {
                    return;
                }
                if stops {
                    out.push(match (drained, excused) {
                        (false, _) => Action::AbandonStop,
                        (true, false) => Action::RestartJob(error),
                        (true, true) => Action::ResumeJob(error),
                    });
                } else if kind == SnapshotKind::Checkpoint
                    && !excused
                    && trigger != Trigger::Relocation
                    && error.code != Code::Cancelled
                {
                    self.failures_in_a_row += 1;
                    if self.config.failures_tolerated.is_some_and(|tolerated| self.failures_in_a_row > tolerated) {
                        self.failures_in_a_row = 0;
                        out.push(Action::RestartJob(error));
                    }
                }
            }
        }
    }

    fn tick(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.running.is_none() {
            let error = not_running(&self.job, self.ended_by.as_ref()).with_hint(
                "`weir job show` has the cause. `weir suspend` ends the job and retains its latest checkpoint.",
            );
            self.refuse(&error, out, |waiting| waiting.until <= now);
        }
        self.refuse(&overdue(&self.job), out, |waiting| waiting.expires.is_some_and(|at| at <= now));
        let missing = self.missing();
        let Some(flight) = &mut self.in_flight else { return };
        if flight.next_deadline().is_some_and(|at| at <= now) {
            self.asking.extend(flight.asks_groups());
            flight.expire(now, &missing, out);
        }
    }

    /// Returns when the periodic checkpoint in flight is cancelled in favour of a waiting stop or rescale.
    fn preemption_due(&self) -> Option<Millis> {
        let flight = self.in_flight.as_ref().filter(|flight| flight.can_be_given_up())?;
        let Reservation { trigger, triggered_at_ms, .. } = flight.reservation;
        let is_urgent = self.waiting().any(|request| matches!(request.trigger, Trigger::Stop(_) | Trigger::Rescale));
        (is_urgent && trigger == Trigger::Periodic).then(|| Millis(triggered_at_ms).plus(PREEMPT_AFTER_MS))
    }

    /// The snapshot of a stop or a rescale supersedes a periodic checkpoint, so it does not queue behind a slow one.
    fn preempt(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.preemption_due().is_some_and(|due| due <= now) {
            let stops = self.waiting().any(|request| matches!(request.trigger, Trigger::Stop(_)));
            let action = if stops { "stopped" } else { "rescaled" };
            let message = format!("the checkpoint was cancelled because the job is being {action}");
            self.cancel(None, Error::new(Code::Cancelled, message), out);
        }
    }

    /// Aborts the snapshot in flight without counting it as a failure of the job.
    fn cancel(&mut self, only: Option<&SnapshotId>, error: Error, out: &mut Vec<Action>) {
        if self.give_up(only, error, out)
            && let Some(flight) = &mut self.in_flight
        {
            flight.excused = true;
        }
    }

    fn periodic_due(&self) -> Option<Millis> {
        let due = self.running.is_some() && !self.stopped && !self.drained && !self.awaits_commit;
        let later_ms = self.idle_interval_ms.unwrap_or(0).saturating_sub(self.config.interval_ms?);
        self.periodic_at.filter(|_| due).map(|at| at.plus(later_ms).max(self.pause_until))
    }

    fn start_next(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.in_flight.is_some() || self.stopped || self.drained {
            return;
        }
        let Some(running) = &self.running else { return };
        let expires = self.queue.front().and_then(|waiting| waiting.expires);
        let request = self.queue.pop_front().map(|waiting| waiting.request);
        if request.is_none() {
            match self.periodic_due() {
                Some(due) if due <= now => self.periodic_at = self.config.interval_ms.map(|ms| now.plus(ms)),
                _ => return,
            }
        }
        let kind = request.as_ref().map_or(SnapshotKind::Checkpoint, |request| request.kind);
        let barrier = self.next_barrier;
        let Ok(snapshot) = snapshot_id(&self.job, kind, barrier) else { return };
        self.next_barrier = barrier.next();
        let reservation = Reservation {
            directory: self.config.directory(&self.job, &snapshot, request.as_ref()),
            snapshot,
            barrier,
            kind,
            trigger: request.as_ref().map_or(Trigger::Periodic, |request| request.trigger),
            attempt: running.attempt,
            deadline_ms: expires.unwrap_or_else(|| now.plus(self.config.timeout_ms)).0,
            triggered_at_ms: now.0,
            subtasks: running.subtasks.len() as u32,
            request,
        };
        out.push(Action::Reserve(reservation.clone()));
        self.in_flight = Some(InFlight::new(reservation));
    }

    /// Rejects all queued requests if the storage is full. They would wait for a snapshot whose outcome cannot be
    /// determined, and then run out of space too.
    fn refuse_without_room(&mut self, error: &Error, out: &mut Vec<Action>) {
        if error.code == Code::ResourceExhausted {
            self.refuse(error, out, |_| true);
        }
    }

    /// Rejects the queued requests that match `which`.
    fn refuse(&mut self, error: &Error, out: &mut Vec<Action>, which: impl Fn(&Waiting) -> bool) {
        for waiting in std::mem::take(&mut self.queue) {
            if !which(&waiting) {
                self.queue.push_back(waiting);
                continue;
            }
            let Request { id, trigger, .. } = waiting.request;
            if matches!(trigger, Trigger::Stop(_)) && !self.stopped {
                out.push(Action::AbandonStop);
            }
            out.push(Action::Answer(id, Err(error.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::graph::JobOptions;

    use super::*;

    #[test]
    fn periodic_checkpoints_pause_while_a_commit_is_outstanding() {
        let config = Config::new(&JobOptions::default(), "/checkpoints".to_owned(), "/savepoints".to_owned());
        let mut coordinator = Coordinator::new(JobId::new("0123456789").unwrap(), config, BarrierId(0));
        let attempt = RunningAttempt { attempt: Attempt(1), subtasks: Default::default(), sources: Vec::new() };
        coordinator.on_event(Millis(0), Event::Started(attempt));
        coordinator.set_awaits_commit(true);
        assert_eq!(coordinator.next_deadline(), None);
        assert!(coordinator.on_event(Millis(60_000), Event::Tick).is_empty());
        coordinator.set_awaits_commit(false);
        assert!(matches!(coordinator.on_event(Millis(60_000), Event::Tick)[..], [Action::Reserve(_)]));
    }
}
