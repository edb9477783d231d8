//! Tests the plans of materialized views, which follow PostgreSQL's rules.

use weir_functions::types;
use weir_sql::{PlanContext, Planned, Rules, earlier_rules, plan};
use weir_types::materialized::MaterializedTable;

const TABLES: &str = "
    CREATE TABLE orders (id INT, customerId BIGINT, price DECIMAL(8, 2), note STRING, placed TIMESTAMP_LTZ(3),
        WATERMARK FOR placed AS placed) WITH ('connector' = 'datagen');
    CREATE TABLE rates (id INT PRIMARY KEY NOT ENFORCED, rate DECIMAL(6, 4), valid TIMESTAMP_LTZ(3),
        WATERMARK FOR valid AS valid) WITH ('connector' = 'stream-store', 'stream' = 'a/b', 'format' = 'debezium-json');";

fn planned(kind: &str, query: &str, context: &PlanContext) -> weir_types::Result<Planned> {
    plan(&format!("{TABLES} CREATE MATERIALIZED {kind} v AS {query}"), context)
}

/// Plans a view that has PostgreSQL's rules, and no warning.
#[track_caller]
fn view(query: &str) -> Planned {
    let planned = planned("VIEW", query, &PlanContext::default()).unwrap_or_else(|error| panic!("{query}: {error}"));
    assert_eq!(planned.warnings, [""; 0], "{query}");
    assert_eq!(earlier_rules(planned.graph.as_ref().unwrap()).count(), 0, "{query}");
    planned
}

fn columns(planned: &Planned) -> String {
    let [table] = MaterializedTable::all(planned.graph.as_ref().unwrap()).try_into().unwrap();
    let column = |field: &arrow::datatypes::FieldRef| format!("{} {}", field.name(), types::name(field.data_type()));
    table.schema.fields().iter().map(column).collect::<Vec<_>>().join(", ")
}

#[test]
fn columns_have_the_names_and_types_of_a_query() {
    for (items, expected) in [
        ("SUM(id), sum(customerId), AVG(id)", "sum BIGINT, sum0 DECIMAL(38, 0), avg NUMERIC"),
        ("sum(price::numeric) AS Spent, round(avg(price), 3)", "spent DECIMAL(38, 2), round DECIMAL(38, 3)"),
        ("price * 1.5, price::numeric(5, 1), NULL AS n", "?column? DECIMAL(38, 3), price DECIMAL(5, 1), n STRING"),
        ("customerId, \"id\" AS \"Id\", note::jsonb -> 'a' AS a", "customerId BIGINT, Id INT, a STRING"),
        ("json_value(note, '$.days[last]' RETURNING DATE) AS d", "d DATE"),
        ("YEAR(placed) / 2.0 AS half, placed::date", "half NUMERIC, placed DATE"),
    ] {
        assert_eq!(columns(&view(&format!("SELECT {items} FROM orders"))), expected);
    }
    let union = view("SELECT sum(price) AS n FROM orders UNION ALL SELECT avg(price) FROM orders");
    assert_eq!(columns(&union), "n NUMERIC");
}

#[test]
fn the_planner_sees_keys_ranks_time_bounds_and_the_clock() {
    let operators = |planned: Planned| {
        let graph = planned.graph.unwrap();
        let kinds = graph.operators.iter().filter_map(|operator| operator.name.split(['(', ' ']).next());
        kinds.filter(|kind| *kind != "Calc").map(str::to_owned).collect::<Vec<_>>()
    };
    for query in [
        "SELECT o.id, rate FROM orders o JOIN rates FOR SYSTEM_TIME AS OF o.placed r ON r.id = o.id",
        "SELECT a.id FROM orders a JOIN orders b ON a.id = b.id + 1
            AND b.placed BETWEEN a.placed - INTERVAL '1' HOUR AND a.placed + INTERVAL '1 day'",
        "SELECT window_end, COUNT(*) AS n FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(placed), INTERVAL '1' MINUTE))
            GROUP BY window_start, window_end",
        "SELECT TUMBLE_END(placed, INTERVAL '1' DAY) AS e, MAX(id) AS m FROM orders GROUP BY TUMBLE(placed, INTERVAL '1' DAY)",
        "SELECT * FROM (SELECT id, ROW_NUMBER() OVER (PARTITION BY note ORDER BY price DESC) AS n FROM orders) WHERE n <= 3",
        "SELECT id FROM orders WHERE placed > NOW() - INTERVAL '1' MONTH",
        "SELECT id FROM orders WHERE NOW() - placed > INTERVAL '30' DAY",
        "SELECT id FROM orders WHERE placed >= DATE_TRUNC('day', NOW()) AND CAST(placed AS DATE) > CURRENT_DATE - 7",
        "SELECT id FROM orders WHERE EXTRACT(EPOCH FROM NOW()) / 60 > customerId",
    ] {
        let table = planned("TABLE", query, &PlanContext::default()).unwrap();
        assert_eq!(operators(view(query)), operators(table), "{query}");
    }
}

