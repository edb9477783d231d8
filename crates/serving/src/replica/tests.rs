//! Tests runs and versions against a model of the table.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, UInt64Array};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use proptest::prelude::*;
use weir_state::key_hash::hash_keys;
use weir_types::Code;
use weir_types::materialized::{MaterializedTable, RowLayout};

use super::codec::RowCodec;
use super::run::{Run, RunKind, RunWriter};
use super::version::{Change, Digest, RowReader, TableVersion};

type Runs = Vec<(Digest, Arc<Run>)>;

fn definition() -> MaterializedTable {
    let schema = Schema::new(["total", "id"].map(|name| Field::new(name, DataType::Int64, true)).to_vec());
    MaterializedTable {
        name: "t".into(),
        schema: schema.into(),
        state_uid: "u".into(),
        layout: RowLayout::Keyed(vec![1]),
        type_details: Default::default(),
    }
}

fn version(runs: &Runs) -> TableVersion {
    TableVersion::new("default", definition(), Arc::new(RowCodec::new(&definition()).unwrap()), runs.clone())
}

fn numbers(values: impl IntoIterator<Item = i64>) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(values))
}

/// Adds a run with entries of the form (key, number, value).
fn add_run(directory: &Path, runs: &mut Runs, kind: RunKind, entries: &[(i64, i64, i64)]) {
    let mut hashes = Vec::new();
    hash_keys(&[numbers(entries.iter().map(|entry| entry.0))], &mut hashes).unwrap();
    let mut sorted: Vec<_> = hashes.into_iter().zip(entries).collect();
    sorted.sort();
    let block = RecordBatch::try_from_iter([
        ("key_hash", Arc::new(UInt64Array::from_iter_values(sorted.iter().map(|(hash, _)| *hash))) as ArrayRef),
        ("key0", numbers(sorted.iter().map(|(_, entry)| entry.0))),
        ("number", numbers(sorted.iter().map(|(_, entry)| entry.1))),
        ("value0", numbers(sorted.iter().map(|(_, entry)| entry.2))),
    ]);
    let path = directory.join(runs.len().to_string());
    let mut writer = RunWriter::new(std::fs::File::create(&path).unwrap(), kind, entries.len() as u64);
    RowCodec::new(&definition()).unwrap().copy(&block.unwrap(), kind, &mut writer).unwrap();
    writer.finish().unwrap();
    runs.push((Digest::of([runs.len()]), Arc::new(Run::open(&path).unwrap())));
}

/// Applies the changes to a map from key to value, and checks that each fits the row that it changes.
fn apply(mut table: BTreeMap<i64, i64>, reader: RowReader) -> BTreeMap<i64, i64> {
    for batch in reader.map(Result::unwrap) {
        let column = |index| batch.rows.column(index).as_primitive::<Int64Type>().values().iter().copied();
        for ((change, key), value) in batch.changes.iter().zip(column(1)).zip(column(0)) {
            match change {
                Change::Insert | Change::UpdateAfter => assert_eq!(table.insert(key, value), None),
                Change::Delete | Change::UpdateBefore => assert_eq!(table.remove(&key), Some(value)),
            }
        }
    }
    table
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn scans_lookups_and_changes_agree_with_the_newest_row_of_each_key(
        layers in prop::collection::vec((0..4_u8, prop::collection::btree_map((0..150_i64, 0..3_i64), 0..5_i64, 0..200)), 1..7),
    ) {
        let directory = tempfile::tempdir().unwrap();
        let mut state = BTreeMap::<(i64, i64), i64>::new();
        let mut runs = Runs::new();
        let mut earlier: Vec<(TableVersion, BTreeMap<i64, i64>)> = Vec::new();
        for (kind, entries) in layers {
            let kind = [RunKind::Rows, RunKind::Rows, RunKind::Tombstones, RunKind::ErasedHashes][usize::from(kind)];
            match kind {
                RunKind::Rows => state.extend(&entries),
                RunKind::Tombstones => state.retain(|row, _| !entries.contains_key(row)),
                RunKind::ErasedHashes => state.retain(|row, _| entries.keys().all(|erased| erased.0 != row.0)),
            }
            let entries: Vec<_> = entries.into_iter().map(|((key, number), value)| (key, number, value)).collect();
            add_run(directory.path(), &mut runs, kind, &entries);
            let expected: BTreeMap<i64, i64> = state.iter().map(|((key, _), value)| (*key, *value)).collect();
            let current = version(&runs);
            assert_eq!(apply(BTreeMap::new(), current.scan().unwrap()), expected);
            let mut even = expected.clone();
            even.retain(|key, _| key % 2 == 0);
            let keys = numbers((0..400).map(|key| key / 2 * 2));
            assert_eq!(apply(BTreeMap::new(), current.lookup(&[keys]).unwrap()), even);
            for (old, rows) in &earlier {
                assert_eq!(apply(rows.clone(), current.changes_since(old).unwrap()), expected);
                assert_eq!(&apply(expected.clone(), old.changes_since(&current).unwrap()), rows);
            }
            earlier.push((current, expected));
        }
    }
}

#[test]
fn no_damaged_byte_yields_a_wrong_row() {
    let directory = tempfile::tempdir().unwrap();
    let mut runs = Runs::new();
    add_run(directory.path(), &mut runs, RunKind::Rows, &[(1, 0, 10), (2, 0, 20)]);
    let path = directory.path().join("0");
    let intact = std::fs::read(&path).unwrap();
    for offset in 0..intact.len() {
        let mut damaged = intact.clone();
        damaged[offset] ^= 0x40;
        std::fs::write(&path, damaged).unwrap();
        let Ok(run) = Run::open(&path) else { continue };
        let version = version(&vec![(Digest::of([0]), Arc::new(run))]);
        assert_eq!(version.scan().unwrap_err().code, Code::Unavailable, "offset {offset}");
        assert!(version.is_damaged() && !path.exists());
    }
}
