//! A position in a run, which loads pages on demand.

use std::io;
use std::sync::Arc;

use crate::index::Boundary;
use crate::key::compare_keys;
use crate::page::{Entry, Page, Slot};
use crate::reader::{Access, PageReader, TRANSFER_BYTES};
use crate::run::Run;

/// The order in which entries are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From lower keys to higher ones.
    Forward,
    /// From higher keys to lower ones.
    Backward,
}

/// A position in a run. It has no entry at first, after it has passed either end, and after an error.
#[derive(Clone, Debug)]
pub struct Cursor {
    run: Arc<Run>,
    reader: PageReader,
    position: Option<Position>,
}

#[derive(Clone, Debug)]
struct Position {
    page: Page,
    /// The number of entries before the page.
    page_rank: u64,
    index: usize,
    slot: Slot,
}

impl Position {
    fn new(page: Page, page_rank: u64, index: usize) -> Self {
        Self { slot: page.slot(index), page, page_rank, index }
    }

    #[inline]
    fn move_to(&mut self, index: usize) {
        self.index = index;
        self.slot = self.page.slot(index);
    }

    fn page_end(&self) -> Boundary {
        Boundary { offset: self.page.end(), rank: self.page_rank + self.page.entry_count() as u64 }
    }
}

impl Cursor {
    /// Creates a cursor without an entry, which reads up to 128 KiB ahead.
    pub fn new(run: Arc<Run>) -> Self {
        Self::with_read_ahead(run, TRANSFER_BYTES)
    }

    /// Creates a cursor without an entry, whose buffer exceeds `bytes_max` only for a larger page.
    pub fn with_read_ahead(run: Arc<Run>, bytes_max: usize) -> Self {
        Self { run, reader: PageReader::new(bytes_max), position: None }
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
        match &mut self.position {
            Some(at) if is_below(&at.page, 0, key) && !is_below(&at.page, at.page.entry_count() - 1, key) => {
                at.move_to(at.page.count_below(key));
            }
            _ => self.search_key(key)?,
        }
        let rank = self.position.as_ref().map_or(self.run.entry_count(), |at| at.page_rank + at.index as u64);
        match direction {
            Direction::Forward => {}
            Direction::Backward if rank == 0 => self.position = None,
            Direction::Backward => self.seek_rank(rank - 1)?,
        }
        Ok(rank)
    }

    pub(crate) fn read_bytes(&self) -> u64 {
        self.reader.read_bytes()
    }

    fn search_key(&mut self, key: &[u8]) -> io::Result<()> {
        let Self { run, reader, position } = self;
        let previous = position.take();
        let span = run.index.span_of_key(key, |span| {
            reader.restart(1);
            Ok(is_below(&reader.page(run, run.index.bytes_of(span), Access::Search)?, 0, key))
        })?;
        let start = run.index.start_of(span).offset;
        let previous = previous.filter(|at| at.page.offset() == start || is_below(&at.page, 0, key));
        self.search(span, previous, Access::Search, |page, _| page.count_below(key))
    }

    /// Moves to the entry that has `rank` entries before it.
    ///
    /// # Errors
    /// If a page cannot be read.
    pub fn seek_rank(&mut self, rank: u64) -> io::Result<()> {
        self.move_to_rank(rank, Access::Search)
    }

    fn move_to_rank(&mut self, rank: u64, access: Access) -> io::Result<()> {
        let previous = self.position.take().filter(|at| at.page_rank <= rank);
        self.search(self.run.index.span_of_rank(rank), previous, access, |_, page_rank| (rank - page_rank) as usize)
    }

    /// Moves to the first page from the start of `span` in which `locate` finds an entry. The search begins at `previous` instead
    /// if that is no earlier, so it must not be after the target.
    fn search(
        &mut self,
        mut span: usize,
        previous: Option<Position>,
        access: Access,
        locate: impl Fn(&Page, u64) -> usize,
    ) -> io::Result<()> {
        let index = &self.run.index;
        let mut start = index.start_of(span);
        let mut loaded = None;
        if let Some(at) = previous.filter(|at| at.page.offset() >= start.offset) {
            start = Boundary { offset: at.page.offset(), rank: at.page_rank };
            loaded = Some(at.page);
        }
        self.reader.restart(1);
        while start.offset < index.end().offset {
            while index.bytes_of(span).end <= start.offset {
                span += 1;
            }
            let page = match loaded.take() {
                Some(page) => page,
                None => self.reader.page(&self.run, start.offset..index.bytes_of(span).end, access)?,
            };
            let found = locate(&page, start.rank);
            if found < page.entry_count() {
                self.position = Some(Position::new(page, start.rank, found));
                break;
            }
            start = Boundary { offset: page.end(), rank: start.rank + page.entry_count() as u64 };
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
        let index = match direction {
            Direction::Forward => position.index + 1,
            Direction::Backward => position.index.wrapping_sub(1),
        };
        if index >= position.page.entry_count() {
            return self.turn_page(direction);
        }
        position.move_to(index);
        Ok(())
    }

    fn turn_page(&mut self, direction: Direction) -> io::Result<()> {
        let Some(current) = self.position.take() else { return Ok(()) };
        if direction == Direction::Backward {
            return current.page_rank.checked_sub(1).map_or(Ok(()), |rank| self.move_to_rank(rank, Access::Scan));
        }
        let start = current.page_end();
        let rest = start.offset..self.run.index.end().offset;
        if !rest.is_empty() {
            self.position = Some(Position::new(self.reader.page(&self.run, rest, Access::Scan)?, start.rank, 0));
        }
        Ok(())
    }
}

/// Returns whether an entry of a page is less than `key`.
#[inline]
fn is_below(page: &Page, index: usize, key: &[u8]) -> bool {
    compare_keys(page.key(page.slot(index)), key).is_lt()
}
