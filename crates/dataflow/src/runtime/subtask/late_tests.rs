//! Tests that the same rows are late regardless of batch boundaries, arrival times and parallelism.

use std::collections::BTreeMap;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use datafusion::logical_expr::{ident, lit as literal};
use proptest::prelude::*;
use tokio::task::LocalSet;
use weir_types::deployment::{Deployment, Restore};
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Edge, Exchange, Frame, JoinInput, JoinKind, JoinSpec, Operator, OperatorSpec,
    Output, OverMode, OverSpec, SortColumn, TimeBounds, WindowAggregateSpec, WindowColumn, WindowSpec,
};
use weir_types::ids::OperatorId;
use weir_types::snapshot::{SplitPosition, StopMode};

use super::*;
use crate::fixtures::{at_start, deployment, edge, graph, rows, sink, source, stop_barrier};
use crate::testing::{LocalJob, TestConnectors};

const DELAY_MS: i64 = 3;

/// Rows of each partition: a key and an event time.
type Splits = Vec<Vec<(i64, i64)>>;

/// The contents of a sink, as a multiset of rows.
type Table = BTreeMap<Vec<i64>, usize>;

fn number(name: &str) -> Field {
    Field::new(name, DataType::Int64, false)
}

fn time(name: &str) -> Field {
    Field::new(name, DataType::Timestamp(TimeUnit::Millisecond, None), false)
}

fn count() -> AggregateSpec {
    AggregateSpec { function: AggregateFunction::Count, argument: None, distinct: false, filter: None }
}

fn operator(spec: OperatorSpec, fields: Vec<Field>) -> Operator {
    let id = OperatorId(2);
    let uid = Some("judge".to_owned());
    Operator { id, uid, name: "Judge".to_owned(), spec, schema: Arc::new(Schema::new(fields)), parallelism_max: None }
}

/// Returns an operator for `COUNT(*)` per key and window, with a side output for late rows.
fn windows(window: WindowSpec) -> Operator {
    let spec = WindowAggregateSpec {
        window,
        time_column: Some(1),
        keys: vec![0],
        aggregates: vec![count()],
        window_columns: vec![WindowColumn::Start, WindowColumn::End],
        emit_late_rows: true,
        combined: false,
        former_windows: Vec::new(),
    };
    operator(OperatorSpec::WindowAggregate(spec), vec![number("key"), number("count"), time("start"), time("end")])
}

/// Returns an OVER operator that counts, for each row, the rows of its key with the same or an earlier time.
fn over() -> Operator {
    let order = vec![SortColumn { column: 1, descending: false, nulls_first: true }];
    let frame = Frame::Range { preceding: None };
    let spec = OverSpec { keys: vec![0], order, frame, aggregates: vec![count()], mode: OverMode::EventTime };
    operator(OperatorSpec::Over(spec), vec![number("key"), time("ts"), number("count")])
}

/// Returns an interval join of rows that are less than 10 ms apart.
fn interval_join(kind: JoinKind) -> Operator {
    let input = || JoinInput {
        keys: vec![0],
        retracting: false,
        columns: vec!["key".to_owned(), "ts".to_owned()],
        volatile: Vec::new(),
    };
    let instant = |name: &str| datafusion::prelude::cast(ident(name), DataType::Int64);
    let apart = (instant("right.ts") - instant("left.ts")).between(literal(-10_i64), literal(10_i64));
    let bounds = TimeBounds::Interval { times: [1, 1], lower_ms: -10, upper_ms: 10 };
    let spec = JoinSpec {
        kind,
        inputs: [input(), input()],
        nulls_equal: vec![false],
        condition: Some(weir_functions::encode_expr(&apart, apart.to_string()).unwrap()),
        output: vec![0, 1, 3],
        bounds: Some(bounds),
        matches_at_window_end: false,
    };
    let nullable = |field: Field| field.with_nullable(true);
    operator(OperatorSpec::Join(spec), vec![nullable(number("key")), nullable(time("left")), nullable(time("right"))])
}

