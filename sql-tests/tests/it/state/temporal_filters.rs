//! Tests that results follow the clock, through spilling and restores.

use crate::state::harness::Random;
use crate::state::pipeline::Pipeline;

use weir_sql::{PlanContext, plan};
use weir_types::graph::OperatorSpec;

const ALWAYS: &str = "SET 'table.exec.temporal-filters' = 'ALWAYS'; SET 'table.local-time-zone' = 'Asia/Kolkata';";
const HOUR_MS: i64 = 3_600_000;
/// The beginning of 2030. Timestamps in the tests are whole hours.
const START_MS: i64 = 1_893_456_000_000;

/// The oracle is the same query with a constant in place of the clock, which needs no temporal filter.
#[tokio::test]
async fn results_equal_the_query_at_the_current_time() {
    let latest = "(SELECT k, MAX(t) AS t FROM a GROUP BY k)";
    let queries = [
        "SELECT k, COUNT(*) AS n FROM a WHERE t > NOW() - INTERVAL '9' HOUR AND k <> 1 GROUP BY k".to_owned(),
        "SELECT k, t, COUNT(*) AS n FROM a
         WHERE NULLIF(v, v - k) BETWEEN EXTRACT(EPOCH FROM NOW()) * 1000 AND 2000000000000 GROUP BY k, t"
            .to_owned(),
        "SELECT k, COUNT(*) AS n FROM a
         WHERE CAST(t AS DATE) = CAST(NOW() AS DATE) OR k = 0 GROUP BY k"
            .to_owned(),
        "SELECT k, COUNT(*) AS n FROM a
         WHERE DATE_FORMAT(t, 'yyyy-MM-dd') <> DATE_FORMAT(NOW(), 'yyyy-MM-dd') GROUP BY k"
            .to_owned(),
        "SELECT k, COUNT(*) FILTER (WHERE t >= FLOOR(NOW() TO DAY)) AS n FROM a GROUP BY k".to_owned(),
        "SELECT a.k, c.v FROM a LEFT JOIN c ON a.k = c.k AND c.t > NOW() WHERE a.t <= NOW()".to_owned(),
        "SELECT k, SUM(EXP(MOD(v, 97))) AS x, VAR_POP(EXP(MOD(v, 97))) AS y
         FROM (SELECT k, MAX(v) AS v, t FROM a GROUP BY k, t) WHERE t > NOW() GROUP BY k"
            .to_owned(),
        format!("SELECT k FROM {latest} WHERE NOW() NOT BETWEEN t AND t + INTERVAL '9' HOUR"),
        format!(
            "SELECT k FROM {latest} WHERE TIMESTAMPDIFF(HOUR, t, CAST(NOW() AS TIMESTAMP(3))) / 5 IN (-1, 0, 2, 4)"
        ),
        "SELECT COUNT(*) AS n FROM a WHERE CASE WHEN k = 0 THEN FALSE ELSE TIMESTAMPADD(HOUR, 12 / k, t) > NOW() END"
            .to_owned(),
        "SELECT COUNT(*) FILTER (WHERE TO_TIMESTAMP(CAST(t AS STRING), 'yyyy-MM-dd HH:mm:ss.SSS') > NOW()) AS n FROM a"
            .to_owned(),
        "SELECT DISTINCT k FROM (SELECT k, TIMESTAMPDIFF(SECOND, t, NOW()) AS age FROM a) WHERE age < 8".to_owned(),
        format!("SELECT k, CASE WHEN t < NOW() THEN 'overdue' ELSE 'open' END AS status FROM {latest}"),
        format!("SELECT k, t FROM {latest} WHERE TIMESTAMPDIFF(HOUR, t, CAST(NOW() AS TIMESTAMP(3))) BETWEEN -9 AND 3"),
    ];
    for (seed, query) in (0..).zip(queries) {
        let mut random = Random(seed);
        let mut pipeline = Pipeline::new(ALWAYS, &query, 1);
        let mut all = Vec::new();
        let mut results = Vec::new();
        for step in 0..12 {
            let now_ms = START_MS + step * 11 * HOUR_MS / 2;
            let mut row = || (random.below(12), (now_ms / HOUR_MS + random.below(30) - 15) * HOUR_MS);
            let rows: Vec<_> = (0..8).map(|_| row()).collect();
            // The rows arrive while timers are overdue.
            pipeline.subject.set_clock(now_ms);
            pipeline.insert(&rows).await;
            pipeline.advance_clock(now_ms).await;
            all.extend(rows);
            let constant = query.replace("NOW()", &format!("TO_TIMESTAMP_LTZ({now_ms}, 3)"));
            let mut oracle = Pipeline::new(ALWAYS, &constant, u64::MAX);
            oracle.insert(&all).await;
            assert_eq!(pipeline.results, oracle.results, "step {step} of {query}");
            results.push(oracle.results);
            if step % 4 == 3 {
                pipeline.restore_into(Pipeline::new(ALWAYS, &query, if step == 3 { u64::MAX } else { 1 })).await;
            }
        }
        results.dedup();
        assert!(results.len() > 6, "{query} hardly changes");
    }
}

