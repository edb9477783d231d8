//! Starts this TaskManager's part of an attempt: plans the subtasks, connects their channels, and hands each subtask to
//! its slot.
//!
//! Every subtask produces exactly one [`TaskEvent::Ended`], however it ends, even if it panics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::backlogs::Backlogs;
use weir_dataflow::channel::{ChannelReceiver, ChannelSender, DeferredWakes, debloated_channel};
use weir_dataflow::grants::SnapshotGrants;
use weir_dataflow::memory::MemoryBudget;
use weir_dataflow::metrics::SubtaskMetrics;
use weir_dataflow::packs::Packer;
use weir_dataflow::plan::{Endpoint, Peer, SubtaskPlan, plan_subtasks};
use weir_dataflow::subtask::{Control, Outcome, Subtask, SubtaskContext, SubtaskEvent};
use weir_dataflow::write_lease::WriteLease;
use weir_functions::user::FunctionRuntime;
use weir_state::LocalCopies;
use weir_types::debloat::DebloatTarget;
use weir_types::deployment::{ChannelId, Deployment};
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::{OperatorUid, SubtaskId, TaskManagerId};
use weir_types::{Error, Result};
use weir_workers::{WorkerHost, job_runtime};

use crate::exchange::{self, DataPlane};
use crate::slots::Slots;
use crate::tasks::SubtaskKey;
use crate::writers::SnapshotWriters;

/// The capacity of a subtask's control message queue.
const CONTROLS_MAX: usize = 64;
/// A cancelled subtask that does not end by itself is dropped after this time.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);
/// The additional time after which a subtask that cannot be dropped, because it is still computing, is abandoned with
/// its thread.
const DROP_TIMEOUT: Duration = Duration::from_millis(200);

/// A lifecycle event of a subtask, as opposed to a report that the subtask sends itself.
#[derive(Debug)]
pub(crate) enum TaskEvent {
    /// The subtask has restored its state, its connectors and exchanges are ready, and its sinks have fenced older
    /// attempts.
    Running(SubtaskId),
    /// The subtask has ended and no longer occupies its slot.
    Ended(SubtaskId, Result<Outcome>),
}

/// The TaskManager's resources for running attempts.
pub(crate) struct Host {
    /// The lease under which the sinks write.
    pub(crate) write_lease: WriteLease,
    /// The id of this TaskManager.
    pub(crate) id: TaskManagerId,
    /// The compute threads.
    pub(crate) slots: Arc<Slots>,
    /// The exchanges with other TaskManagers.
    pub(crate) data_plane: Arc<DataPlane>,
    /// The memory budget for state and channels.
    pub(crate) memory: Arc<MemoryBudget>,
    /// Builds sources and sinks.
    pub(crate) connectors: Arc<dyn ConnectorFactory>,
    /// Starts the workers of user-defined functions.
    pub(crate) workers: Arc<WorkerHost>,
    /// The runtime for the network and file I/O of connectors.
    pub(crate) io: tokio::runtime::Handle,
    /// The threads that write snapshot files.
    pub(crate) writers: SnapshotWriters,
    /// The grants that limit how many bytes snapshots may write.
    pub(crate) grants: Arc<SnapshotGrants>,
    /// The local copies of checkpoint files.
    pub(crate) copies: Arc<LocalCopies>,
    /// The capacity of a channel in bytes.
    pub(crate) channel_bytes: usize,
    /// The debloating target, which limits batches and buffers by the time needed to consume them.
    pub(crate) debloat: DebloatTarget,
    /// The timer that wakes the receivers of wide exchanges.
    pub(crate) deferred_wakes: Arc<DeferredWakes>,
    /// The queue of subtask lifecycle events to the control loop.
    pub(crate) events: mpsc::Sender<TaskEvent>,
    /// The queue of subtask reports to the control loop.
    pub(crate) reports: mpsc::Sender<SubtaskEvent>,
}

/// The resources that the subtasks of one deployment share.
#[derive(Clone)]
struct JobResources {
    files: tokio::runtime::Handle,
    packer: Arc<Packer>,
    backlogs: Arc<Backlogs>,
    functions: Option<Arc<dyn FunctionRuntime>>,
}

