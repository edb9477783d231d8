//! Tests of jobs that read and write streams: reader groups, pins, and waiting for the store.

use std::time::Duration;

use weir_connector_kinds::stream_store::producers::producer;
use weir_proto::from_status;
use weir_proto::pb::client::v1 as client;
use weir_service::Shutdown;
use weir_store_client::{Producer, ProducerOptions, Reader, ReaderOptions, StoreClient};
use weir_stream_store::{StoreConfig, server};
use weir_testkit::port::Port;
use weir_types::Code;
use weir_types::control::ToTaskManager;
use weir_types::deployment::{Deployment, SubtaskState};
use weir_types::ids::{Epoch, PartitionId, ProducerId, TransactionId};
use weir_types::output::CommittedSink;
use weir_types::store::{StreamOptions, TransactionSpec};
use weir_types::stream::{Offset, StreamCut, StreamName};

use crate::harness::{Cluster, JobManager, TaskManager, offsets, soon};
use crate::job_request;

/// A store with one stream of one partition that holds 20 records.
struct Streams {
    store: StoreClient,
    shutdown: Shutdown,
    running: tokio::task::JoinHandle<weir_types::Result<()>>,
}

fn name() -> StreamName {
    "shop/clicks".parse().unwrap()
}

fn at(offset: u64) -> StreamCut {
    StreamCut([(PartitionId(0), Offset(offset))].into())
}

impl Streams {
    /// Starts a store in a subdirectory of the cluster, on the previous store's port if there was one.
    async fn open(cluster: &mut Cluster, directory: &str) -> Self {
        let port = cluster.store.get_or_insert_with(|| Port::reserve().unwrap());
        let listener = port.listen().await.unwrap();
        let address = port.to_string();
        let shutdown = Shutdown::new();
        let stop = shutdown.clone();
        let config = StoreConfig::at(cluster.path(directory));
        let running = tokio::spawn(server::run(listener, config, async move { stop.requested().await }));
        let store = StoreClient::connect(&address).unwrap();
        Self { store, shutdown, running }
    }

    async fn start(cluster: &mut Cluster) -> Self {
        let streams = Self::open(cluster, "store").await;
        streams.fill(&name()).await;
        streams
    }

    /// Makes a stream of one partition that holds 20 records.
    async fn fill(&self, stream: &StreamName) {
        soon(self.store.create_stream(stream, &StreamOptions::new(1), false)).await.unwrap();
        let mut producer = Producer::open(&self.store, stream, ProducerOptions::default()).await.unwrap();
        for _ in 0..20 {
            producer.send(None, b"{\"a\": 1}", None).await.unwrap();
        }
        soon(producer.flush()).await.unwrap();
    }

    async fn stop(self) {
        self.shutdown.request();
        soon(self.running).await.unwrap().unwrap();
    }

    async fn pins(&self) -> Vec<(String, StreamCut)> {
        let pins = soon(self.store.pins(&name())).await.unwrap();
        pins.into_iter().map(|pin| (pin.holder.to_string(), pin.cut)).collect()
    }

    /// Polls until the pins equal `wanted`, since they are updated asynchronously.
    async fn until_pins(&self, wanted: &[(&str, u64)]) {
        let wanted: Vec<_> = wanted.iter().map(|(holder, offset)| ((*holder).to_owned(), at(*offset))).collect();
        soon(async { while self.pins().await != wanted {} }).await;
    }

    /// Writes a record and prepares its transaction, as a job's sink does up to its first barrier.
    async fn write_as(&self, deployment: &Deployment) {
        let uid = &CommittedSink::of(&deployment.graph)[0].uid;
        let id = ProducerId::new(producer(&deployment.job, uid, 0)).unwrap();
        let epoch = Epoch(u64::from(deployment.attempt.0));
        let options = ProducerOptions { id: Some(id.clone()), epoch, ..ProducerOptions::default() };
        let mut sink = Producer::open(&self.store, &name(), options).await.unwrap();
        let written = TransactionId::new("written").unwrap();
        let spec = TransactionSpec { id: written.clone(), producer: id, epoch, lease_ms: 60_000 };
        let transaction = self.store.begin_transaction(&name(), &spec).await.unwrap();
        sink.enter_transaction(Some(transaction.number)).await.unwrap();
        sink.send(None, b"{\"a\": 2}", None).await.unwrap();
        let ends = soon(sink.flush()).await.unwrap();
        self.store.prepare_transaction(&name(), &written, &ends, Some(1)).await.unwrap();
    }

