//! Helpers for operators that have only some sorted rows of their large spilled keys.

use hashbrown::HashMap;
use weir_state::spill::{ITEMIZED_ROWS_MIN, ItemStore};
use weir_types::Result;

use super::lookup::encode_values;
use super::{Input, Sorted};
use crate::partial_keys::Requests;

/// The index of the sorted rows among the item tables of their operator.
pub(crate) const ROWS_TABLE: usize = 0;

/// Returns the [value key](Sorted::value_key) of the row that has this sort key.
pub(crate) fn value_key_of(sort_key: &[u8]) -> &[u8] {
    &sort_key[..sort_key.len().saturating_sub(size_of::<i64>())]
}

impl Sorted {
    /// Returns the keys that may be spilled by item. An outline describes one key, so keys with equal hashes are omitted.
    pub(crate) fn large_or_partial_keys(&self, store: &ItemStore) -> Vec<u32> {
        let is_candidate = |key: &u32| {
            self.lists[*key as usize].len() > ITEMIZED_ROWS_MIN || store.outline(self.keys.hash(*key)).is_some()
        };
        let mut by_hash: HashMap<u64, u32> =
            self.keys.held().filter(is_candidate).map(|key| (self.keys.hash(key), key)).collect();
        if !by_hash.is_empty() {
            for key in self.keys.held() {
                let hash = self.keys.hash(key);
                if by_hash.get(&hash).is_some_and(|other| *other != key) {
                    by_hash.remove(&hash);
                }
            }
        }
        by_hash.into_values().collect()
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

    /// Returns the part of a row's sort key that follows from its values. `input` has the row unless that is stored.
    pub(crate) fn value_key(&self, input: &Input, row: u32) -> Vec<u8> {
        let mut value_key = Vec::new();
        self.plan.order.write_sort_key(self.view(input, row), &mut value_key);
        value_key
    }

    /// Returns bytes that distinguish a key from others with the same hash. An outline needs them if all eager rows can expire.
    pub(crate) fn encoded_key(&self, key: u32) -> Vec<u8> {
        encode_values((0..self.keys.columns()).map(|column| self.keys.key(column, key)))
    }

    /// Returns the slot of the partial key of an input row, and allocates one if all eager rows of the key have expired. Returns
    /// `None` if they have yet to be loaded, or if the outline, whose [key](Sorted::encoded_key) `outlined` returns, has another key.
    pub(crate) fn find_partial_key(
        &mut self,
        input: &Input,
        row: usize,
        requests: &Requests<'_>,
        outlined: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Result<Option<u32>> {
        let found = self.keys.find(input.hashes[row], &input.keys, row);
        if found.is_some() || requests.lacks_eager_rows(ROWS_TABLE, input.hashes[row]) {
            return Ok(found);
        }
        let mut slots = Vec::new();
        if outlined() == Some(encode_values(input.keys.iter().map(|values| values.key_value(row)))) {
            self.locate(input, &[row as u32], &mut slots)?;
        }
        Ok(slots.pop())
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
