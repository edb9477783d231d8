//! Lets a Top-N over changes with a large limit leave the first rows of a [partial key](super::partial) on disk.
//!
//! The outline has the [number of ranks](super::expiring_count) that these *leading rows* take. They are loaded before one of them
//! or an earlier row is removed, before they could reach the limit, and before a new row among them changes ranks that the output
//! depends on. An upsert does not carry the old sort values of its row, so an index entry marks the identity of each such row.
//!
//! A [head](super::heads) may precede the leading rows. They are one item, except for a `DENSE_RANK`, in which a new row must find
//! out whether its value is new. Its rows are therefore divided into *buckets* by their values, and a new row loads one of these.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use hashbrown::HashMap;
use weir_state::keys::KeyValue;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, IndexEntries, IndexEntry, Item, ItemStore, Outline};
use weir_types::Result;

use super::Rank;
use super::expiring_count::ExpiringCount;
use super::ranks::Ranked;
use crate::element::{Batch, RowOp};
use crate::encoding::{Encoded, encoded_fields};
use crate::partial_keys::Requests;
use crate::sorted::list::Entry;
use crate::sorted::{FRESH, Input, ROWS_TABLE};

/// The least number of buckets of a `DENSE_RANK`. A key can grow much before all of them are loaded and divided again.
const DENSE_BUCKETS_MIN: usize = 64;

/// The part of an outline that describes the leading rows. It follows the bound of the eager rows.
#[derive(Clone, Debug)]
pub(super) struct LeadingRows {
    /// See [`Sorted::encoded_key`](crate::sorted::Sorted::encoded_key).
    key: Vec<u8>,
    /// See [`Head::end`](super::heads::Head::end).
    head_end: Option<Vec<u8>>,
    /// The least sort key of a later row that is not leading.
    end: Vec<u8>,
    /// The ranks that the rows of each bucket take.
    buckets: Vec<ExpiringCount>,
    /// The sequence number that follows those of the rows.
    next_number: i64,
}

encoded_fields! { LeadingRows { key, head_end, end, buckets, next_number } }

fn item_of(bucket: usize) -> Item {
    // The string distinguishes these items from those of identities.
    Item::of([KeyValue::Word(bucket as i64), KeyValue::Bytes(b"leading")])
}

fn bucket_of(value_key: &[u8], buckets: usize) -> usize {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value_key) as usize % buckets
}

impl LeadingRows {
    fn of(outline: &Outline) -> Option<Self> {
        let [_, Some(bytes)] = outline.bounds.as_slice() else { return None };
        Self::read(&mut bytes.as_slice())
    }

    /// Returns the leading rows that are only on disk and have not expired, if there are any.
    fn lacking(outline: &Outline, may_lack: impl Fn(Item) -> bool, now_ms: i64) -> Option<Self> {
        let mut leading = Self::of(outline)?;
        for (bucket, ranks) in leading.buckets.iter_mut().enumerate() {
            if ranks.at(now_ms) == 0 || !may_lack(item_of(bucket)) {
                *ranks = ExpiringCount::default();
            }
        }
        (leading.ranks(now_ms) > 0).then_some(leading)
    }

    pub(super) fn ranks(&self, now_ms: i64) -> u64 {
        self.buckets.iter().map(|ranks| ranks.at(now_ms)).sum()
    }

    pub(super) fn to_bounds(&self) -> Bounds {
        vec![Some(self.to_bytes())]
    }
}

/// The effect of the first rows of a batch on a key that lacks leading rows.
struct Forecast {
    leading: LeadingRows,
    /// The ranks that all rows before the end of the leading rows may take.
    ranks: u64,
    has_whole_head: bool,
}

impl Rank {
    /// Returns the leading rows that a key lacks.
    pub(super) fn unloaded_rows(&self, store: &ItemStore, hash: u64) -> Option<LeadingRows> {
        LeadingRows::lacking(store.outline(hash)?, |item| store.may_lack(hash, item), self.sorted.now_ms())
    }

