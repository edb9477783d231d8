//! Tests `weir sql`: query results reach the client, finished queries leave no resources, and declarations persist for
//! other sessions.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::{Value, json};
use weir_integration_tests::cluster::{Cluster, Ran};
use weir_integration_tests::polling::Polling;

use crate::support::jobmanagers::{asked, leader};

const ORDERS: &str =
    "CREATE TABLE orders (id INT, page STRING) WITH ('connector' = 'datagen', 'number-of-rows' = '100',
    'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '100', 'fields.page.length' = '3');";
const ENDLESS: &str = "CREATE TABLE endless (id BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '1000', 'fields.id.min' = '0');";

fn ok(ran: Ran) -> String {
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    ran.stdout
}

/// Returns the remaining jobs and reader groups.
fn left(cluster: &Cluster) -> (Value, Value) {
    (asked(cluster, &["list", "-a"]), asked(cluster, &["group", "list"]))
}

fn until_nothing_is_left(cluster: &Cluster) {
    let polling = Polling::start();
    while left(cluster) != (json!([]), json!([])) {
        assert!(polling.retry(), "{:#?}", left(cluster));
    }
}

fn until_a_query_runs(cluster: &Cluster) {
    let polling = Polling::start();
    while asked(cluster, &["list"])[0]["state"] != "RUNNING" {
        assert!(polling.retry(), "the query does not run");
    }
}

#[test]
fn query_prints_table_csv_and_json_and_leaves_no_job_or_group() {
    let cluster = Cluster::start(2, 2);
    assert_eq!(ok(cluster.weir(&["sql", "-e", "SELECT 1 AS a, 'x' AS b"])), "a  b\n1  x\n");
    let query = "SELECT * FROM (VALUES (1, 'x'), (2, CAST(NULL AS STRING))) AS t (a, b)";
    assert_eq!(ok(cluster.weir(&["sql", "--format", "csv", "-e", query])), "a,b\n1,x\n2,\n");
    // A comment does not extend into the next `-e` argument.
    let two = ["sql", "--format", "csv", "-e", "SELECT 1 AS a -- one", "-e", "SELECT 2 AS a"];
    assert_eq!(ok(cluster.weir(&two)), "a\n1\na\n2\n");
    let lines = ok(cluster.weir(&["sql", "--json", "-e", query]));
    let rows: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(rows, [json!({"a": 1, "b": "x"}), json!({"a": 2, "b": null})]);
    assert_eq!(left(&cluster), (json!([]), json!([])));
}

#[test]
fn updating_result_is_shown_as_a_final_table_or_a_changelog() {
    let cluster = Cluster::start(2, 2);
    let stream = cluster.write("in.jsonl", "{\"k\":\"a\"}\n{\"k\":\"b\"}\n{\"k\":\"a\"}\n");
    ok(cluster.weir(&["stream", "append", "test/in", &stream, "--create", "1"]));
    let table = "CREATE TEMPORARY TABLE t (k STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json',
        'scan.bounded.mode' = 'latest')";
    let query = "SELECT k, COUNT(*) AS n FROM t GROUP BY k";
    let sorted = format!("{table}; {query} ORDER BY n DESC, k");
    assert_eq!(ok(cluster.weir(&["sql", "-p", "2", "--format", "csv", "-e", &sorted])), "k,n\na,2\nb,1\n");
    let changes = ok(cluster.weir(&["sql", "--changelog", "--format", "csv", "-e", table, "-e", query]));
    let of_a: Vec<&str> = changes.lines().filter(|line| line.contains(",a,")).collect();
    // Both rows may arrive in one batch.
    assert!(of_a == ["+I,a,2"] || of_a == ["+I,a,1", "-U,a,1", "+U,a,2"], "{changes}");
    until_nothing_is_left(&cluster);
}

#[test]
fn an_endless_query_ends_with_its_limit_or_its_client() {
    let cluster = Cluster::start(1, 2);
    ok(cluster.weir(&["sql", "-e", ENDLESS]));
    let rows = ok(cluster.weir(&["sql", "--json", "--limit", "7", "-e", "SELECT id FROM endless"]));
    assert_eq!(rows.lines().count(), 7);
    until_nothing_is_left(&cluster);
    // Kill a client that does not read its output. Until then, it backpressures the job.
    let mut client = cluster.weir_in_background(&["sql", "-e", "SELECT id FROM endless"]);
    until_a_query_runs(&cluster);
    client.kill().expect("killed");
    client.wait().expect("ended");
    until_nothing_is_left(&cluster);
}

