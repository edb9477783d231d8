//! Queries over change events: metadata columns, partial old rows, and upsert tables in every format.

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;
use weir_types::{Code, Result};

/// Runs a query over the table `t`, whose file has these events, and returns the final rows of two string columns.
fn query(columns: &str, options: &str, events: &[&str], select: &str) -> Result<Vec<String>> {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("events.json");
    std::fs::write(&path, events.join("\n")).expect("a writable directory");
    let script = format!(
        "CREATE TABLE t ({columns}) WITH ('connector' = 'filesystem', 'path' = '{}', {options});
         CREATE TABLE answer (a STRING, b STRING) WITH ('connector' = 'print');
         INSERT INTO answer {select};",
        path.display()
    );
    let rows = run(&script, &[Leg::to_the_end(2)])?.table("answer")?.folded()?;
    let mut rows = texts(&rows).expect("texts");
    rows.sort();
    Ok(rows)
}

#[test]
fn the_metadata_of_events_can_be_read_beside_that_of_files() {
    let columns = "origin STRING METADATA FROM 'source.table' VIRTUAL, id INT, `file.name` STRING METADATA VIRTUAL, \
                   props MAP<STRING, STRING> METADATA FROM 'source.properties' VIRTUAL";
    let events = [
        r#"{"after":{"id":1,"origin":"a field"},"source":{"table":"rates","lsn":7},"op":"c"}"#,
        r#"{"after":{"id":2},"source":{"table":"other","lsn":8},"op":"c"}"#,
    ];
    let select = "SELECT `file.name`, props['lsn'] FROM t WHERE origin = 'rates' AND `file.name` LIKE '%.json'";
    assert_eq!(query(columns, "'format' = 'debezium-json'", &events, select).expect("a job"), ["events.json|7|"]);
}

#[test]
fn a_delete_with_only_its_key_fails_a_query_that_does_not_read_the_key() {
    let events = [
        r#"{"before":null,"after":{"id":1,"n":10},"source":{"connector":"postgresql"},"op":"c"}"#,
        r#"{"before":{"id":1,"n":null},"after":null,"source":{"connector":"postgresql"},"op":"d"}"#,
    ];
    for columns in ["id INT, n INT", "id INT, n INT, PRIMARY KEY (id) NOT ENFORCED"] {
        let select = "SELECT 'sum', CAST(SUM(n) AS STRING) FROM t";
        let error = query(columns, "'format' = 'debezium-json'", &events, select).expect_err("a partial row");
        assert_eq!(error.code, Code::MalformedRecord, "{error}");
    }
}

#[test]
fn a_window_over_an_upsert_table_counts_the_latest_version_of_each_row() {
    let events = [
        r#"{"op":"c","after":{"id":1,"n":10,"ts":"2026-01-01 10:05:00"}}"#,
        r#"{"op":"c","after":{"id":2,"n":20,"ts":"2026-01-01 10:10:00"}}"#,
        r#"{"op":"c","after":{"id":3,"n":30,"ts":"2026-01-01 10:15:00"}}"#,
        r#"{"op":"u","after":{"id":2,"n":21,"ts":"2026-01-01 11:10:00"}}"#,
        r#"{"op":"d","before":{"id":1}}"#,
    ];
    let columns =
        "id INT, n INT, ts TIMESTAMP(3), PRIMARY KEY (id) NOT ENFORCED, WATERMARK FOR ts AS ts - INTERVAL '1' DAY";
    let options = "'format' = 'debezium-json', 'changelog.mode' = 'upsert'";
    let select = "SELECT DATE_FORMAT(window_start, 'HH:mm'), CAST(SUM(n) AS STRING)
        FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)) GROUP BY window_start, window_end";
    assert_eq!(query(columns, options, &events, select).expect("a job"), ["10:00|30|", "11:00|21|"]);
}

#[test]
fn an_upsert_table_reads_golden_gate_events_without_old_rows() {
    let events = [
        r#"{"op_type":"I","after":{"id":1,"city":"Oslo","n":10}}"#,
        r#"{"op_type":"I","after":{"id":2,"city":"Oslo","n":20}}"#,
        r#"{"op_type":"U","after":{"id":2,"city":"Oslo","n":21}}"#,
        r#"{"op_type":"D","before":{"id":1}}"#,
    ];
    let columns = "id INT, city STRING, n INT, PRIMARY KEY (id) NOT ENFORCED";
    let options = "'format' = 'ogg-json', 'changelog.mode' = 'upsert'";
    let select = "SELECT city, CAST(SUM(n) AS STRING) FROM t GROUP BY city";
    assert_eq!(query(columns, options, &events, select).expect("a job"), ["Oslo|21|"]);
}
