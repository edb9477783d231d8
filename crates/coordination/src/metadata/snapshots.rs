//! The lifecycle of snapshots in the replicated state: reservation, completion, abort, retirement and deletion.

use std::path::Path;

use weir_types::ids::{JobId, Nonce, SnapshotId};
use weir_types::job::JobState;
use weir_types::snapshot::{SnapshotKind, SnapshotState, Verification, Verifier};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::command::{Applied, Command, Completion, Evict, Reply, Reserve};
use super::deletion::no_snapshot;
use super::eviction::Evictable;
use super::{CommitStatus, JobRecord, SnapshotEntry, State};
use crate::checkpoint::Trigger;

/// The maximum number of failed snapshots kept per job, separately for requested and for automatic ones. Merged
/// repetitions count as one.
const FAILED_PER_JOB_MAX: usize = 20;

impl State {
    pub(super) fn reserve(&mut self, now: Millis, reserve: Reserve) -> Reply {
        if let Some(entry) = self.snapshots.get(&reserve.snapshot) {
            return reserved_before(entry, &reserve.nonce);
        }
        let Some(job) = self.jobs.get_mut(&reserve.job) else {
            return Err(Error::not_found(format!("job {} does not exist", reserve.job)));
        };
        if job.state.is_terminal() || job.attempt != reserve.attempt {
            return Err(Error::fenced(format!("attempt {} of job {} has ended", reserve.attempt, job.id)));
        }
        let evict = reserve.evict;
        let request = reserve.request.clone();
        let entry = SnapshotEntry::queued(now, self.clock.era, job, reserve);
        super::access::check_owner_under(self.rules, &entry.owner)?;
        job.last_barrier = job.last_barrier.max(entry.barrier);
        if entry.trigger == Trigger::Scheduled {
            self.retention.scheduled.insert(entry.job.clone(), now);
        }
        if let Some(request) = request {
            self.arrivals.remove(&request);
        }
        let id = entry.id.clone();
        let queued = self.full_level(&entry).is_some();
        let scope = if evict == Evict::Never { Evictable::Automatic } else { Evictable::All };
        let room = if queued && evict != Evict::AtOnce {
            self.check_room(now, &entry, scope).map(|()| Vec::new())
        } else {
            self.make_room(now, &entry, scope)
        };
        self.snapshots.insert(entry);
        match room {
            Ok(evicted) => {
                if !queued {
                    self.begin(now, &id);
                }
                Ok(Applied { snapshot: Some(id), queued, retired: evicted, ..Applied::default() })
            }
            Err(error) => {
                self.fail(now, &id, error.clone());
                Err(error)
            }
        }
    }

    pub(super) fn complete(&mut self, now: Millis, completion: Completion) -> Reply {
        let Completion { snapshot, nonce, contents, spares_failed, row_counts } = completion;
        let entry = self.reservation(&snapshot, &nonce)?;
        let job = entry.job.clone();
        let stops = matches!(entry.trigger, Trigger::Stop(_));
        match entry.state {
            SnapshotState::InProgress => {}
            SnapshotState::Queued => return Err(Error::fenced(format!("snapshot {snapshot} was never admitted"))),
            // A repeated proposal.
            SnapshotState::Completed | SnapshotState::Deleting => {
                return Ok(Applied { snapshot: Some(snapshot), ..Applied::default() });
            }
            SnapshotState::Failed => return Err(Error::fenced(format!("snapshot {snapshot} was aborted"))),
        }
        self.check_version(entry)?;
        let barrier = entry.barrier;
        if contents.has_output {
            self.check_output(entry)?;
        }
        self.shared.check(&job, &snapshot, &contents.shared)?;
        self.shared.refer(&job, &snapshot, &contents.shared);
        if let Some(mut entry) = self.snapshots.get_mut(&snapshot) {
            entry.follow(self.clock, now);
            entry.state = SnapshotState::Completed;
            entry.ended_at = Some(now);
            entry.bytes = contents.total_bytes();
            entry.written_bytes = contents.written_bytes(&snapshot);
            entry.charged_bytes = contents.own_bytes();
            entry.rows = contents.rows;
            entry.shares = contents.shares;
            entry.sources = contents.sources;
            // An import is fully verified before it is copied.
            entry.verified = entry.origin.is_some().then_some(Verification {
                at: now,
                by: Verifier::Request,
                findings: 0,
                damage: None,
            });
        }
        if contents.has_output {
            self.commit_output(&job, barrier, contents.transactions);
        }
        if let Some(record) = self.jobs.get_mut(&job) {
            if stops {
                record.stopped_by = Some(snapshot.clone());
            }
            record.took_snapshot = true;
            record.row_counts = row_counts;
            record.complete_update();
        }
        self.complete_undo(&job);
        let retired = self.retire_superseded(now, &job, spares_failed);
        Ok(Applied { job: Some(job), snapshot: Some(snapshot), retired, ..Applied::default() })
    }

