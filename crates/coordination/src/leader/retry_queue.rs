//! The retry queue. All operations that are retried until they succeed share this queue and one backoff policy.
//!
//! Invariant: each operation has at most one try in progress.

use std::collections::BTreeMap;

use weir_types::backoff::Backoff;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::time::Millis;

use crate::deadlines::Deadlines;

/// An operation that is retried until it succeeds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RetryTask {
    /// Committing a job's output.
    Output(JobId),
    /// Deleting a job's shared files that nothing refers to any more.
    Release(JobId),
    /// Removing a snapshot.
    Removal(SnapshotId),
    /// Removing the files of a failed snapshot.
    Sweep(SnapshotId),
}

/// The retry state of a task.
#[derive(Debug, Default)]
struct Progress {
    is_under_way: bool,
    backoff: Backoff,
}

/// The tasks that have not succeeded yet.
#[derive(Debug, Default)]
pub(super) struct RetryQueue {
    of: BTreeMap<RetryTask, Progress>,
    /// The time of each task's next try.
    tries: Deadlines<RetryTask>,
}

impl RetryQueue {
    /// Marks a task as in flight. Returns false if it already was.
    pub(super) fn begin(&mut self, task: RetryTask) -> bool {
        self.tries.set(&task, None);
        !std::mem::replace(&mut self.of.entry(task).or_default().is_under_way, true)
    }

    /// Schedules the task's next try for `until`.
    pub(super) fn put_off(&mut self, task: RetryTask, until: Millis) {
        self.tries.set(&task, Some(until));
        self.of.entry(task).or_default();
    }

    /// Records a failure and schedules a retry. Returns whether the failure should be logged.
    pub(super) fn failed(&mut self, now: Millis, task: RetryTask) -> bool {
        let progress = self.of.entry(task.clone()).or_default();
        progress.is_under_way = false;
        let pause = progress.backoff.failed();
        self.tries.set(&task, Some(now.plus(pause.as_millis() as u64)));
        progress.backoff.should_log()
    }

    /// Removes a task that has succeeded or is no longer needed.
    pub(super) fn end(&mut self, task: &RetryTask) {
        self.tries.set(task, None);
        self.of.remove(task);
    }

    pub(super) fn has_failed(&self, task: &RetryTask) -> bool {
        self.of.get(task).is_some_and(|progress| progress.backoff.has_failed())
    }

    pub(super) fn is_under_way(&self, task: &RetryTask) -> bool {
        self.of.get(task).is_some_and(|progress| progress.is_under_way)
    }

    /// Returns the tasks that are due, and clears their deadlines.
    pub(super) fn due(&mut self, now: Millis) -> Vec<RetryTask> {
        let due: Vec<RetryTask> = self.tries.due(now).into_iter().collect();
        due.iter().for_each(|task| self.tries.set(task, None));
        due
    }

    /// Returns when [`RetryQueue::due`] will next return a task.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.tries.next()
    }

    /// Returns human-readable names of the tasks.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.of.keys().map(|task| format!("{task:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_task_is_retried_with_backoff_and_never_concurrently() {
        let mut retry_queue = RetryQueue::default();
        let task = RetryTask::Output(JobId::new("job").unwrap());
        assert!(retry_queue.begin(task.clone()) && !retry_queue.begin(task.clone()));
        let mut now = Millis(0);
        let pauses: Vec<u64> = (0..5)
            .map(|failure| {
                assert_eq!(retry_queue.failed(now, task.clone()), [0, 1, 3].contains(&failure), "what is said");
                let at = retry_queue.next_deadline().unwrap();
                let pause_ms = at.since(now);
                assert_eq!(retry_queue.due(Millis(at.0 - 1)), []);
                now = at;
                assert_eq!((retry_queue.due(now), retry_queue.due(now)), (vec![task.clone()], vec![]));
                assert!(retry_queue.begin(task.clone()));
                pause_ms
            })
            .collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320]);
        retry_queue.end(&task);
        assert_eq!(retry_queue.names().count(), 0);
    }
}
