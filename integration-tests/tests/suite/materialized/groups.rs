//! Tests that the tables of sessions share a job, and that statements and commands affect only the table that they name.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::proxy::Proxy;
use weir_testkit::database::{DatabaseServer, Product};

use super::{ORDERS, TOTALS, order, shell_rows};
use crate::support::capture::{becomes, source_options};
use crate::support::jobmanagers::asked;

/// This table has no key, unlike its input and its reader.
const AMOUNTS: &str = "CREATE MATERIALIZED TABLE amounts AS SELECT total FROM totals";
const REVENUE: &str = "CREATE MATERIALIZED TABLE revenue AS SELECT SUM(total) AS total FROM amounts";
const SALES: &str = "CREATE MATERIALIZED TABLE sales AS SELECT COUNT(*) AS n FROM orders";

/// Runs statements in a new session, and returns its output followed by its warnings.
#[track_caller]
fn execute(cluster: &Cluster, statements: &str) -> String {
    let ran = cluster.weir(&["sql", "-e", statements]);
    assert_eq!(ran.code, 0, "{statements}: {}", ran.stderr);
    ran.stdout + &ran.stderr
}

#[track_caller]
fn fails(cluster: &Cluster, arguments: &[&str], expected: &str) {
    let ran = cluster.weir(arguments);
    assert!(ran.code != 0 && ran.stderr.contains(expected), "{arguments:?}: {}", ran.stderr);
}

fn active_jobs(cluster: &Cluster) -> Vec<String> {
    let name = |job: &Value| job["name"].as_str().expect("a name").to_owned();
    let mut names: Vec<String> = cluster.weir_json(&["list"]).as_array().expect("jobs").iter().map(name).collect();
    names.sort();
    names
}

#[test]
fn the_tables_of_concurrent_sessions_share_one_job_unless_they_cannot() {
    let cluster = Cluster::start(1, 2);
    order(&cluster, [(1, 10), (2, 5), (3, 1)]);
    execute(&cluster, ORDERS);
    std::thread::scope(|threads| {
        for limit in 1..=3 {
            let cluster = &cluster;
            threads.spawn(move || {
                let query = format!("SELECT SUM(amount) AS total FROM orders WHERE customer <= {limit}");
                let said = execute(cluster, &format!("CREATE MATERIALIZED TABLE first_{limit} AS {query}"));
                assert!(said.contains(&format!("(first_{limit}) submitted")), "{said}");
            });
        }
    });
    execute(
        &cluster,
        "CREATE VIEW doubled AS SELECT 2 * total AS total FROM first_1;
         CREATE DATABASE shop; USE shop;
         CREATE MATERIALIZED TABLE top AS SELECT total FROM default_database.doubled",
    );
    let all = || ["first_1", "first_2", "first_3", "shop.top"].map(|table| shell_rows(&cluster, table).concat());
    assert_eq!(all(), ["10", "15", "16", "20"]);
    assert_eq!(active_jobs(&cluster), ["tables.default.default"]);

    // The input of the new query was created later than the table.
    execute(&cluster, "ALTER MATERIALIZED TABLE first_1 AS SELECT total + 1 AS total FROM first_3");
    assert_eq!(all(), ["17", "15", "16", "34"]);
    for (statement, expected) in [
        ("CREATE MATERIALIZED TABLE bad AS\n  SELECT missing FROM orders", "line 2, column 10"),
        ("ALTER MATERIALIZED TABLE first_3 AS SELECT 1 AS other", "first_1 would no longer be valid"),
        ("ALTER MATERIALIZED TABLE first_3 AS SELECT total FROM first_1", "would depend on itself"),
        ("DROP MATERIALIZED TABLE first_3", "first_1"),
    ] {
        fails(&cluster, &["sql", "-e", statement], expected);
    }
    assert_eq!(all(), ["17", "15", "16", "34"]);
    let snapshots = asked(&cluster, &["snapshots", "list"]).to_string();
    assert!(!snapshots.contains("\"sp-"), "{snapshots}");

    let said = execute(&cluster, &format!("SET 'table.exec.state.ttl' = '1 d'; {SALES}"));
    assert!(said.contains("sales cannot join group default: 'table.exec.state.ttl' is '1 d' in the session"), "{said}");
    assert_eq!(shell_rows(&cluster, "sales"), ["3"]);
    assert_eq!(active_jobs(&cluster), ["sales", "tables.default.default"]);
    let apart = "CREATE MATERIALIZED TABLE apart WITH ('group' = 'other') AS SELECT * FROM orders";
    fails(&cluster, &["sql", "-e", apart], "the job needs 1 task slot, but 0 are free");
}

