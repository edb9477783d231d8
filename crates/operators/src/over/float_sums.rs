//! Maintains the sum of the distinct floating-point values of a frame. Subtracting a value would keep its rounding error.

use std::ops::Add;

use weir_state::values::Data;
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use super::frame_values::FrameValues;
use super::frames::{Calls, Slide};
use crate::aggregate::accumulator::{Accumulator, Mean};
use crate::aggregate::table::Input;
use crate::encoding::Encoded;

/// The way in which an operator sums distinct floating-point values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FloatSummation {
    /// Each frame is summed from its first row on.
    Recomputed,
    /// The results are those of `Recomputed`, which a retraction must repeat. Only the newest rows can leave a frame.
    Growing,
    /// The exact sum is rounded once. Any row can leave a frame.
    Exact,
}

impl Calls {
    pub(super) fn with_float_summation(self, float_summation: FloatSummation) -> Self {
        Self { float_summation, ..self }
    }

    /// Computes call `index`, which is a `SUM` or an `AVG` of distinct floating-point values, over all `frames`.
    pub(super) fn slide_distinct_floats(
        &self,
        index: usize,
        input: &Input,
        frames: &mut impl Slide,
        results: &mut Accumulator,
    ) -> Result<()> {
        let mismatch = || Error::internal("a sum of distinct floating-point values has other types than planned");
        let call = &self.plan.calls[index];
        let (argument, set) = call.argument.zip(self.plan.set_of(index)).ok_or_else(mismatch)?;
        let values = &input.arguments[argument];
        let Data::Floats(floats) = &values.data else { return Err(mismatch()) };
        let add = if call.fold.function == AggregateFunction::Sum { call.fold.of_floats()? } else { f64::add };
        let is_exact = self.float_summation == FloatSummation::Exact;
        let change = |frame: &mut FrameValues, row: usize, is_added| {
            frame.count_row(is_added);
            let counts = !values.is_null(row) && input.passes(call.filter, row as u32);
            match counts && frame.distinct.change(&input.sets[set], row, is_added) {
                true if is_exact => frame.exact_sum.change(floats[row], is_added),
                true => frame.growing_sum.change(floats[row], is_added, add),
                false => {}
            }
        };
        frames.moving(change, |slot, frame| {
            let count = frame.distinct.total().count;
            let sum = frame.growing_sum.total().unwrap_or_else(|| frame.exact_sum.total());
            match results {
                Accumulator::Float(pages) => *pages.get_mut(slot) = (count > 0).then_some(sum),
                // The sum of a mean starts with a positive zero.
                Accumulator::FloatMean(pages) => *pages.get_mut(slot) = Mean { sum: 0.0 + sum, count },
                _ => return Err(mismatch()),
            }
            Ok(())
        })
    }
}

/// The sums of a [growing](FloatSummation::Growing) frame after each of its values.
#[derive(Clone, Debug, Default)]
pub(super) struct GrowingSum(Vec<f64>);

impl GrowingSum {
    /// Appends a value, or removes one. The total is right if the removed values are the newest ones, in any order.
    pub(super) fn change(&mut self, value: f64, is_added: bool, add: fn(f64, f64) -> f64) {
        if is_added {
            self.0.push(self.total().map_or(value, |total| add(total, value)));
        } else {
            self.0.pop();
        }
    }

    pub(super) fn total(&self) -> Option<f64> {
        self.0.last().copied()
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<f64>()
    }
}

/// Only the total is encoded, because the values on disk are never removed.
impl Encoded for GrowingSum {
    fn write(&self, into: &mut Vec<u8>) {
        self.total().write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Option::read(bytes).map(|total| Self(Vec::from_iter(total)))
    }
}
