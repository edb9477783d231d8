//! Benchmarks joins whose cost must be proportional to their output. Each case runs at three sizes, without a source,
//! an exchange or a sink.
//!
//! - `interval` and `band` join the given number of rows on each side without a key. Each row has a few matches.
//! - `keyed` has an equality and a range over ten candidate rows, as in Nexmark q4. An index is not worth its cost
//!   here.
//! - `crossing` compares the given number of rows with one value, which then changes a thousand times and passes one
//!   row each time.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use arrow::datatypes::SchemaRef;
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use weir_dataflow::element::{Batch, RowOp};
use weir_operators::join::Join;
use weir_operators::operator::{Collector, Operator, Progress};
use weir_sql::{PlanContext, plan};
use weir_types::graph::{OperatorSpec, Output};
use weir_types::key_range::KeyRange;

const BATCH_ROWS: usize = 1024;
const SIZES: [i64; 3] = [1_000, 10_000, 100_000];
const MOVES: i64 = 1_000;

const RANGES: [(&str, &str); 3] = [
    ("interval", "a.x BETWEEN b.x AND b.x + b.length"),
    ("band", "a.x > b.x - 2 AND a.x < b.x + 2"),
    ("keyed", "a.k = b.k AND a.x BETWEEN b.x AND b.x + b.length"),
];

struct Count(usize);

impl Collector for Count {
    fn emit(&mut self, _: Output, batch: Batch) -> weir_types::Result<()> {
        self.0 += batch.len();
        Ok(())
    }
}

/// Returns a factory for a query's join operator, and its input schemas.
fn planned(condition: &str, right_changes: bool) -> (impl Fn() -> Join, [SchemaRef; 2]) {
    let script = format!(
        "CREATE TABLE t (k BIGINT, x BIGINT, length BIGINT) WITH ('connector' = 'datagen');
         CREATE TABLE found (x BIGINT) WITH ('connector' = 'blackhole');
         INSERT INTO found SELECT a.x FROM t AS a JOIN t AS b ON {condition};"
    );
    let graph = plan(&script, &PlanContext::default()).unwrap().graph.unwrap();
    let joins = graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Join(spec) => Some((operator, spec.clone())),
        _ => None,
    });
    let (operator, mut spec) = joins.into_iter().next().unwrap();
    spec.inputs[1].retracting = right_changes;
    let inputs = [0, 1].map(|input| Arc::clone(graph.input_schema(operator.id, input).unwrap()));
    let schemas = inputs.clone();
    let output = Arc::clone(&operator.schema);
    (move || Join::new(&spec, [&inputs[0], &inputs[1]], Arc::clone(&output), KeyRange::FULL).unwrap(), schemas)
}

fn rows(schema: &SchemaRef, numbers: &[i64]) -> RecordBatch {
    let column = |name: &str| -> ArrayRef {
        let value = |x: &i64| match name {
            "k" => x / 10,
            "length" => x % 4,
            _ => *x,
        };
        Arc::new(Int64Array::from_iter_values(numbers.iter().map(value)))
    };
    RecordBatch::try_new(Arc::clone(schema), schema.fields().iter().map(|field| column(field.name())).collect())
        .unwrap()
}

/// The numbers below a size, out of order.
fn batches(schema: &SchemaRef, size: i64) -> Vec<Batch> {
    let numbers: Vec<i64> = (0..size).map(|number| number * 7919 % size).collect();
    numbers.chunks(BATCH_ROWS).map(|numbers| Batch::inserts(rows(schema, numbers))).collect()
}

fn run<'a>(join: &mut Join, batches: impl IntoIterator<Item = &'a (usize, Batch)>) -> usize {
    let mut out = Count(0);
    for (input, batch) in batches {
        let mut progress = join.process_input(*input, batch.clone(), &mut out).unwrap();
        while progress == Progress::More {
            progress = join.resume(&mut out).unwrap();
        }
    }
    out.0
}

fn ranges(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("join");
    for ((name, condition), size) in RANGES.into_iter().flat_map(|range| SIZES.map(|size| (range, size))) {
        let (join, schemas) = planned(condition, false);
        let both = batches(&schemas[0], size).into_iter().zip(batches(&schemas[1], size));
        let batches: Vec<_> = both.flat_map(|(left, right)| [(0, left), (1, right)]).collect();
        group.throughput(Throughput::Elements(2 * size.unsigned_abs())).sample_size(10);
        group.bench_function(BenchmarkId::new(name, size), |bencher| {
            let routine = |mut join| assert!(run(&mut join, &batches) as i64 > size);
            bencher.iter_batched(&join, routine, BatchSize::PerIteration);
        });
    }
    group.finish();
}

fn crossing(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("join");
    group.throughput(Throughput::Elements(MOVES.unsigned_abs())).sample_size(10);
    for size in SIZES {
        let (join, schemas) = planned("a.x > b.x", true);
        let ops = || Some(vec![RowOp::UpdateBefore as u8, RowOp::UpdateAfter as u8].into());
        let to_and_fro = |step: i64| [size / 2 + step % 2, size / 2 + 1 - step % 2];
        let moves = (0..MOVES).map(|step| (1, Batch { rows: rows(&schemas[1], &to_and_fro(step)), ops: ops() }));
        let moves: Vec<_> = moves.collect();
        let mut first: Vec<_> = batches(&schemas[0], size).into_iter().map(|batch| (0, batch)).collect();
        first.push((1, Batch::inserts(rows(&schemas[1], &[size / 2]))));
        group.bench_function(BenchmarkId::new("crossing", size), |bencher| {
            let mut join = join();
            run(&mut join, first.iter().chain(&moves));
            bencher.iter(|| assert_eq!(run(&mut join, &moves) as i64, MOVES));
        });
    }
    group.finish();
}

criterion_group!(benches, ranges, crossing);
criterion_main!(benches);
