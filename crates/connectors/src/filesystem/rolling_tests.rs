//! Tests of part files that continue across checkpoints: each row becomes visible exactly once, in a finished file.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{AsArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field, Schema};
use weir_connector_control::Handle as _;
use weir_connector_control::filesystem::commit::PreparedFiles;
use weir_connector_control::filesystem::directory::Directory;
use weir_connector_control::filesystem::{parts, segments};
use weir_connector_kinds::filesystem as kind;
use weir_dataflow::element::Watermark;
use weir_dataflow::sink::Sink;
use weir_storage::Storage;
use weir_types::Code;
use weir_types::ids::{Attempt, BarrierId, ChainId};
use weir_types::output::{CommitMark, END_OF_INPUT, Settlement};
use weir_types::partition::key;
use weir_types::snapshot::{Barrier, SnapshotKind};
use weir_types::transaction::PreparedTransaction;

use crate::testing::{Table, barrier, batch};

const FAMILY: &str = "job0-sink_1__";
const ROLLOVER: (&str, &str) = ("sink.rolling-policy.rollover-interval", "1 h");
const CSV: (&str, &str) = ("format", "csv");

fn table(directory: &Path, options: &[(&str, &str)]) -> Table {
    let schema = Schema::new(vec![Field::new("id", DataType::Int64, false), Field::new("day", DataType::Utf8, true)]);
    let mut table = Table::new(kind::KIND, options, schema);
    table.connector.options.insert("path".to_owned(), directory.display().to_string());
    table
}

fn write(table: &Table, sink: &mut dyn Sink, ids: Range<i64>) {
    let days = StringArray::from_iter_values(ids.clone().map(|_| "1970-01-01"));
    let columns = vec![Arc::new(Int64Array::from_iter_values(ids)) as _, Arc::new(days) as _];
    sink.write(&batch(RecordBatch::try_new(Arc::clone(&table.schema), columns).unwrap())).unwrap();
}

/// Commits the output of `attempt` up to a barrier, and aborts the rest of it if a new attempt follows.
fn settle(table: &Table, attempt: u32, barrier: BarrierId, next_attempt: Option<u32>) {
    let commit = Some(CommitMark { writers: Attempt(attempt).into(), barrier });
    let settlement = Settlement { commit, below: next_attempt.map(|attempt| Attempt(attempt).into()) };
    parts::resolve_output(&Directory::of(&table.connector).unwrap(), FAMILY, ChainId(0), &settlement).unwrap();
}

/// Completes a checkpoint, and returns the sink's handle.
async fn checkpoint(table: &Table, sink: &mut dyn Sink, attempt: u32, id: u64) -> Option<PreparedFiles> {
    let prepared = sink.prepare(&barrier(id)).unwrap().await.unwrap();
    settle(table, attempt, BarrierId(id), None);
    sink.committed(BarrierId(id));
    PreparedFiles::decode(PreparedTransaction::decode_all(&prepared?).last()?)
}

fn all_files(directory: &Path) -> Vec<String> {
    Storage::local().list_recursive(&directory.into()).unwrap().into_iter().map(|file| file.name).collect()
}

/// Returns the ids in each visible file, in the order in which a source reads the files.
async fn visible_ids(table: &Table, directory: &Path) -> Vec<Vec<i64>> {
    let mut ids = Vec::new();
    for split in kind::files(all_files(directory).into_iter().filter(|name| kind::is_visible_file(name))) {
        let rows = table.read(vec![split], 100).await.unwrap().rows(&table.schema);
        ids.push(rows["id"].as_primitive::<Int64Type>().values().to_vec());
    }
    ids
}

#[tokio::test]
async fn every_format_continues_a_file_across_checkpoints_and_failures() {
    let header = ("csv.ignore-first-line", "true");
    for format in [&[CSV, header][..], &[("format", "json")], &[("format", "avro")], &[("format", "parquet")]] {
        let directory = tempfile::tempdir().unwrap();
        let table = table(directory.path(), &[format, &[ROLLOVER]].concat());
        let mut sink = table.sink(1, 0).unwrap();
        for id in 1..=3 {
            write(&table, &mut *sink, id - 1..id);
            let handle = checkpoint(&table, &mut *sink, 1, id as u64).await.unwrap();
            assert_eq!(handle.segments.unwrap().get(), id as usize);
        }
        // The savepoint merges the file, but fails together with its attempt.
        write(&table, &mut *sink, 3..4);
        sink.prepare(&Barrier { kind: SnapshotKind::Savepoint, ..barrier(4) }).unwrap().await.unwrap();
        drop(sink);
        settle(&table, 1, BarrierId(3), Some(2));
        assert!(visible_ids(&table, directory.path()).await.is_empty());

        let mut sink = table.sink(2, 0).unwrap();
        write(&table, &mut *sink, 3..4);
        checkpoint(&table, &mut *sink, 2, 5).await;
        assert_eq!(visible_ids(&table, directory.path()).await, [[0, 1, 2]]);
        // This checkpoint fails, so its segment is still uncommitted when it is merged.
        write(&table, &mut *sink, 4..5);
        sink.prepare(&barrier(6)).unwrap().await.unwrap();
        write(&table, &mut *sink, 5..6);
        sink.finish().await.unwrap();
        for _retry in 0..2 {
            settle(&table, 2, END_OF_INPUT, Some(3));
            assert_eq!(visible_ids(&table, directory.path()).await, [[0, 1, 2], [3, 4, 5]], "{format:?}");
            assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 2, "no hidden file is left");
        }
    }
}

