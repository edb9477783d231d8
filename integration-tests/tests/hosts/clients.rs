//! Concurrent clients that submit, list, savepoint, restore, rescale, delete and change quotas throughout the chaos
//! test. Their operations are recorded and later checked for linearizability.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use weir_integration_tests::client::Client;
use weir_integration_tests::hosts::Hosts;
use weir_integration_tests::linearizability::{Entry, Operation, Recorder, Value, check};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::JobState;
use weir_types::{Code, Error, Result};

use crate::work::RECOVERY_MAX;
use crate::workloads::INPUT;

/// The maximum pause between a client's requests. Several clients share two processors with the cluster.
const PAUSE_MS: u64 = 1_500;
/// The number of pauses between two rescales.
const RESCALE_PAUSES: usize = 12;
/// The maximum number of savepoints kept at a time.
const SAVEPOINTS_MAX: usize = 6;
/// The interval for polling a job's state.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A job that keeps state and writes nothing, so that it can be restored at any time.
const KEPT: &str = "
    CREATE TABLE nowhere (sensor STRING, n BIGINT, total BIGINT) WITH ('connector' = 'blackhole');
    INSERT INTO nowhere SELECT sensor, COUNT(*), SUM(reading) FROM readings GROUP BY sensor;";
/// A bounded job.
const NEXMARK: &str = include_str!("../../../crates/sql/tests/it/nexmark.sql");
const SMALL: &str = "
    CREATE TABLE nowhere (auction BIGINT) WITH ('connector' = 'blackhole');
    INSERT INTO nowhere SELECT auction FROM bid;";

/// The script of the job that can be restored at any time.
pub(crate) fn kept_script() -> String {
    format!("{INPUT}{KEPT}")
}

/// The running clients.
pub(crate) struct Clients {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
    history: Recorder,
}

/// The state that all clients share.
#[derive(Clone)]
struct Shared {
    stop: Arc<AtomicBool>,
    history: Recorder,
    /// The names of the savepoints that may exist.
    savepoints: Arc<Mutex<Vec<String>>>,
}

/// The size of the checked histories.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decisions {
    pub(crate) operations: usize,
    pub(crate) keys: usize,
}

impl Clients {
    /// Starts the clients. They may rescale `jobs`.
    pub(crate) async fn start(hosts: &Hosts, seed: u64, jobs: Vec<String>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let history = Recorder::default();
        let shared = Shared { stop: Arc::clone(&stop), history: history.clone(), savepoints: Arc::default() };
        let client = |name: &str, number: u64| Client::of(hosts.api(), name, seed.wrapping_mul(31) + number);
        let script = kept_script();
        let mut first = client("ann", 1);
        let kept = first.submit("kept", &script, "kept").await.expect("a job");
        runs(&mut first, &kept).await;
        let mut tasks = JoinSet::new();
        tasks.spawn(keep_savepoints(first, kept.clone(), shared.clone()));
        tasks.spawn(keep_savepoints(client("bob", 2), kept, shared.clone()));
        tasks.spawn(set_limits(client("cyd", 3), shared.clone()));
        tasks.spawn(set_limits(client("dan", 4), shared.clone()));
        tasks.spawn(submit(client("eve", 5), client("fay", 6), shared.clone()));
        tasks.spawn(restore(client("gil", 7), script, shared.clone()));
        tasks.spawn(rescale(client("hal", 8), jobs, shared));
        Self { stop, tasks, history }
    }

    /// Panics if a client has failed.
    pub(crate) fn are_content(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            ended.expect("no failure");
        }
    }

    /// Stops the clients, and checks that their history is linearizable.
    pub(crate) async fn end(mut self) -> Decisions {
        self.stop.store(true, Ordering::SeqCst);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no failure");
        }
        let entries = self.history.entries();
        check(&entries).unwrap_or_else(|violation| panic!("{violation}"));
        check(&with_a_lie(entries.clone())).expect_err("one wrong answer is noticed");
        let keys: std::collections::BTreeSet<&str> = entries.iter().map(|entry| entry.key.as_str()).collect();
        Decisions { operations: entries.len(), keys: keys.len() }
    }
}

