//! Tests the logins of PostgreSQL clients, and the roles that materialized tables require.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

use weir_integration_tests::cluster::Cluster;

use super::{ORDERS, Psql, TOTALS, apart, order};
use crate::support::capture::becomes;

#[test]
fn a_token_is_the_password_and_its_revocation_ends_the_session() {
    let mut cluster = Cluster::start_secured_with(1, 1, 1, &[]);
    let listener = ("WEIR_JOBMANAGER_POSTGRES__ADDRESS", "127.0.0.1:0".to_owned());
    cluster.kill("jobmanager");
    cluster.restart_with("jobmanager", std::slice::from_ref(&listener));
    let Some(admin) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 10)]);
    admin.run(&[ORDERS, TOTALS, "CREATE INDEX by_total ON totals (total)"]).unwrap();
    let token = |user: &str, role: &str| cluster.weir_json(&["token", "create", user, "--role", role]);
    let [reader, viewer, stranger] = [("ana", "developer:default"), ("bo", "viewer:default"), ("cy", "developer:shop")]
        .map(|(user, role)| token(user, role));

    // Without this setting, the test's own user is an admin.
    cluster.kill("jobmanager");
    cluster
        .restart_with("jobmanager", &[listener, ("WEIR_JOBMANAGER_SECURITY__TRUST_LOCAL_USERS", "false".to_owned())]);
    let with_password = |password: &str| {
        let ca = cluster.certificates().ca();
        let url = format!(
            "{}?sslmode=verify-ca&sslrootcert={}&password={password}",
            cluster.postgres_url("jobmanager"),
            ca.display()
        );
        Psql { url, program: admin.program.clone() }
    };
    let login = |token: &serde_json::Value| with_password(token["token"].as_str().expect("a token"));
    becomes(["ana|10"], || login(&reader).rows("SELECT current_user, total FROM totals"));
    with_password("%20").fails("SELECT 1", "authentication required");
    with_password("sesame").fails("SELECT 1", "FATAL");
    login(&viewer).fails("SELECT 1", "developer");
    login(&stranger).fails("SELECT 1", "developer");
    login(&reader).fails("DROP MATERIALIZED TABLE totals", "42501");
    login(&reader).fails("CREATE INDEX ON totals (total)", "42501");
    login(&reader).fails("DROP INDEX by_total", "42501");

    let mut subscriber = login(&reader).command(&["\\warn connected", "COPY (SUBSCRIBE totals) TO STDOUT"]);
    let mut subscriber = subscriber.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(subscriber.stderr.take().unwrap());
    assert_eq!(output.by_ref().lines().next().unwrap().unwrap(), "connected");
    let admin_token = std::fs::read_to_string(cluster.certificates().admin_token()).unwrap();
    let mut revoke = cluster.weir_command(&["token", "revoke", reader["id"].as_str().expect("an id")]);
    assert!(revoke.env("WEIR_TOKEN", admin_token.trim()).status().unwrap().success());
    let mut text = String::new();
    output.read_to_string(&mut text).unwrap();
    assert!(!subscriber.wait().unwrap().success() && text.contains("revoked"), "{text}");
}

#[test]
fn a_reader_sees_only_its_tables_and_only_an_owner_deletes_one() {
    let mut cluster = Cluster::start_secured_with(1, 1, 2, &[]);
    cluster.kill("jobmanager");
    cluster.restart_with("jobmanager", &[("WEIR_JOBMANAGER_POSTGRES__ADDRESS", "127.0.0.1:0".to_owned())]);
    let Some(admin) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 10)]);
    admin
        .run(&[
            ORDERS,
            TOTALS,
            &apart(&TOTALS.replace("totals", "salaries")),
            "CREATE VIEW pay AS SELECT * FROM salaries",
        ])
        .unwrap();
    let [reader, operator, developer] =
        ["reader:default/totals", "operator:default", "developer:default"].map(|role| {
            cluster.weir_json(&["token", "create", "bi", "--role", role])["token"].as_str().unwrap().to_owned()
        });

    // The test runs as the server's own user, whose password is checked nevertheless.
    let login =
        |token: &str| Psql { url: admin.url.replace("weir@", &format!("bi:{token}@")), program: admin.program.clone() };
    login("sesame").fails("SELECT 1", "FATAL");
    let psql = login(&reader);
    becomes(["1|10"], || psql.rows("SELECT * FROM totals"));
    assert_eq!(psql.rows("SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'"), ["totals"]);
    for statement in [
        "SELECT * FROM salaries",
        "SELECT * FROM pay",
        "SELECT total FROM salaries WHERE customer = 1",
        "COPY (SUBSCRIBE salaries) TO STDOUT",
    ] {
        psql.fails(statement, "does not exist");
    }
    for statement in ["DROP MATERIALIZED TABLE totals", "SHOW CREATE TABLE orders"] {
        psql.fails(statement, "42501");
    }

    let weir = |token: &str, arguments: &[&str]| {
        let output = cluster.weir_command(arguments).env("WEIR_TOKEN", token).output().unwrap();
        String::from_utf8(if output.status.success() { output.stdout } else { output.stderr }).unwrap()
    };
    assert_eq!(weir(&reader, &["sql", "--format", "csv", "-e", "SELECT total FROM totals"]), "total\n10\n");
    let denied: [(&str, &[&str]); 6] = [
        (&reader, &["sql", "-e", "SELECT * FROM salaries"]),
        (&reader, &["list"]),
        (&reader, &["stream", "read", "test/orders"]),
        (&reader, &["cancel", "totals"]),
        (&operator, &["cancel", "totals"]),
        (&developer, &["cancel", "totals"]),
    ];
    for (token, arguments) in denied {
        let error = weir(token, arguments);
        assert!(error.contains("PERMISSION_DENIED"), "{arguments:?}: {error}");
    }

    // The developer owns this savepoint, but the table is read from it.
    weir(&developer, &["stop", "totals"]);
    let savepoints = cluster.weir_json(&["snapshots", "list", "--job", "totals"]);
    let mut ids = savepoints.as_array().unwrap().iter().map(|snapshot| snapshot["id"].as_str().unwrap());
    let savepoint = ids.find(|id| id.starts_with("sp-")).unwrap();
    let script = cluster.write("other.sql", "CREATE TABLE t WITH ('connector' = 'blackhole') AS SELECT 1 AS n;");
    let deletions: [&[&str]; 2] =
        [&["snapshots", "delete", savepoint], &["run", "-d", "-n", "-s", savepoint, "--claim-mode", "claim", &script]];
    for arguments in deletions {
        let error = weir(&developer, arguments);
        assert!(error.contains("whose materialized tables are in snapshot"), "{arguments:?}: {error}");
    }
    assert_eq!(admin.rows("SELECT * FROM totals"), ["1|10"]);
}
