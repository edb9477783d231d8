//! Compares spilled tables with an in-memory map across merges and checkpoints, and tests disk failures.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use proptest::prelude::*;
use weir_testkit::size::sized;
use weir_types::Code;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

use super::*;
use crate::key_hash::hash_values;
use crate::keys::KeyTable;
use crate::memory::uncounted;
use crate::rows::{RowFields, RowTable};
use crate::values::{Form, Values};
use crate::{Horizon, LocalDirectory, Runs, Since, TableReader, write_spilled_increment};

const LIMITS: Limits = Limits { index: 1 << 20, load: 1 << 20, key: 1 << 20, whole_key: 1 << 20 };

/// The strings of each key.
type Rows = BTreeMap<i64, Vec<String>>;

fn keys(keys: impl IntoIterator<Item = i64>) -> ([Values; 1], Vec<u64>) {
    let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(keys));
    let values = [Values::for_key(&keys).unwrap()];
    let mut hashes = Vec::new();
    hash_values(&values, keys.len(), &mut hashes);
    (values, hashes)
}

fn hash(key: i64) -> u64 {
    keys([key]).1[0]
}

fn evicted(rows: &Rows, now_ms: i64) -> Evicted {
    evicted_with_numbers(rows, now_ms, 0)
}

fn evicted_with_numbers(rows: &Rows, now_ms: i64, first_number: i64) -> Evicted {
    let all = || rows.iter().flat_map(|(key, texts)| texts.iter().map(|text| (*key, text)));
    let texts: ArrayRef = Arc::new(StringArray::from(all().map(|(_, text)| text.as_str()).collect::<Vec<_>>()));
    let (values, hashes) = keys(all().map(|(key, _)| key));
    let texts = [Values::new(&texts).unwrap()];
    let mut keys = KeyTable::new(&[Form::Word], 0);
    let mut table = RowTable::new(&[Form::Word], &[Form::Bytes]);
    table.skip_numbers(first_number);
    for (row, hash) in hashes.into_iter().enumerate() {
        table.insert(keys.find_or_insert(hash, &values, row).unwrap(), &texts, row).unwrap();
    }
    let input = Schema::new(vec![Field::new("k", DataType::Int64, false), Field::new("s", DataType::Utf8, false)]);
    let keys = keys.freeze(Since::Start, &uncounted());
    let fields = RowFields::new(&[0], &input, true);
    let table = table.freeze(Since::Start, &uncounted()).into_table("rows", keys, &fields).unwrap();
    Evicted { tables: vec![table], now_ms, ..Evicted::default() }
}

fn add(rows: &mut Rows, batch: &RecordBatch) {
    for (key, text) in
        batch.column(1).as_primitive::<Int64Type>().values().iter().zip(batch.column(3).as_string::<i32>())
    {
        rows.entry(*key).or_default().push(text.unwrap().to_owned());
    }
}

fn rows_of(loaded: Loaded) -> Rows {
    let mut rows = Rows::new();
    loaded.into_rows(&Horizon::new(KeyRange::FULL)).for_each(|restored| add(&mut rows, &restored.rows));
    rows
}

fn sorted(mut rows: Rows) -> Rows {
    rows.retain(|_, texts| !texts.is_empty());
    rows.values_mut().for_each(|texts| texts.sort());
    rows
}

fn tables(layout: Layout, disk_bytes: u64) -> (SpilledTables, Arc<SpillDisk>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let disk = SpillDisk::new(directory.path(), disk_bytes);
    (SpilledTables::new(Arc::clone(&disk), KeyRange::FULL, layout), disk, directory)
}

fn one_text_each(keys: std::ops::Range<i64>, bytes: usize) -> Rows {
    keys.map(|key| (key, vec![format!("{key:0bytes$}")])).collect()
}

