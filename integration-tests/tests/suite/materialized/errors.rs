//! Tests that a row which fails in a group of tables affects only the readers of its table and of that table's dependants.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, Psql, append};
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;

const SALES: &str = "CREATE TABLE sales (id INT, shop INT, amount INT, quantity INT, unit AS amount / quantity)
    WITH ('connector' = 'stream-store', 'stream' = 'test/sales', 'format' = 'debezium-json')";

/// Queries that fail for a sale whose quantity is 0, each in another kind of operator.
const FALLIBLE: [(&str, &str); 7] = [
    ("prices", "SELECT id, amount / quantity AS price FROM sales"),
    ("cheap", "SELECT id FROM prices WHERE price < 6"),
    ("ratios", "SELECT shop, 100 / MIN(quantity) AS ratio FROM sales GROUP BY shop"),
    (
        "pairs",
        "SELECT a.id, b.id AS other FROM sales a LEFT JOIN sales b ON a.shop = b.shop AND a.amount / b.quantity > 9",
    ),
    (
        "matched",
        "SELECT id FROM sales a WHERE EXISTS (SELECT 1 FROM sales b WHERE a.shop = b.shop AND a.amount / b.quantity > 9)",
    ),
    ("shares", "SELECT id, n FROM sales LEFT JOIN UNNEST(ARRAY[10, 20]) AS t (n) ON n / quantity > 5"),
    ("units", "SELECT SUM(unit) AS total FROM sales"),
];

fn change(before: Option<[i32; 4]>, after: Option<[i32; 4]>) -> Value {
    let row = |[id, shop, amount, quantity]: [i32; 4]| json!({"id": id, "shop": shop, "amount": amount, "quantity": quantity});
    let op = match (before, after) {
        (None, _) => "c",
        (_, None) => "d",
        _ => "u",
    };
    json!({"op": op, "before": before.map(row), "after": after.map(row)})
}

/// Returns the rows of a table, or the first line of its error.
fn read(psql: &Psql, table: &str) -> String {
    let rows = psql.run(&[&format!("SELECT * FROM {table} t ORDER BY t")]);
    rows.map_or_else(|error| error.lines().next().unwrap_or_default().to_owned(), |rows| rows.join(" "))
}

