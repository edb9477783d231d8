//! Assigns partitions to the readers of a free group (one that no job manages), evenly and with as few moves as
//! possible.
//!
//! An owned partition is first revoked, and is reassigned only after its reader has released it, so two readers never
//! read it at the same time. No partition moves while a checkpoint is outstanding.

use std::collections::BTreeMap;

use weir_types::ids::{PartitionId, ReaderId};

use super::state::{Group, Ownership};

impl Group {
    /// Assigns unowned partitions, and revokes those that exceed a reader's quota. Does nothing in managed groups.
    pub(super) fn rebalance(&mut self) {
        if self.mode.job().is_some() || self.members.is_empty() || self.checkpoints.any_outstanding() {
            return;
        }
        let quotas = self.quotas();
        let free: Vec<PartitionId> =
            self.positions.keys().filter(|partition| !self.owners.contains_key(partition)).copied().collect();
        for partition in free {
            let loads = self.loads();
            // Pick the reader that is furthest below its quota. One exists, because the quotas add up to the number of
            // partitions.
            let neediest = quotas.iter().max_by_key(|(reader, quota)| {
                (quota.saturating_sub(loads[*reader]), std::cmp::Reverse((*reader).clone()))
            });
            if let Some((reader, quota)) = neediest
                && loads[reader] < *quota
            {
                self.owners.insert(partition, Ownership { reader: reader.clone(), revoking: false });
            }
        }
        for (reader, quota) in &quotas {
            let mut owned: Vec<PartitionId> = self.owned_by(reader).collect();
            // Prefer partitions that are already being revoked. Their revocation is withdrawn if the surplus is gone.
            owned.sort_by_key(|partition| (!self.owners[partition].revoking, *partition));
            let surplus = owned.len().saturating_sub(*quota);
            for (index, partition) in owned.into_iter().enumerate() {
                if let Some(owner) = self.owners.get_mut(&partition) {
                    owner.revoking = index < surplus;
                }
            }
        }
    }

    /// Returns the number of partitions that each reader should own. Quotas differ by at most one, and the readers that
    /// already own the most get the larger ones.
    fn quotas(&self) -> BTreeMap<ReaderId, usize> {
        let loads = self.loads();
        let all = self.positions.len();
        let readers = self.members.len().max(1);
        let mut by_load: Vec<ReaderId> = self.members.keys().cloned().collect();
        by_load.sort_by_key(|reader| (std::cmp::Reverse(loads[reader]), reader.clone()));
        let quota = |(index, reader)| (reader, all / readers + usize::from(index < all % readers));
        by_load.into_iter().enumerate().map(quota).collect()
    }

    fn loads(&self) -> BTreeMap<ReaderId, usize> {
        let mut loads: BTreeMap<ReaderId, usize> = self.members.keys().map(|reader| (reader.clone(), 0)).collect();
        for owner in self.owners.values() {
            if let Some(load) = loads.get_mut(&owner.reader) {
                *load += 1;
            }
        }
        loads
    }
}
