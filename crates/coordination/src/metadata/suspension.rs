//! Suspends jobs, and resumes jobs that have ended.
//!
//! A job never leaves a final state, so resuming creates a successor: a new job with the same name, which starts from
//! the snapshot that its predecessor would have restarted from.
//!
//! Invariants:
//!
//! - A suspension is a single log entry. It needs no subtask, sink, storage or quota, and deletes no checkpoint.
//! - A job has at most one successor.
//! - The checkpoints of a predecessor are kept until a successor no longer depends on them.

use weir_types::ids::{JobId, SnapshotId};
use weir_types::job::{JobChange, JobState};
use weir_types::output::{CommittedSink, END_OF_INPUT};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::job_imports::check_no_doubt;
use super::{
    Applied, CommitStatus, JobRecord, NewJob, Recovery, RecoveryPoint, Reply, State, UpdateChange, cannot, no_job,
};

/// The command that Weir suggests for a job that makes no progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The job cannot take the savepoint that a stop or an update needs.
    Suspend,
    /// The job has ended, and can continue from this snapshot.
    Resume(RecoveryPoint),
}

impl State {
    /// Returns the command that leads out of a job's current state, if the job needs one.
    pub fn remedy(&self, job: &JobRecord, now: Millis) -> Option<Remedy> {
        // The error of a job that has lost output explains its own remedies.
        if job.graph.is_query() || job.output.lost_since.is_some() {
            return None;
        }
        if job.state.is_terminal() {
            return self.resume_point(job).ok().flatten().map(Remedy::Resume);
        }
        let is_restarting = job.state == JobState::Restarting && job.failures.last().is_some();
        let awaits_sinks = matches!(job.output.ending, Some(JobChange::EndStopped | JobChange::Fail));
        let is_unhealthy = self.checkpoint_health(job, now).is_some_and(|health| health.problem.is_some());
        (is_restarting || awaits_sinks || is_unhealthy).then_some(Remedy::Suspend)
    }

    /// Returns the snapshot from which an ended job is resumed, or `None` if the job has never had one.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the job cannot be resumed in its state, or the error of [`Recovery::Lost`].
    pub fn resume_point(&self, job: &JobRecord) -> Result<Option<RecoveryPoint>> {
        self.check_resumable(job)?;
        // A job that could not read its predecessor's snapshot has no state of its own, so an older one will do.
        let has_no_state = |job: &JobRecord| !job.took_snapshot && matches!(self.recovery(job), Recovery::Lost(_));
        let mut job = job;
        while let Some(predecessor) = job.predecessor.as_ref().and_then(|id| self.jobs.get(id))
            && has_no_state(job)
        {
            job = predecessor;
        }
        match self.recovery(job) {
            Recovery::Nothing => Ok(None),
            Recovery::From(point) => check_no_doubt(job, &point.name()).map(|()| Some(point)),
            Recovery::Lost(error) => Err(self.suggest_previous_version(job, error)),
        }
    }

    /// Names the savepoint of the version before the last update, if the current version has no snapshot left.
    fn suggest_previous_version(&self, job: &JobRecord, error: Error) -> Error {
        let savepoint = job.update.as_ref().and_then(|update| self.snapshots.get(update.savepoint.as_ref()?));
        match (savepoint.filter(|entry| entry.is_complete_and_whole()), job.previous_version()) {
            (Some(savepoint), Ok((version, _))) if error.code == Code::Unrestorable => error.with_hint(format!(
                "The previous version has a savepoint. Save its script with `weir job script {} {} > old.sql`, start it \
                 with `weir run -s {} old.sql`, and repeat the update.",
                job.id, version.info.number, savepoint.id
            )),
            _ => error,
        }
    }

    pub(super) fn successor_of(&self, job: &JobId) -> Option<&JobRecord> {
        self.jobs.values().find(|other| other.predecessor.as_ref() == Some(job))
    }

