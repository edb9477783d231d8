//! Tests that an at-least-once table with a key keeps no row of a version that did not take a snapshot.

use weir_integration_tests::jobs::job_until;
use weir_integration_tests::polling::Polling;
use weir_testkit::database::{DatabaseServer, Product};

use super::*;
use crate::support::capture::sink_options;
use crate::support::runs_after;

const TOTALS: &str = "SELECT k, COUNT(*) FROM input GROUP BY k";
const STALLING_TABLE: &str = "CREATE TABLE slow (k BIGINT PRIMARY KEY, v BIGINT);
    CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(600); RETURN NEW; END $$;
    CREATE TRIGGER stall BEFORE INSERT ON slow FOR EACH ROW EXECUTE FUNCTION stall()";

/// Returns a statement that prevents the first snapshot of the version that adds it.
fn stalled_insert(server: &DatabaseServer) -> String {
    let options = sink_options(server, "slow");
    format!(
        "CREATE TABLE slow (k BIGINT, v BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ({options}); INSERT INTO slow {TOTALS};"
    )
}

fn changelog(columns: &str, select: &str) -> String {
    format!(
        "CREATE TABLE keyed ({columns}, PRIMARY KEY (k) NOT ENFORCED)
           WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'format' = 'debezium-json');
         INSERT INTO keyed {select};"
    )
}

fn upserts(server: &DatabaseServer, columns: &str, select: &str) -> String {
    let options = sink_options(server, "keyed");
    format!(
        "CREATE TABLE keyed ({columns}, PRIMARY KEY (k) NOT ENFORCED) WITH ({options}); INSERT INTO keyed {select};"
    )
}

/// Returns the rows that a reader of the changelog has, if it stores them by key.
fn changelog_rows(cluster: &Cluster) -> Vec<String> {
    let mut rows = BTreeMap::new();
    for record in read(cluster, "test/out") {
        rows.remove(&record["before"]["k"].as_i64().unwrap_or(-1));
        rows.extend(record["after"]["k"].as_i64().map(|k| (k, format!("{k}={}", record["after"]["v"]))));
    }
    rows.into_values().collect()
}

fn table_rows(server: &DatabaseServer) -> Vec<String> {
    server.sql("SELECT k || '=' || v FROM keyed ORDER BY k")
}

async fn await_rows(rows: impl Fn() -> Vec<String>, expected: &[&str]) {
    let polling = Polling::start();
    while rows() != expected {
        assert!(polling.retry_async().await, "{:?} is not {expected:?}", rows());
    }
}

impl UpdatedJob {
    /// Kills the TaskManager until the job counts as failing repeatedly, and leaves it without slots.
    async fn enter_restart_loop(&mut self) {
        let mut attempt = 0;
        for failures in 1..=3 {
            if failures > 1 {
                self.cluster.restart("tm-1");
            }
            attempt = runs_after(&self.cluster, &self.id, attempt).await;
            self.cluster.kill("tm-1");
            job_until(&self.cluster, &self.id, "failed", |detail| detail.failures_total >= failures).await;
        }
    }

    async fn update_without_pause(&mut self, inserts: &str) {
        self.cluster.weir_json(&["update", &self.id, &self.file(inserts), "-d"]);
        self.update_reaches("SWITCHING").await;
        self.cluster.restart("tm-1");
        self.update_reaches("COMPLETED").await;
        covering(&self.cluster, &self.id, self.rows_appended).await;
        self.assert_is_exact();
    }

