//! End-to-end tests of `VALUES`, `UNNEST`, lookup joins and other query constructs.

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

/// The rows that are in `out` at the end, sorted; the script declares its own tables.
fn results(script: &str) -> Vec<String> {
    let output = run(script, &[Leg::to_the_end(2)]).unwrap_or_else(|error| panic!("{script}: {error:#?}"));
    let rows = output.table("out").and_then(|written| written.folded()).expect("rows");
    let mut rows = texts(&rows).expect("texts");
    rows.sort();
    rows
}

fn file(text: &str) -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("rows");
    std::fs::write(&path, text).expect("a writable directory");
    let path = path.to_str().expect("UTF-8").to_owned();
    (directory, path)
}

const OUT: &str = "CREATE TABLE out (a INT, b STRING) WITH ('connector' = 'print');";

#[test]
fn values_are_rows() {
    let rows = results(&format!("{OUT} INSERT INTO out VALUES (1, 'x'), (2, UPPER('y')), (3, NULL);"));
    assert_eq!(rows.len(), 3);
    assert_eq!(results(&format!("{OUT} INSERT INTO out SELECT 1 + 1, 'x';")).len(), 1);
    let all = results(&format!("{OUT} INSERT INTO out VALUES (2, 'Y'), (1, 'x');"));
    let filtered = results(&format!(
        "{OUT} INSERT INTO out SELECT n, t FROM (VALUES (1, 'x'), (2, 'Y'), (7, 'z')) AS v (n, t) WHERE n < 5;"
    ));
    assert_eq!(all, filtered);
}

#[test]
fn elements_are_rows() {
    let (_directory, path) =
        file("{\"id\":1,\"tags\":[\"a\",\"b\"]}\n{\"id\":2,\"tags\":[]}\n{\"id\":3,\"tags\":null}\n");
    let table = format!(
        "{OUT} CREATE TABLE t (id INT, tags ARRAY<STRING>) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'json');"
    );
    let rows = results(&format!("{table} INSERT INTO out SELECT id, tag FROM t CROSS JOIN UNNEST(tags) AS u (tag);"));
    assert_eq!(rows, results(&format!("{OUT} INSERT INTO out VALUES (1, 'a'), (1, 'b');")));
    let rows = results(&format!(
        "{table} INSERT INTO out SELECT n, tag FROM t LEFT JOIN UNNEST(tags) WITH ORDINALITY AS u (tag, n) ON TRUE;"
    ));
    let expected = "INSERT INTO out VALUES (1, 'a'), (2, 'b'), (CAST(NULL AS INT), NULL), (CAST(NULL AS INT), NULL);";
    assert_eq!(rows, results(&format!("{OUT} {expected}")));
    let rows =
        results(&format!("{table} INSERT INTO out SELECT CAST(COUNT(tags) AS INT), CAST(COUNT(*) AS STRING) FROM t;"));
    assert_eq!(rows, results(&format!("{OUT} INSERT INTO out VALUES (2, '3');")));
}

#[test]
fn rows_are_looked_up() {
    let (_directory, path) = file("1,one\n2,two\n2,deux\n");
    let tables = format!(
        "{OUT} CREATE TABLE d (k BIGINT, name STRING) WITH ('connector.type' = 'filesystem', 'connector.path' = 'file://{path}',
        'format.type' = 'csv'); CREATE VIEW s AS SELECT n, PROCTIME() AS p FROM (VALUES (1), (2), (3)) AS v (n);"
    );
    let rows = results(&format!(
        "{tables} INSERT INTO out SELECT n, name FROM s LEFT JOIN d FOR SYSTEM_TIME AS OF s.p ON s.n = d.k AND d.name <> 'one';"
    ));
    let expected = "INSERT INTO out VALUES (1, NULL), (2, 'two'), (2, 'deux'), (3, NULL);";
    assert_eq!(rows, results(&format!("{OUT} {expected}")));
}