#[tokio::test]
async fn a_row_that_has_left_stays_out_on_a_machine_with_an_earlier_clock() {
    let query = "SELECT k FROM (SELECT k, MIN(t) AS t FROM a GROUP BY k) WHERE t > NOW()";
    let mut pipeline = Pipeline::new("SET 'table.local-time-zone' = 'UTC';", query, u64::MAX);
    pipeline.advance_clock(START_MS).await;
    pipeline.insert(&[(1, START_MS + HOUR_MS), (2, START_MS + 3 * HOUR_MS)]).await;
    pipeline.advance_clock(START_MS + 2 * HOUR_MS).await;
    pipeline.restore_into(Pipeline::new("SET 'table.local-time-zone' = 'UTC';", query, u64::MAX)).await;
    pipeline.advance_clock(START_MS).await;
    pipeline.insert(&[(1, 0)]).await;
    assert_eq!(pipeline.results, [("2|".to_owned(), 1)].into());
}

#[tokio::test]
async fn more_copies_of_a_row_leave_than_fit_in_a_batch() {
    let mut pipeline = Pipeline::new(ALWAYS, "SELECT COUNT(*) AS n FROM a WHERE t > NOW()", u64::MAX);
    pipeline.advance_clock(START_MS).await;
    pipeline.insert(&Vec::from_iter((0..15_000).map(|row| (0, START_MS + (1 + row % 3) * 24 * HOUR_MS)))).await;
    pipeline.advance_clock(START_MS + 60 * HOUR_MS).await;
    assert_eq!(pipeline.results, [("5000|".to_owned(), 1)].into());
}

#[tokio::test]
async fn a_filter_bounds_the_state_of_a_later_join() {
    let query =
        "SELECT a.k FROM a JOIN c ON a.k = c.k WHERE a.t > NOW() - INTERVAL '3' DAY AND c.t > NOW() - INTERVAL '3' DAY";
    let mut pipeline = Pipeline::new(ALWAYS, query, u64::MAX);
    for day in 1..=100 {
        let now_ms = START_MS + day * 24 * HOUR_MS;
        pipeline.advance_clock(now_ms).await;
        pipeline.insert(&Vec::from_iter((0..10).map(|row| (day * 10 + row, now_ms)))).await;
        if day == 10 || day == 100 {
            // Two filters and both inputs of the join hold three days.
            assert_eq!(pipeline.restore_into(Pipeline::new(ALWAYS, query, u64::MAX)).await, 4 * 30);
        }
    }
}

#[tokio::test]
async fn a_row_leaves_with_the_random_values_with_which_it_has_entered() {
    let mut pipeline = Pipeline::new(ALWAYS, "SELECT UUID() AS id FROM a WHERE t > NOW()", u64::MAX);
    pipeline.advance_clock(START_MS).await;
    pipeline.insert(&[(1, START_MS + 24 * HOUR_MS); 2]).await;
    assert_eq!(pipeline.results.len(), 2);
    pipeline.advance_clock(START_MS + 48 * HOUR_MS).await;
    assert_eq!(pipeline.results, [].into());
}

#[test]
fn a_condition_on_arrival_is_tested_with_the_stored_time_of_an_updating_row() {
    let script = "CREATE TABLE a (k INT, t TIMESTAMP(3)) WITH ('connector' = 'datagen');
        EXPLAIN SELECT SUM(k) FROM (SELECT k, MAX(t) AS t FROM a GROUP BY k) WHERE COALESCE(t, LOCALTIMESTAMP) < LOCALTIMESTAMP;";
    for (mode, may_retract_unseen_rows) in [("AUTO", false), ("NEVER", true)] {
        let planned =
            plan(&format!("SET 'table.exec.temporal-filters' = '{mode}'; {script}"), &PlanContext::default()).unwrap();
        let is_warned = planned.warnings.iter().any(|warning| warning.contains("its retraction does not pass"));
        assert_eq!(is_warned, may_retract_unseen_rows, "{}", planned.explain);
    }
}

