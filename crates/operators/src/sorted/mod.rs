//! Stores whole rows per key in sorted order. Top-N and `OVER` aggregation share this code.
//!
//! Rows are stored in a [`RowTable`], and keys are stored separately. The order of each key's rows exists only in
//! memory and is rebuilt on restore. Among rows that compare equal, older rows come first, unless the operator asks for
//! newer rows first. An operator that reads its rows through a [`cursor`] can leave some of a key's rows on disk.

mod changing;
pub(crate) mod cursor;
mod event_time;
mod gaps;
mod identity;
pub(crate) mod list;
mod lookup;
pub(crate) mod order;
mod paging;
mod partial;
mod plan;
mod refreshes;
mod row_columns;
pub(crate) mod snapshot;

use std::cmp::Ordering;
use std::convert::Infallible;

use arrow::array::ArrayRef;
use weir_state::expiry::Expiry;
use weir_state::keys::KeyTable;
use weir_state::rows::RowTable;
use weir_state::values::Values;
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Code, Error, Result};

use crate::clock::Clock;
use crate::element::Batch;
use crate::ttl::{FORGOTTEN_MAX, StateTtl};
pub(crate) use changing::{Changing, Observer};
use cursor::Cursor;
pub(crate) use event_time::{EventTime, timer_map_bytes, units_per_ms};
pub(crate) use identity::Identity;
use list::{Entry, List, Spot};
pub(crate) use lookup::RowLookup;
use order::{View, is_unambiguous};
use paging::Paging;
pub(crate) use paging::SortedRows;
pub(crate) use partial::ROWS_TABLE;
pub(crate) use plan::{ColumnLocation, RowPlan, SplitRows};
pub(crate) use refreshes::RefreshedRows;
pub(crate) use row_columns::Picked;

/// The offset that marks a row number as an index into the input batch. Smaller numbers are slots of stored rows.
pub(crate) const FRESH: u32 = 1 << 31;

/// The name of the snapshot table that holds the rows.
pub(crate) const ROWS: &str = "rows";

/// A batch's columns, converted to the forms that state stores.
#[derive(Debug, Default)]
pub(crate) struct Input {
    pub(crate) rows: usize,
    pub(crate) hashes: Vec<u64>,
    pub(crate) keys: Vec<Values>,
    /// The non-key columns.
    pub(crate) values: Vec<Values>,
    /// The sort prefix of each row.
    pub(crate) leads: Vec<u64>,
    /// The [`Entry::tie`] of each row. Empty if the order has no second column.
    pub(crate) ties: Vec<u32>,
    /// The original columns. Empty if the rows do not come from an input batch.
    pub(crate) columns: Vec<ArrayRef>,
}

impl Input {
    /// Converts the columns of a batch.
    ///
    /// # Errors
    /// `INTERNAL` if a row's key is outside `range`.
    pub(crate) fn new(plan: &RowPlan, batch: &Batch, range: KeyRange) -> Result<Self> {
        let columns = batch.rows.columns();
        let rows = batch.len();
        let SplitRows { keys, values, hashes } = plan.split(batch, range)?;
        let mut leads = Vec::new();
        plan.order.leads(&values, rows, &mut leads);
        Ok(Self { rows, hashes, keys, ties: plan.order.ties(&values, rows), values, leads, columns: columns.to_vec() })
    }

    /// Returns the entry that refers to the input row `row` as `reference`.
    #[inline]
    pub(crate) fn entry(&self, row: usize, reference: u32) -> Entry {
        Entry { lead: self.leads[row], tie: self.ties.get(row).copied().unwrap_or(0), row: reference }
    }
}

/// Returns an error if any row belongs to another subtask's key range.
pub(crate) fn check_range(range: KeyRange, hashes: &[u64]) -> Result<()> {
    let start = range.start();
    let end = range.end();
    // Counting avoids a branch per row, so the loop vectorises.
    let strays = hashes.iter().filter(|&&hash| hash < start || hash > end).count();
    if strays == 0 {
        return Ok(());
    }
    Err(Error::internal(format!("received {strays} rows outside key range {range}")))
}

