//! Checks quotas to decide whether a snapshot may be taken and how many bytes it may write. Every rejection is the same
//! structured `QUOTA_EXCEEDED` error, wherever it is reported.
//!
//! Invariants:
//!
//! - The limits of all levels apply together.
//! - A snapshot is charged at all of its levels or at none.
//! - Limits are checked only on admission and on grants, so lowering a limit does not affect existing charges.

use std::collections::BTreeSet;

use weir_types::ids::{JobId, Nonce, SnapshotId};
use weir_types::quota::{QuotaDimension, QuotaExceeded, QuotaLevel, QuotaLimits};
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::deletion::Care;
use super::{Applied, JobRecord, Reply, SnapshotEntry, State};
use crate::checkpoint::Trigger;

/// The maximum number of savepoints listed in a hint.
const NAMED_MAX: usize = 3;

/// Selects the savepoints that a hint suggests deleting.
#[derive(Clone, Copy)]
enum Naming {
    /// The oldest first.
    Oldest,
    /// Those admitted before this time, oldest first.
    OlderThan(Millis),
    /// The largest first.
    Largest,
}

impl State {
    /// Sets or removes the limit overrides of a level.
    pub(super) fn set_quota(&mut self, level: QuotaLevel, limits: Option<QuotaLimits>) -> Reply {
        match limits.filter(|limits| *limits != QuotaLimits::default()) {
            Some(limits) => self.quotas.set.insert(level, limits),
            None => self.quotas.set.remove(&level),
        };
        Ok(Applied::default())
    }

    /// Raises a snapshot's total charge to `bytes`.
    pub(super) fn grant(&mut self, snapshot: &SnapshotId, nonce: &Nonce, bytes: u64) -> Reply {
        let entry = self.reservation(snapshot, nonce)?;
        match entry.state {
            SnapshotState::InProgress => {}
            SnapshotState::Queued => {
                let message = format!("snapshot {snapshot} is not admitted yet");
                return Err(Error::new(Code::FailedPrecondition, message));
            }
            SnapshotState::Completed | SnapshotState::Failed | SnapshotState::Deleting => {
                return Err(Error::fenced(format!("snapshot {snapshot} has ended")));
            }
        }
        let more = bytes.saturating_sub(entry.charged_bytes);
        if more > 0 {
            for level in entry.levels() {
                self.check_bytes(&level, entry, 0, more)?;
            }
            if let Some(mut entry) = self.snapshots.get_mut(snapshot) {
                entry.charged_bytes = bytes;
            }
        }
        Ok(Applied { snapshot: Some(snapshot.clone()), ..Applied::default() })
    }

    /// Checks that an uncharged snapshot fits within the limits, assuming that the `evicted` snapshots are deleted.
    /// Covers only the limits for which queueing would not help.
    pub(super) fn check_limits(&self, now: Millis, entry: &SnapshotEntry, evicted: &[SnapshotId]) -> Result<()> {
        for level in entry.levels() {
            let limits = self.quotas.limits(&level);
            if limits.in_flight == Some(0) {
                let dimension = QuotaDimension::InFlight;
                let facts = QuotaExceeded { level, dimension, limit: 0, used: 0, requested: 1 };
                return Err(facts
                    .into_error()
                    .with_hint("Raise the limit with `weir quota set`: the current limit allows no snapshots."));
            }
            match entry.kind {
                SnapshotKind::Savepoint => self.check_savepoint(now, entry, &level, &limits)?,
                SnapshotKind::Checkpoint => self.check_retained(&level, &limits, &entry.job)?,
            }
            let evicted = evicted.iter().filter_map(|id| self.snapshots.get(id));
            let evicted = evicted.filter(|entry| entry.falls_under(&level));
            let freed = evicted.fold(0, |sum: u64, entry| sum.saturating_add(entry.charged_bytes));
            self.check_bytes(&level, entry, freed, entry.estimate_bytes)?;
        }
        Ok(())
    }

