//! Tests that `REPLICATE DATABASE` and the rejected rows of a JDBC sink resume from the data of a released version.
//!
//! A fixture has a killed cluster and PostgreSQL's data directory. The schema `shop` is replicated to the schema `copy`.

use serde_json::json;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};

use super::harness::{LocalCluster, Place, fixtures, forward, new_fixture, postgres};
use crate::support::capture::becomes;

const KIND: &str = "databases";
const PORT: u16 = 9433;
const ORDERS: &str = "SELECT * FROM copy.orders ORDER BY id";

#[tokio::test(flavor = "multi_thread")]
async fn replication_and_rejected_rows_survive_an_upgrade() {
    if let Some(archive) = new_fixture(KIND) {
        let server = DatabaseServer::start(Product::Postgres).expect("PostgreSQL");
        let place = Place::claim(KIND);
        let _proxy = forward(PORT, &server).await;
        postgres::shrink(&server);
        let cluster = LocalCluster::start(&place);
        record_replication(&cluster, &server);
        record_rejected_row(&cluster, &server);
        cluster.kill();
        postgres::save(&server, &place);
        return place.pack(&archive);
    }
    for archive in fixtures(KIND) {
        let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
        let place = Place::claim(KIND);
        let _proxy = forward(PORT, &server).await;
        place.unpack(&archive);
        postgres::restore(&server, &place);
        change_source_and_mark_copy(&server);
        let cluster = LocalCluster::start(&place);
        resume_replication(&cluster, &server);
        resume_rejected_row(&cluster, &server);
        cluster.stop();
    }
}

/// Leaves a job that has followed a schema change, so its plan is no longer the submitted one.
fn record_replication(cluster: &LocalCluster, server: &DatabaseServer) {
    server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.orders (id INT PRIMARY KEY, item TEXT);
         INSERT INTO shop.orders VALUES (1, 'lamp'), (2, 'desk'), (3, 'sofa');
         CREATE TABLE shop.notes (id INT PRIMARY KEY, note TEXT); INSERT INTO shop.notes VALUES (1, 'old')",
    );
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 s';
         REPLICATE DATABASE ('connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'port' = '{PORT}',
           'username' = 'postgres', 'password' = '{PASSWORD}', 'database-name' = 'postgres', 'schema-name' = 'shop',
           'tables.exclude' = 'tmp_.*', 'schema.change.behavior' = 'evolve') INTO ({})",
        sink_options("copy.{table}")
    );
    cluster.submit("replica", &script, &[]);
    await_copy(cluster, server, ORDERS, &["1|lamp", "2|desk", "3|sofa"]);
    server.sql("ALTER TABLE shop.orders ADD tax INT DEFAULT 7");
    await_copy(cluster, server, ORDERS, &["1|lamp|7", "2|desk|7", "3|sofa|7"]);
    await_copy(cluster, server, "SELECT * FROM copy.notes", &["1|old"]);
    becomes("COMPLETED", || cluster.weir_json(&["update", "replica", "--status"])["state"].take());
    cluster.weir(&["checkpoint", "replica"]);
    assert_eq!(server.sql("SELECT COUNT(*) FROM pg_replication_slots"), ["1"]);
}

/// A job without its position would either miss the changes, or copy the table again and overwrite the mark.
fn change_source_and_mark_copy(server: &DatabaseServer) {
    server.sql(
        "DELETE FROM shop.orders WHERE id = 2; UPDATE shop.orders SET tax = 8 WHERE id = 3;
         INSERT INTO shop.orders VALUES (4, 'bed', 9); UPDATE copy.orders SET item = 'mark' WHERE id = 1",
    );
}

fn resume_replication(cluster: &LocalCluster, server: &DatabaseServer) {
    await_copy(cluster, server, ORDERS, &["1|mark|7", "3|sofa|8", "4|bed|9"]);
    // The stored options exclude one of the new tables, and make the job drop the column from the copy.
    server.sql(
        "BEGIN; CREATE TABLE shop.tmp_import (id INT PRIMARY KEY); CREATE TABLE shop.items (id INT PRIMARY KEY);
         INSERT INTO shop.items VALUES (5); ALTER TABLE shop.notes DROP note, ADD stars INT DEFAULT 3; COMMIT",
    );
    await_copy(cluster, server, "SELECT * FROM copy.items; SELECT * FROM copy.notes", &["5", "1|3"]);
    server.sql("DELETE FROM shop.orders WHERE id = 3");
    await_copy(cluster, server, ORDERS, &["1|mark|7", "4|bed|9"]);
    let tables = server.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'copy' ORDER BY 1");
    assert_eq!(tables, ["items", "notes", "orders"]);
}

#[track_caller]
fn await_copy(cluster: &LocalCluster, server: &DatabaseServer, query: &str, expected: &[&str]) {
    // The query fails until the job has created its tables.
    becomes(expected, || server.try_sql(query).unwrap_or_else(|error| vec![error.to_string()]));
    becomes(json!(null), || cluster.show("replica")["out_of_sync"].take());
}

/// Leaves a row that a commit has set aside. Its dead letter belongs to the next checkpoint, which the job does not take.
fn record_rejected_row(cluster: &LocalCluster, server: &DatabaseServer) {
    server.sql("CREATE TABLE positive (id INT PRIMARY KEY CHECK (id > 0))");
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TABLE numbers (id INT) WITH ('connector' = 'stream-store', 'stream' = 'test/numbers', 'format' = 'csv');
         CREATE TABLE error_log (error_reason STRING, source_text STRING)
           WITH ('connector' = 'stream-store', 'stream' = 'test/errors', 'sink.delivery-guarantee' = 'exactly-once');
         CREATE TABLE positive (id INT PRIMARY KEY NOT ENFORCED)
           WITH ({}, 'sink.delivery-guarantee' = 'exactly-once', 'error-handling.mode' = 'log');
         INSERT INTO positive SELECT id FROM numbers",
        sink_options("positive")
    );
    cluster.append("test/numbers", "1\n-1\n", &["--raw", "--create", "1"]);
    cluster.submit("rejections", &script, &[]);
    cluster.cover("rejections", 2);
    becomes(["1"], || server.sql("SELECT id FROM positive"));
    let table = server.sql("SELECT tablename FROM pg_tables WHERE tablename LIKE 'weir_rejected%'").concat();
    assert_eq!(server.sql(&format!("SELECT COUNT(*) FROM {table}")), ["1"]);
    assert_eq!(cluster.weir(&["stream", "read", "test/errors"]), "");
}

fn resume_rejected_row(cluster: &LocalCluster, server: &DatabaseServer) {
    cluster.append("test/numbers", "2\n-2\n", &["--raw"]);
    cluster.cover("rejections", 4);
    cluster.weir(&["stop", "rejections"]);
    assert_eq!(server.sql("SELECT id FROM positive ORDER BY id"), ["1", "2"]);
    let letter = |id| json!({"error_reason": "SINK_REJECTED", "source_text": format!(r#"{{"id":{id}}}"#)});
    assert_eq!(cluster.read("test/errors"), [-1, -2].map(letter));
}

fn sink_options(table: &str) -> String {
    format!(
        "'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:{PORT}/postgres', 'table-name' = '{table}',
         'username' = 'postgres', 'password' = '{PASSWORD}'"
    )
}
