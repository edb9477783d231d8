//! Lets frames that start at the first row be updated without reading the rows that precede a change.
//!
//! Each large key has the [totals](super::span_totals) of a *prefix* of its rows, which ends shortly before the key's last change.
//! The next change moves that end in steps. Moving it back is cheap, because the partial aggregates of all earlier steps are
//! kept, and the results of the rows after a change have to be recomputed anyway. Prefixes are not part of snapshots.
//!
//! A prefix aggregates its rows one after the other, as a frame without a prefix does, so sums are rounded alike.

use std::ops::Range;

use arrow::array::ArrayRef;
use hashbrown::HashMap;
use weir_types::Result;

use super::frame_values::FrameValues;
use super::frames::{Calls, Slide};
use super::queue::{FrameState, PartialAggregate, join};
use super::span_totals::{SpanTotal, SpanTotals};
use crate::aggregate::table::Input;
use crate::sorted::Sorted;
use crate::sorted::list::Entry;

/// The number of rows by which the end of a prefix moves in one step.
const STEP_ROWS: usize = 64;

/// The totals of the first rows of a key. They include the rows that precede the stored ones on disk.
#[derive(Debug)]
pub(super) struct Prefix {
    totals: SpanTotals,
    /// For each step, the partial aggregates of all calls before it.
    earlier: Vec<Vec<u8>>,
    steps: usize,
    earlier_bytes: usize,
}

impl Prefix {
    /// Creates a prefix that has no stored rows.
    pub(super) fn new(totals: SpanTotals) -> Self {
        Self { totals, earlier: Vec::new(), steps: 0, earlier_bytes: 0 }
    }

    /// Returns the length of the longest prefix that has at most `rows` stored rows.
    pub(super) fn length_within(rows: usize) -> usize {
        rows / STEP_ROWS * STEP_ROWS
    }

    /// Moves the end to the rank `length`, which must be a result of [`Prefix::length_within`]. `following` yields the rows
    /// from that rank on, as they were at the last move. The rows before it must be unchanged.
    fn move_to(
        &mut self,
        (calls, sorted, key): (&Calls, &Sorted, u32),
        length: usize,
        following: impl Iterator<Item = Entry>,
    ) -> Result<()> {
        let steps = length / STEP_ROWS;
        if steps < self.steps {
            let rows: Vec<u32> = following.take((self.steps - steps) * STEP_ROWS).map(|entry| entry.row).collect();
            self.totals.remove_values(calls, sorted, &rows)?;
            let dropped = self.earlier.split_off(steps * self.totals.0.len());
            self.earlier_bytes -= dropped.iter().map(Vec::len).sum::<usize>();
            self.totals.0.iter_mut().zip(dropped).for_each(|(total, partial)| total.partial = partial);
        }
        let list = &sorted.lists[key as usize];
        let mut entries = list.iter_from(list.spot(self.steps.min(steps) * STEP_ROWS));
        for _ in self.steps..steps {
            self.earlier.extend(self.totals.0.iter().map(|total| total.partial.clone()));
            self.earlier_bytes += self.totals.0.iter().map(|total| total.partial.len()).sum::<usize>();
            let rows: Vec<u32> = entries.by_ref().take(STEP_ROWS).map(|entry| entry.row).collect();
            self.totals.append(calls, sorted, &rows)?;
        }
        self.steps = steps;
        Ok(())
    }

    /// Returns the totals of the rows before the rank `length`. No row may have changed since the last move.
    pub(super) fn into_totals(mut self, calls: &Calls, sorted: &Sorted, key: u32, length: usize) -> Result<SpanTotals> {
        let list = &sorted.lists[key as usize];
        let kept = Self::length_within(length).min(self.steps * STEP_ROWS);
        self.move_to((calls, sorted, key), kept, list.iter_from(list.spot(kept)))?;
        let rows: Vec<u32> = list.iter_from(list.spot(kept)).take(length - kept).map(|entry| entry.row).collect();
        self.totals.append(calls, sorted, &rows)?;
        Ok(self.totals)
    }

    fn bytes(&self) -> usize {
        self.totals.bytes() + self.earlier.capacity() * size_of::<Vec<u8>>() + self.earlier_bytes
    }
}

/// The prefixes of an operator, by key slot.
#[derive(Debug, Default)]
pub(super) struct Prefixes {
    by_key: HashMap<u32, Prefix>,
    bytes: usize,
}

impl Prefixes {
    pub(super) fn contains(&self, key: u32) -> bool {
        self.by_key.contains_key(&key)
    }

    /// Returns the number of stored rows in a key's prefix.
    pub(super) fn length(&self, key: u32) -> usize {
        self.by_key.get(&key).map_or(0, |prefix| prefix.steps * STEP_ROWS)
    }

    /// Gives a prefix to a key that has none.
    pub(super) fn insert(&mut self, key: u32, prefix: Prefix) {
        self.bytes += prefix.bytes();
        self.by_key.insert(key, prefix);
    }

    pub(super) fn take(&mut self, key: u32) -> Option<Prefix> {
        self.by_key.remove(&key).inspect(|prefix| self.bytes -= prefix.bytes())
    }

