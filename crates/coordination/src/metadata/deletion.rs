//! The rules for deleting snapshots, and the record of past deletions.
//!
//! Invariants:
//!
//! - A snapshot is never marked for deletion, even with force, if a job would restart from it, a restore still needs
//!   it, or it is in flight.
//! - A pinned snapshot, or the last good snapshot of a job, is deleted only with force.
//! - The catalogue entry is removed after the files.

use std::collections::VecDeque;

use weir_types::ids::{JobId, SnapshotId};
use weir_types::quota::QuotaLevel;
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::command::{Applied, Reply};
use super::policy::ROTATION_RULES;
use super::{SnapshotEntry, State};

/// The maximum number of records of deleted snapshots. The oldest are dropped first.
const DELETED_MAX: usize = 1_000;
/// The maximum number of deletion records per job, so that one busy job cannot displace those of all others.
const DELETED_PER_JOB_MAX: usize = 100;

/// The initiator of a snapshot's deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deleter {
    /// A user, by the name that they gave; may be empty.
    User(String),
    /// The retention policy of this level.
    Policy(QuotaLevel),
    /// The snapshot was evicted for this savepoint.
    Eviction(SnapshotId),
    /// It was superseded, or its job ended.
    System,
}

/// The time and initiator of a snapshot's deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// When the snapshot was marked for deletion, after which nothing can refer to it.
    pub at: Millis,
    /// The initiator of the deletion.
    pub by: Deleter,
}

/// The record of a deleted snapshot. One is kept for every savepoint, and for checkpoints that a user deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedRecord {
    /// The snapshot's id.
    pub snapshot: SnapshotId,
    /// Checkpoint or savepoint.
    pub kind: SnapshotKind,
    /// The job.
    pub job: JobId,
    /// The job's name at the time.
    pub job_name: String,
    /// The snapshot's owner.
    pub owner: String,
    /// The namespace whose quotas applied.
    pub namespace: String,
    /// The snapshot's display name.
    pub name: Option<String>,
    /// The directory that held the snapshot's files.
    pub directory: String,
    /// Bytes of all of its files.
    pub bytes: u64,
    /// When it was triggered.
    pub triggered_at: Millis,
    /// Who deleted it, and when.
    pub deletion: Deletion,
    /// When the last file was deleted.
    pub removed_at: Millis,
}

/// The protections that apply to a deletion. A snapshot that is needed or in flight is always protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Care {
    /// A user requested the deletion. Pinned snapshots and the last good snapshot of a job are protected.
    Asked,
    /// A user forced the deletion.
    Forced,
    /// A policy or an eviction chose the snapshot. Like `Asked`, but jobs with the same name and namespace count as
    /// one. Otherwise a job that is resubmitted daily would leave an undeletable snapshot each day.
    Automatic,
}

impl DeletedRecord {
    /// Returns whether `text` is the snapshot's id, directory or name. If `namespace` is given, a name matches only
    /// within it.
    pub fn is_called(&self, text: &str, namespace: Option<&str>) -> bool {
        let is_named = self.name.as_deref() == Some(text) && namespace.is_none_or(|of| self.namespace == of);
        is_named || self.snapshot.as_str() == text || self.directory == text.trim_end_matches('/')
    }
}

impl State {
    /// Marks a snapshot for deletion at a user's request, after which nothing can ever refer to it.
    pub(super) fn mark_deleted(&mut self, now: Millis, snapshot: &SnapshotId, force: bool, by: Deleter) -> Reply {
        let entry = self.snapshots.get(snapshot).ok_or_else(|| no_snapshot(snapshot))?;
        if entry.state != SnapshotState::Deleting {
            self.check_deletable(entry, if force { Care::Forced } else { Care::Asked })?;
            self.mark(now, snapshot, by);
        }
        Ok(Applied { snapshot: Some(snapshot.clone()), ..Applied::default() })
    }

    /// Returns the error with which a user's request to delete a snapshot would be rejected now.
    pub fn deletion_refusal(&self, entry: &SnapshotEntry, force: bool) -> Option<Error> {
        self.check_deletable(entry, if force { Care::Forced } else { Care::Asked }).err()
    }

