//! The properties of operators that determine how their state can be rebuilt.

use std::collections::BTreeSet;

use weir_types::graph::{
    AggregateFunction, JobGraph, JoinKind, Operator, OperatorSpec, RankSpec, RowChanges, ScalarExpr,
};
use weir_types::ids::OperatorId;
use weir_types::update::ShadowRole;

/// Returns an operator's uid, or an empty string if it has none.
pub(super) fn uid(operator: &Operator) -> &str {
    operator.uid.as_deref().unwrap_or_default()
}

pub(super) fn find<'g>(graph: &'g JobGraph, wanted: &str) -> Option<&'g Operator> {
    graph.operators.iter().find(|operator| uid(operator) == wanted)
}

pub(super) fn is_stateful(operator: &Operator) -> bool {
    use OperatorSpec::{GroupAggregate, Join, Over, Pattern, Rank, TemporalFilter, WindowAggregate};
    matches!(
        operator.spec,
        WindowAggregate(_) | GroupAggregate(_) | Rank(_) | Over(_) | Pattern(_) | TemporalFilter(_) | Join(_)
    )
}

/// Returns whether the operator's state depends on the order of its input, so that current results cannot fill it.
pub(super) fn needs_history(operator: &Operator) -> bool {
    use AggregateFunction::{ArrayAgg, FirstValue, LastValue};
    operator.spec.is_timed()
        || match &operator.spec {
            OperatorSpec::GroupAggregate(group) => {
                group.aggregates.iter().any(|call| matches!(call.function, FirstValue | LastValue | ArrayAgg))
            }
            OperatorSpec::Rank(rank) => rank.order.is_empty() && !has_row_per_key(rank),
            OperatorSpec::Conversion(_) => true,
            _ => false,
        }
}

/// Returns whether the input of a rank has at most one row for each of its keys, so that their order does not matter.
fn has_row_per_key(rank: &RankSpec) -> bool {
    matches!(&rank.input, RowChanges::Upserts(key) if key.iter().all(|column| rank.keys.contains(column)))
}

/// Returns whether the operator needs the earlier versions of updated rows, and not only the newest row of each key.
pub(super) fn needs_versions(graph: &JobGraph, operator: &Operator) -> bool {
    match &operator.spec {
        OperatorSpec::Rank(_) if stores_call_results(graph, operator) => false,
        OperatorSpec::Rank(rank) if rank.newest_first => operator.spec.is_timed(),
        // The current rows determine the elements of a list, whose order is that of any arrival. The old version's lists
        // must have the order that its sinks have received.
        OperatorSpec::GroupAggregate(group) if !operator.spec.is_timed() && !is_past_shadow(operator) => {
            let picks_by_order =
                |function| matches!(function, AggregateFunction::FirstValue | AggregateFunction::LastValue);
            group.aggregates.iter().any(|call| picks_by_order(call.function))
        }
        _ => needs_history(operator),
    }
}

fn is_past_shadow(operator: &Operator) -> bool {
    matches!(ShadowRole::parse(uid(operator)), Some((ShadowRole::Past, _)))
}

/// Returns whether the operator stores the results of a function for the retractions of their rows. It has the form of a
/// deduplication, but holds exactly the current rows.
fn stores_call_results(graph: &JobGraph, operator: &Operator) -> bool {
    let mut inputs = graph.inputs(operator.id).filter_map(|edge| graph.operator(edge.from));
    inputs.any(|input| matches!(&input.spec, OperatorSpec::Call(call) if call.skips_retractions))
}

/// Returns whether all current results of the operator can be computed from its state.
pub(super) fn holds_results(graph: &JobGraph, operator: &Operator) -> bool {
    if operator.spec.is_timed() || graph.has_ttl(operator) || !operator.spec.user_functions().is_empty() {
        return false;
    }
    match &operator.spec {
        OperatorSpec::GroupAggregate(_) | OperatorSpec::Over(_) => true,
        OperatorSpec::Rank(rank) => !rank.is_final(),
        OperatorSpec::Join(join) => {
            // A join does not store rows with a NULL key, nor the matched rows of an insert-only semi join.
            let emits_null_keys = |input: usize| {
                let emits_unmatched = join.kind.pads(input) || (join.kind == JoinKind::Anti && input == 0);
                let schema = graph.input_schema(operator.id, input);
                let mut keys = join.inputs[input].keys.iter().zip(&join.nulls_equal);
                emits_unmatched
                    && keys.any(|(key, equal)| !equal && schema.is_none_or(|schema| schema.field(*key).is_nullable()))
            };
            (join.kind != JoinKind::Semi || join.retracts()) && !emits_null_keys(0) && !emits_null_keys(1)
        }
        _ => false,
    }
}

/// Like [`holds_results`], but without the results of the rows whose join key is NULL.
pub(super) fn holds_keyed_results(graph: &JobGraph, operator: &Operator) -> bool {
    match &operator.spec {
        OperatorSpec::Join(join) if join.kind != JoinKind::Semi => {
            !operator.spec.is_timed() && !graph.has_ttl(operator) && operator.spec.user_functions().is_empty()
        }
        _ => holds_results(graph, operator),
    }
}

/// Like [`holds_results`], but without the results whose state has expired. A row of any other join than an inner one keeps its
/// result when its match expires, so its result cannot be computed again.
pub(super) fn holds_unexpired_results(graph: &JobGraph, operator: &Operator) -> bool {
    if !graph.has_ttl(operator) {
        return holds_results(graph, operator);
    }
    operator.spec.user_functions().is_empty()
        && match &operator.spec {
            OperatorSpec::GroupAggregate(_) => true,
            OperatorSpec::Rank(rank) => !rank.is_final(),
            OperatorSpec::Join(join) => join.kind == JoinKind::Inner,
            _ => false,
        }
}

/// Returns whether the operator keeps the newest of the rows that have the same primary key of a sink.
pub(super) fn is_materializer(operator: &Operator) -> bool {
    matches!(&operator.spec, OperatorSpec::Rank(rank) if rank.is_newest())
}

/// Returns whether the operator is a join that emits the unmatched rows of an input.
pub(super) fn pads(operator: &Operator, input: usize) -> bool {
    matches!(&operator.spec, OperatorSpec::Join(join) if join.kind.pads(input))
}

/// Returns the scalar expressions that the operator evaluates.
pub(super) fn expressions(operator: &Operator) -> Vec<&ScalarExpr> {
    match &operator.spec {
        OperatorSpec::Calc(calc) => calc.predicate.iter().chain(&calc.projection).collect(),
        OperatorSpec::Source(source) => {
            let calcs = source.calls.iter().map(|round| &round.arguments).chain(&source.calc);
            calcs.flat_map(|calc| calc.predicate.iter().chain(&calc.projection)).collect()
        }
        OperatorSpec::Join(join) => join.condition.iter().collect(),
        OperatorSpec::Unnest(unnest) => unnest.condition.iter().collect(),
        _ => Vec::new(),
    }
}

/// Returns the operators upstream of `start`, without passing those for which `stops` is true.
pub(super) fn upstream(graph: &JobGraph, start: OperatorId, stops: impl Fn(&Operator) -> bool) -> Vec<&Operator> {
    let mut reached: BTreeSet<OperatorId> = graph.inputs(start).map(|edge| edge.from).collect();
    let mut found = Vec::new();
    for operator in graph.operators.iter().rev() {
        if reached.contains(&operator.id) {
            found.push(operator);
            if !stops(operator) {
                reached.extend(graph.inputs(operator.id).map(|edge| edge.from));
            }
        }
    }
    found
}
