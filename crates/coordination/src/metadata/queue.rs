//! The queue of snapshots that wait because of a limit on concurrent snapshots. Checkpoints go first, and then jobs
//! take turns in round-robin order.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Error;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::quota::{QuotaDimension, QuotaExceeded, QuotaLevel};
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;

use super::eviction::Evictable;
use super::{Applied, Moment, SnapshotEntry, State};

impl State {
    /// Returns the queued snapshots, in the order in which they are admitted as capacity allows.
    pub fn queue(&self) -> Vec<&SnapshotEntry> {
        let mut waiting: Vec<&SnapshotEntry> = self.snapshots.queued().collect();
        let own_order =
            |entry: &SnapshotEntry| (entry.kind == SnapshotKind::Savepoint, entry.barrier, entry.id.clone());
        waiting.sort_by_key(|entry| own_order(entry));
        // Each job's nth snapshot goes in round n. Within a round, the least recently served job goes first.
        let mut rounds: BTreeMap<&JobId, (usize, Option<Moment>)> = BTreeMap::new();
        let mut order: Vec<_> = waiting
            .into_iter()
            .map(|entry| {
                let (round, served) = rounds.entry(&entry.job).or_insert_with(|| (0, self.last_served(&entry.job)));
                *round += 1;
                let savepoint = entry.kind == SnapshotKind::Savepoint;
                ((savepoint, *round, *served, entry.triggered(), &entry.id), entry)
            })
            .collect();
        order.sort_by_key(|(key, _)| *key);
        order.into_iter().map(|(_, entry)| entry).collect()
    }

    /// Returns a snapshot's one-based position in the queue, or `None` if it is not queued.
    pub fn queue_position(&self, snapshot: &SnapshotId) -> Option<usize> {
        self.queue().iter().position(|entry| entry.id == *snapshot).map(|place| place + 1)
    }

    /// Returns the limit that keeps a snapshot queued, or `None` if it is not queued.
    pub fn waits_for(&self, snapshot: &SnapshotId) -> Option<QuotaExceeded> {
        let entry = self.snapshots.get(snapshot).filter(|entry| entry.state == SnapshotState::Queued)?;
        self.full_level(entry)
    }

    /// Returns the first of the snapshot's levels that has reached its limit on snapshots in flight.
    pub(super) fn full_level(&self, entry: &SnapshotEntry) -> Option<QuotaExceeded> {
        entry.levels().into_iter().find_map(|level| {
            let limit = self.quotas.limits(&level).in_flight?;
            let used = self.in_flight_at(&level).count() as u64;
            let dimension = QuotaDimension::InFlight;
            (used >= limit).then_some(QuotaExceeded { level, dimension, limit, used, requested: 1 })
        })
    }

    /// Returns the snapshots that count towards a level's limit on snapshots in flight.
    pub(super) fn in_flight_at(&self, level: &QuotaLevel) -> impl Iterator<Item = &SnapshotId> {
        self.snapshots
            .at_level(level)
            .into_iter()
            .flat_map(|sums| &sums.in_flight)
            .filter(|id| !self.stalled.contains(*id))
    }

    pub(super) fn set_stalled(&mut self, snapshot: SnapshotId, is_stalled: bool) -> Applied {
        if is_stalled {
            self.stalled.insert(snapshot);
        } else {
            self.stalled.remove(&snapshot);
        }
        Applied::default()
    }

    /// Returns whether a snapshot that had stalled may write again. The `waiting` snapshots, which include it, write nothing.
    pub(crate) fn may_write_again(&self, entry: &SnapshotEntry, waiting: &BTreeSet<SnapshotId>) -> bool {
        let has_capacity = |level: &QuotaLevel| {
            let writing = self.in_flight_at(level).filter(|id| !waiting.contains(*id)).count() as u64;
            // Lowering a limit to zero does not affect a snapshot that is already admitted.
            self.quotas.limits(level).in_flight.is_none_or(|limit| writing < limit.max(1))
        };
        !self.stalled.contains(&entry.id) && entry.levels().iter().all(has_capacity)
    }

    /// Admits the queued snapshots for which there is capacity, or fails them if they now exceed another limit. Returns
    /// all that left the queue.
    pub(super) fn admit_queued(&mut self, now: Millis) -> Vec<SnapshotId> {
        let mut moved = Vec::new();
        let waiting: Vec<SnapshotId> = self.queue().into_iter().map(|entry| entry.id.clone()).collect();
        for id in waiting {
            let Some(entry) = self.snapshots.get(&id) else { continue };
            if self.full_level(entry).is_some() {
                continue;
            }
            let entry = entry.clone();
            let scope = if entry.evicts { Evictable::All } else { Evictable::Automatic };
            match self.check_running(&entry).and_then(|()| self.make_room(now, &entry, scope).map(drop)) {
                Ok(()) => self.begin(now, &id),
                Err(error) => self.fail(now, &id, error),
            }
            moved.push(id);
        }
        moved
    }

    /// Marks an admitted snapshot as in progress, and charges its estimated bytes.
    pub(super) fn begin(&mut self, now: Millis, snapshot: &SnapshotId) {
        if let Some(mut entry) = self.snapshots.get_mut(snapshot) {
            entry.follow(self.clock, now);
            entry.state = SnapshotState::InProgress;
            entry.started_at = Some(now);
            entry.charged_bytes = entry.estimate_bytes;
        }
    }

    /// Checks that the snapshot's attempt is still the job's current one.
    pub(super) fn check_running(&self, entry: &SnapshotEntry) -> Result<(), Error> {
        if entry.origin.is_some() {
            return Ok(());
        }
        let over = self.jobs.get(&entry.job).is_none_or(|job| job.state.is_terminal() || job.attempt != entry.attempt);
        if over {
            return Err(Error::fenced(format!("attempt {} of job {} has ended", entry.attempt, entry.job)));
        }
        Ok(())
    }

    /// Returns when a snapshot of the job was last admitted, or `None` if none was.
    fn last_served(&self, job: &JobId) -> Option<Moment> {
        let all = &self.snapshots.of_job(job)?.all;
        let admitted =
            all.iter().filter_map(|(_, id)| self.snapshots.get(id)).filter(|entry| entry.started_at.is_some());
        admitted.map(SnapshotEntry::admitted).max()
    }
}
