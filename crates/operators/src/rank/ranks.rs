//! Determines which rows of a key are in the Top-N result, and computes their ranks.

use std::cmp::Ordering;

use weir_types::graph::{RankFunction, RankSpec};

use crate::sorted::list::Entry;
use crate::sorted::{Input, Sorted};

/// A row with its rank.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranked {
    pub(super) entry: Entry,
    pub(super) rank: u64,
}

/// The rank function and the range of ranks in the result, `from..=to`. Ranks start at 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranks {
    pub(super) function: RankFunction,
    pub(super) from: u64,
    pub(super) to: u64,
    /// The number of ranks that the key's rows on disk take before its rows in memory.
    pub(super) skipped: u64,
    /// The rank of the first row in memory. It is at most `skipped` if that row ties with rows on disk.
    pub(super) first: u64,
}

impl Ranks {
    /// Describes the ranks of keys whose rows are all in memory.
    pub(super) fn new(spec: &RankSpec) -> Self {
        Self { function: spec.function, from: spec.from, to: spec.to.unwrap_or(u64::MAX), skipped: 0, first: 1 }
    }

    /// Returns the number of ranks up to `to` that are left for the rows in memory.
    pub(super) fn capacity(&self) -> u64 {
        self.to.saturating_sub(self.skipped)
    }

    /// Returns whether every row has a distinct rank (`ROW_NUMBER`).
    pub(super) fn are_places(&self) -> bool {
        self.function == RankFunction::RowNumber
    }

    /// Appends a key's result rows to `into`, and returns the range that they occupy.
    pub(super) fn add(&self, sorted: &Sorted, input: &Input, key: u32, into: &mut Vec<Ranked>) -> (usize, usize) {
        let start = into.len();
        self.list(sorted, input, key, into);
        (start, into.len())
    }

    /// Appends a key's result rows to `into`.
    pub(super) fn list(&self, sorted: &Sorted, input: &Input, key: u32, into: &mut Vec<Ranked>) {
        let list = &sorted.lists[key as usize];
        if self.are_places() {
            let from = self.from.max(self.first);
            let first = usize::try_from(from - self.first).unwrap_or(usize::MAX);
            if first < list.len() {
                let ranked = (from..=self.to).zip(list.iter_from(list.spot(first)));
                into.extend(ranked.map(|(rank, entry)| Ranked { entry, rank }));
            }
            return;
        }
        let ranked = self.ranked(sorted, input, list.iter()).take_while(|ranked| ranked.rank <= self.to);
        into.extend(ranked.skip_while(|ranked| ranked.rank < self.from));
    }

    /// Returns the number of a key's rows whose rank is at most `to`.
    pub(super) fn within(&self, sorted: &Sorted, input: &Input, key: u32) -> usize {
        let list = &sorted.lists[key as usize];
        if self.are_places() {
            return list.len().min(usize::try_from(self.capacity()).unwrap_or(usize::MAX));
        }
        self.ranked(sorted, input, list.iter()).take_while(|ranked| ranked.rank <= self.to).count()
    }

    /// Returns whether a row that sorts after all rows of the key would have a rank above `to`.
    pub(super) fn are_taken(&self, sorted: &Sorted, input: &Input, key: u32) -> bool {
        let list = &sorted.lists[key as usize];
        match self.function {
            RankFunction::RowNumber | RankFunction::Rank => list.len() as u64 >= self.capacity(),
            RankFunction::DenseRank => {
                list.len() as u64 >= self.capacity()
                    && self.ranked(sorted, input, list.iter()).last().is_some_and(|last| last.rank >= self.to)
            }
        }
    }

    /// Assigns ranks to sorted entries.
    pub(super) fn ranked(
        &self,
        sorted: &Sorted,
        input: &Input,
        entries: impl Iterator<Item = Entry>,
    ) -> impl Iterator<Item = Ranked> {
        let mut last = None;
        let mut rank = self.first;
        (self.skipped + 1..).zip(entries).map(move |(place, entry)| {
            if last.is_some_and(|last| self.are_places() || sorted.compare(input, last, entry) != Ordering::Equal) {
                rank = if self.function == RankFunction::DenseRank { rank + 1 } else { place };
            }
            last = Some(entry);
            Ranked { entry, rank }
        })
    }
}
