//! Tests of the plans and errors of all window types, grouping sets, and aggregates over them.

use weir_sql::{PlanContext, plan};
use weir_types::graph::OperatorSpec;

const TABLES: &str = "CREATE TABLE t (k INT, u STRING, v BIGINT, ts TIMESTAMP(3), at AS PROCTIME(), WATERMARK FOR ts AS ts) \
    WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');\n";

/// Returns the plan for inserting a query into a table with these columns.
fn explain(columns: &str, query: &str) -> String {
    let script =
        format!("{TABLES}CREATE TABLE out ({columns}) WITH ('connector' = 'print');\nINSERT INTO out {query};");
    plan(&script, &PlanContext::default()).expect(query).explain
}

/// Returns the user-facing error of each query. Each query begins on line 3.
fn refusals(queries: &[&str]) -> String {
    let mut out = String::new();
    for query in queries {
        let script =
            format!("{TABLES}CREATE TABLE out (n BIGINT) WITH ('connector' = 'print');\nINSERT INTO out {query};");
        let error = plan(&script, &PlanContext::default()).map(|planned| planned.explain).expect_err(query);
        out.push_str(&format!("{query}\n    {error}\n"));
        error.hint.into_iter().for_each(|hint| out.push_str(&format!("    hint: {hint}\n")));
    }
    out
}

