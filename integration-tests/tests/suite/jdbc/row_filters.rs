//! Tests the row filters of a replication. The source evaluates the same condition as the oracle.

use weir_testkit::database::Product;

use super::Site;
use super::databases::{await_equal, copy_in, create_shop, statement};
use crate::support::capture::becomes;
use crate::support::submit;

const CONDITION: &str = "total > 99.5 AND day >= DATE '2026-01-01' AND code <> 'x'";

fn script(site: &Site, table: &str, condition: &str) -> String {
    let option = format!(", 'rows.filter.{table}' = '{}'", condition.replace('\'', "''"));
    statement(site, &option, &copy_in(&site.server))
}

#[track_caller]
fn await_filtered(site: &Site, job: &str, table: &str, condition: &str) {
    let expected = site.server.sql(&format!("SELECT * FROM shop.{table} WHERE {condition} ORDER BY id"));
    becomes(Some(expected), || {
        let shown = site.show(job);
        assert_ne!(shown["state"], "FAILED", "{}", shown["failure"]);
        site.server.try_sql(&format!("SELECT * FROM copy.{table} ORDER BY id")).ok()
    });
}

fn rows_enter_and_leave_a_filtered_target(product: Product) {
    let Some(site) = &Site::start(product) else { return };
    create_shop(site);
    site.fails(&script(site, "order", "id > 1"), "'rows.filter.order' names no table");
    site.fails(&script(site, "orders", "price > 1"), "'rows.filter.orders' is invalid");
    site.fails(&script(site, "orders", "day > CURRENT_DATE"), "must depend only on the row");
    let job = &submit(&site.cluster, &script(site, "orders", CONDITION), &[]);
    await_filtered(site, job, "orders", CONDITION);
    await_equal(site, job, "SELECT * FROM #.notes ORDER BY owner");

    site.server.sql(
        "UPDATE shop.orders SET total = 1000 WHERE id < 10; UPDATE shop.orders SET day = NULL WHERE id > 490;
         UPDATE shop.orders SET code = 'x' WHERE id = 450; DELETE FROM shop.orders WHERE id IN (5, 50, 460)",
    );
    await_filtered(site, job, "orders", CONDITION);
    site.server.sql("ALTER TABLE shop.orders ADD tax INT DEFAULT 1; UPDATE shop.orders SET total = 0 WHERE id = 1");
    await_filtered(site, job, "orders", CONDITION);

    let edited = site.cluster.write("edited.sql", &script(site, "shop.orders", "id < 100"));
    becomes(String::new(), || {
        let ran = site.cluster.weir(&["update", job, &edited]);
        if ran.code == 0 { String::new() } else { ran.stderr }
    });
    await_filtered(site, job, "orders", "id < 100");
}

#[test]
fn rows_enter_and_leave_a_filtered_postgres_target() {
    rows_enter_and_leave_a_filtered_target(Product::Postgres);
}

#[test]
fn rows_enter_and_leave_a_filtered_mariadb_target() {
    rows_enter_and_leave_a_filtered_target(Product::MariaDb);
}

#[test]
fn padded_strings_and_numbers_without_a_precision_compare_as_in_postgres() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    site.server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.t (id INT PRIMARY KEY, region CHAR(3), price NUMERIC);
         INSERT INTO shop.t VALUES (1, 'EU', 100.5), (2, 'EU', 100), (3, 'US', 200), (4, 'EU', 1000.250),
             (5, 'EU', 'NaN'), (6, 'EU', '-Infinity'), (7, 'EU', 1e30), (8, 'EU', -1e30), (9, 'EU', NULL);
         CREATE TABLE shop.zeros (id INT, v FLOAT8, w REAL); ALTER TABLE shop.zeros REPLICA IDENTITY FULL;
         INSERT INTO shop.zeros VALUES (1, '-0', '-0'), (2, 0, 0), (3, 10, 0), (4, 2.5, 0.1), (5, '-Infinity', 0), (6, 0, 10)",
    );
    let condition = "region = 'EU' AND price > 100";
    let both =
        script(site, "t", condition).replacen("'hostname'", "'rows.filter.zeros' = 'v < 3 AND w < 3', 'hostname'", 1);
    let job = &submit(&site.cluster, &both, &[]);
    await_filtered(site, job, "t", condition);
    await_filtered(site, job, "zeros", "v < 3 AND w < 3");
    site.cluster.weir_json(&["cutover", job]);
}

#[test]
fn a_table_whose_filter_no_longer_applies_is_parked() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    create_shop(site);
    site.server.sql("ALTER TABLE shop.orders REPLICA IDENTITY FULL");
    let job = &submit(&site.cluster, &script(site, "orders", "total > 99"), &[]);
    await_filtered(site, job, "orders", "total > 99");
    let await_parked = |reason: &str| {
        becomes(None, || Some(site.show(job)["out_of_sync"].to_string()).filter(|shown| !shown.contains(reason)));
        site.server.sql("UPDATE shop.notes SET line = line + 1");
        becomes(site.server.sql("SELECT MAX(line) FROM shop.notes"), || {
            site.server.sql("SELECT MAX(line) FROM copy.notes")
        });
    };

    site.server.sql("ALTER TABLE shop.orders RENAME total TO amount; DELETE FROM shop.orders WHERE id = 500");
    await_parked("'rows.filter.orders' is invalid");
    site.server.sql("ALTER TABLE shop.orders RENAME amount TO total");
    await_filtered(site, job, "orders", "total > 99");

    site.server.sql("ALTER TABLE shop.orders RENAME TO sales; DELETE FROM shop.sales WHERE id = 499");
    await_parked("had a row filter");
    let edited = site.cluster.write("edited.sql", &script(site, "sales", "total > 99"));
    becomes(String::new(), || {
        let ran = site.cluster.weir(&["update", job, &edited]);
        if ran.code == 0 { String::new() } else { ran.stderr }
    });
    await_filtered(site, job, "sales", "total > 99");
}
