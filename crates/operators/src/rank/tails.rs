//! Lets a Top-N over inserts add rows to large spilled keys of which it has only the last rows, called the *tail*.
//!
//! The last row decides whether a new row enters the result, and the tail has the rows that new ones displace. The key is
//! completed before its tail runs out, and before a row precedes the tail if the output then depends on the ranks of the rows on
//! disk. The tail of a `DENSE_RANK` consists of [ranks](super::dense_tails) instead of rows. A result with an offset may also need
//! a [head](super::heads).
//!
//! The rows on disk [expire](super::expiring_count) there. The tail can expire too, which leaves free places for new rows.
//!
//! Invariant: the rows before the tail do not take all ranks, unless the last of them tie with its first row.

use std::cmp::Ordering;

use hashbrown::HashMap;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, ItemStore, Outline};
use weir_types::Result;
use weir_types::graph::RankFunction;

use super::Rank;
use super::dense_tails::DenseForecast;
use super::expiring_count::ExpiringCount;
use super::ranks::Ranks;
use crate::element::Batch;
use crate::encoding::{Encoded, encoded_fields};
use crate::partial_keys::Requests;
use crate::sorted::list::Entry;
use crate::sorted::{FRESH, Input, ROWS, ROWS_TABLE, value_key_of};

/// The position at which a tail starts among all rows of its key.
#[derive(Clone, Debug, Default)]
pub(super) struct TailStart {
    /// The sort key from which rows belong to the tail, or `None` if the tail has all ranks of a `DENSE_RANK`.
    pub(super) bound: Option<Vec<u8>>,
    /// The number of rows between the head and the tail, or of all earlier ranks for a `DENSE_RANK`.
    pub(super) earlier: ExpiringCount,
    /// The number of the earlier rows that share their rank with the bound.
    pub(super) tied: ExpiringCount,
}

/// The outline of a key.
#[derive(Debug)]
pub(super) struct Tail {
    /// See [`Sorted::encoded_key`](crate::sorted::Sorted::encoded_key).
    key: Vec<u8>,
    pub(super) start: TailStart,
    /// See [`Head::end`](super::heads::Head::end).
    head_end: Option<Vec<u8>>,
    /// The sequence number that follows those of the spilled rows.
    pub(super) next_number: i64,
    /// The last instant of the key's window, if it has one.
    pub(super) due_ms: Option<i64>,
}

encoded_fields! {
    TailStart { bound, earlier, tied }
    Tail { key, start, head_end, next_number, due_ms }
}

impl Tail {
    fn encode(&self) -> Bounds {
        vec![Some(self.to_bytes())]
    }

    pub(super) fn of(outline: &Outline) -> Option<Self> {
        let [Some(bytes)] = outline.bounds.as_slice() else { return None };
        Self::read(&mut bytes.as_slice())
    }
}

/// The sort values with which a tail starts.
#[derive(Debug)]
enum FirstValues {
    Row(Entry),
    /// The rows with these values have expired. See [`value_key_of`].
    Key(Vec<u8>),
}

/// The rows that a partial key accepts without being completed.
#[derive(Debug)]
enum Allowance {
    /// Any number of rows within the tail, and `rows` rows before it.
    BeforeTail {
        first: FirstValues,
        rows: u64,
    },
    Dense(DenseForecast),
}

impl Rank {
    /// Returns whether a row can enter the result without the output depending on its rank.
    pub(super) fn ignores_new_ranks(&self) -> bool {
        let emits_ranks = self.by_place || (self.emitted.rank_column && self.ranks.to > 1);
        self.windows.is_some() || !emits_ranks
    }

    /// Returns the ranks of a key whose rows on disk take `skipped` ranks, and whose first row in memory has the rank `first`.
    pub(super) fn ranks_after(&self, skipped: u64, first: u64) -> Ranks {
        if self.has_heads() {
            // The head precedes the rows on disk, so its ranks and the offset are shifted alike.
            return Ranks { from: self.ranks.from + skipped, skipped, first: skipped + 1, ..self.ranks };
        }
        Ranks { skipped, first, ..self.ranks }
    }

