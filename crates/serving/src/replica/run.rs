//! A run: the local, indexed copy of one state file.
//!
//! ```text
//! file    = page… index filter trailer
//! page    = entry…                                all entries of a hash are in one page
//! entry   = hash:u64 ordinal:i64 key_length:u32 length:u32 bytes
//! index   = (first_hash:u64 end:u64 crc32c:u32)…  one per page
//! filter  = u64…                                  a Bloom filter with all bits of a hash in one word
//! trailer = kind:u8 last_hash:u64 pages:u64 words:u64 crc32c:u32
//! ```
//!
//! Numbers are little-endian, and the trailer's checksum covers everything after the pages. A run is a cache, so it is
//! not synced: a damaged one is deleted and copied again.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut, Bytes};
use weir_types::{Code, Error, Result};

/// The size at which a page ends. A lookup reads and searches one page.
const PAGE_BYTES: usize = 2048;
const ENTRY_HEADER_BYTES: usize = 24;
const INDEX_ENTRY_BYTES: u64 = 20;
const TRAILER_BYTES: u64 = 29;
/// The number of hashes per word of the filter, which then admits about one in a hundred absent hashes.
const HASHES_PER_WORD: u64 = 5;

/// The meaning of a run's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunKind {
    /// Each entry replaces the entry with the same identity in older runs.
    Rows = 0,
    /// Each entry removes the entry with the same identity.
    Tombstones = 1,
    /// Each entry removes all entries with its hash.
    ErasedHashes = 2,
}

/// One row or tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) hash: u64,
    /// The row's number among those of its key, or its number of copies in a table without a key.
    pub(super) ordinal: i64,
    pub(super) key_length: usize,
    /// The encoded row, which begins with its key.
    pub(super) bytes: Bytes,
}

impl Entry {
    pub(super) fn key(&self) -> &[u8] {
        self.bytes.get(..self.key_length).unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug)]
struct Page {
    first_hash: u64,
    end: u64,
    checksum: u32,
}

/// Returns the word of a filter with `words` words that holds a hash, and the bits of that hash.
fn filter_bits(hash: u64, words: usize) -> (usize, u64) {
    // The hashes of one run share their highest bits, so the word depends on the lowest.
    let word = ((hash & 0xffff_ffff) * words as u64) >> 32;
    let mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (word as usize, [58, 52, 46, 40, 34].into_iter().fold(0, |bits, shift| bits | 1 << ((mixed >> shift) & 63)))
}

/// The writer of a run. Entries must arrive in the order of their hashes.
pub(super) struct RunWriter<W: Write> {
    output: BufWriter<W>,
    kind: RunKind,
    page: Vec<u8>,
    first_hash: u64,
    last_hash: u64,
    pages: Vec<Page>,
    filter: Vec<u64>,
}

impl<W: Write> RunWriter<W> {
    /// Begins a run that will have about `rows` entries.
    pub(super) fn new(output: W, kind: RunKind, rows: u64) -> Self {
        let output = BufWriter::with_capacity(64 * PAGE_BYTES, output);
        let filter = vec![0; (rows / HASHES_PER_WORD + 1).min(u32::MAX.into()) as usize];
        Self { output, kind, page: Vec::new(), first_hash: 0, last_hash: 0, pages: Vec::new(), filter }
    }

    pub(super) fn push(&mut self, hash: u64, ordinal: i64, key_length: usize, bytes: &[u8]) -> io::Result<()> {
        if hash < self.last_hash {
            return Err(io::Error::other("the rows are not sorted by key hash"));
        }
        if self.page.len() >= PAGE_BYTES && hash != self.last_hash {
            self.end_page()?;
        }
        if self.page.is_empty() {
            self.first_hash = hash;
        }
        self.last_hash = hash;
        self.page.put_u64_le(hash);
        self.page.put_i64_le(ordinal);
        self.page.put_u32_le(key_length.try_into().map_err(io::Error::other)?);
        self.page.put_u32_le(bytes.len().try_into().map_err(io::Error::other)?);
        self.page.put_slice(bytes);
        let (word, bits) = filter_bits(hash, self.filter.len());
        self.filter[word] |= bits;
        Ok(())
    }

    fn end_page(&mut self) -> io::Result<()> {
        let end = self.pages.last().map_or(0, |page| page.end) + self.page.len() as u64;
        self.pages.push(Page { first_hash: self.first_hash, end, checksum: crc32c::crc32c(&self.page) });
        self.output.write_all(&self.page)?;
        self.page.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        if !self.page.is_empty() {
            self.end_page()?;
        }
        let mut footer = Vec::new();
        for page in &self.pages {
            footer.put_u64_le(page.first_hash);
            footer.put_u64_le(page.end);
            footer.put_u32_le(page.checksum);
        }
        self.filter.iter().for_each(|word| footer.put_u64_le(*word));
        footer.put_u8(self.kind as u8);
        footer.put_u64_le(self.last_hash);
        footer.put_u64_le(self.pages.len() as u64);
        footer.put_u64_le(self.filter.len() as u64);
        footer.put_u32_le(crc32c::crc32c(&footer));
        self.output.write_all(&footer)?;
        self.output.flush()
    }
}

