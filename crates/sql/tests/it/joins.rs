//! Tests of join plans: condition placement, the columns kept in state, event-time bounds and changelog modes.

use weir_sql::{PlanContext, plan};
use weir_types::graph::{JobGraph, JoinSpec, OperatorSpec, TimeBounds};

const TABLES: &str = "
    CREATE TABLE a (k BIGINT, x BIGINT, t STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)
        WITH ('connector' = 'stream-store', 'stream' = 's/a');
    CREATE TABLE b (k BIGINT, x BIGINT, u STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)
        WITH ('connector' = 'stream-store', 'stream' = 's/b');
    CREATE TABLE rates (id BIGINT, rate BIGINT, since TIMESTAMP(3), PRIMARY KEY (id) NOT ENFORCED, WATERMARK FOR since AS since)
        WITH ('connector' = 'stream-store', 'stream' = 's/rates');
    CREATE VIEW latest AS SELECT k, x, ts FROM
        (SELECT k, x, ts, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS place FROM b) WHERE place = 1;
    CREATE TABLE strict (k BIGINT NOT NULL) WITH ('connector' = 'stream-store', 'stream' = 's/strict');
    CREATE TABLE changing (k BIGINT, ts TIMESTAMP(3), PRIMARY KEY (k) NOT ENFORCED, WATERMARK FOR ts AS ts)
        WITH ('connector' = 'stream-store', 'stream' = 's/changing', 'format' = 'debezium-json');
";

fn graph(query: &str) -> JobGraph {
    // EXPLAIN returns no graph, so insert the query into a table with matching columns.
    let columns = columns(query);
    let declared: Vec<String> = columns.iter().map(|(name, data_type)| format!("`{name}` {data_type}")).collect();
    let into = format!("CREATE TABLE all_columns ({}) WITH ('connector' = 'print');", declared.join(", "));
    plan(&format!("{TABLES}{into} INSERT INTO all_columns {query};"), &PlanContext::default()).unwrap().graph.unwrap()
}

/// The columns of a query, with names that are unique.
fn columns(query: &str) -> Vec<(String, String)> {
    let planned = plan(&format!("{TABLES} EXPLAIN {query};"), &PlanContext::default()).unwrap();
    let operators = planned.explain_json[0]["operators"].as_array().unwrap().clone();
    let columns = operators.last().unwrap()["columns"].as_array().unwrap().clone();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    columns.iter().map(|column| (text(&column["name"]), text(&column["type"]))).collect()
}

/// Returns one line per join: its name, its output, the columns that it stores for each side, and its other properties.
fn joins(query: &str) -> Vec<String> {
    let graph = graph(query);
    let operators = graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Join(join) => Some((operator, join)),
        _ => None,
    });
    let names = |schema: &arrow::datatypes::SchemaRef| {
        schema.fields().iter().map(|field| field.name().clone()).collect::<Vec<_>>().join(" ")
    };
    let line = |(operator, join): (&weir_types::graph::Operator, &JoinSpec)| {
        let kept = [0, 1].map(|input| names(graph.input_schema(operator.id, input).unwrap()));
        let condition = join.condition.as_ref().map(|condition| format!(", if {}", condition.text)).unwrap_or_default();
        let bounds = match join.bounds {
            None => String::new(),
            Some(TimeBounds::Interval { lower_ms, upper_ms, .. }) => format!(", within {lower_ms}..{upper_ms}"),
            Some(TimeBounds::Window { .. }) => ", within a window".to_owned(),
            Some(TimeBounds::Version { .. }) => ", as of".to_owned(),
            Some(TimeBounds::Until { waits_ms, .. }) => format!(", kept for {waits_ms:?}"),
        };
        let changes = graph.changelog(operator.id);
        format!(
            "{} [{}] of [{}] and [{}]{condition}{bounds} {changes}",
            operator.name,
            names(&operator.schema),
            kept[0],
            kept[1]
        )
    };
    operators.map(line).collect()
}