    /// Returns the bytes that savepoints must leave free at a level. For each running job that takes checkpoints, this
    /// is the size of one full checkpoint, minus the bytes granted to its checkpoint in flight. The first checkpoint of
    /// an attempt is always full.
    pub fn checkpoint_reserve(&self, level: &QuotaLevel) -> u64 {
        let jobs = self.jobs.values().filter(|job| !job.state.is_terminal());
        let jobs = jobs.filter(|job| level.covers(&job.namespace, &job.owner, &job.name));
        jobs.fold(0, |sum: u64, job| {
            let in_flight = self.snapshots.of_job(&job.id).into_iter().flat_map(|sums| &sums.in_flight);
            let granted = in_flight
                .filter_map(|id| self.snapshots.get(id))
                .filter(|entry| entry.kind == SnapshotKind::Checkpoint)
                .fold(0, |sum: u64, entry| sum.saturating_add(entry.charged_bytes));
            sum.saturating_add(self.next_whole(job).saturating_sub(granted))
        })
    }

    /// Estimates the size of a job's next full checkpoint: the size of its latest snapshot plus the growth since the
    /// previous one. Returns 0 if the job takes no checkpoints.
    fn next_whole(&self, job: &JobRecord) -> u64 {
        let Some(sums) = self.snapshots.of_job(&job.id) else {
            return self.restored_bytes(&job.id).unwrap_or_default();
        };
        if job.graph.options.checkpoint_interval_ms.is_none() && sums.checkpoints.is_empty() {
            return 0;
        }
        let newest = sums.completed.last().and_then(|(_, id)| self.snapshots.get(id));
        let Some(newest) = newest else { return self.restored_bytes(&job.id).unwrap_or_default() };
        let growth = match newest.written_bytes < newest.bytes {
            // An incremental snapshot wrote only the changes, which bound the growth.
            true => newest.written_bytes,
            // The estimate of a full snapshot is the size of the previous one, or 0 if there was none.
            false if newest.estimate_bytes == 0 => 0,
            false => newest.bytes.saturating_sub(newest.estimate_bytes),
        };
        newest.bytes.saturating_add(growth)
    }

    /// Bytes of the snapshot that a job was restored from, if the catalogue has it.
    fn restored_bytes(&self, job: &JobId) -> Option<u64> {
        let restore = self.jobs.get(job)?.restore.as_ref()?;
        Some(self.snapshots.get(restore.snapshot.as_ref()?)?.bytes)
    }

    /// Estimates the bytes that a job's next snapshot will write. An incremental checkpoint is assumed to write as much
    /// as the last checkpoint did. A savepoint, or a checkpoint without a base, writes the whole state.
    pub fn estimate(&self, job: &JobId, kind: SnapshotKind) -> u64 {
        let last = |of: &super::catalogue::ByBarrier| of.last().and_then(|(_, id)| self.snapshots.get(id));
        let sums = self.snapshots.of_job(job);
        let own = match kind {
            SnapshotKind::Checkpoint => {
                // A new attempt may be unable to reuse the files that it has restored.
                let attempt = self.jobs.get(job).map(|record| record.attempt);
                let base = self.base_of_next(job).filter(|base| Some(base.attempt) == attempt);
                let is_base = |entry: &SnapshotEntry| base.is_some_and(|base| base.id == entry.id);
                let last = sums.and_then(|sums| last(&sums.checkpoints));
                last.map(|entry| if is_base(entry) { entry.written_bytes } else { entry.bytes })
            }
            SnapshotKind::Savepoint => sums.and_then(|sums| last(&sums.completed)).map(|entry| entry.bytes),
        };
        own.or_else(|| self.restored_bytes(job)).unwrap_or_default()
    }

