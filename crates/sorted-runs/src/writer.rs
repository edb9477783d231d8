//! Writes a run from entries that are already sorted. The module `run` describes the format.

use std::io::{self, BufWriter, Write};

use bytes::BufMut;

use crate::filter::Filter;
use crate::page::{Entry, PageBuilder};
use crate::run::{INDEXED_KEY_BYTES_MAX, MAGIC};

/// The size at which a page ends.
const PAGE_BYTES: usize = 4096;
const BUFFER_BYTES: usize = 64 * PAGE_BYTES;

/// The properties of a new run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// A number by which the owner recognises the meaning of the entries.
    pub tag: u32,
    /// Whether the run has a Bloom filter of its keys, which takes 13 bits of memory for each entry.
    pub has_filter: bool,
}

/// The writer of a run.
#[derive(Debug)]
pub struct RunWriter<W: Write> {
    output: BufWriter<W>,
    tag: u32,
    filter: Filter,
    page: PageBuilder,
    last_key: Vec<u8>,
    index: Vec<u8>,
    pages_bytes: u64,
    entry_count: u64,
}

impl<W: Write> RunWriter<W> {
    /// Begins a run. The expected number of entries only determines the size of the filter.
    pub fn new(output: W, options: RunOptions, expected_entries: u64) -> Self {
        Self {
            output: BufWriter::with_capacity(BUFFER_BYTES, output),
            tag: options.tag,
            filter: if options.has_filter { Filter::with_capacity(expected_entries) } else { Filter::default() },
            page: PageBuilder::default(),
            last_key: Vec::new(),
            index: Vec::new(),
            pages_bytes: 0,
            entry_count: 0,
        }
    }

    /// Appends an entry.
    ///
    /// # Errors
    /// If its key is less than the previous one, or if the output fails.
    pub fn push(&mut self, entry: Entry<'_>) -> io::Result<()> {
        if entry.key < &self.last_key[..] {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the entries of a run are not sorted"));
        }
        self.page.push(entry)?;
        self.filter.insert(entry.key);
        self.last_key.clear();
        self.last_key.extend_from_slice(entry.key);
        self.entry_count += 1;
        if self.page.size_bytes() >= PAGE_BYTES { self.end_page() } else { Ok(()) }
    }

    fn end_page(&mut self) -> io::Result<()> {
        self.pages_bytes += self.page.size_bytes() as u64;
        let checksum = self.page.flush(&mut self.output)?;
        let key = &self.last_key[..self.last_key.len().min(INDEXED_KEY_BYTES_MAX)];
        self.index.put_u64_le(self.pages_bytes);
        self.index.put_u64_le(self.entry_count);
        self.index.put_u32_le(checksum);
        self.index.put_u8(key.len() as u8);
        self.index.put_slice(key);
        Ok(())
    }

    /// Completes the run.
    ///
    /// # Errors
    /// If the output fails.
    pub fn finish(mut self) -> io::Result<()> {
        if self.page.entry_count() > 0 {
            self.end_page()?;
        }
        let mut footer = self.index;
        let index_bytes = footer.len() as u64;
        self.filter.0.iter().for_each(|word| footer.put_u64_le(*word));
        footer.put_u64_le(self.pages_bytes);
        footer.put_u64_le(index_bytes);
        footer.put_u32_le(self.tag);
        footer.put_u32_le(self.filter.0.len() as u32);
        footer.put_u32_le(MAGIC);
        footer.put_u32_le(crc32c::crc32c(&footer));
        self.output.write_all(&footer)?;
        self.output.flush()
    }
}
