//! Tests that an operator's output between two backpressure checks stays small, however wide its rows and results are.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use weir_types::Result;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Frame, GroupAggregateSpec, Output, OverMode, OverSpec, RankFunction, RankSpec,
    RowChanges, SortColumn, UnnestSpec,
};
use weir_types::key_range::KeyRange;

use super::group::GroupAggregate;
use super::portion::WIDE_BYTES;
use super::ttl::StateTtl;
use super::unnest::Unnest;
use super::{over, rank};
use crate::element::Batch;
use crate::operator::{Collector, Operator, Progress};

/// A collector that counts emitted rows and bytes.
#[derive(Default)]
struct Emitted {
    rows: usize,
    /// The bytes emitted since the last check.
    bytes: usize,
    all_bytes: usize,
}

impl Collector for Emitted {
    fn emit(&mut self, _output: Output, batch: Batch) -> Result<()> {
        self.rows += batch.len();
        self.bytes += batch.bytes();
        self.all_bytes += batch.bytes();
        Ok(())
    }
}

impl Emitted {
    fn look(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        assert!(bytes <= 2 * WIDE_BYTES, "{bytes} bytes at once");
    }
}

/// Passes a batch to an operator in the same way as an operator chain.
fn drive(operator: &mut dyn Operator, batch: Batch) -> Emitted {
    let mut out = Emitted::default();
    let mut waiting = VecDeque::from([batch]);
    while let Some(batch) = waiting.pop_front() {
        let parts = operator.portion(&batch).unwrap().cut(&batch).unwrap();
        let mut parts = parts.unwrap_or_else(|| vec![batch]).into_iter();
        let first = parts.next().unwrap();
        parts.rev().for_each(|part| waiting.push_front(part));
        let mut progress = operator.process_input(0, first, &mut out).unwrap();
        out.look();
        while progress == Progress::More {
            progress = operator.resume(&mut out).unwrap();
            out.look();
        }
    }
    out
}

fn schema(more: Vec<Field>) -> SchemaRef {
    let own = [
        Field::new("key", DataType::Int64, false),
        Field::new("ts", DataType::Timestamp(TimeUnit::Millisecond, None), false),
        Field::new("text", DataType::Utf8, true),
    ];
    Arc::new(Schema::new(own.into_iter().chain(more).collect::<Vec<_>>()))
}

fn batch(rows: &[(i64, i64, usize)]) -> Batch {
    let columns: Vec<ArrayRef> = vec![
        Arc::new(rows.iter().map(|row| Some(row.0)).collect::<Int64Array>()),
        Arc::new(rows.iter().map(|row| Some(row.1)).collect::<TimestampMillisecondArray>()),
        Arc::new(rows.iter().map(|row| Some("x".repeat(row.2))).collect::<StringArray>()),
    ];
    Batch::inserts(RecordBatch::try_new(schema(Vec::new()), columns).unwrap())
}

fn texts() -> DataType {
    DataType::List(Field::new("element", DataType::Utf8, true).into())
}

fn array_agg() -> AggregateSpec {
    AggregateSpec { function: AggregateFunction::ArrayAgg, argument: Some(2), distinct: false, filter: None }
}

fn by_time() -> Vec<SortColumn> {
    vec![SortColumn { column: 1, descending: false, nulls_first: true }]
}

fn frames(mode: OverMode) -> Box<dyn Operator> {
    let frame = Frame::Rows { preceding: None };
    let spec = OverSpec { keys: vec![0], order: by_time(), frame, aggregates: vec![array_agg()], mode };
    let output = schema(vec![Field::new("all", texts(), true)]);
    over::build(&spec, &schema(Vec::new()), output, KeyRange::FULL, &StateTtl::default()).unwrap()
}

#[test]
fn arrays_that_grow_with_their_frames_leave_some_at_a_time() {
    const ROWS: usize = 400;
    let rows: Vec<_> = (1..=ROWS as i64).map(|time| (7, time, 1_000)).collect();
    let sum = ROWS * ROWS / 2 * 1_000;

    let mut passing = frames(OverMode::ProcessingTime);
    let out = drive(passing.as_mut(), batch(&rows));
    assert!((out.rows, out.all_bytes > sum) == (ROWS, true));

    let mut changing = frames(OverMode::Updates { input: RowChanges::Inserts, update_before: true });
    let out = drive(changing.as_mut(), batch(&rows));
    assert!((out.rows, out.all_bytes > sum) == (ROWS, true));
    // A row that sorts first changes the array of every other row.
    let out = drive(changing.as_mut(), batch(&[(7, 0, 1_000)]));
    assert!((out.rows, out.all_bytes > 2 * sum) == (2 * ROWS + 1, true));
}

