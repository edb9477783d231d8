//! Computes `NTH_VALUE` incrementally in frames that start at the first row, as a `FIRST_VALUE` that skips the earlier rows.

use std::num::NonZeroU64;

use arrow_schema::Schema;
use weir_types::graph::{AggregateFunction, OverSpec, Positional};
use weir_types::{Error, Result};

use super::frame_bounds::FrameBounds;
use super::frame_values::FrameValues;
use super::frames::Slide;
use super::queue::PartialAggregate;
use super::updates::is_built_in_aggregate;
use crate::encoding::Encoded;

/// Replaces the `NTH_VALUE` calls of `spec` by `FIRST_VALUE` if its frames start at the first row. Returns the number of the wanted
/// row for each built-in aggregate that has replaced one.
pub(super) fn replace_nth_values(spec: &mut OverSpec, input: &Schema) -> Vec<Option<NonZeroU64>> {
    let begins_with_first = FrameBounds::of(spec).begins_with_first();
    let mut numbers = Vec::new();
    for call in &mut spec.aggregates {
        let data_type = call.argument.map(|argument| input.field(argument).data_type());
        let has_first_value =
            data_type.is_some_and(|data_type| !data_type.is_null() && !data_type.is_unsigned_integer());
        match call.function {
            AggregateFunction::Positional(Positional::NthValue(number)) if begins_with_first && has_first_value => {
                call.function = AggregateFunction::FirstValue;
                numbers.push(Some(number));
            }
            _ => numbers.extend(is_built_in_aggregate(call).then_some(None)),
        }
    }
    numbers
}

/// The first rows of a frame.
#[derive(Clone, Debug)]
struct CountedRows<T> {
    rows: u64,
    /// The value of the wanted row, or of the last row if there are fewer.
    value: Option<T>,
}

impl<T: PartialAggregate> PartialAggregate for CountedRows<T> {}

impl<T: Encoded> Encoded for CountedRows<T> {
    fn write(&self, into: &mut Vec<u8>) {
        self.rows.write(into);
        self.value.write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { rows: u64::read(bytes)?, value: Option::read(bytes)? })
    }
}

/// Yields the value of one row of each frame. `frames` must combine the rows one after the other.
pub(super) struct NthRow<'a, S> {
    pub(super) frames: &'a mut S,
    pub(super) number: NonZeroU64,
}

impl<S: Slide> Slide for NthRow<'_, S> {
    fn over<T: PartialAggregate>(
        &mut self,
        value: impl Fn(usize) -> Option<T>,
        _combine: impl Fn(T, T) -> T,
        mut put: impl FnMut(u32, Option<T>),
    ) -> Result<()> {
        let number = self.number.get();
        let append = |earlier: CountedRows<T>, next: CountedRows<T>| {
            if earlier.rows < number { CountedRows { rows: earlier.rows + 1, ..next } } else { earlier }
        };
        self.frames.over(
            |row| Some(CountedRows { rows: 1, value: value(row) }),
            append,
            |slot, first| put(slot, first.filter(|first| first.rows == number).and_then(|first| first.value)),
        )
    }

    fn moving(
        &mut self,
        _change: impl Fn(&mut FrameValues, usize, bool),
        _put: impl FnMut(u32, &mut FrameValues) -> Result<()>,
    ) -> Result<()> {
        Err(Error::invalid("NTH_VALUE cannot be DISTINCT"))
    }
}
