//! Tests of `OVER` aggregation with every kind of order and frame.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arrow::array::AsArray;
use arrow::datatypes::{DataType, Field, Int64Type};
use proptest::prelude::*;
use weir_operators::clock::Clock;
use weir_operators::element::{Batch, RowOp, Watermark};
use weir_operators::operator::{Collector, Progress};
use weir_operators::over::build;
use weir_operators::ttl::StateTtl;
use weir_state::columns::same;
use weir_state::schema::over_tables;
use weir_testkit::size::sized;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, AggregateSpec, Frame, Output, OverMode, OverSpec, RowChanges, SortColumn};
use weir_types::key_range::KeyRange;

use super::harness::{
    Event, FLAG, FLOAT, Folded, ID, KEY, Live, PRICE, Row, Subtasks, TEXT, TIME, WIDTH, batch_of, check_idle, compare,
    events, input_schema, orders, output_schema, sort, text_of,
};

fn calls() -> Vec<(AggregateSpec, Field)> {
    use AggregateFunction::{Avg, Count, Max, Min, Sum};
    let call = |function, argument, distinct, filter| AggregateSpec { function, argument, distinct, filter };
    let field = |name: &str, data_type| Field::new(name, data_type, true);
    vec![
        (call(Count, None, false, None), field("n", DataType::Int64)),
        (call(Sum, Some(PRICE), false, None), field("sum", DataType::Int64)),
        (call(Avg, Some(PRICE), false, Some(FLAG)), field("avg", DataType::Int64)),
        (call(Min, Some(FLOAT), false, None), field("min", DataType::Float64)),
        (call(Max, Some(TEXT), false, None), field("max", DataType::Utf8)),
        (call(Count, Some(TEXT), true, None), field("texts", DataType::Int64)),
    ]
}

/// Computes the expected aggregates over `rows`.
fn aggregate(rows: &[&Row]) -> Vec<String> {
    let text = |value: Option<String>| value.unwrap_or_else(|| "NULL".to_owned());
    let prices = || rows.iter().filter_map(|row| row.price);
    let flagged: Vec<i64> = rows.iter().filter(|row| row.flag).filter_map(|row| row.price).collect();
    let mean = flagged.iter().copied().fold(0i64, i64::wrapping_add).checked_div(flagged.len() as i64);
    vec![
        rows.len().to_string(),
        text(prices().reduce(i64::wrapping_add).map(|sum| sum.to_string())),
        text(mean.map(|mean| mean.to_string())),
        text(rows.iter().map(|row| row.float).reduce(f64::min).map(|min| format!("{min:?}"))),
        text(rows.iter().filter_map(|row| row.text.clone()).max()),
        rows.iter().filter_map(|row| row.text.as_ref()).collect::<BTreeSet<_>>().len().to_string(),
    ]
}

/// Returns each row with its expected results. `rows` are sorted and share one key.
fn results(spec: &OverSpec, rows: &[&Row]) -> Vec<Vec<String>> {
    let distance = |from: &Row, to: &Row| match spec.order[0].column {
        TIME => from.time.abs_diff(to.time),
        other => panic!("no distance in column {other}"),
    };
    let over = |index: usize| {
        let row = rows[index];
        let peer = |other: &Row| compare(&spec.order, other, rows[index]).is_eq();
        let frame: Vec<&Row> = match spec.frame {
            Frame::Rows { preceding } => {
                rows[preceding.map_or(0, |n| index.saturating_sub(n as usize))..=index].to_vec()
            }
            Frame::Range { preceding } => {
                let within = |other: &&&Row| {
                    peer(other)
                        || (compare(&spec.order, other, row).is_lt()
                            && preceding.is_none_or(|reach| distance(other, row) <= reach))
                };
                rows.iter().filter(within).copied().collect()
            }
            Frame::Between { .. } => panic!("these frames end with their rows"),
        };
        text_of(row).into_iter().chain(aggregate(&frame).into_iter().take(spec.aggregates.len())).collect()
    };
    (0..rows.len()).map(over).collect()
}

fn expected(spec: &OverSpec, live: &Live) -> BTreeMap<Vec<String>, i64> {
    let mut all = BTreeMap::new();
    for mut rows in live.by_key().into_values() {
        rows.sort_by(|a, b| compare(&spec.order, a, b));
        results(spec, &rows).into_iter().for_each(|row| *all.entry(row).or_default() += 1);
    }
    all
}

