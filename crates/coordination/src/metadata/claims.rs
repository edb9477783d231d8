//! Tracks the users and the owner of each snapshot: jobs that would restart from it, restores in progress, and claims.
//!
//! Invariants:
//!
//! - A restore holds its snapshot from the log entry that creates the job until the job has a snapshot of its own or
//!   ends.
//! - A claim is part of that same entry. It transfers the snapshot and its charges to the job, either at all quota
//!   levels or at none.
//! - A snapshot that is held is neither claimed nor deleted.
//! - No snapshot is claimed by two running jobs.

use weir_types::ids::{JobId, SnapshotId};
use weir_types::quota::{QuotaDimension, QuotaLevel};
use weir_types::restore::{ClaimMode, QuotaNeed};
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::deletion::{Deleter, no_snapshot};
use super::{Account, JobRecord, RestoreRecord, SnapshotEntry, State};

/// A snapshot's new owner: a job that was restored from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The job.
    pub job: JobId,
    /// The job's name, under which the claimed snapshot is charged.
    pub job_name: String,
    /// The time of the claim.
    pub at: Millis,
}

/// Why a job needs a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// It is the job's recovery point.
    Restart,
    /// The job was restored from the snapshot, and has none of its own yet.
    Restore,
    /// A suspended table of the job is read from it.
    SuspendedTable,
    /// The job's shadows receive the rows that it stores.
    Seeds,
}

impl SnapshotEntry {
    /// Returns the job name that the snapshot is charged to: that of the claiming job if there is one, otherwise that
    /// of its own job.
    pub fn charged_job_name(&self) -> &str {
        self.claim.as_ref().map_or(&self.job_name, |claim| &claim.job_name)
    }

    /// Returns the quota levels that the snapshot is charged to.
    pub fn levels(&self) -> [QuotaLevel; 4] {
        QuotaLevel::of(&self.namespace, &self.owner, self.charged_job_name())
    }

    /// Returns the account that a claimed snapshot is charged to, or `None` if it is not claimed.
    pub(super) fn account(&self) -> Option<Account> {
        let Claim { job_name, .. } = self.claim.as_ref()?;
        let owner = self.owner.clone();
        let namespace = self.namespace.clone();
        let job_name = job_name.clone();
        Some(Account { owner, namespace, job_name })
    }

    /// Returns whether the snapshot is charged to this level.
    pub(super) fn falls_under(&self, level: &QuotaLevel) -> bool {
        level.covers(&self.namespace, &self.owner, self.charged_job_name())
    }
}

impl State {
    /// Returns a description of each job that needs a snapshot.
    pub fn holders(&self, snapshot: &SnapshotId) -> Vec<String> {
        let holder = |(job, need): (&JobRecord, Need)| match need {
            Need::Restart => format!("job {} would restart from it", job.id),
            Need::Restore => format!("job {} was restored from it and has no snapshot of its own yet", job.id),
            Need::Seeds => format!("job {} builds materialized tables from it", job.id),
            Need::SuspendedTable => format!("a suspended materialized table of job {} is read from it", job.id),
        };
        self.needs(snapshot).into_iter().map(holder).collect()
    }

    /// Whether a job other than this one needs a snapshot.
    pub(super) fn is_needed_by_others(&self, snapshot: &SnapshotId, job: &JobId) -> bool {
        self.needs(snapshot).into_iter().any(|(needing, _)| needing.id != *job)
    }

    fn needs(&self, snapshot: &SnapshotId) -> Vec<(&JobRecord, Need)> {
        let running = |job: &&JobRecord| !job.state.is_terminal();
        let own = self.snapshots.get(snapshot).and_then(|entry| self.jobs.get(&entry.job)).filter(running);
        let seeded = own.filter(|job| self.may_seed_from(job, snapshot)).map(|job| (job, Need::Seeds));
        let own = own.filter(|job| self.recovery_point(&job.id).is_some_and(|entry| entry.id == *snapshot));
        let restores = |job: &&JobRecord| {
            job.restore.as_ref().is_some_and(|restore| restore.snapshot.as_ref() == Some(snapshot))
                && self.recovery_point(&job.id).is_none()
                && self.snapshots.get(snapshot).is_some_and(|entry| entry.fault().is_none())
        };
        let restored = self.jobs.values().filter(running).filter(restores);
        let showing = self.jobs.values().filter(|job| job.table_suspensions().any(|(_, id)| id == snapshot));
        let others = restored.map(|job| (job, Need::Restore)).chain(showing.map(|job| (job, Need::SuspendedTable)));
        own.map(|job| (job, Need::Restart)).into_iter().chain(others).chain(seeded).collect()
    }

