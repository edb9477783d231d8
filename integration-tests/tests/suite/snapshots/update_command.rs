//! Tests `weir update`: the exact rows that sinks receive, rejections, cancellation, and crashes between its steps.

mod expiring;
mod grouped_window_cuts;
mod obsolete_rows;
mod partial;
mod tables;
mod versions;
mod window_cuts;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::kafka::Topics;
use weir_kafka_client::NewTopic;

use crate::support::{covering, read, submit};

const SUMS: &str = "INSERT INTO changes SELECT k, SUM(v) FROM input GROUP BY k;";
const MAXIMA: &str = "INSERT INTO changes SELECT k, MAX(v) FROM input GROUP BY k;";

fn script(inserts: &str) -> String {
    let stream = "'connector' = 'stream-store', 'sink.delivery-guarantee' = 'exactly-once', 'stream'";
    format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TABLE input (k BIGINT, v BIGINT, t AS TO_TIMESTAMP_LTZ(v, 0), WATERMARK FOR t AS t)
           WITH ('connector' = 'stream-store', 'stream' = 'test/in');
         CREATE TABLE changes (k BIGINT, v BIGINT) WITH ({stream} = 'test/out', 'format' = 'debezium-json');
         CREATE TABLE appended (k BIGINT, v BIGINT) WITH ({stream} = 'test/out');
         {inserts}"
    )
}

fn windows(sink: &str, call: &str) -> String {
    format!(
        "INSERT INTO {sink} SELECT k, {call} FROM TABLE(TUMBLE(TABLE input, DESCRIPTOR(t), INTERVAL '10' SECOND))
         GROUP BY k, window_start, window_end;"
    )
}

/// A job with one input partition and one exactly-once output.
struct UpdatedJob {
    cluster: Cluster,
    id: String,
    rows_appended: usize,
    records_seen: usize,
}

impl UpdatedJob {
    async fn start(inserts: &str, rows: &[(i64, i64)]) -> Self {
        Self::start_with(inserts, &[], rows).await
    }

    async fn start_with(inserts: &str, other_inputs: &[&str], rows: &[(i64, i64)]) -> Self {
        let cluster = Cluster::start(1, 2);
        for stream in ["test/in"].iter().chain(other_inputs) {
            cluster.weir_json(&["stream", "create", stream, "--partitions", "1"]);
        }
        let id = submit(&cluster, &script(inserts), &["-p", "2"]);
        let mut job = Self { cluster, id, rows_appended: 0, records_seen: 0 };
        job.append(rows);
        job.new_output().await;
        job
    }

    fn append(&mut self, rows: &[(i64, i64)]) {
        self.append_to("test/in", rows);
    }

    fn append_to(&mut self, stream: &str, rows: &[(i64, i64)]) {
        let lines: String = rows.iter().map(|(k, v)| json!({ "k": k, "v": v }).to_string() + "\n").collect();
        self.cluster.weir_json(&["stream", "append", stream, &self.cluster.write("rows.jsonl", &lines)]);
        self.rows_appended += rows.len();
    }

    /// Adds a row with the key 1 to the directory `in`, in a file that is named after its value.
    fn put_file(&mut self, value: i64) {
        let file = self.cluster.write("new.csv", &format!("1,{value}\n"));
        std::fs::rename(file, self.cluster.path(&format!("in/{value}"))).expect("one file system");
        self.rows_appended += 1;
    }

    fn file(&self, inserts: &str) -> String {
        self.cluster.write("new.sql", &script(inserts))
    }

    /// Updates the job, and returns the actions of the plan.
    fn update(&self, inserts: &str) -> Vec<String> {
        self.update_with(inserts, &[])
    }

    fn update_with(&self, inserts: &str, flags: &[&str]) -> Vec<String> {
        let update = self.cluster.weir_json(&[&["update", &self.id, &self.file(inserts)], flags].concat());
        assert_eq!(update["state"], "COMPLETED");
        let steps = update["steps"].as_array().expect("steps").iter();
        steps
            .map(|step| step["action"].as_str().expect("an action").to_owned())
            .filter(|action| action != "removed")
            .collect()
    }

