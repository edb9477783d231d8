//! The aggregates of a span of consecutive rows. They stand for these rows in every frame that contains the whole span.

use arrow::array::ArrayRef;
use weir_types::{Error, Result};

use super::frame_values::FrameValues;
use super::frames::{Calls, Slide};
use super::queue::{FrameState, PartialAggregate, join};
use super::spilled_values::BandMargin;
use crate::aggregate::table::{GroupTable, Input};
use crate::encoding::{Encoded, read_bytes, write_bytes};
use crate::sorted::{self, Picked, Sorted};

/// The number of rows whose columns are read at once.
const READ_ROWS_MAX: usize = 4096;

/// The aggregate of one call over a span. A call uses either `partial` or `values`.
#[derive(Debug, Default)]
pub(super) struct SpanTotal {
    /// An encoded [`PartialAggregate`]. It is empty if no row has contributed a value.
    pub(super) partial: Vec<u8>,
    pub(super) values: FrameValues,
    pub(super) band_margin: BandMargin,
}

impl SpanTotal {
    /// Decodes the partial aggregate, whose type follows from the call.
    pub(super) fn partial<T: PartialAggregate>(&self) -> Option<T> {
        T::read(&mut self.partial.as_slice())
    }
}

/// The aggregates of all calls over a span. All calls must be [incremental](Calls::are_incremental).
#[derive(Debug)]
pub(super) struct SpanTotals(pub(super) Vec<SpanTotal>);

impl SpanTotals {
    /// Creates the aggregates of no rows.
    pub(super) fn new(calls: &Calls) -> Self {
        Self(calls.plan.calls.iter().map(|_| SpanTotal::default()).collect())
    }

    /// Appends stored rows to the span.
    pub(super) fn append(&mut self, calls: &Calls, sorted: &Sorted, rows: &[u32]) -> Result<()> {
        self.change(calls, sorted, rows, true)
    }

    /// Removes stored rows from the [values](SpanTotal::values). Partial aggregates cannot be reduced, so the caller
    /// must replace them.
    pub(super) fn remove_values(&mut self, calls: &Calls, sorted: &Sorted, rows: &[u32]) -> Result<()> {
        let has_values = self.0.iter().any(|total| total.values.len() > 0);
        if has_values { self.change(calls, sorted, rows, false) } else { Ok(()) }
    }

    fn change(&mut self, calls: &Calls, sorted: &Sorted, rows: &[u32], is_added: bool) -> Result<()> {
        let mut unused_results = GroupTable::new(&calls.plan, 0)?;
        for rows in rows.chunks(READ_ROWS_MAX) {
            let columns = stored_arguments(calls, sorted, rows)?;
            let input = Input::new(&calls.plan, &columns, rows.len())?;
            for (index, (total, results)) in self.0.iter_mut().zip(&mut unused_results.accumulators).enumerate() {
                calls.slide(
                    index,
                    (&columns, &input),
                    &mut SpanChange { total, rows: rows.len(), is_added },
                    results,
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for total in &self.0 {
            write_bytes(&total.partial, &mut bytes);
            total.values.write(&mut bytes);
            total.band_margin.write(&mut bytes);
        }
        bytes
    }

    pub(super) fn decode(calls: &Calls, mut bytes: &[u8]) -> Result<Self> {
        let read = |_| {
            let partial = read_bytes(&mut bytes)?.to_vec();
            Some(SpanTotal { partial, values: Encoded::read(&mut bytes)?, band_margin: Encoded::read(&mut bytes)? })
        };
        let totals = calls.plan.calls.iter().map(read).collect::<Option<_>>();
        totals.map(Self).ok_or_else(|| Error::internal("the aggregates of spilled rows are malformed"))
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|total| size_of::<SpanTotal>() + total.partial.len() + total.values.bytes()).sum()
    }
}

/// Returns the columns that the calls read, for stored rows.
pub(super) fn stored_arguments(calls: &Calls, sorted: &Sorted, rows: &[u32]) -> Result<Vec<ArrayRef>> {
    let input = &sorted::Input::default();
    let picked = Picked { plan: &sorted.plan, input, kept: (&sorted.keys, &sorted.rows), rows };
    picked.some_columns(calls.columns.iter().copied())
}

/// Adds all rows of the input to a total or removes them, and yields no results.
struct SpanChange<'a> {
    total: &'a mut SpanTotal,
    rows: usize,
    is_added: bool,
}

impl Slide for SpanChange<'_> {
    fn over<T: PartialAggregate>(
        &mut self,
        value: impl Fn(usize) -> Option<T>,
        combine: impl Fn(T, T) -> T,
        _put: impl FnMut(u32, Option<T>),
    ) -> Result<()> {
        if self.is_added {
            let total = (0..self.rows).fold(self.total.partial(), |total, row| join(total, value(row), &combine));
            self.total.partial.clear();
            total.iter().for_each(|total| total.write(&mut self.total.partial));
        }
        Ok(())
    }

    fn moving(
        &mut self,
        change: impl Fn(&mut FrameValues, usize, bool),
        _put: impl FnMut(u32, &mut FrameValues) -> Result<()>,
    ) -> Result<()> {
        (0..self.rows).for_each(|row| change(&mut self.total.values, row, self.is_added));
        Ok(())
    }
}
