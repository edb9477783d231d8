//! Tests `MATCH_RECOGNIZE` across processes and across a rescale.

use std::collections::BTreeMap;

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::oracle::millis;

use crate::support::{append, drain, has_read, read, readings, submit};

/// A pattern that sums readings up to a limit. The reading that would exceed the limit ends the match.
const SCRIPT: &str = "
    CREATE TABLE readings (sensor STRING, reading BIGINT, `at` TIMESTAMP(3), WATERMARK FOR `at` AS `at` - INTERVAL '3' SECOND)
    WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json');
    CREATE TABLE filled (sensor STRING, `start` TIMESTAMP(3), n BIGINT, total BIGINT)
    WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'format' = 'json');
    INSERT INTO filled SELECT * FROM readings MATCH_RECOGNIZE (
        PARTITION BY sensor ORDER BY `at`, reading
        MEASURES FIRST(`at`) AS `start`, COUNT(*) AS n, SUM(reading) AS total
        AFTER MATCH SKIP PAST LAST ROW
        PATTERN (GLASS+ DROP) DEFINE GLASS AS SUM(GLASS.reading) < 300
    );";

type Filled = Vec<(String, i64, i64, i64)>;

fn expected(rows: &[Value]) -> Filled {
    let mut sensors = BTreeMap::<&str, Vec<(i64, i64)>>::new();
    for row in rows {
        let at = millis(row["at"].as_str().expect("a time"));
        let readings = sensors.entry(row["sensor"].as_str().expect("a sensor")).or_default();
        readings.push((at, row["reading"].as_i64().expect("a number")));
    }
    let mut filled = Vec::new();
    for (sensor, mut readings) in sensors {
        readings.sort_unstable();
        let mut start = 0;
        let mut n = 0;
        let mut total = 0;
        for (at, reading) in readings {
            start = if n == 0 { at } else { start };
            (n, total) = (n + 1, total + reading);
            if total >= 300 {
                filled.push((sensor.to_owned(), start, n, total));
                (n, total) = (0, 0);
            }
        }
    }
    filled
}

fn found(rows: &[Value]) -> Filled {
    let number = |value: &Value| value.as_i64().expect("a number");
    let row = |row: &Value| {
        let sensor = row["sensor"].as_str().expect("a sensor");
        let start = row["start"].as_str().expect("a time");
        (sensor.to_owned(), millis(start), number(&row["n"]), number(&row["total"]))
    };
    let mut found: Filled = rows.iter().map(row).collect();
    found.sort_unstable();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_matches_resume_at_another_parallelism() {
    let cluster = Cluster::start(2, 2);
    let rows = readings(0, 10_000);
    let (first, rest) = rows.split_at(5_000);
    append(&cluster, "test/in", first);
    let job = submit(&cluster, SCRIPT, &["-p", "2"]);
    has_read(&cluster, &job, 5_000).await;
    let savepoint = cluster.weir_json(&["stop", "--savepoint-path", &cluster.path("mine"), &job]);
    let directory = savepoint["directory"].as_str().expect("a directory");
    append(&cluster, "test/in", rest);
    let resumed = submit(&cluster, SCRIPT, &["-p", "3", "-s", directory]);
    has_read(&cluster, &resumed, 5_000).await;
    drain(&cluster, &resumed).await;
    assert_eq!(found(&read(&cluster, "test/out")), expected(&rows));
}
