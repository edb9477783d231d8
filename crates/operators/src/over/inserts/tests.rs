//! Tests of the rows that sliding frames read and keep.

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field};
use weir_types::graph::{AggregateFunction, AggregateSpec, SortColumn};

use super::*;
use crate::testing::{Collected, batch, schema};

/// Returns an operator that counts the rows of each frame, ordered by event time.
fn counting(frame: Frame) -> Ordered {
    let count = AggregateSpec { function: AggregateFunction::Count, argument: None, distinct: false, filter: None };
    let order = vec![SortColumn { column: 1, descending: false, nulls_first: true }];
    let spec = OverSpec { keys: vec![0], order, frame, aggregates: vec![count], mode: OverMode::EventTime };
    let count = Field::new("n", DataType::Int64, false);
    let fields = schema().fields().iter().map(|field| Field::clone(field)).chain([count]).collect::<Vec<_>>();
    let output = SchemaRef::new(Schema::new(fields));
    Ordered::new(&spec, &schema(), output, KeyRange::FULL, &StateTtl::default()).unwrap()
}

#[test]
fn only_rows_that_enter_or_leave_a_frame_are_read() {
    let mut over = counting(Frame::Rows { preceding: Some(500) });
    let mut out = Collected::default();
    let rows: Vec<(i64, i64)> = (1..=1000).map(|time| (7, time)).collect();
    over.process(batch(&rows), &mut out).unwrap();
    assert_eq!(over.advance(Watermark(1000), &mut out).unwrap(), Progress::Done);
    over.process(batch(&[(7, 1001)]), &mut out).unwrap();
    let mut due = Due::default();
    over.add_due(0, 500, u64::MAX, &mut due);
    assert_eq!((due.rows.len(), due.members.len()), (1, 2));
    assert_eq!(over.advance(Watermark(1001), &mut out).unwrap(), Progress::Done);
    let counts = out.0.iter().flat_map(|batch| batch.rows.column(2).as_primitive::<Int64Type>().values().to_vec());
    assert_eq!(counts.collect::<Vec<_>>(), (1..=1001).map(|row| row.min(501)).collect::<Vec<i64>>());
}

#[test]
fn rows_leave_a_frame_even_if_many_share_a_timestamp() {
    const ROWS: i64 = 10_000;
    let mut over = counting(Frame::Range { preceding: Some(10) });
    let mut out = Collected::default();
    let rows: Vec<(i64, i64)> = std::iter::once((7, 92)).chain((0..ROWS).map(|_| (7, 100))).collect();
    over.process(batch(&rows), &mut out).unwrap();
    while over.advance(Watermark(105), &mut out).unwrap() == Progress::More {}
    over.process(batch(&[(7, 106)]), &mut out).unwrap();
    while over.advance(Watermark(106), &mut out).unwrap() == Progress::More {}
    let counts = out.0.last().unwrap().rows.column(2).as_primitive::<Int64Type>().values().to_vec();
    assert_eq!(counts, [ROWS + 1]);
}
