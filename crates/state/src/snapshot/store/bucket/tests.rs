//! Tests snapshot files in MinIO, through a proxy that counts requests and injects faults.

use weir_testkit::object_store::{Fault, ObjectServer};
use weir_types::ids::{BarrierId, ClusterId, JobId, Nonce, Parallelism, SnapshotId};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, SnapshotKind, StateFile};
use weir_types::time::Millis;

use super::*;
use crate::frozen::{FrozenTable, HashedRow, RowRef};
use crate::manifest::{
    AbortMarker, AbortOutcome, MANIFEST, Manifest, abort_manifest, delete_snapshot, publish_manifest, read_manifest,
};
use crate::memory::uncounted;
use crate::spill::{RestoreStores, SpillDisk};
use crate::verify::verify;
use crate::{StateReader, write_tables};

fn minio() -> Option<ObjectServer> {
    ObjectServer::is_installed(&["minio"]).then(|| ObjectServer::minio().unwrap())
}

fn directory(server: &ObjectServer, key: &str) -> BucketDirectory {
    BucketDirectory::new(
        Storage::from_settings(server.settings(), Default::default()),
        server.url(key).parse().unwrap(),
    )
}

fn table(rows: u64) -> Vec<FrozenTable> {
    let row = |number: u64| HashedRow {
        hash: number.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        row: RowRef { segment: 0, slot: 0 },
    };
    let rows: Vec<_> = (0..rows).map(row).collect();
    vec![FrozenTable::of_rows("t", move |show| show(&rows))]
}

fn manifest(files: Vec<StateFile>) -> Manifest {
    Manifest {
        cluster: ClusterId::new("c").unwrap(),
        job: JobId::new("j").unwrap(),
        job_name: "job".to_owned(),
        snapshot: SnapshotId::new("sp-1").unwrap(),
        kind: SnapshotKind::Savepoint,
        barrier: BarrierId(1),
        nonce: Nonce("n".to_owned()),
        created_at: Millis(1),
        parallelism: Parallelism::ONE,
        graph_hash: String::new(),
        query: None,
        plan: None,
        job_context: None,
        table_rows: Default::default(),
        table_operators: Vec::new(),
        operator_names: Default::default(),
        operators: vec![OperatorSnapshot { files, ..OperatorSnapshot::default() }],
    }
}

fn requests(server: &ObjectServer, method: &str) -> usize {
    server.proxy().requests().iter().filter(|request| request.starts_with(method)).count()
}

#[test]
fn manifest_and_abort_marker_exclude_each_other_despite_faults() {
    let Some(server) = minio() else { return };
    let manifest = manifest(Vec::new());
    let marker =
        AbortMarker { snapshot: manifest.snapshot.clone(), nonce: manifest.nonce.clone(), reason: String::new() };
    for (number, fault) in [Fault::DropResponse, Fault::Status(409), Fault::Status(503)].into_iter().enumerate() {
        let published = directory(&server, &format!("published-{number}"));
        server.proxy().inject("PUT", MANIFEST, fault, 1);
        publish_manifest(&published, &manifest).unwrap();
        assert_eq!(abort_manifest(&published, &marker).unwrap(), AbortOutcome::Published(Box::new(manifest.clone())));

        let aborted = directory(&server, &format!("aborted-{number}"));
        server.proxy().inject("PUT", MANIFEST, fault, 1);
        assert_eq!(abort_manifest(&aborted, &marker).unwrap(), AbortOutcome::Aborted);
        assert_eq!(publish_manifest(&aborted, &manifest).unwrap_err().code, Code::FailedPrecondition);
    }
}

#[test]
fn rejected_credentials_are_an_outage_and_a_missing_object_is_damage() {
    let Some(server) = minio() else { return };
    server.proxy().inject("PUT", "state.arrow", Fault::Status(403), usize::MAX);
    assert_eq!(write_tables(table(10), &directory(&server, "sp"), "a").unwrap_err().code, Code::Unavailable);
    server.proxy().clear();

    let store = directory(&server, "sp");
    assert_eq!(read_manifest(&store).unwrap_err().code, Code::NotFound);
    let files = write_tables(table(10), &store, "b").unwrap();
    publish_manifest(&store, &manifest(files.clone())).unwrap();
    server.proxy().inject("GET", "state.arrow", Fault::Status(403), usize::MAX);
    assert_eq!(verify(&store, &mut |_| {}).unwrap_err().code, Code::Unavailable);
    server.proxy().clear();
    assert_eq!(verify(&store, &mut |_| {}).unwrap().findings(), 0);
    store.delete(&files[0].path).unwrap();
    assert_eq!(verify(&store, &mut |_| {}).unwrap().damage[0].error.code, Code::NotFound);
    for name in ["../other/x", "../shared/../x", "a/b", ".."] {
        assert_eq!(store.open(name).err().unwrap().code, Code::Corrupt);
        assert_eq!(store.delete(name).unwrap_err().code, Code::Corrupt);
    }

    // Repeating a deletion would add delete markers to a versioned bucket.
    assert!(delete_snapshot(&store).unwrap());
    let deletions = requests(&server, "DELETE") + requests(&server, "POST");
    assert!(delete_snapshot(&store).unwrap());
    assert_eq!(requests(&server, "DELETE") + requests(&server, "POST"), deletions);
}

#[test]
fn a_multipart_file_keeps_its_tail_and_a_deletion_aborts_unfinished_uploads() {
    let Some(server) = minio() else { return };
    let store = directory(&server, "sp");
    let body = vec![7; 9 << 20];
    let mut finished = store.create("finished.state.arrow").unwrap();
    finished.write_all(&body).unwrap();
    finished.write_all(b"tail").unwrap();
    finished.finish().unwrap();
    let mut unfinished = store.create("unfinished.state.arrow").unwrap();
    unfinished.write_all(&body).unwrap();
    assert_eq!(store.open("finished.state.arrow").unwrap().read(body.len() as u64, 4).unwrap(), b"tail");
    assert_eq!(server.unfinished_uploads().unwrap(), 1);
    assert!(delete_snapshot(&store).unwrap());
    assert_eq!(server.unfinished_uploads().unwrap(), 0);
}

#[test]
fn a_lazy_restore_fetches_each_block_once() {
    const ROWS: u64 = 200_000;
    let Some(server) = minio() else { return };
    let store = directory(&server, "job/chk");
    let parts = manifest(write_tables(table(ROWS), &store, "../shared/chk+a").unwrap()).operators;
    assert_eq!(server.keys("").unwrap(), ["job/shared/chk+a-t.state.arrow"]);
    let blocks = &parts[0].files[0].blocks;
    let disk = tempfile::tempdir().unwrap();
    let stores = RestoreStores::cached(Box::new(store), &SpillDisk::new(disk.path(), 0));
    let mut lookup = StateReader::open(stores.lookup.as_ref(), &parts, KeyRange::FULL, &uncounted()).unwrap();
    let scan = StateReader::open(stores.scan.as_ref(), &parts, KeyRange::FULL, &uncounted()).unwrap();
    for hash in [blocks[3].hashes.end(), blocks[3].hashes.start()] {
        lookup.seek(hash);
        assert_eq!(lookup.next().unwrap().unwrap().hashes(), [hash]);
    }
    assert!(requests(&server, "GET") <= 4, "the header, the footer, the first block and the block with the keys");
    assert_eq!(scan.map(|batch| batch.unwrap().rows.num_rows() as u64).sum::<u64>(), ROWS);
    assert_eq!((requests(&server, "GET"), requests(&server, "HEAD")), (blocks.len() + 2, 0));
}