/// A subtask that has been handed to its slot.
#[derive(Debug)]
pub(crate) struct Launched {
    /// The sender of control messages. Dropping it cancels the subtask.
    pub(crate) control: mpsc::Sender<Control>,
    /// The subtask's metrics.
    pub(crate) metrics: Arc<SubtaskMetrics>,
    /// The subtask's source operator, if any. Barriers are injected at sources.
    pub(crate) source: Option<OperatorUid>,
    /// The display name, made of the operators' names.
    pub(crate) name: String,
    /// The token that cancels the subtask and its channels.
    pub(crate) cancelled: CancellationToken,
}

impl Host {
    /// Creates a channel with this TaskManager's bounds.
    fn channel(&self, id: &ChannelId) -> (ChannelSender, ChannelReceiver) {
        let (sender, receiver) = debloated_channel(self.channel_bytes, self.debloat, self.memory.for_job(&id.job));
        (sender.with_deferred_wakes(self.deferred_wakes.clone()), receiver)
    }

    /// Starts the subtasks that `deployment` places on this TaskManager, except those that are already `running`.
    ///
    /// # Errors
    /// If the deployment is invalid, in which case none of its subtasks is started.
    pub(crate) fn launch(
        &self,
        deployment: &Deployment,
        cancelled: &CancellationToken,
        running: &BTreeSet<SubtaskKey>,
    ) -> Result<BTreeMap<SubtaskId, Launched>> {
        let mut plans = plan_subtasks(deployment, &self.id)?;
        plans.iter_mut().for_each(|plan| plan.write_lease = self.write_lease.clone());
        plans.retain(|plan| !running.contains(&(plan.id.chain, plan.id.index)));
        if let Some(plan) = plans.iter().find(|plan| plan.slot as usize >= self.slots.count()) {
            let count = self.slots.count();
            return Err(Error::invalid(format!("subtask {} is placed in slot {} of {count}", plan.id, plan.slot)));
        }
        let mut wiring = Wiring { host: self, ends: BTreeMap::new() };
        let wired = plans.into_iter().map(|plan| {
            let cancelled = cancelled.child_token();
            let inputs = wiring.inputs(&plan, &cancelled)?;
            let outputs = wiring.outputs(&plan, &cancelled)?;
            Ok((plan, inputs, outputs, cancelled))
        });
        let wired: Vec<_> = wired.collect::<Result<_>>()?;
        let job = JobResources {
            files: self.writers.of_job(&deployment.placements, &self.id).clone(),
            packer: Arc::default(),
            backlogs: Arc::default(),
            functions: job_runtime(&self.workers, deployment),
        };
        let mut launched = BTreeMap::new();
        for (plan, inputs, outputs, cancelled) in wired {
            launched.insert(plan.id.clone(), self.start(plan, inputs, outputs, job.clone(), cancelled)?);
        }
        Ok(launched)
    }

