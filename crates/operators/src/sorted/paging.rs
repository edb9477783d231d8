//! Moves the rows of large spilled keys between [gaps](super::gaps) and memory.
//!
//! An eviction turns all rows of a large key into gaps of about the square root of their number, which keeps both the gaps and their
//! list small. The next instance receives only this list. A [cursor](super::cursor) splits a gap until the part that it needs is
//! small, and loads that part. A change loads only the row that it refers to.
//!
//! Rows expire on disk without a read: the position of a row ends with its expiry time, and a gap counts its rows by that time. If
//! keys expire as a whole instead, the description of a key has the time of its last change.

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::UInt64Type;
use hashbrown::HashMap;
use weir_state::expiry::Expiry;
use weir_state::rows::RowTable;
use weir_state::spill::{Direction, EagerRows, ITEMIZED_ROWS_MIN, ItemTable, RowLoader, RowOrder, Visit};
use weir_state::values::Values;
use weir_types::{Error, Result};

use super::cursor::{Cursor, Cut};
use super::gaps::{Gap, GapBuilder, Gaps};
use super::list::Entry;
use super::order::{Order, View};
use super::{Identity, Input, ROWS, RowLookup, Sorted};
use crate::encoding::{Encoded, encoded_fields};
use crate::paged_rows::{LargeKeys, PagedRows, descriptions};

/// The number of rows below which a gap is not worth its description.
const GAP_ROWS_MIN: u64 = 32;
/// The number of rows up to which a gap is loaded instead of split.
const LOADED_ROWS_MAX: u64 = 4 * GAP_ROWS_MIN;
/// The number of parts into which a larger gap is split.
const SPLIT_PARTS: u64 = 16;
/// The approximate memory of a gap without its order keys.
const GAP_BYTES: usize = size_of::<Gap>() + 64;

/// The facts about a key that an eviction passes to a later instance.
struct Description {
    gaps: Vec<Gap>,
    /// The time of the key's last change, if keys expire as a whole.
    changed_ms: Option<i64>,
}

encoded_fields! {
    Description { gaps, changed_ms }
}

/// The rows of an operator that are on disk.
#[derive(Debug)]
pub(super) struct Paging {
    loader: RowLoader,
    /// The gaps by key slot. A key without gaps has no entry.
    gaps: HashMap<u32, Gaps>,
    /// Whether the operator counts distinct sort values.
    counts_values: bool,
    /// Whether rows expire individually.
    has_ttl: bool,
    /// The time up to which the gaps have expired. It never decreases, so an expired row stays so.
    now_ms: i64,
    /// No row of a gap expires before this time.
    expires_ms: i64,
    bytes: usize,
    /// Whether the latest row of a key may not have been restored yet. No key may expire then.
    pub(super) has_incomplete_keys: bool,
}

impl Paging {
    /// Returns the order key and the expiry time of the row at a position, unless the row has expired.
    fn live_row(has_ttl: bool, now_ms: i64, position: &[u8]) -> Option<(&[u8], i64)> {
        if !has_ttl {
            return Some((position, i64::MAX));
        }
        let (order_key, expires_ms) = position.split_last_chunk()?;
        Some((order_key, i64::from_be_bytes(*expires_ms))).filter(|(_, expires_ms)| *expires_ms > now_ms)
    }

    fn count_memory(&mut self, gaps: &[Gap]) {
        self.bytes += gaps.iter().map(|gap| GAP_BYTES + gap.first.len() + gap.last.len()).sum::<usize>();
    }

    fn replace_gap(&mut self, key: u32, index: usize, parts: Vec<Gap>) {
        self.count_memory(&parts);
        self.gaps.entry(key).and_replace_entry_with(|_, mut gaps| {
            gaps.replace(index, parts);
            Some(gaps).filter(|gaps| gaps.rows() > 0)
        });
    }

    /// Reads the rows of a gap that have not expired, and loads those for which `is_wanted` returns true.
    fn scan(&self, hash: u64, gap: &Gap, mut is_wanted: impl FnMut(&[u8], i64) -> bool) -> Result<Vec<RecordBatch>> {
        self.loader.scan(hash, [&gap.first, &gap.last], Direction::Forward, gap.rows() as usize, |position| {
            match Self::live_row(self.has_ttl, self.now_ms, position) {
                Some((order_key, expires_ms)) if is_wanted(order_key, expires_ms) => Visit::Load,
                _ => Visit::Skip,
            }
        })?;
        self.loader.take_rows()
    }

