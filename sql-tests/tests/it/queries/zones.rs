//! Tests that windows over instants follow the session's time zone, including after a crash.

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

/// Returns each window's start, end and row count. The input has one row per hour for `hours` hours, starting at local
/// midnight.
fn counts(zone: &str, (day, hours): (&str, u32), window: &str) -> Vec<String> {
    let script = format!(
        "SET 'table.local-time-zone' = '{zone}';
         CREATE TABLE t (n INT, z AS TIMESTAMPADD(HOUR, n, CAST('{day} 00:00:00' AS TIMESTAMP_LTZ(3))), WATERMARK FOR z AS z - INTERVAL '9' DAY)
         WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '{}');
         CREATE TABLE out WITH ('connector' = 'print') AS
         SELECT DATE_FORMAT(window_start, 'dd HH:mm') AS s, DATE_FORMAT(window_end, 'dd HH:mm') AS e, COUNT(*) AS n
         FROM {window} GROUP BY window_start, window_end;",
        hours - 1
    );
    let output = run(&script, &[Leg::killed_at(2, 2).with_checkpoints(&[1]), Leg::to_the_end(3)]).expect("a job");
    let mut rows = texts(&output.table("out").and_then(|written| written.folded()).expect("rows")).expect("texts");
    rows.sort();
    rows
}

const DAYS: &str = "TUMBLE(TABLE t, DESCRIPTOR(z), INTERVAL '1' DAY)";

#[test]
fn daily_windows_follow_daylight_saving_time() {
    assert_eq!(counts("Asia/Kolkata", ("2026-03-29", 30), DAYS), ["29 00:00|30 00:00|24|", "30 00:00|31 00:00|6|"]);
    assert_eq!(counts("Europe/Berlin", ("2026-03-29", 30), DAYS), ["29 00:00|30 00:00|23|", "30 00:00|31 00:00|7|"]);
    assert_eq!(counts("Europe/Berlin", ("2026-10-25", 30), DAYS), ["25 00:00|26 00:00|25|", "26 00:00|27 00:00|5|"]);
}

#[test]
fn no_row_counts_twice_for_an_hour_that_clocks_leave_out() {
    let growing = "CUMULATE(TABLE t, DESCRIPTOR(z), INTERVAL '1' HOUR, INTERVAL '4' HOUR)";
    let expected = [
        "29 00:00|29 01:00|1|",
        "29 00:00|29 03:00|2|",
        "29 00:00|29 04:00|3|",
        "29 04:00|29 05:00|1|",
        "29 04:00|29 06:00|2|",
        "29 04:00|29 07:00|3|",
        "29 04:00|29 08:00|3|",
    ];
    assert_eq!(counts("Europe/Berlin", ("2026-03-29", 6), growing), expected);
}
