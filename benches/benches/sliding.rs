//! Benchmarks operators whose cost per row must not grow with the length of their frames or windows. Each case runs at
//! three lengths, without a source, an exchange or a sink.
//!
//! - `hop` computes `COUNT(*)` over ten rows per second, in windows that slide by one second.
//! - `over` computes one aggregate over the given number of preceding rows, for a single key.
//! - `updates` inserts and then deletes one row among the given number of rows of a key. Each row's result is the sum
//!   of its neighbours.
//! - `array` computes `ARRAY_AGG` of one growing group, in batches of 8,192 rows. Every batch emits the whole array,
//!   which the benchmark does not read.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use weir_dataflow::element::{Batch, RowOp, Watermark};
use weir_operators::group::GroupAggregate;
use weir_operators::operator::{Collector, Operator, Progress};
use weir_operators::ttl::StateTtl;
use weir_operators::window::WindowAggregate;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Frame, GroupAggregateSpec, Output, OverMode, OverSpec, RowChanges, SortColumn,
    WindowAggregateSpec, WindowColumn, WindowSpec,
};
use weir_types::key_range::KeyRange;

const BATCH_ROWS: usize = 8192;
/// Between two rows, in ms.
const STEP_MS: i64 = 100;

struct Count(usize);

impl Collector for Count {
    fn emit(&mut self, _: Output, batch: Batch) -> weir_types::Result<()> {
        self.0 += batch.rows.num_rows();
        Ok(())
    }
}

fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, None)
}

fn input() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("key", DataType::Int64, false),
        Field::new("ts", time_type(), false),
        Field::new("price", DataType::Float64, true),
        Field::new("url", DataType::Utf8, true),
    ]))
}

/// Returns an output schema: the given input columns, followed by `more`.
fn output(columns: &[usize], more: Vec<Field>) -> SchemaRef {
    let input = input();
    Arc::new(Schema::new(columns.iter().map(|&column| input.field(column).clone()).chain(more).collect::<Vec<_>>()))
}

fn batches(rows: usize) -> Vec<(Batch, Watermark)> {
    let numbers: Vec<usize> = (0..rows).collect();
    let batch = |rows: &[usize]| {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(rows.iter().map(|_| Some(7)).collect::<Int64Array>()),
            Arc::new(rows.iter().map(|row| Some(*row as i64 * STEP_MS)).collect::<TimestampMillisecondArray>()),
            Arc::new(rows.iter().map(|row| Some((row * 7919 % 1000) as f64)).collect::<Float64Array>()),
            Arc::new(
                rows.iter().map(|row| Some(format!("https://weir/{:04}", row * 7919 % 5000))).collect::<StringArray>(),
            ),
        ];
        let last = rows.last().map_or(0, |row| *row as i64 * STEP_MS);
        (Batch::inserts(RecordBatch::try_new(input(), columns).unwrap()), Watermark(last - 1))
    };
    numbers.chunks(BATCH_ROWS).map(batch).collect()
}

fn run(mut operator: Box<dyn Operator>, batches: &[(Batch, Watermark)]) -> usize {
    let mut out = Count(0);
    for (batch, watermark) in batches {
        operator.process(batch.clone(), &mut out).unwrap();
        while operator.advance(*watermark, &mut out).unwrap() == Progress::More {}
    }
    assert!(out.0 > 0);
    out.0
}

fn call(function: AggregateFunction, argument: Option<usize>, distinct: bool) -> AggregateSpec {
    AggregateSpec { function, argument, distinct, filter: None }
}

fn hop(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("sliding/hop");
    let batches = batches(10 * BATCH_ROWS);
    group.throughput(Throughput::Elements((10 * BATCH_ROWS) as u64)).sample_size(10);
    for seconds in [60, 600, 3600] {
        let spec = WindowAggregateSpec {
            window: WindowSpec::Hop { size_ms: seconds * 1000, slide_ms: 1000, offset_ms: 0 },
            time_column: Some(1),
            keys: vec![0],
            aggregates: vec![call(AggregateFunction::Count, None, false)],
            window_columns: vec![WindowColumn::Start],
            emit_late_rows: false,
            combined: false,
            former_windows: Vec::new(),
        };
        let results = vec![Field::new("n", DataType::Int64, false), Field::new("window_start", time_type(), false)];
        let output = output(&[0], results);
        let operator = || {
            let operator = WindowAggregate::new(&spec, input(), Arc::clone(&output), KeyRange::FULL, BATCH_ROWS);
            Box::new(operator.unwrap()) as Box<dyn Operator>
        };
        group.bench_function(BenchmarkId::new("seconds", seconds), |bencher| {
            bencher.iter_batched(operator, |operator| run(operator, &batches), BatchSize::PerIteration);
        });
    }
    group.finish();
}

