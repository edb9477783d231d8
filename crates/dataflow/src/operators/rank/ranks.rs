//! Determines which rows of a key are in the Top-N result, and computes their ranks.

use std::cmp::Ordering;

use weir_types::graph::RankFunction;

use crate::operators::sorted::list::Entry;
use crate::operators::sorted::{Input, Sorted};

/// A row that passes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranked {
    pub(super) entry: Entry,
    pub(super) rank: u64,
}

/// The ranks that pass: from the first, which is 1 or more, to the last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranks {
    pub(super) function: RankFunction,
    pub(super) from: u64,
    pub(super) to: u64,
}

impl Ranks {
    /// Whether every row has a rank of its own.
    pub(super) fn are_places(&self) -> bool {
        self.function == RankFunction::RowNumber
    }

    /// Adds the rows of a key that pass, and answers where they are.
    pub(super) fn add(&self, sorted: &Sorted, input: &Input, key: u32, into: &mut Vec<Ranked>) -> (usize, usize) {
        let start = into.len();
        self.list(sorted, input, key, into);
        (start, into.len())
    }

    /// Lists the rows of a key that pass.
    pub(super) fn list(&self, sorted: &Sorted, input: &Input, key: u32, into: &mut Vec<Ranked>) {
        let list = &sorted.lists[key as usize];
        if self.are_places() {
            let first = usize::try_from(self.from - 1).unwrap_or(usize::MAX);
            if first < list.len() {
                let ranked = (self.from..=self.to).zip(list.iter_from(list.spot(first)));
                into.extend(ranked.map(|(rank, entry)| Ranked { entry, rank }));
            }
            return;
        }
        let ranked = self.ranked(sorted, input, list.iter()).take_while(|ranked| ranked.rank <= self.to);
        into.extend(ranked.skip_while(|ranked| ranked.rank < self.from));
    }

    /// How many rows of a key have a rank that is not beyond the last.
    pub(super) fn within(&self, sorted: &Sorted, input: &Input, key: u32) -> usize {
        let list = &sorted.lists[key as usize];
        if self.are_places() {
            return list.len().min(usize::try_from(self.to).unwrap_or(usize::MAX));
        }
        self.ranked(sorted, input, list.iter()).take_while(|ranked| ranked.rank <= self.to).count()
    }

    /// Whether a row behind all of a key would have a rank beyond the last.
    pub(super) fn are_taken(&self, sorted: &Sorted, input: &Input, key: u32) -> bool {
        let list = &sorted.lists[key as usize];
        match self.function {
            RankFunction::RowNumber | RankFunction::Rank => list.len() as u64 >= self.to,
            RankFunction::DenseRank => {
                list.len() as u64 >= self.to
                    && self.ranked(sorted, input, list.iter()).last().is_some_and(|last| last.rank >= self.to)
            }
        }
    }

    /// The ranks of rows that may share them.
    fn ranked(
        &self,
        sorted: &Sorted,
        input: &Input,
        entries: impl Iterator<Item = Entry>,
    ) -> impl Iterator<Item = Ranked> {
        let mut last = None;
        let mut rank = 0;
        (1..).zip(entries).map(move |(place, entry)| {
            if last.is_none_or(|last| sorted.compare(input, last, entry) != Ordering::Equal) {
                rank = if self.function == RankFunction::DenseRank { rank + 1 } else { place };
            }
            last = Some(entry);
            Ranked { entry, rank }
        })
    }
}
