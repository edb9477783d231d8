//! Deploys and ends the attempts of jobs, following the scheduler's decisions.

use std::collections::BTreeSet;

use weir_types::control::{CancelAttempt, FinishAttempt, RetainSubtasks, ToTaskManager};
use weir_types::deployment::{Deployment, Placement};
use weir_types::ids::{Attempt, JobId, TaskManagerId};
use weir_types::job::{JobChange, JobFailure, JobState};
use weir_types::store::StoreAddress;
use weir_types::{Code, Error};

use super::Core;
use super::deployments::DeploymentSplitter;
use super::event::Then;
use super::restores::undo_origins;
use super::turn::Turn;
use crate::checkpoint::{self, RunningAttempt, SourcePlan, SubtaskKey};
use crate::metadata::{Command, JobRecord, Reply, SourceRecord};
use crate::restore::Prepared;
use crate::scheduler::{self, Action};

impl Core {
    /// Passes an event to the scheduler and executes the resulting actions.
    pub(super) fn schedule(&mut self, turn: &mut Turn<'_>, event: scheduler::Event) {
        for action in self.scheduler.on_event(turn.now.clock, event) {
            match action {
                Action::StartAttempt(job, attempt, placements) => {
                    if let Some(live) = self.jobs.get_mut(&job) {
                        live.pending_start = Some((attempt, placements));
                    }
                    self.start_pending(turn, &job);
                }
                Action::CancelAttempt(job, attempt, task_managers) => {
                    let cancel = CancelAttempt { term: turn.term, job, attempt };
                    for task_manager in task_managers {
                        self.sessions.send(turn, &task_manager, ToTaskManager::Cancel(cancel.clone()));
                    }
                }
                Action::RetainSubtasks(job, attempt, subtasks, task_managers) => {
                    tracing::info!(%job, %attempt, subtasks = subtasks.len(), "unaffected subtasks keep running");
                    self.retain(turn, &job, attempt, &subtasks, task_managers);
                }
                Action::FinishAttempt(job, attempt) => {
                    self.coordinate(turn, &job, checkpoint::Event::Drained);
                    if let Some(live) = self.jobs.get_mut(&job) {
                        live.pending_finish = Some(attempt);
                    }
                    self.finish_pending(turn, &job);
                }
                Action::ChangeJob(job, change, failure) => self.change_job(turn, job, change, failure),
                Action::Grow(job, attempt) => self.grow(turn, &job, attempt),
                Action::Rebalance(job, attempt) => self.rebalance(turn, job, attempt),
                Action::Adopted(job, attempt) => {
                    tracing::info!(%job, %attempt, "attempt continues under this job manager");
                    turn.touch(&job);
                }
                Action::AttemptRunning(job, attempt) => self.attempt_running(turn, &job, attempt),
                Action::AttemptEnded(job, attempt, error) => {
                    tracing::info!(%job, %attempt, %error, "attempt ended");
                    if let Some(live) = self.jobs.get_mut(&job) {
                        live.pending_start = None;
                        live.pending_finish = None;
                        live.discovery.end();
                    }
                    // The error becomes the failure of the snapshots in flight, which every viewer can see.
                    self.coordinate(turn, &job, checkpoint::Event::Ended(error.without_record_data()));
                }
            }
        }
    }

    fn change_job(&mut self, turn: &mut Turn<'_>, job: JobId, change: JobChange, failure: Option<Box<JobFailure>>) {
        log_change(&job, change, failure.as_deref());
        turn.touch(&job);
        let has_output = |record: &JobRecord| !record.committed_sinks().is_empty();
        let finished = turn.job(&job).filter(|_| change == JobChange::Finish);
        let row_counts = finished.map(|record| self.counters.recorded(record)).unwrap_or_default();
        let command = match self.jobs.get(&job).zip(finished) {
            Some((live, record)) if has_output(record) || !row_counts.is_empty() => {
                let transactions = live.final_transactions.of(&record.placements);
                Command::Finish { job: job.clone(), transactions, row_counts }
            }
            _ => Command::ChangeJob { job: job.clone(), change, failure },
        };
        turn.commit(command, Then::Changed(job));
    }

    /// Cancels the attempt of a job that the log shows as suspended.
    pub(super) fn cancel_if_suspended(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        if turn.job(job).is_some_and(|record| record.state == JobState::Suspended) {
            let error = Error::new(Code::Cancelled, format!("job {job} was suspended"));
            self.schedule(turn, scheduler::Event::Failed(job.clone(), error));
        }
    }

