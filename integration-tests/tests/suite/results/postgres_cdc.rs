//! Runs jobs over `postgres-cdc` tables that share a replication slot.

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_until;
use weir_integration_tests::polling::Polling;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};

use crate::support::{runs_after, submit};

const QUERY: &str = "SELECT region, SUM(amount) FROM orders JOIN customers ON customer = customers.id GROUP BY region";

fn script(server: &DatabaseServer, password_file: &str) -> String {
    let login = format!("'username' = 'postgres', 'password' = 'secret:file:{password_file}'");
    let source = format!(
        "'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'port' = '{}', {login}, 'database-name' = 'postgres',
         'schema-name' = 'public', 'slot.name' = 'shop', 'decoding.plugin.name' = 'decoderbufs'",
        server.port()
    );
    format!(
        "SET 'execution.checkpointing.interval' = '300 ms';
         CREATE TABLE orders (id INT PRIMARY KEY NOT ENFORCED, customer INT, amount BIGINT)
         WITH ({source}, 'table-name' = 'orders');
         CREATE TABLE customers (id INT PRIMARY KEY NOT ENFORCED, region INT NOT NULL)
         WITH ({source}, 'table-name' = 'customers', 'changelog-mode' = 'upsert');
         CREATE TABLE totals (region INT PRIMARY KEY NOT ENFORCED, amount BIGINT)
         WITH ('connector' = 'jdbc', 'url' = '{}', {login}, 'table-name' = 'totals');
         INSERT INTO totals {QUERY};",
        server.jdbc_url()
    )
}

/// Changes both tables, and waits until the job's result equals the database's.
async fn write_and_compare(server: &DatabaseServer, round: u32) {
    server.sql(&format!(
        "UPDATE orders SET amount = amount + 1, customer = customer + 1 WHERE id % 7 = {round};
         UPDATE orders SET id = -id WHERE id % 11 = {round}; DELETE FROM customers WHERE id % 20 = {round};
         UPDATE customers SET region = (region + 1) % 3 WHERE id % 5 = {round}"
    ));
    let expected = server.sql(&format!("{QUERY} ORDER BY region"));
    let polling = Polling::start();
    loop {
        let actual = server.sql("SELECT * FROM totals ORDER BY region");
        if actual == expected {
            return;
        }
        assert!(polling.retry_async().await, "round {round}: {actual:?} instead of {expected:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_resume_follow_a_renamed_database() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(
        r"CREATE TABLE totals (total bigint, id int PRIMARY KEY); CREATE DATABASE shop;
          \connect shop
          CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE other (id int PRIMARY KEY);
          ALTER TABLE orders REPLICA IDENTITY FULL; INSERT INTO orders VALUES (1), (2), (4)",
    );
    let login = format!("'username' = 'postgres', 'password' = '{PASSWORD}'");
    let script = |database: &str, table: &str| {
        format!(
            "CREATE TABLE orders (id INT PRIMARY KEY NOT ENFORCED) WITH ('connector' = 'postgres-cdc', {login},
               'hostname' = '127.0.0.1', 'port' = '{}', 'database-name' = '{database}', 'table-name' = '{table}', 'slot.name' = 's');
             CREATE TABLE totals (total BIGINT, id INT PRIMARY KEY NOT ENFORCED)
               WITH ('connector' = 'jdbc', 'url' = '{}', {login}, 'table-name' = 'totals');
             INSERT INTO totals SELECT SUM(CAST(id AS BIGINT)), id / 100 FROM orders GROUP BY id / 100;",
            server.port(),
            server.jdbc_url()
        )
    };
    let cluster = Cluster::start(1, 1);
    let job = submit(&cluster, &script("shop", "orders"), &[]);
    has_rows(&server, "SELECT total FROM totals", &["7"]).await;
    let savepoint = cluster.weir_json(&["stop", &job])["id"].take();
    let savepoint = savepoint.as_str().expect("an id");
    server.sql(
        r"ALTER DATABASE shop RENAME TO store;
          \connect store
          DELETE FROM orders WHERE id = 2",
    );
    let rejected =
        cluster.weir(&["run", "-d", "-s", savepoint, &cluster.write("other.sql", &script("store", "other"))]);
    assert!(rejected.stderr.contains("matches no operator"), "{}", rejected.stderr);
    let job = submit(&cluster, &script("store", "orders"), &["-s", savepoint]);
    has_rows(&server, "SELECT total FROM totals", &["5"]).await;
    cluster.weir_json(&["stop", &job]);
    server.sql(
        r"ALTER DATABASE store RENAME TO market;
          \connect market
          INSERT INTO orders VALUES (8)",
    );
    cluster.weir_json(&["resume", &job, &cluster.write("market.sql", &script("market", "orders"))]);
    has_rows(&server, "SELECT total FROM totals", &["13"]).await;
}

async fn has_rows(server: &DatabaseServer, query: &str, expected: &[&str]) {
    let polling = Polling::start();
    while server.sql(query) != expected {
        assert!(polling.retry_async().await, "{:?} instead of {expected:?}", server.sql(query));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_share_a_slot_across_a_rescale_and_a_restore() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(
        "CREATE TABLE orders (id int PRIMARY KEY, customer int, amount bigint); ALTER TABLE orders REPLICA IDENTITY FULL;
         CREATE TABLE customers (id int PRIMARY KEY, region int); CREATE TABLE totals (region int PRIMARY KEY, amount bigint);
         INSERT INTO orders SELECT n, n % 100, n FROM generate_series(1, 3000) n;
         INSERT INTO customers SELECT n, n % 3 FROM generate_series(0, 99) n",
    );
    let cluster = Cluster::start(2, 2);
    let script = script(&server, &cluster.write("password", PASSWORD));
    let job = submit(&cluster, &script, &["-p", "2"]);
    write_and_compare(&server, 0).await;
    cluster.weir_json(&["rescale", &job, "-p", "3"]);
    runs_after(&cluster, &job, 1).await;
    write_and_compare(&server, 1).await;
    assert_eq!(server.sql("SELECT slot_name FROM pg_replication_slots WHERE NOT temporary"), ["shop"]);
    job_until(&cluster, &job, "both sources report no lag", |detail| {
        detail.chains.iter().flat_map(|chain| &chain.subtasks).filter(|subtask| subtask.lag == Some(0)).count() == 2
    })
    .await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    server.sql("DELETE FROM orders WHERE id % 13 = 0");
    submit(&cluster, &script, &["-p", "1", "-s", savepoint["id"].as_str().expect("an id")]);
    write_and_compare(&server, 2).await;
}
