//! Simulates calls to the store, and connections between TaskManagers and leaders.
//!
//! A connection delivers messages in order, except for duplicates that arrive late. When it breaks, the messages in
//! flight are lost.

use std::collections::VecDeque;

use weir_coordination::leader::{Event, SessionId};
use weir_types::control::{FromTaskManager, ToTaskManager};
use weir_types::ids::TaskManagerId;
use weir_types::{Error, Result};

use super::leader::{Leadership, Step};
use super::store::Call;
use super::world::{TICK_MS, World};

/// A connection between a TaskManager and a leader.
pub(super) struct Session {
    manager: TaskManagerId,
    pub(super) leadership: Leadership,
    broken: bool,
    pub(super) stalled_until: u64,
    down_at: u64,
    up_at: u64,
    /// The messages in flight, oldest first.
    down: VecDeque<ToTaskManager>,
    up: VecDeque<FromTaskManager>,
}

impl World {
    /// Runs a step of work. An injected failure can occur before or after its effect.
    pub(super) fn try_step(&mut self, step: Step) -> Result<()> {
        if self.troubled && self.random.chance(self.troubles.fail_step) {
            self.seen("a step fails before its effect");
            return Err(Error::unavailable("it was not reached"));
        }
        step(self)?;
        if self.troubled && self.random.chance(self.troubles.fail_step) {
            self.seen("a step fails after its effect");
            return Err(Error::unavailable("its answer was lost"));
        }
        Ok(())
    }

    /// Calls the store. The call may be delivered twice.
    pub(super) fn call_store(&mut self, _member: u64, call: Call) -> Result<()> {
        if self.store.down {
            self.seen("the store does not answer");
            return Err(Error::unavailable("the store is down"));
        }
        if self.troubled && self.random.chance(self.troubles.repeat) {
            let again = call.clone();
            let delay = self.random.below(600);
            self.seen("a call is repeated");
            self.after(delay, move |world| {
                if !world.store.down {
                    let now = world.clock(0);
                    let _repeated = world.store.call(now, again);
                }
            });
        }
        let now = self.clock(0);
        let text = if self.trace.is_some() { format!("{call:?}") } else { String::new() };
        let result = self.store.call(now, call);
        self.note(|| format!("store: {text} → {result:?}"));
        result
    }

    pub(super) fn connect(&mut self, id: &TaskManagerId) {
        let Some(manager) = self.managers.get_mut(id) else { return };
        if manager.session.is_some() || manager.connecting || manager.paused_until > self.now {
            return;
        }
        manager.connecting = true;
        let registration = manager.registration();
        let id = id.clone();
        let delay = self.work_delay() + TICK_MS;
        self.after(delay, move |world| {
            let members = world.member_ids();
            let member = world.random.pick(&members);
            let leader = world.places[&member].running.as_ref().and_then(|running| running.leader.as_ref());
            let leadership =
                leader.filter(|leader| leader.recovered && !leader.over).map(|leader| (leader.leadership, leader.term));
            let Some(manager) = world.managers.get_mut(&id) else { return };
            manager.connecting = false;
            let Some((leadership, _)) = leadership.filter(|(_, term)| manager.enter_term(*term)) else { return };
            world.numbers += 1;
            let number = world.numbers;
            manager.session = Some(number);
            manager.heard_at = world.now;
            let now = world.now;
            let down = VecDeque::new();
            let up = VecDeque::new();
            let session = Session {
                manager: id,
                leadership,
                broken: false,
                stalled_until: 0,
                down_at: now,
                up_at: now,
                down,
                up,
            };
            world.sessions.insert(number, session);
            world.tell_leader(leadership, Event::Registered { registration, session: SessionId(number) });
        });
    }

    /// Sends a message from a leader to a TaskManager, in order. A duplicate may arrive late and out of order.
    pub(super) fn send_down(&mut self, session: u64, message: ToTaskManager) {
        let delay = self.work_delay();
        let repeated = self.troubled && self.random.chance(self.troubles.repeat);
        let late = self.random.below(800);
        let Some(open) = self.sessions.get_mut(&session) else { return };
        open.down_at = open.down_at.max(self.now + delay);
        let at = open.down_at;
        let manager = open.manager.clone();
        let copy = repeated.then(|| message.clone());
        open.down.push_back(message);
        if let Some(copy) = copy {
            self.seen("a command is repeated");
            self.after(late, move |world| {
                // No message outlives its connection, so the state that a TaskManager reports on reconnecting is
                // accurate.
                let lasts = world.managers.get(&manager).is_some_and(|manager| manager.session == Some(session));
                if lasts {
                    world.with_manager(&manager, |manager, world| manager.on_command(world, copy));
                }
            });
        }
        self.at(at, move |world| world.deliver_down(session));
    }

