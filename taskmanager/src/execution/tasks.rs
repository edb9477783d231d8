//! Tracks the attempts that run on this TaskManager. It takes commands and events, returns messages for the JobManager,
//! and never blocks.
//!
//! Invariants:
//!
//! - At most one attempt of a job runs at a time. A newer attempt starts when the last subtask of the older one has
//!   ended, except for the subtasks that it takes over. Those keep running, and code outside this file addresses them
//!   by the new attempt's number.
//! - Commands from an older term, and deployments of an attempt that has ended, are rejected, with a response if the
//!   protocol has one.
//! - A terminal state ignores all later events, and is kept until a JobManager releases the attempt. A new leader
//!   therefore learns about attempts that ended while there was no leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use weir_dataflow::subtask::{Control, Outcome, SubtaskEvent};
use weir_service::failpoint;
use weir_types::control::{
    AddSplits, CancelAttempt, FinishAttempt, FromTaskManager, Grant, GrantRequest, PauseTtl, ReleaseInput,
    RetainSubtasks, SnapshotDeclined, SnapshotOutcome, SubtaskProgress, SubtaskStatus, ToTaskManager, TriggerBarrier,
};
use weir_types::deployment::{Deployment, SubtaskState};
use weir_types::event_time::{SourceReport, SourceUpdate};
use weir_types::ids::{Attempt, BarrierId, ChainId, JobId, SubtaskId, SubtaskIndex, Term};
use weir_types::snapshot::{Barrier, SubtaskSnapshot};
use weir_types::{Code, Error, Result};

use super::task::Task;
use crate::attempt::{Host, TaskEvent};
use crate::fences::Fences;
use crate::loads::{Load, Loads};

/// The maximum number of ended attempts that are kept until a JobManager releases them. Beyond it, the oldest are
/// evicted, and their jobs restart if a new leader still needed their outcome.
const OVER_MAX: usize = 256;

/// The attempts that run here.
pub(crate) struct Tasks {
    host: Host,
    term: Term,
    fences: Fences,
    attempts: BTreeMap<JobId, Running>,
    /// Deployments that are waiting for an earlier attempt to end.
    waiting: BTreeMap<JobId, Box<Deployment>>,
    /// For each job, the next attempt and the subtasks that it takes over, on any TaskManager.
    retained: BTreeMap<JobId, (Attempt, BTreeSet<SubtaskKey>)>,
    /// The ended attempts, oldest first.
    over: VecDeque<(JobId, Attempt)>,
    /// Whether the leader has sent the jobs' shares of memory since its last heartbeat.
    has_fresh_shares: bool,
}

/// A subtask within a job.
pub(crate) type SubtaskKey = (ChainId, SubtaskIndex);

/// One attempt's subtasks on this TaskManager.
struct Running {
    attempt: Attempt,
    subtasks: BTreeMap<SubtaskId, Task>,
    cancelled: CancellationToken,
    /// The load measurements for the in-flight snapshot.
    loads: Option<Loads>,
    /// The thread that writes the attempt's snapshot files.
    files: tokio::runtime::Handle,
}

impl Running {
    fn is_over(&self) -> bool {
        self.subtasks.values().all(|task| task.state.is_terminal())
    }

    fn cancel(&mut self) {
        self.cancelled.cancel();
        self.subtasks.values_mut().for_each(Task::cancel);
    }

    /// Transfers the `retained` subtasks to `attempt`, and cancels all others.
    fn retain(&mut self, attempt: Attempt, retained: &BTreeSet<SubtaskKey>) {
        let takes_over = attempt == self.attempt || attempt == self.attempt.next();
        for (id, mut task) in std::mem::take(&mut self.subtasks) {
            let stays = takes_over && id.attempt == self.attempt && retained.contains(&(id.chain, id.index));
            if !stays && !task.state.is_terminal() {
                task.cancel();
            }
            // An ended subtask cannot be taken over. It is reported as failed when the attempt is deployed.
            let id = if stays && !task.state.is_terminal() { SubtaskId { attempt, ..id } } else { id };
            self.subtasks.insert(id, task);
        }
        self.attempt = attempt;
    }
}

