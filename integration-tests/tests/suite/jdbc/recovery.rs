//! Tests scans, lookups and sinks while the database hangs and processes die.

use serde_json::json;
use weir_testkit::database::{PASSWORD, Product};

use super::Site;
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::{append, rows_covered, submit};

/// More rows than a lookup join accepts while it waits.
const ROWS: u64 = 50_000;

pub(super) fn a_deadlock_and_a_restart_are_retried(site: &Site) {
    site.server.sql("CREATE TABLE contended (id int PRIMARY KEY, n int); INSERT INTO contended VALUES (1, 0), (2, 0)");
    let write = |n: u32, options: &str| {
        let table = site.table("contended", "id INT PRIMARY KEY NOT ENFORCED, n INT", options);
        format!("SET 'restart-strategy.type' = 'none'; {table} INSERT INTO contended VALUES (2, {n}), (1, {n})")
    };
    // The sink locks row 1 and waits for row 2. Its deadlock check or its timeout ends the cycle, whichever is still due.
    let mut rival = site.session("SET deadlock_timeout = '1h'; BEGIN; UPDATE contended SET n = 9 WHERE id = 2");
    let job =
        submit(&site.cluster, &write(1, ", 'connection.statement-timeout' = '5 s', 'sink.max-retries' = '99'"), &[]);
    site.await_blocked("INSERT");
    rival.execute("UPDATE contended SET n = 9 WHERE id = 1");
    site.await_blocked("INSERT");
    becomes(Some(2), || site.lag(&job, "Sink"));
    site.server.kill();
    site.server.restart();
    site.await_finish(&job);
    assert_eq!(site.server.sql("SELECT n FROM contended"), ["1", "1"]);

    let _lock = site.lock("contended");
    site.fails(&write(2, ", 'connection.statement-timeout' = '500 ms', 'sink.max-retries' = '0'"), "timeout");
}

/// Interrupts a scan whose lookups hang, and then the commit of its output. Every row must arrive exactly once.
fn recovers_exactly(product: Product, key: &str) {
    let Some(mut site) = Site::start(product) else { return };
    let numbers = site.either(format!("generate_series(1, {ROWS}) seq"), format!("seq_1_to_{ROWS}"));
    site.server.sql(&format!(
        "CREATE TABLE facts (tag VARCHAR(9), id INT, part INT{key}); CREATE TABLE results (id INT, weight INT);
         INSERT INTO facts SELECT CASE seq % 2 WHEN 0 THEN 'a' ELSE 'B' END, seq, seq % 2 FROM {numbers};
         CREATE TABLE weights (part INT PRIMARY KEY, weight INT); INSERT INTO weights VALUES (0, 1), (1, 3)"
    ));
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 h'; {} {} {}
         INSERT INTO results SELECT id, weight FROM facts f JOIN weights FOR SYSTEM_TIME AS OF f.now w ON f.part = w.part",
        site.table("facts", "id INT, part INT, now AS PROCTIME()", ""),
        site.table("weights", "part INT, weight INT", ""),
        site.table("results", "id INT, weight INT", ", 'sink.delivery-guarantee' = 'exactly-once'")
    );
    let weights = site.lock("weights");
    let job = submit(&site.cluster, &script, &[]);
    site.await_blocked("weights");
    becomes(true, || site.lag(&job, "Lookup") > Some(0));
    assert!((1..ROWS).contains(&rows_covered(&asked(&site.cluster, &["checkpoint", &job]))));
    site.cluster.kill("tm-1");
    if !key.is_empty() {
        // This row has been read. A position that counted rows would now skip another one.
        site.server.sql("DELETE FROM facts WHERE id = 2");
    }
    let results = site.lock("results");
    drop(weights);
    site.cluster.restart("tm-1");
    site.await_blocked("results");
    site.cluster.kill("jobmanager");
    drop(results);
    site.cluster.restart("jobmanager");
    site.await_finish(&job);
    becomes(["0"], || site.server.sql("SELECT COUNT(*) FROM information_schema.tables WHERE table_name LIKE 'weir%'"));
    assert_eq!(
        site.server.sql("SELECT COUNT(*), COUNT(DISTINCT id), SUM(weight) FROM results"),
        [format!("{ROWS}|{ROWS}|{}", 2 * ROWS)]
    );
}

#[test]
fn a_scan_without_a_key_and_its_output_recover_exactly() {
    recovers_exactly(Product::Postgres, "");
}

#[test]
fn a_scan_by_a_collated_key_and_its_output_recover_exactly() {
    recovers_exactly(Product::MariaDb, ", PRIMARY KEY (tag, id)");
}

