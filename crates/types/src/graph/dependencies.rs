//! The ways in which the operators of a graph depend on each other and on time.

use std::collections::BTreeSet;

use super::{JobGraph, Operator, OperatorSpec, Output, OverMode};
use crate::ids::OperatorId;

impl OperatorSpec {
    /// Returns whether the progress of time makes the operator emit or drop rows.
    pub fn is_timed(&self) -> bool {
        match self {
            Self::WindowAggregate(_) | Self::Pattern(_) => true,
            Self::GroupAggregate(group) => group.window_end.is_some(),
            Self::Rank(rank) => rank.window_end.is_some(),
            Self::Over(over) => !matches!(over.mode, OverMode::Updates { .. }),
            Self::Join(join) => join.bounds.is_some(),
            _ => false,
        }
    }
}

impl JobGraph {
    /// Returns the operators that receive the results of `start`, directly or indirectly, in the order of the graph.
    pub fn downstream(&self, start: OperatorId) -> Vec<&Operator> {
        self.downstream_until(start, |_| false)
    }

    /// Like [`JobGraph::downstream`], but each path ends before the first operator for which `is_end` returns true.
    pub fn downstream_until(&self, start: OperatorId, is_end: fn(&OperatorSpec) -> bool) -> Vec<&Operator> {
        self.reachable(start, |id| {
            let consumers = self.outputs(id).filter(|edge| edge.output != Output::DeadLetters).map(|edge| edge.to);
            consumers.filter(|to| !self.operator(*to).is_some_and(|consumer| is_end(&consumer.spec))).collect()
        })
    }

    /// Returns `end` and the operators whose rows can reach it, in the order of the graph.
    pub fn ending_in(&self, end: OperatorId) -> Vec<&Operator> {
        let mut operators = self.reachable(end, |id| self.inputs(id).map(|edge| edge.from).collect());
        operators.extend(self.operator(end));
        operators
    }

    fn reachable(&self, start: OperatorId, neighbors: impl Fn(OperatorId) -> Vec<OperatorId>) -> Vec<&Operator> {
        let mut reached = BTreeSet::new();
        let mut pending = vec![start];
        while let Some(id) = pending.pop() {
            pending.extend(neighbors(id).into_iter().filter(|neighbor| reached.insert(*neighbor)));
        }
        let positions: BTreeSet<usize> = reached.into_iter().filter_map(|id| self.position(id)).collect();
        positions.into_iter().map(|position| &self.operators[position]).collect()
    }

    /// Returns whether the operator forgets state whose results stay valid, by a TTL or a [key bound](super::KeyBound).
    pub fn has_ttl(&self, operator: &Operator) -> bool {
        self.input_ttls_ms(operator) != [None; 2] || self.key_bound(operator).is_some()
    }

    /// Returns the TTL that applies to the state of each of the operator's inputs.
    pub fn input_ttls_ms(&self, operator: &Operator) -> [Option<u64>; 2] {
        let uid = operator.uid.as_deref().unwrap_or_default();
        match &operator.spec {
            OperatorSpec::Over(_) => [self.options.state_ttl_ms(uid), None],
            spec if spec.is_timed() => [None; 2],
            OperatorSpec::Join(_) => self.options.join_ttls_ms(uid),
            OperatorSpec::GroupAggregate(_) | OperatorSpec::Rank(_) => [self.options.state_ttl_ms(uid), None],
            _ => [None; 2],
        }
    }
}
