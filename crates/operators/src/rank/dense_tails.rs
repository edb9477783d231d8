//! The [tail](super::tails) of a `DENSE_RANK`, which has one row of each of the last ranks.
//!
//! The other rows are on disk by their value, and one rank is one item. A new row loads the ranks that it displaces, and the
//! later ranks if their change is emitted. If it precedes the tail, it also loads its own rank, which shows whether its value is
//! new. A rank with many rows keeps an eager row for that purpose.
//!
//! Invariant: every rank of the tail has a row in memory. An earlier rank without one has all of its rows on disk. The eager
//! row of a rank is the last one to expire.

use hashbrown::HashMap;
use weir_state::spill::{ITEMIZED_ROWS_MIN, Item, ItemStore, Outline, SPARE_ROWS_PARTS};

use super::Rank;
use super::expiring_count::ExpiringCount;
use super::ranks::Ranks;
use super::tails::{Tail, TailStart};
use crate::partial_keys::Requests;
use crate::sorted::list::Entry;
use crate::sorted::{FRESH, Input, ROWS_TABLE, RowLookup};

/// The rows that one rank has in memory.
#[derive(Clone, Copy, Debug)]
struct TiedRows {
    /// The first of the rows that expire last.
    longest_lived: Entry,
    rows: usize,
    /// The time from which the rank has expired if only the rows from disk are counted, or `None` if all rows are new.
    spilled_expires_ms: Option<i64>,
}

/// The effect of the leading rows of a batch on a partial key.
#[derive(Debug)]
pub(super) struct DenseForecast {
    pub(super) ranks: Ranks,
    stored: Vec<TiedRows>,
    /// The index in `stored` at which the tail starts, unless it has all ranks.
    tail_start: Option<usize>,
    /// The index in `stored` from which all ranks have been requested.
    requested_start: usize,
    /// The rows of the batch that have new values, one for each value.
    new_values: HashMap<Item, Vec<Entry>>,
    new_ranks: u64,
}

impl Rank {
    /// Returns the ranks that a key has in memory. `tail` is its outline.
    fn tied_rows(&self, key: u32, tail: Option<&Tail>) -> Vec<TiedRows> {
        let no_input = Input::default();
        let mut all: Vec<TiedRows> = Vec::new();
        for entry in self.sorted.lists[key as usize].iter() {
            let expires_ms = self.expires_ms(entry);
            let was_spilled = tail.is_some_and(|tail| self.sorted.rows.number(entry.row) < tail.next_number);
            let spilled_expires_ms = was_spilled.then_some(expires_ms);
            match all.last_mut().filter(|tied| self.sorted.compare(&no_input, tied.longest_lived, entry).is_eq()) {
                Some(tied) => {
                    tied.rows += 1;
                    tied.spilled_expires_ms = tied.spilled_expires_ms.max(spilled_expires_ms);
                    if expires_ms > self.expires_ms(tied.longest_lived) {
                        tied.longest_lived = entry;
                    }
                }
                None => all.push(TiedRows { longest_lived: entry, rows: 1, spilled_expires_ms }),
            }
        }
        all
    }

    /// Returns the number of the `stored` ranks that precede a key's tail, and the number of its ranks that are only on disk.
    fn ranks_before_tail(&self, key: u32, stored: &[TiedRows], tail: &Tail) -> (usize, ExpiringCount) {
        let mut rows_left = self.rows_before_tail(key, &tail.start);
        let in_memory =
            stored.iter().map_while(|tied| rows_left.checked_sub(tied.rows).map(|left| rows_left = left)).count();
        let mut on_disk = tail.start.earlier.clone();
        stored[..in_memory].iter().filter_map(|tied| tied.spilled_expires_ms).for_each(|time| on_disk.remove(time));
        (in_memory, on_disk)
    }

    fn item_of(&self, tied: &TiedRows) -> Item {
        RowLookup::by_order(&self.sorted.plan).stored_item(self.sorted.rows.get(tied.longest_lived.row))
    }

    pub(super) fn dense_forecast(&self, key: u32, tail: &Tail) -> DenseForecast {
        let stored = self.tied_rows(key, Some(tail));
        let (tail_start, on_disk) = self.ranks_before_tail(key, &stored, tail);
        let skipped = on_disk.at(self.sorted.now_ms());
        DenseForecast {
            ranks: self.ranks_after(skipped, skipped + 1),
            tail_start: tail.start.bound.is_some().then_some(tail_start),
            requested_start: stored.len(),
            stored,
            new_values: HashMap::new(),
            new_ranks: 0,
        }
    }

