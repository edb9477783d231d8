//! Tests that results stay exact and nothing leaks when processes are killed at random, frozen or shut down gracefully.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{checkpoint_after, job_in_state, job_until};
use weir_integration_tests::polling::Polling;
use weir_integration_tests::random::Random;
use weir_proto::pb::client::v1::{JobDetail, JobState};
use weir_service::shutdown::GRACE_PERIOD;
use weir_store_client::StoreClient;
use weir_types::group::GroupCheckpointState;

use crate::support::leftovers::{ends_exactly_and_leaves_nothing, leaves_nothing};
use crate::support::usage::listed_as;
use crate::support::{append, goes_on, half_taken, has_read, readings, runs_after, submit, totals_script};

/// Kills per run of the random test.
const KILLS: u64 = 6;
/// Rows appended before each kill.
const ROWS_PER_STEP: u64 = 3_000;

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as u64
}

fn is_running(detail: &JobDetail) -> bool {
    detail.summary.as_ref().is_some_and(|job| job.state() == JobState::Running)
}

fn attempt(detail: &JobDetail) -> u32 {
    detail.summary.as_ref().map_or(0, |job| job.attempt)
}

/// Kills random processes at random moments, several within one job's life, sometimes while it still recovers.
async fn survives_kills(seed: u64) {
    println!("seed {seed}");
    let mut random = Random::new(seed);
    let mut cluster = Cluster::start(3, 2);
    let rows = readings(0, ROWS_PER_STEP * (KILLS + 1));
    let (first, mut rest) = rows.split_at(ROWS_PER_STEP as usize);
    append(&cluster, "test/in", first);
    let job = submit(&cluster, &totals_script("100 ms"), &["-p", "2"]);
    for _ in 0..KILLS {
        let (next, after) = rest.split_at(ROWS_PER_STEP as usize);
        rest = after;
        append(&cluster, "test/in", next);
        let since = now_ms();
        let moment = random.below(4);
        let seen = match moment {
            0 => None,
            1 => Some(job_in_state(&cluster, &job, JobState::Running).await),
            2 => Some(checkpoint_after(&cluster, &job, since).await),
            _ => {
                let in_flight = |detail: &JobDetail| {
                    is_running(detail) && detail.recent_snapshots.iter().any(|s| s.triggered_at_ms > since)
                };
                Some(job_until(&cluster, &job, "a checkpoint triggered", in_flight).await)
            }
        };
        let victim = ["tm-1", "tm-2", "tm-3", "jobmanager", "store"][random.below(5) as usize];
        let killed = Instant::now();
        cluster.kill(victim);
        cluster.restart(victim);
        if let Some(before) = seen.filter(|_| random.below(2) == 0) {
            // Killing the store, the JobManager or an idle TaskManager does not restart the job.
            let ran_there =
                before.chains.iter().flat_map(|chain| &chain.subtasks).any(|task| task.task_manager_id == victim);
            if ran_there {
                runs_after(&cluster, &job, attempt(&before)).await;
            }
            let running_ms = killed.elapsed().as_millis();
            checkpoint_after(&cluster, &job, now_ms()).await;
            let checkpoint_ms = killed.elapsed().as_millis();
            println!("kill {victim}: running after {running_ms} ms, next checkpoint after {checkpoint_ms} ms");
        } else {
            println!("kill {victim} at moment {moment}");
        }
    }
    append(&cluster, "test/in", rest);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_at_random_moments_leave_the_result_exact() {
    let seed = std::env::var("WEIR_CHAOS_SEED").ok().map(|seed| seed.parse().expect("a number"));
    survives_kills(seed.unwrap_or(1)).await;
}

/// Starts three TaskManagers and a job on tm-1 and tm-2; tm-3 is spare. The job has read the first half of the returned
/// rows, and the second half is not appended yet.
async fn half_way() -> (Cluster, String, Vec<Value>) {
    half_way_with(&[]).await
}

/// Like `half_way`, with `KEY=VALUE` settings for the JobManager.
async fn half_way_with(settings: &[&str]) -> (Cluster, String, Vec<Value>) {
    let cluster = Cluster::start_with(3, 1, settings);
    let rows = readings(0, 8_000);
    append(&cluster, "test/in", &rows[..4_000]);
    // No periodic checkpoints: one in flight would hold up the snapshots that tests start.
    let job = submit(&cluster, &totals_script("1 h"), &["-p", "2"]);
    has_read(&cluster, &job, 4_000).await;
    cluster.weir_json(&["checkpoint", &job]);
    (cluster, job, rows)
}

/// Freezes one of the job's TaskManagers and starts a savepoint, which cannot complete. Returns the TaskManager's name
/// and the client process.
async fn savepoint_in_flight(cluster: &Cluster, job: &str) -> (String, std::process::Child) {
    let detail = job_in_state(cluster, job, JobState::Running).await;
    let victim = detail.chains[0].subtasks[0].task_manager_id.clone();
    cluster.freeze(&victim);
    let savepoint = cluster.weir_in_background(&["savepoint", job]);
    half_taken(cluster, job).await;
    (victim, savepoint)
}

fn savepoints(cluster: &Cluster) -> Vec<(String, Option<String>)> {
    let listed = cluster.weir_json(&["snapshots", "list", "--savepoints"]);
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let listed = listed.as_array().expect("a list").iter();
    listed.map(|entry| (text(&entry["state"]).expect("a state"), text(&entry["failure"]["code"]))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_manager_killed_during_a_savepoint_fails_it_and_the_job_goes_on() {
    let (mut cluster, job, rows) = half_way().await;
    let (victim, mut savepoint) = savepoint_in_flight(&cluster, &job).await;
    cluster.kill(&victim);
    let code = savepoint.wait().expect("a child of this process").code();
    assert_eq!(code, Some(17), "the savepoint fails as its TaskManager did: UNAVAILABLE");
    append(&cluster, "test/in", &rows[4_000..]);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jobmanager_killed_during_a_savepoint_aborts_it_and_leaves_nothing_outstanding() {
    let (mut cluster, job, rows) = half_way().await;
    let (victim, mut savepoint) = savepoint_in_flight(&cluster, &job).await;
    let before = attempt(&job_in_state(&cluster, &job, JobState::Running).await);
    cluster.kill("jobmanager");
    // Kill the client, which would otherwise retry with the next JobManager.
    savepoint.kill().expect("a child of this process");
    savepoint.wait().expect("a child of this process");
    cluster.restart("jobmanager");
    cluster.thaw(&victim);
    goes_on(&cluster, &job, before).await;
    // The new leader aborts the savepoint while the job keeps running.
    listed_as(&cluster, "FAILED").await;
    let listed = savepoints(&cluster);
    assert_eq!(listed, [("FAILED".to_owned(), Some("UNAVAILABLE".to_owned()))]);
    let store = StoreClient::connect(&cluster.address("store")).expect("an address");
    let polling = Polling::start();
    loop {
        let groups = store.list_groups(None).await.expect("groups");
        let outstanding = groups.iter().flat_map(|group| &group.checkpoints).filter(|checkpoint| {
            checkpoint.state == GroupCheckpointState::Outstanding && checkpoint.id.as_str().starts_with("sp-")
        });
        if outstanding.count() == 0 {
            break;
        }
        assert!(polling.retry_async().await, "a group checkpoint is outstanding: {groups:?}");
    }
    append(&cluster, "test/in", &rows[4_000..]);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_killed_during_a_savepoint_comes_back_and_the_savepoint_completes() {
    let (mut cluster, job, rows) = half_way().await;
    let (victim, mut savepoint) = savepoint_in_flight(&cluster, &job).await;
    cluster.kill("store");
    cluster.restart("store");
    cluster.thaw(&victim);
    assert!(savepoint.wait().expect("a child of this process").success());
    assert_eq!(savepoints(&cluster), [("COMPLETED".to_owned(), None)]);
    append(&cluster, "test/in", &rows[4_000..]);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_ends_while_the_store_is_down_leaves_nothing_in_it() {
    let (mut cluster, job, _) = half_way().await;
    cluster.kill("store");
    cluster.weir_json(&["cancel", &job]);
    job_in_state(&cluster, &job, JobState::Cancelled).await;
    cluster.restart("store");
    leaves_nothing(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_task_manager_is_replaced_and_fenced_when_it_resumes() {
    let (cluster, job, rows) = half_way_with(&["heartbeat.timeout_ms=5000"]).await;
    let detail = job_in_state(&cluster, &job, JobState::Running).await;
    let victim = detail.chains[0].subtasks[0].task_manager_id.clone();
    cluster.freeze(&victim);
    runs_after(&cluster, &job, attempt(&detail)).await;
    cluster.thaw(&victim);
    append(&cluster, "test/in", &rows[4_000..]);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}

/// Sends SIGTERM and checks that the process exits cleanly, well within the grace period.
fn ends_in_order(cluster: &mut Cluster, name: &str) {
    let asked = Instant::now();
    assert_eq!(cluster.terminate(name), Some(0), "{name}");
    assert!(asked.elapsed() < GRACE_PERIOD / 2, "{name} took {:?} to end", asked.elapsed());
    println!("{name} ended in {:?}", asked.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_role_ends_in_order_on_sigterm_and_the_job_survives() {
    let (mut cluster, job, rows) = half_way().await;
    let detail = job_in_state(&cluster, &job, JobState::Running).await;
    let victim = detail.chains[0].subtasks[0].task_manager_id.clone();
    ends_in_order(&mut cluster, &victim);
    let before = runs_after(&cluster, &job, attempt(&detail)).await;
    ends_in_order(&mut cluster, "jobmanager");
    cluster.restart("jobmanager");
    goes_on(&cluster, &job, before).await;
    ends_in_order(&mut cluster, "store");
    cluster.restart("store");
    append(&cluster, "test/in", &rows[4_000..]);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_cluster_is_stopped_and_started_and_its_job_goes_on() {
    let (mut cluster, job, rows) = half_way().await;
    for name in ["jobmanager", "tm-1", "tm-2", "tm-3", "store"] {
        ends_in_order(&mut cluster, name);
    }
    for name in ["tm-1", "tm-2", "tm-3", "jobmanager", "store"] {
        cluster.restart(name);
    }
    append(&cluster, "test/in", &rows[4_000..]);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}
