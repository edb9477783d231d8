//! Detects a script that was submitted again while its job is still running.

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

fn sinks(graph: &JobGraph) -> impl Iterator<Item = &SinkSpec> {
    graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Sink(sink) => Some(sink),
        _ => None,
    })
}

/// Compares the options that identify a table's data. A connector without such options stores nothing.
fn is_same_destination(left: &ConnectorSpec, right: &ConnectorSpec) -> bool {
    let identity = left.kind.descriptor().identity;
    left.kind == right.kind
        && !identity.is_empty()
        && identity.iter().all(|key| left.options.get(*key) == right.options.get(*key))
}
