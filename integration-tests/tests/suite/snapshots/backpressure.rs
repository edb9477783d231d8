//! Snapshots of a job whose input arrives much faster than it is processed.

use std::collections::BTreeMap;

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;

use crate::support::usage::explained;
use crate::support::{has_read, read, runs_after, submit};

/// The number of rows after which the join is much slower than its sources.
const WARM_UP_ROWS: u64 = 2_000;

/// Every row of the endless table `b` has up to 5,000 matches. If channels were bounded only in bytes, they would hold billions of pairs,
/// and no barrier would arrive before the test's deadline.
const SCRIPT: &str = "
    SET 'execution.checkpointing.interval' = '1 s';
    CREATE TABLE a (id BIGINT, k AS MOD(id, 2)) WITH ('connector' = 'datagen', 'rows-per-second' = '1000000',
        'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '10000');
    CREATE TABLE b (id BIGINT, k AS MOD(id, 2)) WITH ('connector' = 'datagen', 'rows-per-second' = '1000000',
        'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '1000000000');
    CREATE TABLE counts (name STRING, k BIGINT, n BIGINT) WITH (
        'connector' = 'stream-store', 'stream' = 'test/out', 'format' = 'debezium-json',
        'sink.delivery-guarantee' = 'exactly-once');
    INSERT INTO counts
    SELECT 'a', k, COUNT(*) FROM a GROUP BY k
    UNION ALL SELECT 'b', k, COUNT(*) FROM b GROUP BY k
    UNION ALL SELECT 'pairs', a.k, COUNT(*) FROM a JOIN b ON a.k = b.k AND a.id + b.id > 0 GROUP BY a.k;";

#[tokio::test(flavor = "multi_thread")]
async fn a_join_with_many_matches_is_checkpointed_rescaled_and_stopped_with_exact_results() {
    let cluster = Cluster::start(2, 1);
    let job = submit(&cluster, SCRIPT, &["-p", "2"]);
    has_read(&cluster, &job, WARM_UP_ROWS).await;
    cluster.weir_json(&["checkpoint", &job]);
    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    cluster.weir_json(&["stop", &job]);
    assert_exact(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_flight_rows_survive_a_kill_a_rescale_and_a_restore_that_keeps_their_receivers() {
    let script = format!(
        "SET 'execution.checkpointing.unaligned.enabled' = 'true';
         SET 'execution.checkpointing.externalized-checkpoint-retention' = 'RETAIN_ON_CANCELLATION'; {}",
        SCRIPT.replace("'1 s'", "'10 min'")
    );
    let mut cluster = Cluster::start(2, 2);
    let job = submit(&cluster, &script, &["-p", "3"]);
    has_read(&cluster, &job, WARM_UP_ROWS).await;
    checkpoint_with_in_flight_rows(&cluster, &job);
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    let attempt = runs_after(&cluster, &job, 1).await;
    cluster.weir_json(&["rescale", &job, "-p", "4"]);
    runs_after(&cluster, &job, attempt).await;
    let checkpoint = checkpoint_with_in_flight_rows(&cluster, &job);
    cluster.weir_json(&["snapshots", "verify", &checkpoint]);
    let hints = explained(&cluster, &checkpoint, &[])["hints"].to_string();
    assert!(hints.contains("the checkpoint is unaligned"), "{hints}");
    cluster.weir_json(&["cancel", &job]);
    job_in_state(&cluster, &job, JobState::Cancelled).await;

    let changed = cluster.write("changed.sql", &script.replace("b.id > 0", "b.id > 1"));
    let refused = cluster.weir(&["run", "-d", "-s", &checkpoint, "--allow-non-restored-state", &changed]);
    assert!(refused.stderr.contains("cannot be restored into a different plan"), "{}", refused.stderr);
    // The additional statement changes the number of every edge.
    let other = "CREATE TABLE c (id INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');
        CREATE TABLE d (id INT) WITH ('connector' = 'blackhole');
        INSERT INTO d SELECT id FROM c;";
    let extended = script.replace("INSERT INTO counts", &format!("{other} INSERT INTO counts"));
    let job = submit(&cluster, &extended, &["-p", "1", "-s", &checkpoint]);
    let savepoint = cluster.weir_json(&["stop", &job]);
    assert!(!has_in_flight_rows(&cluster, savepoint["id"].as_str().unwrap()));
    assert_exact(&cluster);
}

fn has_in_flight_rows(cluster: &Cluster, snapshot: &str) -> bool {
    cluster.weir_json(&["snapshots", "inspect", snapshot]).get("in_flight").is_some()
}

/// Takes checkpoints until one has overtaken rows. The first one after a start can precede all rows.
fn checkpoint_with_in_flight_rows(cluster: &Cluster, job: &str) -> String {
    let checkpoint = |_| cluster.weir_json(&["checkpoint", job])["id"].as_str().expect("an id").to_owned();
    (0..100).map(checkpoint).find(|id| has_in_flight_rows(cluster, id)).expect("a checkpoint with in-flight rows")
}

fn assert_exact(cluster: &Cluster) {
    // Counts only grow, so the greatest one is the final one.
    let mut counts = BTreeMap::<(String, u64), u64>::new();
    for change in read(cluster, "test/out").iter().filter(|change| change["op"] != "d") {
        let row = &change["after"];
        let count = counts
            .entry((row["name"].as_str().expect("a name").to_owned(), row["k"].as_u64().expect("a key")))
            .or_default();
        *count = row["n"].as_u64().expect("a count").max(*count);
    }
    for k in [0, 1] {
        let count = |name: &str| counts[&(name.to_owned(), k)];
        assert_eq!(count("pairs"), count("a") * count("b"));
    }
}
