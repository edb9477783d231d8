//! Lets a Top-N over inserts add rows to large spilled keys of which it has only the last rows, called the *tail*.
//!
//! The last row decides whether a new row enters the result, and the tail has the rows that new ones displace. The key is
//! completed before its tail runs out, before any of its rows expires, and before a row enters whose effect on the ranks of the
//! others is emitted.

use hashbrown::HashMap;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, ItemStore, Outline};
use weir_types::Result;

use super::Rank;
use crate::element::Batch;
use crate::operators::sorted::{Input, ROWS, ROWS_TABLE};
use crate::partial_keys::Requests;

/// The outline of a key.
#[derive(Debug)]
pub(super) struct Tail {
    /// The sort key from which all rows are eager.
    bound: Vec<u8>,
    /// The number of rows before the bound that are on disk.
    spilled_rows: u64,
    /// Whether the result was full when the key was last complete.
    is_full: bool,
    /// The time at which the first row of the key expires.
    expires_ms: i64,
    /// The last instant of the key's window, if it has one.
    pub(super) due_ms: Option<i64>,
}

impl Tail {
    fn encode(self) -> Bounds {
        let numbers = [self.spilled_rows.cast_signed(), self.is_full.into(), self.expires_ms];
        let numbers = numbers.into_iter().chain(self.due_ms).flat_map(i64::to_le_bytes);
        vec![Some(self.bound), Some(numbers.collect())]
    }

    pub(super) fn of(outline: &Outline) -> Option<Self> {
        let [Some(bound), Some(numbers)] = outline.bounds.as_slice() else { return None };
        let mut numbers = numbers.as_chunks().0.iter().map(|number| i64::from_le_bytes(*number));
        Some(Self {
            bound: bound.clone(),
            spilled_rows: numbers.next()?.cast_unsigned(),
            is_full: numbers.next()? != 0,
            expires_ms: numbers.next()?,
            due_ms: numbers.next(),
        })
    }
}

impl Rank {
    /// Returns whether a row can enter the result without the output depending on its rank.
    fn ignores_new_ranks(&self) -> bool {
        self.ranks.are_places() && (self.windows.is_some() || (!self.by_place && self.ranks.from == 1))
    }

    /// Prepares a partial key for a batch. Returns the number of rows that may enter its result, or `None` if the key must be
    /// completed for any row.
    fn adopt_tail(&mut self, key: u32, tail: &Tail) -> Option<u64> {
        let list = &self.sorted.lists[key as usize];
        let last = list.last().filter(|_| tail.expires_ms > self.sorted.now_ms())?;
        if !self.ignores_new_ranks() {
            self.worst[key as usize] = if tail.is_full { last.lead } else { u64::MAX };
            return Some(0);
        }
        let free_places = self.ranks.to.saturating_sub(tail.spilled_rows + list.len() as u64);
        self.worst[key as usize] = if free_places == 0 { last.lead } else { u64::MAX };
        self.spilled_rows.insert(key, tail.spilled_rows);
        let tail_rows = list.len() - self.sorted.rank_by_sort_key(key, |row| row < tail.bound.as_slice());
        Some(free_places.saturating_add(tail_rows.checked_sub(1)? as u64))
    }

    /// Requests the partial keys whose tails do not suffice for a batch.
    pub(super) fn request_beyond_tails(&mut self, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        self.spilled_rows.clear();
        let rows = requests.partial_rows(ROWS_TABLE);
        if rows.is_empty() {
            return Ok(());
        }
        let input = Input::new(&self.sorted.plan, batch, self.range)?;
        let mut allowances = HashMap::new();
        for row in rows {
            let hash = input.hashes[row];
            let suffices = self.sorted.keys.find(hash, &input.keys, row).is_some_and(|key| {
                let allowance = allowances.entry(key).or_insert_with(|| {
                    let allowance = self.adopt_tail(key, &Tail::of(requests.outline(ROWS_TABLE, hash)?)?)?;
                    Some(if batch.is_refresh() { 0 } else { allowance })
                });
                let may_enter = input.leads[row] <= self.worst[key as usize];
                *allowance = allowance.and_then(|rows: u64| rows.checked_sub(may_enter.into()));
                allowance.is_some()
            });
            if !suffices {
                requests.all_rows(ROWS_TABLE, row, hash);
            }
        }
        Ok(())
    }

    /// Chooses the tails of the keys that are spilled by item.
    pub(super) fn eager_tails(&self, store: &ItemStore) -> EagerRows {
        let mut eager = EagerRows { table: ROWS.to_owned(), ..EagerRows::default() };
        for key in self.sorted.large_or_partial_keys(store) {
            let hash = self.sorted.keys.hash(key);
            let list = &self.sorted.lists[key as usize];
            let old = store.outline(hash).and_then(Tail::of);
            let spare = if self.ignores_new_ranks() { store.spare_rows(hash) } else { 0 };
            let rows_before = |old: &Tail| self.sorted.rank_by_sort_key(key, |row| row < old.bound.as_slice());
            let start = list.len().saturating_sub(1 + spare).max(old.as_ref().map_or(0, rows_before));
            let first = list.get(list.spot(start)).filter(|_| old.is_some() || start >= ITEMIZED_ROWS_MIN);
            let Some(first) = first else { continue };
            let expiries = list.iter().filter_map(|entry| self.sorted.rows.expires_at_ms(entry.row));
            let tail = Tail {
                bound: self.sorted.sort_key(first.row),
                spilled_rows: old.as_ref().map_or(0, |old| old.spilled_rows) + start as u64,
                is_full: old
                    .as_ref()
                    .map_or_else(|| self.ranks.are_taken(&self.sorted, &Input::default(), key), |old| old.is_full),
                expires_ms: expiries.fold(old.map_or(i64::MAX, |old| old.expires_ms), i64::min),
                due_ms: self.windows.as_ref().and_then(|windows| windows.timer_of(&self.sorted.keys, key)),
            };
            eager.slots.extend(list.iter_from(list.spot(start)).map(|entry| entry.row));
            eager.bounds.insert(hash, tail.encode());
        }
        eager
    }
}
