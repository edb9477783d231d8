//! Determines the root cause of an attempt's failure, and its consequences.
//!
//! When a subtask fails, the subtasks that exchange rows with it fail too, and one of those failures may be reported
//! first.
//!
//! Invariant: the original failure is the one that users see and that determines the next attempt. A subtask that has
//! only lost a peer is therefore not accepted as the cause while other subtasks are still ending. The attempt is
//! cancelled immediately, but the decision about a restart waits for a short, bounded time.

use std::collections::BTreeSet;

use weir_types::control::SubtaskStatus;
use weir_types::deployment::{Placement, SubtaskState};
use weir_types::ids::{SubtaskId, TaskManagerId};
use weir_types::job::{Followed, JobChange, JobFailure};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::{Execution, key};
use crate::checkpoint::SubtaskKey;
use crate::scheduler::restart::{Broke, Verdict};
use crate::scheduler::{Action, Config, is_fatal, is_unreadable_state};

/// The restart delay after an attempt could not read its state, if the restart strategy would not restart the job.
const UNREADABLE_DELAY_MS: u64 = 100;
/// The retry delay while the storage or the stream store is unavailable, regardless of the restart strategy. It is
/// longer because the next attempt has no alternative to try, and an outage can last for hours.
const UNAVAILABLE_DELAY_MS: u64 = 1_000;
/// How long to wait for the subtask that failed first to report the root cause.
const CAUSE_WAIT_MS: u64 = 1_000;

/// The cause and location of an attempt's failure.
#[derive(Debug)]
pub(in crate::scheduler) struct Cause {
    subtask: Option<SubtaskKey>,
    task_manager: Option<TaskManagerId>,
    pub(super) error: Error,
    /// Whether the attempt could not start because a service that it depends on is unavailable.
    unanswered: bool,
}

impl Cause {
    /// Returns the subtasks that this failure affects directly, or `None` if it affects all of them.
    pub(super) fn subtasks(&self, placements: &[Placement]) -> Option<BTreeSet<SubtaskKey>> {
        let on = |id: &TaskManagerId| {
            let there = placements.iter().filter(|placement| placement.task_manager == *id);
            there.map(key).collect()
        };
        let of_subtask = self.subtask.map(|subtask| [subtask].into());
        of_subtask.or_else(|| self.task_manager.as_ref().map(on))
    }

    /// Creates a cause that does not originate in a subtask.
    pub(in crate::scheduler) fn outside(error: Error) -> Self {
        Self { subtask: None, task_manager: None, error, unanswered: false }
    }

    /// Creates the cause of a failure during the preparation of an attempt.
    pub(in crate::scheduler) fn unprepared(error: Error) -> Self {
        Self { unanswered: error.code.is_retryable(), ..Self::outside(error) }
    }

    /// Creates a cause that is attributed to a TaskManager.
    pub(super) fn on(task_manager: Option<TaskManagerId>, error: Error) -> Self {
        Self { task_manager, ..Self::outside(error) }
    }

    /// Returns whether this failure may be the consequence of an earlier one.
    fn may_follow_from_another(&self) -> bool {
        self.subtask.is_some() && follows_from_another(&self.error)
    }
}

/// Returns whether a subtask could report this error merely because a peer has failed.
fn follows_from_another(error: &Error) -> bool {
    error.code.is_retryable() || matches!(error.code, Code::Cancelled | Code::Fenced)
}

/// The provisional cause of a failure, which stands unless a better one is reported.
#[derive(Debug)]
pub(super) struct Suspicion {
    cause: Cause,
    /// When the attempt failed.
    at: Millis,
    config: Config,
}

impl Execution {
    /// Creates the cause for a failed subtask of the latest attempt.
    pub(super) fn broke(&self, subtask: &SubtaskId, error: Error) -> Cause {
        let subtask = (subtask.chain, subtask.index);
        let on = self.placements.iter().find(|placement| key(placement) == subtask);
        Cause { subtask: Some(subtask), ..Cause::on(on.map(|on| on.task_manager.clone()), error) }
    }

    /// Cancels the attempt, except for regions that the failure does not affect, and decides whether to restart. The
    /// decision is deferred if another subtask may still report the root cause.
    pub(super) fn judge(&mut self, now: Millis, config: Config, cause: Cause, out: &mut Vec<Action>) {
        if cause.may_follow_from_another() {
            let retained = self.unconnected(&cause);
            self.cancel_all_but(now, config, retained, out);
            // This state change is committed later, together with the decision.
            self.state = self.state.next(JobChange::Restart).unwrap_or(self.state);
            self.suspicion = Some(Suspicion { cause, at: now, config });
            return;
        }
        let verdict = self.what_follows(now, &cause);
        let retained = if verdict.0 == Followed::Fail { BTreeSet::new() } else { self.unconnected(&cause) };
        self.cancel_all_but(now, config, retained, out);
        self.conclude(now, cause, verdict, out);
    }

