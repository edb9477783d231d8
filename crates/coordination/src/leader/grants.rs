//! Manages the bytes that snapshots in flight may write. Bytes are reserved and granted through the log, and are handed
//! to subtasks on request.
//!
//! Invariant: the bytes handed to the subtasks of a snapshot, plus the size of its manifest, never exceed the bytes
//! that the log charges to the snapshot. Until the manifest exists, its share is reserved for the abort marker. A
//! snapshot that would exceed a limit is aborted, and its job keeps running.

use std::collections::BTreeMap;

use weir_types::Error;
use weir_types::control::{Grant, GrantRequest, ToTaskManager};
use weir_types::ids::{JobId, Nonce, SnapshotId, SubtaskId, TaskManagerId};
use weir_types::snapshot::SnapshotKind;

use super::event::{Amount, Then};
use super::sessions::Sessions;
use super::turn::Turn;
use crate::metadata::{Command, Reply, SnapshotEntry, State};

/// The minimum reservation, which covers a manifest or an abort marker.
const RESERVATION_BYTES_MIN: u64 = 4 << 10;
/// The bounds of the headroom that is charged when a reservation is used up. The headroom is a quarter of the current
/// charge.
const AHEAD_BYTES_MIN: u64 = 64 << 10;
const AHEAD_BYTES_MAX: u64 = 64 << 20;

/// The byte accounting of one snapshot in flight.
#[derive(Debug)]
struct Account {
    job: JobId,
    nonce: Nonce,
    /// The bytes that the log has charged to the snapshot.
    charged: u64,
    /// The part of `charged` that is set aside for the manifest or the abort marker.
    manifest: u64,
    /// The total bytes granted to each subtask.
    given: BTreeMap<SubtaskId, u64>,
    /// The sum of `given`.
    given_sum: u64,
    /// The requests that have not been granted yet.
    asked: BTreeMap<SubtaskId, Ask>,
    /// A grant is being committed.
    committing: bool,
}

/// A subtask's request; amounts are totals.
#[derive(Clone, Debug)]
struct Ask {
    from: TaskManagerId,
    needed: u64,
    wanted: u64,
}

impl Account {
    fn new(entry: &SnapshotEntry, marker: u64) -> Self {
        Self {
            job: entry.job.clone(),
            nonce: entry.nonce.clone(),
            charged: entry.charged_bytes,
            manifest: marker,
            given: BTreeMap::new(),
            given_sum: 0,
            asked: BTreeMap::new(),
            committing: false,
        }
    }

    fn given(&self) -> u64 {
        self.manifest.saturating_add(self.given_sum)
    }

    fn free(&self) -> u64 {
        self.charged.saturating_sub(self.given())
    }

    /// Returns the total charge needed to satisfy all pending requests.
    fn total(&self, amount: Amount) -> u64 {
        let ahead = match amount {
            Amount::Ahead => (self.charged / 4).clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX),
            Amount::Needed => 0,
        };
        self.asked.iter().fold(self.given().saturating_add(ahead), |sum, (subtask, ask)| {
            let total = if amount == Amount::Ahead { ask.wanted } else { ask.needed };
            let given = self.given.get(subtask).copied().unwrap_or_default();
            sum.saturating_add(total.saturating_sub(given))
        })
    }

    /// Grants each pending request as much of its `wanted` amount as is free. A request whose `needed` amount does not
    /// fit stays pending. Returns the grants.
    fn give(&mut self) -> Vec<(TaskManagerId, SubtaskId, u64)> {
        std::mem::take(&mut self.asked).into_iter().filter_map(|(subtask, ask)| self.give_to(subtask, ask)).collect()
    }

    /// Returns the grant for a request, or makes the request pending. It replaces an earlier request of the subtask.
    fn give_to(&mut self, subtask: SubtaskId, ask: Ask) -> Option<(TaskManagerId, SubtaskId, u64)> {
        let before = self.given.get(&subtask).copied().unwrap_or_default();
        let total = ask.wanted.min(before.saturating_add(self.free())).max(before);
        if total < ask.needed {
            self.asked.insert(subtask, ask);
            return None;
        }
        self.asked.remove(&subtask);
        self.given.insert(subtask.clone(), total);
        self.given_sum += total - before;
        Some((ask.from, subtask, total))
    }
}

