//! The control loop, which maintains the session with the JobManager and serialises all events into one sequence.
//!
//! Subtasks keep running when the session is lost, and the next registration reports which of them are running.
//! Messages that could not be sent in the meantime are buffered, up to a limit, and are sent in the new session.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, sleep_until};
use weir_dataflow::grants::SnapshotGrants;
use weir_dataflow::subtask::SubtaskEvent;
use weir_dataflow::write_lease::LeaseKeeper;
use weir_service::Shutdown;
use weir_service::http::Readiness;
use weir_types::control::{FromTaskManager, Registration, ToTaskManager};
use weir_types::ids::{ClusterId, TaskManagerId};
use weir_types::release::RELEASE;
use weir_types::{Code, Error, Result};

use crate::attempt::TaskEvent;
use crate::config::JobManagerConfig;
use crate::session::{self, Patience, Session};
use crate::tasks::Tasks;
use crate::telemetry::Telemetry;

/// The maximum number of acknowledgements and status updates buffered for the next session. Beyond it, the oldest are
/// dropped and their snapshots expire.
const UNSENT_MAX: usize = 4096;
/// The interval at which metrics are published while no session sets the heartbeat interval.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The bounds to which the JobManager's heartbeat interval is clamped.
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
const HEARTBEAT_MAX: Duration = Duration::from_secs(60);
/// The limit on the heartbeat timeout from which the lease of sinks is derived.
const LEASE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The initial timeout for asking JobManagers whether they are the leader. It doubles with each failure.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait at shutdown for the JobManager to receive the last messages and close the session. Without this
/// wait, finished subtasks could be considered lost.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(2);
/// How much longer than the drain timeout to wait for the leader, which ends the subtasks after their last checkpoint.
const DRAIN_GRACE: Duration = Duration::from_secs(2);

/// The identity with which this TaskManager registers.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The TaskManager's name.
    pub(crate) id: TaskManagerId,
    /// The address to which peers connect for exchanges.
    pub(crate) data_address: String,
    /// The address of the metrics endpoint.
    pub(crate) http_address: String,
    /// The number of slots.
    pub(crate) slots: u32,
}

/// The state of the control loop.
pub(crate) struct Agent {
    pub(crate) identity: Identity,
    /// The cluster id. If it is not configured, it is adopted from the first JobManager.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) config: JobManagerConfig,
    pub(crate) drain_timeout: Duration,
    pub(crate) stop_timeout: Duration,
    pub(crate) tasks: Tasks,
    pub(crate) lease_keeper: LeaseKeeper,
    /// The grants that limit how many bytes snapshots may write from this TaskManager.
    pub(crate) grants: Arc<SnapshotGrants>,
    pub(crate) events: mpsc::Receiver<TaskEvent>,
    pub(crate) reports: mpsc::Receiver<SubtaskEvent>,
    pub(crate) readiness: Readiness,
    pub(crate) telemetry: Telemetry,
    /// Publishes the JobManager's address after each registration.
    pub(crate) leader: watch::Sender<String>,
    pub(crate) unsent: VecDeque<FromTaskManager>,
    /// The address of the JobManager that this TaskManager last rejected. The next attempt skips it if there are
    /// others.
    pub(crate) refused: Option<String>,
}

/// The connection to the JobManager.
enum Link {
    /// A session is being opened, after `failures` consecutive failures.
    Opening { attempt: BoxFuture<'static, Result<Session>>, failures: u32 },
    /// The session is open. `heard` is when the last message arrived.
    Open { session: Box<Session>, heard: Instant, silence_max: Duration },
}

/// The event that woke the control loop.
enum Wake {
    Opened(Result<Session>),
    Command(Result<ToTaskManager>),
    Event(TaskEvent),
    Report(SubtaskEvent),
    Grants,
    Tick,
}

impl Agent {
    /// Runs until shutdown is requested and everything has stopped.
    pub(crate) async fn run(mut self, shutdown: Shutdown) {
        let mut link = self.reopen(0, None);
        let mut tick = interval(IDLE_INTERVAL);
        loop {
            let wake = tokio::select! {
                biased;
                () = shutdown.requested() => break,
                wake = self.next_wake(&mut link, &mut tick) => wake,
            };
            if let Err(error) = self.on_wake(wake, &mut link, &mut tick) {
                let failures = link.failures();
                if failures.is_power_of_two() || failures == 0 {
                    tracing::warn!(%error, failures, hint = error.hint.as_deref().unwrap_or(""), "no session with a JobManager");
                }
                self.readiness.set_waiting(error.to_string());
                // A follower's error carries the leader's address.
                let leader = error.detail.filter(|_| error.code == Code::NotLeader);
                link = self.reopen(failures + 1, leader);
                tick = interval(IDLE_INTERVAL);
            }
        }
        self.readiness.set_waiting("shutting down");
        if let Err(error) = self.drain(&mut link, &mut tick).await {
            tracing::warn!(%error, "the jobs could not be moved to other task managers");
        }
        self.stop(link).await;
    }

