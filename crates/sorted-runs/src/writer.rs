//! Writes the pages of a run from entries that are already sorted, and builds its index.

use std::io::{self, Write};
use std::sync::Arc;

use crate::filter::{Filter, KeyHash};
use crate::index::{Boundary, Index};
use crate::key::compare_keys;
use crate::page::{Entry, PageBuffer};
use crate::reader::TRANSFER_BYTES;
use crate::run::{Run, Storage};

/// The limit of every index, which keeps the offsets within it small.
const INDEX_BYTES_MAX: usize = 1 << 30;

/// The sizes that determine how much a search reads.
#[derive(Clone, Copy, Debug)]
pub struct Geometry {
    /// The size at which a page ends.
    pub page_bytes: u16,
    /// The length at which the index truncates a key. A search reads pages where that does not decide.
    pub indexed_key_bytes: u8,
    /// The memory limit of the index.
    pub index_bytes_max: usize,
}

/// The writer of a run.
#[derive(Debug)]
pub struct RunWriter<W> {
    output: W,
    geometry: Geometry,
    pages: PageBuffer,
    last_key: Vec<u8>,
    entry_count: u64,
    index: Index,
    /// The size to which spans grow, because the index has reached its limit.
    span_bytes_min: u64,
    filter: Filter,
}

impl<W: Write> RunWriter<W> {
    /// Begins a run with an empty filter.
    pub fn new(output: W, geometry: Geometry, filter: Filter) -> Self {
        Self {
            output,
            geometry,
            pages: PageBuffer::default(),
            last_key: Vec::new(),
            entry_count: 0,
            index: Index::new(geometry.indexed_key_bytes),
            span_bytes_min: 0,
            filter,
        }
    }

    /// Makes [`Run::may_contain`] return true for a hash. The caller chooses the part of a key that it hashes.
    #[inline]
    pub fn add_to_filter(&mut self, hash: KeyHash) {
        self.filter.insert(hash);
    }

    /// Appends an entry.
    ///
    /// # Errors
    /// `InvalidInput` if its key is less than the previous one, `FileTooLarge` if the previous entry exceeds 4 GiB, and the errors
    /// of the output.
    pub fn push(&mut self, entry: Entry<'_>) -> io::Result<()> {
        if compare_keys(entry.key, &self.last_key).is_lt() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the entries of a run are not sorted"));
        }
        // A large entry has its own page, so that the search for a small neighbour does not read it.
        if self.pages.open_bytes().max(entry.key.len() + entry.value.len()) >= self.geometry.page_bytes.into() {
            self.end_page(Some(entry.key))?;
        }
        self.pages.push(entry);
        self.last_key.clear();
        self.last_key.extend_from_slice(entry.key);
        self.entry_count += 1;
        Ok(())
    }

    fn end_page(&mut self, next_key: Option<&[u8]>) -> io::Result<()> {
        if self.pages.open_bytes() == 0 {
            return Ok(());
        }
        let end = Boundary { offset: self.index.end().offset + self.pages.end_page()?, rank: self.entry_count };
        self.index.add_page(end, &self.last_key, next_key, self.span_bytes_min);
        if self.index.size_bytes() > self.geometry.index_bytes_max.min(INDEX_BYTES_MAX) {
            self.index = self.index.joined(2);
            self.span_bytes_min = end.offset / self.index.span_count() as u64;
        }
        if self.pages.completed_bytes() >= TRANSFER_BYTES { self.pages.flush(&mut self.output) } else { Ok(()) }
    }

    /// Writes the remaining pages.
    pub(crate) fn into_parts(mut self) -> io::Result<(W, Index, Filter)> {
        self.end_page(None)?;
        self.pages.flush(&mut self.output)?;
        self.index.shrink_to_fit();
        self.filter.shrink_to_fit();
        Ok((self.output, self.index, self.filter))
    }
}

impl<W: Write + Storage + 'static> RunWriter<W> {
    /// Completes a run whose index and filter are only in memory, and returns it with its file.
    ///
    /// # Errors
    /// Same as [`RunWriter::push`].
    pub fn finish(self) -> io::Result<(Run, Arc<W>)> {
        let (output, index, filter) = self.into_parts()?;
        let file = Arc::new(output);
        let size_bytes = index.end().offset;
        Ok((Run { storage: Arc::<W>::clone(&file), index, filter, cache: None, tag: 0, size_bytes }, file))
    }
}
