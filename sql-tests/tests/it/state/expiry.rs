//! Tests of the state TTL across operators.

use crate::state::harness::{Row, START_MS, Subject, TTL, take};
use crate::state::pipeline::Pipeline;

const DISTINCT_A: &str = "(SELECT DISTINCT k, v FROM a)";
const DISTINCT_C: &str = "(SELECT DISTINCT k, v FROM c)";

/// Returns queries whose later operators receive no changes while the same input rows are repeated.
fn queries_that_absorb_repeated_rows() -> Vec<String> {
    let totals = |rows: String| format!("SELECT k, COUNT(*) AS n, SUM(v) AS total FROM ({rows}) GROUP BY k");
    let top = |rows: &str, limit: u32| {
        format!(
            "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v) AS n FROM {rows}) WHERE n <= {limit}"
        )
    };
    let join = |rows: &str, kind: &str| {
        format!(
            "SELECT x.k, x.v + COALESCE(y.v, 0) AS v FROM {rows} x {kind} JOIN {DISTINCT_C} y ON x.k = y.k AND x.v < y.v"
        )
    };
    let exists = |rows: &str, test: &str| {
        format!("SELECT k, v FROM {rows} x WHERE {test} (SELECT 1 FROM {DISTINCT_C} y WHERE y.k = x.k AND y.v > x.v)")
    };
    let maxima = "(SELECT k, MAX(v) AS v FROM a GROUP BY k, v)";
    let stamped = format!("(SELECT k, v, RAND() AS r FROM {DISTINCT_A})");
    let mut queries = vec![
        totals(format!("SELECT x.k, y.v FROM {stamped} x JOIN {DISTINCT_C} y ON x.k = y.k AND x.r < y.v")),
        totals(format!(
            "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v, r) AS n FROM {stamped}) WHERE n <= 2"
        )),
        totals(format!(
            "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v, r) AS n FROM {stamped}) WHERE n = 1"
        )),
        "SELECT DISTINCT k, v FROM a WHERE v NOT IN (SELECT v + 5 FROM c)".to_owned(),
        format!(
            "SELECT DISTINCT a.k, y.v, z.v AS w FROM a LEFT JOIN {DISTINCT_C} y ON a.k = y.k AND a.v = y.v + 5 LEFT JOIN {DISTINCT_C} z ON a.k = z.k AND a.v = z.v - 30"
        ),
        "SELECT DISTINCT a.k, a.v, m FROM a JOIN (SELECT k, MAX(v) AS m FROM c GROUP BY k) y ON a.k = y.k".to_owned(),
        "SELECT DISTINCT k, v FROM a WHERE v IN (SELECT MAX(v) FROM c GROUP BY k)".to_owned(),
        "SELECT k, v FROM a EXCEPT SELECT k, v + 5 FROM c".to_owned(),
        format!("SELECT DISTINCT a.k, y.v FROM a LEFT JOIN {DISTINCT_C} y ON a.k = y.k AND a.v = y.v + 5"),
        format!(
            "SELECT k, MIN(v) AS v FROM a WHERE NOT EXISTS (SELECT 1 FROM {DISTINCT_C} y WHERE y.k = a.k AND y.v + 5 = a.v AND a.v < 20) AND v > 5 GROUP BY k"
        ),
        format!("SELECT COUNT(*) AS n FROM {DISTINCT_A}"),
        format!("SELECT k, v, COUNT(*) OVER (PARTITION BY k ORDER BY v) AS n FROM {DISTINCT_A}"),
        totals(format!("SELECT k, SUM(v) AS v FROM {DISTINCT_A} GROUP BY k, MOD(v, 2)")),
        totals(format!("SELECT k, v FROM {DISTINCT_A} WHERE k IN (SELECT k FROM {DISTINCT_C})")),
        totals(format!("SELECT x.k, y.v FROM (SELECT k FROM {DISTINCT_A}) x JOIN {DISTINCT_C} y ON x.k = y.k")),
    ];
    for rows in [DISTINCT_A, maxima] {
        let joins = ["", "LEFT", "FULL"].map(|kind| join(rows, kind));
        let sums = format!("SELECT k, SUM(v) OVER (PARTITION BY k ORDER BY v ROWS 1 PRECEDING) AS v FROM {rows}");
        let others = [
            sums,
            format!("SELECT * FROM {rows}"),
            top(rows, 1),
            top(rows, 3),
            exists(rows, "EXISTS"),
            exists(rows, "NOT EXISTS"),
        ];
        queries.extend(joins.into_iter().chain(others).map(totals));
    }
    queries
}

