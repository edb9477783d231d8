//! The state of a call that needs the values of its frame, because partial results cannot be combined.

use super::distinct::DistinctValues;
use super::encoding::Encoded;
use super::queue::FrameState;
use crate::operators::aggregate::ranked::RankedSamples;
use crate::operators::aggregate::summary::Sample;

/// The values of one frame. Rows can be added and removed in any order.
#[derive(Clone, Debug, Default)]
pub(super) struct FrameValues {
    /// The number of rows, including those that contribute no value.
    rows: usize,
    /// Empty unless the call is `DISTINCT`.
    pub(super) distinct: DistinctValues,
    /// Empty unless the call is a percentile.
    pub(super) ranked: RankedSamples,
}

impl FrameValues {
    /// Counts a row that enters or leaves the frame.
    pub(super) fn count_row(&mut self, is_added: bool) {
        self.rows = if is_added { self.rows + 1 } else { self.rows - 1 };
    }
}

impl FrameState for FrameValues {
    fn clear(&mut self) {
        self.rows = 0;
        self.distinct.clear();
        self.ranked = RankedSamples::default();
    }

    fn len(&self) -> usize {
        self.rows
    }

    fn bytes(&self) -> usize {
        self.distinct.bytes() + self.ranked.bytes()
    }
}

impl Encoded for FrameValues {
    fn write(&self, into: &mut Vec<u8>) {
        self.rows.write(into);
        self.distinct.write(into);
        self.ranked.samples().len().write(into);
        self.ranked.samples().for_each(|sample| sample.write(into));
        self.ranked.merged_ranges().len().write(into);
        for range in self.ranked.merged_ranges() {
            range.start().write(into);
            range.end().write(into);
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let rows = usize::read(bytes)?;
        let distinct = DistinctValues::read(bytes)?;
        let samples = (0..usize::read(bytes)?).map(|_| Sample::read(bytes)).collect::<Option<_>>()?;
        let merged = (0..usize::read(bytes)?).map(|_| Some(i64::read(bytes)?..=i64::read(bytes)?));
        Some(Self { rows, distinct, ranked: RankedSamples::new(samples, merged.collect::<Option<_>>()?) })
    }
}
