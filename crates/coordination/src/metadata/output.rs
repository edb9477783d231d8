//! The decisions about the output of a job's exactly-once sinks, and the checks that keep a job from writing committed rows again.
//!
//! Invariants: the output that a completed snapshot covers is committed, and no other output is. The decision is part of the
//! snapshot's `Complete` entry. It is replaced only by a decision that covers it, and it is removed only after it was carried out
//! ([`super::commits`]). A snapshot with output cannot complete after the transactions of its attempt were aborted.

use std::collections::BTreeSet;

use weir_types::ids::{Attempt, BarrierId, JobId, OperatorUid, SnapshotId};
use weir_types::job::{JobChange, JobState};
use weir_types::output::{CommitMark, CommittedSink, OutputTarget, Settlement, Writers};
use weir_types::snapshot::SnapshotState;
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use super::{JobRecord, NewJob, RestoreRecord, SnapshotEntry, State, Taken};

/// The decisions about one job's output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// The point up to which output is irrevocably committed.
    pub committed: Option<CommitMark>,
    /// The settlement that has yet to be carried out.
    pub pending: Option<Settlement>,
    /// The transition that ends the job once `pending` has been carried out.
    pub ending: Option<JobChange>,
    /// The first attempt that wrote marker files. All later attempts write them too.
    pub markers_since: Option<Attempt>,
    /// The transactions that `pending` commits. The sinks have to confirm each of them.
    pub unconfirmed: Vec<SinkTransaction>,
    /// The first barrier whose output the sinks have not confirmed. `None` if they have confirmed all of it.
    pub unconfirmed_since: Option<BarrierId>,
    /// The first barrier that may cover lost rows. `None` if no rows are lost.
    pub lost_since: Option<BarrierId>,
    /// No attempt has been deployed yet, so the job has no transactions of its own.
    pub is_untouched: bool,
    /// The job is cancelled or fails without waiting for its sinks.
    pub is_detached: bool,
}

/// The number of later jobs whose logins and addresses are tried for each sink of an ended job.
const LATER_WRITERS_MAX: usize = 4;

/// A job whose logins and addresses can settle the output of an ended job.
#[derive(Debug)]
pub struct LaterWriter<'a> {
    /// The later job.
    pub job: &'a JobRecord,
    /// Whether the output may be settled in a copy of its destination. A commit may be only if the ended job cannot be resumed
    /// at the original any more, which would then lack the rows.
    pub accepts_copy: bool,
}

impl JobRecord {
    /// Returns whether a user has ended the job without waiting for its pending output.
    pub fn is_output_detached(&self) -> bool {
        matches!(self.state, JobState::Cancelled | JobState::Suspended)
    }

    /// Returns the job's sinks whose output is committed with snapshots.
    pub fn committed_sinks(&self) -> Vec<CommittedSink> {
        CommittedSink::of(&self.graph)
    }

    /// Returns whether an attempt has a marker file in each of its output directories.
    pub fn has_marker(&self, attempt: Attempt) -> bool {
        self.output.markers_since.is_some_and(|since| since <= attempt)
    }

    /// Returns the writers of the latest attempt.
    pub(super) fn writers(&self) -> Writers {
        Writers::of(self.attempt, &self.placements)
    }

    /// Returns the settlement that must be carried out before the latest attempt may write. It commits the output that
    /// is already decided, and aborts all other transactions of the subtasks that the attempt replaces.
    pub fn rollback(&self) -> Settlement {
        Settlement { commit: self.output.committed.clone(), below: Some(self.writers()) }
    }
}

impl State {
    /// Rejects the completion of a snapshot whose output was aborted because a newer attempt started or the job is
    /// ending.
    pub(super) fn check_output(&self, entry: &SnapshotEntry) -> Result<()> {
        let is_aborting =
            |job: &JobRecord| matches!(job.output.ending, Some(JobChange::EndCancelled | JobChange::Fail));
        match self.jobs.get(&entry.job) {
            Some(job) if job.attempt > entry.attempt || job.state.is_terminal() || is_aborting(job) => {
                Err(Error::fenced(format!("snapshot {} holds output of attempt {}", entry.id, entry.attempt))
                    .with_detail(format!(
                        "its prepared transactions were abandoned; the job's latest attempt is {}",
                        job.attempt
                    )))
            }
            _ => Ok(()),
        }
    }