    fn assert_rejects(&self, inserts: &str, reason: &str) {
        let ran = self.cluster.weir(&["update", &self.id, &self.file(inserts), "--plan"]);
        assert!(ran.code != 0 && ran.stderr.contains(reason), "{}{}", ran.stdout, ran.stderr);
    }

    /// Returns the records of a stream, once the results of all input are committed.
    async fn committed(&self, stream: &str) -> Vec<Value> {
        covering(&self.cluster, &self.id, self.rows_appended).await;
        // A savepoint is reported only when its output is committed.
        self.cluster.weir_json(&["savepoint", &self.id]);
        read(&self.cluster, stream)
    }

    /// Like [`Self::new_output`], but waits for a change. The watermark of a directory can follow its rows later.
    async fn next_output(&mut self) -> Vec<String> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let changes = self.new_output().await;
            if !changes.is_empty() || Instant::now() > deadline {
                return changes;
            }
        }
    }

    /// Returns the changes that were committed since the last call, sorted, as `+k=v` and `-k=v`.
    async fn new_output(&mut self) -> Vec<String> {
        let records = self.committed("test/out").await;
        let mut changes = Vec::new();
        for record in &records[self.records_seen..] {
            let rows = [('-', &record["before"]), ('+', &record["after"]), ('+', record)];
            let rows = rows.into_iter().filter(|(_, row)| !row["k"].is_null());
            changes.extend(rows.map(|(sign, row)| format!("{sign}{}={}", row["k"], row["v"])));
        }
        self.records_seen = records.len();
        changes.sort();
        changes
    }

    async fn update_reaches(&self, state: &str) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let ran = self.cluster.weir(&["--json", "update", &self.id, "--status"]);
            if serde_json::from_str::<Value>(&ran.stdout).is_ok_and(|update| update["state"] == state) {
                return;
            }
            assert!(Instant::now() < deadline, "the update is not {state}: {}{}", ran.stdout, ran.stderr);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Starts an update, and waits until the JobManager has exited at a fail point.
    fn crash_at(&mut self, step: &str, inserts: &str) {
        let reached = self.cluster.path(step);
        self.cluster.terminate("jobmanager");
        self.cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", format!("{step}={reached}"))]);
        let mut client = self.cluster.weir_in_background(&["update", &self.id, &self.file(inserts), "-d"]);
        self.cluster.ended("jobmanager");
        client.kill().and_then(|()| client.wait()).expect("the client ends");
        assert_eq!(std::fs::read_to_string(&reached).expect(step), step);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_before_or_after_the_switch_still_writes_the_difference_once() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 2), (2, 5)]).await;
    let versions = [(MAXIMA, ["+1=2", "-1=3"]), (SUMS, ["+1=3", "-1=2"])];
    let steps = ["update.begun", "update.saved", "update.rebuilding", "update.paused", "update.switched"];
    for (step, (inserts, difference)) in steps.into_iter().zip(versions.into_iter().cycle()) {
        job.crash_at(step, inserts);
        job.cluster.restart("jobmanager");
        job.update_reaches("COMPLETED").await;
        assert_eq!(job.new_output().await, difference, "{step}");
    }
    job.append(&[(2, 7)]);
    assert_eq!(job.new_output().await, ["+2=7", "-2=5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_never_overwrites_the_result_of_newer_input() {
    const KEYS: i64 = 40_000;
    let totals = |call: &str| {
        format!(
            "CREATE TABLE totals (k BIGINT PRIMARY KEY NOT ENFORCED, v BIGINT) WITH ('connector' = 'stream-store',
                'stream' = 'test/out', 'changelog.mode' = 'upsert', 'sink.delivery-guarantee' = 'at-least-once');
             INSERT INTO totals SELECT k, {call} FROM input GROUP BY k;"
        )
    };
    let mut job = UpdatedJob::start(&totals("SUM(v)"), &(0..KEYS).map(|k| (k, 1)).collect::<Vec<_>>()).await;
    // The new version finds this input and its corrections at the same time.
    job.crash_at("update.switched", &totals("10 * SUM(v)"));
    job.append(&(0..KEYS).step_by(2).map(|k| (k, 1)).collect::<Vec<_>>());
    job.cluster.restart("jobmanager");
    job.update_reaches("COMPLETED").await;
    let records = job.committed("test/out").await;
    let table: BTreeMap<_, _> = records.iter().map(|record| (record["k"].as_i64(), record["v"].as_i64())).collect();
    assert!(table.into_iter().eq((0..KEYS).map(|k| (Some(k), Some(20 - 10 * (k % 2))))));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_version_runs_on_after_a_cancelled_or_failed_update() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 2)]).await;
    job.crash_at("update.rebuilding", MAXIMA);
    // Without its TaskManager, the rebuild cannot finish before it is cancelled.
    job.cluster.kill("tm-1");
    job.cluster.restart("jobmanager");
    job.update_reaches("REBUILDING").await;
    assert!(job.cluster.weir(&["savepoint", &job.id]).stderr.contains("is being updated"));
    assert_eq!(job.cluster.weir_json(&["update", &job.id, "--cancel"])["state"], "CANCELLED");
    job.cluster.restart("tm-1");

    job.assert_rejects("SELECT 1;", "only prints rows");
    let failing = job.file("INSERT INTO changes SELECT k, SUM(10 / (v - 2)) FROM input GROUP BY k;");
    let failed = job.cluster.weir(&["update", &job.id, &failing]);
    assert!(failed.stderr.contains("has failed") && failed.stderr.contains("zero"), "{}", failed.stderr);
    job.append(&[(1, 4)]);
    assert_eq!(job.new_output().await, ["+1=7", "-1=3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_version_returns_until_the_new_one_has_a_checkpoint() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 2)]).await;
    let moved = format!(
        "CREATE TABLE moved WITH ('stream' = 'test/moved') LIKE changes; {}",
        MAXIMA.replace("changes", "moved")
    );
    job.crash_at("update.switched", &moved);
    job.cluster.kill("tm-1");
    job.cluster.restart("jobmanager");
    job.update_reaches("SWITCHING").await;
    assert_eq!(job.cluster.weir_json(&["update", &job.id, "--cancel"])["state"], "CANCELLED");
    job.cluster.restart("tm-1");

    // Only the correction evaluates this expression.
    let failing = job.file(&SUMS.replace("SUM(v)", "10 / (SUM(v) - 3)"));
    let failed = job.cluster.weir(&["update", &job.id, &failing]);
    assert!(failed.stderr.contains("has failed") && failed.stderr.contains("zero"), "{}", failed.stderr);
    job.append(&[(1, 4)]);
    assert_eq!(job.new_output().await, ["+1=7", "-1=3"]);

    let stopped = job.cluster.weir_json(&["stop", &job.id]);
    let plan = job.cluster.weir_json(&["run", &failing, "--plan", "-s", stopped["id"].as_str().expect("an id")]);
    assert!(plan["warnings"].to_string().contains("keeps its earlier rows"), "{plan:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_past_input_only_updates_that_use_state_are_accepted() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 2), (2, 5), (3, 6)]).await;
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=4", "--force"]);
    let rejected = job.cluster.weir(&["update", &job.id, &job.file(&SUMS.replace("(v)", "(v * 2)"))]);
    for part in ["table input no longer has the records from offset 0 to 3 of p-0", "SUM(v * 2)", "--from-now"] {
        assert!(rejected.stderr.contains(part), "{}", rejected.stderr);
    }
    // Empty maxima would overwrite all sums.
    let rejected = job.cluster.weir(&["update", &job.id, &job.file(MAXIMA), "--from-now"]);
    assert!(rejected.stderr.contains("MAX(v) cannot continue the results of column v"), "{}", rejected.stderr);

    assert_eq!(job.update(&SUMS.replace(';', " HAVING SUM(v) > 3;")), ["kept", "kept", "corrected"]);
    assert_eq!(job.new_output().await, ["-1=3"]);

    let nested = "INSERT INTO changes SELECT MOD(s, 2), COUNT(*) FROM (SELECT k, SUM(v) AS s FROM input GROUP BY k) GROUP BY MOD(s, 2);";
    assert_eq!(job.update(nested), ["kept", "kept", "rebuilt", "corrected"]);
    assert_eq!(job.new_output().await, ["+0=1", "+1=2", "-2=5", "-3=6"]);
    job.append(&[(1, 1)]);
    assert_eq!(job.new_output().await, ["+0=2", "+1=1", "-0=1", "-1=2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_is_rebuilt_from_the_stored_rows_of_an_expired_input() {
    let cluster = Cluster::start(1, 2);
    for (stream, row) in [("test/in", json!({ "k": 1, "v": 2 })), ("test/rates", json!({ "k": 1, "v": 10 }))] {
        cluster.weir_json(&["stream", "create", stream, "--partitions", "1"]);
        cluster.weir_json(&["stream", "append", stream, &cluster.write("row.jsonl", &row.to_string())]);
    }
    let totals = |value: &str| {
        format!(
            "CREATE TABLE rates WITH ('stream' = 'test/rates') LIKE input;
             INSERT INTO changes SELECT i.k, SUM({value}) FROM input i JOIN rates r ON i.k = r.k GROUP BY i.k;"
        )
    };
    let id = submit(&cluster, &script(&totals("i.v")), &["-p", "2"]);
    let mut job = UpdatedJob { cluster, id, rows_appended: 2, records_seen: 0 };
    assert_eq!(job.new_output().await, ["+1=2"]);
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=1", "--force"]);
    assert_eq!(job.update(&totals("i.v * r.v")), ["kept", "replayed", "rebuilt", "rebuilt", "corrected"]);
    job.append(&[(1, 3)]);
    assert_eq!(job.new_output().await, ["+1=20", "+1=50", "-1=2", "-1=20"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_windows_are_corrected_in_a_changelog_and_not_repeated_in_an_append_only_sink() {
    for (sink, correction) in [("appended", &[][..]), ("changes", &["+1=3", "-1=2"])] {
        let mut job = UpdatedJob::start(&windows(sink, "COUNT(*)"), &[(1, 1), (1, 2), (1, 11)]).await;
        job.update(&windows(sink, "SUM(v)"));
        assert_eq!(job.new_output().await, correction);
        job.append(&[(1, 12), (1, 25)]);
        assert_eq!(job.new_output().await, ["+1=23"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_replayed_up_to_the_offsets_of_the_old_version() {
    let Some(topics) = Topics::start(&[("in", 3), ("more", 1)]).await else { return };
    let options =
        format!("{}, 'topic' = 'in', 'format' = 'json', 'scan.startup.mode' = 'earliest-offset'", topics.connector());
    let from_topic = |inserts: &str| {
        format!("CREATE TABLE topic (k BIGINT, v BIGINT) WITH ({options}); {}", inserts.replace("input", "topic"))
    };
    topics.append("in", None, &[1, 2, 3, 4].map(|v| json!({ "k": 1, "v": v }))).await;
    let cluster = Cluster::start(1, 2);
    let id = submit(&cluster, &script(&from_topic(SUMS)), &["-p", "2"]);
    let mut job = UpdatedJob { cluster, id, rows_appended: 4, records_seen: 0 };
    job.new_output().await;
    let counts = from_topic(&SUMS.replace("SUM", "COUNT"));
    assert_eq!(job.update(&counts), ["replayed", "rebuilt", "corrected"]);
    assert_eq!(job.new_output().await, ["+1=4", "-1=10"]);

    topics.append("more", None, &[json!({ "k": 2, "v": 9 })]).await;
    job.rows_appended += 1;
    let extended = counts.replace("'in'", "'more;in'").replace("127.0.0.1", "localhost");
    assert_eq!(job.update(&extended), ["kept", "kept", "kept"]);
    assert_eq!(job.new_output().await, ["+2=1"]);
    assert_eq!(job.update_with(&counts, &["--from-now"]), ["kept", "partial", "kept"]);

    // The counts already include the first record of the topic that returns.
    topics.append("more", None, &[json!({ "k": 2, "v": 9 })]).await;
    job.rows_appended += 1;
    job.roll_back();
    assert_eq!(job.new_output().await, ["+2=2", "-2=1"]);

    let compacted = NewTopic { settings: &[("cleanup.policy", "compact")], ..NewTopic::new("compacted", 1) };
    topics.client.create_topic(&compacted).await.expect("a topic");
    let from_compacted = |inserts| from_topic(inserts).replace("'in'", "'compacted'");
    job.update(&from_compacted(SUMS));
    job.assert_rejects(&from_compacted(MAXIMA), "topic 'compacted' of table topic is compacted");
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_need_only_the_input_of_those_that_are_open() {
    let sums = windows("appended", "SUM(v)");
    let mut job = UpdatedJob::start(&windows("appended", "COUNT(*)"), &[(1, 1), (1, 9)]).await;
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=2", "--force"]);
    job.assert_rejects(&sums, "try again when the open windows have closed");
    job.append(&[(1, 3), (1, 10), (1, 11)]);
    assert_eq!(job.new_output().await, ["+1=3"]);
    job.assert_rejects(&sums.replace("'10'", "'20'"), "apply to the old windows before the cut too");
    job.assert_rejects("INSERT INTO appended SELECT k, v FROM input;", "only one version waits for the watermark");
    assert_eq!(job.update(&sums), ["replayed", "rebuilt", "continued"]);
    job.append(&[(1, 12), (1, 25)]);
    assert_eq!(job.new_output().await, ["+1=33"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewritten_file_is_not_replayed() {
    let cluster = Cluster::start(1, 2);
    let path = cluster.write("input.csv", "1,2\n");
    let from_file = |inserts: &str| {
        format!(
            "CREATE TABLE lines (k BIGINT, v BIGINT)
               WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv', 'source.monitor-interval' = '1 h');
             {}",
            inserts.replace("input", "lines")
        )
    };
    let id = submit(&cluster, &script(&from_file(SUMS)), &[]);
    let mut job = UpdatedJob { cluster, id, rows_appended: 1, records_seen: 0 };
    assert_eq!(job.new_output().await, ["+1=2"]);
    assert_eq!(job.update(&from_file(MAXIMA)), ["replayed", "rebuilt", "corrected"]);
    job.cluster.write("input.csv", "1,20\n");
    // The job has not listed the file again, so only the replay notices the change.
    let failed = job.cluster.weir(&["update", &job.id, &job.file(&from_file(SUMS))]);
    assert!(failed.code != 0 && failed.stderr.contains("has changed since the job found it"), "{}", failed.stderr);
    // The restart after that failure has read it as a new file.
    job.rows_appended += 1;
    assert_eq!(job.new_output().await, ["+1=20", "-1=2"]);
    job.assert_rejects(&from_file(SUMS), "has changed since the job found it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_needs_only_the_files_since_the_update() {
    let cluster = Cluster::start(1, 2);
    std::fs::create_dir(cluster.path("in")).expect("a directory");
    let table = format!(
        "CREATE TABLE lines (k BIGINT, v BIGINT)
           WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'source.monitor-interval' = '100 ms');",
        cluster.path("in")
    );
    let from_files = |inserts: &str| table.clone() + &inserts.replace("input", "lines");
    let id = submit(&cluster, &script(&from_files(SUMS)), &["-p", "2"]);
    let mut job = UpdatedJob { cluster, id, rows_appended: 0, records_seen: 0 };
    (1..=4).for_each(|value| job.put_file(value));
    job.new_output().await;
    job.update(&from_files(MAXIMA));
    assert_eq!(job.new_output().await, ["+1=4", "-1=10"]);
    std::fs::remove_file(job.cluster.path("in/1")).expect("a file");
    // Each subtask finds a new file, and notices the deletion in the same listing.
    (5..=12).for_each(|value| job.put_file(value));
    job.new_output().await;
    job.assert_rejects(&from_files(SUMS), "no longer exists");
    assert_eq!(job.cluster.weir_json(&["update", &job.id, "--rollback"])["state"], "COMPLETED");
    assert_eq!(job.new_output().await, ["+1=78", "-1=12"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_need_only_the_files_of_those_that_are_open() {
    let cluster = Cluster::start(1, 2);
    let directory = cluster.path("in");
    std::fs::create_dir(&directory).expect("a directory");
    let from_files = |call: &str| {
        format!(
            "CREATE TABLE lines (k BIGINT, v BIGINT, t AS TO_TIMESTAMP_LTZ(v, 0), WATERMARK FOR t AS t)
               WITH ('connector' = 'filesystem', 'path' = '{directory}', 'format' = 'csv', 'source.monitor-interval' = '100 ms');
             {}",
            windows("appended", call).replace("input", "lines")
        )
    };
    let id = submit(&cluster, &script(&from_files("COUNT(*)")), &["-p", "2"]);
    let mut job = UpdatedJob { cluster, id, rows_appended: 0, records_seen: 0 };
    job.put_file(1);
    assert!(job.new_output().await.is_empty());
    std::fs::remove_file(format!("{directory}/1")).expect("a file");
    job.put_file(11);
    job.put_file(12);
    assert_eq!(job.next_output().await, ["+1=1"]);
    assert_eq!(job.update(&from_files("SUM(v)")), ["replayed", "rebuilt", "continued"]);
    job.put_file(13);
    job.put_file(25);
    assert_eq!(job.next_output().await, ["+1=36"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_statements_of_one_table_are_corrected_together() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 2)]).await;
    job.update(&format!("EXECUTE STATEMENT SET BEGIN {MAXIMA} {SUMS} END;"));
    assert_eq!(job.new_output().await, ["+1=2"]);
    job.update(MAXIMA);
    assert_eq!(job.new_output().await, ["-1=3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn percentiles_of_an_updating_over_are_corrected_and_feed_new_operators() {
    // The list makes the operator emit whole frames instead of their summaries.
    for other_call in ["0", "0 * CARDINALITY(ARRAY_AGG(v) OVER w)"] {
        let percentiles = |factor: u32, fraction: &str| {
            format!(
                "SELECT v, CAST({factor} * PERCENTILE(v, {fraction}) OVER w AS BIGINT) + {other_call} AS p
                 FROM input WINDOW w AS (PARTITION BY k ORDER BY v)"
            )
        };
        let insert = |query: String| format!("INSERT INTO changes {query};");
        let mut job = UpdatedJob::start(&insert(percentiles(2, "0.5")), &[(1, 1), (1, 4), (1, 9)]).await;
        job.update(&insert(percentiles(2, "1.0")));
        assert_eq!(job.new_output().await, ["+4=8", "+9=18", "-4=5", "-9=8"]);
        job.update(&insert(format!("SELECT 0, SUM(p) FROM ({})", percentiles(4, "0.5"))));
        assert_eq!(job.new_output().await, ["+0=30", "-1=2", "-4=8", "-9=18"]);
        job.append(&[(1, 10)]);
        assert_eq!(job.new_output().await, ["+0=56", "-0=30"]);
    }
}