    /// Marks the checkpoints for deletion that the newest snapshots of a job supersede.
    ///
    /// A snapshot supersedes older ones only after its output is committed. If that output is lost, an older checkpoint is the only
    /// way to write the rows again.
    pub(super) fn retire_superseded(&mut self, now: Millis, job: &JobId, spares_failed: bool) -> Vec<SnapshotId> {
        let mut retained = 0;
        if let Some(record) = self.jobs.get(job) {
            let spared = spares_failed || record.state != JobState::Failed;
            if (spared && record.leaves_checkpoints()) || !record.state.is_terminal() {
                if record.output.status(record.last_barrier) != CommitStatus::Committed {
                    return Vec::new();
                }
                retained = record.checkpoints_retained();
            }
        }
        let mut retired = self.retire(now, job, retained);
        retired.extend(self.let_go(now, job));
        retired.extend(self.retire_predecessors(now, job));
        retired
    }

    pub(super) fn abort(&mut self, now: Millis, snapshot: &SnapshotId, nonce: &Nonce, failure: Error) -> Reply {
        match self.reservation(snapshot, nonce)?.state {
            SnapshotState::Queued | SnapshotState::InProgress => self.fail(now, snapshot, failure),
            SnapshotState::Failed => {}
            SnapshotState::Completed | SnapshotState::Deleting => {
                return Err(Error::new(Code::FailedPrecondition, format!("snapshot {snapshot} is complete")));
            }
        }
        Ok(Applied { snapshot: Some(snapshot.clone()), ..Applied::default() })
    }

    /// Releases the bytes charged to a failed snapshot.
    pub(super) fn swept(&mut self, snapshot: &SnapshotId) -> Applied {
        let unswept = self.snapshots.get_mut(snapshot).filter(|entry| entry.state == SnapshotState::Failed);
        let job = unswept.map(|mut entry| {
            entry.charged_bytes = 0;
            (entry.job.clone(), entry.origin.is_some())
        });
        match job {
            Some((_, true)) => self.forget_failed_imports(),
            Some((job, false)) => self.forget_failed(&job),
            None => {}
        }
        Applied { snapshot: Some(snapshot.clone()), ..Applied::default() }
    }

    /// Returns the snapshots that a job's next completed checkpoint will supersede.
    pub fn superseded_by_next(&self, job: &JobId) -> Vec<SnapshotId> {
        let retained = self.jobs.get(job).map_or(1, JobRecord::checkpoints_retained);
        self.superseded(job, retained - 1)
    }

    /// Returns the base checkpoint of a job's next snapshot in `directory`. A checkpoint refers to its base's files by
    /// relative path, so both must have the same parent directory. Otherwise, for example after a configuration change,
    /// it has no base and writes all files.
    pub fn base_for(&self, job: &JobId, kind: SnapshotKind, directory: &str) -> Option<SnapshotId> {
        let base = self.base_of_next(job)?;
        let is_beside = Path::new(&base.directory).parent() == Path::new(directory).parent();
        (is_beside || kind == SnapshotKind::Savepoint).then(|| base.id.clone())
    }

    /// Returns the base of a job's next incremental checkpoint: its newest completed checkpoint, unless that is known to
    /// be damaged. The base is retained until the next checkpoint completes. A subtask builds on it only if it has
    /// written it or was restored from it.
    pub(super) fn base_of_next(&self, job: &JobId) -> Option<&SnapshotEntry> {
        self.jobs.get(job).filter(|job| job.graph.options.checkpoints_incremental)?;
        let (_, newest) = self.snapshots.of_job(job)?.checkpoints.last()?;
        self.snapshots
            .get(newest)
            .filter(|entry| entry.verified.as_ref().is_none_or(|verified| verified.damage.is_none()))
    }

    /// Returns a snapshot's entry, after checking that it was reserved with this nonce.
    pub(super) fn reservation(&self, snapshot: &SnapshotId, nonce: &Nonce) -> Result<&SnapshotEntry, Error> {
        let entry = self.snapshots.get(snapshot).ok_or_else(|| no_snapshot(snapshot))?;
        if entry.nonce != *nonce {
            return Err(Error::fenced(format!("snapshot {snapshot} belongs to a different reservation")));
        }
        Ok(entry)
    }

