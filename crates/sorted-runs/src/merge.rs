//! Reads the entries of several runs in the order of their keys.

use std::io;
use std::sync::Arc;

use crate::cursor::{Cursor, Direction};
use crate::page::Entry;
use crate::run::Run;

/// A position in the union of several runs. It returns every entry, and those of equal keys in the order of their runs.
#[derive(Debug)]
pub struct Merge {
    cursors: Vec<Cursor>,
    direction: Direction,
    /// A binary heap of the cursors that have an entry.
    heap: Vec<usize>,
}

impl Merge {
    /// Creates a merge, which has no entry until the first [`Merge::seek`].
    pub fn new(runs: impl IntoIterator<Item = Arc<Run>>, direction: Direction) -> Self {
        Self { cursors: runs.into_iter().map(Cursor::new).collect(), direction, heap: Vec::new() }
    }

    /// Returns the position of the current entry's run among those of the merge, and the entry.
    #[inline]
    pub fn entry(&self) -> Option<(usize, Entry<'_>)> {
        let run = *self.heap.first()?;
        Some((run, self.cursors[run].entry()?))
    }

    /// Moves to the first entry that is not less than `key`, or in the backward direction to the last one that is less.
    ///
    /// # Errors
    /// If a page cannot be read. The merge must not be used afterwards.
    pub fn seek(&mut self, key: &[u8]) -> io::Result<()> {
        self.heap.clear();
        for (run, cursor) in self.cursors.iter_mut().enumerate() {
            cursor.seek(key, self.direction)?;
            self.heap.extend(cursor.key().map(|_| run));
        }
        (0..self.heap.len() / 2).rev().for_each(|parent| self.sift_down(parent));
        Ok(())
    }

    /// Moves to the next entry.
    ///
    /// # Errors
    /// If a page cannot be read. The merge must not be used afterwards.
    #[inline]
    pub fn step(&mut self) -> io::Result<()> {
        let Some(&run) = self.heap.first() else { return Ok(()) };
        self.cursors[run].step(self.direction)?;
        if self.cursors[run].key().is_none() {
            self.heap.swap_remove(0);
        }
        self.sift_down(0);
        Ok(())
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

    fn precedes(&self, one: usize, other: usize) -> bool {
        let order = self.cursors[one].key().cmp(&self.cursors[other].key());
        let order = if self.direction == Direction::Forward { order } else { order.reverse() };
        order.then(one.cmp(&other)).is_lt()
    }
}
