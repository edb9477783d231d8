//! Benchmarks the connector's reading of files in each format, and its writing of JSON. The baselines are the readers
//! of `arrow-avro` and `parquet`, and the writer of `arrow-json`.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, BufWriter};
use std::path::Path;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray,
};
use arrow::json::LineDelimitedWriter;
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use tokio::runtime::Runtime;
use weir_connector_kinds::filesystem::{KIND, files};
use weir_connectors::Connectors;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::element::Batch;
use weir_dataflow::read_schedule::ReadSchedule;
use weir_dataflow::sink::SinkContext;
use weir_dataflow::source::{SourceContext, SourceEvent};
use weir_types::debloat::DebloatTarget;
use weir_types::graph::{ConnectorSpec, SinkSpec, SourceSpec};
use weir_types::ids::JobId;
use weir_types::store::StoreAddress;

const ROWS: i64 = 100_000;
const BUFFER_BYTES: usize = 256 << 10;
const MESSAGE: &str = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message Bid {
    int64 auction = 1; int64 bidder = 2; double price = 3; string channel = 4; string url = 5; google.protobuf.Timestamp at = 6; bool is_last = 7; }"#;

/// Something like the bids of Nexmark.
fn rows() -> RecordBatch {
    let columns: Vec<(&str, ArrayRef)> = vec![
        ("auction", Arc::new((0..ROWS).map(|row| 1000 + row % 997).collect::<Int64Array>())),
        ("bidder", Arc::new((0..ROWS).map(|row| 100_000 + row * 7919 % 10_007).collect::<Int64Array>())),
        ("price", Arc::new((0..ROWS).map(|row| row as f64 / 8.0).collect::<Float64Array>())),
        (
            "channel",
            Arc::new(
                (0..ROWS).map(|row| Some(["Google", "Apple", "Baidu"][row as usize % 3])).collect::<StringArray>(),
            ),
        ),
        (
            "url",
            Arc::new(
                (0..ROWS)
                    .map(|row| Some(format!("https://www.nexmark.com/item.htm?query=1&id={row}")))
                    .collect::<StringArray>(),
            ),
        ),
        ("at", Arc::new((0..ROWS).map(|row| Some(1_769_853_600_000 + row)).collect::<TimestampMillisecondArray>())),
        ("is_last", Arc::new((0..ROWS).map(|row| Some(row % 10 == 0)).collect::<BooleanArray>())),
    ];
    RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|(name, column)| (name, column, true))).unwrap()
}

fn connector(directory: &Path, options: &[(&str, &str)]) -> ConnectorSpec {
    let mut options: BTreeMap<String, String> =
        options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    options.insert("path".to_owned(), directory.display().to_string());
    ConnectorSpec { kind: KIND, options }
}

fn batches(rows: &RecordBatch) -> impl Iterator<Item = RecordBatch> {
    (0..rows.num_rows()).step_by(1000).map(|start| rows.slice(start, 1000))
}

/// Writes a file and returns its name.
async fn write(connector: ConnectorSpec, directory: &Path, rows: RecordBatch) -> String {
    let context = SinkContext {
        spec: SinkSpec {
            table: "bids".to_owned(),
            connector,
            metadata: BTreeMap::new(),
            primary_key: Vec::new(),
            ignores_update_before: false,
            lineage: Default::default(),
        },
        schema: rows.schema(),
        io: tokio::runtime::Handle::current(),
        store_address: StoreAddress::default(),
        job: JobId::new("job").unwrap(),
        uid: "sink".to_owned(),
        subtask: 0,
        parallelism: 1,
        attempt: 1,
        replaces_all: true,
        has_marker: false,
        rejections: None,
        peers: Vec::new(),
        lease: Default::default(),
        obsolete_rows: Default::default(),
        position: Default::default(),
        warnings: Default::default(),
        has_checkpoints: true,
        retractions: Default::default(),
        is_append_only: false,
        debloat: DebloatTarget::OFF,
    };
    let mut sink = Connectors.sink(context).unwrap();
    sink.ready().await.unwrap();
    batches(&rows).for_each(|rows| sink.write(&Batch::inserts(rows)).unwrap());
    sink.finish().await.unwrap();
    // The file stays hidden until it is committed.
    let written =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).find(|path| path.is_file()).unwrap();
    fs::rename(written, directory.join("bids")).unwrap();
    "bids".to_owned()
}