/// The byte grants of all snapshots in flight.
#[derive(Debug)]
pub(super) struct Grants {
    accounts: BTreeMap<SnapshotId, Account>,
    /// The maximum size of an abort marker.
    marker: u64,
}

/// Returns the number of bytes to reserve for a snapshot.
pub(super) fn reservation_bytes(state: &State, job: &JobId, kind: SnapshotKind) -> u64 {
    state.estimate(job, kind).max(RESERVATION_BYTES_MIN)
}

impl Grants {
    pub(super) fn new(marker: u64) -> Self {
        Self { accounts: BTreeMap::new(), marker }
    }

    /// Opens a snapshot's account when its barriers are sent, so that subtasks can request bytes.
    pub(super) fn open(&mut self, entry: &SnapshotEntry) {
        self.accounts.insert(entry.id.clone(), Account::new(entry, self.marker));
    }

    pub(super) fn close(&mut self, snapshot: &SnapshotId) {
        self.accounts.remove(snapshot);
    }

    /// Returns the bytes granted for a snapshot's manifest, or `None` if this leader did not write it.
    pub(super) fn manifest_bytes(&self, snapshot: &SnapshotId) -> Option<u64> {
        self.accounts.get(snapshot).map(|account| account.manifest)
    }

    /// Handles a subtask's request for bytes. Returns false if the snapshot has ended.
    pub(super) fn ask(
        &mut self,
        turn: &mut Turn<'_>,
        sessions: &Sessions,
        from: &TaskManagerId,
        request: GrantRequest,
    ) -> bool {
        let GrantRequest { subtask, snapshot, bytes: wanted, needed } = request;
        tracing::debug!(%subtask, %snapshot, needed, wanted, "subtask requests a byte grant");
        let is_of = |entry: &SnapshotEntry| entry.attempt == subtask.attempt && entry.job == subtask.job;
        let is_known = turn.entry(&snapshot).is_some_and(is_of);
        let Some(account) = self.accounts.get_mut(&snapshot).filter(|_| is_known) else { return false };
        let ask = Ask { from: from.clone(), needed, wanted };
        if !account.committing {
            account.asked.insert(subtask, ask);
            self.serve(turn, sessions, &snapshot, Amount::Ahead);
        } else if let Some((task_manager, subtask, bytes)) = account.give_to(subtask, ask) {
            // The other pending requests cannot fit before the commit ends, so they are not examined again.
            let grant = Grant { term: turn.term, subtask, snapshot, bytes };
            sessions.send(turn, &task_manager, ToTaskManager::Grant(grant));
        }
        true
    }

    /// Grants the free bytes, and commits a higher charge if requests remain.
    fn serve(&mut self, turn: &mut Turn<'_>, sessions: &Sessions, snapshot: &SnapshotId, amount: Amount) {
        let Some(account) = self.accounts.get_mut(snapshot) else { return };
        let given = account.give();
        if !account.asked.is_empty() && !account.committing {
            account.committing = true;
            let bytes = account.total(amount);
            let nonce = account.nonce.clone();
            let command = Command::Grant { snapshot: snapshot.clone(), nonce, bytes };
            turn.commit(command, Then::Granted(snapshot.clone(), bytes, amount));
        }
        for (task_manager, subtask, bytes) in given {
            let grant = Grant { term: turn.term, subtask, snapshot: snapshot.clone(), bytes };
            sessions.send(turn, &task_manager, ToTaskManager::Grant(grant));
        }
    }

