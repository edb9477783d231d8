//! Tests of the plans and errors of Top-N, deduplication, LIMIT and OVER.

use weir_sql::{PlanContext, plan};
use weir_types::ids::Parallelism;

const TABLES: &str = "CREATE TABLE t (a INT, b STRING, c BIGINT NOT NULL, d DOUBLE, r ROW<x INT>, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) \
    WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');\n\
    CREATE TABLE files (a INT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');\n";

/// The plan without its sources.
fn explain(query: &str) -> String {
    let planned = plan(&format!("{TABLES}EXPLAIN {query};"), &PlanContext::default()).unwrap();
    let lines = planned.explain.lines().take_while(|line| !line.contains("Source("));
    lines.map(|line| format!("{line}\n")).collect()
}

fn refusals(queries: &[&str]) -> String {
    let refusal = |query: &&str| {
        let planned = plan(&format!("{TABLES}{query}"), &PlanContext::default());
        let error = planned.map(|planned| planned.explain).expect_err(query);
        let hint = error.hint.clone().map(|hint| format!("    hint: {hint}\n"));
        format!("{query}\n    {error}\n{}", hint.unwrap_or_default())
    };
    queries.iter().map(refusal).collect()
}

#[test]
fn the_last_row_per_key_is_a_deduplication_without_a_rank() {
    insta::assert_snapshot!(explain(
        "SELECT a, b, c FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY a, b ORDER BY ts DESC) AS rn FROM t) WHERE rn <= 1"
    ), @r##"
[3] Sink(result) print [a, b, c] changelogMode=[I,UB,UA] parallelism=1
  [2] Calc [a, b, c] changelogMode=[I,UB,UA] parallelism=1 → chained
        select: a, b, c
    [1] Deduplicate by a, b changelogMode=[I,UB,UA] parallelism=1 → chained
          order: ts DESC
          state: unbounded
"##);
}

#[test]
fn a_top_n_with_its_rank_updates_each_place() {
    insta::assert_snapshot!(explain(
        "SELECT * FROM (SELECT a, c, ROW_NUMBER() OVER (PARTITION BY a ORDER BY c DESC) AS rn FROM t) WHERE rn <= 10"
    ), @r##"
[4] Sink(result) print [a, c, rn] changelogMode=[I,UB,UA] parallelism=1
  [3] Calc [a, c, rn] changelogMode=[I,UB,UA] parallelism=1 → chained
        select: a, c, rank$ AS rn
    [2] Rank(ROW_NUMBER 1 to 10) by a changelogMode=[I,UB,UA] parallelism=1 → chained
          order: c DESC
          state: unbounded
      [1] Calc [a, c] parallelism=1 → hash(a)
            select: a, c
"##);
}

#[test]
fn top_n_without_its_rank_emits_inserts_and_deletes_and_keeps_other_filters() {
    insta::assert_snapshot!(explain(
        "SELECT a, c FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY a ORDER BY c DESC, b) AS rn FROM t WHERE a > 0)
            WHERE c > 5 AND 3 >= rn"
    ), @r##"
[4] Sink(result) print [a, c] changelogMode=[I,D] parallelism=1
  [3] Calc [a, c] changelogMode=[I,D] parallelism=1 → chained
        where: c > 5
        select: a, c
    [2] Rank(ROW_NUMBER 1 to 3) by a changelogMode=[I,D] parallelism=1 → chained
          order: c DESC, b
          state: unbounded
      [1] Calc [a, b, c] parallelism=1 → hash(a)
            where: a > 0
            select: a, b, c
"##);
}

#[test]
fn a_filter_bounds_the_ranks_of_a_view_from_both_sides() {
    insta::assert_snapshot!(explain(
        "SELECT n, a FROM (SELECT rank_ AS n, a FROM (
            SELECT a, DENSE_RANK() OVER (PARTITION BY MOD(a, 3) ORDER BY d NULLS LAST) AS rank_ FROM t))
            WHERE n BETWEEN 2 AND 5 AND n < 5"
    ), @r##"
[4] Sink(result) print [n, a] changelogMode=[I,D] parallelism=1
  [3] Calc [n, a] changelogMode=[I,D] parallelism=1 → chained
        select: rank$ AS n, a
    [2] Rank(DENSE_RANK 2 to 4) by $f6 changelogMode=[I,D] parallelism=1 → chained
          order: d NULLS LAST
          state: unbounded
      [1] Calc [a, d, $f6] parallelism=1 → hash($f6)
            select: a, d, a % 3 AS $f6
"##);
}

#[test]
fn a_top_n_over_results_that_change_knows_them_by_their_key() {
    insta::assert_snapshot!(explain(
        "SELECT a, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY a ORDER BY n DESC) AS rn
            FROM (SELECT a, b, COUNT(*) AS n FROM t GROUP BY a, b)) WHERE rn = 1"
    ), @r#"
[5] Sink(result) print [a, n] changelogMode=[I,UB,UA,D] parallelism=1
  [4] Calc [a, n] changelogMode=[I,UB,UA,D] parallelism=1 → chained
        select: a, n
    [3] Rank(ROW_NUMBER 1) by a changelogMode=[I,UB,UA,D] parallelism=1 → chained
          order: n DESC
          state: unbounded
      [2] GroupAggregate by a, b changelogMode=[I,UA] parallelism=1 → hash(a)
            aggregates: COUNT(*)
            state: unbounded
        [1] Calc [a, b] parallelism=1 → hash(a, b)
              select: a, b
"#);
}

#[test]
fn order_by_with_limit_is_a_top_n_of_all_rows() {
    insta::assert_snapshot!(explain("SELECT a, COUNT(*) AS n FROM t GROUP BY a ORDER BY n DESC, 1 LIMIT 5 OFFSET 2"), @r#"
[4] Sink(result) print [a, n] changelogMode=[I,D] parallelism=1
  [3] Rank(ROW_NUMBER 3 to 7) changelogMode=[I,D] parallelism=1 → chained
        order: n DESC, a
        state: unbounded
    [2] GroupAggregate by a changelogMode=[I,UA] parallelism=1 → all to one
          aggregates: COUNT(*)
          state: unbounded
      [1] Calc [a] parallelism=1 → hash(a)
            select: a
"#);
    insta::assert_snapshot!(explain("SELECT a FROM t LIMIT 3"), @r##"
[3] Sink(result) print [a] changelogMode=[I] parallelism=1
  [2] Rank(ROW_NUMBER 1 to 3) parallelism=1 → chained
        order: as rows come
        state: bounded by the limit
    [1] Calc [a] parallelism=1 → all to one
          select: a
"##);
    insta::assert_snapshot!(explain("SELECT a, ts FROM t ORDER BY ts"), @r##"
[2] Sink(result) print [a, ts] changelogMode=[I] parallelism=1
  [1] Sort parallelism=1 → chained
        order: ts
        state: bounded by the watermark
"##);
}

#[test]
fn order_by_can_repeat_a_select_expression() {
    let counts =
        |order: &str| explain(&format!("SELECT a, COUNT(*) AS n FROM t GROUP BY a ORDER BY {order} DESC LIMIT 5"));
    assert_eq!(counts("COUNT(*)"), counts("n"));
    assert_eq!(counts("t.a"), counts("1"));
}

#[test]
fn the_top_n_of_windows_is_final() {
    insta::assert_snapshot!(explain(
        "SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY n DESC) AS rn
            FROM (SELECT window_start, window_end, a, COUNT(*) AS n
                FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY window_start, window_end, a))
            WHERE rn <= 3"
    ), @r#"
[6] Sink(result) print [window_start, window_end, a, n, rn] changelogMode=[I] parallelism=1
  [5] Calc [window_start, window_end, a, n, rn] parallelism=1 → chained
        select: window_start, window_end, a, n, rank$ AS rn
    [4] Rank(ROW_NUMBER 1 to 3) by window_start, window_end parallelism=1 → chained
          order: n DESC
          emitted when the window has ended
          state: bounded by the watermark
      [3] Calc [window_start, window_end, a, n] parallelism=1 → hash(window_start, window_end)
            select: window_start, window_end, a, n
        [2] WindowAggregate(TUMBLE 10 s, ts) by a parallelism=1 → chained
              aggregates: COUNT(*)
              window columns: window_start, window_end
              state: bounded by the watermark
          [1] Calc [ts, a] parallelism=1 → hash(a)
                select: ts, a
"#);
}

#[test]
fn aggregates_in_the_order_of_event_time_are_final() {
    insta::assert_snapshot!(explain(
        "SELECT a, SUM(c) OVER w AS total, COUNT(*) FILTER (WHERE c > 1) OVER w AS n,
            AVG(c) OVER (PARTITION BY a ORDER BY ts RANGE BETWEEN INTERVAL '1' MINUTE PRECEDING AND CURRENT ROW),
            ROW_NUMBER() OVER (PARTITION BY a ORDER BY ts) AS number
            FROM t WINDOW w AS (PARTITION BY a ORDER BY ts ROWS BETWEEN 10 PRECEDING AND CURRENT ROW)"
    ), @r##"
[8] Sink(result) print [a, total, n, EXPR$3, number] changelogMode=[I] parallelism=1
  [7] Calc [a, total, n, EXPR$3, number] parallelism=1 → chained
        select: a, over$0 AS total, over$1 AS n, over$00 AS EXPR$3, rank$ AS number
    [6] OverAggregate by a parallelism=1 → chained
          order: ts
          frame: ROWS UNBOUNDED PRECEDING
          aggregates: COUNT(*)
          state: unbounded
      [5] Calc [a, ts, over$0, over$1, over$00] parallelism=1 → chained
            select: a, ts, over$0, over$1, over$00
        [4] OverAggregate by a parallelism=1 → chained
              order: ts
              frame: RANGE 60000 PRECEDING
              aggregates: AVG(c)
              state: bounded by the watermark
          [3] Calc [a, c, ts, over$0, over$1] parallelism=1 → chained
                select: a, c, ts, over$0, over$1
            [2] OverAggregate by a parallelism=1 → chained
                  order: ts
                  frame: ROWS 10 PRECEDING
                  aggregates: SUM(c), COUNT(*) FILTER (WHERE $f6)
                  state: unbounded
              [1] Calc [a, c, ts, $f6] parallelism=1 → hash(a)
                    select: a, c, ts, c > 1 AS $f6
"##);
}

#[test]
fn in_another_order_and_over_results_that_change_they_are_updated() {
    insta::assert_snapshot!(explain("SELECT a, MAX(c) OVER (PARTITION BY a ORDER BY d DESC) AS m FROM t"), @r##"
[4] Sink(result) print [a, m] changelogMode=[I,UB,UA] parallelism=1
  [3] Calc [a, m] changelogMode=[I,UB,UA] parallelism=1 → chained
        select: a, over$0 AS m
    [2] OverAggregate by a changelogMode=[I,UB,UA] parallelism=1 → chained
          order: d DESC
          frame: RANGE UNBOUNDED PRECEDING
          aggregates: MAX(c)
          state: unbounded
      [1] Calc [a, c, d] parallelism=1 → hash(a)
            select: a, c, d
"##);
    insta::assert_snapshot!(explain(
        "SELECT a, AVG(c) OVER (PARTITION BY a ORDER BY ts ROWS BETWEEN 10 PRECEDING AND CURRENT ROW)
            FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY a, b ORDER BY c DESC) AS rn FROM t) WHERE rn <= 1"
    ), @r##"
[4] Sink(result) print [a, EXPR$1] changelogMode=[I,UB,UA,D] parallelism=1
  [3] Calc [a, EXPR$1] changelogMode=[I,UB,UA,D] parallelism=1 → chained
        select: a, over$0 AS EXPR$1
    [2] OverAggregate by a changelogMode=[I,UB,UA,D] parallelism=1 → chained
          order: ts
          frame: ROWS 10 PRECEDING
          aggregates: AVG(c)
          state: unbounded
      [1] Deduplicate by a, b changelogMode=[I,UA] parallelism=1 → hash(a)
            order: c DESC
            state: unbounded
"##);
}

#[test]
fn groups_are_ranked_in_the_same_query() {
    insta::assert_snapshot!(explain(
        "SELECT b, SUM(c) AS s, RANK() OVER (ORDER BY SUM(c) DESC) AS r FROM t GROUP BY b HAVING COUNT(*) > 1"
    ), @r#"
[6] Sink(result) print [b, s, r] changelogMode=[I,D] parallelism=1
  [5] Calc [b, s, r] changelogMode=[I,D] parallelism=1 → chained
        select: b, s, rank$ AS r
    [4] Rank(RANK) changelogMode=[I,D] parallelism=1 → chained
          order: s DESC
          state: unbounded
      [3] Calc [b, s] changelogMode=[I,UB,UA] parallelism=1 → all to one
            where: count$1 > 1
            select: b, s
        [2] GroupAggregate by b changelogMode=[I,UB,UA] parallelism=1 → chained
              aggregates: SUM(c), COUNT(*)
              state: unbounded
          [1] Calc [b, c] parallelism=1 → hash(b)
                select: b, c
"#);
}

#[test]
fn state_ttl_comes_from_the_option_or_a_hint() {
    let script = "SET 'table.exec.state.ttl' = '2 d'; EXPLAIN SELECT a, b FROM (
        SELECT /*+ STATE_TTL('g' = '1 h') */ *, ROW_NUMBER() OVER (PARTITION BY a ORDER BY n DESC) AS rn
            FROM (SELECT a, b, COUNT(DISTINCT c) AS n FROM t GROUP BY a, b) AS g) WHERE rn <= 1;";
    let planned = plan(&format!("{TABLES}{script}"), &PlanContext::default()).unwrap();
    let lines: Vec<&str> = planned.explain.lines().map(str::trim).collect();
    let lines = lines.iter().filter(|line| line.contains("state: ") || line.contains(" by ")).copied();
    insta::assert_snapshot!(lines.collect::<Vec<_>>().join("\n"), @r##"
[3] Rank(ROW_NUMBER 1) by a changelogMode=[I,UB,UA,D] parallelism=1 → chained
state: forgotten 1 h after it was written
[2] GroupAggregate by a, b changelogMode=[I,UA,D] parallelism=1 → hash(a)
state: forgotten 2 d after it was written
"##);
}

#[test]
fn ordering_by_processing_time_uses_arrival_order() {
    let rows = "(SELECT *, PROCTIME() AS pt FROM t)";
    let one = |order: &str| {
        let ranked = format!("SELECT *, ROW_NUMBER() OVER (PARTITION BY a ORDER BY pt {order}) AS rn FROM {rows}");
        explain(&format!("SELECT a, b FROM ({ranked}) WHERE rn = 1"))
    };
    insta::assert_snapshot!(one("ASC"), @r##"
[3] Sink(result) print [a, b] changelogMode=[I] parallelism=1
  [2] Deduplicate by a parallelism=1 → chained
        order: as rows come
        state: unbounded
    [1] Calc [a, b] parallelism=1 → hash(a)
          select: a, b
"##);
    insta::assert_snapshot!(one("DESC"), @r##"
[3] Sink(result) print [a, b] changelogMode=[I,UB,UA] parallelism=1
  [2] Deduplicate by a changelogMode=[I,UB,UA] parallelism=1 → chained
        order: the newest first
        state: unbounded
    [1] Calc [a, b] parallelism=1 → hash(a)
          select: a, b
"##);
    let frame = "ROWS BETWEEN 3 PRECEDING AND CURRENT ROW";
    insta::assert_snapshot!(explain(&format!("SELECT a, SUM(c) OVER (PARTITION BY a ORDER BY pt {frame}) FROM {rows}")), @r##"
[4] Sink(result) print [a, EXPR$1] changelogMode=[I] parallelism=1
  [3] Calc [a, EXPR$1] parallelism=1 → chained
        select: a, over$0 AS EXPR$1
    [2] OverAggregate by a parallelism=1 → chained
          order: processing time
          frame: ROWS 3 PRECEDING
          aggregates: SUM(c)
          state: unbounded
      [1] Calc [a, c] parallelism=1 → hash(a)
            select: a, c
"##);
}

#[test]
fn results_that_are_final_are_computed_before_those_that_look_ahead() {
    let plan = explain("SELECT LEAD(c, 2) OVER w, NTILE(4) OVER w, SUM(c) OVER w FROM t WINDOW w AS (ORDER BY ts)");
    let lines =
        plan.lines().map(str::trim).filter(|line| line.starts_with("frame:") || line.starts_with("aggregates:"));
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [
            "frame: ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
            "aggregates: NTILE(4)",
            "frame: ROWS BETWEEN 2 FOLLOWING AND 2 FOLLOWING",
            "aggregates: NTH_VALUE(c, 1)",
            "frame: RANGE UNBOUNDED PRECEDING",
            "aggregates: SUM(c)",
        ]
    );
}

#[test]
fn invalid_rank_and_over_queries_are_rejected() {
    insta::assert_snapshot!(refusals(&[
        "INSERT INTO files SELECT a, ROW_NUMBER() FROM t;",
        "INSERT INTO files SELECT a, ROW_NUMBER(c) OVER (ORDER BY c) FROM t;",
        "INSERT INTO files SELECT a, RANK() OVER (ORDER BY c ROWS 1 PRECEDING) FROM t;",
        "INSERT INTO files SELECT a, c FROM t WHERE ROW_NUMBER() OVER (ORDER BY c) = 1;",
        "INSERT INTO files SELECT a, SUM(c) OVER w FROM t;",
        "INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY ts ROWS BETWEEN 1 FOLLOWING AND 1 PRECEDING) FROM t;",
        "INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY ts ROWS BETWEEN a PRECEDING AND CURRENT ROW) FROM t;",
        "INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY ts RANGE BETWEEN 5 PRECEDING AND CURRENT ROW) FROM t;",
        "INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY b RANGE BETWEEN 5 PRECEDING AND CURRENT ROW) FROM t;",
        "INSERT INTO files SELECT a, UPPER(b) OVER (ORDER BY ts) FROM t;",
        "INSERT INTO files SELECT a, LAG(c) OVER (PARTITION BY a) FROM t;",
        "INSERT INTO files SELECT a, LAG(c, -2) OVER (ORDER BY ts) FROM t;",
        "INSERT INTO files SELECT a, LAG(c) OVER (ORDER BY ts ROWS 2 PRECEDING) FROM t;",
        "INSERT INTO files SELECT a, COUNT(*) OVER (ORDER BY r) FROM t;",
        "INSERT INTO files SELECT a, c FROM t ORDER BY 3 LIMIT 1;",
        "INSERT INTO files SELECT a, c FROM t LIMIT a;",
        "INSERT INTO files SELECT a, c FROM t ORDER BY a LIMIT 5;",
        "INSERT INTO files SELECT a, SUM(c) OVER (PARTITION BY a ORDER BY c) FROM t;",
        "INSERT INTO files SELECT /*+ STATE_TTL('x' = '1 h') */ a, COUNT(*) FROM t GROUP BY a;",
        "INSERT INTO files SELECT /*+ STATE_TTL('t' = 'long') */ a, COUNT(*) FROM t GROUP BY a;",
    ]), @r##"
INSERT INTO files SELECT a, ROW_NUMBER() FROM t;
    INVALID_SQL: line 3, column 29: ROW_NUMBER without OVER
    hint: Write ROW_NUMBER() OVER (PARTITION BY … ORDER BY …).
INSERT INTO files SELECT a, ROW_NUMBER(c) OVER (ORDER BY c) FROM t;
    UNSUPPORTED: line 3, column 29: ROW_NUMBER with arguments or a frame is not supported
    hint: Write ROW_NUMBER() OVER (…) without a frame.
INSERT INTO files SELECT a, RANK() OVER (ORDER BY c ROWS 1 PRECEDING) FROM t;
    UNSUPPORTED: line 3, column 29: RANK with arguments or a frame is not supported
    hint: Write RANK() OVER (…) without a frame.
INSERT INTO files SELECT a, c FROM t WHERE ROW_NUMBER() OVER (ORDER BY c) = 1;
    INVALID_SQL: line 3, column 44: ROW_NUMBER with OVER cannot be used here
    hint: Calls with OVER are allowed in SELECT. Filter on their results in an outer query.
INSERT INTO files SELECT a, SUM(c) OVER w FROM t;
    INVALID_SQL: line 3, column 41: window w does not exist
    hint: Define it before it is used: SELECT … FROM t WINDOW w AS (PARTITION BY … ORDER BY …).
INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY ts ROWS BETWEEN 1 FOLLOWING AND 1 PRECEDING) FROM t;
    INVALID_SQL: line 3, column 29: a frame that begins at 1 FOLLOWING cannot end at 1 PRECEDING
    hint: Write ROWS BETWEEN 10 PRECEDING AND 2 FOLLOWING, or RANGE BETWEEN INTERVAL '1' HOUR PRECEDING AND CURRENT ROW; UNBOUNDED can replace an offset.
INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY ts ROWS BETWEEN a PRECEDING AND CURRENT ROW) FROM t;
    INVALID_SQL: line 3, column 67: a is not a valid row count
    hint: Write ROWS BETWEEN 10 PRECEDING AND 2 FOLLOWING, or RANGE BETWEEN INTERVAL '1' HOUR PRECEDING AND CURRENT ROW; UNBOUNDED can replace an offset.
INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY ts RANGE BETWEEN 5 PRECEDING AND CURRENT ROW) FROM t;
    INVALID_SQL: line 3, column 68: expected an INTERVAL, found 5
    hint: Write INTERVAL '10' SECOND.
INSERT INTO files SELECT a, SUM(c) OVER (ORDER BY b RANGE BETWEEN 5 PRECEDING AND CURRENT ROW) FROM t;
    UNSUPPORTED: line 3, column 67: RANGE with an offset over STRING is not supported
    hint: Order by a timestamp or an integer, or write ROWS.
INSERT INTO files SELECT a, UPPER(b) OVER (ORDER BY ts) FROM t;
    UNSUPPORTED: line 3, column 29: UPPER with OVER is not supported
    hint: OVER requires an aggregate or one of the window functions in docs/sql/aggregation.md.
INSERT INTO files SELECT a, LAG(c) OVER (PARTITION BY a) FROM t;
    INVALID_SQL: line 3, column 29: LAG requires ORDER BY
    hint: Write LAG(x) OVER (PARTITION BY k ORDER BY ts), or LAG(x, 3, 0) OVER (…).
INSERT INTO files SELECT a, LAG(c, -2) OVER (ORDER BY ts) FROM t;
    INVALID_SQL: line 3, column 37: -2 is not a valid row count
    hint: Use an integer literal.
INSERT INTO files SELECT a, LAG(c) OVER (ORDER BY ts ROWS 2 PRECEDING) FROM t;
    UNSUPPORTED: line 3, column 29: LAG with DISTINCT, FILTER or a frame is not supported
    hint: Remove it.
INSERT INTO files SELECT a, COUNT(*) OVER (ORDER BY r) FROM t;
    UNSUPPORTED: line 3, column 53: ordering by ROW<x INT> is not supported
    hint: Order by its fields, or by a CAST of it.
INSERT INTO files SELECT a, c FROM t ORDER BY 3 LIMIT 1;
    INVALID_SQL: line 3, column 47: ORDER BY position 3 is out of range for 2 columns
INSERT INTO files SELECT a, c FROM t LIMIT a;
    INVALID_SQL: line 3, column 44: a is not a valid row count
    hint: Use an integer literal.
INSERT INTO files SELECT a, c FROM t ORDER BY a LIMIT 5;
    INVALID_SQL: line 3, column 13: table sink files doesn't support consuming delete changes which is produced by node Rank(partitionBy=[])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
INSERT INTO files SELECT a, SUM(c) OVER (PARTITION BY a ORDER BY c) FROM t;
    INVALID_SQL: line 3, column 13: table sink files doesn't support consuming update changes which is produced by node OverAggregate(partitionBy=[a])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
INSERT INTO files SELECT /*+ STATE_TTL('x' = '1 h') */ a, COUNT(*) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 19: STATE_TTL names x, which this query does not read
    hint: Use the table's name from the FROM clause, or its alias if it has one.
INSERT INTO files SELECT /*+ STATE_TTL('t' = 'long') */ a, COUNT(*) FROM t GROUP BY a;
    INVALID_ARGUMENT: line 3, column 19: "long" is not a valid duration
    hint: Write a number with its unit, for example 200ms, 10s, 5min, 2h or 7d.
"##);
}

/// Returns whether the plan reorders a query's changes by the key of the sink table.
fn is_put_in_order(table: &str, query: &str) -> bool {
    let script = format!(
        "{TABLES}
        CREATE TABLE people (id INT, city INT, name STRING, PRIMARY KEY (id) NOT ENFORCED)
            WITH ('connector' = 'stream-store', 'stream' = 's/p', 'format' = 'debezium-json');
        CREATE TABLE written ({table}) WITH ('connector' = 'stream-store', 'stream' = 's/w', 'changelog.mode' = 'upsert');
        INSERT INTO written {query};"
    );
    let graph = plan(&script, &PlanContext::default()).expect(query).graph.unwrap();
    let mut last = graph.operators.iter().rev();
    let [sink, before] = [last.next(), last.next()].map(|operator| operator.expect(query).name.as_str());
    assert_eq!(sink, "Sink(written)");
    before.starts_with("Rank by ")
}

#[test]
fn changes_are_put_in_order_where_the_table_has_another_key_than_the_query_keeps_them_by() {
    let by_id = "id BIGINT, n BIGINT, PRIMARY KEY (id) NOT ENFORCED";
    for (is_ordered_by_query, table, query) in [
        (true, by_id, "SELECT id, city FROM people"),
        (true, by_id, "SELECT a, COUNT(*) FROM t GROUP BY a"),
        (
            true,
            "id STRING, n BIGINT, PRIMARY KEY (id) NOT ENFORCED",
            "SELECT CAST(a AS STRING), COUNT(*) FROM t GROUP BY a",
        ),
        // The key by which the query orders its changes is only a part of the sink's key.
        (true, "id INT, n BIGINT, PRIMARY KEY (id, n) NOT ENFORCED", "SELECT a, COUNT(*) FROM t GROUP BY a"),
        (true, by_id, "SELECT id, COUNT(*) OVER (PARTITION BY id ORDER BY name) FROM people"),
        (false, by_id, "SELECT id, COUNT(*) OVER (PARTITION BY city ORDER BY name) FROM people"),
        (false, by_id, "SELECT CAST(n AS INT), a FROM (SELECT a, COUNT(*) AS n FROM t GROUP BY a)"),
        (false, by_id, "SELECT CAST(CAST(a AS DOUBLE) AS INT), COUNT(*) FROM t GROUP BY a"),
        (false, by_id, "SELECT p.id, q.city FROM people AS p JOIN people AS q ON p.city = q.id"),
        (false, by_id, "SELECT id, city FROM people UNION ALL SELECT a, n FROM files"),
        (false, by_id, "SELECT a, COUNT(*) FROM t GROUP BY a, b"),
    ] {
        assert_eq!(is_put_in_order(table, query), !is_ordered_by_query, "{query}");
    }
}

#[test]
fn single_subtask_output_can_be_combined_with_inputs_of_any_parallelism() {
    let changes = "'connector' = 'filesystem', 'format' = 'debezium-json'";
    for (table, query) in [
        ("n BIGINT", "SELECT a FROM one UNION ALL SELECT a FROM two"),
        ("n BIGINT", "SELECT a FROM one UNION ALL SELECT a FROM files"),
        ("n BIGINT", "SELECT COUNT(*) FROM files UNION ALL SELECT n FROM files"),
        ("n BIGINT, PRIMARY KEY (n) NOT ENFORCED", "SELECT a FROM one UNION ALL SELECT a FROM two"),
    ] {
        let script = format!(
            "{TABLES}
            CREATE TABLE one (a INT) WITH ('path' = '/1', {changes});
            CREATE TABLE two (a INT) WITH ('path' = '/2', {changes});
            CREATE TABLE written ({table}) WITH ('path' = '/w', {changes});
            INSERT INTO written {query};"
        );
        let graph = plan(&script, &PlanContext::default()).expect(query).graph.unwrap();
        for parallelism in [3, 1] {
            graph.clone().at_parallelism(Parallelism::new(parallelism).unwrap()).expect(query);
        }
    }
}
