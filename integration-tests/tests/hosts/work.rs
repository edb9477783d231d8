//! Runs the jobs of the chaos test and checks that they make progress while hosts fail.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use weir_integration_tests::client::Client;
use weir_integration_tests::hosts::Hosts;
use weir_proto::pb::client::v1 as pb;
use weir_store_client::StoreClient;
use weir_types::splits::parse_partition;
use weir_types::store::Isolation;
use weir_types::stream::StreamCut;

use crate::feed::{self, Feed};
use crate::workloads::{ALL, HEAVY, Workload};

/// The time limit for all jobs of a healed cluster to resume and checkpoint all of their input. This normally takes
/// seconds, but the machine may be shared.
pub(crate) const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// The retry interval for a job that cannot take a checkpoint yet.
const ASK_INTERVAL: Duration = Duration::from_millis(50);

/// The running jobs and their input.
pub(crate) struct Work {
    pub(crate) feed: Feed,
    /// Each workload with its job id.
    pub(crate) jobs: Vec<(&'static Workload, String)>,
    /// The number of calls to `goes_on`, which makes request ids unique.
    waits: u64,
}

impl Work {
    /// Starts the input, submits the jobs, and waits until each has read some rows. Only a long run includes the heavy
    /// jobs.
    pub(crate) async fn start(hosts: &mut Hosts, is_long: bool) -> Self {
        let feed = Feed::start(hosts).await;
        feed::appended(&store(hosts).await, 1).await;
        let mut jobs = Vec::new();
        for workload in ALL.iter().chain(if is_long { HEAVY } else { &[] }) {
            let script = hosts.write(&format!("{}.sql", workload.name), &workload.script());
            let submitted = hosts.weir_json(&["run", "-d", "-p", "2", &script]).await;
            jobs.push((workload, submitted["id"].as_str().expect("a job id").to_owned()));
        }
        let mut work = Self { feed, jobs, waits: 0 };
        work.goes_on(hosts).await;
        work
    }

    /// Waits until the producer and all jobs have processed the input written so far. Returns the time taken.
    pub(crate) async fn goes_on(&mut self, hosts: &Hosts) -> Duration {
        let begun = Instant::now();
        self.waits += 1;
        let store = store(hosts).await;
        feed::appended(&store, self.feed.written()).await;
        let input = store.describe_stream(&feed::STREAM.parse().expect("a name")).await.expect("a store");
        let ends = input.readable_ends(Isolation::Committed);
        let mut waiting = JoinSet::new();
        for (number, (workload, job)) in (0..).zip(&self.jobs) {
            // Request ids must be unique.
            let name = format!("wait-{}-{}", self.waits, workload.name);
            let client = Client::of(hosts.api(), &name, number);
            waiting.spawn(covers(client, job.clone(), ends.clone()));
        }
        while let Some(covered) = waiting.join_next().await {
            covered.expect("no failure");
        }
        begun.elapsed()
    }
}

/// A client of the store.
pub(crate) async fn store(hosts: &Hosts) -> StoreClient {
    StoreClient::connect_as(&hosts.store_address().await, hosts.credentials()).expect("an address")
}

/// Waits until a checkpoint of the job covers all of its input up to `ends`.
async fn covers(mut client: Client, job: String, ends: StreamCut) {
    let deadline = Instant::now() + RECOVERY_MAX;
    let is_behind = |cut: &pb::SourceCut| {
        // A generator's split has no end to reach.
        let end = parse_partition(&cut.split).ok().and_then(|partition| ends.get(partition));
        end.is_some_and(|end| cut.offset < end.0)
    };
    loop {
        // The checkpoint fails while the job is restarting.
        let taken = client.checkpoint(&job).await;
        if taken.as_ref().is_ok_and(|taken| !taken.sources.is_empty() && !taken.sources.iter().any(is_behind)) {
            return;
        }
        assert!(Instant::now() < deadline, "job {job} does not go on to {ends:?}: {taken:?}");
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}
