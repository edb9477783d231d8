//! Merges the slices of overlapping windows in advance, so that later windows reuse the work done for earlier ones.
//!
//! Adjacent windows share nearly all of their slices, of which there may be thousands. Slices are therefore merged into
//! blocks of eight, those blocks into blocks of eight again, and so on. A window is assembled from the longest blocks
//! that it contains, which are a few dozen at most. A block that is not much smaller than its parts would save little
//! and is discarded, so all blocks together use no more memory than the slices. Snapshots contain only the slices.

use std::collections::BTreeMap;

use weir_types::Result;

use super::time::Timeline;
use crate::operators::aggregate::plan::Plan;
use crate::operators::aggregate::table::{GroupTable, Scratch};

/// So many blocks, or slices, make one of the next level.
const FAN_IN: i64 = 8;
/// As many blocks of the highest level as these are in a window, at least.
const BLOCKS_MIN: i64 = 4;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Premerged {
    /// Start of some slice, and the length of each.
    slices: (i64, i64),
    /// By level: blocks by their start; none: it is not worth keeping.
    levels: Vec<BTreeMap<i64, Option<GroupTable>>>,
    bytes: usize,
}

/// What blocks are made of.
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

    /// The block of a level that a slice lies in: its start and its end.
    fn block_of(&self, level: usize, slice: i64) -> (i64, i64) {
        let (first, length) = self.slices;
        let size = (0..=level).fold(length, |size, _| size * FAN_IN);
        let start = slice - (slice - first).rem_euclid(size);
        (start, start + size)
    }

    /// Puts what the slices from one instant up to another come to into `table`, in their order.
    pub(super) fn merge(&mut self, of: &mut Slices<'_>, span: (i64, i64), table: &mut GroupTable) -> Result<()> {
        self.merge_below(self.levels.len(), of, span, table).map(drop)
    }

    /// The same with blocks of so many levels. Answers the bytes of all that was merged.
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
            (bytes, next) = (bytes + own.bytes(), slice + self.slices.1);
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

    /// Rows have come to a slice: its blocks are made anew.
    pub(super) fn forget(&mut self, slice: i64) {
        for level in 0..self.levels.len() {
            let (start, _) = self.block_of(level, slice);
            self.remove(level, start);
        }
    }

    /// No window that is to come starts before this.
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

    /// Bytes held.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