impl Tasks {
    pub(crate) fn new(host: Host) -> Self {
        Self {
            host,
            term: Term(0),
            fences: Fences::default(),
            attempts: BTreeMap::new(),
            waiting: BTreeMap::new(),
            retained: BTreeMap::new(),
            over: VecDeque::new(),
            has_fresh_shares: false,
        }
    }

    /// Adopts a JobManager's term, or rejects it if it is stale.
    pub(crate) fn enter_term(&mut self, term: Term) -> Result<()> {
        if term < self.term {
            return Err(Error::fenced(format!("the JobManager's term {term} has been superseded"))
                .with_detail(format!("a JobManager of term {} has since sent commands", self.term)));
        }
        self.term = term;
        Ok(())
    }

    /// Executes a command, and returns the messages to send immediately.
    pub(crate) fn on_command(&mut self, command: ToTaskManager) -> Vec<FromTaskManager> {
        match command {
            ToTaskManager::Deploy(deployment) => self.deploy(deployment),
            ToTaskManager::Cancel(CancelAttempt { term, job, attempt }) => {
                if self.commands(term, "cancel", &job) {
                    self.cancel(&job, attempt)
                } else {
                    Vec::new()
                }
            }
            ToTaskManager::Retain(RetainSubtasks { term, job, attempt, subtasks }) => {
                if self.commands(term, "retain", &job) {
                    self.retain(job, attempt, subtasks);
                }
                Vec::new()
            }
            ToTaskManager::Trigger(TriggerBarrier { term, job, attempt, barrier }) => {
                if self.commands(term, "trigger", &job) { self.trigger(&job, attempt, &barrier) } else { Vec::new() }
            }
            ToTaskManager::Grant(Grant { term, subtask, snapshot, bytes }) => {
                if self.commands(term, "grant", &subtask.job) {
                    tracing::debug!(%subtask, %snapshot, bytes, "granted");
                    self.host.grants.grant(&self.own_name(subtask), &snapshot, bytes);
                }
                Vec::new()
            }
            ToTaskManager::AddSplits(added) => {
                if self.commands(added.term, "add splits", &added.job) {
                    self.add_splits(added);
                }
                Vec::new()
            }
            ToTaskManager::SourceUpdate(SourceUpdate { term, subtask, peers }) => {
                if self.commands(term, "source update", &subtask.job)
                    && let Some(running) = self.attempts.get(&subtask.job)
                    && let Some(inbox) = running.subtasks.get(&subtask).and_then(Task::empty_inbox)
                {
                    let _has_ended = inbox.try_send(Control::PeerTime(peers));
                }
                Vec::new()
            }
            ToTaskManager::ReleaseInput(ReleaseInput { term, job, attempt, source, offset }) => {
                if self.commands(term, "release input", &job) {
                    self.tell(&job, attempt, &Control::ReleaseInput(offset), |task| {
                        task.source.as_ref() == Some(&source) && task.empty_inbox().is_some()
                    });
                }
                Vec::new()
            }
            ToTaskManager::PauseTtl(PauseTtl { term, job, attempt, duration_ms }) => {
                if self.commands(term, "pause TTL", &job) {
                    self.tell(&job, attempt, &Control::PauseTtl(duration_ms), |task| task.empty_inbox().is_some());
                }
                Vec::new()
            }
            ToTaskManager::Finish(FinishAttempt { term, job, attempt }) => {
                if self.commands(term, "finish", &job) {
                    self.tell(&job, attempt, &Control::Finish, |_| true);
                }
                Vec::new()
            }
            ToTaskManager::SnapshotOutcome(outcome) => {
                self.outcome(outcome);
                Vec::new()
            }
            ToTaskManager::Heartbeat(term) => {
                if self.commands(term, "heartbeat", &"") && !std::mem::take(&mut self.has_fresh_shares) {
                    self.host.memory.set_shares(&BTreeMap::new());
                }
                Vec::new()
            }
            ToTaskManager::MemoryShares(shares) => {
                if self.commands(shares.term, "memory shares", &"") {
                    self.has_fresh_shares = true;
                    self.host.memory.set_shares(&shares.bytes);
                }
                Vec::new()
            }
            ToTaskManager::Registered(_) => {
                tracing::warn!("registered twice in one session");
                Vec::new()
            }
        }
    }

