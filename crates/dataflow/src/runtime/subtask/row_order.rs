//! Decides whether the rows of different keys may change their order in front of an operator.
//!
//! With several subtasks they have no order anyway. A single subtask preserves it, and results can depend on that: a
//! sink with a primary key keeps the last of several inserted rows, for example.

use std::collections::BTreeSet;

use weir_types::graph::{
    AggregateFunction, AggregateSpec, JobGraph, Operator, OperatorSpec, OverMode, RowChanges, WindowColumn,
};
use weir_types::key_range::KeyRange;

use crate::operators::calc::Expr;

/// Returns whether reordering the keys of the subtask with `range` leaves all results unchanged.
pub(super) fn is_reorderable(graph: &JobGraph, operator: &Operator, range: KeyRange) -> bool {
    range != KeyRange::FULL || !follows_input_order(&operator.spec) || !is_order_observed(graph, operator)
}

/// Returns whether a result depends on the order in which an aggregation emits the fixed event-time windows of different
/// keys. Keeping that order loads a spilled key once for each of its windows.
pub(super) fn needs_window_order(graph: &JobGraph, operator: &Operator, range: KeyRange) -> bool {
    let OperatorSpec::WindowAggregate(spec) = &operator.spec else { return false };
    let keys = (0..spec.keys.len()).map(ColumnRole::Key);
    let results = spec.aggregates.iter().map(|_| ColumnRole::Other);
    let bounds = spec.window_columns.iter().map(|column| match column {
        WindowColumn::Start => ColumnRole::Other,
        WindowColumn::End | WindowColumn::Time => ColumnRole::WindowEnd,
    });
    let roles: Vec<_> = keys.chain(results).chain(bounds).collect();
    range == KeyRange::FULL
        && spec.time_column.is_some()
        && spec.window.slices_ms().is_some()
        && may_merge_windows(graph, operator, &roles, spec.keys.len())
}

/// The meaning of a column downstream of a window aggregation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnRole {
    /// The grouping key with this index.
    Key(usize),
    WindowEnd,
    Other,
}

/// Returns whether a consumer of `producer` that observes the order of its rows may put the results of different keys
/// and different windows under one key of its own.
fn may_merge_windows(graph: &JobGraph, producer: &Operator, roles: &[ColumnRole], key_count: usize) -> bool {
    let merges = |columns: &[usize]| {
        let has = |role| columns.iter().any(|column| roles.get(*column) == Some(&role));
        !has(ColumnRole::WindowEnd) && !(0..key_count).map(ColumnRole::Key).all(has)
    };
    let mut consumers = graph.outputs(producer.id).filter_map(|edge| graph.operator(edge.to));
    is_order_observed(graph, producer)
        && consumers.any(|consumer| match &consumer.spec {
            OperatorSpec::Calc(calc) => {
                let columns =
                    calc.projection.iter().map(|expr| Expr::decode(expr, &producer.schema).ok()?.plain_column());
                let roles: Vec<_> = columns
                    .map(|column| column.and_then(|column| roles.get(column)).map_or(ColumnRole::Other, |role| *role))
                    .collect();
                may_merge_windows(graph, consumer, &roles, key_count)
            }
            OperatorSpec::Sink(sink) => !sink.primary_key.is_empty() && merges(&sink.primary_key),
            OperatorSpec::GroupAggregate(group) => merges(&group.keys),
            OperatorSpec::Rank(rank) => merges(&rank.keys),
            _ => true,
        })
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
