//! Tests updates that copy a database table again, while that table keeps changing.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use weir_testkit::database::Product;

use super::Site;
use super::replication::{KEY, await_copy, table_pair};
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::{append, submit};

const ORDERS: &str = "customer INT, amount INT";

/// Updates a job while `changes` are applied repeatedly. In them, `?` stands for the number of the repetition.
fn update_during(site: &Site, job: &str, script: &str, changes: &str) -> Value {
    let file = site.cluster.write("new.sql", script);
    let is_done = AtomicBool::new(false);
    let server = &site.server;
    let ran = std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (1..200).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                server.sql(&changes.replace('?', &round.to_string()));
            }
        });
        let ran = site.cluster.weir(&["update", job, &file, "--json"]);
        is_done.store(true, Ordering::Relaxed);
        ran
    });
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    serde_json::from_str(&ran.stdout).expect("JSON")
}

fn rejection(site: &Site, job: &str, script: &str) -> String {
    let ran = site.cluster.weir(&["update", job, &site.cluster.write("new.sql", script), "--plan"]);
    assert_ne!(ran.code, 0, "{}", ran.stdout);
    ran.stderr
}

#[track_caller]
fn await_totals(site: &Site, query: &str) {
    becomes(site.server.sql(query), || site.server.sql("SELECT id, total FROM totals ORDER BY id"));
}

fn edits_of_a_captured_table_are_exact(product: Product) {
    let Some(mut site) = Site::start(product) else { return };
    let tables = table_pair(&site, "orders", ORDERS, ORDERS) + &site.table("totals", &format!("{KEY}, total INT"), "");
    let numbers = site.either("generate_series(1, 3000) seq", "seq_1_to_3000");
    site.server.sql(&format!(
        "INSERT INTO orders SELECT seq, seq % 7, seq % 100 FROM {numbers}; CREATE TABLE totals (id INT PRIMARY KEY, total INT)"
    ));
    let script = |tables: &str, copied: &str, totals: &str| {
        format!("{tables} INSERT INTO orders_copy SELECT * FROM orders {copied}; INSERT INTO totals {totals};")
    };
    let sums = "SELECT customer, SUM(amount) FROM orders GROUP BY customer";
    let job = submit(&site.cluster, &script(&tables, "", sums), &["-p", "2"]);
    await_totals(&site, &format!("{sums} ORDER BY 1"));

    // Neither the rows of the copy nor those that the filter removes are in any state.
    let changes = "BEGIN; UPDATE orders SET amount = (amount + 37) % 100 WHERE id % 200 = ?; DELETE FROM orders WHERE id = ?; COMMIT";
    let filtered = "SELECT customer, SUM(amount) FROM orders WHERE amount > 50 AND customer > 1 GROUP BY customer";
    let update = update_during(&site, &job, &script(&tables, "WHERE amount < 80", filtered), changes);
    assert_eq!(update["steps"][0]["detail"], "its current rows are copied", "{update:#}");
    await_totals(&site, &format!("{filtered} ORDER BY 1"));
    let small = site.server.sql("SELECT id, customer, amount FROM orders WHERE amount < 80 ORDER BY id");
    becomes(small, || site.server.sql("SELECT id, customer, amount FROM orders_copy ORDER BY id"));

    // The next version reads a new column and a new table, and loses its TaskManager during the rebuild.
    site.server.sql("ALTER TABLE orders ADD fee INT DEFAULT 7; ALTER TABLE orders_copy ADD fee INT");
    let tables =
        tables.replace(ORDERS, &format!("{ORDERS}, fee INT")) + &table_pair(&site, "rates", "rate INT", "rate INT");
    site.server.sql("INSERT INTO rates VALUES (1, 2), (2, 3), (3, 5)");
    let joined =
        "SELECT customer, SUM(amount * rate + fee) FROM orders JOIN rates r ON customer = r.id GROUP BY customer";
    asked(&site.cluster, &["update", &job, &site.cluster.write("new.sql", &script(&tables, "", joined)), "-d"]);
    let state = |site: &Site| asked(&site.cluster, &["update", &job, "--status"])["state"].take();
    becomes(true, || state(&site) != "SAVING");
    site.cluster.kill("tm-1");
    site.server.sql("UPDATE rates SET rate = 11 WHERE id = 2; DELETE FROM orders WHERE id BETWEEN 500 AND 600");
    site.cluster.restart("tm-1");
    becomes("COMPLETED", || state(&site));
    site.server.sql("DELETE FROM rates WHERE id = 1; UPDATE orders SET fee = 1 WHERE id > 2900");
    await_totals(&site, &format!("{joined} ORDER BY 1"));
    await_copy(&site, &job, "SELECT id, amount, fee FROM orders# ORDER BY id");

    update_during(&site, &job, &script(&tables, "", sums), changes);
    await_totals(&site, &format!("{sums} ORDER BY 1"));
    await_copy(&site, &job, "SELECT id, amount, fee FROM orders# ORDER BY id");

    let first = "SELECT customer, FIRST_VALUE(amount) FROM orders GROUP BY customer";
    let error = rejection(&site, &job, &script(&tables, "", first));
    assert!(error.contains("needs past changes of table orders"), "{error}");
}

