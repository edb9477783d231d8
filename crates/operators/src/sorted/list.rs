//! The sorted list of the rows of one key.
//!
//! A short list is a single run of entries. A long list is split into runs, so that an insertion or a removal moves the
//! entries of at most one run.

use std::mem;
use std::ops::Range;

/// The maximum length of a run. A longer run is split in two.
const RUN_MAX: usize = 512;

/// A reference to a row in a sorted list. It is packed to save memory, because every stored row has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed(4))]
pub(crate) struct Entry {
    /// The sort prefix, which is compared before the columns.
    pub(crate) lead: u64,
    /// A prefix of the second sort column, which orders most rows with equal `lead` without reading them.
    pub(crate) tie: u32,
    /// The slot of a stored row, or `FRESH` plus the index of an input row.
    pub(crate) row: u32,
}

/// A position in a list: a run and an index within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Spot {
    run: usize,
    at: usize,
}

/// A sorted list of entries, split into runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct List {
    first: Vec<Entry>,
    /// The runs after `first`. None of them is empty, and `first` is non-empty if there are any.
    rest: Vec<Vec<Entry>>,
    len: usize,
}

impl List {
    /// Creates a list from sorted entries.
    pub(crate) fn of_sorted(entries: Vec<Entry>) -> Self {
        let len = entries.len();
        if len <= RUN_MAX {
            return Self { first: entries, rest: Vec::new(), len };
        }
        let mut runs = entries.chunks(RUN_MAX / 2).map(<[Entry]>::to_vec);
        Self { first: runs.next().unwrap_or_default(), rest: runs.collect(), len }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn run(&self, run: usize) -> &[Entry] {
        if run == 0 { &self.first } else { self.rest.get(run - 1).map_or(&[], Vec::as_slice) }
    }

    fn run_mut(&mut self, run: usize) -> &mut Vec<Entry> {
        if run == 0 { &mut self.first } else { &mut self.rest[run - 1] }
    }

    pub(crate) fn last(&self) -> Option<Entry> {
        self.rest.last().unwrap_or(&self.first).last().copied()
    }

    pub(crate) fn get(&self, spot: Spot) -> Option<Entry> {
        self.run(spot.run).get(spot.at).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Entry> + '_ {
        self.first.iter().chain(self.rest.iter().flatten()).copied()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.first.iter_mut().chain(self.rest.iter_mut().flatten())
    }

    /// Returns the entries from `spot` onward.
    pub(crate) fn iter_from(&self, spot: Spot) -> impl Iterator<Item = Entry> + '_ {
        let run = self.run(spot.run);
        let rest = self.rest.get(spot.run..).unwrap_or_default();
        run[spot.at.min(run.len())..].iter().chain(rest.iter().flatten()).copied()
    }

    /// Appends the entries from `start` to `end`, which must not precede it, to `into`.
    pub(crate) fn copy_between(&self, start: Spot, end: Spot, into: &mut Vec<Entry>) {
        let mut first = start.at;
        for run in start.run..end.run {
            into.extend_from_slice(&self.run(run)[std::mem::take(&mut first)..]);
        }
        into.extend_from_slice(&self.run(end.run)[first..end.at]);
    }

    /// Returns the position of the first entry for which `before` is false. `before` must be true for a prefix of the
    /// list and false for the rest.
    pub(crate) fn find(&self, mut before: impl FnMut(Entry) -> bool) -> Spot {
        let mut run = 0;
        if !self.rest.is_empty() {
            let all_before =
                |run: &[Entry], before: &mut dyn FnMut(Entry) -> bool| run.last().is_some_and(|&e| before(e));
            if all_before(&self.first, &mut before) {
                run = 1 + self.rest.partition_point(|run| all_before(run, &mut before));
                run = run.min(self.rest.len());
            }
        }
        Spot { run, at: self.run(run).partition_point(|&entry| before(entry)) }
    }

    /// Returns the number of entries before `spot`.
    pub(crate) fn rank(&self, spot: Spot) -> usize {
        (0..spot.run).map(|run| self.run(run).len()).sum::<usize>() + spot.at
    }

