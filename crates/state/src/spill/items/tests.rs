//! Compares keys that are spilled by item with an in-memory map, across merges and checkpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use proptest::prelude::*;
use tempfile::TempDir;
use weir_testkit::size::sized;
use weir_types::Code;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

use super::*;
use crate::key_hash::hash_values;
use crate::keys::KeyTable;
use crate::memory::uncounted;
use crate::rows::{RowFields, RowTable};
use crate::spill::{Evicted, Layout, Limits, Loaded, SpillDisk, SpilledTables};
use crate::values::{Form, Values};
use crate::{Horizon, LocalDirectory, Runs, Since, TableReader, write_spilled_increment};

const LIMITS: Limits = Limits { index: 1 << 20, load: 1 << 20, key: 1 << 30, whole_key: 1 << 30 };
const LIFETIME_MS: u64 = 100;

/// The value by which a row is looked up and its other value, by key and sequence number.
type Rows = BTreeMap<(i64, i64), [i64; 2]>;

fn words(values: impl Iterator<Item = i64>) -> Values {
    Values::new(&(Arc::new(Int64Array::from_iter_values(values)) as ArrayRef)).unwrap()
}

fn hash(key: i64) -> u64 {
    let mut hashes = Vec::new();
    hash_values(&[words([key].into_iter())], 1, &mut hashes);
    hashes[0]
}

fn add(rows: &mut Rows, batch: &RecordBatch) {
    let column = |index: usize| batch.column(index).as_primitive::<Int64Type>().values();
    for row in 0..batch.num_rows() {
        assert_eq!(rows.insert((column(1)[row], column(2)[row]), [column(3)[row], column(4)[row]]), None);
    }
}

/// Spilled tables with an operator that has the rows in `memory`.
struct Subject {
    tables: SpilledTables,
    limits: Limits,
    memory: Rows,
    /// The rows that an operator without spilling would have.
    all: Rows,
    next_number: i64,
    /// Whether the rows whose second value is 0 are eager.
    has_eager_rows: bool,
    /// The index entries for the next eviction.
    index: HashMap<u64, IndexEntries>,
    base: Runs,
    since: Since,
    checkpoints: usize,
    read_bytes: u64,
    disk: Arc<SpillDisk>,
    directory: TempDir,
}

impl Subject {
    fn new(layout: Layout, limits: Limits, do_rows_expire: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let disk = SpillDisk::new(directory.path(), u64::MAX);
        let table =
            ItemTable { name: "rows".to_owned(), lookup_columns: vec![2], do_rows_expire, ..ItemTable::default() };
        Self {
            tables: SpilledTables::new(Arc::clone(&disk), KeyRange::FULL, layout).with_item_tables([table]),
            limits,
            memory: Rows::new(),
            all: Rows::new(),
            next_number: 0,
            has_eager_rows: false,
            index: HashMap::new(),
            base: Runs::default(),
            since: Since::Start,
            checkpoints: 0,
            read_bytes: 0,
            disk,
            directory,
        }
    }

    fn store(&self) -> &ItemStore {
        &self.tables.item_stores()[0]
    }

    fn receive(&mut self, loaded: Loaded) {
        self.read_bytes += loaded.read_bytes;
        loaded.into_rows(&Horizon::new(KeyRange::FULL)).for_each(|restored| add(&mut self.memory, &restored.rows));
        if self.tables.is_loading_key() {
            let loaded = self.tables.load_more(self.limits).unwrap();
            self.receive(loaded);
        }
    }