    /// Returns the number of records that a read-committed reader sees.
    async fn committed(&self) -> u32 {
        let info = soon(self.store.describe_stream(&name())).await.unwrap();
        let options = ReaderOptions { until: Some(info.ends()), ..ReaderOptions::default() };
        let mut reader = Reader::open(&self.store, &name(), info.heads(), options);
        let mut count = 0;
        while let Some(block) = soon(reader.next()).await.unwrap() {
            count += block.record_count();
        }
        count
    }

    async fn until_no_groups(&self) {
        soon(async { while !self.store.list_groups(None).await.unwrap().is_empty() {} }).await;
    }
}

fn script(sources: &[&str]) -> String {
    let table = |name: &&str| {
        format!(
            "CREATE TABLE {name} (a BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'shop/clicks', \
             'format' = 'json', 'group' = '{name}');\n"
        )
    };
    let reads: Vec<String> = sources.iter().map(|name| format!("SELECT a FROM {name}")).collect();
    format!(
        "SET 'execution.checkpointing.interval' = '0';\n{}\
         CREATE TABLE s (a BIGINT) WITH ('connector' = 'blackhole');\nINSERT INTO s {};",
        sources.iter().map(table).collect::<String>(),
        reads.join(" UNION ALL ")
    )
}

/// Returns whether a restart failed because a different store is running.
fn waits_for_its_store(detail: &client::JobDetail) -> bool {
    let mut errors = detail.failures.iter().filter_map(|failure| failure.error.as_ref());
    errors.any(|error| error.message.starts_with("a different stream store is running"))
}

fn split(offset: u64) -> Vec<(String, u64)> {
    vec![("p-0".to_owned(), offset)]
}

/// A store with streams, a JobManager and a TaskManager of one slot.
async fn started(cluster: &mut Cluster) -> (Streams, JobManager, TaskManager) {
    let streams = Streams::start(cluster).await;
    let jobmanager = cluster.start().await;
    let worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    (streams, jobmanager, worker)
}

#[tokio::test]
async fn the_group_of_a_stopped_job_is_free_for_the_next_one() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, script(&["clicks"])).await;
    let asked = jobmanager.stop_job(&job);
    let savepoint = worker.complete_stop(&deployment, asked).await;

    let again =
        client::SubmitRequest { sql: script(&["clicks"]), restore_from: Some(savepoint.id), ..Default::default() };
    let again = soon(jobmanager.client.submit(again)).await.unwrap().into_inner().job_id;
    let deployment = worker.deployment().await;
    assert_eq!(offsets(&deployment), split(10));
    let group = streams.store.describe_group(&"clicks".parse().unwrap()).await.unwrap();
    assert_eq!(group.mode.job().unwrap().as_str(), again);
    jobmanager.stop().await;
    streams.stop().await;
}

#[tokio::test]
async fn a_job_pins_its_start_until_its_first_snapshot() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    // Two sources that read the same stream share its pins.
    let job = jobmanager.submit(script(&["clicks", "again"])).await;
    let deployment = worker.deployment().await;
    assert_eq!(streams.pins().await, [(job.clone(), at(0))]);
    worker.report(&deployment, SubtaskState::Running).await;
    jobmanager.until_state(&job, client::JobState::Running).await;
    let mut savepoints = Vec::new();
    for request in ["one", "two"] {
        let asked = jobmanager.savepoint(&job, request, None);
        savepoints.push(worker.complete_savepoint(&deployment, asked).await.id);
    }
    streams.until_pins(&[(&savepoints[0], 10), (&savepoints[1], 10)]).await;

    let first = client::DeleteSnapshotRequest { snapshot: savepoints[0].clone(), ..Default::default() };
    soon(jobmanager.client.delete_snapshot(first)).await.unwrap();
    streams.until_pins(&[(&savepoints[1], 10)]).await;
    jobmanager.client.cancel_job(job_request(&job)).await.unwrap();
    worker.cancel(&deployment).await;
    streams.until_no_groups().await;

    // A job that ends before any snapshot leaves nothing behind.
    let job = jobmanager.submit(script(&["clicks"])).await;
    let deployment = worker.deployment().await;
    streams.until_pins(&[(&job, 0), (&savepoints[1], 10)]).await;
    jobmanager.client.cancel_job(job_request(&job)).await.unwrap();
    worker.cancel(&deployment).await;
    streams.until_no_groups().await;
    streams.until_pins(&[(&savepoints[1], 10)]).await;
    jobmanager.stop().await;
    streams.stop().await;
}