#[test]
fn edits_of_a_captured_postgres_table_are_exact() {
    edits_of_a_captured_table_are_exact(Product::Postgres);
}

#[test]
fn edits_of_a_captured_mariadb_table_are_exact() {
    edits_of_a_captured_table_are_exact(Product::MariaDb);
}

#[test]
fn a_captured_table_joins_and_extends_a_stream_whose_input_has_expired() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    let tables = table_pair(&site, "rates", "rate INT, fee INT", "rate INT, fee INT")
        + &site.table("totals", &format!("{KEY}, total INT"), "")
        + &site.table("priced", &format!("{KEY}, price INT"), "");
    site.server.sql(
        "INSERT INTO rates VALUES (1, 2, 7), (2, 3, 8); CREATE TABLE totals (id INT PRIMARY KEY, total INT);
         CREATE TABLE priced (id INT PRIMARY KEY, price INT)",
    );
    let tables = tables + &table_pair(&site, "refunds", ORDERS, ORDERS);
    site.server.sql("INSERT INTO refunds VALUES (1, 1, -4), (2, 2, -1), (3, 9, -2)");
    let order = |id: i32, customer: Option<i32>, amount: Option<i32>| serde_json::json!({"id": id, "customer": customer, "amount": amount});
    let orders =
        [order(1, Some(1), Some(10)), order(2, Some(2), None), order(3, None, Some(5)), order(4, Some(3), Some(6))];
    let file = site.cluster.write("orders.jsonl", &orders.map(|order| format!("{order}\n")).concat());
    asked(&site.cluster, &["stream", "append", "test/orders", &file, "--create", "1"]);
    let script = |price: &str, operand: &str| {
        format!(
            "{tables} CREATE TABLE orders (id INT, {ORDERS}) WITH ('connector' = 'stream-store', 'stream' = 'test/orders');
             INSERT INTO priced SELECT o.id, COALESCE({price}, 0) FROM orders o LEFT JOIN rates r ON customer = r.id;
             INSERT INTO totals SELECT customer, SUM(amount) FROM (SELECT customer, amount FROM orders {operand})
               WHERE customer IS NOT NULL GROUP BY customer"
        )
    };
    let await_prices =
        |rows: &str| becomes(site.server.sql(rows), || site.server.sql("SELECT * FROM priced ORDER BY id"));
    let job = submit(&site.cluster, &script("rate", ""), &["-p", "2"]);
    await_prices("VALUES (1, 2), (2, 3), (3, 0), (4, 0)");
    await_totals(&site, "VALUES (1, 10), (2, NULL), (3, 6)");
    asked(&site.cluster, &["checkpoint", &job]);
    asked(&site.cluster, &["stream", "truncate", "test/orders", "--before", "0=4", "--force"]);

    // The join has not stored order 3, whose row must stay.
    let edited = script("rate + fee", "UNION ALL SELECT customer, amount FROM refunds");
    assert!(rejection(&site, &job, &edited).contains("Add --from-now"));
    asked(&site.cluster, &["update", &job, &site.cluster.write("new.sql", &edited), "--from-now"]);
    await_prices("VALUES (1, 9), (2, 11), (3, 0), (4, 0)");
    await_totals(&site, "VALUES (1, 6), (2, -1), (3, 6), (9, -2)");
    site.server.sql("DELETE FROM refunds; DELETE FROM rates WHERE id = 1; INSERT INTO rates VALUES (3, 1, 1)");
    await_prices("VALUES (1, 0), (2, 11), (3, 0), (4, 2)");
    await_totals(&site, "VALUES (1, 10), (2, NULL), (3, 6)");

    // The totals keep the last rows of a removed operand.
    site.server.sql("INSERT INTO refunds VALUES (4, 1, -3)");
    await_totals(&site, "VALUES (1, 7), (2, NULL), (3, 6)");
    asked(&site.cluster, &["update", &job, &site.cluster.write("new.sql", &script("rate + fee", "")), "--from-now"]);
    let file = site.cluster.write("orders.jsonl", &order(5, Some(1), Some(100)).to_string());
    asked(&site.cluster, &["stream", "append", "test/orders", &file]);
    await_totals(&site, "VALUES (1, 107), (2, NULL), (3, 6)");
}

