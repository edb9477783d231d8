//! The leader: one loop that takes events one by one, lets the core decide about them, and carries out what that says.
//!
//! Everything that is decided about jobs, snapshots and TaskManagers is in [`weir_coordination::leader`]. Here is what surrounds
//! it: the log, the store, storage, connections, and the clients with their requests and answers.
//!
//! Invariants: the loop never waits for a peer, a disk or a planner: work runs in tasks that report back as events.
//! Commands are committed in the order in which they were asked for: all that have come while the last ones were being
//! committed go together, so that they share a sync of the disks. Nothing that must survive is shown or acted on before its
//! commit. The replicated state may be ahead of what this leader has been told: by the rest of a group whose first command is
//! being looked at, and by a whole group that was applied a moment ago. What follows from a command goes by its reply.

mod catalogue;
mod clock;
mod commits;
mod confirmations;
mod effects;
mod explain;
mod health;
mod imports;
mod jobs;
mod policies;
mod prepare;
mod quotas;
mod rescale;
mod restores;
mod sessions;
mod snapshots;
mod takeover;
mod verifying;
mod views;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::{Notify, mpsc, oneshot, watch};
use weir_coordination::leader::{self, Core, Now, RestoreId};
use weir_coordination::metadata::{Command, JobRecord, Reply, SnapshotEntry, State};
use weir_proto::pb::client::v1 as pb;
use weir_replication::Node;
use weir_service::Shutdown;
use weir_state::manifest::Manifest;
use weir_store_client::StoreClient;
use weir_types::Result;
use weir_types::ids::{ClusterId, JobId, RequestId, SnapshotId, TaskManagerId, Term};
use weir_types::quota::QuotaLevel;

use crate::access::Authorizer;
use crate::cluster::metadata::{self, Machine};
use crate::config::Config;
use crate::event::{Answer, Event, RefusedRestore};
use crate::explain::Hosts;
use crate::planning::Planner;
use crate::snapshots::gc::Collector;
use crate::snapshots::pins::PinWatch;
use crate::snapshots::roots::Roots;
use crate::snapshots::stoppable::Stopper;
use clock::Clock;
use commits::Commits;
use confirmations::AwaitedSnapshot;
use imports::Examination;
use jobs::Submission;
use sessions::Session;
use verifying::Verifying;

/// What follows a commit.
enum Then {
    /// Whatever the core says.
    Core(leader::Then),
    /// The job is known: schedule it, and answer.
    Submitted(RequestId, JobId, Vec<String>, Answer<pb::SubmitReply>),
    /// The snapshot can no longer be referred to: answer, and remove it.
    Marked(SnapshotId, Answer<pb::DeleteSnapshotReply>),
    /// People say something else about the snapshot.
    Annotated(SnapshotId, Answer<pb::Snapshot>),
    PolicySet(RequestId, QuotaLevel, Answer<pb::Policy>),
    /// The policy of a level, as it was, is gone.
    PolicyRemoved(RequestId, QuotaLevel, Box<pb::Policy>, Answer<pb::Policy>),
    /// The limits of a level are set.
    QuotaSet(RequestId, QuotaLevel, Answer<pb::SetQuotaReply>),
    /// The job no longer waits for its sinks, and is cancelled next.
    Detached(JobId, Answer<pb::JobDetail>),
    /// Nothing but that somebody is told.
    Done(Answer<()>),
}