    /// Returns whether a command with this term is accepted, and logs a rejection.
    fn commands(&mut self, term: Term, command: &str, job: &dyn std::fmt::Display) -> bool {
        match self.enter_term(term) {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(command, %job, %error, "command refused");
                false
            }
        }
    }

    fn deploy(&mut self, deployment: Box<Deployment>) -> Vec<FromTaskManager> {
        let Deployment { term, ref job, attempt, .. } = *deployment;
        let takes_over = self.retained.get(job).is_some_and(|(by, _)| *by == attempt);
        if self.attempts.get(job).is_some_and(|running| running.attempt == attempt && !takes_over)
            || self.waiting.get(job).is_some_and(|waiting| waiting.attempt == attempt)
        {
            tracing::info!(%job, %attempt, "attempt deployed again, ignored");
            return Vec::new();
        }
        if let Err(error) = self.enter_term(term).and_then(|()| self.fences.raise_to_new(job, attempt)) {
            tracing::warn!(%job, %attempt, %error, "deployment refused");
            return self.failed(&deployment, &error);
        }
        // From now on, exchanges reject earlier attempts.
        self.host.data_plane.begin(job, attempt);
        let job = job.clone();
        let replaced = self.waiting.insert(job.clone(), deployment);
        let mut messages = replaced.map_or_else(Vec::new, |replaced| self.cancelled(&replaced));
        if let Some(running) = self.attempts.get_mut(&job).filter(|_| !takes_over) {
            tracing::info!(%job, old = %running.attempt, new = %attempt, "attempt replaced");
            running.cancel();
        }
        messages.extend(self.start_waiting(&job));
        messages
    }

    /// Starts the job's waiting deployment if nothing of an earlier attempt is left.
    fn start_waiting(&mut self, job: &JobId) -> Vec<FromTaskManager> {
        let Some(attempt) = self.waiting.get(job).map(|waiting| waiting.attempt) else { return Vec::new() };
        let blocks = |(id, task): (&SubtaskId, &Task)| id.attempt != attempt && !task.state.is_terminal();
        if self.attempts.get(job).is_some_and(|running| running.subtasks.iter().any(blocks)) {
            return Vec::new();
        }
        let Some(deployment) = self.waiting.remove(job) else { return Vec::new() };
        let mut subtasks = self.attempts.remove(job).map(|running| running.subtasks).unwrap_or_default();
        subtasks.retain(|id, _| id.attempt == attempt);
        let retained = self.retained.remove(job).filter(|(by, _)| *by == attempt);
        let retained = retained.map(|(_, subtasks)| subtasks).unwrap_or_default();
        // A retained subtask that is no longer running fails the attempt, because it cannot be restarted alone.
        let here = self.placed_here(&deployment).filter(|id| retained.contains(&(id.chain, id.index)));
        let gone = here.filter(|id| !subtasks.contains_key(id)).map(|id| {
            let error = Error::unavailable(format!("subtask {id} ended before the attempt could take it over"));
            status(&id, &SubtaskState::Failed(error))
        });
        let mut messages: Vec<_> = gone.collect();
        let cancelled = CancellationToken::new();
        match self.host.launch(&deployment, &cancelled, &retained) {
            Ok(launched) => {
                let taken_over = subtasks.len();
                let started = launched.len();
                subtasks.extend(launched.into_iter().map(|(id, launched)| (id, Task::new(launched, attempt))));
                tracing::info!(%job, %attempt, started, taken_over, "attempt deployed");
                messages.extend(subtasks.iter().map(|(id, task)| FromTaskManager::Status(task.status(id))));
            }
            Err(error) => {
                cancelled.cancel();
                tracing::warn!(%job, %attempt, %error, "deployment failed");
                self.host.data_plane.end(job, attempt);
                messages.extend(self.failed(&deployment, &error));
            }
        }
        if !subtasks.is_empty() {
            let files = self.host.writers.of_job(&deployment.placements, &self.host.id).clone();
            self.attempts.insert(job.clone(), Running { attempt, subtasks, cancelled, loads: None, files });
        }
        messages
    }

    /// Keeps the given subtasks of a job running as part of `attempt`, and cancels the others.
    fn retain(&mut self, job: JobId, attempt: Attempt, subtasks: BTreeSet<SubtaskKey>) {
        if let Err(error) = self.fences.check(&job, attempt) {
            return tracing::warn!(%job, %attempt, %error, "command refused");
        }
        tracing::info!(%job, %attempt, subtasks = subtasks.len(), "stopping all subtasks of the job except the retained ones");
        let before = self.attempts.get_mut(&job).map(|running| {
            let before = running.attempt;
            running.retain(attempt, &subtasks);
            before
        });
        if before != Some(attempt) {
            self.retained.insert(job, (attempt, subtasks));
        }
    }

    /// Translates a subtask's own id to its external id, which differs if a later attempt has taken it over.
    pub(crate) fn named(&self, id: SubtaskId) -> SubtaskId {
        let Some(running) = self.attempts.get(&id.job) else { return id };
        let now = SubtaskId { attempt: running.attempt, ..id.clone() };
        let is_it = running.subtasks.get(&now).is_some_and(|task| task.started_in == id.attempt);
        if is_it { now } else { id }
    }

    /// Rewrites a grant request to use the subtask's external id.
    pub(crate) fn renamed(&self, message: FromTaskManager) -> FromTaskManager {
        match message {
            FromTaskManager::GrantWanted(wanted) => {
                FromTaskManager::GrantWanted(GrantRequest { subtask: self.named(wanted.subtask), ..wanted })
            }
            other => other,
        }
    }

    /// Translates a subtask's external id to its own id, which has the attempt in which it was started.
    fn own_name(&self, id: SubtaskId) -> SubtaskId {
        let task = self.attempts.get(&id.job).and_then(|running| running.subtasks.get(&id));
        let started_in = task.map_or(id.attempt, |task| task.started_in);
        SubtaskId { attempt: started_in, ..id }
    }

    fn failed(&self, deployment: &Deployment, error: &Error) -> Vec<FromTaskManager> {
        let failed = SubtaskState::Failed(error.clone());
        self.placed_here(deployment).map(|id| status(&id, &failed)).collect()
    }

    fn cancelled(&self, deployment: &Deployment) -> Vec<FromTaskManager> {
        self.placed_here(deployment).map(|id| status(&id, &SubtaskState::Cancelled)).collect()
    }

    fn placed_here<'a>(&'a self, deployment: &'a Deployment) -> impl Iterator<Item = SubtaskId> + 'a {
        let here = deployment.placements.iter().filter(|placement| placement.task_manager == self.host.id);
        here.map(|placement| SubtaskId {
            job: deployment.job.clone(),
            chain: placement.chain,
            index: placement.index,
            attempt: deployment.attempt,
        })
    }

    fn cancel(&mut self, job: &JobId, attempt: Attempt) -> Vec<FromTaskManager> {
        // This fails only if a newer attempt is known, which this command does not affect.
        let _newer_runs = self.fences.raise(job, attempt);
        let waiting = match self.waiting.get(job) {
            Some(waiting) if waiting.attempt <= attempt => self.waiting.remove(job),
            _ => None,
        };
        if let Some(running) = self.attempts.get_mut(job).filter(|running| running.attempt <= attempt) {
            tracing::info!(%job, attempt = %running.attempt, "attempt cancelled");
            running.cancel();
        }
        // A deployment that has not started ends immediately. Report that, because the JobManager is waiting for it.
        waiting.map_or_else(Vec::new, |waiting| {
            tracing::info!(%job, attempt = %waiting.attempt, "attempt cancelled before it started");
            self.host.data_plane.end(job, waiting.attempt);
            self.cancelled(&waiting)
        })
    }

    fn trigger(&mut self, job: &JobId, attempt: Attempt, barrier: &Barrier) -> Vec<FromTaskManager> {
        tracing::debug!(%job, %attempt, snapshot = %barrier.snapshot, barrier = %barrier.id, "barrier triggered");
        if let Err(error) = self.runs_here(job, attempt) {
            tracing::warn!(%job, %attempt, snapshot = %barrier.snapshot, %error, "snapshot declined");
            // Decline with a placeholder subtask id, because the attempt's subtasks on this TaskManager are unknown.
            let subtask = SubtaskId { job: job.clone(), chain: ChainId(0), index: SubtaskIndex(0), attempt };
            let (barrier, snapshot) = (barrier.id, barrier.snapshot.clone());
            return vec![FromTaskManager::SnapshotDeclined(SnapshotDeclined { subtask, barrier, snapshot, error })];
        }
        if let Some(running) = self.attempts.get_mut(job) {
            let alive = running.subtasks.iter().filter(|(_, task)| !task.state.is_terminal());
            let alive = alive.map(|(id, task)| (id.clone(), Arc::clone(&task.metrics)));
            running.loads = Some(Loads::begin(barrier.id, alive));
        }
        let trigger = Control::Trigger(barrier.clone());
        // A subtask with inputs that misses the trigger only aligns the barrier.
        self.tell(job, attempt, &trigger, |task| task.source.is_none());
        let deaf = self.tell(job, attempt, &trigger, |task| task.source.is_some());
        let declined = deaf.into_iter().map(|(subtask, error)| {
            tracing::warn!(%subtask, snapshot = %barrier.snapshot, %error, "snapshot declined");
            let (barrier, snapshot) = (barrier.id, barrier.snapshot.clone());
            FromTaskManager::SnapshotDeclined(SnapshotDeclined { subtask, barrier, snapshot, error })
        });
        declined.collect()
    }

    /// Sends each source subtask the new splits that are assigned to it.
    fn add_splits(&mut self, AddSplits { job, attempt, splits, are_held, .. }: AddSplits) {
        let Some(running) = self.attempts.get_mut(&job).filter(|running| running.attempt == attempt) else {
            return tracing::debug!(%job, %attempt, "received splits for an attempt that is not running here");
        };
        for (id, task) in &mut running.subtasks {
            let own = splits.iter().filter(|split| Some(&split.uid) == task.source.as_ref() && split.index == id.index);
            let own: Vec<_> = own.map(|split| split.position.clone()).collect();
            let Some(inbox) = task.control.as_ref().filter(|_| !own.is_empty()) else { continue };
            if let Err(mpsc::error::TrySendError::Full(_)) =
                inbox.try_send(Control::AddSplits { splits: own, are_held })
            {
                // No other subtask would read these splits, so cancel this one and let the next attempt read them.
                tracing::error!(subtask = %id, "cancelling a subtask that cannot accept new splits: its control queue is full");
                task.cancel();
            }
        }
    }

    /// Returns an error unless the attempt runs on this TaskManager.
    fn runs_here(&self, job: &JobId, attempt: Attempt) -> Result<()> {
        if self.attempts.get(job).is_some_and(|running| running.attempt == attempt) {
            return Ok(());
        }
        self.fences.check(job, attempt)?;
        Err(Error::new(Code::FailedPrecondition, format!("attempt {attempt} of job {job} is not running here"))
            .with_detail("it has not started yet, or it has ended"))
    }

    fn outcome(&mut self, outcome: SnapshotOutcome) {
        let SnapshotOutcome { term, job, attempt, barrier, snapshot, failure } = outcome;
        if !self.commands(term, "outcome", &job) {
            return;
        }
        match &failure {
            None => tracing::info!(%job, %attempt, %snapshot, "snapshot completed"),
            Some(error) => tracing::warn!(%job, %attempt, %snapshot, code = %error.code, %error, "snapshot failed"),
        }
        if self.host.copies.is_on() {
            let copies = self.host.copies.clone();
            let job = job.clone();
            let completed = failure.is_none();
            // Use the job's writer thread, so that the deletion runs after the pending writes of those files.
            let files = self.attempts.get(&job).map_or(self.host.writers.spare(), |running| &running.files);
            files.spawn_blocking(move || copies.ended(&job, barrier, completed));
        }
        if let Some(running) = self.attempts.get_mut(&job).filter(|running| running.attempt == attempt) {
            let loads = running.loads.take_if(|loads| loads.barrier == barrier);
            for (subtask, load) in loads.iter().flat_map(Loads::rest).filter(|_| failure.is_some()) {
                let Load { busy_percent, backpressured_percent } = load;
                let name = running.subtasks.get(subtask).map(|task| task.name.as_str()).unwrap_or_default();
                tracing::warn!(%snapshot, %subtask, name, busy_percent, backpressured_percent, "had not acknowledged");
            }
        }
        // Wake the writers that are waiting for a grant before notifying their subtasks.
        self.host.grants.end(&job, attempt, barrier, &snapshot, failure.clone());
        self.tell(&job, attempt, &Control::Outcome { barrier, failure }, |_| true);
    }

    /// Sends a control message to the attempt's subtasks that match `concerns`, and returns those that could not
    /// receive it.
    fn tell(
        &mut self,
        job: &JobId,
        attempt: Attempt,
        control: &Control,
        concerns: impl Fn(&Task) -> bool,
    ) -> Vec<(SubtaskId, Error)> {
        let Some(running) = self.attempts.get(job).filter(|running| running.attempt == attempt) else {
            tracing::debug!(%job, %attempt, ?control, "no such attempt here");
            return Vec::new();
        };
        let mut deaf = Vec::new();
        for (id, task) in running.subtasks.iter().filter(|(_, task)| concerns(task)) {
            let told = task.control.as_ref().map(|inbox| inbox.try_send(control.clone()));
            match told {
                Some(Ok(())) => {}
                Some(Err(mpsc::error::TrySendError::Full(_))) => {
                    let error =
                        Error::new(Code::ResourceExhausted, format!("the control queue of subtask {id} is full"));
                    tracing::warn!(subtask = %id, ?control, "subtask's control queue is full");
                    deaf.push((id.clone(), error));
                }
                Some(Err(mpsc::error::TrySendError::Closed(_))) | None => {
                    let error = Error::new(Code::FailedPrecondition, format!("subtask {id} has ended"));
                    deaf.push((id.clone(), error));
                }
            }
        }
        deaf
    }

    /// Handles a subtask's lifecycle event, and returns the messages for the JobManager.
    pub(crate) fn on_event(&mut self, event: TaskEvent) -> Vec<FromTaskManager> {
        let (id, state) = match event {
            TaskEvent::Running(id) => (id, SubtaskState::Running),
            TaskEvent::Ended(id, outcome) => {
                let state = match outcome {
                    Ok(Outcome::Finished(transactions)) => {
                        let named = self.named(id.clone());
                        let running = self.attempts.get_mut(&named.job);
                        if let Some(task) = running.and_then(|running| running.subtasks.get_mut(&named)) {
                            task.transactions = transactions;
                        }
                        // At this point the output is durable, but the JobManager has not been told.
                        failpoint::reach("subtask.finished");
                        SubtaskState::Finished
                    }
                    Ok(Outcome::Cancelled) => SubtaskState::Cancelled,
                    Err(error) => SubtaskState::Failed(error),
                };
                (id, state)
            }
        };
        let id = self.named(id);
        let mut messages = self.change(&id, state);
        messages.extend(self.start_waiting(&id.job));
        messages
    }

    /// Handles a subtask's report, and returns the messages for the JobManager.
    pub(crate) fn on_report(&mut self, report: SubtaskEvent) -> Vec<FromTaskManager> {
        match report {
            SubtaskEvent::Drained(id) => self.change(&self.named(id), SubtaskState::Drained),
            SubtaskEvent::SourceReport(SourceReport { subtask, time }) => {
                vec![FromTaskManager::SourceReport(SourceReport { subtask: self.named(subtask), time })]
            }
            SubtaskEvent::SnapshotAcked(snapshot) => {
                let snapshot = SubtaskSnapshot { subtask: self.named(snapshot.subtask), ..snapshot };
                self.host.copies.acknowledged(&snapshot);
                metrics::counter!("weir_taskmanager_snapshots_acknowledged_total").increment(1);
                let load = self.load_of(&snapshot.subtask, snapshot.barrier);
                tracing::debug!(subtask = %snapshot.subtask, snapshot = %snapshot.snapshot,
                    busy_percent = load.map(|load| load.busy_percent),
                    backpressured_percent = load.map(|load| load.backpressured_percent), "snapshot acknowledged");
                if snapshot.operators.iter().any(|operator| operator.prepared.is_some()) {
                    // At this point the transaction is prepared, but the JobManager has not been told.
                    failpoint::reach("sink.prepared");
                }
                vec![FromTaskManager::SnapshotAcked(snapshot)]
            }
            SubtaskEvent::SnapshotDeclined(declined) => {
                let declined = SnapshotDeclined { subtask: self.named(declined.subtask), ..declined };
                metrics::counter!("weir_taskmanager_snapshots_declined_total").increment(1);
                vec![FromTaskManager::SnapshotDeclined(declined)]
            }
        }
    }

    fn load_of(&mut self, subtask: &SubtaskId, barrier: BarrierId) -> Option<Load> {
        let running = self.attempts.get_mut(&subtask.job).filter(|running| running.attempt == subtask.attempt)?;
        running.loads.as_mut().filter(|loads| loads.barrier == barrier)?.take(subtask)
    }

    fn change(&mut self, id: &SubtaskId, state: SubtaskState) -> Vec<FromTaskManager> {
        let Some(running) = self.attempts.get_mut(&id.job) else { return Vec::new() };
        let Some(task) = running.subtasks.get_mut(id) else { return Vec::new() };
        if rank(&state) <= rank(&task.state) {
            return Vec::new();
        }
        task.state = match state {
            // The error may only mean that a peer was cancelled slightly earlier.
            SubtaskState::Failed(error) if error.code == Code::Unavailable && task.cancelled.is_cancelled() => {
                SubtaskState::Cancelled
            }
            state => state,
        };
        let changed = FromTaskManager::Status(task.status(id));
        if !task.state.is_terminal() {
            return vec![changed];
        }
        task.control = None;
        match &task.state {
            SubtaskState::Failed(error) => {
                metrics::counter!("weir_taskmanager_subtask_failures_total").increment(1);
                let hint = error.hint.as_deref().unwrap_or_default();
                tracing::warn!(subtask = %id, name = task.name, %error, hint, "subtask failed");
            }
            state => tracing::info!(subtask = %id, ?state, "subtask ended"),
        }
        // Send the final metrics before the terminal state.
        let messages = vec![FromTaskManager::Heartbeat(vec![task.metrics.progress(id.clone())]), changed];
        if running.is_over() {
            let started_in: BTreeSet<Attempt> = running.subtasks.values().map(|task| task.started_in).collect();
            started_in.into_iter().for_each(|attempt| self.host.data_plane.end(&id.job, attempt));
            self.over.push_back((id.job.clone(), running.attempt));
        }
        messages
    }

    /// Returns the progress of every subtask that has not ended.
    pub(crate) fn progress(&self) -> Vec<SubtaskProgress> {
        let live = self.subtasks().filter(|(_, task)| !task.state.is_terminal());
        live.map(|(id, task)| task.metrics.progress(id.clone())).collect()
    }

    /// Returns the status of every subtask, including those waiting to start, and ended ones until
    /// [`Tasks::forget_ended`] removes them. A new leader reconciles this list with the replicated log.
    pub(crate) fn statuses(&self) -> Vec<SubtaskStatus> {
        let here = self.subtasks().map(|(id, task)| task.status(id));
        let waiting = self.waiting.values().flat_map(|waiting| self.placed_here(waiting));
        let waiting = waiting.map(|subtask| SubtaskStatus::new(subtask, SubtaskState::Starting));
        here.chain(waiting).collect()
    }

    /// Iterates over the subtasks of all attempts.
    pub(crate) fn subtasks(&self) -> impl Iterator<Item = (&SubtaskId, &Task)> {
        self.attempts.values().flat_map(|running| &running.subtasks)
    }

    /// Deletes the local state copies of jobs that have not run here for a long time.
    pub(crate) fn clear_copies(&self) {
        let copies = &self.host.copies;
        if copies.note_running(|job| self.attempts.keys().any(|running| running.as_str() == job)) {
            let copies = copies.clone();
            self.host.writers.spare().spawn_blocking(move || copies.remove_idle());
        }
    }

    /// Returns whether any ended attempt can be removed.
    pub(crate) fn has_ended(&self) -> bool {
        self.over.len() > OVER_MAX || self.over.iter().any(|over| !self.is_remembered(over))
    }

    /// Removes the ended attempts that the JobManager has released, and the oldest ones beyond the limit.
    pub(crate) fn forget_ended(&mut self) {
        let mut over = std::mem::take(&mut self.over);
        let excess = over.len().saturating_sub(OVER_MAX);
        let forgotten: Vec<_> = over.drain(..excess).collect();
        over.retain(|over| self.is_remembered(over));
        self.over = over;
        for (job, attempt) in &forgotten {
            self.attempts.retain(|id, running| id != job || running.attempt != *attempt);
        }
        self.attempts.retain(|_, running| !running.is_over() || !running.cancelled.is_cancelled());
        self.host.grants.retain_jobs(|job| self.attempts.contains_key(job) || self.waiting.contains_key(job));
    }

    /// Returns whether an ended attempt is still tracked and has not been released by a cancellation.
    fn is_remembered(&self, (job, attempt): &(JobId, Attempt)) -> bool {
        let running = self.attempts.get(job).filter(|running| running.attempt == *attempt);
        running.is_some_and(|running| !running.cancelled.is_cancelled())
    }

    /// Cancels all attempts and discards the waiting deployments.
    pub(crate) fn cancel_all(&mut self) {
        self.waiting.clear();
        self.attempts.values_mut().for_each(Running::cancel);
    }

    /// Returns whether all subtasks have ended.
    pub(crate) fn is_idle(&self) -> bool {
        self.attempts.values().all(Running::is_over)
    }
}

/// Returns the rank of a state. A subtask only moves to higher ranks, and all terminal states share the highest.
fn rank(state: &SubtaskState) -> u8 {
    match state {
        SubtaskState::Starting => 0,
        SubtaskState::Running => 1,
        SubtaskState::Drained => 2,
        SubtaskState::Finished | SubtaskState::Failed(_) | SubtaskState::Cancelled => 3,
    }
}

fn status(subtask: &SubtaskId, state: &SubtaskState) -> FromTaskManager {
    FromTaskManager::Status(SubtaskStatus::new(subtask.clone(), state.clone()))
}
