//! Tests that crashes and rescales from unaligned checkpoints give the results of an undisturbed run.

use weir_sql_tests::job::{Leg, Output, run, run_at_random};
use weir_sql_tests::rows::{counted, difference};

/// One row in 13 is late by more than a window. Lateness per partition drops the same rows in every run.
const EVENTS: &str = "
    SET 'table.exec.source.lateness' = 'PARTITION';
    CREATE TABLE events (n BIGINT, k AS MOD(n * n, 37),
        ts AS TO_TIMESTAMP_LTZ(100000 + n * 100 - CASE WHEN MOD(n, 13) = 12 THEN 9001 ELSE 0 END, 3),
        WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)
    WITH ('connector' = 'datagen', 'rows-per-second' = '100000000', 'splits' = '2',
        'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '1599');
    CREATE VIEW totals AS SELECT k, COUNT(*) AS c, SUM(n) AS s FROM events GROUP BY k;";

fn assert_exact(query: &str) {
    let script = format!("{EVENTS} CREATE TABLE found WITH ('connector' = 'print') AS {query};");
    let rows = |output: &Output| {
        counted(&output.table("found").expect("the table").folded().expect("a valid changelog")).expect("rows")
    };
    let expected = rows(&run(&script, &[Leg::to_the_end(1)]).expect("the undisturbed run"));
    let unaligned = format!("SET 'execution.checkpointing.unaligned.enabled' = 'true'; {script}");
    let legs = [
        Leg::killed_at(2, 150).with_checkpoints(&[50, 100]),
        Leg::killed_at(2, 300).with_checkpoints(&[250]),
        // This checkpoint overtakes restored rows again.
        Leg::killed_at(3, 300).with_checkpoints(&[0]),
        Leg::killed_at(4, 450).with_checkpoints(&[400]),
        Leg::stopped_at(1, 500),
        Leg::killed_at(3, 650).with_checkpoints(&[600]),
        Leg::killed_at(2, 800).with_checkpoints(&[800]),
        Leg::to_the_end(3),
    ];
    let mut restored_in_flight = 0;
    for seed in 0..2 {
        let output = run_at_random(&unaligned, &legs, seed).expect("the disturbed run");
        assert_eq!(difference(&rows(&output), &expected), None, "seed {seed}");
        restored_in_flight += output.restored_in_flight;
    }
    assert!(restored_in_flight > 0);
}

#[test]
fn aggregate_of_an_aggregate() {
    assert_exact("SELECT MOD(s, 5) AS r, COUNT(*) AS n, MAX(s) AS highest, SUM(c) AS c FROM totals GROUP BY MOD(s, 5)");
}

#[test]
fn outer_join_with_retractions_and_nested_values() {
    assert_exact(
        "SELECT t.k, t.s, e.texts FROM totals t
         LEFT JOIN (SELECT n, ARRAY[REPEAT(CAST(n AS STRING), 9), 'x'] AS texts FROM events) e ON MOD(t.s, 2000) = e.n",
    );
}

#[test]
fn union_of_updates() {
    assert_exact("SELECT k, s FROM totals UNION ALL SELECT c, COUNT(*) FROM totals GROUP BY c");
}

#[test]
fn sliding_window_with_late_rows() {
    assert_exact(
        "SELECT k, window_start, COUNT(*) AS c, SUM(n) AS s
         FROM TABLE(HOP(TABLE events, DESCRIPTOR(ts), INTERVAL '5' SECOND, INTERVAL '10' SECOND))
         GROUP BY k, window_start, window_end",
    );
}

#[test]
fn event_time_over() {
    assert_exact("SELECT n, SUM(n) OVER (PARTITION BY k ORDER BY ts ROWS 3 PRECEDING) AS s FROM events");
}

#[test]
fn interval_join() {
    assert_exact(
        "SELECT a.n, b.n AS m FROM events a LEFT JOIN events b
         ON a.k = b.k AND b.ts BETWEEN a.ts + INTERVAL '1' SECOND AND a.ts + INTERVAL '3' SECOND",
    );
}
