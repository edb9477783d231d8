//! Tests `weir test`.

use std::fs;
use std::path::Path;
use std::process::Command;

use weir_integration_tests::cluster::binary_path;

const SCRIPT: &str = "
    CREATE TABLE orders (id INT, amount DECIMAL(10, 2), currency STRING, customer INT,
        ts TIMESTAMP(3) METADATA FROM 'timestamp', WATERMARK FOR ts AS ts, arrival AS PROCTIME()
    ) WITH ('connector' = 'kafka', 'topic' = 'orders', 'properties.bootstrap.servers' = '127.0.0.1:1', 'format' = 'csv',
        'scan.startup.mode' = 'earliest-offset');
    CREATE TABLE rates (currency STRING PRIMARY KEY NOT ENFORCED, rate INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts)
    WITH ('connector' = 'stream-store', 'stream' = 'shop/rates', 'changelog.mode' = 'upsert');
    CREATE TABLE customers (id INT, name STRING)
    WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:1/shop', 'table-name' = 'customers');
    CREATE TABLE totals (name STRING PRIMARY KEY NOT ENFORCED, total DECIMAL(20, 2), seen TIMESTAMP_LTZ(3))
    WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:1/shop', 'table-name' = 'totals');
    CREATE TABLE latest (customer INT PRIMARY KEY NOT ENFORCED, id INT)
    WITH ('connector' = 'stream-store', 'stream' = 'shop/latest', 'changelog.mode' = 'upsert');

    INSERT INTO totals SELECT c.name, SUM(o.amount * r.rate), CURRENT_TIMESTAMP FROM orders o
    JOIN customers FOR SYSTEM_TIME AS OF o.arrival c ON c.id = o.customer
    JOIN rates FOR SYSTEM_TIME AS OF o.ts r ON r.currency = o.currency GROUP BY c.name;
    INSERT INTO latest SELECT customer, id FROM orders;";

