//! Lets a Top-N over changes with a large limit leave the first rows of a [partial key](super::partial) on disk.
//!
//! These *leading rows* are one item, and the outline has the [number of ranks](super::expiring_count) that they take. They are
//! loaded before one of them is removed, before they could reach the limit, and before a new row among them changes ranks that the
//! output depends on. An upsert does not carry the old sort values of its row, so an index entry marks the identity of each leading row.

use hashbrown::HashMap;
use weir_state::keys::KeyValue;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, IndexEntries, IndexEntry, Item, ItemStore, Outline};
use weir_types::Result;

use super::Rank;
use super::expiring_count::ExpiringCount;
use super::ranks::{Ranked, Ranks};
use crate::element::{Batch, RowOp};
use crate::operators::encoding::Encoded;
use crate::operators::sorted::list::Entry;
use crate::operators::sorted::{FRESH, Input, ROWS_TABLE};
use crate::partial_keys::Requests;

/// The part of an outline that describes the leading rows. It follows the bound of the eager rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeadingRows<'a> {
    /// The least sort key of a row that is not leading.
    end: &'a [u8],
    /// See [`Sorted::encoded_key`](crate::operators::sorted::Sorted::encoded_key).
    key: &'a [u8],
    /// An encoded [`ExpiringCount`].
    ranks: &'a [u8],
    /// The sequence number that follows those of the rows.
    next_number: i64,
}

impl<'a> LeadingRows<'a> {
    fn item() -> Item {
        // The suffix distinguishes this item from those of identities.
        Item::of([KeyValue::Null, KeyValue::Bytes(b"leading")])
    }

    fn of(outline: &'a Outline) -> Option<Self> {
        let [_, Some(end), Some(key), Some(ranks), Some(number)] = outline.bounds.as_slice() else { return None };
        Some(Self { end, key, ranks, next_number: i64::read(&mut number.as_slice())? })
    }

    pub(super) fn ranks(mut self) -> ExpiringCount {
        ExpiringCount::read(&mut self.ranks).unwrap_or_default()
    }

    /// Returns the leading rows of a key if they are on disk.
    pub(super) fn unloaded(store: &'a ItemStore, hash: u64) -> Option<Self> {
        Self::of(store.outline(hash)?).filter(|_| store.may_lack(hash, Self::item()))
    }

    pub(super) fn to_bounds(self) -> Bounds {
        [self.end, self.key, self.ranks, &self.next_number.to_bytes()].map(|bytes| Some(bytes.to_vec())).into()
    }
}

impl Rank {
    fn ranks_after_leading(&self, skipped: u64) -> Ranks {
        Ranks { skipped, first: skipped + 1, ..self.ranks }
    }

    /// Requests the leading rows of the keys whose `rows` in a batch need them. The ranks of the other keys skip them.
    pub(super) fn request_leading_rows(
        &mut self,
        batch: &Batch,
        rows: &[usize],
        requests: &mut Requests<'_>,
    ) -> Result<()> {
        self.partial_ranks.clear();
        let leading_of = |row: usize| {
            let hash = requests.hashes()[row];
            let leading = LeadingRows::of(requests.outline(ROWS_TABLE, hash)?)?;
            (!requests.has_item(ROWS_TABLE, hash, LeadingRows::item())).then_some((row, leading))
        };
        let rows: Vec<_> = rows.iter().copied().filter_map(leading_of).collect();
        if rows.is_empty() {
            return Ok(());
        }
        let input = Input::new(&self.sorted.plan, batch, self.range)?;
        let key_of = |&(row, leading): &(usize, LeadingRows<'_>)| {
            self.sorted.find_partial_key(&input, row, requests, || Some(leading.key.to_vec()))
        };
        let keys = rows.iter().map(key_of).collect::<Result<Vec<_>>>()?;
        let Some((changing, lookup)) = self.changing.as_ref().zip(self.lookup()) else { return Ok(()) };
        let sorted = &self.sorted;
        let accepts_rows = self.ignores_new_ranks() && self.ranks.from == 1 && !self.is_dense();
        let precedes_ties = self.ranks.are_places() && sorted.is_newest_first();
        // For each key, the ranks that its rows on disk take, and those that all rows before their end may take.
        let mut taken: HashMap<u32, (u64, u64)> = HashMap::new();
        for ((row, leading), key) in rows.into_iter().zip(keys) {
            let Some(key) = key else { continue };
            let (_, ranks) = taken.entry(key).or_insert_with(|| {
                let skipped = leading.ranks().at(sorted.now_ms());
                (skipped, skipped + sorted.rank_by_sort_key(key, |row| row < leading.end) as u64)
            });
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            let adds = op == RowOp::Insert as u8 || op == RowOp::UpdateAfter as u8;
            let value_key = sorted.value_key(&input, FRESH | row as u32);
            let may_be_leading = value_key.as_slice() <= leading.end;
            let may_remove_one = if changing.upserts() {
                requests.index_entries(ROWS_TABLE, row, lookup.input_item(&input, row)).next().is_some()
            } else {
                !adds && (may_be_leading || !changing.retracts_sort_values(sorted))
            };
            let adds_one = adds && may_be_leading && (precedes_ties || !leading.end.starts_with(&value_key));
            *ranks += u64::from(adds_one);
            let has_no_place = adds_one && !(accepts_rows && *ranks < self.ranks.to);
            if may_remove_one || has_no_place {
                requests.item(ROWS_TABLE, row, LeadingRows::item());
            }
        }
        self.partial_ranks =
            taken.into_iter().map(|(key, (skipped, _))| (key, self.ranks_after_leading(skipped))).collect();
        Ok(())
    }

