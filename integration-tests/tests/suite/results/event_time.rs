//! Tests that rows which arrive in order are not dropped as late, and that backlogs are read in event-time order.

use std::ops::Range;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::kafka::Topics;
use weir_integration_tests::polling::Polling;
use weir_proto::pb::client::v1::JobState;
use weir_store_client::partition_of;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_types::ids::Parallelism;

use crate::support::{covering, drain, has_read, lines, read, runs_after, submit};

const HOUR: i64 = 3_600;
const YEAR_2200: i64 = 7_258_118_400;
const STREAM: &str = "'connector' = 'stream-store', 'stream' = 'test/in'";
const OUT: &str = "'connector' = 'stream-store', 'stream' = 'test/out', 'sink.delivery-guarantee' = 'exactly-once'";
const IDLE_TIMEOUT: &str = "-Dtable.exec.source.idle-timeout=200ms";

/// Declares a table whose only column is its event time in seconds.
fn table(name: &str, options: &str) -> String {
    format!("CREATE TABLE {name} (s BIGINT, ts AS TO_TIMESTAMP_LTZ(s, 0), WATERMARK FOR ts AS ts) WITH ({options});")
}

/// Returns a statement that writes the first second and the number of rows of each hour.
fn hourly(input: &str) -> String {
    format!(
        "CREATE TABLE hours WITH ({OUT}) AS WITH events AS ({input})
         SELECT MIN(s) AS s, COUNT(*) AS n FROM TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' HOUR)
         GROUP BY window_start, window_end;"
    )
}

fn script(options: &str) -> String {
    table("a", options) + &hourly("SELECT * FROM a")
}

fn union(first: &str, second: &str) -> String {
    table("a", first) + &table("b", second) + &hourly("SELECT * FROM a UNION ALL SELECT * FROM b")
}

fn rows(seconds: impl IntoIterator<Item = i64>) -> Vec<Value> {
    seconds.into_iter().map(|s| json!({"s": s})).collect()
}

fn append(cluster: &Cluster, partition: u32, of: u32, seconds: impl IntoIterator<Item = i64>) {
    let partitions = Parallelism::new(of).expect("a positive number");
    let key = (0..100).map(|n| format!("k{n}")).find(|key| partition_of(key.as_bytes(), partitions).0 == partition);
    let rows: Vec<_> = seconds.into_iter().map(|s| json!({"s": s, "key": key})).collect();
    let file = cluster.write("rows.jsonl", &lines(&rows));
    cluster.weir_json(&["stream", "append", "test/in", &file, "--create", &of.to_string(), "--key", "key"]);
}

fn directory(cluster: &Cluster, name: &str) -> String {
    std::fs::create_dir_all(cluster.path(name)).expect("a directory");
    format!("'connector' = 'filesystem', 'path' = '{}', 'format' = 'json'", cluster.path(name))
}

fn monitored(cluster: &Cluster, name: &str) -> String {
    directory(cluster, name) + ", 'source.monitor-interval' = '100 ms'"
}

fn put(cluster: &Cluster, name: &str, seconds: impl IntoIterator<Item = i64>) {
    std::fs::rename(cluster.write("new.json", &lines(&rows(seconds))), cluster.path(name)).expect("one file system");
}

fn counts(cluster: &Cluster, stream: &str) -> Vec<(i64, i64)> {
    let pair = |row: &Value| row["s"].as_i64().zip(row["n"].as_i64()).expect("two numbers");
    let mut counts: Vec<_> = read(cluster, stream).iter().map(pair).collect();
    counts.sort_unstable();
    counts
}

fn full_hours(hours: Range<i64>, rows: i64) -> Vec<(i64, i64)> {
    hours.map(|hour| (hour * HOUR, rows)).collect()
}

