//! Single-process jobs for tests, which run the real task loop between scripted sources and collecting sinks.
//!
//! A test releases rows one at a time or in batches of its choice, sends barriers, and inspects the output. All
//! subtasks share the test's thread, so [`LocalJob::run_until_idle`] can run them until none can make progress, and no test has
//! to sleep.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use arrow::array::RecordBatch;
use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use weir_operators::element::Batch;
use weir_state::LocalCopies;
use weir_types::debloat::DebloatTarget;
use weir_types::deployment::Deployment;
use weir_types::ids::{BarrierId, SubtaskId};
use weir_types::snapshot::{Barrier, SplitPosition};
use weir_types::{Error, Result};

use crate::ConnectorFactory;
use crate::runtime::channel::channel;
use crate::runtime::grants::SnapshotGrants;
use crate::runtime::memory::MemoryBudget;
use crate::runtime::metrics::SubtaskMetrics;
use crate::runtime::plan::{SubtaskPlan, plan_subtasks};
use crate::runtime::subtask::{Control, Outcome, Subtask, SubtaskContext, SubtaskEvent};
use crate::sink::{Prepared, Sink, SinkContext};
use crate::source::{Source, SourceContext, SourceEvent};

/// The number of turns that [`LocalJob::run_until_idle`] gives each subtask. It exceeds the number of steps that a
/// test's rows need.
const SETTLE_TURNS: usize = 2000;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The rows of one split, and how far a source may read it.
#[derive(Clone, Debug)]
struct SplitScript {
    rows: RecordBatch,
    released: u64,
    cut: usize,
    bounded: bool,
}

#[derive(Default)]
struct ConnectorState {
    splits: BTreeMap<(String, String), SplitScript>,
    written: Vec<SinkBatch>,
    sink_blocked: bool,
    sink_failure: Option<Error>,
    prepare_failure: Option<Error>,
}

/// A batch that reached a sink.
#[derive(Clone, Debug)]
pub struct SinkBatch {
    /// The sink's table.
    pub table: String,
    /// The index of the sink subtask.
    pub subtask: u32,
    /// The attempt that wrote the batch.
    pub attempt: u32,
    /// The first barrier after the batch, whose snapshot covers it.
    pub barrier: Option<BarrierId>,
    /// The rows.
    pub batch: Batch,
}

/// A cloneable handle to connectors with in-memory tables.
#[derive(Clone, Default)]
pub struct TestConnectors {
    state: Arc<Mutex<ConnectorState>>,
    changed: Arc<Notify>,
}

impl TestConnectors {
    /// Sets the rows of a split. None are released yet; `cut` is the number of rows per batch.
    pub fn split(&self, table: &str, split: &str, rows: RecordBatch, cut: usize, bounded: bool) {
        let script = SplitScript { rows, released: 0, cut: cut.max(1), bounded };
        lock(&self.state).splits.insert((table.to_owned(), split.to_owned()), script);
    }

    /// Lets sources read the first `rows` rows of a split.
    pub fn release(&self, table: &str, split: &str, rows: u64) {
        if let Some(script) = lock(&self.state).splits.get_mut(&(table.to_owned(), split.to_owned())) {
            script.released = rows;
        }
        self.changed.notify_waiters();
    }

    /// Lets sources read everything.
    pub fn release_all(&self) {
        for script in lock(&self.state).splits.values_mut() {
            script.released = u64::MAX;
        }
        self.changed.notify_waiters();
    }

    /// Turns backpressure from the sinks on or off.
    pub fn block_sinks(&self, blocked: bool) {
        lock(&self.state).sink_blocked = blocked;
        self.changed.notify_waiters();
    }

    /// Makes every further write fail.
    pub fn fail_writes(&self, error: Option<Error>) {
        lock(&self.state).sink_failure = error;
    }

    /// Makes every further preparation for a snapshot fail.
    pub fn fail_prepares(&self, error: Option<Error>) {
        lock(&self.state).prepare_failure = error;
    }

    /// Returns the batches written so far, in order for each subtask.
    pub fn written(&self) -> Vec<SinkBatch> {
        lock(&self.state).written.clone()
    }

    /// Discards the output written after `barrier`, like a rollback to its snapshot.
    pub fn roll_back(&self, barrier: BarrierId) {
        lock(&self.state).written.retain(|written| written.barrier.is_some_and(|covered| covered <= barrier));
    }
}

impl ConnectorFactory for TestConnectors {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        let finished = context.splits.iter().map(|split| split.finished).collect();
        Ok(Box::new(ScriptedSource { connectors: self.clone(), context, finished, turn: 0 }))
    }

    fn sink(&self, context: SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(CollectingSink { connectors: self.clone(), context }))
    }
}

struct ScriptedSource {
    connectors: TestConnectors,
    context: SourceContext,
    finished: Vec<bool>,
    turn: usize,
}

