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

/// How long a job waits for the next attempt after one that could not read its state, if its strategy would not restart it.
const UNREADABLE_DELAY_MS: u64 = 100;
/// The same where storage or the stream store does not answer, whatever the strategy says: the next attempt has nothing
/// else to try, and that may go on for hours.
const UNAVAILABLE_DELAY_MS: u64 = 1_000;
/// How long whoever broke first may take to say so.
const CAUSE_WAIT_MS: u64 = 1_000;

/// Why an attempt breaks, and where.
#[derive(Debug)]
pub(in crate::scheduler) struct Cause {
    subtask: Option<SubtaskKey>,
    task_manager: Option<TaskManagerId>,
    pub(super) error: Error,
    /// The attempt has not begun, as something that it begins with does not answer.
    unanswered: bool,
}

impl Cause {
    /// Which subtasks are broken with it, of those that are placed so; none: all of them.
    pub(super) fn subtasks(&self, placements: &[Placement]) -> Option<BTreeSet<SubtaskKey>> {
        let on = |id: &TaskManagerId| {
            let there = placements.iter().filter(|placement| placement.task_manager == *id);
            there.map(key).collect()
        };
        let of_subtask = self.subtask.map(|subtask| [subtask].into());
        of_subtask.or_else(|| self.task_manager.as_ref().map(on))
    }

    /// Not by a subtask.
    pub(in crate::scheduler) fn outside(error: Error) -> Self {
        Self { subtask: None, task_manager: None, error, unanswered: false }
    }

    /// While the attempt was being prepared.
    pub(in crate::scheduler) fn unprepared(error: Error) -> Self {
        Self { unanswered: error.code.is_retryable(), ..Self::outside(error) }
    }

    /// With a TaskManager.
    pub(super) fn on(task_manager: Option<TaskManagerId>, error: Error) -> Self {
        Self { task_manager, ..Self::outside(error) }
    }

    /// Whether something else may have broken before, and this because of it.
    fn may_follow_from_another(&self) -> bool {
        self.subtask.is_some() && follows_from_another(&self.error)
    }
}

/// Whether that is what a subtask says whose peer is gone.
fn follows_from_another(error: &Error) -> bool {
    error.code.is_retryable() || matches!(error.code, Code::Cancelled | Code::Fenced)
}

/// What is taken for the cause until somebody says more.
#[derive(Debug)]
pub(super) struct Suspicion {
    cause: Cause,
    /// When the attempt broke.
    at: Millis,
    config: Config,
}

impl Execution {
    /// A subtask of the newest attempt broke.
    pub(super) fn broke(&self, subtask: &SubtaskId, error: Error) -> Cause {
        let subtask = (subtask.chain, subtask.index);
        let on = self.placements.iter().find(|placement| key(placement) == subtask);
        Cause { subtask: Some(subtask), ..Cause::on(on.map(|on| on.task_manager.clone()), error) }
    }

    /// The attempt ends, but for what nothing connects with the cause, and what follows is decided, unless others may know better.
    pub(super) fn judge(&mut self, now: Millis, config: Config, cause: Cause, out: &mut Vec<Action>) {
        if cause.may_follow_from_another() {
            let retained = self.unconnected(&cause);
            self.cancel_all_but(now, config, retained, out);
            // That is committed with the decision.
            self.state = self.state.next(JobChange::Restart).unwrap_or(self.state);
            self.suspicion = Some(Suspicion { cause, at: now, config });
            return;
        }
        let verdict = self.what_follows(now, &cause);
        let retained = if verdict.0 == Followed::Fail { BTreeSet::new() } else { self.unconnected(&cause) };
        self.cancel_all_but(now, config, retained, out);
        self.conclude(now, cause, verdict, out);
    }

    /// These have ended, and may say why the others have.
    pub(super) fn hear(&mut self, statuses: &[SubtaskStatus], out: &mut Vec<Action>) {
        let first = statuses.iter().find_map(|SubtaskStatus { subtask, state, .. }| match state {
            SubtaskState::Failed(error) if !follows_from_another(error) => Some((subtask, error)),
            _ => None,
        });
        if let Some((subtask, error)) = first.filter(|(subtask, _)| subtask.attempt == self.attempt) {
            self.blame(self.broke(subtask, error.clone()), out);
        }
    }

    /// This broke before what is taken for the cause, if that is not decided yet.
    pub(super) fn blame(&mut self, cause: Cause, out: &mut Vec<Action>) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.cause = cause;
            self.conclude_failure(out);
        }
    }

    /// Nobody says more about the cause in time.
    pub(super) fn suspicion_due(&mut self, now: Millis, out: &mut Vec<Action>) {
        if self.suspected_until().is_some_and(|until| until <= now) {
            self.conclude_failure(out);
        }
    }

    /// When [`Execution::suspicion_due`] has something to do.
    pub(super) fn suspected_until(&self) -> Option<Millis> {
        self.suspicion.as_ref().map(|suspicion| suspicion.at.plus(CAUSE_WAIT_MS))
    }

    /// Nobody is left who could say more about the cause.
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

    /// What follows when the attempt breaks, and how many in a row have now ended in this way.
    fn what_follows(&mut self, now: Millis, Cause { error, unanswered, .. }: &Cause) -> (Followed, u32) {
        // That says nothing about the job: it waits, and its strategy is not asked.
        if *unanswered {
            return (Followed::Wait { delay_ms: UNAVAILABLE_DELAY_MS }, 0);
        }
        let broke = Broke { at: now, attempt: self.attempt, ran_since: self.running_since, error };
        // Where state cannot be read, each restart has one snapshot less to try.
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
