//! Tests of frames that extend before and after the current row, and of positional functions, over updating input.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use arrow::datatypes::{DataType, Field};
use proptest::prelude::*;
use weir_operators::element::RowOp;
use weir_operators::over::build;
use weir_operators::ttl::StateTtl;
use weir_testkit::size::sized;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Frame, OverMode, OverSpec, Positional, RowChanges, SortColumn,
};

use super::harness::{
    Event, FLOAT, Folded, ID, KEY, Live, PRICE, Row, Subtasks, TEXT, TIME, WIDTH, compare, events, input_schema,
    orders, output_schema, sort, text_of,
};

/// A function, its argument, and the type of its result.
type Call = (AggregateFunction, Option<usize>, DataType);

const SECOND: NonZeroU64 = NonZeroU64::new(2).unwrap();
const THIRDS: NonZeroU64 = NonZeroU64::new(3).unwrap();

const CALLS: [Call; 7] = [
    (AggregateFunction::Count, None, DataType::Int64),
    (AggregateFunction::Positional(Positional::NthValue(SECOND)), Some(TEXT), DataType::Utf8),
    (AggregateFunction::Sum, Some(FLOAT), DataType::Float64),
    (AggregateFunction::LastValue, Some(PRICE), DataType::Int64),
    (AggregateFunction::Positional(Positional::Ntile(THIRDS)), None, DataType::Int64),
    (AggregateFunction::Positional(Positional::PercentRank), None, DataType::Float64),
    (AggregateFunction::Positional(Positional::CumeDist), None, DataType::Float64),
];
/// The number of leading calls that support any frame.
const FRAMED: usize = 4;

fn subtasks(calls: &[Call], order: &[SortColumn], frame: Frame) -> (Subtasks, Folded) {
    let call = |(function, argument, _): &Call| AggregateSpec {
        function: *function,
        argument: *argument,
        distinct: false,
        filter: None,
    };
    let mode = OverMode::Updates { input: RowChanges::Retracts, update_before: true };
    let spec =
        OverSpec { keys: vec![KEY], order: order.to_vec(), frame, aggregates: calls.iter().map(call).collect(), mode };
    let output =
        output_schema((0..).zip(calls).map(|(index, call)| Field::new(format!("r{index}"), call.2.clone(), true)));
    let make = move |range| build(&spec, &input_schema(), output.clone(), range, &StateTtl::default()).unwrap() as _;
    (Subtasks::new(make, &[KEY], 2), Folded { update_before: true, upsert_key: Some(vec![ID]), ..Folded::default() })
}

/// Returns the signed distance from row `from` to row `to`, as a frame measures it.
fn offset(by_rows: bool, order: &[SortColumn], rows: &[&Row], [from, to]: [usize; 2]) -> i128 {
    let side = compare(order, rows[to], rows[from]) as i128;
    let sort = order[0];
    let value = |row: &Row| if sort.column == PRICE { row.price } else { Some(row.time) };
    match (value(rows[from]), value(rows[to])) {
        _ if by_rows => to as i128 - from as i128,
        (Some(from), Some(to)) if order.len() == 1 && [PRICE, TIME].contains(&sort.column) => {
            side * i128::from(from.abs_diff(to))
        }
        _ => side * i128::MAX,
    }
}

/// Returns the expected results for row `own` among the sorted rows of its key.
fn results(order: &[SortColumn], frame: Frame, rows: &[&Row], own: usize) -> Vec<String> {
    let Frame::Between { rows: by_rows, start, end } = frame else { panic!("{frame:?}") };
    let is_null = !by_rows && order[0].column == PRICE && rows[own].price.is_none();
    let edge = |edge: i64| if is_null { 0 } else { i128::from(edge) };
    let within = |other: &usize| {
        let offset = offset(by_rows, order, rows, [own, *other]);
        start.is_none_or(|start| offset >= edge(start)) && end.is_none_or(|end| offset <= edge(end))
    };
    let framed: Vec<&Row> = (0..rows.len()).filter(within).map(|other| rows[other]).collect();
    let text = |value: Option<String>| value.unwrap_or_else(|| "NULL".to_owned());
    let before = rows.iter().filter(|other| compare(order, other, rows[own]).is_lt()).count();
    let until = rows.iter().filter(|other| compare(order, other, rows[own]).is_le()).count();
    // NTILE buckets: assign them round-robin, then sort.
    let mut parts: Vec<usize> = (0..rows.len()).map(|row| row % 3 + 1).collect();
    parts.sort_unstable();
    vec![
        framed.len().to_string(),
        text(framed.get(1).and_then(|row| row.text.clone())),
        text(framed.iter().map(|row| row.float).reduce(|a, b| a + b).map(|sum| format!("{sum:?}"))),
        text(framed.iter().rev().find_map(|row| row.price).map(|price| price.to_string())),
        parts[own].to_string(),
        format!("{:?}", if before == 0 { 0.0 } else { before as f64 / (rows.len() - 1) as f64 }),
        format!("{:?}", until as f64 / rows.len() as f64),
    ]
}