    /// Returns the jobs that have a pending settlement.
    pub fn jobs_with_pending_output(&self) -> impl Iterator<Item = &JobId> {
        self.jobs.values().filter(|job| job.output.pending.is_some()).map(|job| &job.id)
    }

    /// Returns whether no job can resume this job's output: neither it nor any job that shares a sink with it is
    /// running or still has a snapshot.
    pub fn is_output_abandoned(&self, job: &JobRecord) -> bool {
        let sinks = |job: &JobRecord| -> BTreeSet<(OperatorUid, OutputTarget)> {
            job.committed_sinks().into_iter().map(|sink| (sink.uid, sink.place)).collect()
        };
        let own = sinks(job);
        let goes_on = |other: &JobRecord| {
            let is_kept = |entry: &&SnapshotEntry| entry.failure.is_none() && entry.state != SnapshotState::Deleting;
            !other.state.is_terminal() || self.snapshots_of(&other.id).iter().any(is_kept)
        };
        !self.jobs.values().any(|other| goes_on(other) && !own.is_disjoint(&sinks(other)))
    }

    /// Returns the job of this cluster from whose snapshot `job` has started, if that job has ended.
    pub fn ended_writer(&self, job: &JobRecord) -> Option<&JobRecord> {
        let writer = self.jobs.get(&self.taken(job.restore.as_ref()?)?.job)?;
        (writer.state.is_terminal() && writer.import.is_none()).then_some(writer)
    }

