//! Compares the window aggregate with a naive computation, for arbitrary batch boundaries, watermarks and restores.

mod clock;
mod idle;
mod oracle;
mod order;
mod phases;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Float64Array, Int32Array, Int64Array, RecordBatch,
    StringArray, StringViewArray, TimestampMillisecondArray,
};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use proptest::prelude::*;
use weir_operators::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Operator, Progress};
use weir_operators::window::WindowAggregate;
use weir_operators::window::session::SessionAggregate;
use weir_state::key_hash::hash_keys;
use weir_state::memory::uncounted;
use weir_state::store::LocalDirectory;
use weir_state::{Horizon, Since, StateReader, write_tables};
use weir_testkit::size::sized;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, FormerWindow, Output, WindowAggregateSpec, WindowColumn, WindowSpec,
};
use weir_types::ids::{Parallelism, SubtaskIndex};
use weir_types::key_range::{KeyRange, subtask_of};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Result};

use crate::snapshots::{Snapshots, part, part_of, restore};
use oracle::{Oracle, time_text};

#[derive(Clone, Debug)]
struct Row {
    id: i64,
    ts: i64,
    name: Option<String>,
    city: i32,
    int: Option<i32>,
    big: i64,
    dec: Option<i128>,
    text: Option<String>,
    float: f64,
    flag: Option<bool>,
}

const ID: usize = 0;
const TS: usize = 1;
const NAME: usize = 2;
const CITY: usize = 3;
const INT: usize = 4;
const BIG: usize = 5;
const DEC: usize = 6;
const TEXT: usize = 7;
const FLOAT: usize = 8;
const FLAG: usize = 9;
const EVEN: usize = 10;

fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, None)
}

fn input_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("id", DataType::Int64, false),
        Field::new("ts", time_type(), true),
        Field::new("name", DataType::Utf8, true),
        Field::new("city", DataType::Int32, false),
        Field::new("int", DataType::Int32, true),
        Field::new("big", DataType::Int64, false),
        Field::new("dec", DataType::Decimal128(10, 2), true),
        Field::new("text", DataType::Utf8View, true),
        Field::new("float", DataType::Float64, false),
        Field::new("flag", DataType::Boolean, true),
        Field::new("even", DataType::Boolean, false),
    ]))
}

fn batch_of(rows: &[Row]) -> RecordBatch {
    let decimals: Decimal128Array = rows.iter().map(|row| row.dec).collect();
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| row.id))),
        Arc::new(TimestampMillisecondArray::from_iter_values(rows.iter().map(|row| row.ts))),
        Arc::new(rows.iter().map(|row| row.name.clone()).collect::<StringArray>()),
        Arc::new(Int32Array::from_iter_values(rows.iter().map(|row| row.city))),
        Arc::new(rows.iter().map(|row| row.int).collect::<Int32Array>()),
        Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| row.big))),
        Arc::new(decimals.with_precision_and_scale(10, 2).unwrap()),
        Arc::new(rows.iter().map(|row| row.text.clone()).collect::<StringViewArray>()),
        Arc::new(Float64Array::from_iter_values(rows.iter().map(|row| row.float))),
        Arc::new(rows.iter().map(|row| row.flag).collect::<BooleanArray>()),
        Arc::new(rows.iter().map(|row| Some(row.id % 2 == 0)).collect::<BooleanArray>()),
    ];
    RecordBatch::try_new(input_schema(), columns).unwrap()
}

fn call(function: AggregateFunction, argument: Option<usize>, distinct: bool, filter: Option<usize>) -> AggregateSpec {
    AggregateSpec { function, argument, distinct, filter }
}

