//! Tests of event-time temporal joins. The tables, queries and results are those of Flink's own tests of temporal
//! joins.

use std::path::Path;

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

/// A changelog, where `+` is a new row, `-` is the previous version of the next row, and `x` is a delete.
const ORDERS: &str = "
+ 1,Euro,no1,12,2020-08-15 00:01:00
+ 2,US Dollar,no1,1,2020-08-15 00:02:00
+ 3,RMB,no1,40,2020-08-15 00:03:00
+ 4,Euro,no1,14,2020-08-16 00:04:00
- 2,US Dollar,no1,1,2020-08-15 00:02:00
+ 2,US Dollar,no1,18,2020-08-16 00:03:00
+ 5,RMB,no1,40,2020-08-16 00:03:00
+ 6,RMB,no1,40,2020-08-16 00:04:00
x 6,RMB,no1,40,2020-08-16 00:04:00";

/// Rates where each change carries the time at which it happened.
const RATES: &str = "
+ Euro,no1,114,2020-08-15 00:00:01
+ US Dollar,no1,102,2020-08-15 00:00:02
+ Yen,no1,1,2020-08-15 00:00:03
+ RMB,no1,702,2020-08-15 00:00:04
- Euro,no1,114,2020-08-16 00:01:00
+ Euro,no1,118,2020-08-16 00:01:00
- US Dollar,no1,102,2020-08-16 00:02:00
+ US Dollar,no1,106,2020-08-16 00:02:00
x RMB,no1,702,2020-08-16 00:02:00";

/// Rates where each change carries the time of the row that it affects.
const RATES_BEFORE: &str = "
+ Euro,no1,114,2020-08-15 00:00:01
+ US Dollar,no1,102,2020-08-15 00:00:02
+ Yen,no1,1,2020-08-15 00:00:03
+ RMB,no1,702,2020-08-15 00:00:04
- Euro,no1,114,2020-08-15 00:00:01
+ Euro,no1,118,2020-08-16 00:01:00
- US Dollar,no1,102,2020-08-15 00:00:02
+ US Dollar,no1,106,2020-08-16 00:02:00
x RMB,no1,702,2020-08-15 00:00:04";

/// An append-only history of rates.
const HISTORY: &str = "
+ Euro,no1,114,2020-08-15 00:00:01
+ US Dollar,no1,102,2020-08-15 00:00:02
+ Yen,no1,1,2020-08-15 00:00:03
+ RMB,no1,702,2020-08-15 00:00:04
+ Euro,no1,118,2020-08-16 00:01:00
+ US Dollar,no1,102,2020-08-16 00:02:00
+ US Dollar,no1,106,2020-08-16 00:02:00";

