//! Tests the statements that create, alter, suspend and drop materialized tables, and the forms of their rows.

use serde_json::json;
use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, ORDERS, Psql, TOTALS, append, order};
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::submit;

#[test]
fn a_table_is_created_altered_suspended_and_dropped() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let all = || psql.rows("SELECT * FROM totals ORDER BY customer");
    order(&cluster, [(1, 10), (2, 5), (1, 7)]);
    psql.rows(ORDERS);
    psql.rows(TOTALS);
    becomes(["1|17", "2|5"], all);
    assert_eq!(psql.rows("SELECT total FROM totals WHERE customer = 2"), ["5"]);
    let through_shell = cluster.weir(&["--json", "sql", "-e", "SELECT `total` FROM totals WHERE customer = 2"]);
    assert_eq!(through_shell.stdout.trim(), r#"{"total":5}"#, "{}", through_shell.stderr);
    assert_eq!(cluster.weir_json(&["list", "-a"]).as_array().expect("jobs").len(), 1, "a read has started a job");
    assert_eq!(psql.rows("\\d totals"), ["customer|integer|||", "total|integer|||"]);
    psql.fails(TOTALS, "42P07: materialized table totals already exists");
    psql.fails(&ORDERS.replace("TABLE orders", "TABLE totals"), "42P07");
    psql.fails("INSERT INTO totals VALUES (1, 1)", "is a materialized table");
    psql.fails("SELECT * FROM orders", "42P01");
    psql.fails("SELECT 1 / (total - 5) FROM totals", "22012");
    psql.fails("SET statement_timeout = 200; SELECT max(value % 7) FROM generate_series(1, 100000000000)", "57014");

    asked(&cluster, &["savepoint", "totals", "--name", "before"]);
    order(&cluster, [(3, 1), (2, 1)]);
    psql.rows("ALTER MATERIALIZED TABLE totals AS SELECT customer, SUM(amount) AS total, COUNT(*) AS n FROM orders GROUP BY customer");
    assert_eq!(all(), ["1|17|2", "2|6|2", "3|1|1"]);
    let growth = "SELECT customer, new.total - coalesce(old.total, 0)
        FROM totals new LEFT JOIN totals AS OF SAVEPOINT 'before' old USING (customer) ORDER BY 1";
    assert_eq!(psql.rows(growth), ["1|0", "2|1", "3|1"]);
    let definition = psql.rows("SHOW CREATE MATERIALIZED TABLE totals").concat();
    assert!(
        definition.contains("FRESHNESS = INTERVAL '0.2' SECOND AS SELECT customer, SUM(amount) AS total, COUNT"),
        "{definition}"
    );

    psql.rows("ALTER MATERIALIZED TABLE totals SUSPEND");
    order(&cluster, [(3, 1)]);
    assert_eq!(all(), ["1|17|2", "2|6|2", "3|1|1"]);
    psql.rows("ALTER MATERIALIZED VIEW totals RESUME");
    becomes(["1|17|2", "2|6|2", "3|2|2"], all);

    psql.rows("ALTER MATERIALIZED TABLE totals SUSPEND");
    psql.rows("DROP MATERIALIZED TABLE totals");
    psql.fails("SELECT * FROM totals", "42P01");
    psql.rows("DROP MATERIALIZED TABLE IF EXISTS totals");
    psql.rows(TOTALS);
    becomes(["1|17", "2|6", "3|2"], all);
    psql.rows("DROP MATERIALIZED TABLE totals");
    assert_eq!(psql.rows("SELECT count(*) FROM information_schema.tables WHERE table_schema = 'public'"), ["0"]);
}

