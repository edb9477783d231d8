//! Checks the memory accounting of snapshots against a counting allocator, and tests merges that run out of memory or
//! cannot read their input.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::datatypes::{DataType, Int64Type};
use weir_state::columns::{Role, state_field};
use weir_state::frozen::{FrozenTable, bytes_cells, key_column, removed, word_column};
use weir_state::key_hash::hash_values;
use weir_state::keys::{FrozenKeys, KeyTable};
use weir_state::memory::{Memory, SnapshotMemory, uncounted};
use weir_state::pages::Pages;
use weir_state::runs::{FAN_OUT, UNMERGED_MAX};
use weir_state::store::{LocalDirectory, SnapshotStore};
use weir_state::values::{Form, Values};
use weir_state::{Increment, Runs, Since, StateReader, write_increment};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

const MIB: u64 = 1 << 20;

/// An account with a limit, which remembers its peak.
#[derive(Debug, Default)]
struct Account {
    held: AtomicU64,
    peak: AtomicU64,
    limit: u64,
}

impl Account {
    fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { limit, ..Self::default() })
    }
}

impl SnapshotMemory for Account {
    fn add(&self, bytes: u64) {
        self.peak.fetch_max(self.held.fetch_add(bytes, Relaxed) + bytes, Relaxed);
    }

    fn sub(&self, bytes: u64) {
        self.held.fetch_sub(bytes, Relaxed);
    }

    fn check(&self) -> Result<()> {
        if self.held.load(Relaxed) <= self.limit { Ok(()) } else { Err(Error::new(Code::ResourceExhausted, "full")) }
    }

    fn available(&self) -> u64 {
        self.limit.saturating_sub(self.held.load(Relaxed))
    }
}

/// Runs `work` and checks that the accounted peak is close to the allocator's peak. Returns the result and the
/// allocator's peak.
fn accounted<T>(what: &str, limit: u64, work: impl FnOnce(&Memory) -> T) -> (T, u64) {
    let account = Account::new(limit);
    let memory = Arc::clone(&account) as Memory;
    let mut result = None;
    let allocated = allocation_counter::measure(|| result = Some(work(&memory))).bytes_max;
    let counted = account.peak.load(Relaxed);
    let is_close = |low: u64, high: u64| high <= low + low / 4 + MIB;
    assert!(
        is_close(counted, allocated) && is_close(allocated, counted),
        "{what}: {counted} counted, {allocated} allocated"
    );
    assert!(counted <= limit, "{what}: {counted} counted, which would decline the checkpoint");
    assert_eq!(account.held.load(Relaxed), 0, "{what}");
    (result.unwrap(), allocated)
}

/// Bits that do not compress (the finalizer of SplitMix64).
fn noise(seed: u64) -> u64 {
    let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The value columns of a table.
#[derive(Clone, Copy, Debug)]
struct Shape {
    numbers: u64,
    strings: usize,
    string_bytes: usize,
    compresses: bool,
}

const NUMBERS: Shape = Shape { numbers: 40, strings: 0, string_bytes: 0, compresses: false };
const SHORT_STRINGS: Shape = Shape { numbers: 0, strings: 12, string_bytes: 24, compresses: false };
const LONG_STRINGS: Shape = Shape { numbers: 0, strings: 1, string_bytes: 8_000, compresses: false };
const COMPRESSIBLE: Shape = Shape { compresses: true, ..LONG_STRINGS };

/// A table with its checkpoints, all of which complete. Each row has its key, a version, and the columns of the shape.
struct Job {
    shape: Shape,
    keys: KeyTable,
    versions: Pages<i64>,
    strings: Pages<Option<Arc<[u8]>>>,
    expected: BTreeMap<i64, i64>,
    root: tempfile::TempDir,
    checkpoints: i64,
    runs: Runs,
}

fn key_values(keys: Range<i64>) -> ([Values; 1], Vec<u64>) {
    let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(keys));
    let values = [Values::for_key(&keys).unwrap()];
    let mut hashes = Vec::new();
    hash_values(&values, keys.len(), &mut hashes);
    (values, hashes)
}

fn key_table(keys: &Arc<Vec<FrozenKeys>>) -> FrozenTable {
    let column = key_column(&DataType::Int64, Arc::clone(keys), 0, |row| row).unwrap();
    FrozenTable::of_keys("t", keys).with_column(state_field("key", Role::Key, "key", DataType::Int64, false), column)
}

impl Job {
    fn new(shape: Shape) -> Self {
        Self {
            shape,
            keys: KeyTable::new(&[Form::Word], 0),
            versions: Pages::new(),
            strings: Pages::new(),
            expected: BTreeMap::new(),
            root: tempfile::tempdir().unwrap(),
            checkpoints: 0,
            runs: Runs::default(),
        }
    }

