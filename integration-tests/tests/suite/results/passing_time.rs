//! Tests results that depend on the clock: the state TTL, temporal filters and quiet sources.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;

use crate::support::capture::becomes;
use crate::support::{append, has_read, manifest_of, read, submit};

const TABLES: &str = "
    CREATE TABLE a (sensor INT, ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts)
      WITH ('connector' = 'stream-store', 'stream' = 'test/a');
    CREATE TABLE b WITH ('stream' = 'test/b') LIKE a;
    CREATE TABLE found (sensor INT) WITH ('connector' = 'stream-store', 'stream' = 'test/found');";
const PAIRS: &str = "INSERT INTO found SELECT a.sensor FROM a JOIN b ON a.sensor = b.sensor;";
const DAY: Duration = Duration::from_hours(24);

fn sensors(numbers: &[u64]) -> Vec<Value> {
    numbers.iter().map(|number| json!({"sensor": number})).collect()
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as u64
}

/// Starts a job that joins `a` with `b`, and has read the sensors 0 to 999 from `a`.
async fn start_join(ttl: &str, settings: &[&str]) -> (Cluster, String) {
    let mut cluster = Cluster::start(0, 0);
    cluster.advance_ttl_clock(Duration::ZERO);
    cluster.add_task_manager_with("tm-1", 1, settings);
    append(&cluster, "test/a", &sensors(&Vec::from_iter(0..1000)));
    append(&cluster, "test/b", &sensors(&[0]));
    let job = submit(&cluster, &format!("SET 'table.exec.state.ttl' = '{ttl}'; {TABLES} {PAIRS}"), &[]);
    has_read(&cluster, &job, 1001).await;
    cluster.weir_json(&["checkpoint", &job]);
    (cluster, job)
}

