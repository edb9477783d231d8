//! Tests that a faulty function affects only its own job, and leaves nothing behind.

use std::path::Path;

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;
use weir_testkit::functions::has_python;

use super::{ENDLESS_JOB, assert_fails, inline, query, wait_until};
use crate::support::submit;

/// Returns a script that calls a function with this body.
fn calling(body: &str) -> String {
    inline(&format!("import os, sys, time\ndef f() -> int:\n    {body}")) + "SELECT f() AS n"
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_worker_ends_only_its_own_job() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("tm-1", 4, &["functions.memory_limit=64MiB"]);
    let bystander = submit(&cluster, &(inline("def f(a) -> int: return a") + ENDLESS_JOB), &[]);
    for (body, expected) in [
        ("os.abort()", "its worker ended with signal: 6"),
        ("os._exit(0)", "its worker ended with exit status: 0"),
        ("sys.exit()", "SystemExit was raised"),
        ("leak = b'x' * (80 << 20); time.sleep(600)", "its worker used more than 64"),
        ("os.write(4, b'not a frame')", "its worker sent an invalid response"),
        ("return 'seven'", "it returned a value that does not fit its result type"),
        ("return next(iter([]))", "RuntimeError was raised"),
    ] {
        assert_fails(&cluster, &calling(body), &format!("function f failed: {expected}"));
    }
    let detail = job_in_state(&cluster, &bystander, JobState::Running).await;
    assert_eq!(detail.summary.expect("a summary").attempt, 1);
}

#[test]
fn an_endless_loop_times_out() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("tm-1", 1, &["functions.call_timeout=1s"]);
    assert_fails(&cluster, &calling("while True: pass"), "function f failed: a call took longer than 1");
}

#[test]
fn a_worker_inherits_no_secrets_and_may_use_its_standard_streams() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(1, 1);
    cluster.kill("tm-1");
    cluster.restart_with("tm-1", &[("WEIR_SECRET_default__key", "hidden".to_owned())]);
    let body =
        "print('x' * 100000); os.write(1, b'native'); return len(sys.stdin.read()) + ('hidden' in os.environ.values())";
    assert_eq!(query(&cluster, &calling(body)), "n\n0\n");
}

#[test]
fn a_function_is_closed_when_its_job_ends() {
    if !has_python() {
        return;
    }
    let cluster = Cluster::start(1, 1);
    let marker = cluster.path("closed");
    let source =
        format!("class f:\n  def eval(self) -> int: return 1\n  def close(self): open('{marker}', 'x').close()");
    assert_eq!(query(&cluster, &(inline(&source) + "SELECT f() AS n")), "n\n1\n");
    wait_until("the function is closed", || Path::new(&marker).exists());
}

#[test]
fn a_killed_task_manager_leaves_no_processes_or_files() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(1, 1);
    let report = cluster.path("report");
    let source = format!(
        "import os, pathlib, subprocess
def f(a) -> int:
    child = subprocess.Popen(['sleep', '600'])
    pathlib.Path('{report}.new').write_text(f'/proc/{{os.getpid()}}/exe,/proc/{{child.pid}}/exe,{{os.getcwd()}}')
    os.rename('{report}.new', '{report}')
    return child.wait()"
    );
    submit(&cluster, &(inline(&source) + ENDLESS_JOB), &[]);
    wait_until("the function runs", || Path::new(&report).exists());
    let paths = std::fs::read_to_string(&report).expect("a report");
    assert!(paths.split(',').all(|path| Path::new(path).exists()), "{paths}");
    cluster.kill("tm-1");
    wait_until("the worker is gone", || paths.split(',').all(|path| !Path::new(path).exists()));
}
