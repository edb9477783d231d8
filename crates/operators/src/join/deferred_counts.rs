//! Defers the changes to the match counts of a hot key, in a join that [counts by key](super::plan::JoinPlan::counts_by_key).
//!
//! A right change alters the count of every left row of its key, and restarts their TTL. After one visit in a slice of the TTL,
//! further changes only shift all counts equally, unless one of them reaches zero. They are summed per key, and the sum is added
//! to the rows at the next visit. The sums are the state table [`COUNT_SHIFTS`], so the left rows can meanwhile stay on disk.
//!
//! Invariants:
//!
//! - If a key has a shift other than zero, both the stored and the true counts of its left rows are positive.
//! - A shift is written whenever a left row of its key is, so it outlives those rows.

use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use hashbrown::HashMap;
use weir_state::Since;
use weir_state::expiry::Expiry;
use weir_state::frozen::{FrozenTable, word_cells};
use weir_state::keys::{FrozenKeys, KeyTable};
use weir_state::memory::Memory;
use weir_state::pages::{Cell, Pages};
use weir_state::rows::{RowFields, RowTable};
use weir_state::schema::{COUNT_SHIFTS, count_shift_fields};
use weir_types::Result;

use super::existence::CountChange;
use super::side::{Side, put};
use super::witnesses::UNCOUNTED;
use crate::sorted::RowPlan;
use crate::ttl::FORGOTTEN_MAX;

/// The number of left rows from which the changes of a key are deferred.
const HOT_KEY_ROWS: u32 = 16;

/// A key with many left rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct HotKey {
    /// The difference between the true and the stored count of each left row.
    shift: i64,
    /// A lower bound on the true counts.
    least_count: u32,
    /// An upper bound on the number of left rows. It is exact unless some have expired.
    left_rows: u32,
    /// The slice of the TTL in which all left rows were last visited.
    slice: i64,
}

impl Cell for HotKey {}

impl HotKey {
    /// Returns the values in the order of [`count_shift_fields`].
    fn to_values(self) -> [i64; 4] {
        [self.shift, self.least_count.into(), self.left_rows.into(), self.slice]
    }

    pub(super) fn from_values([shift, least_count, left_rows, slice]: [i64; 4]) -> Self {
        let least_count = u32::try_from(least_count).unwrap_or(0);
        let left_rows = u32::try_from(left_rows).unwrap_or(u32::MAX);
        Self { shift, least_count, left_rows, slice }
    }

    /// Returns the count to store for a true count, or `None` if that would violate the invariant.
    fn stored_count(self, count: u32) -> Option<u32> {
        let stored = u32::try_from(i64::from(count) - self.shift).ok()?;
        (self.shift == 0 || (count > 0 && (1..UNCOUNTED).contains(&stored))).then_some(stored)
    }
}

/// The hot keys of a join.
#[derive(Debug)]
pub(super) struct DeferredCounts {
    fields: RowFields,
    /// One row without values for each hot key, which tracks its TTL and its changes.
    rows: RowTable,
    /// The values of each row slot.
    hot_keys: Pages<HotKey>,
    /// The row slot of each hot key slot.
    slots: HashMap<u32, u32>,
}

impl DeferredCounts {
    pub(super) fn new(left: &RowPlan) -> Self {
        Self {
            fields: count_shift_fields(&left.fields),
            rows: RowTable::new(&left.key_forms, &[]),
            hot_keys: Pages::new(),
            slots: HashMap::new(),
        }
    }

    /// Sets the TTL, which must be that of the left rows.
    pub(super) fn set_expiry(&mut self, expiry: Option<Expiry>) {
        self.rows.set_expiry(expiry);
    }

    pub(super) fn is_hot(&self, key: u32) -> bool {
        self.slots.contains_key(&key)
    }

    #[inline]
    fn get(&self, key: u32) -> Option<HotKey> {
        self.slots.get(&key).map(|slot| *self.hot_keys.get(*slot))
    }

    fn set(&mut self, key: u32, hot: HotKey) -> Result<()> {
        let slot = match self.slots.get(&key) {
            Some(slot) => *slot,
            None => self.rows.insert(key, &[], 0)?,
        };
        self.slots.insert(key, slot);
        self.rows.mark(slot);
        put(&mut self.hot_keys, slot, hot);
        Ok(())
    }

    fn remove(&mut self, keys: &KeyTable, key: u32) -> Result<()> {
        self.slots.remove(&key).map_or(Ok(()), |slot| self.rows.remove(slot, keys))
    }

    fn current_slice(&self) -> i64 {
        self.rows.current_slice().unwrap_or(0)
    }

    /// Returns a lower bound on the counts of a key. It is zero if the next change must visit the rows to restart their TTL.
    pub(super) fn least_count(&self, key: u32) -> u32 {
        self.get(key).filter(|hot| hot.slice == self.current_slice()).map_or(0, |hot| hot.least_count)
    }