/// Renames a target while a commit waits for it, and resumes the job with the new name.
fn staged_changes_outlive_a_rename_of_their_target(product: Product) {
    let Some(site) = Site::start(product) else { return };
    site.server.sql("CREATE TABLE results (sensor INT)");
    let script = |target: &str| {
        format!(
            "CREATE TABLE readings (sensor INT) WITH ('connector' = 'stream-store', 'stream' = 'test/readings');
             {} INSERT INTO {target} SELECT * FROM readings",
            site.table(target, "sensor INT", ", 'sink.delivery-guarantee' = 'exactly-once'")
        )
    };
    let feed = |sensor: u32| append(&site.cluster, "test/readings", &[json!({ "sensor": sensor })]);
    let rows = |table: &str| site.server.sql(&format!("SELECT sensor FROM {table} ORDER BY 1"));
    let resume = |target: &str| {
        let file =
            site.cluster.write("resumed.sql", &format!("SET 'restart-strategy.type' = 'none'; {}", script(target)));
        // A MySQL table with another name is not known to have the earlier rows.
        let flags: &[&str] = site.either(&[], &["--from-now"]);
        asked(&site.cluster, &[&["resume", "-d", "copy", &file], flags].concat())["id"]
            .as_str()
            .expect("an id")
            .to_owned()
    };
    feed(1);
    submit(&site.cluster, &script("results"), &["--name", "copy"]);
    becomes(["1"], || rows("results"));

    let mut session = site.lock("results");
    feed(2);
    site.await_blocked("INSERT%results");
    session.execute(&format!("ALTER TABLE results RENAME TO renamed; {}", site.either("COMMIT", "UNLOCK TABLES")));
    asked(&site.cluster, &["suspend", "copy"]);
    let job = resume("renamed");
    feed(3);
    if product == Product::Postgres {
        return becomes(["1", "2", "3"], || rows("renamed"));
    }
    becomes("FAILED", || site.show(&job)["state"].take());
    let failure = site.show(&job)["failure"].to_string();
    assert!(failure.contains("does not exist, but has uncommitted changes"), "{failure}");
    site.server.sql("ALTER TABLE renamed RENAME TO results");
    resume("results");
    becomes(["1", "2", "3"], || rows("results"));
}

#[test]
fn staged_changes_follow_a_renamed_postgres_table() {
    staged_changes_outlive_a_rename_of_their_target(Product::Postgres);
}

#[test]
fn staged_changes_of_a_renamed_mariadb_table_stop_the_resumed_job() {
    staged_changes_outlive_a_rename_of_their_target(Product::MariaDb);
}

#[test]
fn an_update_to_another_postgres_user_names_the_staging_table_to_transfer() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    site.server.sql(&format!(
        "CREATE TABLE results (sensor INT); CREATE USER successor PASSWORD '{PASSWORD}';
         GRANT ALL ON results TO successor; GRANT CREATE ON SCHEMA public TO successor"
    ));
    let script = format!(
        "CREATE TABLE readings (sensor INT) WITH ('connector' = 'stream-store', 'stream' = 'test/readings');
         {} INSERT INTO results SELECT * FROM readings",
        site.table("results", "sensor INT", ", 'sink.delivery-guarantee' = 'exactly-once'")
    );
    let feed = |sensor: u32| append(&site.cluster, "test/readings", &[json!({ "sensor": sensor })]);
    let rows = || site.server.sql("SELECT sensor FROM results ORDER BY 1");
    feed(1);
    let job = submit(&site.cluster, &script, &[]);
    becomes(["1"], rows);

    let edited = script.replace(&format!("'username' = '{}'", site.server.user()), "'username' = 'successor'");
    let file = site.cluster.write("new.sql", &edited);
    let rejected = site.cluster.weir(&["update", &job, &file]);
    assert!(rejected.code != 0 && rejected.stderr.contains("OWNER TO"), "{}", rejected.stderr);
    for table in site.server.sql("SELECT tablename FROM pg_tables WHERE tablename LIKE 'weir_staging%'") {
        site.server.sql(&format!("ALTER TABLE {table} OWNER TO successor"));
    }
    asked(&site.cluster, &["update", &job, &file]);
    feed(2);
    becomes(["1", "2"], rows);
}

#[test]
fn a_new_password_does_not_hide_a_change_of_the_time_zone() {
    let Some(site) = Site::start(Product::MariaDb) else { return };
    site.server.sql(&format!(
        "CREATE TABLE results (t DATETIME(3) PRIMARY KEY, n BIGINT);
         CREATE USER writer IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON *.* TO writer"
    ));
    let url = site.server.jdbc_url();
    let script = |zone: &str, password: &str| {
        format!(
            "CREATE TABLE readings (sensor INT) WITH ('connector' = 'stream-store', 'stream' = 'test/readings');
             CREATE TABLE results (t TIMESTAMP_LTZ(3), n BIGINT, PRIMARY KEY (t) NOT ENFORCED) WITH ('connector' = 'jdbc',
                'url' = '{url}?serverTimezone={zone}', 'table-name' = 'results', 'username' = 'writer', 'password' = '{password}');
             INSERT INTO results SELECT TO_TIMESTAMP_LTZ(sensor, 3), COUNT(*) FROM readings GROUP BY sensor"
        )
    };
    append(&site.cluster, "test/readings", &[json!({ "sensor": 1 })]);
    let job = submit(&site.cluster, &script("UTC", PASSWORD), &[]);
    becomes(["1"], || site.server.sql("SELECT n FROM results"));

    site.server.sql("ALTER USER writer IDENTIFIED BY 'rotated'");
    let update = |zone| site.cluster.weir(&["update", &job, &site.cluster.write("new.sql", &script(zone, "rotated"))]);
    let rejected = update("GMT%2B8");
    assert!(rejected.code != 0 && rejected.stderr.contains("FAILED_PRECONDITION"), "{}", rejected.stderr);
    let accepted = update("UTC");
    assert_eq!(accepted.code, 0, "{}", accepted.stderr);
}
