//! Attributes the memory and the spill space of a TaskManager to its jobs, and chooses the job that gives way.
//!
//! Invariant: a shortage evicts the job that holds the most, whichever job has noticed it. What an evicted job still holds
//! is about to be released, and does not evict another one.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use weir_types::Error;

/// Something that the jobs of a TaskManager share.
#[derive(Clone, Copy, Debug)]
pub enum Resource {
    /// Memory that cannot be spilled.
    Memory,
    /// The memory that snapshots hold in addition to the state.
    SnapshotMemory,
    /// The files of spilled state.
    Disk,
}

/// The jobs of one TaskManager. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Tenants(Arc<Mutex<Vec<Weak<Tenant>>>>);

/// The holdings of one job.
pub struct Tenant {
    neighbours: Tenants,
    held: [AtomicU64; 3],
    eviction: OnceLock<Error>,
    on_eviction: Box<dyn Fn() + Send + Sync>,
}

impl Tenants {
    /// Adds a job. `on_eviction` must make its subtasks fail with [`Tenant::eviction`].
    pub fn add(&self, on_eviction: Box<dyn Fn() + Send + Sync>) -> Arc<Tenant> {
        let tenant = Arc::new(Tenant {
            neighbours: self.clone(),
            held: Default::default(),
            eviction: OnceLock::new(),
            on_eviction,
        });
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|tenant| tenant.strong_count() > 0);
        all.push(Arc::downgrade(&tenant));
        tenant
    }
}

impl Tenant {
    /// Records that a holding of `from` bytes now has `to` bytes.
    pub fn change(&self, resource: Resource, from: u64, to: u64) {
        self.held[resource as usize].fetch_add(to.wrapping_sub(from), Relaxed);
    }

    /// Returns the error with which the job must fail, if it has been evicted.
    pub fn eviction(&self) -> Option<&Error> {
        self.eviction.get()
    }

    /// Returns whether no other job holds more of a resource.
    pub fn is_largest(&self, resource: Resource) -> bool {
        let all = self.neighbours.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).all(|other| other.held(resource) <= self.held(resource))
    }

    /// Evicts the largest job if the jobs that remain hold more than `limit`. `describe` receives its bytes, and whether
    /// it is this job.
    ///
    /// # Errors
    /// If this job is the largest, or has been evicted.
    pub fn resolve_shortage(
        &self,
        resource: Resource,
        limit: u64,
        describe: impl FnOnce(u64, bool) -> Error,
    ) -> Result<(), Error> {
        // The lock is held throughout, so that one shortage evicts one job.
        let all = self.neighbours.0.lock().unwrap_or_else(PoisonError::into_inner);
        let remaining = || all.iter().filter_map(Weak::upgrade).filter(|tenant| tenant.eviction().is_none());
        if remaining().map(|tenant| tenant.held(resource)).sum::<u64>() > limit
            && let Some(largest) = remaining().max_by_key(|tenant| tenant.held(resource))
        {
            // The caller then fails by itself, with an error that names its operator.
            if std::ptr::eq(&*largest, self) {
                return Err(describe(self.held(resource), true));
            }
            largest.eviction.get_or_init(|| describe(largest.held(resource), false));
            (largest.on_eviction)();
        }
        self.eviction().cloned().map_or(Ok(()), Err)
    }

    fn held(&self, resource: Resource) -> u64 {
        self.held[resource as usize].load(Relaxed)
    }
}

impl std::fmt::Debug for Tenant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tenant").field("held", &self.held).field("eviction", &self.eviction).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_evicts_only_the_largest_job() {
        let tenants = Tenants::default();
        let [small, medium, large] = [1, 30, 70].map(|bytes| {
            let tenant = tenants.add(Box::new(|| {}));
            tenant.change(Resource::Disk, 0, bytes);
            tenant
        });
        let resolve = |tenant: &Tenant| {
            tenant.resolve_shortage(Resource::Disk, 100, |bytes, is_own| Error::invalid(format!("{bytes} {is_own}")))
        };
        assert_eq!(resolve(&small), Ok(()));
        assert_eq!(resolve(&medium), Ok(()));
        assert_eq!(resolve(&large), Err(Error::invalid("70 false")));
        medium.change(Resource::Disk, 30, 100);
        assert_eq!(resolve(&medium), Err(Error::invalid("100 true")));
        assert_eq!(small.eviction(), None);
    }
}
