//! Tests that compaction keeps the newest record of each key at its offset, through pins, transactions and crashes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf;
use proptest::prelude::*;
use tempfile::TempDir;
use weir_stream_store::clock::{Clock, ManualClock};
use weir_stream_store::disk::RealDisk;
use weir_stream_store::frame::FrameHeader;
use weir_stream_store::{RecordBlockBuilder, Store};
use weir_types::ids::{Epoch, PinHolder, ProducerId, TransactionId};
use weir_types::store::{Isolation, ProducerStamp, Retention, StreamOptions, TransactionSpec};
use weir_types::stream::Offset;
use weir_types::time::Millis;

use crate::storage::fixture::{P0, config, cut, files, name, runtime};

/// The key and the value at each offset.
type Log = BTreeMap<u64, (Option<u8>, String)>;

const COMPACT: Retention = Retention { max_bytes: None, max_age_ms: None, compact: true };
const DAY_MS: u64 = 86_400_000;

fn open(dir: &Path, clock: &Arc<ManualClock>) -> Store {
    Store::open_with(config(dir), Arc::clone(clock) as Arc<dyn Clock>, Arc::new(RealDisk)).unwrap()
}

async fn created(retention: Retention) -> (TempDir, Arc<ManualClock>, Store) {
    let dir = TempDir::new().unwrap();
    let clock = Arc::new(ManualClock::new(Millis(DAY_MS)));
    let store = open(dir.path(), &clock);
    store.create_stream(&name(), StreamOptions { retention, ..StreamOptions::new(1) }, false).await.unwrap();
    (dir, clock, store)
}

async fn put(store: &Store, records: &[(Option<u8>, String)], stamp: Option<ProducerStamp>) -> Log {
    let mut builder = RecordBlockBuilder::default();
    for (key, value) in records {
        builder.push(key.as_ref().map(std::slice::from_ref), value.as_bytes(), None).unwrap();
    }
    let base = store.append(&name(), P0, builder.finish(), stamp).await.unwrap().base_offset;
    (base.0..).zip(records.iter().cloned()).collect()
}

/// Appends several segments of records with the key 0.
async fn churn(store: &Store) {
    for _ in 0..40 {
        put(store, &vec![(Some(0), "x".repeat(100)); 5], None).await;
    }
}

/// Reads from `from` to the end, and checks that every missing offset is reported as skipped.
async fn read(store: &Store, from: u64) -> Log {
    let mut log = Log::new();
    let mut skipped = 0;
    let mut previous = None;
    let mut next = Offset(from);
    loop {
        let frames = store.read(&name(), P0, next, 300, Isolation::Committed, previous.as_ref()).await.unwrap();
        if frames.next == next {
            assert_eq!(log.len() as u64 + skipped, next.0 - from);
            return log;
        }
        skipped += frames.skipped.iter().map(|gap| gap.end.0 - gap.start.max(next).0).sum::<u64>();
        let mut bytes = frames.bytes.clone();
        while let Ok(header) = FrameHeader::parse_frame(&bytes) {
            if header.marker.is_none() {
                let block = header.block(&bytes);
                for (offset, record) in (header.base_offset.0..).zip(block.records().unwrap().iter()) {
                    let value = String::from_utf8(record.value.to_vec()).unwrap();
                    log.extend((offset >= from).then(|| (offset, (record.key.map(|key| key[0]), value))));
                }
            }
            bytes.advance(header.frame_len());
        }
        next = frames.next;
        previous = Some(frames);
    }
}

/// Returns the value of each key before an offset.
fn table(log: &Log, before: u64) -> BTreeMap<u8, &str> {
    let mut table: BTreeMap<_, _> =
        log.range(..before).filter_map(|(_, (key, value))| Some(((*key)?, value.as_str()))).collect();
    table.retain(|_, value| !value.is_empty());
    table
}

async fn values_of(store: &Store, key: u8) -> Vec<String> {
    read(store, 0).await.into_values().filter(|record| record.0 == Some(key)).map(|record| record.1).collect()
}

#[derive(Clone, Debug)]
enum Step {
    Append(Vec<(Option<u8>, String)>),
    Abort(u8),
    Pin,
    Maintain,
    PassDay,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let record = (prop::option::weighted(0.95, 0..12u8), prop_oneof![1 => Just(String::new()), 5 => "[a-z]{150,300}"]);
    prop_oneof![
        8 => prop::collection::vec(record, 1..12).prop_map(Step::Append),
        1 => (0..12u8).prop_map(Step::Abort),
        1 => Just(Step::Pin),
        3 => Just(Step::Maintain),
        1 => Just(Step::PassDay),
        1 => Just(Step::Restart),
    ]
}