    /// Waits for the next event. Cancel safe.
    async fn next_wake(&mut self, link: &mut Link, tick: &mut tokio::time::Interval) -> Wake {
        tokio::select! {
            biased;
            wake = link.wake() => wake,
            Some(report) = self.reports.recv() => Wake::Report(report),
            Some(event) = self.events.recv() => Wake::Event(event),
            () = self.grants.changed() => Wake::Grants,
            _ = tick.tick() => Wake::Tick,
        }
    }

    /// Asks the leader to move all jobs, and keeps serving it until no subtask is left.
    async fn drain(&mut self, link: &mut Link, tick: &mut tokio::time::Interval) -> Result<()> {
        let Link::Open { session, .. } = link else { return Ok(()) };
        if self.drain_timeout.is_zero() {
            return Ok(());
        }
        session.send(&FromTaskManager::Leaving { timeout_ms: self.drain_timeout.as_millis() as u64 })?;
        let patience = self.drain_timeout.saturating_add(DRAIN_GRACE);
        let drained = async {
            while !self.tasks.is_idle() {
                let wake = self.next_wake(link, tick).await;
                self.on_wake(wake, link, tick)?;
            }
            Ok(())
        };
        let overdue = |_| Error::new(Code::Timeout, "subtasks are still running after drain_timeout");
        tokio::time::timeout(patience, drained).await.map_err(overdue)?
    }

    fn on_wake(&mut self, wake: Wake, link: &mut Link, tick: &mut tokio::time::Interval) -> Result<()> {
        let anew = matches!(wake, Wake::Opened(Ok(_)));
        match wake {
            Wake::Opened(opened) => {
                let session = opened?;
                let address = session.address.clone();
                let session = self.welcome(session).inspect_err(|_| self.refused = Some(address))?;
                let registered = &session.registered;
                let period =
                    Duration::from_millis(registered.heartbeat_interval_ms).clamp(HEARTBEAT_MIN, HEARTBEAT_MAX);
                *tick = interval(period);
                let silence_max = Duration::from_millis(registered.heartbeat_timeout_ms).max(HEARTBEAT_MIN);
                self.lease_keeper.on_session(period, silence_max.min(LEASE_MAX));
                *link = Link::Open { session: Box::new(session), heard: Instant::now(), silence_max };
            }
            Wake::Command(command) => {
                let command = command?;
                self.lease_keeper.on_contact(Instant::now(), !self.tasks.is_idle());
                let messages = self.tasks.on_command(command);
                link.hear();
                self.say(messages);
            }
            // The report would be outdated in the next session, and the subtask repeats it.
            Wake::Report(SubtaskEvent::SourceReport(_)) if matches!(link, Link::Opening { .. }) => {}
            Wake::Report(report) => {
                let messages = self.tasks.on_report(report);
                self.say(messages);
            }
            Wake::Event(event) => self.on_event(event),
            // Pending grant messages are sent below.
            Wake::Grants => {}
            Wake::Tick => {
                self.telemetry.publish(&self.tasks);
                self.tasks.clear_copies();
                if matches!(link, Link::Open { .. }) {
                    let heartbeat = FromTaskManager::Heartbeat(self.tasks.progress());
                    self.say(vec![heartbeat]);
                }
            }
        }
        if let Link::Open { session, .. } = link {
            while let Some(message) = self.unsent.front() {
                session.send(message)?;
                self.unsent.pop_front();
            }
            for message in self.grants.messages(anew) {
                session.send(&self.tasks.renamed(message))?;
            }
            if self.tasks.has_ended() {
                // Publish the final row counts of the ended subtasks before removing them.
                self.telemetry.publish(&self.tasks);
                self.tasks.forget_ended();
            }
        }
        Ok(())
    }

    fn on_event(&mut self, event: TaskEvent) {
        // A subtask sends its reports before it ends, so process them before the event of its end.
        while let Ok(report) = self.reports.try_recv() {
            let messages = self.tasks.on_report(report);
            self.say(messages);
        }
        let messages = self.tasks.on_event(event);
        self.say(messages);
    }

    /// Queues messages for the JobManager. If the queue overflows, heartbeats are dropped first.
    fn say(&mut self, messages: Vec<FromTaskManager>) {
        self.unsent.extend(messages);
        if self.unsent.len() > UNSENT_MAX {
            self.unsent.retain(|message| !matches!(message, FromTaskManager::Heartbeat(_)));
        }
        while self.unsent.len() > UNSENT_MAX {
            self.unsent.pop_front();
            tracing::warn!("a message to the JobManager was dropped: no session for too long");
        }
    }

