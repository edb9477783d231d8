//! Sorts any number of rows, with temporary files if they do not fit in memory.

use std::cmp::Ordering;

use weir_pg_types::{Datum, Result};

use super::Cancellation;
use super::buffer::values_bytes;
use super::compiler::Compiler;
use super::expression::{Expression, assign_values};
use super::frame::{Frame, Input, Operator};
use super::resources::Reservation;
use super::spill::{RowReader, RowWriter};
use crate::plan::{ColumnId, Relation, SortKey};

/// The number of rows that are sorted at once. They fit in the processor's cache, and do not delay a cancellation.
const RUN_ROWS: usize = 1 << 13;
/// The number of files of similar size that are merged into one.
const MERGE_WIDTH: usize = 32;

/// A row whose first values are its sort keys.
pub(super) type Row = Vec<Datum>;

/// Returns the approximate memory of a row.
pub(super) fn row_bytes(row: &[Datum]) -> usize {
    2 * size_of::<Entry>() + values_bytes(row)
}

/// The order of one key.
#[derive(Clone, Copy, Default)]
pub(super) struct Direction {
    pub(super) is_descending: bool,
    pub(super) has_nulls_first: bool,
}

impl Direction {
    pub(super) fn of(key: &SortKey) -> Self {
        Self { is_descending: key.is_descending, has_nulls_first: key.has_nulls_first }
    }

    /// Returns the order of keys that only need to be grouped.
    pub(super) fn ascending(key_count: usize) -> Vec<Self> {
        vec![Self::default(); key_count]
    }

    pub(super) fn compare(self, left: &Datum, right: &Datum) -> Ordering {
        let is_reversed = if left.is_null() || right.is_null() { self.has_nulls_first } else { self.is_descending };
        if is_reversed { right.cmp(left) } else { left.cmp(right) }
    }

    /// Returns a number whose order never contradicts that of the values of one type.
    fn abbreviate(self, value: &Datum) -> u64 {
        let signed = |value: i64| value.wrapping_sub(i64::MIN).cast_unsigned();
        let leading = |bytes: &[u8]| u64::from_be_bytes(std::array::from_fn(|index| *bytes.get(index).unwrap_or(&0)));
        let ascending = match value {
            Datum::Null => return if self.has_nulls_first { 0 } else { u64::MAX },
            Datum::Int(value) => signed(*value),
            Datum::Float(value) if value.is_nan() => u64::MAX,
            Datum::Float(value) => signed(value.abs().to_bits().cast_signed() * if *value < 0.0 { -1 } else { 1 }),
            Datum::Text(text) => leading(text.as_bytes()),
            Datum::Bytes(bytes) => leading(bytes),
            Datum::Date(date) => signed(date.0.into()),
            Datum::Timestamp(time) => signed(time.microseconds),
            _ => 0,
        };
        if self.is_descending { !ascending } else { ascending }
    }
}

