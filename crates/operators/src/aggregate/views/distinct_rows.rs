//! Counts the occurrences of each row of arguments of a `DISTINCT` call, in a view of its own.

use std::sync::{Arc, Mutex};

use arrow::array::BinaryArray;
use weir_state::spill::{EntryStore, Owner};
use weir_types::Result;

use super::{Entries, EntryKeys, Owners, Views, lock, owner_at};

/// The number of the view that has the counts. No accumulator has this many views.
const DISTINCT_VIEW: u32 = u32::MAX;

/// The place of the entries of one group on disk.
type StoredEntries = (Arc<EntryStore>, Owner);

/// The rows of a request, which have yet to be counted.
pub(crate) struct DistinctRows {
    entries: Arc<Mutex<Entries>>,
    /// The slot of each group, and the place of its entries if they are on disk.
    groups: Vec<(u32, Option<StoredEntries>)>,
    /// The encoded arguments of each row.
    values: BinaryArray,
    keys: EntryKeys,
}

impl Views {
    /// Prepares to count `values`. `row_groups` has the index in `slots` of each.
    pub(crate) fn distinct_rows(
        &self,
        (owners, slots): (Owners<'_>, &[u32]),
        row_groups: &[u32],
        values: BinaryArray,
    ) -> DistinctRows {
        let entries = lock(&self.entries);
        let stored = self.store.as_ref().map(|store| (store, owners.keys(slots)));
        let place = |group: usize, slot: u32| match &stored {
            Some((store, keys)) => Some((Arc::clone(store), owner_at(store, keys, group))),
            None => entries.evicted_group(slot).map(|(store, owner)| (Arc::clone(store), owner.clone())),
        };
        let row_slots: Vec<u32> = row_groups.iter().map(|group| slots[*group as usize]).collect();
        DistinctRows {
            entries: Arc::clone(&self.entries),
            groups: slots.iter().enumerate().map(|(group, &slot)| (slot, place(group, slot))).collect(),
            keys: EntryKeys::new(owners.keys(&row_slots), &vec![DISTINCT_VIEW; row_slots.len()], values.clone()),
            values,
        }
    }
}

fn count_in(stored: Option<&[u8]>) -> u64 {
    stored.and_then(|stored| stored.try_into().ok()).map_or(0, u64::from_le_bytes)
}

impl DistinctRows {
    /// Returns whether [`DistinctRows::count`] reads from disk.
    pub(crate) fn may_block(&self) -> bool {
        self.groups.iter().any(|(_, place)| place.is_some())
    }

    /// Counts the rows in order. Returns for each whether it is the first occurrence of its value, or retracts the last one.
    pub(crate) fn count(&self, row_groups: &[u32], retractions: &[bool]) -> Result<Vec<bool>> {
        let mut changes = Vec::with_capacity(row_groups.len());
        for (row, (&group, &is_retraction)) in row_groups.iter().zip(retractions).enumerate() {
            let changed = |count: u64| if is_retraction { count.saturating_sub(1) } else { count.saturating_add(1) };
            let before = match &self.groups[group as usize] {
                (_, Some((store, owner))) => self.change_on_disk(store, owner, row, changed)?,
                (slot, None) => self.change_in_memory(*slot, row, changed)?,
            };
            changes.push((before == 0) != (changed(before) == 0));
        }
        Ok(changes)
    }

    /// Changes the count of a row's value, and returns the previous count.
    fn change_in_memory(&self, slot: u32, row: usize, changed: impl Fn(u64) -> u64) -> Result<u64> {
        let mut entries = lock(&self.entries);
        let found = entries.keys.find(self.keys.hashes[row], &self.keys.columns, row);
        let before = count_in(found.and_then(|entry| entries.values.get(entry).as_deref()));
        if changed(before) > 0 {
            let entry = entries.put(&self.keys, row, (slot, DISTINCT_VIEW), &changed(before).to_le_bytes())?;
            entries.keys.mark(&[entry]);
        } else if let Some(entry) = found {
            entries.remove((slot, DISTINCT_VIEW, entry))?;
        }
        Ok(before)
    }

    /// Like [`DistinctRows::change_in_memory`]. Blocks.
    fn change_on_disk(
        &self,
        store: &EntryStore,
        owner: &Owner,
        row: usize,
        changed: impl Fn(u64) -> u64,
    ) -> Result<u64> {
        let value = self.values.value(row);
        let mut before = 0;
        store.read(owner, DISTINCT_VIEW, Some(value), &mut |_, stored| {
            before = count_in(Some(stored));
            Ok(())
        })?;
        let after = changed(before);
        if after != before {
            store.put(owner, DISTINCT_VIEW, value, (after > 0).then(|| after.to_le_bytes().into()));
        }
        Ok(before)
    }
}
