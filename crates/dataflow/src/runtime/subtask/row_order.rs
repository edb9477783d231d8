//! Decides whether the rows of different keys may change their order in front of an operator.
//!
//! With several subtasks they have no order anyway. A single subtask preserves it, and results can depend on that: a
//! sink with a primary key keeps the last of several inserted rows, for example.

use std::collections::BTreeSet;

use weir_types::graph::{AggregateFunction, AggregateSpec, JobGraph, Operator, OperatorSpec, OverMode, RowChanges};
use weir_types::key_range::KeyRange;

/// Returns whether reordering the keys of the subtask with `range` leaves all results unchanged.
pub(super) fn is_reorderable(graph: &JobGraph, operator: &Operator, range: KeyRange) -> bool {
    range != KeyRange::FULL || !follows_input_order(&operator.spec) || !is_order_observed(graph, operator)
}

/// Returns whether an operator's output for different keys has the order of its input. An `OVER` with a bounded
/// frame emits the results of a batch key by key. With updating input, it still emits a row that moves to another key in
/// order if its batch has no other rows.
fn follows_input_order(spec: &OperatorSpec) -> bool {
    match spec {
        // `SELECT DISTINCT` passes on each new row, whereas other groups emit their net change per batch.
        OperatorSpec::GroupAggregate(group) => group.aggregates.is_empty() && group.window_end.is_none(),
        OperatorSpec::WindowAggregate(_) => false,
        OperatorSpec::Over(over) => match &over.mode {
            OverMode::EventTime => false,
            OverMode::ProcessingTime => over.frame.is_cumulative(),
            OverMode::Updates { input, .. } => *input != RowChanges::Inserts,
        },
        OperatorSpec::Pattern(pattern) => pattern.time.is_none(),
        OperatorSpec::Rank(rank) => rank.window_end.is_none(),
        _ => true,
    }
}

/// Returns whether a result downstream of `operator` may depend on the order of its rows. An upsert materializer
/// does too, because it shows the newest of several rows with the same primary key.
fn is_order_observed(graph: &JobGraph, operator: &Operator) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending = vec![operator.id];
    while let Some(id) = pending.pop() {
        let consumers = graph.outputs(id).filter(|edge| visited.insert(edge.to));
        for consumer in consumers.filter_map(|edge| graph.operator(edge.to)) {
            match &consumer.spec {
                OperatorSpec::Sink(sink) if sink.primary_key.is_empty() => {}
                OperatorSpec::GroupAggregate(group) if are_commutative(&group.aggregates) => {}
                OperatorSpec::WindowAggregate(window) if are_commutative(&window.aggregates) => {}
                OperatorSpec::Calc(_)
                | OperatorSpec::LocalAggregate(_)
                | OperatorSpec::Join(_)
                | OperatorSpec::LookupJoin(_)
                | OperatorSpec::Unnest(_) => pending.push(consumer.id),
                _ => return true,
            }
        }
    }
    false
}

fn are_commutative(calls: &[AggregateSpec]) -> bool {
    use AggregateFunction::{Avg, Collect, Count, Max, Min, StddevPop, StddevSamp, Sum, VarPop, VarSamp};
    calls.iter().all(|call| {
        matches!(call.function, Count | Sum | Min | Max | Avg | StddevPop | StddevSamp | VarPop | VarSamp | Collect)
    })
}
