//! Lets the statements that change a group of materialized tables take turns, in the order of their arrival.
//!
//! Only the leader executes statements. Its successor finds an unfinished edit in the replicated state, and waits for it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use weir_coordination::metadata::{JobRecord, State};
use weir_types::ids::{NAME_BYTES_MAX, truncated};
use weir_types::{Code, Error, Result};

/// The longest wait for one other change of the group.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);
/// The maximum number of statements that wait for one group.
const WAITING_MAX: usize = 256;

/// The identity of a group, which outlasts the jobs that maintain it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupKey {
    pub(super) namespace: String,
    pub(super) owner: String,
    pub(super) name: String,
}

impl GroupKey {
    /// Returns the group that a job maintains.
    pub(super) fn of(job: &JobRecord) -> Option<Self> {
        let name = job.graph.options.table_group.clone()?;
        Some(Self { namespace: job.namespace.clone(), owner: job.owner.clone(), name })
    }

    /// Returns the job that new tables join. There are several only if a user has run the script of a group.
    pub(super) fn job<'a>(&self, state: &'a State) -> Option<&'a JobRecord> {
        let jobs = state.table_jobs().filter(|job| Self::of(job).as_ref() == Some(self));
        jobs.min_by_key(|job| (job.state.is_terminal(), job.submitted_at))
    }

    /// Returns the name of the group's first job.
    pub(super) fn job_name(&self) -> String {
        let name = format!("tables.{}.{}", self.owner, self.name);
        truncated(&name, NAME_BYTES_MAX).to_owned()
    }
}

#[derive(Default)]
struct Queue {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// The number of the current turn, and a description of its statement.
    current: Mutex<(u64, String)>,
}

impl Queue {
    fn current(&self) -> std::sync::MutexGuard<'_, (u64, String)> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The right to change a group. It ends when the last clone is dropped.
#[derive(Clone)]
pub(super) struct GroupTurn {
    _lock: Arc<OwnedMutexGuard<()>>,
    _queue: Arc<Queue>,
}

/// The queues of all groups that are being changed.
#[derive(Default)]
pub(super) struct GroupTurns {
    queues: Mutex<BTreeMap<GroupKey, Weak<Queue>>>,
    /// Held from the check that the replication slots of a new job are free until the log has that job.
    pub(super) slot_check: tokio::sync::Mutex<()>,
}

impl GroupTurns {
    /// Waits for the turn of a statement, which `purpose` describes to those that wait for it.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if one other statement takes too long, and `RESOURCE_EXHAUSTED` if too many wait.
    pub(super) async fn take(&self, group: &GroupKey, purpose: String) -> Result<GroupTurn> {
        self.take_within(group, purpose, WAIT_MAX).await
    }

    async fn take_within(&self, group: &GroupKey, purpose: String, patience: Duration) -> Result<GroupTurn> {
        let queue = self.queue(group)?;
        let mut locking = std::pin::pin!(Arc::clone(&queue.lock).lock_owned());
        loop {
            let awaited = queue.current().0;
            if let Ok(lock) = tokio::time::timeout(patience, &mut locking).await {
                let number = queue.current().0 + 1;
                *queue.current() = (number, purpose);
                return Ok(GroupTurn { _lock: Arc::new(lock), _queue: queue });
            }
            let (number, purpose) = queue.current().clone();
            if number == awaited {
                return Err(busy(group, &purpose));
            }
        }
    }

    fn queue(&self, group: &GroupKey) -> Result<Arc<Queue>> {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(group).and_then(Weak::upgrade).unwrap_or_default();
        if Arc::strong_count(&queue) > WAITING_MAX {
            let message = format!("{WAITING_MAX} statements already wait to change group {}", group.name);
            return Err(Error::new(Code::ResourceExhausted, message).with_hint("Try again in a moment."));
        }
        queues.insert(group.clone(), Arc::downgrade(&queue));
        Ok(queue)
    }
}

/// Returns the error of a statement that has waited too long for the change that `purpose` describes.
pub(super) fn busy(group: &GroupKey, purpose: &str) -> Error {
    let message = format!("group {} has been busy with {purpose} for over {} s", group.name, WAIT_MAX.as_secs());
    let job = group.job_name();
    Error::new(Code::FailedPrecondition, message).with_hint(format!(
        "`weir update {job} --status` shows the progress, and `weir update {job} --cancel` ends that change. Then repeat \
         this statement."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_statement_that_gives_up_names_the_one_that_it_has_waited_for() {
        let key = |name: &str| GroupKey { namespace: "n".to_owned(), owner: "ann".to_owned(), name: name.to_owned() };
        let turns = GroupTurns::default();
        let take =
            async |group, purpose: &str| turns.take_within(&key(group), purpose.to_owned(), Duration::ZERO).await;
        let first = take("sales", "table a").await.unwrap();
        let refused = take("sales", "table b").await.err().unwrap();
        assert_eq!(refused.message, "group sales has been busy with table a for over 60 s");
        assert!(take("other", "table c").await.is_ok());
        drop(first);
        assert!(take("sales", "table b").await.is_ok());
    }
}
