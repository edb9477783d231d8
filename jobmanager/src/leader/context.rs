//! The facilities that all handlers of the leader share: its services, the core, and the queue of its actions.
//!
//! Invariant: effects and commands are executed in the order in which handlers have caused them, and before the next event.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use tokio::sync::{Notify, mpsc};
use weir_coordination::leader::{Core, Effect, Event as CoreEvent, Now};
use weir_coordination::metadata::{Command, JobRecord, Reply, SnapshotEntry, State};
use weir_raft_log::Node;
use weir_service::Shutdown;
use weir_store_client::StoreClient;
use weir_types::Error;
use weir_types::Result;
use weir_types::ids::{ClusterId, JobId, RequestId, SnapshotId, Term};

use super::Then;
use super::clock::Clock;
use super::commits::Commits;
use super::store_quotas::StoreQuotas;
use crate::access::Authorizer;
use crate::changelogs::Changelogs;
use crate::cluster::metadata::{self, Machine};
use crate::config::Config;
use crate::event::Event;
use crate::inputs::InputMonitor;
use crate::planning::Planner;
use crate::snapshots::gc::Collector;
use crate::snapshots::pins::PinWatch;
use crate::snapshots::roots::Roots;

/// The settings and handles that do not change during a term.
pub(crate) struct Services {
    pub(super) config: Config,
    pub(super) checkpoint_root: String,
    pub(super) savepoint_root: String,
    pub(super) cluster: ClusterId,
    pub(super) term: Term,
    pub(super) node: Node<Machine>,
    pub(super) store: StoreClient,
    pub(super) store_quotas: StoreQuotas,
    pub(super) inputs: InputMonitor,
    pub(super) changelogs: Changelogs,
    pub(super) planner: Planner,
    pub(super) authorizer: Authorizer,
    pub(super) events: mpsc::Sender<Event>,
    /// Requested when this JobManager is deposed or shuts down. It cancels the background work.
    pub(super) leadership: Shutdown,
    /// Whether the stream store is unreachable.
    pub(super) store_is_away: Arc<AtomicBool>,
    /// Wakes the garbage collector after an operation that may have left garbage.
    pub(super) garbage: Arc<Notify>,
}

impl Services {
    /// Returns the garbage collector, which cleans up after this leader and its predecessors.
    pub(crate) fn collector(&self) -> Collector {
        Collector {
            cluster: self.cluster.clone(),
            store: self.store.clone(),
            node: self.node.clone(),
            checkpoint_root: self.checkpoint_root.clone(),
            savepoint_root: self.savepoint_root.clone(),
            garbage: self.garbage.clone(),
        }
    }

    /// Returns the task that watches for broken stream pins.
    pub(crate) fn pin_watch(&self) -> PinWatch {
        PinWatch {
            store: self.store.clone(),
            node: self.node.clone(),
            events: self.events.clone(),
            store_is_away: self.store_is_away.clone(),
        }
    }
}

/// An operation that the event loop executes after the current handler has returned.
pub(super) enum Action {
    Effect(Effect),
    Commit(Command, Then),
}

/// A handler's access to the cluster.
pub(super) struct Context {
    services: Services,
    core: Core,
    clock: Clock,
    actions: VecDeque<Action>,
    commits: Commits,
    /// The reasons why the targets of replications lack tables or columns of their sources.
    replication_problems: BTreeMap<JobId, Error>,
}

impl Context {
    pub(super) fn new(services: Services, core: Core) -> Self {
        let clock = Clock::start(services.config.heartbeat.interval_ms);
        Self {
            services,
            core,
            clock,
            actions: VecDeque::new(),
            commits: Commits::default(),
            replication_problems: BTreeMap::new(),
        }
    }

    pub(super) fn services(&self) -> &Services {
        &self.services
    }

    pub(super) fn core(&self) -> &Core {
        &self.core
    }

    pub(super) fn replication_problem(&self, job: &JobId) -> Option<&Error> {
        self.replication_problems.get(job)
    }

    pub(super) fn set_replication_problem(&mut self, job: &JobId, problem: Option<Error>) {
        self.replication_problems.remove(job);
        self.replication_problems.extend(problem.map(|problem| (job.clone(), problem)));
    }

    pub(super) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Reads the replicated state.
    pub(super) fn state<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.services.node.read(|machine| read(&machine.0))
    }

    pub(super) fn record(&self, job: &JobId) -> Option<JobRecord> {
        self.state(|state| state.jobs.get(job).cloned())
    }

    pub(super) fn entry(&self, snapshot: &SnapshotId) -> Option<SnapshotEntry> {
        self.state(|state| state.snapshots.get(snapshot).cloned())
    }

    /// Returns the reply that the log has recorded for a request.
    pub(super) fn answered(&self, request: &RequestId) -> Option<Reply> {
        self.state(|state| state.requests.get(request).map(|answered| answered.reply.clone()))
    }

    /// Returns the snapshot roots according to the current replicated state.
    pub(super) fn roots(&self) -> Roots {
        self.state(|state| Roots::of(state, [&self.services.checkpoint_root, &self.services.savepoint_root]))
    }

    /// Passes an event to the core at once, and queues the resulting effects.
    pub(super) fn dispatch(&mut self, event: CoreEvent) {
        let now = Now { clock: self.clock.now(), machine: metadata::now() };
        let effects = self.services.node.read(|machine| self.core.on(now, &machine.0, event));
        self.actions.extend(effects.into_iter().map(Action::Effect));
    }

    /// Queues a command to be committed after all earlier ones.
    pub(super) fn commit(&mut self, command: Command, then: Then) {
        self.actions.push_back(Action::Commit(command, then));
    }

    /// Returns the follow-up actions of the commands of earlier events whose results have not been processed.
    pub(super) fn open_commits(&self) -> impl Iterator<Item = &Then> {
        self.commits.open()
    }

    /// Runs `work` in a background task until it completes or leadership ends. Its result, if any, is sent to the loop
    /// as an event.
    pub(super) fn work<E: Into<Option<Event>> + Send>(&self, work: impl Future<Output = E> + Send + 'static) {
        self.spawn(Box::pin(async move { work.await.into() }));
    }

    /// Takes a boxed future, so that the code of a task is not compiled again for each caller.
    fn spawn(&self, work: BoxFuture<'static, Option<Event>>) {
        let events = self.services.events.clone();
        let leadership = self.services.leadership.clone();
        tokio::spawn(async move {
            let event = tokio::select! {
                event = work => event,
                () = leadership.requested() => return,
            };
            let Some(event) = event else { return };
            // Sending fails only if the leader has stopped. Its successor discovers the outcome independently.
            let _gone = events.send(event).await;
        });
    }

    /// Runs `work` in a background task and passes the resulting event to the core.
    pub(super) fn work_for_core(&self, work: impl Future<Output = CoreEvent> + Send + 'static) {
        self.work(async move { Event::Core(work.await) });
    }
}

/// The operations that only the event loop calls.
impl Context {
    pub(super) fn read_clock(&mut self) {
        self.clock.read();
    }

    pub(super) fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Adds a command to the next group.
    pub(super) fn enqueue(&mut self, command: Command, then: Then) {
        self.commits.push(command, then);
    }

    /// See [`Commits::start`].
    pub(super) fn start_commit(&mut self) {
        self.commits.start(&self.services.node);
    }

    /// See [`Commits::next`].
    pub(super) async fn next_commit(&mut self) -> Result<(Then, Reply)> {
        self.commits.next().await
    }
}