#[test]
fn a_time_of_an_updating_row_is_stored_only_if_a_later_operator_needs_it_again() {
    let tables = "CREATE TABLE a (k INT, t TIMESTAMP(3), age AS TIMESTAMPDIFF(SECOND, t, LOCALTIMESTAMP))
        WITH ('connector' = 'stream-store', 'stream' = 's/a', 'format' = 'debezium-json');
        CREATE VIEW aged AS SELECT k, t, TIMESTAMPDIFF(SECOND, t, LOCALTIMESTAMP) AS age FROM a;";
    for (query, stores) in [
        ("SELECT k, MAX(age) FROM aged GROUP BY k", 1),
        ("SELECT k, MAX(age) FROM a GROUP BY k", 1),
        ("SELECT SUM(k) FROM a WHERE age > 0", 1),
        ("SELECT age, COUNT(*) FROM aged GROUP BY age", 1),
        ("SELECT SUM(age) FROM (SELECT age FROM aged WHERE k = 1 UNION ALL SELECT age + 1 FROM aged WHERE k = 2)", 2),
        ("SELECT k, age FROM aged", 0),
        ("SELECT k, COUNT(*), NOW() FROM a GROUP BY k", 0),
    ] {
        let planned = plan(&format!("{tables} EXPLAIN {query};"), &PlanContext::default()).unwrap();
        let is_fixed =
            Vec::from_iter(planned.warnings.iter().map(|warning| warning.contains("does not change as time")));
        assert_eq!(is_fixed, vec![true; stores.min(1)], "{query}: {:?}", planned.warnings);
        assert_eq!(planned.explain.matches("] Rank").count(), stores, "{}", planned.explain);
    }
}

#[test]
fn a_comparison_in_a_table_follows_the_clock_or_has_a_warning() {
    let not_steady = "it is not a comparison of one table's row with a steadily advancing time";
    for (definition, expected) in [
        ("AS SELECT k, NOW() AS seen FROM a WHERE t > NOW()", "parallel"),
        ("AS SELECT * FROM a WHERE t > NOW(); INSERT INTO printed SELECT k FROM m", "parallel, parallel"),
        ("AS SELECT * FROM a WHERE t > PROCTIME(); INSERT INTO printed SELECT k FROM a WHERE t > NOW()", ""),
        ("AS SELECT LAST_VALUE(k) AS k FROM a WHERE t > NOW()", "serial"),
        ("(PRIMARY KEY (k) NOT ENFORCED) AS SELECT * FROM a WHERE t > NOW()", "serial"),
        ("(PRIMARY KEY (k) NOT ENFORCED) AS SELECT k, t > NOW() AS due FROM a", "Sink(m) depends on the order of rows"),
        ("AS SELECT k FROM a WHERE TIMESTAMPDIFF(MILLISECOND, t, NOW()) < 9", not_steady),
        ("AS SELECT k FROM a WHERE TIMESTAMPDIFF(SECOND, t, NOW()) * 1000 < 9", not_steady),
        ("AS SELECT MONTH(t) = MONTH(NOW()) AS due FROM a", not_steady),
        ("AS SELECT k FROM a WHERE t > (SELECT NOW())", "the time is computed before a join or in a subquery"),
        ("AS SELECT UUID() AS id FROM a JOIN a b ON a.k = b.k WHERE a.t > NOW()", "Calc cannot retract rows"),
        (
            "AS SELECT COUNT(*) AS n FROM a WHERE t > NOW() GROUP BY TUMBLE(t, INTERVAL '1' HOUR)",
            "WindowAggregate cannot retract rows",
        ),
    ] {
        let script = format!(
            "CREATE TABLE a (k INT, t TIMESTAMP(3), WATERMARK FOR t AS t) WITH ('connector' = 'datagen');
            CREATE TABLE printed (k INT) WITH ('connector' = 'print');
            CREATE MATERIALIZED TABLE m {definition};"
        );
        let planned = plan(&script, &PlanContext::default()).unwrap_or_else(|error| panic!("{definition}: {error}"));
        let operators = planned.graph.iter().flat_map(|graph| &graph.operators);
        let filters = operators.filter(|operator| matches!(operator.spec, OperatorSpec::TemporalFilter(_)));
        let modes = filters.map(|filter| if filter.parallelism_max.is_some() { "serial" } else { "parallel" });
        let reasons = planned.warnings.iter().filter_map(|warning| Some(warning.split_once("as time passes: ")?.1));
        assert_eq!(Vec::from_iter(modes.chain(reasons)).join(", "), expected, "{definition}");
    }
}