#[test]
fn predicates_are_pushed_down_and_unused_columns_are_pruned() {
    let expected = ["InnerJoin on k = k [x u] of [x k] and [x u k], if left.x < right.x [I]"];
    let query = "SELECT a.x, b.u FROM a JOIN b ON a.k = b.k AND a.x < b.x WHERE a.t = 'y' AND b.x > 3";
    assert_eq!(joins(query), expected);
    let comma = "SELECT a.x, b.u FROM a, b WHERE a.t = 'y' AND b.k = a.k AND b.x > 3 AND a.x < b.x";
    assert_eq!(joins(comma), expected);
    // A filter of the outer query is pushed down too.
    let nested = "SELECT one, u FROM (SELECT a.x AS one, a.t, b.x, b.u FROM a, b WHERE a.k = b.k AND a.x < b.x) WHERE t = 'y' AND x > 3";
    assert_eq!(joins(nested), ["InnerJoin on k = k [x u] of [x k] and [x u k], if left.x < right.x [I]"]);
    let filters = |query: &str| {
        let operators = graph(query).operators.into_iter();
        operators.filter(|operator| operator.name == "Filter").count()
    };
    assert_eq!([query, comma, nested].map(filters), [2, 2, 2]);
}

#[test]
fn filters_on_null_padded_columns_stay_above_outer_joins() {
    let left = "FROM a LEFT JOIN b ON a.k = b.k AND a.x > 1 AND b.x > 2";
    assert_eq!(
        joins(&format!("SELECT a.k, b.u {left}")),
        ["LeftJoin on k = k [k u] of [k x] and [u k], if left.x > 1 [I,D]"]
    );
    // The filter rejects NULLs, so the join becomes an inner join and all conditions are pushed to its inputs.
    assert_eq!(
        joins(&format!("SELECT a.k, b.u {left} WHERE b.u <> 'z'")),
        ["InnerJoin on k = k [k u] of [k] and [u k] [I]"]
    );
    assert_eq!(
        joins(&format!("SELECT a.k, b.u {left} WHERE b.u IS NULL")),
        ["LeftJoin on k = k [k u] of [k x] and [u k], if left.x > 1 [I,D]"]
    );
    assert_eq!(
        joins("SELECT a.k FROM a FULL JOIN b ON a.k = b.k WHERE a.x = 1"),
        ["LeftJoin on k = k [k] of [k] and [k] [I,D]"]
    );
}

#[test]
fn several_relations_are_joined_in_their_order() {
    let query = "SELECT a.t, b.u, c.t FROM a JOIN b ON a.k = b.k JOIN a AS c ON c.x = b.x WHERE c.k = 1";
    assert_eq!(
        joins(query),
        ["InnerJoin on k = k [t x u] of [t k] and [x u k] [I]", "InnerJoin on x = x [t u t0] of [t u x] and [t x] [I]",]
    );
}

#[test]
fn using_makes_one_column_of_two() {
    let names = |query: &str| columns(query).into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    assert_eq!(names("SELECT * FROM a JOIN b USING (k)"), "k x t ts x0 u ts0");
    assert_eq!(names("SELECT k, b.k, a.* FROM a JOIN b USING (k)"), "k k0 k00 x t ts");
    assert_eq!(names("SELECT * FROM a FULL JOIN b USING (k, x)"), "k x t ts u ts0");
    assert_eq!(names("SELECT * FROM strict NATURAL JOIN a"), "k x t ts");
}

#[test]
fn columns_of_one_name_are_numbered_by_a_star() {
    let names = |query: &str| columns(query).into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    let both = "SELECT * FROM a JOIN b ON a.k = b.k";
    assert_eq!(names(both), "k x t ts k0 x0 u ts0");
    assert_eq!(names(&format!("SELECT k0 + 1 AS more, x0 FROM ({both}) WHERE k = 1")), "more x0");
    assert_eq!(names("SELECT * FROM a JOIN b USING (k) JOIN a AS c USING (k)"), "k x t ts x0 u ts0 x1 t0 ts1");
    assert_eq!(names("SELECT * FROM a JOIN b USING (k) JOIN a AS c ON c.x = a.x"), "k x t ts x0 u ts0 k0 x1 t0 ts1");
}

