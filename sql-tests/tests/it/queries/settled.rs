//! Tests of intermediate results that cannot be computed or are too wide. They must not appear in the output or fail
//! the job.

use std::fmt::Write as _;

use weir_sql_tests::job::{Leg, run, run_at_random};
use weir_sql_tests::rows::texts;

fn file(text: &str) -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("rows");
    std::fs::write(&path, text).expect("a writable directory");
    let path = path.to_str().expect("UTF-8").to_owned();
    (directory, path)
}

/// Returns the final result of a query over `t (id INT)` and `u (n INT)`, regardless of which table is read first.
fn results(u: &str, query: &str) -> Result<Vec<String>, String> {
    let (_t, t) = file("{\"id\":1}\n{\"id\":2}\n");
    let (_u, u) = file(u);
    let table = |name: &str, column: &str, path: &str| {
        format!(
            "CREATE TABLE {name} ({column} INT) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'json');"
        )
    };
    let script = format!(
        "{} {} CREATE TABLE out (id INT, v BIGINT) WITH ('connector' = 'print'); INSERT INTO out {query};",
        table("t", "id", &t),
        table("u", "n", &u)
    );
    let mut found = None;
    for seed in 0..6 {
        let output = run_at_random(&script, &[Leg::to_the_end(3)], seed).map_err(|error| error.to_string())?;
        let rows = output.table("out").and_then(|written| written.folded()).expect("rows");
        let mut rows = texts(&rows).expect("texts");
        rows.sort();
        assert_eq!(&rows, found.get_or_insert_with(|| rows.clone()), "seed {seed}");
    }
    Ok(found.unwrap_or_default())
}

fn numbers(numbers: std::ops::Range<i64>) -> String {
    numbers.fold(String::new(), |mut text, n| {
        writeln!(text, "{{\"n\":{n}}}").expect("texts grow");
        text
    })
}

#[test]
fn errors_from_intermediate_subquery_results_do_not_fail_the_job() {
    let u = numbers(0..400);
    let ratio = "SELECT id, (SELECT 100 * COUNT(*) FILTER (WHERE MOD(n, 4) <> 0) / COUNT(*) FROM u) FROM t";
    assert_eq!(results(&u, ratio).expect("a job"), ["1|75|", "2|75|"]);
    let outside = "SELECT id, 800 / (SELECT COUNT(*) FROM u) FROM t";
    assert_eq!(results(&u, outside).expect("a job"), ["1|2|", "2|2|"]);
    let filtered = "SELECT id, CAST(id AS BIGINT) FROM t WHERE 800 / (SELECT COUNT(*) FROM u) > id";
    assert_eq!(results(&u, filtered).expect("a job"), ["1|1|"]);
    assert_eq!(results("", ratio).expect("a job"), ["1|NULL|", "2|NULL|"]);
    let error = results("", outside).expect_err("it stays so");
    assert!(error.contains("could not evaluate"), "{error}");
}

#[test]
fn a_subquery_may_have_two_rows_while_one_is_on_its_way_out() {
    // The rows rotate through as many keys as there are rows.
    let mut changes = String::new();
    for id in 0..60 {
        writeln!(changes, r#"{{"before":null,"after":{{"id":{id},"k":{id}}},"op":"c"}}"#).expect("texts grow");
    }
    for (round, id) in (1..5).flat_map(|round| (0..60).map(move |id| (round, id))) {
        let from = (id + round - 1) % 60;
        let to = (id + round) % 60;
        let row = |k: i64| format!(r#"{{"id":{id},"k":{k}}}"#);
        writeln!(changes, r#"{{"before":{},"after":{},"op":"u"}}"#, row(from), row(to)).expect("texts grow");
    }
    let (_changes, path) = file(&changes);
    let script = format!(
        "CREATE TABLE s (id BIGINT, k BIGINT) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'debezium-json');
        CREATE TABLE out (k BIGINT, id BIGINT) WITH ('connector' = 'print');
        INSERT INTO out SELECT a.k, (SELECT b.id FROM s AS b WHERE b.k = a.k) FROM s AS a;"
    );
    let mut expected: Vec<String> = (0..60).map(|id| format!("{}|{id}|", (id + 4) % 60)).collect();
    expected.sort();
    for seed in 0..6 {
        let output = run_at_random(&script, &[Leg::to_the_end(3)], seed).expect("a job");
        let rows = output.table("out").and_then(|written| written.folded()).expect("rows");
        let mut rows = texts(&rows).expect("texts");
        rows.sort();
        assert_eq!(rows, expected, "seed {seed}");
    }
}

#[test]
fn rows_may_be_put_in_order_by_their_partition() {
    let (_rows, path) = file(
        "{\"ts\":\"2026-01-01 00:00:01\",\"v\":1}\n{\"ts\":\"2026-01-01 00:00:01\",\"v\":2}\n{\"ts\":\"2026-01-01 00:00:02\",\"v\":3}\n",
    );
    for frame in ["", "ROWS BETWEEN 1 PRECEDING AND CURRENT ROW", "ROWS BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW"] {
        let script = format!(
            "CREATE TABLE r (ts TIMESTAMP(3), v BIGINT, WATERMARK FOR ts AS ts)
                WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'json');
            CREATE TABLE out (v BIGINT, s BIGINT) WITH ('connector' = 'print');
            INSERT INTO out SELECT v, SUM(v) OVER (PARTITION BY ts ORDER BY ts {frame}) FROM r;"
        );
        let output = run(&script, &[Leg::to_the_end(2)]).expect("a job");
        let mut rows = texts(&output.table("out").and_then(|written| written.inserts()).expect("rows")).expect("texts");
        rows.sort();
        let first = if frame.is_empty() { "1|3|" } else { "1|1|" };
        assert_eq!(rows, [first, "2|3|", "3|3|"], "{frame}");
    }
}

#[test]
fn rows_that_are_wide_on_the_way_are_computed_a_few_at_a_time() {
    let text = "x".repeat(1_000);
    let script = format!(
        "CREATE TABLE g (n BIGINT) WITH ('connector' = 'datagen', 'number-of-rows' = '1100', 'rows-per-second' = '1000000',
            'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '1100');
        CREATE TABLE out (n BIGINT, bytes BIGINT) WITH ('connector' = 'print');
        INSERT INTO out SELECT COUNT(*), SUM(CAST(CHAR_LENGTH(wide) AS BIGINT))
            FROM (SELECT REPEAT('{text}', 2000 + CAST(MOD(n, 2) AS INT)) AS wide FROM g);"
    );
    let output = run(&script, &[Leg::to_the_end(1)]).expect("a job");
    let rows = output.table("out").and_then(|written| written.folded()).expect("rows");
    assert_eq!(texts(&rows).expect("texts"), ["1100|2200550000|"]);
}
