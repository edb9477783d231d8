//! Spreads the jobs that the loss of a TaskManager has displaced, after that TaskManager or a replacement has registered.
//!
//! Invariant: one job moves at a time, and each moves at most once per displacement.

use std::collections::BTreeSet;

use weir_types::ids::{Attempt, JobId};
use weir_types::job::JobState;
use weir_types::time::Millis;

use super::{Action, Scheduler};

/// The interval at which the next move is considered.
const STEP_MS: u64 = 500;

/// The jobs that may be moved, and the move in progress.
#[derive(Debug, Default)]
pub(super) struct Rebalancing {
    /// The jobs that were deployed while one of their former TaskManagers was unavailable.
    pub(super) displaced: BTreeSet<JobId>,
    pub(super) due: Option<Millis>,
    pub(super) moving: Option<(JobId, Attempt)>,
}

impl Scheduler {
    /// Starts the delay after a registration again, so that no job moves back during a rolling restart.
    pub(super) fn plan_rebalancing(&mut self, now: Millis) {
        let delay_ms = self.config.rebalance_delay_ms.filter(|_| !self.rebalancing.displaced.is_empty());
        self.rebalancing.due = delay_ms.map(|delay_ms| now.plus(delay_ms));
    }

    /// Moves the next job whose new placement would leave the free slots more evenly distributed.
    pub(super) fn rebalance(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.rebalancing.due.is_none_or(|due| due > now) {
            return;
        }
        self.rebalancing.due = Some(now.plus(STEP_MS));
        let is_moving = |(job, attempt): &(JobId, Attempt)| self.attempt(job) == Some(*attempt);
        if !self.pacing.is_calm() || self.rebalancing.moving.as_ref().is_some_and(is_moving) {
            return;
        }
        let gainful_move = |job: &JobId| {
            let execution = self.jobs.get(job).filter(|execution| execution.state() == JobState::Running)?;
            self.slots
                .gains_by_moving(&self.agenda.occupied, &execution.shared_slots())
                .then(|| (job.clone(), execution.attempt()))
        };
        self.rebalancing.moving = self.rebalancing.displaced.iter().find_map(gainful_move);
        match self.rebalancing.moving.clone() {
            Some((job, attempt)) => {
                self.rebalancing.displaced.remove(&job);
                out.push(Action::Rebalance(job, attempt));
            }
            None => self.rebalancing.due = None,
        }
    }
}