    fn check_savepoint(
        &self,
        now: Millis,
        entry: &SnapshotEntry,
        level: &QuotaLevel,
        limits: &QuotaLimits,
    ) -> Result<()> {
        let Some(sums) = self.snapshots.at_level(level) else {
            return check(level, QuotaDimension::Savepoints, limits.savepoints, 0, 1)
                .map_err(|error| self.name_deletable(error, level, &entry.namespace, Naming::Oldest));
        };
        let is_limited = limits.savepoints.or(limits.age_ms).is_some();
        let rotated = if is_limited { self.rotated_savepoints(now, entry) } else { Vec::new() };
        let replaced = rotated
            .iter()
            .copied()
            .chain(self.replaced_savepoint(entry))
            .filter(|replaced| replaced.falls_under(level));
        let replaced: BTreeSet<_> = replaced.map(|replaced| &replaced.id).collect();
        let counted = sums.savepoints.len().saturating_sub(replaced.len()) as u64;
        check(level, QuotaDimension::Savepoints, limits.savepoints, counted, 1)
            .map_err(|error| self.name_deletable(error, level, &entry.namespace, Naming::Oldest))?;
        if let (Some(limit), Some(((_, last), _))) = (limits.minimum_interval_ms, sums.savepoints.last())
            && self.clock.since(now, *last) < limit
            && limit != QuotaLimits::UNLIMITED
            && !(self.rules >= 1 && matches!(entry.trigger, Trigger::Stop(_)))
        {
            let level = level.clone();
            let dimension = QuotaDimension::MinimumInterval;
            let used = self.clock.since(now, *last);
            let hint = format!("Try again in {} ms.", limit - used);
            let facts = QuotaExceeded { level, dimension, limit, used, requested: 0 };
            return Err(facts.into_error().with_hint(hint));
        }
        if let (Some(limit), Some(oldest)) = (limits.age_ms, self.oldest_savepoint(level, &rotated))
            && self.clock.since(now, oldest) > limit
        {
            let at = level.clone();
            let dimension = QuotaDimension::Age;
            let used = self.clock.since(now, oldest);
            let error = QuotaExceeded { level: at, dimension, limit, used, requested: 0 }.into_error();
            let since = Millis(now.0.saturating_sub(limit));
            return Err(self.name_deletable(error, level, &entry.namespace, Naming::OlderThan(since)));
        }
        Ok(())
    }

    /// Returns the savepoint that a rollback reads, if `entry` is the rollback's own. It cannot be evicted yet, and would
    /// otherwise block the only way back.
    fn replaced_savepoint(&self, entry: &SnapshotEntry) -> Option<&SnapshotEntry> {
        let plan = self.jobs.get(&entry.job)?.update.as_ref()?.plan.as_ref()?;
        let saved = plan.recipe.saved_state.as_ref().filter(|_| entry.trigger == Trigger::Update)?;
        self.snapshots.get(&saved.savepoint)
    }

    /// When the oldest completed savepoint of a level was admitted, apart from the `ignored` ones.
    pub(super) fn oldest_savepoint(&self, level: &QuotaLevel, ignored: &[&SnapshotEntry]) -> Option<Millis> {
        let savepoints = &self.snapshots.at_level(level)?.savepoints;
        let complete = |id: &SnapshotId| self.snapshots.get(id).is_some_and(|e| e.state == SnapshotState::Completed);
        savepoints
            .iter()
            .find(|(_, id)| complete(id) && ignored.iter().all(|entry| entry.id != *id))
            .map(|((_, at), _)| *at)
    }

    /// Checks the limit on retained checkpoints, as if all checkpoints in flight had completed and retired those that
    /// they supersede.
    fn check_retained(&self, level: &QuotaLevel, limits: &QuotaLimits, job: &JobId) -> Result<()> {
        let Some(limit) = limits.retained_checkpoints else { return Ok(()) };
        let sums = self.snapshots.at_level(level);
        let checkpoint = |id: &&SnapshotId| {
            self.snapshots.get(*id).filter(|entry| entry.kind == SnapshotKind::Checkpoint).map(|entry| &entry.job)
        };
        let others: Vec<&JobId> =
            sums.iter().flat_map(|sums| &sums.in_flight).filter_map(|id| checkpoint(&id)).collect();
        let retired: usize = others
            .iter()
            .copied()
            .chain(Some(job).filter(|job| !others.contains(job)))
            .map(|job| {
                let mut superseded = self.superseded_by_next(job);
                if self.rules >= 7 {
                    let inherited = self.predecessors(job).flat_map(|predecessor| self.superseded(predecessor, 0));
                    let is_counted = |id: &SnapshotId| self.snapshots.get(id).is_some_and(|it| it.falls_under(level));
                    superseded.extend(inherited.filter(is_counted));
                }
                superseded.iter().filter(|id| checkpoint(id).is_some() && !self.is_needed_by_others(id, job)).count()
            })
            .sum();
        let kept = sums.map_or(0, |sums| sums.checkpoints) + others.len() as u64;
        let used = kept.saturating_sub(retired as u64);
        check(level, QuotaDimension::RetainedCheckpoints, Some(limit), used, 1).map_err(|error| {
            error.with_hint("Raise the limit with `weir quota set`, or lower execution.checkpointing.num-retained.")
        })
    }

