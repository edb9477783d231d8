//! Supplies the Parquet library with the bytes of a file.
//!
//! The library reads page by page, which would take several requests per page from an object store. An object is
//! therefore fetched in *windows*, each within the chunk of a selected column. The first access to a row group fetches a
//! window of all its selected columns at once.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use parquet::arrow::ProjectionMask;
use parquet::errors::ParquetError;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::{ChunkReader, Length};
use weir_storage::{FileReader, concurrently};
use weir_types::{Error, Result};

const CACHE_BYTES: u64 = 32 << 20;
const CACHE_WINDOWS: usize = 4096;
/// The size of a read whose needed length is unknown, such as that of the footer.
const GUESSED_BYTES: u64 = 64 << 10;
/// The size of one read of a page header.
const HEADER_BYTES: u64 = 1 << 10;

/// A Parquet file. Clones share the fetched bytes.
#[derive(Clone)]
pub struct ParquetInput {
    file: FileReader,
    cache: Arc<Mutex<WindowCache>>,
}

#[derive(Default)]
struct WindowCache {
    /// The start and the bytes of each window, oldest first.
    windows: VecDeque<(u64, Bytes)>,
    bytes: u64,
    window_bytes: u64,
    /// The end and the row group of each selected column chunk, by its start.
    chunks: BTreeMap<u64, (u64, usize)>,
    /// The selected chunks of each row group, until the group is first accessed.
    untouched: Vec<Vec<Range<u64>>>,
}

impl ParquetInput {
    /// Fetches the end of an object, which usually has the whole footer.
    ///
    /// # Errors
    /// The error of the storage.
    pub fn new(file: &FileReader) -> Result<Self> {
        let mut cache = WindowCache::default();
        if !file.location().is_local() {
            let start = file.info().bytes.saturating_sub(GUESSED_BYTES);
            cache.insert(start, file.read_range(start..u64::MAX)?);
        }
        Ok(Self { file: file.clone(), cache: Arc::new(Mutex::new(cache)) })
    }

    /// Announces which columns of which row groups will be read.
    pub fn select(&self, groups: &[RowGroupMetaData], columns: &ProjectionMask) {
        if self.file.location().is_local() {
            return;
        }
        let mut cache = self.cache.lock();
        cache.chunks.clear();
        cache.untouched.clear();
        for (index, group) in groups.iter().enumerate() {
            let leaves = (0..group.num_columns()).filter(|leaf| columns.leaf_included(*leaf));
            let chunks: Vec<_> = leaves
                .map(|leaf| group.column(leaf).byte_range())
                .map(|(start, length)| start..start + length)
                .collect();
            cache.window_bytes = CACHE_BYTES / 2 / chunks.len().max(2) as u64;
            cache.chunks.extend(chunks.iter().map(|chunk| (chunk.start, (chunk.end, index))));
            cache.untouched.push(chunks);
        }
    }

    /// Returns up to `length` bytes at `start`. The result is empty only at the end of the file.
    fn read_some(&self, start: u64, length: u64) -> Result<Bytes> {
        let mut wanted = start..start.saturating_add(length);
        if self.file.location().is_local() {
            return self.file.read_range(wanted);
        }
        let mut cache = self.cache.lock();
        if let Some(bytes) = cache.get(start, length) {
            return Ok(bytes);
        }
        let mut ranges = Vec::new();
        if let Some((_, &(end, group))) = cache.chunks.range(..=start).next_back().filter(|(_, (end, _))| start < *end)
        {
            let size = cache.window_bytes;
            wanted.end = end.min(wanted.end.max(start + size));
            let others =
                std::mem::take(&mut cache.untouched[group]).into_iter().filter(|chunk| !chunk.contains(&start));
            ranges.extend(others.map(|chunk| chunk.start..chunk.end.min(chunk.start + size)));
        }
        ranges.push(wanted);
        for (range, bytes) in ranges.iter().zip(concurrently(&ranges, |range| self.file.read_range(range.clone()))) {
            cache.insert(range.start, bytes?);
        }
        Ok(cache.get(start, length).unwrap_or_default())
    }
}

impl WindowCache {
    fn get(&self, start: u64, length: u64) -> Option<Bytes> {
        self.windows.iter().rev().find_map(|(first, bytes)| {
            let offset = start.checked_sub(*first).filter(|offset| *offset < bytes.len() as u64)?;
            Some(bytes.slice(offset as usize..bytes.len().min(offset.saturating_add(length) as usize)))
        })
    }

    fn insert(&mut self, start: u64, bytes: Bytes) {
        self.bytes += bytes.len() as u64;
        while (self.bytes > CACHE_BYTES || self.windows.len() >= CACHE_WINDOWS)
            && let Some((_, evicted)) = self.windows.pop_front()
        {
            self.bytes -= evicted.len() as u64;
        }
        self.windows.push_back((start, bytes));
    }
}

impl Length for ParquetInput {
    fn len(&self) -> u64 {
        self.file.info().bytes
    }
}

impl ChunkReader for ParquetInput {
    type T = InputCursor;

    fn get_read(&self, start: u64) -> Result<InputCursor, ParquetError> {
        let buffer = self.read_some(start, HEADER_BYTES).map_err(external)?;
        Ok(InputCursor { input: self.clone(), position: start, buffer })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let mut all = Vec::new();
        while all.len() < length {
            let piece = self.read_some(start + all.len() as u64, (length - all.len()) as u64).map_err(external)?;
            if piece.len() == length {
                return Ok(piece);
            }
            if piece.is_empty() {
                return Err(ParquetError::EOF(format!("the file ends within the {length} bytes at offset {start}")));
            }
            all.extend_from_slice(&piece);
        }
        Ok(all.into())
    }
}

fn external(error: Error) -> ParquetError {
    ParquetError::External(Box::new(error))
}

/// Reads a [`ParquetInput`] sequentially.
pub struct InputCursor {
    input: ParquetInput,
    position: u64,
    /// The bytes from `position` on.
    buffer: Bytes,
}

impl Read for InputCursor {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() {
            self.buffer = self.input.read_some(self.position, GUESSED_BYTES).map_err(io::Error::other)?;
        }
        let count = out.len().min(self.buffer.len());
        self.buffer.copy_to_slice(&mut out[..count]);
        self.position += count as u64;
        Ok(count)
    }
}
