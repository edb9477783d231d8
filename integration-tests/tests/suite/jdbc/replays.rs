//! Tests at-least-once upserts when a job replays its input. The jobs take checkpoints only on request.

use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::Product;

use super::Site;
use super::replication::{KEY, await_copy, table_pair};
use crate::support::capture::{becomes, source_options};
use crate::support::jobmanagers::asked;
use crate::support::submit;

const ON_REQUEST: &str = "SET 'pipeline.name' = 'sync'; SET 'execution.checkpointing.interval' = '1 h';";

fn captured(site: &Site, name: &str, definition: &str, columns: &str) -> String {
    site.server.sql(&format!("CREATE TABLE {name} ({definition}); ALTER TABLE {name} REPLICA IDENTITY FULL"));
    let options = source_options(&site.server, site.server.port(), name);
    format!("CREATE TABLE {name} ({columns}) WITH ('connector' = 'postgres-cdc', {options});")
}

/// Waits until `target` returns the rows of `source` after a checkpoint.
#[track_caller]
fn await_equal(site: &Site, source: &str, target: &str) {
    becomes((0, site.server.sql(&format!("{source} ORDER BY 1"))), || {
        (site.cluster.weir(&["checkpoint", "sync"]).code, site.server.sql(&format!("{target} ORDER BY 1")))
    });
}

#[test]
fn a_row_that_the_replay_writes_again_is_not_deleted_meanwhile() {
    let Some(mut site) = Site::start(Product::Postgres) else { return };
    let script = |site: &Site, source: &str, total: &str| {
        let sink = site.table("totals", &format!("{KEY}, total {total}"), "");
        format!(
            "{ON_REQUEST} {source} {sink} INSERT INTO totals SELECT k, SUM(v) FROM events GROUP BY k HAVING SUM(v) > 0"
        )
    };
    let source = captured(&site, "events", "id INT PRIMARY KEY, k INT, v INT", &format!("{KEY}, k INT, v INT"));
    site.server.sql(
        "CREATE TABLE totals (id INT PRIMARY KEY, total BIGINT, note TEXT);
         INSERT INTO events SELECT n, n, 1 FROM generate_series(1, 200) n;
         INSERT INTO totals SELECT n, NULL, 'mine' FROM generate_series(1, 300) n",
    );
    submit(&site.cluster, &script(&site, &source, "INT"), &[]);
    let await_written = |site: &Site, count: &str| {
        becomes([count], || site.server.sql("SELECT COUNT(total) FROM totals"));
    };
    let assert_in_sync = |site: &Site| {
        let expected = "SELECT k, SUM(v), 'mine' FROM events GROUP BY k HAVING SUM(v) > 0";
        await_equal(site, expected, "SELECT * FROM totals WHERE total IS NOT NULL");
    };
    await_written(&site, "200");
    site.cluster.kill("tm-1");
    site.server.sql("DELETE FROM events WHERE id <= 10");
    site.cluster.restart("tm-1");
    assert_in_sync(&site);

    // The replay has other subtasks and a wider column, and finds that some of the new totals are zero.
    site.server.sql("INSERT INTO events SELECT n, n, 1 FROM generate_series(201, 300) n");
    await_written(&site, "290");
    asked(&site.cluster, &["suspend", "sync"]);
    site.server.sql("INSERT INTO events SELECT -n, n, -1 FROM generate_series(201, 220) n");
    let wider = site.cluster.write("wider.sql", &script(&site, &source, "BIGINT"));
    asked(&site.cluster, &["resume", "sync", &wider, "-D", "parallelism.default=3"]);
    assert_in_sync(&site);
}

#[test]
fn rows_that_disappear_during_an_interrupted_first_copy_are_deleted() {
    let Some(mut site) = Site::start(Product::Postgres) else { return };
    let tables = table_pair(&site, "items", "n INT", "n INT");
    site.server.sql("INSERT INTO items SELECT n, n FROM generate_series(1, 100) n");
    let job = submit(&site.cluster, &format!("{ON_REQUEST} {tables} INSERT INTO items_copy SELECT * FROM items"), &[]);
    await_copy(&site, &job, "SELECT * FROM items# ORDER BY id");
    site.cluster.kill("tm-1");
    site.server.sql("TRUNCATE items; INSERT INTO items SELECT n, 0 FROM generate_series(90, 120) n");
    site.cluster.restart("tm-1");
    becomes(["0"], || site.server.sql("SELECT n FROM items_copy WHERE id = 120"));
    asked(&site.cluster, &["suspend", "sync"]);
    site.server.sql("DELETE FROM items WHERE id < 95 OR id > 115");
    asked(&site.cluster, &["resume", "sync"]);
    await_equal(&site, "SELECT * FROM items", "SELECT * FROM items_copy");
}

