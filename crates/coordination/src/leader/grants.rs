//! Manages the bytes that snapshots in flight may write. Bytes are reserved and granted through the log, and are handed
//! to subtasks on request.
//!
//! Invariant: the bytes handed to the subtasks of a snapshot, plus the size of its manifest, never exceed the bytes
//! that the log charges to the snapshot. Until the manifest exists, its share is reserved for the abort marker. A
//! snapshot that would exceed a limit is aborted, and its job keeps running.
//!
//! A snapshot that requests no bytes for a long time, for example because a sink blocks its barrier, has stalled. It
//! gives its place among the snapshots in flight to a queued one, and gets further bytes only when a place is free again.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Error;
use weir_types::control::{Grant, GrantRequest, ToTaskManager};
use weir_types::ids::{JobId, Nonce, SnapshotId, SubtaskId, TaskManagerId};
use weir_types::snapshot::SnapshotKind;
use weir_types::time::Millis;

use super::event::{Amount, Then};
use super::sessions::Sessions;
use super::turn::Turn;
use crate::checkpoint::Trigger;
use crate::metadata::{Command, Reply, SnapshotEntry, State};

/// The minimum reservation, which covers a manifest or an abort marker.
const RESERVATION_BYTES_MIN: u64 = 4 << 10;
/// The bounds of the headroom that is charged when a reservation is used up. The headroom is a quarter of the current
/// charge.
const AHEAD_BYTES_MIN: u64 = 64 << 10;
const AHEAD_BYTES_MAX: u64 = 64 << 20;
/// The number of heartbeat timeouts after which a snapshot has stalled. The loss of a TaskManager is detected sooner.
const STALL_TIMEOUTS: u64 = 2;
/// The same time while a job must leave a TaskManager, which waits only a few seconds for the job's checkpoint.
const RELOCATION_STALL_MS: u64 = 500;

/// Whether a snapshot uses its place among the snapshots in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// The snapshot has a place, and last used it at this time.
    Writing(Millis),
    /// The snapshot has given up its place.
    Stalled,
    /// The snapshot has requested bytes again, and waits for a place ahead of the queue.
    Waiting,
}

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
    activity: Activity,
}

/// A subtask's request; amounts are totals.
#[derive(Clone, Debug)]
struct Ask {
    from: TaskManagerId,
    needed: u64,
    wanted: u64,
}

