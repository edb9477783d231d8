//! The file format of a spilled run: entries in key-hash order, followed by the run's timers. Blocks are small enough
//! to be read for a single key.
//!
//! ```text
//! entry   hash: 8 bytes, stamp · 8 + has outlines · 4 + replaces · 2 + has a timer, [timer], [length, outlines],
//!         length, rows
//! ```
//!
//! Invariant: entries with the same hash are adjacent, with the newest first, and the entries of one eviction are in
//! row order.

use std::ops::Range;
use std::sync::Arc;

use weir_types::Result;
use weir_types::key_range::KeyRange;

use super::blocks::{BlockWriter, Blocks, TRANSFER_BYTES, spans};
use super::disk::{SpillDisk, SpillFile};
use super::filter::{Filter, false_positives};
use super::timers::{Timer, Timers};
use crate::tables::varint::{Reader, put, put_signed};

/// The size at which a block is closed.
const BLOCK_BYTES: usize = 512;
/// The approximate size of an entry, excluding its rows.
pub(super) const ENTRY_BYTES: usize = 12;
/// The number of bytes that cost as much as one extra read: a page, which is the smallest unit of disk I/O.
const BYTES_AS_DEAR_AS_A_READ: f64 = 4096.0;

/// The time of an eviction, in milliseconds since an arbitrary origin. It increases strictly from run to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp(pub(super) u64);

/// The state of the keys with one hash, as of one eviction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) hash: u64,
    pub(super) stamp: Stamp,
    /// Whether this entry replaces older entries of the hash.
    pub(super) replaces: bool,
    /// The time at which the operator must process the key again, if any.
    pub(super) due_ms: Option<i64>,
    /// The encoded rows; see [`super::rows`]. Empty if the key has been deleted, or has only items.
    pub(super) rows: &'a [u8],
    /// The encoded outlines of the tables in which the key is spilled by [item](super::items).
    pub(super) outlines: &'a [u8],
}

impl<'a> Entry<'a> {
    #[inline]
    fn read(bytes: &mut Reader<'a>) -> Option<Self> {
        let hash = bytes.word()?;
        let flags = bytes.number()?;
        let due_ms = if flags & 1 == 1 { Some(bytes.signed()?) } else { None };
        let outlines = if flags & 4 == 4 { bytes.counted()? } else { &[] };
        let rows = bytes.counted()?;
        Some(Self { hash, stamp: Stamp(flags >> 3), replaces: flags & 2 == 2, due_ms, rows, outlines })
    }

    /// Returns whether the entry records only that the key has been deleted.
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.outlines.is_empty()
    }

    /// Returns the approximate size of the entry in a run.
    pub(super) fn bytes(&self) -> u64 {
        (ENTRY_BYTES + self.rows.len() + self.outlines.len()) as u64
    }
}

/// The immutable part of a run, which is shared with merges and snapshots.
#[derive(Debug)]
pub(super) struct RunFile {
    pub(super) file: SpillFile,
    /// The offset at which the entries end and the timers begin.
    pub(super) entries_end: u64,
    /// The stamp of the newest entry.
    pub(super) newest: Stamp,
}

/// A run with its in-memory Bloom filter and index.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) file: Arc<RunFile>,
    pub(super) filter: Filter,
    /// A sparse index of (first hash, offset), for blocks that start with the first entry of a hash.
    index: Vec<(u64, u64)>,
    pub(super) timers: Timers,
    /// The number of distinct hashes.
    pub(super) keys: usize,
    /// The total row size of the largest hash, in bytes.
    pub(super) largest_key_bytes: u64,
    /// The stamp of the oldest entry that has rows and no timer.
    pub(super) oldest: Option<Stamp>,
    /// The merge level, which is never higher than that of an older run.
    pub(super) level: u32,
}

