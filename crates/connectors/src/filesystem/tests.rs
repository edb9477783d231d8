//! Tests that sources read files exactly, from any position, and that sinks publish only complete files, at barriers.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field, Schema};
use flate2::Compression;
use flate2::write::GzEncoder;
use weir_connector_control::Handle as _;
use weir_connector_control::filesystem::commit::PreparedFiles;
use weir_connector_control::filesystem::directory::Directory;
use weir_connector_control::filesystem::{marker, parts};
use weir_connector_kinds::filesystem::{ALLOW_CHANGED_FILES, KIND, is_visible_file, text_ranges};
use weir_connector_kinds::row_group_filter::ROW_GROUP_FILTER;
use weir_dataflow::element::Batch;
use weir_dataflow::source::SourceEvent;
use weir_testkit::object_store::{Fault, ObjectServer};
use weir_types::Code;
use weir_types::ids::{Attempt, BarrierId, ChainId};
use weir_types::output::{CommitMark, END_OF_INPUT, Settlement};
use weir_types::transaction::PreparedTransaction;

use crate::testing::{Table, barrier, batch};

fn table(directory: &Path, options: &[(&str, &str)]) -> Table {
    let schema = Schema::new(vec![Field::new("id", DataType::Int64, false), Field::new("s", DataType::Utf8, true)]);
    let mut table = Table::new(KIND, options, schema);
    table.connector.options.insert("path".to_owned(), directory.display().to_string());
    table
}

fn json_lines(ids: std::ops::Range<i64>) -> String {
    ids.map(|id| format!("{{\"id\":{id},\"s\":\"row {id}\"}}\n")).collect()
}

fn write_gzip(path: &Path, text: &str) {
    let mut encoder = GzEncoder::new(fs::File::create(path).unwrap(), Compression::default());
    // Two gzip members, as `cat a.gz b.gz` produces.
    let (one, other) = text.split_at(text.len() / 2);
    encoder.write_all(one.as_bytes()).unwrap();
    let mut file = encoder.finish().unwrap();
    file.flush().unwrap();
    let mut encoder = GzEncoder::new(file, Compression::default());
    encoder.write_all(other.as_bytes()).unwrap();
    encoder.finish().unwrap();
}

fn ids(rows: &RecordBatch) -> Vec<i64> {
    rows["id"].as_primitive::<Int64Type>().values().to_vec()
}

fn files(names: &[&str]) -> Vec<weir_types::snapshot::SplitPosition> {
    weir_connector_kinds::filesystem::files(names.iter().map(|name| (*name).to_owned()))
}

#[tokio::test]
async fn gzipped_files_are_read_from_every_position() {
    let directory = tempfile::tempdir().unwrap();
    write_gzip(&directory.path().join("a.jsonl.gz"), &json_lines(0..50));
    let table = table(directory.path(), &[("format", "json")]);
    for start in 0..=50 {
        let mut split = files(&["a.jsonl.gz"]);
        split[0].offset = start;
        let read = table.read(split, 7).await.unwrap();
        assert_eq!(ids(&read.rows(&table.schema)), (start as i64..50).collect::<Vec<_>>());
        let expected: Vec<u64> =
            (1..).map(|batch| (start + batch * 7).min(50)).take((50 - start).div_ceil(7) as usize).collect();
        assert_eq!(read.batches.iter().map(|(_, _, next)| *next).collect::<Vec<_>>(), expected);
        assert_eq!(read.finished, [0]);
    }
}

#[tokio::test]
async fn files_are_splits_and_finished_ones_are_not_read_again() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("day=1")).unwrap();
    fs::write(directory.path().join("day=1/a b.json"), json_lines(0..3)).unwrap();
    fs::write(directory.path().join("b.json"), json_lines(3..5)).unwrap();
    fs::write(directory.path().join("empty.json"), "").unwrap();
    let table = table(directory.path(), &[("format", "json")]);
    let mut splits = files(&["day=1/a b.json", "b.json", "empty.json"]);
    let read = table.read(splits.clone(), 100).await.unwrap();
    let found: Vec<_> = read.batches.iter().map(|(split, rows, next)| (*split, ids(rows), *next)).collect();
    assert_eq!(found, [(0, vec![3, 4], 2), (1, vec![0, 1, 2], 3)]);
    assert_eq!(read.finished, [0, 1, 2]);
    splits[0].finished = true;
    let read = table.read(splits, 100).await.unwrap();
    assert_eq!(ids(&read.rows(&table.schema)), [0, 1, 2]);
    assert_eq!(read.finished, [0, 1, 2]);
}

