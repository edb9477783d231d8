//! The leader's in-memory state of each job that has not ended or that has a snapshot in flight. This state is not
//! replicated.

use std::collections::BTreeSet;

use weir_types::control::{CancelAttempt, ToTaskManager};
use weir_types::deployment::Placement;
use weir_types::ids::{Attempt, JobId, RequestId, SnapshotId, TaskManagerId};
use weir_types::snapshot::{Annotations, SnapshotKind};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::discovery::Discovery;
use super::event::Effect;
use super::event_time::SourceTimes;
use super::fallback::Start;
use super::idleness::Activity;
use super::output::FinalTransactions;
use super::stalls::Stalls;
use super::turn::Turn;
use super::{Awaited, Core};
use crate::checkpoint::{self, Config, Coordinator, Trigger};
use crate::metadata::JobRecord;
use crate::scheduler::{self, JobPlan, Recovered};
use crate::update::TimeIndex;

/// The live state of a job.
#[derive(Debug)]
pub(super) struct LiveJob {
    pub(super) coordinator: Coordinator,
    /// An attempt that waits for the snapshot in flight to end.
    pub(super) pending_start: Option<(Attempt, Vec<Placement>)>,
    /// A drained attempt that finishes as soon as no snapshot is in flight.
    pub(super) pending_finish: Option<Attempt>,
    /// The recovery point of the latest attempt.
    pub(super) start: Start,
    /// The split discovery state.
    pub(super) discovery: Discovery,
    /// The event times that the sources have reported.
    pub(super) source_times: SourceTimes,
    /// The job's last reported activity.
    pub(super) activity: Activity,
    pub(super) stalls: Stalls,
    /// The transactions that finished subtasks have reported.
    pub(super) final_transactions: FinalTransactions,
    /// The past source positions from which an update can rebuild windows.
    pub(super) time_index: TimeIndex,
    pub(super) stored_rows: crate::update::StoredRowCounts,
    /// Whether this entry exists only to track a snapshot, because the job has ended or belongs to another cluster.
    pub(super) is_alone: bool,
}

impl LiveJob {
    fn new(coordinator: Coordinator) -> Self {
        Self {
            coordinator,
            time_index: TimeIndex::default(),
            stored_rows: Default::default(),
            pending_start: None,
            pending_finish: None,
            start: Start::default(),
            discovery: Discovery::default(),
            source_times: SourceTimes::default(),
            activity: Activity::default(),
            stalls: Stalls::default(),
            final_transactions: FinalTransactions::default(),
            is_alone: false,
        }
    }

    /// Returns the job's next snapshot or discovery deadline.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        [self.coordinator.next_deadline(), self.discovery.next_deadline(), self.source_times.checks.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }
}

impl Core {
    /// Creates the live state of a job in the metadata, and submits the job to the scheduler.
    pub(super) fn enter_job(&mut self, turn: &mut Turn<'_>, job: &JobId, recovered: Option<Recovered>) {
        let Some(record) = turn.job(job).filter(|_| !self.jobs.contains_key(job)) else { return };
        // The log can be ahead, so a job may be suspended before its submission is processed.
        if record.state.is_terminal() {
            return;
        }
        let config = self.snapshots_config(record);
        let coordinator = Coordinator::new(job.clone(), config, record.last_barrier);
        self.jobs.insert(job.clone(), LiveJob::new(coordinator));
        self.counters.begin(turn.state, record);
        let plan = JobPlan::new(job.clone(), &record.graph, record.parallelism_wanted, recovered);
        let plan = JobPlan { predecessor: record.predecessor.clone(), ..plan };
        self.enter_update(turn, job);
        self.configure_snapshots(turn, record);
        self.schedule(turn, scheduler::Event::Submitted(plan));
    }

    pub(super) fn snapshots_config(&self, record: &JobRecord) -> Config {
        let checkpoints = self.config.checkpoint_root.clone();
        let savepoints = self.config.savepoint_root.clone();
        Config::new(&record.graph.options, checkpoints, savepoints)
    }

    /// Creates live state for a snapshot whose job is not running: an import, or a snapshot that a previous JobManager
    /// left in flight.
    pub(super) fn enter_alone(&mut self, turn: &mut Turn<'_>, job: &JobId, begun: checkpoint::Event) {
        let config = Config {
            interval_ms: None,
            timeout_ms: 0,
            min_pause_ms: 0,
            failures_tolerated: None,
            checkpoint_root: String::new(),
            savepoint_root: String::new(),
        };
        let last_barrier = turn.job(job).map(|record| record.last_barrier).unwrap_or_default();
        let coordinator = Coordinator::new(job.clone(), config, last_barrier);
        self.jobs.insert(job.clone(), LiveJob { is_alone: true, ..LiveJob::new(coordinator) });
        self.coordinate(turn, job, begun);
    }

