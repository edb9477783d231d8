//! Rejects the updates that would leave a gap in a changelog that `TO_CHANGELOG` writes.
//!
//! A correction gives an upsert sink the difference between two versions. No such difference passes through `TO_CHANGELOG`, so
//! the readers of its rows would keep results that the new version never retracts.

use weir_types::Result;
use weir_types::graph::{ChangeConversion, JobGraph, Operator, OperatorSpec};

use super::operators::{find, uid, upstream};
use super::sink_table::Sink;
use super::{UpdateInput, obstacle};

pub(super) fn check(input: &UpdateInput<'_>) -> Result<()> {
    let is_conversion = |operator: &Operator| matches!(operator.spec, OperatorSpec::Conversion(_));
    if input.accepts_partial() || !input.job.graph.operators.iter().any(is_conversion) {
        return Ok(());
    }
    for sink in Sink::all(input.graph) {
        let Some(old) = find(&input.job.graph, uid(sink.operator)) else { continue };
        let has_other_rows = input.strategy.resync.is_some() || input.has_other_results(uid(old));
        if has_other_rows && logs_changes(&input.job.graph, old) {
            let table = &sink.spec.table;
            let hint = match input.graph.options.table_group {
                Some(_) => {
                    format!("The tables are unchanged. Drop {table}, repeat the change, and create {table} again.")
                }
                None => format!(
                    "The job is unchanged. Write the new changelog to another table than {table}. If its readers tolerate a \
                     gap, add --from-now."
                ),
            };
            let reason = format!("table {table} has the changes that TO_CHANGELOG has emitted for other results");
            return Err(obstacle(reason).with_hint(hint));
        }
    }
    Ok(())
}

/// Returns whether a sink receives rows that describe updates or deletes.
fn logs_changes(graph: &JobGraph, sink: &Operator) -> bool {
    upstream(graph, sink.id, |_| false).into_iter().any(|operator| {
        matches!(operator.spec, OperatorSpec::Conversion(ChangeConversion::ToRows { .. }))
            && graph.inputs(operator.id).any(|edge| !graph.changelog(edge.from).is_inserts())
    })
}
