//! Limits the rate of deployments, so that a recovery does not starve the cluster and cause the next failure.
//!
//! A TaskManager that is declared lost and then returns with its subtasks was too slow rather than dead. If that happens
//! repeatedly, the whole cluster pauses its deployments and then starts fewer attempts at once.

use std::collections::BTreeMap;

use weir_types::ids::{JobId, TaskManagerId};
use weir_types::spelling::{agreeing, plural};
use weir_types::time::Millis;

/// The number of attempts that may be starting at once, for each TaskManager.
const STARTS_PER_TASK_MANAGER: usize = 8;
/// An attempt that takes longer to start is probably waiting for another system, and no longer delays the others.
const START_MS: u64 = 5_000;
/// How long the loss or the return of a TaskManager is remembered.
const MEMORY_MS: u64 = 120_000;
/// The pause after a TaskManager's second return. It doubles with each further one.
const PAUSE_MS: u64 = 1_000;
const DOUBLINGS_MAX: u32 = 5;

/// The attempts that are starting, and the recent signs of overload.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The starting attempts, with the times at which they stop counting.
    starting: BTreeMap<JobId, Millis>,
    lapses: BTreeMap<TaskManagerId, Lapses>,
    paused_until: Option<Millis>,
}

/// The recent heartbeat timeouts of one TaskManager.
#[derive(Debug, Default)]
struct Lapses {
    is_lost: bool,
    returns: u32,
    last_at: Millis,
}

impl Pacing {
    /// Forgets what has expired.
    pub(super) fn advance(&mut self, now: Millis) {
        self.starting.retain(|_, until| *until > now);
        self.lapses.retain(|_, lapses| now.since(lapses.last_at) < MEMORY_MS);
        self.paused_until.take_if(|until| *until <= now);
    }

    /// Returns whether another attempt may start in a cluster with this number of TaskManagers.
    pub(super) fn admits(&self, task_managers: usize) -> bool {
        let limit = (STARTS_PER_TASK_MANAGER * task_managers) >> self.backoff();
        self.paused_until.is_none() && self.starting.len() < limit.max(1)
    }

    /// Returns whether no attempt is starting, and the cluster shows no sign of overload.
    pub(super) fn is_calm(&self) -> bool {
        self.starting.is_empty() && self.backoff() == 0
    }

    pub(super) fn begin_start(&mut self, now: Millis, job: JobId) {
        self.starting.insert(job, now.plus(START_MS << self.backoff()));
    }

    pub(super) fn end_start(&mut self, job: &JobId) {
        self.starting.remove(job);
    }

    pub(super) fn on_lost(&mut self, now: Millis, task_manager: TaskManagerId) {
        let lapses = self.lapses.entry(task_manager).or_default();
        lapses.is_lost = true;
        lapses.last_at = now;
    }

    /// Notes a registration. A TaskManager without subtasks is a new process.
    pub(super) fn on_registered(&mut self, now: Millis, task_manager: &TaskManagerId, has_subtasks: bool) {
        let Some(lapses) = self.lapses.get_mut(task_manager) else { return };
        if std::mem::take(&mut lapses.is_lost) && has_subtasks {
            lapses.returns += 1;
            lapses.last_at = now;
            self.paused_until = self.backoff().checked_sub(1).map(|doublings| now.plus(PAUSE_MS << doublings));
        }
    }

    /// Returns when a delayed deployment may be admitted without any other event.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.paused_until.or_else(|| self.starting.values().min().copied())
    }

    /// Describes what a delayed deployment waits for.
    pub(super) fn describe(&self, now: Millis) -> String {
        match self.paused_until {
            Some(until) => format!("{} ms more, because TaskManagers keep missing heartbeats", until.since(now)),
            None => format!(
                "its turn: {} {} starting",
                plural(self.starting.len(), "other job"),
                agreeing(self.starting.len(), "is", "are")
            ),
        }
    }

    fn backoff(&self) -> u32 {
        let returns = self.lapses.values().map(|lapses| lapses.returns).max().unwrap_or(0);
        returns.saturating_sub(1).min(DOUBLINGS_MAX)
    }
}
