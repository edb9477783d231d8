//! Benchmarks the decisions of a leading JobManager as the number of jobs and the number of operators per job grow.
//!
//! It runs the leader's core and the replicated state, with a log, storage and TaskManagers that respond immediately.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails may panic")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use weir_coordination::checkpoint::Event as Step;
use weir_coordination::leader::{Config, Core, Draft, Effect, Event, Idleness, Now, SessionId};
use weir_coordination::metadata::{Command, NewJob, State};
use weir_coordination::scheduler;
use weir_types::Error;
use weir_types::control::{FromTaskManager, Registration, SubtaskProgress, SubtaskStatus, ToTaskManager};
use weir_types::deployment::{Placement, SubtaskState};
use weir_types::graph::{CalcSpec, Edge, Exchange, JobGraph, JobOptions, Operator, OperatorSpec, Output};
use weir_types::ids::{ClusterId, JobId, OperatorId, SubtaskId, TaskManagerId, Term};
use weir_types::job::JobState;
use weir_types::snapshot::{SnapshotTimings, SubtaskSnapshot};
use weir_types::time::Millis;

/// Slots of a TaskManager.
const SLOTS: u32 = 50;
const HEARTBEAT_MS: u64 = 1_000;

/// A cluster of running jobs, one per slot.
struct Cluster {
    core: Core,
    state: State,
    now: Millis,
    /// By TaskManager: its session, and the subtasks of each job that it runs.
    task_managers: BTreeMap<TaskManagerId, (SessionId, BTreeMap<JobId, Vec<SubtaskId>>)>,
}

impl Cluster {
    fn run(jobs: u32, graph: &JobGraph, idle_interval_ms: u64) -> Self {
        let core = Core::new(config(idle_interval_ms), ClusterId::new("c").unwrap(), Term(1), 0);
        let mut cluster = Self { core, state: State::default(), now: Millis(0), task_managers: BTreeMap::new() };
        cluster.tell(Event::TakeOver);
        (0..jobs.div_ceil(SLOTS)).for_each(|number| cluster.register(number));
        (0..jobs).for_each(|number| cluster.submit(number, graph));
        assert!(cluster.state.jobs.values().all(|job| job.state == JobState::Running));
        cluster
    }

    fn register(&mut self, number: u32) {
        let task_manager = TaskManagerId::new(format!("tm-{number}")).unwrap();
        let session = SessionId(number.into());
        self.task_managers.insert(task_manager.clone(), (session, BTreeMap::new()));
        let registration = Registration {
            cluster: None,
            task_manager,
            data_address: String::new(),
            http_address: String::new(),
            slots: SLOTS,
            process_id: 1,
            running: Vec::new(),
            release: weir_types::release::RELEASE.to_owned(),
        };
        self.tell(Event::Registered { registration, session });
    }

    fn submit(&mut self, number: u32, graph: &JobGraph) {
        let id = JobId::new(format!("{number:08}aaaa")).unwrap();
        let job = NewJob {
            request: None,
            id: id.clone(),
            name: format!("job-{number}"),
            sql: String::new(),
            owner: String::new(),
            namespace: String::new(),
            graph: graph.clone(),
            plan: String::new(),
            sources: Vec::new(),
            store: None,
            restore: None,
            allow_duplicates: false,
        };
        self.state.apply(self.now, Command::CreateJob(Box::new(job))).unwrap();
        self.tell(Event::Submitted(id));
    }

    /// All jobs restart at once.
    fn restart(mut self) -> Self {
        let error = Error::unavailable("the store does not answer");
        let jobs = self.state.jobs.values();
        let broken = jobs.map(|job| scheduler::Event::Resumed(job.id.clone(), job.attempt, error.clone()));
        self.tell_all(broken.map(Event::Schedule).collect());
        assert!(self.state.jobs.values().all(|job| job.state == JobState::Running && job.attempt.0 == 2));
        self
    }

