//! Test harness: an in-process JobManager on real sockets, and fake TaskManagers that the test controls.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use weir_jobmanager::config::Config;
use weir_jobmanager::daemon::run;
use weir_proto::pb::client::v1 as client;
use weir_proto::pb::client::v1::client_client::ClientClient;
use weir_proto::pb::control::v1 as control;
use weir_proto::pb::control::v1::coordinator_client::CoordinatorClient;
use weir_service::Shutdown;
use weir_testkit::port::Port;
use weir_types::control::{
    FromTaskManager, Registration, SnapshotDeclined, SnapshotOutcome, SubtaskStatus, ToTaskManager, TriggerBarrier,
    WritersStopped,
};
use weir_types::deployment::{Deployment, SubtaskState};
use weir_types::graph::OperatorSpec;
use weir_types::ids::{SubtaskId, TaskManagerId};
use weir_types::output::CommittedSink;
use weir_types::release::RELEASE;
use weir_types::snapshot::{OperatorSnapshot, SnapshotTimings, StateFile, SubtaskSnapshot};
use weir_types::{Code, Error, Result};

/// The test timeout, long enough for a loaded machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// A timeout longer than any test, so that scheduling delays never expire a node.
const NEVER_MS: u64 = 3_600_000;

/// Awaits a future, and panics on timeout.
pub(crate) async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, what).await.expect("it never came")
}

/// A cluster's directory, which outlives its JobManagers.
pub(crate) struct Cluster {
    pub(crate) dir: TempDir,
    pub(crate) heartbeat_timeout_ms: u64,
    pub(crate) savepoints_max: Option<u64>,
    /// Where its store listens.
    pub(crate) store: Option<Port>,
}

pub(crate) struct JobManager {
    pub(crate) address: String,
    pub(crate) client: ClientClient<Channel>,
    shutdown: Shutdown,
    running: JoinHandle<Result<()>>,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let input = dir.path().join("input");
        std::fs::create_dir(&input).unwrap();
        for file in ["a.jsonl", "b.jsonl", "_hidden.jsonl"] {
            std::fs::write(input.join(file), "{\"a\": 1}\n").unwrap();
        }
        Self { dir, heartbeat_timeout_ms: NEVER_MS, savepoints_max: None, store: None }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A script that reads two files. Checkpoints are taken if the options say so.
    pub(crate) fn script(&self, options: &str) -> String {
        format!(
            "SET 'execution.checkpointing.interval' = '0'; {options}\n\
             CREATE TABLE t (a BIGINT) WITH ('connector' = 'filesystem', 'format' = 'json', 'path' = '{}');\n\
             CREATE TABLE s (a BIGINT) WITH ('connector' = 'blackhole');\n\
             INSERT INTO s SELECT a FROM t;",
            self.path("input").display()
        )
    }

    pub(crate) async fn start(&self) -> JobManager {
        let mut config = Config { data_dir: self.path("data"), ..Config::default() };
        config.heartbeat.interval_ms = 50;
        config.heartbeat.timeout_ms = self.heartbeat_timeout_ms;
        config.heartbeat.cancel_timeout_ms = NEVER_MS;
        config.snapshots.writers_timeout_ms = NEVER_MS;
        config.quotas.cluster.savepoints = self.savepoints_max;
        if let Some(port) = &self.store {
            config.store_address = port.to_string();
        }
        let rpc = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", rpc.local_addr().unwrap());
        let shutdown = Shutdown::new();
        let running = tokio::spawn(run(rpc, http, config, shutdown.clone()));
        let client = soon(ClientClient::connect(address.clone())).await.unwrap();
        JobManager { address, client, shutdown, running }
    }
}

impl JobManager {
    pub(crate) async fn stop(self) {
        self.shutdown.request();
        soon(self.running).await.unwrap().unwrap();
    }

    pub(crate) async fn submit(&mut self, sql: String) -> String {
        let request = client::SubmitRequest { request_id: String::new(), sql, ..Default::default() };
        soon(self.client.submit(request)).await.unwrap().into_inner().job_id
    }

