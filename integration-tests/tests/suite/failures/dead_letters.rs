//! Tests that good rows and dead letters each arrive exactly once, through repairs, updates and kills.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::kafka::Topics;
use weir_kafka_client::{NewRecord, NewTopic, Producer};
use weir_proto::pb::client::v1::JobState;
use weir_testkit::functions::has_python;

use crate::support::{covering, has_read, read, runs_after, submit};

const LOG: &str = ", 'error-handling.mode' = 'log', 'error-handling.log.target' = 'errors'";

/// The tables for the results and the dead letters.
const SINKS: &str = "
    SET 'execution.checkpointing.interval' = '1 h';
    CREATE TEMPORARY TABLE errors (error_reason STRING, source_position STRING, source_text STRING, row_kind STRING)
    WITH ('connector' = 'stream-store', 'stream' = 'test/errors', 'sink.delivery-guarantee' = 'exactly-once');
    CREATE TEMPORARY TABLE totals (k STRING, total INT, PRIMARY KEY (k) NOT ENFORCED) WITH (
        'connector' = 'stream-store', 'stream' = 'test/out', 'changelog.mode' = 'upsert',
        'sink.delivery-guarantee' = 'exactly-once');";

const SUM: &str = "SELECT k, SUM(CAST(v AS INT)) FROM readings GROUP BY k";

fn script(options: &str, query: &str) -> String {
    format!(
        "{SINKS} CREATE TEMPORARY TABLE readings (k STRING, v STRING)
         WITH ('connector' = 'stream-store', 'stream' = 'test/in'{options});
         INSERT INTO totals {query};"
    )
}

fn reading(k: &str, v: &str) -> String {
    json!({"k": k, "v": v}).to_string()
}

fn append(cluster: &Cluster, records: &[&str]) {
    let file = cluster.write("records.txt", &records.join("\n"));
    cluster.weir_json(&["stream", "append", "test/in", &file, "--raw", "--create", "1"]);
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("-")
}

/// Returns the reason, row kind and text of each dead letter, sorted.
fn letters(cluster: &Cluster) -> Vec<String> {
    let line = |row: &Value| ["error_reason", "row_kind", "source_text"].map(|column| text(&row[column])).join(" ");
    let mut letters: Vec<String> = read(cluster, "test/errors").iter().map(line).collect();
    letters.sort();
    letters
}

