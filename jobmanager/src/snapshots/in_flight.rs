//! Ties the in-flight rows of an unaligned checkpoint to the plan that produced them.
//!
//! These rows are intermediate results, so they have a meaning only in that plan. Dropping them is never allowed: the
//! state before them would no longer agree with the state after them, and later retractions would corrupt results.

use weir_state::manifest::Manifest;
use weir_types::graph::{JobGraph, JobOptions, OperatorSpec};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error};

use super::storage::graph_hash;

/// Returns the graph hash for the manifest of a snapshot that consists of `parts`.
pub(super) fn manifest_hash(graph: &JobGraph, parts: &[OperatorSnapshot]) -> String {
    if parts.iter().any(OperatorSnapshot::is_in_flight) { plan_hash(graph) } else { graph_hash(graph) }
}

/// Returns the reason why the snapshot's in-flight rows cannot be restored into `graph`, if there is one.
pub(super) fn refusal(manifest: &Manifest, graph: &JobGraph) -> Option<Error> {
    let rows = manifest.in_flight()?.rows;
    (manifest.graph_hash != plan_hash(graph)).then(|| {
        let message = format!("unaligned checkpoint {} cannot be restored into a different plan", manifest.snapshot);
        Error::new(Code::FailedPrecondition, message)
            .with_detail(format!("it holds {rows} rows that were in flight between the operators of the original plan"))
            .with_hint(
                "Restore it with the original script, settings and release. Then take a savepoint with `weir stop`, \
                 and restore that into the changed job.",
            )
    })
}

/// Hashes a graph without the job's name, its options and the options of its tables.
fn plan_hash(graph: &JobGraph) -> String {
    let mut plan = JobGraph { name: String::new(), options: JobOptions::default(), ..graph.clone() };
    for operator in &mut plan.operators {
        match &mut operator.spec {
            OperatorSpec::Source(source) => source.connector.options.clear(),
            OperatorSpec::LookupJoin(join) => join.table.connector.options.clear(),
            OperatorSpec::Sink(sink) => sink.connector.options.clear(),
            _ => {}
        }
    }
    graph_hash(&plan)
}
