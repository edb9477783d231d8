//! Tests of partitioned tables: each row is written exactly once to the right partition, and complete partitions get a
//! success file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow::array::{Int64Array, RecordBatch, StringArray};
use arrow_schema::{DataType, Field, Schema};
use weir_connector_control::filesystem::directory::Directory;
use weir_connector_control::filesystem::parts;
use weir_connector_kinds::filesystem as kind;
use weir_dataflow::element::Watermark;
use weir_types::ids::{Attempt, BarrierId, ChainId};
use weir_types::output::{CommitMark, END_OF_INPUT, Settlement};
use weir_types::partition::key;
use weir_types::transaction::PreparedTransaction;

use crate::testing::{Table, barrier, batch};

/// Returns a table with the columns `id BIGINT, day STRING`, partitioned by `day`.
fn table(directory: &Path, options: &[(&str, &str)]) -> Table {
    let schema = Schema::new(vec![Field::new("id", DataType::Int64, false), Field::new("day", DataType::Utf8, true)]);
    let mut table = Table::new(kind::KIND, options, schema);
    table.connector.options.insert("path".to_owned(), directory.display().to_string());
    table.connector.options.insert("format".to_owned(), "csv".to_owned());
    table.with_metadata(&[(1, &key(0, "day"))])
}

fn rows(rows: &[(i64, Option<&str>)]) -> RecordBatch {
    let ids: Int64Array = rows.iter().map(|(id, _)| Some(*id)).collect();
    let days: StringArray = rows.iter().map(|(_, day)| *day).collect();
    let fields = vec![Field::new("id", DataType::Int64, false), Field::new("day", DataType::Utf8, true)];
    RecordBatch::try_new(Arc::new(Schema::new(fields)), vec![Arc::new(ids), Arc::new(days)]).unwrap()
}

/// Returns the sorted paths of all non-hidden files under a table.
fn visible(table: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(table.join(&directory)).unwrap() {
            let path = directory.join(entry.unwrap().file_name());
            if path.file_name().unwrap().to_str().unwrap().starts_with('.') {
                continue;
            }
            if table.join(&path).is_dir() { directories.push(path) } else { found.push(path.display().to_string()) }
        }
    }
    found.sort();
    found
}

fn resolve_output(table: &Path, barrier: BarrierId) {
    let commit = Some(CommitMark { writers: Attempt(3).into(), barrier });
    parts::resolve_output(&Directory::local(table), "job0-sink_1__", ChainId(0), &Settlement { commit, below: None })
        .unwrap();
}

#[tokio::test]
async fn rows_are_read_back_from_their_partitions() {
    let directory = tempfile::tempdir().unwrap();
    let table = table(directory.path(), &[]);
    let mut sink = table.sink(3, 0).unwrap();
    let written = rows(&[(1, Some("a/b")), (2, Some("a/b")), (3, None), (4, Some("c"))]);
    sink.write(&batch(written.clone())).unwrap();
    sink.write(&batch(rows(&[(5, Some("c"))]))).unwrap();
    sink.prepare(&barrier(1)).unwrap().await.unwrap();
    assert_eq!(visible(directory.path()), Vec::<String>::new());
    resolve_output(directory.path(), BarrierId(1));
    let files = visible(directory.path());
    let expected = [
        "day=__DEFAULT_PARTITION__/part-job0-sink_1__-3-0-1.csv",
        "day=a%2Fb/part-job0-sink_1__-3-0-0.csv",
        "day=c/part-job0-sink_1__-3-0-2.csv",
    ];
    assert_eq!(files, expected);
    assert_eq!(fs::read_to_string(directory.path().join(&files[2])).unwrap(), "4\n5\n");
    let read = table.read(kind::files(files), 100).await.unwrap();
    let all = rows(&[(3, None), (1, Some("a/b")), (2, Some("a/b")), (4, Some("c")), (5, Some("c"))]);
    assert_eq!(read.rows(&table.schema), all);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3, "nothing is left");
}

