//! Tests small bounded jobs that run to completion.

use std::collections::BTreeMap;

use weir_integration_tests::cluster::Cluster;
use weir_testkit::size::sized;

use crate::support::read;

const GROUPS: u64 = 60;

#[tokio::test(flavor = "multi_thread")]
async fn small_jobs_end_at_their_first_attempt_with_every_row_written_once() {
    // A race that cuts off the last rows fails about one job in 20 to 30.
    let job_count: u64 = sized(20, 80);
    let cluster = Cluster::start(2, 2);
    let rows: String = (0..GROUPS).map(|k| format!("{{\"k\": {k}, \"s\": \"abcdefghij\"}}\n")).collect();
    let input = cluster.write("in.json", &rows);
    for job in 0..job_count {
        let script = format!(
            "CREATE TABLE t (k INT, s STRING) WITH ('connector' = 'filesystem', 'path' = '{input}', 'format' = 'json');
             CREATE TABLE o (job INT, k INT, n INT)
             WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'format' = 'debezium-json');
             INSERT INTO o SELECT {job}, k, CHAR_LENGTH(MAX(b))
             FROM (SELECT k, REPEAT(s, 10000) AS b FROM t) GROUP BY k;"
        );
        let ran = cluster.weir(&["run", "-p", "4", &cluster.write("job.sql", &script)]);
        assert_eq!(ran.code, 0, "job {job}: {}", ran.stderr);
    }
    let jobs = cluster.weir_json(&["list", "--all"]);
    let attempts: Vec<_> = jobs.as_array().expect("jobs").iter().map(|job| job["attempt"].as_u64()).collect();
    assert_eq!(attempts, vec![Some(1); job_count as usize]);
    let mut written = BTreeMap::new();
    for change in read(&cluster, "test/out") {
        assert_eq!((change["op"].as_str(), change["after"]["n"].as_u64()), (Some("c"), Some(100_000)), "{change}");
        *written.entry((change["after"]["job"].as_u64(), change["after"]["k"].as_u64())).or_insert(0) += 1;
    }
    let once = (0..job_count).flat_map(|job| (0..GROUPS).map(move |k| ((Some(job), Some(k)), 1)));
    assert_eq!(written, once.collect());
}

/// A job that computes `expression` of `a`.
fn script(expression: &str) -> String {
    format!(
        "CREATE TABLE s (a BIGINT) WITH ('connector' = 'datagen', 'number-of-rows' = '10');
         CREATE TABLE d (a STRING) WITH ('connector' = 'blackhole');
         INSERT INTO d SELECT CAST({expression} AS STRING) FROM s;"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn expressions_as_deep_as_any_that_is_planned_are_computed() {
    let cluster = Cluster::start(1, 1);
    let chain = |operand: &str, operator: &str, count: usize| vec![operand; count].join(operator);
    let calls = |open: &str, close: &str, count: usize| format!("{}a{}", open.repeat(count), close.repeat(count));
    type Deep<'a> = Box<dyn Fn(usize) -> String + 'a>;
    let kinds: [Deep<'_>; 5] = [
        Box::new(|depth| chain("a", " + ", depth)),
        Box::new(|depth| chain("CAST(a AS STRING)", " || ", depth)),
        Box::new(|depth| chain("a = 7", " OR ", depth)),
        Box::new(|depth| calls("ABS(", ")", depth)),
        Box::new(|depth| calls("CASE WHEN a > 1 THEN a ELSE ", " END", depth)),
    ];
    for deep in kinds {
        // Binary search for the deepest nesting that is accepted.
        let mut taken = 1;
        let mut refused = 512;
        while refused - taken > 1 {
            let depth = (taken + refused) / 2;
            let ran = cluster.weir(&["explain", &cluster.write("deep.sql", &script(&deep(depth)))]);
            match ran.code {
                0 => taken = depth,
                _ => refused = depth,
            }
        }
        assert!(taken > 20, "{}", deep(taken));
        let ran = cluster.weir(&["run", &cluster.write("deep.sql", &script(&deep(taken)))]);
        assert_eq!(ran.code, 0, "{taken} levels of {}: {}", deep(2), ran.stderr);
    }
    let status = cluster.weir_json(&["cluster", "status"]);
    assert_eq!(status["task_managers"].as_array().map(Vec::len), Some(1), "{status:#}");
}

#[test]
fn ambiguous_csv_input_is_reported_by_a_query_and_by_a_job() {
    let cluster = Cluster::start(1, 1);
    let path = cluster.write("padded.csv", "1, Ann\n");
    let table = format!(
        "CREATE TEMPORARY TABLE t (id INT, name STRING) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv');"
    );
    let query = cluster.weir(&["sql", "-e", &format!("{table} SELECT name FROM t")]);
    let sink = "CREATE TEMPORARY TABLE o (name STRING) WITH ('connector' = 'blackhole');";
    let job =
        cluster.weir(&["run", &cluster.write("job.sql", &format!("{table} {sink} INSERT INTO o SELECT name FROM t;"))]);
    for ran in [query, job] {
        assert_eq!((ran.code, ran.stderr.matches("csv.trim-spaces").count()), (0, 1), "{}", ran.stderr);
    }
}