    /// Tells TaskManagers which subtasks of a job keep running in this attempt. They stop all others.
    fn retain(
        &self,
        turn: &mut Turn<'_>,
        job: &JobId,
        attempt: Attempt,
        subtasks: &BTreeSet<SubtaskKey>,
        task_managers: impl IntoIterator<Item = TaskManagerId>,
    ) {
        let retain = RetainSubtasks { term: turn.term, job: job.clone(), attempt, subtasks: subtasks.clone() };
        for task_manager in task_managers {
            self.sessions.send(turn, &task_manager, ToTaskManager::Retain(retain.clone()));
        }
    }

    fn attempt_running(&mut self, turn: &mut Turn<'_>, job: &JobId, attempt: Attempt) {
        if let Some(live) = self.jobs.get_mut(job) {
            live.start.unconfirmed = 0;
        }
        if let Some(record) = turn.job(job) {
            self.coordinate(turn, job, checkpoint::Event::Started(running_attempt(record, attempt)));
            self.begin_discovery(turn, job);
        }
    }

    /// Finishes a drained attempt, unless a snapshot is in flight.
    pub(super) fn finish_pending(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let idle = self.jobs.get_mut(job).filter(|live| live.coordinator.in_flight().is_none());
        let Some(attempt) = idle.and_then(|live| live.pending_finish.take()) else { return };
        let finish = FinishAttempt { term: turn.term, job: job.clone(), attempt };
        for task_manager in self.scheduler.task_managers_of(job) {
            self.sessions.send(turn, &task_manager, ToTaskManager::Finish(finish.clone()));
        }
    }

    pub(super) fn on_attempt_committed(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        prepared: Box<Prepared>,
        reply: Reply,
    ) {
        if let Err(error) = reply {
            return self.schedule(turn, scheduler::Event::Broken(job, attempt, error));
        }
        turn.touch(&job);
        if turn.job(&job).is_none_or(|record| record.committed_sinks().is_empty()) {
            return self.deploy(turn, job, attempt, placements, *prepared);
        }
        self.roll_back(turn, &job, attempt, placements, prepared);
    }

    /// Sends an attempt to its TaskManagers.
    pub(super) fn deploy(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        placements: Vec<Placement>,
        prepared: Prepared,
    ) {
        let Some(record) = turn.job(&job).filter(|_| self.scheduler.wants(&job, attempt)) else { return };
        let task_managers = self.scheduler.task_managers_of(&job);
        let Prepared { splits, restore, handover, .. } = prepared;
        let deployment = Deployment {
            term: turn.term,
            job: job.clone(),
            attempt,
            graph: record.graph.clone(),
            placements,
            splits,
            restore,
            checkpoint_root: self.config.checkpoint_root.clone(),
            store_address: StoreAddress {
                address: self.config.store_address.clone(),
                id: record.store.clone(),
                token: None,
            },
            markers: true,
            handover,
            roots: Vec::new(),
            undo_origins: undo_origins(turn.state, record, self.start_of(&job)),
        };
        tracing::info!(%job, %attempt, task_managers = task_managers.len(), "deploying");
        let retained = self.scheduler.retained_by(&job);
        if !retained.is_empty() {
            self.retain(turn, &job, attempt, &retained, task_managers.clone());
        }
        self.schedule(turn, scheduler::Event::Deployed(job, attempt));
        let splitter = DeploymentSplitter::new(deployment);
        for task_manager in task_managers {
            self.sessions.send(turn, &task_manager, ToTaskManager::Deploy(Box::new(splitter.share_of(&task_manager))));
        }
    }
}

pub(super) fn log_change(job: &JobId, change: JobChange, failure: Option<&JobFailure>) {
    match failure {
        Some(JobFailure { attempt, subtask, task_manager, error, followed, .. }) => {
            let subtask = subtask.map(|(chain, index)| format!("{chain}/{index}")).unwrap_or_default();
            let task_manager = task_manager.as_ref().map(ToString::to_string).unwrap_or_default();
            metrics::counter!("weir_job_failures_total").increment(followed.is_failure().into());
            tracing::warn!(%job, %attempt, ?change, ?followed, subtask, task_manager, code = %error.code, %error,
                hint = error.hint.as_deref().unwrap_or_default(), "job changes");
        }
        None => tracing::info!(%job, ?change, "job changes"),
    }
}

fn running_attempt(record: &JobRecord, attempt: Attempt) -> RunningAttempt {
    let source = |source: &SourceRecord| SourcePlan {
        uid: source.uid.clone(),
        splits: source.splits.iter().map(|split| split.split.clone()).collect(),
    };
    RunningAttempt {
        attempt,
        subtasks: record.placements.iter().map(|placement| (placement.chain, placement.index)).collect(),
        sources: record.sources.iter().map(source).collect(),
    }
}
