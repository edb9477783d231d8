//! Tests that an update takes account of the rows that a table really holds.

use weir_testkit::database::{DatabaseServer, PASSWORD, Product};

use super::*;
use crate::support::capture::sink_options;

fn upserts(columns: &str, selects: &[&str]) -> String {
    let inserts: String = selects.iter().map(|select| format!("INSERT INTO latest {select};")).collect();
    format!(
        "CREATE TABLE latest ({columns}, PRIMARY KEY (k) NOT ENFORCED)
           WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'changelog.mode' = 'upsert'); {inserts}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_another_statement_writes_is_not_deleted_and_a_retyped_column_is_rewritten() {
    let sums = "SELECT k, SUM(v) FROM input GROUP BY k";
    let both = |least: u32| upserts("k BIGINT, v DOUBLE", &[sums, &format!("{sums} HAVING SUM(v) > {least}")]);
    let mut job = UpdatedJob::start(&both(1), &[(1, 2), (2, 9)]).await;
    job.update(&both(5));
    assert_eq!(job.new_output().await, ["+1=2.0"]);
    job.update(&upserts("k BIGINT, v BIGINT", &[sums]));
    assert_eq!(job.new_output().await, ["+1=2", "+2=9"]);
    job.assert_rejects(&upserts("k DOUBLE, v BIGINT", &[sums]), "another primary key");

    job.update(&upserts("k BIGINT, v BIGINT", &[sums]).replace("test/out", "test/moved"));
    job.append(&[(1, 3)]);
    job.committed("test/moved").await;
    job.roll_back();
    assert_eq!(job.new_output().await, ["+1=5", "+2=9"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_sink_is_filled_once_and_in_order_while_a_kept_one_receives_nothing() {
    let joined = upserts("k BIGINT, v BIGINT", &["SELECT a.k, b.v FROM input a JOIN input b ON a.v = b.v"]);
    let rows: Vec<_> = (0..50).map(|v| (v % 3, v)).collect();
    let mut job = UpdatedJob::start(&joined, &rows).await;
    let copied = format!(
        "CREATE TABLE copies (k BIGINT, v BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/copies');
         {joined} INSERT INTO copies SELECT k, v FROM input;"
    );
    job.update(&copied);
    assert_eq!(job.new_output().await, [""; 0]);

    job.update(&joined);
    job.assert_rejects(&copied, "already has rows from an earlier version");
    job.update_with(&copied, &["--from-now"]);
    job.append(&[(0, 50)]);
    let copies: Vec<_> = job.committed("test/copies").await.iter().filter_map(|row| row["v"].as_i64()).collect();
    assert_eq!(copies, Vec::from_iter(0..=50));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_table_is_identified_by_its_server() {
    for product in [Product::Postgres, Product::MariaDb] {
        let Some(server) = DatabaseServer::start(product) else { continue };
        server.sql("CREATE TABLE copies (v BIGINT)");
        let copied = format!(
            "CREATE TABLE copies (v BIGINT) WITH ({}); {SUMS} INSERT INTO copies SELECT v FROM input;",
            sink_options(&server, "copies")
        );
        let mut job = UpdatedJob::start(&copied, &[(1, 1)]).await;
        job.assert_rejects(&copied.replace("'copies'", "'missing'"), "table copies cannot be used");
        assert_eq!(job.update(&copied.replace("127.0.0.1", "localhost")), ["kept"; 4]);
        job.append(&[(1, 2)]);
        job.new_output().await;
        assert_eq!(server.sql("SELECT v FROM copies ORDER BY v"), ["1", "2"]);

        server.sql("ALTER TABLE copies RENAME TO renamed");
        let renamed = copied.replace("'copies'", "'renamed'");
        if product == Product::Postgres {
            assert_eq!(job.update(&renamed), ["kept"; 4]);
            check_replaced_table(&server, &mut job).await;
            assert_eq!(server.sql("SELECT v FROM renamed ORDER BY v"), ["1", "2"]);
        } else {
            job.assert_rejects(&renamed, "may or may not be the table that has the earlier rows");
        }
    }
}

/// Replaces an upsert table and its password, and then tries a version whose rows the table refuses.
async fn check_replaced_table(server: &DatabaseServer, job: &mut UpdatedJob) {
    const CREATE: &str = "CREATE TABLE totals (k BIGINT PRIMARY KEY, v BIGINT CHECK (v > 0))";
    let totals = |password: &str, total: &str| {
        let options = sink_options(server, "totals").replace(&format!("'{}'", server.user()), "'writer'");
        format!(
            "CREATE TABLE totals (k BIGINT, v BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ({});
             {SUMS} INSERT INTO totals SELECT k, {total} FROM input GROUP BY k;",
            options.replace(PASSWORD, password)
        )
    };
    server.sql(&format!("{CREATE}; CREATE ROLE writer LOGIN SUPERUSER PASSWORD 'one'"));
    job.update(&totals("one", "SUM(v)"));
    server.sql(&format!("DROP TABLE totals; {CREATE}; ALTER ROLE writer PASSWORD 'two'"));
    job.update(&totals("two", "SUM(ABS(v))"));
    assert_eq!(server.sql("SELECT v FROM totals"), ["3"]);

    server.sql("UPDATE totals SET v = 100");
    let failed = job.cluster.weir(&["update", &job.id, &job.file(&totals("two", "-SUM(ABS(v))"))]);
    assert!(failed.stderr.contains("has failed"), "{}", failed.stderr);
    job.new_output().await;
    let warnings = |job: &UpdatedJob| job.cluster.weir_json(&["update", &job.id, "--status"])["warnings"].to_string();
    assert_eq!((server.sql("SELECT v FROM totals"), warnings(job)), (vec!["3".to_owned()], "[]".to_owned()));

    // An exactly-once sink stages its rows, so only the commit meets the constraint.
    let staged = |total| totals("two", total).replace("'two'", "'two', 'sink.delivery-guarantee' = 'exactly-once'");
    let failed = job.cluster.weir(&["update", &job.id, &job.file(&staged("-SUM(ABS(v))"))]);
    assert!(failed.stderr.contains("has failed") && failed.stderr.contains("totals_v_check"), "{}", failed.stderr);
    job.update(&staged("SUM(ABS(v)) + 1"));
    job.new_output().await;
    assert_eq!(server.sql("SELECT v FROM totals"), ["4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_fails_after_its_switch_leaves_no_row_in_an_upsert_table() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(
        "CREATE TABLE totals (k BIGINT PRIMARY KEY, v BIGINT); CREATE TABLE picky (k BIGINT PRIMARY KEY, v BIGINT);
         CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           WHILE NOT EXISTS (SELECT FROM totals WHERE k > 100) LOOP PERFORM pg_sleep(0.02); END LOOP;
           RAISE check_violation;
         END $$;
         CREATE TRIGGER refuse BEFORE INSERT ON picky FOR EACH ROW EXECUTE FUNCTION refuse()",
    );
    let script = |inserts: &str| {
        let table = |name| {
            let options = sink_options(&server, name);
            format!("CREATE TABLE {name} (k BIGINT, v BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ({options});")
        };
        format!("{} {} {SUMS} {inserts}", table("totals"), table("picky"))
    };
    let old = "INSERT INTO totals SELECT k, SUM(v) FROM input GROUP BY k;";
    let picky = "INSERT INTO picky SELECT k, SUM(v) FROM input GROUP BY k HAVING SUM(v) > 0;";
    let mut job = UpdatedJob::start(&script(old), &[(1, 2), (2, 9)]).await;
    let mut total = 2;
    // The first edit keeps the state, and the second one rebuilds it. `picky` fails only after `totals` has a new key.
    for select in ["k + 100, SUM(v) FROM input GROUP BY k", "k + v + 100, SUM(v) FROM input GROUP BY k + v"] {
        let edited = script(&format!("INSERT INTO totals SELECT {select}; {picky}"));
        let failed = job.cluster.weir(&["update", &job.id, &job.file(&edited)]);
        assert!(failed.stderr.contains("has failed"), "{}", failed.stderr);
        job.append(&[(1, 1)]);
        total += 1;
        job.new_output().await;
        assert_eq!(server.sql("SELECT k || '=' || v FROM totals ORDER BY k"), [format!("1={total}"), "2=9".to_owned()]);
        assert_eq!(job.cluster.weir_json(&["update", &job.id, "--status"])["warnings"].to_string(), "[]");
    }

    server.sql("DROP TRIGGER refuse ON picky; INSERT INTO picky VALUES (7, 7)");
    job.assert_rejects(&script(&format!("{old} {}", old.replace("totals", "picky"))), "empty the table");
    job.assert_rejects(&script(&format!("{old} {picky}")), "empty the table");
    server.sql("TRUNCATE picky");
    job.update(&script(&format!("{old} {picky}")));
    assert_eq!(server.sql("SELECT k || '=' || v FROM picky ORDER BY k"), ["1=4", "2=9"]);
}
