//! Looks up items, and remembers which of their rows the operator has received since the last eviction.
//!
//! An item with many [equal rows](super::ItemTable::has_equal_rows) is *divided* when a lookup meets it. For example, a join that keeps
//! only the key of its rows has a single item for all rows of that key, although a retraction needs only one of them. The rows of a
//! divided item are read in their order, a few at a time.

use hashbrown::{HashMap, HashSet};
use weir_types::Result;

use super::ItemTable;
use super::records::Records;
use super::run::{Address, Change, ItemReader, Record, find_records};
use crate::spill::run::{SpillRun, Stamp};

/// The number of an item's records in one run beyond which it is divided.
pub(super) const ITEM_RECORDS_MAX: usize = 64;
/// The number of items that stay divided after an eviction, which saves the lookup that finds their size.
const REMEMBERED_ITEMS_MAX: usize = 1024;

/// The items of one table that the operator has received, as a whole or in part.
#[derive(Debug, Default)]
pub(super) struct ReceivedItems {
    whole: HashSet<Address>,
    /// For each divided item, the identity of the last row that has been received.
    divided: HashMap<Address, Vec<u8>>,
}

impl ReceivedItems {
    /// Returns whether `runs` may have rows of an item that the operator has not received.
    #[inline]
    pub(super) fn may_lack(&self, runs: &[SpillRun], address: Address) -> bool {
        // Probe all filters without short-circuiting, so that their cache misses overlap.
        let hash = address.filter_hash();
        runs.iter().fold(false, |any, run| any | run.sorted.may_contain(hash)) && !self.whole.contains(&address)
    }

    pub(super) fn is_divided(&self, address: Address) -> bool {
        self.divided.contains_key(&address)
    }

    pub(super) fn has_row(&self, record: Record<'_>) -> bool {
        self.whole.contains(&record.address)
            || self.divided.get(&record.address).is_some_and(|last| record.identity <= last.as_slice())
    }

    /// Reads all versions of the records at the ascending `addresses`, newest first. Stops when they exceed `bytes_max`. The records of
    /// an item are incomplete if it is divided, or becomes so. Blocks.
    pub(super) fn find(
        &mut self,
        (table, runs): (&ItemTable, &[SpillRun]),
        addresses: &[Address],
        bytes_max: usize,
        read_bytes: &mut u64,
    ) -> Result<Records> {
        let records_max = if table.has_equal_rows { ITEM_RECORDS_MAX } else { usize::MAX };
        let mut found = Records::default();
        for run in runs.iter().rev() {
            let is_probable =
                |address: &Address| run.sorted.may_contain(address.filter_hash()) && !self.is_divided(*address);
            let probable: Vec<Address> = addresses.iter().copied().filter(is_probable).collect();
            let mut remaining = probable.as_slice();
            loop {
                let mut current = None;
                let mut records = 0;
                *read_bytes += find_records(run, remaining.iter().copied(), &mut |record| {
                    found.push(record);
                    records = if current.replace(record.address) == Some(record.address) { records + 1 } else { 1 };
                    records <= records_max && found.bytes() <= bytes_max
                })?;
                if found.bytes() > bytes_max {
                    return Ok(found);
                }
                let Some(large) = current.filter(|_| records > records_max) else { break };
                self.divided.insert(large, Vec::new());
                remaining = &remaining[remaining.partition_point(|address| *address <= large)..];
            }
        }
        Ok(found)
    }

    /// Records that the operator has received the items that [`ReceivedItems::find`] has read, except for the divided ones.
    pub(super) fn add_found(&mut self, addresses: &[Address]) {
        self.whole.extend(addresses.iter().filter(|address| !self.divided.contains_key(*address)));
    }

    /// Passes the next rows of an item to `receive` if the item is divided, until it declines one by returning false. Rows before the
    /// stamp `since` are obsolete. Blocks.
    pub(super) fn read_divided(
        &mut self,
        runs: &[SpillRun],
        address: Address,
        since: Stamp,
        mut receive: impl FnMut(Record<'_>) -> Result<bool>,
    ) -> Result<()> {
        let Some(last) = self.divided.get_mut(&address) else { return Ok(()) };
        let mut has_more = false;
        ItemReader::within_item(runs, address, last)?.read_through(address.hash, |record| {
            let is_row = matches!(record.change, Change::Row(_)) && record.stamp >= since;
            if record.address == address && is_row && record.identity > last.as_slice() {
                has_more = !receive(record)?;
                if !has_more {
                    record.identity.clone_into(last);
                }
            }
            Ok(record.address == address && !has_more)
        })?;
        if !has_more {
            self.divided.remove(&address);
            self.whole.insert(address);
        }
        Ok(())
    }

    /// Records that the operator no longer has any rows.
    pub(super) fn rewind(&mut self) {
        let addresses = std::mem::take(self).divided.into_keys().take(REMEMBERED_ITEMS_MAX);
        self.divided = addresses.map(|address| (address, Vec::new())).collect();
    }

    /// Returns the allocated memory.
    pub(super) fn memory(&self) -> usize {
        self.whole.allocation_size() + self.divided.allocation_size()
    }
}