impl ScriptedSource {
    fn ready(&mut self) -> Option<SourceEvent> {
        let state = lock(&self.connectors.state);
        let splits = &mut self.context.splits;
        let count = splits.len();
        for split in (0..count).map(|step| (self.turn + step) % count) {
            let SplitPosition { split: name, offset, .. } = &mut splits[split];
            let Some(script) = state.splits.get(&(self.context.spec.table.clone(), name.clone())) else { continue };
            let total = script.rows.num_rows() as u64;
            let readable = script.released.min(total).saturating_sub(*offset);
            if readable > 0 {
                let rows = script.rows.slice(*offset as usize, script.cut.min(readable as usize));
                *offset += rows.num_rows() as u64;
                self.turn = split + 1;
                return Some(SourceEvent::Rows {
                    split,
                    rows,
                    ops: None,
                    next_offset: *offset,
                    event_time_max_ms: None,
                });
            }
            if script.bounded && *offset == total && script.released >= total && !self.finished[split] {
                self.finished[split] = true;
                return Some(SourceEvent::SplitFinished { split });
            }
        }
        self.finished.iter().all(|finished| *finished).then_some(SourceEvent::End)
    }
}

#[async_trait(?Send)]
impl Source for ScriptedSource {
    fn can_pause(&self) -> bool {
        // The test decides when each row is read.
        false
    }

    async fn next(&mut self) -> Result<SourceEvent> {
        let changed = Arc::clone(&self.connectors.changed);
        loop {
            let mut notified = std::pin::pin!(changed.notified());
            notified.as_mut().enable();
            if let Some(event) = self.ready() {
                return Ok(event);
            }
            notified.await;
        }
    }

