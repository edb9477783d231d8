//! Tests materialized tables through PostgreSQL's protocol and through the shell.

mod application;
mod catalogue;
mod dialect;
mod drivers;
mod errors;
mod failures;
mod groups;
mod indexes;
mod lifecycle;
mod lost_store;
mod oracle;
mod readers;
mod security;
mod sessions;
mod start_modes;
mod stored_rows;
mod temporal_filters;
mod views;

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_testkit::programs::installed;

const LISTENER: &str = "postgres.address=127.0.0.1:0";
const ORDERS: &str =
    "CREATE TABLE orders (customer INT, amount INT) WITH ('connector' = 'stream-store', 'stream' = 'test/orders')";
const TOTALS: &str = "CREATE MATERIALIZED TABLE totals FRESHNESS = INTERVAL '0.2' SECOND AS
    SELECT customer, SUM(amount) AS total FROM orders GROUP BY customer";

/// Returns a statement that creates its table in a group of that name, which other tables read through a changelog.
fn apart(statement: &str) -> String {
    let name = statement.split_whitespace().nth(3).expect("a name");
    statement.replacen(&format!(" {name} "), &format!(" {name} WITH ('group' = '{name}') "), 1)
}

/// The psql client of one URL. Each call is a new session.
struct Psql {
    program: PathBuf,
    url: String,
}

impl Psql {
    /// Returns `None` if the test must be skipped.
    fn of(cluster: &Cluster, jobmanager: &str) -> Option<Self> {
        Some(Self { program: installed("postgres")?.join("bin/psql"), url: cluster.postgres_url(jobmanager) })
    }

    fn command(&self, statements: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.env_clear().args(["-XqAtw", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose", &self.url]);
        command.args(statements.iter().flat_map(|statement| ["-c", statement]));
        command
    }

    /// Returns the lines of the output, or the error.
    fn run(&self, statements: &[&str]) -> Result<Vec<String>, String> {
        let output = self.command(statements).output().expect("psql");
        let lines = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
        if output.status.success() { Ok(lines) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    #[track_caller]
    fn rows(&self, statement: &str) -> Vec<String> {
        self.run(&[statement]).unwrap_or_else(|error| panic!("{statement}: {error}"))
    }

    #[track_caller]
    fn fails(&self, statement: &str, expected: &str) {
        let error = self.run(&[statement]).expect_err(statement);
        assert!(error.contains(expected), "{statement}: {error}");
    }
}

/// Sets a flag when it is dropped, even by a panic.
struct Finally<'a>(&'a AtomicBool);

impl Drop for Finally<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn append(cluster: &Cluster, stream: &str, rows: impl IntoIterator<Item = Value>) {
    let file = cluster.write("rows.jsonl", &rows.into_iter().map(|row| format!("{row}\n")).collect::<String>());
    let ran = cluster.weir(&["stream", "append", stream, &file, "--create", "1"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
}

fn order(cluster: &Cluster, orders: impl IntoIterator<Item = (i64, i64)>) {
    append(
        cluster,
        "test/orders",
        orders.into_iter().map(|(customer, amount)| serde_json::json!({"customer": customer, "amount": amount})),
    );
}

/// Returns the rows of a table as the shell prints them, or its error.
fn shell_rows(cluster: &Cluster, table: &str) -> Vec<String> {
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &format!("SELECT * FROM {table}")]);
    ran.stdout.lines().skip(1).chain(ran.stderr.lines().filter(|_| ran.code != 0)).map(str::to_owned).collect()
}