#[test]
fn a_view_that_could_differ_from_its_select_is_rejected_or_has_a_warning() {
    for (items, expected) in [
        ("random()", "random() in a materialized view is not supported"),
        ("placed > date 'today'", "in a materialized view is not supported"),
        ("age(placed, timestamptz '2020-01-01')", "both months and days"),
        ("corr(id, id)", "the aggregate corr in a materialized view"),
        ("to_char(placed, '%Y')", "a pattern of strftime"),
        ("array_agg(DISTINCT price / 3)", "this aggregate of quotients"),
        ("count(DISTINCT ARRAY[price / 3])", "arrays or rows of quotients"),
        ("now() - placed > interval '1 month 1 day'", "this comparison with the current time"),
    ] {
        let result = planned("VIEW", &format!("SELECT {items} FROM orders"), &PlanContext::default());
        let error = result.map(|planned| planned.warnings).expect_err(items);
        assert!(error.message.contains(expected) && error.hint.is_some(), "{items}: {error}");
    }
}

#[test]
fn a_form_of_flink_does_not_change_the_rules_of_other_columns() {
    for item in [
        "max(id) > ALL (1, 2)",
        "JSON_ARRAYAGG(id)",
        "JSON_OBJECTAGG(note VALUE id ABSENT ON NULL)",
        "JSON_ARRAY(JSON(max(note)))",
        "JSON_VALUE(max(note), '$..a' RETURNING INT)",
        "max(placed) + INTERVAL -'1' DAY",
        "TO_TIMESTAMP(max(note), 'yyyy-MM-dd HH:mm:ss')",
        "IF(count(*) > 1, avg(id), 0)",
    ] {
        let columns = columns(&view(&format!("SELECT avg(id), {item} AS a FROM orders")));
        assert!(columns.starts_with("avg NUMERIC, a "), "{item}: {columns}");
    }
    view(
        "SELECT * FROM orders MATCH_RECOGNIZE (ORDER BY placed MEASURES a.id AS n PATTERN (a b? c) DEFINE b AS b.id > 1)",
    );
}

#[test]
fn only_a_query_without_a_result_falls_back_to_flinks_rules() {
    let of_flink = planned("VIEW", "SELECT id, LN(0) AS a FROM orders", &PlanContext::default()).unwrap();
    assert!(of_flink.warnings.concat().contains("view v follows Flink's rules"), "{:?}", of_flink.warnings);
    assert_eq!(earlier_rules(&of_flink.graph.unwrap()).collect::<Vec<_>>(), [("v".to_owned(), Rules::Flink)]);

    let valid = "SELECT array_agg(DISTINCT price / 3) AS a FROM orders";
    let error = planned("VIEW", valid, &PlanContext::default()).map(|it| it.warnings).unwrap_err();
    assert!(error.detail.unwrap().starts_with("CREATE MATERIALIZED TABLE accepts the query"));
}

#[test]
fn an_existing_view_keeps_the_early_rules() {
    let earlier = [("v".to_owned(), Rules::EarlyPostgres)];
    let context = PlanContext { earlier_rules: earlier.clone().into(), ..PlanContext::default() };
    let query = "SELECT sum(price / 7), avg(id), from_unixtime(max(customerId)) AS t FROM orders";
    let existing = planned("VIEW", query, &context).unwrap();
    assert_eq!(columns(&existing), "sum DECIMAL(38, 16), avg DECIMAL(38, 16), t STRING");
    assert_eq!(earlier_rules(existing.graph.as_ref().unwrap()).collect::<Vec<_>>(), earlier);
    assert_eq!(columns(&view(query)), "sum NUMERIC, avg NUMERIC, t TIMESTAMP_LTZ(6)");
}