async fn append_aborted(store: &Store, number: usize, key: u8) {
    let id = TransactionId::new(format!("t{number}")).unwrap();
    let producer = ProducerId::new(format!("p{number}")).unwrap();
    let spec = TransactionSpec { id: id.clone(), producer: producer.clone(), epoch: Epoch(1), lease_ms: 3_600_000 };
    let transaction = Some(store.begin_transaction(&name(), spec).await.unwrap().number);
    let stamp = ProducerStamp { producer, epoch: Epoch(1), sequence: 0, transaction };
    put(store, &[(Some(key), "aborted".to_owned())], Some(stamp)).await;
    store.abort_transactions(&name(), vec![id], "by hand").await.unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn the_table_at_the_pin_and_all_later_records_are_unchanged(steps in prop::collection::vec(step(), 30..70)) {
        runtime().block_on(async {
            let (dir, clock, mut store) = created(COMPACT).await;
            let mut appended = Log::new();
            let mut pinned = None;
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Append(records) => appended.extend(put(&store, &records, None).await),
                    Step::Abort(key) => append_aborted(&store, number, key).await,
                    Step::Pin => {
                        let end = store.describe_stream(&name()).unwrap().partitions[0].end.0;
                        store.pin(&name(), PinHolder::new("reader").unwrap(), cut(end)).await.unwrap();
                        pinned = Some(end);
                    }
                    Step::Maintain => store.maintain().await.unwrap(),
                    Step::PassDay => clock.advance(DAY_MS + 1),
                    Step::Restart => {
                        drop(store);
                        store = open(dir.path(), &clock);
                    }
                }
                let log = read(&store, 0).await;
                let pin = pinned.unwrap_or(u64::MAX);
                assert!(log.iter().all(|(offset, record)| appended.get(offset) == Some(record)));
                assert!(appended.iter().all(|(offset, (key, _))| log.contains_key(offset) || (*offset < pin && key.is_some())));
                assert_eq!(table(&log, pin), table(&appended, pin));
                let middle = appended.len() as u64 / 2;
                assert_eq!(read(&store, middle).await, log.clone().split_off(&middle));
            }
        });
    }
}

#[test]
fn changed_retention_keeps_a_quiet_key_and_bounds_the_size() {
    runtime().block_on(async {
        let (dir, clock, store) = created(Retention::default()).await;
        put(&store, &[(Some(1), "old".to_owned()), (Some(1), "quiet".to_owned())], None).await;
        churn(&store).await;
        store.set_retention(&name(), Retention { max_age_ms: Some(60_000), ..COMPACT }).await.unwrap();
        drop(store);
        let store = open(dir.path(), &clock);
        store.maintain().await.unwrap();
        assert_eq!(values_of(&store, 1).await, ["old", "quiet"]);
        clock.advance(60_001);
        store.maintain().await.unwrap();
        assert_eq!(Vec::from_iter(read(&store, 0).await.into_keys()), [1, 201]);
        let info = store.describe_stream(&name()).unwrap().partitions.remove(0);
        assert_eq!((info.head.0, info.compacted_before.0, info.segments), (0, 202, 2));
        let on_disk: u64 = files(dir.path(), "log").iter().map(|file| fs::metadata(file).unwrap().len()).sum();
        assert!(info.bytes == on_disk && on_disk < 400, "{info:?}");
    });
}

#[test]
fn a_tombstone_is_kept_for_a_day() {
    runtime().block_on(async {
        let (_dir, clock, store) = created(COMPACT).await;
        put(&store, &[(Some(1), "a".to_owned()), (Some(1), String::new())], None).await;
        for (wait_ms, expected) in [(0, &[""][..]), (DAY_MS / 2, &[""]), (2 * DAY_MS, &[])] {
            churn(&store).await;
            clock.advance(wait_ms);
            store.maintain().await.unwrap();
            assert_eq!(values_of(&store, 1).await, expected);
        }
    });
}

#[test]
fn segments_that_a_crash_has_left_beside_their_replacement_are_deleted() {
    runtime().block_on(async {
        let (dir, clock, store) = created(COMPACT).await;
        put(&store, &[(Some(1), "quiet".to_owned())], None).await;
        churn(&store).await;
        let originals: Vec<_> =
            files(dir.path(), "log").into_iter().map(|file| (fs::read(&file).unwrap(), file)).collect();
        store.maintain().await.unwrap();
        let compacted = read(&store, 0).await;
        let remaining = files(dir.path(), "log");
        assert!(remaining.len() == 2 && originals.len() > 4);
        drop(store);
        for has_index in [true, false] {
            for (bytes, file) in originals.iter().filter(|(_, file)| !remaining.contains(file)) {
                fs::write(file, bytes).unwrap();
            }
            if !has_index {
                fs::remove_file(remaining[0].with_extension("index")).unwrap();
            }
            let store = open(dir.path(), &clock);
            assert_eq!((read(&store, 0).await, files(dir.path(), "log")), (compacted.clone(), remaining.clone()));
        }
    });
}
