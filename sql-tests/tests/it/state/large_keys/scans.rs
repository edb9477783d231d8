//! Tests the keys that an operator needs as a whole, but must scan part by part.

use super::*;

/// A key is scanned from about thirty rows on, and a part has about fifty. Loading a key of a few hundred rows is an error.
pub(super) const LIMITS: Limits = Limits { index: 1 << 20, load: 2000, key: 8000, whole_key: 3000 };
/// The same for the operators that still load some keys as a whole.
const LIMITS_OF_PARTS: Limits = Limits { key: usize::MAX, ..LIMITS };

pub(super) async fn check_within(settings: &str, queries: &[String], limits: Limits) {
    for (index, query) in (0..).zip(queries) {
        let subject = Subject::last(&format!("{CHANGES} {settings}"), query);
        let mut changed = 0;
        for seed in seeds(index) {
            changed += compare_within(&subject, query, seed, Some(limits)).await;
        }
        assert!(changed > 0, "{query}");
    }
}

/// Returns joins of a large left input, with changes and with inserts, and of a large right input.
fn joins_of_large_keys() -> Vec<String> {
    let queries = [
        "SELECT x.id, x.s, y.id AS other FROM x JOIN y ON x.k = y.k AND x.v < y.v",
        "SELECT x.s, y.f FROM x FULL JOIN y ON x.k = y.k AND x.v < y.v",
        "SELECT x.id, y.s FROM x LEFT JOIN y ON x.k = y.k",
        "SELECT x.id, y.k FROM x RIGHT JOIN y ON x.k = y.k AND x.v + 25 < y.v",
        "SELECT e.id, y.s FROM e LEFT JOIN y ON e.k = y.k AND e.v < y.v",
        "SELECT e.id, a.s FROM e FULL JOIN a ON e.k = a.k AND e.v = a.v + 1 - e.few",
        "SELECT x.k, y.s FROM x LEFT JOIN y ON x.k = y.k",
        "SELECT id, d FROM x WHERE NOT EXISTS (SELECT 1 FROM y WHERE y.k = x.k AND y.v > x.v)",
        "SELECT id FROM e WHERE EXISTS (SELECT 1 FROM a WHERE a.k = e.k AND a.v > e.v)",
    ];
    queries.map(str::to_owned).into()
}

fn joins_in_time() -> Vec<String> {
    let near = "a.t BETWEEN e.t - INTERVAL '2' SECOND AND e.t + INTERVAL '1' SECOND";
    vec![
        format!("SELECT e.id, a.s FROM e JOIN a ON e.k = a.k AND e.v < a.v AND {near}"),
        format!("SELECT e.id, a.s FROM e FULL JOIN a ON e.k = a.k AND e.v + 20 < a.v AND {near}"),
        format!("SELECT id FROM e WHERE NOT EXISTS (SELECT 1 FROM a WHERE e.k = a.k AND e.v < a.v AND {near})"),
    ]
}

fn distinct_windows(time: &str) -> Vec<String> {
    let mut queries = windows(time)[..3].to_vec();
    let calls = "SUM(DISTINCT v) AS total, COUNT(*) AS n, AVG(DISTINCT d) AS mean, COUNT(DISTINCT MOD(v, 3)) AS few";
    queries.extend_from_slice(&windows_with(time, calls)[1..3]);
    queries.push(queries[1].replace("k, window", "window"));
    queries
}

#[tokio::test]
async fn joins_are_the_same_in_passes() {
    check_within("", &joins_of_large_keys(), LIMITS).await;
}

#[tokio::test]
async fn joined_rows_expire_in_passes() {
    let mut queries = joins_of_large_keys();
    // These left rows are all equal. If a retraction and an insert cancel out, the stored row stays matched with its expired
    // partners, whereas a new row would be padded. An outer join's result then depends on how spilling cuts the batch.
    queries[6] = queries[6].replace("LEFT JOIN", "JOIN");
    check_within(TTL, &sample(&queries, [1, 4, 7]), LIMITS_OF_PARTS).await;
}

