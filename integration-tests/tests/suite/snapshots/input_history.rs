//! Tests the reports on input that external servers retain for snapshots, and the life cycle of replication slots.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::kafka::Topics;
use weir_kafka_client::NewTopic;
use weir_testkit::database::{DatabaseServer, Product};

use crate::support::capture::{FREQUENT_CHECKS, becomes, sink_options, source_options};
use crate::support::jobmanagers::asked;
use crate::support::{has_read, submit};

const OBJECTS: &str = "SELECT slot_name FROM pg_replication_slots; SELECT pubname FROM pg_publication";

/// A cluster, and a database in which jobs copy table `items` to table `copies`.
struct Site {
    cluster: Cluster,
    server: DatabaseServer,
    script: String,
}

impl Site {
    fn start(product: Product) -> Option<Self> {
        let server = DatabaseServer::start(product)?;
        server.sql("CREATE TABLE items (id INT PRIMARY KEY); CREATE TABLE copies (id INT PRIMARY KEY)");
        let connector = if product == Product::Postgres {
            server.sql("ALTER TABLE items REPLICA IDENTITY FULL");
            "'postgres-cdc', 'slot.name' = 'shop'"
        } else {
            "'mysql-cdc'"
        };
        let script = format!(
            "SET 'execution.checkpointing.interval' = '500ms';
             CREATE TABLE items (id INT, PRIMARY KEY (id) NOT ENFORCED) WITH ('connector' = {connector}, {});
             CREATE TABLE copies (id INT, PRIMARY KEY (id) NOT ENFORCED) WITH ({});
             INSERT INTO copies SELECT * FROM items;",
            source_options(&server, server.port(), "items"),
            sink_options(&server, "copies")
        );
        Some(Self { cluster: Cluster::start_with(1, 2, &[FREQUENT_CHECKS]), server, script })
    }

    /// Inserts a row, and waits until the running job has copied the whole table.
    fn insert(&self, id: u32) {
        let items = self.server.sql(&format!("INSERT INTO items VALUES ({id}); SELECT id FROM items ORDER BY id"));
        becomes(items, || self.server.sql("SELECT id FROM copies ORDER BY id"));
    }

    fn confirmed(&self) -> u64 {
        self.server.sql("SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots")[0].parse().expect("an LSN")
    }

    fn slots(&self) -> Value {
        asked(&self.cluster, &["snapshots", "slots"])
    }
}

/// Runs `weir savepoint` or `weir stop`, and returns the id and the source offset of the savepoint.
fn take(cluster: &Cluster, command: &str, job: &str) -> (String, u64) {
    let savepoint = asked(cluster, &[command, job]);
    (
        savepoint["id"].as_str().expect("an id").to_owned(),
        savepoint["sources"][0]["offset"].as_u64().expect("an offset"),
    )
}

fn show(cluster: &Cluster, savepoint: &str) -> Value {
    asked(cluster, &["snapshots", "show", savepoint])
}

/// Asserts that verification, the list, the restore plan and the restore all report a loss.
fn assert_lost(cluster: &Cluster, script: &str, savepoint: &str, reason: &str) {
    let file = cluster.write("restore.sql", script);
    becomes(10, || cluster.weir(&["snapshots", "verify", savepoint]).code);
    let listed = cluster.weir(&["snapshots", "list", "--state", "input-lost"]).stdout;
    assert!(listed.contains(savepoint) && listed.contains(reason), "{listed}");
    for mode in ["--plan", "-d"] {
        let ran = cluster.weir(&["run", mode, "-s", savepoint, &file]);
        assert!(ran.stderr.contains("OFFSET_TRUNCATED") && ran.stderr.contains(reason), "{ran:?}");
    }
}

#[test]
fn a_slot_follows_the_oldest_snapshot_and_is_dropped_after_the_last() {
    let Some(mut site) = Site::start(Product::Postgres) else { return };
    let job = submit(&site.cluster, &site.script, &[]);
    site.insert(1);
    let (first, first_offset) = take(&site.cluster, "savepoint", &job);
    site.insert(2);
    becomes(first_offset, || site.confirmed());
    let (second, second_offset) = take(&site.cluster, "stop", &job);
    becomes(json!([first, second]), || site.slots()[0]["snapshots"].clone());
    becomes(true, || {
        show(&site.cluster, &first)["inputs"][0]["wal_bytes"].as_u64() >= Some(second_offset - first_offset)
    });

    // The older savepoint still gets every change that followed it.
    site.server.sql("DELETE FROM copies WHERE id = 2");
    let job = submit(&site.cluster, &site.script, &["-s", &first]);
    site.insert(3);
    asked(&site.cluster, &["checkpoint", &job]);
    asked(&site.cluster, &["snapshots", "pin", &second]);
    asked(&site.cluster, &["quota", "set", "cluster", "--wal-bytes", "1"]);
    becomes("UNRESTORABLE", || show(&site.cluster, &first)["state"].clone());
    assert_eq!(site.cluster.weir(&["snapshots", "verify", &first]).code, 10);
    becomes(second_offset, || site.confirmed());
    assert_eq!(show(&site.cluster, &second)["state"], "COMPLETED");
    asked(&site.cluster, &["quota", "set", "cluster", "--remove"]);

    // The slot also advances while only other tables change.
    asked(&site.cluster, &["snapshots", "delete", "--force", &second]);
    let end: u64 =
        site.server.sql("CREATE TABLE other (id INT); SELECT pg_current_wal_lsn() - '0/0'")[0].parse().unwrap();
    becomes(true, || site.confirmed() >= end);
    site.insert(4);
    let (last, last_offset) = take(&site.cluster, "stop", &job);
    becomes(last_offset, || site.confirmed());

    // The next leader finishes a cleanup that an outage has prevented.
    site.server.kill();
    becomes("UNKNOWN", || show(&site.cluster, &last)["inputs"][0]["state"].clone());
    assert_eq!(show(&site.cluster, &last)["state"], "COMPLETED");
    asked(&site.cluster, &["snapshots", "delete", "--force", &last]);
    site.cluster.kill("jobmanager");
    site.server.restart();
    assert_eq!(site.server.sql(OBJECTS), ["shop", "weir_shop"]);
    site.cluster.restart("jobmanager");
    becomes(json!([]), || site.slots());
    assert_eq!(site.server.sql(OBJECTS), [""; 0]);
}

