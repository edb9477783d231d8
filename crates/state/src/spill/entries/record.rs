//! The records in the runs of an [entry store](super).
//!
//! ```text
//! value   stamp · 2 + has a value, value
//! ```

use std::sync::Arc;

use weir_types::Result;

use crate::spill::disk::SpillDisk;
use crate::spill::run::{Expected, SpillRun, SpillRunWriter, Stamp, malformed, merge_from, spill_error};
use crate::tables::varint::{Reader, put};

/// The length of the keys in an index. Their distinctive part follows the hash and the columns of their owner.
const INDEXED_KEY_BYTES: usize = 128;

/// An entry as of one flush.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) key: &'a [u8],
    pub(super) stamp: Stamp,
    /// `None` is a tombstone.
    pub(super) value: Option<&'a [u8]>,
}

impl Record<'_> {
    pub(super) fn write(self, run: &mut SpillRunWriter) -> Result<()> {
        let write_value = |value: &mut Vec<u8>| {
            put(value, self.stamp.0 << 1 | u64::from(self.value.is_some()));
            value.extend_from_slice(self.value.unwrap_or_default());
        };
        run.push(self.stamp, |key| key.extend_from_slice(self.key), write_value)
    }
}

/// Begins a run of records, which has no filter because most reads are for all entries of a map.
pub(super) fn new_run(disk: &Arc<SpillDisk>, index_bytes_max: usize) -> Result<SpillRunWriter> {
    SpillRunWriter::new(disk, INDEXED_KEY_BYTES, Expected { keys: 0, memory: index_bytes_max })
}

/// Calls `show` with the newest record of each key that starts with `prefix`. `runs` has the oldest run first. Blocks.
pub(super) fn visit(runs: &[SpillRun], prefix: &[u8], mut show: impl FnMut(Record<'_>) -> Result<()>) -> Result<()> {
    let mut merge = merge_from(runs.iter(), prefix)?;
    while let Some((_, stored)) = merge.entry().filter(|(_, stored)| stored.key.starts_with(prefix)) {
        let mut value = Reader(stored.value);
        let flags = value.number().ok_or_else(malformed)?;
        show(Record { key: stored.key, stamp: Stamp(flags >> 1), value: (flags & 1 == 1).then_some(value.0) })?;
        merge.step_key().map_err(spill_error)?;
    }
    Ok(())
}

/// Tests whether some runs have records for key hashes, which must be ascending.
#[derive(Debug, Default)]
pub(in crate::spill) struct HashProbe {
    /// Each run with a lower bound on its hashes from the last tested one on, or `None` if it has no more.
    runs: Vec<(SpillRun, Option<u64>)>,
}

impl HashProbe {
    pub(super) fn new(runs: impl Iterator<Item = SpillRun>) -> Self {
        Self { runs: runs.map(|run| (run, Some(0))).collect() }
    }

    pub(in crate::spill) fn has(&mut self, hash: u64) -> Result<bool> {
        for (run, next) in self.runs.iter_mut().filter(|(_, next)| next.is_some_and(|next| next <= hash)) {
            *next = run.seek(&hash.to_be_bytes())?.key().and_then(<[u8]>::first_chunk).copied().map(u64::from_be_bytes);
            if *next == Some(hash) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