    /// Returns the later jobs of the same user that may write the tables of an ended or ending job, starting with the newest. After a
    /// password or an address has changed, only they can reach the output that the ended job has left.
    pub fn later_writers(&self, ended: &JobRecord) -> Vec<LaterWriter<'_>> {
        if !ended.state.is_terminal() && ended.output.ending.is_none() {
            return Vec::new();
        }
        let is_later = |job: &&JobRecord| {
            (&job.namespace, &job.owner) == (&ended.namespace, &ended.owner)
                && job.id != ended.id
                && job.submitted_at >= ended.submitted_at
                && job.import.is_none()
        };
        let mut later: Vec<&JobRecord> = self.jobs.values().filter(is_later).collect();
        later.sort_by_key(|job| std::cmp::Reverse(job.submitted_at));
        let has_commit = ended.output.pending.as_ref().is_some_and(|pending| pending.commit.is_some());
        let mut writer_counts: Vec<(String, usize)> =
            ended.committed_sinks().into_iter().map(|sink| (sink.place.name, 0)).collect();
        let mut writers = Vec::new();
        for job in later {
            let is_successor = self.predecessors(&job.id).any(|predecessor| *predecessor == ended.id);
            let is_restored = self.ended_writer(job).is_some_and(|writer| writer.id == ended.id);
            let sinks = job.committed_sinks();
            let mut is_needed = false;
            for (name, count) in &mut writer_counts {
                if is_successor || is_restored || sinks.iter().any(|sink| sink.place.name == *name) {
                    *count += 1;
                    is_needed |= *count <= LATER_WRITERS_MAX;
                }
            }
            if is_needed {
                writers.push(LaterWriter { job, accepts_copy: is_successor || (is_restored && !has_commit) });
            }
        }
        writers
    }

    /// Rejects a restored job that would duplicate committed output in the same targets. That output may come from the
    /// snapshot's own job after the snapshot, or from another job that was restored from it.
    pub(super) fn check_repeats(&self, new: &NewJob) -> Result<()> {
        let Some(restore) = new.restore.as_ref().filter(|_| !new.allow_duplicates) else { return Ok(()) };
        let places: Vec<OutputTarget> = CommittedSink::of(&new.graph).into_iter().map(|sink| sink.place).collect();
        self.check_repeated(restore, &places)
    }

    /// Rejects a restore that would duplicate output that is already committed to these targets.
    ///
    /// # Errors
    /// `DUPLICATE_OUTPUT`, naming the target and the job that wrote to it.
    pub fn check_repeated(&self, restore: &RestoreRecord, places: &[OutputTarget]) -> Result<()> {
        let taken = self.taken(restore);
        let is_same = |theirs: &RestoreRecord| {
            let same = |taken: &Taken| self.taken(theirs).is_some_and(|theirs| theirs.nonce == taken.nonce);
            theirs.directory == restore.directory || restore.taken.as_ref().is_some_and(same)
        };
        let is_ahead = |job: &&JobRecord| {
            let of_it = taken.as_ref().filter(|taken| taken.job == job.id);
            let from_it = job.restore.as_ref().is_some_and(is_same);
            let behind = of_it.map_or(BarrierId(0), |taken| taken.barrier);
            (of_it.is_some() || from_it) && job.output.committed.as_ref().is_some_and(|mark| mark.barrier > behind)
        };
        // Under older rules, the same Kafka topic with a different broker list counted as a different target.
        let is_same_place = |one: &OutputTarget, other: &OutputTarget| {
            if self.confirms_commits() { one.is_same(other) } else { one == other }
        };
        for job in self.jobs.values().filter(is_ahead) {
            let theirs = job.committed_sinks();
            if let Some(sink) = theirs.iter().find(|sink| places.iter().any(|place| is_same_place(place, &sink.place)))
            {
                let name = self.restored(restore).map_or(restore.directory.as_str(), |entry| entry.id.as_str());
                let what = format!("output that job {} has committed to {} would be written again", job.id, sink.place);
                return Err(Error::new(Code::DuplicateOutput, what)
                    .with_detail(format!("it was written after {name}"))
                    .with_hint(HINT));
            }
        }
        Ok(())
    }

    /// Returns the identity of a restore's snapshot. Commands of older releases record only its location, so the
    /// catalogue is used for those.
    pub(super) fn taken(&self, restore: &RestoreRecord) -> Option<Taken> {
        restore.taken.clone().or_else(|| {
            let SnapshotEntry { job, barrier, nonce, .. } = self.restored(restore)?;
            Some(Taken { job: job.clone(), barrier: *barrier, nonce: nonce.clone() })
        })
    }

    /// Returns the catalogue entry of a restore's snapshot, found by id or by directory.
    fn restored(&self, restore: &RestoreRecord) -> Option<&SnapshotEntry> {
        let by_directory = || self.snapshots.values().find(|entry| entry.directory == restore.directory);
        restore.snapshot.as_ref().and_then(|id| self.snapshots.get(id)).or_else(by_directory)
    }
}

/// Rejects resuming a job from a point that precedes its committed output, unless it allows duplicates.
pub(super) fn check_behind(job: &JobRecord, point: Option<(&SnapshotId, BarrierId)>) -> Result<()> {
    let Some(mark) = job.output.committed.as_ref().filter(|_| !job.allow_duplicates) else { return Ok(()) };
    if point.is_some_and(|(_, barrier)| barrier >= mark.barrier) {
        return Ok(());
    }
    let places: Vec<String> = job.committed_sinks().iter().map(|sink| sink.place.to_string()).collect();
    let from = point.map_or_else(|| "its starting point".to_owned(), |(snapshot, _)| snapshot.to_string());
    let what = format!("job {} would duplicate output that it has committed to {}", job.id, places.join(" and "));
    Err(Error::new(Code::DuplicateOutput, what)
        .with_detail(format!("its output is committed up to barrier {}, and {from} is older", mark.barrier))
        .with_hint(HINT))
}

const HINT: &str = "If consumers can tolerate duplicates, run the script from that snapshot with `weir run -s … \
     --allow-duplicates`.";

#[cfg(test)]
pub(super) mod tests;
