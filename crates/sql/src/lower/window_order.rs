//! Keeps the results of different windows in order where a later result depends on that order. For example, a sink whose
//! primary key lacks the window must end with the row of the latest window.
//!
//! A window aggregation is partitioned without its window, so it emits the windows of a key in order. A window join, a
//! window Top-N and an aggregation of window groups have the window among their keys, so several subtasks emit the windows
//! of one key independently. If a consumer merges the windows of such an operator, a sort follows the operator. The sort is
//! partitioned by the key of the consumer, and holds a row until all subtasks have finished its window.

mod search;

use std::collections::{BTreeMap, BTreeSet};

use datafusion::logical_expr::ExprSchemable;
use datafusion::prelude::Expr;
use weir_types::graph::{Frame, JoinKind, OverMode, OverSpec, SortColumn, TimeBounds};
use weir_types::ids::OperatorUid;
use weir_types::{Error, Result};

use super::changelog::RowIdentity;
use super::copies::interval;
use super::node::{Input, Node, NodeKind};
use super::uid::Uids;
use super::window::call;

use crate::relations::{Column, column, column_index, internal, numbered_schema};
use search::{Merge, MergeSearch};

/// Adds the sorts, and returns the operators that must run in one subtask because no sort can restore their order. The
/// windows of the `cumulative` operators are not identified by their start.
pub(super) fn preserve(
    nodes: &mut Vec<Node>,
    cumulative: &BTreeSet<OperatorUid>,
    uids: &mut Uids,
) -> Result<BTreeSet<OperatorUid>> {
    let mut search = MergeSearch::new(nodes);
    let mut merges = BTreeMap::new();
    for (index, node) in nodes.iter().enumerate() {
        let is_cumulative = node.uid.as_ref().is_some_and(|uid| cumulative.contains(uid));
        merges.extend(search.merge_of(index, is_cumulative).map(|merge| (index, merge)));
    }
    let mut serial = search.into_serial();
    for (&index, merge) in &mut merges {
        let columns = &nodes[index].columns;
        merge.keys.retain(|key| key_column(key, columns).is_ok_and(|key| can_partition(&key)));
        // A sort without a key could not spill, and updates have no time by which they could be sorted.
        if merge.keys.is_empty() || RowIdentity::of(nodes, index).is_updating {
            serial.insert(index);
        }
        if let NodeKind::Join(join) = &mut nodes[index].kind {
            join.matches_at_window_end = true;
        }
    }
    merges.retain(|index, _| !serial.contains(index));
    let serial = serial.into_iter().filter_map(|index| nodes[index].uid.clone()).collect();
    *nodes = with_sorts(std::mem::take(nodes), &merges, uids)?;
    Ok(serial)
}

/// Returns the nodes with a sort between each producer in `merges` and its merging consumers.
fn with_sorts(original: Vec<Node>, merges: &BTreeMap<usize, Merge>, uids: &mut Uids) -> Result<Vec<Node>> {
    let mut nodes = Vec::with_capacity(original.len());
    // By the original index of a node, the new index of its output and of its sorted output.
    let mut outputs: Vec<usize> = Vec::with_capacity(original.len());
    let mut sorted = BTreeMap::new();
    let mut consumers = vec![BTreeSet::new(); original.len()];
    for (index, node) in original.iter().enumerate() {
        for input in &node.inputs {
            consumers[input.from].insert(index);
        }
    }
    for (index, mut node) in original.into_iter().enumerate() {
        for input in &mut node.inputs {
            let is_sorted = merges.get(&input.from).is_some_and(|merge| merge.consumers.contains(&index));
            input.from = if is_sorted { sorted[&input.from] } else { outputs[input.from] };
        }
        let width = node.columns.len();
        let producer = nodes.len();
        let mut output = producer;
        nodes.push(node);
        if let Some(merge) = merges.get(&index) {
            let window_end = output_window_end(&mut nodes, producer)?;
            if nodes[producer].columns.len() > width && consumers[index] != merge.consumers {
                output = push_projection(&mut nodes, producer, width);
            }
            let sort = push_sort(&mut nodes, producer, window_end, &merge.keys, uids)?;
            sorted.insert(index, push_projection(&mut nodes, sort, width));
        }
        outputs.push(output);
    }
    Ok(nodes)
}

