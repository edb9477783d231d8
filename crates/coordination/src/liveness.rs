//! Tracks which TaskManagers are alive. A TaskManager is lost when it has been silent for longer than the timeout.
//!
//! A broken session needs no timeout, because the owner of the session detects it.

use std::collections::BTreeMap;

use weir_types::ids::TaskManagerId;
use weir_types::time::Millis;

/// The time of each TaskManager's last message.
#[derive(Clone, Debug)]
pub struct Liveness {
    timeout_ms: u64,
    last_heard: BTreeMap<TaskManagerId, Millis>,
}

impl Liveness {
    /// Creates a tracker without any TaskManagers.
    pub fn new(timeout_ms: u64) -> Self {
        Self { timeout_ms, last_heard: BTreeMap::new() }
    }

    /// Starts to watch a TaskManager.
    pub fn watch(&mut self, now: Millis, task_manager: TaskManagerId) {
        self.last_heard.insert(task_manager, now);
    }

    /// Records a message from a TaskManager. Ignored if the TaskManager is not watched.
    pub fn heard(&mut self, now: Millis, task_manager: &TaskManagerId) {
        if let Some(last) = self.last_heard.get_mut(task_manager) {
            *last = now.max(*last);
        }
    }

    /// Stops watching a TaskManager.
    pub fn forget(&mut self, task_manager: &TaskManagerId) {
        self.last_heard.remove(task_manager);
    }

    /// Returns the milliseconds since a TaskManager's last message.
    pub fn silence_ms(&self, now: Millis, task_manager: &TaskManagerId) -> Option<u64> {
        self.last_heard.get(task_manager).map(|last| now.since(*last))
    }

    /// Removes and returns the TaskManagers that have timed out.
    pub fn expire(&mut self, now: Millis) -> Vec<TaskManagerId> {
        let timeout_ms = self.timeout_ms;
        self.last_heard.extract_if(.., |_, last| now.since(*last) >= timeout_ms).map(|(id, _)| id).collect()
    }

    /// Returns the earliest time at which [`Liveness::expire`] can return a TaskManager.
    pub fn next_deadline(&self) -> Option<Millis> {
        self.last_heard.values().min().map(|last| last.plus(self.timeout_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> TaskManagerId {
        TaskManagerId::new(name).unwrap()
    }

    #[test]
    fn only_the_silent_one_expires_and_only_once() {
        let mut liveness = Liveness::new(100);
        liveness.watch(Millis(0), id("a"));
        liveness.watch(Millis(0), id("b"));
        liveness.heard(Millis(60), &id("b"));
        assert_eq!(liveness.next_deadline(), Some(Millis(100)));
        assert_eq!(liveness.expire(Millis(99)), []);
        assert_eq!(liveness.expire(Millis(100)), [id("a")]);
        assert_eq!(liveness.expire(Millis(150)), []);
        assert_eq!(liveness.next_deadline(), Some(Millis(160)));
    }

    #[test]
    fn late_heartbeat_does_not_revive_an_expired_node() {
        let mut liveness = Liveness::new(100);
        liveness.watch(Millis(0), id("a"));
        assert_eq!(liveness.expire(Millis(500)), [id("a")]);
        liveness.heard(Millis(501), &id("a"));
        assert_eq!(liveness.silence_ms(Millis(501), &id("a")), None);
    }
}
