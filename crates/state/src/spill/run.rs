//! A [sorted run](weir_sorted_runs) on the spill disk, with the facts about its entries that decide when it is merged.
//!
//! Whole keys, items and the entries of views differ only in how they encode their keys and values. Every key of those starts with
//! the key hash in big-endian order, so runs are in the order of snapshot files.

use std::io;
use std::sync::Arc;

use weir_sorted_runs::{Cursor, Direction, Entry, Filter, Geometry, KeyHash, Merge, Run, RunWriter};
use weir_types::{Code, Error, Result};

use super::disk::{SpillDisk, SpillFile};

/// The size at which a page ends. Most lookups read one page for one key.
const PAGE_BYTES: u16 = 1024;

/// The time of an eviction, in milliseconds since an arbitrary origin. It increases strictly from run to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp(pub(super) u64);

/// A run that is not empty. Its clones share the file, the index and the filter.
#[derive(Clone, Debug)]
pub(super) struct SpillRun {
    pub(super) sorted: Arc<Run>,
    pub(super) file: Arc<SpillFile>,
    /// The stamp of the newest entry.
    pub(super) newest: Stamp,
    /// The stamp of the oldest entry that can expire.
    pub(super) oldest: Option<Stamp>,
    /// The size of the largest key that has entries in this run.
    pub(super) largest_key_bytes: u64,
    /// The merge level, which is never higher than that of an older run.
    pub(super) level: u32,
}

impl SpillRun {
    pub(super) fn size_bytes(&self) -> u64 {
        self.file.len()
    }

    /// Returns the number of keys in the filter.
    pub(super) fn keys(&self) -> usize {
        self.sorted.filter().key_count()
    }

    /// Returns a handle for a merge or a snapshot, which does not keep the index and the filter in memory.
    pub(super) fn for_scan(&self) -> Self {
        Self { sorted: Arc::new(self.sorted.without_index()), ..self.clone() }
    }

    /// Returns a cursor at the first entry that is not less than `key`. Blocks.
    pub(super) fn seek(&self, key: &[u8]) -> Result<Cursor> {
        let mut cursor = Cursor::new(Arc::clone(&self.sorted));
        cursor.seek(key, Direction::Forward).map_err(spill_error)?;
        Ok(cursor)
    }

    /// Calls `show` with the entries of the ascending `prefixes` until it returns false, or `None` for a malformed entry. Returns the
    /// number of bytes read. Blocks.
    pub(super) fn find<const N: usize>(
        &self,
        prefixes: &[[u8; N]],
        mut show: impl FnMut(Entry<'_>) -> Option<bool>,
    ) -> Result<u64> {
        let mut outcome = Some(true);
        let read_bytes = self.sorted.find(prefixes, &mut |entry| {
            outcome = show(entry);
            outcome == Some(true)
        });
        outcome.ok_or_else(malformed)?;
        read_bytes.map_err(spill_error)
    }
}

/// Returns a merge at the first entry that is not less than `key`. The runs are given oldest first, and the merge returns the
/// entries of one key newest first. Blocks.
pub(super) fn merge_from<'a>(runs: impl DoubleEndedIterator<Item = &'a SpillRun>, key: &[u8]) -> Result<Merge> {
    let mut merge = Merge::new(runs.rev().map(|run| Arc::clone(&run.sorted)), Direction::Forward);
    merge.seek(key).map_err(spill_error)?;
    Ok(merge)
}

/// The limits of a run that are known before it is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    /// The greatest number of keys in the filter. A run with none has no filter.
    pub(super) keys: usize,
    /// The memory limit for the filter, and also that for the index.
    pub(super) memory: usize,
}

/// Writes entries, which must be in the order of their keys.
pub(super) struct SpillRunWriter {
    writer: RunWriter<SpillFile>,
    encoded: Vec<u8>,
    /// `None` while the run is empty.
    newest: Option<Stamp>,
    oldest: Option<Stamp>,
}

impl SpillRunWriter {
    /// Begins a run whose index has the first `indexed_key_bytes` of keys.
    pub(super) fn new(disk: &Arc<SpillDisk>, indexed_key_bytes: usize, expected: Expected) -> Result<Self> {
        let indexed_key_bytes = indexed_key_bytes.try_into().unwrap_or(u8::MAX);
        let geometry = Geometry { page_bytes: PAGE_BYTES, indexed_key_bytes, index_bytes_max: expected.memory };
        let filter = (expected.keys > 0).then(|| Filter::with_capacity(expected.keys, expected.memory));
        let writer = RunWriter::new(disk.create()?, geometry, filter.unwrap_or_default());
        Ok(Self { writer, encoded: Vec::new(), newest: None, oldest: None })
    }

    #[inline]
    pub(super) fn add_to_filter(&mut self, hash: KeyHash) {
        self.writer.add_to_filter(hash);
    }

    /// Records the stamp of an entry that can expire.
    #[inline]
    pub(super) fn add_expiring(&mut self, stamp: Stamp) {
        self.oldest = Some(self.oldest.map_or(stamp, |oldest| oldest.min(stamp)));
    }

    /// Appends the entry whose key and value the two functions encode.
    #[inline]
    pub(super) fn push(
        &mut self,
        stamp: Stamp,
        write_key: impl FnOnce(&mut Vec<u8>),
        write_value: impl FnOnce(&mut Vec<u8>),
    ) -> Result<()> {
        self.newest = self.newest.max(Some(stamp));
        self.encoded.clear();
        write_key(&mut self.encoded);
        let key_bytes = self.encoded.len();
        write_value(&mut self.encoded);
        let (key, value) = self.encoded.split_at(key_bytes);
        self.writer.push(Entry { key, value }).map_err(spill_error)
    }

    /// Returns the run, or `None` if it has no entries.
    pub(super) fn finish(self, level: u32, largest_key_bytes: u64) -> Result<Option<SpillRun>> {
        let Some(newest) = self.newest else { return Ok(None) };
        let (sorted, file) = self.writer.finish().map_err(spill_error)?;
        Ok(Some(SpillRun { sorted: Arc::new(sorted), file, newest, oldest: self.oldest, largest_key_bytes, level }))
    }
}

/// Converts the error of a run, which usually wraps that of its [`SpillFile`].
#[cold]
pub(super) fn spill_error(error: io::Error) -> Error {
    error.downcast().unwrap_or_else(|error: io::Error| match error.kind() {
        io::ErrorKind::FileTooLarge => Error::new(Code::ResourceExhausted, "a row of state exceeds 4 GiB")
            .with_hint("A row of state is stored in one piece: group or join by more columns."),
        _ => Error::internal(format!("could not spill state: {error}")),
    })
}

/// Returns the error for an entry that cannot be decoded although its checksum is right.
#[cold]
pub(super) fn malformed() -> Error {
    Error::internal("an entry of spilled state is malformed")
}
