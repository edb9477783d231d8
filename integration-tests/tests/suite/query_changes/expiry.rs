//! Tests a restore with another TTL.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;

use super::{append_in_order, net_changes, source};
use crate::support::{covering, drain, read, submit};

const TTL: Duration = Duration::from_secs(4);

fn script(ttl: Duration, output: &str) -> String {
    format!(
        "SET 'table.exec.state.ttl' = '{} s'; {}
         CREATE TABLE best WITH ('connector' = 'stream-store', 'stream' = '{output}', 'format' = 'debezium-json') AS
           SELECT id FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY id) AS n FROM events) WHERE n <= 100;",
        ttl.as_secs(),
        source("events", "test/in", "INT")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_ttl_does_not_revive_the_rows_of_a_top_n_that_have_expired_on_disk() {
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("spilling", 2, &["state.memory=1KiB"]);
    let append = |ids: Range<u64>| {
        let rows: Vec<Value> = ids.map(|id| json!({"id": id, "k": 1})).collect();
        append_in_order(&cluster, "test/in", &rows);
    };
    append(0..100);
    let job = submit(&cluster, &script(TTL, "test/before"), &[]);
    covering(&cluster, &job, 100).await;
    // Only time expires the rows.
    tokio::time::sleep(TTL + TTL / 4).await;
    append(200..250);
    covering(&cluster, &job, 150).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    let savepoint = savepoint["id"].as_str().expect("an id");
    let table = &cluster.weir_json(&["snapshots", "query", savepoint, "--tables"])[0]["table"];
    let count = format!("SELECT COUNT(*) FROM {} WHERE id < 100", table.as_str().expect("a name"));
    assert_eq!(cluster.weir(&["snapshots", "query", savepoint, &count, "--csv"]).stdout.lines().nth(1), Some("0"));
    // Revived rows would take all places before these.
    append(150..200);
    for (ttl, output) in [(Duration::from_secs(3600), "test/longer"), (Duration::ZERO, "test/unlimited")] {
        let job = submit(&cluster, &script(ttl, output), &["-s", savepoint]);
        covering(&cluster, &job, 200).await;
        drain(&cluster, &job).await;
        let changes = net_changes(&read(&cluster, output), |row| row["id"].to_string());
        assert_eq!(changes, (150..200).map(|id| (id.to_string(), 1)).collect(), "{output}");
    }
}
