//! The final checks of the chaos test: results are exact, snapshots are restorable, quota usage matches the stored
//! files, and nothing has leaked.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use weir_integration_tests::client::Client;
use weir_integration_tests::cluster::DEADLINE;
use weir_integration_tests::hosts::Hosts;
use weir_store_client::{Reader, ReaderOptions, StoreClient};
use weir_types::stream::StreamName;

use crate::clients::runs;
use crate::feed;
use crate::work::{RECOVERY_MAX, Work, store};

/// The polling interval.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Statistics on the data that the final checks verified.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The number of input rows.
    pub(crate) rows: u64,
    /// The number of committed records of each job that were compared with the expected output.
    pub(crate) records: Vec<(&'static str, usize)>,
    /// Rows that one job has read more than once.
    pub(crate) reprocessed: u64,
    /// The number of snapshots that were verified in full.
    pub(crate) snapshots: u64,
    /// The size of the largest snapshot.
    pub(crate) largest_snapshot_bytes: u64,
}

/// Runs the final checks, after all hosts have recovered and the clients have stopped.
///
/// # Panics
/// If a check fails.
pub(crate) async fn check(hosts: &Hosts, work: &mut Work) -> Verdict {
    let mut verdict = Verdict { rows: work.feed.end().await, ..Verdict::default() };
    work.goes_on(hosts).await;
    for (_, job) in &work.jobs {
        stop(hosts, job, &["--drain"]).await;
    }
    let store = store(hosts).await;
    for (workload, _) in &work.jobs {
        let mut written = Vec::new();
        for stream in workload.streams {
            written.push(read(&store, stream).await);
        }
        verdict.reprocessed += (workload.check)(verdict.rows, &written);
        verdict.records.push((workload.name, written.iter().map(Vec::len).sum()));
    }
    one_is_restored(hosts).await;
    verdict.snapshots = every_snapshot_is_whole(hosts).await;
    let snapshots = hosts.weir_json(&["snapshots", "list"]).await;
    let sizes = snapshots.as_array().expect("a list").iter().filter_map(|snapshot| snapshot["bytes"].as_u64());
    verdict.largest_snapshot_bytes = sizes.max().expect("a snapshot");
    nothing_is_left(hosts, work).await;
    verdict
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_else(|| panic!("no {key} in {value}"))
}