/// The stored rows of all keys, with a sorted list for each key.
#[derive(Debug)]
pub(crate) struct Sorted {
    pub(crate) plan: RowPlan,
    pub(crate) keys: KeyTable,
    pub(crate) rows: RowTable,
    /// The sorted rows of each key slot.
    pub(crate) lists: Vec<List>,
    /// Whether newer rows precede older ones among rows that compare equal.
    newest_first: bool,
    /// The time of each key's last change, if keys expire as a whole.
    idle: Option<Expiry>,
    /// Present if rows or keys have a state TTL.
    clock: Option<Clock>,
    now_ms: i64,
    pub(crate) expiry_counts: ExpiryCounts,
    /// The keys whose rows are being restored and are not sorted yet, each with the number of its earlier rows.
    restored: Vec<(u32, usize)>,
    /// Present if the rows of large keys can stay on disk. `lists` then has only the others.
    paging: Option<Box<Paging>>,
}

impl Sorted {
    pub(crate) fn new(plan: RowPlan) -> Self {
        let keys = KeyTable::new(&plan.key_forms, 0);
        let rows = RowTable::new(&plan.key_forms, &plan.value_forms);
        Self {
            plan,
            keys,
            rows,
            lists: Vec::new(),
            newest_first: false,
            idle: None,
            clock: None,
            now_ms: 0,
            expiry_counts: ExpiryCounts::default(),
            restored: Vec::new(),
            paging: None,
        }
    }

    /// Sets whether newer rows precede older ones among rows that compare equal.
    pub(crate) fn newest_first(self, newest_first: bool) -> Self {
        Self { newest_first, ..self }
    }

    /// Returns whether the key in a row of `keys` has stored rows.
    pub(crate) fn has_rows(&self, hash: u64, keys: &[Values], row: usize) -> bool {
        self.keys.find(hash, keys, row).is_some_and(|key| !self.lists[key as usize].is_empty())
    }

    /// Enables state TTL for individual rows.
    pub(crate) fn with_ttl(mut self, ttl: &StateTtl) -> Result<Self> {
        self.rows.set_expiry(ttl.expiry()?);
        self.clock = ttl.ttl_ms.map(|_| ttl.clock.clone());
        self.tick();
        Ok(self)
    }

    /// Enables state TTL for whole keys. A key expires with all of its rows if none of them has changed within the TTL.
    pub(crate) fn with_idle_ttl(mut self, ttl: &StateTtl) -> Result<Self> {
        self.idle = ttl.expiry()?;
        // Track write times per row as well, because snapshots store them per row.
        self.with_ttl(ttl)
    }

    /// Restarts the TTL of keys whose rows have changed.
    pub(crate) fn renew(&mut self, keys: &[u32]) {
        if let Some(idle) = &mut self.idle {
            idle.touch(keys, self.now_ms);
        }
    }

    /// Restarts the TTL of keys that may have no new row. Snapshots have only the write times of rows, so each key's last
    /// row in memory counts as written.
    pub(crate) fn renew_durably(&mut self, keys: &[u32], mut identity: Option<&mut Identity>) -> Result<()> {
        if self.idle.is_none() {
            return Ok(());
        }
        self.tick();
        for &key in keys {
            let last = match self.lists[key as usize].last() {
                None => Cursor::new(self, identity.as_deref_mut(), &Input::default(), key).last()?,
                in_memory => in_memory,
            };
            if let Some(last) = last {
                self.rows.mark(last.row);
                self.renew(&[key]);
            }
        }
        Ok(())
    }

    /// Removes a bounded number of expired keys, except those that are `busy`. Calls `gone` for each key before
    /// removing it. Returns the removed keys, or `None` if no expired keys remain. The time is that of the last [`Sorted::tick`].
    pub(crate) fn expire_keys(
        &mut self,
        busy: impl Fn(&List) -> bool,
        mut gone: impl FnMut(&Self, u32) -> Result<()>,
    ) -> Result<Option<Vec<u32>>> {
        let is_paused = self.paging.as_ref().is_some_and(|paging| paging.has_incomplete_keys);
        let Some(idle) = self.idle.as_mut().filter(|_| !is_paused) else { return Ok(None) };
        let Some(mut keys) = idle.take_some(self.now_ms, FORGOTTEN_MAX) else { return Ok(None) };
        keys.retain(|key| {
            let stays = busy(&self.lists[*key as usize]);
            if stays {
                idle.touch(&[*key], self.now_ms);
            }
            !stays
        });
        for &key in &keys {
            gone(self, key)?;
            self.expiry_counts.expired_rows += self.row_count(key);
            self.remove_key(key)?;
        }
        Ok(Some(keys))
    }