    fn check_bytes(&self, level: &QuotaLevel, entry: &SnapshotEntry, freed: u64, requested: u64) -> Result<()> {
        let Some(limit) = self.quotas.limits(level).bytes else { return Ok(()) };
        let reserve = match entry.kind {
            SnapshotKind::Checkpoint => 0,
            SnapshotKind::Savepoint => self.checkpoint_reserve(level),
        };
        let used = self.bytes_at(level).saturating_sub(freed);
        check(level, QuotaDimension::Bytes, Some(limit.saturating_sub(reserve)), used, requested).map_err(|error| {
            let error = match (&error.detail, reserve) {
                (Some(detail), 1..) => {
                    let detail =
                        format!("{detail}: {limit} minus {reserve} reserved for the checkpoints of running jobs");
                    error.with_detail(detail)
                }
                _ => error,
            };
            self.name_deletable(error, level, &entry.namespace, Naming::Largest)
        })
    }

    /// Adds a hint that lists savepoints of the level that could be deleted to free quota. It names only those of
    /// `namespace`, because the viewers of that namespace can read the error.
    fn name_deletable(&self, error: Error, level: &QuotaLevel, namespace: &str, naming: Naming) -> Error {
        let savepoints = self.snapshots.at_level(level).into_iter().flat_map(|sums| &sums.savepoints);
        let complete = savepoints
            .filter_map(|(_, id)| self.snapshots.get(id))
            .filter(|entry| entry.state == SnapshotState::Completed);
        let mut candidates: Vec<&SnapshotEntry> = complete.collect();
        match naming {
            Naming::Oldest => {}
            Naming::OlderThan(since) => candidates.retain(|entry| entry.admitted_at() < since),
            Naming::Largest => candidates.sort_by_key(|entry| std::cmp::Reverse(entry.charged_bytes)),
        }
        let has_foreign = candidates.iter().any(|entry| entry.namespace != namespace);
        candidates.retain(|entry| entry.namespace == namespace);
        let mut named = Vec::new();
        let mut held = None;
        for entry in candidates {
            match self.check_deletable(entry, Care::Asked) {
                Ok(()) => named.push(entry.id.as_str()),
                Err(reason) => held = held.or(Some(reason)),
            }
            if named.len() == NAMED_MAX {
                break;
            }
        }
        if named.is_empty() && has_foreign {
            return error.with_hint("Delete savepoints in other namespaces, or raise the limit with `weir quota set`.");
        }
        if named.is_empty() {
            let why = held.map_or_else(String::new, |Error { message, detail, .. }| match detail {
                Some(detail) => format!(" ({message}: {detail})"),
                None => format!(" ({message})"),
            });
            return error.with_hint(format!(
                "No savepoint of {level} can be deleted now{why}; raise the limit with `weir quota set`."
            ));
        }
        error.with_hint(format!(
            "Delete unneeded snapshots with `weir snapshots delete`, for example {}.",
            named.join(", ")
        ))
    }
}

fn check(level: &QuotaLevel, dimension: QuotaDimension, limit: Option<u64>, used: u64, requested: u64) -> Result<()> {
    match limit {
        Some(limit) if used.saturating_add(requested) > limit => {
            Err(QuotaExceeded { level: level.clone(), dimension, limit, used, requested }.into_error())
        }
        _ => Ok(()),
    }
}
