//! The window assigner, which copies each row into the event-time windows that contain it, for an aggregation that has a
//! group per window.
//!
//! The windows of a row depend only on its time, even across a [cut](super::cuts). A retraction therefore reaches the
//! groups to which its row was added.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, TimestampMillisecondArray, UInt8Array, UInt32Array};
use arrow::buffer::ScalarBuffer;
use arrow::compute::take;
use arrow::datatypes::UInt8Type;
use arrow_schema::{ArrowError, DataType, SchemaRef};
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::{AssignedWindows, Output, UnnestSpec};
use weir_types::{Error, Result};

use super::cuts::CutTimeline;
use super::time::event_times;
use crate::element::{Batch, Watermark, row_bytes};
use crate::operator::{Collector, Frozen, Operator, Progress};
use crate::portion::Room;

/// The operator for an [`UnnestSpec`] with windows.
pub struct WindowAssigner {
    spec: UnnestSpec,
    timeline: CutTimeline,
    schema: SchemaRef,
    batch_rows: usize,
    pending: Option<Pending>,
}

/// Rows whose copies are being emitted.
struct Pending {
    batch: Batch,
    /// The columns that are copied.
    columns: Vec<ArrayRef>,
    times: ScalarBuffer<i64>,
    /// The size in bytes of each row of `columns`.
    bytes: Vec<u32>,
    /// The next input row to process.
    row: usize,
    /// The number of copies of `row` that have been emitted.
    done: usize,
}

/// The input row and the window of each output row.
#[derive(Default)]
struct Copies {
    rows: Vec<u32>,
    windows: Vec<(i64, i64)>,
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not copy rows into their windows").with_detail(error.to_string())
}

impl WindowAssigner {
    /// Creates an operator that emits at most `batch_rows` rows per batch.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a window definition or a cut is invalid.
    pub fn new(spec: &UnnestSpec, windows: &AssignedWindows, schema: SchemaRef, batch_rows: usize) -> Result<Self> {
        let timeline = CutTimeline::new(&windows.window, &windows.former_windows)?;
        Ok(Self { spec: spec.clone(), timeline, schema, batch_rows, pending: None })
    }

    /// Returns the next copies that fit in one batch.
    fn next_copies(&self, pending: &mut Pending) -> Copies {
        let mut copies = Copies::default();
        let mut room = Room::new(self.batch_rows);
        while let Some(&time) = pending.times.get(pending.row) {
            for window in self.timeline.windows_at(time).skip(pending.done) {
                if !room.take(pending.bytes[pending.row] as usize) {
                    return copies;
                }
                copies.rows.push(pending.row as u32);
                copies.windows.push(window);
                pending.done += 1;
            }
            pending.row += 1;
            pending.done = 0;
        }
        copies
    }

    fn batch(&self, pending: &Pending, Copies { rows, windows }: Copies) -> Result<Batch> {
        let mut columns = pending.columns.clone();
        let mut ops = pending.batch.ops.clone();
        // Tumbling windows need no copy of the columns.
        if !rows.iter().copied().eq(0..pending.batch.len() as u32) {
            let rows = UInt32Array::from(rows);
            for column in &mut columns {
                *column = take(column.as_ref(), &rows, None).map_err(failed)?;
            }
            if let Some(ops) = &mut ops {
                let copied = take(&UInt8Array::new(ops.clone(), None), &rows, None).map_err(failed)?;
                *ops = copied.as_primitive::<UInt8Type>().values().clone();
            }
        }
        for (element, field) in self.spec.element_columns.iter().zip(self.schema.fields().iter().skip(columns.len())) {
            let bounds = windows.iter().map(|&(start, end)| match element {
                0 => start,
                1 => end,
                _ => end - 1,
            });
            let zone = if let DataType::Timestamp(_, zone) = field.data_type() { zone.clone() } else { None };
            columns.push(Arc::new(TimestampMillisecondArray::from_iter_values(bounds).with_timezone_opt(zone)));
        }
        Ok(Batch { rows: RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(failed)?, ops })
    }
}

impl Operator for WindowAssigner {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Err(Error::internal("a window assigner has no state to restore"))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let mut progress = self.process_input(0, batch, out)?;
        while progress == Progress::More {
            progress = self.resume(out)?;
        }
        Ok(())
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        let time = self.spec.column;
        let times = event_times(batch.rows.column(time), batch.rows.schema_ref().field(time).name())?;
        let columns: Vec<_> =
            self.spec.input_columns.iter().map(|&column| Arc::clone(batch.rows.column(column))).collect();
        let bytes = row_bytes(&columns, batch.len());
        self.pending = Some(Pending { batch, columns, times, bytes, row: 0, done: 0 });
        self.resume(out)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        let copies = self.next_copies(&mut pending);
        if !copies.rows.is_empty() {
            out.emit(Output::Main, self.batch(&pending, copies)?)?;
        }
        if pending.row == pending.batch.len() {
            return Ok(Progress::Done);
        }
        self.pending = Some(pending);
        Ok(Progress::More)
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::TimestampMillisecondType;
    use arrow_schema::{Field, Schema, TimeUnit};
    use weir_types::graph::{FormerWindow, WindowSpec};