/// Every aggregate under test, with its result type.
fn aggregates() -> Vec<(AggregateSpec, DataType)> {
    use AggregateFunction::{Avg, Count, Max, Min, StddevSamp, Sum, VarPop};
    vec![
        (call(Count, None, false, None), DataType::Int64),
        (call(Count, Some(INT), false, None), DataType::Int64),
        (call(Count, None, false, Some(FLAG)), DataType::Int64),
        (call(Sum, Some(INT), false, None), DataType::Int32),
        (call(Sum, Some(BIG), false, Some(EVEN)), DataType::Int64),
        (call(Sum, Some(DEC), false, None), DataType::Decimal128(38, 2)),
        (call(Avg, Some(INT), false, None), DataType::Int32),
        (call(Avg, Some(DEC), false, None), DataType::Decimal128(38, 6)),
        (call(Min, Some(TEXT), false, None), DataType::Utf8),
        (call(Max, Some(TEXT), false, Some(FLAG)), DataType::Utf8View),
        (call(Min, Some(TS), false, None), time_type()),
        (call(Max, Some(DEC), true, None), DataType::Decimal128(10, 2)),
        (call(Sum, Some(FLOAT), false, None), DataType::Float64),
        (call(Avg, Some(FLOAT), false, None), DataType::Float64),
        (call(Max, Some(FLAG), false, None), DataType::Boolean),
        (call(Count, Some(TEXT), true, None), DataType::Int64),
        (call(Count, Some(TEXT), true, Some(FLAG)), DataType::Int64),
        (call(Count, Some(INT), true, Some(EVEN)), DataType::Int64),
        (call(Sum, Some(INT), true, None), DataType::Int32),
        (call(Avg, Some(DEC), true, Some(FLAG)), DataType::Decimal128(38, 6)),
        (call(Sum, Some(FLOAT), true, Some(EVEN)), DataType::Float64),
        (call(VarPop, Some(INT), false, None), DataType::Int32),
        (call(StddevSamp, Some(INT), true, Some(FLAG)), DataType::Int32),
    ]
}

fn spec(window: WindowSpec, keys: &[usize]) -> WindowAggregateSpec {
    WindowAggregateSpec {
        window,
        time_column: Some(TS),
        keys: keys.to_vec(),
        aggregates: aggregates().into_iter().map(|(spec, _)| spec).collect(),
        window_columns: vec![WindowColumn::Start, WindowColumn::End, WindowColumn::Time],
        emit_late_rows: true,
        combined: false,
        former_windows: Vec::new(),
    }
}

fn output_schema(keys: &[usize]) -> SchemaRef {
    let input = input_schema();
    let mut fields: Vec<Field> = keys.iter().map(|&key| input.field(key).clone()).collect();
    for (i, (_, data_type)) in aggregates().into_iter().enumerate() {
        fields.push(Field::new(format!("a{i}"), data_type, true));
    }
    fields.extend(["window_start", "window_end", "window_time"].map(|name| Field::new(name, time_type(), false)));
    Arc::new(Schema::new(fields))
}

/// An operator's output: result rows as strings, and the ids of late rows.
#[derive(Debug, Default)]
struct Emitted {
    rows: Vec<Vec<String>>,
    ends: Vec<i64>,
    late: Vec<i64>,
    batch_rows_max: usize,
}

impl Collector for Emitted {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        let rows = &batch.rows;
        assert!(rows.num_rows() > 0, "batches are never empty");
        if output == Output::Late {
            assert_eq!(rows.schema(), input_schema());
            self.late.extend(rows.column(ID).as_primitive::<Int64Type>().values());
            return Ok(());
        }
        self.batch_rows_max = self.batch_rows_max.max(rows.num_rows());
        let options = FormatOptions::default().with_null("NULL");
        let columns: Vec<_> =
            rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &options).unwrap()).collect();
        for row in 0..rows.num_rows() {
            self.rows.push(columns.iter().map(|column| column.value(row).to_string()).collect());
        }
        let ends = rows.column(rows.num_columns() - 2);
        self.ends.extend(ends.as_primitive::<arrow::datatypes::TimestampMillisecondType>().values());
        Ok(())
    }
}

fn operator(spec: &WindowAggregateSpec, range: KeyRange, batch_rows: usize) -> Box<dyn Operator> {
    let input = input_schema();
    let output = output_schema(&spec.keys);
    match spec.window {
        WindowSpec::Session { .. } => Box::new(SessionAggregate::new(spec, &input, output, range, batch_rows).unwrap()),
        _ => Box::new(WindowAggregate::new(spec, input, output, range, batch_rows).unwrap()),
    }
}

/// All subtasks of a window aggregate.
struct Subtasks {
    spec: WindowAggregateSpec,
    batch_rows: usize,
    list: Vec<Box<dyn Operator>>,
    snapshots: Snapshots,
}

impl Subtasks {
    fn new(spec: WindowAggregateSpec, p: u32, batch_rows: usize) -> Self {
        let operator = |index| {
            let range = KeyRange::of_subtask(SubtaskIndex(index), Parallelism::new(p).unwrap()).unwrap();
            operator(&spec, range, batch_rows)
        };
        let list = (0..p).map(operator).collect();
        Self { spec, batch_rows, list, snapshots: Snapshots::new() }
    }