/// An open run. It stays readable after its file has been deleted.
#[derive(Debug)]
pub(super) struct Run {
    path: PathBuf,
    file: File,
    pub(super) kind: RunKind,
    last_hash: u64,
    pages: Vec<Page>,
    filter: Vec<u64>,
    is_damaged: AtomicBool,
}

impl Run {
    /// Opens a run, and reads its index and filter.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let damaged = || io::Error::from(io::ErrorKind::InvalidData);
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let read_tail = |bytes: u64| {
            let start = length.checked_sub(bytes).ok_or_else(damaged)?;
            let mut tail = vec![0; bytes as usize];
            file.read_exact_at(&mut tail, start).map(|()| Bytes::from(tail))
        };
        let mut trailer = read_tail(TRAILER_BYTES)?;
        let kinds = [RunKind::Rows, RunKind::Tombstones, RunKind::ErasedHashes];
        let kind = *kinds.get(usize::from(trailer.get_u8())).ok_or_else(damaged)?;
        let last_hash = trailer.get_u64_le();
        let page_count = trailer.get_u64_le().min(length);
        let words = trailer.get_u64_le().min(length);
        let mut footer = read_tail(page_count * INDEX_ENTRY_BYTES + words * 8 + TRAILER_BYTES)?;
        if words == 0 || crc32c::crc32c(&footer[..footer.len() - 4]) != trailer.get_u32_le() {
            return Err(damaged());
        }
        let page =
            |_| Page { first_hash: footer.get_u64_le(), end: footer.get_u64_le(), checksum: footer.get_u32_le() };
        let pages = (0..page_count).map(page).collect();
        let filter = (0..words).map(|_| footer.get_u64_le()).collect();
        Ok(Self { path: path.to_owned(), file, kind, last_hash, pages, filter, is_damaged: AtomicBool::new(false) })
    }

    /// Returns the approximate number of entries.
    pub(super) fn entry_estimate(&self) -> u64 {
        // The filter has at least one word.
        self.filter.len() as u64 * HASHES_PER_WORD - HASHES_PER_WORD / 2
    }

    /// Returns the size of the entries.
    pub(super) fn size_bytes(&self) -> u64 {
        self.pages.last().map_or(0, |page| page.end)
    }

    /// Returns whether a read has found damage.
    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Returns the page that may have a hash.
    fn page_of(&self, hash: u64) -> Option<usize> {
        let (word, bits) = filter_bits(hash, self.filter.len());
        if hash > self.last_hash || hash < self.pages.first()?.first_hash || self.filter[word] & bits != bits {
            return None;
        }
        self.pages.partition_point(|page| page.first_hash <= hash).checked_sub(1)
    }

    fn read(&self, index: usize) -> Result<Bytes> {
        let Page { end, checksum, .. } = self.pages[index];
        let start = index.checked_sub(1).map_or(0, |previous| self.pages[previous].end);
        let mut page = vec![0; end.saturating_sub(start) as usize];
        if self.file.read_exact_at(&mut page, start).is_ok() && crc32c::crc32c(&page) == checksum {
            return Ok(page.into());
        }
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            tracing::warn!(path = %self.path.display(), offset = start, "the copy of a state file is damaged");
            let _already_deleted = std::fs::remove_file(&self.path);
        }
        Err(Error::new(Code::Unavailable, "the local copy of a materialized table is damaged")
            .with_hint("Run the statement again: Weir copies the table from its snapshot."))
    }
}

/// A position in a run that only moves forwards.
#[derive(Debug)]
pub(super) struct RunCursor {
    pub(super) run: Arc<Run>,
    /// The page after the one that `rest` belongs to.
    next_page: usize,
    rest: Bytes,
}

impl RunCursor {
    pub(super) fn new(run: Arc<Run>) -> Self {
        Self { run, next_page: 0, rest: Bytes::new() }
    }

    /// Returns the hash of the next entry, and loads its page if necessary.
    pub(super) fn next_hash(&mut self) -> Result<Option<u64>> {
        if self.rest.is_empty() && self.next_page < self.run.pages.len() {
            self.rest = self.run.read(self.next_page)?;
            self.next_page += 1;
        }
        Ok(self.header().map(|mut header| header.get_u64_le()))
    }

    fn header(&self) -> Option<&[u8]> {
        self.rest.get(..ENTRY_HEADER_BYTES)
    }

    /// Skips to `hash`, and passes its entries to `take`.
    pub(super) fn seek(&mut self, hash: u64, take: impl FnMut(Entry)) -> Result<()> {
        let Some(page) = self.run.page_of(hash) else { return Ok(()) };
        if page >= self.next_page {
            self.rest = self.run.read(page)?;
            self.next_page = page + 1;
        }
        self.take_from_page(hash, take);
        Ok(())
    }

    /// Like [`RunCursor::seek`], for a hash that is in the current page.
    pub(super) fn take_from_page(&mut self, hash: u64, mut take: impl FnMut(Entry)) {
        while let Some(mut header) = self.header() {
            let found = header.get_u64_le();
            if found > hash {
                break;
            }
            let ordinal = header.get_i64_le();
            let key_length = header.get_u32_le() as usize;
            let end = self.rest.len().min(ENTRY_HEADER_BYTES + header.get_u32_le() as usize);
            if found == hash {
                take(Entry { hash, ordinal, key_length, bytes: self.rest.slice(ENTRY_HEADER_BYTES..end) });
            }
            self.rest.advance(end);
        }
    }
}