#[tokio::test]
async fn files_report_a_backlog_before_they_are_read() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.json"), json_lines(0..1)).unwrap();
    let mut source = table(directory.path(), &[("format", "json")]).source(files(&["a.json", "b.json"]), 1).unwrap();
    for file in 0..2 {
        let event = source.next().await.unwrap();
        assert!(matches!(event, SourceEvent::Backlog { split, is_empty: false } if split == file), "{event:?}");
    }
    assert!(matches!(source.next().await.unwrap(), SourceEvent::Rows { split: 0, .. }));
}

#[test]
fn slow_file_readers_do_not_block_other_readers() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.json"), json_lines(0..20)).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let table = table(directory.path(), &[("format", "json")]);
        // After their first row, these sources have more data left than fits in the decode queue.
        let mut slow: Vec<_> = (0..9).map(|_| table.source(files(&["a.json"]), 1).unwrap()).collect();
        for source in &mut slow {
            assert!(matches!(source.next().await.unwrap(), SourceEvent::Backlog { split: 0, is_empty: false }));
            let first = tokio::time::timeout(Duration::from_secs(120), source.next()).await;
            let first = first.expect("the file is read").unwrap();
            assert!(matches!(first, SourceEvent::Rows { next_offset: 1, .. }));
        }
        tokio::task::spawn_blocking(|| ()).await.unwrap();
    });
}

#[tokio::test]
async fn csv_headers_are_no_records_and_quoted_line_breaks_no_ends() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.csv");
    fs::write(&path, "id;s\r\n1;\"x\ny\"\r\n\r\n2;\r\n3;NULL").unwrap();
    let mut table = table(
        &path,
        &[
            ("format", "csv"),
            ("csv.field-delimiter", ";"),
            ("csv.ignore-first-line", "true"),
            ("csv.null-literal", "NULL"),
        ],
    );
    table.schema = Arc::new(Schema::new(vec![
        Field::new("file.name", DataType::Utf8, false),
        Field::new("id", DataType::Int64, false),
        Field::new("s", DataType::Utf8, true),
    ]));
    let table = table.with_metadata(&[(0, "file.name")]);
    for start in 0..=3 {
        let mut split = files(&["a.csv"]);
        split[0].offset = start;
        let rows = table.read(split, 2).await.unwrap().rows(&table.schema);
        let expected = RecordBatch::try_new(
            Arc::clone(&table.schema),
            vec![
                Arc::new(StringArray::from(vec!["a.csv"; 3])),
                Arc::new(Int64Array::from(vec![1, 2, 3])),
                Arc::new(StringArray::from(vec![Some("x\ny"), Some(""), None])),
            ],
        )
        .unwrap();
        assert_eq!(rows, expected.slice(start as usize, 3 - start as usize));
    }
}

#[tokio::test]
async fn malformed_records_are_named_by_file_and_line() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.json");
    fs::write(&path, format!("{}\n\n{{\"id\":\"x\"}}\n{}", json_lines(0..2), json_lines(2..4))).unwrap();
    let error = table(directory.path(), &[("format", "json")]).read(files(&["a.json"]), 100).await.unwrap_err();
    assert_eq!(
        (error.code, error.message),
        (Code::MalformedRecord, format!("{}:5 could not be decoded", path.display()))
    );
    let table = table(directory.path(), &[("format", "json"), ("json.ignore-parse-errors", "true")]);
    let read = table.read(files(&["a.json"]), 100).await.unwrap();
    assert_eq!(ids(&read.rows(&table.schema)), [0, 1, 2, 3]);
    assert_eq!(read.batches.last().unwrap().2, 5, "skipped records count for the position");
}

