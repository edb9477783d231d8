//! Describes what keeps the state of each operator from growing for ever.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::logical_expr::Expr;
use weir_functions::codec::decode_logical;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Frame, JobGraph, Operator, OperatorSpec, OverMode, RowChanges, TimeBounds,
};
use weir_types::ids::OperatorId;

use crate::relations::simplify::conjuncts;
use crate::relations::text::duration;

const BY_WATERMARK: &str = "bounded by the watermark";
const BY_CLOCK: &str = "bounded by the clock";

/// Returns a description for each operator that has keyed state.
pub(super) fn describe(graph: &JobGraph) -> BTreeMap<OperatorId, String> {
    let inputs = graph.inputs_of_each();
    // The operators all of whose results are eventually retracted by a temporal filter.
    let mut transient = BTreeSet::new();
    let mut descriptions = BTreeMap::new();
    for operator in &graph.operators {
        let Some(edges) = inputs.get(&operator.id).filter(|edges| !edges.is_empty()) else { continue };
        let is_filtered =
            [0, 1].map(|input| edges.iter().all(|edge| edge.input != input || transient.contains(&edge.from)));
        let is_transient = match &operator.spec {
            OperatorSpec::Join(join) if join.kind.is_filter() => is_filtered[0],
            OperatorSpec::Join(join) => {
                is_filtered == [true; 2] || (0..2).any(|input| is_filtered[input] && !join.kind.pads(1 - input))
            }
            _ => is_filtered[0] || graph.operator(edges[0].from).is_some_and(|input| removes_old_rows(operator, input)),
        };
        transient.extend(is_transient.then_some(operator.id));
        descriptions.extend(of_operator(graph, operator, is_filtered).map(|bound| (operator.id, bound)));
    }
    descriptions
}

/// Returns whether an operator drops the rows of a temporal filter once one of its conditions has become true.
fn removes_old_rows(operator: &Operator, input: &Operator) -> bool {
    let (OperatorSpec::Calc(calc), OperatorSpec::TemporalFilter(filter)) = (&operator.spec, &input.spec) else {
        return false;
    };
    let conditions = &input.schema.fields()[input.schema.fields().len() - filter.conditions.len()..];
    let is_condition =
        |expr: &Expr| expr.try_as_col().is_some_and(|read| conditions.iter().any(|field| *field.name() == read.name));
    let predicate = calc.predicate.as_ref().and_then(|predicate| decode_logical(predicate).ok());
    predicate.iter().flat_map(conjuncts).any(|test| matches!(&test, Expr::Not(operand) if is_condition(operand)))
}

fn of_operator(graph: &JobGraph, operator: &Operator, is_filtered: [bool; 2]) -> Option<String> {
    let text = |ttl_ms: u64| duration(i64::try_from(ttl_ms).unwrap_or(i64::MAX));
    let of_input = |input: usize| match graph.input_ttls_ms(operator)[input] {
        Some(ttl_ms) => format!("forgotten {} after it was written", text(ttl_ms)),
        None if is_filtered[input] => "bounded by a temporal filter".to_owned(),
        None => "unbounded".to_owned(),
    };
    let by_time = if operator.spec.uses_event_time() { BY_WATERMARK } else { BY_CLOCK }.to_owned();
    Some(match &operator.spec {
        _ if graph.key_bound(operator).is_some() => BY_WATERMARK.to_owned(),
        OperatorSpec::WindowAggregate(_) | OperatorSpec::TemporalFilter(_) => by_time,
        OperatorSpec::GroupAggregate(_) | OperatorSpec::Rank(_) if operator.spec.is_timed() => by_time,
        OperatorSpec::GroupAggregate(group)
            if group.keys.is_empty()
                && !graph.has_ttl(operator)
                && group.aggregates.iter().all(|call| has_fixed_size(call, group.retracting)) =>
        {
            "bounded to one row".to_owned()
        }
        OperatorSpec::Rank(rank)
            if rank.keys.is_empty()
                && !graph.has_ttl(operator)
                && rank.to.is_some()
                && rank.input == RowChanges::Inserts =>
        {
            "bounded by the limit".to_owned()
        }
        OperatorSpec::Over(over)
            if !matches!(over.mode, OverMode::Updates { .. })
                && (over.aggregates.is_empty() || matches!(over.frame, Frame::Range { preceding: Some(_) })) =>
        {
            by_time
        }
        OperatorSpec::Pattern(pattern) if pattern.within_ms.is_some() => by_time,
        OperatorSpec::GroupAggregate(_) | OperatorSpec::Rank(_) | OperatorSpec::Over(_) | OperatorSpec::Pattern(_) => {
            of_input(0)
        }
        OperatorSpec::Join(join) => {
            let [left, right] = [0, 1].map(|input| match (join.bounds, graph.version_ttl_ms(operator)) {
                (_, Some(ttl_ms)) if input == 1 => format!("forgotten {} after it was used", text(ttl_ms)),
                (Some(TimeBounds::Version { .. }), _) if input == 1 => of_input(input),
                (Some(TimeBounds::Until { waits_ms, .. }), _) if waits_ms[input].is_none() => of_input(input),
                (Some(_), _) => BY_WATERMARK.to_owned(),
                (None, _) => of_input(input),
            });
            if left == right { left } else { format!("left {left}, right {right}") }
        }
        _ => return None,
    })
}

fn has_fixed_size(call: &AggregateSpec, has_retractions: bool) -> bool {
    use AggregateFunction::{Avg, Count, Max, Min, Sum};
    !call.distinct
        && (matches!(call.function, Count | Sum | Avg) || (matches!(call.function, Min | Max) && !has_retractions))
}
