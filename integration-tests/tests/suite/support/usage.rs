//! Helpers for snapshot management tests: small clusters, jobs without periodic checkpoints, and waiting until quota
//! usage matches the stored files.

use std::time::{Duration, Instant};

use serde_json::Value;
use weir_integration_tests::cluster::{Cluster, DEADLINE};

use crate::support::{append, has_read, readings, submit, totals_script};

/// The polling interval for changes that have no notification.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Starts a job on all TaskManagers, without periodic checkpoints.
pub(crate) async fn running_job(cluster: &Cluster, parallelism: &str) -> String {
    append(cluster, "test/in", &readings(0, 2_000));
    let job = submit(cluster, &totals_script("1 h"), &["-p", parallelism]);
    has_read(cluster, &job, 2_000).await;
    job
}

/// Starts a cluster with a short timeout for lost snapshot writers.
pub(crate) fn cluster(task_managers: u32, slots: u32) -> Cluster {
    Cluster::start_with(task_managers, slots, &["snapshots.writers_timeout_ms=500"])
}

pub(crate) fn on_storage(cluster: &Cluster) -> u64 {
    ["checkpoints", "savepoints"].iter().map(|root| cluster.storage.bytes_below(&cluster.storage.location(root))).sum()
}

/// Used bytes and snapshots in flight.
pub(crate) fn used(cluster: &Cluster) -> (u64, u64) {
    let quota = cluster.weir_json(&["quota", "show", "cluster"]);
    let used = |dimension: &str| quota["dimensions"][dimension]["used"].as_u64().expect("a number");
    (used("bytes"), used("in_flight"))
}

/// Waits until no snapshot is in flight and the charged usage equals the bytes on storage.
pub(crate) async fn stable_usage(cluster: &Cluster) -> u64 {
    let settled = async {
        loop {
            let before = on_storage(cluster);
            let (bytes, in_flight) = used(cluster);
            let after = on_storage(cluster);
            if in_flight == 0 && bytes == before && before == after {
                return bytes;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    let settled = tokio::time::timeout(DEADLINE, settled).await;
    if settled.is_err() {
        eprintln!("{} bytes on storage, used: {:?}", on_storage(cluster), used(cluster));
    }
    settled.expect("usage is what lies on storage")
}

fn log(cluster: &Cluster, node: &str) -> String {
    std::fs::read_to_string(cluster.path(&format!("log/{node}.log"))).unwrap_or_default()
}

/// Waits until all of these nodes have written `text` into their logs.
pub(crate) async fn logged(cluster: &Cluster, nodes: &[&str], text: &str) {
    let all = async {
        while !nodes.iter().all(|node| log(cluster, node).contains(text)) {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    if tokio::time::timeout(DEADLINE, all).await.is_err() {
        let missing: Vec<_> = nodes.iter().filter(|node| !log(cluster, node).contains(text)).collect();
        assert!(missing.is_empty(), "{text} is not in the logs of {missing:?}");
    }
}

/// Returns the output of `weir snapshots explain` once exactly the `silent` nodes are unresponsive. Retries if another
/// node is merely slow.
pub(crate) fn explained(cluster: &Cluster, snapshot: &str, silent: &[&str]) -> Value {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let explained = cluster.weir_json(&["snapshots", "explain", snapshot]);
        let nodes = explained["nodes"].as_array().expect("nodes").iter();
        if nodes.filter(|node| !node["failure"].is_null()).map(|node| &node["name"]).eq(silent) {
            return explained;
        }
        assert!(Instant::now() < deadline, "others than {silent:?} do not answer: {explained:#}");
    }
}

/// Snapshots as the catalogue lists them.
pub(crate) fn listed(cluster: &Cluster) -> Vec<Value> {
    cluster.weir_json(&["snapshots", "list"]).as_array().expect("a list").clone()
}

/// Waits until a snapshot in `state` is listed, and returns it.
pub(crate) async fn listed_as(cluster: &Cluster, state: &str) -> Value {
    let found = async {
        loop {
            if let Some(found) = listed(cluster).into_iter().find(|snapshot| snapshot["state"] == state) {
                return found;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    let found = tokio::time::timeout(DEADLINE, found).await;
    if found.is_err() {
        eprintln!("{:?}", listed(cluster));
    }
    found.expect("one is in this state")
}
