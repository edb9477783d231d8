//! Compares two versions of a group of materialized tables, most of whose operators are usually identical.
//!
//! Only the edited tables, their dependants and the inputs of these are evaluated symbolically. A new table starts empty,
//! even if another table has the state that it needs.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::event_time::idle_timeout_ms;
use weir_types::graph::{Edge, JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::ids::{OperatorId, OperatorUid};
use weir_types::migration::{OperatorComparison, PlanComparison, StateMigration, StateVerdict};

use crate::stateless::changed_function;
use crate::tables::without_secrets;

/// Compares two groups. `in_full` compares parts of their graphs symbolically.
pub(crate) fn compare(
    old: &JobGraph,
    new: &JobGraph,
    in_full: impl FnOnce(&JobGraph, &JobGraph) -> Result<PlanComparison>,
) -> Result<PlanComparison> {
    let comparable = [old, new].map(comparable);
    let [old_version, new_version] = comparable.each_ref().map(Version::of);
    let mut pairs = Pairs { old: &old_version, new: &new_version, verdicts: BTreeMap::new() };
    let mut identical = BTreeSet::new();
    let mut edited_tables = BTreeSet::new();
    for operator in &new_version.graph.operators {
        let Some((uid, before)) = operator.uid.as_ref().and_then(|uid| old_version.by_uid.get_key_value(uid)) else {
            continue;
        };
        if pairs.are_identical(before, operator) {
            identical.insert(*uid);
        } else if is_table(operator) {
            edited_tables.insert(*uid);
        }
    }
    let edits = in_full(&old_version.part(old, &edited_tables), &new_version.part(new, &edited_tables))?;
    let mut edits: BTreeMap<_, _> =
        edits.operators.into_iter().map(|compared| (compared.uid.clone(), compared)).collect();
    let compare = |operator: &Operator| {
        let uid = operator.uid.as_ref()?;
        let is_identical = identical.contains(uid);
        let edit = edits.remove(uid).filter(|_| !is_identical);
        Some(edit.unwrap_or_else(|| without_edit(operator, uid, is_identical, old_version.by_uid.contains_key(uid))))
    };
    Ok(PlanComparison { operators: new.operators.iter().filter_map(compare).collect() })
}

/// Returns a graph without the options that do not affect results. A halted source differs from its new copy.
fn comparable(graph: &JobGraph) -> JobGraph {
    let mut plan = without_secrets(graph);
    for (operator, original) in plan.operators.iter_mut().zip(&graph.operators) {
        if let (OperatorSpec::Source(source), OperatorSpec::Source(original)) = (&mut operator.spec, &original.spec) {
            source.connector.set_halted(original.connector.is_halted());
        }
    }
    plan
}

fn is_table(operator: &Operator) -> bool {
    matches!(&operator.spec, OperatorSpec::Sink(sink) if sink.connector.kind.descriptor().is_materialized)
}

/// Describes an operator that is identical to the old one with its uid, or that no edited table depends on.
fn without_edit(operator: &Operator, uid: &OperatorUid, is_identical: bool, has_old_uid: bool) -> OperatorComparison {
    let is_sink = matches!(operator.spec, OperatorSpec::Sink(_));
    let is_connector = is_sink || matches!(operator.spec, OperatorSpec::Source(_));
    let from = (is_identical || (is_connector && has_old_uid)).then(|| uid.clone());
    let reason = format!("{} is new", operator.name);
    OperatorComparison {
        uid: uid.clone(),
        name: operator.name.clone(),
        state: if from.is_some() || is_sink {
            StateVerdict::Kept
        } else {
            StateVerdict::Rebuilt { reason: reason.clone() }
        },
        changed_results: (!is_identical).then_some(reason),
        has_same_keys: is_identical
            && matches!(&operator.spec, OperatorSpec::Sink(sink) if !sink.primary_key.is_empty()),
        migration: (!is_connector).then(|| StateMigration { from: from.clone(), tables: Vec::new() }),
        from,
        replaced_columns: Vec::new(),
        intact_input: None,
    }
}

/// A graph with its indexes.
struct Version<'a> {
    graph: &'a JobGraph,
    inputs: BTreeMap<OperatorId, Vec<&'a Edge>>,
    by_uid: BTreeMap<&'a OperatorUid, &'a Operator>,
}