    /// Returns how many of a key's `known` rows become leading rows. The square root of the result's size stays eager, so
    /// that loading the leading rows costs as much per added row as loading the eager ones does.
    fn leading_length(&self, key: u32, known: &[Entry], unloaded: Option<LeadingRows<'_>>) -> usize {
        let ranks = self.ranks_after_leading(unloaded.map_or(0, |old| old.ranks().at(self.sorted.now_ms())));
        let ranked: Vec<Ranked> = ranks.ranked(&self.sorted, &Input::default(), known.iter().copied()).collect();
        let last_rank = ranked.last().map_or(0, |last| last.rank).min(ranks.to);
        let within = ranked.partition_point(|row| row.rank <= last_rank - last_rank.isqrt());
        let first_eager_rank = ranked[..within].last().map_or(0, |row| row.rank);
        let old_length = unloaded.map_or(0, |old| self.sorted.rank_by_sort_key(key, |row| row < old.end));
        ranked.partition_point(|row| row.rank < first_eager_rank).max(old_length)
    }

    /// Makes the first of a key's `known` rows leading rows if that is worthwhile. Returns their number and the key's further bounds.
    pub(super) fn assign_leading_rows(
        &self,
        (key, known): (u32, &[Entry]),
        store: &ItemStore,
        eager: &mut EagerRows,
    ) -> (usize, Bounds) {
        let sorted = &self.sorted;
        let hash = sorted.keys.hash(key);
        let unloaded = LeadingRows::unloaded(store, hash);
        let length = self.leading_length(key, known, unloaded);
        let end = match (known.get(length), unloaded) {
            (_, None) if length < ITEMIZED_ROWS_MIN => return (0, Bounds::new()),
            (Some(next), _) => self.least_key_of_rank(*next),
            (None, old) => old.map(|old| old.end.to_vec()).unwrap_or_default(),
        };
        let rows = || known[..length].iter().map(|entry| entry.row);
        eager.items.extend(rows().map(|row| (row, LeadingRows::item())));
        if let Some(lookup) =
            self.lookup().filter(|_| self.changing.as_ref().is_some_and(|changing| changing.upserts()))
        {
            let old = store.outline(hash).and_then(LeadingRows::of);
            let old_length = old.map_or(0, |old| sorted.rank_by_sort_key(key, |row| row < old.end));
            let mut entries = IndexEntries::default();
            for (index, slot) in rows().enumerate() {
                let row = sorted.rows.get(slot);
                let item = lookup.stored_item(row);
                let was_leading =
                    index < old_length && old.is_some_and(|old| sorted.rows.number(slot) < old.next_number);
                // The entry of a row that has just been looked up is written again, because a refresh may have restarted its TTL.
                if !was_leading || !store.may_lack(hash, item) {
                    entries.push(IndexEntry { item, key: &lookup.encoded_values(row), value: &[] });
                }
            }
            eager.index.insert(hash, entries);
        }
        let ranks = self.add_ranks(unloaded.map(LeadingRows::ranks).unwrap_or_default(), &known[..length]);
        let next_number = sorted.rows.next_number();
        (
            length,
            LeadingRows { end: &end, key: &sorted.encoded_key(key), ranks: &ranks.to_bytes(), next_number }.to_bounds(),
        )
    }
}