fn merge(tables: &mut SpilledTables, now_ms: i64) {
    while let Some(merge) = tables.merge_due(now_ms, LIMITS) {
        tables.adopt(merge.run(&|| true).unwrap(), LIMITS);
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds a string of this length to a key.
    Add(i64, usize),
    Clear(i64),
    Evict,
    /// Starts a merge, or applies the result of the running one.
    Merge,
    /// Takes a checkpoint, which completes if the flag is set.
    Checkpoint(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => (0..40_i64, prop_oneof![9 => 1..30_usize, 1 => 900..3000_usize]).prop_map(|(key, bytes)| Step::Add(key, bytes)),
        2 => (0..40_i64).prop_map(Step::Clear),
        3 => Just(Step::Evict),
        2 => Just(Step::Merge),
        2 => prop::bool::weighted(0.8).prop_map(Step::Checkpoint),
    ];
    prop::collection::vec(step, 1..300)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(10, 40)))]

    #[test]
    fn spilled_keys_and_checkpoints_round_trip(steps in steps(), appends: bool, index in prop_oneof![Just(0), Just(1 << 20)]) {
        let (mut tables, disk, directory) = tables(Layout { appends, ..Layout::default() }, u64::MAX);
        let store = LocalDirectory::new(directory.path().join("chk"));
        let limits = Limits { index, ..LIMITS };
        // Many keys never change, so that incremental checkpoints are worthwhile.
        let mut all = one_text_each(100..400, 40);
        let mut in_memory = one_text_each(100..400, 40);
        let mut merging = None;
        let mut base = Runs::default();
        let mut since = Since::Start;
        for (number, step) in steps.into_iter().enumerate() {
            if let Step::Add(key, _) | Step::Clear(key) = step && !(appends && matches!(step, Step::Add(..))) {
                if tables.is_missing(hash(key)) {
                    for (key, texts) in rows_of(tables.load(&[hash(key)], limits).unwrap()) {
                        in_memory.entry(key).or_default().extend(texts);
                    }
                }
                let of = |rows: &Rows| sorted(rows.range(key..=key).map(|(key, texts)| (*key, texts.clone())).collect());
                prop_assert_eq!(of(&in_memory), of(&all));
            }
            if matches!(step, Step::Evict | Step::Checkpoint(_)) {
                // Like an operator, continue the sequence numbers, which distinguish the appended rows of a key.
                let mut rows = evicted_with_numbers(&std::mem::take(&mut in_memory), 0, 1000 * number as i64);
                tables.evict(&mut rows, limits).unwrap();
            }
            match step {
                Step::Add(key, bytes) => {
                    for rows in [&mut all, &mut in_memory] {
                        rows.entry(key).or_default().push(format!("{number:0bytes$}"));
                    }
                }
                Step::Clear(key) => drop([&mut all, &mut in_memory].map(|rows| rows.remove(&key))),
                Step::Evict => {}
                Step::Merge => match merging.take() {
                    None => merging = tables.merge_due(0, limits),
                    Some(merge) => tables.adopt(merge.run(&|| true).unwrap(), limits),
                },
                Step::Checkpoint(completes) => {
                    let frozen = [tables.freeze(since, &uncounted())];
                    let prefix = format!("../shared/{number}");
                    let runs = write_spilled_increment(&frozen, &base, &store, &prefix, &|| true).unwrap().runs;
                    let part = [OperatorSnapshot { files: runs.files(), ..Default::default() }];
                    let mut found = Rows::new();
                    let reader = TableReader::open(&store, &part, "rows", KeyRange::FULL).unwrap();
                    reader.into_iter().flatten().for_each(|batch| add(&mut found, &batch.unwrap()));
                    prop_assert_eq!(sorted(found), sorted(all.clone()));
                    (base, since) = match (completes, since) {
                        (true, _) => (runs, Since::LastFreeze),
                        (false, Since::Start) => (base, Since::Start),
                        (false, _) => (base, Since::SameAsLast),
                    };
                }
            }
        }
        drop((tables, merging));
        prop_assert_eq!(disk.used(), 0);
    }
}

