//! Tracks each commit from its decision to its confirmation by the sinks, and defers the end of a job until its output is settled.
//!
//! This is the one place that enforces the meaning of the final states, for all exactly-once sinks:
//!
//! - `FINISHED`, `STOPPED` and a completed savepoint mean that the sinks have confirmed every transaction that they cover.
//! - `CANCELLED` and `FAILED` mean that no transaction is open, unless a user has forced the end.
//! - `SUSPENDED` promises nothing about output, which is settled in the background.
//! - A job fails with `OUTPUT_LOST` if a transaction that had to be committed no longer exists.
//!
//! ```text
//! Complete or Finish ──▶ pending ──OutputSettled──▶ confirmed; a deferred end takes effect
//!                           └──────OutputLost─────▶ FAILING ──OutputSettled──▶ FAILED
//! ```

use weir_types::ids::{BarrierId, JobId};
use weir_types::job::{JobChange, JobFailure, JobState};
use weir_types::output::{CommitMark, END_OF_INPUT, Settlement};
use weir_types::snapshot::SnapshotKind;
use weir_types::time::Millis;
use weir_types::transaction::{IGNORE_LOST_OUTPUT, SinkTransaction};
use weir_types::{Code, Error, Result};

use super::command::{Applied, Reply};
use super::{JobRecord, NewJob, Output, RestoreRecord, SnapshotEntry, State, cannot, next_state, no_job};
use crate::diagnosis::RecordedCounts;

/// The state of the output that a completed snapshot covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitStatus {
    /// The sinks have confirmed all of it, or there is none.
    Committed,
    /// The JobManager is committing it.
    Committing,
    /// Some of it can no longer be committed.
    Lost,
}

impl Output {
    /// Returns the state of the output up to `barrier`.
    pub fn status(&self, barrier: BarrierId) -> CommitStatus {
        let includes = |since: Option<BarrierId>| since.is_some_and(|since| since <= barrier);
        if includes(self.lost_since) {
            CommitStatus::Lost
        } else if includes(self.unconfirmed_since) {
            CommitStatus::Committing
        } else {
            CommitStatus::Committed
        }
    }

    /// Adds transactions that are about to be committed. Call this before `committed` advances.
    fn expect_confirmation(&mut self, barrier: BarrierId, mut transactions: Vec<SinkTransaction>) {
        // A subtask that has missed the notice of an earlier snapshot reports that snapshot's transactions again.
        let decided = self.committed.as_ref().map_or(BarrierId(0), |mark| mark.barrier);
        transactions.retain(|reported| reported.transaction.barrier > decided);
        self.unconfirmed.extend(transactions);
        self.unconfirmed_since.get_or_insert(barrier);
    }

    /// Records that a settlement was carried out. Returns whether it was the newest one.
    fn confirm(&mut self, settlement: &Settlement) -> bool {
        if self.pending.as_ref() == Some(settlement) {
            self.pending = None;
            self.unconfirmed.clear();
            self.unconfirmed_since = None;
            return true;
        }
        if let Some(mark) = &settlement.commit {
            self.unconfirmed.retain(|reported| reported.transaction.barrier > mark.barrier);
            let is_newest = self.committed.as_ref().is_some_and(|newest| newest.barrier <= mark.barrier);
            self.unconfirmed_since =
                if is_newest { None } else { self.unconfirmed_since.map(|since| since.max(mark.barrier.next())) };
        }
        false
    }
}

impl JobRecord {
    /// Whether the job may start from a snapshot whose output is lost.
    pub fn ignores_lost_output(&self) -> bool {
        self.graph.options.other.contains_key(IGNORE_LOST_OUTPUT)
    }

    /// The first barrier that may cover rows which a sink has just reported as lost.
    pub(crate) fn first_unconfirmed_barrier(&self) -> BarrierId {
        // A decision that an earlier release has left pending does not record where it begins.
        let decided = self.output.committed.as_ref().map(|mark| mark.barrier.min(self.last_barrier.next()));
        self.output.unconfirmed_since.or(decided).unwrap_or(BarrierId(0))
    }

