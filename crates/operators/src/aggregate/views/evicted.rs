//! Keeps [transient](Views::transient) views across evictions, for the few keys whose accumulators are too costly to rebuild.
//!
//! The entries move to an [`EntryStore`], in which the hash of their key identifies them.

use std::sync::Arc;

use hashbrown::HashMap;
use weir_state::spill::{EntryStore, EntryStores, Owner};
use weir_types::{Error, Result};

use super::{Views, lock};

/// The groups whose entries are on disk.
#[derive(Debug)]
pub(super) struct EvictedGroups {
    pub(super) store: Arc<EntryStore>,
    /// The owner of each such group, by slot.
    pub(super) owners: HashMap<u32, Owner>,
}

impl Views {
    /// Opens the store for [`Views::evict_group`] and [`Views::adopt_group`].
    pub(crate) fn use_transient_store(&self, stores: &mut EntryStores) {
        let open = || EvictedGroups { store: stores.open_transient(&self.table_name()), owners: HashMap::new() };
        lock(&self.entries).evicted.get_or_insert_with(open);
    }

    /// Moves the entries of a group to the store, and returns whether it has any there. No other evicted group may have this `hash`.
    pub(crate) fn evict_group(&self, slot: u32, hash: u64) -> Result<bool> {
        let entries = lock(&self.entries);
        let evicted = entries.evicted.as_ref().ok_or_else(|| Error::internal("evicted views have no store"))?;
        if evicted.owners.contains_key(&slot) {
            return Ok(true);
        }
        let owner = Owner::of_hash(hash);
        evicted.store.clear(owner.clone());
        let members = entries.members.range((slot, 0, 0)..=(slot, u32::MAX, u32::MAX));
        for &(_, view, entry) in members.clone() {
            entries.visit(entry, &mut |key, value| {
                evicted.store.put(&owner, view, key, Some(value.into()));
                Ok(())
            })?;
        }
        Ok(members.count() > 0)
    }

    /// Gives a group the entries of the evicted one with this `hash`.
    pub(crate) fn adopt_group(&self, slot: u32, hash: u64) {
        // The store is not opened while it is empty.
        if let Some(evicted) = &mut lock(&self.entries).evicted {
            evicted.owners.insert(slot, Owner::of_hash(hash));
        }
    }

    /// Removes the entries that a group with this hash has left in the store.
    pub(crate) fn drop_evicted_group(&self, hash: u64) {
        lock(&self.entries).evicted.iter().for_each(|evicted| evicted.store.clear(Owner::of_hash(hash)));
    }
}
