//! Tests of Python and Java functions in jobs.

mod accumulators;
mod expiry;
mod exposure;
mod failures;
mod java;
mod queries;
mod updates;

use weir_integration_tests::cluster::Cluster;

const MODULE: &str = "
import random
from typing import Iterator

def share(n: int) -> int:
    return 12 // n

def plus(a: int, b: int) -> int:
    return a + b

def noise(n: int) -> int:
    return random.getrandbits(40)

def upto(n: int) -> Iterator[tuple[int, str]]:
    return ((i, 'x' * i) for i in range(1, n + 1))

class total:
    def create_accumulator(self):
        return [0]
    def accumulate(self, acc, n: int):
        acc[0] += n
    def retract(self, acc, n: int):
        acc[0] -= n
    def get_value(self, acc) -> int:
        return acc[0]
";

/// Writes a version of [`MODULE`], and returns the statements that declare its functions.
fn python_functions(cluster: &Cluster, module: &str) -> String {
    let functions = ["share", "plus", "noise", "upto", "total"]
        .map(|name| format!("CREATE TEMPORARY FUNCTION {name} AS 'examples.{name}' LANGUAGE PYTHON;"));
    format!("SET 'python.files' = '{}'; {}", cluster.write("examples.py", module), functions.concat())
}

/// Returns the sorted rows of a script's query, separated by spaces.
fn rows(cluster: &Cluster, script: &str) -> String {
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", script]);
    assert_eq!(ran.code, 0, "{script}: {}", ran.stderr);
    let mut rows: Vec<&str> = ran.stdout.lines().skip(1).collect();
    rows.sort_unstable();
    rows.join(" ")
}