    /// A job with `FAN_OUT` runs that are due to be merged, each of `rows` keys, half of which the next run replaces.
    fn with_runs(shape: Shape, rows: i64) -> Self {
        let mut job = Self::new(shape);
        job.put(-2 * rows..0);
        job.checkpoint(&uncounted());
        for run in 0..FAN_OUT as i64 {
            job.remove(-1 - run..-run);
            job.put(run * rows / 2..run * rows / 2 + rows);
            job.checkpoint(&uncounted());
        }
        assert_eq!(job.runs.of_table("t"), 1 + FAN_OUT);
        job
    }

    fn put(&mut self, keys: Range<i64>) {
        let (values, hashes) = key_values(keys.clone());
        let rows: Vec<u32> = (0..hashes.len() as u32).collect();
        let mut slots = Vec::new();
        self.keys.lookup_or_insert(&hashes, &values, &rows, &mut slots).unwrap();
        self.keys.mark(&slots);
        self.versions.grow(self.keys.slots(), &0);
        self.strings.grow(self.keys.slots(), &None);
        for (key, slot) in keys.zip(slots) {
            let word = |index| if self.shape.compresses { 0 } else { noise((key as u64) << 20 | index as u64) };
            let words: Vec<[u8; 8]> = (0..self.shape.string_bytes / 8).map(|index| word(index).to_le_bytes()).collect();
            *self.strings.get_mut(slot) = Some(words.as_flattened().into());
            *self.versions.get_mut(slot) = self.checkpoints;
            self.expected.insert(key, self.checkpoints);
        }
    }

    fn remove(&mut self, keys: Range<i64>) {
        let (values, hashes) = key_values(keys.clone());
        for (row, key) in keys.enumerate() {
            let slot = self.keys.find(hashes[row], &values, row).unwrap();
            self.keys.remove(slot).unwrap();
            self.expected.remove(&key);
        }
    }

    fn store(&self) -> LocalDirectory {
        LocalDirectory::new(self.root.path().join("chk"))
    }

    fn stored_files(&self) -> Vec<String> {
        LocalDirectory::new(self.root.path().join("shared")).list().unwrap()
    }

    fn checkpoint(&mut self, memory: &Memory) -> Increment {
        let since = if self.checkpoints == 0 { Since::Start } else { Since::LastFreeze };
        self.checkpoints += 1;
        let keys = Arc::new(vec![self.keys.freeze(since, memory)]);
        let versions = self.versions.freeze(memory);
        let strings = Arc::new(vec![self.strings.freeze(memory)]);
        let field = |name: String, data_type| state_field(&name, Role::Value, &name, data_type, false);
        let version = word_column(DataType::Int64, move |row| Some(*versions.get(row.slot)));
        let mut table = key_table(&keys).with_column(field("version".to_owned(), DataType::Int64), version);
        for column in 0..self.shape.numbers {
            let numbers =
                word_column(DataType::Int64, move |row| Some(noise(u64::from(row.slot) << 8 | column) as i64));
            table = table.with_column(field(format!("number{column}"), DataType::Int64), numbers);
        }
        for column in 0..self.shape.strings {
            let values = bytes_cells(DataType::Binary, Arc::clone(&strings), |value| value.as_deref());
            table = table.with_column(field(format!("string{column}"), DataType::Binary), values);
        }
        let table = table.with_gone(key_table(&removed(&keys))).with_memory(memory);
        let prefix = format!("../shared/chk-{}+s", self.checkpoints);
        let increment = write_increment(vec![table], &self.runs, &self.store(), &prefix, &|| true).unwrap();
        self.runs = increment.runs.clone();
        increment
    }

    fn reader(&self, memory: &Memory) -> StateReader {
        let part = OperatorSnapshot { files: self.runs.files(), ..OperatorSnapshot::default() };
        StateReader::open(&self.store(), &[part], KeyRange::FULL, memory).unwrap()
    }

    /// Checks the accounting of a restore and its rows; returns the bytes that it allocates.
    fn check_restore(&self) -> u64 {
        let what = format!("restoring {:?}", self.shape);
        let ((), allocated) =
            accounted(&what, u64::MAX, |memory| self.reader(memory).for_each(|rows| drop(rows.unwrap())));
        let mut restored = Vec::new();
        for rows in self.reader(&uncounted()) {
            let rows = rows.unwrap().rows;
            let column = |index| rows.column(index).as_primitive::<Int64Type>().values().to_vec();
            restored.extend(column(1).into_iter().zip(column(2)));
        }
        restored.sort_unstable();
        assert!(restored.into_iter().eq(self.expected.clone()), "{what}");
        allocated
    }
}

