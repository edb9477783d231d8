//! The rows of a partial match that stay on disk. A *position* counts all rows of a key, and an *index* only those in memory.

use std::ops::Range;

use weir_types::{Error, Result};

use crate::encoding::encoded_fields;

/// The identity of the aggregates that a condition computes over the rows of one variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct GroupId {
    /// The variable whose condition has the aggregates.
    pub(super) taker: usize,
    pub(super) group: usize,
}

/// The totals of a group of aggregates over consecutive rows, some of which are on disk.
#[derive(Clone, Debug)]
pub(super) struct GapTotals {
    pub(super) id: GroupId,
    pub(super) positions: Range<usize>,
    pub(super) encoded: Vec<u8>,
}

/// The rows that one key has on disk. Its first and its last row are always in memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Gaps {
    /// The positions of the rows, in ascending order.
    pub(super) spans: Vec<Range<usize>>,
    pub(super) totals: Vec<GapTotals>,
}

encoded_fields! {
    GroupId { taker, group }
    GapTotals { id, positions, encoded }
    Gaps { spans, totals }
}

impl Gaps {
    /// The gaps of a key that has all of its rows.
    pub(super) const NONE: &'static Self = &Self { spans: Vec::new(), totals: Vec::new() };

    /// Returns the index of the first of some consecutive rows.
    ///
    /// # Errors
    /// `INTERNAL` if any of them is on disk.
    #[inline]
    pub(super) fn index_of(&self, positions: Range<usize>) -> Result<usize> {
        let mut index = positions.start;
        for span in self.spans.iter().take_while(|span| span.start < positions.end) {
            if span.end > positions.start {
                return Err(Error::internal("a pattern needs a row that is on disk"));
            }
            index -= span.len();
        }
        Ok(index)
    }

    /// Returns the positions of the rows in memory, followed by those of future rows.
    pub(super) fn positions(&self) -> impl Iterator<Item = usize> {
        let starts = std::iter::once(0).chain(self.spans.iter().map(|span| span.end));
        let ends = self.spans.iter().map(|span| span.start).chain([usize::MAX]);
        starts.zip(ends).flat_map(|(start, end)| start..end)
    }

    /// Returns the totals that cover the most rows at the start of `positions`.
    pub(super) fn totals_within(&self, id: GroupId, positions: Range<usize>) -> Option<&GapTotals> {
        let is_within = |totals: &&GapTotals| {
            totals.id == id && totals.positions.start == positions.start && totals.positions.end <= positions.end
        };
        self.totals.iter().filter(is_within).max_by_key(|totals| totals.positions.end)
    }

    /// Records that the first `rows` rows have been removed. They must precede all gaps.
    pub(super) fn remove_first_rows(&mut self, rows: usize) {
        self.totals.retain(|totals| totals.positions.start >= rows);
        for positions in self.spans.iter_mut().chain(self.totals.iter_mut().map(|totals| &mut totals.positions)) {
            *positions = positions.start - rows..positions.end - rows;
        }
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let totals: usize = self.totals.iter().map(|totals| size_of::<GapTotals>() + totals.encoded.len()).sum();
        size_of::<Self>() + size_of_val(self.spans.as_slice()) + totals
    }
}
