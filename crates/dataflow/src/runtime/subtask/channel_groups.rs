//! Finds the input channels whose senders become idle and active together.

use std::collections::BTreeSet;

use weir_types::graph::{Edge, Exchange, JobGraph};
use weir_types::ids::OperatorId;

use crate::runtime::plan::SubtaskPlan;

/// Returns the group of each input channel for the [input gate](crate::runtime::input_gate), which is the number of its
/// edge. The subtasks of a source become idle independently, so their channels have no group.
pub(super) fn channel_groups(plan: &SubtaskPlan) -> Vec<Option<u32>> {
    let synchronous = with_common_event_time(&plan.graph, OperatorId(plan.chain.id.0));
    let is_group =
        |edge: &u32| plan.graph.edges.get(*edge as usize).is_some_and(|edge| synchronous.contains(&edge.from));
    plan.inputs.iter().map(|endpoint| Some(endpoint.channel.edge).filter(is_group)).collect()
}

/// Returns the operators up to `end` of which every subtask receives the watermarks of all upstream subtasks.
fn with_common_event_time(graph: &JobGraph, end: OperatorId) -> BTreeSet<OperatorId> {
    let mut found = BTreeSet::new();
    for operator in graph.ending_in(end) {
        let reaches_all = |edge: &Edge| match edge.exchange {
            Exchange::Hash { .. } | Exchange::Rebalance => true,
            Exchange::Chained | Exchange::Forward => found.contains(&edge.from),
        };
        if operator.spec.inputs() > 0 && graph.inputs(operator.id).all(reaches_all) {
            found.insert(operator.id);
        }
    }
    found
}