#[test]
fn a_key_that_the_target_has_rejected_does_not_prevent_the_resume() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let script = format!(
        "{ON_REQUEST} {} {} INSERT INTO totals SELECT k, SUM(v) FROM events GROUP BY k",
        captured(site, "events", "id INT PRIMARY KEY, k TEXT, v INT", &format!("{KEY}, k STRING, v INT")),
        site.table("totals", "k STRING PRIMARY KEY NOT ENFORCED, total INT", "")
    );
    site.server.sql(
        "CREATE TABLE totals (k UUID PRIMARY KEY, total INT); INSERT INTO events VALUES (1, gen_random_uuid(), 1)",
    );
    let job = submit(&site.cluster, &script, &[]);
    let assert_in_sync = || await_equal(site, "SELECT k::uuid, SUM(v) FROM events GROUP BY k", "SELECT * FROM totals");
    assert_in_sync();
    site.server.sql("INSERT INTO events VALUES (2, 'n/a', 2)");
    becomes("FAILED", || site.show(&job)["state"].take());
    site.server.sql("DELETE FROM events WHERE id = 2; INSERT INTO events VALUES (3, gen_random_uuid(), 3)");
    asked(&site.cluster, &["resume", "sync"]);
    assert_in_sync();
}

#[test]
fn rows_of_a_deferrable_key_can_take_each_others_keys() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let script = format!(
        "{ON_REQUEST} {} {} INSERT INTO places_copy SELECT * FROM places",
        captured(site, "places", "id INT PRIMARY KEY DEFERRABLE, n INT", &format!("{KEY}, n INT")),
        site.table("places_copy", &format!("{KEY}, n INT"), "")
    );
    site.server.sql(
        "CREATE TABLE places_copy (id INT PRIMARY KEY, n INT); INSERT INTO places SELECT n, n FROM generate_series(1, 50) n",
    );
    submit(&site.cluster, &script, &[]);
    for change in ["SELECT 1", "UPDATE places SET id = id + 1", "UPDATE places SET id = 53 - id"] {
        site.server.sql(change);
        await_equal(site, "SELECT * FROM places", "SELECT * FROM places_copy");
    }
}

#[test]
fn a_paused_task_manager_does_not_overwrite_the_rows_of_its_successor() {
    let Some(site) = Site::start(Product::Postgres) else { return };
    let mut site = Site { cluster: Cluster::start_with(1, 1, &["heartbeat.timeout_ms=5000"]), ..site };
    site.server.sql("CREATE TABLE latest (id INT PRIMARY KEY, n INT)");
    let script = format!(
        "{ON_REQUEST} CREATE TABLE events (id INT, n INT) WITH ('connector' = 'stream-store', 'stream' = 'test/events');
         {} INSERT INTO latest SELECT id, MAX(n) FROM events GROUP BY id",
        site.table("latest", &format!("{KEY}, n INT"), ", 'sink.buffer-flush.interval' = '10 s'")
    );
    let append = |site: &Site, n: u32| {
        let file = site.cluster.write("rows.jsonl", &format!("{{\"id\": 1, \"n\": {n}}}\n"));
        asked(&site.cluster, &["stream", "append", "test/events", &file, "--create", "1"]);
    };
    append(&site, 1);
    let job = submit(&site.cluster, &script, &[]);
    await_equal(&site, "SELECT 1, 1", "SELECT * FROM latest");
    append(&site, 2);
    becomes(2, || asked(&site.cluster, &["job", "show", &job])["rows_in"].take());
    site.cluster.freeze("tm-1");
    site.cluster.add_task_manager("tm-2", 1);
    append(&site, 3);
    await_equal(&site, "SELECT 1, 3", "SELECT * FROM latest");
    site.cluster.thaw("tm-1");
    becomes(2, || asked(&site.cluster, &["cluster", "status"])["task_managers"].as_array().map_or(0, Vec::len));
    assert_eq!(site.cluster.terminate("tm-1"), Some(0));
    assert_eq!(site.server.sql("SELECT n FROM latest"), ["3"]);
}
