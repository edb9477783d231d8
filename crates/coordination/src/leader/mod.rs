//! All decisions of a leading JobManager, as one state machine. [`Core::on`] takes an event and returns the effects to
//! execute.
//!
//! The JobManager's I/O layer, called the shell, executes the effects on the log, the store, snapshot storage and
//! TaskManagers. The cluster simulation executes them on fakes. Each module owns its part of the state:
//!
//! - [`sessions`] tracks the registered TaskManagers.
//! - [`jobs`] and [`attempts`] track the active jobs and their attempts.
//! - [`restores`] and [`fallback`] choose the snapshot that an attempt starts from.
//! - [`arrivals`] records snapshot requests.
//! - [`snapshots`] runs the steps of each snapshot, and [`grants`] limits the bytes that it may write.
//! - [`sweeps`] and [`removals`] delete files and snapshots.
//! - [`output`] commits the output of sinks.
//! - [`discovery`] finds new splits.
//! - [`policies`] and [`idleness`] decide when snapshots and deletions are due.
//! - [`rescales`], [`updates`] and [`verifications`] handle those user requests.
//! - [`relocations`] moves jobs off a TaskManager that is shutting down, and back to one that has returned.
//! - [`replication_slots`] advances and drops the slots of PostgreSQL sources.
//! - [`state_quotas`] limits the memory and the spill space of jobs.
//! - [`retry_queue`] retries operations until they succeed.
//!
//! Invariants:
//!
//! - A change that must be durable is neither shown nor acted on before it is committed.
//! - The consequences of a command are derived from its reply, because the replicated state may be ahead of the replies
//!   that this leader has received.
//! - A snapshot in flight belongs to one coordinator, regardless of which leader started it, and only that coordinator
//!   ends it.
//! - No decision depends on log messages or metrics.

mod arrivals;
mod attempts;
mod counters;
mod deployments;
mod discovery;
mod event;
mod event_time;
mod fallback;
mod grants;
mod idleness;
mod imports;
mod jobs;
mod log;
mod lost_output;
mod output;
mod partition_checks;
mod policies;
mod relocations;
mod removals;
mod replication_slots;
mod rescales;
mod restores;
mod retry_queue;
mod sessions;
mod snapshots;
mod stalls;
mod state_quotas;
mod sweeps;
mod takeover;
#[cfg(test)]
mod tests;
mod turn;
mod updates;
mod verifications;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_types::graph::{ConnectorSpec, JobGraph};
use weir_types::ids::{Attempt, ClusterId, JobId, RequestId, SnapshotId, TaskManagerId, Term};
use weir_types::retention::Schedule;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use crate::checkpoint::{self, Coordinator};
use crate::deadlines::Deadlines;
use crate::diagnosis::JobTracker;
use crate::metadata::{JobRecord, Reply, State};
pub use crate::restore::Prepared;
use crate::scheduler::{self, Scheduler};
use crate::watched::Watched;

use counters::Counters;
pub use counters::JobCounters;
pub use event::{Amount, Draft, Effect, Event, RestoreId, SessionId, Then, Unprepared};
use grants::Grants;
pub use idleness::Idleness;
use jobs::LiveJob;
use policies::Policies;
use removals::Evictions;
use replication_slots::SlotKeeper;
pub use replication_slots::{ReservationId, SlotChecks, SlotEffect, SlotEvent, SlotProtector};
pub use rescales::{Rescale, Rescaling, checkpoint_of};
use retry_queue::{RetryQueue, RetryTask};
use sessions::Sessions;
use state_quotas::StateQuotas;
pub use state_quotas::StateUsage;
use sweeps::Sweeps;
pub use turn::Now;
use turn::Turn;
use updates::UpdateDriver;
pub use verifications::Verdict;
use verifications::Verifications;

