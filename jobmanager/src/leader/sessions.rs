//! Registers TaskManager sessions and routes messages to them. The core decides when a TaskManager is lost.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::mpsc;
use weir_coordination::leader::{Event as CoreEvent, SessionId};
use weir_proto::pb::client::v1 as pb;
use weir_types::control::{Registration, ToTaskManager};
use weir_types::ids::TaskManagerId;
use weir_types::release;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::pending::answer;
use crate::cluster::presence;
use crate::event::{Answer, Event};
use crate::explain::Hosts;

/// The maximum number of slots per TaskManager, the same as in its configuration. It is bounded because each slot is
/// tracked individually.
const SLOTS_MAX: u32 = 1024;

/// A registered TaskManager.
struct Session {
    id: SessionId,
    registration: Registration,
    /// The peer address of the TaskManager's connection.
    from: Option<IpAddr>,
    outbound: mpsc::Sender<ToTaskManager>,
}

/// The connections of the registered TaskManagers.
#[derive(Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<TaskManagerId, Session>,
    sessions_opened: u64,
    /// The TaskManagers on which attempts have run.
    hosts: Hosts,
}

impl Sessions {
    /// Loads the placements of each job's latest attempt from the metadata, so that snapshots from before this leader
    /// can be explained too.
    pub(super) fn remember_hosts(&mut self, cx: &Context) {
        let placed: Vec<_> = cx.state(|state| {
            state.jobs.values().map(|job| (job.submitted_at, job.id.clone(), job.placements.clone())).collect()
        });
        let mut placed = placed;
        placed.sort_by_key(|(submitted_at, ..)| *submitted_at);
        for (_, job, placements) in placed {
            self.hosts.note(&job, &placements);
        }
    }

    pub(super) fn open_session(
        &mut self,
        cx: &mut Context,
        registration: Registration,
        from: Option<IpAddr>,
        outbound: mpsc::Sender<ToTaskManager>,
        accepted: Answer<SessionId>,
    ) {
        if let Err(error) = self.check_registration(cx, &registration) {
            return answer(accepted, Err(error));
        }
        self.sessions_opened += 1;
        let id = SessionId(self.sessions_opened);
        let session = Session { id, registration: registration.clone(), from, outbound };
        self.sessions.insert(registration.task_manager.clone(), session);
        answer(accepted, Ok(id));
        cx.dispatch(CoreEvent::Registered { registration, session: id });
    }

    /// Rejects a registration with the wrong cluster, an invalid slot count, or an id that is in use.
    fn check_registration(&self, cx: &Context, registration: &Registration) -> Result<()> {
        let Registration { cluster, task_manager, slots, data_address, .. } = registration;
        if cluster.as_ref().is_some_and(|cluster| *cluster != cx.services().cluster) {
            let what = format!("TaskManager {task_manager} belongs to another cluster");
            return Err(Error::new(Code::FailedPrecondition, what)
                .with_detail(format!("this is cluster {}", cx.services().cluster)));
        }
        if !(1..=SLOTS_MAX).contains(slots) {
            return Err(Error::invalid(format!("TaskManager {task_manager} registers with {slots} slots"))
                .with_hint(format!("A TaskManager has between 1 and {SLOTS_MAX} slots.")));
        }
        // A process keeps its address, so a different address means a second process with the same id. If it were
        // accepted, the two would keep evicting each other.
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

    /// Ends a session, unless a newer one has replaced it. If the TaskManager may still reconnect, probes whether its
    /// process has exited.
    pub(super) fn end_session(&mut self, cx: &Context, task_manager: TaskManagerId, session: SessionId, is_lost: bool) {
        if self.sessions.get(&task_manager).is_none_or(|open| open.id != session) {
            return;
        }
        let Some(Session { registration, from, .. }) = self.sessions.remove(&task_manager) else { return };
        if is_lost {
            return;
        }
        let timeout = Duration::from_millis(cx.services().config.heartbeat.timeout_ms);
        cx.work(async move {
            let gone = tokio::time::timeout(timeout, presence::until_gone(&registration.data_address, from)).await;
            gone.is_ok().then_some(Event::Core(CoreEvent::Gone { task_manager, session }))
        });
    }

    pub(super) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    pub(super) fn task_managers_view(&self, cx: &Context) -> Vec<pb::TaskManager> {
        let now = cx.clock().now();
        let task_manager = |(id, session): (&TaskManagerId, &Session)| pb::TaskManager {
            id: id.to_string(),
            data_address: session.registration.data_address.clone(),
            http_address: session.registration.http_address.clone(),
            process_id: session.registration.process_id,
            slots: session.registration.slots,
            slots_free: cx.core().scheduler().slots_free(id),
            last_heartbeat_ms_ago: cx.core().silence_ms(now, id).unwrap_or(0),
            other_release: match session.registration.release.as_str() {
                own if release::is_compatible(own) => String::new(),
                other => release::called(other).to_owned(),
            },
        };
        self.sessions.iter().map(task_manager).collect()
    }

    /// Sends a message to a TaskManager. Closes the session if its queue is full or closed.
    pub(super) fn send(
        &mut self,
        cx: &mut Context,
        to: &TaskManagerId,
        session: SessionId,
        mut message: ToTaskManager,
    ) {
        let Some(open) = self.sessions.get(to).filter(|open| open.id == session) else { return };
        if let ToTaskManager::Deploy(deployment) = &mut message {
            deployment.store_address.token = cx.services().authorizer.token_of(&deployment.job);
            // A restart can end the validity of a token from before a key rotation.
            cx.services().authorizer.tell_store();
            deployment.roots = cx.services().authorizer.roots_of(&deployment.job);
            if let Some(own) = deployment.placements.iter().find(|placement| placement.task_manager == *to) {
                self.hosts.note(&deployment.job, std::slice::from_ref(own));
            }
        }
        if open.outbound.try_send(message).is_err() {
            // End the session immediately, so that the TaskManager receives no messages after the one that it missed.
            self.end_session(cx, to.clone(), session, false);
            let reason = "it no longer accepts messages".to_owned();
            cx.dispatch(CoreEvent::SessionClosed { task_manager: to.clone(), session, reason });
        }
    }
}
