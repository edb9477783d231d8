//! A run in a named file, which has its index and its filter so that another process can open it.
//!
//! ```text
//! file    = page… index filter trailer
//! index   = (end:u64 end_rank:u64 head:u64 continues:u8 length:u8 tail)…    one for each span
//! filter  = u64…
//! trailer = pages_bytes:u64 index_bytes:u64 tag:u32 filter_words:u32 magic:u32 crc32c:u32
//! ```
//!
//! Numbers are little-endian, and the trailer's checksum covers everything after the pages. Damage is an error of the kind
//! `InvalidData`, and deletes the file.

use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut};

use crate::cache::{Cache, CachedPages, RunId};
use crate::filter::{Filter, KeyHash};
use crate::index::Index;
use crate::page::Entry;
use crate::run::{Run, Storage};
use crate::writer::{Geometry, RunWriter};

/// The mark of this version of the format.
const MAGIC: u32 = u32::from_le_bytes(*b"WSR2");
const TRAILER_BYTES: usize = 32;
const GEOMETRY: Geometry = Geometry { page_bytes: 4096, indexed_key_bytes: 64, index_bytes_max: usize::MAX };

/// The properties of a new run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// A number by which the owner recognises the meaning of the entries.
    pub tag: u32,
    /// Whether the run has a Bloom filter of its keys, which takes 13 bits of memory for each entry.
    pub has_filter: bool,
}

/// The writer of a file that [`Run::open`] reads.
pub(crate) struct FileWriter<W> {
    run: RunWriter<W>,
    options: RunOptions,
}

impl<W: Write> FileWriter<W> {
    /// Begins a file. The expected number of entries only determines the size of the filter.
    pub(crate) fn new(output: W, options: RunOptions, expected_entries: u64) -> Self {
        let filter = options.has_filter.then(|| Filter::with_capacity(expected_entries as usize, usize::MAX));
        Self { run: RunWriter::new(output, GEOMETRY, filter.unwrap_or_default()), options }
    }

    pub(crate) fn push(&mut self, entry: Entry<'_>) -> io::Result<()> {
        if self.options.has_filter {
            self.run.add_to_filter(KeyHash::of(entry.key));
        }
        self.run.push(entry)
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        let (mut output, index, filter) = self.run.into_parts()?;
        let mut footer = Vec::new();
        index.encode(&mut footer);
        let index_bytes = footer.len() as u64;
        filter.words.iter().for_each(|word| footer.put_u64_le(*word));
        footer.put_u64_le(index.end().offset);
        footer.put_u64_le(index_bytes);
        footer.put_u32_le(self.options.tag);
        footer.put_u32_le(filter.words.len() as u32);
        footer.put_u32_le(MAGIC);
        footer.put_u32_le(crc32c::crc32c(&footer));
        output.write_all(&footer)?;
        output.flush()
    }
}

impl Run {
    /// Opens the output of a [`crate::Sorter`], and reads its index and its filter. The file must exist for as long as it is
    /// read, because the cache may close it at any time.
    ///
    /// # Errors
    /// `InvalidData` if the file is damaged or has another format, and any error of the file system.
    pub fn open(path: &Path, cache: &Arc<Cache>) -> io::Result<Self> {
        let id = cache.new_id();
        let file =
            NamedFile { id, path: path.to_owned(), cache: Arc::clone(cache), is_damaged: AtomicBool::new(false) };
        let size_bytes = cache.file(id, path)?.metadata()?.len();
        let trailer_start = size_bytes.checked_sub(TRAILER_BYTES as u64).ok_or_else(|| file.report_damage())?;
        let mut trailer = [0; TRAILER_BYTES];
        file.read(trailer_start, &mut trailer)?;
        let mut fields = &trailer[..];
        let pages_bytes = fields.get_u64_le();
        let index_bytes = fields.get_u64_le();
        let tag = fields.get_u32_le();
        let footer_bytes = trailer_start.checked_sub(pages_bytes).ok_or_else(|| file.report_damage())?;
        let filter_words = u64::from(fields.get_u32_le());
        // The lengths must agree before they are trusted with an allocation.
        if fields.get_u32_le() != MAGIC || footer_bytes.checked_sub(index_bytes) != Some(filter_words * 8) {
            return Err(file.report_damage());
        }
        let mut footer = vec![0; footer_bytes as usize];
        file.read(pages_bytes, &mut footer)?;
        if crc32c::crc32c_append(crc32c::crc32c(&footer), &trailer[..TRAILER_BYTES - 4]) != fields.get_u32_le() {
            return Err(file.report_damage());
        }
        let (index, filter) = footer.split_at(index_bytes as usize);
        let index = Index::decode(index, GEOMETRY.indexed_key_bytes).filter(|index| index.end().offset == pages_bytes);
        let index = index.ok_or_else(|| file.report_damage())?;
        let words = filter.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        let filter = Filter { words, key_count: index.end().rank as usize };
        let cache = Some(CachedPages::new(cache, id));
        Ok(Self { storage: Arc::new(file), index, filter, cache, tag, size_bytes })
    }
}

/// A file whose descriptor is in the cache.
#[derive(Debug)]
struct NamedFile {
    id: RunId,
    path: PathBuf,
    cache: Arc<Cache>,
    is_damaged: AtomicBool,
}

impl Storage for NamedFile {
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        match self.cache.file(self.id, &self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(self.report_damage()),
            opened => opened?.read_exact_at(buffer, offset).map_err(|_| self.report_damage()),
        }
    }

    /// Deletes the file, so that it is not opened again.
    fn report_damage(&self) -> io::Error {
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            let _absent = std::fs::remove_file(&self.path);
        }
        io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", self.path.display()))
    }

    fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }
}

impl Drop for NamedFile {
    fn drop(&mut self) {
        self.cache.close(self.id);
    }
}
