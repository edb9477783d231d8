//! Tests that the store's memory levels off, by making the calls of many short jobs without running them.
//!
//! This test has its own program, because it counts the allocations of all threads.

#![cfg(test)]

use std::alloc::System;
use std::collections::BTreeMap;
use std::time::SystemTime;

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use weir_store_client::{Reader, ReaderOptions, RecordBlockBuilder, StoreClient};
use weir_stream_store::{Store, StoreConfig, server};
use weir_testkit::port::Port;
use weir_testkit::size::sized;
use weir_types::Result;
use weir_types::group::{CheckpointOwner, GroupActor, GroupLimits, GroupMode, GroupSpec, GroupStart};
use weir_types::ids::{
    Attempt, Epoch, GroupName, JobId, PartitionId, PinHolder, ProducerId, ReaderId, SnapshotId, TransactionId,
};
use weir_types::store::{FamilyDecision, ProducerStamp, StreamOptions, TransactionSpec};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::time::Millis;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const PARTITIONS: u32 = 2;
const SUBTASKS: u32 = 2;
/// The store remembers this many fences, and producers per partition.
const REMEMBERED: usize = 20;
/// The jobs that fill the store's bounded histories.
const FIRST_JOBS: u32 = 80;
/// The store tracks aborted transactions as long as it retains their records.
const BYTES_PER_JOB_MAX: usize = 400;

/// Makes the calls of a job that copies a stream exactly once, takes one checkpoint, and is cancelled.
async fn live_once(address: &str, stream: &StreamName, number: u32) -> Result<()> {
    let store = StoreClient::connect(address)?;
    let job = JobId::new(format!("{number:010x}"))?;
    let group = GroupName::new(format!("weir-{job}"))?;
    let snapshot = SnapshotId::new(format!("chk-{job}-1"))?;
    let holder = PinHolder::new(snapshot.to_string())?;
    let deadline = Millis(SystemTime::UNIX_EPOCH.elapsed().expect("a clock").as_millis() as u64).plus(600_000);
    let start = StreamCut((0..PARTITIONS).map(|partition| (PartitionId(partition), Offset(0))).collect());
    let mode = GroupMode::Managed { job: job.clone() };
    let limits = GroupLimits::default();
    let spec = GroupSpec { name: group.clone(), stream: stream.clone(), mode, limits, start: GroupStart::Earliest };
    store.create_group(&spec).await?;
    let owners = BTreeMap::from([(ReaderId::new("source-0")?, start.0.keys().copied().collect())]);
    store.assign_partitions(&group, &job, Attempt(1), &owners, &start).await?;

    for subtask in 0..SUBTASKS {
        let producer = ProducerId::new(format!("{job}.sink.{subtask}"))?;
        let id = TransactionId::new(format!("{producer}.1"))?;
        let spec = TransactionSpec { id: id.clone(), producer: producer.clone(), epoch: Epoch(1), lease_ms: 60_000 };
        let transaction = Some(store.begin_transaction(stream, &spec).await?.number);
        let stamp = ProducerStamp { producer, epoch: Epoch(1), sequence: 0, transaction };
        for partition in start.0.keys() {
            let mut block = RecordBlockBuilder::default();
            block.push(None, b"row", None)?;
            store.append(stream, *partition, &block.finish(), Some(&stamp)).await?;
        }
        store.prepare_transaction(stream, &id, &StreamCut::default(), Some(1)).await?;
    }
    let family = ProducerId::new(format!("{job}.sink"))?;
    let commit = (!number.is_multiple_of(2)).then_some((Epoch(1), 1));
    store.decide_family(stream, &FamilyDecision { family, commit, below: Some(Epoch(2)) }).await?;
    let tail = StreamCut([(PartitionId(0), Offset(u64::from(number * SUBTASKS)))].into());
    Reader::open(&store, stream, tail, ReaderOptions::default()).step().await?;

    store.start_checkpoint(&group, &snapshot, &CheckpointOwner::Job(job.clone()), deadline, &[]).await?;
    store.ack_checkpoint(&group, &snapshot, &GroupActor::Job { job: job.clone(), attempt: Attempt(1) }, &start).await?;
    store.pin(stream, &holder, &start).await?;
    store.unpin(stream, &holder).await?;
    store.delete_group(&group, Some(&job), false).await
}

#[tokio::test]
async fn the_memory_of_the_store_levels_off_while_jobs_start_and_end() {
    let directory = tempfile::tempdir().unwrap();
    let config = StoreConfig { max_producers_per_partition: REMEMBERED, ..StoreConfig::at(directory.path()) };
    let port = Port::reserve().unwrap();
    tokio::spawn(server::serve(port.listen().await.unwrap(), Store::open(config).unwrap(), std::future::pending()));
    let address = port.to_string();
    let stream: StreamName = "test/totals".parse().unwrap();
    let client = StoreClient::connect(&address).unwrap();
    client.create_stream(&stream, &StreamOptions::new(PARTITIONS), false).await.unwrap();
    let measured_jobs = sized(100, 3_000);
    let mut sizes = Vec::new();
    for number in 0..FIRST_JOBS + measured_jobs {
        live_once(&address, &stream, number).await.unwrap();
        let totals = ALLOCATOR.stats();
        sizes.push(totals.bytes_allocated - totals.bytes_deallocated);
    }
    // A connection keeps its buffers until the server notices that it has been closed.
    let smallest_recent = |sizes: &[usize]| *sizes.iter().rev().take(16).min().unwrap();
    let growth = smallest_recent(&sizes).saturating_sub(smallest_recent(&sizes[..FIRST_JOBS as usize]));
    assert!(growth < measured_jobs as usize * BYTES_PER_JOB_MAX, "{sizes:?}");
}
