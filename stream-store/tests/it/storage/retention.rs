//! Tests of which records retention and truncation delete.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tempfile::TempDir;
use weir_stream_store::clock::{Clock, ManualClock};
use weir_stream_store::disk::RealDisk;
use weir_stream_store::{Store, StoreConfig};
use weir_types::Code;
use weir_types::error::Facts;
use weir_types::ids::{Epoch, PinHolder, ProducerId};
use weir_types::store::{Pin, ProducerStamp, Retention, StreamOptions};
use weir_types::stream::Offset;
use weir_types::time::Millis;

use crate::storage::fixture::{
    FaultyDisk, P0, append, block, config, cut, files, filled, name, partition_dir, read, runtime, values,
};
use weir_testkit::kill::killed;

#[test]
fn retention_by_size_and_age_deletes_whole_segments_up_to_a_pin() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let clock = Arc::new(ManualClock::new(Millis(1_000_000)));
        let store =
            Store::open_with(config(dir.path()), Arc::clone(&clock) as Arc<dyn Clock>, Arc::new(RealDisk)).unwrap();
        let retention = Retention { max_bytes: Some(9_000), max_age_ms: Some(10_000), compact: false };
        let options = StreamOptions { retention, ..StreamOptions::new(1) };
        store.create_stream(&name(), options, false).await.unwrap();
        for i in 0..120 {
            append(&store, i * 3, 3).await.unwrap();
        }
        let before = store.describe_stream(&name()).unwrap().partitions[0].clone();
        assert!(before.bytes > 15_000, "{before:?}");
        let holder = PinHolder::new("chk-1").unwrap();
        store.pin(&name(), holder.clone(), cut(50)).await.unwrap();
        store.maintain().await.unwrap();
        let pinned = store.describe_stream(&name()).unwrap().partitions[0].clone();
        assert!(pinned.head.0 <= 50, "{pinned:?}");
        assert_eq!(read(&store, 50).await, (values(50, 360), None));

        store.unpin(&name(), holder).await.unwrap();
        store.maintain().await.unwrap();
        let by_size = store.describe_stream(&name()).unwrap().partitions[0].clone();
        assert!(by_size.bytes <= 9_000 && by_size.head.0 > 50, "{by_size:?}");
        let (_, error) = read(&store, 0).await;
        assert_eq!(error.unwrap().facts.as_deref(), Some(&Facts::OffsetTruncated { head: by_size.head }));

        clock.advance(10_001);
        store.maintain().await.unwrap();
        let by_age = store.describe_stream(&name()).unwrap().partitions[0].clone();
        assert_eq!((by_age.head, by_age.end), (Offset(360), Offset(360)));
        assert_eq!(append(&store, 360, 1).await.unwrap(), Offset(360));
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(read(&store, 360).await, (values(360, 361), None));
        assert_eq!(store.describe_stream(&name()).unwrap().heads(), cut(360));
    });
}

#[test]
fn low_traffic_stream_expires_records_by_age_while_appends_continue() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let clock = Arc::new(ManualClock::new(Millis(1_000_000)));
        let config = StoreConfig { segment_bytes: 1 << 20, ..config(dir.path()) };
        let open = || Store::open_with(config.clone(), clock.clone(), Arc::new(RealDisk)).unwrap();
        let mut store = open();
        let retention = Retention { max_bytes: None, max_age_ms: Some(80_000), compact: false };
        store.create_stream(&name(), StreamOptions { retention, ..StreamOptions::new(1) }, false).await.unwrap();
        // One record per second. A segment is open for 10 s, holds 12 records, and is kept for 80 s after its last one.
        for i in 0..200 {
            append(&store, i, 1).await.unwrap();
            store.maintain().await.unwrap();
            if i % 50 == 7 {
                // A segment's age survives a restart of the store.
                drop(store);
                store = open();
            }
            clock.advance(1_000);
        }
        assert_eq!(store.describe_stream(&name()).unwrap().heads(), cut(108));
        assert_eq!(read(&store, 108).await, (values(108, 200), None));
    });
}

#[test]
fn a_stream_keeps_no_more_bytes_than_it_should_however_large_segments_are() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = Store::open(StoreConfig { segment_bytes: 128 << 20, ..config(dir.path()) }).unwrap();
        let retention = Retention { max_bytes: Some(8 << 20), max_age_ms: None, compact: false };
        store.create_stream(&name(), StreamOptions { retention, ..StreamOptions::new(1) }, false).await.unwrap();
        let large = block(&["x".repeat(1 << 20)]);
        for _ in 0..20 {
            store.append(&name(), P0, large.clone(), None).await.unwrap();
        }
        store.maintain().await.unwrap();
        // Each is a little larger than 1 MiB.
        assert_eq!(store.describe_stream(&name()).unwrap().heads(), cut(13));
    });
}

