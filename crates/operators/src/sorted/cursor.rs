//! Reads and changes the sorted rows of one key, whether they are in memory or in [gaps](super::gaps).
//!
//! A method loads the gaps that decide its result, and passes the others by their counts. Its result is therefore the same as if all
//! rows were in memory, and an operator that uses only a cursor need not know about spilling.

use std::cmp::Ordering;
use std::ops::Range;

use weir_types::Result;

use super::gaps::{Gap, value_of};
use super::list::{Entry, List, Ranked, Spot};
use super::{FRESH, Identity, Input, Sorted};

/// A place between two rows of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cut {
    Start,
    /// The place next to a row, which may have been removed by the current batch.
    At {
        entry: Entry,
        side: Side,
        ties: Ties,
    },
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Before = 0,
    After = 1,
}

/// The treatment of rows with equal sort values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ties {
    /// They are ordered by their arrival.
    Apart,
    /// They are on the same side of a cut.
    Together,
}

/// The progress of [`Cursor::count_values`].
#[derive(Debug, Default)]
pub(crate) struct ValueCount {
    pub(crate) values: u64,
    /// The numbers of rows in memory and of gaps that have been passed.
    rows: usize,
    gaps: usize,
    last_value: Vec<u8>,
}

impl Sorted {
    /// Compares two rows of a key. Most comparisons need only the entries, so that part is inlined.
    #[inline(always)]
    pub(crate) fn compare_rows(&self, input: &Input, one: Entry, other: Entry, ties: Ties) -> Ordering {
        match { one.lead }.cmp(&{ other.lead }) {
            Ordering::Equal if { one.row } != { other.row } => self.compare_stored_values(input, one, other, ties),
            order => order,
        }
    }

    #[inline(never)]
    fn compare_stored_values(&self, input: &Input, one: Entry, other: Entry, ties: Ties) -> Ordering {
        match ties {
            Ties::Apart => self.compare_with_age(input, one, other),
            Ties::Together => self.compare(input, one, other),
        }
    }

    /// Returns whether a row is before a cut.
    #[inline(always)]
    pub(crate) fn precedes(&self, input: &Input, row: Entry, cut: Cut) -> bool {
        match cut {
            Cut::Start => false,
            Cut::At { entry, side, ties } => (self.compare_rows(input, row, entry, ties) as i8) < side as i8,
            Cut::End => true,
        }
    }
}

/// Access to the rows of one key.
pub(crate) struct Cursor<'a> {
    sorted: &'a mut Sorted,
    /// The index to which loaded rows are added, if the input has changes.
    identity: Option<&'a mut Identity>,
    input: &'a Input,
    key: u32,
    /// Whether the key had gaps when the cursor was created. If not, every access takes a short path.
    is_partial: bool,
}

impl<'a> Cursor<'a> {
    #[inline]
    pub(crate) fn new(sorted: &'a mut Sorted, identity: Option<&'a mut Identity>, input: &'a Input, key: u32) -> Self {
        Self { is_partial: sorted.gaps(key).is_some(), sorted, identity, input, key }
    }

    #[inline]
    fn list(&self) -> &List {
        &self.sorted.lists[self.key as usize]
    }

    fn gaps(&self) -> &[Gap] {
        self.sorted.gaps(self.key).map_or(&[], |gaps| gaps.list())
    }

    /// Returns the number of rows.
    #[inline]
    pub(crate) fn len(&self) -> u64 {
        if self.is_partial { self.sorted.row_count(self.key) } else { self.list().len() as u64 }
    }

    #[inline(always)]
    pub(crate) fn compare(&self, one: Entry, other: Entry, ties: Ties) -> Ordering {
        self.sorted.compare_rows(self.input, one, other, ties)
    }

    #[inline(always)]
    pub(crate) fn precedes(&self, row: Entry, cut: Cut) -> bool {
        self.sorted.precedes(self.input, row, cut)
    }

    /// Compares two cuts that treat ties alike.
    #[inline(always)]
    pub(crate) fn compare_cuts(&self, one: Cut, other: Cut) -> Ordering {
        match (one, other) {
            (Cut::At { entry, side, ties }, Cut::At { entry: other, side: other_side, .. }) => {
                self.compare(entry, other, ties).then(side.cmp(&other_side))
            }
            (Cut::Start, Cut::Start) | (Cut::End, Cut::End) => Ordering::Equal,
            (Cut::Start, _) | (_, Cut::End) => Ordering::Less,
            (_, Cut::Start) | (Cut::End, _) => Ordering::Greater,
        }
    }

    /// Returns the row that `rank` rows precede.
    #[inline(always)]
    pub(crate) fn row_at(&mut self, rank: u64) -> Result<Option<Entry>> {
        let in_memory = if self.is_partial { self.load_rank(rank)? } else { rank as usize };
        Ok(self.list().get(self.list().spot(in_memory)))
    }

    /// Loads the row that `rank` rows precede, and returns the number of those that are in memory.
    #[cold]
    fn load_rank(&mut self, rank: u64) -> Result<usize> {
        loop {
            match self.locate(rank) {
                Location::InMemory(rank) => return Ok(rank),
                Location::InGap(index) => self.open(index)?,
            }
        }
    }