/// Waits until the last chain has the watermark of a row at `second`.
async fn reaches(cluster: &Cluster, job: &str, second: i64) {
    job_until(cluster, job, &format!("event time {second}"), |detail| {
        let subtask = detail.chains.last().and_then(|chain| chain.subtasks.first());
        subtask.is_some_and(|subtask| subtask.watermark_ms == second * 1000 - 1)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monitored_directory_holds_back_event_time_between_its_files() {
    let cluster = Cluster::start(2, 2);
    let script = union(&monitored(&cluster, "a"), &monitored(&cluster, "b"));
    put(&cluster, "a/0.json", [0, HOUR, 2 * HOUR]);
    let job = submit(&cluster, &script, &["-p", "3"]);
    has_read(&cluster, &job, 3).await;
    for hour in 0..2 {
        put(&cluster, &format!("b/{hour}.json"), [hour * HOUR + 1]);
        reaches(&cluster, &job, hour * HOUR + 1).await;
    }
    let savepoint = cluster.weir_json(&["stop", &job]);
    let job = submit(&cluster, &script, &["-p", "2", IDLE_TIMEOUT, "-s", savepoint["id"].as_str().expect("an id")]);
    reaches(&cluster, &job, 2 * HOUR).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(counts(&cluster, "test/out"), full_hours(0..2, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_is_not_idle_while_its_store_hangs() {
    let cluster = Cluster::start(1, 1);
    append(&cluster, 0, 1, [1]);
    let script = union(STREAM, &monitored(&cluster, "b")).replace(OUT, "'connector' = 'blackhole'");
    put(&cluster, "b/0.json", [HOUR]);
    let job = submit(&cluster, &script, &[IDLE_TIMEOUT, "-Dexecution.checkpointing.interval=0"]);
    reaches(&cluster, &job, HOUR).await;
    cluster.freeze("store");
    job_until(&cluster, &job, "the partition holds back event time again", |detail| {
        let mut splits = detail.chains.iter().flat_map(|chain| &chain.subtasks).flat_map(|subtask| &subtask.splits);
        splits.any(|split| split.split == "p-0" && split.silent_ms.is_some())
    })
    .await;
    put(&cluster, "b/1.json", [2 * HOUR]);
    has_read(&cluster, &job, 3).await;
    reaches(&cluster, &job, HOUR).await;
    cluster.thaw("store");
    reaches(&cluster, &job, 2 * HOUR).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_table_does_not_pass_a_file_that_is_waiting_in_an_idle_directory() {
    let cluster = Cluster::start(1, 1);
    let quiet =
        directory(&cluster, "b") + ", 'source.monitor-interval' = '2 s', 'scan.watermark.idle-timeout' = '1 ms'";
    append(&cluster, 0, 1, [0]);
    let job = submit(&cluster, &union(STREAM, &quiet), &[]);
    reaches(&cluster, &job, 0).await;
    for hour in 1..3 {
        put(&cluster, &format!("b/{hour}.json"), [hour * HOUR - 1]);
        append(&cluster, 0, 1, [hour * HOUR]);
        reaches(&cluster, &job, hour * HOUR).await;
    }
    drain(&cluster, &job).await;
    assert_eq!(counts(&cluster, "test/out"), [(0, 2), (HOUR, 2), (2 * HOUR, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_keeps_correct_watermarks_that_are_in_local_time() {
    let cluster = Cluster::start(1, 1);
    let now = std::time::UNIX_EPOCH.elapsed().expect("a clock after 1970").as_secs() as i64;
    let script = format!(
        "SET 'table.local-time-zone' = 'Asia/Tokyo'; SET 'execution.state-recovery.reset-watermarks-ahead' = '1 h';
         CREATE TABLE a (s BIGINT, ts AS CAST(TO_TIMESTAMP_LTZ(s, 0) AS TIMESTAMP(3)), WATERMARK FOR ts AS ts) WITH ({STREAM});
         CREATE TABLE pairs WITH ({OUT}) AS SELECT s, COUNT(*) OVER (ORDER BY ts ROWS 1 PRECEDING) AS n FROM a;"
    );
    append(&cluster, 0, 1, [now, now + 1]);
    let job = submit(&cluster, &script, &[]);
    has_read(&cluster, &job, 2).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    append(&cluster, 0, 1, [now + 2]);
    let job = submit(&cluster, &script, &["-s", savepoint["id"].as_str().expect("an id")]);
    has_read(&cluster, &job, 1).await;
    drain(&cluster, &job).await;
    assert_eq!(counts(&cluster, "test/out"), [(now, 1), (now + 1, 2), (now + 2, 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_after_a_wrong_timestamp_are_counted_before_and_after_a_crash() {
    let mut cluster = Cluster::start(2, 1);
    append(&cluster, 0, 2, [0, YEAR_2200, 1]);
    append(&cluster, 1, 2, [2]);
    let job = submit(&cluster, &script(STREAM), &["-p", "2"]);
    covering(&cluster, &job, 4).await;
    cluster.kill("tm-1");
    // The short partition would close the windows of the long one's backlog.
    append(&cluster, 0, 2, 3..10 * HOUR);
    append(&cluster, 1, 2, [10 * HOUR]);
    cluster.restart("tm-1");
    runs_after(&cluster, &job, 1).await;
    covering(&cluster, &job, 10 * HOUR as usize + 2).await;
    drain(&cluster, &job).await;
    assert_eq!(counts(&cluster, "test/out"), [full_hours(0..10, HOUR), vec![(10 * HOUR, 1), (YEAR_2200, 1)]].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_a_future_watermark_repairs_the_job_and_keeps_its_other_state() {
    let cluster = Cluster::start(1, 1);
    let script = |options: &str| {
        let totals = format!(
            "CREATE TABLE totals WITH ({}) AS SELECT s, COUNT(*) OVER (ORDER BY ts) AS n FROM a WHERE s < {YEAR_2200};",
            OUT.replace("test/out", "test/totals")
        );
        script(options) + &totals
    };
    append(&cluster, 0, 1, [0, 1, YEAR_2200]);
    let job = submit(&cluster, &script(STREAM), &[]);
    job_until(&cluster, &job, "a finding that names the partition", |detail| {
        let mut findings = detail.diagnosis.iter().flat_map(|diagnosis| &diagnosis.findings);
        findings.any(|finding| finding.kind == "FUTURE_WATERMARK" && finding.message.contains("p-0"))
    })
    .await;
    reaches(&cluster, &job, YEAR_2200).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    append(&cluster, 0, 1, [HOUR, YEAR_2200, HOUR + 1]);
    let repaired = script(&format!("{STREAM}, 'scan.watermark.max-ahead' = '1 h'"));
    let repaired = format!("SET 'execution.state-recovery.reset-watermarks-ahead' = '1 h'; {repaired}");
    let job = submit(&cluster, &repaired, &["-s", savepoint["id"].as_str().expect("an id")]);
    reaches(&cluster, &job, HOUR + 1).await;
    drain(&cluster, &job).await;
    assert_eq!(counts(&cluster, "test/out"), [(0, 2), (HOUR, 2), (YEAR_2200, 2)]);
    assert_eq!(counts(&cluster, "test/totals"), [(0, 1), (1, 2), (HOUR, 3), (HOUR + 1, 4)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_are_copied_in_key_order_have_no_late_rows() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(
        "CREATE TABLE events (id int PRIMARY KEY, s bigint); ALTER TABLE events REPLICA IDENTITY FULL;
         INSERT INTO events SELECT -n, n FROM generate_series(0, 5 * 3600 - 1) n",
    );
    let login = format!("'username' = 'postgres', 'password' = '{PASSWORD}', 'table-name' = 'events'");
    let scan = format!("'connector' = 'jdbc', 'url' = '{}', {login}", server.jdbc_url());
    let capture = format!(
        "'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'port' = '{}', {login}, 'database-name' = 'postgres',
         'schema-name' = 'public', 'slot.name' = 'events'",
        server.port()
    );
    let cluster = Cluster::start(1, 2);
    let job = submit(&cluster, &script(&scan).replace("test/out", "test/scanned"), &[]);
    job_in_state(&cluster, &job, JobState::Finished).await;
    assert_eq!(counts(&cluster, "test/scanned"), full_hours(0..5, HOUR));
    let job = submit(&cluster, &script(&capture), &[]);
    reaches(&cluster, &job, 5 * HOUR - 1).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(counts(&cluster, "test/out"), full_hours(0..4, HOUR));
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_files_are_read_in_event_time_order_whatever_their_names() {
    let cluster = Cluster::start(1, 1);
    let files = directory(&cluster, "a");
    for file in 0..40 {
        let start = file / 2 * HOUR;
        put(&cluster, &format!("a/{}.json", 99 - file), (start + file % 2..start + HOUR).step_by(2));
    }
    // A row counts only if the watermark is close behind it.
    let near = "SELECT * FROM a WHERE ts < CURRENT_WATERMARK(ts) + INTERVAL '4' HOUR";
    let job = submit(&cluster, &(table("a", &files) + &hourly(near)), &[]);
    job_in_state(&cluster, &job, JobState::Finished).await;
    assert_eq!(counts(&cluster, "test/out"), full_hours(0..20, HOUR));
}

/// Runs a job whose partition 0 has one row and whose other partitions have ten hours of rows each.
async fn assert_waits_for_silent_partition(cluster: &Cluster, options: &str) {
    let options =
        format!("{options}, 'scan.watermark.alignment.group' = 'g', 'scan.watermark.alignment.max-drift' = '1 min'");
    // One long partition shares its subtask with the silent one, and the other is in another process.
    let job = submit(cluster, &script(&options), &["-p", "2"]);
    reaches(cluster, &job, 1).await;
    cluster.weir_json(&["checkpoint", &job]);
    let savepoint = cluster.weir_json(&["stop", &job]);
    for position in savepoint["sources"].as_array().expect("positions") {
        assert!(position["offset"].as_i64() < Some(3 * HOUR), "more than one batch beyond the drift: {position}");
    }
    let job =
        submit(cluster, &script(&options), &["-p", "2", IDLE_TIMEOUT, "-s", savepoint["id"].as_str().expect("an id")]);
    reaches(cluster, &job, 10 * HOUR - 1).await;
    drain(cluster, &job).await;
    assert_eq!(counts(cluster, "test/out"), [vec![(0, 2 * HOUR + 1)], full_hours(1..10, 2 * HOUR)].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maximum_drift_pauses_stream_partitions_until_the_slowest_is_idle() {
    let cluster = Cluster::start(2, 1);
    append(&cluster, 0, 3, [1]);
    append(&cluster, 1, 3, 0..10 * HOUR);
    append(&cluster, 2, 3, 0..10 * HOUR);
    assert_waits_for_silent_partition(&cluster, STREAM).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maximum_drift_pauses_kafka_partitions_until_the_slowest_is_idle() {
    let Some(topics) = Topics::start(&[("in", 3)]).await else { return };
    topics.append("in", Some(0), &rows([1])).await;
    topics.append("in", Some(1), &rows(0..10 * HOUR)).await;
    topics.append("in", Some(2), &rows(0..10 * HOUR)).await;
    // The small buffer fills up with the records of a paused partition.
    let options = "'topic' = 'in', 'format' = 'json', 'scan.startup.mode' = 'earliest-offset', 'properties.fetch.max.bytes' = '65536'";
    assert_waits_for_silent_partition(&Cluster::start(2, 1), &format!("{}, {options}", topics.connector())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watermark_does_not_pass_the_records_of_an_undiscovered_partition() {
    let Some(topics) = Topics::start(&[("in-0", 1), ("out", 1)]).await else { return };
    let mut cluster = Cluster::start(1, 2);
    let options = "'topic-pattern' = 'in-.', 'format' = 'json', 'scan.startup.mode' = 'earliest-offset', \
                   'scan.topic-partition-discovery.interval' = '1 h'";
    topics.append("in-0", None, &rows([0])).await;
    let out = format!("{}, 'topic' = 'out', 'format' = 'json'", topics.connector());
    let script = script(&format!("{}, {options}", topics.connector())).replace(OUT, &out);
    let job = submit(&cluster, &script, &["-p", "2"]);
    reaches(&cluster, &job, 0).await;
    // The first new partition goes to the idle subtask, and the second one to the subtask that has read the first row.
    for hour in 1..3 {
        topics.create(&format!("in-{hour}"), 1).await;
        topics.append(&format!("in-{hour}"), None, &rows([hour * HOUR - 1, hour * HOUR])).await;
        for older in 0..hour {
            topics.append(&format!("in-{older}"), None, &rows([hour * HOUR])).await;
        }
        reaches(&cluster, &job, hour * HOUR).await;
    }
    // Without a JobManager, the subtasks find out by themselves that there is no further partition.
    cluster.kill("jobmanager");
    for topic in 0..3 {
        topics.append(&format!("in-{topic}"), None, &rows([3 * HOUR])).await;
    }
    let polling = Polling::start();
    while topics.read("out").await.len() < 3 {
        assert!(polling.retry_async().await, "the third window stays open");
    }
    let mut written = topics.read("out").await;
    written.sort_by_key(|row| row["s"].as_i64());
    assert_eq!(written, [(0, 2), (HOUR, 3), (2 * HOUR, 3)].map(|(s, n)| json!({"s": s, "n": n})));
}
