//! Tests `weir cutover`: afterwards, the target must accept and reject the application's inserts as the source does.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};

use super::Site;
use super::databases::{await_equal, copy_in, statement};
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
    // PostgreSQL has no counterpart of MariaDB's collation, which ignores letter case.
    let consent = site.either(&[][..], &["--allow-differences"][..]);
    let objects = |flags: &[&str], outcome: &str| {
        let reply = site.cluster.weir_json(&[&["cutover", job], flags, consent].concat());
        let steps = reply["steps"].as_array().expect("steps").iter().filter(|step| step["outcome"] == outcome);
        steps.map(|step| step["object"].clone()).collect::<Vec<Value>>()
    };
    target.sql("UPDATE orders SET owner = 2");
    let rejection = site.cluster.weir(&["cutover", job]).stderr;
    assert!(rejection.contains("differ from their targets: shop.orders"), "{rejection}");
    target.sql("UPDATE orders SET owner = 1");
    if from == Product::MariaDb {
        let ran = site.cluster.weir(&["cutover", job, "--plan"]);
        assert!(ran.code != 0 && ran.stdout.contains("the source compares column email as "), "{}", ran.stdout);
    }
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

/// Replicates `shop` into `copy`, whose table `t` then has one row.
fn replicated(site: &Site, definitions: &str) -> String {
    site.server.sql(&format!("CREATE SCHEMA shop; {definitions}"));
    let job = submit(&site.cluster, &statement(site, "", &copy_in(&site.server)), &[]);
    await_equal(site, &job, "SELECT id FROM #.t");
    job
}

#[test]
fn postgres_collations_and_exclusion_constraints_are_copied() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let job = &replicated(
        site,
        "CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
         CREATE TABLE shop.t (id INT PRIMARY KEY, code INT NOT NULL UNIQUE, email TEXT COLLATE caseless UNIQUE, stay INT4RANGE,
             EXCLUDE USING gist (stay WITH &&));
         ALTER TABLE shop.t REPLICA IDENTITY USING INDEX t_code_key; INSERT INTO shop.t VALUES (1, 1, 'a', '[1,5)')",
    );
    // A table that was set aside has the name of a constraint.
    site.server.sql("CREATE TABLE copy.old (email TEXT CONSTRAINT t_email_key UNIQUE)");
    site.cluster.weir_json(&["cutover", job]);
    assert_eq!(site.cluster.weir_json(&["cutover", job, "--plan"])["steps"], serde_json::json!([]));
    for row in ["1, 2, 'b', NULL", "2, 1, 'b', NULL", "2, 2, 'A', NULL", "2, 2, 'b', '[4,6)'"] {
        assert!(site.server.try_sql(&format!("INSERT INTO copy.t VALUES ({row})")).is_err(), "{row}");
    }
    site.server.sql("INSERT INTO copy.t VALUES (2, 2, 'b', '[5,6)')");
}

#[test]
fn mariadb_collations_are_copied() {
    let Some(site) = &Site::start(Product::MariaDb) else { return };
    let job = &replicated(
        site,
        "CREATE TABLE shop.t (id VARCHAR(9) PRIMARY KEY, email VARCHAR(9) UNIQUE, size INT AS (LENGTH(email)) STORED);
         INSERT INTO shop.t (id, email) VALUES ('k', 'a')",
    );
    let ran = site.cluster.weir(&["cutover", job]);
    assert!(ran.code == 0 && ran.stdout.contains("generated column size of table shop.t: skipped"), "{}", ran.stdout);
    for row in ["'K', 'b', 1", "'l', 'A', 1"] {
        assert!(site.server.try_sql(&format!("INSERT INTO copy.t VALUES ({row})")).is_err(), "{row}");
    }
    site.server.sql("INSERT INTO copy.t VALUES ('l', 'b', 1)");
}