/// Returns a job that reads `splits` splits of one table. For a join, the splits alternate between two tables.
fn job(judge: &Operator, splits: usize, parallelism: u32, positions: Option<&[SplitPosition]>) -> Deployment {
    let joins = matches!(judge.spec, OperatorSpec::Join(_));
    let hash = || Exchange::Hash { keys: vec![0] };
    let out = Operator { schema: SchemaRef::clone(&judge.schema), ..sink(3, "out") };
    let mut operators = vec![source(0, "in-0", Some(DELAY_MS)), source(1, "in-1", Some(DELAY_MS)), judge.clone(), out];
    let mut edges = vec![edge(0, 2, hash()), Edge { input: 1, ..edge(1, 2, hash()) }, edge(2, 3, Exchange::Chained)];
    if !joins {
        operators.remove(1);
        edges.remove(1);
    }
    if matches!(judge.spec, OperatorSpec::WindowAggregate(_)) {
        operators.push(sink(4, "late"));
        let from = OperatorId(2);
        let to = OperatorId(4);
        let exchange = Exchange::Chained;
        edges.push(Edge { from, output: Output::Late, to, input: 0, exchange });
    }
    let mut graph = graph(operators, edges, parallelism);
    graph.options.buffer_timeout_ms = 0;
    // A single split needs no option.
    graph.options.event_time.has_partition_lateness = splits > 1;
    let of_table = |table: usize| {
        let names = (0..splits).filter(|split| !joins || split % 2 == table).map(|split| format!("p-{split}"));
        let at = |name: String| {
            let known = positions.and_then(|all| all.iter().find(|position| position.split == name));
            known.cloned().unwrap_or_else(|| at_start(&name))
        };
        names.map(at).collect::<Vec<_>>()
    };
    let tables: &[(&str, Vec<SplitPosition>)] = &[("in-0", of_table(0)), ("in-1", of_table(1))];
    deployment(graph, 1, &tables[..if joins { 2 } else { 1 }])
}

/// The parameters of a run: rows per batch, parallelism, the steps in which partitions deliver rows, and the number of
/// steps after which the job is interrupted and restored.
#[derive(Clone, Debug)]
struct Way {
    cut: usize,
    parallelism: u32,
    steps: Vec<(usize, u64)>,
    restored: Option<usize>,
}

fn way() -> impl Strategy<Value = Way> {
    let steps = prop::collection::vec((0..3usize, 1..8u64), 0..6);
    let restored = prop::option::of(0..6usize);
    (1..9usize, 1..4u32, steps, restored).prop_map(|(cut, parallelism, steps, restored)| Way {
        cut,
        parallelism,
        steps,
        restored,
    })
}

fn table_of(joins: bool, split: usize) -> String {
    format!("in-{}", if joins { split % 2 } else { 0 })
}

async fn run_job(judge: &Operator, splits: &Splits, way: &Way) -> BTreeMap<String, Table> {
    let joins = matches!(judge.spec, OperatorSpec::Join(_));
    let connectors = TestConnectors::default();
    for (split, values) in splits.iter().enumerate() {
        connectors.split(&table_of(joins, split), &format!("p-{split}"), rows(values), way.cut, true);
    }
    let mut deployment = job(judge, splits.len(), way.parallelism, None);
    let mut local = LocalJob::start(&deployment, &connectors, 1 << 20).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut read = vec![0; splits.len()];
    for step in 0..=way.steps.len() {
        if way.restored == Some(step) {
            let path = directory.path().join("chk-1").to_str().unwrap().to_owned();
            let barrier = Barrier { directory: path.clone(), ..stop_barrier(1, StopMode::Continue) };
            let acks = acks(&mut local, barrier).await;
            local.tell(Control::Cancel).await;
            local.join().await;
            connectors.roll_back(BarrierId(1));
            let operators: Vec<_> = acks.iter().flat_map(|ack| ack.operators.clone()).collect();
            let positions: Vec<SplitPosition> = operators.iter().flat_map(|operator| operator.splits.clone()).collect();
            deployment = job(judge, splits.len(), way.parallelism % 3 + 1, Some(&positions));
            deployment.attempt = deployment.attempt.next();
            deployment.restore = Some(Restore { directory: path, operators, ..Restore::default() });
            local = LocalJob::start(&deployment, &connectors, 1 << 20).await.unwrap();
        }
        if let Some((split, more)) = way.steps.get(step) {
            let split = split % splits.len();
            read[split] += more;
            connectors.release(&table_of(joins, split), &format!("p-{split}"), read[split]);
            local.run_until_idle().await;
        }
    }
    connectors.release_all();
    local.run_until_idle().await;
    local.tell(Control::Finish).await;
    for (id, outcome) in local.join().await {
        assert_eq!(outcome.unwrap(), Outcome::Finished(Vec::new()), "{id}");
    }
    let mut tables = BTreeMap::<String, Table>::new();
    for written in connectors.written() {
        let table = tables.entry(written.table).or_default();
        numbers(&written.batch.rows).into_iter().for_each(|row| *table.entry(row).or_default() += 1);
    }
    tables
}

