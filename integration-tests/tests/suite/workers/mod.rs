//! Tests the workers of Python and Java functions: their types, their isolation and their artifacts.

mod artifacts;
mod isolation;
mod languages;

use std::time::{Duration, Instant};

use weir_integration_tests::cluster::{Cluster, DEADLINE};

/// A job that calls `f` for ever.
const ENDLESS_JOB: &str = "CREATE TEMPORARY TABLE t (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '5');
    CREATE TEMPORARY TABLE o (a BIGINT) WITH ('connector' = 'blackhole'); INSERT INTO o SELECT f(a) FROM t;";

/// Returns the statement that defines the function `f` with this Python source.
fn inline(source: &str) -> String {
    format!("CREATE TEMPORARY FUNCTION f AS $${source}$$ LANGUAGE PYTHON;")
}

/// Runs a script, and returns its results as CSV.
#[track_caller]
fn query(cluster: &Cluster, script: &str) -> String {
    let ran = cluster.weir(&["sql", "--format", "csv", &format!("--execute={script}")]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    ran.stdout
}

/// Asserts that a script fails with an error that contains `expected`.
#[track_caller]
fn assert_fails(cluster: &Cluster, script: &str, expected: &str) {
    let ran = cluster.weir(&["sql", "-e", script]);
    assert!(ran.code != 0 && ran.stderr.contains(expected), "{script}\n{}{}", ran.stdout, ran.stderr);
}

#[track_caller]
fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
