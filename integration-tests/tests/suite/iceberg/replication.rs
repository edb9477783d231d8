//! Tests `REPLICATE DATABASE` into an Iceberg catalog.

use weir_testkit::database::{DatabaseServer, PASSWORD, Product};

use super::Lake;
use crate::support::capture::becomes;

#[test]
fn a_database_is_followed_through_its_migrations() {
    let Some((mut lake, server)) = Lake::start().zip(DatabaseServer::start(Product::Postgres)) else { return };
    server.sql(
        "CREATE TABLE orders (id INT PRIMARY KEY, code VARCHAR(8), total DECIMAL(9, 2), day DATE);
         INSERT INTO orders SELECT n, n, n / 4.0, '2026-01-31' FROM generate_series(1, 300) n;
         CREATE TABLE notes (owner TEXT, line INT, tags TEXT[], PRIMARY KEY (owner, line));
         INSERT INTO notes VALUES ('a', 1, '{x,y}'), ('b', 1, NULL)",
    );
    let script = format!(
        "REPLICATE DATABASE ('connector' = 'postgres-cdc', 'database-name' = 'postgres', 'hostname' = '127.0.0.1', 'port' = '{}',
             'username' = '{}', 'password' = '{PASSWORD}') INTO lake.shop",
        server.port(),
        server.user()
    );
    let job = &lake.submit(&script, &[]);
    let follows = |lake: &Lake, table: &str, columns: &str| {
        let mut expected = server.sql(&format!("SELECT {columns} FROM {table}"));
        expected.sort();
        becomes((expected, "null".to_owned()), || {
            let shown = lake.show(job);
            assert_ne!(shown["job"]["state"], "FAILED", "{}", shown["job"]["failure"]);
            (lake.catalog.rows(&format!("shop.{table}")), shown["job"]["out_of_sync"].to_string())
        });
    };
    follows(&lake, "orders", "*");
    assert_eq!(lake.catalog.rows("shop.notes"), ["a|1|[x, y]", "b|1|null"]);
    server.sql(
        "DELETE FROM orders WHERE id > 250; UPDATE orders SET id = -id WHERE id < 9; ALTER TABLE orders ADD note TEXT",
    );
    server.sql("UPDATE orders SET note = 'new' WHERE id = 20");
    follows(&lake, "orders", "id, code, total, day, COALESCE(note, 'null')");

    lake.cluster.kill("tm-1");
    server.sql(
        "CREATE TABLE items (id INT PRIMARY KEY, name TEXT); INSERT INTO items VALUES (1, 'one'); DELETE FROM orders WHERE id > 200;
         ALTER TABLE orders ADD tax INT DEFAULT 7, ALTER id TYPE BIGINT; INSERT INTO orders VALUES (5000000000, '9', 1, '2027-01-01')",
    );
    lake.cluster.restart("tm-1");
    follows(&lake, "orders", "id, code, total, day, COALESCE(note, 'null'), tax");
    follows(&lake, "items", "*");

    server.sql("ALTER TABLE orders ALTER code TYPE INT USING code::int; UPDATE orders SET code = code + 1");
    server.sql(
        "ALTER TABLE items DROP CONSTRAINT items_pkey, ADD PRIMARY KEY (name); INSERT INTO items VALUES (1, 'uno')",
    );
    follows(&lake, "items", "*");
    let sum = "SELECT COUNT(*), SUM(CAST(code AS INT)) FROM lake.shop.orders";
    becomes(true, || lake.catalog.metadata("shop.orders").to_string().contains("code_old"));
    becomes(server.sql("SELECT COUNT(*), SUM(code) FROM orders"), || lake.sql(sum));
    becomes(0, || lake.cluster.weir(&["resync", job, "--check"]).code);

    lake.cluster.weir_json(&["cancel", job]);
    server.sql("DELETE FROM orders WHERE id % 2 = 0");
    lake.submit(&script.replace("'hostname'", "'slot.name' = 'second', 'hostname'"), &[]);
    becomes(server.sql("SELECT COUNT(*), SUM(code) FROM orders"), || lake.sql(sum));
    assert_eq!(
        lake.python("print(len(catalog.load_table('shop.orders').scan().to_arrow()))"),
        server.sql("SELECT COUNT(*) FROM orders")
    );
}
