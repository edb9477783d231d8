//! The undo log of an at-least-once upsert sink.
//!
//! After its last checkpoint, the job reads a file that is then deleted. The replay therefore writes none of the keys
//! that this file has changed, however it divides its input into batches, and only the undo log can restore them.

use std::collections::BTreeMap;

use super::Item;
use super::harness::LocalCluster;
use crate::support::capture::becomes;

pub(super) const ITEM: Item = Item { record, resume };

const JOB: &str = "undo";
const CHECKPOINTED_BALANCES: [(i64, i64); 3] = [(1, 10), (2, 20), (3, 30)];

fn record(cluster: &LocalCluster) {
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TABLE bookings (account INT, amount INT) WITH ('connector' = 'filesystem', 'path' = '{}',
           'format' = 'csv', 'source.monitor-interval' = '200 ms');
         CREATE TABLE balances (account INT PRIMARY KEY NOT ENFORCED, amount INT)
           WITH ('connector' = 'stream-store', 'stream' = 'undo/balances', 'changelog.mode' = 'upsert');
         INSERT INTO balances SELECT account, SUM(amount) FROM bookings GROUP BY account HAVING SUM(amount) > 0",
        cluster.place.path("bookings")
    );
    cluster.place.write("bookings/first", "1,10\n2,20\n3,30\n");
    cluster.weir(&["stream", "create", "undo/balances"]);
    cluster.submit(JOB, &script, &["-p", "2"]);
    becomes(BTreeMap::from(CHECKPOINTED_BALANCES), || balances(cluster));
    cluster.weir(&["checkpoint", JOB]);
    let obsolete_logs = logs(cluster);

    // These bookings cause an update, a delete and two inserts.
    let withdrawn = cluster.place.write("bookings/withdrawn", "1,5\n2,-20\n4,40\n5,50\n");
    becomes(BTreeMap::from([(1, 15), (3, 30), (4, 40), (5, 50)]), || balances(cluster));
    std::fs::remove_file(withdrawn).expect("a file");
    assert!(logs(cluster).iter().any(|log| !obsolete_logs.contains(log)), "no undo log follows the checkpoint");
}

fn resume(cluster: &LocalCluster) {
    cluster.checkpoint_until(JOB, CHECKPOINTED_BALANCES.into(), || balances(cluster));
    cluster.place.write("bookings/last", "1,1\n3,-30\n4,4\n");
    becomes(BTreeMap::from([(1, 11), (2, 20), (4, 4)]), || balances(cluster));
}

/// Returns the files of the job's undo log that are not empty.
fn logs(cluster: &LocalCluster) -> Vec<String> {
    let job = cluster.show(JOB);
    let files = cluster.place.files(&format!("cluster/checkpoints/{}", job["id"].as_str().expect("an id")));
    let has_rows = |name: &str| std::fs::metadata(cluster.place.path(name)).is_ok_and(|file| file.len() > 0);
    files.into_iter().filter(|name| name.contains("/undo-") && has_rows(name)).collect()
}

fn balances(cluster: &LocalCluster) -> BTreeMap<i64, i64> {
    let mut balances = BTreeMap::new();
    for record in cluster.weir_lines(&["--json", "stream", "read", "undo/balances"]) {
        let account = record["key"].as_str().expect("a key").parse().expect("an account");
        match record["value"]["amount"].as_i64() {
            Some(amount) => balances.insert(account, amount),
            None => balances.remove(&account),
        };
    }
    balances
}
