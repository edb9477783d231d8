//! Compares an entry store with an in-memory map across flushes, merges and checkpoints.

use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::datatypes::{DataType, Int64Type};
use proptest::prelude::*;
use weir_testkit::size::sized;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

use super::*;
use crate::columns::{Role, state_field};
use crate::frozen::{bytes_cells, word_column};
use crate::memory::uncounted;
use crate::pages::FrozenPages;
use crate::schema::view_fields;
use crate::{LocalDirectory, Runs, TableReader, write_spilled_increment};

/// The value of each entry, by the operator's key, the map and the entry's key.
type Model = BTreeMap<(i64, u32, Vec<u8>), Vec<u8>>;

pub(in crate::spill) fn open(disk: &Arc<SpillDisk>) -> (EntryStores, Arc<EntryStore>) {
    let words = || word_column(DataType::Int64, |_| None);
    let bytes = || {
        let pages: Vec<FrozenPages<Option<Arc<[u8]>>>> = Vec::new();
        bytes_cells(DataType::Binary, Arc::new(pages), |value| value.as_deref())
    };
    let [map, key, value] = view_fields();
    let table = FrozenTable::of_rows("views0", |_| {})
        .with_column(state_field("key0", Role::Key, "k", DataType::Int64, true), words())
        .with_column(map, words())
        .with_column(key, bytes())
        .with_column(value, bytes());
    let mut stores = EntryStores::new(Arc::clone(disk));
    let store = stores.open(&table).unwrap();
    (stores, store)
}

/// Pairs of keys have the same hash.
fn owner(store: &EntryStore, key: i64) -> Owner {
    let keys: ArrayRef = Arc::new(Int64Array::from(vec![key]));
    store.owner(key.unsigned_abs() / 2, &[Values::for_key(&keys).unwrap()], 0)
}

fn read(store: &EntryStore, key: i64, map: u32, entry: Option<&[u8]>) -> Model {
    let mut found = Model::new();
    let mut add = |entry: &[u8], value: &[u8]| -> Result<()> {
        assert_eq!(found.insert((key, map, entry.to_vec()), value.to_vec()), None);
        Ok(())
    };
    store.read(&owner(store, key), map, entry, &mut add).unwrap();
    found
}

fn restored(directory: &LocalDirectory, runs: &Runs) -> Model {
    let part = [OperatorSnapshot { files: runs.files(), ..Default::default() }];
    let mut found = Model::new();
    for batch in TableReader::open(directory, &part, "views0", KeyRange::FULL).unwrap().into_iter().flatten() {
        let batch = batch.unwrap();
        for row in 0..batch.num_rows() {
            let word = |column: usize| batch.column(column).as_primitive::<Int64Type>().value(row);
            let bytes = |column: usize| batch.column(column).as_binary::<i32>().value(row).to_vec();
            assert_eq!(found.insert((word(1), word(2) as u32, bytes(3)), bytes(4)), None);
        }
    }
    found
}

#[derive(Clone, Debug)]
enum Step {
    /// Sets an entry to a value of this length, or removes it.
    Put((i64, u32, Vec<u8>), Option<usize>),
    Clear(i64),
    Flush,
    Merge,
    /// Takes a checkpoint, which completes if the flag is set.
    Checkpoint(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let entry = (0..4_i64, 0..2_u32, prop::collection::vec(0..3_u8, 0..3));
    let step = prop_oneof![
        12 => (entry, prop::option::weighted(0.7, 0..1500_usize)).prop_map(|(entry, bytes)| Step::Put(entry, bytes)),
        1 => (0..4_i64).prop_map(Step::Clear),
        3 => Just(Step::Flush),
        1 => Just(Step::Merge),
        1 => prop::bool::weighted(0.8).prop_map(Step::Checkpoint),
    ];
    prop::collection::vec(step, 1..300)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(5, 20)))]

    #[test]
    fn entries_and_checkpoints_round_trip(steps in steps(), index_bytes in prop_oneof![Just(0_usize), Just(1 << 20)]) {
        let directory = tempfile::tempdir().unwrap();
        let disk = SpillDisk::new(directory.path(), u64::MAX);
        let snapshots = LocalDirectory::new(directory.path().join("chk"));
        let (stores, store) = open(&disk);
        let mut model = Model::new();
        let mut base = Runs::default();
        let mut since = Since::Start;
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Put((key, map, entry), bytes) => {
                    let mut expected = model.clone();
                    expected.retain(|known, _| (known.0, known.1) == (key, map));
                    prop_assert_eq!(&read(&store, key, map, None), &expected);
                    expected.retain(|known, _| known.2 == entry);
                    prop_assert_eq!(read(&store, key, map, Some(entry.as_slice())), expected);
                    let value = bytes.map(|bytes| vec![number as u8; bytes]);
                    store.put(&owner(&store, key), map, &entry, value.clone().map(Arc::from));
                    match value {
                        Some(value) => model.insert((key, map, entry), value),
                        None => model.remove(&(key, map, entry)),
                    };
                }
                Step::Clear(key) => {
                    store.clear(owner(&store, key));
                    model.retain(|known, _| known.0 != key);
                }
                Step::Flush => stores.flush(index_bytes).unwrap(),
                Step::Merge => stores.merge(index_bytes, &|| true).unwrap(),
                Step::Checkpoint(completes) => {
                    stores.flush(index_bytes).unwrap();
                    let frozen = stores.freeze(since, &uncounted());
                    let prefix = format!("../shared/{number}");
                    let runs = write_spilled_increment(&frozen, &base, &snapshots, &prefix, &|| true).unwrap().runs;
                    prop_assert_eq!(&restored(&snapshots, &runs), &model);
                    (base, since) = match (completes, since) {
                        (true, _) => (runs, Since::LastFreeze),
                        (false, Since::Start) => (base, Since::Start),
                        (false, _) => (base, Since::SameAsLast),
                    };
                }
            }
        }
        drop((stores, store));
        prop_assert_eq!(disk.used(), 0);
    }
}

#[test]
fn a_change_costs_only_its_own_entry() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SpillDisk::new(directory.path(), u64::MAX);
    let snapshots = LocalDirectory::new(directory.path().join("chk"));
    let (stores, store) = open(&disk);
    let owner = owner(&store, 7);
    let checkpoint = |name: &str, since: Since, base: &Runs| {
        stores.flush(1 << 20).unwrap();
        write_spilled_increment(&stores.freeze(since, &uncounted()), base, &snapshots, name, &|| true).unwrap()
    };
    for entry in 0..10_000_u32 {
        store.put(&owner, 0, &entry.to_be_bytes(), Some(Arc::from(vec![1_u8])));
    }
    let full = checkpoint("../shared/1", Since::Start, &Runs::default());
    let written_before = disk.written();
    store.put(&owner, 0, &5_u32.to_be_bytes(), None);
    store.put(&owner, 0, &6_u32.to_be_bytes(), Some(Arc::from(vec![2_u8])));
    let increment = checkpoint("../shared/2", Since::LastFreeze, &full.runs);
    let files: Vec<(bool, u64)> = increment.written.iter().map(|file| (file.deletes, file.rows)).collect();
    assert_eq!(files, [(true, 1), (false, 1)]);
    assert!(disk.written() - written_before < 100);
    assert_eq!(restored(&snapshots, &increment.runs).len(), 9_999);
}
