//! The *head* of a partial key of a Top-N, which consists of the rows before the offset.
//!
//! If the ranks are not emitted, new rows move these rows into the result, so they are eager. With a TTL,
//! the head also has a reserve of later rows, which take the places of expired ones.

use weir_state::spill::ItemStore;

use super::Rank;
use super::ranks::Ranked;
use crate::sorted::Input;
use crate::sorted::list::Entry;

/// The rows that the reserve of a head has for each rank before the offset. Rows expire together, so a fixed number would not
/// suffice for a large offset. With this ratio, the head outlasts the expiry of more than half of its rows.
const RESERVE_PER_RANK: usize = 2;

/// The first rows of a key.
#[derive(Debug, Default)]
pub(super) struct Head {
    pub(super) rows: Vec<Entry>,
    /// The least sort key of a row that may be on disk, or `None` if the key has no head.
    pub(super) end: Option<Vec<u8>>,
}

impl Rank {
    pub(super) fn has_heads(&self) -> bool {
        self.ranks.from > 1 && self.windows.is_none() && self.ignores_new_ranks()
    }

    /// Returns the rows of a key that precede the sort key `end`.
    fn rows_before(&self, key: u32, end: Option<&[u8]>) -> Vec<Ranked> {
        let rows = end.map_or(usize::MAX, |end| self.sorted.rank_by_sort_key(key, |row| row < end));
        let entries = self.sorted.lists[key as usize].iter().take(rows);
        self.ranks.ranked(&self.sorted, &Input::default(), entries).collect()
    }

    /// Returns the number of ranks that a key's rows in memory take before the sort key `end`.
    pub(super) fn ranks_before(&self, key: u32, end: &[u8]) -> u64 {
        if self.is_dense() {
            self.rows_before(key, Some(end)).last().map_or(0, |last| last.rank)
        } else {
            self.sorted.rank_by_sort_key(key, |row| row < end) as u64
        }
    }

    /// Returns whether a head that ends at `end` still has all rows before the offset. The rows from the sequence number `next_number`
    /// on do not count, because they have no index entries, and an upsert could remove them unnoticed.
    pub(super) fn reaches_offset(&self, key: u32, end: &[u8], next_number: i64) -> bool {
        let mut rows = self.rows_before(key, Some(end));
        rows.retain(|row| self.sorted.rows.number(row.entry.row) < next_number);
        if self.is_dense() {
            rows.dedup_by_key(|row| row.rank);
        }
        rows.len() as u64 + 1 >= self.ranks.from
    }

    /// Returns the head that a key has after an eviction. `old_end` is the end of its current one.
    pub(super) fn next_head(&self, key: u32, old_end: Option<&[u8]>, store: &ItemStore) -> Head {
        if !self.has_heads() {
            return Head::default();
        }
        let sorted = &self.sorted;
        let known = self.rows_before(key, old_end);
        let before_offset = known.partition_point(|row| row.rank < self.ranks.from);
        let ranks = (self.ranks.from - 1).min(before_offset as u64) as usize;
        let reserve = |_| store.spare_rows(sorted.keys.hash(key)) + RESERVE_PER_RANK * ranks;
        let wanted = before_offset + sorted.rows.lifetime_ms().map_or(0, reserve);
        // The rows of one rank cross the offset together, so they must not be separated.
        let length = known.get(wanted).map_or(known.len(), |next| known.partition_point(|row| row.rank < next.rank));
        let end = known.get(length).map(|next| self.least_key_of_rank(next.entry));
        Head {
            rows: known[..length].iter().map(|row| row.entry).collect(),
            end: end.or_else(|| old_end.map(<[u8]>::to_vec)),
        }
    }
}
