//! Reads the entries of several runs in the order of their keys.

use std::cmp::Ordering;
use std::io;
use std::sync::Arc;

use crate::cursor::{Cursor, Direction};
use crate::key::head;
use crate::page::Entry;
use crate::run::Run;

/// A position in the union of several runs. It returns every entry, and those of equal keys in the order of their runs.
#[derive(Debug)]
pub struct Merge {
    cursors: Vec<Cursor>,
    direction: Direction,
    /// A binary heap of the cursors that have an entry.
    heap: Vec<Candidate>,
}

/// The current entry of one run.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    /// The [`head`] of its key, which decides most comparisons.
    head: u128,
    run: usize,
}

impl Candidate {
    #[inline]
    fn of(run: usize, cursor: &Cursor) -> Option<Self> {
        Some(Self { head: head(cursor.key()?), run })
    }
}

impl Merge {
    /// Creates a merge, which has no entry until the first [`Merge::seek`].
    pub fn new(runs: impl IntoIterator<Item = Arc<Run>>, direction: Direction) -> Self {
        Self::of_cursors(runs.into_iter().map(Cursor::new).collect(), direction)
    }

    /// Creates a merge that continues from the positions of the cursors.
    pub fn of_cursors(cursors: Vec<Cursor>, direction: Direction) -> Self {
        let mut merge = Self { cursors, direction, heap: Vec::new() };
        merge.build_heap();
        merge
    }

    /// Returns the position of the current entry's run among those of the merge, and the entry.
    #[inline]
    pub fn entry(&self) -> Option<(usize, Entry<'_>)> {
        let run = self.heap.first()?.run;
        Some((run, self.cursors[run].entry()?))
    }

    /// Returns the entry of the last run that has the current key, unless that is the current run.
    #[inline]
    pub fn last_duplicate(&self) -> Option<Entry<'_>> {
        if !self.has_duplicate() {
            return None;
        }
        let duplicates = self.heap.iter().filter(|other| self.compare_keys(self.heap[0], **other).is_eq());
        self.cursors[duplicates.map(|duplicate| duplicate.run).max()?].entry()
    }

    #[inline]
    fn has_duplicate(&self) -> bool {
        self.heap.iter().skip(1).take(2).any(|child| self.compare_keys(self.heap[0], *child).is_eq())
    }

    /// Moves to the first entry that is not less than `key`, or in the backward direction to the last one that is less.
    ///
    /// # Errors
    /// If a page cannot be read. The merge must not be used afterwards.
    pub fn seek(&mut self, key: &[u8]) -> io::Result<()> {
        self.heap.clear();
        for cursor in &mut self.cursors {
            cursor.seek(key, self.direction)?;
        }
        self.build_heap();
        Ok(())
    }

    /// Moves to the next entry.
    ///
    /// # Errors
    /// If a page cannot be read. The merge must not be used afterwards.
    #[inline]
    pub fn step(&mut self) -> io::Result<()> {
        let Some(&Candidate { run, .. }) = self.heap.first() else { return Ok(()) };
        self.cursors[run].step(self.direction)?;
        match Candidate::of(run, &self.cursors[run]) {
            Some(next) => self.heap[0] = next,
            None => drop(self.heap.swap_remove(0)),
        }
        self.sift_down(0);
        Ok(())
    }

    /// Moves past the current entry, and past the entries with its key in later runs. If the runs are ordered from the newest to
    /// the oldest and none repeats a key, the merge thus returns the newest entry of each key.
    ///
    /// # Errors
    /// Same as [`Merge::step`].
    #[inline]
    pub fn step_key(&mut self) -> io::Result<()> {
        while self.has_duplicate() {
            self.step()?;
        }
        self.step()
    }

    /// Returns the number of bytes that have been read from the files.
    pub fn read_bytes(&self) -> u64 {
        self.cursors.iter().map(Cursor::read_bytes).sum()
    }

    fn build_heap(&mut self) {
        self.heap.extend(self.cursors.iter().enumerate().filter_map(|(run, cursor)| Candidate::of(run, cursor)));
        (0..self.heap.len() / 2).rev().for_each(|parent| self.sift_down(parent));
    }

    fn sift_down(&mut self, mut parent: usize) {
        loop {
            let mut child = 2 * parent + 1;
            if child + 1 < self.heap.len() && self.precedes(self.heap[child + 1], self.heap[child]) {
                child += 1;
            }
            if child >= self.heap.len() || !self.precedes(self.heap[child], self.heap[parent]) {
                return;
            }
            self.heap.swap(parent, child);
            parent = child;
        }
    }

    #[inline]
    fn precedes(&self, one: Candidate, other: Candidate) -> bool {
        let order = self.compare_keys(one, other);
        let order = if self.direction == Direction::Forward { order } else { order.reverse() };
        order.then(one.run.cmp(&other.run)).is_lt()
    }

    #[inline]
    fn compare_keys(&self, one: Candidate, other: Candidate) -> Ordering {
        one.head.cmp(&other.head).then_with(|| self.cursors[one.run].key().cmp(&self.cursors[other.run].key()))
    }
}
