//! Tests batches that retract all rows that a key has on disk, so that nothing is left to load when the key is completed.

use super::*;

#[tokio::test]
async fn a_key_forgets_the_summary_of_its_retracted_rows() {
    let whole_partition =
        "SELECT k, id, MAX(v) OVER w AS most, COUNT(DISTINCT v) OVER w AS kinds FROM x WINDOW w AS (PARTITION BY k)";
    let with_function = "SELECT k, id, kinds(v) OVER w AS kinds, SUM(v) OVER w AS total FROM x WINDOW w AS (PARTITION BY k ORDER BY id)";
    let long_rank = "SELECT k, id FROM (SELECT *, RANK() OVER (PARTITION BY k ORDER BY id) AS n FROM x) WHERE n <= 100";
    let others = [whole_partition, with_function, long_rank].map(str::to_owned);
    for query in [&others[..], &updating_frames()[4..], &aggregates()[1..3], &lists()[1..4], &ranks()].concat() {
        let subject = Subject::last(CHANGES, &query);
        for kept in [0, 3, 9] {
            let mut probe = Probe::new(&subject, &query);
            let rows = probe.rows(0, 200, 0, START_MS);
            probe.part_read_by(&[rows]).await;
            // Each change deletes or updates the oldest row.
            let retractions = Step::Rows(0, probe.changes.batch(0, 200 - kept, (10, 1), START_MS), Watermark::MIN);
            probe.part_read_by(&[retractions]).await;
            let rows = probe.rows(0, 5, 0, START_MS);
            probe.part_read_by(&[rows]).await;
        }
    }
}