#[test]
fn lists_leave_nulls_out_and_keep_their_order() {
    let rows = "(VALUES (1, 'b'), (1, NULL), (2, NULL), (1, 'a'), (1, 'b')) AS v (k, t)";
    let listed = |call: &str| results(&format!("{OUT} INSERT INTO out SELECT k, {call} FROM {rows} GROUP BY k;"));
    assert_eq!(listed("LISTAGG(t)"), ["1|b,a,b|", "2|NULL|"]);
    assert_eq!(listed("STRING_AGG(DISTINCT t, ' + ')"), ["1|b + a|", "2|NULL|"]);
    assert_eq!(listed("LISTAGG(t, '') FILTER (WHERE t <> 'a')"), ["1|bb|", "2|NULL|"]);
    let script = format!(
        "CREATE TABLE out (k INT, t MULTISET<STRING>) WITH ('connector' = 'print');
        INSERT INTO out SELECT k, COLLECT(t) FROM {rows} GROUP BY k;"
    );
    assert_eq!(results(&script), ["1|{b: 2, a: 1}|", "2|{}|"]);
    let running = format!("{OUT} INSERT INTO out SELECT k, LISTAGG(t) OVER (ORDER BY PROCTIME()) FROM {rows};");
    assert_eq!(results(&running), ["1|b,a,b|", "1|b,a|", "1|b|", "1|b|", "2|b|"]);
}

#[test]
fn order_by_can_use_expressions_that_are_not_selected() {
    let rows = "(VALUES (1, 'b'), (2, 'd'), (2, 'a'), (3, 'c')) AS v (k, t)";
    let first = |query: &str| results(&format!("{OUT} INSERT INTO out {query};"));
    assert_eq!(first(&format!("SELECT k, MAX(t) FROM {rows} GROUP BY k ORDER BY COUNT(*) DESC LIMIT 1")), ["2|d|"]);
    assert_eq!(first(&format!("SELECT v.k, 'x' FROM {rows} ORDER BY v.t DESC LIMIT 2")), ["2|x|", "3|x|"]);
    // A SELECT alias takes precedence over an input column with the same name.
    assert_eq!(first(&format!("SELECT -k AS k, 'x' FROM {rows} ORDER BY k + 0 * CHAR_LENGTH(t) LIMIT 1")), ["-3|x|"]);
}

#[test]
fn lag_looks_back_past_nulls() {
    let rows = "(VALUES (1, 'b'), (1, NULL), (2, NULL), (1, 'a'), (1, 'b')) AS v (k, t)";
    let lag = |call: &str| {
        results(&format!("{OUT} INSERT INTO out SELECT k, {call} OVER (ORDER BY PROCTIME()) FROM {rows};"))
    };
    assert_eq!(lag("LAG(t)"), ["1|NULL|", "1|NULL|", "1|a|", "1|b|", "2|NULL|"]);
    assert_eq!(lag("LAG(t, 2, 'x')"), ["1|NULL|", "1|NULL|", "1|x|", "1|x|", "2|b|"]);
    let sorted = "SELECT k, LAG(t) OVER (ORDER BY t) FROM (VALUES (1, 'b'), (2, 'c'), (3, 'a')) AS v (k, t)";
    assert_eq!(results(&format!("{OUT} INSERT INTO out {sorted};")), ["1|a|", "2|b|", "3|NULL|"]);
}

#[test]
fn aggregates_of_a_rollup_key_use_its_input_values() {
    let rows = "(VALUES (1, 'x'), (1, 'y'), (2, 'x')) AS v (k, t)";
    let rolled = format!("{OUT} INSERT INTO out SELECT SUM(k), t FROM {rows} GROUP BY ROLLUP (t, k);");
    assert_eq!(results(&rolled), ["1|x|", "1|y|", "1|y|", "2|x|", "3|x|", "4|NULL|"]);
}

#[test]
fn ranking_by_processing_time_uses_arrival_order() {
    let rows = "(VALUES (7, 'x'), (8, 'x'), (9, 'y')) AS v (k, t)";
    for function in ["ROW_NUMBER", "RANK", "DENSE_RANK"] {
        let ranked = format!("SELECT k, {function}() OVER (ORDER BY PROCTIME()) AS place FROM {rows}");
        let all = format!("{OUT} INSERT INTO out SELECT k, CAST(place AS STRING) FROM ({ranked});");
        assert_eq!(results(&all), ["7|1|", "8|2|", "9|3|"], "{function}");
        let first = format!("{OUT} INSERT INTO out SELECT k, 'first' FROM ({ranked}) WHERE place <= 2;");
        assert_eq!(results(&first), ["7|first|", "8|first|"], "{function}");
    }
}

#[test]
fn a_column_may_be_named_user() {
    let query = "SELECT u.id, user FROM (VALUES (1, 'x'), (2, 'y')) AS u (id, user) WHERE user = 'x' OR u.user = 'z'";
    assert_eq!(results(&format!("{OUT} INSERT INTO out {query};")), ["1|x|"]);
}

