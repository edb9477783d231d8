//! Savepoint eviction. A savepoint that is requested with eviction replaces the oldest savepoints that are no longer
//! needed. Any other one replaces only the savepoints that updates have taken, so that these never block a user's request.
//!
//! Invariant: eviction is atomic. Either enough savepoints are marked for deletion to satisfy the limits and the new
//! savepoint is admitted, or none is marked. A request that is still queued has not evicted anything.

use weir_types::error::Facts;
use weir_types::ids::SnapshotId;
use weir_types::quota::{QuotaDimension, QuotaExceeded};
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::deletion::{Care, Deleter, Deletion};
use super::{SnapshotEntry, State};
use crate::checkpoint::Trigger;

/// The version of the rules from which the savepoints of updates are evicted first, and without a request.
const AUTOMATIC_EVICTION_RULES: u32 = 6;

/// The savepoints that a request may evict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evictable {
    /// Those that updates have taken in the namespace of the request.
    Automatic,
    All,
}

impl State {
    /// Marks the oldest unneeded savepoints of each exceeded level for deletion, until `entry` fits within the limits.
    ///
    /// # Errors
    /// The first quota error that eviction cannot resolve. Nothing is marked in that case.
    pub(super) fn make_room(
        &mut self,
        now: Millis,
        entry: &SnapshotEntry,
        scope: Evictable,
    ) -> Result<Vec<SnapshotId>> {
        let mut evicted = Vec::new();
        loop {
            let Err(refusal) = self.check_limits(now, entry, &evicted) else { return Ok(evicted) };
            let Some(oldest) = self.oldest_evictable(entry, &refusal, scope) else {
                evicted.iter().for_each(|snapshot| self.unmark(snapshot));
                return Err(refusal);
            };
            self.mark(now, &oldest, Deleter::Eviction(entry.id.clone()));
            evicted.push(oldest);
        }
    }

    /// Checks, without evicting anything, that eviction could make a queued `entry` fit within the limits.
    ///
    /// # Errors
    /// As [`State::make_room`]. Queueing would not help in that case.
    pub(super) fn check_room(&mut self, now: Millis, entry: &SnapshotEntry, scope: Evictable) -> Result<()> {
        let evicted = self.make_room(now, entry, scope)?;
        evicted.iter().for_each(|snapshot| self.unmark(snapshot));
        Ok(())
    }

    /// Returns the snapshots that were evicted for a savepoint and have not been removed yet.
    pub fn evicted_for<'a>(&'a self, savepoint: &'a SnapshotId) -> impl Iterator<Item = &'a SnapshotEntry> {
        self.snapshots.values().filter(|entry| entry.deletion.as_ref().is_some_and(|it| it.is_for(savepoint)))
    }

    /// Returns the oldest savepoint of the exceeded level that may be deleted automatically.
    fn oldest_evictable(&self, entry: &SnapshotEntry, refusal: &Error, scope: Evictable) -> Option<SnapshotId> {
        let Some(Facts::QuotaExceeded(QuotaExceeded { level, dimension, .. })) = refusal.facts.as_deref() else {
            return None;
        };
        let helps = matches!(dimension, QuotaDimension::Savepoints | QuotaDimension::Bytes | QuotaDimension::Age);
        if !helps || entry.kind != SnapshotKind::Savepoint {
            return None;
        }
        let savepoints = self.snapshots.at_level(level)?.savepoints.iter();
        let savepoints = savepoints.filter_map(|(_, id)| self.snapshots.get(id));
        let evictable = |entry: &&SnapshotEntry| {
            entry.state == SnapshotState::Completed && self.check_deletable(entry, Care::Automatic).is_ok()
        };
        let namespace = &entry.namespace;
        let is_automatic = |entry: &&SnapshotEntry| {
            let update = self.jobs.get(&entry.job).and_then(|job| job.update.as_ref());
            let is_in_use =
                update.is_some_and(|update| update.plan.is_some() && update.savepoint.as_ref() == Some(&entry.id));
            self.rules >= AUTOMATIC_EVICTION_RULES
                && entry.trigger == Trigger::Update
                && entry.namespace == *namespace
                && !is_in_use
        };
        let requested = savepoints.clone().filter(|_| scope == Evictable::All);
        savepoints.filter(is_automatic).chain(requested).find(evictable).map(|entry| entry.id.clone())
    }

