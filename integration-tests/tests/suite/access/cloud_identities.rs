//! Tests that tables use the servers' keys only where an admin allows it.

use weir_testkit::object_store::ObjectServer;

use super::*;

#[test]
fn a_namespace_uses_its_identity_only_within_its_roots_and_at_its_endpoint() {
    if !ObjectServer::is_installed(&["minio"]) {
        return;
    }
    let server = ObjectServer::minio().expect("MinIO starts");
    let root = server.url("shop");
    let mut site =
        Site::start(&[&format!(r#"access.roots=["{root}"]"#), r#"access.cloud_identities=["shop=servers"]"#]);
    let environment: Vec<_> = server.environment().into_iter().map(|(name, value)| (name, value.to_owned())).collect();
    for process in ["jobmanager", "tm-1"] {
        site.cluster.kill(process);
        site.cluster.restart_with(process, &environment);
    }
    let token = site.token("ada", &["developer:shop"]);
    let insert = |token: &str, path: &str, options: &str| {
        let script = site.script(&format!(
            "CREATE TEMPORARY TABLE t (a INT) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'json'{options});
             INSERT INTO t VALUES (7);"
        ));
        site.weir(token, &["run", &script])
    };
    let ran = insert(&token, &format!("{root}/t"), "");
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let rows = site.ok(&token, &["sql", "--format", "csv", "-e", &format!("SELECT a FROM '{root}/t'")]);
    assert_eq!(rows, "a\n7\n");

    assert_eq!(insert(&token, &server.url("bank/t"), "").code, DENIED);
    // With an endpoint of its own, the table is anonymous, which the bucket rejects.
    let endpoint = format!(", 's3.endpoint' = '{}'", environment[0].1);
    assert_eq!(insert(&token, &format!("{root}/u"), &endpoint).code, DENIED);
    assert_eq!(server.keys("").expect("a listing").iter().filter(|key| key.contains("/part-")).count(), 1);
}
