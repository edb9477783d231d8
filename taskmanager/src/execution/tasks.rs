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
use weir_dataflow::metrics::SubtaskMetrics;
use weir_dataflow::subtask::{Control, Outcome, SubtaskEvent};
use weir_service::failpoint;
use weir_types::control::{
    AddSplits, CancelAttempt, FinishAttempt, FromTaskManager, Grant, GrantRequest, RetainSubtasks, SnapshotDeclined,
    SnapshotOutcome, SubtaskProgress, SubtaskStatus, ToTaskManager, TriggerBarrier,
};
use weir_types::deployment::{Deployment, SubtaskState};
use weir_types::ids::{Attempt, BarrierId, ChainId, JobId, OperatorUid, SubtaskId, SubtaskIndex, Term};
use weir_types::snapshot::{Barrier, SubtaskSnapshot};
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use crate::attempt::{Host, Launched, TaskEvent};
use crate::fences::Fences;
use crate::loads::{Load, Loads};

/// Attempts that are over and that no JobManager has let go; beyond it the oldest are forgotten, and their jobs restart if a
/// new JobManager should still have to know.
const OVER_MAX: usize = 256;

/// The attempts that run here.
pub(crate) struct Tasks {
    host: Host,
    term: Term,
    fences: Fences,
    attempts: BTreeMap<JobId, Running>,
    /// Deployments that wait for a lower attempt to be gone.
    waiting: BTreeMap<JobId, Box<Deployment>>,
    /// What the next attempt of a job takes over: whose it is then, and which subtasks, wherever they run.
    retained: BTreeMap<JobId, (Attempt, BTreeSet<SubtaskKey>)>,
    /// Attempts that are over, oldest first.
    over: VecDeque<(JobId, Attempt)>,
}

/// A subtask within a job.
pub(crate) type SubtaskKey = (ChainId, SubtaskIndex);

/// One attempt's subtasks on this TaskManager.
struct Running {
    attempt: Attempt,
    subtasks: BTreeMap<SubtaskId, Task>,
    cancelled: CancellationToken,
    /// Of the snapshot in flight.
    loads: Option<Loads>,
    /// The thread that writes its snapshot files.
    files: tokio::runtime::Handle,
}

/// One subtask.
pub(crate) struct Task {
    /// The uncommitted transactions of its sinks, once it has finished.
    transactions: Vec<SinkTransaction>,
    /// As last reported.
    pub(crate) state: SubtaskState,
    /// Its counters.
    pub(crate) metrics: Arc<SubtaskMetrics>,
    /// The names of its operators.
    pub(crate) name: String,
    control: Option<mpsc::Sender<Control>>,
    /// The source that it reads.
    source: Option<OperatorUid>,
    cancelled: CancellationToken,
    /// The attempt that it was started in, by which it calls itself.
    started_in: Attempt,
}

impl Task {
    fn status(&self, id: &SubtaskId) -> SubtaskStatus {
        SubtaskStatus { subtask: id.clone(), state: self.state.clone(), transactions: self.transactions.clone() }
    }

    fn cancel(&mut self) {
        self.cancelled.cancel();
        // A subtask whose control channel closes stops as if told to.
        self.control = None;
    }
}

impl Running {
    fn is_over(&self) -> bool {
        self.subtasks.values().all(|task| task.state.is_terminal())
    }

    fn cancel(&mut self) {
        self.cancelled.cancel();
        self.subtasks.values_mut().for_each(Task::cancel);
    }

    /// Stops all but these; they are `attempt`'s from now on.
    fn retain(&mut self, attempt: Attempt, retained: &BTreeSet<SubtaskKey>) {
        let takes_over = attempt == self.attempt || attempt == self.attempt.next();
        for (id, mut task) in std::mem::take(&mut self.subtasks) {
            let stays = takes_over && id.attempt == self.attempt && retained.contains(&(id.chain, id.index));
            if !stays && !task.state.is_terminal() {
                task.cancel();
            }
            // One that has ended cannot be taken over: whoever deploys the attempt hears of that.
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
        }
    }

    /// Refuses a JobManager whose term is over.
    pub(crate) fn enter_term(&mut self, term: Term) -> Result<()> {
        if term < self.term {
            return Err(Error::fenced(format!("the JobManager's term {term} has been superseded"))
                .with_detail(format!("a JobManager of term {} has since sent commands", self.term)));
        }
        self.term = term;
        Ok(())
    }