    /// Takes an incremental checkpoint, which fails unless `completes`.
    fn checkpoint(&mut self, completes: bool) {
        self.snapshots
            .checkpoint(self.list.iter_mut().map(|operator| operator.as_mut() as &mut dyn Operator), completes);
    }

    fn process(&mut self, rows: &[Row], out: &mut Emitted) {
        let batch = batch_of(rows);
        let keys: Vec<ArrayRef> = self.spec.keys.iter().map(|&key| Arc::clone(batch.column(key))).collect();
        let mut hashes = Vec::new();
        hash_keys(&keys, &mut hashes).unwrap();
        let p = Parallelism::new(self.list.len() as u32).unwrap();
        for (index, operator) in self.list.iter_mut().enumerate() {
            let mine = |row: &usize| keys.is_empty() || subtask_of(hashes[*row], p).0 as usize == index;
            let rows: Vec<Row> = (0..rows.len()).filter(mine).map(|row| rows[row].clone()).collect();
            if !rows.is_empty() {
                operator.process(Batch::inserts(batch_of(&rows)), out).unwrap();
            }
        }
    }

    fn advance(&mut self, watermark: i64, out: &mut Emitted) {
        self.advance_each(&vec![watermark; self.list.len()], out);
    }

    /// Advances each subtask to its own watermark. Watermarks can differ when inputs are idle.
    fn advance_each(&mut self, watermarks: &[i64], out: &mut Emitted) {
        for (operator, &watermark) in self.list.iter_mut().zip(watermarks) {
            let mut own = Emitted::default();
            let mut steps = 0;
            while operator.advance(Watermark(watermark), &mut own).unwrap() == Progress::More {
                steps += 1;
                assert!(steps <= 10_000, "advancing does not end");
            }
            assert!(own.ends.is_sorted(), "windows fire in the order of their ends");
            assert!(own.batch_rows_max <= self.batch_rows);
            out.rows.append(&mut own.rows);
        }
    }

    /// Takes a checkpoint and restores `p` subtasks from it.
    fn rescale_incrementally(mut self, p: u32) -> Self {
        self.checkpoint(true);
        let parts = self.snapshots.newest(self.list.iter().map(|operator| operator.as_ref()));
        let mut next = Self::new(self.spec.clone(), p, self.batch_rows);
        next.restore(&self.snapshots.store(), &parts);
        next
    }

    fn restore(&mut self, store: &LocalDirectory, parts: &[OperatorSnapshot]) {
        let p = Parallelism::new(self.list.len() as u32).unwrap();
        for (index, operator) in self.list.iter_mut().enumerate() {
            let range = KeyRange::of_subtask(SubtaskIndex(index as u32), p).unwrap();
            restore(operator.as_mut(), store, parts, range).unwrap();
        }
    }

    /// Takes a savepoint and restores `p` subtasks from it.
    fn rescale(mut self, p: u32) -> Self {
        let store = self.snapshots.store();
        let mut next = Self::new(self.spec.clone(), p, self.batch_rows);
        let mut parts = Vec::new();
        for (index, mut operator) in std::mem::take(&mut self.list).into_iter().enumerate() {
            let frozen = operator.freeze(Since::Start, &uncounted()).unwrap();
            let part = part_of(operator.as_ref(), Vec::new());
            // Changes after the barrier must not appear in the snapshot.
            let late = Row {
                id: -1,
                ts: 1_000_000,
                name: None,
                city: 0,
                int: None,
                big: 0,
                dec: None,
                text: None,
                float: 0.0,
                flag: None,
            };
            let _ = operator.process(Batch::inserts(batch_of(&[late])), &mut Emitted::default());
            let _ = operator.advance(Watermark::MAX, &mut Emitted::default());
            let files = write_tables(frozen.tables, &store, &format!("s{index}")).unwrap();
            parts.push(OperatorSnapshot { files, ..part });
        }
        next.restore(&store, &parts);
        next
    }

    fn late_rows(&self) -> u64 {
        self.list.iter().map(|operator| operator.late_rows()).sum()
    }
}

