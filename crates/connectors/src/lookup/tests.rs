//! Tests of lookup tables, opened as the lookup joins of planned scripts open them.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use weir_dataflow::ConnectorFactory;
use weir_dataflow::lookup::{Change, Changes, LookupContext, Table};
use weir_dataflow::memory::MemoryBudget;
use weir_dataflow::warnings::SourceWarnings;
use weir_sql::{PlanContext, plan};
use weir_types::graph::{LookupJoinSpec, OperatorSpec};
use weir_types::store::StoreAddress;
use weir_types::stream::StreamName;

use crate::Connectors;
use crate::stream_store::tests::TestStore;

/// Plans a lookup by `twice` in the table `t (k BIGINT, v STRING, twice AS k * 2)`, restricted to rows whose `v` is not
/// `'x'`.
fn spec(options: &str) -> LookupJoinSpec {
    let script = format!(
        "CREATE TABLE s (id BIGINT, p AS PROCTIME()) WITH ('connector' = 'filesystem', 'path' = '/s', 'format' = 'json');
        CREATE TABLE t (k BIGINT, v STRING, twice AS k * 2) WITH ({options});
        CREATE TABLE out (id BIGINT, v STRING) WITH ('connector' = 'print');
        INSERT INTO out SELECT id, v FROM s JOIN t FOR SYSTEM_TIME AS OF s.p ON s.id = t.twice AND t.v <> 'x';"
    );
    let graph = plan(&script, &PlanContext::default()).unwrap().graph.unwrap();
    let specs = graph.operators.into_iter().find_map(|operator| match operator.spec {
        OperatorSpec::LookupJoin(spec) => Some(*spec),
        _ => None,
    });
    specs.unwrap()
}

fn open(spec: LookupJoinSpec, store_address: &str) -> Changes {
    open_with_warnings(spec, store_address, SourceWarnings::default())
}

fn open_with_warnings(spec: LookupJoinSpec, store_address: &str, warnings: SourceWarnings) -> Changes {
    let io = tokio::runtime::Handle::current();
    let store_address = StoreAddress { address: store_address.to_owned(), ..StoreAddress::default() };
    let space = MemoryBudget::unlimited().lookup_space("LookupJoin");
    let context = LookupContext { spec, io, store_address, name: "test".to_owned(), warnings, space };
    Connectors.lookup(context).unwrap()
}

async fn read(changes: &mut Changes) -> Box<Table> {
    match changes.recv().await.unwrap().unwrap() {
        Change::Read(table) => table,
        Change::Added(rows) => panic!("{rows:?}"),
    }
}

fn rows(range: std::ops::Range<i64>, value: &str) -> String {
    range.map(|key| format!("{{\"k\":{key},\"v\":\"{value}\"}}\n")).collect()
}

#[tokio::test]
async fn files_are_reloaded_at_the_configured_interval() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.json"), rows(0..3, "a") + &rows(3..5, "x")).unwrap();
    let options = format!(
        "'connector' = 'filesystem', 'path' = '{}', 'format' = 'json', 'lookup.cache' = 'FULL',
        'lookup.full-cache.periodic-reload.interval' = '1 ms'",
        directory.path().display()
    );
    let mut changes = open(spec(&options), "");
    assert_eq!(read(&mut changes).await.row_count(), 3, "rows that the condition leaves out are not kept");
    // Create the file atomically: a reload that sees a partial line is retried only much later.
    fs::write(directory.path().join(".b"), rows(5..7, "b")).unwrap();
    fs::rename(directory.path().join(".b"), directory.path().join("b.json")).unwrap();
    while read(&mut changes).await.row_count() != 5 {}
}

#[tokio::test]
async fn skipped_records_of_a_lookup_table_raise_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.json"), rows(0..3, "a") + "{\"k\":\n").unwrap();
    let options = format!(
        "'connector' = 'filesystem', 'path' = '{}', 'format' = 'json', 'json.ignore-parse-errors' = 'true'",
        directory.path().display()
    );
    let warnings = SourceWarnings::default();
    let mut changes = open_with_warnings(spec(&options), "", warnings.clone());
    assert_eq!(read(&mut changes).await.row_count(), 3);
    let messages: Vec<String> = warnings.current().into_iter().map(|warning| warning.message).collect();
    assert_eq!(messages, ["table t: malformed records were skipped"]);
}

#[tokio::test]
async fn files_are_read_once_unless_asked_otherwise() {
    let directory = tempfile::tempdir().unwrap();
    let options = format!("'connector' = 'filesystem', 'path' = '{}', 'format' = 'json'", directory.path().display());
    let mut changes = open(spec(&options), "");
    assert_eq!(read(&mut changes).await.row_count(), 0, "a directory without files is a table without rows");
    assert!(changes.recv().await.is_none());
}

#[tokio::test]
async fn a_table_that_is_not_there_fails_with_its_name() {
    let spec = spec("'connector' = 'filesystem', 'path' = '/nonexistent/t', 'format' = 'json'");
    let error = open(spec, "").recv().await.unwrap().err().unwrap();
    assert_eq!(error.message, "lookup table t: could not read /nonexistent/t");
}

#[tokio::test]
async fn a_stream_is_read_up_to_its_end_and_then_followed() {
    let store = TestStore::start().await;
    let stream: StreamName = "dims/t".parse().unwrap();
    let record = |partition: u32, text: &'static str| (partition, None, text, None);
    store.fill(&stream, 2, &[record(0, r#"{"k":1,"v":"a"}"#), record(1, r#"{"k":2,"v":"b"}"#)]).await;
    let options = "'connector' = 'stream-store', 'stream' = 'dims/t', 'format' = 'json'";
    let mut changes = open(spec(options), &store.address);
    assert_eq!(read(&mut changes).await.row_count(), 2);
    store.fill(&stream, 2, &[record(1, r#"{"k":3,"v":"x"}"#), record(1, r#"{"k":4,"v":"d"}"#)]).await;
    match changes.recv().await.unwrap().unwrap() {
        Change::Added(rows) => assert_eq!(rows.num_rows(), 1),
        Change::Read(_) => panic!("a stream is read once"),
    }
    drop(changes);
    store.stop().await;
}

#[tokio::test]
async fn the_lookup_reader_stops_when_its_join_ends() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut spec = spec("'connector' = 'stream-store', 'stream' = 'dims/t', 'format' = 'json'");
    spec.schema = Arc::new(spec.schema.as_ref().clone());
    let read = Arc::downgrade(&spec.schema);
    let changes = open(spec, &silent.local_addr().unwrap().to_string());
    let _connection = silent.accept().await.unwrap();
    drop(changes);
    let ended = async {
        while read.strong_count() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), ended).await.expect("it would go on asking for ever");
}