/// Writes `rows` as JSON or as Debezium changes, and returns the declaration of a table that reads them.
fn table(directory: &Path, name: &str, rows: &str, columns: &str, more: &str, format: &str) -> String {
    let names: Vec<&str> = columns.split(", ").filter_map(|column| column.split(' ').next()).collect();
    let mut lines = String::new();
    let mut before = "null".to_owned();
    for (op, row) in rows.lines().filter_map(|line| line.split_once(' ')) {
        let values = names.iter().zip(row.split(',')).map(|(name, value)| match value.parse::<i64>() {
            Ok(number) => format!(r#""{name}":{number}"#),
            Err(_) => format!(r#""{name}":"{value}""#),
        });
        let row = format!("{{{}}}", values.collect::<Vec<_>>().join(","));
        match (format, op) {
            ("json", _) => lines.push_str(&row),
            (_, "-") => {
                before = row;
                continue;
            }
            (_, "x") => lines.push_str(&format!(r#"{{"before":{row},"after":null,"op":"d"}}"#)),
            _ => {
                let op = if before == "null" { 'c' } else { 'u' };
                lines.push_str(&format!(r#"{{"before":{before},"after":{row},"op":"{op}"}}"#));
                "null".clone_into(&mut before);
            }
        }
        lines.push('\n');
    }
    let path = directory.join(name);
    std::fs::write(&path, lines).expect("a writable directory");
    let path = path.display();
    format!(
        "CREATE TABLE {name} ({columns}, {more}) \
         WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = '{format}');\n"
    )
}

fn tables(directory: &Path) -> String {
    let order = "order_id BIGINT, currency STRING, currency_no STRING, amount BIGINT, order_time TIMESTAMP(3)";
    let rate = "currency STRING, currency_no STRING, rate BIGINT, currency_time TIMESTAMP(3)";
    let since = |delay: &str| format!("WATERMARK FOR currency_time AS currency_time - INTERVAL {delay}");
    let by = |delay: &str, key: &str| format!("{}, PRIMARY KEY ({key}) NOT ENFORCED", since(delay));
    let first_or_last = |name: &str, order: &str| {
        format!(
            "CREATE VIEW {name} AS SELECT currency, currency_no, rate, currency_time FROM (SELECT *, ROW_NUMBER() OVER \
             (PARTITION BY currency ORDER BY currency_time {order}) AS place FROM history) WHERE place = 1;\n"
        )
    };
    let own = "WATERMARK FOR order_time AS order_time, PRIMARY KEY (order_id) NOT ENFORCED";
    let two = by("'10' SECOND", "currency, currency_no");
    let newest = table(directory, "newest_rates", RATES, rate, &by("'10' SECOND", "currency"), "debezium-json");
    [
        newest.replace("'debezium-json'", "'debezium-json', 'changelog.mode' = 'upsert'"),
        table(directory, "orders", ORDERS, order, own, "debezium-json"),
        table(directory, "rates", RATES, rate, &by("'10' SECOND", "currency"), "debezium-json"),
        table(directory, "rates_of_two", RATES, rate, &two, "debezium-json"),
        table(directory, "rates_before", RATES_BEFORE, rate, &by("'2' DAY", "currency"), "debezium-json"),
        table(directory, "history", HISTORY, rate, &since("'0.001' SECOND"), "json"),
        first_or_last("first_rates", "ASC"),
        first_or_last("last_rates", "DESC"),
    ]
    .concat()
}

/// Checks a query's result in several run configurations.
fn check(from: &str, expected: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    let script = format!(
        "{}CREATE TABLE out (id BIGINT, currency STRING, amount BIGINT, at TIMESTAMP(3), rate BIGINT, since TIMESTAMP(3)) \
         WITH ('connector' = 'print');\n\
         INSERT INTO out SELECT o.order_id, o.currency, o.amount, o.order_time, r.rate, r.currency_time FROM orders AS o {from};",
        tables(directory.path())
    );
    let ways = [
        vec![Leg::to_the_end(1)],
        vec![Leg::to_the_end(3)],
        vec![Leg::stopped_at(2, 4), Leg::to_the_end(1)],
        vec![Leg::killed_at(1, 7).with_checkpoints(&[3, 5]), Leg::to_the_end(3)],
    ];
    let expected: Vec<String> = expected.trim().lines().map(|line| line.trim().replace(',', "|")).collect();
    for legs in ways {
        let output = run(&script, &legs).unwrap_or_else(|error| panic!("{from}: {error} {:?}", error.detail));
        let rows = output.table("out").and_then(|written| written.folded()).expect("a changelog that folds");
        let mut rows = texts(&rows).expect("texts");
        rows.sort();
        let rows: Vec<&str> = rows.iter().map(|row| row.trim_end_matches('|')).collect();
        assert_eq!(rows, expected, "{from}, {legs:?}");
    }
}

#[test]
fn rows_join_the_version_of_their_time() {
    let joined = "
        1,Euro,12,2020-08-15T00:01:00,114,2020-08-15T00:00:01
        2,US Dollar,18,2020-08-16T00:03:00,106,2020-08-16T00:02:00
        3,RMB,40,2020-08-15T00:03:00,702,2020-08-15T00:00:04
        4,Euro,14,2020-08-16T00:04:00,118,2020-08-16T00:01:00";
    let by_currency = "ON o.currency = r.currency";
    check(&format!("JOIN rates FOR SYSTEM_TIME AS OF o.order_time AS r {by_currency}"), joined);
    let by_both = format!("{by_currency} AND o.currency_no = r.currency_no");
    for rates in ["rates", "rates_of_two", "newest_rates"] {
        check(&format!("JOIN {rates} FOR SYSTEM_TIME AS OF o.order_time AS r {by_both}"), joined);
    }
    let low: Vec<&str> = joined.lines().filter(|row| row.contains(",114,") || row.contains(",106,")).collect();
    check(
        &format!("JOIN rates FOR SYSTEM_TIME AS OF o.order_time AS r {by_currency} WHERE rate < 115"),
        &low.join("\n"),
    );
    let left = format!("{joined}\n5,RMB,40,2020-08-16T00:03:00,NULL,NULL");
    for rates in ["rates", "newest_rates"] {
        check(&format!("LEFT JOIN {rates} FOR SYSTEM_TIME AS OF o.order_time AS r {by_currency}"), &left);
    }
}

#[test]
fn a_delete_with_the_timestamp_of_its_row_removes_that_version_entirely() {
    let rates = "rates_before FOR SYSTEM_TIME AS OF o.order_time AS r ON o.currency = r.currency";
    check(
        &format!("LEFT JOIN {rates}"),
        "
        1,Euro,12,2020-08-15T00:01:00,114,2020-08-15T00:00:01
        2,US Dollar,18,2020-08-16T00:03:00,106,2020-08-16T00:02:00
        3,RMB,40,2020-08-15T00:03:00,NULL,NULL
        4,Euro,14,2020-08-16T00:04:00,118,2020-08-16T00:01:00
        5,RMB,40,2020-08-16T00:03:00,NULL,NULL",
    );
    let more = "AND o.currency_no = r.currency_no AND o.order_id < 5 AND r.rate > 102";
    check(
        &format!("JOIN {rates} {more}"),
        "
        1,Euro,12,2020-08-15T00:01:00,114,2020-08-15T00:00:01
        2,US Dollar,18,2020-08-16T00:03:00,106,2020-08-16T00:02:00
        4,Euro,14,2020-08-16T00:04:00,118,2020-08-16T00:01:00",
    );
    check(
        &format!("JOIN {rates} AND o.currency = 'Euro' AND r.rate > 102"),
        "
        1,Euro,12,2020-08-15T00:01:00,114,2020-08-15T00:00:01
        4,Euro,14,2020-08-16T00:04:00,118,2020-08-16T00:01:00",
    );
}

#[test]
fn views_of_first_and_last_rows_have_versions() {
    let rates = |view: &str| format!("{view} FOR SYSTEM_TIME AS OF o.order_time AS r ON o.currency = r.currency");
    check(
        &format!("LEFT JOIN {}", rates("first_rates")),
        "
        1,Euro,12,2020-08-15T00:01:00,114,2020-08-15T00:00:01
        2,US Dollar,18,2020-08-16T00:03:00,102,2020-08-15T00:00:02
        3,RMB,40,2020-08-15T00:03:00,702,2020-08-15T00:00:04
        4,Euro,14,2020-08-16T00:04:00,114,2020-08-15T00:00:01
        5,RMB,40,2020-08-16T00:03:00,702,2020-08-15T00:00:04",
    );
    check(
        &format!("JOIN {}", rates("last_rates")),
        "
        1,Euro,12,2020-08-15T00:01:00,114,2020-08-15T00:00:01
        2,US Dollar,18,2020-08-16T00:03:00,106,2020-08-16T00:02:00
        3,RMB,40,2020-08-15T00:03:00,702,2020-08-15T00:00:04
        4,Euro,14,2020-08-16T00:04:00,118,2020-08-16T00:01:00
        5,RMB,40,2020-08-16T00:03:00,702,2020-08-15T00:00:04",
    );
    check(
        &format!("LEFT JOIN {} AND SUBSTR(o.currency, 1, 2) = 'US'", rates("last_rates")),
        "
        1,Euro,12,2020-08-15T00:01:00,NULL,NULL
        2,US Dollar,18,2020-08-16T00:03:00,106,2020-08-16T00:02:00
        3,RMB,40,2020-08-15T00:03:00,NULL,NULL
        4,Euro,14,2020-08-16T00:04:00,NULL,NULL
        5,RMB,40,2020-08-16T00:03:00,NULL,NULL",
    );
}

#[test]
fn versions_of_several_tables_are_joined_one_after_the_other() {
    check(
        "LEFT JOIN rates_of_two FOR SYSTEM_TIME AS OF o.order_time AS two \
         ON o.currency = two.currency AND o.currency_no = two.currency_no \
         LEFT JOIN rates FOR SYSTEM_TIME AS OF o.order_time AS r ON o.currency = r.currency AND r.rate = two.rate",
        "
        1,Euro,12,2020-08-15T00:01:00,114,2020-08-15T00:00:01
        2,US Dollar,18,2020-08-16T00:03:00,106,2020-08-16T00:02:00
        3,RMB,40,2020-08-15T00:03:00,702,2020-08-15T00:00:04
        4,Euro,14,2020-08-16T00:04:00,118,2020-08-16T00:01:00
        5,RMB,40,2020-08-16T00:03:00,NULL,NULL",
    );
}