impl Account {
    fn new(entry: &SnapshotEntry, marker: u64, now: Millis) -> Self {
        Self {
            job: entry.job.clone(),
            nonce: entry.nonce.clone(),
            charged: entry.charged_bytes,
            manifest: marker,
            given: BTreeMap::new(),
            given_sum: 0,
            asked: BTreeMap::new(),
            committing: false,
            activity: Activity::Writing(now),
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
    pub(super) fn open(&mut self, entry: &SnapshotEntry, now: Millis) {
        self.accounts.insert(entry.id.clone(), Account::new(entry, self.marker, now));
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
        match account.activity {
            Activity::Writing(_) => account.activity = Activity::Writing(turn.now.clock),
            Activity::Stalled => {
                account.activity = Activity::Waiting;
                turn.commit(Command::SetStalled { snapshot: snapshot.clone(), is_stalled: false }, Then::Nothing);
            }
            Activity::Waiting => {}
        }
        if account.activity == Activity::Waiting {
            account.asked.insert(subtask, ask);
        } else if !account.committing {
            account.asked.insert(subtask, ask);
            self.serve(turn, sessions, &snapshot, Amount::Ahead);
        } else if let Some((task_manager, subtask, bytes)) = account.give_to(subtask, ask) {
            // The other pending requests cannot fit before the commit ends, so they are not examined again.
            let grant = Grant { term: turn.term, subtask, snapshot, bytes };
            sessions.send(turn, &task_manager, ToTaskManager::Grant(grant));
        }
        true
    }

    /// Lets waiting snapshots write again where a place is free, and takes the places of stalled ones if others need them.
    pub(super) fn review_stalls(&mut self, turn: &mut Turn<'_>, sessions: &Sessions, heartbeat_timeout_ms: u64) {
        let now = turn.now.clock;
        let waiting = self.accounts.iter().filter(|(_, account)| account.activity == Activity::Waiting);
        let mut waiting: BTreeSet<SnapshotId> = waiting.map(|(snapshot, _)| snapshot.clone()).collect();
        for snapshot in waiting.clone() {
            if turn.entry(&snapshot).is_some_and(|entry| turn.state.may_write_again(entry, &waiting))
                && let Some(account) = self.accounts.get_mut(&snapshot)
            {
                waiting.remove(&snapshot);
                account.activity = Activity::Writing(now);
                self.serve(turn, sessions, &snapshot, Amount::Ahead);
            }
        }
        let queue = turn.state.queue();
        if waiting.is_empty() && queue.is_empty() {
            return;
        }
        let mut stall_ms = heartbeat_timeout_ms.saturating_mul(STALL_TIMEOUTS);
        if queue.iter().any(|entry| entry.trigger == Trigger::Relocation) {
            stall_ms = stall_ms.min(RELOCATION_STALL_MS);
        }
        for (snapshot, account) in &mut self.accounts {
            if matches!(account.activity, Activity::Writing(at) if now.since(at) >= stall_ms) && !account.committing {
                tracing::info!(job = %account.job, %snapshot, "the snapshot has stalled, so queued snapshots go first");
                account.activity = Activity::Stalled;
                turn.commit(Command::SetStalled { snapshot: snapshot.clone(), is_stalled: true }, Then::Nothing);
            }
        }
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
    use weir_types::ids::{Attempt, ChainId, SubtaskIndex, Term};
    use weir_types::quota::{QuotaLevel, QuotaLimits};

    use super::*;
    use crate::checkpoint::Trigger;
    use crate::leader::{Effect, Now};
    use crate::metadata::fixture::{job, reserve, run};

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
            activity: Activity::Writing(Millis(0)),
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

    /// Runs `act` at a time, commits its commands, and returns the snapshots that they admit.
    fn at(state: &mut State, ms: u64, act: impl FnOnce(&mut Turn<'_>, &Sessions)) -> Vec<SnapshotId> {
        let mut turn = Turn::new(Now { clock: Millis(ms), machine: Millis(ms) }, Term(1), state);
        act(&mut turn, &Sessions::new(0));
        let effects = turn.end();
        let admitted = |effect| match effect {
            Effect::Commit(command, _) => state.apply(Millis(ms), command).unwrap().admitted,
            _ => Vec::new(),
        };
        effects.into_iter().flat_map(admitted).collect()
    }

    #[test]
    fn a_stalled_snapshot_gives_up_its_place_and_writes_again_only_when_one_is_free() {
        let mut state = State::default();
        state.quotas.set.insert(QuotaLevel::Cluster, QuotaLimits { in_flight: Some(1), ..QuotaLimits::default() });
        let [blocked, second, third] = [1, 2, 3].map(|number| {
            run(&mut state, number, "clicks", None);
            reserve(&mut state, 1, number, 1, Trigger::User)
        });
        let mut grants = Grants::new(0);
        grants.open(&state.snapshots[&blocked], Millis(0));
        let review = |grants: &mut Grants, state: &mut State, ms| {
            at(state, ms, |turn, sessions| grants.review_stalls(turn, sessions, 500))
        };
        assert_eq!(review(&mut grants, &mut state, 999), []);
        assert_eq!(review(&mut grants, &mut state, 1_000), std::slice::from_ref(&second));

        let request = GrantRequest {
            subtask: SubtaskId { job: job(1), ..subtask(0) },
            snapshot: blocked.clone(),
            bytes: 5,
            needed: 5,
        };
        let from = TaskManagerId::new("tm").unwrap();
        at(&mut state, 1_001, |turn, sessions| assert!(grants.ask(turn, sessions, &from, request)));
        review(&mut grants, &mut state, 1_002);
        assert_eq!(grants.accounts[&blocked].given(), 0);

        let abort = state.snapshots[&second].abort_command(Error::unavailable("lost")).unwrap();
        state.apply(Millis(1_003), abort).unwrap();
        review(&mut grants, &mut state, 1_004);
        assert_eq!((grants.accounts[&blocked].given(), state.queue_position(&third)), (5, Some(1)));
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