    /// Submits a job that this TaskManager has the slots for, and waits until it runs there.
    pub(crate) async fn run_on(&mut self, task_manager: &mut TaskManager, sql: String) -> (String, Deployment) {
        let job = self.submit(sql).await;
        let deployment = task_manager.deployment().await;
        task_manager.report(&deployment, SubtaskState::Running).await;
        self.until_state(&job, client::JobState::Running).await;
        (job, deployment)
    }

    /// Watches a job until its details satisfy `wanted`.
    pub(crate) async fn until(&mut self, job: &str, wanted: impl Fn(&client::JobDetail) -> bool) -> client::JobDetail {
        let request = client::JobRequest { job: job.to_owned(), ..Default::default() };
        let mut details = self.client.watch_job(request).await.unwrap().into_inner();
        let found = async {
            loop {
                let detail = details.message().await.unwrap().expect("the job ended otherwise");
                if wanted(&detail) {
                    return detail;
                }
            }
        };
        soon(found).await
    }

    pub(crate) async fn until_state(&mut self, job: &str, state: client::JobState) -> client::JobDetail {
        self.until(job, |detail| detail.summary.as_ref().unwrap().state() == state).await
    }

    pub(crate) async fn snapshots(&mut self) -> Vec<client::Snapshot> {
        let request = client::ListSnapshotsRequest::default();
        let mut parts = self.client.stream_snapshots(request).await.unwrap().into_inner();
        let mut snapshots = Vec::new();
        while let Some(part) = parts.message().await.unwrap() {
            snapshots.extend(part.snapshots);
        }
        snapshots
    }

    /// Asks for a savepoint without waiting for it.
    pub(crate) fn savepoint(&self, job: &str, request_id: &str, directory: Option<&Path>) -> Asked {
        let mut client = self.client.clone();
        let request = client::TriggerSnapshotRequest {
            request_id: request_id.to_owned(),
            job: job.to_owned(),
            savepoint: true,
            directory: directory.map(|path| path.display().to_string()),
            ..Default::default()
        };
        tokio::spawn(async move { client.trigger_snapshot(request).await.map(tonic::Response::into_inner) })
    }

