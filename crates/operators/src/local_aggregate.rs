//! The local phase of a two-phase aggregation, which combines the rows of a batch that have equal keys.
//!
//! Fewer rows then cross the exchange, and a hot key does not overload one subtask while the others wait.
//!
//! The operator keeps no state between batches. If keys rarely repeat, combining costs more than it saves. The operator
//! then forwards the following rows individually, each as the partial result of that single row.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch, RecordBatchOptions, TimestampMillisecondArray};
use arrow::compute::{cast, not, nullif, prep_null_mask_filter};
use arrow_schema::{ArrowError, DataType, SchemaRef};
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::{AggregateFunction, LocalAggregateSpec, Output, WindowSpec};
use weir_types::{Error, Result};

use crate::aggregate::plan::{Call, Plan, field};
use crate::aggregate::result_columns::{Slots, TableSlice, aggregate_column, key_column};
use crate::aggregate::table::{GroupTable, Input, Scratch};
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Operator, Progress};
use crate::window::groups::Groups;
use crate::window::time::{TIME_MS_MAX, Timeline, event_times};

/// After a batch whose keys rarely repeat, this multiple of its row count is forwarded without combining. Counting rows
/// rather than batches gives less weight to small batches, which are poor samples.
const PASSED: usize = 31;

/// An operator that pre-aggregates each batch before the exchange.
#[derive(Debug)]
pub struct LocalAggregate {
    plan: Plan,
    slices: Option<Slices>,
    output: SchemaRef,
    groups: Groups,
    scratch: Scratch,
    /// The number of rows still to forward without combining.
    passing: usize,
}

/// The event-time slices of a window aggregation. Only rows of the same slice are combined.
#[derive(Debug)]
struct Slices {
    column: usize,
    name: String,
    timeline: Timeline,
}

impl LocalAggregate {
    /// Creates the operator. `output` is the planned schema: keys, the time if there are slices, then aggregates.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the schemas do not match the specification, `UNSUPPORTED` for types that cannot be grouped
    /// by or aggregated.
    pub fn new(spec: &LocalAggregateSpec, input: &SchemaRef, output: SchemaRef) -> Result<Self> {
        let slices = spec.slices.map(|slices| {
            let size_ms = slices.size_ms;
            let offset_ms = slices.offset_ms;
            let timeline = Timeline::new(&WindowSpec::Tumble { size_ms, offset_ms })?;
            let column = slices.time_column;
            Ok::<_, Error>(Slices { column, name: field(input, column)?.name().clone(), timeline })
        });
        let slices = slices.transpose()?;
        // Omit the time column, because `Plan` expects only keys and aggregates.
        let time = slices.as_ref().map(|_| spec.keys.len());
        let planned: Vec<usize> = (0..output.fields().len()).filter(|column| Some(*column) != time).collect();
        let planned = output.project(&planned).map_err(|error| failed(&error))?;
        let plan = Plan::new(&spec.keys, &spec.aggregates, false, input, &planned)?;
        Ok(Self { plan, slices, output, groups: Groups::default(), scratch: Scratch::default(), passing: 0 })
    }

    /// Combines the batch into one row per key and slice.
    fn combine(&mut self, rows: &RecordBatch) -> Result<RecordBatch> {
        let input = Input::new(&self.plan, rows.columns(), rows.num_rows())?;
        let all = [(0, (0..rows.num_rows() as u32).collect())];
        let groups: &[(i64, Vec<u32>)] = match &self.slices {
            None => &all,
            Some(Slices { column, name, timeline }) => {
                self.groups.fill(|time| timeline.slice_bounds(time), &event_times(rows.column(*column), name)?);
                self.groups.used()
            }
        };
        let mut tables = Vec::with_capacity(groups.len());
        for (start, rows) in groups {
            let mut table = GroupTable::new(&self.plan, 0)?;
            table.update(&self.plan, &input, rows, &mut self.scratch)?;
            // The first slice may start before the minimum supported time.
            tables.push(((*start).max(-TIME_MS_MAX), table));
        }
        let of = |(_, table): &(i64, GroupTable)| table.keys.slots();
        let combined = tables.iter().map(of).sum::<usize>();
        if combined * 2 > rows.num_rows() {
            self.passing = PASSED * rows.num_rows();
        }
        let parts = tables.iter().map(|(_, table)| TableSlice { table, slots: Slots::Range(0, table.keys.slots()) });
        let parts: Vec<TableSlice<'_>> = parts.collect();
        let keys = self.plan.key_forms.iter().enumerate();
        let keys = keys.map(|(key, &form)| key_column(&parts, key, form, self.output.field(key).data_type()));
        let starts = tables.iter().flat_map(|table| std::iter::repeat_n(table.0, of(table)));
        let time = self.slices.as_ref().map(|_| self.time_column(starts.collect::<Vec<_>>().into()));
        let calls = self.plan.calls.iter().enumerate().map(|(index, call)| aggregate_column(&parts, index, call));
        self.batch(combined, keys.chain(time).chain(calls))
    }

