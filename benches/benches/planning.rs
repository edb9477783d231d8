//! Benchmarks the planning of a script with many `INSERT` statements, at three sizes. Each statement has its own
//! aggregate.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use weir_sql::{PlanContext, plan};

fn script(inserts: u64) -> String {
    let tables = "CREATE TABLE t (k BIGINT, v BIGINT) WITH ('connector' = 'datagen');
        CREATE TABLE totals (k BIGINT, total BIGINT) WITH ('connector' = 'blackhole');";
    let insert = |by| format!("INSERT INTO totals SELECT k % {by}, SUM(v) FROM t GROUP BY k % {by};");
    std::iter::once(tables.to_owned()).chain((1..=inserts).map(insert)).collect()
}

fn planning(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("many_inserts");
    group.sample_size(10);
    for inserts in [100, 300, 900] {
        let script = script(inserts);
        group.throughput(Throughput::Elements(inserts));
        group.bench_function(BenchmarkId::from_parameter(inserts), |bencher| {
            bencher.iter(|| plan(&script, &PlanContext::default()).unwrap());
        });
    }
}

criterion_group!(benches, planning);
criterion_main!(benches);