    /// Stops counting the rows that have expired at `now_ms`, and returns their keys.
    pub(super) fn expire(&mut self, now_ms: i64) -> Vec<u32> {
        self.now_ms = self.loader.expire_until(now_ms);
        let mut keys = Vec::new();
        if self.expires_ms <= self.now_ms {
            self.gaps.retain(|key, gaps| {
                keys.extend(gaps.expire(self.now_ms).then_some(*key));
                gaps.rows() > 0
            });
            self.expires_ms = self.gaps.values().map(Gaps::expires_ms).min().unwrap_or(i64::MAX);
        }
        keys
    }

    /// Drops the rows that a removed key has on disk.
    pub(super) fn discard(&mut self, key: u32, hash: u64) {
        if !self.gaps.is_empty() && self.gaps.remove(&key).is_some() {
            self.loader.discard_key(hash);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.gaps.allocation_size()
    }
}

/// Appends bytes that compare as the rows of one key do. The sort prefix comes first, because the index of a run has only eight bytes.
fn append_order_key(order: &Order, (lead, row): (u64, View<'_>), age: u64, into: &mut Vec<u8>) {
    into.extend((lead >> 1).to_be_bytes());
    order.write_sort_key(row, into);
    into.extend(age.to_be_bytes());
}

pub(super) fn age_of(number: i64, newest_first: bool) -> u64 {
    if newest_first { !number.cast_unsigned() } else { number.cast_unsigned() }
}

impl Sorted {
    #[inline]
    pub(super) fn gaps(&self, key: u32) -> Option<&Gaps> {
        self.paging.as_ref().filter(|paging| !paging.gaps.is_empty())?.gaps.get(&key)
    }

    /// Returns the number of a key's rows, including those on disk.
    #[inline]
    pub(crate) fn row_count(&self, key: u32) -> u64 {
        self.lists[key as usize].len() as u64 + self.gaps(key).map_or(0, Gaps::rows)
    }

    /// Overwrites `into` with the *order key* of a row, which compares as [`Sorted::compare_with_age`] does.
    pub(super) fn write_order_key(&self, input: &Input, entry: Entry, into: &mut Vec<u8>) {
        into.clear();
        let age = age_of(self.number(entry.row), self.newest_first);
        append_order_key(&self.plan.order, (entry.lead, self.view(input, entry.row)), age, into);
    }

    /// Adds the keys of the table [`weir_state::spill::OUTLINED_KEYS`] with their gaps, and returns their slots.
    pub(crate) fn restore_gaps(&mut self, batch: &RecordBatch) -> Result<Vec<u32>> {
        let malformed = || Error::internal("the operator has no paged rows");
        let keys = batch.columns()[1..=self.plan.keys.len()].iter().map(Values::for_key).collect::<Result<_>>()?;
        let hashes = batch.column(0).as_primitive::<UInt64Type>().values().to_vec();
        let paging = self.paging.as_mut().ok_or_else(malformed)?;
        let mut rows = Vec::new();
        let mut restored = Vec::new();
        for (row, description) in (0..).zip(descriptions::<Description>(batch)?) {
            let mut gaps = Gaps::new(description.gaps);
            gaps.expire(paging.now_ms);
            if gaps.rows() > 0 {
                paging.expires_ms = paging.expires_ms.min(gaps.expires_ms());
                paging.count_memory(gaps.list());
                rows.push(row);
                restored.push((gaps, description.changed_ms));
            }
        }
        let mut slots = Vec::new();
        self.locate(&Input { hashes, keys, ..Input::default() }, &rows, &mut slots)?;
        for (&key, (gaps, changed_ms)) in slots.iter().zip(restored) {
            self.paging.as_mut().ok_or_else(malformed)?.gaps.insert(key, gaps);
            self.idle
                .as_mut()
                .zip(changed_ms)
                .into_iter()
                .for_each(|(idle, time_ms)| idle.touch_if_later(key, time_ms));
            self.restored.push((key, 0));
        }
        Ok(slots)
    }

    /// Loads a small gap, and splits a large one.
    #[cold]
    pub(super) fn open_gap(
        &mut self,
        input: &Input,
        identity: Option<&mut Identity>,
        key: u32,
        index: usize,
    ) -> Result<()> {
        let hash = self.keys.hash(key);
        let Some(paging) = &mut self.paging else { return Ok(()) };
        let gap = &paging.gaps[&key].list()[index];
        if gap.rows() <= LOADED_ROWS_MAX {
            return self.load_gap(input, identity, key, index);
        }
        let mut parts = GapBuilder::new(GAP_ROWS_MIN.max(gap.rows() / SPLIT_PARTS), paging.counts_values);
        paging.scan(hash, gap, |order_key, expires_ms| {
            parts.push_row(order_key, expires_ms);
            false
        })?;
        paging.replace_gap(key, index, parts.finish());
        Ok(())
    }

    #[cold]
    pub(super) fn load_gap(
        &mut self,
        input: &Input,
        identity: Option<&mut Identity>,
        key: u32,
        index: usize,
    ) -> Result<()> {
        let Some(paging) = &mut self.paging else { return Ok(()) };
        let batches = paging.scan(self.keys.hash(key), &paging.gaps[&key].list()[index], |_, _| true)?;
        paging.replace_gap(key, index, Vec::new());
        self.add_loaded(input, identity, &batches)
    }

    /// Loads the stored rows to which some rows of the batch may refer. `changes` has the key slot and the index of each.
    pub(super) fn load_identified(
        &mut self,
        input: &Input,
        identity: &mut Identity,
        changes: impl Iterator<Item = (u32, usize)>,
    ) -> Result<()> {
        let Some(Paging { loader, gaps, has_ttl, now_ms, .. }) = self.paging.as_deref_mut() else { return Ok(()) };
        if gaps.is_empty() {
            return Ok(());
        }
        let lookup = RowLookup::new(&self.plan, identity);
        let mut slots = HashMap::new();
        let mut items = Vec::new();
        for (key, row) in changes.filter(|(key, _)| gaps.contains_key(key)) {
            slots.insert(input.hashes[row], key);
            items.push((input.hashes[row], lookup.input_item(input, row)));
        }
        loader.look_up(items, |hash, position| {
            let found = Paging::live_row(*has_ttl, *now_ms, position).zip(gaps.get_mut(&slots[&hash]));
            found.is_some_and(|((order_key, expires_ms), gaps)| gaps.remove_row(order_key, expires_ms))
        })?;
        let batches = loader.take_rows()?;
        for key in slots.into_values() {
            gaps.entry(key).and_replace_entry_with(|_, gaps| Some(gaps).filter(|gaps| gaps.rows() > 0));
        }
        self.add_loaded(input, Some(identity), &batches)
    }

    fn add_loaded(
        &mut self,
        input: &Input,
        mut identity: Option<&mut Identity>,
        batches: &[RecordBatch],
    ) -> Result<()> {
        for batch in batches {
            self.restore_rows(batch, |sorted, loaded, slot, row| {
                identity.iter_mut().for_each(|identity| identity.restore(&sorted.rows, &loaded.values, slot, row));
            })?;
        }
        self.rows.set_time(self.now_ms);
        self.put_in_order_with(input);
        Ok(())
    }

    fn large_keys(&self) -> LargeKeys {
        LargeKeys::new(&self.keys, |key| self.lists[key as usize].len() > ITEMIZED_ROWS_MIN || self.gaps(key).is_some())
    }

    /// Describes a key as it is once its rows in memory are on disk too.
    fn describe(&self, key: u32, paging: &mut Paging) -> Description {
        let gaps = paging.gaps.remove(&key).unwrap_or_default();
        let list = &self.lists[key as usize];
        let mut builder =
            GapBuilder::new(GAP_ROWS_MIN.max((list.len() as u64 + gaps.rows()).isqrt()), paging.counts_values);
        let mut gaps = gaps.into_list().into_iter().peekable();
        let no_input = Input::default();
        let mut order_key = Vec::new();
        for entry in list.iter() {
            self.write_order_key(&no_input, entry, &mut order_key);
            while let Some(gap) = gaps.next_if(|gap| gap.last < order_key) {
                builder.push(&gap);
            }
            let expires_ms = self.rows.expires_at_ms(entry.row).filter(|_| paging.has_ttl).unwrap_or(i64::MAX);
            match gaps.peek_mut().filter(|gap| gap.first <= order_key) {
                Some(gap) => gap.add_row(expires_ms),
                None => builder.push_row(&order_key, expires_ms),
            }
        }
        gaps.for_each(|gap| builder.push(&gap));
        let changed_ms = |idle: &Expiry| Some(idle.expires_at_ms(key)?.saturating_sub_unsigned(idle.lifetime_ms()));
        Description { gaps: builder.finish(), changed_ms: self.idle.as_ref().and_then(changed_ms) }
    }
}

/// The sorted rows of an operator that reads them only through a cursor, so that a key of any size can stay on disk.
pub(crate) struct SortedRows<'a> {
    pub(crate) sorted: &'a mut Sorted,
    /// Present if the input has changes.
    pub(crate) identity: Option<&'a mut Identity>,
    /// Whether the operator counts distinct sort values.
    pub(crate) counts_values: bool,
}

impl PagedRows for SortedRows<'_> {
    fn tables(&self) -> Vec<ItemTable> {
        let by_identity =
            self.identity.as_ref().map(|identity| RowLookup::new(&self.sorted.plan, identity).item_table(ROWS));
        vec![ItemTable {
            name: ROWS.to_owned(),
            do_rows_expire: self.sorted.idle.is_none(),
            is_ordered: true,
            visited_rows: LOADED_ROWS_MAX as usize,
            ..by_identity.unwrap_or_default()
        }]
    }