#[test]
fn a_plain_view_has_the_rules_of_its_dialect_or_of_its_reader() {
    let read = |clause: &str, kind: &str| {
        let script = format!(
            "{TABLES} CREATE VIEW means {clause} AS SELECT avg(id) AS mean FROM orders; DROP TABLE orders;
             CREATE MATERIALIZED {kind} v AS SELECT * FROM means"
        );
        plan(&script, &PlanContext::default()).map(|planned| columns(&planned))
    };
    assert_eq!(read("", "TABLE").unwrap(), "mean INT");
    assert_eq!(read("", "VIEW").unwrap(), "mean NUMERIC");
    assert_eq!(read(weir_sql::POSTGRES_VIEW, "TABLE").unwrap(), "mean DECIMAL(38, 16)");
    assert_eq!(read(weir_sql::POSTGRES_VIEW, "VIEW").unwrap(), "mean NUMERIC");
    assert!(read(weir_sql::QUERY_ONLY_VIEW, "VIEW").unwrap_err().message.contains("the query-only view means"));
}

#[test]
fn a_stored_value_is_not_used_where_its_type_would_behave_otherwise() {
    let values =
        "WITH t AS (SELECT id, note::jsonb AS j, note::char(3) AS c, id * interval '10 hours' AS d FROM orders)";
    let compared = "sorting, grouping or matching values of type";
    for (query, expected) in [
        ("SELECT id, j -> 'n' FROM t ORDER BY 2 LIMIT 3", compared),
        ("SELECT j FROM t UNION ALL SELECT j FROM t ORDER BY j LIMIT 3", compared),
        ("SELECT rank() OVER (ORDER BY j) FROM t", compared),
        ("SELECT count(*) OVER (PARTITION BY j) FROM t", compared),
        ("SELECT array_agg(id ORDER BY j) FROM t", compared),
        ("SELECT max(c) FROM t", compared),
        ("SELECT count(DISTINCT j) FROM t", compared),
        ("SELECT count(*) FROM t GROUP BY j -> 'n'", compared),
        ("SELECT DISTINCT * FROM t", compared),
        ("SELECT j FROM t EXCEPT ALL SELECT j FROM t", compared),
        ("SELECT a.id FROM t a JOIN t b USING (j)", compared),
        ("SELECT id FROM t WHERE j IN (SELECT j FROM t)", compared),
        ("SELECT j > ALL (SELECT j FROM t) FROM t", compared),
        ("SELECT j FROM t UNION ALL SELECT '{}'", "combining jsonb with another type"),
        ("SELECT id FROM t WHERE 'A' IN (SELECT note::uuid FROM orders)", "combining uuid with another type"),
        ("SELECT ROW(id, j) FROM t", "rows or nested arrays that contain jsonb"),
        ("SELECT extract(hour FROM d) FROM t", "the days or hours of a computed interval"),
        ("SELECT (max(d) * 2)::text FROM t", "the days or hours of a computed interval"),
    ] {
        let result = planned("VIEW", &format!("{values} {query}"), &PlanContext::default());
        let error = result.map(|planned| planned.warnings).expect_err(query);
        assert!(error.message.contains(expected) && error.hint.is_some(), "{query}: {error}");
    }
}

#[test]
fn only_a_primary_key_determines_other_columns_of_a_group() {
    let query = |key: &str| format!("SELECT rate, count(*) FROM rates r JOIN orders o ON o.id = r.id GROUP BY {key}");
    view(&query("r.id"));
    for key in ["o.note", "ROLLUP (r.id)"] {
        let error = planned("VIEW", &query(key), &PlanContext::default()).map(|it| it.warnings).expect_err(key);
        assert!(error.message.contains("column rate must appear in GROUP BY"), "{error}");
    }
}

#[test]
fn tables_and_existing_views_keep_flinks_rules() {
    let query = "SELECT note, AVG(id) AS Mean, SUM(customerId) AS total FROM orders GROUP BY note";
    let table = planned("TABLE", query, &PlanContext::default()).unwrap();
    let [warning] = table.warnings.as_slice() else { panic!("{:?}", table.warnings) };
    assert!(
        warning.starts_with("column Mean of materialized table v is INT by Flink's rules, but numeric"),
        "{warning}"
    );

    let context =
        PlanContext { earlier_rules: earlier_rules(table.graph.as_ref().unwrap()).collect(), ..Default::default() };
    let existing = planned("VIEW", query, &context).unwrap();
    assert_eq!(existing.graph, table.graph);
    assert!(existing.warnings.concat().contains("view v keeps Flink's rules"), "{:?}", existing.warnings);
}

#[test]
fn a_subquery_passes_on_the_type_of_its_column() {
    let explain = view("SELECT to_jsonb(j) FROM (SELECT note::uuid AS j FROM orders GROUP BY 1) t GROUP BY j").explain;
    assert!(explain.contains("to_jsonb((CAST($1 AS uuid)))"), "{explain}");
}