    fn locate(&self, rank: u64) -> Location {
        let mut on_disk = 0;
        for (index, gap) in self.gaps().iter().enumerate() {
            let through_gap = on_disk + gap.rows();
            if rank < through_gap + self.list().len() as u64 {
                if rank < on_disk + self.rows_in_memory(|row| row < gap.first.as_slice()) as u64 {
                    break;
                }
                if rank < through_gap + self.rows_in_memory(|row| row <= gap.last.as_slice()) as u64 {
                    return Location::InGap(index);
                }
            }
            on_disk = through_gap;
        }
        Location::InMemory((rank - on_disk) as usize)
    }

    /// Returns the last row.
    #[inline(always)]
    pub(crate) fn last(&mut self) -> Result<Option<Entry>> {
        if self.is_partial {
            self.load_last()?;
        }
        Ok(self.list().last())
    }

    #[cold]
    fn load_last(&mut self) -> Result<()> {
        while let Some(gap) = self.gaps().last()
            && self.list().last().is_none_or(|last| self.order_key(last) <= gap.last)
        {
            self.open(self.gaps().len() - 1)?;
        }
        Ok(())
    }

    /// Takes the last row out of the order. It stays readable until the caller removes it from the table.
    #[inline]
    pub(crate) fn pop(&mut self) -> Result<Option<Entry>> {
        self.last()?;
        Ok(self.sorted.lists[self.key as usize].pop())
    }

    /// Adds a row of the batch to the order.
    #[inline]
    pub(crate) fn insert(&mut self, entry: Entry) {
        let spot = self.list().find(|row| self.compare(row, entry, Ties::Apart).is_lt());
        self.sorted.lists[self.key as usize].insert(spot, entry);
    }

    /// Returns the rows that still refer to the batch.
    pub(crate) fn fresh_rows(&self) -> impl Iterator<Item = Entry> {
        self.list().iter().filter(|entry| entry.row >= FRESH)
    }

    /// Returns the number of rows before a cut.
    #[inline]
    pub(crate) fn count_before(&mut self, cut: Cut) -> Result<u64> {
        let on_disk = if self.is_partial { self.count_on_disk_before(cut)? } else { 0 };
        Ok(on_disk + self.list().rank(self.spot(cut)) as u64)
    }

    #[cold]
    fn count_on_disk_before(&mut self, cut: Cut) -> Result<u64> {
        self.load_between(cut, cut, |_| true)?;
        let end = self.order_key_of(cut);
        Ok(self.gaps().iter().take_while(|gap| gap.last < end).map(Gap::rows).sum())
    }

    /// Appends the rows between two cuts to `into`. There are none unless `start` is the earlier one.
    #[inline(always)]
    pub(crate) fn read_between(&mut self, start: Cut, end: Cut, into: &mut Vec<Entry>) -> Result<()> {
        if self.compare_cuts(start, end).is_lt() {
            if self.is_partial {
                self.load_between(start, end, |_| true)?;
            }
            self.list().copy_between(self.spot(start), self.spot(end), into);
        }
        Ok(())
    }

    /// Continues a count of the distinct sort values up to `end`, which must keep ties together. If the count reaches `values_max`
    /// first, returns a row with that value, and cannot be continued. No rows may be loaded between the calls for one count.
    pub(crate) fn count_values(&mut self, count: &mut ValueCount, end: Cut, values_max: u64) -> Result<Option<Entry>> {
        self.load_between(end, end, |_| true)?;
        let end_key = self.order_key_of(end);
        loop {
            let gap = self.gaps().get(count.gaps).filter(|gap| gap.first < end_key);
            let before_gap = gap.map_or(usize::MAX, |gap| self.rows_in_memory(|row| row < gap.first.as_slice()));
            let mut previous = None;
            let rows = self.list().iter_from(self.list().spot(count.rows)).take(before_gap.saturating_sub(count.rows));
            for row in rows.take_while(|row| self.precedes(*row, end)) {
                let is_new = match previous.replace(row) {
                    Some(previous) => self.compare(previous, row, Ties::Together).is_ne(),
                    None => count.values == 0 || value_of(&self.order_key(row)) != count.last_value,
                };
                count.rows += 1;
                count.values += u64::from(is_new);
                if count.values == values_max {
                    return Ok(Some(row));
                }
            }
            if let Some(previous) = previous {
                value_of(&self.order_key(previous)).clone_into(&mut count.last_value);
            }
            let Some(gap) = gap else { return Ok(None) };
            match self.new_values(gap, count).filter(|values| count.values + values < values_max) {
                Some(values) => {
                    count.values += values;
                    count.gaps += 1;
                    value_of(&gap.last).clone_into(&mut count.last_value);
                }
                None => self.open(count.gaps)?,
            }
        }
    }

