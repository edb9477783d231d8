//! Benchmarks the stream store.
//!
//! The cases are building and iterating blocks in memory, fsynced appends to an embedded store, reads, a producer with
//! a growing number of partitions, and a checkpoint with a growing number of savepoints.
//! `stream-store/examples/throughput.rs` compares the store with the disk's raw rate, including over gRPC.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::hint::black_box;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use weir_store_client::{Producer, ProducerOptions, StoreClient};
use weir_stream_store::{RecordBlock, RecordBlockBuilder, Store, StoreConfig, server};
use weir_types::ids::{PartitionId, PinHolder};
use weir_types::store::{Isolation, StreamOptions};
use weir_types::stream::{Offset, StreamCut, StreamName};

const RECORDS: usize = 4096;
const VALUE: [u8; 200] = [b'v'; 200];
/// Appends in flight, across four partitions.
const UNDER_WAY: u32 = 16;

fn push_all(builder: &mut RecordBlockBuilder) {
    for i in 0..RECORDS {
        builder.push(Some(&i.to_le_bytes()), &VALUE, Some(i as i64)).unwrap();
    }
}

fn block() -> RecordBlock {
    let mut builder = RecordBlockBuilder::default();
    push_all(&mut builder);
    builder.finish()
}

fn blocks(c: &mut Criterion) {
    let mut group = c.benchmark_group("store/block");
    group.throughput(Throughput::Elements(RECORDS as u64));
    let mut builder = RecordBlockBuilder::default();
    group.bench_function("build", |b| {
        b.iter(|| {
            push_all(&mut builder);
            black_box(builder.finish())
        });
    });
    let built = block();
    group.bench_function("walk", |b| {
        b.iter(|| {
            let records = built.records().unwrap().iter();
            records.map(|record| record.value.len() + record.key.map_or(0, <[u8]>::len)).sum::<usize>()
        });
    });
    let check = || {
        let count = built.record_count();
        let time = built.max_event_time_ms();
        RecordBlock::check(built.format(), count, time, built.crc(), built.payload().clone()).unwrap()
    };
    group.bench_function("check", |b| b.iter(check));
    group.finish();
}

fn log(c: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let dir = tempfile::tempdir_in(".").unwrap();
    let name: StreamName = "bench/log".parse().unwrap();
    let store = runtime.block_on(async {
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        store.create_stream(&name, StreamOptions::new(4), false).await.unwrap();
        store
    });
    let block = block();
    let mut group = c.benchmark_group("store/log");
    group.sample_size(10);
    group.throughput(Throughput::Bytes(u64::from(UNDER_WAY) * block.payload().len() as u64));
    group.bench_function("append, fsynced", |b| {
        let append = async || {
            let mut answers = Vec::with_capacity(UNDER_WAY as usize);
            for i in 0..UNDER_WAY {
                answers.push(store.submit(&name, PartitionId(i % 4), block.clone(), None).await.unwrap());
            }
            for answer in answers {
                black_box(answer.await.unwrap().unwrap());
            }
        };
        b.iter(|| runtime.block_on(append()));
    });
    group.throughput(Throughput::Bytes(1 << 20));
    group.bench_function("read a mebibyte", |b| {
        b.iter(|| {
            runtime
                .block_on(store.read(&name, PartitionId(0), Offset(0), 1 << 20, Isolation::Uncommitted, None))
                .unwrap()
        });
    });
    group.finish();
    runtime.block_on(store.close()).unwrap();
}

/// A producer spreads records over all partitions, over gRPC.
fn partitions(c: &mut Criterion) {
    const SPREAD: u32 = 200_000;
    let runtime = Runtime::new().unwrap();
    let dir = tempfile::tempdir_in(".").unwrap();
    let client = runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = StoreClient::connect(&listener.local_addr().unwrap().to_string()).unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        tokio::spawn(server::serve(listener, store, std::future::pending()));
        client
    });
    let mut group = c.benchmark_group("store/append_into_partitions");
    group.sample_size(10);
    group.throughput(Throughput::Elements(u64::from(SPREAD)));
    for partitions in [10, 100, 1_000] {
        let name: StreamName = format!("bench/of-{partitions}").parse().unwrap();
        runtime.block_on(client.create_stream(&name, &StreamOptions::new(partitions), false)).unwrap();
        let append = async || {
            let mut producer = Producer::open(&client, &name, ProducerOptions::default()).await.unwrap();
            for key in 0..SPREAD {
                producer.send(Some(&key.to_le_bytes()), &VALUE[..50], None).await.unwrap();
            }
            producer.flush().await.unwrap()
        };
        group.bench_function(BenchmarkId::from_parameter(partitions), |b| b.iter(|| runtime.block_on(append())));
    }
}

/// Measures a checkpoint's pin operations: create a pin, advance it, and drop the previous checkpoint's pin.
fn pins(c: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let name: StreamName = "bench/pinned".parse().unwrap();
    let holder = |kind: &str, number: u64| PinHolder::new(format!("{kind}-00000001-{number}")).unwrap();
    let at = |offset| StreamCut([(PartitionId(0), Offset(offset))].into());
    let mut group = c.benchmark_group("store/checkpoint_beside_savepoints");
    group.sample_size(10);
    for savepoints in [30, 300, 3_000] {
        let dir = tempfile::tempdir_in(".").unwrap();
        let store = runtime.block_on(async {
            let store = Store::open(StoreConfig::at(dir.path())).unwrap();
            store.create_stream(&name, StreamOptions::new(1), false).await.unwrap();
            store.append(&name, PartitionId(0), block(), None).await.unwrap();
            for number in 0..savepoints {
                store.pin(&name, holder("sp", number), at(0)).await.unwrap();
            }
            store
        });
        let mut number = 0;
        let mut checkpoint = async || {
            number += 1;
            store.pin(&name, holder("chk", number), at(1)).await.unwrap();
            store.pin(&name, holder("chk", number), at(2)).await.unwrap();
            store.unpin(&name, holder("chk", number - 1)).await.unwrap();
        };
        group.bench_function(BenchmarkId::from_parameter(savepoints), |b| b.iter(|| runtime.block_on(checkpoint())));
        runtime.block_on(store.close()).unwrap();
    }
}

criterion_group!(benches, blocks, log, partitions, pins);
criterion_main!(benches);
