//! Lets an updating aggregate work on large spilled groups of which it has only some values.
//!
//! A row needs only its own value, and `MIN` and `MAX` also need the [extreme ones](super::extremes). A group is
//! completed before it is removed, because its other values would otherwise stay on disk.

use hashbrown::HashMap;
use weir_state::spill::{EagerRows, ItemStore, ItemTable};
use weir_state::values::Values;
use weir_types::Result;

use super::GroupAggregate;
use super::changes::retracts;
use super::extremes::{Extremes, RowChange};
use crate::element::Batch;
use crate::operator::Progress;
use crate::operators::aggregate::items::{PartialValues, keys_of, request_values, value_tables};
use crate::partial_keys::{PartialKeys, Requests};

impl GroupAggregate {
    /// Removes the expired groups. If some of them are partial, requests those instead and returns false.
    fn expire_complete_groups(&mut self, requests: &mut Requests<'_>) -> Result<bool> {
        let Some(aging) = &self.aging else { return Ok(true) };
        let now_ms = aging.clock.now_ms();
        if aging.expiry.timer_ms().is_none_or(|timer_ms| timer_ms > now_ms) {
            return Ok(true);
        }
        let keys = &self.table.keys;
        let expired = keys.held().filter(|slot| aging.expiry.is_expired(*slot, now_ms)).map(|slot| keys.hash(slot));
        let partial: Vec<u64> = expired.filter(|hash| requests.is_partial(*hash)).collect();
        partial.iter().for_each(|hash| requests.whole_key(0, *hash));
        while partial.is_empty() && self.expire_state_at(now_ms, |_, _, _| false)? == Progress::More {}
        Ok(partial.is_empty())
    }

    /// Requests the groups that lose their last row or all of their known extreme values.
    fn request_exhausted_groups(
        &self,
        batch: &Batch,
        keys: &[Values],
        partial: &PartialValues,
        requests: &mut Requests<'_>,
    ) {
        let Some(counts) = &self.rows else { return };
        let hashes = requests.hashes();
        let mut remaining = HashMap::new();
        let mut changes = Vec::with_capacity(partial.rows.len());
        for &row in &partial.rows {
            let Some(slot) = self.table.keys.find(hashes[row], keys, row) else {
                // Another key has the same hash.
                requests.whole_key(row, hashes[row]);
                continue;
            };
            let is_retraction = batch.ops.as_ref().is_some_and(|ops| retracts(&ops[row]));
            let count = remaining.entry(slot).or_insert_with(|| *counts.get(slot));
            *count += if is_retraction { -1 } else { 1 };
            if *count == 0 {
                requests.whole_key(row, hashes[row]);
            }
            changes.push(RowChange { row, slot, is_retraction });
        }
        self.extremes(partial.set).request_exhausted(&changes, &partial.values, requests);
    }

    fn extremes(&self, set: usize) -> Extremes<'_> {
        Extremes::new(&self.plan, set, &self.counted[set])
    }
}

impl PartialKeys for GroupAggregate {
    fn item_tables(&self) -> Vec<ItemTable> {
        value_tables(&self.plan, 0, |set| self.set_name(set))
    }

    fn request_rows(&mut self, _input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        if !self.expire_complete_groups(requests)? {
            return Ok(());
        }
        let partial = request_values(&self.plan, batch, requests)?;
        if self.plan.retracting && !partial.is_empty() {
            let keys = keys_of(&self.plan, batch)?;
            partial.iter().for_each(|partial| self.request_exhausted_groups(batch, &keys, partial, requests));
        }
        Ok(())
    }

    fn due_keys(&mut self, until_ms: i64, show: &mut dyn FnMut(u64)) {
        let timers = self.closing.iter().flat_map(|closing| closing.timers());
        timers.take_while(|(_, due_ms)| *due_ms <= until_ms).for_each(|(slot, _)| show(self.table.keys.hash(slot)));
    }

    fn eager_rows(&self, stores: &[&ItemStore]) -> Vec<EagerRows> {
        let Some(counts) = &self.rows else { return Vec::new() };
        let of_set =
            |(set, store): (usize, &&ItemStore)| self.extremes(set).eager_rows(&self.table.keys, counts, store);
        stores.iter().enumerate().filter_map(of_set).collect()
    }

    fn set_has_partial_keys(&mut self, has_partial_keys: bool) {
        self.aging.iter_mut().for_each(|aging| aging.is_paused = has_partial_keys);
    }
}
