//! Repeatedly kills or stops one of three JobManagers while clients submit jobs, take, label and delete savepoints, and
//! change quotas. No acknowledged operation may be lost or duplicated, nothing may leak, and the jobs' output must be
//! exact.
//!
//! `WEIR_CHAOS_SEED` selects the random sequence, and `WEIR_CHAOS_SECONDS` sets the duration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;
use weir_integration_tests::client::Client;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::oracle::{fold, tumble};
use weir_integration_tests::polling::Polling;
use weir_integration_tests::random::Random;
use weir_proto::pb::client::v1::JobState;

use super::group_clients::{Savepoints, keep_savepoints, run_jobs, set_quotas};
use crate::support::jobmanagers::all_follow;
use crate::support::jobmanagers::asked;
use crate::support::leftovers::ends_exactly_and_leaves_nothing;
use crate::support::usage::stable_usage;
use crate::support::{append, read, readings, submit, totals_script};

/// How long JobManagers are killed, unless the environment says otherwise.
const SECONDS: u64 = 10;
/// Rows appended before each JobManager is killed.
const ROWS_PER_LOSS: u64 = 500;
/// Rows of the jobs that clients submit.
const SMALL_ROWS: u64 = 400;
/// The tolerated lag of members while commands are in flight.
const LAG_MAX: u64 = 50;

fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("a number"))
}

/// Returns a bounded job over the current contents of `test/small`.
fn small_script(name: &str) -> String {
    let bounded = "'stream' = 'test/small', 'scan.bounded.mode' = 'latest'";
    totals_script("1 s").replace("'stream' = 'test/in'", bounded).replace("test/out", &format!("test/{name}"))
}

/// The running client tasks.
struct Clients {
    savepoints: Vec<JoinHandle<Savepoints>>,
    quotas: Vec<JoinHandle<BTreeMap<String, u64>>>,
    jobs: JoinHandle<BTreeMap<String, String>>,
}

impl Clients {
    fn start(cluster: &Cluster, job: &str, seed: u64, until: Instant) -> Self {
        let client = |name: &str, number: u64| Client::new(cluster, name, seed.wrapping_mul(31) + number, until);
        let savepoints =
            [("ann", 1), ("bob", 2)].map(|(name, number)| keep_savepoints(client(name, number), job.to_owned()));
        let quotas = [("cyd", 3), ("dan", 4)].map(|(name, number)| set_quotas(client(name, number)));
        Self {
            savepoints: savepoints.into_iter().map(tokio::spawn).collect(),
            quotas: quotas.into_iter().map(tokio::spawn).collect(),
            jobs: tokio::spawn(run_jobs(client("eve", 5), small_script)),
        }
    }
}

/// Kills or terminates JobManagers one at a time. Returns all rows appended meanwhile.
fn lose_jobmanagers(cluster: &mut Cluster, random: &mut Random, until: Instant) -> Vec<Value> {
    let mut rows = Vec::new();
    while Instant::now() < until {
        let more = readings(rows.len() as u64, ROWS_PER_LOSS);
        append(cluster, "test/in", &more);
        rows.extend(more);
        let victim = format!("jobmanager-{}", 1 + random.below(3));
        let gently = random.below(4) == 0;
        println!("{} {victim}", if gently { "end" } else { "kill" });
        match gently {
            true => assert_eq!(cluster.terminate(&victim), Some(0), "{victim}"),
            false => cluster.kill(&victim),
        }
        // Vary the downtime, so that the member only sometimes misses log entries.
        std::thread::sleep(Duration::from_millis(random.below(600)));
        cluster.restart(&victim);
        all_follow(cluster, 3, LAG_MAX);
    }
    rows
}

fn ids(listed: &Value) -> Vec<String> {
    let listed = listed.as_array().expect("a list").iter();
    listed.map(|entry| entry["id"].as_str().expect("an id").to_owned()).collect()
}

