//! Tests region failover. Subtasks that do not depend on a lost TaskManager keep running, including sinks, even if
//! other processes fail at the same time.

use std::path::Path;

use serde_json::Value;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::job_until;
use weir_proto::pb::client::v1::JobDetail;

use crate::support::exactly_once::nothing_undecided;
use crate::support::jobmanagers::{asked, leader};
use crate::support::usage::LOOK_INTERVAL;
use crate::support::{append, covering, drain, goes_on, has_read, read, readings, runs_after, submit};

const ROWS: u64 = 2_000;

/// A job without exchanges: each subtask copies the rows of its own partitions.
const SCRIPT: &str = "
CREATE TABLE readings (sensor STRING, reading BIGINT, `at` STRING)
WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json');
CREATE TABLE copies (sensor STRING, reading BIGINT, `at` STRING)
WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'format' = 'json', 'sink.partitions' = '2');
SET 'execution.checkpointing.interval' = '1 h';
INSERT INTO copies SELECT * FROM readings;";

/// Waits until the output has `rows` rows.
async fn written(cluster: &Cluster, rows: u64) {
    let written = async {
        while read(cluster, "test/out").len() < rows as usize {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    tokio::time::timeout(DEADLINE, written).await.expect("so many rows");
}

/// Returns, per subtask index, its TaskManager and the rows read by each chain. Every chain has a source.
fn subtasks(cluster: &Cluster, job: &str) -> Vec<(String, Vec<u64>)> {
    let detail = cluster.weir_json(&["job", "show", job]);
    let mut subtasks = vec![(String::new(), Vec::new()); 2];
    for chain in detail["chains"].as_array().expect("chains") {
        for (found, subtask) in subtasks.iter_mut().zip(chain["subtasks"].as_array().expect("subtasks")) {
            found.0 = subtask["task_manager"].as_str().expect("a name").to_owned();
            found.1.push(subtask["rows_in"].as_u64().expect("a counter"));
        }
    }
    subtasks
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_task_manager_restarts_only_dependent_subtasks() {
    let mut cluster = Cluster::start(3, 1);
    append(&cluster, "test/in", &readings(0, ROWS));
    let job = submit(&cluster, SCRIPT, &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    written(&cluster, ROWS).await;
    let before = subtasks(&cluster, &job);
    let lost = before[0].1[0];
    assert!(lost > 0 && lost < ROWS, "{before:#?}");
    cluster.kill(&before[0].0);
    assert_eq!(runs_after(&cluster, &job, 1).await, 2);
    // Without a checkpoint, the lost subtasks restart from the beginning. The others keep running.
    has_read(&cluster, &job, ROWS).await;
    append(&cluster, "test/in", &readings(ROWS, ROWS));
    has_read(&cluster, &job, 2 * ROWS).await;
    cluster.weir_json(&["checkpoint", &job]);
    drain(&cluster, &job).await;
    assert_eq!(read(&cluster, "test/out").len() as u64, 2 * ROWS + lost);
}

fn sorted(rows: impl IntoIterator<Item = Value>) -> Vec<String> {
    let mut rows: Vec<String> = rows.into_iter().map(|row| row.to_string()).collect();
    rows.sort();
    rows
}

/// Returns the rows of all committed files.
fn rows_of_files(directory: &Path) -> Vec<Value> {
    let files = std::fs::read_dir(directory).expect("a directory").flatten();
    let visible = files.filter(|file| !file.file_name().to_string_lossy().starts_with('.'));
    let texts = visible.map(|file| std::fs::read_to_string(file.path()).expect("a file"));
    let rows = |text: String| text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect::<Vec<_>>();
    texts.flat_map(rows).collect()
}

/// Returns a script that writes exactly once to both a stream and files.
fn exact_script(cluster: &Cluster) -> String {
    let guarantee = "'sink.partitions' = '2', 'sink.delivery-guarantee' = 'exactly-once'";
    let files = format!(
        "CREATE TABLE files (sensor STRING, reading BIGINT, `at` STRING)
         WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');
         INSERT INTO files SELECT * FROM readings;",
        cluster.path("files")
    );
    SCRIPT.replace("'sink.partitions' = '2'", guarantee) + &files
}

#[tokio::test(flavor = "multi_thread")]
async fn surviving_and_restarted_subtasks_write_exactly_once() {
    let mut cluster = Cluster::start(3, 1);
    let rows = readings(0, 3 * ROWS);
    let parts: Vec<&[Value]> = rows.chunks(ROWS as usize).collect();
    append(&cluster, "test/in", parts[0]);
    let job = submit(&cluster, &exact_script(&cluster), &["-p", "2"]);
    // Every source reads all rows.
    let sources = subtasks(&cluster, &job)[0].1.len() as u64;
    has_read(&cluster, &job, sources * ROWS).await;
    let count =
        |cluster: &Cluster| subtasks(cluster, &job).iter().map(|(_, rows)| rows.iter().sum()).collect::<Vec<u64>>();
    // Lose one subtask, then the other, which has run since the first attempt.
    for (attempt, lost) in [(1, 0), (2, 1)] {
        cluster.weir_json(&["checkpoint", &job]);
        let committed = attempt as usize * ROWS as usize;
        written(&cluster, committed as u64).await;
        assert_eq!(sorted(read(&cluster, "test/out")), sorted(rows[..committed].to_vec()));
        let covered = count(&cluster);
        append(&cluster, "test/in", parts[attempt as usize]);
        has_read(&cluster, &job, covered.iter().sum::<u64>() + sources * ROWS).await;
        let before = count(&cluster);
        let other = 1 - lost;
        cluster.kill(&subtasks(&cluster, &job)[lost].0);
        cluster.add_task_manager(&format!("tm-{}", attempt + 3), 1);
        assert_eq!(runs_after(&cluster, &job, attempt).await, attempt + 1);
        has_read(&cluster, &job, before[other] + before[lost] - covered[lost]).await;
        assert_eq!(count(&cluster)[other], before[other], "it has read nothing again");
    }
    drain(&cluster, &job).await;
    assert_eq!(sorted(read(&cluster, "test/out")), sorted(rows.clone()));
    assert_eq!(sorted(rows_of_files(Path::new(&cluster.path("files")))), sorted(rows));
    nothing_undecided(&cluster, "test/out");
}

/// Starts a job and commits `rows`. Returns the job id and the TaskManager of one subtask.
async fn committed(cluster: &Cluster, rows: &[Value]) -> (String, String) {
    append(cluster, "test/in", rows);
    let job = submit(cluster, &exact_script(cluster), &["-p", "2"]);
    let sources = subtasks(cluster, &job)[0].1.len();
    has_read(cluster, &job, (sources * rows.len()) as u64).await;
    asked(cluster, &["checkpoint", &job]);
    written(cluster, rows.len() as u64).await;
    let at = subtasks(cluster, &job)[0].0.clone();
    (job, at)
}

/// Ends the job after it has read all input, and checks that every row was written exactly once.
async fn ends_exactly(cluster: &Cluster, job: &str, rows: &[Value]) {
    let sources = subtasks(cluster, job)[0].1.len();
    covering(cluster, job, sources * rows.len()).await;
    drain(cluster, job).await;
    assert_eq!(sorted(read(cluster, "test/out")), sorted(rows.to_vec()));
    assert_eq!(sorted(rows_of_files(Path::new(&cluster.path("files")))), sorted(rows.to_vec()));
    nothing_undecided(cluster, "test/out");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_task_manager_that_comes_back_after_its_subtasks_were_replaced_writes_nothing() {
    // Only the frozen TaskManager should exceed this timeout.
    let cluster = Cluster::start_with(3, 1, &["heartbeat.timeout_ms=10000"]);
    let rows = readings(0, 3 * ROWS);
    let parts: Vec<&[Value]> = rows.chunks(ROWS as usize).collect();
    let (job, frozen) = committed(&cluster, parts[0]).await;
    // The TaskManager holds rows that no checkpoint covers.
    append(&cluster, "test/in", parts[1]);
    cluster.freeze(&frozen);
    assert_eq!(runs_after(&cluster, &job, 1).await, 2);
    let again = subtasks(&cluster, &job);
    assert!(again.iter().all(|(at, _)| *at != frozen), "{again:?}");
    cluster.thaw(&frozen);
    append(&cluster, "test/in", parts[2]);
    cluster.weir_json(&["checkpoint", &job]);
    assert_eq!(goes_on(&cluster, &job, 2).await.summary.map(|job| job.attempt), Some(2));
    ends_exactly(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_stays_exactly_once_if_the_leader_is_lost_during_a_region_restart() {
    // The new leader waits for the lost TaskManager for a little longer than this, if it needs it.
    let mut cluster = Cluster::start_group_with(3, 3, 1, &["heartbeat.timeout_ms=10000"]);
    let rows = readings(0, 2 * ROWS);
    let (first, rest) = rows.split_at(ROWS as usize);
    let (job, lost) = committed(&cluster, first).await;
    cluster.kill(&lost);
    let restarting = |detail: &JobDetail| detail.summary.as_ref().is_some_and(|job| job.attempt == 2);
    job_until(&cluster, &job, "in its second attempt", restarting).await;
    let leader = leader(&cluster);
    cluster.kill(&leader);
    append(&cluster, "test/in", rest);
    // The new leader adopts the attempt, or restarts it if it was not fully deployed.
    let attempt = runs_after(&cluster, &job, 1).await;
    assert!(attempt <= 3, "{attempt}");
    ends_exactly(&cluster, &job, &rows).await;
}