    /// Returns whether an attempt that seeds in the background may have started from one of the job's own snapshots. An attempt
    /// starts from the last snapshot of an earlier one, and some of its subtasks can outlast later attempts.
    fn may_seed_from(&self, job: &JobRecord, snapshot: &SnapshotId) -> bool {
        let update = job.update.as_ref().filter(|update| update.state == super::UpdateState::Rebuilding);
        if !update.and_then(|update| update.plan.as_ref()).is_some_and(|plan| plan.recipe.seeds_in_background) {
            return false;
        }
        let Some(entry) = self.snapshots.get(snapshot) else { return false };
        let of_attempt = self.snapshots_of_version(job).filter(|other| other.attempt == entry.attempt);
        of_attempt.map(|other| other.barrier).max() == Some(entry.barrier)
    }

    /// Returns the job that has claimed a snapshot, unless that job has ended. After a job fails, its claimed snapshot,
    /// like its checkpoints, remains with the owner and quota levels that it is charged to.
    pub fn claimant(&self, entry: &SnapshotEntry) -> Option<&JobRecord> {
        let job = self.jobs.get(&entry.claim.as_ref()?.job)?;
        (!job.state.is_terminal()).then_some(job)
    }

    /// Returns the snapshots that a job deletes automatically when they are superseded: its checkpoints, newest first,
    /// followed by its claimed snapshot.
    pub(super) fn retirable<'a>(&'a self, job: &'a JobId) -> impl Iterator<Item = SnapshotId> + 'a {
        let checkpoints = self.snapshots.of_job(job).into_iter().flat_map(|sums| sums.checkpoints.iter().rev());
        let claimed = self.jobs.get(job).and_then(|job| job.restore.as_ref()?.snapshot.as_ref());
        let claimed = claimed.and_then(|snapshot| self.snapshots.get(snapshot)).filter(|entry| {
            entry.state == SnapshotState::Completed && entry.claim.as_ref().is_some_and(|claim| claim.job == *job)
        });
        checkpoints.map(|(_, id)| id.clone()).chain(claimed.map(|entry| entry.id.clone()))
    }

    /// Marks a job's superseded snapshots for deletion, keeping the newest `retained` and any that a job still needs.
    /// Returns the marked snapshots.
    pub(super) fn retire(&mut self, now: Millis, job: &JobId, retained: usize) -> Vec<SnapshotId> {
        let mut superseded = self.superseded(job, retained);
        superseded.retain(|id| self.needs(id).is_empty());
        for id in &superseded {
            self.mark(now, id, Deleter::System);
        }
        superseded
    }

    /// Releases the snapshot that a job was restored from, once the job has its own snapshot or has ended. If another
    /// job owns that snapshot and would have deleted it by now, it is marked for deletion.
    pub(super) fn let_go(&mut self, now: Millis, job: &JobId) -> Vec<SnapshotId> {
        let restored = self.jobs.get(job).and_then(|job| job.restore.as_ref()?.snapshot.as_ref());
        let Some(entry) = restored.and_then(|snapshot| self.snapshots.get(snapshot)) else { return Vec::new() };
        let owner = match (&entry.claim, entry.kind) {
            (Some(claim), _) => &claim.job,
            (None, SnapshotKind::Checkpoint) => &entry.job,
            (None, SnapshotKind::Savepoint) => return Vec::new(),
        };
        match self.jobs.get(owner).filter(|owner| owner.id != *job) {
            Some(owner) if owner.leaves_checkpoints() => Vec::new(),
            Some(owner) => {
                let retained = if owner.state.is_terminal() { 0 } else { owner.checkpoints_retained() };
                let owner = owner.id.clone();
                self.retire(now, &owner, retained)
            }
            None => Vec::new(),
        }
    }