/// Checks the catalogue against acknowledged operations: each savepoint exists once with its label or stays deleted,
/// and no others exist.
async fn savepoints_are_as_promised(cluster: &Cluster, job: &str, promised: &[Savepoints]) {
    let complete = asked(cluster, &["snapshots", "list", "--savepoints", "--state", "completed"]);
    let mut listed = ids(&complete);
    listed.sort();
    let kept: BTreeMap<&String, &Option<String>> = promised.iter().flat_map(|promised| &promised.kept).collect();
    assert!(listed.iter().eq(kept.keys().copied()), "listed: {listed:#?}, promised: {promised:#?}");
    for entry in complete.as_array().expect("a list") {
        let label = entry["labels"]["value"].as_str().map(str::to_owned);
        assert_eq!(&label, kept[&entry["id"].as_str().expect("an id").to_owned()], "{entry:#}");
    }
    let mut removed = ids(&asked(cluster, &["snapshots", "list", "--deleted"]));
    removed.retain(|id| id.starts_with("sp-"));
    removed.sort();
    let deleted: BTreeSet<&String> = promised.iter().flat_map(|promised| &promised.deleted).collect();
    assert!(removed.iter().eq(deleted), "deleted: {removed:#?}, promised: {promised:#?}");

    // A repeated request gets the same response, unless it had failed and can now succeed.
    let mut again = Client::new(cluster, "again", 1, Instant::now());
    for (request, answer) in promised.iter().flat_map(|promised| &promised.requests) {
        let answered = again.savepoint(job, request).await;
        match answer {
            Ok(id) if deleted_by_anybody(promised, id) => {}
            Ok(id) => assert_eq!(&answered.expect("a savepoint").id, id, "{request}"),
            Err(code) => {
                assert!(
                    answered.as_ref().map_or_else(|error| error.code == *code, |taken| taken.state == "COMPLETED"),
                    "{request}: {answered:?}"
                )
            }
        }
    }
}

fn deleted_by_anybody(promised: &[Savepoints], id: &str) -> bool {
    promised.iter().any(|promised| promised.deleted.contains(id))
}

/// Checks that exactly the accepted jobs exist, once each, and that their output equals the batch result.
fn jobs_are_as_promised(cluster: &Cluster, job: &str, promised: &BTreeMap<String, String>, rows: &[Value]) {
    let mut listed = ids(&asked(cluster, &["list", "--all"]));
    listed.sort();
    let accepted: BTreeSet<&str> = promised.values().map(String::as_str).chain([job]).collect();
    assert!(listed.iter().eq(accepted), "{listed:#?}, promised: {promised:#?} and {job}");
    let expected = tumble(rows, "sensor", "at", "reading", 1000);
    for name in promised.keys() {
        assert_eq!(fold(&read(cluster, &format!("test/{name}")), "sensor"), expected, "{name}");
    }
}

/// Waits until garbage collection finds nothing.
async fn there_is_no_garbage(cluster: &Cluster) {
    let polling = Polling::start();
    loop {
        let garbage = asked(cluster, &["snapshots", "gc", "--dry-run", "--older-than", "0s"]);
        if garbage == json!([]) {
            return;
        }
        assert!(polling.retry_async().await, "{garbage:#}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_operations_survive_the_loss_of_any_jobmanager() {
    let seed = from_environment("WEIR_CHAOS_SEED").unwrap_or(1);
    println!("seed {seed}");
    let duration = Duration::from_secs(from_environment("WEIR_CHAOS_SECONDS").unwrap_or(SECONDS));
    let mut cluster = Cluster::start_group_with(3, 2, 2, &["snapshots.writers_timeout_ms=500"]);
    let small = readings(0, SMALL_ROWS);
    append(&cluster, "test/small", &small);
    append(&cluster, "test/in", &[]);
    let job = submit(&cluster, &totals_script("1 s"), &["-p", "2"]);
    job_in_state(&cluster, &job, JobState::Running).await;

    let until = Instant::now() + duration;
    let clients = Clients::start(&cluster, &job, seed, until);
    let mut random = Random::new(seed);
    let (mut cluster, rows) = tokio::task::spawn_blocking(move || {
        let rows = lose_jobmanagers(&mut cluster, &mut random, until);
        (cluster, rows)
    })
    .await
    .expect("no failure");
    let mut savepoints = Vec::new();
    for client in clients.savepoints {
        savepoints.push(client.await.expect("no failure"));
    }
    let mut quotas = BTreeMap::new();
    for client in clients.quotas {
        quotas.extend(client.await.expect("no failure"));
    }
    let jobs = clients.jobs.await.expect("no failure");
    println!(
        "{} savepoints, {} levels, {} jobs",
        savepoints.iter().map(|it| it.requests.len()).sum::<usize>(),
        quotas.len(),
        jobs.len()
    );

    // Restart all members to check that the state is durable.
    for number in 1..=3 {
        cluster.kill(&format!("jobmanager-{number}"));
    }
    for number in 1..=3 {
        cluster.restart(&format!("jobmanager-{number}"));
    }
    jobs_are_as_promised(&cluster, &job, &jobs, &small);
    savepoints_are_as_promised(&cluster, &job, &savepoints).await;
    for (level, limit) in &quotas {
        let shown = asked(&cluster, &["quota", "show", level]);
        assert_eq!(shown["dimensions"]["savepoints"]["limit"], json!(limit), "{level}: {shown:#}");
    }
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
    stable_usage(&cluster).await;
    there_is_no_garbage(&cluster).await;
}
