//! Tests a Kafka-to-Kafka job while hosts are killed or frozen during transactions and a broker is killed.

use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::net::TcpListener;
use weir_integration_tests::client::Client;
use weir_integration_tests::hosts::{Hosts, unavailable};
use weir_integration_tests::kafka::Topics;
use weir_integration_tests::oracle::{fold, tumble};
use weir_integration_tests::proxy::Proxy;
use weir_integration_tests::workload::readings;
use weir_testkit::kafka::{Kafka, Listener, Options};

use crate::SETTINGS;
use crate::faults::leader;
use crate::work::RECOVERY_MAX;

/// Rows that each step adds: ten seconds of event time.
const ROWS: u64 = 1_000;
/// The polling interval.
const ASK_INTERVAL: Duration = Duration::from_millis(50);

/// The job under test and all of its input.
struct Totals {
    topics: Topics,
    client: Client,
    job: String,
    rows: Vec<Value>,
}

impl Totals {
    /// Appends rows, and waits until the job has written output to an open transaction. No periodic checkpoint commits
    /// it.
    async fn is_in_a_transaction(&mut self) {
        let more = readings(self.rows.len() as u64, ROWS);
        self.topics.append("in", None, &more).await;
        self.rows.extend(more);
        self.topics.something_undecided().await;
    }

    /// Waits until a checkpoint covers all rows.
    async fn goes_on(&mut self) {
        let covers = async || {
            let taken = self.client.checkpoint(&self.job).await;
            taken.is_ok_and(|taken| taken.sources.iter().map(|cut| cut.offset).sum::<u64>() == self.rows.len() as u64)
        };
        until("a checkpoint covers all rows", covers).await;
    }

    /// Returns a TaskManager that runs one of the job's subtasks.
    async fn task_manager(&self, hosts: &Hosts) -> String {
        let shown = hosts.weir_json(&["job", "show", &self.job]).await;
        shown["chains"][0]["subtasks"][0]["task_manager"].as_str().expect("a name").to_owned()
    }
}

async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + RECOVERY_MAX;
    while !is_so().await {
        assert!(Instant::now() < deadline, "it does not happen that {what}");
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

/// Starts Kafka on this machine's loopback interface, and a proxy through which the hosts reach it.
async fn kafka_for(hosts: &Hosts) -> Option<(Topics, Proxy)> {
    let listener = TcpListener::bind((hosts.gateway().await, 0)).await.expect("a free port");
    let brokers = listener.local_addr().expect("a listener").to_string();
    let advertised = &*format!("PLAINTEXT://{brokers}").leak();
    let kafka =
        Kafka::start(Options { settings: vec![("advertised.listeners", advertised)].leak(), ..Options::default() })?;
    let proxy = Proxy::between(listener, kafka.bootstrap(Listener::Plaintext));
    Some((Topics { brokers, ..Topics::of(kafka, &[("in", 4), ("out", 2)]).await }, proxy))
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_from_kafka_are_in_kafka_once_whichever_host_is_lost_in_a_transaction() {
    if unavailable().await.is_some() {
        return;
    }
    let hosts = Hosts::start(3, 2, 2, SETTINGS).await;
    let Some((topics, _proxy)) = kafka_for(&hosts).await else { return };
    let script = hosts.write("kafka.sql", &topics.totals_script("10 min"));
    let job = hosts.weir_json(&["run", "-d", "-p", "2", &script]).await["id"].as_str().expect("an id").to_owned();
    let mut totals = Totals { topics, client: Client::of(hosts.api(), "kafka", 1), job, rows: Vec::new() };

    totals.is_in_a_transaction().await;
    let killed = totals.task_manager(&hosts).await;
    hosts.kill(&killed).await;
    totals.goes_on().await;
    hosts.restart(&killed).await;

    totals.is_in_a_transaction().await;
    let killed = leader(&hosts).await.expect("a leader");
    hosts.kill(&killed).await;
    totals.goes_on().await;

    // A frozen TaskManager resumes with rows to add to a transaction that has since been aborted.
    totals.is_in_a_transaction().await;
    let zombie = totals.task_manager(&hosts).await;
    hosts.freeze(&zombie).await;
    let is_given_up = async || totals.client.task_managers().await.is_ok_and(|known| !known.contains(&zombie));
    until("the frozen TaskManager is given up", is_given_up).await;
    totals.goes_on().await;
    totals.is_in_a_transaction().await;
    hosts.thaw(&zombie).await;

    totals.topics.kafka.kill(1);
    totals.topics.kafka.restart(1);
    totals.is_in_a_transaction().await;
    totals.goes_on().await;

    let is_stopped = async || hosts.weir(&["stop", "--drain", &totals.job]).await.code == 0;
    until("the job is stopped", is_stopped).await;
    totals.topics.nothing_undecided().await;
    let written = totals.topics.read("out").await;
    let expected = tumble(&totals.rows, "sensor", "at", "reading", 1000);
    assert_eq!(written.len(), expected.len(), "each window once");
    assert_eq!(fold(&written, "sensor"), expected);
}