    /// Checks that a job may be restored from a snapshot in the requested claim mode, ignoring quotas.
    ///
    /// # Errors
    /// `NOT_FOUND` if the snapshot does not exist. `FAILED_PRECONDITION` if it cannot be restored or claimed, naming
    /// any job that holds it.
    pub fn check_restore(&self, restore: &RestoreRecord) -> Result<()> {
        let refused = |what: String| Error::new(Code::FailedPrecondition, what);
        let Some(id) = &restore.snapshot else {
            if restore.claim == ClaimMode::NoClaim {
                return Ok(());
            }
            return Err(refused(format!("{:?} is not in the catalogue, and cannot be claimed", restore.directory))
                .with_hint("Import it with `weir snapshots import`, or restore with --claim-mode no-claim."));
        };
        let entry = self.snapshots.get(id).ok_or_else(|| no_snapshot(id))?;
        if entry.state != SnapshotState::Completed {
            return Err(refused(format!("snapshot {id} cannot be restored any more"))
                .with_detail(format!("it is {}", entry.state)));
        }
        entry.check_restorable()?;
        if restore.claim == ClaimMode::NoClaim {
            return Ok(());
        }
        if let Some(job) = self.claimant(entry) {
            return Err(refused(format!("snapshot {id} is already claimed"))
                .with_detail(format!("job {} owns it", job.id))
                .with_hint("Restore with --claim-mode no-claim, or from another snapshot."));
        }
        let own_runs = self.jobs.get(&entry.job).is_some_and(|job| !job.state.is_terminal());
        if entry.kind == SnapshotKind::Checkpoint && own_runs {
            return Err(refused(format!("{id} is a checkpoint of a running job and cannot be claimed"))
                .with_detail(format!("job {} owns it", entry.job))
                .with_hint("Restore with --claim-mode no-claim, or end that job first."));
        }
        let holders = self.holders(id);
        if !holders.is_empty() {
            return Err(refused(format!("snapshot {id} is still needed, and cannot be claimed"))
                .with_detail(holders.join("; "))
                .with_hint("Restore with --claim-mode no-claim, or take another snapshot of that job first."));
        }
        if entry.annotations.pinned {
            return Err(refused(format!("snapshot {id} is pinned, and cannot be claimed"))
                .with_hint(format!("Unpin it with `weir snapshots unpin {id}`.")));
        }
        Ok(())
    }

    /// Returns the quota that a restore needs at the new job's `levels`. A claim immediately needs whatever is not yet
    /// charged to a level, and the first checkpoint later needs `bytes`. A dimension is listed only if it has a limit
    /// or the claim transfers a charge.
    pub fn restore_needs(
        &self,
        now: Millis,
        restore: &RestoreRecord,
        levels: &[QuotaLevel],
        bytes: u64,
    ) -> Vec<QuotaNeed> {
        let entry = restore.snapshot.as_ref().and_then(|snapshot| self.snapshots.get(snapshot));
        let claimed = entry.filter(|_| restore.claim == ClaimMode::Claim);
        let mut needs = Vec::new();
        for level in levels {
            let usage = self.usage(level);
            let limits = self.quotas.limits(level);
            let moved = claimed.filter(|entry| !entry.falls_under(level));
            let one_if = |kind| u64::from(moved.is_some_and(|entry| entry.kind == kind));
            let is_savepoint = moved.is_some_and(|entry| entry.kind == SnapshotKind::Savepoint);
            // A savepoint must leave enough quota for the checkpoints of running jobs.
            let reserve = if is_savepoint { usage.checkpoint_reserve } else { 0 };
            let age = moved.filter(|_| is_savepoint).map_or(0, |entry| self.clock.since(now, entry.admitted_at()));
            let mut need = |dimension, limit: Option<u64>, used, at_once, first_checkpoint| {
                if (limit.is_some() && (at_once > 0 || first_checkpoint > 0))
                    || (at_once > 0 && dimension != QuotaDimension::Age)
                {
                    needs.push(QuotaNeed { level: level.clone(), dimension, limit, used, at_once, first_checkpoint });
                }
            };
            need(QuotaDimension::Savepoints, limits.savepoints, usage.savepoints, one_if(SnapshotKind::Savepoint), 0);
            let limit = limits.retained_checkpoints;
            let used = usage.retained_checkpoints;
            need(QuotaDimension::RetainedCheckpoints, limit, used, one_if(SnapshotKind::Checkpoint), 1);
            let limit = limits.bytes;
            let moved = moved.map_or(0, |entry| self.bytes_moving_to(level, entry));
            need(QuotaDimension::Bytes, limit.map(|limit| limit.saturating_sub(reserve)), usage.bytes, moved, bytes);
            need(QuotaDimension::Age, limits.age_ms, 0, age, 0);
        }
        needs
    }

    /// Transfers a snapshot to a new job. The caller must have checked that it may be claimed.
    ///
    /// # Errors
    /// `QUOTA_EXCEEDED` if the snapshot exceeds a limit at the job's levels. Nothing is changed in that case.
    pub(super) fn claim(
        &mut self,
        now: Millis,
        restore: &RestoreRecord,
        claim: Claim,
        owner: &str,
        namespace: &str,
    ) -> Result<()> {
        let Some(snapshot) = &restore.snapshot else { return Ok(()) };
        let levels = QuotaLevel::of(namespace, owner, &claim.job_name);
        let needs = self.restore_needs(now, restore, &levels, 0);
        needs.iter().find_map(crate::restore::over_quota).map_or(Ok(()), Err)?;
        if let Some(mut entry) = self.snapshots.get_mut(snapshot) {
            (entry.owner, entry.namespace) = (owner.to_owned(), namespace.to_owned());
            entry.claim = Some(claim);
        }
        Ok(())
    }
}