    /// Loads the rows of a key that have `value`, or all of them, and returns their identities.
    fn load(&mut self, key: i64, value: Option<i64>) -> Vec<(i64, i64)> {
        let hash = hash(key);
        if self.tables.is_missing(hash) {
            let loaded = self.tables.load(&[hash], self.limits).unwrap();
            self.receive(loaded);
        }
        let item = value.map(|value| Item::of([KeyValue::Word(value)]));
        for item in [Some(Item::EAGER), item].into_iter().flatten() {
            if self.store().outline(hash).is_some() && self.store().may_lack(hash, item) {
                let loaded = self.tables.load_items(&[vec![(hash, item)]], self.limits).unwrap();
                self.receive(loaded);
            }
        }
        if value.is_none() {
            let loaded = self.tables.complete_keys(&[(0, hash)], self.limits).unwrap();
            self.receive(loaded);
        }
        let wanted = |rows: &Rows| -> Rows {
            let rows = rows.range((key, 0)..(key + 1, 0)).map(|(identity, values)| (*identity, *values));
            rows.filter(|(_, values)| value.is_none_or(|value| values[0] == value)).collect()
        };
        assert_eq!(wanted(&self.memory), wanted(&self.all));
        wanted(&self.all).into_keys().collect()
    }

    fn set(&mut self, identity: (i64, i64), values: Option<[i64; 2]>) {
        for rows in [&mut self.all, &mut self.memory] {
            match values {
                Some(values) => rows.insert(identity, values),
                None => rows.remove(&identity),
            };
        }
    }

    /// Adds rows without loading any item.
    fn insert(&mut self, key: i64, values: impl Iterator<Item = i64>) {
        self.load(key, Some(-1));
        for value in values {
            self.next_number += 1;
            self.set((key, self.next_number), Some([value, self.next_number % 9]));
        }
    }

    fn evict(&mut self, now_ms: i64) {
        let rows = std::mem::take(&mut self.memory);
        let key_values = [words(rows.keys().map(|(key, _)| *key))];
        let values = [0, 1].map(|column| words(rows.values().map(|values| values[column])));
        let mut keys = KeyTable::new(&[Form::Word], 0);
        let mut table = RowTable::new(&[Form::Word], &[Form::Word, Form::Word]);
        let index = std::mem::take(&mut self.index);
        let mut eager = EagerRows { table: "rows".to_owned(), index, ..EagerRows::default() };
        for (row, (&(key, number), [_, other])) in rows.iter().enumerate() {
            let slot = table.restore(keys.find_or_insert(hash(key), &key_values, row).unwrap(), number, &values, row);
            eager.slots.extend(slot.ok().filter(|_| *other == 0));
            eager.bounds.extend((number % 16 == 0).then(|| (hash(key), vec![None])));
        }
        let input = Schema::new(["k", "v", "w"].map(|name| Field::new(name, DataType::Int64, false)).to_vec());
        let keys = keys.freeze(Since::Start, &uncounted());
        let table =
            table.freeze(Since::Start, &uncounted()).into_table("rows", keys, &RowFields::new(&[0], &input, true));
        let eager = Vec::from_iter(self.has_eager_rows.then_some(eager));
        let mut evicted = Evicted { tables: vec![table.unwrap()], eager, now_ms, ..Evicted::default() };
        self.tables.evict(&mut evicted, self.limits).unwrap();
    }

    fn merge(&mut self, now_ms: i64) {
        while let Some(merge) = self.tables.merge_due(now_ms, self.limits) {
            let merged = merge.run(&|| true).unwrap();
            let orphaned = self.tables.orphaned(&merged).unwrap();
            self.tables.remove_orphaned_items(&merged, &orphaned).unwrap();
            self.tables.adopt(merged, self.limits);
        }
        while let Some(merge) = self.tables.item_merge_due(now_ms, self.limits) {
            self.tables.adopt_items(merge.run(&|| true).unwrap(), self.limits);
        }
    }

