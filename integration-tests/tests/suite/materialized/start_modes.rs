//! Tests that a table begins at the point that `START_MODE` selects, and keeps it.

use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, ORDERS, Psql, order};
use crate::support::capture::becomes;

fn total(name: &str, mode: &str, amount: &str) -> String {
    format!(
        "CREATE OR ALTER MATERIALIZED TABLE {name} FRESHNESS = INTERVAL '0.2' SECOND START_MODE = {mode} AS
         SELECT customer, SUM({amount}) AS total FROM orders GROUP BY customer"
    )
}

#[test]
fn each_table_keeps_its_own_start_through_edits_and_restarts() {
    let mut cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let read = || ["whole", "early", "late"].map(|table| psql.rows(&format!("SELECT total FROM {table}")).concat());
    order(&cluster, [(1, 1)]);
    psql.rows(ORDERS);
    psql.rows(&total("early", "FROM_NOW", "amount"));
    order(&cluster, [(1, 10)]);
    psql.rows(&total("whole", "FROM_BEGINNING", "amount"));
    psql.rows(&total("late", "RESUME_OR_FROM_NOW", "amount"));
    order(&cluster, [(1, 100)]);
    becomes(["111", "110", "100"].map(str::to_owned), read);

    psql.rows(&total("early", "RESUME_OR_FROM_BEGINNING", "amount * 2"));
    psql.rows(
        "ALTER MATERIALIZED TABLE late AS SELECT customer, SUM(amount * 3) AS total FROM orders GROUP BY customer",
    );
    psql.rows("ALTER MATERIALIZED TABLE late RENAME TO later");
    psql.rows("ALTER MATERIALIZED TABLE later RENAME TO late");
    cluster.kill("tm-1");
    order(&cluster, [(1, 1_000)]);
    cluster.restart("tm-1");
    becomes(["1111", "2220", "3300"].map(str::to_owned), read);

    psql.fails(&total("early", "FROM_BEGINNING", "amount"), "START_MODE");
    psql.fails(&total("recent", "FROM_NOW(INTERVAL '1' DAY)", "amount"), "filter the rows by their time");
    psql.fails("CREATE MATERIALIZED TABLE copy START_MODE = FROM_NOW AS SELECT * FROM whole", "reads no stream");
}

#[test]
fn an_edit_that_would_leave_a_gap_in_a_changelog_is_rejected() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let read = || psql.rows("SELECT op, total FROM history ORDER BY total, op");
    psql.rows(ORDERS);
    order(&cluster, [(1, 1)]);
    psql.rows(&total("totals", "FROM_BEGINNING", "amount"));
    psql.rows("CREATE MATERIALIZED TABLE history AS SELECT * FROM TO_CHANGELOG(input => TABLE totals)");
    assert_eq!(read(), ["INSERT|1"]);
    order(&cluster, [(1, 10)]);
    becomes(["INSERT|1", "UPDATE_BEFORE|1", "UPDATE_AFTER|11"].map(str::to_owned).to_vec(), read);

    psql.fails(&total("totals", "FROM_BEGINNING", "amount * 2"), "Drop history");
    psql.rows("DROP MATERIALIZED TABLE history");
    psql.rows(&total("totals", "FROM_BEGINNING", "amount * 2"));
    assert_eq!(psql.rows("SELECT total FROM totals"), ["22"]);
}