    /// Decides the final settlement of a job that writes no more. Returns false if the job has no output to settle.
    pub(super) fn close_output(&mut self, change: JobChange, confirms_commits: bool) -> bool {
        if self.attempt.0 == 0 || self.output.is_untouched || self.committed_sinks().is_empty() {
            return false;
        }
        if change == JobChange::Finish {
            self.output.committed = Some(CommitMark { writers: self.writers(), barrier: END_OF_INPUT });
        }
        let commit = match change {
            // Repeating a confirmed commit would make the job wait for an output directory that its user may have deleted.
            JobChange::EndStopped | JobChange::EndCancelled | JobChange::Fail | JobChange::Suspend
                if confirms_commits =>
            {
                self.output.pending.take().and_then(|pending| pending.commit)
            }
            _ => self.output.committed.clone(),
        };
        self.output.pending = Some(Settlement { commit, below: Some(self.attempt.next().into()) });
        true
    }
}

impl State {
    /// Whether the rules are in force under which the sinks confirm each commit, see [`super::RULES`].
    pub(super) fn confirms_commits(&self) -> bool {
        self.rules >= 2
    }

    /// Returns the state of the output that a completed snapshot covers.
    pub fn commit_status(&self, entry: &SnapshotEntry) -> CommitStatus {
        // An imported savepoint belongs to a job of another cluster, whose barriers mean nothing here.
        let job = self.jobs.get(&entry.job).filter(|_| entry.origin.is_none());
        job.map_or(CommitStatus::Committed, |job| job.output.status(entry.barrier))
    }

