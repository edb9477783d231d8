//! Finds the columns in which a retraction may differ from the row that it retracts.
//!
//! `UUID()` and `CURRENT_TIMESTAMP` are computed again for the retraction, and the offset or timestamp of a change event is that of the
//! newer event. An operator that looks the retracted row up by its whole content would not find it, and would keep it for ever.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::prelude::Expr;
use weir_types::connector::KEY_FIELDS;
use weir_types::graph::{AggregateFunction, AggregateSpec, Output};
use weir_types::partition;

use super::{Produced, keys, name, produced_by};
use crate::lower::node::{EachKind, Input, Node, NodeKind};
use crate::relations::{Origin, Table, columns_of};

/// The last parts of metadata keys whose values are the same in all change events of a row.
const STABLE_METADATA: [&str; 6] = ["topic", "partition", "key", "database", "schema", "table"];

/// The stable columns of the same row that a volatile value is computed from; `None` if the row no longer has all of them.
#[derive(Clone, Debug)]
pub(super) struct Operands(pub(super) Option<BTreeSet<usize>>);

impl Operands {
    fn none() -> Self {
        Self(Some(BTreeSet::new()))
    }

    /// Maps the operands to a node's output columns through `position`.
    fn moved(&self, position: impl Fn(usize) -> Option<usize>) -> Self {
        Self(self.0.as_ref().and_then(|columns| columns.iter().map(|column| position(*column)).collect()))
    }
}

/// The volatile output columns of every node. A node that emits only inserts has none.
pub(super) struct VolatileColumns(Vec<BTreeMap<usize, Operands>>);

/// Adds those `candidates` to the `stored` nodes whose volatile values would otherwise mislead a later operator.
///
/// Sinks do not count. A table that is keyed by `CURRENT_DATE`, for example, is meant to keep the rows of earlier days.
pub(crate) fn necessary_stores(
    nodes: &[Node],
    mut stored: BTreeSet<usize>,
    candidates: &BTreeSet<usize>,
) -> BTreeSet<usize> {
    if candidates.is_empty() {
        return stored;
    }
    let produced = produced_by(nodes, keys::distinct);
    let count_hazards = |stored: &BTreeSet<usize>| {
        let volatile = VolatileColumns::with_stores(nodes, &produced, stored);
        let operators = (0..nodes.len()).filter(|index| !matches!(nodes[*index].kind, NodeKind::Sink(_)));
        operators.map(|index| volatile.warnings_of(nodes, index, &produced).len()).sum::<usize>()
    };
    // Several candidates can feed one hazard, so each is judged while all others are stored.
    stored.extend(candidates);
    let unavoidable = count_hazards(&stored);
    for candidate in candidates {
        stored.remove(candidate);
        if count_hazards(&stored) > unavoidable {
            stored.insert(*candidate);
        }
    }
    stored
}

impl VolatileColumns {
    pub(super) fn of(nodes: &[Node], produced: &[Produced]) -> Self {
        Self::with_stores(nodes, produced, &BTreeSet::new())
    }

    /// Like [`VolatileColumns::of`], as if the nodes in `stored` retracted rows from state.
    fn with_stores(nodes: &[Node], produced: &[Produced], stored: &BTreeSet<usize>) -> Self {
        let mut all = Self(Vec::with_capacity(nodes.len()));
        for (index, (node, produced)) in nodes.iter().zip(produced).enumerate() {
            let width = if produced.is_inserts() || stored.contains(&index) { 0 } else { node.columns.len() };
            let columns = (0..width).filter_map(|column| Some((column, all.leaving(nodes, node, column)?))).collect();
            all.0.push(columns);
        }
        all
    }

    /// Returns the volatile columns of a node's input, in ascending order.
    pub(super) fn entering(&self, inputs: &[Input], number: usize) -> Vec<usize> {
        let columns = sources(inputs, number).flat_map(|from| self.0[from].keys());
        columns.copied().collect::<BTreeSet<usize>>().into_iter().collect()
    }

