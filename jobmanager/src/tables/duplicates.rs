//! Detects a script that repeats the work of an existing job.

use std::collections::BTreeSet;

use weir_coordination::metadata::{NewJob, State};
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec, SinkSpec};
use weir_types::quota::or_default;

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
