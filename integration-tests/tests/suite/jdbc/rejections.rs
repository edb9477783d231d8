//! Tests that the rows which a database rejects become dead letters exactly once.

use serde_json::{Value, json};
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;
use weir_testkit::database::Product;

use super::Site;
use crate::support::capture::becomes;
use crate::support::{covering, has_read, lines, read, runs_after, submit};

const LOG: &str = ", 'error-handling.mode' = 'log', 'error-handling.log.target' = 'errors'";

fn script(site: &Site, options: &str) -> String {
    let target = site.table("totals", "id INT PRIMARY KEY NOT ENFORCED, total INT", options);
    format!(
        "SET 'execution.checkpointing.interval' = '1 h'; {target}
         CREATE TEMPORARY TABLE errors (error_reason STRING, source_text STRING)
         WITH ('connector' = 'stream-store', 'stream' = 'test/errors', 'sink.delivery-guarantee' = 'exactly-once');
         CREATE TEMPORARY TABLE changes (id INT, total INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
         INSERT INTO totals SELECT * FROM changes;"
    )
}

fn append(site: &Site, rows: impl IntoIterator<Item = (i32, i32)>) {
    let rows: Vec<Value> = rows.into_iter().map(|(id, total)| json!({"id": id, "total": total})).collect();
    let file = site.cluster.write("rows.jsonl", &lines(&rows));
    site.cluster.weir_json(&["stream", "append", "test/in", &file, "--create", "1"]);
}

/// The sink's buffer holds the last rows until a barrier flushes it.
async fn rejected_rows_are_dead_letters(product: Product, guarantee: &str) {
    let Some(mut site) = Site::start(product) else { return };
    site.server.sql("CREATE TABLE totals (id INT PRIMARY KEY, total SMALLINT)");
    let options = format!(", 'sink.delivery-guarantee' = '{guarantee}', 'sink.buffer-flush.interval' = '0'");
    append(&site, (0..200).map(|id| (id, if id % 100 == 7 { 70_000 } else { 1 })));
    let failed = submit(&site.cluster, &script(&site, &options), &["--name", "totals"]);
    job_in_state(&site.cluster, &failed, JobState::Failed).await;
    let shown = site.cluster.weir(&["job", "show", &failed]).stdout;
    assert!(shown.contains("'error-handling.mode' = 'log'"), "{shown}");

    let repaired = site.cluster.write("repaired.sql", &script(&site, &(options + LOG)));
    let job = site.cluster.weir_json(&["resume", "totals", &repaired])["id"].as_str().expect("an id").to_owned();
    covering(&site.cluster, &job, 200).await;
    append(&site, [(1, 2), (1, 80_000), (2, 3)]);
    covering(&site.cluster, &job, 203).await;
    append(&site, [(3, 90_000), (7, 4)]);
    has_read(&site.cluster, &job, 205).await;
    site.cluster.kill("tm-1");
    site.cluster.restart("tm-1");
    runs_after(&site.cluster, &job, 1).await;
    covering(&site.cluster, &job, 205).await;
    site.cluster.weir_json(&["stop", &job]);

    assert_eq!(site.server.sql("SELECT SUM(total) FROM totals"), ["205"]);
    let letter = |(id, total)| json!({"error_reason": "SINK_REJECTED", "source_text": format!(r#"{{"id":{id},"total":{total}}}"#)});
    assert_eq!(read(&site.cluster, "test/errors"), [(7, 70_000), (107, 70_000), (1, 80_000), (3, 90_000)].map(letter));
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_rejects_rows_of_a_direct_sink() {
    rejected_rows_are_dead_letters(Product::Postgres, "at-least-once").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_rejects_rows_of_a_staging_sink() {
    rejected_rows_are_dead_letters(Product::MariaDb, "exactly-once").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_violated_check_is_a_dead_letter_but_a_dropped_column_fails_the_job() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    site.server.sql("CREATE TABLE totals (id INT PRIMARY KEY, total INT CHECK (total > 0))");
    append(&site, [(1, 1), (2, -1)]);
    let job = submit(&site.cluster, &script(&site, LOG), &[]);
    covering(&site.cluster, &job, 2).await;
    site.server.sql("ALTER TABLE totals DROP COLUMN total");
    append(&site, [(3, 1)]);
    job_in_state(&site.cluster, &job, JobState::Failed).await;
    assert_eq!(site.server.sql("SELECT id FROM totals"), ["1"]);
    assert_eq!(read(&site.cluster, "test/errors").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hint_of_a_blocked_commit_discards_only_the_rejected_change() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    site.server.sql("CREATE TABLE totals (id INT PRIMARY KEY, total INT CHECK (total > 0))");
    append(&site, [(1, 1), (2, -1), (3, 3)]);
    let job = submit(&site.cluster, &script(&site, ", 'sink.delivery-guarantee' = 'exactly-once'"), &[]);
    covering(&site.cluster, &job, 3).await;
    let statement =
        || Some(site.cluster.weir(&["job", "show", &job]).stdout.split_once("run: ")?.1.lines().next()?.to_owned());
    becomes(true, || statement().is_some());
    site.server.sql(&statement().expect("a statement"));
    site.cluster.weir_json(&["stop", &job]);
    assert_eq!(site.server.sql("SELECT SUM(total) FROM totals"), ["4"]);
}