#[tokio::test]
async fn state_does_not_expire_while_the_rows_that_it_derives_from_are_repeated() {
    let repeated: Vec<(i64, i64)> = (0..40).flat_map(|k| [(k, 10), (k, 20), (k, 31)]).collect();
    let new: Vec<(i64, i64)> = (0..40).flat_map(|k| [(k, 5), (k, 50)]).collect();
    let two_phases = format!("{TTL} SET 'table.optimizer.agg-phase-strategy' = 'TWO_PHASE';");
    for query in queries_that_absorb_repeated_rows() {
        let mut results = Vec::new();
        for (settings, state_memory) in [("", 1 << 28), (TTL, 1 << 28), (&two_phases, 1 << 28), (TTL, 1)] {
            let mut pipeline = Pipeline::new(settings, &query, state_memory);
            for round in 0..6 {
                pipeline.subject.set_clock(START_MS + 500 * round);
                pipeline.insert(&repeated).await;
            }
            pipeline.insert(&new).await;
            let has_spilled = pipeline.keyed.values().any(|(stage, _)| stage.spill_progress().disk_bytes > 0);
            assert_eq!(has_spilled, state_memory == 1, "{query}");
            results.push(pipeline.results);
        }
        assert!(!results[0].is_empty(), "{query}");
        for (setup, found) in results.iter().enumerate() {
            assert_eq!(*found, results[0], "setup {setup} of {query}");
        }
    }
}

#[tokio::test]
async fn a_refresh_keeps_only_its_own_row_alive() {
    // The cast is always 0, so this volatile column still tells the rows of a key apart.
    let volatile = format!("(SELECT k, v + CAST(RAND() AS BIGINT) AS v FROM {DISTINCT_A})");
    for rows in [DISTINCT_A, &volatile] {
        let query = format!("SELECT x.v AS x, y.v AS y FROM {rows} x JOIN {DISTINCT_C} y ON x.k = y.k AND x.v < y.v");
        let mut pipeline = Pipeline::new(TTL, &query, 1 << 28);
        pipeline.insert(&[(1, 10), (1, 20)]).await;
        for round in 1..4 {
            pipeline.subject.set_clock(START_MS + 500 * round);
            pipeline.insert(&[(1, 10)]).await;
        }
        pipeline.insert(&[(1, 30)]).await;
        assert_eq!(pipeline.results.into_keys().collect::<Vec<_>>(), ["10|20|", "10|30|"], "{query}");
    }
}

#[tokio::test]
async fn an_unchanged_group_is_emitted_only_to_refresh_the_ttl_of_a_later_operator() {
    let maxima = "SELECT k, s, MAX(v) AS m FROM a GROUP BY k, s";
    let sums = format!("SELECT k, SUM(m) AS total FROM ({maxima}) GROUP BY k");
    let refresh = ["UpdateBefore 1|1|7|", "UpdateAfter 1|1|7|"];
    for (settings, query, expected) in [(TTL, sums.as_str(), &refresh[..]), ("", &sums, &[]), (TTL, maxima, &[])] {
        let subject = Subject::new(settings, query);
        let mut operator = subject.plain();
        let step = subject.insert(0, &[Row { key: 1, time_ms: 0, number: 7, string: String::new() }]);
        assert_eq!(take(operator.as_mut(), &step).await, ["Insert 1|1|7|"]);
        let mut emitted = take(operator.as_mut(), &step).await;
        emitted.sort_by(|one, other| other.cmp(one));
        assert_eq!(emitted, expected, "{settings} {query}");
    }
}

#[tokio::test]
async fn the_latest_row_of_a_key_is_replaced_in_a_join_with_a_longer_ttl() {
    let query = "SELECT /*+ STATE_TTL('prices' = '1 d') */ c.v, prices.v AS price FROM c JOIN
        (SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY p DESC) AS n FROM a) WHERE n = 1) prices
        ON c.k = prices.k";
    for state_memory in [1 << 28, 1] {
        let mut pipeline = Pipeline::new(TTL, query, state_memory);
        pipeline.insert(&[(1, 10)]).await;
        pipeline.subject.set_clock(START_MS + 5_000);
        pipeline.insert(&[(1, 12)]).await;
        assert_eq!(pipeline.results.into_keys().collect::<Vec<_>>(), ["10|10|", "12|12|"]);
    }
}