/// The leader's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The interval at which the leader and the TaskManagers exchange heartbeats.
    pub heartbeat_interval_ms: u64,
    /// The time without a heartbeat after which either side considers the other lost.
    pub heartbeat_timeout_ms: u64,
    /// The scheduler's timeouts.
    pub scheduler: scheduler::Config,
    /// How long to wait for the writers of a failed snapshot to confirm that they have stopped.
    pub writers_timeout_ms: u64,
    /// The settings for idle jobs.
    pub idleness: Idleness,
    /// The root directory of checkpoints.
    pub checkpoint_root: String,
    /// The default root directory of savepoints.
    pub savepoint_root: String,
    /// The address at which TaskManagers reach the stream store.
    pub store_address: String,
    /// The maximum size of an abort marker, which prevents a manifest from being published.
    pub abort_marker_bytes_max: u64,
    /// Returns the hash that identifies a job graph, as 16 hex digits.
    pub graph_hash: fn(&JobGraph) -> String,
    /// Returns the first time of a schedule after the given time.
    pub next_scheduled: fn(&Schedule, Millis) -> Result<Millis>,
    /// Returns a table's split discovery interval, or `None` if discovery is disabled.
    pub discovery_interval: fn(&ConnectorSpec) -> Option<Duration>,
    /// The settings for the checks of replication slots, or `None` if no table can have one.
    pub slot_checks: Option<SlotChecks>,
}

/// An operation that continues when a checkpoint that the leader requested completes or fails.
#[derive(Debug)]
enum Awaited {
    /// Restarting a job with more subtasks.
    Grow(JobId, Attempt),
    /// Restarting a job on other TaskManagers.
    Relocation(JobId, Attempt),
    /// Restarting a job on less busy TaskManagers.
    Rebalance(JobId, Attempt),
    /// Restarting a job with the parallelism that a user requested.
    Rescale(Rescaling),
    /// Taking the next step of the update with this number.
    Update(JobId, u32),
    /// Releasing new splits for reading.
    HeldSplits(JobId),
}

/// Generates unique names by counting from a random value that the leader's creator supplies.
#[derive(Debug)]
struct Names(u128);

impl Names {
    fn next(&mut self) -> String {
        self.0 = self.0.wrapping_add(1);
        format!("{:032x}", self.0)
    }
}

/// The state machine of one leader, which turns events into effects.
#[derive(Debug)]
pub struct Core {
    config: Config,
    cluster: ClusterId,
    term: Term,
    names: Names,
    scheduler: Scheduler,
    sessions: Sessions,
    heartbeat_at: Millis,
    jobs: Watched<LiveJob>,
    /// The next deadline of each job.
    deadlines: Deadlines<JobId>,
    counters: Counters,
    grants: Grants,
    sweeps: Sweeps,
    /// Completed snapshots whose pins are being advanced. They are not removed until that has finished.
    keeping: BTreeSet<SnapshotId>,
    evictions: Evictions,
    retry_queue: RetryQueue,
    /// For each job whose output is not settled, the error of the last try.
    output_errors: BTreeMap<JobId, Error>,
    policies: Policies,
    verifications: Verifications,
    slots: SlotKeeper,
    /// The updates in progress.
    updates: BTreeMap<JobId, UpdateDriver>,
    /// The operations that wait for a checkpoint, by the checkpoint's request id.
    awaited: BTreeMap<RequestId, Awaited>,
    /// The snapshot requests whose arrival is being committed.
    arriving: BTreeSet<RequestId>,
    state_quotas: StateQuotas,
}

impl Core {
    /// Creates the leader of a term. Its first event must be [`Event::TakeOver`]. `names` must be a random number.
    pub fn new(config: Config, cluster: ClusterId, term: Term, names: u128) -> Self {
        Self {
            cluster,
            term,
            names: Names(names),
            scheduler: Scheduler::new(config.scheduler),
            sessions: Sessions::new(config.heartbeat_timeout_ms),
            heartbeat_at: Millis(0),
            jobs: Watched::default(),
            deadlines: Deadlines::default(),
            counters: Counters::default(),
            grants: Grants::new(config.abort_marker_bytes_max),
            sweeps: Sweeps::default(),
            keeping: BTreeSet::new(),
            evictions: Evictions::default(),
            retry_queue: RetryQueue::default(),
            output_errors: BTreeMap::new(),
            policies: Policies::default(),
            verifications: Verifications::default(),
            slots: SlotKeeper::default(),
            awaited: BTreeMap::new(),
            arriving: BTreeSet::new(),
            state_quotas: StateQuotas::default(),
            updates: BTreeMap::new(),
            config,
        }
    }

