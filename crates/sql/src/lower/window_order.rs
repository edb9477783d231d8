//! Keeps the results of different windows in order where a later result depends on that order. For example, a sink whose
//! primary key lacks the window must end with the row of the latest window.
//!
//! A window aggregation is partitioned without its window, so it emits the windows of a key in order. A window join, a
//! window Top-N and an aggregation of window groups have the window among their keys, so several subtasks would emit the
//! windows of one key independently. Such an operator runs in one subtask if a consumer merges its windows.

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::DataType;
use datafusion::logical_expr::{BinaryExpr, ExprSchemable, Operator};
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::graph::{Output, OverMode, TimeBounds};
use weir_types::ids::OperatorUid;

use super::node::{Input, Node, NodeKind};
use crate::relations::{Column, Role, column_index, numbered_schema};

/// Makes window joins wait for the end of their windows where the order matters, and returns the operators that must run
/// in one subtask. The windows of the `cumulative` operators are not identified by their start.
pub(super) fn preserve(nodes: &mut [Node], cumulative: &BTreeSet<OperatorUid>) -> BTreeSet<OperatorUid> {
    let mut search = MergeSearch { nodes, known: BTreeMap::new(), serial: BTreeSet::new() };
    for (index, node) in nodes.iter().enumerate() {
        let is_cumulative = node.uid.as_ref().is_some_and(|uid| cumulative.contains(uid));
        if window_columns(nodes, node, is_cumulative).is_some_and(|window| search.is_merged(index, window)) {
            search.serial.insert(index);
        }
    }
    let serial = search.serial;
    for &index in &serial {
        if let NodeKind::Join(join) = &mut nodes[index].kind {
            join.matches_at_window_end = matches!(join.bounds, Some(TimeBounds::Window { .. }));
        }
    }
    serial.into_iter().filter_map(|index| nodes[index].uid.clone()).collect()
}

/// Returns the output columns of which each identifies the window, if the node has a window among its keys and emits
/// each window once.
fn window_columns(nodes: &[Node], node: &Node, is_cumulative: bool) -> Option<Vec<usize>> {
    let among = |columns: &[Column]| {
        let identifies_window = |column: &usize| match columns[*column].role {
            Role::WindowEnd | Role::WindowTime => true,
            Role::WindowStart => !is_cumulative,
            _ => false,
        };
        (0..columns.len()).filter(identifies_window).collect::<Vec<_>>()
    };
    // The columns of a rank, and those that a join pads with nulls, have their roles only in the input.
    let input = |number| Some(nodes[node.inputs.iter().find(|input| input.number == number)?.from].columns.as_slice());
    match &node.kind {
        NodeKind::Group(group) if group.window_end.is_some() && !group.emits_early => Some(among(&node.columns)),
        NodeKind::Rank(rank) if rank.window_end.is_some() => Some(among(input(0)?)),
        NodeKind::Join(join) if matches!(join.bounds, Some(TimeBounds::Window { .. })) => {
            Some(selected(&among(&[input(0)?, input(1)?].concat()), &join.output))
        }
        _ => None,
    }
}

/// The search for consumers that depend on the order of their rows and put several windows under one key.
struct MergeSearch<'a> {
    nodes: &'a [Node],
    /// The results of [`MergeSearch::is_merged`].
    known: BTreeMap<(usize, Vec<usize>), bool>,
    /// The nodes that would put windows out of order on their way to such a consumer.
    serial: BTreeSet<usize>,
}

