//! The memory budget of a TaskManager, which accounts for the memory of channels, state and snapshots.
//!
//! Invariant: the bytes in an account stay charged until the account is updated or dropped. Exceeding the budget fails
//! the job that holds the most, so that the choice is not left to the operating system's out-of-memory killer.
//!
//! State that can be [spilled](crate::spill) does not cause this error, because it is about to leave memory.
//!
//! Snapshots have the lowest priority. The memory that they hold in addition to the state is counted separately. If the
//! total exceeds the budget, the largest snapshot is declined, and state and channels may use the whole budget. A
//! snapshot therefore never makes the job run out of memory.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Notify;
use weir_operators::operator::Spillable;
use weir_state::memory::SnapshotMemory;
use weir_state::spill::key_too_large;
use weir_state::tenancy::{Resource, Tenant, Tenants};
use weir_types::ids::JobId;
use weir_types::{Code, Error, Result};

use crate::runtime::chain::named;
use crate::runtime::spill::SpillSpace;

/// Snapshots may hold this much even if state fills the budget. Without it, a small budget would allow no snapshot at all.
const SNAPSHOT_RESERVE: u64 = 64 << 20;

/// A limit that all subtasks and channels of one TaskManager share, or [one job's view](Self::for_job) of it.
#[derive(Debug)]
pub struct MemoryBudget {
    limit: u64,
    pool: Arc<Pool>,
    /// The disk space for spilled state.
    spill: Option<Arc<SpillSpace>>,
    /// The job to which usage is attributed.
    tenant: Option<Arc<Tenant>>,
    /// Notified when that job is evicted.
    eviction: Arc<Notify>,
}

/// The usage of all jobs.
#[derive(Debug, Default)]
struct Pool {
    tenants: Tenants,
    jobs: Mutex<BTreeMap<JobId, Weak<MemoryBudget>>>,
    used: AtomicU64,
    /// The part of `used` that can be spilled.
    spillable: AtomicU64,
    /// The bytes that snapshots hold in addition to `used`.
    snapshots: AtomicU64,
    /// Notified when `used` and `snapshots` together exceed the limit.
    crowded: Notify,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes without spilling, so all state must fit in it.
    pub fn new(limit: u64) -> Arc<Self> {
        Self::with(limit, None)
    }

    /// Creates a budget of `limit` bytes whose keyed state can be spilled to `spill`.
    pub fn spilling(limit: u64, spill: SpillSpace) -> Arc<Self> {
        Self::with(limit, Some(Arc::new(spill)))
    }

    fn with(limit: u64, spill: Option<Arc<SpillSpace>>) -> Arc<Self> {
        Arc::new(Self { limit, pool: Arc::default(), spill, tenant: None, eviction: Arc::default() })
    }

    /// Returns the view that the subtasks of a job share. The attempt after an eviction gets a new one.
    pub fn for_job(&self, job: &JobId) -> Arc<Self> {
        let mut jobs = self.pool.jobs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(view) = jobs.get(job).and_then(Weak::upgrade).filter(|view| view.eviction_error().is_none()) {
            return view;
        }
        let eviction = Arc::<Notify>::default();
        let notifier = Arc::clone(&eviction);
        let tenant = self.pool.tenants.add(Box::new(move || notifier.notify_waiters()));
        let spill = self.spill.as_ref().map(|spill| Arc::new(spill.for_tenant(Arc::clone(&tenant))));
        let view =
            Arc::new(Self { limit: self.limit, pool: Arc::clone(&self.pool), spill, tenant: Some(tenant), eviction });
        jobs.retain(|_, view| view.strong_count() > 0);
        jobs.insert(job.clone(), Arc::downgrade(&view));
        view
    }

