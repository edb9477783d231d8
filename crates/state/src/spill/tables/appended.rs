//! The keys of which the operator has the newest rows, while the earlier ones are only in the runs.

use std::collections::BTreeSet;

use hashbrown::HashMap;

use crate::spill::timers::Timer;

/// The time at which each such key must be loaded, because the first of its new rows is due.
#[derive(Debug, Default)]
pub(super) struct AppendedKeys {
    due_ms: HashMap<u64, i64>,
    timers: BTreeSet<Timer>,
}

impl AppendedKeys {
    pub(super) fn contains(&self, hash: u64) -> bool {
        self.due_ms.contains_key(&hash)
    }

    pub(super) fn add(&mut self, timer: Timer) {
        if self.due_ms.get(&timer.hash).is_none_or(|due_ms| timer.due_ms < *due_ms) {
            self.remove(timer.hash);
            self.due_ms.insert(timer.hash, timer.due_ms);
            self.timers.insert(timer);
        }
    }

    pub(super) fn remove(&mut self, hash: u64) {
        if let Some(due_ms) = self.due_ms.remove(&hash) {
            self.timers.remove(&Timer { due_ms, hash });
        }
    }

    pub(super) fn is_due(&self, hash: u64, until_ms: i64) -> bool {
        self.due_ms.get(&hash).is_some_and(|due_ms| *due_ms <= until_ms)
    }

    /// Returns the timers, the earliest first.
    pub(super) fn timers(&self) -> impl Iterator<Item = Timer> {
        self.timers.iter().copied()
    }

    pub(super) fn bytes(&self) -> usize {
        // The nodes of the set are about half full.
        self.due_ms.allocation_size() + 2 * self.timers.len() * size_of::<Timer>()
    }
}
