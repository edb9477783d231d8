//! Decides when the leader resynchronises a job by itself, from the warnings of the job's sources.
//!
//! A halted table is copied at once. A table that is only possibly out of sync keeps streaming, and routine maintenance
//! can cause that warning again and again, so its copies take a bounded share of the time.

use std::collections::BTreeMap;

use weir_types::error::Facts;
use weir_types::ids::OperatorId;
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::sources::scan;
use crate::leader::JobCounters;
use crate::metadata::{JobRecord, UpdateState};

/// The pause after a resync that has failed. It doubles with each further one.
const RETRY_MS: u64 = 1000;
const RETRY_MS_MAX: u64 = 5 * 60 * 1000;
/// A change of one replicated table that keeps being rejected must not delay those of the others for longer.
const SCHEMA_RETRY_MS_MAX: u64 = 30_000;
/// The least pause between two resyncs for a suspicion. It doubles until the job has had none for the longest pause.
const SUSPICION_MS: u64 = 5000;
const SUSPICION_MS_MAX: u64 = 60 * 60 * 1000;
/// The pause before a resync for a suspicion is at least this many times the duration of the last one.
const IDLE_FACTOR: u64 = 10;

/// The tables of a job that need a resync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drift {
    /// The names of the tables that have halted.
    pub halted: Vec<String>,
    /// The reason why the first of them has halted.
    pub cause: Option<Error>,
    /// The names of the tables that are possibly out of sync, and are copied again automatically.
    pub suspected: Vec<String>,
    /// The first warning about a table that is possibly out of sync.
    pub suspicion: Option<Error>,
    /// The replicated tables whose sinks have failed and discard their rows, with the causes.
    pub failed: BTreeMap<String, Error>,
    /// Whether the job replicates a database whose tables differ from those of its plan.
    pub has_schema_change: bool,
}

impl Drift {
    /// Finds the tables in the warnings of a job's current attempt.
    pub fn of(job: &JobRecord, counters: &JobCounters) -> Self {
        let mut drift = Self::default();
        for progress in counters.values().filter(|progress| progress.subtask.attempt == job.attempt) {
            let head = OperatorId(progress.subtask.chain.0);
            let is_loss = |warning: &Error| {
                warning.code == Code::OutputLost && warning.facts.as_deref() == Some(&Facts::OutOfSync)
            };
            if let Some(loss) = progress.warnings.iter().find(|warning| is_loss(warning)) {
                // A job that was resumed for a resync repairs such a table.
                let scans = job.graph.ending_in(head).into_iter().filter_map(scan);
                let tables = scans.filter(|scan| !scan.connector.is_halted());
                drift.failed.extend(tables.map(|scan| (scan.table.clone(), loss.clone())));
            }
            let has = |wanted: Facts| {
                progress.warnings.iter().find(|warning| warning.facts.as_deref() == Some(&wanted) && !is_loss(warning))
            };
            let Some(scan) = job.graph.operator(head).and_then(scan) else { continue };
            if let Some(cause) = has(Facts::OutOfSync) {
                drift.halted.push(scan.table.clone());
                drift.cause.get_or_insert_with(|| cause.clone());
            } else if let Some(suspicion) = has(Facts::PossiblyOutOfSync { is_automatic: true }) {
                drift.suspected.push(scan.table.clone());
                drift.suspicion.get_or_insert_with(|| suspicion.clone());
            } else if let Some(suspicion) = has(Facts::PossiblyOutOfSync { is_automatic: false }) {
                drift.suspicion.get_or_insert_with(|| suspicion.clone());
            }
        }
        drift
    }

    /// Returns the reason why the job's results may differ from the query over its tables.
    pub fn into_warning(self) -> Option<Error> {
        let failure = |(table, cause): (String, Error)| Error {
            message: format!("table {table} is not being written: {}", cause.message),
            ..cause
        };
        self.failed.into_iter().next().map(failure).or(self.cause).or(self.suspicion)
    }
}

/// The leader's memory of the automatic resyncs of one job.
#[derive(Clone, Debug, Default)]
pub struct ResyncSchedule {
    /// The start and the update number of the resync that is being planned or executed.
    running: Option<(Millis, u32)>,
    is_planning: bool,
    failures: u32,
    /// The number of recent resyncs.
    streak: u32,
    ended_at: Millis,
    halted_due: Millis,
    suspected_due: Millis,
    /// The suspected tables of the last resync.
    suspects: Vec<String>,
    /// The suspected tables of rejected resyncs, with the time from which each is tried again by itself.
    rejections: BTreeMap<String, Millis>,
}

impl ResyncSchedule {
    /// Notes the end of the running resync, given the number and the state of the job's latest update.
    pub fn observe(&mut self, now: Millis, update: Option<(u32, UpdateState)>) {
        let Some((_, number)) = self.running.filter(|_| !self.is_planning) else { return };
        match update {
            Some((latest, UpdateState::Saving | UpdateState::Rebuilding | UpdateState::Switching))
                if latest == number => {}
            update => self.end(now, update == Some((number, UpdateState::Completed))),
        }
    }