#[test]
fn a_few_large_groups_among_many_small_ones_leave_one_after_the_other() {
    const LARGE: i64 = 60;
    let aggregates = vec![array_agg()];
    let retracting = false;
    let update_before = true;
    let window_end = None;
    let combined = false;
    let spec = GroupAggregateSpec {
        keys: vec![0],
        aggregates,
        retracting,
        update_before,
        window_end,
        emits_early: false,
        combined,
    };
    let output =
        Arc::new(Schema::new(vec![Field::new("key", DataType::Int64, false), Field::new("all", texts(), true)]));
    let mut groups = GroupAggregate::new(&spec, &schema(Vec::new()), output, KeyRange::FULL).unwrap();
    drive(&mut groups, batch(&(0..3_000).map(|key| (key, 0, 1)).collect::<Vec<_>>()));
    for large in 0..LARGE {
        drive(&mut groups, batch(&[(large, 0, 1 << 20)]));
    }
    let out = drive(&mut groups, batch(&(0..3_000).map(|key| (key, 0, 1)).collect::<Vec<_>>()));
    assert_eq!(out.rows, 6_000);
    assert!(out.all_bytes > 2 * LARGE as usize * (1 << 20));
}

#[test]
fn wide_rows_whose_ranks_all_change_leave_some_at_a_time() {
    const ROWS: i64 = 2_000;
    let spec = RankSpec {
        function: RankFunction::RowNumber,
        keys: vec![0],
        order: by_time(),
        newest_first: false,
        from: 1,
        to: None,
        rank_column: true,
        window_end: None,
        input: RowChanges::Retracts,
        update_before: true,
        at_end: false,
    };
    let output = schema(vec![Field::new("rank", DataType::Int64, false)]);
    let mut rank = rank::build(&spec, &schema(Vec::new()), output, KeyRange::FULL, &StateTtl::default()).unwrap();
    let out = drive(rank.as_mut(), batch(&(1..=ROWS).map(|time| (7, time, 20_000)).collect::<Vec<_>>()));
    assert_eq!(out.rows, ROWS as usize);
    let out = drive(rank.as_mut(), batch(&[(7, 0, 20_000)]));
    assert!(out.rows > 2 * ROWS as usize && out.all_bytes > 2 * ROWS as usize * 20_000);
}

#[test]
fn a_wide_row_with_many_elements_is_repeated_some_times_at_once() {
    const ELEMENTS: usize = 1_000;
    let numbers = Field::new("element", DataType::Int64, true);
    let list = DataType::List(Arc::new(numbers.clone()));
    let lengths: Vec<usize> = [vec![1; 5_000], vec![ELEMENTS]].concat();
    let offsets = arrow::buffer::OffsetBuffer::from_lengths(lengths.iter().copied());
    let values: ArrayRef = Arc::new((0..i64::from(offsets[lengths.len()])).map(Some).collect::<Int64Array>());
    let lists = arrow::array::ListArray::try_new(Arc::new(numbers), offsets, values, None).unwrap();
    let texts: StringArray =
        lengths.iter().map(|length| Some("x".repeat(if *length > 1 { 100_000 } else { 1 }))).collect();
    let input = Schema::new(vec![Field::new("text", DataType::Utf8, true), Field::new("list", list, true)]);
    let rows = RecordBatch::try_new(Arc::new(input), vec![Arc::new(texts), Arc::new(lists)]).unwrap();
    let input_columns = vec![0];
    let element_columns = vec![0];
    let spec = UnnestSpec { column: 1, outer: false, input_columns, element_columns, condition: None, windows: None };
    let output = Schema::new(vec![Field::new("text", DataType::Utf8, true), Field::new("n", DataType::Int64, true)]);
    let out = drive(&mut Unnest::new(spec, Arc::new(output), 8192), Batch::inserts(rows));
    assert!((out.rows, out.all_bytes > ELEMENTS * 100_000) == (5_000 + ELEMENTS, true));
}
