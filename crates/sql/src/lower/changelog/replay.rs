//! Prepares at-least-once upsert sinks for a replay that misses rows which a failed attempt has written.

use weir_types::changelog::Takes;
use weir_types::graph::{AggregateFunction, AggregateSpec};

use super::{Produced, has_key, merged};
use crate::lower::node::{Node, NodeKind};

/// Marks in `needed` the nodes whose old rows an undo log must restore. Returns the sinks that receive `-U` rows for no
/// other reason.
pub(super) fn request_old_rows(nodes: &[Node], produced: &[Produced], needed: &mut [bool]) -> Vec<usize> {
    let producers = nodes.iter().enumerate().filter_map(|(index, node)| {
        let NodeKind::Sink(sink) = &node.kind else { return None };
        let producer = producer_of(nodes, node)?;
        let can_miss_updates = produced[producer].updates && !repeats_every_update(nodes, producer, produced);
        let is_logged = sink.is_keyed() && sink.table.connector.publishes_upserts();
        (is_logged && can_miss_updates && !needed[producer]).then_some((index, producer))
    });
    let (sinks, producers): (Vec<usize>, Vec<usize>) = producers.unzip();
    producers.into_iter().for_each(|producer| needed[producer] = true);
    sinks
}

/// Returns the stateful node whose updates reach a sink through per-row nodes only.
fn producer_of(nodes: &[Node], node: &Node) -> Option<usize> {
    let [input] = node.inputs.as_slice() else { return None };
    match &nodes[input.from].kind {
        NodeKind::Calc { .. } | NodeKind::Call(_) => producer_of(nodes, &nodes[input.from]),
        NodeKind::Group(_) | NodeKind::Rank(_) | NodeKind::Over(_) => Some(input.from),
        _ => None,
    }
}

/// Returns whether a result can never return to an earlier value, so that every replay writes its key again.
fn repeats_every_update(nodes: &[Node], index: usize, produced: &[Produced]) -> bool {
    let node = &nodes[index];
    let NodeKind::Group(group) = &node.kind else { return false };
    let counts_rows = |call: &AggregateSpec| {
        call.function == AggregateFunction::Count && call.argument.is_none() && call.filter.is_none()
    };
    let is_monotonic = |call: &AggregateSpec| {
        use AggregateFunction::{ArrayAgg, Count, FirstValue, Max, Min};
        matches!(call.function, Count | Min | Max | FirstValue | ArrayAgg)
    };
    merged(&node.inputs, produced, 0).is_inserts()
        && (group.calls.iter().any(counts_rows) || group.calls.iter().all(is_monotonic))
}

/// Warns about a sink of a job without checkpoints, which has no undo log.
pub(super) fn obsolete_rows_warning(nodes: &[Node], node: &Node, produced: &[Produced]) -> Option<String> {
    let NodeKind::Sink(sink) = &node.kind else { return None };
    if !sink.is_keyed() || !sink.table.connector.publishes_upserts() {
        return None;
    }
    let input = merged(&node.inputs, produced, 0);
    let moves_rows = !has_key(&input, &sink.key_columns()) || sink.table.connector.takes() == Takes::All;
    let filters_updates = any_upstream(nodes, node, |index| {
        matches!(nodes[index].kind, NodeKind::Calc { predicate: Some(_), .. }) && produced[index].updates
    });
    let removes_keys = input.deletes || (input.updates && (moves_rows || filters_updates));
    // The changes of any other node can depend on the order and the batching of its input.
    let is_per_row = |index: usize| matches!(nodes[index].kind, NodeKind::Source(_) | NodeKind::Calc { .. });
    (removes_keys && any_upstream(nodes, node, |index| !is_per_row(index))).then(|| {
        format!(
            "table {}: the query can delete rows, so a restart can leave obsolete rows in the table; enable \
             checkpoints to prevent this",
            sink.table.name
        )
    })
}

/// Returns whether `test` holds for the index of any node upstream of `node`.
fn any_upstream(nodes: &[Node], node: &Node, test: impl Fn(usize) -> bool) -> bool {
    let mut found: Vec<bool> = Vec::with_capacity(nodes.len());
    for (index, Node { inputs, .. }) in nodes.iter().enumerate() {
        found.push(test(index) || inputs.iter().any(|input| found[input.from]));
    }
    node.inputs.iter().any(|input| found[input.from])
}