fn follow(calls: &[Call], order: &[SortColumn], frame: Frame, events: &[Event]) {
    let (mut subtasks, mut folded) = subtasks(calls, order, frame);
    let mut live = Live::default();
    for event in events {
        match event {
            Event::Batch(rows, dice) => {
                let before = folded.by_key.clone();
                let changes = live.apply(rows, dice, true, true);
                if changes.is_empty() {
                    continue;
                }
                subtasks.process(&changes, &mut folded);
                for (_, row) in folded.emitted.iter().filter(|(op, _)| *op == RowOp::UpdateAfter as u8) {
                    assert_ne!(before.get(&row[..1]), Some(row), "it is as it was");
                }
            }
            Event::Watermark(_) => {}
            Event::Checkpoint(completes) => subtasks.checkpoint(*completes),
            Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
        }
    }
    let mut expected = BTreeMap::new();
    for mut rows in live.by_key().into_values() {
        rows.sort_by(|a, b| compare(order, a, b));
        for own in 0..rows.len() {
            let results = results(order, frame, &rows, own).into_iter().take(calls.len());
            expected.insert(text_of(rows[own]).into_iter().chain(results).collect::<Vec<_>>(), 1);
        }
    }
    assert_eq!(folded.rows, expected);
}

fn edge() -> impl Strategy<Value = Option<i64>> {
    prop::option::weighted(0.8, -3i64..4)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(6, 24), ..ProptestConfig::default() })]

    #[test]
    fn frames_of_rows_may_begin_and_end_anywhere(start in edge(), end in edge(), order in orders(), events in events()) {
        follow(&CALLS[..FRAMED], &order, Frame::Between { rows: true, start, end }, &events);
    }

    #[test]
    fn ranges_may_begin_and_end_anywhere(
        start in edge(), end in edge(), by_price: bool, descending: bool, nulls_first: bool, events in events(),
    ) {
        let order = SortColumn { column: if by_price { PRICE } else { TIME }, descending, nulls_first };
        follow(&CALLS[..FRAMED], &[order], Frame::Between { rows: false, start, end }, &events);
    }

    #[test]
    fn rows_that_are_equal_in_any_order_share_a_range(end in prop::option::of(Just(0)), order in orders(), events in events()) {
        follow(&CALLS[..FRAMED], &order, Frame::Between { rows: false, start: Some(0), end }, &events);
    }

    #[test]
    fn tiles_and_shares_follow_the_rows_of_their_key(order in orders(), events in events()) {
        follow(&CALLS, &order, Frame::WHOLE, &events);
    }
}

fn at(time: i64) -> Row {
    Row {
        id: 0,
        key: None,
        price: None,
        text: Some(time.to_string()),
        time,
        float: 1.0 / (time + 1) as f64,
        flag: true,
    }
}

/// Follows one key that grows at its end, and sometimes changes further back.
fn follow_growing_key(
    calls: &[Call],
    frame: Frame,
    steps: &[(usize, usize, bool)],
    expected: impl Fn(&[&Row], usize) -> Vec<String>,
) {
    let order = [sort(TIME, false)];
    let (mut subtasks, mut folded) = subtasks(calls, &order, frame);
    let mut rows: Vec<Row> = Vec::new();
    for (number, &(added, distance, restores)) in (0..).zip(steps) {
        let removed = rows.len().checked_sub(distance * distance + 1).map(|index| rows.remove(index));
        let start = rows.last().map_or(0, |last| last.time) - number % 3 * distance as i64;
        let row = |index: i64| {
            let id = number * 1000 + index;
            Row { id, price: (id % 5 > 0).then_some(id % 7 + id / 3000), ..at(start.max(0) + index / 2) }
        };
        let added: Vec<Row> = (0..added as i64).map(row).collect();
        let changes = removed.map(|row| (RowOp::Delete, row)).into_iter();
        let changes: Vec<_> = changes.chain(added.iter().map(|row| (RowOp::Insert, row.clone()))).collect();
        subtasks.process(&changes, &mut folded);
        rows.extend(added);
        rows.sort_by_key(|row| row.time);
        if restores {
            subtasks = subtasks.rescale(1, true);
        }
    }
    let rows: Vec<&Row> = rows.iter().collect();
    let row = |own| (text_of(rows[own]).into_iter().chain(expected(&rows, own)).collect::<Vec<_>>(), 1);
    assert_eq!(folded.rows, (0..rows.len()).map(row).collect());
}