    /// Converts each row to its own partial result, without combining.
    fn pass(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let keys = self.plan.keys.iter().zip(self.output.fields());
        let keys = keys.map(|(&key, field)| cast(rows.column(key), field.data_type()).map_err(|error| failed(&error)));
        let time = self.slices.as_ref().map(|Slices { column, name, .. }| {
            event_times(rows.column(*column), name).and_then(|times| self.time_column(times))
        });
        let calls = self.plan.calls.iter().map(|call| self.alone(call, rows).map_err(|error| failed(&error)));
        self.batch(rows.num_rows(), keys.chain(time).chain(calls))
    }

    /// Builds the time column, which follows the keys, from milliseconds.
    fn time_column(&self, times: arrow::buffer::ScalarBuffer<i64>) -> Result<ArrayRef> {
        match self.output.field(self.plan.keys.len()).data_type() {
            DataType::Timestamp(_, zone) => {
                Ok(Arc::new(TimestampMillisecondArray::new(times, None).with_timezone_opt(zone.clone())))
            }
            other => Err(Error::internal(format!("time slices are planned as {other}"))),
        }
    }

    /// Returns the result of a call over each row on its own, or null for a row that the call ignores.
    fn alone(&self, call: &Call, rows: &RecordBatch) -> std::result::Result<ArrayRef, ArrowError> {
        let argument = call.argument.map(|argument| rows.column(self.plan.arguments[argument]));
        let result = match argument {
            Some(argument) if call.fold.function != AggregateFunction::Count => cast(argument, &call.output_type)?,
            argument => {
                let nulls = argument.and_then(|argument| argument.logical_nulls());
                Arc::new(Int64Array::new(vec![1; rows.num_rows()].into(), nulls))
            }
        };
        let Some(filter) = call.filter else { return Ok(result) };
        let filter = rows.column(self.plan.filters[filter]).as_boolean();
        let passes = if filter.null_count() > 0 { &prep_null_mask_filter(filter) } else { filter };
        nullif(&result, &not(passes)?)
    }

    fn batch(&self, rows: usize, columns: impl Iterator<Item = Result<ArrayRef>>) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        RecordBatch::try_new_with_options(Arc::clone(&self.output), columns.collect::<Result<_>>()?, &options)
            .map_err(|error| failed(&error))
    }
}

fn failed(error: &ArrowError) -> Error {
    Error::internal("combined rows do not fit the schema").with_detail(error.to_string())
}

impl Operator for LocalAggregate {
    fn restore(&mut self, _: RestoredRows) -> Result<()> {
        Err(Error::internal("a local aggregate keeps no state"))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        if batch.is_refresh() {
            return out.emit(Output::Main, Batch::refreshes(self.pass(&batch.rows)?));
        }
        if batch.ops.as_ref().is_some_and(|ops| ops.iter().any(|&op| op != RowOp::Insert as u8)) {
            return Err(Error::internal("a local aggregate received an update on an insert-only input"));
        }
        let rows = match self.passing.checked_sub(batch.len()) {
            Some(left) => {
                self.passing = left;
                self.pass(&batch.rows)?
            }
            None => self.combine(&batch.rows)?,
        };
        out.emit(Output::Main, Batch::inserts(rows))
    }

    fn advance(&mut self, _: Watermark, _: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _: Since, _: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }
}
