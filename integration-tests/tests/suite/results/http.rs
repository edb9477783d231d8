//! A job that looks rows up in an HTTP service and posts them to another, while the services and a TaskManager are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_proto::pb::client::v1::{JobDetail, JobState};
use weir_testkit::http_service::HttpService;

use crate::support::{append, covering, read, runs_after, submit};

const SENSORS: u64 = 7;
/// The sensor that the lookup service does not know, and the readings that the receiver rejects.
const UNKNOWN: u64 = 3;
const REJECTED: [u64; 2] = [13, 113];

fn feed(cluster: &Cluster, readings: Range<u64>) {
    let rows: Vec<Value> = readings.map(|n| json!({"sensor": format!("s/{}", n % SENSORS), "n": n})).collect();
    append(cluster, "test/in", &rows);
}

fn alert(n: u64) -> Value {
    let sensor = n % SENSORS;
    json!({"sensor": format!("s/{sensor}"), "n": n, "room": (sensor != UNKNOWN).then(|| format!("room {sensor}"))})
}

/// Returns the rows that the receiver has accepted, in order, with their idempotency keys.
fn accepted(receiver: &HttpService) -> Vec<(String, Value)> {
    let requests = receiver.requests().into_iter().filter(|request| request.status == 200);
    requests
        .map(|request| (request.headers["idempotency-key"].clone(), serde_json::from_str(&request.body).expect("JSON")))
        .collect()
}

/// Checks that a receiver which drops repeated keys has the first `count` readings, in order for each sensor.
fn assert_delivered(receiver: &HttpService, count: u64) {
    let mut seen = BTreeSet::new();
    let mut rows: Vec<Value> =
        accepted(receiver).into_iter().filter(|(key, _)| seen.insert(key.clone())).map(|(_, row)| row).collect();
    let mut expected: Vec<Value> = (0..count).filter(|n| !REJECTED.contains(n)).map(alert).collect();
    for list in [&mut rows, &mut expected] {
        list.sort_by_key(|row| row["sensor"].to_string());
    }
    assert_eq!(rows, expected);
}