/// The number of leading calls whose frames slide incrementally, provided that no other call is present.
const MOVING: usize = 4;

fn spec(order: Vec<SortColumn>, frame: Frame, mode: OverMode) -> OverSpec {
    let aggregates = calls().into_iter().map(|(call, _)| call).collect();
    OverSpec { keys: vec![KEY], order, frame, aggregates, mode }
}

fn subtasks(spec: &OverSpec, p: usize) -> Subtasks {
    with_ttl(spec, p, StateTtl::default())
}

fn with_ttl(spec: &OverSpec, p: usize, ttl: StateTtl) -> Subtasks {
    let calls = calls().into_iter().take(spec.aggregates.len());
    let output = output_schema(calls.map(|(_, field)| field));
    let of = spec.clone();
    Subtasks::new(move |range| build(&of, &input_schema(), output.clone(), range, &ttl).unwrap(), &spec.keys, p)
}

fn frames() -> impl Strategy<Value = Frame> {
    let reach = || prop_oneof![4 => (0u64..8).prop_map(Some), 1 => Just(None)];
    prop_oneof![
        reach().prop_map(|preceding| Frame::Rows { preceding }),
        reach().prop_map(|preceding| Frame::Range { preceding }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(8, 32), ..ProptestConfig::default() })]

    #[test]
    fn in_event_time_every_row_is_emitted_once_when_the_watermark_reaches_it(
        frame in frames(), moves in any::<bool>(), events in events(),
    ) {
        let mut spec = spec(vec![sort(TIME, false)], frame, OverMode::EventTime);
        spec.aggregates.truncate(if moves { MOVING } else { usize::MAX });
        let mut subtasks = subtasks(&spec, 2);
        let mut live = Live::default();
        let mut late = 0;
        let mut last = i64::MIN;
        let mut folded = Folded::default();
        for event in events {
            match event {
                Event::Batch(mut rows, _) if !rows.is_empty() => {
                    if matches!(frame, Frame::Rows { .. }) {
                        // Avoid ties, because their order is unspecified.
                        let taken: BTreeSet<i64> = live.rows.iter().map(|row| row.time).collect();
                        let mut seen = BTreeSet::new();
                        rows.retain(|row| !taken.contains(&row.time) && seen.insert(row.time));
                    }
                    if rows.is_empty() {
                        continue;
                    }
                    let changes = live.apply(&rows, &[], false, false);
                    subtasks.process(&changes, &mut folded);
                    prop_assert!(folded.emitted.is_empty());
                    let before = live.rows.len();
                    let came = changes.iter().map(|(_, row)| row.id).min().unwrap();
                    live.rows.retain(|row| row.id < came || row.time > last);
                    late += before - live.rows.len();
                }
                Event::Batch(..) => {}
                Event::Watermark(forward) => {
                    let next = last.max(-1) + forward;
                    folded.rows.clear();
                    subtasks.advance(next, &mut folded);
                    let reached = Live { rows: live.rows.iter().filter(|row| row.time <= next).cloned().collect(), ..Live::default() };
                    let mut due = expected(&spec, &reached);
                    due.retain(|row, _| {
                        let id = row[ID].parse::<i64>().unwrap();
                        reached.rows.iter().any(|row| row.id == id && row.time > last)
                    });
                    prop_assert_eq!(&folded.rows, &due);
                    last = next;
                }
                Event::Checkpoint(completes) => subtasks.checkpoint(completes),
                Event::Restore(p, incremental) => {
                    late -= subtasks.late_rows() as usize;
                    subtasks = subtasks.rescale(p, incremental);
                }
            }
        }
        prop_assert_eq!(subtasks.late_rows(), late as u64);
        if let Frame::Range { preceding: Some(_) } = frame {
            subtasks.advance(1000, &mut folded);
            subtasks.advance(2000, &mut folded);
            prop_assert_eq!(subtasks.rows_kept(), 0, "what no frame reaches is forgotten");
        }
    }

    #[test]
    fn in_processing_time_every_row_is_emitted_as_it_comes(
        preceding in prop::option::of(0u64..6), moves in any::<bool>(), events in events(),
    ) {
        let mut spec = spec(Vec::new(), Frame::Rows { preceding }, OverMode::ProcessingTime);
        spec.aggregates.truncate(if moves { MOVING } else { usize::MAX });
        let mut subtasks = subtasks(&spec, 2);
        let mut live = Live::default();
        let mut folded = Folded::default();
        for event in events {
            match event {
                Event::Batch(rows, _) if !rows.is_empty() => {
                    subtasks.process(&live.apply(&rows, &[], false, false), &mut folded);
                    // Earlier output is never updated.
                    prop_assert_eq!(&folded.rows, &expected(&spec, &live));
                }
                Event::Batch(..) | Event::Watermark(_) => {}
                Event::Checkpoint(completes) => subtasks.checkpoint(completes),
                Event::Restore(p, incremental) => subtasks = subtasks.rescale(p, incremental),
            }
        }
    }

    #[test]
    fn results_match_the_reference_for_updating_input(
        rows in prop::option::of(prop::option::of(0u64..5)),
        order in orders(),
        input in prop_oneof![
            Just(RowChanges::Inserts), Just(RowChanges::Retracts), Just(RowChanges::Upserts(vec![KEY, ID]))
        ],
        update_before in any::<bool>(),
        events in events(),
    ) {
        let (frame, order) = match rows {
            // The id breaks all ties.
            Some(preceding) => (Frame::Rows { preceding }, vec![order[0], sort(ID, false)]),
            None => (Frame::Range { preceding: None }, order),
        };
        follow(spec(order, frame, OverMode::Updates { input, update_before }), &events);
    }

    #[test]
    fn time_range_frames_reflect_inserts_and_retractions(reach in 0u64..20, descending in any::<bool>(), events in events()) {
        let mode = OverMode::Updates { input: RowChanges::Retracts, update_before: true };
        follow(spec(vec![sort(TIME, descending)], Frame::Range { preceding: Some(reach) }, mode), &events);
    }
}

