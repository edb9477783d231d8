//! Tests that Parquet output has each row exactly once after kills, even though a Parquet file is unreadable until its
//! footer is written.

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;

use crate::support::{append, covering, drain, has_read, read, readings, runs_after, sorted_readings, submit};

/// Rows that each step adds.
const ROWS: u64 = 1_000;

/// Copies the readings from one of the tables `input` and `files` to `files` or `output`.
fn copy(cluster: &Cluster, from: &str, to: &str) -> String {
    let table =
        |name: &str, options: &str| format!("CREATE TABLE {name} (sensor STRING, reading BIGINT) WITH ({options});");
    let stream = |name: &str| format!("'connector' = 'stream-store', 'stream' = 'test/{name}', 'format' = 'json'");
    let files = format!("'connector' = 'filesystem', 'path' = '{}', 'format' = 'parquet'", cluster.path("files"));
    let tables = [table("input", &stream("in")), table("files", &files), table("output", &stream("out"))].concat();
    format!("SET 'execution.checkpointing.interval' = '1 h'; {tables} INSERT INTO {to} SELECT * FROM {from};")
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_parquet_have_each_row_once_though_their_writer_is_killed() {
    let mut cluster = Cluster::start(1, 2);
    let rows = readings(0, 3 * ROWS);
    let mut steps = rows.chunks(ROWS as usize);
    let mut append_more = |cluster: &Cluster| append(cluster, "test/in", steps.next().expect("three steps"));
    append_more(&cluster);
    let job = submit(&cluster, &copy(&cluster, "input", "files"), &["-p", "2"]);
    covering(&cluster, &job, ROWS as usize).await;

    // These rows are in unfinished files that have no footer yet.
    append_more(&cluster);
    has_read(&cluster, &job, 2 * ROWS).await;
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    runs_after(&cluster, &job, 1).await;
    append_more(&cluster);
    covering(&cluster, &job, rows.len()).await;
    drain(&cluster, &job).await;

    let back = submit(&cluster, &copy(&cluster, "files", "output"), &[]);
    job_in_state(&cluster, &back, JobState::Finished).await;
    assert_eq!(sorted_readings(&read(&cluster, "test/out")), sorted_readings(&rows));
}
