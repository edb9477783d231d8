//! Snapshots of a job whose input arrives much faster than it is processed.

use std::collections::BTreeMap;

use weir_integration_tests::cluster::Cluster;

use crate::support::{has_read, read, submit};

const ROWS_OF_A: u64 = 10_000;

/// Every row of the endless table `b` has 5,000 matches. If channels were bounded only in bytes, they would hold billions of pairs,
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
    has_read(&cluster, &job, ROWS_OF_A).await;
    cluster.weir_json(&["checkpoint", &job]);
    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    cluster.weir_json(&["stop", &job]);

    // Counts only grow, so the greatest one is the final one.
    let mut counts = BTreeMap::<(String, u64), u64>::new();
    for change in read(&cluster, "test/out").iter().filter(|change| change["op"] != "d") {
        let row = &change["after"];
        let count = counts.entry((row["name"].as_str().unwrap().to_owned(), row["k"].as_u64().unwrap())).or_default();
        *count = row["n"].as_u64().unwrap().max(*count);
    }
    for k in [0, 1] {
        let count = |name: &str| counts[&(name.to_owned(), k)];
        assert_eq!(count("pairs"), count("a") * count("b"));
    }
}
