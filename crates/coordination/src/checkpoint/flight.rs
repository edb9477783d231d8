//! The snapshot in flight: its current phase, and how it is aborted from each phase.
//!
//! Invariant: every phase that waits for a peer that may never respond ends at the snapshot's deadline. Phases that
//! wait for the log, or for an outcome that only the storage knows, have no deadline, because the result of the
//! snapshot is unknown until they end.

use weir_types::backoff::Backoff;
use weir_types::ids::SnapshotId;
use weir_types::spelling::plural;
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::contents::Acks;
use super::{Action, Contents, Reservation, SubtaskKey, Trigger};

/// The maximum number of subtasks listed in an error.
const NAMED_MAX: usize = 8;

/// The phase of the snapshot in flight.
#[derive(Debug)]
pub(super) enum Phase {
    /// A previous JobManager left the snapshot in flight, and the storage is being checked for its manifest.
    Settling { retry_at: Option<Millis> },
    /// The reservation is being committed.
    Reserving,
    /// The reservation waits for its turn.
    Queued,
    /// Another cluster's savepoint is being copied. This phase ends only when the copy task has stopped.
    Copying,
    /// The checkpoints of the reader groups are being started.
    StartingGroups,
    /// The barriers have been sent, and acknowledgements are being collected.
    Aligning,
    /// The manifest is being written.
    Publishing(Box<Contents>),
    /// The completion is being committed.
    Completing,
    /// The abort marker is being written. If publishing was attempted, this may reveal that the manifest exists.
    Marking { error: Error, contents: Option<Box<Contents>>, retry_at: Option<Millis> },
    /// The abort is being committed.
    Aborting(Error),
}

#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) reservation: Reservation,
    pub(super) phase: Phase,
    pub(super) acks: Acks,
    /// The backoff for retrying failed storage operations.
    backoff: Backoff,
    /// The error with which to abort the snapshot once its reservation is committed or its copy task has stopped.
    pub(super) doomed: Option<Error>,
    pub(super) barriers_sent: bool,
    /// Whether a previous JobManager left the snapshot in flight, in which case barriers may or may not have been sent.
    pub(super) found: bool,
    /// Whether a failure does not count against the job, because the snapshot was cancelled, its JobManager stopped, or
    /// a connection broke.
    pub(super) excused: bool,
}

impl InFlight {
    pub(super) fn new(reservation: Reservation) -> Self {
        Self {
            reservation,
            phase: Phase::Reserving,
            acks: Acks::default(),
            backoff: Backoff::default(),
            doomed: None,
            barriers_sent: false,
            found: false,
            excused: false,
        }
    }

    /// Creates the state of a snapshot that a previous JobManager left unfinished.
    pub(super) fn found(reservation: Reservation, phase: Phase) -> Self {
        let found = matches!(phase, Phase::Settling { .. });
        Self { phase, found, excused: true, ..Self::new(reservation) }
    }

    /// Records a storage failure and returns when to retry.
    pub(super) fn ask_again_at(&mut self, now: Millis) -> Millis {
        now.plus(self.backoff.failed().as_millis() as u64)
    }

    /// Returns whether the next storage failure should be logged.
    pub(super) fn should_log(&self) -> bool {
        let mut next = self.backoff;
        next.failed();
        next.should_log()
    }

    /// Returns whether the snapshot can still be aborted and is not being aborted already.
    pub(super) fn can_be_given_up(&self) -> bool {
        match self.phase {
            Phase::Reserving | Phase::Copying => self.doomed.is_none(),
            Phase::Queued | Phase::StartingGroups | Phase::Aligning => true,
            Phase::Settling { .. }
            | Phase::Publishing(_)
            | Phase::Completing
            | Phase::Marking { .. }
            | Phase::Aborting(_) => false,
        }
    }

    /// Starts aborting the snapshot. Call only if `can_be_given_up` is true.
    pub(super) fn give_up(&mut self, error: Error, out: &mut Vec<Action>) {
        match self.phase {
            Phase::Reserving => self.doomed = Some(error),
            Phase::Copying => {
                out.push(Action::StopCopying(self.reservation.snapshot.clone(), error.clone()));
                self.doomed = Some(error);
            }
            Phase::Aligning => self.mark(error, None, out),
            _ => self.abort(error, out),
        }
    }

    /// Returns the snapshot's id if its request to the reader groups is in flight.
    pub(super) fn asks_groups(&self) -> Option<SnapshotId> {
        matches!(self.phase, Phase::StartingGroups).then(|| self.reservation.snapshot.clone())
    }