/// Corrupts a history so that one read returns a value that was never written.
fn with_a_lie(mut entries: Vec<Entry>) -> Vec<Entry> {
    let read = entries.iter_mut().rev().find(|entry| matches!(entry.operation, Operation::Read(Some(_))));
    read.expect("something was read").operation = Operation::Read(Some("a lie".to_owned()));
    entries
}

impl Shared {
    /// Pauses for a random time, and returns whether the client should continue.
    async fn goes_on(&self, client: &mut Client) -> bool {
        tokio::time::sleep(Duration::from_millis(client.random.below(PAUSE_MS))).await;
        !self.stop.load(Ordering::SeqCst)
    }

    /// Records the result of a write. An error that is not in `refusals` leaves the outcome unknown, because an
    /// abandoned try may have succeeded before the target was deleted.
    fn wrote<T>(
        &self,
        client: &Client,
        (key, value): (&str, Value),
        called: Instant,
        answer: &Result<T>,
        refusals: &[Code],
    ) {
        if !answer.as_ref().is_err_and(|error| refusals.contains(&error.code)) {
            self.history.record(client.name(), key, Operation::Write(value), called, answer.is_ok());
        }
    }

    fn read(&self, client: &Client, key: &str, value: Value, called: Instant) {
        self.history.record(client.name(), key, Operation::Read(value), called, true);
    }

    fn savepoint(&self, client: &mut Client) -> Option<String> {
        let savepoints = self.savepoints.lock().expect("no test panics with it");
        (!savepoints.is_empty()).then(|| client.random.one_of(&savepoints).clone())
    }

    fn forget(&self, savepoint: &str) {
        self.savepoints.lock().expect("no test panics with it").retain(|other| other != savepoint);
    }
}

/// Sets and reads quotas concurrently with other clients.
async fn set_limits(mut client: Client, shared: Shared) {
    while shared.goes_on(&mut client).await {
        let level = format!("namespace:limits-{}", client.random.below(2));
        let called = Instant::now();
        if client.random.below(2) == 0 {
            // Every written value is unique.
            let limit = 1_000 * (client.requests() + 1) + u64::from(client.name().as_bytes()[0]);
            let set = client.set_quota(&level, limit).await;
            shared.wrote(&client, (&level, Some(limit.to_string())), called, &set, &[]);
            expect(set, &[]);
        } else if let Some(limit) = expect(client.quota(&level).await, &[]) {
            shared.read(&client, &level, limit.map(|limit| limit.to_string()), called);
        }
    }
}

/// Makes two clients submit each job with the same request id, and then look it up.
async fn submit(mut one: Client, mut other: Client, shared: Shared) {
    let script = format!("{NEXMARK}{SMALL}");
    while shared.goes_on(&mut one).await {
        let request = one.request_id();
        let submitted = async |client: &mut Client| {
            let called = Instant::now();
            let job = expect(client.submit(&request, &script, &request).await, &[])?;
            shared.history.record(client.name(), &request, Operation::Claim(job.clone()), called, true);
            Some(job)
        };
        let listed = async |client: &mut Client| {
            let called = Instant::now();
            let jobs = expect(client.jobs().await, &[])?;
            let mut ids = jobs.into_iter().filter(|job| job.name == request).map(|job| job.id);
            shared.read(client, &request, ids.next(), called);
            assert_eq!(ids.next(), None, "two jobs for {request}");
            Some(())
        };
        tokio::join!(submitted(&mut one), async {
            listed(&mut other).await;
            submitted(&mut other).await;
        });
        listed(&mut one).await;
    }
}