    fn unmark(&mut self, snapshot: &SnapshotId) {
        if let Some(mut entry) = self.snapshots.get_mut(snapshot) {
            entry.state = SnapshotState::Completed;
            entry.deletion = None;
        }
    }
}

impl Deletion {
    /// Returns whether this deletion is an eviction for `savepoint`.
    pub fn is_for(&self, savepoint: &SnapshotId) -> bool {
        matches!(&self.by, Deleter::Eviction(of) if of == savepoint)
    }
}

impl SnapshotEntry {
    /// Returns whether the snapshot was evicted and is waiting for its files to be deleted.
    pub(super) fn is_evicted(&self) -> bool {
        self.deletion.as_ref().is_some_and(|deletion| matches!(deletion.by, Deleter::Eviction(_)))
    }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;
    use weir_types::annotations::AnnotationChange;
    use weir_types::ids::Nonce;
    use weir_types::quota::QuotaLimits;
    use weir_types::snapshot::StopMode;

    use super::super::fixture::{ask, reservation, reserve, run, savepoint, take};
    use super::super::{Applied, Command, Completion, RULES, State};
    use super::*;
    use crate::checkpoint::{Contents, Trigger};

    fn limit(state: &mut State, level: &str, limits: QuotaLimits) {
        let command = Command::SetQuota { request: None, level: level.parse().unwrap(), limits: Some(limits) };
        state.apply(Millis(1), command).unwrap();
    }

    fn pin(state: &mut State, snapshot: SnapshotId) {
        let change = AnnotationChange { pinned: Some(true), ..AnnotationChange::default() };
        state.apply(Millis(1), Command::Annotate { snapshot, request: None, change }).unwrap();
    }

