//! Tests that the tables of a group are built from the stored rows of their inputs, after the original input has expired.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, ORDERS, Psql, TOTALS, order};
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;

/// Each order occurs many times, so the table without a key has copies.
fn nth_order(number: i64) -> (i64, i64) {
    (number % 7, number % 5)
}

/// Returns the expected rows of `report` for these orders, if `large` has the amounts of at least `least`.
fn report(numbers: Range<i64>, least: i64) -> Vec<String> {
    let mut customers = BTreeMap::<i64, (i64, i64)>::new();
    for (customer, amount) in numbers.map(nth_order) {
        let (total, large) = customers.entry(customer).or_default();
        *total += amount;
        *large += i64::from(amount >= least);
    }
    customers.iter().map(|(customer, (total, large))| format!("{customer}|{total}|{large}")).collect()
}

#[test]
fn layers_are_built_and_altered_from_stored_rows() {
    let mut cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let create = |name: &str, query: &str| {
        let statement = format!("CREATE MATERIALIZED VIEW {name} FRESHNESS = INTERVAL '0.2' SECOND AS {query}");
        psql.run(&["SET 'parallelism.default' = '2'", &statement]).unwrap_or_else(|error| panic!("{name}: {error}"));
    };
    order(&cluster, (0..5_000).map(nth_order));
    psql.rows(ORDERS);
    create("events", "SELECT * FROM orders");
    assert_eq!(psql.rows("SELECT COUNT(*) FROM events"), ["5000"]);

    asked(&cluster, &["stream", "truncate", "test/orders", "--before", "0=4000", "--force"]);
    create("totals", "SELECT customer, SUM(amount) AS total FROM events GROUP BY customer");
    create("large", "SELECT customer FROM events WHERE amount >= 3");
    create("counts", "SELECT customer, COUNT(*) AS n FROM large GROUP BY customer");
    create("report", "SELECT customer, total, n FROM totals JOIN counts USING (customer)");
    let read = || psql.rows("SELECT * FROM report ORDER BY customer");
    assert_eq!(read(), report(0..5_000, 3));

    // This table has no key, and its rows are retracted.
    create("sizes", "SELECT n % 2 AS parity FROM report");
    create("overall", "SELECT COUNT(*) AS n FROM sizes");
    create("nothing", "SELECT COUNT(*) AS n FROM events WHERE amount < 0");
    let remaining =
        "CREATE MATERIALIZED VIEW remaining AS SELECT COUNT(*) AS n FROM orders JOIN totals USING (customer)";
    let said = String::from_utf8(psql.command(&[remaining]).output().unwrap().stderr).unwrap();
    assert!(said.contains("the oldest records of orders have been deleted"), "{said}");
    assert_eq!(psql.rows("SELECT overall.n, nothing.n, remaining.n FROM overall, nothing, remaining"), ["7|0|1000"]);

    order(&cluster, (5_000..6_003).map(nth_order));
    psql.fails("ALTER MATERIALIZED VIEW events AS SELECT customer, amount + 1 AS amount FROM orders", "no longer has");
    psql.rows("DROP MATERIALIZED VIEW remaining");
    psql.rows("ALTER MATERIALIZED VIEW large AS SELECT customer FROM events WHERE amount >= 1");
    becomes(report(0..6_003, 1), read);

    cluster.kill("tm-1");
    order(&cluster, (6_003..7_001).map(nth_order));
    cluster.restart("tm-1");
    becomes(report(0..7_001, 1), read);
    assert_eq!(psql.rows("SELECT overall.n, nothing.n FROM overall, nothing"), ["7|0"]);
}

/// A function that reports its first call, and is slow for as long as a file exists.
const THROTTLED: &str = "
import os, time

def throttled(value: int) -> int:
    if os.path.exists('DIRECTORY/slow'):
        open('DIRECTORY/called', 'w').close()
        time.sleep(0.001)
    return value
";

#[test]
fn other_tables_refresh_while_a_table_is_built_and_a_restart_repeats_no_row() {
    const CUSTOMERS: i64 = 100_000;
    if !weir_testkit::functions::has_python() {
        return;
    }
    let mut cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let slow = PathBuf::from(cluster.write("slow", ""));
    let called = slow.with_file_name("called");
    let module = cluster.write("pace.py", &THROTTLED.replace("DIRECTORY", slow.parent().unwrap().to_str().unwrap()));
    let function =
        format!("SET 'python.files' = '{module}'; CREATE FUNCTION throttled AS 'pace.throttled' LANGUAGE PYTHON");
    let declared = cluster.weir(&["sql", "-e", &function]);
    assert_eq!(declared.code, 0, "{}", declared.stderr);
    order(&cluster, (0..CUSTOMERS).map(|customer| (customer, 1)));
    psql.run(&["SET 'parallelism.default' = '2'", ORDERS, TOTALS]).unwrap();
    let overall = || psql.rows("SELECT SUM(total) FROM totals");
    becomes([CUSTOMERS.to_string()], overall);

    let histogram = "CREATE MATERIALIZED TABLE histogram AS
        SELECT throttled(total) AS total, COUNT(*) AS n FROM totals GROUP BY throttled(total)";
    let mut creation = psql.command(&[histogram]).spawn().unwrap();
    for round in 1..=2 {
        becomes(true, || called.exists());
        // These orders retract rows that the new table has received, and rows that it has not.
        order(&cluster, (0..CUSTOMERS).step_by(100).map(|customer| (customer, 1)));
        becomes([(CUSTOMERS + round * CUSTOMERS / 100).to_string()], overall);
        assert_eq!(creation.try_wait().unwrap(), None, "the table was built before the refresh");
        if round == 1 {
            cluster.kill("tm-1");
            std::fs::remove_file(&called).unwrap();
            cluster.restart("tm-1");
        }
    }
    std::fs::remove_file(slow).unwrap();
    assert!(creation.wait().unwrap().success());
    assert_eq!(psql.rows("SELECT * FROM histogram ORDER BY total"), ["1|99000", "3|1000"]);
}