    fn take_dead_letters(&mut self) -> Vec<weir_operators::dead_letters::DeadLetter> {
        Vec::new()
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}

struct CollectingSink {
    connectors: TestConnectors,
    context: SinkContext,
}

#[async_trait(?Send)]
impl Sink for CollectingSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let mut state = lock(&self.connectors.state);
        if let Some(error) = &state.sink_failure {
            return Err(error.clone());
        }
        state.written.push(SinkBatch {
            table: self.context.spec.table.clone(),
            subtask: self.context.subtask,
            attempt: self.context.attempt,
            barrier: None,
            batch: batch.clone(),
        });
        Ok(())
    }

    async fn ready(&mut self) -> Result<()> {
        let changed = Arc::clone(&self.connectors.changed);
        loop {
            let mut notified = std::pin::pin!(changed.notified());
            notified.as_mut().enable();
            if !lock(&self.connectors.state).sink_blocked {
                return Ok(());
            }
            notified.await;
        }
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        let SinkContext { subtask, attempt, spec, .. } = &self.context;
        let mut state = lock(&self.connectors.state);
        for written in &mut state.written {
            if (written.subtask, written.attempt) == (*subtask, *attempt) && written.table == spec.table {
                written.barrier.get_or_insert(barrier.id);
            }
        }
        let failure = state.prepare_failure.clone();
        Ok(Box::pin(async move { failure.map_or(Ok(None), Err) }))
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// A job whose subtasks all run on the current thread. To be used within a [`tokio::task::LocalSet`].
pub struct LocalJob {
    controls: BTreeMap<SubtaskId, mpsc::Sender<Control>>,
    events: mpsc::Receiver<SubtaskEvent>,
    tasks: BTreeMap<SubtaskId, JoinHandle<Result<Outcome>>>,
    metrics: BTreeMap<SubtaskId, Arc<SubtaskMetrics>>,
}

impl LocalJob {
    /// Starts all subtasks of a single-TaskManager deployment, with channels of `channel_bytes`.
    ///
    /// # Errors
    /// If the deployment is inconsistent.
    pub async fn start(deployment: &Deployment, factory: &dyn ConnectorFactory, channel_bytes: usize) -> Result<Self> {
        Self::start_within(deployment, factory, channel_bytes, MemoryBudget::unlimited()).await
    }

    /// Like [`LocalJob::start`], but with a memory budget.
    ///
    /// # Errors
    /// As [`LocalJob::start`]; `RESOURCE_EXHAUSTED` if restored state does not fit.
    pub async fn start_within(
        deployment: &Deployment,
        factory: &dyn ConnectorFactory,
        channel_bytes: usize,
        memory: Arc<MemoryBudget>,
    ) -> Result<Self> {
        Self::start_paced(deployment, factory, channel_bytes, memory, None).await
    }

    /// Like [`LocalJob::start_within`], but subtasks pause between steps according to a seed, so that channels
    /// interleave in arbitrary order.
    ///
    /// # Errors
    /// As [`LocalJob::start`].
    pub async fn start_paced(
        deployment: &Deployment,
        factory: &dyn ConnectorFactory,
        channel_bytes: usize,
        memory: Arc<MemoryBudget>,
        seed: Option<u64>,
    ) -> Result<Self> {
        let Some(this) = deployment.placements.first().map(|placement| placement.task_manager.clone()) else {
            return Err(Error::invalid("nothing is placed"));
        };
        let plans = plan_subtasks(deployment, &this)?;
        let mut receivers = BTreeMap::new();
        let mut senders = BTreeMap::new();
        for endpoint in plans.iter().flat_map(|plan| &plan.outputs) {
            let (sender, receiver) = channel(channel_bytes, Arc::clone(&memory));
            senders.insert(endpoint.channel.clone(), sender);
            receivers.insert(endpoint.channel.clone(), receiver);
        }
        let (reporter, events) = mpsc::channel(1024);
        let mut job = Self { controls: BTreeMap::new(), events, tasks: BTreeMap::new(), metrics: BTreeMap::new() };
        let packer = Arc::default();
        let backlogs = Arc::default();
        for (number, plan) in (1..).zip(plans) {
            let (control, commands) = mpsc::channel(16);
            let metrics = Arc::new(SubtaskMetrics::default());
            let id = plan.id.clone();
            let inputs = plan.inputs.iter().filter_map(|end| receivers.remove_entry(&end.channel)).collect();
            let outputs = plan.outputs.iter().filter_map(|end| senders.remove_entry(&end.channel)).collect();
            let subtask = Subtask::build(SubtaskContext {
                functions: None,
                plan: SubtaskPlan { has_job_manager: false, ..plan },
                factory,
                inputs,
                outputs,
                control: commands,
                events: reporter.clone(),
                io: Handle::current(),
                files: Handle::current(),
                grants: SnapshotGrants::unlimited(),
                copies: LocalCopies::none(),
                packer: Arc::clone(&packer),
                backlogs: Arc::clone(&backlogs),
                metrics: Arc::clone(&metrics),
                memory: Arc::clone(&memory),
                debloat: DebloatTarget::OFF,
            });
            let mut subtask = subtask.await?;
            let running = async move { subtask.run().await };
            let task = match seed {
                None => tokio::task::spawn_local(running),
                Some(seed) => tokio::task::spawn_local(Paced::new(running, seed.wrapping_add(number))),
            };
            job.tasks.insert(id.clone(), task);
            job.controls.insert(id.clone(), control);
            job.metrics.insert(id, metrics);
        }
        Ok(job)
    }

    /// Sends a control message to every subtask.
    pub async fn tell(&self, control: Control) {
        for sender in self.controls.values() {
            // Sending fails if the subtask has ended.
            let _ended = sender.send(control.clone()).await;
        }
    }

    /// Sends a control message to one subtask.
    pub async fn tell_one(&self, subtask: &SubtaskId, control: Control) {
        if let Some(sender) = self.controls.get(subtask) {
            let _ended = sender.send(control).await;
        }
    }

    /// Runs the subtasks until they need more input, file I/O or a timer, and returns the events that they reported.
    /// The job should have no buffer timeout.
    pub async fn run_until_idle(&mut self) -> VecDeque<SubtaskEvent> {
        for _ in 0..SETTLE_TURNS {
            tokio::task::yield_now().await;
        }
        let mut events = VecDeque::new();
        while let Ok(event) = self.events.try_recv() {
            events.push_back(event);
        }
        events
    }

    /// Waits for the next event. Returns `None` once all subtasks have ended.
    pub async fn event(&mut self) -> Option<SubtaskEvent> {
        self.events.recv().await
    }

    /// Returns the ids of all subtasks.
    pub fn subtasks(&self) -> Vec<SubtaskId> {
        self.controls.keys().cloned().collect()
    }

    /// Returns the metrics of a subtask.
    pub fn metrics(&self, subtask: &SubtaskId) -> Option<&SubtaskMetrics> {
        self.metrics.get(subtask).map(Arc::as_ref)
    }

    /// Returns the subtasks that have ended.
    pub fn ended(&self) -> Vec<SubtaskId> {
        self.tasks.iter().filter(|(_, task)| task.is_finished()).map(|(id, _)| id.clone()).collect()
    }

    /// Waits for all subtasks to end, and returns their outcomes.
    pub async fn join(self) -> BTreeMap<SubtaskId, Result<Outcome>> {
        let mut outcomes = BTreeMap::new();
        for (id, task) in self.tasks {
            let outcome = task.await;
            let outcome = outcome
                .unwrap_or_else(|error| Err(Error::internal("a subtask panicked").with_detail(error.to_string())));
            outcomes.insert(id, outcome);
        }
        outcomes
    }
}

/// A subtask future that pauses at random to let other subtasks run.
struct Paced<F> {
    subtask: Pin<Box<F>>,
    dice: u64,
    /// The number of turns left in the current pause.
    pause: u64,
}

impl<F> Paced<F> {
    fn new(subtask: F, seed: u64) -> Self {
        Self { subtask: Box::pin(subtask), dice: seed, pause: 0 }
    }
}

impl<F: Future> Future for Paced<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if self.pause > 0 {
            self.pause -= 1;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.pause = if (self.dice >> 33).is_multiple_of(3) { (self.dice >> 40) % 60 } else { 0 };
        self.subtask.as_mut().poll(cx)
    }
}