#[test]
fn subqueries_of_where_are_semi_and_anti_joins() {
    let semi = "SemiJoin on x = k [k x] of [k x] and [k] [I]";
    assert_eq!(joins("SELECT k, x FROM a WHERE x IN (SELECT k FROM b WHERE u = 'q')"), [semi]);
    assert_eq!(joins("SELECT k, x FROM a WHERE EXISTS (SELECT * FROM b WHERE b.k = a.x AND u = 'q')"), [semi]);
    assert_eq!(
        joins("SELECT k FROM strict WHERE k NOT IN (SELECT k FROM strict)"),
        ["AntiJoin on k = k [k] of [k] and [k] [I,D]"]
    );
    // `NOT IN` can be UNKNOWN, so a second join checks whether the subquery has rows and whether one of them is NULL.
    assert_eq!(
        joins("SELECT k FROM a WHERE k NOT IN (SELECT k FROM b)"),
        [
            "AntiJoin on k = k [k] of [k] and [k] [I,D]",
            "AntiJoin [k] of [k] and [$null], if right.$null OR left.k IS NULL [I,D]"
        ]
    );
    assert_eq!(
        joins("SELECT k FROM a WHERE NOT EXISTS (SELECT 1 FROM b WHERE b.k = a.k) AND x > 3"),
        ["AntiJoin on k = k [k] of [k] and [k] [I,D]"]
    );
    assert_eq!(
        joins("SELECT k FROM a WHERE x IN (SELECT MAX(x) FROM b GROUP BY u)"),
        ["SemiJoin on x = EXPR$0 [k] of [k x] and [EXPR$0] [I,D]"]
    );
}

#[test]
fn an_interval_join_is_bounded_by_event_time_and_preserves_it() {
    let query = "SELECT a.k, a.ts FROM a, b WHERE a.k = b.k AND b.ts BETWEEN a.ts - INTERVAL '1' MINUTE AND a.ts + INTERVAL '5' SECOND";
    let condition = "if (right.ts >= (left.ts - INTERVAL '1 min')) AND (right.ts <= (left.ts + INTERVAL '5 s'))";
    let line = format!("InnerJoin on k = k [k ts] of [k ts] and [ts k], {condition}, within -60000..5000 [I]");
    assert_eq!(joins(query), [line]);
    let counted = |query: &str| {
        format!(
            "SELECT COUNT(*) AS n FROM TABLE(TUMBLE(TABLE ({query}), DESCRIPTOR(ts), INTERVAL '1' MINUTE)) GROUP BY window_start, window_end"
        )
    };
    assert_eq!(joins(&counted(query)).len(), 1);
    let regular = counted("SELECT a.k, a.ts FROM a, b WHERE a.k = b.k AND b.ts > a.ts");
    let error = plan(&format!("{TABLES} EXPLAIN {regular};"), &PlanContext::default()).unwrap_err();
    assert!(error.message.ends_with("column ts is not a time attribute"), "{error}");
}

#[test]
fn rows_are_kept_until_no_result_of_a_window_can_match_them() {
    let bounds = |settings: &str, table: &str, window: &str| {
        let script = format!(
            "{TABLES} CREATE TABLE peaks (x BIGINT) WITH ('connector' = 'print'); {settings} INSERT INTO peaks
            SELECT l.k FROM {table} AS l JOIN (
                SELECT MAX(k) AS most, window_end AS closed FROM {window} GROUP BY window_start, window_end
            ) AS w ON l.k = w.most WHERE l.ts BETWEEN w.closed - INTERVAL '10' SECOND AND w.closed;"
        );
        let graph = plan(&script, &PlanContext::default()).unwrap().graph.unwrap();
        let mut joins = graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Join(join) => Some(join.bounds.map(|bounds| match bounds {
                TimeBounds::Until { waits_ms, .. } => waits_ms,
                other => panic!("{other:?}"),
            })),
            _ => None,
        });
        joins.next().unwrap()
    };
    let window = "TABLE(TUMBLE(TABLE b, DESCRIPTOR(ts), INTERVAL '10' SECOND))";
    assert_eq!(bounds("", "a", window), Some([Some(10_000), None]));
    // State cannot be bounded: an idle source may deliver rows later, and a retraction must still find its row.
    assert_eq!(bounds("SET 'table.exec.source.idle-timeout' = '1 s';", "a", window), None);
    assert_eq!(bounds("", "changing", window), None);
    // With a state TTL, rows expire only through the TTL.
    assert_eq!(bounds("SET 'table.exec.state.ttl' = '1 h';", "a", window), None);
}