    /// Requests the ranks that a row of the batch needs. Returns false if it needs the whole key.
    pub(super) fn request_ranks(
        &self,
        forecast: &mut DenseForecast,
        input: &Input,
        row: usize,
        requests: &mut Requests<'_>,
    ) -> bool {
        let entry = input.entry(row, FRESH | row as u32);
        let compare = |other: Entry| self.sorted.compare(input, other, entry);
        let stored = &forecast.stored;
        let position = stored.partition_point(|tied| compare(tied.longest_lived).is_lt());
        let is_known = stored.get(position).is_some_and(|tied| compare(tied.longest_lived).is_eq());
        let precedes_tail = forecast.tail_start.is_some_and(|start| position + usize::from(is_known) <= start);
        if precedes_tail && !self.ignores_new_ranks() {
            return false;
        }
        let free_ranks = forecast.ranks.capacity().saturating_sub(stored.len() as u64);
        if is_known || (position == stored.len() && free_ranks == 0) {
            return true;
        }
        let item = RowLookup::by_order(&self.sorted.plan).input_item(input, row);
        if precedes_tail && !requests.require_item(ROWS_TABLE, row, item) {
            return true;
        }
        let similar = forecast.new_values.entry(item).or_default();
        if similar.iter().any(|other| compare(*other).is_eq()) {
            return true;
        }
        similar.push(entry);
        forecast.new_ranks += 1;
        if forecast.tail_start.is_some_and(|start| start as u64 + forecast.new_ranks >= forecast.ranks.capacity()) {
            return false;
        }
        let remaining = stored.len().saturating_sub(forecast.new_ranks.saturating_sub(free_ranks) as usize);
        let changed_start = if self.ignores_new_ranks() { remaining } else { remaining.min(position) };
        for tied in stored.get(changed_start..forecast.requested_start).unwrap_or_default() {
            requests.item(ROWS_TABLE, row, self.item_of(tied));
        }
        forecast.requested_start = forecast.requested_start.min(changed_start);
        true
    }

    /// Returns the start of a key's next tail, and the key's eager rows.
    pub(super) fn next_dense_tail(
        &self,
        key: u32,
        old: Option<&Tail>,
        store: &ItemStore,
    ) -> Option<(TailStart, Vec<Entry>)> {
        let hash = self.sorted.keys.hash(key);
        let stored = self.tied_rows(key, old);
        let (old_start, mut earlier) = old.map(|old| self.ranks_before_tail(key, &stored, old)).unwrap_or_default();
        let knows_all_ranks = old.is_none_or(|old| old.start.bound.is_none());
        let rows = self.sorted.lists[key as usize].len().max(store.outline(hash).map_or(0, Outline::rows));
        let start = stored.len().saturating_sub(1 + store.spare_rows(hash)).max(old_start);
        // One row of each rank suffices to rank the rows that tie with them. The limit grows while such rows complete the key.
        let has_few_ranks = stored.len() <= (rows / 2).min(store.spare_rows(hash) * SPARE_ROWS_PARTS);
        if knows_all_ranks && (start == 0 || (!self.ignores_new_ranks() && has_few_ranks)) {
            return Some((TailStart::default(), stored.iter().map(|tied| tied.longest_lived).collect()));
        }
        let first_values =
            stored.get(start).map(|tied| self.sorted.value_key(&Input::default(), tied.longest_lived.row));
        let bound = first_values.or_else(|| old?.start.bound.clone())?;
        // The square root limits both the number of large ranks and the size of the others.
        let is_large = |(index, tied): &(usize, &TiedRows)| {
            tied.rows >= ITEMIZED_ROWS_MIN.max(rows.isqrt())
                || (*index < old_start && store.may_lack(hash, self.item_of(tied)))
        };
        let large = stored[..start].iter().enumerate().filter(|_| self.ignores_new_ranks()).filter(is_large);
        let eager = large.map(|(_, tied)| tied).chain(&stored[start..]).map(|tied| tied.longest_lived).collect();
        stored[..start].iter().for_each(|tied| earlier.add(self.expires_ms(tied.longest_lived)));
        let earlier = earlier.without_expired(self.sorted.now_ms());
        Some((TailStart { bound: Some(bound), earlier, tied: ExpiringCount::default() }, eager))
    }
}
