//! Tests that the filter of a decoder changes no result, watermark or error.

use std::path::Path;

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

/// A second reader of all rows and columns, which prevents the filter.
const UNFILTERED: &str = "CREATE TABLE everything WITH ('connector' = 'blackhole') AS SELECT * FROM events;";

fn record(format: &str, id: usize) -> String {
    let kind = id % 4;
    let inner = id % 3;
    let at = format!("1970-01-01 00:00:{:02}", id / 2 + id * 31 % 9);
    if format == "csv" {
        let row = if id.is_multiple_of(5) { String::new() } else { format!("{inner};s{id}") };
        return format!("{kind},t{inner},{row},n{id},{at}\n");
    }
    let row = if id.is_multiple_of(5) { "null".to_owned() } else { format!(r#"{{"n":{inner},"s":"s{id}"}}"#) };
    let duplicates = if id.is_multiple_of(7) { r#","kind":1,"r":{"n":2,"s":"again"}"# } else { "" };
    format!(r#"{{"kind":{kind},"tag":"t{inner}","r":{row},"note":"n{id}","stamp":"{at}"{duplicates}}}"#) + "\n"
}

fn script(path: &Path, format: &str, query: &str, other: &str) -> String {
    format!(
        "CREATE TABLE events (kind INT, tag STRING, r ROW<n INT, s STRING>, note STRING, stamp STRING,
            ts AS CAST(stamp AS TIMESTAMP(3)), WATERMARK FOR ts AS ts - INTERVAL '2' SECOND)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = '{format}');
        CREATE TABLE results WITH ('connector' = 'print') AS {query}; {other}",
        path.display()
    )
}

#[test]
fn results_do_not_depend_on_the_filter() {
    let directory = tempfile::tempdir().expect("a directory");
    for format in ["json", "csv"] {
        let path = directory.path().join(format);
        std::fs::write(&path, (0..100).map(|id| record(format, id)).collect::<String>()).expect("a writable directory");
        for query in [
            "SELECT tag, r, note, stamp FROM events WHERE kind = 1",
            "SELECT r.s, note FROM events WHERE r.n >= 2",
            "SELECT note FROM events WHERE tag IN ('t1', 't2') AND r.s LIKE '%1'",
            "SELECT note FROM events WHERE kind = 1 OR r.n = 2 OR r IS NULL",
            "SELECT note FROM events WHERE kind = 1 UNION ALL SELECT r.s FROM events WHERE kind = 2",
            "SELECT note FROM events WHERE kind = 1 AND ts <= CURRENT_WATERMARK(ts)",
        ] {
            let [filtered, unfiltered] = ["", UNFILTERED].map(|other| {
                let output = run(&script(&path, format, query, other), &[Leg::to_the_end(1)]).expect("a valid script");
                let rows = output.table("results").and_then(|written| written.inserts()).expect("inserts");
                let mut rows = texts(&rows).expect("texts");
                rows.sort();
                rows
            });
            assert!(!filtered.is_empty(), "{format}: {query}");
            assert_eq!(filtered, unfiltered, "{format}: {query}");
        }
    }
}

#[test]
fn a_dropped_row_can_be_malformed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("events");
    for (format, malformed) in [
        ("json", r#"{"kind":0,"tag":"\x"}"#),
        ("json", r#"{"kind":0,"tag":"t","r":{"n":"x"}}"#),
        ("csv", "0,t,x;s,n,1970-01-01 00:00:00"),
    ] {
        std::fs::write(&path, record(format, 1) + malformed).expect("a writable directory");
        let script = script(&path, format, "SELECT tag, r FROM events WHERE kind = 1", "");
        let code = run(&script, &[Leg::to_the_end(1)]).err().map(|error| error.code);
        assert_eq!(code, Some(weir_types::Code::MalformedRecord), "{malformed}");
    }
}
