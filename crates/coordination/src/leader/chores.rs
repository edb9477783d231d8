//! The retry queue. All operations that are retried until they succeed share this queue and one backoff policy.
//!
//! Invariant: each operation has at most one try in progress.

use std::collections::BTreeMap;

use weir_types::backoff::Backoff;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::time::Millis;

use crate::deadlines::Deadlines;

/// Something that has to be done, however often it fails.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    /// Committing a job's output.
    Output(JobId),
    /// Deleting a job's shared files that nothing refers to any more.
    Release(JobId),
    /// Removing a snapshot.
    Removal(SnapshotId),
    /// Removing what a failed snapshot has left.
    Sweep(SnapshotId),
}

/// How far a chore is.
#[derive(Debug, Default)]
struct Progress {
    is_under_way: bool,
    backoff: Backoff,
}

/// All chores that are not done.
#[derive(Debug, Default)]
pub(super) struct Chores {
    of: BTreeMap<Chore, Progress>,
    /// When each is tried.
    tries: Deadlines<Chore>,
}

impl Chores {
    /// Begins a try, unless one is under way.
    pub(super) fn begin(&mut self, chore: Chore) -> bool {
        self.tries.set(&chore, None);
        !std::mem::replace(&mut self.of.entry(chore).or_default().is_under_way, true)
    }

    /// It is tried at that time.
    pub(super) fn put_off(&mut self, chore: Chore, until: Millis) {
        self.tries.set(&chore, Some(until));
        self.of.entry(chore).or_default();
    }

    /// A try has failed: there will be another one. Whether that is to be logged.
    pub(super) fn failed(&mut self, now: Millis, chore: Chore) -> bool {
        let progress = self.of.entry(chore.clone()).or_default();
        progress.is_under_way = false;
        let pause = progress.backoff.failed();
        self.tries.set(&chore, Some(now.plus(pause.as_millis() as u64)));
        progress.backoff.is_news()
    }

    /// It is done, or there is nothing to do.
    pub(super) fn end(&mut self, chore: &Chore) {
        self.tries.set(chore, None);
        self.of.remove(chore);
    }

    pub(super) fn has_failed(&self, chore: &Chore) -> bool {
        self.of.get(chore).is_some_and(|progress| progress.backoff.has_failed())
    }

    pub(super) fn is_under_way(&self, chore: &Chore) -> bool {
        self.of.get(chore).is_some_and(|progress| progress.is_under_way)
    }

    /// Those whose time has come, each once.
    pub(super) fn due(&mut self, now: Millis) -> Vec<Chore> {
        let due: Vec<Chore> = self.tries.due(now).into_iter().collect();
        due.iter().for_each(|chore| self.tries.set(chore, None));
        due
    }

    /// When [`Chores::due`] next has something.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.tries.next()
    }

    /// What they are, for people.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.of.keys().map(|chore| format!("{chore:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_fails_is_tried_again_ever_later_and_one_try_at_a_time() {
        let (mut chores, chore) = (Chores::default(), Chore::Output(JobId::new("job").unwrap()));
        assert!(chores.begin(chore.clone()) && !chores.begin(chore.clone()));
        let mut now = Millis(0);
        let pauses: Vec<u64> = (0..5)
            .map(|failure| {
                assert_eq!(chores.failed(now, chore.clone()), [0, 1, 3].contains(&failure), "what is said");
                let at = chores.next_deadline().unwrap();
                let pause_ms = at.since(now);
                assert_eq!(chores.due(Millis(at.0 - 1)), []);
                now = at;
                assert_eq!((chores.due(now), chores.due(now)), (vec![chore.clone()], vec![]));
                assert!(chores.begin(chore.clone()));
                pause_ms
            })
            .collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320]);
        chores.end(&chore);
        assert_eq!(chores.names().count(), 0);
    }
}
