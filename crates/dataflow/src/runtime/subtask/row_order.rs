//! Decides whether the rows of different keys may change their order in front of an operator or after it.
//!
//! With several subtasks they have no order anyway. A single subtask preserves it, and results can depend on that: a
//! sink with a primary key keeps the last of several inserted rows, for example.

use std::collections::BTreeSet;

use weir_types::graph::{AggregateSpec, JobGraph, Operator, OperatorSpec, OverMode, RowChanges, WindowColumn};
use weir_types::key_range::KeyRange;

use weir_operators::calc::Expr;

/// Returns whether reordering the keys of the subtask with `range` leaves all results unchanged.
pub(super) fn is_reorderable(graph: &JobGraph, operator: &Operator, range: KeyRange) -> bool {
    let follows_input = follows_input_order(&operator.spec) || needs_last_row_order(graph, operator, range);
    range != KeyRange::FULL || !follows_input || !is_order_observed(graph, operator)
}

/// Returns whether a result depends on which key of an updating aggregation or Top-N has changed last.
pub(super) fn needs_last_row_order(graph: &JobGraph, operator: &Operator, range: KeyRange) -> bool {
    let keys = match &operator.spec {
        OperatorSpec::GroupAggregate(group)
            if !group.aggregates.is_empty() && (group.window_end.is_none() || group.emits_early) =>
        {
            (0..group.keys.len()).collect()
        }
        OperatorSpec::Rank(rank) if rank.window_end.is_none() => rank.keys.clone(),
        _ => return false,
    };
    range == KeyRange::FULL && may_merge_keys(graph, operator, &TimedColumns::new(&keys, Vec::new()))
}

/// Returns whether a result depends on the order in which an operator emits the results that its keys have at different
/// times. Keeping that order costs a sort of the operator's output.
pub(super) fn needs_time_order(graph: &JobGraph, operator: &Operator, range: KeyRange) -> bool {
    range == KeyRange::FULL
        && TimedColumns::of(operator).is_some_and(|columns| may_merge_keys(graph, operator, &columns))
}

/// The columns that identify the key and the time of a result, in the output of an operator or downstream of it.
struct TimedColumns {
    /// For each key column of the operator, the columns that are copies of it.
    keys: Vec<Vec<usize>>,
    times: Vec<usize>,
}

impl TimedColumns {
    /// Returns the output columns of an operator that declares the times of its results.
    fn of(operator: &Operator) -> Option<Self> {
        let leading = |count: usize| (0..count).collect::<Vec<_>>();
        let (keys, times) = match &operator.spec {
            OperatorSpec::WindowAggregate(window) => {
                let bounds = (window.keys.len() + window.aggregates.len()..).zip(&window.window_columns);
                let ends = bounds.filter(|(_, bound)| matches!(bound, WindowColumn::End | WindowColumn::Time));
                (leading(window.keys.len()), ends.map(|(column, _)| column).collect())
            }
            OperatorSpec::GroupAggregate(group) if !group.emits_early => {
                (leading(group.keys.len()), vec![group.window_end?])
            }
            OperatorSpec::Rank(rank) => (rank.keys.clone(), vec![rank.window_end?]),
            OperatorSpec::Over(over) if over.mode == OverMode::EventTime => {
                (over.keys.clone(), vec![over.order.first()?.column])
            }
            OperatorSpec::Pattern(pattern) => (leading(pattern.keys.len()), Vec::new()),
            OperatorSpec::Join(join) if join.bounds.is_some() => {
                let joined = Self::new(&join.inputs[0].keys, Vec::new());
                return Some(joined.project(&join.output.iter().copied().map(Some).collect::<Vec<_>>()));
            }
            _ => return None,
        };
        Some(Self::new(&keys, times))
    }

    fn new(keys: &[usize], times: Vec<usize>) -> Self {
        Self { keys: keys.iter().map(|key| vec![*key]).collect(), times }
    }

    /// Returns the columns after a projection. `sources` has the input column that each output column copies, if any.
    fn project(&self, sources: &[Option<usize>]) -> Self {
        let copies = |columns: &Vec<usize>| {
            (0..sources.len()).filter(|&index| sources[index].is_some_and(|from| columns.contains(&from))).collect()
        };
        Self { keys: self.keys.iter().map(copies).collect(), times: copies(&self.times) }
    }

    /// Returns whether results with different keys and different times can be equal in `columns`.
    fn are_merged_by(&self, columns: &[usize]) -> bool {
        let includes = |copies: &Vec<usize>| copies.iter().any(|copy| columns.contains(copy));
        !includes(&self.times) && !self.keys.iter().all(includes)
    }
}

/// Returns whether a consumer of `producer` that observes the order of its rows may put the results of different keys
/// and different times under one key of its own.
fn may_merge_keys(graph: &JobGraph, producer: &Operator, columns: &TimedColumns) -> bool {
    let mut consumers = graph.outputs(producer.id).filter_map(|edge| graph.operator(edge.to));
    is_order_observed(graph, producer)
        && consumers.any(|consumer| match &consumer.spec {
            OperatorSpec::Calc(calc) => {
                let source = |expr| Expr::decode(expr, &producer.schema).ok()?.plain_column();
                let sources: Vec<_> = calc.projection.iter().map(source).collect();
                may_merge_keys(graph, consumer, &columns.project(&sources))
            }
            OperatorSpec::Sink(sink) => !sink.primary_key.is_empty() && columns.are_merged_by(&sink.primary_key),
            // `SELECT DISTINCT` and a deduplication pass the order of their input on.
            OperatorSpec::GroupAggregate(group) => {
                let sources: Vec<_> = group.keys.iter().copied().map(Some).collect();
                columns.are_merged_by(&group.keys) || may_merge_keys(graph, consumer, &columns.project(&sources))
            }
            OperatorSpec::Rank(rank) => columns.are_merged_by(&rank.keys) || may_merge_keys(graph, consumer, columns),
            // These sort their input by event time.
            OperatorSpec::Over(over) if over.mode == OverMode::EventTime => false,
            OperatorSpec::Pattern(pattern) if !pattern.order.is_empty() => false,
            _ => true,
        })
}

/// Returns whether an operator's output for different keys has the order of its input. An `OVER` with updating input
/// emits a row that moves to another key in order if its batch has no other rows.
fn follows_input_order(spec: &OperatorSpec) -> bool {
    match spec {
        // `SELECT DISTINCT` passes on each new row, whereas other groups emit their net change per batch.
        OperatorSpec::GroupAggregate(group) => group.aggregates.is_empty() && group.window_end.is_none(),
        OperatorSpec::WindowAggregate(_) => false,
        OperatorSpec::Over(over) => match &over.mode {
            OverMode::EventTime => false,
            OverMode::ProcessingTime => true,
            OverMode::Updates { input, .. } => *input != RowChanges::Inserts,
        },
        OperatorSpec::Pattern(pattern) => pattern.order.is_empty(),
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
                OperatorSpec::GroupAggregate(_) if follows_input_order(&consumer.spec) => pending.push(consumer.id),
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
    calls.iter().all(|call| call.function.is_commutative())
}
