//! Lets a Top-N over inserts add rows to large spilled keys of which it has only the last rows, called the *tail*.
//!
//! The last row decides whether a new row enters the result, and the tail has the rows that new ones displace. The key is
//! completed before its tail runs out, before any of its rows expires, and before a row precedes the tail if the output then
//! depends on the ranks of the rows on disk. The tail of a `DENSE_RANK` consists of [ranks](super::dense_tails) instead of rows.
//!
//! If the result has an offset and its ranks are not emitted, the rows before the offset are eager too, because new rows move them
//! into the result. They are called the *head*.

use std::cmp::Ordering;

use hashbrown::HashMap;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, ItemStore, Outline};
use weir_types::Result;
use weir_types::graph::RankFunction;

use super::Rank;
use super::dense_tails::DenseForecast;
use super::ranks::Ranks;
use crate::element::Batch;
use crate::operators::sorted::list::Entry;
use crate::operators::sorted::{FRESH, Input, ROWS, ROWS_TABLE};
use crate::partial_keys::Requests;

/// The position at which a tail starts among all rows of its key.
#[derive(Clone, Debug, Default)]
pub(super) struct TailStart {
    /// The sort key from which rows belong to the tail, or `None` if the tail has all ranks of a `DENSE_RANK`.
    pub(super) bound: Option<Vec<u8>>,
    /// The number of rows between the head and the tail, or of all earlier ranks for a `DENSE_RANK`.
    pub(super) earlier: u64,
    /// The rank of the first row of the tail, if the output depends on it.
    pub(super) rank: u64,
}

/// The outline of a key.
#[derive(Debug)]
pub(super) struct Tail {
    pub(super) start: TailStart,
    /// The sequence number that follows those of the spilled rows.
    pub(super) next_number: i64,
    /// The time at which the first row of the key expires.
    expires_ms: i64,
    /// The last instant of the key's window, if it has one.
    pub(super) due_ms: Option<i64>,
}

impl Tail {
    fn encode(self) -> Bounds {
        let TailStart { bound, earlier, rank } = self.start;
        let numbers = [earlier.cast_signed(), rank.cast_signed(), self.next_number, self.expires_ms];
        let numbers = numbers.into_iter().chain(self.due_ms).flat_map(i64::to_le_bytes);
        vec![bound, Some(numbers.collect())]
    }

    pub(super) fn of(outline: &Outline) -> Option<Self> {
        let [bound, Some(numbers)] = outline.bounds.as_slice() else { return None };
        let mut numbers = numbers.as_chunks().0.iter().map(|number| i64::from_le_bytes(*number));
        let earlier = numbers.next()?.cast_unsigned();
        let rank = numbers.next()?.cast_unsigned();
        Some(Self {
            start: TailStart { bound: bound.clone(), earlier, rank },
            next_number: numbers.next()?,
            expires_ms: numbers.next()?,
            due_ms: numbers.next(),
        })
    }
}