    /// Handles an event and returns the effects to execute, in order.
    pub fn on(&mut self, now: Now, state: &State, event: Event) -> Vec<Effect> {
        let mut turn = Turn::new(now, self.term, state);
        self.follow_updates(&mut turn);
        self.take(&mut turn, event);
        self.drive_updates(&mut turn);
        self.slots.update_reservations(&mut turn);
        for job in self.jobs.take_changed() {
            self.deadlines.set(&job, self.jobs.get(&job).and_then(LiveJob::next_deadline));
        }
        turn.end()
    }

    fn take(&mut self, turn: &mut Turn<'_>, event: Event) {
        match event {
            Event::TakeOver => self.take_over(turn),
            Event::Resume(jobs) => self.resume_jobs(turn, jobs),
            Event::Tick => self.tick(turn),
            Event::Registered { registration, session } => self.open_session(turn, registration, session),
            Event::Message { from, session, message } => self.on_message(turn, &from, session, message),
            Event::SessionClosed { task_manager, session, reason } => {
                self.close_session(turn, &task_manager, Some(session), &reason);
            }
            Event::Gone { task_manager, session } => self.on_gone(turn, &task_manager, session),
            Event::Committed(then, reply) => {
                let admitted = reply.as_ref().map(|applied| applied.admitted.clone()).unwrap_or_default();
                self.follow(turn, then, reply);
                admitted.into_iter().for_each(|snapshot| self.on_admitted(turn, snapshot));
            }
            Event::Admitted(admitted) => admitted.into_iter().for_each(|snapshot| self.on_admitted(turn, snapshot)),
            Event::Submitted(job) => self.enter_job(turn, &job, None),
            Event::Schedule(event) => self.schedule(turn, event),
            Event::Step(job, event) => self.coordinate(turn, &job, event),
            Event::TrialCommitFailed { job, attempt, snapshot, error } => {
                self.fail_rebuild(turn, &job, attempt, &error);
                self.coordinate(turn, &job, checkpoint::Event::Unpublished(snapshot, error));
            }
            Event::PoliciesChanged => self.keep_policies(turn),
            Event::Rescale(wanted) => self.rescale(turn, wanted),
            Event::UpdateRequested(job) => self.enter_update(turn, &job),
            Event::Verify(snapshot) => self.verify(turn, snapshot),
            Event::Verified { snapshot, found } => self.on_verified(turn, snapshot, found),
            Event::Unrestorable { restore, snapshot, why } => self.on_unrestorable(turn, restore, snapshot, why),
            Event::Marked(snapshot) => self.remove_snapshot(turn, &snapshot),
            Event::Import { import, deadline } => self.import(turn, import, deadline),
            Event::SnapshotRead { job, attempt, placements, read } => {
                self.on_snapshot_read(turn, job, attempt, placements, read);
            }
            Event::Prepared { job, attempt, placements, prepared } => {
                self.on_prepared(turn, job, attempt, placements, prepared);
            }
            Event::RolledBack { job, attempt, placements, prepared } => {
                self.on_rolled_back(turn, job, attempt, placements, prepared);
            }
            Event::SplitsFound { job, attempt, found } => self.on_splits_found(turn, job, attempt, found),
            Event::PartitionsChecked { job, attempt, source, found } => {
                self.on_partitions_checked(turn, &job, attempt, &source, found);
            }
            Event::OutputSettled { job, settlement, settled } => {
                self.on_output_settled(turn, job, settlement, settled);
            }
            Event::Drafted { job, snapshot, draft } => self.on_drafted(turn, &job, snapshot, draft),
            Event::Kept(snapshot) => self.on_kept(turn, &snapshot),
            Event::Removed { snapshot, result } => self.on_removed(turn, snapshot, result),
            Event::Swept { snapshot, result } => self.on_swept(turn, snapshot, result),
            Event::SharedDeleted { job, names, deleted } => self.on_shared_deleted(turn, job, names, deleted),
            Event::Examined { job, snapshot, found } => self.on_examined(turn, &job, snapshot, found),
            Event::CutOff { job, snapshot, reason } => self.on_cut_off(turn, &job, snapshot, reason),
            Event::Slot(event) => self.on_slot_event(turn, event),
        }
    }

