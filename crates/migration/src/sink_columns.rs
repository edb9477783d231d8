//! Traces the values in an operator's state to the sink columns that are computed from them.
//!
//! An edited aggregate call or stored column has a new term. Only the sink column shows which old value it replaces.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::graph::{AggregateSpec, JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::{OperatorId, OperatorUid};

use crate::definition::Definition;
use crate::terms::decode;

/// Columns of sinks, each as the uid of its sink and its name.
type SinkColumns = BTreeSet<(OperatorUid, String)>;

/// The sink columns of each call, or of each stored column, in both versions of an operator.
pub(crate) struct ValueUses {
    old: Vec<SinkColumns>,
    new: Vec<SinkColumns>,
}

impl ValueUses {
    /// Traces the aggregate calls.
    pub(crate) fn of_calls(old: &Definition<'_>, new: &Definition<'_>) -> Self {
        let [old, new] = [old, new].map(|definition| {
            let results = sink_columns(definition.graph, definition.operator);
            results.into_iter().skip(definition.first_call()).take(definition.calls.len()).collect()
        });
        Self { old, new }
    }

    /// Traces the columns of an input of `new`, and of the corresponding input of `old`.
    pub(crate) fn of_input(old: &Definition<'_>, new: &Definition<'_>, number: usize) -> Self {
        let [old, new] = [(old, new.old_input(number)), (new, number)].map(|(definition, number)| {
            let results = sink_columns(definition.graph, definition.operator);
            let origins = dependencies(definition.graph, definition.operator);
            let first = if number == 0 { 0 } else { definition.inputs[0].columns.len() };
            let uses = |column: usize| {
                let outputs = origins.iter().zip(&results).filter(|(origins, _)| origins.contains(&(first + column)));
                outputs.flat_map(|(_, columns)| columns.clone()).collect::<SinkColumns>()
            };
            (0..definition.inputs[number].columns.len()).map(uses).collect()
        });
        Self { old, new }
    }

    /// Returns the old values in whose place a sink column uses the new value `index`. `origins` has the old value from
    /// which each new one continues.
    pub(crate) fn replaced(&self, index: usize, origins: &[Option<usize>]) -> Vec<usize> {
        let is_replaced = |old: &usize| {
            self.old[*old].intersection(&self.new[index]).any(|column| !self.continues(*old, column, origins))
        };
        (0..self.old.len()).filter(is_replaced).collect()
    }

    /// Returns a sink column of the new value `index` that has lost all of its old values.
    pub(crate) fn reset_column(&self, index: usize, origins: &[Option<usize>]) -> Option<&str> {
        let is_reset = |column: &&(OperatorUid, String)| {
            let before: Vec<usize> = (0..self.old.len()).filter(|old| self.old[*old].contains(*column)).collect();
            !before.is_empty() && !before.into_iter().any(|old| self.continues(old, column, origins))
        };
        self.new[index].iter().find(is_reset).map(|(_, name)| name.as_str())
    }

    /// Appends the names of the sink columns of the new value `index` to a description.
    pub(crate) fn naming(&self, index: usize, description: String) -> String {
        let names = Vec::from_iter(self.new[index].iter().map(|(_, name)| name.as_str()).collect::<BTreeSet<_>>());
        match names.as_slice() {
            [] => description,
            [name] => format!("{description} (column {name})"),
            names => format!("{description} (columns {})", names.join(", ")),
        }
    }

    fn continues(&self, old: usize, column: &(OperatorUid, String), origins: &[Option<usize>]) -> bool {
        origins.iter().zip(&self.new).any(|(origin, columns)| *origin == Some(old) && columns.contains(column))
    }
}

/// Returns the sink columns that are computed from each result column of an operator.
fn sink_columns(graph: &JobGraph, start: &Operator) -> Vec<SinkColumns> {
    let width = start.schema.fields().len();
    let mut found = vec![SinkColumns::new(); width];
    // For each column of an operator's results, the columns of `start` from which it is computed.
    let mut traced: BTreeMap<OperatorId, Vec<BTreeSet<usize>>> =
        BTreeMap::from([(start.id, (0..width).map(|column| BTreeSet::from([column])).collect())]);
    for operator in &graph.operators {
        let left_width = graph.input_schema(operator.id, 0).map_or(0, |schema| schema.fields().len());
        let mut inputs: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for edge in graph.inputs(operator.id).filter(|edge| edge.output == Output::Main) {
            for (column, origins) in traced.get(&edge.from).into_iter().flatten().enumerate() {
                inputs.entry(edge.input * left_width + column).or_default().extend(origins);
            }
        }
        if inputs.is_empty() {
            continue;
        }
        if let (OperatorSpec::Sink(_), Some(uid)) = (&operator.spec, &operator.uid) {
            for (column, field) in operator.schema.fields().iter().enumerate() {
                for origin in inputs.get(&column).into_iter().flatten() {
                    found[*origin].insert((uid.clone(), field.name().clone()));
                }
            }
        }
        let origins = |columns: Vec<usize>| {
            columns.iter().filter_map(|column| inputs.get(column)).flatten().copied().collect::<BTreeSet<_>>()
        };
        traced.insert(operator.id, dependencies(graph, operator).into_iter().map(origins).collect());
    }
    found
}

/// Returns the input columns from which each of the leading result columns of an operator is computed. The columns of a
/// second input follow those of the first.
fn dependencies(graph: &JobGraph, operator: &Operator) -> Vec<Vec<usize>> {
    let Some(input) = graph.input_schema(operator.id, 0) else { return Vec::new() };
    let copied = |columns: &[usize]| columns.iter().map(|column| vec![*column]).collect::<Vec<_>>();
    let arguments =
        |calls: &[AggregateSpec]| calls.iter().map(|call| Vec::from_iter(call.argument)).collect::<Vec<_>>();
    let all = || copied(&Vec::from_iter(0..input.fields().len()));
    match &operator.spec {
        OperatorSpec::Calc(spec) => {
            let read = |expr| {
                let Ok(expr) = decode(expr, input) else { return Vec::new() };
                expr.column_refs()
                    .into_iter()
                    .filter_map(|column| column.name.strip_prefix('#')?.parse().ok())
                    .collect()
            };
            spec.projection.iter().map(read).collect()
        }
        OperatorSpec::Call(spec) => {
            let results = spec.calls.iter().map(|call| call.arguments.clone());
            copied(&spec.input_columns).into_iter().chain(results).collect()
        }
        OperatorSpec::LookupJoin(spec) => copied(&spec.input_columns),
        OperatorSpec::Unnest(spec) => {
            [copied(&spec.input_columns), vec![vec![spec.column]; spec.element_columns.len()]].concat()
        }
        OperatorSpec::LocalAggregate(spec) => {
            let slices = vec![Vec::new(); usize::from(spec.slices.is_some())];
            [copied(&spec.keys), slices, arguments(&spec.aggregates)].concat()
        }
        OperatorSpec::GroupAggregate(spec) => [copied(&spec.keys), arguments(&spec.aggregates)].concat(),
        OperatorSpec::WindowAggregate(spec) => [copied(&spec.keys), arguments(&spec.aggregates)].concat(),
        OperatorSpec::Over(spec) => [all(), arguments(&spec.aggregates)].concat(),
        OperatorSpec::Rank(_) | OperatorSpec::TemporalFilter(_) | OperatorSpec::Conversion(_) => all(),
        OperatorSpec::Join(spec) => copied(&spec.output),
        OperatorSpec::Source(_) | OperatorSpec::Pattern(_) | OperatorSpec::Sink(_) => Vec::new(),
    }
}