#[test]
fn a_checkpoint_writes_the_keys_that_have_changed() {
    let (mut tables, _, directory) = tables(Layout::default(), u64::MAX);
    let store = LocalDirectory::new(directory.path().join("chk"));
    let mut base = Runs::default();
    let mut checkpoint = |tables: &mut SpilledTables, since, prefix| {
        let frozen = [tables.freeze(since, &uncounted())];
        let increment = write_spilled_increment(&frozen, &base, &store, prefix, &|| true).unwrap();
        base = increment.runs;
        increment.written.iter().map(|file| (file.deletes, file.rows)).collect::<Vec<_>>()
    };
    tables.evict(&mut evicted(&one_text_each(0..1000, 8), 0), LIMITS).unwrap();
    assert_eq!(checkpoint(&mut tables, Since::Start, "../shared/1"), [(false, 1000)]);
    assert_eq!(checkpoint(&mut tables, Since::LastFreeze, "../shared/2"), []);
    // Load ten keys, delete three of them, and add two new ones.
    assert_eq!(rows_of(tables.load(&keys(990..1000).1, LIMITS).unwrap()).len(), 10);
    tables.evict(&mut evicted(&one_text_each(993..1002, 9), 0), LIMITS).unwrap();
    assert_eq!(checkpoint(&mut tables, Since::LastFreeze, "../shared/3"), [(true, 10), (false, 9)]);
}

#[test]
fn runs_stay_few_and_use_at_most_twice_the_live_bytes() {
    let (mut tables, disk, directory) = tables(Layout::default(), u64::MAX);
    tables.evict(&mut evicted(&one_text_each(0..1000, 50), 0), LIMITS).unwrap();
    let whole = disk.used();
    for round in 0..200 {
        let some = round % 20 * 50..round % 20 * 50 + 50;
        assert_eq!(rows_of(tables.load(&keys(some.clone()).1, LIMITS).unwrap()), one_text_each(some.clone(), 50));
        tables.evict(&mut evicted(&one_text_each(some, 50), 0), LIMITS).unwrap();
        merge(&mut tables, 0);
        assert!(tables.runs() <= 16 && disk.used() <= 2 * whole + whole / 10, "{} in {}", disk.used(), tables.runs());
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "files have no names");
}

#[test]
fn a_new_key_costs_less_than_two_reads_where_memory_has_two_bits_a_key() {
    let (mut tables, _, _directory) = tables(Layout::default(), u64::MAX);
    let limits = Limits { index: 63_000 * 2 / 8, ..LIMITS };
    for round in 0..63 {
        tables.evict(&mut evicted(&one_text_each(round * 1000..(round + 1) * 1000, 8), 0), limits).unwrap();
        while let Some(merge) = tables.merge_due(0, limits) {
            tables.adopt(merge.run(&|| true).unwrap(), limits);
        }
    }
    assert!(tables.index_bytes() <= limits.index);
    let reads = tables.reads(&keys(100_000..101_000).1);
    assert!(reads < 2000, "{reads} in {} runs", tables.runs());
    assert_eq!(rows_of(tables.load(&keys(31_990..32_010).1, limits).unwrap()), one_text_each(31_990..32_010, 8));
}

