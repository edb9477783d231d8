//! Tests the records of a database that is replicated with `sink.debezium-events`.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};
use weir_testkit::kafka::{Kafka, Listener};

use super::Site;
use super::databases::statement;
use crate::support::capture::becomes;
use crate::support::submit;

fn a_change_is_one_keyed_event(product: Product) {
    let Some((kafka, server)) = Kafka::shared().zip(DatabaseServer::start(product)) else { return };
    let site = &Site { cluster: Cluster::start(1, 2), server, product };
    site.server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.a (code INT PRIMARY KEY); CREATE TABLE shop.t (id INT PRIMARY KEY, v INT);
         INSERT INTO shop.t VALUES (1, 10)",
    );
    let topic = format!(
        "'connector' = 'kafka', 'properties.bootstrap.servers' = '{}', 'topic' = 'events-{}.{{table}}'",
        kafka.bootstrap(Listener::Plaintext),
        site.server.port()
    );
    let target = format!("({topic}, 'value.format' = 'debezium-json', 'sink.debezium-events' = 'true')");
    submit(&site.cluster, &statement(site, "", &target), &[]);
    let read = |columns: &str, options: &str| {
        let script = format!(
            "CREATE TEMPORARY TABLE r ({columns}) WITH ({}, 'scan.startup.mode' = 'earliest-offset',
                 'scan.bounded.mode' = 'latest-offset', {options}); SELECT * FROM r",
            topic.replace("{table}", "t")
        );
        site.cluster.weir(&["sql", "--format", "json", "-e", &script]).stdout
    };
    let records = || {
        let raw =
            "'key.format' = 'raw', 'key.fields' = 'k', 'value.format' = 'raw', 'value.fields-include' = 'EXCEPT_KEY'";
        let record = |line: &str| {
            let row: Value = serde_json::from_str(line).expect("a row");
            let [key, mut value] =
                ["k", "v"].map(|name| row[name].as_str().map_or(Value::Null, |text| text.parse().expect("JSON")));
            assert!(value.as_object_mut().is_none_or(|event| event.remove("ts_ms").is_some_and(|time| time.is_u64())));
            (key, value)
        };
        read("k STRING, v STRING", raw).lines().map(record).collect::<Vec<_>>()
    };
    let source = site.either(
        json!({"connector": "postgresql", "db": "postgres", "schema": "shop", "table": "t"}),
        json!({"connector": "mysql", "db": "shop", "table": "t"}),
    );
    let row = |id: u32, v: u32| json!({"id": id, "v": v});
    let event = |id: u32, op: &str, before: Value, after: Value| {
        (json!({"id": id}), json!({"before": before, "after": after, "source": source, "op": op}))
    };
    let mut expected = vec![event(1, "c", Value::Null, row(1, 10))];
    becomes(expected.clone(), records);
    // The changes of one transaction arrive in one batch, and must not be merged.
    site.server.sql(&format!(
        "BEGIN; {} DELETE FROM shop.t; INSERT INTO shop.t VALUES (1, 7); DELETE FROM shop.t; COMMIT",
        "UPDATE shop.t SET v = v + 1;".repeat(20)
    ));
    expected.extend((10..30).map(|v| event(1, "u", row(1, v), row(1, v + 1))));
    expected.push(event(1, "d", row(1, 30), Value::Null));
    expected.extend([event(1, "c", Value::Null, row(1, 7)), event(1, "d", row(1, 7), Value::Null)]);
    becomes(expected, records);
    // Only this connector shows the tombstone, by deleting the key.
    let latest = format!(
        "CREATE TEMPORARY TABLE r (id INT PRIMARY KEY NOT ENFORCED, op STRING) WITH ({}, 'key.format' = 'json',
             'value.format' = 'json', 'value.fields-include' = 'EXCEPT_KEY', 'scan.bounded.mode' = 'latest-offset');
         SELECT op FROM r",
        topic.replace("{table}", "t").replace("'kafka'", "'upsert-kafka'")
    );
    becomes(Vec::<String>::new(), || site.query(&latest));
}

#[test]
fn a_change_in_postgres_is_one_keyed_event() {
    a_change_is_one_keyed_event(Product::Postgres);
}

#[test]
fn a_change_in_mariadb_is_one_keyed_event() {
    a_change_is_one_keyed_event(Product::MariaDb);
}