/// Returns the rows of the upsert table, as a query sees them.
fn totals(cluster: &Cluster) -> String {
    let query = "SET 'execution.runtime-mode' = 'batch';
        CREATE TEMPORARY TABLE t (k STRING, total INT, PRIMARY KEY (k) NOT ENFORCED) WITH ('connector' = 'stream-store',
            'stream' = 'test/out', 'changelog.mode' = 'upsert', 'scan.bounded.mode' = 'latest');
        SELECT * FROM t ORDER BY k";
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", query]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    Vec::from_iter(ran.stdout.lines().skip(1)).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_job_resumes_with_dead_letters_and_repeats_none_after_a_kill() {
    let mut cluster = Cluster::start(1, 2);
    append(&cluster, &[&reading("a", "1")]);
    let first = submit(&cluster, &script("", SUM), &["--name", "sums", "-p", "2"]);
    covering(&cluster, &first, 1).await;
    append(&cluster, &["{oops", &reading("a", "10")]);
    job_in_state(&cluster, &first, JobState::Failed).await;
    let shown = cluster.weir(&["job", "show", &first]).stdout;
    assert!(shown.contains("'error-handling.mode' = 'log'"), "{shown}");

    let resumed = cluster.weir_json(&["resume", "sums", &cluster.write("log.sql", &script(LOG, SUM))]);
    let job = text(&resumed["id"]);
    covering(&cluster, job, 3).await;
    append(&cluster, &["[", &reading("a", "n/a"), &reading("a", "100")]);
    job_until(&cluster, job, "three dead letters", |detail| {
        // Lists show the latest periodic sample.
        let sample = detail.summary.as_ref().and_then(|summary| summary.activity.as_ref()?.totals);
        sample.is_some_and(|totals| totals.dead_letters == 3)
    })
    .await;
    let listed = cluster.weir(&["list"]).stdout;
    assert!(listed.contains(", 3 dead letters"), "{listed}");
    let shown = cluster.weir_json(&["job", "show", job]);
    assert_eq!(
        shown["diagnosis"]["findings"][0]["message"],
        "Source(readings) (operator 0) has written 2 dead letters."
    );

    cluster.kill("tm-1");
    cluster.restart("tm-1");
    runs_after(&cluster, job, 1).await;
    covering(&cluster, job, 6).await;
    cluster.weir_json(&["stop", job]);

    let written: Vec<Value> = read(&cluster, "test/out").iter().map(|row| row["total"].clone()).collect();
    assert_eq!(written, [1, 11, 111]);
    let expected = [r#"EXPRESSION_FAILED +I {"k":"a","v":"n/a"}"#, "MALFORMED_RECORD - [", "MALFORMED_RECORD - {oops"];
    assert_eq!(letters(&cluster), expected);
    assert_eq!(read(&cluster, "test/errors")[0]["source_position"], "the record at offset 1 of partition 0 of test/in");
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_add_dead_letters_and_a_failed_update_of_a_row_deletes_its_result() {
    let cluster = Cluster::start(1, 1);
    let shares = |aggregate: &str| {
        format!("SELECT k, 120 / total FROM (SELECT k, {aggregate}(CAST(v AS INT)) AS total FROM readings GROUP BY k)")
    };
    let update = |job: &str, aggregate: &str| {
        cluster.weir_json(&["update", job, &cluster.write("new.sql", &script(LOG, &shares(aggregate)))]);
    };
    append(&cluster, &[&reading("a", "2"), &reading("b", "3")]);
    let job = submit(&cluster, &script("", &shares("SUM")), &[]);
    covering(&cluster, &job, 2).await;
    update(&job, "SUM");
    append(&cluster, &[&reading("a", "-2"), &reading("b", "-3"), "{oops"]);
    covering(&cluster, &job, 5).await;
    append(&cluster, &[&reading("b", "4")]);
    covering(&cluster, &job, 6).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    assert_eq!(totals(&cluster), "b,30");
    let expected = [
        r#"EXPRESSION_FAILED +U {"k":"a","total":0}"#,
        r#"EXPRESSION_FAILED +U {"k":"b","total":0}"#,
        r#"EXPRESSION_FAILED -U {"k":"b","total":0}"#,
        "MALFORMED_RECORD - {oops",
    ];
    assert_eq!(letters(&cluster), expected);

    // A rebuild reads the malformed record again, but does not repeat its dead letter.
    let job = submit(&cluster, &script(LOG, &shares("SUM")), &["-s", text(&savepoint["id"])]);
    covering(&cluster, &job, 6).await;
    update(&job, "MAX");
    cluster.weir_json(&["stop", &job]);
    assert_eq!(totals(&cluster), "a,60 b,30");
    assert_eq!(letters(&cluster), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn past_rows_on_which_only_the_new_version_fails_become_dead_letters() {
    let cluster = Cluster::start(1, 2);
    let count = "SELECT k, CAST(COUNT(v) AS INT) FROM readings GROUP BY k";
    let file = |query: &str| cluster.write("new.sql", &script(LOG, query));
    append(&cluster, &[&reading("a", "2"), &reading("a", "n/a"), &reading("b", "0")]);
    let job = submit(&cluster, &script("", count), &["-p", "2"]);
    covering(&cluster, &job, 3).await;
    let rejected = cluster.weir(&["update", &job, &file(SUM)]);
    assert!(rejected.stderr.contains("first add the options for dead letters"), "{}", rejected.stderr);
    cluster.weir_json(&["update", &job, &file(count)]);
    append(&cluster, &["{oops"]);
    covering(&cluster, &job, 4).await;

    cluster.weir_json(&["update", &job, &file(SUM)]);
    assert_eq!(letters(&cluster), [r#"EXPRESSION_FAILED +I {"k":"a","v":"n/a"}"#, "MALFORMED_RECORD - {oops"]);
    job_until(&cluster, &job, "the first dead letter is still counted", |detail| {
        detail.diagnosis.as_ref().and_then(|diagnosis| diagnosis.totals).is_some_and(|totals| totals.dead_letters > 0)
    })
    .await;
    // This edit keeps the state, and fails on one of its results.
    cluster.weir_json(&["update", &job, &file(&SUM.replace("SUM(", "10 / SUM("))]);
    cluster.weir_json(&["stop", &job]);
    assert_eq!(totals(&cluster), "a,5");
    let letters = letters(&cluster);
    assert!(letters.len() == 3 && letters[1].starts_with(r#"EXPRESSION_FAILED +I {"k":"b","#), "{letters:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_repeats_no_dead_letter_of_the_old_version() {
    let cluster = Cluster::start(1, 1);
    // A nullable key would need a check of the results, on which both versions could fail.
    let version =
        |query: &str| script(LOG, query).replace("k STRING, v STRING)", "k STRING NOT NULL, v STRING, n INT)");
    let narrow = version("SELECT k, SUM(CAST(v AS INT)) FROM readings WHERE k <> 'b' GROUP BY k");
    let wide = version("SELECT k, CAST(SUM(CAST(v AS BIGINT) * COALESCE(n, 1)) AS INT) FROM readings GROUP BY k");
    let [good, uncastable, filtered] = [reading("a", "2"), reading("a", "n/a"), reading("b", "?")];
    append(&cluster, &[&good, &uncastable, &filtered, "{oops", r#"{"k":"a","v":"5","n":"x"}"#]);
    let job = submit(&cluster, &narrow, &[]);
    covering(&cluster, &job, 5).await;
    let ran = cluster.weir(&["update", &job, &cluster.write("new.sql", &wide)]);
    assert!(ran.code == 0 && !format!("{}{}", ran.stdout, ran.stderr).contains("twice"), "{}", ran.stderr);
    cluster.weir_json(&["stop", &job]);

    assert_eq!(totals(&cluster), "a,2");
    let expected = [
        r#"EXPRESSION_FAILED +I {"k":"a","v":"n/a"}"#,
        r#"EXPRESSION_FAILED +I {"k":"b","v":"?","n":null}"#,
        r#"MALFORMED_RECORD - {"k":"a","v":"5","n":"x"}"#,
        "MALFORMED_RECORD - {oops",
    ];
    assert_eq!(letters(&cluster), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_retracts_a_row_that_was_left_out() {
    let cluster = Cluster::start(1, 1);
    let script = |cast: &str| {
        let query = format!("SELECT k, CAST(COUNT(*) + SUM({cast}(v AS INT) * n) AS INT) FROM readings GROUP BY k");
        script(&format!(", 'format' = 'debezium-json'{LOG}"), &query).replace("v STRING)", "v STRING, n INT)")
    };
    let row = |v: &str, n: Value| json!({"k": "a", "v": v, "n": n});
    let change =
        |op: &str, before: &Value, after: &Value| json!({"op": op, "before": before, "after": after}).to_string();
    let [good, malformed, corrected, uncastable] =
        [row("10", json!(1)), row("100", json!("x")), row("100", json!(2)), row("x", json!(1))];
    let none = Value::Null;
    append(&cluster, &[&change("c", &none, &good), &change("c", &none, &malformed), &change("c", &none, &uncastable)]);
    append(&cluster, &[&change("u", &malformed, &corrected)]);
    let job = submit(&cluster, &script("CAST"), &["--name", "sums"]);
    covering(&cluster, &job, 4).await;
    cluster.weir_json(&["suspend", "sums"]);
    let repaired = cluster.write("repaired.sql", &script("TRY_CAST"));
    let rejected = cluster.weir(&["resume", "sums", &repaired]);
    assert!(rejected.code != 0 && rejected.stderr.contains("error[FAILED_PRECONDITION]"), "{}", rejected.stderr);

    let rejected = cluster.weir(&["resume", "sums", &repaired, "--from-now"]);
    assert!(rejected.stderr.contains("has updating input"), "{}", rejected.stderr);

    let resumed = cluster.weir_json(&["resume", "sums"]);
    let job = text(&resumed["id"]);
    cluster.weir_json(&["update", job, &repaired]);
    append(&cluster, &[&change("d", &uncastable, &none), &change("u", &corrected, &malformed)]);
    covering(&cluster, job, 6).await;
    cluster.weir_json(&["stop", job]);
    assert_eq!(totals(&cluster), "a,11");
    assert_eq!(letters(&cluster).len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_without_event_time_is_a_dead_letter() {
    let cluster = Cluster::start(1, 1);
    let query = "SELECT k, CAST(COUNT(*) AS INT) FROM TUMBLE(TABLE readings, DESCRIPTOR(ts), INTERVAL '1' DAY)
        GROUP BY k, window_start, window_end";
    let columns = "ts TIMESTAMP(3), WATERMARK FOR ts AS ts)";
    let timed = r#"{"k":"a","ts":"2024-01-01 00:00:00"}"#;
    append(&cluster, &[timed, r#"{"k":"a"}"#, timed]);
    let script = script(&format!("{LOG}, 'scan.bounded.mode' = 'latest'"), query).replace("v STRING)", columns);
    job_in_state(&cluster, &submit(&cluster, &script, &[]), JobState::Finished).await;
    assert_eq!(totals(&cluster), "a,2");
    assert_eq!(letters(&cluster), [r#"EXPRESSION_FAILED +I {"k":"a","ts":null}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_null_in_a_not_null_column_is_a_dead_letter_of_the_sink() {
    let cluster = Cluster::start(1, 1);
    append(&cluster, &[&reading("a", "1"), r#"{"v":"2"}"#, &reading("b", "3"), r#"{"k":"c"}"#]);
    let script = script(", 'scan.bounded.mode' = 'latest'", "SELECT k, CAST(v AS INT) FROM readings")
        .replace("total INT,", "total INT NOT NULL,")
        .replace("'changelog.mode' = 'upsert'", &format!("'changelog.mode' = 'upsert'{LOG}"));
    job_in_state(&cluster, &submit(&cluster, &script, &[]), JobState::Finished).await;
    assert_eq!(totals(&cluster), "a,1 b,3");
    let expected = [r#"SINK_REJECTED +I {"k":"c","total":null}"#, r#"SINK_REJECTED +I {"k":null,"total":2}"#];
    assert_eq!(letters(&cluster), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_a_null_has_failed_resumes_with_dead_letters_of_its_sink() {
    let cluster = Cluster::start(1, 1);
    append(&cluster, &[&reading("a", "1")]);
    let strict = script("", SUM).replace("total INT,", "total INT NOT NULL,");
    let first = submit(&cluster, &strict, &["--name", "sums"]);
    covering(&cluster, &first, 1).await;
    append(&cluster, &[r#"{"k":"b"}"#, &reading("a", "10")]);
    job_in_state(&cluster, &first, JobState::Failed).await;

    let lenient = strict.replace("'changelog.mode' = 'upsert'", &format!("'changelog.mode' = 'upsert'{LOG}"));
    let resumed = cluster.weir_json(&["resume", "sums", &cluster.write("log.sql", &lenient)]);
    covering(&cluster, text(&resumed["id"]), 3).await;
    cluster.weir_json(&["stop", "sums"]);
    assert_eq!(totals(&cluster), "a,11");
    assert_eq!(letters(&cluster), [r#"SINK_REJECTED +I {"k":"b","total":null}"#]);
    let unchanged = cluster.weir_json(&["resume", "sums"]).to_string();
    assert!(!unchanged.contains("keeps its earlier rows"), "{unchanged}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_on_which_a_join_condition_fails_does_not_match() {
    let cluster = Cluster::start(1, 1);
    let query = "SELECT l.k, CAST(COUNT(r.k) AS INT) FROM (VALUES ('a', 1), ('b', 1)) AS l (k, least)
        LEFT JOIN readings AS r ON l.k = r.k AND CAST(r.v AS INT) > l.least GROUP BY l.k";
    append(&cluster, &[&reading("a", "2"), &reading("a", "1"), &reading("b", "x"), &reading("a", "3")]);
    let script = script(&format!("{LOG}, 'scan.bounded.mode' = 'latest'"), query);
    job_in_state(&cluster, &submit(&cluster, &script, &[]), JobState::Finished).await;
    assert_eq!(totals(&cluster), "a,2 b,0");
    assert!(matches!(&letters(&cluster)[..], [letter] if letter.contains(r#""x""#)), "{:?}", letters(&cluster));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_and_its_retraction_fail_alike_in_a_function() {
    if !has_python() {
        return;
    }
    let cluster = Cluster::start(1, 1);
    let module = cluster.write("shares.py", "def share(n: int) -> int:\n    return 120 // n\n");
    let query = "SELECT 'all', CAST(SUM(share(total)) AS INT)
        FROM (SELECT k, SUM(CAST(v AS INT)) AS total FROM readings GROUP BY k)";
    let declaration =
        format!("SET 'python.files' = '{module}'; CREATE TEMPORARY FUNCTION share AS 'shares.share' LANGUAGE PYTHON;");
    append(&cluster, &[&reading("a", "2"), &reading("b", "0"), &reading("c", "3"), &reading("d", "4")]);
    let job = submit(&cluster, &(declaration + &script(LOG, query)), &[]);
    covering(&cluster, &job, 4).await;
    append(&cluster, &[&reading("b", "120"), &reading("c", "-3")]);
    covering(&cluster, &job, 6).await;
    cluster.weir_json(&["stop", &job]);

    assert_eq!(totals(&cluster), "all,91");
    let reasons: Vec<String> = letters(&cluster).iter().map(|letter| letter[..18].to_owned()).collect();
    assert_eq!(reasons, ["FUNCTION_FAILED +I", "FUNCTION_FAILED +U", "FUNCTION_FAILED -U"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_record_with_a_malformed_key_or_value_is_a_dead_letter() {
    let Some(topics) = Topics::start(&[("in", 1), ("out", 1), ("errors", 1)]).await else { return };
    let mut cluster = Cluster::start(1, 1);
    let mut producer = Producer::open(&topics.client).await.expect("a producer");
    let records =
        [(r#"{"k":1}"#, Some(r#"{"v":1}"#)), ("{", Some(r#"{"v":2}"#)), ("{}", None), (r#"{"k":4}"#, Some("["))];
    for (key, value) in records.into_iter().chain([(r#"{"k":5}"#, Some(r#"{"v":5}"#))]) {
        let value = value.map(str::as_bytes);
        let record = NewRecord { topic: "in", key: Some(key.as_bytes()), value, ..NewRecord::default() };
        producer.send(&record).await.expect("a record");
    }
    producer.flush().await.expect("all records");
    let kafka = format!("{}, 'format' = 'json'", topics.connector());
    let once = "'sink.delivery-guarantee' = 'exactly-once', 'sink.transactional-id-prefix'";
    let script = format!(
        "SET 'execution.checkpointing.interval' = '10 min';
         CREATE TABLE ins (k INT, v INT) WITH ({kafka}, 'topic' = 'in', 'scan.startup.mode' = 'earliest-offset',
            'key.format' = 'json', 'key.fields' = 'k', 'value.fields-include' = 'EXCEPT_KEY'{LOG});
         CREATE TABLE errors (error_timestamp TIMESTAMP_LTZ(3) NOT NULL, error_code INT NOT NULL,
            error_details MAP<STRING NOT NULL, STRING> NOT NULL, affected_name STRING,
            source_record ROW<topic STRING, `partition` INT, `offset` BIGINT, `timestamp` TIMESTAMP_LTZ(3),
                timestamp_type STRING, headers MAP<STRING NOT NULL, VARBINARY>, `key` VARBINARY, `value` VARBINARY>)
         WITH ({kafka}, 'topic' = 'errors', {once} = 'errors');
         CREATE TABLE outs WITH ({kafka}, 'topic' = 'out', {once} = 'out') AS SELECT k, v FROM ins;"
    );
    let job = submit(&cluster, &script, &[]);
    has_read(&cluster, &job, 2).await;
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    runs_after(&cluster, &job, 1).await;
    covering(&cluster, &job, 5).await;
    cluster.weir_json(&["stop", &job]);

    assert_eq!(topics.read("out").await, [json!({"k": 1, "v": 1}), json!({"k": 5, "v": 5})]);
    let fields = |row: &Value| json!(["topic", "offset", "key", "value"].map(|field| &row["source_record"][field]));
    let letters: Vec<Value> = topics.read("errors").await.iter().map(fields).collect();
    assert_eq!(letters, [json!(["in", 1, "ew==", "eyJ2IjoyfQ=="]), json!(["in", 3, "eyJrIjo0fQ==", "Ww=="])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_is_too_large_for_a_topic_or_a_stream_is_a_dead_letter() {
    let Some(topics) = Topics::start(&[("out", 1)]).await else { return };
    let cluster = Cluster::start(1, 1);
    for guarantee in ["at-least-once", "exactly-once"] {
        the_broker_rejects_records(&topics, &cluster, guarantee).await;
    }
    let script = format!(
        "CREATE TABLE errors (error_reason STRING, affected_name STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/errors');
         CREATE TABLE topic (s STRING) WITH ({}, 'topic' = 'out', 'format' = 'json'{LOG});
         CREATE TABLE stream (s STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/out'{LOG});
         CREATE VIEW sizes AS SELECT * FROM (VALUES (1), (9000000), (2)) AS sizes (n);
         EXECUTE STATEMENT SET BEGIN
         INSERT INTO topic SELECT REPEAT('x', n) FROM sizes; INSERT INTO stream SELECT REPEAT('x', n) FROM sizes; END;",
        topics.connector()
    );
    job_in_state(&cluster, &submit(&cluster, &script, &[]), JobState::Finished).await;
    let written = [json!({"s": "x"}), json!({"s": "xx"})];
    assert_eq!(topics.read("out").await, written);
    assert_eq!(read(&cluster, "test/out"), written);
    let mut letters = read(&cluster, "test/errors");
    letters.sort_by_key(ToString::to_string);
    assert_eq!(
        letters,
        ["stream", "topic"].map(|name| json!({"error_reason": "SINK_REJECTED", "affected_name": name}))
    );
}

/// The topic has a lower limit than the producer, and is compacted, so that it rejects records without a key.
async fn the_broker_rejects_records(topics: &Topics, cluster: &Cluster, guarantee: &str) {
    let settings = [("max.message.bytes", "2000"), ("cleanup.policy", "compact")];
    let topic = NewTopic { settings: &settings, ..NewTopic::new(guarantee, 1) };
    topics.client.create_topic(&topic).await.expect("a topic");
    let script = format!(
        "CREATE TEMPORARY TABLE errors (source_text STRING, source_record ROW<topic STRING, `partition` INT, `offset` BIGINT,
            `timestamp` TIMESTAMP_LTZ(3), timestamp_type STRING, headers MAP<STRING, BYTES>, `key` BYTES, `value` BYTES>)
         WITH ('connector' = 'stream-store', 'stream' = 'test/{guarantee}');
         CREATE TEMPORARY TABLE topic (k STRING, s STRING) WITH ({}, 'topic' = '{guarantee}', 'format' = 'json',
            'key.format' = 'raw', 'key.fields' = 'k', 'value.fields-include' = 'EXCEPT_KEY',
            'sink.delivery-guarantee' = '{guarantee}'{LOG});
         INSERT INTO topic SELECT k, REPEAT('x', n)
         FROM (VALUES ('a', 3000), ('b', 1), (CAST(NULL AS STRING), 2), ('c', 3), ('d', 4000)) AS sizes (k, n);",
        topics.connector()
    );
    job_in_state(cluster, &submit(cluster, &script, &[]), JobState::Finished).await;
    let value = |length| json!({"s": "x".repeat(length)});
    assert_eq!(topics.read(guarantee).await, [1, 3].map(value));
    let letters = read(cluster, &format!("test/{guarantee}"));
    let letters: Vec<Value> =
        letters.iter().map(|row| json!([row["source_record"]["key"], row["source_text"]])).collect();
    let expected = [(Some("YQ=="), 3000), (None, 2), (Some("ZA=="), 4000)];
    assert_eq!(letters, expected.map(|(key, length)| json!([key, value(length).to_string()])));
}

#[test]
fn files_have_dead_letters_up_to_a_limit_and_mistakes_are_explained() {
    let cluster = Cluster::start(1, 1);
    let run = |lines: &str, options: &str, statement: &str| {
        let script = format!(
            "{SINKS} CREATE TEMPORARY TABLE lines (k STRING, n INT, total AS 12 / n)
             WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv'{options}); {statement}",
            cluster.write("lines.csv", lines)
        );
        cluster.weir(&["sql", "--format", "csv", "-e", &script])
    };
    let copy = "INSERT INTO totals SELECT k, total FROM lines";
    let lines = "a,1\nb,x\nc,0\nd,4\n";
    let ran = run(lines, LOG, &format!("SET 'table.dml-sync' = 'true'; {copy}"));
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    assert_eq!(totals(&cluster), "a,12 d,3");
    let expected = [r#"EXPRESSION_FAILED +I {"k":"c","n":0}"#, "MALFORMED_RECORD - b,x"];
    assert_eq!(letters(&cluster), expected);

    let query = "SELECT k, total FROM lines";
    for options in [LOG, ", 'error-handling.mode' = 'ignore'"] {
        let ran = run(lines, options, query);
        assert_eq!(ran.stdout, "k,total\na,12\nd,3\n", "{}", ran.stderr);
        assert!(ran.stderr.contains("malformed records were skipped"), "{}", ran.stderr);
    }
    assert_eq!(letters(&cluster), expected, "a query writes no dead letters");

    let mistakes = BTreeMap::from([
        (r#"division by zero; the input is {"n":0}"#, run("c,0\n", "", query)),
        ("more than 50% of the rows of table lines have failed", run(&"b,x\n".repeat(501), LOG, query)),
        ("error_log of table lines does not exist", run(lines, ", 'error-handling.mode' = 'log'", copy)),
        ("table lines would receive its own dead letters", run(lines, &LOG.replace("errors", "lines"), copy)),
        ("dead letters have no column k for table totals", run(lines, &LOG.replace("errors", "totals"), copy)),
    ]);
    for (message, ran) in mistakes {
        assert!(ran.code != 0 && ran.stderr.contains(message), "{message}: {}", ran.stderr);
    }
}
