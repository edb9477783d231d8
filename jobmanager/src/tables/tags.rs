//! Sets and removes the tags that jobs and savepoints have in their tables.
//!
//! A failure is only logged. A job may read a table that it cannot change, and a catalog that is gone must not keep a
//! savepoint from being deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;
use weir_connector_control::of;
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_store_client::StoreClient;
use weir_types::graph::{ConnectorSpec, OperatorSpec};
use weir_types::ids::SnapshotId;
use weir_types::update::ShadowRole;

use super::sources::by_connector;

/// How long a caller waits. The request continues afterwards.
const PATIENCE: Duration = Duration::from_secs(5);

/// Tags the input that a completed snapshot needs.
pub(super) async fn keep_input(store: &StoreClient, job: &JobRecord, entry: &SnapshotEntry) {
    for (tagger, mut sources) in by_connector(store, job, |connector| connector.tags) {
        sources.reads.retain(|reads| ShadowRole::parse(&reads.source.uid).is_none());
        if let Ok(Err(error)) = timeout(PATIENCE, tagger.tag_input(&sources, entry)).await {
            tracing::warn!(snapshot = %entry.id, code = %error.code, %error, "could not tag the input of a snapshot");
        }
    }
}

/// Returns the savepoints whose tags the unconfirmed transactions of a job set.
pub(crate) fn committed_savepoints(store: &StoreClient, job: &JobRecord) -> BTreeSet<SnapshotId> {
    let sinks = job.committed_sinks();
    let kinds: std::collections::HashSet<_> = sinks.iter().map(|sink| sink.table.kind).collect();
    let taggers: Vec<_> = kinds.into_iter().filter_map(|kind| of(store, kind).tags).collect();
    let transactions = job.output.unconfirmed.iter().map(|reported| &reported.transaction);
    transactions.flat_map(|transaction| taggers.iter().filter_map(|it| it.savepoint_of(transaction))).collect()
}

/// Removes the tags of a savepoint from the tables of all known versions of its job.
pub(crate) async fn release(store: &StoreClient, job: &JobRecord, savepoint: &str) {
    let earlier = job.previous_version().ok().map(|(_, plan)| &plan.graph);
    let operators = [&job.graph].into_iter().chain(earlier).flat_map(|graph| &graph.operators);
    release_in(store, operators.filter_map(|operator| Some(operator.spec.table()?.1)).collect(), savepoint).await;
}

/// Removes the tags of a job that has ended, unless it has failed. They then pass to the job that resumes it, or expire.
pub(super) async fn release_job(store: &StoreClient, job: &JobRecord) {
    let sources = job.graph.operators.iter().filter(|operator| matches!(operator.spec, OperatorSpec::Source(_)));
    if job.state != weir_types::job::JobState::Failed {
        release_in(store, sources.filter_map(|operator| Some(operator.spec.table()?.1)).collect(), job.id.as_str())
            .await;
    }
}

async fn release_in(store: &StoreClient, mut tables: Vec<&ConnectorSpec>, holder: &str) {
    tables.retain(|table| of(store, table.kind).tags.is_some());
    tables.sort_by_key(|table| &table.options);
    tables.dedup();
    let releases = tables.into_iter().map(async |table| {
        if let Some(tagger) = of(store, table.kind).tags
            && let Ok(Err(error)) = timeout(PATIENCE, tagger.release(table, holder)).await
        {
            tracing::warn!(holder, code = %error.code, %error, "could not remove the tags of a table");
        }
    });
    futures::future::join_all(Vec::from_iter(releases)).await;
}
