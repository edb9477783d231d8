//! Manages the sessions of TaskManagers: registration, heartbeat timeouts, and incoming messages.
//!
//! Invariant: a TaskManager is lost only when its process has ended or it has been silent for the heartbeat timeout. A
//! broken connection does not count as either. The subtasks keep running, the TaskManager registers again, and the
//! subtasks that it reports are reconciled with those that it should run. Messages that may have been lost with the
//! connection are sent again. The only work that is aborted instead is a snapshot whose barriers were in flight.

use std::collections::BTreeMap;

use weir_types::Error;
use weir_types::control::{FromTaskManager, Registered, Registration, ToTaskManager};
use weir_types::deployment::SubtaskState;
use weir_types::ids::{JobId, TaskManagerId};
use weir_types::release::{RELEASE, called, is_compatible};
use weir_types::snapshot::SnapshotTimings;
use weir_types::time::Millis;

use super::Core;
use super::event::{Effect, SessionId};
use super::turn::Turn;
use crate::checkpoint;
use crate::liveness::Liveness;
use crate::scheduler::{self, SlotsOf};

/// The sessions of the registered TaskManagers.
#[derive(Debug)]
pub(super) struct Sessions {
    open: BTreeMap<TaskManagerId, SessionId>,
    /// Disconnected TaskManagers, with their last session and the reason why it closed. Each either registers again or
    /// is declared lost.
    away: BTreeMap<TaskManagerId, (SessionId, String)>,
    liveness: Liveness,
}

impl Sessions {
    pub(super) fn new(heartbeat_timeout_ms: u64) -> Self {
        Self { open: BTreeMap::new(), away: BTreeMap::new(), liveness: Liveness::new(heartbeat_timeout_ms) }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn is_open(&self, task_manager: &TaskManagerId) -> bool {
        self.open.contains_key(task_manager)
    }

    pub(super) fn is(&self, task_manager: &TaskManagerId, session: SessionId) -> bool {
        self.open.get(task_manager) == Some(&session)
    }

    pub(super) fn everybody(&self) -> impl Iterator<Item = &TaskManagerId> {
        self.open.keys()
    }

    /// Returns the time since a TaskManager's last message.
    pub(super) fn silence_ms(&self, now: Millis, task_manager: &TaskManagerId) -> Option<u64> {
        self.liveness.silence_ms(now, task_manager)
    }

    /// Returns the TaskManagers whose heartbeat has timed out.
    pub(super) fn expire(&mut self, now: Millis) -> Vec<TaskManagerId> {
        self.liveness.expire(now)
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.liveness.next_deadline()
    }

    /// Sends a message to a TaskManager if it is connected.
    pub(super) fn send(&self, turn: &mut Turn<'_>, to: &TaskManagerId, message: ToTaskManager) {
        if let Some(session) = self.open.get(to) {
            turn.send(to, *session, message);
        }
    }
}

impl Core {
    pub(super) fn open_session(&mut self, turn: &mut Turn<'_>, registration: Registration, session: SessionId) {
        let Registration { task_manager, data_address, slots, process_id, release, running: mut statuses, .. } =
            registration;
        // The TaskManager may have noticed the end of its previous session before this JobManager did.
        self.close_session(turn, &task_manager, None, "it is registering again");
        self.sessions.away.remove(&task_manager);
        tracing::info!(%task_manager, slots, process_id, data_address, running = statuses.len(), "task manager registered");
        let of_other_release = !is_compatible(&release);
        if of_other_release {
            tracing::warn!(%task_manager, release = called(&release), own = RELEASE,
                "a task manager runs a different release: it finishes its running subtasks and gets no new ones");
        }
        self.sessions.open.insert(task_manager.clone(), session);
        self.sessions.liveness.watch(turn.now.clock, task_manager.clone());
        let registered = Registered {
            cluster: self.cluster.clone(),
            term: turn.term,
            heartbeat_interval_ms: self.config.heartbeat_interval_ms,
            heartbeat_timeout_ms: self.config.heartbeat_timeout_ms,
        };
        self.sessions.send(turn, &task_manager, ToTaskManager::Registered(registered));
        self.repeat_outcomes(turn, &task_manager, &statuses);
        self.repeat_splits(turn, &task_manager, &statuses);
        self.sweeps.remind(turn, &self.sessions, &task_manager);
        self.clean_up_after(turn, &statuses);
        for status in &mut statuses {
            self.suspect(turn, status);
            self.blame_rebuild(turn, status);
            self.note_final_transactions(status);
        }
        let slots = SlotsOf { id: task_manager, slots, data_address, of_other_release };
        self.schedule(turn, scheduler::Event::TaskManagerJoined(slots, statuses));
    }

    /// Closes a TaskManager's session. If `session` is given, does so only if it is still the current one.
    pub(super) fn close_session(
        &mut self,
        turn: &mut Turn<'_>,
        id: &TaskManagerId,
        session: Option<SessionId>,
        reason: &str,
    ) {
        let is_meant = |open: &SessionId| session.is_none_or(|session| session == *open);
        let Some(session) = self.sessions.open.get(id).copied().filter(is_meant) else { return };
        tracing::info!(task_manager = %id, reason, "session with a task manager ended");
        self.sessions.open.remove(id);
        self.sessions.away.insert(id.clone(), (session, reason.to_owned()));
        turn.act(Effect::SessionOver { task_manager: id.clone(), session, is_lost: false });
        self.schedule(turn, scheduler::Event::TaskManagerAway(id.clone()));
        for job in self.jobs.keys().cloned().collect::<Vec<_>>() {
            if self.scheduler.task_managers_of(&job).contains(id) {
                self.interrupt(turn, &job, id);
            }
        }
    }