#[test]
fn event_time_does_not_bound_a_join_of_updating_input() {
    let joined =
        "SELECT a.k, a.ts FROM a, changing AS c WHERE a.k = c.k AND c.ts BETWEEN a.ts AND a.ts + INTERVAL '5' SECOND";
    let condition = "if (right.ts >= left.ts) AND (right.ts <= (left.ts + INTERVAL '5 s'))";
    assert_eq!(joins(joined), [format!("InnerJoin on k = k [k ts] of [k ts] and [ts k], {condition} [I,D]")]);
    let message = refusal(&format!(
        "EXPLAIN SELECT COUNT(*) FROM TABLE(TUMBLE(TABLE ({joined}), DESCRIPTOR(ts), INTERVAL '1' MINUTE)) \
        GROUP BY window_start, window_end"
    ));
    let end = "this kind of window over table changing, whose rows are updated and deleted, is not supported";
    assert!(message.ends_with(end), "{message}");
}

#[test]
fn a_temporal_join_with_an_updating_table_is_append_only() {
    assert_eq!(
        joins("SELECT a.x, c.k FROM a LEFT JOIN changing FOR SYSTEM_TIME AS OF a.ts AS c ON a.k = c.k"),
        ["LeftJoin on k = k [x k] of [x ts k] and [k ts], as of [I]"]
    );
    assert_eq!(
        joins("SELECT c.k, r.rate FROM changing AS c JOIN rates FOR SYSTEM_TIME AS OF c.ts AS r ON c.k = r.id"),
        ["InnerJoin on k = id [k rate] of [k ts] and [rate since id], as of [I,D]"]
    );
}

#[test]
fn windows_bound_a_join_whatever_their_columns_are_called() {
    let side = |table: &str| {
        format!(
            "(SELECT k, window_start AS s, window_end AS e, COUNT(*) AS n FROM \
            TABLE(TUMBLE(TABLE {table}, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY window_start, window_end, k)"
        )
    };
    let query =
        format!("SELECT l.k, r.n FROM {} l JOIN {} r ON l.s = r.s AND l.e = r.e AND l.n >= r.n", side("a"), side("b"));
    assert_eq!(
        joins(&query),
        ["InnerJoin on s = s, e = e [k n] of [k e n s] and [e n s], if left.n >= right.n, within a window [I]"]
    );
}