    /// Limits the state that these jobs keep in memory, and lifts the limits of all others.
    pub fn set_shares(&self, shares: &BTreeMap<JobId, u64>) {
        for (job, view) in self.pool.jobs.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            if let Some(spill) = view.upgrade().and_then(|view| view.spill.clone()) {
                spill.set_own_memory(shares.get(job).copied());
            }
        }
    }

    /// Waits until the job must release its memory and its disk space, and returns the reason. Cancel safe.
    pub async fn evicted(&self) -> Error {
        loop {
            let notified = self.eviction.notified();
            if let Some(error) = self.eviction_error() {
                return error.clone();
            }
            notified.await;
        }
    }

    fn eviction_error(&self) -> Option<&Error> {
        self.tenant.as_ref()?.eviction()
    }

    fn attribute(&self, resource: Resource, from: u64, to: u64) {
        if let Some(tenant) = &self.tenant {
            tenant.change(resource, from, to);
        }
    }

    /// Returns the disk space for spilled state, if spilling is enabled.
    pub fn spill(&self) -> Option<&Arc<SpillSpace>> {
        self.spill.as_ref()
    }

    /// Creates a budget that has no limit but still tracks usage.
    pub fn unlimited() -> Arc<Self> {
        Self::new(u64::MAX)
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns the bytes in use by channels and state.
    pub fn used(&self) -> u64 {
        self.pool.used.load(Ordering::Relaxed)
    }

    /// Returns the part of [`MemoryBudget::used`] that no operator can spill key by key.
    pub(crate) fn unspillable(&self) -> u64 {
        self.used().saturating_sub(self.pool.spillable.load(Ordering::Relaxed))
    }

    /// Returns the bytes that snapshots hold in addition to channels and state.
    pub fn used_by_snapshots(&self) -> u64 {
        self.pool.snapshots.load(Ordering::Relaxed)
    }

    /// Returns whether channels, state and snapshots together exceed the limit.
    pub(crate) fn is_crowded(&self) -> bool {
        self.used().saturating_add(self.used_by_snapshots()) > self.limit
    }

    /// Returns the maximum number of bytes that all snapshots may hold. The reserve applies only to a budget with
    /// spilling, such as a TaskManager's.
    fn snapshot_limit(&self) -> u64 {
        let reserve = if self.spill.is_some() { SNAPSHOT_RESERVE } else { 0 };
        self.limit.saturating_sub(self.used()).max(reserve)
    }

    /// Wakes the snapshots in progress if the limit is exceeded, so that they can be declined.
    fn make_room(&self) {
        if self.used_by_snapshots() > 0 && self.is_crowded() {
            self.pool.crowded.notify_waiters();
        }
    }

    /// Charges bytes without enforcing the limit. This is for memory that is bounded elsewhere, such as that of
    /// channels.
    pub(crate) fn add(&self, bytes: u64) {
        self.attribute(Resource::Memory, 0, bytes);
        self.pool.used.fetch_add(bytes, Ordering::Relaxed);
        self.make_room();
    }

    /// Releases bytes that [`MemoryBudget::add`] charged.
    pub(crate) fn sub(&self, bytes: u64) {
        self.attribute(Resource::Memory, bytes, 0);
        self.pool.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// One operator's share of a budget.
#[derive(Debug)]
pub struct MemoryAccount {
    budget: Arc<MemoryBudget>,
    operator: String,
    held: u64,
    spillable: u64,
}

impl MemoryAccount {
    /// Creates an empty account.
    pub fn new(budget: Arc<MemoryBudget>, operator: impl Into<String>) -> Self {
        Self { budget, operator: operator.into(), held: 0, spillable: 0 }
    }

    /// Sets the operator's memory usage.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the usage has grown and the budget is exceeded.
    pub fn set(&mut self, bytes: u64) -> Result<()> {
        self.set_spillable(bytes, Spillable::default())
    }

    /// Sets the operator's memory usage and the part of it that can be spilled.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the unspillable part has grown, the total unspillable memory exceeds the budget, and no
    /// other job holds more.
    pub fn set_spillable(&mut self, bytes: u64, spillable: Spillable) -> Result<()> {
        if (bytes, spillable.bytes) == (self.held, self.spillable) {
            return Ok(());
        }
        let before = self.held.saturating_sub(self.spillable);
        let after = bytes.saturating_sub(spillable.bytes);
        self.budget.attribute(Resource::Memory, before, after);
        // Apply only the differences, so that other threads never see bytes counted twice. This order also ensures that
        // they never overestimate the unspillable memory.
        self.budget.pool.spillable.fetch_add(spillable.bytes.saturating_sub(self.spillable), Ordering::Relaxed);
        self.budget.pool.used.fetch_add(bytes.wrapping_sub(self.held), Ordering::Relaxed);
        self.budget.make_room();
        self.budget.pool.spillable.fetch_sub(self.spillable.saturating_sub(spillable.bytes), Ordering::Relaxed);
        (self.held, self.spillable) = (bytes, spillable.bytes);
        let used = self.budget.used();
        let limit = self.budget.limit;
        if after <= before || used.saturating_sub(self.budget.pool.spillable.load(Ordering::Relaxed)) <= limit {
            return Ok(());
        }
        let describe = |job_bytes: u64, is_own: bool| {
            // The operator that has noticed the shortage is blamed only if it holds a good part of its job's memory.
            let is_cause = is_own && after >= job_bytes / 8;
            let error = match spillable.large_key {
                Some(hash) if is_cause => named(&self.operator, key_too_large(hash, limit)),
                _ if is_cause => over_budget(&format!("operator {}", self.operator)),
                _ => over_budget("the job"),
            };
            let held = if is_cause { bytes } else { job_bytes };
            error.with_detail(format!("it holds {held} bytes; {used} of {limit} bytes are in use"))
        };
        match &self.budget.tenant {
            Some(tenant) => tenant.resolve_shortage(Resource::Memory, limit, describe),
            None => Err(describe(after, true)),
        }
    }
}

fn over_budget(holder: &str) -> Error {
    Error::new(Code::ResourceExhausted, format!("{holder} exceeds the TaskManager's memory budget"))
        .with_hint("Increase the TaskManager's memory budget, or raise the job's parallelism to use more TaskManagers.")
}

/// The memory that one operator's snapshots hold in addition to its state.
#[derive(Debug)]
pub struct SnapshotAccount {
    budget: Arc<MemoryBudget>,
    operator: String,
    held: AtomicU64,
}

impl SnapshotAccount {
    /// Creates an empty account.
    pub fn new(budget: Arc<MemoryBudget>, operator: impl Into<String>) -> Arc<Self> {
        Arc::new(Self { budget, operator: operator.into(), held: AtomicU64::new(0) })
    }

    /// Waits until snapshots exceed their limit while this account holds memory, and returns the error. Cancel safe.
    pub async fn crowded(&self) -> Error {
        loop {
            let mut told = std::pin::pin!(self.budget.pool.crowded.notified());
            // Register before checking, so that no notification is missed.
            told.as_mut().enable();
            if self.held.load(Ordering::Relaxed) > 0
                && let Err(error) = self.check()
            {
                return error;
            }
            told.await;
        }
    }
}

impl SnapshotMemory for SnapshotAccount {
    fn add(&self, bytes: u64) {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        self.budget.attribute(Resource::SnapshotMemory, 0, bytes);
        self.budget.pool.snapshots.fetch_add(bytes, Ordering::Relaxed);
        self.budget.make_room();
    }

    fn sub(&self, bytes: u64) {
        self.held.fetch_sub(bytes, Ordering::Relaxed);
        self.budget.attribute(Resource::SnapshotMemory, bytes, 0);
        self.budget.pool.snapshots.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn available(&self) -> u64 {
        self.budget.snapshot_limit().saturating_sub(self.budget.used_by_snapshots())
    }

    fn check(&self) -> Result<()> {
        if self.budget.used_by_snapshots() <= self.budget.snapshot_limit()
            || self.budget.tenant.as_ref().is_some_and(|tenant| !tenant.is_largest(Resource::SnapshotMemory))
        {
            return Ok(());
        }
        let held = self.held.load(Ordering::Relaxed);
        let MemoryBudget { limit, .. } = *self.budget;
        let used = self.budget.used();
        let snapshots = self.budget.used_by_snapshots();
        let message =
            format!("a snapshot of operator {} does not fit into the TaskManager's memory budget", self.operator);
        Err(Error::new(Code::ResourceExhausted, message)
            .with_detail(format!(
                "it holds {held} bytes in addition to the state; state and channels use {used}, snapshots \
                 {snapshots} of {limit} bytes"
            ))
            .with_hint(
                "The job continues. Increase the TaskManager's memory budget, or raise the job's parallelism to \
                 use more TaskManagers.",
            ))
    }
}

impl Drop for MemoryAccount {
    fn drop(&mut self) {
        self.budget.attribute(Resource::Memory, self.held.saturating_sub(self.spillable), 0);
        self.budget.pool.used.fetch_sub(self.held, Ordering::Relaxed);
        self.budget.pool.spillable.fetch_sub(self.spillable, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn growth_beyond_the_budget_names_the_operator() {
        let budget = MemoryBudget::new(100);
        let mut first = MemoryAccount::new(Arc::clone(&budget), "first");
        let mut second = MemoryAccount::new(Arc::clone(&budget), "TumbleWindow(ts)");
        first.set(60).unwrap();
        second.set(40).unwrap();
        let error = second.set(41).unwrap_err();
        assert_eq!(error.code, Code::ResourceExhausted);
        assert!(error.message.contains("TumbleWindow(ts)"), "{error}");
        second.set(10).unwrap();
        drop(first);
        assert_eq!(budget.used(), 10);
    }

    #[tokio::test]
    async fn snapshots_yield_memory_to_state_with_an_error_that_names_the_operator() {
        let budget = MemoryBudget::new(100);
        let mut state = MemoryAccount::new(Arc::clone(&budget), "TumbleWindow(ts)");
        let snapshots = SnapshotAccount::new(Arc::clone(&budget), "TumbleWindow(ts)");
        let others = SnapshotAccount::new(Arc::clone(&budget), "TopN");
        state.set(60).unwrap();
        snapshots.add(40);
        snapshots.check().unwrap();
        let mut crowded = std::pin::pin!(snapshots.crowded());
        let mut other = std::pin::pin!(others.crowded());
        assert!(crowded.as_mut().now_or_never().is_none());
        assert!(other.as_mut().now_or_never().is_none());
        // State may use the whole budget, so it is the snapshot that fails.
        state.set(90).unwrap();
        let error = crowded.await;
        assert_eq!(error.code, Code::ResourceExhausted);
        assert!(error.message.contains("TumbleWindow(ts)"), "{error}");
        assert!(other.as_mut().now_or_never().is_none(), "it holds nothing");
        snapshots.sub(30);
        snapshots.check().unwrap();
        assert_eq!(state.set(101).unwrap_err().code, Code::ResourceExhausted);
        snapshots.sub(10);
        drop(state);
        assert_eq!((budget.used(), budget.used_by_snapshots()), (0, 0));
    }
}
