//! Runs the statements with which tools set up a session or copy rows, in Weir and in PostgreSQL, and compares the output.

use std::io::{Seek, Write};
use std::process::Command;

use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};

use super::{LISTENER, Psql};
use crate::support::capture::becomes;

const NOTES: &str = "CREATE MATERIALIZED VIEW notes AS SELECT * FROM (VALUES (1, 'a,\"b')) AS t (id, note)";

#[test]
fn the_statements_of_sessions_have_the_effects_that_they_have_in_postgresql() {
    let Some(postgres) = DatabaseServer::start(Product::Postgres) else { return };
    let cluster = Cluster::start_with(1, 1, &[LISTENER]);
    let Some(weir) = Psql::of(&cluster, "jobmanager") else { return };
    postgres.sql(NOTES);
    weir.rows(NOTES);
    becomes(["1"], || weir.rows("SELECT id FROM notes"));
    let statements: Vec<&str> =
        include_str!("sessions.sql").lines().filter(|line| !line.is_empty() && !line.starts_with("--")).collect();
    let expected = outputs(postgres.client(), &statements);
    let actual = outputs(weir.command(&[]), &statements);
    let outcomes = statements.iter().zip(expected).zip(actual);
    let differences: Vec<_> = outcomes.filter(|((_, expected), actual)| expected != actual).collect();
    assert!(differences.is_empty(), "{differences:#?}");

    assert!(weir.rows("SHOW ALL").iter().any(|row| row.starts_with("TimeZone|UTC|")));
    weir.fails("BEGIN READ ONLY; DROP MATERIALIZED TABLE notes", "25006");
    weir.fails("SET default_transaction_read_only = on; DROP MATERIALIZED TABLE notes", "25006");
    weir.fails("SET DateStyle = German", "0A000");
}

/// Returns the rows, the command tag and the SQLSTATE of each statement, all of which run in one session.
fn outputs(mut psql: Command, statements: &[&str]) -> Vec<String> {
    let mut script = tempfile::tempfile().expect("a file");
    writeln!(script, "\\t off\n\\set ON_ERROR_STOP off\n\\set QUIET off").expect("a file");
    for statement in statements {
        writeln!(script, "{statement}\n\\echo :SQLSTATE END").expect("a file");
    }
    script.rewind().expect("a file");
    let output = psql.args(["-F", "|", "-P", "null=NULL"]).stdin(script).output().expect("psql");
    let printed = output.stdout.escape_ascii().to_string();
    let outputs: Vec<String> = printed.split_terminator(" END\\n").map(str::to_owned).collect();
    assert_eq!(outputs.len(), statements.len(), "{}", String::from_utf8_lossy(&output.stderr));
    outputs
}
