//! Loads the rows of [partial keys](crate::partial_keys) that an operator requests.
//!
//! Items are loaded first, because the operator needs the eager rows of a key to decide whether it must have the others.

use weir_state::spill::Item;
use weir_types::Result;

use super::Spilling;
use super::phases::Fetched;
use crate::element::{Batch, RowOp, Watermark};
use crate::partial_keys::{Request, Requests};

impl Spilling {
    /// Returns the number of leading rows for which the operator has all rows that it needs of their partial keys, or
    /// starts loading the missing ones and returns 0. `self.hashes` must start with the key hashes of the batch.
    pub(super) fn fetch_items(&mut self, input: usize, batch: &Batch, passed: Watermark) -> Result<usize> {
        let Some(operator) = self.operator.partial_keys() else { return Ok(batch.len()) };
        let stores = self.disk.item_stores();
        let mut requests = Requests::new(&stores, &self.hashes[..batch.len()], passed);
        operator.request_rows(input, batch, &mut requests)?;
        let Requests { mut items, mut keys, .. } = requests;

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
        if ready == 0 || (!keys.is_empty() && self.fetched < Fetched::RestOfKeys) {
            self.fetched = Fetched::RestOfKeys;
            keys.sort_by_key(|request| request.row);
            self.disk.complete_keys(&self.share, keys.iter().map(|request| (request.table, request.hash)));
            return Ok(0);
        }
        Ok(ready)
    }

    /// Returns the partial keys that have a timer at or before `until_ms`, each with the index of an item table.
    pub(super) fn due_partial_keys(&mut self, until_ms: i64) -> Vec<(usize, u64)> {
        let mut due = Vec::new();
        if let Some(operator) = self.operator.partial_keys().filter(|_| self.disk.summary.has_partial_keys) {
            let stores = self.disk.item_stores();
            operator.due_keys(until_ms, &mut |hash| {
                let tables = (0..stores.len()).filter(|table| stores[*table].outline(hash).is_some());
                due.extend(tables.map(|table| (table, hash)));
            });
        }
        due
    }
}

/// Returns the first row that has to wait for one of `requests`. The two rows of an update wait together.
fn first_row<T>(requests: &[Request<T>], batch: &Batch) -> Option<usize> {
    let row = requests.iter().map(|request| request.row).min()?;
    let follows_its_retraction =
        batch.ops.as_ref().is_some_and(|ops| ops[..row].last() == Some(&(RowOp::UpdateBefore as u8)));
    Some(row - usize::from(follows_its_retraction))
}
