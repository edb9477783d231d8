//! Lets a Top-N over changes work on large spilled keys of which it has only some rows.
//!
//! A key has a *bound*, which is the [sort key](Sorted::write_sort_key) of a row. All rows up to the bound are eager, and
//! a change also loads the row that it replaces. The result is correct for as long as enough of the rows up to the bound
//! remain. A Top-N over inserts needs its [last rows](super::tails) instead.

use std::cmp::Ordering;

use hashbrown::{HashMap, HashSet};
use weir_state::rows::RowTable;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, Item, ItemStore, ItemTable, Outline};
use weir_state::values::Values;
use weir_types::Result;

use super::Rank;
use super::tails::Tail;
use crate::element::Batch;
use crate::operator::Progress;
use crate::operators::sorted::list::Entry;
use crate::operators::sorted::{Changing, Input, ROWS, ROWS_TABLE, RowLookup, Sorted};
use crate::partial_keys::{PartialKeys, Requests};

impl Rank {
    /// Returns the number of leading places that determine the result, or `None` if all rows do. Rows that share a rank
    /// have one place, and their last place is known to be complete only if another one follows.
    pub(super) fn needed_places(&self) -> Option<usize> {
        if self.emits_all {
            // The operator needs to know only that the key has rows.
            return Some(1);
        }
        let places = usize::try_from(u32::try_from(self.ranks.to).ok()?).ok()?;
        Some(places + usize::from(!self.ranks.are_places()))
    }

    /// Returns the rows of a key, each with whether it is the first of its place.
    fn places(&self, key: u32) -> impl Iterator<Item = (Entry, bool)> {
        let no_input = Input::default();
        let has_ties = !self.emits_all && !self.ranks.are_places();
        let mut previous = None;
        self.sorted.lists[key as usize].iter().map(move |entry| {
            let is_tie = |previous| has_ties && self.sorted.compare(&no_input, previous, entry) == Ordering::Equal;
            (entry, !previous.replace(entry).is_some_and(is_tie))
        })
    }

    /// Returns the row of the batch from which the known rows of a key may not suffice, if there is one. `removed_at`
    /// returns the first row of the batch that may remove a stored row.
    fn exhausted_at(&self, key: u32, bound: &[u8], removed_at: impl Fn(u32) -> Option<usize>) -> Option<usize> {
        let needed = self.needed_places()?;
        let mut sort_key = Vec::new();
        // For each known place, the row of the batch that removes its last row.
        let mut ends: Vec<usize> = Vec::new();
        let mut lasting = 0;
        for (entry, starts_place) in self.places(key) {
            self.sorted.write_sort_key(entry.row, &mut sort_key);
            if sort_key.as_slice() > bound {
                break;
            }
            let previous = if starts_place { 0 } else { ends.pop().unwrap_or(0) };
            let end = previous.max(removed_at(entry.row).unwrap_or(usize::MAX));
            lasting += usize::from(end == usize::MAX && previous != usize::MAX);
            if lasting == needed {
                return None;
            }
            ends.push(end);
        }
        ends.sort_unstable();
        Some(ends.len().checked_sub(needed).map_or(0, |place| ends[place]))
    }

    /// Returns a bound that admits the needed rows of a key and `spare` more, if the key has `surplus` rows beyond those
    /// that `bound` admits too.
    fn tighter_bound(&self, key: u32, bound: Option<&[u8]>, spare: usize, surplus: usize) -> Option<Vec<u8>> {
        let mut places = self.needed_places()?;
        let mut rows = self.places(key).skip_while(|(_, starts_place)| {
            places -= usize::from(*starts_place);
            places > 0
        });
        let (last_kept, _) = rows.nth(spare)?;
        let (last_surplus, _) = rows.nth(surplus)?;
        let mut sort_key = Vec::new();
        self.sorted.write_sort_key(last_surplus.row, &mut sort_key);
        if bound.is_some_and(|bound| sort_key.as_slice() > bound) {
            return None;
        }
        self.sorted.write_sort_key(last_kept.row, &mut sort_key);
        Some(sort_key)
    }

    fn lookup(&self) -> Option<RowLookup<'_>> {
        self.changing.as_ref().and_then(Changing::identity).map(|identity| RowLookup::new(&self.sorted.plan, identity))
    }
}

fn only_bound(bounds: &Bounds) -> &[u8] {
    bounds.first().and_then(Option::as_deref).unwrap_or_default()
}