#[test]
fn a_query_on_a_stream_ends_after_the_rows_of_its_limit() {
    let cluster = Cluster::start(1, 2);
    ok(cluster.weir(&["sql", "-e", ENDLESS]));
    let queries = "SELECT 1 AS a FROM endless LIMIT 3; SELECT id FROM endless LIMIT 0; SELECT 2 AS b FROM (SELECT id FROM endless LIMIT 1)";
    assert_eq!(ok(cluster.weir(&["sql", "--format", "csv", "-e", queries])), "a\n1\n1\n1\nid\nb\n2\n");
    let unsorted = cluster.weir(&["sql", "--limit", "1", "-e", "SELECT id FROM endless ORDER BY id"]);
    assert!(unsorted.stderr.contains("its rows arrive unsorted"), "{}", unsorted.stderr);
    until_nothing_is_left(&cluster);
}

#[test]
fn rows_are_sorted_by_keys_that_are_not_selected() {
    let cluster = Cluster::start(1, 2);
    let from = "FROM (VALUES (1, 30), (2, 10), (3, 20), (2, 50)) AS t (id, grams)";
    for (query, expected) in [
        (format!("SELECT id {from} ORDER BY t.grams"), "id\n2\n3\n1\n2\n"),
        (format!("(SELECT id {from} GROUP BY id ORDER BY SUM(grams) DESC)"), "id\n2\n1\n3\n"),
        (format!("SELECT id {from} ORDER BY -grams LIMIT 2 OFFSET 1"), "id\n1\n3\n"),
    ] {
        assert_eq!(ok(cluster.weir(&["sql", "-p", "2", "--format", "csv", "-e", &query])), expected, "{query}");
    }
}

#[test]
fn with_dml_sync_a_statement_reads_the_rows_of_the_insert_before_it() {
    let cluster = Cluster::start(1, 2);
    let table = |name: &str| {
        let path = cluster.path(name);
        format!("CREATE TABLE {name} (n INT) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'json');")
    };
    ok(cluster.weir(&["sql", "-e", &(table("first") + &table("second"))]));
    let inserts =
        "SET 'table.dml-sync' = 'true'; INSERT INTO first VALUES (1); INSERT INTO second SELECT n * 10 FROM first;";
    let script = cluster.write("two.sql", inserts);
    ok(cluster.weir(&["run", &script]));
    let again = format!("{inserts} SELECT n FROM second");
    assert_eq!(ok(cluster.weir(&["sql", "--format", "csv", "-e", &again])), "n\n10\n10\n10\n");
    let restored = cluster.weir(&["run", "-s", "any", &script]);
    assert!(restored.stderr.contains("the script runs as 2 jobs"), "{}", restored.stderr);
}

#[test]
fn client_that_reads_only_the_first_row_does_not_wait_for_more() {
    let cluster = Cluster::start(1, 2);
    let line = cluster.write("in.jsonl", "{\"k\":\"a\"}\n");
    ok(cluster.weir(&["stream", "append", "test/in", &line, "--create", "1"]));
    let table = "CREATE TEMPORARY TABLE t (k STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json')";
    let query = ["sql", "--json", "-e", table, "-e", "SELECT k FROM t"];
    for command in [query.as_slice(), &["stream", "read", "test/in", "--follow"]] {
        let mut client = cluster.weir_printing_to(command, Stdio::piped());
        let mut first = String::new();
        BufReader::new(client.stdout.take().expect("a pipe")).read_line(&mut first).expect("a row");
        assert_eq!(first, "{\"k\":\"a\"}\n");
        assert!(client.wait().expect("ended").success());
    }
    until_nothing_is_left(&cluster);
}