    /// Delivers the oldest message, so that a delayed message is never overtaken.
    fn deliver_down(&mut self, session: u64) {
        let Some(open) = self.sessions.get(&session).filter(|open| !open.broken) else { return };
        let manager = open.manager.clone();
        let stalled_until = open.stalled_until;
        let Some(found) = self.managers.get(&manager).filter(|manager| manager.session == Some(session)) else {
            return;
        };
        let later = stalled_until.max(found.paused_until);
        if later > self.now {
            return self.at(later, move |world| world.deliver_down(session));
        }
        let now = self.now;
        let message = self.sessions.get_mut(&session).unwrap().down.pop_front().unwrap();
        if !matches!(message, ToTaskManager::Heartbeat(_)) {
            self.note(|| format!("{manager} ← {}", name_of(&message)));
        }
        self.with_manager(&manager, |manager, world| {
            manager.heard_at = now;
            manager.on_command(world, message);
        });
    }

    /// Sends a message from a TaskManager to a leader, in order.
    pub(super) fn send_up(&mut self, session: u64, message: FromTaskManager) {
        let delay = self.work_delay();
        let Some(open) = self.sessions.get_mut(&session) else { return };
        open.up_at = open.up_at.max(self.now + delay);
        open.up.push_back(message);
        let at = open.up_at;
        self.at(at, move |world| world.deliver_up(session));
    }

    fn deliver_up(&mut self, session: u64) {
        let Some(open) = self.sessions.get_mut(&session).filter(|open| !open.broken) else { return };
        if open.stalled_until > self.now {
            let later = open.stalled_until;
            return self.at(later, move |world| world.deliver_up(session));
        }
        let from = open.manager.clone();
        let leadership = open.leadership;
        let message = open.up.pop_front().unwrap();
        if let FromTaskManager::Status(status) = &message {
            self.note(|| format!("{from}: {} is {:?}", status.subtask, status.state));
        }
        if self.troubled && self.random.chance(self.troubles.repeat) {
            let from = from.clone();
            let message = message.clone();
            self.seen("a message is repeated");
            let late = self.random.below(300);
            self.after(late, move |world| {
                world.tell_leader(leadership, Event::Message { from, session: SessionId(session), message })
            });
        }
        self.tell_leader(leadership, Event::Message { from, session: SessionId(session), message });
    }

    /// Breaks a session and drops its messages in flight. Both sides eventually notice.
    pub(super) fn break_session(&mut self, number: u64) {
        let Some(open) = self.sessions.get_mut(&number).filter(|open| !open.broken) else { return };
        open.broken = true;
        let manager = open.manager.clone();
        let leadership = open.leadership;
        let down = self.work_delay();
        let up = self.work_delay();
        let task_manager = manager.clone();
        self.after(up, move |world| {
            let session = SessionId(number);
            let reason = "its connection broke".to_owned();
            world.tell_leader(leadership, Event::SessionClosed { task_manager, session, reason });
        });
        self.after(down, move |world| {
            if let Some(manager) = world.managers.get_mut(&manager).filter(|manager| manager.session == Some(number)) {
                manager.session = None;
            }
            world.sessions.remove(&number);
        });
    }

    pub(super) fn break_sessions_of(&mut self, leadership: Leadership) {
        let of: Vec<u64> =
            self.sessions.iter().filter(|(_, open)| open.leadership == leadership).map(|(id, _)| *id).collect();
        of.into_iter().for_each(|session| self.break_session(session));
    }
}

fn name_of(message: &ToTaskManager) -> String {
    match message {
        ToTaskManager::Registered(_) => "registered".to_owned(),
        ToTaskManager::Deploy(of) => format!("deploy {}#{}", of.job, of.attempt),
        ToTaskManager::Cancel(of) => format!("cancel {}#{}", of.job, of.attempt),
        ToTaskManager::Retain(of) => format!("retain {} subtasks of {}#{}", of.subtasks.len(), of.job, of.attempt),
        ToTaskManager::Trigger(of) => format!("trigger {} in attempt {}", of.barrier.snapshot, of.attempt),
        ToTaskManager::AddSplits(of) => format!("{} splits for {}#{}", of.splits.len(), of.job, of.attempt),
        ToTaskManager::Finish(of) => format!("finish {}#{}", of.job, of.attempt),
        ToTaskManager::SourceUpdate(update) => format!("event time for {}", update.subtask),
        ToTaskManager::MemoryShares(_) => "memory shares".to_owned(),
        ToTaskManager::PauseTtl(pause) => format!("pause the TTL of {}", pause.job),
        ToTaskManager::ReleaseInput(of) => format!("release input of {}#{}", of.job, of.attempt),
        ToTaskManager::SnapshotOutcome(of) => {
            format!("{} {:?}", of.snapshot, of.failure.as_ref().map(ToString::to_string))
        }
        ToTaskManager::Grant(of) => format!("grant of {} bytes to {} for {}", of.bytes, of.subtask, of.snapshot),
        ToTaskManager::Heartbeat(_) => "heartbeat".to_owned(),
    }
}
