//! Finds the consumers that depend on the order of their rows and put several windows under one key.

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::{BinaryExpr, ExprSchemable, Operator};
use datafusion::prelude::Expr;
use weir_functions::{budget, reads_watermark};
use weir_types::graph::{Output, OverMode, TimeBounds};

use crate::lower::node::{GroupNode, Input, Node, NodeKind, WindowNode};
use crate::lower::window::call;
use crate::relations::simplify::can_fail;
use crate::relations::{Column, Role, column, column_index, columns_of, numbered_schema, substitute};

/// The way in which the windows of a node's results are merged downstream.
#[derive(Clone)]
pub(super) struct Merge {
    /// The nodes that merge the windows, or pass the rows on to one that does.
    pub(super) consumers: BTreeSet<usize>,
    /// Expressions over the node's columns that are equal in all rows which a consumer puts under one key.
    pub(super) keys: Vec<Expr>,
}

/// A search that follows the rows of a node downstream.
pub(super) struct MergeSearch<'a> {
    nodes: &'a [Node],
    /// The results of [`MergeSearch::merge`].
    known: BTreeMap<(usize, Vec<usize>), Option<Merge>>,
    /// The nodes that would put sorted windows out of order again on their way to a merging consumer.
    serial: BTreeSet<usize>,
}

impl<'a> MergeSearch<'a> {
    pub(super) fn new(nodes: &'a [Node]) -> Self {
        Self { nodes, known: BTreeMap::new(), serial: BTreeSet::new() }
    }

    /// Returns the merge of the windows of a node that is partitioned by window.
    pub(super) fn merge_of(&mut self, index: usize, is_cumulative: bool) -> Option<Merge> {
        self.merge(index, window_columns(self.nodes, &self.nodes[index], is_cumulative)?)
    }

    /// Returns the nodes on the way to a merging consumer that keep the order only in one subtask.
    pub(super) fn into_serial(self) -> BTreeSet<usize> {
        self.serial
    }

    /// Returns the merge of the rows of a node. `window` has the columns of the node that identify the window.
    fn merge(&mut self, producer: usize, window: Vec<usize>) -> Option<Merge> {
        budget::check();
        let question = (producer, window);
        if let Some(answer) = self.known.get(&question) {
            return answer.clone();
        }
        let mut answer: Option<Merge> = None;
        for (index, node) in self.nodes.iter().enumerate() {
            for input in node.inputs.iter().filter(|input| input.from == producer && input.output == Output::Main) {
                let Some(keys) = self.merging_keys(index, input, &question.1) else { continue };
                let merge = answer.get_or_insert_with(|| Merge { consumers: BTreeSet::new(), keys: keys.clone() });
                merge.consumers.insert(index);
                merge.keys.retain(|key| keys.contains(key));
            }
        }
        self.known.insert(question, answer.clone());
        answer
    }

    /// Returns [`Merge::keys`] over the columns of one of a node's inputs, if the node merges the windows of that input or
    /// passes its rows on to one that does.
    fn merging_keys(&mut self, index: usize, input: &Input, window: &[usize]) -> Option<Vec<Expr>> {
        let kind = &self.nodes[index].kind;
        let columns = &self.nodes[input.from].columns;
        let has_window = |keys: &[usize]| keys.iter().any(|key| window.contains(key));
        let is_keyed_by_window = kind.keys(input.number).is_some_and(has_window);
        let is_distinct = matches!(kind, NodeKind::Group(group) if group.calls.is_empty());
        let copies = |sources: &[usize]| sources.iter().map(|source| Some(column(*source))).collect();
        let as_keys = |keys: &[usize]| keys.iter().copied().map(column).collect();
        // The leading output columns of the node, with their expressions over the input if they have any.
        let outputs: Vec<Option<Expr>> = match kind {
            NodeKind::Sink(sink) => {
                let key = sink.key_columns();
                return (!sink.table.primary_key.is_empty() && !has_window(&key)).then(|| as_keys(&key));
            }
            NodeKind::Calc { exprs, .. } => exprs.iter().cloned().map(Some).collect(),
            NodeKind::Call(call) => copies(&call.input_columns),
            NodeKind::Correlate(each) => copies(&each.input_columns),
            NodeKind::Join(join) if !matches!(join.bounds, Some(TimeBounds::Window { .. })) => {
                let first = input.number * join.meanings[0].len();
                let own = |output: &usize| output.checked_sub(first).filter(|own| *own < columns.len()).map(column);
                join.output.iter().map(own).collect()
            }
            NodeKind::Group(group) if group.window_end.is_none() && (is_keyed_by_window || is_distinct) => {
                copies(&group.keys)
            }
            NodeKind::Rank(rank) if rank.window_end.is_none() && (is_keyed_by_window || rank.passes_all_rows()) => {
                (0..columns.len()).map(|index| Some(column(index))).collect()
            }
            _ => {
                let keys = kind.keys(input.number).filter(|_| !is_keyed_by_window && observes_order(kind));
                return keys.map(as_keys);
            }
        };
        let is_passed = |at: &usize| outputs[*at].as_ref().is_some_and(|expr| identifies_window(expr, window, columns));
        let merge = self.merge(index, (0..outputs.len()).filter(is_passed).collect())?;
        if is_keyed_by_window || is_distinct {
            self.serial.insert(index);
        }
        let mut keys = Vec::new();
        for key in merge.keys.iter().filter_map(|key| over_input(key, &outputs)) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        Some(keys)
    }
}

/// Rewrites a key over the `outputs` of a node to one over its input. Returns `None` if the key is constant, or if its
/// earlier evaluation could fail or have another result.
fn over_input(key: &Expr, outputs: &[Option<Expr>]) -> Option<Expr> {
    let mut is_known = true;
    let key = substitute(key, &mut |index| {
        let output = outputs.get(index).cloned().flatten();
        is_known &= output.is_some();
        output.unwrap_or_else(|| column(index))
    });
    let key = without_checks(key)?;
    let mut reads_column = false;
    columns_of(&key, &mut |_| reads_column = true);
    (is_known && reads_column && !can_fail(&key) && !key.is_volatile() && !reads_watermark(&key)).then_some(key)
}

/// Removes the checks that an assignment to a key column makes. The later evaluation of the key still makes them.
fn without_checks(key: Expr) -> Option<Expr> {
    let unchecked = |expr: &Expr| {
        let Expr::ScalarFunction(checked) = expr else { return None };
        match checked.func.name() {
            "$not_null" => checked.args.first().cloned(),
            "$cast" => call("$try_cast", checked.args.clone()).ok(),
            _ => None,
        }
    };
    key.transform_up(|expr| Ok(unchecked(&expr).map_or(Transformed::no(expr), Transformed::yes))).data().ok()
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

/// Returns whether the result of a node for a key depends on the order in which the rows of that key arrive.
fn observes_order(kind: &NodeKind) -> bool {
    match kind {
        NodeKind::Group(GroupNode { calls, .. }) | NodeKind::Window(WindowNode { calls, .. }) => {
            !calls.iter().all(|call| call.function.is_commutative())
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
