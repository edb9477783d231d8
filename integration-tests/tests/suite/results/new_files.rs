//! Tests that files that appear while a job runs are read completely and exactly once, despite process failures.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;

use crate::support::{covering, ends_exactly, goes_on, has_read, lines, readings, runs_after, submit, totals_script};

/// The number of rows per file.
const ROWS: usize = 1_000;

/// Returns the totals script with a directory of files as its input.
fn script(cluster: &Cluster) -> String {
    let stream = "'connector' = 'stream-store', 'stream' = 'test/in'";
    let script = totals_script("1 h");
    assert!(script.contains(stream));
    let files = format!(
        "'connector' = 'filesystem', 'path' = '{}', 'source.monitor-interval' = '100 ms'",
        cluster.path("files")
    );
    script.replace(stream, &files)
}

/// Creates input files, each atomically.
fn put(cluster: &Cluster, rows: &[Value], numbers: std::ops::Range<usize>) {
    std::fs::create_dir_all(cluster.path("files")).expect("a directory");
    for number in numbers {
        let rows = &rows[number * ROWS..(number + 1) * ROWS];
        let hidden = cluster.write(&format!("files/.{number}.json"), &lines(rows));
        std::fs::rename(hidden, cluster.path(&format!("files/{number}.json"))).expect("the same directory");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discovered_files_are_read_once_across_process_crashes() {
    let mut cluster = Cluster::start(3, 1);
    let rows = readings(0, 9 * ROWS as u64);
    put(&cluster, &rows, 0..1);
    let job = submit(&cluster, &script(&cluster), &["-p", "2"]);
    has_read(&cluster, &job, ROWS as u64).await;
    put(&cluster, &rows, 1..3);
    has_read(&cluster, &job, 3 * ROWS as u64).await;

    // Crash after the new splits are committed to the log, but before their readers are notified.
    let reached = cluster.path("splits.committed");
    cluster.terminate("jobmanager");
    cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", format!("splits.committed={reached}"))]);
    put(&cluster, &rows, 3..5);
    cluster.ended("jobmanager");
    assert!(std::path::Path::new(&reached).exists(), "it ended there");
    cluster.restart("jobmanager");
    goes_on(&cluster, &job, 1).await;
    covering(&cluster, &job, 5 * ROWS).await;

    // Kill a TaskManager before any checkpoint includes these files.
    put(&cluster, &rows, 5..7);
    has_read(&cluster, &job, 7 * ROWS as u64).await;
    let shown = cluster.weir_json(&["job", "show", &job]);
    cluster.kill(shown["chains"][0]["subtasks"][0]["task_manager"].as_str().expect("a name"));
    assert_eq!(runs_after(&cluster, &job, 1).await, 2);
    covering(&cluster, &job, 7 * ROWS).await;

    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    put(&cluster, &rows, 7..9);
    ends_exactly(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_checkpoint_for_discovered_files_restarts_an_intolerant_job_only_once() {
    let mut cluster = Cluster::start(1, 2);
    let rows = readings(0, 3 * ROWS as u64);
    put(&cluster, &rows, 0..1);
    let options = ["-p", "2", "-Dexecution.checkpointing.tolerable-failed-checkpoints=0"];
    let job = submit(&cluster, &script(&cluster), &options);
    has_read(&cluster, &job, ROWS as u64).await;
    cluster.weir_json(&["quota", "set", "cluster", "--in-flight", "0"]);

    // Files that appear while no JobManager runs are discovered together.
    cluster.terminate("jobmanager");
    put(&cluster, &rows, 1..3);
    cluster.restart("jobmanager");
    has_read(&cluster, &job, 3 * ROWS as u64).await;
    goes_on(&cluster, &job, 2).await;
    cluster.weir_json(&["quota", "set", "cluster", "--in-flight", "1"]);
    ends_exactly(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_of_skipped_records_outlasts_a_rescale_and_is_printed_by_stop() {
    const WARNING: &str = "table ins: malformed records were skipped";
    let cluster = Cluster::start(1, 2);
    std::fs::create_dir_all(cluster.path("files")).expect("a directory");
    cluster.write("files/a.json", "{\"id\":1}\n");
    cluster.write("files/b.json", "{\"id\":\n{\"id\":2}\n");
    let script = format!(
        "CREATE TABLE ins (id BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json',
            'source.monitor-interval' = '1 h', 'json.ignore-parse-errors' = 'true');
         CREATE TABLE outs WITH ('connector' = 'blackhole') AS SELECT id FROM ins;",
        cluster.path("files")
    );
    let job = submit(&cluster, &script, &["-p", "2"]);
    has_read(&cluster, &job, 2).await;
    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    let stopped = cluster.weir(&["stop", &job]);
    assert!(stopped.stderr.contains(WARNING), "{}", stopped.stderr);
    let shown = cluster.weir(&["job", "show", &job]).stdout;
    assert!(shown.contains(WARNING), "{shown}");
}