    fn follow(&mut self, turn: &mut Turn<'_>, then: Then, reply: Reply) {
        match then {
            Then::Nothing => self.on_changed(turn, reply),
            Then::Changed(job) => {
                self.on_changed(turn, reply);
                turn.touch(&job);
            }
            Then::Deploy(job, attempt, placements, prepared) => {
                self.on_attempt_committed(turn, job, attempt, placements, prepared, reply);
            }
            Then::SplitsAdded(job, attempt, splits) => self.on_splits_added(turn, &job, attempt, splits, reply),
            Then::ArrivalRecorded(request) => drop(self.arriving.remove(&request)),
            Then::ArrivalRejected(request, error) => self.on_arrival_rejected(turn, request, *error, reply),
            Then::Reserved(job, snapshot) => self.on_reserved(turn, &job, snapshot, reply),
            Then::Completed(job, snapshot) => self.on_completed(turn, &job, snapshot, reply),
            Then::Aborted(job, snapshot) => self.on_aborted(turn, &job, snapshot),
            Then::Deleted(snapshot) => self.on_deleted(turn, &snapshot, reply),
            Then::Released(job) => self.on_released(turn, &job, &reply),
            Then::Granted(snapshot, bytes, amount) => {
                let refused = self.grants.granted(turn, &self.sessions, &snapshot, (bytes, amount), reply);
                if let Some((job, error)) = refused {
                    self.coordinate(turn, &job, checkpoint::Event::OutOfRoom(snapshot, error));
                }
            }
            Then::ManifestGranted(job, snapshot) => self.publish_draft(turn, &job, snapshot, reply),
            Then::MarkedDamaged(job) => self.on_marked_damaged(turn, &job, reply),
            Then::Verified(snapshot) => self.on_verdict_committed(turn, snapshot, reply),
            Then::Unrestorable(restore, snapshot, error) => {
                self.on_unrestorable_committed(turn, restore, &snapshot, error)
            }
            Then::Rescaled(rescaling) => self.on_rescaled(turn, *rescaling, reply),
            Then::OutputCommitted(job) => self.on_output_committed(turn, &job, reply),
            Then::OutputBegun(job, attempt, placements, prepared) => {
                if reply.is_ok() {
                    self.deploy(turn, job, attempt, placements, *prepared);
                }
            }
            Then::OutputLost(job) => self.on_output_changed(turn, &job, reply),
            Then::UpdateChanged(job) => self.on_update_changed(&job),
            Then::Enforced => self.on_enforced(turn, reply),
            Then::SlotRecorded(slot) => self.end_slot_check(turn, &slot, reply.map(drop)),
        }
    }

    fn on_changed(&mut self, turn: &mut Turn<'_>, reply: Reply) {
        match reply {
            Ok(applied) => self.after_change(turn, applied),
            Err(error) => tracing::warn!(code = %error.code, %error, "a metadata change was no longer applicable"),
        }
    }

