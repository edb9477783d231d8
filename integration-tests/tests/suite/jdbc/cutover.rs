//! Tests `weir cutover`: afterwards, the target must accept and reject the application's inserts as the source does.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};

use super::Site;
use super::databases::statement;
use crate::support::capture::{becomes, sink_options};
use crate::support::submit;

const POSTGRES_SHOP: &str = r#"
    CREATE SCHEMA shop; CREATE SEQUENCE shop.invoices START 70; SELECT nextval('shop.invoices');
    CREATE TABLE shop.users (id SERIAL PRIMARY KEY, email VARCHAR(256) CONSTRAINT "One address" UNIQUE, bio TEXT,
        loud TEXT GENERATED ALWAYS AS (upper(email)) STORED);
    CREATE TABLE shop.orders (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, owner INT);
    CREATE INDEX by_owner ON shop.orders (owner); CREATE INDEX by_bio ON shop.users (bio);
    CREATE INDEX lowered ON shop.users (lower(email)) WHERE bio IS NULL;"#;

const MARIADB_SHOP: &str = "
    CREATE SCHEMA shop;
    CREATE TABLE shop.users (id INT AUTO_INCREMENT PRIMARY KEY, email VARCHAR(40) UNIQUE, bio TEXT, KEY other (bio(20)));
    CREATE TABLE shop.orders (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, owner INT, KEY other (owner));
    CREATE FULLTEXT INDEX lowered ON shop.users (email);";

fn an_application_moves_to_its_target(from: Product, to: Product) {
    let Some((server, target)) = DatabaseServer::start(from).zip(DatabaseServer::start(to)) else { return };
    let site = &Site { cluster: Cluster::start(1, 2), server, product: from };
    site.server.sql(site.either(POSTGRES_SHOP, MARIADB_SHOP));
    site.server.sql(
        "INSERT INTO shop.users (email) VALUES ('a'); INSERT INTO shop.users (email) VALUES ('b');
         INSERT INTO shop.orders (owner) VALUES (1); DELETE FROM shop.users WHERE email = 'b'",
    );
    let job = &submit(&site.cluster, &statement(site, "", &format!("({})", sink_options(&target, "{table}"))), &[]);
    let await_rows = |rows: [&str; 2]| {
        becomes(rows, || target.try_sql("SELECT COUNT(*) FROM users; SELECT COUNT(*) FROM orders").unwrap_or_default());
    };
    await_rows(["1", "1"]);
    let objects = |flags: &[&str], outcome: &str| {
        let reply = site.cluster.weir_json(&[&["cutover", job], flags].concat());
        let steps = reply["steps"].as_array().expect("steps").iter().filter(|step| step["outcome"] == outcome);
        steps.map(|step| step["object"].clone()).collect::<Vec<Value>>()
    };
    target.sql("UPDATE orders SET owner = 2");
    let rejection = site.cluster.weir(&["cutover", job]).stderr;
    assert!(rejection.contains("differ from their targets: shop.orders"), "{rejection}");
    target.sql("UPDATE orders SET owner = 1");
    let is_native = (from, to) == (Product::Postgres, Product::Postgres);
    let planned = objects(&["--plan"], "planned");
    assert_eq!(planned.len(), if is_native { 8 } else { 5 }, "{planned:?}");
    assert_eq!(objects(&[], "copied"), planned);
    assert_eq!(objects(&["--plan"], "planned"), Vec::<Value>::new());
    assert_eq!(objects(&[], "skipped").contains(&"index lowered of table shop.users".into()), !is_native);

    // The job continues, and a second cutover only advances a sequence.
    site.server.sql("INSERT INTO shop.orders (owner) VALUES (2); DELETE FROM shop.orders WHERE owner = 2");
    site.server.sql("UPDATE shop.orders SET owner = 7");
    becomes(["7"], || target.sql("SELECT owner FROM orders"));
    site.cluster.weir_json(&["cancel", job]);
    assert!(objects(&[], "copied").iter().all(|object| object == "sequence of column id of table shop.orders"));
    target.sql("INSERT INTO users (email) VALUES ('c'); INSERT INTO orders (owner) VALUES (3)");
    assert_eq!(target.sql("SELECT MAX(id) FROM users; SELECT MAX(id) FROM orders"), ["3", "3"]);
    assert!(target.try_sql("INSERT INTO users (email) VALUES ('a')").is_err());
    assert_eq!(objects(&["--skip-comparison"], "copied"), Vec::<Value>::new(), "no sequence goes back");
    if is_native {
        target.sql(r#"INSERT INTO users (email) VALUES ('a') ON CONFLICT ON CONSTRAINT "One address" DO NOTHING"#);
        assert_eq!(target.sql("SELECT nextval('invoices')"), ["71"]);
        assert_eq!(
            target
                .sql("SELECT MAX(loud), pg_get_serial_sequence('users', 'id') IS NOT NULL FROM users")
                .concat()
                .replace('\t', "|"),
            "C|t"
        );
    }
}

#[test]
fn an_application_moves_from_postgres_to_postgres() {
    an_application_moves_to_its_target(Product::Postgres, Product::Postgres);
}

#[test]
fn an_application_moves_from_postgres_to_mariadb() {
    an_application_moves_to_its_target(Product::Postgres, Product::MariaDb);
}

#[test]
fn an_application_moves_from_mariadb_to_postgres() {
    an_application_moves_to_its_target(Product::MariaDb, Product::Postgres);
}
