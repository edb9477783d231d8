//! Tests that a snapshot on a full disk fails immediately, with an error that lists what can be deleted.

use std::time::{Duration, Instant};

use serde_json::Value;
use weir_integration_tests::client::Client;
use weir_integration_tests::hosts::{Hosts, unavailable};

use crate::SLOTS;
use crate::clients::{kept_script, runs};
use crate::feed::{self, Feed};
use crate::work::store;
use crate::workloads::ALL;

/// The exit code of `weir` when a disk is full.
const RESOURCE_EXHAUSTED: i32 = 15;
/// The time limit for a response. It allows for a shared machine, but is far below the snapshot timeout.
const AT_ONCE: Duration = Duration::from_secs(30);
/// A long heartbeat timeout, so that a stalled host is not declared lost.
const PATIENT: &[&str] = &["heartbeat.timeout_ms=30000"];

/// One job has state to write. The other has only source positions, so its snapshot fails when the manifest is written.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_on_a_full_disk_fails_fast_and_suggests_what_to_delete() {
    if unavailable().await.is_some() {
        return;
    }
    let mut hosts = Hosts::start(1, 1, SLOTS, PATIENT).await;
    if !hosts.have_disks() {
        weir_testkit::skips::report_optional("There are no loop devices. Load the kernel module `loop`.");
        return;
    }
    let mut feed = Feed::start(&mut hosts).await;
    feed::appended(&store(&hosts).await, 1).await;
    let copies = ALL.iter().find(|workload| workload.name == "copies").expect("a job without state");
    let mut jobs = Vec::new();
    for (name, script) in [("copies", copies.script()), ("kept", kept_script())] {
        // Keep periodic checkpoints from writing or deleting files during the test.
        let quiet =
            script.replace("'execution.checkpointing.interval' = '1 s'", "'execution.checkpointing.interval' = '1 h'");
        let file = hosts.write(&format!("{name}.sql"), &quiet);
        let submitted = hosts.weir_json(&["run", "-d", &file]).await;
        let job = submitted["id"].as_str().expect("a job id").to_owned();
        runs(&mut Client::of(hosts.api(), name, 1), &job).await;
        jobs.push(job);
    }

    hosts.fill_disk("snapshots");
    for job in jobs.iter().chain(&jobs) {
        let begun = Instant::now();
        let refused = hosts.weir(&["savepoint", job]).await;
        let took = begun.elapsed();
        assert_eq!(refused.code, RESOURCE_EXHAUSTED, "{}", refused.stderr);
        assert!(refused.stderr.contains("/var/lib/weir/snapshots/savepoints"), "{}", refused.stderr);
        assert!(refused.stderr.contains("The snapshot disk is full: delete"), "{}", refused.stderr);
        assert!(took < AT_ONCE, "it took {took:?}");
    }
    let listed = hosts.weir_json(&["snapshots", "list"]).await;
    let entries: &[Value] = listed.as_array().expect("a list");
    assert!(!entries.is_empty() && entries.iter().all(|entry| entry["state"] == "FAILED"), "{listed:#}");

    hosts.free_disk("snapshots");
    for job in &jobs {
        hosts.weir_json(&["savepoint", job]).await;
    }
    feed.end().await;
}
