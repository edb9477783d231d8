//! Converts the evicted state of an operator into the entries of a run, in which the rows of all its tables are grouped
//! by key hash.
//!
//! This code runs when memory is low. It therefore divides the hash space into ranges and sorts the rows of one range
//! at a time. A key with many rows is split into several entries, so that writing, merging and reading it need little
//! memory.

use std::iter::Peekable;
use std::ops::Range;
use std::vec;

use weir_types::Result;
use weir_types::key_range::KeyRange;

use super::items::{EagerRows, ITEMIZED_ROWS_MIN, Item, ItemEviction, Outline};
use super::key_run::{Entry, KeyRunWriter};
use super::rows::{Table, restore_order};
use super::run::Stamp;
use super::timers::Timer;
use crate::snapshot::gather::{Gathered, gather_columns};
use crate::snapshot::sort::{Placed, survey};
use crate::tables::frozen::{FrozenTable, HashedRow, RowRef};

/// The target number of rows that are sorted at once.
const STRETCH_ROWS: usize = 256 << 10;
/// The maximum number of hash ranges, each of which needs a full scan. It takes precedence over `STRETCH_ROWS`.
const STRETCHES_MAX: usize = 8;
/// The number of rows that are gathered together. They must stay in the CPU cache until all their columns are read.
const CHUNK_ROWS: usize = 128;
/// An entry ends with the row that brings it to this size.
const ENTRY_BYTES_MAX: usize = 64 << 10;

/// The entire in-memory state of an operator, handed over for spilling.
#[derive(Debug, Default)]
pub struct Evicted {
    /// The operator's state tables. During a restore, they should know their changes.
    pub tables: Vec<FrozenTable>,
    /// The times at which keys must be reloaded, in any order. Only the earliest timer of each hash is kept.
    pub timers: Vec<Timer>,
    /// The eager rows of the item tables that have any.
    pub eager: Vec<EagerRows>,
    /// The current wall-clock time.
    pub now_ms: i64,
    /// The hashes of which a restore has delivered only some rows so far.
    pub incomplete: Vec<u64>,
}

/// The rows of one table in one hash range, called a stretch.
struct EvictedRows<'t> {
    frozen: &'t FrozenTable,
    /// The table and its index among the spilled tables.
    table: (&'t Table, usize),
    stretch: KeyRange,
    /// The rows of the current pass, in hash order.
    rows: Vec<HashedRow>,
    /// The number of rows per pass. A stretch with more than twice as many, due to a hot key, is scanned in several
    /// passes.
    rows_per_pass: usize,
    /// Whether the stretch has more rows after `rows`.
    is_truncated: bool,
    /// The number of `rows` that have been written.
    written: usize,
    /// The range of `rows` whose values are in `columns`.
    gathered: Range<usize>,
    columns: Vec<Gathered<'t>>,
}

