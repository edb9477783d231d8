//! Tests file tables in object stores, with pyarrow as the independent writer and reader.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_proto::pb::client::v1::JobState;
use weir_testkit::object_store::{Fault, ObjectServer};

use crate::support::{covering, drain, has_read, runs_after, submit};

const BATCH: &str = "SET 'execution.runtime-mode' = 'batch'; SET 'table.dml-sync' = 'true';";

fn minio() -> Option<ObjectServer> {
    ObjectServer::is_installed(&["minio", "pyarrow"]).then(|| ObjectServer::minio().expect("MinIO starts"))
}

fn table(server: &ObjectServer, definition: &str, key: &str, options: &str) -> String {
    let access = server.table_options();
    format!(
        "CREATE TEMPORARY TABLE {definition} WITH ('connector' = 'filesystem', 'path' = '{}', {options}, {access});",
        server.url(key)
    )
}

fn python(server: &ObjectServer, lines: &[&str]) -> String {
    server.pyarrow(&lines.join("\n")).unwrap_or_else(|error| panic!("{error}"))
}

/// Runs a script in batch mode, and returns the rows that have the column `n`.
fn query(cluster: &Cluster, script: &str) -> Vec<Value> {
    let ran = cluster.weir(&["--json", "sql", "-f", &cluster.write("query.sql", &format!("{BATCH} {script}"))]);
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
    let rows = serde_json::Deserializer::from_str(&ran.stdout).into_iter::<Value>().flatten();
    rows.filter(|row| row.get("n").is_some()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn discovered_objects_are_copied_exactly_once_despite_crashes_and_lost_responses() {
    let Some(server) = minio() else { return };
    let put = |number: u32| {
        python(
            &server,
            &[
                &format!("with s3.open_output_stream('weir/in/{number}.csv.gz') as file:"),
                &format!("  file.write(''.join(f'{{{number} * 100 + id}}\\n' for id in range(100)).encode())"),
            ],
        )
    };
    server.proxy().inject_every(13, Fault::DropResponse);
    server.proxy().inject_every(17, Fault::Status(503));
    let mut cluster = Cluster::start(3, 1);
    let marked = "'format' = 'parquet', 'sink.partition-commit.policy.kind' = 'success-file'";
    let script = table(&server, "ins (id INT)", "in/*.gz", "'format' = 'csv', 'source.monitor-interval' = '200 ms'")
        + &table(&server, "outs (id INT, p INT) PARTITIONED BY (p)", "out", marked)
        + "SET 'execution.checkpointing.interval' = '1 h'; INSERT INTO outs SELECT id, id % 2 FROM ins;";
    let job = submit(&cluster, &script, &["-p", "2"]);
    put(0);
    has_read(&cluster, &job, 100).await;

    // The commit copies files to their visible names, but the JobManager dies before it can delete the hidden ones.
    server.proxy().inject("DELETE", ".prepared-", Fault::Status(503), usize::MAX);
    let mut checkpoint = cluster.weir_in_background(&["checkpoint", &job]);
    let is_deletion = |request: &String| request.starts_with("DELETE") && request.contains(".prepared-");
    let deadline = Instant::now() + DEADLINE;
    while !server.proxy().requests().iter().any(is_deletion) {
        assert!(Instant::now() < deadline, "no commit has begun");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.kill("jobmanager");
    checkpoint.kill().expect("it is a child");
    checkpoint.wait().expect("it is a child");
    server.proxy().clear();
    server.proxy().inject_every(13, Fault::DropResponse);
    cluster.restart("jobmanager");
    put(1);
    covering(&cluster, &job, 200).await;

    put(2);
    let attempt = runs_after(&cluster, &job, 0).await;
    let shown = cluster.weir_json(&["job", "show", &job]);
    assert!(!shown.to_string().contains(server.settings()[2].1), "the secret key is masked");
    cluster.kill(shown["chains"][0]["subtasks"][0]["task_manager"].as_str().expect("a name"));
    runs_after(&cluster, &job, attempt).await;
    covering(&cluster, &job, 300).await;
    drain(&cluster, &job).await;

    python(
        &server,
        &[
            "rows = pa.dataset.dataset('weir/out', filesystem=s3, partitioning='hive').to_table().sort_by('id').to_pylist()",
            "assert rows == [{'id': id, 'p': id % 2} for id in range(300)], rows",
        ],
    );
    let mut others = server.keys("out/").expect("a listing");
    others.retain(|key| !key.contains("/part-") && !key.contains("/.beacon-"));
    assert_eq!(others, ["out/p=0/_SUCCESS", "out/p=1/_SUCCESS"]);
}

#[test]
fn only_the_needed_columns_and_row_groups_of_a_parquet_object_are_fetched() {
    let Some(server) = minio() else { return };
    python(
        &server,
        &[
            "ids = range(20000)",
            "rows = pa.table({'id': pa.array(ids, 'int32'), 'name': [f'ä{id:05}' for id in ids],",
            "  'ts': pa.array([id * 10**6 for id in ids], pa.timestamp('us')), 'wide': [f'{id:200}' for id in ids]})",
            "pa.parquet.write_table(rows, 'weir/t.parquet', filesystem=s3, row_group_size=1000, compression='none')",
        ],
    );
    let cluster = Cluster::start(1, 1);
    let definition =
        table(&server, "t (id BIGINT, name STRING, ts TIMESTAMP(3), wide STRING)", "t.parquet", "'format' = 'parquet'");
    for (select, expected) in [
        ("COUNT(id) AS n FROM t WHERE id = 5 OR name > 'ä19997'", 3),
        ("COUNT(wide) AS n FROM t WHERE id BETWEEN 4999 AND 5000", 2),
        ("COUNT(wide) AS n FROM t WHERE name IN ('ä07000', 'ä08999')", 2),
        ("COUNT(wide) AS n FROM t WHERE ts <= TIMESTAMP '1970-01-01 00:16:40'", 1001),
        ("COUNT(wide) AS n FROM t WHERE id < -1", 0),
    ] {
        let before = server.proxy().response_bytes();
        assert_eq!(query(&cluster, &format!("{definition} SELECT {select};")), [json!({"n": expected})], "{select}");
        let fetched = server.proxy().response_bytes() - before;
        assert!(fetched < 1 << 20, "{select}: {fetched} bytes of more than 4 MB");
    }
}

#[test]
fn a_csv_object_with_quoted_line_breaks_is_read_in_ranges() {
    let Some(server) = minio() else { return };
    python(
        &server,
        &[
            r#"records = ''.join(f'{id},"' + '7,""x""\n' * 100 + '"\n' for id in range(3000))"#,
            r"with s3.open_output_stream('weir/t.csv') as file: file.write(('id,s\n' + records).encode())",
        ],
    );
    let cluster = Cluster::start(1, 2);
    let options = "'format' = 'csv', 'csv.ignore-first-line' = 'true', 'source.split-size' = '1 mb'";
    let script = table(&server, "t (id INT, s STRING)", "t.csv", options)
        + "SET 'parallelism.default' = '2'; SELECT COUNT(*) AS n, COUNT(DISTINCT id) AS ids, COUNT(DISTINCT s) AS texts FROM t;";
    assert_eq!(query(&cluster, &script), [json!({"n": 3000, "ids": 3000, "texts": 1})]);
}

#[test]
fn tables_in_azure_are_written_overwritten_and_read_in_every_kind_of_file() {
    if !ObjectServer::is_installed(&["azurite"]) {
        return;
    }
    let server = ObjectServer::azurite().expect("Azurite starts");
    let cluster = Cluster::start(1, 2);
    let protobuf = r#", 'protobuf.schema' = 'syntax = "proto3"; message R { int32 id = 1; }', 'protobuf.message-class-name' = 'R'"#;
    for (format, options) in [("json", ""), ("avro", ""), ("parquet", ""), ("protobuf", protobuf)] {
        let script = table(
            &server,
            "t (id INT, p STRING) PARTITIONED BY (p)",
            format,
            &format!("'format' = '{format}'{options}"),
        ) + "INSERT INTO t VALUES (1, 'a:b'), (20, 'c'); INSERT OVERWRITE t VALUES (300, 'a:b'); SELECT SUM(id) AS n FROM t;";
        assert_eq!(query(&cluster, &script), [json!({"n": 320})], "{format}");
    }
}

#[test]
fn a_table_without_keys_is_rejected_at_once_and_does_not_borrow_those_of_the_server() {
    let Some(server) = minio() else { return };
    let mut cluster = Cluster::start(1, 1);
    let environment: Vec<_> = server.environment().into_iter().map(|(name, value)| (name, value.to_owned())).collect();
    cluster.terminate("jobmanager");
    cluster.restart_with("jobmanager", &environment);
    let endpoint = format!("'s3.endpoint' = 'http://{}'", server.proxy().address());
    let definition = table(&server, "t (id INT)", "t", "'format' = 'csv'").replace(&server.table_options(), &endpoint);
    for statement in ["SELECT * FROM t", "INSERT INTO t VALUES (1)"] {
        let ran = cluster.weir(&["sql", "-e", &format!("{definition} {statement}")]);
        assert!(ran.stderr.contains("[PERMISSION_DENIED]: could not list s3://weir/t"), "{}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_objects_appear_once_after_a_kill_a_savepoint_and_a_cancellation() {
    let Some(server) = minio() else { return };
    let mut cluster = Cluster::start(2, 1);
    cluster.weir_json(&["stream", "create", "test/ids"]);
    let script = format!(
        "CREATE TEMPORARY TABLE ins (id INT) WITH ('connector' = 'stream-store', 'stream' = 'test/ids', 'format' = 'json');
         {} SET 'execution.checkpointing.interval' = '1 h'; INSERT INTO outs SELECT id FROM ins;",
        table(&server, "outs (id INT)", "out", "'format' = 'parquet', 'auto-compaction' = 'true', 'sink.rolling-policy.rollover-interval' = '1 h'")
    );
    let job = submit(&cluster, &script, &[]);
    let commit_row = async |cluster: &Cluster, id: usize| {
        cluster.weir_json(&[
            "stream",
            "append",
            "test/ids",
            &cluster.write("row.jsonl", &json!({"id": id}).to_string()),
        ]);
        covering(cluster, &job, id + 1).await;
    };
    let check_files = |expected: &str| {
        python(
            &server,
            &[
                "files = pa.dataset.dataset('weir/out', filesystem=s3).get_fragments()",
                "ids = sorted(file.to_table()['id'].to_pylist() for file in files)",
                &format!("assert ids == {expected}, ids"),
            ],
        )
    };
    for id in 0..3 {
        commit_row(&cluster, id).await;
    }
    check_files("[]");

    let attempt = runs_after(&cluster, &job, 0).await;
    let shown = cluster.weir_json(&["job", "show", &job]);
    cluster.kill(shown["chains"][0]["subtasks"][0]["task_manager"].as_str().expect("a name"));
    runs_after(&cluster, &job, attempt).await;
    for id in 3..5 {
        commit_row(&cluster, id).await;
    }
    cluster.weir_json(&["savepoint", &job]);
    let requests = server.proxy().requests().len();
    // A savepoint completes only after its commit, which has nothing to do.
    cluster.weir_json(&["savepoint", &job]);
    assert_eq!(server.proxy().requests()[requests..], [""; 0]);
    check_files("[[0, 1, 2], [3, 4]]");

    commit_row(&cluster, 5).await;
    cluster.weir_json(&["cancel", &job]);
    check_files("[[0, 1, 2], [3, 4], [5]]");
    assert_eq!(server.keys("out/.s").expect("a listing"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwrite_that_obtains_its_lock_after_a_forced_cancellation_changes_nothing() {
    let Some(server) = minio() else { return };
    let cluster = Cluster::start(1, 1);
    let numbers = table(&server, "numbers (n INT)", "numbers", "'format' = 'csv'");
    query(&cluster, &format!("{numbers} INSERT INTO numbers VALUES (1);"));
    server.proxy().inject("PUT", ".overwrite-lock", Fault::Status(503), usize::MAX);
    let script = format!("SET 'execution.runtime-mode' = 'batch'; {numbers} INSERT OVERWRITE numbers VALUES (2);");
    let job = submit(&cluster, &script, &[]);
    let deadline = Instant::now() + DEADLINE;
    while !server.proxy().requests().iter().any(|request| request.contains(".overwrite-lock")) {
        assert!(Instant::now() < deadline, "no commit has begun");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.weir_json(&["cancel", "--force", &job]);
    server.proxy().clear();
    job_until(&cluster, &job, "settled output", |detail| detail.waiting_for.is_empty()).await;
    assert_eq!(query(&cluster, &format!("{numbers} SELECT n FROM numbers;")), [json!({"n": 1})]);
    let rows = query(&cluster, &format!("{numbers} INSERT OVERWRITE numbers VALUES (3); SELECT n FROM numbers;"));
    assert_eq!(rows, [json!({"n": 3})]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_overwrite_keeps_later_rows_and_marks_its_partition_last() {
    let Some(server) = minio() else { return };
    let cluster = Cluster::start(1, 2);
    let options = "'format' = 'csv', 'sink.partition-commit.policy.kind' = 'success-file'";
    let marked = table(&server, "t (n INT, p INT) PARTITIONED BY (p)", "t", options);
    let plain = table(&server, "t (n INT, p INT) PARTITIONED BY (p)", "t", "'format' = 'csv'");
    let is_marked = |partition: &str| {
        let lookup = format!("print(s3.get_file_info('weir/t/{partition}/_SUCCESS').is_file)");
        python(&server, &[&lookup]).trim() == "True"
    };
    python(&server, &["with s3.open_output_stream('weir/t/p=1/old.csv') as file: file.write(b'1')"]);
    server.proxy().inject("DELETE", "old.csv", Fault::Status(403), usize::MAX);
    let script = format!("SET 'execution.runtime-mode' = 'batch'; {marked} INSERT OVERWRITE t VALUES (20, 1);");
    let job = submit(&cluster, &script, &[]);
    job_until(&cluster, &job, "a failed deletion", |detail| detail.waiting_for.concat().contains("old.csv")).await;
    assert!(!is_marked("p=1"));
    query(&cluster, &format!("{plain} INSERT INTO t VALUES (300, 1);"));
    server.proxy().clear();
    job_until(&cluster, &job, "settled output", |detail| detail.waiting_for.is_empty()).await;
    assert_eq!(query(&cluster, &format!("{plain} SELECT SUM(n) AS n FROM t;")), [json!({"n": 320})]);
    assert!(is_marked("p=1"));

    let nothing = "SELECT n FROM (VALUES (1)) v (n) WHERE n > 1";
    query(&cluster, &format!("{marked} INSERT OVERWRITE t PARTITION (p = 2) {nothing};"));
    assert!(is_marked("p=2"));
    let whole = table(&server, "u (n INT)", "u", "'format' = 'csv'");
    let emptied =
        format!("{whole} INSERT INTO u VALUES (1); INSERT OVERWRITE u {nothing}; SELECT COUNT(*) AS n FROM u;");
    assert_eq!(query(&cluster, &emptied), [json!({"n": 0})]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwrite_waits_for_an_insert_whose_commit_is_incomplete() {
    let Some(server) = minio() else { return };
    let cluster = Cluster::start(1, 2);
    let script = table(&server, "t (n INT, p INT) PARTITIONED BY (p)", "t", "'format' = 'csv'");
    let script = format!("SET 'execution.runtime-mode' = 'batch'; {script}");
    server.proxy().inject("PUT", "2/part-", Fault::Status(403), usize::MAX);
    let insert = submit(&cluster, &format!("{script} INSERT INTO t VALUES (1, 1), (2, 2), (4, 3);"), &[]);
    job_until(&cluster, &insert, "a failed commit", |detail| detail.waiting_for.concat().contains("403")).await;
    let overwrite = submit(&cluster, &format!("{script} INSERT OVERWRITE t VALUES (10, 1), (20, 2);"), &[]);
    let waits = "another job is committing an insert";
    job_until(&cluster, &overwrite, "a wait", |detail| detail.waiting_for.concat().contains(waits)).await;
    server.proxy().clear();
    for job in [insert, overwrite] {
        job_in_state(&cluster, &job, JobState::Finished).await;
    }
    assert_eq!(query(&cluster, &format!("{script} SELECT SUM(n) AS n FROM t;")), [json!({"n": 34})]);
}