impl Run {
    /// Calls `show` for the entries of the ascending `hashes` until it returns false. Returns the number of bytes read.
    pub(super) fn find(&self, hashes: &[u64], show: &mut dyn FnMut(Entry<'_>) -> bool) -> Result<u64> {
        let mut blocks = Blocks::new(&self.file, 0..0, TRANSFER_BYTES);
        blocks.read_spans(spans(&self.index, self.file.entries_end, hashes), |blocks, mut wanted| {
            while let Some(block) = blocks.next()? {
                let mut bytes = Reader(blocks.bytes(block));
                while !bytes.0.is_empty() {
                    let entry = Entry::read(&mut bytes).ok_or_else(|| blocks.damaged())?;
                    wanted = &wanted[wanted.iter().take_while(|hash| **hash < entry.hash).count()..];
                    match wanted.first() {
                        None => return Ok(true),
                        Some(hash) if *hash == entry.hash && !show(entry) => return Ok(false),
                        Some(_) => {}
                    }
                }
            }
            Ok(true)
        })
    }

    /// Returns a scan of the part of the run that can contain entries of `hash`.
    pub(super) fn scan_around(&self, hash: u64) -> Option<Scan> {
        let (span, _) = spans(&self.index, self.file.entries_end, &[hash]).pop()?;
        Some(Scan::new(&self.file, span))
    }

    /// Returns the memory that the filter and the index use, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.filter.bytes() + size_of_val(self.index.as_slice())
    }

    /// Returns the fraction of lookups of absent keys that cause a disk read.
    pub(super) fn false_positives(&self) -> f64 {
        false_positives(self.filter.bytes(), self.keys)
    }

    /// Returns the ways to save memory, each with its cost in extra reads per lookup and byte saved. `found` is the
    /// fraction of lookups whose key is in this run.
    pub(super) fn savings(&self, found: f64) -> impl Iterator<Item = (Saving, f64)> {
        let span = self.file.entries_end as f64 / self.index.len().max(1) as f64 / BYTES_AS_DEAR_AS_A_READ;
        let halved = self.filter.bytes_if_halved(self.keys);
        let mistaken = false_positives(halved, self.keys) - self.false_positives();
        let filter = (Saving::Filter, mistaken * (1.0 + span), self.filter.bytes() - halved);
        let thinned = self.index.len() / 2 * size_of::<(u64, u64)>();
        let index = (Saving::Index, (found + self.false_positives()) * span, thinned);
        let possible = [filter, index].into_iter().filter(|(.., bytes)| *bytes > 0);
        possible.map(|(saving, reads, bytes)| (saving, reads / bytes as f64))
    }

    /// Reduces the run's memory use at the cost of more disk reads.
    pub(super) fn save(&mut self, saving: Saving) {
        match saving {
            Saving::Filter => self.filter.halve(self.keys),
            Saving::Index => self.index = self.index.iter().copied().step_by(2).collect(),
        }
    }
}

/// The in-memory structure of a run that is halved to save memory.
#[derive(Clone, Copy, Debug)]
pub(super) enum Saving {
    Filter,
    Index,
}

/// A sequential reader of the entries in a part of a run.
#[derive(Debug)]
pub(super) struct Scan {
    blocks: Blocks,
    /// The unread part of the current block.
    block: Range<usize>,
}

impl Scan {
    pub(super) fn new(file: &Arc<RunFile>, span: Range<u64>) -> Self {
        Self { blocks: Blocks::new(file, span, TRANSFER_BYTES), block: 0..0 }
    }

    /// Returns the hash of the entry that [`Scan::take`] returns next, or `None` at the end.
    #[inline]
    pub(super) fn peek(&mut self) -> Result<Option<u64>> {
        if self.block.is_empty() {
            let Some(block) = self.blocks.next()? else { return Ok(None) };
            self.block = block;
        }
        Ok(Reader(self.blocks.bytes(self.block.clone())).word())
    }

    #[inline]
    pub(super) fn take(&mut self) -> Result<Entry<'_>> {
        let mut bytes = Reader(self.blocks.bytes(self.block.clone()));
        let entry = Entry::read(&mut bytes).ok_or_else(|| self.blocks.damaged())?;
        self.block.start = self.block.end - bytes.0.len();
        Ok(entry)
    }
}

/// Upper bounds on the keys and bytes of a run, known before it is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    pub(super) keys: usize,
    pub(super) bytes: u64,
    /// The memory limit for the filter and the index.
    pub(super) memory: usize,
}

