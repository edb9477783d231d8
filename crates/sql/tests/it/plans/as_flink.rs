//! Tests of plans with `CURRENT_WATERMARK`, declared lengths and legacy types, and of planner warnings.

use weir_sql::{LEGACY_TYPES, PlanContext, Planned, plan};
use weir_types::graph::OperatorSpec;

const EVENTS: &str = "CREATE TABLE e (id INT, k STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts)
    WITH ('connector' = 'stream-store', 'stream' = 'a/b');\n";

fn planned(script: &str) -> weir_types::Result<Planned> {
    plan(&format!("{EVENTS}{script}"), &PlanContext::default())
}

#[test]
fn current_watermark_is_not_pushed_below_a_join() {
    let query = "SELECT a.id FROM e a JOIN e b ON a.id = b.id AND a.ts BETWEEN b.ts AND b.ts + INTERVAL '1' SECOND
        WHERE a.ts > CURRENT_WATERMARK(a.ts)";
    let graph = planned(query).unwrap().graph.unwrap();
    let steps = graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Join(_) => Some("join"),
        OperatorSpec::Calc(calc) => {
            calc.predicate.as_ref().filter(|it| it.text.contains("CURRENT_WATERMARK")).map(|_| "filter")
        }
        _ => None,
    });
    assert_eq!(steps.collect::<Vec<_>>(), ["join", "filter"]);
}

#[test]
fn current_watermark_requires_an_event_time_column() {
    for (query, said) in [
        (
            "SELECT CURRENT_WATERMARK(ts + INTERVAL '1' SECOND) FROM e",
            "CURRENT_WATERMARK requires an event time column",
        ),
        ("SELECT CURRENT_WATERMARK() FROM e", "CURRENT_WATERMARK requires an event time column"),
        ("SELECT SOURCE_WATERMARK() FROM e", "SOURCE_WATERMARK cannot be used here"),
        (
            "SELECT a.id FROM e a JOIN e b ON a.id = b.id AND b.ts > CURRENT_WATERMARK(a.ts)",
            "in the condition of a join is not supported",
        ),
    ] {
        let message = planned(query).unwrap_err().message;
        assert!(message.ends_with(said), "{query}: {message}");
    }
}

#[test]
fn syntax_accepted_without_effect_produces_a_warning() {
    let table = |items: &str| format!("CREATE TABLE s {items} WITH ('connector' = 'datagen')");
    for (statement, remark) in [
        (
            table("(ts TIMESTAMP(3), WATERMARK FOR ts AS SOURCE_WATERMARK())"),
            "line 3: connector 'datagen' has no watermarks of its own, so ts is not an event time attribute",
        ),
        (table("(id INT) DISTRIBUTED INTO 4 BUCKETS"), "line 3: DISTRIBUTED has no effect"),
        (
            "CREATE VIEW v AS SELECT REGEXP_COUNT(k, '(') FROM e".to_owned(),
            "line 3: '(' is not a valid regular expression, so REGEXP_COUNT is NULL",
        ),
    ] {
        let warnings = planned(&statement).unwrap().warnings;
        assert!(matches!(warnings.as_slice(), [only] if only.starts_with(remark)), "{statement}: {warnings:?}");
    }
}

#[test]
fn strings_are_truncated_to_the_column_length_except_in_keys() {
    let script =
        "CREATE TABLE o (k VARCHAR(2), v VARCHAR(3), PRIMARY KEY (k) NOT ENFORCED) WITH ('connector' = 'print');
        INSERT INTO o SELECT k, k FROM e";
    let explain = planned(script).unwrap().explain;
    assert!(explain.contains("select: NOT_NULL(k, 'k') AS k, FIT(k, 3, FALSE) AS v"), "{explain}");
    let explain = planned(&format!("SET '{LEGACY_TYPES}' = 'true'; {script}")).unwrap().explain;
    assert!(explain.contains("select: NOT_NULL(k, 'k') AS k, k AS v"), "{explain}");
}

#[test]
fn legacy_types_give_the_uids_and_columns_of_earlier_releases() {
    let script = "CREATE TABLE t (k BIGINT, price DECIMAL(10, 2), w DECIMAL(5, 0), eur AS 0.908 * price)
            WITH ('connector' = 'stream-store', 'stream' = 'a/b', 'format' = 'json');
        CREATE TABLE a WITH ('connector' = 'print') AS
            SELECT FLOOR(price), CEILING(price), w % 7 AS r, MOD(k, w), MAX(eur), SUM(k / 0.25), MIN(COALESCE(price, -0.0))
            FROM t GROUP BY FLOOR(price), CEILING(price), w % 7, MOD(k, w)";
    let aggregate = |script: &str, context: &PlanContext| {
        let operators = plan(script, context).unwrap().graph.unwrap().operators;
        let found = operators.into_iter().find(|it| matches!(it.spec, OperatorSpec::GroupAggregate(_))).unwrap();
        let types = found.schema.fields().iter().map(|field| weir_functions::types::name(field.data_type()));
        (found.uid.unwrap(), types.collect::<Vec<_>>().join(" ").replace("DECIMAL", ""))
    };
    let saved = ("8400bd7ce78e7480".to_owned(), "(9, 0) (9, 0) (5, 0) (5, 0) (14, 5) (38, 6) (10, 2)".to_owned());
    let overrides = [(LEGACY_TYPES.to_owned(), "true".to_owned())].into();
    assert_eq!(aggregate(script, &PlanContext { overrides, ..PlanContext::default() }), saved);
    assert_eq!(aggregate(&format!("SET '{LEGACY_TYPES}' = 'true'; {script}"), &PlanContext::default()), saved);
    let (_, types) = aggregate(&format!("SET '{LEGACY_TYPES}' = 'true'; RESET; {script}"), &PlanContext::default());
    assert_eq!(types, "(10, 0) (10, 0) INT (5, 0) (15, 5) (38, 6) (10, 2)");
}
