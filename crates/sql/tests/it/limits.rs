//! Tests of the limits on the memory, stack and time of planning.

use weir_sql::{PlanContext, plan};
use weir_types::Code;

const TABLE: &str = "CREATE TABLE v0 (a INT, s STRING) WITH ('connector' = 'datagen');";

/// Returns the views `v1` to `v<count>`. In `query`, `#` is the previous view.
fn views(count: usize, query: &str) -> String {
    let view = |below: usize| format!("CREATE VIEW v{} AS {};", below + 1, query.replace('#', &format!("v{below}")));
    (0..count).map(view).collect()
}

#[test]
fn stacked_views_are_planned() {
    let views = views(200, "SELECT a + 1 AS a, COALESCE(s, 'x') AS s FROM # WHERE a <> 0");
    let script = format!("{TABLE} {views} SELECT a, COUNT(*) FROM v200 GROUP BY a");
    assert_eq!(plan(&script, &PlanContext::default()).unwrap().jobs, 1);
}

#[test]
fn a_plan_that_is_too_large_or_too_deep_is_rejected() {
    let long = (0..13).fold(format!("s || '{}'", "x".repeat(100_000)), |inner, _| format!("NULLIF({inner}, s)"));
    let deep = views(900, "SELECT a FROM (SELECT a FROM (SELECT a FROM #))");
    for (script, expected) in [
        (format!("SELECT {long} FROM v0"), "planning the script needs more than 256 MiB"),
        (deep, "the query is nested too deeply after its views are inlined"),
    ] {
        assert_eq!(plan(&format!("{TABLE} {script}"), &PlanContext::default()).unwrap_err().message, expected);
    }
}

#[test]
fn a_huge_constant_is_not_stored_in_the_plan() {
    let planned = plan("SELECT REPEAT('x', 2000000)", &PlanContext::default()).unwrap();
    assert!(planned.explain.contains("REPEAT('x', 2000000)"));
}

#[test]
fn cancelled_planning_fails() {
    let context = PlanContext::default();
    context.cancellation.cancel();
    assert_eq!(plan("SELECT 1", &context).unwrap_err().code, Code::Cancelled);
}

#[test]
fn chained_views_that_repeat_a_column_are_planned_with_stable_uids() {
    let uids = |step: &str, query: &str| -> Vec<String> {
        let script = format!("{TABLE} {} {query}", views(40, step));
        let operators = plan(&script, &PlanContext::default()).unwrap().graph.unwrap().operators;
        operators.into_iter().filter_map(|operator| operator.uid).collect()
    };
    let step = "SELECT CASE WHEN a > 3 THEN a - 1 ELSE a + 2 END AS a, s FROM #";
    for query in [
        "SELECT a, COUNT(*) FROM v40 GROUP BY a",
        "SELECT x.s FROM v40 AS x, v0 AS y, v0 AS z WHERE x.a = y.a AND y.s = z.s",
        "SELECT s, (SELECT MAX(s) FROM v0 WHERE v0.a < x.a) FROM v40 AS x",
    ] {
        let expected = uids(step, query);
        assert_eq!(uids(&format!("SELECT s, a FROM ({step})"), query), expected, "{query}");
        assert_ne!(uids(&step.replace('3', "4"), query), expected, "{query}");
    }
}
