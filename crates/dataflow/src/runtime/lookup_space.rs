//! Gives the tables of lookup joins their part of a TaskManager's memory, and decides when one must move to the spill disk.
//!
//! A table takes precedence over keyed state, which can spill and return key by key. It leaves memory only if it grows beyond
//! what the other unspillable memory has left of the budget, or if it exceeds `state.memory` or the job's quota.

use std::sync::Arc;

use weir_operators::lookup::{DiskWork, TableAccount, TableSpace};
use weir_state::spill::SpillDisk;
use weir_types::Result;

use crate::runtime::memory::{MemoryAccount, MemoryBudget};

impl MemoryBudget {
    /// Returns the resources for the table of a lookup join. Errors name the join as `operator`.
    pub fn lookup_space(self: &Arc<Self>, operator: &str) -> Arc<dyn TableSpace> {
        Arc::new(LookupSpace { budget: Arc::clone(self), operator: operator.to_owned() })
    }
}

#[derive(Debug)]
struct LookupSpace {
    budget: Arc<MemoryBudget>,
    operator: String,
}

impl TableSpace for LookupSpace {
    fn account(&self) -> Box<dyn TableAccount> {
        let memory = MemoryAccount::new(Arc::clone(&self.budget), &self.operator);
        Box::new(LookupAccount { budget: Arc::clone(&self.budget), memory, held: 0 })
    }

    fn budget_bytes(&self) -> u64 {
        self.budget.limit()
    }

    fn start(&self, kind: DiskWork, work: Box<dyn FnOnce() + Send>) {
        match self.budget.spill() {
            Some(space) => space.start_for_table(kind, work),
            None => work(),
        }
    }
}

struct LookupAccount {
    budget: Arc<MemoryBudget>,
    memory: MemoryAccount,
    held: u64,
}

impl LookupAccount {
    fn record(&mut self, bytes: u64) {
        if let Some(space) = self.budget.spill() {
            space.change_table_memory(self.held, bytes);
        }
        self.held = bytes;
    }
}

impl TableAccount for LookupAccount {
    fn overflow(&self, bytes: u64) -> Option<Arc<SpillDisk>> {
        let space = self.budget.spill()?;
        // The margin of a quarter lets the table's index grow, and leaves room for small tables beside a large one.
        let needed = || self.budget.unspillable().saturating_sub(self.held) + bytes + bytes / 4;
        let is_too_large = (bytes > self.held && needed() > self.budget.limit() / 8 * 7)
            || bytes > space.state_memory()
            || space.tables_exceed_quota(self.held, bytes);
        // Without a usable directory, the table may still fit in the rest of the budget.
        (is_too_large && space.disk.check().is_ok()).then(|| Arc::clone(&space.disk))
    }

    fn set(&mut self, bytes: u64) -> Result<()> {
        self.record(bytes);
        self.memory.set(bytes)
    }
}

impl Drop for LookupAccount {
    fn drop(&mut self) {
        self.record(0);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use weir_operators::operator::Spillable;
    use weir_types::ids::JobId;

    use super::*;
    use crate::runtime::spill::SpillSpace;

    fn budget(directory: &Path) -> Arc<MemoryBudget> {
        let disk = SpillDisk::new(directory, u64::MAX);
        MemoryBudget::spilling(800, SpillSpace::new(u64::MAX, disk, tokio::runtime::Handle::current()))
    }

    #[tokio::test]
    async fn a_table_gets_the_memory_that_its_previous_version_leaves_and_displaces_keyed_state() {
        let directory = tempfile::tempdir().unwrap();
        let budget = budget(directory.path());
        let mut keyed = MemoryAccount::new(Arc::clone(&budget), "GroupAggregate");
        keyed.set_spillable(600, Spillable { bytes: 600, large_key: None }).unwrap();
        let space = budget.lookup_space("LookupJoin");
        let mut used = space.account();
        assert_eq!([560, 561].map(|bytes| used.overflow(bytes).is_some()), [false, true]);
        used.set(500).unwrap();
        let mut reloaded = space.account();
        assert_eq!([160, 161].map(|bytes| reloaded.overflow(bytes).is_some()), [false, true]);
        reloaded.set(160).unwrap();
        assert!(used.overflow(500).is_none(), "a reload does not displace the version in use");
        drop((used, reloaded));
        assert_eq!(budget.used(), 600);
    }

    #[tokio::test]
    async fn a_loaded_table_spills_if_the_tables_of_its_job_exceed_a_quota() {
        let directory = tempfile::tempdir().unwrap();
        let job = JobId::new("job0").unwrap();
        let budget = budget(directory.path()).for_job(&job);
        let [mut first, mut second] = [(); 2].map(|()| budget.lookup_space("LookupJoin").account());
        first.set(100).and(second.set(100)).unwrap();
        assert!(first.overflow(100).is_none());
        budget.set_shares(&BTreeMap::from([(job, 200)]));
        assert!(first.overflow(100).is_some());
        drop(second);
        assert!(first.overflow(100).is_none());
    }

    #[tokio::test]
    async fn without_a_usable_directory_a_table_is_limited_by_the_budget() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for budget in [MemoryBudget::new(800), budget(file.path())] {
            let mut account = budget.lookup_space("LookupJoin").account();
            assert!(account.overflow(801).is_none());
            account.set(800).unwrap();
            let error = account.set(801).unwrap_err();
            assert_eq!(error.message, "operator LookupJoin exceeds the TaskManager's memory budget");
        }
    }
}