    fn assert_is_exact(&self) {
        let history = self.cluster.weir(&["job", "history", &self.id]).stdout;
        assert!(!history.contains("partial"), "{history}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changelog_with_a_key_loses_the_rows_of_a_cancelled_update() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(STALLING_TABLE);
    let columns = "k BIGINT, v BIGINT";
    let mut job = UpdatedJob::start(&changelog(columns, TOTALS), &[(1, 2), (2, 9), (2, 9)]).await;
    let edited = changelog(columns, "SELECT k * k, COUNT(*) * 10 FROM input GROUP BY k") + &stalled_insert(&server);
    job.cluster.weir_json(&["update", &job.id, &job.file(&edited), "-d"]);
    await_rows(|| changelog_rows(&job.cluster), &["1=10", "4=20"]).await;
    job.append(&[(3, 1)]);
    let rejected = job.cluster.weir(&["update", &job.id, "--cancel"]).stderr;
    assert!(rejected.contains("could not remove exactly") && rejected.contains("--rollback"), "{rejected}");
    job.cluster.weir_json(&["update", &job.id, "--cancel", "--force"]);
    job.committed("test/out").await;
    assert_eq!(changelog_rows(&job.cluster), ["1=1", "2=2", "3=1"]);
    job.assert_is_exact();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_only_table_receives_no_row_of_a_cancelled_update() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(STALLING_TABLE);
    let copy = |value: &str| {
        format!(
            "CREATE TABLE copied (k BIGINT, v BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/out');
             INSERT INTO copied SELECT k, {value} FROM input;"
        )
    };
    let mut job = UpdatedJob::start(&copy("v"), &[(1, 2)]).await;
    let edited = format!("{} {}", copy("v * 100"), stalled_insert(&server));
    job.cluster.weir_json(&["update", &job.id, &job.file(&edited), "-d"]);
    await_rows(|| server.sql("SELECT wait_event FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), &["PgSleep"])
        .await;
    job.append(&[(2, 3)]);
    job.cluster.weir_json(&["update", &job.id, "--cancel"]);
    assert_eq!(job.new_output().await, ["+2=3"]);
    job.assert_is_exact();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retractions_of_a_rollback_have_the_column_that_it_removes() {
    for key in [", PRIMARY KEY (k) NOT ENFORCED", ""] {
        let script = |columns, select: &str| changelog(columns, select).replace(", PRIMARY KEY (k) NOT ENFORCED", key);
        let mut job = UpdatedJob::start(&script("k BIGINT, v BIGINT", TOTALS), &[(1, 2), (2, 9)]).await;
        let wider = script("k BIGINT, w BIGINT, v BIGINT", &TOTALS.replace("COUNT(*)", "SUM(v), COUNT(*)"));
        job.cluster.weir_json(&["update", &job.id, &job.file(&wider)]);
        job.cluster.weir_json(&["update", &job.id, "--rollback"]);
        job.append(&[(2, 1)]);
        let mut rows = Vec::new();
        for record in job.committed("test/out").await {
            let values = |image: &str| {
                record[image].as_object().map(|_| ["k", "v", "w"].map(|name| record[image][name].as_i64()))
            };
            if let Some(retracted) = values("before") {
                rows.remove(rows.iter().position(|row| *row == retracted).expect("the retracted row was written"));
            }
            rows.extend(values("after"));
        }
        rows.sort();
        assert_eq!(rows, [[Some(1), Some(1), None], [Some(2), Some(2), None]]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_in_a_restart_loop_removes_the_keys_that_followed_the_snapshot() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql("CREATE TABLE keyed (k BIGINT PRIMARY KEY, v BIGINT, n BIGINT)");
    let old = upserts(&server, "k BIGINT, v BIGINT", "SELECT k, SUM(v) FROM input GROUP BY k HAVING SUM(v) > 1");
    let mut job = UpdatedJob::start(&format!("{SUMS} {old}"), &[(1, 9)]).await;
    job.append(&[(2, 3), (3, 7)]);
    await_rows(|| table_rows(&server), &["1=9", "2=3", "3=7"]).await;
    job.enter_restart_loop().await;
    let select = "SELECT k, SUM(v), SUM(v) + 1 FROM input GROUP BY k HAVING SUM(v) > 5";
    job.update_without_pause(&format!("{SUMS} {}", upserts(&server, "k BIGINT, v BIGINT, n BIGINT NOT NULL", select)))
        .await;
    assert_eq!(server.sql("SELECT k || '=' || v || ',' || n FROM keyed ORDER BY k"), ["1=9,10", "3=7,8"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_only_grow_are_undone_before_the_first_snapshot_and_block_the_update_after_it() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql("CREATE TABLE keyed (k BIGINT PRIMARY KEY, v BIGINT)");
    let script_of = |select: &str| upserts(&server, "k BIGINT, v BIGINT", select);
    let cluster = Cluster::start(1, 2);
    cluster.weir_json(&["stream", "create", "test/in", "--partitions", "1"]);
    let id = submit(&cluster, &script(&script_of(TOTALS)), &["-p", "2"]);
    let mut job = UpdatedJob { cluster, id, rows_appended: 0, records_seen: 0 };
    job.append(&[(1, 1), (2, 1)]);
    await_rows(|| table_rows(&server), &["1=1", "2=1"]).await;
    job.enter_restart_loop().await;
    let filtered = TOTALS.replace("GROUP BY", "WHERE k > 1 GROUP BY");
    job.update_without_pause(&script_of(&filtered)).await;
    assert_eq!(table_rows(&server), ["2=1"]);

    let plan = |job: &UpdatedJob, flags: &[&str]| {
        let file = job.file(&script_of(&format!("{filtered} HAVING COUNT(*) > 1")));
        let ran = job.cluster.weir(&[&["update", &job.id, &file, "--plan"], flags].concat());
        ran.stdout + &ran.stderr
    };
    let before = job_until(&job.cluster, &job.id, "known", |_| true).await;
    let mut attempt = before.summary.map_or(0, |summary| summary.attempt);
    for _ in 0..3 {
        job.cluster.kill("tm-1");
        job.cluster.restart("tm-1");
        attempt = runs_after(&job.cluster, &job.id, attempt).await;
    }
    assert!(plan(&job, &[]).contains("accept such keys with --from-now"), "{}", plan(&job, &[]));
    assert!(plan(&job, &["--from-now"]).contains("the new version starts from its newest snapshot"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changelog_is_repaired_after_it_has_rejected_a_row_of_the_new_version() {
    let mut job = UpdatedJob::start(&changelog("k BIGINT, v BIGINT", TOTALS), &[(1, 2), (2, 9), (3, 9)]).await;
    let select = "SELECT k, COUNT(*) * 10, REPEAT('x', CASE WHEN k = 2 THEN 9000000 ELSE 1 END) FROM input GROUP BY k";
    let edited = changelog("k BIGINT, v BIGINT, note STRING", select);
    job.cluster.weir_json(&["update", &job.id, &job.file(&edited), "-d"]);
    job.update_reaches("FAILED").await;
    job.append(&[(4, 1)]);
    job.committed("test/out").await;
    assert_eq!(changelog_rows(&job.cluster), ["1=1", "2=1", "3=1", "4=1"]);
    job.assert_is_exact();
}