    /// Returns when [`InFlight::expire`] must next be called.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        match &self.phase {
            Phase::Reserving | Phase::Copying if self.doomed.is_some() => None,
            Phase::Reserving
            | Phase::Queued
            | Phase::Copying
            | Phase::StartingGroups
            | Phase::Aligning
            | Phase::Publishing(_) => Some(Millis(self.reservation.deadline_ms)),
            Phase::Settling { retry_at } | Phase::Marking { retry_at, .. } => *retry_at,
            Phase::Completing | Phase::Aborting(_) => None,
        }
    }

    /// Handles a timeout or a due retry. `missing` lists the subtasks that have not acknowledged.
    pub(super) fn expire(&mut self, now: Millis, missing: &[SubtaskKey], out: &mut Vec<Action>) {
        if let Some(error) = self.import_too_late() {
            return self.give_up(error, out);
        }
        match &mut self.phase {
            Phase::Publishing(contents) => {
                // The manifest may or may not exist. Writing the abort marker determines which.
                let contents = std::mem::take(contents);
                let error = self.too_late(now, "the manifest was being written");
                self.mark(error, Some(contents), out);
            }
            Phase::Settling { retry_at } => {
                *retry_at = None;
                out.push(Action::Settle(self.reservation.snapshot.clone()));
            }
            Phase::Marking { retry_at, .. } => {
                *retry_at = None;
                out.push(Action::MarkAborted(self.reservation.snapshot.clone()));
            }
            Phase::Reserving => self.doomed = Some(self.too_late(now, "it was not reserved yet")),
            Phase::Queued => {
                let Reservation { kind, snapshot, triggered_at_ms, .. } = &self.reservation;
                let waited_ms = now.0.saturating_sub(*triggered_at_ms);
                let message = format!("{kind} {snapshot} has been queued for {waited_ms} ms");
                self.abort(Error::new(Code::Timeout, message), out);
            }
            Phase::StartingGroups => {
                let error = self.too_late(now, "the reader groups had not answered; no barrier was sent");
                self.abort(error, out);
            }
            Phase::Aligning => {
                let acked = self.acks.len();
                let subtasks = self.reservation.subtasks;
                let missing = named(missing);
                let how_far = format!("{acked} of {} acknowledged; missing: {missing}", plural(subtasks, "subtask"));
                let error = self.too_late(now, how_far);
                self.mark(error, None, out);
            }
            Phase::Copying | Phase::Completing | Phase::Aborting(_) => {}
        }
    }

    /// Returns the timeout error of an import, or `None` if the snapshot is not an import.
    fn import_too_late(&self) -> Option<Error> {
        let Reservation { request, trigger: Trigger::Import, .. } = &self.reservation else { return None };
        let directory = request.as_ref()?.directory.as_ref()?;
        let error = Error::new(Code::Timeout, format!("the import of {directory} took too long"));
        Some(error.with_hint("Import it again with a longer --timeout."))
    }

    fn too_late(&self, now: Millis, how_far: impl Into<String>) -> Error {
        let Reservation { kind, snapshot, triggered_at_ms, .. } = &self.reservation;
        let waited_ms = now.0.saturating_sub(*triggered_at_ms);
        Error::new(Code::Timeout, format!("{kind} {snapshot} took longer than {waited_ms} ms"))
            .with_detail(how_far)
            .with_hint("`weir snapshots explain` shows what each subtask was doing.")
    }

    /// Writes the abort marker, which prevents the manifest from being published. The abort follows.
    pub(super) fn mark(&mut self, error: Error, contents: Option<Box<Contents>>, out: &mut Vec<Action>) {
        out.push(Action::MarkAborted(self.reservation.snapshot.clone()));
        self.phase = Phase::Marking { error, contents, retry_at: None };
    }

    /// Commits the abort to the replicated log.
    pub(super) fn abort(&mut self, error: Error, out: &mut Vec<Action>) {
        out.push(Action::PersistAbort(self.reservation.snapshot.clone(), error.clone()));
        self.phase = Phase::Aborting(error);
    }
}

/// Formats the first few subtasks as `chain/index`.
fn named(subtasks: &[SubtaskKey]) -> String {
    let mut names: Vec<_> = subtasks.iter().take(NAMED_MAX).map(|(chain, index)| format!("{chain}/{index}")).collect();
    if subtasks.len() > NAMED_MAX {
        names.push(format!("{} more", subtasks.len() - NAMED_MAX));
    }
    names.join(", ")
}
