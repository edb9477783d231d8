//! Runs the tests in `python/tests`, which cover the Python package and the HTTP API, against real clusters.

use std::path::Path;
use std::process::Command;

use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::has_python;
use weir_testkit::programs::installed;

/// Allows tables only one loopback port, so that no script can make the cluster connect to another machine.
pub(crate) const NO_OTHER_HOSTS: &str = r#"access.hosts=["127.0.0.1:1"]"#;

#[test]
fn package_and_api_work_against_a_secured_cluster() {
    let cluster = Cluster::start_secured_with(1, 1, 8, &[NO_OTHER_HOSTS]);
    pytest(
        &cluster,
        &["jobmanager"],
        &["test_client.py", "test_results.py", "test_transport.py", "test_api.py", "test_browsers.py"],
    );
}

#[test]
fn unsecured_cluster_rejects_requests_from_other_sites() {
    pytest(&Cluster::start(1, 1), &["jobmanager"], &["test_browsers.py"]);
}

#[test]
fn followers_serve_the_api_with_the_callers_rights() {
    let cluster = Cluster::start_secured_with(3, 1, 2, &[NO_OTHER_HOSTS]);
    pytest(&cluster, &["jobmanager-1", "jobmanager-2", "jobmanager-3"], &["test_followers.py"]);
}

#[test]
fn responses_conform_to_the_openapi_document() {
    pytest(&Cluster::start_secured_with(1, 1, 2, &[NO_OTHER_HOSTS]), &["jobmanager"], &["test_openapi.py"]);
}

fn pytest(cluster: &Cluster, jobmanagers: &[&str], files: &[&str]) {
    pytest_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../python"), cluster, jobmanagers, files);
}

/// Installs a package with pip into the cluster's directory, and runs test files against the named JobManagers.
pub(crate) fn pytest_of(package: &Path, cluster: &Cluster, jobmanagers: &[&str], files: &[&str]) {
    let Some(tools) = installed("schemathesis") else { return };
    // The client's tests declare Python functions.
    if !has_python() {
        return;
    }
    let site = cluster.path("site-packages");
    let python = |arguments: &[&str]| {
        let mut command = Command::new(tools.join("bin/python"));
        // An inherited environment could redirect the requests to a proxy, or add the developer's own token.
        command.env_clear().current_dir(cluster.path("")).args(["-B", "-m"]).args(arguments);
        command
    };
    let install = ["pip", "install", "--no-index", "--no-build-isolation", "--no-cache-dir", "--target", &site];
    run(python(&install).arg(package));
    let addresses: Vec<String> = jobmanagers.iter().map(|name| cluster.http_address(name)).collect();
    let token = std::fs::read_to_string(cluster.certificates().admin_token()).unwrap_or_default();
    run(python(&["pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "--basetemp", &cluster.path("pytest")])
        .args(files.iter().map(|file| package.join("tests").join(file)))
        .env("PYTHONPATH", &site)
        .env("PYTHONHASHSEED", "0")
        .env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        .env("WEIR_TEST_HTTP", addresses.join(","))
        .env("WEIR_TEST_TOKEN", token.trim())
        .env("WEIR_TEST_CA", cluster.certificates().ca()));
}

pub(crate) fn run(command: &mut Command) {
    let output = command.output().expect("Python starts");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}
