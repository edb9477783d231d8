//! The context in which the leader handles one event: the current time, the replicated state, and the resulting
//! effects.

use weir_types::control::ToTaskManager;
use weir_types::ids::{JobId, SnapshotId, TaskManagerId, Term};
use weir_types::time::Millis;

use super::event::{Effect, SessionId, Then};
use crate::metadata::{Command, JobRecord, SnapshotEntry, State};

/// The current time on both of the leader's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The monotonic time, used for timeouts. It does not advance while this process is paused.
    pub clock: Millis,
    /// The wall-clock time, used for persisted timestamps.
    pub machine: Millis,
}

impl Now {
    /// Converts a monotonic time to wall-clock time.
    pub(super) fn machine_time_of(self, at: Millis) -> Millis {
        self.machine.plus(at.since(self.clock))
    }
}

/// The context of an event handler, which also collects the handler's effects.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    pub(super) now: Now,
    pub(super) term: Term,
    /// The replicated state. It may be ahead of the replies that this leader has received, so derive the consequences
    /// of a command from its reply.
    pub(super) state: &'a State,
    effects: Vec<Effect>,
}

impl<'a> Turn<'a> {
    pub(super) fn new(now: Now, term: Term, state: &'a State) -> Self {
        Self { now, term, state, effects: Vec::new() }
    }

    /// Returns the effects to execute, in order.
    pub(super) fn end(self) -> Vec<Effect> {
        self.effects
    }

    pub(super) fn job(&self, job: &JobId) -> Option<&'a JobRecord> {
        self.state.jobs.get(job)
    }

    /// Returns a copy of a job's record, for use in an effect.
    pub(super) fn record(&self, job: &JobId) -> Option<Box<JobRecord>> {
        self.job(job).cloned().map(Box::new)
    }

    pub(super) fn entry(&self, snapshot: &SnapshotId) -> Option<&'a SnapshotEntry> {
        self.state.snapshots.get(snapshot)
    }

    pub(super) fn act(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn commit(&mut self, command: Command, then: Then) {
        self.act(Effect::Commit(command, then));
    }

    pub(super) fn send(&mut self, to: &TaskManagerId, session: SessionId, message: ToTaskManager) {
        self.act(Effect::Send(to.clone(), session, message));
    }

    /// Emits a fail point at which a test can kill the process before any later effect runs.
    pub(super) fn reach(&mut self, place: &'static str) {
        self.act(Effect::Reach(place));
    }

    /// Notifies the clients that watch or wait for a job that it has changed.
    pub(super) fn touch(&mut self, job: &JobId) {
        if !matches!(self.effects.last(), Some(Effect::JobChanged(last)) if last == job) {
            self.act(Effect::JobChanged(job.clone()));
        }
    }
}
