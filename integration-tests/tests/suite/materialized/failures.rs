//! Tests that every read shows the tables of a job at one prefix of its input, and never an earlier prefix than before.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};

use super::{Finally, LISTENER, ORDERS, Psql, TOTALS, order};
use crate::support::capture::{becomes, source_options};
use crate::support::jobmanagers::{asked, leader};
use crate::support::submit;

const CUSTOMERS: i64 = 50;
const READ: &str = "SELECT n, customer, total FROM progress LEFT JOIN totals ON true ORDER BY customer";

fn script(filter: &str) -> String {
    format!(
        "SET 'pipeline.name' = 'shop'; {ORDERS}; {TOTALS} {filter}; CREATE MATERIALIZED TABLE progress AS SELECT COUNT(*) AS n FROM orders"
    )
}

fn nth_order(number: i64) -> (i64, i64) {
    (number * 7 % CUSTOMERS, number % 11 + 1)
}

/// Checks the result of [`READ`], and returns the number of orders that it reflects.
fn prefix_of(rows: &[String]) -> i64 {
    let Some(first) = rows.first() else { return 0 };
    let length: i64 = first.split('|').next().and_then(|count| count.parse().ok()).expect("a count");
    let total =
        |customer| (0..length).map(nth_order).filter(|order| order.0 == customer).map(|order| order.1).sum::<i64>();
    let totals = (0..CUSTOMERS).map(|customer| (customer, total(customer))).filter(|(_, total)| *total > 0);
    assert_eq!(rows, totals.map(|(customer, total)| format!("{length}|{customer}|{total}")).collect::<Vec<_>>());
    length
}

#[test]
fn reads_are_consistent_and_monotonic_under_kills_rescales_and_updates() {
    let mut cluster = Cluster::start_group_with(3, 1, 2, &[LISTENER]);
    order(&cluster, (0..100).map(nth_order));
    submit(&cluster, &script(""), &[]);
    let first_leader = leader(&cluster);
    let followers = (1..=3).map(|number| format!("jobmanager-{number}")).filter(|name| *name != first_leader);
    let Some(readers) = followers.map(|name| Psql::of(&cluster, &name)).collect::<Option<Vec<_>>>() else { return };
    becomes(100, || prefix_of(&readers[0].rows(READ)));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let _finally = Finally(&is_over);
        threads.spawn(|| {
            let mut newest = 0;
            for psql in readers.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let length = prefix_of(&psql.rows(READ));
                assert!(length >= newest, "{length} after {newest}");
                newest = length;
            }
        });
        let faults: [&dyn Fn(&mut Cluster); 4] = [
            &|cluster| {
                cluster.kill("tm-1");
                prefix_of(&readers[0].rows(READ));
                cluster.restart("tm-1");
            },
            &|cluster| drop(asked(cluster, &["rescale", "shop", "-p", "2"])),
            &|cluster| {
                drop(asked(cluster, &["update", "shop", &cluster.write("new.sql", &script("HAVING COUNT(*) > 0"))]))
            },
            &|cluster| cluster.kill(&first_leader),
        ];
        for (start, fault) in (100..).step_by(200).zip(faults) {
            order(&cluster, (start..start + 100).map(nth_order));
            fault(&mut cluster);
            order(&cluster, (start + 100..start + 200).map(nth_order));
            becomes(start + 200, || prefix_of(&readers[1].rows(READ)));
        }
    });
}

#[test]
fn a_killed_query_server_is_replaced_and_repairs_its_damaged_copies() {
    let cluster = Cluster::start_with(1, 1, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, (0..100).map(nth_order));
    submit(&cluster, &script(""), &[]);
    becomes(100, || prefix_of(&psql.rows(READ)));
    asked(&cluster, &["suspend", "shop"]);
    assert_eq!(prefix_of(&psql.rows(READ)), 100);

    let mut runs: Vec<_> =
        fs::read_dir(cluster.path("jobmanager/tables/runs")).unwrap().flatten().map(|run| run.path()).collect();
    runs.retain(|run| fs::read(run).is_ok_and(|bytes| fs::write(run, [&[!bytes[0]], &bytes[1..]].concat()).is_ok()));
    assert!(!runs.is_empty());
    let tasks = fs::read_dir(format!("/proc/{}/task", cluster.pid("jobmanager"))).unwrap().flatten();
    let children: String = tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok()).collect();
    assert!(std::process::Command::new("sh").args(["-c", &format!("kill -9 {children}")]).status().unwrap().success());
    becomes(Some(100), || psql.run(&[READ]).ok().map(|rows| prefix_of(&rows)));
}

#[test]
fn a_read_never_shows_half_a_transaction_or_half_a_copy() {
    let Some(database) = DatabaseServer::start(Product::Postgres) else { return };
    database.sql(
        "CREATE TABLE accounts (id int PRIMARY KEY, balance int); ALTER TABLE accounts REPLICA IDENTITY FULL;
         INSERT INTO accounts SELECT id, 10 FROM generate_series(1, 3000) id",
    );
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let options = source_options(&database, database.port(), "accounts");
    let script = format!(
        "CREATE TABLE accounts (id INT PRIMARY KEY NOT ENFORCED, balance INT) WITH ('connector' = 'postgres-cdc', {options},
           'schema-name' = 'public', 'slot.name' = 'tables', 'scan.incremental.snapshot.chunk.size' = '100');
         CREATE MATERIALIZED TABLE balances FRESHNESS = INTERVAL '0.1' SECOND AS SELECT * FROM accounts"
    );
    submit(&cluster, &script, &["-p", "2"]);
    for round in 1..=5 {
        becomes(format!("3000|30000|{}", 9 + round), || {
            let [row] = psql.rows("SELECT count(*), sum(balance), max(balance) FROM balances").try_into().unwrap();
            assert!(row.starts_with("3000|30000|"), "{row}");
            row
        });
        database.sql("BEGIN; UPDATE accounts SET balance = balance + 1 WHERE id <= 1500; UPDATE accounts SET balance = balance - 1 WHERE id > 1500; COMMIT");
    }
}
