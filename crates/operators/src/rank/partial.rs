//! Lets a Top-N over changes work on large spilled keys of which it has only some rows.
//!
//! A key has a *bound*, which is the [sort key](Sorted::write_sort_key) of a row. All rows up to the bound are eager, and
//! a change also loads the row that it replaces. The result is correct for as long as enough of the rows up to the bound
//! remain. If the limit is large, the [leading rows](super::leading) stay on disk too, and a key with fewer rows has no bound.
//! A Top-N over inserts needs its [last rows](super::tails) instead.

use std::cmp::Ordering;

use hashbrown::{HashMap, HashSet};
use weir_state::rows::RowTable;
use weir_state::spill::{EagerRows, ITEMIZED_ROWS_MIN, Item, ItemStore, ItemTable, Outline};
use weir_state::values::Values;
use weir_types::Result;

use super::Rank;
use super::tails::Tail;
use crate::element::Batch;
use crate::operator::Progress;
use crate::partial_keys::{PartialKeys, Requests};
use crate::sorted::list::Entry;
use crate::sorted::{Changing, Input, ROWS, ROWS_TABLE, RowLookup, Sorted};

impl Rank {
    /// Returns the number of places that determine the result after the first `skipped` ranks. Rows that share a rank have one
    /// place, and their last place is known to be complete only if another one follows.
    fn needed_places(&self, skipped: u64) -> usize {
        if self.emits_all {
            // The operator needs to know only that the key has rows.
            return 1;
        }
        let places = usize::try_from(self.ranks.to.saturating_sub(skipped).max(1)).unwrap_or(usize::MAX);
        places.saturating_add(usize::from(!self.ranks.are_places()))
    }

    /// Returns the least sort key that a row with the same rank as a stored row can have.
    pub(super) fn least_key_of_rank(&self, entry: Entry) -> Vec<u8> {
        if self.ranks.are_places() {
            self.sorted.sort_key(entry.row)
        } else {
            self.sorted.value_key(&Input::default(), entry.row)
        }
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
        let needed = self.needed_places(self.ranks_in_memory(key).skipped);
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

    /// Returns a bound that admits the needed rows of a key and a reserve, if `bound` admits many more.
    fn tighter_bound(&self, key: u32, bound: Option<&[u8]>, store: &ItemStore) -> Option<Vec<u8>> {
        let hash = self.sorted.keys.hash(key);
        let spare = store.spare_rows(hash);
        let surplus = if bound.is_some() { spare } else { ITEMIZED_ROWS_MIN };
        if self.sorted.lists[key as usize].len() <= spare + surplus {
            return None;
        }
        let skipped = self.unloaded_rows(store, hash).map_or(0, |leading| leading.ranks(self.sorted.now_ms()));
        let mut places = self.needed_places(skipped);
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

    /// Chooses the bounds and the eager rows of the keys that are spilled by item.
    fn rows_within_bounds(&self, store: &ItemStore) -> EagerRows {
        let Sorted { keys, lists, .. } = &self.sorted;
        // Keys with the same hash share the tightest of their bounds.
        let mut tightened: HashMap<u64, Vec<u8>> = HashMap::new();
        let old_bound = |hash| store.outline(hash).and_then(bound_of);
        for key in keys.held() {
            let hash = keys.hash(key);
            let bound = tightened.get(&hash).map(Vec::as_slice).or_else(|| old_bound(hash));
            tightened.extend(self.tighter_bound(key, bound, store).map(|bound| (hash, bound)));
        }
        let can_lead = !(self.emits_all || self.passes_all_rows || self.is_newest);
        let large_keys = HashSet::<u32>::from_iter(self.sorted.large_or_partial_keys(store));
        let mut eager = EagerRows { table: ROWS.to_owned(), ..EagerRows::default() };
        for key in keys.held() {
            let hash = keys.hash(key);
            let bound = tightened.get(&hash).map(Vec::as_slice).or_else(|| old_bound(hash));
            let is_itemized = bound.is_some() || store.outline(hash).is_some();
            if !is_itemized && !large_keys.contains(&key) {
                continue;
            }
            let length = bound.map_or(usize::MAX, |bound| self.sorted.rank_by_sort_key(key, |row| row <= bound));
            let known: Vec<Entry> = lists[key as usize].iter().take(length).collect();
            if known.is_empty() && eager.bounds.contains_key(&hash) {
                // The outline belongs to another key with this hash.
                continue;
            }
            let unloaded = self.unloaded_rows(store, hash);
            let knows_ranks =
                store.lacks_eager_rows(hash) != Some(true) && (unloaded.is_some() || large_keys.contains(&key));
            let (leading, leading_bounds) = if can_lead && knows_ranks {
                self.assign_leading_rows((key, &known), store, &mut eager)
            } else {
                (0..0, unloaded.map(|leading| leading.to_bounds()).unwrap_or_default())
            };
            if is_itemized || !leading.is_empty() {
                eager.slots.extend(known[..leading.start].iter().chain(&known[leading.end..]).map(|entry| entry.row));
                eager.bounds.insert(hash, [vec![bound.map(<[u8]>::to_vec)], leading_bounds].concat());
            }
        }
        // A key without rows in memory may have lost its leading rows, and its outline must then stop counting them.
        for (hash, outline) in store.outlines() {
            eager.bounds.entry(hash).or_insert_with(|| {
                let leading_bounds = self.unloaded_rows(store, hash).map(|leading| leading.to_bounds());
                [vec![bound_of(outline).map(<[u8]>::to_vec)], leading_bounds.unwrap_or_default()].concat()
            });
        }
        eager
    }

    pub(super) fn lookup(&self) -> Option<RowLookup<'_>> {
        self.changing.as_ref().and_then(Changing::identity).map(|identity| RowLookup::new(&self.sorted.plan, identity))
    }
}

fn bound_of(outline: &Outline) -> Option<&[u8]> {
    outline.bounds.first()?.as_deref()
}

impl PartialKeys for Rank {
    fn item_tables(&self) -> Vec<ItemTable> {
        let of_inserts = || {
            let by_value = self.is_dense().then(|| RowLookup::by_order(&self.sorted.plan).item_table(ROWS));
            let lookup_columns = by_value.map(|table| table.lookup_columns).unwrap_or_default();
            ItemTable { name: ROWS.to_owned(), lookup_columns, do_rows_expire: true }
        };
        vec![self.lookup().map_or_else(of_inserts, |lookup| lookup.item_table(ROWS))]
    }

    fn request_rows(&mut self, _input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        // A pass keeps the time of its start. The rows on disk expire by the current time, so the last pass must find nothing.
        while self.expire_rows()? == Progress::More || self.expire_rows()? == Progress::More {}
        if self.changing.is_none() {
            return self.request_beyond_tails(batch, requests);
        }
        let rows = requests.partial_rows(ROWS_TABLE);
        self.request_leading_rows(batch, &rows, requests)?;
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
                (Some(key), Some(outline)) => bound_of(outline).and_then(|bound| {
                    self.exhausted_at(key, bound, |slot| {
                        first_removals.get(&(hash, lookup.stored_item(self.sorted.rows.get(slot)))).copied()
                    })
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
        Ok(vec![if self.changing.is_some() { self.rows_within_bounds(store) } else { self.eager_tails(store) }])
    }

    fn set_has_partial_keys(&mut self, has_partial_keys: bool) {
        self.is_expiry_paused = has_partial_keys;
        self.partial_ranks.clear();
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        vec![&mut self.sorted.rows]
    }
}
