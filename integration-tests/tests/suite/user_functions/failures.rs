//! Tests functions that fail, hang or change, and the recovery of their state.

use std::fs;
use std::ops::Range;

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::has_python;

use super::{MODULE, python_functions, rows};
use crate::support::{covering, has_read, runs_after, submit};

/// Adds a file of changes, in which the row `n` has the key `n % 10`.
pub(super) fn add_changes(cluster: &Cluster, number: u32, inserted: Range<u32>, deleted: Range<u32>) {
    let row = |n: u32| json!({"k": n % 10, "n": n});
    let inserts = inserted.map(|n| json!({"op": "c", "after": row(n)}).to_string());
    let deletes = deleted.map(|n| json!({"op": "d", "before": row(n)}).to_string());
    fs::create_dir_all(cluster.path("changes")).expect("a directory");
    let hidden = cluster.write("changes/.next", &inserts.chain(deletes).collect::<Vec<_>>().join("\n"));
    fs::rename(hidden, cluster.path(&format!("changes/{number}.json"))).expect("the same directory");
}

/// Returns a script that groups by random results. A retraction with another result would leave its group behind.
fn script(cluster: &Cluster, module: &str) -> String {
    format!(
        "{} CREATE TABLE changes (k BIGINT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}',
            'format' = 'debezium-json', 'source.monitor-interval' = '100 ms');
         CREATE VIEW keyless AS SELECT k, SUM(n) AS n FROM changes GROUP BY k, noise(n);
         CREATE VIEW totals AS SELECT k, total(n) AS n FROM keyless GROUP BY k;
         CREATE TABLE results WITH ('connector' = 'blackhole') AS
            SELECT total(n) AS checked FROM totals GROUP BY noise(n);",
        python_functions(cluster, module),
        cluster.path("changes")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn results_and_accumulators_survive_a_kill_a_rescale_and_a_new_version() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("spilling", 2, &["state.memory=1KiB"]);
    add_changes(&cluster, 0, 0..200, 0..10);
    let job = submit(&cluster, &script(&cluster, MODULE), &["-p", "2"]);
    has_read(&cluster, &job, 210).await;
    cluster.weir_json(&["checkpoint", &job]);
    add_changes(&cluster, 1, 200..300, 10..100);
    cluster.kill("spilling");
    cluster.restart("spilling");
    runs_after(&cluster, &job, 1).await;
    covering(&cluster, &job, 400).await;
    let first = cluster.weir_json(&["stop", &job]);
    let first = first["id"].as_str().unwrap();

    let changed = script(&cluster, &MODULE.replace("getrandbits(40)", "getrandbits(50)"));
    let plan = cluster.weir(&["run", "--plan", "-s", first, &cluster.write("changed.sql", &changed)]);
    assert!(
        format!("{}{}", plan.stdout, plan.stderr).contains("has changed since the snapshot: noise, total"),
        "{plan:?}"
    );
    add_changes(&cluster, 2, 0..0, 100..295);
    let job = submit(&cluster, &changed, &["-s", first]);
    covering(&cluster, &job, 595).await;
    let last = cluster.weir_json(&["stop", &job]);
    let last = last["id"].as_str().unwrap();
    let tables = cluster.weir_json(&["snapshots", "query", last, "--tables"]);
    let table = tables.as_array().unwrap().iter().find(|table| table.to_string().contains("checked")).unwrap();
    let query = format!("SELECT checked['result'] AS n FROM {} ORDER BY 1", table["table"].as_str().unwrap());
    let ran = cluster.weir(&["snapshots", "query", last, &query, "--csv"]);
    assert_eq!(ran.stdout, "n\n295\n296\n297\n298\n299\n", "{}", ran.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_loop_an_exception_and_a_crash_affect_only_their_own_jobs() {
    if !has_python() {
        return;
    }
    let cluster = Cluster::start(1, 3);
    let query = |body: &str, input: &str| {
        format!(
            "CREATE TEMPORARY FUNCTION f AS $$
                import os, time
                def f(n: int) -> int:
                    {body}
             $$ LANGUAGE PYTHON;
             SELECT f(MAX(n)) FROM {input} GROUP BY n;"
        )
    };
    let endless = format!(
        "CREATE TABLE t (n BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '10'); {}",
        query("while True: time.sleep(1)", "t")
    );
    let options = ["-D", "execution.checkpointing.interval=1h", "-D", "execution.checkpointing.timeout=500ms"];
    let endless = submit(&cluster, &endless, &options);
    has_read(&cluster, &endless, 1).await;
    let checkpoint = cluster.weir(&["checkpoint", &endless]);
    assert!(checkpoint.stderr.contains("TIMEOUT"), "{checkpoint:?}");

    let query = |body| query(body, "(VALUES (1), (0)) AS t(n)");
    for (body, expected) in
        [("return 1 // n", ["function f", "ZeroDivisionError"]), ("os._exit(3)", ["function f", "worker"])]
    {
        let ran = cluster.weir(&["sql", "-D", "restart-strategy.type=none", "-e", &query(body)]);
        assert!(ran.code != 0 && expected.iter().all(|part| ran.stderr.contains(part)), "{ran:?}");
    }
    assert_eq!(rows(&cluster, &query("n += 7; return n // 2  # it's fine")), "3 4");
    assert_eq!(cluster.weir_json(&["cancel", &endless])["state"], "CANCELLED");
}
