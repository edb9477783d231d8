//! Lets a Top-N over inserts add rows to large spilled keys of which it has only the last rows, called the *tail*.
//!
//! The last row decides whether a new row enters the result, and the tail has the rows that new ones displace. The key is
//! completed before its tail runs out, before any of its rows expires, and before a row enters whose effect on the ranks of the
//! others is emitted.
//!
//! A `DENSE_RANK` with many ties has one row of each rank instead, because that suffices to rank the rows that tie with them.

use std::cmp::Ordering;

use hashbrown::HashMap;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, ItemStore, Outline};
use weir_types::Result;
use weir_types::graph::RankFunction;

use super::Rank;
use crate::element::Batch;
use crate::operators::sorted::list::Entry;
use crate::operators::sorted::{FRESH, Input, ROWS, ROWS_TABLE};
use crate::partial_keys::Requests;

/// The outline of a key.
#[derive(Debug)]
pub(super) struct Tail {
    /// The sort key from which all rows are eager, or `None` if one row of each rank is eager.
    bound: Option<Vec<u8>>,
    /// The number of rows that are on disk.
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
        vec![self.bound, Some(numbers.collect())]
    }

    pub(super) fn of(outline: &Outline) -> Option<Self> {
        let [bound, Some(numbers)] = outline.bounds.as_slice() else { return None };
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

/// The rows that a partial key accepts without being completed.
#[derive(Clone, Copy, Debug)]
enum Allowance {
    /// Any number of rows after the first row of the tail, and `rows` rows before it.
    BeforeTail { first: Entry, rows: u64 },
    /// Any number of rows that cannot enter the result, and `rows` others.
    Entering { rows: u64 },
    /// The rows that tie with a stored row or follow all of them.
    Ties,
}

impl Rank {
    /// Returns whether a row can enter the result without the output depending on its rank.
    fn ignores_new_ranks(&self) -> bool {
        let emits_ranks = self.by_place || (self.emitted.rank_column && self.ranks.to > 1);
        self.windows.is_some() || (!emits_ranks && self.ranks.from == 1)
    }

    /// Returns whether the ranks in a tail follow from the number of earlier rows, and the output needs no others.
    fn ranks_within_tails(&self) -> bool {
        self.ignores_new_ranks() && self.ranks.function != RankFunction::DenseRank
    }

    /// Prepares a partial key for a batch. Returns `None` if the key must be completed for any row.
    fn adopt_tail(&mut self, key: u32, tail: &Tail) -> Option<Allowance> {
        let list = &self.sorted.lists[key as usize];
        let last = list.last().filter(|_| tail.expires_ms > self.sorted.now_ms())?;
        let Some(bound) = &tail.bound else {
            self.note_worst(key);
            return Some(Allowance::Ties);
        };
        let places = self.ranks.to.saturating_sub(tail.spilled_rows);
        if !self.ranks_within_tails() {
            self.worst[key as usize] = if tail.is_full { last.lead } else { u64::MAX };
            // The result cannot become full while it has fewer rows than ranks.
            let rows = if self.ignores_new_ranks() { places.saturating_sub(list.len() as u64 + 1) } else { 0 };
            return Some(Allowance::Entering { rows });
        }
        let rows_before = self.sorted.rank_by_sort_key(key, |row| row < bound.as_slice());
        let first = list.get(list.spot(rows_before))?;
        // The first row is beyond the last place if it ties with earlier rows, and it is in the result nevertheless.
        let rows = places.saturating_sub(rows_before as u64 + 1);
        let last_rank = rows_before as u64 + 1 + rows;
        self.worst[key as usize] = if list.len() as u64 >= last_rank { last.lead } else { u64::MAX };
        self.last_ranks.insert(key, last_rank);
        Some(Allowance::BeforeTail { first, rows })
    }

    /// Returns the allowance that remains after a new row, or `None` if the row needs the whole key.
    fn allowance_after(&self, allowance: Allowance, input: &Input, key: u32, entry: Entry) -> Option<Allowance> {
        let compare = |stored| self.sorted.compare(input, stored, entry);
        match allowance {
            Allowance::BeforeTail { first, rows } => {
                let precedes = match compare(first) {
                    Ordering::Equal => self.ranks.are_places(),
                    order => order.is_gt(),
                };
                Some(Allowance::BeforeTail { first, rows: rows.checked_sub(precedes.into())? })
            }
            Allowance::Entering { rows } => {
                let may_enter = entry.lead <= self.worst[key as usize];
                Some(Allowance::Entering { rows: rows.checked_sub(may_enter.into())? })
            }
            Allowance::Ties => {
                let list = &self.sorted.lists[key as usize];
                let next = list.get(list.find(|stored| compare(stored).is_lt()));
                next.is_none_or(|next| compare(next).is_eq()).then_some(allowance)
            }
        }
    }

    /// Requests the partial keys whose tails do not suffice for a batch.
    pub(super) fn request_beyond_tails(&mut self, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        self.last_ranks.clear();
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
                    Some(if batch.is_refresh() { Allowance::Entering { rows: 0 } } else { allowance })
                });
                let entry = input.entry(row, FRESH | row as u32);
                *allowance = allowance.and_then(|allowance| self.allowance_after(allowance, &input, key, entry));
                allowance.is_some()
            });
            if !suffices {
                requests.all_rows(ROWS_TABLE, row, hash);
            }
        }
        Ok(())
    }

    /// Returns one row of each rank of a `DENSE_RANK`, or `None` if the key has a tail or too few ties.
    fn rows_of_ranks(&self, key: u32, old: Option<&Tail>) -> Option<Vec<Entry>> {
        if self.ranks.function != RankFunction::DenseRank || old.is_some_and(|old| old.bound.is_some()) {
            return None;
        }
        let list = &self.sorted.lists[key as usize];
        let nothing = Input::default();
        let mut rows: Vec<Entry> = list.iter().collect();
        rows.dedup_by(|later, earlier| self.sorted.compare(&nothing, *earlier, *later).is_eq());
        (old.is_some() || list.len() - rows.len() >= ITEMIZED_ROWS_MIN.max(rows.len())).then_some(rows)
    }

    /// Returns the rows of a key's tail, or `None` if the key is too small.
    fn rows_of_tail(&self, key: u32, old: Option<&Tail>, spare_rows: usize) -> Option<Vec<Entry>> {
        let list = &self.sorted.lists[key as usize];
        let spare_rows = if self.ranks_within_tails() { spare_rows } else { 0 };
        let old_bound = old.and_then(|old| old.bound.as_deref());
        let rows_before = old_bound.map_or(0, |bound| self.sorted.rank_by_sort_key(key, |row| row < bound));
        let start = list.len().saturating_sub(1 + spare_rows).max(rows_before);
        (old.is_some() || start >= ITEMIZED_ROWS_MIN).then(|| list.iter_from(list.spot(start)).collect())
    }

    /// Chooses the tails of the keys that are spilled by item.
    pub(super) fn eager_tails(&self, store: &ItemStore) -> EagerRows {
        let mut eager = EagerRows { table: ROWS.to_owned(), ..EagerRows::default() };
        for key in self.sorted.large_or_partial_keys(store) {
            let hash = self.sorted.keys.hash(key);
            let list = &self.sorted.lists[key as usize];
            let old = store.outline(hash).and_then(Tail::of);
            let of_ranks = self.rows_of_ranks(key, old.as_ref());
            let has_tail = of_ranks.is_none();
            let rows = of_ranks.or_else(|| self.rows_of_tail(key, old.as_ref(), store.spare_rows(hash)));
            let Some(rows) = rows.filter(|rows| !rows.is_empty()) else { continue };
            let expiries = list.iter().filter_map(|entry| self.sorted.rows.expires_at_ms(entry.row));
            let tail = Tail {
                bound: has_tail.then(|| self.sorted.sort_key(rows[0].row)),
                spilled_rows: old.as_ref().map_or(0, |old| old.spilled_rows) + (list.len() - rows.len()) as u64,
                is_full: old
                    .as_ref()
                    .map_or_else(|| self.ranks.are_taken(&self.sorted, &Input::default(), key), |old| old.is_full),
                expires_ms: expiries.fold(old.map_or(i64::MAX, |old| old.expires_ms), i64::min),
                due_ms: self.windows.as_ref().and_then(|windows| windows.timer_of(&self.sorted.keys, key)),
            };
            eager.slots.extend(rows.iter().map(|entry| entry.row));
            eager.bounds.insert(hash, tail.encode());
        }
        eager
    }
}
