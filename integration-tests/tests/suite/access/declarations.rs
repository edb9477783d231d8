//! Tests the rights and ownership of persistent tables, and that one user's submissions do not block another's.

use std::net::TcpListener;
use std::process::Stdio;

use super::{DENIED, Site, until};

fn sql(statement: &str) -> [&str; 5] {
    ["sql", "--namespace", "shop", "-e", statement]
}

#[test]
fn a_persistent_table_keeps_its_owner_and_has_no_more_rights() {
    let site = Site::start(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    let ada_in_bank = site.token("ada", &["developer:shop", "developer:bank"]);
    let table = "CREATE TABLE t (a INT) WITH ('connector' = 'stream-store', 'stream' = 'bank/in')";
    let needs_role = "stream bank/in requires the role developer in namespace bank";
    assert_eq!(site.refused(&ada, &sql(table), DENIED), needs_role);
    let with_file = format!(
        "CREATE TABLE k (a INT) WITH ('connector' = 'kafka', 'topic' = 't', 'format' = 'json',
           'properties.bootstrap.servers' = '{}', 'properties.ssl.key.password' = 'secret:file:{}')",
        site.cluster.address("store"),
        site.file("password")
    );
    assert_eq!(
        site.refused(&ada, &sql(&with_file), DENIED),
        "referencing a variable or a file in option 'properties.ssl.key.password' requires an admin"
    );

    site.ok(&ada_in_bank, &sql(table));
    site.ok(&site.admin, &["token", "revoke", &ada_in_bank]);
    for statement in ["SELECT * FROM t", "CREATE TEMPORARY TABLE c LIKE t"] {
        assert_eq!(
            site.refused(&site.admin, &sql(statement), DENIED),
            format!("t runs with the rights of its owner ada: {needs_role}")
        );
    }

    site.ok(&site.admin, &sql("ALTER TABLE t SET ('stream' = 'shop/in')"));
    site.ok(&site.admin, &sql("ALTER TABLE t RENAME TO u"));
    let view = "CREATE VIEW v AS SELECT * FROM u /*+ OPTIONS('stream' = 'bank/in') */";
    assert_eq!(site.refused(&ada, &sql(view), DENIED), needs_role);
    site.ok(&ada, &sql("DROP TABLE u"));
}

#[test]
fn submissions_to_a_silent_broker_block_only_their_owner_and_end_with_their_clients() {
    let site = Site::start(&[]);
    let [ada, bob] = ["ada", "bob"].map(|user| site.token(user, &["developer:shop"]));
    let submit = |_| {
        let broker = TcpListener::bind("127.0.0.1:0").expect("a port");
        let script = site.script(&format!(
            "CREATE TABLE t (a INT) WITH ('connector' = 'kafka', 'topic' = 't', 'format' = 'json',
               'scan.startup.mode' = 'earliest-offset', 'properties.bootstrap.servers' = '{}',
               'properties.default.api.timeout.ms' = '300000');
             SELECT a FROM t;",
            broker.local_addr().expect("an address")
        ));
        let client = site.command(&ada, &["run", "-d", &script]).stderr(Stdio::null()).spawn().expect("weir");
        broker.set_nonblocking(true).expect("a listener");
        let mut connection = None;
        until("the JobManager connects to the broker", || {
            connection = broker.accept().ok();
            connection.is_some()
        });
        (client, broker, connection)
    };
    let mut waiting: Vec<_> = (0..16).map(submit).collect();
    assert!(site.weir(&ada, &sql("SELECT 1")).stderr.contains("too many submissions are in progress"));
    site.ok(&bob, &sql("SELECT 1"));
    for (client, ..) in &mut waiting {
        client.kill().and_then(|()| client.wait()).expect("the client ends");
    }
    until("the submissions end", || site.weir(&ada, &sql("SELECT 1")).code == 0);
}
