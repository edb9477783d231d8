//! Tests the statements that follow the catalogue's dependencies, and writable tables.

use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, ORDERS, Psql, order, shell_rows};
use crate::support::capture::becomes;

fn start() -> Option<(Cluster, Psql)> {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let psql = Psql::of(&cluster, "jobmanager")?;
    Some((cluster, psql))
}

#[track_caller]
fn run(psql: &Psql, statements: &[&str]) -> Vec<String> {
    psql.run(statements).unwrap_or_else(|error| panic!("{statements:?}: {error}"))
}

#[test]
fn dependants_follow_replacements_and_renames_and_protect_their_inputs() {
    let Some((cluster, psql)) = start() else { return };
    order(&cluster, [(1, 10), (2, 20), (3, 30)]);
    let setup = [
        ORDERS,
        "CREATE VIEW large AS SELECT orders.amount FROM orders WHERE amount > 15",
        "SET search_path = app, public",
        "CREATE SCHEMA app",
        "BEGIN STATEMENT SET; CREATE MATERIALIZED VIEW counted AS SELECT count(*) AS n FROM large;
         CREATE MATERIALIZED VIEW doubled AS SELECT 2 * counted.n AS n FROM counted; END",
    ];
    run(&psql, &setup);
    let doubled = || psql.rows("TABLE app.doubled");
    becomes(["4"], doubled);

    psql.fails("DROP TABLE orders", "materialized table app.counted depends on table orders");
    psql.fails("CREATE OR REPLACE VIEW large AS SELECT missing FROM orders", "missing");
    psql.fails("ALTER TABLE orders RENAME amount TO price", "app.counted would no longer be valid");
    assert!(psql.rows("SHOW CREATE TABLE orders").concat().contains("`amount`"));
    psql.rows("CREATE OR REPLACE VIEW large AS SELECT orders.amount FROM orders WHERE amount > 25");
    assert_eq!(doubled(), ["2"]);

    run(&psql, &["ALTER TABLE orders RENAME TO sales", "ALTER MATERIALIZED VIEW app.counted RENAME TO old"]);
    order(&cluster, [(4, 40)]);
    assert_eq!(run(&psql, &["WAIT FOR 'test/orders:0=4'", "TABLE app.old", "TABLE app.doubled"]), ["2", "4"]);
    psql.fails("TABLE app.counted", "42P01");

    let output = psql.command(&["DROP TABLE sales CASCADE", "DROP SCHEMA app"]).output().expect("psql");
    let notices = String::from_utf8_lossy(&output.stderr);
    let dropped: Vec<&str> = notices.lines().filter_map(|line| Some(line.split_once("drop cascades to ")?.1)).collect();
    assert_eq!(dropped, ["view large", "materialized table app.old", "materialized table app.doubled"], "{notices}");
    assert!(output.status.success(), "{notices}");
}

#[test]
fn a_view_of_all_columns_follows_its_input_by_name() {
    let Some((cluster, psql)) = start() else { return };
    assert_eq!(run(&psql, &["CREATE VIEW one AS SELECT 1 AS n", "TABLE one"]), ["1"]);
    order(&cluster, [(1, 10), (2, 20)]);
    let setup = [
        ORDERS,
        "CREATE VIEW staged AS SELECT * FROM orders",
        "CREATE MATERIALIZED VIEW Copied AS SELECT customer, amount FROM staged",
        "CREATE VIEW everything AS SELECT * FROM copied",
        "CREATE MATERIALIZED VIEW ratio AS SELECT sum(amount) / count(*) FILTER (WHERE customer > 2) AS n FROM everything",
        "ALTER TABLE orders ADD COLUMN note STRING",
        "ALTER MATERIALIZED VIEW COPIED AS SELECT note, amount, customer FROM staged",
        "SELECT max(amount), count(note) FROM everything",
    ];
    assert_eq!(run(&psql, &setup), ["20|0"]);
    psql.fails("TABLE ratio", "22012");
    order(&cluster, [(3, 30)]);
    becomes(Ok(vec!["60".to_owned()]), || psql.run(&["TABLE ratio"]));
}

#[test]
fn writes_are_atomic_and_durable_and_show_in_the_next_read() {
    let Some((mut cluster, psql)) = start() else { return };
    let setup = [
        "CREATE TABLE prices (product varchar(4) PRIMARY KEY, price numeric(6, 2) NOT NULL)",
        "CREATE TABLE Log (Line text, N int8)",
        "CREATE MATERIALIZED VIEW total WITH ('group' = 'other') AS SELECT sum(price) AS price FROM prices",
    ];
    run(&psql, &setup);
    let writes = [
        "INSERT INTO prices VALUES ('tea', 3.504), ('cake', '4')",
        "TABLE total",
        "UPDATE prices p SET product = 'mate', price = p.price * 2 WHERE product = 'tea'",
        "TABLE total",
    ];
    assert_eq!(run(&psql, &writes), ["7.50", "11.00"]);
    for (statement, expected) in [
        ("INSERT INTO prices VALUES ('pie', 1), ('cake', 1)", "Key (product)=(cake) already exists"),
        ("UPDATE prices SET price = NULL", "23502"),
        ("INSERT INTO prices VALUES ('coffee', 1)", "22001"),
        ("DELETE FROM total", "is a materialized table"),
        ("BEGIN; DELETE FROM prices; INSERT INTO log VALUES ('a', 1)", "cannot write both prices and Log"),
    ] {
        psql.fails(statement, expected);
    }

    let file = cluster.write("log.csv", "a,1\na,1\n\"b,\",\n");
    let transaction = [
        "BEGIN",
        &format!("\\copy log FROM '{file}' CSV"),
        "SAVEPOINT copied",
        "TRUNCATE log",
        "ROLLBACK TO copied",
        "UPDATE log SET n = n + (SELECT count(*) FROM log) WHERE line = 'a'",
        "COMMIT",
    ];
    run(&psql, &transaction);
    assert_eq!(psql.rows("SELECT * FROM log ORDER BY line"), ["a|4", "a|4", "b,|"]);
    let exchange = ["BEGIN", "DELETE FROM log", "ALTER TABLE log RENAME TO old", "ALTER TABLE prices RENAME TO log"];
    let exchanged = psql.run(&[&exchange[..], &["DELETE FROM log", "COMMIT"]].concat());
    assert!(exchanged.as_ref().is_err_and(|error| error.contains("has been renamed or dropped")), "{exchanged:?}");
    run(&psql, &["ALTER TABLE log RENAME TO prices", "ALTER TABLE old RENAME TO Log"]);
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(|| psql.rows("UPDATE log SET n = n + 1"));
        }
    });

    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    let ran = cluster.weir(&["sql", "-e", "ALTER TABLE Log RENAME TO notes; DELETE FROM notes WHERE n IS NULL"]);
    assert_eq!(ran.stdout, "DELETE 1\n", "{}", ran.stderr);
    assert_eq!(shell_rows(&cluster, "notes"), ["a,7", "a,7"]);
    assert_eq!(shell_rows(&cluster, "total"), ["11.00"]);
}
