//! The catalogue of snapshots, with totals per job and per quota level so that admission never has to scan it.
//!
//! Invariant: the totals always match the entries, because an entry changes only through [`Catalogue::insert`],
//! [`Catalogue::get_mut`] and [`Catalogue::remove`]. The totals are derived and are never persisted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use weir_types::ids::{BarrierId, JobId, SnapshotId};
use weir_types::quota::QuotaLevel;
use weir_types::snapshot::{SnapshotKind, SnapshotState};

use super::{Moment, SnapshotEntry};

/// Snapshots in the order of their barriers.
pub(super) type ByBarrier = BTreeSet<(BarrierId, SnapshotId)>;

/// All snapshot entries by id. Dereferences to a read-only map.
#[derive(Clone, Debug, Default)]
pub struct Catalogue {
    entries: BTreeMap<SnapshotId, SnapshotEntry>,
    index: Index,
}

/// The totals and indexes derived from the entries.
#[derive(Clone, Debug, Default)]
struct Index {
    jobs: BTreeMap<JobId, JobSums>,
    levels: BTreeMap<QuotaLevel, LevelSums>,
    queued: BTreeSet<SnapshotId>,
    /// The path `<directory>/<id>` of each completed snapshot.
    places: BTreeSet<String>,
}

/// The snapshots of one job.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct JobSums {
    /// All snapshots of the job.
    pub(super) all: ByBarrier,
    /// The completed checkpoints and savepoints.
    pub(super) completed: ByBarrier,
    /// The completed checkpoints.
    pub(super) checkpoints: ByBarrier,
    /// The snapshots in flight.
    pub(super) in_flight: BTreeSet<SnapshotId>,
}

/// The snapshots of one quota level.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LevelSums {
    /// The savepoints that count against the quota, by admission time: those in flight, completed, or being deleted for
    /// a reason other than eviction.
    pub(super) savepoints: BTreeSet<(Moment, SnapshotId)>,
    /// The number of completed checkpoints.
    pub(super) checkpoints: u64,
    /// The snapshots in flight.
    pub(super) in_flight: BTreeSet<SnapshotId>,
    /// The number of queued snapshots.
    pub(super) queued: u64,
    /// The bytes charged to the entries, excluding shared files.
    pub(super) bytes: u128,
}

/// A guard for modifying an entry. It updates the totals when it is dropped.
pub(super) struct EntryMut<'a> {
    entry: &'a mut SnapshotEntry,
    index: &'a mut Index,
}

impl Catalogue {
    /// Inserts an entry, replacing any with the same id.
    pub(super) fn insert(&mut self, entry: SnapshotEntry) {
        self.remove(&entry.id.clone());
        self.index.count(&entry, true);
        self.entries.insert(entry.id.clone(), entry);
    }

    /// Returns a guard for modifying an entry.
    pub(super) fn get_mut(&mut self, snapshot: &SnapshotId) -> Option<EntryMut<'_>> {
        let entry = self.entries.get_mut(snapshot)?;
        self.index.count(entry, false);
        Some(EntryMut { entry, index: &mut self.index })
    }

    /// Removes an entry.
    pub(super) fn remove(&mut self, snapshot: &SnapshotId) -> Option<SnapshotEntry> {
        let entry = self.entries.remove(snapshot)?;
        self.index.count(&entry, false);
        Some(entry)
    }

    /// Returns the totals of a job, or `None` if it has no entries.
    pub(super) fn of_job(&self, job: &JobId) -> Option<&JobSums> {
        self.index.jobs.get(job)
    }

    /// Returns the totals of a quota level, or `None` if no entry counts towards them.
    pub(super) fn at_level(&self, level: &QuotaLevel) -> Option<&LevelSums> {
        self.index.levels.get(level)
    }

    /// Returns every quota level that has totals.
    pub(super) fn levels(&self) -> impl Iterator<Item = &QuotaLevel> {
        self.index.levels.keys()
    }

    /// Returns whether a completed snapshot is stored in or below a directory.
    pub fn has_complete_below(&self, directory: &str) -> bool {
        let below = format!("{}/", directory.trim_end_matches('/'));
        self.index.places.range(below.clone()..).next().is_some_and(|place| place.starts_with(&below))
    }

    /// Returns the queued snapshots, in no particular order.
    pub(super) fn queued(&self) -> impl Iterator<Item = &SnapshotEntry> {
        self.index.queued.iter().filter_map(|id| self.entries.get(id))
    }
}

impl Deref for Catalogue {
    type Target = BTreeMap<SnapshotId, SnapshotEntry>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

impl PartialEq for Catalogue {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl FromIterator<SnapshotEntry> for Catalogue {
    fn from_iter<I: IntoIterator<Item = SnapshotEntry>>(entries: I) -> Self {
        let mut catalogue = Self::default();
        entries.into_iter().for_each(|entry| catalogue.insert(entry));
        catalogue
    }
}

impl Deref for EntryMut<'_> {
    type Target = SnapshotEntry;

    fn deref(&self) -> &SnapshotEntry {
        self.entry
    }
}

impl DerefMut for EntryMut<'_> {
    fn deref_mut(&mut self) -> &mut SnapshotEntry {
        self.entry
    }
}

impl Drop for EntryMut<'_> {
    fn drop(&mut self) {
        self.index.count(self.entry, true);
    }
}

impl Index {
    /// Adds an entry to all totals, or subtracts it if `add` is false.
    fn count(&mut self, entry: &SnapshotEntry, add: bool) {
        let completed = entry.state == SnapshotState::Completed;
        let savepoint = entry.kind == SnapshotKind::Savepoint;
        let queued = entry.state == SnapshotState::Queued;
        let in_flight = entry.state == SnapshotState::InProgress;
        let key = || (entry.barrier, entry.id.clone());
        put(&mut self.queued, queued, add, || entry.id.clone());
        put(&mut self.places, completed, add, || format!("{}/{}", entry.directory, entry.id));
        let job = self.jobs.entry(entry.job.clone()).or_default();
        put(&mut job.all, true, add, key);
        put(&mut job.completed, completed, add, key);
        put(&mut job.checkpoints, completed && !savepoint, add, key);
        put(&mut job.in_flight, in_flight, add, || entry.id.clone());
        if *job == JobSums::default() {
            self.jobs.remove(&entry.job);
        }
        let uncounted = matches!(entry.state, SnapshotState::Queued | SnapshotState::Failed);
        let counts = savepoint && !uncounted && !entry.is_evicted();
        let one = |wanted: bool| u64::from(wanted);
        for level in entry.levels() {
            let sums = self.levels.entry(level.clone()).or_default();
            put(&mut sums.savepoints, counts, add, || (entry.admitted(), entry.id.clone()));
            put(&mut sums.in_flight, in_flight, add, || entry.id.clone());
            let checkpoints = one(completed && !savepoint);
            let bytes = u128::from(entry.charged_bytes);
            if add {
                sums.checkpoints += checkpoints;
                sums.queued += one(queued);
                sums.bytes += bytes;
            } else {
                sums.checkpoints -= checkpoints;
                sums.queued -= one(queued);
                sums.bytes -= bytes;
            }
            if *sums == LevelSums::default() {
                self.levels.remove(&level);
            }
        }
    }
}

/// If `belongs` is true, inserts or removes the key, depending on `add`.
fn put<T: Ord>(set: &mut BTreeSet<T>, belongs: bool, add: bool, key: impl FnOnce() -> T) {
    match (belongs, add) {
        (false, _) => {}
        (true, true) => {
            set.insert(key());
        }
        (true, false) => {
            set.remove(&key());
        }
    }
}