/// A JobManager that leads; see the module's documentation.
pub(crate) struct Leader {
    config: Config,
    checkpoint_root: String,
    savepoint_root: String,
    cluster: ClusterId,
    term: Term,
    node: Node<Machine>,
    store: StoreClient,
    planner: Planner,
    authorizer: Authorizer,
    events: mpsc::Sender<Event>,
    /// Requested when another JobManager leads, or this one ends: work in progress is given up.
    leadership: Shutdown,
    commits: Commits,
    clock: Clock,
    core: Core,
    /// What the core has still to be told, and whether it is being told something.
    untold: VecDeque<leader::Event>,
    is_telling: bool,
    sessions: BTreeMap<TaskManagerId, Session>,
    sessions_opened: u64,
    /// Whether the store does not answer.
    store_is_away: Arc<AtomicBool>,
    /// Manifests that wait until their bytes are charged.
    drafts: BTreeMap<SnapshotId, Manifest>,
    /// Who watches each job.
    watches: BTreeMap<JobId, watch::Sender<u64>>,
    /// Submissions that are being planned, and who waits for each snapshot that was asked for.
    planning: BTreeMap<RequestId, Submission>,
    waiters: BTreeMap<RequestId, Vec<Answer<pb::Snapshot>>>,
    /// Requests whose savepoint is durable, and that wait for its commit or for the end of the stopped job.
    awaited_snapshots: BTreeMap<JobId, Vec<AwaitedSnapshot>>,
    /// Who waits until it is in the log that a job is cancelled.
    cancels: BTreeMap<JobId, Vec<Answer<pb::JobDetail>>>,
    /// Who waits for each rescale.
    rescales: BTreeMap<RequestId, Vec<Answer<pb::RescaleJobReply>>>,
    /// Restores that are not possible, of which that is still to be said, and how many there were.
    refused_restores: BTreeMap<RestoreId, RefusedRestore>,
    restores_refused: u64,
    /// Savepoints of other clusters that are being looked at, and what ends the copying of those that are admitted.
    examining: BTreeMap<RequestId, Examination>,
    copying: BTreeMap<SnapshotId, Stopper>,
    /// Who waits for the first try to remove each snapshot, and what they will be told.
    deletions: BTreeMap<SnapshotId, Vec<(Answer<pb::DeleteSnapshotReply>, pb::DeleteSnapshotReply)>>,
    /// Notified when something was ended that may have left garbage.
    garbage: Arc<Notify>,
    /// Where attempts ran.
    hosts: Hosts,
    /// Who waits for the verification of which snapshot.
    verifying: BTreeMap<SnapshotId, Verifying>,
}

impl Leader {
    /// Leads until `shutdown` is requested or the log fails.
    ///
    /// # Errors
    /// If the log fails: somebody else has to lead, or nobody can.
    pub(crate) async fn lead(mut self, mut inbox: mpsc::Receiver<Event>, shutdown: Shutdown) -> Result<()> {
        tracing::info!(cluster = %self.cluster, term = %self.term, jobs = self.core.jobs().count(), "leading");
        let mut health_due = self.clock.now();
        loop {
            self.commits.start(&self.node);
            let deadline = self.next_examination_deadline().into_iter().fold(self.core.next_deadline(), Ord::min);
            let due = self.clock.instant_of(deadline);
            tokio::select! {
                biased;
                () = shutdown.requested() => break,
                committed = self.commits.next() => {
                    let (then, reply) = committed?;
                    self.clock.read();
                    self.on_committed(then, reply);
                }
                event = inbox.recv() => match event {
                    Some(event) => {
                        self.clock.read();
                        self.on_event(event);
                    }
                    None => break,
                },
                () = tokio::time::sleep_until(due) => self.clock.read(),
            }
            if self.core.next_deadline() <= self.clock.now() {
                self.tell(leader::Event::Tick);
            }
            self.expire_examinations(self.clock.now());
            if health_due <= self.clock.now() {
                health_due = self.clock.now().plus(health::PUBLISH_INTERVAL_MS);
                self.publish_health();
            }
        }
        tracing::info!("no longer leading");
        Ok(())
    }

    /// What cleans up behind this leader and its predecessors.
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

