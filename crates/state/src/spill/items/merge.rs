//! Compacts runs of items into one.

use std::ops::Range;
use std::sync::Arc;

use weir_types::Result;

use super::ItemStore;
use super::run::{Change, ItemReader, ItemRunWriter};
use crate::format::file::check_wanted;
use crate::spill::disk::SpillDisk;
use crate::spill::merge::{ASKED_EVERY, Purge, full_level};
use crate::spill::run::{Expected, SpillRun, Stamp};

/// A pending merge of consecutive runs of one item store. The runs remain readable meanwhile.
#[derive(Debug)]
pub struct ItemMerge {
    disk: Arc<SpillDisk>,
    files: Vec<SpillRun>,
    expected: Expected,
    level: u32,
    purge: Purge,
    /// The size of the largest key, unless the merge has all records and can measure it.
    largest_key_bytes: Option<u64>,
    result: MergedItems,
}

/// The result of an [`ItemMerge`].
#[derive(Debug)]
pub struct MergedItems {
    /// The index of the store.
    pub(in crate::spill) store: usize,
    /// Whether the merge dropped expired rows, which earlier checkpoints still contain.
    pub(in crate::spill) has_expired: bool,
    places: Range<usize>,
    run: Option<SpillRun>,
    /// The size of the obsolete records, if all runs are merged.
    garbage: Option<u64>,
}

impl ItemStore {
    /// Returns the runs that are due for a merge, and the level of the result. The rules are those of
    /// [`crate::spill::SpilledTables::merge_due`]. Rows before `stale_before` should have been dropped by now.
    pub(in crate::spill) fn due_runs(&self, stale_before: Stamp) -> Option<(Range<usize>, u32)> {
        let oldest = self.runs.iter().filter_map(|run| run.oldest).min();
        let is_stale = self.spec.do_rows_expire && oldest.is_some_and(|oldest| oldest < stale_before);
        if is_stale || 2 * self.garbage_bytes() > self.disk_bytes() {
            return Some((0..self.runs.len(), self.runs.first()?.level));
        }
        full_level(&self.runs, |run| run.level)
    }

    /// Prepares the merge of the runs that are due. `store` is the index of this store.
    pub(in crate::spill) fn merge(
        &self,
        store: usize,
        (places, level): (Range<usize>, u32),
        purge: Purge,
        (disk, index_bytes): (&Arc<SpillDisk>, usize),
    ) -> ItemMerge {
        let runs = &self.runs[places.clone()];
        let is_full = runs.len() == self.runs.len();
        let keys = runs.iter().map(SpillRun::keys).sum();
        let lives_from = if self.spec.do_rows_expire { purge.lives_from } else { Stamp::default() };
        ItemMerge {
            disk: Arc::clone(disk),
            files: runs.iter().map(SpillRun::for_scan).collect(),
            expected: Expected { keys, memory: index_bytes / 2 },
            level,
            purge: Purge { lives_from, ..purge },
            largest_key_bytes: runs.iter().map(|run| run.largest_key_bytes).max().filter(|_| !is_full),
            result: MergedItems {
                store,
                has_expired: false,
                places,
                run: None,
                garbage: is_full.then_some(self.garbage_bytes),
            },
        }
    }

    /// Replaces the inputs of a merge with its result. Blocks while the file system frees the old runs.
    pub(in crate::spill) fn adopt(&mut self, MergedItems { places, run, garbage, .. }: MergedItems) {
        let after = run.as_ref().map_or(0, SpillRun::size_bytes);
        let before: u64 = self.runs.splice(places, run).map(|run| run.size_bytes()).sum();
        self.garbage_bytes = self.garbage_bytes.saturating_sub(garbage.unwrap_or(before.saturating_sub(after)));
    }
}

impl ItemMerge {
    /// Writes the merged run, and stops if `wanted` returns false. Blocks.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`, `CANCELLED`.
    pub fn run(self, wanted: &dyn Fn() -> bool) -> Result<MergedItems> {
        let mut writer = ItemRunWriter::new(&self.disk, self.expected)?;
        let has_oldest_run = self.result.places.start == 0;
        let mut has_expired = false;
        let mut seen = 0_u32;
        let mut last_hash = None;
        let mut key_bytes = 0;
        let mut largest_key_bytes = 0;
        ItemReader::new(self.files.iter(), 0)?.read_through(u64::MAX, |record| {
            if seen.is_multiple_of(ASKED_EVERY) {
                check_wanted(wanted)?;
            }
            seen = seen.wrapping_add(1);
            let is_row = matches!(record.change, Change::Row(_));
            let is_needless = match record.change {
                Change::Row(_) | Change::Entry(_) => has_oldest_run && record.stamp < self.purge.lives_from,
                // Rows pass through the eager item, whose tombstones would otherwise be read until all runs are merged.
                Change::Delete | Change::Clear => {
                    (has_oldest_run || record.is_first) && record.stamp <= self.purge.told_until
                }
            };
            if is_needless {
                has_expired |= is_row;
                return Ok(true);
            }
            if last_hash.replace(record.address.hash) != Some(record.address.hash) {
                key_bytes = 0;
            }
            key_bytes += record.bytes();
            largest_key_bytes = largest_key_bytes.max(key_bytes);
            writer.push(record).map(|()| true)
        })?;
        let run = writer.finish(self.level, self.largest_key_bytes.unwrap_or(largest_key_bytes))?;
        Ok(MergedItems { run, has_expired, ..self.result })
    }
}
