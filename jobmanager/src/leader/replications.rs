//! Watches the source of each job that replicates a database for tables that were created, altered or dropped, and remembers
//! the failures of its tables.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_control::jdbc::parking;
use weir_connector_control::replication::{
    AddedRules, Constraints, Obstacles, added_rules, all_problems, check_not_prefilled, drop_retired, evolve,
    must_prune, retry_parked_targets, unpublish_unused,
};
use weir_connector_kinds::replication::{Replication, endpoints, is_fault_of_table, parks_tables};
use weir_coordination::metadata::{JobRecord, UpdateState};
use weir_types::graph::JobGraph;
use weir_types::ids::{Attempt, JobId};
use weir_types::output::CommittedSink;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::context::Context;
use super::parking::ParkingSchedule;
use crate::event::Event;
use crate::planning::following::{Followed, KnownFailures};
use crate::planning::replications::source_tables;

/// The pause between two examinations of a source.
const POLL_INTERVAL_MS: u64 = 3000;
/// The time for dropping retired objects, during which no resync starts.
const DROP_TIMEOUT: std::time::Duration = std::time::Duration::from_mins(10);
/// The time for applying parked changes, which can be the whole copy of a table.
const RETRY_TIMEOUT: std::time::Duration = std::time::Duration::from_hours(1);
/// The time for listing the triggers and the policies of the targets.
const RULES_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
/// The number of consecutive failed resyncs after which a table is parked for a transient cause. They take about a minute.
const TRANSIENT_FAILURES_MAX: u32 = 5;

/// The result of one examination.
#[derive(Debug)]
pub(crate) struct PolledSource {
    pub(super) job: JobId,
    pub(super) attempt: Attempt,
    pub(super) status: Result<SourceStatus>,
    /// The tables whose turn it was to be tried again.
    retried: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) enum SourceStatus {
    /// The plan has all tables that it can have. The error describes the others, or an object that could not be dropped.
    Current(Option<Error>),
    Changed,
    /// These tables must be parked, although their writes have not failed.
    Obstructed(Obstacles),
    /// The job must fail with this error.
    Forbidden(Error),
}

/// The leader's knowledge of one source.
#[derive(Default)]
pub(super) struct SourceWatch {
    due: Millis,
    is_polling: bool,
    has_changed: bool,
    /// The attempt in which the retired objects were dropped.
    cleaned_in: Option<Attempt>,
    parking: ParkingSchedule,
    /// The tables of the job that the next plan must park.
    failed: Obstacles,
    copy: Option<RunningCopy>,
}

/// The tables that an automatic resync is copying.
struct RunningCopy {
    update: u32,
    /// The job's [graph changes](weir_coordination::metadata::JobUpdate::graph_changes) before the resync.
    graph_changes: u32,
    added: Vec<String>,
    copied: Vec<String>,
}

impl SourceWatch {
    /// Returns whether the targets may be being altered, so that no plan can be made.
    pub(super) fn is_polling(&self) -> bool {
        self.is_polling
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed || !self.failed.0.is_empty()
    }

    /// Blames the tables of a resync if their copy has failed. No update of the job may be in progress.
    pub(super) fn observe(&mut self, now: Millis, job: &JobRecord) {
        let Some(update) = &job.update else { return };
        let Some(mut copy) = self.copy.take_if(|copy| copy.update <= update.number) else { return };
        // A rebuild that is abandoned changes the graph twice.
        let has_failed = update.number == copy.update
            && update.state == UpdateState::Failed
            && update.graph_changes > copy.graph_changes + 1;
        let Some(cause) = update.failure.as_ref().filter(|cause| has_failed && is_fault_of_table(cause)) else {
            return;
        };
        // A job needs one table.
        copy.copied.truncate(if parks_tables(&job.graph) { job.sources.len().saturating_sub(1) } else { 0 });
        self.parking.on_failure(now, &[copy.added.as_slice(), &copy.copied].concat(), cause);
        self.failed.0.extend(copy.copied.into_iter().map(|table| (table, cause.clone())));
    }

    /// Notes that a resync is being planned, which examines the source itself, and returns what it must know. `lost` are the
    /// tables whose sinks have failed, and `failed_resyncs` counts the consecutive resyncs before it that have.
    pub(super) fn on_planning(
        &mut self,
        now: Millis,
        job: &JobRecord,
        lost: &BTreeMap<String, Error>,
        failed_resyncs: u32,
    ) -> KnownFailures {
        self.has_changed = false;
        lost.iter().for_each(|(table, cause)| self.record_failure(now, table, cause));
        let (mut blocked, retried) = self.waiting(now, job);
        blocked.0.extend(self.failed.0.clone());
        KnownFailures { blocked, retried, is_overdue: failed_resyncs >= TRANSIENT_FAILURES_MAX }
    }