#[tokio::test]
async fn a_split_that_was_read_to_its_end_may_be_truncated() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, script(&["clicks"])).await;
    worker.at_end = true;
    let asked = jobmanager.savepoint(&job, "one", None);
    worker.complete_savepoint(&deployment, asked).await;
    streams.until_pins(&[]).await;
    streams.store.truncate(&name(), &at(15), false).await.unwrap();
    drop(worker);
    jobmanager.until_state(&job, client::JobState::Restarting).await;
    let mut worker = TaskManager::join(&jobmanager, "another", 1, vec![]).await;
    let again = worker.deployment().await;
    assert_eq!(offsets(&again), split(10));
    assert!(again.splits.iter().all(|split| split.position.finished));
    jobmanager.stop().await;
    streams.stop().await;
}

#[tokio::test]
async fn another_store_in_the_place_of_the_jobs_marks_no_snapshot_damaged_and_jobs_wait_for_theirs() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, script(&["clicks"])).await;
    let asked = jobmanager.savepoint(&job, "one", None);
    let savepoint = worker.complete_savepoint(&deployment, asked).await;
    streams.until_pins(&[(&savepoint.id, 10)]).await;

    streams.stop().await;
    let other = Streams::open(&mut cluster, "not mounted").await;
    soon(other.store.wait_ready(Duration::from_secs(60))).await.unwrap();
    let restore = client::SubmitRequest {
        sql: script(&["again"]),
        restore_from: Some(savepoint.id.clone()),
        ..Default::default()
    };
    let refused = loop {
        let refused = from_status(&soon(jobmanager.client.submit(restore.clone())).await.unwrap_err());
        assert_eq!(refused.code, Code::Unavailable);
        // Retry until the JobManager has dropped its connection to the first store.
        if refused.message.starts_with("a different stream store is running") {
            break refused;
        }
    };
    assert!(refused.detail.is_some());
    // Nor does a snapshot fail as if the job's groups had been deleted, which would end the job.
    let asked = jobmanager.savepoint(&job, "two", None);
    let failed = from_status(&soon(asked).await.unwrap().unwrap_err());
    assert_eq!((failed.code, failed.message), (refused.code, refused.message));
    assert!(!worker.outcome().await, "no barrier was sent");
    drop(worker);
    let mut worker = TaskManager::join(&jobmanager, "another", 1, vec![]).await;
    jobmanager.until(&job, waits_for_its_store).await;
    let states: Vec<_> = jobmanager.snapshots().await.into_iter().map(|snapshot| snapshot.state).collect();
    assert_eq!(states, ["COMPLETED", "FAILED"]);

    other.stop().await;
    let streams = Streams::open(&mut cluster, "store").await;
    assert_eq!(offsets(&worker.deployment().await), split(10));
    jobmanager.stop().await;
    streams.stop().await;
}

