//! Tests that a replicated table which fails is parked while the others continue, and that it returns with equal rows.

use std::process::Stdio;

use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};

use super::databases::{await_equal, copy_in, create_shop, statement};
use super::{OpenSession, Site};
use crate::support::capture::{becomes, sink_options};
use crate::support::submit;

const BOTH: &str = "SELECT * FROM #.orders ORDER BY id; SELECT * FROM #.notes ORDER BY owner";

/// Waits until the table `notes` is parked for `reason`.
#[track_caller]
fn await_reason(site: &Site, job: &str, reason: &str) {
    becomes(None, || {
        let shown = site.show(job);
        assert_ne!(shown["state"], "FAILED", "{}", shown["failure"]);
        let message = shown["out_of_sync"]["message"].to_string();
        (!message.contains("table shop.notes is parked") || !message.contains(reason)).then_some(message)
    });
}

/// Also waits until the table `orders` receives a later change.
#[track_caller]
fn await_parked(site: &Site, job: &str, reason: &str) {
    await_reason(site, job, reason);
    site.server.sql("UPDATE shop.orders SET total = total + 1");
    let total = |schema: &str| site.server.sql(&format!("SELECT SUM(total) FROM {schema}.orders"));
    becomes(total("shop"), || total("copy"));
}

fn a_table_whose_target_fails_is_parked_and_returns(product: Product) {
    let Some(mut site) = Site::start(product) else { return };
    create_shop(&site);
    let job = &submit(&site.cluster, &statement(&site, "", &copy_in(&site.server)), &["-p", "2"]);
    await_equal(&site, job, BOTH);
    site.server.sql(
        "ALTER TABLE copy.notes ADD CONSTRAINT positive CHECK (line > 0); INSERT INTO shop.notes VALUES ('c', 0, '')",
    );
    await_parked(&site, job, "rejected a value");

    site.cluster.kill("tm-1");
    site.server.sql("DELETE FROM shop.notes WHERE owner = 'a'; ALTER TABLE shop.notes ADD added INT DEFAULT 1");
    site.cluster.restart("tm-1");
    await_parked(&site, job, "");
    site.server.sql("ALTER TABLE copy.notes DROP CONSTRAINT positive");
    // The leader may be trying the table itself, and can then reject the command.
    becomes(0, || site.cluster.weir(&["resync", job, "shop.notes"]).code);
    await_equal(&site, job, BOTH);
}

#[test]
fn a_table_whose_postgres_target_fails_is_parked_and_returns() {
    a_table_whose_target_fails_is_parked_and_returns(Product::Postgres);
}

#[test]
fn a_table_whose_mariadb_target_fails_is_parked_and_returns() {
    a_table_whose_target_fails_is_parked_and_returns(Product::MariaDb);
}

#[test]
fn a_blocked_migration_parks_its_table_and_releases_the_log() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    create_shop(site);
    let job = &submit(&site.cluster, &statement(site, "", &copy_in(&site.server)), &[]);
    await_equal(site, job, BOTH);
    site.server.sql(
        "CREATE VIEW copy.report AS TABLE copy.notes; ALTER TABLE shop.notes ALTER line TYPE BIGINT;
         DELETE FROM shop.notes WHERE owner = 'a'; ALTER TABLE shop.orders ADD note TEXT",
    );
    let end = site.server.sql("SELECT pg_current_wal_lsn()").concat();
    await_parked(site, job, "view");
    assert_eq!(site.server.sql("SELECT COUNT(note) FROM copy.orders"), ["0"]);
    let is_released = format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots WHERE NOT temporary");
    becomes(["t"], || site.server.sql(&is_released));
    site.server.sql("DROP VIEW copy.report");
    await_equal(site, job, BOTH);

    site.server.sql("DROP TABLE copy.notes; INSERT INTO shop.notes VALUES ('c', 1, '')");
    await_equal(site, job, BOTH);
}

#[test]
fn a_locked_target_and_a_value_that_cannot_be_read_park_only_their_table() {
    let Some((server, target)) = DatabaseServer::start(Product::Postgres).zip(DatabaseServer::start(Product::MariaDb))
    else {
        return;
    };
    let site = &Site { cluster: Cluster::start(1, 2), server, product: Product::Postgres };
    create_shop(site);
    site.server.sql("ALTER TABLE shop.notes ADD day DATE");
    let options =
        format!("({}, 'connection.lock-timeout' = '1 s', 'sink.max-retries' = '0')", sink_options(&target, "{table}"));
    let job = &submit(&site.cluster, &statement(site, "", &options), &[]);
    let follows = |query: &str| {
        becomes(site.server.sql(&query.replace('#', "shop.")), || {
            target.try_sql(&query.replace('#', "")).unwrap_or_default()
        });
    };
    let orders_continue = || {
        site.server.sql("UPDATE shop.orders SET total = total + 1");
        follows("SELECT SUM(total) FROM #orders");
    };
    let notes = "SELECT * FROM #notes ORDER BY owner";
    follows(notes);

    let mut lock = OpenSession(target.client().stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a client"));
    lock.execute("LOCK TABLES notes WRITE");
    site.server.sql("DELETE FROM shop.notes WHERE owner = 'a'");
    await_reason(site, job, "Lock wait");
    orders_continue();
    drop(lock);
    // The pause before the leader's next attempt has grown for as long as the lock was held.
    becomes(0, || site.cluster.weir(&["resync", job, "shop.notes"]).code);
    follows(notes);

    site.server.sql("UPDATE shop.notes SET day = '5000000-01-01'");
    await_reason(site, job, "day");
    orders_continue();
    site.server.sql("UPDATE shop.notes SET day = '2026-02-01'");
    becomes(0, || site.cluster.weir(&["resync", job, "shop.notes"]).code);
    follows(notes);
}

#[test]
fn every_missing_privilege_is_reported_and_parks_only_its_table() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    create_shop(site);
    site.server.sql(&format!(
        "CREATE ROLE reader LOGIN REPLICATION PASSWORD '{PASSWORD}'; GRANT USAGE ON SCHEMA shop TO reader;
         CREATE PUBLICATION shop FOR TABLE shop.orders, shop.notes"
    ));
    let script = statement(site, ", 'debezium.publication.name' = 'shop'", &copy_in(&site.server));
    let script = script.replacen(&format!("'username' = '{}'", site.server.user()), "'username' = 'reader'", 1);
    let rejection = site.run_attached(&script).stderr;
    assert!(["table shop.notes", "table shop.orders"].iter().all(|table| rejection.contains(table)), "{rejection}");

    site.server.sql("GRANT SELECT ON shop.orders, shop.notes TO reader");
    let job = &submit(&site.cluster, &script, &[]);
    await_equal(site, job, BOTH);
    site.server.sql("REVOKE SELECT ON shop.notes FROM reader; ALTER TABLE shop.notes ADD added INT DEFAULT 1");
    await_parked(site, job, "permission denied");
    site.server.sql("GRANT SELECT ON shop.notes TO reader");
    await_equal(site, job, BOTH);
}
