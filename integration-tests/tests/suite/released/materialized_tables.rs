//! Materialized tables with and without a key, a job that reads one of them, and the positions of subscribers.
//!
//! The first orders are truncated, so the tables cannot be computed again. One position belongs to the newest version
//! of its table, and the other to a version that only the query server's directory retains.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use bytes::Buf as _;
use serde_json::json;
use weir_integration_tests::cluster::DEADLINE;
use weir_integration_tests::workload::lines;

use super::Item;
use super::harness::{LocalCluster, sorted};
use crate::support::capture::becomes;

pub(super) const ITEM: Item = Item { record, resume };

const JOB: &str = "shop";
const SCRIPT: &str = "
    CREATE TABLE orders (customer STRING, amount INT) WITH ('connector' = 'stream-store', 'stream' = 'shop/orders');
    CREATE MATERIALIZED TABLE totals AS
      SELECT customer, SUM(amount) AS total FROM orders GROUP BY customer HAVING SUM(amount) > 0;
    CREATE MATERIALIZED TABLE large_amounts AS SELECT amount FROM orders WHERE amount >= 30";
const READER: &str = "CREATE MATERIALIZED TABLE overall AS SELECT COUNT(*) AS n, SUM(total) AS total FROM totals";

const FIRST_TOTALS: [&str; 3] = ["ann,10", "bob,20", "cat,30"];
const RECORDED_TOTALS: [&str; 3] = ["ann,11", "cat,30", "dan,30"];
const RECORDED_CHANGES: [&str; 4] = ["+I,dan,30", "+U,ann,11", "-D,bob,20", "-U,ann,10"];

fn record(cluster: &LocalCluster) {
    order(cluster, &[("ann", 10), ("bob", 20), ("cat", 30)]);
    cluster.submit(JOB, SCRIPT, &[]);
    cluster.submit("reader", READER, &[]);
    becomes(["3,60"], || rows(cluster, "overall"));
    let (changes, position) = subscribe(cluster, "totals");
    assert_eq!(changes, FIRST_TOTALS.map(|row| format!("+I,{row}")));
    cluster.place.write("positions/replaced", &position);
    cluster.weir(&["savepoint", JOB, "--name", "first"]);

    order(cluster, &[("ann", 1), ("bob", -20), ("dan", 30)]);
    becomes(["3,71"], || rows(cluster, "overall"));
    cluster.place.write("positions/newest", &subscribe(cluster, "totals").1);
    cluster.weir(&["stream", "truncate", "shop/orders", "--before", "0=3", "--force"]);
    assert_recorded_versions(cluster);
}

fn resume(cluster: &LocalCluster) {
    assert_recorded_versions(cluster);
    order(cluster, &[("bob", 2), ("cat", -30), ("dan", 30), ("eve", 5)]);
    becomes(["4,78"], || rows(cluster, "overall"));
    assert_eq!(rows(cluster, "totals"), ["ann,11", "bob,2", "dan,60", "eve,5"]);
    assert_eq!(rows(cluster, "large_amounts"), ["30"; 3]);
    assert_eq!(changes_after(cluster, "newest"), ["+I,bob,2", "+I,eve,5", "+U,dan,60", "-D,cat,30", "-U,dan,30"]);
}

fn assert_recorded_versions(cluster: &LocalCluster) {
    assert_eq!(rows(cluster, "totals"), RECORDED_TOTALS);
    assert_eq!(rows(cluster, "totals WHERE customer IN ('bob', 'cat')"), ["cat,30"], "a lookup uses the stored index");
    assert_eq!(rows(cluster, "totals AS OF SAVEPOINT 'first'"), FIRST_TOTALS);
    assert_eq!(rows(cluster, "large_amounts"), ["30"; 2]);
    assert_eq!(changes_after(cluster, "replaced"), RECORDED_CHANGES);
    assert_eq!(changes_after(cluster, "newest"), [""; 0]);
}

fn order(cluster: &LocalCluster, orders: &[(&str, i32)]) {
    let orders = orders.iter().map(|(customer, amount)| json!({"customer": customer, "amount": amount}));
    cluster.append("shop/orders", &lines(&Vec::from_iter(orders)), &["--create", "1"]);
}

fn rows(cluster: &LocalCluster, from: &str) -> Vec<String> {
    sorted(query(cluster, &format!("SELECT * FROM {from}")))
}

fn changes_after(cluster: &LocalCluster, position: &str) -> Vec<String> {
    subscribe(cluster, &format!("totals AFTER '{}'", cluster.place.read(&format!("positions/{position}")))).0
}

/// Returns the first set of changes of a subscription, and the position after them.
fn subscribe(cluster: &LocalCluster, target: &str) -> (Vec<String>, String) {
    let mut changes = Vec::new();
    for row in query(cluster, &format!("SUBSCRIBE {target}")) {
        match row.strip_prefix("commit,") {
            Some(position) => return (sorted(changes), position.to_owned()),
            None => changes.push(row),
        }
    }
    panic!("the subscription has ended after {changes:?}");
}

/// Returns the rows of a statement as they arrive. It speaks PostgreSQL's protocol, so that the test needs no psql.
fn query(cluster: &LocalCluster, statement: &str) -> impl Iterator<Item = String> + use<> {
    let framed = |body: &str| [&(body.len() as u32 + 4).to_be_bytes(), body.as_bytes()].concat();
    let mut connection = TcpStream::connect(cluster.postgres_address()).expect("a listener");
    connection.set_read_timeout(Some(DEADLINE)).expect("a connection");
    connection.write_all(&framed("\0\x03\0\0user\0weir\0database\0default\0\0")).expect("a connection");
    assert_eq!(next_row(&mut connection), None);
    connection.write_all(&[vec![b'Q'], framed(&format!("{statement}\0"))].concat()).expect("a connection");
    std::iter::from_fn(move || next_row(&mut connection))
}

/// Returns a row's values other than NULL with commas between them, or `None` once the server awaits a statement.
fn next_row(connection: &mut TcpStream) -> Option<String> {
    loop {
        let mut header = [0; 5];
        connection.read_exact(&mut header).expect("a message");
        let [kind, length @ ..] = header;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
        connection.read_exact(&mut body).expect("a whole message");
        match kind {
            b'D' => {
                let mut body = body.as_slice();
                let values = (0..body.get_u16()).filter_map(|_| {
                    let length = usize::try_from(body.get_i32()).ok()?;
                    Some(String::from_utf8_lossy(&body.copy_to_bytes(length)).into_owned())
                });
                return Some(Vec::from_iter(values).join(","));
            }
            b'E' => panic!("{}", String::from_utf8_lossy(&body).replace('\0', " ")),
            b'Z' => return None,
            _ => {}
        }
    }
}