const INPUTS: [(&str, &str); 3] = [
    (
        "orders.jsonl",
        r#"{"id": 1, "amount": 1.5, "currency": "EUR", "customer": 7, "ts": "2026-01-01 00:00:01"}
           {"id": 2, "amount": 10, "currency": "EUR", "customer": 7, "ts": "2026-01-01 00:00:03"}"#,
    ),
    (
        "rates.jsonl",
        r#"{"currency": "EUR", "rate": 3, "ts": "2026-01-01 00:00:00"}
           {"currency": "EUR", "rate": 5, "ts": "2026-01-01 00:00:02"}"#,
    ),
    ("customers.jsonl", r#"{"id": 7, "name": "ann"}"#),
];

fn weir_test(directory: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(binary_path("weir"));
    command.arg("test").args(arguments).current_dir(directory).env("XDG_CONFIG_HOME", directory);
    let output = command.output().expect("the weir binary");
    (output.status.code(), String::from_utf8(output.stdout).expect("UTF-8"))
}

#[test]
fn the_example_passes() {
    let expected = "PASS examples/clicks.test/late-click\nPASS examples/clicks.test/two-minutes\n";
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    assert_eq!(weir_test(&root, &["examples/clicks.sql"]), (Some(0), expected.to_owned()));
}

#[test]
fn materialized_tables_are_compared_like_sinks() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let script = "CREATE TABLE visits (page STRING, n INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
        CREATE MATERIALIZED TABLE latest (PRIMARY KEY (page) NOT ENFORCED) AS SELECT *, MAP[n, n] AS m FROM visits;
        CREATE MATERIALIZED TABLE total AS SELECT SUM(n) AS n FROM latest;";
    fs::write(directory.join("pages.sql"), script).unwrap();
    let case = directory.join("pages.test/one");
    fs::create_dir_all(&case).unwrap();
    fs::write(case.join("visits.jsonl"), "{\"page\": \"a\", \"n\": 1}\n{\"page\": \"a\", \"n\": 2}").unwrap();
    fs::write(case.join("latest.expected.jsonl"), r#"{"page": "a", "n": 2, "m": {"2": 2}}"#).unwrap();
    fs::write(case.join("total.expected.jsonl"), r#"{"n": 3}"#).unwrap();
    let expected =
        "FAIL pages.test/one\n  table total: 1 missing (-), 1 unexpected (+)\n  - {\"n\": 3}\n  + {\"n\": 2}\n";
    assert_eq!(weir_test(directory, &["pages.sql"]), (Some(8), expected.to_owned()));

    fs::write(case.join("total.expected.jsonl"), r#"{"n": 2, "obsolete": 1}"#).unwrap();
    fs::write(directory.join("untested.sql"), "").unwrap();
    assert_eq!(weir_test(directory, &[".", "--update"]).0, Some(0));
    assert_eq!(fs::read_to_string(case.join("total.expected.jsonl")).unwrap(), "{\"n\": 2}\n");
}

#[test]
fn the_averages_of_a_materialized_view_are_compared_as_numbers() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let script = "CREATE TABLE visits (page STRING, n INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
        CREATE MATERIALIZED VIEW means AS SELECT page, avg(n) AS mean FROM visits GROUP BY page;";
    fs::write(directory.join("pages.sql"), script).unwrap();
    let case = directory.join("pages.test/one");
    fs::create_dir_all(&case).unwrap();
    fs::write(case.join("visits.jsonl"), "{\"page\": \"a\", \"n\": 4}\n{\"page\": \"a\", \"n\": 5}").unwrap();
    fs::write(case.join("means.expected.jsonl"), r#"{"page": "a", "mean": 4.5}"#).unwrap();
    assert_eq!(weir_test(directory, &["pages.sql"]), (Some(0), "PASS pages.test/one\n".to_owned()));
}

#[test]
fn cases_run_without_the_systems_of_their_tables_and_show_their_differences() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("shop.sql"), SCRIPT).unwrap();
    let add_case = |name: &str, inputs: &[(&str, &str)], expected: &[(&str, &str)]| {
        let case = directory.join("shop.test").join(name);
        fs::create_dir_all(&case).unwrap();
        for (file, text) in inputs.iter().chain(expected) {
            fs::write(case.join(file), text).unwrap();
        }
    };
    let totals = ("totals.expected.jsonl", r#"{"total": 54.5, "name": "ann"}"#);
    add_case("a", &INPUTS, &[totals, ("latest.expected.jsonl", r#"{"customer": 7, "id": 2}"#)]);
    add_case("b", &INPUTS, &[("totals.expected.jsonl", r#"{"name": "ann", "total": 1}"#)]);
    add_case("c", &INPUTS[..2], &[totals]);
    add_case("d", &INPUTS, &[("totals.expected.jsonl", r#"{"sum": 1}"#)]);

    let (code, shown) = weir_test(directory, &["shop.sql"]);
    let differences = r#"PASS shop.test/a
FAIL shop.test/b
  table totals: 1 missing (-), 1 unexpected (+)
  - {"name": "ann", "total": 1.00}
  + {"name": "ann", "total": 54.50}
  table latest was not compared: it has no file of expected rows
FAIL shop.test/c
"#;
    assert!(code == Some(8) && shown.starts_with(differences), "{shown}");
    assert!(shown.contains("the script reads table customers, which has no fixture"), "{shown}");
    assert!(shown.contains("the member \"sum\", which is not a written column"), "{shown}");

    assert_eq!(weir_test(directory, &["shop.sql", "shop.test/b", "--update"]).0, Some(0));
    let updated =
        |table: &str| fs::read_to_string(directory.join(format!("shop.test/b/{table}.expected.jsonl"))).unwrap();
    assert_eq!(updated("totals"), "{\"name\": \"ann\", \"total\": 54.50}\n");
    assert_eq!(updated("latest"), "{\"customer\": 7, \"id\": 2}\n");
}

#[test]
fn verdicts_follow_the_real_tables() {
    let tables = "
        CREATE TABLE i (id INT PRIMARY KEY NOT ENFORCED, v INT) WITH ('connector' = 'stream-store', 'stream' = 'shop/i',
            'changelog.mode' = 'upsert');
        CREATE TABLE o (id INT PRIMARY KEY NOT ENFORCED, m MAP<INT, INT>) WITH ('connector' = 'print');
        CREATE TABLE f (id INT) WITH ('connector' = 'filesystem', 'path' = 'f', 'format' = 'csv');";
    let insert = "INSERT INTO o SELECT id, MAP[1, v, 2, v] FROM i;";
    let batch = "SET 'execution.runtime-mode' = 'batch'; SET 'table.dml-sync' = 'true';";
    let events = r#"{"op": "c", "after": {"id": 1, "v": 5}}
        {"op": "c", "after": {"id": 2, "v": 6}}
        {"op": "d", "before": {"id": 2}}"#;
    let misspelt = r#"{"op": "c", "after": {"id": 1, "vv": 5}}"#;
    for (statements, input, verdict) in [
        (format!("{insert} {insert}"), events, "PASS"),
        (insert.to_owned(), misspelt, "the member \"vv\", which is not a stored column"),
        (
            format!("ALTER TABLE i ADD r ROW<amount INT>; {insert}"),
            r#"{"op": "c", "after": {"id": 1, "r": {"ammount": 5}}}"#,
            "the member \"r.ammount\"",
        ),
        (format!("{batch} {insert}"), events, "table i is unbounded"),
        (format!("{batch} INSERT INTO f VALUES (1); INSERT OVERWRITE f VALUES (2);"), "", "an earlier INSERT"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        fs::create_dir(directory.join("s.test")).unwrap();
        fs::write(directory.join("s.sql"), format!("{tables} {statements}")).unwrap();
        fs::write(directory.join("s.test/i.debezium.jsonl"), input).unwrap();
        fs::write(directory.join("s.test/o.expected.jsonl"), r#"{"id": 1, "m": {"2": 5, "1": 5}}"#).unwrap();
        let (_, shown) = weir_test(directory, &["s.sql"]);
        assert!(shown.contains(verdict), "{statements}: {shown}");
    }
}

#[test]
fn a_statement_reads_the_rows_that_another_writes() {
    let stream = |name: &str| format!("'connector' = 'stream-store', 'stream' = 'shop/{name}'");
    let tables = format!(
        "CREATE TABLE i (k INT, n INT) WITH ({});
         CREATE TABLE timed (k INT, n INT, ts TIMESTAMP_LTZ(3), WATERMARK FOR ts AS ts,
            place BIGINT METADATA FROM 'offset' VIRTUAL) WITH ({});
         CREATE TABLE sums (k INT PRIMARY KEY NOT ENFORCED, n INT) WITH ({}, 'changelog.mode' = 'upsert');
         CREATE TABLE stored (k INT PRIMARY KEY NOT ENFORCED, n INT)
         WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:1/shop', 'table-name' = 'stored');
         CREATE TABLE o (n INT) WITH ('connector' = 'print');",
        stream("i"),
        stream("timed"),
        stream("sums")
    );
    let pipeline = "INSERT INTO o SELECT MAX(n) FROM sums;
        INSERT INTO sums SELECT k, SUM(n) FROM TABLE(TUMBLE(TABLE timed, DESCRIPTOR(ts), INTERVAL '1' HOUR))
            GROUP BY k, window_start, window_end;
        INSERT INTO timed SELECT k, n, TO_TIMESTAMP_LTZ(n, 0) FROM i;";
    let through_database = "INSERT INTO stored VALUES (1, 2), (1, 5); INSERT INTO o SELECT n FROM stored;";
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::create_dir(directory.join("s.test")).unwrap();
    fs::write(directory.join("s.test/i.jsonl"), "{\"k\": 1, \"n\": 2}\n{\"k\": 1, \"n\": 3}\n{\"k\": 2, \"n\": 4}")
        .unwrap();
    fs::write(directory.join("s.test/o.expected.jsonl"), r#"{"n": 5}"#).unwrap();
    for (statements, verdict) in [
        (pipeline.to_owned(), "PASS"),
        (pipeline.replace("FROM i", "FROM i WHERE k > 2"), "1 missing (-), 0 unexpected (+)"),
        (format!("SET 'table.dml-sync' = 'true'; {through_database}"), "PASS"),
        (through_database.to_owned(), "it has only the rows of earlier jobs"),
        ("INSERT INTO timed SELECT k, n, ts FROM timed;".to_owned(), "in a cycle"),
        (pipeline.replace("SUM(n)", "CAST(MAX(place) AS INT)"), "reads the virtual column place"),
        ("INSERT INTO i VALUES (1, 1); INSERT INTO o SELECT n FROM i;".to_owned(), "would hide the rows"),
    ] {
        fs::write(directory.join("s.sql"), format!("{tables} {statements}")).unwrap();
        let (_, shown) = weir_test(directory, &["s.sql"]);
        assert!(shown.contains(verdict), "{statements}: {shown}");
    }
}
