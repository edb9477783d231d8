//! Benchmarks Top-N and deduplication in nanoseconds per bid, without a source, an exchange or a sink.
//!
//! Bids arrive in batches of 8,192, as from an exchange, and have Nexmark's distribution. Half of them are for the
//! current hot auction and the rest for the last hundred auctions. Three quarters come from the current hot bidder.
//!
//! `last` keeps the last bid per bidder and auction (Nexmark q18). `top` keeps the ten highest bids per auction with
//! their ranks (q19). Each case processes 2 million bids, starting from empty state.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use weir_dataflow::element::Batch;
use weir_operators::operator::{Collector, Keyed};
use weir_operators::rank::build;
use weir_operators::ttl::StateTtl;
use weir_types::graph::{Output, RankFunction, RankSpec, RowChanges, SortColumn};
use weir_types::key_range::KeyRange;

const BATCH_ROWS: usize = 8192;
const BATCHES: usize = 250;
const AUCTION: usize = 0;
const BIDDER: usize = 1;
const PRICE: usize = 2;
const TIME: usize = 5;

struct Count(usize);

impl Collector for Count {
    fn emit(&mut self, _: Output, batch: Batch) -> weir_types::Result<()> {
        self.0 += batch.rows.num_rows();
        Ok(())
    }
}

fn schema(rank: bool) -> SchemaRef {
    let time = DataType::Timestamp(TimeUnit::Millisecond, None);
    let columns = [
        ("auction", DataType::Int64),
        ("bidder", DataType::Int64),
        ("price", DataType::Int64),
        ("channel", DataType::Utf8),
        ("url", DataType::Utf8),
        ("dateTime", time),
        ("extra", DataType::Utf8),
    ];
    let mut fields: Vec<Field> = columns.into_iter().map(|(name, kind)| Field::new(name, kind, true)).collect();
    if rank {
        fields.push(Field::new("rank_number", DataType::Int64, false));
    }
    Arc::new(Schema::new(fields))
}

fn bids() -> Vec<RecordBatch> {
    let mut state = 1u64;
    let mut draw = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((u128::from(state) * u128::from(below)) >> 64) as i64
    };
    let noise = "abcdefghijklmnopqrstuvwxyz".repeat(8);
    let batch = |batch: usize| {
        let rows = batch * BATCH_ROWS..(batch + 1) * BATCH_ROWS;
        let mut numbers = vec![Vec::new(); 4];
        let mut texts = vec![Vec::new(); 3];
        for row in rows {
            // Of 50 events, 46 are bids, 3 auctions and one is a person.
            let auctions = (row * 3 / 46) as i64;
            let people = (row / 46) as i64;
            numbers[0].push(if draw(2) > 0 { auctions / 100 * 100 } else { (auctions - draw(100)).max(0) });
            numbers[1].push(if draw(4) > 0 { people / 100 * 100 } else { (people - draw(1000)).max(0) });
            numbers[2].push(10i64.pow(draw(7) as u32) * (100 + draw(900)) / 100);
            numbers[3].push(row as i64 / 92);
            texts[0].push(format!("channel-{}", draw(10_000)));
            texts[1].push(format!(
                "https://www.nexmark.com/{}/item.htm?query=1&channel_id={}",
                &noise[..14],
                draw(1 << 30)
            ));
            let start = draw(26) as usize;
            texts[2].push(noise[start..start + 55 + draw(28) as usize].to_owned());
        }
        let mut numbers = numbers.into_iter();
        let mut number = || numbers.next().unwrap();
        let text = |text: &Vec<String>| Arc::new(StringArray::from_iter_values(text)) as ArrayRef;
        let mut columns: Vec<ArrayRef> = (0..3).map(|_| Arc::new(Int64Array::from(number())) as ArrayRef).collect();
        columns.extend([text(&texts[0]), text(&texts[1])]);
        columns.push(Arc::new(TimestampMillisecondArray::from(number())));
        columns.push(text(&texts[2]));
        RecordBatch::try_new(schema(false), columns).unwrap()
    };
    (0..BATCHES).map(batch).collect()
}

fn sort(column: usize) -> SortColumn {
    SortColumn { column, descending: true, nulls_first: false }
}

fn rank(criterion: &mut Criterion) {
    let bids = bids();
    let last = RankSpec {
        function: RankFunction::RowNumber,
        keys: vec![BIDDER, AUCTION],
        order: vec![sort(TIME)],
        newest_first: true,
        from: 1,
        to: Some(1),
        rank_column: false,
        window_end: None,
        input: RowChanges::Inserts,
        update_before: false,
        at_end: false,
    };
    let top = RankSpec {
        keys: vec![AUCTION],
        order: vec![sort(PRICE)],
        newest_first: false,
        to: Some(10),
        rank_column: true,
        ..last.clone()
    };
    let mut group = criterion.benchmark_group("rank");
    group.throughput(Throughput::Elements((BATCHES * BATCH_ROWS) as u64)).sample_size(10);
    let ttl = StateTtl::default();
    for (name, spec) in [("last", last), ("top", top)] {
        group.bench_function(name, |bencher| {
            let operator = || build(&spec, &schema(false), schema(spec.rank_column), KeyRange::FULL, &ttl).unwrap();
            let run = |mut operator: Box<dyn Keyed>| {
                let mut out = Count(0);
                for rows in &bids {
                    operator.process(Batch::inserts(rows.clone()), &mut out).unwrap();
                }
                assert!(out.0 > 0);
                (operator.state_bytes(), out.0)
            };
            let (bytes, emitted) = run(operator());
            println!("{name}: {} MiB of state, {emitted} rows emitted", bytes >> 20);
            bencher.iter_batched(operator, run, BatchSize::PerIteration);
        });
    }
    group.finish();
}

criterion_group!(benches, rank);
criterion_main!(benches);