    use super::*;
    use crate::element::RowOp;
    use crate::testing::Collected;

    const TIMES: std::ops::Range<i64> = -30..70;

    fn op_at(time: i64) -> u8 {
        (if time % 3 == 0 { RowOp::Delete } else { RowOp::Insert }) as u8
    }

    fn schema(names: &[&str]) -> SchemaRef {
        let field = |name: &&str| Field::new(*name, DataType::Timestamp(TimeUnit::Millisecond, None), false);
        Arc::new(Schema::new(names.iter().map(field).collect::<Vec<_>>()))
    }

    /// Returns the time, the start and the end of each copy of `TIMES`.
    fn assign(windows: &AssignedWindows, batch_rows: usize) -> Vec<[i64; 3]> {
        let spec = UnnestSpec {
            column: 0,
            outer: false,
            input_columns: vec![0],
            element_columns: vec![0, 1, 2],
            condition: None,
            windows: Some(windows.clone()),
        };
        let mut assigner = WindowAssigner::new(&spec, windows, schema(&["t", "s", "e", "l"]), batch_rows).unwrap();
        let times: ArrayRef = Arc::new(TimestampMillisecondArray::from_iter_values(TIMES));
        let rows = RecordBatch::try_new(schema(&["t"]), vec![times]).unwrap();
        let mut out = Collected::default();
        assigner.process(Batch { rows, ops: Some(TIMES.map(op_at).collect()) }, &mut out).unwrap();
        let mut copies = Vec::new();
        for batch in &out.0 {
            assert!(batch.len() <= batch_rows);
            for (row, op) in batch.ops.as_ref().unwrap().iter().enumerate() {
                let at =
                    |column: usize| batch.rows.column(column).as_primitive::<TimestampMillisecondType>().value(row);
                assert_eq!((*op, at(3)), (op_at(at(0)), at(2) - 1));
                copies.push([at(0), at(1), at(2)]);
            }
        }
        copies
    }

    /// Returns the start of the window of a definition that ends at `end`, if it has one.
    fn start_of(window: WindowSpec, end: i64) -> Option<i64> {
        let (lengths, period, offset) = match window {
            WindowSpec::Tumble { size_ms, offset_ms } => (vec![size_ms], size_ms, offset_ms),
            WindowSpec::Hop { size_ms, slide_ms, offset_ms } => (vec![size_ms], slide_ms, offset_ms),
            WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
                ((1..=size_ms / step_ms).map(|steps| steps * step_ms).collect(), size_ms, offset_ms)
            }
            WindowSpec::Session { .. } => return None,
        };
        lengths.into_iter().map(|length| end - length).find(|start| (start - offset) % period == 0)
    }

    #[test]
    fn a_row_is_copied_into_the_windows_that_each_definition_has_between_its_cuts() {
        // All of them have a boundary at 13 and at 37.
        let all = [
            WindowSpec::Tumble { size_ms: 4, offset_ms: 1 },
            WindowSpec::Tumble { size_ms: 12, offset_ms: -11 },
            WindowSpec::Hop { size_ms: 7, slide_ms: 3, offset_ms: 0 },
            WindowSpec::Hop { size_ms: 30, slide_ms: 6, offset_ms: 1 },
            WindowSpec::Cumulate { size_ms: 12, step_ms: 3, offset_ms: 1 },
        ];
        let pairs = all.iter().flat_map(|first| all.iter().map(move |second| (*first, *second)));
        for ((first, second), window) in pairs.flat_map(|pair| all.map(|window| (pair, window))) {
            let former = [FormerWindow { window: first, until_ms: 13 }, FormerWindow { window: second, until_ms: 37 }];
            for (cuts, batch_rows) in [(0, 1000), (1, 7), (2, 1000)] {
                let windows = AssignedWindows { window, former_windows: former[..cuts].to_vec() };
                let copy = |time: i64, end: i64| {
                    let former = windows.former_windows.iter().find(|former| end <= former.until_ms);
                    let start = start_of(former.map_or(window, |former| former.window), end)?;
                    (start <= time).then_some([time, start, end])
                };
                let expected = TIMES.flat_map(|time| (time + 1..time + 40).filter_map(move |end| copy(time, end)));
                assert_eq!(assign(&windows, batch_rows), expected.collect::<Vec<_>>(), "{windows:?}");
            }
        }
    }
}
