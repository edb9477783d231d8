//! Tests updating queries across processes. The materialised changelog must equal a batch computation over all rows.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{checkpoint_after, job_until};
use weir_proto::pb::client::v1::Snapshot;

use crate::support::{append, drain, read, readings, runs_after};

const ROWS: u64 = 20_000;

/// Computes totals per sensor, and a histogram of sensors by their number of readings in hundreds.
const SCRIPT: &str = "
    CREATE TABLE readings (sensor STRING, reading BIGINT, `at` TIMESTAMP(3),
        WATERMARK FOR `at` AS `at` - INTERVAL '3' SECOND)
    WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json');
    CREATE TABLE totals (sensor STRING, n BIGINT, total BIGINT, highest BIGINT, kinds BIGINT,
        PRIMARY KEY (sensor) NOT ENFORCED)
    WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'format' = 'debezium-json', 'sink.partitions' = '2');
    CREATE TABLE hundreds (hundred BIGINT, sensors BIGINT, last STRING)
    WITH ('connector' = 'stream-store', 'stream' = 'test/hundreds', 'format' = 'debezium-json',
        'key.fields' = 'hundred', 'sink.partitions' = '2');
    SET 'execution.checkpointing.interval' = '100 ms';
    CREATE VIEW per_sensor AS
        SELECT sensor, COUNT(*) AS n, SUM(reading) AS total, MAX(reading) AS highest, COUNT(DISTINCT reading) AS kinds
        FROM readings GROUP BY sensor;
    INSERT INTO totals SELECT * FROM per_sensor;
    INSERT INTO hundreds SELECT n / 100, COUNT(*), MAX(sensor) FROM per_sensor GROUP BY n / 100;";

/// Returns the final rows of a changelog that is ordered per key. Duplicate changes from a restart do not affect the
/// result.
fn fold(changes: &[Value], key: &str) -> BTreeMap<String, Value> {
    let mut rows = BTreeMap::new();
    for change in changes {
        match change["op"].as_str() {
            Some("c") => {
                rows.insert(change["after"][key].to_string(), change["after"].clone());
            }
            Some("d") => {
                rows.remove(&change["before"][key].to_string());
            }
            _ => panic!("{change} is no change"),
        }
    }
    rows
}

fn totals(rows: &[Value]) -> BTreeMap<String, Value> {
    let mut groups: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for row in rows {
        let sensor = row["sensor"].as_str().expect("a sensor").to_owned();
        groups.entry(sensor).or_default().push(row["reading"].as_i64().expect("a reading"));
    }
    let total = |(sensor, readings): (String, Vec<i64>)| {
        let kinds: std::collections::BTreeSet<&i64> = readings.iter().collect();
        let row = json!({"sensor": sensor, "n": readings.len(), "total": readings.iter().sum::<i64>(),
            "highest": readings.iter().max(), "kinds": kinds.len()});
        (row["sensor"].to_string(), row)
    };
    groups.into_iter().map(total).collect()
}

fn hundreds(totals: &BTreeMap<String, Value>) -> BTreeMap<String, Value> {
    let mut groups: BTreeMap<i64, Vec<&str>> = BTreeMap::new();
    for row in totals.values() {
        let hundred = row["n"].as_i64().expect("a count") / 100;
        groups.entry(hundred).or_default().push(row["sensor"].as_str().expect("a sensor"));
    }
    let row = |(hundred, sensors): (i64, Vec<&str>)| {
        let row = json!({"hundred": hundred, "sensors": sensors.len(), "last": sensors.iter().max()});
        (hundred.to_string(), row)
    };
    groups.into_iter().map(row).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn changelogs_fold_to_the_totals_through_a_kill_and_a_restore_at_another_parallelism() {
    let mut cluster = Cluster::start(2, 2);
    let rows = readings(0, ROWS);
    let (first, rest) = rows.split_at(rows.len() / 2);
    append(&cluster, "test/in", &first[..first.len() / 2]);
    let file = cluster.write("job.sql", SCRIPT);
    let submit = |cluster: &Cluster, arguments: &[&str]| {
        let all: Vec<&str> = ["run", "-d"].iter().chain(arguments).copied().chain([file.as_str()]).collect();
        cluster.weir_json(&all)["id"].as_str().expect("a job id").to_owned()
    };
    let job = submit(&cluster, &["-p", "2"]);
    let before = checkpoint_after(&cluster, &job, 0).await;
    let newest = before.recent_snapshots.iter().map(|snapshot| snapshot.triggered_at_ms).max().unwrap_or_default();
    cluster.kill("tm-1");
    append(&cluster, "test/in", &first[first.len() / 2..]);
    runs_after(&cluster, &job, 1).await;
    checkpoint_after(&cluster, &job, newest).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    let savepoint = savepoint["id"].as_str().expect("a savepoint").to_owned();
    cluster.add_task_manager("tm-3", 2);
    let job = submit(&cluster, &["-p", "3", "-s", &savepoint]);
    append(&cluster, "test/in", rest);
    job_until(&cluster, &job, "a checkpoint at the end of the input", |detail| {
        let read = |snapshot: &Snapshot| snapshot.sources.iter().map(|source| source.offset).sum::<u64>();
        detail.recent_snapshots.iter().any(|snapshot| snapshot.state == "COMPLETED" && read(snapshot) == ROWS)
    })
    .await;
    drain(&cluster, &job).await;
    let expected = totals(&rows);
    assert_eq!(fold(&read(&cluster, "test/out"), "sensor"), expected);
    assert_eq!(fold(&read(&cluster, "test/hundreds"), "hundred"), hundreds(&expected));
}