    fn record_failure(&mut self, now: Millis, table: &String, cause: &Error) {
        if self.failed.0.insert(table.clone(), cause.clone()).is_none() {
            self.parking.on_failure(now, std::slice::from_ref(table), cause);
        }
    }

    /// Notes the outcome of that planning.
    pub(super) fn on_planned(&mut self, now: Millis, job: &JobRecord, followed: &Followed) {
        self.failed = Obstacles::default();
        self.parking.on_obstacles(now, &followed.found);
        self.copy = followed.update.as_ref().map(|(update, _)| RunningCopy {
            update: update.number,
            graph_changes: job.update.as_ref().map_or(0, |earlier| earlier.graph_changes),
            added: followed.added.clone(),
            copied: followed.copied.clone(),
        });
    }

    fn waiting(&self, now: Millis, job: &JobRecord) -> (Obstacles, BTreeSet<String>) {
        self.parking.waiting(now, |table| job.sources.iter().any(|source| source.table == table))
    }

    /// Examines the source of a replication, if that is due. No update of the job may be in progress.
    pub(super) fn poll(&mut self, cx: &Context, job: &JobRecord) {
        let now = cx.clock().now();
        if self.is_polling || now < self.due || !Replication::is_in(&job.graph) {
            return;
        }
        self.is_polling = true;
        let graph = job.graph.clone();
        let attempt = job.attempt;
        let is_clean = self.cleaned_in == Some(attempt);
        let (blocked, retried) = self.waiting(now, job);
        let job = job.id.clone();
        cx.work(async move {
            let status = Box::pin(examine(&graph, blocked, is_clean)).await;
            Event::SourcePolled(Box::new(PolledSource { job, attempt, status, retried }))
        });
    }

    pub(super) fn on_polled(&mut self, now: Millis, polled: &PolledSource) {
        self.is_polling = false;
        self.due = now.plus(POLL_INTERVAL_MS);
        self.has_changed = matches!(polled.status, Ok(SourceStatus::Changed));
        if let Ok(SourceStatus::Obstructed(obstacles)) = &polled.status {
            for (table, cause) in &obstacles.0 {
                self.record_failure(now, table, cause);
            }
        }
        if let Ok(SourceStatus::Current(problem)) = &polled.status {
            self.parking.forget(&polled.retried);
            if problem.is_none() {
                self.cleaned_in = Some(polled.attempt);
            }
        }
    }
}

async fn examine(graph: &JobGraph, blocked: Obstacles, is_clean: bool) -> Result<SourceStatus> {
    let replication =
        Replication::of(graph).ok_or_else(|| Error::internal("the definition of a replication is malformed"))?;
    let source = source_tables(graph, &replication).await?;
    let evolution = evolve(&replication, &source.tables, &Constraints { blocked, ..Constraints::default() })?;
    // Without another table, the job would keep writing a table by its old key.
    let has_tables = if source.tables.is_empty() { Ok(()) } else { evolution.check_has_tables() };
    if let Err(error) = evolution.check_allowed().and(has_tables) {
        return Ok(SourceStatus::Forbidden(error));
    }
    let (from, to) = endpoints(graph)?;
    if !evolution.is_empty() || must_prune((from, to), &replication).await? {
        return Ok(SourceStatus::Changed);
    }
    let mut dropped = Ok(());
    if !is_clean {
        let cleaning =
            async { unpublish_unused(from, &replication).await.and(drop_retired((from, to), &replication).await) };
        let dropping = tokio::time::timeout(DROP_TIMEOUT, Box::pin(cleaning));
        dropped = dropping.await.unwrap_or_else(|_| Err(Error::unavailable("the target does not respond")));
    }
    let mut parked = Ok(None);
    let mut sinks = CommittedSink::of(graph);
    sinks.retain(|sink| parking::is_enabled(&sink.table));
    if !sinks.is_empty() {
        let retrying =
            tokio::time::timeout(RETRY_TIMEOUT, Box::pin(retry_parked_targets((from, to), &replication, &sinks)));
        parked = retrying.await.unwrap_or_else(|_| Err(Error::unavailable("the target does not respond")));
    }
    // A target that does not respond is reported by its sinks.
    let rules = tokio::time::timeout(RULES_TIMEOUT, Box::pin(added_rules((from, to), &replication))).await;
    let AddedRules { repeated_trigger, hiding } = rules.ok().and_then(Result::ok).unwrap_or_default();
    // A job needs one table.
    if parks_tables(graph) && (1..replication.tables.len()).contains(&hiding.0.len()) {
        return Ok(SourceStatus::Obstructed(hiding));
    }
    let problems = [
        repeated_trigger,
        hiding.check().err(),
        dropped.err(),
        parked.unwrap_or_else(Some),
        evolution.withheld.report(),
        source.check_keys().err(),
        check_not_prefilled(&replication).err(),
    ];
    Ok(SourceStatus::Current(all_problems(problems.into_iter().flatten())))
}