#[derive(Clone, Debug)]
enum Event {
    Rows(Vec<Row>),
    /// Advances the watermark by this amount.
    Watermark(i64),
    /// An incremental checkpoint, and whether it completes.
    Checkpoint(bool),
    /// A savepoint or an incremental checkpoint, and a restore with this parallelism.
    Restore(u32, bool),
    /// An update to other windows. Later rows lie around its cut.
    Change(WindowSpec),
}

fn row() -> impl Strategy<Value = Row> {
    let numbers = (-60i64..120, -5i32..3, any::<i64>(), -4i32..4);
    let rest = (
        prop::option::of(prop_oneof![Just(i32::MAX), Just(i32::MIN), -3..3i32]),
        prop::option::of(-1000i128..1000),
        prop::option::of("[aäz]{0,2}"),
        prop::option::of("[xy]{0,1}"),
        prop::option::of(any::<bool>()),
    );
    (numbers, rest).prop_map(|((ts, city, big, float), (int, dec, text, name, flag))| Row {
        id: 0,
        ts,
        name,
        city,
        int,
        big,
        dec,
        text,
        float: f64::from(float),
        flag,
    })
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        4 => prop::collection::vec(row(), 1..30).prop_map(Event::Rows),
        3 => (0i64..60).prop_map(Event::Watermark),
        1 => (1u32..4, any::<bool>()).prop_map(|(p, incremental)| Event::Restore(p, incremental)),
        2 => any::<bool>().prop_map(Event::Checkpoint),
        1 => window().prop_map(Event::Change),
    ];
    prop::collection::vec(event, 1..25).prop_map(|mut events| {
        let mut id = 0;
        for event in &mut events {
            if let Event::Rows(rows) = event {
                for row in rows {
                    row.id = id;
                    id += 1;
                }
            }
        }
        events
    })
}

fn window() -> impl Strategy<Value = WindowSpec> {
    let tumble = (1i64..40, -50i64..50).prop_map(|(size_ms, offset_ms)| WindowSpec::Tumble { size_ms, offset_ms });
    // Include windows with many slices, for which some slices are pre-merged.
    let more = prop_oneof![3 => 0i64..30, 1 => 30i64..300];
    let hop = (1i64..15, more, -50i64..50).prop_map(|(slide_ms, more, offset_ms)| WindowSpec::Hop {
        size_ms: slide_ms + more,
        slide_ms,
        offset_ms,
    });
    let cumulate = (1i64..10, 2i64..6, -50i64..50).prop_map(|(step_ms, steps, offset_ms)| WindowSpec::Cumulate {
        size_ms: step_ms * steps,
        step_ms,
        offset_ms,
    });
    let session = (1i64..20).prop_map(|gap_ms| WindowSpec::Session { gap_ms });
    prop_oneof![tumble, hop, cumulate, session]
}