    /// Defers a change to the counts of a key if its [least count](Self::least_count) stays positive. Otherwise, all left rows of
    /// the key must be in memory. Their stored counts are then exact, and the caller must apply the change to each of them.
    pub(super) fn try_defer(
        &mut self,
        left: &mut Side,
        keys: &KeyTable,
        key: u32,
        change: CountChange,
    ) -> Result<bool> {
        if let Some(hot) = self.get(key) {
            if let Some(shift) = change.shift_of_matched(self.least_count(key)) {
                let least_count = change.applied_to(hot.least_count);
                return self.set(key, HotKey { shift: hot.shift + shift, least_count, ..hot }).map(|()| true);
            }
            left.shift_matches(key, hot.shift);
        }
        match least_stored_count(left, key) {
            Some(count) => {
                let least_count = change.applied_to(count);
                self.set(
                    key,
                    HotKey { shift: 0, least_count, left_rows: left.row_count(key), slice: self.current_slice() },
                )?;
            }
            None => self.remove(keys, key)?,
        }
        Ok(false)
    }

    /// Returns whether [`Self::stored_count`] needs the other left rows of a key.
    pub(super) fn needs_left_rows(&self, key: u32, count: u32) -> bool {
        self.get(key).is_some_and(|hot| hot.stored_count(count).is_none())
    }

    /// Returns the count to store for a new left row of a key, whose true count is `count`.
    #[inline]
    pub(super) fn stored_count(&mut self, left: &mut Side, key: u32, count: u32) -> u32 {
        let Some(&slot) = self.slots.get(&key) else { return count };
        let hot = self.hot_keys.get_mut(slot);
        hot.least_count = hot.least_count.min(count);
        hot.stored_count(count).unwrap_or_else(|| {
            left.shift_matches(key, std::mem::take(&mut hot.shift));
            count
        })
    }

    /// Records that a key has gained or lost a left row.
    #[inline]
    pub(super) fn count_left_rows(&mut self, keys: &KeyTable, key: u32, change: i32) -> Result<()> {
        let Some(hot) = self.get(key) else { return Ok(()) };
        match hot.left_rows.saturating_add_signed(change) {
            0 => self.remove(keys, key),
            left_rows => self.set(key, HotKey { left_rows, ..hot }),
        }
    }

    /// Restarts the TTL of the shifts of these keys, whose left rows may have been written.
    pub(super) fn renew(&mut self, keys: &[u32]) {
        if !self.slots.is_empty() {
            keys.iter().filter_map(|key| self.slots.get(key)).for_each(|slot| self.rows.mark(*slot));
        }
    }

    /// Removes a bounded number of expired shifts, and returns their keys. Returns `None` if no expired shifts remain.
    pub(super) fn expire(&mut self, keys: &KeyTable, now_ms: i64) -> Result<Option<Vec<u32>>> {
        self.rows.set_time(now_ms);
        let Some(slots) = self.rows.expired(now_ms, FORGOTTEN_MAX) else { return Ok(None) };
        let expired: Vec<u32> = slots.into_iter().map(|slot| self.rows.owner(slot)).collect();
        expired.iter().try_for_each(|key| self.remove(keys, *key))?;
        Ok(Some(expired))
    }

    pub(super) fn fields(&self) -> &RowFields {
        &self.fields
    }

    pub(super) fn state_table(&self) -> (String, Schema) {
        (COUNT_SHIFTS.to_owned(), self.fields.schema())
    }

    pub(super) fn freeze(&mut self, keys: FrozenKeys, since: Since, memory: &Memory) -> Result<FrozenTable> {
        let identifying = RowFields { values: Vec::new(), ..self.fields.clone() };
        let mut table = self.rows.freeze(since, memory).into_table(COUNT_SHIFTS, keys, &identifying)?;
        let hot_keys = Arc::new(vec![self.hot_keys.freeze(memory)]);
        for (index, field) in self.fields.values.iter().enumerate() {
            let value = move |hot: &HotKey| Some(hot.to_values()[index]);
            table = table.with_column(field.clone(), word_cells(DataType::Int64, Arc::clone(&hot_keys), value));
        }
        Ok(table)
    }

    /// Restores the row of a key, given its sequence number and the time of its last write.
    pub(super) fn restore(&mut self, key: u32, (number, written_ms): (i64, i64), hot: HotKey) -> Result<()> {
        self.rows.set_time(written_ms);
        self.slots.insert(key, self.rows.restore(key, number, &[], 0)?);
        self.set(key, hot)
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.rows.bytes() + self.hot_keys.bytes() + self.slots.allocation_size()
    }
}

/// Returns the least stored count of a key, unless it has few left rows, or one that was restored without a count.
fn least_stored_count(left: &Side, key: u32) -> Option<u32> {
    let partners = left.partners.as_ref().filter(|_| left.row_count(key) >= HOT_KEY_ROWS)?;
    let mut counts = left.rows_of(key).map(|slot| *partners.get(slot));
    counts.try_fold(UNCOUNTED, |least, count| (count != UNCOUNTED).then_some(least.min(count)))
}