fn follow(spec: OverSpec, events: &[Event]) {
    let OverMode::Updates { input, update_before } = &spec.mode else { panic!("{:?}", spec.mode) };
    let mut subtasks = subtasks(&spec, 2);
    let mut live = Live::default();
    // Without `UpdateBefore`, consumers identify rows by key.
    let upsert_key = (!update_before).then(|| vec![ID]);
    let mut folded = Folded { upsert_key, update_before: *update_before, ..Folded::default() };
    for event in events {
        match event {
            Event::Batch(rows, dice) => {
                let changes = live.apply(rows, dice, *input != RowChanges::Inserts, *input == RowChanges::Retracts);
                if !changes.is_empty() {
                    subtasks.process(&changes, &mut folded);
                }
            }
            Event::Watermark(_) => {}
            Event::Checkpoint(completes) => subtasks.checkpoint(*completes),
            Event::Restore(p, incremental) => subtasks = subtasks.rescale(*p, *incremental),
        }
        assert_eq!(folded.rows, expected(&spec, &live));
    }
    let emitted = folded.emitted.iter().filter(|(op, _)| *op == RowOp::UpdateBefore as u8).count();
    assert!(*update_before || emitted == 0);
}

#[test]
fn written_state_tables_match_the_restore_plan_schemas() {
    let updates = OverMode::Updates { input: RowChanges::Retracts, update_before: true };
    for (preceding, mode) in [(None, OverMode::EventTime), (Some(3), OverMode::EventTime), (None, updates)] {
        let spec = spec(vec![sort(TIME, false)], Frame::Rows { preceding }, mode);
        let mut subtasks = subtasks(&spec, 1);
        let mut live = Live::default();
        let mut folded = Folded { update_before: true, ..Folded::default() };
        let row =
            |time| Row { id: 0, key: None, price: None, text: Some("a".to_owned()), time, float: 0.0, flag: true };
        subtasks.process(&live.apply(&[row(1), row(5)], &[], false, false), &mut folded);
        subtasks.advance(2, &mut folded);
        let output = output_schema(calls().into_iter().map(|(_, field)| field));
        let expected = over_tables(&spec, &input_schema(), &output);
        let written = subtasks.schemas();
        assert_eq!(expected.len(), written.len(), "{written:?}");
        assert!(expected.iter().all(|(name, schema)| same(schema, &written[name])), "{expected:?} {written:?}");
    }
}