impl EvictedRows<'_> {
    /// Scans the table for the next rows of `stretch` that follow the row `after`, and sorts them.
    fn list(&mut self, stretch: KeyRange, after: Option<HashedRow>) {
        self.rows.clear();
        let is_within = |row: &&HashedRow| row.hash.wrapping_sub(stretch.start()) <= stretch.end() - stretch.start();
        let mut first_omitted = None;
        (self.frozen.rows)(&mut |shown| {
            let is_next = |row: &&HashedRow| Some(**row) > after && first_omitted.is_none_or(|first| **row < first);
            self.rows.extend(shown.iter().filter(is_within).filter(is_next));
            if self.rows.len() > 2 * self.rows_per_pass {
                first_omitted = Some(*self.rows.select_nth_unstable(self.rows_per_pass).1);
                self.rows.truncate(self.rows_per_pass);
            }
        });
        self.stretch = stretch;
        self.is_truncated = first_omitted.is_some();
        self.rows.sort_unstable();
        (self.written, self.gathered) = (0, 0..0);
    }

    /// Gathers the values of the next chunk of rows.
    fn gather(&mut self) {
        self.gathered = self.written..self.rows.len().min(self.written + CHUNK_ROWS);
        let rows: Vec<RowRef> = self.rows[self.gathered.clone()].iter().map(|row| row.row).collect();
        let places: Vec<u32> = (0..rows.len() as u32).collect();
        gather_columns(&self.frozen.columns, Placed { rows: &rows, places: &places }, &mut self.columns);
    }

    fn next_hash(&self) -> Option<u64> {
        self.rows.get(self.written).map(|row| row.hash)
    }

    /// Appends the next rows for as long as they belong to the entry and it is not full.
    fn encode(&mut self, belongs: impl Fn(&HashedRow) -> bool, into: &mut Vec<u8>) {
        while self.rows.get(self.written).is_some_and(&belongs) && into.len() < ENTRY_BYTES_MAX {
            if self.written == self.gathered.end {
                self.gather();
            }
            let rows = self.rows[self.written..self.gathered.end].iter().take_while(|row| belongs(row)).count();
            let first = self.written - self.gathered.start;
            let rows = self.table.0.rows_to_fill(&self.columns, first..first + rows, ENTRY_BYTES_MAX - into.len());
            self.table.0.encode(self.table.1, &self.columns, first..first + rows, into);
            self.advance(rows);
        }
    }

    fn advance(&mut self, rows: usize) {
        self.written += rows;
        if self.is_truncated && self.written == self.rows.len() {
            self.list(self.stretch, self.rows.last().copied());
        }
    }

    /// Returns whether the next rows belong to `hash` and are numerous enough to be spilled by item.
    fn is_large_key(&self, hash: u64) -> bool {
        self.rows.get(self.written + ITEMIZED_ROWS_MIN - 1).is_some_and(|row| row.hash == hash)
    }

    /// Passes all rows of `hash` to an item store.
    fn itemize(&mut self, hash: u64, items: &mut ItemEviction<'_>, outline: &mut Outline) -> Result<()> {
        let table = self.table.0;
        let mut encoded = [Vec::new(), Vec::new()];
        while self.next_hash() == Some(hash) {
            if self.written == self.gathered.end {
                self.gather();
            }
            let place = self.written - self.gathered.start;
            let lookup =
                items.spec().lookup_columns.iter().map(|&column| table.key_value(&self.columns, column, place));
            let slot = self.rows[self.written].row.slot;
            let item = items.chosen_item(slot).unwrap_or_else(|| Item::of(lookup));
            table.encode_record(&self.columns, place, &mut encoded);
            items.add_row((hash, item), slot, [&encoded[0], &encoded[1]], outline)?;
            self.advance(1);
        }
        Ok(())
    }
}

/// Writes the entries of a run.
pub(super) struct Eviction<'t> {
    parts: Vec<EvictedRows<'t>>,
    /// The total number of rows in all tables.
    pub(super) rows: usize,
}

/// The part of an eviction that may differ from the checkpoint that is being restored. All lists are ascending.
#[derive(Debug, Default)]
pub(super) struct RestoreChanges {
    /// The hashes of which all rows are written again.
    pub(super) hashes: Vec<u64>,
    /// The new rows of the other hashes, if rows are appended.
    pub(super) rows: Vec<HashedRow>,
    /// The hashes whose items are not written again, even if they are among `hashes`.
    pub(super) unchanged_items: Vec<u64>,
}

impl RestoreChanges {
    fn has_row(&self, row: &HashedRow) -> bool {
        self.rows.binary_search(row).is_ok()
    }
}

/// The metadata of the entries of an eviction.
pub(super) struct Marks<'a> {
    pub(super) stamp: Stamp,
    /// The hashes whose entries in older runs are replaced, in ascending order.
    pub(super) replaced: Peekable<vec::IntoIter<u64>>,
    /// The timers, at most one per hash, in hash order.
    pub(super) timers: &'a [Timer],
    /// Present during a restore whose checkpoint is the base of the next one.
    pub(super) changed: Option<&'a RestoreChanges>,
    /// The hashes of which older runs may have further rows, unless they are replaced.
    pub(super) split: &'a dyn Fn(u64) -> bool,
}