    /// Carries out a command; what it has to say at once is returned.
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
                self.commands(term, "heartbeat", &"");
                Vec::new()
            }
            ToTaskManager::Registered(_) => {
                tracing::warn!("registered twice in one session");
                Vec::new()
            }
        }
    }

    /// Whether a command of this term counts.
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
        // From here on, exchanges refuse the attempts below.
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
        // What should have run on and did not breaks the attempt: it cannot be started alone.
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

    /// Only these subtasks of a job run on, in this attempt.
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

    /// What a subtask is called outside of itself: an attempt may have taken it over.
    pub(crate) fn named(&self, id: SubtaskId) -> SubtaskId {
        let Some(running) = self.attempts.get(&id.job) else { return id };
        let now = SubtaskId { attempt: running.attempt, ..id.clone() };
        let is_it = running.subtasks.get(&now).is_some_and(|task| task.started_in == id.attempt);
        if is_it { now } else { id }
    }

    /// What a subtask's writers ask for, in its name outside.
    pub(crate) fn renamed(&self, message: FromTaskManager) -> FromTaskManager {
        match message {
            FromTaskManager::GrantWanted(wanted) => {
                FromTaskManager::GrantWanted(GrantRequest { subtask: self.named(wanted.subtask), ..wanted })
            }
            other => other,
        }
    }

    /// What a subtask calls itself.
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
        // Refused below only if something newer runs, which this command does not mean.
        let _newer_runs = self.fences.raise(job, attempt);
        let waiting = match self.waiting.get(job) {
            Some(waiting) if waiting.attempt <= attempt => self.waiting.remove(job),
            _ => None,
        };
        if let Some(running) = self.attempts.get_mut(job).filter(|running| running.attempt <= attempt) {
            tracing::info!(%job, attempt = %running.attempt, "attempt cancelled");
            running.cancel();
        }
        // What has not started ends at once, and whoever cancels it waits to hear so.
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
            // In the name of the attempt: which subtasks it should have here is not known.
            let subtask = SubtaskId { job: job.clone(), chain: ChainId(0), index: SubtaskIndex(0), attempt };
            let (barrier, snapshot) = (barrier.id, barrier.snapshot.clone());
            return vec![FromTaskManager::SnapshotDeclined(SnapshotDeclined { subtask, barrier, snapshot, error })];
        }
        if let Some(running) = self.attempts.get_mut(job) {
            let alive = running.subtasks.iter().filter(|(_, task)| !task.state.is_terminal());
            let alive = alive.map(|(id, task)| (id.clone(), Arc::clone(&task.metrics)));
            running.loads = Some(Loads::begin(barrier.id, alive));
        }
        let deaf = self.tell(job, attempt, &Control::Trigger(barrier.clone()), |task| task.source.is_some());
        let declined = deaf.into_iter().map(|(subtask, error)| {
            tracing::warn!(%subtask, snapshot = %barrier.snapshot, %error, "snapshot declined");
            let (barrier, snapshot) = (barrier.id, barrier.snapshot.clone());
            FromTaskManager::SnapshotDeclined(SnapshotDeclined { subtask, barrier, snapshot, error })
        });
        declined.collect()
    }

    /// Gives each source subtask its share of the splits that have come.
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
                // Nobody else reads them: the next attempt does.
                tracing::error!(subtask = %id, "cancelling a subtask that cannot accept new splits: its control queue is full");
                task.cancel();
            }
        }
    }

    /// Refuses what is meant for an attempt that does not run here.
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
            // On the job's own thread, so that it follows the writing of the files that it deletes.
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
        // Writers that wait for a grant are woken before their subtasks hear of it.
        self.host.grants.end(&job, attempt, barrier, &snapshot, failure.clone());
        self.tell(&job, attempt, &Control::Outcome { barrier, failure }, |_| true);
    }

    /// Tells the attempt's subtasks something; returns those that could not be told.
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

    /// Takes note of what happened to a subtask.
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
                        // Its output is durable, and nobody knows.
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

    /// Passes on what a subtask reports.
    pub(crate) fn on_report(&mut self, report: SubtaskEvent) -> Vec<FromTaskManager> {
        match report {
            SubtaskEvent::Drained(id) => self.change(&self.named(id), SubtaskState::Drained),
            SubtaskEvent::SnapshotAcked(snapshot) => {
                let snapshot = SubtaskSnapshot { subtask: self.named(snapshot.subtask), ..snapshot };
                self.host.copies.acknowledged(&snapshot);
                metrics::counter!("weir_taskmanager_snapshots_acknowledged_total").increment(1);
                let load = self.load_of(&snapshot.subtask, snapshot.barrier);
                tracing::debug!(subtask = %snapshot.subtask, snapshot = %snapshot.snapshot,
                    busy_percent = load.map(|load| load.busy_percent),
                    backpressured_percent = load.map(|load| load.backpressured_percent), "snapshot acknowledged");
                if snapshot.operators.iter().any(|operator| operator.prepared.is_some()) {
                    // Prepared, and nobody knows.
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
            // Its peer may only have been cancelled a moment earlier.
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
        // Its last counters, before the state that ends them.
        let messages = vec![FromTaskManager::Heartbeat(vec![task.metrics.progress(id.clone())]), changed];
        if running.is_over() {
            let started_in: BTreeSet<Attempt> = running.subtasks.values().map(|task| task.started_in).collect();
            started_in.into_iter().for_each(|attempt| self.host.data_plane.end(&id.job, attempt));
            self.over.push_back((id.job.clone(), running.attempt));
        }
        messages
    }

    /// Counters of every subtask that has not ended.
    pub(crate) fn progress(&self) -> Vec<SubtaskProgress> {
        let live = self.subtasks().filter(|(_, task)| !task.state.is_terminal());
        live.map(|(id, task)| task.metrics.progress(id.clone())).collect()
    }

    /// Every subtask with its state: ended ones too until [`Tasks::forget_ended`], and those that wait to be started. A
    /// JobManager that takes over matches this with what was committed.
    pub(crate) fn statuses(&self) -> Vec<SubtaskStatus> {
        let here = self.subtasks().map(|(id, task)| task.status(id));
        let waiting = self.waiting.values().flat_map(|waiting| self.placed_here(waiting));
        let waiting = waiting.map(|subtask| SubtaskStatus::new(subtask, SubtaskState::Starting));
        here.chain(waiting).collect()
    }

    /// Every subtask.
    pub(crate) fn subtasks(&self) -> impl Iterator<Item = (&SubtaskId, &Task)> {
        self.attempts.values().flat_map(|running| &running.subtasks)
    }

    /// Deletes copies of the state of jobs that have not run here for long.
    pub(crate) fn clear_copies(&self) {
        let copies = &self.host.copies;
        if copies.note_running(|job| self.attempts.keys().any(|running| running.as_str() == job)) {
            let copies = copies.clone();
            self.host.writers.spare().spawn_blocking(move || copies.remove_idle());
        }
    }

    /// Whether an attempt is over that nobody needs to know of any more.
    pub(crate) fn has_ended(&self) -> bool {
        self.over.len() > OVER_MAX || self.over.iter().any(|over| !self.is_remembered(over))
    }

    /// Forgets attempts that are over and that the JobManager has let go.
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

    /// Whether an attempt that is over is still there, and was not cancelled.
    fn is_remembered(&self, (job, attempt): &(JobId, Attempt)) -> bool {
        let running = self.attempts.get(job).filter(|running| running.attempt == *attempt);
        running.is_some_and(|running| !running.cancelled.is_cancelled())
    }

    /// Stops everything; nothing new starts.
    pub(crate) fn cancel_all(&mut self) {
        self.waiting.clear();
        self.attempts.values_mut().for_each(Running::cancel);
    }

    /// Whether nothing runs.
    pub(crate) fn is_idle(&self) -> bool {
        self.attempts.values().all(Running::is_over)
    }
}

impl Task {
    fn new(launched: Launched, started_in: Attempt) -> Self {
        let Launched { control, metrics, source, name, cancelled } = launched;
        let control = Some(control);
        Self {
            state: SubtaskState::Starting,
            metrics,
            name,
            control,
            source,
            cancelled,
            started_in,
            transactions: Vec::new(),
        }
    }
}

/// States only rise; all terminal ones stand at the top.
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