fn check(window: WindowSpec, keys: &[usize], events: &[Event], p: u32, batch_rows: usize) {
    let mut subtasks = Subtasks::new(spec(window, keys), p, batch_rows);
    let mut oracle = Oracle::new(window, keys);
    let mut watermark = -70;
    let mut late = Vec::new();
    let mut counted = 0;
    let last = Event::Watermark(i64::MAX);
    for event in events.iter().chain([&last]) {
        let mut out = Emitted::default();
        match event {
            Event::Rows(rows) => {
                let shift = oracle.former_windows.last().map_or(0, |former| former.until_ms - 60);
                let rows = &rows.iter().map(|row| Row { ts: row.ts + shift, ..row.clone() }).collect::<Vec<_>>();
                late.extend(rows.iter().filter(|row| oracle.add(row)).map(|row| row.id));
                subtasks.process(rows, &mut out);
                let mut expected = late.split_off(0);
                expected.sort_unstable();
                out.late.sort_unstable();
                assert_eq!(out.late, expected);
                counted += expected.len() as u64;
            }
            Event::Watermark(by) => {
                watermark = i64::saturating_add(watermark, *by);
                let mut expected = oracle.advance(watermark);
                subtasks.advance(watermark, &mut out);
                expected.sort_unstable();
                out.rows.sort_unstable();
                assert_eq!(out.rows, expected);
            }
            Event::Checkpoint(completes) => subtasks.checkpoint(*completes),
            Event::Change(window) if oracle.change(*window) => {
                subtasks.spec.window = *window;
                subtasks.spec.former_windows.clone_from(&oracle.former_windows);
                watermark =
                    oracle.former_windows.last().map_or(watermark, |former| watermark.max(former.until_ms - 200));
                counted -= subtasks.late_rows();
                subtasks = subtasks.rescale_incrementally(p);
            }
            Event::Change(_) => {}
            Event::Restore(p, incremental) => {
                let before = subtasks.late_rows();
                // Without keys there is one subtask.
                let p = if keys.is_empty() { 1 } else { *p };
                subtasks = if *incremental { subtasks.rescale_incrementally(p) } else { subtasks.rescale(p) };
                counted -= before;
            }
        }
        assert_eq!(subtasks.late_rows(), counted);
    }
    assert!(oracle.open.is_empty());
    let tables =
        subtasks.list.iter_mut().flat_map(|operator| operator.freeze(Since::Start, &uncounted()).unwrap().tables);
    let tables: Vec<_> = tables.enumerate().map(|(index, table)| (index, vec![table])).collect();
    let kept = tables
        .into_iter()
        .flat_map(|(index, table)| write_tables(table, &subtasks.snapshots.store(), &format!("end{index}")).unwrap());
    assert_eq!(kept.map(|file| file.rows).sum::<u64>(), 0, "nothing is kept when all is done");
    if !matches!(window, WindowSpec::Session { .. }) {
        assert_eq!(subtasks.list.iter().map(|operator| operator.state_bytes()).sum::<u64>(), 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(24, 96)))]

    #[test]
    fn results_equal_the_naive_computation(
        window in window(), events in events(), p in 1u32..4, batch_rows in 1usize..9,
        keys in prop::sample::select(vec![vec![NAME], vec![CITY], vec![NAME, CITY]]),
    ) {
        check(window, &keys, &events, p, batch_rows);
    }

    #[test]
    fn results_without_keys_equal_the_naive_computation(window in window(), events in events()) {
        check(window, &[], &events, 1, 3);
    }
}

#[test]
fn rows_exactly_a_gap_apart_are_in_one_session() {
    let mut subtasks = Subtasks::new(spec(WindowSpec::Session { gap_ms: 10 }, &[CITY]), 1, 10);
    let mut out = Emitted::default();
    subtasks.process(&[sample(0, 0), sample(1, 10), sample(2, 21), sample(3, 32), sample(4, 42)], &mut out);
    subtasks.advance(i64::MAX, &mut out);
    let sessions: Vec<(&str, &str, &str)> = out
        .rows
        .iter()
        .map(|row| (row[1].as_str(), row[row.len() - 3].as_str(), row[row.len() - 2].as_str()))
        .collect();
    let texts = [0, 20, 21, 31, 32, 52].map(time_text);
    assert_eq!(sessions, [("2", &*texts[0], &*texts[1]), ("1", &*texts[2], &*texts[3]), ("2", &*texts[4], &*texts[5])]);
}

#[test]
fn a_growing_window_has_its_rows_in_the_same_order_after_a_restore() {
    use AggregateFunction::{ArrayAgg, FirstValue, LastValue};
    let mut spec = spec(WindowSpec::Cumulate { size_ms: 30, step_ms: 10, offset_ms: 0 }, &[CITY]);
    spec.aggregates = [FirstValue, LastValue, ArrayAgg].map(|function| call(function, Some(ID), false, None)).to_vec();
    let list = DataType::List(Arc::new(Field::new("element", DataType::Int64, true)));
    let results = [DataType::Int64, DataType::Int64, list].map(|result| Field::new("a", result, true));
    let borders = ["start", "end", "time"].map(|name| Field::new(name, time_type(), false));
    let fields = [Field::new("city", DataType::Int32, false)].into_iter().chain(results).chain(borders);
    let output = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let operator = || WindowAggregate::new(&spec, input_schema(), Arc::clone(&output), KeyRange::FULL, 10).unwrap();
    for restores in [false, true] {
        let mut windows = operator();
        let mut out = Emitted::default();
        windows.process(Batch::inserts(batch_of(&[sample(0, 12)])), &mut out).unwrap();
        assert_eq!(windows.advance(Watermark(19), &mut out).unwrap(), Progress::Done);
        // Two of this row's windows have ended, but the third has not.
        windows.process(Batch::inserts(batch_of(&[sample(1, 5)])), &mut out).unwrap();
        if restores {
            let snapshots = Snapshots::new();
            let store = snapshots.store();
            let files = write_tables(windows.freeze(Since::Start, &uncounted()).unwrap().tables, &store, "s").unwrap();
            windows = operator();
            restore(&mut windows, &store, &[part(files, 19)], KeyRange::FULL).unwrap();
        }
        windows.process(Batch::inserts(batch_of(&[sample(2, 25)])), &mut out).unwrap();
        assert_eq!(windows.advance(Watermark(29), &mut out).unwrap(), Progress::Done);
        assert_eq!(out.rows.last().unwrap()[1..4], ["1", "2", "[1, 0, 2]"], "{restores}");
        assert_eq!(windows.state_bytes(), 0);
    }
}