    /// Accepts a new session if the JobManager belongs to the right cluster and its term is not stale.
    fn welcome(&mut self, session: Session) -> Result<Session> {
        let Session { address, registered, .. } = &session;
        match &self.cluster {
            Some(cluster) if *cluster != registered.cluster => {
                let theirs = &registered.cluster;
                return Err(Error::new(
                    Code::FailedPrecondition,
                    format!("the JobManager at {address} belongs to cluster {theirs}, this TaskManager to {cluster}"),
                )
                .with_hint("Restart this TaskManager to join the other cluster, or correct jobmanager.addresses."));
            }
            Some(_) => {}
            None => self.cluster = Some(registered.cluster.clone()),
        }
        self.tasks.enter_term(registered.term)?;
        self.leader.send_replace(address.clone());
        metrics::counter!("weir_taskmanager_sessions_total").increment(1);
        tracing::info!(jobmanager = %address, cluster = %registered.cluster, term = %registered.term, "registered");
        self.readiness.set_ready();
        Ok(session)
    }

    /// Starts opening a session with the leader after a backoff delay. `leader` is an address to try in addition to the
    /// configured ones.
    fn reopen(&mut self, failures: u32, leader: Option<String>) -> Link {
        let JobManagerConfig { addresses, connect_timeout, retry_delay, retry_delay_max } = &self.config;
        let mut asked = addresses.clone();
        asked.extend(leader.filter(|leader| !addresses.contains(leader)));
        if let Some(refused) = self.refused.take().filter(|_| asked.len() > 1) {
            asked.retain(|address| *address != refused);
        }
        let doubled = |span: Duration, times: u32| span.saturating_mul(1 << times.min(16));
        let delay = match failures {
            0 => Duration::ZERO,
            failures => doubled(retry_delay.0, failures - 1).min(retry_delay_max.0),
        };
        let answer = doubled(ANSWER_TIMEOUT, failures).min(connect_timeout.0);
        let patience = Patience { answer, register: connect_timeout.0 };
        let Identity { id, data_address, http_address, slots } = self.identity.clone();
        let registration = Registration {
            cluster: self.cluster.clone(),
            task_manager: id,
            data_address,
            http_address,
            slots,
            process_id: std::process::id(),
            running: self.tasks.statuses(),
            release: RELEASE.to_owned(),
        };
        let attempt = async move {
            tokio::time::sleep(delay).await;
            session::open(asked, registration, patience).await
        };
        Link::Opening { attempt: Box::pin(attempt), failures }
    }

    /// Cancels all subtasks, waits for them to stop, and closes the session.
    async fn stop(mut self, mut link: Link) {
        self.tasks.cancel_all();
        let deadline = Instant::now() + self.stop_timeout;
        let mut tick = interval(IDLE_INTERVAL);
        while !self.tasks.is_idle() {
            let wake = tokio::select! {
                biased;
                Some(report) = self.reports.recv() => Wake::Report(report),
                Some(event) = self.events.recv() => Wake::Event(event),
                () = sleep_until(deadline) => {
                    tracing::warn!("subtasks did not stop in time");
                    break;
                }
            };
            if let Err(error) = self.on_wake(wake, &mut link, &mut tick) {
                tracing::debug!(%error, "could not notify the JobManager");
                link = Link::Opening { attempt: Box::pin(pending()), failures: 0 };
            }
        }
        if let Link::Open { session, .. } = link {
            session.close(GOODBYE_TIMEOUT).await;
        }
        tracing::info!("all subtasks stopped");
    }
}

impl Link {
    /// Waits for the next event of the connection to the JobManager. Cancel safe.
    async fn wake(&mut self) -> Wake {
        match self {
            Self::Opening { attempt, .. } => Wake::Opened(attempt.await),
            Self::Open { session, heard, silence_max } => tokio::select! {
                biased;
                command = session.command() => Wake::Command(command),
                () = sleep_until(*heard + *silence_max) => {
                    let message = format!("the JobManager at {} is not responding", session.address);
                    let detail = format!("no message was received for {} ms", silence_max.as_millis());
                    Wake::Command(Err(Error::new(Code::Timeout, message).with_detail(detail)))
                }
            },
        }
    }

    fn hear(&mut self) {
        if let Self::Open { heard, .. } = self {
            *heard = Instant::now();
        }
    }

    fn failures(&self) -> u32 {
        match self {
            Self::Opening { failures, .. } => *failures,
            Self::Open { .. } => 0,
        }
    }
}

fn interval(period: Duration) -> tokio::time::Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
