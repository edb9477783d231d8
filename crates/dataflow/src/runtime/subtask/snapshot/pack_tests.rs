//! Tests that subtasks share packs without depending on each other, and that sparse and damaged packs are left behind.

use std::path::{Path, PathBuf};

use arrow::array::{ArrayRef, Int64Array};
use arrow::datatypes::DataType;
use futures::future::join_all;
use weir_state::columns::{Role, state_field};
use weir_state::frozen::key_column;
use weir_state::keys::KeyTable;
use weir_state::values::{Form, Values};
use weir_state::{FrozenTable, LocalDirectory, StateReader};
use weir_types::ids::ChainId;
use weir_types::key_range::KeyRange;

use super::tests::{frozen, shared, subtask};
use super::*;
use crate::fixtures::barrier;

/// A subtask with one table of keys.
struct Table {
    snapshots: Snapshots,
    reports: mpsc::Receiver<SubtaskEvent>,
    keys: KeyTable,
    root: PathBuf,
}

impl Table {
    /// Creates subtasks that always wait for each other, with these numbers of keys.
    fn all(root: &Path, sizes: &[i64]) -> Vec<Self> {
        Self::lingering(root, sizes, Duration::from_secs(3600))
    }

    fn lingering(root: &Path, sizes: &[i64], linger: Duration) -> Vec<Self> {
        let packer = Arc::new(Packer::new(linger));
        let table = |(chain, size): (u32, &i64)| {
            let (events, reports) = mpsc::channel(1);
            let id = SubtaskId { chain: ChainId(chain), ..subtask() };
            let snapshots = Snapshots::new(id, Handle::current(), SnapshotGrants::unlimited(), events, true);
            let keys = KeyTable::new(&[Form::Word], 0);
            let mut table = Self { snapshots: snapshots.with_packer(&packer), reports, keys, root: root.to_owned() };
            table.touch(0..*size);
            table
        };
        (0..).zip(sizes).map(table).collect()
    }

    fn touch(&mut self, keys: std::ops::Range<i64>) {
        let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(keys));
        let values = [Values::for_key(&keys).unwrap()];
        let mut hashes = Vec::new();
        let mut slots = Vec::new();
        weir_state::key_hash::hash_values(&values, keys.len(), &mut hashes);
        self.keys.lookup_or_insert(&hashes, &values, &(0..keys.len() as u32).collect::<Vec<_>>(), &mut slots).unwrap();
        self.keys.mark(&slots);
    }

    /// Takes a checkpoint that builds on `base`, and returns its files or the reason why it was declined.
    async fn checkpoint(&mut self, number: u64, base: u64) -> Result<Vec<StateFile>> {
        let id = |number: u64| SnapshotId::new(format!("chk-{number}")).unwrap();
        let directory = self.root.join(id(number).as_str()).display().to_string();
        let kind = SnapshotKind::Checkpoint;
        let barrier = Barrier { snapshot: id(number), base: Some(id(base)), directory, kind, ..barrier(number) };
        let keys = Arc::new(vec![self.keys.freeze(self.snapshots.since(&barrier), &uncounted())]);
        let field = state_field("key0", Role::Key, "key", DataType::Int64, false);
        let column = key_column(&DataType::Int64, Arc::clone(&keys), 0, |row| row).unwrap();
        let table = FrozenTable::of_keys("t", &keys).with_column(field, column);
        self.snapshots.start(
            &AlignedBarrier::at_source(barrier),
            vec![frozen(vec![table])],
            Vec::new(),
            Duration::ZERO,
        );
        self.snapshots.ended().await.unwrap();
        match self.reports.recv().await.unwrap() {
            SubtaskEvent::SnapshotAcked(mut ack) => Ok(ack.operators.remove(0).files),
            SubtaskEvent::SnapshotDeclined(declined) => Err(declined.error),
            other => panic!("{other:?}"),
        }
    }
}

async fn checkpoint(tables: &mut [Table], number: u64) -> Vec<Vec<StateFile>> {
    let parts = join_all(tables.iter_mut().map(|table| table.checkpoint(number, number - 1))).await;
    parts.into_iter().map(Result::unwrap).collect()
}

fn rows(root: &Path, files: &[StateFile]) -> usize {
    let part = OperatorSnapshot { files: files.to_vec(), ..OperatorSnapshot::default() };
    let reader = StateReader::open(&LocalDirectory::new(root.join("chk")), &[part], KeyRange::FULL, &uncounted());
    reader.unwrap().map(|batch| batch.unwrap().rows.num_rows()).sum()
}

