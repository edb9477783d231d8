//! Carries out the decisions about the output of jobs. Sinks only prepare transactions; the leader commits and aborts them.
//!
//! Invariants: a decision is carried out only after it is in the log, so a deposed leader can do no harm. It is retried until it
//! succeeds or a sink reports lost rows, even if the job, its TaskManagers or this JobManager end. An attempt is deployed only after
//! the transactions of older attempts are settled.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::control::SubtaskStatus;
use weir_types::deployment::{Placement, SubtaskState};
use weir_types::error::Facts;
use weir_types::ids::{Attempt, JobId};
use weir_types::job::{Followed, JobChange, JobFailure, JobState};
use weir_types::output::Settlement;
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use super::attempts::log_change;
use super::event::{Effect, Then};
use super::retry_queue::RetryTask;
use super::turn::Turn;
use super::{Core, lost_output};
use crate::checkpoint::SubtaskKey;
use crate::metadata::{Command, CommitStatus, JobRecord, Reply};
use crate::restore::Prepared;
use crate::scheduler;

/// How often a failing or suspended job checks whether its subtasks have ended.
const SUBTASKS_POLL_MS: u64 = 20;
/// The number of snapshots whose commits may be deferred. The log and every later snapshot store their transactions.
const DEFERRED_SNAPSHOTS_MAX: u64 = 100;

/// The transactions that each subtask of a job reported when it finished, with the attempt of the report.
#[derive(Debug, Default)]
pub(super) struct FinalTransactions(BTreeMap<SubtaskKey, (Attempt, Vec<SinkTransaction>)>);

impl FinalTransactions {
    /// Returns the transactions of the given subtasks, all of which have finished.
    pub(super) fn of(&self, placements: &[Placement]) -> Vec<SinkTransaction> {
        let reports = placements.iter().filter_map(|placement| self.0.get(&(placement.chain, placement.index)));
        reports.flat_map(|(_, transactions)| transactions).cloned().collect()
    }
}

impl Core {
    /// Takes the transactions out of the status of a finished subtask, and keeps them until the whole job has finished.
    pub(super) fn note_final_transactions(&mut self, status: &mut SubtaskStatus) {
        if status.state != SubtaskState::Finished {
            return;
        }
        let Some(live) = self.jobs.get_mut(&status.subtask.job) else { return };
        let known = live.final_transactions.0.entry((status.subtask.chain, status.subtask.index)).or_default();
        if known.0 <= status.subtask.attempt {
            *known = (status.subtask.attempt, std::mem::take(&mut status.transactions));
        }
    }

    /// Returns the reason why the output of a job is not settled yet, if a try has failed.
    pub fn output_error(&self, job: &JobId) -> Option<&Error> {
        self.output_errors.get(job)
    }

    /// Starts to carry out the pending settlement of a job, unless a try is in flight.
    pub(super) fn commit_output(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let task = RetryTask::Output(job.clone());
        if self.retry_queue.is_under_way(&task) {
            return;
        }
        let decided = turn.job(job).and_then(|record| Some((record, record.output.pending.clone()?)));
        self.pace_checkpoints(turn, job);
        let Some((record, settlement)) = decided else { return self.retry_queue.end(&task) };
        if matches!(record.state, JobState::Failing | JobState::Suspended) && self.scheduler.state(job).is_some() {
            // A subtask that still runs could open another transaction after the abort.
            return self.retry_queue.put_off(task, turn.now.clock.plus(SUBTASKS_POLL_MS));
        }
        self.retry_queue.begin(task);
        turn.reach("output.due");
        turn.act(Effect::SettleOutput(Box::new(record.clone()), settlement));
    }

    /// Pauses a job's checkpoints while it has a pending settlement, unless that only waits for output that does not expire.
    fn pace_checkpoints(&mut self, turn: &Turn<'_>, job: &JobId) {
        let is_deferred =
            self.output_errors.get(job).is_some_and(|it| it.facts.as_deref() == Some(&Facts::CommitDeferred));
        let awaits_commit = turn.job(job).is_some_and(|record| {
            let barriers = record.output.committed.as_ref().zip(record.output.unconfirmed_since);
            let backlog = barriers.map_or(0, |(newest, oldest)| newest.barrier.0.saturating_sub(oldest.0));
            record.output.pending.is_some() && !(is_deferred && backlog < DEFERRED_SNAPSHOTS_MAX)
        });
        if let Some(live) = self.jobs.get_mut(job) {
            live.coordinator.set_awaits_commit(awaits_commit);
        }
    }

    pub(super) fn on_output_settled(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        settlement: Settlement,
        settled: Result<()>,
    ) {
        match settled {
            Ok(()) => {
                turn.reach("output.settled");
                let command = Command::OutputSettled { job: job.clone(), settlement };
                turn.commit(command, Then::OutputCommitted(job));
            }
            Err(error) if error.code == Code::OutputLost => {
                record_loss(turn, &job, Some(settlement), error, Then::OutputCommitted(job.clone()));
            }
            Err(error) => {
                if self.retry_queue.failed(turn.now.clock, RetryTask::Output(job.clone())) {
                    let hint = error.hint.as_deref().unwrap_or_default();
                    tracing::warn!(%job, code = %error.code, %error, hint, "output could not be committed yet, trying again");
                }
                turn.touch(&job);
                self.output_errors.insert(job.clone(), error);
                self.pace_checkpoints(turn, &job);
            }
        }
    }