#[tokio::test]
async fn the_size_limit_includes_the_rows_of_earlier_checkpoints() {
    let directory = tempfile::tempdir().unwrap();
    // Each line has 13 bytes.
    let table = table(directory.path(), &[CSV, ROLLOVER, ("sink.rolling-policy.file-size", "39")]);
    let mut sink = table.sink(1, 0).unwrap();
    for id in 0..7 {
        write(&table, &mut *sink, id..id + 1);
        checkpoint(&table, &mut *sink, 1, id as u64 + 1).await;
    }
    assert_eq!(visible_ids(&table, directory.path()).await, [[0, 1, 2], [3, 4, 5]]);
    assert!(checkpoint(&table, &mut *sink, 1, 8).await.unwrap().is_idle);
}

#[tokio::test]
async fn each_inherited_segment_has_one_heir_after_a_rescale_or_a_change_of_format() {
    let directory = tempfile::tempdir().unwrap();
    let old = table(directory.path(), &[("format", "parquet"), ROLLOVER]);
    for subtask in 0..3 {
        let mut sink = old.sink(1, subtask).unwrap();
        for step in 0..2 {
            let id = i64::from(subtask) * 2 + step;
            write(&old, &mut *sink, id..id + 1);
            checkpoint(&old, &mut *sink, 1, step as u64 + 1).await;
        }
    }
    // Two subtasks follow, without a rolling policy. The second cannot decode Parquet, so it copies its segments.
    for (subtask, format) in [(0, "parquet"), (1, "csv")] {
        let new = table(directory.path(), &[("format", format)]);
        checkpoint(&new, &mut *new.sink(2, subtask).unwrap(), 2, 3).await;
    }
    assert_eq!(visible_ids(&old, directory.path()).await, [vec![0, 1], vec![4, 5], vec![2], vec![3]]);
    assert_eq!(all_files(directory.path()).len(), 4);
}

#[tokio::test]
async fn a_partition_is_rolled_before_it_is_marked_complete() {
    const DAY_MS: i64 = 86_400_000;
    let directory = tempfile::tempdir().unwrap();
    let options = [
        CSV,
        ROLLOVER,
        ("sink.partition-commit.policy.kind", "success-file"),
        ("sink.partition-commit.trigger", "partition-time"),
        ("sink.partition-commit.delay", "1 d"),
    ];
    let table = table(directory.path(), &options).with_metadata(&[(1, &key(0, "day"))]);
    let mut sink = table.sink(1, 0).unwrap();
    sink.advance(Watermark(DAY_MS - 1));
    for id in 0..2 {
        write(&table, &mut *sink, id..id + 1);
        checkpoint(&table, &mut *sink, 1, id as u64 + 1).await;
    }
    let idle = checkpoint(&table, &mut *sink, 1, 3).await.unwrap();
    assert_eq!((idle.is_idle, idle.clock_ms), (true, Some(DAY_MS - 1)));
    assert!(!directory.path().join("day=1970-01-01").exists());
    sink.advance(Watermark(DAY_MS));
    checkpoint(&table, &mut *sink, 1, 4).await;
    let files = all_files(directory.path());
    assert_eq!(files, ["day=1970-01-01/_SUCCESS", "day=1970-01-01/part-job0-sink_1__-1-0-2.csv"]);
    assert_eq!(std::fs::read_to_string(directory.path().join(&files[1])).unwrap(), "0\n1\n");
}

#[tokio::test]
async fn a_segment_that_another_job_has_published_is_not_merged() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[CSV, ROLLOVER]);
    let mut sink = table.sink(1, 0).unwrap();
    for id in 0..2 {
        write(&table, &mut *sink, id..id + 1);
        checkpoint(&table, &mut *sink, 1, id as u64 + 1).await;
    }
    let first = segments::committed(&Directory::of(&table.connector).unwrap(), FAMILY).unwrap().remove(0);
    std::fs::rename(directory.path().join(first.path()), directory.path().join(first.part.to_string())).unwrap();
    sink.finish().await.unwrap();
    settle(&table, 1, END_OF_INPUT, Some(2));
    assert_eq!(visible_ids(&table, directory.path()).await, [[0], [1]]);
}

#[tokio::test]
async fn a_deleted_segment_fails_the_job() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[CSV, ROLLOVER]);
    let mut sink = table.sink(1, 0).unwrap();
    write(&table, &mut *sink, 0..1);
    checkpoint(&table, &mut *sink, 1, 1).await;
    std::fs::remove_dir_all(directory.path().join(segments::root(FAMILY))).unwrap();
    let error = sink.finish().await.unwrap_err();
    assert_eq!(error.code, Code::NotFound);
    assert!(error.message.starts_with("committed rows were deleted"), "{error}");
}
