//! Computes the usage of each quota level, and finds the snapshots that account for it.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::ids::JobId;
use weir_types::quota::{QuotaDimension, QuotaExceeded, QuotaLevel, QuotaLimits};
use weir_types::time::Millis;

use super::{Account, Clock, JobRecord, SharedRecord, SnapshotEntry, State};

/// The usage and limits of a quota level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The level.
    pub level: QuotaLevel,
    /// The limits in force.
    pub limits: QuotaLimits,
    /// The limits that were set explicitly for this level.
    pub set: QuotaLimits,
    /// The number of savepoints, including those in flight or being deleted.
    pub savepoints: u64,
    /// The number of completed checkpoints.
    pub retained_checkpoints: u64,
    /// The bytes charged, either stored or granted to snapshots in flight.
    pub bytes: u64,
    /// The part of `bytes` that is in files shared between checkpoints.
    pub shared_bytes: u64,
    /// The bytes that savepoints must leave free for the checkpoints of running jobs.
    pub checkpoint_reserve: u64,
    /// The number of snapshots in flight.
    pub in_flight: u64,
    /// The number of queued snapshots.
    pub queued: u64,
    /// When the newest savepoint was admitted.
    pub last_savepoint_at: Option<Millis>,
    /// When the oldest completed savepoint was admitted.
    pub oldest_savepoint_at: Option<Millis>,
    /// The number of task slots that jobs and queries have reserved.
    pub slots: u64,
    /// The number of jobs and queries that have not ended.
    pub running_jobs: u64,
    /// The number of declared objects, or `None` for a job level.
    pub declarations: Option<u64>,
    /// The usage of the dimensions that are not replicated. The caller adds it from the reports of other servers.
    pub reported: BTreeMap<QuotaDimension, u64>,
    /// The clock state with which these timestamps are interpreted.
    pub clock: Clock,
}

impl Usage {
    /// Returns the usage of one dimension, in its unit. The two time dimensions return the time since the newest
    /// savepoint and the age of the oldest, or `None` if there is no savepoint.
    pub fn used(&self, dimension: QuotaDimension, now: Millis) -> Option<u64> {
        match dimension {
            QuotaDimension::Savepoints => Some(self.savepoints),
            QuotaDimension::RetainedCheckpoints => Some(self.retained_checkpoints),
            QuotaDimension::Bytes => Some(self.bytes),
            QuotaDimension::InFlight => Some(self.in_flight),
            QuotaDimension::MinimumInterval => self.last_savepoint_at.map(|at| self.clock.since(now, at)),
            QuotaDimension::Age => self.oldest_savepoint_at.map(|at| self.clock.since(now, at)),
            QuotaDimension::Slots => Some(self.slots),
            QuotaDimension::RunningJobs => Some(self.running_jobs),
            QuotaDimension::Declarations => self.declarations,
            QuotaDimension::Partitions
            | QuotaDimension::StreamBytes
            | QuotaDimension::WalBytes
            | QuotaDimension::PinnedBytes
            | QuotaDimension::MemoryBytes
            | QuotaDimension::SpillBytes => self.reported.get(&dimension).copied(),
        }
    }

    /// Returns the limits that the usage exceeds.
    pub fn exceeded(&self, now: Millis) -> Vec<QuotaExceeded> {
        let exceeded = |dimension: QuotaDimension| {
            let limit = self.limits.get(dimension)?;
            let used = self.used(dimension, now)?;
            let over = used > limit && dimension != QuotaDimension::MinimumInterval;
            over.then(|| QuotaExceeded { level: self.level.clone(), dimension, limit, used, requested: 0 })
        };
        QuotaDimension::ALL.into_iter().filter_map(exceeded).collect()
    }
}

impl State {
    /// Returns the usage of a level.
    pub fn usage(&self, level: &QuotaLevel) -> Usage {
        let sums = self.snapshots.at_level(level);
        Usage {
            level: level.clone(),
            limits: self.quotas.limits(level),
            set: self.quotas.set.get(level).copied().unwrap_or_default(),
            savepoints: sums.map_or(0, |sums| sums.savepoints.len() as u64),
            retained_checkpoints: sums.map_or(0, |sums| sums.checkpoints),
            bytes: self.bytes_at(level),
            shared_bytes: saturated(self.shared_bytes_at(level)),
            checkpoint_reserve: self.checkpoint_reserve(level),
            in_flight: self.in_flight_at(level).count() as u64,
            queued: sums.map_or(0, |sums| sums.queued),
            last_savepoint_at: sums.and_then(|sums| sums.savepoints.last()).map(|((_, at), _)| *at),
            oldest_savepoint_at: self.oldest_savepoint(level, &[]),
            slots: self.slots_at(level),
            running_jobs: self.running_jobs_at(level).count() as u64,
            declarations: self.declared.count_at(level),
            reported: BTreeMap::new(),
            clock: self.clock,
        }
    }