#[test]
fn the_older_session_is_a_window_by_the_keys_of_the_query() {
    insta::assert_snapshot!(explain("k INT, n BIGINT, opened TIMESTAMP(3), closed TIMESTAMP(3)", "SELECT k, COUNT(*),
    SESSION_START(ts, INTERVAL '10' SECOND), SESSION_END(ts, INTERVAL '10' SECOND)
FROM t GROUP BY k, SESSION(ts, INTERVAL '10' SECOND)"), @r##"
[4] Sink(out) print [k, n, opened, closed] changelogMode=[I] parallelism=1
  [3] Calc [k, n, opened, closed] parallelism=1 → chained
        select: k, count$0 AS n, window_start AS opened, window_end AS closed
    [2] WindowAggregate(SESSION 10 s, ts) by k parallelism=1 → chained
          aggregates: COUNT(*)
          window columns: window_start, window_end
          state: bounded by the watermark
      [1] Calc [ts, k] parallelism=1 → hash(k)
            select: ts, k
        [0] Source(t) filesystem parallelism=1 → chained
              format: json
              path: /x
              scan: k INT, ts TIMESTAMP(3)
              watermark: ts AS ts
"##);
}

#[test]
fn the_older_hop_and_tumble_have_the_borders_that_are_asked_for() {
    insta::assert_snapshot!(explain("n BIGINT, closed TIMESTAMP(3)", "SELECT SUM(n), TUMBLE_END(at, INTERVAL '1' MINUTE)
FROM (SELECT COUNT(*) AS n, HOP_ROWTIME(ts, INTERVAL '5' SECOND, INTERVAL '10' SECOND) AS at
    FROM t GROUP BY HOP(ts, INTERVAL '5' SECOND, INTERVAL '10' SECOND) HAVING COUNT(*) > 1)
GROUP BY TUMBLE(at, INTERVAL '1' MINUTE)"), @r#"
[5] Sink(out) print [n, closed] changelogMode=[I] parallelism=1
  [4] Calc [n, closed] parallelism=1 → chained
        select: sum$0 AS n, window_end AS closed
    [3] WindowAggregate(TUMBLE 1 min, at) parallelism=1 → chained
          aggregates: SUM(n)
          window columns: window_end
          state: bounded by the watermark
      [2] Calc [at, n] parallelism=1 → chained
            where: n > 1
            select: window_time AS at, n
        [1] WindowAggregate(HOP 10 s every 5 s, ts) parallelism=1 → chained
              aggregates: COUNT(*)
              window columns: window_time
              state: bounded by the watermark
          [0] Source(t) filesystem parallelism=1 → all to one
                format: json
                path: /x
                scan: ts TIMESTAMP(3)
                watermark: ts AS ts
"#);
}

#[test]
fn windows_of_processing_time() {
    insta::assert_snapshot!(explain("k INT, n BIGINT, opened TIMESTAMP(3)", "SELECT k, COUNT(*), window_start
FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(at), INTERVAL '10' SECOND)) GROUP BY k, window_start, window_end"), @r##"
[4] Sink(out) print [k, n, opened] changelogMode=[I] parallelism=1
  [3] Calc [k, n, opened] parallelism=1 → chained
        select: k, count$0 AS n, window_start AS opened
    [2] WindowAggregate(TUMBLE 10 s, PROCTIME) by k parallelism=1 → chained
          aggregates: COUNT(*)
          window columns: window_start
          state: bounded by the clock
      [1] Calc [k] parallelism=1 → hash(k)
            select: k
        [0] Source(t) filesystem parallelism=1 → chained
              format: json
              path: /x
              scan: k INT, ts TIMESTAMP(3)
              watermark: ts AS ts
"##);
}

#[test]
fn cumulating_windows_under_windows_of_their_own() {
    insta::assert_snapshot!(explain("n BIGINT, day_start TIMESTAMP(3)", "SELECT MAX(n), window_start
FROM TABLE(TUMBLE((SELECT COUNT(*) AS n, window_time AS ended
    FROM TABLE(CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR, INTERVAL '1' DAY)) GROUP BY window_start, window_end, window_time),
    DESCRIPTOR(ended), INTERVAL '1' DAY)) GROUP BY window_start, window_end"), @r#"
[5] Sink(out) print [n, day_start] changelogMode=[I] parallelism=1
  [4] Calc [n, day_start] parallelism=1 → chained
        select: max$0 AS n, window_start AS day_start
    [3] WindowAggregate(TUMBLE 1 d, ended) parallelism=1 → chained
          aggregates: MAX(n)
          window columns: window_start
          state: bounded by the watermark
      [2] Calc [ended, n] parallelism=1 → chained
            select: window_time AS ended, n
        [1] WindowAggregate(CUMULATE 1 d by 1 h, ts) parallelism=1 → chained
              aggregates: COUNT(*)
              window columns: window_time
              state: bounded by the watermark
          [0] Source(t) filesystem parallelism=1 → all to one
                format: json
                path: /x
                scan: ts TIMESTAMP(3)
                watermark: ts AS ts
"#);
}

#[test]
fn sessions_are_partitioned_by_columns_that_the_query_groups_by() {
    insta::assert_snapshot!(explain("who STRING, n BIGINT", "SELECT who, n FROM (SELECT u AS who, SUM(v) AS n
FROM TABLE(SESSION(TABLE t PARTITION BY u, DESCRIPTOR(ts), INTERVAL '1' MINUTE)) GROUP BY window_start, window_end, u)"), @r##"
[4] Sink(out) print [who, n] changelogMode=[I] parallelism=1
  [3] Calc [who, n] parallelism=1 → chained
        select: u AS who, n
    [2] WindowAggregate(SESSION 1 min, ts) by u parallelism=1 → chained
          aggregates: SUM(v)
          state: bounded by the watermark
      [1] Calc [ts, u, v] parallelism=1 → hash(u)
            select: ts, u, v
        [0] Source(t) filesystem parallelism=1 → chained
              format: json
              path: /x
              scan: u STRING, v BIGINT, ts TIMESTAMP(3)
              watermark: ts AS ts
"##);
}

#[test]
fn a_hopping_count_and_its_maximum_count_once() {
    insta::assert_snapshot!(explain("n BIGINT, opened TIMESTAMP(3), closed TIMESTAMP(3)", "SELECT n, opened, closed FROM (
    SELECT k, COUNT(*) AS n, window_start AS opened, window_end AS closed
    FROM TABLE(HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '2' SECOND, INTERVAL '10' SECOND)) GROUP BY k, window_start, window_end)
UNION ALL SELECT MAX(n), opened, closed FROM (
    SELECT COUNT(*) AS n, window_start AS opened, window_end AS closed
    FROM TABLE(HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '2' SECOND, INTERVAL '10' SECOND)) GROUP BY k, window_start, window_end)
GROUP BY opened, closed"), @r#"
[7] Sink(out) print [n, opened, closed] changelogMode=[I] parallelism=1
  [5] Calc [n, opened, closed] parallelism=1 → forward
        select: n, window_start AS opened, window_end AS closed
    [2] WindowAggregate(HOP 10 s every 2 s, ts) by k parallelism=1 → chained
          aggregates: COUNT(*)
          window columns: window_start, window_end, window_time
          state: bounded by the watermark
      [1] Calc [ts, k] parallelism=1 → hash(k)
            select: ts, k
        [0] Source(t) filesystem parallelism=1 → chained
              format: json
              path: /x
              scan: k INT, ts TIMESTAMP(3)
              watermark: ts AS ts
  [6] Calc [n, opened, closed] parallelism=1 → rebalance
        select: max$0 AS n, window_end - INTERVAL '10 s' AS opened, window_end AS closed
    [4] WindowAggregate(TUMBLE 2 s, window_time) parallelism=1 → chained
          aggregates: MAX(n)
          window columns: window_end
          state: bounded by the watermark
      [3] Calc [window_time, n] parallelism=1 → all to one
            select: window_time, n
        [2] WindowAggregate(HOP 10 s every 2 s, ts) by k → chained (see above)
"#);
}

#[test]
fn grouping_sets_within_windows_and_without() {
    insta::assert_snapshot!(explain("k INT, u STRING, n BIGINT, lacks BIGINT", "SELECT k, u, COUNT(*), GROUPING(k, u)
FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end, ROLLUP (k, u)"), @r#"
[7] Sink(out) print [k, u, n, lacks] changelogMode=[I] parallelism=1
  [6] Calc [k, u, n, lacks] parallelism=1 → chained
        select: k, u, count$0 AS n, CASE WHEN $set = 1 THEN 1 WHEN $set = 2 THEN 3 ELSE 0 END AS lacks
    [5] WindowAggregate(TUMBLE 1 h, ts) by k, u, $set parallelism=1 → chained
          aggregates: COUNT(*)
          state: bounded by the watermark
      [2] Calc [ts, k, u, $set] parallelism=1 → hash(k, u, $set)
            select: ts, k, u, 0 AS $set
        [1] Calc [ts, k, u, $set] parallelism=1 → chained
              select: ts, k, u, 0 AS $set
          [0] Source(t) filesystem parallelism=1 → chained
                format: json
                path: /x
                scan: k INT, u STRING, ts TIMESTAMP(3)
                watermark: ts AS ts
      [3] Calc [ts, k, u, $set] parallelism=1 → hash(k, u, $set)
            select: ts, k, NULL AS u, 1 AS $set
        [1] Calc [ts, k, u, $set] → chained (see above)
      [4] Calc [ts, k, u, $set] parallelism=1 → hash(k, u, $set)
            select: ts, NULL AS k, NULL AS u, 2 AS $set
        [1] Calc [ts, k, u, $set] → chained (see above)
"#);
    insta::assert_snapshot!(explain("k INT, u STRING, n BIGINT", "SELECT k, u, SUM(v) FROM t GROUP BY GROUPING SETS ((k), (u))"), @r#"
[6] Sink(out) print [k, u, n] changelogMode=[I,UB,UA] parallelism=1
  [5] Calc [k, u, n] changelogMode=[I,UB,UA] parallelism=1 → chained
        select: k, u, sum$0 AS n
    [4] GroupAggregate by k, u, $set changelogMode=[I,UB,UA] parallelism=1 → chained
          aggregates: SUM(v)
          state: unbounded
      [2] Calc [k, u, $set, v] parallelism=1 → hash(k, u, $set)
            select: k, NULL AS u, 0 AS $set, v
        [1] Calc [k, u, $set, v] parallelism=1 → chained
              select: k, u, 0 AS $set, v
          [0] Source(t) filesystem parallelism=1 → chained
                format: json
                path: /x
                scan: k INT, u STRING, v BIGINT, ts TIMESTAMP(3)
                watermark: ts AS ts
      [3] Calc [k, u, $set, v] parallelism=1 → hash(k, u, $set)
            select: NULL AS k, u, 1 AS $set, v
        [1] Calc [k, u, $set, v] → chained (see above)
"#);
}

#[test]
fn the_first_the_last_and_all_values() {
    insta::assert_snapshot!(explain("k INT, a BIGINT, b BIGINT, c ARRAY<STRING>, d DOUBLE", "SELECT k, FIRST_VALUE(v), LAST_VALUE(v) FILTER (WHERE v > 0),
    ARRAY_AGG(DISTINCT u), STDDEV_SAMP(CAST(v AS DOUBLE)) FROM t GROUP BY k"), @r##"
[4] Sink(out) print [k, a, b, c, d] changelogMode=[I,UB,UA] parallelism=1
  [3] Calc [k, a, b, c, d] changelogMode=[I,UB,UA] parallelism=1 → chained
        select: k, first_value$0 AS a, last_value$1 AS b, array_agg$2 AS c, stddev_samp$3 AS d
    [2] GroupAggregate by k changelogMode=[I,UB,UA] parallelism=1 → chained
          aggregates: FIRST_VALUE(v), LAST_VALUE(v) FILTER (WHERE $f2), ARRAY_AGG(DISTINCT u), STDDEV_SAMP($f4)
          state: unbounded
      [1] Calc [k, v, $f2, u, $f4] parallelism=1 → hash(k)
            select: k, v, v > 0 AS $f2, u, CAST(v AS DOUBLE) AS $f4
        [0] Source(t) filesystem parallelism=1 → chained
              format: json
              path: /x
              scan: k INT, u STRING, v BIGINT, ts TIMESTAMP(3)
              watermark: ts AS ts
"##);
}

#[test]
fn rows_without_an_aggregate_come_once_for_each_window() {
    insta::assert_snapshot!(explain("v BIGINT, opened TIMESTAMP(3)", "SELECT v, window_start
FROM TABLE(HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '5' SECOND, INTERVAL '10' SECOND))"), @r##"
[3] Sink(out) print [v, opened] changelogMode=[I] parallelism=1
  [1] Calc [v, opened] parallelism=1 → forward
        select: v, WINDOW_START(ts, 5000, 0) AS opened
    [0] Source(t) filesystem parallelism=1 → chained
          format: json
          path: /x
          scan: v BIGINT, ts TIMESTAMP(3)
          watermark: ts AS ts
  [2] Calc [v, opened] parallelism=1 → forward
        select: v, WINDOW_START(ts, 5000, 0) + INTERVAL '-5 s' AS opened
    [0] Source(t) filesystem → chained (see above)
"##);
    insta::assert_snapshot!(explain("v BIGINT, closed TIMESTAMP(3)", "SELECT v, window_end
FROM TABLE(CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '30' MINUTE, INTERVAL '1' HOUR))"), @r##"
[3] Sink(out) print [v, closed] changelogMode=[I] parallelism=1
  [1] Calc [v, closed] parallelism=1 → forward
        select: v, WINDOW_END(ts, 1800000, 0) AS closed
    [0] Source(t) filesystem parallelism=1 → chained
          format: json
          path: /x
          scan: v BIGINT, ts TIMESTAMP(3)
          watermark: ts AS ts
  [2] Calc [v, closed] parallelism=1 → forward
        where: (WINDOW_END(ts, 1800000, 0) + INTERVAL '30 min') <= WINDOW_END(ts, 3600000, 0)
        select: v, WINDOW_END(ts, 1800000, 0) + INTERVAL '30 min' AS closed
    [0] Source(t) filesystem → chained (see above)
"##);
}

#[test]
fn rows_can_be_grouped_by_window_downstream_of_other_operators() {
    let windows = |time: &str| format!("TABLE(TUMBLE(TABLE t, DESCRIPTOR({time}), INTERVAL '1' HOUR))");
    let elements = |time: &str| format!("{} CROSS JOIN UNNEST(ARRAY[k, 1]) AS u (e)", windows(time));
    let over = |time: &str| {
        let total = format!("SUM(v) OVER (PARTITION BY k ORDER BY {time}) AS total");
        format!("(SELECT window_start, window_end, {total} FROM {})", windows(time))
    };
    let counted = |rows: String| {
        explain("n BIGINT", &format!("SELECT COUNT(total) FROM {rows} GROUP BY window_start, window_end"))
    };
    let once = counted(over("ts"));
    assert!(once.contains("emitted: at the end of the window"), "{once}");
    // The result is updating, because a window's end cannot be detected after UNNEST, or in processing time after
    // another operator.
    let elements = [elements("ts"), elements("at")].map(|rows| counted(format!("(SELECT *, e AS total FROM {rows})")));
    for changing in elements.into_iter().chain([counted(over("at"))]) {
        assert!(changing.contains("changelogMode=[I,UB,UA]") && !changing.contains("emitted: "), "{changing}");
    }
}

#[test]
fn invalid_windows_are_rejected() {
    insta::assert_snapshot!(refusals(&[
        "SELECT COUNT(*) FROM TABLE(TUMBLE(TABLE t PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end",
        "SELECT COUNT(*) FROM TABLE(SESSION(TABLE t PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end",
        "SELECT COUNT(*) FROM TABLE(SESSION(TABLE t PARTITION BY k + 1, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end",
        "SELECT v FROM TABLE(CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '2' DAY))",
        "SELECT COUNT(*) FROM TABLE(CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '5' HOUR, INTERVAL '1' DAY)) GROUP BY window_start, window_end",
        "SELECT COUNT(*) FROM TABLE(SESSION(TABLE t, DESCRIPTOR(ts), INTERVAL '0' HOUR)) GROUP BY window_start, window_end",
        "SELECT COUNT(*) FROM TABLE(SESSION(TABLE t, DESCRIPTOR(ts))) GROUP BY window_start, window_end",
        "SELECT COUNT(*) FROM TABLE(HOPS(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end",
        "SELECT MAX(n) FROM (SELECT COUNT(*) AS n, window_start AS a, window_end AS b FROM TABLE(SESSION(TABLE t PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' HOUR))
    GROUP BY k, window_start, window_end) GROUP BY a, b",
    ]), @r##"
SELECT COUNT(*) FROM TABLE(TUMBLE(TABLE t PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end
    UNSUPPORTED: line 3, column 72: PARTITION BY in TUMBLE is not supported
    hint: Its windows are the same for all rows.
SELECT COUNT(*) FROM TABLE(SESSION(TABLE t PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end
    INVALID_SQL: line 3, column 44: the sessions are partitioned by k, but the rows are grouped by other keys
    hint: GROUP BY window_start, window_end and the columns of PARTITION BY.
SELECT COUNT(*) FROM TABLE(SESSION(TABLE t PARTITION BY k + 1, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end
    INVALID_SQL: line 3, column 73: PARTITION BY takes columns
    hint: Compute it in a subquery.
SELECT v FROM TABLE(CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '2' DAY))
    UNSUPPORTED: line 3, column 37: CUMULATE that copies each row into 2880 windows is not supported
    hint: Aggregate directly over the windows, or use fewer windows per row.
SELECT COUNT(*) FROM TABLE(CUMULATE(TABLE t, DESCRIPTOR(ts), INTERVAL '5' HOUR, INTERVAL '1' DAY)) GROUP BY window_start, window_end
    INVALID_SQL: line 3, column 44: the size of 86400000 ms is not a multiple of the step of 18000000 ms
    hint: Flink has the same requirement; the order is step, then size.
SELECT COUNT(*) FROM TABLE(SESSION(TABLE t, DESCRIPTOR(ts), INTERVAL '0' HOUR)) GROUP BY window_start, window_end
    INVALID_SQL: line 3, column 86: the gap of a window must be positive
SELECT COUNT(*) FROM TABLE(SESSION(TABLE t, DESCRIPTOR(ts))) GROUP BY window_start, window_end
    INVALID_SQL: line 3, column 44: SESSION has no gap
    hint: Write SESSION(TABLE t PARTITION BY key, DESCRIPTOR(ts), INTERVAL '10' MINUTE).
SELECT COUNT(*) FROM TABLE(HOPS(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end
    UNSUPPORTED: line 3, column 44: the table function HOPS is not supported
    hint: Use TUMBLE, HOP, CUMULATE, SESSION or UNNEST, or declare the function with CREATE FUNCTION.
SELECT MAX(n) FROM (SELECT COUNT(*) AS n, window_start AS a, window_end AS b FROM TABLE(SESSION(TABLE t PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' HOUR))
    GROUP BY k, window_start, window_end) GROUP BY a, b
    UNSUPPORTED: line 3, column 105: regrouping SESSION windows is not supported
    hint: Aggregate once, or apply a new window to the results: TUMBLE(TABLE v, DESCRIPTOR(window_time), …).
"##);
}

#[test]
fn invalid_legacy_group_windows_are_rejected() {
    insta::assert_snapshot!(refusals(&[
        "SELECT COUNT(*) FROM t GROUP BY TUMBLE(v, INTERVAL '1' HOUR)",
        "SELECT COUNT(*) FROM t GROUP BY TUMBLE(ts)",
        "SELECT COUNT(*) FROM t GROUP BY HOP(ts, INTERVAL '10' HOUR, INTERVAL '3' HOUR)",
        "SELECT COUNT(*) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' HOUR), SESSION(ts, INTERVAL '1' HOUR)",
        "SELECT TUMBLE_START(ts, INTERVAL '1' HOUR) FROM t",
        "SELECT EXTRACT(HOUR FROM TUMBLE_START(ts, INTERVAL '2' HOUR)) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' HOUR)",
        "SELECT EXTRACT(HOUR FROM TUMBLE_PROCTIME(ts, INTERVAL '1' HOUR)) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' HOUR)",
        "SELECT EXTRACT(HOUR FROM TUMBLE_ROWTIME(at, INTERVAL '1' HOUR)) FROM t GROUP BY TUMBLE(at, INTERVAL '1' HOUR)",
        "SELECT TUMBLE(ts, INTERVAL '1' HOUR) FROM t",
    ]), @r##"
SELECT COUNT(*) FROM t GROUP BY TUMBLE(v, INTERVAL '1' HOUR)
    INVALID_SQL: line 3, column 56: column v is not a time attribute (It is BIGINT, but must be a timestamp.)
    hint: Compute a timestamp with CAST(… AS TIMESTAMP(3)), or with TO_TIMESTAMP_LTZ(…, 3) from epoch milliseconds. Outside batch mode, do so in a computed column of the table, and declare a WATERMARK FOR it.
SELECT COUNT(*) FROM t GROUP BY TUMBLE(ts)
    INVALID_SQL: line 3, column 49: TUMBLE takes a time attribute and intervals, not 1 argument
    hint: Write TUMBLE(ts, INTERVAL '10' SECOND).
SELECT COUNT(*) FROM t GROUP BY HOP(ts, INTERVAL '10' HOUR, INTERVAL '3' HOUR)
    INVALID_SQL: line 3, column 49: the slide of 36000000 ms is longer than the size of 10800000 ms
    hint: The order is slide, then size.
SELECT COUNT(*) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' HOUR), SESSION(ts, INTERVAL '1' HOUR)
    UNSUPPORTED: line 3, column 80: a second window in GROUP BY is not supported
    hint: Group by one window.
SELECT TUMBLE_START(ts, INTERVAL '1' HOUR) FROM t
    INVALID_SQL: line 3, column 24: TUMBLE_START without GROUP BY TUMBLE(…)
    hint: TUMBLE_START is allowed in SELECT and HAVING of a query that groups by TUMBLE(…).
SELECT EXTRACT(HOUR FROM TUMBLE_START(ts, INTERVAL '2' HOUR)) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' HOUR)
    INVALID_SQL: line 3, column 42: TUMBLE_START does not match the window in GROUP BY
    hint: Use the same arguments as TUMBLE in GROUP BY.
SELECT EXTRACT(HOUR FROM TUMBLE_PROCTIME(ts, INTERVAL '1' HOUR)) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' HOUR)
    INVALID_SQL: line 3, column 42: TUMBLE_PROCTIME requires a processing time window
    hint: Write TUMBLE_ROWTIME.
SELECT EXTRACT(HOUR FROM TUMBLE_ROWTIME(at, INTERVAL '1' HOUR)) FROM t GROUP BY TUMBLE(at, INTERVAL '1' HOUR)
    INVALID_SQL: line 3, column 42: TUMBLE_ROWTIME requires an event time window
    hint: Write TUMBLE_PROCTIME.
SELECT TUMBLE(ts, INTERVAL '1' HOUR) FROM t
    INVALID_SQL: line 3, column 24: the window TUMBLE cannot be used here
    hint: Write GROUP BY TUMBLE(ts, INTERVAL '10' SECOND), or FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY window_start, window_end.
"##);
}

#[test]
fn invalid_grouping_sets_and_aggregates_are_rejected() {
    insta::assert_snapshot!(refusals(&[
        "SELECT GROUPING(k) FROM t",
        "SELECT GROUPING(v) FROM t GROUP BY ROLLUP (k)",
        "SELECT GROUP_ID(k) FROM t GROUP BY ROLLUP (k)",
        "SELECT COUNT(*) FROM t GROUP BY CUBE (k, u, v, k + 1, k + 2, k + 3, k + 4)",
        "SELECT v FROM t GROUP BY ROLLUP (k)",
        "SELECT STDDEV_POP(u) FROM t",
        "SELECT FIRST_VALUE(v, k) FROM t",
    ]), @r##"
SELECT GROUPING(k) FROM t
    INVALID_SQL: line 3, column 24: GROUPING cannot be used here
    hint: GROUPING is allowed in SELECT and HAVING of a query with GROUP BY.
SELECT GROUPING(v) FROM t GROUP BY ROLLUP (k)
    INVALID_SQL: line 3, column 33: v does not appear in GROUP BY
    hint: The arguments of GROUPING must be GROUP BY expressions.
SELECT GROUP_ID(k) FROM t GROUP BY ROLLUP (k)
    INVALID_SQL: line 3, column 24: GROUP_ID takes no arguments
SELECT COUNT(*) FROM t GROUP BY CUBE (k, u, v, k + 1, k + 2, k + 3, k + 4)
    UNSUPPORTED: line 3, column 55: a CUBE of more than 64 grouping sets is not supported
    hint: List the sets that you need: GROUPING SETS (…).
SELECT v FROM t GROUP BY ROLLUP (k)
    INVALID_SQL: line 3, column 24: column v must appear in GROUP BY
    hint: Add it to GROUP BY, or aggregate it: MAX(…).
SELECT STDDEV_POP(u) FROM t
    INVALID_SQL: line 3, column 24: STDDEV_POP does not take STRING
    hint: If its strings are plain numbers, convert it: CAST(u AS DOUBLE).
SELECT FIRST_VALUE(v, k) FROM t
    UNSUPPORTED: line 3, column 24: FIRST_VALUE with 2 arguments is not supported
    hint: It takes one argument.
"##);
}

#[test]
fn a_random_value_of_a_row_in_a_window_is_drawn_once() {
    let window = "TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR))";
    let another = format!("(SELECT *, RAND_INTEGER(7) AS q FROM {window})");
    for (rows, bound, draws) in [(window, "1000", 1), (window, "k", 1), (another.as_str(), "k + q", 2)] {
        let drawn = format!("SELECT *, RAND_INTEGER({bound}) AS r FROM {rows}");
        let query = format!("SELECT SUM(r), SUM(r * 2) FROM ({drawn}) WHERE r > 5 GROUP BY window_start, window_end");
        let plan = explain("a INT, b INT", &query);
        assert_eq!(plan.matches("RAND_INTEGER").count(), draws, "{plan}");
    }
}

#[test]
fn a_ttl_hint_on_a_regrouped_window_is_rejected_with_its_location() {
    let hinted = "SELECT /*+ STATE_TTL('w' = '1 h') */ window_start, window_end, COUNT(*) AS n
        FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)) AS w GROUP BY window_start, window_end";
    let query = format!("SELECT SUM(n) FROM ({hinted}) GROUP BY window_start, window_end");
    let refused = refusals(&[&query]);
    assert!(
        refused.contains("line 3, column 37: STATE_TTL cannot be used on a query that keeps no state of its own"),
        "{refused}"
    );
}

#[test]
fn a_window_function_may_stand_in_from_by_itself() {
    let count = |window: &str| {
        explain(
            "k INT, n BIGINT",
            &format!("SELECT w.k, COUNT(*) FROM {window} AS w GROUP BY window_start, window_end, k"),
        )
    };
    let tumble = "TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)";
    assert_eq!(count(tumble), count(&format!("TABLE({tumble})")));
}

#[test]
fn windows_of_processing_time_begin_by_the_clocks_of_the_zone() {
    let planned = |zone: &str, size: &str| {
        let script = format!(
            "SET 'table.local-time-zone' = '{zone}'; {TABLES}
            SELECT window_start, COUNT(*) FROM TUMBLE(TABLE t, DESCRIPTOR(at), INTERVAL '1' {size}) GROUP BY window_start, window_end;"
        );
        let operators = plan(&script, &PlanContext::default())?.graph.expect("a job").operators;
        let shown = operators.last().expect("a sink").schema.field(0).data_type().clone();
        assert_eq!(weir_functions::types::name(&shown), "TIMESTAMP(3)");
        Ok::<_, weir_types::Error>(operators.iter().find_map(|operator| match &operator.spec {
            OperatorSpec::WindowAggregate(spec) => spec.window.slices_ms().map(|(_, offset_ms)| offset_ms / 60_000),
            _ => None,
        }))
    };
    assert_eq!(planned("Asia/Shanghai", "DAY"), Ok(Some(16 * 60)));
    assert_eq!(planned("Asia/Kolkata", "HOUR"), Ok(Some(30)));
    assert_eq!(planned("Europe/Berlin", "HOUR"), Ok(Some(0)));
    let refused = planned("Europe/Berlin", "DAY").expect_err("days of unequal lengths").message;
    assert!(
        refused.ends_with(
            "processing time window in Europe/Berlin, a time zone whose UTC offset changes, is not supported"
        ),
        "{refused}"
    );
}

#[test]
fn each_table_has_its_own_idle_timeout() {
    let timeouts_ms = |query: &str| {
        let script = format!("{TABLES}CREATE TABLE u WITH ('scan.watermark.idle-timeout' = '5 s') LIKE t; {query};");
        let graph = plan(&script, &PlanContext::default()).expect("a plan").graph.expect("a job");
        let sources = graph.operators.iter().filter(|operator| operator.name.starts_with("Source"));
        sources.map(|source| weir_types::event_time::idle_timeout_ms(&graph, source.id)).collect::<Vec<_>>()
    };
    assert_eq!([timeouts_ms("SELECT ts FROM t"), timeouts_ms("SELECT ts FROM u")], [[0], [5000]]);
    let both = "SELECT ts FROM t UNION ALL SELECT ts FROM u";
    assert_eq!(timeouts_ms(both), [0, 5000]);
    for (default, expected) in [("5 s", [5000, 5000]), ("9 s", [9000, 5000]), ("-1 ms", [0, 5000])] {
        assert_eq!(timeouts_ms(&format!("SET 'table.exec.source.idle-timeout' = '{default}'; {both}")), expected);
    }
}
