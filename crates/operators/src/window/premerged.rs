//! Merges the slices of overlapping windows in advance, so that later windows reuse the work done for earlier ones.
//!
//! Adjacent windows share nearly all of their slices, of which there may be thousands. Slices are therefore merged into
//! blocks of eight, those blocks into blocks of eight again, and so on. A window is assembled from the longest blocks
//! that it contains, which are a few dozen at most. A block that is not much smaller than its parts would save little
//! and is discarded, so all blocks together use no more memory than the slices. Snapshots contain only the slices.

use std::collections::BTreeMap;

use weir_types::Result;

use super::time::Timeline;
use crate::aggregate::plan::Plan;
use crate::aggregate::table::{GroupTable, Scratch};

/// The number of slices or blocks that form one block of the next level.
const FAN_IN: i64 = 8;
/// The minimum number of top-level blocks that a window spans.
const BLOCKS_MIN: i64 = 4;

/// A cache of merged blocks of slices, in levels of increasing length.
#[derive(Debug)]
pub(super) struct Premerged {
    /// The start of an arbitrary slice, and the slice length.
    slices: (i64, i64),
    /// For each level, the blocks by start. `None` marks a block that was not worth keeping.
    levels: Vec<BTreeMap<i64, Option<GroupTable>>>,
    bytes: usize,
}

/// The slices from which blocks are built.
pub(super) struct Slices<'a> {
    pub(super) plan: &'a Plan,
    pub(super) tables: &'a BTreeMap<i64, GroupTable>,
    pub(super) scratch: &'a mut Scratch,
}

impl Premerged {
    pub(super) fn new(timeline: &Timeline) -> Self {
        let slice = timeline.slice_size();
        let mut levels = Vec::new();
        let mut block = slice * FAN_IN;
        while !timeline.grows() && block * BLOCKS_MIN <= timeline.window_size() {
            levels.push(BTreeMap::new());
            block *= FAN_IN;
        }
        Self { slices: (timeline.slice_of(0), slice), levels, bytes: 0 }
    }

    /// Returns the start and end of the block at `level` that contains a slice.
    fn block_of(&self, level: usize, slice: i64) -> (i64, i64) {
        let (first, length) = self.slices;
        let size = (0..=level).fold(length, |size, _| size * FAN_IN);
        let start = slice - (slice - first).rem_euclid(size);
        (start, start + size)
    }

    /// Merges the slices in the half-open time range `span` into `table`, in time order.
    pub(super) fn merge(&mut self, of: &mut Slices<'_>, span: (i64, i64), table: &mut GroupTable) -> Result<()> {
        self.merge_below(self.levels.len(), of, span, table).map(drop)
    }

    /// Like `merge`, but uses only blocks of the lowest `levels` levels. Returns the total size in bytes of the merged
    /// parts.
    fn merge_below(
        &mut self,
        levels: usize,
        of: &mut Slices<'_>,
        (mut next, end): (i64, i64),
        table: &mut GroupTable,
    ) -> Result<usize> {
        let tables = of.tables;
        let mut bytes = 0;
        'slices: while let Some((&slice, own)) = tables.range(next..end).next() {
            for level in (0..levels).rev() {
                let (start, until) = self.block_of(level, slice);
                if start < next || until > end {
                    continue;
                }
                if !self.levels[level].contains_key(&start) {
                    self.make(level, of, (start, until))?;
                }
                if let Some(Some(block)) = self.levels[level].get(&start) {
                    table.merge(of.plan, block, of.scratch)?;
                    (bytes, next) = (bytes + block.bytes(), until);
                    continue 'slices;
                }
            }
            table.merge(of.plan, own, of.scratch)?;
            (bytes, next) = (bytes + own.bytes(), slice + 1);
        }
        Ok(bytes)
    }

    fn make(&mut self, level: usize, of: &mut Slices<'_>, span: (i64, i64)) -> Result<()> {
        let mut block = GroupTable::new(of.plan, 0)?;
        let parts = self.merge_below(level, of, span, &mut block)?;
        let block = Some(block).filter(|block| block.bytes() * 2 <= parts);
        self.bytes += block.as_ref().map_or(0, GroupTable::bytes);
        self.levels[level].insert(span.0, block);
        Ok(())
    }

    /// Invalidates the blocks that contain a changed slice.
    pub(super) fn forget(&mut self, slice: i64) {
        for level in 0..self.levels.len() {
            let (start, _) = self.block_of(level, slice);
            self.remove(level, start);
        }
    }

    /// Evicts the blocks that begin before `start`, the earliest start of any future window.
    pub(super) fn forget_before(&mut self, start: i64) {
        for level in 0..self.levels.len() {
            while let Some(first) = self.levels[level].keys().next().copied().filter(|first| *first < start) {
                self.remove(level, first);
            }
        }
    }

    fn remove(&mut self, level: usize, start: i64) {
        let gone = self.levels[level].remove(&start).flatten();
        self.bytes -= gone.map_or(0, |block| block.bytes());
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
