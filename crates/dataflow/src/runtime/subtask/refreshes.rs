//! Decides which operators emit and receive [refreshes](weir_operators::element::RowOp::Refresh).
//!
//! An operator such as `SELECT DISTINCT` restarts its TTL for a row that it does not emit again. Without a refresh, the state
//! that later operators have derived from the row would expire first, and nothing would ever restore it.

use std::collections::{BTreeMap, BTreeSet};

use weir_functions::codec::decode_logical;
use weir_operators::calc::Expr;
use weir_operators::operator::RefreshRole;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, AggregateSpec, FunctionCall, JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::OperatorId;

use super::keyed::input_schema;

/// Returns whether refreshes are of use to an operator, or to one that it can pass them to.
pub(super) fn accepts_refreshes(graph: &JobGraph, operator: &Operator) -> bool {
    let waits = operator.spec.is_timed()
        || matches!(&operator.spec, OperatorSpec::Rank(rank) if rank.at_end)
        || matches!(operator.spec, OperatorSpec::TemporalFilter(_));
    !waits && (graph.has_ttl(operator) || has_expiring_consumer(graph, operator))
}

/// Returns the role of a keyed operator, or `None` if it has nothing to do with refreshes.
pub(super) fn refresh_role(graph: &JobGraph, operator: &Operator) -> Result<Option<RefreshRole>> {
    if !accepts_refreshes(graph, operator) {
        return Ok(None);
    }
    let follows_distinct = |input: usize| {
        let feeds_input = |distinct: &Operator| {
            let consumers = graph.downstream(distinct.id);
            let mut senders = graph.inputs(operator.id).filter(|edge| edge.input == input).map(|edge| edge.from);
            senders.any(|sender| sender == distinct.id || consumers.iter().any(|consumer| consumer.id == sender))
        };
        graph.operators.iter().filter(|other| is_distinct(other) && graph.has_ttl(other)).any(feeds_input)
    };
    let volatile = VolatileColumns::of(graph)?;
    let ttls_ms = graph.input_ttls_ms(operator);
    let consumers = graph.downstream(operator.id);
    // An update would not restore an expired group either, but replace its result with that of a single row.
    let row_consumers = graph.downstream_until(operator.id, |spec| matches!(spec, OperatorSpec::GroupAggregate(_)));
    Ok(Some(RefreshRole {
        outlives_consumer: ttls_ms.map(|ttl_ms| outlives(graph, ttl_ms.unwrap_or(u64::MAX), &row_consumers)),
        has_expiring_consumer: has_expiring_consumer(graph, operator),
        follows_distinct: [0, 1].map(follows_distinct),
        volatile: [0, 1].map(|input| volatile.entering(graph, operator, input).into_iter().collect()),
        // A consumer needs a duplicate if its own copy of the row has expired.
        consumers_ignore_duplicates: !ttls_ms.into_iter().flatten().any(|ttl_ms| outlives(graph, ttl_ms, &consumers))
            && consumers_ignore_duplicates(graph, operator),
    }))
}

/// For each operator, the output columns that can have another value whenever the same input row passes it again.
#[derive(Default)]
struct VolatileColumns(BTreeMap<OperatorId, BTreeSet<usize>>);

impl VolatileColumns {
    fn of(graph: &JobGraph) -> Result<Self> {
        let mut all = Self::default();
        for operator in &graph.operators {
            let flags = all.of_output(graph, operator)?;
            all.0.insert(operator.id, (0..flags.len()).filter(|column| flags[*column]).collect());
        }
        Ok(all)
    }

    fn entering(&self, graph: &JobGraph, operator: &Operator, input: usize) -> BTreeSet<usize> {
        let edges = graph.inputs(operator.id).filter(|edge| edge.input == input && edge.output == Output::Main);
        edges.filter_map(|edge| self.0.get(&edge.from)).flatten().copied().collect()
    }

