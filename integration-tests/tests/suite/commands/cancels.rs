//! Tests that an acknowledged cancellation survives a JobManager crash.

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;

use crate::support::{append, readings, submit, totals_script};

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_survives_an_immediate_jobmanager_crash() {
    let mut cluster = Cluster::start(1, 1);
    append(&cluster, "test/in", &readings(0, 100));
    let job = submit(&cluster, &totals_script("1 h"), &[]);
    job_in_state(&cluster, &job, JobState::Running).await;
    let proof = cluster.path("job.cancelled");
    cluster.terminate("jobmanager");
    cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", format!("job.cancelled={proof}"))]);
    job_in_state(&cluster, &job, JobState::Running).await;
    let mut asked = cluster.weir_in_background(&["cancel", &job]);
    cluster.ended("jobmanager");
    assert_eq!(std::fs::read_to_string(&proof).expect("it was reached"), "job.cancelled");
    cluster.restart("jobmanager");
    // The client gets the response or a broken connection, then waits for the next JobManager to report the job's
    // state.
    assert!(asked.wait().expect("a child").success());
    job_in_state(&cluster, &job, JobState::Cancelled).await;
}
