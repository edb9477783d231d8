//! The runs of an [entry store](super::entries): records in the order of their keys, with a sparse index in memory.
//!
//! ```text
//! block   length: 4 bytes, CRC-32C: 4 bytes, records
//! record  length, key, stamp · 2 + has a value, [length, value]
//! ```

use std::ops::Range;
use std::sync::Arc;

use crc32c::crc32c;
use weir_types::{Code, Error, Result};

use super::blocks::{Blocks, TRANSFER_BYTES};
use super::disk::{SpillDisk, SpillFile};
use super::run::{RunFile, Stamp};
use crate::tables::varint::{Reader, put};

/// The size at which a block is closed.
const BLOCK_BYTES: usize = 2048;
/// The memory of an indexed block, without its first key.
const INDEXED_BLOCK_BYTES: usize = 40;

/// An entry as of one flush.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) key: &'a [u8],
    pub(super) stamp: Stamp,
    /// `None` is a tombstone.
    pub(super) value: Option<&'a [u8]>,
}

impl<'a> Record<'a> {
    fn read(bytes: &mut Reader<'a>) -> Option<Self> {
        let key = bytes.counted()?;
        let flags = bytes.number()?;
        let value = if flags & 1 == 1 { Some(bytes.counted()?) } else { None };
        Some(Self { key, stamp: Stamp(flags >> 1), value })
    }
}

/// A run with its index.
#[derive(Debug)]
pub(super) struct EntryRun {
    pub(super) file: Arc<RunFile>,
    /// The first key and the offset of some blocks, starting with the first.
    index: Vec<(Box<[u8]>, u64)>,
    pub(super) index_bytes: usize,
}

impl EntryRun {
    /// Returns a cursor at the first record whose key is not less than `key`.
    pub(super) fn seek(&self, key: &[u8]) -> Result<Cursor> {
        let next = self.index.partition_point(|(first, _)| **first <= *key);
        let start = next.checked_sub(1).map_or(0, |block| self.index[block].1);
        let mut cursor = Cursor::open(&self.file, start, 2 * BLOCK_BYTES)?;
        while cursor.record().is_some_and(|record| record.key < key) {
            cursor.advance()?;
        }
        Ok(cursor)
    }
}

/// Tests whether some runs have records for key hashes, which must be ascending.
#[derive(Debug, Default)]
pub(super) struct HashProbe {
    /// Each run with a lower bound on its hashes from the last tested one on, or `None` if it has no more.
    runs: Vec<(Arc<EntryRun>, Option<u64>)>,
}

impl HashProbe {
    pub(super) fn new(runs: impl Iterator<Item = Arc<EntryRun>>) -> Self {
        Self { runs: runs.map(|run| (run, Some(0))).collect() }
    }