#[test]
fn windows_are_kept_in_order_only_if_the_key_of_a_sink_merges_them() {
    // Returns whether a join waits for the end of its window, the number of operators that run in one subtask, and
    // the keys of the sort.
    let planned = |settings: &str, windows: &str, kind: &str, key: &str, columns: &str| {
        let side = |table| format!("(SELECT * FROM TABLE({}))", windows.replace("$t", table));
        let script = format!(
            "{TABLES} SET 'parallelism.default' = '4'; {settings}
             CREATE TABLE found (k BIGINT, x BIGINT, t TIMESTAMP(3), s STRING, PRIMARY KEY ({key}) NOT ENFORCED) WITH ('connector' = 'print');
             INSERT INTO found SELECT {columns}, CAST(l.k AS STRING) || CAST(l.window_end AS STRING) FROM {} l {kind} JOIN {} r
             ON l.k = r.k AND l.window_start = r.window_start AND l.window_end = r.window_end;",
            side("a"),
            side("b")
        );
        let planned = plan(&script, &PlanContext::default()).unwrap();
        let operators = planned.graph.unwrap().operators;
        let waits =
            operators.iter().any(|it| matches!(&it.spec, OperatorSpec::Join(join) if join.matches_at_window_end));
        let serial = operators.iter().filter(|operator| operator.parallelism_max.is_some()).count();
        assert_eq!(planned.warnings.iter().filter(|warning| warning.contains("one subtask")).count(), serial);
        let sort = operators.iter().find_map(|operator| operator.name.strip_prefix("Sort by "));
        (waits, serial, sort.unwrap_or_default().to_owned())
    };
    let tumble = "TUMBLE(TABLE $t, DESCRIPTOR(ts), INTERVAL '1' HOUR)";
    let cumulate = "CUMULATE(TABLE $t, DESCRIPTOR(ts), INTERVAL '1' HOUR, INTERVAL '2' HOUR)";
    let either = "COALESCE(l.k, r.k), r.x, COALESCE(l.window_end, r.window_end)";
    for (windows, kind, key, columns, expected) in [
        (tumble, "", "k", "l.k, r.x, l.window_end", (true, 0, "k")),
        (tumble, "", "x", "l.k, r.x, l.window_end", (true, 0, "x")),
        (tumble, "RIGHT", "k, x", "r.k + 1, r.x, r.window_start", (true, 0, "$key0, x")),
        (tumble, "", "k", "l.k / r.x, r.x, l.window_end", (true, 1, "")),
        (tumble, "", "k", "DISTINCT l.k, r.x, l.window_end", (true, 1, "k")),
        (tumble, "", "k, t", "l.k, r.x, l.window_end", (false, 0, "")),
        (tumble, "LEFT", "k, t", "l.k, r.x, l.window_start", (false, 0, "")),
        (tumble, "", "k, t", "r.k, r.x, FLOOR(l.window_end TO DAY)", (true, 0, "k0")),
        (tumble, "FULL", "k, t", either, (false, 0, "")),
        (tumble, "", "s", "l.k, r.x, l.window_end", (false, 0, "")),
        (tumble, "FULL", "k", either, (true, 0, "$key0")),
        (cumulate, "", "k, t", "l.k, r.x, l.window_start", (true, 0, "k, window_start")),
        (cumulate, "", "k, t", "l.k, r.x, l.window_end", (false, 0, "")),
    ] {
        let (waits, serial, sort) = planned("", windows, kind, key, columns);
        assert_eq!((waits, serial, sort.as_str()), expected, "{windows} {kind} ({key}) {columns}");
    }
    let unordered = "SET 'table.exec.sink.upsert-materialize' = 'NONE';";
    assert_eq!(planned(unordered, tumble, "", "k", "l.k, r.x, l.window_end"), (false, 0, String::new()));
}

#[test]
fn a_temporal_join_accepts_the_window_time_of_a_top_n() {
    let planned = |keys: &str| {
        let script = format!(
            "{TABLES} EXPLAIN SELECT l.k, r.rate FROM (SELECT * FROM TABLE(TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '1' HOUR))
               QUALIFY ROW_NUMBER() OVER (PARTITION BY {keys} ORDER BY k) = 1) l
             JOIN rates FOR SYSTEM_TIME AS OF l.window_time r ON l.k = r.id;"
        );
        plan(&script, &PlanContext::default()).map(drop).map_err(|error| error.message)
    };
    assert_eq!(planned("window_start, window_end"), Ok(()));
    assert!(planned("k").unwrap_err().contains("FOR SYSTEM_TIME AS OF l.window_time is not supported"));
}

#[test]
fn joined_rows_are_still_in_their_window() {
    let side = |table: &str| {
        format!(
            "(SELECT k, window_start, window_end, COUNT(*) AS n FROM \
            TABLE(TUMBLE(TABLE {table}, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY window_start, window_end, k)"
        )
    };
    let same = |other: &str| format!("l.window_start = {other}.window_start AND l.window_end = {other}.window_end");
    let joined = format!("{} l LEFT JOIN {} r ON {} AND l.k = r.k", side("a"), side("b"), same("r"));
    let again = format!("{joined} LEFT JOIN {} c ON {} AND l.k = c.k", side("a"), same("c"));
    let ranked = format!(
        "SELECT l.*, ROW_NUMBER() OVER (PARTITION BY l.window_start, l.window_end ORDER BY l.n) AS place FROM {joined}"
    );
    for query in [
        format!("SELECT COUNT(*) FROM {joined} GROUP BY l.window_start, l.window_end"),
        format!(
            "SELECT MAX(n) FROM (SELECT l.window_start AS s, l.window_end AS e, l.k, COUNT(*) AS n FROM {joined} \
            GROUP BY l.window_start, l.window_end, l.k) GROUP BY s, e"
        ),
        format!("SELECT l.n FROM {again}"),
        format!("SELECT n FROM ({ranked}) WHERE place < 4"),
    ] {
        // The sink is append-only.
        let into = "CREATE TABLE o (n BIGINT) WITH ('connector' = 'stream-store', 'stream' = 's/o'); INSERT INTO o";
        plan(&format!("{TABLES}{into} {query};"), &PlanContext::default()).unwrap();
    }
    // The right side may be NULL-padded, so its window columns do not identify a window.
    let padded = format!("SELECT COUNT(*) FROM {joined} GROUP BY r.window_start, r.window_end");
    let planned = plan(&format!("{TABLES}EXPLAIN {padded};"), &PlanContext::default()).unwrap();
    assert!(planned.explain.contains("GroupAggregate by"), "{}", planned.explain);
    assert!(!planned.explain.contains("emitted: at the end"), "{}", planned.explain);
}