/// The size of the largest batch, and the count emitted with each row.
#[derive(Default)]
struct Counts(usize, Vec<i64>);

impl Collector for Counts {
    fn emit(&mut self, _: Output, batch: Batch) -> Result<()> {
        self.0 = self.0.max(batch.len());
        self.1.extend(batch.rows.column(WIDTH).as_primitive::<Int64Type>().values());
        Ok(())
    }
}

#[test]
fn very_many_rows_of_a_key_come_in_batches_of_bounded_size() {
    const ROWS: i64 = 20_000;
    // The first timestamp has one row, and every later one has two.
    let time_of = |row: i64| (row + 1) / 2;
    let until = |time: i64| (2 * time + 1).clamp(0, ROWS);
    let of_range = |row: i64| until(time_of(row)) - if time_of(row) < 4 { 0 } else { until(time_of(row) - 4) };
    let expected: [(Frame, &dyn Fn(i64) -> i64); 4] = [
        (Frame::Rows { preceding: Some(5) }, &|row| (row + 1).min(6)),
        (Frame::Rows { preceding: None }, &|row| row + 1),
        (Frame::Range { preceding: Some(3) }, &of_range),
        (Frame::Range { preceding: None }, &|row| until(time_of(row))),
    ];
    let row = |id| Row { id, key: None, price: None, text: None, time: time_of(id), float: 0.0, flag: true };
    let rows: Vec<Row> = (0..ROWS).map(row).collect();
    for (frame, expected) in expected {
        let mut spec = spec(vec![sort(TIME, false)], frame, OverMode::EventTime);
        spec.aggregates.truncate(1);
        let output = output_schema(calls().into_iter().take(1).map(|(_, field)| field));
        let mut operator = build(&spec, &input_schema(), output, KeyRange::FULL, &StateTtl::default()).unwrap();
        let mut found = Counts::default();
        operator.process(Batch::inserts(batch_of(&rows.iter().collect::<Vec<_>>())), &mut found).unwrap();
        while operator.advance(Watermark(ROWS), &mut found).unwrap() == Progress::More {}
        assert!(found.0 <= 8193, "{} rows in a batch", found.0);
        assert_eq!(found.1, (0..ROWS).map(expected).collect::<Vec<_>>(), "{frame:?}");
    }
}

#[test]
fn rows_that_the_end_of_input_has_released_do_not_come_again_after_a_restore() {
    for (preceding, incremental) in [(Some(2), true), (Some(2), false), (None, true)] {
        let spec = spec(vec![sort(TIME, false)], Frame::Rows { preceding }, OverMode::EventTime);
        let mut subtasks = subtasks(&spec, 1);
        let mut live = Live::default();
        let mut folded = Folded::default();
        assert_eq!([0, 0].map(|key| count(&mut subtasks, &mut live, &OverMode::EventTime, key)), ["1", "2"]);
        subtasks.advance(i64::MAX, &mut folded);
        let mut subtasks = subtasks.rescale(2, incremental);
        subtasks.advance(i64::MAX, &mut folded);
        assert_eq!(folded.rows.len(), 0, "{:?}", folded.rows);
    }
}

#[test]
fn rows_are_not_emitted_again_after_merging_subtasks_with_different_watermarks() {
    for preceding in [None, Some(3), Some(20)] {
        for frame in [Frame::Rows { preceding }, Frame::Range { preceding }] {
            let spec = spec(vec![sort(TIME, false)], frame, OverMode::EventTime);
            check_idle(|| subtasks(&spec, 2));
        }
    }
}

/// Inserts a row for `key` and returns the running count emitted with it.
fn count(subtasks: &mut Subtasks, live: &mut Live, mode: &OverMode, key: i32) -> String {
    let price = None;
    let text = Some("a".to_owned());
    let row = Row { id: 0, key: Some(key), price, text, time: live.next + 1, float: 0.0, flag: true };
    let mut folded = Folded { update_before: true, ..Folded::default() };
    subtasks.process(&live.apply(&[row], &[], false, false), &mut folded);
    if *mode == OverMode::EventTime {
        subtasks.advance(live.next, &mut folded);
    }
    let id = live.next.to_string();
    let counts = folded.rows.keys().filter(|row| row[ID] == id).map(|row| row[WIDTH].clone());
    counts.collect::<Vec<_>>().join(",")
}