    /// Removes a key with all of its rows.
    pub(crate) fn remove_key(&mut self, key: u32) -> Result<()> {
        for entry in self.lists[key as usize].iter() {
            self.rows.remove(entry.row, &self.keys)?;
        }
        self.forget(key)
    }

    /// Reads the clock if there is a TTL.
    pub(crate) fn tick(&mut self) {
        if let Some(clock) = &self.clock {
            self.now_ms = clock.now_ms();
            self.rows.set_time(self.now_ms);
        }
    }

    /// Returns the time of the last [`Sorted::tick`].
    pub(crate) fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Removes a bounded number of expired rows. Calls `gone` for each row before removing it. Returns the affected
    /// keys, or `None` if no expired rows remain.
    pub(crate) fn expire(&mut self, mut gone: impl FnMut(u32)) -> Result<Option<Vec<u32>>> {
        self.tick();
        let mut keys = self.paging.as_mut().map(|paging| paging.expire(self.now_ms)).unwrap_or_default();
        let rows = match self.rows.expired(self.now_ms, FORGOTTEN_MAX) {
            None if keys.is_empty() => return Ok(None),
            rows => rows.unwrap_or_default(),
        };
        let nothing = Input::default();
        self.expiry_counts.expired_rows += rows.len() as u64;
        for row in rows {
            gone(row);
            let key = self.rows.owner(row);
            let spot = self.spot(&nothing, row)?;
            self.lists[key as usize].remove(spot);
            self.rows.remove(row, &self.keys)?;
            keys.push(key);
        }
        keys.sort_unstable();
        keys.dedup();
        for &key in &keys {
            if self.row_count(key) == 0 {
                self.forget(key)?;
            }
        }
        Ok(Some(keys))
    }

    /// Finds or allocates the key slots of `rows`, and writes them to `slots`.
    pub(crate) fn locate(&mut self, input: &Input, rows: &[u32], slots: &mut Vec<u32>) -> Result<()> {
        self.keys.lookup_or_insert(&input.hashes, &input.keys, rows, slots)?;
        self.lists.resize_with(self.keys.slots(), List::default);
        Ok(())
    }

    /// Returns a view of a stored row or of an input row.
    #[inline]
    pub(crate) fn view<'a>(&'a self, input: &'a Input, row: u32) -> View<'a> {
        match row.checked_sub(FRESH) {
            Some(row) => View::Fresh(&input.values, row as usize),
            None => View::Kept(self.rows.get(row)),
        }
    }

    /// Returns the entry of a stored row.
    pub(crate) fn entry(&self, row: u32) -> Entry {
        let stored = self.rows.get(row);
        Entry { lead: self.plan.order.lead(stored), tie: self.plan.order.tie(stored), row }
    }

    /// Compares two rows of a key by the sort columns, ignoring arrival order.
    #[inline]
    pub(crate) fn compare(&self, input: &Input, a: Entry, b: Entry) -> Ordering {
        if a.lead == b.lead && a.tie != b.tie && is_unambiguous(a.lead) {
            return { a.tie }.cmp(&{ b.tie });
        }
        self.plan.order.compare((a.lead, || self.view(input, a.row)), (b.lead, || self.view(input, b.row)))
    }

    /// Returns the sequence number of a stored row, or one that orders an input row as it will be ordered when it is stored.
    fn number(&self, row: u32) -> i64 {
        match row.checked_sub(FRESH) {
            Some(row) => self.rows.next_number().saturating_add(row.into()),
            None => self.rows.number(row),
        }
    }

    /// Compares two rows of a key by the sort columns, and breaks ties by arrival order.
    #[inline]
    pub(crate) fn compare_with_age(&self, input: &Input, a: Entry, b: Entry) -> Ordering {
        let age = |row| self.number(row);
        let by_age = || if self.newest_first { age(b.row).cmp(&age(a.row)) } else { age(a.row).cmp(&age(b.row)) };
        self.compare(input, a, b).then_with(by_age)
    }

    /// Overwrites `into` with bytes that compare as [`Sorted::compare_with_age`] compares a stored row.
    pub(crate) fn write_sort_key(&self, row: u32, into: &mut Vec<u8>) {
        into.clear();
        self.plan.order.write_sort_key(View::Kept(self.rows.get(row)), into);
        into.extend(paging::age_of(self.rows.number(row), self.newest_first).to_be_bytes());
    }

