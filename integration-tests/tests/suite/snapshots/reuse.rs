//! Tests the cost of checkpoints: a new attempt reuses the files that it has restored, and small files share one object.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::snapshot_storage::{BucketKind, in_bucket};

use crate::support::leftovers::leaves_nothing;
use crate::support::usage::{logged, stable_usage};
use crate::support::{append, covering, drain, has_read, runs_after, state_files, submit};

const READINGS: &str = "SET 'execution.checkpointing.interval' = '1 h';
    CREATE TABLE readings (reading BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json');
    CREATE TABLE counts (k BIGINT, n BIGINT) WITH ('connector' = 'blackhole');";

fn add(cluster: &Cluster, keys: std::ops::Range<u64>) {
    append(cluster, "test/in", &keys.map(|key| json!({"sensor": "s", "reading": key})).collect::<Vec<_>>());
}

/// Returns the number of rows and tombstones in the files that a checkpoint has created.
fn rows_written(cluster: &Cluster, checkpoint: &Value) -> u64 {
    let prefix = format!("../shared/{}+", checkpoint["id"].as_str().expect("an id"));
    let is_new = |file: &&Value| file["path"].as_str().expect("a path").starts_with(&prefix);
    state_files(cluster, checkpoint).iter().filter(is_new).map(|file| file["rows"].as_u64().expect("rows")).sum()
}

/// Kills the TaskManager of a job with `keys` groups twice, and checks that only the changes are ever written again.
async fn only_changes_are_written_after_kills(cluster: &mut Cluster, keys: u64) -> String {
    let script = format!(
        "{READINGS} CREATE TABLE numbers (k BIGINT) WITH ('connector' = 'datagen', 'rows-per-second' = '10000000',
            'fields.k.kind' = 'sequence', 'fields.k.start' = '1', 'fields.k.end' = '{keys}');
        INSERT INTO counts SELECT k, COUNT(*) FROM (SELECT k FROM numbers UNION ALL SELECT reading FROM readings) GROUP BY k;"
    );
    add(cluster, 1..2);
    let job = submit(cluster, &script, &["-p", "1"]);
    // An earlier checkpoint would make the first file so small that a later one replaces it.
    has_read(cluster, &job, keys + 1).await;
    let mut first = state_files(cluster, &covering(cluster, &job, keys as usize + 1).await);
    for attempt in 1..=2 {
        cluster.kill("tm-1");
        cluster.restart("tm-1");
        runs_after(cluster, &job, attempt).await;
        let checkpoint = cluster.weir_json(&["checkpoint", &job]);
        assert_eq!((rows_written(cluster, &checkpoint), state_files(cluster, &checkpoint)), (0, first.clone()));
        add(cluster, 1..11);
        let rows = keys + 1 + 10 * u64::from(attempt);
        let checkpoint = covering(cluster, &job, rows as usize).await;
        let files = state_files(cluster, &checkpoint);
        assert_eq!(files[0], first[0]);
        first = files;
        let query = "SELECT COUNT(*) AS k, SUM(count) AS n FROM groups";
        let totals = cluster.weir_json(&["snapshots", "query", checkpoint["id"].as_str().expect("an id"), query]);
        assert_eq!(totals, json!([{"k": keys, "n": rows}]));
    }
    stable_usage(cluster).await;
    job
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lazy_restore_reuses_its_files_and_a_job_from_its_checkpoint_does_not() {
    let mut cluster = Cluster::start(1, 2);
    let job = only_changes_are_written_after_kills(&mut cluster, 260_000).await;
    logged(&cluster, &["tm-1"], "state restored in the background").await;
    let checkpoint = cluster.weir_json(&["checkpoint", &job]);
    let other = submit(
        &cluster,
        &std::fs::read_to_string(cluster.path("job.sql")).expect("the script"),
        &["-p", "1", "-s", checkpoint["id"].as_str().expect("an id")],
    );
    runs_after(&cluster, &other, 0).await;
    assert_eq!(rows_written(&cluster, &cluster.weir_json(&["checkpoint", &other])), 260_000);
    drain(&cluster, &job).await;
    drain(&cluster, &other).await;
    leaves_nothing(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_of_40_changing_operators_writes_two_objects_to_a_bucket() {
    let Some(mut cluster) = in_bucket(BucketKind::S3, || Cluster::start(1, 2)) else { return };
    let insert = |n| format!("INSERT INTO counts SELECT reading + {n}, COUNT(*) FROM readings GROUP BY reading + {n};");
    let inserts: String = (1..=20).map(insert).collect();
    add(&cluster, 0..1_000);
    let job = submit(&cluster, &format!("{READINGS} EXECUTE STATEMENT SET BEGIN {inserts} END;"), &["-p", "2"]);
    covering(&cluster, &job, 1_000).await;
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    runs_after(&cluster, &job, 1).await;
    let writes = |checkpoint: &Value| {
        let id = checkpoint["id"].as_str().expect("an id");
        let is_its_own = |request: &String| ["/", "+", "%2B"].iter().any(|end| request.contains(&format!("{id}{end}")));
        let requests = cluster.storage.server().proxy().requests();
        requests.into_iter().filter(|request| request.starts_with("PUT") && is_its_own(request)).count()
    };
    assert_eq!(writes(&cluster.weir_json(&["checkpoint", &job])), 1, "only the manifest");
    add(&cluster, 0..20);
    let mut rows = 0;
    while rows < 20 * 20 {
        let checkpoint = cluster.weir_json(&["checkpoint", &job]);
        let written = rows_written(&cluster, &checkpoint);
        assert_eq!(writes(&checkpoint), 1 + usize::from(written > 0));
        assert_eq!(cluster.weir(&["snapshots", "verify", checkpoint["id"].as_str().expect("an id")]).code, 0);
        rows += written;
    }
    assert_eq!(rows, 20 * 20);
    stable_usage(&cluster).await;
}