fn found(cluster: &Cluster) -> Vec<Value> {
    let mut rows = read(cluster, "test/found");
    rows.sort_by_key(|row| row["sensor"].as_u64());
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn state_ages_only_while_its_job_runs() {
    let (mut cluster, job) = start_join("1 d", &[]).await;
    cluster.kill("tm-1");
    append(&cluster, "test/b", &sensors(&[1]));
    cluster.advance_ttl_clock(2 * DAY);
    cluster.restart("tm-1");
    becomes(sensors(&[0, 1]), || found(&cluster));
    cluster.advance_ttl_clock(2 * DAY);
    cluster.weir_json(&["checkpoint", &job]);
    becomes(true, || cluster.weir(&["job", "show", &job]).stdout.contains("The TTL has removed 1002 rows"));
}

#[tokio::test(flavor = "multi_thread")]
async fn state_does_not_age_while_its_input_hangs_or_is_unavailable() {
    let (mut cluster, job) = start_join("1 min", &["log.level=info,weir_dataflow=debug"]).await;
    let path = cluster.path("log/tm-1.log");
    let log = || std::fs::read_to_string(&path).expect("a log");
    let pauses = || log().matches("TTL paused").count();
    let before = pauses();
    cluster.freeze("store");
    becomes(true, || pauses() > before);
    let text = log();
    let (until_paused, _) = text.match_indices("TTL paused").nth(before).unwrap();
    assert!(!text[..until_paused].contains("lost the connection to the store"), "{text}");
    cluster.kill("store");
    // Each of the three subtasks is paused once per second.
    becomes(true, || pauses() >= before + 12);
    cluster.restart("store");
    let manifest = std::fs::read_to_string(manifest_of(&cluster.weir_json(&["savepoint", &job]))).unwrap();
    let digits = manifest
        .split_once("\"time_ms\":")
        .unwrap()
        .1
        .trim_start()
        .split(|next: char| !next.is_ascii_digit())
        .next()
        .unwrap();
    assert!(digits.parse::<u64>().unwrap() + 2_000 < now_ms(), "{manifest}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_ttl_revives_no_spilled_row() {
    let (cluster, job) = start_join("1 d", &["state.memory=16KiB"]).await;
    cluster.advance_ttl_clock(DAY * 3 / 2);
    let savepoint = cluster.weir_json(&["stop", &job]);
    append(&cluster, "test/a", &sensors(&[1000]));
    append(&cluster, "test/b", &sensors(&[1, 1000]));
    let job = submit(&cluster, &format!("{TABLES} {PAIRS}"), &["-s", savepoint["id"].as_str().unwrap()]);
    has_read(&cluster, &job, 3).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(found(&cluster), sensors(&[0, 1000]));
}

/// A job that joins the orders 1 to 4 with their customer. An update has added a TTL, and all rows have expired.
struct ExpiredOrders {
    cluster: Cluster,
    job: String,
}

impl ExpiredOrders {
    /// The script of the job's first version.
    const SCRIPT: &str = "CREATE TABLE orders (id INT PRIMARY KEY NOT ENFORCED, customer INT)
          WITH ('connector' = 'stream-store', 'stream' = 'test/orders', 'format' = 'debezium-json');
        CREATE TABLE customers (id INT PRIMARY KEY NOT ENFORCED, tier INT)
          WITH ('connector' = 'stream-store', 'stream' = 'test/customers', 'format' = 'debezium-json');
        CREATE MATERIALIZED TABLE joined (PRIMARY KEY (id) NOT ENFORCED)
          AS SELECT o.id, o.customer, c.tier FROM orders o JOIN customers c ON o.customer = c.id;";

    fn start(second_version: &str, flags: &[&str]) -> Self {
        let mut cluster = Cluster::start(0, 0);
        cluster.advance_ttl_clock(Duration::ZERO);
        cluster.add_task_manager_with("tm-1", 2, &[]);
        append_change(&cluster, "test/customers", &json!({"op": "c", "after": {"id": 7, "tier": 0}}));
        for id in 1..=4 {
            append_change(&cluster, "test/orders", &json!({"op": "c", "after": {"id": id, "customer": 7}}));
        }
        let job = submit(&cluster, Self::SCRIPT, &[]);
        let orders = Self { cluster, job };
        becomes("id\n1\n2\n3\n4\n", || orders.select("id"));
        orders.update(&format!("SET 'table.exec.state.ttl' = '1 d'; {second_version}"), flags);
        let Self { cluster, job } = &orders;
        cluster.advance_ttl_clock(2 * DAY);
        cluster.weir_json(&["checkpoint", job]);
        becomes(true, || cluster.weir(&["job", "show", job]).stdout.contains("The TTL has removed 5 rows"));
        orders
    }

    fn update(&self, script: &str, flags: &[&str]) {
        let file = self.cluster.write("edited.sql", script);
        self.cluster.weir_json(&[&["update", &self.job, &file], flags].concat());
    }

    fn delete(&self, id: u64) {
        append_change(&self.cluster, "test/orders", &json!({"op": "d", "before": {"id": id, "customer": 7}}));
    }

    fn select(&self, columns: &str) -> String {
        let query = format!("SELECT {columns} FROM joined ORDER BY id");
        self.cluster.weir(&["sql", "--format", "csv", "-e", &query]).stdout
    }
}

fn append_change(cluster: &Cluster, stream: &str, event: &Value) {
    let file = cluster.write("event.jsonl", &format!("{event}\n"));
    cluster.weir_json(&["stream", "append", stream, &file, "--create", "1"]);
}

#[test]
fn an_expired_row_is_deleted_after_its_ttl_has_been_removed() {
    let script = ExpiredOrders::SCRIPT;
    let mut orders = ExpiredOrders::start(script, &[]);
    orders.cluster.weir_json(&["update", &orders.job, "--rollback"]);
    orders.delete(1);
    becomes("id\n2\n3\n4\n", || orders.select("id"));
    // The later plans descend from one that has no TTL.
    let savepoint = orders.cluster.weir_json(&["stop", &orders.job]);
    orders.job = submit(&orders.cluster, script, &["-s", savepoint["id"].as_str().unwrap()]);
    orders.delete(2);
    becomes("id\n3\n4\n", || orders.select("id"));
    orders.update(&format!("SET 'execution.checkpointing.interval' = '500 ms'; {script}"), &[]);
    orders.delete(3);
    becomes("id\n4\n", || orders.select("id"));
}

#[test]
fn the_previous_script_reverts_a_ttl_and_an_edit_that_a_rollback_cannot() {
    let edited = ExpiredOrders::SCRIPT.replace("c.tier FROM", "c.tier + 1 AS tier FROM");
    let orders = ExpiredOrders::start(&edited, &["--from-now"]);
    becomes("id,tier\n1,1\n2,1\n3,1\n4,1\n", || orders.select("id, tier"));
    let rejected = orders.cluster.weir(&["update", &orders.job, "--rollback"]).stderr;
    assert!(rejected.contains("Pass the previous script to `weir update`"), "{rejected}");
    orders.update(ExpiredOrders::SCRIPT, &[]);
    orders.delete(1);
    becomes("id,tier\n2,0\n3,0\n4,0\n", || orders.select("id, tier"));
}

#[test]
fn temporal_filters_agree_in_every_checkpoint() {
    let cluster = Cluster::start(2, 1);
    append(&cluster, "test/a", &[json!({"sensor": 0, "ms": 0})]);
    let script = format!(
        "{TABLES} CREATE MATERIALIZED TABLE past AS SELECT COUNT(*) AS n FROM a x JOIN a y ON x.sensor = y.sensor AND GREATEST(x.ts, y.ts) <= NOW();
        CREATE MATERIALIZED TABLE future AS SELECT COUNT(*) AS n FROM a WHERE ts > NOW();
        CREATE MATERIALIZED TABLE total AS SELECT COUNT(*) AS n FROM a;"
    );
    submit(&cluster, &script, &["-p", "2"]);
    append(&cluster, "test/a", &Vec::from_iter((1..400).map(|row| json!({"sensor": row, "ms": now_ms() + 10 * row}))));
    becomes("0,400", || {
        // A count over no rows has no row.
        let query =
            "SELECT t.n - p.n - COALESCE(f.n, 0), p.n FROM total t CROSS JOIN past p LEFT JOIN future f ON TRUE";
        let ran = cluster.weir(&["sql", "--format", "csv", "-e", query]);
        let row = ran.stdout.lines().nth(1).unwrap_or("0,").to_owned();
        assert!(row.starts_with("0,"), "{row}");
        row
    });
}

#[test]
fn a_row_that_failed_a_condition_on_arrival_is_not_retracted_later() {
    let cluster = Cluster::start(1, 1);
    let due_ms = now_ms() + 5_000;
    append(&cluster, "test/a", &[json!({"sensor": 20, "ms": 0}), json!({"sensor": 500, "ms": due_ms})]);
    let script = format!(
        "{TABLES} CREATE MATERIALIZED TABLE overdue AS SELECT SUM(sensor) AS total
        FROM (SELECT sensor, MAX(ts) AS due FROM a GROUP BY sensor) WHERE COALESCE(due, NOW()) < NOW();
        CREATE MATERIALIZED TABLE aged AS SELECT SUM(sensor) AS total FROM (
          SELECT sensor, MAX(UNIX_TIMESTAMP() - due_ms / 1000) AS age
          FROM (SELECT sensor, MAX(ms) AS due_ms FROM a GROUP BY sensor) GROUP BY sensor) WHERE age > 0;"
    );
    submit(&cluster, &script, &[]);
    let query = "SELECT total FROM overdue UNION ALL SELECT total FROM aged";
    let total = || cluster.weir(&["sql", "--format", "csv", "-e", query]).stdout;
    becomes(true, || now_ms() > due_ms + 1_000 && total().ends_with("20\n"));
    append(&cluster, "test/a", &[json!({"sensor": 500, "ms": 2 * due_ms}), json!({"sensor": 1, "ms": 0})]);
    becomes("total\n21\n21\n", total);
}

#[test]
fn the_last_window_of_a_quiet_stream_or_directory_closes() {
    let cluster = Cluster::start(1, 4);
    append(&cluster, "test/found", &sensors(&[0]));
    append(&cluster, "test/a", &[json!({"sensor": 1, "ms": now_ms()})]);
    std::fs::create_dir(cluster.path("in")).unwrap();
    cluster.write("in/1.json", &format!("{}\n", json!({"sensor": 2, "ms": now_ms()})));
    let directory = format!(
        "'filesystem', 'path' = '{}', 'format' = 'json', 'source.monitor-interval' = '200 ms'",
        cluster.path("in")
    );
    for connector in ["'stream-store', 'stream' = 'test/a'", &directory] {
        let script = format!(
            "{TABLES} CREATE TABLE quiet WITH ('connector' = {connector}, 'scan.watermark.max-lag' = '1 s') LIKE a (EXCLUDING OPTIONS);
            INSERT INTO found SELECT MAX(sensor) FROM quiet GROUP BY TUMBLE(ts, INTERVAL '1' SECOND);"
        );
        submit(&cluster, &script, &["-p", "2"]);
    }
    becomes(sensors(&[0, 1, 2]), || found(&cluster));
}
