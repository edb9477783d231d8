//! Tests that the first row of each key by event time is emitted once and is never updated by later rows.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

const ROWS: i64 = 400;
/// The watermark delay, in seconds.
const DELAY: i64 = 5;

/// Writes out-of-order rows, some of which are late. Returns the first non-late row of each key.
fn events(path: &Path) -> BTreeMap<i64, i64> {
    let mut lines = String::new();
    let mut firsts = BTreeMap::new();
    let mut latest = i64::MIN / 2;
    for id in 0..ROWS {
        // Each key is active only for a limited time.
        let key = (id * 7) % 13 + id / 50 * 10;
        let at = id / 4 + (id * 31) % 17;
        writeln!(lines, r#"{{"id":{id},"k":{key},"ts":"2024-01-01 00:{:02}:{:02}"}}"#, at / 60, at % 60)
            .expect("a string takes text");
        if at > latest - DELAY {
            let first = firsts.entry(key).or_insert((at, id));
            *first = (*first).min((at, id));
        }
        latest = latest.max(at);
    }
    std::fs::write(path, lines).expect("a writable directory");
    firsts.into_iter().map(|(key, (_, id))| (key, id)).collect()
}

fn script(directory: &Path, insert: &str) -> String {
    format!(
        "CREATE TABLE events (id INT, k INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '{DELAY}' SECOND) \
         WITH ('connector' = 'filesystem', 'path' = '{}/events', 'format' = 'json');\n\
         CREATE VIEW firsts AS SELECT id, k, ts FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts) AS place \
         FROM events) WHERE place = 1;\n{insert}",
        directory.display()
    )
}

fn ways() -> [Vec<Leg>; 4] {
    [
        vec![Leg::to_the_end(1)],
        vec![Leg::to_the_end(3)],
        vec![Leg::stopped_at(3, 150), Leg::to_the_end(1)],
        vec![Leg::killed_at(1, 230).with_checkpoints(&[60, 180]), Leg::to_the_end(3)],
    ]
}

#[test]
fn first_row_deduplication_can_write_to_an_append_only_sink() {
    for legs in ways() {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        let firsts = events(&directory.join("events"));
        let insert = format!(
            "CREATE TABLE out (k INT, id INT) WITH ('connector' = 'filesystem', 'path' = '{}/out', 'format' = 'csv');\n\
             INSERT INTO out SELECT k, id FROM firsts;",
            directory.display()
        );
        run(&script(directory, &insert), &legs).unwrap_or_else(|error| panic!("{error} {:?}", error.detail));
        let mut written = Vec::new();
        for file in std::fs::read_dir(directory.join("out")).expect("a directory of files") {
            let path = file.expect("a file").path();
            if !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(['.', '_'])) {
                written.extend(std::fs::read_to_string(path).expect("text").lines().map(str::to_owned));
            }
        }
        written.sort();
        let mut expected: Vec<String> = firsts.iter().map(|(key, id)| format!("{key},{id}")).collect();
        expected.sort();
        assert_eq!(written, expected, "{legs:?}");
    }
}

#[test]
fn first_rows_are_counted_by_window() {
    for legs in ways() {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        let firsts = events(&directory.join("events"));
        let insert = "CREATE TABLE out (since TIMESTAMP(3), amount BIGINT) WITH ('connector' = 'print');\n\
             INSERT INTO out SELECT window_start, COUNT(*) FROM TABLE(TUMBLE(TABLE firsts, DESCRIPTOR(ts), \
             INTERVAL '10' SECOND)) GROUP BY window_start, window_end;";
        let output = run(&script(directory, insert), &legs);
        let output = output.unwrap_or_else(|error| panic!("{error} {:?}", error.detail));
        let rows = output.table("out").and_then(|written| written.inserts()).expect("nothing but inserts");
        let counts = texts(&rows).expect("texts");
        let amounts =
            counts.iter().filter_map(|row| row.trim_end_matches('|').rsplit('|').next()?.parse::<usize>().ok());
        assert_eq!(amounts.sum::<usize>(), firsts.len(), "{legs:?}: {counts:?}");
    }
}