    fn start(
        &self,
        plan: SubtaskPlan,
        inputs: Vec<(ChannelId, ChannelReceiver)>,
        outputs: Vec<(ChannelId, ChannelSender)>,
        job: JobResources,
        cancelled: CancellationToken,
    ) -> Result<Launched> {
        let JobResources { files, packer, backlogs, functions } = job;
        let (control, inbox) = mpsc::channel(CONTROLS_MAX);
        let span = weir_service::job_log::span(&plan.id.job);
        // The metrics hold warnings, which are logged in the span in which they were created.
        let metrics = Arc::new(span.in_scope(SubtaskMetrics::default));
        let operators = || plan.chain.operators.iter().filter_map(|id| plan.graph.operator(*id));
        let source = operators().find(|operator| matches!(operator.spec, OperatorSpec::Source(_)));
        let source = source.and_then(|operator| operator.uid.clone());
        let name = operators().map(|operator| operator.name.as_str()).collect::<Vec<_>>().join(" -> ");
        let id = plan.id.clone();
        let slot = plan.slot;
        let connectors = self.connectors.clone();
        let events = self.events.clone();
        let token = cancelled.clone();
        let parts = Parts {
            plan,
            inputs,
            outputs,
            control: inbox,
            reports: self.reports.clone(),
            io: self.io.clone(),
            files,
            grants: self.grants.clone(),
            copies: self.copies.clone(),
            packer,
            backlogs,
            metrics: metrics.clone(),
            memory: self.memory.for_job(&id.job),
            debloat: self.debloat,
            functions,
        };
        // The first task to report the end takes the id, so the end is reported only once.
        let end = Arc::new(Mutex::new(Some(id)));
        let taken = end.clone();
        let left = events.clone();
        let (here, gone) = oneshot::channel::<()>();
        let start = move || {
            let task = tokio::task::spawn_local(run(parts, connectors, events.clone(), cancelled).instrument(span));
            let watch = async move {
                let outcome = task.await.unwrap_or_else(|error| Err(panicked(error)));
                report(&end, outcome, &events).await;
                drop(here);
            };
            Box::pin(watch) as futures::future::LocalBoxFuture<'static, ()>
        };
        let thread = self.slots.start(slot, Box::new(start))?;
        let slots = self.slots.clone();
        let overdue = overdue(token.clone(), CANCEL_TIMEOUT + DROP_TIMEOUT);
        self.io.spawn(async move {
            tokio::select! {
                _ = gone => {}
                () = overdue => {
                    tracing::warn!(slot, "a cancelled subtask is still running: its slot continues on a new thread");
                    if let Err(error) = slots.leave(&thread) {
                        tracing::error!(slot, %error, "a slot is blocked by a cancelled subtask that is still running");
                    }
                    report(&taken, Ok(Outcome::Cancelled), &left).await;
                }
            }
        });
        Ok(Launched { control, metrics, source, name, cancelled: token })
    }
}

/// Reports the outcome of a subtask, unless it has already been reported.
async fn report(end: &Mutex<Option<SubtaskId>>, outcome: Result<Outcome>, events: &mpsc::Sender<TaskEvent>) {
    let unreported = end.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(id) = unreported {
        // The receiver lives as long as the process.
        let _closing_down = events.send(TaskEvent::Ended(id, outcome)).await;
    }
}

/// Waits until `timeout` after the subtask is cancelled.
async fn overdue(cancelled: CancellationToken, timeout: Duration) {
    cancelled.cancelled().await;
    tokio::time::sleep(timeout).await;
}

/// The components from which a subtask is built. They are moved to its slot's thread.
struct Parts {
    plan: SubtaskPlan,
    inputs: Vec<(ChannelId, ChannelReceiver)>,
    outputs: Vec<(ChannelId, ChannelSender)>,
    control: mpsc::Receiver<Control>,
    reports: mpsc::Sender<SubtaskEvent>,
    io: tokio::runtime::Handle,
    files: tokio::runtime::Handle,
    grants: Arc<SnapshotGrants>,
    copies: Arc<LocalCopies>,
    packer: Arc<Packer>,
    backlogs: Arc<Backlogs>,
    metrics: Arc<SubtaskMetrics>,
    memory: Arc<MemoryBudget>,
    debloat: DebloatTarget,
    functions: Option<Arc<dyn FunctionRuntime>>,
}

async fn run(
    parts: Parts,
    connectors: Arc<dyn ConnectorFactory>,
    events: mpsc::Sender<TaskEvent>,
    cancelled: CancellationToken,
) -> Result<Outcome> {
    let Parts {
        plan,
        inputs,
        outputs,
        control,
        reports,
        io,
        files,
        grants,
        copies,
        packer,
        backlogs,
        metrics,
        memory,
        debloat,
        functions,
    } = parts;
    let id = plan.id.clone();
    let context = SubtaskContext {
        plan,
        factory: connectors.as_ref(),
        inputs,
        outputs,
        control,
        events: reports,
        io,
        files,
        grants,
        copies,
        packer,
        backlogs,
        metrics,
        memory: Arc::clone(&memory),
        debloat,
        functions,
    };
    let ready = async {
        let mut subtask = Subtask::build(context).await?;
        subtask.set_connectors(connectors.clone());
        subtask.ready().await?;
        Ok::<_, Error>(subtask)
    };
    let mut subtask = tokio::select! {
        biased;
        () = cancelled.cancelled() => return Ok(Outcome::Cancelled),
        ready = ready => ready?,
        error = memory.evicted() => return Err(error),
    };
    let _closing_down = events.send(TaskEvent::Running(id)).await;
    tokio::select! {
        // An error after cancellation counts as cancelled. An earlier error remains a failure, even though it causes
        // other subtasks to be cancelled.
        outcome = subtask.run() => outcome.or_else(|error| match cancelled.is_cancelled() {
            true => Ok(Outcome::Cancelled),
            false => Err(error),
        }),
        error = memory.evicted() => Err(error),
        () = overdue(cancelled.clone(), CANCEL_TIMEOUT) => Ok(Outcome::Cancelled),
    }
}

