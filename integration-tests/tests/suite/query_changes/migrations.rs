//! Tests each migration of `weir run -s`. After a restore from a snapshot of the old query, the new query must emit the
//! same changes as after a restore from its own snapshot.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::random::Random;
use weir_integration_tests::snapshot_storage::{BucketKind, in_bucket};

use super::{append_in_order, events, net_changes, source};
use crate::support::{covering, drain, read, runs_after, submit};

/// Queries over the table `$`, in which `[old|new]` marks an edit. The table is also renamed and its columns widened.
const EDITS: &[&str] = &[
    "SELECT k, [MIN(v) lo, COUNT(*) n, SUM(v) s, MAX(v) hi|MAX(v) hi, SUM(v) s, COUNT(1) n] FROM $ GROUP BY k",
    "SELECT k, [COUNT(DISTINCT g) a, COUNT(DISTINCT v) b,|] SUM(DISTINCT v) FILTER (WHERE g > 1) c,
       CARDINALITY(ARRAY_AGG(g)) d FROM $ [|WHERE k > 1] GROUP BY k",
    "SELECT g, [MIN(k) a, MIN(n) b,|] MAX(n) FILTER (WHERE k > 2) c
       FROM (SELECT k, g, [SUM(v) s,|] COUNT(*) n FROM $ GROUP BY k, g) GROUP BY g",
    "SELECT window_end, k, [COUNT(DISTINCT g) a, AVG(v) b, COUNT(DISTINCT v) c|COUNT(DISTINCT v) c, AVG(v) b]
       FROM TABLE(HOP(TABLE $, DESCRIPTOR(ts), INTERVAL '20' SECOND, INTERVAL '60' SECOND)) [|WHERE k = 3]
       GROUP BY window_start, window_end, k",
    "SELECT window_end, k, [MIN(v) a,|] COUNT(DISTINCT v) b
       FROM TABLE(SESSION(TABLE $ PARTITION BY k, DESCRIPTOR(ts), INTERVAL '15' SECOND))
       GROUP BY window_start, window_end, k",
    "SELECT a.id, [a.g,|] a.v, b.id other FROM [$ a JOIN $ b|$ b JOIN $ a] ON a.k = b.g
       WHERE a.v > [6|9] AND MOD(b.id, 9) = 0",
    "SELECT /*+ STATE_TTL('a' = '9d', 'b' = '9d') */ a.id, a.g, b.v
       FROM [$ a LEFT JOIN $ b|$ b RIGHT JOIN $ a] ON a.id + 30 = b.id [|WHERE a.g <> 1]",
    "SELECT a.id, b.v FROM [$ a FULL JOIN $ b|$ b FULL JOIN $ a]
       ON a.k = b.g AND b.ts BETWEEN a.ts - INTERVAL '3' SECOND AND a.ts + INTERVAL '20' SECOND",
    "SELECT k, id, [g,|] n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v DESC) n FROM $) WHERE n <= [5|2]",
    "SELECT k, id FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY id / 25 DESC) n FROM $) WHERE n <= [4|1]",
    "SELECT k, id [, g|, n] FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY id DESC) n FROM $) WHERE n <= 1",
    "SELECT k, id FROM (SELECT *, RANK() OVER (PARTITION BY k ORDER BY v DESC) n FROM $) WHERE n <= [6|2]",
    "SELECT id, [MAX(g) OVER w a,|] SUM(v) OVER w b FROM $ WINDOW w AS (PARTITION BY k ORDER BY ts)",
    "SELECT id, [MAX(g) OVER w a,|] SUM(v) OVER w b FROM $ WINDOW w AS (PARTITION BY k ORDER BY ts ROWS 3 PRECEDING)",
    "SELECT * FROM $ MATCH_RECOGNIZE (PARTITION BY k ORDER BY ts MEASURES [A.g AS x,|] A.v AS y, B.v AS z
       PATTERN (A B) DEFINE B AS B.v > A.v)",
];

fn script(edits: &[&str], is_new: bool, output: &str) -> String {
    let mut script = "SET 'execution.checkpointing.interval' = '1 h';
        SET 'execution.checkpointing.externalized-checkpoint-retention' = 'RETAIN_ON_CANCELLATION';"
        .to_owned();
    let table = if is_new { "renamed" } else { "events" };
    script += &source(table, "test/in", if is_new { "BIGINT" } else { "INT" });
    for (number, edit) in edits.iter().enumerate() {
        let parts = edit.split(['[', ']']).map(|part| part.split('|').nth(usize::from(is_new)).unwrap_or(part));
        script += &format!(
            "CREATE TABLE out{number} WITH ('connector' = 'stream-store', 'stream' = '{output}',
               'format' = 'debezium-json', 'sink.partitions' = '1') AS SELECT {number} AS edit, * FROM ({});\n",
            String::from_iter(parts).replace('$', table)
        );
    }
    script
}

