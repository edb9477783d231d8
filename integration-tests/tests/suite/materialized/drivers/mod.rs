//! Runs the drivers of Python, Node.js and Java against one table with every type. Their scripts are in this directory.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_testkit::programs::installed;

use super::{LISTENER, ORDERS, Psql, TOTALS, append, order};
use crate::support::capture::becomes;

const THINGS: &str = "CREATE TABLE raw_things (id BIGINT, name STRING, price DECIMAL(10, 2), ratio DOUBLE, active BOOLEAN, born DATE,
      seen TIMESTAMP(3), tags ARRAY<STRING>, place ROW<city STRING, zip INT>)
    WITH ('connector' = 'stream-store', 'stream' = 'test/things');
    CREATE MATERIALIZED TABLE things (PRIMARY KEY (id) NOT ENFORCED) AS
    SELECT *, CAST(seen AS TIMESTAMP_LTZ(3)) AS `seenAt`, ARRAY[id, 7] AS codes, CAST(name AS BYTES) AS bytes FROM raw_things";

#[test]
fn drivers_read_every_type_and_reflect_the_tables() {
    let Some(drivers) = installed("drivers") else { return };
    let cluster = Cluster::start_with(1, 3, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let full = json!({
        "id": 1, "name": "té'a", "price": -12.5, "ratio": 0.25, "active": true, "born": "1999-12-31",
        "seen": "2026-01-02 03:04:05.678", "tags": ["a b", null], "place": {"city": "Oslo", "zip": null},
    });
    append(&cluster, "test/things", [full].into_iter().chain((2..=300).map(|id| json!({"id": id}))));
    order(&cluster, [(1, 10), (2, 5)]);
    psql.run(&[THINGS, ORDERS, TOTALS]).unwrap();
    becomes(["300|15"], || psql.rows("SELECT count(*), (SELECT sum(total) FROM totals) FROM things"));

    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/suite/materialized/drivers");
    let mut python = Command::new(drivers.join("bin/python"));
    python.arg(scripts.join("clients.py"));
    let mut node = Command::new("node");
    node.env("NODE_PATH", drivers.join("node_modules")).arg(scripts.join("client.cjs"));
    let mut java = Command::new("java");
    java.args(["-ea", "-cp"]).arg(drivers.join("jars/*")).arg(scripts.join("Client.java"));
    for mut client in [node, java, python] {
        let output = client.arg(&psql.url).output().expect("an interpreter");
        assert!(output.status.success(), "{client:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