    /// Returns the position at which to insert a new row: after all equal rows, or before them with `newest_first`.
    pub(crate) fn place(&self, input: &Input, key: u32, entry: Entry) -> Spot {
        let first = if self.newest_first { Ordering::Equal } else { Ordering::Greater };
        self.lists[key as usize].find(|other| self.compare(input, other, entry) < first)
    }

    /// Returns the position of a stored row in its key's list.
    ///
    /// # Errors
    /// `INTERNAL` if the row is not in the list.
    pub(crate) fn spot(&self, input: &Input, row: u32) -> Result<Spot> {
        let entry = self.entry(row);
        let list = &self.lists[self.rows.owner(row) as usize];
        let spot = list.find(|other| self.compare_with_age(input, other, entry) == Ordering::Less);
        match list.get(spot) {
            Some(found) if found.row == row => Ok(spot),
            _ => Err(Error::internal("a row is not at its sort position")),
        }
    }

    /// Removes a key that has no rows left in memory.
    pub(crate) fn forget(&mut self, key: u32) -> Result<()> {
        self.lists[key as usize] = List::default();
        if let Some(idle) = &mut self.idle {
            idle.forget(key);
        }
        if let Some(paging) = &mut self.paging {
            paging.discard(key, self.keys.hash(key));
        }
        self.keys.forget(key)
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        // A list has capacity for at least four entries, and is two thirds full on average.
        let entries = (self.rows.len() * 3 / 2).max(self.keys.len() * 4) * size_of::<Entry>();
        let idle = self.idle.as_ref().map_or(0, Expiry::bytes);
        let gaps = self.paging.as_deref().map_or(0, Paging::bytes);
        self.keys.bytes() + self.rows.bytes() + self.lists.len() * size_of::<List>() + entries + idle + gaps
    }
}

/// Stores a row of the batch under `key` and returns its slot.
pub(crate) fn keep(rows: &mut RowTable, input: &Input, key: u32, row: usize) -> Result<u32> {
    keep_numbered(rows, input, (key, None), row)
}

/// Like [`keep`], with the given sequence number instead of the next one.
#[inline]
fn keep_numbered(rows: &mut RowTable, input: &Input, (key, number): (u32, Option<i64>), row: usize) -> Result<u32> {
    let slot = rows.insert_numbered(key, number.unwrap_or(rows.next_number()), &input.values, row)?;
    if slot < FRESH {
        return Ok(slot);
    }
    Err(Error::new(Code::Unsupported, "a state table has reached the limit of 2³¹ rows")
        .with_hint("Raise the parallelism, so that each subtask holds fewer rows."))
}

/// The keys that a batch touches, each once, in the order of their first rows.
#[derive(Debug)]
pub(crate) struct Touched<T> {
    list: Vec<(u32, T)>,
    /// The index in `list` of each key slot. Stale for keys that the batch has not touched.
    marks: Vec<u32>,
}

impl<T> Default for Touched<T> {
    fn default() -> Self {
        Self { list: Vec::new(), marks: Vec::new() }
    }
}

impl<T> Touched<T> {
    /// Starts a batch for a table with `slots` key slots.
    pub(crate) fn begin(&mut self, slots: usize) {
        self.list.clear();
        self.marks.resize(slots.max(self.marks.len()), 0);
    }

    /// Returns a key's value, which `first` creates when the batch first touches the key.
    #[inline]
    pub(crate) fn entry(&mut self, key: u32, first: impl FnOnce() -> T) -> &mut T {
        let Ok(value) = self.try_entry(key, || Ok::<T, Infallible>(first()));
        value
    }

    /// Like [`Touched::entry`], for a value whose creation can fail.
    #[inline]
    pub(crate) fn try_entry<E>(&mut self, key: u32, first: impl FnOnce() -> Result<T, E>) -> Result<&mut T, E> {
        let mark = match self.index_of(key) {
            Some(mark) => mark,
            None => {
                self.marks[key as usize] = self.list.len() as u32;
                self.list.push((key, first()?));
                self.list.len() - 1
            }
        };
        Ok(&mut self.list[mark].1)
    }

    #[inline]
    fn index_of(&self, key: u32) -> Option<usize> {
        let mark = self.marks[key as usize] as usize;
        self.list.get(mark).is_some_and(|(other, _)| *other == key).then_some(mark)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut (u32, T)> {
        self.list.iter_mut()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(u32, T)> {
        self.list.iter()
    }

    pub(crate) fn get(&self, index: usize) -> Option<&(u32, T)> {
        self.list.get(index)
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.marks.len() * size_of::<u32>()
    }
}