    pub(super) fn is_dense(&self) -> bool {
        self.ranks.function == RankFunction::DenseRank
    }

    /// Returns the number of a key's rows in memory that precede its tail.
    pub(super) fn rows_before_tail(&self, key: u32, start: &TailStart) -> usize {
        start.bound.as_deref().map_or(0, |bound| self.sorted.rank_by_sort_key(key, |row| row < bound))
    }

    /// Returns the ranks and the allowance of a key whose tail consists of rows, or `None` if it must be completed for any row.
    fn row_allowance(&self, key: u32, start: &TailStart) -> Option<(Ranks, Allowance)> {
        let sorted = &self.sorted;
        let list = &sorted.lists[key as usize];
        let earlier = start.earlier.at(sorted.now_ms());
        let tied = start.tied.at(sorted.now_ms());
        let rows_before = self.rows_before_tail(key, start);
        let place = earlier + rows_before as u64 + 1;
        let values = value_key_of(start.bound.as_deref()?);
        let has_values = |row: &Entry| sorted.value_key(&Input::default(), row.row) == values;
        let first = match list.get(list.spot(rows_before)).filter(has_values) {
            Some(row) => FirstValues::Row(row),
            None if tied == 0 && place <= self.ranks.to => FirstValues::Key(values.to_vec()),
            None => return None,
        };
        let rows = if self.ignores_new_ranks() { self.ranks.to.saturating_sub(place) } else { 0 };
        // The first row is beyond the last place if it ties with earlier rows, and it is in the result nevertheless.
        let ranks = Ranks { to: self.ranks.to.max(place), ..self.ranks_after(earlier, earlier - tied + 1) };
        Some((ranks, Allowance::BeforeTail { first, rows }))
    }

    /// Prepares a partial key for a batch. Returns `None` if the key must be completed for any row.
    fn adopt_tail(&mut self, key: u32, tail: &Tail) -> Option<Allowance> {
        self.worst.resize(self.sorted.keys.slots(), u64::MAX);
        if tail.head_end.as_ref().is_some_and(|end| !self.reaches_offset(key, end, tail.next_number)) {
            return None;
        }
        let (ranks, allowance) = if self.is_dense() {
            let forecast = self.dense_forecast(key, tail);
            (forecast.ranks, Allowance::Dense(forecast))
        } else {
            self.row_allowance(key, &tail.start)?
        };
        let last = self.sorted.lists[key as usize].last();
        let worst = last.filter(|_| ranks.are_taken(&self.sorted, &Input::default(), key));
        self.worst[key as usize] = worst.map_or(u64::MAX, |last| last.lead);
        self.partial_ranks.insert(key, ranks);
        Some(allowance)
    }

    /// Deducts a row of the batch from an allowance. Returns false if the row needs the whole key.
    fn admit(&self, allowance: &mut Allowance, input: &Input, row: usize, requests: &mut Requests<'_>) -> bool {
        match allowance {
            Allowance::BeforeTail { first, rows } => {
                let entry = input.entry(row, FRESH | row as u32);
                let order = match first {
                    FirstValues::Row(first) => self.sorted.compare(input, *first, entry),
                    FirstValues::Key(values) => values.as_slice().cmp(&self.sorted.value_key(input, entry.row)),
                };
                let precedes = match order {
                    Ordering::Equal => self.ranks.are_places() && self.sorted.is_newest_first(),
                    order => order.is_gt(),
                };
                rows.checked_sub(precedes.into()).map(|left| *rows = left).is_some()
            }
            Allowance::Dense(forecast) => self.request_ranks(forecast, input, row, requests),
        }
    }

