//! Benchmarks `MATCH_RECOGNIZE` per row, without a source, an exchange or a sink.
//!
//! The conditions refer to the current row, to the previous row, or to the running sum. Each case runs with few keys
//! and with many.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, TimestampMillisecondArray};
use arrow::datatypes::SchemaRef;
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use weir_dataflow::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Operator, Progress};
use weir_operators::pattern::Matches;
use weir_sql::{PlanContext, plan};
use weir_types::graph::{JobGraph, OperatorSpec, Output};
use weir_types::key_range::KeyRange;

const BATCH_ROWS: usize = 8192;
const BATCHES: usize = 10;

const PATTERNS: [(&str, &str); 3] = [
    ("row", "PATTERN (LOW HIGH* LOWER) DEFINE LOW AS price < 300, HIGH AS price >= 300, LOWER AS price < 100"),
    ("before", "PATTERN (TOP DOWN+ UP) DEFINE DOWN AS price < LAST(price, 1), UP AS price > LAST(price, 1)"),
    ("sum", "PATTERN (GLASS+ DROP) DEFINE GLASS AS SUM(GLASS.price) < 5000"),
];

#[derive(Default)]
struct Collected(Vec<Batch>);

impl Collector for Collected {
    fn emit(&mut self, _: Output, batch: Batch) -> weir_types::Result<()> {
        self.0.push(batch);
        Ok(())
    }
}

fn graph(pattern: &str) -> JobGraph {
    let script = format!(
        "CREATE TABLE ticks (symbol BIGINT, ts TIMESTAMP(3), price BIGINT, WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen');
         CREATE TABLE found (symbol BIGINT, price BIGINT, n BIGINT) WITH ('connector' = 'blackhole');
         INSERT INTO found SELECT * FROM ticks MATCH_RECOGNIZE (
             PARTITION BY symbol ORDER BY ts MEASURES FIRST(price) AS price, COUNT(*) AS n AFTER MATCH SKIP PAST LAST ROW {pattern});"
    );
    plan(&script, &PlanContext::default()).unwrap().graph.unwrap()
}

/// Returns the operator's input, including the columns that are computed upstream.
fn input(schema: &SchemaRef, keys: usize) -> Vec<(Batch, Watermark)> {
    let price = |row: usize| (row * 7919 % 1009) as i64;
    let batch = |number: usize| {
        let rows = number * BATCH_ROWS..(number + 1) * BATCH_ROWS;
        let holds = |test: fn(i64) -> bool| -> ArrayRef {
            Arc::new(rows.clone().map(|row| Some(test(price(row)))).collect::<BooleanArray>())
        };
        let column = |name: &str| -> ArrayRef {
            match name {
                "symbol" => Arc::new(rows.clone().map(|row| Some((row % keys) as i64)).collect::<Int64Array>()),
                "ts" => Arc::new(rows.clone().map(|row| Some(row as i64)).collect::<TimestampMillisecondArray>()),
                "price" => Arc::new(rows.clone().map(|row| Some(price(row))).collect::<Int64Array>()),
                "$LOW" => holds(|price| price < 300),
                "$HIGH" => holds(|price| price >= 300),
                "$LOWER" => holds(|price| price < 100),
                other => unreachable!("nothing is known of column {other}"),
            }
        };
        let columns = schema.fields().iter().map(|field| column(field.name())).collect();
        let rows = RecordBatch::try_new(Arc::clone(schema), columns).unwrap();
        (Batch::inserts(rows), Watermark(((number + 1) * BATCH_ROWS) as i64 - 1))
    };
    (0..BATCHES).map(batch).collect()
}

fn pattern(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("pattern");
    group.throughput(Throughput::Elements((BATCHES * BATCH_ROWS) as u64)).sample_size(10);
    for (name, pattern) in PATTERNS {
        let graph = graph(pattern);
        let found = graph.operators.iter().find(|operator| matches!(operator.spec, OperatorSpec::Pattern(_))).unwrap();
        let OperatorSpec::Pattern(spec) = &found.spec else { return };
        let schema = graph.input_schema(found.id, 0).unwrap();
        let operator = || Matches::new(spec, schema, Arc::clone(&found.schema), KeyRange::FULL).unwrap();
        for keys in [10, 1_000] {
            let input = input(schema, keys);
            let run = |mut operator: Matches| {
                let mut out = Collected::default();
                for (batch, watermark) in &input {
                    operator.process(batch.clone(), &mut out).unwrap();
                    while operator.advance(*watermark, &mut out).unwrap() == Progress::More {}
                }
                assert!(!out.0.is_empty());
                out.0.len()
            };
            group.bench_function(BenchmarkId::new(name, keys), |bencher| {
                bencher.iter_batched(operator, run, BatchSize::PerIteration);
            });
        }
    }
    group.finish();
}

criterion_group!(benches, pattern);
criterion_main!(benches);
