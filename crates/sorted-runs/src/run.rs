//! The file of a run, and the sparse index that finds its pages.
//!
//! ```text
//! file    = page… index filter trailer
//! index   = (end:u64 end_rank:u64 crc32c:u32 length:u8 last_key)…    one for each page
//! filter  = u64…
//! trailer = pages_bytes:u64 index_bytes:u64 tag:u32 filter_words:u32 magic:u32 crc32c:u32
//! ```
//!
//! Numbers are little-endian, and the trailer's checksum covers everything after the pages. The index and the filter stay in
//! memory. The index has only the beginning of a long key, and a search reads pages where that does not decide.

use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Buf;

use crate::cache::{Cache, RunId};
use crate::filter::{Filter, KeyHash};
use crate::page::Page;

/// The mark of this version of the format.
pub(crate) const MAGIC: u32 = u32::from_le_bytes(*b"WSR1");
/// The length at which the index truncates a key.
pub(crate) const INDEXED_KEY_BYTES_MAX: usize = 64;
const TRAILER_BYTES: usize = 32;

/// The index entry of a page.
#[derive(Debug)]
struct PageInfo {
    end: u64,
    /// The number of entries in this page and all earlier ones.
    end_rank: u64,
    checksum: u32,
    /// The place of the page's last key, or of its beginning, in [`Run::last_keys`].
    last_key: Range<usize>,
}

/// The reason for reading a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Search,
    /// The page is not added to the cache, so that one scan cannot evict the pages of all searches.
    Scan,
}

/// An open run. Its file must exist for as long as it is read, because the cache may close it at any time.
#[derive(Debug)]
pub struct Run {
    id: RunId,
    path: PathBuf,
    cache: Arc<Cache>,
    tag: u32,
    size_bytes: u64,
    pages: Vec<PageInfo>,
    last_keys: Vec<u8>,
    filter: Filter,
    is_damaged: AtomicBool,
}

impl Run {
    /// Opens a run, and reads its index and its filter.
    ///
    /// # Errors
    /// `InvalidData` if the file is damaged or has another format, and any error of the file system.
    pub fn open(path: &Path, cache: &Arc<Cache>) -> io::Result<Self> {
        let mut run = Self {
            id: cache.new_id(),
            path: path.to_owned(),
            cache: Arc::clone(cache),
            tag: 0,
            size_bytes: 0,
            pages: Vec::new(),
            last_keys: Vec::new(),
            filter: Filter::default(),
            is_damaged: AtomicBool::new(false),
        };
        run.read_footer()?;
        Ok(run)
    }