/// Adds the rows of a key up to `bound` to `slots`.
fn add_eager_rows(sorted: &Sorted, key: u32, bound: &[u8], slots: &mut HashSet<u32>) {
    let mut sort_key = Vec::new();
    slots.extend(sorted.lists[key as usize].iter().map(|entry| entry.row).take_while(|row| {
        sorted.write_sort_key(*row, &mut sort_key);
        sort_key.as_slice() <= bound
    }));
}

impl PartialKeys for Rank {
    fn item_tables(&self) -> Vec<ItemTable> {
        let of_inserts = || {
            let by_value = self.is_dense().then(|| RowLookup::by_order(&self.sorted.plan).item_table(ROWS));
            let lookup_columns = by_value.map(|table| table.lookup_columns).unwrap_or_default();
            ItemTable { name: ROWS.to_owned(), lookup_columns, do_rows_expire: false }
        };
        vec![self.lookup().map_or_else(of_inserts, |lookup| lookup.item_table(ROWS))]
    }

    fn request_rows(&mut self, _input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        while self.expire_rows()? == Progress::More {}
        if self.changing.is_none() {
            return self.request_beyond_tails(batch, requests);
        }
        let rows = requests.partial_rows(ROWS_TABLE);
        let Some(lookup) = self.lookup().filter(|_| !rows.is_empty()) else { return Ok(()) };
        let hashes = requests.hashes();
        let upserts = self.changing.as_ref().is_some_and(Changing::upserts);
        let mut first_removals: HashMap<(u64, Item), usize> = HashMap::with_capacity(rows.len());
        for (row, item) in lookup.removed_items(batch, &rows, upserts)? {
            requests.item(ROWS_TABLE, row, item);
            first_removals.entry((hashes[row], item)).or_insert(row);
        }
        let keys = self.sorted.plan.keys.iter().map(|&key| Values::for_key(batch.rows.column(key)));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let mut checked = HashSet::new();
        for row in rows {
            let hash = hashes[row];
            let exhausted_at = match (self.sorted.keys.find(hash, &keys, row), requests.outline(ROWS_TABLE, hash)) {
                (Some(key), _) if !checked.insert(key) => None,
                (Some(key), Some(outline)) => self.exhausted_at(key, only_bound(&outline.bounds), |slot| {
                    first_removals.get(&(hash, lookup.stored_item(self.sorted.rows.get(slot)))).copied()
                }),
                _ => Some(row),
            };
            exhausted_at
                .into_iter()
                .for_each(|exhausted_at| requests.all_rows(ROWS_TABLE, exhausted_at.max(row), hash));
        }
        Ok(())
    }

    fn timer_of(&self, outline: &Outline) -> Option<i64> {
        Tail::of(outline)?.due_ms
    }

    fn eager_rows(&mut self, stores: &[&ItemStore]) -> Result<Vec<EagerRows>> {
        let store = stores[ROWS_TABLE];
        if self.changing.is_none() {
            return Ok(vec![self.eager_tails(store)]);
        }
        let keys = &self.sorted.keys;
        let mut bounds: HashMap<u64, Bounds> = HashMap::new();
        for key in keys.held() {
            let hash = keys.hash(key);
            let spare = store.spare_rows(hash);
            // Keys with the same hash share the tightest of their bounds.
            let bound = bounds.get(&hash).or_else(|| Some(&store.outline(hash)?.bounds)).map(only_bound);
            let surplus = if bound.is_some() { spare } else { ITEMIZED_ROWS_MIN };
            let may_tighten = self.sorted.lists[key as usize].len() > spare + surplus;
            let tighter = may_tighten.then(|| self.tighter_bound(key, bound, spare, surplus)).flatten();
            if let Some(bound) = tighter.or_else(|| bound.map(<[u8]>::to_vec)) {
                bounds.insert(hash, vec![Some(bound)]);
            }
        }
        let mut slots = HashSet::new();
        for (key, bounds) in keys.held().filter_map(|key| Some((key, bounds.get(&keys.hash(key))?))) {
            add_eager_rows(&self.sorted, key, only_bound(bounds), &mut slots);
        }
        Ok(vec![EagerRows { table: ROWS.to_owned(), slots, bounds, ..EagerRows::default() }])
    }

    fn set_has_partial_keys(&mut self, has_partial_keys: bool) {
        self.is_expiry_paused = has_partial_keys;
        self.partial_ranks.clear();
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        vec![&mut self.sorted.rows]
    }
}
