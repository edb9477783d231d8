//! Prunes unused columns from operators that store or copy whole rows: ranks, OVER aggregates, patterns, joins, lookups
//! and UNNEST.

use std::collections::BTreeSet;

use weir_types::graph::{AggregateSpec, Frame, OverSpec, RankSpec, SortColumn};
use weir_types::ids::OperatorUid;

use super::changelog::upsert_keys;
use super::node::{Input, Node, NodeKind};
use super::{correlate, join, pattern};
use crate::relations::{column, columns_of, substitute};

/// Prunes all nodes, from the sinks to the sources. Upsert keys are kept, so that updates need no retractions. A
/// `shared` node keeps its whole input for the other tables of its group.
pub(super) fn prune(nodes: &mut [Node], shared: &BTreeSet<OperatorUid>) {
    if !nodes.iter().any(|node| is_pruned(&node.kind)) {
        return;
    }
    let upsert_keys = upsert_keys(nodes);
    for index in (0..nodes.len()).rev() {
        match &nodes[index].kind {
            NodeKind::Join(_) => join::prune(nodes, index),
            NodeKind::Correlate(_) => correlate::prune(nodes, index),
            NodeKind::Pattern(_) => pattern::prune(nodes, index),
            kind if is_pruned(kind) => prune_node(nodes, index, &upsert_keys, shared),
            _ => {}
        }
    }
}

fn is_pruned(kind: &NodeKind) -> bool {
    use NodeKind::{Correlate, Join, Over, Pattern, Rank};
    matches!(kind, Rank(_) | Over(_) | Pattern(_) | Join(_) | Correlate(_))
}

fn prune_node(nodes: &mut [Node], index: usize, upsert_keys: &[Option<Vec<usize>>], shared: &BTreeSet<OperatorUid>) {
    let consumers: Vec<usize> =
        (0..nodes.len()).filter(|node| nodes[*node].inputs.iter().any(|input| input.from == index)).collect();
    let only_calcs =
        |nodes: &[Node], list: &[usize]| list.iter().all(|node| matches!(nodes[*node].kind, NodeKind::Calc { .. }));
    let inputs: Vec<usize> = nodes[index].inputs.iter().map(|Input { from, .. }| *from).collect();
    // The input calcs were created for this node alone, so they can be modified.
    if !only_calcs(nodes, &consumers) || !only_calcs(nodes, &inputs) {
        return;
    }
    let mut used: BTreeSet<usize> =
        inputs.iter().filter_map(|input| upsert_keys[*input].as_ref()).flatten().copied().collect();
    for consumer in &consumers {
        if let NodeKind::Calc { predicate, exprs } = &nodes[*consumer].kind {
            predicate.iter().chain(exprs).for_each(|expr| {
                columns_of(expr, &mut |column| {
                    used.insert(column);
                });
            });
        }
    }
    let Some(&first) = inputs.first() else { return };
    let width = nodes[first].columns.len();
    let all = nodes[index].columns.len();
    if nodes[index].uid.as_ref().is_some_and(|uid| shared.contains(uid)) {
        used.extend(0..width);
    }
    match &nodes[index].kind {
        NodeKind::Rank(rank) => {
            used.extend(rank.keys.iter().chain(&rank.window_end).copied());
            used.extend(rank.order.iter().map(|sort| sort.column));
        }
        NodeKind::Over(over) => {
            used.extend(over.keys.iter().copied().chain(over.order.iter().map(|sort| sort.column)));
            used.extend(over.aggregates.iter().flat_map(|call| [call.argument, call.filter]).flatten());
            // Aggregate results are computed even if they are unused.
            used.extend(width..all);
        }
        _ => {}
    }
    if used.range(..width).next().is_none() {
        // Keep one column so that batches still carry their row count.
        used.insert(0);
    }
    let kept: Vec<usize> = used.into_iter().collect();
    let passed = kept.partition_point(|column| *column < width);
    let place = |column: usize| kept.binary_search(&column).unwrap_or(0);
    for consumer in consumers {
        if let NodeKind::Calc { predicate, exprs } = &mut nodes[consumer].kind {
            for expr in predicate.iter_mut().chain(exprs) {
                *expr = substitute(expr, &mut |index| column(place(index)));
            }
        }
    }
    for input in inputs {
        let columns = kept[..passed].iter().map(|column| nodes[input].columns[*column].clone()).collect();
        nodes[input].columns = columns;
        if let NodeKind::Calc { exprs, .. } = &mut nodes[input].kind {
            *exprs = kept[..passed].iter().map(|column| exprs[*column].clone()).collect();
        }
    }
    let columns = kept.iter().map(|column| nodes[index].columns[*column].clone()).collect();
    nodes[index].columns = columns;
    match &mut nodes[index].kind {
        NodeKind::Rank(rank) => move_rank(rank, place, kept.len() > passed),
        NodeKind::Over(over) => move_over(over, place),
        _ => {}
    }
}

fn move_rank(rank: &mut RankSpec, place: impl Fn(usize) -> usize, rank_column: bool) {
    rank.keys.iter_mut().chain(&mut rank.window_end).for_each(|key| *key = place(*key));
    move_order(&mut rank.order, &place);
    rank.rank_column = rank_column;
}

fn move_over(over: &mut OverSpec, place: impl Fn(usize) -> usize) {
    let OverSpec {
        keys,
        order,
        frame: Frame::Rows { .. } | Frame::Range { .. } | Frame::Between { .. },
        aggregates,
        mode: _,
    } = over;
    keys.iter_mut().for_each(|key| *key = place(*key));
    move_order(order, &place);
    for AggregateSpec { argument, filter, .. } in aggregates {
        argument.iter_mut().chain(filter).for_each(|column| *column = place(*column));
    }
}

fn move_order(order: &mut [SortColumn], place: &impl Fn(usize) -> usize) {
    order.iter_mut().for_each(|sort| sort.column = place(sort.column));
}