    /// Returns the tables to copy if a resync is due, which then counts as started as the update `number`.
    pub fn start(&mut self, now: Millis, number: u32, drift: &Drift) -> Option<Vec<String>> {
        let suspects = if now >= self.suspected_due { self.due_suspects(now, drift) } else { Vec::new() };
        let tables = [drift.halted.as_slice(), &suspects].concat();
        let needs_plan = drift.has_schema_change || !drift.failed.is_empty();
        let latest = if needs_plan { self.ended_at.plus(SCHEMA_RETRY_MS_MAX) } else { self.halted_due };
        if self.running.is_some() || now < self.halted_due.min(latest) || (tables.is_empty() && !needs_plan) {
            return None;
        }
        if now.since(self.ended_at) > 2 * SUSPICION_MS_MAX {
            self.streak = 0;
        }
        self.running = Some((now, number));
        self.is_planning = true;
        self.suspects = suspects;
        Some(tables)
    }

    /// Returns whether a resync is being planned or executed.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    fn due_suspects(&self, now: Millis, drift: &Drift) -> Vec<String> {
        let (rejected, others): (Vec<String>, Vec<String>) =
            drift.suspected.iter().cloned().partition(|table| self.rejections.contains_key(table));
        if !others.is_empty() || !drift.halted.is_empty() {
            return others;
        }
        rejected.into_iter().filter(|table| self.rejections[table] <= now).take(1).collect()
    }

    /// Notes that the planning has ended, and that its update is in the log if it was accepted.
    pub fn planned(&mut self) {
        self.is_planning = false;
    }

    /// Notes that the planning has found nothing to do, which does not delay the next resync.
    pub fn withdraw(&mut self) {
        self.running = None;
        self.is_planning = false;
    }

    /// Returns the number of consecutive resyncs that have failed.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Notes that the job cannot copy one of the tables that have not halted. Their warnings remain.
    pub fn postpone_suspects(&mut self, now: Millis) {
        let due = if self.suspects.len() == 1 { now.plus(SUSPICION_MS_MAX) } else { now };
        self.rejections.extend(self.suspects.iter().map(|table| (table.clone(), due)));
    }

    fn end(&mut self, now: Millis, has_completed: bool) {
        let duration_ms = self.running.take().map_or(0, |(started_at, _)| now.since(started_at));
        let doubled = |first_ms: u64, times: u32, max_ms: u64| (first_ms << times.min(20)).min(max_ms);
        self.halted_due = if has_completed { now } else { now.plus(doubled(RETRY_MS, self.failures, RETRY_MS_MAX)) };
        self.failures = if has_completed { 0 } else { self.failures.saturating_add(1) };
        let pause_ms =
            doubled(SUSPICION_MS, self.streak, SUSPICION_MS_MAX).max(duration_ms.saturating_mul(IDLE_FACTOR));
        self.suspected_due = now.plus(pause_ms);
        self.streak = self.streak.saturating_add(1);
        self.ended_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drift(halted: &[&str], suspected: &[&str]) -> Drift {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Drift { halted: names(halted), suspected: names(suspected), ..Drift::default() }
    }

    #[test]
    fn a_halted_table_is_copied_at_once_and_a_suspected_one_waits_for_ten_times_the_last_copy() {
        let mut schedule = ResyncSchedule::default();
        assert_eq!(schedule.start(Millis(0), 1, &drift(&[], &[])), None);
        assert_eq!(schedule.start(Millis(0), 1, &drift(&["a"], &["b"])).unwrap(), ["a", "b"]);
        schedule.observe(Millis(10), None);
        assert_eq!(schedule.start(Millis(10), 1, &drift(&["a"], &[])), None);
        schedule.planned();
        schedule.observe(Millis(500), Some((1, UpdateState::Rebuilding)));
        schedule.observe(Millis(2000), Some((1, UpdateState::Completed)));
        assert_eq!(schedule.clone().start(Millis(2000), 2, &drift(&["a"], &["b"])).unwrap(), ["a"]);
        assert_eq!(schedule.start(Millis(21_999), 2, &drift(&[], &["b"])), None);
        assert_eq!(schedule.start(Millis(22_000), 2, &drift(&[], &["b"])).unwrap(), ["b"]);
    }

    #[test]
    fn a_table_that_cannot_be_copied_does_not_delay_the_others() {
        let mut schedule = ResyncSchedule::default();
        let mut attempts = Vec::new();
        for now in (0..200_000).step_by(50_000).map(Millis) {
            let tables = schedule.start(now, 1, &drift(&[], &["a", "b"])).unwrap();
            if tables[0] == "a" {
                schedule.postpone_suspects(now);
            }
            schedule.planned();
            schedule.observe(now, None);
            attempts.push(tables.concat());
        }
        assert_eq!(attempts, ["ab", "a", "b", "b"]);
    }

    #[test]
    fn a_failed_resync_is_repeated_after_growing_pauses() {
        let mut schedule = ResyncSchedule::default();
        let mut starts = Vec::new();
        for now in (0..8000).step_by(500) {
            if schedule.start(Millis(now), 1, &drift(&["a"], &[])).is_some() {
                starts.push(now);
                schedule.planned();
                schedule.observe(Millis(now), Some((1, UpdateState::Failed)));
            }
        }
        assert_eq!(starts, [0, 1000, 3000, 7000]);
    }
}