    /// Makes the ranks of the key of an input row skip the leading rows that it lacks. Returns `None` if there are none.
    fn adopt_leading_rows(&mut self, input: &Input, row: usize, requests: &Requests<'_>) -> Result<Option<Forecast>> {
        let hash = input.hashes[row];
        let now_ms = self.sorted.now_ms();
        let may_lack = |item| !requests.has_item(ROWS_TABLE, hash, item);
        let outline = requests.outline(ROWS_TABLE, hash);
        let Some(leading) = outline.and_then(|outline| LeadingRows::lacking(outline, may_lack, now_ms)) else {
            return Ok(None);
        };
        let Some(key) = self.sorted.find_partial_key(input, row, requests, || Some(leading.key.clone()))? else {
            return Ok(None);
        };
        let skipped = leading.ranks(now_ms);
        self.partial_ranks.insert(key, self.ranks_after(skipped, skipped + 1));
        Ok(Some(Forecast {
            ranks: skipped + self.ranks_before(key, &leading.end),
            has_whole_head: leading
                .head_end
                .as_ref()
                .is_none_or(|end| self.reaches_offset(key, end, leading.next_number)),
            leading,
        }))
    }

    /// Requests the leading rows of the keys whose `rows` in a batch need them. The ranks of the other keys skip them.
    pub(super) fn request_leading_rows(
        &mut self,
        batch: &Batch,
        rows: &[usize],
        requests: &mut Requests<'_>,
    ) -> Result<()> {
        self.partial_ranks.clear();
        let outline_of = |row: &usize| requests.outline(ROWS_TABLE, requests.hashes()[*row]);
        if rows.iter().filter_map(outline_of).all(|outline| outline.bounds.len() < 2) {
            return Ok(());
        }
        let input = Input::new(&self.sorted.plan, batch, self.range)?;
        // A key has no forecast once it needs no further requests.
        let mut forecasts: HashMap<u64, Option<Forecast>> = HashMap::new();
        for &row in rows {
            if !forecasts.contains_key(&input.hashes[row]) {
                forecasts.insert(input.hashes[row], self.adopt_leading_rows(&input, row, requests)?);
            }
        }
        let Some((changing, lookup)) = self.changing.as_ref().zip(self.lookup()) else { return Ok(()) };
        let sorted = &self.sorted;
        let precedes_ties = self.ranks.are_places() && sorted.is_newest_first();
        for &row in rows {
            let hash = input.hashes[row];
            let Some(Some(Forecast { leading, ranks, has_whole_head })) = forecasts.get_mut(&hash) else { continue };
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            let adds = op == RowOp::Insert as u8 || op == RowOp::UpdateAfter as u8;
            let value_key = sorted.value_key(&input, FRESH | row as u32);
            let may_be_leading = value_key <= leading.end;
            let may_remove_one = if changing.upserts() {
                requests.index_entries(ROWS_TABLE, row, lookup.input_item(&input, row)).next().is_some()
            } else {
                !adds && (may_be_leading || !changing.retracts_sort_values(sorted))
            };
            let adds_one = adds && may_be_leading && (precedes_ties || !leading.end.starts_with(&value_key));
            *ranks += u64::from(adds_one);
            let has_no_place = adds_one && !(self.ignores_new_ranks() && *ranks < self.ranks.to);
            let needs_renewal =
                self.renewal_ms().is_some_and(|time_ms| leading.ranks(time_ms - 1) < leading.ranks(sorted.now_ms()));
            if needs_renewal || may_remove_one || has_no_place || !*has_whole_head {
                (0..leading.buckets.len()).for_each(|bucket| requests.item(ROWS_TABLE, row, item_of(bucket)));
                forecasts.insert(hash, None);
            } else if adds_one && self.is_dense() {
                requests.item(ROWS_TABLE, row, item_of(bucket_of(&value_key, leading.buckets.len())));
            }
        }
        Ok(())
    }

