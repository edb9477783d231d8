//! Tests the schema changes that `REPLICATE DATABASE` follows without a copy, and those that only look like them.

use weir_testkit::database::Product;

use super::Site;
use super::databases::{await_equal, copy_in, create_shop, statement};
use crate::support::capture::{becomes, sink_options};
use crate::support::submit;

/// Changes a row of the target that the source never changes, so that only a copy restores it.
const MARK: &str = "UPDATE copy.orders SET total = -1 WHERE id = 500";
const IS_MARKED: &str = "SELECT COUNT(*) FROM copy.orders WHERE total = -1";

fn changes_that_keep_all_values_need_no_copy(product: Product, target_options: &str) {
    let Some(mut site) = Site::start(product) else { return };
    create_shop(&site);
    let target = format!("({}{target_options})", sink_options(&site.server, "copy.{table}"));
    let job = &submit(&site.cluster, &statement(&site, "", &target), &["-p", "2"]);
    await_equal(&site, job, "SELECT * FROM #.orders ORDER BY id; SELECT * FROM #.notes ORDER BY owner");
    // In MySQL, an altered target cannot be told from one that has been replaced.
    site.server.sql(&format!("{MARK}; ALTER TABLE copy.notes ADD own INT"));
    let follows = |site: &Site, columns: &str| {
        await_equal(site, job, &format!("SELECT id, {columns} FROM #.orders WHERE id < 500 ORDER BY id"));
        assert_eq!(site.server.sql(IS_MARKED), ["1"], "{columns}");
    };
    site.server.sql(
        "BEGIN; UPDATE shop.orders SET code = 'before' WHERE id = 1; ALTER TABLE shop.orders ADD note TEXT;
         UPDATE shop.orders SET note = 'first' WHERE id = 2; COMMIT; DELETE FROM shop.orders WHERE id = 3",
    );
    follows(&site, "code, note");

    // The job reads the rows before each of these changes with the plan that follows them.
    site.cluster.kill("tm-1");
    site.server.sql(
        "UPDATE shop.orders SET code = 'early', note = 'early' WHERE id = 4; ALTER TABLE shop.orders DROP COLUMN day;
         ALTER TABLE shop.orders ADD tax INT; UPDATE shop.orders SET tax = id WHERE id < 9",
    );
    if product == Product::Postgres {
        site.server.sql(
            "ALTER TABLE shop.orders ALTER tax SET DEFAULT 1, ALTER code TYPE TEXT; ALTER TABLE shop.orders RENAME note TO remark;
             INSERT INTO shop.orders (id, code, remark) VALUES (0, 'longer than before', 'late')",
        );
    }
    site.cluster.restart("tm-1");
    follows(&site, site.either("code, tax, remark", "code, tax, note"));

    // The catalog no longer shows the default that the existing rows have received.
    site.server.sql("ALTER TABLE shop.orders ADD fee INT DEFAULT 7; ALTER TABLE shop.orders ALTER fee DROP DEFAULT");
    await_equal(&site, job, "SELECT id, total, fee FROM #.orders ORDER BY id");
}

#[test]
fn postgres_changes_that_keep_all_values_need_no_copy() {
    changes_that_keep_all_values_need_no_copy(Product::Postgres, "");
}

#[test]
fn changes_that_keep_all_values_need_no_copy_of_exactly_once_targets() {
    changes_that_keep_all_values_need_no_copy(Product::Postgres, ", 'sink.delivery-guarantee' = 'exactly-once'");
}

#[test]
fn mariadb_changes_that_keep_all_values_need_no_copy() {
    changes_that_keep_all_values_need_no_copy(Product::MariaDb, "");
}

