//! Tests who may run Python and Java functions, and as which operating system user.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use weir_testkit::functions::has_python;

use super::{DENIED, Site};

/// An interpreter that every user may run.
const SYSTEM_PYTHON: &str = "/usr/bin/python3";

fn sql(statement: &str) -> [&str; 7] {
    ["sql", "--format", "csv", "--namespace", "shop", "-e", statement]
}

#[test]
fn by_default_only_the_code_of_admins_runs() {
    if !has_python() {
        return;
    }
    let site = Site::start(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    let marker = site.file("loaded");
    let source = format!("open('{marker}', 'w').close()\ndef f() -> int: return 7");
    let create = format!("CREATE FUNCTION f AS $${source}$$ LANGUAGE PYTHON");
    site.ok(&ada, &sql(&create));
    let needs_admin = "using Python or Java functions in namespace shop requires an admin";
    for statement in ["SELECT f()", "EXPLAIN SELECT f()"] {
        assert!(site.refused(&ada, &sql(statement), DENIED).contains(needs_admin));
        assert!(site.refused(&site.admin, &sql(statement), DENIED).contains("named f belongs to ada"));
    }
    site.cluster.write("module.py", &source);
    let script = site.script(
        "SET 'python.files' = 'module.py'; CREATE TEMPORARY FUNCTION g AS 'module.f' LANGUAGE PYTHON; SELECT g();",
    );
    assert!(site.refused(&ada, &["run", &script], DENIED).contains(needs_admin));
    assert!(!site.ok(&site.admin, &["snapshots", "gc", "--dry-run"]).contains("artifact"));
    assert!(!Path::new(&marker).exists());

    assert_eq!(site.ok(&site.admin, &sql(&format!("DROP FUNCTION f; {create}; SELECT f() AS n"))), "n\n7\n");
    site.refused(&ada, &sql("SELECT f()"), DENIED);
}

#[test]
fn developers_run_functions_as_the_user_of_their_namespace() {
    if !has_python() {
        return;
    }
    let site = Site::start(&[r#"access.function_users=["shop=nobody"]"#]);
    let ada = site.token("ada", &["developer:shop", "developer:bank"]);
    let source = "import os, pwd
assert os.getuid() != 0, 'planning must not be privileged either'
def who() -> str: return f'{pwd.getpwuid(os.getuid()).pw_name} {os.getgroups()}'";
    site.cluster.write("module.py", source);
    let script = format!(
        "SET 'python.files' = 'module.py'; SET 'python.executable' = '{SYSTEM_PYTHON}';
         CREATE TEMPORARY FUNCTION who AS 'module.who' LANGUAGE PYTHON; SELECT who() AS name"
    );
    site.refused(&site.token("bob", &["viewer:shop"]), &sql(&script), DENIED);
    site.refused(&ada, &["sql", "--namespace", "bank", "-e", &script], DENIED);

    let ran = site.weir(&ada, &sql(&script));
    let is_root = std::fs::metadata(site.file("")).expect("a directory").uid() == 0;
    let is_reachable =
        std::env::temp_dir().ancestors().all(|path| path.metadata().is_ok_and(|found| found.mode() & 1 != 0));
    if is_root && is_reachable && Path::new(SYSTEM_PYTHON).exists() {
        assert_eq!(ran.stdout, "name\nnobody []\n", "{}", ran.stderr);
    } else {
        // A server that cannot change the user must not run the function as itself.
        assert!(["CAP_SETUID", "does not exist"].iter().any(|text| ran.stderr.contains(text)), "{}", ran.stderr);
    }
}
