//! Tests of the merged view of a table: rows in later files replace rows in earlier files, regardless of block
//! boundaries.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::AsArray;
use arrow::datatypes::{DataType, Int64Type, UInt64Type};
use weir_state::columns::{Role, state_field};
use weir_state::frozen::{FrozenTable, HashedRow, RowRef, bytes_cells, word_column};
use weir_state::memory::uncounted;
use weir_state::pages::Pages;
use weir_state::store::{LocalDirectory, SnapshotStore};
use weir_state::{TableReader, write_tables};
use weir_types::Code;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

type Rows = BTreeMap<(u64, i64), i64>;

/// A table of (hash, map key) with a value.
fn table_of(rows: &Rows) -> FrozenTable {
    let rows: Vec<((u64, i64), i64)> = rows.iter().map(|(key, value)| (*key, *value)).collect();
    let listed: Vec<HashedRow> = (0..)
        .zip(&rows)
        .map(|(slot, ((hash, _), _))| HashedRow { hash: *hash, row: RowRef { segment: 0, slot } })
        .collect();
    let values = rows.clone();
    FrozenTable::of_rows("t", move |show| show(&listed))
        .with_column(
            state_field("key", Role::MapKey, "key", DataType::Int64, false),
            word_column(DataType::Int64, move |row| Some(rows[row.slot as usize].0.1)),
        )
        .with_column(
            state_field("value", Role::Value, "value", DataType::Int64, false),
            word_column(DataType::Int64, move |row| Some(values[row.slot as usize].1)),
        )
}

fn part(store: &dyn SnapshotStore, name: &str, runs: &[Rows]) -> OperatorSnapshot {
    let files = (0..).zip(runs).flat_map(|(number, run): (u32, _)| {
        write_tables(vec![table_of(run)], store, &format!("{name}-{number}")).unwrap()
    });
    OperatorSnapshot { uid: "o".to_owned(), files: files.collect(), ..OperatorSnapshot::default() }
}

fn read(store: &dyn SnapshotStore, parts: &[OperatorSnapshot], range: KeyRange) -> Vec<((u64, i64), i64)> {
    let mut rows = Vec::new();
    let Some(reader) = TableReader::open(store, parts, "t", range).unwrap() else { return rows };
    for batch in reader {
        let batch = batch.unwrap();
        let hashes = batch.column(0).as_primitive::<UInt64Type>();
        let keys = batch.column(1).as_primitive::<Int64Type>();
        let values = batch.column(2).as_primitive::<Int64Type>();
        rows.extend((0..batch.num_rows()).map(|row| ((hashes.value(row), keys.value(row)), values.value(row))));
    }
    rows
}

/// Returns the runs of a subtask. The first has every second hash of the range, and the others update and add some
/// rows.
fn runs(first: u64, hashes: u64) -> Vec<Rows> {
    let all = (first..first + hashes).step_by(2).flat_map(|hash| (0..3).map(move |key| ((hash, key), hash as i64)));
    let some = |step: usize, sign: i64| {
        (first..first + hashes)
            .step_by(step)
            .map(move |hash| ((hash, (hash % 4) as i64), sign.wrapping_mul(hash as i64)))
            .collect()
    };
    vec![all.collect(), some(7, -1), some(3, 2), some(1001, 3)]
}

#[test]
fn the_newest_row_of_every_key_comes_in_the_order_of_hashes() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalDirectory::new(directory.path());
    let low = runs(0, 50_000);
    let high = runs(1 << 63, 20_000);
    let parts = [part(&store, "high", &high), part(&store, "low", &low)];
    let merged: Rows = low.into_iter().chain(high).flatten().collect();
    let expected: Vec<_> = merged.iter().map(|(key, value)| (*key, *value)).collect();
    let mut found = read(&store, &parts, KeyRange::FULL);
    assert!(found.is_sorted_by_key(|((hash, _), _)| *hash));
    found.sort_unstable();
    assert_eq!(found, expected);

    for (start, end) in [(0, 0), (1, 1), (100, 30_000), (40_000, u64::MAX), (1 << 62, 1 << 62)] {
        let range = KeyRange::new(start, end).unwrap();
        let mut found = read(&store, &parts, range);
        found.sort_unstable();
        assert_eq!(found, merged.range((start, i64::MIN)..=(end, i64::MAX)).map(|(k, v)| (*k, *v)).collect::<Vec<_>>());
    }
}