    /// Returns the state of a snapshot as users see it. A savepoint is `COMPLETED` only after its output is committed.
    pub fn snapshot_status(&self, entry: &SnapshotEntry) -> &'static str {
        match self.commit_status(entry) {
            CommitStatus::Lost if entry.is_complete_and_whole() => "OUTPUT_LOST",
            CommitStatus::Committing if entry.is_complete_and_whole() && entry.kind == SnapshotKind::Savepoint => {
                "COMMITTING"
            }
            _ => entry.status(),
        }
    }

    /// Returns the state of the output that a restored snapshot covers. `None` if the snapshot's job did not run in this cluster.
    pub fn restored_commit_status(&self, restore: &RestoreRecord) -> Option<CommitStatus> {
        let taken = self.taken(restore)?;
        let job = self.jobs.get(&taken.job).filter(|job| job.import.is_none())?;
        // A cluster that was restored from a backup of its log may know the job, but not this snapshot.
        (taken.barrier <= job.last_barrier).then(|| job.output.status(taken.barrier))
    }

    /// Rejects a job that would resume after rows which are known to be lost.
    pub(super) fn check_lost_output(&self, new: &NewJob) -> Result<()> {
        let Some(restore) = &new.restore else { return Ok(()) };
        let is_ignored = new.graph.options.other.contains_key(IGNORE_LOST_OUTPUT);
        if is_ignored || self.restored_commit_status(restore) != Some(CommitStatus::Lost) {
            return Ok(());
        }
        let message = format!("the snapshot in {} covers rows that were never committed", restore.directory);
        let job = self.taken(restore).map(|taken| taken.job.to_string()).unwrap_or_default();
        Err(Error::new(Code::OutputLost, message).with_hint(format!(
            "`weir job show {job}` names the rows and the snapshot from which they can be written again. To resume without them, \
             SET '{IGNORE_LOST_OUTPUT}' = 'true'."
        )))
    }

    /// Decides to commit the output of a snapshot. This is part of its `Complete` entry.
    pub(super) fn commit_output(&mut self, job: &JobId, barrier: BarrierId, transactions: Vec<SinkTransaction>) {
        let confirms_commits = self.confirms_commits();
        let Some(record) = self.jobs.get_mut(job).filter(|record| !record.committed_sinks().is_empty()) else { return };
        if confirms_commits {
            record.output.expect_confirmation(barrier, transactions);
        }
        let commit = Some(CommitMark { writers: record.writers(), barrier });
        record.output.committed.clone_from(&commit);
        let below = record.output.pending.take().and_then(|pending| pending.below);
        record.output.pending = Some(Settlement { commit, below });
    }

    pub(super) fn begin_output(&mut self, job: JobId) -> Reply {
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        if record.state.is_terminal() {
            return Err(cannot(record, JobChange::Deploy));
        }
        record.output.is_untouched = false;
        Ok(Applied { job: Some(job), ..Applied::default() })
    }

    pub(super) fn finish(
        &mut self,
        now: Millis,
        job: &JobId,
        transactions: Vec<SinkTransaction>,
        row_counts: Vec<RecordedCounts>,
    ) -> Reply {
        let record = self.jobs.get_mut(job).ok_or_else(|| no_job(job.as_str()))?;
        next_state(record, JobChange::Finish)?;
        if !row_counts.is_empty() {
            record.row_counts = row_counts;
        }
        if !record.committed_sinks().is_empty() {
            record.output.expect_confirmation(record.last_barrier.next(), transactions);
        }
        self.change_job(now, job, JobChange::Finish, None)
    }

    /// Closes the output of a job that `change` ends. Returns true if the end is deferred until the output is settled.
    pub(super) fn defer_end(&mut self, job: &JobId, change: JobChange) -> bool {
        let confirms_commits = self.confirms_commits();
        let Some(record) = self.jobs.get_mut(job) else { return false };
        let waits = match change {
            JobChange::Finish | JobChange::EndStopped => true,
            JobChange::EndCancelled | JobChange::Fail => confirms_commits && !record.output.is_detached,
            _ => return false,
        };
        if !record.close_output(change, confirms_commits) || !waits {
            return false;
        }
        record.output.ending = Some(change);
        if change == JobChange::Fail {
            record.state = JobState::Failing;
        }
        true
    }

    /// A settlement was carried out. If it was the last one of a job whose end is deferred, the job ends.
    pub(super) fn output_settled(&mut self, now: Millis, job: &JobId, settlement: &Settlement) -> Reply {
        let record = self.jobs.get_mut(job).ok_or_else(|| no_job(job.as_str()))?;
        let was_committing = record.output.status(record.last_barrier) == CommitStatus::Committing;
        let ending = if record.output.confirm(settlement) { record.output.ending.take() } else { None };
        let retired = if was_committing { self.retire_superseded(now, job, true) } else { Vec::new() };
        let mut applied = match ending {
            Some(change) => self.end_job(now, job, change, None)?,
            None => Applied { job: Some(job.clone()), ..Applied::default() },
        };
        applied.retired.extend(retired);
        Ok(applied)
    }

    /// Fails a job whose output is lost, whichever end it was heading for.
    pub(super) fn output_lost(
        &mut self,
        now: Millis,
        job: &JobId,
        settlement: Option<&Settlement>,
        failure: JobFailure,
    ) -> Reply {
        let record = self.jobs.get_mut(job).ok_or_else(|| no_job(job.as_str()))?;
        if record.output.lost_since.is_none() {
            record.output.lost_since = Some(record.first_unconfirmed_barrier());
            record.failures.note(failure);
        }
        if let Some(settlement) = settlement {
            record.output.confirm(settlement);
        }
        if record.state.is_terminal() {
            return Ok(Applied { job: Some(job.clone()), ..Applied::default() });
        }
        record.output.ending = None;
        record.state = JobState::Failing;
        self.change_job(now, job, JobChange::Fail, None)
    }

    /// Lets a job end without its sinks. A job that waits for a commit becomes `CANCELLED`, because it must not report success.
    pub(super) fn detach_output(&mut self, now: Millis, job: &JobId) -> Reply {
        let record = self.jobs.get_mut(job).ok_or_else(|| no_job(job.as_str()))?;
        if record.state.is_terminal() {
            return Err(Error::new(Code::FailedPrecondition, format!("job {job} is already {}", record.state)));
        }
        record.output.is_detached = true;
        match record.output.ending.take() {
            None => Ok(Applied { job: Some(job.clone()), ..Applied::default() }),
            Some(JobChange::Fail) => self.end_job(now, job, JobChange::Fail, None),
            Some(_) => {
                record.state = JobState::Cancelling;
                self.end_job(now, job, JobChange::EndCancelled, None)
            }
        }
    }
}

#[cfg(test)]
mod tests;
