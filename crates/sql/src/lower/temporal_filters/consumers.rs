//! Determines how the nodes after a calc would cope with the changes that time causes.

use weir_types::changelog::Takes;
use weir_types::graph::{ChangeConversion, OverMode, TimeBounds};

use super::split::SplitCalc;
use crate::lower::changelog::RowIdentity;
use crate::lower::node::{EachKind, Node, NodeKind};

/// Returns the nodes that the rows of `start` reach, directly or through nodes for which `passes` holds.
pub(super) fn downstream(nodes: &[Node], start: usize, passes: fn(&NodeKind) -> bool) -> Vec<usize> {
    let mut reached = vec![start];
    for (index, node) in nodes.iter().enumerate().skip(start + 1) {
        if node.inputs.iter().any(|input| reached.contains(&input.from) && passes(&nodes[input.from].kind)) {
            reached.push(index);
        }
    }
    reached.split_off(1)
}

/// Returns a node whose result depends on the order in which different rows arrive.
pub(super) fn first_order_observer(nodes: &[Node], index: usize) -> Option<usize> {
    let consumers = downstream(nodes, index, |kind| !matches!(kind, NodeKind::Group(_)));
    consumers.into_iter().find(|consumer| match &nodes[*consumer].kind {
        NodeKind::Group(group) => !group.calls.iter().all(|call| call.function.is_commutative()),
        NodeKind::Rank(rank) => rank.order.is_empty() || rank.newest_first,
        NodeKind::Over(over) => over.mode == OverMode::ProcessingTime,
        // Of the rows that share a declared key, a table has the last one.
        NodeKind::Sink(sink) if sink.is_keyed() || sink.table.is_materialized() => {
            let declared = sink.key_columns();
            let identity = RowIdentity::of(nodes, *consumer);
            let is_unique = identity.key.map_or(identity.is_updating, |key| key.iter().all(|it| declared.contains(it)));
            !declared.is_empty() && !is_unique
        }
        _ => false,
    })
}

/// Returns a node that would reject the changes that time causes, or drop them as late.
pub(super) fn first_intolerant_consumer(nodes: &[Node], index: usize) -> Option<usize> {
    let is_append_only = !RowIdentity::of(nodes, index).is_updating;
    // After `TO_CHANGELOG`, every change is an insert.
    let passes_changes = |kind: &NodeKind| !matches!(kind, NodeKind::Conversion(ChangeConversion::ToRows { .. }));
    downstream(nodes, index, passes_changes).into_iter().find(|consumer| match &nodes[*consumer].kind {
        NodeKind::Window(_) | NodeKind::Pattern(_) => true,
        NodeKind::Group(group) => {
            group.window_end.is_some()
                || (is_append_only && group.calls.iter().any(|call| call.user_function().is_some()))
        }
        NodeKind::Rank(rank) => rank.window_end.is_some(),
        NodeKind::Over(over) => is_append_only && !matches!(over.mode, OverMode::Updates { .. }),
        NodeKind::Join(join) => join.bounds.is_some_and(|bounds| !matches!(bounds, TimeBounds::Until { .. })),
        NodeKind::Correlate(each) => is_append_only && matches!(each.what, EachKind::Lookup { .. }),
        NodeKind::Sink(sink) => sink.table.connector.takes() == Takes::Inserts,
        // A value such as `UUID()` would be computed again for the retraction.
        NodeKind::Calc { .. } => {
            SplitCalc::of(nodes, *consumer).is_ok_and(|split| split.has_volatile_values())
                && !RowIdentity::of(nodes, *consumer).is_updating
        }
        NodeKind::Conversion(conversion) => matches!(conversion, ChangeConversion::FromRows { .. }),
        NodeKind::Source(_) | NodeKind::Call(_) | NodeKind::TemporalFilter { .. } => false,
    })
}
