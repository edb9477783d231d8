//! Tests jobs that keep tables equal to captured ones. The copy of a table `t` is named `t_copy`.

use weir_testkit::database::Product;

use super::Site;
use crate::support::capture::{becomes, source_options};
use crate::support::jobmanagers::asked;
use crate::support::submit;

pub(super) const KEY: &str = "id INT PRIMARY KEY NOT ENFORCED";

/// Creates and declares a captured table and its copy. In `definition`, `#` stands for the suffix of their names.
pub(super) fn table_pair(site: &Site, name: &str, definition: &str, columns: &str) -> String {
    let create = format!("CREATE TABLE {name}# (id INT PRIMARY KEY, {definition});");
    let identity = site.either(format!("ALTER TABLE {name} REPLICA IDENTITY FULL"), String::new());
    site.server.sql(&(create.replace('#', "") + &create.replace('#', "_copy") + &identity));
    let connector = site.either("postgres-cdc", "mysql-cdc");
    let options = source_options(&site.server, site.server.port(), name);
    format!("CREATE TABLE {name} ({KEY}, {columns}) WITH ('connector' = '{connector}', {options});")
        + &site.table(&format!("{name}_copy"), &format!("{KEY}, {columns}"), "")
}

#[track_caller]
pub(super) fn await_copy(site: &Site, job: &str, query: &str) {
    becomes(site.server.sql(&query.replace('#', "")), || {
        let shown = site.show(job);
        assert_ne!(shown["state"], "FAILED", "{}", shown["failure"]);
        site.server.sql(&query.replace('#', "_copy"))
    });
}

fn related_tables_change_together(product: Product) {
    let Some(mut site) = Site::start(product) else { return };
    let owners = "boss INT, badge INT UNIQUE, cash INT, FOREIGN KEY (boss) REFERENCES owners# (id)";
    let accounts = "holder INT, cash INT, FOREIGN KEY (holder) REFERENCES owners# (id)";
    let script = format!(
        "SET 'execution.checkpointing.interval' = '200 ms'; {} {}
         INSERT INTO accounts_copy SELECT * FROM accounts; INSERT INTO owners_copy SELECT * FROM owners",
        table_pair(&site, "owners", owners, "boss INT, badge INT, cash INT"),
        table_pair(&site, "accounts", accounts, "holder INT, cash INT")
    );
    let numbers = site.either("generate_series(1, 40) seq", "seq_1_to_40");
    site.server.sql(&format!(
        "INSERT INTO owners VALUES (4, NULL, 4, 0), (3, 4, 3, 0), (2, 3, 2, 0), (1, 2, 1, 0);
         INSERT INTO accounts SELECT seq, 1, 0 FROM {numbers}"
    ));
    let job = submit(&site.cluster, &script, &["-p", "2"]);
    let both =
        "SELECT id, boss, badge, cash FROM owners# ORDER BY id; SELECT id, holder, cash FROM accounts# ORDER BY id";
    await_copy(&site, &job, both);

    let transfer =
        "BEGIN; UPDATE accounts SET cash = cash + 1; UPDATE owners SET cash = cash - 40 WHERE id = 4; COMMIT;";
    let read = "SELECT SUM(cash) + (SELECT SUM(cash) FROM accounts_copy) FROM owners_copy;".repeat(20);
    for round in 0..6 {
        let copied = || site.server.sql("SELECT cash FROM owners_copy WHERE id = 4");
        let before = copied();
        becomes(true, || {
            assert_eq!(site.server.sql(&format!("{transfer}{read}").repeat(2)), ["0"; 40]);
            copied() != before
        });
        if round == 2 {
            site.cluster.kill("tm-1");
            site.cluster.restart("tm-1");
        }
    }
    // Accounts leave a parent that is deleted, and its badge moves along a chain of rows.
    site.server.sql(
        "BEGIN; INSERT INTO owners VALUES (5, 4, 5, 0); UPDATE accounts SET holder = 5;
         DELETE FROM owners WHERE id = 1; UPDATE owners SET badge = 1 WHERE id = 2; UPDATE owners SET badge = 2 WHERE id = 3;
         UPDATE owners SET boss = 5 WHERE id = 2; COMMIT",
    );
    await_copy(&site, &job, both);
    site.server.sql("ALTER TABLE accounts ADD fee INT DEFAULT 7; ALTER TABLE accounts_copy ADD fee INT; DELETE FROM accounts WHERE id = 8");
    await_copy(&site, &job, both);
    let savepoint = asked(&site.cluster, &["stop", &job]);
    site.server.sql("DELETE FROM accounts WHERE id = 9");
    let job = submit(
        &site.cluster,
        &script.replace("holder INT", "holder INT, fee INT"),
        &["-s", savepoint["id"].as_str().expect("an id")],
    );
    await_copy(&site, &job, "SELECT id, fee FROM accounts# ORDER BY id");
    site.server.sql("BEGIN; DELETE FROM accounts; UPDATE owners SET boss = NULL; DELETE FROM owners; COMMIT");
    await_copy(&site, &job, both);
}