    /// Waits until the JobManager knows a snapshot request, and returns its progress.
    pub(crate) async fn until_asked(&mut self, request_id: &str) -> client::SnapshotProgress {
        let known = async {
            loop {
                let request = client::RequestRef { request_id: request_id.to_owned() };
                match self.client.describe_request(request).await {
                    Ok(progress) => return progress.into_inner(),
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        };
        soon(known).await
    }

    pub(crate) fn stop_job(&self, job: &str) -> Asked {
        let mut client = self.client.clone();
        let request = client::StopJobRequest { job: job.to_owned(), ..Default::default() };
        tokio::spawn(async move { client.stop_job(request).await.map(tonic::Response::into_inner) })
    }
}

pub(crate) type Asked = JoinHandle<std::result::Result<client::Snapshot, tonic::Status>>;

pub(crate) struct TaskManager {
    id: TaskManagerId,
    say: mpsc::Sender<control::TaskManagerMessage>,
    hear: Streaming<control::JobManagerMessage>,
    /// Whether it reports its splits as finished.
    pub(crate) at_end: bool,
    /// The state files that it reports for each source.
    pub(crate) files: Vec<StateFile>,
}

impl TaskManager {
    pub(crate) async fn join(jobmanager: &JobManager, id: &str, slots: u32, running: Vec<SubtaskStatus>) -> Self {
        // Nothing listens at this address, so the TaskManager counts as dead as soon as its session breaks.
        Self::join_from("127.0.0.1:1", jobmanager, id, slots, running).await
    }

    /// Like `join`, with the given `data_address`.
    pub(crate) async fn join_from(
        data_address: &str,
        jobmanager: &JobManager,
        id: &str,
        slots: u32,
        running: Vec<SubtaskStatus>,
    ) -> Self {
        Self::register(jobmanager, Registration { running, ..registration(data_address, id, slots) }).await
    }

    /// Like `join`, with a custom registration.
    pub(crate) async fn register(jobmanager: &JobManager, registration: Registration) -> Self {
        let mut coordinator = CoordinatorClient::connect(jobmanager.address.clone()).await.unwrap();
        let (say, said) = mpsc::channel(64);
        let id = registration.task_manager.clone();
        say.send((&FromTaskManager::Register(registration)).into()).await.unwrap();
        let hear = soon(coordinator.session(ReceiverStream::new(said))).await.unwrap().into_inner();
        let mut task_manager = Self { id, say, hear, at_end: false, files: vec![] };
        assert!(matches!(task_manager.next().await, ToTaskManager::Registered(_)));
        task_manager
    }

    /// Returns the error with which the JobManager rejects a TaskManager of `slots` slots.
    pub(crate) async fn refused(jobmanager: &JobManager, slots: u32) -> tonic::Status {
        Self::refused_from("127.0.0.1:1", jobmanager, "greedy", slots).await
    }

    /// Like `refused`, with the given `data_address` and `id`.
    pub(crate) async fn refused_from(
        data_address: &str,
        jobmanager: &JobManager,
        id: &str,
        slots: u32,
    ) -> tonic::Status {
        let mut coordinator = CoordinatorClient::connect(jobmanager.address.clone()).await.unwrap();
        let (say, said) = mpsc::channel(1);
        say.send((&FromTaskManager::Register(registration(data_address, id, slots))).into()).await.unwrap();
        match soon(coordinator.session(ReceiverStream::new(said))).await {
            Err(status) => status,
            Ok(hear) => soon(hear.into_inner().message()).await.unwrap_err(),
        }
    }

    /// Returns the JobManager's next message, skipping heartbeats.
    pub(crate) async fn next(&mut self) -> ToTaskManager {
        loop {
            let message = soon(self.hear.message()).await.unwrap().expect("the session has ended");
            match message.try_into().unwrap() {
                ToTaskManager::Heartbeat(_) => {}
                ToTaskManager::SnapshotOutcome(outcome) if outcome.failure.is_some() => {
                    // This fake has no writers, so it confirms immediately.
                    let SnapshotOutcome { job, attempt, snapshot, .. } = outcome.clone();
                    self.say(&FromTaskManager::WritersStopped(WritersStopped { job, attempt, snapshot })).await;
                    return ToTaskManager::SnapshotOutcome(outcome);
                }
                message => return message,
            }
        }
    }

    pub(crate) async fn say(&self, message: &FromTaskManager) {
        self.say.send(message.into()).await.unwrap();
    }

    pub(crate) async fn deployment(&mut self) -> Deployment {
        loop {
            match self.next().await {
                ToTaskManager::Deploy(deployment) => return *deployment,
                // An ended attempt is released once its end has been committed.
                ToTaskManager::Cancel(_) => {}
                other => panic!("expected a deployment, not {other:?}"),
            }
        }
    }

    pub(crate) async fn trigger(&mut self) -> TriggerBarrier {
        match self.next().await {
            ToTaskManager::Trigger(trigger) => trigger,
            other => panic!("expected a barrier, not {other:?}"),
        }
    }

    /// Waits for a cancel command, and reports the subtasks as cancelled.
    pub(crate) async fn cancel(&mut self, deployment: &Deployment) {
        loop {
            match self.next().await {
                ToTaskManager::Cancel(cancel) => break assert_eq!(cancel.attempt, deployment.attempt),
                // The next periodic trigger, or the previous checkpoint's outcome, may arrive first.
                ToTaskManager::Trigger(_) | ToTaskManager::SnapshotOutcome(_) => {}
                other => panic!("expected a cancellation, not {other:?}"),
            }
        }
        self.report(deployment, SubtaskState::Cancelled).await;
    }

    /// The subtasks that run here.
    pub(crate) fn subtasks(&self, deployment: &Deployment) -> Vec<SubtaskId> {
        let here = deployment.placements.iter().filter(|placement| placement.task_manager == self.id);
        here.map(|placement| SubtaskId {
            job: deployment.job.clone(),
            chain: placement.chain,
            index: placement.index,
            attempt: deployment.attempt,
        })
        .collect()
    }

    pub(crate) fn statuses(&self, deployment: &Deployment, state: SubtaskState) -> Vec<SubtaskStatus> {
        let subtasks = self.subtasks(deployment).into_iter();
        subtasks.map(|subtask| SubtaskStatus::new(subtask, state.clone())).collect()
    }

    pub(crate) async fn report(&self, deployment: &Deployment, state: SubtaskState) {
        for status in self.statuses(deployment, state) {
            self.say(&FromTaskManager::Status(status)).await;
        }
    }

    /// Acknowledges a barrier for every local subtask. Each split advances by ten, and transactional sinks report
    /// output.
    pub(crate) async fn acknowledge(&self, deployment: &Deployment, trigger: &TriggerBarrier) {
        for subtask in self.subtasks(deployment) {
            let chain = deployment.graph.chains().into_iter().find(|chain| chain.id == subtask.chain).unwrap();
            let head = deployment.graph.operator(chain.operators[0]).unwrap();
            let mut operators = Vec::new();
            if let OperatorSpec::Source(_) = &head.spec {
                let uid = head.uid.clone().unwrap();
                let mine = deployment.splits.iter().filter(|split| split.uid == uid && split.index == subtask.index);
                let splits = mine.map(|split| {
                    let mut position = split.position.clone();
                    position.offset += 10;
                    position.finished = self.at_end;
                    position
                });
                let splits = splits.collect();
                let files = self.files.clone();
                operators.push(OperatorSnapshot { uid, watermark_ms: 5, splits, files, ..OperatorSnapshot::default() });
            }
            let sinks = CommittedSink::of(&deployment.graph).into_iter().filter(|sink| sink.chain == subtask.chain);
            operators.extend(sinks.map(|CommittedSink { uid, .. }| OperatorSnapshot {
                uid,
                watermark_ms: 5,
                prepared: Some(vec![]),
                ..OperatorSnapshot::default()
            }));
            let ack = SubtaskSnapshot {
                subtask,
                barrier: trigger.barrier.id,
                snapshot: trigger.barrier.snapshot.clone(),
                operators,
                timings: SnapshotTimings::default(),
            };
            self.say(&FromTaskManager::SnapshotAcked(ack)).await;
        }
    }

    /// Declines a barrier for every subtask here.
    pub(crate) async fn decline(&self, deployment: &Deployment, trigger: &TriggerBarrier) {
        for subtask in self.subtasks(deployment) {
            let barrier = trigger.barrier.id;
            let snapshot = trigger.barrier.snapshot.clone();
            let error = Error::new(Code::Io, "the disk is slow today");
            let declined = SnapshotDeclined { subtask, barrier, snapshot, error };
            self.say(&FromTaskManager::SnapshotDeclined(declined)).await;
        }
    }

    /// Waits for a snapshot's outcome, and returns whether it completed.
    pub(crate) async fn outcome(&mut self) -> bool {
        match self.next().await {
            ToTaskManager::SnapshotOutcome(outcome) => outcome.failure.is_none(),
            other => panic!("expected an outcome, not {other:?}"),
        }
    }

    /// Completes a requested savepoint of a job that runs only on this TaskManager.
    pub(crate) async fn complete_savepoint(&mut self, deployment: &Deployment, asked: Asked) -> client::Snapshot {
        let barrier = self.trigger().await;
        self.acknowledge(deployment, &barrier).await;
        let savepoint = soon(asked).await.unwrap().unwrap();
        assert!(self.outcome().await);
        savepoint
    }

    /// Like `complete_savepoint`, for a stop, which responds once the job has ended.
    pub(crate) async fn complete_stop(&mut self, deployment: &Deployment, asked: Asked) -> client::Snapshot {
        let barrier = self.trigger().await;
        self.acknowledge(deployment, &barrier).await;
        assert!(self.outcome().await);
        self.report(deployment, SubtaskState::Finished).await;
        soon(asked).await.unwrap().unwrap()
    }
}

/// Returns the registration of a TaskManager at `data_address`.
pub(crate) fn registration(data_address: &str, id: &str, slots: u32) -> Registration {
    Registration {
        cluster: None,
        task_manager: TaskManagerId::new(id).unwrap(),
        data_address: data_address.to_owned(),
        http_address: String::new(),
        slots,
        process_id: 1,
        running: vec![],
        release: RELEASE.to_owned(),
    }
}

/// Returns the file and start offset of each split of an attempt.
pub(crate) fn offsets(deployment: &Deployment) -> Vec<(String, u64)> {
    let mut offsets: Vec<_> =
        deployment.splits.iter().map(|split| (split.position.split.clone(), split.position.offset)).collect();
    offsets.sort();
    offsets
}
