//! Benchmarks the updating aggregate in nanoseconds per bid, without a source, an exchange or a sink.
//!
//! The cases are the aggregates of Nexmark q15 (one group), q16 (one group per channel) and q17 (one group per
//! auction). Keys have the same distribution as in the generator. Each case inserts 4 million bids into an empty table,
//! in batches of 8,192. Another case measures `ARRAY_AGG` of a single group, whose array is emitted with each batch.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use criterion::{BatchSize, Bencher, Criterion, Throughput, criterion_group, criterion_main};
use weir_dataflow::element::Batch;
use weir_operators::group::GroupAggregate;
use weir_operators::operator::{Collector, Operator};
use weir_types::graph::{AggregateFunction, AggregateSpec, GroupAggregateSpec, Output};
use weir_types::key_range::KeyRange;

const BATCH_ROWS: usize = 8192;
const BATCHES: usize = 490;

const CHANNEL: usize = 0;
const DAY: usize = 1;
const MINUTE: usize = 2;
const AUCTION: usize = 3;
const BIDDER: usize = 4;
const PRICE: usize = 5;
const RANKS: [usize; 3] = [6, 7, 8];

struct Count(usize);

impl Collector for Count {
    fn emit(&mut self, _: Output, batch: Batch) -> weir_types::Result<()> {
        self.0 += batch.len();
        Ok(())
    }
}

fn input_schema() -> SchemaRef {
    let text = |name| Field::new(name, DataType::Utf8, false);
    let number = |name| Field::new(name, DataType::Int64, false);
    let flag = |name| Field::new(name, DataType::Boolean, false);
    let texts = [text("channel"), text("day"), text("minute")];
    let numbers = [number("auction"), number("bidder"), number("price")];
    let flags = [flag("rank1"), flag("rank2"), flag("rank3")];
    Arc::new(Schema::new(texts.into_iter().chain(numbers).chain(flags).collect::<Vec<_>>()))
}

/// A deterministic random number generator.
struct Draw(u64);

impl Draw {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((u128::from(self.0) * u128::from(limit)) >> 64) as u64
    }
}

/// Generates bids from row `first` on. Half use a hot auction and a hot channel, and three quarters a hot bidder.
fn bids(draw: &mut Draw, first: usize) -> RecordBatch {
    let mut channels = Vec::with_capacity(BATCH_ROWS);
    let mut auctions = Vec::new();
    let mut bidders = Vec::new();
    let mut prices = Vec::new();
    for row in first as u64..(first + BATCH_ROWS) as u64 {
        let last_auction = row * 3 / 46;
        let last_person = row / 46;
        channels.push(match draw.below(2) {
            0 => ["Google", "Facebook", "Baidu", "Apple"][draw.below(4) as usize].to_owned(),
            _ => format!("channel-{}", draw.below(10_000)),
        });
        let cold = last_auction.saturating_sub(100) + draw.below(110);
        auctions.push(if draw.below(2) == 0 { last_auction / 100 * 100 } else { cold } as i64);
        let cold = last_person.saturating_sub(1000) + draw.below(1010);
        bidders.push(if draw.below(4) > 0 { last_person / 100 * 100 + 1 } else { cold } as i64);
        prices.push((10f64.powf(draw.below(1000) as f64 * 0.006) * 100.0) as i64);
    }
    let flag = |keep: &dyn Fn(i64) -> bool| {
        Arc::new(prices.iter().map(|price| Some(keep(*price))).collect::<BooleanArray>()) as ArrayRef
    };
    let columns: Vec<ArrayRef> = vec![
        Arc::new(StringArray::from(channels)),
        Arc::new(StringArray::from(vec!["2015-07-15"; BATCH_ROWS])),
        Arc::new(StringArray::from(vec!["00:00"; BATCH_ROWS])),
        Arc::new(Int64Array::from(auctions)),
        Arc::new(Int64Array::from(bidders)),
        Arc::new(Int64Array::from(prices.clone())),
        flag(&|price| price < 10_000),
        flag(&|price| (10_000..1_000_000).contains(&price)),
        flag(&|price| price >= 1_000_000),
    ];
    RecordBatch::try_new(input_schema(), columns).unwrap()
}