#[test]
fn retention_frees_space_on_a_completely_full_disk() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let clock = Arc::new(ManualClock::new(Millis(1_000_000)));
        let disk = Arc::new(FaultyDisk::default());
        let store = Store::open_with(config(dir.path()), clock.clone(), disk.clone()).unwrap();
        let retention = Retention { max_bytes: None, max_age_ms: Some(10_000), compact: false };
        store.create_stream(&name(), StreamOptions { retention, ..StreamOptions::new(1) }, false).await.unwrap();
        for i in 0..60 {
            append(&store, i * 3, 3).await.unwrap();
        }
        let newest = files(dir.path(), "log").pop().unwrap();
        let base: u64 = newest.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        clock.advance(10_001);
        // Make both creating a segment and writing the head fail.
        disk.full_after.store(20, Ordering::SeqCst);
        fs::create_dir(partition_dir(dir.path()).join("head.tmp")).unwrap();
        assert_eq!(store.maintain().await.unwrap_err().code, Code::ResourceExhausted);
        assert_eq!(files(dir.path(), "log"), [newest]);
        assert_eq!(store.describe_stream(&name()).unwrap().heads(), cut(base));
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(store.describe_stream(&name()).unwrap().heads(), cut(base));
        assert_eq!(read(&store, base).await, (values(base, 180), None));
    });
}

#[test]
fn pins_are_broken_and_dropped_also_while_their_file_cannot_be_written() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 60).await;
        let [early, late] = ["chk-1", "chk-2"].map(|holder| PinHolder::new(holder).unwrap());
        store.pin(&name(), early.clone(), cut(10)).await.unwrap();
        store.pin(&name(), late.clone(), cut(170)).await.unwrap();
        let in_the_way = dir.path().join("streams/s/t/pins.tmp");
        fs::create_dir(&in_the_way).unwrap();
        let report = store.truncate(&name(), cut(100), true).await.unwrap();
        let holders = |pins: Vec<Pin>| pins.into_iter().map(|pin| pin.holder).collect::<Vec<_>>();
        assert_eq!((report.heads, holders(report.overrun)), (cut(100), vec![early.clone()]));
        let broken = |store: &Store| holders(store.broken_pins().into_iter().map(|(_, pin)| pin).collect());
        assert_eq!(broken(&store), std::slice::from_ref(&early));
        // The pin file still lists the pin as intact, but the head has passed it.
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(broken(&store), std::slice::from_ref(&early));

        assert_eq!(store.unpin(&name(), late.clone()).await.unwrap_err().code, Code::Io);
        store.truncate(&name(), cut(180), false).await.unwrap();
        fs::remove_dir(&in_the_way).unwrap();
        store.unpin(&name(), late).await.unwrap();
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(holders(store.pins(&name()).unwrap()), [early]);
    });
}

#[test]
fn truncation_is_durable_and_exact_to_the_record() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 60).await;
        store.truncate(&name(), cut(100), false).await.unwrap();
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(store.describe_stream(&name()).unwrap().heads(), cut(100));
        assert_eq!(read(&store, 99).await.1.unwrap().code, Code::OffsetTruncated);
        assert_eq!(read(&store, 100).await, (values(100, 180), None));
        let beyond = store.truncate(&name(), cut(181), false).await.unwrap_err();
        assert_eq!(beyond.code, Code::InvalidArgument);
    });
}

#[test]
fn records_that_take_the_place_of_truncated_ones_that_were_lost_stay_readable() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 2).await;
        let log = files(dir.path(), "log").remove(0);
        let synced = fs::metadata(&log).unwrap().len();
        append(&store, 6, 6).await.unwrap();
        store.truncate(&name(), cut(10), false).await.unwrap();
        drop(store);
        // Simulate a power failure of a stream with durability 'os'.
        files(dir.path(), "index").iter().for_each(|path| fs::remove_file(path).unwrap());
        fs::File::options().write(true).open(&log).unwrap().set_len(synced).unwrap();
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(append(&store, 6, 2).await.unwrap(), Offset(6));
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(store.describe_stream(&name()).unwrap().heads(), cut(6));
        assert_eq!(read(&store, 6).await, (values(6, 8), None));
    });
}

#[test]
fn a_producer_whose_records_were_all_truncated_is_remembered_by_a_store_that_was_killed() {
    runtime().block_on(async {
        let stamp = |sequence| ProducerStamp {
            producer: ProducerId::new("p").unwrap(),
            epoch: Epoch(0),
            sequence,
            transaction: None,
        };
        let send = async |store: &Store, sequence: u64| {
            let sent = store.append(&name(), P0, block(&values(sequence, sequence + 1)), Some(stamp(sequence))).await;
            sent.map(|appended| (appended.base_offset, appended.duplicate)).unwrap()
        };
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 0).await;
        assert_eq!(send(&store, 0).await, (Offset(0), false));
        store.truncate(&name(), cut(1), false).await.unwrap();
        let killed = killed(dir.path()).unwrap();
        drop(store);
        let store = Store::open(config(killed.path())).unwrap();
        assert_eq!(send(&store, 0).await, (Offset(0), true));
        assert_eq!(send(&store, 1).await, (Offset(1), false));
        assert_eq!(read(&store, 1).await, (values(1, 2), None));
    });
}
