//! Tests that jobs keep running if a TaskManager reconnects to the JobManager before it is declared lost.

use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::proxy::Proxy;

use crate::support::exactly_once::ends_exactly_once;
use crate::support::usage::LOOK_INTERVAL;
use crate::support::{append, goes_on, has_read, metric, readings, submit, totals_script};

/// Rows that are appended at a time.
const ROWS: u64 = 2_000;

/// Waits until the JobManager has `task_managers` sessions.
async fn connected(cluster: &Cluster, task_managers: f64) {
    let seen = async {
        while metric(cluster, "jobmanager", "weir_task_managers").await != Some(task_managers) {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    tokio::time::timeout(DEADLINE, seen).await.expect("so many TaskManagers");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_breaks_restarts_no_job_and_reads_no_row_twice() {
    // The heartbeat timeout is never reached, so only the handling of broken connections is tested.
    let mut cluster = Cluster::start_with(1, 1, &["heartbeat.timeout_ms=60000", "heartbeat.interval_ms=200"]);
    let way = Proxy::to(cluster.address("jobmanager")).await;
    cluster.add_task_manager_through("far", 1, vec![way.address().to_owned()]);
    let mut rows = readings(0, ROWS);
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, &totals_script("200 ms"), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    for _ in 0..3 {
        way.cut();
        connected(&cluster, 1.0).await;
        let more = readings(rows.len() as u64, ROWS);
        append(&cluster, "test/in", &more);
        rows.extend(more);
        way.mend();
        connected(&cluster, 2.0).await;
        goes_on(&cluster, &job, 1).await;
        cluster.weir_json(&["checkpoint", &job]);
    }
    ends_exactly_once(&cluster, &job, &rows).await;
}