    /// Takes and checks a checkpoint. Returns the numbers of tombstones and of rows that it has written.
    fn checkpoint(&mut self, now_ms: i64, completes: bool) -> [u64; 2] {
        self.evict(now_ms);
        self.checkpoints += 1;
        let store = LocalDirectory::new(self.directory.path().join("chk"));
        let frozen = [self.tables.freeze(self.since, &uncounted())];
        let prefix = format!("../shared/{}", self.checkpoints);
        let increment = write_spilled_increment(&frozen, &self.base, &store, &prefix, &|| true).unwrap();
        assert_eq!(increment.merge_failures, []);
        let part = [OperatorSnapshot { files: increment.runs.files(), ..Default::default() }];
        let mut found = Rows::new();
        let reader = TableReader::open(&store, &part, "rows", KeyRange::FULL).unwrap();
        reader.into_iter().flatten().for_each(|batch| add(&mut found, &batch.unwrap()));
        assert_eq!(found, self.all);
        if completes {
            self.base = increment.runs;
            self.since = Since::LastFreeze;
        } else if self.since != Since::Start {
            self.since = Since::SameAsLast;
        }
        [true, false]
            .map(|deletes| increment.written.iter().filter(|file| file.deletes == deletes).map(|file| file.rows).sum())
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds this many rows to a key.
    Insert(i64, i64),
    /// Changes or deletes the rows of a key that have a value, or all of its rows.
    Change(i64, Option<i64>, Option<i64>),
    Evict,
    Merge,
    /// Starts a merge of items, or applies the result of the running one.
    MergeItems,
    Checkpoint(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let value = prop::option::weighted(0.93, 0..50_i64);
    let step = prop_oneof![
        5 => (0..5_i64, 1..60_i64).prop_map(|(key, rows)| Step::Insert(key, rows)),
        10 => (0..5_i64, value, prop::option::of(0..3_i64)).prop_map(|(key, value, to)| Step::Change(key, value, to)),
        2 => Just(Step::Evict),
        1 => Just(Step::Merge),
        2 => Just(Step::MergeItems),
        3 => prop::bool::weighted(0.8).prop_map(Step::Checkpoint),
    ];
    prop::collection::vec(step, 1..250)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(6, 24)))]

    #[test]
    fn items_and_checkpoints_round_trip(steps in steps(), has_eager_rows: bool, has_little_memory: bool) {
        let limits = if has_little_memory { Limits { index: 0, load: 500, ..LIMITS } } else { LIMITS };
        let mut subject = Subject::new(Layout::default(), limits, false);
        subject.has_eager_rows = has_eager_rows;
        // Many rows never change, so that incremental checkpoints are worthwhile.
        subject.insert(9, 0..2000);
        let mut merging = None;
        for step in steps {
            match step {
                Step::Insert(key, rows) => subject.insert(key, (0..rows).map(|row| row * 7 % 50)),
                Step::Change(key, value, to) => {
                    for identity in subject.load(key, value) {
                        subject.set(identity, to.map(|to| [subject.all[&identity][0], to]));
                    }
                }
                Step::Evict => subject.evict(0),
                Step::Merge if merging.is_none() => subject.merge(0),
                Step::Merge | Step::MergeItems => match merging.take() {
                    None => merging = subject.tables.item_merge_due(0, limits),
                    Some(merge) => subject.tables.adopt_items(merge.run(&|| true).unwrap(), limits),
                },
                Step::Checkpoint(completes) => drop(subject.checkpoint(0, completes)),
            }
        }
        subject.evict(0);
        let loaded = subject.tables.load_all().unwrap();
        subject.receive(loaded);
        prop_assert_eq!(&subject.memory, &subject.all);
        drop(merging);
        prop_assert_eq!(subject.disk.used(), 0);
    }
}

#[test]
fn a_change_reads_and_checkpoints_only_its_own_rows() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    subject.insert(1, 0..20_000);
    assert_eq!(subject.checkpoint(0, true), [0, 20_000]);
    let [deleted, changed, _only_read] = [5, 6, 7].map(|value| subject.load(1, Some(value))[0]);
    subject.set(deleted, None);
    subject.set(changed, Some([6, -1]));
    subject.insert(1, 20_000..20_010);
    assert_eq!(subject.checkpoint(0, true), [1, 11]);
    assert!(subject.read_bytes < 10_000, "{}", subject.read_bytes);
}

