//! Tests that stream bytes are counted exactly, and that a quota never affects acknowledged records.

use std::path::Path;
use std::sync::atomic::Ordering;

use tempfile::TempDir;
use weir_stream_store::Store;
use weir_types::Code;
use weir_types::ids::Epoch;
use weir_types::quota::{QuotaLevel, Quotas};
use weir_types::store::{Durability, ProducerStamp, TransactionSpec};
use weir_types::stream::Offset;

use crate::storage::fixture::{P0, append, block, cut, files, filled, name, on_faulty_disk, read, values};

fn limit_bytes(store: &Store, bytes: u64) {
    let mut quotas = Quotas::default();
    quotas.defaults.namespace.stream_bytes = Some(bytes);
    store.set_quotas(quotas);
}

/// Returns the charged bytes, after checking that they equal the size of the segment files.
#[track_caller]
fn checked_usage(store: &Store, dir: &Path) -> u64 {
    let on_disk: u64 = files(dir, "log").iter().map(|file| file.metadata().unwrap().len()).sum();
    assert_eq!(store.quota_usage()[&QuotaLevel::Namespace("s".to_owned())].bytes, on_disk);
    on_disk
}

#[tokio::test]
async fn usage_follows_appends_failed_writes_truncation_restarts_and_deletion() {
    let dir = TempDir::new().unwrap();
    let (store, disk) = on_faulty_disk(dir.path(), Durability::Fsync).await;
    for from in [0, 300, 600] {
        append(&store, from, 300).await.unwrap();
    }
    disk.full_after.store(10, Ordering::SeqCst);
    assert_eq!(append(&store, 900, 1).await.unwrap_err().code, Code::ResourceExhausted);
    disk.full_after.store(0, Ordering::SeqCst);
    limit_bytes(&store, checked_usage(&store, dir.path()));
    assert_eq!(append(&store, 900, 1).await.unwrap_err().code, Code::QuotaExceeded);
    store.truncate(&name(), cut(300), false).await.unwrap();
    assert_eq!(append(&store, 900, 1).await.unwrap(), Offset(900));
    let used = checked_usage(&store, dir.path());
    drop(store);
    let store = filled(dir.path(), 0).await;
    assert_eq!(checked_usage(&store, dir.path()), used);
    assert_eq!(read(&store, 300).await, (values(300, 901), None));
    store.delete_stream(&name(), false).await.unwrap();
    assert!(store.quota_usage().is_empty());
}

#[tokio::test]
async fn at_the_limit_retries_and_commits_succeed_and_no_block_is_skipped() {
    let dir = TempDir::new().unwrap();
    let store = filled(dir.path(), 0).await;
    let spec = TransactionSpec {
        id: "t".parse().unwrap(),
        producer: "p".parse().unwrap(),
        epoch: Epoch(1),
        lease_ms: 600_000,
    };
    let transaction = Some(store.begin_transaction(&name(), spec.clone()).await.unwrap().number);
    let send = async |sequence, records| {
        let stamp = ProducerStamp { producer: spec.producer.clone(), epoch: spec.epoch, sequence, transaction };
        store.append(&name(), P0, block(&values(0, records)), Some(stamp)).await
    };
    limit_bytes(&store, 1_000);
    send(0, 3).await.unwrap();
    assert_eq!(send(1, 100).await.unwrap_err().code, Code::QuotaExceeded);
    assert_eq!(send(2, 1).await.unwrap_err().code, Code::SequenceGap);
    limit_bytes(&store, 0);
    assert!(send(0, 3).await.unwrap().duplicate);
    store.prepare_transaction(&name(), spec.id.clone(), cut(3), None).await.unwrap();
    store.commit_transactions(&name(), vec![spec.id.clone()]).await.unwrap();
    assert_eq!(store.describe_stream(&name()).unwrap().partitions[0].stable_end, Offset(3));
    checked_usage(&store, dir.path());
}