#[test]
fn writing_and_restoring_a_table_count_the_memory_that_they_allocate() {
    let huge_row = Shape { string_bytes: 12 << 20, ..LONG_STRINGS };
    for (shape, rows) in [(NUMBERS, 20_000), (SHORT_STRINGS, 20_000), (COMPRESSIBLE, 1_000), (huge_row, 1)] {
        let mut job = Job::new(shape);
        job.put(0..rows);
        accounted(&format!("writing {shape:?}"), u64::MAX, |memory| job.checkpoint(memory));
        job.check_restore();
    }
}

#[test]
fn merging_and_restoring_runs_count_the_memory_that_they_allocate() {
    for (shape, rows) in [(NUMBERS, 2_000), (SHORT_STRINGS, 2_000), (COMPRESSIBLE, 100)] {
        let mut job = Job::with_runs(shape, rows);
        job.check_restore();
        let (merged, _) = accounted(&format!("merging {shape:?}"), u64::MAX, |memory| job.checkpoint(memory));
        assert_eq!((merged.runs.of_table("t"), merged.merge_failures), (2, Vec::new()));
        job.check_restore();
    }
}

#[test]
fn sorting_takes_less_memory_when_less_is_available() {
    let mut job = Job::new(Shape { numbers: 4, ..NUMBERS });
    job.put(0..200_000);
    // All rows at once would take 15 MB.
    let (_, allocated) = accounted("writing", 10 * MIB, |memory| job.checkpoint(memory));
    assert!(allocated <= 10 * MIB, "{allocated}");
}

#[test]
fn runs_that_do_not_fit_into_memory_together_are_merged_in_passes() {
    // Sixteen runs of 2 MB.
    let mut job = Job::with_runs(LONG_STRINGS, 250);
    let files_before = job.stored_files().len();
    let (merged, allocated) = accounted("merging", 32 * MIB, |memory| job.checkpoint(memory));
    assert!(allocated <= 32 * MIB, "{allocated}");
    assert_eq!((merged.runs.of_table("t"), merged.merge_failures), (2, Vec::new()));
    assert_eq!((merged.written.len(), job.stored_files().len()), (2, files_before + 2));
    job.check_restore();
}

#[test]
fn a_restore_holds_few_blocks_when_most_of_their_rows_are_deleted() {
    // Tombstones of all but one row in fifty, in 12 blocks. New keys keep the table from being written whole.
    let mut job = Job::new(LONG_STRINGS);
    job.put(0..3_000);
    job.checkpoint(&uncounted());
    job.remove(0..2_940);
    job.shape.string_bytes = 8;
    job.put(3_000..9_000);
    assert_eq!(job.checkpoint(&uncounted()).runs.of_table("t"), 2);
    let allocated = job.check_restore();
    assert!(allocated < 12 * MIB, "{allocated}");
}

#[test]
fn a_merge_without_memory_is_postponed_until_the_table_has_to_be_written_whole() {
    let mut job = Job::with_runs(NUMBERS, 100);
    let memory = Account::new(2 * MIB) as Memory;
    let mut runs = Vec::new();
    for key in 0..=(UNMERGED_MAX - FAN_OUT) as i64 {
        job.put(1_000 + key..1_001 + key);
        let files_before = job.stored_files().len();
        let taken = job.checkpoint(&memory);
        let codes: Vec<Code> = taken.merge_failures.iter().map(|error| error.code).collect();
        assert_eq!((codes, job.stored_files().len()), (vec![Code::ResourceExhausted], files_before + 1));
        runs.push(taken.runs.of_table("t"));
    }
    assert_eq!(runs, (FAN_OUT + 2..=UNMERGED_MAX + 1).chain([1]).collect::<Vec<_>>());
    job.check_restore();
}

#[test]
fn a_postponed_merge_is_made_once_there_is_memory() {
    let mut job = Job::with_runs(NUMBERS, 100);
    job.put(1_000..1_001);
    assert_eq!(job.checkpoint(&(Account::new(2 * MIB) as Memory)).runs.of_table("t"), FAN_OUT + 2);
    assert_eq!(job.checkpoint(&uncounted()).runs.of_table("t"), 2);
    job.check_restore();
}

#[test]
fn a_table_is_written_whole_if_one_of_its_runs_cannot_be_read() {
    let mut job = Job::with_runs(NUMBERS, 100);
    job.store().delete(&job.runs.files()[4].path).unwrap();
    let taken = job.checkpoint(&uncounted());
    let codes: Vec<Code> = taken.merge_failures.iter().map(|error| error.code).collect();
    assert_eq!((codes, taken.runs.of_table("t")), (vec![Code::NotFound], 1));
    job.check_restore();
}
