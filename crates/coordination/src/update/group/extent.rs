//! Finds the operators of a group that an update rebuilds, and the operators and sources from which it fills them.
//!
//! Invariant: a rebuild spreads upstream only within a table. It stops at the stored rows of an unchanged input table, and
//! at those of an upsert source, whatever the rebuilt operators do with them.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::{Edge, JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::OperatorId;
use weir_types::materialized::counted_store;
use weir_types::migration::{OperatorComparison, StateVerdict};

use crate::update::UpdateInput;
use crate::update::operators::{holds_results, is_stateful, needs_history, uid};
use crate::update::sink_table::Sink;

/// A table of the new version.
pub(super) struct GroupTable<'a> {
    pub(super) sink: Sink<'a>,
    pub(super) store: &'a Operator,
    /// The operator that other tables read, which is the store itself if the table has a key.
    pub(super) outlet: &'a Operator,
    /// Whether the old version lacks the table.
    pub(super) is_new: bool,
}

/// Whether an operator whose columns have other names can still send its past results.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RenamedColumns {
    Accepted,
    /// A shadow reads the old operator, and its expressions refer to the new names.
    Rejected,
}

/// The extent of the rebuild of a group.
pub(super) struct RebuildExtent<'a> {
    pub(super) tables: Vec<GroupTable<'a>>,
    /// The operators that need all rows of their inputs. They include stateless ones, but neither sources nor sinks.
    pub(super) rebuilt: BTreeSet<OperatorId>,
    renamed_columns: RenamedColumns,
    graph: &'a JobGraph,
    old_graph: &'a JobGraph,
    /// The edges that carry results to each operator.
    inputs: BTreeMap<OperatorId, Vec<&'a Edge>>,
    /// The index in `tables` of the table that each outlet belongs to.
    outlets: BTreeMap<OperatorId, usize>,
    old_operators: BTreeMap<&'a str, &'a Operator>,
    comparisons: BTreeMap<&'a str, &'a OperatorComparison>,
}

impl<'a> RebuildExtent<'a> {
    pub(super) fn of(input: &UpdateInput<'a>, renamed_columns: RenamedColumns) -> Self {
        let graph = input.graph;
        let old_graph = &input.job.graph;
        let mut inputs = graph.inputs_of_each();
        inputs.values_mut().for_each(|edges| edges.retain(|edge| edge.output == Output::Main));
        let with_uids = old_graph.operators.iter().filter(|operator| operator.uid.is_some());
        let mut extent = Self {
            tables: Vec::new(),
            rebuilt: BTreeSet::new(),
            renamed_columns,
            graph,
            old_graph,
            inputs,
            outlets: BTreeMap::new(),
            old_operators: with_uids.map(|operator| (uid(operator), operator)).collect(),
            comparisons: input.comparison.operators.iter().map(|compared| (compared.uid.as_str(), compared)).collect(),
        };
        extent.tables = Sink::all(graph).filter_map(|sink| extent.table_of(sink)).collect();
        extent.outlets = extent.tables.iter().enumerate().map(|(index, table)| (table.outlet.id, index)).collect();
        let is_lacking = |operator: &&Operator| {
            let reads_new_source =
                extent.feeders(operator).any(|feeder| is_source(feeder) && extent.old(feeder).is_none());
            reads_new_source || (is_stateful(operator) && !extent.has_state(operator))
        };
        extent.rebuilt = graph.operators.iter().filter(is_lacking).map(|operator| operator.id).collect();
        loop {
            let before = extent.rebuilt.len();
            extent.spread_downstream();
            extent.spread_upstream();
            if extent.rebuilt.len() == before {
                return extent;
            }
        }
    }

    fn table_of(&self, sink: Sink<'a>) -> Option<GroupTable<'a>> {
        sink.spec.lineage.id.as_ref()?;
        let mut upstream = std::iter::successors(Some(sink.operator), |operator| self.feeders(operator).next());
        let store = upstream.find(|operator| is_stateful(operator))?;
        let outlet = upstream.next().filter(|_| matches!(store.spec, OperatorSpec::GroupAggregate(_))).unwrap_or(store);
        Some(GroupTable { sink, store, outlet, is_new: self.old(sink.operator).is_none() })
    }

    /// Returns the edges that carry results to an operator.
    pub(super) fn inputs(&self, operator: &Operator) -> &[&'a Edge] {
        self.inputs.get(&operator.id).map_or(&[], Vec::as_slice)
    }

    /// Returns the operators at which these edges start.
    pub(super) fn feeders(&self, operator: &Operator) -> impl Iterator<Item = &'a Operator> {
        self.inputs(operator).iter().filter_map(|edge| self.graph.operator(edge.from))
    }