#[test]
fn reads_fail_until_the_failed_rows_are_retracted() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let sell = |changes: Vec<Value>| append(&cluster, "test/sales", changes);
    sell(vec![change(None, Some([1, 1, 10, 2])), change(None, Some([3, 1, 40, 4]))]);
    let tables = FALLIBLE.iter().chain(&[("revenue", "SELECT SUM(amount) AS total FROM sales")]);
    let creations = tables.map(|(name, query)| format!("CREATE MATERIALIZED TABLE {name} AS {query}"));
    let creations: Vec<String> = creations.collect();
    let set = [SALES, "BEGIN STATEMENT SET"].into_iter().chain(creations.iter().map(String::as_str)).chain(["END"]);
    psql.run(&set.collect::<Vec<_>>()).unwrap();
    let all = || FALLIBLE.map(|(name, _)| read(&psql, name));
    becomes(["1|5 3|10", "1", "1|50", "1| 3|1 3|3", "3", "1|20 3|", "15"], all);

    sell(vec![change(None, Some([2, 1, 30, 0]))]);
    becomes("80", || read(&psql, "revenue"));
    let failed = |table: &str, rows: &str, place: &str| {
        format!(
            "ERROR:  22012: materialized table {table} cannot be read, because {rows} failed{place}: division by zero"
        )
    };
    let one = |table| failed(table, "1 row has", "");
    let errors = [
        one("prices"),
        failed("cheap", "1 row has", " in its input prices"),
        one("ratios"),
        failed("pairs", "3 rows have", ""),
        failed("matched", "3 rows have", ""),
        failed("shares", "2 rows have", ""),
        one("units"),
    ];
    assert_eq!(all(), errors);
    psql.fails("SELECT * FROM prices", r#""id":2"#);
    psql.fails("COPY (SUBSCRIBE cheap) TO STDOUT", "22012");
    assert!(psql.rows("SHOW MATERIALIZED TABLES").concat().contains("1 row has failed in its input prices"));

    // The counts survive a rescale and unrelated updates, and are exact beyond the number of examples.
    let many = || (10..200).map(|id| [id, id, 0, 0]);
    sell(many().map(|row| change(None, Some(row))).collect());
    becomes(failed("prices", "191 rows have", ""), || read(&psql, "prices"));
    asked(&cluster, &["rescale", "prices", "-p", "2"]);
    psql.rows("CREATE MATERIALIZED TABLE shops AS SELECT COUNT(DISTINCT shop) AS n FROM sales");
    psql.rows("CREATE MATERIALIZED TABLE dear AS SELECT id FROM prices WHERE price > 6");
    becomes(failed("dear", "191 rows have", " in its input prices"), || read(&psql, "dear"));
    sell(many().map(|row| change(Some(row), None)).collect());
    becomes("1", || read(&psql, "shops"));
    assert_eq!(all(), errors);

    asked(&cluster, &["savepoint", "prices", "--name", "broken"]);
    sell(vec![change(Some([2, 1, 30, 0]), Some([2, 1, 30, 3]))]);
    becomes(["1|5 2|10 3|10", "1", "1|50", "1| 2|1 2|2 3|1 3|2 3|3", "2 3", "1|20 2|20 3|", "25"], all);
    assert_eq!(read(&psql, "dear"), "2 3");
    psql.fails("SELECT * FROM prices AS OF SAVEPOINT 'broken'", "22012");

    sell(vec![change(Some([1, 1, 10, 2]), None)]);
    psql.rows("CREATE VIEW doubled AS SELECT 2 * total AS total FROM revenue");
    becomes("140", || read(&psql, "doubled"));
    let saved =
        ["SET weir_savepoint = 'broken'", "TABLE doubled", "TABLE shops", "RESET weir_savepoint", "TABLE doubled"];
    assert_eq!(psql.run(&saved).unwrap(), ["160", "1", "140"]);
    psql.fails("SET weir_savepoint = 'broken'; TABLE cheap", "22012");
    psql.fails("SET weir_savepoint = 'broken'; SUBSCRIBE shops", "0A000");
}

#[test]
fn errors_of_append_only_input_are_repaired_by_altering_the_query_or_the_source() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    append(&cluster, "test/events", [json!({"kind": 1, "size": "4"}), json!({"kind": 2, "size": "large"})]);
    let sizes = "sizes AS SELECT kind, SUM(CAST(size AS INT)) AS total FROM events";
    psql.run(&[
        "CREATE TABLE events (kind INT, size STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/events')",
        "BEGIN STATEMENT SET",
        &format!("CREATE MATERIALIZED TABLE {sizes} GROUP BY kind"),
        "CREATE MATERIALIZED TABLE counts AS SELECT COUNT(*) AS n FROM events",
        "END",
    ])
    .unwrap();
    becomes("2", || read(&psql, "counts"));
    psql.fails("TABLE sizes", "22P02: materialized table sizes cannot be read, because 1 row has failed");

    // The filter could be applied to the stored groups, but not to the count of failed rows.
    psql.rows(&format!("ALTER MATERIALIZED TABLE {sizes} WHERE kind < 2 GROUP BY kind"));
    assert_eq!(read(&psql, "sizes"), "1|4");

    append(&cluster, "test/events", [json!({"kind": "unknown", "size": "1"}), json!({"kind": 1, "size": "1"})]);
    becomes(true, || read(&psql, "counts").contains("counts cannot be read, because 1 row has failed"));
    psql.fails("TABLE sizes", r#""unknown""#);
    psql.rows("ALTER TABLE events SET ('error-handling.mode' = 'ignore')");
    psql.rows("ALTER MATERIALIZED TABLE counts RESUME");
    becomes(["3", "1|5"], || ["counts", "sizes"].map(|table| read(&psql, table)));
}
