//! Describes the tables that a script uses or stores, so that the caller can check the rights of their authors.

use std::collections::BTreeMap;

use weir_functions::budget;
use weir_types::graph::ConnectorSpec;

use crate::lower::{EachKind, EachNode, Node, NodeKind, SinkNode};
use crate::relations::Table;

/// A table with its effective options, after `LIKE` and hints.
#[derive(Clone, Debug, PartialEq)]
pub struct TableUse {
    /// The connector and its options.
    pub connector: ConnectorSpec,
    /// For each option that the script did not specify itself, the name of the persistent table or view that did.
    pub option_sources: BTreeMap<String, String>,
}

impl TableUse {
    pub(super) fn of(table: &Table) -> Self {
        // The job graph and its plan have their own copies of the options.
        budget::charge(4 * table.connector.options.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>());
        Self { connector: table.connector.clone(), option_sources: table.option_sources.clone() }
    }

    /// Returns the table that a node reads or writes, if any.
    pub(super) fn of_node(node: &Node) -> Option<Self> {
        match &node.kind {
            NodeKind::Source(table)
            | NodeKind::Sink(SinkNode { table, .. })
            | NodeKind::Correlate(EachNode { what: EachKind::Lookup { table, .. }, .. }) => Some(Self::of(table)),
            _ => None,
        }
    }
}