    /// Checks that a snapshot may be deleted under the protections of `care`.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, naming the holder or protection that prevents it.
    pub(super) fn check_deletable(&self, entry: &SnapshotEntry, care: Care) -> Result<()> {
        if matches!(entry.state, SnapshotState::Deleting | SnapshotState::Failed) {
            return Ok(());
        }
        self.check_unneeded(entry)?;
        let id = &entry.id;
        let refused = |what: String| Error::new(Code::FailedPrecondition, what);
        if care == Care::Forced {
            return Ok(());
        }
        if entry.annotations.pinned {
            return Err(refused(format!("snapshot {id} is pinned"))
                .with_hint(format!("Unpin it with `weir snapshots unpin {id}`, or use --force to delete it anyway.")));
        }
        // A claimed snapshot cannot be the last good one, because its claimant may delete it at any time.
        let claimed = |other: &SnapshotEntry| self.claimant(other).is_some();
        let last = match care {
            Care::Automatic => {
                let job = |entry: &SnapshotEntry| (entry.namespace.clone(), entry.charged_job_name().to_owned());
                let of = job(entry);
                last_good(self.snapshots.values().filter(|other| job(other) == of && !claimed(other)))
            }
            Care::Asked | Care::Forced => {
                last_good(self.snapshots_of(&entry.job).into_iter().filter(|other| !claimed(other)))
            }
        };
        if last.is_some_and(|last| last.id == *id) {
            let (what, effect) = if entry.is_verified() {
                ("verified", "would have no snapshot that is known to be intact")
            } else {
                ("completed", "could not be restored without it")
            };
            return Err(refused(format!("snapshot {id} is the last {what} snapshot of job {}", entry.taken_of()))
                .with_detail(format!("job {} ({}) {effect}", entry.taken_of(), entry.job_name))
                .with_hint("Use --force to delete it anyway."));
        }
        if let Some(job) = self.tables_stored_in(entry).filter(|_| self.rules >= ROTATION_RULES) {
            return Err(refused(format!("snapshot {id} has the rows of the materialized tables of job {}", job.id))
                .with_hint("Drop the tables, or use --force to delete it anyway."));
        }
        Ok(())
    }

    /// Rejects the deletion of a snapshot that is in flight or that a job needs, even if it is forced.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, naming any job that holds the snapshot.
    pub(super) fn check_unneeded(&self, entry: &SnapshotEntry) -> Result<()> {
        let refused = |what: String| Error::new(Code::FailedPrecondition, what);
        let id = &entry.id;
        if matches!(entry.state, SnapshotState::Queued | SnapshotState::InProgress) {
            return Err(refused(format!("snapshot {id} is still in progress"))
                .with_hint(format!("Cancel it with `weir snapshots cancel {id}`.")));
        }
        // An unrestorable checkpoint may still be the base of a checkpoint in flight.
        let in_flight = self.snapshots.of_job(&entry.job).is_some_and(|sums| !sums.in_flight.is_empty());
        if entry.kind == SnapshotKind::Checkpoint
            && (entry.fault().is_none() || in_flight)
            && self.jobs.get(&entry.job).is_some_and(|job| !job.state.is_terminal())
        {
            return Err(refused(format!("{id} is a checkpoint: its job deletes it automatically"))
                .with_hint("Set execution.checkpointing.num-retained to control how many are kept."));
        }
        if let Some(job) = self.claimant(entry) {
            return Err(refused(format!("snapshot {id} belongs to job {}, which has claimed it", job.id))
                .with_hint("That job deletes it once its checkpoints supersede it, or when it ends."));
        }
        let plan = self.jobs.get(&entry.job).and_then(|job| job.update.as_ref()?.plan.as_ref());
        if plan.and_then(|plan| plan.recipe.saved_state.as_ref()).is_some_and(|saved| saved.savepoint == *id) {
            return Err(refused(format!("a rollback of job {} reads snapshot {id}", entry.job))
                .with_hint("Wait for the rollback, or end it with `weir update JOB --cancel`."));
        }
        let holders = self.holders(id);
        if !holders.is_empty() {
            return Err(refused(format!("snapshot {id} is still needed"))
                .with_detail(holders.join("; "))
                .with_hint("Take another snapshot of that job, or end it, and try again."));
        }
        Ok(())
    }