#[tokio::test]
async fn files_that_cannot_be_read_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[("format", "json")]);
    let error = table.read(files(&["gone.json"]), 100).await.unwrap_err();
    assert_eq!(error.code, Code::NotFound);
    assert!(error.message.ends_with("gone.json does not exist"), "{error}");
    let path = directory.path().join("cut.json.gz");
    write_gzip(&path, &json_lines(0..1000));
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..bytes.len() - 20]).unwrap();
    let error = table.read(files(&["cut.json.gz"]), 10).await.unwrap_err();
    assert_eq!(error.code, Code::Io);
    assert!(error.message.contains("cut.json.gz: could not read line"), "{error}");
}

#[tokio::test]
async fn a_monitoring_source_skips_a_file_deleted_before_it_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[("format", "json"), ("source.monitor-interval", "1 s")]);
    let error = table.read(files(&["gone.json"]), 100).await.unwrap_err();
    assert_eq!(error.code, Code::Unavailable, "it may not be mounted: {error}");
    fs::write(directory.path().join("there.json"), json_lines(0..2)).unwrap();
    let mut splits = files(&["gone.json", "there.json"]);
    let read = table.read(splits.clone(), 100).await.unwrap();
    assert_eq!((ids(&read.rows(&table.schema)), read.finished), (vec![0, 1], vec![0, 1]));
    splits[0].offset = 1;
    assert_eq!(table.read(splits, 100).await.unwrap_err().code, Code::NotFound, "a part of it was read");
}

fn rows(ids: std::ops::Range<i64>) -> RecordBatch {
    let texts: StringArray = ids.clone().map(|id| (id % 3 != 0).then(|| format!("row {id}"))).collect();
    RecordBatch::try_from_iter_with_nullable(vec![
        ("id", Arc::new(ids.collect::<Int64Array>()) as ArrayRef, false),
        ("s", Arc::new(texts), true),
    ])
    .unwrap()
}

fn visible(directory: &Path) -> Vec<String> {
    let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| is_visible_file(name)).collect();
    names.sort();
    names
}

/// Commits and aborts output, as the JobManager does when a snapshot completes or before an attempt begins.
fn resolve_output(directory: &Path, commit: (u32, BarrierId), below: Option<u32>) {
    let commit = Some(CommitMark { writers: Attempt(commit.0).into(), barrier: commit.1 });
    let settlement = Settlement { commit, below: below.map(|below| Attempt(below).into()) };
    parts::resolve_output(&Directory::local(directory), "job0-sink_1__", ChainId(0), &settlement).unwrap();
}

#[tokio::test]
async fn nothing_is_written_to_a_directory_that_the_jobmanager_does_not_see() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    let mut table = table(&path, &[("format", "json")]);
    table.has_marker = true;
    let refused = table.sink(3, 1).unwrap().ready().await.unwrap_err();
    assert_eq!(refused.code, Code::FailedPrecondition);
    assert!(!path.exists(), "it is somebody else's");
    marker::put(&Directory::local(&path), "job0-sink_1__", Attempt(3)).unwrap();
    table.sink(3, 1).unwrap().ready().await.unwrap();
    assert!(table.sink(4, 1).unwrap().ready().await.is_err(), "that of an older attempt");
}

const MESSAGE: &str = "syntax = \"proto3\"; message R { int64 id = 1; optional string s = 2; }";

#[tokio::test]
async fn binary_files_resume_from_every_reported_position() {
    let protobuf = [("protobuf.schema", MESSAGE), ("protobuf.message-class-name", "R")];
    for (format, options) in [("avro", &[("avro.codec", "deflate")][..]), ("protobuf", &protobuf)] {
        let directory = tempfile::tempdir().unwrap();
        let table = table(directory.path(), &[&[("format", format)], options].concat());
        let mut sink = table.sink(1, 1).unwrap();
        // More rows than fit in one Avro block.
        for start in (0..20_000).step_by(1000) {
            sink.write(&batch(rows(start..start + 1000))).unwrap();
            sink.ready().await.unwrap();
        }
        sink.finish().await.unwrap();
        resolve_output(directory.path(), (1, END_OF_INPUT), Some(2));
        let [file] = visible(directory.path()).try_into().unwrap();
        let all = table.read(files(&[&file]), 3000).await.unwrap();
        assert_eq!(all.rows(&table.schema), rows(0..20_000), "{format}");
        assert!(all.batches.len() > 2, "{format}");
        let mut read = 0;
        for (_, batch, next) in &all.batches {
            read += batch.num_rows() as i64;
            let mut split = files(&[&file]);
            split[0].offset = *next;
            let rest = table.read(split, 3000).await.unwrap();
            assert_eq!(ids(&rest.rows(&table.schema)), (read..20_000).collect::<Vec<_>>(), "{format} from {next}");
        }
    }
}

