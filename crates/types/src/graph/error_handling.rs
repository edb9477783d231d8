//! Finds the table whose error handling applies to an operator, and the operators that write dead letters.
//!
//! The planner appends those operators and their edges to the finished graph, so that they change no other id.

use std::collections::{BTreeMap, BTreeSet};

use super::{JobGraph, OperatorSpec, Output, SourceSpec};
use crate::dead_letters::ErrorMode;
use crate::ids::OperatorId;

impl JobGraph {
    /// Returns the scan whose options decide about an operator's failed rows, for each operator on which they do not
    /// fail the job. If the rows derive from several such scans, the first input decides.
    pub fn error_handling_of_each(&self) -> BTreeMap<OperatorId, (OperatorId, &SourceSpec)> {
        let inputs = self.inputs_of_each();
        let mut all = BTreeMap::new();
        for operator in &self.operators {
            let scan = match &operator.spec {
                OperatorSpec::Source(scan) if scan.connector.error_mode() != ErrorMode::Fail => {
                    Some((operator.id, scan))
                }
                _ => {
                    let edges = inputs.get(&operator.id).into_iter().flatten();
                    let mut edges = edges.filter(|edge| edge.output != Output::DeadLetters);
                    edges.find_map(|edge| all.get(&edge.from).copied())
                }
            };
            all.extend(scan.map(|scan| (operator.id, scan)));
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