async fn warns(cluster: &Cluster, job: &str, message: &str) -> JobDetail {
    job_until(cluster, job, message, |job| {
        let mut warnings = job.chains.iter().flat_map(|chain| &chain.subtasks).flat_map(|subtask| &subtask.warnings);
        warnings.any(|warning| warning.message == message)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn enriched_alerts_arrive_in_order_through_outages_and_a_kill() {
    let Some((rooms, receiver)) = HttpService::start().zip(HttpService::start()) else { return };
    rooms.set_rules(&json!([
        {"status": 429, "headers": {"Retry-After": "1"}, "times": 1},
        {"match": format!("s%2F{UNKNOWN}"), "status": 404},
        {"match": r"GET /eu/sensors/s%2F(\d) ", "body": r#"{"room": "room \1"}"#},
        {"status": 400},
    ]));
    let rejection = json!({"match": r#""n":1?13,"#, "status": 422, "body": "unlucky"});
    receiver.set_rules(&json!([rejection, {"match": r#""n":2\d,"#, "status": 503, "times": 5}]));
    let mut cluster = Cluster::start(0, 2);
    cluster.add_task_manager("worker", 2);
    feed(&cluster, 0..50);
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TEMPORARY TABLE readings (sensor STRING, n BIGINT, p AS PROCTIME()) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
         CREATE TEMPORARY TABLE rooms (region STRING, id STRING, room STRING) WITH (
           'connector' = 'http', 'format' = 'json', 'url' = '{}/{{{{region}}}}/sensors/{{{{id}}}}', 'asyncPolling' = 'true',
           'http.source.lookup.ignored-response-codes' = '404');
         CREATE TEMPORARY TABLE error_log (source_text STRING, error_reason STRING)
         WITH ('connector' = 'stream-store', 'stream' = 'test/errors', 'sink.delivery-guarantee' = 'exactly-once');
         CREATE TEMPORARY TABLE alerts (sensor STRING PRIMARY KEY NOT ENFORCED, n BIGINT, room STRING) WITH (
           'connector' = 'http-async-sink', 'format' = 'json', 'url' = 'secret:file:{}', 'bearer-token' = 'secret:file:{}',
           'http.sink.writer.request.mode' = 'single', 'http.sink.idempotency-key' = '{{{{n}}}}', 'error-handling.mode' = 'log');
         INSERT INTO alerts SELECT sensor, n, room
         FROM readings LEFT JOIN rooms FOR SYSTEM_TIME AS OF readings.p ON sensor = id AND region = 'eu';",
        rooms.url(),
        cluster.write("url", &format!("{}/alerts", receiver.url())),
        cluster.write("token", "sesame"),
    );
    let job = submit(&cluster, &script, &["-p", "2"]);
    job_until(&cluster, &job, "the first alerts", |_| accepted(&receiver).len() == 49).await;
    covering(&cluster, &job, 50).await;
    assert_delivered(&receiver, 50);

    rooms.kill();
    feed(&cluster, 50..100);
    warns(&cluster, &job, "lookups in table rooms are being retried").await;
    rooms.restart();
    job_until(&cluster, &job, "the delayed alerts", |_| accepted(&receiver).len() == 99).await;

    receiver.kill();
    feed(&cluster, 100..150);
    let detail = warns(&cluster, &job, "writes to table alerts are being retried").await;
    let mut checkpoint = cluster.weir_in_background(&["checkpoint", &job]);
    job_until(&cluster, &job, "a checkpoint", |job| job.recent_snapshots.iter().any(|it| it.state == "IN_PROGRESS"))
        .await;
    cluster.kill("worker");
    assert!(!checkpoint.wait().expect("an exit status").success());
    receiver.restart();
    cluster.restart("worker");
    runs_after(&cluster, &job, detail.summary.expect("a summary").attempt).await;
    job_until(&cluster, &job, "the repeated alerts", |_| accepted(&receiver).len() >= 99 + 99).await;
    covering(&cluster, &job, 150).await;
    assert_delivered(&receiver, 150);
    assert!(receiver.requests().iter().all(|request| request.headers["authorization"] == "Bearer sesame"));

    job_until(&cluster, &job, "the dead letters", |_| read(&cluster, "test/errors").len() >= REJECTED.len()).await;
    let letters: BTreeMap<u64, Value> = read(&cluster, "test/errors")
        .iter()
        .map(|letter| {
            assert_eq!(letter["error_reason"], "SINK_REJECTED");
            let row: Value = serde_json::from_str(letter["source_text"].as_str().expect("a row")).expect("JSON");
            (row["n"].as_u64().expect("a number"), row)
        })
        .collect();
    assert_eq!(letters, REJECTED.map(|n| (n, alert(n))).into());
    cluster.weir_json(&["cancel", &job]);

    a_rejected_batch_loses_only_its_bad_row(&cluster, &receiver).await;
}

async fn a_rejected_batch_loses_only_its_bad_row(cluster: &Cluster, receiver: &HttpService) {
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TEMPORARY TABLE error_log (source_text STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/batch-errors');
         CREATE TEMPORARY TABLE numbers (n INT) WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '11', 'fields.n.end' = '14');
         CREATE TEMPORARY TABLE events (n INT, m INT) WITH ('connector' = 'http-sink', 'url' = '{}/batch', 'error-handling.mode' = 'log',
           'gid.connector.http.sink.header.Content-Type' = 'application/json', 'sink.flush-buffer.timeout' = '3600000');
         INSERT INTO events SELECT n, 0 FROM numbers;",
        receiver.url()
    );
    job_in_state(cluster, &submit(cluster, &script, &["-p", "1"]), JobState::Finished).await;
    let requests =
        receiver.requests().into_iter().filter(|request| request.target == "/batch" && request.status == 200);
    let bodies: Vec<String> = requests.map(|request| request.body).collect();
    assert_eq!(bodies, [r#"[{"n":11,"m":0},{"n":12,"m":0}]"#, r#"[{"n":14,"m":0}]"#]);
    assert_eq!(read(cluster, "test/batch-errors"), [json!({"source_text": r#"{"n":13,"m":0}"#})]);
}
