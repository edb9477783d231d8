//! Tests a Top-N over changes whose limit is so large that the first rows of a spilled key stay on disk.

use super::*;

const UPSERTS: &str = "(SELECT k, id, MAX(v) AS v, MAX(s) AS s FROM x GROUP BY k, id)";

fn ranked(columns: &str, function: &str, order: &str, input: &str, ranks: &str) -> String {
    let rows = format!("SELECT *, {function}() OVER (PARTITION BY k ORDER BY {order}) AS n FROM {input}");
    format!("SELECT {columns} FROM ({rows}) WHERE n {ranks}")
}

fn large_limits() -> Vec<String> {
    vec![
        ranked("k, id, s", "ROW_NUMBER", "v DESC", "x", "<= 100"),
        ranked("k, id, s", "ROW_NUMBER", "s", UPSERTS, "<= 150"),
        ranked("k, id", "RANK", "v", "x", "<= 200"),
        ranked("k, id, n", "ROW_NUMBER", "id", "x", "<= 5000"),
        ranked("k, id", "ROW_NUMBER", "s, d", "x", "BETWEEN 20 AND 120"),
        ranked("k, id", "DENSE_RANK", "v", "x", "<= 50"),
        ranked("k, id, n", "RANK", "id", UPSERTS, "<= 300"),
        ranked("k, id", "ROW_NUMBER", "v", "x", "> 5"),
        ranked("k, id", "DENSE_RANK", "s", UPSERTS, "BETWEEN 4 AND 90"),
        ranked("k, id", "RANK", "v DESC", UPSERTS, "BETWEEN 9 AND 200"),
    ]
}

/// Like [`check`], in small steps, because nearly every batch of [`compare`] removes a leading row.
async fn check_small_steps(settings: &str, queries: &[String]) {
    for (seed, query) in (0..).zip(queries) {
        let subject = Subject::last(&format!("{CHANGES} {settings}"), query);
        let mut probe = Probe::new(&subject, query);
        probe.changes.values = 300;
        let mut random = Random(seed);
        for number in 0..120 {
            let now_ms = START_MS + number * 25;
            subject.set_clock(now_ms);
            let count = if number % 30 == 0 { 90 } else { 1 + random.below(4) };
            let step = probe.rows(0, count, random.below(6), now_ms);
            probe.part_read_by(&[step]).await;
        }
    }
}

#[tokio::test]
async fn results_are_the_same() {
    check("", &large_limits()[..8]).await;
}

#[tokio::test]
async fn results_of_small_steps_are_the_same() {
    check_small_steps("", &large_limits()).await;
}

#[tokio::test]
async fn leading_rows_expire_individually() {
    check(TTL, &large_limits()[..4]).await;
    check_small_steps(TTL, &large_limits()[..4]).await;
}

#[tokio::test]
async fn an_append_reads_a_small_part_of_the_result() {
    let queries = [
        ranked("k, id, s", "ROW_NUMBER", "v DESC", "x", "<= 7000"),
        ranked("k, id, s", "ROW_NUMBER", "v", "x", "<= 100000"),
        ranked("k, id, s", "ROW_NUMBER", "s", UPSERTS, "<= 7000"),
        ranked("k, id", "RANK", "v", "x", "<= 7000"),
        ranked("k, id, n", "DENSE_RANK", "id", "x", "<= 100000"),
        ranked("k, id", "DENSE_RANK", "v", "x", "<= 7000"),
        ranked("k, id", "DENSE_RANK", "s", UPSERTS, "BETWEEN 5 AND 7000"),
        ranked("k, id", "RANK", "v", "x", "BETWEEN 20 AND 7000"),
        ranked("k, id", "ROW_NUMBER", "id DESC", "x", "> 10"),
    ];
    check_appends(8000, &queries).await;
}