impl<'t> Eviction<'t> {
    /// Creates an eviction of `tables`, each of which is paired with its index in `known`.
    pub(super) fn new(tables: &[(&'t FrozenTable, usize)], known: &'t [Table]) -> Self {
        let rows: usize = tables.iter().map(|(frozen, _)| survey(&frozen.rows).rows).sum();
        let part = |&(frozen, number): &(&'t FrozenTable, usize)| EvictedRows {
            frozen,
            table: (&known[number], number),
            stretch: KeyRange::FULL,
            rows: Vec::new(),
            rows_per_pass: STRETCH_ROWS.max(rows / STRETCHES_MAX),
            is_truncated: false,
            written: 0,
            gathered: 0..0,
            columns: frozen.columns.iter().map(|_| Gathered::default()).collect(),
        };
        let mut parts: Vec<EvictedRows<'t>> = tables.iter().map(part).collect();
        // A large key is restored one entry at a time, so its tables must be written in restore order.
        parts.sort_by_key(|part| restore_order(&part.frozen.name));
        Self { parts, rows }
    }

    /// Passes the rows of a key to the item stores that take them, and returns the key's outlines by table number.
    fn itemize(
        &mut self,
        hash: u64,
        (is_whole, is_restored): (bool, bool),
        stores: &mut [(usize, ItemEviction<'_>)],
    ) -> Result<Vec<(usize, Outline)>> {
        let mut outlines = Vec::new();
        for (table, items) in stores {
            items.set_restored(is_restored);
            let part = self.parts.iter_mut().find(|part| part.table.1 == *table);
            let is_large = part.as_ref().is_some_and(|part| part.is_large_key(hash));
            if part.as_ref().is_none_or(|part| part.next_hash() != Some(hash)) {
                items.complete_if_empty(hash);
            }
            let Some(mut outline) = items.begin_key(hash, is_large, is_whole)? else { continue };
            part.map_or(Ok(()), |part| part.itemize(hash, items, &mut outline))?;
            items.add_index(hash, &mut outline)?;
            items.write_rows(hash, &mut outline)?;
            outlines.extend((outline.rows() > 0).then_some((*table, outline)));
        }
        Ok(outlines)
    }

    /// Writes all entries to `run`, and the items of large keys to `stores`, each of which is paired with the number of
    /// its table. Returns the total size of the entries, and the size of those that have no rows.
    pub(super) fn write(
        mut self,
        range: KeyRange,
        mut marks: Marks<'_>,
        run: &mut KeyRunWriter,
        stores: &mut [(usize, ItemEviction<'_>)],
    ) -> Result<(u64, u64)> {
        let mut rows = Vec::new();
        let mut outlines = Vec::new();
        let mut last_hash = None;
        let mut bytes = 0;
        let mut empty = 0;
        for stretch in stretches(range, self.rows.div_ceil(STRETCH_ROWS).clamp(1, STRETCHES_MAX)) {
            self.parts.iter_mut().for_each(|part| part.list(stretch, None));
            loop {
                let replaced = marks.replaced.peek().copied().filter(|hash| *hash <= stretch.end());
                let Some(hash) = self.parts.iter().filter_map(EvictedRows::next_hash).chain(replaced).min() else {
                    break;
                };
                let by_row = marks.changed.filter(|changed| changed.hashes.binary_search(&hash).is_err());
                let is_restored = by_row.is_some_and(|changed| {
                    !self.parts.iter().filter_map(|part| part.rows.get(part.written)).any(|row| changed.has_row(row))
                });
                let belongs = |row: &HashedRow| {
                    row.hash == hash && by_row.is_none_or(|changed| changed.has_row(row) != is_restored)
                };
                if last_hash.replace(hash) != Some(hash) && !stores.is_empty() {
                    let is_whole = replaced == Some(hash) || !(marks.split)(hash);
                    outlines.clear();
                    let has_restored_items = is_restored
                        || marks.changed.is_some_and(|changed| changed.unchanged_items.binary_search(&hash).is_ok());
                    let itemized = self.itemize(hash, (is_whole, has_restored_items), stores)?;
                    let store_of = |table| stores.iter().find(|(number, _)| *number == table);
                    let visited_rows = |table| store_of(table).map_or(0, |(_, items)| items.spec().visited_rows);
                    Outline::write_all(&itemized, visited_rows, &mut outlines);
                }
                rows.clear();
                self.parts.iter_mut().for_each(|part| part.encode(belongs, &mut rows));
                let passed = marks.timers.iter().take_while(|timer| timer.hash < hash).count();
                marks.timers = &marks.timers[passed..];
                let timer = marks
                    .timers
                    .first()
                    .filter(|timer| timer.hash == hash && !(rows.is_empty() && outlines.is_empty()));
                let due_ms = timer.map(|timer| timer.due_ms);
                // Readers stop at an entry that replaces older ones, so only the last entry of a hash may do so.
                let is_last = self.parts.iter().all(|part| part.next_hash() != Some(hash));
                let replaces = is_last && marks.replaced.next_if_eq(&hash).is_some();
                let outlines = if is_last { outlines.as_slice() } else { &[] };
                let entry = Entry { hash, stamp: marks.stamp, is_restored, replaces, due_ms, rows: &rows, outlines };
                bytes += entry.bytes();
                empty += if entry.is_empty() { entry.bytes() } else { 0 };
                run.push(entry)?;
            }
        }
        Ok((bytes, empty))
    }
}

/// Splits a range into up to `count` pieces of about equal length.
fn stretches(range: KeyRange, count: usize) -> impl Iterator<Item = KeyRange> {
    let length = u128::from(range.end() - range.start()) + 1;
    let start = move |piece: usize| u128::from(range.start()) + (length * piece as u128).div_ceil(count as u128);
    let pieces = (0..count).filter(move |&piece| start(piece) < start(piece + 1));
    pieces.filter_map(move |piece| KeyRange::new(start(piece) as u64, (start(piece + 1) - 1) as u64).ok())
}
