//! Tests of full disks, failed fsyncs, and the timing of syncs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc;

use tempfile::TempDir;
use weir_stream_store::Store;
use weir_types::Code;
use weir_types::group::{CheckpointOwner, GroupActor, GroupLimits, GroupMode, GroupSpec, GroupStart};
use weir_types::ids::{Attempt, Epoch, GroupName, JobId, ProducerId, ReaderId, SnapshotId, TransactionId};
use weir_types::store::{Durability, Isolation, ProducerStamp, StreamOptions, TransactionSpec};
use weir_types::stream::{Offset, StreamCut};
use weir_types::time::Millis;

use crate::storage::fixture::{P0, append, block, config, cut, filled, name, on_faulty_disk, read, runtime, values};

#[test]
fn a_full_disk_refuses_appends_and_the_log_goes_on_when_there_is_space() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Fsync).await;
        append(&store, 0, 3).await.unwrap();
        disk.full_after.store(60, Ordering::SeqCst);
        let stamp =
            ProducerStamp { producer: ProducerId::new("p").unwrap(), epoch: Epoch(0), sequence: 0, transaction: None };
        let refused = store.append(&name(), P0, block(&values(3, 6)), Some(stamp.clone())).await.unwrap_err();
        assert_eq!(refused.code, Code::ResourceExhausted);
        assert_eq!(read(&store, 0).await, (values(0, 3), None));
        disk.full_after.store(0, Ordering::SeqCst);
        // The rejected block did not advance the producer's sequence, so the retry is not a duplicate.
        let appended = store.append(&name(), P0, block(&values(3, 6)), Some(stamp)).await.unwrap();
        assert_eq!((appended.base_offset, appended.duplicate), (Offset(3), false));
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(read(&store, 0).await, (values(0, 6), None));
    });
}

#[test]
fn failed_segment_roll_hides_no_records_of_the_active_segment() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Fsync).await;
        for i in 0..5 {
            append(&store, i * 3, 3).await.unwrap();
        }
        // Truncating everything requires a new segment.
        disk.full_after.store(20, Ordering::SeqCst);
        let refused = store.truncate(&name(), cut(15), false).await.unwrap_err();
        assert_eq!(refused.code, Code::ResourceExhausted);
        disk.full_after.store(0, Ordering::SeqCst);
        for i in 5..60 {
            assert_eq!(append(&store, i * 3, 3).await.unwrap(), Offset(i * 3));
        }
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(read(&store, 15).await, (values(15, 180), None));
    });
}

#[test]
fn a_failed_fsync_is_never_followed_by_success() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Fsync).await;
        append(&store, 0, 3).await.unwrap();
        disk.fail_sync.store(true, Ordering::SeqCst);
        assert_eq!(append(&store, 3, 3).await.unwrap_err().code, Code::Io);
        disk.fail_sync.store(false, Ordering::SeqCst);
        assert_eq!(append(&store, 3, 3).await.unwrap_err().code, Code::Io);
        assert_eq!(read(&store, 0).await, (values(0, 3), None));
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(read(&store, 0).await, (values(0, 3), None));
        assert_eq!(append(&store, 3, 1).await.unwrap(), Offset(3));
    });
}

#[test]
fn appends_that_wait_together_are_synced_together() {
    let runtime = runtime();
    let dir = TempDir::new().unwrap();
    let (store, disk) = runtime.block_on(on_faulty_disk(dir.path(), Durability::Fsync));
    let held = disk.hold.lock();
    let submit = async {
        let mut answers = Vec::new();
        for i in 0..20 {
            answers.push(store.submit(&name(), P0, block(&values(i, i + 1)), None).await.unwrap());
        }
        answers
    };
    let answers = runtime.block_on(submit);
    let before = disk.syncs.load(Ordering::SeqCst);
    drop(held);
    runtime.block_on(async {
        for (i, answer) in answers.into_iter().enumerate() {
            assert_eq!(answer.await.unwrap().unwrap().base_offset, Offset(i as u64));
        }
        // The first append may be synced alone, while the others queue up.
        let syncs = disk.syncs.load(Ordering::SeqCst) - before;
        assert!((1..=2).contains(&syncs), "{syncs} syncs for 20 appends");
        assert_eq!(read(&store, 0).await, (values(0, 20), None));
    });
}

#[test]
fn os_durability_leaves_syncing_to_the_background() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Os).await;
        let before = disk.syncs.load(Ordering::SeqCst);
        append(&store, 0, 3).await.unwrap();
        assert_eq!(disk.syncs.load(Ordering::SeqCst), before);
        assert_eq!(read(&store, 0).await, (values(0, 3), None));
        store.maintain().await.unwrap();
        assert_eq!(disk.syncs.load(Ordering::SeqCst), before + 1);
    });
}

#[test]
fn appends_of_os_durability_go_on_while_the_background_syncs() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Os).await;
        append(&store, 0, 3).await.unwrap();
        let (begun, has_begun) = mpsc::channel();
        let (end, may_end) = mpsc::channel();
        *disk.held_sync.lock() = Some((begun, may_end));
        let maintained = tokio::spawn({
            let store = store.clone();
            async move { store.maintain().await }
        });
        has_begun.recv().unwrap();
        assert_eq!(append(&store, 3, 3).await.unwrap(), Offset(3));
        // Appends made during the sync do not count as durable, and a failed sync also fails later appends.
        disk.fail_sync.store(true, Ordering::SeqCst);
        end.send(()).unwrap();
        assert_eq!(maintained.await.unwrap().unwrap_err().code, Code::Io);
        disk.fail_sync.store(false, Ordering::SeqCst);
        assert_eq!(append(&store, 6, 1).await.unwrap_err().code, Code::Io);
        assert_eq!(read(&store, 0).await, (values(0, 6), None));
    });
}

