//! The state of a call that needs the values of its frame, because partial results cannot be combined.

use super::distinct::DistinctValues;
use super::float_sums::GrowingSum;
use super::queue::FrameState;
use crate::aggregate::exact_sum::ExactSum;
use crate::aggregate::ranked::RankedSamples;
use crate::aggregate::summary::Sample;
use crate::encoding::Encoded;

/// The values of one frame. Rows can be added and removed in any order.
#[derive(Clone, Debug, Default)]
pub(super) struct FrameValues {
    /// The number of rows, including those that contribute no value.
    rows: usize,
    /// Empty unless the call is `DISTINCT`.
    pub(super) distinct: DistinctValues,
    /// Empty unless the call is a percentile.
    pub(super) ranked: RankedSamples,
    /// Empty unless the call sums distinct floating-point values. It then uses one of the two sums.
    pub(super) exact_sum: ExactSum,
    pub(super) growing_sum: GrowingSum,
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
        self.exact_sum = ExactSum::default();
        self.growing_sum = GrowingSum::default();
    }

    fn len(&self) -> usize {
        self.rows
    }

    fn bytes(&self) -> usize {
        self.distinct.bytes() + self.ranked.bytes() + self.exact_sum.bytes() + self.growing_sum.bytes()
    }
}

impl Encoded for FrameValues {
    fn write(&self, into: &mut Vec<u8>) {
        self.rows.write(into);
        self.distinct.write(into);
        self.exact_sum.write(into);
        self.growing_sum.write(into);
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
        let exact_sum = ExactSum::read(bytes)?;
        let growing_sum = GrowingSum::read(bytes)?;
        let samples = (0..usize::read(bytes)?).map(|_| Sample::read(bytes)).collect::<Option<_>>()?;
        let merged = (0..usize::read(bytes)?).map(|_| Some(i64::read(bytes)?..=i64::read(bytes)?));
        let ranked = RankedSamples::new(samples, merged.collect::<Option<_>>()?);
        Some(Self { rows, distinct, ranked, exact_sum, growing_sum })
    }
}