#[tokio::test]
async fn a_container_may_be_read_in_parts() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[("format", "avro"), ("avro.codec", "null")]);
    let mut sink = table.sink(1, 1).unwrap();
    sink.write(&batch(rows(0..20_000))).unwrap();
    sink.finish().await.unwrap();
    resolve_output(directory.path(), (1, END_OF_INPUT), Some(2));
    let [file] = visible(directory.path()).try_into().unwrap();
    let length = fs::metadata(directory.path().join(&file)).unwrap().len();
    let mut found = Vec::new();
    for part in 0..7 {
        let mut split = files(&[&file]);
        (split[0].offset, split[0].end) = (part * length / 7, Some((part + 1) * length / 7));
        found.extend(ids(&table.read(split, 1000).await.unwrap().rows(&table.schema)));
    }
    assert_eq!(found, (0..20_000).collect::<Vec<_>>());
}

#[tokio::test]
async fn raw_format_reads_every_line_as_a_string_including_empty_lines() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.log"), "GET /\n\n{\"x\"\r\n").unwrap();
    let mut table = table(directory.path(), &[("format", "raw")]);
    table.schema = Arc::new(Schema::new(vec![Field::new("line", DataType::Utf8, true)]));
    let read = table.read(files(&["a.log"]), 10).await.unwrap().rows(&table.schema);
    assert_eq!(read["line"].as_string::<i32>().iter().flatten().collect::<Vec<_>>(), ["GET /", "", "{\"x\""]);
}

#[tokio::test]
async fn part_files_are_hidden_until_they_are_committed_and_hold_what_came_before_the_barrier() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    let table = table(&path, &[("format", "json")]);
    let mut sink = table.sink(3, 1).unwrap();
    sink.write(&batch(rows(0..2))).unwrap();
    sink.write(&batch(rows(2..3))).unwrap();
    let prepared = sink.prepare(&barrier(1)).unwrap();
    sink.write(&batch(rows(3..5))).unwrap();
    let names = ["part-job0-sink_1__-3-1-0.json", "part-job0-sink_1__-3-1-1.json"];
    // The barrier and the number of files of each uncommitted transaction.
    let listed = |prepared: Option<Vec<u8>>| -> Vec<(u64, usize)> {
        let transactions = PreparedTransaction::decode_all(&prepared.unwrap());
        transactions.iter().map(|listed| (listed.barrier.0, PreparedFiles::decode(listed).unwrap().files)).collect()
    };
    assert_eq!(listed(prepared.await.unwrap()), [(1, 1)]);
    assert_eq!(visible(&path), Vec::<String>::new());
    resolve_output(&path, (3, BarrierId(1)), None);
    sink.committed(BarrierId(1));
    assert_eq!(visible(&path), names[..1]);
    // Rows written after a barrier belong to the next snapshot. If that snapshot is aborted, the following one commits
    // them.
    assert!(sink.prepare(&barrier(2)).unwrap().await.unwrap().is_some());
    assert_eq!(listed(sink.prepare(&barrier(3)).unwrap().await.unwrap()), [(2, 1)]);
    assert_eq!(visible(&path), names[..1]);
    resolve_output(&path, (3, BarrierId(3)), None);
    sink.committed(BarrierId(3));
    // No file is created if nothing was written between two barriers.
    assert_eq!(sink.prepare(&barrier(4)).unwrap().await.unwrap(), None);
    assert_eq!(visible(&path), names);
    assert_eq!(
        fs::read_to_string(path.join(names[0])).unwrap(),
        "{\"id\":0,\"s\":null}\n{\"id\":1,\"s\":\"row 1\"}\n{\"id\":2,\"s\":\"row 2\"}\n"
    );
    sink.write(&batch(rows(5..6))).unwrap();
    sink.finish().await.unwrap();
    resolve_output(&path, (3, END_OF_INPUT), Some(4));
    let all = visible(&path);
    let read = table.read(files(&all.iter().map(String::as_str).collect::<Vec<_>>()), 100).await.unwrap();
    assert_eq!(read.rows(&table.schema), rows(0..6));
    assert_eq!(fs::read_dir(&path).unwrap().count(), 3, "nothing is left");
}

