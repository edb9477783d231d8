//! Detects a script that repeats the work of an existing job, or competes with it for a replication slot.

use std::collections::BTreeSet;

use weir_coordination::metadata::{JobRecord, NewJob, State};
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec, SinkSpec};
use weir_types::input::ReplicationSlotId;
use weir_types::quota::or_default;
use weir_types::{Code, Error, Result};

/// Returns a warning if a job with the same name and namespace, which has not ended, writes to a sink of `new`.
pub(crate) fn warning(state: &State, new: &NewJob) -> Option<String> {
    let namespace = or_default(new.namespace.clone());
    let namesakes = state.jobs.values().filter(|job| job.name == new.name && job.namespace == namespace);
    namesakes.filter(|job| !job.state.is_terminal() && !job.graph.is_query()).find_map(|job| {
        let shared = sinks(&new.graph)
            .find(|sink| sinks(&job.graph).any(|other| is_same_destination(&sink.connector, &other.connector)))?;
        Some(format!(
            "job {id} is also named {} and already writes to table {}, so rows may be written twice; \
             `weir stop {id}` ends the earlier job",
            job.name,
            shared.table,
            id = job.id
        ))
    })
}

/// Returns the replication slots that a job reads.
pub(crate) fn replication_slots(graph: &JobGraph) -> impl Iterator<Item = ReplicationSlotId> {
    sources(graph).filter_map(weir_connector_control::replication_slot)
}

/// Rejects a job that adds a replication slot which another job reads, or needs for its materialized tables. `old` is the
/// job's current version.
///
/// # Errors
/// `FAILED_PRECONDITION` in that case. The database would notice it only while the other job is connected.
pub(crate) fn check_slots_are_free(state: &State, graph: &JobGraph, old: Option<&JobRecord>) -> Result<()> {
    let own: BTreeSet<_> = old.into_iter().flat_map(|old| replication_slots(&old.graph)).collect();
    let added: BTreeSet<_> = replication_slots(graph).filter(|slot| !own.contains(slot)).collect();
    let others = state.jobs.values().filter(|job| old.is_none_or(|old| old.id != job.id));
    for job in others.filter(|job| !job.state.is_terminal() || job.defines_tables()) {
        let next = job.update.as_ref().and_then(|update| update.plan.as_ref()).map(|plan| &plan.new.graph);
        let mut slots = next.into_iter().chain([&job.graph]).flat_map(replication_slots);
        if let Some(slot) = slots.find(|slot| added.contains(slot)) {
            return Err(Error::new(Code::FailedPrecondition, format!("replication slot {} is in use", slot.name))
                .with_hint(
                    "Create the table in the group that reads the slot, or give its source another 'slot.name'.",
                ));
        }
    }
    Ok(())
}

/// Returns the names of the jobs in a namespace that read a source of `graph` and write to one of its sinks.
pub(crate) fn similar_jobs(state: &State, namespace: &str, graph: &JobGraph) -> Vec<String> {
    let namespace = or_default(namespace.to_owned());
    let is_similar = |other: &JobGraph| {
        sinks(graph).any(|sink| sinks(other).any(|it| is_same_destination(&sink.connector, &it.connector)))
            && sources(graph).any(|source| sources(other).any(|it| source.has_identity_options_of(it)))
    };
    let similar = state.jobs.values().filter(|job| job.namespace == namespace && is_similar(&job.graph));
    similar.map(|job| job.name.clone()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Describes the inputs of a job that a second job could not read with the same options.
pub(crate) fn exclusive_inputs(graph: &JobGraph) -> Vec<String> {
    let describe = |table: &ConnectorSpec| match table.kind.descriptor() {
        // The tables of a job share one position in the log, which the server keeps for one reader.
        descriptor if descriptor.captures_changes => Some(format!("the log of a {} table", table.kind)),
        descriptor if descriptor.in_store => table.text("group").map(|group| format!("reader group {group}")),
        _ => None,
    };
    sources(graph).filter_map(describe).collect::<BTreeSet<_>>().into_iter().collect()
}

fn sources(graph: &JobGraph) -> impl Iterator<Item = &ConnectorSpec> {
    graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Source(source) => Some(&source.connector),
        _ => None,
    })
}

fn sinks(graph: &JobGraph) -> impl Iterator<Item = &SinkSpec> {
    graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Sink(sink) => Some(sink),
        _ => None,
    })
}

/// Compares two sinks. A connector without identifying options stores nothing.
fn is_same_destination(left: &ConnectorSpec, right: &ConnectorSpec) -> bool {
    !left.kind.descriptor().identity.is_empty() && left.has_identity_options_of(right)
}