#[test]
fn a_query_outlives_the_leadership_of_its_jobmanager_but_not_the_jobmanager() {
    let mut cluster = Cluster::start_group(3, 1, 2);
    ok(cluster.weir(&["sql", "-e", ENDLESS]));
    let mut client = cluster.weir_in_background(&["sql", "--limit", "5000", "-e", "SELECT id FROM endless"]);
    until_a_query_runs(&cluster);
    let first = leader(&cluster);
    cluster.freeze(&first);
    while leader(&cluster) == first {}
    cluster.thaw(&first);
    assert!(client.wait().expect("ended").success());
    until_nothing_is_left(&cluster);

    // The stream is quiet, so no row delivery can fail.
    let stream = cluster.write("in.jsonl", "{\"k\":\"a\"}\n");
    ok(cluster.weir(&["stream", "append", "test/in", &stream, "--create", "1"]));
    let quiet =
        "CREATE TABLE quiet (k STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json')";
    ok(cluster.weir(&["sql", "-e", quiet]));
    let mut client = cluster.weir_in_background(&["sql", "-e", "SELECT k FROM quiet"]);
    until_a_query_runs(&cluster);
    cluster.kill(&leader(&cluster));
    assert_eq!(client.wait().expect("ended").code(), Some(17));
    until_nothing_is_left(&cluster);
}

#[test]
fn errors_have_their_place_in_the_script_and_the_exit_code_of_run() {
    let cluster = Cluster::start(1, 1);
    let script = cluster.write("script.sql", "SELECT 1 AS a;\n\nSELECT b\nFROM nowhere;\nSELECT 2 AS a;");
    let failed = cluster.weir(&["sql", "-f", &script]);
    assert_eq!((failed.code, failed.stdout.as_str()), (3, "a\n1\n"));
    assert!(
        failed.stderr.starts_with("error[INVALID_SQL]: line 4, column 6: table nowhere does not exist"),
        "{}",
        failed.stderr
    );
    assert!(failed.stderr.contains("FROM nowhere\n         ^"), "{}", failed.stderr);
    let failed = cluster.weir(&["sql", "-e", "SELECT 1 / (n - 1) FROM (VALUES (1)) AS t (n)"]);
    assert_ne!(failed.code, 0, "{}", failed.stdout);
    until_nothing_is_left(&cluster);
}

#[test]
fn declarations_persist_and_script_declarations_shadow_them() {
    let mut cluster = Cluster::start(1, 2);
    ok(cluster.weir(&["sql", "-e", ORDERS, "-e", "CREATE VIEW few AS SELECT id FROM orders WHERE id <= 2"]));
    let secret = "CREATE TABLE s (a INT) WITH ('connector' = 'print', 'print-identifier' = 'x')";
    ok(cluster.weir(&["sql", "-e", secret, "-e", "ALTER TABLE s SET ('print-identifier' = 'y\x01')"]));
    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    assert_eq!(ok(cluster.weir(&["sql", "-e", "SHOW TABLES"])), "few\norders\ns\n");
    assert_eq!(ok(cluster.weir(&["sql", "-e", "SHOW VIEWS"])), "few\n");
    let views: Value = serde_json::from_str(&ok(cluster.weir(&["sql", "--json", "-e", "SHOW VIEWS"]))).expect("JSON");
    assert_eq!(views, json!({"text": "few\n", "rows": [{"view name": "few"}]}));
    assert!(ok(cluster.weir(&["sql", "-e", "SHOW CREATE TABLE s"])).contains("'print-identifier' = 'y\x01'"));
    assert_eq!(ok(cluster.weir(&["sql", "--format", "csv", "-e", "SELECT * FROM few ORDER BY id"])), "id\n1\n2\n");
    let taken = cluster.weir(&["sql", "-e", "CREATE TABLE few (a INT) WITH ('connector' = 'print')"]);
    assert_eq!(taken.code, 3, "{}", taken.stderr);
    // The script declares its own table with the same name.
    let own = "CREATE TABLE orders (id INT) WITH ('connector' = 'datagen', 'number-of-rows' = '5');
        CREATE TABLE out (id INT) WITH ('connector' = 'blackhole'); INSERT INTO out SELECT id FROM orders;
        INSERT INTO out SELECT id FROM few;";
    let script = cluster.write("own.sql", own);
    ok(cluster.weir(&["run", &script]));
    assert_eq!(cluster.weir_json(&["job", "show", "own"])["rows_out"], 7);
    ok(cluster.weir(&["sql", "-e", "DROP TABLE orders"]));
    let broken = cluster.weir(&["sql", "-e", "SELECT * FROM few"]);
    assert!(broken.code == 3 && broken.stderr.contains("view few cannot be read any more"), "{}", broken.stderr);
    ok(cluster.weir(&["sql", "-e", "DROP VIEW few; DROP TABLE s"]));
    assert_eq!(ok(cluster.weir(&["sql", "-e", "SHOW TABLES"])), "");
}