#[tokio::test]
async fn the_changes_of_200_subtasks_are_one_object_and_no_change_is_none() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let mut tables = Table::all(root, &[1000; 200]);
    checkpoint(&mut tables, 1).await;
    tables.iter_mut().for_each(|table| table.touch(999..1001));
    let second = checkpoint(&mut tables, 2).await;
    let packs = shared(root);
    assert_eq!(packs.len(), 2);
    let written: u64 = second.iter().map(|files| files[1].bytes).sum();
    assert_eq!(std::fs::metadata(root.join("shared").join(&packs[1])).unwrap().len(), written);
    assert!(second.iter().all(|files| files.len() == 2 && rows(root, files) == 1001));
    assert_eq!(checkpoint(&mut tables, 3).await, second);
    assert_eq!(shared(root), packs);
}

#[tokio::test]
async fn a_subtask_does_not_depend_on_a_slow_one() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let mut tables = Table::lingering(root, &[10, 20], Duration::from_millis(1));
    assert_eq!(rows(root, &tables[0].checkpoint(1, 0).await.unwrap()), 10);
    assert_eq!(rows(root, &tables[1].checkpoint(1, 0).await.unwrap()), 20);
    assert_eq!(shared(root).len(), 2);
}

#[tokio::test]
async fn large_files_are_objects_of_their_own_and_a_full_pack_is_followed_by_another() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let sizes: Vec<i64> = [200_000].into_iter().chain([60_000; 14]).collect();
    let parts = checkpoint(&mut Table::all(root, &sizes), 1).await;
    let objects = shared(root);
    assert_eq!(objects.iter().filter(|name| name.ends_with(".state.arrow")).count(), 1);
    assert!(objects.len() > 2 && parts[0][0].pack.is_none(), "{objects:?}");
    assert!(parts.iter().all(|files| files[0].pack.as_ref().is_none_or(|pack| pack.bytes <= 7 << 20)));
    assert_eq!(parts.iter().map(|files| rows(root, files) as i64).collect::<Vec<_>>(), sizes);
}

/// Returns a small table and the file that keeps a pack alive, after another table has left that pack.
async fn sparse_pack(root: &Path) -> (Table, StateFile) {
    let mut tables = Table::all(root, &[10, 20_000]);
    let file = checkpoint(&mut tables, 1).await.swap_remove(0).swap_remove(0);
    (tables.swap_remove(0), file)
}

#[tokio::test]
async fn a_file_leaves_a_sparse_pack_once_and_keeps_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let (mut table, file) = sparse_pack(root).await;
    let moved = table.checkpoint(2, 1).await.unwrap();
    assert_eq!(moved, [StateFile { pack: moved[0].pack.clone(), ..file.clone() }]);
    assert_eq!(moved[0].object_bytes(), file.bytes);
    std::fs::remove_file(root.join("shared").join(file.shared_name().unwrap())).unwrap();
    assert_eq!(rows(root, &moved), 10);
    assert_eq!(table.checkpoint(3, 2).await.unwrap(), moved);
}

#[tokio::test]
async fn a_damaged_file_is_not_moved_but_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let (mut table, file) = sparse_pack(root).await;
    let path = root.join("shared").join(file.shared_name().unwrap());
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[(file.pack.as_ref().unwrap().offset + file.bytes / 2) as usize] ^= 1;
    std::fs::write(path, bytes).unwrap();
    assert_eq!(table.checkpoint(2, 1).await.unwrap_err().code, Code::Corrupt);
    let files = table.checkpoint(3, 1).await.unwrap();
    assert_eq!((files.len(), rows(root, &files)), (1, 10));
    assert_ne!(files[0].path, file.path);
}

#[tokio::test]
async fn a_small_table_has_few_files_and_is_never_merged() {
    let directory = tempfile::tempdir().unwrap();
    let mut tables = Table::all(directory.path(), &[200, 5_000]);
    let mut most = [0; 2];
    for number in 1..40 {
        tables.iter_mut().for_each(|table| table.touch(0..1));
        for (files, most) in checkpoint(&mut tables, number).await.iter().zip(&mut most) {
            *most = files.len().max(*most);
            assert!(files[1..].iter().all(|file| file.level == Some(0)));
        }
    }
    assert!(most[0] <= 6 && most[1] == 17, "{most:?}");
}
