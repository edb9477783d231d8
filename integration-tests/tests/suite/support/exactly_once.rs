//! Shared jobs and assertions for tests of exactly-once output.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::oracle::{Windows, fold, tumble};
use weir_integration_tests::polling::Polling;

use super::{drain, has_read, read, totals_script};

/// Returns the totals script with an exactly-once sink.
pub(crate) fn exact_script(checkpoint_interval: &str) -> String {
    let plain = "'sink.partitions' = '2'";
    let script = totals_script(checkpoint_interval);
    assert!(script.contains(plain));
    script.replace(plain, "'sink.partitions' = '2', 'sink.delivery-guarantee' = 'exactly-once'")
}

/// Returns the windows in `rows`, and asserts that none appears twice.
pub(crate) fn each_once(rows: &[Value]) -> Windows {
    let windows = fold(rows, "sensor");
    assert_eq!(windows.len(), rows.len(), "a window was written twice");
    windows
}

pub(crate) fn expected(rows: &[Value]) -> Windows {
    tumble(rows, "sensor", "at", "reading", 1000)
}

/// Waits until ended jobs have no undecided transactions on the stream.
pub(crate) fn nothing_undecided(cluster: &Cluster, stream: &str) {
    let polling = Polling::start();
    loop {
        let left = cluster.weir_json(&["stream", "transactions", "list", stream]);
        if left.as_array().expect("a list").iter().all(|info| !info["state"].is_string()) {
            return;
        }
        assert!(polling.retry(), "{left:#}");
    }
}

/// Drains the job, and asserts that it wrote each window exactly once and never restarted.
pub(crate) async fn ends_exactly_once(cluster: &Cluster, job: &str, rows: &[Value]) {
    has_read(cluster, job, rows.len() as u64).await;
    drain(cluster, job).await;
    let written = read(cluster, "test/out");
    let expected = tumble(rows, "sensor", "at", "reading", 1000);
    assert_eq!((fold(&written, "sensor"), written.len()), (expected.clone(), expected.len()), "each window once");
    let detail = cluster.weir_json(&["job", "show", job]);
    assert_eq!(detail["rows_in"], rows.len(), "no row was read twice");
}