impl<'a> Version<'a> {
    fn of(graph: &'a JobGraph) -> Self {
        let by_uid = graph.operators.iter().filter_map(|operator| Some((operator.uid.as_ref()?, operator))).collect();
        Self { graph, inputs: graph.inputs_of_each(), by_uid }
    }

    fn inputs(&self, id: OperatorId) -> &[&'a Edge] {
        self.inputs.get(&id).map_or(&[], Vec::as_slice)
    }

    /// Returns the part of `whole`, which is this graph with its secrets, on which these sinks depend.
    fn part(&self, whole: &JobGraph, sinks: &BTreeSet<&OperatorUid>) -> JobGraph {
        let mut needed: BTreeSet<OperatorId> = sinks.iter().filter_map(|uid| Some(self.by_uid.get(uid)?.id)).collect();
        for operator in self.graph.operators.iter().rev() {
            if needed.contains(&operator.id) {
                needed.extend(self.inputs(operator.id).iter().map(|edge| edge.from));
            }
        }
        JobGraph {
            name: whole.name.clone(),
            options: whole.options.clone(),
            operators: whole.operators.iter().filter(|operator| needed.contains(&operator.id)).cloned().collect(),
            edges: whole.edges.iter().filter(|edge| needed.contains(&edge.to)).cloned().collect(),
            expression_version: whole.expression_version.clone(),
        }
    }
}

/// The pairs of an old and a new operator that have been compared.
struct Pairs<'a> {
    old: &'a Version<'a>,
    new: &'a Version<'a>,
    verdicts: BTreeMap<(OperatorId, OperatorId), bool>,
}

impl Pairs<'_> {
    /// Returns whether two operators, and all operators upstream of them, are the same. The operators with uids are compared
    /// in the order of the graph, so the recursion passes only stateless ones.
    fn are_identical(&mut self, old: &Operator, new: &Operator) -> bool {
        if let Some(verdict) = self.verdicts.get(&(old.id, new.id)) {
            return *verdict;
        }
        let Self { old: old_version, new: new_version, .. } = *self;
        let old_inputs = old_version.inputs(old.id);
        let new_inputs = new_version.inputs(new.id);
        let verdict = self.have_same_definition(old, new)
            && old_inputs.len() == new_inputs.len()
            && old_inputs.iter().zip(new_inputs).all(|(old, new)| {
                let feeders = old_version.graph.operator(old.from).zip(new_version.graph.operator(new.from));
                (old.input, old.output) == (new.input, new.output)
                    && feeders.is_some_and(|(old, new)| self.are_identical(old, new))
            });
        self.verdicts.insert((old.id, new.id), verdict);
        verdict
    }

    fn have_same_definition(&self, old: &Operator, new: &Operator) -> bool {
        let [old_graph, new_graph] = [self.old.graph, self.new.graph];
        let has_same_spec = match (&old.spec, &new.spec) {
            (OperatorSpec::Sink(before), OperatorSpec::Sink(after)) => {
                *before == SinkSpec { table: before.table.clone(), lineage: before.lineage.clone(), ..after.clone() }
            }
            (OperatorSpec::Source(before), OperatorSpec::Source(after)) => {
                before == after
                    && idle_timeout_ms(old_graph, old.id) == idle_timeout_ms(new_graph, new.id)
                    && old_graph.options.event_time.has_partition_lateness
                        == new_graph.options.event_time.has_partition_lateness
            }
            (before, after) => before == after,
        };
        has_same_spec
            && old.uid == new.uid
            && old.schema == new.schema
            && old_graph.input_ttls_ms(old) == new_graph.input_ttls_ms(new)
            && new.spec.user_functions().into_iter().all(|id| changed_function(old_graph, new_graph, id).is_none())
    }
}

#[cfg(test)]
mod tests;