    /// Returns the rebuilt operators, in the order of the graph.
    pub(super) fn operators(&self) -> impl Iterator<Item = &'a Operator> {
        self.graph.operators.iter().filter(|operator| self.rebuilt.contains(&operator.id))
    }

    /// Returns the table whose rows an operator passes to other tables.
    pub(super) fn table_at(&self, outlet: &Operator) -> Option<&GroupTable<'a>> {
        self.outlets.get(&outlet.id).map(|index| &self.tables[*index])
    }

    /// Returns the comparison of an operator that has a uid.
    pub(super) fn comparison(&self, operator: &Operator) -> Option<&'a OperatorComparison> {
        self.comparisons.get(uid(operator)).copied()
    }

    /// Returns the old operator with the same uid, or the old outlet of the same store.
    pub(super) fn old(&self, operator: &Operator) -> Option<&'a Operator> {
        match self.table_at(operator).filter(|table| table.store.id != operator.id) {
            Some(table) => {
                let store = self.old(table.store)?;
                let outlet = self.old_graph.operator(self.old_graph.inputs(store.id).next()?.from)?;
                counted_store(self.old_graph, outlet).map(|_| outlet)
            }
            None => self.old_operators.get(uid(operator)).copied(),
        }
    }

    /// Returns whether a stateful operator can continue with old state that no other operator needs.
    fn has_state(&self, operator: &Operator) -> bool {
        self.comparison(operator).is_some_and(|compared| {
            let is_free = |from: &String| *from == compared.uid || !self.comparisons.contains_key(from.as_str());
            !matches!(compared.state, StateVerdict::Rebuilt { .. }) && compared.from.as_ref().is_some_and(is_free)
        })
    }

    /// Returns whether the old version has an operator in the same form and with the same state.
    fn is_unchanged(&self, operator: &Operator) -> bool {
        let is_kept = |compared: &OperatorComparison| {
            compared.state == StateVerdict::Kept && compared.from.as_ref() == Some(&compared.uid)
        };
        let has_columns = |old: &Operator| match self.renamed_columns {
            RenamedColumns::Accepted => {
                let mut fields = old.schema.fields().iter().zip(operator.schema.fields());
                old.schema.fields().len() == operator.schema.fields().len()
                    && fields.all(|(old, new)| old.as_ref().clone().with_name(new.name()) == **new)
            }
            RenamedColumns::Rejected => old.schema == operator.schema,
        };
        !self.rebuilt.contains(&operator.id)
            && self.comparison(operator).is_none_or(is_kept)
            && self.old(operator).is_some_and(|old| old.spec == operator.spec && has_columns(old))
    }

    /// Returns whether an operator has the rows of a table or an upsert source. They are a set, without a history.
    fn has_stored_rows(&self, operator: &Operator) -> bool {
        let is_normaliser = matches!(&operator.spec, OperatorSpec::Rank(rank) if rank.newest_first)
            && operator.schema.fields().last().is_some_and(|field| field.name() == DELETED_COLUMN)
            && !self.graph.has_ttl(operator);
        is_normaliser || self.outlets.contains_key(&operator.id)
    }

    fn spread_downstream(&mut self) {
        for operator in self.graph.operators.iter().filter(|operator| !matches!(operator.spec, OperatorSpec::Sink(_))) {
            if self.inputs(operator).iter().any(|edge| self.rebuilt.contains(&edge.from)) {
                self.rebuilt.insert(operator.id);
            }
        }
    }

    /// Also rebuilds each operator that cannot send its past results to a rebuilt consumer.
    fn spread_upstream(&mut self) {
        // The operators whose results are needed in their original order.
        let mut ordered = BTreeSet::new();
        for operator in self.graph.operators.iter().rev() {
            if !self.rebuilt.contains(&operator.id) {
                continue;
            }
            let needs_order = ordered.contains(&operator.id) || needs_history(operator);
            for feeder in self.feeders(operator).filter(|feeder| !is_source(feeder)).collect::<Vec<_>>() {
                let can_seed = if self.has_stored_rows(feeder) {
                    self.table_at(feeder).is_none_or(|table| self.is_unchanged(table.store))
                } else {
                    ordered.extend(needs_order.then_some(feeder.id));
                    !needs_order && holds_results(self.graph, feeder)
                };
                if !can_seed || !self.is_unchanged(feeder) {
                    self.rebuilt.insert(feeder.id);
                }
            }
        }
    }

    /// Returns the operators and sources whose rows reach an operator of `table` without passing another table. Unless they
    /// are rebuilt, their own feeders are left out.
    pub(super) fn origins(&self, table: &GroupTable<'a>) -> Vec<&'a Operator> {
        let mut pending = vec![table.store];
        let mut seen = BTreeSet::new();
        let mut origins = Vec::new();
        while let Some(operator) = pending.pop() {
            let is_other_table = self.table_at(operator).is_some_and(|other| other.store.id != table.store.id);
            if is_other_table || !self.rebuilt.contains(&operator.id) {
                origins.push(operator);
            } else {
                pending.extend(self.feeders(operator).filter(|feeder| seen.insert(feeder.id)));
            }
        }
        origins.sort_by_key(|origin| origin.id);
        origins
    }
}

pub(super) fn is_source(operator: &Operator) -> bool {
    matches!(operator.spec, OperatorSpec::Source(_))
}