fn over(criterion: &mut Criterion) {
    use AggregateFunction::{Count, LastValue, Max, StddevPop};
    let calls = [
        ("last_value", call(LastValue, Some(2), false), DataType::Float64),
        ("max_text", call(Max, Some(3), false), DataType::Utf8),
        ("stddev", call(StddevPop, Some(2), false), DataType::Float64),
        ("count_distinct", call(Count, Some(3), true), DataType::Int64),
    ];
    let mut group = criterion.benchmark_group("sliding/over");
    let batches = batches(5 * BATCH_ROWS);
    group.throughput(Throughput::Elements((5 * BATCH_ROWS) as u64)).sample_size(10);
    for (name, aggregate, result) in calls {
        for rows in [100, 1_000, 10_000] {
            let spec = OverSpec {
                keys: vec![0],
                order: vec![SortColumn { column: 1, descending: false, nulls_first: true }],
                frame: Frame::Rows { preceding: Some(rows) },
                aggregates: vec![aggregate.clone()],
                mode: OverMode::EventTime,
            };
            let output = output(&[0, 1, 2, 3], vec![Field::new("result", result.clone(), true)]);
            let operator = || {
                let built = weir_operators::over::build(
                    &spec,
                    &input(),
                    Arc::clone(&output),
                    KeyRange::FULL,
                    &StateTtl::default(),
                );
                built.unwrap()
            };
            group.bench_function(BenchmarkId::new(name, rows), |bencher| {
                bencher.iter_batched(operator, |operator| run(operator, &batches), BatchSize::PerIteration);
            });
        }
    }
    group.finish();
}

fn updates(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("sliding/updates");
    let spec = OverSpec {
        keys: vec![0],
        order: vec![SortColumn { column: 1, descending: false, nulls_first: true }],
        frame: Frame::Between { rows: true, start: Some(-2), end: Some(2) },
        aggregates: vec![call(AggregateFunction::Sum, Some(2), false)],
        mode: OverMode::Updates { input: RowChanges::Retracts, update_before: true },
    };
    let output = output(&[0, 1, 2, 3], vec![Field::new("result", DataType::Float64, true)]);
    for rows in [1_000, 10_000, 100_000] {
        group.bench_function(BenchmarkId::new("rows", rows), |bencher| {
            let built =
                weir_operators::over::build(&spec, &input(), Arc::clone(&output), KeyRange::FULL, &StateTtl::default());
            let mut operator = built.unwrap();
            let mut out = Count(0);
            let batches = batches(rows);
            batches.iter().for_each(|(batch, _)| operator.process(batch.clone(), &mut out).unwrap());
            let comes = batches[0].0.slice(500, 1);
            let goes = Batch { ops: Some(vec![RowOp::Delete as u8].into()), ..comes.clone() };
            bencher.iter(|| [&comes, &goes].map(|batch| operator.process(batch.clone(), &mut out).unwrap()));
        });
    }
    group.finish();
}

fn array(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("sliding/array");
    for count in [4, 16, 64] {
        let batches = batches(count * BATCH_ROWS);
        group.throughput(Throughput::Elements((count * BATCH_ROWS) as u64)).sample_size(10);
        let spec = GroupAggregateSpec {
            keys: vec![0],
            aggregates: vec![call(AggregateFunction::ArrayAgg, Some(2), false)],
            retracting: false,
            update_before: false,
            window_end: None,
            emits_early: false,
            combined: false,
        };
        let list = DataType::List(Field::new("element", DataType::Float64, true).into());
        let output = output(&[0], vec![Field::new("all", list, true)]);
        let operator = || {
            let operator = GroupAggregate::new(&spec, &input(), Arc::clone(&output), KeyRange::FULL);
            Box::new(operator.unwrap()) as Box<dyn Operator>
        };
        group.bench_function(BenchmarkId::new("batches", count), |bencher| {
            bencher.iter_batched(operator, |operator| run(operator, &batches), BatchSize::PerIteration);
        });
    }
    group.finish();
}

criterion_group!(benches, hop, over, updates, array);
criterion_main!(benches);