    /// Requests the rows of partial keys that a batch needs besides their tails.
    pub(super) fn request_beyond_tails(&mut self, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        self.partial_ranks.clear();
        let rows = requests.partial_rows(ROWS_TABLE);
        if rows.is_empty() {
            return Ok(());
        }
        let input = Input::new(&self.sorted.plan, batch, self.range)?;
        let is_refresh = batch.is_refresh();
        let mut allowances = HashMap::new();
        for row in rows {
            let hash = input.hashes[row];
            let tail = || Tail::of(requests.outline(ROWS_TABLE, hash)?);
            let key = self.sorted.find_partial_key(&input, row, requests, || Some(tail()?.key))?;
            let suffices = key.is_some_and(|key| {
                let allowance = allowances
                    .entry(key)
                    .or_insert_with(|| self.adopt_tail(key, &Tail::of(requests.outline(ROWS_TABLE, hash)?)?));
                let may_enter = input.leads[row] <= self.worst[key as usize];
                allowance.take_if(|allowance| {
                    may_enter
                        && (is_refresh || self.is_renewal_due(key) || !self.admit(allowance, &input, row, requests))
                });
                allowance.is_some()
            });
            if !suffices {
                requests.all_rows(ROWS_TABLE, row, hash);
            }
        }
        Ok(())
    }

    /// Returns the start and the rows of a key's next tail.
    fn next_tail(
        &self,
        key: u32,
        old: Option<&Tail>,
        head_rows: usize,
        spare_rows: usize,
    ) -> Option<(TailStart, Vec<Entry>)> {
        let sorted = &self.sorted;
        let mut rows: Vec<Entry> = sorted.lists[key as usize].iter().collect();
        let old = old.map(|old| old.start.clone()).unwrap_or_default();
        let old_rows_before = self.rows_before_tail(key, &old);
        let rows_before = rows.len().saturating_sub(1 + spare_rows).max(old_rows_before);
        let tail_rows = rows.split_off(rows_before);
        let unmoved = old.bound.clone().filter(|_| rows_before == old_rows_before);
        let bound = unmoved.or_else(|| Some(sorted.sort_key(tail_rows.first()?.row)))?;
        let spilled_from = |rank: usize| rows.get(rank.max(head_rows)..).unwrap_or_default();
        let mut tied = ExpiringCount::default();
        if !self.ranks.are_places() {
            let values = value_key_of(&bound);
            if old.bound.is_some_and(|old_bound| value_key_of(&old_bound) == values) {
                tied = old.tied;
            }
            tied = self.add_ranks(tied, spilled_from(sorted.rank_by_sort_key(key, |row| row < values)));
        }
        let earlier = self.add_ranks(old.earlier, spilled_from(0));
        Some((TailStart { bound: Some(bound), earlier, tied }, tail_rows))
    }

    /// Chooses the tails of the keys that are spilled by item.
    pub(super) fn eager_tails(&self, store: &ItemStore) -> EagerRows {
        let mut eager = EagerRows { table: ROWS.to_owned(), ..EagerRows::default() };
        for key in self.sorted.large_or_partial_keys(store) {
            let hash = self.sorted.keys.hash(key);
            let list = &self.sorted.lists[key as usize];
            let old = store.outline(hash).and_then(Tail::of);
            let head = self.next_head(key, old.as_ref().and_then(|old| old.head_end.as_deref()), store);
            let next = if self.is_dense() {
                self.next_dense_tail(key, old.as_ref(), store)
            } else {
                self.next_tail(key, old.as_ref(), head.rows.len(), store.spare_rows(hash))
            };
            let is_worthwhile = |(_, rows): &(_, Vec<Entry>)| {
                old.is_some() || list.len() >= head.rows.len() + rows.len() + ITEMIZED_ROWS_MIN
            };
            let Some((start, rows)) = next.filter(is_worthwhile) else { continue };
            let tail = Tail {
                key: self.sorted.encoded_key(key),
                start,
                head_end: head.end,
                next_number: self.sorted.rows.next_number(),
                due_ms: self.windows.as_ref().and_then(|windows| windows.timer_of(&self.sorted.keys, key)),
            };
            eager.slots.extend(head.rows.iter().chain(&rows).map(|entry| entry.row));
            eager.bounds.insert(hash, tail.encode());
        }
        eager
    }
}
