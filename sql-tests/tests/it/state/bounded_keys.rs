//! Tests that the watermark frees the keys that contain an event time.

use weir_dataflow::element::RowOp;
use weir_operators::operator::Operator;

use crate::state::harness::Subject;
use crate::state::pipeline::Pipeline;

const CLEANUP: &str = "SET 'table.exec.state.watermark-cleanup' = 'true';";
const DAY_MS: i64 = 86_400_000;
const DAILY: &str = "(SELECT CAST(t AS DATE) AS dt, k, SUM(v) AS total FROM a GROUP BY CAST(t AS DATE), k)";

async fn insert_at(pipeline: &mut Pipeline, time_ms: i64) {
    let value = |row: usize, column: &str| {
        Some(match column {
            "t" => time_ms,
            "k" => row as i64 % 20,
            _ => row as i64,
        })
    };
    pipeline.change(None, &[RowOp::Insert; 40], value).await;
}

#[tokio::test]
async fn state_is_as_large_after_100_days_as_after_10_and_the_results_are_the_same() {
    for query in [
        format!("SELECT * FROM {DAILY}"),
        format!("SELECT dt, k FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY dt ORDER BY total) AS n FROM {DAILY}) WHERE n <= 3"),
        format!("SELECT x.*, n FROM {DAILY} x JOIN (SELECT CAST(t AS DATE) AS dt, COUNT(*) AS n FROM c GROUP BY CAST(t AS DATE)) y ON x.dt = y.dt"),
        "SELECT DATE_FORMAT(t, 'yyyy-MM-dd') AS dt, COUNT(DISTINCT k) AS n FROM a GROUP BY DATE_FORMAT(t, 'yyyy-MM-dd')".to_owned(),
        "SELECT DISTINCT k, t FROM a".to_owned(),
        "SELECT k, t, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k, t ORDER BY p) AS n FROM a) WHERE n = 1".to_owned(),
        "SELECT k, t, COUNT(*) OVER (PARTITION BY k, FLOOR(t TO DAY) ORDER BY t) AS n FROM a".to_owned(),
    ] {
        let mut results = Vec::new();
        for (settings, memory, days) in [("", 1 << 28, 10), (CLEANUP, 1, 10), (CLEANUP, 1 << 28, 100)] {
            let mut pipeline = Pipeline::new(settings, &query, memory);
            let mut sizes = Vec::new();
            for day in 1..=days {
                for time_ms in [day * DAY_MS, (day + 1) * DAY_MS - 1] {
                    insert_at(&mut pipeline, time_ms).await;
                    pipeline.advance_watermark(time_ms - 1).await;
                }
                if [5, 10, 100].contains(&day) {
                    sizes.push(pipeline.restore_into(Pipeline::new(settings, &query, memory)).await);
                }
                results.extend((day == 10).then(|| pipeline.results.clone()));
            }
            assert_eq!(sizes.iter().all(|size| *size == sizes[0]), settings == CLEANUP, "{sizes:?} with {memory} bytes: {query}");
        }
        assert!(!results[0].is_empty() && results.iter().all(|found| *found == results[0]), "{query}");
    }
}

#[tokio::test]
async fn a_row_of_a_freed_day_is_late_even_after_a_restore() {
    let new = || Pipeline::new(CLEANUP, &format!("SELECT * FROM {DAILY}"), 1 << 28);
    let mut pipeline = new();
    insert_at(&mut pipeline, 5).await;
    pipeline.advance_watermark(DAY_MS - 1).await;
    assert_eq!(pipeline.restore_into(new()).await, 0);
    let results = pipeline.results.clone();
    insert_at(&mut pipeline, 6).await;
    assert_eq!(pipeline.results, results);
    assert_eq!(pipeline.keyed.values().map(|(stage, _)| stage.late_rows()).sum::<u64>(), 40);
}

#[tokio::test]
async fn a_local_minute_stays_open_until_it_has_recurred_after_clocks_go_back() {
    // At 01:00 UTC on 27 October 2024, the time in Berlin went back from 03:00 to 02:00.
    const CHANGE_MS: i64 = 1_729_990_800_000;
    let script = format!(
        "{CLEANUP} SET 'table.local-time-zone' = 'Europe/Berlin';
        CREATE TABLE instants (t TIMESTAMP_LTZ(3), WATERMARK FOR t AS t) WITH ('connector' = 'datagen');
        CREATE TABLE minutes (m STRING, n BIGINT) WITH ('connector' = 'print');
        INSERT INTO minutes SELECT DATE_FORMAT(t, 'yyyy-MM-dd HH:mm'), COUNT(*) FROM instants GROUP BY DATE_FORMAT(t, 'yyyy-MM-dd HH:mm');"
    );
    let mut pipeline = Pipeline::of(Subject::of_statements(&script), 1 << 28);
    for time_ms in (CHANGE_MS - 7_200_000..CHANGE_MS + 7_200_000).step_by(600_000) {
        insert_at(&mut pipeline, time_ms).await;
        pipeline.advance_watermark(time_ms).await;
    }
    let late_rows = |pipeline: &Pipeline| pipeline.keyed.values().map(|(stage, _)| stage.late_rows()).sum::<u64>();
    assert_eq!(late_rows(&pipeline), 0);
    insert_at(&mut pipeline, CHANGE_MS).await;
    assert_eq!(late_rows(&pipeline), 40);
}

#[test]
fn a_key_that_recurs_is_not_freed() {
    for key in [
        "HOUR(t)",
        "DATE_FORMAT(t, 'dd.MM.yyyy')",
        "CAST(t AS TIME)",
        "FLOOR((t + INTERVAL '1' MONTH) TO HOUR)",
        "TIMESTAMPADD(YEAR, 1, t)",
        "TIMESTAMPADD(DAY, CAST(v AS INT), t)",
    ] {
        let subject = Subject::new(CLEANUP, &format!("SELECT COUNT(*) AS n FROM a GROUP BY {key}"));
        assert!(subject.graph.options.expiry_rules.is_empty(), "{key}");
    }
}