async fn acks(job: &mut LocalJob, barrier: Barrier) -> Vec<SubtaskSnapshot> {
    let mut missing = job.subtasks().len();
    job.tell(Control::Trigger(barrier)).await;
    let mut acks = Vec::new();
    while missing > 0 {
        match job.event().await.expect("the job runs") {
            SubtaskEvent::SnapshotAcked(ack) => {
                missing -= 1;
                acks.push(ack);
            }
            SubtaskEvent::SnapshotDeclined(declined) => panic!("{declined:?}"),
            SubtaskEvent::Drained(_) | SubtaskEvent::SourceReport(_) => {}
        }
    }
    acks
}

/// Converts rows to integers, with `i64::MIN` for NULL.
fn numbers(rows: &RecordBatch) -> Vec<Vec<i64>> {
    let columns = rows.columns().iter().map(|column| cast(column, &DataType::Int64).unwrap());
    let columns: Vec<_> = columns.collect();
    let value = |column: &arrow::array::ArrayRef, row: usize| {
        if column.is_null(row) { i64::MIN } else { column.as_primitive::<Int64Type>().value(row) }
    };
    (0..rows.num_rows()).map(|row| columns.iter().map(|column| value(column, row)).collect()).collect()
}

fn run(judge: &Operator, splits: &Splits, way: &Way) -> BTreeMap<String, Table> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, run_job(judge, splits, way))
}

/// Returns every row with the watermark that its partition had before that row.
fn judged(splits: &Splits) -> Vec<(i64, i64, i64)> {
    let judged = |rows: &Vec<(i64, i64)>| {
        let mut passed = i64::MIN;
        let judge = |&(key, ts): &(i64, i64)| {
            let before = passed;
            passed = passed.max(ts - DELAY_MS);
            (key, ts, before)
        };
        rows.iter().map(judge).collect::<Vec<_>>()
    };
    splits.iter().flat_map(judged).collect()
}

/// Computes the reference result: the counts of all windows, and the rows that are late for all of their windows.
fn counted(splits: &Splits, windows_of: impl Fn(i64) -> Vec<(i64, i64)>) -> BTreeMap<String, Table> {
    let (mut counts, mut late) = (BTreeMap::<Vec<i64>, i64>::new(), Table::new());
    for (key, ts, passed) in judged(splits) {
        let open: Vec<_> = windows_of(ts).into_iter().filter(|(_, end)| end - 1 > passed).collect();
        if open.is_empty() {
            *late.entry(vec![key, ts]).or_default() += 1;
        }
        open.into_iter().for_each(|(start, end)| *counts.entry(vec![key, start, end]).or_default() += 1);
    }
    let counts = counts.into_iter().map(|(window, count)| (vec![window[0], count, window[1], window[2]], 1)).collect();
    let tables = [("out".to_owned(), counts), ("late".to_owned(), late)];
    tables.into_iter().filter(|(_, table)| !table.is_empty()).collect()
}

