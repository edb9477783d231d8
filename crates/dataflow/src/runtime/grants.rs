//! Tracks how many bytes each snapshot may write on this TaskManager: the bytes that the JobManager has granted, the
//! bytes used, and the writers that are still active.
//!
//! Invariants:
//!
//! - A writer never uses more bytes than were granted.
//! - A waiting writer wakes up when a grant arrives, when the snapshot ends, or when the writer is cancelled.
//! - After a snapshot has ended on this TaskManager, no new writer starts for it. A failed snapshot is reported as
//!   stopped when its last writer is dropped. From then on no new file of the snapshot appears, and its unacknowledged
//!   files are deleted.
//!
//! Messages to the JobManager are derived from the current state rather than queued, so a new session receives all of
//! them again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use weir_state::WriteBudget;
use weir_types::control::{FromTaskManager, GrantRequest, WritersStopped};
use weir_types::ids::{Attempt, BarrierId, JobId, SnapshotId, SubtaskId};
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};

/// The minimum increment of a grant request. Above it, each request doubles the grant, so even a large snapshot needs
/// few requests.
const CHUNK_BYTES_MIN: u64 = 16 << 10;
/// The maximum number of bytes that are requested in advance.
const CHUNK_BYTES_MAX: u64 = 16 << 20;

/// The write grants of all snapshots on this TaskManager.
#[derive(Debug)]
pub struct SnapshotGrants {
    limited: bool,
    accounts: Mutex<Accounts>,
    /// Wakes the writers that wait for a grant.
    settled: Condvar,
    /// Signals that there may be messages for the JobManager.
    to_say: Notify,
}

#[derive(Debug, Default)]
struct Accounts {
    open: BTreeMap<SnapshotId, Account>,
    /// The barrier of each job's newest ended snapshot. Older snapshots can no longer begin.
    ended: BTreeMap<JobId, BarrierId>,
}

/// The grants and writers of one snapshot on this TaskManager.
#[derive(Debug)]
struct Account {
    job: JobId,
    attempt: Attempt,
    shares: BTreeMap<SubtaskId, Share>,
    /// The number of writers that have not been dropped, across all subtasks.
    writers: usize,
    /// The failure that ended the snapshot. Once it is set, nothing more may be written.
    ended: Option<Error>,
}

/// One subtask's grant for a snapshot. The amounts are cumulative since the snapshot began.
#[derive(Debug, Default)]
struct Share {
    granted: u64,
    drawn: u64,
    /// The total number of bytes for which writers are waiting.
    waiting: u64,
    /// The needed total in the outstanding request, if there is one.
    asked: Option<u64>,
}

impl SnapshotGrants {
    /// Creates a tracker that lets writers use only granted bytes.
    pub fn new() -> Arc<Self> {
        Self::with(true)
    }

    /// Creates a tracker that allows all writes without grants.
    pub fn unlimited() -> Arc<Self> {
        Self::with(false)
    }

    fn with(limited: bool) -> Arc<Self> {
        Arc::new(Self { limited, accounts: Mutex::default(), settled: Condvar::new(), to_say: Notify::new() })
    }

    /// Registers a writer for a subtask's part of a snapshot. The writer is active until it is dropped.
    ///
    /// # Errors
    /// If the snapshot has already ended.
    pub fn begin(self: &Arc<Self>, subtask: &SubtaskId, barrier: &Barrier) -> Result<Arc<Writer>> {
        let mut accounts = self.lock();
        let ended = accounts.ended.get(&subtask.job).is_some_and(|ended| barrier.id <= *ended);
        if ended && !accounts.open.contains_key(&barrier.snapshot) {
            return Err(Error::new(Code::Cancelled, format!("snapshot {} has ended", barrier.snapshot)));
        }
        let account = accounts.open.entry(barrier.snapshot.clone());
        let account = account.or_insert_with(|| Account::new(subtask.job.clone(), subtask.attempt));
        if let Some(error) = &account.ended {
            return Err(error.clone());
        }
        account.writers += 1;
        account.shares.entry(subtask.clone()).or_default();
        let subtask = subtask.clone();
        let snapshot = barrier.snapshot.clone();
        Ok(Arc::new(Writer { grants: Arc::clone(self), subtask, snapshot, given_up: AtomicBool::new(false) }))
    }

    /// Allows a subtask to write `total` bytes of a snapshot, including earlier grants.
    pub fn grant(&self, subtask: &SubtaskId, snapshot: &SnapshotId, total: u64) {
        let mut accounts = self.lock();
        let account = accounts.open.get_mut(snapshot);
        // Only writers request grants, but the writer and its account may be gone by now.
        let Some(share) = account.and_then(|account| account.shares.get_mut(subtask)) else { return };
        share.granted = share.granted.max(total);
        share.asked = None;
        if share.waiting > 0 {
            self.to_say.notify_one();
        }
        drop(accounts);
        self.settled.notify_all();
    }