/// Returns the end of the window of a node's results. Appends the columns for it to the output of a join that lacks them.
fn output_window_end(nodes: &mut [Node], index: usize) -> Result<Expr> {
    let missing = || Error::internal("the results of a window have no window end");
    let (before, [node, ..]) = nodes.split_at_mut(index) else { return Err(missing()) };
    let join = match &mut node.kind {
        NodeKind::Group(group) => return group.window_end.map(column).ok_or_else(missing),
        NodeKind::Rank(rank) => return rank.window_end.map(column).ok_or_else(missing),
        NodeKind::Join(join) => join,
        _ => return Err(missing()),
    };
    let Some(TimeBounds::Window { ends }) = join.bounds else { return Err(missing()) };
    let sides: &[usize] = match join.kind {
        JoinKind::Full => &[0, 1],
        JoinKind::Right => &[1],
        _ => &[0],
    };
    let mut found = Vec::new();
    for &side in sides {
        let wanted = side * join.meanings[0].len() + ends[side];
        let position = join.output.iter().position(|output| *output == wanted);
        found.push(column(position.unwrap_or(join.output.len())));
        if position.is_none() {
            let input = node.inputs.iter().find(|input| input.number == side).ok_or_else(missing)?;
            join.output.push(wanted);
            node.columns.push(Column { nullable: true, ..before[input.from].columns[ends[side]].clone() });
        }
    }
    if found.len() == 1 { found.pop().ok_or_else(missing) } else { call("coalesce", found) }
}

/// Adds a sort of the results of `producer`, and returns its index. Its output begins with the columns of the producer.
fn push_sort(
    nodes: &mut Vec<Node>,
    producer: usize,
    window_end: Expr,
    keys: &[Expr],
    uids: &mut Uids,
) -> Result<usize> {
    let input = &nodes[producer].columns;
    let mut columns = input.clone();
    let mut exprs: Vec<Expr> = (0..input.len()).map(column).collect();
    let mut add = |expr: &Expr, name: &str| -> Result<usize> {
        if let Some(index) = column_index(expr) {
            return Ok(index);
        }
        columns.push(Column { name: name.to_owned(), ..key_column(expr, input)? });
        exprs.push(expr.clone());
        Ok(exprs.len() - 1)
    };
    // The results of a window are complete when the watermark reaches its last millisecond.
    let time = add(&(window_end - interval(1)), "$window_time")?;
    let keys = keys.iter().enumerate().map(|(number, key)| add(key, &format!("$key{number}")));
    let spec = OverSpec {
        keys: keys.collect::<Result<_>>()?,
        order: vec![SortColumn { column: time, descending: false, nulls_first: true }],
        frame: Frame::Range { preceding: Some(0) },
        aggregates: Vec::new(),
        mode: OverMode::EventTime,
    };
    let uid = Some(uids.of_window_sort(nodes[producer].uid.as_deref().unwrap_or_default()));
    let kind = NodeKind::Calc { predicate: None, exprs };
    nodes.push(Node { kind, columns: columns.clone(), inputs: vec![Input::only(producer)], uid: None });
    nodes.push(Node { kind: NodeKind::Over(spec), columns, inputs: vec![Input::only(nodes.len() - 1)], uid });
    Ok(nodes.len() - 1)
}

/// Adds a projection of the first `width` columns of a node, and returns its index.
fn push_projection(nodes: &mut Vec<Node>, from: usize, width: usize) -> usize {
    let kind = NodeKind::Calc { predicate: None, exprs: (0..width).map(column).collect() };
    let columns = nodes[from].columns[..width].to_vec();
    nodes.push(Node { kind, columns, inputs: vec![Input::only(from)], uid: None });
    nodes.len() - 1
}

/// Returns the column that an expression over the columns `input` computes.
fn key_column(expr: &Expr, input: &[Column]) -> Result<Column> {
    let data_type = expr.get_type(&numbered_schema(input)?).map_err(internal)?;
    Ok(Column::plain("", data_type, true))
}

/// Returns whether a sort can be partitioned by a column. State normalises its keys, which would change a value such as -0.0.
fn can_partition(key: &Column) -> bool {
    !key.data_type.is_floating() && !key.data_type.is_nested()
}
