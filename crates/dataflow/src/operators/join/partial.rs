//! Lets a join store and retract the rows of a large spilled key without loading the other rows of the same input.
//!
//! A semi or anti join that only [tests existence](super::plan::JoinPlan::tests_existence) rarely needs the other input either:
//!
//! - A left row needs only the [number](super::unloaded) of the right rows.
//! - A right change needs the left rows only if it may add the first right row of its key or remove the last one. With a TTL it
//!   always needs them, because it changes their stored counts and restarts their TTL.
//! - If the right rows have no columns but the key, they are all equal and form one item. Without a TTL, a retraction can remove
//!   any of them, so it takes one from a *reserve* of eager rows.
//!
//! A temporal join finds its rows [by time](super::spilled_versions) instead.

use hashbrown::{HashMap, HashSet};
use weir_state::rows::RowTable;
use weir_state::spill::{EagerRows, ITEMIZED_ROWS_MIN, Item, ItemStore, ItemTable};
use weir_types::Result;

use super::Join;
use super::pending::adds;
use super::side::NONE;
use super::snapshot::TABLES;
use super::spilled_versions::paged_tables;
use crate::element::{Batch, RowOp};
use crate::operators::sorted::{RowLookup, SplitRows};
use crate::partial_keys::{LackingRows, PartialKeys, Requests};

impl Join {
    /// Returns the inputs that have retractions or refreshes, in the order of their item tables.
    fn lookups(&self) -> impl Iterator<Item = (usize, RowLookup<'_>)> {
        (0..2)
            .filter_map(|input| Some((input, RowLookup::new(&self.plan.inputs[input], self.sides[input].identity()?))))
    }

    /// Returns the index of an input's item table, if it has one.
    fn item_table_of(&self, input: usize) -> Option<usize> {
        let has_table = |input: &usize| self.sides[*input].identity().is_some();
        has_table(&input).then(|| (0..input).filter(has_table).count())
    }

    /// Returns whether a right change affects the left rows only if it decides whether its key has right rows.
    fn ignores_further_matches(&self) -> bool {
        self.plan.tests_existence() && !self.plan.has_ttl
    }

    fn has_reserve(&self) -> bool {
        self.ignores_further_matches() && self.plan.inputs[1].values.is_empty()
    }

    /// Returns the key slot of each row of a right batch, or [`NONE`] if its key has no rows in memory and is not partial.
    fn right_key_slots(&mut self, batch: &Batch) -> Result<(Vec<u32>, Vec<u64>)> {
        let SplitRows { keys, hashes, .. } =
            self.plan.inputs[1].split(&batch.clone().normalize_nested()?, self.range)?;
        let mut slots = Vec::with_capacity(hashes.len());
        for (row, &hash) in hashes.iter().enumerate() {
            slots.push(match self.unloaded.has_hash(hash) {
                true => self.keys.find_or_insert(hash, &keys, row)?,
                false => self.keys.find(hash, &keys, row).unwrap_or(NONE),
            });
        }
        self.sides.iter_mut().for_each(|side| side.reserve(self.keys.slots()));
        Ok((slots, hashes))
    }

    /// Requests the stored rows that a batch retracts or refreshes.
    fn request_own_rows(&mut self, input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        let Some(table) = self.item_table_of(input) else { return Ok(()) };
        if input == 1 && self.has_reserve() && !batch.is_refresh() {
            return self.request_reserve(table, batch, requests);
        }
        let Some((_, lookup)) = self.lookups().nth(table) else { return Ok(()) };
        let rows = requests.partial_rows(table);
        let items = lookup.removed_items(batch, &rows, self.refreshes_duplicates[input])?;
        items.into_iter().for_each(|(row, item)| requests.item(table, row, item));
        if input == 1 && self.plan.has_witnesses() && !self.plan.tests_existence() && !batch.is_refresh() {
            // A retraction may remove a witness, which any other row can replace.
            let hashes = requests.hashes();
            let searching = rows.into_iter().filter(|row| !adds(batch, *row));
            searching.for_each(|row| requests.all_rows(table, row, hashes[row]));
        }
        Ok(())
    }

    /// Requests the reserve for each retraction in a right batch, and the whole key for one that finds no row in memory.
    fn request_reserve(&mut self, table: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        if (0..batch.len()).all(|row| adds(batch, row)) {
            return Ok(());
        }
        let (keys, hashes) = self.right_key_slots(batch)?;
        let mut loaded_rows: HashMap<u32, u32> = HashMap::new();
        for (row, (&key, &hash)) in keys.iter().zip(&hashes).enumerate() {
            if requests.outline(table, hash).is_none() {
                continue;
            }
            let count = loaded_rows.entry(key).or_insert_with(|| self.sides[1].row_count(key));
            if adds(batch, row) {
                *count += 1;
            } else if *count > 0 {
                *count -= 1;
            } else if requests.require_item(table, row, Item::EAGER) {
                requests.all_rows(table, row, hash);
            }
        }
        Ok(())
    }