    #[test]
    fn oldest_unneeded_savepoint_is_evicted_and_its_quota_reused_immediately() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        (1..=3).for_each(|number| drop(take(&mut state, number, 1, number)));
        pin(&mut state, savepoint(1, 1));
        limit(&mut state, "namespace:default", QuotaLimits { savepoints: Some(3), ..QuotaLimits::default() });
        let refused = ask(&mut state, 4, 1, 4, false).unwrap_err();
        assert_eq!(refused.code, Code::QuotaExceeded);
        let applied = ask(&mut state, 5, 1, 5, true).unwrap();
        assert_eq!(applied.retired, [savepoint(1, 2)], "1 is pinned");
        assert_eq!(state.snapshots[&savepoint(1, 2)].state, SnapshotState::Deleting);
        // The quota is full again. Savepoint 3 is needed for recovery, and no other can be evicted.
        let refused = ask(&mut state, 6, 1, 6, true).unwrap_err();
        assert_eq!(refused.code, Code::QuotaExceeded);
        state.apply(Millis(7), Command::Deleted { snapshot: savepoint(1, 2) }).unwrap();
        let record = state.retention.deleted.back().unwrap();
        assert_eq!(record.deletion.by, Deleter::Eviction(savepoint(1, 5)));
    }

    #[test]
    fn any_savepoint_evicts_those_of_updates_and_no_others() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        take(&mut state, 1, 1, 1);
        let automatic = reserve(&mut state, 2, 1, 2, Trigger::Update);
        let completion = Completion::new(automatic.clone(), Nonce("2".to_owned()), Contents::default());
        state.apply(Millis(2), Command::Complete(Box::new(completion))).unwrap();
        take(&mut state, 3, 1, 3);
        limit(&mut state, "cluster", QuotaLimits { savepoints: Some(3), ..QuotaLimits::default() });
        assert_eq!(ask(&mut state, 4, 1, 4, false).unwrap_err().code, Code::QuotaExceeded, "under the old rules");
        state.apply(Millis(4), Command::UseRules { rules: RULES }).unwrap();
        assert_eq!(ask(&mut state, 5, 1, 5, false).unwrap().retired, [automatic]);
        assert_eq!(ask(&mut state, 6, 1, 6, false).unwrap_err().code, Code::QuotaExceeded);
    }

    #[test]
    fn eviction_frees_enough_bytes_or_evicts_nothing() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        (1..=4).for_each(|number| drop(take(&mut state, number, 1, number)));
        let bytes = |bytes| QuotaLimits { bytes: Some(bytes), ..QuotaLimits::default() };
        // Four savepoints of 10 bytes exist. The fifth and the job's next checkpoint are each estimated at 10 bytes.
        limit(&mut state, "cluster", bytes(40));
        let applied = ask(&mut state, 5, 1, 5, true).unwrap();
        assert_eq!(applied.retired, [savepoint(1, 1), savepoint(1, 2)]);

        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        (1..=4).for_each(|number| drop(take(&mut state, number, 1, number)));
        limit(&mut state, "cluster", bytes(15));
        let refused = ask(&mut state, 5, 1, 5, true).unwrap_err();
        assert_eq!(refused.code, Code::QuotaExceeded);
        let complete = |entry: &&SnapshotEntry| entry.state == SnapshotState::Completed && entry.deletion.is_none();
        assert_eq!(state.snapshots.values().filter(complete).count(), 4, "nothing went in vain");
    }

    fn complete(state: &mut State, at: u64, of: u32, number: u64) -> Applied {
        let contents = Contents { bytes: 10, ..Contents::default() };
        let completion = Completion::new(savepoint(of, number), Nonce(number.to_string()), contents);
        state.apply(Millis(at), Command::Complete(Box::new(completion))).unwrap()
    }

    #[test]
    fn queued_savepoint_evicts_only_when_admitted() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        (1..=3).for_each(|number| drop(take(&mut state, number, 1, number)));
        reserve(&mut state, 4, 1, 4, Trigger::User);
        let limits = |savepoints| QuotaLimits { savepoints, in_flight: Some(1), ..QuotaLimits::default() };
        limit(&mut state, "cluster", limits(Some(4)));
        let before = state.snapshots.clone();
        let applied = ask(&mut state, 5, 1, 5, true).unwrap();
        assert!(applied.queued && applied.retired.is_empty());
        assert!(before.iter().all(|(id, entry)| state.snapshots[id] == *entry), "nobody has to go yet");
        assert_eq!(complete(&mut state, 6, 1, 4).admitted, [savepoint(1, 5)]);
        let evicted: Vec<_> = state.evicted_for(&savepoint(1, 5)).map(|entry| entry.id.clone()).collect();
        assert_eq!(evicted, [savepoint(1, 1)]);

        // A savepoint aborted while queued evicts nothing. One that can never fit is not queued.
        ask(&mut state, 7, 1, 6, true).unwrap();
        let snapshot = savepoint(1, 6);
        let nonce = Nonce("6".to_owned());
        let failure = Error::new(Code::Cancelled, "enough");
        state.apply(Millis(8), Command::Abort { snapshot, nonce, failure }).unwrap();
        assert_eq!(state.snapshots[&savepoint(1, 2)].state, SnapshotState::Completed);
        limit(&mut state, "cluster", limits(Some(1)));
        assert_eq!(ask(&mut state, 9, 1, 7, true).unwrap_err().code, Code::QuotaExceeded);
        assert_eq!(state.snapshots[&savepoint(1, 2)].state, SnapshotState::Completed);
    }

    #[test]
    fn nothing_is_evicted_for_a_limit_that_deletion_cannot_satisfy() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        (1..=3).for_each(|number| drop(take(&mut state, number, 1, number)));
        let minimum = QuotaLimits { minimum_interval_ms: Some(1_000), ..QuotaLimits::default() };
        limit(&mut state, "cluster", minimum);
        assert_eq!(ask(&mut state, 4, 1, 4, true).unwrap_err().code, Code::QuotaExceeded);
        // A stop is exempt from the minimum interval, except in logs of older builds.
        let stop = |state: &mut State, number| {
            let reserve = reservation(1, number, Trigger::Stop(StopMode::Suspend));
            state.apply(Millis(4), Command::Reserve(Box::new(reserve))).map_err(|error| error.code)
        };
        assert_eq!(stop(&mut state, 7), Err(Code::QuotaExceeded));
        state.apply(Millis(4), Command::UseRules { rules: RULES }).unwrap();
        assert_eq!(stop(&mut state, 8).unwrap().snapshot, Some(savepoint(1, 8)));
        let snapshot = savepoint(1, 8);
        let nonce = Nonce("8".to_owned());
        state.apply(Millis(4), Command::Abort { snapshot, nonce, failure: Error::internal("x") }).unwrap();
        limit(&mut state, "cluster", QuotaLimits { in_flight: Some(1), ..QuotaLimits::default() });
        reserve(&mut state, 5, 1, 5, Trigger::User);
        let applied = ask(&mut state, 6, 1, 6, true).unwrap();
        assert!(applied.queued && applied.retired.is_empty());
    }
}
