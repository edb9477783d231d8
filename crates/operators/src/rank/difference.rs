//! Finds the rows whose part in a key's result a batch may have changed, without reading the others.
//!
//! These are the rows that the batch has added or removed, and those that a bound of the result has passed. If the output has
//! ranks, so are all rows after the first change that shifts them.

use weir_types::Result;

use super::ranks::{Bounds, Ranked, Ranks};
use crate::sorted::cursor::{Cursor, Cut, Side, Ties};
use crate::sorted::list::Entry;
use crate::sorted::{Input, Observer, Sorted};

/// The result of a key before the current batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct OldResult {
    pub(super) bounds: Bounds,
    pub(super) is_empty: bool,
    /// The index of the key's latest change in [`Difference::log`].
    last_change: Option<u32>,
}

impl OldResult {
    #[inline]
    pub(super) fn of(ranks: &Ranks, rows: &mut Cursor<'_>) -> Result<Self> {
        Ok(Self { bounds: ranks.bounds(rows)?, is_empty: rows.len() < ranks.from, last_change: None })
    }

    /// Stands for a result that is not compared.
    pub(super) fn unknown() -> Self {
        Self { bounds: Bounds { start: Cut::Start, end: Cut::Start }, is_empty: true, last_change: None }
    }
}

/// Records the changes of an updating input.
pub(super) struct Recorder<'a> {
    pub(super) ranks: &'a Ranks,
    /// Absent if the results are not compared.
    pub(super) difference: Option<&'a mut Difference>,
    pub(super) input: &'a Input,
}

impl Observer<OldResult> for Recorder<'_> {
    #[inline]
    fn begin_key(&mut self, mut rows: Cursor<'_>) -> Result<OldResult> {
        OldResult::of(self.ranks, &mut rows)
    }

    #[inline]
    fn observe(&mut self, sorted: &Sorted, old: &mut OldResult, entry: Entry, is_inserted: bool) {
        if let Some(difference) = &mut self.difference
            && sorted.precedes(self.input, entry, old.bounds.end)
        {
            difference.record(old, entry, is_inserted);
        }
    }
}

/// A row that the batch has added or removed.
#[derive(Clone, Copy, Debug)]
struct Change {
    entry: Entry,
    is_added: bool,
    /// The number by which the ranks after this row have grown. The first change of a rank has the effect of all of them.
    shift: i64,
}

/// The changes of a batch, and the rows that differ in one key.
#[derive(Debug, Default)]
pub(super) struct Difference {
    /// Whether added rows have no record, because they can be recognised by referring to the batch.
    finds_fresh_rows: bool,
    /// The changes of all keys, each with the index of the previous one of its key.
    log: Vec<(Change, Option<u32>)>,
    /// The net changes of the compared key, in their sort order.
    changes: Vec<Change>,
    /// The other rows of that key that may differ.
    affected: Vec<Entry>,
    /// The rows of the old result that may differ, in their order.
    pub(super) before: Vec<Ranked>,
    /// The same for the new result. With `ROW_NUMBER` and ranks in the output, both lists have consecutive ranks from the same start.
    pub(super) after: Vec<Ranked>,
}

impl Difference {
    pub(super) fn new(is_append_only: bool) -> Self {
        Self { finds_fresh_rows: is_append_only, ..Self::default() }
    }

    /// Starts a batch.
    pub(super) fn clear(&mut self) {
        self.log.clear();
    }

    /// Records a change of a key. Changes after the end of its old result need no record.
    #[inline]
    pub(super) fn record(&mut self, old: &mut OldResult, entry: Entry, is_added: bool) {
        let previous = old.last_change.replace(self.log.len() as u32);
        self.log.push((Change { entry, is_added, shift: 0 }, previous));
    }