/// Writes a run: entries, then timers.
pub(super) struct RunWriter {
    blocks: BlockWriter,
    /// Whether the open block starts in the middle of a hash's entries.
    continues: bool,
    filter: Filter,
    index: Vec<(u64, u64)>,
    /// The minimum distance between indexed blocks, in bytes.
    stride: u64,
    last: Option<u64>,
    keys: usize,
    /// The total size of the current hash's rows so far.
    key_bytes: u64,
    largest_key_bytes: u64,
    oldest: Option<Stamp>,
    newest: Stamp,
}

impl RunWriter {
    pub(super) fn new(disk: &Arc<SpillDisk>, range: KeyRange, expected: Expected) -> Result<Self> {
        Ok(Self {
            blocks: BlockWriter::new(disk, BLOCK_BYTES)?,
            continues: false,
            filter: Filter::new(range, expected.keys, expected.memory),
            index: Vec::new(),
            stride: expected.bytes / (expected.memory / size_of::<(u64, u64)>()).max(1) as u64,
            last: None,
            keys: 0,
            key_bytes: 0,
            largest_key_bytes: 0,
            oldest: None,
            newest: Stamp::default(),
        })
    }

    pub(super) fn push(&mut self, entry: Entry<'_>) -> Result<()> {
        let is_new = self.last.replace(entry.hash) != Some(entry.hash);
        if is_new {
            self.filter.insert(entry.hash);
            self.keys += 1;
            self.key_bytes = 0;
            // Give large keys their own blocks, so that looking up a small key does not read a large one.
            if self.continues || entry.rows.len() > BLOCK_BYTES {
                self.blocks.end_block()?;
            }
        }
        if !self.blocks.is_in_block() {
            let offset = self.blocks.offset();
            if is_new && self.index.last().is_none_or(|(_, last)| offset - last >= self.stride) {
                self.index.push((entry.hash, offset));
            }
            self.continues = !is_new;
        }
        self.key_bytes += entry.rows.len() as u64;
        self.largest_key_bytes = self.largest_key_bytes.max(self.key_bytes);
        self.newest = self.newest.max(entry.stamp);
        if entry.due_ms.is_none() && !entry.is_empty() {
            self.oldest = Some(self.oldest.map_or(entry.stamp, |oldest| oldest.min(entry.stamp)));
        }
        self.blocks.add(|block| {
            block.extend_from_slice(&entry.hash.to_le_bytes());
            let has_outlines = !entry.outlines.is_empty();
            let flags =
                u64::from(has_outlines) << 2 | u64::from(entry.replaces) << 1 | u64::from(entry.due_ms.is_some());
            put(block, entry.stamp.0 << 3 | flags);
            entry.due_ms.into_iter().for_each(|due_ms| put_signed(block, due_ms));
            if has_outlines {
                put(block, entry.outlines.len() as u64);
                block.extend_from_slice(entry.outlines);
            }
            put(block, entry.rows.len() as u64);
            block.extend_from_slice(entry.rows);
        })
    }

    /// Appends the timers, which must be in ascending order, and finishes the run. Returns `None` if it has no entries.
    pub(super) fn finish(
        mut self,
        level: u32,
        mut timers: impl FnMut() -> Result<Option<Timer>>,
    ) -> Result<Option<Run>> {
        if self.keys == 0 {
            return Ok(None);
        }
        self.blocks.end_block()?;
        let entries_end = self.blocks.offset();
        while let Some(timer) = timers()? {
            self.blocks.add(|block| timer.write(block))?;
        }
        let Self { blocks, mut filter, mut index, keys, largest_key_bytes, oldest, newest, .. } = self;
        let file = blocks.finish()?;
        filter.fit(keys);
        index.shrink_to_fit();
        let span = entries_end..file.len();
        let file = Arc::new(RunFile { file, entries_end, newest });
        Ok(Some(Run {
            timers: Timers::open(&file, span)?,
            file,
            filter,
            index,
            keys,
            largest_key_bytes,
            oldest,
            level,
        }))
    }
}
