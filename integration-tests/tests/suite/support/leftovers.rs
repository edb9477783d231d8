//! Assertions that ended jobs have leaked no resources.

use std::collections::BTreeSet;

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::polling::Polling;
use weir_store_client::StoreClient;

use super::{ends_exactly, on_storage};

/// Lets the job read all rows and end, then asserts that its output is exact and that it leaked nothing.
pub(crate) async fn ends_exactly_and_leaves_nothing(cluster: &Cluster, job: &str, rows: &[Value]) {
    ends_exactly(cluster, job, rows).await;
    leaves_nothing(cluster).await;
}

/// Describes the resources of ended jobs that are not yet cleaned up. Savepoints keep their pins and files.
async fn left_over(cluster: &Cluster, store: &StoreClient) -> Vec<String> {
    let mut left = Vec::new();
    let snapshots = cluster.weir_json(&["snapshots", "list"]);
    let mut kept = BTreeSet::new();
    for snapshot in snapshots.as_array().expect("a list") {
        let id = snapshot["id"].as_str().expect("an id");
        let state = snapshot["state"].as_str().expect("a state");
        match (state, id.starts_with("sp-")) {
            ("COMPLETED", true) => drop(kept.insert(id.to_owned())),
            ("FAILED", _) => {
                if cluster.storage.exists(snapshot["directory"].as_str().expect("a directory")) {
                    left.push(format!("files of {id}, which has failed"));
                }
            }
            _ => left.push(format!("{id} is {state}")),
        }
    }
    for group in cluster.weir_json(&["group", "list"]).as_array().expect("a list") {
        left.push(format!("group {}", group["name"]));
    }
    let pins = store.pins(&"test/in".parse().expect("a name")).await.expect("pins");
    let pins: BTreeSet<String> = pins.iter().map(|pin| pin.holder.to_string()).collect();
    if pins != kept {
        left.push(format!("pins {pins:?} for the savepoints {kept:?}"));
    }
    left.extend(on_storage(cluster, "checkpoints").iter().map(|path| path.display().to_string()));
    left
}

/// Waits until all resources of ended jobs are cleaned up, which happens asynchronously.
pub(crate) async fn leaves_nothing(cluster: &Cluster) {
    let store = StoreClient::connect(&cluster.address("store")).expect("an address");
    let polling = Polling::start();
    loop {
        let left = left_over(cluster, &store).await;
        if left.is_empty() {
            return;
        }
        assert!(polling.retry_async().await, "left over: {left:#?}");
    }
}