    /// Returns the cluster level, and every level that is in use or has explicit limits.
    pub fn quota_levels(&self) -> BTreeSet<QuotaLevel> {
        let live = self.jobs.values().filter(|job| !job.state.is_terminal());
        let of_jobs = live.flat_map(|job| QuotaLevel::of(&job.namespace, &job.owner, &job.name));
        let of_declarations = self.declared.iter().flat_map(|(namespace, record)| {
            [QuotaLevel::Namespace(namespace.to_owned()), QuotaLevel::Owner(record.owner.clone())]
        });
        let of_artifacts = self.artifacts.iter().flat_map(|(key, record)| {
            [QuotaLevel::Namespace(key.namespace.clone()), QuotaLevel::Owner(record.owner.clone())]
        });
        let used = self.snapshots.levels().cloned().chain(of_jobs).chain(of_declarations).chain(of_artifacts);
        used.chain(self.quotas.set.keys().cloned()).chain([QuotaLevel::Cluster]).collect()
    }

    /// Returns up to `max` snapshots with the most bytes charged at a level, largest first.
    pub fn consumers(&self, level: &QuotaLevel, max: usize) -> Vec<&SnapshotEntry> {
        let covered = |entry: &&SnapshotEntry| entry.falls_under(level);
        let mut entries: Vec<_> = self.snapshots.values().filter(|e| e.charged_bytes > 0).filter(covered).collect();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.charged_bytes));
        entries.truncate(max);
        entries
    }

    /// Returns the limits that a level's current usage would exceed if `limits` were set. `None` means that the level's
    /// overrides are removed.
    pub fn would_exceed(&self, now: Millis, level: &QuotaLevel, limits: Option<QuotaLimits>) -> Vec<QuotaExceeded> {
        let limits = limits.unwrap_or_default().or(self.quotas.defaults.of(level));
        Usage { limits, ..self.usage(level) }.exceeded(now)
    }

    /// Returns the level and the limit for which a snapshot must release the `held` bytes of input that it retains. A
    /// snapshot that is pinned, or that a job needs, is exempt.
    pub fn exceeded_input_limit(
        &self,
        entry: &SnapshotEntry,
        dimension: QuotaDimension,
        held: u64,
    ) -> Option<(QuotaLevel, u64)> {
        let exceeded = entry.levels().into_iter().find_map(|level| {
            let limit = self.quotas.limits(&level).get(dimension).filter(|limit| held > *limit)?;
            Some((level, limit))
        })?;
        let is_protected = entry.annotations.pinned
            || self.snapshot_status(entry) == "COMMITTING"
            || !self.holders(&entry.id).is_empty();
        (!is_protected).then_some(exceeded)
    }

    /// Bytes that deleting a snapshot would free: its own, and those of the files that only it refers to.
    pub fn exclusive_bytes(&self, entry: &SnapshotEntry) -> u64 {
        entry.charged_bytes.saturating_add(self.shared.exclusive_bytes(&entry.job, &entry.id))
    }

    /// Returns the failed snapshots that are still charged, because the deletion of their files has not been confirmed.
    pub fn unswept(&self) -> impl Iterator<Item = &SnapshotEntry> {
        self.snapshots.values().filter(|entry| entry.is_unswept())
    }

    /// Returns the bytes charged at a level for its snapshots, their shared files and its artifacts.
    pub(super) fn bytes_at(&self, level: &QuotaLevel) -> u64 {
        let own = self.snapshots.at_level(level).map_or(0, |sums| sums.bytes);
        saturated(own + self.shared_bytes_at(level) + self.artifact_bytes_at(level))
    }

    fn shared_bytes_at(&self, level: &QuotaLevel) -> u128 {
        let charged = |(job, bytes, owed): (&JobId, u128, bool)| {
            let Some(record) = self.jobs.get(job) else { return 0 };
            // Only the checkpoints of ended jobs can be claimed.
            let ended = record.state.is_terminal();
            let claimed = ended && self.snapshots_of(job).iter().any(|entry| entry.claim.is_some());
            match owed || claimed {
                false if level.covers(&record.namespace, &record.owner, &record.name) => bytes,
                false => 0,
                true => {
                    let files = self.shared.of_job(job).filter(|(_, file)| self.is_charged_at(level, record, file));
                    files.map(|(_, file)| u128::from(file.bytes)).sum()
                }
            }
        };
        self.shared.jobs().map(charged).sum()
    }

    /// Returns whether a shared file is charged at a level: one of its referrers is charged there, or its last referrer
    /// was.
    fn is_charged_at(&self, level: &QuotaLevel, job: &JobRecord, file: &SharedRecord) -> bool {
        match &file.owed_by {
            Some(Account { owner, namespace, job_name }) => level.covers(namespace, owner, job_name),
            None if file.referrers.is_empty() => level.covers(&job.namespace, &job.owner, &job.name),
            None => {
                let referrers = file.referrers.iter().filter_map(|snapshot| self.snapshots.get(snapshot));
                referrers.into_iter().any(|entry| entry.falls_under(level))
            }
        }
    }

    /// Returns the additional bytes that a level would be charged if this snapshot were transferred to it.
    pub(super) fn bytes_moving_to(&self, level: &QuotaLevel, entry: &SnapshotEntry) -> u64 {
        let job = self.jobs.get(&entry.job);
        let files = self.shared.of_job(&entry.job).filter(|(_, file)| {
            file.referrers.contains(&entry.id) && !job.is_some_and(|job| self.is_charged_at(level, job, file))
        });
        files.fold(entry.charged_bytes, |sum, (_, file)| sum.saturating_add(file.bytes))
    }
}

fn saturated(bytes: u128) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
