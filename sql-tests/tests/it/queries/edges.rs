//! Tests of edge cases: aggregates of no rows, the limits of `BIGINT`, empty results and rows, and keys of different
//! types.
//!
//! The expected rows are derived from the queries, not produced by another engine.

use crate::queries::scripts::{Files, rows};

const EMPTY: &str = "CREATE VIEW t AS SELECT * FROM (VALUES (0), (1)) AS t (k);
    CREATE VIEW nothing AS SELECT k AS v FROM t WHERE k > 5;
    CREATE VIEW counted AS SELECT COUNT(*) AS n FROM nothing;";

#[test]
fn an_aggregate_of_no_rows_has_one_row_in_every_kind_of_subquery() {
    let both: &[&str] = &["0", "1"];
    for (condition, expected) in [
        ("EXISTS (SELECT COUNT(*) FROM nothing)", both),
        ("EXISTS (SELECT MAX(v), ARRAY_AGG(v) FROM nothing)", both),
        ("NOT EXISTS (SELECT SUM(v) FROM nothing)", &[]),
        ("EXISTS (SELECT COUNT(*) FROM nothing HAVING COUNT(*) = 0)", both),
        ("EXISTS (SELECT COUNT(*) FROM t HAVING COUNT(*) = 0)", &[]),
        ("EXISTS (SELECT COUNT(*) FROM nothing GROUP BY v)", &[]),
        ("EXISTS (SELECT 1 FROM counted WHERE n = k)", &["0"]),
        ("EXISTS (SELECT COUNT(*) FROM nothing WHERE v = k)", both),
        ("k = 1 OR EXISTS (SELECT MIN(v) FROM nothing LIMIT 1)", both),
        ("k IN (SELECT COUNT(*) FROM nothing)", &["0"]),
        ("k + 1 IN (SELECT COUNT(*) FROM t)", &["1"]),
        ("k IN (SELECT COALESCE(MAX(v), 1) FROM nothing)", &["1"]),
        ("k IN (SELECT COUNT(v) FROM nothing UNION SELECT MAX(v) FROM nothing)", &["0"]),
        ("k NOT IN (SELECT COUNT(DISTINCT v) FROM nothing)", &["1"]),
        ("k NOT IN (SELECT MAX(v) FROM nothing)", &[]),
        ("k > ALL (SELECT MAX(v) FROM nothing)", &[]),
        ("k > ANY (SELECT COUNT(*) FROM nothing)", &["1"]),
        ("(k IN (SELECT MAX(v) FROM nothing)) IS NULL", both),
        ("k = (SELECT n FROM counted)", &["0"]),
        ("k = (SELECT COUNT(*) FROM nothing HAVING COUNT(*) < 3)", &["0"]),
    ] {
        assert_eq!(rows(EMPTY, &format!("SELECT k FROM t WHERE {condition}")), expected, "{condition}");
    }
}

