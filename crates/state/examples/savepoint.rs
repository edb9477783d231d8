//! Measures how fast full snapshots of a state table are written and read, for several row widths.
//!
//! For comparison, it measures the disk's sequential write rate in the same minute. Nothing else runs, and there are no
//! barriers or grants.
//!
//! ```text
//! cargo run --release -p weir-state --example savepoint -- [ROWS [DIRECTORY [WRITERS [WIDTH]]]]
//! ```
//!
//! The command prints the medians of five rounds. Each round writes a snapshot and then the same number of random
//! bytes, and fsyncs both. Each writer is a thread that has a part of the rows, like a subtask of a job. Only the first
//! writer's part is read back.

#![expect(clippy::unwrap_used, reason = "a measurement that fails may panic")]

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{ArrayRef, Int64Array};
use arrow::datatypes::{DataType, Field, TimeUnit};
use weir_state::frozen::{FrozenTable, bytes_cells, key_column, word_cells, word_column};
use weir_state::key_hash::hash_values;
use weir_state::keys::KeyTable;
use weir_state::memory::uncounted;
use weir_state::pages::Pages;
use weir_state::store::{LocalDirectory, SnapshotStore};
use weir_state::values::{Form, Values};
use weir_state::{Since, StateReader, delete_files, write_tables};
use weir_testkit::disk::{noise, write_rate};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, StateFile};

const ROUNDS: usize = 5;
const BATCH_ROWS: usize = 8192;
const WORDS: [&str; 16] = [
    "auction",
    "bid",
    "winter",
    "of",
    "the",
    "harbour",
    "seven",
    "reserve",
    "category",
    "lamp",
    "quiet",
    "an",
    "river",
    "closing",
    "offer",
    "porcelain",
];

/// The value columns of a row. The key is a BIGINT.
#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    /// The number of integer columns. The first holds a small count, and the others hold arbitrary bits.
    numbers: usize,
    /// The length of the string column in bytes.
    text: usize,
}

const SHAPES: [Shape; 3] = [
    Shape { name: "16 bytes: key and count", numbers: 1, text: 0 },
    Shape { name: "64 bytes: key, count, six sums", numbers: 7, text: 0 },
    Shape { name: "256 bytes: key, count, four sums, a text of 208", numbers: 5, text: 208 },
];

struct State {
    keys: KeyTable,
    numbers: Vec<Pages<i64>>,
    texts: Option<Pages<Option<Arc<[u8]>>>>,
}

fn text(row: u64, bytes: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes + 16);
    let mut seed = row;
    while text.len() < bytes {
        seed = noise(seed + 1);
        text.extend_from_slice(WORDS[(seed % WORDS.len() as u64) as usize].as_bytes());
        text.extend_from_slice(format!(" {} ", seed >> 44).as_bytes());
    }
    text.truncate(bytes);
    text
}

fn fill(shape: Shape, rows: usize) -> State {
    let mut keys = KeyTable::new(&[Form::Word], rows);
    let mut hashes = Vec::new();
    let mut slots = Vec::new();
    let all: Vec<i64> = (0..rows as i64).collect();
    for chunk in all.chunks(BATCH_ROWS) {
        let column: ArrayRef = Arc::new(Int64Array::from(chunk.to_vec()));
        let values = [Values::for_key(&column).unwrap()];
        hash_values(&values, chunk.len(), &mut hashes);
        let rows: Vec<u32> = (0..chunk.len() as u32).collect();
        keys.lookup_or_insert(&hashes, &values, &rows, &mut slots).unwrap();
    }
    let number = |column: usize| {
        let mut pages = Pages::new();
        let value = |row: u64| if column == 0 { noise(row) % 20 } else { noise(row * 8 + column as u64) };
        (0..rows as u64).for_each(|row| pages.push(value(row) as i64));
        pages
    };
    let numbers = (0..shape.numbers).map(number).collect();
    let texts = (shape.text > 0).then(|| {
        let mut pages = Pages::new();
        (0..rows as u64).for_each(|row| pages.push(Some(text(row, shape.text).into())));
        pages
    });
    State { keys, numbers, texts }
}