    /// Calls `change` with the totals of a key's prefix, if it has one.
    pub(super) fn change_totals<T>(&mut self, key: u32, change: impl FnOnce(&mut SpanTotals) -> T) -> Option<T> {
        let prefix = self.by_key.get_mut(&key)?;
        self.bytes -= prefix.bytes();
        let result = change(&mut prefix.totals);
        self.bytes += prefix.bytes();
        Some(result)
    }

    /// See [`Prefix::move_to`]. A key gets its prefix when that first has rows.
    pub(super) fn move_to(
        &mut self,
        (calls, sorted, key): (&Calls, &Sorted, u32),
        length: usize,
        following: &[Entry],
    ) -> Result<()> {
        let created = || (length > 0).then(|| Prefix::new(SpanTotals::new(calls)));
        let Some(mut prefix) = self.take(key).or_else(created) else { return Ok(()) };
        prefix.move_to((calls, sorted, key), length, following.iter().copied())?;
        self.insert(key, prefix);
        Ok(())
    }

    /// Like [`Calls::over`], for frames that start at the first of `columns`' rows that belongs to their key. `keys` has the key
    /// whose prefix precedes each frame, if there is one.
    pub(super) fn over(
        &mut self,
        calls: &Calls,
        (columns, rows): (&[ArrayRef], usize),
        frames: &[Range<usize>],
        keys: &[Option<u32>],
    ) -> Result<Vec<ArrayRef>> {
        let input = Input::new(&calls.plan, columns, rows)?;
        calls.collect(frames.len(), |call, results| {
            calls.slide(call, (columns, &input), &mut Continued { prefixes: self, call, frames, keys }, results)
        })
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.by_key.allocation_size()
    }
}

impl Calls {
    /// Returns the encoded totals of the stored `rows`, preceded by those that `totals` stands for. The calls must be
    /// [incremental](Calls::are_incremental).
    pub(crate) fn extend_totals(&self, totals: Option<&[u8]>, sorted: &Sorted, rows: &[u32]) -> Result<Vec<u8>> {
        let mut totals = totals.map_or_else(|| Ok(SpanTotals::new(self)), |totals| SpanTotals::decode(self, totals))?;
        totals.append(self, sorted, rows).map(|()| totals.encode())
    }

    /// Like [`Calls::over`], for frames that start with the rows of the encoded `totals` and continue at the first of `rows`.
    pub(crate) fn over_after(
        &self,
        totals: &[u8],
        (columns, rows): (&[ArrayRef], usize),
        frames: &[Range<usize>],
    ) -> Result<Vec<ArrayRef>> {
        let mut prefixes = Prefixes::default();
        prefixes.insert(0, Prefix::new(SpanTotals::decode(self, totals)?));
        prefixes.over(self, (columns, rows), frames, &vec![Some(0); frames.len()])
    }
}

/// Frames that continue the prefixes of their keys.
struct Continued<'a> {
    prefixes: &'a mut Prefixes,
    call: usize,
    frames: &'a [Range<usize>],
    keys: &'a [Option<u32>],
}

impl Continued<'_> {
    /// Calls `compute` for each series of growing frames, with the index of its first frame and the total of its prefix. The
    /// total must have the same rows afterwards.
    fn each(
        &mut self,
        mut compute: impl FnMut(u32, &[Range<usize>], Option<&mut SpanTotal>) -> Result<()>,
    ) -> Result<()> {
        let mut first = 0;
        for frames in self.frames.chunk_by(|one, next| one.start == next.start && one.end <= next.end) {
            match self.keys[first].and_then(|key| self.prefixes.by_key.get_mut(&key)) {
                Some(prefix) => {
                    self.prefixes.bytes -= prefix.bytes();
                    compute(first as u32, frames, Some(&mut prefix.totals.0[self.call]))?;
                    self.prefixes.bytes += prefix.bytes();
                }
                None => compute(first as u32, frames, None)?,
            }
            first += frames.len();
        }
        Ok(())
    }
}

impl Slide for Continued<'_> {
    fn over<T: PartialAggregate>(
        &mut self,
        value: impl Fn(usize) -> Option<T>,
        combine: impl Fn(T, T) -> T,
        mut put: impl FnMut(u32, Option<T>),
    ) -> Result<()> {
        self.each(|first, frames, prefix| {
            let mut total = prefix.and_then(|prefix| prefix.partial());
            let mut end = frames[0].start;
            for (slot, frame) in (first..).zip(frames) {
                total = (end..frame.end).fold(total, |total, row| join(total, value(row), &combine));
                end = frame.end;
                put(slot, total.clone());
            }
            Ok(())
        })
    }

    fn moving(
        &mut self,
        change: impl Fn(&mut FrameValues, usize, bool),
        mut put: impl FnMut(u32, &mut FrameValues) -> Result<()>,
    ) -> Result<()> {
        let mut scratch = FrameValues::default();
        self.each(|first, frames, prefix| {
            let has_prefix = prefix.is_some();
            let values = prefix.map_or(&mut scratch, |prefix| &mut prefix.values);
            let mut end = frames[0].start;
            for (slot, frame) in (first..).zip(frames) {
                (end..frame.end).for_each(|row| change(values, row, true));
                end = frame.end;
                put(slot, values)?;
            }
            if has_prefix {
                (frames[0].start..end).for_each(|row| change(values, row, false));
            } else {
                values.clear();
            }
            Ok(())
        })
    }
}