#[test]
fn an_aggregate_whose_rows_are_all_deleted_still_exists() {
    let files = Files::new();
    let changes = [r#"{"before":null,"after":{"v":4},"op":"c"}"#, r#"{"before":{"v":4},"after":null,"op":"d"}"#];
    let table = files.table("gone", "v INT", "debezium-json", &changes);
    assert_eq!(rows(&table, "SELECT 7 AS k WHERE EXISTS (SELECT MAX(v) FROM gone)"), ["7"]);
}

#[test]
fn range_frames_are_exact_at_the_limits_of_bigint() {
    let values = [i64::MIN, i64::MIN + 1, i64::MIN + 2, 0, i64::MAX - 2, i64::MAX - 1, i64::MAX];
    let lines: Vec<String> =
        values.iter().map(|value| format!(r#"{{"v":{value}}}"#)).chain(["{}".to_owned()]).collect();
    let files = Files::new();
    let table = files.table("t", "v BIGINT", "json", &lines);
    let bound =
        |offset: i64| format!("{} {}", offset.unsigned_abs(), if offset < 0 { "PRECEDING" } else { "FOLLOWING" });
    for (order, sign) in [("ASC", 1), ("DESC", -1), ("ASC NULLS LAST", 1)] {
        for (start, end) in [(-1, 0), (0, 1), (-2, -1), (1, 2), (-i64::MAX, 0), (-1, i64::MAX)] {
            let frame =
                format!("RANGE BETWEEN {} AND {}", bound(start), bound(end)).replace("0 FOLLOWING", "CURRENT ROW");
            let reach = i128::from(start)..=i128::from(end);
            let count = |own: i64| {
                values.iter().filter(|other| reach.contains(&((i128::from(**other) - i128::from(own)) * sign))).count()
            };
            let mut expected: Vec<String> = values.iter().map(|value| format!("{value}|{}", count(*value))).collect();
            expected.push("NULL|1".to_owned());
            expected.sort();
            let query = format!("SELECT v, COUNT(*) OVER (ORDER BY v {order} {frame}) AS n FROM t");
            assert_eq!(rows(&table, &query), expected, "{query}");
        }
    }
}

#[test]
fn limit_0_has_no_rows_and_does_not_wait_for_a_stream() {
    let endless = "CREATE TABLE s (k INT NOT NULL, a ARRAY<INT>) WITH ('connector' = 'datagen');";
    assert_eq!(rows(endless, "SELECT * FROM s LIMIT 0"), [""; 0]);
    assert_eq!(rows(endless, "SELECT k FROM s GROUP BY k ORDER BY COUNT(*) LIMIT 0 OFFSET 2"), [""; 0]);
    assert_eq!(rows(EMPTY, "SELECT k FROM t WHERE NOT EXISTS (SELECT * FROM t LIMIT 0)"), ["0", "1"]);
    let lateral =
        "SELECT t.k, u.k AS j FROM t LEFT JOIN LATERAL (SELECT k FROM t AS v WHERE v.k = t.k LIMIT 0) AS u ON TRUE";
    assert_eq!(rows(EMPTY, lateral), ["0|NULL", "1|NULL"]);
}

#[test]
fn a_row_may_have_no_fields() {
    assert_eq!(
        rows(EMPTY, "SELECT k, CAST(ROW() AS STRING) AS s, ROW() IS NULL AS n FROM t"),
        ["0|()|false", "1|()|false"]
    );
    assert_eq!(rows(EMPTY, "SELECT k, ROW() AS r FROM t"), ["0|{}", "1|{}"]);
    assert_eq!(
        rows(EMPTY, "SELECT CAST(NULL AS ROW<>) IS NULL AS a, CAST(ROW() AS ROW()) IS NULL AS b"),
        ["true|false"]
    );
    assert_eq!(
        rows(EMPTY, "SELECT a.k, r FROM (SELECT k, ROW() AS r FROM t) AS a JOIN t ON a.k = t.k"),
        ["0|{}", "1|{}"]
    );
}

#[test]
fn a_temporal_join_matches_keys_of_a_wider_type_by_value() {
    let files = Files::new();
    let timed = "ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' MINUTE";
    let price = |cents, second| format!(r#"{{"item":7,"cents":{cents},"ts":"2026-03-01 08:00:{second:02}"}}"#);
    let columns = format!("item INT, cents INT, {timed}, PRIMARY KEY (item) NOT ENFORCED");
    let prices = files.table("prices", &columns, "json", &[price(100, 0), price(120, 10)]);
    // The third key of each type becomes 7 if it is truncated to an INT.
    for (key_type, other) in [("BIGINT", "4294967303"), ("DECIMAL(12, 1)", "7.4")] {
        let sale = |id, item, second| format!(r#"{{"id":{id},"item":{item},"ts":"2026-03-01 08:00:{second:02}"}}"#);
        let lines = [sale(1, "7", 5), sale(2, "7", 15), sale(3, other, 15)];
        let sales = files.table("sales", &format!("id INT, item {key_type}, {timed}"), "json", &lines);
        let query = "SELECT id, p.item, cents FROM sales AS s LEFT JOIN prices FOR SYSTEM_TIME AS OF s.ts AS p ON s.item = p.item";
        assert_eq!(rows(&format!("{prices}{sales}"), query), ["1|7|100", "2|7|120", "3|NULL|NULL"], "{key_type}");
    }
}

#[test]
fn a_group_window_counts_rows_that_a_join_or_distinct_has_passed_on() {
    let files = Files::new();
    let timed = "shop INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' MINUTE";
    let at = |shop: i32, time: &str| format!(r#"{{"shop":{shop},"ts":"2026-03-01 {time}"}}"#);
    let visits = [at(1, "08:00:01"), at(1, "08:00:01"), at(2, "08:00:03"), at(1, "08:00:12")];
    let tables =
        files.table("visits", timed, "json", &visits) + &files.table("shops", "shop INT", "json", &[r#"{"shop":1}"#]);
    let ten = "INTERVAL '10' SECOND";
    for (from, expected) in [
        ("visits AS v JOIN shops AS s ON v.shop = s.shop", ["0|2", "10|1"]),
        ("visits AS v LEFT JOIN shops AS s ON v.shop = s.shop", ["0|3", "10|1"]),
        ("visits AS v WHERE shop NOT IN (SELECT shop + 1 FROM shops)", ["0|2", "10|1"]),
        ("(SELECT DISTINCT shop, ts FROM visits) AS v", ["0|2", "10|1"]),
    ] {
        let query = format!(
            "SELECT SECOND(TUMBLE_START(v.ts, {ten})) AS s, COUNT(*) AS n FROM {from} GROUP BY TUMBLE(v.ts, {ten})"
        );
        assert_eq!(rows(&tables, &query), expected, "{from}");
    }
    let sessions = "SELECT COUNT(*) AS n FROM visits AS v JOIN shops AS s ON v.shop = s.shop GROUP BY SESSION(v.ts, INTERVAL '5' SECOND)";
    assert_eq!(rows(&tables, sessions), ["1", "2"]);
}
