//! The aggregates of a span of consecutive rows. They stand for these rows in every frame that contains the whole span.

use weir_types::{Error, Result};

use super::encoding::{Encoded, read_bytes, write_bytes};
use super::frame_values::FrameValues;
use super::frames::{Calls, Slide};
use super::queue::{FrameState, PartialAggregate, join};
use crate::operators::aggregate::table::{GroupTable, Input};
use crate::operators::sorted::{self, Picked, Sorted};

/// The number of rows whose columns are read at once.
const READ_ROWS_MAX: usize = 4096;
/// The limit for the values in compact totals: a minimum, an amount per row of the span, and a maximum.
const COMPACT_BYTES_MIN: usize = 16 << 10;
const COMPACT_BYTES_PER_ROW: usize = 16;
const COMPACT_BYTES_MAX: usize = 1 << 20;

/// The aggregate of one call over a span. A call uses either `partial` or `values`.
#[derive(Debug, Default)]
pub(super) struct SpanTotal {
    /// An encoded [`PartialAggregate`]. It is empty if no row has contributed a value.
    pub(super) partial: Vec<u8>,
    pub(super) values: FrameValues,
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

    /// Like [`SpanTotals::append`], but returns false as soon as the result cannot be [compact](SpanTotals::are_compact).
    pub(super) fn append_if_compact(&mut self, calls: &Calls, sorted: &Sorted, rows: &[u32]) -> Result<bool> {
        for rows in rows.chunks(READ_ROWS_MAX) {
            self.append(calls, sorted, rows)?;
            if self.value_bytes() > COMPACT_BYTES_MAX {
                return Ok(false);
            }
        }
        Ok(self.are_compact())
    }

    /// Returns whether the totals are worth loading instead of their rows. An outline is read and rewritten at each visit of
    /// its key, whereas a whole key can stay in memory and is loaded in portions.
    pub(super) fn are_compact(&self) -> bool {
        self.value_bytes() <= self.compact_bytes()
    }

    /// Returns whether the totals of a partial key have grown so much that it should be spilled as a whole.
    pub(super) fn are_oversized(&self) -> bool {
        self.value_bytes() > 2 * self.compact_bytes()
    }

    fn compact_bytes(&self) -> usize {
        let rows = self.0.iter().map(|total| total.values.len()).max().unwrap_or(0);
        COMPACT_BYTES_MAX.min(COMPACT_BYTES_MIN + COMPACT_BYTES_PER_ROW * rows)
    }

    fn value_bytes(&self) -> usize {
        self.0.iter().map(|total| total.values.bytes()).sum()
    }

    /// Removes stored rows from the [values](SpanTotal::values). Partial aggregates cannot be reduced, so the caller
    /// must replace them.
    pub(super) fn remove_values(&mut self, calls: &Calls, sorted: &Sorted, rows: &[u32]) -> Result<()> {
        let has_values = self.0.iter().any(|total| total.values.len() > 0);
        if has_values { self.change(calls, sorted, rows, false) } else { Ok(()) }
    }

    fn change(&mut self, calls: &Calls, sorted: &Sorted, rows: &[u32], is_added: bool) -> Result<()> {
        let mut unused_results = GroupTable::new(&calls.plan, 0)?;
        let input = &sorted::Input::default();
        for rows in rows.chunks(READ_ROWS_MAX) {
            let picked = Picked { plan: &sorted.plan, input, kept: (&sorted.keys, &sorted.rows), rows };
            let columns = picked.some_columns(calls.columns.iter().copied())?;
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
        }
        bytes
    }

    pub(super) fn decode(calls: &Calls, mut bytes: &[u8]) -> Result<Self> {
        let read =
            |_| Some(SpanTotal { partial: read_bytes(&mut bytes)?.to_vec(), values: FrameValues::read(&mut bytes)? });
        let totals = calls.plan.calls.iter().map(read).collect::<Option<_>>();
        totals.map(Self).ok_or_else(|| Error::internal("the aggregates of spilled rows are malformed"))
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|total| size_of::<SpanTotal>() + total.partial.len() + total.values.bytes()).sum()
    }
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