#[tokio::test]
async fn a_partition_is_marked_by_the_first_snapshot_after_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let options = [
        ("sink.partition-commit.policy.kind", "success-file"),
        ("sink.partition-commit.trigger", "partition-time"),
        ("sink.partition-commit.delay", "1 d"),
    ];
    let table = table(directory.path(), &options);
    let mut sink = table.sink(3, 0).unwrap();
    let is_marked = |day: &str| directory.path().join(day).join("_SUCCESS").exists();
    const DAY: i64 = 86_400_000;
    sink.write(&batch(rows(&[(1, Some("1970-01-01"))]))).unwrap();
    sink.advance(Watermark(DAY - 1));
    sink.prepare(&barrier(1)).unwrap().await.unwrap();
    resolve_output(directory.path(), BarrierId(1));
    sink.committed(BarrierId(1));
    assert!(!is_marked("day=1970-01-01"));

    sink.write(&batch(rows(&[(2, Some("1970-01-02"))]))).unwrap();
    sink.advance(Watermark(DAY));
    assert!(sink.prepare(&barrier(2)).unwrap().await.unwrap().is_some());
    assert!(!is_marked("day=1970-01-01"), "the snapshot may fail yet");
    resolve_output(directory.path(), BarrierId(2));
    assert!(is_marked("day=1970-01-01") && !is_marked("day=1970-01-02"));

    // The partition becomes complete even though no more rows arrive.
    sink.advance(Watermark::MAX);
    sink.finish().await.unwrap();
    resolve_output(directory.path(), END_OF_INPUT);
    assert!(is_marked("day=1970-01-02"));
    assert!(!directory.path().join(".staged").exists(), "nothing is left");
}

#[tokio::test]
async fn files_are_closed_when_they_are_large_or_old() {
    for limit in [("sink.rolling-policy.file-size", "1"), ("sink.rolling-policy.rollover-interval", "0 ms")] {
        let directory = tempfile::tempdir().unwrap();
        let mut sink = table(directory.path(), &[limit]).sink(3, 0).unwrap();
        for id in 0..3 {
            sink.write(&batch(rows(&[(id, Some("x"))]))).unwrap();
        }
        let prepared = sink.prepare(&barrier(1)).unwrap().await.unwrap().unwrap();
        let handle = r#"{"family":"job0-sink_1__","attempt":3,"subtask":0,"files":3}"#.to_owned();
        assert_eq!(PreparedTransaction::decode_all(&prepared), [PreparedTransaction { barrier: BarrierId(1), handle }]);
        resolve_output(directory.path(), BarrierId(1));
        let files = visible(directory.path());
        let rows: Vec<String> =
            files.iter().map(|file| fs::read_to_string(directory.path().join(file)).unwrap()).collect();
        assert_eq!(rows, ["0\n", "1\n", "2\n"]);
    }
}

#[tokio::test]
async fn more_partitions_than_may_be_open_get_one_file_each() {
    let directory = tempfile::tempdir().unwrap();
    let mut sink = table(directory.path(), &[]).sink(3, 0).unwrap();
    let days: Vec<String> = (0..100).map(|day| day.to_string()).collect();
    for _twice in 0..2 {
        let all: Vec<_> = days.iter().enumerate().map(|(id, day)| (id as i64, Some(day.as_str()))).collect();
        sink.write(&batch(rows(&all))).unwrap();
    }
    sink.finish().await.unwrap();
    resolve_output(directory.path(), END_OF_INPUT);
    let mut lines = 0;
    for file in visible(directory.path()) {
        let day = file.strip_prefix("day=").unwrap().split('/').next().unwrap().to_owned();
        let text = fs::read_to_string(directory.path().join(&file)).unwrap();
        assert!(text.lines().all(|line| line == day), "{file}: {text}");
        lines += text.lines().count();
    }
    assert_eq!(lines, 200);
    assert_eq!(visible(directory.path()).len(), 100);
}

#[tokio::test]
async fn partitions_of_other_writers_are_null_only_where_they_mean_null() {
    let directory = tempfile::tempdir().unwrap();
    let read = async |value: &str, data_type: DataType| {
        let schema = Schema::new(vec![Field::new("id", DataType::Int64, false), Field::new("day", data_type, true)]);
        let table = Table { schema: Arc::new(schema), ..table(directory.path(), &[]) };
        let file = format!("day={value}/data.csv");
        fs::create_dir_all(directory.path().join(&file).parent().unwrap()).unwrap();
        fs::write(directory.path().join(&file), "1\n").unwrap();
        table.read(kind::files([file]), 10).await.map(|read| read.rows(&table.schema)["day"].null_count())
    };
    assert_eq!(read("__HIVE_DEFAULT_PARTITION__", DataType::Utf8).await.unwrap(), 1);
    assert_eq!(read("__HIVE_DEFAULT_PARTITION__", DataType::Int32).await.unwrap(), 1);
    assert_eq!(read("NULL", DataType::Int32).await.unwrap(), 1);
    assert_eq!(read("NULL", DataType::Utf8).await.unwrap(), 0);
    assert_eq!(read("07", DataType::Int32).await.unwrap(), 0);
    let error = read("2026-01-31", DataType::Int32).await.unwrap_err();
    assert!(error.message.ends_with("the partition value '2026-01-31' of column 'day' is not a valid INT"), "{error}");
}