/// COUNT, or COUNT(DISTINCT argument), of all bids and of those of each rank.
fn counts(argument: Option<usize>) -> Vec<AggregateSpec> {
    let filters = std::iter::once(None).chain(RANKS.map(Some));
    let count = AggregateFunction::Count;
    filters.map(|filter| AggregateSpec { function: count, argument, distinct: argument.is_some(), filter }).collect()
}

fn operator(keys: &[usize], aggregates: Vec<AggregateSpec>) -> GroupAggregate {
    let input = input_schema();
    let fields = keys.iter().map(|&key| input.field(key).clone());
    let results = aggregates.iter().enumerate().map(|(index, call)| {
        let argument = || input.field(call.argument.unwrap()).data_type().clone();
        let data_type = match call.function {
            AggregateFunction::Count => DataType::Int64,
            AggregateFunction::ArrayAgg => DataType::List(Arc::new(Field::new("element", argument(), true))),
            _ => argument(),
        };
        Field::new(format!("a{index}"), data_type, call.function != AggregateFunction::Count)
    });
    let output = Arc::new(Schema::new(fields.chain(results).collect::<Vec<_>>()));
    let keys = keys.to_vec();
    let retracting = false;
    let update_before = false;
    let spec = GroupAggregateSpec {
        keys,
        aggregates,
        retracting,
        update_before,
        window_end: None,
        emits_early: false,
        combined: false,
    };
    GroupAggregate::new(&spec, &input, output, KeyRange::FULL).unwrap()
}

fn nexmark(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("group");
    group.throughput(Throughput::Elements((BATCHES * BATCH_ROWS) as u64)).sample_size(10);
    let mut draw = Draw(1);
    let batches: Vec<RecordBatch> = (0..BATCHES).map(|batch| bids(&mut draw, batch * BATCH_ROWS)).collect();
    let call = |function, argument| AggregateSpec { function, argument: Some(argument), distinct: false, filter: None };
    let distinct = || [counts(None), counts(Some(BIDDER)), counts(Some(AUCTION))].concat();
    let minute = call(AggregateFunction::Max, MINUTE);
    let min = call(AggregateFunction::Min, PRICE);
    let max = call(AggregateFunction::Max, PRICE);
    let avg = call(AggregateFunction::Avg, PRICE);
    let sum = call(AggregateFunction::Sum, PRICE);
    let queries = [
        ("q15", vec![DAY], distinct()),
        ("q16", vec![CHANNEL, DAY], [vec![minute], distinct()].concat()),
        ("q17", vec![AUCTION, DAY], [counts(None), vec![min, max, avg, sum]].concat()),
    ];
    for (name, keys, calls) in queries {
        group.bench_function(name, |bencher| take_in(bencher, &keys, &calls, &batches));
    }
    group.finish();
}

/// Measures one group whose growing list is emitted after every batch.
fn growing(criterion: &mut Criterion) {
    const GROWING: usize = 50;
    let mut group = criterion.benchmark_group("growing");
    group.throughput(Throughput::Elements((GROWING * BATCH_ROWS) as u64)).sample_size(10);
    let mut draw = Draw(1);
    let batches: Vec<RecordBatch> = (0..GROWING).map(|batch| bids(&mut draw, batch * BATCH_ROWS)).collect();
    for (name, argument) in [("numbers", PRICE), ("texts", CHANNEL)] {
        let all = AggregateFunction::ArrayAgg;
        let call = AggregateSpec { function: all, argument: Some(argument), distinct: false, filter: None };
        group.bench_function(name, |bencher| take_in(bencher, &[DAY], std::slice::from_ref(&call), &batches));
    }
    group.finish();
}

/// Times the processing of all batches, starting from empty state.
fn take_in(bencher: &mut Bencher<'_>, keys: &[usize], calls: &[AggregateSpec], batches: &[RecordBatch]) {
    let setup = || operator(keys, calls.to_vec());
    let run = |operator: &mut GroupAggregate| {
        let mut out = Count(0);
        for rows in batches {
            operator.process(Batch::inserts(rows.clone()), &mut out).unwrap();
        }
        assert!(out.0 > 0);
    };
    bencher.iter_batched_ref(setup, run, BatchSize::PerIteration);
}

criterion_group!(benches, nexmark, growing);
criterion_main!(benches);