#[tokio::test]
async fn a_rollback_removes_uncommitted_files_and_fences_the_replaced_writer() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[("format", "csv")]);
    let mut old = table.sink(3, 0).unwrap();
    for number in 1..=2_i64 {
        old.write(&batch(rows(number..number + 1))).unwrap();
        old.prepare(&barrier(number as u64)).unwrap().await.unwrap();
    }
    resolve_output(directory.path(), (3, BarrierId(1)), Some(4));
    let mut new = table.sink(4, 0).unwrap();
    new.write(&batch(rows(2..3))).unwrap();
    new.prepare(&barrier(3)).unwrap().await.unwrap();
    // The old sink does not know that it was replaced.
    old.write(&batch(rows(2..3))).unwrap();
    old.prepare(&barrier(3)).unwrap().await.unwrap();
    resolve_output(directory.path(), (4, BarrierId(3)), None);
    let names = visible(directory.path());
    assert_eq!(names, ["part-job0-sink_1__-3-0-0.csv", "part-job0-sink_1__-4-0-0.csv"]);
    let text: String = names.iter().map(|name| fs::read_to_string(directory.path().join(name)).unwrap()).collect();
    assert_eq!(text, "1,row 1\n2,row 2\n");
}

#[tokio::test]
async fn an_append_only_sink_rejects_updates() {
    let directory = tempfile::tempdir().unwrap();
    let mut sink = table(directory.path(), &[("format", "json")]).sink(1, 0).unwrap();
    let update = Batch { rows: rows(0..2), ops: Some(ScalarBuffer::from(vec![0_u8, 2])) };
    assert_eq!(sink.write(&update).unwrap_err().code, Code::Unsupported);
}

#[tokio::test]
async fn a_directory_that_cannot_be_made_fails_the_sink() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let mut sink = table(&file.join("out"), &[("format", "json")]).sink(1, 0).unwrap();
    sink.write(&batch(rows(0..1))).unwrap();
    let error = sink.finish().await.unwrap_err();
    assert!(error.message.starts_with("cannot create the directory in "), "{error}");
    assert_eq!(sink.write(&batch(rows(0..1))).unwrap_err(), error);
}

