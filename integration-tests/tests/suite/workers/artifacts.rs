//! Tests the upload, the quota and the lifetime of artifacts.

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;
use weir_testkit::functions::has_python;

use super::{ENDLESS_JOB, assert_fails, query, wait_until};
use crate::support::submit;

/// Collects garbage of any age, and returns the number of artifacts in the report.
fn collect(cluster: &Cluster) -> usize {
    cluster.weir_json(&["snapshots", "gc", "--older-than", "0s"]).to_string().matches(r#""kind":"artifact""#).count()
}

#[test]
fn a_directory_of_several_parts_is_charged_once_and_kept_for_its_function() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(1, 1);
    std::fs::create_dir_all(cluster.path("code/package")).expect("a directory");
    cluster.write("code/package/__init__.py", "");
    cluster.write("code/package/size.py", "import os\ndef f() -> int: return os.path.getsize(__file__ + '.data')");
    cluster.write("code/package/size.py.data", &"x".repeat(4_200_000));
    cluster.write("other.py", &"#".repeat(2_000_000));
    cluster.weir_json(&["quota", "set", "namespace:default", "--bytes", "5MiB"]);

    query(&cluster, "SET 'python.files' = 'code'; CREATE FUNCTION f AS 'package.size.f' LANGUAGE PYTHON");
    query(&cluster, "SET 'python.files' = 'code'");
    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    assert_eq!(collect(&cluster), 0);
    assert_fails(&cluster, "SET 'python.files' = 'other.py'", "QUOTA_EXCEEDED");
    assert_eq!(query(&cluster, "SELECT f() AS n"), "n\n4200000\n");

    query(&cluster, "DROP FUNCTION f");
    assert_eq!(collect(&cluster), 1);
    query(&cluster, "SET 'python.files' = 'other.py'");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_and_its_savepoint_keep_their_artifacts() {
    if !has_python() {
        return;
    }
    let cluster = Cluster::start(1, 1);
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1h'; SET 'python.files' = 'module.py';
         CREATE TEMPORARY FUNCTION f AS 'module.f' LANGUAGE PYTHON; {ENDLESS_JOB}"
    );
    assert_fails(&cluster, &script, "file module.py has not been uploaded");
    cluster.write("module.py", "def f(a) -> int: return a");
    let job = submit(&cluster, &script, &[]);
    job_in_state(&cluster, &job, JobState::Running).await;
    assert_eq!(collect(&cluster), 0);
    cluster.weir_json(&["savepoint", &job, "--name", "last"]);
    cluster.weir_json(&["cancel", &job]);
    job_in_state(&cluster, &job, JobState::Cancelled).await;
    assert_eq!(collect(&cluster), 0);
    cluster.weir_json(&["snapshots", "delete", "last", "--force"]);
    wait_until("the artifact is collected", || collect(&cluster) == 1);
    assert_eq!(collect(&cluster), 0);
}
