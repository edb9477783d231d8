//! Benchmarks incremental checkpoints of a window aggregate (`COUNT(*)` per `BIGINT` key, in one window) for different
//! fractions of changed keys.
//!
//! It measures the pause in processing, the write time and the bytes written. It uses the operator, its state tables
//! and the run writer as a subtask would, but without barriers or grants.
//!
//! `cargo bench -p weir-benches --bench checkpoint` prints a table. `WEIR_BENCH_DIR` sets the directory for the files
//! (default: the system's temporary directory), and `WEIR_BENCH_KEYS` sets the numbers of keys (default:
//! `1000000,5000000`).

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMillisecondArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use weir_dataflow::element::Batch;
use weir_operators::operator::{Collector, Operator};
use weir_operators::window::WindowAggregate;
use weir_state::memory::uncounted;
use weir_state::store::{LocalDirectory, SHARED_DIRECTORY, SnapshotStore};
use weir_state::{Increment, Runs, Since, write_increment};
use weir_types::graph::{AggregateFunction, AggregateSpec, Output, WindowAggregateSpec, WindowColumn, WindowSpec};
use weir_types::ids::SnapshotId;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::shared_path;

const BATCH_ROWS: usize = 8192;
/// Checkpoints per fraction of changed keys; medians are reported.
const ROUNDS: usize = 5;
/// Changed keys in thousandths of all.
const SHARES: [u64; 4] = [1, 10, 100, 1000];
/// A row without compression: hash of the key, start of the window, key, count.
const ROW_BYTES: u64 = 32;
/// Coprime with the numbers of keys, so that its multiples are keys far from one another.
const STRIDE: u64 = 1_000_003;

/// A collector for a window that never fires.
struct Nowhere;

impl Collector for Nowhere {
    fn emit(&mut self, _: Output, _: Batch) -> weir_types::Result<()> {
        Ok(())
    }
}

fn input_schema() -> SchemaRef {
    let time = DataType::Timestamp(TimeUnit::Millisecond, None);
    Arc::new(Schema::new(vec![Field::new("auction", DataType::Int64, false), Field::new("ts", time, false)]))
}

fn operator() -> WindowAggregate {
    let time = DataType::Timestamp(TimeUnit::Millisecond, None);
    let spec = WindowAggregateSpec {
        window: WindowSpec::Tumble { size_ms: 86_400_000, offset_ms: 0 },
        time_column: Some(1),
        keys: vec![0],
        aggregates: vec![AggregateSpec {
            function: AggregateFunction::Count,
            argument: None,
            distinct: false,
            filter: None,
        }],
        window_columns: vec![WindowColumn::Start],
        emit_late_rows: false,
        combined: false,
        former_windows: Vec::new(),
    };
    let output = Arc::new(Schema::new(vec![
        Field::new("auction", DataType::Int64, false),
        Field::new("bids", DataType::Int64, false),
        Field::new("window_start", time, false),
    ]));
    WindowAggregate::new(&spec, input_schema(), output, KeyRange::FULL, BATCH_ROWS).unwrap()
}

/// An operator and its checkpoints. Only the newest checkpoint, which is complete, is retained.
struct Subtask {
    operator: WindowAggregate,
    keys: u64,
    /// The next key to change, before it is spread.
    next: u64,
    directory: PathBuf,
    number: u64,
    runs: Runs,
}

/// The cost of one checkpoint.
struct Taken {
    sync: Duration,
    write: Duration,
    bytes: u64,
}

impl Subtask {
    /// Processes one row for each of the next `keys` keys.
    fn change(&mut self, keys: u64) {
        let mut left = keys;
        while left > 0 {
            let rows = left.min(BATCH_ROWS as u64);
            let numbers = (self.next..self.next + rows).map(|key| (key.wrapping_mul(STRIDE) % self.keys) as i64);
            let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(numbers));
            let times: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![0; rows as usize]));
            let batch = RecordBatch::try_new(input_schema(), vec![numbers, times]).unwrap();
            self.operator.process(Batch::inserts(batch), &mut Nowhere).unwrap();
            (self.next, left) = ((self.next + rows) % self.keys, left - rows);
        }
    }

    fn checkpoint(&mut self, since: Since) -> Taken {
        self.number += 1;
        let id = SnapshotId::new(format!("chk-{}", self.number)).unwrap();
        let store = LocalDirectory::new(self.directory.join(id.as_str()));
        let started = Instant::now();
        let frozen = self.operator.freeze(since, &uncounted()).unwrap();
        let sync = started.elapsed();
        let started = Instant::now();
        let prefix = shared_path(&id, "state");
        let written = write_increment(frozen.tables, &self.runs, &store, &prefix, &|| true).unwrap();
        let write = started.elapsed();
        let Increment { runs, written, .. } = written;
        self.runs = runs;
        let kept = self.runs.files();
        let shared = LocalDirectory::new(self.directory.join(SHARED_DIRECTORY));
        for name in shared.list().unwrap() {
            if kept.iter().all(|file| file.shared_name() != Some(&name)) {
                shared.delete(&name).unwrap();
            }
        }
        Taken { sync, write, bytes: written.iter().map(|file| file.bytes).sum() }
    }
}

fn median<T: Ord + Copy>(taken: &[Taken], of: impl Fn(&Taken) -> T) -> T {
    let mut values: Vec<T> = taken.iter().map(of).collect();
    values.sort_unstable();
    values[values.len() / 2]
}

fn main() {
    let keys = std::env::var("WEIR_BENCH_KEYS").unwrap_or_else(|_| "1000000,5000000".to_owned());
    let root = std::env::var("WEIR_BENCH_DIR").map_or_else(|_| std::env::temp_dir(), PathBuf::from);
    println!("| keys | changed | synchronous part, ms (most) | writing, ms | bytes | of the changed rows' size |");
    println!("| ---: | ---: | ---: | ---: | ---: | ---: |");
    for keys in keys.split(',').map(|keys| keys.trim().parse::<u64>().unwrap()) {
        let directory = tempfile::tempdir_in(&root).unwrap();
        let operator = operator();
        let runs = Runs::default();
        let path = directory.path().to_owned();
        let mut subtask = Subtask { operator, keys, next: 0, directory: path, number: 0, runs };
        subtask.change(keys);
        for share in SHARES {
            // Each series starts with a full checkpoint.
            subtask.checkpoint(Since::Start);
            let changed = keys * share / 1000;
            let taken: Vec<Taken> = (0..ROUNDS)
                .map(|_| {
                    subtask.change(changed);
                    subtask.checkpoint(Since::LastFreeze)
                })
                .collect();
            let ms = |time: Duration| time.as_secs_f64() * 1e3;
            let most = taken.iter().map(|taken| taken.sync).max().unwrap_or_default();
            let bytes = median(&taken, |taken| taken.bytes);
            println!(
                "| {keys} | {} % | {:.2} ({:.2}) | {:.0} | {bytes} | {:.2} |",
                share as f64 / 10.0,
                ms(median(&taken, |taken| taken.sync)),
                ms(most),
                ms(median(&taken, |taken| taken.write)),
                bytes as f64 / (changed * ROW_BYTES) as f64,
            );
        }
    }
}
