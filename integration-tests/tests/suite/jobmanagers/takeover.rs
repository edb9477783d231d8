//! Tests that a JobManager failure stops no job: the next leader takes over the running attempt, and no row is read
//! twice.

use std::time::{Duration, Instant};

use serde_json::Value;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::oracle::{fold, tumble};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::JobState;
use weir_proto::pb::client::v1::client_client::ClientClient;

use crate::support::exactly_once::ends_exactly_once;
use crate::support::jobmanagers::{asked, leader};
use crate::support::{
    append, ends_exactly, goes_on, half_taken, has_read, read, readings, runs_after, submit, totals_script,
};

/// Rows that are appended at a time.
const ROWS: u64 = 2_000;
/// A long election timeout, so that a brief stall on a loaded machine does not depose the leader.
const STEADY: &str = "cluster.election_timeout_ms=3000";

/// Polls all JobManagers except `gone` until one leads. Returns the time elapsed since `since`.
async fn without_leader(cluster: &Cluster, gone: Option<&str>, since: Instant) -> Duration {
    let gone = gone.map(|gone| cluster.address(gone));
    let addresses: Vec<_> =
        cluster.jobmanagers().into_iter().filter(|address| Some(address) != gone.as_ref()).collect();
    let leads = async |address: &String| {
        let mut client = ClientClient::connect(format!("http://{address}")).await.ok()?;
        client.cluster_status(pb::ClusterStatusRequest {}).await.ok()
    };
    while since.elapsed() < DEADLINE {
        for address in &addresses {
            if let Ok(Some(_)) = tokio::time::timeout(Duration::from_secs(1), leads(address)).await {
                return since.elapsed();
            }
        }
    }
    panic!("nobody leads");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_death_of_each_leading_jobmanager_leaves_the_attempt_running() {
    let mut cluster = Cluster::start_group_with(3, 2, 2, &[STEADY]);
    let rows = readings(0, 4 * ROWS);
    let mut steps = rows.chunks(ROWS as usize);
    append(&cluster, "test/in", steps.next().expect("rows"));
    let job = submit(&cluster, &totals_script("300 ms"), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    for more in steps {
        let victim = leader(&cluster);
        let killed = Instant::now();
        cluster.kill(&victim);
        let without = without_leader(&cluster, Some(&victim), killed).await;
        append(&cluster, "test/in", more);
        goes_on(&cluster, &job, 1).await;
        println!(
            "kill {victim}: {} ms without a leader, taken over after {} ms",
            without.as_millis(),
            killed.elapsed().as_millis()
        );
        cluster.restart(&victim);
        let taken = asked(&cluster, &["checkpoint", &job]);
        assert_eq!(taken["state"], "COMPLETED");
    }
    ends_exactly_once(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_jobmanager_that_is_killed_and_started_again_takes_its_jobs_over() {
    let mut cluster = Cluster::start(2, 2);
    let rows = readings(0, 3 * ROWS);
    let mut steps = rows.chunks(ROWS as usize);
    append(&cluster, "test/in", steps.next().expect("rows"));
    let job = submit(&cluster, &totals_script("300 ms"), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    for more in steps {
        let killed = Instant::now();
        cluster.kill("jobmanager");
        // The job keeps running while there is no leader.
        append(&cluster, "test/in", more);
        cluster.restart("jobmanager");
        let without = without_leader(&cluster, None, killed).await;
        goes_on(&cluster, &job, 1).await;
        println!("{} ms without a leader, taken over after {} ms", without.as_millis(), killed.elapsed().as_millis());
        cluster.weir_json(&["checkpoint", &job]);
    }
    ends_exactly_once(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn job_that_ends_while_there_is_no_leader_becomes_finished() {
    let mut cluster = Cluster::start(1, 2);
    let rows = readings(0, ROWS);
    append(&cluster, "test/in", &rows);
    let bounded = "'stream' = 'test/in', 'scan.bounded.mode' = 'latest'";
    let script = totals_script("1 h").replace("'stream' = 'test/in'", bounded);
    let job = submit(&cluster, &script, &["-p", "2"]);
    job_until(&cluster, &job, "running", |detail| {
        detail.summary.as_ref().is_some_and(|job| matches!(job.state(), JobState::Running | JobState::Finished))
    })
    .await;
    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    let detail = job_in_state(&cluster, &job, JobState::Finished).await;
    assert_eq!(detail.summary.map(|job| job.attempt), Some(1));
    let written = read(&cluster, "test/out");
    let expected = tumble(&rows, "sensor", "at", "reading", 1000);
    assert_eq!((written.len(), fold(&written, "sensor")), (expected.len(), expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_manager_that_dies_with_the_leading_jobmanager_costs_one_restart() {
    // The new leader waits for the TaskManager that died for a little longer than this.
    let mut cluster = Cluster::start_group_with(3, 3, 1, &[STEADY, "heartbeat.timeout_ms=10000"]);
    let rows = readings(0, 2 * ROWS);
    let (first, rest) = rows.split_at(ROWS as usize);
    append(&cluster, "test/in", first);
    let job = submit(&cluster, &totals_script("1 h"), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    asked(&cluster, &["checkpoint", &job]);
    let detail = goes_on(&cluster, &job, 1).await;
    let lost = detail.chains[0].subtasks[0].task_manager_id.clone();
    let victim = leader(&cluster);
    cluster.kill(&victim);
    cluster.kill(&lost);
    assert_eq!(runs_after(&cluster, &job, 1).await, 2);
    // With earlier input, the surviving source could fail too, and be the first to report.
    append(&cluster, "test/in", rest);
    // The failure is either the TaskManager's loss, or the broken exchange that a survivor reported when registering.
    let failure = asked(&cluster, &["job", "show", &job])["job"]["failure"]["message"].to_string();
    assert!(failure.contains(&format!("TaskManager {lost} ")), "{failure}");
    ends_exactly(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_leader_is_deposed_and_completes_nothing_when_it_resumes() {
    // TaskManagers look for a new leader after the heartbeat timeout, and have two intervals to find one.
    let settings = [STEADY, "heartbeat.timeout_ms=10000", "heartbeat.interval_ms=3000"];
    let cluster = Cluster::start_group_with(3, 2, 1, &settings);
    let rows = readings(0, 2 * ROWS);
    let (first, rest) = rows.split_at(ROWS as usize);
    append(&cluster, "test/in", first);
    let job = submit(&cluster, &totals_script("1 h"), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    asked(&cluster, &["checkpoint", &job]);
    // A savepoint whose last acknowledgement comes only when its JobManager is frozen.
    cluster.freeze("tm-2");
    let mut savepoint = cluster.weir_in_background(&["savepoint", &job, "--request-id", "frozen"]);
    half_taken(&cluster, &job).await;
    let deposed = leader(&cluster);
    let frozen = Instant::now();
    cluster.freeze(&deposed);
    cluster.thaw("tm-2");
    let without = without_leader(&cluster, Some(&deposed), frozen).await;
    println!("freeze {deposed}: {} ms without a leader", without.as_millis());
    append(&cluster, "test/in", rest);
    goes_on(&cluster, &job, 1).await;
    // The old leader resumes with all acknowledgements and the manifest's location, but is no longer the leader.
    cluster.thaw(&deposed);
    savepoint.wait().expect("a child");
    // That savepoint has failed. A client that retries after the failure gets a new one.
    let ask = ["--json", "savepoint", &job, "--request-id", "frozen"];
    let mut again = cluster.weir(&ask);
    while again.code == 17 && frozen.elapsed() < DEADLINE {
        again = cluster.weir(&ask);
    }
    assert_eq!(again.code, 0, "{}", again.stderr);
    let again: Value = serde_json::from_str(&again.stdout).expect("JSON");
    let listed = asked(&cluster, &["snapshots", "list", "--savepoints"]);
    let entries = listed.as_array().expect("a list").iter();
    let mut states: Vec<_> = entries.map(|entry| (entry["id"] == again["id"], entry["state"].as_str())).collect();
    states.sort_unstable();
    assert_eq!(states, [(false, Some("FAILED")), (true, Some("COMPLETED"))]);
    goes_on(&cluster, &job, 1).await;
    ends_exactly_once(&cluster, &job, &rows).await;
}