fn freeze(state: &mut State) -> FrozenTable {
    let keys = Arc::new(vec![state.keys.freeze(Since::Start, &uncounted())]);
    let instant = DataType::Timestamp(TimeUnit::Millisecond, None);
    let mut table = FrozenTable::of_keys("groups", &keys)
        .with_column(
            Field::new("slice_start", instant.clone(), false),
            word_column(instant, |_| Some(1_700_000_000_000)),
        )
        .with_column(
            Field::new("key", DataType::Int64, true),
            key_column(&DataType::Int64, keys, 0, |row| row).unwrap(),
        );
    for (number, pages) in state.numbers.iter_mut().enumerate() {
        let frozen = Arc::new(vec![pages.freeze(&uncounted())]);
        let gather = word_cells(DataType::Int64, frozen, |word| Some(*word));
        table = table.with_column(Field::new(format!("number{number}"), DataType::Int64, false), gather);
    }
    if let Some(texts) = &mut state.texts {
        let gather = bytes_cells(DataType::Utf8, Arc::new(vec![texts.freeze(&uncounted())]), |text| text.as_deref());
        table = table.with_column(Field::new("text", DataType::Utf8, true), gather);
    }
    table
}

/// Returns this thread's CPU time, including kernel time.
fn computed_ns() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse().unwrap()
}

fn median<T: Copy + PartialOrd>(mut values: Vec<T>) -> T {
    values.sort_by(|a, b| a.partial_cmp(b).unwrap());
    values[values.len() / 2]
}

/// Writes a snapshot of all parts concurrently, like the subtasks of a job. Returns the files, the elapsed time and the
/// threads' CPU time.
fn save(parts: &mut [State], store: &LocalDirectory, round: usize) -> (Vec<StateFile>, Duration, u64) {
    let frozen: Vec<FrozenTable> = parts.iter_mut().map(freeze).collect();
    let started = Instant::now();
    let written: Vec<(Vec<StateFile>, u64)> = std::thread::scope(|scope| {
        let write = |(part, table): (usize, FrozenTable)| {
            scope.spawn(move || {
                let computing = computed_ns();
                let files = write_tables(vec![table], store, &format!("s{round}-{part}")).unwrap();
                (files, computed_ns() - computing)
            })
        };
        let writers: Vec<_> = frozen.into_iter().enumerate().map(write).collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });
    let taken = started.elapsed();
    let computed = written.iter().map(|(_, computed)| computed).sum();
    (written.into_iter().flat_map(|(files, _)| files).collect(), taken, computed)
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let rows: usize = arguments.next().map_or(5_000_000, |rows| rows.parse().unwrap());
    let root = arguments.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let writers: usize = arguments.next().map_or(1, |writers| writers.parse().unwrap());
    println!(
        "| {rows} rows, {writers} writers | s | ns a row | of the cores | MB | MB/s | plain MB/s | disk MB/s | of the disk | read back, ms |"
    );
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    let width = arguments.next().unwrap_or_default();
    for shape in SHAPES.into_iter().filter(|shape| shape.name.starts_with(&width)) {
        let directory = tempfile::tempdir_in(&root).unwrap();
        let store = LocalDirectory::new(directory.path().join("snapshot"));
        let rows = rows / (1 + shape.text / 50) / writers * writers;
        let mut parts: Vec<State> = (0..writers).map(|_| fill(shape, rows / writers)).collect();
        let mut times = Vec::new();
        let mut cores = Vec::new();
        let mut disks = Vec::new();
        let mut reads = Vec::new();
        let mut bytes = 0;
        for round in 0..ROUNDS {
            let (files, taken, computed) = save(&mut parts, &store, round);
            times.push(taken);
            cores.push(computed);
            bytes = files.iter().map(|file| file.bytes).sum();
            assert_eq!(files.iter().map(|file| file.rows).sum::<u64>(), rows as u64);
            disks.push(write_rate(directory.path(), bytes).unwrap());
            let part = |files| OperatorSnapshot { uid: "w".to_owned(), files, ..OperatorSnapshot::default() };
            let started = Instant::now();
            let first = [part(vec![files[0].clone()])];
            StateReader::open(&store, &first, KeyRange::FULL, &uncounted())
                .unwrap()
                .for_each(|rows| drop(rows.unwrap()));
            reads.push(started.elapsed());
            delete_files(&store, &files).unwrap();
            store.prepare().unwrap();
        }
        let (time, disk, read): (Duration, f64, Duration) = (median(times), median(disks), median(reads));
        let plain = rows * (24 + 8 * shape.numbers + shape.text);
        let rate = bytes as f64 / time.as_secs_f64();
        println!(
            "| {} ({rows}) | {:.3} | {:.0} | {:.0} | {:.1} | {:.0} | {:.0} | {:.0} | {:.2} | {:.0} |",
            shape.name,
            time.as_secs_f64(),
            time.as_nanos() as f64 / rows as f64,
            median(cores) as f64 / rows as f64,
            bytes as f64 / 1e6,
            rate / 1e6,
            plain as f64 / time.as_secs_f64() / 1e6,
            disk / 1e6,
            rate / disk,
            read.as_secs_f64() * 1e3,
        );
    }
}