#[test]
fn a_new_column_that_hides_a_change_of_values_is_copied() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    site.server.sql(
        "CREATE SCHEMA shop; CREATE TYPE shop.size AS ENUM ('s');
         CREATE TABLE shop.rewritten (id INT PRIMARY KEY); CREATE TABLE shop.ahead (id INT PRIMARY KEY);
         CREATE TABLE shop.replaced (id INT PRIMARY KEY, v INT DEFAULT 1);
         CREATE TABLE shop.relabelled (id INT PRIMARY KEY, v shop.size DEFAULT 's');
         CREATE TABLE shop.parted (id INT PRIMARY KEY) PARTITION BY LIST (id);
         CREATE TABLE shop.part PARTITION OF shop.parted DEFAULT",
    );
    let tables = ["rewritten", "ahead", "replaced", "relabelled", "parted"];
    site.server.sql(&tables.map(|table| format!("INSERT INTO shop.{table} VALUES (1);")).concat());
    let job = &submit(&site.cluster, &statement(site, "", &copy_in(&site.server)), &[]);
    let all = tables.map(|table| format!("TABLE #.{table};")).concat();
    await_equal(site, job, &all);
    site.server.sql(
        "BEGIN; ALTER TABLE shop.rewritten ADD added SERIAL; ALTER TABLE shop.parted ADD added INT DEFAULT 2;
         ALTER TABLE copy.ahead ADD added INT DEFAULT 3; ALTER TABLE shop.ahead ADD added INT;
         ALTER TABLE shop.replaced DROP v, ADD v INT, ADD added INT;
         ALTER TYPE shop.size RENAME VALUE 's' TO 'small'; ALTER TABLE shop.relabelled ADD added INT; COMMIT",
    );
    await_equal(site, job, &all);
}

#[test]
fn a_column_keeps_a_user_defined_type_that_the_target_has() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    site.server.sql(
        r"CREATE SCHEMA shop; CREATE TYPE shop.size AS ENUM ('s', 'l'); CREATE DOMAIN shop.amount AS INT;
          CREATE TYPE shop.color AS ENUM ('red');
          CREATE TABLE shop.t (id INT PRIMARY KEY, size shop.size, sizes shop.size[], n shop.amount, color shop.color);
          INSERT INTO shop.t VALUES (1, 'l', '{s}', 1, 'red'), (2, 's', '{}', 2, NULL); CREATE DATABASE other;
          \c other
          CREATE SCHEMA shop; CREATE TYPE shop.size AS ENUM ('l'); CREATE DOMAIN shop.amount AS INT;",
    );
    let target = format!("({})", sink_options(&site.server, "shop.{table}").replace("/postgres'", "/other'"));
    submit(&site.cluster, &statement(site, "", &target), &[]);
    let in_target = |query: &str| site.server.try_sql(&format!("\\c other\n{query}")).unwrap_or_default();
    let follows = || becomes(site.server.sql("TABLE shop.t ORDER BY size"), || in_target("TABLE shop.t ORDER BY size"));
    follows();
    let types = "SELECT pg_typeof(size), pg_typeof(sizes), pg_typeof(n), pg_typeof(color) FROM shop.t WHERE id = 1";
    assert_eq!(in_target(types), ["shop.size|shop.size[]|shop.amount|text"]);
    site.server.sql("ALTER TYPE shop.size ADD VALUE 'm' BEFORE 'l'");
    becomes(["{s,m,l}"], || in_target("SELECT enum_range(NULL::shop.size)"));
    site.server.sql("INSERT INTO shop.t VALUES (3, 'm')");
    follows();
    site.server.sql("ALTER TABLE shop.t ALTER size TYPE TEXT; INSERT INTO shop.t VALUES (4, 'xl')");
    follows();
}

#[test]
fn a_migration_during_the_first_copy_of_a_mariadb_table_is_not_blocked() {
    let Some(site) = &Site::start(Product::MariaDb) else { return };
    site.server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v TEXT);
         INSERT INTO shop.t SELECT seq, REPEAT('x', 100) FROM seq_1_to_40000",
    );
    let script = statement(site, ", 'scan.incremental.snapshot.chunk.size' = '4000'", &copy_in(&site.server));
    let job = &submit(&site.cluster, &script, &[]);
    becomes(false, || site.server.sql("SELECT id FROM copy.t LIMIT 1").is_empty());
    site.server.sql("SET lock_wait_timeout = 60; ALTER TABLE shop.t ADD z INT");
    await_equal(site, job, "SELECT COUNT(*), COUNT(z) FROM #.t");
}