fn tumble(size_ms: i64) -> WindowSpec {
    WindowSpec::Tumble { size_ms, offset_ms: 0 }
}

fn sample(id: i64, ts: i64) -> Row {
    let name = Some(format!("n{}", id % 7));
    let text = Some(format!("t{id}"));
    Row { id, ts, name, city: 1, int: Some(1), big: 1, dec: Some(1), text, float: 1.0, flag: None }
}

#[test]
fn very_many_open_windows_of_a_key_fire_in_order() {
    let count = sized(5_000, 20_000);
    for window in [tumble(10), WindowSpec::Session { gap_ms: 5 }] {
        let mut subtasks = Subtasks::new(spec(window, &[CITY]), 1, 1000);
        let rows: Vec<Row> = (0..count).map(|i| sample(i, (i * 7919) % count * 10)).collect();
        let mut out = Emitted::default();
        rows.chunks(4096).for_each(|rows| subtasks.process(rows, &mut out));
        assert!(subtasks.list[0].state_bytes() > 0);
        subtasks = subtasks.rescale(2);
        subtasks.advance(i64::MAX, &mut out);
        assert_eq!(out.rows.len(), count as usize);
    }
}

#[test]
fn a_null_event_time_is_an_error_that_names_the_column() {
    let mut operator = Subtasks::new(spec(tumble(10), &[CITY]), 1, 10).list.remove(0);
    let mut columns = batch_of(&[sample(0, 0)]).columns().to_vec();
    columns[TS] = Arc::new(TimestampMillisecondArray::from(vec![None]));
    let batch = RecordBatch::try_new(input_schema(), columns).unwrap();
    let error = operator.process(Batch::inserts(batch), &mut Emitted::default()).unwrap_err();
    assert_eq!(error.code, Code::MalformedRecord);
    assert!(error.message.contains("\"ts\""), "{error}");
}

#[test]
fn an_event_time_beyond_all_calendars_is_an_error() {
    let mut operator = Subtasks::new(spec(tumble(10), &[CITY]), 1, 10).list.remove(0);
    for ts in [i64::MIN, i64::MAX, 8_640_000_000_000_001] {
        let batch = Batch::inserts(batch_of(&[sample(0, ts)]));
        let error = operator.process(batch, &mut Emitted::default()).unwrap_err();
        assert_eq!(error.code, Code::MalformedRecord);
    }
}

#[test]
fn a_row_of_another_key_range_is_refused() {
    let subtasks = Subtasks::new(spec(tumble(10), &[NAME]), 2, 10);
    let refused = subtasks.list.into_iter().filter_map(|mut operator| {
        operator.process(Batch::inserts(batch_of(&[sample(0, 0)])), &mut Emitted::default()).err()
    });
    assert_eq!(refused.map(|error| error.code).collect::<Vec<_>>(), [Code::Internal]);
}

#[test]
fn state_of_another_query_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalDirectory::new(directory.path());
    let mut subtasks = Subtasks::new(spec(tumble(10), &[NAME]), 1, 10);
    subtasks.process(&[sample(0, 25)], &mut Emitted::default());
    let files = write_tables(subtasks.list[0].freeze(Since::Start, &uncounted()).unwrap().tables, &store, "s").unwrap();
    let part = part(files, 0);
    let restored = |spec| {
        let mut subtasks = Subtasks::new(spec, 1, 10);
        restore(subtasks.list[0].as_mut(), &store, std::slice::from_ref(&part), KeyRange::FULL)
    };
    assert_eq!(restored(spec(tumble(10), &[NAME])), Ok(()));
    let error = restored(spec(tumble(10), &[CITY])).unwrap_err();
    assert_eq!(error.code, Code::FailedPrecondition);
    assert!(error.detail.unwrap().contains("name Utf8"));
    assert_eq!(restored(spec(tumble(30), &[NAME])).unwrap_err().code, Code::FailedPrecondition);
}