    /// Requests the stored rows of the other input that a batch can affect or match.
    fn request_other_rows(&mut self, input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        let table = self.item_table_of(1 - input).filter(|_| input == 1 || !self.plan.tests_existence());
        let Some(table) = table else { return Ok(()) };
        let hashes = requests.hashes();
        let mut rows = requests.partial_rows(table);
        if self.probes_selectively(input) && !rows.is_empty() {
            let probing = self.probing_keys(batch)?;
            rows.retain(|row| probing.contains(&hashes[*row]));
        }
        rows.into_iter().for_each(|row| requests.all_rows(table, row, hashes[row]));
        Ok(())
    }
}

/// Returns whether a row is the first half of an update that keeps its key.
fn is_updated_within_key(batch: &Batch, keys: &[u32], row: usize) -> bool {
    let update = [RowOp::UpdateBefore as u8, RowOp::UpdateAfter as u8];
    batch.ops.as_ref().is_some_and(|ops| ops[row..].starts_with(&update)) && keys[row] == keys[row + 1]
}

impl PartialKeys for Join {
    fn item_tables(&self) -> Vec<ItemTable> {
        if self.plan.has_versions() {
            return paged_tables();
        }
        self.lookups().map(|(input, lookup)| lookup.item_table(TABLES[input])).collect()
    }

    fn request_rows(&mut self, input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        if self.plan.has_versions() {
            return self.request_retracted_pages(input, batch, requests);
        }
        if let Some(table) = self.item_table_of(1).filter(|_| self.plan.tests_existence()) {
            let outlines = requests.hashes().iter().filter_map(|&hash| Some((hash, requests.outline(table, hash)?)));
            outlines.for_each(|(hash, outline)| self.unloaded.read_bounds(hash, &outline.bounds));
        }
        self.request_own_rows(input, batch, requests)?;
        self.request_other_rows(input, batch, requests)
    }

    fn request_due_rows(&mut self, until_ms: i64, hashes: &HashSet<u64>, stores: &[&ItemStore]) -> Result<LackingRows> {
        self.request_due_pages(until_ms, hashes, stores)
    }

    fn unloaded_timers(&self, stores: &[&ItemStore], show: &mut dyn FnMut(u64, i64)) -> Result<()> {
        if self.plan.has_versions() { self.timers_of_pages(stores, show) } else { Ok(()) }
    }

    fn probes_selectively(&self, input: usize) -> bool {
        input == 1 && self.ignores_further_matches()
    }

    fn probing_keys(&mut self, batch: &Batch) -> Result<HashSet<u64>> {
        let mut probing = HashSet::new();
        if batch.is_refresh() {
            return Ok(probing);
        }
        let (keys, hashes) = self.right_key_slots(batch)?;
        // The counts are lower bounds, because a retraction need not find its row.
        let mut right_rows: HashMap<u32, u32> = HashMap::new();
        let mut row = 0;
        while row < keys.len() {
            let key = keys[row];
            let stored_rows = || self.sides[1].row_count(key) + self.unloaded.count(&self.keys, key);
            let count = if key == NONE { &mut 0 } else { right_rows.entry(key).or_insert_with(stored_rows) };
            let before = *count;
            if before > 0 && is_updated_within_key(batch, &keys, row) {
                // The two halves are processed together, so the left rows never see the key without a right row.
                row += 2;
                continue;
            }
            *count = if adds(batch, row) { before + 1 } else { before.saturating_sub(1) };
            if before == 0 || *count == 0 {
                probing.insert(hashes[row]);
            }
            row += 1;
        }
        Ok(probing)
    }

    fn eager_rows(&mut self, stores: &[&ItemStore]) -> Result<Vec<EagerRows>> {
        if self.plan.has_versions() {
            return stores.iter().enumerate().map(|(input, store)| self.cut_pages(input, store)).collect();
        }
        let Some(table) = self.item_table_of(1).filter(|_| self.plan.tests_existence()) else { return Ok(Vec::new()) };
        let store = stores[table];
        let has_reserve = self.has_reserve();
        let Self { keys, sides: [_, right], unloaded, .. } = self;
        unloaded.retain(|hash| store.outline(hash).is_some());
        store.outlines().for_each(|(hash, outline)| unloaded.read_bounds(hash, &outline.bounds));
        // Keys with the same hash are spilled in the same way.
        let large_keys = keys.held().filter(|key| right.row_count(*key) as usize >= ITEMIZED_ROWS_MIN);
        let large_hashes: HashSet<u64> = large_keys.map(|key| keys.hash(key)).collect();
        let mut slots = HashSet::new();
        for key in keys.held().filter(|key| right.has_rows(*key)) {
            let hash = keys.hash(key);
            if !large_hashes.contains(&hash) && !unloaded.has_hash(hash) {
                continue;
            }
            unloaded.add(keys, key, right.rows_of(key).map(|slot| right.rows.expires_at_ms(slot)));
            // A reserve that is still on disk would grow with each eviction.
            if has_reserve && store.lacks_eager_rows(hash) != Some(true) {
                slots.extend(right.rows_of(key).take(store.spare_rows(hash)));
            }
        }
        Ok(vec![EagerRows { table: TABLES[1].to_owned(), slots, bounds: unloaded.to_bounds(), ..EagerRows::default() }])
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        self.sides.iter_mut().map(|side| &mut side.rows).collect()
    }
}