    fn read_footer(&mut self) -> io::Result<()> {
        let file = self.cache.file(self.id, &self.path)?;
        self.size_bytes = file.metadata()?.len();
        let trailer_start = self.size_bytes.checked_sub(TRAILER_BYTES as u64).ok_or_else(|| self.damage())?;
        let mut trailer = [0; TRAILER_BYTES];
        file.read_exact_at(&mut trailer, trailer_start)?;
        let mut fields = &trailer[..];
        let pages_bytes = fields.get_u64_le();
        let index_bytes = fields.get_u64_le();
        self.tag = fields.get_u32_le();
        let footer_bytes = trailer_start.checked_sub(pages_bytes).ok_or_else(|| self.damage())?;
        let filter_words = u64::from(fields.get_u32_le());
        // The lengths must agree before they are trusted with an allocation.
        if fields.get_u32_le() != MAGIC || footer_bytes.checked_sub(index_bytes) != Some(filter_words * 8) {
            return Err(self.damage());
        }
        let mut footer = vec![0; footer_bytes as usize];
        file.read_exact_at(&mut footer, pages_bytes)?;
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&footer), &trailer[..TRAILER_BYTES - 4]);
        if checksum != fields.get_u32_le() {
            return Err(self.damage());
        }
        let (mut index, filter) = footer.split_at(index_bytes as usize);
        self.filter = Filter(filter.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect());
        while !index.is_empty() {
            self.read_page_info(&mut index, pages_bytes).ok_or_else(|| self.damage())?;
        }
        Ok(())
    }

    fn read_page_info(&mut self, index: &mut &[u8], pages_bytes: u64) -> Option<()> {
        let end = index.try_get_u64_le().ok()?;
        let end_rank = index.try_get_u64_le().ok()?;
        let checksum = index.try_get_u32_le().ok()?;
        let key_bytes = usize::from(index.try_get_u8().ok()?);
        let key_start = self.last_keys.len();
        self.last_keys.extend_from_slice(index.split_off(..key_bytes)?);
        let (start, start_rank) = self.start_of(self.pages.len());
        self.pages.push(PageInfo { end, end_rank, checksum, last_key: key_start..self.last_keys.len() });
        (start < end && end <= pages_bytes && start_rank < end_rank).then_some(())
    }

    /// Returns the tag with which the run was written.
    pub fn tag(&self) -> u32 {
        self.tag
    }

    /// Returns the number of entries.
    pub fn entry_count(&self) -> u64 {
        self.start_of(self.pages.len()).1
    }

    /// Returns the size of the file.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Returns whether a read has found that the file is damaged or missing.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Returns false only if no entry has the key. This reads no page.
    #[inline]
    pub fn may_contain(&self, hash: KeyHash) -> bool {
        self.filter.may_contain(hash)
    }

    pub(crate) fn page_count(&self) -> usize {
        self.pages.len()
    }

    /// Returns the offset of a page, and the number of entries before it.
    pub(crate) fn start_of(&self, page: usize) -> (u64, u64) {
        page.checked_sub(1).map_or((0, 0), |previous| (self.pages[previous].end, self.pages[previous].end_rank))
    }

    /// Returns the page that has the entry with this rank, or the number of pages.
    pub(crate) fn page_of_rank(&self, rank: u64) -> usize {
        self.pages.partition_point(|page| page.end_rank <= rank)
    }

    /// Returns the first page whose last key is not less than `key`, or the number of pages.
    pub(crate) fn page_of_key(&self, key: &[u8]) -> io::Result<usize> {
        let mut candidates = 0..self.pages.len();
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            let indexed = &self.last_keys[self.pages[middle].last_key.clone()];
            let is_below = if indexed.len() == INDEXED_KEY_BYTES_MAX && key.starts_with(indexed) {
                let page = self.page(middle, Access::Search)?;
                page.key(page.slot(page.entry_count() - 1)) < key
            } else {
                indexed < key
            };
            if is_below {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        Ok(candidates.start)
    }

    pub(crate) fn page(&self, number: usize, access: Access) -> io::Result<Arc<Page>> {
        if let Some(page) = self.cache.page((self.id, number)) {
            return Ok(page);
        }
        let page = Arc::new(self.read_page(number)?);
        if access == Access::Search {
            self.cache.insert_page((self.id, number), Arc::clone(&page));
        }
        Ok(page)
    }

    fn read_page(&self, number: usize) -> io::Result<Page> {
        let PageInfo { end, end_rank, checksum, .. } = self.pages[number];
        let (start, start_rank) = self.start_of(number);
        let file = match self.cache.file(self.id, &self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(self.damage()),
            opened => opened?,
        };
        let mut bytes = vec![0; (end - start) as usize];
        if file.read_exact_at(&mut bytes, start).is_err() || crc32c::crc32c(&bytes) != checksum {
            return Err(self.damage());
        }
        Page::new(bytes, (end_rank - start_rank) as usize).ok_or_else(|| self.damage())
    }

    /// Records that the run is damaged, deletes its file so that it is not opened again, and returns the error.
    fn damage(&self) -> io::Error {
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            let _absent = std::fs::remove_file(&self.path);
        }
        io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", self.path.display()))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.cache.close(self.id);
    }
}
