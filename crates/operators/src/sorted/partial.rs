//! Helpers for operators that have only some sorted rows of their large spilled keys.

use weir_state::spill::{ITEMIZED_ROWS_MIN, ItemStore};

use super::Sorted;
use crate::paged_rows::LargeKeys;
use crate::partial_keys::Requests;

/// The index of the sorted rows among the item tables of their operator.
pub(crate) const ROWS_TABLE: usize = 0;

impl Sorted {
    /// Returns the keys that may be spilled by item. An outline describes one key, so keys with equal hashes are omitted.
    pub(crate) fn large_or_partial_keys(&self, store: &ItemStore) -> Vec<u32> {
        let is_candidate = |key: u32| {
            self.lists[key as usize].len() > ITEMIZED_ROWS_MIN || store.outline(self.keys.hash(key)).is_some()
        };
        LargeKeys::new(&self.keys, is_candidate).described
    }

    /// Requests the partial keys that have been idle for their TTL, and returns whether there are any. Their other rows would
    /// stay on disk if they expired, and one of these may have been written later.
    pub(crate) fn request_idle_partial_keys(&mut self, requests: &mut Requests<'_>) -> bool {
        self.tick();
        let may_expire = |timer_ms| timer_ms <= self.now_ms;
        let Some(idle) = self.idle.as_ref().filter(|idle| idle.timer_ms().is_some_and(may_expire)) else {
            return false;
        };
        let expired = self.keys.held().filter(|key| idle.is_expired(*key, self.now_ms)).map(|key| self.keys.hash(key));
        let partial: Vec<u64> = expired.filter(|hash| requests.is_partial(*hash)).collect();
        partial.iter().for_each(|hash| requests.whole_key(0, *hash));
        !partial.is_empty()
    }

    /// Returns the [sort key](Sorted::write_sort_key) of a stored row.
    pub(crate) fn sort_key(&self, row: u32) -> Vec<u8> {
        let mut sort_key = Vec::new();
        self.write_sort_key(row, &mut sort_key);
        sort_key
    }

    /// Returns the number of a key's stored rows for whose sort key `is_before` holds.
    pub(crate) fn rank_by_sort_key(&self, key: u32, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let list = &self.lists[key as usize];
        let mut sort_key = Vec::new();
        list.rank(list.find(|entry| {
            self.write_sort_key(entry.row, &mut sort_key);
            is_before(&sort_key)
        }))
    }
}