    /// Marks an entry for deletion. The caller must have checked that no job needs it.
    pub(super) fn mark(&mut self, now: Millis, snapshot: &SnapshotId, by: Deleter) {
        if let Some(mut entry) = self.snapshots.get_mut(snapshot) {
            entry.state = SnapshotState::Deleting;
            entry.deletion = Some(Deletion { at: now, by });
        }
    }

    /// Removes the entry of a snapshot whose files have been deleted, drops its references to shared files, and records
    /// the deletion.
    pub(super) fn deleted(&mut self, now: Millis, snapshot: &SnapshotId) -> Applied {
        let marked = self.snapshots.get(snapshot).is_some_and(|entry| entry.state == SnapshotState::Deleting);
        let Some(entry) = marked.then(|| self.snapshots.remove(snapshot)).flatten() else { return Applied::default() };
        let unreferenced = self.shared.leave(&entry.job, snapshot, entry.account().as_ref());
        let applied = Applied {
            job: Some(entry.job.clone()),
            snapshot: Some(snapshot.clone()),
            unreferenced,
            ..Applied::default()
        };
        self.remember_deleted(now, entry);
        applied
    }

    fn remember_deleted(&mut self, now: Millis, entry: SnapshotEntry) {
        let job = entry.taken_of().clone();
        // Routine deletions of checkpoints are not recorded. That of a claimed savepoint is, because it once belonged
        // to a user.
        let come_and_go = entry.kind == SnapshotKind::Checkpoint;
        let is_told = |deletion: &Deletion| deletion.by != Deleter::System || !come_and_go;
        let Some(deletion) = entry.deletion.filter(is_told) else { return };
        if entry.failure.is_some() {
            return;
        }
        let records = &mut self.retention.deleted;
        drop_oldest(records, |record| record.job == job, DELETED_PER_JOB_MAX - 1);
        drop_oldest(records, |_| true, DELETED_MAX - 1);
        records.push_back(DeletedRecord {
            snapshot: entry.id,
            kind: entry.kind,
            job,
            job_name: entry.job_name,
            owner: entry.owner,
            namespace: entry.namespace,
            name: entry.annotations.name,
            directory: entry.directory,
            bytes: entry.bytes,
            triggered_at: entry.triggered_at,
            deletion,
            removed_at: now,
        });
    }
}

impl SnapshotEntry {
    /// Returns whether the snapshot has been fully read and found intact.
    pub fn is_verified(&self) -> bool {
        self.verified.as_ref().is_some_and(|verified| verified.damage.is_none())
    }
}

/// Returns the safest snapshot to restore among `counts`: the newest verified one, or else the newest completed one.
/// Snapshots that are known to be damaged or whose source records are gone are excluded.
pub(super) fn last_good<'a>(counts: impl Iterator<Item = &'a SnapshotEntry>) -> Option<&'a SnapshotEntry> {
    let is_good = |entry: &&SnapshotEntry| entry.fault().is_none();
    counts.filter(is_good).max_by_key(|entry| (entry.is_verified(), entry.ended(), entry.barrier))
}

/// Drops the oldest records that match `counts` until at most `max` of them remain.
fn drop_oldest(records: &mut VecDeque<DeletedRecord>, counts: impl Fn(&DeletedRecord) -> bool, max: usize) {
    let mut surplus = records.iter().filter(|record| counts(record)).count().saturating_sub(max);
    records.retain(|record| {
        let drop = surplus > 0 && counts(record);
        surplus -= usize::from(drop);
        !drop
    });
}

pub(super) fn no_snapshot(snapshot: &SnapshotId) -> Error {
    Error::not_found(format!("snapshot {snapshot} is not in the catalogue"))
        .with_hint("`weir snapshots list` shows all of them.")
}

#[cfg(test)]
mod tests {
    use weir_types::annotations::AnnotationChange;
    use weir_types::ids::{Nonce, RequestId};
    use weir_types::job::JobChange;
    use weir_types::snapshot::Verifier;