/// Restores a snapshot part after transforming its columns with `column`.
fn restore_as(
    operator: &mut dyn Operator,
    store: &LocalDirectory,
    part: &OperatorSnapshot,
    column: &dyn Fn(&Field) -> Field,
) -> Result<()> {
    let parts = std::slice::from_ref(part);
    for state in StateReader::open(store, parts, KeyRange::FULL, &uncounted()).unwrap() {
        let mut state = state?;
        let fields: Vec<Field> = state.rows.schema().fields().iter().map(|field| column(field)).collect();
        state.rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), state.rows.columns().to_vec()).unwrap();
        operator.restore(state)?;
    }
    operator.finish_restore(Horizon::restored(parts, KeyRange::FULL))
}

#[test]
fn state_columns_are_matched_by_id_and_not_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalDirectory::new(directory.path());
    let mut subtasks = Subtasks::new(spec(tumble(10), &[NAME]), 1, 10);
    subtasks.process(&[sample(0, 25)], &mut Emitted::default());
    let files = write_tables(subtasks.list[0].freeze(Since::Start, &uncounted()).unwrap().tables, &store, "s").unwrap();
    let part = part(files, 0);
    let restored = |rename: &dyn Fn(&Field) -> Field| {
        let mut subtasks = Subtasks::new(spec(tumble(10), &[NAME]), 1, 10);
        restore_as(subtasks.list[0].as_mut(), &store, &part, rename)
    };
    let renamed = |field: &Field| field.clone().with_name(format!("my_{}", field.name()));
    assert_eq!(restored(&|field| if field.metadata().is_empty() { field.clone() } else { renamed(field) }), Ok(()));
    // As written before columns had ids.
    let early = |field: &Field| {
        let id = weir_state::columns::id(field);
        let name = if id == "key0" { "key.name" } else { id };
        Field::new(name, field.data_type().clone(), field.is_nullable())
    };
    assert_eq!(restored(&early), Ok(()));
    let foreign = |field: &Field| Field::new("x", field.data_type().clone(), field.is_nullable());
    assert_eq!(restored(&foreign).unwrap_err().code, Code::FailedPrecondition);
}

#[test]
fn a_decimal_sum_beyond_38_digits_is_null_for_good() {
    let schema = Arc::new(Schema::new(vec![
        Field::new("ts", time_type(), false),
        Field::new("d", DataType::Decimal128(38, 0), false),
    ]));
    let functions = [AggregateFunction::Sum, AggregateFunction::Avg];
    let spec = WindowAggregateSpec {
        window: tumble(10),
        time_column: Some(0),
        keys: Vec::new(),
        aggregates: functions.map(|function| call(function, Some(1), false, None)).to_vec(),
        window_columns: Vec::new(),
        emit_late_rows: false,
        combined: false,
        former_windows: Vec::new(),
    };
    let output = Arc::new(Schema::new(vec![
        Field::new("sum", DataType::Decimal128(38, 0), true),
        Field::new("avg", DataType::Decimal128(38, 6), true),
    ]));
    let mut operator = WindowAggregate::new(&spec, schema.clone(), output, KeyRange::FULL, 10).unwrap();
    let most = 10i128.pow(38) - 1;
    let values = Decimal128Array::from(vec![most, 1, -most, 7]).with_precision_and_scale(38, 0).unwrap();
    let times = TimestampMillisecondArray::from(vec![0, 1, 2, 10]);
    let rows = RecordBatch::try_new(schema, vec![Arc::new(times), Arc::new(values)]).unwrap();
    operator.process(Batch::inserts(rows), &mut Emitted::default()).unwrap();
    let mut sink = Rows::default();
    while operator.advance(Watermark::MAX, &mut sink).unwrap() == Progress::More {}
    let batch = &sink.0[0];
    let sums = batch.column(0).as_primitive::<arrow::datatypes::Decimal128Type>();
    let means = batch.column(1).as_primitive::<arrow::datatypes::Decimal128Type>();
    assert_eq!((sums.is_null(0), means.is_null(0)), (true, true));
    assert_eq!((sums.value(1), means.value(1)), (7, 7_000_000));
}

#[derive(Default)]
struct Rows(Vec<RecordBatch>);

impl Collector for Rows {
    fn emit(&mut self, _: Output, batch: Batch) -> Result<()> {
        self.0.push(batch.rows);
        Ok(())
    }
}
