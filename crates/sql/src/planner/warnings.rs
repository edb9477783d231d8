//! The warnings that connectors give about the tables that a job reads, looks up or writes.

use weir_types::graph::{JobGraph, OperatorSpec};

/// Returns the warnings in the order of the job's operators, each with the name of its table.
pub(super) fn of_connectors(graph: &JobGraph) -> Vec<String> {
    let mut warnings = Vec::new();
    for operator in &graph.operators {
        let (table, connector) = match &operator.spec {
            OperatorSpec::Source(source) => (&source.table, &source.connector),
            OperatorSpec::LookupJoin(lookup) => (&lookup.table.table, &lookup.table.connector),
            OperatorSpec::Sink(sink) => (&sink.table, &sink.connector),
            _ => continue,
        };
        let mut found = connector.kind.warnings(connector);
        if matches!(operator.spec, OperatorSpec::Sink(_)) {
            found.extend(connector.kind.sink_warnings(connector));
        }
        warnings.extend(found.iter().map(|warning| format!("table {table}: {warning}")));
    }
    warnings
}