    /// Marks an entry as failed. Its bytes stay charged until it is swept.
    pub(super) fn fail(&mut self, now: Millis, snapshot: &SnapshotId, failure: Error) {
        let Some(mut entry) = self.snapshots.get_mut(snapshot) else { return };
        entry.follow(self.clock, now);
        entry.state = SnapshotState::Failed;
        entry.ended_at = Some(now);
        entry.failures = 1;
        entry.first_failed_at = Some(entry.triggered_at);
        entry.failure = Some(failure);
        let job = entry.job.clone();
        let imported = entry.origin.is_some();
        drop(entry);
        if imported {
            self.forget_failed_imports();
        } else {
            self.forget_failed(&job);
        }
    }

    /// Compacts a job's failed entries. Consecutive automatic snapshots that failed with the same code are merged, and
    /// the oldest entries beyond the limit are dropped. Automatic snapshots never displace requested ones, and no entry
    /// is dropped while its files may exist.
    fn forget_failed(&mut self, job: &JobId) {
        let entries = self.snapshots_of(job);
        let code = |entry: &SnapshotEntry| entry.failure.as_ref().map(|failure| failure.code);
        let automatic = |entry: &SnapshotEntry| entry.is_over() && entry.trigger.is_automatic();
        let alike = entries.windows(2).filter(|pair| {
            automatic(pair[0])
                && pair[1].state == SnapshotState::Failed
                && pair[0].trigger == pair[1].trigger
                && code(pair[0]) == code(pair[1])
        });
        let alike: Vec<_> = alike.map(|pair| (pair[0].id.clone(), pair[1].id.clone())).collect();
        let merged = |entry: &SnapshotEntry| alike.iter().any(|(before, _)| *before == entry.id);
        let mut forgotten = Vec::new();
        for asked in [true, false] {
            let over = entries.iter().filter(|entry| entry.is_over() && !merged(entry));
            let over: Vec<_> = over.filter(|entry| entry.trigger.is_automatic() != asked).collect();
            let excess = over.len().saturating_sub(FAILED_PER_JOB_MAX);
            forgotten.extend(over[..excess].iter().map(|entry| entry.id.clone()));
        }
        for (before, after) in alike {
            let Some(before) = self.snapshots.remove(&before) else { continue };
            if let Some(mut entry) = self.snapshots.get_mut(&after) {
                entry.failures += before.failures;
                entry.first_failed_at = before.first_failed_at.or(entry.first_failed_at);
            }
        }
        for oldest in forgotten {
            self.snapshots.remove(&oldest);
        }
    }
}

impl SnapshotEntry {
    /// Creates the entry of a snapshot that has not been admitted yet.
    pub(super) fn queued(now: Millis, era: u32, job: &JobRecord, reserve: Reserve) -> Self {
        // A checkpoint always belongs to the job's owner, regardless of who requests it.
        let asked = Some(reserve.owner).filter(|owner| !owner.is_empty() && reserve.kind == SnapshotKind::Savepoint);
        let owner = asked.unwrap_or_else(|| job.owner.clone());
        Self {
            id: reserve.snapshot.clone(),
            kind: reserve.kind,
            job: job.id.clone(),
            job_name: job.name.clone(),
            owner,
            namespace: job.namespace.clone(),
            annotations: reserve.annotations,
            state: SnapshotState::Queued,
            trigger: reserve.trigger,
            barrier: reserve.barrier,
            attempt: reserve.attempt,
            nonce: reserve.nonce,
            directory: reserve.directory,
            era,
            triggered_at: now,
            started_at: None,
            deadline: reserve.deadline,
            ended_at: None,
            evicts: reserve.evict == Evict::OnAdmission,
            charged_bytes: 0,
            estimate_bytes: reserve.estimate_bytes,
            bytes: 0,
            written_bytes: 0,
            rows: 0,
            parallelism: job.graph.options.parallelism,
            failure: None,
            restored_from: job.restore.as_ref().map(|restore| match &restore.snapshot {
                Some(id) => id.to_string(),
                None => restore.directory.clone(),
            }),
            shares: Vec::new(),
            sources: Vec::new(),
            subtasks: reserve.subtasks,
            plan_hash: reserve.plan_hash,
            verified: None,
            unrestorable: None,
            deletion: None,
            claim: None,
            origin: None,
            failures: 0,
            first_failed_at: None,
        }
    }

