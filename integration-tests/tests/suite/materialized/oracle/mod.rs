//! Runs the same queries over the same rows in Weir and in PostgreSQL, and compares column names, values and SQLSTATEs.

use std::io::{Seek, Write};
use std::process::Command;

use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};

use super::{LISTENER, Psql};
use crate::support::capture::{becomes, sink_options};

/// The tables of `tables.sql`, with their columns in Weir.
const TABLES: [(&str, &str); 2] = [
    ("members", "id INT, name STRING, city STRING, joined DATE"),
    (
        "loans",
        "id INT, `member` INT, state STRING, books INT, fee DECIMAL(8, 2), weight DOUBLE, lent TIMESTAMP_LTZ(6),
         returned TIMESTAMP_LTZ(6), due DATE, opens TIMESTAMP(6)",
    ),
];

#[derive(Debug, PartialEq)]
struct Answer {
    sqlstate: String,
    column_names: String,
    rows: Vec<Vec<String>>,
}

#[test]
fn queries_have_the_answers_of_postgresql() {
    let Some(postgres) = DatabaseServer::start(Product::Postgres) else { return };
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(weir) = Psql::of(&cluster, "jobmanager") else { return };
    postgres.sql(include_str!("tables.sql"));
    for (name, columns) in TABLES {
        let options = sink_options(&postgres, name);
        weir.rows(&format!("CREATE TABLE {name}_source ({columns}, PRIMARY KEY (id) NOT ENFORCED) WITH ({options})"));
        weir.rows(&format!("CREATE MATERIALIZED TABLE {name} AS SELECT * FROM {name}_source"));
        let count = format!("SELECT count(*) FROM {name}");
        becomes(postgres.sql(&count), || weir.rows(&count));
    }
    let in_time_zones = ["UTC", "America/New_York", "Asia/Kolkata"].map(|zone| (include_str!("times.sql"), zone));
    let mut differences = String::new();
    for (file, zone) in in_time_zones.into_iter().chain([(include_str!("queries.sql"), "UTC")]) {
        let queries: Vec<&str> = file.lines().filter(|line| !line.is_empty() && !line.starts_with("--")).collect();
        let expected = answers(postgres.client(), zone, &queries);
        let actual = answers(weir.command(&[]), zone, &queries);
        for ((query, expected), actual) in queries.iter().zip(expected).zip(actual) {
            assert_eq!(expected.sqlstate != "00000", query.ends_with("-- fails"), "{query}: {expected:?}");
            if actual != expected {
                differences += &format!("{query} ({zone})\n  PostgreSQL: {expected:?}\n  Weir:       {actual:?}\n");
            }
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

/// Runs all queries in one session of psql.
fn answers(mut psql: Command, zone: &str, queries: &[&str]) -> Vec<Answer> {
    let mut script = tempfile::tempfile().expect("a file");
    writeln!(script, "SET TIME ZONE '{zone}';\n\\t off\n\\set ON_ERROR_STOP off").expect("a file");
    for query in queries {
        writeln!(script, "{query}\n\\echo :SQLSTATE END").expect("a file");
    }
    script.rewind().expect("a file");
    let output = psql.args(["-F", "|", "-P", "footer=off", "-P", "null=NULL"]).stdin(script).output().expect("psql");
    let printed = String::from_utf8_lossy(&output.stdout);
    let results: Vec<&str> = printed.split_terminator(" END\n").collect();
    assert_eq!(results.len(), queries.len(), "{}", String::from_utf8_lossy(&output.stderr));
    queries.iter().zip(results).map(|(query, result)| parse(result, is_ordered(query))).collect()
}

fn parse(result: &str, is_ordered: bool) -> Answer {
    let mut lines = result.lines();
    let sqlstate = lines.next_back().expect("an SQLSTATE").to_owned();
    let column_names = lines.next().unwrap_or_default().to_owned();
    let mut rows: Vec<Vec<String>> = lines.map(|row| row.split('|').map(normalized).collect()).collect();
    if !is_ordered {
        rows.sort();
    }
    Answer { sqlstate, column_names, rows }
}

/// Numbers are compared by their first 13 digits, because a column of Weir has one scale for all rows.
fn normalized(value: &str) -> String {
    value.parse::<f64>().map_or_else(|_| value.to_owned(), |number| format!("{number:.12e}"))
}

fn is_ordered(query: &str) -> bool {
    query.rsplit_once("ORDER BY").is_some_and(|(_, rest)| rest.matches('(').count() == rest.matches(')').count())
}