fn compare(directions: &[Direction], left: &[Datum], right: &[Datum]) -> Ordering {
    for (index, direction) in directions.iter().enumerate() {
        let order = direction.compare(&left[index], &right[index]);
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

/// A row with an abbreviation of its first key, which decides most comparisons without a read of the row.
struct Entry {
    abbreviation: u64,
    row: Row,
}

impl Entry {
    fn new(row: Row, directions: &[Direction]) -> Self {
        Self { abbreviation: directions.first().map_or(0, |direction| direction.abbreviate(&row[0])), row }
    }

    fn compare(&self, other: &Self, directions: &[Direction]) -> Ordering {
        self.abbreviation.cmp(&other.abbreviation).then_with(|| compare(directions, &self.row, &other.row))
    }
}

/// A sorted sequence of rows.
enum Run {
    Memory(std::vec::IntoIter<Entry>),
    /// A file, and the number of merges of files through which its rows have passed.
    File(Box<RowReader>, usize),
}

impl Run {
    fn next(&mut self, directions: &[Direction]) -> Result<Option<Entry>> {
        Ok(match self {
            Self::Memory(entries) => entries.next(),
            Self::File(reader, _) => reader.read()?.map(|row| Entry::new(row, directions)),
        })
    }
}

/// The rows of several runs, in order. Of equal rows, those of an earlier run come first.
#[derive(Default)]
struct Merge {
    runs: Vec<Run>,
    /// A binary heap of the first remaining row of each run, with the position of the run.
    heads: Vec<(Entry, usize)>,
}

impl Merge {
    fn new(mut runs: Vec<Run>, directions: &[Direction]) -> Result<Self> {
        let mut heads = Vec::new();
        for (position, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next(directions)?.map(|entry| (entry, position)));
        }
        // A sorted list is a heap.
        heads.sort_by(|left, right| left.0.compare(&right.0, directions));
        Ok(Self { runs, heads })
    }

    /// Returns the next row, and whether it comes from memory.
    fn pop(&mut self, directions: &[Direction]) -> Result<Option<(Row, bool)>> {
        let Some(&(_, run)) = self.heads.first() else { return Ok(None) };
        let successor = self.runs[run].next(directions)?;
        self.heads.extend(successor.map(|entry| (entry, run)));
        let (entry, _) = self.heads.swap_remove(0);
        self.sift_down(directions);
        Ok(Some((entry.row, matches!(self.runs[run], Run::Memory(_)))))
    }

    fn sift_down(&mut self, directions: &[Direction]) {
        let order = |left: &(Entry, usize), right: &(Entry, usize)| {
            left.0.compare(&right.0, directions).then(left.1.cmp(&right.1))
        };
        let heads = &mut self.heads;
        let mut parent = 0;
        loop {
            let children = 2 * parent + 1..heads.len().min(2 * parent + 3);
            match children.min_by(|left, right| order(&heads[*left], &heads[*right])) {
                Some(child) if order(&heads[child], &heads[parent]).is_lt() => {
                    heads.swap(parent, child);
                    parent = child;
                }
                _ => return,
            }
        }
    }
}

/// A stable sort. It receives all rows, is finished, and then returns them.
pub(super) struct Sorter {
    directions: Vec<Direction>,
    /// The number of rows that will be read, if it is known.
    count: Option<usize>,
    /// The last of `count` rows that have been received. A row that does not precede it is not needed.
    threshold: Option<Row>,
    unsorted: Vec<Entry>,
    /// The runs in the order of their creation, in which files precede those in memory.
    runs: Vec<Run>,
    merge: Merge,
    size_bytes: usize,
    memory: Reservation,
}

impl Sorter {
    pub(super) fn new(directions: Vec<Direction>, memory: Reservation) -> Self {
        let merge = Merge::default();
        Self { directions, count: None, threshold: None, unsorted: vec![], runs: vec![], merge, size_bytes: 0, memory }
    }

    pub(super) fn clear(&mut self) {
        self.threshold = None;
        self.unsorted = Vec::new();
        self.runs.clear();
        self.merge = Merge::default();
        self.set_size(0);
    }

    fn set_size(&mut self, bytes: usize) {
        self.size_bytes = bytes;
        self.memory.record(bytes);
    }

    fn needs(&self, key: &[Datum]) -> bool {
        self.threshold.as_ref().is_none_or(|threshold| compare(&self.directions, key, threshold).is_lt())
    }

    pub(super) fn push(&mut self, row: Row, cancellation: &Cancellation) -> Result<()> {
        self.set_size(self.size_bytes + row_bytes(&row));
        self.unsorted.push(Entry::new(row, &self.directions));
        if self.memory.exceeds_share() {
            self.spill(cancellation)?;
        } else if self.unsorted.len() >= RUN_ROWS {
            self.end_run();
        } else if self.count.is_some_and(|count| self.unsorted.len() / 2 > count) {
            self.sort_unsorted();
        }
        Ok(())
    }

    fn sort_unsorted(&mut self) {
        self.unsorted.sort_by(|left, right| left.compare(right, &self.directions));
        if let Some(count) = self.count.filter(|count| *count < self.unsorted.len()) {
            let dropped_bytes: usize = self.unsorted.drain(count..).map(|entry| row_bytes(&entry.row)).sum();
            self.set_size(self.size_bytes - dropped_bytes);
            self.threshold = self.unsorted.last().map(|entry| entry.row.clone());
        }
    }

    fn end_run(&mut self) {
        if !self.unsorted.is_empty() {
            self.sort_unsorted();
            self.runs.push(Run::Memory(std::mem::take(&mut self.unsorted).into_iter()));
        }
    }

    fn spill(&mut self, cancellation: &Cancellation) -> Result<()> {
        self.end_run();
        let mut start = self.runs.partition_point(|run| matches!(run, Run::File(..)));
        for level in 0.. {
            let mut merge = Merge::new(self.runs.split_off(start), &self.directions)?;
            let mut writer = RowWriter::new(self.memory.resources())?;
            while let Some((row, _)) = merge.pop(&self.directions)? {
                cancellation.check()?;
                writer.write(&row)?;
            }
            self.runs.push(Run::File(Box::new(writer.into_reader()?), level));
            self.set_size(0);
            start = self.runs.partition_point(|run| matches!(run, Run::File(_, other) if *other > level));
            if self.runs.len() - start < MERGE_WIDTH {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn finish(&mut self) -> Result<()> {
        self.end_run();
        self.merge = Merge::new(std::mem::take(&mut self.runs), &self.directions)?;
        Ok(())
    }

    pub(super) fn peek(&self) -> Option<&[Datum]> {
        self.merge.heads.first().map(|(entry, _)| &entry.row[..])
    }

    pub(super) fn pop(&mut self, cancellation: &Cancellation) -> Result<Option<Row>> {
        cancellation.check()?;
        let Some((row, is_from_memory)) = self.merge.pop(&self.directions)? else { return Ok(None) };
        if self.merge.heads.is_empty() {
            self.clear();
        } else if is_from_memory {
            self.set_size(self.size_bytes.saturating_sub(row_bytes(&row)));
        }
        Ok(Some(row))
    }

    /// Returns the next row if it starts with these values.
    pub(super) fn pop_with_prefix(&mut self, prefix: &[Datum], cancellation: &Cancellation) -> Result<Option<Row>> {
        if self.peek().is_some_and(|row| row.starts_with(prefix)) { self.pop(cancellation) } else { Ok(None) }
    }
}

struct Sort {
    columns: Vec<ColumnId>,
    keys: Vec<Expression>,
    sorter: Sorter,
    input: Input,
}

impl Compiler {
    pub(super) fn sort(&mut self, input: &Relation, keys: &[SortKey], count: Option<usize>) -> Result<Input> {
        Ok(Box::new(Sort {
            columns: self.used_columns(input),
            keys: self.expressions(keys.iter().map(|key| &key.value))?,
            sorter: Sorter { count, ..Sorter::new(keys.iter().map(Direction::of).collect(), self.reservation()) },
            input: self.relation(input)?,
        }))
    }
}

impl Operator for Sort {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.sorter.clear();
        self.input.open(frame)?;
        let mut row = Row::new();
        while self.input.next(frame)? {
            row.clear();
            row.reserve_exact(self.keys.len() + self.columns.len());
            assign_values(&self.keys, frame, &mut row)?;
            if self.sorter.needs(&row) {
                row.extend(frame.read(&self.columns));
                self.sorter.push(std::mem::take(&mut row), &frame.cancellation)?;
            }
        }
        self.sorter.finish()
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        let Some(row) = self.sorter.pop(&frame.cancellation)? else { return Ok(false) };
        frame.write(&self.columns, row.into_iter().skip(self.keys.len()));
        Ok(true)
    }
}
