//! Reproducible floating-point sums for `OVER` frames whose results can be retracted.
//!
//! A floating-point sum depends on the order of its additions. A retracted result is recomputed and must equal the
//! emitted result bit for bit, whichever other frames are computed with it. The order of additions must therefore
//! depend only on the frame's own rows. It follows a treap whose priorities are hashes of the rows' sequence numbers,
//! because the treap of any range of rows is a part of the treap of all rows.

use std::ops::Range;

use weir_types::Result;
use xxhash_rust::xxh3::xxh3_64;

use super::frame_values::FrameValues;
use super::frames::{Anew, Slide};
use super::queue::{PartialAggregate, join};

/// Frames that are aggregated over a treap of their rows.
pub(super) struct Balanced<'a> {
    frames: &'a [Range<usize>],
    root: Option<usize>,
    /// The left and right child of each row.
    children: Vec<[Option<usize>; 2]>,
    /// All rows in bottom-up order: each row follows its descendants.
    upwards: Vec<usize>,
}

impl<'a> Balanced<'a> {
    pub(super) fn new(frames: &'a [Range<usize>], numbers: &[i64]) -> Self {
        let priority = |row: usize| xxh3_64(&numbers[row].to_le_bytes());
        let mut children = vec![[None; 2]; numbers.len()];
        let mut upwards = Vec::with_capacity(numbers.len());
        // The right spine: the path from the root to the last row added.
        let mut spine: Vec<usize> = Vec::new();
        for row in 0..numbers.len() {
            while let Some(lower) = spine.pop_if(|last| priority(*last) < priority(row)) {
                children[row][0] = Some(lower);
                upwards.push(lower);
            }
            if let Some(&parent) = spine.last() {
                children[parent][1] = Some(row);
            }
            spine.push(row);
        }
        upwards.extend(spine.iter().rev());
        Self { frames, root: spine.first().copied(), children, upwards }
    }
}

/// The aggregate of each row's subtree, including the row itself.
struct Totals<'a, T, V, C> {
    children: &'a [[Option<usize>; 2]],
    totals: Vec<Option<T>>,
    value: V,
    combine: C,
}

impl<T: PartialAggregate, V: Fn(usize) -> Option<T>, C: Fn(T, T) -> T> Totals<'_, T, V, C> {
    fn joined(&self, left: Option<T>, row: usize, right: Option<T>) -> Option<T> {
        join(join(left, (self.value)(row), &self.combine), right, &self.combine)
    }

    /// Aggregates the rows of a subtree that are in `start..end`. `None` means that the bound does not cut the subtree.
    fn within(&self, row: Option<usize>, start: Option<usize>, end: Option<usize>) -> Option<T> {
        let (row, [left, right]) = (row?, self.children[row?]);
        match (start, end) {
            (None, None) => self.totals[row].clone(),
            (Some(first), _) if row < first => self.within(right, start, end),
            (_, Some(behind)) if row >= behind => self.within(left, start, end),
            _ => self.joined(self.within(left, start, None), row, self.within(right, None, end)),
        }
    }
}

impl Slide for Balanced<'_> {
    fn over<T: PartialAggregate>(
        &mut self,
        value: impl Fn(usize) -> Option<T>,
        combine: impl Fn(T, T) -> T,
        mut put: impl FnMut(u32, Option<T>),
    ) -> Result<()> {
        let mut all = Totals { children: &self.children, totals: vec![None; self.children.len()], value, combine };
        for &row in &self.upwards {
            let [left, right] = self.children[row].map(|child| all.within(child, None, None));
            all.totals[row] = all.joined(left, row, right);
        }
        for (slot, frame) in (0..).zip(self.frames) {
            put(slot, all.within(self.root, Some(frame.start), Some(frame.end)));
        }
        Ok(())
    }

    fn moving(
        &mut self,
        change: impl Fn(&mut FrameValues, usize, bool),
        put: impl FnMut(u32, &mut FrameValues) -> Result<()>,
    ) -> Result<()> {
        Anew(self.frames).moving(change, put)
    }
}