    /// Advances time while the jobs are idle.
    fn wait(&mut self, seconds: u64) {
        let progress = |subtask: &SubtaskId| SubtaskProgress {
            splits: Vec::new(),
            subtask: subtask.clone(),
            rows_in: 0,
            rows_out: 0,
            late_rows: 0,
            watermark_ms: i64::MIN,
            state_bytes: 0,
            spill: Default::default(),
            lag: None,
            load: None,
            warnings: Vec::new(),
        };
        for _ in 0..seconds {
            self.now = self.now.plus(HEARTBEAT_MS);
            let heartbeats = self.task_managers.iter().map(|(from, (session, jobs))| {
                let message = FromTaskManager::Heartbeat(jobs.values().flatten().map(progress).collect());
                Event::Message { from: from.clone(), session: *session, message }
            });
            self.tell_all(heartbeats.chain([Event::Tick]).collect());
        }
    }

    fn tell(&mut self, event: Event) {
        self.tell_all([event].into());
    }

    /// Delivers `events` to the leader, and all events that they cause.
    fn tell_all(&mut self, mut events: VecDeque<Event>) {
        while let Some(event) = events.pop_front() {
            for effect in self.core.on(Now { clock: self.now, machine: self.now }, &self.state, event) {
                if let Effect::Send(from, session, message) = effect {
                    let answers = self.obey(&from, message).into_iter();
                    events.extend(answers.map(|message| Event::Message { from: from.clone(), session, message }));
                } else {
                    events.extend(self.carry_out(effect));
                }
            }
        }
    }

    fn carry_out(&mut self, effect: Effect) -> Option<Event> {
        Some(match effect {
            Effect::Next(event) => event,
            Effect::Commit(command, then) => Event::Committed(then, self.state.apply(self.now, command)),
            Effect::ReadSnapshot { record, attempt, placements, .. } => {
                Event::SnapshotRead { job: record.id, attempt, placements, read: Ok(Vec::new()) }
            }
            Effect::Prepare { record, attempt, placements, prepared, .. } => {
                Event::Prepared { job: record.id, attempt, placements, prepared: Ok(prepared) }
            }
            Effect::StartGroups { record, snapshot, .. } => {
                Event::Step(record.id, Step::GroupsStarted(snapshot, Ok(())))
            }
            Effect::Draft(record, entry, _) => {
                Event::Drafted { job: record.id, snapshot: entry.id, draft: Ok(Draft { written: 0, bytes: 500 }) }
            }
            Effect::Publish { job, snapshot, .. } => Event::Step(job, Step::Published(snapshot, Ok(()))),
            Effect::KeepPositions(_, entry) => Event::Kept(entry.id),
            Effect::Remove(entry, _) => Event::Removed { snapshot: entry.id, result: Ok(()) },
            _ => return None,
        })
    }

    /// Returns a TaskManager's responses to a command.
    fn obey(&mut self, task_manager: &TaskManagerId, message: ToTaskManager) -> Vec<FromTaskManager> {
        let (_, jobs) = self.task_managers.get_mut(task_manager).unwrap();
        let all_are = |state: SubtaskState, subtasks: Vec<SubtaskId>| {
            let status = |subtask| FromTaskManager::Status(SubtaskStatus::new(subtask, state.clone()));
            subtasks.into_iter().map(status).collect()
        };
        match message {
            ToTaskManager::Deploy(deployment) => {
                let job = &deployment.job;
                let attempt = deployment.attempt;
                let id = |at: &Placement| SubtaskId { job: job.clone(), chain: at.chain, index: at.index, attempt };
                let subtasks: Vec<_> = deployment.placements.iter().map(id).collect();
                jobs.insert(job.clone(), subtasks.clone());
                all_are(SubtaskState::Running, subtasks)
            }
            ToTaskManager::Cancel(cancel) => all_are(SubtaskState::Cancelled, jobs.remove(&cancel.job).unwrap()),
            ToTaskManager::Trigger(trigger) => {
                let ack = |subtask: &SubtaskId| SubtaskSnapshot {
                    subtask: subtask.clone(),
                    barrier: trigger.barrier.id,
                    snapshot: trigger.barrier.snapshot.clone(),
                    operators: Vec::new(),
                    timings: SnapshotTimings::default(),
                };
                jobs[&trigger.job].iter().map(ack).map(FromTaskManager::SnapshotAcked).collect()
            }
            _ => Vec::new(),
        }
    }
}