    /// Fills `before` and `after` for one key.
    pub(super) fn compare(&mut self, ranks: &Ranks, rows: &mut Cursor<'_>, old: &OldResult) -> Result<()> {
        self.before.clear();
        self.after.clear();
        self.collect_changes(rows, old);
        if self.changes.is_empty() {
            return Ok(());
        }
        let old = old.bounds;
        let new = ranks.bounds(rows)?;
        let in_order = |one, other| if rows.compare_cuts(one, other).is_le() { [one, other] } else { [other, one] };
        let [first_start, last_start] = in_order(old.start, new.start);
        let [first_end, last_end] = in_order(old.end, new.end);
        let later = |rows: &Cursor<'_>, one, other| if rows.compare_cuts(one, other).is_le() { other } else { one };
        self.affected.clear();
        let shifted_from = if ranks.are_emitted { self.find_shifts(ranks, rows)? } else { None };
        if let Some(shifted_from) = shifted_from {
            rows.read_between(later(rows, shifted_from, first_start), last_end, &mut self.affected)?;
        } else {
            rows.read_between(first_start, last_start, &mut self.affected)?;
            rows.read_between(later(rows, first_end, last_start), last_end, &mut self.affected)?;
        }
        self.distribute(rows, old, new);
        if !ranks.are_emitted {
            return Ok(());
        }

        let complete_from = shifted_from.unwrap_or(Cut::End);
        let shift_before = |rows: &Cursor<'_>, cut| {
            self.changes.iter().take_while(|change| rows.precedes(change.entry, cut)).map(|change| change.shift).sum()
        };
        ranks.assign(rows, &mut self.before, complete_from, shift_before)?;
        ranks.assign(rows, &mut self.after, complete_from, |_, _| 0)
    }

    fn collect_changes(&mut self, rows: &Cursor<'_>, old: &OldResult) {
        let indexes = std::iter::successors(old.last_change, |index| self.log[*index as usize].1);
        self.changes.clear();
        self.changes.extend(indexes.map(|index| self.log[index as usize].0));
        if self.finds_fresh_rows {
            rows.fresh_rows().for_each(|entry| self.changes.push(Change { entry, is_added: true, shift: 0 }));
        }
        self.changes.sort_unstable_by(|one, other| rows.compare(one.entry, other.entry, Ties::Apart));
        // A row that was both added and removed is in neither result.
        let mut kept = 0;
        for index in 0..self.changes.len() {
            if kept > 0 && { self.changes[kept - 1].entry.row } == { self.changes[index].entry.row } {
                kept -= 1;
            } else {
                self.changes[kept] = self.changes[index];
                kept += 1;
            }
        }
        self.changes.truncate(kept);
    }

    /// Computes the shifts of the changes, and returns the cut after which rows may have other ranks than before.
    fn find_shifts(&mut self, ranks: &Ranks, rows: &mut Cursor<'_>) -> Result<Option<Cut>> {
        let mut shifted_from = None;
        let mut rest = self.changes.as_mut_slice();
        while let Some(&Change { entry, .. }) = rest.first() {
            let ties =
                rest[1..].iter().take_while(|next| rows.compare(entry, next.entry, ranks.ties()).is_eq()).count();
            let (group, later) = rest.split_at_mut(1 + ties);
            let mut shift: i64 = group.iter().map(|change| if change.is_added { 1 } else { -1 }).sum();
            if ranks.are_dense() && shift != 0 {
                let through = rows.count_before(ranks.cut(entry, Side::After))?;
                let remaining = (through - rows.count_before(ranks.cut(entry, Side::Before))?).cast_signed();
                shift = i64::from(remaining > 0) - i64::from(remaining - shift > 0);
            }
            group[0].shift = shift;
            // The ties of a changed row keep their rank.
            let side = if ranks.are_places() { Side::Before } else { Side::After };
            shifted_from = shifted_from.or((shift != 0).then(|| ranks.cut(entry, side)));
            rest = later;
        }
        Ok(shifted_from)
    }

    /// Merges the changed and the affected rows, and adds each to the results that have it.
    fn distribute(&mut self, rows: &Cursor<'_>, old: Bounds, new: Bounds) {
        let mut add = |entry, existed: bool, exists: bool| {
            if existed && old.contains(rows, entry) {
                self.before.push(Ranked::without_rank(entry));
            }
            if exists && new.contains(rows, entry) {
                self.after.push(Ranked::without_rank(entry));
            }
        };
        let mut affected = self.affected.iter().copied().peekable();
        for change in &self.changes {
            while let Some(row) = affected.next_if(|row| rows.compare(*row, change.entry, Ties::Apart).is_lt()) {
                add(row, true, true);
            }
            affected.next_if(|row| { row.row } == { change.entry.row });
            add(change.entry, !change.is_added, change.is_added);
        }
        affected.for_each(|row| add(row, true, true));
    }
}
