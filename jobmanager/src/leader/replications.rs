//! Watches the source of each job that replicates a database for tables that were created, altered or dropped.

use weir_connector_control::replication::{NewTables, drop_retired, evolve, unpublish_keyless};
use weir_connector_kinds::replication::{Replication, endpoints};
use weir_coordination::metadata::JobRecord;
use weir_types::graph::JobGraph;
use weir_types::ids::{Attempt, JobId};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::context::Context;
use crate::event::Event;
use crate::planning::replications::source_tables;

/// The pause between two examinations of a source.
const POLL_INTERVAL_MS: u64 = 3000;
/// The time for dropping retired objects, during which no resync starts.
const DROP_TIMEOUT: std::time::Duration = std::time::Duration::from_mins(10);

/// The result of one examination.
#[derive(Debug)]
pub(crate) struct PolledSource {
    pub(super) job: JobId,
    pub(super) attempt: Attempt,
    pub(super) status: Result<SourceStatus>,
}

#[derive(Debug)]
pub(super) enum SourceStatus {
    /// The plan has all tables that it can have. The error describes the others, or an object that could not be dropped.
    Current(Option<Error>),
    Changed,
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
}

impl SourceWatch {
    /// Returns whether the targets may be being altered, so that no plan can be made.
    pub(super) fn is_polling(&self) -> bool {
        self.is_polling
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Notes that a resync is being planned, which examines the source itself.
    pub(super) fn forget_change(&mut self) {
        self.has_changed = false;
    }

    /// Examines the source of a replication, if that is due. No update of the job may be in progress.
    pub(super) fn poll(&mut self, cx: &Context, job: &JobRecord) {
        if self.is_polling || cx.clock().now() < self.due || !Replication::is_in(&job.graph) {
            return;
        }
        self.is_polling = true;
        let graph = job.graph.clone();
        let attempt = job.attempt;
        let is_clean = self.cleaned_in == Some(attempt);
        let job = job.id.clone();
        cx.work(async move {
            let status = Box::pin(examine(&graph, is_clean)).await;
            Event::SourcePolled(Box::new(PolledSource { job, attempt, status }))
        });
    }

    pub(super) fn on_polled(&mut self, now: Millis, polled: &PolledSource) {
        self.is_polling = false;
        self.due = now.plus(POLL_INTERVAL_MS);
        self.has_changed = matches!(polled.status, Ok(SourceStatus::Changed));
        if matches!(polled.status, Ok(SourceStatus::Current(None))) {
            self.cleaned_in = Some(polled.attempt);
        }
    }
}

async fn examine(graph: &JobGraph, is_clean: bool) -> Result<SourceStatus> {
    let replication =
        Replication::of(graph).ok_or_else(|| Error::internal("the definition of a replication is malformed"))?;
    let source = source_tables(graph, &replication).await?;
    let evolution = evolve(&replication, &source.tables, NewTables::Added)?;
    // Without another table, the job would keep writing a table by its old key.
    let has_tables = if source.tables.is_empty() { Ok(()) } else { evolution.check_has_tables() };
    if let Err(error) = evolution.check_allowed().and(has_tables) {
        return Ok(SourceStatus::Forbidden(error));
    }
    if !evolution.is_empty() {
        return Ok(SourceStatus::Changed);
    }
    let mut dropped = Ok(());
    if !is_clean {
        let (from, to) = endpoints(graph)?;
        let cleaning = async { unpublish_keyless(from, &replication).await.and(drop_retired(to, &replication).await) };
        let dropping = tokio::time::timeout(DROP_TIMEOUT, Box::pin(cleaning));
        dropped = dropping.await.unwrap_or_else(|_| Err(Error::unavailable("the target does not respond")));
    }
    Ok(SourceStatus::Current(dropped.and(source.check_keys()).err()))
}
