//! Input and scripts that several tests use.

pub(crate) mod capture;
pub(crate) mod exactly_once;
pub(crate) mod jobmanagers;
pub(crate) mod leftovers;
pub(crate) mod usage;

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::oracle::{fold, tumble};
use weir_integration_tests::polling::Polling;
pub(crate) use weir_integration_tests::workload::{PARTITIONS, lines, readings, rows_covered, totals_script};
use weir_proto::pb::client::v1::{JobDetail, JobState};

/// Returns one reading per sensor, all on the same day.
pub(crate) fn of_sensors(sensors: impl Iterator<Item = u64>) -> Vec<Value> {
    let reading =
        |sensor| json!({"sensor": format!("s{sensor}"), "reading": sensor % 100, "at": "2026-01-01T00:00:00.000Z"});
    sensors.map(reading).collect()
}

/// Like [`totals_script`], but with daily windows. State grows with the number of sensors, and each reading changes
/// little of it.
pub(crate) fn growing_script() -> String {
    totals_script("1 h").replace("INTERVAL '1' SECOND)", "INTERVAL '1' DAY)")
}

/// Appends rows to a stream through the command line, creating it if need be.
pub(crate) fn append(cluster: &Cluster, stream: &str, rows: &[Value]) {
    let file = cluster.write("rows.jsonl", &lines(rows));
    let ran = cluster.weir(&["stream", "append", stream, &file, "--create", PARTITIONS, "--key", "sensor"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
}

/// All records of a stream, as JSON.
pub(crate) fn read(cluster: &Cluster, stream: &str) -> Vec<Value> {
    let ran = cluster.weir(&["stream", "read", stream]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    ran.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON lines")).collect()
}

/// Submits a script, and returns the job id.
pub(crate) fn submit(cluster: &Cluster, script: &str, arguments: &[&str]) -> String {
    let file = cluster.write("job.sql", script);
    let all: Vec<&str> = ["run", "-d"].iter().chain(arguments).copied().chain([file.as_str()]).collect();
    cluster.weir_json(&all)["id"].as_str().expect("a job id").to_owned()
}

/// Returns the sensor and reading of each row, sorted.
pub(crate) fn sorted_readings(rows: &[Value]) -> Vec<String> {
    let mut texts: Vec<String> = rows.iter().map(|row| format!("{} {}", row["sensor"], row["reading"])).collect();
    texts.sort();
    texts
}

/// Waits until the job runs and has read `rows` rows in its present attempt.
pub(crate) async fn has_read(cluster: &Cluster, job: &str, rows: u64) {
    job_until(cluster, job, &format!("{rows} rows read"), |detail| {
        detail.rows_in >= rows && detail.summary.as_ref().is_some_and(|job| job.state() == JobState::Running)
    })
    .await;
}

/// Waits until the job is running in `attempt` and all of its subtasks have reported to the leader.
pub(crate) async fn goes_on(cluster: &Cluster, job: &str, attempt: u32) -> JobDetail {
    let detail = job_until(cluster, job, "adopted", |detail| {
        let summary = detail.summary.as_ref();
        let newer = summary.is_some_and(|job| job.attempt != attempt);
        let runs = summary.is_some_and(|job| job.state() == JobState::Running) && detail.waiting_for.is_empty();
        newer || runs
    })
    .await;
    assert_eq!(detail.summary.as_ref().map(|job| job.attempt), Some(attempt), "it was restarted: {detail:#?}");
    detail
}

/// Waits until the job is running in an attempt after `before`, and returns that attempt.
pub(crate) async fn runs_after(cluster: &Cluster, job: &str, before: u32) -> u32 {
    let detail = job_until(cluster, job, &format!("running in an attempt after {before}"), |detail| {
        let summary = detail.summary.as_ref();
        summary.is_some_and(|job| job.state() == JobState::Running && job.attempt > before)
    })
    .await;
    detail.summary.map_or(0, |job| job.attempt)
}

/// Takes checkpoints until one covers `rows` rows, and returns it. The job may restart in the meantime.
pub(crate) async fn covering(cluster: &Cluster, job: &str, rows: usize) -> Value {
    let polling = Polling::start();
    loop {
        job_in_state(cluster, job, JobState::Running).await;
        // The checkpoint fails if the job restarts or the leader changes.
        let ran = cluster.weir(&["--json", "checkpoint", job]);
        let taken = serde_json::from_str::<Value>(&ran.stdout).ok().filter(|_| ran.code == 0);
        if let Some(taken) = taken.filter(|taken| rows_covered(taken) == rows as u64) {
            return taken;
        }
        assert!(polling.retry_async().await, "no checkpoint covers the input: {}{}", ran.stdout, ran.stderr);
    }
}

/// Drains and stops the job as soon as it is running. Any remaining input stays unread.
pub(crate) async fn drain(cluster: &Cluster, job: &str) {
    let polling = Polling::start();
    loop {
        let detail = job_until(cluster, job, "running", |detail| {
            let state = detail.summary.as_ref().map(|job| job.state());
            matches!(state, Some(JobState::Running | JobState::Stopped))
        })
        .await;
        if detail.summary.is_some_and(|job| job.state() == JobState::Stopped) {
            return;
        }
        let ran = cluster.weir(&["stop", "--drain", job]);
        if ran.code == 0 {
            break;
        }
        // With several JobManagers on a loaded machine, a leader change can lose the savepoint or its response at any
        // time.
        assert!(cluster.jobmanagers().len() > 1 && polling.retry_async().await, "{}", ran.stderr);
    }
    job_in_state(cluster, job, JobState::Stopped).await;
}

/// Waits until the job has read all `rows`, across any restarts. Then drains it and compares its output with the batch
/// computation.
pub(crate) async fn ends_exactly(cluster: &Cluster, job: &str, rows: &[Value]) {
    covering(cluster, job, rows.len()).await;
    drain(cluster, job).await;
    assert_eq!(fold(&read(cluster, "test/out"), "sensor"), tumble(rows, "sensor", "at", "reading", 1000));
}

/// Waits until some, but not all, subtasks have acknowledged a savepoint. A frozen TaskManager holds up the rest.
pub(crate) async fn half_taken(cluster: &Cluster, job: &str) {
    job_until(cluster, job, "a savepoint in flight", |detail| {
        let mut snapshots = detail.recent_snapshots.iter();
        snapshots.any(|it| it.savepoint && it.state == "IN_PROGRESS" && it.subtasks_acknowledged > 0)
    })
    .await;
}

/// Copies a directory, such as that of a self-contained snapshot.
pub(crate) fn copy(from: &str, to: &str) {
    std::fs::create_dir(to).expect("a directory");
    for file in std::fs::read_dir(from).expect("a directory").flatten() {
        let target = Path::new(to).join(file.file_name());
        if file.path().is_dir() {
            copy(&file.path().display().to_string(), &target.display().to_string());
        } else {
            std::fs::copy(file.path(), target).expect("a copy");
        }
    }
}

/// Lists the cluster's `checkpoints` or `savepoints` directory, excluding its marker file.
pub(crate) fn on_storage(cluster: &Cluster, directory: &str) -> Vec<PathBuf> {
    let status = cluster.weir_json(&["cluster", "status"]);
    let mark = format!(".weir-{}", status["cluster_id"].as_str().expect("an id"));
    let root = cluster.storage.location(directory);
    cluster.storage.list(&root).iter().filter(|name| **name != mark).map(|name| Path::new(&root).join(name)).collect()
}

/// Returns the path of a snapshot's manifest.
pub(crate) fn manifest_of(snapshot: &Value) -> PathBuf {
    Path::new(snapshot["directory"].as_str().expect("a directory")).join("manifest.json")
}

/// Returns the entries of all state files in a snapshot's manifest.
pub(crate) fn state_files(cluster: &Cluster, snapshot: &Value) -> Vec<Value> {
    let path = format!("{}/manifest.json", snapshot["directory"].as_str().expect("a directory"));
    let manifest: Value = serde_json::from_slice(&cluster.storage.read(&path)).expect("a manifest is JSON");
    let operators = manifest["content"]["manifest"]["operators"].as_array().expect("operators");
    operators.iter().flat_map(|operator| operator["files"].as_array().expect("files")).cloned().collect()
}

/// Returns the state files and packs of `snapshot` that it does not share with `without`.
pub(crate) fn own_files(cluster: &Cluster, snapshot: &Value, without: Option<&Value>) -> Vec<PathBuf> {
    let files = |snapshot: &Value| -> Vec<PathBuf> {
        let directory = snapshot["directory"].as_str().expect("a directory");
        let object = |file: Value| file["pack"]["path"].as_str().or(file["path"].as_str()).expect("a path").to_owned();
        let paths = state_files(cluster, snapshot).into_iter().map(object);
        paths.map(|path| std::fs::canonicalize(Path::new(directory).join(path)).expect("a state file")).collect()
    };
    let shared = without.map(files).unwrap_or_default();
    let own: Vec<PathBuf> = files(snapshot).into_iter().filter(|file| !shared.contains(file)).collect();
    assert!(!own.is_empty(), "the snapshot has no file of its own");
    own
}

/// Returns the value of an unlabelled metric, or `None` if it has not been recorded.
pub(crate) async fn metric(cluster: &Cluster, process: &str, name: &str) -> Option<f64> {
    let mut stream = TcpStream::connect(cluster.http_address(process)).await.expect("a listener");
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await.expect("a connection");
    let mut page = String::new();
    stream.read_to_string(&mut page).await.expect("a page");
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Helpers that corrupt files.
pub(crate) mod damage {
    use std::path::Path;

    /// Flips a bit in the middle of a file, and returns the file's name.
    pub(crate) fn flip(file: &Path) -> String {
        let mut bytes = std::fs::read(file).expect("a file");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(file, bytes).expect("a writable file");
        file.file_name().expect("a name").to_str().expect("UTF-8").to_owned()
    }

    /// Truncates a file to half its length.
    pub(crate) fn tear(file: &Path) {
        let bytes = std::fs::read(file).expect("a file");
        std::fs::write(file, &bytes[..bytes.len() / 2]).expect("a writable file");
    }

    /// Removes a file's last byte.
    pub(crate) fn cut(file: &Path) {
        let bytes = std::fs::read(file).expect("a file");
        std::fs::write(file, &bytes[..bytes.len() - 1]).expect("a writable file");
    }
}