    /// The log has recorded the result of a settlement. A newer settlement may be pending by now.
    pub(super) fn on_output_committed(&mut self, turn: &mut Turn<'_>, job: &JobId, reply: Reply) {
        turn.reach("output.committed");
        self.retry_queue.end(&RetryTask::Output(job.clone()));
        self.output_errors.remove(job);
        self.on_output_changed(turn, job, reply);
        self.commit_output(turn, job);
    }

    /// Applies a reply after which the log may show that a job has lost output. If it does, the job's attempt is cancelled.
    pub(super) fn on_output_changed(&mut self, turn: &mut Turn<'_>, job: &JobId, reply: Reply) {
        let failed = turn.job(job).filter(|record| record.output.lost_since.is_some());
        if let Some(error) = failed.and_then(|record| record.failures.last()) {
            self.schedule(turn, scheduler::Event::Failed(job.clone(), error.clone()));
        }
        self.on_changed(turn, reply);
    }

    /// Cleans up again after subtasks that ended later than their job. A TaskManager that was paused or cut off may have opened a
    /// transaction after the job's last settlement, which would block consumers until its timeout.
    pub(super) fn clean_up_after(&self, turn: &mut Turn<'_>, statuses: &[SubtaskStatus]) {
        let ended = statuses.iter().filter(|status| status.state.is_terminal());
        for job in ended.map(|status| &status.subtask.job).collect::<BTreeSet<_>>() {
            self.forget_output(turn, job);
        }
    }

    /// Removes the marker files of a job that has ended and whose output is settled.
    pub(super) fn forget_output(&self, turn: &mut Turn<'_>, job: &JobId) {
        let is_over = |record: &&JobRecord| record.state.is_terminal() && record.output.pending.is_none();
        let has_output = |record: &&JobRecord| record.attempt.0 > 0 && !record.committed_sinks().is_empty();
        if let Some(record) = turn.job(job).filter(is_over).filter(has_output) {
            let is_abandoned = turn.state.is_output_abandoned(record);
            turn.act(Effect::ForgetOutput { record: Box::new(record.clone()), is_abandoned });
        }
    }

    /// Commits or aborts the transactions of older attempts, and commits those of a restored snapshot, before a new
    /// attempt is deployed.
    pub(super) fn roll_back(
        &self,
        turn: &mut Turn<'_>,
        job: &JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        prepared: Box<Prepared>,
    ) {
        // If a newer attempt is already in the log, it performs the rollback, and this attempt is not deployed.
        let Some(record) = turn.record(job).filter(|record| record.attempt == attempt) else { return };
        let status = record.restore.as_ref().and_then(|restore| turn.state.restored_commit_status(restore));
        let needs_commit = record.output.is_untouched && status != Some(CommitStatus::Committed);
        let restored = if needs_commit { prepared.transactions.clone() } else { Vec::new() };
        turn.reach("output.rollback");
        turn.act(Effect::RollBack { record, restored, placements, prepared });
    }

    /// Settles and cleans up after the job from whose snapshot `job` starts, which may need the logins of `job` for that.
    fn retry_ended_writer(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let Some(writer) = turn.job(job).and_then(|record| Some(turn.state.ended_writer(record)?.id.clone())) else {
            return;
        };
        self.commit_output(turn, &writer);
        self.forget_output(turn, &writer);
    }

    pub(super) fn on_rolled_back(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        prepared: Result<Box<Prepared>>,
    ) {
        // The job may have been cancelled in the meantime.
        self.forget_output(turn, &job);
        let is_untouched = turn.job(&job).is_some_and(|record| record.output.is_untouched);
        if is_untouched && prepared.is_ok() {
            self.retry_ended_writer(turn, &job);
        }
        match prepared {
            Ok(prepared) if is_untouched && self.scheduler.wants(&job, attempt) => {
                turn.commit(
                    Command::BeginOutput { job: job.clone() },
                    Then::OutputBegun(job, attempt, placements, prepared),
                );
            }
            Ok(prepared) => self.deploy(turn, job, attempt, placements, *prepared),
            Err(error) if error.code == Code::OutputLost => {
                record_loss(turn, &job, None, error, Then::OutputLost(job.clone()));
            }
            Err(error) => self.schedule(turn, scheduler::Event::Unprepared(job, attempt, error)),
        }
    }
}

/// Proposes the entry that fails a job because a sink has reported lost transactions.
fn record_loss(turn: &mut Turn<'_>, job: &JobId, settlement: Option<Settlement>, reported: Error, then: Then) {
    let Some(record) = turn.job(job) else { return };
    let failure = JobFailure {
        at: turn.now.machine,
        attempt: record.attempt,
        subtask: None,
        task_manager: None,
        error: lost_output::explain(turn.state, record, reported),
        followed: Followed::Fail,
    };
    if record.output.lost_since.is_none() {
        tracing::error!(%job, error = %failure.error, "output is lost");
        log_change(job, JobChange::Fail, Some(&failure));
    }
    turn.commit(Command::OutputLost { job: job.clone(), settlement, failure: Box::new(failure) }, then);
}
