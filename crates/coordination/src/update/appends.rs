//! Rejects the updates after which an append-only sink would receive past rows again, or never receive some.

use weir_types::Result;
use weir_types::graph::{JobGraph, JoinKind, Operator, OperatorSpec, OverMode, TimeBounds};
use weir_types::snapshot::SplitPosition;

use super::operators::{find, is_timed, sinks_of_table, uid, upstream};
use super::{UpdateInput, obstacle};
use crate::metadata::SourceRecord;

/// Checks a sink that continues the output of `old` without a correction.
pub(super) fn check(input: &UpdateInput<'_>, old: &Operator, new: &Operator) -> Result<()> {
    if input.comparison.operator(uid(new)).is_some_and(|compared| compared.changed_results.is_none()) {
        return Ok(());
    }
    let old_graph = &input.job.graph;
    let name = &new.name;
    // The statements that write one table are matched by their order, so the last one may not be the new one.
    if sinks_of_table(input.graph, new).any(|sibling| find(old_graph, uid(sibling)).is_none()) {
        return Err(obstacle(format!(
            "{name} could repeat rows, unless its new INSERT follows the existing ones and these are unchanged"
        )));
    }
    for before in input.job.sources.iter().filter(|source| reads(old_graph, old, source)) {
        for after in input.sources.iter().filter(|source| reads(input.graph, new, source)) {
            let table = &after.table;
            if before.uid == after.uid && is_delayed(old_graph, old, before) != is_delayed(input.graph, new, after) {
                return Err(obstacle(format!(
                    "only one version waits for the watermark of table {table}, so {name} would miss or repeat rows"
                )));
            }
            let is_replacement = find(input.graph, &before.uid).is_none() && find(old_graph, &after.uid).is_none();
            if is_replacement && after.splits.iter().any(|split| before.splits.iter().any(|old| is_same(old, split))) {
                return Err(obstacle(format!("table {table} would be read again, so {name} would repeat rows")));
            }
        }
    }
    Ok(())
}

fn reads(graph: &JobGraph, operator: &Operator, source: &SourceRecord) -> bool {
    upstream(graph, operator.id, |_| false).iter().any(|feeder| uid(feeder) == source.uid)
}

/// Returns whether an operator between a source and a sink holds rows back until the watermark passes them.
fn is_delayed(graph: &JobGraph, sink: &Operator, source: &SourceRecord) -> bool {
    let delays = |operator: &Operator| match &operator.spec {
        OperatorSpec::Over(over) => matches!(over.mode, OverMode::EventTime),
        OperatorSpec::Join(join) if join.kind == JoinKind::Inner => {
            matches!(join.bounds, Some(TimeBounds::Window { .. } | TimeBounds::Version { .. }))
        }
        _ => is_timed(operator),
    };
    upstream(graph, sink.id, |_| false).into_iter().any(|operator| delays(operator) && reads(graph, operator, source))
}

/// Returns whether the splits of two tables belong to the same log, or to files with the same size and time.
fn is_same(one: &SplitPosition, other: &SplitPosition) -> bool {
    (one.context.log_id.is_some() && one.context.log_id == other.context.log_id)
        || (!one.context.state.is_empty() && one.context.state == other.context.state)
}