    /// Returns the command that aborts this reservation, for example after its completion was rejected. Returns `None`
    /// if it has already ended.
    pub fn abort_command(&self, failure: Error) -> Option<Command> {
        let under_way = matches!(self.state, SnapshotState::Queued | SnapshotState::InProgress);
        under_way.then(|| Command::Abort { snapshot: self.id.clone(), nonce: self.nonce.clone(), failure })
    }
}

/// Returns the reply to a repeated reservation, consistent with that of the first proposal.
pub(super) fn reserved_before(entry: &SnapshotEntry, nonce: &Nonce) -> Reply {
    if entry.nonce != *nonce {
        return Err(Error::new(Code::AlreadyExists, format!("snapshot {} already exists", entry.id)));
    }
    match (&entry.state, &entry.failure) {
        (SnapshotState::Failed, Some(failure)) => Err(failure.clone()),
        (state, _) => {
            let queued = *state == SnapshotState::Queued;
            Ok(Applied { snapshot: Some(entry.id.clone()), queued, ..Applied::default() })
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::graph::CheckpointRetention::{self, IfFailed, IfFailedOrCancelled, Never};
    use weir_types::job::JobChange;
    use weir_types::quota::QuotaLevel;

    use super::super::fixture::{change, checkpoint, delete, job, run, run_claiming, take};
    use super::*;

    fn end(state: &mut State, number: u32, state_after: JobState) {
        match state_after {
            JobState::Cancelled => {
                change(state, 5, number, JobChange::Cancel);
                change(state, 5, number, JobChange::EndCancelled);
            }
            JobState::Failed => change(state, 5, number, JobChange::Fail),
            _ => change(state, 5, number, JobChange::Finish),
        }
        assert_eq!(state.jobs[&job(number)].state, state_after);
    }

    #[test]
    fn the_checkpoints_of_a_job_that_has_ended_are_kept_as_its_options_say() {
        let kept = |retention: CheckpointRetention, ended: JobState| {
            let mut state = State::default();
            run(&mut state, 1, "clicks", None);
            let options = &mut state.jobs.get_mut(&job(1)).unwrap().graph.options;
            (options.checkpoint_retention, options.checkpoints_retained) = (retention, 2);
            let taken: Vec<_> = (1..=3).map(|number| checkpoint(&mut state, number, 1, number)).collect();
            end(&mut state, 1, ended);
            taken.iter().filter(|id| state.snapshots[*id].state == SnapshotState::Completed).count()
        };
        let table = [Never, IfFailed, IfFailedOrCancelled].map(|retention| {
            [JobState::Failed, JobState::Cancelled, JobState::Finished].map(|end| kept(retention, end))
        });
        assert_eq!(table, [[0, 0, 0], [2, 0, 0], [2, 2, 0]]);
    }

    #[test]
    fn a_checkpoint_that_was_kept_is_restored_charged_and_deleted_as_others_are() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        state.jobs.get_mut(&job(1)).unwrap().graph.options.checkpoint_retention = IfFailedOrCancelled;
        let kept = checkpoint(&mut state, 2, 1, 1);
        end(&mut state, 1, JobState::Cancelled);
        let usage = |state: &State| state.usage(&QuotaLevel::Cluster);
        assert_eq!((usage(&state).retained_checkpoints, usage(&state).bytes), (1, 10));
        // A restored job holds the checkpoint, then releases it without deleting it.
        run(&mut state, 2, "again", Some(kept.clone()));
        assert!(delete(&mut state, 6, &kept, true).is_err());
        take(&mut state, 7, 2, 1);
        assert_eq!(state.snapshots[&kept].state, SnapshotState::Completed);
        // A job that claims the checkpoint deletes it like one of its own.
        run_claiming(&mut state, 3, "claiming", kept.clone());
        checkpoint(&mut state, 8, 3, 1);
        assert_eq!(state.snapshots[&kept].state, SnapshotState::Deleting);

        run(&mut state, 4, "other", None);
        state.jobs.get_mut(&job(4)).unwrap().graph.options.checkpoint_retention = IfFailedOrCancelled;
        let kept = checkpoint(&mut state, 9, 4, 1);
        end(&mut state, 4, JobState::Cancelled);
        assert!(delete(&mut state, 10, &kept, false).is_err(), "it is the last one of its job");
        delete(&mut state, 10, &kept, true).unwrap();
    }
}