    /// What looks for pins that somebody has broken.
    pub(crate) fn pin_watch(&self) -> PinWatch {
        PinWatch {
            store: self.store.clone(),
            node: self.node.clone(),
            events: self.events.clone(),
            store_is_away: self.store_is_away.clone(),
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Core(event) => self.tell(event),
            Event::SessionOpened { registration, from, outbound, accepted } => {
                self.open_session(registration, from, outbound, accepted);
            }
            Event::Request(request) => self.on_request(request),
            Event::Planned { request, answer, planned } => self.on_planned(request, answer, planned),
            Event::RestorePlanned { snapshot, planned, to } => self.on_restore_planned(snapshot, planned, to),
            Event::Unrestorable { snapshot, why, refused } => self.refuse_restore(snapshot, why, refused),
            Event::Deletable { snapshot, command, to } => self.on_deletable(snapshot, command, to),
            Event::Drafted { job, snapshot, draft } => self.on_drafted(job, snapshot, draft),
            Event::Examined { request, wanted, examined } => self.on_examined(request, *wanted, examined),
            Event::CommitOverdue { job, snapshot } => self.on_commit_overdue(&job, &snapshot),
            Event::Verified { snapshot, report } => self.on_verified(snapshot, report),
        }
    }

    /// Lets the core decide about an event, and does what it says. What comes up meanwhile is next.
    fn tell(&mut self, event: leader::Event) {
        self.untold.push_back(event);
        if std::mem::replace(&mut self.is_telling, true) {
            return;
        }
        while let Some(event) = self.untold.pop_front() {
            let now = Now { clock: self.clock.now(), machine: metadata::now() };
            let effects = self.node.read(|machine| self.core.on(now, &machine.0, event));
            effects.into_iter().for_each(|effect| self.carry_out(effect));
        }
        self.is_telling = false;
    }

    /// Reads the replicated state.
    fn state<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.node.read(|machine| read(&machine.0))
    }

    fn record(&self, job: &JobId) -> Option<JobRecord> {
        self.state(|state| state.jobs.get(job).cloned())
    }

    fn entry(&self, snapshot: &SnapshotId) -> Option<SnapshotEntry> {
        self.state(|state| state.snapshots.get(snapshot).cloned())
    }

    /// Where snapshots are, as far as the log knows by now.
    fn roots(&self) -> Roots {
        self.state(|state| Roots::of(state, [&self.checkpoint_root, &self.savepoint_root]))
    }

    /// Commits a command after those that were asked for before.
    fn commit(&mut self, command: Command, then: Then) {
        self.commits.push(command, then);
    }

    fn on_committed(&mut self, then: Then, reply: Reply) {
        let then = match then {
            Then::Core(then) => return self.tell(leader::Event::Committed(then, reply)),
            then => then,
        };
        let admitted = reply.as_ref().map(|applied| applied.admitted.clone()).unwrap_or_default();
        self.follow(then, reply);
        if !admitted.is_empty() {
            self.tell(leader::Event::Admitted(admitted));
        }
    }

    fn follow(&mut self, then: Then, reply: Reply) {
        match then {
            Then::Core(then) => self.tell(leader::Event::Committed(then, reply)),
            Then::Submitted(request, job, warnings, to) => self.on_submitted(&request, &job, warnings, reply, to),
            Then::QuotaSet(_, level, to) => self.on_quota_set(&level, reply, to),
            Then::Detached(job, to) => self.on_detached(job, reply, to),
            Then::Done(to) => answer(to, reply.map(drop)),
            Then::Marked(snapshot, answer) => self.on_marked_deleted(snapshot, reply, answer),
            Then::Annotated(snapshot, to) => answer(to, reply.and_then(|_| self.snapshot_view(&snapshot))),
            Then::PolicySet(_, level, to) => self.on_policy_set(&level, reply, to),
            Then::PolicyRemoved(_, _, policy, to) => answer(to, reply.map(|_| *policy)),
        }
    }

    /// Runs work beside the loop; what it returns comes back as an event, if there is anything to say.
    fn work<E: Into<Option<Event>> + Send>(&self, work: impl Future<Output = E> + Send + 'static) {
        let events = self.events.clone();
        let leadership = self.leadership.clone();
        tokio::spawn(async move {
            let event = tokio::select! {
                event = work => event.into(),
                () = leadership.requested() => return,
            };
            let Some(event) = event else { return };
            // Without a leader there is nobody to tell: its successor finds out by itself.
            let _gone = events.send(event).await;
        });
    }
}

/// Answers a request; a client that has gone away aborts nothing.
fn answer<T>(to: oneshot::Sender<Result<T>>, result: Result<T>) {
    let _gone = to.send(result);
}
