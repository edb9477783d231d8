//! Moves jobs off a TaskManager that is shutting down, and back to one that has returned.
//!
//! Each job takes a checkpoint that pauses its sources, and restarts from it, so even an at-least-once sink repeats no
//! row. If that checkpoint fails, a job that must move restarts from an earlier one. Neither restart counts as a failure.
//!
//! Invariant: a job whose strategy forbids restarts never repeats output. It fails unless its checkpoint completes.

use weir_types::ids::{Attempt, JobId, RequestId, SnapshotId, TaskManagerId};
use weir_types::restart::RestartStrategy;
use weir_types::snapshot::{Annotations, SnapshotKind};
use weir_types::{Error, Result};

use super::event::{Effect, Event};
use super::turn::Turn;
use super::{Awaited, Core};
use crate::checkpoint::{self, Coordinator, Trigger};
use crate::scheduler;

/// The longest pause of its sources that a job accepts for a move that it does not need.
const REBALANCE_TIMEOUT_MS: u64 = 30_000;

impl Core {
    /// Starts to move the jobs of a TaskManager, whose checkpoints may take `timeout_ms`.
    pub(super) fn on_leaving(&mut self, turn: &mut Turn<'_>, task_manager: &TaskManagerId, timeout_ms: u64) {
        tracing::info!(%task_manager, timeout_ms, "task manager is shutting down");
        self.schedule(turn, scheduler::Event::TaskManagerAway(task_manager.clone()));
        let hosted = self.jobs.keys().filter(|job| self.scheduler.task_managers_of(job).contains(task_manager));
        for job in hosted.cloned().collect::<Vec<_>>() {
            self.relocate(turn, job, timeout_ms);
        }
    }

    fn relocate(&mut self, turn: &mut Turn<'_>, job: JobId, timeout_ms: u64) {
        let Some(attempt) = self.scheduler.attempt(&job) else { return };
        let is_same =
            |awaited: &Awaited| matches!(awaited, Awaited::Relocation(other, of) if *other == job && *of == attempt);
        if self.awaited.values().any(is_same) {
            return;
        }
        if turn.job(&job).is_some_and(|record| record.graph.is_query()) {
            let error = Error::unavailable("an interactive query cannot be moved");
            return self.on_relocation_checkpoint(turn, job, attempt, Err(error));
        }
        self.request_pause(turn, &job, Awaited::Relocation(job.clone(), attempt), timeout_ms);
    }

    /// Starts to move a job to less busy TaskManagers, unless it takes no checkpoints or must not restart.
    pub(super) fn rebalance(&mut self, turn: &mut Turn<'_>, job: JobId, attempt: Attempt) {
        let options = turn.job(&job).filter(|_| self.jobs.contains_key(&job)).map(|record| &record.graph.options);
        if options
            .is_none_or(|options| options.checkpoint_interval_ms.is_none() || options.restart == RestartStrategy::None)
        {
            return turn.act(Effect::Next(Event::Schedule(scheduler::Event::NotRebalanced)));
        }
        tracing::info!(%job, %attempt, "moving a displaced job to less busy task managers");
        self.request_pause(turn, &job, Awaited::Rebalance(job.clone(), attempt), REBALANCE_TIMEOUT_MS);
    }

    /// Moves a job if its checkpoint has completed. Otherwise its sources resume, and it stays where it is.
    pub(super) fn on_rebalance_checkpoint(
        &self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        result: Result<SnapshotId>,
    ) {
        let is_drained = self.snapshots_of(&job).is_some_and(Coordinator::is_drained);
        let event = if result.is_ok() && !is_drained {
            scheduler::Event::Relocate(job, attempt)
        } else {
            scheduler::Event::NotRebalanced
        };
        turn.act(Effect::Next(Event::Schedule(event)));
    }

    fn request_pause(&mut self, turn: &mut Turn<'_>, job: &JobId, awaited: Awaited, timeout_ms: u64) {
        let Ok(id) = RequestId::new(format!("relocate-{}", self.names.next())) else { return };
        self.awaited.insert(id.clone(), awaited);
        let request = checkpoint::Request {
            id,
            kind: SnapshotKind::Checkpoint,
            trigger: Trigger::Relocation,
            directory: None,
            timeout_ms: Some(timeout_ms),
            owner: String::new(),
            annotations: Annotations::default(),
            evict: false,
        };
        self.coordinate(turn, job, checkpoint::Event::Requested(request));
    }

    /// Restarts a job after the checkpoint for its relocation has completed or failed.
    pub(super) fn on_relocation_checkpoint(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        result: Result<SnapshotId>,
    ) {
        // A job that has read all of its input finishes where it is.
        if self.snapshots_of(&job).is_some_and(Coordinator::is_drained) {
            return;
        }
        if let Err(error) = result {
            tracing::warn!(%job, code = %error.code, %error, "no checkpoint was taken before a task manager shut down");
            if turn.job(&job).is_some_and(|record| record.graph.options.restart == RestartStrategy::None) {
                let failure =
                    Error::unavailable("a TaskManager of the job is shutting down").with_detail(error.to_string());
                return turn.act(Effect::Next(Event::Schedule(scheduler::Event::Broken(job, attempt, failure))));
            }
        }
        // The coordinator's remaining actions, such as the reservation of its next snapshot, must come first.
        turn.act(Effect::Next(Event::Schedule(scheduler::Event::Relocate(job, attempt))));
    }
}