#[test]
fn inactive_keys_expire_after_their_ttl() {
    let hand = Arc::new(AtomicI64::new(1_000_000));
    let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
    let updates = OverMode::Updates { input: RowChanges::Inserts, update_before: true };
    let by_time = vec![sort(TIME, false)];
    for (order, preceding, mode) in [
        (by_time.clone(), None, OverMode::EventTime),
        (by_time, Some(5), OverMode::EventTime),
        (Vec::new(), None, OverMode::ProcessingTime),
        (Vec::new(), Some(5), OverMode::ProcessingTime),
        (vec![sort(ID, false)], None, updates),
    ] {
        let spec = spec(order, Frame::Rows { preceding }, mode.clone());
        let start = hand.load(Ordering::Relaxed);
        let mut subtasks = with_ttl(&spec, 1, ttl.clone());
        let mut live = Live::default();
        let at = |ms: i64| hand.store(start + ms, Ordering::Relaxed);
        assert_eq!([0, 1].map(|key| count(&mut subtasks, &mut live, &mode, key)), ["1", "1"]);
        subtasks.checkpoint(true);
        at(500);
        assert_eq!(count(&mut subtasks, &mut live, &mode, 1), "2", "{spec:?}");
        at(950);
        let mut subtasks = subtasks.rescale(2, true);
        assert_eq!([0, 1].map(|key| count(&mut subtasks, &mut live, &mode, key)), ["1", "3"], "{spec:?}");
        at(10_000);
        assert_eq!(subtasks.rows_kept(), 0, "{spec:?}");
        hand.store(start + 20_000, Ordering::Relaxed);
    }
}

#[test]
fn many_keys_expire_incrementally() {
    let hand = Arc::new(AtomicI64::new(1_000_000));
    let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
    let updates = OverMode::Updates { input: RowChanges::Inserts, update_before: true };
    for (column, mode) in [(TIME, OverMode::EventTime), (ID, updates)] {
        let mut spec = spec(vec![sort(column, false)], Frame::Rows { preceding: Some(5) }, mode);
        spec.aggregates.truncate(1);
        let output = output_schema(calls().into_iter().take(1).map(|(_, field)| field));
        let mut operator = build(&spec, &input_schema(), output, KeyRange::FULL, &ttl).unwrap();
        let mut found = Counts::default();
        for time in [1, 2] {
            let row = |id| Row { id, key: Some(id as i32), price: None, text: None, time, float: 0.0, flag: true };
            let rows: Vec<Row> = (0..20_000).map(row).collect();
            operator.process(Batch::inserts(batch_of(&rows.iter().collect::<Vec<_>>())), &mut found).unwrap();
            while operator.advance(Watermark(time), &mut found).unwrap() == Progress::More {}
            hand.fetch_add(2_000, Ordering::Relaxed);
            let steps = std::iter::from_fn(|| (operator.expire_state().unwrap() == Progress::More).then_some(()));
            assert_eq!(steps.count(), 3, "{spec:?}");
        }
        assert_eq!(found.1, [1; 40_000]);
    }
}

#[test]
fn keys_with_rows_that_wait_for_the_watermark_are_kept_beyond_their_time_to_live() {
    let hand = Arc::new(AtomicI64::new(1_000_000));
    let ttl = StateTtl { ttl_ms: Some(800), clock: Clock::Hand(Arc::clone(&hand)) };
    for preceding in [None, Some(5)] {
        let spec = spec(vec![sort(TIME, false)], Frame::Rows { preceding }, OverMode::EventTime);
        let mut subtasks = with_ttl(&spec, 1, ttl.clone());
        let mut live = Live::default();
        assert_eq!(count(&mut subtasks, &mut live, &OverMode::EventTime, 0), "1");
        let waiting = Row { time: 100, ..live.rows[0].clone() };
        let mut folded = Folded::default();
        subtasks.process(&live.apply(&[waiting], &[], false, false), &mut folded);
        for _ in 0..3 {
            hand.fetch_add(2_000, Ordering::Relaxed);
            assert_eq!(count(&mut subtasks, &mut live, &OverMode::EventTime, 1), "1");
        }
        subtasks.advance(100, &mut folded);
        assert_eq!(folded.rows.keys().map(|row| row[WIDTH].as_str()).collect::<Vec<_>>(), ["2"]);
    }
}