fn a_captured_table_continues_at_another_address_and_after_a_rollback(product: Product) {
    let Some(site) = Site::start(product) else { return };
    let tables = table_pair(&site, "rates", "rate INT", "rate INT") + &table_pair(&site, "orders", ORDERS, ORDERS);
    site.server.sql("INSERT INTO rates VALUES (1, 2), (2, 3); INSERT INTO orders VALUES (1, 1, 10)");
    let orders = format!("{tables} INSERT INTO orders_copy SELECT * FROM orders;");
    let both = format!("{orders} INSERT INTO rates_copy SELECT * FROM rates;");
    let moved = |script: &str| script.replace("'hostname' = '127.0.0.1'", "'hostname' = 'localhost'");
    let job = submit(&site.cluster, &both, &[]);
    await_copy(&site, &job, "SELECT * FROM rates# ORDER BY id");
    let update = update_during(&site, &job, &moved(&both), "UPDATE orders SET amount = ?");
    assert!(update["steps"].as_array().expect("steps").iter().all(|step| step["action"] == "kept"), "{update:#}");

    update_during(&site, &job, &moved(&orders), "UPDATE rates SET rate = ?");
    site.server.sql("DELETE FROM rates WHERE id = 1; INSERT INTO orders VALUES (2, 2, 20)");
    await_copy(&site, &job, "SELECT * FROM orders# ORDER BY id");
    asked(&site.cluster, &["update", &job, "--rollback"]);
    site.server.sql("DELETE FROM orders WHERE id = 1");
    await_copy(&site, &job, "SELECT * FROM rates# ORDER BY id");
    await_copy(&site, &job, "SELECT * FROM orders# ORDER BY id");
}

#[test]
fn a_captured_postgres_table_continues_at_another_address_and_after_a_rollback() {
    a_captured_table_continues_at_another_address_and_after_a_rollback(Product::Postgres);
}

#[test]
fn a_captured_mariadb_table_continues_at_another_address_and_after_a_rollback() {
    a_captured_table_continues_at_another_address_and_after_a_rollback(Product::MariaDb);
}

#[test]
fn a_scanned_table_is_read_again_and_a_first_slot_comes_and_goes() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    let rates = table_pair(&site, "rates", "rate INT", "rate INT");
    site.server
        .sql("INSERT INTO rates_copy VALUES (1, 2), (2, 3); CREATE TABLE totals (id INT PRIMARY KEY, total INT)");
    let order = |customer: i32, amount: i32| serde_json::json!({"sensor": "a", "customer": customer, "amount": amount});
    append(&site.cluster, "test/orders", &[order(1, 10), order(2, 20), order(2, 1)]);
    let script = |total: &str, table: &str| {
        format!(
            "{rates} {} CREATE TABLE orders ({ORDERS}) WITH ('connector' = 'stream-store', 'stream' = 'test/orders');
             INSERT INTO totals SELECT customer, SUM({total}) FROM orders JOIN {table} r ON customer = r.id GROUP BY customer",
            site.table("totals", &format!("{KEY}, total INT"), "")
        )
    };
    let job = submit(&site.cluster, &script("amount", "rates_copy"), &["-p", "2"]);
    await_totals(&site, "VALUES (1, 10), (2, 21)");
    site.server.sql("DELETE FROM rates_copy WHERE id = 1");
    update_during(&site, &job, &script("amount * rate", "rates_copy"), "SELECT ?");
    append(&site.cluster, "test/orders", &[order(2, 100)]);
    await_totals(&site, "VALUES (2, 363)");

    site.server.sql("INSERT INTO rates VALUES (1, 5)");
    update_during(&site, &job, &script("amount * rate", "rates"), "SELECT ?");
    site.server.sql("INSERT INTO rates VALUES (2, 1)");
    await_totals(&site, "VALUES (1, 50), (2, 121)");
    let rollback = asked(&site.cluster, &["update", &job, "--rollback"]);
    await_totals(&site, "VALUES (2, 363)");
    let slots = || site.server.sql("SELECT COUNT(*) FROM pg_replication_slots");
    assert_eq!(slots(), ["1"], "the savepoint of the replaced version needs the slot");
    asked(&site.cluster, &["snapshots", "delete", rollback["savepoint"].as_str().expect("a savepoint")]);
    becomes(vec!["0".to_owned()], slots);
}

#[test]
fn another_spelling_of_a_captured_table_does_not_copy_it_again() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    let tables = table_pair(&site, "rates", "rate INT", "rate INT") + &site.table("log", "id INT", "");
    site.server.sql("CREATE TABLE log (id INT); INSERT INTO rates VALUES (1, 2)");
    let script = |options: &str| {
        let source = format!("'postgres-cdc', 'scan.read-changelog-as-append-only.enabled' = 'true'{options}");
        tables.replace("'postgres-cdc'", &source) + "INSERT INTO log SELECT id FROM rates"
    };
    let job = submit(&site.cluster, &script(""), &[]);
    let logged = || site.server.sql("SELECT id FROM log ORDER BY id");
    becomes(["1"], logged);

    let wider = script("").replacen("'rates'", "'rates|fees'", 1);
    let error = rejection(&site, &job, &wider);
    assert!(error.contains("would be read again"), "{error}");

    let defaults = script(", 'schema-name' = 'public', 'scan.startup.mode' = 'initial'");
    let update = asked(&site.cluster, &["update", &job, &site.cluster.write("new.sql", &defaults)]);
    assert!(update["steps"].as_array().expect("steps").iter().all(|step| step["action"] == "kept"), "{update:#}");
    site.server.sql("INSERT INTO rates VALUES (2, 3)");
    becomes(["1", "2"], logged);
}