#[test]
fn records_before_a_stored_group_position_are_synced_at_any_durability() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Os).await;
        let job = JobId::new("job").unwrap();
        let group = GroupName::new("g").unwrap();
        let snapshot = SnapshotId::new("chk-1").unwrap();
        let spec = GroupSpec {
            name: group.clone(),
            stream: name(),
            mode: GroupMode::Managed { job: job.clone() },
            limits: GroupLimits::default(),
            start: GroupStart::Earliest,
        };
        store.create_group(spec).await.unwrap();
        let owners = BTreeMap::from([(ReaderId::new("r").unwrap(), vec![P0])]);
        store.assign(&group, job.clone(), Attempt(1), owners, StreamCut::default()).await.unwrap();
        let owner = CheckpointOwner::Job(job.clone());
        let deadline = Millis(u64::MAX);
        store.start_checkpoint(&group, snapshot.clone(), owner, deadline, vec![]).await.unwrap();

        append(&store, 0, 3).await.unwrap();
        let before = disk.syncs.load(Ordering::SeqCst);
        let by = GroupActor::Job { job, attempt: Attempt(1) };
        store.ack_checkpoint(&group, snapshot, by.clone(), cut(2)).await.unwrap();
        assert_eq!(disk.syncs.load(Ordering::SeqCst), before + 1);
        store.commit_positions(&group, by.clone(), cut(3)).await.unwrap();
        assert_eq!(disk.syncs.load(Ordering::SeqCst), before + 1, "it was synced already");

        append(&store, 3, 1).await.unwrap();
        disk.fail_sync.store(true, Ordering::SeqCst);
        assert_eq!(store.commit_positions(&group, by, cut(4)).await.unwrap_err().code, Code::Io);
        assert_eq!(store.describe_group(&group).unwrap().positions, cut(3));
    });
}

#[test]
fn in_flight_appends_do_not_reach_a_recreated_stream() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Fsync).await;
        let (begun, has_begun) = mpsc::channel();
        let (end, may_end) = mpsc::channel();
        *disk.held_sync.lock() = Some((begun, may_end));
        // The first block fills a segment, and the second starts a new one.
        let large = block(&["x".repeat(5000)]);
        let first = store.submit(&name(), P0, large.clone(), None).await.unwrap();
        has_begun.recv().unwrap();
        let second = store.submit(&name(), P0, large, None).await.unwrap();
        store.delete_stream(&name(), false).await.unwrap();
        store.create_stream(&name(), StreamOptions::new(1), false).await.unwrap();
        end.send(()).unwrap();
        assert_eq!(first.await.unwrap().unwrap().base_offset, Offset(0));
        assert!(second.await.unwrap().is_err());
        for i in 0..5 {
            assert_eq!(append(&store, i * 3, 3).await.unwrap(), Offset(i * 3));
        }
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(read(&store, 0).await, (values(0, 15), None));
    });
}

#[test]
fn a_transaction_that_is_being_prepared_keeps_no_other_waiting_for_the_disk() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let (store, disk) = on_faulty_disk(dir.path(), Durability::Os).await;
        let spec = |transaction: &str| TransactionSpec {
            id: TransactionId::new(transaction).unwrap(),
            producer: ProducerId::new(transaction).unwrap(),
            epoch: Epoch(0),
            lease_ms: 60_000,
        };
        let slow = spec("slow");
        let transaction = Some(store.begin_transaction(&name(), slow.clone()).await.unwrap().number);
        let append = async |sequence| {
            let stamp = ProducerStamp { producer: slow.producer.clone(), epoch: Epoch(0), sequence, transaction };
            store.append(&name(), P0, block(&values(sequence, sequence + 1)), Some(stamp)).await
        };
        append(0).await.unwrap();
        let (begun, has_begun) = mpsc::channel();
        let (end, may_end) = mpsc::channel();
        *disk.held_sync.lock() = Some((begun, may_end));
        let prepared = tokio::spawn({
            let store = store.clone();
            let id = slow.id.clone();
            async move { store.prepare_transaction(&name(), id, cut(1), None).await }
        });
        has_begun.recv().unwrap();
        store.begin_transaction(&name(), spec("other")).await.unwrap();
        store.append(&name(), P0, block(&["plain".to_owned()]), None).await.unwrap();
        let late = append(1).await.unwrap_err();
        assert_eq!(late.message, "transaction slow is being prepared and accepts no more records");
        end.send(()).unwrap();
        prepared.await.unwrap().unwrap();
        store.commit_transactions(&name(), vec![slow.id.clone()]).await.unwrap();
        let info = store.describe_stream(&name()).unwrap();
        assert_eq!((info.ends(), info.readable_ends(Isolation::Committed)), (cut(2), cut(2)));
    });
}

#[test]
fn a_data_directory_has_one_store() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 1).await;
        assert_eq!(Store::open(config(dir.path())).err().unwrap().code, Code::FailedPrecondition);
        store.close().await.unwrap();
        assert_eq!(append(&store, 0, 1).await.unwrap_err().code, Code::Unavailable);
    });
}