#[tokio::test]
async fn the_checks_of_change_events_remember_the_rows_of_earlier_files() {
    let directory = tempfile::tempdir().unwrap();
    let event = |row: &str| format!("{{\"before\":null,\"after\":{row},\"op\":\"c\"}}\n");
    fs::write(directory.path().join("1.json"), event(r#"{"id":1}"#)).unwrap();
    let update = r#"{"before":{"id":1,"s":"a"},"after":{"id":1,"s":"b"},"op":"u"}"#;
    fs::write(directory.path().join("2.json"), update).unwrap();
    let table = table(directory.path(), &[("format", "debezium-json")]);
    let mut source = table.source(files(&["1.json", "2.json"]), 10).unwrap();
    while !matches!(source.next().await.unwrap(), SourceEvent::End) {}
    let warnings = source.warnings().unwrap().current();
    assert_eq!(warnings.len(), 1, "the retracted value was never added: {warnings:?}");
    assert!(warnings[0].detail.as_ref().unwrap().contains("2.json"), "{warnings:?}");
}

#[tokio::test]
async fn the_ranges_of_a_text_file_resume_at_their_own_positions() {
    let directory = tempfile::tempdir().unwrap();
    let text = "id,s\n0,\"\n7,\"\n1,\"\n7,\"\n2,\"\n7,\"\n3,\"\n7,\"\n";
    fs::write(directory.path().join("a"), text).unwrap();
    let table = table(directory.path(), &[("format", "csv"), ("csv.ignore-first-line", "true")]);
    let mut splits = text_ranges(&files(&["a"])[0], text.len() as u64, 2);
    assert_eq!(ids(&table.read(splits.clone(), 9).await.unwrap().rows(&table.schema)), [0, 1, 2, 3]);
    splits.iter_mut().for_each(|split| split.offset = 1);
    assert_eq!(ids(&table.read(splits, 9).await.unwrap().rows(&table.schema)), [1, 3]);
}

#[tokio::test]
async fn positions_in_a_parquet_file_include_the_skipped_row_groups() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[("format", "parquet"), (ROW_GROUP_FILTER.key(), "0:0:9")]);
    let file = fs::File::create(directory.path().join("a")).unwrap();
    let mut writer = parquet::arrow::ArrowWriter::try_new(file, rows(0..0).schema(), None).unwrap();
    for first in [50, 2, 60, 6, 70] {
        writer.write(&rows(first..first + 2)).unwrap();
        writer.flush().unwrap();
    }
    writer.close().unwrap();
    for start in 0..=10 {
        let mut split = files(&["a"]);
        split[0].offset = start;
        let read = table.read(split, 1).await.unwrap();
        let found: Vec<_> = read.batches.iter().map(|(_, rows, next)| (ids(rows)[0] as u64, *next)).collect();
        let expected = [2, 3, 6, 7].into_iter().filter(|id| *id >= start).map(|id| (id, id + 1));
        assert_eq!(found, expected.collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_rollback_aborts_the_upload_of_a_replaced_writer_and_keeps_all_of_a_prepared_file() {
    if !ObjectServer::is_installed(&["minio"]) {
        return;
    }
    let server = ObjectServer::minio().unwrap();
    let table = table(server.url("out").as_ref(), &[server.settings(), vec![("format", "csv")]].concat());
    let directory = Directory::of(&table.connector).unwrap();
    let texts = Arc::new(StringArray::from(vec!["x".repeat(1 << 20); 9]));
    let large = RecordBatch::try_new(Arc::clone(&table.schema), vec![Arc::clone(&rows(0..9)["id"]), texts]).unwrap();
    let mut sink = table.sink(1, 0).unwrap();
    sink.write(&batch(large.clone())).unwrap();
    sink.prepare(&barrier(1)).unwrap().await.unwrap();
    drop(sink);
    let mut replaced = directory.storage.create(&directory.file(".part-job0-sink_1__-1-0-1.csv.inprogress")).unwrap();
    server.proxy().inject("PUT", "partNumber", Fault::Status(403), usize::MAX);
    replaced.write_all(&vec![0; 9 << 20]).unwrap();
    assert_eq!(server.unfinished_uploads().unwrap(), 1);

    let commit = Some(CommitMark { writers: Attempt(1).into(), barrier: BarrierId(1) });
    let settlement = Settlement { commit, below: Some(Attempt(2).into()) };
    parts::resolve_output(&directory, "job0-sink_1__", ChainId(0), &settlement).unwrap();
    assert_eq!(server.unfinished_uploads().unwrap(), 0);
    assert_eq!(server.keys("").unwrap(), ["out/part-job0-sink_1__-1-0-0.csv"]);
    let listings = server.proxy().requests().into_iter().filter(|request| request.contains("list-type"));
    listings.for_each(|request| assert!(request.contains("prefix=out%2F."), "committed files are listed: {request}"));
    assert!(table.read(files(&["part-job0-sink_1__-1-0-0.csv"]), 9).await.unwrap().rows(&table.schema) == large);
}

#[tokio::test]
async fn a_source_resumes_in_a_changed_file_only_if_the_table_allows_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.csv").display().to_string();
    fs::write(&path, "1\n2\n3\n").unwrap();
    for (offset, allows, expected) in [(0, "false", Ok(3)), (1, "false", Err(Code::NotFound)), (1, "true", Ok(2))] {
        let options = [("path", path.as_str()), ("format", "csv"), (ALLOW_CHANGED_FILES, allows)];
        let table = Table::new(KIND, &options, Schema::new(vec![Field::new("n", DataType::Int64, true)]));
        let mut splits = weir_connector_kinds::filesystem::files(["a.csv".to_owned()]);
        splits[0].offset = offset;
        // The version of an empty file from 1970.
        splits[0].context.state = weir_types::split_state::SplitState::from_wire(&[0; 16]);
        let read = table.read(splits, 100).await.map_err(|error| error.code);
        assert_eq!(read.map(|read| read.rows(&table.schema).num_rows()), expected);
    }
}
