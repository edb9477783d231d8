//! A position in a run, which loads pages on demand.

use std::io;
use std::sync::Arc;

use crate::page::{Entry, Page, Slot};
use crate::run::{Access, Run};

/// The order in which entries are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From lower keys to higher ones.
    Forward,
    /// From higher keys to lower ones.
    Backward,
}

/// A position in a run. It has no entry at first, after it has passed either end, and after an error.
#[derive(Debug)]
pub struct Cursor {
    run: Arc<Run>,
    position: Option<Position>,
}

#[derive(Debug)]
struct Position {
    page_number: usize,
    page: Arc<Page>,
    index: usize,
    slot: Slot,
}

impl Cursor {
    /// Creates a cursor without an entry.
    pub fn new(run: Arc<Run>) -> Self {
        Self { run, position: None }
    }

    /// Returns the current entry.
    #[inline]
    pub fn entry(&self) -> Option<Entry<'_>> {
        self.position.as_ref().map(|position| position.page.entry(position.slot))
    }

    /// Returns the key of the current entry.
    #[inline]
    pub fn key(&self) -> Option<&[u8]> {
        self.position.as_ref().map(|position| position.page.key(position.slot))
    }

    /// Moves to the first entry that is not less than `key`, or in the backward direction to the last one that is less.
    /// Returns the number of entries that are less.
    ///
    /// # Errors
    /// If a page cannot be read.
    pub fn seek(&mut self, key: &[u8], direction: Direction) -> io::Result<u64> {
        let previous = self.position.take();
        let number = self.run.page_of_key(key)?;
        let mut rank = self.run.start_of(number).1;
        if number < self.run.page_count() {
            let page = self.load(number, previous)?;
            let index = page.count_below(key);
            rank += index as u64;
            self.enter(number, page, index);
        }
        match direction {
            Direction::Forward => {}
            Direction::Backward if rank == 0 => self.position = None,
            Direction::Backward => self.seek_rank(rank - 1)?,
        }
        Ok(rank)
    }

    /// Moves to the entry that has `rank` entries before it.
    ///
    /// # Errors
    /// If a page cannot be read.
    pub fn seek_rank(&mut self, rank: u64) -> io::Result<()> {
        let previous = self.position.take();
        let number = self.run.page_of_rank(rank);
        if number < self.run.page_count() {
            let page = self.load(number, previous)?;
            self.enter(number, page, (rank - self.run.start_of(number).1) as usize);
        }
        Ok(())
    }

    /// Moves from the current entry to its neighbour.
    ///
    /// # Errors
    /// If a page cannot be read.
    #[inline]
    pub fn step(&mut self, direction: Direction) -> io::Result<()> {
        let Some(position) = &mut self.position else { return Ok(()) };
        match neighbour(position.index, position.page.entry_count(), direction) {
            Some(index) => {
                position.index = index;
                position.slot = position.page.slot(index);
                Ok(())
            }
            None => self.turn_page(direction),
        }
    }

    fn turn_page(&mut self, direction: Direction) -> io::Result<()> {
        let current = self.position.take();
        if let Some(number) = current.and_then(|at| neighbour(at.page_number, self.run.page_count(), direction)) {
            let page = self.run.page(number, Access::Scan)?;
            let index = if direction == Direction::Forward { 0 } else { page.entry_count() - 1 };
            self.enter(number, page, index);
        }
        Ok(())
    }

    fn load(&self, number: usize, previous: Option<Position>) -> io::Result<Arc<Page>> {
        match previous {
            Some(position) if position.page_number == number => Ok(position.page),
            _ => self.run.page(number, Access::Search),
        }
    }

    fn enter(&mut self, page_number: usize, page: Arc<Page>, index: usize) {
        self.position = Some(Position { page_number, slot: page.slot(index), page, index });
    }
}

/// Returns the next of `count` positions.
#[inline]
fn neighbour(position: usize, count: usize, direction: Direction) -> Option<usize> {
    match direction {
        Direction::Forward => (position + 1 < count).then_some(position + 1),
        Direction::Backward => position.checked_sub(1),
    }
}