fn panicked(error: tokio::task::JoinError) -> Error {
    let detail = match error.try_into_panic() {
        Ok(payload) => match payload.downcast::<String>() {
            Ok(message) => *message,
            Err(payload) => payload.downcast_ref::<&str>().copied().unwrap_or("no message").to_owned(),
        },
        Err(error) => error.to_string(),
    };
    Error::internal("a subtask panicked").with_detail(detail).with_hint("See the TaskManager's log for the location.")
}

/// Connects the two ends of each channel.
struct Wiring<'a> {
    host: &'a Host,
    /// The ends of local channels that are waiting for their subtask to be wired.
    ends: BTreeMap<ChannelId, (Option<ChannelSender>, Option<ChannelReceiver>)>,
}

impl Wiring<'_> {
    fn inputs(
        &mut self,
        plan: &SubtaskPlan,
        cancelled: &CancellationToken,
    ) -> Result<Vec<(ChannelId, ChannelReceiver)>> {
        let connect = |Endpoint { channel: id, peer, .. }: &Endpoint| {
            let receiver = match peer {
                Peer::Local => {
                    let (sender, receiver) = self.local(id);
                    let kept = self.ends.entry(id.clone()).or_insert((sender, None));
                    receiver.or_else(|| kept.1.take())
                }
                Peer::Remote { .. } => {
                    let (sender, receiver) = self.host.channel(id);
                    self.host.data_plane.receive(channel_of(id, &plan.graph, cancelled)?, sender)?;
                    Some(receiver)
                }
            };
            let receiver = receiver.ok_or_else(|| Error::internal(format!("channel {id} has two receivers")))?;
            Ok((id.clone(), receiver))
        };
        plan.inputs.iter().map(connect).collect()
    }

    fn outputs(
        &mut self,
        plan: &SubtaskPlan,
        cancelled: &CancellationToken,
    ) -> Result<Vec<(ChannelId, ChannelSender)>> {
        let connect = |Endpoint { channel: id, peer, .. }: &Endpoint| {
            let sender = match peer {
                Peer::Local => {
                    let (sender, receiver) = self.local(id);
                    let kept = self.ends.entry(id.clone()).or_insert((None, receiver));
                    sender.or_else(|| kept.0.take())
                }
                Peer::Remote { task_manager, data_address } => {
                    let (sender, receiver) = self.host.channel(id);
                    let peer = exchange::Peer { task_manager: task_manager.clone(), address: data_address.clone() };
                    self.host.data_plane.send(&peer, channel_of(id, &plan.graph, cancelled)?, receiver)?;
                    Some(sender)
                }
            };
            let sender = sender.ok_or_else(|| Error::internal(format!("channel {id} has two senders")))?;
            Ok((id.clone(), sender))
        };
        plan.outputs.iter().map(connect).collect()
    }

    /// Creates a local channel and returns both ends, or neither if the channel was already created for its other
    /// subtask.
    fn local(&self, id: &ChannelId) -> (Option<ChannelSender>, Option<ChannelReceiver>) {
        if self.ends.contains_key(id) {
            return (None, None);
        }
        let (sender, receiver) = self.host.channel(id);
        (Some(sender), Some(receiver))
    }
}

/// Describes a channel to or from another TaskManager. The channel is cancelled together with the local subtask.
fn channel_of(id: &ChannelId, graph: &JobGraph, cancelled: &CancellationToken) -> Result<exchange::Channel> {
    let edge = graph.edges.get(id.edge as usize);
    let described =
        edge.and_then(|edge| Some((graph.edge_schema(edge)?.clone(), graph.operator(edge.to)?.name.clone())));
    let (schema, operator) = described.ok_or_else(|| Error::invalid(format!("channel {id} has no edge")))?;
    Ok(exchange::Channel { id: id.clone(), schema, operator, cancelled: cancelled.clone() })
}
