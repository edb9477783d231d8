//! Checks a table for new partitions whenever a watermark waits for that.
//!
//! A check only compares the table with the job's splits, and leaves new ones to [`super::discovery`]. Each table
//! therefore has its own check, which neither another table nor a round of discovery can delay.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::ids::{Attempt, JobId, OperatorUid};
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;

use super::Core;
use super::event::Effect;
use super::turn::Turn;

/// The average interval between the checks of a table is at least this long.
const INTERVAL_MS: u64 = 200;
/// The time by which checks may run ahead of that average. The subtasks of a table reach the end of a window at almost
/// the same time, and need a few checks in quick succession.
const BURST_MS: u64 = 3 * INTERVAL_MS;
/// The pause after a check that has failed or was slow.
const PAUSE_MS_MAX: u64 = 1_000;
/// A check that takes longer is reported to users.
const OVERDUE_MS: u64 = 5_000;

/// The checks of the tables of one attempt.
#[derive(Debug, Default)]
pub(super) struct PartitionChecks {
    tables: BTreeMap<OperatorUid, TableCheck>,
}

#[derive(Debug, Default)]
struct TableCheck {
    /// The time of the latest request that no check has satisfied yet.
    requested_at: Option<Millis>,
    /// The time before which no check begins.
    not_before: Millis,
    /// The start of the check that is in progress.
    started_at: Option<Millis>,
    /// The start of the last check that has found only known partitions, and their number.
    complete: Option<(Millis, u64)>,
    /// The reason why checks do not succeed.
    problem: Option<String>,
}

impl TableCheck {
    fn deadline(&self) -> Option<Millis> {
        match self.started_at {
            Some(started_at) => self.problem.is_none().then(|| started_at.plus(OVERDUE_MS)),
            // A check in the same millisecond would not be known to follow the request.
            None => Some(self.requested_at?.plus(1).max(self.not_before)),
        }
    }

    /// Charges time to the rate limit, which allows bursts.
    fn charge(&mut self, cost_ms: u64, now: Millis) {
        self.not_before = self.not_before.max(Millis(now.0.saturating_sub(BURST_MS))).plus(cost_ms);
    }
}

impl PartitionChecks {
    /// Returns when [`Core::advance_partition_checks`] must next be called.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.tables.values().filter_map(TableCheck::deadline).min()
    }

    /// Returns whether a check that began after `since` has found only the `present` partitions that subtasks are
    /// reading. If none has, one is scheduled.
    pub(super) fn confirm(&mut self, source: &OperatorUid, since: Millis, present: u64) -> bool {
        let table = self.tables.entry(source.clone()).or_default();
        let is_confirmed = table.complete.is_some_and(|(at, partitions)| at > since && partitions <= present);
        if !is_confirmed {
            table.requested_at = table.requested_at.max(Some(since));
        }
        is_confirmed
    }

    /// Returns the start of the last check that has found only known partitions.
    pub(super) fn completed_at(&self, source: &OperatorUid) -> Option<Millis> {
        Some(self.tables.get(source)?.complete?.0)
    }

    /// Returns a message for each table whose watermark waits for a check that does not succeed.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.tables.values().filter_map(|table| table.problem.clone())
    }
}

fn problem(table: &str, reason: &str) -> String {
    format!("a check for new partitions of table {table}, without which its watermark cannot advance: {reason}")
}

impl Core {
    /// Starts the checks of a job that are due, and notes those that are overdue.
    pub(super) fn advance_partition_checks(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let Some((live, record)) = self.jobs.get_mut(job).zip(turn.job(job)) else { return };
        let now = turn.now.clock;
        let Some(checks) = live.source_times.checks_of(record.attempt) else {
            live.source_times = Default::default();
            return;
        };
        for (uid, table) in checks.tables.iter_mut().filter(|(_, table)| table.deadline().is_some_and(|at| at <= now)) {
            if table.started_at.is_some() {
                let name = record.sources.iter().find(|source| source.uid == *uid).map_or("", |source| &source.table);
                table.problem = Some(problem(name, "its server does not respond"));
            } else {
                table.started_at = Some(now);
                table.charge(INTERVAL_MS, now);
                turn.act(Effect::CheckPartitions { record: Box::new(record.clone()), source: uid.clone() });
            }
        }
    }

    /// Handles the result of a check, which lists all current partitions of the table.
    pub(super) fn on_partitions_checked(
        &mut self,
        turn: &mut Turn<'_>,
        job: &JobId,
        attempt: Attempt,
        uid: &OperatorUid,
        found: Result<Vec<SplitPosition>>,
    ) {
        let Some((live, record)) = self.jobs.get_mut(job).zip(turn.job(job)) else { return };
        let Some(table) = live.source_times.checks_of(attempt).and_then(|checks| checks.tables.get_mut(uid)) else {
            return;
        };
        let source = record.sources.iter().find(|source| source.uid == *uid);
        let Some((started_at, source)) = table.started_at.take().zip(source) else {
            table.requested_at = None;
            return;
        };
        let now = turn.now.clock;
        table.problem = found.as_ref().err().map(|error| problem(&source.table, &error.message));
        let Ok(found) = found else {
            table.not_before = now.plus(PAUSE_MS_MAX);
            return;
        };
        // A slow check, such as the listing of many topics, is repeated less often.
        table.charge((2 * now.since(started_at)).min(PAUSE_MS_MAX), now);
        let known: BTreeSet<&str> = source.splits.iter().map(|split| split.split.as_str()).collect();
        let new: Vec<_> = found.iter().filter(|split| !known.contains(split.split.as_str())).cloned().collect();
        if new.is_empty() {
            table.complete = Some((started_at, found.len() as u64));
            table.requested_at.take_if(|requested_at| *requested_at < started_at);
            self.answer_discovery_requests(turn, job);
        } else if record.awaits_switch() {
            self.add_splits_to_rebuild(record, uid, new);
        } else {
            live.discovery.hasten(uid, now);
        }
    }
}