/// Changes the queries after the first two `parts` of the input, and rescales the job from two subtasks to `parallelism`.
async fn check(mut cluster: Cluster, edits: &[&str], parts: [Vec<Value>; 3], parallelism: &str) {
    append_in_order(&cluster, "test/in", &[]);
    let jobs = [false, true].map(|is_new| submit(&cluster, &script(edits, is_new, "test/before"), &["-p", "2"]));
    let mut rows = 0;
    let mut snapshots = [String::new(), String::new()];
    // The second checkpoint is incremental.
    for part in &parts[..2] {
        append_in_order(&cluster, "test/in", part);
        rows += part.len();
        for (job, snapshot) in jobs.iter().zip(&mut snapshots) {
            *snapshot = covering(&cluster, job, rows).await["id"].as_str().expect("an id").to_owned();
        }
    }
    for job in &jobs {
        cluster.weir_json(&["cancel", job]);
    }
    let changed = script(edits, true, "test/migrated");
    let plan = cluster.weir_json(&["run", "--plan", "-s", &snapshots[0], &cluster.write("job.sql", &changed)]);
    assert!(!plan["warnings"].to_string().contains("rebuilds"), "{plan:#}");
    let migrated = submit(&cluster, &changed, &["-s", &snapshots[0], "-p", parallelism]);
    // The job fails before its first checkpoint, and must migrate the state again.
    let attempt = runs_after(&cluster, &migrated, 0).await;
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    runs_after(&cluster, &migrated, attempt).await;
    // The job's own checkpoint must not be migrated, and the next job must recognise the renamed table.
    covering(&cluster, &migrated, rows).await;
    cluster.weir_json(&["rescale", &migrated, "-p", "2"]);
    let own = covering(&cluster, &migrated, rows).await;
    cluster.weir_json(&["cancel", &migrated]);
    let migrated = submit(&cluster, &changed, &["-s", own["id"].as_str().expect("an id")]);
    let reference = submit(&cluster, &script(edits, true, "test/reference"), &["-s", &snapshots[1]]);
    append_in_order(&cluster, "test/in", &parts[2]);
    for job in [&migrated, &reference] {
        covering(&cluster, job, rows + parts[2].len()).await;
        drain(&cluster, job).await;
    }
    let outputs = ["test/migrated", "test/reference"].map(|stream| read(&cluster, stream));
    for (number, edit) in edits.iter().enumerate() {
        let [migrated, reference] = outputs.clone().map(|mut changes| {
            changes.retain(|change| change["before"]["edit"] == number || change["after"]["edit"] == number);
            net_changes(&changes, Value::to_string)
        });
        assert!(!reference.is_empty(), "{edit}");
        assert_eq!(migrated, reference, "{edit}");
    }
}

fn small_input() -> [Vec<Value>; 3] {
    let mut random = Random::new(1);
    [0..60, 60..70, 70..140].map(|ids| events(&mut random, ids))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_migration_gives_the_state_of_the_new_query() {
    check(Cluster::start(1, 4), EDITS, small_input(), "3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_in_a_bucket_is_migrated() {
    let Some(cluster) = in_bucket(BucketKind::S3, || Cluster::start(1, 4)) else { return };
    check(cluster, &EDITS[..2], small_input(), "1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_that_spills_is_migrated_during_a_lazy_restore() {
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("tm-1", 4, &["state.memory=8MiB"]);
    // Each key has a row in three of the remaining tables, which exceeds the threshold for a lazy restore.
    let edit = "SELECT id, [MIN(v) a, COUNT(DISTINCT k) b, SUM(DISTINCT v) c|SUM(DISTINCT v) c, COUNT(DISTINCT k) b]
        FROM $ [|WHERE MOD(id, 7) > 0] GROUP BY id HAVING COUNT(*) > 1";
    let rows = |step: usize| (0..85_000).step_by(step).map(|id| json!({"id": id, "k": id % 3, "v": step})).collect();
    check(cluster, &[edit], [rows(1), rows(1_000), rows(300)], "1").await;
}