/// Creates, labels, reads and deletes a job's savepoints, concurrently with another client.
async fn keep_savepoints(mut client: Client, job: String, shared: Shared) {
    while shared.goes_on(&mut client).await {
        let some = shared.savepoint(&mut client);
        let count = shared.savepoints.lock().expect("no test panics with it").len();
        let called = Instant::now();
        match (client.random.below(5), some) {
            (0 | 1, Some(name)) => {
                let value = format!("{}-{}", client.name(), client.requests());
                let labelled = client.label(&name, &value).await;
                shared.wrote(&client, (&name, Some(value)), called, &labelled, &[]);
                expect(labelled, &[Code::NotFound, Code::FailedPrecondition]);
            }
            (2, Some(name)) => {
                let found = client.snapshot(&name).await;
                if let Err(error) = &found
                    && error.code == Code::NotFound
                {
                    shared.read(&client, &name, None, called);
                }
                if let Some(found) = expect(found, &[Code::NotFound]).filter(|found| found.state != "DELETING") {
                    assert_eq!(found.state, "COMPLETED", "{found:?}");
                    let label = found.labels.get("value").cloned().unwrap_or_default();
                    shared.read(&client, &name, Some(label), called);
                }
            }
            (3, Some(name)) if count > 1 => {
                let deleted = client.delete(&name).await;
                shared.wrote(&client, (&name, None), called, &deleted, &[Code::FailedPrecondition]);
                // The delete may be rejected because a job needs the savepoint or is being restored from it.
                if expect(deleted, &[Code::FailedPrecondition, Code::NotFound]).is_some() {
                    shared.forget(&name);
                }
            }
            _ if count < SAVEPOINTS_MAX => {
                let name = client.request_id();
                let taken = client.savepoint(&job, &name).await;
                // A savepoint fails if the job's attempt fails.
                let losses = [Code::FailedPrecondition, Code::Cancelled, Code::ResourceExhausted, Code::Io];
                shared.wrote(&client, (&name, Some(String::new())), called, &taken, &losses);
                if expect(taken, &losses).is_some() {
                    shared.savepoints.lock().expect("no test panics with it").push(name);
                }
            }
            _ => {}
        }
    }
}

/// Restores savepoints as additional short-lived jobs.
async fn restore(mut client: Client, script: String, shared: Shared) {
    while shared.goes_on(&mut client).await {
        let Some(savepoint) = shared.savepoint(&mut client) else { continue };
        let name = client.request_id();
        let request = pb::SubmitRequest {
            request_id: name.clone(),
            name: Some(name),
            sql: script.clone(),
            options: [("parallelism.default".to_owned(), (1 + client.random.below(3)).to_string())].into(),
            restore_from: Some(savepoint),
            ..Default::default()
        };
        let submitted = client.submit_as(request).await;
        // Another client may have deleted the savepoint, or the store may have no disk space to record the current
        // leader.
        let refusals = [Code::NotFound, Code::FailedPrecondition, Code::ResourceExhausted];
        let Some(job) = expect(submitted, &refusals) else { continue };
        runs(&mut client, &job).await;
        expect(client.cancel(&job).await, &[]);
        ends(&mut client, &job).await;
    }
}

/// Rescales jobs repeatedly.
async fn rescale(mut client: Client, jobs: Vec<String>, shared: Shared) {
    while shared.goes_on(&mut client).await {
        let job = client.random.one_of(&jobs).clone();
        let parallelism = 1 + u32::try_from(client.random.below(3)).expect("a small number");
        // The job may be restarting, or lack slots or disk space for the checkpoint.
        let busy = [Code::FailedPrecondition, Code::ResourceExhausted, Code::Cancelled, Code::Io];
        expect(client.rescale(&job, parallelism).await, &busy);
        // Each rescale restarts the job, so wait to let other clients see it running. Short pauses keep this client
        // quick to stop.
        for _ in 0..RESCALE_PAUSES {
            if !shared.goes_on(&mut client).await {
                return;
            }
        }
    }
}

/// Returns the response, or `None` for an error that is retryable or listed in `excused`.
fn expect<T>(answer: Result<T>, excused: &[Code]) -> Option<T> {
    let excuse = |error: &Error| error.code.is_retryable() || excused.contains(&error.code);
    match answer {
        Ok(answer) => Some(answer),
        Err(error) if excuse(&error) => None,
        Err(error) => panic!("{error:?}"),
    }
}

/// Waits until a job runs.
pub(crate) async fn runs(client: &mut Client, job: &str) {
    is(client, job, |state| state == JobState::Running).await;
}

/// Waits until a job has ended.
async fn ends(client: &mut Client, job: &str) {
    is(client, job, |state| state == JobState::Cancelled).await;
}

async fn is(client: &mut Client, job: &str, wanted: impl Fn(JobState) -> bool) {
    let deadline = Instant::now() + RECOVERY_MAX;
    loop {
        let found = client.job(job).await;
        if found.as_ref().is_ok_and(|found| wanted(found.state())) {
            return;
        }
        assert!(Instant::now() < deadline, "{found:?}");
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