fn growth() -> impl Strategy<Value = Vec<(usize, usize, bool)>> {
    prop::collection::vec((1usize..50, 0usize..15, prop::bool::weighted(0.05)), 16)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(4, 12), ..ProptestConfig::default() })]

    #[test]
    fn frames_from_the_first_row_continue_the_totals_of_earlier_rows(rows: bool, end in -3i64..4, steps in growth()) {
        let frame = Frame::Between { rows, start: None, end: Some(end) };
        let calls = [0, 2, 3].map(|call| CALLS[call].clone());
        follow_growing_key(&calls, frame, &steps, |rows, own| {
            let results = results(&[sort(TIME, false)], frame, rows, own);
            [0, 2, 3].map(|call| results[call].clone()).into()
        });
    }

    #[test]
    fn the_maximum_of_a_whole_key_reaches_all_of_its_rows(steps in growth()) {
        follow_growing_key(&[(AggregateFunction::Max, Some(PRICE), DataType::Int64)], Frame::WHOLE, &steps, |rows, _| {
            vec![rows.iter().filter_map(|row| row.price).max().map_or("NULL".to_owned(), |most| most.to_string())]
        });
    }
}

#[test]
fn float_aggregates_are_retracted_exactly_as_emitted() {
    let calls = [AggregateFunction::Sum, AggregateFunction::Avg, AggregateFunction::VarPop];
    let calls = calls.map(|function| (function, Some(FLOAT), DataType::Float64));
    let ahead = |end| Frame::Between { rows: true, start: Some(0), end };
    for frame in [Frame::Rows { preceding: Some(7) }, Frame::Rows { preceding: None }, ahead(Some(7)), ahead(None)] {
        let (mut subtasks, mut folded) = subtasks(&calls, &[sort(TIME, false)], frame);
        let mut live = Live::default();
        subtasks.process(&live.apply(&(0..40).map(at).collect::<Vec<_>>(), &[], true, true), &mut folded);
        subtasks = subtasks.rescale(1, false);
        for dice in 0..40 {
            subtasks.process(&live.apply(&[], &[dice * 5], true, true), &mut folded);
        }
        assert_eq!(folded.rows, BTreeMap::new(), "{frame:?}");
    }
}

#[test]
fn insert_into_a_large_partition_updates_only_affected_results() {
    let next = (AggregateFunction::Positional(Positional::NthValue(NonZeroU64::MIN)), Some(TEXT), DataType::Utf8);
    let lead = Frame::Between { rows: true, start: Some(1), end: Some(1) };
    // LEAD changes for the preceding row. With NTILE(3), two rows at bucket boundaries change buckets.
    for (call, frame, expected) in [
        (next, lead, vec![("1200", "1202"), ("1200", "1201"), ("1201", "1202")]),
        (
            CALLS[4].clone(),
            Frame::WHOLE,
            vec![("1201", "1"), ("1998", "1"), ("1998", "2"), ("3998", "2"), ("3998", "3")],
        ),
    ] {
        let (mut subtasks, mut folded) = subtasks(&[call], &[sort(TIME, false)], frame);
        let mut live = Live::default();
        let rows: Vec<Row> = (0..2_999).map(|row| at(2 * row)).collect();
        subtasks.process(&live.apply(&rows, &[], true, true), &mut folded);
        subtasks.process(&live.apply(&[at(1_201)], &[], true, true), &mut folded);
        let emitted = folded.emitted.iter().map(|(_, row)| (row[TEXT].as_str(), row[WIDTH].as_str()));
        assert_eq!(emitted.collect::<Vec<_>>(), expected);
    }
}