    /// Runs all timers that are due.
    fn tick(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.clock;
        if self.heartbeat_at <= now {
            self.heartbeat_at = now.plus(self.config.heartbeat_interval_ms);
            self.send_heartbeats(turn);
            self.grants.review_stalls(turn, &self.sessions, self.config.heartbeat_timeout_ms);
            self.keep_policies(turn);
            self.enforce_state_quotas(turn);
            metrics::gauge!("weir_task_managers").set(self.sessions.len() as f64);
            let live = self.jobs.values().filter(|job| !job.is_alone).count();
            metrics::gauge!("weir_jobs_live").set(live as f64);
            let idle = self.jobs.values().filter(|job| job.coordinator.is_idle()).count();
            metrics::gauge!("weir_jobs_idle").set(idle as f64);
        }
        for lost in self.sessions.expire(now) {
            let timeout_ms = self.config.heartbeat_timeout_ms;
            self.lose(turn, &lost, &format!("no heartbeat for {timeout_ms} ms"));
        }
        if self.scheduler.next_deadline().is_some_and(|at| at <= now) {
            self.schedule(turn, scheduler::Event::Tick);
        }
        for job in self.deadlines.due(now) {
            let is_due = |at: Option<Millis>| at.is_some_and(|at| at <= now);
            if self.jobs.get(&job).is_some_and(|live| is_due(live.coordinator.next_deadline())) {
                self.coordinate(turn, &job, checkpoint::Event::Tick);
            }
            self.advance_discovery(turn, &job);
            self.advance_partition_checks(turn, &job);
        }
        if let Some(config) = self.config.slot_checks {
            self.slots.scan(turn, config);
        }
        for task in self.retry_queue.due(now) {
            match task {
                RetryTask::Output(job) => self.commit_output(turn, &job),
                RetryTask::Release(job) => self.release_files(turn, &job),
                RetryTask::Removal(snapshot) => self.remove_snapshot(turn, &snapshot),
                RetryTask::Sweep(snapshot) => self.sweep(turn, &snapshot),
            }
        }
    }

    /// Returns the earliest time at which [`Event::Tick`] can have an effect.
    pub fn next_deadline(&self) -> Millis {
        let due = [
            self.sessions.next_deadline(),
            self.scheduler.next_deadline(),
            self.retry_queue.next_deadline(),
            self.deadlines.next(),
            self.config.slot_checks.map(|_| self.slots.next_deadline()),
            self.updates.values().filter_map(UpdateDriver::next_deadline).min(),
        ];
        due.into_iter().flatten().fold(self.heartbeat_at, Millis::min)
    }

    /// Returns the scheduler, which manages slots and attempts.
    pub fn scheduler(&self) -> &Scheduler {
        &self.scheduler
    }

    /// Returns a job's snapshot coordinator, or `None` if the job has no live state.
    pub fn snapshots_of(&self, job: &JobId) -> Option<&Coordinator> {
        self.jobs.get(job).map(|live| &live.coordinator)
    }

    /// Returns the jobs that have not ended or that have a snapshot in flight, with their coordinators.
    pub fn jobs(&self) -> impl Iterator<Item = (&JobId, &Coordinator)> {
        self.jobs.iter().map(|(job, live)| (job, &live.coordinator))
    }

    /// Returns the latest progress reports of a job's subtasks.
    pub fn counters(&self, job: &JobId) -> Option<&JobCounters> {
        self.counters.of(job)
    }

    /// Returns the rates and row totals of a job that has [counters](Self::counters).
    pub fn tracker(&self, job: &JobId) -> Option<&JobTracker> {
        self.counters.tracker(job)
    }

    /// Returns whether a job has had late or bad rows.
    pub fn has_row_counts(&self, job: &JobRecord) -> bool {
        !self.counters.recorded(job).is_empty()
    }

    /// Returns the time since a TaskManager's last message.
    pub fn silence_ms(&self, now: Millis, task_manager: &TaskManagerId) -> Option<u64> {
        self.sessions.silence_ms(now, task_manager)
    }

    /// Returns human-readable descriptions of the pending removals, commits and retries.
    pub fn unfinished(&self) -> Vec<String> {
        let keeping = self.keeping.iter().map(|snapshot| format!("Keeping({snapshot})"));
        self.retry_queue.names().chain(keeping).collect()
    }
}