    /// Marks a snapshot as ended. A failed snapshot is reported as stopped once it has no active writers.
    pub fn end(
        &self,
        job: &JobId,
        attempt: Attempt,
        barrier: BarrierId,
        snapshot: &SnapshotId,
        failure: Option<Error>,
    ) {
        let mut accounts = self.lock();
        match failure {
            None => {
                accounts.open.remove(snapshot);
            }
            Some(failure) => {
                let account = accounts.open.entry(snapshot.clone());
                let account = account.or_insert_with(|| Account::new(job.clone(), attempt));
                account.ended.get_or_insert(failure);
                self.to_say.notify_one();
            }
        }
        let newest = accounts.ended.entry(job.clone()).or_insert(barrier);
        *newest = barrier.max(*newest);
        drop(accounts);
        self.settled.notify_all();
    }

    /// Removes the records of jobs that no longer run here, except for snapshots that are still being written or
    /// stopped.
    pub fn retain_jobs(&self, runs: impl Fn(&JobId) -> bool) {
        let mut accounts = self.lock();
        accounts.open.retain(|_, account| account.writers > 0 || account.ended.is_some() || runs(&account.job));
        let Accounts { open, ended } = &mut *accounts;
        ended.retain(|job, _| runs(job) || open.values().any(|account| account.job == *job));
    }

    /// Waits until there may be new messages for the JobManager. Cancel safe.
    pub async fn changed(&self) {
        self.to_say.notified().await;
    }

    /// Returns the unsent messages for the JobManager. For a new session (`anew`), also repeats the outstanding
    /// requests.
    pub fn messages(&self, anew: bool) -> Vec<FromTaskManager> {
        let mut messages = Vec::new();
        let mut accounts = self.lock();
        accounts.open.retain(|snapshot, account| {
            if account.ended.is_none() {
                for (subtask, share) in &mut account.shares {
                    if let Some((needed, bytes)) = share.ask(anew) {
                        let subtask = subtask.clone();
                        let snapshot = snapshot.clone();
                        messages.push(FromTaskManager::GrantWanted(GrantRequest { subtask, snapshot, bytes, needed }));
                    }
                }
                return true;
            }
            if account.writers == 0 {
                let job = account.job.clone();
                let attempt = account.attempt;
                let snapshot = snapshot.clone();
                messages.push(FromTaskManager::WritersStopped(WritersStopped { job, attempt, snapshot }));
            }
            account.writers > 0
        });
        messages
    }

    fn lock(&self) -> MutexGuard<'_, Accounts> {
        self.accounts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Account {
    fn new(job: JobId, attempt: Attempt) -> Self {
        Self { job, attempt, shares: BTreeMap::new(), writers: 0, ended: None }
    }
}

impl Share {
    /// Returns the needed total and the total to request, which includes a chunk in advance. Returns `None` if the
    /// grant suffices or the need was already reported.
    fn ask(&mut self, anew: bool) -> Option<(u64, u64)> {
        let needed = self.drawn + self.waiting;
        if needed <= self.granted || !(anew || self.asked.is_none_or(|asked| needed > asked)) {
            return None;
        }
        self.asked = Some(needed);
        Some((needed, needed.max(self.granted + self.granted.clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX))))
    }
}

/// The handle of an active snapshot writer. While it exists, files of the snapshot may still be written or deleted.
#[derive(Debug)]
pub struct Writer {
    grants: Arc<SnapshotGrants>,
    subtask: SubtaskId,
    snapshot: SnapshotId,
    given_up: AtomicBool,
}

impl Writer {
    /// Cancels the writer, so that its current and future waits for a grant fail.
    pub fn give_up(&self) {
        // Set the flag under the lock, so that a writer cannot miss the wake-up between checking it and waiting.
        let accounts = self.grants.lock();
        self.given_up.store(true, Ordering::Relaxed);
        drop(accounts);
        self.grants.settled.notify_all();
    }
}

impl WriteBudget for Writer {
    fn draw(&self, bytes: u64) -> Result<()> {
        if !self.grants.limited {
            return Ok(());
        }
        let mut accounts = self.grants.lock();
        let given_up = || Error::new(Code::Cancelled, format!("snapshot {} was aborted", self.snapshot));
        let mut waiting = false;
        loop {
            let account = accounts.open.get_mut(&self.snapshot).ok_or_else(given_up)?;
            let share = account.shares.entry(self.subtask.clone()).or_default();
            if std::mem::take(&mut waiting) {
                share.waiting -= bytes;
            }
            if let Some(error) = &account.ended {
                return Err(error.clone());
            }
            if self.given_up.load(Ordering::Relaxed) {
                return Err(given_up());
            }
            if bytes <= share.granted.saturating_sub(share.drawn) {
                share.drawn += bytes;
                return Ok(());
            }
            waiting = true;
            share.waiting += bytes;
            self.grants.to_say.notify_one();
            accounts = self.grants.settled.wait(accounts).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let mut accounts = self.grants.lock();
        if let Some(account) = accounts.open.get_mut(&self.snapshot) {
            account.writers = account.writers.saturating_sub(1);
            if account.writers == 0 && account.ended.is_some() {
                self.grants.to_say.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests;