    fn start(&mut self, loaders: &[RowLoader]) {
        self.sorted.paging = loaders.first().map(|loader| {
            Box::new(Paging {
                loader: loader.clone(),
                gaps: HashMap::new(),
                counts_values: self.counts_values,
                has_ttl: self.sorted.rows.lifetime_ms().is_some() && self.sorted.idle.is_none(),
                now_ms: loader.expire_until(i64::MIN),
                expires_ms: i64::MAX,
                bytes: 0,
                has_incomplete_keys: false,
            })
        });
    }

    fn prepare_eviction(&mut self, has_incomplete_keys: bool) -> Result<()> {
        self.sorted.paging.iter_mut().for_each(|paging| paging.has_incomplete_keys = has_incomplete_keys);
        let no_input = Input::default();
        for key in self.sorted.large_keys().colliding {
            let mut cursor = Cursor::new(self.sorted, self.identity.as_deref_mut(), &no_input, key);
            cursor.load_between(Cut::Start, Cut::End, |_| true)?;
        }
        Ok(())
    }

    fn evict(&mut self) -> Result<Vec<EagerRows>> {
        let sorted = &mut *self.sorted;
        let large_keys = sorted.large_keys().described;
        let Some(mut paging) = sorted.paging.take() else { return Ok(Vec::new()) };
        let describe = |key: u32| (sorted.keys.hash(key), vec![Some(sorted.describe(key, &mut paging).to_bytes())]);
        let bounds = large_keys.into_iter().map(describe).collect();
        let has_ttl = paging.has_ttl;

        // The table shares its pages with the frozen state, so keeping it costs less than a list of all positions.
        let rows = std::mem::replace(&mut sorted.rows, RowTable::new(&[], &[]));
        let order = sorted.plan.order.clone();
        let newest_first = sorted.newest_first;
        let write_position = Box::new(move |slot: u32, into: &mut Vec<u8>| {
            let row = rows.get(slot);
            append_order_key(&order, (order.lead(row), View::Kept(row)), age_of(rows.number(slot), newest_first), into);
            into.extend(
                rows.expires_at_ms(slot).filter(|_| has_ttl).iter().flat_map(|expires_ms| expires_ms.to_be_bytes()),
            );
        });
        let order = Some(RowOrder { write_position, has_lookups: self.identity.is_some() });
        Ok(vec![EagerRows { table: ROWS.to_owned(), bounds, order, ..EagerRows::default() }])
    }
}
