//! Connections to TaskManagers: who may register, and where messages go. Who is there, and who is lost, the core decides.

use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::mpsc;
use weir_coordination::leader::{Event as Decide, SessionId};
use weir_types::control::{Registration, ToTaskManager};
use weir_types::ids::TaskManagerId;
use weir_types::{Code, Error, Result};

use super::{Leader, answer};
use crate::cluster::presence;
use crate::event::{Answer, Event};

/// Slots that a TaskManager may have, as many as one can be configured with: each is kept track of.
const SLOTS_MAX: u32 = 1024;

/// A registered TaskManager.
pub(super) struct Session {
    id: SessionId,
    pub(super) registration: Registration,
    /// The address that its connection came from.
    from: Option<IpAddr>,
    outbound: mpsc::Sender<ToTaskManager>,
}

impl Leader {
    pub(super) fn open_session(
        &mut self,
        registration: Registration,
        from: Option<IpAddr>,
        outbound: mpsc::Sender<ToTaskManager>,
        accepted: Answer<SessionId>,
    ) {
        if let Err(error) = self.check_registration(&registration) {
            return answer(accepted, Err(error));
        }
        self.sessions_opened += 1;
        let id = SessionId(self.sessions_opened);
        let session = Session { id, registration: registration.clone(), from, outbound };
        self.sessions.insert(registration.task_manager.clone(), session);
        answer(accepted, Ok(id));
        self.tell(Decide::Registered { registration, session: id });
    }

    /// Refuses who cannot be one of this cluster's TaskManagers.
    fn check_registration(&self, registration: &Registration) -> Result<()> {
        let Registration { cluster, task_manager, slots, data_address, .. } = registration;
        if cluster.as_ref().is_some_and(|cluster| *cluster != self.cluster) {
            let what = format!("TaskManager {task_manager} belongs to another cluster");
            return Err(
                Error::new(Code::FailedPrecondition, what).with_detail(format!("this is cluster {}", self.cluster))
            );
        }
        if !(1..=SLOTS_MAX).contains(slots) {
            return Err(Error::invalid(format!("TaskManager {task_manager} registers with {slots} slots"))
                .with_hint(format!("A TaskManager has between 1 and {SLOTS_MAX} slots.")));
        }
        // One process keeps its address. Whoever took the other's place here would be thrown out by it in turn.
        let other = self.sessions.get(task_manager).filter(|open| open.registration.data_address != *data_address);
        if let Some(other) = other.filter(|open| !open.outbound.is_closed()) {
            let theirs = &other.registration.data_address;
            return Err(Error::new(
                Code::AlreadyExists,
                format!("another TaskManager is already registered as {task_manager}"),
            )
            .with_detail(format!("it is registered from {theirs}, this one from {data_address}"))
            .with_hint(
                "Give each TaskManager a unique `id`. If the other one is gone, this one will be accepted \
                     shortly.",
            ));
        }
        Ok(())
    }

    /// Ends a session, unless the TaskManager has another one by now. If it may come back, its process is watched meanwhile.
    pub(super) fn end_session(&mut self, task_manager: TaskManagerId, session: SessionId, is_lost: bool) {
        if self.sessions.get(&task_manager).is_none_or(|open| open.id != session) {
            return;
        }
        let Some(Session { registration, from, .. }) = self.sessions.remove(&task_manager) else { return };
        if is_lost {
            return;
        }
        let timeout = Duration::from_millis(self.config.heartbeat.timeout_ms);
        self.work(async move {
            let gone = tokio::time::timeout(timeout, presence::until_gone(&registration.data_address, from)).await;
            gone.is_ok().then_some(Event::Core(Decide::Gone { task_manager, session }))
        });
    }

    /// Says something to a TaskManager. One that does not listen any more is away.
    pub(super) fn send(&mut self, to: &TaskManagerId, session: SessionId, mut message: ToTaskManager) {
        let Some(open) = self.sessions.get(to).filter(|open| open.id == session) else { return };
        if let ToTaskManager::Deploy(deployment) = &mut message {
            deployment.store_address.token = self.authorizer.token_of(&deployment.job);
            deployment.roots = self.authorizer.roots_of(&deployment.job);
            self.hosts.note(&deployment.job, &deployment.placements);
        }
        if open.outbound.try_send(message).is_err() {
            // At once: it must not hear what comes after something that it has missed.
            self.end_session(to.clone(), session, false);
            let reason = "it no longer accepts messages".to_owned();
            self.tell(Decide::SessionClosed { task_manager: to.clone(), session, reason });
        }
    }
}