#[test]
fn rows_are_grouped_by_doubles_and_by_lists_of_keys() {
    let rows = "(VALUES (1, 'x', 5e-1), (1, 'x', 0.5e0), (2, 'x', -0e0), (2, 'y', 0e0)) AS v (k, t, d)";
    let grouped = |query: &str| results(&format!("{OUT} INSERT INTO out {query};"));
    let by_double = format!("SELECT CAST(COUNT(*) AS INT), CAST(d + 1 AS STRING) FROM {rows} GROUP BY d");
    assert_eq!(grouped(&by_double), ["2|1.0|", "2|1.5|"]);
    assert_eq!(grouped(&format!("SELECT SUM(k), t FROM {rows} GROUP BY (k, t)")), ["2|x|", "2|x|", "2|y|"]);
}

#[test]
fn distinct_pairs_are_counted() {
    let rows = "(VALUES (1, 'a'), (1, 'a'), (1, 'b'), (2, 'a'), (2, NULL), (12, ''), (1, '2')) AS v (k, t)";
    let counted = format!("SELECT CAST(COUNT(DISTINCT k, t) AS INT), CAST(COUNT(k, t) AS STRING) FROM {rows}");
    assert_eq!(results(&format!("{OUT} INSERT INTO out {counted};")), ["5|6|"]);
    // NaN, twice, and infinity.
    let rows = "(SELECT SQRT(d) * 1e200 * 1e200 AS d, 'a' AS t FROM (VALUES (-1e0), (-2e0), (2e0)) AS v (d))";
    let counted = format!("SELECT CAST(COUNT(DISTINCT d, t) AS INT), CAST(COUNT(DISTINCT d) AS STRING) FROM {rows}");
    assert_eq!(results(&format!("{OUT} INSERT INTO out {counted};")), ["2|2|"]);
}

#[test]
fn tables_are_named_with_the_place_where_all_are() {
    let script = "USE CATALOG default_catalog; USE default_database; USE default_catalog.default_database;
        CREATE TABLE default_database.out (a INT, b STRING) WITH ('connector' = 'print');
        CREATE VIEW default_catalog.default_database.people AS SELECT * FROM (VALUES (1, 'x')) AS v (id, user);
        INSERT INTO default_catalog.default_database.out
            WITH people AS (SELECT 2 AS id, 'y' AS user) SELECT id, user FROM default_database.people
            UNION ALL SELECT people.id, people.user FROM people;";
    assert_eq!(results(script), ["1|x|", "2|y|"]);
}

#[test]
fn rows_can_be_grouped_by_casts_of_not_null_columns() {
    let (_directory, path) = file("1,x\n1,x\n2,y\n");
    let table = format!(
        "{OUT} CREATE TABLE t (k INT NOT NULL, t STRING NOT NULL)
            WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv');"
    );
    let query = "SELECT CAST(COUNT(*) AS INT), t || CAST(k AS STRING) FROM t GROUP BY t || CAST(k AS STRING)";
    assert_eq!(results(&format!("{table} INSERT INTO out {query};")), ["1|y2|", "2|x1|"]);
}

#[test]
fn a_query_without_insert_shows_its_rows() {
    let script = "CREATE VIEW result_2 AS SELECT 1 AS a; SELECT 1 AS a; VALUES (2); (SELECT 3) UNION ALL (SELECT 4);";
    let output = run(script, &[Leg::to_the_end(1)]).expect("results");
    let shown: Vec<_> = output
        .tables()
        .map(|(name, written)| (name.to_owned(), texts(&written.inserts().expect("inserts")).expect("texts")))
        .collect();
    let expected = [("result", vec!["1|"]), ("result_3", vec!["2|"]), ("result_4", vec!["3|", "4|"])];
    assert_eq!(shown, expected.map(|(name, rows)| (name.to_owned(), rows.into_iter().map(str::to_owned).collect())));
}