#[test]
fn a_joined_time_column_that_can_lag_the_watermark_is_not_event_time() {
    let side =
        |table: &str| format!("(SELECT * FROM TABLE(TUMBLE(TABLE {table}, DESCRIPTOR(ts), INTERVAL '10' SECOND)))");
    let within_window = format!(
        "SELECT l.ts AS early, l.window_time AS closes FROM {} l JOIN {} r \
        ON l.k = r.k AND l.window_start = r.window_start AND l.window_end = r.window_end",
        side("a"),
        side("b")
    );
    let version =
        "SELECT r.since AS early, a.ts AS closes FROM a JOIN rates FOR SYSTEM_TIME AS OF a.ts AS r ON a.k = r.id";
    for joined in [within_window.as_str(), version] {
        let counted = |time: &str| {
            let windows = format!("TABLE(TUMBLE(TABLE ({joined}), DESCRIPTOR({time}), INTERVAL '1' MINUTE))");
            let query = format!("EXPLAIN SELECT COUNT(*) AS n FROM {windows} GROUP BY window_start, window_end;");
            plan(&format!("{TABLES} {query}"), &PlanContext::default())
        };
        counted("closes").unwrap();
        let error = counted("early").unwrap_err();
        assert!(error.message.ends_with("column early is not a time attribute"), "{error}");
    }
}

#[test]
fn a_versioned_table_needs_a_primary_key_or_last_row_deduplication() {
    let line = "LeftJoin on k = id [x rate] of [x ts k] and [rate since id], as of [I]";
    assert_eq!(
        joins("SELECT a.x, r.rate FROM a LEFT JOIN rates FOR SYSTEM_TIME AS OF a.ts AS r ON a.k = r.id"),
        [line]
    );
    assert_eq!(
        joins("SELECT a.x, r.x AS rate FROM a JOIN latest FOR SYSTEM_TIME AS OF a.ts AS r ON a.k = r.k"),
        ["InnerJoin on k = k [x x0] of [x ts k] and [x ts k], as of [I]"]
    );
    let missing = "SELECT a.x FROM a JOIN rates FOR SYSTEM_TIME AS OF a.ts AS r ON a.k = r.rate";
    let error = plan(&format!("{TABLES} EXPLAIN {missing};"), &PlanContext::default()).unwrap_err();
    assert!(error.message.contains("ON has no equality with id"), "{error}");
}

fn uid(query: &str) -> String {
    let operators = graph(query).operators.into_iter();
    let mut joins = operators.filter(|operator| matches!(operator.spec, OperatorSpec::Join(_)));
    joins.next().unwrap().uid.unwrap()
}

#[test]
fn a_join_keeps_its_uid_when_the_query_is_rephrased() {
    let before = uid("SELECT a.x, b.u FROM a JOIN b ON a.k = b.k");
    for same in [
        "SELECT a.x, b.u FROM a, b WHERE b.k = a.k",
        "SELECT l.t FROM a AS l JOIN b AS r ON l.k = r.k AND r.x > 3 WHERE l.x < 3",
        "SELECT one FROM (SELECT k AS key, x AS one FROM a) JOIN b ON key = b.k AND b.x > one",
    ] {
        assert_eq!(uid(same), before, "{same}");
    }
    for other in [
        "SELECT a.x, b.u FROM a LEFT JOIN b ON a.k = b.k",
        "SELECT a.x, b.u FROM a JOIN b ON a.k = b.x",
        "SELECT a.x, b.u FROM b JOIN a ON a.k = b.k",
        "SELECT /*+ STATE_UID('mine') */ a.x, b.u FROM a JOIN b ON a.k = b.k",
    ] {
        assert_ne!(uid(other), before, "{other}");
    }
}