#[test]
fn statements_and_commands_affect_only_a_table_and_its_dependants() {
    let mut cluster = Cluster::start(1, 2);
    order(&cluster, [(1, 10)]);
    execute(&cluster, &format!("{ORDERS}; BEGIN STATEMENT SET; {TOTALS}; {AMOUNTS}; {REVENUE}; {SALES}; END"));
    let all = |cluster: &Cluster| ["totals", "revenue", "sales"].map(|table| shell_rows(cluster, table).concat());
    becomes(["1,10", "10", "1"], || all(&cluster));

    let said = execute(&cluster, "ALTER MATERIALIZED TABLE amounts SUSPEND");
    assert!(said.contains("the tables that read amounts are suspended too: revenue"), "{said}");
    execute(&cluster, "ALTER MATERIALIZED TABLE amounts RESUME");
    asked(&cluster, &["suspend", "totals"]);
    order(&cluster, [(1, 5)]);
    becomes(["1,10", "10", "2"], || all(&cluster));
    let said = execute(&cluster, "SELECT * FROM revenue");
    assert!(said.contains("its input totals is SUSPENDED"), "{said}");
    fails(&cluster, &["sql", "-e", "ALTER MATERIALIZED TABLE revenue AS SELECT total FROM totals"], "totals RESUME");
    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    order(&cluster, [(1, 1)]);
    becomes(["1,10", "10", "3"], || all(&cluster));

    execute(&cluster, "ALTER MATERIALIZED TABLE sales SUSPEND");
    assert_eq!(active_jobs(&cluster), [""; 0]);
    order(&cluster, [(1, 1)]);
    execute(&cluster, "CREATE MATERIALIZED TABLE largest AS SELECT MAX(amount) AS amount, COUNT(*) AS n FROM orders");
    becomes(["10,4"], || shell_rows(&cluster, "largest"));
    assert_eq!(all(&cluster), ["1,10", "10", "3"]);
    asked(&cluster, &["resume", "totals"]);
    assert_eq!(all(&cluster), ["1,17", "17", "3"]);
    execute(&cluster, "ALTER MATERIALIZED TABLE sales RESUME");

    asked(&cluster, &["update", "sales", &cluster.write("sales.sql", &format!("{SALES} WHERE amount > 1"))]);
    assert_eq!(all(&cluster), ["1,17", "17", "2"]);
    fails(&cluster, &["update", "sales", &cluster.write("other.sql", REVENUE)], "can only define that table");
    fails(&cluster, &["update", "totals", "--rollback"], "can only define that table");
    asked(&cluster, &["stop", "sales"]);
    asked(&cluster, &["cancel", "largest"]);
    fails(&cluster, &["sql", "-e", "SHOW CREATE MATERIALIZED TABLE largest"], "does not exist");
    order(&cluster, [(1, 3)]);
    becomes(["1,20", "20", "2"], || all(&cluster));
}

#[test]
fn a_savepoint_restores_the_tables_that_it_has_and_no_later_one() {
    let cluster = Cluster::start(1, 2);
    order(&cluster, [(1, 10), (2, 5)]);
    execute(&cluster, &format!("{ORDERS}; {TOTALS}; {AMOUNTS}"));
    asked(&cluster, &["savepoint", "totals", "--name", "early"]);
    execute(&cluster, REVENUE);
    let script = |arguments: &[&str]| cluster.write("group.sql", &cluster.weir(arguments).stdout);
    let current = script(&["job", "script", "tables.default.default"]);
    asked(&cluster, &["stop", "tables.default.default"]);
    order(&cluster, [(1, 1)]);
    fails(&cluster, &["run", "-d", "-s", "early", &current], "created or altered since the snapshot");

    asked(&cluster, &["run", "-d", "-s", "early", &script(&["snapshots", "show", "early", "--query"])]);
    execute(&cluster, REVENUE);
    assert_eq!(shell_rows(&cluster, "revenue"), ["16"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_follows_its_database_to_another_address() {
    let Some(database) = DatabaseServer::start(Product::Postgres) else { return };
    let cluster = Cluster::start(1, 2);
    let old_address = Proxy::to(format!("127.0.0.1:{}", database.port())).await;
    let old_port = old_address.address().rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    for table in ["a", "b"] {
        database.sql(&format!("CREATE TABLE {table} (id INT PRIMARY KEY); INSERT INTO {table} VALUES (1)"));
        let options = source_options(&database, old_port, table);
        let columns = "id INT PRIMARY KEY NOT ENFORCED";
        execute(&cluster, &format!("CREATE TABLE {table} ({columns}) WITH ('connector' = 'postgres-cdc', {options})"));
    }
    execute(
        &cluster,
        "CREATE MATERIALIZED TABLE total AS SELECT SUM(id) AS n FROM (SELECT id FROM a UNION ALL SELECT id FROM b)",
    );
    assert_eq!(shell_rows(&cluster, "total"), ["2"]);
    old_address.cut();
    database.sql("DELETE FROM a; INSERT INTO b VALUES (10)");

    asked(&cluster, &["suspend", "tables.default.default"]);
    for table in ["a", "b"] {
        execute(&cluster, &format!("ALTER TABLE {table} SET ('port' = '{}')", database.port()));
    }
    execute(&cluster, "ALTER MATERIALIZED TABLE total RESUME");
    becomes(["11"], || shell_rows(&cluster, "total"));
}