    /// Handles the result of committing a higher charge. Returns the job and the error if the bytes that the snapshot
    /// needs exceed a limit.
    pub(super) fn granted(
        &mut self,
        turn: &mut Turn<'_>,
        sessions: &Sessions,
        snapshot: &SnapshotId,
        (bytes, amount): (u64, Amount),
        reply: Reply,
    ) -> Option<(JobId, Error)> {
        let account = self.accounts.get_mut(snapshot)?;
        account.committing = false;
        match reply {
            Ok(_) => {
                tracing::debug!(%snapshot, bytes, "granted");
                account.charged = account.charged.max(bytes);
                self.serve(turn, sessions, snapshot, Amount::Ahead);
            }
            // The wanted amount does not fit, so retry with only the needed amount.
            Err(_) if amount == Amount::Ahead => self.serve(turn, sessions, snapshot, Amount::Needed),
            Err(error) => {
                let job = account.job.clone();
                tracing::warn!(%job, %snapshot, code = %error.code, %error, "grant refused");
                return Some((job, error));
            }
        }
        None
    }

    /// Accounts for a manifest of `manifest` bytes, after all subtasks have finished and written `written` bytes in
    /// total. Returns the new total to commit first, if it exceeds the current charge.
    pub(super) fn charge_manifest(
        &mut self,
        snapshot: &SnapshotId,
        written: u64,
        manifest: u64,
    ) -> Option<(Nonce, u64)> {
        let account = self.accounts.get_mut(snapshot)?;
        // Reclaim the bytes that were granted but not written.
        account.given.clear();
        account.given_sum = 0;
        account.asked.clear();
        account.manifest = manifest;
        // If publishing fails, the abort marker is written instead of the manifest.
        let total = written.saturating_add(manifest.max(self.marker));
        (total > account.charged).then(|| (account.nonce.clone(), total))
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::{Attempt, ChainId, SubtaskIndex};

    use super::*;

    const MARKER: u64 = 512;

    fn account(charged: u64) -> Account {
        Account {
            job: JobId::new("job").unwrap(),
            nonce: Nonce("n".to_owned()),
            charged,
            manifest: 0,
            given: BTreeMap::new(),
            given_sum: 0,
            asked: BTreeMap::new(),
            committing: false,
        }
    }

    fn subtask(index: u32) -> SubtaskId {
        let job = JobId::new("job").unwrap();
        SubtaskId { job, chain: ChainId(0), index: SubtaskIndex(index), attempt: Attempt(1) }
    }

    fn ask(account: &mut Account, index: u32, needed: u64, wanted: u64) {
        let from = TaskManagerId::new("tm").unwrap();
        account.asked.insert(subtask(index), Ask { from, needed, wanted });
    }

    fn give(account: &mut Account) -> Vec<(u32, u64)> {
        account.give().into_iter().map(|(_, subtask, total)| (subtask.index.0, total)).collect()
    }

    #[test]
    fn reserved_bytes_are_granted_first_and_only_the_excess_is_charged() {
        let mut account = account(100);
        ask(&mut account, 0, 10, 60);
        ask(&mut account, 1, 10, 60);
        assert_eq!(give(&mut account), [(0, 60), (1, 40)]);
        ask(&mut account, 0, 61, 120);
        assert_eq!(give(&mut account), []);
        assert_eq!((account.total(Amount::Needed), account.total(Amount::Ahead)), (101, 160 + AHEAD_BYTES_MIN));
        account.charged = 101;
        assert_eq!(give(&mut account), [(0, 61)]);
        assert_eq!((account.given(), account.free()), (101, 0));
    }

    #[test]
    fn bytes_stay_reserved_for_the_marker_that_may_replace_the_manifest() {
        let mut account = Account { manifest: MARKER, ..account(MARKER + 100) };
        ask(&mut account, 0, 101, 101);
        assert_eq!(give(&mut account), []);
        assert_eq!(account.total(Amount::Needed), MARKER + 101);
    }

    #[test]
    fn a_repeated_request_takes_nothing_more() {
        let mut account = account(100);
        ask(&mut account, 0, 10, 60);
        give(&mut account);
        ask(&mut account, 0, 10, 60);
        assert_eq!(give(&mut account), [(0, 60)]);
        assert_eq!(account.given(), 60);
    }
}