    /// Returns the upsert key of a node, unless it contains a volatile column.
    pub(super) fn stable_key<'p>(&self, node: usize, produced: &'p [Produced]) -> Option<&'p [usize]> {
        let key = produced[node].upsert_key.as_deref();
        key.filter(|key| key.iter().all(|column| !self.0[node].contains_key(column)))
    }

    /// Returns a volatile column in which two distinct rows may differ although all their stable columns are equal.
    pub(super) fn ambiguous_column(&self, node: usize, produced: &[Produced]) -> Option<usize> {
        if self.stable_key(node, produced).is_some() {
            return None;
        }
        self.0[node].iter().find(|(_, operands)| operands.0.is_none()).map(|(column, _)| *column)
    }

    /// Returns the operands of an expression over a node's columns, or `None` if it is not volatile.
    pub(super) fn operands(&self, expr: &Expr, node: usize) -> Option<Operands> {
        operands_of(expr, &|column| self.0[node].get(&column).cloned())
    }

    /// Returns the operands of an input column, or `None` if it is not volatile.
    fn of_input(&self, inputs: &[Input], number: usize, column: usize) -> Option<Operands> {
        sources(inputs, number).filter_map(|from| self.0[from].get(&column).cloned()).reduce(both)
    }

    /// Returns the operands of an output column, or `None` if it is not volatile.
    fn leaving(&self, nodes: &[Node], node: &Node, column: usize) -> Option<Operands> {
        let position = |list: &[usize], wanted: usize| list.iter().position(|found| *found == wanted);
        match &node.kind {
            NodeKind::Source(table) => operands_in_table(table, column),
            NodeKind::Calc { exprs, .. } => {
                let operands = operands_of(&exprs[column], &|read| self.of_input(&node.inputs, 0, read))?;
                let input = &nodes[node.inputs.first()?.from].columns;
                Some(operands.moved(|read| exprs.iter().position(|expr| keys::distinct(expr, input) == Some(read))))
            }
            NodeKind::Correlate(each) => match (each.input_columns.get(column), &each.what) {
                (Some(read), _)
                | (None, EachKind::Unnest { array: read, .. } | EachKind::Windows { time: read, .. }) => {
                    Some(self.of_input(&node.inputs, 0, *read)?.moved(|read| position(&each.input_columns, read)))
                }
                (None, EachKind::Lookup { .. }) => Some(Operands::none()),
            },
            NodeKind::Call(spec) => match column.checked_sub(spec.input_columns.len()) {
                None => {
                    let operands = self.of_input(&node.inputs, 0, spec.input_columns[column])?;
                    Some(operands.moved(|read| position(&spec.input_columns, read)))
                }
                Some(_) if spec.skips_retractions => Some(Operands::none()),
                Some(call) => {
                    let mut read = spec.calls[call].arguments.iter().chain(&spec.calls[call].guard);
                    read.any(|read| self.of_input(&node.inputs, 0, *read).is_some()).then_some(Operands(None))
                }
            },
            // A join emits a retraction with the values that it arrived with.
            NodeKind::Join(join) => {
                let width = join.meanings[0].len();
                let (number, first) = if join.output[column] < width { (0, 0) } else { (1, width) };
                if number == 1 && join.has_versions() {
                    return None;
                }
                let operands = self.of_input(&node.inputs, number, join.output[column] - first)?;
                Some(operands.moved(|read| position(&join.output, first + read)))
            }
            NodeKind::TemporalFilter { .. } => self.of_input(&node.inputs, 0, column),
            // The user's rows say what is retracted.
            NodeKind::Conversion(_) => None,
            // These retract the rows that they have in state.
            NodeKind::Window(_)
            | NodeKind::Group(_)
            | NodeKind::Rank(_)
            | NodeKind::Over(_)
            | NodeKind::Pattern(_)
            | NodeKind::Sink(_) => None,
        }
    }

    /// Returns warnings for each place where a retraction may miss its row or fail to undo that row's effect.
    pub(super) fn warnings(&self, nodes: &[Node], produced: &[Produced]) -> Vec<String> {
        (0..nodes.len()).flat_map(|index| self.warnings_of(nodes, index, produced)).collect()
    }

    fn warnings_of(&self, nodes: &[Node], index: usize, produced: &[Produced]) -> Vec<String> {
        let node = &nodes[index];
        let mut warnings = Vec::from_iter(moving_rows_warning(node, produced));
        for input in node.inputs.iter().filter(|input| input.output == Output::Main) {
            if let NodeKind::Calc { predicate: Some(predicate), .. } = &node.kind
                && !produced[input.from].is_inserts()
                && self.operands(predicate, input.from).is_some()
            {
                warnings.push(VOLATILE_FILTER.to_owned());
            }
            for (column, role, result) in self.hazards(node, input, produced) {
                warnings.push(format!(
                    "column {} is {role} {}, but is non-deterministic: its value differs when its row is \
                     updated or deleted; {result}",
                    nodes[input.from].columns[column].name,
                    name(nodes, index)
                ));
            }
        }
        warnings
    }

    /// Returns the volatile input columns that a node cannot handle, each with its role and the consequence.
    fn hazards(&self, node: &Node, input: &Input, produced: &[Produced]) -> Vec<(usize, &'static str, &'static str)> {
        let volatile = &self.0[input.from];
        let keys = match &node.kind {
            NodeKind::Sink(sink) if sink.is_keyed() => sink.key_columns(),
            kind => kind.keys(input.number).unwrap_or_default().to_vec(),
        };
        let keys = keys.into_iter().filter(|key| volatile.contains_key(key));
        let mut hazards: Vec<_> = keys.map(|key| (key, "a key of", "old rows are not retracted")).collect();
        let matches_rows = match &node.kind {
            NodeKind::Group(group) => {
                let read: BTreeSet<usize> = group.calls.iter().flat_map(values_read).collect();
                let read = read.into_iter().filter(|column| volatile.contains_key(column));
                hazards.extend(read.map(|column| (column, "aggregated by", "old values stay in the result")));
                false
            }
            NodeKind::Sink(sink) if !sink.is_keyed() && sink.table.connector.has_change_format() => {
                let result = "readers cannot match deletes with their rows unless the table has a PRIMARY KEY";
                hazards.extend(volatile.keys().map(|column| (*column, "written to", result)));
                false
            }
            NodeKind::Sink(sink) => sink.is_client(),
            NodeKind::Join(join) => !join.has_versions(),
            kind => matches!(kind, NodeKind::Rank(_) | NodeKind::Over(_)),
        };
        if matches_rows && let Some(column) = self.ambiguous_column(input.from, produced) {
            let result = "the wrong row may be retracted unless the columns that it is computed from are selected too";
            hazards.push((column, "needed to identify rows in", result));
        }
        hazards
    }
}