    fn check_resumable(&self, job: &JobRecord) -> Result<()> {
        let id = &job.id;
        let rejected =
            |reason: &str| Error::new(Code::FailedPrecondition, format!("job {id} cannot be resumed: {reason}"));
        if job.graph.is_query() {
            return Err(rejected("it is an interactive query").with_hint("Run the query again."));
        }
        if !job.state.is_terminal() {
            return Err(
                rejected(&format!("it is {}", job.state)).with_hint(format!("End it first with `weir suspend {id}`."))
            );
        }
        if job.state == JobState::Finished {
            return Err(rejected("it has processed all of its input").with_hint("`weir run` runs a script again."));
        }
        if job.output.committed.as_ref().is_some_and(|mark| mark.barrier == END_OF_INPUT) {
            let hint = if job.committed_sinks().iter().any(CommittedSink::overwrites) {
                "Its overwrite is discarded unless it had begun. `weir run` repeats it, which is safe in both cases."
            } else {
                "Its output is committed as soon as the sinks accept it, so another run would write the rows twice."
            };
            return Err(rejected("it has processed all of its input").with_hint(hint));
        }
        if let Some(successor) = self.successor_of(id) {
            return Err(rejected(&format!("job {} has already resumed it", successor.id))
                .with_hint("Use the newest job with this name, or start another copy with `weir run -s`."));
        }
        Ok(())
    }

    pub(super) fn suspend(&mut self, now: Millis, job: JobId) -> Reply {
        let record = self.job(&job)?;
        if record.state == JobState::Suspended {
            return Ok(Applied { job: Some(job), ..Applied::default() });
        }
        if record.graph.is_query() {
            let message = format!("job {job} is an interactive query and cannot be suspended");
            return Err(Error::new(Code::FailedPrecondition, message).with_hint("End it with `weir cancel`."));
        }
        if record.state.is_terminal() {
            return Err(cannot(record, JobChange::Suspend).with_hint("`weir resume` continues a job that has ended."));
        }
        if record.output.lost_since.is_some() {
            // A suspension must not hide the loss, so the job becomes FAILED.
            return self.detach_output(now, &job);
        }
        if let Some(number) = record.update.as_ref().map(|update| update.number) {
            // The cancellation restores the old graph. It is rejected if the update has ended or can no longer be undone.
            let _rejected = self.change_update(now, job.clone(), number, UpdateChange::Cancel);
        }
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        // A job whose end was deferred has already closed its output.
        if record.output.ending.take().is_none() {
            record.close_output(JobChange::Suspend, true);
        }
        self.end_job(now, &job, JobChange::Suspend, None)
    }

    pub(super) fn resume(&mut self, now: Millis, predecessor: JobId, new: NewJob) -> Reply {
        self.check_resumable(self.job(&predecessor)?)?;
        let id = new.id.clone();
        let applied = self.create_job(now, new, Some(&predecessor))?;
        self.inherit_undo(&predecessor, &id);
        let versions =
            self.jobs.get(&predecessor).zip(self.jobs.get(&id)).map(|(old, new)| old.versions_after_resume(new));
        let suspended_tables = self.jobs.get(&predecessor).map(|old| old.suspended_tables.clone());
        if let Some(record) = self.jobs.get_mut(&id) {
            record.suspended_tables = suspended_tables.unwrap_or_default();
            record.versions = versions.unwrap_or_default();
            record.predecessor = Some(predecessor);
        }
        Ok(applied)
    }

    /// Marks the checkpoints of a job's predecessors for deletion if the job has finished, or has a snapshot whose
    /// output is committed. They would otherwise retain their input indefinitely.
    pub(super) fn retire_predecessors(&mut self, now: Millis, job: &JobId) -> Vec<SnapshotId> {
        let is_independent = |record: &&JobRecord| {
            let is_committed = record.output.status(record.last_barrier) == CommitStatus::Committed;
            record.state == JobState::Finished || (is_committed && self.recovery_point(job).is_some())
        };
        if self.jobs.get(job).filter(is_independent).is_none() {
            return Vec::new();
        }
        let predecessors: Vec<JobId> = self.predecessors(job).cloned().collect();
        predecessors.iter().flat_map(|predecessor| self.retire(now, predecessor, 0)).collect()
    }

    /// Returns the jobs that a job continues, starting with the latest.
    pub fn predecessors<'a>(&'a self, job: &'a JobId) -> impl Iterator<Item = &'a JobId> {
        std::iter::successors(Some(job), |id| self.jobs.get(*id)?.predecessor.as_ref()).skip(1)
    }
}

#[cfg(test)]
mod tests;
