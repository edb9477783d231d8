//! Loads the rows of [partial keys](weir_operators::partial_keys) that an operator requests.
//!
//! Items are loaded first, because the operator needs the eager rows of a key to decide whether it must have the others.

use hashbrown::HashSet;
use weir_operators::element::{Batch, RowOp, Watermark};
use weir_operators::operator::Timing;
use weir_operators::partial_keys::{LackingRows, Request, Requests};
use weir_state::spill::{Item, ItemStore};
use weir_types::Result;

use super::Spilling;
use super::phases::Fetched;

impl Spilling {
    /// Returns the number of leading rows for which the operator has all rows that it needs of their partial keys, or
    /// starts loading the missing ones and returns 0. `self.hashes` must start with the key hashes of the batch.
    pub(super) fn fetch_items(&mut self, input: usize, batch: &Batch, passed: Watermark) -> Result<usize> {
        let LackingRows { mut items, mut keys } = self.lacking_rows(input, batch, passed)?;
        let with_items = first_row(&items, batch).unwrap_or(batch.len());
        if with_items == 0 || (!items.is_empty() && self.fetched < Fetched::ItemsOfRows) {
            self.fetched = self.fetched.max(Fetched::ItemsOfRows);
            self.loads_eager_rows |= items.iter().any(|request| request.wanted == Item::EAGER);
            items.sort_by_key(|request| request.row);
            self.disk.fetch_items(&self.share, &items);
            return Ok(0);
        }
        keys.retain(|request| request.row < with_items);
        let ready = first_row(&keys, batch).unwrap_or(with_items);
        keys.sort_by_key(|request| request.row);
        let mut keys: Vec<(usize, u64)> = keys.iter().map(|request| (request.table, request.hash)).collect();
        let mut scanned = self.scanned_keys(Some(input), &keys);
        if ready == 0
            && let Some(scan) = keys.first().and_then(|first| scanned.remove(first))
        {
            return Ok(self.plan_scan(scan));
        }
        keys.retain(|key| !scanned.contains_key(key));
        if ready == 0 || (!keys.is_empty() && self.fetched < Fetched::RestOfKeys) {
            self.fetched = Fetched::RestOfKeys;
            self.disk.complete_keys(&self.share, keys);
            return Ok(0);
        }
        Ok(ready)
    }

    /// Returns the rows that the operator lacks for a batch. `self.hashes` must start with the key hashes of the batch.
    pub(super) fn lacking_rows(&mut self, input: usize, batch: &Batch, passed: Watermark) -> Result<LackingRows> {
        let Some(operator) = self.operator.partial_keys() else { return Ok(LackingRows::default()) };
        let stores = self.disk.item_stores();
        let mut requests = Requests::new(&stores, &self.hashes[..batch.len()], passed);
        operator.request_rows(input, batch, &mut requests)?;
        Ok(requests.finish())
    }

    /// Returns the eager rows that the operator lacks of the partial keys with these hashes.
    fn lacking_eager_rows(&self, hashes: &[u64]) -> LackingRows {
        let stores = self.disk.item_stores();
        let mut requests = Requests::new(&stores, hashes, Watermark::MIN);
        (0..stores.len()).for_each(|table| drop(requests.partial_rows(table)));
        requests.finish()
    }

    /// Returns the rows that an operator with waiting rows lacks to advance to `until_ms`.
    pub(super) fn lacking_due_rows(&mut self, until_ms: i64) -> Result<LackingRows> {
        let may_request_rows = self.operator.waiting_rows().is_some() && self.operator.partial_keys().is_some();
        if !self.disk.summary.has_partial_keys || !may_request_rows {
            return Ok(LackingRows::default());
        }
        let stores = self.disk.item_stores();
        let partial = stores.iter().flat_map(|store| store.outlines()).map(|(hash, _)| hash);
        let hashes: HashSet<u64> = partial.filter(|hash| !self.prepared_keys.contains(hash)).collect();
        let mut lacking = self.lacking_eager_rows(&Vec::from_iter(hashes.iter().copied()));
        if lacking.items.is_empty()
            && !hashes.is_empty()
            && let Some(operator) = self.operator.partial_keys()
        {
            lacking = operator.request_due_rows(until_ms, &hashes, &stores)?;
        }
        if lacking.items.is_empty() && lacking.keys.is_empty() {
            self.prepared_keys.extend(hashes);
        }
        Ok(lacking)
    }

    /// Returns the partial keys whose waiting rows may be among the eager rows that have not been loaded.
    pub(super) fn keys_with_unknown_timers(&mut self) -> Vec<u64> {
        let stores = if self.operator.waiting_rows().is_some() { self.disk.item_stores() } else { Vec::new() };
        let lacks_eager_rows = |store: &ItemStore, hash| store.lacks_eager_rows(hash) == Some(true);
        let of_store =
            |store| ItemStore::outlines(store).map(|(hash, _)| hash).filter(move |hash| lacks_eager_rows(store, *hash));
        stores.into_iter().flat_map(of_store).collect()
    }

    /// Returns the partial keys that have a timer at or before `until_ms`, each with the index of an item table.
    pub(super) fn due_partial_keys(&mut self, until_ms: i64) -> Vec<(usize, u64)> {
        let mut hashes = Vec::new();
        self.outlined_timers(&mut |hash, due_ms| hashes.extend((due_ms <= until_ms).then_some(hash)));
        let stores = self.disk.item_stores();
        if let Some(operator) = self.operator.partial_keys().filter(|_| self.disk.summary.has_partial_keys) {
            let is_partial = |hash| stores.iter().any(|store| store.outline(hash).is_some());
            operator.due_keys(until_ms, &mut |hash| hashes.extend(is_partial(hash).then_some(hash)));
        }
        let in_all_tables = hashes.into_iter().flat_map(|hash| (0..stores.len()).map(move |table| (table, hash)));
        in_all_tables.filter(|(table, hash)| stores[*table].outline(*hash).is_some()).collect()
    }

    /// Calls `show` with the hash and the due time of each partial key whose outline has a timer.
    pub(super) fn outlined_timers(&mut self, show: &mut dyn FnMut(u64, i64)) {
        let has_timers = self.operator.timing() != Timing::Never;
        let Some(operator) = self.operator.partial_keys().filter(|_| has_timers) else { return };
        for (hash, outline) in self.disk.item_stores().into_iter().flat_map(ItemStore::outlines) {
            operator.timer_of(outline).into_iter().for_each(|due_ms| show(hash, due_ms));
        }
    }
}

/// Returns the first row that has to wait for one of `requests`. The two rows of an update wait together.
fn first_row<T>(requests: &[Request<T>], batch: &Batch) -> Option<usize> {
    let row = requests.iter().map(|request| request.row).min()?;
    let follows_its_retraction =
        batch.ops.as_ref().is_some_and(|ops| ops[..row].last() == Some(&(RowOp::UpdateBefore as u8)));
    Some(row - usize::from(follows_its_retraction))
}