const VOLATILE_FILTER: &str = "a filter on an updating input reads the clock or another non-deterministic value; a row that has passed \
     the filter is not retracted if its retraction does not pass";

/// Returns a warning if the changes of one row can be in several partitions of a changelog table.
fn moving_rows_warning(node: &Node, produced: &[Produced]) -> Option<String> {
    let is_updating = || node.inputs.iter().any(|input| !produced[input.from].is_inserts());
    let table = match &node.kind {
        NodeKind::Source(table) if table.connector.has_change_format() => table,
        NodeKind::Sink(sink) if sink.is_keyed() && is_updating() => &sink.table,
        _ => return None,
    };
    let is_partition =
        |origin: &Origin| matches!(origin, Origin::Metadata { key, .. } if partition::parse_key(key).is_some());
    // The scan of an upsert table has no primary key of its own, but an option that names the key's columns.
    let upsert_key = table.connector.text(KEY_FIELDS).unwrap_or_default();
    let is_key = |column: usize| {
        table.primary_key.contains(&column) || upsert_key.split(';').any(|name| name == table.columns[column].name)
    };
    let column = (0..table.origins.len()).find(|column| is_partition(&table.origins[*column]) && !is_key(*column))?;
    Some(format!(
        "table {} is a changelog, and its partition column {} is not part of its PRIMARY KEY; if the changes of \
         one row are in several partitions, they are read out of order or retract the wrong row. If a row never \
         moves, add the column to the key",
        table.name, table.columns[column].name
    ))
}

/// Returns the nodes whose main output feeds input `number`.
fn sources(inputs: &[Input], number: usize) -> impl Iterator<Item = usize> {
    inputs.iter().filter(move |input| input.number == number && input.output == Output::Main).map(|input| input.from)
}

/// Returns the columns whose values determine the result of a call. `COUNT(x)` only tests for null.
fn values_read(call: &AggregateSpec) -> impl Iterator<Item = usize> {
    let is_plain_count = call.function == AggregateFunction::Count && !call.distinct;
    let argument = if is_plain_count { None } else { call.argument };
    argument.into_iter().chain(call.filter)
}

fn both(one: Operands, other: Operands) -> Operands {
    Operands(one.0.zip(other.0).map(|(one, other)| &one | &other))
}

fn operands_in_table(table: &Table, column: usize) -> Option<Operands> {
    match &table.origins[column] {
        Origin::Physical => None,
        Origin::Computed(expr) => operands_of(expr, &|read| operands_in_table(table, read)),
        Origin::Metadata { key, .. } => {
            let last = key.rsplit('.').next().unwrap_or_default();
            (partition::parse_key(key).is_none() && !STABLE_METADATA.contains(&last)).then(Operands::none)
        }
    }
}

/// Returns the stable columns that `expr` is computed from, or `None` if `expr` is not volatile. `of_column` returns
/// the same for an input column.
fn operands_of(expr: &Expr, of_column: &dyn Fn(usize) -> Option<Operands>) -> Option<Operands> {
    let mut is_volatile = expr.is_volatile();
    let mut read = Vec::new();
    columns_of(expr, &mut |column| {
        let operands = of_column(column);
        is_volatile |= operands.is_some();
        read.push(operands.unwrap_or_else(|| Operands(Some(BTreeSet::from([column])))));
    });
    is_volatile.then(|| read.into_iter().fold(Operands::none(), both))
}