fn rows_of(splits: std::ops::Range<usize>) -> impl Strategy<Value = Splits> {
    // Event time advances, and some rows are very late.
    let rows = prop::collection::vec((0..3i64, 0..6i64, prop_oneof![3 => 0..3i64, 1 => 0..30i64]), 0..24);
    let partition = rows.prop_map(|rows| {
        let mut now = 0;
        let place = |(key, step, back): (i64, i64, i64)| {
            now += step;
            (key, now - back)
        };
        rows.into_iter().map(place).collect()
    });
    prop::collection::vec(partition, splits)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn window_lateness_depends_only_on_preceding_rows(splits in rows_of(1..4), way in way()) {
        let windows_by = |size: i64, slide: i64| move |ts: i64| {
            let last = ts.div_euclid(slide) * slide;
            (0..size / slide).map(|back| last - back * slide).map(|start| (start, start + size)).collect::<Vec<_>>()
        };
        let tumble = windows(WindowSpec::Tumble { size_ms: 10, offset_ms: 0 });
        prop_assert_eq!(run(&tumble, &splits, &way), counted(&splits, windows_by(10, 10)));
        let hop = windows(WindowSpec::Hop { size_ms: 12, slide_ms: 4, offset_ms: 0 });
        prop_assert_eq!(run(&hop, &splits, &way), counted(&splits, windows_by(12, 4)));
        let cumulate = windows(WindowSpec::Cumulate { size_ms: 12, step_ms: 4, offset_ms: 0 });
        let grown = |ts: i64| {
            let start = ts.div_euclid(12) * 12;
            let step = ts.div_euclid(4) * 4;
            (step + 4..=start + 12).step_by(4).map(|end| (start, end)).collect::<Vec<_>>()
        };
        prop_assert_eq!(run(&cumulate, &splits, &way), counted(&splits, grown));
    }

    #[test]
    fn over_lateness_depends_only_on_preceding_rows(splits in rows_of(1..4), way in way()) {
        let in_time: Vec<_> = judged(&splits).into_iter().filter(|(_, ts, passed)| ts > passed).collect();
        let mut expected = Table::new();
        for (key, ts, _) in &in_time {
            let before = in_time.iter().filter(|(other, at, _)| other == key && at <= ts).count();
            *expected.entry(vec![*key, *ts, before as i64]).or_default() += 1;
        }
        prop_assert_eq!(run(&over(), &splits, &way).remove("out").unwrap_or_default(), expected);
    }

    /// Compares one partition with a row-by-row reference. A session closes when the watermark reaches its end.
    #[test]
    fn session_lateness_depends_only_on_preceding_rows(splits in rows_of(1..2), way in way()) {
        const GAP: i64 = 5;
        let mut open = Vec::<(i64, i64, i64, i64)>::new();
        let mut closed = Table::new();
        let mut late = Table::new();
        let close = |session: (i64, i64, i64, i64), closed: &mut Table| {
            let (key, start, end, count) = session;
            *closed.entry(vec![key, count, start, end]).or_default() += 1;
        };
        for (key, ts, passed) in judged(&splits) {
            let over: Vec<_> = open.extract_if(.., |(_, _, end, _)| *end <= passed).collect();
            over.into_iter().for_each(|session| close(session, &mut closed));
            let touches = |(other, start, end, _): &mut (i64, i64, i64, i64)| *other == key && *start <= ts + GAP && *end >= ts;
            let joined: Vec<_> = open.extract_if(.., touches).collect();
            let new = joined.into_iter().fold((key, ts, ts + GAP, 1), |new, old| {
                (key, new.1.min(old.1), new.2.max(old.2), new.3 + old.3)
            });
            if new.2 <= passed {
                *late.entry(vec![key, ts]).or_default() += 1;
            } else {
                open.push(new);
            }
        }
        open.into_iter().for_each(|session| close(session, &mut closed));
        let mut written = run(&windows(WindowSpec::Session { gap_ms: GAP }), &splits, &way);
        prop_assert_eq!(written.remove("out").unwrap_or_default(), closed);
        prop_assert_eq!(written.remove("late").unwrap_or_default(), late);
    }

    #[test]
    fn interval_join_results_do_not_depend_on_arrival_timing(
        splits in rows_of(2..4), ways in (way(), way()), left in any::<bool>(),
    ) {
        let join = interval_join(if left { JoinKind::Left } else { JoinKind::Inner });
        let first = Way { restored: None, ..ways.0 };
        let second = Way { restored: None, ..ways.1 };
        prop_assert_eq!(run(&join, &splits, &first), run(&join, &splits, &second));
    }
}