#[tokio::test]
async fn a_job_that_only_writes_streams_waits_for_its_store_and_loses_nothing_to_another_one() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    let sink = "'stream-store', 'stream' = 'shop/clicks', 'format' = 'json', \
                'sink.delivery-guarantee' = 'exactly-once'";
    let script = cluster.script("").replace("'blackhole'", sink);
    let (job, deployment) = jobmanager.run_on(&mut worker, script).await;
    let home = streams.store.identity().await.unwrap();
    assert!(home.is_some());
    assert_eq!(deployment.store_address.id, home);
    streams.write_as(&deployment).await;

    // The other store has a stream of the same name, but none of its prepared transactions.
    streams.stop().await;
    let other = Streams::open(&mut cluster, "another").await;
    soon(other.store.wait_ready(Duration::from_secs(60))).await.unwrap();
    other.store.create_stream(&name(), &StreamOptions::new(1), false).await.unwrap();
    let asked = jobmanager.savepoint(&job, "one", None);
    let barrier = worker.trigger().await;
    worker.acknowledge(&deployment, &barrier).await;
    assert!(worker.outcome().await);
    let uncommitted = from_status(&soon(asked).await.unwrap().unwrap_err());
    assert_eq!(uncommitted.code, Code::Timeout);
    assert!(uncommitted.message.ends_with("its output is not committed yet"), "{uncommitted}");
    drop(worker);
    let mut worker = TaskManager::join(&jobmanager, "another", 1, vec![]).await;
    jobmanager.until(&job, waits_for_its_store).await;

    other.stop().await;
    let streams = Streams::open(&mut cluster, "store").await;
    assert_eq!(worker.deployment().await.store_address.id, home);
    assert_eq!(streams.committed().await, 21);
    jobmanager.stop().await;
    streams.stop().await;
}

#[tokio::test]
async fn cancel_reports_that_a_finished_job_is_still_committing_output() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    let sink = "'stream-store', 'stream' = 'shop/clicks', 'format' = 'json', \
                'sink.delivery-guarantee' = 'exactly-once'";
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("").replace("'blackhole'", sink)).await;
    streams.stop().await;
    worker.report(&deployment, SubtaskState::Drained).await;
    assert!(matches!(worker.next().await, ToTaskManager::Finish(_)));
    worker.report(&deployment, SubtaskState::Finished).await;
    let shows_the_cause = |detail: &client::JobDetail| matches!(&detail.waiting_for[..], [wait] if wait.starts_with("its output to be committed: "));
    jobmanager.until(&job, shows_the_cause).await;
    let refused = from_status(&soon(jobmanager.client.cancel_job(job_request(&job))).await.unwrap_err());
    let expected = format!("job {job} is already FINISHED, but its output is still pending");
    assert_eq!((refused.code, refused.message), (Code::FailedPrecondition, expected));
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_job_whose_output_is_not_committed_restarts_without_its_store() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    let sink = "'stream-store', 'stream' = 'shop/clicks', 'format' = 'json'";
    let (_, deployment) = jobmanager.run_on(&mut worker, cluster.script("").replace("'blackhole'", sink)).await;
    streams.stop().await;
    drop(worker);
    let mut worker = TaskManager::join(&jobmanager, "another", 1, vec![]).await;
    assert_eq!(worker.deployment().await.attempt, deployment.attempt.next());
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_savepoint_whose_store_is_gone_hides_no_deleted_stream() {
    let mut cluster = Cluster::new();
    let (streams, mut jobmanager, mut worker) = started(&mut cluster).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, script(&["clicks"])).await;
    let asked = jobmanager.stop_job(&job);
    worker.complete_stop(&deployment, asked).await;

    streams.stop().await;
    let streams = Streams::open(&mut cluster, "another").await;
    soon(streams.store.wait_ready(Duration::from_secs(60))).await.unwrap();
    let views = "shop/views".parse().unwrap();
    streams.fill(&views).await;
    let reads_views = script(&["views"]).replace("shop/clicks", "shop/views");
    let (job, deployment) = jobmanager.run_on(&mut worker, reads_views).await;
    let asked = jobmanager.savepoint(&job, "one", None);
    worker.complete_savepoint(&deployment, asked).await;
    soon(streams.store.delete_stream(&views, true)).await.unwrap();
    let marked = async {
        loop {
            let states: Vec<_> = jobmanager.snapshots().await.into_iter().map(|snapshot| snapshot.state).collect();
            if states != ["COMPLETED", "COMPLETED"] {
                break states;
            }
        }
    };
    assert_eq!(soon(marked).await, ["COMPLETED", "UNRESTORABLE"]);
    jobmanager.stop().await;
    streams.stop().await;
}