#[test]
fn tables_with_and_without_keys_have_the_rows_of_their_queries() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let orders = |rows: &[(Option<i64>, i64)]| {
        append(
            &cluster,
            "test/orders",
            rows.iter().map(|(customer, amount)| json!({"customer": customer, "amount": amount})),
        );
    };
    orders(&[(Some(1), 5), (Some(1), 5), (Some(2), 10), (None, 3)]);
    let set = [
        ORDERS,
        "SET 'parallelism.default' = '2'",
        "BEGIN STATEMENT SET",
        TOTALS,
        "CREATE MATERIALIZED VIEW copies AS SELECT * FROM orders",
        "CREATE MATERIALIZED VIEW sums (amount) AS SELECT total FROM totals WHERE total < 20",
        "CREATE MATERIALIZED VIEW whole AS SELECT COUNT(*) AS n FROM orders",
        "CREATE MATERIALIZED VIEW seen (PRIMARY KEY (customer) NOT ENFORCED) AS SELECT customer, 1 AS one FROM orders",
        "CREATE MATERIALIZED VIEW seen_count AS SELECT COUNT(*) AS n FROM seen",
        "END",
    ];
    psql.run(&set).unwrap();
    let all = || {
        let tables = ["totals", "copies", "sums", "whole", "seen", "seen_count"];
        tables.map(|table| psql.rows(&format!("SELECT * FROM {table} ORDER BY 1")).join(" "))
    };
    becomes(["1|10 2|10 |3", "1|5 1|5 2|10 |3", "3 10 10", "4", "1|1 2|1 |1", "3"], all);
    orders(&[(Some(2), 10), (None, 3)]);
    becomes(["1|10 2|20 |6", "1|5 1|5 2|10 2|10 |3 |3", "6 10", "6", "1|1 2|1 |1", "3"], all);
    assert_eq!(psql.rows("SELECT count(*) FROM copies WHERE customer IN (1, 2) AND amount = 10"), ["2"]);

    psql.fails("DROP MATERIALIZED TABLE totals", "sums");
    psql.rows("DROP MATERIALIZED TABLE sums");
    psql.fails("SELECT * FROM sums", "42P01");
    assert_eq!(psql.rows("SELECT n FROM whole"), ["6"]);
}

#[test]
fn the_tables_of_a_failed_script_can_be_dropped() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 10)]);
    let numbers = "CREATE MATERIALIZED TABLE numbers AS SELECT CAST(REPEAT('9', customer) AS INT) AS n FROM orders";
    submit(&cluster, &[ORDERS, "SET 'restart-strategy.type' = 'none'", TOTALS, numbers].join(";"), &[]);
    becomes(["9"], || psql.rows("SELECT * FROM numbers"));
    order(&cluster, [(0, 5)]);
    becomes(true, || psql.rows("SHOW MATERIALIZED TABLES").concat().contains("FAILED"));

    psql.rows("DROP MATERIALIZED TABLE numbers");
    becomes(["0|5", "1|10"], || psql.rows("SELECT * FROM totals ORDER BY 1"));
    psql.rows("DROP MATERIALIZED TABLE totals");
    assert_eq!(psql.rows("SHOW MATERIALIZED TABLES"), [""; 0]);
}

#[test]
fn readers_are_warned_until_a_failed_table_resumes_with_its_repaired_source() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 10)]);
    psql.rows(ORDERS);
    // A malformed record fails the job of a script, whereas a group would count it.
    submit(&cluster, TOTALS, &[]);
    psql.rows("CREATE MATERIALIZED TABLE revenue AS SELECT SUM(total) AS total FROM totals");
    let strict = |query: &str| psql.run(&["SET weir_stale_tables = error", query]);
    becomes(Ok(vec!["10".to_owned()]), || strict("SELECT * FROM revenue"));
    super::append(&cluster, "test/orders", [serde_json::json!({"customer": 1, "amount": "unknown"})]);
    order(&cluster, [(1, 7)]);

    let upstream = "materialized table revenue is stale: the job of its input totals is FAILED, and the rows are from";
    becomes(true, || cluster.weir(&["sql", "-e", "SELECT * FROM revenue"]).stderr.contains(upstream));
    assert!(strict("SELECT * FROM revenue").unwrap_err().contains(upstream));
    let lookup = psql.command(&["SELECT total FROM totals WHERE customer = 1"]).output().unwrap();
    assert_eq!(lookup.stdout, b"10\n");
    assert!(String::from_utf8_lossy(&lookup.stderr).contains("totals is stale: its job is FAILED"), "{lookup:?}");

    psql.rows("ALTER TABLE orders SET ('json.ignore-parse-errors' = 'true')");
    psql.rows("ALTER MATERIALIZED TABLE totals RESUME");
    becomes(Ok(vec!["17".to_owned()]), || strict("SELECT * FROM revenue"));

    psql.rows(
        "ALTER MATERIALIZED TABLE totals AS SELECT customer, SUM(CAST(amount AS BIGINT)) AS total FROM orders GROUP BY customer",
    );
    becomes(true, || {
        strict("SELECT * FROM revenue").is_err_and(|error| error.contains("cannot follow the new columns of totals"))
    });
}
