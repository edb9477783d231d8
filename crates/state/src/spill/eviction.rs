//! From what an operator has given up to the entries of a run: the rows of all its tables, together by hash.
//!
//! Memory is short when this runs. So hashes are cut into stretches, and the rows of one stretch at a time are put in order.

use std::iter::Peekable;
use std::vec;

use weir_types::Result;
use weir_types::key_range::KeyRange;

use super::rows::Table;
use super::run::{Entry, RunWriter, Stamp};
use super::timers::Timer;
use crate::format::columns;
use crate::snapshot::gather::Gathered;
use crate::snapshot::sort::{Placed, survey};
use crate::tables::frozen::{FrozenTable, RowRef};

/// What the rows of a stretch may take with their values, …
const STRETCH_BYTES: usize = 4 << 20;
/// … unless all would be listed more often than this.
const STRETCHES_MAX: usize = 12;
/// What is held for each row of a stretch, beside its values.
const ROW_BYTES: usize = size_of::<RowRef>() + size_of::<(u64, u32)>() + size_of::<u32>();
/// The id of the column that tells the rows of a key apart.
const NUMBER: &str = "number";

/// All that an operator had in memory.
#[derive(Debug)]
pub struct Evicted {
    /// Its state.
    pub tables: Vec<FrozenTable>,
    /// When it has to look at which key again, in any order; the earliest of a hash counts.
    pub timers: Vec<Timer>,
    /// What the clock shows.
    pub now_ms: i64,
}

/// The rows of one table in a stretch.
struct Part<'t> {
    frozen: &'t FrozenTable,
    /// The table, and its number.
    table: (&'t Table, usize),
    rows: Vec<RowRef>,
    /// The hash of each row and its place among `rows`, ascending.
    order: Vec<(u64, u32)>,
    places: Vec<u32>,
    columns: Vec<Gathered<'t>>,
    /// So many are written.
    written: usize,
}

impl Part<'_> {
    fn gather(&mut self, stretch: KeyRange) {
        let Self { frozen, rows, order, places, columns, written, .. } = self;
        rows.clear();
        order.clear();
        (frozen.rows)(&mut |shown| {
            for row in
                shown.iter().filter(|row| row.hash.wrapping_sub(stretch.start()) <= stretch.end() - stretch.start())
            {
                order.push((row.hash, rows.len() as u32));
                rows.push(row.row);
            }
        });
        order.sort_unstable();
        places.resize(rows.len(), 0);
        (0..).zip(order.iter()).for_each(|(place, (_, row))| places[*row as usize] = place);
        for ((_, gather), values) in frozen.columns.iter().zip(columns) {
            gather.gather(Placed { rows, places }, values);
        }
        *written = 0;
    }

    /// Gives the rows numbers from `next` on.
    fn renumber(&mut self, next: &mut i64) {
        let Some(column) = self.frozen.columns.iter().position(|(field, _)| columns::id(field) == NUMBER) else {
            return;
        };
        for number in &mut self.columns[column].words[..self.rows.len()] {
            *number = *next;
            *next += 1;
        }
    }

    fn next_hash(&self) -> Option<u64> {
        self.order.get(self.written).map(|(hash, _)| *hash)
    }

    fn encode(&mut self, hash: u64, into: &mut Vec<u8>) {
        let rows = self.order[self.written..].iter().take_while(|(other, _)| *other == hash).count();
        if rows > 0 {
            self.table.0.encode(self.table.1, &self.columns, self.written..self.written + rows, into);
            self.written += rows;
        }
    }
}

/// Writes the entries of a run.
pub(super) struct Eviction<'t> {
    parts: Vec<Part<'t>>,
    /// Of all tables.
    pub(super) rows: usize,
    stretches: usize,
}

/// What is said of entries beside their rows.
pub(super) struct Marks<'a> {
    pub(super) stamp: Stamp,
    /// The hashes that older runs have entries of, ascending.
    pub(super) replaced: Peekable<vec::IntoIter<u64>>,
    /// One for each hash that has any, by hash.
    pub(super) timers: &'a [Timer],
    /// Where rows are added to those of older runs, their numbers have to differ from all before.
    pub(super) next_number: Option<&'a mut i64>,
}

impl<'t> Eviction<'t> {
    /// Of tables with their numbers among those that are `known`.
    pub(super) fn new(tables: &[(&'t FrozenTable, usize)], known: &'t [Table]) -> Self {
        let (mut parts, mut all_rows, mut bytes) = (Vec::new(), 0, 0);
        for &(frozen, number) in tables {
            let width: usize = frozen.columns.iter().map(|(field, _)| Gathered::width(field.data_type())).sum();
            let count = survey(&frozen.rows).rows;
            (all_rows, bytes) = (all_rows + count, bytes + count * (ROW_BYTES + width));
            let columns = frozen.columns.iter().map(|_| Gathered::default()).collect();
            let (rows, order, places) = Default::default();
            parts.push(Part { frozen, table: (&known[number], number), rows, order, places, columns, written: 0 });
        }
        Self { parts, rows: all_rows, stretches: bytes.div_ceil(STRETCH_BYTES).clamp(1, STRETCHES_MAX) }
    }

    /// Answers the bytes of all entries, and of those without rows.
    pub(super) fn write(mut self, range: KeyRange, mut marks: Marks<'_>, run: &mut RunWriter) -> Result<(u64, u64)> {
        let (mut rows, mut bytes, mut empty) = (Vec::new(), 0, 0);
        for stretch in stretches(range, self.stretches) {
            for part in &mut self.parts {
                part.gather(stretch);
                marks.next_number.iter_mut().for_each(|next| part.renumber(next));
            }
            loop {
                let replaced = marks.replaced.peek().copied().filter(|hash| *hash <= stretch.end());
                let Some(hash) = self.parts.iter().filter_map(Part::next_hash).chain(replaced).min() else { break };
                rows.clear();
                self.parts.iter_mut().for_each(|part| part.encode(hash, &mut rows));
                let passed = marks.timers.iter().take_while(|timer| timer.hash < hash).count();
                marks.timers = &marks.timers[passed..];
                let timer = marks.timers.first().filter(|timer| timer.hash == hash && !rows.is_empty());
                let (replaces, due_ms) = (marks.replaced.next_if_eq(&hash).is_some(), timer.map(|timer| timer.due_ms));
                let entry = Entry { hash, stamp: marks.stamp, replaces, due_ms, rows: &rows };
                bytes += entry.bytes();
                empty += if rows.is_empty() { entry.bytes() } else { 0 };
                run.push(entry)?;
            }
        }
        Ok((bytes, empty))
    }
}

/// A range in so many pieces of about equal length.
fn stretches(range: KeyRange, count: usize) -> impl Iterator<Item = KeyRange> {
    let length = u128::from(range.end() - range.start()) + 1;
    let start = move |piece: usize| u128::from(range.start()) + (length * piece as u128).div_ceil(count as u128);
    let pieces = (0..count).filter(move |&piece| start(piece) < start(piece + 1));
    pieces.filter_map(move |piece| KeyRange::new(start(piece) as u64, (start(piece + 1) - 1) as u64).ok())
}
