//! Tests that a server without certificates runs functions beyond loopback only with an admin's permission.

use weir_integration_tests::cluster::{Cluster, binary_path};

use super::{MODULE, python_functions, rows};

const EXPOSED: &str = "http.address=0.0.0.0:0";
const ALLOWED: &str = "functions.allow_unsecured=true";

fn script(cluster: &Cluster) -> String {
    format!("{} SELECT plus(n, 2) FROM (VALUES (1), (5)) AS t (n)", python_functions(cluster, MODULE))
}

fn assert_refused(cluster: &Cluster) {
    let ran = cluster.weir(&["sql", "-e", &script(cluster)]);
    assert_ne!(ran.code, 0, "{}", ran.stdout);
    assert!(ran.stderr.contains("functions are disabled on a server that listens on 0.0.0.0"), "{}", ran.stderr);
}

#[test]
fn an_exposed_jobmanager_refuses_functions_but_runs_sql() {
    if !weir_testkit::functions::has_python() {
        return;
    }
    let cluster = Cluster::start_from(&binary_path(""), 1, 1, &[EXPOSED]);
    assert_refused(&cluster);
    assert_eq!(rows(&cluster, "SELECT 1 + 2"), "3");
}

#[test]
fn an_exposed_task_manager_needs_its_own_permission() {
    if !weir_testkit::functions::has_python() {
        return;
    }
    let mut cluster = Cluster::start_from(&binary_path(""), 0, 1, &[EXPOSED, ALLOWED]);
    cluster.add_task_manager_with("tm-1", 1, &[EXPOSED]);
    assert_refused(&cluster);
    cluster.terminate("tm-1");
    cluster.add_task_manager_with("tm-2", 1, &[EXPOSED, ALLOWED]);
    assert_eq!(rows(&cluster, &script(&cluster)), "3 7");
}