fn refusal(query: &str) -> String {
    plan(&format!("{TABLES}{query};"), &PlanContext::default()).unwrap_err().message
}

#[test]
fn invalid_joins_are_rejected_with_their_location() {
    let line = TABLES.lines().count() + 1;
    let expected = [
        ("EXPLAIN SELECT x FROM a JOIN b ON a.k = b.k", "column 16: column x is ambiguous: it exists in both a and b"),
        (
            "EXPLAIN SELECT k FROM (SELECT a.k, b.k FROM a, b)",
            "column 16: column k is ambiguous: two columns have this name",
        ),
        (
            "EXPLAIN SELECT v.k FROM (SELECT a.k, b.k FROM a, b) AS v",
            "column 16: column k is ambiguous: two columns have this name",
        ),
        (
            "EXPLAIN SELECT a.x FROM a JOIN a ON a.k = a.x",
            "column 37: a is ambiguous: FROM has two relations of this name",
        ),
        (
            "EXPLAIN SELECT k FROM a WHERE x IN (SELECT x FROM a AS c JOIN b ON c.k = b.k)",
            "column 44: column x is ambiguous: it exists in both c and b",
        ),
        ("EXPLAIN SELECT a.x FROM a JOIN b", "column 32: JOIN without ON"),
        ("EXPLAIN SELECT a.x FROM a JOIN b ON a.k = TRUE", "column 37: BIGINT and BOOLEAN cannot be compared"),
        ("EXPLAIN SELECT a.x FROM a JOIN b USING (y)", "column 41: column y does not exist"),
        (
            "EXPLAIN SELECT a.x FROM a WHERE (k, x) IN (SELECT x FROM b)",
            "column 34: IN compares 2 values with a subquery of 1 column",
        ),
        (
            "CREATE TABLE o (x BIGINT) WITH ('connector' = 'stream-store', 'stream' = 's/o'); INSERT INTO o SELECT a.x FROM a LEFT JOIN b ON a.k = b.k",
            "column 94: table sink o doesn't support consuming delete changes which is produced by node Join(joinType=[LeftJoin])",
        ),
    ];
    let found = expected.map(|(query, _)| refusal(query));
    assert_eq!(found, expected.map(|(_, message)| format!("line {line}, {message}")));
}

#[test]
fn conditions_pass_elements_on_their_way_to_a_join() {
    let pairs = joins("SELECT a.k FROM a, b, UNNEST(ARRAY[1, 2]) AS u (e) WHERE a.k = b.k AND e > 1");
    assert!(pairs[0].starts_with("InnerJoin on k = k "), "{pairs:?}");
}

#[test]
fn unnest_after_a_join_does_not_prevent_column_pruning() {
    let query = "SELECT a.t, e FROM a JOIN b ON a.k = b.k CROSS JOIN UNNEST(ARRAY[b.x]) AS u (e)";
    assert_eq!(joins(query), ["InnerJoin on k = k [t x] of [k t] and [k x] [I]"]);
}