#[test]
fn a_slot_of_the_user_is_kept_and_its_loss_is_reported() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    let Site { cluster, server, script } = &site;
    server.sql("CREATE PUBLICATION weir_shop FOR TABLE items WITH (publish_via_partition_root)");
    server.sql("SELECT pg_create_logical_replication_slot('shop', 'pgoutput')");
    let job = submit(cluster, script, &[]);
    site.insert(1);
    asked(cluster, &["cancel", &job]);
    becomes(json!([]), || site.slots());
    assert_eq!(server.sql(OBJECTS), ["shop", "weir_shop"]);

    becomes(["f"], || server.sql("SELECT active FROM pg_replication_slots"));
    let job = submit(cluster, script, &[]);
    site.insert(2);
    let (savepoint, _) = take(cluster, "stop", &job);
    assert_eq!(site.slots()[0]["owned"], false);
    server.sql("ALTER SYSTEM SET idle_replication_slot_timeout = '2h'; SELECT pg_reload_conf()");
    becomes("EXPIRING", || show(cluster, &savepoint)["inputs"][0]["state"].clone());

    server.sql("INSERT INTO items VALUES (3)");
    becomes(true, || server.try_sql("SELECT pg_replication_slot_advance('shop', pg_current_wal_lsn())").is_ok());
    assert_lost(cluster, script, &savepoint, "has moved to");
    server.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0; SELECT pg_reload_conf()");
    becomes(["lost"], || {
        server.sql("UPDATE items SET id = id; SELECT pg_switch_wal(); CHECKPOINT");
        server.sql("SELECT wal_status FROM pg_replication_slots")
    });
    assert_lost(cluster, script, &savepoint, "has invalidated");
    server.sql("SELECT pg_drop_replication_slot('shop')");
    assert_lost(cluster, script, &savepoint, "does not exist");
    assert_eq!(server.sql(OBJECTS), ["weir_shop"]);
}

#[tokio::test]
async fn kafka_retention_is_announced_and_expired_offsets_are_reported() {
    let Some(topics) = Topics::start(&[]).await else { return };
    let topic = NewTopic { settings: &[("retention.ms", "7200000")], ..NewTopic::new("in", 1) };
    topics.client.create_topic(&topic).await.unwrap();
    let cluster = Cluster::start_with(1, 1, &[FREQUENT_CHECKS]);
    let script = format!(
        "CREATE TABLE items (id INT)
         WITH ({}, 'topic' = 'in', 'format' = 'json', 'scan.startup.mode' = 'earliest-offset');
         CREATE TABLE copies (id INT) WITH ('connector' = 'blackhole');
         INSERT INTO copies SELECT * FROM items;",
        topics.connector()
    );
    topics.append("in", None, &[json!({"id": 1})]).await;
    let job = submit(&cluster, &script, &[]);
    has_read(&cluster, &job, 1).await;
    let (savepoint, _) = take(&cluster, "stop", &job);
    let input = || asked(&cluster, &["snapshots", "verify", &savepoint])["inputs"][0].clone();
    becomes("AVAILABLE", || input()["state"].clone());

    topics.append("in", None, &[json!({"id": 2}), json!({"id": 3})]).await;
    let taken_at = show(&cluster, &savepoint)["triggered_at_ms"].as_u64().unwrap();
    becomes(true, || input()["expires_at_ms"].as_u64() >= Some(taken_at + 7_200_000 - 7_200_000 / 256));
    let file = cluster.write("restore.sql", &script);
    becomes(true, || {
        cluster.weir(&["run", "--plan", "-s", &savepoint, &file]).stdout.contains("may delete the input after")
    });

    let offsets = json!({"version": 1, "partitions": [{"topic": "in", "partition": 0, "offset": 3}]});
    let offsets = cluster.write("offsets.json", &offsets.to_string());
    let mut delete = topics.kafka.tool("org.apache.kafka.tools.DeleteRecordsCommand");
    delete.args(["--bootstrap-server", &topics.brokers, "--offset-json-file", &offsets]);
    assert!(delete.status().unwrap().success());
    assert_lost(&cluster, &script, &savepoint, "2 records are gone");
}

#[test]
fn a_purged_binlog_is_reported() {
    let Some(site) = Site::start(Product::MySql8) else { return };
    let job = submit(&site.cluster, &site.script, &[]);
    site.insert(1);
    let (savepoint, _) = take(&site.cluster, "stop", &job);
    site.server.sql("INSERT INTO items VALUES (2); FLUSH BINARY LOGS");
    becomes(1, || site.server.sql("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY; SHOW BINARY LOGS").len());
    assert_lost(&site.cluster, &site.script, &savepoint, "purged");
}