impl MergeSearch<'_> {
    /// Returns whether such a consumer receives the rows of a node in their order. `window` has the columns of the node
    /// that identify the window.
    fn is_merged(&mut self, producer: usize, window: Vec<usize>) -> bool {
        budget::check();
        let question = (producer, window);
        if let Some(answer) = self.known.get(&question) {
            return *answer;
        }
        let mut answer = false;
        for (index, node) in self.nodes.iter().enumerate() {
            for input in node.inputs.iter().filter(|input| input.from == producer && input.output == Output::Main) {
                answer |= self.is_merged_by(index, input, &question.1);
            }
        }
        self.known.insert(question, answer);
        answer
    }

    /// Returns whether a node is such a consumer of one of its inputs, or passes the rows on to one.
    fn is_merged_by(&mut self, index: usize, input: &Input, window: &[usize]) -> bool {
        let kind = &self.nodes[index].kind;
        let has_window = |keys: &[usize]| keys.iter().any(|key| window.contains(key));
        let is_keyed_by_window = kind.keys(input.number).is_some_and(has_window);
        let is_distinct = matches!(kind, NodeKind::Group(group) if group.calls.is_empty());
        let passed = match kind {
            NodeKind::Sink(sink) => return !sink.table.primary_key.is_empty() && !has_window(&sink.key_columns()),
            NodeKind::Calc { exprs, .. } => {
                let columns = &self.nodes[input.from].columns;
                (0..exprs.len()).filter(|at| identifies_window(&exprs[*at], window, columns)).collect()
            }
            NodeKind::Call(call) => selected(window, &call.input_columns),
            NodeKind::Correlate(each) => selected(window, &each.input_columns),
            NodeKind::Join(join) if !matches!(join.bounds, Some(TimeBounds::Window { .. })) => {
                let first = if input.number == 0 { 0 } else { join.meanings[0].len() };
                selected(&window.iter().map(|column| first + column).collect::<Vec<_>>(), &join.output)
            }
            NodeKind::Group(group) if group.window_end.is_none() && (is_keyed_by_window || is_distinct) => {
                selected(window, &group.keys)
            }
            NodeKind::Rank(rank) if rank.window_end.is_none() && (is_keyed_by_window || rank.passes_all_rows()) => {
                window.to_vec()
            }
            _ => return !is_keyed_by_window && observes_order(kind),
        };
        let is_merged = self.is_merged(index, passed);
        if is_merged && (is_keyed_by_window || is_distinct) {
            self.serial.insert(index);
        }
        is_merged
    }
}

/// Returns whether the result of a node for a key depends on the order in which the rows of that key arrive.
fn observes_order(kind: &NodeKind) -> bool {
    match kind {
        NodeKind::Group(group) => {
            group.window_end.is_none() && !group.calls.iter().all(|call| call.function.is_commutative())
        }
        NodeKind::Rank(rank) => rank.window_end.is_none() && rank.order.is_empty(),
        NodeKind::Over(over) => over.mode == OverMode::ProcessingTime,
        NodeKind::Pattern(pattern) => pattern.order.is_empty(),
        _ => false,
    }
}

/// Returns the positions of the `wanted` columns in an output that consists of, or begins with, the columns `sources`.
fn selected(wanted: &[usize], sources: &[usize]) -> Vec<usize> {
    (0..sources.len()).filter(|at| wanted.contains(&sources[*at])).collect()
}

/// Returns whether an expression over the columns `input` has different values for different windows.
fn identifies_window(expr: &Expr, window: &[usize], input: &[Column]) -> bool {
    let identifies = |operand: &Expr| identifies_window(operand, window, input);
    let has_whole_time = || {
        let data_type = numbered_schema(input).ok().and_then(|schema| expr.get_type(&schema).ok());
        matches!(data_type, Some(DataType::Timestamp(..) | DataType::Utf8 | DataType::Utf8View))
    };
    match expr {
        Expr::Cast(cast) => identifies(&cast.expr) && has_whole_time(),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
            identifies(left) || identifies(right)
        }
        Expr::ScalarFunction(call) => match call.func.name() {
            "$not_null" | "$to_local" => call.args.first().is_some_and(identifies),
            "coalesce" => call.args.iter().all(identifies),
            "concat" | "concat_ws" => call.args.iter().any(identifies),
            "$cast" => call.args.first().is_some_and(identifies) && has_whole_time(),
            _ => false,
        },
        _ => column_index(expr).is_some_and(|column| window.contains(&column)),
    }
}
