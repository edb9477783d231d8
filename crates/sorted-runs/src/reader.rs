//! Reads and verifies pages. Each read is twice as long as the previous one, so a search reads little and a scan makes few calls.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use crate::page::{HEADER_BYTES, Page};
use crate::run::Run;

/// The size of a write, and the default limit of a read.
pub(crate) const TRANSFER_BYTES: usize = 128 << 10;
/// The size of the first read at a new position, unless fewer bytes can matter.
const FIRST_READ_BYTES: usize = 8 << 10;

/// The reason for reading a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Search,
    /// The page is not added to the cache, so that one scan cannot evict the pages of all searches.
    Scan,
}

/// The bytes that were last read from one run.
#[derive(Clone, Debug)]
pub(crate) struct PageReader {
    buffer: Bytes,
    buffer_offset: u64,
    ahead_bytes: usize,
    ahead_bytes_max: usize,
    read_bytes: u64,
}

impl PageReader {
    pub(crate) fn new(ahead_bytes_max: usize) -> Self {
        Self { buffer: Bytes::new(), buffer_offset: 0, ahead_bytes: FIRST_READ_BYTES, ahead_bytes_max, read_bytes: 0 }
    }

    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Prepares for a new position, at which `keys` keys are wanted.
    pub(crate) fn restart(&mut self, keys: usize) {
        self.ahead_bytes = keys.saturating_mul(FIRST_READ_BYTES);
    }

    /// Returns the page at the start of `range`, and reads nothing beyond its end.
    pub(crate) fn page(&mut self, run: &Run, range: Range<u64>, access: Access) -> io::Result<Page> {
        let cache = run.cache.as_ref();
        if self.buffered(range.start).is_empty()
            && let Some(page) = cache.and_then(|cache| cache.get(range.start))
        {
            return Ok(page);
        }
        self.require(run, &range, HEADER_BYTES)?;
        let page_bytes = Page::size_from(self.buffered(range.start));
        self.require(run, &range, page_bytes)?;
        let bytes = self.buffer.slice_ref(&self.buffered(range.start)[..page_bytes]);
        let page = Page::new(bytes, range.start).ok_or_else(|| run.storage.report_damage())?;
        if let (Some(cache), Access::Search) = (cache, access) {
            cache.insert(page.detached());
        }
        Ok(page)
    }

    /// Reads the beginning of `range` if that is possible without waiting, and returns whether it was.
    pub(crate) fn try_read(&mut self, run: &Run, range: &Range<u64>) -> bool {
        let mut buffer = self.allocate(range, 0);
        let is_read = run.storage.try_read(range.start, &mut buffer);
        if is_read {
            self.keep(range.start, buffer);
        }
        is_read
    }

    fn buffered(&self, offset: u64) -> &[u8] {
        offset.checked_sub(self.buffer_offset).and_then(|start| self.buffer.get(start as usize..)).unwrap_or_default()
    }

    /// Ensures that the buffer has the first `bytes` bytes of `range`.
    fn require(&mut self, run: &Run, range: &Range<u64>, bytes: usize) -> io::Result<()> {
        if bytes as u64 > range.end.saturating_sub(range.start) {
            return Err(run.storage.report_damage());
        }
        let kept = self.buffered(range.start);
        if kept.len() < bytes {
            let mut buffer = self.allocate(range, bytes);
            let (start, rest) = buffer.split_at_mut(kept.len());
            start.copy_from_slice(kept);
            run.storage.read(range.start + kept.len() as u64, rest)?;
            self.keep(range.start, buffer);
        }
        Ok(())
    }

    fn allocate(&self, range: &Range<u64>, bytes_min: usize) -> Vec<u8> {
        let wanted = self.ahead_bytes.min(self.ahead_bytes_max).max(bytes_min);
        vec![0; (range.end - range.start).min(wanted as u64) as usize]
    }

    fn keep(&mut self, offset: u64, buffer: Vec<u8>) {
        self.read_bytes += buffer.len().saturating_sub(self.buffered(offset).len()) as u64;
        self.ahead_bytes = self.ahead_bytes.saturating_mul(2);
        self.buffer = buffer.into();
        self.buffer_offset = offset;
    }
}