    use super::super::fixture::{change, delete, fail, job, reserve, run, run_claiming, savepoint, take};
    use super::super::{Command, State};
    use super::*;
    use crate::checkpoint::Trigger;

    fn pin(state: &mut State, snapshot: &SnapshotId, pinned: bool) {
        let change = AnnotationChange { pinned: Some(pinned), ..AnnotationChange::default() };
        let command = Command::Annotate { snapshot: snapshot.clone(), request: None, change };
        state.apply(Millis(1), command).unwrap();
    }

    fn verify(state: &mut State, snapshot: &SnapshotId, damage: Option<Error>) {
        let snapshot = snapshot.clone();
        let findings = u64::from(damage.is_some());
        state.apply(Millis(1), Command::Verified { snapshot, by: Verifier::Request, findings, damage }).unwrap();
    }

    /// Returns the message and detail of a rejected deletion.
    fn refusal(state: &mut State, snapshot: &SnapshotId, force: bool) -> String {
        let error = delete(state, 9, snapshot, force).unwrap_err();
        assert_eq!(error.code, Code::FailedPrecondition);
        format!("{}: {}", error.message, error.detail.unwrap_or_default())
    }

    #[test]
    fn snapshot_needed_by_a_running_job_cannot_be_force_deleted() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let first = take(&mut state, 2, 1, 1);
        for force in [false, true] {
            let refused = refusal(&mut state, &first, force);
            assert_eq!(refused, format!("snapshot {first} is still needed: job {} would restart from it", job(1)));
        }
        let under_way = reserve(&mut state, 3, 1, 2, Trigger::User);
        assert_eq!(refusal(&mut state, &under_way, true), format!("snapshot {under_way} is still in progress: "));
        assert_eq!(delete(&mut state, 9, &savepoint(1, 7), true).unwrap_err().code, Code::NotFound);
    }

    #[test]
    fn restored_snapshot_is_held_until_the_job_has_its_own() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let first = take(&mut state, 2, 1, 1);
        change(&mut state, 3, 1, JobChange::Finish);
        run(&mut state, 2, "clicks", Some(first.clone()));
        let refused = refusal(&mut state, &first, true);
        assert!(refused.contains(&format!("job {} was restored from it", job(2))), "{refused}");
        take(&mut state, 4, 2, 1);
        delete(&mut state, 5, &first, true).unwrap();
    }

    #[test]
    fn pinned_and_last_snapshots_take_force() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let first = take(&mut state, 2, 1, 1);
        let second = take(&mut state, 3, 1, 2);
        change(&mut state, 4, 1, JobChange::Finish);
        pin(&mut state, &first, true);
        assert_eq!(refusal(&mut state, &first, false), format!("snapshot {first} is pinned: "));
        pin(&mut state, &first, false);
        let last = refusal(&mut state, &second, false);
        assert!(
            last.starts_with(&format!("snapshot {second} is the last completed snapshot of job {}", job(1))),
            "{last}"
        );
        delete(&mut state, 5, &first, false).unwrap();
        delete(&mut state, 6, &second, true).unwrap();
        let entry = &state.snapshots[&second];
        let by = Deleter::User("ann".to_owned());
        assert_eq!((entry.state, &entry.deletion), (SnapshotState::Deleting, &Some(Deletion { at: Millis(6), by })));
    }

    #[test]
    fn the_last_verified_snapshot_is_the_last_good_one_even_if_newer_ones_are_not_verified() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let taken: Vec<_> = (1..=4).map(|number| take(&mut state, number, 1, number)).collect();
        change(&mut state, 5, 1, JobChange::Finish);
        verify(&mut state, &taken[0], None);
        verify(&mut state, &taken[1], None);
        verify(&mut state, &taken[3], Some(Error::new(Code::Corrupt, "a flipped bit")));
        let refused = refusal(&mut state, &taken[1], false);
        assert!(refused.contains("the last verified snapshot"), "{refused}");
        delete(&mut state, 6, &taken[0], false).unwrap();
        delete(&mut state, 6, &taken[2], false).unwrap();
        delete(&mut state, 6, &taken[3], false).unwrap();
    }

    #[test]
    fn a_deletion_is_remembered_once_its_files_are_gone_and_the_record_is_bounded() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        for number in 1..=DELETED_PER_JOB_MAX as u64 + 2 {
            let taken = take(&mut state, number, 1, number);
            if number > 1 {
                let before = savepoint(1, number - 1);
                delete(&mut state, number, &before, false).unwrap();
                assert!(state.retention.deleted.iter().all(|record| record.snapshot != before), "files are left");
                state.apply(Millis(number + 1), Command::Deleted { snapshot: before }).unwrap();
            }
            assert!(state.snapshots.contains_key(&taken));
        }
        let records = &state.retention.deleted;
        assert_eq!(records.len(), DELETED_PER_JOB_MAX);
        assert_eq!(records[0].snapshot, savepoint(1, 2), "the oldest was forgotten");
        let last = &records[DELETED_PER_JOB_MAX - 1];
        assert_eq!((last.deletion.at, last.removed_at, last.bytes), (Millis(102), Millis(103), 10));
    }

    #[test]
    fn a_claimed_savepoint_that_its_job_has_deleted_is_remembered() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let first = take(&mut state, 2, 1, 1);
        change(&mut state, 3, 1, JobChange::Finish);
        run_claiming(&mut state, 2, "clicks", first.clone());
        change(&mut state, 4, 2, JobChange::Finish);
        state.apply(Millis(5), Command::Deleted { snapshot: first.clone() }).unwrap();
        let told: Vec<_> =
            state.retention.deleted.iter().map(|record| (&record.snapshot, &record.deletion.by)).collect();
        assert_eq!(told, [(&first, &Deleter::System)]);
    }

    #[test]
    fn a_failed_snapshot_that_is_deleted_before_its_files_are_gone_is_charged_and_to_be_swept_until_then() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let failed = reserve(&mut state, 2, 1, 1, Trigger::User);
        let nonce = Nonce("1".to_owned());
        let failure = Error::new(Code::Timeout, "x");
        state.apply(Millis(3), Command::Abort { snapshot: failed.clone(), nonce, failure }).unwrap();
        delete(&mut state, 4, &failed, false).unwrap();
        let unswept: Vec<_> = state.unswept().map(|entry| &entry.id).collect();
        assert_eq!((unswept, state.usage(&QuotaLevel::Cluster).bytes), (vec![&failed], 10));
        state.apply(Millis(5), Command::Deleted { snapshot: failed }).unwrap();
        assert_eq!((state.unswept().count(), state.usage(&QuotaLevel::Cluster).bytes), (0, 0));
    }

    #[test]
    fn a_repeated_delete_is_answered_as_the_first_one_was() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let first = take(&mut state, 2, 1, 1);
        take(&mut state, 3, 1, 2);
        let delete = || Command::MarkDeleted {
            snapshot: first.clone(),
            request: Some(RequestId::new("r").unwrap()),
            force: false,
            by: Deleter::User(String::new()),
        };
        let answer = state.apply(Millis(4), delete()).unwrap();
        state.apply(Millis(5), Command::Deleted { snapshot: first.clone() }).unwrap();
        assert_eq!(state.apply(Millis(6), delete()).unwrap(), answer);
    }

    #[test]
    fn automatic_failures_never_push_out_those_that_users_asked_for() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let asked = fail(&mut state, 1, 1, 1, Trigger::User, Code::Timeout);
        for number in 2..200 {
            let code = if number % 2 == 0 { Code::Timeout } else { Code::Unavailable };
            fail(&mut state, number, 1, number, Trigger::Scheduled, code);
        }
        assert!(state.snapshots.contains_key(&asked));
        assert_eq!(state.snapshots.len(), 21, "twenty automatic ones, and the one asked for");
        let newest = fail(&mut state, 200, 1, 200, Trigger::Scheduled, Code::Unavailable);
        assert_eq!((state.snapshots.len(), state.snapshots[&newest].failures), (21, 2), "it fails like the one before");
    }
}