#[test]
fn long_rows_come_in_batches_of_bounded_size_even_those_of_one_hash() {
    const LENGTH: usize = 100_000;
    let directory = tempfile::tempdir().unwrap();
    let store = LocalDirectory::new(directory.path());
    // The hashes of the two runs first alternate, and then are equal.
    let first: Rows = (0..40).map(|hash| ((2 * hash, 0), 1)).chain((0..150).map(|key| ((1_000, key), 1))).collect();
    let second: Rows =
        (0..40).map(|hash| ((2 * hash + 1, 0), 2)).chain((75..225).map(|key| ((1_000, key), 2))).collect();
    let files = [("first", &first), ("second", &second)].map(|(name, run)| {
        let mut texts = Pages::new();
        run.iter().for_each(|_| texts.push(Some(Arc::<[u8]>::from(vec![b'x'; LENGTH]))));
        let texts = bytes_cells(DataType::Utf8, Arc::new(vec![texts.freeze(&uncounted())]), |text| text.as_deref());
        let table = table_of(run).with_column(state_field("text", Role::Value, "text", DataType::Utf8, true), texts);
        write_tables(vec![table], &store, name).unwrap().remove(0)
    });
    let part = OperatorSnapshot { files: files.to_vec(), ..part(&store, "none", &[]) };
    let mut reader = TableReader::open(&store, &[part], "t", KeyRange::FULL).unwrap().unwrap();
    let mut found = Vec::new();
    while let Some(batch) = reader.next() {
        let batch = batch.unwrap();
        assert!(reader.bytes() < 25 << 20, "{} bytes are held, of 30 MB that have one hash", reader.bytes());
        let texts = batch.column(3).as_string::<i32>();
        let bytes: usize = texts.iter().map(|text| text.unwrap().len()).sum();
        assert!(bytes <= (2 << 20) + LENGTH, "a batch of {} rows has {bytes} bytes", batch.num_rows());
        let hashes = batch.column(0).as_primitive::<UInt64Type>();
        let keys = batch.column(1).as_primitive::<Int64Type>();
        let values = batch.column(2).as_primitive::<Int64Type>();
        found.extend((0..batch.num_rows()).map(|row| ((hashes.value(row), keys.value(row)), values.value(row))));
    }
    assert!(found.is_sorted_by_key(|((hash, _), _)| *hash));
    found.sort_unstable();
    let merged: Rows = first.into_iter().chain(second).collect();
    assert_eq!(found, merged.into_iter().collect::<Vec<_>>());
}

#[test]
fn a_column_without_a_type_is_read_back() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalDirectory::new(directory.path());
    let files = [("first", 0..10), ("second", 5..15)].map(|(name, hashes)| {
        let nothing = state_field("nothing", Role::Value, "nothing", DataType::Null, true);
        let table = table_of(&hashes.map(|hash| ((hash, 0), 1)).collect());
        let table = table.with_column(nothing, word_column(DataType::Null, |_| None));
        write_tables(vec![table], &store, name).unwrap().remove(0)
    });
    // One file alone, and two that are merged.
    for (count, rows) in [(1, 10), (2, 15)] {
        let part = OperatorSnapshot { files: files[..count].to_vec(), ..part(&store, "none", &[]) };
        let reader = TableReader::open(&store, &[part], "t", KeyRange::FULL).unwrap().unwrap();
        let batches: Vec<_> = reader.map(|batch| batch.unwrap()).collect();
        assert!(batches.iter().all(|batch| *batch.column(3).data_type() == DataType::Null));
        assert_eq!(batches.iter().map(|batch| batch.num_rows()).sum::<usize>(), rows);
    }
}

#[test]
fn a_projected_read_still_deduplicates_by_omitted_key_columns() {
    let directory = tempfile::tempdir().unwrap();
    let store = LocalDirectory::new(directory.path());
    let runs = runs(0, 1000);
    let parts = [part(&store, "p", &runs)];
    let reader = TableReader::open(&store, &parts, "t", KeyRange::FULL).unwrap().unwrap().project(&[2]).unwrap();
    let mut values: Vec<i64> =
        reader.flat_map(|batch| batch.unwrap().column(0).as_primitive::<Int64Type>().values().to_vec()).collect();
    values.sort_unstable();
    let mut expected: Vec<i64> = runs.into_iter().flatten().collect::<Rows>().into_values().collect();
    expected.sort_unstable();
    assert_eq!(values, expected);
}

#[test]
fn shared_files_are_stored_next_to_snapshots_and_paths_cannot_escape() {
    let job = tempfile::tempdir().unwrap();
    let one = LocalDirectory::new(job.path().join("chk-1"));
    let two = LocalDirectory::new(job.path().join("chk-2"));
    let shared = part(&one, "../shared/chk-1+s", &runs(0, 10));
    assert_eq!(shared.files[0].path, "../shared/chk-1+s-0-t.state.arrow");
    assert!(job.path().join("shared/chk-1+s-0-t.state.arrow").is_file());
    assert!(!job.path().join("chk-1").exists());
    assert_eq!(read(&two, std::slice::from_ref(&shared), KeyRange::FULL).len(), 18);
    for name in ["../shared/../x", "../shared/", "../shared/.x", "../other/x", "../x", ".x", "a/b"] {
        assert_eq!(two.open(name).err().unwrap().code, Code::Corrupt, "{name}");
        assert_eq!(two.create(name).err().unwrap().code, Code::Corrupt, "{name}");
    }
    assert_eq!(two.delete("../shared/../shared/chk-1+s-0-t.state.arrow").unwrap_err().code, Code::Corrupt);
    two.delete(&shared.files[0].path).unwrap();
    assert_eq!(TableReader::open(&one, &[shared], "t", KeyRange::FULL).err().unwrap().code, Code::NotFound);
}
