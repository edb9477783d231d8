//! Tests that database rows whose values do not fit their declared types become dead letters.

use serde_json::json;
use weir_testkit::database::Product;

use super::Site;
use super::replication::{KEY, await_copy, table_pair};
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::{read, submit};

const LOG: &str = "'error-handling.mode' = 'log', 'error-handling.log.target' = 'errors'";

pub(super) fn rows_that_do_not_fit_become_dead_letters(site: &Site) {
    a_scan_continues_after_them(site);
    a_copy_has_the_rows_that_fit(site, "changes", "");
    if site.product == Product::Postgres {
        a_copy_has_the_rows_that_fit(site, "upserts", ", 'changelog-mode' = 'upsert'");
    }
}

fn errors(name: &str) -> String {
    format!(
        "CREATE TEMPORARY TABLE errors (source_text STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/{name}');"
    )
}

#[track_caller]
fn await_letters(site: &Site, name: &str, rows: &[(i32, i32)]) {
    let letters = rows.iter().map(|(id, n)| json!({"source_text": format!(r#"{{"id":"{id}","n":"{n}"}}"#)}));
    becomes(Vec::from_iter(letters), || read(&site.cluster, &format!("test/{name}")));
}

fn a_scan_continues_after_them(site: &Site) {
    site.server.sql(
        "CREATE TABLE scanned (id INT PRIMARY KEY, n INT); CREATE TABLE scanned_copy (id INT PRIMARY KEY, n INT);
         INSERT INTO scanned VALUES (1, 1), (2, 70000), (3, 3), (4, 80000)",
    );
    let script = |options: &str| {
        errors("scanned")
            + &site.table("scanned", "id INT, n SMALLINT", options)
            + &site.table("scanned_copy", &format!("{KEY}, n INT"), "")
            + "INSERT INTO scanned_copy SELECT * FROM scanned"
    };
    site.fails(&script(""), "'error-handling.mode' = 'log'");
    site.run(&script(&format!(", {LOG}, 'scan.fetch-size' = '3'")));
    assert_eq!(site.server.sql("SELECT id FROM scanned_copy ORDER BY id"), ["1", "3"]);
    await_letters(site, "scanned", &[(2, 70_000), (4, 80_000)]);
}

fn a_copy_has_the_rows_that_fit(site: &Site, name: &str, options: &str) {
    let slot = site.either(format!(", 'slot.name' = '{name}'"), String::new());
    let tables = table_pair(site, name, "n INT", "n SMALLINT")
        .replacen("CREATE TABLE", "CREATE TEMPORARY TABLE", 1)
        .replacen("-cdc'", &format!("-cdc', {LOG}{slot}{options}"), 1);
    site.server.sql(&format!("INSERT INTO {name} VALUES (1, 1), (2, 70000), (3, 3), (4, 4)"));
    let job =
        submit(&site.cluster, &format!("{}{tables} INSERT INTO {name}_copy SELECT * FROM {name}", errors(name)), &[]);
    let fitting = format!("SELECT id, n FROM {name}# WHERE n < 70000 ORDER BY id");
    await_copy(site, &job, &fitting);
    site.server.sql(&format!(
        "UPDATE {name} SET n = 80000 WHERE id = 1; UPDATE {name} SET n = 2 WHERE id = 2;
         INSERT INTO {name} VALUES (5, 90000); DELETE FROM {name} WHERE id = 5; UPDATE {name} SET n = 30 WHERE id = 3"
    ));
    await_copy(site, &job, &fitting);
    let mut letters = vec![(2, 70_000), (1, 80_000), (2, 70_000), (5, 90_000), (5, 90_000)];
    if !options.is_empty() {
        // An upsert table does not read the old row of an update.
        letters.remove(2);
    }
    await_letters(site, name, &letters);
    asked(&site.cluster, &["cancel", &job]);
}