    /// Returns how many of a key's `known` rows precede the end of its next leading rows. The square root of the result's size stays
    /// eager, so that loading the leading rows costs as much per added row as loading the eager ones does.
    fn leading_end(&self, key: u32, known: &[Entry], unloaded: Option<&LeadingRows>) -> usize {
        let skipped = unloaded.map_or(0, |old| old.ranks(self.sorted.now_ms()));
        let ranks = self.ranks_after(skipped, skipped + 1);
        let ranked: Vec<Ranked> = ranks.ranked(&self.sorted, &Input::default(), known.iter().copied()).collect();
        let last_rank = ranked.last().map_or(0, |last| last.rank).min(ranks.to);
        let within = ranked.partition_point(|row| row.rank <= last_rank - last_rank.isqrt());
        let first_eager_rank = ranked[..within].last().map_or(0, |row| row.rank);
        let old_end = unloaded.map_or(0, |old| self.sorted.rank_by_sort_key(key, |row| row < old.end.as_slice()));
        ranked.partition_point(|row| row.rank < first_eager_rank).max(old_end)
    }

    /// Returns the index entries that the first `rows` of a key lack, if the input has upserts.
    fn new_index_entries(&self, key: u32, rows: &[Entry], store: &ItemStore) -> Option<IndexEntries> {
        let lookup = self.lookup().filter(|_| self.changing.as_ref().is_some_and(|changing| changing.upserts()))?;
        let sorted = &self.sorted;
        let hash = sorted.keys.hash(key);
        let old = store.outline(hash).and_then(LeadingRows::of);
        let old_end = old.as_ref().map_or(0, |old| sorted.rank_by_sort_key(key, |row| row < old.end.as_slice()));
        let old_next_number = old.map_or(i64::MIN, |old| old.next_number);
        let mut entries = IndexEntries::default();
        for (index, entry) in rows.iter().enumerate() {
            let row = sorted.rows.get(entry.row);
            let item = lookup.stored_item(row);
            let has_entry = index < old_end && sorted.rows.number(entry.row) < old_next_number;
            // An entry that has just been looked up is written again, because a refresh may have restarted the TTL of its row.
            if !has_entry || self.renews_results || !store.may_lack(hash, item) {
                entries.push(IndexEntry { item, key: &lookup.encoded_values(row), value: &[] });
            }
        }
        Some(entries)
    }

    /// Assigns stored rows to buckets, and adds their ranks to those of the buckets.
    fn fill_buckets(&self, buckets: &mut [ExpiringCount], rows: &[Entry], eager: &mut EagerRows) {
        let mut divided = vec![Vec::new(); buckets.len()];
        for row in rows {
            let bucket = match buckets.len() {
                1 => 0,
                count => bucket_of(&self.sorted.value_key(&Input::default(), row.row), count),
            };
            eager.items.insert(row.row, item_of(bucket));
            divided[bucket].push(*row);
        }
        for (ranks, rows) in buckets.iter_mut().zip(divided) {
            *ranks = self.add_ranks(std::mem::take(ranks), &rows);
        }
    }

    /// Makes some of a key's `known` rows leading rows if that is worthwhile. Returns their indexes and the key's further bounds.
    pub(super) fn assign_leading_rows(
        &self,
        (key, known): (u32, &[Entry]),
        store: &ItemStore,
        eager: &mut EagerRows,
    ) -> (Range<usize>, Bounds) {
        let sorted = &self.sorted;
        let hash = sorted.keys.hash(key);
        let unloaded = self.unloaded_rows(store, hash);
        let head = self.next_head(key, unloaded.as_ref().and_then(|old| old.head_end.as_deref()), store);
        let indexes = head.rows.len()..self.leading_end(key, known, unloaded.as_ref());
        let (old_end, mut buckets) = match unloaded {
            Some(old) => (old.end, old.buckets),
            None if indexes.len() < ITEMIZED_ROWS_MIN => return (0..0, Bounds::new()),
            None => {
                let is_divided = self.is_dense() && self.ignores_new_ranks();
                let count = if is_divided { DENSE_BUCKETS_MIN.max(indexes.len().isqrt()) } else { 1 };
                (Vec::new(), vec![ExpiringCount::default(); count])
            }
        };
        self.fill_buckets(&mut buckets, &known[indexes.clone()], eager);
        eager.index.extend(self.new_index_entries(key, &known[..indexes.end], store).map(|entries| (hash, entries)));
        let leading = LeadingRows {
            key: sorted.encoded_key(key),
            head_end: head.end,
            end: known.get(indexes.end).map_or(old_end, |next| self.least_key_of_rank(*next)),
            buckets,
            next_number: sorted.rows.next_number(),
        };
        (indexes, leading.to_bounds())
    }
}