    pub(super) fn has(&mut self, hash: u64) -> Result<bool> {
        for (run, next) in self.runs.iter_mut().filter(|(_, next)| next.is_some_and(|next| next <= hash)) {
            let cursor = run.seek(&hash.to_be_bytes())?;
            *next = cursor.record().and_then(|record| record.key.first_chunk()).copied().map(u64::from_be_bytes);
            if *next == Some(hash) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A sequential reader of a run.
pub(super) struct Cursor {
    blocks: Blocks,
    /// The part of the current block that starts with the current record. It is empty only at the end.
    rest: Range<usize>,
}

impl Cursor {
    /// Returns a cursor for reading a whole run.
    pub(super) fn at_start(file: &Arc<RunFile>) -> Result<Self> {
        Self::open(file, 0, TRANSFER_BYTES)
    }

    fn open(file: &Arc<RunFile>, start: u64, ahead: usize) -> Result<Self> {
        let mut blocks = Blocks::new(file, start..file.entries_end, ahead);
        let rest = blocks.next()?.unwrap_or_default();
        Ok(Self { blocks, rest })
    }

    pub(super) fn record(&self) -> Option<Record<'_>> {
        Record::read(&mut Reader(self.blocks.bytes(self.rest.clone())))
    }

    fn advance(&mut self) -> Result<()> {
        let mut bytes = Reader(self.blocks.bytes(self.rest.clone()));
        Record::read(&mut bytes).ok_or_else(|| self.blocks.damaged())?;
        self.rest.start = self.rest.end - bytes.0.len();
        if self.rest.is_empty() {
            self.rest = self.blocks.next()?.unwrap_or_default();
        }
        Ok(())
    }
}

/// Calls `show` with the newest record of each key, for as long as keys start with `prefix`. `cursors` has the oldest run
/// first.
pub(super) fn visit(
    mut cursors: Vec<Cursor>,
    prefix: &[u8],
    mut show: impl FnMut(Record<'_>) -> Result<()>,
) -> Result<()> {
    let mut key = Vec::new();
    loop {
        let newest = cursors.iter().rev().filter_map(Cursor::record).min_by_key(|record| record.key);
        let Some(record) = newest.filter(|record| record.key.starts_with(prefix)) else { return Ok(()) };
        key.clear();
        key.extend_from_slice(record.key);
        show(record)?;
        for cursor in &mut cursors {
            if cursor.record().is_some_and(|record| record.key == key) {
                cursor.advance()?;
            }
        }
    }
}

/// Writes records, which must be in the order of their keys.
pub(super) struct EntryRunWriter {
    file: SpillFile,
    /// The completed blocks that have not been written yet.
    buffer: Vec<u8>,
    block: Vec<u8>,
    blocks: usize,
    /// The number of blocks per indexed one. It doubles whenever the index exceeds its limit.
    stride: usize,
    index: Vec<(Box<[u8]>, u64)>,
    index_bytes: usize,
    index_bytes_max: usize,
    newest: Stamp,
}

impl EntryRunWriter {
    pub(super) fn new(disk: &Arc<SpillDisk>, index_bytes_max: usize) -> Result<Self> {
        Ok(Self {
            file: disk.create()?,
            buffer: Vec::new(),
            block: Vec::new(),
            blocks: 0,
            stride: 1,
            index: Vec::new(),
            index_bytes: 0,
            index_bytes_max,
            newest: Stamp::default(),
        })
    }

    pub(super) fn push(&mut self, record: Record<'_>) -> Result<()> {
        if self.block.is_empty() && self.blocks.is_multiple_of(self.stride) {
            self.index_block(record.key);
        }
        put(&mut self.block, record.key.len() as u64);
        self.block.extend_from_slice(record.key);
        put(&mut self.block, record.stamp.0 << 1 | u64::from(record.value.is_some()));
        if let Some(value) = record.value {
            put(&mut self.block, value.len() as u64);
            self.block.extend_from_slice(value);
        }
        self.newest = self.newest.max(record.stamp);
        if self.block.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    fn index_block(&mut self, first_key: &[u8]) {
        self.index.push((first_key.into(), self.file.len() + self.buffer.len() as u64));
        self.index_bytes += INDEXED_BLOCK_BYTES + first_key.len();
        if self.index_bytes > self.index_bytes_max && self.index.len() > 1 {
            self.index = std::mem::take(&mut self.index).into_iter().step_by(2).collect();
            self.index_bytes = self.index.iter().map(|(key, _)| INDEXED_BLOCK_BYTES + key.len()).sum();
            self.stride = self.stride.saturating_mul(2);
        }
    }

    fn end_block(&mut self) -> Result<()> {
        let length = u32::try_from(self.block.len())
            .map_err(|_| Error::new(Code::ResourceExhausted, "an entry of a view exceeds 4 GiB"))?;
        self.buffer.extend_from_slice(&length.to_le_bytes());
        self.buffer.extend_from_slice(&crc32c(&self.block).to_le_bytes());
        self.buffer.append(&mut self.block);
        self.blocks += 1;
        if self.buffer.len() >= TRANSFER_BYTES {
            self.file.append(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Returns the run, or `None` if it has no records.
    pub(super) fn finish(mut self) -> Result<Option<Arc<EntryRun>>> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        if self.blocks == 0 {
            return Ok(None);
        }
        self.file.append(&self.buffer)?;
        let Self { file, index, index_bytes, newest, .. } = self;
        let file = Arc::new(RunFile { entries_end: file.len(), file, newest });
        Ok(Some(Arc::new(EntryRun { file, index, index_bytes })))
    }
}
