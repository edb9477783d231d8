//! Runs the tests in `python/tests/dbt_weir`, which cover the dbt adapter, against real clusters.

use std::path::Path;
use std::process::Command;

use weir_integration_tests::cluster::Cluster;
use weir_testkit::programs::installed;
use weir_testkit::size::sized;

use crate::python::run;

#[test]
fn example_project_keeps_its_state_through_edits() {
    pytest(&["test_example.py"]);
}

#[test]
fn changes_lose_no_state_and_repeat_no_output() {
    pytest(&["test_changes.py"]);
}

#[test]
fn adapter_passes_the_tests_of_dbt() {
    pytest(&[sized("test_conformance.py::TestGenericTests", "test_conformance.py")]);
}

/// Installs the client and the adapter with pip into the directory of a new cluster, and runs tests against that cluster.
fn pytest(tests: &[&str]) {
    let Some(tools) = installed("dbt") else { return };
    let cluster = Cluster::start_with(1, 4, &["postgres.address=127.0.0.1:0"]);
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../python");
    let site = cluster.path("site-packages");
    let python = |arguments: &[&str]| {
        let mut command = Command::new(tools.join("bin/python"));
        // An inherited environment could redirect the requests to a proxy, or add the developer's own settings.
        command.env_clear().current_dir(cluster.path("")).args(["-B", "-m"]).args(arguments);
        command
    };
    let install = ["pip", "install", "--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir"];
    run(python(&install).args(["--target", &site]).arg(&package).arg(package.join("dbt-weir")));
    run(python(&["pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "--basetemp", &cluster.path("pytest")])
        .args(["--rootdir", &cluster.path("")])
        .args(tests.iter().map(|test| package.join("tests/dbt_weir").join(test)))
        .env("PYTHONPATH", &site)
        .env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        .env("DO_NOT_TRACK", "1")
        .env("WEIR_TEST_HTTP", cluster.http_address("jobmanager"))
        .env("WEIR_TEST_POSTGRES_URL", cluster.postgres_url("jobmanager")));
}
