//! Tests tables whose rows change as time passes.

use std::time::UNIX_EPOCH;

use weir_integration_tests::cluster::Cluster;

use super::shell_rows;
use crate::support::capture::becomes;
use crate::support::submit;

const INVOICES: &str = "CREATE TABLE invoices (amount DOUBLE, due BIGINT) WITH
    ('connector' = 'stream-store', 'stream' = 'test/invoices', 'format' = 'debezium-json')";
const TOTALS: &str = "MATERIALIZED TABLE totals AS SELECT COUNT(*) AS n, SUM(amount) AS total FROM invoices";

fn execute(cluster: &Cluster, statement: &str) {
    let ran = cluster.weir(&["sql", "-e", statement]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
}

/// Appends the insert (`c`) or the delete (`d`) of invoices, each with its amount and the second at which it is due.
fn append(cluster: &Cluster, op: &str, invoices: &[(f64, u64)]) {
    let image = if op == "d" { "before" } else { "after" };
    let event =
        |(amount, due): &(f64, u64)| format!(r#"{{"op":"{op}","{image}":{{"amount":{amount:?},"due":{due}}}}}"#) + "\n";
    let file = cluster.write("events.jsonl", &invoices.iter().map(event).collect::<String>());
    cluster.weir_json(&["stream", "append", "test/invoices", &file, "--create", "1"]);
}

#[test]
fn rows_leave_without_input_across_a_failure_and_updates() {
    let mut cluster = Cluster::start(1, 4);
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    append(&cluster, "c", &[(100.0, now - 1000), (1.25, now + 9000), (2.25, now + 9000), (1e17, now + 9000)]);
    execute(&cluster, INVOICES);
    submit(&cluster, &format!("CREATE {TOTALS} WHERE due > UNIX_TIMESTAMP()"), &["-p", "2"]);
    becomes(["3"], || shell_rows(&cluster, "(SELECT n FROM totals) t"));
    let soon = UNIX_EPOCH.elapsed().unwrap().as_secs() + 3;
    append(&cluster, "c", &[(8.0, soon), (16.0, soon)]);
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    // The sum becomes the first call, and must keep what its rounding has lost.
    let sum = TOTALS.replace("COUNT(*) AS n, ", "");
    becomes(true, || {
        let job = &cluster.weir_json(&["list"])[0];
        job["state"] == "RUNNING" && job["attempt"] != 1
    });
    execute(&cluster, &format!("ALTER {sum} WHERE due > UNIX_TIMESTAMP()"));
    append(&cluster, "d", &[(1e17, now + 9000)]);
    becomes(["3.5"], || shell_rows(&cluster, "totals"));

    append(&cluster, "d", &[(16.0, soon), (1.25, now + 9000)]);
    becomes(["2.25"], || shell_rows(&cluster, "totals"));
    execute(&cluster, &format!("ALTER {TOTALS} WHERE due > UNIX_TIMESTAMP() - 5000"));
    becomes(["3,110.25"], || shell_rows(&cluster, "totals"));
}
