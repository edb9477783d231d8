//! Repeatedly kills one of three JobManagers while clients submit jobs, take savepoints and change quotas. Readers with
//! committed isolation must see each row exactly once, no acknowledged operation may be lost or duplicated, and nothing
//! may leak.

use serde_json::Value;
use weir_integration_tests::api::Api;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::random::Random;
use weir_proto::pb::client::v1::{JobState, SubmitRequest};

use crate::support::exactly_once::{each_once, exact_script, expected, nothing_undecided};
use crate::support::jobmanagers::{asked, is_whole, leader};
use crate::support::usage::stable_usage;
use crate::support::{append, drain, goes_on, has_read, read, readings, submit};

/// How often a JobManager is killed.
const ROUNDS: u64 = 5;
/// The number of initial rows, and of rows added by each round.
const ROWS: u64 = 1_000;
const SEED: u64 = 4;

/// A bounded job that processes the current input into its own stream.
struct Bounded {
    job: String,
    stream: String,
    rows: usize,
}

impl Bounded {
    /// Submits the job to the leader exactly once, even if JobManagers die meanwhile.
    async fn submit(api: &mut Api, round: u64, rows: usize) -> Self {
        let stream = format!("test/out-{round}");
        let sql = exact_script("1 h")
            .replace("'stream' = 'test/in'", "'stream' = 'test/in', 'scan.bounded.mode' = 'latest'")
            .replace("'test/out'", &format!("'{stream}'"));
        let options = [("parallelism.default".to_owned(), "1".to_owned())].into();
        let request = SubmitRequest { request_id: format!("bounded-{round}"), sql, options, ..Default::default() };
        let submitted = api.ask(DEADLINE, |mut leader| {
            let request = request.clone();
            async move { leader.submit(request).await }
        });
        Self { job: submitted.await.expect("a job").job_id, stream, rows }
    }

    async fn ends_exactly(&self, cluster: &Cluster, rows: &[Value]) {
        job_in_state(cluster, &self.job, JobState::Finished).await;
        assert_eq!(each_once(&read(cluster, &self.stream)), expected(&rows[..self.rows]), "{}", self.stream);
        nothing_undecided(cluster, &self.stream);
    }
}

/// Checks that the committed output is a subset of the expected output, without duplicates.
fn check(cluster: &Cluster, rows: &[Value]) {
    let expected = expected(rows);
    for (window, totals) in each_once(&read(cluster, "test/out")) {
        assert_eq!(expected.get(&window), Some(&totals), "{window:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_jobmanager_kills_cause_no_loss_duplicates_or_leaks() {
    let mut cluster = Cluster::start_group_with(3, 2, 4, &["snapshots.writers_timeout_ms=500"]);
    let mut random = Random::new(SEED);
    let mut api = Api::new(&cluster.jobmanagers());
    let mut rows = readings(0, ROWS);
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, &exact_script("200 ms"), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    let mut bounded = Vec::new();
    let mut savepoints = Vec::new();
    for round in 1..=ROUNDS {
        // Kill the leader in every other round, while a savepoint is in flight.
        let victim = if round % 2 == 1 { leader(&cluster) } else { format!("jobmanager-{}", 1 + random.below(3)) };
        let mut under_way = cluster.weir_in_background(&["savepoint", &job]);
        cluster.kill(&victim);
        bounded.push(Bounded::submit(&mut api, round, rows.len()).await);
        let limit = (100 + round).to_string();
        asked(&cluster, &["quota", "set", "cluster", "--savepoints", &limit]);
        savepoints.push(asked(&cluster, &["savepoint", &job])["id"].clone());
        let more = readings(rows.len() as u64, ROWS);
        append(&cluster, "test/in", &more);
        rows.extend(more);
        under_way.wait().expect("a child");
        cluster.restart(&victim);
        is_whole(&cluster);
        let quotas = asked(&cluster, &["quota", "show", "cluster"]).to_string();
        assert!(quotas.contains(&limit), "{quotas}");
        check(&cluster, &rows);
    }
    for bounded in &bounded {
        bounded.ends_exactly(&cluster, &rows).await;
    }
    let jobs = asked(&cluster, &["list", "--all"]);
    assert_eq!(jobs.as_array().expect("a list").len(), 1 + bounded.len(), "{jobs:#}");
    goes_on(&cluster, &job, 1).await;
    has_read(&cluster, &job, rows.len() as u64).await;
    drain(&cluster, &job).await;
    assert_eq!(each_once(&read(&cluster, "test/out")), expected(&rows));
    nothing_undecided(&cluster, "test/out");
    let listed = asked(&cluster, &["snapshots", "list", "--savepoints"]);
    for promised in &savepoints {
        let found: Vec<&Value> =
            listed.as_array().expect("a list").iter().filter(|entry| entry["id"] == *promised).collect();
        assert!(found.len() == 1 && found[0]["state"] == "COMPLETED", "{promised} in {listed:#}");
    }
    stable_usage(&cluster).await;
}