    /// Aborts a job's snapshot, because its barriers or acknowledgements may have been lost with a TaskManager's
    /// connection.
    pub(super) fn interrupt(&mut self, turn: &mut Turn<'_>, job: &JobId, away: &TaskManagerId) {
        let error = Error::unavailable(format!("the connection to TaskManager {away} broke during the snapshot"));
        let error = error.with_hint("The job keeps running; take another snapshot.");
        self.coordinate(turn, job, checkpoint::Event::Interrupted(error));
    }

    /// Declares a disconnected TaskManager lost because its process has exited, unless it has registered again.
    pub(super) fn on_gone(&mut self, turn: &mut Turn<'_>, id: &TaskManagerId, session: SessionId) {
        if let Some((_, reason)) = self.sessions.away.get(id).filter(|(broken, _)| *broken == session) {
            let reason = format!("{reason}; its process is gone");
            self.lose(turn, id, &reason);
        }
    }

    /// Declares a TaskManager lost.
    pub(super) fn lose(&mut self, turn: &mut Turn<'_>, id: &TaskManagerId, reason: &str) {
        if let Some(session) = self.sessions.open.remove(id) {
            turn.act(Effect::SessionOver { task_manager: id.clone(), session, is_lost: true });
        }
        self.sessions.away.remove(id);
        self.sessions.liveness.forget(id);
        let error = Error::unavailable(format!("TaskManager {id} was lost")).with_detail(reason.to_owned());
        tracing::warn!(task_manager = %id, code = %error.code, reason, "task manager lost");
        self.schedule(turn, scheduler::Event::TaskManagerLost(id.clone(), error));
    }

    pub(super) fn on_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: &TaskManagerId,
        session: SessionId,
        message: FromTaskManager,
    ) {
        if !self.sessions.is(from, session) {
            return;
        }
        self.sessions.liveness.heard(turn.now.clock, from);
        match message {
            FromTaskManager::Register(_) => {
                self.close_session(turn, from, Some(session), "it has registered twice in one session");
            }
            FromTaskManager::Heartbeat(progress) => {
                self.detect_stalls(&progress, turn.now.clock);
                // Ignore the remaining subtasks of a failed job, so that its counters keep their values from the time
                // of the failure.
                let newest = |job: &JobId| self.scheduler.attempt(job).filter(|_| self.jobs.contains_key(job));
                for (job, has_moved) in self.counters.take(progress, newest) {
                    turn.touch(&job);
                    self.on_progress(turn, &job, has_moved);
                    self.pause_ttl_if_stalled(turn, from, &job);
                }
            }
            FromTaskManager::SourceReport(report) => self.on_source_report(turn, from, report),
            FromTaskManager::Leaving { timeout_ms } => self.on_leaving(turn, from, timeout_ms),
            FromTaskManager::Status(mut status) => {
                self.clean_up_after(turn, std::slice::from_ref(&status));
                self.suspect(turn, &mut status);
                self.note_final_transactions(&mut status);
                if let SubtaskState::Failed(error) = &status.state {
                    tracing::warn!(subtask = %status.subtask, code = %error.code, %error, "subtask failed");
                }
                self.blame_rebuild(turn, &mut status);
                let job = status.subtask.job.clone();
                self.schedule(turn, scheduler::Event::Status(status));
                turn.touch(&job);
            }
            FromTaskManager::SnapshotAcked(ack) => {
                let SnapshotTimings { start_delay_us, alignment_us, sync_us, async_us } = ack.timings;
                tracing::debug!(snapshot = %ack.snapshot, subtask = %ack.subtask, task_manager = %from,
                    start_delay_us, alignment_us, sync_us, async_us, "subtask acknowledged");
                let job = ack.subtask.job.clone();
                self.coordinate(turn, &job, checkpoint::Event::Acked(ack));
            }
            FromTaskManager::SnapshotDeclined(declined) => {
                tracing::warn!(snapshot = %declined.snapshot, subtask = %declined.subtask, task_manager = %from,
                    code = %declined.error.code, error = %declined.error, "subtask declined");
                let job = declined.subtask.job.clone();
                self.coordinate(turn, &job, checkpoint::Event::Declined(declined));
            }
            FromTaskManager::GrantWanted(request) => {
                if !self.grants.ask(turn, &self.sessions, from, request) {
                    // The snapshot has ended, so notify its writers, possibly for a second time.
                    self.sweeps.remind(turn, &self.sessions, from);
                }
            }
            FromTaskManager::WritersStopped(stopped) => {
                if self.sweeps.stopped(from, &stopped) {
                    self.sweep_if_stopped(turn, &stopped.snapshot);
                }
            }
        }
    }

    pub(super) fn send_heartbeats(&self, turn: &mut Turn<'_>) {
        for task_manager in self.sessions.everybody() {
            self.sessions.send(turn, task_manager, ToTaskManager::Heartbeat(turn.term));
        }
    }
}