#[test]
fn lateral_finds_the_rows_of_each_row() {
    let tables = format!(
        "{OUT} CREATE VIEW o AS SELECT * FROM (VALUES (1, 'x'), (2, 'y'), (3, 'z')) AS v (id, k);
        CREATE VIEW s AS SELECT * FROM (VALUES ('x', 7, 'a'), ('x', 9, 'b'), ('x', 8, 'c'), ('y', 1, 'd')) AS v (k, n, t);"
    );
    let found = |query: &str| results(&format!("{tables} INSERT INTO out {query};"));
    let greatest = "(SELECT t FROM s WHERE k = o.k ORDER BY n DESC LIMIT 2)";
    assert_eq!(found(&format!("SELECT id, t FROM o, LATERAL {greatest}")), ["1|b|", "1|c|", "2|d|"]);
    let left = format!("SELECT * FROM (SELECT id, k FROM o) AS o LEFT JOIN LATERAL {greatest} AS u (best) ON TRUE");
    let named = format!("SELECT id, best FROM ({left})");
    assert_eq!(found(&named), ["1|b|", "1|c|", "2|d|", "3|NULL|"]);
    let second =
        "SELECT id, u.t FROM o JOIN LATERAL (SELECT t, n FROM s WHERE s.k = o.k LIMIT 1 OFFSET 1) AS u ON u.n > id";
    assert_eq!(found(second), ["1|b|"]);
    assert_eq!(found("SELECT id, t FROM o, LATERAL (SELECT MAX(t) AS t FROM s)"), ["1|d|", "2|d|", "3|d|"]);
}

#[test]
fn rows_are_in_order_of_event_time_and_then_of_other_columns() {
    let (_directory, path) = file("3,2020-01-01 00:00:02,a\n1,2020-01-01 00:00:01,b\n2,2020-01-01 00:00:01,c\n");
    let table = format!(
        "{OUT} CREATE TABLE t (n INT, ts TIMESTAMP(3), name STRING, WATERMARK FOR ts AS ts - INTERVAL '5' SECOND)
        WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv');"
    );
    let in_order = |order: &str| {
        let script = format!("{table} INSERT INTO out SELECT n, name FROM t ORDER BY {order};");
        let output = run(&script, &[Leg::to_the_end(1)]).unwrap_or_else(|error| panic!("{script}: {error:#?}"));
        texts(&output.table("out").and_then(|written| written.inserts()).expect("inserts")).expect("texts")
    };
    assert_eq!(in_order("ts, n DESC"), ["2|c|", "1|b|", "3|a|"]);
    assert_eq!(in_order("ts, n"), ["1|b|", "2|c|", "3|a|"]);
    assert_eq!(in_order("ts"), ["1|b|", "2|c|", "3|a|"]);
    // ORDER BY in a subquery has no effect.
    let within = "INSERT INTO out SELECT MAX(n), name FROM (SELECT * FROM t ORDER BY name) GROUP BY name;";
    assert_eq!(results(&format!("{table} {within}")), ["1|b|", "2|c|", "3|a|"]);
}

#[test]
fn one_border_of_a_window_is_a_key_as_any_other() {
    let (_directory, path) = file("1,2020-01-01 00:00:01\n2,2020-01-01 00:00:09\n4,2020-01-01 00:00:11\n");
    let counted = format!(
        "{OUT} CREATE TABLE t (n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts)
        WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv');
        INSERT INTO out SELECT SUM(n), DATE_FORMAT(window_start, 'ss')
        FROM TABLE(HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '5' SECOND, INTERVAL '10' SECOND)) GROUP BY window_start;"
    );
    assert_eq!(results(&counted), ["1|55|", "3|00|", "4|10|", "6|05|"]);
}

#[test]
fn joined_rows_are_in_windows_of_the_clock() {
    let script = format!(
        "{OUT} CREATE VIEW s AS SELECT n, PROCTIME() AS p FROM (VALUES (1), (2), (2)) AS v (n);
        CREATE VIEW d AS SELECT * FROM (VALUES (2, 'two'), (1, 'one')) AS v (k, name);
        INSERT INTO out SELECT SUM(n), name FROM (
            SELECT CAST(COUNT(*) AS INT) AS n, name FROM s JOIN d ON n = k GROUP BY name, TUMBLE(p, INTERVAL '1' HOUR)
        ) GROUP BY name;"
    );
    assert_eq!(results(&script), ["1|one|", "2|two|"]);
}

#[test]
fn a_static_partition_clause_sets_its_columns() {
    let tables = "CREATE TABLE out (a INT, day STRING, b STRING, hour INT) WITH ('connector' = 'print');";
    let rows = "SELECT 1, 'x' UNION ALL SELECT 2, 'y'";
    let all = format!("{tables} INSERT INTO out PARTITION (day = '2020-01-01', `hour` = 5) {rows};");
    assert_eq!(results(&all), ["1|2020-01-01|x|5|", "2|2020-01-01|y|5|"]);
    let some = format!("{tables} INSERT INTO out PARTITION (day = '2020-01-01') (b) SELECT 'x';");
    assert_eq!(results(&some), ["NULL|2020-01-01|x|NULL|"]);
}