async fn read(connector: ConnectorSpec, file: &str, schema: &RecordBatch) -> usize {
    let spec = SourceSpec {
        table: "bids".to_owned(),
        connector,
        scan_schema: schema.schema(),
        metadata: BTreeMap::new(),
        split_filter: None,
        calls: Vec::new(),
        pushed_filters: Vec::new(),
        calc: None,
        watermark: None,
    };
    let context = SourceContext {
        spec,
        splits: files([file.to_owned()]),
        batch_size: weir_dataflow::batch_size::BatchSize::fixed(8192),
        schedule: ReadSchedule::default(),
        needs: Default::default(),
        io: tokio::runtime::Handle::current(),
        store_address: StoreAddress::default(),
        name: "bench".to_owned(),
    };
    let mut source = Connectors.source(context).unwrap();
    let mut count = 0;
    loop {
        match source.next().await.unwrap() {
            SourceEvent::Rows { rows, .. } => count += rows.num_rows(),
            SourceEvent::End => return count,
            _ => {}
        }
    }
}

fn reading(criterion: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let rows = rows();
    let mut group = criterion.benchmark_group("formats");
    group.throughput(Throughput::Elements(ROWS as u64)).sample_size(10);
    let protobuf = [("protobuf.schema", MESSAGE), ("protobuf.message-class-name", "Bid")];
    for (format, options) in [
        ("json", &[][..]),
        ("csv", &[]),
        ("avro", &[("avro.codec", "null")]),
        ("parquet", &[]),
        ("protobuf", &protobuf),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let connector = connector(directory.path(), &[&[("format", format)], options].concat());
        let file = runtime.block_on(write(connector.clone(), directory.path(), rows.clone()));
        group.bench_function(BenchmarkId::new("read", format), |bencher| {
            bencher.iter(|| assert_eq!(runtime.block_on(read(connector.clone(), &file, &rows)), ROWS as usize));
        });
        if format == "avro" {
            group.bench_function("read/arrow-avro", |bencher| {
                bencher.iter(|| {
                    let file =
                        BufReader::with_capacity(BUFFER_BYTES, File::open(directory.path().join(&file)).unwrap());
                    let reader = arrow_avro::reader::ReaderBuilder::new().with_batch_size(8192).build(file).unwrap();
                    assert_eq!(reader.map(|batch| batch.unwrap().num_rows()).sum::<usize>(), ROWS as usize);
                });
            });
        }
        if format == "parquet" {
            group.bench_function("read/parquet-crate", |bencher| {
                bencher.iter(|| {
                    let file = File::open(directory.path().join(&file)).unwrap();
                    let reader = ParquetRecordBatchReader::try_new(file, 8192).unwrap();
                    assert_eq!(reader.map(|batch| batch.unwrap().num_rows()).sum::<usize>(), ROWS as usize);
                });
            });
        }
    }
    group.finish();
}

/// Both make the file durable.
fn writing(criterion: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let rows = rows();
    let mut group = criterion.benchmark_group("formats");
    group.throughput(Throughput::Elements(ROWS as u64)).sample_size(10);
    let own = |path: &Path| {
        runtime.block_on(write(connector(path, &[("format", "json")]), path, rows.clone()));
    };
    let theirs = |path: &Path| {
        let file = BufWriter::with_capacity(BUFFER_BYTES, File::create(path.join("bids")).unwrap());
        let mut writer = LineDelimitedWriter::new(file);
        batches(&rows).for_each(|rows| writer.write(&rows).unwrap());
        writer.into_inner().into_inner().unwrap().sync_all().unwrap();
    };
    for (name, write) in [("write/json", &own as &dyn Fn(&Path)), ("write/arrow-json", &theirs)] {
        group.bench_function(name, |bencher| {
            let directory = || tempfile::tempdir().unwrap();
            bencher.iter_batched_ref(directory, |directory| write(directory.path()), BatchSize::PerIteration);
        });
    }
    group.finish();
}

criterion_group!(benches, reading, writing);
criterion_main!(benches);
