//! Tests of functions between operators whose state has a TTL.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::has_python;

use crate::support::{append, covering, drain, read, submit};

const TTL: Duration = Duration::from_secs(3);

const MODULE: &str = "
import random

class ticket:
    def is_deterministic(self):
        return False
    def eval(self, sensor: str) -> int:
        return random.getrandbits(40)
";

fn readings(reading: i64) -> Vec<Value> {
    ["a", "b"].map(|sensor| json!({ "sensor": sensor, "reading": reading })).to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_rows_keep_the_results_of_a_non_deterministic_function_in_a_join() {
    if !has_python() {
        return;
    }
    let cluster = Cluster::start(1, 2);
    append(&cluster, "test/in", &readings(0));
    let script = format!(
        "SET 'python.files' = '{}';
         SET 'table.exec.state.ttl' = '{} s';
         CREATE TEMPORARY FUNCTION ticket AS 'tickets.ticket' LANGUAGE PYTHON;
         CREATE TABLE input (sensor STRING, reading INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
         CREATE TABLE output (sensor STRING, ticket BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/out');
         INSERT INTO output SELECT sensor, ticket
         FROM (SELECT sensor, ticket(sensor) AS ticket FROM (SELECT DISTINCT sensor FROM input WHERE reading = 0)) known
         JOIN (SELECT sensor FROM input WHERE reading = 1) alarms USING (sensor);",
        cluster.write("tickets.py", MODULE),
        TTL.as_secs()
    );
    let job = submit(&cluster, &script, &["-p", "2"]);
    let mut appended = 2;
    covering(&cluster, &job, appended).await;
    // If a stall lets all state expire, the next duplicate is a new row. The result therefore does not depend on the pace.
    let started = Instant::now();
    while started.elapsed() < 2 * TTL {
        append(&cluster, "test/in", &readings(0));
        appended += 2;
        covering(&cluster, &job, appended).await;
    }
    append(&cluster, "test/in", &[readings(0), readings(1)].concat());
    covering(&cluster, &job, appended + 4).await;
    drain(&cluster, &job).await;
    let sensors: BTreeSet<String> = read(&cluster, "test/out").iter().map(|row| row["sensor"].to_string()).collect();
    assert_eq!(sensors, ["\"a\"", "\"b\""].map(str::to_owned).into());
}