#[tokio::test]
async fn interval_joins_are_the_same_in_passes() {
    check_within("", &joins_in_time(), LIMITS).await;
}

#[tokio::test]
async fn windows_of_event_time_are_the_same_in_passes() {
    check_within("", &distinct_windows("t"), LIMITS).await;
}

#[tokio::test]
async fn windows_of_processing_time_are_the_same_in_passes() {
    check_within("", &sample(&distinct_windows("p"), [0, 2, 3]), LIMITS).await;
}

/// Checks the results of a change of the right input after each of the left input, whose only key has `left_rows` rows at first.
async fn check_alternating(query: &str, left_rows: i64, right_rows: i64) {
    let subject = Subject::last(CHANGES, query);
    let machine = Machine::with_limits(u64::MAX, 0, Some(LIMITS));
    let mut spilling = subject.spilling(KeyRange::FULL, &machine);
    let mut plain = subject.plain();
    let mut changes = Changes::new(&subject, 1, 1, 400);
    let mut checkpoints = Checkpoints::new();
    let mut changed = 0;
    let growth = [(0, left_rows, 0), (1, right_rows, 0)];
    let churn =
        [(0, 20, 5), (1, 1 + right_rows / 2, 10), (0, 90, 10), (1, 1 + right_rows / 2, 10), (1, 2, 0), (1, 2, 10)];
    for (input, count, removals) in growth.into_iter().chain(churn).chain(churn) {
        let step = Step::Rows(input, changes.batch(input, count, (removals, 0), START_MS), Watermark::MIN);
        let expected = net_changes(plain.as_mut(), &step).await;
        // The rows are too many to be printed.
        assert!(net_changes(&mut spilling, &step).await == expected, "{query}");
        changed += expected.len();
        if count == 90 {
            let part = checkpoints.take(&mut spilling, true).await;
            plain = checkpoints.restore_plain(&part, &subject).await;
        }
    }
    assert!(changed > 0, "{query}");
}

#[tokio::test]
async fn existence_is_tested_although_both_inputs_exceed_the_limit() {
    for query in [
        "SELECT id FROM e WHERE k IN (SELECT k FROM y)",
        "SELECT id FROM x WHERE NOT EXISTS (SELECT 1 FROM y WHERE y.k = x.k)",
        "SELECT k FROM x WHERE k IN (SELECT k FROM y)",
    ] {
        check_alternating(query, 500, 1).await;
        check_alternating(query, 500, 500).await;
    }
    check_alternating("SELECT id FROM e WHERE k NOT IN (SELECT k FROM a WHERE k IS NOT NULL) AND k > -1", 500, 1).await;
}

#[tokio::test]
async fn left_rows_find_their_matches_among_the_parts_of_the_right_input() {
    for query in [
        "SELECT id FROM x WHERE EXISTS (SELECT 1 FROM a WHERE a.k = x.k AND a.v > x.v + 150)",
        "SELECT id FROM x WHERE NOT EXISTS (SELECT 1 FROM a WHERE a.k = x.k AND a.v + x.v = CHAR_LENGTH(a.s))",
        "SELECT x.id, y.k FROM x LEFT JOIN y ON x.k = y.k AND x.v > y.v + 300",
    ] {
        check_alternating(query, 100, 900).await;
    }
}

#[tokio::test]
async fn a_retraction_loads_few_of_the_rows_that_equal_it() {
    let query = "SELECT y.s FROM x JOIN y ON x.k = y.k";
    let subject = Subject::last(CHANGES, query);
    let mut probe = Probe::new(&subject, query);
    let rows = [probe.rows(1, 1, 0, START_MS), probe.rows(0, 30_000, 0, START_MS)];
    probe.part_read_by(&rows).await;
    for count in [1, 200, 3] {
        let retractions = probe.rows(0, count, 10, START_MS);
        let part = probe.part_read_by(&[retractions]).await;
        assert!(part > 0.0 && part < 0.1, "{part}");
    }
    let update = probe.rows(1, 2, 0, START_MS);
    probe.part_read_by(&[update]).await;
}
