//! The jobs that run concurrently throughout the chaos test, each with an oracle for its exact expected output.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weir_integration_tests::oracle::{Windows, fold, millis, tumble};

use crate::feed::rows;

/// The number of rows generated at a time. It must be a multiple of eight.
const CHUNK: u64 = 10_000;

/// A test job and the check of its output.
pub(crate) struct Workload {
    /// The name of the job and of its script.
    pub(crate) name: &'static str,
    script: &'static str,
    /// The output streams.
    pub(crate) streams: &'static [&'static str],
    /// Compares each stream's committed records, in partition order, with the expected output for the given number of
    /// input rows. Returns the number of permitted duplicates.
    pub(crate) check: fn(u64, &[Vec<Value>]) -> u64,
}

/// The jobs of every run.
pub(crate) const ALL: &[Workload] = &[
    Workload {
        name: "totals",
        script: "
            CREATE TABLE totals (sensor STRING, window_start TIMESTAMP(3), n BIGINT, total BIGINT)
            WITH ('connector' = 'stream-store', 'stream' = 'test/totals', 'sink.partitions' = '2',
                'sink.delivery-guarantee' = 'exactly-once');
            INSERT INTO totals SELECT sensor, window_start, COUNT(*), SUM(reading)
            FROM TABLE(TUMBLE(TABLE readings, DESCRIPTOR(`at`), INTERVAL '1' SECOND))
            GROUP BY sensor, window_start, window_end;",
        streams: &["test/totals"],
        check: totals,
    },
    Workload {
        name: "copies",
        script: "
            CREATE TABLE copies (id BIGINT, sensor STRING, reading BIGINT, `at` TIMESTAMP(3))
            WITH ('connector' = 'stream-store', 'stream' = 'test/copies', 'sink.partitions' = '3',
                'sink.delivery-guarantee' = 'exactly-once');
            CREATE TABLE ids (id BIGINT)
            WITH ('connector' = 'stream-store', 'stream' = 'test/ids', 'sink.partitions' = '2');
            INSERT INTO copies SELECT id, sensor, reading, `at` FROM readings;
            INSERT INTO ids SELECT id FROM readings;",
        streams: &["test/copies", "test/ids"],
        check: copies,
    },
    Workload {
        name: "standings",
        script:
            "
            CREATE TABLE standings (sensor STRING, n BIGINT, total BIGINT, highest BIGINT, kinds BIGINT,
                PRIMARY KEY (sensor) NOT ENFORCED)
            WITH ('connector' = 'stream-store', 'stream' = 'test/standings', 'format' = 'debezium-json',
                'sink.partitions' = '2', 'sink.delivery-guarantee' = 'exactly-once');
            INSERT INTO standings
            SELECT sensor, COUNT(*), SUM(reading), MAX(reading), COUNT(DISTINCT reading) FROM readings GROUP BY sensor;",
        streams: &["test/standings"],
        check: standings,
    },
    Workload {
        name: "eighths",
        script: "
            CREATE TABLE eighths (id BIGINT, reading BIGINT, n BIGINT, total BIGINT)
            WITH ('connector' = 'stream-store', 'stream' = 'test/eighths', 'format' = 'debezium-json',
                'key.fields' = 'id', 'sink.partitions' = '2', 'sink.delivery-guarantee' = 'exactly-once');
            INSERT INTO eighths SELECT first.id, first.reading, high.n, high.total
            FROM (SELECT id, reading, id / 8 AS eight FROM readings WHERE MOD(id, 8) = 0) AS first
            LEFT JOIN (SELECT id / 8 AS eight, COUNT(*) AS n, SUM(reading) AS total
                FROM readings WHERE reading >= 90 GROUP BY id / 8) AS high
            ON first.eight = high.eight;",
        streams: &["test/eighths"],
        check: eighths,
    },
    Workload {
        name: "podiums",
        script: "
            CREATE TABLE podiums (sensor STRING, thousand BIGINT, place BIGINT, id BIGINT, reading BIGINT)
            WITH ('connector' = 'stream-store', 'stream' = 'test/podiums', 'format' = 'debezium-json',
                'key.fields' = 'sensor', 'sink.partitions' = '2', 'sink.delivery-guarantee' = 'exactly-once');
            INSERT INTO podiums SELECT sensor, thousand, place, id, reading FROM (
                SELECT sensor, id / 1000 AS thousand, id, reading,
                    ROW_NUMBER() OVER (PARTITION BY sensor, id / 1000 ORDER BY reading DESC, id) AS place
                FROM readings)
            WHERE place <= 3;",
        streams: &["test/podiums"],
        check: podiums,
    },
];

/// The jobs that only a long run adds, because they need optimised programs.
pub(crate) const HEAVY: &[Workload] = &[ARCHIVE, BACKPRESSURED];