#[test]
fn subqueries_that_are_values_are_joined() {
    insta::assert_snapshot!([
        "SELECT k FROM a WHERE x > (SELECT MAX(x) FROM b)",
        "SELECT k FROM a WHERE x = (SELECT MAX(x) FROM b WHERE b.k = a.k)",
        "SELECT k, (SELECT COUNT(*) FROM b WHERE b.k = a.k AND b.x > 3) FROM a",
        "SELECT k, COUNT(*) FROM a GROUP BY k HAVING COUNT(*) > (SELECT id FROM rates)",
    ].map(|query| joins(query).join("\n")).join("\n"), @r##"
InnerJoin [k] of [k x] and [EXPR$0], if left.x > right.EXPR$0 [I,D]
InnerJoin on k = $key0, x = EXPR$1 [k] of [k x] and [$key0 EXPR$1] [I,D]
LeftJoin on k = $key0 [k EXPR$1 $there] of [k] and [EXPR$1 $there $key0] [I,D]
InnerJoin [k count$0] of [k count$0] and [id], if left.count$0 > right.id [I,D]
"##);
}

#[test]
fn join_state_ttl_comes_from_the_option_or_a_hint() {
    let lives = |query: &str| {
        let script = format!("{TABLES} SET 'table.exec.state.ttl' = '2 d'; EXPLAIN {query};");
        let planned = plan(&script, &PlanContext::default()).unwrap();
        let lines = planned.explain.lines().map(str::trim).filter(|line| line.starts_with("state: "));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let all = "state: forgotten 2 d after it was written";
    assert_eq!(lives("SELECT a.x, b.u FROM a JOIN b ON a.k = b.k"), [all]);
    assert_eq!(
        lives("SELECT /*+ STATE_TTL('one' = '1 h') */ one.x, b.u FROM a AS one JOIN b ON one.k = b.k WHERE b.x > 3"),
        ["state: left forgotten 1 h after it was written, right forgotten 2 d after it was written"]
    );
    assert_eq!(
        lives(
            "SELECT /*+ STATE_TTL('b' = '0 s', 'c' = '1 h') */ a.x FROM a JOIN b ON a.k = b.k JOIN b AS c ON a.k = c.k"
        ),
        [
            "state: left forgotten 2 d after it was written, right forgotten 1 h after it was written",
            "state: left forgotten 2 d after it was written, right unbounded"
        ]
    );
    assert_eq!(
        lives("SELECT x FROM a WHERE k IN (SELECT /*+ STATE_TTL('b' = '1 h') */ k FROM b WHERE x > 3)"),
        ["state: left forgotten 2 d after it was written, right forgotten 1 h after it was written"]
    );
    let bounded = "SELECT a.x FROM a JOIN b ON a.k = b.k AND a.ts BETWEEN b.ts - INTERVAL '1' HOUR AND b.ts";
    assert_eq!(lives(bounded), ["state: bounded by the watermark"]);
}

/// Returns whether a view's column can be the time attribute of a window.
fn has_event_time(views: &str, view: &str, time: &str) -> bool {
    let window = format!("TUMBLE(TABLE {view}, DESCRIPTOR({time}), INTERVAL '1' HOUR)");
    let query = format!("EXPLAIN SELECT COUNT(*) FROM TABLE({window}) GROUP BY window_start, window_end;");
    match plan(&format!("{TABLES}{views}{query}"), &PlanContext::default()) {
        Ok(_) => true,
        Err(error) => {
            assert!(error.message.ends_with(&format!("column {time} is not a time attribute")), "{error}");
            false
        }
    }
}

#[test]
fn only_columns_that_bound_a_join_or_order_an_over_stay_event_time() {
    let within = "BETWEEN c.ts - INTERVAL '1' HOUR AND c.ts";
    let views = format!(
        "CREATE VIEW pairs AS SELECT a.k, a.ts AS one, c.ts AS two FROM a JOIN b AS c ON a.k = c.k AND a.ts {within};
        CREATE VIEW triples AS SELECT one, one AS again, two, c.ts AS three
            FROM pairs JOIN b AS c ON pairs.k = c.k AND one {within};
        CREATE VIEW counted AS SELECT one, two, COUNT(*) OVER (ORDER BY two) AS n FROM pairs;"
    );
    let times = |view: &str, times: &[&str]| {
        times.iter().copied().filter(|time| has_event_time(&views, view, time)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(times("pairs", &["one", "two"]), "one two");
    assert_eq!(times("triples", &["one", "again", "two", "three"]), "one again three");
    assert_eq!(times("counted", &["one", "two"]), "two");
}

#[test]
fn a_union_of_instants_and_local_times_has_event_time_where_both_are_one() {
    let views = "CREATE TABLE z (ts TIMESTAMP_LTZ(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'stream-store', 'stream' = 's/z');
        CREATE VIEW mixed AS SELECT ts FROM a UNION ALL SELECT ts FROM z;";
    assert!(has_event_time(views, "mixed", "ts"));
    assert!(!has_event_time(&format!("SET 'table.local-time-zone' = 'Asia/Tokyo'; {views}"), "mixed", "ts"));
}
