//! Tests that a row's time is at or before `CURRENT_WATERMARK` if and only if the row is late, however the job is run.

use std::fmt::Write as _;
use std::path::Path;

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

/// The watermark delay, in seconds.
const DELAY: i64 = 5;

/// Writes out-of-order rows. Returns the id of each late row, with the watermark before it.
fn events(path: &Path) -> Vec<(i64, i64)> {
    let mut lines = String::new();
    let mut late = Vec::new();
    let mut watermark = i64::MIN;
    for id in 0..300 {
        let at = DELAY + id / 4 + (id * 31) % 9;
        writeln!(lines, r#"{{"id":{id},"ts":"1970-01-01 00:{:02}:{:02}"}}"#, at / 60, at % 60)
            .expect("a string takes text");
        late.extend((at <= watermark).then_some((id, watermark)));
        watermark = watermark.max(at - DELAY);
    }
    std::fs::write(path, lines).expect("a writable directory");
    late
}

#[test]
fn lateness_is_determined_by_preceding_rows() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("events");
    let late = events(&path);
    let script = format!(
        "CREATE TABLE events (id INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '{DELAY}' SECOND)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');
        CREATE TABLE in_time WITH ('connector' = 'print') AS
            SELECT id FROM events WHERE CURRENT_WATERMARK(ts) IS NULL OR ts > CURRENT_WATERMARK(ts);
        CREATE TABLE late WITH ('connector' = 'print') AS
            SELECT id, EXTRACT(EPOCH FROM CURRENT_WATERMARK(ts)) FROM events WHERE ts <= CURRENT_WATERMARK(ts);",
        path.display()
    );
    let in_time = (0..300).filter(|id| late.iter().all(|(late, _)| late != id)).map(|id| format!("{id}|"));
    let expected =
        [in_time.collect(), late.iter().map(|(id, watermark)| format!("{id}|{watermark}|")).collect::<Vec<_>>()];
    assert!(expected.iter().all(|rows| rows.len() > 20));
    for legs in [vec![Leg::to_the_end(1)], vec![Leg::stopped_at(3, 150), Leg::to_the_end(2)]] {
        let output = run(&script, &legs).unwrap_or_else(|error| panic!("{error} {:?}", error.detail));
        for (table, mut expected) in ["in_time", "late"].into_iter().zip(expected.clone()) {
            let mut found =
                texts(&output.table(table).and_then(|written| written.inserts()).expect("inserts")).expect("texts");
            found.sort();
            expected.sort();
            assert_eq!(found, expected, "{table} {legs:?}");
        }
    }
}