/// The rows that a partial key accepts without being completed.
#[derive(Debug)]
enum Allowance {
    /// Any number of rows after the first row of the tail, and `rows` rows before it.
    BeforeTail {
        first: Entry,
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

    fn has_heads(&self) -> bool {
        self.ranks.from > 1 && self.windows.is_none() && self.ignores_new_ranks()
    }

    fn head(&self, key: u32) -> Vec<Entry> {
        let no_input = Input::default();
        let ranked = self.ranks.ranked(&self.sorted, &no_input, self.sorted.lists[key as usize].iter());
        ranked.take_while(|row| self.has_heads() && row.rank < self.ranks.from).map(|row| row.entry).collect()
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

    /// Prepares a partial key for a batch. Returns `None` if the key must be completed for any row.
    fn adopt_tail(&mut self, key: u32, tail: &Tail) -> Option<Allowance> {
        let list = &self.sorted.lists[key as usize];
        let last = list.last().filter(|_| tail.expires_ms > self.sorted.now_ms())?;
        let (ranks, allowance) = if self.is_dense() {
            let forecast = self.dense_forecast(key, tail);
            (forecast.ranks, Allowance::Dense(forecast))
        } else {
            let rows_before = self.rows_before_tail(key, &tail.start);
            let first = list.get(list.spot(rows_before))?;
            let place = tail.start.earlier + rows_before as u64 + 1;
            let rows = if self.ignores_new_ranks() { self.ranks.to.saturating_sub(place) } else { 0 };
            // The first row is beyond the last place if it ties with earlier rows, and it is in the result nevertheless.
            let to = self.ranks.to.max(place);
            let ranks = Ranks { to, ..self.ranks_after(tail.start.earlier, tail.start.rank) };
            (ranks, Allowance::BeforeTail { first, rows })
        };
        self.worst[key as usize] =
            if ranks.are_taken(&self.sorted, &Input::default(), key) { last.lead } else { u64::MAX };
        self.partial_ranks.insert(key, ranks);
        Some(allowance)
    }

    /// Deducts a row of the batch from an allowance. Returns false if the row needs the whole key.
    fn admit(&self, allowance: &mut Allowance, input: &Input, row: usize, requests: &mut Requests<'_>) -> bool {
        match allowance {
            Allowance::BeforeTail { first, rows } => {
                let precedes = match self.sorted.compare(input, *first, input.entry(row, FRESH | row as u32)) {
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
            let suffices = self.sorted.keys.find(hash, &input.keys, row).is_some_and(|key| {
                let allowance = allowances
                    .entry(key)
                    .or_insert_with(|| self.adopt_tail(key, &Tail::of(requests.outline(ROWS_TABLE, hash)?)?));
                let may_enter = input.leads[row] <= self.worst[key as usize];
                allowance
                    .take_if(|allowance| may_enter && (is_refresh || !self.admit(allowance, &input, row, requests)));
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
        let list = &self.sorted.lists[key as usize];
        let old = old.map_or(TailStart { rank: 1, ..TailStart::default() }, |old| old.start.clone());
        let rows_before = list.len().saturating_sub(1 + spare_rows).max(self.rows_before_tail(key, &old));
        let rows: Vec<Entry> = list.iter_from(list.spot(rows_before)).collect();
        let earlier = old.earlier + rows_before.saturating_sub(head_rows) as u64;
        let ranks = self.ranks_after(old.earlier, old.rank);
        let rank = ranks.ranked(&self.sorted, &Input::default(), list.iter()).nth(rows_before)?.rank;
        Some((TailStart { bound: Some(self.sorted.sort_key(rows.first()?.row)), earlier, rank }, rows))
    }

    /// Chooses the tails of the keys that are spilled by item.
    pub(super) fn eager_tails(&self, store: &ItemStore) -> EagerRows {
        let mut eager = EagerRows { table: ROWS.to_owned(), ..EagerRows::default() };
        for key in self.sorted.large_or_partial_keys(store) {
            let hash = self.sorted.keys.hash(key);
            let list = &self.sorted.lists[key as usize];
            let old = store.outline(hash).and_then(Tail::of);
            let head = self.head(key);
            let next = if self.is_dense() {
                self.next_dense_tail(key, old.as_ref(), store)
            } else {
                self.next_tail(key, old.as_ref(), head.len(), store.spare_rows(hash))
            };
            let is_worthwhile = |(_, rows): &(_, Vec<Entry>)| {
                old.is_some() || list.len() >= head.len() + rows.len() + ITEMIZED_ROWS_MIN
            };
            let Some((start, rows)) = next.filter(is_worthwhile) else { continue };
            let expiries = list.iter().filter_map(|entry| self.sorted.rows.expires_at_ms(entry.row));
            let tail = Tail {
                start,
                next_number: self.sorted.rows.next_number(),
                expires_ms: expiries.fold(old.map_or(i64::MAX, |old| old.expires_ms), i64::min),
                due_ms: self.windows.as_ref().and_then(|windows| windows.timer_of(&self.sorted.keys, key)),
            };
            eager.slots.extend(head.iter().chain(&rows).map(|entry| entry.row));
            eager.bounds.insert(hash, tail.encode());
        }
        eager
    }
}