#[test]
fn a_lookup_does_not_read_the_tombstones_of_all_rows_that_an_item_has_had() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    // A merge of the highest level would include the oldest run, and drop all tombstones.
    for _ in 0..8 {
        subject.insert(1, 1..3000);
        subject.evict(0);
    }
    subject.merge(0);
    let mut read_bytes = Vec::new();
    for _ in 0..56 {
        let before = subject.read_bytes;
        subject.load(1, Some(0)).into_iter().for_each(|identity| subject.set(identity, None));
        read_bytes.push(subject.read_bytes - before);
        subject.insert(1, std::iter::repeat_n(0, 100));
        subject.evict(0);
        subject.merge(0);
    }
    // Each of the six merged runs has the tombstones and the rows of one step. A run of all eight would have four times as much.
    let of_one_step = read_bytes[2] - read_bytes[1];
    assert!(read_bytes[48] < 12 * of_one_step, "{read_bytes:?}");
    subject.checkpoint(0, true);
}

#[test]
fn an_index_entry_lasts_until_it_is_replaced_or_its_key_is_completed() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    subject.has_eager_rows = true;
    let item = Item::of([KeyValue::Word(-5)]);
    let entries = |subject: &mut Subject| {
        subject.load(1, Some(-5));
        Vec::from_iter(subject.store().index_entries(hash(1), item).map(|entry| [entry.key[0], entry.value[0]]))
    };
    subject.insert(1, 0..100);
    subject.index.entry(hash(1)).or_default().push(IndexEntry { item, key: &[1], value: &[7] });
    for round in 0..20 {
        subject.insert(1, 0..1);
        subject.index.entry(hash(1)).or_default().push(IndexEntry { item, key: &[2], value: &[round] });
        subject.checkpoint(0, true);
        subject.merge(0);
        assert_eq!(entries(&mut subject), [[1, 7], [2, round]]);
    }
    subject.load(1, None);
    subject.checkpoint(0, true);
    assert!(entries(&mut subject).is_empty());
}

#[test]
fn the_index_entries_of_a_partial_key_are_removed_with_its_last_row() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    subject.has_eager_rows = true;
    subject.insert(1, std::iter::repeat_n(3, 100));
    let entry = IndexEntry { item: Item::of([KeyValue::Word(-5)]), key: &[1], value: &[] };
    subject.index.entry(hash(1)).or_default().push(entry);
    subject.checkpoint(0, true);
    subject.load(1, Some(3)).into_iter().for_each(|identity| subject.set(identity, None));
    subject.checkpoint(0, true);
    subject.merge(0);
    assert_eq!(subject.store().disk_bytes(), 0);
}

#[test]
fn a_lookup_does_not_read_through_a_large_neighbour() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    let mut values = [3, 4];
    values.sort_by_key(|value| Item::of([KeyValue::Word(*value)]));
    subject.insert(1, std::iter::repeat_n(values[1], 20_000).chain([values[0]]));
    subject.evict(0);
    assert_eq!(subject.load(1, Some(values[0])).len(), 1);
    assert!(subject.read_bytes < 10_000, "{}", subject.read_bytes);
}

#[test]
fn the_lookup_of_an_absent_item_does_not_read_through_a_large_one() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    let mut values = [3, 4, 5];
    values.sort_by_key(|value| Item::of([KeyValue::Word(*value)]));
    subject.insert(1, std::iter::repeat_n(values[0], 20_000).chain([values[2]]));
    subject.evict(0);
    // A false positive of the filter leads to such a lookup.
    let absent = Address { hash: hash(1), item: Item::of([KeyValue::Word(values[1])]) };
    let read_bytes =
        super::run::find_records(&subject.store().runs[0], [absent].into_iter(), &mut |_| panic!("the item is absent"))
            .unwrap();
    assert!(read_bytes < 10_000, "{read_bytes}");
}

#[test]
fn a_lookup_of_two_items_does_not_read_the_large_one_between_them() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    let mut values = [3, 4, 5];
    let item = |value: i64| Item::of([KeyValue::Word(value)]);
    values.sort_by_key(|value| item(*value));
    subject.insert(1, std::iter::repeat_n(values[1], 3000).chain([values[0], values[2]]));
    subject.evict(0);
    let addresses = [values[0], values[2]].map(|value| Address { hash: hash(1), item: item(value) });
    let mut found = 0;
    let read_bytes = super::run::find_records(&subject.store().runs[0], addresses.into_iter(), &mut |_| {
        found += 1;
        true
    });
    assert_eq!(found, 2);
    assert!(read_bytes.unwrap() < 10_000);
}

