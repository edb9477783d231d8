//! Decides which operators emit and receive [refreshes](crate::element::RowOp::Refresh).
//!
//! An operator such as `SELECT DISTINCT` restarts its TTL for a row that it does not emit again. Without a refresh, the state
//! that later operators have derived from the row would expire first, and nothing would ever restore it.

use weir_types::graph::{JobGraph, Operator, OperatorSpec};

use crate::operator::RefreshRole;

/// Returns whether refreshes are of use to an operator, or to one that it can pass them to.
pub(super) fn accepts_refreshes(graph: &JobGraph, operator: &Operator) -> bool {
    let waits = operator.spec.is_timed() || matches!(&operator.spec, OperatorSpec::Rank(rank) if rank.at_end);
    !waits && (graph.has_ttl(operator) || has_expiring_consumer(graph, operator))
}

/// Returns the role of a keyed operator, or `None` if it has nothing to do with refreshes.
pub(super) fn refresh_role(graph: &JobGraph, operator: &Operator) -> Option<RefreshRole> {
    let follows_distinct = |input: usize| {
        let feeds_input = |distinct: &Operator| {
            let consumers = graph.downstream(distinct.id);
            let mut senders = graph.inputs(operator.id).filter(|edge| edge.input == input).map(|edge| edge.from);
            senders.any(|sender| sender == distinct.id || consumers.iter().any(|consumer| consumer.id == sender))
        };
        graph.operators.iter().filter(|other| is_distinct(other) && graph.has_ttl(other)).any(feeds_input)
    };
    accepts_refreshes(graph, operator).then(|| RefreshRole {
        has_expiring_consumer: has_expiring_consumer(graph, operator),
        follows_distinct: [0, 1].map(follows_distinct),
    })
}

fn is_distinct(operator: &Operator) -> bool {
    matches!(&operator.spec, OperatorSpec::GroupAggregate(group) if group.aggregates.is_empty())
}

fn has_expiring_consumer(graph: &JobGraph, producer: &Operator) -> bool {
    graph.downstream(producer.id).into_iter().any(|consumer| graph.has_ttl(consumer))
}