    /// Looks for the root cause among the statuses of ended subtasks.
    pub(super) fn hear(&mut self, statuses: &[SubtaskStatus], out: &mut Vec<Action>) {
        let first = statuses.iter().find_map(|SubtaskStatus { subtask, state, .. }| match state {
            SubtaskState::Failed(error) if !follows_from_another(error) => Some((subtask, error)),
            _ => None,
        });
        if let Some((subtask, error)) = first.filter(|(subtask, _)| subtask.attempt == self.attempt) {
            self.blame(self.broke(subtask, error.clone()), out);
        }
    }

    /// Replaces the provisional cause, if there is one, with the root cause, and decides whether to restart.
    pub(super) fn blame(&mut self, cause: Cause, out: &mut Vec<Action>) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.cause = cause;
            self.conclude_failure(out);
        }
    }

    /// Accepts the provisional cause if the wait for a better one has expired.
    pub(super) fn suspicion_due(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.suspected_until().is_some_and(|until| until <= now) {
            self.conclude_failure(out);
        }
    }

    /// Returns when [`Execution::suspicion_due`] must next be called.
    pub(super) fn suspected_until(&self) -> Option<Millis> {
        self.suspicion.as_ref().map(|suspicion| suspicion.at.plus(CAUSE_WAIT_MS))
    }

    /// Accepts the provisional cause as final, and decides whether to restart.
    pub(super) fn conclude_failure(&mut self, out: &mut Vec<Action>) {
        let Some(Suspicion { cause, at, config }) = self.suspicion.take() else { return };
        let verdict = self.what_follows(at, &cause);
        if verdict.0 == Followed::Fail {
            self.retain_nothing(at, config, out);
        }
        self.conclude(at, cause, verdict, out);
    }

    fn conclude(&mut self, at: Millis, mut cause: Cause, verdict: (Followed, u32), out: &mut Vec<Action>) {
        let (followed, in_a_row) = verdict;
        if in_a_row > 1 {
            let found = cause.error.detail.take().map(|detail| format!("{detail}; ")).unwrap_or_default();
            let next = match followed.restart_after_ms() {
                Some(delay_ms) => format!("the next one begins in {delay_ms} ms"),
                None => "the job ends".to_owned(),
            };
            let row =
                format!("{in_a_row} attempts in a row have failed this way, without a snapshot in between: {next}");
            cause.error.detail = Some(found + &row);
        }
        self.follow(at, cause, followed, out);
    }

    /// Decides whether the job restarts, waits or fails. Also returns the number of consecutive attempts that have
    /// failed in the same way.
    fn what_follows(&mut self, now: Millis, Cause { error, unanswered, .. }: &Cause) -> (Followed, u32) {
        // An outage is not the job's fault, so wait without consulting the restart strategy.
        if *unanswered {
            return (Followed::Wait { delay_ms: UNAVAILABLE_DELAY_MS }, 0);
        }
        let broke = Broke { at: now, attempt: self.attempt, ran_since: self.running_since, error };
        // Unreadable state always leads to a restart. This terminates, because each restart has one snapshot fewer to
        // try.
        let followed = match self.restarts.failed(&broke) {
            Verdict::After { delay_ms } if is_unreadable_state(error) || !is_fatal(error) => {
                Followed::Restart { delay_ms }
            }
            Verdict::GiveUp if is_unreadable_state(error) => Followed::Restart { delay_ms: UNREADABLE_DELAY_MS },
            _ => Followed::Fail,
        };
        (followed, self.restarts.in_the_same_way())
    }

    pub(super) fn follow(&mut self, at: Millis, cause: Cause, followed: Followed, out: &mut Vec<Action>) {
        let change = match followed.restart_after_ms() {
            Some(delay_ms) => {
                self.not_before = if delay_ms > 0 { at.plus(delay_ms) } else { Millis(0) };
                JobChange::Restart
            }
            None => JobChange::Fail,
        };
        let Cause { subtask, task_manager, error, .. } = cause;
        let failure = JobFailure { at, attempt: self.attempt, subtask, task_manager, error, followed };
        self.change(change, Some(failure), out);
    }
}