    /// Returns the number of values that the next gap adds to a count, unless that depends on its rows.
    fn new_values(&self, gap: &Gap, count: &ValueCount) -> Option<u64> {
        let continues_value = value_of(&gap.first) == count.last_value;
        if gap.has_one_value() {
            return Some((!continues_value).into());
        }
        let next_row = self.list().get(self.list().spot(count.rows)).map(|row| self.order_key(row));
        let next_gap = self.gaps().get(count.gaps + 1).map(|next| &next.first);
        let shares_value = next_row.iter().chain(next_gap).any(|next| value_of(next) <= value_of(&gap.last));
        gap.values().filter(|_| !continues_value && !shares_value)
    }

    /// Restarts the TTL of the stored rows before `end` that would expire before `time_ms`.
    pub(crate) fn renew(&mut self, end: Cut, time_ms: i64) -> Result<()> {
        self.load_between(Cut::Start, end, |gap| gap.expires_ms() < time_ms)?;
        let count = self.list().rank(self.spot(end));
        let Sorted { lists, rows, .. } = &mut *self.sorted;
        for entry in lists[self.key as usize].iter().take(count) {
            if entry.row < FRESH && rows.expires_at_ms(entry.row) < Some(time_ms) {
                rows.mark(entry.row);
            }
        }
        Ok(())
    }

    /// Removes the key with all of its rows, which must be stored.
    pub(crate) fn remove_key(self) -> Result<()> {
        if let Some(identity) = self.identity {
            self.sorted.lists[self.key as usize].iter().for_each(|entry| identity.forget(entry.row));
        }
        self.sorted.remove_key(self.key)
    }

    /// Loads the neighbours of a row, so that the caller can read them in the key's list. `wanted` returns their ranks in that list,
    /// as if it had all rows. Afterwards, no row is missing among these, nor between them and the next rows of the list.
    pub(crate) fn load_around(
        &mut self,
        entry: Entry,
        wanted: impl Fn(&Sorted, &Ranked<'_>) -> Range<usize>,
    ) -> Result<()> {
        while !self.gaps().is_empty() {
            let list = self.list().ranked();
            let ranks = wanted(self.sorted, &list);
            let order_key_at = |rank: usize| list.range(rank..rank + 1).next().map(|row| self.order_key(row));
            let own_key = self.order_key(entry);
            let next = self.gaps().partition_point(|gap| gap.last < own_key);
            let follows = |gap: &Gap| order_key_at(ranks.end).is_none_or(|end| gap.first < end);
            let precedes =
                |gap: &Gap| ranks.start.checked_sub(1).and_then(order_key_at).is_none_or(|start| start < gap.last);
            if self.gaps().get(next).is_some_and(follows) {
                self.open(next)?;
            } else if self.gaps()[..next].last().is_some_and(precedes) {
                self.open(next - 1)?;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Loads the needed gaps until none of them has rows between two cuts, or on both sides of one.
    #[inline(never)]
    pub(super) fn load_between(&mut self, start: Cut, end: Cut, is_needed: impl Fn(&Gap) -> bool) -> Result<()> {
        if self.gaps().is_empty() {
            return Ok(());
        }
        let start = self.order_key_of(start);
        let end = self.order_key_of(end);
        let mut index = self.gaps().partition_point(|gap| gap.last < start);
        while let Some(gap) = self.gaps().get(index).filter(|gap| gap.first < end) {
            if gap.last < start || !is_needed(gap) {
                index += 1;
            } else if start <= gap.first && gap.last < end {
                self.sorted.load_gap(self.input, self.identity.as_deref_mut(), self.key, index)?;
            } else {
                self.open(index)?;
            }
        }
        Ok(())
    }

    fn open(&mut self, index: usize) -> Result<()> {
        self.sorted.open_gap(self.input, self.identity.as_deref_mut(), self.key, index)
    }

    fn spot(&self, cut: Cut) -> Spot {
        match cut {
            Cut::End => self.list().end(),
            _ => self.list().find(|row| self.precedes(row, cut)),
        }
    }

    /// Returns the number of leading rows in memory for whose order keys `is_before` holds.
    fn rows_in_memory(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let mut order_key = Vec::new();
        self.list().rank(self.list().find(|row| {
            self.sorted.write_order_key(self.input, row, &mut order_key);
            is_before(&order_key)
        }))
    }

    fn order_key(&self, row: Entry) -> Vec<u8> {
        let mut order_key = Vec::new();
        self.sorted.write_order_key(self.input, row, &mut order_key);
        order_key
    }

    /// Returns bytes that exceed the order keys of exactly the rows before a cut.
    fn order_key_of(&self, cut: Cut) -> Vec<u8> {
        let (entry, side, ties) = match cut {
            Cut::Start => return Vec::new(),
            Cut::At { entry, side, ties } => (entry, side, ties),
            Cut::End => return vec![u8::MAX],
        };
        let mut bytes = self.order_key(entry);
        if ties == Ties::Together {
            bytes.truncate(value_of(&bytes).len());
        }
        if side == Side::After {
            bytes.extend([u8::MAX; size_of::<i64>() + 1]);
        }
        bytes
    }
}

/// The place of the row with some rank.
enum Location {
    /// This many rows in memory precede it.
    InMemory(usize),
    /// It is within the range of the gap with this index.
    InGap(usize),
}
