//! Finds the table whose error handling applies to an operator, and the operators that write dead letters.
//!
//! The planner appends those operators and their edges to the finished graph, so that they change no other id.

use std::collections::{BTreeMap, BTreeSet};

use super::{ConnectorSpec, JobGraph, OperatorSpec, Output};
use crate::dead_letters::ErrorMode;
use crate::ids::OperatorId;

/// The table whose options decide about an operator's failed rows.
#[derive(Clone, Copy, Debug)]
pub struct ErrorTable<'a> {
    /// The source or sink of the table.
    pub operator: OperatorId,
    /// The table's name.
    pub name: &'a str,
    /// The table's options.
    pub connector: &'a ConnectorSpec,
}

impl<'a> ErrorTable<'a> {
    fn of(operator: OperatorId, name: &'a str, connector: &'a ConnectorSpec) -> Option<Self> {
        (connector.error_mode() != ErrorMode::Fail).then_some(Self { operator, name, connector })
    }
}

impl JobGraph {
    /// Returns the deciding table of each operator on which a failed row does not fail the job. That of a sink is its
    /// own table. If the rows of another operator derive from several such tables, the first that has dead letters
    /// decides.
    pub fn error_handling_of_each(&self) -> BTreeMap<OperatorId, ErrorTable<'_>> {
        let inputs = self.inputs_of_each();
        let mut all: BTreeMap<OperatorId, ErrorTable<'_>> = BTreeMap::new();
        for operator in &self.operators {
            let table = match &operator.spec {
                OperatorSpec::Source(scan) => ErrorTable::of(operator.id, &scan.table, &scan.connector),
                OperatorSpec::Sink(sink) => ErrorTable::of(operator.id, &sink.table, &sink.connector),
                _ => {
                    let edges = inputs.get(&operator.id).into_iter().flatten();
                    let edges = edges.filter(|edge| edge.output != Output::DeadLetters);
                    let tables = edges.filter_map(|edge| all.get(&edge.from).copied());
                    tables.min_by_key(|table| table.connector.error_mode() != ErrorMode::Log)
                }
            };
            all.extend(table.map(|table| (operator.id, table)));
        }
        all
    }

    /// Returns the operators that convert or write dead letters.
    pub fn dead_letter_operators(&self) -> BTreeSet<OperatorId> {
        let mut found = BTreeSet::new();
        for edge in &self.edges {
            if edge.output == Output::DeadLetters || found.contains(&edge.from) {
                found.insert(edge.to);
            }
        }
        found
    }

    /// Removes the operators that convert or write dead letters.
    pub fn remove_dead_letter_operators(&mut self) {
        let removed = self.dead_letter_operators();
        self.operators.retain(|operator| !removed.contains(&operator.id));
        self.edges.retain(|edge| !removed.contains(&edge.to));
    }
}
