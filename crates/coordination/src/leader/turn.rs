//! The context in which the leader handles one event: the current time, the replicated state, and the resulting
//! effects.

use weir_types::control::ToTaskManager;
use weir_types::ids::{JobId, SnapshotId, TaskManagerId, Term};
use weir_types::time::Millis;

use super::event::{Effect, SessionId, Then};
use crate::metadata::{Command, JobRecord, SnapshotEntry, State};

/// What time it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// By the clock that says how long others are waited for: it runs on evenly, and stands still while this process does.
    pub clock: Millis,
    /// By the machine's clock: what is written down bears that.
    pub machine: Millis,
}

impl Now {
    /// What the machine's clock will show at a time of the other one.
    pub(super) fn machine_time_of(self, at: Millis) -> Millis {
        self.machine.plus(at.since(self.clock))
    }
}

/// What handlers of an event know, and where they put what is to be done.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    pub(super) now: Now,
    pub(super) term: Term,
    /// The replicated state. It may be ahead of what this leader has been told: what follows from a command goes by its reply.
    pub(super) state: &'a State,
    effects: Vec<Effect>,
}

impl<'a> Turn<'a> {
    pub(super) fn new(now: Now, term: Term, state: &'a State) -> Self {
        Self { now, term, state, effects: Vec::new() }
    }

    /// What is to be done, in this order.
    pub(super) fn end(self) -> Vec<Effect> {
        self.effects
    }

    pub(super) fn job(&self, job: &JobId) -> Option<&'a JobRecord> {
        self.state.jobs.get(job)
    }

    /// A copy of a job's record, for whoever works with it later.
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

    /// A test may end the process here, before anything that follows.
    pub(super) fn reach(&mut self, place: &'static str) {
        self.act(Effect::Reach(place));
    }

    /// Tells whoever waits for a change of a job, or watches it.
    pub(super) fn touch(&mut self, job: &JobId) {
        if !matches!(self.effects.last(), Some(Effect::JobChanged(last)) if last == job) {
            self.act(Effect::JobChanged(job.clone()));
        }
    }
}
