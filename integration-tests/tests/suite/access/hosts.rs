//! Tests the hosts that JobManagers and TaskManagers connect to on behalf of tables.

use super::*;

#[test]
fn tables_reach_neither_unlisted_hosts_nor_ports_of_weir() {
    let site = Site::start(&[r#"access.hosts=["shop=127.0.0.1", "bank=kafka.invalid"]"#]);
    let store = site.cluster.address("store");
    let port = store.rsplit_once(':').unwrap().1;
    let table = format!(
        "CREATE TEMPORARY TABLE k (a INT) WITH ('connector' = 'kafka', 'topic' = 't', 'format' = 'json',
         'properties.bootstrap.servers' = '{store}');"
    );
    for (role, reason) in [("developer:shop", "belongs to Weir itself"), ("developer:bank", "are not allowed")] {
        let token = site.token("ada", &[role]);
        // The JobManager connects to find a source's splits. For this sink, only the TaskManager connects.
        for statement in ["SELECT * FROM k", "INSERT INTO k VALUES (1)"] {
            let script = site.script(&format!("SET 'restart-strategy.type' = 'none'; {table} {statement};"));
            let ran = site.weir(&token, &["run", &script]);
            assert_ne!(ran.code, 0);
            assert!(ran.stderr.contains(&format!("port {port} of 127.0.0.1 {reason}")), "{}", ran.stderr);
        }
    }
}
