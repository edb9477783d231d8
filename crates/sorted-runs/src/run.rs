//! A run, and the interface to the file that has its pages.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use crate::cache::CachedPages;
use crate::filter::{Filter, KeyHash};
use crate::index::Index;

/// The file of a run.
pub trait Storage: Debug + Send + Sync {
    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// If they cannot be read.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Like [`Storage::read`], but returns false instead of waiting for the disk. It may then start to fetch the bytes.
    fn try_read(&self, _offset: u64, _buffer: &mut [u8]) -> bool {
        false
    }

    /// Records that the file differs from the data that was written, and returns the error for that.
    fn report_damage(&self) -> io::Error;

    /// Returns whether a read has found that the file is damaged or missing.
    fn is_damaged(&self) -> bool;
}

/// An open run. Its clones share the file.
#[derive(Clone, Debug)]
pub struct Run {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) index: Index,
    pub(crate) filter: Filter,
    /// `None` if the run relies on the cache of the operating system.
    pub(crate) cache: Option<CachedPages>,
    pub(crate) tag: u32,
    pub(crate) size_bytes: u64,
}

impl Run {
    /// Returns the [tag](crate::RunOptions::tag) with which the run was written.
    pub fn tag(&self) -> u32 {
        self.tag
    }

    /// Returns the number of entries.
    pub fn entry_count(&self) -> u64 {
        self.index.end().rank
    }

    /// Returns the size of the file.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Returns the memory of the index and the filter.
    pub fn memory_bytes(&self) -> usize {
        self.index.size_bytes() + self.filter.size_bytes()
    }

    /// Returns whether a read has found that the file is damaged or missing.
    pub fn is_damaged(&self) -> bool {
        self.storage.is_damaged()
    }

    /// Returns the Bloom filter of the keys.
    pub fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Returns false only if no entry has the key. This reads no page.
    #[inline]
    pub fn may_contain(&self, hash: KeyHash) -> bool {
        self.filter.may_contain(hash)
    }

    /// Returns the same run without the memory that only searches need, for a reader of all entries.
    #[must_use]
    pub fn without_index(&self) -> Self {
        Self {
            storage: Arc::clone(&self.storage),
            index: self.index.joined(usize::MAX),
            filter: Filter::default(),
            cache: self.cache.clone(),
            ..*self
        }
    }
}
