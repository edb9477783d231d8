//! Tests when an operator waits for a merge that makes no progress.

use std::future::poll_fn;
use std::ops::Range;

use arrow::array::{ArrayRef, Int64Array};
use arrow_schema::{DataType, Field, Schema};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use weir_state::key_hash::hash_values;
use weir_state::keys::KeyTable;
use weir_state::memory::uncounted;
use weir_state::rows::{RowFields, RowTable};
use weir_state::spill::SpillDisk;
use weir_state::values::{Form, Values};

use super::*;
use crate::runtime::memory::MemoryBudget;
use crate::runtime::spill::space::SpillSpace;

const KEYS: i64 = 100;

struct Fixture {
    disk: Disk,
    share: Share,
    /// Runs loads and evictions at once, but starts a merge only while the test blocks on this runtime.
    background: Runtime,
    foreground: Runtime,
    _directory: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let background = Builder::new_current_thread().build().unwrap();
        let foreground = Builder::new_current_thread().build().unwrap();
        let space = SpillSpace::new(1 << 30, SpillDisk::new(directory.path(), u64::MAX), background.handle().clone());
        let share = Share::new(&Arc::new(space), &MemoryBudget::unlimited());
        let tables = vec![SpilledTables::new(Arc::clone(&share.space.disk), KeyRange::FULL, Layout::default())];
        let (job, merge, waits_for_merge, bytes_before_merge, alive, summary) = Default::default();
        let entries = EntryStores::new(Arc::clone(&share.space.disk));
        let disk = Disk {
            loaders: Vec::new(),
            visited_rows: 0,
            tables,
            job,
            merge,
            entries,
            entry_merge: None,
            waits_for_merge,
            bytes_before_merge,
            alive,
            summary,
        };
        Self { disk, share, background, foreground, _directory: directory }
    }

    fn finish_job(&mut self) {
        self.foreground.block_on(poll_fn(|cx| self.disk.poll_ready(cx)));
        self.disk.collect(&self.share, || 0).unwrap().unwrap();
        self.disk.adopt_merged(&self.share).unwrap();
    }

    /// Writes a run with one row for each key, which makes earlier rows of these keys obsolete.
    fn write_run(&mut self, keys: Range<i64>) {
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(keys));
        let values = [Values::for_key(&column).unwrap()];
        let mut hashes = Vec::new();
        hash_values(&values, column.len(), &mut hashes);
        while self.disk.fetch(&self.share, 0, &hashes, |_| true, true) < hashes.len() {
            self.finish_job();
        }
        let mut keys = KeyTable::new(&[Form::Word], 0);
        let mut rows = RowTable::new(&[Form::Word], &[Form::Word]);
        for (row, hash) in hashes.into_iter().enumerate() {
            rows.insert(keys.find_or_insert(hash, &values, row).unwrap(), &values, row).unwrap();
        }
        let schema =
            Schema::new(vec![Field::new("k", DataType::Int64, false), Field::new("v", DataType::Int64, false)]);
        let fields = RowFields::new(&[0], &schema, true);
        let keys = keys.freeze(Since::Start, &uncounted());
        let table = rows.freeze(Since::Start, &uncounted()).into_table("rows", keys, &fields).unwrap();
        self.disk.evict(&self.share, Evicted { tables: vec![table], ..Evicted::default() });
        self.finish_job();
    }

    /// Writes runs whose first keys are `step` apart until the operator has to wait. Returns the number of runs.
    fn write_until_busy(&mut self, step: i64) -> usize {
        for run in 0..100 {
            self.write_run(run * step..run * step + KEYS);
            if self.disk.is_busy() {
                break;
            }
        }
        self.disk.tables[0].runs()
    }
}

#[test]
fn obsolete_runs_grow_by_only_half_during_a_merge() {
    let mut fixture = Fixture::new();
    while !fixture.disk.is_merging() {
        fixture.write_run(0..KEYS);
    }
    // All runs have the same size.
    let merged = fixture.disk.tables[0].runs();
    let added = merged / 2 + 1;
    assert_eq!(fixture.write_until_busy(0), merged + added);

    fixture.background.block_on(poll_fn(|cx| fixture.disk.poll_ready(cx)));
    fixture.disk.adopt_merged(&fixture.share).unwrap();
    fixture.finish_job();
    assert!(!fixture.disk.is_busy());
    assert_eq!(fixture.disk.tables[0].runs(), 1 + added);
}

#[test]
fn growing_state_waits_only_at_the_maximum_number_of_runs() {
    assert_eq!(Fixture::new().write_until_busy(KEYS), RUNS_MAX);
}