#[test]
fn rows_that_have_outlived_their_time_leave_the_disk_unless_they_wait() {
    let (mut tables, _, _directory) = tables(Layout { lifetime_ms: Some(100), ..Layout::default() }, u64::MAX);
    let mut first = evicted(&one_text_each(0..3, 1), 5_000);
    first.timers.push(Timer { due_ms: 7, hash: hash(1) });
    tables.evict(&mut first, LIMITS).unwrap();
    tables.evict(&mut evicted(&one_text_each(3..4, 1), 5_150), LIMITS).unwrap();
    merge(&mut tables, 5_210);
    assert_eq!(tables.next_due_ms(), Some(7));
    assert_eq!(rows_of(tables.load_all().unwrap()).into_keys().collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn a_load_returns_the_first_keys_that_fit_and_reports_an_oversized_key() {
    let (mut tables, _, _directory) = tables(Layout::default(), u64::MAX);
    let mut rows = one_text_each(0..64, 1000);
    rows.extend([(64, vec!["x".repeat(30_000)]), (65, vec!["x".repeat(60_000)])]);
    tables.evict(&mut evicted(&rows, 0), LIMITS).unwrap();
    let limits = Limits { load: 20_000, key: 50_000, ..LIMITS };
    assert_eq!(rows_of(tables.load(&keys(0..64).1, limits).unwrap()), one_text_each(0..16, 1000));
    assert_eq!([15, 16].map(|key| tables.is_missing(hash(key))), [false, true]);
    assert_eq!(tables.load(&keys([64, 20]).1, limits).unwrap().large, Some(hash(64)));
    let error = tables.load(&[hash(65)], limits).unwrap_err();
    assert_eq!(error.message, format!("the key with hash {:016x} exceeds the TaskManager's memory budget", hash(65)));
}

/// Loads a key in as many steps as it takes.
fn load_key(tables: &mut SpilledTables, key: i64, limits: Limits) -> Vec<String> {
    let mut steps = vec![tables.load(&[hash(key)], limits).unwrap()];
    while tables.is_loading_key() {
        steps.push(tables.load_more(limits).unwrap());
    }
    let mut strings: Vec<String> = steps.into_iter().flat_map(|step| rows_of(step).into_values().flatten()).collect();
    strings.sort();
    strings
}

fn one_key(key: i64, numbers: std::ops::Range<usize>, bytes: usize) -> Rows {
    Rows::from([(key, numbers.map(|number| format!("{number:0bytes$}")).collect())])
}

#[test]
fn a_large_key_is_written_merged_and_read_with_little_memory() {
    let (mut tables, _, _directory) = tables(Layout::default(), u64::MAX);
    let limits = Limits { load: 256 << 10, key: usize::MAX, ..LIMITS };
    let rows = one_key(1, 0..2000, 10_000);
    for _ in 0..3 {
        let mut evicted = evicted(&rows, 0);
        let mut loaded = 0;
        let allocations = allocation_counter::measure(|| {
            tables.evict(&mut evicted, limits).unwrap();
            merge(&mut tables, 0);
            loaded += rows_of(tables.load(&[hash(1)], limits).unwrap())[&1].len();
            while tables.is_loading_key() {
                loaded += rows_of(tables.load_more(limits).unwrap())[&1].len();
            }
        });
        assert_eq!(loaded, 2000);
        assert!(allocations.bytes_max < 3 << 20, "{} bytes for a key of 20 MB", allocations.bytes_max);
    }
    assert_eq!(tables.runs(), 1, "the replaced versions were merged away");
}

#[test]
fn a_key_with_more_rows_than_are_sorted_at_once_keeps_them_all() {
    let (mut tables, _, _directory) = tables(Layout::default(), u64::MAX);
    let limits = Limits { key: usize::MAX, ..LIMITS };
    let mut rows = one_text_each(0..100, 6);
    rows.extend(one_key(50, 0..600_000, 6));
    tables.evict(&mut evicted(&rows, 0), limits).unwrap();
    assert!(load_key(&mut tables, 50, limits) == rows[&50]);
    assert!((0..100).filter(|key| *key != 50).all(|key| load_key(&mut tables, key, limits) == rows[&key]));
}

#[test]
fn an_oversized_key_is_scanned_once_while_its_parts_are_replaced_and_merged() {
    let layout = Layout { appends: true, has_unbounded_keys: true, scans_keys: true, ..Layout::default() };
    let (mut tables, _, _directory) = tables(layout, u64::MAX);
    let limits = Limits { load: 1000, whole_key: 300_000, ..LIMITS };
    for start in [0, 400] {
        tables.evict(&mut evicted(&one_key(1, start..start + 400, 1000), 0), limits).unwrap();
    }
    assert!(rows_of(tables.load(&[hash(1)], limits).unwrap()).is_empty());
    assert!(tables.has_oversized_entries(hash(1)));
    let mut parts = 0;
    loop {
        let loaded = tables.scan_part(hash(1), None, limits).unwrap();
        let is_last = loaded.part.as_ref().unwrap().is_last;
        let mut rows = rows_of(loaded);
        rows.values_mut().for_each(|strings| strings.retain(|string| string.ends_with('7')));
        tables.evict(&mut evicted(&rows, 0), limits).unwrap();
        merge(&mut tables, 0);
        parts += 1;
        if is_last {
            break;
        }
    }
    assert!(parts > 10, "{parts}");
    let mut expected = one_key(1, 0..800, 1000).remove(&1).unwrap();
    expected.retain(|string| string.ends_with('7'));
    assert!(load_key(&mut tables, 1, limits) == expected);
}

#[test]
fn timers_of_replaced_entries_leave_the_disk_and_the_others_fire() {
    let (mut tables, disk, _directory) = tables(Layout::default(), u64::MAX);
    let hashes = keys(0..500).1;
    let mut first_bytes = 0;
    for round in 0..50 {
        if round > 0 {
            tables.load(&hashes, LIMITS).unwrap();
        }
        let mut evicted = evicted(&one_text_each(0..500, 4), 0);
        evicted.timers.extend(hashes.iter().map(|&hash| Timer { due_ms: 1000 + round, hash }));
        tables.evict(&mut evicted, LIMITS).unwrap();
        merge(&mut tables, 0);
        first_bytes = if round == 0 { disk.used() } else { first_bytes };
        assert!(disk.used() <= 3 * first_bytes, "{} bytes in round {round}, {first_bytes} at first", disk.used());
    }
    assert_eq!(rows_of(tables.load_due((0, 1048), LIMITS).unwrap()), Rows::new());
    assert_eq!(rows_of(tables.load_due((1048, 1049), LIMITS).unwrap()), one_text_each(0..500, 4));
}

#[test]
fn a_full_missing_or_damaged_disk_is_reported() {
    let (mut small, disk, directory) = tables(Layout::default(), 1000);
    let error = small.evict(&mut evicted(&one_text_each(0..100, 50), 0), LIMITS).unwrap_err();
    assert_eq!(
        (error.code, error.message.as_str()),
        (Code::ResourceExhausted, "state exceeds the TaskManager's disk budget")
    );
    assert_eq!(disk.used(), 0);

    std::fs::write(directory.path().join("file"), "").unwrap();
    let error = SpillDisk::new(directory.path().join("file/below"), u64::MAX).check().unwrap_err();
    assert!(error.message.starts_with("could not keep state in") && error.hint.unwrap().contains("state.directory"));

    let (mut tables, _, _directory) = tables(Layout::default(), u64::MAX);
    tables.evict(&mut evicted(&one_text_each(0..1, 20), 0), LIMITS).unwrap();
    for offset in 0..tables.disk_bytes() {
        tables.flip(offset);
        assert_eq!(tables.load(&[hash(0)], LIMITS).unwrap_err().code, Code::Io, "{offset}");
        tables.flip(offset);
    }
}

#[test]
fn the_entries_of_a_key_expire_with_it_unless_it_has_been_loaded_since() {
    let (mut tables, disk, _directory) = tables(Layout { lifetime_ms: Some(100), ..Layout::default() }, u64::MAX);
    let (stores, store) = entries::tests::open(&disk);
    let owner = |key: i64| store.owner(hash(key), &keys([key]).0, 0);
    (0..4).for_each(|key| store.put(&owner(key), 0, b"entry", Some(Arc::from(vec![1_u8]))));
    stores.flush(LIMITS.index).unwrap();
    tables.evict(&mut evicted(&one_text_each(0..10, 8), 0), LIMITS).unwrap();
    let merged = tables.merge_due(1000, LIMITS).unwrap().with_entry_stores(&stores).run(&|| true).unwrap();
    // Key 0 is spilled again during the merge, and key 1 stays in memory.
    let loaded = rows_of(tables.load(&[hash(0)], LIMITS).unwrap());
    tables.evict(&mut evicted(&loaded, 1000), LIMITS).unwrap();
    tables.load(&[hash(1)], LIMITS).unwrap();

    stores.remove_hashes(&tables.orphaned(&merged).unwrap(), LIMITS.index).unwrap();
    let count = |key: i64| {
        let mut entries = 0;
        let mut add = |_: &[u8], _: &[u8]| -> weir_types::Result<()> {
            entries += 1;
            Ok(())
        };
        store.read(&owner(key), 0, None, &mut add).unwrap();
        entries
    };
    assert_eq!([0, 1, 2, 3].map(count), [1, 1, 0, 0]);
}