#[test]
fn checkpoint_files_with_both_kinds_of_tombstones_are_merged() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    subject.insert(1, 0..5000);
    subject.checkpoint(0, true);
    for value in 0..20 {
        let deleted = subject.load(1, Some(value))[0];
        subject.set(deleted, None);
        subject.load(2, None).into_iter().for_each(|identity| subject.set(identity, None));
        subject.insert(2, value..value + 2);
        subject.checkpoint(0, true);
    }
    assert_eq!(subject.base.of_table("rows"), 6);
}

#[test]
fn the_items_of_an_expired_key_are_removed_with_it() {
    let mut subject = Subject::new(Layout { lifetime_ms: Some(LIFETIME_MS), ..Layout::default() }, LIMITS, false);
    (1..=2).for_each(|key| subject.insert(key, 0..1000));
    subject.checkpoint(0, true);
    subject.insert(2, 0..1);
    subject.checkpoint(250, true);
    subject.merge(300);
    subject.all.retain(|(key, _), _| *key == 2);
    subject.insert(1, 5..6);
    subject.checkpoint(300, true);
    subject.merge(1000);
    subject.all.clear();
    subject.checkpoint(1000, true);
    assert_eq!(subject.disk.used(), 0);
}

#[test]
fn rows_that_expire_individually_are_removed_from_an_active_key() {
    let mut subject = Subject::new(Layout { lifetime_ms: Some(LIFETIME_MS), ..Layout::default() }, LIMITS, true);
    subject.insert(1, 0..1000);
    subject.checkpoint(0, true);
    subject.insert(1, 1000..1003);
    subject.checkpoint(250, true);
    subject.merge(300);
    subject.all.retain(|_, values| values[0] >= 1000);
    assert_eq!(subject.checkpoint(300, true), [0, 3]);
}

#[test]
fn expired_rows_and_index_entries_do_not_accumulate_in_an_active_key() {
    let mut subject = Subject::new(Layout { lifetime_ms: Some(LIFETIME_MS), ..Layout::default() }, LIMITS, true);
    subject.has_eager_rows = true;
    let item = Item::of([KeyValue::Word(-5)]);
    let entries = |subject: &mut Subject| {
        subject.load(1, Some(-5));
        subject.store().index_entries(hash(1), item).count()
    };
    for round in 0..20 {
        let now_ms = i64::from(round) * (LIFETIME_MS as i64 + 1);
        subject.insert(1, subject.next_number..subject.next_number + 100);
        subject.index.entry(hash(1)).or_default().push(IndexEntry { item, key: &[round], value: &[] });
        subject.evict(now_ms);
        subject.merge(now_ms);
    }
    assert!((1..=3).contains(&entries(&mut subject)));
    assert!((100..=300).contains(&subject.store().outline(hash(1)).unwrap().rows()));
}

#[test]
fn a_key_that_may_exceed_the_memory_is_loaded_as_a_whole() {
    let mut subject = Subject::new(Layout::default(), Limits { key: 100_000, ..LIMITS }, false);
    for (rows, loaded) in [(500, 1), (500, 1000)] {
        subject.insert(1, subject.next_number..subject.next_number + rows);
        subject.evict(0);
        subject.load(1, Some(3));
        assert_eq!(subject.memory.len(), loaded);
    }
    subject.insert(1, 0..5000);
    subject.evict(0);
    assert_eq!(subject.tables.load(&[hash(1)], subject.limits).unwrap_err().code, Code::ResourceExhausted);
}

#[test]
fn spare_rows_grow_with_each_completion_up_to_a_sixteenth_of_the_key() {
    let mut subject = Subject::new(Layout::default(), LIMITS, false);
    subject.insert(1, 0..3200);
    let spare_rows = (0..5).map(|_| {
        subject.evict(0);
        subject.load(1, None);
        subject.store().spare_rows(hash(1))
    });
    assert_eq!(spare_rows.collect::<BTreeSet<_>>(), [32, 128, 200].into());
}