#[test]
fn related_postgres_tables_change_together() {
    related_tables_change_together(Product::Postgres);
}

#[test]
fn related_mariadb_tables_change_together() {
    related_tables_change_together(Product::MariaDb);
}

#[test]
fn a_crash_leaves_no_deleted_row_and_a_join_updates_rows_in_place() {
    let Some(mut site) = Site::start(Product::Postgres) else { return };
    let tables = table_pair(&site, "orders", "customer INT", "customer INT")
        + &table_pair(&site, "customers", "name TEXT", "name STRING");
    site.server.sql(
        "INSERT INTO customers VALUES (1, 'a'); INSERT INTO orders SELECT n, 1 FROM generate_series(1, 9000) n;
         CREATE TABLE wide (id INT PRIMARY KEY, name TEXT, code INT UNIQUE, note TEXT)",
    );
    let copy = "SET 'execution.checkpointing.interval' = '1 h'; INSERT INTO orders_copy SELECT * FROM orders WHERE customer = 1";
    let job = submit(&site.cluster, &format!("{tables} {copy}"), &[]);
    let filtered = "SELECT COUNT(*), SUM(id) FROM orders# WHERE customer = 1";
    await_copy(&site, &job, filtered);
    site.cluster.kill("tm-1");
    site.server.sql("DELETE FROM orders WHERE id = 1; UPDATE orders SET customer = 2 WHERE id = 2; UPDATE orders SET id = 0 WHERE id = 3");
    site.cluster.restart("tm-1");
    await_copy(&site, &job, filtered);
    asked(&site.cluster, &["cancel", &job]);

    let script = format!(
        "SET 'execution.checkpointing.interval' = '2 s'; {} {}
         INSERT INTO wide SELECT o.id, name, ABS(o.id) FROM orders o JOIN customers c ON customer = c.id",
        tables.replace("'postgres-cdc'", "'postgres-cdc', 'slot.name' = 'wide'"),
        site.table("wide", &format!("{KEY}, name STRING, code INT"), "")
    );
    submit(&site.cluster, &script, &[]);
    let summary = || site.server.sql("SELECT name, COUNT(*), COUNT(note) FROM wide GROUP BY name");
    becomes(["a|8998|0"], summary);
    site.server.sql("UPDATE wide SET note = 'kept'; UPDATE customers SET name = 'b'; DELETE FROM orders WHERE id = 4");
    becomes(["b|8997|8997"], summary);
    // The new row needs the code of a row whose delete is deferred.
    site.server.sql("UPDATE orders SET id = -5 WHERE id = 5");
    becomes(["b|8997|8996"], summary);
}

fn several_subtasks_may_not_delete_where_that_cascades(product: Product) {
    let Some(site) = &Site::start(product) else { return };
    let definition = "parent INT, FOREIGN KEY (parent) REFERENCES pages# (id) ON DELETE CASCADE";
    let tables = table_pair(site, "pages", definition, "parent INT");
    site.server.sql("INSERT INTO pages VALUES (1, NULL), (2, NULL)");
    // The aggregate distributes the rows among the subtasks.
    let copy = "INSERT INTO pages_copy SELECT id, MAX(parent) FROM pages GROUP BY id";
    let job = &submit(&site.cluster, &format!("{tables} {copy}"), &["-p", "2"]);
    await_copy(site, job, "SELECT id FROM pages# ORDER BY id");
    site.server.sql("DELETE FROM pages WHERE id = 1");
    becomes(true, || site.show(job).to_string().contains("a delete cascades within database table"));
    assert_eq!(site.server.sql("SELECT COUNT(*) FROM pages_copy"), ["2"]);
}

#[test]
fn several_subtasks_may_not_delete_where_that_cascades_in_postgres() {
    several_subtasks_may_not_delete_where_that_cascades(Product::Postgres);
}

#[test]
fn several_subtasks_may_not_delete_where_that_cascades_in_mariadb() {
    several_subtasks_may_not_delete_where_that_cascades(Product::MariaDb);
}