/// Stops a job with a savepoint. This may need retries, because with the short heartbeat timeout a brief stall of a
/// host restarts the job.
async fn stop(hosts: &Hosts, job: &str, how: &[&str]) {
    let deadline = Instant::now() + RECOVERY_MAX;
    loop {
        let ran = hosts.weir(&[&["stop", job], how].concat()).await;
        if ran.code == 0 {
            return is_over(hosts, job, "STOPPED").await;
        }
        let shown = hosts.weir_json(&["job", "show", job]).await;
        // The stop succeeded, but its response was lost.
        if text(&shown["job"], "state") == "STOPPED" {
            return;
        }
        assert!(Instant::now() < deadline, "job {job} is not stopped: {}", ran.stderr);
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Waits until a job reaches the final state `state`.
async fn is_over(hosts: &Hosts, job: &str, state: &str) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let shown = hosts.weir_json(&["job", "show", job]).await;
        if text(&shown["job"], "state") == state {
            return;
        }
        assert!(Instant::now() < deadline, "the job does not end: {shown:#}");
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// All committed records of a stream, partition by partition.
async fn read(store: &StoreClient, stream: &str) -> Vec<Value> {
    let stream: StreamName = stream.parse().expect("a name");
    let info = store.describe_stream(&stream).await.expect("a stream");
    let options = ReaderOptions::default();
    let options = ReaderOptions { until: Some(info.readable_ends(options.isolation)), ..options };
    let mut reader = Reader::open(store, &stream, info.heads(), options);
    let mut partitions = vec![Vec::new(); info.partitions.len()];
    while let Some(block) = reader.next().await.expect("a stream that is whole") {
        let records = block.records().expect("JSON");
        let records = records.map(|record| serde_json::from_slice::<Value>(record.value).expect("JSON"));
        partitions[block.partition.0 as usize].extend(records);
    }
    partitions.concat()
}

/// Restores the newest savepoint of the job without output, checks that the restored job runs, and ends it.
async fn one_is_restored(hosts: &Hosts) {
    stop(hosts, "kept", &[]).await;
    let newest = ["snapshots", "list", "--job", "kept", "--savepoints", "--state", "completed", "-n", "1"];
    let savepoints = hosts.weir_json(&newest).await;
    let from = text(&savepoints[0], "id");
    let script = hosts.write("kept.sql", &crate::clients::kept_script());
    let restored = hosts.weir_json(&["run", "-d", "-p", "3", "--name", "restored", "-s", from, &script]).await;
    let job = text(&restored, "id");
    runs(&mut Client::of(hosts.api(), "checks", 1), job).await;
    hosts.weir_json(&["cancel", job]).await;
    is_over(hosts, job, "CANCELLED").await;
}

/// Verifies every existing snapshot in full, and returns their number.
async fn every_snapshot_is_whole(hosts: &Hosts) -> u64 {
    let mut whole = 0;
    for entry in hosts.weir_json(&["snapshots", "list"]).await.as_array().expect("a list") {
        match text(entry, "state") {
            "COMPLETED" => {
                let verified = hosts.weir_json(&["snapshots", "verify", text(entry, "id")]).await;
                assert_eq!(verified["whole"], true, "{verified}");
                whole += 1;
            }
            "FAILED" | "DELETING" => {}
            _ => panic!("{entry:#} can be neither restored nor given up"),
        }
    }
    whole
}

/// Waits until the charged usage matches storage and nothing is orphaned. Cleanup continues after jobs end.
async fn nothing_is_left(hosts: &Hosts, work: &Work) {
    let deadline = Instant::now() + 2 * DEADLINE;
    loop {
        let left = left_over(hosts, work).await;
        if left.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "left over: {left:#?}");
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

async fn left_over(hosts: &Hosts, work: &Work) -> Vec<String> {
    let mut left = Vec::new();
    let before = bytes_below(&hosts.snapshots());
    let quota = hosts.weir_json(&["quota", "show", "cluster"]).await;
    let used = |dimension: &str| quota["dimensions"][dimension]["used"].as_u64().expect("a number");
    if used("in_flight") != 0 {
        left.push(format!("{} snapshots in flight", used("in_flight")));
    }
    if used("bytes") != before {
        left.push(format!("{} bytes charged for {before} on storage", used("bytes")));
    }
    let mut listed = async |what: &str, command: &[&str], is_needed: fn(&Value) -> bool| {
        let found = hosts.weir_json(command).await;
        let found = found.as_array().expect("a list").iter().filter(|found| !is_needed(found));
        left.extend(found.map(|found| format!("{what} {found}")));
    };
    listed("orphan", &["snapshots", "gc", "--dry-run", "--older-than", "0s"], |_| false).await;
    listed("group", &["group", "list"], |_| false).await;
    // The store keeps a record of the latest aborted transactions.
    let is_aborted = |transaction: &Value| transaction["state"]["aborted"].is_object();
    for stream in work.jobs.iter().flat_map(|(workload, _)| workload.streams) {
        listed("transaction", &["stream", "transactions", "list", stream], is_aborted).await;
    }
    // The producer's position is the outcome of its last transaction.
    let input = ["stream", "transactions", "list", feed::STREAM];
    listed("transaction", &input, |it| it["state"]["aborted"].is_object() || it["state"] == "committed").await;
    left
}

/// Returns the total size of the files under a directory.
fn bytes_below(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
            Ok(metadata) => metadata.len(),
            Err(_) => 0,
        })
        .sum()
}