fn config(idle_interval_ms: u64) -> Config {
    Config {
        heartbeat_interval_ms: HEARTBEAT_MS,
        heartbeat_timeout_ms: 5_000,
        scheduler: scheduler::Config {
            cancel_timeout_ms: 10_000,
            recovery_wait_ms: 10_000,
            resource_wait_ms: 10_000,
            resource_stabilization_ms: 10_000,
            rebalance_delay_ms: None,
        },
        writers_timeout_ms: 10_000,
        idleness: Idleness { after_ms: HEARTBEAT_MS, interval_ms: idle_interval_ms },
        checkpoint_root: "/checkpoints".to_owned(),
        savepoint_root: "/savepoints".to_owned(),
        store_address: String::new(),
        abort_marker_bytes_max: 512,
        graph_hash: |_| String::new(),
        next_scheduled: |_, since| Ok(since),
        discovery_interval: |_| None,
        slot_checks: None,
    }
}

/// One operator that sends to all others, as the source of a script of many INSERTs does; a checkpoint every ten seconds.
fn graph(operators: u32) -> JobGraph {
    let schema = Arc::new(arrow::datatypes::Schema::empty());
    let operator = |id| Operator {
        id: OperatorId(id),
        uid: None,
        name: format!("operator {id}"),
        spec: OperatorSpec::Calc(CalcSpec { predicate: None, projection: Vec::new() }),
        schema: schema.clone(),
        parallelism_max: None,
    };
    let edge = |id| Edge {
        from: OperatorId(0),
        output: Output::Main,
        to: OperatorId(id),
        input: 0,
        exchange: Exchange::Hash { keys: Vec::new() },
    };
    JobGraph {
        name: "wide".to_owned(),
        options: JobOptions { checkpoint_interval_ms: Some(10_000), ..JobOptions::default() },
        operators: (0..operators).map(operator).collect(),
        edges: (1..operators).map(edge).collect(),
        expression_version: String::new(),
    }
}

/// Runs a benchmark at three sizes, with a new cluster each time.
fn at_sizes(
    criterion: &mut Criterion,
    name: &str,
    sizes: [u32; 3],
    make: impl Fn(u32) -> Cluster,
    run: fn(Cluster) -> Cluster,
) {
    let mut group = criterion.benchmark_group(name);
    group.sample_size(10);
    for size in sizes {
        group.throughput(Throughput::Elements(u64::from(size)));
        group.bench_function(BenchmarkId::from_parameter(size), |bencher| {
            bencher.iter_batched(|| make(size), run, BatchSize::PerIteration);
        });
    }
}

fn ten_seconds(mut cluster: Cluster) -> Cluster {
    cluster.wait(10);
    cluster
}

fn leader(criterion: &mut Criterion) {
    let jobs = [300, 1_000, 2_000];
    let checkpointed = |count, idle_interval_ms| ten_seconds(Cluster::run(count, &graph(1), idle_interval_ms));
    at_sizes(criterion, "all_jobs_restart", jobs, |count| checkpointed(count, 0), Cluster::restart);
    at_sizes(criterion, "ten_seconds_of_checkpointed_jobs", jobs, |count| checkpointed(count, 0), ten_seconds);
    at_sizes(criterion, "ten_seconds_of_idle_jobs", jobs, |count| checkpointed(count, 60_000), ten_seconds);
    // The job takes a checkpoint and is redeployed.
    let wide = |operators| Cluster::run(1, &graph(operators), 0);
    at_sizes(criterion, "job_of_many_operators", [300, 600, 1_200], wide, |cluster| ten_seconds(cluster).restart());
}

criterion_group!(benches, leader);
criterion_main!(benches);