    /// Returns whether each of the leading output columns is volatile.
    fn of_output(&self, graph: &JobGraph, operator: &Operator) -> Result<Vec<bool>> {
        let input = self.entering(graph, operator, 0);
        let any = |columns: &[usize]| columns.iter().any(|column| input.contains(column));
        let copied = |columns: &[usize]| columns.iter().map(|column| input.contains(column)).collect::<Vec<_>>();
        Ok(match &operator.spec {
            OperatorSpec::Calc(calc) => {
                let schema = input_schema(graph, operator, 0)?;
                let is_volatile = |expr| {
                    let (reads, _) = Expr::decode(expr, schema)?.over_what_it_reads()?;
                    Ok(any(&reads) || decode_logical(expr)?.is_volatile())
                };
                calc.projection.iter().map(is_volatile).collect::<Result<_>>()?
            }
            OperatorSpec::Call(call) => {
                let results = call.calls.iter().map(|call| any(&call.arguments) || !is_deterministic(graph, call));
                [copied(&call.input_columns), results.collect()].concat()
            }
            OperatorSpec::Unnest(unnest) => {
                [copied(&unnest.input_columns), vec![any(&[unnest.column]); unnest.element_columns.len()]].concat()
            }
            OperatorSpec::LookupJoin(lookup) => {
                [copied(&lookup.input_columns), vec![true; lookup.table_columns.len()]].concat()
            }
            OperatorSpec::Join(join) => {
                let width = input_schema(graph, operator, 0)?.fields().len();
                let right = self.entering(graph, operator, 1);
                let is_volatile = |column: &usize| {
                    column.checked_sub(width).map_or(input.contains(column), |own| right.contains(&own))
                };
                join.output.iter().map(is_volatile).collect()
            }
            OperatorSpec::Rank(_) => {
                (0..operator.schema.fields().len()).map(|column| input.contains(&column)).collect()
            }
            _ => Vec::new(),
        })
    }
}

/// Returns whether one of `consumers` forgets rows before `ttl_ms` has passed.
fn outlives(graph: &JobGraph, ttl_ms: u64, consumers: &[&Operator]) -> bool {
    consumers
        .iter()
        .flat_map(|consumer| graph.input_ttls_ms(consumer))
        .flatten()
        .any(|consumer_ms| consumer_ms < ttl_ms)
}

/// Returns whether all rows of an operator reach aggregations that ignore duplicates, through operators that treat all
/// copies of a row alike.
fn consumers_ignore_duplicates(graph: &JobGraph, producer: &Operator) -> bool {
    let ignores_duplicates = |call: &AggregateSpec| {
        matches!(call.function, AggregateFunction::Min | AggregateFunction::Max)
            || (call.distinct && call.function.is_commutative())
    };
    let is_stable = |expr| decode_logical(expr).is_ok_and(|expr| !expr.is_volatile());
    let mut visited = BTreeSet::new();
    let mut pending = vec![producer.id];
    while let Some(id) = pending.pop() {
        for edge in graph.outputs(id).filter(|edge| edge.output == Output::Main) {
            let Some(consumer) = graph.operator(edge.to) else { return false };
            let treats_copies_alike = match &consumer.spec {
                OperatorSpec::GroupAggregate(group) if group.aggregates.iter().all(ignores_duplicates) => continue,
                OperatorSpec::Calc(calc) => calc.predicate.iter().chain(&calc.projection).all(is_stable),
                OperatorSpec::Join(join) => join.bounds.is_none() && join.condition.iter().all(is_stable),
                OperatorSpec::Unnest(unnest) => unnest.condition.iter().all(is_stable),
                OperatorSpec::Call(call) => call.calls.iter().all(|call| is_deterministic(graph, call)),
                _ => false,
            };
            if !treats_copies_alike {
                return false;
            }
            pending.extend(visited.insert(consumer.id).then_some(consumer.id));
        }
    }
    true
}

fn is_deterministic(graph: &JobGraph, call: &FunctionCall) -> bool {
    graph.function(call.function).is_ok_and(|function| function.signature.is_deterministic)
}

fn is_distinct(operator: &Operator) -> bool {
    matches!(&operator.spec, OperatorSpec::GroupAggregate(group) if group.aggregates.is_empty())
}

fn has_expiring_consumer(graph: &JobGraph, producer: &Operator) -> bool {
    graph.downstream(producer.id).into_iter().any(|consumer| graph.has_ttl(consumer))
}