/// A job whose state grows to several times the memory.
const ARCHIVE: Workload = Workload {
        name: "archive",
        // The join keeps every row with 500 bytes of hashes, and finds it again when the job is twice as old.
        script: "
            CREATE TABLE archive (id BIGINT, earlier BIGINT, reading BIGINT, is_intact BOOLEAN)
            WITH ('connector' = 'stream-store', 'stream' = 'test/archive', 'sink.partitions' = '2',
                'sink.delivery-guarantee' = 'exactly-once');
            CREATE VIEW hashed AS SELECT id, reading, SHA512(CAST(id AS STRING)) || SHA512(CAST(id + 1 AS STRING))
                || SHA512(CAST(id + 2 AS STRING)) || SHA512(CAST(id + 3 AS STRING)) AS hashes FROM readings;
            INSERT INTO archive
            SELECT later.id, hashed.id, hashed.reading, POSITION(SHA512(CAST(later.id / 2 + 3 AS STRING)) IN hashes) = 385
            FROM readings AS later JOIN hashed ON later.id / 2 = hashed.id;",
        streams: &["test/archive"],
        check: archive,
};

/// A job whose generator is always faster than the operator after its exchange, which hashes 64 KB for every row. It counts the
/// generated rows before and after that exchange.
const BACKPRESSURED: Workload = Workload {
    name: "backpressured",
    script: "
        CREATE TABLE numbers (id BIGINT, k AS MOD(id, 4), arrived AS PROCTIME()) WITH ('connector' = 'datagen',
            'rows-per-second' = '1000000', 'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '1000000000');
        CREATE TABLE counts (place STRING, k BIGINT, n BIGINT, total BIGINT, digest STRING)
        WITH ('connector' = 'stream-store', 'stream' = 'test/counts', 'format' = 'debezium-json',
            'key.fields' = 'k', 'sink.delivery-guarantee' = 'exactly-once');
        INSERT INTO counts
        SELECT 'before', k, COUNT(*), SUM(id), '' FROM numbers GROUP BY k
        UNION ALL
        SELECT 'after', k, MAX(n), SUM(id), MAX(MD5(REPEAT(LPAD(CAST(n AS STRING), 16, '0'), 4000)))
        FROM (SELECT k, id, COUNT(*) OVER (PARTITION BY k ORDER BY arrived) AS n FROM numbers) GROUP BY k;",
    streams: &["test/counts"],
    check: backpressured,
};

/// The input table declaration that all jobs share.
pub(crate) const INPUT: &str = "
    CREATE TABLE readings (id BIGINT, sensor STRING, reading BIGINT, `at` TIMESTAMP(3),
        WATERMARK FOR `at` AS `at` - INTERVAL '3' SECOND)
    WITH ('connector' = 'stream-store', 'stream' = 'test/in');
    SET 'execution.checkpointing.interval' = '1 s';";

impl Workload {
    /// The whole script.
    pub(crate) fn script(&self) -> String {
        format!("{INPUT}{}", self.script)
    }
}

/// Generates the first `count` input rows in chunks.
fn chunks(count: u64) -> impl Iterator<Item = Vec<Value>> {
    (0..count).step_by(CHUNK as usize).map(move |from| rows(from, CHUNK.min(count - from)))
}

/// Checks that each window of each sensor was written exactly once.
fn totals(count: u64, written: &[Vec<Value>]) -> u64 {
    let mut expected = Windows::new();
    for (window, (n, total)) in chunks(count).flat_map(|rows| tumble(&rows, "sensor", "at", "reading", 1000)) {
        let sum = expected.entry(window).or_default();
        *sum = (sum.0 + n, sum.1 + total);
    }
    let folded = fold(&written[0], "sensor");
    assert_eq!(folded, expected);
    assert_eq!(written[0].len(), expected.len(), "a window was committed twice");
    0
}

fn id(row: &Value) -> u64 {
    row["id"].as_u64().expect("an id")
}

/// Checks that each row appears once in the exactly-once output, and at least once in the other output.
fn copies(count: u64, written: &[Vec<Value>]) -> u64 {
    let mut copies: Vec<&Value> = written[0].iter().collect();
    copies.sort_by_key(|row| id(row));
    let mut found = copies.into_iter();
    for expected in chunks(count).flatten() {
        let found = found.next().unwrap_or_else(|| panic!("{expected} and all behind it are lost"));
        let at = |row: &Value| millis(row["at"].as_str().expect("a timestamp"));
        let same = ["id", "sensor", "reading"].iter().all(|column| found[column] == expected[column]);
        assert!(same && at(found) == at(&expected), "{found} instead of {expected}");
    }
    assert_eq!(found.next(), None, "more than was appended");
    let ids: BTreeSet<u64> = written[1].iter().map(id).collect();
    assert!(ids.iter().copied().eq(0..count), "{} of {count} ids", ids.len());
    written[1].len() as u64 - count
}

/// Checks that the changelog is consistent and that its final rows match the aggregates of the input.
fn standings(count: u64, written: &[Vec<Value>]) -> u64 {
    let mut sensors: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for row in chunks(count).flatten() {
        let sensor = row["sensor"].as_str().expect("a sensor").to_owned();
        sensors.entry(sensor).or_default().push(row["reading"].as_i64().expect("a reading"));
    }
    let expected = sensors.into_iter().map(|(sensor, readings)| {
        let kinds: BTreeSet<&i64> = readings.iter().collect();
        let row = json!({"sensor": sensor, "n": readings.len(), "total": readings.iter().sum::<i64>(),
            "highest": readings.iter().max(), "kinds": kinds.len()});
        (key_of(&row, &["sensor"]), row)
    });
    same(&follow(&written[0], &["sensor"]), &expected.collect());
    0
}

/// Checks that the first row of each group of eight is joined with the count and sum of the group's high readings.
fn eighths(count: u64, written: &[Vec<Value>]) -> u64 {
    let mut expected = BTreeMap::new();
    for eight in chunks(count).flat_map(|rows| rows.chunks(8).map(<[Value]>::to_vec).collect::<Vec<_>>()) {
        let high = eight.iter().map(|row| row["reading"].as_i64().expect("a reading")).filter(|reading| *reading >= 90);
        let high: Vec<i64> = high.collect();
        let mut row = json!({"id": eight[0]["id"], "reading": eight[0]["reading"], "n": null, "total": null});
        // A row without a match is NULL-padded.
        if !high.is_empty() {
            (row["n"], row["total"]) = (json!(high.len()), json!(high.iter().sum::<i64>()));
        }
        expected.insert(key_of(&row, &["id"]), row);
    }
    same(&follow(&written[0], &["id"]), &expected);
    0
}

/// Checks the top three readings of each sensor in each thousand rows. The earlier row wins a tie.
fn podiums(count: u64, written: &[Vec<Value>]) -> u64 {
    let mut groups: BTreeMap<(String, u64), Vec<(i64, u64)>> = BTreeMap::new();
    for row in chunks(count).flatten() {
        let sensor = row["sensor"].as_str().expect("a sensor");
        let reading = row["reading"].as_i64().expect("a reading");
        groups.entry((sensor.to_owned(), id(&row) / 1000)).or_default().push((-reading, id(&row)));
    }
    let key = ["sensor", "thousand", "place"];
    let expected = groups.into_iter().flat_map(|((sensor, thousand), mut readings)| {
        readings.sort_unstable();
        (1..=3).zip(readings).map(move |(place, (reading, id))| {
            let row = json!({"sensor": sensor, "thousand": thousand, "place": place, "id": id, "reading": -reading});
            (key_of(&row, &key), row)
        })
    });
    same(&follow(&written[0], &key), &expected.collect());
    0
}

/// Checks that every row appears once, joined with the row that has half its id.
fn archive(count: u64, written: &[Vec<Value>]) -> u64 {
    let readings: Vec<Value> = chunks(count).flatten().map(|row| row["reading"].clone()).collect();
    let mut joined: Vec<&Value> = written[0].iter().collect();
    joined.sort_by_key(|row| id(row));
    assert_eq!(joined.len() as u64, count);
    for (id, row) in joined.into_iter().enumerate() {
        assert_eq!(*row, json!({"id": id, "earlier": id / 2, "reading": readings[id / 2], "is_intact": true}));
    }
    0
}

/// Checks that the same rows were counted on both sides of the backpressured exchange.
fn backpressured(_count: u64, written: &[Vec<Value>]) -> u64 {
    let counts = follow(&written[0], &["place", "k"]);
    assert_eq!(counts.len(), 8);
    for k in 0..4 {
        let before = &counts[&format!("\"before\" {k}")];
        let after = &counts[&format!("\"after\" {k}")];
        assert_eq!((&before["n"], &before["total"]), (&after["n"], &after["total"]), "key {k}");
    }
    0
}

/// Returns a row's key as a string.
fn key_of(row: &Value, columns: &[&str]) -> String {
    columns.iter().map(|column| row[column].to_string()).collect::<Vec<_>>().join(" ")
}

/// Asserts that two tables are equal. They are large, so only the first differing row is reported.
fn same(found: &BTreeMap<String, Value>, expected: &BTreeMap<String, Value>) {
    let differs = |key: &&String| found.get(*key) != expected.get(*key);
    if let Some(key) = found.keys().chain(expected.keys()).find(differs) {
        panic!("{:?} instead of {:?}", found.get(key), expected.get(key));
    }
}

/// Applies a changelog and returns the final rows, keyed by the `key` columns. Each change must be consistent with the
/// current row.
fn follow(changes: &[Value], key: &[&str]) -> BTreeMap<String, Value> {
    let mut rows: BTreeMap<String, Value> = BTreeMap::new();
    for change in changes {
        match change["op"].as_str() {
            Some("c") => {
                let before = rows.insert(key_of(&change["after"], key), change["after"].clone());
                assert_eq!(before, None, "{change} comes on top of a row");
            }
            Some("d") => {
                let before = rows.remove(&key_of(&change["before"], key));
                assert_eq!(before.as_ref(), Some(&change["before"]), "{change} takes back what is not there");
            }
            _ => panic!("{change} is no change"),
        }
    }
    rows
}
