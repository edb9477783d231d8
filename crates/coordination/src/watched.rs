//! A map of jobs that records which entries may have changed, so that indexes across all jobs can be updated from those
//! entries alone.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use weir_types::ids::JobId;

/// A map from job id to value that tracks mutable access.
#[derive(Clone, Debug)]
pub(crate) struct Watched<V> {
    of: BTreeMap<JobId, V>,
    changed: BTreeSet<JobId>,
}

impl<V> Default for Watched<V> {
    fn default() -> Self {
        Self { of: BTreeMap::new(), changed: BTreeSet::new() }
    }
}

impl<V> Watched<V> {
    pub(crate) fn get(&self, job: &JobId) -> Option<&V> {
        self.of.get(job)
    }

    pub(crate) fn contains_key(&self, job: &JobId) -> bool {
        self.of.contains_key(job)
    }

    pub(crate) fn keys(&self) -> btree_map::Keys<'_, JobId, V> {
        self.of.keys()
    }

    pub(crate) fn iter(&self) -> btree_map::Iter<'_, JobId, V> {
        self.of.iter()
    }

    pub(crate) fn values(&self) -> btree_map::Values<'_, JobId, V> {
        self.of.values()
    }

    /// Returns a mutable reference to a job's value, and marks the job as changed.
    pub(crate) fn get_mut(&mut self, job: &JobId) -> Option<&mut V> {
        let value = self.of.get_mut(job)?;
        if !self.changed.contains(job) {
            self.changed.insert(job.clone());
        }
        Some(value)
    }

    /// Iterates mutably over all values, and marks every job as changed.
    pub(crate) fn iter_mut(&mut self) -> btree_map::IterMut<'_, JobId, V> {
        self.changed.extend(self.of.keys().cloned());
        self.of.iter_mut()
    }

    pub(crate) fn insert(&mut self, job: JobId, value: V) {
        self.changed.insert(job.clone());
        self.of.insert(job, value);
    }

    pub(crate) fn remove(&mut self, job: &JobId) -> Option<V> {
        self.changed.insert(job.clone());
        self.of.remove(job)
    }

    /// Returns the jobs that may have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<JobId> {
        std::mem::take(&mut self.changed)
    }
}
