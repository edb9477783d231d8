//! Tests of functions in `weir update`.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::has_python;

use super::{MODULE, python_functions};
use crate::support::{append, covering, drain, growing_script, of_sensors, read, submit};

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_runs_the_first_function_of_a_job() {
    if !has_python() {
        return;
    }
    let cluster = Cluster::start(1, 1);
    append(&cluster, "test/in", &of_sensors([1, 1, 1].into_iter()));
    let job = submit(&cluster, &growing_script(), &[]);
    covering(&cluster, &job, 3).await;
    let edited = python_functions(&cluster, MODULE) + &growing_script().replace("SUM(reading)", "SUM(share(reading))");
    cluster.weir_json(&["update", &job, &cluster.write("edited.sql", &edited)]);
    drain(&cluster, &job).await;
    let totals: Vec<Value> = read(&cluster, "test/out").iter().map(|row| row["total"].clone()).collect();
    assert_eq!(totals, [36]);
}