    /// If the job has ended, releases its resources in the store and its live state.
    pub(super) fn release_if_ended(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let Some(record) = turn.job(job).filter(|job| job.state.is_terminal()) else { return };
        tracing::info!(%job, state = %record.state, "job ended");
        // TaskManagers keep the final states of subtasks until this message confirms that the job's end is committed.
        let cancel = CancelAttempt { term: turn.term, job: record.id.clone(), attempt: record.attempt };
        let placed: BTreeSet<&TaskManagerId> = record.placements.iter().map(|placed| &placed.task_manager).collect();
        for task_manager in placed {
            self.sessions.send(turn, task_manager, ToTaskManager::Cancel(cancel.clone()));
        }
        turn.act(Effect::DeleteGroups(Box::new(record.clone())));
        self.forget_output(turn, job);
        turn.touch(job);
        if !self.jobs.contains_key(job) {
            // Only its output was left to be committed.
            return turn.act(Effect::JobOver(job.clone()));
        }
        self.drop_if_over(turn, job);
    }

    /// Drops the live state of a job that is no longer running, once no snapshot is in flight.
    pub(super) fn drop_if_over(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let has_ended = turn.job(job).is_none_or(|job| job.state.is_terminal());
        let is_over = |live: &LiveJob| (has_ended || live.is_alone) && live.coordinator.in_flight().is_none();
        if !self.jobs.get(job).is_some_and(is_over) {
            return;
        }
        let Some(mut live) = self.jobs.remove(job) else { return };
        // Reject the snapshot requests that are still queued.
        for action in live.coordinator.on_event(turn.now.clock, checkpoint::Event::Over) {
            self.act(turn, job, action);
        }
        self.counters.end(job);
        turn.act(Effect::JobOver(job.clone()));
    }

    /// Requests a checkpoint when slots become available for a job that runs below its target parallelism. The job then
    /// restarts with more subtasks.
    pub(super) fn grow(&mut self, turn: &mut Turn<'_>, job: &JobId, attempt: Attempt) {
        tracing::info!(%job, %attempt, "slots are available to scale up the job: taking a checkpoint first");
        let Ok(id) = RequestId::new(format!("grow-{}", self.names.next())) else { return };
        self.awaited.insert(id.clone(), Awaited::Grow(job.clone(), attempt));
        self.request(turn, job, id, SnapshotKind::Checkpoint, Trigger::Rescale);
    }

    /// Requests a snapshot on the leader's own behalf.
    pub(super) fn request(
        &mut self,
        turn: &mut Turn<'_>,
        job: &JobId,
        id: RequestId,
        kind: SnapshotKind,
        trigger: Trigger,
    ) {
        let request = checkpoint::Request {
            id,
            kind,
            trigger,
            directory: None,
            timeout_ms: None,
            owner: String::new(),
            annotations: Annotations::default(),
            evict: false,
        };
        self.coordinate(turn, job, checkpoint::Event::Requested(request));
    }

    /// Passes the outcome of a snapshot request to the internal operation or client that waits for it.
    pub(super) fn answer(&mut self, turn: &mut Turn<'_>, request: RequestId, result: Result<SnapshotId, Error>) {
        let (job, attempt) = match self.awaited.remove(&request) {
            Some(Awaited::Grow(job, attempt)) => (job, attempt),
            Some(Awaited::Relocation(job, attempt)) => {
                return self.on_relocation_checkpoint(turn, job, attempt, result);
            }
            Some(Awaited::Rescale(rescaling)) => return self.on_rescale_snapshot(turn, rescaling, result),
            Some(Awaited::Update(job, number)) => return self.on_update_snapshot(turn, &job, number, result),
            Some(Awaited::HeldSplits(job)) => return self.on_hold_checkpoint(turn, &job, result.is_ok()),
            Some(Awaited::Rebalance(job, attempt)) => return self.on_rebalance_checkpoint(turn, job, attempt, result),
            None => {
                return match result {
                    Ok(snapshot) => turn.act(Effect::Answer(request, Ok(snapshot))),
                    Err(error) => self.answer_failure(turn, request, error),
                };
            }
        };
        match result {
            Ok(snapshot) => {
                tracing::info!(%job, %snapshot, "restarting with more subtasks");
                self.schedule(turn, scheduler::Event::Grow(job, attempt));
            }
            Err(error) => {
                tracing::warn!(%job, code = %error.code, %error, "scale-up postponed: could not take a checkpoint");
                self.schedule(turn, scheduler::Event::NotGrown(job, attempt));
            }
        }
    }
}
