//! Tests that batch jobs emit only final rows, also after a crash and with spilled state.

use arrow::util::display::array_value_to_string;
use weir_sql::{PlanContext, plan};
use weir_sql_tests::job::{Leg, run};
use weir_types::restart::RestartStrategy;

const BATCH: &str = "SET 'execution.runtime-mode' = 'batch';";

/// The numbers from 0 to 99, with descending event times.
const TABLES: &str = "
    CREATE TABLE t (n INT, ts AS TIMESTAMPADD(SECOND, 99 - n, TIMESTAMP '2026-01-01 00:00:00.000'), WATERMARK FOR ts AS ts)
    WITH ('connector' = 'datagen', 'splits' = '2', 'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '99');
    CREATE VIEW untimed AS SELECT n, CAST(TO_TIMESTAMP_LTZ(NULLIF(n, 70), 0) AS TIMESTAMP(6)) AS ts FROM t;
    CREATE TABLE endless (n INT) WITH ('connector' = 'datagen');
    CREATE TABLE shown (n INT) WITH ('connector' = 'print');
    CREATE TABLE files (n INT) WITH ('connector' = 'filesystem', 'path' = 'files', 'format' = 'csv');";

/// Queries with their rows in output order.
const CASES: [(&str, &str); 13] = [
    ("SELECT n % 3, COUNT(*) FROM t GROUP BY n % 3 ORDER BY SUM(n) DESC", "0 34, 2 33, 1 33"),
    ("SELECT COUNT(*), COALESCE(SUM(n), -1) FROM t WHERE n < 0", "0 -1"),
    ("SELECT COUNT(*) FROM t WHERE n < 0 GROUP BY ROLLUP (n)", "0"),
    ("SELECT 1000 / COUNT(*) FROM t", "10"),
    ("SELECT a.n FROM t a LEFT JOIN t b ON a.n + 2 = b.n WHERE b.n IS NULL ORDER BY a.n", "98, 99"),
    ("SELECT COUNT(*) FROM t a FULL JOIN t b ON a.n + 2 = b.n", "102"),
    ("SELECT n FROM t ORDER BY n DESC LIMIT 3 OFFSET 1", "98, 97, 96"),
    ("SELECT n FROM t ORDER BY n OFFSET 98 ROWS", "98, 99"),
    (
        "SELECT RANK() OVER (ORDER BY n / 2), DENSE_RANK() OVER (ORDER BY n / 2) FROM t WHERE n < 3 ORDER BY n",
        "1 1, 1 1, 3 2",
    ),
    (
        "SELECT COUNT(*) FROM TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE) GROUP BY window_start, window_end ORDER BY 1",
        "40, 60",
    ),
    (
        "SELECT COUNT(*) FROM TUMBLE(TABLE untimed, DESCRIPTOR(ts), INTERVAL '1' MINUTE) GROUP BY window_start, window_end ORDER BY 1",
        "39, 60",
    ),
    ("SELECT COUNT(*) FROM untimed GROUP BY SESSION(ts, INTERVAL '1.5' SECOND) ORDER BY 1", "29, 70"),
    (
        "SELECT COUNT(*) FROM (SELECT MAX(ts) AS ts FROM untimed GROUP BY n / 10) GROUP BY TUMBLE(ts, INTERVAL '1' MINUTE) ORDER BY 1",
        "4, 6",
    ),
];

#[test]
fn the_default_limit_applies_to_a_sort_without_a_limit() {
    for (query, count) in [
        ("SELECT n FROM t ORDER BY n DESC", 2),
        ("SELECT n FROM t ORDER BY n DESC LIMIT 5", 5),
        ("(SELECT n FROM t ORDER BY n OFFSET 10 ROWS)", 90),
        ("SELECT n FROM t", 100),
    ] {
        let script = format!("{BATCH}{TABLES} SET 'table.exec.sort.default-limit' = '2'; INSERT INTO shown {query};");
        let output = run(&script, &[Leg::to_the_end(2)]).unwrap();
        assert_eq!(output.table("shown").unwrap().inserts().unwrap().num_rows(), count, "{query}");
    }
}

#[test]
fn batch_jobs_write_each_final_row_once_and_in_order() {
    let mut script = format!("{BATCH}{TABLES}");
    for (index, (query, _)) in CASES.iter().enumerate() {
        script += &format!("CREATE TABLE out{index} WITH ('connector' = 'print') AS {query};");
    }
    let crashing = [Leg::killed_at(2, 40).with_checkpoints(&[10, 30]), Leg::to_the_end(3)];
    let spilling = crashing.clone().map(|leg| leg.with_memory(0));
    for legs in [&[Leg::to_the_end(1)][..], &crashing, &spilling] {
        let output = run(&script, legs).unwrap();
        for (index, (query, expected)) in CASES.iter().enumerate() {
            let rows = output.table(&format!("out{index}")).unwrap().inserts().unwrap();
            let text = |row| {
                rows.columns()
                    .iter()
                    .map(|column| array_value_to_string(column, row).unwrap())
                    .collect::<Vec<_>>()
                    .join(" ")
            };
            assert_eq!((0..rows.num_rows()).map(text).collect::<Vec<_>>().join(", "), *expected, "{query} in {legs:?}");
        }
    }
}

#[test]
fn statements_that_batch_mode_cannot_run_are_rejected() {
    for (statements, expected) in [
        ("INSERT INTO shown SELECT n FROM endless", "table endless is unbounded"),
        ("INSERT OVERWRITE shown SELECT n FROM t", "INSERT OVERWRITE with connector 'print'"),
        ("INSERT OVERWRITE files SELECT n FROM files", "also reads or writes its files"),
        ("RESET; INSERT OVERWRITE files SELECT n FROM t", "INSERT OVERWRITE in streaming mode"),
        ("INSERT INTO shown VALUES (1); RESET; INSERT INTO shown VALUES (2)", "both batch mode and streaming mode"),
    ] {
        let error = plan(&format!("{BATCH}{TABLES}{statements}"), &PlanContext::default()).unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
}

#[test]
fn a_batch_job_shares_no_uids_with_its_streaming_form() {
    let [streaming, batch] = ["", BATCH].map(|mode| {
        let script = format!("{mode}{TABLES} INSERT INTO shown SELECT MAX(n) FROM t GROUP BY n % 2");
        let graph = plan(&script, &PlanContext::default()).unwrap().graph.unwrap();
        graph.operators.into_iter().filter_map(|operator| operator.uid).collect::<Vec<_>>()
    });
    assert!(batch.iter().all(|uid| !streaming.contains(uid)));
}

#[test]
fn restarts_are_limited_unless_the_script_chooses_a_strategy() {
    let strategy = |setting: &str| {
        let script = format!("{BATCH}{setting}{TABLES} INSERT INTO shown SELECT n FROM t");
        plan(&script, &PlanContext::default()).unwrap().graph.unwrap().options.restart
    };
    assert_eq!(strategy(""), RestartStrategy::FixedDelay { attempts_max: Some(3), delay_ms: 5_000 });
    assert_eq!(strategy("SET 'restart-strategy.type' = 'exponential-delay';"), RestartStrategy::default());
}

#[test]
fn a_job_that_writes_files_takes_no_checkpoints_that_would_publish_them() {
    let intervals = ["files", "shown"].map(|table| {
        let script = format!(
            "{BATCH}{TABLES} SET 'execution.checkpointing.interval' = '1 s'; INSERT INTO {table} SELECT n FROM t"
        );
        plan(&script, &PlanContext::default()).unwrap().graph.unwrap().options.checkpoint_interval_ms
    });
    assert_eq!(intervals, [None, Some(1000)]);
}