    /// Returns a view that is efficient for many lookups by rank.
    pub(crate) fn ranked(&self) -> Ranked<'_> {
        let mut rank = 0;
        let ends = (0..self.rest.len()).map(|run| {
            rank += self.run(run).len();
            rank
        });
        Ranked { list: self, starts: ends.collect() }
    }

    /// Returns the position after the first `rank` entries.
    pub(crate) fn spot(&self, mut rank: usize) -> Spot {
        let mut run = 0;
        while run < self.rest.len() && rank >= self.run(run).len() {
            rank -= self.run(run).len();
            run += 1;
        }
        Spot { run, at: rank }
    }

    /// Returns the position after the last entry.
    pub(crate) fn end(&self) -> Spot {
        Spot { run: self.rest.len(), at: self.run(self.rest.len()).len() }
    }

    pub(crate) fn insert(&mut self, spot: Spot, entry: Entry) {
        self.len += 1;
        let run = self.run_mut(spot.run);
        run.insert(spot.at, entry);
        if run.len() > RUN_MAX {
            let second = run.split_off(RUN_MAX / 2);
            // Release the spare capacity, because rows that arrive in time order never go into the first half.
            run.shrink_to_fit();
            self.rest.insert(spot.run, second);
        }
    }

    /// Removes and returns the entry at `spot`, which must exist.
    pub(crate) fn remove(&mut self, spot: Spot) -> Entry {
        self.len -= 1;
        let run = self.run_mut(spot.run);
        let entry = run.remove(spot.at);
        if run.is_empty() && !self.rest.is_empty() {
            if spot.run == 0 {
                self.first = self.rest.remove(0);
            } else {
                self.rest.remove(spot.run - 1);
            }
        }
        entry
    }

    pub(crate) fn pop(&mut self) -> Option<Entry> {
        let run = self.rest.last_mut().unwrap_or(&mut self.first);
        let entry = run.pop()?;
        self.len -= 1;
        if run.is_empty() {
            self.rest.pop();
        }
        Some(entry)
    }

    /// Removes and returns the first `count` entries.
    pub(crate) fn take_first(&mut self, count: usize) -> Vec<Entry> {
        let taken: Vec<Entry> = self.iter().take(count).collect();
        if taken.len() == self.len {
            *self = Self::default();
            return taken;
        }
        let Spot { run, at } = self.spot(taken.len());
        if run > 0 {
            self.first = mem::take(&mut self.rest[run - 1]);
            self.rest.drain(..run);
        }
        self.first.drain(..at);
        self.len -= taken.len();
        taken
    }

    /// Sorts the list after entries were appended with `push`.
    pub(crate) fn sort(&mut self, compare: impl FnMut(&Entry, &Entry) -> std::cmp::Ordering) {
        let mut entries = if self.rest.is_empty() { mem::take(&mut self.first) } else { self.iter().collect() };
        entries.sort_unstable_by(compare);
        *self = Self::of_sorted(entries);
    }

    /// Appends an entry, possibly out of order. See [`List::sort`].
    pub(crate) fn push(&mut self, entry: Entry) {
        self.len += 1;
        self.rest.last_mut().unwrap_or(&mut self.first).push(entry);
    }
}

/// A view of a list with the precomputed start rank of each run.
pub(crate) struct Ranked<'a> {
    list: &'a List,
    /// The ranks of the first entries of all runs but the first.
    starts: Vec<usize>,
}

impl Ranked<'_> {
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// Like [`List::find`], but returns a rank.
    pub(crate) fn find(&self, before: impl FnMut(Entry) -> bool) -> usize {
        let Spot { run, at } = self.list.find(before);
        self.start(run) + at
    }

    /// Returns the entries in a range of ranks.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Entry> + '_ {
        let run = self.starts.partition_point(|start| *start <= ranks.start);
        self.list.iter_from(Spot { run, at: ranks.start - self.start(run) }).take(ranks.len())
    }

    fn start(&self, run: usize) -> usize {
        run.checked_sub(1).map_or(0, |before| self.starts[before])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_list_is_as_a_sorted_vector(steps in prop::collection::vec((0u64..3000, any::<u8>()), 0..6000)) {
            let mut list = List::default();
            let mut model = Vec::new();
            for (number, (lead, what)) in steps.into_iter().enumerate() {
                let spot = list.find(|entry| entry.lead <= lead);
                let at = model.partition_point(|entry: &Entry| entry.lead <= lead);
                prop_assert_eq!(list.rank(spot), at);
                prop_assert_eq!(spot == list.end(), at == model.len());
                prop_assert_eq!(list.get(list.spot(at)), model.get(at).copied());
                if what < 60 && at > 0 {
                    prop_assert_eq!(list.remove(list.spot(at - 1)), model.remove(at - 1));
                } else if what == 60 {
                    prop_assert_eq!(list.pop(), model.pop());
                } else if what == 61 {
                    let count = at.min(700);
                    prop_assert_eq!(list.take_first(count), model.drain(..count).collect::<Vec<_>>());
                } else {
                    let entry = Entry { lead, tie: 0, row: number as u32 };
                    list.insert(spot, entry);
                    model.insert(at, entry);
                }
                prop_assert_eq!((list.len(), list.last()), (model.len(), model.last().copied()));
            }
            prop_assert!(list.iter().eq(model.iter().copied()));
            let half = model.len() / 2;
            prop_assert!(list.iter_from(list.spot(half)).eq(model[half..].iter().copied()));
            let ranked = list.ranked();
            for lead in [0, 700, 1500, 2999] {
                let rank = ranked.find(|entry| entry.lead <= lead);
                prop_assert_eq!(rank, model.partition_point(|entry| entry.lead <= lead));
                prop_assert!(ranked.range(rank / 2..rank).eq(model[rank / 2..rank].iter().copied()));
            }
        }
    }
}
